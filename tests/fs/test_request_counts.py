# SPDX-License-Identifier: Apache-2.0
"""How many requests the everyday shell commands send to the daemon. Each is a round trip, and
counts show a regression that times would hide."""
import errno
import os
import subprocess
import sys

import pytest
from drawn import USER, new_cluster, start_mount

from tallytest import Node, run
from tallytest.files import fails, get, put
from tallytest.mount import Mount, start_remote, tls_cluster

RUNS = 20


@pytest.fixture(scope="module")
def mount(module_sandbox):
    mount = Mount(module_sandbox, Node(module_sandbox).start(), "mount").start()
    (mount.path / "keys/app").mkdir()
    return mount.wait_until_caching()


def requests(node, series="tally_http_requests_total"):
    lines = node.api.expect(200, "GET", "/metrics").text.splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith(series))


def lookups(node):
    return requests(node, 'tally_endpoint_requests_total{endpoint="fs_stat"')


@pytest.mark.parametrize("command, limit", [
    ("echo $n >keys/app/k", 2),
    ("cat keys/app/k", 1),
    ('echo "app/k $((n - 1)) $n" >ctl/cas', 1),
    ("flock keys/app/k true", 3),
    ("echo $n >>blobs/log", 6),  # two of them at the same time
], ids=["echo", "cat", "cas", "flock", "append"])
def test_requests_of_a_command(mount, command, limit):
    def requests_per_run():
        mount.wait_until_caching()
        (mount.path / "keys/app/k").write_text("0\n")
        before = requests(mount.node)
        run("sh", "-ec", f'cd "$0"; for n in $(seq {RUNS}); do {command}; done', mount.path)
        # The remainder is for the metrics, the first run and the renewal of the lock session.
        return (requests(mount.node) - before) // RUNS

    # While the machine stalls, the mount may suspend its caching.
    assert min(requests_per_run() for _ in range(3)) <= limit


def test_page_faults_of_cat(mount):
    def faults(count):
        child = subprocess.Popen(["cat", *[path] * count], stdout=subprocess.DEVNULL)
        _, child.returncode, usage = os.wait4(child.pid, 0)
        assert child.returncode == 0
        return usage.ru_minflt

    path = mount.path / "keys/small"
    mount.node.tally("set", "small", "x")
    # Its buffer has at least 32 pages, or twice that in later versions.
    assert faults(101) - faults(1) <= 100 * 70


PYTHON = f"{sys.executable} -c 'import sys; f = open(*sys.argv[1:]); f.writelines(sys.stdin)'"


@pytest.mark.parametrize("command", [
    "cat large >$0", "cat large >>$0", "cat large 1<>$0", "cp large $0",
    "exec 3<$0; cat large >>/dev/fd/3", f"{PYTHON} $0 w <large", f"{PYTHON} $0 a <large",
    f"{PYTHON} $0 r+ <large"])
def test_a_value_is_written_in_one_change(mount, sandbox, command):
    large = "line\n" * 180_000
    sandbox.write("large", large, 0o644)
    path = mount.wait_until_caching().path / "keys/whole"
    needs_file = "r+" in command or "3<" in command
    for old in ["small", ""] if needs_file else [None, "small", ""]:
        path.unlink(missing_ok=True)
        if old is not None:
            mount.node.tally("set", "whole", old)
            mount.catch_up()
            assert path.stat().st_blksize < len(large)
        run("sh", "-ec", command, path, cwd=sandbox.dir)
        assert path.read_text().endswith(large)
        # Unless O_TRUNC alone defers it, creating the file is a change too.
        is_deferred = old is None and (" >$0" in command or " w " in command)
        assert int(os.getxattr(path, "user.tally.version")) == (1 if is_deferred else 2), old


FILES = 96
# Requests per file, for values and for blobs. Each command runs in the state left by the last.
BUDGETS = [
    ('cp -r "$0/tree" copied', 2.3, 4.3),
    ('cp -r "$0/tree" "$PWD/by-path"', 2.3, 4.3),
    ('$AS_USER cp -r "$0/tree" by-user', 2.3, 4.3),
    ('tar xf "$0/tree.tar"', 3.5, 5.5),
    ('rsync -a "$0/tree/" synced', 5.2, 10.4),
    ("ls -lR . && grep -r x synced", None, None),  # fills the caches
    ("ls -lR synced", 0.1, 0.1),
    ('rsync -a "$0/tree/" synced', 0.1, 0.1),
    ("grep -r x synced", 0.1, 1.1),
    ('tar cf "$0/out.tar" synced', 0.1, 1.1),
    ("rm -r synced", 1.1, 1.1),
]


@pytest.fixture(scope="module")
def remote(module_sandbox):
    cluster = tls_cluster(module_sandbox, 1).start()
    return start_remote(module_sandbox, cluster, "remote", node=cluster[1]).wait_until_caching()


@pytest.mark.parametrize("kind, space", [
    ("remote", "blobs"), ("remote", "cache"), ("remote", "keys"), ("mount", "keys")])
def test_requests_for_a_tree(request, sandbox, kind, space):
    mount = request.getfixturevalue(kind)
    can_switch = kind == "remote" and os.geteuid() == 0
    as_user = "setpriv --reuid 1234 --regid 1234 --clear-groups" if can_switch else "env"
    sandbox.dir.chmod(0o755)
    (sandbox.dir / "tree").mkdir()
    for n in range(FILES):
        os.utime(sandbox.write(f"tree/{n}", f"x{n}\n", 0o644), (1, 1))
    run("tar", "cf", "tree.tar", "--owner=:1234", "tree", cwd=sandbox.dir)

    def commands_over_budget(name):
        top = mount.path / space / name / "b/c"
        top.mkdir(parents=True)
        top.chmod(0o777)
        missed = {}
        for command, for_values, for_blobs in BUDGETS:
            budget = for_blobs if space == "blobs" else for_values
            # While rsync creates values, it needs a lookup whenever the change feed has not just
            # been current. That depends on the machine's speed: from 0 to 3 for each file.
            is_timed = space != "blobs" and "rsync" in command and not (top / "synced").exists()
            lookups_before, before = lookups(mount.node), requests(mount.node)
            run("sh", "-ec", command, sandbox.dir, cwd=top, env={"AS_USER": as_user})
            sent = requests(mount.node) - before
            if is_timed:
                sent -= min(lookups(mount.node) - lookups_before, 3 * FILES)
            count = round(sent / FILES, 1)
            print(name, command, count)
            if budget and count > budget:
                missed[command] = count
        return missed

    # While the machine stalls, the mount may suspend its caching.
    missed = commands_over_budget("first")
    for name in "second", "third":
        if missed:
            missed = {command: count for command, count in commands_over_budget(name).items()
                      if command in missed}
    assert not missed


@pytest.mark.root
@pytest.mark.parametrize("client, prefix", [("owner", None), ("owner", "top/app/"), ("user", None)])
def test_a_mount_caches_although_modes_apply_to_it(sandbox, client, prefix):
    cluster = new_cluster(sandbox, 1, "disk", 0).start()
    node = cluster[1]
    node.api.post("admin/tenant/create", {"tenant": "other"})
    root = start_mount(cluster, node, "root", "root", "cache=none")
    mount = start_mount(cluster, node, "mount", client, prefix=prefix)
    sandbox.dir.chmod(0o777)

    def make_tree(top):
        os.makedirs(top / "app/tree")
        for n in range(FILES):
            put(top / f"app/tree/{n}", b"x")
        run("chown", "-R", f"{USER}:{USER}", top / "app")
        for name, mode in ("private", 0o700), ("app/private", 0o700), ("app/unlisted", 0o711):
            os.mkdir(top / name, mode)

    def disturb(top):
        for directory in top, top / "private", top / "app/private", top / "app/unlisted":
            put(directory / "new", b"beat")
            os.chmod(directory / "new", 0o600)
            os.rename(directory / "new", directory / "heartbeat")
        node.tally("-t", "other", "set", "top/app/tree/0", "beat")

    def requests_per_file(space, cwd):
        disturb(root.path / space / "top")
        run("sync", mount)
        before = requests(node)
        run("setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups",
            "tar", "cf", sandbox.dir / "out.tar", ".", cwd=f"/proc/{os.getpid()}/fd/{cwd}")
        return round((requests(node) - before) / FILES, 1)

    for space, budget in ("keys", 0.1), ("cache", 0.1), ("blobs", 1.1):
        make_tree(root.path / space / "top")
        tree = mount.path / space / "top/app/tree"
        cwd = os.open(tree, os.O_PATH)
        os.chmod(root.path / space / "top/app", 0o750)  # no lookup leads to cwd again
        counts = [requests_per_file(space, cwd) for _ in range(4)]
        os.close(cwd)
        print(space, counts)
        # While the machine stalls, the mount may suspend its caching.
        assert sorted(counts[1:])[1] <= budget
        # Not even root gets what the mount has cached from its own changes without the right.
        if space != "blobs":  # it cannot open a write-only blob
            put(root.path / space / "top/app/tree/drop", b"")
            os.chmod(root.path / space / "top/app/tree/drop", 0o622)
            put(tree / "drop", b"x")
            fails(errno.EACCES, get, tree / "drop")
        if space != "cache":
            os.link(tree / "0", tree.parent / "link")
        os.chmod(tree, 0o600)
        fails(errno.EACCES, get, tree / "0")
        if space != "cache":  # another name of the file is as good as before
            assert get(tree.parent / "link") == b"x"
            put(tree.parent / "link", b"y")


def test_an_unused_namespace_has_no_feed(sandbox, node):
    mount = Mount(sandbox, node, "unused").start().wait_until_caching()
    run("ls", "-l", mount)
    assert "space=blobs" not in mount.log()
    os.listdir(mount.path / "blobs")
    mount.wait_for_log("caching enabled.*space=blobs")
    assert "space=cache" not in mount.log()
