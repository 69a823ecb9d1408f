# SPDX-License-Identifier: Apache-2.0
"""A harmless signal neither fails nor repeats a call. test_file_locks.py and watch.sh cover
the waits that a signal does end."""
import contextlib
import ctypes
import errno
import fcntl
import os
import time

from tallytest import wait_for
from tallytest.files import (APPEND, CREATE, assert_same, fails, fork, get, join, libc_call,
                             signal_stream)
from tallytest.mount import CHUNK, Mount


def write(fd, data):
    """Unlike os.write, this does not hide EINTR."""
    assert ctypes.CDLL(None).write(fd, data, len(data)) == len(data)


def test_calls_outlast_a_stall(sandbox, node):
    def during_stall(path, flags, call):
        fd = os.open(path, flags)
        os.write(ready[1], b".")
        os.read(stalled[0], 1)
        with signal_stream():
            call(fd)
            os.close(fd)

    def back_up(fd):
        with contextlib.suppress(TimeoutError), open(fd, "w", closefd=False) as file:
            file.write("once\n")

    content = os.urandom(2 * CHUNK)
    revision = node.api.post("set", {"key": "flag", "value": "1"})["revision"]
    node.tally("blob", "put", "old", sandbox.write("old", content))
    key = sandbox.write("key", node.create_key("--backups"))
    mount = Mount(sandbox, node, "mount", "cache=none", f"keyfile={key}").start()
    os.chdir(mount)
    calls = [
        ("README", os.O_RDONLY, lambda _: os.stat("keys/flag")),
        ("README", os.O_RDONLY, lambda _: os.stat(f"history/{revision}/keys/flag")),
        ("README", os.O_RDONLY, lambda _: os.mkdir("cache/directory")),
        ("blobs", os.O_RDONLY, os.listdir),
        ("keys/log", APPEND, lambda fd: write(fd, b"line\n")),
        ("keys/log", APPEND, lambda fd: libc_call("fsync", fd)),
        ("keys/lock", APPEND, lambda fd: libc_call("flock", fd, fcntl.LOCK_EX | fcntl.LOCK_NB)),
        ("blobs/new", CREATE, lambda fd: write(fd, content)),
        ("blobs/old", os.O_RDONLY, lambda fd: assert_same(os.read(fd, len(content)), content)),
        ("events/topic", APPEND, lambda fd: write(fd, b"event\n")),
        ("ctl/bump", os.O_WRONLY, lambda fd: write(fd, b"n 1\n")),
        ("backups/new", os.O_WRONLY, back_up)]
    ready, stalled, callers = os.pipe(), os.pipe(), []
    for fd in ready + stalled:
        sandbox.callback(os.close, fd)
    for call in calls:
        callers.append(fork(during_stall, *call))
        os.read(ready[0], 1)
    with node.paused():
        os.write(stalled[1], b"." * len(calls))
        time.sleep(2)  # the duration of the fault
    join(*callers)
    assert (get("keys/n"), get("keys/log"), get("events/topic")) == (b"1", b"line\n", b"event\n")
    assert_same(get("blobs/new"), content)
    wait_for(lambda: os.path.exists("backups/latest"), "the backup")
    assert len(node.api.get("backups")["backups"]) == 1


def test_signal_ends_a_slow_command_for_good(mount):
    fd = os.open(f"{mount}/ctl/compact", os.O_WRONLY)
    with mount.node.paused(), signal_stream():
        fails(errno.ETIMEDOUT, os.write, fd, b"\n")
    assert b"may still take effect" in get(f"{mount}/ctl/last_error")
    fails(errno.ETIMEDOUT, os.write, fd, b"\n")
