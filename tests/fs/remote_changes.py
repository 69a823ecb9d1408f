# SPDX-License-Identifier: Apache-2.0
"""remote_changes.py HERE THERE: files and directories that are open in one mount
behave as on a local disk when they are changed through another mount."""
import contextlib
import ctypes
import fcntl
import mmap
import os
import subprocess
import sys
import time

from helpers import equal, expect, get, put, run_tests, wait

here, there = sys.argv[1:]


def catch_up():  # after taking a lock, all earlier changes are visible
    with open(f"{here}/keys/catch_up", "a") as f:
        fcntl.flock(f, fcntl.LOCK_EX)


def exchange(a, b):
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.renameat2(-100, a.encode(), -100, b.encode(), 2):
        raise OSError(ctypes.get_errno(), a)


# Opening and closing a file does not undo another mount's write.
def test_created_by_two(space):
    f = f"{space}/created"
    fd = os.open(f"{here}/{f}", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    put(f"{there}/{f}", b"theirs")
    os.close(fd)
    expect(f"{here}/{f}", b"theirs")


def test_locked_by_two(space):
    fd = os.open(f"{here}/{space}/counter", os.O_RDWR | os.O_CREAT, 0o644)
    put(f"{there}/{space}/counter", b"1")
    fcntl.flock(fd, fcntl.LOCK_EX)
    assert os.read(fd, 10) == b"1"
    os.close(fd)
    expect(f"{here}/{space}/counter", b"1")


def test_written_in_between(space):
    f = f"{space}/between"
    fd = os.open(f"{here}/{f}", os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o644)
    os.write(fd, b"hello\n")
    os.fsync(fd)
    put(f"{there}/{f}", b"HELLO WORLD\n")
    expect(f"{here}/{f}", b"HELLO WORLD\n")
    os.pwrite(fd, b"J", 0)
    os.close(fd)
    expect(f"{there}/{f}", b"JELLO WORLD\n")


def test_directory_moved(space):
    os.mkdir(f"{here}/{space}/d")
    fd = os.open(f"{here}/{space}/d/new", os.O_WRONLY | os.O_CREAT, 0o644)
    os.rename(f"{there}/{space}/d", f"{there}/{space}/e")
    wait("d is gone", lambda: not os.path.exists(f"{here}/{space}/d"))
    os.write(fd, b"x" * 512)
    os.close(fd)
    expect(f"{there}/{space}/e/new", b"x" * 512)


# After a log is rotated elsewhere, its writer follows the old file, whatever
# this mount does with the name.
def test_rotated(space):
    for how in "read", "move", "truncate", "mode":
        log = f"{space}/log.{how}"
        put(f"{here}/{log}", b"one\n")
        fd = os.open(f"{here}/{log}", os.O_RDWR | os.O_APPEND)
        os.rename(f"{there}/{log}", f"{there}/{log}.1")
        put(f"{there}/{log}", b"two\n")
        if how == "read":
            expect(f"{here}/{log}", b"two\n")
        elif how == "move":
            if space == "blobs":  # names of blobs are not cached
                wait("the new one", lambda: os.path.exists(f"{here}/{log}"))
            os.rename(f"{here}/{log}", f"{here}/{log}.2")
            expect(f"{there}/{log}.2", b"two\n")
        elif how == "truncate":
            os.ftruncate(fd, 0)
        else:
            expect(f"{here}/{log}", b"two\n")
            os.fchmod(fd, 0o600)
            wait("its mode", lambda: os.stat(f"{there}/{log}.1").st_mode & 0o777 == 0o600)
        os.write(fd, b"more\n")
        os.close(fd)
        expect(f"{there}/{log}.1", b"more\n" if how == "truncate" else b"one\nmore\n")


# Once a rename has been observed, the old name no longer leads to the file.
def test_renamed(space):
    f, g = f"{space}/called", f"{space}/called.1"
    put(f"{here}/{f}", b"old")
    expect(f"{there}/{f}", b"old")
    os.rename(f"{here}/{f}", f"{here}/{g}")
    expect(f"{there}/{g}", b"old")
    try:
        os.rename(f"{there}/{f}", f"{there}/{g}")
        sys.exit(f"{f} was renamed, though there is none")
    except FileNotFoundError:
        pass
    put(f"{there}/{f}", b"new")
    expect(f"{here}/{g}", b"old")
    expect(f"{here}/{f}", b"new")
    os.symlink("called", f"{here}/{space}/points")
    wait("a link", lambda: os.path.exists(f"{there}/{space}/points"))
    os.rename(f"{here}/{space}/points", f"{here}/{space}/points.1")
    wait("its new name", lambda: os.path.islink(f"{there}/{space}/points.1"))
    put(f"{there}/{space}/points", b"a file")
    expect(f"{here}/{f}", b"new")


# A mapping shows what the previous holder of the lock wrote.
def test_mapped_under_locks(space):
    put(f"{here}/{space}/map", b"0" * 4096)
    expect(f"{there}/{space}/map", b"0" * 4096)
    fds = [os.open(f"{d}/{space}/map", os.O_RDWR) for d in (here, there)]
    maps = [mmap.mmap(fd, 4096) for fd in fds]
    for i in range(20):
        for k in range(2):
            fcntl.lockf(fds[k], fcntl.LOCK_EX)
            if i + k:
                assert maps[k][k * 100] == (i - 1) % 256 or i == 0, "own"
                assert maps[k][100 - k * 100] == (i - 1 + k) % 256, f"round {i}"
            maps[k][k * 100] = i % 256
            maps[k].flush()
            fcntl.lockf(fds[k], fcntl.LOCK_UN)
    for m in maps:
        m.close()
    for fd in fds:
        os.close(fd)


# A reader at the end of a log follows it across a rename.
def test_followed(space):
    put(f"{here}/{space}/tail", b"one\n")
    with open(f"{here}/{space}/tail", "rb", buffering=0) as f:
        assert f.read() == b"one\n"
        os.rename(f"{there}/{space}/tail", f"{there}/{space}/tail.1")
        with open(f"{there}/{space}/tail.1", "ab") as log:
            log.write(b"two\n")
        seen = b""

        def more():
            nonlocal seen
            seen += f.read()
            return seen == b"two\n"

        wait("the next line", more)


# A lock on byte 0 is not a lock on the whole file.
def test_first_byte_locked(space):
    put(f"{here}/{space}/ranges", b"0123456789")
    with open(f"{here}/{space}/ranges", "r+b") as a, open(f"{there}/{space}/ranges", "r+b") as b:
        fcntl.lockf(a, fcntl.LOCK_EX, 5, 5)
        fcntl.lockf(a, fcntl.LOCK_EX, 1, 0)
        child = os.fork()
        if child == 0:  # fcntl locks belong to a process
            try:
                fcntl.lockf(b, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 1)
                fcntl.lockf(b, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 4)
            except OSError:
                os._exit(1)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0, "byte 1 is locked"
        fcntl.lockf(a, fcntl.LOCK_UN, 1, 0)
        child = os.fork()
        if child == 0:
            fcntl.lockf(b, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 0)
            try:
                fcntl.lockf(b, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 5)
            except OSError:
                os._exit(0)
            os._exit(1)
        assert os.waitpid(child, 0)[1] == 0, "unlocking byte 0 released other bytes"


def test_removed_before_the_first_read(space):
    f = f"{space}/gone"
    put(f"{here}/{f}", b"still there")
    fd = os.open(f"{here}/{f}", os.O_RDWR)
    os.unlink(f"{there}/{f}")
    assert os.read(fd, 100) == b"still there"
    os.close(fd)


def test_replaced_and_removed(space):
    names = [f"{space}/rm.{i}" for i in range(4)]
    for name in names:
        put(f"{here}/{name}", b"old")
        os.stat(f"{here}/{name}")
        put(f"{there}/{name}.new", b"new")
        os.rename(f"{there}/{name}.new", f"{there}/{name}")
    for name in names:
        os.unlink(f"{here}/{name}")
    for name in names:
        wait(f"{name} is gone", lambda name=name: not os.path.exists(f"{there}/{name}"))


# As in "(a; b; wc f) >f", the output of each command is visible once it exits.
def test_written_by_several(space):
    f = f"{space}/several"
    put(f"{here}/{f}", b"old")
    fd = os.open(f"{here}/{f}", os.O_WRONLY | os.O_TRUNC)
    text = b""
    for part in b"x", b"y":
        subprocess.run(["printf", "%512s", part], stdout=fd, check=True)
        text += part.rjust(512)
        equal(int(subprocess.check_output(["stat", "-c%s", f"{here}/{f}"])), len(text))
        equal(get(f"{here}/{f}"), text)
        expect(f"{there}/{f}", text)
    os.close(fd)


# A reader sees truncations and writes made through the same mount.
def test_truncated_under_a_reader(space):
    f = f"{space}/cut"
    put(f"{here}/{f}", b"old value")
    reader = os.open(f"{here}/{f}", os.O_RDONLY)
    os.close(os.open(f"{here}/{f}", os.O_WRONLY | os.O_TRUNC))
    expect(f"{there}/{f}", b"")
    assert os.pread(reader, 9, 1) == b""
    put(f"{here}/{f}", b"old value")
    assert os.pread(reader, 9, 1) == b"ld value"
    with open(f"{here}/{f}", "wb", buffering=0) as writer:
        writer.write(b"n" * 131072)
        assert os.pread(reader, 3, 1) == b"nnn"
    os.close(reader)


# A stat by another process does not discard changes to a mapping.
def test_mapped(space):
    f = f"{space}/mapped"
    put(f"{here}/{f}", b"")
    fd = os.open(f"{here}/{f}", os.O_RDWR)
    os.ftruncate(fd, 8192)
    with mmap.mmap(fd, 8192) as m:
        m[:] = b"m" * 8192
        subprocess.run(["ls", "-l", f"{here}/{space}"], check=True, capture_output=True)
        subprocess.run(["stat", f"{here}/{f}"], check=True, capture_output=True)
        assert m[:] == b"m" * 8192
        m.flush()
    with open(f"{here}/{f}", "rb") as own:
        assert own.read() == b"m" * 8192, space
    os.close(fd)
    expect(f"{there}/{f}", b"m" * 8192)


# A pending creation gives no access to a file that another user creates first.
def test_created_by_another_user(space):
    if os.getuid() or space == "blobs":  # blobs are created at once
        return
    os.mkdir(f"{here}/{space}/tmp")
    os.chmod(f"{here}/{space}/tmp", 0o1777)
    ready, go = os.pipe(), os.pipe()
    child = os.fork()
    if child == 0:
        os.setgid(65534)
        os.setuid(65534)
        fd = os.open(f"{here}/{space}/tmp/x", os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o666)
        os.write(ready[1], b"1")
        os.read(go[0], 1)
        with contextlib.suppress(PermissionError):
            fcntl.flock(fd, fcntl.LOCK_SH)  # also tries to create the file
        try:
            os.write(fd, b"mine")
            os.fsync(fd)
        except PermissionError:
            os._exit(os.pread(fd, 6, 0) == b"secret")
        os._exit(2)
    os.read(ready[0], 1)
    put(f"{there}/{space}/tmp/x", b"secret")
    os.chmod(f"{there}/{space}/tmp/x", 0o600)
    os.write(go[1], b"1")
    assert os.waitpid(child, 0)[1] == 0, space
    expect(f"{there}/{space}/tmp/x", b"secret")


# A mode set on a new file is enforced before the file is closed.
def test_made_private_while_written(space):
    if os.getuid():
        return
    f = os.open(f"{here}/{space}/private", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    os.fchmod(f, 0o600)
    os.write(f, b"secret" * 20000)
    child = os.fork()
    if child == 0:
        os.setgroups([])
        os.setgid(65534)
        os.setuid(65534)
        try:
            os.open(f"{here}/{space}/private", os.O_RDONLY)
        except OSError:
            os._exit(0)
        os._exit(1)
    assert os.waitpid(child, 0)[1] == 0, space
    os.close(f)
    expect(f"{there}/{space}/private", b"secret" * 20000)


# A file that is constantly replaced by rename exists for every call.
def test_replaced_by_several(space):
    f = f"{here}/{space}/current"
    put(f, b"")
    until = time.monotonic() + 1.5
    children = []
    for i in range(3):
        children.append(os.fork())
        if children[-1] == 0:
            while time.monotonic() < until:
                if i == 2:
                    os.stat(f)
                    os.close(os.open(f, os.O_RDONLY))
                else:
                    put(f"{f}.{i}", b"x" * 3000)
                    os.rename(f"{f}.{i}", f)
            os._exit(0)
    while time.monotonic() < until:
        os.chmod(f, 0o600)
        os.utime(f)
        os.truncate(f, 9)
        os.setxattr(f, "user.a", b"1")
    for child in children:
        assert os.waitpid(child, 0)[1] == 0, space


# A reference without an open file, such as a bind mount, follows the name.
def test_path_descriptor_follows_name(space):
    f = f"{here}/{space}/place"
    put(f, b"old")
    fd = os.open(f, os.O_PATH)
    put(f"{f}.new", b"newer")
    os.rename(f"{f}.new", f)
    for _ in range(2):
        with open(f"/proc/self/fd/{fd}", "rb") as place:
            assert place.read() == b"newer"
        assert os.stat(f"/proc/self/fd/{fd}").st_size == 5
    os.close(fd)


# A mount that is filling a new directory knows which names are absent.
def test_created_in_a_directory_being_filled():
    os.mkdir(f"{here}/keys/filled")
    wait("the directory", lambda: os.path.isdir(f"{there}/keys/filled"))
    put(f"{there}/keys/filled/file", b"theirs")
    subprocess.run(["tally", "set", "filled/implicit/key", "x"], check=True)
    catch_up()
    for name in "file", "implicit":
        for i in range(20):
            put(f"{here}/keys/filled/{name}{i}", b"mine")
        assert os.path.exists(f"{here}/keys/filled/{name}"), name


def test_link_removed(space):
    f = f"{space}/link"
    os.symlink("nowhere", f"{here}/{f}")
    wait("link", lambda: os.path.islink(f"{there}/{f}"))
    os.lstat(f"{here}/{f}")
    os.unlink(f"{there}/{f}")
    wait("no link", lambda: not os.path.islink(f"{there}/{f}"))
    catch_up()
    put(f"{here}/{f}", b"file")
    expect(f"{there}/{f}", b"file")


def test_mapped_and_appended(space):
    f = f"{here}/{space}/log"
    fd = os.open(f, os.O_RDWR | os.O_CREAT | os.O_APPEND)
    os.write(fd, b"a" * 100)
    with mmap.mmap(fd, 100) as m:
        m[0] = ord("b")
    os.write(fd, b"c")
    os.close(fd)
    expect(f, b"b" + b"a" * 99 + b"c")


# An implicit directory that reuses a renamed directory's name is distinct.
def test_implicit_and_renamed():
    subprocess.run(["tally", "set", "inbox/1", "x"], check=True)
    wait("inbox", lambda: os.path.exists(f"{here}/keys/inbox"))
    os.rename(f"{here}/keys/inbox", f"{here}/keys/batch")
    os.chdir(f"{here}/keys/batch")
    subprocess.run(["tally", "set", "inbox/2", "x"], check=True)
    wait("inbox/2", lambda: os.path.exists(f"{here}/keys/inbox/2"))
    assert os.listdir("../inbox") == ["2"]
    assert os.listdir(".") == ["1"]
    os.chdir("/")


# Making an implicit directory explicit keeps a mode that was just set
# elsewhere.
def test_implicit_and_private():
    for i in range(30):
        name = f"keys/private{i}"
        subprocess.run(["tally", "set", f"{name[5:]}/1", "x"], check=True)
        wait(name, lambda: os.path.isdir(f"{here}/{name}") and os.path.isdir(f"{there}/{name}"))
        os.chmod(f"{here}/{name}", 0o700)
        put(f"{there}/{name}/2", b"")
        assert os.stat(f"{here}/{name}").st_mode & 0o777 == 0o700


# Each rewrite of a status file that stays open is visible.
def test_status(space):
    fd = os.open(f"{here}/{space}/status", os.O_RDWR | os.O_CREAT, 0o644)
    for i in range(5):
        os.ftruncate(fd, 0)
        os.pwrite(fd, b"state %d\n" % i, 0)
        assert get(f"{here}/{space}/status") == b"state %d\n" % i
        os.pwrite(fd, b"S", 0)
        assert get(f"{here}/{space}/status") == b"State %d\n" % i
    os.close(fd)


# Two mounts that keep a file open do not undo each other's writes.
def test_held_by_two(space):
    put(f"{here}/{space}/held", b"......")
    expect(f"{there}/{space}/held", b"......")
    fds = [os.open(f"{m}/{space}/held", os.O_RDWR) for m in (here, there)]
    for i in range(4):
        os.pwrite(fds[i % 2], b"%d" % i, i)
    for fd in fds:
        os.close(fd)
    expect(f"{here}/{space}/held", b"0123..")


# SEEK_END includes the writes of another process that has not closed the file.
def test_end_of_two(space):
    put(f"{here}/{space}/end", b"")
    writer = subprocess.Popen(
        ["sh", "-c", "exec 3<>$0; echo one >&3; echo two >&3; echo; read x", f"{here}/{space}/end"],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    fd = os.open(f"{here}/{space}/end", os.O_RDWR)
    writer.stdout.readline()
    assert os.lseek(fd, 0, os.SEEK_END) == 8
    os.write(fd, b"three\n")
    os.close(fd)
    writer.communicate(b"\n")
    expect(f"{here}/{space}/end", b"one\ntwo\nthree\n")


# Creating files in a directory does not recreate it after it is renamed.
def test_moved_while_files_are_made(space):
    where = f"{here}/{space}/busy"
    for mount in (here, there):
        os.mkdir(where)
        os.mkdir(f"{where}/now")
        wait("now", lambda: os.path.isdir(f"{there}/{space}/busy/now"))
        maker = subprocess.Popen(
            ["sh", "-c", 'while echo x >"$0/$((n += 1))"; do :; done', f"{where}/now"],
            stderr=subprocess.DEVNULL)
        wait("files", lambda: len(os.listdir(f"{where}/now")) > 3)
        os.rename(f"{mount}/{space}/busy/now", f"{mount}/{space}/busy/old")
        maker.wait()
        assert os.listdir(where) == ["old"], os.listdir(where)
        subprocess.run(["rm", "-r", where], check=True)


# A working directory follows renames by other mounts.
def test_working_directory_moved(space):
    for move in (lambda at: os.rename(f"{at}/a/b", f"{at}/a/c"),
                 lambda at: os.rename(f"{at}/a", f"{at}/d"),
                 lambda at: (os.rename(f"{at}/a/b", f"{at}/b"), os.mkdir(f"{at}/a/b"))):
        os.makedirs(f"{here}/{space}/cwd/a/b/sub")
        put(f"{here}/{space}/cwd/a/b/f", b"x")
        wait("b", lambda: os.path.exists(f"{there}/{space}/cwd/a/b/f"))
        os.chdir(f"{here}/{space}/cwd/a/b")
        fd = os.open(".", os.O_RDONLY)
        inode = os.stat(".").st_ino
        move(f"{there}/{space}/cwd")
        assert sorted(os.listdir(".")) == ["f", "sub"]
        assert sorted(os.listdir(fd)) == ["f", "sub"]
        assert os.stat(".").st_ino == inode
        assert get("f") == b"x"
        put("g", b"new")
        os.rename("g", "sub/g")
        os.unlink("f")
        assert os.listdir("..") and os.listdir("sub") == ["g"]
        os.close(fd)
        os.chdir("/")
        subprocess.run(["rm", "-r", f"{there}/{space}/cwd"], check=True)
        wait("the end", lambda: not os.path.exists(f"{here}/{space}/cwd"))


# A removed working directory is empty, and nothing can be created in it.
def test_working_directory_removed(space):
    os.makedirs(f"{here}/{space}/cwd/a")
    wait("a", lambda: os.path.exists(f"{there}/{space}/cwd/a"))
    os.chdir(f"{here}/{space}/cwd/a")
    os.rmdir(f"{there}/{space}/cwd/a")
    wait("the end", lambda: not os.path.exists(f"{here}/{space}/cwd/a"))
    for _ in range(2):
        assert os.listdir(".") == [] and os.stat(".").st_nlink == 0
        for make in (lambda: put("f", b""), lambda: os.mkdir("d"), lambda: os.stat("f")):
            try:
                make()
                sys.exit("an entry was created in a removed directory")
            except FileNotFoundError:
                pass
    os.chdir("..")
    assert os.listdir(".") == []


# A path is resolved by its current names, not by cached inodes.
def test_directory_replaced(space):
    top = f"{here}/{space}/replaced"
    os.makedirs(f"{top}/d")
    os.mkdir(f"{top}/e")
    put(f"{top}/d/x", b"old")
    wait("x", lambda: get(f"{there}/{space}/replaced/d/x") == b"old")
    os.listdir(f"{top}/e")
    os.chdir(f"{there}/{space}/replaced")
    for name in "e", "d":
        os.mkdir("new")
        put("new/x", b"new")
        os.rename(name, f"{name}.old")
        os.rename("new", name)
    catch_up()
    os.stat(f"{top}/e")
    put(f"{top}/d/x", b"here")
    expect(f"{there}/{space}/replaced/d/x", b"here")
    assert get(f"{top}/d.old/x") == b"old"
    os.chdir("/")
    subprocess.run(["rm", "-r", top], check=True)


# A directory that is recreated at once does not appear to be missing.
def test_name_reused(space):
    for i in range(4):
        name = f"{space}/again{i}"
        os.mkdir(f"{there}/{name}")
        wait(name, lambda: os.path.isdir(f"{here}/{name}"))
        os.path.exists(f"{here}/{name}/none")
        os.rmdir(f"{there}/{name}")
        os.mkdir(f"{there}/{name}")
        put(f"{there}/{name}.done", b"")
        wait("done", lambda: os.path.exists(f"{here}/{name}.done"))
        assert os.path.isdir(f"{here}/{name}")


# A new file stays readable through its descriptor after its name is removed.
def test_taken_before_it_was_read(space):
    for take in os.unlink, lambda name: os.rename(name, f"{name}.2"):
        name = f"{space}/taken"
        fd = os.open(f"{here}/{name}", os.O_RDWR | os.O_CREAT)
        os.write(fd, b"hello")
        os.fsync(fd)
        expect(f"{there}/{name}", b"hello")
        take(f"{there}/{name}")
        catch_up()
        assert subprocess.run(["test", "-e", f"{here}/{name}"]).returncode == 1
        assert os.pread(fd, 9, 0) == b"hello"
        os.close(fd)


# Another process can open an unlinked file through /proc.
def test_opened_by_another(space):
    fd = os.open(f"{here}/{space}/mine", os.O_RDWR | os.O_CREAT)
    os.write(fd, b"hello")
    os.unlink(f"{here}/{space}/mine")
    assert get(f"/proc/{os.getpid()}/fd/{fd}") == b"hello"
    os.close(fd)


# An open directory never appears empty while it is being renamed.
def test_listed_while_moved(space):
    top = f"{here}/{space}/listed"
    os.makedirs(f"{top}/0")
    put(f"{top}/0/f", b"x")
    wait("f", lambda: os.path.exists(f"{there}/{space}/listed/0/f"))
    fd = os.open(f"{top}/0", os.O_RDONLY)
    mover = subprocess.Popen(
        ["sh", "-c", 'for i in $(seq 100); do mv "$0/$((i - 1))" "$0/$i"; sleep 0.01; done',
         f"{there}/{space}/listed"])
    while mover.poll() is None:
        assert os.listdir(fd) == ["f"]
    os.close(fd)
    subprocess.run(["rm", "-r", top], check=True)


RELEASES = """
import ctypes, os, sys, time
os.chdir(sys.argv[1])
libc = ctypes.CDLL(None, use_errno=True)
for i in range(100):
    if sys.argv[2] == "exchange":
        if libc.renameat2(-100, b"cur", -100, b"new", 2):
            sys.exit(os.strerror(ctypes.get_errno()))
    else:
        os.rename("cur", "old")
        os.rename("new", "cur")
        os.rename("old", "new")
    time.sleep(0.01)
"""


# Reads relative to an open directory stay in it when its name is reused.
def test_read_while_replaced(space):
    top = f"{here}/{space}/release"
    for d in "cur", "new":
        os.makedirs(f"{top}/{d}/sub")
        put(f"{top}/{d}/a", d.encode())
        put(f"{top}/{d}/sub/b", d.encode())
    wait("b", lambda: os.path.exists(f"{there}/{space}/release/new/sub/b"))

    def read(name, fd):
        try:
            f = os.open(name, os.O_RDONLY, dir_fd=fd)
        except OSError as e:
            with open(f"{here}/ctl/last_error") as last:
                sys.exit(f"{e}: {last.read()}")
        try:
            return os.read(f, 10)
        finally:
            os.close(f)

    for how in "exchange", "rename":
        mover = subprocess.Popen(
            [sys.executable, "-c", RELEASES, f"{there}/{space}/release", how])
        n = 0
        while mover.poll() is None:
            try:
                fd = os.open(f"{top}/cur", os.O_RDONLY | os.O_DIRECTORY)
            except FileNotFoundError:
                assert how == "rename"
                continue
            a, b = read("a", fd), read("sub/b", fd)
            assert a == b == read("a", fd), (a, b)
            os.close(fd)
            n += 1
        assert mover.returncode == 0 and n > 10, n
    subprocess.run(["rm", "-r", top], check=True)


# An open file in the old release does not redirect paths to that release.
def test_released_under_a_log(space):
    for how, old in ("rename", "old"), ("exchange", "new"):
        top = f"{space}/{how}d"
        for d in "cur", "new":
            os.makedirs(f"{there}/{top}/{d}")
            for f in "read", "written", "removed":
                put(f"{there}/{top}/{d}/{f}", d.encode())
        put(f"{there}/{top}/cur/log", b"")
        wait("log", lambda: os.path.exists(f"{here}/{top}/cur/log"))
        log = os.open(f"{here}/{top}/cur/log", os.O_WRONLY | os.O_APPEND)
        os.stat(f"{here}/{top}/cur/read")
        put(f"{here}/{top}/cur/written", b"cur")
        put(f"{here}/{top}/cur/removed", b"cur")
        if how == "rename":
            os.rename(f"{there}/{top}/cur", f"{there}/{top}/old")
            os.rename(f"{there}/{top}/new", f"{there}/{top}/cur")
        else:
            exchange(f"{there}/{top}/cur", f"{there}/{top}/new")
        catch_up()
        os.write(log, b"line")
        os.fsync(log)
        put(f"{here}/{top}/cur/written", b"here")
        os.unlink(f"{here}/{top}/cur/removed")
        put(f"{here}/{top}/cur/made", b"")
        assert get(f"{here}/{top}/cur/read") == b"new", how
        assert sorted(os.listdir(f"{here}/{top}/cur")) == ["made", "read", "written"], how
        expect(f"{there}/{top}/cur/written", b"here")
        wait("made", lambda: os.path.exists(f"{there}/{top}/cur/made"))
        assert get(f"{there}/{top}/{old}/written") == b"cur", how
        assert get(f"{there}/{top}/{old}/removed") == b"cur", how
        assert not os.path.exists(f"{there}/{top}/{old}/made"), how
        os.close(log)


# A write fails if the directory of its pending creation has been removed.
def test_directory_removed_below():
    space = "keys"
    os.mkdir(f"{here}/{space}/below")
    wait("below", lambda: os.path.isdir(f"{there}/{space}/below"))
    f = os.open(f"{here}/{space}/below/f", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.rmdir(f"{there}/{space}/below")
    try:
        os.write(f, b"x" * 5000)
        os.fsync(f)
        sys.exit("a write into a removed directory succeeded")
    except OSError:
        pass
    try:
        os.close(f)
    except OSError:
        pass
    assert not os.path.exists(f"{there}/{space}/below")


if not os.environ["CAN_MAP"]:
    del test_mapped, test_mapped_and_appended, test_mapped_under_locks
run_tests(globals(), "keys", "blobs")
