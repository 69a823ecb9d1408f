# SPDX-License-Identifier: Apache-2.0
"""Random reads, writes, truncations, mappings and reopens of one file, as in fsx. TEST_SEED
repeats a run, and TEST_STEPS lengthens it."""
import mmap
import os
import random

import pytest

from tallytest import seed
from tallytest.files import assert_same, get
from tallytest.mount import CAN_MAP, Mount

SIZE_MAX = 300000


class Exerciser:
    """Applies random operations to a file and to a model. Each is printed."""

    def __init__(self, path):
        self.path, self.random = path, random.Random(seed())
        self.fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o644)
        self.reader = os.open(path, os.O_RDONLY)
        os.write(self.fd, b"x")
        self.model = bytearray(b"x")  # what the file must hold

    def run(self, steps, can_map):
        operations = ([self.write] * 6 + [self.read] * 5 + [self.truncate] * 2
                      + [self.map] * 4 * can_map + [self.verify, self.reopen, self.reopen_reader])
        for _ in range(int(os.environ.get("TEST_STEPS") or steps)):
            operation = self.random.choice(operations)
            at, size = self.some_range()
            print(operation.__name__, at, size)
            operation(at, size)
        self.verify()

    def some_range(self):
        r = self.random
        at = r.choice((0, len(self.model), r.randrange(SIZE_MAX), r.randrange(4096)))
        size = r.choice((1, 17, 512, 4096, r.randrange(1, 70000)))
        return min(at, SIZE_MAX - size), size

    def some_bytes(self, size):
        return bytes([self.random.randrange(1, 256)]) * (size - 1) + b"."

    def write(self, at, size):
        body = self.some_bytes(size)
        assert os.pwrite(self.fd, body, at) == size
        self.model = self.model.ljust(at + size, b"\0")
        self.model[at:at + size] = body

    def read(self, at, size):
        fd = self.random.choice((self.fd, self.reader))
        assert_same(os.pread(fd, size, at), self.model[at:at + size])

    def truncate(self, at, _size):
        os.truncate(self.random.choice((self.fd, self.path)), at)
        self.model = self.model.ljust(at, b"\0")[:at]

    def map(self, at, size):
        if not self.model:
            return
        at = min(at, len(self.model) - 1)
        size = min(size, len(self.model) - at)
        writes = self.random.randrange(2)
        prot = mmap.PROT_READ | (mmap.PROT_WRITE if writes else 0)
        with mmap.mmap(self.fd, len(self.model), mmap.MAP_SHARED, prot) as m:
            assert_same(m[at:at + size], self.model[at:at + size])
            if writes:
                m[at:at + size] = self.model[at:at + size] = self.some_bytes(size)
                if self.random.randrange(2):
                    m.flush()

    def verify(self, *_):
        if self.random.randrange(2):
            os.fsync(self.fd)
        assert os.fstat(self.fd).st_size == len(self.model)
        assert_same(get(self.path), self.model)

    def reopen(self, *_):
        os.close(self.fd)
        self.fd = os.open(self.path, os.O_RDWR)

    def reopen_reader(self, *_):
        os.close(self.reader)
        self.reader = os.open(self.path, os.O_RDONLY)


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "here", "shared_mmap").start()


def test_file_agrees_with_the_model(here, space):
    Exerciser(f"{here}/{space}/file").run(1200 if space == "keys" else 400, CAN_MAP)


def test_blob_of_a_tenant_with_a_quota_agrees_with_the_model(sandbox, shared_node):
    shared_node.tally("tenant", "create", "shop")
    shared_node.tally("-t", "shop", "limits", "bytes=200000000")
    key = sandbox.write("key", shared_node.create_key("-t", "shop"))
    mount = Mount(sandbox, shared_node, "shop", f"keyfile={key}").start()
    Exerciser(f"{mount}/blobs/file").run(100, can_map=False)
