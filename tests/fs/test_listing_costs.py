# SPDX-License-Identifier: Apache-2.0
"""The cost of a listing follows what it shows, not what has accumulated. Each command runs on a
new node, and on one with a hundred times the changes, backups, events and audit records."""
import itertools
import os
import struct
import subprocess

import pytest

from tallytest import BUILD, DEADLINE_S, Node, run, wait_for
from tallytest.mount import Mount

# What a command may add at any size. The last four are the counters of tests/fault/count.c.
SLACK = {"requests": 15, "sent": 20_000, "records": 2000, "listed": 30, "reads": 20,
         "parsed": 20_000}
ALL = " ".join(SLACK)
# Each command, and the counts that may grow in proportion. $R is a recent revision, $B a backup.
BUDGETS = [
    ("tally history -n 10", ""),
    ("tally history -n 10 --all", ""),
    ("tally history -n 10 --patch --json", ""),
    ("tally history -n 10 --since 1d --until $R", ""),
    ("tally history -n 10 --author $(id -un)", ""),
    ("tally history -n 3 app", ""),
    ("tally history -n 3 hosts", "records"),  # a burst is grouped from its start
    ("tally history -n 10 old", ""),
    ("tally history -n 10 /blobs/", ""),
    ("tally history --since $R", ""),
    ("tally history status", ""),
    ("tally diff $R | grep app", ""),
    ("tally revert app --dry-run", ""),
    ("tally watch --from $R --limit 1", ""),
    ("ls -l history/$R/keys", ""),
    ("tally events topic --limit 10", ""),
    ("tally topic list; tail events/topic", ""),
    ("tally logs audit --lines 10; tail logs/audit", ""),
    ("tally status; cat status.json; ls -l cluster", ""),
    ("tally backup show $B", ""),
    ("tally get old --at $B", ""),
    ("ls -l backups/$B/; cat backups/$B/status backups/$B/tree/keys/old", ""),
    ("readlink backups/latest backups/hourly", "listed"),  # any name may be the newest
    ("tally backup status", "listed reads"),  # it checks every backup
    ("tally backup list", "sent listed parsed"),
    ("ls -l backups", ALL),
]


def preloading(*names, **env):
    return {"LD_PRELOAD": " ".join(str(BUILD / f"tests/fault/{name}.so") for name in names),
            "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0", **env}


class Site:
    """A node and its mount, with `scale` times the usual amount of everything."""

    def __init__(self, sandbox, scale):
        self.counters = sandbox.write(f"counters{scale}", "\0" * 32)
        clock = sandbox.dir / f"clock{scale}"
        self.node = node = Node(sandbox, f"node{scale}", env=preloading(
            "count", "inject", COUNT_FILE=self.counters, INJECT_FILE=clock)).start()
        node.tally("set", "old", "1")
        node.tally("set", "/blobs/old", "1")
        backups = [node.api.post("backups", {"label": "hourly"})["id"] for _ in range(scale)]
        for n in range(2 * scale):
            node.api.post("txn", {"then": [
                {"op": "set", "key": f"hosts/{host}", "value": str(n)} for host in range(10)]})
        node.tally("publish", "topic", "-", input="event\n" * 20 * scale)
        clock.write_text("suspend 60")
        wait_for(lambda: node.api.post("set", {"key": "app", "value": "x"}) and
                 node.tally("history", "--since", "30s").out.count("hosts") == 0, "a pause")
        for n in range(40):
            node.api.post("set", {"key": "app", "value": str(n)})
        env = preloading("count", COUNT_FILE=self.counters)
        self.mount = Mount(sandbox, node, f"mount{scale}", source=node.socket,  # for backups
                           wrapper=["env", *(f"{k}={v}" for k, v in env.items())]).start()
        self.env = {"TALLY_SOCKET": node.socket, "B": backups[0],
                    "R": node.api.get("history/status")["revision"] - 3}

    def totals(self):
        """Return the counts, and the bytes that reading them adds."""
        text = self.node.api.expect(200, "GET", "/metrics").text
        http = [sum(int(line.split()[-1]) for line in text.splitlines() if line.startswith(name))
                for name in ("tally_http_requests_total", "tally_http_bytes_sent_total")]
        counted = struct.unpack("4Q", self.counters.read_bytes())
        return dict(zip(SLACK, [*http, *counted])), len(text)

    def cost(self, command):
        (self.mount.path / "cache/flush").write_text("a write ends the caching of virtual files")
        before, overhead = self.totals()
        before["sent"] += overhead
        run("sh", "-ec", command, cwd=self.mount, env=self.env)
        return {name: n - before[name] for name, n in self.totals()[0].items()}


@pytest.fixture(scope="module")
def small(module_sandbox):
    return Site(module_sandbox, 1)


@pytest.fixture(scope="module")
def large(module_sandbox):
    return Site(module_sandbox, 100)


@pytest.mark.parametrize("command, growing", BUDGETS, ids=[row[0] for row in BUDGETS])
def test_cost_follows_what_is_shown(small, large, command, growing):
    excess = {}
    for _ in range(3):  # the node's own tasks are counted too
        budget = {name: n * (500 if name in growing.split() else 3) + SLACK[name]
                  for name, n in small.cost(command).items()}
        excess = {name: (n, budget[name]) for name, n in large.cost(command).items()
                  if n > budget[name]}
        if not excess:
            break
    assert not excess


def test_the_counters_count(small):
    assert all(small.cost("cat backups/$B/verify").values())


@pytest.mark.parametrize("scope", ["", "hosts/1", "/blobs/", "--until 30", "--author expiry"])
def test_the_last_rows_are_the_end_of_the_listing(large, scope):
    for rows in [], ["--all"]:
        command = ["history", *scope.split(), *rows]
        whole = large.node.tally(*command)
        for limit in 1, 45, 300:
            last = large.node.tally(*command, "-n", limit)
            assert (last.out.splitlines(), last.err) == (whole.out.splitlines()[-limit:], whole.err)


def test_a_large_edit_costs_little_more_than_its_names(sandbox, node):
    tree = sandbox.dir / "tree"
    tree.mkdir()
    for name in itertools.chain((b"%05d" % n for n in range(3000)), [b"01000\xff", b"02000\n"]):
        (tree / os.fsdecode(name)).touch()
    (tree / "00500d").mkdir()
    node.tally("apply", tree, "app", "--yes")
    each = [line.split(" ", 4) for line in node.tally("history", "--all").out.splitlines()]
    before = node.metric("tally_http_bytes_sent_total")
    line = node.tally("history", "-n", 1).out
    assert node.metric("tally_http_bytes_sent_total") - before < 250_000
    assert ", ".join(f"{row[2]} {row[4].removesuffix(' (apply)')}" for row in each) in line


def test_a_read_waits_for_a_slow_rebuild_but_not_for_a_silent_daemon(sandbox):
    rule = sandbox.dir / "rule"
    node = Node(sandbox, env=preloading("inject", INJECT_FILE=rule)).start()
    node.tally("set", "k", "v")
    mount = Mount(sandbox, node, "mount", "timeout=2", source=node.socket).start()
    path = mount.path / "backups" / node.api.post("backups", {})["id"] / "tree/keys/k"
    rule.write_text("read /chunks/ hang")
    with subprocess.Popen(["cat", path], stdout=subprocess.PIPE) as cat:
        try:
            with pytest.raises(subprocess.TimeoutExpired):
                cat.wait(3)  # beyond the timeout
        finally:
            rule.unlink()
        assert cat.communicate(timeout=DEADLINE_S)[0] == b"v"
    other = Mount(sandbox, node, "other", "timeout=1").start()
    with node.paused():
        run("ls", other.path / "history/1", status=2, timeout=DEADLINE_S)
