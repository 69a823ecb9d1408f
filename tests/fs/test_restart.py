# SPDX-License-Identifier: Apache-2.0
"""The daemon is restarted under open files and running operations. While it is down, every
call has a deadline and fails with the right errno."""
import errno
import json
import multiprocessing
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import run, wait_for
from tallytest.files import (APPEND, CREATE, NOBODY, assert_same, become, cat, fails, fork, get,
                             is_running, join, outcome, put, wait_for_content)
from tallytest.mount import CHUNK, Mount, start_proxy, without_waiting


def restart(node):
    node.kill()
    node.start()


def bump(fd):
    os.write(fd, b"n 1\n")
    return json.loads(os.read(fd, 4096))["data"]


def test_open_files_survive_a_restart(mount):
    content = os.urandom(200000)
    put(f"{mount}/keys/r", b"before")
    reader, writer = os.open(f"{mount}/keys/r", os.O_RDONLY), os.open(f"{mount}/keys/w", CREATE)
    command = os.open(f"{mount}/ctl/bump", os.O_RDWR)
    os.write(writer, content)
    restart(mount.node)
    assert os.read(reader, 99) == b"before"
    os.write(writer, b"end")
    os.close(writer)
    assert_same(cat(f"{mount}/keys/w"), content + b"end")
    assert bump(command) == "1"
    restart(mount.node)
    assert bump(command) == "2"


def test_restarts_under_load_fail_nothing_and_repeat_nothing(mount):
    def work(me):
        done = 0
        while not stop.is_set():
            put(f"{mount}/ctl/bump", f"count-{me} 1\n".encode(), os.O_WRONLY)
            done += 1
            put(f"{mount}/keys/own-{me}", b"%d" % done)
            assert int(get(f"{mount}/keys/own-{me}")) == done
            put(f"{mount}/keys/log-{me}", b"%d\n" % done, APPEND)
        assert int(get(f"{mount}/keys/count-{me}")) == done
        assert list(map(int, get(f"{mount}/keys/log-{me}").split())) == list(range(1, done + 1))

    def count():
        return int(mount.stored("keys", "count-a") or 0)

    stop = multiprocessing.Event()
    for me in "abcd":
        put(f"{mount}/keys/count-{me}", b"0")
        put(f"{mount}/keys/log-{me}", b"")
    workers = [fork(work, me) for me in "abcd"]
    for _ in range(10):
        last = count()
        wait_for(lambda: count() > last or not is_running(workers[0]), "progress")
        restart(mount.node)
    stop.set()
    join(*workers)


# --- A long outage

def begin_outage(mount):
    put(f"{mount}/keys/value", b"old")
    os.mkdir(f"{mount}/keys/dir")
    get(f"{mount}/status.json")
    fd = os.open(f"{mount}/keys/value", os.O_RDONLY)
    mount.wait_until_caching().node.kill()
    wait_for(lambda: not mount.is_caching(), "the loss of the feed")
    return fd


def test_calls_that_need_no_daemon_do_not_wait(mount):
    fd = begin_outage(mount)
    os.chdir(mount)
    for _ in range(4):
        fork(outcome, get, "keys/value")  # these wait meanwhile
    for command in ["stat . keys README ctl", "df .", "mountpoint -q .", "cat README",
                    "cat ctl/cas", "ls -l", "ls . cluster metrics ctl"]:
        with without_waiting():
            run(*command.split())
    with without_waiting():
        for name in os.listdir():
            assert os.listxattr(name, follow_symlinks=False) == []  # as a newer ls -l does
        assert b"unreachable" in cat("cluster/health")
    assert os.read(fd, 99) == b"old"
    mount.node.start()  # release the waiting readers


def test_upload_to_a_hung_daemon_fails_like_any_call_and_does_not_delay_umount(sandbox, node):
    def upload():
        os.write(fd, os.urandom(3 * CHUNK))
        os.fsync(fd)

    node.tally("blob", "put", "app/old", sandbox.write("old", "old"))
    mount = Mount(sandbox, node, "mount", "subdir=blobs/app").start()
    fd = os.open(f"{mount}/new", CREATE)
    with node.paused():
        began = time.monotonic()
        assert outcome(upload) in ("EROFS", "ETIMEDOUT")
        assert time.monotonic() - began < 50  # a chunk's own deadline is 60 s
        with without_waiting():
            outcome(os.close, fd)
            mount.stop()


@pytest.mark.parametrize("during_poll", [False, True])
@pytest.mark.parametrize("options, command, directory", [
    (["subdir=keys/app"], "df . .", ""), ([], "ls -l . metrics", "keys/app")])
def test_the_root_does_not_wait_for_a_hung_node(sandbox, node, options, command, directory,
                                                during_poll):
    """A node that has answered another request during a poll is taken to be only slow."""
    node.tally("set", "app/key", "1")
    hold = sandbox.write("hold", "")
    url = during_poll and start_proxy(sandbox, node, PROXY_HOLD=hold, PROXY_HOLD_TEXT="/status")
    mount = Mount(sandbox, node, "mount", *options, "cache=none", url=url).start()
    os.chdir(mount)
    app = mount.path / directory
    if during_poll:
        wait_for(hold.read_text, "the poll")
        get(app / "key")
    with node.paused(), without_waiting():
        run(*command.split())
    hold.unlink()
    node.tally("chmod", "750", "app")
    wait_for(lambda: os.stat(app).st_mode & 0o777 == 0o750, "current attributes")


@pytest.mark.root
def test_another_user_does_not_wait_for_acls(sandbox, node):
    def examine():
        become(NOBODY)
        run("df", mount)
        for name in "keys", "blobs", "cache":  # as ls -l does
            fails(errno.ENOTSUP, os.getxattr, f"{mount}/{name}", "system.posix_acl_access")

    mount = Mount(sandbox, node, "mount", "allow_other").start()
    with node.paused(), without_waiting():
        join(fork(examine))


def test_calls_fail_at_their_deadline_and_then_at_once_until_the_daemon_returns(mount):
    begin_outage(mount)
    os.chdir(mount)
    began = time.monotonic()
    join(fork(fails, errno.EAGAIN, os.stat, "keys/value"),
         fork(pytest.raises, OSError, put, "keys/new", b"v"),
         fork(fails, errno.EROFS, put, "ctl/bump", b"n 1\n"))
    assert time.monotonic() - began < 60
    for code, *call in [(errno.EAGAIN, get, "keys/value"), (errno.EAGAIN, os.listdir, "keys"),
                        (errno.EROFS, put, "ctl/bump", b"n 1\n")]:
        with without_waiting():
            fails(code, *call)
    assert b"TALLY_" in get("ctl/last_error")
    with ThreadPoolExecutor(100) as pool:
        for _ in range(100):
            pool.submit(get, "keys/value")
        for command in ["ls", "-l"], ["df", "."], ["stat", "."]:
            with without_waiting():
                run(*command)
    mount.node.start()
    wait_for_content("keys/value", b"old")
    assert not os.path.exists("keys/new")
    put("keys/value", b"again")
    assert cat("keys/value") == b"again" and cat("cluster/health") == b"ok\n"


# --- The end of tallyfs

def test_sigterm_keeps_the_data_of_open_files_and_unmounts(mount):
    content = os.urandom(200000)
    fd = os.open(f"{mount}/keys/last", CREATE)
    os.write(fd, content)
    os.write(fd, content)
    mount.process.terminate()
    assert mount.wait() == 0 and not mount.is_mounted()
    outcome(os.close, fd)
    wait_for_content(f"{mount.start()}/keys/last", content * 2)


def test_sigterm_after_the_unmount_is_no_crash(mount):
    for _ in range(10):
        run("fusermount3", "-uz", mount)
        while mount.process.poll() is None:
            mount.process.terminate()
        assert mount.wait() == 0 and "crashed" not in mount.log()
        mount.start()


def test_mounting_over_a_dead_mount_explains_how_to_clean_up(mount):
    put(f"{mount}/keys/value", b"kept")
    mount.kill()
    assert "fusermount3 -uz" in run("tallyfs", "-f", mount.source, mount, status=1).err
    run("fusermount3", "-uz", mount)
    wait_for_content(f"{mount.start()}/keys/value", b"kept")
