# SPDX-License-Identifier: Apache-2.0
"""This build meets the programs of the release in `previous-release`, which has another format."""
import re
from pathlib import Path

import pytest

from tallytest import BUILD, SOURCE, Cluster, Node, run, wait_for
from tallytest.mount import NO_FUSE, Mount

HERE = Path(__file__).parent
PREVIOUS = (HERE / "previous-release").read_text().split()[-1]
SKIPPED = 77


@pytest.fixture
def old():
    """The environment that selects the previous release."""
    built = run(HERE / "build-commit", PREVIOUS, status=(0, SKIPPED))
    if built.status or NO_FUSE:
        pytest.skip(NO_FUSE or built.out.strip())
    return {"PATH": f"{built.out.strip()}:/usr/bin:/bin", "TEST_TALLY_MALFORMED": ""}


def test_the_commands_in_the_refusal_migrate_a_node(sandbox, old):
    node, new = Node(sandbox, "old", env=old, socket_only=True).start(), Node(sandbox, "new")
    node.tally("set", "/blobs/file", "contents")
    node.stop()
    refusal = run("tallyd", "-D", node.data, "-s", node.socket, status=3).err.splitlines()[-1]
    *saves, restore = re.findall("`(.*?)`", refusal.replace("NEW-DIR", str(new.data)))
    node.start()
    for command in saves:
        run("sh", "-c", command, cwd=sandbox.dir, env={**old, "TALLY_SOCKET": node.socket})
    run("sh", "-c", restore, cwd=sandbox.dir)
    assert new.start().tally("get", "/blobs/file").out == "contents"

    # The previous release does not misread what this one writes.
    new.tally("backup", "create")
    new.stop()
    run("env", "tallyd", "-D", new.data, "-s", new.socket, env=old, status=3)
    assert "later version" in run("env", "tally", "restore", "--from", new.data / "backups", "-D",
                                  sandbox.dir / "never", env=old, status=1).err


@pytest.mark.parametrize("older", [1, 2])
def test_a_peer_is_refused(sandbox, old, older):
    cluster = Cluster(sandbox, 2, socket_only=True)
    cluster[older].env |= old
    cluster[1].start()
    cluster[2].launch()
    wait_for(lambda: "runs an older release" in cluster[3 - older].log(), "the refusal")
    assert len(cluster[1].tally("--json", "member", "list").json["members"]) == 1


def test_clients_work_or_are_refused(sandbox, node, old):
    key = sandbox.write("key", node.create_key())
    env = {**old, "TALLY_URL": node.url(), "TALLY_KEY": key, "TALLY_SOCKET": None}
    mount = Mount(sandbox, node, "mount", f"keyfile={key}", source=node.url(),
                  wrapper=["env", *(f"{name}={value}" for name, value in old.items())]).start()
    for name, script in {"set": "tally set $0 1", "locked": "tally lock job tally set $0 1",
                         "file": "echo 1 >$1/keys/$0",
                         "flocked": "flock $1/keys/lock sh -c 'echo 1 >$0' $1/keys/$0"}.items():
        result = run("sh", "-c", script, name, mount, env=env, status=None)
        stored = node.tally("get", name, status=None).out.strip()
        assert stored == ("" if result.status else "1"), script
        assert not result.status or "upgrade" in result.err + mount.log(), script


def test_every_setting_is_accepted(sandbox, old):
    check = "--check-config", "-D", sandbox.dir / "data", "-s", sandbox.dir / "sock"
    settings = run("env", "tallyd", *check, env=old).out
    assert "max_conns" in settings
    run(BUILD / "tallyd", *check, "-c", sandbox.write("all.yaml", settings))


def test_packaged_configuration_is_unchanged(old):
    """Even a new comment makes dpkg offer to replace a node's settings, or fail without a
    terminal."""
    run("git", "-C", SOURCE, "diff", "--exit-code", "-M100%", "--diff-filter=r", PREVIOUS, "--",
        "*/tally.yaml", "*/tallyd.env", "contrib/logrotate/tallyd")
