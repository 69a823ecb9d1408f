#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A cluster with local backups: joins that fail, a purge, and its loss.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require systemd-nspawn curl jq

for n in 1 2 3; do
	step "installing db$n"
	create_machine $n
	install_packages db$n
done

step "the first node retains its data"
on db1 tally set greeting hello
on db1 tallyd-setup init db1 db2 db3

step "a node with data is refused"
on db3 tally set precious data
refused 1 'has data.*--force' join_through db1 db3
expect data on db3 tally get precious

step "a join with a misspelled host shows the cause, and can be repeated"
on db2 tally backup new standalone
on db1 tallyd-setup invite bd1 >"$work/db2/root/root/node"
on db2 sh -c 'echo $$ >setup.pid; exec tallyd-setup join <node' >"$work/misspelled" 2>&1 &
setup=$!
eventually grep 'Waiting: .*bd1:8082: cannot resolve' "$work/misspelled"
# shellcheck disable=SC2016 # expanded on the machine
on db2 sh -c 'kill "$(cat setup.pid)"'
wait $setup || :

step "the other nodes join"
join_through db1 db2
join_through db1 db3 --force
on db3 sh -c 'grep -rl precious /var/backups/tally/replaced-*/data'
eventually is_redundant on db1 tally
expect hello on db3 tally get greeting
expect_status 1 on db3 tally get precious
! on db2 tally backup list | grep standalone || fail "a backup of the unused node remains"

step "metrics, the drill and an online restore work on a follower"
documented db2 metrics
eventually curl -fsS http://10.0.0.2:9464/readyz
curl -fsS http://10.0.0.2:9464/metrics | grep -c '^tally_'
on db1 tally backup new cluster
on db2 systemctl start tally-drill.service
before=$(date -u +%FT%T.%NZ)
on db2 tally delete greeting
on db2 tally restore "$before" --yes
expect hello on db3 tally get greeting

step "a member returns after its packages were purged"
on db3 apt-get purge tallyd
on db1 tally set purged yes
on db3 apt-get install ./"$(basename "$cache"/packages/tallyd_*.deb)"
eventually is_redundant on db3 tally
expect yes on db3 tally get purged

step "the cluster is rebuilt from one node's archive"
eventually on db2 sh -c 'tally archive cat | grep purged'
for name in db1 db2 db3; do on $name systemctl stop tallyd; done
on db2 tallyd-setup restore --force </dev/null
for name in db1 db3; do join_through db2 $name --force; done
eventually is_redundant on db3 tally
expect yes on db1 tally get purged

step "a member that starts with an empty disk names the command that rejoins it"
on db1 sh -c 'systemctl stop tallyd; find /var/lib/tally -mindepth 1 -delete; ! systemctl start tallyd'
eventually on db1 journalctl -u tallyd -g 'lacks the data.*tallyd-setup join'
join_through db2 db1
eventually is_redundant on db1 tally

step "one of three takes over only on request if it lacks a blob"
on db3 systemctl stop tallyd
on db1 sh -c 'head -c 1M /dev/urandom | tally set /blobs/late -'
on db3 mount -t tmpfs -o size=1M,uid=tally,mode=700 none /mnt
on db3 sh -c 'cp -a /var/lib/tally/blobs/. /mnt; mount --bind /mnt /var/lib/tally/blobs'
on db3 systemctl start tallyd
eventually on db3 sh -c 'tally status | grep "chunk_missing on db3"'
for name in db1 db2; do on $name systemctl stop tallyd; done
refused 1 'lacks parts of some blobs' on db3 tallyd-setup takeover
on db3 sh -c 'mount -o remount,size=1G /mnt; tallyd-setup takeover --force || :'
expect yes on db3 tally get purged
eventually on db3 sh -c 'tally blob lost | grep late'
eventually on db3 sh -c 'tally --json backup status --archive | jq -e ".archived_revision >= .revision"'

step "a restore continues without that blob"
on db3 sh -c 'systemctl stop tallyd; umount /var/lib/tally/blobs'
refused 1 'lost blob chunk' on db3 tallyd-setup restore --force </dev/null
expect yes on db3 tally get purged
on db3 sh -ec 'tally delete /blobs/late; tallyd-setup init'
