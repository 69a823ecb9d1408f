# SPDX-License-Identifier: Apache-2.0
# matrix.py SOCKET PUBLIC PRIVATE KEYS: check authorization and validation on
# every route of the operation table. KEYS is a JSON object with the API keys
# "readonly", "readwrite", "admin", and "other", which belongs to another tenant.
import http.client
import itertools
import json
import os
import socket
import subprocess
import sys

sock, public, private, keys = sys.argv[1:]
keys = json.loads(keys)
dump = os.path.join(os.environ["top_builddir"], "tests/lint/op_dump")
operations = json.loads(subprocess.check_output(dump))
METHODS = ["GET", "POST", "PUT", "DELETE"]
failures = 0


class Unix(http.client.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(30)
        self.sock.connect(sock)


def ask(listener, method, path, key=None, body=None, **headers):
    """Return the status, headers and body. The body of a stream is empty."""
    c = Unix("tally") if listener == sock else \
        http.client.HTTPConnection(listener, timeout=30)
    if key:
        headers["Authorization"] = "Bearer " + key
    try:
        c.request(method, path, body=body, headers=headers)
    except (BrokenPipeError, ConnectionResetError):
        pass  # the daemon has already refused the request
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


def check(path, method, role):
    name = f"{method} {path}"
    if role == "none":
        expect(name, ask(public, method, path), [303] if path == "/" else [200, 503])
        return
    expect(name + " without a key", ask(public, method, path), [401],
           b"TALLY_EAUTH")
    for bad in ("none", "tally_" + "A" * 43, keys["readonly"][:-3] + "AAA"):
        expect(name + " with a bad key", ask(public, method, path, bad), [401],
               b"TALLY_EAUTH")
    if role != "readonly":
        expect(name + " with a reader's key",
               ask(private, method, path, keys["readonly"]), [403],
               b"TALLY_EPERM")
    if role == "admin":
        expect(name + " with a writer's key",
               ask(private, method, path, keys["readwrite"]), [403])
        expect(name + " on the public listener",
               ask(public, method, path, keys["admin"]), [403])
    key = keys["admin" if role == "admin" else "readwrite"]
    expect(name + " of another tenant",
           ask(private, method, path, keys["other"],
               **{"X-Tally-Tenant": "default"}), [403], b"TALLY_EPERM")
    if method == "GET":
        return
    expect(name + " with 10 MB and no key",
           ask(public, method, path, None, b"x" * 10000000), [401, 413])
    if path.endswith(("blob/set", "blob/chunk")):
        return  # these accept large bodies
    size = 40 if path.endswith(("v1/load", "v1/apply")) else 10  # a batch may have 16 MiB
    expect(f"{name} with {size} MB",
           ask(private, method, path, key, b"x" * size * 1000000), [413],
           b"TALLY_ETOOBIG")


def check_json(path, method):
    for bad in (b"{", b"[]", b"\xff", b"{} {}", b'{"key":"\\u0000"}',
                b'{"key":{},"then":1}'):
        expect(f"{method} {path} with {bad}", ask(sock, method, path, None, bad),
               [400])


def sample(arg):
    """Return a value of the right type, as text."""
    return arg["choices"].split("|")[0] or "1"


def check_arguments(op, path, method):
    """Unknown, repeated and conflicting arguments are rejected by name."""
    def rejects(name, query="", body=None, **headers):
        expect(f"{method} {path}{query} {body} {headers}",
               ask(sock, method, path + query, None, body, **headers), [400],
               name.encode())

    rejects("bogus", "?bogus=1")
    rejects("X-Tally-Bogus", **{"X-Tally-Bogus": "1"})
    if not op["raw_body"]:
        rejects("bogus", body='{"bogus":1}')
        check_json(path, method)
    scalars = [a for a in op["args"] + op["common"] if "args" not in a]
    for a in scalars:
        pair = f"{a['name']}={max(a['min'], 1) if a['min'] else sample(a)}"
        rejects(f'{a["name"]}\\" is given more than once', f"?{pair}&{pair}")
        if not op["raw_body"]:
            rejects(a["name"], "?" + pair, json.dumps({a["name"]: "1"}))
    required = [a for a in op["args"] if a["required"] and not a["group"]
                and "{%s}" % a["name"] not in op["routes"][0]]
    for a, b in itertools.combinations(op["args"], 2):
        if a["group"] and a["group"] == b["group"]:
            pairs = (f"{x['name']}={sample(x)}" for x in required + [a, b]
                     if "args" not in x)
            rejects("conflict", "?" + "&".join(pairs))
    for a in op["args"]:
        if "args" in a:
            nested = {"bogus": 1} if a["type"] == "object" else [{"bogus": 1}]
            rejects("bogus", body=json.dumps({a["name"]: nested}))
    for header, value, supported in (
            ("If-Match", '"1"', op["if_match"]),
            ("If-None-Match", "*", op["if_absent"]),
            ("If-None-Match", '"1"', op["if_changed"]),
            ("If-Unmodified-Since", "Thu, 01 Jan 1970 00:00:00 GMT", False),
            ("Range", "bytes=0-1", op["range"]),
            ("X-Tally-Tenant", "acme", op["tenant"])):
        if not supported:
            rejects(header, **{header: value})


def check_listeners(path):
    """A request without arguments has the same result on the socket and TCP."""
    a = ask(sock, "GET", path)
    b = ask(private, "GET", path, keys["admin"])
    if a[0] != b[0] or a[1].get("Content-Type") != b[1].get("Content-Type"):
        expect(f"GET {path} by TCP", b, [a[0]])
    elif a[0] != 200:
        expect(f"GET {path} by TCP", b, [a[0]], a[2])


taken = {}
for op in operations:
    for route, m in itertools.product(op["routes"], op["methods"]):
        path = route.replace("{id}", "none").replace("logs/{name}", "logs/server")
        path = path.replace("{file}", "app.js")
        taken.setdefault(path, set()).add(m)
        check(path, m, op["role"])
        if not op["for_tenants"]:
            expect(f"{m} {path} by another tenant's administrator",
                   ask(private, m, path, keys["other"]), [403], b"TALLY_EPERM")
        check_arguments(op, path, m)
        # A restore creates its tenant, and an empty commit does nothing.
        if op["tenant"] and op["role"] != "none" and not op["name"].startswith(("restore", "blob_commit")):
            expect(f"{m} {path} for an unknown tenant",
                   ask(sock, m, path, **{"X-Tally-Tenant": "misspelt"}), [400])
        if m == "GET":
            check_listeners(path)
for path, methods in taken.items():
    for m in set(METHODS) - methods:
        got = ask(sock, m, path)
        expect(f"{m} {path}", got, [405], b"TALLY_EMETHOD")
        allow = set(got[1].get("Allow", "").split(", ")) - {"HEAD"}
        if allow != methods:
            expect(f"{m} {path}: Allow {allow}", got, [])
print(f"{len(taken)} routes, {failures} failures")
sys.exit(failures > 0 or len(taken) < 50)
