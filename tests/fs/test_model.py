# SPDX-License-Identifier: Apache-2.0
"""Random operations give the same results and the same tree on mounts as in a local
directory. TEST_SEED selects another run, and TEST_STEPS lengthens it.

A lookup refreshes what a mount and its kernel know of a name, and so hides defects. Only the
operations and an occasional comparison look up paths in a mount; all choices use the local tree."""
import collections
import contextlib
import fcntl
import hashlib
import os
import random
import re
import shutil
import stat

import pytest

from tallytest import run, seed
from tallytest.client import acting_as
from tallytest.files import APPEND, CREATE, RENAME_NOREPLACE, exchange, get, outcome, put, rename2
from tallytest.mount import CAN_RESEND, Mount, start_remote_tree

STEPS = int(os.environ.get("TEST_STEPS") or 600)
STEPS_PER_COMPARISON = 100
USER = 1234
Handle = collections.namedtuple("Handle", "flags fds")  # a descriptor in each tree
FLAGS = [os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR | os.O_CREAT, os.O_RDWR | os.O_APPEND,
         CREATE, APPEND, os.O_RDWR | os.O_CREAT | os.O_EXCL]


def attributes(path):
    st = os.lstat(path)
    # The size and link count of a directory depend on the file system.
    return st.st_mode, None if stat.S_ISDIR(st.st_mode) else (st.st_size, st.st_nlink)


def is_free(path):
    return os.path.isdir(os.path.dirname(path)) and not os.path.lexists(path)


def is_writable(path):
    return os.path.isfile(path) or is_free(path)


def creates_in_removed_directory(call, path):
    """The mount refuses the first lookup in such a directory, so that the kernel starts again.
    For the new name of these calls, the kernel returns the error instead."""
    return call in ("mkdir", "symlink", "link") and os.stat(os.path.dirname(path)).st_nlink == 0


def starts_in_removed_directory(path):
    origin = re.match(r"/proc/self/fd/\d+", str(path))
    return origin and os.stat(origin[0]).st_nlink == 0


def link(old, new):
    os.link(old, new, follow_symlinks=False)


def rename_noreplace(old, new):
    rename2(old, new, RENAME_NOREPLACE)


def brief(result):
    if isinstance(result, bytes):
        return f"{len(result)} bytes, {hashlib.md5(result).hexdigest()}"
    return result


def describe(root):
    tree = {}
    for directory, dirs, files in os.walk(root):
        for path in (os.path.join(directory, name) for name in dirs + files):
            body = os.readlink(path) if os.path.islink(path) else os.path.isfile(path) and get(path)
            tree[os.path.relpath(path, root)] = attributes(path), brief(body)
    return tree


class Host:
    """A mount in which `top` shows the directory `key` of a namespace."""

    def __init__(self, mount, top, key):
        os.makedirs(f"{top}/tree", exist_ok=True)
        self.mount, self.root, self.key = mount, f"{top}/tree", f"{key}/tree"
        self.lock = os.open(f"{top}/lock", os.O_RDWR | os.O_CREAT)
        self.directories = []  # open ones, as a descriptor in each tree
        self.has_crashed = False

    def finish_closes(self):
        """close(2) does not wait until a truncation is stored, but the next request does."""
        os.fsync(self.lock)

    def catch_up(self):
        """Wait until the mount has the latest revision, without looking up a path."""
        fcntl.flock(self.lock, fcntl.LOCK_EX)
        fcntl.flock(self.lock, fcntl.LOCK_UN)

    def close_directories(self, keep=0):
        while len(self.directories) > keep:
            for fd in self.directories.pop(0):
                os.close(fd)


def local_host(sandbox, node, space, key):
    mount = Mount(sandbox, node, f"on-{node.name}", "allow_other").start().wait_until_caching()
    return Host(mount, f"{mount}/{space}/{key}", key)


class Trees:
    """A local directory, and one that the hosts take turns to use. Each call is printed."""

    def __init__(self, sandbox, space, hosts):
        self.local, self.saved = sandbox.dir / "tree", sandbox.dir / "saved"
        self.space, self.hosts, self.host = space, hosts, hosts[0]
        self.handles, self.saved_revision = [], None
        self.random = random.Random(f"{seed()} {space} {self.host.key}")
        self.new_names = collections.deque("a", maxlen=3)  # from renames and links
        self.local.mkdir()

    def origins(self):
        """Return the same directory in each tree: the root, or an open one, wherever it is now."""
        if self.host.directories and self.random.random() < 0.3:
            return [f"/proc/self/fd/{fd}" for fd in self.random.choice(self.host.directories)]
        return self.local, self.host.root

    def paths(self, suits, origins=None):
        """Return a random name in each tree. Usually, suits() is true of the local one."""
        origins = origins or self.origins()
        for attempt in range(self.random.choice((1, 30, 30, 30, 30))):
            name = "/".join(self.random.choices("abcd", k=self.random.choice((1, 2, 2, 3, 3))))
            if attempt == 0 and self.random.random() < 0.6:  # the other host may not know it yet
                name = self.random.choice(self.new_names)
            if suits(f"{origins[0]}/{name}"):
                break
        return [f"{origin}/{name}" for origin in origins]

    def data(self):
        size = self.random.choice((0, 1, 5, 100, 512, 513, 4096, 5000, 65536, 65537, 100000))
        return self.random.randbytes(1) * size

    def both(self, name, call, *pairs):
        """Make the call in both trees, and require the same result or errno."""
        local, mounted = (brief(outcome(call, *arguments)) for arguments in zip(*pairs))
        print(name, *(pair[1] for pair in pairs), "=", local)
        if mounted == "ESTALE" and creates_in_removed_directory(name, pairs[-1][0]):
            mounted = outcome(call, *(pair[1] for pair in pairs))
        # A new worker cannot learn the mode of a removed directory, and admits only root.
        if mounted == "EACCES" and local in ("ENOENT", "ENOTDIR", "ELOOP") and self.host.has_crashed:
            if any(starts_in_removed_directory(pair[0]) for pair in pairs):
                return
        assert mounted == local

    def open(self, flags, paths):
        """Return a descriptor in each tree, or none."""
        fds = []
        self.both(f"open {flags:o}", lambda path: fds.append(os.open(path, flags, 0o644)), paths)
        print("descriptors", fds[1:])
        return fds

    def open_file(self):
        flags, paths = self.random.choice(FLAGS), self.paths(is_writable)
        if len(self.handles) == 6 or os.path.isdir(paths[0]):
            return
        fds = self.open(flags, paths)
        if fds:
            self.handles.append(Handle(flags, fds))

    def open_directory(self):
        """With O_PATH, the mount is not told, just as for a working directory."""
        flags = os.O_DIRECTORY | self.random.choice((os.O_RDONLY, os.O_PATH))
        fds = self.open(flags, self.paths(os.path.isdir))
        if fds:
            self.host.directories.append(fds)
            self.host.close_directories(keep=3)

    def close(self, handle):
        self.both("close", os.close, handle.fds)
        self.handles.remove(handle)

    def close_files(self):
        for handle in list(self.handles):
            self.close(handle)
        self.host.finish_closes()

    def use_handle(self):
        if not self.handles:
            return
        h, what = self.random.choice(self.handles), self.random.randrange(6)
        access = h.flags & os.O_ACCMODE
        if what == 0 and access != os.O_RDONLY:
            body, at = self.data(), self.random.choice((0, 3, 600, 70000))
            if h.flags & os.O_APPEND:
                self.both("append", lambda fd: os.write(fd, body), h.fds)
            else:
                self.both(f"pwrite at {at}", lambda fd: os.pwrite(fd, body, at), h.fds)
        elif what == 1 and access != os.O_RDONLY:
            size = self.random.choice((0, 3, 1000, 80000))
            self.both(f"ftruncate to {size}", lambda fd: os.ftruncate(fd, size), h.fds)
        elif what == 2 and access == os.O_RDWR:
            self.both("pread", lambda fd: os.pread(fd, 300000, 0), h.fds)
        elif what == 3:
            self.both("fsync", os.fsync, h.fds)
        elif what == 4:
            self.both("fchmod", lambda fd: os.fchmod(fd, 0o640), h.fds)
        else:
            self.close(h)

    def use_name(self):
        body, size = self.data(), self.random.choice((0, 7, 3000))
        mode = self.random.choice((0o600, 0o755, 0o444))
        if os.geteuid():  # the trees must stay accessible
            mode |= 0o700
        calls = {
            "write": lambda p: put(p, body),
            "append": lambda p: put(p, body, APPEND),
            "unlink": os.unlink,
            "rmdir": os.rmdir,
            "symlink": lambda p: os.symlink("a/b", p),
            "chmod": lambda p: os.chmod(p, mode),
            "truncate": lambda p: os.truncate(p, size),
            "utime": lambda p: (os.utime(p, ns=(0, 12345)), os.stat(p).st_mtime_ns),
            "listdir": lambda p: sorted(os.listdir(p)),
        }
        if not self.handles:  # otherwise, a truncation may be pending
            calls.update(stat=attributes, read=get)
        name = self.random.choice(list(calls))
        suits = {"write": is_writable, "append": is_writable, "symlink": is_free,
                 "truncate": os.path.isfile, "read": os.path.isfile,
                 "rmdir": os.path.isdir, "listdir": os.path.isdir}
        self.both(name, calls[name], self.paths(suits.get(name, os.path.lexists)))

    def make_directory(self):
        self.both("mkdir", os.mkdir, self.paths(is_free))

    def use_two_names(self):
        exists, is_dir, is_file = os.path.lexists, os.path.isdir, os.path.isfile
        calls = [(os.rename, is_dir, is_free), (os.rename, is_dir, is_dir),
                 (os.rename, is_file, is_writable), (rename_noreplace, exists, is_free),
                 (exchange, exists, exists)]
        if self.space != "cache":
            calls += [(link, is_file, is_free)]
        call, old, new = self.random.choice(calls)
        origins = self.origins()
        sources, targets = self.paths(old, origins), self.paths(new)
        # The kernel checks for loops at the old location of an open directory.
        if is_dir(sources[0]) or is_dir(targets[0]):
            targets = self.paths(new, origins)
        self.both(call.__name__, call, sources, targets)
        if targets[0].startswith(f"{self.local}/") and exists(targets[0]):
            self.new_names.append(os.path.relpath(targets[0], self.local))

    def change_host(self):
        """Files are closed first, since open ones differ from local ones by design."""
        host = self.random.choice(self.hosts)
        if host is not self.host:
            self.close_files()
            self.host = host
            host.catch_up()

    def save_or_revert(self):
        """Remember the present state, or return to the remembered one."""
        if self.space == "cache":  # it has no history
            return
        self.close_files()
        self.host.catch_up()
        api = self.host.mount.node.api
        if self.saved_revision is None:
            self.saved_revision = int(api.expect(200, "GET", "fs/stat").headers["X-Tally-Revision"])
            print("save revision", self.saved_revision)
            run("cp", "-a", self.local, self.saved)
            return
        selection = {"space": self.space, "path": self.host.key, "since": self.saved_revision}
        response = api.request("POST", "revert", {**selection, "yes": True})
        print(response)
        assert response.status == 200 or "no change that you may see" in response.text
        for host in self.hosts:  # the local directories are about to be replaced
            host.close_directories()
        shutil.rmtree(self.local)
        self.saved.rename(self.local)
        self.saved_revision = None
        self.host.catch_up()

    def crash_worker(self):
        self.close_files()
        if CAN_RESEND:
            print("crash the worker of", self.host.mount)
            self.host.mount.crash_worker()
            self.host.has_crashed = True

    def step(self):
        weights = {self.use_name: 40, self.use_two_names: 40, self.make_directory: 5,
                   self.open_file: 5, self.use_handle: 15, self.open_directory: 4,
                   self.save_or_revert: 1.5}
        if self.random.random() < (0.2 if self.handles else 0.6):
            self.change_host()
        self.random.choices(list(weights), weights.values())[0]()

    def compare(self):
        """Close all files, and return the number of entries."""
        self.close_files()
        print("compare", self.host.root)
        local = describe(self.local)
        assert describe(self.host.root) == local
        return len(local)

    def run(self):
        sizes = []
        for step in range(1, STEPS + 1):
            self.step()
            if step in (STEPS // 4, 3 * STEPS // 4):
                self.crash_worker()
            if step % STEPS_PER_COMPARISON == 0:
                sizes.append(self.compare())
        assert max(sizes) > 3


def test_one_mount_agrees_with_a_local_tree(sandbox, shared_node, space):
    """Files stay open for longer than with two."""
    Trees(sandbox, space, [local_host(sandbox, shared_node, space, "one")]).run()


@pytest.mark.parametrize("space, as_user, has_prefix, has_subdir", [
    ("keys", False, False, False), ("keys", True, True, False),
    ("cache", True, False, True), ("blobs", False, True, True)])
def test_two_mounts_agree_with_a_local_tree(sandbox, remote_cluster, space, as_user, has_prefix,
                                            has_subdir):
    """One is on the leader's socket. The other has an ordinary key, and uses a follower."""
    key = "user" if as_user else "root"
    leader = remote_cluster.leader()
    remote, top = start_remote_tree(sandbox, remote_cluster, "remote", space, key,
                                    has_prefix=has_prefix, has_subdir=has_subdir)
    hosts = [Host(remote, top, key), local_host(sandbox, leader, space, key)]
    trees = Trees(sandbox, space, hosts)
    with contextlib.ExitStack() as stack:
        if as_user and os.geteuid() == 0:
            for path in sandbox.dir, trees.local, hosts[0].root:
                os.chown(path, USER, USER)
            stack.enter_context(acting_as(USER, []))
        trees.run()
