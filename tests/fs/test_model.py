# SPDX-License-Identifier: Apache-2.0
"""Random operations give the same results and the same tree on the mount as in a local
directory. TEST_SEED selects another run, and TEST_STEPS lengthens it."""
import collections
import errno
import hashlib
import os
import random
import stat

from tallytest import seed
from tallytest.files import APPEND, CREATE, get, outcome, put

Handle = collections.namedtuple("Handle", "flags fds")  # a descriptor in each tree
FLAGS = [os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR | os.O_CREAT, os.O_RDWR | os.O_APPEND,
         CREATE, APPEND, os.O_RDWR | os.O_CREAT | os.O_EXCL]


def attributes(path):
    st = os.lstat(path)
    # The size and link count of a directory depend on the file system.
    return st.st_mode, None if stat.S_ISDIR(st.st_mode) else st.st_size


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


class Trees:
    """A local directory and one in the mount. Each call is printed."""

    def __init__(self, *roots):
        self.roots, self.handles, self.random = roots, [], random.Random(seed())
        for root in roots:
            os.mkdir(root)

    def paths(self):
        """Return a random name in each tree."""
        name = "/".join(self.random.choices("abcd", k=self.random.choice((1, 1, 2, 3))))
        return [f"{root}/{name}" for root in self.roots]

    def data(self):
        size = self.random.choice((0, 1, 5, 100, 512, 513, 4096, 5000, 65536, 65537, 100000))
        return self.random.randbytes(1) * size

    @staticmethod
    def both(name, call, *pairs):
        """Make the call in both trees, and require the same result or errno."""
        local, mounted = (brief(outcome(call, *arguments)) for arguments in zip(*pairs))
        print(name, *(pair[1] for pair in pairs), "=", local)
        assert mounted == local

    def open(self):
        def call(path):
            if os.path.isdir(path):  # a directory opens, too
                raise OSError(errno.EISDIR, "")
            fds.append(os.open(path, flags, 0o644))

        flags, fds = self.random.choice(FLAGS), []
        self.both(f"open {flags:o}", call, self.paths())
        if fds:
            self.handles.append(Handle(flags, fds))

    def close(self, handle):
        self.both("close", os.close, handle.fds)
        self.handles.remove(handle)

    def use_handle(self):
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

    def step(self):
        body, size = self.data(), self.random.choice((0, 7, 3000))
        mode = self.random.choice((0o600, 0o755, 0o444))
        if os.geteuid():  # the trees must stay accessible
            mode |= 0o700
        calls = {
            "write": lambda p: put(p, body),
            "append": lambda p: put(p, body, APPEND),
            "mkdir": os.mkdir,
            "unlink": os.unlink,
            "rmdir": os.rmdir,
            "symlink": lambda p: os.symlink("a/b", p),
            "chmod": lambda p: os.path.islink(p) or os.chmod(p, mode),
            "truncate": lambda p: os.truncate(p, size),
            "utime": lambda p: (os.utime(p, ns=(0, 12345)), os.stat(p).st_mtime_ns),
            "listdir": lambda p: sorted(os.listdir(p)),
        }
        if not self.handles:  # otherwise, a truncation may be pending
            calls.update(stat=attributes, read=get)
        name = self.random.choice([*calls, "rename", "open", *["use"] * 4 * bool(self.handles)])
        if name in calls:
            self.both(name, calls[name], self.paths())
        elif name == "rename":
            self.both(name, os.rename, self.paths(), self.paths())
        elif name == "use":
            self.use_handle()
        elif len(self.handles) < 6:
            self.open()

    def compare(self):
        """Close all files, and return the number of entries."""
        for handle in list(self.handles):
            self.close(handle)
        local, mounted = map(describe, self.roots)
        assert mounted == local
        return len(local)


def test_tree_agrees_with_a_local_one(sandbox, here, space):
    trees, sizes = Trees(sandbox.dir / "tree", f"{here}/{space}/tree"), []
    for _ in range(0, int(os.environ.get("TEST_STEPS") or 1500), 100):
        for _ in range(100):
            trees.step()
        sizes.append(trees.compare())
    assert max(sizes) > 3
