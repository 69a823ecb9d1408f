# SPDX-License-Identifier: Apache-2.0
"""Programs that walk the whole mount end, change nothing, and read the store only once."""
import pytest

from tallytest import run
from tallytest.mount import Mount, start_remote

# Each prints the paths that it has visited. $0 is a scratch directory.
WALKS = {
    "cp": 'cp -rv . "$0"',
    "cp-following-links": 'cp -rLv . "$0"',
    "tar": 'tar -cvf "$0/all.tar" .',
    "grep": "grep -rc needle .",
    "grep-following-links": "grep -Rc needle .",
    "find": "find -L . -ls",
    "du": "du -a .",
    "rsync": 'rsync -av . "$0"',
}


@pytest.fixture(scope="module")
def leader(remote_cluster):
    node = remote_cluster.leader()
    node.tally("set", "needle", "1")
    node.tally("publish", "topic", "1")
    node.tally("backup", "create", "nightly")
    return node


@pytest.fixture(scope="module", params=["local", "remote"])
def whole(request, module_sandbox, remote_cluster, leader):
    if request.param == "local":
        return Mount(module_sandbox, leader, "local", source=leader.socket).start()
    return start_remote(module_sandbox, remote_cluster, "remote")


def state(node):
    return ([backup["id"] for backup in node.api.get("backups")["backups"]],
            node.api.get("history?all=true")["versions"], node.api.get("/status")["term"],
            node.tally("config").out, node.tally("events", "topic").out)


@pytest.mark.parametrize("walk", WALKS)
def test_walk_is_bounded_and_harmless(sandbox, leader, whole, walk):
    before = state(leader)
    # Status files change while they are read, and an ordinary key cannot read all of them.
    visited = run("sh", "-c", WALKS[walk], sandbox.dir, cwd=whole, status=None).out
    assert sum("needle" in line for line in visited.splitlines()) == 1
    name = leader.api.get("/cluster")["leader_name"]
    for path in "history/README", "watch/README", f"cluster/members/{name}/id":
        assert path in visited
    assert state(leader) == before
