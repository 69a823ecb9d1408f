# SPDX-License-Identifier: Apache-2.0
"""The data directories and the repository of each release lead to the state that it reported.

freeze.py describes the fixtures, and unit/src/fsm/test_fsm_frozen compares the stores. Never
replace a fixture to make a test pass; see "Changing a format" in doc/dev/FORMAT.md."""
import itertools
import json

import pytest

import frozen
from tallytest import Node, run, tally, wait_for

VERSIONS = sorted(path.stem for path in frozen.FIXTURES.glob("*.json"))
assert VERSIONS
numbers = itertools.count(1)


@pytest.fixture(params=VERSIONS)
def expected(request, sandbox):
    """Unpack a fixture in the sandbox, and return its expected state."""
    run("tar", "-xJf", frozen.FIXTURES / f"{request.param}.tar.xz", "--no-same-owner",
        cwd=sandbox.dir)
    return json.loads((frozen.FIXTURES / f"{request.param}.json").read_text())


def source(sandbox):
    return ("--from", sandbox.dir / "repository",
            "--encryption-key-file", sandbox.write("test-only.key", frozen.BACKUP_KEY))


def restore(sandbox, *point):
    node = Node(sandbox, f"restored{next(numbers)}", socket_only=True)
    tally("restore", *point, *source(sandbox), "--data-dir", node.data)
    return node.start()


def test_the_data_directories_reach_the_state_and_its_history(sandbox, expected):
    cluster = frozen.make_cluster(sandbox, symmetric=True)  # all have new addresses
    cluster.start().converge()
    for node in cluster:
        assert "snapshot installed" not in node.log(), "it must apply its own log"
        assert frozen.contents(node) == expected["contents"]
        assert frozen.history(node, expected["revision"]) == expected["history"]
    for n, (revision, digest) in enumerate(expected["past"].items()):
        assert frozen.past(cluster[1 + n % 3], revision) == digest, f"at revision {revision}"

    node = cluster[1]
    assert node.tally("-k", sandbox.write("shop.key", expected["api_key"]),
                      "get", "cart/1").out == "apples"
    # The cluster continues its archive, instead of beginning another timeline.
    timelines = set(sandbox.dir.glob("repository/cluster-*"))
    last = node.tally("--json", "set", "app/later", "yes").json["revision"]
    wait_for(lambda: node.tally("--json", "archive", "status").json["archived_revision"] >= last,
             "the archive")
    assert set(sandbox.dir.glob("repository/cluster-*")) == timelines
    assert restore(sandbox).tally("get", "app/later").out == "yes"


@pytest.mark.parametrize("expected", ["0.11.0"], indirect=True)
def test_releasing_a_lock_needs_finalization(sandbox, expected):
    node = restore(sandbox)
    node.api.post("lock/acquire", {"key": "stuck", "ttl": 300})
    release = "lock", "release", "stuck", "--yes"
    assert "tally upgrade finalize" in node.tally(*release, status=1).err
    node.wait_for_tally("upgrade", "finalize")
    node.tally(*release)


@pytest.mark.parametrize("expected", ["0.12.0"], indirect=True)
def test_a_lock_stays_with_its_name_after_finalization(sandbox, expected):
    def acquire(**arguments):
        body = {"key": "job", "wait": True, **arguments}
        return node.api.request("POST", "lock/acquire", body).json

    node = restore(sandbox)
    acquire(ttl=300)
    node.tally("delete", "job")
    queue = [acquire(ttl=300), acquire(ttl=300)]
    node.wait_for_tally("upgrade", "finalize")
    queue.append(acquire(ttl=300))
    while len(queue) > 1:
        granted = [acquire(session=each["session"])["granted"] for each in queue]
        assert granted[0] and not any(granted[1:])
        node.api.post("lock/release", {"session": queue.pop(0)["session"]})
    node.tally("delete", "job")
    assert not acquire(ttl=300)["granted"]


@pytest.mark.parametrize("expected", ["0.12.0"], indirect=True)
def test_limited_api_keys_need_finalization(sandbox, expected):
    node = restore(sandbox)
    for option in "--backups", "--owner=7":
        assert "tally upgrade finalize" in node.tally("key", "create", "k", option, status=1).err
    node.wait_for_tally("upgrade", "finalize")
    node.create_key("--backups", "--read-only", "--owner=7")


def test_the_backups_restore(sandbox, expected):
    for label, digest in expected["backups"].items():
        tally("backup", "verify", label, *source(sandbox))
        assert frozen.digest(frozen.contents(restore(sandbox, f"backup:{label}"))) == digest, label


def test_the_archive_restores_the_state_and_earlier_ones(sandbox, expected):
    tally("backup", "verify", "--archive", *source(sandbox))
    assert frozen.contents(restore(sandbox)) == expected["contents"]
    for revision in expected["restorable"]:
        entries = frozen.entries(restore(sandbox, revision), "default")
        assert frozen.digest(entries) == expected["past"][revision], f"at revision {revision}"
