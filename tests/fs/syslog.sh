#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount in the background logs to syslog, and never waits for it. Each mount
# has a namespace in which /dev is $work/dev.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # monitoring
require python3
if ! unshare -m true; then
	echo "needs the right to mount"
	exit 77
fi

setup() {
	start_daemon "$work/node"
	tally set k v
	mkdir dev mnt
	touch dev/{null,fuse}
}

mount_in_background() {
	export -f detach_inherited_mounts
	unshare -m bash -es -- "$@" "$TALLY_SOCKET" "$work/mnt" <<-'END'
		detach_inherited_mounts
		mount -n --bind /dev/null dev/null
		mount -n --bind /dev/fuse dev/fuse
		mount -n --rbind dev /dev
		tallyfs "$@"
	END
	supervisor=$(pgrep -of "^tallyfs .*$work/mnt")
	mount_pids="$mount_pids $supervisor"
	check_mount
}

check_mount() {
	prints v timeout -s KILL 60 cat "/proc/$supervisor/root$work/mnt/keys/k"
}

# Make both the supervisor and a new worker log.
crash_worker() {
	local worker
	worker=$(pgrep -P "$supervisor")
	kill -KILL "$worker"
	wait_for test ! -e "/proc/$worker"
	check_mount
}

# start_syslog FILE: replace the socket, and write its messages to FILE.
start_syslog() {
	rm -f dev/log
	python3 -uc '
import socket
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind("dev/log")
while True:
    print(s.recv(65536).decode())' >"$1" &
	syslog_pid=$!
	mount_pids="$mount_pids $syslog_pid"
	wait_for test -S dev/log
}

fill_syslog() {
	python3 -c '
import contextlib, socket
with contextlib.suppress(BlockingIOError):
    while True:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s:
            s.sendto(b"filler", socket.MSG_DONTWAIT, "dev/log")'
}

test_each_process_logs_with_priorities() {
	start_syslog messages
	mount_in_background
	wait_for grep -q "^<30>tallyfs\[$(pgrep -P "$supervisor")\]: .* mounted " messages
	crash_worker
	wait_for grep -q "^<26>tallyfs\[$supervisor\]: .* worker crashed" messages
	stop_daemon
	wait_for grep -q '^<28>tallyfs' messages
}

test_a_late_or_restarted_syslog_receives_messages() {
	mount_in_background
	for file in first second; do
		start_syslog $file
		crash_worker
		wait_for grep -q 'worker crashed' $file
	done
}

test_a_stuck_syslog_does_not_block_the_mount() {
	start_syslog messages
	pause_process "$syslog_pid"
	fill_syslog
	mount_in_background
	crash_worker
}

test_a_log_file_replaces_syslog() {
	start_syslog messages
	mount_in_background -o log=file
	wait_for grep -q mounted file
	[ ! -s messages ] || fail "syslog received: $(cat messages)"
}

run_tests "$@"
