# SPDX-License-Identifier: Apache-2.0
"""The names that the kernel caches, and the barrier of an open. test_commands.py has the model."""
import ctypes
import fcntl
import os
import re
import signal
import struct

import pytest

from tallytest import DEADLINE_S, run, wait_for
from tallytest.files import (
    CREATE,
    NOBODY,
    become,
    fork,
    get,
    join,
    kill,
    opened,
    outcome,
    put,
    thread_states,
)
from tallytest.mount import LINUX, Mount, allow_mounts_by_users, start_confined, start_proxy

SYS_OPENAT2, RESOLVE_CACHED = 437, 0x20
LIBC = ctypes.CDLL(None)
CAN_EXPIRE = LINUX >= (6, 5)


def is_cached(path):
    """Return whether the kernel can resolve a path without a request."""
    how = struct.pack("QQQ", os.O_PATH, 0, RESOLVE_CACHED)
    top, name = re.fullmatch(r"(.*?)/((?:keys|blobs)/.*)", path).groups()
    with opened(top, os.O_PATH) as top_fd:  # another file system may not support that flag
        fd = LIBC.syscall(SYS_OPENAT2, top_fd, name.encode(), how, ctypes.c_size_t(len(how)))
    if fd >= 0:
        os.close(fd)
    return fd >= 0


def borrow(path):
    """Have the kernel cache a path, as far as this kernel does."""
    lent = path if CAN_EXPIRE or os.path.isdir(path) else os.path.dirname(path)
    wait_for(lambda: os.stat(path) and is_cached(lent), f"a loan of {lent}")


def requests(node, *operations):
    return sum(node.metric(f'tally_endpoint_requests_total{{endpoint="{name}"}}', 0)
               for name in operations)


def sync(mount):
    with opened(mount, os.O_RDONLY) as fd:
        os.fsync(fd)


@pytest.fixture
def late(sandbox, node):
    """A mount whose change feed is late."""
    proxy = start_proxy(sandbox, node, PROXY_FEED_DELAY_MS=50)
    return Mount(sandbox, node, "late", "allow_other", url=proxy).start().wait_until_caching()


def test_a_loan_ends(mount, space):
    os.makedirs(f"{mount}/{space}/dir")
    put(f"{mount}/{space}/dir/file", b"1")
    borrow(f"{mount}/{space}/dir/file")
    wait_for(lambda: not is_cached(f"{mount}/{space}/dir"), "the end of the loan")


def test_an_old_kernel_caches_only_directories(sandbox, node):
    mount = Mount(sandbox, node, "mount", wrapper=["env", "TEST_NO_EXPIRY=1"]).start()
    node.tally("set", "dir/file", "1")
    wait_for(lambda: os.stat(f"{mount}/keys/dir/file") and is_cached(f"{mount}/keys/dir"))
    assert not is_cached(f"{mount}/keys/dir/file")


@pytest.mark.root
@pytest.mark.parametrize("wrapper", [[], ["env", "TEST_NO_EXPIRY=1"]], ids=["new", "old"])
def test_a_recall_detaches_no_mount(sandbox, node, wrapper):
    mount = Mount(sandbox, node, "mount", wrapper=wrapper).start().wait_until_caching()
    node.tally("set", "app/dir/hidden", "1")
    node.tally("set", "app/file", "1")
    (sandbox.dir / "local").mkdir()
    for source, name in (sandbox.dir / "local", "dir"), (sandbox.write("file", "local"), "file"):
        run("mount", "--bind", source, f"{mount}/keys/app/{name}")
    changes = [lambda: node.api.post("set", {"key": "app/dir/new", "value": "1"}),
               lambda: node.api.post("set", {"key": "app/file", "value": "2"}),
               mount.crash_worker, lambda: (node.stop(), node.start())]
    for change in changes:
        borrow(f"{mount}/keys/app/dir")
        os.stat(f"{mount}/keys/app/file")
        change()
        wait_for(lambda: outcome(sync, mount) is None, "a barrier")
        assert os.listdir(f"{mount}/keys/app/dir") == []
        assert get(f"{mount}/keys/app/file") == b"local"
    run("umount", f"{mount}/keys/app/dir", f"{mount}/keys/app/file")


@pytest.mark.root
def test_a_reply_that_is_applied_late_does_not_undo_a_recall(mount):
    def starve():
        os.sched_setaffinity(0, {processor})
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        while True:
            pass

    def look_up():
        os.sched_setaffinity(0, {processor})
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        os.kill(os.getpid(), signal.SIGSTOP)
        os.open(path, os.O_PATH)

    path, (processor, *others) = f"{mount}/keys/old", os.sched_getaffinity(0)
    mount.node.tally("mkdir", "old")
    mount.wait_until_caching()
    borrower = fork(look_up)
    os.waitpid(borrower, os.WUNTRACED)
    os.sched_setaffinity(0, others)
    for thread in os.listdir(f"/proc/{mount.worker}/task"):
        os.sched_setaffinity(int(thread), others)
    with opened(path, os.O_PATH) as fd, opened(mount, os.O_RDONLY) as top:
        before = os.fstat(fd).st_ctime_ns
        wait_for(lambda: not is_cached(path), "the end of the loan")
        hog = fork(lambda: (os.kill(os.getpid(), signal.SIGSTOP), starve()))
        os.waitpid(hog, os.WUNTRACED)
        with mount.paused():
            os.kill(borrower, signal.SIGCONT)
            wait_for(lambda: thread_states(borrower) == {"S"}, "the lookup")
            os.kill(hog, signal.SIGCONT)
            wait_for(lambda: os.sched_getscheduler(hog) == os.SCHED_FIFO, "the busy processor")
        wait_for(lambda: thread_states(borrower) != {"S"}, "the reply")
        mount.node.api.post("fs/rename", {"from": "old", "to": "new"})
        wait_for(lambda: os.fstat(fd).st_ctime_ns != before, "the feed")
        kill(hog)
        join(borrower)
        os.fsync(top)
        assert outcome(os.stat, path) == "ENOENT"
    os.sched_setaffinity(0, {processor, *others})


@pytest.mark.parametrize("barrier", [
    lambda top: join(fork(os.listdir, top)), sync, lambda top: os.mkdir(f"{top}/lock"),
    lambda top: put(f"{top}/lock", b"", CREATE | os.O_EXCL),
], ids=["open", "sync", "mkdir", "create"])
def test_a_barrier_is_followed_by_no_old_name_although_the_recall_is_slow(sandbox, mount, barrier):
    mount.node.tally("mkdir", "old")
    dropper = mount.dropper
    sandbox.callback(os.kill, dropper, signal.SIGCONT)
    os.kill(dropper, signal.SIGSTOP)
    borrow(f"{mount}/keys/old")
    mount.node.api.post("fs/rename", {"from": "old", "to": "new"})
    barrier(f"{mount}/keys")
    assert outcome(os.stat, f"{mount}/keys/old") == "ENOENT"


def test_ended_processes_do_not_hold_up_the_recalls_in_another_directory(sandbox, node, mount):
    def change_all(directory, **operation):
        node.api.post("txn", {"then": [{"key": f"{directory}/{n}", **operation}
                                       for n in range(100)]})

    directories = [f"removed{n}" for n in range(10)]
    for directory in "used", *directories:
        change_all(directory, op="set", value="1")
    sync(mount)
    for n in range(30):
        join(fork(os.stat, f"{mount}/keys/used/{n}"))
    for directory in directories:
        assert len(os.listdir(f"{mount}/keys/{directory}")) == 100
        change_all(directory, op="delete")
    barrier = sandbox.spawn("sync", mount)
    assert barrier.wait(DEADLINE_S) == 0
    assert outcome(os.stat, f"{mount}/keys/removed9/0") == "ENOENT"


def create_files_in_parallel(top):
    join(*(fork(put, f"{top}/new{n}", b"1") for n in range(6)))


def make_directories_in_parallel(top):
    join(*(fork(os.mkdir, f"{top}/new{n}") for n in range(6)))


def run_a_program(top):
    """The shell looks it up, and then waits in vfork(2) until its child has opened it."""
    run("dash", "-c", "tool", env={"PATH": f"{top}:/usr/bin"})


@pytest.mark.skipif(not CAN_EXPIRE, reason="needs Linux 6.5")
@pytest.mark.parametrize("work", [create_files_in_parallel, make_directories_in_parallel,
                                  run_a_program])
def test_work_does_not_wait_for_a_loan_to_run_out(node, late, work):
    def ends_within_a_loan(n):
        top = f"{late}/keys/{n}"
        for name in "other", "tool":
            node.api.post("set", {"key": f"{n}/{name}", "value": "#!/bin/sh\n"})
        node.api.post("fs/setattr", {"path": f"{n}/tool", "perm": "0755"})
        node.tally("mkdir", f"witness{n}")
        sync(late)
        borrow(f"{late}/keys/witness{n}")
        borrow(f"{top}/other")
        node.api.post("set", {"key": f"{n}/other", "value": "changed"})
        work(top)
        return is_cached(f"{late}/keys/witness{n}")

    # A stall of the machine may spoil some attempts.
    assert sum(ends_within_a_loan(n) for n in range(8)) >= 4


@pytest.mark.parametrize("target", ["dir/new", "other/new"])
def test_a_loan_follows_a_rename(mount, target):
    for name in "dir", "other", "dir/old":
        mount.node.tally("mkdir", name)
    with opened(mount, os.O_RDONLY) as top:
        borrow(f"{mount}/keys/dir/old")
        os.rename(f"{mount}/keys/dir/old", f"{mount}/keys/{target}")
        mount.node.api.post("fs/rename", {"from": target, "to": "gone"})
        os.fsync(top)
        assert outcome(os.stat, f"{mount}/keys/{target}") == "ENOENT"


def test_a_new_worker_recalls_the_loans_of_the_old_one(mount):
    mount.node.tally("mkdir", "old")
    with opened(mount, os.O_RDONLY) as top:
        borrow(f"{mount}/keys/old")
        worker = mount.worker
        with mount.paused():
            mount.node.api.post("fs/rename", {"from": "old", "to": "new"})
            os.kill(worker, signal.SIGKILL)
        wait_for(lambda: outcome(os.fsync, top) is None, "the new worker")
        assert outcome(os.stat, f"{mount}/keys/old") == "ENOENT"


def test_a_cached_name_does_not_show_a_pending_truncation(mount):
    mount.node.tally("set", "dir/file", "old")
    borrow(f"{mount}/keys/dir/file")
    with opened(f"{mount}/keys/dir/file", CREATE):
        assert os.stat(f"{mount}/keys/dir/file").st_size == 3


# --- The barrier of an open

def test_a_command_makes_one_request_however_much_else_changes(node, mount):
    def requests_of_cat():
        node.tally("publish", "elsewhere", "1")
        before = requests(node, "fs_stat", "fs_read", "watch_progress")
        assert run("cat", *paths).out == "1" * len(paths)
        return requests(node, "fs_stat", "fs_read", "watch_progress") - before

    paths = [f"{mount}/{space}/{n}" for space in ("keys", "cache") for n in range(5)]
    for path in [*paths, f"{mount}/blobs/used"]:
        put(path, b"1")
    # A stall of the machine may spoil some attempts.
    assert min(requests_of_cat() for _ in range(10)) == 1


def test_rm_does_not_empty_a_directory_that_has_just_been_moved(node, late, space):
    os.mkdir(f"{late}/{space}/staging")
    put(f"{late}/{space}/staging/app", b"1")
    borrow(f"{late}/{space}/staging/app")
    node.api.post("fs/rename", {"space": space, "from": "staging", "to": "release"})
    run("rm", "-rf", f"{late}/{space}/staging")
    assert late.stored(space, "release/app") == b"1"


def test_a_command_finds_a_new_file_in_a_directory_that_this_mount_has_made(node, late):
    for n in range(5):
        os.mkdir(f"{late}/keys/{n}")
        node.api.post("set", {"key": f"{n}/file", "value": "1"})
        assert run("cat", f"{late}/keys/{n}/file").out == "1"


def test_a_command_cannot_list_a_directory_that_has_gone_with_its_last_key(node, late):
    node.tally("set", "implied/key", "1")
    borrow(f"{late}/keys/implied")
    node.api.post("delete", {"key": "implied/key"})
    assert "No such file" in run("ls", f"{late}/keys/implied", status=2).err


@pytest.mark.root
@pytest.mark.parametrize("name", ["dir", "dir/file"])
def test_a_command_meets_the_new_mode(node, late, name):
    def read_as_a_user(expected):
        become(NOBODY)
        assert outcome(get, f"{late}/keys/dir/file") == expected

    node.tally("mkdir", "dir")
    node.tally("set", "dir/file", "1")
    for mode, expected in ("0700", "EACCES"), ("0755", b"1"):
        borrow(f"{late}/keys/dir/file")
        node.api.post("fs/setattr", {"path": name, "perm": mode})
        join(fork(read_as_a_user, expected))


def test_a_command_runs_a_file_that_has_just_become_executable(node, late):
    node.tally("set", "dir/tool", "#!/bin/sh\necho ran")
    borrow(f"{late}/keys/dir/tool")
    node.api.post("fs/setattr", {"path": "dir/tool", "perm": "0755"})
    assert run(f"{late}/keys/dir/tool").out == "ran\n"


@pytest.mark.parametrize("command, result", [("cat", "new"), ("mkdir", "File exists")])
def test_a_command_finds_a_name_in_a_directory_that_has_replaced_another(node, late, command,
                                                                         result):
    for name in "app", "next":
        node.tally("mkdir", name)
    node.tally("set", "next/file", "new")
    borrow(f"{late}/keys/app")
    node.api.post("fs/rename", {"from": "app", "to": "previous"})
    node.api.post("fs/rename", {"from": "next", "to": "app"})
    done = run(command, f"{late}/keys/app/file", status=None)
    assert result in done.out + done.err


def test_a_command_lists_a_new_topic(node, late):
    for n in range(3):
        node.tally("publish", f"topic{n}", "1")
        assert f"topic{n}" in run("ls", f"{late}/events").out


@pytest.mark.root
def test_a_caller_without_an_id_passes_a_barrier_at_every_open(sandbox, node):
    allow_mounts_by_users(sandbox)
    mount = start_confined(sandbox, node, "mount").wait_until_caching()
    node.tally("set", "dir/file", "1")
    get(f"{mount}/keys/dir/file")
    before = requests(node, "fs_stat")
    for _ in range(10):
        assert get(f"{mount}/keys/dir/file") == b"1"
    assert requests(node, "fs_stat") - before >= 10
    assert not is_cached(f"{mount}/keys/dir")


@pytest.mark.parametrize("barrier", ["sync", "flock"])
def test_nocto_reads_without_a_request_until_a_barrier(sandbox, node, space, barrier):
    def requests_of_cat():
        before = requests(node, "fs_stat", "fs_read")
        assert run("cat", path, f"{path}.new", status=1).out == "old"
        return requests(node, "fs_stat", "fs_read") - before

    proxy = start_proxy(sandbox, node, PROXY_FEED_DELAY_MS=50)
    mount = Mount(sandbox, node, "mount", "nocto", url=proxy).start()
    path = f"{mount}/{space}/file"
    put(path, b"old")
    with opened(f"{mount}/keys/lock", os.O_RDONLY | os.O_CREAT) as fd:
        wait_for(lambda: requests_of_cat() == 0, "a read without a request")
        node.tally("set", f"/{space}/file", "newer")
        node.tally("set", f"/{space}/file.new", "new")
        if barrier == "sync":
            os.fsync(fd)
        else:
            fcntl.flock(fd, fcntl.LOCK_EX)
        assert (get(path), get(f"{path}.new")) == (b"newer", b"new")
