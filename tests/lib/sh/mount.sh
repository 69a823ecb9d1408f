#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Helpers for tests that use a mount. Source this first:
#	. "${top_srcdir:?}/tests/lib/sh/mount.sh"
# The test is skipped if FUSE is unavailable. On exit, the mounts made by
# start_mount are removed before the daemons are killed.

if [ -n "${no_fuse-}" ]; then
	echo "$no_fuse"
	exit 77
fi
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require pgrep

mounts=
mount_pids=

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

# start_mount NAME [-o OPTIONS]: mount the nodes of $TALLY_SOCKET on $work/NAME,
# over TCP and with an ordinary API key unless the options have a keyfile. It logs
# to $work/NAME.fs/log. Sets $mnt, and $mount_pid to the supervisor.
start_mount() {
	local source=$TALLY_SOCKET key
	mnt=$work/$1
	mkdir -p "$mnt" "$work/$1.fs"
	shift
	if [ -z "${socket_only-}" ]; then
		source=$(use_url && echo "$TALLY_URL")
		if [[ $* != *keyfile=* ]]; then
			key=$(use_key default && echo "$TALLY_KEY")
			set -- "$@" -o "keyfile=$key"
		fi
		own_top_directories
	fi
	tallyfs -f "$@" "$source" "$mnt" >>"$mnt.fs/log" 2>&1 &
	mount_pid=$!
	mounts="$mounts $mnt"
	mount_pids="$mount_pids $mount_pid"
	wait_for mountpoint -q "$mnt"
}

# start_shared_mount NAME [-o OPTIONS]: likewise with allow_other, if we are root.
start_shared_mount() {
	chmod 755 "$work"
	[ "$(id -u)" -ne 0 ] || set -- "$@" -o allow_other
	start_mount "$@"
}

# Unmount $mnt; tallyfs must exit with status 0.
stop_mount() {
	wait_for fusermount3 -u "$mnt"
	mount_status=0
	wait "$mount_pid" || mount_status=$?
	[ "$mount_status" -eq 0 ] ||
		fail "tallyfs exited with status $mount_status"
}

# ctl NAME LINE: write a command to ctl/NAME of $mnt, and print its response.
ctl() {
	{ echo "$2" >&3 && cat <&3; } 3<>"$mnt/ctl/$1"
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

# expect_value FILE TEXT: fail unless it has that content, ignoring trailing newlines.
expect_value() {
	has_content "$1" "$2" || fail "$1 holds '$(head -c 200 "$1")', not '$2'"
}

# expect_errno NAME COMMAND...: the command must fail and print strerror(NAME).
expect_errno() {
	errno_text=$(python3 -ISc '
import errno, os, sys
print(os.strerror(getattr(errno, sys.argv[1])))' "$1")
	shift
	if "$@" >"$work/out" 2>"$work/err"; then
		fail "$* succeeded, but should fail with: $errno_text"
	fi
	grep -qF -- "$errno_text" "$work/err" ||
		fail "$* printed '$(cat "$work/err")', not '$errno_text'"
}

# The options of mount(8) that are independent of the file system, and that any
# user may give. Of two opposites, the later one applies.
generic_options=defaults,auto,noauto,nofail,_netdev,user,user=name,nouser,users,nousers,owner
generic_options+=,noowner,group,nogroup,comment=text,x-app.key=value,X-app,X-mount.mkdir,uhelper=name
generic_options+=,atime,noatime,diratime,nodiratime,relatime,norelatime,strictatime,nostrictatime
generic_options+=,lazytime,nolazytime,iversion,noiversion,mand,nomand,silent,loud,ro,rw,suid,nosuid
generic_options+=,dev,nodev,exec,noexec,async,sync,dirsync,nosymfollow,symfollow
