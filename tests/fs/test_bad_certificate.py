# SPDX-License-Identifier: Apache-2.0
"""Watches and locks outlast a certificate that clients refuse, as they do any outage."""
import contextlib
import fcntl
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import tallyfs
from lock_clients import Libtally, Login, Shell
from tallytest import DEADLINE_S, Node, wait_for
from tallytest.mount import Mount

IS_SANITIZED = os.environ.get("enable_sanitizers", "no") != "no"
LEASE_S = 30
CHANGED = "w/after"


@pytest.fixture
def node(sandbox):
    pem, key = sandbox.certificate("good")
    started = Node(sandbox, config={"tls": {"cert": pem, "key": key}}).start()
    started.ca = pem
    started.tally("set", "w/before", "1")
    return started


@pytest.fixture
def pool():
    executor = ThreadPoolExecutor()
    yield executor
    executor.shutdown(wait=False)


@contextlib.contextmanager
def bad_certificate(node, seconds):
    """The fault lasts that long after the body."""
    pem, key = node.sandbox.certificate("bad")
    node.stop()
    node.start(env={"TALLY_TLS_CERT": pem, "TALLY_TLS_KEY": key})
    yield
    time.sleep(seconds)
    node.stop()
    node.start()


def test_watches_continue(sandbox, node, pool):
    def shows(log, name):
        return name in (sandbox.dir / log / "log").read_text()

    mount, mirror = Mount(sandbox, node, "mnt").start(), sandbox.dir / "mirrored"
    sandbox.spawn("cat", mount.path / "watch/w", log="file")
    sandbox.spawn("tally", "watch", "w/", log="cli", env=node.remote_env())
    sandbox.spawn("tally", "mirror", "--state-dir", sandbox.dir / "state", "w/", mirror,
                  log="mirror", env=node.remote_env())
    wait_for(lambda: node.tally("set", "w/before", "1") and (mirror / "before").exists()
             and shows("file", "before") and shows("cli", "before"), "the watches to begin")
    with tallyfs.Client(node.url(), key_file=node.key_file(), ca_file=str(node.ca)) as db:
        streams = db.watch("w/"), db.events("topic")
        with bad_certificate(node, 3):
            change, event = (pool.submit(next, stream) for stream in streams)
            pytest.raises(tallyfs.Denied, db.watch)  # a new one reports the mistake
        db.set(CHANGED, "1")
        db.publish("topic", 7)
        wait_for(lambda: shows("cli", CHANGED) and (mirror / "after").exists(), "the commands")
        wait_for(lambda: shows("file", CHANGED) or shows("file", "lost"), "the mount")
        assert (shows("file", "lost"), change.exception(DEADLINE_S)) == (False, None)
        assert (change.result().name, event.result(DEADLINE_S).data) == (CHANGED, 7)


def test_locks_are_retained(sandbox, node):
    login = Login(node.url(), node.key_file(), str(node.ca))
    mount = Mount(sandbox, node, "mnt", f"lease={LEASE_S}").start()
    with tallyfs.Client(**login._asdict()) as db, db.lock("python", ttl=LEASE_S) as python, \
            Shell(login, "tally", "lock", "--lease", str(LEASE_S), "cli", "--") as cli, \
            open(mount.path / "keys/file", "wb", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with bad_certificate(node, LEASE_S / 3 + 1):  # each has a renewal due
            pass
        file.write(b"1")
        cli.run("tally set cli 1")
        python.check()


def test_waiters_stay_in_line(sandbox, node, pool):
    def wait_in_python():
        with db.lock("job", ttl=LEASE_S):
            pass

    held = node.api.post("lock/acquire", {"key": "job", "ttl": 300})
    with tallyfs.Client(node.url(), key_file=node.key_file(), ca_file=str(node.ca)) as db:
        python = pool.submit(wait_in_python)
        cli = sandbox.spawn("tally", "lock", "--lease", LEASE_S, "job", "true", log="cli",
                            env=node.remote_env())
        wait_for(lambda: len(node.api.get("locks")["locks"]) == 3, "both to wait")
        with bad_certificate(node, 3):
            pass
        node.api.post("lock/release", {"session": held["session"]})
        assert (cli.wait(DEADLINE_S), python.exception(DEADLINE_S)) == (0, None)


@pytest.mark.skipif(IS_SANITIZED, reason="Python cannot load the library")
def test_libtally_repeats_a_renewal(node, pool):
    with Libtally.open(Login(node.url(), node.key_file(), str(node.ca))) as client:
        lock = client.lock("/keys/lock")
        lock.__enter__()
        with bad_certificate(node, 0.5):
            release = pool.submit(lock.__exit__, None, None, None)  # which renews first
        release.result(DEADLINE_S)
