# SPDX-License-Identifier: Apache-2.0
"""Directories that another host has moved: cases that test_model.py draws rarely or never."""
import errno
import os
import tempfile
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import run
from tallytest.files import APPEND, CREATE, fails, get, opened, outcome, put
from tallytest.mount import Mount, start_remote


@pytest.fixture
def uncached(sandbox, here):
    """A mount that is not told of a move. It is new, so that none of its names is contended."""
    return Mount(sandbox, here.node, "uncached", "cache=none").start()


@pytest.fixture
def top(here, space):
    """A directory with a/b in it, which is the working directory."""
    path = tempfile.mkdtemp(dir=f"{here}/{space}")
    os.makedirs(f"{path}/a/b")
    os.chdir(f"{path}/a/b")
    return path


@pytest.fixture
def move(here, there, top):
    """A function that renames on the other host."""
    def call(old, new):
        other = top.replace(str(here), str(there))
        there.catch_up()
        os.rename(f"{other}/{old}", f"{other}/{new}")
        here.catch_up()

    return call


def test_parent_moves_into_its_child(top, move):
    move("a/b", "b")
    move("a", "b/a")
    assert os.path.samefile("a", f"{top}/b/a")
    fails(errno.EINVAL, os.rename, f"{top}/b", "a/b")
    os.rename("a", f"{top}/c")
    assert sorted(os.listdir(top)) == ["b", "c"]


def test_both_routes_lead_to_one_directory(top, move):
    move("a/b", "b")
    assert os.path.samefile(".", f"{top}/b")
    with opened("new", CREATE):  # not stored yet
        assert os.path.samefile("new", f"{top}/b/new")
        assert os.listdir(f"{top}/b") == ["new"]
        fails(errno.ENOTEMPTY, os.rmdir, f"{top}/b")
    os.mkdir("c")
    put("c/file", b"x")
    os.rename("c", f"{top}/b/c")  # onto itself
    assert get("c/file") == get(f"{top}/b/c/file") == b"x"


def test_old_route_does_not_disturb_the_new_one(top, move):
    os.mkdir("c")
    with opened(".", os.O_PATH) as old:
        move("a/b", "b")
        os.chdir(f"{top}/b/c")
        assert os.path.samestat(os.stat("c", dir_fd=old), os.stat(f"{top}/b/c"))
        assert os.getcwd() == f"{top}/b/c"


def test_other_name_of_a_hard_link_is_gone(top, move):
    put("first", b"1")
    os.link("first", f"{top}/second")
    move("a/b/first", "third")
    move("a", "gone")
    fails(errno.ENOENT, os.stat, f"{top}/a")
    put(f"{top}/second", b"2", APPEND)
    assert get(f"{top}/third") == b"12"


def test_unlink_by_one_route_is_local_for_writers_by_the_other(top, move):
    """The removal of an open blob by another host would make its close fail. The first open by
    the old route is refused, and the kernel's only repetition then races with the removals."""
    def write_and_unlink(path):
        for _ in range(3):
            put(path, b"x", APPEND)
            assert outcome(os.unlink, path) in (None, "ENOENT")

    with ThreadPoolExecutor(4) as pool:
        for n in range(60):
            name = uuid.uuid4().hex  # not yet contended
            os.mkdir(f"{top}/a/{n}")
            os.chdir(f"{top}/a/{n}")
            move(f"a/{n}", n)
            list(pool.map(write_and_unlink, [name, f"{top}/{n}/{name}"] * 2))


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
@pytest.mark.parametrize("create", [
    lambda name: put(name, b"ours"), lambda name: put(name, b"ours", APPEND),
    lambda name: put(name, b"ours", CREATE | os.O_EXCL), os.mkdir,
    lambda name: os.symlink("ours", name), os.mkfifo,
], ids=["write", "append", "exclusive", "mkdir", "symlink", "mkfifo"])
def test_a_new_directory_at_the_old_path_is_left_alone(here, there, top, move, create):
    successor = f"{top.replace(str(here), str(there))}/a/b"
    move("a/b", "b")
    os.mkdir(successor)
    put(f"{successor}/name", b"theirs")
    create("name")
    there.catch_up()
    assert os.listdir(f"{top}/b") == ["name"]
    assert get(f"{successor}/name") == b"theirs"


@pytest.mark.root
@pytest.mark.parametrize("successor", ["mkdir", "touch"])
def test_the_rights_at_the_old_path_do_not_matter(sandbox, remote_cluster, successor):
    """The daemon checks those of a key's owner, before it notices that the path is outdated."""
    root = start_remote(sandbox, remote_cluster, "root")
    run("mkdir", "-m", "777", successor, cwd=f"{root}/keys")
    os.chdir(f"{start_remote(sandbox, remote_cluster, 'owned', owner='nobody')}/keys/{successor}")
    run("sh", "-ec", "mv $0 $0.moved; $0 $0", successor, cwd=f"{root}/keys")
    os.mkdir("new")
    assert os.listdir() == ["new"]


def test_both_the_directory_and_the_other_name_of_a_link_move(here, uncached, top, move):
    """Each costs a mount without a feed one refusal, and the kernel repeats a call only once."""
    put(f"{top}/first", b"old")
    os.link(f"{top}/first", "second")
    top = top.replace(str(here), str(uncached))
    os.chdir(f"{top}/a/b")
    os.stat(f"{top}/first")
    move("first", "third")
    move("a/b", "b")
    assert not os.path.exists(f"{top}/a/b")
    os.truncate("second", 1)
    assert get(f"{top}/third") == b"o"


@pytest.mark.parametrize("moved", ["a", "a/b"])
@pytest.mark.parametrize("call", [
    os.stat, get, lambda path: put(path, b"x", APPEND), lambda path: os.chmod(path, 0o600),
], ids=["stat", "read", "append", "chmod"])
def test_symbolic_links_are_followed_after_an_unreported_move(here, uncached, top, move, moved, call):
    """One refusal must suffice for all links on the way, and for the file."""
    run("sh", "-ec", "mkdir c d; touch d/file; ln -s ../second c/first; ln -s d/file second")
    os.chdir(f"{top.replace(str(here), str(uncached))}/a/b")
    move(moved, "elsewhere")
    call("c/first")
