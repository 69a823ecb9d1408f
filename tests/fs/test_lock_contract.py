# SPDX-License-Identifier: Apache-2.0
"""Where a mount meets `tally lock` or an API key, the promises of doc/SEMANTICS.md hold."""
import contextlib
import errno
import fcntl
import os
import re
import struct
import subprocess
import sys

import pytest

from tallytest import DEADLINE_S, SOURCE, Cluster, run, wait_for
from tallytest.files import APPEND, cat, fails, get, opened, outcome, put
from tallytest.mount import Mount, start_proxy, start_remote, start_remote_tree, without_waiting


def store(node, name, value):
    command = ["blob", "put"] if name.startswith("blobs/") else ["set"]
    node.tally(*command, f"/{name}", "-", input=value)


@pytest.mark.parametrize("option, space", [
    ("rw", "keys"), ("rw", "cache"), ("rw", "blobs"), ("subdir=keys/d", "keys"),
    ("subdir=blobs/d", "blobs")])
def test_a_barrier_overtakes_a_slow_feed(sandbox, shared_node, option, space):
    node = shared_node
    store(node, f"{space}/d/f", b"x")
    mount = Mount(sandbox, node, "late", option,
                  url=start_proxy(sandbox, node, PROXY_FEED_DELAY_MS=200)).start()
    path = f"{mount}/f" if "subdir" in option else f"{mount}/{space}/d/f"
    show = "sh", "-c", 'stat -c %s "$0"; cat "$0"', path
    barriers = [("sh", "-c", 'sync "$0" && exec "$@"', mount),
                ("tally", *node.remote_options(), "lock", "barrier", "--")]
    cat(path)
    mount.wait_until_caching()
    for size, barrier in enumerate(barriers, 2):
        run(*show)
        store(node, f"{space}/d/f", b"y" * size)
        assert run(*barrier, *show).out == f"{size}\n" + "y" * size


@pytest.mark.parametrize("offset, expected", [(0, b"newer"), (1, b"ld")])
def test_unread_input_shows_what_was_written_during_the_wait(here, space, offset, expected):
    more = b"." * (900_000 if offset else 0)  # the kernel reads a blob ahead
    put(f"{here}/{space}/input", b"old" + more)
    with opened(f"{here}/{space}/input", os.O_RDONLY) as fd:
        os.read(fd, offset)
        store(here.node, f"{space}/input", b"newer")
        job = "tally", *here.node.remote_options(), "lock", "reader", "cat"
        assert subprocess.check_output(job, stdin=fd, timeout=DEADLINE_S) == expected + more


def test_the_python_recipe_sees_the_previous_write(sandbox, shared_node):
    recipe = re.search(r"### A job that uses a mount.*?```python\n(.*?)```",
                       (SOURCE / "doc/API.md").read_text(), re.S)[1]
    store(shared_node, "keys/serial", b"1")
    proxy = start_proxy(sandbox, shared_node, PROXY_FEED_DELAY_MS=600)
    mount = Mount(sandbox, shared_node, "late", url=proxy).start().wait_until_caching()
    cat(f"{mount}/keys/serial")
    store(shared_node, "keys/serial", b"2")
    run(sys.executable, "-Bc", recipe, mount,
        env={**shared_node.remote_env(), "PYTHONPATH": SOURCE / "src/python"})
    assert mount.stored("keys", "serial") == b"3"


@pytest.mark.parametrize("stopped", ["mount", "node", "both"])
def test_a_hung_mount_of_another_cluster_stops_no_job(mount, shared_node, stopped):
    with contextlib.ExitStack() as stack:
        if stopped != "node":
            stack.enter_context(mount.paused())
        if stopped != "mount":
            stack.enter_context(mount.node.paused())
        result = shared_node.tally("lock", "foreign", "--", "echo", "ran")
    assert result.out == "ran\n"
    assert stopped != "both" or f"{mount} may show outdated data" in result.err


@pytest.mark.parametrize("stopped", ["mount", "link"])
def test_no_job_starts_beside_a_mount_that_cannot_catch_up(sandbox, node, stopped):
    hold = sandbox.dir / "hold"
    proxy = start_proxy(sandbox, node, PROXY_HOLD=hold, PROXY_HOLD_TEXT="fs/stat")
    mount = Mount(sandbox, node, "mount", url=proxy).start()
    hold.touch()
    with mount.paused() if stopped == "mount" else contextlib.nullcontext():
        result = node.tally("--timeout", 2, "lock", "own", "--", "echo", "ran", status=3)
    hold.unlink()
    assert result.out == "" and str(mount) in result.err
    node.tally("lock", "-n", "own", "--", "true")
    mount.kill()  # nothing can be read through it any more
    node.tally("lock", "-n", "own", "--", "true")


@pytest.mark.parametrize("fault, options", [
    ("killed", []), ("paused", ["timeout=30m"]), ("never_connected", ["cache=none"])])
def test_a_mount_without_a_node_stops_no_job_but_fences_it(sandbox, fault, options):
    cluster = Cluster(sandbox).keep_leader().start()
    leader, node = cluster.leader(), cluster.followers()[0]
    mount = Mount(sandbox, node, "mount", *options, source=node.socket)
    if fault != "never_connected":
        mount.start().catch_up()
    node.pause() if fault == "paused" else node.kill()
    if fault == "never_connected":
        mount.start()
    with without_waiting():
        assert str(mount) not in leader.tally("lock", "-n", "job", "--", "true").err
        job = sandbox.spawn(
            "tally", *leader.remote_options(), "lock", "job", "--", "sh", "-c",
            f"trap '' TERM; echo; read -r _; echo late >{mount}/keys/late || echo refused",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        assert job.stdout.readline()
    node.resume() if fault == "paused" else node.start()
    wait_for(lambda: not run("sync", mount, status=None).status, "the mount to reconnect")
    leader.tally("lock", "release", "--yes", "job")
    assert job.communicate(b"\n", DEADLINE_S)[0] == b"refused\n"


def test_a_mount_that_returns_during_a_job_catches_up_first(sandbox):
    def outcomes():
        return [outcome(call, path, fd) for path, fd in files.items() for call in (
            lambda path, _: get(path), lambda path, _: os.stat(path).st_size,
            lambda _, fd: os.pread(fd, 9, 1), lambda _, fd: os.lseek(fd, 0, os.SEEK_END))]

    cluster = Cluster(sandbox).keep_leader().start()
    leader, node = cluster.leader(), cluster.followers()[0]
    mount = Mount(sandbox, node, "mount", "timeout=1", source=node.socket).start()
    writer = Mount(sandbox, leader, "writer").start()
    files = {}
    for space in "keys", "blobs":
        put(path := f"{mount}/{space}/f", b"old")
        files[path] = sandbox.enter_context(opened(path, os.O_RDONLY))
    assert outcomes() == [b"old", 3, b"ld", 3] * 2
    node.kill()
    for space in "keys", "blobs":
        with opened(f"{writer}/{space}/f", APPEND) as fd:
            os.write(fd, b"er")
    writer.stop()
    leader.tally("lock", "job", "--", "true")
    assert set(outcomes()) == {"EAGAIN"}
    run("sync", mount, status=1)
    with leader.paused(), cluster.others(leader)[1].paused():
        node.launch()
        wait_for(lambda: node.tally("get", "--local", "f", on_socket=True, status=None).out == "old")
        assert set(outcomes()) == {"EAGAIN"}
    wait_for(lambda: outcome(get, path) != "EAGAIN", "the mount to catch up")
    assert outcomes() == [b"older", 5, b"lder", 5] * 2


def test_a_host_with_a_broken_mount_leaves_the_job_to_others(mount):
    with mount.paused():
        mount.node.tally("--timeout", 1, "lock", "-n", "nightly", "--", "true", status=3)
    assert mount.stored("keys", "nightly") is None, "it has taken the lock"


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_private_mount_of_another_user_is_not_consulted(sandbox, shared_node):
    (sandbox.dir / "silent").mkdir()
    result = run("unshare", "--mount", "sh", "-ec", """
        exec 5<>/dev/fuse
        mount -i -t fuse.tallyfs -o fd=5,rootmode=40000,user_id=1234,group_id=1234 none silent
        tally lock private -- echo ran""", cwd=sandbox.dir, env=shared_node.remote_env())
    assert (result.out, result.err) == ("ran\n", "")


def test_a_file_that_was_removed_long_ago_can_be_locked(sandbox, remote_cluster):
    mount = start_remote(sandbox, remote_cluster, "remote")
    with opened(f"{mount}/keys/gone", os.O_RDWR | os.O_CREAT | os.O_EXCL) as fd:
        os.unlink(f"{mount}/keys/gone")
        mount.node.tally("load", input="".join(
            f'{{"key":"later/{n}","value":""}}\n' for n in range(2500)))
        for kind in fcntl.LOCK_SH, fcntl.LOCK_EX:  # the second waits for its turn to search
            fcntl.flock(fd, kind)


def test_an_emptied_file_is_stored_before_the_unlock(sandbox, node):
    mount = Mount(sandbox, node, "far", url=start_proxy(sandbox, node, PROXY_DELAY_MS=100))
    mount.start()
    store(node, "keys/queue", b"work")
    node.tally("lock", "drain", "--", "sh", "-c", f": >{mount}/keys/queue")
    assert mount.stored("keys", "queue") == b""


def test_a_holder_can_administer_through_the_mount(sandbox, node):
    mount = Mount(sandbox, node, "mount", source=node.socket).start()
    for tenant, lock in ("a", ["flock", "keys/job"]), ("b", ["tally", "lock", "job", "--"]):
        run(*lock, "sh", "-ec", f"""
            echo {tenant} >ctl/tenant/create
            echo '{{"tenant":"{tenant}","limits":{{"entries":9}}}}' >ctl/limits
            echo {mount.node.create_key()} >ctl/key/revoke""",
            cwd=mount.path, env={"TALLY_SOCKET": mount.node.socket})
    assert mount.node.api.get("admin/api/list")["keys"] == []


@pytest.mark.parametrize("holder", ["flock", "tally lock"])
@pytest.mark.parametrize("change", ["sed -i s/a/b/ conf", "rm conf"])
def test_a_waiter_locks_the_file_that_has_the_name_by_then(sandbox, here, holder, change):
    def start(script):
        return sandbox.spawn("sh", "-c", f"cd {here}/keys; {script}", stdin=subprocess.PIPE,
                             env=here.node.remote_env())

    put(f"{here}/keys/conf", b"a")
    first = start(f"{holder} conf sh -c 'cat; {change}'")
    wait_for(lambda: here.locks("conf", granted=True), "the holder")
    second = start("tally lock conf -- flock -n -E 9 conf true")
    wait_for(lambda: here.locks("conf", granted=False), "the waiter")
    for job, status in (first, 0), (second, 9):
        job.communicate(timeout=DEADLINE_S)
        assert job.returncode == status


@pytest.mark.parametrize("lease, unlocks", [(5, False), (300, True)])
def test_a_waiter_on_the_mount_of_a_released_holder_gets_the_lock(sandbox, node, lease, unlocks):
    mount = Mount(sandbox, node, "mount", f"lease={lease}").start()
    with opened(f"{mount}/keys/job", os.O_RDWR | os.O_CREAT) as fd:
        fcntl.flock(fd, fcntl.LOCK_EX)
        waiter = sandbox.spawn("flock", f"{mount}/keys/job", "true")
        wait_for(lambda: mount.locks("job", granted=False), "the waiter")
        assert "every user" in node.tally("lock", "release", "job", "--yes").out
        if unlocks:
            mount.wait_for_log("lock lost")
            with contextlib.suppress(OSError):
                fcntl.flock(fd, fcntl.LOCK_UN)
        assert waiter.wait(DEADLINE_S) == 0


@pytest.mark.parametrize("has_prefix", [False, True])
@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
def test_an_api_key_locks_a_file_that_has_lost_its_name(sandbox, remote_cluster, space, has_prefix):
    _, top = start_remote_tree(sandbox, remote_cluster, "remote", space, "app",
                               has_prefix=has_prefix, has_subdir=False)
    run("sync", top)
    whole = struct.pack("hhqqi", fcntl.F_WRLCK, 0, 0, 0, 0)
    for remove in lambda: os.unlink(top / "f"), lambda: os.rename(top / "new", top / "f"):
        put(top / "f", b"old")
        put(top / "new", b"new")
        with opened(top / "f", os.O_RDWR) as a, opened(top / "f", os.O_RDWR) as b:
            fcntl.flock(a, fcntl.LOCK_EX)
            remove()
            fails(errno.EAGAIN, fcntl.flock, b, fcntl.LOCK_EX | fcntl.LOCK_NB)
            fcntl.flock(a, fcntl.LOCK_UN)
            fcntl.flock(b, fcntl.LOCK_EX)
            fcntl.lockf(a, fcntl.LOCK_EX)
            assert fcntl.fcntl(b, fcntl.F_OFD_GETLK, whole)[0] == fcntl.F_WRLCK
