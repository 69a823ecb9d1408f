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
unshare -mpf --kill-child --mount-proc bash -eus "$root" "$work" <<'END' || fail "mount(8) cannot mount it"
mount -n --bind "$1/usr/local/bin" /usr/local/bin
mount -n --bind "$1/sbin" /sbin
mount -n -a -T "$2/fstab"
trap 'umount -n "$2/mnt"' EXIT
[ "$(cat "$2/mnt/keys/k")" = v ]
ln -s k "$2/mnt/keys/link"
cat "$2/mnt/keys/link" 2>&1 | grep 'Too many levels'
END
stop_daemon
