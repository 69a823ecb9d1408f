# SPDX-License-Identifier: Apache-2.0
"""The backups of 0.13.0 restore, and none of its files is ever changed.

tests/data/migration/README describes the fixtures. test_format_13.py runs that release."""
import hashlib
import shutil

import pytest

import frozen
from tallytest import SOURCE, Node, run, tally, wait_for

FIXTURES = SOURCE / "tests/data/migration"
ADVICE = "tally restore --from"


def describe(directory):
    """Return all that a change below the directory would affect."""
    return {path: (path.stat().st_mode, path.stat().st_mtime_ns,
                   path.is_file() and hashlib.sha256(path.read_bytes()).hexdigest())
            for path in [directory, *directory.rglob("*")]}


@pytest.fixture
def encrypted(sandbox):
    expected = frozen.unpack(sandbox, FIXTURES / "0.13.0-encrypted")
    before = describe(sandbox.dir / "repository")
    yield expected
    assert describe(sandbox.dir / "repository") == before


@pytest.fixture
def plain(sandbox):
    expected = frozen.unpack(sandbox, FIXTURES / "0.13.0-plain")
    before = describe(sandbox.dir / "plain")
    yield expected
    assert describe(sandbox.dir / "plain") == before


def test_encrypted_backups_and_the_archive_restore(sandbox, encrypted):
    frozen.check_repository(sandbox, encrypted)


@pytest.mark.parametrize("label", ["full", "incremental"])
@pytest.mark.parametrize("source", ["plain/{}", "{}.backup"])
def test_plain_backups_restore_as_a_new_cluster(sandbox, plain, source, label):
    node = frozen.restore(sandbox, "--from", sandbox.dir / source.format(label))
    assert frozen.digest(frozen.contents(node)) == plain["backups"][label]
    key = "-k", sandbox.write("shop.key", plain["api_key"])
    assert node.tally(*key, "get", "cart/1").out == "apples"
    node.tally(*key, "set", "elsewhere", "x", status=1)
    assert node.tally("--json", "upgrade", "status").json["state"] == "finalized"
    node.tally("backup", "verify", node.tally("backup", "create").out.strip())


def test_a_repository_is_only_read(sandbox, plain):
    location = sandbox.dir / "plain"
    node = Node(sandbox, socket_only=True, config={
        "backup": {"dir": location, "keep": 1}, "archive": {"enabled": True}}).start()
    backup = node.tally("--json", "backup", "list").json["backups"][0]
    for command in (("create",), ("delete", backup["id"]),
                    ("prune", "--from", location, "--cluster", backup["cluster_id"], "--force",
                     "--yes")):
        assert f"{ADVICE} {location}" in node.tally("backup", *command, status=1).err
    wait_for(lambda: "move it aside" in node.tally("--json", "status").out, "an alarm")
    node.tally("backup", "accept")
    node.tally("backup", "verify", backup["id"])
    node.tally("backup", "download", backup["id"], sandbox.dir / "copy")
    assert (sandbox.dir / "copy").read_bytes() == (
        sandbox.dir / f"{backup['label']}.backup").read_bytes()

    # The remedy needs no restart.
    location.rename(sandbox.dir / "aside")
    node.tally("backup", "create")
    wait_for(lambda: node.tally("--json", "status").json["verdict"] == "healthy", "health")
    node.stop()
    shutil.rmtree(location)
    (sandbox.dir / "aside").rename(location)


def test_an_extracted_backup_is_not_pruned(sandbox, plain):
    (copy := sandbox.dir / "copy").mkdir()
    run("tar", "-xf", sandbox.dir / "full.backup", cwd=copy)
    backup, = tally("--json", "backup", "list", "--from", copy).json["backups"]
    assert ADVICE in tally("backup", "prune", "--from", copy, "--cluster", backup["cluster_id"],
                           "--force", "--yes", status=1).err


def test_a_new_location_inside_it_does_not_make_it_writable(sandbox, plain):
    old = shutil.copytree(sandbox.dir / "plain", sandbox.dir / "old")
    backup, *_ = tally("--json", "backup", "list", "--from", old).json["backups"]
    node = Node(sandbox, socket_only=True, config={"backup": {"dir": old / "2027"}})
    node.start().tally("backup", "create")
    assert ADVICE in tally("backup", "prune", "--from", old, "--cluster", backup["cluster_id"],
                           "--force", "--yes", status=1).err


def test_a_stray_backup_does_not_stop_new_ones(sandbox, plain, node):
    node.tally("backup", "create")
    shutil.copytree(sandbox.dir / "plain", node.data / "backups", dirs_exist_ok=True)
    node.tally("backup", "create")


def test_an_encrypted_repository_is_recognized_without_its_key(sandbox, encrypted):
    node = Node(sandbox, socket_only=True, config={"backup": {"dir": sandbox.dir / "repository"}})
    assert ADVICE in node.start().tally("backup", "create", status=1).err


@pytest.mark.parametrize("missing", [None, "node.json", "state/data.mdb"])
def test_a_data_directory_is_refused(sandbox, encrypted, missing):
    data = sandbox.dir / "n2/data"
    if missing:
        (data / missing).unlink()
    before = describe(data)
    daemon = "tallyd", "-s", sandbox.dir / "sock"
    for status, *command in (3, *daemon), (1, *daemon, "--check-config"), (2, "tally", "doctor"), \
            (1, "tally", "recover", "--yes"), (1, "tally", "log-info"):
        result = run(*command, "-D", data, status=status)
        assert ADVICE in result.out + result.err, command
    tally("restore", *frozen.source(sandbox), "--data-dir", data, status=1)
    assert describe(data) == before
