# SPDX-License-Identifier: Apache-2.0
"""What small changes to blobs cost, and what the limit on churn refuses."""
import os
import random
import re
import shutil
import struct

import pytest

from tallytest import RAW, Node, run, wait_for
from tallytest.conditions import BLOCK, start_s3
from tallytest.files import APPEND, assert_same, get, opened, put
from tallytest.mount import CHUNK, Mount, start_remote, tls_cluster

MIB = 1 << 20
UPDATE = "UPDATE t SET v = randomblob(200) WHERE id = 1 + abs(random()) % (SELECT max(id) FROM t);"
INSERT = "INSERT INTO t(v) VALUES (randomblob(3000));"
PERSIST = "PRAGMA journal_mode=PERSIST;"
WAL = "PRAGMA locking_mode=EXCLUSIVE; PRAGMA journal_mode=WAL;"


@pytest.fixture(scope="module")
def cluster(module_sandbox):
    cluster = tls_cluster(module_sandbox).keep_leader().start()
    cluster.assign(cluster.followers()[1], "standby")
    return cluster


@pytest.fixture(scope="module")
def host(module_sandbox, cluster):
    cluster[1].tally("limits", "bytes=1G")
    return start_remote(module_sandbox, cluster, "host", node=cluster.leader()).path / "blobs"


def bytes_of(node):
    return int(run("du", "-sB1", node.data / "blobs", status=None).out.split()[0])


def churn(node):
    """Return the usage and the limit, as `tally limits` shows them."""
    return tuple(map(int, re.search(r"^churn +(\d+) +(\d+)", node.tally("limits").out, re.M).groups()))


def create_database(sandbox, path, rows):
    run("sqlite3", sandbox.dir / "db", "CREATE TABLE t(id INTEGER PRIMARY KEY, v);"
        f"INSERT INTO t SELECT value, randomblob(200) FROM generate_series(1, {rows})")
    shutil.move(sandbox.dir / "db", path)


# --- Costs


def transactions(sandbox, path):
    create_database(sandbox, path, 9300)
    return lambda count: run("sqlite3", "-bail", path, input=UPDATE * count)


def transactions_in_a_journal(sandbox, path):
    """Each appends four pages. The journal has nearly reached its final size."""
    create_database(sandbox, path, 9300)
    run("sqlite3", path, "ALTER TABLE t ADD a; ALTER TABLE t ADD b;"
        "CREATE INDEX a ON t(a); CREATE INDEX b ON t(b)")
    insert = "INSERT INTO t(v, a, b) VALUES (hex(randomblob(50)), unixepoch(), random());"
    return lambda count: run("sqlite3", "-bail", path, input=f"{WAL} PRAGMA synchronous=OFF;" +
                             insert * 170 + "PRAGMA synchronous=FULL;" + insert * count)


def scattered_writes(_, path):
    def write(count):
        for _ in range(count):  # one that stayed open could retain an old chunk, at full cost
            with opened(path, os.O_WRONLY) as fd:
                os.pwrite(fd, os.urandom(BLOCK), random.randrange(8 * CHUNK // BLOCK) * BLOCK)

    put(path, os.urandom(8 * CHUNK))
    return write


def lines(_, path):
    put(path, os.urandom(2 * MIB))
    return lambda count: run("sh", "-ec", f'for i in $(seq {count}); do date >>"$0"; done', path)


def truncations(_, path):
    put(path, os.urandom(2 * MIB))
    return lambda count: run("sh", "-ec", f'for i in $(seq {count}); do truncate -s -999 "$0"; done', path)


def competing_lines(_, path):
    """Each patch loses a race, and is made again."""
    def write(count):
        for _ in range(count // 2):
            with opened(path, os.O_WRONLY | os.O_APPEND) as fd:
                os.write(fd, os.urandom(1023) + b".")  # this is buffered
                put(other, b"line\n", APPEND)

    put(path, os.urandom(2 * MIB))
    other = path.parent.parent.with_name("other") / "blobs" / path.name
    wait_for(other.exists)
    return write


@pytest.mark.parametrize("workload, budget", [
    (transactions, 128 << 10), (scattered_writes, 64 << 10), (lines, 16 << 10),
    (transactions_in_a_journal, 200 << 10), (truncations, 16 << 10),
    (competing_lines, 128 << 10)], ids=lambda value: getattr(value, "__name__", ""))
def test_a_small_change_costs_little_on_every_node(sandbox, cluster, host, workload, budget):
    if workload is competing_lines:
        start_remote(cluster.sandbox, cluster, "other", node=cluster.leader())
    path, count = host / workload.__name__, 60

    def stored(node):
        node.api.expect(200, "GET", f"blob/get?key={path.name}&consistency=linearizable")
        return {file.name: file.stat().st_blocks * 512 for file in node.data.glob("blobs/??/*")}

    change = workload(sandbox, path)
    # Each base is charged once. The standby may still be fetching earlier chunks.
    paid, earlier = churn(cluster[1])[0] + len(get(path)), {n for node in cluster for n in stored(node)}
    change(count)
    costs = [churn(cluster[1])[0] - paid]
    costs += [sum(size for name, size in stored(node).items() if name not in earlier)
              for node in cluster]
    assert max(costs) <= count * budget, costs


# --- The limit


@pytest.mark.parametrize("limit", ["churn", "bytes"])
@pytest.mark.parametrize("mode, statement", [
    ("", INSERT), ("PRAGMA journal_mode=TRUNCATE;", INSERT), (WAL, INSERT),
    (WAL + "PRAGMA wal_autocheckpoint=5;", INSERT), (PERSIST, UPDATE + INSERT),
    ("PRAGMA cache_size=1;", "BEGIN;" + (UPDATE + INSERT) * 5 + "COMMIT;")],
    ids=["delete", "truncate", "wal", "reused wal", "persist", "spills"])
def test_a_database_at_a_limit_is_readable(sandbox, node, limit, mode, statement):
    """Also for the connection that was refused. A write and a sync of its rollback may first
    report the discarded changes."""
    path = Mount(sandbox, node, "mount").start().path / "blobs/db"
    create_database(sandbox, path, 1000)
    node.tally("limits", f"{limit}={path.stat().st_size + (400000 if limit == 'churn' else 50000)}")
    check = "SELECT count(*) FROM t; PRAGMA integrity_check;"
    refused = run("sqlite3", path, input=mode + f"\n{statement}" * 60 + f"\n{check}" * 3, status=1)
    after = run("sqlite3", path, mode + check).out.split()[-2:]
    assert after[1] == "ok" and after == refused.out.split()[-2:]
    if limit == "churn":
        used, most = churn(node)
        assert used >= most
        wait_for(lambda: shutil.disk_usage(path).free == 0)
        assert "tally limits churn=" in node.tally("set", "/blobs/new", "x", status=1).err
    node.tally("limits", f"{limit}=1G")
    run("sqlite3", path, mode + statement)


def test_a_database_is_readable_when_a_log_has_used_up_the_quota(sandbox, node):
    """WAL mode creates its journal even for a query."""
    path, query = Mount(sandbox, node, "mount").start().path / "blobs/db", "SELECT v FROM t"
    run("sqlite3", path, WAL + "CREATE TABLE t(v); INSERT INTO t VALUES (7)")
    node.tally("limits", f"bytes={(limit := path.stat().st_size + 100)}")
    run("sh", "-c", f"while echo >>{path}.log; do :; done")
    assert run("sqlite3", path, WAL + query).out.split()[-1] == "7"
    run("sh", "-c", f"n=0; while touch {path}.{'x' * 200}$n; do n=$((n + 1)); done")
    used = int(re.search(r"^bytes +(\d+)", node.tally("limits").out, re.M)[1])
    assert limit < used <= limit + 4096
    node.tally("limits", "bytes=0", "entries=1")
    assert "unable to open database file" in run("sqlite3", path, WAL + query, status=14).err
    assert run("sqlite3", f"file:{path}?immutable=1", query).out == "7\n"


def test_a_hot_journal_is_rolled_back_beyond_the_margin(sandbox, node):
    directory = Mount(sandbox, node, "mount").start().path / "blobs"
    create_database(sandbox, sandbox.dir / "local", 9300)
    run("sqlite3", sandbox.dir / "local", "PRAGMA synchronous=OFF; BEGIN;" + UPDATE * 20,
        f".shell cp {sandbox.dir}/local {sandbox.dir}/local-journal {directory}")
    node.tally("set", "/blobs/old", "x" * 9999)
    node.tally("set", "/blobs/old", "y")
    node.tally("limits", "churn=1")
    assert run("sqlite3", directory / "local", "PRAGMA integrity_check").out == "ok\n"
    assert not (directory / "local-journal").exists()


def test_appends_resume_after_the_grace_period(sandbox):
    def appends():
        return run("sh", "-c", 'echo x >>"$0" && echo ok; true', path).out == "ok\n"

    node = Node(sandbox, config={"blobs": {"grace": 3}}).start()
    node.tally("limits", f"churn={100000 + 5 * BLOCK}")
    path = Mount(sandbox, node, "mount").start().path / "blobs/log"
    put(path, data := os.urandom(100000))
    count = next(n for n in range(1000) if not appends())
    wait_for(appends, "the end of the grace period")
    assert_same(get(path), data + b"x\n" * (count + 1))


def patch(client, digest, size, offset=0, length=8, fill=os.urandom):
    response = client.request("POST", f"blob/patch?hash={digest}&size={size}",
                              struct.pack("<II", offset, length) + fill(length))
    return response.status == 200 and response.json["hash"]


def upload(client, data):
    response = client.request("PUT", "blob/chunk", data)
    return response.status == 200 and response.json["hash"]


def erasures(client, first, _):
    large, offsets = patch(client, first, MIB, 0, 400000), iter(range(0, MIB, 8))
    return lambda: patch(client, large, MIB, next(offsets), fill=bytes)


def forks_of_a_large_patch(client, first, _):
    large = patch(client, first, MIB, 0, 400000)
    return lambda: patch(client, large, MIB)


def small_chunks_that_grow(client, *_):
    return lambda: (small := upload(client, os.urandom(8))) and patch(client, small, CHUNK)


def patches_uploaded_whole(client, first, data):
    def attack():
        head = os.urandom(8)
        client.request("POST", f"blob/patch?hash={first}&size={MIB}", struct.pack("<II", 0, 8) + head)
        return upload(client, head + data[8:])
    return attack


def commit(client, digest, size=MIB):
    return client.expect(200, "POST", f"blob/commit?key=file&size={size}", bytes.fromhex(digest))


def old_patches_uploaded_whole(client, first, data):
    """They are current, or have been retained, when that happens."""
    def attack():
        head, digest = made.pop()
        if len(made) % 2:
            commit(client, digest)
        return upload(client, head + data[8:]) and len(made) > 1

    made = []
    for head in (os.urandom(8) for _ in range(30)):
        response = client.request("POST", f"blob/patch?hash={first}&size={MIB}",
                                  struct.pack("<II", 0, 8) + head)
        if response.status == 200:
            commit(client, response.json["hash"])
            made.append((head, response.json["hash"]))
    client.expect(200, "POST", "blob/retain", b"".join(bytes.fromhex(each) for _, each in made))
    return attack


def bases_of_one_chunk(client, first, data):
    """Each is a patch that must then be stored whole."""
    def attack():
        head = os.urandom(8)
        base = patch(client, first, MIB, fill=lambda _: head)
        patch(client, other, MIB, fill=lambda _: head)  # in another form, it has no base
        return base and patch(client, base, MIB, fill=lambda _: b"the same")

    other = upload(client, b"another!" + data[8:])
    return attack


def patches_as_new_blobs(client, first, _):
    """The history and the archive store them whole."""
    def attack():
        if digest := patch(client, first, MIB):
            commit(client, digest)
            return client.expect(202, "POST", "blob/delete?key=file")
    return attack


@pytest.mark.parametrize("store", ["disk", "s3"])
@pytest.mark.parametrize("prepare", [forks_of_a_large_patch, small_chunks_that_grow,
                                     patches_uploaded_whole, old_patches_uploaded_whole, erasures,
                                     bases_of_one_chunk, patches_as_new_blobs])
def test_a_tenant_cannot_take_more_than_its_limit(sandbox, store, prepare):
    env = {**start_s3(sandbox), "TALLY_BLOBS_BACKEND": "s3",
           "TALLY_BLOBS_S3": "s3://tally/blobs"} if store == "s3" else {}
    node = Node(sandbox, env=env).start()
    node.tally("limits", "churn=8M")
    client, data = node.remote_client(), os.urandom(MIB)
    attack = prepare(client, upload(client, data), data)
    all(attack() for _ in range(40))
    assert churn(node)[0] >= 8 * MIB
    assert bytes_of(node) <= (12 if prepare is erasures else 10) * MIB + 2 * CHUNK


def test_reverts_cannot_take_more_than_the_limit(sandbox):
    node = Node(sandbox, config={"blobs": {"grace": 2}}).start()
    node.tally("limits", "churn=4M")
    client = node.remote_client()
    commit(client, digest := upload(client, os.urandom(MIB)))
    revisions = [commit(client, digest := patch(client, digest, MIB)).json["revision"]
                 for _ in range(40)]
    wait_for(lambda: len(list(node.data.glob("blobs/??/*"))) == 1, "the collection")
    node.stop()
    node.configure({"blobs": {"grace": 3600}})
    node.start()
    results = [node.tally("revert", revision, "--exact", "--force", "--yes", status=None)
               for revision in revisions[:-13:-1]]
    assert results[0].status == 0 and "tally limits churn=" in results[-1].err
    assert bytes_of(node) <= 8 * MIB


def test_a_chunk_that_is_uploaded_again_beyond_the_limit_remains(sandbox):
    """Otherwise, it would be readable only if another tenant had it."""
    node = Node(sandbox, config={"blobs": {"grace": 2}}).start()
    node.tally("limits", "churn=1")
    client, data = node.remote_client(), os.urandom(1000)
    digest = upload(client, data)
    node.tally("tenant", "create", "other")
    assert upload(node.remote_client("other"), b"witness")
    wait_for(lambda: upload(client, data) == digest and node.metric("tally_blob_collected_total"))
    commit(client, digest, len(data))


def test_the_charge_does_not_reveal_another_tenants_base(node):
    def charge(guess):
        before = client.get("limits")["usage"]["churn_bytes"]
        client.expect(200, "POST", f"blob/patch?hash={blank}&size={MIB}",
                      struct.pack("<II", 0, len(guess)) + guess)
        return client.get("limits")["usage"]["churn_bytes"] - before

    node.tally("tenant", "create", "curious")
    client, secret = node.remote_client("curious"), os.urandom(9000)
    blank = upload(client, bytes(MIB))
    filled = upload(node.remote_client(), secret.ljust(MIB, b"\0"))
    node.remote_client().expect(200, "POST", f"blob/patch?hash={filled}&size={MIB}",
                                struct.pack("<II", 0, 9000) + bytes(9000))
    assert charge(b"first") and charge(secret + b".") == charge(os.urandom(9001))


@pytest.mark.parametrize("seed", range(4))
def test_the_charge_does_not_reveal_another_tenants_chunks(node, seed):
    """Two tenants do the same with different data. A third uploads some of the first one's."""
    def charges(tenant, is_shadowed):
        node.tally("tenant", "create", tenant)
        client, other = node.remote_client(tenant), node.remote_client()
        choices, rest, used = random.Random(seed), os.urandom(10 * BLOCK), []
        known = [(upload(client, head + rest), head) for head in (b"aa", b"bb")]
        for _ in range(150):
            (digest, head), at = choices.choice(known[-6:]), choices.randrange(2)
            byte = choices.choice([b"a", b"b", b"c"])
            head = head[:at] + byte + head[at + 1:]
            known.append((patch(client, digest, len(head + rest), at, 1, lambda _: byte), head))
            if choices.random() < 0.2 and is_shadowed:
                assert upload(other, head + rest)
            used.append(client.get("limits?consistency=linearizable")["usage"]["churn_bytes"])
        return used

    assert charges("curious", True) == charges("control", False)


def test_a_node_that_missed_the_patches_stores_them_as_patches(cluster, host):
    absent, client = cluster.followers()[0], cluster.leader().remote_client()
    cluster.assign(next(node for node in cluster.followers() if node != absent), "voter")
    cluster.assign(absent, "voter")
    absent.kill()
    first = upload(client, os.urandom(CHUNK))
    digests = [patch(client, first, CHUNK) for _ in range(10)]
    before = bytes_of(absent.start())
    for digest in digests:
        client.expect(200, "POST", f"blob/commit?key=missed&size={CHUNK}", bytes.fromhex(digest))
        absent.api.expect(200, "GET", "blob/get?key=missed&consistency=linearizable")
    assert bytes_of(absent) - before < 1.5 * CHUNK


def test_patches_move_to_a_bucket(sandbox):
    """Their base may move first."""
    node = Node(sandbox).start()
    mount, model = Mount(sandbox, node, "mount").start(), {}
    for n in range(8):
        put(mount.path / f"blobs/base{n}", data := os.urandom(100000))
        put(mount.path / f"blobs/log{n}", data)
        put(mount.path / f"blobs/log{n}", b"line\n", APPEND)
        model |= {f"base{n}": data, f"log{n}": data + b"line\n"}
    mount.stop()
    node.stop()
    node.env |= {**start_s3(sandbox), "TALLY_BLOBS_BACKEND": "s3", "TALLY_BLOBS_S3": "s3://tally/b"}
    node.start().wait_for_log("all blob chunks are in the bucket")
    node.stop()
    for path in node.data.glob("blobs/??/*"):
        path.unlink()
    node.start()
    for key, data in model.items():
        assert_same(node.api.expect(200, "GET", f"blob/get?key={key}", Accept=RAW).body, data)


def test_overwritten_bytes_leave_the_disk(sandbox):
    node = Node(sandbox, config={"blobs": {"grace": 1}}).start()
    path = Mount(sandbox, node, "mount").start().path / "blobs/file"
    put(path, b"a secret" + (rest := os.urandom(100000)))
    put(path, b"redacted", os.O_WRONLY)
    node.tally("history", "purge", "file", "--yes")
    wait_for(lambda: run("grep", "-rq", "a secret", node.data / "blobs", status=None).status == 1)
    assert_same(get(path), b"redacted" + rest)
