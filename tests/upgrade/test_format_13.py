# SPDX-License-Identifier: Apache-2.0
"""This build meets the programs of 0.13.0, which has another format."""
import itertools
import re
import sys

import pytest
import releases

from tallytest import BUILD, SOURCE, Cluster, Node, run, wait_for
from tallytest.mount import Mount


@pytest.fixture
def old(monkeypatch):
    monkeypatch.setenv("TEST_TALLY_MALFORMED", "")  # such requests are expected
    return releases.environment(releases.FORMAT_13)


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

    # 0.13.0 does not misread what this one writes.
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


WRITES = {
    "tally": "tally set /$0 new",
    "locked_tally": "tally lock job tally set /$0 new",
    "python": f"{sys.executable} -B -c 'import sys, tallyfs; "
              "tallyfs.Client().set(sys.argv[1], \"new\")' /$0",
    "file": "echo new >$1/$0",
    "locked_file": "tally lock job sh -c 'echo new >$0' $1/$0",
    "flocked_file": "flock $1/keys/lock sh -c 'echo new >$0' $1/$0",
}


@pytest.mark.parametrize("has_key", [False, True], ids=["socket", "key"])
@pytest.mark.parametrize("older", ["client", "daemon"])
def test_clients_work_or_are_refused(sandbox, old, older, has_key):
    """The mount starts while the daemon is down, so it cannot refuse that at once."""
    node = Node(sandbox, "node", env=old if older == "daemon" else {}).start()
    new = {"PATH": f"{BUILD}:/usr/bin:/bin", "PYTHONPATH": SOURCE / "src/python"}
    env = old if older == "client" else new
    source, options = node.socket, []
    if has_key:
        source, options = node.url(), [f"keyfile={node.key_file()}"]
    node.stop()
    mount = Mount(sandbox, node, "mount", *options, source=source,
                  wrapper=["env", *(f"{name}={value}" for name, value in env.items())]).start()
    node.start()
    env = {**env, "TALLY_SOCKET": node.socket}
    if has_key:
        env |= {"TALLY_SOCKET": None, "TALLY_URL": source, "TALLY_KEY": node.key_file()}
    for space, (name, script) in itertools.product(["keys", "blobs", "cache"], WRITES.items()):
        if (older, name) == ("client", "locked_file"):
            continue  # that mount reports the refusal from close(2), which the shell ignores
        node.tally("-s", node.socket, "set", f"/{space}/{name}", "old")
        result = run("sh", "-c", script, f"{space}/{name}", mount, env=env, status=None)
        stored = mount.stored(space, name).strip()
        assert stored == (b"old" if result.status else b"new"), (space, name)
        explanation = result.err if name in ("tally", "python") else result.err + mount.log()
        is_explained = re.search("upgrade|unknown (header|argument)", explanation)
        assert not result.status or is_explained, (space, name)


@pytest.mark.parametrize("has_key", [False, True], ids=["socket", "key"])
def test_an_older_daemon_is_not_mounted(sandbox, old, has_key):
    node = Node(sandbox, "node", env=old).start()
    mount = Mount(sandbox, node, "mount", source=None if has_key else node.socket).launch()
    assert mount.wait() == 1
    assert "unknown header" in mount.log()
