#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A rollback of the store ends lock sessions: locks that it brings back are
# released, and holders of locks that it erases are fenced.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
. "$top_srcdir/tests/lib/sh/libtally.sh"
use_socket # backups and recovery

setup() {
	start_daemon "$work/node"
	tally set a ''
	tally set b ''
}

has_locks() { [ "$(tally --json locks | jq '.locks | length')" -eq "$1" ]; }

take_copy() {
	stop_daemon
	cp -a "$work/node/data" "$work/older"
	start_daemon "$work/node" 8<&- 9<&-
}

roll_back() {
	stop_daemon
	rm -r "$work/node/data"
	mv "$work/older" "$work/node/data"
	start_daemon "$work/node" 8<&- 9<&-
}

# No renewal is due during this test.
test_mount_releases_what_returns() {
	start_mount slow -o lease=300
	exec 9<"$mnt/keys/b"
	flock 9
	exec 8<"$mnt/keys/a"
	flock 8
	take_copy
	exec 8<&-
	wait_for has_locks 1
	tally set c lost
	wait_for test -e "$mnt/keys/c"
	roll_back
	wait_for has_locks 0
	expect_errno ENOLCK sh -c "echo 1 | tee '$mnt/keys/covered'"
	exec 9<&-
	wait_for flock -n "$mnt/keys/a" true
	stop_mount
}

# The job's session survives, and no renewal is due.
test_mount_fences_a_job() {
	start_mount job
	mkfifo "$work/go"
	tally lock --lease 300 a -- sh -c "echo locked; read -r _ <'$work/go'
		echo 1 | tee '$mnt/keys/covered'" >"$work/job.out" 2>&1 &
	local holder=$!
	track "$holder"
	wait_for grep -q locked "$work/job.out"
	take_copy
	tally set c lost
	wait_for test -e "$mnt/keys/c"
	roll_back
	wait_for sync "$mnt"
	echo >"$work/go"
	! wait "$holder" || fail "the job could write"
	forget "$holder"
	grep -q 'No locks available' "$work/job.out" || fail "$(cat "$work/job.out")"
	stop_mount
}

# Locks have no revision, so this rollback loses none.
test_mount_notices_an_erased_lock() {
	start_mount fast -o lease=15
	exec 8<"$mnt/keys/a" 9<"$mnt/keys/b"
	flock 8
	take_copy
	flock 9
	roll_back
	wait_for has_locks 0
	expect_errno ENOLCK sh -c "echo 1 | tee '$mnt/keys/covered'"
	exec 8<&- 9<&-
	stop_mount
}

# The copy has the holder's session, but only as a waiter.
# holder_notices_an_erased_grant COMMAND...: it prints "locked" once it has
# the lock on "a", and fails when it loses it.
holder_notices_an_erased_grant() {
	local api=(curl -sf --unix-socket "$TALLY_SOCKET") first holder
	first=$("${api[@]}" -d '{"key":"a","ttl":300}' \
		http://tally/db/api/v1/lock/acquire | jq '{session}')
	: >"$work/holder"
	"$@" >"$work/holder" 2>&1 &
	holder=$!
	track "$holder"
	wait_for has_locks 2
	take_copy
	"${api[@]}" -d "$first" http://tally/db/api/v1/lock/release
	wait_for grep -q locked "$work/holder"
	roll_back
	wait_for has_exited "$holder"
	! wait "$holder" || fail "$1 did not report the loss"
	forget "$holder"
	wait_for has_locks 1
	"${api[@]}" -d "$first" http://tally/db/api/v1/lock/release
}

# The copy has the lock, but not what was written under it.
holder_notices_lost_writes() {
	: >"$work/holder"
	"$@" >"$work/holder" 2>&1 &
	local holder=$!
	track "$holder"
	wait_for grep -q locked "$work/holder"
	pause_process "$holder"
	stop_daemon
	cp -a "$work/node/data" "$work/older"
	start_daemon "$work/node"
	tally set c lost
	kill -CONT "$holder"
	wait_for metric_exceeds 'tally_endpoint_requests_total{endpoint="lock_renew"}' 0
	roll_back
	wait_for has_exited "$holder"
	forget "$holder"
	grep -q 'rolled back' "$work/holder" || fail "$(cat "$work/holder")"
	has_locks 0 || fail "$1 left its lock behind"
}

# Build a holder that uses libtally.
build_holder() {
	cat >"$work/lease.c" <<'EOF'
#include <poll.h>
#include <stdio.h>
#include <tally.h>

int main(void)
{
	struct tally_client *client;
	struct tally_lease *lease;

	if (tally_client_open(NULL, NULL, &client) ||
	    tally_lease_acquire(client, "a", 15, TALLY_LEASE_WAIT, &lease))
		return 1;
	fputs("locked\n", stderr);
	while (tally_lease_renew(lease) != TALLY_ESESSION)
		poll(NULL, 0, 100);
	fprintf(stderr, "%s\n", tally_last_error());
	if (tally_lease_release(lease) == TALLY_ESESSION)
		tally_client_close(client);
	return 1;
}
EOF
	build_with_libtally "$work/lease.c" "$work/lease"
}

command=(tally lock --lease 15 a -- sh -c 'echo locked; exec sleep 1000')

test_tally_lock_notices_an_erased_grant() {
	holder_notices_an_erased_grant "${command[@]}"
}

test_libtally_notices_an_erased_grant() {
	build_holder
	holder_notices_an_erased_grant "$work/lease"
}

test_tally_lock_notices_lost_writes() {
	holder_notices_lost_writes "${command[@]}"
}

test_libtally_notices_lost_writes() {
	build_holder
	holder_notices_lost_writes "$work/lease"
}

run_tests "$@"
