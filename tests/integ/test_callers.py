# SPDX-License-Identifier: Apache-2.0
"""Callers, file modes, inode addressing and fences ("Identity and permissions" in doc/API.md)."""
import base64
import json
import shutil
import struct

import pytest
from tallytest import RAW, V1, Client, Node, run, wait_for

pytestmark = pytest.mark.root
BACKUP_GROUP = 4000


@pytest.fixture(scope="module")
def node(module_sandbox):
    return Node(module_sandbox, env={"TALLY_BACKUP_GROUP": BACKUP_GROUP}).start().admit_all_users()


@pytest.fixture
def root(node):
    return node.api


@pytest.fixture
def user(node):
    """Root, acting for a user as a mount does."""
    return node.client(X_Tally_Caller="1000:1000:2000")


def write(root, path, perm, data="1", owner=""):
    return root.post(f"fs/write?path={path}&perm={perm}{owner}", data)


def owner(root, path):
    attr = root.get(f"fs/stat?path={path}")
    return attr["uid"], attr["gid"]


def audit_line(node, **fields):
    def find():
        lines = (node.data / "audit/audit.log").read_text().split("\n")[:-1]
        return next((x for x in map(json.loads, lines) if fields.items() <= x.items()), None)

    return wait_for(find, f"an audit record with {fields}")


def test_writes_follow_modes(root, user):
    root.post("fs/mkdir?path=w")
    write(root, "w/own", 600, owner="&uid=1000")
    write(root, "w/group", 660, owner="&gid=2000")
    write(root, "w/public", 644)
    write(root, "w/secret", 600)
    for key in "w/own", "w/group":
        user.post("cas", {"key": key, "old_value": "1", "new_value": "2"})
        assert user.post("bump", {"key": key, "value": 1})["data"] == "3"
    user.post("bump", {"key": "w/public", "value": 1}, fails="EACCES")
    user.post("setnx", {"key": "w/new", "value": "1"}, fails="EACCES")
    user.post("cad", {"key": "w/own", "old_value": "3"}, fails="EACCES")
    user.post("txn", {"then": [{"op": "bump", "key": "w/own", "value": 1},
                               {"op": "set", "key": "w/public", "value": "x"}]},
              fails="EACCES")
    assert root.get("get?key=w/own")["data"] == "3"
    # Neither a comparison nor a read within a transaction reveals a value.
    user.post("txn", {"compare": [{"key": "w/secret", "value": "1"}]}, fails="EACCES")
    user.post("txn", {"then": [{"op": "bump", "key": "w/own", "value": 1},
                               {"op": "get", "key": "w/secret"}]}, fails="EACCES")
    assert root.get("get?key=w/own")["data"] == "3"
    result = user.post("txn", {"then": [{"op": "get", "key": "w/missing"}]})
    assert result["succeeded"] and result["results"][0]["code"] == "TALLY_ENOTFOUND"
    # A time to live removes the name later, which needs the directory.
    user.post("bump", {"key": "w/own", "value": 1, "ttl": 1}, fails="EACCES")
    user.post("fs/write?path=w/public", "2", X_Tally_Modes="checked")
    user.post("fs/setattr?path=w/public&uid=0", X_Tally_Modes="checked", fails="EPERM")


def test_reads_follow_modes(root, user):
    root.post("fs/mkdir?path=r/closed&perm=700")
    write(root, "r/closed/x", 644)
    write(root, "r/public", 644)
    write(root, "r/secret", 600)
    for key in "r/public", "r/closed/x":
        root.post("lock/acquire", {"key": key, "ttl": 300})
    assert [lock["key"] for lock in user.get("locks?prefix=r/")["locks"]] == ["r/public"]
    user.get("get?key=r/public")
    user.get("fs/stat?path=r/secret")
    for target in ("get?key=r/secret", "fs/read?path=r/secret", "get?key=r/closed/x",
                   "get?key=r/closed/missing", "fs/list?path=r/closed",
                   "fs/xattr?path=r/secret&name=user.tally.hash"):
        user.get(target, fails="EACCES")
    assert user.get("iterate/prefix?prefix=r/")["data"] == ["r/public", "r/secret"]
    entries = user.get("iterate/prefix?prefix=r/&values=1")["data"]
    assert [e["key"] for e in entries] == ["r/public"]
    entries = user.get("fs/list?path=r&values_max=10")["entries"]
    assert [e["name"] for e in entries if "data" in e] == ["public"]


def test_watches_follow_modes(root, user):
    start = root.post("fs/mkdir?path=v")["revision"]
    for name, perm in ("closed", 700), ("unlisted", 711), ("removed", 700):
        root.post(f"fs/mkdir?path=v/{name}&perm={perm}")
        write(root, f"v/{name}/x", 644)
    write(root, "v/secret", 600)
    root.post("fs/unlink?path=v/removed/x")
    root.post("fs/rmdir?path=v/removed")
    write(root, "v/implicit/x", 644)
    root.post("fs/unlink?path=v/implicit/x")
    write(root, "v/closed/y", 644)
    root.post("fs/rename?from=v/closed/y&to=v/moved")
    write(root, "v/end", 644)
    seen = []
    for line in map(json.loads, user.stream(f"watch?prefix=v/&from={start}")):
        seen.append((line["op"], line["key"], line.get("from")))
        if line["key"] == "v/end":
            break
    assert seen == [
        ("mkdir", "v/closed", None), ("mkdir", "v/unlisted", None),
        ("mkdir", "v/removed", None), ("rmdir", "v/removed", None),
        ("set", "v/implicit/x", None), ("delete", "v/implicit/x", None),
        ("rename", "v/moved", "v/moved"), ("set", "v/end", None)], seen
    # A name that the user already knows needs no permission to list.
    line = json.loads(user.stream(f"watch?prefix=v/unlisted/x&from={start}").readline())
    assert line["key"] == "v/unlisted/x"


def test_events_follow_modes(root, user):
    root.post("events?perm=644", {"topic": "news", "data": 1})
    user.post("events", {"topic": "news", "data": 2}, fails="EACCES")
    subscription = map(json.loads, user.stream("events/subscribe?topic=news&from=0"))
    assert next(subscription)["data"] == 1
    root.post("fs/setattr?space=events&path=news&perm=600")
    root.post("events", {"topic": "news", "data": "secret"})
    assert next(subscription)["op"] == "ended"
    user.get("events?topic=news", fails="EACCES")


def test_new_entries_belong_to_the_caller(node, root, user):
    root.post("fs/mkdir?path=o&perm=777")
    user.post("setnx", {"key": "o/a/b/key", "value": "1"})
    node.client(uid=1001).post("set", {"key": "o/c/key", "value": "1"})
    assert owner(root, "o/a") == owner(root, "o/a/b") == owner(root, "o/a/b/key") == (1000, 1000)
    assert owner(root, "o/c") == (1001, 1001)
    ino = root.get("fs/stat?path=o/a/b")["ino"]
    user.post(f"fs/rename?at={ino}&from=key&to_at={ino}&to=renamed")
    line = audit_line(node, op="rename", path="o/a/b/key", to_path="o/a/b/renamed")
    assert line["user_id"] == 1000
    root.post("fs/setattr?path=o/c/key&uid=7")
    assert audit_line(node, op="setattr", path="o/c/key")["user_id"] == 0


def test_a_caller_gains_nothing(node, root, user):
    root.post("fs/mkdir?path=g&perm=777")
    write(root, "g/secret", 640, owner="&gid=2000")
    write(root, "g/program", 755)
    impostor = node.client(uid=1001, X_Tally_Caller="1000:1000")
    assert "may not act for" in impostor.get("get?key=g/program", fails="EPERM")["error"]
    impostor.post("fs/write?path=g/forged", "x", fails="EPERM")
    for claim in "0:0", f"1001:0:2000,{BACKUP_GROUP}":
        impostor = node.client(uid=1001, X_Tally_Caller=claim, X_Tally_Modes="checked")
        impostor.get("get?key=g/secret", fails="EACCES")
        impostor.post("fs/write?path=g/secret", "x", fails="EACCES")
        impostor.post("backups", fails="EPERM")
        path = "g/" + claim.split(":")[0]
        impostor.post(f"fs/write?path={path}", "x")
        assert owner(root, path) == (1001, 1001)
        assert audit_line(node, path=path)["user_id"] == 1001
        impostor.post(f"fs/mknod?path={path}.dev&type=char&rdev=259", fails="EPERM")
        impostor.post(f"fs/setattr?path={path}&gid=0", fails="EPERM")
        impostor.post("fs/setattr?path=g/program&perm=4755", fails="EPERM")
    # A group can also take rights away, so none of them may be ignored.
    node.client(uid=1001, groups=range(5000, 5300)).get("get?key=g/program", fails="EPERM")
    user.post("admin/reload", X_Tally_Modes="checked", fails="EPERM")
    user.post("fs/mknod?path=g/null&type=char&rdev=259", fails="EPERM")
    assert user.post("fs/mknod?path=g/fifo&type=fifo")["type"] == "fifo"
    assert root.post("fs/mknod?path=g/null&type=char&rdev=259")["rdev"] == 259
    root.post("admin/config", {"name": "socket_role", "value": "readonly"})
    try:
        user.post("fs/write?path=g/late", "x", X_Tally_Modes="checked", fails="EPERM")
    finally:
        root.post("admin/config", {"name": "socket_role", "value": "readwrite"})


def test_inode_numbers_follow_modes(node, root):
    closed = root.post("fs/mkdir?path=n/closed&perm=700")["ino"]
    hidden, secret = write(root, "n/closed/name", 666)["ino"], write(root, "n/secret", 600)["ino"]
    other = node.client(uid=1001)
    session = other.post("lock/open", {})["session"]
    for where in f"at={hidden}", f"at={secret}", f"at={closed}&path=name":
        for result in (other.get(f"fs/read?{where}", fails="EACCES"),
                       other.post(f"fs/write?{where}", "x", fails="EACCES")):
            assert "closed" not in result["error"]
    other.get(f"fs/stat?at={hidden}", fails="EACCES")
    other.get(f"fs/list?at={closed}", fails="EACCES")
    for ino in hidden, secret:
        other.post(f"fs/lock?ino={ino}&session={session}", fails="EACCES")
        other.get(f"fs/lock?ino={ino}", fails="EACCES")


def test_sessions_and_subscriptions_belong_to_their_user(node):
    holder, other = node.client(uid=1001), node.client(uid=1002)
    session = holder.post("lock/acquire", {"key": "held", "ttl": 300})["session"]
    other.post("lock/renew", {"session": session}, fails="EPERM")
    other.post("lock/release", {"session": session}, fails="EPERM")
    other.call("DELETE", f"fs/lock?path=held&session={session}", fails="EPERM")
    other.post("lock/acquire", {"key": "held", "session": session}, fails="EPERM")
    other.get(f"lock/wait?session={session}&timeout_ms=1", fails="ESESSION")
    assert holder.post("lock/renew", {"session": session})["held"] == 1
    for route in "events/purge", "events/shake":
        other.post(route, fails="EPERM")


def test_a_hash_grants_nothing(node, root):
    other = node.client(uid=1001)
    root.post("blob/set?key=chunked&perm=600", '"secret"')
    guess = root.post("blob/chunk", '"secret"')["hash"]
    record = {"space": "blobs", "key": "copy", "size": 8,
              "chunks_base64": base64.b64encode(bytes.fromhex(guess)).decode()}
    for digest in guess, "0" * 64:  # a wrong guess gets the same response
        other.get(f"blob/chunk?hash={digest}", fails="EACCES")
        other.post("blob/commit?key=copy&size=8", bytes.fromhex(digest), fails="EACCES")
        other.post(f"blob/patch?hash={digest}&size=8", b"", fails="EACCES")
        other.post("blob/retain", bytes.fromhex(digest), fails="EACCES")
    other.post("load?space=blobs", record, fails="EACCES")
    root.post("fs/setattr?space=blobs&path=chunked&perm=644")
    other.get("fs/read?space=blobs&path=chunked")
    assert other.get(f"blob/chunk?hash={guess}") == "secret"
    node.client(uid=1002).get(f"blob/chunk?hash={guess}", fails="EACCES")


def test_an_invalid_patch_is_refused(node):
    def extent(offset, data):
        return struct.pack("<II", offset, len(data)) + data

    client = node.client(key=node.create_key("--prefix", "patch/", "--role", "readwrite"))
    digest = client.post("blob/chunk", b"abc")["hash"]
    for size, body in [(0, b""), (2**22 + 1, b""), (2**32 + 1, b""), (3, extent(3, b"x")),
                       (3, extent(2**32 - 1, b"xx")), (3, extent(0, b"xx")[:-1])]:
        client.post(f"blob/patch?hash={digest}&size={size}", body, fails="EINVAL")


def test_a_commit_with_inline_content_equals_one_with_its_hash(node, root):
    client = node.client(key=node.create_key("--prefix", "inline/", "--role", "readwrite"))
    target = "blob/commit?key=inline/a&size=6&id=once"
    first = client.post(f"{target}&is_inline=1", '"text"')
    assert client.get("blob/get?key=inline/a") == "text"
    digest = root.post("blob/chunk", '"text"')["hash"]
    assert client.post(target, bytes.fromhex(digest)) == first
    client.post("blob/commit?key=outside&size=1&is_inline=1", "x", fails="EPERM")
    for size, body in (0, ""), (1, "xx"), (2, "x"), (65537, "x" * 65537):
        client.post(f"blob/commit?key=inline/b&size={size}&is_inline=1", body, fails="EINVAL")


@pytest.mark.parametrize("kind", ["user", "key"])
def test_only_a_retained_chunk_is_granted_after_a_restart(sandbox, kind):
    node = Node(sandbox).start().admit_all_users()
    hashes = {}
    for name, perm in ("app/open", 644), ("app/closed", 644), ("private", 600):
        node.api.post(f"blob/set?key={name}&perm={perm}", json.dumps(name))
        hashes[name] = node.api.post("blob/chunk", json.dumps(name))["hash"]
    options = {"uid": 1001} if kind == "user" else {
        "key": node.create_key("--prefix", "app/", "--role", "readwrite")}
    client = node.client(**options)
    for name in "app/open", "app/closed":
        client.get(f"fs/read?space=blobs&path={name}")
    for digest in hashes["private"], "0" * 64:
        client.get(f"blob/chunk?hash={digest}", fails="EACCES")
        client.post("blob/retain", bytes.fromhex(digest), fails="EACCES")
        client.post("blob/commit?key=app/copy&size=9", bytes.fromhex(digest), fails="EACCES")
        client.post("load?space=blobs", {
            "space": "blobs", "key": "app/copy", "size": 9,
            "chunks_base64": base64.b64encode(bytes.fromhex(digest)).decode()}, fails="EACCES")
    client.post("blob/retain", bytes.fromhex(hashes["app/open"]))
    node.stop()
    client = node.start().admit_all_users().client(**options)
    assert client.get(f"blob/chunk?hash={hashes['app/open']}") == "app/open"
    client.get(f"blob/chunk?hash={hashes['app/closed']}", fails="EACCES")


def test_a_top_directory_is_common_until_its_mode_is_set(node, root):
    root.post("admin/tenant/create", {"tenant": "top"})
    admin, first, second = (node.client(uid=uid, X_Tally_Tenant="top") for uid in (0, 1001, 1002))
    for space, create, delete in (("keys", "set?key=", "delete?key="),
                                  ("cache", "cache/set?key=", "cache/delete?key="),
                                  ("blobs", "blob/set?key=", "blob/delete?key="),
                                  ("events", "events?topic=", "events?topic=")):
        raw = {"Content_Type": RAW}
        admin.post(f"fs/setattr?path=&space={space}&mtime_ns=5")
        first.post(f"fs/setattr?path=&space={space}&perm=777", fails="EPERM")
        first.post(create + "a", "1\n", **raw)
        second.call("DELETE", delete + "a", fails="EPERM")
        assert first.request("DELETE", delete + "a").status in (200, 202)
        admin.post(f"fs/setattr?path=&space={space}&perm=755")
        first.post(create + "a", "1\n", fails="EACCES", **raw)


def test_set_id_rules_cover_topics_and_directories(node, root):
    other = node.client(uid=1001)
    key = root.post("admin/api/create", {"key_name": "s", "role": "admin", "prefix": "s"})["key"]
    keyed = node.client(Authorization=key)
    keyed.post("events?uid=0&perm=4755", {"topic": "s1", "data": 1}, fails="EPERM")
    keyed.post("events?uid=0&perm=4755&create=1&topic=s1", "", Content_Type=RAW, fails="EPERM")
    root.post("events?perm=4777", {"topic": "s2", "data": 1})
    keyed.post("events", {"topic": "s2", "data": 2})
    assert root.get("fs/stat?space=events&path=s2")["mode"] == "0777"
    keyed.post("fs/setattr?space=events&path=s2&perm=4755", fails="EPERM")
    root.post("fs/mkdir?path=s3&uid=1001&gid=0")
    other.post("fs/setattr?path=s3&perm=2755", fails="EPERM")


def test_backup_group(node, user):
    user.post("backups", fails="EPERM")
    for member in (node.client(uid=1002, groups=[BACKUP_GROUP]),
                   node.client(X_Tally_Caller=f"1002:1002:{BACKUP_GROUP}")):
        backup = "backups/" + member.post("backups")["id"]
        assert member.get(backup + "/verify")["ok"]
        member.get(backup + "/data", fails="EPERM")
        member.call("DELETE", backup, fails="EPERM")
        member.get("admin/api/list", fails="EPERM")
    assert audit_line(node, event="admin_action", route=V1 + "backups")["user_id"] == 1002


def test_inodes_respect_prefix_and_tenant(node, root):
    key = root.post("admin/api/create", {"key_name": "k", "prefix": "i/app/"})["key"]
    keyed = node.client(Authorization=key)
    root.post("admin/tenant/create", {"tenant": "other"})
    stranger = node.client(X_Tally_Tenant="other")
    stranger.post("set", {"key": "x", "value": "1"})
    parent = root.post("fs/mkdir?path=i")["ino"]
    inside, outside = write(root, "i/app/a", 644)["ino"], write(root, "i/private", 644)["ino"]
    root.post("fs/rename?from=i/app/a&to=i/app/b")
    keyed.post(f"fs/write?at={inside}&mode=append", "2")
    assert keyed.get(f"fs/read?at={parent}&path=app/b")["data"] == "12"
    assert [e["name"] for e in keyed.get(f"fs/list?at={parent}")["entries"]] == ["app"]
    for client, code in (keyed, "EPERM"), (stranger, "ESTALE"):
        for result in (client.get(f"fs/read?at={outside}", fails=code),
                       client.get(f"fs/stat?at={outside}", fails=code),
                       client.post(f"fs/write?at={outside}", "x", fails=code),
                       client.post(f"fs/unlink?at={outside}", fails=code),
                       client.post(f"fs/rename?at={inside}&to_at={parent}&to=out",
                                   fails=code)):
            assert "private" not in result["error"]
    assert root.get("get?key=i/private")["data"] == "1"
    root.post(f"fs/unlink?at={inside}")
    keyed.post(f"fs/write?at={inside}", "x", fails="ESTALE")


def test_inode_numbers_are_unique(root):
    ino = root.post("fs/write?path=u/a&ino_seed=7", "1")["ino"]
    root.post("fs/write?path=u/b&ino_seed=7", "1", fails="EEXIST")
    root.post(f"fs/unlink?at={ino}")
    # Knowing the number of a removed file does not help to claim it, nor does its seed.
    root.post("fs/write?path=u/b&ino_seed=7", "1", fails="EEXIST")
    assert root.post(f"fs/write?path=u/b&ino_seed={ino}", "1")["ino"] != ino


def test_fences(root):
    grant = root.post("lock/acquire", {"key": "f/lock", "ttl": 300})
    session = grant["session"]
    fence = f"{session}:{grant['ino']}:{grant['fence']}"
    writes = [("set", {"key": "f/n", "value": "1"}), ("fs/write?path=f/n", "1"),
              ("txn", {"then": [{"op": "bump", "key": "f/n", "value": 1}]}),
              ("blob/set?key=f", "1"), ("events", {"topic": "f", "data": 1})]
    for target, body in writes:
        root.post(target, body, X_Tally_Fence=fence)
    root.post("lock/release", {"session": session, "key": "f/lock"})
    root.post("lock/acquire", {"session": session, "key": "f/lock"})  # a new grant
    for target, body in writes:
        root.post(target, body, X_Tally_Fence=fence, fails="ESESSION")
    assert root.get("get?key=f/n")["data"] == "2"
    root.post(*writes[0], X_Tally_Fence=session)
    root.post("lock/release", {"session": session})
    root.post(*writes[0], X_Tally_Fence=session, fails="ESESSION")
    for malformed in "0", "x", "1:", "1:2:3:4":
        root.post(*writes[0], X_Tally_Fence=malformed, fails="EINVAL")


def test_a_user_without_a_daemon_finds_the_socket_of_the_system(sandbox, node):
    def get(status):
        script = """mount -t tmpfs none /run && mkdir -m 755 /run/tally &&
            ln -s "$1" /run/tally/tally.sock &&
            exec setpriv --reuid 65534 --regid 65534 --clear-groups "$2" get found"""
        return run("unshare", "-m", "sh", "-c", script, "sh", node.socket, program,
                   env={"XDG_RUNTIME_DIR": sandbox.dir}, status=status)

    node.tally("set", "found", "system")
    program = shutil.copy(shutil.which("tally"), sandbox.dir / "client")
    (sandbox.dir / "tally").mkdir()
    for path in sandbox.dir, sandbox.dir / "tally":
        path.chmod(0o755)
    assert get(0).out == "system"
    own = sandbox.write("tally/tally.sock", "", 0o644)
    result = get(None)
    assert result.status != 0 and str(own) in result.err, "the user's own socket was passed over"


@pytest.mark.parametrize("header", ["X_Tally_Caller", "X_Tally_Owner"])
@pytest.mark.parametrize("prefix", ["up/", "up/app/", "up/app"])
def test_a_keys_user_owns_new_parents_and_inherits_the_group(sandbox, prefix, header):
    node = Node(sandbox, "node", "--listen-private", "127.0.0.1:0").start()
    client = Client(node.url("private"), key=node.create_key("--prefix", prefix), **{header: "7:8"})
    write(node.api, "up/app/first", 600)
    node.api.post("fs/setattr?path=up/app&uid=7&gid=42&perm=2775")
    for path in "up/app/f", "up/app/sub/f":
        write(client, path, 660)
        assert owner(node.api, path) == (7, 42)
    assert owner(node.api, "up/app/sub") == (7, 42)


def test_a_key_that_names_root_gains_only_owners(sandbox):
    node = Node(sandbox, "node", "--listen-private", "127.0.0.1:0").start()
    key = node.create_key("--prefix", "up/app/")
    client = Client(node.url("private"), key=key, X_Tally_Caller="0:0")
    client.post("fs/write?path=up/app/first&uid=7&gid=8", "x")
    assert owner(node.api, "up") == (0, 0)
    client.post("delete?key=up/app/first")
    write(node.api, "up/app", 600)
    client.post("fs/setattr?path=up/app&perm=666", fails="EPERM")  # a file is not its directory
    node.api.post("delete?key=up/app")
    write(node.api, "up/apple", 600)

    write(client, "up/app/f", 600)
    assert owner(node.api, "up/app/f") == (0, 0)
    for path in "up/app", "up/app/f":
        client.post(f"fs/setattr?path={path}&uid=7&gid=8")
        assert owner(node.api, path) == (7, 8)
        client.post(f"fs/setattr?path={path}&uid=9", X_Tally_Caller="7:8", fails="EPERM")
    assert node.api.get("history?key=up/app/f&all=true")["versions"][-1]["name"] == "test"

    for path in "", "up", "up/apple":
        client.post(f"fs/setattr?path={path}&uid=7", fails="EPERM")
    client.post(f"fs/setattr?at={node.api.get('fs/stat?path=up/apple')['ino']}&uid=7", fails="EPERM")
    client.post("fs/write?path=up/app/su&perm=4755", "x", fails="EPERM")
    client.post("fs/mknod?path=up/app/disk&type=block&rdev=2048", fails="EPERM")
    client.post("load", '{"type":"char","key":"up/app/memory"}', fails="EPERM")
    client.get("get?key=up/app/f", X_Tally_Tenant="other", fails="EPERM")
    session = node.api.post("lock/acquire?key=up/app/f")["session"]
    assert client.request("POST", f"lock/release?session={session}").status >= 400
    whole = Client(node.url("private"), key=node.create_key(), X_Tally_Caller="0:0")
    for route in "backups", "config", "admin/api/list":
        whole.get(route, fails="EPERM")
