# SPDX-License-Identifier: Apache-2.0
"""Corrupt one file per round, and check that nodes never serve wrong data.

Each round combines a fault, a kind of file and a victim; 75 rounds cover all
combinations. A cluster must return to three voters with every acknowledged
write. A single node may instead exit and name the remedy, or refuse a lost chunk.
Rounds run in parallel, and each worker has its own cluster and single node.

The background scrub is off, so the final table shows which faults are detected
at startup or by reads, and which only by a scrub.
"""
import collections
import concurrent.futures
import http.client
import itertools
import os
import random
import re
import shutil
import signal
import threading

import tallytest
from tallytest import FULL, JSON, RAW, Cluster, Node, seed

FAULTS = ["bit flip", "zeroed page", "truncation", "older copy", "missing file"]
FILES = {
    "store": ["state/data.mdb"],
    "open segment": ["raft/open-*"],
    "closed segment": ["raft/0*-0*"],
    "metadata": ["raft/metadata?", "raft/snapshot-*", "node.json", "peers", "log-mark"],
    "chunk": ["blobs/??/*"],
}
VICTIMS = ["leader", "follower", "single"]
OUTCOMES = ["at start", "in use", "scrub only", "harmless"]
DETECTED = re.compile(r"alarm=corrupt|cannot start|store is corrupt| restarted |"
                      r"was deleted|chunk.* corrupt|corrupt.* chunk")
PAGE = 4096
ROUNDS = int(os.environ.get("TEST_ROUNDS", 300 if FULL else 6))
WORKERS = 6 if FULL else 3
ENV = dict(TALLY_RAFT_ELECTION_TIMEOUT_MS=400, TALLY_RAFT_HEARTBEAT_MS=40,
           TALLY_RAFT_SNAPSHOT_ENTRIES=100, TALLY_MIN_FREE_BYTES=0, TALLY_SPIN_US=0,
           TALLY_STORE_SCRUB=0, TALLY_BLOBS_SCRUB=0)
stopping = threading.Event()


def wait_for(what, condition):
    def check():
        if stopping.is_set():
            raise concurrent.futures.CancelledError
        return condition()

    return tallytest.wait_for(check, what)


def call(node, *request, **headers):
    """Return the Response, or None if there is no complete one."""
    try:
        with node.client(timeout=20) as client:
            return client.request(*request, **headers)
    except (OSError, http.client.HTTPException):
        return None


def document(node, *request, **headers):
    """Return the JSON of a successful response, or else nothing."""
    response = call(node, *request, **headers)
    return response.json if response and response.status == 200 else {}


def stop(node, signum=signal.SIGKILL):
    """A corrupt node may exit with any status."""
    node.process.send_signal(signum)
    node.wait()


def has_exited(node):
    return node.process.poll() is not None


def is_ready(node):
    return bool(document(node, "GET", "/readyz"))


def scrub(node):
    """Return the result, or None if the node restarts or exits meanwhile."""
    def final_state():
        state = document(node, "GET", "admin/scrub")
        return state.get("state") != "running" and [state]

    if not document(node, "POST", "admin/scrub?wait=false"):
        return None
    state, = wait_for("the end of a scrub", final_state)
    return state if state.get("state") in ("done", "failed") else None


def files_of(node, kind):
    return sorted(path for pattern in FILES[kind] for path in node.data.glob(pattern))


class Group:
    """A cluster or a single node, and the values that it has acknowledged."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.expected = {}
        self.count = 0

    def is_healthy(self):
        for n in self.nodes:
            assert not has_exited(n), f"{n.data}: exit status {n.process.returncode}"
            members = document(n, "GET", "/cluster").get("members", [])
            if ([(m["role"], m["status"]) for m in members] !=
                    [("voter", "alive")] * len(self.nodes) or not is_ready(n)):
                return False
        return True

    def with_role(self, role):
        return [n for n in self.nodes if document(n, "GET", "/status").get("role") == role]

    def post(self, rng, path, body, content_type=JSON):
        headers = {"Content-Type": content_type}
        if path == "bump":
            headers["Idempotency-Key"] = f"bump-{self.count}"
        node = rng.choice(self.nodes)

        def is_acknowledged():
            assert not has_exited(node), f"{node.data}: exit status {node.process.returncode}"
            return document(node, "POST", path, body, **headers)
        wait_for(path, is_acknowledged)

    def write(self, rng, n):
        for _ in range(n):
            key = f"k{rng.randrange(60)}"
            value = "value=" + rng.randbytes(rng.choice([8, 8, 100, 3000])).hex()
            self.post(rng, "set", {"key": key, "value": value})
            self.expected["get?key=" + key] = value
        self.count += 1
        self.post(rng, "bump", '{"key":"count","value":"1"}')
        self.expected["get?key=count"] = str(self.count)

    def write_blob(self, rng):
        key, blob = f"b{rng.randrange(3)}", rng.randbytes(10000)
        self.post(rng, "blob/set?key=" + key, blob, RAW)
        self.expected["blob/get?key=" + key] = blob

    def check(self, node):
        """Fail on any wrong response. Return whether all reads succeeded."""
        is_complete = True
        for path, value in self.expected.items():
            r = call(node, "GET", path)
            if r and r.status == 200:
                assert (r.body if isinstance(value, bytes) else str(r.json["data"])) == value, path
                continue
            assert not r or r.status >= 500, r
            is_complete = False
            if not r or r.status != 500:
                break
        return is_complete


def used(data):
    return len(data.rstrip(b"\0"))


def corrupt(rng, fault, contents, older):
    """Apply fault to one of the files in contents, and describe the change."""
    path = rng.choice([p for p in contents if used(contents[p])] or list(contents))
    data = contents[path]
    at = rng.randrange(max(used(data), 1))
    if fault == "missing file":
        os.unlink(path)
    elif fault == "truncation":
        os.truncate(path, at)
    elif fault == "older copy":
        # An immutable file gets the contents of another, as by a misdirected
        # write. A file that has disappeared since the copy was taken returns.
        path = rng.choice([p for p in older if used(older[p])] or list(older))
        others = [d for p, d in older.items() if p != path and d != older[path]]
        data = older[path]
        if contents.get(path) == data and others:
            data = rng.choice(others)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as f:
            f.write(data)
            f.truncate()
    else:
        offsets = [at]
        # Most of a store is free pages, so often aim at every copy of a value.
        values = re.findall(rb"value=[0-9a-f]{16}", data)
        if values and rng.random() < 0.5:
            offsets = [m.end() - 1 for m in re.finditer(rng.choice(values), data)]
        with open(path, "r+b") as f:
            for at in offsets if data else []:
                if fault == "bit flip":
                    os.pwrite(f.fileno(), bytes([data[at] ^ 1 << rng.randrange(8)]), at)
                else:
                    at -= at % PAGE
                    os.pwrite(f.fileno(), bytes(min(PAGE, len(data) - at)), at)
    return f"{path} at byte {at}"


def copy_files(group, node, kind):
    """Read the files of a node that may be running, and wait until it has some."""
    def attempt():
        try:
            files = {p: p.read_bytes() for p in files_of(node, kind)}
        except FileNotFoundError:
            return None
        return {p: data for p, data in files.items()
                if kind != "chunk" or data in group.expected.values()}
    return wait_for(f"a {kind}", attempt)


def has_closed_segment(group, node, rng):
    if files_of(node, "closed segment"):
        return True
    group.write(rng, 1)
    stop(node)  # the next start closes the open segment
    node.launch()
    wait_for("a healthy group", group.is_healthy)
    return False


def is_settled(group, node):
    if len(group.nodes) > 1:
        return group.is_healthy() and group.check(node)
    if has_exited(node) or not is_ready(node):
        return has_exited(node)
    return group.check(node) or is_ready(node)


def play(group, rng, fault, kind, victim, describe):
    """Run one round. Return its outcome, and whether the group is still usable."""
    group.write(rng, 10)
    group.write_blob(rng)
    group.write_blob(rng)
    role = "follower" if victim == "follower" else "leader"
    node = rng.choice(wait_for(role, lambda: group.with_role(role)))
    wait_for("a closed segment", lambda: has_closed_segment(group, node, rng))
    wait_for("replication", lambda: group.check(node))
    older = copy_files(group, node, kind)
    if fault == "older copy" and rng.random() < 0.5:
        stop(node, signal.SIGTERM)
        node.launch()
        wait_for("a healthy group", group.is_healthy)
    group.write(rng, 10)
    wait_for("replication", lambda: group.check(node))

    is_live = rng.random() < 0.5
    if not is_live:
        stop(node, rng.choice([signal.SIGKILL, signal.SIGTERM]))
    offset = len(node.log())
    change = corrupt(rng, fault, copy_files(group, node, kind), older)
    describe(change + (" while running" if is_live else ""))
    if not is_live:
        node.launch()
        wait_for("the start", lambda: has_exited(node) or call(node, "GET", "/healthz"))
    outcome = "at start" if not is_live and DETECTED.search(node.log()[offset:]) else None
    group.check(node)
    wait_for("the repair", lambda: is_settled(group, node))
    if not outcome and (DETECTED.search(node.log()[offset:]) or not group.check(node)):
        outcome = "in use"

    def is_scrubbed():
        result = scrub(node)
        results.append(result)
        return is_settled(group, node) and (result or has_exited(node))
    results = []
    wait_for("a scrub", is_scrubbed)
    if not outcome and (DETECTED.search(node.log()[offset:]) or
                        any(r and r["corrupt_chunks"] for r in results)):
        outcome = "scrub only"

    # Some files are read only at startup.
    if is_live and not has_exited(node):
        stop(node)
        node.launch()
        wait_for("the start", lambda: has_exited(node) or is_ready(node))
        if not outcome and DETECTED.search(node.log()[offset:]):
            outcome = "at start"
        group.check(node)

    if has_exited(node):
        last = node.log()[offset:].splitlines()[-1]
        assert node.process.returncode in (1, 3), f"exit status {node.process.returncode}"
        assert "tally recover" in last or "node.json" in last, f"no remedy: {last}"
        return outcome, False
    is_intact = results[-1]["state"] == "done"
    if victim != "single":
        assert is_intact, f"the scrub reports {results[-1]}"
        for n in group.nodes:
            wait_for("all values", lambda: group.is_healthy() and group.check(n))
    return outcome or "harmless", is_intact and group.check(node)


def start_group(sandbox, name, is_single):
    nodes = ([Node(sandbox, name, env=ENV, socket_only=True)] if is_single else
             Cluster(sandbox, symmetric=True, prefix=name + "-", env=ENV, socket_only=True).nodes)
    for node in nodes:
        node.stops_gracefully = False
        node.launch()
    group = Group(nodes)
    wait_for("a new group", group.is_healthy)
    return group


def work(sandbox, name, rounds):
    """Play rounds from the shared iterator. Return the fault, kind and outcome of each."""
    groups, results = {}, []
    for number, round_seed, (fault, kind, victim) in rounds:
        title, is_single = f"{name}, round {number}, {victim}, {kind}, {fault}", victim == "single"
        print(title)
        if is_single not in groups:
            groups[is_single] = start_group(sandbox, name, is_single)
        outcome, is_usable = play(groups[is_single], random.Random(round_seed), fault, kind, victim,
                                  lambda change: print(f"{title}: {change}"))
        print(f"{title}: {outcome}")
        results.append((fault, kind, outcome))
        if not is_usable:
            assert is_single, "the cluster did not recover"
            node, = groups.pop(is_single).nodes
            stop(node)
            shutil.rmtree(node.dir)
    for node in (node for group in groups.values() for node in group.nodes):
        stop(node)
    return results


def print_outcomes(results):
    counts = collections.Counter(results)
    print(f"\n{'':30}" + "".join(f"{o:>12}" for o in OUTCOMES))
    for kind, fault in itertools.product(FILES, FAULTS):
        if any(r[:2] == (fault, kind) for r in results):
            print(f"{kind + ', ' + fault:30}" +
                  "".join(f"{counts[fault, kind, o]:12}" for o in OUTCOMES))


def test_no_corruption_leads_to_wrong_data(sandbox, capsys):
    rng = random.Random(seed())
    combinations = list(itertools.product(FAULTS, FILES, VICTIMS))
    rng.shuffle(combinations)
    rounds = iter([(i, rng.random(), combinations[i % len(combinations)]) for i in range(ROUNDS)])
    with concurrent.futures.ThreadPoolExecutor(WORKERS) as pool:
        workers = [pool.submit(work, sandbox, f"w{i}", rounds) for i in range(WORKERS)]
        try:
            results = [r for w in concurrent.futures.as_completed(workers) for r in w.result()]
        finally:
            stopping.set()
    assert len(results) == ROUNDS
    with capsys.disabled():
        print_outcomes(results)
