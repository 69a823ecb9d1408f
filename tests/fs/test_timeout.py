# SPDX-License-Identifier: Apache-2.0
"""With -o timeout, calls wait out an outage. The scenarios share one, because it takes long."""
import contextlib
import errno
import fcntl
import os
import signal
import struct
import time

import pytest

from tallytest import wait_for
from tallytest.files import (APPEND, CREATE, assert_same, fails, fork, get, is_running, join, kill,
                             libc_call, outcome, put, reap, signal_stream)
from tallytest.mount import CHUNK, Mount, start_remote, tls_cluster

CROWD = 100  # more than a mount usually has workers
THROTTLED = 25  # more writes than a rate of 1 admits within the default timeout
SS_DISABLE = 2
HARMLESS = signal.SIGCHLD, signal.SIGWINCH, signal.SIGURG, signal.SIGUSR1, signal.SIGPROF


class Callers:
    """Processes that open a file at once, and use it when they are released."""

    def __init__(self, sandbox):
        self.pids, self.ready, self.released = [], os.pipe(), os.pipe()
        for fd in self.ready + self.released:
            sandbox.callback(os.close, fd)

    def add(self, path, flags, call, prepare=lambda _: None):
        def main():
            try:
                fd = os.open(path, flags)
                prepare(fd)
            finally:
                os.write(self.ready[1], b".")
            os.read(self.released[0], 1)
            call(fd)

        self.pids.append(fork(main))
        os.read(self.ready[0], 1)
        return self.pids[-1]

    def release(self):
        os.write(self.released[1], b"." * len(self.pids))


def line(fd):
    os.write(fd, b"line\n")


def finish(data):
    def call(fd):
        assert os.write(fd, data) == len(data)
        os.close(fd)
    return call


def lock(fd):
    libc_call("flock", fd, fcntl.LOCK_EX)


def lock_range(mode):
    return lambda fd: fcntl.lockf(fd, mode | fcntl.LOCK_NB, 1)


def signalled(code, name, *arguments):
    def call(fd):
        with signal_stream(signal.SIGALRM):  # the os module would hide EINTR
            fails(code, libc_call, name, fd, *arguments)
    return call


def fails_in_outage(fd):
    assert outcome(line, fd) in ("EROFS", "ETIMEDOUT")


def handle_signals(_):
    # The alternate stack of pytest's fault handler is too small for this many signals at once.
    libc_call("sigaltstack", struct.pack("PiN", 0, SS_DISABLE, 0), None)
    for number in *HARMLESS, signal.SIGINT:
        signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])


def add_jobs(callers, tag):
    """Add one call of each kind, and return what they must store."""
    content = os.urandom(2 * CHUNK + 1)
    for space in "keys", "blobs":
        put(f"{space}/{tag}.old", content if space == "blobs" else b"old")
    jobs = [
        ("keys/%s.log", APPEND, [finish(b"line\n")], b"line\n"),
        ("cache/%s.log", APPEND, [finish(b"line\n")], b"line\n"),
        ("blobs/%s.log", APPEND, [finish(b"line\n")], b"line\n"),
        ("events/%s", APPEND, [finish(b"line\n")], b"line\n"),
        ("keys/%s.locked", APPEND, [finish(b"line\n"), lock], b"line\n"),
        ("keys/%s.lock", APPEND, [lock], b""),
        ("blobs/%s.old", os.O_RDONLY, [lambda fd: assert_same(os.read(fd, 9), content[:9])], None),
        ("keys", os.O_RDONLY, [lambda _: os.mkdir(f"cache/{tag}")], None),
        ("keys", os.O_RDONLY, [lambda _: assert_same(get(f"keys/{tag}.old"), b"old")], None),
        ("blobs", os.O_RDONLY, [os.listdir], None),
        ("ctl/bump", os.O_WRONLY, [finish(b"count 1\n")], None),
        ("blobs/%s.large", CREATE, [finish(content), line], b"line\n" + content),
        ("blobs/%s.buffered", APPEND, [os.close, line], b"line\n")]
    for path, flags, steps, _ in jobs:
        callers.add(path.replace("%s", tag), flags, *steps)
    return {path % tag: content for path, _, _, content in jobs if content is not None}


@contextlib.contextmanager
def outage(cluster, kind):
    nodes = [cluster.leader()] if kind == "no_quorum" else list(cluster)
    for node in nodes:
        node.pause() if kind == "hung" else node.kill()
    try:
        yield
    finally:
        for node in nodes:
            node.resume() if kind == "hung" else node.launch()


@pytest.mark.parametrize("kind",
                         ["hung", "no_quorum", pytest.param("dead", marks=pytest.mark.full)])
def test_calls_wait_out_an_outage(sandbox, kind):
    cluster = tls_cluster(sandbox, 2).start()
    mount, stopped, unmounted = (start_remote(sandbox, cluster, name, "timeout=1h", "lease=10")
                                 for name in ("mount", "stopped", "unmounted"))
    brief = start_remote(sandbox, cluster, "brief", "timeout=14")
    os.chdir(mount)
    early, late, impatient, ended = (Callers(sandbox) for _ in range(4))
    for _ in range(CROWD):
        early.add("ctl/bump", os.O_WRONLY, finish(b"count 1\n"))
    expected = add_jobs(early, "early") | add_jobs(late, "late")
    early.pids.append(fork(lambda: lock(os.open("keys/late.locked", APPEND))))
    wait_for(lambda: mount.locks("late.locked", granted=False), "the queued lock")
    for path, call in [("keys/refused", signalled(errno.EROFS, "write", b"x", 1)),
                       ("keys/refused.lock", signalled(errno.ENOLCK, "flock", fcntl.LOCK_EX)),
                       ("blobs/early.log", signalled(errno.ETIMEDOUT, "close"))]:
        impatient.add(path, APPEND, call)
    clock = ended.add(f"{brief}/blobs/clock", APPEND, lambda fd: fails(errno.EROFS, line, fd))
    put("keys/truncated", b"old")
    closer = ended.add(f"{unmounted}/keys/truncated", CREATE, os.close)
    orphan = ended.add(f"{stopped}/keys/orphan", APPEND, lambda fd: fails(errno.ENOTCONN, line, fd))
    victim = ended.add("blobs/victim", APPEND, lambda _: signal.pause(), line)
    disturbed = early.add("keys/disturbed", APPEND, line, handle_signals)
    expected["keys/disturbed"] = b"line\n"
    # The kernel reports only the first signal of a call, which is a harmless one here.
    stoppers = {ended.add(f"keys/{number.name}", APPEND, fails_in_outage, handle_signals): number
                for number in (signal.SIGINT, signal.SIGTERM, signal.SIGUSR2, signal.SIGKILL)}

    began = time.monotonic()
    with outage(cluster, kind):
        early.release()
        ended.release()
        for pid in disturbed, *stoppers:
            wait_for(lambda: get(f"/proc/{pid}/wchan") == b"request_wait_answer", "the write")
            for number in *HARMLESS, signal.SIGHUP, signal.SIGSTOP, signal.SIGCONT:
                os.kill(pid, number)
        join(clock, closer)
        assert time.monotonic() - began >= 14
        late.release()
        impatient.release()
        join(*impatient.pids)
        for pid, number in stoppers.items():
            assert is_running(pid)
            os.kill(pid, number)
        for pid, number in stoppers.items():
            assert reap(pid) == (0 if number == signal.SIGINT else -number)
        kill(victim)
        assert "keys" in os.listdir(mount)
        unmounted.stop()
        stopped.process.terminate()
        assert stopped.wait() == 0
        join(orphan)
    join(*early.pids, *late.pids)
    for path, content in expected.items():
        assert_same(get(f"{mount}/{path}"), content)
    assert (int(get("keys/count")), get("keys/refused")) == (CROWD + 2, b"")


def test_calls_wait_out_a_rate_limit_unless_they_are_signalled(sandbox):
    def append(fd):
        with signal_stream(signal.SIGALRM):
            result = outcome(os.write, fd, b"line\n")
        os._exit({5: 0, "EBUSY": errno.EBUSY}[result])

    cluster = tls_cluster(sandbox, 1).start()
    node = cluster.leader()
    mount = start_remote(sandbox, cluster, "mount", "timeout=1h", node=node)
    patient, impatient = Callers(sandbox), Callers(sandbox)
    for n in range(THROTTLED):
        patient.add(f"{mount}/keys/patient{n}", APPEND, finish(b"line\n"))
        impatient.add(f"{mount}/keys/impatient{n}", APPEND, append)
    node.tally("limits", "rate=1")
    # The limit applies once the node has committed its store, which a read of it awaits.
    node.tally("limits")
    patient.release()
    impatient.release()
    results = [reap(pid) for pid in impatient.pids]
    assert set(results) - {0} == {errno.EBUSY}
    assert any(map(is_running, patient.pids))
    node.tally("limits", "rate=100000")
    join(*patient.pids)
    for n, result in enumerate(results):
        assert get(f"{mount}/keys/patient{n}") == b"line\n"
        assert get(f"{mount}/keys/impatient{n}") == (b"" if result else b"line\n")


def test_write_is_not_repeated_after_its_result_was_evicted(sandbox, node):
    node.api.post("admin/limits/set", {"tenant": "default", "limits": {"bytes_on_disk": 4 << 20}})
    node.api.post("set", {"key": "large", "value": "x" * 1000000})
    node.api.post("set", {"key": "log", "value": ""})
    mount = Mount(sandbox, node, "mount", "timeout=1h", "lease=300").start()
    callers, later = Callers(sandbox), Callers(sandbox)
    callers.add(f"{mount}/keys/log", APPEND, lambda fd: fails(errno.ETIMEDOUT, line, fd))
    # The conversion of a lock, as by SQLite, is safe to repeat even then.
    callers.add(f"{mount}/keys/database", os.O_RDWR | os.O_CREAT,
                lock_range(fcntl.LOCK_EX), lock_range(fcntl.LOCK_SH))
    clock = Mount(sandbox, node, "clock", "timeout=14", "cache=none").start()
    # The timer commits this one during the outage.
    later.add(f"{mount}/blobs/log", os.O_WRONLY | os.O_CREAT,
              lambda fd: fails(errno.ETIMEDOUT, os.close, fd), line)
    node.pause()
    callers.release()
    fails(errno.EAGAIN, os.stat, f"{clock}/keys/log")
    with mount.paused():
        node.resume()
        # An unchanged blob would show that its commit was not applied.
        node.api.post("fs/setattr", {"space": "blobs", "path": "log", "gid": 0})
        for n in range(10):
            node.api.post("txn", {"id": f"read{n}", "then": [
                {"op": "get", "key": "large"}, {"op": "set", "key": "other", "value": "1"}]})
    join(*callers.pids)
    later.release()
    join(*later.pids)
    for space in "keys", "blobs":
        assert mount.stored(space, "log") in (b"", b"line\n")
