#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Helpers for tests that use a mount. Source this first:
#	. "${top_srcdir:?}/tests/lib/sh/mount.sh"
# The test is skipped if FUSE is unavailable. On exit, the mounts made by
# start_mount are removed before the daemons are killed.

if [ "${enable_fs:-yes}" = no ] || [ ! -c /dev/fuse ] ||
	! command -v fusermount3 >/dev/null; then
	echo "FUSE is not available"
	exit 77
fi
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

mounts=
mount_pids=
export PYTHONPATH=$top_srcdir/tests/fs:$top_srcdir/tests/integ PYTHONDONTWRITEBYTECODE=1

# kill_mount PID: kill the supervisor and its worker, as a host crash does.
# Do not start a process after the first kill: it would close the descriptors
# that it inherits, and wait for a FLUSH that is never answered.
kill_mount() {
	worker=$(pgrep -P "$1") || worker=
	kill -STOP "$1"
	# shellcheck disable=SC2086 # one number or none
	[ -z "$worker" ] || kill -KILL $worker
	kill -KILL "$1"
}

end_mounts() {
	fs_status=$?
	set +e # a failure must not stop the cleanup
	for m in $mounts; do
		fusermount3 -uzq "$m" 2>/dev/null || :
	done
	for pid in $mount_pids; do
		kill_mount "$pid" 2>/dev/null || :
		wait "$pid" 2>/dev/null || :
	done
	cleanup "$fs_status"
}
trap end_mounts EXIT

# start_mount NAME [-o OPTIONS]: mount $TALLY_SOCKET on $work/NAME, logging to
# $work/NAME.fs/log. Sets $mnt, and $mount_pid to the supervisor.
start_mount() {
	mnt=$work/$1
	mkdir -p "$mnt" "$work/$1.fs"
	shift
	tallyfs -f "$@" "$TALLY_SOCKET" "$mnt" >>"$mnt.fs/log" 2>&1 &
	mount_pid=$!
	mounts="$mounts $mnt"
	mount_pids="$mount_pids $mount_pid"
	wait_for mountpoint -q "$mnt"
}

# Unmount $mnt; tallyfs must exit with status 0.
stop_mount() {
	wait_for fusermount3 -u "$mnt"
	mount_status=0
	wait "$mount_pid" || mount_status=$?
	[ "$mount_status" -eq 0 ] ||
		fail "tallyfs exited with status $mount_status"
}

has_voters() {
	[ "$(curl -sf --unix-socket "$work/n1/sock" http://tally/cluster |
		jq '[.members[] | select(.role == "voter")] | length')" = "$1" ]
}

# start_node N: start or restart node N of the cluster in $work/nN.
declare -a node_pid peer_port
# shellcheck disable=SC2034 # the tests use node_pid
start_node() {
	local join=()
	[ "$1" -eq 1 ] || join=(--join "127.0.0.1:${peer_port[1]}")
	start_daemon "$work/n$1" --listen-peer "127.0.0.1:${peer_port[$1]}" \
		--secret-file "$work/secret" "${join[@]}"
	node_pid[$1]=$daemon_pid
}

# Start three voters, and leave TALLY_SOCKET naming node 3.
start_cluster() {
	local n
	read -ra peer_port <<<"0 $(free_ports 3)"
	make_secret
	for n in 1 2 3; do
		start_node "$n"
		wait_for has_voters "$n"
	done
}

# node_in_use NAME FIRST: the node that the mount last failed over to, or FIRST.
node_in_use() {
	local n
	n=$(sed -n 's|.*switched to another node source=[^ ]*/n\([0-9]\)/sock.*|\1|p' \
		"$work/$1.fs/log" | tail -n 1)
	echo "${n:-$2}"
}

# run_python FILE ARGUMENT...: run a test program from this directory.
run_python() {
	python3 "$top_srcdir/tests/fs/$1" "${@:2}" || fail "$1 ${2-} failed"
}

require_root() {
	[ "$(id -u)" -ne 0 ] || return 0
	echo "needs root to act as other users"
	exit 77
}

# is_caching NAME, is_not_caching NAME: the state that the mount logged last.
is_caching() {
	grep '; caching ' "$work/$1.fs/log" | tail -n 1 | grep -q 'caching enabled'
}
is_not_caching() { ! is_caching "$1"; }

linux_is_at_least() { # VERSION
	printf '%s\n' "$1" "$(uname -r)" | sort -CV
}
# Whether the kernel resends the requests that a crashed worker did not answer.
can_resend() { linux_is_at_least 6.9; }
# Empty if the kernel refuses MAP_SHARED (doc/SEMANTICS.md).
export CAN_MAP=
! linux_is_at_least 6.6 || CAN_MAP=yes

# soon COMMAND...: succeed without waiting out the mount's 10 s deadline for an
# unreachable daemon.
soon_ms=8000
now_ms() {
	date +%s%3N
}
soon() {
	soon_began=$(now_ms)
	"$@" || fail "$* failed"
	[ $(($(now_ms) - soon_began)) -le "$soon_ms" ] ||
		fail "$* took $(($(now_ms) - soon_began)) ms"
}

# expect_same FILE FILE
expect_same() {
	cmp "$1" "$2" || fail "$1 and $2 differ"
}

# has_value FILE TEXT: compare the content, ignoring trailing newlines.
has_value() {
	[ "$(cat "$1")" = "$2" ]
}

# expect_value FILE TEXT: fail unless has_value.
expect_value() {
	has_value "$1" "$2" || fail "$1 holds '$(head -c 200 "$1")', not '$2'"
}

# expect_errno NAME COMMAND...: the command must fail and print strerror(NAME).
expect_errno() {
	errno_text=$(python3 -c '
import errno, os, sys
print(os.strerror(getattr(errno, sys.argv[1])))' "$1")
	shift
	if "$@" >"$work/out" 2>"$work/err"; then
		fail "$* succeeded, but should fail with: $errno_text"
	fi
	grep -qF -- "$errno_text" "$work/err" ||
		fail "$* printed '$(cat "$work/err")', not '$errno_text'"
}
