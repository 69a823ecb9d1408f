# SPDX-License-Identifier: Apache-2.0
"""What reading blobs costs in bytes and requests, and that parts of chunks are verified."""
import contextlib
import errno
import hashlib
import mmap
import os
import random
import re
import sqlite3
import types
import zipfile
from pathlib import Path

import pytest

from tallytest import run, wait_for
from tallytest.files import assert_same, cat, fails, opened
from tallytest.mount import Mount, start_remote, tls_cluster

PAGE, BUDGET, CHUNK = 4096, 256 << 10, 4 << 20
LARGE = os.urandom(5 * CHUNK + 12345)


@pytest.fixture(scope="module")
def cluster(module_sandbox):
    return tls_cluster(module_sandbox, 1).start()


@pytest.fixture(scope="module")
def mount(module_sandbox, cluster):
    """A remote mount whose API key needs a grant for each chunk."""
    return start_remote(module_sandbox, cluster, "remote", node=cluster[1], prefix="app/")


def store(mount, name, content):
    mount.node.api.expect(200, "POST", f"blob/set?key=app/{name}", content)
    return mount.path / "blobs/app" / name


@contextlib.contextmanager
def measured(node):
    """Yield an object that afterwards has the node's `requests`, the `reads` of content among
    them, the bytes `sent`, and the bytes `loaded` from files."""
    def sample():
        text = node.api.expect(200, "GET", "/metrics").text
        names = ("http_requests_total", "endpoint_requests_total.*(?:fs_read|blob_chunk_get)",
                 "http_bytes_sent_total")
        sums = [sum(map(int, re.findall(rf"^tally_{name}.* (\d+)$", text, re.M)))
                for name in names]
        return *sums, int(Path(f"/proc/{node.pid}/io").read_text().split()[1]), len(text)

    cost, before = types.SimpleNamespace(), sample()
    yield cost
    cost.requests, cost.reads, cost.sent, cost.loaded, _ = (b - a for a, b in zip(before, sample()))
    cost.requests -= 1
    cost.sent -= before[-1]
    print(cost)


def check_scattered_reads(node, read):
    """Read pages from the whole blob, from two adjacent chunks, and from one chunk."""
    for start, end in (0, len(LARGE)), (CHUNK, 3 * CHUNK), (4 * CHUNK, 5 * CHUNK):
        offsets = random.Random(1).sample(range(start, end, PAGE), 12)
        with measured(node) as cost:
            for offset in offsets:
                assert_same(read(offset), LARGE[offset:offset + PAGE])
        assert cost.sent <= len(offsets) * BUDGET
    assert cost.loaded <= CHUNK + len(offsets) * BUDGET


@pytest.mark.parametrize("how", ["pread", "mmap", "direct", "writable", "written", "replaced",
                                 "reopened", "beside a writer", "buffered", "http"])
def test_scattered_reads(mount, how):
    path = store(mount, how.split()[0], LARGE)
    flags = {"direct": os.O_DIRECT, "writable": os.O_RDWR, "written": os.O_RDWR,
             "beside a writer": os.O_WRONLY}

    def read(offset):
        if how == "http":
            return mount.node.api.expect(206, "GET", "blob/get?key=app/http",
                                         Range=f"bytes={offset}-{offset + PAGE - 1}").body
        if how == "mmap":
            with mmap.mmap(fd, 0, prot=mmap.PROT_READ) as mapping:
                return mapping[offset:offset + PAGE]
        if how in ("reopened", "beside a writer", "buffered"):
            with path.open("r+b" if how == "buffered" else "rb") as buffered:
                buffered.seek(offset)
                return buffered.read(PAGE)
        return os.pread(fd, PAGE, offset)

    with opened(path, flags.get(how, os.O_RDONLY)) as fd:
        if how == "written":
            os.pwrite(fd, LARGE[:10], 0)
        if how == "replaced":
            assert cat(store(mount, how, b"new")) == b"new"
        check_scattered_reads(mount.node, read)


def test_scattered_reads_of_the_past(sandbox, node):
    local = Mount(sandbox, node, "local", source=node.socket).start()
    store(local, "past", LARGE)
    revision = node.api.call("GET", "fs/stat?space=blobs&path=app/past")["revision"]
    backup = node.tally("backup", "new").out.strip()
    store(local, "past", b"new")
    for view in f"history/{revision}", f"backups/{backup}/tree":
        path = local.path / view / "blobs/app/past"
        with opened(path, os.O_RDONLY) as fd:
            check_scattered_reads(node, lambda offset: os.pread(fd, PAGE, offset))
        assert_same(cat(path), LARGE)


def test_programs_that_read_a_part(sandbox, mount):
    with zipfile.ZipFile(sandbox.dir / "zip", "w") as archive:
        for name, content in ("a", LARGE[:CHUNK]), ("b", LARGE[:PAGE]), ("c", LARGE[:CHUNK]):
            archive.writestr(name, content)
    path = store(mount, "zip", cat(sandbox.dir / "zip"))
    script = "import sys, zipfile; print(zipfile.ZipFile(sys.argv[1]).read(sys.argv[2]))"
    unzip = f'python3 -c "{script}" "$0" b'
    for command in 'head -c 4096 "$0"', 'tail -c 4096 "$0"', unzip:
        with measured(mount.node) as cost:
            result = run("sh", "-c", f"{command} | cksum", path)
        assert result.out == run("sh", "-c", f"{command} | cksum", sandbox.dir / "zip").out
        assert cost.sent <= BUDGET


def test_indexed_queries(sandbox, mount):
    with contextlib.closing(sqlite3.connect(sandbox.dir / "db")) as db, db:
        db.execute("create table t (id integer primary key, v)")
        db.executemany("insert into t values (?, randomblob(1000))", zip(range(16000)))
    path, rows = store(mount, "db", cat(sandbox.dir / "db")), range(1, 16000, 800)

    def requests_per_query():
        with contextlib.closing(sqlite3.connect(path)) as db, measured(mount.node) as cost:
            for row in rows:
                assert db.execute("select id from t where id = ?", [row]).fetchall() == [(row,)]
        assert cost.sent <= len(rows) * BUDGET
        return cost.requests // len(rows)

    # Four for locks, two for the journals, and a page. A stall may suspend the mount's caching.
    assert any(requests_per_query() <= 7 for _ in range(3))


@pytest.mark.parametrize("block", [10240, 1 << 20])
@pytest.mark.parametrize("size, requests", [
    (100_000, 1), (1_000_000, 2), (CHUNK, 2), (8_000_000, 4), (len(LARGE), 9)])
def test_sequential_reads(mount, size, requests, block):
    def is_within_budget(attempt):
        path = store(mount, f"sequential-{size}-{block}-{attempt}", LARGE[:size])
        with measured(mount.node) as cost, opened(path, os.O_RDONLY) as fd:
            assert_same(b"".join(iter(lambda: os.read(fd, block), b"")), LARGE[:size])
        return 0 < cost.reads <= requests and cost.sent <= size * 1.01 + PAGE

    # The kernel's reads may overtake each other.
    assert any(map(is_within_budget, range(3)))


def test_first_copy_of_small_blobs(sandbox, cluster, mount):
    files, size = 120, 20000
    for n in range(files):
        store(mount, f"small/{n}", LARGE[n:n + size])

    def is_within_budget(command, attempt):
        fresh = start_remote(sandbox, cluster, f"{command.split()[0]}{attempt}", node=cluster[1],
                             prefix="app/")
        os.listdir(fresh.path / "blobs")
        fresh.wait_for_log("caching enabled.*space=blobs")
        with measured(mount.node) as first:
            run("sh", "-ec", command, sandbox.dir, cwd=fresh.path / "blobs/app")
        with measured(mount.node) as second:
            for n in range(files):
                assert_same(cat(fresh.path / f"blobs/app/small/{n}"), LARGE[n:n + size])
        fresh.stop()
        return first.requests <= 1.1 * files and second.sent < files * size / 10

    for command in ('tar cf "$0/out" small', 'cp -r small "$0"', "! grep -r absent-text small",
                    'rsync -r small "$0/synced"'):
        # While the machine stalls, the mount may suspend its caching.
        assert any(is_within_budget(command, attempt) for attempt in range(3)), command


def test_a_writer_receives_no_content(mount):
    path = store(mount, "overwritten", LARGE[:100_000])
    with measured(mount.node) as cost:
        path.write_bytes(b"new")
    assert cost.sent < 50_000


def test_arguments_for_parts(mount):
    store(mount, "digits", b"0123456789")
    api, digest = mount.node.api, hashlib.blake2b(b"0123456789", digest_size=32).hexdigest()
    for query, part in (("offset=2&length=3", b"234"), ("offset=8&length=9", b"89"),
                        ("offset=7", b"789"), ("length=1", b"0"), ("offset=99999", b"")):
        assert api.expect(200, "GET", f"blob/chunk?hash={digest}&{query}").body == part
    for query in f"offset={CHUNK}", f"offset=1&length={2 ** 64 - 1}":
        api.expect(400, "GET", f"blob/chunk?hash={digest}&{query}")
    api.expect(400, "GET", "fs/read?space=blobs&path=app/digits&with_head=1", has="binary")


def test_corrupt_parts_are_never_served(sandbox):
    cluster = tls_cluster(sandbox).start()
    mount = start_remote(sandbox, cluster, "remote", prefix="app/")

    def corrupt(nodes, content, offset):
        name = hashlib.blake2b(content, digest_size=32).hexdigest()
        for node in cluster:
            wait_for((node.data / "blobs" / name[:2] / name[2:]).exists, "the replica")
        for node in nodes:
            with opened(node.data / "blobs" / name[:2] / name[2:], os.O_WRONLY) as fd:
                os.pwrite(fd, bytes([content[offset] ^ 1]), offset)

    def read(path, offset):
        with opened(path, os.O_DIRECT) as fd:
            return os.pread(fd, PAGE, offset)

    # In a head, in a block, and in the last block, which is short.
    for size, offset in (1000, 500), (1_000_000, 500_000), (1_000_000, 999_999):
        for nodes in list(cluster), [mount.node_in_use(cluster)]:
            content = os.urandom(size)
            read(store(mount, "verified", content), offset)  # the node now has the checksums
            # A second upload could reach a slow node later, and repair its replica.
            path = mount.path / f"blobs/app/corrupt-{offset}-{len(nodes)}"
            mount.node.api.expect(200, "POST", f"blob/commit?key=app/{path.name}&size={size}",
                                  hashlib.blake2b(content, digest_size=32).digest())
            corrupt(nodes, content, offset)
            if len(nodes) == 1:
                assert_same(read(path, offset), content[offset:offset + PAGE])
            else:
                fails(errno.EIO, read, path, offset)
