# SPDX-License-Identifier: Apache-2.0
"""The index of watches selects every watch that a change concerns, and one tenant can
have many with the default settings."""
import http.client
import itertools
import json
import random
import struct

import pytest
from tallytest import RAW, Node, SlowClient, require_open_files

FLEET = 1000
DEPARTURES = "delete", "expire", "rmdir", "rename"
numbers = itertools.count(1)


@pytest.fixture(scope="module")
def node(module_sandbox):
    return Node(module_sandbox, config={"commit_delay_us": 200000}).start(
        "--listen-public", "127.0.0.1:0")


@pytest.fixture
def fleet(node):
    client = SlowClient.for_tenant(node.api, node.url(), "fleet")
    yield client
    client.release()


@pytest.fixture
def other(node):
    return SlowClient.for_tenant(node.api, node.url(), "other")


def watch(fleet, arguments, **headers):
    r = http.client.HTTPResponse(fleet.begin("GET", "watch?" + arguments, **headers))
    r.begin()
    assert r.status == 200, r.read()
    return r


def changes_so_far(fleet, r, feed):
    """Return the changes that the watch has to report up to now."""
    revision = fleet.post(f"watch/progress?feed={feed}")["revision"]
    changes = []
    for line in map(json.loads, r):
        if line["op"] != "progress":
            changes.append(line)
        elif line["revision"] >= revision:
            return changes
    raise AssertionError("the watch ended")


def concerns(change, prefix):
    names = [change[name] for name in ("key", "from") if name in change]
    return any(name.startswith(prefix) or
               (change["op"] == "rename" and prefix.startswith(name + "/")) for name in names)


def test_each_prefix_gets_its_part_of_the_whole_feed(fleet, other):
    names = ["/".join(p) for n in (1, 2, 3) for p in itertools.product(("a", "ab", "b"), repeat=n)]
    prefixes = ["", "c"] + names[:12] + [name + "/" for name in names[:12]]
    fleet.must("POST", "set?key=first", b"1")
    watches = []
    for prefix, mode in itertools.product(prefixes, ("", "&early=1", "&departures=1")):
        feed = next(numbers)
        watches.append((prefix, mode, feed, watch(fleet, f"prefix={prefix}{mode}&feed={feed}")))
    choose = random.Random(1).choice
    for _ in range(200):  # some fail, for example because the name is a directory
        choose((fleet, fleet, other)).request("POST", choose((
            f"set?key={choose(names[12:])}", f"set?key={choose(names[12:])}",
            f"delete?key={choose(names[12:])}",
            f"fs/rename?from={choose(names[:12])}&to={choose(names[:12])}")))
    # The last change is unrelated, so that nothing is left for the request to find.
    other.must("POST", "set?key=last", b"1")
    whole = None
    for prefix, mode, feed, r in watches:
        got = changes_so_far(fleet, r, feed)
        whole = got if whole is None else whole
        assert got == [c for c in whole if concerns(c, prefix) and
                       ("departures" not in mode or c["op"] in DEPARTURES)], (prefix, mode)
        r.close()
    assert {"set", "delete", "rename"} <= {c["op"] for c in whole}


def test_only_its_client_can_name_a_watch(fleet, other):
    feed = next(numbers)
    with watch(fleet, f"feed={feed}"):
        assert other.request("POST", f"watch/progress?feed={feed}").status == 404
        assert fleet.request("GET", f"watch?feed={feed}").status == 409


def test_a_watch_resumes_from_a_revision_that_is_not_readable_yet(fleet):
    with watch(fleet, "prefix=resume&early=1") as early:
        for _ in range(3):
            fleet.must("POST", "set?key=resume", b"1")
            change = next(c for c in map(json.loads, early) if c["op"] == "set")
            watch(fleet, f"consistency=local&from={change['revision']}").close()


def read_event(r):
    """Return the kind, the version and the path of a binary event."""
    _, kind, length, _, _, _, version, _ = struct.unpack("<BBHHHQQQ", r.read(32))
    return kind, version, r.read(length)


def test_a_fleet_of_mounts_gets_a_change(fleet):
    require_open_files(4 * FLEET)
    watches = [watch(fleet, "prefix=fleet/&early=1&progress=100", Accept=RAW) for _ in range(FLEET)]
    assert read_event(watches[-1])[1] >= FLEET, "the interval of progress is stretched"
    fleet.must("POST", "set?key=fleet/conf", b"1")
    for r in watches:
        while read_event(r)[2] != b"fleet/conf":
            pass
        r.close()
