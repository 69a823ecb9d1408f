# SPDX-License-Identifier: Apache-2.0
"""fencing.py MOUNT: see fencing.sh."""
import contextlib
import errno
import fcntl
import json
import os
import subprocess
import sys

from helpers import equal, fails, get, join, opened, put, run_tests, spawn, stored, tally, wait
from sock import Connection

mount = sys.argv[1]
LOCK = f"{mount}/keys/lock"


def ask(method, target, body=None):
    status, text, _ = Connection(os.environ["TALLY_SOCKET"]).ask(
        method, target, body and json.dumps(body))
    equal(status, 200)
    return json.loads(text)


def end_session():
    """End the session that holds keys/lock, as the expiry of its lease does."""
    session = ask("GET", "lock?key=lock")["locks"][0]["session"]
    ask("POST", "lock/release", {"session": session})


@contextlib.contextmanager
def holding_lock():
    with opened(LOCK, os.O_RDWR | os.O_CREAT, 0o666) as fd:
        fcntl.flock(fd, fcntl.LOCK_EX)
        try:
            yield fd
        finally:
            fcntl.flock(fd, fcntl.LOCK_UN)


def test_write_through_the_locked_descriptor(space):
    for lock in fcntl.flock, fcntl.lockf:
        put(f"{mount}/{space}/own", b"old")
        fd = os.open(f"{mount}/{space}/own", os.O_RDWR)
        lock(fd, fcntl.LOCK_EX)
        with holding_lock():
            end_session()
        fails(errno.ENOLCK, lambda: (os.pwrite(fd, b"new", 0), os.fsync(fd)))
        fails(errno.ENOLCK, os.pread, fd, 3, 0)
        with contextlib.suppress(OSError):
            lock(fd, fcntl.LOCK_UN)
        equal(stored(space, "own"), b"old")
        lock(fd, fcntl.LOCK_EX)
        os.pwrite(fd, b"new", 0)
        os.close(fd)
        equal(stored(space, "own"), b"new")


def test_changes_by_a_command_under_the_lock(space):
    top = f"{mount}/{space}/guarded"
    os.mkdir(top)
    for name in "counter", "other":
        put(f"{top}/{name}", name.encode())
    for command in ("/bin/echo 1 >counter", "/bin/echo 1 >>counter", "cp /dev/null counter",
                    "truncate -s 1 counter", "mv other counter", "rm counter",
                    "chmod 600 counter", "mkdir new", "touch new", "ln -s counter new",
                    "setfattr -n user.a -v 1 counter",
                    f"echo 'guarded/n 1' >{mount}/ctl/bump",
                    f"echo event >>{mount}/events/guarded"):
        with holding_lock():
            end_session()
            for attempt in "unaware", "aware":
                r = subprocess.run(["sh", "-c", command], cwd=top, stderr=subprocess.PIPE)
                assert r.returncode, f"{command} succeeded ({attempt})"
        equal(stored(space, "guarded/counter"), b"counter")
        equal(stored(space, "guarded/other"), b"other")
        equal(sorted(os.listdir(top)), ["counter", "other"])
        equal(os.listxattr(f"{top}/counter"), [])
        assert os.stat(f"{top}/counter").st_mode & 0o777 != 0o600
    equal(stored("keys", "guarded/n"), None)
    put(f"{top}/counter", b"released")
    equal(stored(space, "guarded/counter"), b"released")


def test_buffered_write_is_not_committed_after_the_loss():
    put(f"{mount}/blobs/buffered", b"old")
    with contextlib.suppress(OSError), holding_lock():
        fd = os.open(f"{mount}/blobs/buffered", os.O_WRONLY)
        os.write(fd, b"new")
        end_session()
    fails(errno.ENOLCK, os.close, fd)
    equal(stored("blobs", "buffered"), b"old")
    equal(get(f"{mount}/blobs/buffered"), b"old")


def test_pending_truncation_is_not_stored_after_the_loss(space):
    put(f"{mount}/{space}/pending", b"old")
    with holding_lock():
        fd = os.open(f"{mount}/{space}/pending", os.O_WRONLY | os.O_TRUNC)
        end_session()
        fails(errno.ENOLCK, os.close, fd)
    equal(get(f"{mount}/{space}/pending"), b"old")
    equal(stored(space, "pending"), b"old")


def test_pending_truncation_does_not_outlive_the_lost_lock(space):
    put(f"{mount}/{space}/late", b"old")
    with contextlib.suppress(OSError), holding_lock():
        fd = os.open(f"{mount}/{space}/late", os.O_WRONLY | os.O_TRUNC)
        end_session()
    fails(errno.ENOLCK, os.close, fd)
    equal(stored(space, "late"), b"old")
    with holding_lock():
        fd = os.open(f"{mount}/{space}/late", os.O_WRONLY | os.O_TRUNC)
    os.close(fd)
    equal(stored(space, "late"), b"")


def test_unterminated_line_does_not_outlive_the_lost_lock():
    tally("publish", "--create", "half", "")
    for path, line in ("ctl/bump", b"half 1"), ("events/half", b"event"):
        for ends_line in False, True:
            with contextlib.suppress(OSError), holding_lock():
                fd = os.open(f"{mount}/{path}", os.O_WRONLY)
                os.write(fd, line)
                end_session()
            if ends_line:
                fails(errno.ENOLCK, os.write, fd, b"\n")
                with contextlib.suppress(OSError):
                    os.close(fd)
            else:
                fails(errno.ENOLCK, os.close, fd)
    equal(stored("keys", "half"), None)
    equal(get(f"{mount}/events/half"), b"")
    with holding_lock():
        fd = os.open(f"{mount}/ctl/bump", os.O_WRONLY)
        os.write(fd, b"half 1")
    os.close(fd)
    equal(stored("keys", "half"), b"1")


def test_fcntl_owner_must_release_all_lost_ranges():
    with opened(f"{mount}/keys/ranges", os.O_RDWR | os.O_CREAT) as fd:
        for start in 0, 20:
            fcntl.lockf(fd, fcntl.LOCK_EX, 10, start)
        with holding_lock():
            end_session()
        for start in 0, 20:
            fails(errno.ENOLCK, fcntl.lockf, fd, fcntl.LOCK_EX, 1, 50)
            fcntl.lockf(fd, fcntl.LOCK_UN, 10, start)
        fcntl.lockf(fd, fcntl.LOCK_EX, 1, 50)
        os.write(fd, b"x")


def test_lost_lock_of_a_user_does_not_affect_other_users():
    if os.getuid():
        return
    os.close(os.open(LOCK, os.O_CREAT))
    os.chmod(LOCK, 0o666)
    put(f"{mount}/keys/users", b"old")
    os.chmod(f"{mount}/keys/users", 0o666)

    def write_as(uid):
        os.seteuid(uid)
        try:
            put(f"{mount}/keys/users", b"%d" % uid)
        finally:
            os.seteuid(0)

    os.seteuid(1001)
    with holding_lock():
        os.seteuid(0)
        end_session()
        fails(errno.ENOLCK, write_as, 1001)
        write_as(1002)
        write_as(0)
    with holding_lock():  # root's command may change to any user
        end_session()
        fails(errno.ENOLCK, write_as, 1002)
    equal(stored("keys", "users"), b"0")


def test_waiter_fails_when_the_session_ends():
    def waiter():
        with opened(LOCK, os.O_RDWR) as fd:
            fails(errno.ENOLCK, fcntl.flock, fd, fcntl.LOCK_EX)

    with holding_lock():
        pid = spawn(waiter)
        wait("the waiter", lambda: len(ask("GET", "lock?key=lock")["locks"]) == 2)
        end_session()
        join(pid)
    tally("lock", "-n", "lock", "--", "true")


run_tests(globals(), "keys", "blobs")
