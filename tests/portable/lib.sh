# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash
# Helpers of the portable gate. Sourcing this file restarts the test in private
# mount and process namespaces, so that the host's files stay as they are.

if [ "$EUID" -ne 0 ]; then
	echo "needs root"
	exit 77
fi
if [ $$ -ne 1 ]; then
	exec unshare --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # these tests choose their own programs and connections
detach_inherited_mounts

# Switch to a copy of the host's root file system in /mnt/root, which `inside`
# enters. Changes to it are discarded.
copy_host() {
	mount -t tmpfs none /mnt
	mkdir /mnt/{root,upper,overlay}
	mount -t overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/overlay overlay /mnt/root
	for directory in /proc /dev "$top_srcdir" "$work"; do
		mkdir -p "/mnt/root$directory"
		mount --rbind "$directory" "/mnt/root$directory"
	done
	cat /etc/resolv.conf >/mnt/resolv.conf
	cp --remove-destination /mnt/resolv.conf /mnt/root/etc
}

inside() {
	chroot /mnt/root env -C "$PWD" "$@"
}
