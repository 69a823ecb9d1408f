#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Locations that lose objects or are rolled back raise alarms, and what
# the status then calls archived can be restored.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq python3
cd "$work"

start() {
	printf 'min_free_bytes: 1M\n%s\n' "$2" >"$1.yaml"
	start_daemon "$work/$1" -c "$1.yaml"
}

status_is() {
	tally --json archive status | jq -es "length == 1 and (.[0] | $1)"
}

caught_up() {
	wait_for status_is '.state == "ok" and .archived_revision == .revision'
}

has_alarm() {
	tally --json status | jq -e ".verdict == \"degraded\" and (.alarms | index(\"$1\"))"
}

has_no_alarm() {
	tally --json status | jq -e '.alarms == []'
}

restores_the_present() {
	caught_up
	rm -rf copy
	tally --json restore --from "$1" --revision "$(tally --json status | jq .revision)" -D copy >result
	[ "$(jq .state_hash result)" = "$(tally --json status | jq .state_hash)" ] ||
		fail "the restored state differs"
}

# This node's scheduled backups are too slow. It is examined last.
start slow 'backup: {schedule: 1s, rate_limit: 1K}'
head -c 1000000 /dev/urandom | tally blob put b

# So is this one, whose backups nothing takes.
start never 'backup: {max_age: 1d}'
tally set k v

echo "a node without backups creates nothing"
start plain 'backup: {dir: unused}'
tally scrub
stop_daemon
[ ! -e unused ] || fail "the backup directory was created"

echo "a scrub notices a missing chunk, which a new base replaces"
start a 'backup: {dir: repo}
archive: {enabled: true}'
head -c 100000 /dev/urandom | tally blob put b
caught_up
tally scrub
find repo -path '*/chunks/*' -type f -size +90k -delete
expect_status 1 tally scrub
expect_err 'the archive has a hole'
has_alarm archive_hole
restores_the_present repo
tally metrics | grep '^tally_archive_gaps_total [1-9]'

echo "the daemon learns of a corrupt chunk from a verification"
printf XXXX | dd of="$(find repo -path '*/chunks/*' -type f -size +90k)" bs=1 seek=5000 conv=notrunc
expect_status 1 tally archive verify
status_is '.hole | test("corrupt")'
restores_the_present repo
tally archive verify
tally backup new
stop_daemon

echo "a rollback is noticed after a restart"
cp -a repo replica
start a "$(sed 1d a.yaml)"
for value in 1 2 3; do
	tally set k $value
	caught_up
done
tally backup new
stop_daemon
rm -r repo
mv replica repo
start a "$(sed 1d a.yaml)"
wait_for has_alarm archive_hole
wait_for has_alarm backup_lost
expect_status 1 tally scrub
tally set k 4
restores_the_present repo
tally backup accept
tally scrub
stop_daemon

echo "after that, and after deleting the newest backup, the heads agree again"
start a "$(sed 1d a.yaml)"
tally backup delete "$(tally backup new)"
tally scrub
has_no_alarm
stop_daemon

echo "a scrub notices that the oldest base has disappeared"
start old 'archive: {dir: old/archive, base_every: 1}'
has_two_bases() {
	tally bump counter && [ "$(find old/archive/bases -type f | wc -l)" -ge 2 ]
}
wait_for has_two_bases
rm "$(find old/archive/bases -type f | sort | head -n 1)"
expect_status 1 tally scrub
expect_err disappeared
stop_daemon

echo "a size limit that leaves no window"
start small 'archive: {dir: small/archive, max_bytes: 100K}'
head -c 200000 /dev/urandom | tally blob put b
is_cut() {
	tally bump counter && has_alarm archive_window
}
wait_for is_cut
restores_the_present small/archive
stop_daemon

echo "a member that has missed a rotation"
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"
(umask 077 && head -c 32 /dev/urandom | base64 >key)
wrapper="env TALLY_BACKUP_KEY_FILE=$work/key"
launch 1
wait_for on 1 set a 1
wrapper=
launch 2 --join "$(peer 1)"
TALLY_SOCKET=$work/n1/sock
wait_for has_alarm backup_key
tally member remove "$(on 2 --json status | jq -r .node_id)"
crash 2
wait_for has_no_alarm

echo "a schedule that is not met"
TALLY_SOCKET=$work/slow/sock
wait_for has_alarm backup_overdue

echo "a maximum age without any backup"
TALLY_SOCKET=$work/never/sock
wait_for has_alarm backup_overdue
tally backup new
wait_for has_no_alarm
