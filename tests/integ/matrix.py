# SPDX-License-Identifier: Apache-2.0
# matrix.py SOCKET PUBLIC PRIVATE KEYS: every row of daemon/handlers/routes.c is asked
# by who may not, with what it must not take, and by both doors. KEYS is JSON:
# readonly, readwrite, admin, and other, which is of another tenant.
import http.client
import json
import os
import re
import socket
import sys

sock, public, private, keys = sys.argv[1:]
keys = json.loads(keys)
source = os.path.join(os.environ["top_srcdir"], "daemon/handlers/routes.c")
rows = re.findall(r'\{(V1 )?"([^"]*)",\s*(API_[A-Z_| \s]*?),\s*API_([A-Z]*),'
                  r'\s*API_C_([A-Z]*)', open(source).read())
METHODS = ["GET", "POST", "PUT", "DELETE"]
failures = 0


class Unix(http.client.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(30)
        self.sock.connect(sock)


def ask(door, method, path, key=None, body=None, **headers):
    """Status, headers, body; None: the connection ended with the answer."""
    c = Unix("tally") if door == sock else \
        http.client.HTTPConnection(door, timeout=30)
    if key:
        headers["Authorization"] = "Bearer " + key
    try:
        c.request(method, path, body=body, headers=headers)
    except (BrokenPipeError, ConnectionResetError):
        pass  # it has said no already
    r = c.getresponse()
    got = r.status, dict(r.headers), b"" if is_stream(r) else r.read()
    c.close()
    return got


def is_stream(r):
    return r.headers.get("Transfer-Encoding") == "chunked"


def expect(what, got, want, has=b""):
    global failures
    if got[0] not in want or has not in got[2]:
        failures += 1
        print(f"{what}: {got[0]} {got[2][:200]}, not {want}", file=sys.stderr)


def check(path, method, right):
    name = f"{method} {path}"
    if right == "FREE":
        expect(name, ask(public, method, path), [200, 503])
        return
    expect(name + " without a key", ask(public, method, path), [401],
           b"TALLY_EAUTH")
    for bad in ("none", "tally_" + "A" * 43, keys["readonly"][:-3] + "AAA"):
        expect(name + " with a bad key", ask(public, method, path, bad), [401],
               b"TALLY_EAUTH")
    if right != "READ":
        expect(name + " with a reader's key",
               ask(private, method, path, keys["readonly"]), [403],
               b"TALLY_EPERM")
    if right == "ADMIN":
        expect(name + " with a writer's key",
               ask(private, method, path, keys["readwrite"]), [403])
        expect(name + " by the public door",
               ask(public, method, path, keys["admin"]), [403])
    key = keys["admin" if right == "ADMIN" else "readwrite"]
    expect(name + " of another tenant",
           ask(private, method, path, keys["other"],
               **{"X-Tally-Tenant": "default"}), [403], b"TALLY_EPERM")
    if method == "GET":
        return
    expect(name + " with 10 MB by nobody",
           ask(public, method, path, None, b"x" * 10000000), [401, 413])
    if path.endswith(("blob/set", "blob/chunk")):
        return  # these take as much
    expect(name + " with 10 MB",
           ask(private, method, path, key, b"x" * 10000000), [413],
           b"TALLY_ETOOBIG")


def check_json(path, method):
    """What takes JSON says so of what is none."""
    for bad in (b"{", b"[]", b"\xff", b'{"key":"\\u0000"}', b'{"key":{},"then":1}'):
        got = ask(sock, method, path, None, bad)
        expect(f"{method} {path} with {bad}", got, [400, 404])


def check_doors(path):
    """A question without parameters gets the same answer by both."""
    a = ask(sock, "GET", path)
    b = ask(private, "GET", path, keys["admin"])
    if a[0] != b[0] or a[1].get("Content-Type") != b[1].get("Content-Type"):
        expect(f"GET {path} by TCP", b, [a[0]])
    elif a[0] != 200:
        expect(f"GET {path} by TCP", b, [a[0]], a[2])


JSON = {"set", "setnx", "cas", "cad", "bump", "txn", "delete", "events",
        "lock/acquire", "lock/renew", "lock/release", "admin/api/create",
        "admin/api/delete", "admin/limits/set", "admin/config", "member",
        "alias/delete", "cache/set", "cache/cas", "cache/bump", "blob/delete"}
taken = {}
for v1, path, methods, right, _ in rows:
    path = ("/db/api/v1/" if v1 else "") + path
    path += "none" if path.endswith("/") else ""
    for m in re.findall(r"API_([A-Z]+)", methods):
        taken.setdefault(path, set()).add(m)
        check(path, m, right)
        if path.removeprefix("/db/api/v1/") in JSON and m == "POST":
            check_json(path, m)
        if m == "GET":
            check_doors(path)
for path, methods in taken.items():
    for m in set(METHODS) - methods:
        got = ask(sock, m, path)
        expect(f"{m} {path}", got, [405], b"TALLY_EMETHOD")
        allow = set(got[1].get("Allow", "").split(", ")) - {"HEAD"}
        if allow != methods:
            expect(f"{m} {path}: Allow {allow}", got, [])
print(f"{len(taken)} routes, {failures} failures")
sys.exit(failures > 0 or len(taken) < 50)
