# SPDX-License-Identifier: Apache-2.0
"""Follow the dm-crypt procedure on the serial console of a virtual machine.

usage: dm_crypt.py DIRECTORY KERNEL INITRD   (see dm_crypt.sh)
"""
import mmap
import sys

import pexpect

WORK, KERNEL, INITRD = sys.argv[1:]
MARKER = "written-to-the-encrypted-volume"


class Machine:
    def __init__(self, passphrase=None):
        """Boot and log in. With a passphrase, the boot must ask for it."""
        arguments = [
            "-m", "1024", "-nographic", "-nic", "none", "-kernel", KERNEL, "-initrd", INITRD,
            "-append", "root=/dev/vda rw console=ttyS0 quiet scsi_mod.scan=sync "
            "systemd.default_timeout_start_sec=900",
            "-drive", f"file={WORK}/system.img,format=raw,if=virtio",
            "-device", "virtio-scsi-pci"]
        for disk in "sda", "sdb":
            arguments += ["-drive", f"file={WORK}/{disk}.img,format=raw,if=none,id={disk}",
                          "-device", f"scsi-hd,drive={disk}"]
        self.console = pexpect.spawn("qemu-system-x86_64", arguments, timeout=900,
                                     encoding="utf-8", codec_errors="replace")
        self.console.logfile_read = sys.stdout
        # cryptsetup discards pending input just after it has printed a prompt.
        self.console.delaybeforesend = 3
        if passphrase:
            self.console.expect("Please enter passphrase")
            self.console.sendline(passphrase)
        self.console.expect("root@db1:~#")
        self.run("systemctl is-system-running --wait; tally health")

    def run(self, command, passphrase=None, new_passphrase=None):
        """Run a command that must succeed, and respond to cryptsetup's prompts."""
        self.console.sendline(command + '; echo "[status $?]"')
        prompts = {
            r"\[status \d+\]": None,
            r"Type 'yes' in capital letters\): ": "YES",
            r"Enter passphrase [^:]*: ": passphrase,
            r"(Enter new|Verify) passphrase: ": new_passphrase or passphrase}
        while index := self.console.expect(list(prompts)):
            self.console.sendline(list(prompts.values())[index])
        assert self.console.after == "[status 0]", f"{command}: {self.console.after}"

    def power_off(self):
        self.console.sendline("poweroff")
        self.console.expect(pexpect.EOF)


def contains_marker(image):
    with open(f"{WORK}/{image}.img", "rb") as file:
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ).find(MARKER.encode()) >= 0


machine = Machine()
machine.run("unset HISTFILE; tally set before 1")
machine.run("test $(blockdev --getsize64 /dev/sdb) = 536870912")
machine.run("echo , | sfdisk -q /dev/sdb && udevadm settle")
machine.run("head -c 32 /dev/urandom | base64 >/run/backup.key")
machine.run("sh -ex procedure", "first")
machine.run("test $(findmnt -no SOURCE /var/lib/tally) = /dev/mapper/tally")
machine.run("test $(tally get before) = 1 && tally status | grep -w healthy")
machine.run("rm -r /var/lib/tally.plain")
machine.run(f"tally set after {MARKER} && echo {MARKER} | tally blob put after -")

# Both keys can be changed while the daemon runs.
machine.run("cryptsetup luksChangeKey /dev/sdb1", "first", "second")
machine.run("cryptsetup reencrypt /dev/sdb1", "second")
machine.run("tally set during 2")

# Without the volume, a daemon that is started by hand creates no empty store.
machine.run("systemctl stop tallyd && umount /var/lib/tally")
machine.run("timeout 60 tallyd; test $? = 2 && test -z \"$(ls -A /var/lib/tally)\"")
machine.power_off()

machine = Machine("second")
machine.run(f"unset HISTFILE; test $(tally get after) = {MARKER}")
machine.run(f"test $(tally blob get after) = {MARKER} && test $(tally get during) = 2")
machine.power_off()
assert not any(map(contains_marker, ("sda", "sdb"))), "the volume contains plaintext"
assert not contains_marker("system"), "the system disk contains plaintext"
