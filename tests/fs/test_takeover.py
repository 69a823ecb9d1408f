# SPDX-License-Identifier: Apache-2.0
"""Clients of a voter and a standby follow `tally recover` on the standby, and nothing else."""
import pytest
import tallyfs
from tallytest import DEADLINE_S, Cluster, Node, tally, wait_for
from tallytest.files import wait_for_content
from tallytest.mount import Mount


@pytest.fixture
def pair(sandbox):
    cluster = Cluster(sandbox, 2)
    voter, standby = cluster
    voter.start()
    standby.start("--role", "standby")
    voter.key_file()
    voter.tally("set", "k", "old")
    standby.wait_for_tally("get", "k")
    return voter, standby


def take_over(standby):
    standby.stop()
    tally("recover", "-D", standby.data, "--yes", "--force")
    standby.start().tally("set", "k", "new", on_socket=True)


def refusals(node):
    lines = node.api.expect(200, "GET", "/metrics").text.splitlines()
    return sum(int(x.split()[-1]) for x in lines if x.startswith("tally_http") and "5xx" in x)


def wait_for_refusals(node):
    before = refusals(node)
    wait_for(lambda: refusals(node) > before + 2, f"{node} to refuse requests")


class Clients:
    """A mount, a watch of the CLI and a Python client, which all know the first node's cluster."""

    def __init__(self, sandbox, *nodes):
        sources = ",".join(str(node.socket) for node in nodes)  # as no API key suits them all
        self.mount = Mount(sandbox, nodes[0], "mnt", source=sources).start()
        self.watch = sandbox.spawn("tally", "-s", sources, "watch", log="watch")
        self.log = sandbox.dir / "watch/log"
        wait_for(lambda: nodes[0].tally("set", "seen", "1") and "seen" in self.log.read_text())
        self.python = sandbox.enter_context(tallyfs.Client(sources, timeout=DEADLINE_S))
        assert self.python.get("k") == b"old"

    def expect_no_move(self, other):
        """The node `other` is the only one that runs."""
        wait_for_refusals(other)
        self.python._cluster.timeout = 1
        pytest.raises(tallyfs.Unavailable, self.python.get, "k")
        self.python._cluster.timeout = DEADLINE_S


def test_clients_follow_a_takeover_and_do_not_return(sandbox, pair):
    voter, standby = pair
    clients = Clients(sandbox, voter, standby)
    voter.kill()
    take_over(standby)
    pytest.raises(tallyfs.RolledBack, clients.python.get, "k")
    assert clients.python.get("k") == b"new"
    assert clients.watch.wait(DEADLINE_S) and "rolled back or replaced" in clients.log.read_text()
    wait_for_content(clients.mount.path / "keys/k", b"new")

    standby.tally("set", "k", "newer", on_socket=True)
    standby.stop()
    voter.launch()
    voter.wait_for_tally("get", "--local", "k", on_socket=True)
    clients.expect_no_move(voter)
    standby.start()
    assert voter.wait() == 2 and "has taken over" in voter.log()
    with standby.paused():
        voter.launch()
        assert voter.wait() == 1 and "TAKEN_OVER" in voter.log().splitlines()[-1]
    assert clients.python.get("k") == b"newer"
    wait_for_content(clients.mount.path / "keys/k", b"newer")


def assert_awaits_standby(voter):
    wait_for(lambda: "standby" in voter.tally("health", on_socket=True, status=None).err,
             "the voter to report that it waits")
    assert "standby" in voter.api.post("set", {"key": "k", "value": "lost"},
                                       fails="ENOQUORUM")["error"]
    assert "standby" in voter.api.get("get?key=k", fails="EAGAIN")["error"]
    assert voter.api.get("get?key=k&consistency=local")["data"] == "old"


def test_a_former_voter_acknowledges_nothing_until_it_learns_of_the_takeover(pair):
    voter, standby = pair
    voter.kill()
    take_over(standby)
    with standby.paused():
        voter.launch()
        assert_awaits_standby(voter)
    assert voter.wait() == 2 and "has taken over" in voter.log()


def test_a_voter_continues_once_its_standby_responds(pair):
    voter, standby = pair
    voter.kill()
    with standby.paused():
        voter.launch()
        assert_awaits_standby(voter)
    voter.tally("set", "k", "new", on_socket=True)
    assert "has not responded" not in voter.log()
    standby.kill()
    voter.tally("set", "k", "alone")


def test_a_voter_continues_without_a_dead_standby(pair):
    voter, standby = pair
    standby.kill()
    voter.kill()
    voter.launch()
    assert_awaits_standby(voter)
    voter.tally("--timeout", 30 + DEADLINE_S, "set", "k", "alone", on_socket=True,
                timeout=30 + DEADLINE_S)
    voter.wait_for_log("a standby has not responded")


@pytest.mark.parametrize("other", ["unrelated half", "descendant third"])
def test_clients_do_not_follow(sandbox, pair, other):
    voter, standby = pair
    stranger = Node(sandbox, "stranger")
    is_half = other == "unrelated half"
    clients = Clients(sandbox, voter, stranger, *[] if is_half else [standby])
    voter.kill()
    if is_half:
        stranger.start()
    else:
        take_over(standby)
    clients.expect_no_move(stranger if is_half else standby)
    if not is_half:
        standby.stop()  # which would make the voter exit
        voter.launch()
        wait_for(voter.is_ready, "the voter to give up its standby", timeout=30 + DEADLINE_S)
    else:
        voter.start()
    assert clients.python.get("k") == b"old"
    voter.tally("set", "resumed", "1")
    wait_for(lambda: "resumed" in clients.log.read_text(), "the watch to resume")
    wait_for_content(clients.mount.path / "keys/resumed", b"1")
