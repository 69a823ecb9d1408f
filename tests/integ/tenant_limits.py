# SPDX-License-Identifier: Apache-2.0
# tenant_limits.py SOCKET PUBLIC_PORT PRIVATE_PORT PID DATA_DIR: one test for
# each resource in doc/SECURITY.md. TEST_CASE selects tests by name.
import base64
import json
import os
import re
import select
import signal
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from sock import Connection
from tenant_client import FILES_MAX, Tenant, administer, connect, response_of, status_of

path, data_dir = sys.argv[1], sys.argv[5]
public, private, pid = map(int, sys.argv[2:5])
MAX_CONNS = 4608
MIB = 1 << 20
if FILES_MAX < 2 * MAX_CONNS:
    print("the limit on open files is too low")
    sys.exit(77)

greedy = Tenant(path, public, "greedy")
other = Tenant(path, public, "other")


def metric(name, **labels):
    c = Connection(path)
    c.request("GET", "/metrics")
    text = c.getresponse().read().decode()
    c.close()
    pairs = ",".join(f'{k}="{v}"' for k, v in labels.items())
    found = re.search(re.escape(f"tally_tenant_{name}{{{pairs}}} ") + r"(\d+)", text)
    return int(found[1]) if found else 0


def held(resource, tenant="greedy"):
    return metric("held", tenant=tenant, resource=resource)


def refusals(resource):
    return metric("refusals_total", resource=resource)


def wait_for(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


def exhaust(resource, share, *request, ok=200, **options):
    """Hold a resource with requests that do not end, up to the tenant's share."""
    for _ in range(share):
        assert status_of(greedy.begin(*request, **options)) == ok
    status, body = response_of(greedy.begin(*request, **options))
    assert status == 503 and resource.encode() in body, (status, body)
    assert held(resource) == share and refusals(resource)
    assert status_of(other.begin(*request, **options)) == ok
    greedy.release()
    wait_for(lambda: not held(resource))


def burst(resource, count, *request, then=None):
    """Exhaust a resource with short requests. They arrive while the daemon is
    stopped, so it reads them all before the first can end. The request `then`
    comes last, from the same tenant, and must succeed."""
    clients = []
    for tenant in [greedy] * count + [other] + [greedy] * bool(then):
        s = tenant.open()  # used at once, because of timeouts.header
        clients.append((tenant, s))
        s.sendall(tenant.encode("GET", "ping"))
        response_of(s)
    os.kill(pid, signal.SIGSTOP)
    try:
        wait_for(lambda: ") T " in open(f"/proc/{pid}/stat").read())
        for tenant, s in clients:
            s.sendall(tenant.encode(*(then if then and s is clients[-1][1] else request)))
    finally:
        os.kill(pid, signal.SIGCONT)
    got = [response_of(s) for _, s in clients]
    assert got[0][0] == got[count][0] == got[-1][0] == 200, (got[0], got[count:])
    assert any(s == 503 and resource.encode() in body for s, body in got), got[-2]
    assert refusals(resource) and not held(resource)


def test_connections():
    count = 0
    while status_of(greedy.begin("GET", "ping")) == 200:
        count += 1
    assert MAX_CONNS // 2 < count == held("connections") < MAX_CONNS * 5 // 8
    other.must("GET", "ping")


def test_anonymous_connections():
    keyed = greedy.begin("GET", "ping")
    response_of(keyed)
    idle = [connect(public) for _ in range(MAX_CONNS)]
    other.must("GET", "ping")
    Tenant(path, private, "other").must("GET", "ping")
    wait_for(lambda: held("connections", "(anonymous)") <= MAX_CONNS // 16 + 1)
    # A request that needs no key does not buy the long idle timeout.
    with connect(public) as s:
        s.sendall(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
        assert response_of(s)[0] == 200 and status_of(s) == 0
    assert all(status_of(s) == 0 for s in idle)
    keyed.sendall(greedy.encode("GET", "ping"))
    assert status_of(keyed) == 200


def test_request_buffers():
    before = refusals("buffer_bytes")
    for _ in range(64):
        greedy.begin("POST", "set?key=a", bytes(3900000), length=4000000)
    wait_for(lambda: refusals("buffer_bytes") > before)
    assert 128 * MIB < held("buffer_bytes") <= 192 * MIB
    other.must("POST", "set?key=large", bytes(MIB))


def test_response_buffers():
    for tenant in greedy, other:
        for i in range(8):
            tenant.must("POST", f"set?key=v/{i}", b"x" * MIB)
    listing = "GET", "iterate/prefix?prefix=v/&values=1"
    got = [status_of(greedy.begin(*listing)) for _ in range(30)]
    assert got[0] == 200 and got[-1] != 200, got
    assert held("buffer_bytes") <= 192 * MIB
    assert len(other.must(*listing)) > 8 * MIB


def test_pending_writes():
    burst("write_bytes", 500, "POST", "set?key=w", bytes(40000),
          then=("POST", "txn", {"then": [{"op": "delete", "key": "k/" * 230 + "k"}] * 100}))


def test_local_request_buffers():
    """Clients on the socket have no share, but cannot exhaust the memory either."""
    body, waiting = bytes(1000000), []
    for _ in range(300):
        s = socket.socket(socket.AF_UNIX)
        s.connect(path)
        s.sendall(b"POST /db/api/v1/set?key=local HTTP/1.1\r\nHost: t\r\n"
                  b"Content-Length: %d\r\n\r\n%s" % (len(body) + 1, body))
        waiting.append(s)
    refused = select.select(waiting, [], [], 30)[0]
    assert refused and b"buffer_bytes" in refused[0].recv(4096)
    assert held("buffer_bytes", "(local)") <= 256 << 20
    for s in waiting:
        s.close()
    wait_for(lambda: held("buffer_bytes", "(local)") < 1000000)


def test_pending_results():
    burst("result_bytes", 30, "POST", "txn", {"then": [{"op": "get", "key": "w"}] * 4})


def test_streams():
    exhaust("streams", 450, "GET", "watch")
    other.release()
    wait_for(lambda: not held("streams", "other"))
    exhaust("streams", 450, "GET", "watch?early=1&progress=100")


def test_idle_watches_miss_nothing():
    """The watches of a tenant sleep while only others write."""
    new = Tenant(path, public, "new")
    watches = {t: t.begin("GET", "watch?prefix=seen").makefile("rb") for t in (new, other)}
    wait_for(lambda: held("streams", "new") and held("streams", "other"))
    for tenant, lines in watches.items():
        greedy.must("POST", "set?key=seen-by-none", b"1")
        tenant.must("POST", "set?key=seen", b"1")
        assert b'"key":"seen"' in next(line for line in lines if b'"key"' in line)
        lines.close()
    new.release()


def test_subscriber_slot():
    lone = Tenant(path, public, "lone", subscribers=1)
    subscribe = "GET", "events/subscribe?topic=t"
    first = lone.begin(*subscribe)
    assert status_of(first) == 200 and lone.ask(*subscribe)[0] == 400
    first.recv(4096)  # unread data would turn the close into a reset
    lone.release()
    other.must("GET", "ping")  # the daemon has now seen the close
    assert status_of(lone.begin(*subscribe)) == 200
    lone.release()


def test_lock_waits():
    def waiting(tenant):
        session = json.loads(tenant.must("POST", "lock/open", {"ttl": 300}))["session"]
        return f"lock/wait?session={session}&timeout_ms=30000"

    target = waiting(greedy)
    for _ in range(3073):  # more than its TCP connections
        c = Connection(path)
        c.connect()
        c.sock.sendall(greedy.encode("GET", target))
        greedy.held.append(c)
    wait_for(lambda: refusals("lock_waits"))
    other.begin("GET", waiting(other))
    wait_for(lambda: held("lock_waits", "other") == 1)


def test_uploads():
    exhaust("uploads", 9, "PUT", "blob/set?key=slow", ok=100, length=9,
            extra="Expect: 100-continue\r\n")


def test_readers_of_blobs():
    for tenant in greedy, other:
        tenant.must("PUT", "blob/set?key=b", bytes(16 * MIB))
    exhaust("downloads", 36, "GET", "blob/get?key=b")
    exhaust("dumps", 4, "GET", "dump?only=blobs")
    burst("verifications", 2, "POST", "blob/verify", {"key": "b"})
    administer(path, "backups")
    burst("past_reads", 8, "GET", "fs/stat?point=latest")
    burst("history_scans", 8, "GET", "history?key=b&blob=1")


def test_loads():
    for tenant in greedy, other:
        digest = json.loads(tenant.must("PUT", "blob/chunk", b"x"))["hash"]
    record = {"type": "file", "space": "blobs", "key": "l", "size": 1,
              "chunks_base64": base64.b64encode(bytes.fromhex(digest)).decode()}
    burst("loads", 12, "POST", "load?space=blobs", record)


def test_unreferenced_chunks():
    def on_disk():
        return sum(os.path.getsize(os.path.join(d, f))
                   for d, _, files in os.walk(data_dir + "/blobs") for f in files)

    small = Tenant(path, public, "small", bytes_on_disk=2 * MIB)
    before = on_disk()
    status, body = small.ask("PUT", "blob/set?key=b", os.urandom(12 * MIB))
    assert status == 400 and b"TALLY_EQUOTA" in body and on_disk() == before
    # Neither uncommitted nor replaced chunks count against the quota itself.
    got = [small.ask("PUT", target, os.urandom(MIB))[0]
           for target in ["blob/chunk", "blob/set?key=b"] * 15]
    assert got == [200] * 21 + [400] * 9, got
    assert on_disk() - before == 21 * MIB
    labels = {"tenant": "small", "resource": "unreferenced_chunk_bytes"}
    wait_for(lambda: metric("usage", **labels) == metric("limit", **labels) == 20 * MIB)
    other.must("PUT", "blob/set?key=new", os.urandom(8 * MIB))


def test_idempotency_records():
    small = Tenant(path, public, "reader", bytes_on_disk=65536)
    pay = "POST", "bump", {"id": "pay", "key": "n", "value": 1}
    first = other.must(*pay)
    small.must("POST", "set?key=v", b"x" * 30000)
    for i in range(5):
        small.must("POST", "txn", {"id": str(i), "then": [{"op": "get", "key": "v"}] * 128})
    small.must("GET", "limits")
    assert 4 * MIB < metric("usage", tenant="reader", resource="idempotency_bytes") <= 8 * MIB
    assert other.must(*pay) == first
    # Another key of the same tenant has records of its own.
    assert json.loads(Tenant(path, public, "other").must(*pay))["data"] == "2"


def test_cache():
    other.must("POST", "cache/set?key=mine&ttl=600", b"1")
    for i in range(30):
        greedy.must("POST", f"cache/set?key={i}&ttl=86400", bytes(100000))
    wait_for(lambda: 0 < metric("usage", tenant="greedy", resource="cache_bytes") <= MIB)
    other.must("GET", "cache/get?key=mine")


def test_api_keys():
    boss = Tenant(path, private, "boss", role="admin")
    create = "POST", "admin/api/create", {"key_name": "k"}

    def attempt(_):
        return boss.ask(*create)[0]

    with ThreadPoolExecutor(8) as pool:
        got = list(pool.map(attempt, range(1020)))
    assert 999 <= got.count(200) < 1008 and got[-1] == 400, got.count(200)
    Tenant(path, private, "other", role="admin").must(*create)


def test_request_rate():
    """Every kind of request counts, and not only those for data."""
    slow = Tenant(path, public, "slow", rate_per_second_data_limit=1)
    for request in (("GET", "limits"), ("POST", "events/shake", {}),
                    ("GET", "blob/chunk?hash=" + 64 * "0")):
        wait_for(lambda: slow.ask(*request)[0] == 429)
    other.must("GET", "limits")


for name, test in list(globals().items()):
    if name.startswith("test_") and os.environ.get("TEST_CASE", "") in name:
        began = time.monotonic()
        test()
        greedy.release()
        other.release()
        wait_for(lambda: not held("connections") and not held("connections", "other"))
        print(f"{name}: {time.monotonic() - began:.1f} s", flush=True)
