# SPDX-License-Identifier: Apache-2.0
"""The functions of doc/SCRIPTING.md keep their promises when dash, bash and busybox run them
at once on each of three mounts, as root or as a user, and the leader is killed."""
import itertools
import os
import re
import signal

import pytest

from tallytest import SOURCE, require, run, wait_for
from tallytest.mount import Mount, start_remote, tls_cluster

STOCK = 100000
SHELLS = ["dash"], ["bash"], ["busybox", "sh"]

# Repeat each recipe until the file "stop" exists. The lines in $OUT are the evidence.
WORKER = """
round=0
until [ -e "$OUT/stop" ]; do
	round=$((round + 1))
	take 1
	next_number tickets >>"$OUT/tickets"
	switch_db "$NAME-$round" "$NAME-$round"
	show_db >>"$OUT/settings"
	add_host "$NAME-$round"
	once "job/$round" echo "$round" >>"$OUT/jobs"
	lead sh -c 'echo begin; cat keys/team/stock >/dev/null; echo end; false' >>"$OUT/terms"
	echo "$round" >>"$OUT/$NAME.rounds"
done
"""
WAITER = 'await team/app/state done; echo "$NAME" >>"$OUT/woken"'
OPERATOR = """
until [ -e "$OUT/stop" ]; do
	nightly "$OUT/copies"
	api bump -d '{"key": "requests", "value": 1}' | jq -r .data >>"$OUT/operator.rounds"
done
"""


def functions():
    guide = (SOURCE / "doc/SCRIPTING.md").read_text()
    return "".join(re.findall(r"^\w+\(\) [({]\n.*?^[)}]\n", guide, re.M | re.S))


def kill_group(process):
    """End a shell's children too, which would keep its mount busy."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)


class Hosts:
    """A mount of each node, which fails over to the others. Only that of `local` uses a socket;
    the others have ordinary API keys. uid is the user of the workers and waiters, or None."""

    def __init__(self, sandbox, cluster, local, uid):
        self.sandbox, self.out, self.uid = sandbox, sandbox.dir / "out", uid
        self.mounts = {node: start_remote(sandbox, cluster, f"mnt-{node.name}", node=node)
                       for node in cluster.others(local)}
        self.mounts[local] = Mount(sandbox, local, "mnt-local", "allow_other",
                                   source=local.socket).start()
        self.applets = sandbox.dir / "applets"
        for directory in self.out, self.out / "copies", self.applets:
            directory.mkdir()
        run("busybox", "--install", "-s", self.applets)

    def spawn(self, node, shell, script, role):
        name = f"{role}-{node.name}-{shell[0]}"
        path = f"{self.applets}:" * (shell[0] == "busybox") + os.environ["PATH"]
        uid = self.uid if role in ("worker", "waiter") else None
        process = self.sandbox.spawn(
            *shell, "-ec", f"cd {self.mounts[node]}\n{functions()}{script}", log=name,
            env={"NAME": name, "OUT": self.out, "PATH": path, "TALLY_SOCKET": node.socket},
            start_new_session=True, user=uid, group=uid)
        self.sandbox.callback(kill_group, process)
        return process

    def lines(self, name):
        path = self.out / name
        return path.read_text().splitlines() if path.exists() else []

    def rounds(self):
        return {path.stem: len(self.lines(path.name)) for path in self.out.glob("*.rounds")}

    def wait_for_rounds(self, processes, count):
        """Wait until every process has completed that many more rounds."""
        before = self.rounds()

        def progress():
            assert all(process.poll() is None for process in processes), "a recipe failed"
            return {name: min(count, n - before.get(name, 0)) for name, n in self.rounds().items()}

        for total in range(1, count * len(processes) + 1):
            wait_for(lambda: sum(progress().values()) >= total, "another round")


@pytest.mark.parametrize("uid", [None, pytest.param(1234, marks=pytest.mark.root)])
def test_recipes_survive_the_loss_of_the_leader(sandbox, uid):
    require("busybox", "curl", "jq")
    cluster = tls_cluster(sandbox).start()
    leader = cluster.leader()
    survivor = cluster.others(leader)[0]
    hosts = Hosts(sandbox, cluster, survivor, uid)
    everywhere = list(zip(cluster, SHELLS) if uid else itertools.product(cluster, SHELLS))
    for day in range(1, 10):
        (hosts.out / f"copies/tally-2000-01-0{day}.tar.gz").touch()
    leader.tally("mkdir", "team")
    leader.tally("set", "team/stock", "-", input=f"{STOCK}\n")
    if uid:
        hosts.mounts[survivor].catch_up()  # or chown could miss the new entries
        run("chown", "-R", uid, hosts.out, hosts.mounts[survivor].path / "keys")
    for mount in hosts.mounts.values():
        mount.catch_up()
    for shell in SHELLS:
        wait_for(lambda: hosts.spawn(survivor, shell, "check_health", "check").wait() == 0,
                 "a healthy cluster")

    waiters = [hosts.spawn(*place, WAITER, "waiter") for place in everywhere]
    workers = [hosts.spawn(*place, WORKER, "worker") for place in everywhere]
    workers.append(hosts.spawn(survivor, ["dash"], OPERATOR, "operator"))
    hosts.wait_for_rounds(workers, 2)
    leader.kill()
    hosts.wait_for_rounds(workers, 3)
    (hosts.out / "stop").touch()
    assert not hosts.lines("woken")
    survivor.tally("set", "team/app/state", "done")
    for process in workers + waiters:
        wait_for(lambda: process.poll() is not None, "a recipe to end")
        assert process.returncode == 0

    rounds = hosts.rounds()
    requests = rounds.pop("operator")
    total = sum(rounds.values())
    assert survivor.tally("get", "team/stock").out == f"{STOCK - total}\n"
    assert sorted(map(int, hosts.lines("tickets"))) == list(range(1, total + 1))
    assert [len(set(line.split(":"))) for line in hosts.lines("settings")] == [1] * total
    assert sorted(survivor.tally("get", "team/hosts").out.split()) == sorted(
        f"{name}-{n + 1}" for name, count in rounds.items() for n in range(count))
    assert sorted(map(int, hosts.lines("jobs"))) == list(range(1, max(rounds.values()) + 1))
    assert hosts.lines("terms") == ["begin", "end"] * total
    assert len(hosts.lines("woken")) == len(waiters)
    assert hosts.lines("operator.rounds") == [str(n + 1) for n in range(requests)]
    copies = sorted((hosts.out / "copies").iterdir())
    assert len(copies) == 7
    survivor.tally("backup", "verify", "--from", copies[-1])
    for shell in SHELLS:
        wait_for(lambda: hosts.spawn(survivor, shell, "check_health", "check").wait() == 1,
                 "the health check to fail")
