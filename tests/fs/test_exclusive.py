# SPDX-License-Identifier: Apache-2.0
"""Files created with O_EXCL, as tar, cp and mkstemp create them. Their data is written
through; attribute changes may be batched until the close, but other clients see them even if
the file stays open."""
import errno
import os
import stat

import pytest

from tallytest import Node, run, wait_for
from tallytest.files import assert_same, cat, fails, get, mode_of, outcome, put
from tallytest.mount import Mount


def create(path, access=os.O_WRONLY):
    return os.open(path, access | os.O_CREAT | os.O_EXCL, 0o600)


def append(path, data):
    wait_for(lambda: os.path.exists(path), path)
    put(path, data, os.O_WRONLY | os.O_APPEND)


def wait_for_value(path, data):
    """Start no process, since its close would store what is pending."""
    wait_for(lambda: outcome(get, path) == data, f"{path} to hold {data}")


def wait_for_mode(path, mode):
    wait_for(lambda: outcome(mode_of, path) == mode, f"{path} to have mode {mode:o}")


@pytest.mark.parametrize("on_socket", [False, True], ids=["key", "socket"])
def test_tar_needs_one_operation_for_the_data_and_one_for_all_attributes(sandbox, node, on_socket):
    mount = Mount(sandbox, node, "mount", source=node.socket if on_socket else None).start()
    # An API key may not set this bit, and for other users it costs an operation.
    setuid = stat.S_ISUID if on_socket and os.geteuid() == 0 else 0
    files = {"a": (b"content", 0o640), "empty": (b"", 0o644),
             "big": (os.urandom(100000), setuid | 0o750)}
    for name, (content, mode) in files.items():
        os.utime(sandbox.write(f"from/{name}", content, mode), (1580608922.123456789,) * 2)
    run("tar", "-C", sandbox.dir, "-cf", sandbox.dir / "tar", "from")
    run("tar", "-C", f"{mount}/keys", "-b", 2048, "-xpf", sandbox.dir / "tar")
    run("cp", "-a", sandbox.dir / "from", f"{mount}/keys/copy")
    for name, (content, mode) in files.items():
        for path in f"{mount}/keys/from/{name}", f"{mount}/keys/copy/{name}":
            assert_same(get(path), content)
            assert mode_of(path) == mode and int(os.stat(path).st_mtime) == 1580608922
        first, last = (int(os.getxattr(f"{mount}/keys/from/{name}", f"user.tally.{revision}"))
                       for revision in ("create_revision", "revision"))
        assert last - first <= (2 if content else 1)


def test_data_is_visible_while_the_creator_keeps_the_file_open(here, there):
    fd = create(f"{here}/keys/pid")
    os.write(fd, b"123")
    assert get(f"{here}/keys/pid") == b"123" and os.stat(f"{here}/keys/pid").st_size == 3
    os.write(fd, b"\n")
    wait_for_value(f"{there}/keys/pid", b"123\n")


@pytest.mark.parametrize("data", [b"34", b""], ids=["written", "empty"])
def test_mode_is_visible_while_the_creator_keeps_the_file_open(here, there, data):
    name = f"mode{len(data)}"
    fd = create(f"{here}/keys/{name}")
    if data:
        os.write(fd, data)
    os.fchmod(fd, 0o604)
    wait_for(lambda: here.stored("keys", name) == data, "the data")
    wait_for_mode(f"{there}/keys/{name}", 0o604)


def test_cache_entry_is_visible_while_its_mode_is_pending(here):
    fd = create(f"{here}/cache/short")
    os.write(fd, b"x")
    os.fchmod(fd, 0o640)
    wait_for(lambda: here.stored("cache", "short") == b"x", "the data")


def test_mode_change_keeps_what_another_mount_wrote(here, there):
    fd = create(f"{here}/keys/shared")
    append(f"{there}/keys/shared", b"others")
    os.fchmod(fd, 0o644)
    os.close(fd)
    wait_for_value(f"{there}/keys/shared", b"others")
    wait_for_mode(f"{there}/keys/shared", 0o644)


def test_first_write_keeps_what_another_mount_wrote(here, there):
    fd = create(f"{here}/keys/head")
    append(f"{there}/keys/head", b"....others")
    os.write(fd, b"head")
    os.close(fd)
    wait_for_value(f"{there}/keys/head", b"headothers")


def test_truncation_removes_what_another_mount_wrote(here, there):
    create(f"{here}/keys/cut")
    append(f"{there}/keys/cut", b"a long text")
    put(f"{here}/keys/cut", b"new")
    wait_for_value(f"{there}/keys/cut", b"new")


def test_extending_the_file_overrides_a_time_that_was_set_before(here):
    fd = create(f"{here}/keys/times", os.O_RDWR)
    os.utime(fd, (5, 5))
    os.ftruncate(fd, 100)
    assert os.fstat(fd).st_size == 100
    os.close(fd)
    assert os.stat(f"{here}/keys/times").st_mtime > 5


def test_file_can_be_removed_while_its_attributes_are_pending(here):
    fd = create(f"{here}/keys/removed", os.O_RDWR)
    os.write(fd, b"mine")
    os.fchmod(fd, 0o640)
    os.unlink(f"{here}/keys/removed")
    assert os.pread(fd, 9, 0) == b"mine"
    os.close(fd)
    assert not os.path.exists(f"{here}/keys/removed")


def test_refusal_is_returned_before_the_close(here):
    with here.quota_reached():
        result = run("bash", "-c", 'set -C; echo x >"$0"', f"{here}/keys/refused", status=1)
        assert os.strerror(errno.EDQUOT) in result.err
        fails(errno.EDQUOT, lambda: os.write(create(f"{here}/keys/refused2"), b"x"))


def test_oversized_first_write_leaves_the_old_value(sandbox):
    mount = Mount(sandbox, Node(sandbox, config={"max_value_size": 20}).start(), "mount").start()
    put(path := f"{mount}/keys/kept", b"small")
    for _ in range(3):
        result = run("bash", "-c", 'echo "longer than twenty bytes" >"$0"', path, status=1)
        assert os.strerror(errno.EFBIG) in result.err
        assert cat(path) == b"small"
