#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# An online restore through a follower's ctl/restore: mounts follow, and the loss
# of the leader does not prevent it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # backups and recovery
require jq curl python3

export TALLY_ARCHIVE_DIR=$work/archive
export TALLY_RAFT_ELECTION_TIMEOUT_MS=3000 # machine load must not change the leader
start_cluster
wait_for find_leader 1 2 3
first=$((leader % 3 + 1)) second=$(((leader + 1) % 3 + 1))
use $second
start_mount other
other=$mnt
use $first
start_mount mnt

describe() (
	cd "$1"
	find keys blobs -mindepth 1 \( -type d -printf '%p %m\n' -o -printf '%p %y %m %s %T@ %l\n' \) | sort
	find keys blobs -type f -exec cksum {} + | sort
)

is_restored() {
	describe "$1" | diff "$work/old" -
}

cd "$mnt"
mkdir -p keys/app/empty keys/becomes-file blobs/dir
echo 1 >keys/app/conf
echo 0 >keys/counter
echo 2 >keys/becomes-dir
echo 3 >keys/becomes-file/child
chmod 700 keys/app
ln -s app/conf keys/link
head -c 100000 /dev/urandom >blobs/dir/blob
echo good >blobs/edited
describe "$mnt" >"$work/old"
id=$(tally backup new)

rm -r keys/app keys/becomes-* keys/link blobs/dir
mkdir keys/becomes-dir
echo 4 | tee keys/becomes-dir/child >keys/becomes-file
echo evil >blobs/edited
head -c 600000 /dev/urandom >blobs/extra
describe "$other" >/dev/null
exec 3>>keys/counter
cd "$work"

expect_errno EINVAL bash -c "echo $id >'$mnt/ctl/restore'"
on $second set counter 99
on $second set late 1
is_at_step() {
	curl -s --unix-socket "$TALLY_SOCKET" http://tally/db/api/v1/restore | grep "$1"
}
block_opens "$work/n$first/data/backups/$id/manifest"
echo "$work/n$first/data/backups/$id --yes" >"$mnt/ctl/restore" &
restorer=$!
wait_for is_at_step 'reading the source'
# The leader fails while the restore waits for a command.
pause_process "$(pid_of $second)" "$(pid_of "$leader")"
rm "$work/blocked"
wait_for is_at_step comparing
crash "$leader"
kill -CONT "$(pid_of $second)"
wait $restorer || fail "the restore failed"

is_restored "$mnt" || fail "the restoring mount is stale"
wait_for is_restored "$other"
# The history retains what was overwritten.
written=$(tally history --all late | awk '$3 == "put" { print $1 }')
[ "$(tally get --at "$written" late)" = 1 ] || fail "an overwritten write is lost"
echo 5 >&3
exec 3>&-
expect_value "$mnt/keys/counter" $'0\n5'

# A revert of chmod on a directory without a record, and of a rename.
tally set implicit/key 1
describe "$mnt" >"$work/old"
start=$(tally --json history implicit | jq .until_revision)
chmod 777 "$mnt/keys/implicit"
mv "$mnt/keys/app" "$mnt/keys/moved"
describe "$other" >/dev/null
echo "--since $start --yes" >"$mnt/ctl/revert"
is_restored "$mnt" || fail "the reverting mount is stale"
wait_for is_restored "$other"
stop_mount
