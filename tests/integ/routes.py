# SPDX-License-Identifier: Apache-2.0
# routes.py SOCKET: check every route against doc/API.md.
import base64
import json
import os
import re
import socket
import struct
import sys
import threading
import time

from sock import RAW, V1, Connection

MIB = 1 << 20


class Client:
    """One connection; expect() fails with the whole exchange."""

    def __init__(self, path):
        self.path = path
        self.c = Connection(path, timeout=30)

    def expect(self, status, method, target, body=None, has="", **headers):
        if isinstance(body, (dict, list)):
            body = json.dumps(body)
        if not target.startswith("/"):
            target = V1 + target
        self.c.request(method, target, body,
                       {k.replace("_", "-"): v for k, v in headers.items()})
        a = self.c.getresponse()
        got = a.read()
        if a.status != status or has.encode() not in got:
            sys.exit(f"{method} {target} {str(body)[:200]} {headers}: "
                     f"{a.status} {got[:500]}, not {status} {has}")
        self.headers = a.headers
        self.raw = got
        try:
            self.json = json.loads(got)
        except ValueError:
            self.json = None
        return self.json

    def same(self, got, want):
        if got != want:
            sys.exit(f"got {got!r}, not {want!r}")

    def value(self, key, want):
        self.same(self.expect(200, "GET", f"get?key={key}")["data"], want)

    def revision(self):
        self.expect(200, "GET", "limits")
        return int(self.headers["X-Tally-Revision"])


def values(c):
    r = c.expect(200, "POST", "set", {"key": "v/a", "value": "1"})
    c.same(r["version"], 1)
    c.same(c.headers["ETag"], f'"{r["revision"]}"')
    c.same(c.headers["X-Tally-Version"], "1")
    c.value("v/a", "1")
    c.same(c.headers["ETag"], f'"{r["revision"]}"')
    c.expect(200, "PUT", "set?key=v/raw", b"\0\xff", Content_Type=RAW)
    c.expect(200, "GET", "get?key=v/raw", Accept=RAW)
    c.same(c.raw, b"\0\xff")
    c.same(c.expect(200, "GET", "get?key=v/raw"), {"data_base64": "AP8="})
    c.expect(200, "POST", "set", {
        "key_base64": base64.b64encode(b"v/k\xff").decode(),
        "value_base64": "AAE="})
    c.expect(200, "GET", "get?key=v/k%FF", Accept=RAW)
    c.same(c.raw, b"\0\1")
    c.expect(200, "POST", "delete", {"key": "v/a"})
    c.expect(200, "DELETE", "delete?key=v/a")
    c.expect(404, "GET", "get?key=v/a", has="TALLY_ENOTFOUND")
    c.expect(200, "POST", "setnx", {"key": "v/nx", "value": "1"})
    c.expect(409, "POST", "setnx", {"key": "v/nx", "value": "2"},
             has="TALLY_EEXIST")
    c.value("v/nx", "1")


def bad_requests(c):
    c.expect(200, "POST", "set", {"key": "b/value", "value": "x"})
    for body, code in (
            (b"{", "TALLY_EINVAL"), (b"[]", "TALLY_EINVAL"),
            (b"", "TALLY_EINVAL"), (b"{} x", "TALLY_EINVAL"),
            (b'{"key":"b/x"}', "TALLY_EINVAL"),
            (b'{"value":"x"}', "TALLY_EINVAL"),
            (b'{"key":"b/x","value":1}', "TALLY_EINVAL"),
            (b'{"key":"b/x","value":"\\u0000"}', "TALLY_EINVAL"),
            (b'{"key":"b/x","value":"\xff"}', "TALLY_EINVAL"),
            (b'{"key":"b/x","value_base64":"*"}', "TALLY_EINVAL"),
            (b'{"key":"b/x","value":"x","ttl":-1}', "TALLY_EINVAL"),
            (b'{"key":"/b","value":"x"}', "TALLY_EINVAL"),
            (b'{"key":"b//x","value":"x"}', "TALLY_EINVAL"),
            (b'{"key":"b/../x","value":"x"}', "TALLY_EINVAL")):
        c.expect(400, "POST", "set", body, has=code)
    long = "n" * 256
    c.expect(400, "POST", "set", {"key": long, "value": ""},
             has="TALLY_ENAMETOOLONG")
    c.expect(400, "POST", "set", {"key": "n/" * 300 + "x", "value": ""},
             has="TALLY_ENAMETOOLONG")
    c.expect(400, "GET", f"get?key={long}", has="TALLY_ENAMETOOLONG")
    c.expect(400, "GET", "get", has="key")
    c.expect(409, "POST", "set", {"key": "b/value/x", "value": ""},
             has="TALLY_ENOTDIR")
    c.expect(409, "POST", "set", {"key": "b", "value": ""},
             has="TALLY_EISDIR")
    c.expect(409, "DELETE", "delete?key=b", has="TALLY_EISDIR")
    c.expect(409, "GET", "get?key=b", has="TALLY_EISDIR")
    c.expect(200, "POST", "set?key=b/most", b"x" * MIB, Content_Type=RAW)
    c.expect(413, "POST", "set?key=b/more", b"x" * (MIB + 1),
             has="TALLY_ETOOBIG", Content_Type=RAW)
    c.expect(413, "POST", "set", {"key": "b/more", "value": "x" * (MIB + 1)},
             has="TALLY_ETOOBIG")
    c.expect(404, "GET", "get?key=b/more")
    c.expect(400, "GET", "get?key=b/value&consistency=odd")


def methods(c):
    for target, allow in (("get?key=x", "GET, HEAD"), ("set", "POST, PUT"),
                          ("delete", "POST, DELETE"), ("cas", "POST"),
                          ("backups", "GET, HEAD, POST"),
                          ("fs/xattr", "GET, HEAD, POST, PUT, DELETE"),
                          ("/metrics", "GET, HEAD")):
        wrong = "PUT" if "PUT" not in allow else "GET"
        if target == "fs/xattr":
            continue
        c.expect(405, wrong, target, has="TALLY_EMETHOD")
        c.same(c.headers["Allow"], allow)
    c.expect(404, "GET", "no/such", has="TALLY_ENOTFOUND")
    c.expect(303, "GET", "/", has="/ui/")


def compares(c):
    r = c.expect(200, "POST", "set", {"key": "c/a", "value": "1"})
    c.expect(409, "POST", "cas",
             {"key": "c/a", "old_value": "2", "new_value": "3"},
             has="TALLY_ECOMPARE")
    c.expect(200, "POST", "cas",
             {"key": "c/a", "old_value": "1", "new_value": "2"})
    c.expect(409, "POST", "cas",
             {"key": "c/a", "revision": r["revision"], "new_value": "3"})
    c.value("c/a", "2")
    c.expect(412, "POST", "cas",
             {"key": "c/no", "old_value": "", "new_value": "3"},
             has="TALLY_ENOKEY")
    c.expect(412, "POST", "cad", {"key": "c/no", "old_value": ""},
             has="TALLY_ENOKEY")
    c.expect(409, "POST", "cad", {"key": "c/a", "old_value": "1"},
             has="TALLY_ECOMPARE")
    c.expect(200, "POST", "cad", {"key": "c/a", "old_value": "2"})
    c.expect(400, "POST", "cas", {"key": "c/a", "new_value": ""})
    for by, want in (("5", "5"), ("+2", "7"), (-3, "4"), ("-9", "0")):
        r = c.expect(200, "POST", "bump", {"key": "c/n", "value": by})
        c.same(r["data"], want)
    c.expect(200, "POST", "set", {"key": "c/text", "value": "x"})
    c.expect(400, "POST", "bump", {"key": "c/text", "value": "1"},
             has="TALLY_ENOTINT")
    c.expect(400, "POST", "bump", {"key": "c/n", "value": "1x"})


def conditions(c):
    r = c.expect(200, "POST", "set", {"key": "if/a", "value": "1"})
    tag = f'"{r["revision"]}"'
    c.expect(304, "GET", "get?key=if/a", If_None_Match=tag)
    c.expect(304, "GET", "fs/read?path=if/a", If_None_Match=tag)
    c.expect(200, "GET", "get?key=if/a", If_None_Match='"1"')
    c.expect(200, "POST", "set", {"key": "if/a", "value": "2"}, If_Match=tag)
    c.expect(412, "POST", "set", {"key": "if/a", "value": "3"}, If_Match=tag,
             has="TALLY_EPRECOND")
    c.expect(412, "POST", "delete", {"key": "if/a"}, If_Match=tag)
    c.expect(409, "POST", "set", {"key": "if/a", "value": "3"},
             If_None_Match="*", has="TALLY_EEXIST")
    c.value("if/a", "2")
    c.expect(200, "POST", "set", {"key": "if/b", "value": "1"},
             If_None_Match="*")


def idempotency(c):
    bump = {"key": "idem/n", "value": "1"}
    first = c.expect(200, "POST", "bump", bump, Idempotency_Key="k1")
    c.same(c.expect(200, "POST", "bump", bump, Idempotency_Key="k1"), first)
    c.expect(400, "POST", "bump", {"key": "idem/n", "value": "2"},
             Idempotency_Key="k1", has="TALLY_EINVAL")
    c.same(c.expect(200, "POST", "bump", {**bump, "id": "k2"})["data"], "2")
    c.same(c.expect(200, "POST", "bump", {**bump, "id": "k2"})["data"], "2")
    # A refusal is replayed as well.
    c.expect(409, "POST", "setnx", {"key": "idem/n", "value": "x"},
             Idempotency_Key="k3")
    c.expect(200, "POST", "delete", {"key": "idem/n"})
    c.expect(409, "POST", "setnx", {"key": "idem/n", "value": "x"},
             Idempotency_Key="k3")
    c.expect(200, "POST", "admin/tenant/create", {"tenant": "else"})
    # Idempotency keys are scoped to the tenant.
    c.same(c.expect(200, "POST", "bump", bump, Idempotency_Key="k1",
                    X_Tally_Tenant="else")["data"], "1")
    c.expect(400, "POST", "bump", bump, Idempotency_Key="k" * 129)


class Watch:
    """Read the lines of a watch as they arrive."""

    def __init__(self, path, query, status=200):
        self.c = Connection(path, timeout=30)
        self.c.request("GET", V1 + "watch?" + query)
        self.a = self.c.getresponse()
        if self.a.status != status:
            sys.exit(f"watch?{query}: {self.a.status} {self.a.read()}")

    def line(self):
        return json.loads(self.a.readline())


def watches(c):
    w = Watch(c.path, "prefix=w/")
    start = c.revision()
    c.expect(200, "POST", "set", {"key": "x/1", "value": "1"})
    c.expect(200, "POST", "set", {"key": "w/1", "value": "1"})
    c.expect(200, "POST", "fs/mkdir?path=w/d")
    c.expect(200, "POST", "fs/rename?from=w/1&to=w/2")
    c.expect(200, "POST", "delete", {"key": "w/2"})
    lines = [w.line() for _ in range(4)]
    c.same([(x["op"], x["key"]) for x in lines],
           [("set", "w/1"), ("mkdir", "w/d"), ("rename", "w/2"),
            ("delete", "w/2")])
    c.same(lines[2]["from"], "w/1")
    again = Watch(c.path, f"prefix=w/&from={start}")
    c.same([again.line() for _ in range(4)], lines)
    middle = Watch(c.path, f"prefix=w/&from={lines[1]['revision']}")
    c.same([middle.line() for _ in range(2)], lines[2:])
    Watch(c.path, f"prefix=w/&from={c.revision() + 100}", 416)


class RawWatch(Watch):
    """Read a watch in its binary form."""

    def __init__(self, path, query):
        self.c = Connection(path, timeout=30)
        self.c.request("GET", V1 + "watch?" + query, None,
                       {"Accept": RAW})
        self.a = self.c.getresponse()
        if self.a.status != 200:
            sys.exit(f"watch?{query}: {self.a.status} {self.a.read()}")

    def line(self):
        head = self.a.read(32)
        one, kind, path, start, zero, *numbers = struct.unpack("<BBHHHQQQ", head)
        if (one, zero) != (1, 0):
            sys.exit(f"an event begins with {head}")
        return (kind, numbers, self.a.read(path), self.a.read(start))


def raw_watches(c):
    start = c.revision()
    w = RawWatch(c.path, "prefix=raw/&progress=100")
    # Progress is reported immediately, and repeatedly while idle, with its
    # interval and the node's revision.
    for _ in range(3):
        c.same(w.line(), (0, [start, 100, start], b"", b""))
    r = c.expect(200, "POST", "set", {"key": "raw/1", "value": "1"})["revision"]
    c.expect(200, "POST", "fs/rename?from=raw/1&to=raw/2%FF")
    lines = []
    while len(lines) < 2:
        line = w.line()
        if line[0]:
            lines.append(line)
    c.same(w.line(), (0, [r + 1, 100, r + 1], b"", b""))  # also after a batch
    ino = lines[0][1][2]
    c.same(lines, [(1, [r, 1, ino], b"raw/1", b""),
                   (6, [r + 1, 2, ino], b"raw/2\xff", b"raw/1")])
    json_lines = Watch(c.path, f"prefix=raw/&from={start}&progress=100")
    c.same(json_lines.line(), {"revision": start, "op": "progress"})
    c.same(json_lines.line()["op"], "set")
    Watch(c.path, "prefix=raw/&progress=99", 400)
    Watch(c.path, "prefix=raw/&progress=10001", 400)


def expiry(c):
    w = Watch(c.path, "prefix=ttl/")
    c.expect(200, "POST", "set", {"key": "ttl/a", "value": "1", "ttl": 3})
    c.expect(200, "GET", "get?key=ttl/a")
    left = int(c.headers["X-Tally-Expires-At"]) / 1000 - time.time()
    if not 0 < left <= 3.1:
        sys.exit(f"expires in {left} s")
    c.expect(200, "POST", "set", {"key": "ttl/b", "value": "1", "ttl": 3})
    c.expect(200, "POST", "set", {"key": "ttl/b", "value": "1"})
    c.same([(x["op"], x["key"]) for x in (w.line() for _ in range(4))],
           [("set", "ttl/a"), ("set", "ttl/b"), ("set", "ttl/b"),
            ("expire", "ttl/a")])
    c.expect(404, "GET", "get?key=ttl/a")
    c.value("ttl/b", "1")


def tenants(c):
    for name in "one", "two":
        c.expect(200, "POST", "admin/tenant/create", {"tenant": name})
    one = {"X_Tally_Tenant": "one"}
    c.expect(200, "POST", "set", {"key": "t", "value": "1"}, **one)
    c.expect(404, "GET", "get?key=t")
    c.expect(404, "GET", "get?key=t", X_Tally_Tenant="two")
    c.same(c.expect(200, "GET", "iterate/prefix?prefix=", **one)["data"],
           ["t"])
    c.expect(400, "GET", "get?key=t", X_Tally_Tenant="a/b")
    c.expect(400, "GET", "get?key=t", X_Tally_Tenant="a" * 300)


def quotas(c):
    c.expect(200, "POST", "admin/tenant/create", {"tenant": "q"})
    q = {"X_Tally_Tenant": "q"}
    c.expect(200, "POST", "admin/limits/set",
             {"tenant": "q", "limits": {"entries": 2, "bytes_on_disk": 2000}})
    c.expect(200, "POST", "set", {"key": "1", "value": "x"}, **q)
    c.expect(200, "POST", "set", {"key": "2", "value": "x"}, **q)
    c.expect(400, "POST", "set", {"key": "3", "value": "x"}, **q,
             has="TALLY_EQUOTA")
    c.same(c.headers["X-Current-Entries-Usage"], "2")
    c.same(c.headers["X-Entries-Limit"], "2")
    c.expect(400, "POST", "set", {"key": "1", "value": "x" * 3000}, **q,
             has="TALLY_EQUOTA")
    c.same(c.headers["X-Disk-Usage-Limit"], "2000")
    if not 0 < int(c.headers["X-Current-Disk-Usage"]) < 2000:
        sys.exit(f"usage {c.headers['X-Current-Disk-Usage']}")
    c.expect(200, "POST", "set", {"key": "1", "value": "y"}, **q)
    c.expect(200, "DELETE", "delete?key=2", **q)
    c.expect(200, "POST", "set", {"key": "3", "value": "x"}, **q)
    r = c.expect(200, "GET", "limits", **q)
    c.same(r["usage"]["entries"], 2)
    c.same({k: v for k, v in r["max_limits"].items() if v},
           {"bytes_on_disk": 2000, "entries": 2})


def min_revision(c):
    now = c.revision()
    begin = time.monotonic()
    c.expect(503, "GET", f"get?key=ttl/b&min_revision={now + 1000}",
             has="TALLY_EAGAIN")
    if not 1.5 < time.monotonic() - begin < 10:
        sys.exit(f"waited {time.monotonic() - begin} s")
    result = []

    def wait():
        other = Client(c.path)
        other.expect(200, "GET", "get?key=min/a&consistency=local"
                     f"&min_revision={now + 3}")
        result.append(other.json["data"])

    t = threading.Thread(target=wait)
    t.start()
    for i in range(3):
        c.expect(200, "POST", "set", {"key": "min/a", "value": str(i)})
    t.join()
    c.same(result, ["2"])


def iterate(c):
    for i in range(25):
        c.expect(200, "POST", "set", {"key": f"it/{i:02}", "value": str(i)})
    keys = [f"it/{i:02}" for i in range(25)]
    get = lambda q: c.expect(200, "GET", "iterate/prefix?prefix=" + q)
    c.same(get("it/"), {"data": keys})
    c.same(get("it/*"), {"data": keys})
    c.same(get("it/1")["data"], keys[10:20])
    c.same(get("it/&limit=10"), {"data": keys[:10], "more": True})
    c.same(get("it/&limit=10&offset=20"), {"data": keys[20:]})
    c.same(get("it/&limit=10&after=it/09"),
           {"data": keys[10:20], "more": True})
    first = get("it/&limit=1&values=1")["data"][0]
    c.same((first["key"], first["value"]), ("it/00", "0"))
    c.expect(200, "PUT", "set?key=odd/%FF", b"", Content_Type=RAW)
    c.same(get("odd/"), {"data": [{"base64": "b2RkL/8="}]})


def txns(c):
    c.expect(200, "POST", "set", {"key": "tx/a", "value": "1"})
    r = c.expect(200, "POST", "txn", {
        "compare": [{"key": "tx/a", "value": "1"},
                    {"key": "tx/b", "exists": False}],
        "then": [{"op": "set", "key": "tx/b", "value": "2"},
                 {"op": "bump", "key": "tx/n", "value": "3"},
                 {"op": "get", "key": "tx/a"},
                 {"op": "delete", "key": "tx/a"}]})
    c.same((r["succeeded"], r["results"][1]["data"], r["results"][2]["data"]),
           (True, "3", "1"))
    c.expect(404, "GET", "get?key=tx/a")
    c.expect(409, "POST", "txn", {
        "compare": [{"key": "tx/b", "value": "x"}], "then": []},
        has="TALLY_ECOMPARE")
    r = c.expect(200, "POST", "/v1/atomic", {
        "compare": [{"key": "tx/b", "version": 9}], "then": [],
        "else": [{"op": "set", "key": "tx/else", "value": "1"}]})
    c.same(r["succeeded"], False)
    c.value("tx/else", "1")
    # The operation is atomic.
    c.expect(409, "POST", "txn", {
        "then": [{"op": "set", "key": "tx/half", "value": "1"},
                 {"op": "setnx", "key": "tx/b", "value": "1"}]},
        has="TALLY_EEXIST")
    c.expect(404, "GET", "get?key=tx/half")
    many = [{"op": "get", "key": "tx/b"}] * 129
    c.expect(400, "POST", "txn", {"then": many}, has="128")
    c.expect(400, "POST", "txn", {"then": [{"op": "odd", "key": "x"}]})
    c.expect(400, "POST", "txn", {"then": {}})


def files(c):
    c.same(c.expect(200, "POST", "fs/mkdir?path=f/d&perm=750")["mode"], "0750")
    c.expect(409, "POST", "fs/mkdir?path=f/d", has="TALLY_EEXIST")
    a = c.expect(200, "POST", "fs/write?path=f/d/x&perm=600&uid=7&gid=8",
                 b"hello")
    c.same((a["type"], a["mode"], a["uid"], a["gid"], a["size"]),
           ("file", "0600", 7, 8, 5))
    c.expect(200, "POST", "fs/write?path=f/d/x&mode=append", b" you")
    c.expect(200, "POST", "fs/write?path=f/d/x&mode=at&offset=0", b"J")
    c.value("f/d/x", "Jello you")
    c.expect(200, "POST", "fs/truncate?path=f/d/x&size=5")
    r = c.expect(200, "GET", "fs/read?path=f/d/x")
    c.same((r["data"], r["attr"]["ino"]), ("Jello", a["ino"]))
    c.expect(200, "GET", "fs/read?path=f/d/x", Accept=RAW)
    c.same((len(c.raw), c.raw[88:]), (93, b"Jello"))
    c.expect(404, "GET", f"fs/stat?path=f/d/x&ino={a['ino'] + 1}",
             has="TALLY_ESTALE")
    c.expect(409, "POST", "fs/rmdir?path=f/d", has="TALLY_ENOTEMPTY")
    c.expect(409, "POST", "fs/rmdir?path=f/d/x", has="TALLY_ENOTDIR")
    c.expect(200, "POST", "fs/symlink?path=f/l&target=d/x")
    c.same(c.expect(200, "GET", "fs/read?path=f/l")["data"], "d/x")
    c.expect(409, "GET", "get?key=f/l", has="TALLY_ENOTREG")
    names = c.expect(200, "GET", "fs/list?path=f")["entries"]
    c.same([(n["name"], n["type"]) for n in names],
           [("d", "dir"), ("l", "symlink")])
    r = c.expect(200, "GET", "fs/list?path=f&limit=1")
    c.same((len(r["entries"]), r["more"]), (1, True))
    r = c.expect(200, "GET", "fs/list?path=f&limit=1&after=d")
    c.same((r["entries"][0]["name"], r["more"]), ("l", False))
    for most, data in (0, None), (2, None), (3, "d/x"):
        r = c.expect(200, "GET", f"fs/list?path=f&values_max={most}")
        c.same([e.get("data") for e in r["entries"]], [None, data])
    for name in "abc":  # API_LIST_BYTES
        c.expect(200, "POST", "set", {"key": "v/" + name, "value": name * 600000})
    r = c.expect(200, "GET", "fs/list?path=v&values_max=600000")
    c.same(([e["data"][-1] for e in r["entries"]], r["more"]), (["a", "b"], True))
    c.same(c.expect(200, "POST", "fs/setattr?path=f/d/x&perm=644&uid=1"
                    "&mtime_ns=5&size=2")["size"], 2)
    c.same(c.expect(200, "GET", "fs/stat?path=f/d/x")["mtime_ns"], 5)
    c.expect(400, "POST", "fs/setattr?path=f/d/x")
    c.expect(200, "POST", "fs/xattr?path=f/d/x&name=user.a", b"v")
    c.expect(200, "GET", "fs/xattr?path=f/d/x&name=user.a")
    c.same(c.raw, b"v")
    c.expect(409, "POST", "fs/xattr?path=f/d/x&name=user.a&create=1", b"w")
    c.expect(200, "DELETE", "fs/xattr?path=f/d/x&name=user.a")
    c.expect(404, "GET", "fs/xattr?path=f/d/x&name=user.a",
             has="TALLY_ENODATA")
    c.expect(400, "POST", "fs/xattr?path=f/d/x&name=trusted.a", b"v",
             has="TALLY_ENOTSUP")
    c.expect(409, "POST", "fs/rename?from=f/d/x&to=f/l&noreplace=1",
             has="TALLY_EEXIST")
    c.expect(400, "POST", "fs/rename?from=f/d&to=f/l&noreplace=1&exchange=1")
    c.expect(404, "POST", "fs/rename?from=f/d&to=f/none&exchange=1")
    for _ in range(2):
        c.expect(200, "POST", "fs/rename?from=f/d&to=f/l&exchange=1")
    c.expect(200, "POST", "fs/rename?from=f/d&to=f/e")
    c.value("f/e/x", "Je")
    c.expect(200, "POST", "fs/unlink?path=f/e/x")
    c.expect(404, "POST", "fs/unlink?path=f/e/x")
    c.expect(200, "POST", "fs/rmdir?path=f/e")
    c.same(c.expect(200, "GET", "fs/stat?path=")["type"], "dir")


def node(c):
    for route in ("/health", "/healthz", "/livez", "/api/health", "/readyz",
                  "/ready", "/api/readyz"):
        c.same(c.expect(200, "GET", route), {"status": "ok"})
    s = c.expect(200, "GET", "/status")
    c.same((s["role"], s["ready"], s["alarms"], s["leader"]),
           ("leader", True, [], s["node_id"]))
    m = c.expect(200, "GET", "/cluster")["members"]
    c.same((len(m), m[0]["role"], m[0]["lag_entries"]), (1, "voter", 0))
    p = c.expect(200, "GET", "ping")
    c.same((p["status"], p["node-badge-id"]), ("ok", s["node_id"]))
    c.expect(200, "GET", "/stats")
    conf = c.expect(200, "GET", "config")
    c.same(conf["socket"], {"value": c.path, "source": "flag"})
    c.same(sorted(c.expect(200, "GET", "metrics/rates")["values"]),
           ["10s", "1s", "60s"])
    c.expect(200, "GET", "metrics/history?window=1m")
    c.expect(400, "GET", "metrics/history?window=2m")
    c.expect(200, "GET", "metrics/ops?category=values")
    if not re.fullmatch(rb"\d+(\.\d+)?\n", c.raw):
        sys.exit(f"ops: {c.raw}")
    c.expect(400, "GET", "metrics/ops?category=odd")
    c.expect(200, "GET", "admin/metrics/ops", has="op_vs")


def metric(c, name):
    c.expect(200, "GET", "/metrics")
    m = re.search(rb"^(?:tally_)?%s (\d+)" % name.encode(), c.raw, re.M)
    if not m:
        sys.exit(f"no metric {name}")
    return int(m.group(1))


def raw(path, data, half_close=False, close=False):
    """Send raw bytes and return the response."""
    s = socket.socket(socket.AF_UNIX)
    s.settimeout(30)
    s.connect(path)
    try:
        s.sendall(data)
        if half_close:
            s.shutdown(socket.SHUT_WR)
        got = b"" if close else s.recv(1 << 16)
    except (BrokenPipeError, ConnectionResetError):
        got = s.recv(1 << 16)
    s.close()
    return got


def odd_clients(c):
    """Malformed requests affect no other client and leak nothing."""
    get = b"GET /health HTTP/1.1\r\nHost: t\r\n"
    fds, kept = metric(c, "process_open_fds"), []
    for i in range(100):
        for data, status in (
                (b"\0\1\2\3\r\n\r\n", b"400"), (b"GET\r\n\r\n", b"400"),
                (get + b"X: " + b"x" * 100000 + b"\r\n\r\n", b"431"),
                (b"POST /db/api/v1/set?key=a HTTP/1.1\r\nHost: t\r\n"
                 b"Content-Length: 999999999999\r\n\r\n", b"413"),
                (get + b"Content-Length: -1\r\n\r\n", b"400")):
            got = raw(c.path, data)
            if not got.startswith(b"HTTP/1.1 " + status):
                sys.exit(f"{data[:60]}: {got[:200]}, not {status}")
        got = raw(c.path, get + b"\r\n", half_close=True)
        if not got.startswith(b"HTTP/1.1 200"):
            sys.exit(f"half-closed: {got}")
        raw(c.path, get[:i % len(get)], close=True)
        raw(c.path, b"POST /db/api/v1/set?key=a HTTP/1.1\r\nHost: t\r\n"
            b"Content-Length: 1000\r\n\r\nhalf", close=True)
        w = Watch(c.path, "prefix=none")
        w.c.sock.close()
        w.a.close()
        slow = socket.socket(socket.AF_UNIX)
        slow.connect(c.path)
        slow.sendall(get[:20])
        kept.append(slow)
    c.expect(200, "GET", "/readyz")
    for s in kept:
        s.close()
    until = time.monotonic() + 60
    while metric(c, "process_open_fds") > fds:
        if time.monotonic() > until:
            sys.exit(f"{metric(c, 'process_open_fds')} fds, before {fds}")
        time.sleep(0.05)


def memory(c):
    before = None
    for i in range(6):
        odd_clients(c)
        rss = metric(c, "process_resident_memory_bytes")
        before = before or rss
    # Sanitizers quarantine freed memory.
    plain = os.environ.get("enable_sanitizers", "no") == "no"
    if plain and rss - before > 8 * MIB:
        sys.exit(f"{rss} bytes of memory, before {before}")


def main(path):
    c = Client(path)
    quiet = Watch(path, "prefix=quiet/")
    for test in (values, bad_requests, methods, compares, conditions,
                 idempotency, watches, raw_watches, expiry, tenants,
                 quotas, min_revision, iterate, txns, files, node, memory):
        test(c)
    line = quiet.line()
    c.same(line["op"], "progress")


main(sys.argv[1])
