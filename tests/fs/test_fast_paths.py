# SPDX-License-Identifier: Apache-2.0
"""Fast paths whose failure a fallback would hide. doc/dev/TESTING.md lists all of them."""
import fcntl
import os

import pytest

from tallytest import Node, files, wait_for
from tallytest.mount import CHUNK, Mount, start_proxy

RUNS = 10
SENT, RECEIVED = "tally_http_bytes_sent_total", "tally_http_bytes_received_total"


def requests(node, operation):
    return node.metric(f'tally_endpoint_requests_total{{endpoint="{operation}"}}', 0)


def refusals(node, operation):
    return node.metric(f'tally_endpoint_errors_total{{endpoint="{operation}",code="4xx"}}', 0)


# --- A timer behind a notification

@pytest.fixture
def untimed(sandbox, node):
    """A mount whose feed reports its progress unprompted only every 10 s. The mount waits for
    one second, and then discards its cache."""
    proxy = start_proxy(sandbox, node, PROXY_REPLACE="early=1&progress=100 early=1&progress=10000")
    return Mount(sandbox, node, "mount", url=proxy).start().wait_until_caching()


@pytest.mark.parametrize("change", [
    ("publish", "topic", "1"), ("set", "/blobs/b", "1"), ("set", "/cache/c", "1"),
    ("set", "k", "1"),
], ids=["event", "blob", "cache", "key"])
def test_a_lock_does_not_wait_for_the_timer_of_the_feed(node, untimed, change):
    def reads():
        return requests(node, "fs_read")

    def cache_survives_a_lock():
        files.get(path)
        node.tally(*change)
        untimed.catch_up()
        before = reads()
        assert files.get(path) == b"1"
        return reads() == before

    path = f"{untimed}/keys/cached"
    files.put(path, b"1")
    # A stall of the machine may spoil some attempts.
    assert sum(cache_survives_a_lock() for _ in range(RUNS)) > RUNS / 2


def test_a_dormant_mount_prompts_its_feed(node, mount):
    def is_dormant():
        return "caching paused" in mount.log().rpartition("caching enabled")[2]

    def is_dormant_after_a_burst():
        node.api.post("txn", {"then": [{"op": "set", "key": f"burst/{i}", "value": "v"}
                                       for i in range(100)]})
        return is_dormant()

    def is_prompted():
        wait_for(lambda: not is_dormant(), "the mount to cache")
        watches = requests(node, "watch")
        wait_for(is_dormant_after_a_burst)
        wait_for(lambda: requests(node, "watch") > watches, "the feed of a dormant mount")
        assert files.get(f"{mount}/keys/burst/0") == b"v"
        return requests(node, "watch_progress") > refusals(node, "watch_progress")

    mount.wait_until_caching()
    assert any(is_prompted() for _ in range(3))


@pytest.mark.parametrize("program", ["tally", "flock"])
def test_a_waiter_is_notified_of_its_lock(sandbox, node, program):
    mount = Mount(sandbox, node, "mount", "lease=300").start()
    path = f"{mount}/keys/lock"
    command = {"tally": ["tally", *node.remote_options(), "lock", "--lease", "300", "lock", "--"],
               "flock": ["flock", path]}[program]
    holder = Mount(sandbox, node, "holder", "lease=300").start()
    with files.opened(f"{holder}/keys/lock", files.APPEND) as fd:
        fcntl.flock(fd, fcntl.LOCK_EX)
        waiter = sandbox.spawn(*command, "true")
        wait_for(lambda: node.metric("tally_lock_polls") == 1, "the waiter")
    assert waiter.wait(20) == 0  # without a notification, lock/wait returns after 30 s
    assert requests(node, "lock_wait") <= 3
    assert refusals(node, "lock_wait") == 0


# --- Polling behind a watch

def test_a_mirror_follows_one_watch(sandbox, node):
    node.tally("set", "app/k", "0")
    sandbox.spawn("tally", *node.remote_options(), "mirror", "app", sandbox.dir / "copy",
                  log="mirror", env={"TALLY_MIRROR_STATE": sandbox.dir / "state"})
    wait_for(lambda: node.metric("tally_watch_streams") == 1, "the watch")
    # The periodic fetch comes after the deadline of this wait.
    node.tally("set", "app/k", "1")
    files.wait_for_content(sandbox.dir / "copy/k", b"1")
    assert requests(node, "dump_missing") <= 2
    assert refusals(node, "watch") == 0


# --- A copy behind a patch

def test_a_mirror_fetches_only_what_has_changed(sandbox, node, space):
    def bytes_of_a_fetch():
        before = node.metric(SENT)
        node.tally("mirror", f"/{space}/app", sandbox.dir / "copy", "--once",
                   env={"TALLY_MIRROR_STATE": sandbox.dir / "state"})
        return node.metric(SENT) - before

    size = 500000
    node.tally("set", f"/{space}/app/large", "-", input=os.urandom(size))
    assert bytes_of_a_fetch() > size
    node.tally("set", f"/{space}/app/small", "1")
    assert bytes_of_a_fetch() < size / 2
    assert files.get(sandbox.dir / "copy/small") == b"1"


@pytest.mark.parametrize("flags", [files.APPEND, os.O_WRONLY], ids=["append", "overwrite"])
@pytest.mark.parametrize("name, size", [("keys/k", 500000), ("blobs/b", 3 * CHUNK - 100)])
def test_a_small_write_copies_no_file(node, mount, name, size, flags):
    def history_bytes():
        status = node.tally("--json", "history", "status").json
        return status["bytes"] + status["chunk_bytes"]

    files.put(f"{mount}/{name}", os.urandom(size))
    received, retained = node.metric(RECEIVED), history_bytes()
    files.put(f"{mount}/{name}", b"a small write", flags)
    assert node.metric(RECEIVED) - received < size / 2
    assert history_bytes() - retained < 10000


def test_the_archive_stores_a_patch(sandbox):
    node = Node(sandbox, env={"TALLY_ARCHIVE_DIR": sandbox.dir / "archive"}).start()
    for end in "a", "b":
        node.tally("set", "k", "x" * 10000 + end)
    wait_for(lambda: '"effect":"patch"' in node.tally("archive", "cat", status=None).out, "a patch")


def test_an_upload_reaches_every_voter_without_a_repair(cluster):
    for n in range(RUNS):
        cluster[1].wait_for_tally("set", f"/blobs/{n}", "-", input=os.urandom(1000))
    for node in cluster:
        wait_for(lambda: node.metric("tally_blob_chunks") == RUNS, f"the chunks of {node}")
        # A repair may overtake a chunk that is in transit.
        assert node.metric("tally_blob_fetched_total") < RUNS / 2


def test_a_restarted_follower_needs_no_snapshot(cluster):
    follower = cluster.followers()[0]
    follower.stop()
    cluster.others(follower)[0].wait_for_tally("set", "missed", "1")
    assert follower.start().wait_for_tally("get", "missed").out == "1"
    assert follower.metric("tally_copies_fetched_total") == 0
