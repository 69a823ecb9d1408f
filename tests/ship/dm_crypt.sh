#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The dm-crypt procedure of doc/SECURITY.md, in a virtual machine with Debian's
# kernel. The steps are in dm_crypt.py.
if [ "$(uname -m)" != x86_64 ]; then
	echo "needs an x86-64 host"
	exit 77
fi
. "${top_srcdir:?}/tests/ship/lib.sh"
root=$work/db1/root

step "install the packages and a kernel"
create_machine 1
install_packages db1
on db1 apt-get install cryptsetup e2fsprogs fdisk linux-image-cloud-amd64
on db1 apt-get clean
power_off db1 RTMIN+4

doc_block dm-crypt >"$root/root/procedure"
echo '/dev/vda / ext4 defaults 0 0' >"$root/etc/fstab"
mkdir "$root/etc/systemd/system/serial-getty@.service.d"
printf '%s\n' '[Service]' ExecStart= 'ExecStart=/sbin/agetty --autologin root %I dumb' \
	>"$root/etc/systemd/system/serial-getty@.service.d/login.conf"
mkfs.ext4 -q -d "$root" "$work/system.img" 3G
# The documented partition is on the second SCSI disk. Linux probes disks
# concurrently, so either image may get that name.
truncate -s 512M "$work/sda.img" "$work/sdb.img"

step "run the procedure"
/usr/bin/python3 "$top_srcdir/tests/ship/dm_crypt.py" "$work" \
	"$root"/boot/vmlinuz-* "$root"/boot/initrd.img-*
