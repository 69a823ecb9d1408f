# SPDX-License-Identifier: Apache-2.0
"""The lock routes respond as doc/API.md specifies."""
import pytest
from tallytest import Client, Node, refused, wait_for


@pytest.fixture(scope="module", params=[0, 200000], ids=["prompt", "delayed"])
def shared_node(request, module_sandbox):
    """Each test is repeated with writes that become visible late."""
    config = {"commit_delay_us": request.param} if request.param else None
    return Node(module_sandbox, f"node{request.param}", config=config).start()


def acquire(api, status, key, **more):
    return api.expect(status, "POST", "lock/acquire", {"key": key, **more}).json


def test_a_lock_has_one_holder(api):
    a = acquire(api, 200, "l/a", name="first", ttl=60)
    assert a["granted"] is True
    api.expect(200, "GET", "get?key=l/a", has='"data":""')
    acquire(api, 409, "l/a")
    api.expect(409, "POST", "lock/acquire", {"key": "l/a", "shared": True}, has="TALLY_ELOCKED")
    # A repeated request yields the same lock; another owner is another holder.
    again = acquire(api, 200, "l/a", session=a["session"])
    assert again["fence"] == a["fence"]
    acquire(api, 409, "l/a", session=a["session"], owner=1)
    shown = api.get("lock?key=l/a")
    assert shown["ino"] == a["ino"]
    assert [(x["holder"], x["type"], x["granted"]) for x in shown["locks"]] == [
        ("first", "exclusive", True)]
    assert api.get("fs/xattr?path=l/a&name=user.tally.fence") == int(a["fence"])
    assert api.post("lock/renew", {"session": a["session"]}) == {"held": 1}
    api.post("lock/release", {"session": a["session"], "key": "l/a"})
    api.expect(404, "GET", "fs/xattr?path=l/a&name=user.tally.fence", has="TALLY_ENODATA")
    b = acquire(api, 200, "l/a")
    assert int(b["fence"]) > int(a["fence"])
    for s in (a, b):
        api.post("lock/release", {"session": s["session"]})
        api.expect(410, "POST", "lock/renew", {"session": s["session"]}, has="TALLY_ESESSION")


def test_a_listing_names_the_api_key_of_each_holder(node):
    first, second = (node.api.post("admin/api/create", {"key_name": name}) for name in "ab")
    with Client(node.url(), key=first["key"]) as api:
        acquire(api, 200, "direct", ttl=300)
        acquire(api, 200, "opened", session=api.post("lock/open", {"ttl": 300})["session"])
    acquire(node.api, 200, "socket", ttl=300)
    with Client(node.url(), key=second["key"]) as api:
        assert {x["key"]: x.get("key_id") for x in api.get("locks")["locks"]} == {
            "direct": first["id"], "opened": first["id"], "socket": None}


def test_a_waiter_is_granted_the_lock(shared_node, api):
    a = acquire(api, 200, "l/w", ttl=60)
    s = api.post("lock/open", {"ttl": 60, "name": "second"})
    w = acquire(api, 202, "l/w", session=s["session"], wait=True)
    assert (w["granted"], w["wait"]) == (False, "1")
    acquire(api, 202, "l/w", session=s["session"], wait=True)
    got = api.get(f"lock/wait?session={s['session']}&timeout_ms=0")
    assert [x["granted"] for x in got["locks"]] == [False]
    waiter = shared_node.client(**api.headers)
    waiter.send("GET", f"lock/wait?session={s['session']}&timeout_ms=30000")
    wait_for(lambda: shared_node.metric("tally_lock_polls") == 1, "a waiter to be counted")
    api.post("lock/release", {"session": a["session"]})
    got = waiter.receive().json
    assert [x["granted"] for x in got["locks"]] == [True]
    assert got["seen"] == "1"
    # Without a change, the request waits; it ends when the session does.
    api.get(f"lock/wait?session={s['session']}&seen=1&timeout_ms=1")
    api.post("lock/release", {"session": s["session"]})
    api.expect(410, "GET", f"lock/wait?session={s['session']}&seen=1", has="TALLY_ESESSION")
    wait_for(lambda: shared_node.metric("tally_lock_polls") == 0)


@pytest.mark.parametrize("has_key", [False, True], ids=["socket", "key"])
def test_the_deletion_of_a_tenant_grants_no_waiter(node, has_key):
    """The deletion passes the lock to the waiter before it ends the waiter's session. The node
    may notice either the grant or the deletion first, so this is repeated."""
    def connect():
        if not has_key:
            return node.client(tenant="shop")
        created = node.api.post("admin/api/create", {"key_name": "app"}, X_Tally_Tenant="shop")
        return Client(node.url(), key=created["key"])

    for _ in range(300):
        node.api.post("admin/tenant/create", {"tenant": "shop"})
        with connect() as api:
            acquire(api, 200, "job", ttl=300)
            session = acquire(api, 202, "job", ttl=300, wait=True)["session"]
            api.send("GET", f"lock/wait?session={session}&timeout_ms=30000")
            wait_for(lambda: node.metric("tally_lock_polls") == 1, "a waiter to be counted")
            node.api.post("admin/tenant/delete", {"tenant": "shop", "yes": True})
            response = api.receive()
            is_key_gone = has_key and response.status == 401  # the last batch removes it
            refused(response, "EAUTH" if is_key_gone else "ENOTENANT")


def test_a_lease_that_is_not_renewed_ends(shared_node, api):
    before = shared_node.metric("tally_leases_expired_total")
    long = api.post("lock/open", {"ttl": 300})
    for attempts in range(1, 6):  # until the second request arrives within the lease
        key = f"l/{attempts}"
        short = acquire(api, 200, key, ttl=3, name="short")
        w = api.request("POST", "lock/acquire",
                        {"key": key, "session": long["session"], "wait": True})
        if w.status != 200:
            break
    assert w.status == 202, w
    got = api.get(f"lock/wait?session={w.json['session']}&timeout_ms=30000")
    assert [x["granted"] for x in got["locks"]] == [True]
    api.expect(410, "POST", "lock/renew", {"session": short["session"]})
    api.post("lock/release", {"session": long["session"]})
    wait_for(lambda: shared_node.metric("tally_leases_expired_total") == before + attempts)
    shared_node.wait_for_log("not renewed in time.* holder=short")


def test_invalid_requests_are_refused(shared_node, api):
    for body in ({}, {"key": ""}, {"key": "a//b"}, {"key": "x", "ttl": 1000},
                 {"key": "x", "ttl": "y"}, {"key": "x", "session": "-1"},
                 {"key": "x", "name": "n" * 129}):
        assert "code" in api.expect(400, "POST", "lock/acquire", body).json
    api.expect(404, "GET", "get?key=x")
    api.expect(400, "POST", "lock/renew", {})
    api.expect(400, "POST", "lock/release", {"key": "x"})
    api.expect(410, "POST", "lock/renew", {"session": "12345"})
    api.expect(404, "GET", "lock?key=x")
    api.post("fs/mkdir?path=l/dir")
    api.expect(409, "POST", "lock/acquire", {"key": "l/dir"}, has="TALLY_EISDIR")
    s = api.post("lock/open", {})["session"]
    shared_node.api.post("admin/tenant/create", {"tenant": "other"})
    with shared_node.remote_client("other") as other:
        other.expect(410, "POST", "lock/renew", {"session": s})
    api.expect(400, "POST", f"fs/lock?session={s}")
    api.expect(403, "POST", f"fs/lock?session={s}&ino=4000000", has="must name the file")
    local = shared_node.api.post("lock/open", {})["session"]
    shared_node.api.expect(404, "POST", f"fs/lock?session={local}&ino=4000000")
    api.expect(405, "PUT", "lock/renew")
    api.post("lock/release", {"session": s})


def test_byte_ranges(api):
    ino = api.post("fs/write?path=l/r&excl=1")["ino"]
    a = api.post("lock/open", {})["session"]
    b = api.post("lock/open", {})["session"]
    lock = f"fs/lock?ino={ino}&path=l/r&posix=1&session="
    api.post(f"{lock}{a}&owner=7&start=0&end=99&pid=42")
    api.expect(409, "POST", f"{lock}{b}&start=99&end=99&shared=1", has="TALLY_ELOCKED")
    got = api.get(f"{lock}{b}&start=50&end=150")["locks"]
    assert [(x["start"], x["end"], x["pid"], x["owner"]) for x in got] == [("0", "99", 42, "7")]
    assert api.get(f"{lock}{b}&start=100&end=150") == {"locks": []}
    api.expect(200, "DELETE", f"{lock}{a}&owner=7&start=10&end=19")
    api.post(f"{lock}{b}&start=10&end=19")
    api.expect(202, "POST", f"{lock}{b}&start=0&end=19&wait=5")
    # A request can be cancelled before or after it arrives.
    api.expect(200, "DELETE", f"{lock}{b}&wait=6", Idempotency_Key="late")
    api.expect(400, "POST", f"{lock}{b}&start=30&end=39&wait=6", Idempotency_Key="late")
    api.expect(202, "POST", f"{lock}{b}&start=30&end=39&wait=7", Idempotency_Key="early")
    api.expect(400, "DELETE", f"{lock}{b}&wait=7", Idempotency_Key="early")
    api.expect(200, "DELETE", f"{lock}{b}&wait=7")
    got = api.get("lock?key=l/r")["locks"]
    assert [(x["start"], x["granted"]) for x in got if x["session"] == b] == [
        ("10", True), ("0", False)]
    for s in (a, b):
        api.post("lock/release", {"session": s})
    assert api.get("lock?key=l/r")["locks"] == []


@pytest.mark.parametrize("kind", ["key", "owner", pytest.param("user", marks=pytest.mark.root)])
def test_a_client_reaches_only_its_own_removed_files(sandbox, kind):
    node = Node(sandbox, "keyed", "--listen-public", f"127.0.0.1:{sandbox.free_port()}",
                config={"socket_mode": "0666"}).start()
    node.api.post("fs/mkdir", {"path": "app", "uid": 7, "gid": 7})
    node.api.post("admin/tenant/create", {"tenant": "other"})
    everyone = ["key", "owner", "user"]
    cases = [  # the tenant, the first name, what happens to the file, and who may lock it
        ("default", "app/a", "delete app/a", everyone),
        ("default", "b", "mv b app/b; delete app/b", everyone),
        ("default", "app2", "delete app2", ["user"]),
        ("other", "app/d", "delete app/d", []),
        ("default", "app/e", "mv app/e e", ["user"]),
        ("default", "app/f", "mv app/f f; delete f", ["user"]),
        ("default", "app/g", "link app/g g; delete app/g", ["user"]),
        ("default", "app/h/i", "mv app/h h; delete h/i", ["user"]),
        ("default", "app/j/k", "chown 0 app/j; chmod 700 app/j; delete app/j/k", ["key"]),
        # Neither a replacement nor the right to create one counts.
        ("default", "app/l", "set new x; chmod 600 new; mv new app/l", everyone),
        ("default", "app/m", "chmod 600 app/m; set new x; mv new app/m", ["key"]),
        ("default", "app/n", "chmod 600 app/n; delete app/n", ["key"]),
        ("default", "app/o", "chmod 602 app/o; delete app/o", everyone),
        ("default", "app/p/q", "chown 0 app/p; delete app/p/q", everyone),
        ("default", "app/r/s/t", "chown 0 app/r; chmod 700 app/r; delete -ry app/r", ["key"]),
    ]
    if kind == "user":
        sandbox.dir.chmod(0o711)
        client, refusal = node.client(uid=7), "TALLY_ESTALE"
    else:
        key = node.create_key("--prefix", "app/", *(["--owner", "7"] if kind == "owner" else []))
        client, refusal = Client(node.url(), key=key), "TALLY_EPERM"
    with client:
        session = client.post("lock/open", {"ttl": 300})["session"]
        for tenant, name, commands, allowed in cases:
            node.tally("-t", tenant, "set", name, "x")
            ino = node.api.get(f"lock?key={name}", X_Tally_Tenant=tenant)["ino"]
            for command in commands.split(";"):
                node.tally("-t", tenant, *command.split())
            for method in "GET", "POST":
                response = client.request(method, f"fs/lock?session={session}&ino={ino}")
                assert response.json.get("code") == (None if kind in allowed else refusal), name
            if kind not in allowed:  # An expired grant does not say whose it was.
                response = client.request("POST", f"fs/lock?session={session}&ino={ino}&reclaim=1")
                assert response.json["code"] == refusal, name
