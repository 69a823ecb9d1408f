# SPDX-License-Identifier: Apache-2.0
"""A small write to a large blob transfers little, both to the cluster and within it. The mount
sends a patch, so the write must also survive the loss of the chunk that it is based on."""
import contextlib
import hashlib
import os
import re
from pathlib import Path

import pytest

from tallytest import run, wait_for
from tallytest.files import APPEND, assert_same, get, opened, put
from tallytest.mount import Mount, start_remote, tls_cluster

BUDGET = 128 << 10
CHUNK = 4 << 20
LOG = 2_000_000
SPOILS = {"missing": os.unlink, "corrupt": lambda path: put(path, b"rot" * 9, os.O_WRONLY)}


@pytest.fixture(scope="module")
def cluster(module_sandbox):
    return tls_cluster(module_sandbox).start()


@pytest.fixture(scope="module")
def hosts(module_sandbox, cluster):
    """Mounts of n2 and n3, whose API keys have a prefix."""
    cluster[1].api.expect(200, "POST", "fs/mkdir?space=blobs&path=app")
    return [start_remote(module_sandbox, cluster, f"host{n}", node=cluster[n], prefix="app/")
            for n in (2, 3)]


def last_chunk(node, data):
    digest = hashlib.blake2b(data[(len(data) - 1) // CHUNK * CHUNK:], digest_size=32).hexdigest()
    whole = node.data / "blobs" / digest[:2] / digest[2:]
    return patch if (patch := whole.with_suffix(".patch")).exists() else whole


def wait_for_replicas(cluster, data):
    for start in range(0, len(data), CHUNK):
        for node in cluster:
            wait_for(lambda: last_chunk(node, data[start:start + CHUNK]).exists())


def create(cluster, hosts, size=LOG):
    """Return the content of a new blob, and its path on each host."""
    data = os.urandom(size)
    paths = [host.path / "blobs/app" / data[:8].hex() for host in hosts]
    put(paths[0], data)
    wait_for_replicas(cluster, data)
    wait_for(paths[1].exists)
    return data, *paths


@contextlib.contextmanager
def limited(addresses, limit):
    """Limit the bytes in both directions of the connections to these addresses."""
    def transferred():
        ports = " or ".join(f"sport = :{text.split(':')[-1]}" for text in addresses)
        return {line.split()[4]: sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", line)))
                for line in run("ss", "-HOtin", ports).out.splitlines()}

    before = transferred()
    yield
    assert 0 < sum(n - before.get(peer, 0) for peer, n in transferred().items()) <= limit


@contextlib.contextmanager
def within_budget(cluster):
    """The peers' other traffic grows with time, so their limit only rules out a whole chunk."""
    with limited([node.url() for node in cluster], BUDGET):
        with limited([node.peer for node in cluster], LOG / 2):
            yield


@pytest.mark.parametrize("size, command", [
    (LOG, 'echo line >>"$0"'),
    (CHUNK - 2, 'echo line >>"$0"'),
    (CHUNK + LOG, 'echo line | tee -a "$0"'),
    (LOG, '{ flock 3; echo line >&3; } 3>>"$0"'),
    (LOG, 'echo ab | dd of="$0" bs=1 oflag=append,sync conv=notrunc'),
    (CHUNK + LOG, f'echo line | dd of="$0" bs=1 seek={CHUNK - 2} conv=notrunc'),
    (LOG, f'echo line | dd of="$0" bs=1 seek={LOG + 500_000} conv=notrunc'),
], ids=["echo", "boundary", "tee", "flock", "sync", "overwrite", "hole"])
def test_bytes_of_a_small_write(sandbox, cluster, hosts, size, command):
    data, here, there = create(cluster, hosts, size)
    model = sandbox.write("model", data)
    for path in there, here:
        run("sh", "-ec", command, model)
        with within_budget(cluster):
            run("sh", "-ec", command, path)
            wait_for_replicas(cluster, get(model))
    assert_same(get(there), get(model))


@pytest.mark.parametrize("size", [LOG, CHUNK - 2])
def test_bytes_of_conflicting_appends(cluster, hosts, size):
    data, here, there = create(cluster, hosts, size)
    with within_budget(cluster), opened(here, APPEND) as fd:
        os.write(fd, b"0")
        wait_for_replicas(cluster, data + b"0")
        os.write(fd, second := b"2" * 1024)  # a line would be stored too soon
        put(there, b"first\n", APPEND)
        wait_for_replicas(cluster, data + b"0first\n")
    assert_same(get(there), data + b"0first\n" + second)


@pytest.mark.parametrize("spoil", SPOILS.values(), ids=SPOILS)
@pytest.mark.parametrize("numbers", [[2], [1, 3]], ids=["own node", "its peers"])
def test_append_to_a_bad_replica(cluster, hosts, spoil, numbers):
    data, here, there = create(cluster, hosts, 100_000)
    for n in numbers:
        spoil(last_chunk(cluster[n], data))
    put(here, b"line\n", APPEND)
    assert_same(get(there), data + b"line\n")


@pytest.mark.parametrize("spoil", SPOILS.values(), ids=SPOILS)
def test_a_shell_learns_that_no_replica_is_intact(cluster, hosts, spoil):
    data, here, _ = create(cluster, hosts)
    run("tail", "-c", "1", here)  # the node now has the checksums of the blocks
    for node in cluster:
        spoil(last_chunk(node, data))
    run("sh", "-c", 'echo line >>"$0"', here, status=1)
    run("sh", "-c", 'echo new >"$0"', here)
    assert get(here) == b"new\n"


def test_append_when_no_node_has_the_replaced_base(cluster, hosts):
    data, here, there = create(cluster, hosts, 1000)
    with opened(here, APPEND) as fd:
        os.write(fd, b"0")  # this is not buffered
        wait_for_replicas(cluster, data := data + b"0")
        os.write(fd, b"line\n")
        put(there, other := os.urandom(len(data)), os.O_WRONLY)
        for node in cluster:
            last_chunk(node, data).unlink()
    assert_same(get(there), other + b"line\n")


def test_a_stalled_voter_does_not_cost_a_chunk_per_append(cluster, hosts):
    def heap():
        status = Path(f"/proc/{cluster[2].pid}/status").read_text()
        return 1024 * int(re.search(r"RssAnon:\s*(\d+)", status)[1])

    appends = 70
    data, here, _ = create(cluster, hosts, CHUNK - appends)
    before = heap()
    with cluster[3].paused():
        for _ in range(appends):
            put(here, b"x", APPEND)
        if os.environ["enable_sanitizers"] == "no":  # they quarantine freed memory
            assert heap() - before < appends * CHUNK * 0.6
    assert_same(get(here), data + b"x" * appends)


def test_append_across_a_failover(cluster, hosts):
    """The next node has not granted the base, which the blob no longer has."""
    data, here, there = create(cluster, hosts, 1000)
    with opened(here, APPEND) as fd:
        os.write(fd, b"+")  # this is not buffered
        cluster[1].api.expect(200, "POST", f"blob/set?key=app/{here.name}", data + b"0")
        os.write(fd, b"line\n")
        cluster[1].api.expect(200, "POST", f"blob/set?key=app/{here.name}", data + b"1")
        cluster[2].kill()
    assert_same(get(there), data + b"1line\n")
    cluster[2].start()


def test_readers_do_not_store_a_large_buffer_again_after_each_remote_append(sandbox, node):
    here, there = (Mount(sandbox, node, name).start().path / "blobs/log" for name in "ab")
    with opened(here, APPEND) as fd:
        os.write(fd, os.urandom(4 * CHUNK))
        for _ in range(8):
            put(there, b".", APPEND)
            os.close(os.open(here, os.O_RDONLY))
    assert len(list(node.data.glob("blobs/??/*"))) <= 8 + 2 * 5  # the commit shifts it once
    assert len(get(there)) == 4 * CHUNK + 8
