#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tally log-info, recover and doctor on one node. See also recover_cluster.sh.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery

require jq
dir=$work/a/data

setup() {
	TALLY_COMMIT_DELAY_US=1000000 start_daemon "$work/a"
	for i in $(seq 0 49); do
		tally set "k/$i" "$i"
	done
}

test_a_directory_in_use_is_left_alone() {
	for cmd in log-info "recover --yes"; do
		# shellcheck disable=SC2086 # words
		refused 1 'in use by tallyd' tally $cmd -D "$dir"
	done
	doctor_passes -D "$dir" -s "$TALLY_SOCKET" >"$work/out" ||
		fail "doctor: $(cat "$work/out")"
	expect_match '^OK   the daemon is ready'
	expect_match '^OK   tallyd is using'
}

is_held() {
	! tally lock held -n -- true
}

# Crash the daemon while a lock is held, as a mount would, and writes are in the log only.
crash_with_pending_writes() {
	tally lock held -- sleep 1000 &
	holder=$!
	track "$holder"
	wait_for is_held
	tally dump >/dev/null # so that the store has all of them
	kill -KILL "$holder"
	# These stay in the log only, and one compares a revision.
	revision=$(http set -d '{"key":"cas","value":"1"}' | sed 's/.*"revision":\([0-9]*\).*/\1/')
	http cas -d "{\"key\":\"cas\",\"new_value\":\"2\",\"revision\":$revision}"
	kill_daemon
	reap "$holder" 2>/dev/null || :
}

test_a_crashed_node_is_examined_offline() {
	crash_with_pending_writes
	tally log-info -D "$dir" --json >"$work/info"
	expect_match '"log":"(sound|torn)"' "$work/info"
	expect_match '"members":\[\{"id":"[0-9]*","role":"voter"' "$work/info"
	tally log-info -D "$dir" | grep -Eq '^cluster_id +[0-9a-f]{32}$' ||
		fail "log-info as text"
	doctor_passes -D "$dir" >"$work/out" || fail "doctor: $(cat "$work/out")"
	expect_match '^OK   the store is intact: 5'
	expect_match '^OK   the log '

	# A healthy single node needs no recovery.
	if tally recover -D "$dir" --yes >"$work/out" 2>"$work/err"; then
		fail "a node that is alone was recovered"
	fi
	expect_match 'already the only member' "$work/err"
	not grep 'will be applied' "$work/out"
}

test_an_interrupted_recovery_must_be_repeated() {
	crash_with_pending_writes
	echo 000102030405060708090a0b0c0d0e0f >"$dir/RECOVERING"
	if timeout 60 tallyd -D "$dir" -s "$work/a/sock" >"$work/out" 2>&1; then
		fail "tallyd started in the middle of a recover"
	fi
	expect_match 'tally recover'
	if doctor_passes -D "$dir" >"$work/out"; then
		fail "doctor saw no recover that was cut off"
	fi
	expect_match '^FAIL a recover did not finish'
	tally recover -D "$dir" >"$work/out"
	expect_match 'nothing was changed'
	[ -e "$dir/RECOVERING" ] || fail "it was done without --yes"
	tally recover -D "$dir" --yes >"$work/out"
	expect_match 'new cluster 000102030405060708090a0b0c0d0e0f'
	[ ! -e "$dir/RECOVERING" ] || fail "RECOVERING is still there"
	expect_match '"to_cluster":"000102030405060708090a0b0c0d0e0f"' "$dir/RECOVERED"
	start_daemon "$work/a"
	[ "$(tally get k/49)" = 49 ] || fail "k/49 is lost"
	[ "$(tally get cas)" = 2 ] || fail "what was compared with a revision is lost"
	tally set after recover
	# Revisions that clients may have seen are not reused.
	status_is '.revision > 1000000' || fail "revisions go on as if nothing had been lost"
	tally cluster --json | grep -q 000102030405060708090a0b0c0d0e0f ||
		fail "another cluster id: $(tally cluster --json)"
	stop_daemon
}

# Root does not follow links that the owner of the directory has planted.
test_root_follows_no_links() {
	require_root
	stop_daemon
	theirs=$work/theirs
	mkdir -m 700 "$work/private"
	echo private >"$work/private/file"
	cp -a "$dir" "$theirs"
	echo 101112131415161718191a1b1c1d1e1f >"$theirs/RECOVERING"
	chown -R nobody "$theirs"
	for name in RECOVERED LOCK state/lock.mdb raft/tmp-recover raft; do
		[ ! -e "$theirs/$name" ] || mv "$theirs/$name" "$work/aside"
		ln -s "$work/private/file" "$theirs/$name"
		for cmd in "recover --yes --force" doctor log-info "audit verify"; do
			# shellcheck disable=SC2086 # words
			if tally $cmd -D "$theirs" >"$work/out" 2>&1; then
				fail "$cmd accepted a link as $name"
			fi
			expect_match "theirs/$name is a symbolic link"
		done
		rm "$theirs/$name"
		[ ! -e "$work/aside" ] || mv "$work/aside" "$theirs/$name"
	done
	# Whether or not the owner can reach the directory.
	for mode in 700 711; do
		chmod "$mode" "$work"
		echo "${mode}112131415161718191a1b1c1d1e1f" >"$theirs/RECOVERING"
		ln -s "$work/private/file" "$theirs/RECOVERED.tmp"
		tally recover -D "$theirs" --yes >"$work/out"
		expect_match "to_cluster\":\"$mode" "$theirs/RECOVERED"
		[ -z "$(find "$theirs" -user root)" ] || fail "root's files remain"
	done
	[ "$(cat "$work/private/file")" = private ] || fail "a link was followed"
}

test_foreign_and_invalid_reports_are_refused() {
	stop_daemon
	tally recover -D "$dir" --report >"$work/report"
	expect_match '"tally_report":1' "$work/report"
	sed 's/"cluster_id":"......../"cluster_id":"ffffffff/' "$work/report" >"$work/other"
	for bad in "$work/other" "$dir/node.json"; do
		if tally recover -D "$dir" "$bad" >"$work/out" 2>"$work/err"; then
			fail "$bad was taken for a report"
		fi
	done
}

test_an_intact_store_is_salvaged_from_a_corrupt_log() {
	stop_daemon
	start_daemon "$work/a" # closes a segment
	stop_daemon
	for f in "$dir"/raft/0*; do
		[ -e "$f" ] && segment=$f
	done
	printf 'X' | dd of="${segment:?no closed segment}" bs=1 seek=40 conv=notrunc \
		2>/dev/null
	if tally log-info -D "$dir" >"$work/out"; then
		fail "log-info saw no damage"
	fi
	expect_match '^log_file  *'"$(basename "$segment")"
	if doctor_passes -D "$dir" >"$work/out"; then
		fail "doctor saw no damage"
	fi
	expect_match '^FAIL the log is corrupt'
	expect_match "tally recover -D $dir"
	# The store is intact, so nothing is lost. See also test_salvage.py.
	tally recover -D "$dir" --yes >"$work/out"
	start_daemon "$work/a"
	[ "$(tally get k/49)" = 49 ] || fail "the salvaged store lacks a key"
}

run_tests "$@"
