# SPDX-License-Identifier: Apache-2.0
"""Random operations give the same results and the same tree on mounts as in a local
directory. TEST_SEED selects other runs and conditions, and TEST_STEPS lengthens them.

Two hosts take turns under a lock, and their files stay open meanwhile. Periods in which they work
on a tree of names alternate with periods in which they share two files. Readers stop at the start,
middle and end of a file, truncations stay open across locks, and the space runs out.

Only the two promises of SEMANTICS.md make a result differ from the local one. They are described
at Handle.has_claim() and Trees.unstored().

A lookup refreshes what a mount and its kernel know of a name, and so hides defects. Only the
operations and an occasional comparison look up paths in a mount; all choices use the local tree.

A second model changes modes and owners under a mount to which they apply. That mount must agree
with one that does not cache, and its change feed must have no name that it could not list."""
import collections
import contextlib
import fcntl
import io
import os
import random
import re
import shutil
import stat
import struct
import sys

import pytest
from drawn import (NEIGHBOUR, TENANT, USER, brief, can_read, can_write, draw_call, new_cluster,
                   range_lock, start_mount)

from tallytest import RAW, run, seed, wait_for
from tallytest.client import Client, acting_as
from tallytest.conditions import CLIENTS, FORCED_WAITS, NODES, STORES, contents, deal, draw_size
from tallytest.files import (APPEND, CREATE, RENAME_NOREPLACE, exchange, fork, get, join, opened,
                             outcome, put, rename2)
from tallytest.mount import CAN_RESEND, VALUE_MAX

STEPS = int(os.environ.get("TEST_STEPS") or 1000)
STEPS_PER_PERIOD = 125
RUNS = 5
READAHEAD = 128 << 10
FLAGS = [os.O_RDONLY, os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR | os.O_CREAT,
         os.O_RDWR | os.O_APPEND, os.O_RDWR | os.O_TRUNC, CREATE, APPEND,
         os.O_RDWR | os.O_CREAT | os.O_EXCL]


class Handle:
    """A descriptor in each tree."""

    def __init__(self, flags, fds):
        self.flags, self.fds, self.inode = flags, fds, os.fstat(fds[0]).st_ino
        self.found = None  # the content that its O_TRUNC has yet to remove from the store
        self.is_under_lock = False  # when it was opened
        self.is_unwritten = bool(flags & os.O_TRUNC)
        self.has_rival = False  # another truncation since its own
        self.position = "start"  # or "middle" or "end"
        self.was_paged = self.was_overwritten = False

    def has_claim(self, space):
        """Return whether this reader may keep overwritten content until it is synced."""
        is_program = space == "blobs" and os.fstat(self.fds[0]).st_mode & 0o111
        return self.position == "middle" or self.was_paged or is_program


def attributes(path):
    st = os.lstat(path)
    # The size and link count of a directory depend on the file system.
    return st.st_mode, None if stat.S_ISDIR(st.st_mode) else (st.st_size, st.st_nlink)


def inode_of(path):
    return os.stat(path).st_ino if os.path.isfile(path) else None


def read_all(fd):
    data = b""
    while more := os.pread(fd, 1 << 20, len(data)):
        data += more
    return data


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
        self.lock = os.open(f"{top}/lock", os.O_RDWR | os.O_CREAT, 0o666)
        self.top = os.open(top, os.O_RDONLY | os.O_DIRECTORY)
        self.directories = []  # open ones, as a descriptor in each tree
        self.handles, self.has_crashed = [], False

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


class Trees:
    """A local directory, and one that the hosts take turns to use. Each call is printed."""

    def __init__(self, directory, rng, api, admin, tenant, space, hosts):
        self.local, self.saved = directory / "tree", directory / "saved"
        self.random, self.api, self.tenant, self.space = rng, api, tenant, space
        self.admin, self.hosts, self.host = admin, hosts, hosts[0]
        self.saved_revision = None
        self.locked = None  # the Handle that has the lock, and the call that took it
        self.shares_files = False
        self.new_names = collections.deque("a", maxlen=3)  # from renames and links
        self.local.mkdir()

    @property
    def handles(self):
        return self.host.handles

    def origins(self):
        """Return the same directory in each tree: the root, or an open one, wherever it is now."""
        if self.host.directories and self.random.random() < 0.3:
            return [f"/proc/self/fd/{fd}" for fd in self.random.choice(self.host.directories)]
        return self.local, self.host.root

    def paths(self, suits, origins=None):
        """Return a random name in each tree. Usually, suits() is true of the local one."""
        if self.shares_files:
            name = self.random.choice("xxxy")
            return [f"{self.local}/{name}", f"{self.host.root}/{name}"]
        origins = origins or self.origins()
        for attempt in range(self.random.choice((1, 30, 30, 30, 30))):
            name = "/".join(self.random.choices("abcd", k=self.random.choice((1, 2, 2, 3, 3))))
            if attempt == 0 and self.random.random() < 0.6:  # the other host may not know it yet
                name = self.random.choice(self.new_names)
            if suits(f"{origins[0]}/{name}"):
                break
        return [f"{origin}/{name}" for origin in origins]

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
        self.store_foreign_truncation(paths[0])
        found = get(paths[0]) if flags & os.O_TRUNC and os.path.isfile(paths[0]) else b""
        fds = self.open(flags, paths)
        if not fds:
            return
        h = Handle(flags, fds)
        self.handles.append(h)
        if flags & os.O_TRUNC:
            self.record_overwrite(h.inode, h)
            h.found, h.is_under_lock = found, bool(self.locked)
        elif self.unstored(h.inode):
            h.was_overwritten = True

    def handles_of(self, inode, hosts=None):
        return [h for host in hosts or self.hosts for h in host.handles if h.inode == inode]

    def unstored(self, inode, hosts=None):
        """Return the handles whose O_TRUNC waits for a write. Until then, only the writers on
        that host are sure to find the file empty."""
        return [h for h in self.handles_of(inode, hosts) if h.found is not None]

    def store_foreign_truncation(self, path):
        """Only an append has the same effect whether or not it sees the old content."""
        for host in self.hosts:
            for h in self.unstored(inode_of(path), [host]) if host is not self.host else ():
                self.both("fsync", os.fsync, h.fds)
                self.record_store(h.inode, host)
                self.host.catch_up()

    def record_store(self, inode, host=None):
        for h in self.unstored(inode, [host or self.host]):
            h.found = None
            self.record_overwrite(inode, h)

    def record_overwrite(self, inode, writer=None):
        others = [h for h in self.handles_of(inode) if h is not writer]
        for h in others:
            h.was_overwritten = not can_write(h.flags)
            h.has_rival = True
        if writer and any(h.is_unwritten for h in others):
            writer.has_rival = True

    def record_change(self, inode):
        """A reader is no longer at the end once its mount has newer content."""
        self.record_store(inode)
        for h in self.handles_of(inode):
            if h.position == "end":
                h.position = "middle"

    def record_read(self, inode, size, reader=None):
        """The readers of a large blob share pages, which hides how far each has come."""
        for h in self.handles_of(inode, [self.host]):
            if self.space == "blobs" and size > READAHEAD:
                h.was_paged |= h is not reader or h.position != "start"

    def end_claims(self, inode):
        """Let readers with a claim give it up. The others must follow at the next lock."""
        readers = [h for h in self.handles_of(inode, [self.host]) if h.was_overwritten]
        for h in readers:
            if h.has_claim(self.space):
                self.both("fsync", os.fsync, h.fds)
            h.was_overwritten = False
        if readers:
            self.host.catch_up()

    def open_directory(self):
        """With O_PATH, the mount is not told, just as for a working directory."""
        flags = os.O_DIRECTORY | self.random.choice((os.O_RDONLY, os.O_PATH))
        fds = self.open(flags, self.paths(os.path.isdir))
        if fds:
            self.host.directories.append(fds)
            self.host.close_directories(keep=3)

    def close(self, handle, host=None):
        self.both("close", os.close, handle.fds)
        if handle.found is not None:
            self.record_store(handle.inode, host)
        (host or self.host).handles.remove(handle)
        if self.locked and self.locked[0] is handle:
            self.record_unlock()

    def record_unlock(self):
        for h in self.handles:
            if h.found is not None and (h.is_under_lock or h.inode == self.locked[0].inode):
                self.record_store(h.inode)
        self.locked = None

    def close_file(self):
        if self.handles:
            handle = self.random.choice(self.handles)
            self.store_foreign_truncation(f"/proc/self/fd/{handle.fds[0]}")
            self.close(handle)

    def close_files(self):
        for host in self.hosts:
            for handle in list(host.handles):
                self.close(handle, host)
            host.finish_closes()

    def use_handle(self):
        if not self.handles:
            return
        h = self.random.choice(self.handles)
        name, call = draw_call(self.random, self.space, self.tenant, h.fds[0])
        if self.random.random() < 0.05:
            name, call = "fchmod", lambda fd: os.fchmod(fd, 0o640)
        elif can_read(h.flags) and self.random.random() < 0.15:
            name, call = "read all", read_all
        self.store_foreign_truncation(f"/proc/self/fd/{h.fds[0]}")
        if not can_write(h.flags):
            if self.unstored(h.inode):
                return
            self.end_claims(h.inode)
        verb, position = name.split()[0], os.lseek(h.fds[0], 0, os.SEEK_CUR)
        self.both(name, call, h.fds)
        if verb in ("read", "pread", "sendfile"):
            self.record_read(h.inode, os.fstat(h.fds[0]).st_size, h)
            h.position = "end" if call is read_all else "middle"
            h.was_paged |= verb == "sendfile"
        elif verb == "fsync":
            self.record_store(h.inode)
        elif verb == "ftruncate":
            self.record_truncate(h.inode)
        elif verb in ("write", "pwrite") and int(name.split()[1]):
            offset = position if verb == "write" else int(name.split()[3])
            self.record_write(h, offset, int(name.split()[1]))

    def record_truncate(self, inode):
        for h in self.unstored(inode):
            h.has_rival = True
        self.record_change(inode)

    def record_write(self, h, offset, size):
        """Of two concurrent overwrites of a value, each takes effect at its first write."""
        if h.is_unwritten and h.has_rival and offset == 0 and self.space != "blobs":
            if os.fstat(h.fds[1]).st_size == size:
                os.ftruncate(h.fds[0], size)
        self.record_change(h.inode)
        if h.is_unwritten:
            self.record_overwrite(h.inode, h)
        h.is_unwritten = False

    @contextlib.contextmanager
    def space_exhausted(self):
        def set_limit(value):
            self.admin.post("admin/limits/set",
                            {"tenant": self.tenant, "limits": {"bytes_on_disk": value}})

        set_limit(1)
        yield
        set_limit(0)
        os.fsync(self.host.top)

    def log_while_space_runs_out(self):
        """Like a shell, check each write(2) and nothing else."""
        paths = self.paths(is_writable)
        self.store_foreign_truncation(paths[0])
        # Another descriptor may have data in the buffer, and would report its loss.
        if any(can_write(h.flags) for h in self.handles_of(inode_of(paths[0]), [self.host])):
            return
        flags = self.random.choice((CREATE, APPEND))
        if not is_writable(paths[0]) or (inode_of(paths[0]) and len(get(paths[0])) > READAHEAD):
            return
        fds = self.open(flags, paths)
        if not fds:
            return
        for line in b"first\n", b"second\n":
            self.both("write", lambda fd, line=line: os.write(fd, line), fds)
        with self.space_exhausted():
            for line in b"third\n", b"fourth\n":
                if outcome(os.write, fds[1], line) != "EDQUOT":
                    os.write(fds[0], line)
            assert outcome(os.close, fds[1]) in (None, "EDQUOT")
            os.close(fds[0])
        self.record_change(inode_of(paths[0]))
        if flags == CREATE:
            self.record_overwrite(inode_of(paths[0]))

    def use_name(self):
        size = draw_size(self.random, self.space)
        body = contents(self.random, self.tenant, size)
        mode = self.random.choice((0o600, 0o755, 0o444))
        if os.geteuid():  # the trees must stay accessible
            mode |= 0o700
        calls = {
            "write": lambda p: put(p, body),
            "empty": lambda p: put(p, b""),
            "append": lambda p: put(p, body, APPEND),
            "unlink": os.unlink,
            "rmdir": os.rmdir,
            "chmod": lambda p: os.chmod(p, mode),
            "truncate": lambda p: os.truncate(p, size),
            "utime": lambda p: (os.utime(p, ns=(0, 12345)), os.stat(p).st_mtime_ns),
            "listdir": lambda p: sorted(os.listdir(p)),
            "stat": attributes,
            "read": get,
        }
        name = self.random.choice(["write", "empty", "append", "truncate", "stat", "read"]
                                  if self.shares_files else list(calls))
        suits = {"write": is_writable, "empty": is_writable, "append": is_writable,
                 "truncate": os.path.isfile, "read": os.path.isfile,
                 "rmdir": os.path.isdir, "listdir": os.path.isdir}
        paths = self.paths(suits.get(name, os.path.lexists))
        inode = inode_of(paths[0])
        if name != "append":
            self.store_foreign_truncation(paths[0])
        elif self.space != "blobs" and inode:
            held = sum(len(h.found) for h in self.unstored(inode))
            body = body[:max(VALUE_MAX - os.path.getsize(paths[0]) - held, 0)]
        if name in ("stat", "read") and self.unstored(inode):
            return
        is_foreign = self.unstored(inode) and not self.unstored(inode, [self.host])
        self.both(name, calls[name], paths)
        if not inode or is_foreign:
            return
        if name == "read":
            self.record_read(inode, os.path.getsize(paths[0]))
        elif name == "truncate":
            self.record_truncate(inode)
        elif name in ("write", "empty") or (name == "append" and body):
            self.record_change(inode)
        if name in ("write", "empty"):
            self.record_overwrite(inode)

    def make_directory(self):
        self.both("mkdir", os.mkdir, self.paths(is_free))

    def make_symlink(self):
        """Its target usually exists, so that later paths lead through it."""
        paths = self.paths(is_free)
        directory = os.path.dirname(paths[0])
        target, = self.paths(os.path.exists, [directory])
        self.both("symlink", os.symlink, [os.path.relpath(target, directory)] * 2, paths)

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

    def end_turn(self):
        """An unlock stores the writes and truncations that were made under its lock. Any other
        truncation stays open if the next host can find the file."""
        is_locked = bool(self.locked)
        if is_locked:
            handle, lock = self.locked
            self.both("unlock", lambda fd: lock(fd, fcntl.LOCK_UN), handle.fds)
            self.record_unlock()
        for h in (h for h in self.handles if can_write(h.flags)):
            unstored = self.unstored(h.inode, [self.host])
            if unstored and self.shares_files and all(each.found for each in unstored):
                continue
            if unstored or not is_locked:
                self.both("fsync", os.fsync, h.fds)
                self.record_store(h.inode)
        self.host.finish_closes()

    def change_host(self):
        self.end_turn()
        self.host = self.random.choice(self.hosts)
        print("turn of", self.host.mount)
        # Hosts do not share a removed file.
        for handle in [h for h in self.handles if not os.fstat(h.fds[0]).st_nlink]:
            self.close(handle)
        if not self.handles or self.random.random() < 0.3:
            self.host.catch_up()
            return
        handle, lock = self.random.choice(self.handles), self.random.choice((fcntl.flock, range_lock))
        operation = fcntl.LOCK_EX if can_write(handle.flags) else fcntl.LOCK_SH
        self.store_foreign_truncation(f"/proc/self/fd/{handle.fds[0]}")
        self.both(lock.__name__, lambda fd: lock(fd, operation), handle.fds)
        self.locked = handle, lock
        for h in self.handles:
            h.is_under_lock = False

    def save_or_revert(self):
        """Remember the present state, or return to the remembered one."""
        if self.space == "cache":  # it has no history
            return
        self.close_files()
        self.host.catch_up()
        if self.saved_revision is None:
            self.saved_revision = self.api.expect(200, "GET", "fs/stat").revision
            print("save revision", self.saved_revision)
            run("cp", "-a", self.local, self.saved)
            return
        # close(2) does not wait until its lock is released, and a revert refuses a locked file.
        wait_for(lambda: not self.api.get("locks")["locks"], "the release of closed files' locks")
        selection = {"space": self.space, "path": self.host.key, "since": self.saved_revision}
        response = self.api.request("POST", "revert", {**selection, "yes": True})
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
        if self.shares_files:
            weights = {self.change_host: 20, self.use_name: 8, self.open_file: 12,
                       self.use_handle: 70, self.close_file: 6,
                       self.log_while_space_runs_out: 2}
        else:
            weights = {self.use_name: 40, self.use_two_names: 40, self.make_directory: 5,
                       self.open_file: 5, self.use_handle: 15, self.close_file: 3,
                       self.open_directory: 4, self.make_symlink: 6, self.save_or_revert: 1.5}
            if self.random.random() < (0.2 if self.handles else 0.6):
                self.change_host()
        action, = self.random.choices(list(weights), weights.values())
        action()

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
            if step % STEPS_PER_PERIOD == 0:
                sizes.append(self.compare())
                self.shares_files = not self.shares_files
        assert max(sizes) > 3


def prepare(cluster, node, rng, tenant, space, client, as_user=False, has_prefix=False,
            has_subdir=False):
    """Start two mounts, and return a function that compares them with a local tree. The first
    is the client's on `node`. The second is on the leader, and may be root's instead."""
    sandbox, leader = cluster.sandbox, cluster.leader()
    api = sandbox.enter_context(leader.client(tenant=tenant))
    admin = sandbox.enter_context(leader.client())
    admin.get("limits")  # connects as root
    directory = sandbox.dir / tenant
    directory.mkdir()
    if tenant != "default":
        leader.api.post("admin/tenant/create", {"tenant": tenant})
    api.post("fs/mkdir", {"space": space, "path": "app"})
    as_user = os.geteuid() == 0 and (as_user or client in ("user", "owner"))
    if as_user:
        os.chown(directory, USER, USER)
        api.post("fs/setattr", {"space": space, "path": "app", "uid": USER, "gid": USER})
    first = start_mount(cluster, node, f"{tenant}1", client, *[f"subdir={space}/app"] * has_subdir,
                        tenant=tenant, prefix="app/" * has_prefix)
    second = start_mount(cluster, leader, f"{tenant}2", rng.choice(["root", client]), tenant=tenant)

    def compare():
        with acting_as(USER, []) if as_user else contextlib.nullcontext():
            hosts = [Host(first, first if has_subdir else f"{first}/{space}/app", "app"),
                     Host(second, f"{second}/{space}/app", "app")]
            Trees(directory, rng, api, admin, tenant, space, hosts).run()

    return compare


def compare_quietly(compare):
    """Print the calls only after a failure, so that they are not mixed with the test's own."""
    try:
        with contextlib.redirect_stdout(io.StringIO()) as calls:
            compare()
    except BaseException:
        print(calls.getvalue(), file=sys.stderr)
        raise


@pytest.mark.parametrize("number", range(RUNS))
def test_two_hosts_agree_with_a_local_tree(sandbox, number):
    the_seed, either = seed(), [False, True]
    drawn = deal(random.Random(the_seed), RUNS, client=CLIENTS, role=NODES, store=STORES,
                 forced_waits=FORCED_WAITS, space=["keys", "cache", "blobs", "blobs", "blobs"],
                 has_company=either, as_user=either, has_prefix=either, has_subdir=either)[number]
    print(drawn)
    role, store, rng = drawn.pop("role"), drawn.pop("store"), random.Random(f"{the_seed}/{number}")
    cluster = new_cluster(sandbox, 1 if role == "alone" else 2,
                          store if drawn["space"] == "blobs" else "disk", drawn.pop("forced_waits"))
    cluster.keep_leader().start()
    node = cluster.leader() if role in ("alone", "leader") else cluster.followers()[0]
    if role == "standby":
        cluster.assign(node, role)
    company = []
    if drawn.pop("has_company"):
        company += [fork(compare_quietly, prepare(cluster, node, random.Random(rng.random()),
                                                  NEIGHBOUR, drawn["space"], "tenant"))]
    prepare(cluster, node, rng, TENANT if drawn["client"] == "tenant" else "default", **drawn)()
    join(*company)


# --- Modes

DIRECTORY_MODES = [0o755] * 5 + [0o777, 0o711, 0o711, 0o711, 0o700, 0o744, 0o750, 0o300, 0o600]
FILE_MODES = [0o644, 0o644, 0o666, 0o600, 0o640, 0o622]
EVENT, PROGRESS = struct.Struct("<BBHHHQQQ"), 0


def read_feed(feed, until):
    """Return the revision and each path of the raw events up to a revision."""
    paths = []
    while True:
        _, kind, length, from_length, _, revision, _, _ = EVENT.unpack(feed.read(EVENT.size))
        if kind == PROGRESS and revision >= until:
            return paths
        paths += [(revision, feed.read(n).decode()) for n in (length, from_length) if n]


def observe(path):
    """Return all that can be read at a path."""
    def status():
        st = os.stat(path)
        return st.st_mode, st.st_uid, st.st_gid, st.st_size, st.st_nlink, st.st_mtime_ns

    def content():
        # A file with several names may be requested by its number, like an open one. Its
        # owner can then read it whatever the mode, and only the kernel would refuse that.
        st = os.stat(path)
        if stat.S_ISREG(st.st_mode) and st.st_nlink > 1 and st.st_uid == USER:
            if not st.st_mode & stat.S_IRUSR:
                return None
        return get(path)

    return outcome(status), outcome(content), outcome(lambda: sorted(os.listdir(path)))


class Modes:
    """Root changes the directory "app", and reads it through two of USER's mounts. The kernel
    checks no modes for root, so whatever is denied was denied by the daemon or by the mount."""

    def __init__(self, rng, api, space, writer, cached, uncached):
        self.random, self.api, self.space = rng, api, space
        self.writer, self.cached, self.uncached = writer, cached, uncached
        self.sync_fd = os.open(cached, os.O_RDONLY)
        self.directories = []  # open ones, as a descriptor in each of the three mounts
        self.used = collections.deque("a", maxlen=12)
        self.revisions = [self.revision()]
        self.listed = self.list_names()
        self.allowed = {}  # the paths that the feed may have at each revision

    def revision(self):
        return self.api.expect(200, "GET", "fs/stat").revision

    def list_names(self):
        """Return the paths that USER can find, also under the name that an exchange uses."""
        found = {"app"}
        for directory, dirs, files in os.walk(self.uncached):
            key = "app" + directory.removeprefix(self.uncached)
            found |= {f"{key}/{name}" for name in [*dirs, *files, ".0"]}
        return found

    def name(self, suits):
        for _ in range(30):
            name = "/".join(self.random.choices("abc", k=self.random.choice((1, 2, 2, 3, 3))))
            if suits(f"{self.writer}/{name}"):
                break
        self.used.append(name)
        return name

    def draw_change(self):
        """Return a call and its arguments. Some changes go through the mount under test."""
        rng, exists, is_dir, is_file = self.random, os.path.lexists, os.path.isdir, os.path.isfile
        top = self.cached if rng.random() < 0.2 else self.writer

        def path(suits):
            return f"{top}/{self.name(suits)}"

        def post(target, **arguments):
            return self.api.request("POST", target, {"space": self.space, **arguments}).status

        def expire(name):
            if is_file(f"{self.writer}/{name}"):
                post("fs/ttl", path=f"app/{name}", duration="1")
                wait_for(lambda: self.revision() > self.revisions[-1] + 1, "the expiry")

        def revert(since):
            return post("revert", path="app", since=since, yes=True)

        changes = [
            (8, lambda: (put, path(is_writable), rng.randbytes(rng.randint(1, 9)))),
            (3, lambda: (put, path(is_file), b"more", APPEND)),
            (4, lambda: (os.mkdir, path(is_free), rng.choice(DIRECTORY_MODES))),
            (5, lambda: (os.chmod, path(is_dir), rng.choice(DIRECTORY_MODES))),
            (3, lambda: (os.chmod, path(is_file), rng.choice(FILE_MODES))),
            (3, lambda: (os.chown, path(exists), rng.choice((0, USER)), rng.choice((0, USER)))),
            (4, lambda: (os.rename, path(is_dir), path(is_free))),
            (4, lambda: (os.rename, path(is_file), path(is_writable))),
            (1, lambda: (exchange, path(exists), path(exists))),
            (2, lambda: (link, path(is_file), path(is_free))),
            (2, lambda: (os.unlink, path(is_file))),
            (2, lambda: (os.rmdir, path(is_dir))),
            (1, lambda: (lambda name: self.api.request(  # with implicit directories
                "POST", f"fs/write?space={self.space}&path=app/{name}", b"x", Content_Type=RAW),
                self.name(lambda path: not exists(path)))),
            (0.05, lambda: (expire, self.name(is_file))),
            (0.5, lambda: (revert, rng.choice(self.revisions[-20:])))]
        return rng.choices(changes, [weight for weight, _ in changes])[0][1]()

    def change(self):
        call, *arguments = self.draw_change()
        print(call.__name__, *arguments, "=", outcome(call, *arguments))
        revision, listed = self.revision(), self.list_names()
        for each in range(self.revisions[-1] + 1, revision + 1):
            self.allowed[each] = self.listed | listed
        self.revisions.append(revision)
        self.listed = listed

    def open_directory(self):
        name = self.name(os.path.isdir)
        fds = [outcome(os.open, f"{top}/{name}", os.O_PATH | os.O_DIRECTORY)
               for top in (self.writer, self.cached, self.uncached)]
        print("open", name, "=", fds)
        self.directories.append(fds)

    def is_usable(self, fds):
        """An implicit directory has no identity, and is found by its name."""
        if not all(isinstance(fd, int) for fd in fds):
            return False
        st = outcome(os.fstat, fds[0])
        return not isinstance(st, str) and st.st_nlink and st.st_ino < 1 << 62

    def close_directories(self, keep):
        for fds in list(self.directories):
            if len(self.directories) > keep or not self.is_usable(fds):
                self.directories.remove(fds)
                for fd in fds:
                    if isinstance(fd, int):
                        os.close(fd)

    def compare(self):
        """Descriptors come first, because a lookup would refresh their directories."""
        os.fsync(self.sync_fd)
        self.close_directories(keep=3)
        pairs = [[f"/proc/self/fd/{fd}/{name}" for fd in fds[1:]]
                 for fds in self.directories for name in self.random.sample(["", *"abc"], 2)]
        names = ["", *self.random.sample(self.used, min(len(self.used), 4)), self.used[-1]]
        pairs += [[f"{top}/{name}" for top in (self.cached, self.uncached)] for name in names]
        for cached, uncached in pairs:
            assert observe(cached) == observe(uncached), cached

    def check_feed(self, feed):
        """Read it up to the last change. Return the number of paths."""
        paths = read_feed(feed, self.revisions[-1])
        assert not [(at, path) for at, path in paths if path not in self.allowed[at]]
        return len(paths)

    def run(self, open_feed):
        feed, reported = open_feed("early=1"), 0
        for step in range(1, STEPS // 5 + 1):
            self.change()
            if self.random.random() < 0.7:
                self.compare()
                if self.random.random() < 0.2:
                    self.open_directory()
            if step % 10 == 0:  # the node disconnects a client that does not read
                reported += self.check_feed(feed)
            if step % 50 == 0:
                since = self.random.choice(self.revisions)
                kind = self.random.choice(("early", "departures"))
                with open_feed(f"{kind}=1&from={since}") as resumed:
                    self.check_feed(resumed)
        with feed:
            assert reported + self.check_feed(feed) > STEPS // 100
        self.close_directories(keep=0)
        os.close(self.sync_fd)


@pytest.mark.root
@pytest.mark.parametrize("number", range(3))
def test_modes_hide_names_but_no_change(sandbox, number):
    the_seed, either = seed(), [False, True]
    drawn = deal(random.Random(the_seed), 3, client=["owner", "user"], has_prefix=either,
                 space=["keys", "cache", "blobs"], has_subdir=either,
                 commit_delay_us=[0, 2000, 200_000])[number]
    print(drawn)
    client, space = drawn["client"], drawn["space"]
    cluster = new_cluster(sandbox, 1, "disk", 0)
    node = cluster[1]
    node.env["TALLY_COMMIT_DELAY_US"] = str(drawn["commit_delay_us"])
    cluster.start()
    node.api.post("fs/mkdir", {"space": space, "path": "app"})
    node.api.post("fs/setattr", {"space": space, "path": "app", "uid": USER, "gid": USER})
    options = [f"subdir={space}/app"] * drawn["has_subdir"]

    def mount(name, *more):
        top = start_mount(cluster, node, name, client, *options, *more,
                          prefix="app/" * drawn["has_prefix"])
        return str(top) if options else f"{top}/{space}/app"

    writer = f"{start_mount(cluster, node, 'writer', 'root', 'cache=none')}/{space}/app"
    cached, uncached = mount("cached"), mount("uncached", "cache=none")
    reader = node.client(uid=USER, groups=[]) if client == "user" else Client(
        node.url(), key=(sandbox.dir / "cached.key").read_text(), ca=cluster.ca)

    def open_feed(arguments):
        prefix = "app" * drawn["has_subdir"]
        return reader.stream(f"watch?space={space}&prefix={prefix}&progress=100&{arguments}",
                             Accept=RAW)

    os.umask(0)
    Modes(random.Random(f"{the_seed}/{number}"), node.api, space, writer, cached,
          uncached).run(open_feed)


@pytest.mark.parametrize("kind", ["early", "departures"])
def test_a_prefix_cannot_probe_hidden_names(sandbox, kind):
    node = new_cluster(sandbox, 1, "disk", 0).start()[1]
    for path, mode in ("unlisted", "0711"), ("private", "0700"):
        node.tally("mkdir", path, "--perm", mode)
    reader = Client(node.url(), key=node.create_key("--owner", "7"), ca=node.ca)
    target = f"watch?{kind}=1&progress=100&prefix="
    reader.expect(403, "GET", target + "private/secret", Accept=RAW)
    with reader.stream(target + "unlisted/s", Accept=RAW) as feed:
        node.api.post("set", {"key": "unlisted/secret", "value": "x"})
        revision = node.api.post("delete", {"key": "unlisted/secret"})["revision"]
        while (event := EVENT.unpack(feed.read(EVENT.size)))[5] < revision:
            assert event[1] == PROGRESS
        assert event[1] == PROGRESS and event[7] < revision - 1


@pytest.mark.root
@pytest.mark.parametrize("is_dormant", [False, True])
def test_a_descriptor_does_not_revive_a_name_after_a_hidden_rename(sandbox, is_dormant):
    cluster = new_cluster(sandbox, 1, "disk", 0).start()
    node = cluster[1]
    node.tally("mkdir", "unlisted", "--perm", "0711")
    node.tally("mkdir", "unlisted/old")
    node.api.post("set", {"key": "unlisted/old/file", "value": "1"})
    mount = start_mount(cluster, node, "mount", "owner").wait_until_caching()
    old = mount.path / "keys/unlisted/old"
    os.chdir(old)
    assert get("file") == b"1"
    if is_dormant:
        wait_for(lambda: all(node.api.post("set", {"key": "unlisted/busy", "value": "x"})
                             for _ in range(50)) and "caching paused" in mount.log(), "dormancy")
    node.api.post("fs/rename", {"from": "unlisted/old", "to": "unlisted/new"})
    for value in "22", "333":
        node.api.post("set", {"key": "unlisted/new/file", "value": value})
        with opened(mount, os.O_RDONLY) as fd:
            os.fsync(fd)
        os.stat(".")
        assert outcome(os.stat, old) == "ENOENT"
        assert get("file") == value.encode()
