# SPDX-License-Identifier: Apache-2.0
"""The Python module of src/python. cluster/test_recipes.py tests it on three nodes."""
import contextlib
import io
import itertools
import json
import os
import select
import shutil
import socketserver
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import tallyfs
from pytest import raises
from tallytest import DEADLINE_S, SOURCE, Node, wait_for

LEASE_S = 300  # never expires during a test


def connect(node, timeout=DEADLINE_S):
    return tallyfs.Client(node.url(), key_file=node.key_file(), timeout=timeout)


@pytest.fixture
def db(node):
    with connect(node) as client:
        yield client


@contextlib.contextmanager
def cutting(node, *limits):
    """Yield a client whose first connections break after so many bytes from the node."""
    limits = list(limits)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            left = limits.pop(0) if limits else 1 << 40
            with contextlib.suppress(OSError), node.remote_client().connect() as server:
                while left:
                    if server in select.select([server, self.request], [], [])[0]:
                        data = server.recv(min(left, 65536))
                        self.request.sendall(data)
                        left -= len(data)
                    else:
                        data = self.request.recv(65536)
                        server.sendall(data)
                    if not data:
                        return

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        url = f"http://127.0.0.1:{relay.server_address[1]}"
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, args=[0.02], daemon=True).start()
        try:
            with tallyfs.Client(url, key_file=node.key_file(), timeout=DEADLINE_S) as client:
                yield client
        finally:
            relay.shutdown()
    assert not limits


def fill(db, count):
    names = [f"d/{n:05}" for n in range(count)]
    for at in range(0, count, 100):
        db.txn(then=[{"op": "set", "key": name, "value": name} for name in names[at:at + 100]])
    return names


def test_any_name_and_value_round_trips(db):
    for space, path, value in itertools.product(
            ["", "/cache/", "/blobs/", "/keys/cache/"], ["a b+c%20&=?#", "é\n", "\udcff", "x*"],
            [b"", b"text\n", bytes(range(256))]):
        name = space + path
        # watch() refuses a final asterisk, which is nearly always meant as a pattern.
        changes = None if name.endswith("*") else db.watch(name)
        db.set(space + "xy", "a neighbor")
        revision = db.set(name, value)
        assert db.get(name) == value
        assert list(db.names(name)) == [name]
        if changes is not None:
            assert next(changes) == (revision, "set", name, None)
        if space != "/blobs/":
            assert list(db.items(name)) == [(name, value)]
            db.cas(name, value, value + b"\0", ttl=3600.0)  # as from total_seconds()
            assert db.get(name) == value + b"\0"
        db.delete(name)
        db.delete(name)
        assert db.get(name) is None


def test_mistakes_are_refused(db):
    for name, method in itertools.product(["keys/a", "/mnt/keys/a", "/"], [db.get, db.watch]):
        raises(ValueError, method, name)
    for nodes in "", "/a,", "http://user@host", "https://host/path", "http://host:port":
        raises(ValueError, tallyfs.Client, nodes)
    raises(ValueError, db.watch, "./app/")
    raises(ValueError, db.watch, "app/*")
    raises(ValueError, db.bump, "/blobs/a")
    raises(ValueError, db.set, "a", "1", id="x\r\nRange: 1")
    raises(TypeError, db.set, "a", 1)
    raises(tallyfs.Refused, db.set, "a", "1", tll=5)
    assert raises(tallyfs.Refused, db.set, "a", bytes(40 << 20)).value.code == "TALLY_ETOOBIG"
    raises(tallyfs.NotFound, db.call, "GET", "fs/stat", path="a")
    db.close()
    raises(tallyfs.Refused, db.get, "a")


def test_conditions_and_transactions(db):
    first = db.setnx("a", "1")
    raises(tallyfs.Conflict, db.setnx, "a", "2")
    raises(tallyfs.Conflict, db.cas, "a", "2", "3")
    steps = [{"op": "bump", "key": "/keys/a", "value": 2}, {"op": "get", "key": "none"}]
    condition = [{"key": "a", "value": b"1"}]
    assert db.txn(condition, steps).values == [b"3", None]
    raises(tallyfs.Conflict, db.txn, condition, steps)
    result = db.txn(condition, steps, [{"op": "get", "key": "a"}])
    assert (result.succeeded, result.values) == (False, [b"3"])
    assert db.bump("a", 2**62) == 2**62 + 3
    assert db.get("a", point=first) == b"1"


def test_generic_calls(db):
    db.call("POST", "fs/write", b"\xff", path="a")
    db.call("POST", "fs/rename", from_="a", to="b", noreplace=True)
    assert db.get("b") == b"\xff"
    assert db.call("GET", "/status")["ready"]
    assert json.loads(db.call("GET", "dump").splitlines()[-1])["type"] == "end"


def test_the_tables_of_routes_match_the_api():
    for path, methods in json.loads((SOURCE / "doc/openapi.json").read_text())["paths"].items():
        route, text = path.removeprefix("/db/api/v1/"), json.dumps(methods.get("post"))
        if "post" in methods and route != "fs/setattr":
            assert bool(tallyfs._DEDUPLICATED.fullmatch(route)) == ("dempotency" in text), route
            assert bool(tallyfs._CREATING.fullmatch(route)) == ('perm"' in text), route


def test_a_listing_has_every_page(db):
    names = fill(db, 2100)
    assert list(db.names("d/")) == names
    assert list(db.items("/keys/d/")) == [(name, name.encode()) for name in names]


def test_threads_share_a_client(db):
    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(db.bump, ["n"] * 100)) == list(range(1, 101))


def test_new_entries_obey_the_umask(db, sandbox):
    sandbox.callback(os.umask, os.umask(0o027))
    db.set("a", "")
    db.txn(then=[{"op": "set", "key": "b", "value": ""}])
    db.call("POST", "fs/mkdir", path="c")
    db.set("d", "", perm=0o600)
    modes = [int(db.call("GET", "fs/stat", path=path)["mode"], 8) for path in "abcd"]
    assert modes == [0o640, 0o640, 0o750, 0o600]
    raises(tallyfs.Refused, db.set, "a", "secret", perm=0o600)


def test_blobs_survive_broken_connections(node, db):
    for size in 0, 5, 4 << 20, (4 << 20) + 1:
        data = os.urandom(size)
        with cutting(node, 1, 2000) as client:
            client.upload("/blobs/b", io.BytesIO(data))
            assert b"".join(client.download("/blobs/b")) == data
    pieces = db.download("/blobs/b")
    next(pieces)
    db.set("/blobs/b", bytes(len(data)))
    raises(tallyfs.Conflict, next, pieces)


def test_only_a_deduplicated_write_is_repeated(node, db):
    with cutting(node, 1, 50) as client:
        assert client.bump("n") == 1
    with cutting(node, 1) as client:
        assert raises(tallyfs.OutcomeUnknown, client.call, "POST", "events/purge").value.id is None


def test_an_unknown_outcome_differs_from_a_refusal(node, db):
    with connect(node, timeout=0.1) as hasty:
        with node.paused():
            unknown = raises(tallyfs.OutcomeUnknown, hasty.bump, "n").value
        assert db.bump("n", id=unknown.id) == db.bump("n", id=unknown.id) == 1
        node.stop()
        raises(tallyfs.Unavailable, hasty.bump, "n")


def test_streams_resume_at_any_byte(node, db):
    start = db.set("start", "")
    names = fill(db, 300)
    with cutting(node, 1, 700, 3000, 9000, 12000) as client:
        changes = client.watch("d/", after=start)
        assert [next(changes).name for _ in range(150)] == names[:150]
        assert next(db.watch("d/", after=changes.position)).name == names[100]
        assert [next(changes).name for _ in range(150)] == names[150:]
    with cutting(node, 700, 700) as client:
        events = client.events("t")
        for data in [None, "a\nb", {"op": "lost"}, *range(20)]:
            assert (db.publish("t", data), data) == next(events)


def test_a_watch_does_not_resume_within_a_large_revision(node, db):
    names = fill(db, 3000)
    before = db.set("start", "")
    node.tally("rm", "-r", "--yes", "d")
    start = db.set("start", "")
    node.tally("revert", "--yes", "--exact", f"{before + 1}-{start - 1}")
    db.set("d/end", "")
    with cutting(node, 100000, 150000) as client:
        changes = (c for c in client.watch("d/", after=start) if c.op == "set")
        seen = list(itertools.takewhile(lambda c: c.name != "d/end", changes))
    assert sorted(c.name for c in seen) == names
    assert len({c.revision for c in seen}) == 1


def test_a_watch_reports_the_rename_of_an_ancestor(db):
    db.set("a/b/c", "")
    changes = db.watch("a/b/")
    db.call("POST", "fs/rename", from_="a", to="z")
    assert next(changes)[1:] == ("rename", "z", "a")


def test_expired_events_are_a_gap(sandbox):
    with connect(Node(sandbox, config={"events": {"max_count": 2}}).start()) as db:
        sequences = [db.publish("t", n) for n in range(10)]
        wait_for(lambda: len(db.call("GET", "events", topic="t")["events"]) < 8)
        with raises(tallyfs.Gap):
            next(db.events("t", after=sequences[0]))


@pytest.mark.parametrize("has_copy", [False, True])
def test_a_rollback_is_reported(node, db, has_copy):
    node.stop()
    shutil.copytree(node.data, node.dir / "copy")
    node.start()
    fill(db, 500)
    changes = db.watch()
    node.stop()
    node.wipe()
    if has_copy:
        (node.dir / "copy").rename(node.data)
    node.start()
    raises(tallyfs.RolledBack, db.bump, "n")
    raises(tallyfs.Gap, next, changes)
    raises(tallyfs.Gap, next, changes)
    node.key_file()  # a new cluster needs a new key, which the client finds in the same file
    assert db.bump("n") == 1


def test_another_cluster_receives_no_write(sandbox, node):
    other = Node(sandbox, "other")
    sockets = f"{node.socket},{other.socket}"  # it would refuse an API key anyway
    with tallyfs.Client(sockets, timeout=DEADLINE_S) as db, ThreadPoolExecutor() as pool:
        db.bump("n")
        node.stop()
        other.start()
        result = pool.submit(db.bump, "n")
        wait_for(lambda: db._cluster.nodes[1].cluster, "a response from the other cluster")
        node.start()
        assert result.result() == 2


def test_tls_tenants_and_key_rotation(sandbox):
    pem, key = sandbox.certificate("node")
    node = Node(sandbox, "node", "--listen-public", "127.0.0.1:0",
                config={"tls": {"cert": pem, "key": key}}).start()
    node.tally("tenant", "create", "t")
    old = node.create_key("-t", "t")
    assert old not in str(raises(ValueError, tallyfs.Client, key_file=old).value)
    file = str(sandbox.write("api.key", old))
    raises(tallyfs.Denied, tallyfs.Client(node.url(), key_file=file).get, "a").match("TALLY_CA")
    with tallyfs.Client(node.url(), key_file=file, ca_file=str(pem)) as db:
        db.set("a", "1")
        local = tallyfs.Client(str(node.socket), tenant="t")
        assert local.call("GET", "fs/stat", path="a")["uid"] == os.geteuid()
        changes = db.watch()
        node.api.post("admin/api/delete", {"key": old})
        raises(tallyfs.Denied, next, changes)
        sandbox.write("api.key", node.create_key())
        raises(tallyfs.Denied, db.get, "a")
        sandbox.write("api.key", node.create_key("-t", "t"))
        assert db.get("a") == b"1"


def locks(db):
    return db.call("GET", "locks")["locks"]


def take(db, **options):
    with db.lock("l", ttl=LEASE_S, **options) as held:
        return held.fence


def test_a_lock_excludes_and_queues(db):
    with ThreadPoolExecutor() as pool, db.lock("l", ttl=LEASE_S, shared=True) as held:
        take(db, shared=True, wait=0)
        raises(tallyfs.Locked, take, db, wait=0)
        raises(tallyfs.Locked, take, db, wait=0.1)
        assert len(locks(db)) == 1
        waiter = pool.submit(take, db)
        wait_for(lambda: len(locks(db)) == 2)
    assert waiter.result() > held.fence
    raises(tallyfs.LockLost, held.set, "a", "")


@pytest.mark.parametrize("cause", ["revoked", "ended"])
def test_a_lost_lock_is_fenced_and_passed_on(node, db, monkeypatch, cause):
    with ThreadPoolExecutor() as pool, raises(tallyfs.LockLost), db.lock("l", ttl=LEASE_S) as held:
        session = locks(db)[0]["session"]
        monkeypatch.setenv("TALLY_FENCE", session)
        waiter = pool.submit(take, db)
        wait_for(lambda: len(locks(db)) == 2)
        if cause == "revoked":
            node.api.post("lock/revoke", {"key": "l", "session": session})
        else:
            db.call("POST", "lock/release", session=session)
        for client in held, connect(node):
            raises(tallyfs.LockLost, client.set, "a", "")
        with pytest.raises(tallyfs.LockLost, match="env -u TALLY_FENCE"):
            connect(node).set("a", "")
            raises(tallyfs.LockLost, client.publish, "t", 1)
            raises(tallyfs.LockLost, client.upload, "/blobs/b", io.BytesIO(bytes(4 << 20)))
    assert waiter.result() > held.fence
    assert db.get("a") is None


def test_a_holder_stops_when_it_cannot_renew(node, db):
    with raises(tallyfs.LockLost), db.lock("l", ttl=1) as held, node.paused():
        raises(tallyfs.LockLost, held.sleep, DEADLINE_S)


def test_a_lock_outlives_its_first_lease(db):
    def attempt():  # a busy machine may miss so short a lease
        with contextlib.suppress(tallyfs.LockLost), db.lock("l", ttl=1) as held:
            held.sleep(1.1)
            return held.set("a", "")

    wait_for(attempt)


def test_an_applied_write_is_not_refused_after_the_lock_has_ended(db):
    with db.lock("l", ttl=LEASE_S) as held:
        held.bump("n", id="once")
    assert held.bump("n", id="once") == 1


@pytest.mark.parametrize("call", [
    lambda db: db.bump("n", id=0), lambda db: db.bump("n", id=""), lambda db: db.watch("app/*"),
    lambda db: db.upload("key", io.BytesIO(b"x"))])
def test_a_doubtful_argument_is_refused(db, call):
    with raises(ValueError):
        call(db)


def test_a_huge_number_stops_no_subscriber(db):
    events = db.events("t")
    db.call("POST", "events", b"1" + b"0" * 5000 + b"\n", topic="t")
    assert next(events).data == 10 ** 5000


def test_a_forked_process_leaves_locks_and_streams_to_its_parent(db):
    with contextlib.ExitStack() as stack:
        held = stack.enter_context(db.lock("l", ttl=float(LEASE_S)))
        changes = db.watch("k")
        db.set("k1", "")
        pid = os.fork()
        if not pid:
            try:
                stack.close()
                next(changes)
            finally:
                os._exit(0)
        os.waitpid(pid, 0)
        held.set("k2", "")
        assert next(changes).name == "k1"
