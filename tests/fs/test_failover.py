# SPDX-License-Identifier: Apache-2.0
"""A mount with several sources skips nodes that are absent or hang. When its node is killed
or stopped, it loses no acknowledged write, repeats none after a signal, and reads its own."""
import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import SOURCE, Cluster, Node, run, wait_for
from tallytest.files import APPEND, fork, get, join, outcome, put, signal_stream
from tallytest.mount import Mount, tls_cluster, without_waiting
from tallytest.namespace import Network


@pytest.fixture
def fast_cluster(sandbox):
    timing = {"TALLY_RAFT_ELECTION_TIMEOUT_MS": 300, "TALLY_RAFT_HEARTBEAT_MS": 50}
    return Cluster(sandbox, env=timing).start()


def test_absent_source_is_skipped_and_not_used_when_it_appears(sandbox, node):
    other = Node(sandbox, "other")
    mount = Mount(sandbox, node, "mount", source=f"{other.socket},{node.socket}").start()
    with without_waiting():
        put(f"{mount}/keys/a", b"1")
    assert get(f"{mount}/keys/a") == mount.stored("keys", "a") == b"1"
    other.start()
    put(f"{mount}/keys/a", b"2")
    assert get(f"{mount}/keys/a") == b"2"
    other.tally("get", "a", status=1)
    assert "switched to another node" in mount.log()


def test_hung_source_is_skipped_and_not_used_when_it_resumes(sandbox, node):
    other = Node(sandbox, "other").start()
    with other.paused():
        mount = Mount(sandbox, node, "mount", source=f"{other.socket},{node.socket}").start()
        with without_waiting():
            put(f"{mount}/keys/b", b"1")
        with without_waiting():
            assert get(f"{mount}/keys/b") == b"1"
        assert mount.stored("keys", "b") == b"1"
    put(f"{mount}/keys/b", b"2")
    assert mount.stored("keys", "b") == b"2"
    other.tally("get", "b", status=1)


def test_hung_source_does_not_suppress_the_checks_before_mounting(sandbox):
    cluster = tls_cluster(sandbox).keep_leader().start()
    hung = cluster.followers()[0]
    source = ",".join(each.url() for each in [hung, *cluster.others(hung)])
    options = f"keyfile={sandbox.write('key', hung.create_key())},ca={cluster.ca},subdir=keys/typo"
    mount = Mount(sandbox, hung, "mount")

    def is_refused():  # on a stalled machine, the other nodes can miss the deadline too
        result = run("tallyfs", "-o", options, source, mount.path, status=(0, 1))
        if result.status == 0:
            run("fusermount3", "-uz", mount.path)
        return "is not a directory" in result.err

    with hung.paused():
        wait_for(is_refused)


@pytest.mark.root
def test_idle_connections_that_a_firewall_forgot_are_replaced(sandbox):
    network = Network(sandbox, 2, 1)
    server, host = network.wrapper(1), network.wrapper(2)
    node = Node(sandbox, "node", "--listen-private", f"{network.address(1)}:8080", wrapper=server)
    key = sandbox.write("key", node.start().create_key())
    url = node.url("private")
    mount = Mount(sandbox, node, "mount", f"keyfile={key}", source=url, wrapper=host).start()
    program = sandbox.spawn(
        *host, sys.executable, "-uc",
        "import sys, tallyfs\ndb = tallyfs.Client()\nfor _ in sys.stdin: print(db.bump('n'))",
        env={"PYTHONPATH": SOURCE / "src/python", "TALLY_URL": url, "TALLY_KEY": key},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def write(count):
        put(f"{mount}/keys/a", count)
        program.stdin.write(b"\n")
        assert program.stdout.readline() == count

    def ports():
        listing = run(*host, "ss", "-Htn", "state", "established").out
        return set(re.findall(rf"{network.address(2)}:(\d+)", listing))

    write(b"1\n")
    forgotten = ports()
    assert len(forgotten) >= 2
    for port in forgotten:
        run(*server, "ip", "rule", "add", "ipproto", "tcp", "dport", port, "blackhole")
    wait_for(lambda: not forgotten & ports(), "the clients to close those connections")
    write(b"2\n")


def test_tcp_source_without_a_key_allows_no_write(sandbox):
    node = Node(sandbox, "node", "--listen-public", "127.0.0.1:0").start()
    mount = Mount(sandbox, node, "mount", source=node.url()).start()
    with pytest.raises(OSError):
        put(f"{mount}/keys/c", b"x")
    assert mount.stored("keys", "c") is None


def test_slow_tls_source_is_not_taken_for_a_hung_one(sandbox):
    """A round trip takes longer than the delay and the basic timeout of a health probe."""
    cluster = tls_cluster(sandbox).start()
    node, far = cluster[1], f"127.0.0.1:{sandbox.free_port()}"
    node.tally("set", "a", "1")
    sandbox.spawn(sys.executable, SOURCE / "tests/lib/proxy.py", far,
                  node.url().removeprefix("https://"), log="proxy", env={"PROXY_DELAY_MS": 740})
    wait_for(lambda: run("curl", "-s", far, status=None).out, "the proxy")
    key = sandbox.write("key", node.create_key())
    mount = Mount(sandbox, node, "mount", f"keyfile={key}", f"ca={cluster.ca}",
                  source=f"https://{far},{far}").start()
    assert get(f"{mount}/keys/a") == b"1"
    log = mount.wait_until_caching().log().split("INFO mounted")[1]
    assert "switched to another node" not in log and "unreachable" not in log


class User:
    """Calls a step repeatedly in a thread, and records when its attempts succeed."""

    def __init__(self, sandbox, step):
        self.successes, self.rounds, self.is_stopping = [time.monotonic()], 0, False
        self.future = sandbox.enter_context(ThreadPoolExecutor()).submit(self.repeat, step)
        sandbox.callback(setattr, self, "is_stopping", True)

    def repeat(self, step):
        while not self.is_stopping:
            self.rounds += 1
            step(self)

    def attempt(self, call, *arguments):
        """Return whether the call succeeded. Only the errors of an outage may occur."""
        error = outcome(call, *arguments)
        assert error in (None, "EROFS", "ETIMEDOUT", "EAGAIN")
        if not error:
            self.successes.append(time.monotonic())
        return not error

    def wait_for_progress(self):
        goal = self.rounds + 30
        wait_for(lambda: self.future.done() or self.rounds > goal, "progress")
        assert not self.future.done(), self.future.result()

    def stop(self):
        self.is_stopping = True
        self.future.result()

    def pauses(self, faults):
        """Return the longest time without a success after each fault, in descending order."""
        gaps = list(zip(self.successes, self.successes[1:]))
        return sorted((max((b - a for a, b in gaps if start <= b < end), default=0)
                       for start, end in zip(faults, faults[1:] + [time.monotonic()])),
                      reverse=True)


def test_no_acknowledged_write_is_lost_when_the_node_dies_or_hangs(sandbox, fast_cluster):
    def read_back(line):
        assert get(f"{mount}/keys/now") == line

    def write(user):
        line = b"%d\n" % user.rounds
        if user.attempt(put, f"{mount}/keys/journal", line, APPEND):
            acknowledged.add(user.rounds)
        if user.attempt(put, f"{mount}/keys/now", line):
            user.attempt(read_back, line)
        assert os.pread(held, 9, 0) == b"held"

    def follow():
        seen.append(int(get(f"{mount}/keys/now")))
        assert seen[-1] >= seen[-2]

    cluster, acknowledged, seen, faults = fast_cluster, set(), [0], []
    mount = Mount(sandbox, cluster[1], "mount", url=cluster.urls).start()
    put(f"{mount}/keys/held", b"held")
    put(f"{mount}/keys/now", b"0\n")
    held = os.open(f"{mount}/keys/held", os.O_RDONLY)
    sandbox.enter_context(signal_stream())
    writer, reader = User(sandbox, write), User(sandbox, lambda user: user.attempt(follow))
    writer.wait_for_progress()
    for fault, cure in [(Node.kill, Node.start), (Node.pause, Node.resume)] * 2:
        node = mount.node_in_use(cluster)
        faults.append(time.monotonic())
        fault(node)
        writer.wait_for_progress()
        cure(node)
        assert mount.node_in_use(cluster) is not node
        node.wait_until_ready()
        writer.wait_for_progress()
    for user in writer, reader:
        user.stop()
        assert len(user.successes) > 100
        assert user.pauses(faults)[1] <= 8  # a slow disk may delay one of the failovers
    for node in cluster:
        journal = [int(line) for line in node.tally("get", "journal").out.split()]
        assert journal == sorted(set(journal)) and acknowledged <= set(journal)


def test_writes_get_their_full_deadline_again_after_a_loss_of_quorum(sandbox, fast_cluster):
    first, *others = fast_cluster
    mount = Mount(sandbox, first, "mount").start()
    fd = os.open(f"{mount}/keys/outage", APPEND)
    with others[0].paused(), others[1].paused():
        wait_for(lambda: first.tally("--timeout", 1, "set", "probe", "x", status=None).status,
                 "the loss of quorum")
        wait_for(lambda: outcome(os.write, fd, b"refused") == "EROFS", "a refusal")
        before = mount.log().count("available again")
    wait_for(lambda: mount.log().count("available again") > before, "the recovery")
    with first.paused():
        writer = fork(os.write, fd, b"slow")
        time.sleep(1)  # the duration of the fault
    join(writer)
    mount.stop()
    for node in *reversed(others), first:
        node.stop()
