# SPDX-License-Identifier: Apache-2.0
"""The recipes of doc/API.md run together while nodes are killed, frozen and restarted."""
import inspect
import re
import signal
import sys

import tallyfs
from tallytest import DEADLINE_S, FULL, SOURCE, Cluster, wait_for

# The recipe for a mount is run by tests/fs/test_lock_contract.py.
RECIPES = dict(zip(["counter", "watcher", "leader", "mount", "consumer", "service"], re.findall(
    r"^```python\n(.*?)^```", (SOURCE / "doc/API.md").read_text(), re.M | re.S), strict=True))
BATCH = 20
# Runs the counter recipe and feeds the others, until the key "stop" exists.
RECIPES["producer"] = f"""
import os, tallyfs
client, n = tallyfs.Client(), 0
while not client.get("stop"):
    client.txn(then=[dict(op="set", key=f"app/{{os.getpid()}}.{{n}}.{{i}}", value="")
                     for i in range({BATCH})])
    client.publish("orders", dict(amount=3))
    exec({RECIPES["counter"]!r})
    n += 1
"""


class Program:
    def __init__(self, sandbox, recipe, transport, env):
        self.sandbox, self.recipe, self.name = sandbox, recipe, f"{recipe}-{transport}"
        self.env = {**env, "PYTHONPATH": SOURCE / "src/python"}
        self.start()

    def start(self):
        self.process = self.sandbox.spawn(sys.executable, "-Bu", "-c", RECIPES[self.recipe],
                                          log=self.name, env=self.env)

    def lines(self):
        assert not self.process.poll(), f"{self.name} has failed"
        return (self.sandbox.dir / self.name / "log").read_text().split("\n")[:-1]

    def advance(self):
        """Wait for a line whose work began after this call."""
        count = len(self.lines())
        wait_for(lambda: len(self.lines()) >= count + 2, f"{self.name} to continue")


def test_recipes_survive_faults(sandbox):
    pem, key = sandbox.certificate("node")
    cluster = Cluster(sandbox, config={"tls": {"cert": pem, "key": key}})
    for node in cluster:
        node.ca = pem
    cluster.start()
    api_key = cluster[1].wait_for_tally("--json", "key", "create", "recipes").json["key"]
    transports = {"socket": {"TALLY_SOCKET": cluster.sockets},
                  "tls": {"TALLY_URL": ",".join(node.url() for node in cluster), "TALLY_CA": pem,
                          "TALLY_KEY": sandbox.write("api.key", api_key)}}
    db = sandbox.enter_context(tallyfs.Client(cluster.sockets, timeout=DEADLINE_S))

    def start(recipe):
        return [Program(sandbox, recipe, *transport) for transport in transports.items()]

    def advance():
        for producer in producers:
            producer.advance()

    db.set("app/first", "")
    watchers, leaders = start("watcher"), start("leader")
    consumers, services = start("consumer"), start("service")
    wait_for(lambda: all(w.lines() == ["found app/first"] for w in watchers), "the watchers")
    producers = start("producer")
    advance()

    frozen = wait_for(lambda: next((p for p in leaders if p.lines()), None), "a leader")
    successor, = set(leaders) - {frozen}
    for _ in range(5 if FULL else 1):
        # Clients move to the next node, so each kill hits the one that they use.
        for node in cluster:
            node.kill()
            advance()
            cluster.start()
        consumers[0].process.kill()
        consumers[0].start()
        for node in cluster if FULL else [cluster[1]]:
            with node.paused():
                advance()
            cluster.wait_for_voters()
        cluster.leader().stop()
        advance()
        cluster.start()
    db.set("stop", "yes")
    # The frozen leader loses its lease to the other, and wakes up believing that it leads.
    frozen.process.send_signal(signal.SIGSTOP)
    successor.advance()
    frozen.process.send_signal(signal.SIGCONT)

    assert [producer.process.wait(DEADLINE_S) for producer in producers] == [0, 0]
    counts = sorted(int(line) for producer in producers for line in producer.lines())
    assert counts == list(range(1, int(db.get("builds")) + 1))

    names = sorted(f"set {name}" for name in db.names("app/") if name != "app/first")
    assert len(names) == BATCH * len(counts)
    db.delete("app/first")
    for watcher in watchers:
        wait_for(lambda: watcher.lines()[-1] == "delete app/first", watcher.name)
        assert sorted(watcher.lines()[1:-1]) == names

    last = db.publish("orders", {"amount": 1})
    wait_for(lambda: db.get("sales/position") == b"%d" % last, "the consumers")
    assert int(db.get("sales/total")) == 3 * len(counts) + 1
    wait_for(lambda: list(dict(db.items("/cache/web/")).values()) == [b"8080"], "the service")
    assert not any(program.lines() for program in consumers + services)

    wait_for(lambda: len(db.call("GET", "lock", key="leader")["locks"]) > 1, "a new candidate")
    total = int(db.get("rounds"))

    def rounds():
        lines = [line.split() for leader in leaders for line in leader.lines()]
        return sorted((int(n), int(fence)) for fence, n in lines if int(n) <= total)

    wait_for(lambda: len(rounds()) >= total, "the leaders to report each round")
    numbers, fences = map(list, zip(*rounds()))
    assert numbers == list(range(1, total + 1))
    assert fences == sorted(fences) and fences[0] < fences[-1]


def test_every_signature_is_documented():
    def signature(function):
        return inspect.Signature([
            p.replace(annotation=p.empty) for p in inspect.signature(function).parameters.values()
            if p.name != "self"])

    text = (SOURCE / "doc/API.md").read_text()
    functions = [("Client", tallyfs.Client), *inspect.getmembers(tallyfs.Client, callable)]
    calls = [f"{name}{signature(f)}" for name, f in functions if not name.startswith("_")]
    assert [call for call in calls if f"| `{call}` |" not in text] == []
