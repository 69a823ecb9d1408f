#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Locations that lose objects or are rolled back raise alarms, and what
# the status then calls archived can be restored.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # backups and recovery
require jq python3
cd "$work"
export TALLY_MIN_FREE_BYTES=1M

is_degraded_by() {
	tally --json status | jq -e ".verdict == \"degraded\" and (.alarms | index(\"$1\"))"
}

has_no_alarm() {
	tally --json status | jq -e '.alarms == []'
}

restores_the_present() {
	wait_for is_archived
	rm -rf copy
	tally --json restore --from "$1" "$(tally --json status | jq .revision)" -D copy >result
	[ "$(jq .state_hash result)" = "$(tally --json status | jq .state_hash)" ] ||
		fail "the restored state differs"
}

# This node's scheduled backups are too slow. It is examined last.
start_configured slow 'backup: {schedule: 1s, rate_limit: 1K}'
head -c 1000000 /dev/urandom | tally blob put b

# So is this one, whose backups nothing takes.
start_configured never 'backup: {max_age: 1d}'
tally set k v

echo "a node without backups creates nothing"
start_configured plain 'backup: {dir: unused}'
tally scrub
stop_daemon
[ ! -e unused ] || fail "the backup directory was created"

echo "a scrub notices a missing chunk, which a new base replaces"
start_configured a 'backup: {dir: repo}
archive: {enabled: true}'
head -c 100000 /dev/urandom | tally blob put b
wait_for is_archived
tally scrub
find repo -path '*/chunks/*' -type f -size +90k -delete
refused 1 'the archive has a hole' tally scrub
is_degraded_by archive_hole
restores_the_present repo
tally metrics | grep '^tally_archive_gaps_total [1-9]'

echo "the daemon learns of a corrupt chunk from a verification"
printf XXXX | dd of="$(find repo -path '*/chunks/*' -type f -size +90k)" bs=1 seek=5000 conv=notrunc
expect_status 1 tally archive verify
archive_is '.hole | test("corrupt")'
restores_the_present repo
tally archive verify
tally backup new
stop_daemon

echo "a scrub notices a segment that was written and lost since the last one"
start_configured recent 'backup: {dir: recent-repo}
archive: {enabled: true}'
wait_for is_archived
tally scrub
for value in 1 2 3; do
	tally set k $value
	wait_for is_archived
done
rm "$(find recent-repo -path '*/journal/*' -type f | sort | tail -n 2 | head -n 1)"
refused 1 'the archive has a hole' tally scrub
is_degraded_by archive_hole
restores_the_present recent-repo
stop_daemon

echo "a rollback is noticed after a restart"
cp -a repo replica
start_configured a "$(cat a.yaml)"
for value in 1 2 3; do
	tally set k $value
	wait_for is_archived
done
tally backup new
stop_daemon
rm -r repo
mv replica repo
start_configured a "$(cat a.yaml)"
wait_for is_degraded_by archive_hole
wait_for is_degraded_by backup_lost
expect_status 1 tally scrub
tally set k 4
restores_the_present repo
tally backup accept
tally scrub
stop_daemon

echo "after that, and after deleting the newest backup, the heads agree again"
start_configured a "$(cat a.yaml)"
tally backup delete "$(tally backup new)"
tally scrub
has_no_alarm
stop_daemon

echo "a scrub notices that the oldest base has disappeared"
start_configured old 'archive: {dir: old/archive, base_every: 1}'
has_two_bases() {
	tally bump counter && [ "$(find old/archive/bases -type f | wc -l)" -ge 2 ]
}
wait_closely has_two_bases
rm "$(find old/archive/bases -type f | sort | head -n 1)"
refused 1 disappeared tally scrub
stop_daemon

echo "a size limit that leaves no window"
start_configured small 'archive: {dir: small/archive, max_bytes: 100K}'
is_cut() {
	head -c 200000 /dev/urandom | tally blob put b && is_degraded_by archive_window
}
wait_for is_cut
restores_the_present small/archive
stop_daemon

echo "a member that has missed a rotation"
make_secret key
TALLY_BACKUP_KEY_FILE=$work/key launch 1
wait_for on 1 set a 1
launch 2 --join "$(peer 1)"
use 1
wait_for is_degraded_by backup_key
tally member remove "$(node_id 2)"
crash 2
wait_for has_no_alarm

echo "a schedule that is not met"
use_daemon "$work/slow"
wait_for is_degraded_by backup_overdue

echo "a maximum age without any backup"
use_daemon "$work/never"
wait_for is_degraded_by backup_overdue
tally backup new
wait_for has_no_alarm
