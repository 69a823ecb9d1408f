#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Under a service manager, the mount and its open files survive the death or
# replacement of all tallyfs processes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
mnt=$work/mnt
k=$mnt/keys
mkdir "$mnt"
mkfifo "$work/control"
python3 "${top_srcdir:?}/tests/fs/service.py" "$work/notify" "$work/control" \
	"$TALLY_SOCKET" "$mnt" >"$work/report" 2>"$work/node/fs.log" &
manager=$!
# tallyfs runs in a session of its own, and exits when the cleanup unmounts it.
mounts="$mounts $mnt"
reported() { # LINE_COUNT LAST_LINE
	[ "$(wc -l <"$work/report")" -eq "$1" ] && [ "$(tail -n 1 "$work/report")" = "$2" ]
}
wait_for reported 1 'ready tallyfs-fuse tallyfs-records'

head -c 900000 /dev/urandom >"$work/big"
cp "$work/big" "$k/big"
mkdir "$k/dir"
cd "$k/dir"
exec 5<"$k/big"
head -c 100000 <&5 >"$work/part"
exec 6>>"$k/log"
echo 1 >&6
echo restart >"$work/control"
# Before Linux 6.9, a request that is pending during the restart would fail.
can_resend || wait_for reported 2 'ready tallyfs-fuse tallyfs-records'
echo 2 >&6
wait_for reported 2 'ready tallyfs-fuse tallyfs-records'
cat <&5 >>"$work/part"
expect_same "$work/big" "$work/part"
echo 3 >file
expect_value file 3
expect_value "$k/log" '1
2'
# --- only the supervisor is killed
echo crash >"$work/control"
wait_for reported 3 'ready tallyfs-fuse tallyfs-records'
mountpoint -q "$mnt" || fail "the service runs without a mount"
echo 4 >&6
expect_value "$k/log" '1
2
4'
exec 5<&- 6<&-
cd "$work"

# --- stopping the service unmounts
echo stop >"$work/control"
wait_for reported 4 'ended with 0'
wait "$manager"
if mountpoint -q "$mnt"; then
	fail "it is still mounted"
fi
[ "$(tally get log)" = '1
2
4' ] || fail "log: $(tally get log)"
