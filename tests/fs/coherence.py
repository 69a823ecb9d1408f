# SPDX-License-Identifier: Apache-2.0
# coherence.py STEP ARGUMENT...: check what two mounts of one cluster show after
# changes made through either of them or by HTTP. The mount that made a change
# must show it at once and the other within DEADLINE seconds. Neither may ever
# return to an older state.
import errno
import fcntl
import http.client
import json
import multiprocessing
import os
import random
import shutil
import socket
import subprocess
import sys
import time
import traceback

DEADLINE = 20
SECONDS = float(os.environ.get("TEST_SECONDS") or 3)


class Http(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("tally", timeout=60)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)

    def ask(self, method, target, body=None):
        self.request(method, target, json.dumps(body) if body else None)
        a = self.getresponse()
        text = a.read()
        if a.status != 200:
            sys.exit(f"{method} {target} {body}: {a.status} {text}")
        return text

    def set(self, key, value, **more):
        self.ask("POST", "/db/api/v1/set", dict(key=key, value=value, **more))

    def delete(self, key):
        self.ask("POST", "/db/api/v1/delete", {"key": key})


def read(path):
    with open(path) as f:
        return f.read()


def write(path, text):
    with open(path, "w") as f:
        f.write(text)


def recreate(path, text):
    tried(os.unlink, path)
    write(path, text)


def replace(path, text):
    write(path + ".new", text)
    os.rename(path + ".new", path)


def tried(call, *args):
    """Return the result, or the name of the errno."""
    try:
        return call(*args)
    except OSError as e:
        return errno.errorcode[e.errno]


def retrying(call, *args):
    """Retry on ESTALE, which means the file was replaced twice during the call."""
    for _ in range(5):
        try:
            return call(*args)
        except OSError as e:
            if e.errno != errno.ESTALE:
                raise
    return call(*args)


def soon(what, want, call, *args):
    """Wait until the call returns want."""
    end = time.monotonic() + DEADLINE
    got = tried(call, *args)
    while got != want:
        if time.monotonic() > end:
            sys.exit(f"{what}: still {got!r}, not {want!r}")
        time.sleep(0.001)
        got = tried(call, *args)


def now(what, want, call, *args):
    got = tried(call, *args)
    if got != want:
        sys.exit(f"{what}: {got!r}, not {want!r}")


# --- each kind of change, with the previous state cached

def kinds(one, two, sock):
    h = Http(sock)
    a, b = one + "/keys/kinds", two + "/keys/kinds"
    os.mkdir(a)
    soon("a directory", True, os.path.isdir, b)
    for turn in range(2):
        a, b = b, a
        k = f"{turn}"
        now("no file yet", False, os.path.exists, b + "/f" + k)
        write(a + "/f" + k, "1")
        now("own file", "1", read, a + "/f" + k)
        soon("a new file", "1", read, b + "/f" + k)
        now("it is there", 1, lambda: os.stat(b + "/f" + k).st_size)
        write(a + "/f" + k, "two")
        now("own value", "two", read, a + "/f" + k)
        now("own size", 3, os.path.getsize, a + "/f" + k)
        soon("its size", 3, os.path.getsize, b + "/f" + k)
        now("its value", "two", read, b + "/f" + k)
        replace(a + "/f" + k, "again")
        now("own replacement", "again", read, a + "/f" + k)
        soon("its replacement", "again", read, b + "/f" + k)
        now("the size of that", 5, os.path.getsize, b + "/f" + k)
        os.chmod(a + "/f" + k, 0o600)
        now("own mode", 0o600, lambda: os.stat(a + "/f" + k).st_mode & 0o777)
        soon("its mode", 0o600, lambda: os.stat(b + "/f" + k).st_mode & 0o777)
        os.utime(a + "/f" + k, (1, 2))
        now("own time", 2, lambda: os.stat(a + "/f" + k).st_mtime)
        soon("its time", 2, lambda: os.stat(b + "/f" + k).st_mtime)
        os.setxattr(a + "/f" + k, "user.x", b"1")
        now("own attribute", b"1", os.getxattr, a + "/f" + k, "user.x")
        soon("its attribute", b"1", os.getxattr, b + "/f" + k, "user.x")
        os.symlink("f" + k, a + "/l" + k)
        soon("a link", "again", read, b + "/l" + k)
        os.unlink(a + "/l" + k)
        now("own link is gone", False, os.path.lexists, a + "/l" + k)
        soon("the link is gone", False, os.path.lexists, b + "/l" + k)
        os.unlink(a + "/f" + k)
        now("own file is gone", False, os.path.exists, a + "/f" + k)
        soon("the file is gone", False, os.path.exists, b + "/f" + k)
        # Rename a directory.
        os.makedirs(a + "/d/e")
        write(a + "/d/e/f", k)
        soon("deep down", k, read, b + "/d/e/f")
        now("not yet there", False, os.path.exists, b + "/m/e/f")
        os.rename(a + "/d", a + "/m")
        now("own directory", k, read, a + "/m/e/f")
        now("own old one", False, os.path.exists, a + "/d/e/f")
        soon("the directory", k, read, b + "/m/e/f")
        soon("its old name", False, os.path.exists, b + "/d/e/f")
        shutil.rmtree(a + "/m")
        soon("all gone", False, os.path.exists, b + "/m")
        # Implicit directories.
        key = "kinds/i/j/" + k
        now("nothing there", False, os.path.exists, b + "/i")
        now("nothing there", False, os.path.exists, a + "/i/j")
        h.set(key, "1")
        for d in a, b:
            soon("a deep value", "1", read, d + "/i/j/" + k)
            now("and its directory", [k], os.listdir, d + "/i/j")
        h.delete(key)
        for d in a, b:
            soon("it is gone", False, os.path.exists, d + "/i/j/" + k)
            soon("the directory, too", False, os.path.exists, d + "/i")
        h.set("kinds/i", "a value now")
        for d in a, b:
            soon("a value", "a value now", read, d + "/i")
        h.delete("kinds/i")
        # Expiry.
        h.set("kinds/t", "short", ttl=3)
        soon("it lives", "short", read, b + "/t")
        soon("it has expired", False, os.path.exists, b + "/t")
        # Changes through a control file.
        for n in range(5):
            write(os.path.dirname(os.path.dirname(a)) + "/ctl/bump",
                  f"kinds/n{k} 1\n")
            now("own counter", f"{n + 1}", read, a + "/n" + k)
            now("its size", len(str(n + 1)), os.path.getsize, a + "/n" + k)
        soon("the counter", "5", read, b + "/n" + k)


def catch_up(mount):
    """Take a lock, after which all earlier changes must be visible."""
    with open(mount + "/keys/lock", "a") as f:
        fcntl.flock(f, fcntl.LOCK_EX)


def describe(d):
    """Return everything that can be observed of a directory's entries."""
    return {e.name: (e.inode(), e.is_dir(follow_symlinks=False),
                     os.lstat(e).st_size, os.lstat(e).st_mode,
                     os.listxattr(e, follow_symlinks=False),
                     tried(os.readlink if e.is_symlink() else read, e))
            for e in os.scandir(d)}


def known(one, two, plain):
    """After each change, two mounts with warm caches must agree with a mount
    that caches nothing."""
    a, b, c = (m + "/keys/known/" for m in (one, two, plain))
    os.mkdir(a)
    for n, change in enumerate([
            lambda: write(a + "f", "1"),
            lambda: write(a + "f", "longer"),
            lambda: os.setxattr(a + "f", "user.x", b"1"),
            lambda: os.chmod(a + "f", 0o600),
            lambda: os.removexattr(a + "f", "user.x"),
            lambda: os.symlink("f", a + "current"),
            lambda: os.symlink("g", a + "next"),
            lambda: os.rename(a + "next", a + "current"),
            lambda: os.mkdir(a + "d"),
            lambda: os.rename(a + "f", a + "d/f"),
            lambda: os.rename(a + "d/f", a + "g"),
            lambda: replace(a + "g", "another"),
            lambda: os.rmdir(a + "d"),
            lambda: os.unlink(a + "g")]):
        change()
        own = describe(a)
        now(f"own change {n}", own, describe, c)
        catch_up(two)
        now(f"change {n}", own, describe, b)
    # listxattr without a preceding stat.
    write(a + "f", "1")
    catch_up(two)
    now("no attributes", [], os.listxattr, b + "f")
    os.setxattr(a + "f", "user.x", b"1")
    catch_up(two)
    now("the first attribute", ["user.x"], os.listxattr, b + "f")
    # cp -a lists attributes after reading a file.
    replace(a + "h", "1")
    catch_up(two)
    with open(b + "h") as f:
        replace(a + "h", "2")
        os.setxattr(a + "h", "user.y", b"2")
        catch_up(two)
        now("those of the new one, for others", b"['user.y']\n",
            subprocess.check_output,
            [sys.executable, "-c", f"import os; print(os.listxattr('{b}h'))"])
        now("attributes of what was replaced", [], os.listxattr, f.fileno())


# --- concurrent writers and readers

class Hammer:
    """Increasing numbers, each with one writer and several readers."""

    def __init__(self, one, two, sock):
        self.roots = [one + "/keys/hammer/", two + "/keys/hammer/"]
        self.sock = sock
        self.keys = [f"k{n}" for n in range(5)]
        # Every reader must see this value DEADLINE seconds after this time.
        self.acked = multiprocessing.Array("d", len(self.keys))
        self.when = multiprocessing.Array("d", len(self.keys))
        self.stop = multiprocessing.Event()
        self.wrong = multiprocessing.Queue()
        self.done = multiprocessing.Array("d", 2)  # writes, reads

    def fail(self, text):
        self.wrong.put(text)
        self.stop.set()

    @staticmethod
    def number(path, may_be_new=False):
        text = read(path)
        if not text and may_be_new:  # visible on its mount before the first write
            raise FileNotFoundError(errno.ENOENT, path)
        if not text.endswith("\n") or text[:-1].strip("0123456789"):
            raise ValueError(f"{path} reads {text!r}")
        return int(text)

    def writer(self, at, seed):
        rnd = random.Random(seed)
        key = self.keys[at]
        h = Http(self.sock)
        n = 0
        while not self.stop.is_set():
            n += 1
            text = "0" * rnd.randrange(3) + f"{n}\n"
            root = rnd.choice(self.roots + [None])
            if root is None:
                h.set("hammer/" + key, text)
            else:
                how = rnd.choice((write, replace, recreate)[:2 + at % 2])
                retrying(how, root + key, text)
                got = retrying(self.number, root + key)
                if got != n:
                    self.fail(f"{how.__name__} of {n} to {root}{key} reads {got}")
                size = retrying(os.path.getsize, root + key)
                if size != len(text):
                    self.fail(f"{root}{key} has {size} bytes, not {len(text)}")
            self.when[at] = time.monotonic()
            self.acked[at] = n
            self.done[0] += 1

    def reader(self, root, seed):
        rnd = random.Random(seed)
        last = [0] * len(self.keys)
        while not self.stop.is_set():
            at = rnd.randrange(len(self.keys))
            key = self.keys[at]
            n = self.acked[at]
            late = time.monotonic() - self.when[at] > DEADLINE
            if rnd.randrange(4) == 0:
                tried(os.stat, root + key)
                continue
            got = tried(retrying, self.number, root + key, at % 2 == 1)
            self.done[1] += 1
            if got == "ENOENT":
                continue
            if isinstance(got, str):
                self.fail(f"{root}{key}: {got}")
            elif got < last[at]:
                self.fail(f"{root}{key} went back from {last[at]} to {got}")
            elif late and got < n:
                self.fail(f"{root}{key} is {got} {DEADLINE} s after {n}")
            else:
                last[at] = got

    def lists(self, root, _):
        """List a changing directory; no name may appear twice."""
        while not self.stop.is_set():
            names = [e.name for e in os.scandir(root) if tried(e.stat)]
            if len(names) != len(set(names)):
                self.fail(f"{root} lists {sorted(names)}")
            tried(os.mkdir, root + "dir")
            tried(os.mkdir, root + "dir/x")
            tried(os.rmdir, root + "dir/x")
            tried(os.rmdir, root + "dir")

    def guard(self, call, *args):
        try:
            call(*args)
        except Exception:  # report it to the parent
            self.fail(traceback.format_exc())

    def run(self):
        os.mkdir(self.roots[0])
        for key in self.keys:
            Http(self.sock).set("hammer/" + key, "0\n")
        for root in self.roots:
            soon("the last key", True, os.path.exists, root + self.keys[-1])
        soon("the directory", True, os.path.isdir, self.roots[1])
        jobs = [(self.writer, n, n) for n in range(len(self.keys))]
        jobs += [(self.reader, d, n) for n in range(2) for d in self.roots]
        jobs += [(self.lists, d, 0) for d in self.roots]
        processes = [multiprocessing.Process(target=self.guard, args=j)
                       for j in jobs]
        for p in processes:
            p.start()
        self.stop.wait(SECONDS)
        self.stop.set()
        for p in processes:
            p.join(60)
            if p.is_alive():
                sys.exit("a process hangs")
        if not self.wrong.empty():
            sys.exit(self.wrong.get())
        print("%d written, %d read" % tuple(self.done))
        for at, key in enumerate(self.keys):
            for root in self.roots:
                soon("the last one", self.acked[at], self.number, root + key)


def hammer(one, two, sock):
    Hammer(one, two, sock).run()


# --- the caches reduce the number of requests

def metric(sock, name):
    text = Http(sock).ask("GET", "/metrics").decode()
    return sum(float(line.split()[-1]) for line in text.splitlines()
               if line.startswith(name))


def requests(sock):
    return metric(sock, "tally_http_requests_total")


def commits(mount, sock):
    """Writes alone must not force the store to commit more often than its usual
    ten times a second."""
    def is_rare():
        began = time.monotonic()
        before = metric(sock, "tally_fsm_commit_ops_count")
        for n in range(100):
            write(mount + "/keys/status", f"{n}")
        count = metric(sock, "tally_fsm_commit_ops_count") - before
        return count < 10 + 10 * (time.monotonic() - began) or count

    soon("few commits", True, is_rare)


def cached_reads(mount, sock):
    d = mount + "/keys/spares"
    os.mkdir(d)
    for n in range(50):
        write(f"{d}/{n}", f"{n}")
    os.symlink("7", d + "/link")

    def look():
        before = requests(sock)
        for n in range(50):
            now("its value", f"{n}", read, f"{d}/{n}")
            now("its size", len(str(n)), os.path.getsize, f"{d}/{n}")
            now("its attributes", [], os.listxattr, f"{d}/{n}")
            now("by a link", "7", read, d + "/link")
            now("all names", 51, lambda: len(os.listdir(d)))
        # Allow for the other mounts and for the metrics requests.
        return requests(sock) - before < 30

    soon("reads come from the cache", True, look)
    before = requests(sock)
    with open(f"{d}/0") as f:  # as rsync does; the directory must stay cached
        for n in range(50):
            os.rename(f"{d}/{n}", f"{d}/{n + 1}" if n < 49 else d + "/link")
            os.fchmod(f.fileno(), 0o600)
    asked = requests(sock) - before
    if asked > 130:
        sys.exit(f"{asked} requests for 100 changes")


def prefetch_attributes(one, two, sock):
    """Looking up a directory's files in order takes few requests, and prefetched
    attributes are invalidated like any others. Mount two uses the node at sock."""
    a, b = one + "/keys/ahead", two + "/keys/ahead"
    files, looked = 200, 20
    os.mkdir(a)
    for n in range(files):
        write(f"{a}/{n}", f"{n}")
    soon("the last one", True, os.path.exists, f"{b}/{files - 1}")
    before = requests(sock)
    for n in range(looked):
        now("its size", len(str(n)), os.path.getsize, f"{b}/{n}")
    write(f"{b}/100", "own value")
    os.unlink(f"{b}/101")
    os.rename(f"{b}/102", f"{b}/103")
    now("own size", 9, os.path.getsize, f"{b}/100")
    now("removed here", False, os.path.exists, f"{b}/101")
    now("moved away here", False, os.path.exists, f"{b}/102")
    now("moved here", "102", read, f"{b}/103")
    write(f"{a}/110", "a new value")
    os.unlink(f"{a}/111")
    os.rename(f"{a}/112", f"{a}/113")
    soon("its size", 11, os.path.getsize, f"{b}/110")
    soon("removed there", False, os.path.exists, f"{b}/111")
    soon("moved away there", False, os.path.exists, f"{b}/112")
    soon("moved there", "112", read, f"{b}/113")
    for n in range(120, files):
        now("its size", len(str(n)), os.path.getsize, f"{b}/{n}")
    asked = requests(sock) - before
    if asked > 70:
        sys.exit(f"{asked} requests for {files} files")


def prefetch_values(one, two, sock):
    """Likewise for reading the values, one of which is too large to prefetch."""
    a, b = one + "/keys/values", two + "/keys/values"
    values = {f"{n:03}": f"{n}" * (n % 7) for n in range(200)}
    values["050"] = "large" * 4000
    os.mkdir(a)
    for name, text in values.items():
        write(f"{a}/{name}", text)
    catch_up(two)
    before = requests(sock)
    for name in values:
        now(name, values[name], read, f"{b}/{name}")
        if name == "020":
            values.update({"100": "here", "101": "there", "102": "replaced"})
            write(f"{b}/100", "here")
            write(f"{a}/101", "there")
            replace(f"{a}/102", "replaced")
            catch_up(two)
    asked = requests(sock) - before
    if asked > 70:
        sys.exit(f"{asked} requests for {len(values)} values")


def main():
    globals()[sys.argv[1]](*sys.argv[2:])


if __name__ == "__main__":
    main()
