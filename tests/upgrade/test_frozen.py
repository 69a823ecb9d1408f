# SPDX-License-Identifier: Apache-2.0
"""The data directories and the repository of each release lead to the state that it reported.

So does a fixture that this build makes, when the artificial next release reads it. freeze.py
describes the fixtures. Never replace one to make a test pass; see "Changing a format" in
doc/dev/FORMAT.md."""
import os

import pytest

import frozen
from freeze import freeze
from tallytest import BUILD, Sandbox, require, run, wait_for

RELEASES = sorted(path.stem for path in frozen.FIXTURES.glob("*.json"))


@pytest.fixture(scope="module", params=[*RELEASES, "unreleased"])
def path(request, module_sandbox):
    require("xz")
    if not (BUILD / "tests/upgrade/replay_fixture").exists():
        pytest.skip("the library Check is not installed")
    if request.param in RELEASES:
        return frozen.FIXTURES / request.param
    with Sandbox() as sandbox:
        freeze(sandbox, module_sandbox.dir / request.param)
    return module_sandbox.dir / request.param


@pytest.fixture
def expected(sandbox, path, monkeypatch):
    if path.name not in RELEASES:
        monkeypatch.setenv("PATH", f"{frozen.NEXT_RELEASE}:{os.environ['PATH']}")
    return frozen.unpack(sandbox, path)


def test_every_command_has_the_effect_that_it_had_in_its_release(sandbox, path, expected):
    out = run(BUILD / "tests/upgrade/replay_fixture", sandbox.dir).out
    assert path.name in RELEASES or "lacks" not in out, "add it to tests/lib/workload.c"


def test_the_data_directories_reach_the_state_and_its_history(sandbox, path, expected):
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
    assert frozen.restore(sandbox, *frozen.source(sandbox)).tally("get", "app/later").out == "yes"

    if path.name not in RELEASES:  # the log, not the program, determines the format
        assert {node.tally("--json", "upgrade", "status").json["state"]
                for node in cluster} == {"ready"}


def test_the_backups_and_the_archive_restore(sandbox, expected):
    frozen.check_repository(sandbox, expected)
