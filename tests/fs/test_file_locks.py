# SPDX-License-Identifier: Apache-2.0
"""flock(2), fcntl(2) and "tally lock" through mounts on three nodes: waiting, interrupts,
and the death of holders. See test_fencing.py for lost locks."""
import errno
import fcntl
import multiprocessing
import os
import re
import signal
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import DEADLINE_S, FULL, Cluster, run, wait_for
from tallytest.files import APPEND, fails, fork, get, join, opened, outcome, put, wait_for_content
from tallytest.mount import Mount

EX, SH, NB, UN = fcntl.LOCK_EX, fcntl.LOCK_SH, fcntl.LOCK_NB, fcntl.LOCK_UN
FLOCK = "hhqqi4x"  # struct flock


@pytest.fixture(scope="module")
def mounts(module_sandbox):
    """A mount on each of three nodes."""
    return [Mount(module_sandbox, node, f"m{n}", "lease=300").start()
            for n, node in enumerate(Cluster(module_sandbox).keep_leader().start(), 1)]


def create(mounts, name, data=b""):
    """Create a file, and return its path in each mount once it appears there."""
    paths = [f"{mount}/{name}" for mount in mounts]
    put(paths[0], data)
    wait_for(lambda: all(outcome(get, path) == data for path in paths), name)
    return paths


def open_all(paths):
    return [os.open(path, os.O_RDWR) for path in paths]


def fence(path):
    return int(os.getxattr(path, "user.tally.fence"))


def wait_for_waiters(mount, key, count):
    wait_for(lambda: len(mount.locks(key, granted=False)) == count, f"{count} waiters")


def lock(fd, kind, start, length):
    fcntl.lockf(fd, kind | NB, length, start)


def unlock(fd, start, length):
    fcntl.lockf(fd, UN, length, start)


def getlk(fd, kind, start, length):
    """Return the type, start and length of a conflicting lock."""
    request = struct.pack(FLOCK, kind, os.SEEK_SET, start, length, 0)
    got = struct.unpack(FLOCK, fcntl.fcntl(fd, fcntl.F_GETLK, request))
    return (got[0], got[2], got[3])


# --- flock(2)

def test_cron_job_runs_on_one_of_three_hosts(sandbox, mounts):
    os.mkdir(f"{mounts[0]}/keys/cron")
    wait_for(lambda: all(os.path.isdir(f"{m}/keys/cron") for m in mounts), "the directory")
    jobs = [sandbox.spawn("flock", "-n", f"{m}/keys/cron/nightly", "cat", stdin=subprocess.PIPE)
            for m in mounts]
    wait_for(lambda: [job.poll() for job in jobs].count(1) >= 2, "two refusals")
    for job in jobs:
        job.communicate()
    assert sorted(job.returncode for job in jobs) == [0, 1, 1]


def test_exclusive_lock_waits_for_all_shared_ones(mounts):
    a, b, c = open_all(create(mounts, "keys/shared"))
    fcntl.flock(a, SH)
    fcntl.flock(b, SH)
    fails(errno.EAGAIN, fcntl.flock, c, EX | NB)
    fcntl.flock(a, UN)
    fails(errno.EAGAIN, fcntl.flock, c, EX | NB)
    os.close(b)
    fcntl.flock(c, EX)
    os.close(c)
    wait_for(lambda: not mounts[2].locks("shared", granted=True), "the release")


def test_fencing_number_increases(mounts):
    paths = create(mounts, "keys/fenced")
    a, _, c = open_all(paths)
    fcntl.flock(c, EX)
    first = fence(paths[0])
    fcntl.flock(c, UN)
    fcntl.flock(a, EX)
    assert fence(paths[2]) > first


def test_nested_shared_lock_is_granted_although_a_writer_waits(sandbox, mounts):
    path = create(mounts, "keys/nested")[0]
    with opened(path, os.O_RDWR) as fd:
        fcntl.flock(fd, SH)
        writer = sandbox.spawn("flock", "-x", path, "true")
        wait_for_waiters(mounts[2], "nested", 1)
        run("flock", "-s", "-w", DEADLINE_S, path, "true")
    assert writer.wait() == 0


def test_waiters_are_served_in_order_of_arrival(sandbox, mounts):
    paths, waiters = create(mounts, "keys/queue"), []
    with opened(paths[0], os.O_RDWR) as fd:
        fcntl.flock(fd, EX)
        for n in 1, 2, 3:
            waiters.append(sandbox.spawn("flock", paths[1], "-c", f"echo {n} >>order",
                                         cwd=sandbox.dir))
            wait_for_waiters(mounts[2], "queue", n)
    assert [waiter.wait() for waiter in waiters] == [0, 0, 0]
    assert get(sandbox.dir / "order") == b"1\n2\n3\n"


def test_next_request_after_close_finds_the_file_unlocked(mounts, space):
    path = create(mounts, f"{space}/closed")[1]
    for _ in range(100 if FULL else 30):
        for fd in open_all([path, path]):
            fcntl.flock(fd, EX | NB)
            os.close(fd)
    observer = os.open(path, os.O_RDWR)
    for _ in range(50 if FULL else 20):
        with opened(path, os.O_RDWR) as fd:
            whole_file = struct.pack(FLOCK, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
            fcntl.fcntl(fd, fcntl.F_OFD_SETLK, whole_file)
        assert getlk(observer, fcntl.F_WRLCK, 0, 0)[0] == fcntl.F_UNLCK


# --- fcntl(2)

@pytest.fixture
def paths(request, mounts, space):
    """A new file in two mounts."""
    return create(mounts[:2], f"{space}/{request.node.originalname}", b"0123456789")


def test_disjoint_ranges_have_separate_holders(paths):
    a, b = open_all(paths)
    lock(a, EX, 0, 10)
    fails(errno.EAGAIN, lock, b, EX, 5, 10)
    fails(errno.EAGAIN, lock, b, SH, 9, 1)
    lock(b, EX, 10, 10)
    assert getlk(b, fcntl.F_WRLCK, 0, 0) == (fcntl.F_WRLCK, 0, 10)
    assert getlk(a, fcntl.F_RDLCK, 8, 10) == (fcntl.F_WRLCK, 10, 10)
    assert getlk(a, fcntl.F_WRLCK, 0, 10)[0] == fcntl.F_UNLCK


def test_getlk_reports_the_conflict_with_the_lowest_offset(paths):
    a, b = open_all(paths)
    lock(b, EX, 40, 1)
    lock(b, EX, 30, 1)
    assert getlk(a, fcntl.F_WRLCK, 25, 0) == (fcntl.F_WRLCK, 30, 1)
    unlock(b, 30, 11)
    assert getlk(a, fcntl.F_WRLCK, 25, 0)[0] == fcntl.F_UNLCK


def test_unlocking_the_middle_splits_a_range(paths):
    a, b = open_all(paths)
    lock(a, EX, 0, 10)
    unlock(a, 3, 2)
    lock(b, EX, 3, 2)
    fails(errno.EAGAIN, lock, b, EX, 2, 1)


def test_shared_ranges_extend_to_the_end_of_the_file(paths):
    a, b = open_all(paths)
    lock(a, SH, 100, 0)
    lock(b, SH, 200, 0)
    fails(errno.EAGAIN, lock, b, EX, 1 << 40, 1)
    unlock(a, 0, 0)
    lock(b, EX, 1 << 40, 1)
    fails(errno.EAGAIN, lock, a, SH, 1 << 40, 1)
    assert getlk(a, fcntl.F_WRLCK, 0, 0) == (fcntl.F_RDLCK, 200, (1 << 40) - 200)


def test_flock_is_independent_of_ranges(paths):
    a, b = open_all(paths)
    lock(b, EX, 0, 0)
    fcntl.flock(a, EX | NB)
    fails(errno.EAGAIN, fcntl.flock, b, SH | NB)
    fcntl.flock(a, SH)
    fcntl.flock(b, SH)


def test_closing_any_descriptor_releases_the_ranges_of_the_process(paths):
    a, b = open_all(paths)
    for fd, path, flags in [(b, paths[1], os.O_RDWR), (a, paths[0], os.O_RDONLY),
                            (b, paths[1], os.O_RDONLY)]:
        lock(fd, EX, 0, 0)
        os.close(os.open(path, flags))
    lock(a, EX, 0, 0)
    os.close(a)
    lock(b, EX, 0, 0)


def test_exit_releases_ranges(paths):
    join(fork(lambda: lock(os.open(paths[0], os.O_RDWR), EX, 0, 0)))
    fcntl.lockf(os.open(paths[1], os.O_RDWR), EX)


def test_ranges_conflict_with_those_of_a_mount_with_a_prefix(sandbox, mounts):
    node = mounts[0].node
    key = sandbox.write("key", node.create_key("--prefix", "app/"))
    os.mkdir(f"{mounts[0]}/keys/app")
    limited = Mount(sandbox, node, "app", f"keyfile={key}").start()
    a, b = open_all(create([mounts[0], limited], "keys/app/f"))
    lock(a, EX, 0, 1)
    fails(errno.EAGAIN, lock, b, EX, 0, 1)
    assert getlk(b, fcntl.F_WRLCK, 0, 0) == (fcntl.F_WRLCK, 0, 1)
    unlock(a, 0, 1)
    lock(b, EX, 0, 1)
    assert getlk(a, fcntl.F_WRLCK, 0, 0) == (fcntl.F_WRLCK, 0, 1)


def test_all_waiting_threads_of_a_process_get_the_range(mounts):
    def take():
        fcntl.lockf(fd, EX)
        fcntl.lockf(fd, UN)

    other, fd, _ = open_all(create(mounts, "keys/threads"))
    for _ in range(3):
        fcntl.lockf(other, EX)
        with ThreadPoolExecutor(4) as pool:
            results = [pool.submit(take) for _ in range(4)]
            try:
                wait_for_waiters(mounts[2], "threads", 4)
            finally:
                fcntl.lockf(other, UN)
        for result in results:
            result.result()


def test_each_holder_reads_what_the_previous_one_wrote(mounts, space):
    def count(path):
        for _ in range(8):
            with opened(path, os.O_RDWR) as fd:
                os.read(fd, 9)  # the lock must refresh this
                fcntl.lockf(fd, EX)
                os.pwrite(fd, b"%d" % (int(os.pread(fd, 9, 0)) + 1), 0)
                os.fsync(fd)
                fcntl.lockf(fd, UN)

    paths = create(mounts, f"{space}/count", b"0")
    join(*[fork(count, path) for path in paths])
    wait_for_content(paths[1], b"24")


@pytest.mark.parametrize("other", [0, 1], ids=["one_mount", "two_mounts"])
def test_deadlock_fails_one_process_and_lets_the_other_proceed(mounts, other):
    def cross(own, wanted):
        own, wanted = open_all([own, wanted])
        fcntl.lockf(own, EX)
        both_hold.wait(DEADLINE_S)
        results.put(outcome(fcntl.lockf, wanted, EX))
        fcntl.lockf(own, UN)

    x, y = create(mounts, f"keys/x{other}"), create(mounts, f"keys/y{other}")
    both_hold, results = multiprocessing.Barrier(2), multiprocessing.SimpleQueue()
    for _ in range(5):
        join(fork(cross, x[0], y[0]), fork(cross, y[other], x[other]))
        assert {results.get(), results.get()} == {None, "EDEADLOCK"}


# --- interrupts

@pytest.mark.parametrize("call", [fcntl.flock, fcntl.lockf])
def test_signal_ends_a_wait_with_eintr(mounts, call):
    def interrupt(_number, _frame):
        raise InterruptedError(errno.EINTR, "interrupted")

    def wait():
        signal.signal(signal.SIGUSR1, interrupt)
        fails(errno.EINTR, call, os.open(paths[1], os.O_RDWR), EX)

    key = f"interrupted-{call.__name__}"
    paths = create(mounts, f"keys/{key}")
    with opened(paths[0], os.O_RDWR) as holder:
        call(holder, EX)
        waiter = fork(wait)
        wait_for_waiters(mounts[2], key, 1)
        os.kill(waiter, signal.SIGUSR1)
        join(waiter)
        wait_for_waiters(mounts[2], key, 0)
    wait_for(lambda: not mounts[2].locks(key, granted=True), "the release")


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGKILL"])
def test_waiter_can_be_killed(sandbox, mounts, name):
    paths = create(mounts, f"keys/{name}")
    fcntl.flock(os.open(paths[0], os.O_RDWR), EX)
    waiter = sandbox.spawn("flock", paths[1], "true")
    wait_for_waiters(mounts[2], name, 1)
    waiter.send_signal(signal.Signals[name])
    assert waiter.wait(DEADLINE_S) == -signal.Signals[name]
    wait_for_waiters(mounts[2], name, 0)


# --- tally lock

def test_flock_excludes_tally_lock(mounts):
    fcntl.flock(os.open(f"{mounts[0]}/keys/by-flock", APPEND), EX)
    mounts[1].node.tally("lock", "-n", "by-flock", "--", "true", status=1)


def test_tally_lock_excludes_flock(sandbox, mounts):
    path = create(mounts, "keys/by-tally")[0]
    holder = sandbox.spawn("tally", *mounts[1].node.remote_options(), "lock", "by-tally", "--",
                           "sh", "-c", "echo $TALLY_LOCK_FENCE; cat; exit 9",
                           stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    number = int(holder.stdout.readline())
    run("flock", "-n", path, "true", status=1)
    assert fence(path) == number
    holder.communicate()
    assert holder.returncode == 9
    run("flock", "-n", path, "true")


@pytest.mark.parametrize("quota", ["entries", "bytes"])
def test_a_full_quota_admits_a_new_lock_that_excludes_flock(sandbox, mounts, quota):
    node = mounts[0].node
    node.tally("tenant", "create", quota)
    node.tally("-t", quota, "chown", os.getuid(), "/keys/")
    for name in "ab":
        node.tally("-t", quota, "set", name, "x" * 100)
    node.tally("-t", quota, "limits", f"{quota}=1")
    mount = Mount(sandbox, node, quota, f"keyfile={node.key_file(quota)}", source=node.url()).start()
    node.tally("-t", quota, "lock", "unused/name", "true")
    assert sorted(os.listdir(f"{mount}/keys")) == ["a", "b"]

    def start(script):
        return sandbox.spawn("tally", "lock", "new", "--", "sh", "-c", script, text=True,
                             env=node.remote_env(quota), stdin=subprocess.PIPE,
                             stdout=subprocess.PIPE)

    holder = start("tally delete a && tally delete b && echo freed && cat && tally set new x")
    assert holder.stdout.readline() == "freed\n"
    node.tally("-t", quota, "limits", f"{quota}=1000")
    node.tally("-t", quota, "lock", "-n", "new", "true", status=1)
    run("flock", "-n", f"{mount}/keys/new", "true", status=1)
    waiter = sandbox.spawn("flock", f"{mount}/keys/new", "grep", "-q", "x", f"{mount}/keys/new")
    holder.communicate(timeout=DEADLINE_S)
    assert (holder.returncode, waiter.wait(DEADLINE_S)) == (0, 0)
    node.tally("-t", quota, "lock", "-n", "new", "true")


# --- failures

def test_locks_of_a_killed_mount_expire(sandbox, mounts):
    doomed = Mount(sandbox, mounts[0].node, "doomed", "lease=2").start()
    paths = create([doomed, mounts[1]], "keys/orphan")
    fcntl.flock(os.open(paths[0], os.O_RDWR), EX)
    doomed.kill()
    doomed.release()
    run("flock", "-w", DEADLINE_S, paths[1], "true")
    wait_for(lambda: any(re.search("session.*/doomed", m.node.log()) for m in mounts),
             "the expiry to be logged")


def test_holder_gets_errors_when_its_only_node_is_killed(sandbox, cluster):
    holder = Mount(sandbox, cluster[2], "holder", "lease=3").start()
    paths = create([Mount(sandbox, cluster[3], "other").start(), holder], "keys/held", b"x")
    fd = os.open(paths[1], os.O_RDWR)
    fcntl.flock(fd, EX)
    cluster[2].kill()
    run("flock", "-w", DEADLINE_S, paths[0], "true")
    wait_for(lambda: outcome(os.pread, fd, 1, 0) == "ENOLCK", "the loss to be reported")
    fails(errno.ENOLCK, os.write, fd, b"x")
    holder.wait_for_log("cannot renew the lock lease")
    holder.kill()


def test_change_of_leader_affects_neither_holders_nor_waiters(sandbox, mounts):
    with opened(create(mounts, "keys/led")[2], os.O_RDWR) as fd:
        fcntl.flock(fd, EX)
        waiter = sandbox.spawn("tally", *mounts[0].node.remote_options(), "lock", "led", "--",
                               "touch", sandbox.dir / "ran")
        wait_for_waiters(mounts[2], "led", 1)
        mounts[2].node.tally("leader", "transfer")
        assert len(mounts[2].locks("led", granted=True)) == 1
        assert not (sandbox.dir / "ran").exists()
    assert waiter.wait() == 0 and (sandbox.dir / "ran").exists()
    assert "lock lost" not in mounts[2].log()


@pytest.mark.parametrize("command", [
    'flock "$0" true', 'flock -n "$0" true', 'exec 9<"$0"', 'bash -c \'exec 9<"$0"\' "$0"',
    'ln -s "$(command -v busybox)" ash; ./ash -c \'exec 9<"$0"\' "$0"',
    'echo \'#!/bin/bash\nexec 9<"$1"\' >script; chmod +x script; ./script "$0"'])
def test_a_lock_on_a_directory_is_refused(here, command, tmp_path):
    os.makedirs(directory := f"{here}/keys/app", exist_ok=True)
    result = run("sh", "-ec", command, directory, cwd=tmp_path, status=None)
    assert result.status and "No locks available" in result.err
    assert b"lock a file in it" in get(f"{here}/ctl/last_error")
    run("sh", "-ec", 'cd "$0"; echo *; ls; sync .; tar cf /dev/null .', directory)
