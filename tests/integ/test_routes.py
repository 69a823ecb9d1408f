# SPDX-License-Identifier: Apache-2.0
"""The routes for values, transactions, files and the node respond as doc/API.md specifies."""
import base64
import re

import pytest
from tallytest import RAW

VALUE_MAX = 1020 << 10


def value(api, key):
    return api.get(f"get?key={key}")["data"]


def test_a_value_has_a_version_and_a_revision(api):
    r = api.expect(200, "POST", "set", {"key": "v/a", "value": "1"})
    tag = f'"{r.json["revision"]}"'
    assert (r.json["version"], r.headers["X-Tally-Version"], r.headers["ETag"]) == (1, "1", tag)
    r = api.expect(200, "GET", "get?key=v/a")
    assert (r.json["data"], r.headers["ETag"]) == ("1", tag)


def test_binary_keys_and_values(api):
    api.expect(200, "PUT", "set?key=v/raw", b"\0\xff", Content_Type=RAW)
    assert api.expect(200, "GET", "get?key=v/raw", Accept=RAW).body == b"\0\xff"
    assert api.get("get?key=v/raw") == {"data_base64": "AP8="}
    api.post("set", {
        "key_base64": base64.b64encode(b"v/k\xff").decode(),
        "value_base64": "AAE="})
    assert api.expect(200, "GET", "get?key=v/k%FF", Accept=RAW).body == b"\0\1"


def test_delete_is_idempotent(api):
    api.post("set", {"key": "v/a", "value": "1"})
    api.post("delete", {"key": "v/a"})
    api.expect(200, "DELETE", "delete?key=v/a")
    api.expect(404, "GET", "get?key=v/a", has="TALLY_ENOTFOUND")


def test_setnx_does_not_replace(api):
    api.post("setnx", {"key": "v/nx", "value": "1"})
    api.expect(409, "POST", "setnx", {"key": "v/nx", "value": "2"}, has="TALLY_EEXIST")
    assert value(api, "v/nx") == "1"


INVALID_BODIES = {
    "unfinished": b"{",
    "array": b"[]",
    "empty": b"",
    "trailing_text": b"{} x",
    "no_value": b'{"key":"b/x"}',
    "no_key": b'{"value":"x"}',
    "number": b'{"key":"b/x","value":1}',
    "nul": b'{"key":"b/x","value":"\\u0000"}',
    "not_utf8": b'{"key":"b/x","value":"\xff"}',
    "not_base64": b'{"key":"b/x","value_base64":"*"}',
    "negative_ttl": b'{"key":"b/x","value":"x","ttl":-1}',
    "absolute": b'{"key":"/b","value":"x"}',
    "empty_name": b'{"key":"b//x","value":"x"}',
    "parent": b'{"key":"b/../x","value":"x"}',
}


@pytest.mark.parametrize("case", INVALID_BODIES)
def test_an_invalid_body_is_refused(api, case):
    api.expect(400, "POST", "set", INVALID_BODIES[case], has="TALLY_EINVAL")


def test_invalid_arguments_are_refused(api):
    long = "n" * 256
    api.expect(400, "POST", "set", {"key": long, "value": ""}, has="TALLY_ENAMETOOLONG")
    api.expect(400, "POST", "set", {"key": "n/" * 300 + "x", "value": ""}, has="TALLY_ENAMETOOLONG")
    api.expect(400, "GET", f"get?key={long}", has="TALLY_ENAMETOOLONG")
    api.expect(400, "GET", "get", has="key")
    api.expect(400, "GET", "get?key=b/value&consistency=odd")


def test_a_value_is_not_a_directory(api):
    api.post("set", {"key": "b/value", "value": "x"})
    api.expect(409, "POST", "set", {"key": "b/value/x", "value": ""}, has="TALLY_ENOTDIR")
    api.expect(409, "POST", "set", {"key": "b", "value": ""}, has="TALLY_EISDIR")
    api.expect(409, "DELETE", "delete?key=b", has="TALLY_EISDIR")
    api.expect(409, "GET", "get?key=b", has="TALLY_EISDIR")


def test_a_value_has_at_most_one_mib(api):
    api.post("set?key=b/most", b"x" * VALUE_MAX, Content_Type=RAW)
    api.expect(413, "POST", "set?key=b/more", b"x" * (VALUE_MAX + 1), has="TALLY_ETOOBIG",
               Content_Type=RAW)
    api.expect(413, "POST", "set", {"key": "b/more", "value": "x" * (VALUE_MAX + 1)}, has="TALLY_ETOOBIG")
    api.expect(404, "GET", "get?key=b/more")


@pytest.mark.parametrize("target, allow", [
    ("get?key=x", "GET, HEAD"), ("set", "POST, PUT"), ("delete", "POST, DELETE"), ("cas", "POST"),
    ("backups", "GET, HEAD, POST"), ("/metrics", "GET, HEAD"),
], ids=["get", "set", "delete", "cas", "backups", "metrics"])
def test_a_wrong_method_lists_the_right_ones(shared_node, target, allow):
    wrong = "PUT" if "PUT" not in allow else "GET"
    assert shared_node.api.expect(405, wrong, target, has="TALLY_EMETHOD").headers["Allow"] == allow


def test_paths_without_an_operation(shared_node):
    api = shared_node.api
    api.expect(404, "GET", "no/such", has="TALLY_ENOTFOUND")
    api.expect(303, "GET", "/", has="/ui/")


def test_compare_and_swap_or_delete(api):
    r = api.post("set", {"key": "c/a", "value": "1"})
    api.expect(409, "POST", "cas", {"key": "c/a", "old_value": "2", "new_value": "3"},
               has="TALLY_ECOMPARE")
    api.post("cas", {"key": "c/a", "old_value": "1", "new_value": "2"})
    api.expect(409, "POST", "cas", {"key": "c/a", "revision": r["revision"], "new_value": "3"})
    assert value(api, "c/a") == "2"
    api.expect(412, "POST", "cas", {"key": "c/no", "old_value": "", "new_value": "3"},
               has="TALLY_ENOKEY")
    api.expect(412, "POST", "cad", {"key": "c/no", "old_value": ""}, has="TALLY_ENOKEY")
    api.expect(409, "POST", "cad", {"key": "c/a", "old_value": "1"}, has="TALLY_ECOMPARE")
    api.post("cad", {"key": "c/a", "old_value": "2"})
    api.expect(400, "POST", "cas", {"key": "c/a", "new_value": ""})


def test_a_counter_stops_at_zero(api):
    for by, want in (("5", "5"), ("+2", "7"), (-3, "4"), ("-9", "0")):
        r = api.post("bump", {"key": "c/n", "value": by})
        assert r["data"] == want
    api.post("set", {"key": "c/text", "value": "x"})
    api.expect(400, "POST", "bump", {"key": "c/text", "value": "1"}, has="TALLY_ENOTINT")
    api.expect(400, "POST", "bump", {"key": "c/n", "value": "1x"})


def test_conditional_headers(api):
    r = api.post("set", {"key": "if/a", "value": "1"})
    tag = f'"{r["revision"]}"'
    api.expect(304, "GET", "get?key=if/a", If_None_Match=tag)
    api.expect(304, "GET", "fs/read?path=if/a", If_None_Match=tag)
    api.get("get?key=if/a", If_None_Match='"1"')
    api.post("set", {"key": "if/a", "value": "2"}, If_Match=tag)
    api.expect(412, "POST", "set", {"key": "if/a", "value": "3"}, If_Match=tag,
               has="TALLY_EPRECOND")
    api.expect(412, "POST", "delete", {"key": "if/a"}, If_Match=tag)
    api.expect(409, "POST", "set", {"key": "if/a", "value": "3"}, If_None_Match="*",
               has="TALLY_EEXIST")
    assert value(api, "if/a") == "2"
    api.post("set", {"key": "if/b", "value": "1"}, If_None_Match="*")


def test_a_repeated_request_is_applied_once(api):
    bump = {"key": "idem/n", "value": "1"}
    first = api.post("bump", bump, Idempotency_Key="k1")
    assert api.post("bump", bump, Idempotency_Key="k1") == first
    api.expect(400, "POST", "bump", {"key": "idem/n", "value": "2"}, Idempotency_Key="k1",
               has="TALLY_EINVAL")
    assert api.post("bump", {**bump, "id": "k2"})["data"] == "2"
    assert api.post("bump", {**bump, "id": "k2"})["data"] == "2"


def test_a_refusal_is_replayed(api):
    api.post("set", {"key": "idem/n", "value": "1"})
    api.expect(409, "POST", "setnx", {"key": "idem/n", "value": "x"}, Idempotency_Key="k3")
    api.post("delete", {"key": "idem/n"})
    api.expect(409, "POST", "setnx", {"key": "idem/n", "value": "x"}, Idempotency_Key="k3")


def test_idempotency_keys_are_scoped_to_the_tenant(shared_node, api):
    bump = {"key": "idem/n", "value": "1"}
    api.post("set", bump)
    assert api.post("bump", bump, Idempotency_Key="k1")["data"] == "2"
    shared_node.api.post("admin/tenant/create", {"tenant": "else"})
    with shared_node.remote_client("else") as other:
        assert other.post("bump", bump, Idempotency_Key="k1")["data"] == "1"
    api.expect(400, "POST", "bump", bump, Idempotency_Key="k" * 129)


def test_tenants_have_separate_keys(shared_node):
    api = shared_node.api
    for name in "one", "two":
        api.post("admin/tenant/create", {"tenant": name})
    one = {"X_Tally_Tenant": "one"}
    api.post("set", {"key": "t", "value": "1"}, **one)
    api.expect(404, "GET", "get?key=t")
    api.expect(404, "GET", "get?key=t", X_Tally_Tenant="two")
    assert api.get("iterate/prefix?prefix=", **one)["data"] == ["t"]
    api.expect(400, "GET", "get?key=t", X_Tally_Tenant="a/b")
    api.expect(400, "GET", "get?key=t", X_Tally_Tenant="a" * 300)


def test_quotas_limit_growth(shared_node):
    api = shared_node.api
    api.post("admin/tenant/create", {"tenant": "q"})
    q = {"X_Tally_Tenant": "q"}
    api.post("admin/limits/set", {"tenant": "q", "limits": {"entries": 2, "bytes_on_disk": 2000}})
    api.post("set", {"key": "1", "value": "x"}, **q)
    api.post("set", {"key": "2", "value": "x"}, **q)
    r = api.expect(400, "POST", "set", {"key": "3", "value": "x"}, **q, has="TALLY_EQUOTA")
    assert r.headers["X-Current-Entries-Usage"] == "2"
    assert r.headers["X-Entries-Limit"] == "2"
    r = api.expect(400, "POST", "set", {"key": "1", "value": "x" * 3000}, **q, has="TALLY_EQUOTA")
    assert r.headers["X-Disk-Usage-Limit"] == "2000"
    assert 0 < int(r.headers["X-Current-Disk-Usage"]) < 2000
    api.post("set", {"key": "1", "value": "y"}, **q)
    api.expect(200, "DELETE", "delete?key=2", **q)
    api.post("set", {"key": "3", "value": "x"}, **q)
    r = api.get("limits", **q)
    assert r["usage"]["entries"] == 2
    assert {k: v for k, v in r["max_limits"].items() if v} == {
        "bytes_on_disk": 2000, "entries": 2, "churn_bytes": 4000 + (16 << 20)}


def test_listings_have_pages(api):
    for i in range(25):
        api.post("set", {"key": f"it/{i:02}", "value": str(i)})
    keys = [f"it/{i:02}" for i in range(25)]

    def get(query):
        return api.get("iterate/prefix?prefix=" + query)

    assert get("it/") == {"data": keys}
    assert get("it/*") == {"data": keys}
    assert get("it/1")["data"] == keys[10:20]
    assert get("it/&limit=10") == {"data": keys[:10], "more": True}
    assert get("it/&limit=10&offset=20") == {"data": keys[20:]}
    assert get("it/&limit=10&after=it/09") == {"data": keys[10:20], "more": True}
    first = get("it/&limit=1&values=1")["data"][0]
    assert (first["key"], first["value"]) == ("it/00", "0")
    api.expect(200, "PUT", "set?key=odd/%FF", b"", Content_Type=RAW)
    assert get("odd/") == {"data": [{"base64": "b2RkL/8="}]}


def test_a_transaction_returns_its_results(api):
    api.post("set", {"key": "tx/a", "value": "1"})
    r = api.post("txn", {
        "compare": [{"key": "tx/a", "value": "1"},
                    {"key": "tx/b", "exists": False}],
        "then": [{"op": "set", "key": "tx/b", "value": "2"},
                 {"op": "bump", "key": "tx/n", "value": "3"},
                 {"op": "get", "key": "tx/a"},
                 {"op": "delete", "key": "tx/a"}]})
    assert (r["succeeded"], r["results"][1]["data"], r["results"][2]["data"]) == (True, "3", "1")
    api.expect(404, "GET", "get?key=tx/a")


def test_a_failed_comparison_selects_else(api):
    api.post("set", {"key": "tx/b", "value": "2"})
    api.expect(409, "POST", "txn", {
        "compare": [{"key": "tx/b", "value": "x"}], "then": []}, has="TALLY_ECOMPARE")
    r = api.post("/v1/atomic", {
        "compare": [{"key": "tx/b", "version": 9}], "then": [],
        "else": [{"op": "set", "key": "tx/else", "value": "1"}]})
    assert r["succeeded"] is False
    assert value(api, "tx/else") == "1"


def test_a_transaction_is_atomic(api):
    api.post("set", {"key": "tx/b", "value": "2"})
    api.expect(409, "POST", "txn", {
        "then": [{"op": "set", "key": "tx/half", "value": "1"},
                 {"op": "setnx", "key": "tx/b", "value": "1"}]}, has="TALLY_EEXIST")
    api.expect(404, "GET", "get?key=tx/half")


def test_an_invalid_transaction_is_refused(api):
    many = [{"op": "get", "key": "tx/b"}] * 129
    api.expect(400, "POST", "txn", {"then": many}, has="128")
    api.expect(400, "POST", "txn", {"then": [{"op": "odd", "key": "x"}]})
    api.expect(400, "POST", "txn", {"then": {}})


@pytest.fixture
def tree(api):
    """The file f/d/x and the link f/l to it."""
    api.post("fs/mkdir?path=f/d")
    api.post("fs/write?path=f/d/x", b"Jello")
    api.post("fs/symlink?path=f/l&target=d/x")


def test_files_are_written_and_read(api):
    assert api.post("fs/mkdir?path=f/d&perm=750")["mode"] == "0750"
    api.expect(409, "POST", "fs/mkdir?path=f/d", has="TALLY_EEXIST")
    a = api.post("fs/write?path=f/d/x&perm=600&uid=7&gid=8", b"hello")
    assert (a["type"], a["mode"], a["uid"], a["gid"], a["size"]) == ("file", "0600", 7, 8, 5)
    api.post("fs/write?path=f/d/x&mode=append", b" you")
    api.post("fs/write?path=f/d/x&mode=at&offset=0", b"J")
    assert value(api, "f/d/x") == "Jello you"
    api.post("fs/truncate?path=f/d/x&size=5")
    r = api.get("fs/read?path=f/d/x")
    assert (r["data"], r["attr"]["ino"]) == ("Jello", a["ino"])
    raw = api.expect(200, "GET", "fs/read?path=f/d/x", Accept=RAW).body
    assert (len(raw), raw[88:]) == (93, b"Jello")
    api.expect(404, "GET", f"fs/stat?path=f/d/x&ino={int(a['ino']) + 1}", has="TALLY_ESTALE")


def test_operations_check_the_type(api, tree):
    api.expect(409, "POST", "fs/rmdir?path=f/d", has="TALLY_ENOTEMPTY")
    api.expect(409, "POST", "fs/rmdir?path=f/d/x", has="TALLY_ENOTDIR")
    assert api.get("fs/read?path=f/l")["data"] == "d/x"
    api.expect(409, "GET", "get?key=f/l", has="TALLY_ENOTREG")


def test_directories_are_listed(api, tree):
    names = api.get("fs/list?path=f")["entries"]
    assert [(n["name"], n["type"]) for n in names] == [("d", "dir"), ("l", "symlink")]
    r = api.get("fs/list?path=f&limit=1")
    assert (len(r["entries"]), r["more"]) == (1, True)
    r = api.get("fs/list?path=f&limit=1&after=d")
    assert (r["entries"][0]["name"], r["more"]) == ("l", False)
    for most, data in (0, None), (2, None), (3, "d/x"):
        r = api.get(f"fs/list?path=f&values_max={most}")
        assert [e.get("data") for e in r["entries"]] == [None, data]


def test_a_listing_with_values_is_bounded(api):
    for name in "abc":  # API_LIST_BYTES
        api.post("set", {"key": "v/" + name, "value": name * 600000})
    r = api.get("fs/list?path=v&values_max=600000")
    assert ([e["data"][-1] for e in r["entries"]], r["more"]) == (["a", "b"], True)


def test_attributes_are_set(api, tree):
    assert api.post("fs/setattr?path=f/d/x&perm=644&uid=1&mtime_ns=5&size=2")["size"] == 2
    assert api.get("fs/stat?path=f/d/x")["mtime_ns"] == "5"
    api.expect(400, "POST", "fs/setattr?path=f/d/x")
    assert value(api, "f/d/x") == "Je"


def test_extended_attributes(api, tree):
    api.post("fs/xattr?path=f/d/x&name=user.a", b"v")
    assert api.expect(200, "GET", "fs/xattr?path=f/d/x&name=user.a").body == b"v"
    api.expect(409, "POST", "fs/xattr?path=f/d/x&name=user.a&create=1", b"w")
    api.expect(200, "DELETE", "fs/xattr?path=f/d/x&name=user.a")
    api.expect(404, "GET", "fs/xattr?path=f/d/x&name=user.a", has="TALLY_ENODATA")
    api.expect(400, "POST", "fs/xattr?path=f/d/x&name=trusted.a", b"v", has="TALLY_ENOTSUP")


def test_renaming_and_removing(api, tree):
    api.expect(409, "POST", "fs/rename?from=f/d/x&to=f/l&noreplace=1", has="TALLY_EEXIST")
    api.expect(400, "POST", "fs/rename?from=f/d&to=f/l&noreplace=1&exchange=1")
    api.expect(404, "POST", "fs/rename?from=f/d&to=f/none&exchange=1")
    for _ in range(2):
        api.post("fs/rename?from=f/d&to=f/l&exchange=1")
    api.post("fs/rename?from=f/d&to=f/e")
    assert value(api, "f/e/x") == "Jello"
    api.post("fs/unlink?path=f/e/x")
    api.expect(404, "POST", "fs/unlink?path=f/e/x")
    api.post("fs/rmdir?path=f/e")
    assert api.get("fs/stat?path=")["type"] == "dir"


def test_a_single_node_describes_itself(shared_node):
    api = shared_node.api
    for route in ("/health", "/healthz", "/livez", "/api/health", "/readyz",
                  "/ready", "/api/readyz"):
        assert api.get(route) == {"status": "ok"}
    s = api.get("/status")
    assert (s["role"], s["ready"], s["alarms"], s["leader"]) == ("leader", True, [], s["node_id"])
    m = api.get("/cluster")["members"]
    assert (len(m), m[0]["role"], m[0]["lag_entries"]) == (1, "voter", 0)
    p = api.get("ping")
    assert (p["status"], p["node-badge-id"]) == ("ok", s["node_id"])
    api.expect(200, "GET", "/stats")
    conf = api.get("config")
    assert conf["socket"] == {"value": str(shared_node.socket), "source": "flag"}


def test_rates_and_their_history(shared_node):
    api = shared_node.api
    assert sorted(api.get("metrics/rates")["values"]) == ["10s", "1s", "60s"]
    api.expect(200, "GET", "metrics/history?window=1m")
    api.expect(400, "GET", "metrics/history?window=2m")
    assert re.fullmatch(r"\d+(\.\d+)?\n",
                        api.expect(200, "GET", "metrics/ops?category=values").text)
    api.expect(400, "GET", "metrics/ops?category=odd")
    api.expect(200, "GET", "admin/metrics/ops", has="op_vs")
