# SPDX-License-Identifier: Apache-2.0
# locks.py SOCKET: check the lock routes against doc/API.md.
import json
import sys
import threading
import time

from sock import V1, Connection


class Client:
    def __init__(self, path):
        self.c = Connection(path, timeout=60)

    def expect(self, status, method, target, body=None, has="", **headers):
        body = json.dumps(body) if body is not None else None
        target = target if target.startswith("/") else V1 + target
        self.c.request(method, target, body,
                       {k.replace("_", "-"): v for k, v in headers.items()})
        a = self.c.getresponse()
        got = a.read()
        if a.status != status or has.encode() not in got:
            sys.exit(f"{method} {target} {body} {headers}: {a.status} "
                     f"{got[:500]}, not {status} {has}")
        try:
            return json.loads(got)
        except ValueError:
            return got.decode()


def same(got, want):
    if got != want:
        sys.exit(f"got {got!r}, not {want!r}")


def acquire(c, status, key, **more):
    return c.expect(status, "POST", "lock/acquire", {"key": key, **more})


def one_holder(c):
    a = acquire(c, 200, "l/a", name="first", ttl=60)
    same(a["granted"], True)
    c.expect(200, "GET", "get?key=l/a", has='"data":""')
    acquire(c, 409, "l/a")
    c.expect(409, "POST", "lock/acquire", {"key": "l/a", "shared": True},
             has="TALLY_ELOCKED")
    # A repeated request yields the same lock; another owner is another holder.
    again = acquire(c, 200, "l/a", session=a["session"])
    same(again["fence"], a["fence"])
    acquire(c, 409, "l/a", session=a["session"], owner=1)
    shown = c.expect(200, "GET", "lock?key=l/a")
    same(shown["ino"], a["ino"])
    same([(x["holder"], x["type"], x["granted"]) for x in shown["locks"]],
         [("first", "exclusive", True)])
    same(c.expect(200, "GET", "fs/xattr?path=l/a&name=user.tally.fence"),
         int(a["fence"]))
    same(c.expect(200, "POST", "lock/renew", {"session": a["session"]}),
         {"held": 1})
    c.expect(200, "POST", "lock/release",
             {"session": a["session"], "key": "l/a"})
    c.expect(404, "GET", "fs/xattr?path=l/a&name=user.tally.fence",
             has="TALLY_ENODATA")
    b = acquire(c, 200, "l/a")
    if int(b["fence"]) <= int(a["fence"]):
        sys.exit(f"fencing numbers {a['fence']} and then {b['fence']}")
    for s in (a, b):
        c.expect(200, "POST", "lock/release", {"session": s["session"]})
        c.expect(410, "POST", "lock/renew", {"session": s["session"]},
                 has="TALLY_ESESSION")


def waiting(c, path):
    a = acquire(c, 200, "l/w", ttl=60)
    s = c.expect(200, "POST", "lock/open", {"ttl": 60, "name": "second"})
    w = acquire(c, 202, "l/w", session=s["session"], wait=True)
    same((w["granted"], w["wait"]), (False, "1"))
    acquire(c, 202, "l/w", session=s["session"], wait=True)
    got = c.expect(200, "GET", f"lock/wait?session={s['session']}&timeout_ms=0")
    same([x["granted"] for x in got["locks"]], [False])
    answers = []

    def wait():
        answers.append(Client(path).expect(
            200, "GET", f"lock/wait?session={s['session']}&timeout_ms=30000"))

    t = threading.Thread(target=wait)
    t.start()
    until = time.monotonic() + 30
    while "tally_lock_polls 1\n" not in c.expect(200, "GET", "/metrics"):
        if time.monotonic() > until:
            sys.exit("no waiter is listed")
        time.sleep(0.02)
    c.expect(200, "POST", "lock/release", {"session": a["session"]})
    t.join()
    same([x["granted"] for x in answers[0]["locks"]], [True])
    same(answers[0]["seen"], "1")
    # Without a change, the request waits; it ends when the session does.
    c.expect(200, "GET", f"lock/wait?session={s['session']}&seen=1&timeout_ms=1")
    c.expect(200, "POST", "lock/release", {"session": s["session"]})
    c.expect(410, "GET", f"lock/wait?session={s['session']}&seen=1",
             has="TALLY_ESESSION")


def leases(c):
    long = c.expect(200, "POST", "lock/open", {"ttl": 60})
    short = acquire(c, 200, "l/short", ttl=3, name="short")
    w = acquire(c, 202, "l/short", session=long["session"], wait=True)
    got = c.expect(
        200, "GET", f"lock/wait?session={w['session']}&timeout_ms=30000")
    same([x["granted"] for x in got["locks"]], [True])
    c.expect(410, "POST", "lock/renew", {"session": short["session"]})
    c.expect(200, "POST", "lock/release", {"session": long["session"]})


def refused(c):
    for body in ({}, {"key": ""}, {"key": "a//b"}, {"key": "x", "ttl": 1000},
                 {"key": "x", "ttl": "y"}, {"key": "x", "session": "-1"},
                 {"key": "x", "name": "n" * 65}):
        got = c.expect(400, "POST", "lock/acquire", body)
        if "code" not in got:
            sys.exit(f"{body}: {got}")
    c.expect(404, "GET", "get?key=x")
    c.expect(400, "POST", "lock/renew", {})
    c.expect(400, "POST", "lock/release", {"key": "x"})
    c.expect(410, "POST", "lock/renew", {"session": "12345"})
    c.expect(404, "GET", "lock?key=x")
    c.expect(200, "POST", "fs/mkdir?path=l/dir")
    c.expect(409, "POST", "lock/acquire", {"key": "l/dir"}, has="TALLY_EISDIR")
    s = c.expect(200, "POST", "lock/open", {})["session"]
    c.expect(200, "POST", "admin/tenant/create", {"tenant": "other"})
    c.expect(410, "POST", "lock/renew", {"session": s}, X_Tally_Tenant="other")
    c.expect(400, "POST", f"fs/lock?session={s}")
    c.expect(404, "POST", f"fs/lock?session={s}&ino=4000000")
    c.expect(405, "PUT", "lock/renew")
    c.expect(200, "POST", "lock/release", {"session": s})


def ranges(c):
    ino = c.expect(200, "POST", "fs/write?path=l/r&excl=1")["ino"]
    a = c.expect(200, "POST", "lock/open", {})["session"]
    b = c.expect(200, "POST", "lock/open", {})["session"]
    lock = f"fs/lock?ino={ino}&posix=1&session="
    c.expect(200, "POST", f"{lock}{a}&owner=7&start=0&end=99&pid=42")
    c.expect(409, "POST", f"{lock}{b}&start=99&end=99&shared=1",
             has="TALLY_ELOCKED")
    got = c.expect(200, "GET", f"{lock}{b}&start=50&end=150")["locks"]
    same([(x["start"], x["end"], x["pid"], x["owner"]) for x in got],
         [("0", "99", 42, "7")])
    same(c.expect(200, "GET", f"{lock}{b}&start=100&end=150"), {"locks": []})
    c.expect(200, "DELETE", f"{lock}{a}&owner=7&start=10&end=19")
    c.expect(200, "POST", f"{lock}{b}&start=10&end=19")
    c.expect(202, "POST", f"{lock}{b}&start=0&end=19&wait=5")
    # A request can be cancelled before or after it arrives.
    c.expect(200, "DELETE", f"{lock}{b}&wait=6", Idempotency_Key="late")
    c.expect(400, "POST", f"{lock}{b}&start=30&end=39&wait=6",
             Idempotency_Key="late")
    c.expect(202, "POST", f"{lock}{b}&start=30&end=39&wait=7",
             Idempotency_Key="early")
    c.expect(400, "DELETE", f"{lock}{b}&wait=7", Idempotency_Key="early")
    c.expect(200, "DELETE", f"{lock}{b}&wait=7")
    got = c.expect(200, "GET", "lock?key=l/r")["locks"]
    same([(x["start"], x["granted"]) for x in got if x["session"] == b],
         [("10", True), ("0", False)])
    for s in (a, b):
        c.expect(200, "POST", "lock/release", {"session": s})
    same(c.expect(200, "GET", "lock?key=l/r")["locks"], [])


def main(path):
    c = Client(path)
    one_holder(c)
    waiting(c, path)
    leases(c)
    refused(c)
    ranges(c)
    got = c.expect(200, "GET", "/metrics")
    for name in ("tally_leases_expired_total 1\n", "tally_lock_polls 0\n"):
        if name not in got:
            sys.exit(f"no {name} in /metrics")


main(sys.argv[1])
