# SPDX-License-Identifier: Apache-2.0
"""A command sees every earlier change of another host, and no barrier is followed by an old name.

One host changes a tree, in step with a local one, just after the other has cached all of it. A
name is not lent again soon after a change, so the steps take turns among many small trees.
TEST_SEED selects other runs and conditions, and TEST_STEPS lengthens them."""
import contextlib
import fcntl
import os
import random
import stat
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import seed
from tallytest.conditions import deal
from tallytest.files import APPEND, become, exchange, fork, get, join, opened, outcome, put
from tallytest.mount import Mount, start_proxy

IS_EMULATED = "TEST_OLD_KERNEL" in os.environ  # tests/kernel/vm is ten times slower
STEPS = int(os.environ.get("TEST_STEPS") or (300 if IS_EMULATED else 1000)) // 4
RUNS = 6
TREES = 40
USER = 1
NAMES = [*"abc", *(f"{directory}/{name}" for directory in "abc" for name in "abc")]


def status(path):
    st = os.lstat(path)
    return st.st_mode, None if stat.S_ISDIR(st.st_mode) else st.st_size


def listing(path):
    return sorted((name, outcome(status, f"{path}/{name}")) for name in os.listdir(path))


def in_new_thread(call, *arguments):
    """Like a new process, it has passed no barrier."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(outcome, call, *arguments).result()


def append_nothing(path):
    with opened(path, os.O_WRONLY | os.O_APPEND) as fd:
        return os.fstat(fd).st_size


class Hosts:
    """The same trees in a local directory, in the mount that writes and in the one that reads."""

    def __init__(self, rng, local, writer, reader, is_nocto):
        self.random, self.is_nocto = rng, is_nocto
        self.local, self.writer, self.reader = local, writer, reader
        self.tree = None
        for top in local, writer:
            for tree in range(TREES):
                for directory in "ab":
                    os.makedirs(f"{top}/{tree}/{directory}")
                    put(f"{top}/{tree}/{directory}/a", directory.encode())
                os.symlink("a", f"{top}/{tree}/c")
        put(f"{writer}/lock", b"")
        self.lock = os.open(f"{reader}/lock", os.O_RDWR)

    def name(self, suits):
        names = [name for name in NAMES if suits(f"{self.local}/{self.tree}/{name}")]
        return self.random.choice(names or NAMES)

    def draw_change(self):
        """Return a function and the names that it takes."""
        rng, exists, is_dir, is_file = self.random, os.path.lexists, os.path.isdir, os.path.isfile
        data, target = rng.randbytes(rng.randint(1, 99)), rng.choice("abc")
        mode = 0o770 | rng.getrandbits(3)

        def is_free(path):
            return is_dir(os.path.dirname(path)) and not exists(path)

        def replace(path):
            put(f"{path}.new", data)
            os.rename(f"{path}.new", path)

        def relink(path):
            os.symlink(target, f"{path}.new")
            os.rename(f"{path}.new", path)

        def overwrite(path):
            put(path, data)

        def append(path):
            put(path, data, APPEND)

        def chmod(path):
            os.chmod(path, mode)

        changes = [(overwrite, is_file), (overwrite, is_free), (append, is_file),
                   (replace, is_file), (relink, os.path.islink), (os.mkdir, is_free),
                   (os.unlink, is_file), (os.rmdir, is_dir), (chmod, exists), (chmod, is_dir),
                   (os.rename, is_dir, is_free), (os.rename, is_file, is_file),
                   (exchange, is_dir, is_dir), (exchange, is_file, is_file)]
        call, *conditions = rng.choice(changes)
        return call, [self.name(suits) for suits in conditions]

    def change(self):
        """Make a change, and return the names whose paths may show it."""
        call, names = self.draw_change()
        local, mounted = (outcome(call, *(f"{top}/{self.tree}/{name}" for name in names))
                          for top in (self.local, self.writer))
        print(self.tree, call.__name__, *names, "=", local)
        assert mounted == local
        return [name for name in NAMES if name[0] in {each[0] for each in names} | {"c"}]

    def compare(self, call, name):
        local, mounted = (f"{top}/{self.tree}/{name}" for top in (self.local, self.reader))
        assert outcome(call, mounted) == outcome(call, local), (call.__name__, mounted)

    def run_command(self, names):
        name = self.random.choice(names + [""])
        exists = os.path.exists(f"{self.local}/{self.tree}/{name}")
        if os.path.isdir(f"{self.local}/{self.tree}/{name}"):
            call = listing
        else:
            call = self.random.choice((get, get, append_nothing))

        def command():
            if os.geteuid() == 0 and self.random.random() < 0.5:
                become(USER)
            local = outcome(call, f"{self.local}/{self.tree}/{name}")
            # A missing name may be reported before the new mode of its directory.
            allowed = [local] + ["ENOENT"] * (local == "EACCES" and not exists)
            assert outcome(call, f"{self.reader}/{self.tree}/{name}") in allowed

        print("command", call.__name__, name)
        join(fork(command))

    def draw_barrier(self, stack):
        """Prepare a barrier. Some hold the lock of a directory in which a name may change."""
        directory = f"{self.reader}/{self.tree}"
        fd = stack.enter_context(opened(directory, os.O_RDONLY))

        def flock():
            fcntl.flock(self.lock, fcntl.LOCK_EX)
            stack.callback(fcntl.flock, self.lock, fcntl.LOCK_UN)

        def sync():
            os.fsync(fd)

        def mkdir():
            os.mkdir("lock", dir_fd=fd)
            stack.callback(os.rmdir, "lock", dir_fd=fd)

        def create():
            stack.callback(os.unlink, "lock", dir_fd=fd)
            stack.callback(os.close, os.open("lock", os.O_CREAT | os.O_EXCL, dir_fd=fd))

        def open_another_file():
            assert in_new_thread(get, f"{self.reader}/lock") == b""

        return self.random.choice([flock, sync, mkdir, create] +
                                  [open_another_file] * (not self.is_nocto))

    def step(self):
        with contextlib.ExitStack() as stack:
            barrier = self.draw_barrier(stack)
            os.fsync(self.sync_fd)
            for name in NAMES:
                self.compare(status, name)
                self.compare(self.random.choice((get, listing)), name)
            names = self.change()
            if not self.is_nocto and self.random.random() < 0.6:
                self.run_command(names)
                return
            print(barrier.__name__)
            barrier()
            for name in self.random.sample(names, len(names)):
                self.compare(status, name)

    def examine(self, is_done):
        """Renew loans at any moment, as another program on the host would."""
        rng = random.Random(0)
        while not is_done.wait(0.0005):
            outcome(os.stat, f"{self.reader}/{self.tree}/{rng.choice(NAMES)}")

    def run(self, has_company):
        is_done = threading.Event()
        with opened(self.reader, os.O_RDONLY) as self.sync_fd, ThreadPoolExecutor(1) as pool:
            if has_company:
                pool.submit(self.examine, is_done)
            try:
                for step in range(STEPS):
                    self.tree = step % TREES
                    self.step()
            finally:
                is_done.set()


@pytest.mark.parametrize("number", range(RUNS))
def test_another_host_sees_each_change(sandbox, node, number):
    the_seed, either = seed(), [False, True]
    drawn = deal(random.Random(the_seed), RUNS, space=["keys", "keys", "cache", "blobs"],
                 feed_delay_ms=[0, 10, 10], is_old_kernel=[False, False, True], has_prefix=either,
                 is_nocto=[False] * 5 + [True], has_company=either)[number]
    print(drawn)
    space = drawn["space"]
    node.api.post("fs/mkdir", {"space": space, "path": "app"})
    key = sandbox.write("app.key", node.create_key(*["--prefix", "app/"] * drawn["has_prefix"]))
    reader = Mount(sandbox, node, "reader", "allow_other", f"keyfile={key}",
                   *["nocto"] * drawn["is_nocto"],
                   url=start_proxy(sandbox, node, PROXY_FEED_DELAY_MS=drawn["feed_delay_ms"]),
                   wrapper=["env", "TEST_NO_EXPIRY=1"] * drawn["is_old_kernel"]).start()
    writer = Mount(sandbox, node, "writer").start()
    os.umask(0)
    Hosts(random.Random(f"{the_seed}/{number}"), sandbox.dir / "local", f"{writer}/{space}/app",
          f"{reader}/{space}/app", drawn["is_nocto"]).run(drawn["has_company"])
