# SPDX-License-Identifier: Apache-2.0
"""Watches in both encodings, expiry, and reads that wait for a revision."""
import json
import struct
import time

import pytest
from tallytest import RAW, refused


def revision(api):
    return api.expect(200, "GET", "limits").revision


def read_lines(watch, count):
    return [json.loads(watch.readline()) for _ in range(count)]


def read_event(watch):
    """Return the kind, the three numbers and the two paths of a binary event."""
    one, kind, path, start, zero, *numbers = struct.unpack("<BBHHHQQQ", watch.read(32))
    assert (one, zero) == (1, 0)
    return kind, numbers, watch.read(path), watch.read(start)


@pytest.fixture(scope="module", autouse=True)
def idle_watch(shared_node):
    """It is opened first, so that its interval passes while the other tests run."""
    with shared_node.api.stream("watch?prefix=quiet/") as watch:
        yield watch


def test_a_watch_reports_and_replays_changes(api):
    watch = api.stream("watch?prefix=w/")
    start = revision(api)
    api.post("set", {"key": "x/1", "value": "1"})
    api.post("set", {"key": "w/1", "value": "1"})
    api.post("fs/mkdir?path=w/d")
    api.post("fs/rename?from=w/1&to=w/2")
    api.post("delete", {"key": "w/2"})
    lines = read_lines(watch, 4)
    assert [(x["op"], x["key"]) for x in lines] == [
        ("set", "w/1"), ("mkdir", "w/d"), ("rename", "w/2"), ("delete", "w/2")]
    assert lines[2]["from"] == "w/1"
    assert read_lines(api.stream(f"watch?prefix=w/&from={start}"), 4) == lines
    assert read_lines(api.stream(f"watch?prefix=w/&from={lines[1]['revision']}"), 2) == lines[2:]


def test_invalid_watches_are_refused(api):
    api.expect(416, "GET", f"watch?prefix=w/&from={revision(api) + 100}")
    api.expect(400, "GET", "watch?prefix=raw/&progress=99")
    api.expect(400, "GET", "watch?prefix=raw/&progress=10001")


def test_a_binary_watch_reports_progress_and_changes(api):
    start = revision(api)
    watch = api.stream("watch?prefix=raw/&progress=100", Accept=RAW)
    # Progress is reported immediately, and repeatedly while idle, with its
    # interval and the node's revision.
    for _ in range(3):
        assert read_event(watch) == (0, [start, 100, start], b"", b"")
    r = api.post("set", {"key": "raw/1", "value": "1"})["revision"]
    api.post("fs/rename?from=raw/1&to=raw/2%FF")
    events = []
    while len(events) < 2:
        if (event := read_event(watch))[0]:
            events.append(event)
    assert read_event(watch) == (0, [r + 1, 100, r + 1], b"", b"")  # also after a batch
    ino = events[0][1][2]
    assert events == [(1, [r, 1, ino], b"raw/1", b""), (6, [r + 1, 2, ino], b"raw/2\xff", b"raw/1")]
    progress, change = read_lines(api.stream(f"watch?prefix=raw/&from={start}&progress=100"), 2)
    assert progress == {"revision": start, "op": "progress"} and change["op"] == "set"


def test_a_read_reports_the_time_of_expiry(api):
    before = time.time()
    api.post("set", {"key": "a", "value": "1", "ttl": 3600})
    expiry = int(api.expect(200, "GET", "get?key=a").headers["X-Tally-Expires-At"]) / 1000
    assert before + 3597 < expiry <= time.time() + 3600.1


def test_a_key_expires_unless_it_was_replaced(api):
    watch = api.stream("watch")
    api.post("txn", {"then": [{"op": "set", "key": "b", "value": "1", "ttl": 1},
                              {"op": "set", "key": "b", "value": "2"}]})
    api.post("set", {"key": "a", "value": "1", "ttl": 1})
    changes = ((x["op"], x["key"]) for x in map(json.loads, watch) if x["op"] != "progress")
    assert [next(changes) for _ in range(4)] == [
        ("set", "b"), ("set", "b"), ("set", "a"), ("expire", "a")]
    api.expect(404, "GET", "get?key=a")
    assert api.get("get?key=b")["data"] == "2"


def test_a_read_waits_for_its_revision(shared_node, api):
    with shared_node.client(**api.headers) as reader:
        began = time.monotonic()
        reader.send("GET", f"get?key=a&consistency=local&min_revision={revision(api) + 3}")
        for i in range(3):
            api.post("set", {"key": "a", "value": str(i)})
        is_late = time.monotonic() - began > 1.5
        response = reader.receive()
    assert response.json.get("data") == "2" or (is_late and response.status == 503), response


def test_a_read_gives_up_on_a_future_revision(api):
    target = f"get?key=a&min_revision={revision(api) + 1000}"
    began = time.monotonic()
    refused(api.request("GET", target), 503, "TALLY_EAGAIN")
    assert time.monotonic() - began > 1.5


def test_an_idle_watch_reports_progress(idle_watch):
    assert json.loads(idle_watch.readline())["op"] == "progress"
