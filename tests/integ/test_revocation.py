# SPDX-License-Identifier: Apache-2.0
"""Whatever ends an API key ends its running requests on every node, and a node that cannot
confirm its keys serves less and less.

The tests hold requests in mid-flight on one node. Where that is the only voter, no pause can
make it doubt its keys, so every streaming or long-running operation is tried there."""
import contextlib
import fcntl
import http.client
import json
import os
import re
import select
import signal

import pytest
from tallytest import (RAW, SOURCE, Client, Cluster, Sandbox, SlowClient, operations, refused,
                       response_of, status_of, wait_for)

MIB = 1 << 20
BLOB = os.urandom(12 * MIB)  # more than the kernel buffers
table = operations()


def start_cluster(sandbox, size):
    cluster = Cluster(sandbox, size, symmetric=size > 1, socket_only=True, config={
        "archive": {"dir": sandbox.dir / "archive"}, "backup": {"dir": sandbox.dir / "backups"},
        "timeouts": {"key_grace": "1h", "body": "10m"}})
    for node in cluster:
        address = f"127.0.0.1:{sandbox.free_port()}"
        node.address = f"http://{address}"
        node.options += ["--listen-private", address]
    return cluster.start()


def prepare(node):
    """Store what the requests need, and set the node's chunk and backup."""
    must(node, "POST", "set", {"key": "k", "value": "v"})
    must(node, "POST", "blob/set?key=b", BLOB, Content_Type=RAW)
    node.chunk = must(node, "PUT", "blob/chunk", BLOB[:4 * MIB], Content_Type=RAW)["hash"]
    for i in range(6):
        must(node, "POST", f"set?key=large/{i}", BLOB[i * MIB:][:MIB - 4096], Content_Type=RAW)
    must(node, "POST", "events", {"topic": "t", "data": 1})
    new_backup(node)
    return node


@pytest.fixture(scope="module")
def node(module_sandbox):
    """The only voter."""
    signal.signal(signal.SIGIO, lambda *_: None)  # announces the break of a lease
    return prepare(start_cluster(module_sandbox, 1)[1])


@pytest.fixture(scope="module")
def trio():
    """Three voters. Requests go to the second, and keys end on the first."""
    with Sandbox() as sandbox:
        cluster = start_cluster(sandbox, 3)
        prepare(cluster[2])
        yield cluster


def call(node, *request, key=None, **headers):
    with node.client(key=key) as client:
        return client.request(*request, **headers)


def must(node, *request, **options):
    """Repeat a request that falls into an election."""
    response = wait_for(lambda: (r := call(node, *request, **options)).status < 503 and r)
    assert response.status in (200, 202), response
    return response.json


def new_key(node, **arguments):
    """Its first use is recorded, which takes a revision."""
    key = must(node, "POST", "admin/api/create",
               {"key_name": "k", "role": "admin", **arguments})["key"]
    wait_for(lambda: call(node, "GET", "ping", key=key).status == 401 or
             "last_used" in call(node, "POST", "admin/insight/entity", {"api_key": key}).text)
    return key


def new_backup(node):
    node.backup = must(node, "POST", "backups", {})["id"]
    wait_for(lambda: "complete" in call(node, "GET", f"backups/{node.backup}/status").text)


def begin(node, key, *request, **headers):
    return SlowClient(node.address, key=key).begin(*request, **headers)


def begin_op(node, key, name, query="", *rest, **headers):
    route = table[name]["routes"][0].replace("{id}", node.backup)
    return begin(node, key, table[name]["methods"][0], f"{route}?{query}", *rest, **headers)


def connections(node):
    return {int(c["client"].rsplit(":")[-1]): c for c in
            must(node, "GET", "/debug/connections")["connections"] if ":" in c["client"]}


def admitted(node, s):
    """Wait until the node serves the request, and return its connection."""
    wait_for(lambda: connections(node).get(s.getsockname()[1], {}).get("requests") or
             select.select([s], [], [], 0)[0])
    return s


def streaming(node, key, name, query=""):
    """Wait until the response has begun."""
    return wait_for(lambda: status_of(s := begin_op(node, key, name, query)) == 200 and s)


@contextlib.contextmanager
def storage_hangs(node):
    """Make the node wait when it opens a chunk, a backup or the archive."""
    with contextlib.ExitStack() as files:
        for top in "n1/data/blobs", "backups", "archive":
            # Unlike rglob, os.walk ignores an upload's directory that has just been removed.
            for path in [f"{parent}/{name}" for parent, _, names in os.walk(node.sandbox.dir / top)
                         for name in names]:
                with contextlib.suppress(FileNotFoundError):
                    file = files.enter_context(open(path))
                    wait_for(lambda: lease(file) or top == "archive")
        yield


def lease(file):
    """This fails while the node has the file open."""
    with contextlib.suppress(BlockingIOError):
        return fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK) == 0


# --- How each request must end


def is_refused(_node, s):
    refused(response_of(s), 401, "revoked")


def stops_waiting(_node, s):
    """It may have needed no storage, and so have finished first. If gc gets a worker before
    the blob jobs do, it finishes by yielding to the readers of chunks."""
    response = response_of(s)
    if response.status != 200 and "chunks are not collected while a backup" not in response.text:
        refused(response, 401, "revoked")


def is_cut(node, s):
    """The client has not read anything, and gets neither the rest nor an end."""
    wait_for(lambda: s.getsockname()[1] not in connections(node))
    received = 0
    try:
        while part := s.recv(MIB):
            received += len(part)
    except ConnectionResetError:
        assert received < MIB // 4, received
    else:
        assert False, "the connection was closed normally"


def says_ended(_node, s):
    r = response_of(s)
    assert r.status == 200 and "late" not in r.text, r
    assert json.loads(r.body.splitlines()[-1])["op"] == "ended", r


def closes_websocket(_node, s):
    data = s.makefile("rb").read()
    assert b'"op":"ended"' in data and b"late" not in data, data
    assert data.endswith(b"\x88\x02\x03\xe8"), data


# --- How to hold each operation

UPGRADE = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec_WebSocket_Version": 13,
           "Sec_WebSocket_Key": "AAAAAAAAAAAAAAAAAAAAAA=="}
# The client neither reads the response nor sends the rest of the body.
STREAMS = [
    ("watch", says_ended, "prefix=", {}),
    ("watch", says_ended, "prefix=&early=1&progress=100", {}),
    ("watch", closes_websocket, "prefix=", UPGRADE),
    ("subscribe", says_ended, "topic=t", {}),
    ("subscribe", closes_websocket, "topic=t", UPGRADE),
    ("lock_wait", is_refused, "session={session}&timeout_ms=30000", {}),
    ("dump", is_cut, "", {}),
    ("dump_missing", is_cut, "space=blobs", {}),
    ("blob_get", is_cut, "key=b", {}),
    ("blob_download", is_cut, "key=b", {}),
    ("blob_chunk_get", is_cut, "hash={chunk}", {}),
    ("backup_data", is_cut, "", {}),
    ("iterate", is_cut, "prefix=large/&values=1", {}),  # any large response
    ("blob_set", is_refused, "key=unfinished", {"body": b"x", "Content_Length": MIB}),
    ("blob_chunk_set", is_refused, "", {"body": b"x", "Content_Length": MIB}),
]
# These wait for storage, and occupy the workers that gc needs.
BLOB_JOBS = [("blob_verify", "key=b"), ("blob_get", "key=b"), ("blob_get", "key=b")]
JOBS = [("gc", ""), ("scrub", ""), ("backup_survey", ""), ("backup_verify", ""),
        ("backup_drill", ""), ("backup_diff", "old={backup}&new={backup}"),
        ("archive_ranges", ""), ("restore", "from={work}/backups&path=k&yes=1")]
# These wait for a revision that follows the end of their key.
READS = [("history", ""), ("diff", "from=1"), ("revert", "path=k&yes=1"), ("get", "key=k"),
         ("history_exclude", "path=k"), ("history_include", "path=k"),
         ("history_purge", "path=k&yes=1"), ("rotate_secret", "")]
# These are queued behind the revocation.
WRITES = [("set", "key=late&value=1"), ("tenant_clear", "tenant=default"),
          ("tenant_delete", "tenant=spare&yes=1")]
# These cannot be held, so they may finish first.
RACES = [("compact", ""), ("log_truncate", "force=1"), ("drain", "")]


def test_every_long_operation_is_covered():
    covered = {row[0] for row in STREAMS + BLOB_JOBS + JOBS + READS + WRITES + RACES}
    missing = [name for name, op in table.items() if op["long"] and name not in covered]
    assert not missing, f"add {missing} to the lists above"
    # A new kind of stream needs a row too, even if the table does not reveal it.
    files = {path.name for path in SOURCE.glob("daemon/handlers/**/*.c")
             if re.search(r"\b(http_stream_begin|ws_accept)\(", path.read_text())}
    assert files == {"backup_data.c", "blob_read.c", "dump.c", "stream.c"}


def hold_streams(node, key):
    session = must(node, "POST", "lock/open", {"ttl": 300}, key=key)["session"]
    held = []
    for name, ending, query, options in STREAMS:
        query = query.format(session=session, chunk=node.chunk)
        s = admitted(node, begin_op(node, key, name, query, **options))
        assert ending is is_refused or status_of(s) in (101, 200), (name, response_of(s))
        held.append((name, ending, s))
    return held


def expect_endings(node, held):
    must(node, "POST", "set", {"key": "late", "value": "1"})
    must(node, "POST", "events", {"topic": "t", "data": "late"})
    for name, ending, s in held:
        try:
            ending(node, s)
        except Exception as e:
            raise AssertionError(name) from e
    must(node, "POST", "delete", {"key": "late"})
    assert call(node, "GET", "blob/get?key=unfinished").status == 404


def hold_and_end(node, key, end):
    new_backup(node)  # that no cache has
    must(node, "POST", "set", {"key": "k", "value": "newer than the backup"})
    held = hold_streams(node, key)
    with storage_hangs(node):
        for jobs, ending in (BLOB_JOBS, is_refused), (JOBS, stops_waiting):
            for name, query in jobs:
                query = query.format(backup=node.backup, work=node.sandbox.dir)
                held.append((name, ending, admitted(node, begin_op(node, key, name, query))))
        end()
        expect_endings(node, held)
    wait_for(lambda: not running(node))
    assert b"newer" in call(node, "GET", "get?key=k").body, "the restore was committed"


def running(node):
    return node.metric("tally_http_requests_active") - 1


def alias_of(node, key):
    return must(node, "POST", "alias/set", {}, key=key)["alias"]


def revoke(node, key):
    must(node, "POST", "admin/api/delete", {"key": key})


def test_revoking_a_key(node):
    key, bystander = new_key(node), begin_op(node, new_key(node), "blob_get", "key=b")
    assert status_of(bystander) == 200
    held = hold_streams(node, key)
    revoke(node, key)
    expect_endings(node, held)
    response = response_of(bystander)
    assert response.status == 200 and response.body == BLOB


def test_revoking_a_key_whose_requests_wait_for_storage(node):
    key = new_key(node)
    hold_and_end(node, key, lambda: revoke(node, key))


def test_revoking_an_alias(node):
    key = new_key(node)
    alias = alias_of(node, key)
    hold_and_end(node, alias, lambda: must(node, "POST", "alias/delete", {"alias": alias}, key=key))


@pytest.mark.parametrize("route, which", [("delete", None), ("delete", "all"), ("disable", None)],
                         ids=["revoked", "all_revoked", "disabled"])
def test_an_alias_ends_with_its_key(node, route, which):
    key = new_key(node)
    held = hold_streams(node, alias_of(node, key))
    must(node, "POST", "admin/api/" + route, {"key": which or key})
    expect_endings(node, held)


def test_expiry(node):
    ttl = 1
    while True:  # until the key outlasts the preparation
        ttl *= 2
        key = new_key(node, ttl=ttl)
        try:
            held = hold_streams(node, key)
            break
        except (AssertionError, OSError, http.client.HTTPException):
            assert call(node, "GET", "ping", key=key).status == 401
    wait_for(lambda: call(node, "GET", "ping", key=key).status == 401)
    expect_endings(node, held)


def test_clearing_a_tenant_ends_its_transfers(node):
    must(node, "POST", "admin/tenant/create", {"tenant": "shop"})
    key = new_key(node, tenant="shop")
    must(node, "POST", "blob/set?key=b", BLOB, key=key, Content_Type=RAW)
    must(node, "POST", "set", {"key": "k", "value": "v"}, key=key)
    cut = [begin_op(node, key, "dump"), begin_op(node, key, "blob_get", "key=b")]
    watch, bystander = begin_op(node, key, "watch"), begin_op(node, new_key(node), "dump")
    assert all(status_of(s) == 200 for s in cut + [watch, bystander])
    upload = admitted(node,
                      begin_op(node, key, "blob_set", "key=unfinished", b"x", Content_Length=MIB))
    must(node, "POST", "admin/tenant/clear", {"tenant": "shop"}, key=key)
    for s in cut:
        is_cut(node, s)
    assert b"cleared" in response_of(upload).body
    assert response_of(bystander).status == 200
    events = http.client.HTTPResponse(watch)
    events.begin()
    assert json.loads(events.readline())["op"] == "delete"


def test_deleting_a_tenant_ends_its_requests(node):
    must(node, "POST", "admin/tenant/create", {"tenant": "old"})
    key = new_key(node, tenant="old")
    must(node, "POST", "blob/set?key=b", BLOB, key=key, Content_Type=RAW)
    held = [(is_cut, begin_op(node, key, "dump")),
            (is_cut, begin_op(node, key, "blob_get", "key=b")),
            (says_ended, begin_op(node, key, "watch"))]
    assert all(status_of(s) == 200 for _, s in held)
    must(node, "POST", "admin/tenant/delete", {"tenant": "old", "yes": True})
    for ending, s in held:
        ending(node, s)


def until_done(node, is_done, key, route, body):
    """Send a change without waiting for the response, and repeat it if the node refuses it
    for lack of a leader."""
    sent = []

    def step():
        if is_done():
            return True
        if not sent or select.select(sent[-1:], [], [], 0)[0]:
            sent.append(SlowClient(node.socket, key=key).begin("POST", route, body))
        return False

    wait_for(step, route)


def end_key(node, key, route, body, ended):
    until_done(node, lambda: call(node, "GET", "ping", key=ended).status == 401, key, route, body)


def test_revoking_an_alias_whose_id_is_reused(trio):
    other, node, _ = trio
    key = new_key(node)
    alias = alias_of(node, key)
    dump = streaming(node, alias, "dump")
    with node.paused():  # the responses wait for it
        end_key(other, key, "alias/delete", {"alias": alias}, alias)
        until_done(other, lambda: must(other, "GET", "alias/list", key=key)["aliases"],
                   key, "alias/set", {})
    is_cut(node, dump)


@pytest.mark.parametrize("kind", ["key", "alias"])
def test_requests_that_a_lagging_node_admits(trio, kind):
    other, node, _ = trio
    create = "POST", "admin/tenant/create", {"tenant": "spare"}
    wait_for(lambda: call(node, *create).status in (200, 409))
    root = new_key(node)
    key = alias_of(node, root) if kind == "alias" else root
    with node.paused():
        end_key(other, root, "alias/delete" if kind == "alias" else "admin/api/delete", {kind: key},
                key)
        revision = must(other, "POST", "set", {"key": "k", "value": "v"})["revision"]
        requests = [(name, f"{query}&min_revision={revision}") for name, query in READS]
        requests += WRITES + RACES
        clients = [begin_op(node, key, *request) for request in requests]
    for s, request in zip(clients, requests):
        r = response_of(s)
        assert r.status in (401, 503, 504) or (request in RACES and r.status == 200), (request, r)
    must(node, "POST", "/admin/undrain", {})
    wait_for(lambda: not running(node) and
             '"running":true' not in call(node, "GET", "admin/compact").text)
    must(node, "GET", "get?key=k")
    assert call(node, "GET", "get?key=late&consistency=local").status == 404


def test_a_node_without_a_majority(sandbox, trio):
    node = trio[2]
    key = new_key(node)
    local = "get?key=k&consistency=local"
    download, dump = streaming(node, key, "backup_data"), streaming(node, key, "dump")

    def status(target):
        return response_of(begin(node, key, "GET", target)).status

    def set_grace(value):
        must(node, "POST", "admin/config", {"name": "timeouts.key_grace", "value": value})

    sandbox.callback(set_grace, "1h")
    with trio[1].paused(), trio[3].paused():
        is_cut(node, download)
        wait_for(lambda: status("backups") == 503)
        for name, op in table.items():
            if op["role"] == "admin" or op["backup_group"]:
                r = response_of(begin_op(node, key, name))
                assert r.status == 400 or "cannot verify the API key" in r.text, (name, r)
        assert status(f"{local}&point=1") == status("backups") == 503
        assert status(local) == status("/status") == 200
        r = response_of(begin(node, key, "GET", "blob/get?key=b&consistency=local"))
        assert r.status == 200 and r.body == BLOB
        assert dump.getsockname()[1] in connections(node)
        set_grace("3")
        is_cut(node, dump)
        assert status(local) == status("/status") == 503
        assert call(node, "GET", local).status == 200
    wait_for(lambda: status("get?key=k") == 200)


def test_a_node_that_missed_an_emergency_rotation_accepts_no_key(sandbox):
    cluster = start_cluster(sandbox, 3)
    other, node, _ = cluster
    node.tally("set", "k", "v")
    node.tally("backup", "create")
    key = node.create_key("--role", "admin")
    node.wait_for_tally("-k", sandbox.write("key", key), "get", "k")
    node.kill()
    old_secret = cluster.secret.read_text()
    wait_for(lambda: '"complete":true' in other.tally(
        "--timeout", "60", "--json", "rotate-secret", "--emergency", status=None).out)
    cluster.secret.write_text(old_secret)
    node.launch()
    client, reason = Client(node.address, key=key), "with a majority since it started"

    def is_unconfirmed():
        with contextlib.suppress(ConnectionError):
            response = client.request("GET", "/status")
            return response.status == 503 and reason in response.text
        return False

    wait_for(is_unconfirmed)
    for target in "get?key=k&consistency=local", "backups/latest/data", "backups":
        refused(client.request("GET", target), 503, reason)
    client.get("/healthz")
    # Root still reads its data, and sees why.
    assert node.tally("--local", "get", "k").out == "v"
    wait_for(lambda: is_unconfirmed() and "keys_refused" in [
        alarm["kind"] for alarm in node.api.get("/status")["alarm_details"]], "the alarm")
