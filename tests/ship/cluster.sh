#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# tallyd-setup turns three machines that have their own settings into a cluster,
# and refuses what would lose data.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn curl jq

copy_secret() {
	on "$1" cat /var/lib/tally/secret >"$work/$2/root/root/secret"
}

for n in 1 2 3; do
	step "installing db$n"
	create_machine $n
	install_packages db$n
done

step "the first node retains its data"
on db1 tally set greeting hello
on db1 tallyd-setup init
copy_secret db1 db2
copy_secret db1 db3

step "invalid input and a node with data are refused"
on db3 tally set precious data
expect_status 1 on db3 sh -c 'tallyd-setup join db1 <secret'
expect_err 'has data.*--force'
expect_status 1 on db3 sh -c 'echo short | tallyd-setup join --force db1'
expect_err 'nothing was changed'
expect_status 1 on db3 sh -c 'tallyd-setup join --force db1 </dev/null'
expect_err 'standard input is empty'
expect_status 1 on db3 sh -c 'tallyd-setup join --force db1:99999 <secret'
expect_err 'nothing was changed'
expect_status 1 on db3 sh -c 'tallyd-setup join --force db1,db2 <secret'
expect_err 'not a host name'
expect data on db3 tally get precious

step "a join with a misspelled host shows the cause, and can be repeated"
on db2 tally backup new standalone
on db2 sh -c 'echo $$ >setup.pid; exec tallyd-setup join bd1 <secret' >"$work/misspelled" 2>&1 &
setup=$!
eventually grep 'Waiting: .*bd1:8082: cannot resolve' "$work/misspelled"
# shellcheck disable=SC2016 # expanded on the machine
on db2 sh -c 'kill "$(cat setup.pid)"'
wait $setup || :

step "the other nodes join"
on db2 sh -c 'tallyd-setup join db1 db2 db3 <secret'
on db3 sh -c 'tallyd-setup join --force db1 <secret'
on db3 sh -c 'grep -rl precious /var/backups/tally/replaced-*/data'
eventually is_redundant on db1 tally
expect hello on db3 tally get greeting
expect_status 1 on db3 tally get precious
! on db2 tally backup list | grep standalone || fail "a backup of the unused node remains"
expect_status 1 on db2 tallyd-setup join db1 <"$work/db3/root/root/secret"
expect_err 'belongs to a cluster'

step "metrics, the drill and an online restore work on a follower"
documented db2 metrics
eventually curl -fsS http://10.0.0.2:9464/readyz
curl -fsS http://10.0.0.2:9464/metrics | grep -c '^tally_'
on db1 tally backup new cluster
on db2 systemctl start tally-drill.service
before=$(date -u +%FT%T.%NZ)
on db2 tally delete greeting
on db2 tally restore --time "$before" --yes
expect hello on db3 tally get greeting

step "a member returns after its packages were purged"
on db3 apt-get purge tallyd
on db1 tally set purged yes
on db3 apt-get install ./"$(basename "$cache"/packages/tallyd_*.deb)"
on db3 tallyd-setup init
eventually is_redundant on db3 tally
expect yes on db3 tally get purged

step "the cluster is rebuilt from one node's archive"
eventually on db2 sh -c 'tally archive cat | grep purged'
for name in db1 db2 db3; do on $name systemctl stop tallyd; done
documented db2 set-aside
documented db2 restore
for name in db1 db3; do
	copy_secret db2 $name
	on $name sh -c 'tallyd-setup join --force db1 db2 db3 <secret'
done
eventually is_redundant on db3 tally
expect yes on db1 tally get purged
