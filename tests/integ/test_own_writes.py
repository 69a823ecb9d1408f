# SPDX-License-Identifier: Apache-2.0
"""A read sees acknowledged writes, whether or not they have been committed to LMDB."""
import http.client
import json
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tallytest import RAW, Cluster, Node, SlowClient, seed, wait_for

NAMES = ["a", "b", "a/b", "a/c", "b/a", "a/b/a", "a/b/c", "b/a/b", "c"]


@pytest.fixture(scope="module")
def shared_node(module_sandbox):
    return Node(module_sandbox, config={"commit_delay_us": 1000000}).start()


class Tree:
    def __init__(self):
        self.values = {}
        self.dirs = set()

    def is_dir(self, path):
        below = path + "/"
        return (path in self.dirs or
                any(p.startswith(below) for p in [*self.values, *self.dirs]))

    def move(self, old, new):
        def moved(path):
            if path == old or path.startswith(old + "/"):
                return new + path[len(old):]
            return path

        self.values = {moved(p): v for p, v in self.values.items()}
        self.dirs = {moved(p) for p in self.dirs}


def change(c, tree, path, other, value):
    """Make one change, which the daemon may refuse."""
    kind = random.choice(["set", "set", "set", "delete", "rename", "mkdir",
                          "rmdir"])
    target = {"set": f"set?key={path}", "delete": f"delete?key={path}",
              "rename": f"fs/rename?from={path}&to={other}",
              "mkdir": f"fs/mkdir?path={path}",
              "rmdir": f"fs/rmdir?path={path}"}[kind]
    response = c.request("POST", target, value if kind == "set" else None, Content_Type=RAW)
    assert response.status < 500, response
    if response.status != 200:
        return f"{target}: {response.status}"
    if kind == "set":
        tree.values[path] = value
    elif kind == "delete":
        tree.values.pop(path, None)
    elif kind == "mkdir":
        tree.dirs.add(path)
    elif kind == "rmdir":
        tree.dirs.discard(path)
    elif path != other:
        tree.values.pop(other, None)
        tree.dirs.discard(other)
        tree.move(path, other)
    return target


def check_entry(c, tree, path):
    how = random.choice(["", "&consistency=local"])
    r = c.request("GET", f"get?key={path}{how}", Accept=RAW)
    assert (r.body if r.status == 200 else None) == tree.values.get(path), r
    kind = "file" if path in tree.values else "dir" if tree.is_dir(path) else None
    r = c.request("GET", f"fs/stat?path={path}{how}")
    assert (r.json["type"] if r.status == 200 else None) == kind, r


def check_listing(c, tree, path):
    names = {p[len(path) + 1:].split("/")[0]
             for p in [*tree.values, *tree.dirs] if p.startswith(path + "/")}
    how = random.choice(["", "&consistency=local"])
    r = c.request("GET", f"fs/list?path={path}{how}")
    assert (r.status == 200) == tree.is_dir(path), r
    assert {e["name"] for e in r.json.get("entries", [])} == names, r


def test_reads_agree_with_random_changes(api):
    random.seed(seed())
    tree = Tree()
    for i in range(3000):
        print(change(api, tree, *random.choices(NAMES, k=2), str(i).encode()))
        for name in random.choices(NAMES, k=2):
            random.choice([check_entry, check_entry, check_listing])(api, tree, name)


def test_the_inode_number_of_a_directory_leads_to_its_current_path(api):
    ino = api.post("fs/mkdir?path=old")["ino"]
    api.get("iterate/prefix?limit=1")  # commits it
    api.post("fs/rename?from=old&to=new")
    api.post("fs/write?path=new/file", b"x")
    assert api.get(f"fs/stat?at={ino}&path=file")["size"] == 1


def test_the_old_name_of_a_file_is_invalid(api):
    """A mount checks a cached name with the newest attributes that it has."""
    ino = api.post("fs/write?path=temporary", b"x")["ino"]
    api.get("iterate/prefix?limit=1")
    api.post("fs/rename?from=temporary&to=final")
    api.expect(404, "GET", f"fs/stat?path=temporary&ino={ino}")


def test_a_local_read_sees_min_revision_while_others_use_older_snapshots(node):
    def write_and_read(key):
        with node.client(Content_Type=RAW, Accept=RAW) as c:
            for value in map(str, range(150)):
                revision = c.expect(200, "POST", f"set?key={key}", value).revision
                target = f"get?key={key}&consistency=local&min_revision={revision}"
                assert c.expect(200, "GET", target).text == value

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(write_and_read, range(16)))


def test_reading_a_changed_path_forces_no_commit(sandbox):
    node = Node(sandbox, config={"commit_delay_us": 0}).start()
    api, began = node.api, time.monotonic()
    for i in range(300):
        api.expect(404, "GET", f"fs/stat?path=d/{i}&consistency=local")
        api.post(f"fs/write?path=d/{i}", b"x")
        api.get(f"fs/stat?path=d/{i}")
        assert api.get(f"get?key=d/{i}")["data"] == "x"
    api.post("fs/rename?from=d&to=e")
    api.expect(404, "GET", f"fs/stat?path=d/{i}")
    # A pause of 100 ms between two writes causes a commit.
    assert node.metric("tally_fsm_commit_ops_count") < 10 + (time.monotonic() - began) / 0.1


def test_sustained_writes_are_committed_rarely_and_are_no_lag(sandbox):
    """Neither reads of one path nor the audit trail's anchor add to the periodic commits."""
    # With this delay, only a pause of a second counts as one.
    cluster = Cluster(sandbox, config={"commit_delay_us": 1000000}).start()
    leader, follower = cluster.leader(), cluster.followers()[0]

    def commits():
        return [node.metric("tally_fsm_commit_ops_count") for node in (leader, follower)]

    def write_and_read(consistency):
        writer, reader = leader.client(), follower.client()
        while time.monotonic() < began + 6:
            revision = writer.post("fs/write?path=k", b"x")["revision"]
            reader.get(f"get?key=k&consistency={consistency}&min_revision={revision}")

    began, before, logged = time.monotonic(), commits(), len(follower.log())
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(write_and_read, ["linearizable", "local", "bounded:1", "bounded:500"]))
    for first, last in zip(before, commits()):
        assert last - first <= 2 + (time.monotonic() - began) / 2
    assert "lags the leader" not in follower.log()[logged:]


def test_watchers_and_lock_waiters_force_no_commit(sandbox):
    node = Node(sandbox, config={"commit_delay_us": 0}).start("--listen-public", "127.0.0.1:0")
    api = node.api
    session = api.post("lock/open?ttl=300")["session"]
    client = SlowClient.for_tenant(api, node.url(), "other")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(node.client().get, f"lock/wait?session={session}&seen=0&timeout_ms=30000")
        wait_for(lambda: node.metric("tally_lock_polls"))
        watch = http.client.HTTPResponse(client.begin("GET", "watch?prefix=busy/"))
        watch.begin()
        lines = (line for line in map(json.loads, watch) if line["op"] == "set")
        began, before = time.monotonic(), node.metric("tally_fsm_commit_ops_count")
        for i in range(300):
            client.must("POST", f"set?key=busy/{i}", b"x")
            assert next(lines)["key"] == f"busy/{i}"
        # A pause of 100 ms between two writes also causes a commit.
        commits = node.metric("tally_fsm_commit_ops_count") - before
        assert commits < 10 + (time.monotonic() - began) / 0.1
        api.post(f"lock/release?session={session}")
    client.release()
