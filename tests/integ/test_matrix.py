# SPDX-License-Identifier: Apache-2.0
"""Request every route of the operation table without an API key, with an invalid one, with
too small a role, for another tenant, and with invalid arguments, bodies and methods."""
import collections
import itertools
import json
import re
import shlex

import pytest
from tallytest import SOURCE, Client, Node, operations, run

OPERATIONS = operations()
METHODS = {"GET", "POST", "PUT", "DELETE"}
for_each_operation = pytest.mark.parametrize("op", OPERATIONS.values(), ids=list(OPERATIONS))
Reply = collections.namedtuple("Reply", "status headers body")


@pytest.fixture(scope="module")
def node(module_sandbox):
    """It has its addresses, and an API key for each role and for another tenant."""
    node = Node(module_sandbox).start("--listen-public", "127.0.0.1:0", "--listen-private",
                                      "127.0.0.1:0", "--listen-peer", "127.0.0.1:0")
    node.public, node.private = node.url("public"), node.url("private")
    node.tally("tenant", "create", "other")
    node.tally("set", "a", "1")
    node.keys = {role: node.create_key("--role", role)
                 for role in ("readonly", "readwrite", "admin")}
    node.keys["other"] = node.create_key("--role", "admin", "-t", "other")
    yield node
    assert node.tally("get", "a").out == "1"


def requests_of(op):
    for route, method in itertools.product(op["routes"], op["methods"]):
        path = route.replace("{id}", "none").replace("logs/{name}", "logs/server")
        yield path.replace("{file}", "app.js"), method


def ask(address, method, path, key=None, body=None, **headers):
    """Return a Reply. The body of a stream is empty."""
    with Client(address, key=key) as client:
        client.send(method, path, body, **headers)
        with client.connection.getresponse() as r:
            return Reply(r.status, r.headers, b"" if r.chunked else r.read())


def expect(what, reply, statuses, has=b""):
    assert reply.status in statuses and has in reply.body, what


def check_access(node, path, method, role):
    public, private, keys = node.public, node.private, node.keys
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


def check_json(node, path, method):
    for bad in (b"{", b"[]", b"\xff", b"{} {}", b'{"key":"\\u0000"}',
                b'{"key":{},"then":1}'):
        expect(f"{method} {path} with {bad}", ask(node.socket, method, path, None, bad),
               [400])


def sample(arg):
    """Return a value of the right type, as text."""
    return arg["choices"].split("|")[0] or "1"


def check_arguments(node, op, path, method):
    """Unknown, repeated and conflicting arguments are rejected by name."""
    def rejects(name, query="", body=None, **headers):
        expect(f"{method} {path}{query} {body} {headers}",
               ask(node.socket, method, path + query, None, body, **headers), [400],
               name.encode())

    rejects("bogus", "?bogus=1")
    rejects("X-Tally-Bogus", **{"X-Tally-Bogus": "1"})
    if not op["raw_body"]:
        rejects("bogus", body='{"bogus":1}')
        check_json(node, path, method)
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


@for_each_operation
def test_access_is_checked(node, op):
    for path, method in requests_of(op):
        check_access(node, path, method, op["role"])
        if not op["for_tenants"]:
            expect(f"{method} {path} by another tenant's administrator",
                   ask(node.private, method, path, node.keys["other"]), [403], b"TALLY_EPERM")
        # A restore creates its tenant, and retaining no chunks does nothing.
        if (op["tenant"] and op["role"] != "none"
            and not op["name"].startswith(("restore", "blob_commit", "blob_retain"))):
            expect(f"{method} {path} for an unknown tenant",
                   ask(node.socket, method, path, X_Tally_Tenant="misspelt"), [400])


@for_each_operation
def test_arguments_are_checked(node, op):
    for path, method in requests_of(op):
        check_arguments(node, op, path, method)


# Data, labels, and the cursor of a first page. None of them selects anything.
MAY_BE_EMPTY = {"value", "old_value", "new_value", "data", "target", "records", "have", "hashes",
                "extents", "after", "cursor", "command", "user", "name", "label", "warning",
                "version", "candidate", "error", "file"}


@for_each_operation
def test_an_empty_argument_is_refused(node, op):
    path, method = next(requests_of(op))
    given = [a for a in op["args"] if "{%s}" % a["name"] not in op["routes"][0] and "args" not in a]
    for a in given + op["common"]:
        if a["empty_ok"]:
            assert a["name"] in MAY_BE_EMPTY
            continue
        groups = {b["group"] or b["name"]: b for b in given if b["required"]}
        groups.pop(a["group"] or a["name"], None)
        query = "".join(f"&{b['name']}={sample(b)}" for b in groups.values())
        expect(f"{method} {path}?{a['name']}={query}",
               ask(node.socket, method, f"{path}?{a['name']}={query}", User_Agent="curl"), [400],
               f'\\"{a["name"]}\\"'.encode())


def test_an_api_key_is_not_widened_by_an_empty_limit(node):
    for limit in {"prefix": ""}, {"allow": ""}, {"allow": []}, {"owner": ""}, {"tenant": ""}:
        node.api.post("admin/api/create", {"key_name": "wide", **limit}, fails=400)


def test_the_root_has_an_explicit_name(node):
    with node.client(User_Agent="curl") as curl:
        assert curl.get("iterate/prefix")["data"] == ["a"]
        assert curl.post("fs/setattr?path=/&mtime_ns=5") == curl.get("fs/stat?path=/")
        # As a mount sends it, through a proxy that adds a User-Agent.
        cluster = curl.request("GET", "ping").headers["X-Tally-Cluster"]
        assert curl.get("fs/stat?path=", X_Tally_Cluster=cluster) == curl.get("fs/stat")


def test_an_empty_list_does_not_admit_every_client(sandbox, node):
    assert "0.0.0.0/0" in node.tally("config", "listen.allow", "", status=(1, 2)).err
    result = run("tallyd", "--check-config", "-D", sandbox.dir / "data",
                 env={"TALLY_LISTEN_ALLOW": ""}, status=2)
    assert "0.0.0.0/0" in result.err
    for value, status in ('""', 2), ("", 2), ("[]", 0):
        conf = sandbox.write("tally.yaml", f"listen:\n  allow: {value}\n")
        result = run("tallyd", "--check-config", "-D", sandbox.dir / "data", "-c", conf, status=status)
        assert not status or "write [] to admit all" in result.err


@pytest.mark.parametrize("start, status", [("", 0), ("\ufeff# a\n", 0), ("\ufeff", 1), (" export ", 1)])
def test_the_mirror_unit_refuses_a_line_that_systemd_skips(sandbox, start, status):
    unit = (SOURCE / "contrib/systemd/tally-mirror@.service.in").read_text()
    conf = sandbox.write("site.conf", f"{start}TALLY_TENANT=shop\nPREFIX=web\n".encode())
    command = re.search("^ExecStartPre=(.*)", unit, re.M)[1]
    run(*shlex.split(command.replace("/etc/tally/mirror/%i.conf", str(conf))), status=status)


def test_the_socket_and_tcp_give_the_same_results(node):
    for path in (p for op in OPERATIONS.values() for p, m in requests_of(op) if m == "GET"):
        a, b = ask(node.socket, "GET", path), ask(node.private, "GET", path, node.keys["admin"])
        assert a.status == b.status and (a.status == 200 or a.body in b.body), path
        assert a.headers["Content-Type"] == b.headers["Content-Type"], path


def test_other_methods_are_refused(node):
    taken = collections.defaultdict(set)
    for op in OPERATIONS.values():
        for path, method in requests_of(op):
            taken[path].add(method)
    assert len(taken) >= 50
    for path, methods in taken.items():
        for method in METHODS - methods:
            response = node.api.expect(405, method, path, has="TALLY_EMETHOD")
            assert set(response.headers["Allow"].split(", ")) - {"HEAD"} == methods, response
