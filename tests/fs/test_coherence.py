# SPDX-License-Identifier: Apache-2.0
"""What two mounts on different nodes show after changes through either of them or by HTTP.
The mount that made a change must show it at once, and the other soon. Neither may ever return
to an older state, or serve stale data when its node dies or hangs."""
import errno
import itertools
import multiprocessing
import os
import random
import shutil
import time

import pytest

from tallytest import Cluster, Node, run, wait_for
from tallytest.files import cat, fork, join, mode_of, outcome
from tallytest.mount import Mount

SECONDS = float(os.environ.get("TEST_SECONDS") or 3)  # of concurrent writing and reading
STALE_S = 20


@pytest.fixture(scope="module")
def nodes(module_sandbox):
    return Cluster(module_sandbox).keep_leader().start()


@pytest.fixture(scope="module")
def one(module_sandbox, nodes):
    return Mount(module_sandbox, nodes[1], "one").start().wait_until_caching()


@pytest.fixture(scope="module")
def two(module_sandbox, nodes):
    return Mount(module_sandbox, nodes[2], "two").start().wait_until_caching()


@pytest.fixture(params=["keys", "blobs", "cache"])
def space(request):
    return request.param


@pytest.fixture(params=["leader", "follower"])
def pair(request, one, two, space):
    """A new directory in the mount that makes the changes, and in the other one."""
    name = request.node.originalname + "-" + request.param
    a, b = (f"{mount}/{space}/{name}" for mount in (one, two))
    os.mkdir(a)
    soon(True, os.path.isdir, b)
    return (a, b) if request.param == "leader" else (b, a)


def read(path):
    with open(path) as f:
        return f.read()


def write(path, text):
    with open(path, "w") as f:
        f.write(text)


def recreate(path, text):
    outcome(os.unlink, path)
    write(path, text)


def replace(path, text):
    write(path + ".new", text)
    os.rename(path + ".new", path)


def retrying(call, *args):
    """Retry on ESTALE, which means the file was replaced twice during the call."""
    for _ in range(5):
        try:
            return call(*args)
        except OSError as e:
            if e.errno != errno.ESTALE:
                raise
    return call(*args)


def soon(want, call, *args):
    """Wait until the call returns want."""
    wait_for(lambda: outcome(call, *args) == want, f"{call.__name__}{args} to return {want!r}")


def set_key(node, key, value, **options):
    node.api.post("set", {"key": key, "value": value, **options})


# --- each kind of change, with the previous state cached

def test_content_is_shown(pair):
    a, b = (d + "/f" for d in pair)
    assert not os.path.exists(b)
    write(a, "1")
    assert read(a) == "1"
    soon("1", read, b)
    assert os.path.getsize(b) == 1
    write(a, "two")
    assert read(a) == "two" and os.path.getsize(a) == 3
    soon(3, os.path.getsize, b)
    assert read(b) == "two"
    replace(a, "again")
    assert read(a) == "again"
    soon("again", read, b)
    assert os.path.getsize(b) == 5


def test_attributes_are_shown(pair):
    a, b = (d + "/f" for d in pair)
    write(a, "1")
    soon("1", read, b)
    os.chmod(a, 0o600)
    assert mode_of(a) == 0o600
    soon(0o600, mode_of, b)
    os.utime(a, (1, 2))
    assert os.path.getmtime(a) == 2
    soon(2, os.path.getmtime, b)
    os.setxattr(a, "user.x", b"1")
    assert os.getxattr(a, "user.x") == b"1"
    soon(b"1", os.getxattr, b, "user.x")


def test_removals_are_shown(pair):
    a, b = pair
    write(a + "/file", "1")
    os.symlink("file", a + "/link")
    soon("1", read, b + "/link")
    for name in "/link", "/file":
        os.unlink(a + name)
        assert not os.path.lexists(a + name)
        soon(False, os.path.lexists, b + name)


def test_renamed_directory_is_shown(pair):
    a, b = pair
    os.makedirs(a + "/d/e")
    write(a + "/d/e/f", "1")
    soon("1", read, b + "/d/e/f")
    assert not os.path.exists(b + "/m/e/f")
    os.rename(a + "/d", a + "/m")
    assert read(a + "/m/e/f") == "1" and not os.path.exists(a + "/d/e/f")
    soon("1", read, b + "/m/e/f")
    soon(False, os.path.exists, b + "/d/e/f")
    shutil.rmtree(a + "/m")
    soon(False, os.path.exists, b + "/m")


@pytest.mark.parametrize("space", ["keys"])
def test_implicit_directories_appear_and_disappear(nodes, pair):
    top = os.path.basename(pair[0])
    assert not os.path.exists(pair[0] + "/i/j") and not os.path.exists(pair[1] + "/i")
    set_key(nodes[3], top + "/i/j/k", "1")
    for d in pair:
        soon("1", read, d + "/i/j/k")
        assert os.listdir(d + "/i/j") == ["k"]
    nodes[3].api.post("delete", {"key": top + "/i/j/k"})
    for d in pair:
        soon(False, os.path.exists, d + "/i/j/k")
        soon(False, os.path.exists, d + "/i")
    set_key(nodes[3], top + "/i", "a value now")
    for d in pair:
        soon("a value now", read, d + "/i")


@pytest.mark.parametrize("space", ["keys"])
def test_expiry_is_shown(nodes, pair):
    def is_seen_alive():  # unless the machine pauses for the whole time to live
        set_key(nodes[3], os.path.basename(pair[0]) + "/t", "short", ttl=1)
        return outcome(read, pair[1] + "/t") == "short"

    wait_for(is_seen_alive)
    soon(False, os.path.exists, pair[1] + "/t")


@pytest.mark.parametrize("space", ["keys"])
def test_change_through_a_control_file_is_shown(pair):
    a, b = pair
    for n in range(1, 6):
        write(a + "/../../ctl/bump", f"{os.path.basename(a)}/n 1\n")
        assert read(a + "/n") == str(n) and os.path.getsize(a + "/n") == 1
    soon("5", read, b + "/n")


def describe(d):
    """Return everything that can be observed of a directory's entries."""
    return {e.name: (e.inode(), e.is_dir(follow_symlinks=False),
                     os.lstat(e).st_size, os.lstat(e).st_mode,
                     os.listxattr(e, follow_symlinks=False),
                     outcome(os.readlink if e.is_symlink() else read, e))
            for e in os.scandir(d)}


def test_warm_caches_agree_with_a_mount_that_caches_nothing(sandbox, one, two, space):
    plain = Mount(sandbox, one.node, "plain", "cache=none", "consistency=linearizable").start()
    a, b, c = (f"{m}/{space}/known/" for m in (one, two, plain))
    os.mkdir(a)
    for change in [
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
            lambda: os.unlink(a + "g")]:
        change()
        own = describe(a)
        assert describe(c) == own
        two.catch_up()
        assert describe(b) == own


def test_attributes_are_listed_without_a_preceding_stat(one, two):
    a, b = (f"{m}/keys/listed" for m in (one, two))
    write(a, "1")
    two.catch_up()
    assert os.listxattr(b) == []
    os.setxattr(a, "user.x", b"1")
    two.catch_up()
    assert os.listxattr(b) == ["user.x"]


# cp -a lists attributes after reading a file.
def test_open_file_keeps_its_attributes_when_it_is_replaced(one, two):
    a, b = (f"{m}/keys/copied" for m in (one, two))
    replace(a, "1")
    two.catch_up()
    with open(b) as f:
        replace(a, "2")
        os.setxattr(a, "user.y", b"2")
        two.catch_up()
        assert run("getfattr", "--absolute-names", b).out.split()[3:] == ["user.y"]
        assert os.listxattr(f.fileno()) == []


# --- concurrent writers and readers

class Hammer:
    """Increasing numbers, each with one writer and several readers."""

    def __init__(self, one, two, node):
        self.roots = [f"{one}/keys/hammer/", f"{two}/keys/hammer/"]
        self.node = node
        self.keys = [f"k{n}" for n in range(5)]
        # Every reader must see this value STALE_S seconds after this time.
        self.acked = multiprocessing.Array("d", len(self.keys))
        self.when = multiprocessing.Array("d", len(self.keys))
        self.stop = multiprocessing.Event()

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
        api = self.node.client()
        n = 0
        while not self.stop.is_set():
            n += 1
            text = "0" * rnd.randrange(3) + f"{n}\n"
            root = rnd.choice(self.roots + [None])
            if root is None:
                api.post("set", {"key": "hammer/" + key, "value": text})
            else:
                how = rnd.choice((write, replace, recreate)[:2 + at % 2])
                retrying(how, root + key, text)
                assert retrying(self.number, root + key) == n, how
                assert retrying(os.path.getsize, root + key) == len(text), how
            self.when[at] = time.monotonic()
            self.acked[at] = n

    def reader(self, root, seed):
        rnd = random.Random(seed)
        last = [0] * len(self.keys)
        while not self.stop.is_set():
            at = rnd.randrange(len(self.keys))
            key = self.keys[at]
            n = self.acked[at]
            late = time.monotonic() - self.when[at] > STALE_S
            if rnd.randrange(4) == 0:
                outcome(os.stat, root + key)
                continue
            got = outcome(retrying, self.number, root + key, at % 2 == 1)
            if got == "ENOENT":
                continue
            assert isinstance(got, int), got
            assert got >= last[at], f"{root}{key} went back"
            assert not late or got >= n, f"{root}{key} is stale"
            last[at] = got

    def lists(self, root):
        """List a changing directory; no name may appear twice."""
        while not self.stop.is_set():
            names = [e.name for e in os.scandir(root) if outcome(e.stat)]
            assert len(names) == len(set(names))
            outcome(os.mkdir, root + "dir")
            outcome(os.mkdir, root + "dir/x")
            outcome(os.rmdir, root + "dir/x")
            outcome(os.rmdir, root + "dir")


def test_readers_never_go_back_under_concurrent_writers(nodes, one, two):
    h = Hammer(one, two, nodes[3])
    os.mkdir(h.roots[0])
    for key in h.keys:
        set_key(nodes[3], "hammer/" + key, "0\n")
    for root in h.roots:
        soon(True, os.path.exists, root + h.keys[-1])
    pids = [fork(h.writer, n, n) for n in range(len(h.keys))]
    pids += [fork(h.reader, root, n) for n in range(2) for root in h.roots]
    pids += [fork(h.lists, root) for root in h.roots]
    time.sleep(SECONDS)
    h.stop.set()
    join(*pids)
    for at, key in enumerate(h.keys):
        for root in h.roots:
            soon(h.acked[at], h.number, root + key)


# --- the caches reduce the number of requests

def total(node, metric):
    text = node.api.expect(200, "GET", "/metrics").text
    return sum(float(line.split()[-1]) for line in text.splitlines() if line.startswith(metric))


def requests(mount):
    return total(mount.node, "tally_http_requests_total")


def commits(mount):
    return total(mount.node, "tally_fsm_commit_ops_count")


def test_writes_force_no_more_than_the_usual_ten_commits_a_second(one, two):
    def commits_are_rare():
        began, before = time.monotonic(), commits(mount)
        for n in range(100):
            write(f"{mount}/keys/status", f"{n}")
        return commits(mount) - before < 10 + 10 * (time.monotonic() - began)

    for mount in one, two:
        wait_for(commits_are_rare)


def test_repeated_reads_come_from_the_cache(one):
    def reads_are_cached():
        before = requests(one)
        for n in range(50):
            assert read(f"{d}/{n}") == f"{n}" and os.path.getsize(f"{d}/{n}") == len(str(n))
            assert os.listxattr(f"{d}/{n}") == []
            assert read(d + "/link") == "7" and len(os.listdir(d)) == 51
        # Allow for the other mounts and for the metrics requests.
        return requests(one) - before < 30

    d = f"{one}/keys/spares"
    os.mkdir(d)
    for n in range(50):
        write(f"{d}/{n}", f"{n}")
    os.symlink("7", d + "/link")
    wait_for(reads_are_cached)
    before = requests(one)
    with open(f"{d}/0") as f:  # as rsync does; the directory must stay cached
        for n in range(50):
            os.rename(f"{d}/{n}", f"{d}/{n + 1}" if n < 49 else d + "/link")
            os.fchmod(f.fileno(), 0o600)
    assert requests(one) - before <= 130


def test_attributes_are_prefetched_and_invalidated(one, two):
    a, b = f"{one}/keys/ahead", f"{two}/keys/ahead"
    os.mkdir(a)
    for n in range(200):
        write(f"{a}/{n}", f"{n}")
    soon(True, os.path.exists, f"{b}/199")
    before = requests(two)
    for n in range(20):
        assert os.path.getsize(f"{b}/{n}") == len(str(n))
    write(f"{b}/100", "own value")
    os.unlink(f"{b}/101")
    os.rename(f"{b}/102", f"{b}/103")
    assert os.path.getsize(f"{b}/100") == 9
    assert not os.path.exists(f"{b}/101") and not os.path.exists(f"{b}/102")
    assert read(f"{b}/103") == "102"
    write(f"{a}/110", "a new value")
    os.unlink(f"{a}/111")
    os.rename(f"{a}/112", f"{a}/113")
    soon(11, os.path.getsize, f"{b}/110")
    soon(False, os.path.exists, f"{b}/111")
    soon(False, os.path.exists, f"{b}/112")
    soon("112", read, f"{b}/113")
    for n in range(120, 200):
        assert os.path.getsize(f"{b}/{n}") == len(str(n))
    assert requests(two) - before <= 70


def test_values_are_prefetched_and_invalidated(one, two):
    a, b = f"{one}/keys/values", f"{two}/keys/values"
    values = {f"{n:03}": f"{n}" * (n % 7) for n in range(200)}
    values["050"] = "large" * 4000  # too large to prefetch
    os.mkdir(a)
    for name, text in values.items():
        write(f"{a}/{name}", text)
    two.catch_up()
    before = requests(two)
    for name in values:
        assert read(f"{b}/{name}") == values[name]
        if name == "020":
            values.update({"100": "here", "101": "there", "102": "replaced"})
            write(f"{b}/100", "here")
            write(f"{a}/101", "there")
            replace(f"{a}/102", "replaced")
            two.catch_up()
    assert requests(two) - before <= 70


# --- the change feed

def test_local_reads_at_a_follower_with_a_mount_see_writes_through_that_follower(two):
    with two.node.client() as reader:
        for i in range(300):
            assert not os.path.exists(f"{two}/keys/none")  # the mount is in use
            set_key(two.node, "own", str(i))
            assert reader.get("get?key=own&consistency=local")["data"] == str(i)


def test_first_read_of_a_dormant_mount_sees_writes_through_its_follower(sandbox, cluster):
    def is_dormant_after_a_burst():
        cluster[3].api.post("txn", {"then": [{"op": "set", "key": f"burst/{i}", "value": "v"}
                                             for i in range(100)]})
        return "caching paused" in mount.log()

    mount = Mount(sandbox, cluster[3], "dormant").start().wait_until_caching()
    wait_for(is_dormant_after_a_burst)
    set_key(cluster[3], "last", "1")
    assert read(f"{mount}/keys/last") == "1"


def test_feed_reports_a_change_before_the_store_commits_it(sandbox):
    def is_shown_without_a_commit():
        value, before = str(next(values)), commits(mount)
        set_key(node, "reported", value)
        soon(value, read, f"{mount}/keys/reported")
        return commits(mount) == before

    node = Node(sandbox, config={"commit_delay_us": 1000000}).start()
    mount = Mount(sandbox, node, "mount").start().wait_until_caching()
    values = itertools.count()
    for _ in range(10):  # any attempt may coincide with a periodic commit
        wait_for(is_shown_without_a_commit)


@pytest.fixture
def warm(sandbox, cluster):
    """A mount of nodes 2 and 1 that has cached keys/value, and the absence of keys/none."""
    set_key(cluster[3], "value", "before")
    mount = Mount(sandbox, cluster[2], "warm", url=f"{cluster[2].url()},{cluster[1].url()}")
    mount.start().wait_until_caching()
    soon("before", read, f"{mount}/keys/value")
    assert not os.path.exists(f"{mount}/keys/none")
    return mount.wait_until_caching()


def test_feed_resumes_at_another_node_when_its_node_hangs(cluster, warm):
    breaks = warm.log().count("feed lost")
    with warm.node_in_use(cluster).paused():
        cluster[3].tally("set", "value", "after")
        cluster[3].tally("set", "none", "there")
        wait_for(lambda: warm.log().count("feed lost") > breaks, "the loss of the feed")
        assert read(f"{warm}/keys/value") == "after"
        soon("there", read, f"{warm}/keys/none")
        warm.wait_until_caching()
        cluster[3].tally("set", "value", "after that")
        soon("after that", read, f"{warm}/keys/value")


def test_cache_is_not_served_when_one_source_dies_and_the_other_hangs(cluster, warm):
    path, dead = f"{warm}/keys/value", warm.node_in_use(cluster)
    other = cluster[1] if dead is cluster[2] else cluster[2]
    dead.kill()
    soon("before", read, path)
    with other.paused():
        wait_for(lambda: cat(path) is None, "a read to fail")
        with pytest.raises(OSError):
            os.stat(path)
    soon("before", read, path)
    warm.stop()
    for node in cluster[3], other:
        node.stop()
