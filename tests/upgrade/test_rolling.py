# SPDX-License-Identifier: Apache-2.0
"""A cluster goes from the previous release to this build and back, node by node. The build
supports one more log format than it would in a release, so that there is always one to finalize.

The commands, libraries, mounts and mirrors of both releases work and hold locks throughout. None
of their requests may fail, and each must take effect exactly once. At the end, a backup and a
point in the archive from each phase must restore."""
import itertools
import re
import sys
import threading
from pathlib import Path
from subprocess import PIPE

import pytest

import frozen
import releases
from tallytest import BUILD, DEADLINE_S, SOURCE, Cluster, Node, run, wait_for
from tallytest.mount import NO_FUSE, Mount

HERE = Path(__file__).parent


class Release:
    """The three programs and libtally in a directory, and the Python module in another."""

    def __init__(self, name, directory, python):
        self.name, self.dir, self.python = name, Path(directory), python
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

    def start_mount(self, *options, source=None):
        return Mount(self.sandbox, self.cluster[1], self.name, *options,
                     source=source or self.cluster.sockets,
                     wrapper=["env", f"PATH={self.release.env['PATH']}"]).start()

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
    """Both mounts append to one file under a lock. Each also replaces a blob by renaming,
    and appends to a large one."""

    def prepare(self):
        self.mount = self.start_mount()
        self.tally("set", f"/blobs/{self.name}.log", "-", input=" " * (256 << 10))

    def step(self, n):
        run("sh", "-ec", """
            cd "$0"
            flock keys/lock sh -c 'echo "$0" >>keys/lines' "$1:$2"
            echo "$2" | dd of="blobs/$1.new" conv=fsync status=none
            mv "blobs/$1.new" "blobs/$1"
            echo "$2" >>"blobs/$1.log"
            """, self.mount, self.name, n)

    def verify(self, node):
        lines = [line.split(":") for line in node.tally("get", "lines").out.split()]
        assert [n for name, n in lines if name == self.name] == self.numbers()
        assert int(node.tally("get", f"/blobs/{self.name}").out) == self.done
        assert node.tally("get", f"/blobs/{self.name}.log").out.split() == self.numbers()


class Jobs(Load):
    """Both releases read and rewrite one value under `tally lock`."""

    def step(self, n):
        self.tally("lock", "lock", "--", "sh", "-ec",
                   'jobs=$(tally "$@" get jobs); tally "$@" set jobs "$jobs $0"',
                   f"{self.name}:{n}", "-s", self.cluster.sockets, "--timeout", DEADLINE_S)

    def verify(self, node):
        jobs = [job.split(":") for job in node.tally("get", "jobs").out.split()]
        assert [n for name, n in jobs if name == self.name] == self.numbers()


class Service(Load):
    """A process on a host without a node, which holds the lock NAME.held during the whole test.
    For each line of input, command() increments NAME under that lock and prints the result."""

    def prepare(self):
        self.urls = ",".join(node.url() for node in self.cluster)
        self.key = self.sandbox.write(f"{self.name}.key", self.cluster[1].create_key())
        self.process = self.sandbox.spawn(
            *self.command(), log=f"{self.name}.log", stdin=PIPE, stdout=PIPE, bufsize=0,
            env={**self.release.env, "PYTHONPATH": self.release.python, "TALLY_SOCKET": None,
                 "TALLY_URL": self.urls, "TALLY_KEY": self.key, "TALLY_CA": self.cluster.ca})

    def step(self, n):
        self.process.stdin.write(b"\n")
        assert self.process.stdout.readline() == b"%d\n" % n

    def stop(self):
        super().stop()
        self.process.stdin.close()
        self.process.stdout.close()
        self.process.wait(DEADLINE_S)

    def verify(self, node):
        assert self.process.returncode == 0
        assert int(node.tally("get", self.name).out) == self.done


class Lock(Service):
    def command(self):
        return (self.release.dir / "tally", "lock", "--lease", 60, f"{self.name}.held", "--",
                "sh", "-ec", 'while read -r _; do tally --timeout "$1" bump "$0"; done',
                self.name, DEADLINE_S)


class Flock(Service):
    def command(self):
        self.mount = self.start_mount(f"keyfile={self.key}", f"ca={self.cluster.ca}",
                                      source=self.urls)
        path = self.mount.path / "keys" / self.name
        return ("flock", f"{path}.held", "sh", "-ec", """
            echo 0 >"$0"
            while read -r _; do n=$(cat "$0"); echo $((n + 1)) >"$0"; cat "$0"; done""", path)


class Python(Service):
    def command(self):
        return sys.executable, "-B", HERE / "library_client.py", self.name, self.urls


class Libtally(Python):
    def command(self):
        return *super().command(), self.release.dir / "libtally.so.0.0.0"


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
        self.sandbox.callback(self.stop)  # before the mirror, for which a step waits
        self.mirrors = [*{*self.mirrors, directory}]
        return process

    def verify(self, node):
        assert node.tally("get", f"{self.name}/number").out == str(self.done)


def next_release(sandbox, current):
    """Return `current` with a tallyd and a tally that support one more log format."""
    directory = sandbox.dir / "next"
    directory.mkdir()
    for name in "tally", "tallyd":
        (directory / name).symlink_to(frozen.NEXT_RELEASE / name)
    for name in "tallyfs", "libtally.so.0.0.0":
        (directory / name).symlink_to(current.dir / name)
    return Release("new", directory, current.python)


class Upgrade:
    def __init__(self, sandbox, old, new):
        self.sandbox, self.old, self.new = sandbox, old, new
        certificate, key = sandbox.certificate("server")
        self.cluster = Cluster(sandbox, symmetric=True, env=old.env, socket_only=True, config={
            "tls": {"cert": certificate, "key": key, "expiry_warning": 0},
            "backup": {"dir": sandbox.dir / "repository",
                       "key_file": sandbox.write("backup.key", "k" * 32)},
            "archive": {"enabled": True}}).name_members()
        for node in self.cluster:
            node.release = old
            node.options += ["--listen-public", f"127.0.0.1:{sandbox.free_port()}"]
        self.cluster.ca = certificate
        self.cluster.start()
        self.cluster[1].tally("set", "jobs", "")
        self.loads = [kind(sandbox, self.cluster, release)
                      for kind in (Commands, Files, Jobs, Lock, Flock, Python, Libtally, Rollouts)
                      for release in (old, new)]
        self.points = []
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
        node = Node(self.sandbox, f"restored{next(self.restores)}", env=release.env,
                    socket_only=True)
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

    def check_locks(self):
        """Each held lock excludes both kinds of lock of both releases."""
        names = [f"{load.name}.held" for load in self.loads if isinstance(load, Service)]
        for load in self.loads:
            if isinstance(load, Files):
                for name in names:
                    load.tally("lock", "-n", name, "true", status=1)
                    run("flock", "-n", "-E", 42, load.mount.path / "keys" / name, "true", status=42)

    def end_phase(self, phase):
        """Record a backup and a revision, with the value that each has in the blob "phase"."""
        self.check_locks()
        leader = self.cluster.leader()
        leader.tally("set", "/blobs/phase", phase)
        self.points.append((leader.tally("backup", "create", "--incremental").out.strip(), phase))
        self.progress()
        value = f"after {phase}"
        revision = leader.tally("--json", "set", "/blobs/phase", value).json["revision"]
        self.points.append((revision, value))
        self.wait_for_archive(revision)

    def wait_for_archive(self, revision):
        wait_for(lambda: self.cluster.leader().tally("--json", "archive", "status", status=None)
                 .json["archived_revision"] >= revision, "the archive")

    def restore_points(self, release, points):
        for point, value in points:
            print(f"the {release.name} release restores {point}: {value}")
            node = self.restore(release, point)
            assert node.tally("get", "/blobs/phase").out == value
            node.stop()

    def verify(self):
        for load in self.loads:
            assert load.is_alive(), f"{load.name} has failed"
            load.stop()
            print(f"{load.name}: {load.done} steps")
        self.cluster.converge()
        self.wait_for_archive(self.cluster.leader().api.get("/status")["revision"])
        for node in *self.cluster, self.restore(self.new):
            for load in self.loads:
                load.verify(node)
            # A node that had diverged would have repaired itself by now.
            assert not re.search("different states|state of this node differs", node.log())
        assert len({node.tally("history", "--all").out for node in self.cluster}) == 1


@pytest.mark.skipif(bool(NO_FUSE), reason=NO_FUSE)
def test_forward_back_and_forward_again_under_load(sandbox):
    previous = releases.build(releases.PREVIOUS)
    old = Release("old", previous, previous / "python")
    new = next_release(sandbox, Release("this", BUILD, SOURCE / "src/python"))
    upgrade = Upgrade(sandbox, old, new)
    n1, n2, n3 = upgrade.cluster
    n1.tally("backup", "create", "before-upgrade")
    upgrade.end_phase("old")

    upgrade.replace(n1, new)
    upgrade.exchange_backups()
    upgrade.end_phase("mixed")
    upgrade.crash(n2, new)
    upgrade.restart(n3, new)
    upgrade.swap_mirrors()
    upgrade.end_phase("new")

    upgrade.replace(n2, old)
    upgrade.crash(n3, old)
    upgrade.restart(n1, old)
    upgrade.end_phase("rolled back")

    for node in upgrade.cluster:
        upgrade.restart(node, new)
    upgrade.end_phase("new again")
    before_finalizing = list(upgrade.points)

    n1.wait_for_tally("upgrade", "finalize")
    upgrade.progress()
    upgrade.crash(upgrade.cluster.leader(), new)
    upgrade.end_phase("finalized")
    upgrade.verify()
    upgrade.restore_points(new, upgrade.points)
    upgrade.restore_points(old, before_finalizing)
