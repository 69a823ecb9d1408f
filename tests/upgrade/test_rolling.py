# SPDX-License-Identifier: Apache-2.0
"""A cluster goes from the release in `previous-release` to this build and back, node by node.

Clients, mounts and mirrors of both releases work throughout. None of their requests may fail,
and each must take effect exactly once."""
import itertools
import re
import threading
from pathlib import Path

import pytest

from tallytest import BUILD, DEADLINE_S, Cluster, Node, run, wait_for
from tallytest.mount import NO_FUSE, Mount

HERE = Path(__file__).parent
SKIPPED = 77


class Release:
    """The three programs in a directory."""

    def __init__(self, name, directory):
        self.name, self.dir = name, Path(directory)
        self.env = {"PATH": f"{directory}:/usr/bin:/bin"}

    def tally(self, *arguments, **options):
        return run(self.dir / "tally", *arguments, env=self.env, **options)


class Load(threading.Thread):
    """Calls step(1), step(2)... with the programs of one release. `done` is the last number
    that was acknowledged, and verify(node) checks that the node has all of them."""

    def __init__(self, sandbox, cluster, release):
        super().__init__(name=f"{type(self).__name__.lower()}-{release.name}", daemon=True)
        self.sandbox, self.cluster, self.release = sandbox, cluster, release
        self.done, self.stopping = 0, threading.Event()
        self.prepare()
        sandbox.callback(self.stop)
        self.start()

    def prepare(self):
        pass

    def run(self):
        while not self.stopping.wait(0.05):
            self.step(self.done + 1)
            self.done += 1

    def stop(self):
        self.stopping.set()
        self.join()

    def tally(self, *arguments, **options):
        """Try another node first in each step."""
        nodes = self.cluster.nodes[self.done % 3:] + self.cluster.nodes[:self.done % 3]
        return self.release.tally("-s", ",".join(str(node.socket) for node in nodes),
                                  "--timeout", DEADLINE_S, *arguments, **options)

    def numbers(self):
        return [str(n) for n in range(1, self.done + 1)]


class Commands(Load):
    def step(self, n):
        assert int(self.tally("bump", self.name).out) == n
        self.tally("publish", self.name, n)
        self.tally("set", f"/blobs/{self.name}/{n}", "-", input=f"{self.name} {n}")

    def verify(self, node):
        assert int(node.tally("get", self.name).out) == self.done
        assert node.tally("events", self.name).out.split() == self.numbers()
        for n in self.numbers():
            assert node.api.expect(200, "GET", f"blob/get?key={self.name}/{n}").text == \
                f"{self.name} {n}"


class Files(Load):
    """Both mounts append to one file under a lock. Each also replaces a blob by renaming."""

    def prepare(self):
        self.mount = Mount(self.sandbox, self.cluster[1], self.name,
                           source=self.cluster.sockets,
                           wrapper=["env", f"PATH={self.release.env['PATH']}"]).start()

    def step(self, n):
        run("sh", "-ec", """
            cd "$0"
            flock keys/lock sh -c 'echo "$0" >>keys/lines' "$1:$2"
            echo "$2" | dd of="blobs/$1.new" conv=fsync status=none
            mv "blobs/$1.new" "blobs/$1"
            """, self.mount, self.name, n)

    def verify(self, node):
        lines = [line.split(":") for line in node.tally("get", "lines").out.split()]
        assert [n for name, n in lines if name == self.name] == self.numbers()
        assert int(node.tally("get", f"/blobs/{self.name}").out) == self.done


class Rollouts(Load):
    """Applies a directory, and waits until a mirror of each release has installed it."""

    def prepare(self):
        self.mirrors = []

    def step(self, n):
        source = self.sandbox.write(f"{self.name}/number", str(n), 0o644).parent
        self.tally("apply", source, self.name, "--yes")
        for directory in self.mirrors:
            wait_for(lambda: (directory / "number").exists()
                     and (directory / "number").read_text() == str(n), f"{directory} to get {n}")

    def start_mirror(self, release, name):
        directory = self.sandbox.dir / f"{self.name}.{name}"
        process = self.sandbox.spawn(
            release.dir / "tally", "-s", self.cluster.sockets, "mirror", self.name, directory,
            "--rollout", 1, log=f"{directory.name}.log")
        self.mirrors = [*{*self.mirrors, directory}]
        return process

    def verify(self, node):
        assert node.tally("get", f"{self.name}/number").out == str(self.done)


@pytest.fixture
def previous():
    commit = (HERE / "previous-release").read_text().split()[-1]
    built = run(HERE / "build-commit", commit, status=(0, SKIPPED))
    if built.status or NO_FUSE:
        pytest.skip(NO_FUSE or built.out.strip())
    return Release("old", built.out.strip())


class Upgrade:
    def __init__(self, sandbox, old, new):
        self.sandbox, self.old, self.new = sandbox, old, new
        self.cluster = Cluster(sandbox, symmetric=True, env=old.env, config={
            "backup": {"dir": sandbox.dir / "repository",
                       "key_file": sandbox.write("backup.key", "k" * 32)},
            "archive": {"enabled": True}}).name_members()
        for node in self.cluster:
            node.release = old
        self.cluster.start()
        self.loads = [kind(sandbox, self.cluster, release)
                      for kind in (Commands, Files, Rollouts) for release in (old, new)]
        self.mirrors = [(load, release.name, load.start_mirror(release, release.name))
                        for load in self.loads[-2:] for release in (old, new)]
        self.restores = itertools.count(1)
        self.progress()

    def progress(self):
        """Wait until every client has completed a step that began after this call."""
        for load, target in [(load, load.done + 2) for load in self.loads]:
            wait_for(lambda: load.done >= target or not load.is_alive(), load.name)
            assert load.is_alive(), f"{load.name} has failed"

    def install(self, node, release):
        """Start a node that has stopped, and make it the leader for a while."""
        print(f"{node.name} runs the {release.name} release")
        node.release, node.env = release, {**node.env, **release.env}
        node.start()
        assert Path(f"/proc/{node.pid}/exe").samefile(release.dir / "tallyd")
        self.cluster.wait_for_voters()
        self.progress()
        wait_for(lambda: node.tally("leader", "transfer", node.name, status=None)
                 and self.cluster.leader() is node, f"{node} to lead")
        self.progress()

    def restart(self, node, release):
        node.stop()
        self.install(node, release)

    def crash(self, node, release):
        """The other release has to apply the end of the log."""
        node.kill()
        self.install(node, release)

    def replace(self, node, release):
        """The node gets its store from a snapshot of the other release."""
        assert all(other.release is not release for other in self.cluster.others(node))
        node.stop()
        node.wipe()
        for other in self.cluster.others(node):
            other.wait_for_tally("gc", "log", "--force")
        before = len(node.log())
        self.install(node, release)
        assert "snapshot installed" in node.log()[before:]

    def swap_mirrors(self):
        """Each release continues with the directories and the state of the other."""
        for load, name, process in self.mirrors:
            process.terminate()
            process.wait(DEADLINE_S)
            load.start_mirror(self.new if name == "old" else self.old, name)
        self.progress()

    def restore(self, release, *point):
        """Return a node of this release with a state from the repository."""
        node = Node(self.sandbox, f"restored{next(self.restores)}", env=release.env)
        release.tally("restore", *point, "--from", self.sandbox.dir / "repository", "-D", node.data,
                      "--encryption-key-file", self.sandbox.dir / "backup.key")
        return node.start()

    def exchange_backups(self):
        """Each release restores what the other has backed up."""
        for writer, reader in (self.old, self.new), (self.new, self.old):
            node = next(node for node in self.cluster if node.release is writer)
            acknowledged = self.loads[0].done
            backup = node.tally("backup", "create", "--incremental").out.strip()
            restored = self.restore(reader, backup)
            assert int(restored.tally("get", self.loads[0].name).out) >= acknowledged
            restored.stop()

    def verify(self):
        for load in self.loads:
            assert load.is_alive(), f"{load.name} has failed"
            load.stop()
            print(f"{load.name}: {load.done} steps")
        self.cluster.converge()
        leader = self.cluster.leader()
        revision = leader.api.get("/status")["revision"]
        wait_for(lambda: leader.tally("--json", "archive", "status", status=None)
                 .json["archived_revision"] >= revision, "the archive")
        for node in *self.cluster, self.restore(self.new):
            for load in self.loads:
                load.verify(node)
            # A node that had diverged would have repaired itself by now.
            assert not re.search("different states|state of this node differs", node.log())
        assert len({node.tally("history", "--all").out for node in self.cluster}) == 1


def test_forward_back_and_forward_again_under_load(sandbox, previous):
    old, new = previous, Release("new", BUILD)
    upgrade = Upgrade(sandbox, old, new)
    n1, n2, n3 = upgrade.cluster
    n1.tally("backup", "create", "before-upgrade")

    upgrade.replace(n1, new)
    upgrade.exchange_backups()
    upgrade.crash(n2, new)
    upgrade.restart(n3, new)
    upgrade.swap_mirrors()

    upgrade.replace(n2, old)
    upgrade.crash(n3, old)
    upgrade.restart(n1, old)

    for node in upgrade.cluster:
        upgrade.restart(node, new)
    n1.wait_for_tally("upgrade", "finalize")
    upgrade.progress()
    upgrade.verify()


def test_every_setting_of_the_previous_release_is_accepted(sandbox, previous):
    check = "--check-config", "-D", sandbox.dir / "data", "-s", sandbox.dir / "sock"
    settings = run(previous.dir / "tallyd", *check).out
    assert "max_conns" in settings
    run(BUILD / "tallyd", *check, "-c", sandbox.write("all.yaml", settings))
