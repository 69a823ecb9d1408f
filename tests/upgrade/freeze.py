# SPDX-License-Identifier: Apache-2.0
"""Add the fixture of this version to tests/data/frozen. Run it with `make freeze`.

VERSION.tar.xz holds the files of a crashed cluster:

    n1/data      a store that is still empty, and the whole log
    n2/data      the store after the first part of the log
    n3/data      a later store, with a lock, and a Raft snapshot
    expected     the store after the whole log
    repository   encrypted backups and the archive

The first part of the log is the random workload of tests/lib/workload.c, which has every
command. The second comes from real clients, and adds authors, API keys, retries and budgets.
VERSION.json is what the cluster reported while it was running; see frozen.py.

The cluster's clock is set back by more than a year. Every lease, grace period and short TTL has
therefore passed before the fixture is first used, and its tests behave alike on any later day."""
import json
import shutil
import subprocess
import time
from pathlib import Path

import frozen
from tallytest import BUILD, run, tally, wait_for

AGE_S = 400 * 86400
WORKLOAD_S = 3600  # more than the times in the workload span
PAST_SAMPLES = 12


def save_store(node, directory):
    directory.mkdir()
    with node.paused():
        shutil.copy(node.data / "state/data.mdb", directory)


def revision(node):
    return frozen.records(node.tally("dump", "app/").stdout)[0]["revision"]


def start_with_workload(sandbox, cluster):
    first = cluster[1].start()
    wait_for(lambda: list(sandbox.dir.glob("repository/bases/*/*")), "the first base")
    first.stop()
    shutil.copytree(first.data / "state", sandbox.dir / "store-n1")
    run(BUILD / "tests/upgrade/append_workload", first.data, int(time.time()) - AGE_S + 1)
    sandbox.write("clock", f"clock {WORKLOAD_S - AGE_S}")
    first.start()
    cluster.start().converge()
    first.tally("member", "expect", 3)
    first.tally("history", "limits", "--age", "3650d")


def write_as_clients(sandbox, node):
    """Return an API key of the tenant shop."""
    node.tally("tenant", "create", "shop")
    node.tally("-t", "shop", "limits", "entries=1000")
    key = node.tally("-t", "shop", "key", "create", "test-only", "--prefix", "cart/").out.strip()
    node.tally("-k", sandbox.write("shop.key", key), "set", "cart/1", "apples")
    node.tally("key", "revoke", node.create_key("--role", "readonly"))
    node.tally("set", "app/config", "port=8080\n")
    node.tally("cas", "app/config", "port=8080", "port=8081")
    node.tally("set", "app/century", "x", "--ttl", "36500d")
    node.tally("set", "/cache/session", "token")
    for _ in range(2):
        node.tally("bump", "app/counter", "--id", "retried")
    node.tally("txn", json.dumps({"compare": [{"key": "app/counter", "value": "0"}],
                                  "then": [{"op": "delete", "key": "app/config"}],
                                  "else": [{"op": "get", "key": "app/config"}]}))
    for last in b"first", b"other":
        node.tally("set", "/blobs/images/base", "-", input=b"tally\n" * 800000 + last)
    node.tally("publish", "deploys", "version 1")
    sandbox.write("site/index.html", "hello\n", 0o644)
    node.tally("apply", sandbox.dir / "site", "site", "--yes")
    node.tally("mirror", "site", sandbox.dir / "mirrored", "--once")
    return key


def write_more(node):
    node.tally("lock", "app/job", "tally", "set", "app/fenced", "yes")
    node.tally("set", "app/config", "a mistake")
    node.tally("revert", "app/config", "--since", revision(node) - 1, "--yes")
    node.tally("mv", "/blobs/images/base", "/blobs/images/old")
    node.tally("publish", "deploys", "version 2")


def take_backup(node, label, *options):
    node.tally("backup", "create", label, *options)
    return frozen.digest(frozen.contents(node))


def pack(sandbox, cluster, path):
    for node in cluster:
        shutil.copy(sandbox.dir / f"store-{node.name}/data.mdb", node.data / "state")
        (node.data / "reserve").unlink()
        for segment in node.data.glob("raft/open-*"):
            run("fallocate", "--dig-holes", segment)
    run("tar", "-cJf", path.resolve(), "--sparse", "--sort=name", "--numeric-owner", "--owner=0",
        "--group=0", "n1/data", "n2/data", "n3/data", "expected", "repository", cwd=sandbox.dir)


def freeze(sandbox, path):
    """Write `path`.tar.xz and `path`.json."""
    cluster = frozen.make_cluster(sandbox, env={
        "LD_PRELOAD": BUILD / "tests/fault/inject.so",
        "INJECT_FILE": sandbox.write("clock", f"clock {-AGE_S}")}).keep_leader()
    # The nodes will try these addresses again, so they must not be those of another test.
    peers = {node.peer: f"127.11.0.{n}:9082" for n, node in enumerate(cluster, 1)}
    for node in cluster:
        node.options = [peers.get(option, option) for option in node.options]
    start_with_workload(sandbox, cluster)
    save_store(cluster[2], sandbox.dir / "store-n2")

    node = cluster[2]
    expected = {"api_key": write_as_clients(sandbox, node)}
    expected["position"] = frozen.records(
        node.tally("--json", "events", "deploys").stdout)[0]["sequence"]
    expected["backups"] = {"full": take_backup(node, "full")}
    holder = sandbox.spawn("tally", "-s", node.socket, "lock", "--lease", 300, "app/held", "cat",
                           stdin=subprocess.PIPE, log="holder")
    wait_for(lambda: "app/held" in cluster[3].tally("lock", "list").out, "the lock")
    cluster[3].tally("gc", "log")
    save_store(cluster[3], sandbox.dir / "store-n3")
    write_more(node)
    expected["backups"]["incremental"] = take_backup(node, "incremental", "--incremental")
    node.tally("set", "app/archived", "only in the archive")

    last = expected["revision"] = revision(node)
    expected["contents"] = frozen.contents(node)
    expected["history"] = frozen.history(node, last)
    first = node.tally("--json", "history", "status").json["first_revision"]
    expected["past"] = {at: frozen.past(node, at)
                        for at in range(last - 1, first, (first - last) // PAST_SAMPLES)}
    # A restored cluster would at once remove the entries that had a short TTL.
    expected["restorable"] = [
        str(at) for at in expected["past"] if not any(
            "expires_at_ms" in line and "century" not in line
            for line in frozen.entries(node, "default", "--at", at))][::3]
    assert len(expected["restorable"]) > 1
    wait_for(lambda: node.tally("--json", "archive", "status").json["archived_revision"] >= last,
             "the archive")
    cluster.converge()
    save_store(cluster.leader(), sandbox.dir / "expected")
    for node in cluster:
        node.kill()
    holder.stdin.close()
    pack(sandbox, cluster, Path(f"{path}.tar.xz"))
    Path(f"{path}.json").write_text(json.dumps(expected, indent=1) + "\n")


def test_freeze(sandbox):
    version = tally("--version").out.split()[1]
    assert not list(frozen.FIXTURES.glob(f"{version}.*")), \
        f"{version} is frozen; raise the version in configure.ac to add another fixture"
    freeze(sandbox, frozen.FIXTURES / version)
