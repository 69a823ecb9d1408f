# SPDX-License-Identifier: Apache-2.0
"""A holder that has lost its lock cannot change anything, and is told so. The session is
ended behind the mount's back, so only the state machine can know."""
import concurrent.futures
import contextlib
import errno
import fcntl
import os
import subprocess

import pytest

from tallytest import wait_for
from tallytest.files import APPEND, cat, fails, fork, join, opened, outcome, put
from tallytest.mount import Mount, start_proxy


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "here", "lease=300", "allow_other").start()


def end_session(here):
    """End the session that holds keys/lock, as the expiry of its lease does."""
    session = here.locks("lock", granted=True)[0]["session"]
    here.node.api.post("lock/release", {"session": session})


@contextlib.contextmanager
def holding_lock(here):
    with opened(f"{here}/keys/lock", os.O_RDWR | os.O_CREAT, 0o666) as fd:
        fcntl.flock(fd, fcntl.LOCK_EX)
        try:
            yield fd
        finally:
            fcntl.flock(fd, fcntl.LOCK_UN)


def test_locked_descriptor_cannot_write_or_read(here, space):
    for lock in fcntl.flock, fcntl.lockf:
        put(f"{here}/{space}/own", b"old")
        fd = os.open(f"{here}/{space}/own", os.O_RDWR)
        lock(fd, fcntl.LOCK_EX)
        with holding_lock(here):
            end_session(here)
        fails(errno.ENOLCK, lambda: (os.pwrite(fd, b"new", 0), os.fsync(fd)))
        fails(errno.ENOLCK, os.pread, fd, 3, 0)
        with contextlib.suppress(OSError):
            lock(fd, fcntl.LOCK_UN)
        assert here.stored(space, "own") == b"old"
        lock(fd, fcntl.LOCK_EX)
        os.pwrite(fd, b"new", 0)
        os.close(fd)
        assert here.stored(space, "own") == b"new"
    assert "lock lost" in here.log()


def test_command_under_the_lock_changes_nothing(here, space):
    top = f"{here}/{space}/guarded"
    os.mkdir(top)
    for name in "counter", "other":
        put(f"{top}/{name}", name.encode())
    for command in ("/bin/echo 1 >counter", "/bin/echo 1 >>counter", "dd if=/dev/null of=counter conv=fsync",
                   
                    "truncate -s 1 counter", "mv other counter", "rm counter",
                    "chmod 600 counter", "mkdir new", "touch new", "ln -s counter new",
                    "setfattr -n user.a -v 1 counter",
                    f"echo 'guarded/n 1' >{here}/ctl/bump",
                    f"echo event >>{here}/events/guarded"):
        with holding_lock(here):
            end_session(here)
            for attempt in "unaware", "aware":
                r = subprocess.run(["sh", "-c", command], cwd=top, stderr=subprocess.PIPE)
                assert r.returncode, f"{command} succeeded ({attempt})"
        assert here.stored(space, "guarded/counter") == b"counter"
        assert here.stored(space, "guarded/other") == b"other"
        assert sorted(os.listdir(top)) == ["counter", "other"]
        assert os.listxattr(f"{top}/counter") == []
        assert os.stat(f"{top}/counter").st_mode & 0o777 != 0o600
    assert here.stored("keys", "guarded/n") is None
    put(f"{top}/counter", b"released")
    assert here.stored(space, "guarded/counter") == b"released"


def test_buffered_write_is_not_committed_after_the_loss(here):
    put(f"{here}/blobs/buffered", b"old")
    with contextlib.suppress(OSError), holding_lock(here):
        fd = os.open(f"{here}/blobs/buffered", os.O_WRONLY)
        os.write(fd, b"new")
        end_session(here)
    fails(errno.ENOLCK, os.close, fd)
    assert here.stored("blobs", "buffered") == b"old"
    assert cat(f"{here}/blobs/buffered") == b"old"


def test_pending_truncation_is_not_stored_after_the_loss(here, space):
    put(f"{here}/{space}/pending", b"old")
    with holding_lock(here):
        fd = os.open(f"{here}/{space}/pending", os.O_WRONLY | os.O_TRUNC)
        end_session(here)
        os.close(fd)
    assert b"TALLY_ESESSION" in cat(f"{here}/ctl/last_error")
    assert cat(f"{here}/{space}/pending") == b"old"
    assert here.stored(space, "pending") == b"old"


def test_pending_truncation_does_not_outlive_the_lost_lock(here, space):
    put(f"{here}/{space}/late", b"old")
    with contextlib.suppress(OSError), holding_lock(here):
        fd = os.open(f"{here}/{space}/late", os.O_WRONLY | os.O_TRUNC)
        end_session(here)
    outcome(os.close, fd)
    assert cat(f"{here}/{space}/late") == here.stored(space, "late") == b"old"
    with holding_lock(here):
        fd = os.open(f"{here}/{space}/late", os.O_WRONLY | os.O_TRUNC)
    os.close(fd)
    assert cat(f"{here}/{space}/late") == here.stored(space, "late") == b""


def test_refused_write_leaves_the_old_content(here, space):
    """The lock does not cover the open or the close, as if it belonged to another job."""
    put(f"{here}/{space}/refused", b"old")
    fd = os.open(f"{here}/{space}/refused", os.O_WRONLY | os.O_TRUNC)
    with holding_lock(here):
        end_session(here)
        fails(errno.ENOLCK, os.mkdir, f"{here}/keys/notices-the-loss")
        fails(errno.ENOLCK, os.write, fd, b"new")
    outcome(os.close, fd)
    assert cat(f"{here}/{space}/refused") == here.stored(space, "refused") == b"old"


def test_refused_write_leaves_other_descriptors_alone(here, space):
    path = f"{here}/{space}/shared"
    put(path, b"old")
    with opened(path, APPEND) as refused, opened(path, os.O_WRONLY | os.O_TRUNC) as other:
        with holding_lock(here):
            end_session(here)
            fails(errno.ENOLCK, os.mkdir, f"{here}/keys/notices-the-loss")
            fails(errno.ENOLCK, os.write, refused, b"refused")
        os.write(other, b"new")
    assert here.stored(space, "shared") == b"new"


def test_conversion_reports_a_loss_that_it_discovers(here):
    with holding_lock(here) as fd:
        fcntl.flock(fd, fcntl.LOCK_SH)
        end_session(here)
        fails(errno.ENOLCK, fcntl.flock, fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_unterminated_line_does_not_outlive_the_lost_lock(here):
    here.node.tally("publish", "--create", "half", "")
    for path, line, endings in [("ctl/bump", b"half 1".rjust(4096), [True]),
                                ("events/half", b"event".rjust(4096), [False, True])]:
        for ends_line in endings:
            with contextlib.suppress(OSError), holding_lock(here):
                fd = os.open(f"{here}/{path}", os.O_WRONLY)
                os.write(fd, line)
                end_session(here)
            if ends_line:
                fails(errno.ENOLCK, os.write, fd, b"\n")
                with contextlib.suppress(OSError):
                    os.close(fd)
            else:
                fails(errno.ENOLCK, os.close, fd)
    assert here.stored("keys", "half") is None
    assert cat(f"{here}/events/half") == b""
    with holding_lock(here):
        fd = os.open(f"{here}/ctl/bump", os.O_WRONLY)
        os.write(fd, b"half 1".rjust(4096))
    os.write(fd, b"\n")
    os.close(fd)
    assert here.stored("keys", "half") == b"1"


def test_fcntl_owner_must_release_all_lost_ranges(here):
    with opened(f"{here}/keys/ranges", os.O_RDWR | os.O_CREAT) as fd:
        for start in 0, 20:
            fcntl.lockf(fd, fcntl.LOCK_EX, 10, start)
        with holding_lock(here):
            end_session(here)
        for start in 0, 20:
            fails(errno.ENOLCK, fcntl.lockf, fd, fcntl.LOCK_EX, 1, 50)
            fcntl.lockf(fd, fcntl.LOCK_UN, 10, start)
        fcntl.lockf(fd, fcntl.LOCK_EX, 1, 50)
        os.write(fd, b"x")


@pytest.mark.root
def test_lost_lock_of_a_user_does_not_affect_other_users(here):
    os.close(os.open(f"{here}/keys/lock", os.O_CREAT))
    os.chmod(f"{here}/keys/lock", 0o666)
    put(f"{here}/keys/users", b"old")
    os.chmod(f"{here}/keys/users", 0o666)

    def write_as(uid):
        os.seteuid(uid)
        try:
            put(f"{here}/keys/users", b"%d" % uid)
        finally:
            os.seteuid(0)

    os.seteuid(1001)
    with holding_lock(here):
        os.seteuid(0)
        end_session(here)
        fails(errno.ENOLCK, write_as, 1001)
        write_as(1002)
        write_as(0)
    with holding_lock(here):  # root's command may change to any user
        end_session(here)
        fails(errno.ENOLCK, write_as, 1002)
    assert here.stored("keys", "users") == b"0"


def test_waiter_outlasts_the_session(here):
    def waiter():
        with opened(f"{here}/keys/lock", os.O_RDWR) as fd:
            fcntl.flock(fd, fcntl.LOCK_EX)
            fcntl.flock(fd, fcntl.LOCK_UN)

    with holding_lock(here):
        pid = fork(waiter)
        wait_for(lambda: here.locks("lock", granted=False), "the waiter")
        end_session(here)
        join(pid)
    here.node.tally("lock", "-n", "lock", "--", "true")


def start_holding_back(sandbox, node, text, *options):
    """Return a mount, and a file that holds back its requests with this text while it exists."""
    hold = sandbox.dir / "hold"
    proxy = start_proxy(sandbox, node, PROXY_HOLD=hold, PROXY_HOLD_TEXT=text)
    return Mount(sandbox, node, "proxied", *options, url=proxy).start(), hold


@pytest.mark.parametrize("cause, unlocks", [("doubt", True), ("expiry", True), ("expiry", False),
                                            ("revocation", False)])
def test_waiting_write_fails_only_while_a_lost_lock_covers_it(sandbox, node, cause, unlocks):
    mount, hold = start_holding_back(sandbox, node, "delayed", "lease=300", "timeout=4")

    def append(name):
        with opened(f"{mount}/keys/{name}", APPEND) as fd:
            os.write(fd, b"delayed")

    for name in "abandoned", "awaited":
        put(f"{mount}/keys/{name}", b"old ")
    hold.touch()
    with holding_lock(mount) as lock:
        if cause == "doubt":  # the unlock cancels both writes, but only one was given up
            fails(errno.ETIMEDOUT, append, "abandoned")
            put(f"{mount}/keys/other", b"this ends the apparent outage")
            hold.write_text("")
        elif cause == "expiry":
            end_session(mount)
        else:
            node.tally("lock", "release", "lock", "--yes")
        writer = fork(append, "awaited") if unlocks else fork(fails, errno.ENOLCK, append, "awaited")
        wait_for(hold.read_text, "the write")
        if unlocks:
            fcntl.flock(lock, fcntl.LOCK_UN)
        hold.unlink()
        join(writer)
    assert mount.stored("keys", "awaited") == (b"old delayed" if unlocks else b"old ")
    assert mount.stored("keys", "abandoned") == b"old "


@pytest.mark.parametrize("take", [fcntl.flock, fcntl.lockf])
@pytest.mark.parametrize("ending", ["unlock", "close", "share"])
def test_a_write_in_doubt_cannot_reach_the_next_holder(sandbox, node, take, ending):
    """A proxy delivers it late, while another lock keeps the mount's session open."""
    def proposals():
        return sum(node.metric(f'tally_txn_total{{result="{r}"}}') for r in ("committed", "aborted"))

    mount, hold = start_holding_back(sandbox, node, "delayed", "lease=300", "timeout=1")
    put(data := f"{mount}/keys/data", b"old")
    with holding_lock(mount):
        lock = os.open(f"{mount}/keys/guard", os.O_RDWR | os.O_CREAT)
        take(lock, fcntl.LOCK_EX)
        hold.touch()
        fails(errno.ETIMEDOUT, put, data, b"delayed", APPEND)
        if ending == "close":
            os.close(lock)
        else:
            take(lock, fcntl.LOCK_UN if ending == "unlock" else fcntl.LOCK_SH)
        node.tally("lock", "--shared", "guard", "true")
        before = proposals()
        hold.unlink()
        wait_for(lambda: proposals() > before, "the delivery")
        assert mount.stored("keys", "data") == b"old"
        put(data, b"the session still works")


def test_slow_requests_do_not_prevent_renewals(sandbox, node):
    mount, hold = start_holding_back(sandbox, node, "delayed", "lease=3")
    with holding_lock(mount), contextlib.ExitStack() as files:
        fds = [files.enter_context(opened(f"{mount}/keys/{n}", APPEND)) for n in range(50)]
        for fd in fds:
            os.fsync(fd)
        hold.touch()
        with concurrent.futures.ThreadPoolExecutor(len(fds)) as pool:
            writes = [pool.submit(os.write, fd, b"delayed") for fd in fds]
            node.tally("lock", "--wait", "7", "lock", "--", "true", status=1)
            hold.unlink()
        assert [write.result() for write in writes] == [len(b"delayed")] * len(fds)
    assert {mount.stored("keys", str(n)) for n in range(len(fds))} == {b"delayed"}


def test_outage_longer_than_the_lease_loses_no_lock(sandbox, node):
    mount = Mount(sandbox, node, "short", "lease=2").start()
    fd = os.open(f"{mount}/keys/outage", APPEND)
    fcntl.flock(fd, fcntl.LOCK_EX)
    node.kill()
    mount.wait_for_log("cannot renew the lock lease")
    fails(errno.ENOLCK, os.write, fd, b"during")
    node.start()  # a new leader restarts the lease
    mount.wait_for_log("no lock was lost|lock lost")
    # On an overloaded machine, the new lease can expire before it is renewed.
    if "no lock was lost" in mount.log():
        wait_for(lambda: outcome(os.write, fd, b"after") == 5, "a write")
        node.tally("lock", "-n", "outage", "--", "true", status=1)
        assert cat(f"{mount}/keys/outage") == b"after"
    else:
        fails(errno.ENOLCK, os.write, fd, b"after")
