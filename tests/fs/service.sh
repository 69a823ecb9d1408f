#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# As a service tallyfs may die with all its processes, or be replaced: the mount
# and its open files go on, for the service manager has kept them.
set -eu
. "${top_srcdir:?}/tests/fs/lib.sh"

start_daemon "$work/node"
mnt=$work/mnt
k=$mnt/keys
mkdir "$mnt"
mkfifo "$work/control"
python3 "${top_srcdir:?}/tests/fs/service.py" "$work/notify" "$work/control" \
	"$TALLY_SOCKET" "$mnt" >"$work/said" 2>"$work/node/fs.log" &
manager=$!
# The processes of tallyfs have a session of their own: the daemons' way ends them.
mounts="$mounts $mnt"
says() { # lines, the last one
	[ "$(wc -l <"$work/said")" -eq "$1" ] && [ "$(tail -n 1 "$work/said")" = "$2" ]
}
wait_for says 1 'ready tallyfs-fuse tallyfs-notes'

head -c 900000 /dev/urandom >"$work/big"
cp "$work/big" "$k/big"
mkdir "$k/dir"
cd "$k/dir"
exec 5<"$k/big"
head -c 100000 <&5 >"$work/part"
exec 6>>"$k/log"
echo 1 >&6
echo restart >"$work/control"
# nobody serves yet, or already; before Linux 6.9 it must not be under way
can_resend || wait_for says 2 'ready tallyfs-fuse tallyfs-notes'
echo 2 >&6
wait_for says 2 'ready tallyfs-fuse tallyfs-notes'
cat <&5 >>"$work/part"
expect_same "$work/big" "$work/part"
echo 3 >file
expect_value file 3
expect_value "$k/log" '1
2'
# --- only the process that the manager knows is killed
echo crash >"$work/control"
wait_for says 3 'ready tallyfs-fuse tallyfs-notes'
mountpoint -q "$mnt" || fail "the service runs without a mount"
echo 4 >&6
expect_value "$k/log" '1
2
4'
exec 5<&- 6<&-
cd "$work"

# --- it ends by being told, and so does the mount
echo stop >"$work/control"
wait_for says 4 'ended with 0'
wait "$manager"
if mountpoint -q "$mnt"; then
	fail "it is still mounted"
fi
[ "$(tally get log)" = '1
2
4' ] || fail "log: $(tally get log)"
