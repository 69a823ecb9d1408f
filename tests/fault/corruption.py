# SPDX-License-Identifier: Apache-2.0
"""Corrupt one file per round, and check that nodes never serve wrong data.

usage: corruption.py WORK SEED ROUNDS PORT...

Each round combines a fault, a kind of file and a victim; 75 rounds cover all
combinations. A cluster must return to three voters with every acknowledged
write. A single node may instead return errors, or exit and name the remedy.
Every three ports add a worker with its own cluster and single node.

The background scrub is off, so the final table shows which faults are detected
at startup or by reads, and which only by a scrub.
"""
import collections
import glob
import http.client
import itertools
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time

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
V1 = "/db/api/v1/"
PAGE = 4096
ENV = dict(os.environ, TALLY_RAFT_ELECTION_TIMEOUT_MS="400", TALLY_RAFT_HEARTBEAT_MS="40",
           TALLY_RAFT_SNAPSHOT_ENTRIES="100", TALLY_MIN_FREE_BYTES="0", TALLY_SPIN_US="0",
           TALLY_STORE_SCRUB="0", TALLY_BLOBS_SCRUB="0")
failed = threading.Event()


def wait_for(what, condition):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        if failed.is_set():
            sys.exit()
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)
    return result


def read(path):
    with open(path, "rb") as f:
        return f.read()


class Node:
    def __init__(self, path, options):
        os.makedirs(path)
        self.data, self.sock, self.log = (f"{path}/{n}" for n in ("data", "sock", "log"))
        self.options = options
        self.start()

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                ["tallyd", "-D", self.data, "-s", self.sock, *self.options],
                stdout=log, stderr=log, env=ENV)

    def stop(self, signum=signal.SIGKILL):
        self.process.send_signal(signum)
        self.process.wait()

    def call(self, method, path, body=None, headers=None):
        """Return the status, which is 0 without a complete response, and the body."""
        c = http.client.HTTPConnection("tally")
        c.sock = socket.socket(socket.AF_UNIX)
        c.sock.settimeout(20)
        try:
            c.sock.connect(self.sock)
            c.request(method, path, body, headers or {})
            response = c.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            return 0, b""
        finally:
            c.close()

    def document(self, path):
        status, body = self.call("GET", path)
        return json.loads(body) if status == 200 else {}

    def has_exited(self):
        return self.process.poll() is not None

    def is_ready(self):
        return self.call("GET", "/readyz")[0] == 200

    def scrub(self):
        """Return the result, or None if the node restarts or exits meanwhile."""
        if self.call("POST", V1 + "admin/scrub?wait=false")[0] != 200:
            return None
        while (state := self.document(V1 + "admin/scrub")).get("state") == "running":
            time.sleep(0.02)
        return state if state.get("state") in ("done", "failed") else None

    def files(self, kind):
        return sorted(p for pattern in FILES[kind] for p in glob.glob(f"{self.data}/{pattern}"))

    def logged(self, offset):
        return read(self.log)[offset:].decode(errors="replace")


class Group:
    """A cluster or a single node, and the values that it has acknowledged."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.expected = {}
        self.count = 0

    def is_healthy(self):
        for n in self.nodes:
            assert not n.has_exited(), f"{n.data}: exit status {n.process.returncode}"
            members = n.document("/cluster").get("members", [])
            if ([(m["role"], m["status"]) for m in members] !=
                    [("voter", "alive")] * len(self.nodes) or not n.is_ready()):
                return False
        return True

    def with_role(self, role):
        return [n for n in self.nodes if n.document("/status").get("role") == role]

    def post(self, rng, path, body, content_type="application/json"):
        headers = {"Content-Type": content_type}
        if path == "bump":
            headers["Idempotency-Key"] = f"bump-{self.count}"
        node = rng.choice(self.nodes)

        def is_acknowledged():
            assert not node.has_exited(), f"{node.data}: exit status {node.process.returncode}"
            return node.call("POST", V1 + path, body, headers)[0] == 200
        wait_for(path, is_acknowledged)

    def write(self, rng, n):
        for _ in range(n):
            key = f"k{rng.randrange(60)}"
            value = "value=" + rng.randbytes(rng.choice([8, 8, 100, 3000])).hex()
            self.post(rng, "set", json.dumps({"key": key, "value": value}))
            self.expected["get?key=" + key] = value
        self.count += 1
        self.post(rng, "bump", '{"key":"count","value":"1"}')
        self.expected["get?key=count"] = str(self.count)

    def write_blob(self, rng):
        key, blob = f"b{rng.randrange(3)}", rng.randbytes(10000)
        self.post(rng, "blob/set?key=" + key, blob, "application/octet-stream")
        self.expected["blob/get?key=" + key] = blob

    def check(self, node):
        """Fail on any wrong response. Return whether all reads succeeded."""
        is_complete = True
        for path, value in self.expected.items():
            status, body = node.call("GET", V1 + path)
            if status == 200:
                got = body if isinstance(value, bytes) else str(json.loads(body)["data"])
                assert got == value, f"{path}: {got[:40]!r} instead of {value[:40]!r}"
                continue
            assert status == 0 or status >= 500, f"{path}: status {status}"
            is_complete = False
            if status != 500:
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
            files = {p: read(p) for p in node.files(kind)}
        except FileNotFoundError:
            return None
        return {p: data for p, data in files.items()
                if kind != "chunk" or data in group.expected.values()}
    return wait_for(f"a {kind}", attempt)


def has_closed_segment(group, node, rng):
    if node.files("closed segment"):
        return True
    group.write(rng, 1)
    node.stop()  # the next start closes the open segment
    node.start()
    wait_for("a healthy group", group.is_healthy)
    return False


def is_settled(group, node):
    if len(group.nodes) > 1:
        return group.is_healthy() and group.check(node)
    if node.has_exited() or not node.is_ready():
        return node.has_exited()
    return group.check(node) or node.is_ready()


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
        node.stop(signal.SIGTERM)
        node.start()
        wait_for("a healthy group", group.is_healthy)
    group.write(rng, 10)
    wait_for("replication", lambda: group.check(node))

    is_live = rng.random() < 0.5
    if not is_live:
        node.stop(rng.choice([signal.SIGKILL, signal.SIGTERM]))
    offset = os.path.getsize(node.log)
    change = corrupt(rng, fault, copy_files(group, node, kind), older)
    describe(change + (" while running" if is_live else ""))
    if not is_live:
        node.start()
        wait_for("the start", lambda: node.has_exited() or node.call("GET", "/healthz")[0])
    outcome = "at start" if not is_live and DETECTED.search(node.logged(offset)) else None
    group.check(node)
    wait_for("the repair", lambda: is_settled(group, node))
    if not outcome and (DETECTED.search(node.logged(offset)) or not group.check(node)):
        outcome = "in use"

    def is_scrubbed():
        result = node.scrub()
        results.append(result)
        return is_settled(group, node) and (result or node.has_exited())
    results = []
    wait_for("a scrub", is_scrubbed)
    if not outcome and (DETECTED.search(node.logged(offset)) or
                        any(r and r["corrupt_chunks"] for r in results)):
        outcome = "scrub only"

    # Some files are read only at startup.
    if is_live and not node.has_exited():
        node.stop()
        node.start()
        wait_for("the start", lambda: node.has_exited() or node.is_ready())
        if not outcome and DETECTED.search(node.logged(offset)):
            outcome = "at start"
        group.check(node)

    if node.has_exited():
        last = node.logged(offset).splitlines()[-1]
        assert node.process.returncode == 1, f"exit status {node.process.returncode}"
        assert "tally recover" in last or "node.json" in last, f"no remedy: {last}"
        return outcome, False
    is_intact = results[-1]["state"] == "done"
    if victim != "single":
        assert is_intact, f"the scrub reports {results[-1]}"
        for n in group.nodes:
            wait_for("all values", lambda: group.is_healthy() and group.check(n))
    return outcome or "harmless", is_intact and group.check(node)


def work(path, secret, ports, rounds, results):
    addresses = [f"127.0.0.1:{p}" for p in ports]
    groups, title = {}, "setup"

    def describe(change):
        nonlocal title
        title += ": " + change

    try:
        while rounds and not failed.is_set():
            number, seed, (fault, kind, victim) = rounds.pop()
            title = f"round {number}, {victim}, {kind}, {fault}"
            name = "single" if victim == "single" else "cluster"
            if name not in groups:
                groups[name] = Group([Node(f"{path}-0", [])] if name == "single" else [
                    Node(f"{path}-{i + 1}", ["--listen-peer", a, "--secret-file", secret,
                                             "--bootstrap-expect", "3",
                                             "--join", ",".join(addresses)])
                    for i, a in enumerate(addresses)])
                wait_for("a new group", groups[name].is_healthy)
            outcome, is_usable = play(groups[name], random.Random(seed), fault, kind,
                                      victim, describe)
            print(f"{title}: {outcome}", flush=True)
            results.append((fault, kind, outcome))
            if not is_usable:
                assert name == "single", "the cluster did not recover"
                groups.pop(name).nodes[0].stop()
                shutil.rmtree(f"{path}-0")
    except Exception as e:
        failed.set()
        print(f"FAIL: {title}: {e!r}", flush=True)
        raise
    finally:
        for group in groups.values():
            for node in group.nodes:
                node.stop()


def main(directory, seed, count, *ports):
    print(f"TEST_SEED={seed}", flush=True)
    rng = random.Random(int(seed))
    combinations = list(itertools.product(FAULTS, FILES, VICTIMS))
    rng.shuffle(combinations)
    rounds = [(i, rng.random(), combinations[i % len(combinations)])
              for i in reversed(range(int(count)))]
    results = []
    for signum in signal.SIGINT, signal.SIGTERM:
        signal.signal(signum, lambda *_: failed.set())
    workers = [threading.Thread(target=work, args=(
        f"{directory}/w{i // 3}", f"{directory}/secret", ports[i:i + 3], rounds, results))
        for i in range(0, len(ports), 3)]
    for w in workers:
        w.start()
    for w in workers:
        w.join()

    counts = collections.Counter(results)
    print(f"{'':30}" + "".join(f"{o:>12}" for o in OUTCOMES))
    for kind, fault in itertools.product(FILES, FAULTS):
        if any(r[:2] == (fault, kind) for r in results):
            print(f"{kind + ', ' + fault:30}" +
                  "".join(f"{counts[fault, kind, o]:12}" for o in OUTCOMES))
    return len(results) != int(count)


sys.exit(main(*sys.argv[1:]))
