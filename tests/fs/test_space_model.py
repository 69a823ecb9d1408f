# SPDX-License-Identifier: Apache-2.0
"""Random changes to blobs take bounded space on every node, a standby included, and survive power
cuts, corruption, absent nodes, collections, reverts and restores. TEST_SEED selects another run,
and TEST_STEPS lengthens its periods."""
import fcntl
import math
import os
import random
import shutil
import struct

import pytest
from drawn import TENANT, new_cluster, start_mount

from tallytest import RAW, run, seed, wait_for
from tallytest.conditions import BLOCK, CLIENTS, deal
from tallytest.files import assert_same, get, opened, put
from tallytest.mount import CHUNK

pytestmark = pytest.mark.root

STEPS = int(os.environ.get("TEST_STEPS") or 30)
NAMES = ["a", "b", "c"]
EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
SPOILS = [os.unlink, lambda path: os.truncate(path, 40),
          lambda path: put(path, b"rot" * 20, os.O_WRONLY)]


def bound(whole_bytes, changes, changed_bytes):
    """See "Space" in doc/dev/design/blobs.md."""
    changed_bytes += 100 * changes
    return whole_bytes + 3 * math.sqrt(CHUNK * changes * changed_bytes) + 4 * BLOCK * changes


def files_of(node):
    return sorted(node.data.glob("blobs/??/*"))


def bytes_of(node):
    return sum(int(line.split()[0]) for line in run(
        "find", node.data / "blobs", "-ignore_readdir_race", "-path", "*/blobs/??/*",
        "-printf", "%k\n").out.splitlines()) << 10


class Run:
    def __init__(self, sandbox, rng, client, first):
        self.sandbox, self.rng, self.disk = sandbox, rng, sandbox.dir / "disk"
        self.tenant = TENANT if client == "tenant" else "default"
        self.cluster = cluster = new_cluster(sandbox, 4, "disk", 0)  # and a mount namespace
        self.disk.mkdir()
        run("truncate", "-s", "2G", sandbox.dir / "image")
        run("mkfs.ext4", "-q", "-m", "0", sandbox.dir / "image")
        run("mount", "-o", "loop", sandbox.dir / "image", self.disk)
        sandbox.callback(run, "umount", "--lazy", self.disk, status=None)
        for node in cluster:
            node.data = self.disk / node.name
        cluster.start().assign(cluster[4], "standby")
        self.node = cluster[first]
        if client in ("user", "owner"):
            self.node.tally("mkdir", "/blobs/dir")
            self.node.tally("chmod", "777", "/blobs/dir")
        elif client == "tenant":
            self.node.tally("tenant", "create", TENANT)
        self.mount = start_mount(cluster, self.node, "mount", client, "timeout=100",
                                 tenant=self.tenant)
        self.directory = self.mount.path / "blobs/dir"
        self.directory.mkdir(exist_ok=True)
        self.model, self.whole_bytes, self.changes, self.changed_bytes = {}, 0, 0, 0
        for name, size in zip(NAMES, (CHUNK - 5000, CHUNK + 300000, 50000)):
            self.replace(name, rng.randbytes(size))

    def tally(self, *arguments):
        return self.node.wait_for_tally("-t", self.tenant, *arguments, on_socket=True)

    # --- changes

    def allow_whole(self, *contents):
        self.whole_bytes += sum(len(data) + 2 * BLOCK for data in contents)

    def replace(self, name, data):
        put(self.directory / name, data)
        self.model[name] = data
        self.allow_whole(data)

    def write(self, name, at, size):
        old, data = self.model[name], self.rng.randbytes(size)
        with opened(self.directory / name, os.O_WRONLY) as fd:
            os.pwrite(fd, data, at)
        self.model[name] = old.ljust(at, b"\0")[:at] + data + old[at + size:]
        self.changes += 1 + (at + size) // CHUNK - min(at, len(old)) // CHUNK
        self.changed_bytes += size + max(at - len(old), 0)

    def step(self):
        name, choice = self.rng.choice(NAMES), self.rng.random()
        size, end = self.rng.choice((1, 100, 100, BLOCK, BLOCK, 30000)), len(self.model[name])
        if choice > 0.9 and end % CHUNK > 100 * size:
            os.truncate(self.directory / name, end - size)
            self.model[name] = self.model[name][:-size]
            self.changes += 1
            self.changed_bytes += size
        elif choice < 0.02:
            os.truncate(self.directory / name, end := self.rng.randint(end * 3 // 4, end))
            self.model[name] = self.model[name][:end]
            self.allow_whole(self.model[name][end // CHUNK * CHUNK:])
        elif choice < 0.04:
            self.replace(name, self.model[self.rng.choice(NAMES)])
        else:
            self.write(name, end + self.rng.choice((0, 0, 0, 999)) if choice < 0.4
                       else self.rng.randint(0, end), size)

    def work(self):
        for _ in range(STEPS):
            self.step()

    # --- events, each with a period of changes

    def power_cut(self):
        self.work()
        assert os.path.ismount(self.disk)
        with opened(self.disk, os.O_RDONLY) as fd:
            fcntl.ioctl(fd, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
        for node in self.cluster:
            node.kill()
        wait_for(lambda: not run("umount", self.disk, status=None).status)
        run("mount", "-o", "loop", self.sandbox.dir / "image", self.disk)
        for node in self.cluster:
            node.launch()
        for node in self.cluster:
            node.wait_until_ready()

    def corruption(self):
        """Spoil all the bases of one node, or all its patches, and work on top of them."""
        self.work()
        self.check()
        node, suffix = self.rng.choice(self.cluster.nodes), self.rng.choice(("", ".patch"))
        for path in files_of(node):
            if path.suffix == suffix:
                self.rng.choice(SPOILS)(path)
        self.work()
        self.check()
        node.tally("blob", "verify", "--all", status=None)
        self.allow_whole(*self.model.values())

    def absence(self):
        node = self.rng.choice(self.cluster.others(self.node))
        node.kill()
        self.work()
        node.start()

    def undo(self, *command):
        self.check()
        revision, model = self.node.api.get("/status")["revision"], dict(self.model)
        if command[0] == "restore":
            revision = self.node.tally("--json", "backup", "create", on_socket=True).json["id"]
        self.work()
        if command[0] == "restore":
            self.tally("history", "purge", "dir", "--yes")
        self.tally(*command, revision, "--yes")
        self.model = model
        self.allow_whole(*model.values())

    def revert(self):
        self.undo("revert", "--since")

    def restore(self):
        self.undo("restore")

    def collection(self):
        """Afterwards, only the current blobs take space."""
        self.work()
        self.check()
        self.tally("history", "purge", "dir", "--yes")
        assert os.path.ismount(self.disk)
        run("fallocate", "-l", shutil.disk_usage(self.disk).free - (220 << 20), self.disk / "filler")
        wait_for(lambda: "blob_disk_full" in self.node.api.get("/status")["alarms"])
        self.node.wait_for_tally("gc", on_socket=True)
        (self.disk / "filler").unlink()
        self.whole_bytes, self.changes, self.changed_bytes = 0, 0, 0
        self.allow_whole(*(data + data[::2] for data in self.model.values()))
        wait_for(lambda: all(bytes_of(node) <= self.whole_bytes for node in self.cluster))

    def check(self):
        limit = bound(self.whole_bytes, self.changes, self.changed_bytes)
        for node in self.cluster:
            for name, data in self.model.items():
                response = wait_for(lambda: (got := node.api.request(
                    "GET", f"blob/get?key=dir/{name}&consistency=linearizable", Accept=RAW,
                    X_Tally_Tenant=self.tenant)).status != 503 and got)
                assert_same(response.body, data)
            print(f"{node}: {bytes_of(node)} of {limit:.0f} bytes")
            assert bytes_of(node) <= limit
        self.mount.catch_up()
        for name, data in self.model.items():
            assert_same(get(self.directory / name), data)


def test_space_is_bounded_and_nothing_is_lost(sandbox):
    rng = random.Random(seed())
    drawn, = deal(rng, 1, client=CLIENTS, first=[1, 2, 4])
    print(drawn)
    this = Run(sandbox, rng, **drawn)
    events = [this.power_cut, this.corruption, this.absence, this.revert, this.restore,
              this.collection]
    for event in [this.work, *rng.sample(events, len(events))]:
        print(event.__name__)
        event()
        this.check()
