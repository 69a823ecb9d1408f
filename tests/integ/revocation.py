# SPDX-License-Identifier: Apache-2.0
# revocation.py WORK PORT PHASE: hold requests in mid-flight on node 2, which
# serves PORT, and end their API key. In the phase "alone" it is the only voter,
# so no pause can make it doubt its keys, and every streaming or long-running
# operation of the table is tried. In the phase "cluster", the key ends on
# node 1. TEST_CASE selects tests by name.
import contextlib
import fcntl
import glob
import http.client
import json
import os
import re
import select
import signal
import subprocess
import sys
import time

from sock import RAW, V1, Connection
from tenant_client import connect, response_of, status_of

work, port, phase = sys.argv[1], int(sys.argv[2]), sys.argv[3]
MIB = 1 << 20
BLOB = os.urandom(12 * MIB)  # more than the kernel buffers
table = {op["name"]: op for op in json.loads(subprocess.check_output(
    os.environ["top_builddir"] + "/tests/lint/op_dump"))}
signal.signal(signal.SIGIO, signal.SIG_IGN)  # announces the break of a lease


def call(method, target, body=None, node=2, key=None, **headers):
    c = Connection(f"{work}/n{node}/sock")
    if key:
        headers["Authorization"] = key
    c.request(method, target if target[0] == "/" else V1 + target,
              json.dumps(body) if isinstance(body, dict) else body,
              {k.replace("_", "-"): v for k, v in headers.items()})
    r = c.getresponse()
    return r.status, r.read()


def must(*request, **options):
    """Repeat a request that falls into an election."""
    status, body = wait_for(lambda: (r := call(*request, **options))[0] < 503 and r)
    assert status in (200, 202), (request[:2], status, body)
    return json.loads(body)


def wait_for(condition):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)
    return result


def new_key(**arguments):
    """Its first use is recorded, which takes a revision."""
    key = must("POST", "admin/api/create", {"key_name": "k", "role": "admin", **arguments})["key"]
    wait_for(lambda: call("GET", "ping", key=key)[0] == 401 or
             b"last_used" in call("POST", "admin/insight/entity", {"api_key": key})[1])
    return key


def begin(key, method, target, body=b"", length=None, extra=""):
    if isinstance(body, dict):
        body = json.dumps(body).encode()
    elif method != "GET":
        extra += f"Content-Type: {RAW}\r\n"
    s = connect(port)
    s.sendall(f"{method} {target if target[0] == '/' else V1 + target} HTTP/1.1\r\nHost: x\r\n"
              f"Authorization: {key}\r\n{extra}Content-Length: {length or len(body)}\r\n\r\n"
              .encode() + body)
    return s


def begin_op(key, name, query="", *rest, **options):
    route = table[name]["routes"][0].replace("{id}", backup)
    return begin(key, table[name]["methods"][0], f"{route}?{query}", *rest, **options)


def connections():
    return {int(c["client"].rsplit(":")[-1]): c for c in
            must("GET", "/debug/connections")["connections"] if ":" in c["client"]}


def admitted(s):
    """Wait until the node serves the request, and return its connection."""
    wait_for(lambda: connections().get(s.getsockname()[1], {}).get("requests") or
             select.select([s], [], [], 0)[0])
    return s


def streaming(key, name, query=""):
    """Wait until the response has begun."""
    return wait_for(lambda: status_of(s := begin_op(key, name, query)) == 200 and s)


@contextlib.contextmanager
def stopped(*nodes):
    pids = [int(open(f"{work}/n{n}/pid").read()) for n in nodes]
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
            wait_for(lambda: ") T " in open(f"/proc/{pid}/stat").read())
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def storage_hangs():
    """Make node 2 wait when it opens a chunk, a backup or the archive."""
    with contextlib.ExitStack() as files:
        for top in "n2/data/blobs", "backups", "archive":
            for path in filter(os.path.isfile, glob.glob(f"{work}/{top}/**", recursive=True)):
                with contextlib.suppress(FileNotFoundError):
                    file = files.enter_context(open(path))
                    wait_for(lambda: lease(file) or top == "archive")
        yield


def lease(file):
    """This fails while the node has the file open."""
    with contextlib.suppress(BlockingIOError):
        return fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK) == 0


# --- How each request must end


def is_refused(s):
    status, body = response_of(s)
    assert status == 401 and b"revoked" in body, (status, body)


def stops_waiting(s):
    """It may have needed no storage, and so have finished first."""
    status, body = response_of(s)
    assert status == 200 or (status == 401 and b"revoked" in body), (status, body)


def is_cut(s):
    """The client has not read anything, and gets neither the rest nor an end."""
    wait_for(lambda: s.getsockname()[1] not in connections())
    received = 0
    try:
        while part := s.recv(MIB):
            received += len(part)
    except ConnectionResetError:
        assert received < MIB // 4, received
    else:
        assert False, "the connection was closed normally"


def says_ended(s):
    status, body = response_of(s)
    assert status == 200 and b"late" not in body, (status, body)
    assert json.loads(body.splitlines()[-1])["op"] == "ended", body


def closes_websocket(s):
    data = s.makefile("rb").read()
    assert b'"op":"ended"' in data and b"late" not in data, data
    assert data.endswith(b"\x88\x02\x03\xe8"), data


# --- How to hold each operation

must("POST", "set", {"key": "k", "value": "v"})
must("POST", "blob/set?key=b", BLOB, Content_Type=RAW)
CHUNK = must("PUT", "blob/chunk", BLOB[:4 * MIB], Content_Type=RAW)["hash"]
for i in range(6):
    must("POST", f"set?key=large/{i}", BLOB[i * MIB:][:MIB], Content_Type=RAW)
must("POST", "events", {"topic": "t", "data": 1})


def new_backup():
    name = must("POST", "backups", {})["id"]
    wait_for(lambda: b"complete" in call("GET", f"backups/{name}/status")[1])
    return name


backup = new_backup()

UPGRADE = ("Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n"
           "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n")
# The client neither reads the response nor sends the rest of the body.
STREAMS = [
    ("watch", says_ended, "prefix=", {}),
    ("watch", says_ended, "prefix=&early=1&progress=100", {}),
    ("watch", closes_websocket, "prefix=", {"extra": UPGRADE}),
    ("subscribe", says_ended, "topic=t", {}),
    ("subscribe", closes_websocket, "topic=t", {"extra": UPGRADE}),
    ("lock_wait", is_refused, "session={session}&timeout_ms=30000", {}),
    ("dump", is_cut, "", {}),
    ("dump_missing", is_cut, "space=blobs", {}),
    ("blob_get", is_cut, "key=b", {}),
    ("blob_download", is_cut, "key=b", {}),
    ("blob_chunk_get", is_cut, f"hash={CHUNK}", {}),
    ("backup_data", is_cut, "", {}),
    ("iterate", is_cut, "prefix=large/&values=1", {}),  # any large response
    ("blob_set", is_refused, "key=unfinished", {"body": b"x", "length": MIB}),
    ("blob_chunk_set", is_refused, "", {"body": b"x", "length": MIB}),
]
# These wait for storage, and occupy the workers that gc needs.
BLOB_JOBS = [("blob_verify", "key=b"), ("blob_get", "key=b"), ("blob_get", "key=b")]
JOBS = [("gc", ""), ("scrub", ""), ("backup_survey", ""), ("backup_verify", ""),
        ("backup_drill", ""), ("backup_diff", "old={backup}&new={backup}"),
        ("archive_ranges", ""), ("restore", f"from={work}/backups&path=k&yes=1")]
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
    streaming = {os.path.basename(path) for path in
                 glob.glob(os.environ["top_srcdir"] + "/daemon/handlers/*.c")
                 if re.search(r"\b(http_stream_begin|ws_accept)\(", open(path).read())}
    assert streaming == {"backup_data.c", "blob_read.c", "dump.c", "stream.c"}, streaming


def hold_streams(key):
    session = must("POST", "lock/open", {"ttl": 300}, key=key)["session"]
    held = []
    for name, ending, query, options in STREAMS:
        s = admitted(begin_op(key, name, query.format(session=session), **options))
        assert ending is is_refused or status_of(s) in (101, 200), (name, response_of(s))
        held.append((name, ending, s))
    return held


def expect_endings(held):
    must("POST", "set", {"key": "late", "value": "1"})
    must("POST", "events", {"topic": "t", "data": "late"})
    for name, ending, s in held:
        try:
            ending(s)
        except Exception as e:
            raise AssertionError(name) from e
    must("POST", "delete", {"key": "late"})
    assert call("GET", "blob/get?key=unfinished")[0] == 404


def hold_and_end(key, end):
    global backup
    backup = new_backup()  # that no cache has
    must("POST", "set", {"key": "k", "value": "newer than the backup"})
    held = hold_streams(key)
    with storage_hangs():
        for jobs, ending in (BLOB_JOBS, is_refused), (JOBS, stops_waiting):
            held += [(name, ending, admitted(begin_op(key, name, query.format(backup=backup))))
                     for name, query in jobs]
        end()
        expect_endings(held)
    wait_for(lambda: not running())
    assert b"newer" in call("GET", "get?key=k")[1], "the restore was committed"


def metric(name):
    text = call("GET", "/metrics")[1].decode()
    return int(re.search(rf"\ntally_{name} (\d+)", text)[1])


def running():
    return metric("http_requests_active") - 1


def alias_of(key):
    return must("POST", "alias/set", {}, key=key)["alias"]


def revoke(key):
    must("POST", "admin/api/delete", {"key": key})


def test_revoking_a_key():
    key, bystander = new_key(), begin_op(new_key(), "blob_get", "key=b")
    assert status_of(bystander) == 200
    held = hold_streams(key)
    revoke(key)
    expect_endings(held)
    assert response_of(bystander) == (200, BLOB)
    key = new_key()
    hold_and_end(key, lambda: revoke(key))


def test_revoking_an_alias():
    key = new_key()
    alias = alias_of(key)
    hold_and_end(alias, lambda: must("POST", "alias/delete", {"alias": alias}, key=key))


def test_other_endings():
    for end in (lambda key: revoke(key), lambda key: revoke("all"),
                lambda key: must("POST", "admin/api/disable", {"key": key})):
        key = new_key()
        held = hold_streams(alias_of(key))
        end(key)
        expect_endings(held)


def test_expiry():
    ttl = 1
    while True:  # until the key outlasts the preparation
        ttl *= 2
        key = new_key(ttl=ttl)
        try:
            held = hold_streams(key)
            break
        except (AssertionError, OSError, http.client.HTTPException):
            assert call("GET", "ping", key=key)[0] == 401
    wait_for(lambda: call("GET", "ping", key=key)[0] == 401)
    expect_endings(held)


def test_clearing_a_tenant_ends_its_transfers():
    must("POST", "admin/tenant/create", {"tenant": "shop"})
    key = new_key(tenant="shop")
    must("POST", "blob/set?key=b", BLOB, key=key, Content_Type=RAW)
    must("POST", "set", {"key": "k", "value": "v"}, key=key)
    cut = [begin_op(key, "dump"), begin_op(key, "blob_get", "key=b")]
    watch, bystander = begin_op(key, "watch"), begin_op(new_key(), "dump")
    assert all(status_of(s) == 200 for s in cut + [watch, bystander])
    upload = admitted(begin_op(key, "blob_set", "key=unfinished", b"x", length=MIB))
    must("POST", "admin/tenant/clear", {"tenant": "shop"}, key=key)
    for s in cut:
        is_cut(s)
    assert b"cleared" in response_of(upload)[1]
    assert response_of(bystander)[0] == 200
    events = http.client.HTTPResponse(watch)
    events.begin()
    assert json.loads(events.readline())["op"] == "delete"


def test_deleting_a_tenant_ends_its_requests():
    must("POST", "admin/tenant/create", {"tenant": "old"})
    key = new_key(tenant="old")
    must("POST", "blob/set?key=b", BLOB, key=key, Content_Type=RAW)
    held = [(is_cut, begin_op(key, "dump")), (is_cut, begin_op(key, "blob_get", "key=b")),
            (says_ended, begin_op(key, "watch"))]
    assert all(status_of(s) == 200 for _, s in held)
    must("POST", "admin/tenant/delete", {"tenant": "old", "yes": True})
    for ending, s in held:
        ending(s)


def cluster_test_revoking_an_alias_whose_id_is_reused():
    key = new_key()
    alias = alias_of(key)
    dump = streaming(alias, "dump")
    with stopped(2):  # the responses wait for it
        end_key(key, "alias/delete", {"alias": alias}, alias)
        until_done(lambda: must("GET", "alias/list", node=1, key=key)["aliases"],
                   key, "alias/set", {})
    is_cut(dump)


def until_done(is_done, key, route, body):
    """Send a change to node 1 without waiting for the response, and repeat it
    if the node refuses it for lack of a leader."""
    c = None
    while not is_done():
        if not c or select.select([c.sock], [], [], 0.02)[0]:
            c = Connection(f"{work}/n1/sock")
            c.request("POST", V1 + route, json.dumps(body), {"Authorization": key})


def end_key(key, route, body, ended):
    until_done(lambda: call("GET", "ping", node=1, key=ended)[0] == 401, key, route, body)


def cluster_test_requests_that_a_lagging_node_admits():
    wait_for(lambda: call("POST", "admin/tenant/create", {"tenant": "spare"})[0] in (200, 409))
    for is_alias in False, True:
        root = new_key()
        key = alias_of(root) if is_alias else root
        with stopped(2):
            end_key(root, *(("alias/delete", {"alias": key}) if is_alias
                            else ("admin/api/delete", {"key": key})), key)
            revision = must("POST", "set", {"key": "k", "value": "v"}, node=1)["revision"]
            requests = [(name, f"{query}&min_revision={revision}") for name, query in READS]
            requests += WRITES + RACES
            clients = [begin_op(key, *request) for request in requests]
        for s, request in zip(clients, requests):
            status, body = response_of(s)
            assert status in (401, 503, 504) or (request in RACES and status == 200), \
                (request, status, body)
        must("POST", "/admin/undrain", {})
        wait_for(lambda: not running() and b'"running":true' not in
                 call("GET", "admin/compact")[1])
        must("GET", "get?key=k")
        assert call("GET", "get?key=late&consistency=local")[0] == 404


def cluster_test_a_node_without_a_majority():
    key = new_key()
    local = "get?key=k&consistency=local"
    download, dump = streaming(key, "backup_data"), streaming(key, "dump")

    def status(method, target):
        return response_of(begin(key, method, target))[0]

    with stopped(1, 3):
        is_cut(download)
        wait_for(lambda: status("GET", "backups") == 503)
        for name, op in table.items():
            if op["role"] == "admin" or op["backup_group"]:
                got = response_of(begin_op(key, name))
                assert got[0] == 400 or b"cannot verify the API key" in got[1], (name, got)
        assert status("GET", f"{local}&point=1") == status("GET", "backups") == 503
        assert status("GET", local) == status("GET", "/status") == 200
        assert response_of(begin(key, "GET", "blob/get?key=b&consistency=local")) == (200, BLOB)
        assert dump.getsockname()[1] in connections()
        must("POST", "admin/config", {"name": "timeouts.key_grace", "value": "3"})
        is_cut(dump)
        assert status("GET", local) == status("GET", "/status") == 503
        assert call("GET", local)[0] == 200
    wait_for(lambda: status("GET", "get?key=k") == 200)


for name, test in list(globals().items()):
    if name.startswith("test_" if phase == "alone" else "cluster_test_") and \
            os.environ.get("TEST_CASE", "") in name:
        print(time.strftime("%T"), name, flush=True)
        test()
