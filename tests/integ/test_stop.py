# SPDX-License-Identifier: Apache-2.0
"""On SIGTERM with requests in progress, the daemon exits cleanly and in time."""
import contextlib
import os

import pytest
from tallytest import RAW, Cluster, Node


@pytest.fixture
def node(sandbox):
    """It has enough data for a backup to take a while."""
    node = Node(sandbox, config={"drain_timeout": 1}).start()
    for i in range(100):
        node.api.expect(200, "PUT", f"set?key=fill/{i}", os.urandom(500000), Content_Type=RAW)
    return node


def restart_during_a_backup(node, *requests):
    """Return the backups that remain."""
    sockets = [node.api.connect() for _ in requests]
    for s, request in zip(sockets, requests):
        s.sendall(node.api.encode(*request))
    node.api.expect(202, "POST", "backups", {"async": True})
    node.process.terminate()
    for s in sockets:
        with s, contextlib.suppress(ConnectionResetError):
            while s.recv(1 << 20):
                pass
    assert node.wait() == 0
    return node.start().api.get("backups")["backups"]


def expect_intact(node, backups):
    for backup in backups:
        assert backup["state"] != "running"
        if backup["state"] == "complete":
            node.tally("backup", "verify", backup["id"])


def test_an_interrupted_backup_is_not_listed(node):
    expect_intact(node, restart_during_a_backup(node))


def test_every_kind_of_request_ends(node):
    node.api.post("backups", {})
    backups = restart_during_a_backup(
        node, ("GET", "backups/latest/data"), ("GET", "backups/latest/verify"),
        ("GET", "backups/latest/verify"), ("GET", "watch?prefix="),
        ("GET", "get?key=fill/1&min_revision=1000000"),
        ("PUT", "set?key=a", {"key": "a", "value": "1"}))
    expect_intact(node, backups)
    assert node.tally("--json", "backup", "show", "latest").json["state"] == "complete"


def test_a_leader_without_quorum_gives_up_its_writes(sandbox):
    """Some of them are in the log, and the others still wait for the pipeline."""
    cluster = Cluster(sandbox, config={"drain_timeout": 1}).start()
    leader = cluster.leader()
    with contextlib.ExitStack() as stack:
        for follower in cluster.others(leader):
            stack.enter_context(follower.paused())
        for i in range(40):
            stack.enter_context(leader.api.connect()).sendall(
                leader.api.encode("PUT", "set", {"key": f"k{i}", "value": "x" * 100000}))
        leader.process.terminate()
        assert leader.wait() == 0
