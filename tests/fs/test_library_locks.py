# SPDX-License-Identifier: Apache-2.0
"""A lock of either library brings the host's mounts up to date, and its release waits for them."""
import contextlib
import os
import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
import tallyfs
from lock_clients import Failed, Libtally, Login, Python

from tallytest import DEADLINE_S, SOURCE, run, wait_for
from tallytest.files import NOBODY, become, fork, join, put
from tallytest.mount import Mount, start_proxy

needs_libtally = pytest.mark.skipif(os.environ.get("enable_sanitizers", "no") != "no",
                                    reason="Python cannot load a sanitized libtally")


@pytest.fixture(params=[pytest.param(Libtally, marks=needs_libtally), Python])
def library(request):
    return request.param


def fails_with(text):
    return pytest.raises((Failed, tallyfs.Error), match=re.escape(text))


def connect(library, node, **options):
    return library.open(Login(node.url(), str(node.key_file()), None), **options)


def late_mount(sandbox, node):
    """Return a remote mount with an ordinary API key, whose change feed is late."""
    proxy = start_proxy(sandbox, node, PROXY_FEED_DELAY_MS=300)
    return Mount(sandbox, node, "late", url=proxy).start().wait_until_caching()


def assert_lock_reveals_a_write(db, lock, *paths):
    """paths lead to keys/data. They are not opened under the lock, which may be a barrier too."""
    for value in "22", "333":
        for path in paths:
            os.stat(path)
        db.write("/keys/data", value)
        with lock():
            assert [os.stat(path).st_size for path in paths] == [len(value)] * len(paths)


def test_every_mount_catches_up(sandbox, node, library):
    node.tally("set", "data", "1")
    remote = late_mount(sandbox, node)
    socket = sandbox.dir / "proxy.sock"
    sandbox.spawn(sys.executable, SOURCE / "tests/lib/proxy.py", socket, node.socket,
                  log="local-proxy", env={"PROXY_FEED_DELAY_MS": 300})
    wait_for(socket.exists, "the proxy")
    local = Mount(sandbox, node, "local", "subdir=keys", source=socket).start().wait_until_caching()
    with connect(library, node) as db:
        assert_lock_reveals_a_write(db, lambda: db.lock("/keys/lock"),
                                    f"{remote}/keys/data", f"{local}/data")


@pytest.mark.parametrize("library, options", [
    pytest.param(Libtally, {"flags": 0}, marks=needs_libtally),
    (Python, {"wait": 0}), (Python, {"shared": True})],
    ids=["C try", "Python try", "Python shared"])
def test_every_kind_of_lock_is_a_barrier(sandbox, node, library, options):
    node.tally("set", "data", "1")
    mount = late_mount(sandbox, node)
    with connect(library, node) as db:
        assert_lock_reveals_a_write(db, lambda: db.lock("/keys/lock", **options),
                                    f"{mount}/keys/data")


def test_the_release_waits_for_an_emptied_file(sandbox, node, library):
    mount = Mount(sandbox, node, "far", url=start_proxy(sandbox, node, PROXY_DELAY_MS=200)).start()
    node.tally("set", "data", "old")
    with connect(library, node) as db, db.lock("/keys/lock"):
        put(f"{mount}/keys/data", b"")
    assert mount.stored("keys", "data") == b""


def test_a_mount_that_hangs_at_the_release_is_reported(mount, library):
    with connect(library, mount.node, timeout_s=2) as db, contextlib.ExitStack() as stack:
        with fails_with(f"{mount} may not have stored"), db.lock("/keys/lock"):
            stack.enter_context(mount.paused())
        assert not mount.locks("lock", granted=True)


@pytest.mark.parametrize("stopped", ["mount", "link"])
def test_a_mount_that_cannot_catch_up_fails_the_lock(sandbox, node, library, stopped):
    hold = sandbox.dir / "hold"
    proxy = start_proxy(sandbox, node, PROXY_HOLD=hold, PROXY_HOLD_TEXT="fs/stat")
    mount = Mount(sandbox, node, "mount", url=proxy).start()
    with connect(library, node, timeout_s=2) as db:
        hold.touch()
        fault = mount.paused() if stopped == "mount" else contextlib.nullcontext()
        with fault, fails_with(f"{mount} cannot catch up"), db.lock("/keys/lock"):
            pass
        hold.unlink()
        assert not mount.locks("lock", granted=True)
        with db.lock("/keys/lock"):
            pass


def test_the_lease_is_renewed_while_a_mount_is_awaited(mount, library):
    def holders():
        return [lock["session"] for lock in mount.locks("lock", granted=True)]

    def job():
        with db.lock("/keys/lock", lease_s=2):
            return holders()

    mount.node.tally("set", "lock", "unused")
    with connect(library, mount.node) as db, ThreadPoolExecutor() as pool:
        with mount.paused():
            result = pool.submit(job)
            first = wait_for(lambda: holders() or result.done(), "the grant")
            mount.node.tally("set", "--ttl", 4, "two-leases", "1")
            wait_for(lambda: mount.stored("keys", "two-leases") is None, "the expiry")
            assert not result.done()
        assert result.result(DEADLINE_S) == first


def test_a_dead_mount_stops_no_lock(mount, library):
    mount.kill()
    with connect(library, mount.node) as db, db.lock("/keys/lock"):
        assert mount.locks("lock", granted=True)


def test_a_hung_mount_of_another_cluster_stops_no_lock_and_retains_one_thread(
        mount, shared_node, library):
    def threads():
        return len(os.listdir("/proc/self/task"))

    before = threads()
    with connect(library, shared_node) as db, mount.paused():
        for _ in range(3):
            with db.lock("/keys/foreign"):
                pass
        wait_for(lambda: threads() <= before + 1, "the other threads to end")


@pytest.mark.root
def test_another_users_hung_mount_stops_no_lock(mount, library):
    def job():
        with connect(library, mount.node, timeout_s=2) as db:
            become(NOBODY)
            with db.lock("/keys/lock"):
                pass

    mount.sandbox.dir.chmod(0o711)
    with mount.paused():
        join(fork(job))


def test_a_child_forked_beside_an_abandoned_call_can_lock(mount, library):
    def child():
        os.kill(worker, signal.SIGCONT)
        with db.lock("/keys/lock"):
            pass

    worker = mount.worker
    with connect(library, mount.node, timeout_s=2) as db, mount.paused():
        with fails_with(str(mount)), db.lock("/keys/lock"):
            pass
        join(fork(child))


def test_the_program_notices_no_child_and_no_output(mount, library, capfd):
    def program():
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
        with connect(library, mount.node) as db, db.lock("/keys/lock"):
            pass
        assert signal.SIGCHLD not in signal.sigpending()
        with pytest.raises(ChildProcessError):
            os.wait()

    join(fork(program))
    assert capfd.readouterr() == ("", "")


def test_python_exits_with_a_lock_that_was_never_released(mount):
    program = "import tallyfs; lock = tallyfs.Client().lock('lock'); lock.__enter__()"
    run(sys.executable, "-Bc", program,
        env={**mount.node.remote_env(), "PYTHONPATH": SOURCE / "src/python"})
    assert not mount.locks("lock", granted=True)
