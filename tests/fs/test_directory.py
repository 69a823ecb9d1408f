# SPDX-License-Identifier: Apache-2.0
"""Directory listings and offsets, implicit directories, and large directories."""
import ctypes
import itertools
import os

import pytest

from tallytest import run, wait_for
from tallytest.files import fork, get, is_running, mode_of, opened, outcome
from tallytest.mount import Mount

RENAME_MAX = 100000  # entries that move in one step


class Dirent(ctypes.Structure):
    _fields_ = [("ino", ctypes.c_uint64), ("off", ctypes.c_int64),
                ("reclen", ctypes.c_uint16), ("type", ctypes.c_uint8),
                ("name", ctypes.c_char * 256)]


libc = ctypes.CDLL(None)
libc.opendir.restype = ctypes.c_void_p
libc.readdir.restype = ctypes.POINTER(Dirent)
libc.telldir.restype = ctypes.c_long
for f in (libc.readdir, libc.telldir, libc.rewinddir, libc.closedir):
    f.argtypes = [ctypes.c_void_p]
libc.seekdir.argtypes = [ctypes.c_void_p, ctypes.c_long]


def after(d):
    e = libc.readdir(d)
    return e.contents.name.decode() if e else None


def rest(d):
    names = []
    while name := after(d):
        names.append(name)
    return names


def touch(name):
    os.close(os.open(name, os.O_CREAT | os.O_WRONLY))


def fill(mount, pattern, numbers):
    """Set many keys through the socket."""
    for at in range(0, len(numbers), 128):
        mount.node.api.post("txn", {"then": [{"op": "set", "key": pattern % i, "value": "x"}
                                             for i in numbers[at:at + 128]]})


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "here", "consistency=linearizable").start()


@pytest.fixture(autouse=True)
def in_keys(here):
    os.chdir(f"{here}/keys")


def test_offsets_stay_valid_when_entries_are_removed():
    os.mkdir("seek")
    names = {"f%03d" % i for i in range(400)}
    for n in names:
        touch("seek/" + n)
    d = libc.opendir(b"seek")
    at = []
    while (entry := (libc.telldir(d), after(d)))[1]:
        at.append(entry)
    assert {n for _, n in at} == names | {".", ".."}
    for n in sorted(names)[:200]:
        os.unlink("seek/" + n)
    for position, name in at[::-7]:
        libc.seekdir(d, position)
        assert after(d) == name
    touch("seek/new")
    libc.rewinddir(d)
    got = rest(d)
    assert len(got) == 203 and "new" in got
    libc.closedir(d)


def test_new_file_is_listed_once_from_its_creation_on():
    fd = os.open("open", os.O_CREAT | os.O_WRONLY)
    assert os.listdir().count("open") == 1
    ino = {e.name: e.inode() for e in os.scandir()}["open"]
    assert ino == os.fstat(fd).st_ino != 0
    os.write(fd, b"x")
    assert os.listdir().count("open") == 1
    assert os.fstat(fd).st_ino == ino  # SQLite and others rely on this
    os.close(fd)
    assert os.stat("open").st_ino == ino
    assert os.listdir().count("open") == 1


def test_unlinked_new_file_is_not_listed():
    with opened("unlinked", os.O_CREAT | os.O_WRONLY):
        os.unlink("unlinked")
        assert "unlinked" not in os.listdir()
    assert "unlinked" not in os.listdir()


def test_unchanged_entries_are_listed_once_while_others_change():
    def change():
        for i in itertools.count(0, 7):
            name = "busy/s%03d" % (i % 300 // 3 * 3 + 1)
            touch(name)
            os.rename(name, name + "x")
            os.unlink(name + "x")

    os.mkdir("busy")
    stable = {"s%03d" % i for i in range(0, 300, 3)}
    for name in stable:
        touch("busy/" + name)
    changer = fork(change)
    for _ in range(60):
        got = os.listdir("busy")
        assert len(got) == len(set(got)), "a name is listed twice"
        assert stable <= set(got)
    assert is_running(changer)


def test_implicit_directory_keeps_its_inode_when_it_becomes_explicit(here):
    fill(here, "changed/a/%d", range(2))
    ino = os.stat("changed").st_ino
    os.chdir("changed")
    os.chmod(".", 0o700)
    assert mode_of(".") == 0o700 and os.listdir() == ["a"]
    assert os.stat("../changed").st_ino == os.stat(".").st_ino == ino


def test_implicit_working_directory_outlives_its_last_key(here):
    fill(here, "emptied/a/%d", range(2))
    os.chdir("emptied/a")
    os.unlink("0")
    os.unlink("1")
    assert os.listdir() == []
    touch("new")
    os.unlink("new")
    os.chdir("../..")
    os.rmdir("emptied/a")
    os.rmdir("emptied")


def test_implicit_directories_can_be_removed_recursively(here):
    fill(here, "removed/a/b/%d", range(3))
    run("rm", "-r", "removed")
    assert not os.path.exists("removed")


def test_open_implicit_directory_is_made_explicit_by_another_client(here):
    fill(here, "implicit/%d", range(1))
    with opened("implicit", os.O_RDONLY) as fd:
        here.node.api.request("POST", "fs/mkdir?path=implicit")
        assert os.stat(fd).st_mode == os.stat("implicit").st_mode
        assert os.listdir(fd) == ["0"]
    os.rename("implicit/0", "taken")
    assert os.listdir("implicit") == []


def test_implicit_directories_are_listed_in_several_pages(here):
    fill(here, "pages/%06d/x", range(5000))
    assert len(os.listdir("pages")) == 5000


def test_directory_that_becomes_explicit_between_two_pages_is_listed_once(here):
    def page(query):
        return [e["name"] for e in here.node.api.get("fs/list?path=paged" + query)["entries"]]

    fill(here, "paged/job-%06d", range(5000))
    fill(here, "paged/job/%d", range(1))
    listed = page("")
    assert len(listed) < 5001
    touch("paged/job/b")
    while more := page("&after=" + listed[-1]):
        listed += more
    assert len(listed) == 5001 and listed.count("job") == 1


@pytest.mark.parametrize("count", [5000, pytest.param(RENAME_MAX, marks=pytest.mark.full)])
def test_large_directory_moves_in_one_step(here, count):
    os.mkdir(str(count))
    os.chdir(str(count))
    fill(here, f"{count}/big/%06d", range(count))
    assert len(set(os.listdir("big"))) == count
    # On a loaded machine, the largest rename is applied after the mount's deadline.
    assert outcome(os.rename, "big", "moved") in (None, "ETIMEDOUT")
    wait_for(lambda: os.path.exists("moved"), "the rename")
    assert not os.path.exists("big") and len(os.listdir("moved")) == count
    assert get("moved/%06d" % (count - 1)) == b"x"
    if count == RENAME_MAX:
        fill(here, f"{count}/moved/%06d", [count])
        wait_for(lambda: outcome(os.rename, "moved", "big") == "EXDEV", "EXDEV")  # mv(1) copies
        assert not os.path.exists("big")
