# SPDX-License-Identifier: Apache-2.0
"""What a shell has written or emptied is stored, although it checks nothing but write(2)."""
import errno
import fcntl
import os
import time

import pytest

from tallytest import RAW, run, wait_for
from tallytest.files import APPEND, CREATE, fails, get, open_busy, opened, outcome, put
from tallytest.mount import CHUNK, Mount, start_proxy, start_remote


def version(mount, name):
    return mount.node.api.get(f"fs/stat?space=blobs&path={name}")["version"]


def write_until_refused(mount, fd):
    """Write lines while the space runs out, and return those that succeeded. The last ones are
    in the buffer, unless the machine was too slow for that."""
    os.write(fd, b"second\n")
    mount.node.api.post("admin/limits/set", {"tenant": "default", "limits": {"bytes_on_disk": 1}})
    return b"second\n" + b"third\n" * (outcome(os.write, fd, b"third\n") != "EDQUOT")


def open_with_unstored_lines(mount, name, flags):
    """Return a descriptor whose lines do not fit, and the content that they would give."""
    for _ in range(20):
        outcome(os.unlink, f"{mount}/blobs/{name}")
        fd = open_busy(f"{mount}/blobs/{name}", flags, b"first\n")
        content = b"first\n" + write_until_refused(mount, fd)
        if content.endswith(b"third\n") and mount.stored("blobs", name) == b"first\n":
            return fd, content
        free_space(mount)
        outcome(os.close, fd)
    raise AssertionError("the lines were never buffered")


def free_space(mount):
    mount.node.api.post("admin/limits/set", {"tenant": "default", "limits": {"bytes_on_disk": 0}})


@pytest.mark.parametrize("flags", [APPEND, CREATE], ids=[">>", ">"])
def test_a_burst_is_stored_without_the_next_pause(here, flags):
    """Otherwise the line after it would find the descriptor idle, and be stored at once."""
    name = f"burst{flags}"

    def is_stored_while_busy():
        with opened(f"{here}/blobs/{name}", CREATE):
            pass
        with opened(f"{here}/blobs/{name}", flags) as fd:
            for line in b"1", b"2", b"3":
                os.write(fd, line)
            wait_for(lambda: here.stored("blobs", name) == b"123", "the burst")
            os.write(fd, b"4")
            return here.stored("blobs", name) == b"123"

    assert any(is_stored_while_busy() for _ in range(3))


def test_a_busy_logger_makes_few_commits(here):
    fd, began = open_busy(f"{here}/blobs/busy", APPEND, b"."), time.monotonic()
    for _ in range(20):
        os.write(fd, b".")
        time.sleep(0.15)  # longer than the first pause that ends a burst
    assert version(here, "busy") <= 6 + (time.monotonic() - began) / 0.8
    wait_for(lambda: here.stored("blobs", "busy") == b"." * 21, "the last lines")
    os.close(fd)


@pytest.mark.parametrize("flags", [APPEND, CREATE], ids=[">>", ">"])
@pytest.mark.parametrize("end", ["close", "unlock", "timer"])
def test_lines_outlast_a_full_store(mount, flags, end):
    with opened(f"{mount}/keys/lock", APPEND) as lock:
        if end == "unlock":
            fcntl.flock(lock, fcntl.LOCK_EX)
        fd, content = open_with_unstored_lines(mount, "list", flags)
        if end == "unlock":
            fails(errno.EDQUOT, fcntl.flock, lock, fcntl.LOCK_UN)
    fails(errno.EDQUOT, os.close, fd)
    assert get(f"{mount}/blobs/list") == content
    fails(errno.EDQUOT, put, f"{mount}/blobs/list", b"more\n", APPEND)
    free_space(mount)
    if end == "timer":
        wait_for(lambda: mount.stored("blobs", "list") == content, "the lines")
    run("sync", mount)
    assert mount.stored("blobs", "list") == content


def test_lines_that_fsync_has_reported_are_not_stored(mount):
    fd, _ = open_with_unstored_lines(mount, "list", APPEND)
    fails(errno.EDQUOT, os.fsync, fd)
    free_space(mount)
    outcome(os.close, fd)
    run("sync", mount)
    assert get(f"{mount}/blobs/list") == mount.stored("blobs", "list") == b"first\n"


@pytest.mark.parametrize("flags", [APPEND, CREATE], ids=[">>", ">"])
def test_postponed_lines_do_not_overwrite_later_content(mount, flags):
    fd, _ = open_with_unstored_lines(mount, "list", flags)
    fails(errno.EDQUOT, os.close, fd)
    with mount.paused():
        free_space(mount)
        mount.node.api.expect(200, "POST", "blob/set?key=list", b"the next run's list\n",
                              Content_Type=RAW)
    run("sync", mount)
    expected = b"the next run's list\n" + b"second\nthird\n" * (flags == APPEND)
    assert get(f"{mount}/blobs/list") == mount.stored("blobs", "list") == expected


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
@pytest.mark.parametrize("change, expected", [
    (lambda path, old: put(path, b"+", APPEND), lambda old: b"+"),
    (lambda path, old: os.chmod(path, 0o600), lambda old: b""),
    (lambda path, old: put(path, old + b"+"), lambda old: old + b"+"),
    (lambda path, old: (os.truncate(path, 0), put(path, b"x" + old, APPEND)),
     lambda old: b"x" + old),
], ids=["append", "chmod", "overwrite", "rotate"])
@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("suffix", ["", ".1"], ids=["in place", "renamed"])
def test_a_late_truncation_removes_what_it_found(here, there, space, change, expected, is_large,
                                                 suffix):
    name = os.urandom(8).hex()
    old = os.urandom((CHUNK + 99 if space == "blobs" else 70_000) if is_large else 9)
    put(f"{there}/{space}/{name}", old)
    with opened(f"{here}/{space}/{name}", CREATE):
        change(f"{there}/{space}/{name}", old)
        os.rename(f"{there}/{space}/{name}", f"{there}/{space}/{name}{suffix}")
    name += suffix
    assert get(f"{here}/{space}/{name}") == here.stored(space, name) == expected(old)


@pytest.mark.parametrize("owner", [None, "65534"])
@pytest.mark.parametrize("move", [os.rename, os.link])
def test_a_confined_key_finds_the_old_value_in_the_history(sandbox, remote_cluster, owner, move):
    name, node = os.urandom(8).hex(), remote_cluster.leader()
    far = Mount(sandbox, node, "far").start()
    os.mkdir(top := f"{far}/keys/{name}")
    put(f"{top}/errors", os.urandom(70_000))
    os.chmod(f"{top}/errors", 0o666)
    near = start_remote(sandbox, remote_cluster, name, prefix=f"{name}/", owner=owner)
    with opened(f"{near}/keys/{name}/errors", CREATE) as fd:
        move(f"{top}/errors", f"{top}/other")
        put(f"{top}/other", b"+", APPEND)
        os.fsync(fd)
    assert far.stored("keys", f"{name}/other") == b"+"


def test_a_late_truncation_without_a_history_does_not_guess(here, there):
    old = os.urandom(70_000)  # too large for a lookup to fetch
    put(far := f"{there}/keys/excluded", old)
    here.node.tally("history", "exclude", "excluded", "--yes")
    with opened(f"{here}/keys/excluded", CREATE) as fd:
        os.truncate(far, 0)
        put(far, b"x" + old, APPEND)
        fails(errno.EIO, os.fsync, fd)
    assert b"which bytes are old" in get(f"{here}/ctl/last_error")
    assert here.stored("keys", "excluded") == b"x" + old


def test_a_late_truncation_removes_a_value_that_is_older_than_the_history(node, mount):
    node.api.post("set", {"key": "errors", "value": "x" * 70_000})
    written = node.api.post("set", {"key": "later", "value": "x"})["revision"]
    node.tally("history", "limits", "--age", "off", "--yes")
    wait_for(lambda: node.api.request("GET", f"get?key=errors&point={written - 1}").status == 416,
             "the history to end")
    node.tally("history", "limits", "--age", "7d")
    with opened(f"{mount}/keys/errors", CREATE):
        node.api.expect(200, "POST", "fs/write?path=errors&mode=append", b"+", Content_Type=RAW)
    assert get(f"{mount}/keys/errors") == mount.stored("keys", "errors") == b"+"


def test_a_late_truncation_waits_for_the_history(sandbox, node, mount, space):
    hold, old = sandbox.dir / "hold", os.urandom(70_000)
    proxy = start_proxy(sandbox, node, PROXY_DROP=hold, PROXY_HOLD_TEXT="point=")
    proxied = Mount(sandbox, node, "proxied", url=proxy).start()
    put(far := f"{mount}/{space}/errors", old)
    hold.touch()
    with opened(f"{proxied}/{space}/errors", CREATE):
        os.truncate(far, 0)
        put(far, old + b"again", APPEND)
    proxied.wait_for_log("could not store")
    hold.unlink()
    run("sync", proxied)
    assert mount.stored(space, "errors") == get(f"{proxied}/{space}/errors") == old + b"again"


def test_two_silent_jobs_keep_a_line_that_recurs(here, there, space):
    put(f"{here}/{space}/errors", b"disk failed\n")
    with opened(f"{here}/{space}/errors", CREATE):
        put(f"{there}/{space}/errors", b"")
        put(f"{there}/{space}/errors", b"disk failed\n", APPEND)
    assert get(f"{here}/{space}/errors") == b"disk failed\n"


@pytest.mark.parametrize("writer", ["opener", "refused opener", "other"])
@pytest.mark.parametrize("old", [None, b"", b"yesterday\n"])
def test_a_late_first_write_keeps_appended_lines(here, there, space, old, writer):
    if (space, old, writer) in [("keys", None, "refused opener"), ("blobs", old, "refused opener")]:
        writer = "opener"  # there, a refusal ends the use of the descriptor
    name = f"{space}/{os.urandom(8).hex()}"
    if old is not None:
        put(f"{here}/{name}", old)
    with opened(f"{here}/{name}", CREATE | os.O_APPEND) as fd:
        if writer == "refused opener":
            with here.quota_reached():
                fails(errno.EDQUOT, os.write, fd, b"x" * 99_999)
        put(f"{there}/{name}", b"theirs\n", APPEND)
        if writer == "other":
            put(f"{here}/{name}", b"ours\n", APPEND)
        else:
            here.catch_up()
            os.write(fd, b"ours\n")
    assert get(f"{here}/{name}") == b"theirs\nours\n"


def test_truncations_outlast_an_outage(mount, node):
    files = [("keys", "old"), ("keys", "new"), ("cache", "old"), ("blobs", "old")]
    for space, name in files:
        if name == "old":
            put(f"{mount}/{space}/{name}", b"old")
    fds = [os.open(f"{mount}/{space}/{name}", CREATE) for space, name in files]
    node.stop()
    for fd in fds:
        os.close(fd)
    wait_for(lambda: mount.log().count("could not store") >= len(files), "the failures", 90)
    node.start()
    wait_for(lambda: all(mount.stored(*file) == b"" for file in files), "the truncations")
