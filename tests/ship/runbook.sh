#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run the command blocks of the how-to guides on machines that have only the
# packages: from nothing to a monitored cluster, and through each kind of loss.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
. "$top_srcdir/tests/guides/runbook"
require systemd-nspawn curl jq

new_machine() {
	create_machine "$1"
	configure_apt "db$1"
	runbook "db$1" install
	serve_ssh "db$1"
	runbook "db$1" metrics
	eventually reports "db$1" '.ready and .store.entries == 0' status
}

# copy FROM PATH TO: stands in for scp.
copy() {
	on "$1" cat "$2" >"$work/$3/root/root/${2##*/}"
}

# join_to FROM BLOCK NODE...
join_to() {
	local node
	for node in "${@:3}"; do
		runbook "$node" "$2" first="$1"
	done
	runbook "$1" wait
}

# series COUNT QUERY: Prometheus returns this many series.
series() {
	curl -fsS http://10.0.0.3:9090/api/v1/query --data-urlencode "query=$2" |
		jq -e ".data.result | length == $1"
}

version_on() {
	on "$1" dpkg-query -W -f "\${Version}" tallyd
}

step "a monitored cluster loses a machine"
for n in 1 2 3; do new_machine $n; done
on db1 tallyd-setup init db1 db2 db3
join_through db1 db2
join_through db1 db3
first_data
runbook db3 prometheus
eventually series 3 'up{job="tally"} == 1'
eventually series 3 'tally_raft_members == 3'
eventually series 0 'ALERTS{severity="critical"}'

destroy db1
outage
expect_status 1 on db2 /usr/share/tallyfs/daily-check db1:9464 db2:9464 db3:9464
eventually series 1 'ALERTS{alertname="TallyNodeDown",alertstate="firing",instance="db1:9464"}'
new_machine 1
join_through db2 db1
runbook db2 wait
eventually is_healthy db1
eventually series 0 'ALERTS{alertname="TallyNodeDown"}'
undo_mistake

step "routine work"
undo_by_revision
routine
diagnosis
runbook db1 daily-check
printed '^db3:9464: ready'
runbook db2 monthly
printed '^chain '
on db3 apt-get install etcd-server etcd-client
migration http://127.0.0.1:2379
on db3 systemctl stop etcd prometheus

on db2 sed -i.tls '/^tls:/,+2d' /etc/tally/conf.d/00-setup.yaml
runbook db2 restart
eventually is_healthy db2
compromise /var/lib/tally/secret http://127.0.0.1:8080
on db2 mv /etc/tally/conf.d/00-setup.yaml{.tls,}

step "upgrade and rollback"
version=$(version_on db1)
mkdir "$work/new"
repackage "$work/new"
for node in db1 db2 db3; do
	cp -r "$work/new" "$work/$node/root/root/new"
	cp -r "$cache/packages" "$work/$node/root/root/old"
	runbook $node upgrade
	expect "$version+1" version_on $node
	reports $node '.ready and .failures_tolerated == 1' status
done
runbook db3 rollback
expect "$version" version_on db3
stored app/greeting hello

step "a standby is added and removed"
new_machine 4
join_to db1 add-standby db4
eventually reports db4 '.role == "standby" and .members == 4' status
expect hello on db4 tally --local get app/greeting
runbook db1 remove member=db4
eventually is_redundant on db1 tally
power_off db4

step "a majority is lost"
on db1 tally set last write
expect write on db2 tally get last
on db1 systemctl stop tallyd
on db3 systemctl stop tallyd
runbook db3 triage-down
printed 'Stopped tallyd'
no_quorum
runbook db2 recover-preview
printed 'nothing was changed'
runbook db2 recover
join_to db2 rejoin db1 db3
stored last write

step "only a backup remains"
runbook db2 offsite
on db2 tally set last 'after the backup'
copy db2 tally.backup db3
for node in db1 db2 db3; do on $node systemctl stop tallyd; done
runbook db3 set-aside
runbook db3 rebuild
join_to db3 rejoin db1 db2
stored last write
eventually is_healthy db1
