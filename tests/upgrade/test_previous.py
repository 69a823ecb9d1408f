# SPDX-License-Identifier: Apache-2.0
"""What a user of the release in `previous-release` has still works after an upgrade in place."""
import sys

import pytest

import releases
from tallytest import BUILD, SOURCE, Cluster, run, wait_for
from tallytest.files import get, put
from tallytest.mount import Mount


@pytest.fixture
def old():
    return releases.environment(releases.PREVIOUS)


def readme_tour(sandbox):
    """Return a script that checks the README's examples, without those that start and stop."""
    text = (SOURCE / "README").read_text()
    tour = text[text.index("Shell tools work on it"):text.index("  $ fusermount3")]
    return run(sys.executable, SOURCE / "tests/guides/transcript.py",
               sandbox.write("tour", tour)).out


def test_the_readme_runs_on_a_remote_mount_of_an_upgraded_cluster(sandbox, old):
    cluster = Cluster(sandbox, env=old, config={
        "backup": {"dir": sandbox.dir / "backups",
                   "key_file": sandbox.write("backup.key", "k" * 32)},
        "archive": {"enabled": True}}).name_members().start()
    key = sandbox.write("ops.key", cluster[1].tally("key", "create", "ops", "--backups").out)
    before = Mount(sandbox, cluster[1], "before", f"keyfile={key}",
                   wrapper=["env", f"PATH={old['PATH']}"]).start()
    for space in "keys", "blobs":
        put(f"{before}/{space}/earlier", b"kept")
    before.stop()

    for node in cluster:
        node.stop()
        node.env = {"PATH": f"{BUILD}:/usr/bin:/bin"}
        node.start()
        assert (BUILD / "tallyd").samefile(f"/proc/{node.pid}/exe")
        cluster.wait_for_voters()
    cluster[1].wait_for_tally("upgrade", "finalize")
    leader = cluster.leader()
    wait_for(lambda: leader.tally("status", "--check", status=None).status == 0, "health")

    mount = Mount(sandbox, leader, "mnt", f"keyfile={key}").start()
    run("sh", "-exc", readme_tour(sandbox), cwd=sandbox.dir, env={
        **leader.remote_env(), "TALLY_KEY": key, "PYTHONPATH": SOURCE / "src/python"})
    for space in "keys", "blobs":
        assert get(f"{mount}/{space}/earlier") == b"kept"


def test_every_setting_is_accepted(sandbox, old):
    check = "--check-config", "-D", sandbox.dir / "data", "-s", sandbox.dir / "sock"
    settings = run("env", "tallyd", *check, env=old).out
    assert "max_conns" in settings
    run(BUILD / "tallyd", *check, "-c", sandbox.write("all.yaml", settings))


def test_packaged_configuration_is_unchanged(old):
    """Even a new comment makes dpkg offer to replace a changed file, or fail without a
    terminal."""
    run("git", "-C", SOURCE, "diff", "--exit-code", "-M100%", "--diff-filter=r", releases.PREVIOUS,
        "--", "contrib/logrotate/tallyd")
