# SPDX-License-Identifier: Apache-2.0
"""A write whose client has given up, or was killed, does not take effect later."""
import signal
import subprocess
import sys

import pytest
from tallytest import SOURCE, Cluster, Node, run, wait_for
from tallytest.mount import Mount, tls_cluster
from tallytest.namespace import dropped_packets, unshare_network

# Each script prints a line once it is connected, and writes after it has read one.
PYTHON = """
import tallyfs
db = tallyfs.Client(timeout=1)
print(db.get("mode"), flush=True)
input()
db.set("mode", "abandoned")
"""
SHELL = 'exec 3>>"$0"; echo; read -r _; echo abandoned >&3'
CLI = "echo; read -r _; exec tally --timeout 1 set mode abandoned"


@pytest.fixture(scope="module", autouse=True)
def network():
    unshare_network()


def queued_bytes(column, *selection):
    return sum(int(line.split()[column]) for line in run("ss", "-Hn", *selection).out.splitlines())


def unsent(port):
    return queued_bytes(2, "-t", f"dport = :{port}")


def unread(node):
    return queued_bytes(1, "-t", f"sport = :{node.port}") + queued_bytes(3, "-x")


@pytest.mark.parametrize("client, fault, ending", [
    ("mount", "dropped", None), ("python", "dropped", None), ("python", "dropped", signal.SIGKILL),
    ("python", "paused", signal.SIGINT), ("tls", "paused", signal.SIGKILL),
    ("cli", "paused", signal.SIGKILL), ("socket", "paused", signal.SIGTERM)])
def test_an_abandoned_write_is_not_applied(sandbox, client, fault, ending):
    node = tls_cluster(sandbox, 1).start()[1] if client == "tls" else Node(sandbox).start()
    node.api.post("set", {"key": "mode", "value": "normal"})
    command = ["sh", "-c", CLI] if client in ("cli", "socket") else [sys.executable, "-Bc", PYTHON]
    if client == "mount":
        mount = Mount(sandbox, node, "mount", "timeout=1").start()
        command = ["sh", "-c", SHELL, f"{mount}/keys/mode"]
    env = {"TALLY_SOCKET": node.socket} if client == "socket" else node.remote_env()
    writer = sandbox.spawn(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0,
                           env={**env, "PYTHONPATH": SOURCE / "src/python"})
    assert writer.stdout.readline()
    with node.paused() if fault == "paused" else dropped_packets(to_ports=[node.port]):
        writer.stdin.write(b"\n")
        if ending:
            wait_for(lambda: unsent(node.port) or unread(node), "the request")
            writer.send_signal(ending)
        assert writer.wait()
    wait_for(lambda: not unsent(node.port) and not unread(node), "the end of the request")
    node.tally("set", "later", "write")
    assert node.tally("get", "mode").out == "normal"


def test_a_crashed_node_does_not_forward_a_write_later(sandbox):
    cluster = Cluster(sandbox).keep_leader().start()
    leader, follower = cluster.leader(), cluster.followers()[0]
    port = leader.peer.split(":")[1]
    follower.tally("set", "mode", "normal")
    with dropped_packets(to_ports=[port]):
        follower.tally("--timeout", 1, "set", "mode", "abandoned", status=4)
        follower.kill()
    wait_for(lambda: not unsent(port), "the end of the request")
    leader.tally("set", "later", "write")
    assert leader.tally("get", "mode").out == "normal"
