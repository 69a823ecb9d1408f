#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The continuous archive of a single node: restores by time and revision,
# refusals, outages, timelines, retention and encryption.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq script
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

revision() {
	tally --json archive status | jq .revision
}

now() {
	date -u +%Y-%m-%dT%H:%M:%S.%NZ
}

# restored_has KEY VALUE OPTION...: restore, and read KEY from the result.
restored_has() {
	saved_pid=$daemon_pid saved_socket=$TALLY_SOCKET key=$1 value=$2
	shift 2
	rm -rf copy
	mkdir copy
	expect_status 0 tally restore --data-dir copy/data "$@"
	doctor_passes -D copy/data
	start copy ''
	expect_status 0 tally get "$key"
	expect_out "$value"
	kill_daemon
	daemon_pid=$saved_pid TALLY_SOCKET=$saved_socket
}

# refused PATTERN OPTION...: the restore fails and leaves nothing behind.
refused() {
	pattern=$1
	shift
	expect_status 1 tally restore --data-dir refused "$@"
	expect_err "$pattern"
	[ ! -e refused ] || fail "a refused restore left its directory behind"
}

echo "restore by time, by revision and to the end"
start node 'archive: {dir: dest/archive, spool_bytes: 64K}'
caught_up
tally set app/host first
first=$(revision)
original=$(tally --json archive status | jq -r .timeline)
between=$(now)
tally set app/host second
caught_up
restored_has app/host first --from dest/archive --time "$between"
restored_has app/host first --from dest/archive --revision "$first"
restored_has app/host second --from dest/archive
idle=$(now)
wait_for tally restore --from dest/archive --time "$idle" --data-dir idle

echo "points outside the archive"
refused "outside the archive; available: 2.*\(revisions 0 to $(revision)\)" \
	--from dest/archive --time 2001-01-01T00:00:00Z
refused 'outside the archive' --from dest/archive --time 2200-01-01T00:00:00+01:00
refused 'outside the archive' --from dest/archive --revision 1000
refused 'no archive' --from node --revision 1
expect_status 2 tally restore --from dest/archive --time yesterday -D refused
expect_status 2 tally restore --from dest/archive --time "$idle" --revision 1 -D refused

echo "cat names the author"
(umask 077 && tally key create app >app.key)
tally -k app.key set app/host third
caught_up
tally archive cat "$first" |
	jq -r 'select(.key == "app/host") | "\(.value) \(.uid // (.api_key | length))"' >lines
printf 'first %s\nsecond %s\nthird 16\n' "$(id -u)" "$(id -u)" | diff - lines

echo "verify and cat show progress on a terminal, and only there"
script -qefc 'tally archive verify && tally archive cat >lines' terminal </dev/null >/dev/null
grep 'archive verify: [0-9]* revisions, [0-9.]* MiB' terminal
grep 'archive cat: [0-9]* changes, [0-9.]* MiB' terminal
expect_status 0 tally archive verify
[ ! -s err ] || fail "progress without a terminal: $(cat err)"

# The daemon is paused meanwhile, because it recreates a missing destination.
begin_outage() {
	kill -STOP "$daemon_pid"
	mv dest away
	: >dest
	kill -CONT "$daemon_pid"
}

end_outage() {
	kill -STOP "$daemon_pid"
	rm dest
	mv away dest
	kill -CONT "$daemon_pid"
}

echo "an outage and a crash leave no gap"
begin_outage
tally set app/host spooled
wait_for status_is '.state == "failing"'
expect_status 1 tally archive status
tally --json status | jq -e '.alarms | index("archive")'
kill_daemon
start node 'archive: {dir: dest/archive, spool_bytes: 64K}'
spooled=$(revision)
end_outage
caught_up
tally --json status | jq -e '.alarms | index("archive") | not'
tally --json archive list | jq -e '.ranges | length == 1'

echo "a longer outage is recorded as a gap"
begin_outage
for i in 1 2 3 4; do
	head -c 40000 /dev/urandom | tally set "big$i" -
	tally limits >/dev/null # commits the store, which trims the journal
done
end_outage
wait_for status_is ".base_revision == $(revision)"
tally set app/host after
stop_daemon # archives the last write
tally --json archive list --from dest/archive |
	jq -e "[.ranges[].after_gap] == [false, true] and .ranges[0].last_revision == $spooled"
tally --json archive verify --from dest/archive | jq -e '.gaps == 1'
tally archive cat --from dest/archive | grep "\"gap_first\":$((spooled + 1))"
refused 'outside the archive' --from dest/archive --revision $((spooled + 1))
restored_has app/host spooled --from dest/archive --revision "$spooled"
restored_has app/host after --from dest/archive

echo "a restored cluster continues in a new timeline"
mkdir next
tally restore --from dest/archive --revision "$first" --data-dir next/data
start next 'archive: {dir: dest/archive}'
caught_up
tally set app/host next
next=$(tally --json archive status | jq -r .timeline)
stop_daemon
refused '2 clusters' --from dest/archive
restored_has app/host next --from dest/archive --cluster "$next"
restored_has app/host first --from dest/archive --cluster "$original" --time "$between"

echo "a corrupt segment is refused"
segment=$(find "dest/archive/cluster-$original/journal" -type f | sort | head -n 1)
printf corrupt | dd of="$segment" bs=1 seek=90 conv=notrunc 2>/dev/null
refused "${segment#dest/archive/}" --from dest/archive --cluster "$original" --revision "$first"
expect_status 1 tally archive verify --from dest/archive

echo "crashes under load leave no gap"
start busy 'archive: {dir: busy/archive}'
caught_up
start_writers 1 4
for _ in 1 2 3; do
	wait_for status_is ".revision > $(($(revision) + 300))"
	kill_daemon
	start busy 'archive: {dir: busy/archive}'
done
stop_writers
tally --json status >live
stop_daemon
tally --json archive verify --from busy/archive | jq -e '.gaps == 0'
tally --json restore --from busy/archive --revision "$(jq .revision live)" -D replayed >result
[ "$(jq .state_hash result)" = "$(jq .state_hash live)" ] || fail "the replayed state differs"

echo "encryption, and retention by size"
head -c 32 /dev/urandom | base64 >right
head -c 32 /dev/urandom | base64 >wrong
chmod 600 right wrong
start sealed 'archive: {dir: small, max_bytes: 200K}
backup: {key_file: right}'
caught_up
starts_later() {
	head -c 60000 /dev/urandom | tally set churn -
	caught_up
	tally --json archive list --key-file right | jq -es '.[0].ranges[0].first_revision > 0'
}
wait_for starts_later
tally set secret plaintext-value
stop_daemon
! grep -r plaintext-value small || fail "the archive is not encrypted"
tally archive verify --from small --key-file right
refused 'encrypted' --from small
refused 'key' --from small --key-file wrong
refused 'outside the archive' --from small --key-file right --revision 0
restored_has secret plaintext-value --from small --key-file right

echo "the own archive of a joining node starts with its first snapshot"
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"
launch 1
wait_for on 1 set a 1
on 1 set b 2
wrapper="env TALLY_ARCHIVE_DIR=$work/joined"
launch 2 --join "$(peer 1)"
TALLY_SOCKET=$work/n2/sock
wait_for readyz_is 2 200
caught_up
tally --json archive list | jq -e '[.ranges[].first_revision >= 2] == [true]'

expect_status 2 env TALLY_ARCHIVE_DIR=a TALLY_ARCHIVE_S3=s3://b tallyd -D unused -s unused.sock
expect_err 'conflicts with archive.dir'
