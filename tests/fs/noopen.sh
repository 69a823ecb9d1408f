#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# -o noopen: what was read once is read again without anybody being asked, and
# is still never older than the feed.
# shellcheck disable=SC2012 # ls is tested
set -eu
# shellcheck source=tests/fs/lib.sh
. "${top_srcdir:?}/tests/fs/lib.sh"

start_daemon "$work/d"
start_mount first
first=$mnt
start_mount fast -o noopen
wait_for is_caching fast

[ "$(ls "$mnt")" = keys ] || fail "more than keys/ is there"
[ ! -e "$mnt/ctl" ] || fail "ctl/ is there"
echo one >"$first/keys/k"
wait_for has_value "$mnt/keys/k" one
expect_errno EROFS touch "$mnt/keys/k"
expect_errno ENOLCK python3 -c 'import fcntl, sys
fcntl.flock(open(sys.argv[1]), fcntl.LOCK_SH)' "$mnt/keys/k"

# Nobody is there to answer, and nothing is asked. (A name is, after 3 s.)
reads_alone() {
	served=$(pgrep -P "$mount_pid")
	cat "$mnt/keys/k" >/dev/null
	kill -STOP "$served"
	alone=0
	timeout -s KILL 1 cat "$mnt/keys/k" >"$work/alone" || alone=$?
	kill -CONT "$served"
	[ "$alone" -eq 0 ] && [ "$(cat "$work/alone")" = one ]
}
wait_for reads_alone

# Each change is seen, also one that leaves size and time as they were.
touch -d 2001-02-03 "$first/keys/k"
for i in 1 2 3 4 5; do
	echo "$i..." >"$first/keys/k"
	touch -d 2001-02-03 "$first/keys/k"
	wait_for has_value "$mnt/keys/k" "$i..."
done
printf %s "a longer text" | tally set k -
wait_for has_value "$mnt/keys/k" "a longer text"
: >"$first/keys/k"
wait_for has_value "$mnt/keys/k" ""
mkdir "$first/keys/d"
mv "$first/keys/k" "$first/keys/d/k"
wait_for test -e "$mnt/keys/d/k"
wait_for test ! -e "$mnt/keys/k"

# larger than what the kernel reads at once; replaced while it is open
head -c 1000000 /dev/urandom >"$work/large"
cp "$work/large" "$first/keys/large"
wait_for cmp "$work/large" "$mnt/keys/large"
exec 5<"$mnt/keys/large"
head -c 10 <&5 >/dev/null
echo new >"$first/keys/new"
mv "$first/keys/new" "$first/keys/large"
wait_for has_value "$mnt/keys/large" new
exec 5<&-

# a successor goes on without them, too
served=$(pgrep -P "$mount_pid")
kill -KILL "$served"
wait_for has_value "$mnt/keys/large" new
echo newer >"$first/keys/large"
wait_for has_value "$mnt/keys/large" newer
stop_mount
