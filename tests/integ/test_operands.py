# SPDX-License-Identifier: Apache-2.0
"""An operand that may be a point, a path or a file is never guessed."""
import pytest
from tallytest import Node, run


@pytest.fixture
def node(sandbox):
    node = Node(sandbox, "node").start()
    node.tally("set", "deploy/version", "good", on_socket=True)  # revision 1, before the API key
    node.tally("set", "1", "good")
    node.tally("backup", "create", "deploy")
    node.tally("set", "deploy/version", "bad")
    node.tally("set", "1", "bad")
    node.tally("backup", "create", "2")
    return node


def test_a_label_is_the_point_of_a_restore(sandbox, node):
    backups = f"{node.data}/backups"
    assert "a point or a path" in node.tally("restore", backups, "deploy", status=2).err
    assert "backup:2" in node.tally("restore", "2", "--yes", status=2).err
    assert "revision:2" in node.tally("restore", "2", "--yes", status=2).err
    assert "tally restore revision:2 " in node.tally("restore", "revision:2", "--dry-run").out
    sandbox.write("deploy", "")
    assert "backup:deploy" in run("tally", "-s", node.socket, "restore", "--from", "deploy",
                                  cwd=sandbox.dir, status=2).err
    node.tally("restore", "1/", "--from", backups, "--dry-run")
    node.tally("restore", "deploy", "--from", backups, "--yes")
    assert [node.tally("get", key).out for key in ("deploy/version", "1")] == ["good", "good"]


def test_both_readings_are_printed_and_work(node):
    for word in "1", "deploy":
        error = node.tally("diff", "0", word, status=2).err
        assert f"`{word} /`" in error and f"`{word}/`" in error
        assert "+good" in node.tally("diff", "0", word, "/", status=1).out
        assert "+bad" in node.tally("diff", "0", f"{word}/", status=1).out
    node.tally("delete", "1")
    assert "`1/`" in node.tally("revert", "1", "--yes", status=2).err
    node.tally("revert", "1/", "--yes")
    assert node.tally("get", "1").out == "bad"
    assert "deploy/version" in node.tally("revert", "1", "/", "--force", "--exact", "--dry-run").out


@pytest.mark.parametrize("tenant", ["default", "x"])
def test_an_offered_restore_keeps_the_tenant_of_the_environment(node, tenant):
    other = "y"
    for name in "x", other:
        node.tally("tenant", "create", name)
    node.tally("-t", tenant, "set", "k", "old")
    node.tally("backup", "create", "nightly")
    for name in tenant, other:
        node.tally("-t", name, "set", "k", "new")
    preview = node.tally("restore", "nightly", "--dry-run", env={"TALLY_TENANT": tenant}).out
    run("sh", "-c", preview.split("to do this: ")[1], env={"TALLY_SOCKET": node.socket})
    assert [node.tally("-t", name, "get", "k").out for name in (tenant, other)] == ["old", "new"]


def test_a_preview_of_rm_shows_every_operand(node):
    for name in "a/1", "b/2":
        node.tally("set", name, "x")
    preview = node.tally("rm", "-r", "a", "b", status=2).out
    assert "a/1" in preview and "b/2" in preview
