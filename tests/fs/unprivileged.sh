#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# An ordinary user can write to their own mount of their own daemon. A private
# mount namespace provides a /dev/fuse of the usual mode 0666.
set -eu
if [ "$(id -u)" -eq 0 ] && [ -z "${in_namespace:-}" ] && unshare -m true; then
	in_namespace=yes exec unshare -m bash "$0"
fi
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # the identities of local users
[ -z "${in_namespace:-}" ] || detach_inherited_mounts

user=()
if [ "$(id -u)" -eq 0 ]; then
	[ -n "${in_namespace:-}" ] || { echo "cannot create a mount namespace" && exit 77; }
	user=(setpriv --reuid 65534 --regid 65534 --clear-groups)
	mkdir "$work/dev"
	mount -t tmpfs none "$work/dev"
	mknod -m 666 "$work/dev/fuse" c 10 229
	mount --bind "$work/dev/fuse" /dev/fuse
	umount "$work/dev"
fi
mnt=$work/home/mnt
mkdir -p "$mnt"
cp "$(command -v tallyd)" "$(command -v tallyfs)" "$work/home"
chmod 755 "$work"
[ "$(id -u)" -ne 0 ] || chown -R 65534:65534 "$work/home"
export TALLY_SOCKET=$work/home/sock

"${user[@]}" "$work/home/tallyd" -D "$work/home/data" -s "$TALLY_SOCKET" \
	>>"$work/home/log" 2>&1 &
daemon_pid=$!
daemon_pids=$daemon_pid
wait_for daemon_is_ready
"${user[@]}" "$work/home/tallyfs" -f -o "$generic_options" "$TALLY_SOCKET" "$mnt" \
	>>"$work/home/log" 2>&1 &
mount_pids=$!
mounts=$mnt
wait_for "${user[@]}" test -e "$mnt/README"

"${user[@]}" sh -ex -s "$mnt" <<'END' || fail "the user cannot use the mount"
cd "$1"
for space in keys cache blobs; do
	mkdir $space/app
	echo $space >$space/app/file
	flock $space/app/file sh -c "echo locked >>$space/app/file"
	[ "$(stat -c %u $space/app/file)" = "$(id -u)" ]
	mkfifo $space/app/fifo
done
echo 'app/n 5' >ctl/bump
echo event >events/topic
echo mine >backups/new
END
[ "$(tally get app/n)" = 5 ] || fail "the command had no effect"
[ "$(tally blob get app/file | tr '\n' ' ')" = 'blobs locked ' ] || fail "the blob was not stored"
tally backup list | grep -q mine || fail "no backup was taken"
