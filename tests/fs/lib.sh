# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# What scripts with a mount share. Source it first:
#	. "${top_srcdir:?}/tests/fs/lib.sh"
# It leaves with 77 (skipped) where nothing can be mounted. Mounts of
# start_mount are gone when the script ends, before the daemons are.

if [ "${enable_fs:-yes}" = no ] || [ ! -c /dev/fuse ] ||
	! command -v fusermount3 >/dev/null; then
	echo "no FUSE here"
	exit 77
fi
# shellcheck source=tests/integ/lib.sh
. "${top_srcdir:?}/tests/integ/lib.sh"

mounts=
mount_pids=

# kill_mount PID: both processes of a tallyfs at once, as a dying host does. From
# the first kill on nothing may be started here: it would close what it inherits,
# and nobody would answer.
kill_mount() {
	served=$(pgrep -P "$1") || served=
	kill -STOP "$1"
	# shellcheck disable=SC2086 # one number or none
	[ -z "$served" ] || kill -KILL $served
	kill -KILL "$1"
}

end_mounts() {
	fs_status=$?
	set +e # what fails here must not keep the rest from its end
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

# start_mount NAME [-o OPTIONS]: the last daemon on $work/NAME, which $mnt
# names from then on; $mount_pid serves it, messages are in $work/NAME.fs/log.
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

# Ends the last one as umount(8) does; it must leave with 0.
stop_mount() {
	wait_for fusermount3 -u "$mnt"
	mount_status=0
	wait "$mount_pid" || mount_status=$?
	[ "$mount_status" -eq 0 ] ||
		fail "tallyfs left with status $mount_status"
}

# is_caching NAME, is_not_caching NAME: what that mount has said last.
is_caching() {
	grep 'caching, ' "$work/$1.fs/log" | tail -n 1 | grep -q 'feed is there'
}
is_not_caching() { ! is_caching "$1"; }

linux_is_at_least() { # version
	printf '%s\n' "$1" "$(uname -r)" | sort -CV
}
# Does this kernel send again what a dead tallyfs has not answered?
can_resend() { linux_is_at_least 6.9; }
# Empty where MAP_SHARED is refused (doc/SEMANTICS.md).
export CAN_MAP=
! linux_is_at_least 6.6 || CAN_MAP=yes

# soon COMMAND...: it does not wait until a daemon is given up
# (REMOTE_AWAY_MS).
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

# expect_value FILE TEXT: its bytes, without a line end.
expect_value() {
	[ "$(cat "$1")" = "$2" ] ||
		fail "$1 holds '$(head -c 200 "$1")', not '$2'"
}

# has_value FILE TEXT: the same, to wait for.
has_value() {
	[ "$(cat "$1")" = "$2" ]
}

# expect_errno NAME COMMAND...: fails and says what strerror says of NAME.
expect_errno() {
	errno_text=$(python3 -c '
import errno, os, sys
print(os.strerror(getattr(errno, sys.argv[1])))' "$1")
	shift
	if "$@" >"$work/out" 2>"$work/err"; then
		fail "$* did not fail: $errno_text was expected"
	fi
	grep -qF -- "$errno_text" "$work/err" ||
		fail "$* said '$(cat "$work/err")', not '$errno_text'"
}
