# SPDX-License-Identifier: Apache-2.0
"""doc/openapi.json is valid OpenAPI, and describes the real requests and responses of every
operation. A response may not have members that the document omits.

An operation is called with the SAMPLES of its required arguments. If it needs other
arguments, or a particular state, call it from one of the scenarios."""
import json
import urllib.parse
from pathlib import Path

import pytest
from tallytest import RAW, Cluster, wait_for
from tallytest.openapi import NDJSON, document, operations, problems, resolve, strict

OFFICIAL = Path("/usr/share/openapi-specification/schemas/v3.0/schema.yaml")
SAMPLES = {"key": "sample", "path": "sample", "value": "1", "service": "s3",
           "ops_per_sec": 100000, "level": "info"}


def test_the_document_follows_the_official_schema():
    if not OFFICIAL.exists():
        pytest.skip("openapi-specification is not installed")
    official = pytest.importorskip("yaml").safe_load(OFFICIAL.read_text())
    assert problems(document, official) == []
    assert problems({**document, "paths": {"/": {"get": {}}}}, official)


def test_the_document_follows_rules_that_the_schema_cannot_express():
    assert len(operations) == sum(map(len, document["paths"].values())), "duplicate operationId"
    for name, (route, _, op) in operations.items():
        parameters = [(p["in"], p["name"]) for p in map(resolve, op["parameters"])]
        assert len(parameters) == len(set(parameters)), f"{name}: duplicate parameter"
        assert route.count("{") == sum(where == "path" and "{%s}" % n in route
                                       for where, n in parameters), f"{name}: path parameters"
        for response in map(resolve, op["responses"].values()):
            for content in response.get("content", {}).values():
                strict(content["schema"])  # resolves all references


def test_wrong_responses_would_be_detected():
    schema = strict(operations["set"][2]["responses"]["2XX"]["content"]["application/json"]["schema"])
    assert not problems({"revision": 1, "version": 1}, schema)
    for wrong in ({"revision": "1", "version": 1}, {"revision": 1},
                  {"revision": 1, "version": 1, "x": 1}):
        assert problems(wrong, schema)


def large_numbers(value, name=None):
    """Yield the names of the members that a double would round."""
    if isinstance(value, (dict, list)):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from large_numbers(item, key)
    elif isinstance(value, int) and abs(value) > 2**53:
        yield name


class Caller:
    """Calls the operations of a node, and collects the differences from the document."""

    def __init__(self, node):
        self.node, self.failures, self.attempted = node, [], set()

    def validate(self, what, instance, schema):
        self.failures += (f"{what}: {text}" for text in problems(instance, strict(schema)))
        # Dumps and logs are also files, with formats of their own.
        if "/RECORD" not in str(schema) and not what.startswith("logs"):
            self.failures += (f"{what}: {name} exceeds 2^53" for name in large_numbers(instance))

    def encode(self, operation, body, args):
        """Put each argument where the document says. Return the target and body."""
        route, _, op = operations[operation]
        args, query = dict(args), {}
        for parameter in map(resolve, op["parameters"]):
            name = parameter["name"]
            if name not in args:
                continue
            value = args.pop(name)
            self.validate(f"{operation}, argument {name}", value, parameter["schema"])
            text = json.dumps(value) if isinstance(value, bool) else value
            if parameter["in"] == "path":
                route = route.replace("{%s}" % name, text)
            else:
                query[name] = text
        content = op.get("requestBody", {}).get("content", {})
        if "application/json" in content:
            self.validate(f"{operation}, request", args, content["application/json"]["schema"])
            body = json.dumps(args)
        else:
            assert not args, f"{operation} has no arguments {list(args)}"
        query = urllib.parse.urlencode(query)
        return route + "?" * bool(query) + query, body

    def exchange(self, method, target, data, headers, lines):
        """Return the status, type and body, or None if the request was not applied."""
        with self.node.client() as client:
            client.send(method.upper(), target, data, **headers)
            with client.connection.getresponse() as r:
                if r.status == 503:
                    return None
                self.failures += (f"{target}: header {name} is not declared" for name in r.headers
                                  if name.startswith("X-Tally-") and
                                  name not in document["components"]["headers"])
                data = b"".join(r.readline() for _ in range(lines)) if lines else r.read()
                return r.status, r.headers.get("Content-Type", "").split(";")[0], data

    def __call__(self, operation, /, body=None, *, fails=False, lines=None, headers={}, **args):
        """Call an operation, validate its response, and return that. Of an endless
        stream, read only some lines."""
        _, method, op = operations[operation]
        if not fails:
            self.attempted.add(operation)
        request = self.encode(operation, body, args)
        headers = {"Content-Type": RAW, **headers} if body is not None else headers
        status, kind, data = wait_for(lambda: self.exchange(method, *request, headers, lines),
                                      operation)
        if (status >= 300) != fails:
            self.failures.append(f"{operation}: status {status}: {data[:300]}")
        described = resolve(op["responses"]["2XX" if status < 300 else "default"])
        if not data and "content" not in described:
            return None
        if kind not in described.get("content", {}):
            self.failures.append(f"{operation}: the content type {kind} is not documented")
        schema = described.get("content", {}).get(kind, {"schema": {}})["schema"]
        if kind not in ("application/json", NDJSON):
            return data
        values = [json.loads(text) for text in (data.splitlines() if kind == NDJSON else [data])]
        for value in values:
            self.validate(operation, value, schema)
        return values if kind == NDJSON else values[0]


# --- scenarios

def values(call):
    for space in "", "cache_":
        call(space + "set", key="sample", value="1")
        call(space + "set", key_base64="/w==", value_base64="/w==", ttl=600)
        call(space + "setnx", key="v", value="1")
        call(space + "setnx", key="v", value="1", fails=True)
        call(space + "cas", key="v", old_value="1", new_value="2")
        call(space + "bump", key="v", value=1)
        call(space + "iterate")
        call(space + "iterate", values=True)
        call(space + "cad", key="v", old_value="3")
        call(space + "get", key="v", fails=True)
        call(space + "delete", key="v")
    call("txn", compare=[{"key": "sample", "value": "1"}], then=[
        {"op": "get", "key": "sample"}, {"op": "set", "key": "t", "value": "1"},
        {"op": "bump", "key": "t", "value": "1"}, {"op": "get", "key_base64": "/w=="},
        {"op": "get", "key": "none"}, {"op": "delete", "key": "t"}])


def files(call):
    call("fs_mkdir", path="d")
    call("fs_write", b"text", path="d/f")
    call("fs_truncate", path="d/f", size=2)
    call("fs_setattr", path="d/f", atime_ns=1, ttl=600)
    call("fs_ttl", path="d/f", duration="10m")
    call("fs_symlink", b"f", path="d/l")
    call("fs_mknod", path="d/p", type="fifo")
    call("fs_xattr_set", b"1", path="d/f", name="user.a")
    call("fs_xattr_get", path="d/f")
    call("fs_xattr_delete", path="d/f", name="user.a")
    call("fs_read", path="d/f")
    call("fs_list", path="d", values_max=100)
    call("fs_list")
    call("fs_rename", **{"from": "d/f", "to": "f"})
    call("fs_link", **{"from": "f", "to": "d/h"})
    for name in "d/h", "d/l", "d/p":
        call("fs_unlink", path=name)
    call("fs_rmdir", path="d")
    revision = call("set", key="last", value="")["revision"]
    call("watch", lines=15, progress=100, **{"from": 1})
    with call.node.api.stream("watch?feed=7"):
        call("watch_progress", feed=7)
    wait_for(lambda: call("archive_status")["archived_revision"] >= revision)
    call("history", key="sample", patch=True)
    call("history", key="sample", patch=True, all=True)
    call("diff", **{"from": "0"})


def locks(call):
    session = call("lock_open", name="holder", ttl=300)["session"]
    call("lock_acquire", key="lock", session=session)
    waiter = call("lock_acquire", key="lock", wait=True, ttl=300)["session"]
    call("lock_renew", session=session)
    call("lock_wait", session=waiter, timeout_ms=1)
    call("lock_show", key="lock")
    place = {"path": "sample", "posix": True, "start": 1, "end": 5}
    call("fs_lock", session=session, **place)
    call("fs_lock_test", session=waiter, **place)
    call("lock_list")
    call("fs_unlock", session=session, **place)
    call("lock_revoke", key="lock", session=session)
    call("lock_list")
    call("lock_release", session=session)


def blobs(call):
    call("blob_set", b"contents", key="sample")
    digest = call("blob_chunk_set", b"chunk")["hash"]
    call("blob_chunk_get", hash=digest)
    call("blob_patch", b"\5\0\0\0\1\0\0\0s", hash=digest, size=6)
    call("blob_retain", bytes.fromhex(digest))
    call("blob_commit", bytes.fromhex(digest), key="b", size=5)
    call("blob_iterate")
    call("blob_iterate", values=True)
    call("blob_delete", key="b")
    call("dump")
    call("dump_missing", prefix="", outline=True)
    mirror = {"prefix": "app", "host": "h", "directory": "/d", "candidate": "1" * 16, "limit": 1}
    call("rollout_report", state="waiting", **mirror)
    call("rollout_report", state="failed", version="2" * 16, error="failed", **mirror)
    call("rollout", prefix="app")
    call("rollout_control", verb="resume", prefix="app")
    call("load", b'{"key":"loaded","value":"1"}\n')
    base = call("dump", prefix="tree/", only="keys", base=True)
    call("apply", b'{"key":"tree/a","value":"1"}\n', prefix="tree/", expect=base[-1]["value"])


def events(call):
    call("publish", topic="topic", data={"a": [1]})
    call("publish", topic="topic", data="text")
    call("events")
    call("events", topic="topic")
    call("subscribe", topic="topic", lines=3, progress=100, **{"from": 0})
    call("fs_topic", path="topic")
    call("topic_delete", topic="topic")


def backups(call):
    first = call("backup_new", label="first")["id"]
    call("set", key="changed", value="1")
    second = call("backup_new", incremental=True)["id"]
    call("backup_list")
    call("backup_survey")
    for name in "show", "status", "verify", "verify_status":
        call("backup_" + name, id=second)
    archive = call("backup_data", id=first)
    call("backup_diff", old=first, new=second)
    call("backup_drill", id=first, wait=True)
    call("restore_upload", archive, upload="upload", offset=0)
    call("revert", path="changed", force=True)
    call("restore", dry_run=True, **{"from": first})
    call("restore", yes=True, prefix="changed", **{"from": first})
    call("backup_delete", id=second)
    third = call("backup_new", **{"async": True})["id"]
    wait_for(lambda: call("backup_status", id=third)["state"] != "running")


def accounts(call):
    call("tenant_create", tenant="acme")
    call("tenant_list")
    key = call("key_create", key_name="k", tenant="acme", allow=["10.0.0.0/8", "127.0.0.1"],
               ttl=600)
    plain = call("key_create", key_name="plain", tenant="acme")
    as_key = {"Authorization": "Bearer " + plain["key"]}
    alias = call("alias_create", headers=as_key)["alias"]
    for name in "alias_list", "status", "ping", "limits":
        call(name, headers=as_key)
    call("credential", headers={**as_key, "X-Tally-Caller": "1000:1000"})
    call("limits_set", tenant="acme", limits={"entries": 100})
    call("limits_get", tenant="acme")
    call("key_show", api_key=plain["key"])
    call("alias_revoke", alias=alias, headers=as_key)
    for name in "disable", "enable", "revoke":
        call("key_" + name, key=key["id"])
    call("key_list")
    call("key_list", state="revoked")
    call("tenant_clear", tenant="acme")
    call("tenant_delete", tenant="acme")
    call("tenant_delete", tenant="acme", yes=True)


def maintenance(call):
    call("log_truncate", force=True)
    call("config_set", name="log.level", value="info")
    call("status")
    call("dashboard")
    call("dashboard", format="json", activity=True, history=300)
    call("history_exclude", path="busy")
    call("history_status")
    call("history_include", path="busy")
    call("history_purge", path="busy", yes=True)
    call("history_limits", age="8d")
    call("blob_lost")
    for name in "scrub", "compact":
        call(name, wait=True)
    idle = call.node.client()
    idle.get("ping")
    known = call("debug_connections")["connections"]
    call("disconnect", connection=[c["id"] for c in known if c["state"] == "idle"][-1])


def membership(call):
    members = call("cluster")["members"]
    other = [m for m in members if m["name"] != call.node.name and m["state"] != "leader"][0]
    call("upgrade_finalize")
    call("member_expect", voters=3)
    call("member", verb="demote", id=other["id"])
    call("join", followerId="7", followerAddr="127.0.0.1:1")
    call("leader_transfer", transfer="0")


def last(call):
    for name in LAST:
        call_with_samples(call, name)


LAST = ["drain", "undrain", "shutdown"]


# --- operations without a scenario

def required_arguments(op):
    yield from ((p["name"], p["schema"])
                for p in map(resolve, op["parameters"]) if p.get("required"))
    content = op.get("requestBody", {}).get("content", {})
    schema = content.get("application/json", {}).get("schema", {})
    for name in schema.get("required", []) + [
            choice["oneOf"][0]["required"][0] for choice in schema.get("allOf", [])]:
        yield name, schema["properties"][name]


def call_with_samples(call, operation):
    op = operations[operation][2]
    args = {name: schema["enum"][0] if "enum" in schema else SAMPLES.get(name, "sample")
            for name, schema in required_arguments(op)}
    args.update({p["name"]: "sample" for p in op["parameters"] if p.get("name") in ("key", "path")})
    call(operation, **args)


def remaining(call):
    """Other routes and methods of an operation have a number in their ID."""
    for name in operations:
        if name not in call.attempted and name not in LAST and not name.rpartition("_")[2].isdigit():
            call_with_samples(call, name)


def test_every_operation_behaves_as_described(sandbox):
    """After a failure, correct the operation's .result (see contrib/dev/api_results.py)."""
    nodes = Cluster(sandbox, 3, "--listen-private", "127.0.0.1:0", symmetric=True,
                    config={"archive": {"dir": sandbox.dir / "archive"}})
    call = Caller(nodes.name_members().keep_leader().start()[1])
    try:
        for scenario in (values, files, locks, blobs, events, backups, accounts, maintenance,
                         membership, remaining, last):
            scenario(call)
    finally:
        print(*dict.fromkeys(call.failures), sep="\n")
    assert not call.failures
