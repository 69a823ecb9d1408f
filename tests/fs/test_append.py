# SPDX-License-Identifier: Apache-2.0
"""Concurrent appends through two mounts are neither lost nor interleaved, and a value that
is replaced by single writes is never read empty or torn."""
import collections
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import FULL, run
from tallytest.files import (APPEND, EXCLUSIVE, assert_same, fork, get, is_running, join, opened,
                             outcome, put, wait_for_content)
from tallytest.mount import Mount


@pytest.fixture(scope="module")
def keys(module_sandbox, shared_node):
    """keys/ of two linearizable mounts."""
    return [f"{Mount(module_sandbox, shared_node, name, 'consistency=linearizable').start()}/keys"
            for name in ("one", "two")]


def test_concurrent_appends_are_whole_and_in_order(keys):
    def lines_of(writer):
        return [b"%d line %d, long enough that a torn one would show\n" % (writer, i)
                for i in range(40)]

    def reopening(writer):
        for line in lines_of(writer):
            put(f"{keys[writer % 2]}/log", line, APPEND)

    def keeping_open(writer):
        with opened(f"{keys[0]}/log", APPEND) as fd:
            for line in lines_of(writer):
                assert os.write(fd, line) == len(line)

    join(*[fork(reopening, writer) for writer in range(6)], fork(keeping_open, 6))
    lines = get(f"{keys[0]}/log").splitlines(keepends=True)
    assert len(lines) == 280
    for writer in range(7):
        assert [line for line in lines if line.startswith(b"%d " % writer)] == lines_of(writer)
    assert_same(get(f"{keys[1]}/log"), b"".join(lines))


def test_concurrent_appends_can_create_the_file(keys):
    join(*[fork(put, f"{top}/new{n % 2}", b"x", APPEND) for n in range(8) for top in keys])
    assert get(f"{keys[0]}/new0") == get(f"{keys[1]}/new1") == b"x" * 8


def test_tail_follows_what_another_mount_appends(sandbox, keys):
    put(f"{keys[0]}/followed", lines := b"start\n")
    sandbox.spawn("tail", "-n", "+1", "-s", "0.1", "-f", f"{keys[0]}/followed", log="tail")
    for i in range(3):
        wait_for_content(sandbox.dir / "tail/log", lines)
        put(f"{keys[1]}/followed", b"line %d\n" % i, APPEND)
        lines += b"line %d\n" % i
    wait_for_content(sandbox.dir / "tail/log", lines)


def test_value_that_two_mounts_replace_is_never_torn(keys):
    def replace(path):
        for value in itertools.cycle(values):
            put(path, value)

    values = [b"A" * 100, b"B" * 51, b"C" * 5000, b"D" * 7, b"E" * 70001]
    paths = [f"{top}/torn" for top in keys]
    put(paths[0], values[0])
    writers = [fork(replace, path) for path in paths]
    until, reads = time.monotonic() + (3 if FULL else 1), 0
    while (reads := reads + 1) <= 50 or time.monotonic() < until:
        with opened(paths[reads % 2], os.O_RDONLY) as fd:
            data = b"".join(iter(lambda: os.read(fd, 4096), b""))
        assert_same(data, next((v for v in values if v[:1] == data[:1]), values[0]))
    assert all(map(is_running, writers))


def test_other_mounts_first_see_a_new_file_with_its_first_write(keys):
    os.mkdir(f"{keys[0]}/fresh")
    writer = fork(lambda: [put(f"{keys[0]}/fresh/{i}", b"%d" % i) for i in range(150)])
    seen = set()
    while is_running(writer):
        for name in set(os.listdir(f"{keys[1]}/fresh")) - seen:
            assert get(f"{keys[1]}/fresh/{name}") == name.encode()
            seen.add(name)
    join(writer)


def test_creation_and_truncation_cost_no_operation_of_their_own(sandbox, node):
    def number(name):
        return int(os.getxattr(path, f"user.tally.{name}"))

    path = f"{Mount(sandbox, node, 'mount', 'consistency=linearizable').start()}/keys/value"
    run("sh", "-c", 'echo v >"$0"', path)
    first = number("revision")
    assert number("version") == 1 and number("create_revision") == first
    run("bash", "-ec", """
        echo w >"$0"
        cat "$1" >"$0"
        cat "$0" >/dev/null
        cp "$1" "$0"
        dd if="$1" of="$0" bs=1M""", path, sandbox.write("zeros", bytes(300000)))
    assert number("version") == 5 and number("revision") == first + 4


def test_exclusive_creation_has_one_winner_in_the_cluster(keys):
    with ThreadPoolExecutor(4) as pool:
        for i in range(20):
            attempts = [pool.submit(outcome, put, f"{top}/lock{i}", b"x", EXCLUSIVE)
                        for top in keys * 2]
            assert collections.Counter(a.result() for a in attempts) == {None: 1, "EEXIST": 3}
