# SPDX-License-Identifier: Apache-2.0
"""`tally status --check` is critical on exactly the nodes through which a write fails, is OK only
while the cluster has all that was set up, and prints a next step that makes it OK again."""
import contextlib
import http.client
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tallytest import BUILD, DEADLINE_S, RAW, Client, Cluster, run, tally, wait_for
from tallytest.conditions import node_environment, start_s3_proxy
from tallytest.namespace import unshare_mounts

pytestmark = pytest.mark.root

OK, WARNING, CRITICAL = range(3)
MIB = 1 << 20
SHAPES = {"one": ["voter"], "standby": ["voter", "standby"], "two": ["voter"] * 2,
          "three": ["voter"] * 3}


# A fault is a generator. It yields the next step that the status must print, and then takes it.

def stopped(node):
    node.stop()
    yield "start the node"
    node.start()


def killed(node):
    node.kill()
    yield "start the node"
    node.start()


def paused(node):
    node.is_paused = True
    with node.paused():
        yield "start the node or fix the network"
    node.is_paused = False


def lost(node):
    """Two nodes lose a voter permanently."""
    survivor, = node.cluster.others(node)
    node.kill()
    yield "tallyd-setup takeover"
    assert "member remove" not in advice(survivor)
    survivor.stop()
    tally("recover", "-D", survivor.data, "--yes", "--force")
    accept_size(survivor.start())


def removed(node):
    node.kill()
    yield "tally member remove"
    node.cluster[1].wait_for_tally("member", "remove", node.name)
    accept_size(node.cluster[1])


def accept_size(node):
    wait_for(lambda: "tally member expect" in advice(node), "the advice to accept the size")
    assert check(node) == WARNING
    node.wait_for_tally("member", "expect")


def spare(node):
    node.cluster.assign(node, "spare")
    yield "tally member promote"
    node.cluster.assign(node, "voter")


def demoted(node):
    node.cluster.assign(node, "standby")
    yield "tally member promote"
    node.cluster.assign(node, "voter")


def drained(node):
    node.tally("drain")
    yield "tally undrain"
    node.tally("undrain")


def filled(disk, left, step):
    def fill():  # this fails if the node takes more than `left` meanwhile
        size = shutil.disk_usage(disk).free - left
        return run("fallocate", "-l", size, disk / "filler", status=None).status == 0

    wait_for(fill, "a full disk")
    yield step
    (disk / "filler").unlink()


def full(node):
    return filled(node.disk, 4 * MIB, "free disk space")


def blobs_full(node):
    return filled(node.volume, 4 * MIB, "add space")


def blobs_missing(node):
    run("mount", "-t", "tmpfs", "-o", "mode=700", "none", node.volume)
    yield "mount that node's volume"
    run("umount", "--lazy", node.volume)


def cache_missing(node):
    """The same, with the blobs in a bucket."""
    return blobs_missing(node)


def store_full(node):
    with node.remote_client(Content_Type=RAW) as client:
        wait_for(lambda: client.request("PUT", f"set?key=large/{os.urandom(8).hex()}",
                                        os.urandom(50000)).status == 507, "a full store")
    yield "delete data"
    node.tally("delete", "-r", "large/", "--yes")


def stalled(node, calls="sync /"):
    rule = node.sandbox.write(f"{node.name}/rule", f"{calls} hang 0")
    can_write(node, 0.2)
    yield "check the disk"
    rule.unlink()


def log_stalled(node):
    return stalled(node, "write /raft/")


def no_bucket(node):
    """The proxy answers, because MinIO recreates a bucket that is deleted during an upload."""
    node.sandbox.write("fault", "no-bucket")
    for each in node.cluster:  # a node notices when it uses the bucket
        can_write(each, DEADLINE_S)
    yield "restore access to blobs.s3"
    node.sandbox.write("fault", "")


# The shape, the fault of each node, and the running nodes through which a write fails. Node 1 is
# the leader.
CASES = [
    ("one", {1: full}, {1}),
    ("one", {1: drained}, set()),
    ("standby", {2: full}, set()),
    ("standby", {1: blobs_missing}, {1, 2}),
    ("standby", {1: lost}, {2}),
    ("standby", {2: removed}, set()),
    ("two", {2: log_stalled}, {1, 2}),
    ("two", {2: stopped}, {1}),
    ("two", {1: no_bucket}, {1, 2}),
    ("three", {1: full}, set()),
    ("three", {2: full, 3: killed}, {1, 2}),
    ("three", {2: full, 3: blobs_full}, {3}),
    ("three", {1: store_full}, {1, 2, 3}),
    ("three", {3: spare}, {3}),
]
LONG_CASES = [
    ("one", {1: store_full}, {1}),
    ("one", {1: blobs_full}, {1}),
    ("one", {1: blobs_missing}, {1}),
    ("one", {1: cache_missing}, set()),
    ("standby", {1: full}, {1, 2}),
    ("standby", {2: blobs_full}, {2}),
    ("standby", {1: log_stalled}, {1, 2}),
    ("standby", {1: paused}, {2}),
    ("two", {1: full}, {1, 2}),
    ("two", {2: blobs_full}, {1, 2}),
    ("two", {1: lost}, {2}),
    ("three", {2: full, 3: full}, {1, 2, 3}),
    ("three", {2: blobs_missing, 3: blobs_full}, {1, 2, 3}),
    ("three", {3: stalled}, {3}),
    ("three", {1: killed}, set()),
    ("three", {2: paused, 3: paused}, {1}),
    ("three", {3: demoted}, set()),
]


def check(node):
    return node.tally("status", "--check", status=(OK, WARNING, CRITICAL)).status


def advice(node):
    return "\n".join(reason["action"] for reason in node.api.get("/status")["reasons"])


def can_write(node, timeout):
    """Return whether a client with an API key can store both a value and a blob."""
    with contextlib.suppress(OSError, http.client.HTTPException), \
            Client(node.url(), key=node.key, tenant="default", timeout=timeout, Content_Type=RAW) as client:
        return all(client.request("PUT", f"{route}?key={os.urandom(8).hex()}",
                                  os.urandom(100)).status == 200 for route in ("set", "blob/set"))
    return False


def expect(cluster, failing, otherwise):
    """Wait until the check and a write agree with the table, before and after that write."""
    nodes = [node for node in cluster if node.process and not node.is_paused]
    verdicts = {node: CRITICAL if node in failing else otherwise for node in nodes}

    def has_verdicts():
        return {node: check(node) for node in nodes} == verdicts

    def agrees():
        if not has_verdicts():
            return False
        with ThreadPoolExecutor() as pool:
            writes = list(pool.map(lambda node: can_write(node, 0.5 if node in failing else 5),
                                   nodes))
        return writes == [node not in failing for node in nodes] and has_verdicts()

    try:
        wait_for(agrees)
    except AssertionError:
        pytest.fail(f"expected {verdicts}, but the checks and writes are " + str({
            node: (node.tally("status", "--check", status=None).out, can_write(node, 5))
            for node in nodes}))
    return nodes


def small_disk(sandbox, path, mib):
    path.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size={mib}M,mode=700", "none", path)
    sandbox.callback(run, "umount", "--lazy", path)
    return path


def set_up(sandbox, roles, faults):
    if not unshare_mounts():
        pytest.skip("cannot create a mount namespace")
    injects = not {stalled, log_stalled}.isdisjoint(faults)
    if injects and os.environ["enable_sanitizers"] != "no":
        pytest.skip("the preloaded library conflicts with sanitizers")
    cluster = Cluster(sandbox, len(roles), env={
        "TALLY_MIN_FREE_BYTES": "8M", "TALLY_MAX_STORE_BYTES": "1M"}).name_members()
    has_bucket = not {no_bucket, cache_missing}.isdisjoint(faults)
    s3 = start_s3_proxy(sandbox, node_environment(sandbox, "s3", 0)) if has_bucket else {}
    for node, role in zip(cluster, roles):
        node.cluster, node.is_paused = cluster, False
        node.disk = small_disk(sandbox, node.dir / "disk", 400)
        node.data = node.disk / "data"
        node.volume = node.env["TALLY_BLOBS_DIR"] = small_disk(sandbox, node.dir / "volume", 100)
        node.options += ["--role", role]
        node.env |= s3
        if injects:
            node.env |= {"LD_PRELOAD": BUILD / "tests/fault/inject.so",
                         "INJECT_FILE": node.dir / "rule"}
    cluster[1].start()
    for node in cluster.others(cluster[1]):
        node.launch()
    key = Path(cluster[1].key_file()).read_text().strip()
    for node in cluster:
        node.wait_until_ready().key = key
    cluster[1].wait_for_tally("member", "expect", len(roles))
    return cluster


def parameter(case):
    shape, faults, _ = case
    name = "-".join([shape, *(f"{fault.__name__}{n}" for n, fault in faults.items())])
    return pytest.param(*case, id=name, marks=[pytest.mark.full] * (case in LONG_CASES))


@pytest.mark.parametrize("shape, faults, failing", map(parameter, CASES + LONG_CASES))
def test_check_agrees_with_a_write(sandbox, shape, faults, failing):
    cluster = set_up(sandbox, SHAPES[shape], faults.values())
    wait_for(lambda: all(check(node) == OK for node in cluster), "a healthy cluster")

    running = [fault(cluster[n]) for n, fault in faults.items()]
    steps = [next(fault) for fault in running]
    nodes = expect(cluster, [cluster[n] for n in failing], WARNING)
    for node in nodes:
        wait_for(lambda: all(step in advice(node) for step in steps), f"{node} to advise {steps}")
    if set(faults.values()) <= {full, store_full, blobs_full}:  # reads and deletions work
        for node in nodes:
            node.wait_until_ready()

    for fault in running:
        next(fault, None)
    expect(cluster, [], OK)


def test_a_standby_counts_only_as_the_second_node(sandbox):
    voter, _ = set_up(sandbox, SHAPES["standby"], [])
    voter.tally("member", "expect", 3)
    wait_for(lambda: "has 1 of the 3 voters" in voter.tally("status").out, "the warning")
    assert "tally member promote" in advice(voter)
    assert voter.tally("member", "expect").out == "the cluster should have 2 nodes\n"
    wait_for(lambda: check(voter) == OK, "a healthy cluster")
