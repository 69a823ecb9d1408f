# SPDX-License-Identifier: Apache-2.0
"""A node whose apply thread is behind does not present its state as the current one."""
import contextlib
import json
import os

import pytest
from tallytest import BUILD, Cluster, wait_for
from tallytest.mount import Mount


@pytest.fixture
def pair(sandbox):
    """A sole voter and its standby."""
    if os.environ["enable_sanitizers"] != "no":
        pytest.skip("the preloaded library conflicts with sanitizers")
    voter, standby = Cluster(sandbox, 2).name_members().keep_leader()
    for node in voter, standby:
        node.env["LD_PRELOAD"] = BUILD / "tests/fault/inject.so"
        node.env["INJECT_FILE"] = sandbox.dir / f"{node.name}.inject"
    return voter.start(), standby.start("--role", "standby")


@contextlib.contextmanager
def stuck(node):
    """Block the apply thread in the commit of a scrub."""
    rule = node.env["INJECT_FILE"]
    rule.write_text("sync state/data.mdb hang 0\n")
    with node.client() as client:
        client.send("POST", "admin/scrub")
        wait_for(rule.with_suffix(".inject.hung").exists, "the commit")
        yield
        rule.unlink()


def test_sole_voter_reads_what_even_a_removed_standby_has_served(pair):
    voter, standby = pair
    voter.api.post("set", {"key": "k", "value": "old"})
    with voter.client() as writer, voter.client() as reader:
        with stuck(voter):
            writer.send("POST", "set?key=k&value=new")
            wait_for(lambda: standby.api.request("GET", "get?key=k").json.get("data") == "new")
            voter.wait_for_tally("member", "remove", standby.name, "--force")
            reader.get("/healthz")
            reader.send("GET", "get?key=k")
            voter.api.get("/healthz")  # the node has now received the read
        assert b'"new"' in reader.connection.getresponse().read()


def revision_of(node):
    """A stall of the machine may leave it unconfirmed."""
    return wait_for(lambda: node.api.get("/status").get("revision"), "a revision")


def test_status_has_every_acknowledged_write(pair, sandbox):
    voter, standby = pair
    for writer, reader in (voter, voter), (voter, standby), (standby, voter):
        for _ in range(5):
            revision = writer.api.post("set", {"key": "k", "value": "good"})["revision"]
            assert revision_of(reader) == revision
        writer.api.post("set", {"key": "k", "value": "bad"})
        reader.tally("restore", revision, "k", "--yes")
        assert reader.api.get("get?key=k")["data"] == "good"
    path = Mount(sandbox, standby, "mount").start().path / "status.json"
    revision = voter.api.post("set", {"key": "k", "value": "last"})["revision"]
    assert wait_for(lambda: json.loads(path.read_text()).get("revision")) == revision


def test_status_has_no_revision_that_may_be_outdated(pair):
    voter, standby = pair
    with stuck(standby):
        revision = voter.api.post("set", {"key": "k", "value": "new"})["revision"]
        assert "revision" not in standby.api.get("/status")
        assert "revision unknown" in str(standby.tally("status").stdout)
    assert revision_of(standby) == revision
    assert "revision" not in standby.api.get("/status?consistency=local")
    with voter.paused():
        assert "revision" not in standby.api.get("/dashboard?format=json")["node"]
