#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# With -o noopen, the kernel serves repeated reads by itself, and the change
# feed still invalidates them.
# shellcheck disable=SC2012 # ls is tested
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/d"
start_mount first
first=$mnt
start_mount fast -o noopen
wait_for is_caching fast

[ "$(ls "$mnt")" = keys ] || fail "the root has more than keys/"
[ ! -e "$mnt/ctl" ] || fail "ctl/ exists"
echo one >"$first/keys/k"
wait_for has_content "$mnt/keys/k" one
expect_errno EROFS touch "$mnt/keys/k"
expect_errno ENOLCK python3 -c 'import fcntl, sys
fcntl.flock(open(sys.argv[1]), fcntl.LOCK_SH)' "$mnt/keys/k"

# Reads work while the worker is stopped. Retry, because names expire after 1 s.
reads_alone() {
	worker=$(pgrep -P "$mount_pid")
	cat "$mnt/keys/k" >/dev/null
	pause_process "$worker"
	alone=0
	timeout -s KILL 1 cat "$mnt/keys/k" >"$work/alone" || alone=$?
	kill -CONT "$worker"
	[ "$alone" -eq 0 ] && [ "$(cat "$work/alone")" = one ]
}
wait_for reads_alone

# Every change is seen, even one that preserves the size and the time.
touch -d 2001-02-03 "$first/keys/k"
for i in 1 2 3 4 5; do
	echo "$i..." >"$first/keys/k"
	touch -d 2001-02-03 "$first/keys/k"
	wait_for has_content "$mnt/keys/k" "$i..."
done
printf %s "a longer text" | tally set k -
wait_for has_content "$mnt/keys/k" "a longer text"
: >"$first/keys/k"
wait_for has_content "$mnt/keys/k" ""
mkdir "$first/keys/d"
mv "$first/keys/k" "$first/keys/d/k"
wait_for test -e "$mnt/keys/d/k"
wait_for test ! -e "$mnt/keys/k"

# A value larger than one kernel read is replaced while it is open.
head -c 1000000 /dev/urandom >"$work/large"
cp "$work/large" "$first/keys/large"
wait_for cmp "$work/large" "$mnt/keys/large"
exec 5<"$mnt/keys/large"
head -c 10 <&5 >/dev/null
echo new >"$first/keys/new"
mv "$first/keys/new" "$first/keys/large"
wait_for has_content "$mnt/keys/large" new
exec 5<&-

# The mount survives a crash of the worker.
worker=$(pgrep -P "$mount_pid")
kill -KILL "$worker"
wait_for has_content "$mnt/keys/large" new
echo newer >"$first/keys/large"
wait_for has_content "$mnt/keys/large" newer
stop_mount
