# SPDX-License-Identifier: Apache-2.0
"""A mount whose node has missed changes returns the newest state or fails, by every kind of read.

The test draws the changes that the node misses, and the order of the reads."""
import os
import random

import pytest

from tallytest import DEADLINE_S, Cluster, run, seed, wait_for
from tallytest.files import get, outcome, put
from tallytest.mount import Mount

SPACES = "keys", "blobs", "cache"
NAMES = "a", "b", "c"


def change(rng, directory):
    """Make one change. It may fail, as the rename of a missing file does."""
    path, other = (f"{directory}/{name}" for name in rng.sample(NAMES, 2))
    text = b"x" * rng.randrange(1, 1000)
    outcome(*rng.choice([
        (put, path, text), (put, path, text), (os.unlink, path), (os.rename, path, other),
        (os.chmod, path, rng.choice([0o600, 0o640, 0o644])),
        (os.setxattr, path, "user.note", text[:50]),
    ]))


def size_and_mode(path):
    status = os.stat(path)
    return status.st_size, status.st_mode


def all_reads():
    """Return pairs of a function and its path in a mount."""
    reads = [(lambda path: sorted(os.listdir(path)), f"{space}/d") for space in SPACES]
    reads += [(get, f"history/now/{space}/d/a") for space in ("keys", "blobs")]
    for call in get, size_and_mode, lambda path: os.getxattr(path, "user.note"):
        reads += [(call, f"{space}/d/{name}") for space in SPACES for name in NAMES]
    return reads


@pytest.mark.parametrize("interface", ["socket", "key"])
def test_reads_are_current_or_fail(sandbox, interface):
    def read(mount):
        return {(call, path): outcome(call, f"{mount}/{path}") for call, path in reads}

    def change_all():
        for space in SPACES:
            for _ in range(6):
                change(rng, f"{writer}/{space}/d")
        rng.shuffle(reads)
        return read(writer)

    rng, reads = random.Random(seed()), all_reads()
    cluster = Cluster(sandbox).keep_leader().start()
    leader, (node, third) = cluster.leader(), cluster.followers()
    writer = Mount(sandbox, leader, "writer", "cache=none").start()
    source = node.socket if interface == "socket" else None
    mount = Mount(sandbox, node, "mount", "timeout=1", source=source).start()
    for space in SPACES:
        os.mkdir(f"{writer}/{space}/d")
    newest = change_all()
    wait_for(lambda: read(mount) == newest, "the mount to have the newest state")
    node.stop()
    newest = change_all()
    with leader.paused(), third.paused():
        node.launch()
        node.wait_for_tally("list", "--local", on_socket=True)
        # This comes first, because a read of the past has no deadline of its own.
        assert "temporarily" in run("ls", f"{mount}/history/1", status=2, timeout=DEADLINE_S).err
        assert set(read(mount).values()) == {"EAGAIN"}
        if source:  # the node cannot verify an API key
            assert b"unavailable" in get(f"{mount}/cluster/verdict")
    wait_for(lambda: read(mount) == newest, "the mount to recover")
