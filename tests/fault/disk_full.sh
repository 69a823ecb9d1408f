#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# On a full file system, growing writes are refused while reads and deletes
# continue. No acknowledged write is lost, even after a kill, and the node
# recovers when space is freed.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"

begin_disk() {
	make_disk 200M
	fallocate -l 48M "$disk/filler"
	printf '%s\n' 'min_free_bytes: 32M' 'raft:' '  election_timeout_ms: 100' \
		'  heartbeat_ms: 20' '  snapshot_log_bytes: 8M' >"$work/yaml"
	head -c 1000000 /dev/urandom >"$work/value"
}

# Write until every write is refused, even after another log truncation.
# Acknowledged keys are listed in $work/keys.
fill() {
	fill_refused=0
	while [ "$fill_refused" -lt 25 ]; do
		fill_n=$((fill_n + 1))
		[ "$fill_n" -lt 3000 ] || fail "the disk does not fill up"
		if tally set "fill/$fill_n" - <"$work/value" 2>"$work/err"; then
			echo "fill/$fill_n" >>"$work/keys"
			fill_refused=0
		else
			grep -q 'full' "$work/err" ||
				fail "refused with '$(cat "$work/err")'"
			fill_refused=$((fill_refused + 1))
		fi
	done
}

is_intact() {
	tally get "$1" | cmp -s - "$work/value"
}

verify_keys() {
	while read -r key; do
		is_intact "$key" || fail "$key was acknowledged, but is missing"
	done <"$work/keys"
}

# Check the behaviour on a full disk.
serves_while_full() {
	refused 1 'disk full: free .*min_free_bytes' tally set one-more - <"$work/value"
	request '/db/api/v1/set?key=one-more' --data-binary @"$work/value" \
		-H 'Content-Type: application/octet-stream'
	[ "$http_status" = 507 ] || fail "status $http_status, not 507"
	expect_match '"code":"TALLY_EFULL"'
	request /status
	grep -q '"alarms":\["disk_full"\(,"blob_disk_full"\)\?\]' "$work/out" ||
		fail "no alarm: $(cat "$work/out")"
	request /readyz
	[ "$http_status" = 200 ] || fail "not ready while full"
	expect_status 0 tally lock "cleanup$fill_n" -- true
	expect_status 1 tally get "cleanup$fill_n"
	verify_keys
}

# drop N: delete the last N stored keys.
drop() {
	tail -n "$1" "$work/keys" >"$work/drop"
	while read -r key; do
		expect_status 0 tally delete "$key"
		expect_status 1 tally get "$key"
	done <"$work/drop"
	head -n -"$1" "$work/keys" >"$work/keys.new"
	mv "$work/keys.new" "$work/keys"
}

# make_room N: do as the error says. Once the first deletes have made some room,
# the history retains the values of the others.
make_room() {
	drop "$1"
	expect_status 0 tally history purge fill --yes
}

can_write() {
	tally set healed - <"$work/value"
}

# The last 64 KiB are reserved for startup.
has_reserve() {
	[ "$(stat -c %s "$disk/data/reserve")" -gt 65536 ]
}

# Consume all free space, including what the reserve and the log release. The
# node may release the reserve at any moment, so measure the space after that.
exhaust_space() {
	exhaust_until=$(($(date +%s) + 120))
	until ! has_reserve && ! can_write 2>/dev/null &&
		[ "$(free_bytes)" -lt 1000000 ]; do
		[ "$(date +%s)" -lt "$exhaust_until" ] ||
			fail "$(free_bytes) bytes free, $(ls "$disk/data")"
		cat /dev/zero >>"$disk/filler" 2>/dev/null || :
	done
}

# Not one byte is left.
is_exhausted() {
	cat /dev/zero >>"$disk/filler" 2>/dev/null || :
	dd if=/dev/zero bs=1k >>"$disk/filler" 2>/dev/null || :
	[ "$(free_bytes)" -eq 0 ]
}

fills_up() {
	start_daemon "$work/a" -c "$work/yaml"
	has_reserve || fail "there is no reserve"
	start_writers 1 2
	fill
	serves_while_full
}

deletes_free_space() {
	make_room 20
	wait_for can_write
	fill
	serves_while_full
}

# A new process measures without the hysteresis, and may find a little room. The
# next step restarts it on a disk that has none.
restart_while_full() {
	kill_daemon
	start_daemon "$work/a" -c "$work/yaml"
	fill
	serves_while_full
	drop 2
}

other_programs_fill_the_disk() {
	exhaust_space
	serves_while_full
	drop 5
	kill_daemon
	start_daemon "$work/a" -c "$work/yaml"
	exhaust_space
	serves_while_full
	drop 5
	kill_daemon
	wait_for is_exhausted
	start_daemon "$work/a" -c "$work/yaml"
	serves_while_full
}

# The log preallocates up to three segments of 8 MiB.
can_write_with_little_space() {
	[ "$(free_bytes)" -gt 12000000 ] || truncate -s -4M "$disk/filler"
	can_write
}

# The reserve has been released and cannot be recreated yet, but there is some
# free space on the disk and more within the store.
deletes_free_space_without_reserve() {
	make_room 20
	wait_closely can_write_with_little_space
	if has_reserve; then
		fail "the reserve was recreated without enough space"
	fi
}

space_returns() {
	rm "$disk/filler"
	wait_for can_write
	wait_for has_reserve
	verify_keys
	fill
	serves_while_full
}

# Each batch would fit into what is free, but not all of them.
a_deletion_warns_that_it_may_fill_the_disk() {
	start_daemon "$work/a" -c "$work/yaml"
	seq 12000 | awk '{ printf "{\"key\":\"many/%d\",\"value\":\"x\"}\n", $1 }' | tally load
	expect_status 0 tally delete -r many --dry-run
	[ ! -s "$work/err" ] || fail "a needless warning: $(cat "$work/err")"
	fallocate -l $(($(free_mib) - 48))M "$disk/other"
	wait_for warns_of_the_disk
	stop_daemon
	rm -r "$disk/other" "$disk"/data/*
}

warns_of_the_disk() {
	tally delete -r many --dry-run 2>&1 >/dev/null | grep 'disks may lack the room'
}

# The steps depend on each other.
fill_n=0
begin_disk
a_deletion_warns_that_it_may_fill_the_disk
fills_up
deletes_free_space
restart_while_full
other_programs_fill_the_disk
deletes_free_space_without_reserve
space_returns
make_room 10
wait_for can_write
stop_writers
verify_keys
stop_daemon
start_daemon "$work/a" -c "$work/yaml"
verify_keys
stop_daemon
