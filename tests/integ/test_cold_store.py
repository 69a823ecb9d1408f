# SPDX-License-Identifier: Apache-2.0
"""Budgets for the disk reads of a store that is not in memory."""
import contextlib
import json
import os
import random
import re
import resource
import shutil
from pathlib import Path

import pytest
from tallytest import Node, tally

PAGE = os.sysconf("SC_PAGESIZE")
PAGES_PER_WAIT = 50
STORE = "state/data.mdb"
# The order of the keys is unrelated to that of the pages.
KEYS = [f"{n % 100:02}/{n}" for n in random.Random(1).sample(range(10**6), 8000)]
SCANS = ["backup create", "compact", "dump", "scrub"]


def load(node, keys, letter):
    """Most values are in leaves, and some have pages of their own."""
    lines = (json.dumps({"key": key, "value": letter * (1000 if i % 20 else 20000)})
             for i, key in enumerate(keys))
    node.tally("load", node.sandbox.write("dump", "\n".join(lines)))


def evict(node):
    with open(node.data / STORE, "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def pages(node):
    return (node.data / STORE).stat().st_size // PAGE


@pytest.fixture(scope="module")
def original(module_sandbox):
    node = Node(module_sandbox, "original", socket_only=True).start()
    load(node, KEYS, "x")
    node.tally("gc", "log")
    node.stop()
    evict(node)
    before = resource.getrusage(resource.RUSAGE_SELF).ru_inblock
    (node.data / STORE).read_bytes()
    if resource.getrusage(resource.RUSAGE_SELF).ru_inblock == before:
        pytest.skip("the temporary directory is not on a disk")
    return node


@pytest.fixture
def node(original, sandbox):
    node = Node(sandbox, socket_only=True)
    shutil.copytree(original.data, node.data)
    return node.start()


def cold_cost(node, action):
    """Return the node's major faults, and the pages that it reads."""
    def counters():
        proc = Path(f"/proc/{node.pid}")
        return (int((proc / "stat").read_text().split()[11]),
                int(re.search(r"read_bytes: (\d+)", (proc / "io").read_text())[1]) // PAGE)

    evict(node)
    before = counters()
    action()
    return [new - old for old, new in zip(before, counters())]


def check_scan(node, command, passes=1):
    size = pages(node)
    faults, read = cold_cost(node, lambda: node.tally(*command.split()))
    print(f"{faults} faults; read {read} of {size} pages")
    assert faults <= size / PAGES_PER_WAIT
    assert size / 4 < read < size * (passes + 0.5)


@contextlib.contextmanager
def memory_limit(node, limit):
    own = re.search(r":memory:(.*)", Path("/proc/self/cgroup").read_text())
    parent = Path("/sys/fs/cgroup" + (f"/memory{own[1]}" if own else ""))
    group = parent / f"tally-test-{node.pid}"
    with contextlib.ExitStack() as cleanup:
        try:
            group.mkdir()
            cleanup.callback(group.rmdir)
            (group / ("memory.limit_in_bytes" if own else "memory.max")).write_text(str(limit))
        except OSError as error:
            pytest.skip(f"cannot create a memory cgroup: {error}")
        (group / "cgroup.procs").write_text(str(node.pid))
        cleanup.callback(node.kill)
        yield


@pytest.mark.parametrize("command", SCANS)
def test_a_scan_reads_ahead(node, command):
    check_scan(node, command)


@pytest.mark.full  # a container may not be allowed to create a cgroup
@pytest.mark.root
@pytest.mark.parametrize("command, passes", [("backup create", 1), ("compact", 2)])
def test_a_scan_reads_ahead_with_little_memory(node, command, passes):
    """Compaction also reads the copy, to verify it."""
    overhead = 0 if os.environ.get("enable_sanitizers", "no") == "no" else 2 << 30
    with memory_limit(node, pages(node) * PAGE + overhead):
        check_scan(node, command, passes)


def test_a_backup_of_scattered_changes_reads_ahead(node):
    node.tally("backup", "create")
    load(node, KEYS[:500], "y")
    node.stop()  # mapped pages cannot be evicted
    check_scan(node.start(), "backup create --incremental")


def test_an_offline_check_reads_ahead(original):
    def waits():
        before = resource.getrusage(resource.RUSAGE_CHILDREN).ru_nvcsw
        tally("doctor", "-D", original.data)
        return resource.getrusage(resource.RUSAGE_CHILDREN).ru_nvcsw - before

    warm = waits()
    evict(original)
    assert waits() - warm <= pages(original) / PAGES_PER_WAIT


def test_small_reads_stay_small(node):
    _, read = cold_cost(node, lambda: node.tally("dump", "42/"))
    assert 0 < read <= 2 * pages(node) / 100
    _, read = cold_cost(node, lambda: [node.tally("get", key) for key in KEYS[1:20]])
    assert 0 < read <= 3 * 19
