# SPDX-License-Identifier: Apache-2.0
"""usage: nginx.py PORT KEY_FILE features | load KIND,...

Clients of nginx.sh. They never retry, and send no idempotency keys. `load`
creates the file "started", and runs until the file "stop" exists.
"""
import concurrent.futures
import http.client
import itertools
import json
import os
import pathlib
import ssl
import sys
import time
import uuid

PORT = int(sys.argv[1])
KEY = pathlib.Path(sys.argv[2]).read_text().strip()
TLS = ssl.create_default_context(cafile=os.environ["TALLY_CA"])
RAW = {"Content-Type": "application/octet-stream"}
MIB = 1 << 20


class Client(http.client.HTTPSConnection):
    def __init__(self, **options):
        super().__init__("127.0.0.1", PORT, context=TLS, timeout=120, **options)

    def open(self, method, route, body=None, headers={}, status=200):
        self.request(method, "/db/api/v1/" + route, body,
                     {"Authorization": "Bearer " + KEY, **headers})
        response = self.getresponse()
        assert response.status == status, (route, response.status, response.read())
        return response

    def get(self, route):
        return json.load(self.open("GET", route))

    def post(self, route, headers={}, **args):
        return json.load(self.open("POST", route, json.dumps(args), headers))


# --- features

def test_watch_is_not_buffered():
    stream = Client().open("GET", "watch?prefix=w")
    Client().post("set", key="w1", value="x")
    assert json.loads(stream.readline())["key"] == "w1"


def test_websocket():
    # A browser on the same origin must pass the daemon's check of Origin.
    response = Client().open("GET", "watch?prefix=w", status=101, headers={
        "Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==", "Origin": f"https://127.0.0.1:{PORT}"})
    assert response.headers["Sec-WebSocket-Accept"] == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
    Client().post("set", key="w2", value="x")
    kind, length = response.fp.read(2)
    assert kind == 0x81 and json.loads(response.fp.read(length))["key"] == "w2"


def test_upload_is_streamed():
    def chunks():
        return list(pathlib.Path("..").glob("n?/data/blobs/**/" + "[0-9a-f]" * 32 + "*"))

    def body():
        yield data[:36 * MIB]
        deadline = time.time() + 120
        while not chunks():  # the nodes store data before the body is complete
            assert time.time() < deadline, "nginx buffers the upload"
            time.sleep(0.05)
        yield data[36 * MIB:]

    assert not chunks()
    data = os.urandom(4 * MIB) * 10
    client = Client()
    client.open("POST", "blob/set?key=large%20file", body(), RAW).read()
    assert client.open("GET", "blob/get?key=large%20file").read() == data
    assert client.open("GET", "blob/get?key=large%20file", None, {"Range": "bytes=5-9"},
                       206).read() == data[5:10]
    assert json.load(client.open("GET", "blob/get?key=none", status=404))["code"]


def test_writes_can_be_repeated_on_any_node():
    def repeat(route, method="POST", raw=None, **args):
        headers = {"Idempotency-Key": uuid.uuid4().hex, **(RAW if raw else {})}
        first, *others = (  # nginx sends each to another node
            {**json.load(Client().open(method, route, raw or json.dumps(args), headers)), "ctime_ns": 0}
            for _ in range(3))
        assert others == [first, first], (route, first, others)
        return first

    for space in "", "cache/":
        repeat(space + "setnx", key="r", value="1", ttl=600)
        repeat(space + "bump", key="r", value=1)
        repeat(space + "cas", key="r", old_value="2", new_value="3")
        repeat(space + "cad", key="r", old_value="3")
    repeat("txn", then=[{"op": "bump", "key": "r", "value": "1"}])
    repeat("fs/mkdir", path="d")
    repeat("fs/write?path=d/f&excl=1", raw=b"text")
    repeat("fs/rename", **{"from": "d/f", "to": "d/g"})
    repeat("fs/unlink", path="d/g")
    repeat("load", raw=b'{"key":"loaded","value":"1","ttl_ms":600000}\n')
    repeat("events", topic="t", data=1)
    repeat("events?topic=t", "DELETE")
    repeat("lock/open")
    repeat("lock/release", session=repeat("lock/acquire", key="l")["session"])
    digest = repeat("blob/chunk", raw=b"chunk")["hash"]
    repeat("blob/commit?key=c&size=5", raw=bytes.fromhex(digest))


def test_client_address():
    Client(source_address=("127.0.0.77", 0)).open(
        "GET", "get?key=a", None, {"Authorization": "Bearer wrong"}, 401)
    deadline = time.time() + 120
    while not any("127.0.0.77" in log.read_text() for log in pathlib.Path("..").glob("n?/log")):
        assert time.time() < deadline, "the nodes do not see the client's address"
        time.sleep(0.05)


# --- load; each function is step n of one client, which has the key `name`

def counter(client, name, n):
    assert client.post("bump", key=name, value=1)["data"] == str(n), "applied twice"
    assert client.get("get?key=" + name)["data"] == str(n)


def events(client, name, n):
    sequence = client.post("events", topic=name, data=n)["sequence"]
    after = last_sequence.get(name, 0)
    seen = client.get(f"events?topic={name}&from={after}")["events"]
    assert [event["sequence"] for event in seen] == [sequence], seen
    last_sequence[name] = sequence


last_sequence = {}


def lock(client, name, n):
    # A repeated acquisition would open a second session, and find the key locked.
    session = client.post("lock/acquire", key=name, ttl=300)["session"]
    client.post("lock/release", session=session)


def blob(client, name, n):
    data = os.urandom(100000)
    assert json.load(client.open("POST", "blob/set?key=" + name, data, RAW))["version"] == n
    assert client.open("GET", "blob/get?key=" + name).read() == data


def slow_blob(client, name, n):
    def body():  # lasts longer than the script's -d and drain_timeout together
        for _ in range(25):
            yield b"x" * 8192
            time.sleep(0.2)

    assert json.load(client.open("POST", "blob/set?key=" + name, body(), RAW))["version"] == n


def repeat(step):
    client, name = Client(), uuid.uuid4().hex
    for n in itertools.count(1):
        step(client, name, n)
        pathlib.Path("served." + name).touch()
        if os.path.exists("stop"):
            return f"{step.__name__} {n}"


def load(kinds):
    steps = [globals()[kind] for kind in kinds.split(",")] + [counter] * 2
    with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
        results = pool.map(repeat, steps)
        pathlib.Path("started").touch()
        print("rounds:", ", ".join(results))


if sys.argv[3] == "load":
    load(sys.argv[4])
else:
    for test_name, test in list(globals().items()):
        if test_name.startswith("test_"):
            test()
