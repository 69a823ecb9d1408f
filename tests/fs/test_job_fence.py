# SPDX-License-Identifier: Apache-2.0
"""Once a job of `tally lock` has lost its lock, it can change nothing through a mount."""
import contextlib
import errno
import fcntl
import os
import select
import subprocess
import sys

import pytest

from tallytest import DEADLINE_S, require, run, wait_for
from tallytest.files import NOBODY, cat, fails, fork, join, opened, put
from tallytest.mount import Mount, start_proxy

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

RELEASE = """curl -sfo /dev/null --unix-socket $TALLY_SOCKET -XPOST \\
    http://tally/db/api/v1/lock/release?session="""
LOSE = RELEASE + "${TALLY_FENCE%%:*}"


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "here", "lease=300", "allow_other").start()


def job(mount, script, status, wrapper=()):
    """The lease is so long that only the cluster knows of a loss."""
    require("curl")
    return run(*wrapper, "tally", "lock", "--lease", 300, "job", "--", "sh", "-c", script,
               env={**mount.node.remote_env(), "TALLY_SOCKET": mount.node.socket}, status=status)


@contextlib.contextmanager
def unrelated_flock(mount, is_held=True):
    with opened(f"{mount}/keys/unrelated", os.O_RDONLY | os.O_CREAT) as fd:
        if is_held:
            fcntl.flock(fd, fcntl.LOCK_EX)
        yield


@pytest.mark.parametrize("has_flock", [False, True])
def test_a_lost_job_changes_nothing(here, space, has_flock):
    name = f"fenced{has_flock}"
    path = f"{here}/{space}/{name}"
    put(path, b"next")
    with unrelated_flock(here, has_flock):
        result = job(here, f"""
            exec 3>{path}
            {LOSE}
            exec 3>&-
            echo stale >{path}; echo stale >>{path}; truncate -s 1 {path}
            (flock 4; echo stale >&4) 4>>{path}
            mv {path} {path}2; rm {path}; echo stale >{path}2
            echo 'n 1' >{here}/ctl/bump && echo bumped
            echo stale >>{here}/events/fenced && echo published
            setsid -w sh -c 'echo stale >{path}3'; true""", 4)
        assert result.out == "" and "No locks available" in result.err
        assert [here.stored(space, f"{name}{n}") for n in ("", 2, 3)] == [b"next", None, None]
        job(here, f"echo 2 >>{path}", 0)
    assert here.stored(space, name) == cat(path) == b"next2\n"


def test_a_job_does_not_hide_the_loss_of_a_flock(here, space):
    put(f"{here}/{space}/either", b"next")
    with unrelated_flock(here):
        session = here.locks("unrelated", granted=True)[0]["session"]
        job(here, f"{RELEASE}{session}; /bin/echo stale >{here}/{space}/either", 1)
    assert here.stored(space, "either") == b"next"


def test_a_write_does_not_outlast_an_outage(sandbox, node):
    """The proxy is the host's link. The mount's own lease survives the outage."""
    hold = sandbox.dir / "hold"
    proxy = start_proxy(sandbox, node, PROXY_HOLD=hold, PROXY_HOLD_TEXT="POST")
    node.tally("tenant", "create", "shop")
    key = sandbox.write("key", node.create_key("-t", "shop"))
    mount = Mount(sandbox, node, "mount", f"keyfile={key}", url=proxy).start()
    job(mount, f"echo of another tenant >{mount}/keys/n", 0)
    with unrelated_flock(mount), node.client(tenant="shop") as client:
        holder = sandbox.spawn(
            "tally", "-u", proxy, "-k", key, "lock", "--lease", 2, "job", "--", "sh", "-c",
            f"exec >{mount}/keys/n; : 3>{hold}; echo stale", log="job")
        wait_for(hold.exists, "the outage")
        wait_for(lambda: not client.get("lock?key=job")["locks"], "the lease to expire")
        client.post("set?key=n&value=next")
        hold.unlink()
        assert holder.wait(DEADLINE_S) == 4
        assert cat(f"{mount}/keys/n") == b"next"
        assert client.get("get?key=n")["data"] == "next"


@pytest.mark.parametrize("wrapper, writer", [
    pytest.param("", f"{sys.executable} -Sc 'import sys, threading; threading.Thread("
                 "target=open(sys.argv[1], \"ab\", 0).write, args=[b\"x\"]).start()'", id="thread"),
    pytest.param("", "runuser -u nobody -- tee", id="runuser", marks=needs_root),
    pytest.param("unshare -pf", "tee", id="container", marks=needs_root),
    pytest.param("", "timeout 60 tee", id="timeout"),
    pytest.param("", "setsid -w tee", id="setsid"),
    pytest.param("", "setsid -w setsid -f sh -c 'exec tee $0'", id="orphan"),
    pytest.param("", "setsid -w runuser -u nobody -- tee", id="su", marks=needs_root),
    pytest.param("tally lock outer --", "tee", id="nested")])
def test_every_descendant_is_fenced(here, wrapper, writer):
    path = f"{here}/keys/member"
    put(path, b"next")
    os.chmod(path, 0o666)
    result = job(here, f"{LOSE}; echo stale | {writer} {path} | cat; true", 4, wrapper.split())
    assert "No locks available" in result.err
    assert here.stored("keys", "member") == b"next"


def test_a_mount_with_a_confined_key_is_fenced(sandbox, node):
    node.api.post("fs/mkdir", {"path": "app", "uid": 1234, "gid": 1234})
    key = sandbox.write("key", node.create_key("--prefix", "app/", "--owner", "1234:1234"))
    mount = Mount(sandbox, node, "mount", f"keyfile={key}").start()
    job(mount, f"cd {mount}/keys/app; echo held >n; {LOSE}; echo stale >n; true", 4)
    assert mount.stored("keys", "app/n") == b"held\n"


@pytest.mark.parametrize("data", [b"", b"stale"])
def test_what_a_killed_job_left_open_stays_fenced(here, data):
    name = "blobs" if data else "keys", "left"
    path = os.path.join(here, *name)
    put(path, b"next")

    def leave_open():
        parents_group = os.getpgrp()
        os.setpgrp()
        os.getxattr(here, "system.tally.begin.1.default")
        fd = os.open(path, os.O_WRONLY | (0 if data else os.O_TRUNC))
        os.write(fd, data)
        os.setpgid(0, parents_group)
        put(f"{here}/keys/notices", b"that the group is empty")

    join(fork(leave_open))
    assert cat(path) == here.stored(*name) == b"next"


@pytest.mark.parametrize("old", [None, b"old"])
def test_the_end_of_a_job_stores_the_truncation_that_it_left_open(here, space, old, tmp_path):
    name = f"left-open-{bool(old)}"
    if old:
        put(f"{here}/{space}/{name}", old)
    os.mkfifo(tmp_path / "fifo")
    with opened(tmp_path / "fifo", os.O_RDWR):  # the daemon ends when this is closed
        run("tally", "lock", "job", "--", "sh", "-c",
            f"setsid -f cat <{tmp_path}/fifo >{here}/{space}/{name} 2>&1",
            env=here.node.remote_env())
        assert here.stored(space, name) == b""


@pytest.mark.parametrize("before, after, status", [
    ("exec >>blobs/a; echo 1; printf %1024s", "exec >&-", 4),
    ("exec 3>blobs/a", "exec 3>&-", 4),
    ("exec 3>keys/a", "exec 3>&-", 4),
    ("exec 3>keys/a", "echo 1 >&3", 4),
    ("exec >events/a; printf '1\\n2'", "exec >&-", 4),
    ("exec 3>>keys/a", "echo 1 >&3", 0),  # only the write fails, and its caller knows
], ids=["buffer", "empty blob", "empty value", "replacement", "event", "append"])
def test_a_job_fails_if_its_change_is_discarded(sandbox, node, before, after, status):
    """The mount's key is revoked meanwhile. Only built-in commands run, since each process that
    ends would commit the buffer."""
    key = sandbox.write("key", node.create_key())
    mount = Mount(sandbox, node, "mount", f"keyfile={key}", url=node.url()).start()
    for space in "keys", "blobs":
        put(f"{mount}/{space}/a", b"old")
    os.mkfifo(fifo := sandbox.dir / "fifo")
    script = f"cd {mount}; {before}; read _ <{fifo}; {after}; true"
    process = sandbox.spawn("tally", "lock", "job", "--", "sh", "-c", script, env=node.remote_env(),
                            stderr=subprocess.PIPE)
    with open(fifo, "w"):
        node.tally("key", "revoke", "test")
    error = process.communicate()[1]
    assert process.returncode == status, error
    assert (b"could not store a change" in error) == bool(status)


def test_a_descriptor_and_a_daemon_outlive_a_job(here, space):
    path = f"{here}/{space}/outlives"
    run("sh", "-ec", f"""
        {{ echo 1; tally lock job echo 2; echo 3; }} >>{path}
        tally lock job -- sh -c 'exec 3>{path}2; setsid -w setsid -f sh -c "
            tally lock job true; echo 4 >&3"' | cat""", env=here.node.remote_env())
    assert here.stored(space, "outlives") == b"1\n2\n3\n"
    wait_for(lambda: here.stored(space, "outlives2") == b"4\n", "the daemon's write")


def test_a_daemon_keeps_writing_while_its_job_ends(here, space):
    daemon = 'i=0; while [ $((i += 1)) -le 300 ]; do echo $i || exit; done; echo done'
    for n in range(5):
        path = f"{here}/{space}/daemon{n}"
        run("sh", "-ec", f"""tally lock job -- sh -c 'setsid -w setsid -f sh -c "$0" 2>&1 >>{path}
                             until [ -s {path} ]; do :; done' "$0" | cat""", daemon,
            env=here.node.remote_env())
        assert cat(path).split() == [b"%d" % i for i in range(1, 301)] + [b"done"]


@needs_root
def test_a_user_cannot_disturb_the_job_of_another(here):
    path = f"{here}/blobs/half"
    put(path, b"old")
    session = here.node.api.post("lock/open", {"ttl": 300})["session"]

    def interfere():
        os.setpgrp()
        os.getxattr(here, f"system.tally.begin.{session}.default")
        with opened(path, os.O_WRONLY) as fd:
            os.write(fd, b"new")
            os.seteuid(NOBODY)
            os.getxattr(here, f"system.tally.end.{session}.default")
            for bogus in range(1, 1100):  # more than the mount retains
                os.getxattr(here, f"system.tally.begin.{bogus}.default")
            os.seteuid(0)
            assert here.stored("blobs", "half") == b"old"
        put(path, b"held")
        here.node.api.post("lock/release", {"session": session})
        fails(errno.ENOLCK, os.unlink, path)

    join(fork(interfere))


@needs_root
@pytest.mark.parametrize("announcer", [0, NOBODY])
def test_a_job_reports_the_failed_writes_of_its_own_processes_only(here, announcer):
    """Root's job may switch users. But any user can name its session."""
    put(f"{here}/blobs/failing", b"old")
    os.chmod(f"{here}/blobs/failing", 0o666)

    def end_beside_a_failing_write():
        os.setpgrp()
        os.seteuid(announcer)
        os.getxattr(here, "system.tally.begin.2.default")
        os.seteuid(NOBODY)
        fd = os.open(f"{here}/blobs/failing", os.O_WRONLY)
        os.write(fd, b"new")
        os.seteuid(0)
        result = os.getxattr(here, "system.tally.end.2.default")
        assert (result == b"lost:%d" % errno.ENOLCK) == (announcer == 0)
        fails(errno.ENOLCK, os.close, fd)

    join(fork(end_beside_a_failing_write))


@needs_root
@pytest.mark.parametrize("option, warnings", [("rw", 1), ("ro", 0)])
def test_a_mount_that_cannot_see_the_job_is_reported(sandbox, node, option, warnings):
    mount = Mount(sandbox, node, "mount", option, wrapper=["unshare", "-pf"]).start()
    assert job(mount, "true", 0).err.count(f"{mount} are not fenced") == warnings


def test_a_restart_of_the_mount_is_reported(mount):
    assert job(mount, "true", 0).err == ""
    script = f"kill -9 {mount.worker}; until sync {mount}; do sleep 0.1; done"
    assert f"{mount} are not fenced: it has restarted" in job(mount, script, 0).err


@pytest.mark.parametrize("restarts", [True, False])
def test_a_job_fails_if_a_crash_of_the_mount_loses_its_writes(mount, restarts):
    victims = mount.worker if restarts else f"{mount.process.pid} {mount.worker}"
    job(mount, f"""{{ echo stored; printf %1024s; kill -9 {victims}; }} >>{mount}/blobs/log
                   {"until" if restarts else "while"} sync {mount}; do sleep 0.1; done""", 4)
    if not restarts:
        mount.wait()
        run("fusermount3", "-uz", mount)


@needs_root
@pytest.mark.parametrize("is_in_job", [False, True])
@pytest.mark.parametrize("user", [0, NOBODY])
def test_an_unlock_reports_the_lost_job_of_its_own_user_only(here, user, is_in_job):
    """Otherwise any user could make every transaction of another's database fail."""
    put(f"{here}/blobs/refused", b"next")
    os.chmod(f"{here}/blobs/refused", 0o666)

    def unlock_beside_a_lost_job():
        parents_group = os.getpgrp()
        lock = os.open(f"{here}/keys/database", os.O_RDONLY | os.O_CREAT)
        fcntl.flock(lock, fcntl.LOCK_EX)
        os.setpgrp()
        os.seteuid(user)
        os.getxattr(here, "system.tally.begin.1.default")
        fd = os.open(f"{here}/blobs/refused", os.O_WRONLY)
        os.write(fd, b"stale")
        os.seteuid(0)
        if not is_in_job:
            os.setpgid(0, parents_group)
        if user == 0:
            fails(errno.ENOLCK, fcntl.flock, lock, fcntl.LOCK_UN)
        else:
            fcntl.flock(lock, fcntl.LOCK_UN)
        fails(errno.ENOLCK, os.close, fd)

    join(fork(unlock_beside_a_lost_job))
    assert here.stored("blobs", "refused") == b"next"


@needs_root
def test_a_process_that_cannot_be_killed_keeps_the_lock(sandbox, shared_node):
    """Without CAP_KILL, root cannot signal another user's process, as for sudo."""
    holder = sandbox.spawn(
        "setpriv", "--bounding-set=-kill", "tally", "lock", "--lease", 2, "sudo", "--",
        "setsid", "-w", "setpriv", "--reuid=1", "sh", "-c", "echo $$; exec cat",
        env=shared_node.remote_env(), text=True,
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    pid = int(holder.stdout.readline())
    holder.terminate()
    wait_for(lambda: holder.poll() is not None or select.select([holder.stderr], [], [], 0)[0])
    assert "keeping the lock" in holder.stderr.readline()
    shared_node.tally("lock", "-n", "sudo", "true", status=1)
    holder.communicate(timeout=DEADLINE_S)
    assert holder.returncode == 143
    assert run("grep", "-s", "^State:.[^Z]", f"/proc/{pid}/status", status=None).out == ""
