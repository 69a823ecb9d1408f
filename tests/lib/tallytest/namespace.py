# SPDX-License-Identifier: Apache-2.0
"""Private networks and mounts. They need root."""
import contextlib
import ctypes
import itertools
import os
import subprocess
from pathlib import Path

from .process import BUILD, require, run, skip
from .wait import wait_for

CLONE_NEWNS = 0x20000
CLONE_NEWNET = 0x40000000
tables = itertools.count()


def unshare_mounts():
    """Move this process to a new mount namespace. Return whether that is permitted."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0:
        return False
    run("mount", "--make-rprivate", "/")
    # The mounts of concurrent tests would otherwise stay in use after they unmount.
    for line in Path("/proc/self/mounts").read_text().splitlines():
        if "/tally-integ-" in (path := line.split()[1]):
            run("umount", "--lazy", "--no-canonicalize", path, status=None)
    return True


def unshare_network():
    """Move this thread, and what it starts from now on, to a network with only a loopback device."""
    os.environ["PATH"] += ":/usr/sbin"
    require("ip", "nft")
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        skip("cannot create a network namespace")
    run("ip", "link", "set", "lo", "up")


@contextlib.contextmanager
def dropped_packets(to_ports=(), from_ports=()):
    """Silently drop TCP packets to and from these ports. Call unshare_network() first."""
    assert os.readlink("/proc/thread-self/ns/net") != os.readlink(f"/proc/{os.getppid()}/ns/net")
    table = f"ip cut{next(tables)}"
    rules = [f"tcp dport {port}" for port in to_ports] + [f"tcp sport {port}" for port in from_ports]
    run("nft", "-f", "-", input="\n".join([
        f"add table {table}", f"add chain {table} c {{ type filter hook input priority 0; }}",
        *(f"add rule {table} c {rule} drop" for rule in rules), ""]))
    try:
        yield
    finally:
        run("nft", f"delete table {table}")


class Network:
    """Hosts 1, 2... in network namespaces, with the addresses 10.77.0.N.
    tests/cluster/wire forwards their packets."""

    def __init__(self, sandbox, size, seed):
        require("ip", "nsenter")
        self.names = [f"tally{os.getpid()}-{n}" for n in range(1, size + 1)]
        for n, name in enumerate(self.names, 1):
            if not os.path.exists("/dev/net/tun") or run("ip", "netns", "add", name, status=None).status:
                skip("cannot create network namespaces with /dev/net/tun")
            sandbox.callback(run, "ip", "netns", "del", name)
            run("ip", "-n", name, "-batch", "-", input=(
                "link set lo up\ntuntap add dev tally0 mode tun\n"
                f"addr add {self.address(n)}/24 dev tally0\nlink set tally0 up\n"))
        self.wire = sandbox.spawn(BUILD / "tests/cluster/wire", "-s", seed, *self.names,
                                  log="wire", stdin=subprocess.PIPE, bufsize=0)
        wait_for(lambda: "ready" in (sandbox.dir / "wire/log").read_text(), "the forwarder")

    def address(self, host):
        return f"10.77.0.{host}"

    def wrapper(self, host):
        """Return the prefix that runs a command on this host."""
        return ["nsenter", f"--net=/run/netns/{self.names[host - 1]}"]

    def deafen(self, host):
        """Drop the packets to this host."""
        self.wire.stdin.write(b"0 %d 0 0 100 0\n" % host)

    def heal(self):
        self.wire.stdin.write(b"0 0 0 0 0 0\n")
