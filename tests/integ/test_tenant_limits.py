# SPDX-License-Identifier: Apache-2.0
"""One tenant exhausts its share of each resource in doc/SECURITY.md, and another is
still served."""
import base64
import os
import select
from concurrent.futures import ThreadPoolExecutor

import pytest
from tallytest import Node, SlowClient, refused, require_open_files, response_of, status_of, wait_for

MAX_CONNS = 4608
MIB = 1 << 20


@pytest.fixture(scope="module")
def node(module_sandbox):
    require_open_files(2 * MAX_CONNS)
    return Node(module_sandbox, config={
        "listen": {"public": "127.0.0.1:0", "private": "127.0.0.1:0"},
        "max_value_size": "1M",
        "max_conns": MAX_CONNS, "sessions": {"max_connections": 600}, "cache": {"max_bytes": "1M"},
        "archive": {"dir": module_sandbox.dir / "archive"},
        # A stalled connection must hold its resources until the test releases it.
        "timeouts": {"header": 5, "body": 3600}}).start()


def new_client(node, tenant, listener="public", **options):
    return SlowClient.for_tenant(node.api, node.url(listener), tenant, **options)


@pytest.fixture(scope="module")
def greedy(node):
    return new_client(node, "greedy")


@pytest.fixture(scope="module")
def other(node):
    return new_client(node, "other")


@pytest.fixture(autouse=True)
def release_connections(node, greedy, other):
    yield
    greedy.release()
    other.release()
    wait_for(lambda: not held(node, "connections") and not held(node, "connections", "other"))


def metric(node, name, **labels):
    node.api.close()  # an idle connection might give way to the flood
    pairs = ",".join(f'{k}="{v}"' for k, v in labels.items())
    return node.metric(f"tally_tenant_{name}{{{pairs}}}", default=0)


def held(node, resource, tenant="greedy"):
    return metric(node, "held", tenant=tenant, resource=resource)


def refusals(node, resource):
    return metric(node, "refusals_total", resource=resource)


def exhaust(node, greedy, other, resource, share, *request, ok=200, **options):
    """Hold a resource with requests that do not end, up to the tenant's share."""
    for _ in range(share):
        assert status_of(greedy.begin(*request, **options)) == ok
    refused(response_of(greedy.begin(*request, **options)), 503, resource)
    assert held(node, resource) == share and refusals(node, resource)
    assert status_of(other.begin(*request, **options)) == ok
    greedy.release()
    wait_for(lambda: not held(node, resource))


def burst(node, greedy, other, resource, count, *request, then=None):
    """Exhaust a resource with short requests. They arrive while the daemon is
    stopped, so it reads them all before the first can end. The request `then`
    comes last, from the same tenant, and must succeed."""
    clients = []
    for tenant in [greedy] * count + [other] + [greedy] * bool(then):
        s = tenant.open()  # used at once, because of timeouts.header
        clients.append((tenant, s))
        s.sendall(tenant.encode("GET", "ping"))
        response_of(s)
    with node.paused():
        for tenant, s in clients:
            s.sendall(tenant.encode(*(then if then and s is clients[-1][1] else request)))
    got = [response_of(s) for _, s in clients]
    assert got[0].status == got[count].status == got[-1].status == 200, (got[0], got[count:])
    assert any(r.status == 503 and resource in r.text for r in got), got[-2]
    assert refusals(node, resource) and not held(node, resource)


def test_connections(node, greedy, other):
    count = 0
    while status_of(greedy.begin("GET", "ping")) == 200:
        count += 1
    assert MAX_CONNS // 2 < count == held(node, "connections") < MAX_CONNS * 5 // 8
    other.must("GET", "ping")


def test_anonymous_connections(node, greedy, other):
    keyed = greedy.begin("GET", "ping")
    response_of(keyed)
    idle = [greedy.connect() for _ in range(MAX_CONNS)]
    other.must("GET", "ping")
    new_client(node, "other", "private").must("GET", "ping")
    wait_for(lambda: held(node, "connections", "(anonymous)") <= MAX_CONNS // 16 + 1)
    # A request that needs no key does not buy the long idle timeout.
    with greedy.connect() as s:
        s.sendall(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
        assert response_of(s).status == 200 and status_of(s) == 0
    assert all(status_of(s) == 0 for s in idle)
    keyed.sendall(greedy.encode("GET", "ping"))
    assert status_of(keyed) == 200


def test_request_buffers(node, greedy, other):
    before = refusals(node, "buffer_bytes")
    for _ in range(64):
        greedy.begin("POST", "set?key=a", bytes(3900000), Content_Length=4000000)
    wait_for(lambda: refusals(node, "buffer_bytes") > before)
    assert 128 * MIB < held(node, "buffer_bytes") <= 192 * MIB
    other.must("POST", "set?key=large", bytes(MIB))


def test_response_buffers(node, greedy, other):
    for tenant in greedy, other:
        for i in range(8):
            tenant.must("POST", f"set?key=v/{i}", b"x" * MIB)
    listing = "GET", "iterate/prefix?prefix=v/&values=1"
    got = [status_of(greedy.begin(*listing)) for _ in range(30)]
    assert got[0] == 200 and got[-1] != 200, got
    assert held(node, "buffer_bytes") <= 192 * MIB
    assert len(other.must(*listing).body) > 8 * MIB


def test_pending_writes(node, greedy, other):
    burst(node, greedy, other, "write_bytes", 500, "POST", "set?key=w", bytes(40000),
          then=("POST", "txn", {"then": [{"op": "delete", "key": "k/" * 230 + "k"}] * 100}))


def test_local_request_buffers(node):
    """Clients on the socket have no share, but cannot exhaust the memory either."""
    local, responses = SlowClient(node.socket), select.poll()
    try:
        for _ in range(300):
            responses.register(local.begin("POST", "set?key=local", bytes(MIB - 1),
                                           Content_Length=MIB), select.POLLIN)
        # The metrics are refused meanwhile, so count the requests that are still buffered.
        wait_for(lambda: 300 - len(responses.poll(0)) <= 256, "refusals")
        assert b"buffer_bytes" in os.read(responses.poll(0)[0][0], 4096)
    finally:
        local.release()
    wait_for(lambda: node.api.request("GET", "/metrics").status == 200, "the metrics")
    wait_for(lambda: held(node, "buffer_bytes", "(local)") < 1000000)


def test_pending_results(node, greedy, other):
    greedy.must("POST", "set?key=w", bytes(40000))
    burst(node, greedy, other, "result_bytes", 30, "POST", "txn",
          {"then": [{"op": "get", "key": "w"}] * 4})


def test_streams(node, greedy, other):
    exhaust(node, greedy, other, "streams", 450, "GET", "watch")
    other.release()
    wait_for(lambda: not held(node, "streams", "other"))
    exhaust(node, greedy, other, "streams", 450, "GET", "watch?early=1&progress=100")


def test_idle_watches_miss_nothing(node, greedy, other):
    """The watches of a tenant sleep while only others write."""
    new = new_client(node, "new")
    watches = {t: t.begin("GET", "watch?prefix=seen").makefile("rb") for t in (new, other)}
    wait_for(lambda: held(node, "streams", "new") and held(node, "streams", "other"))
    for tenant, lines in watches.items():
        greedy.must("POST", "set?key=seen-by-none", b"1")
        tenant.must("POST", "set?key=seen", b"1")
        assert b'"key":"seen"' in next(line for line in lines if b'"key"' in line)
        lines.close()
    new.release()


def test_subscriber_slot(node, other):
    lone = new_client(node, "lone", subscribers=1)
    subscribe = "GET", "events/subscribe?topic=t"
    first = lone.begin(*subscribe)
    assert status_of(first) == 200 and lone.request(*subscribe).status == 400
    first.recv(4096)  # unread data would turn the close into a reset
    lone.release()
    other.must("GET", "ping")  # the daemon has now seen the close
    assert status_of(lone.begin(*subscribe)) == 200
    lone.release()


def test_lock_waits(node, greedy, other):
    def waiting(tenant):
        session = tenant.must("POST", "lock/open", {"ttl": 300}).json["session"]
        return f"lock/wait?session={session}&timeout_ms=30000"

    target = waiting(greedy)
    for _ in range(3073):  # more than its TCP connections
        greedy.held.append(node.api.connect())
        greedy.held[-1].sendall(greedy.encode("GET", target))
    wait_for(lambda: refusals(node, "lock_waits"))
    other.begin("GET", waiting(other))
    wait_for(lambda: held(node, "lock_waits", "other") == 1)


def test_uploads(node, greedy, other):
    exhaust(node, greedy, other, "uploads", 9, "PUT", "blob/set?key=slow", ok=100, Content_Length=9,
            Expect="100-continue")


def test_readers_of_blobs(node, greedy, other):
    for tenant in greedy, other:
        tenant.must("PUT", "blob/set?key=b", bytes(16 * MIB))
    exhaust(node, greedy, other, "downloads", 36, "GET", "blob/get?key=b")
    exhaust(node, greedy, other, "dumps", 4, "GET", "dump?only=blobs")
    burst(node, greedy, other, "verifications", 2, "POST", "blob/verify", {"key": "b"})
    node.api.post("backups", {})
    burst(node, greedy, other, "past_reads", 8, "GET", "fs/stat?point=latest")
    burst(node, greedy, other, "history_scans", 8, "GET", "history?key=b&blob=1")


def test_loads(node, greedy, other):
    for tenant in greedy, other:
        digest = tenant.must("PUT", "blob/chunk", b"x").json["hash"]
    record = {"type": "file", "space": "blobs", "key": "l", "size": 1,
              "chunks_base64": base64.b64encode(bytes.fromhex(digest)).decode()}
    burst(node, greedy, other, "loads", 12, "POST", "load?space=blobs", record)


def test_unreferenced_chunks(node, other):
    def on_disk():
        return sum(os.path.getsize(os.path.join(d, f))
                   for d, _, files in os.walk(node.data / "blobs") for f in files)

    small = new_client(node, "small", bytes_on_disk=2 * MIB)
    before = on_disk()
    refused(small.request("PUT", "blob/set?key=b", os.urandom(12 * MIB)), 400, "TALLY_EQUOTA")
    assert on_disk() == before
    # Neither uncommitted nor replaced chunks count against the quota itself.
    got = [small.request("PUT", target, os.urandom(MIB)).status
           for target in ["blob/chunk", "blob/set?key=b"] * 15]
    assert got == [200] * 21 + [400] * 9, got
    assert on_disk() - before == 21 * MIB
    labels = {"tenant": "small", "resource": "unreferenced_chunk_bytes"}
    wait_for(lambda: metric(node, "usage", **labels) == metric(node, "limit", **labels) == 20 * MIB)
    other.must("PUT", "blob/set?key=new", os.urandom(8 * MIB))


def test_idempotency_records(node, other):
    small = new_client(node, "reader", bytes_on_disk=65536)
    pay = "POST", "bump", {"id": "pay", "key": "n", "value": 1}
    first = other.must(*pay).body
    small.must("POST", "set?key=v", b"x" * 30000)
    for i in range(5):
        small.must("POST", "txn", {"id": str(i), "then": [{"op": "get", "key": "v"}] * 128})
    small.must("GET", "limits")
    assert 4 * MIB < metric(node, "usage", tenant="reader", resource="idempotency_bytes") <= 8 * MIB
    assert other.must(*pay).body == first
    # Another key of the same tenant has records of its own.
    assert new_client(node, "other").must(*pay).json["data"] == "2"


def test_cache(node, greedy, other):
    other.must("POST", "cache/set?key=mine&ttl=600", b"1")
    for i in range(30):
        greedy.must("POST", f"cache/set?key={i}&ttl=86400", bytes(100000))
    wait_for(lambda: 0 < metric(node, "usage", tenant="greedy", resource="cache_bytes") <= MIB)
    other.must("GET", "cache/get?key=mine")


def test_api_keys(node):
    boss = new_client(node, "boss", "private", role="admin")
    create = "POST", "admin/api/create", {"key_name": "k"}

    def attempt(_):
        return boss.request(*create).status

    with ThreadPoolExecutor(8) as pool:
        got = list(pool.map(attempt, range(1020)))
    assert 999 <= got.count(200) < 1008 and got[-1] == 400, got.count(200)
    new_client(node, "other", "private", role="admin").must(*create)


def test_request_rate(node, other):
    """Every kind of request counts, and not only those for data."""
    slow = new_client(node, "slow", rate_per_second_data_limit=1)
    for request in (("GET", "limits"), ("POST", "events/shake", {}),
                    ("GET", "blob/chunk?hash=" + 64 * "0")):
        wait_for(lambda: slow.request(*request).status == 429)
    other.must("GET", "limits")
