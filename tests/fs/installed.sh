#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# After "make install", mount(8) can mount the type tallyfs from an fstab. The
# installed files are bound into place in a private mount namespace.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # startup and configuration

root=$work/root
${MAKE:-make} -C "${top_builddir:?}" DESTDIR="$root" install-binPROGRAMS \
	install-mount-helper >"$work/install.log" 2>&1 || fail "$(cat "$work/install.log")"
if [ ! -d "$root/usr/local/bin" ] || ! unshare -mpf --mount-proc true; then
	echo "needs the default prefix and the right to mount"
	exit 77
fi

${MAKE:-make} -C "$top_builddir" DESTDIR="$root" install-systemdsystemunitDATA >/dev/null
grep -qx ExecStart=/usr/local/sbin/tallyd "$root/usr/local/lib/systemd/system/tallyd@.service" ||
	fail "the units are not installed under the prefix"

start_daemon "$work/node"
tally set k v
mkdir -p "$work/mnt" "$root/sbin"
echo "$TALLY_SOCKET $work/mnt tallyfs allow_other,nosymfollow,_netdev,x-systemd.automount 0 0" >"$work/fstab"
echo "$TALLY_SOCKET $work/other tallyfs nodiratime,lazytime,strictatime,iversion,silent,users,X-mount.mkdir" \
	>"$work/fstab.other"
unshare -mpf --kill-child --mount-proc bash -eus "$root" "$work" <<'END' || fail "mount(8) cannot mount it"
mount -n --bind "$1/usr/local/bin" /usr/local/bin
mount -n --bind "$1/sbin" /sbin
mount -n -a -T "$2/fstab"
trap 'umount -n "$2/mnt"' EXIT
[ "$(cat "$2/mnt/keys/k")" = v ]
ln -s k "$2/mnt/keys/link"
cat "$2/mnt/keys/link" 2>&1 | grep 'Too many levels'

# mount -N mounts in that namespace, and not in the caller's.
unshare -m mount -n -N $$ -s -T "$2/fstab.other" "$2/other"
grep " $2/other fuse.tallyfs rw,nosuid,nodev,noexec" /proc/mounts
mount -n -T "$2/fstab.other" -o remount,ro "$2/other" 2>&1 | grep 'remount is not supported'
umount -n "$2/other"

# libfuse's helper for the type in /proc/mounts adds suid and dev, as mount(8) does for user=.
for words in "-t fuse.tallyfs" "-t tallyfs -o user=alice"; do
	mount -n $words "$TALLY_SOCKET" "$2/other"
	grep " $2/other fuse.tallyfs rw,nosuid,nodev" /proc/mounts
	umount -n "$2/other"
done
END
stop_daemon
