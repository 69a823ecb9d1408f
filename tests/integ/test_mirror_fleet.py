# SPDX-License-Identifier: Apache-2.0
"""A fleet of mirrors of three nodes, each with a real nginx, under faults.

Good, invalid and unhealthy versions are published. Independently of the mirrors, inotify reports
each switch and each new file, and those must belong to a version that is valid. Each host also has
a file of its own in the directory."""
import collections
import contextlib
import ctypes
import fcntl
import os
import random
import select
import shutil
import signal
import socket
import struct
import threading
import time

import pytest
from tallytest import FULL, Cluster, Node, require, run, seed, tally, wait_for
from tallytest.namespace import unshare_mounts

MIRRORS, FAULTS = (20, 1000) if FULL else (3, 3)
NGINX = "nginx -p . -e error.log"
# The health check waits for the workers of the installed version.
HEALTH = """[ -S http ] || exit 1
    until a=$(curl -s --unix-socket http localhost) && [ "${a#* }" = "$(cat etc/live/id)" ]
    do sleep 0.05; done; [ "${a% *}" = ok ]"""
# System calls at which a mirror is killed, and about how many an update makes.
STEPS = {"mkdirat": 6, "fchmod": 12, "fsync": 28, "symlinkat": 2, "linkat": 5, "pwrite64": 3,
         "?renameat,?renameat2": 9, "unlinkat": 40, "pipe2": 3, "wait4": 8}
OWN = {"static/local": "not from the store"}

rng = random.Random()


def kill(process):
    """Kill the process group that it leads."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def files_in(top):
    with contextlib.suppress(OSError):
        return {str(p.relative_to(top)): p.read_text() for p in top.rglob("*") if p.is_file()}
    return {}


class Host:
    """A mirror and its nginx. The mirror reaches the nodes through relays."""

    def __init__(self, fleet, number):
        self.fleet, self.dir = fleet, fleet.sandbox.dir / f"h{number}"
        # Every other host has its state on another file system than its files.
        self.disks = [self.dir / "etc", self.dir / "var"][:1 + number % 2]
        self.live, self.state = self.disks[0] / "live", self.disks[-1] / "state"
        for disk in self.disks:
            disk.mkdir(parents=True)
            if fleet.has_mounts:
                run("mount", "-t", "tmpfs", "-o", "size=1m,mode=755", "tmpfs", disk)
                fleet.sandbox.callback(run, "umount", "--lazy", disk)
        self.state.mkdir(0o700)
        (self.live / "static").mkdir(parents=True)
        for name, text in OWN.items():
            (self.live / name).write_text(text)
        self.route, self.connections = None, set()
        self.mirror = self.nginx = None
        for n in range(3):
            listener = socket.socket(socket.AF_UNIX)
            listener.bind(f"{self.dir}/relay{n}")
            listener.listen()
            threading.Thread(target=self.accept, args=(listener, n), daemon=True).start()

    def spawn(self, *command):
        process = self.fleet.sandbox.spawn(*command, log=self.dir.name, cwd=self.dir,
                                           start_new_session=True)
        self.fleet.sandbox.callback(self.power_off)
        return process

    def power_off(self):
        for process in filter(None, (self.mirror, self.nginx)):
            kill(process)
        self.mirror = self.nginx = None

    def accept(self, listener, n):
        while True:
            threading.Thread(target=self.relay, args=(listener.accept()[0], n), daemon=True).start()

    def relay(self, client, n):
        self.connections.add(client)
        target = self.fleet.foreign if self.route == "foreign" else self.fleet.cluster.nodes[n]
        with contextlib.suppress(OSError), client, socket.socket(socket.AF_UNIX) as node:
            node.connect(str(target.socket))
            poller, is_cut = select.poll(), False
            poller.register(client, select.POLLIN)
            poller.register(node, select.POLLIN)
            while True:
                ends = (client, node) if poller.poll()[0][0] == client.fileno() else (node, client)
                data = ends[0].recv(65536)
                if not data:
                    break
                is_cut = is_cut or self.route == "partition"
                if not is_cut:
                    ends[1].sendall(data)
        self.connections.discard(client)

    def reroute(self, route):
        """A partition drops data silently. Other changes end the connections."""
        self.route = route
        for connection in list(self.connections) if route != "partition" else []:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def start(self, limit, step=None):
        if self.mirror:
            kill(self.mirror)
        if (self.state / "state").exists():
            with open(self.state / "state") as state:
                fcntl.flock(state, fcntl.LOCK_EX)  # a traced mirror may outlive strace
        tracer = []
        if step:
            tracer = ["strace", "-o", "/dev/null", "-e", f"trace={step}", "-e",
                      f"inject={step}:signal=KILL:when={rng.randint(1, STEPS[step])}"]
        relays = ",".join(f"{self.dir}/relay{n}" for n in range(3))
        self.mirror = self.spawn(*tracer, "tally", "-s", relays,
                                 "mirror", "web", self.live, "--state-dir", self.state,
                                 "--rollout", str(limit), "--lease", "5m",
                                 "--command-timeout", "10m", "--soak", "0", "--health", HEALTH,
                                 "--check", f"{NGINX} -q -t -c {self.live}/nginx.conf",
                                 "--reload", f"{NGINX} -c {self.live}/nginx.conf -s reload")

    def start_nginx(self):
        for name in "http", "pid":
            (self.dir / name).unlink(missing_ok=True)
        self.nginx = self.spawn(*NGINX.split(), "-c", self.live / "nginx.conf")

    def fill_disk(self):
        path = rng.choice(self.disks) / "ballast"
        with contextlib.suppress(OSError), open(path, "wb", 0) as ballast:
            while ballast.write(bytes(65536)):
                pass
        os.truncate(path, max(0, path.stat().st_size - rng.choice([0, 0, 4096, 20000, 60000])))

    def heal(self):
        if self.route:
            self.reroute(None)
        for disk in self.disks:
            (disk / "ballast").unlink(missing_ok=True)

    def inspect(self):
        """Check the version that the link `current` selects, and return its ID."""
        while True:
            link = os.readlink(self.state / "current")
            files = files_in(self.state / link)
            kind, expected = self.fleet.versions.get(files.get("id"), (None, None))
            if files == expected and kind in ("good", "unhealthy"):
                self.fleet.reached[files["id"]].add(self)
                return files["id"]
            if link == os.readlink(self.state / "current"):
                self.fleet.violations.append(f"{link} has a version that is {kind}, with {sorted(files)}")
                return None

    def inspect_file(self, name):
        """Check a file that has appeared in the directory."""
        text = None
        with contextlib.suppress(FileNotFoundError):
            text = (self.live / name).read_text()
        valid = [files for kind, files in list(self.fleet.versions.values())
                  if kind in ("good", "unhealthy") and name in files]
        if not any(text in (None, files[name]) for files in valid):
            self.fleet.violations.append(f"{self.live / name} is not part of a valid version")

    def has(self, number):
        return (not (self.state / "journal").exists() and (self.state / "current").exists() and
                self.inspect() == number and files_in(self.live) == self.fleet.versions[number][1] | OWN)

    def serves(self, number):
        if not self.has(number):
            return False
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as s:
            s.connect(f"{self.dir}/http")
            s.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return s.makefile().read().endswith(f"ok {number}")


class Fleet:
    """The hosts, their cluster, and a foreign one. `good` is the ID of the last good version."""

    def __init__(self, sandbox):
        self.sandbox = sandbox
        self.has_mounts = unshare_mounts()  # each host then has a small file system
        self.versions, self.reached = {}, collections.defaultdict(set)  # by ID
        self.faults, self.violations = collections.Counter(), []
        self.cluster, self.foreign = Cluster(sandbox, symmetric=True), Node(sandbox, "foreign")
        self.hosts = [Host(self, i) for i in range(MIRRORS)]
        self.cluster.start()
        self.publish("foreign", self.foreign.start().socket)
        self.observe()
        self.good, self.is_disturbed = None, True

    def settle(self):
        """Install a good version, with mirrors that try each version on one host at a time."""
        self.cluster.start()
        self.good = self.publish("good")
        for host in self.hosts:
            host.start(1)
        for host in self.hosts:
            if not host.nginx:
                self.until(lambda: host.has(self.good), "the first version")
                host.start_nginx()
        self.until(self.is_served, f"version {self.good}")
        self.must("rollout", "web", "--wait")
        self.is_disturbed = False

    def until(self, condition, what):
        def check():
            assert not self.violations
            return condition() or time.sleep(0.05)  # most conditions are expensive

        wait_for(check, what, timeout=300)

    def must(self, *arguments, source=None):
        def succeeds():
            result = tally("-s", source or self.cluster.sockets, *arguments, status=None)
            print(result.err, end="")
            return result.status == 0

        self.until(succeeds, arguments)

    def rollout(self):
        return tally("-s", self.cluster.sockets, "rollout", "web", status=None)

    def is_served(self):
        return all(host.serves(self.good) for host in self.hosts)

    def publish(self, kind, source=None):
        """Store a version whose names differ from those of its predecessor."""
        number = str(len(self.versions))
        answer = "failing" if kind == "unhealthy" else "ok"
        directive = f'return 200 "{answer} {number}";'
        temporary = "".join(f"{use}_temp_path {use};" for use in
                            ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        files = {"id": number, "static/unchanged": "x" * 50000, f"static/{number}": number * 9000,
                 "nginx.conf": "daemon off; pid pid; events {} http { access_log off; %s"
                               "server { listen unix:http; include *.inc; } }" % temporary,
                 f"{number}.inc": "syntax error" if kind == "invalid" else directive}
        self.versions[number] = kind, files
        source_dir = self.sandbox.dir / "source"
        shutil.rmtree(source_dir, ignore_errors=True)
        (source_dir / "static").mkdir(parents=True)
        for name, text in files.items():
            (source_dir / name).write_text(text)
        self.must("apply", source_dir, "web", "--yes", source=source)
        return number

    def observe(self):
        libc, moved_to, deleted = ctypes.CDLL(None), 0x80, 0x200
        fd = libc.inotify_init()
        watches = {libc.inotify_add_watch(fd, bytes(path), moved_to | deleted): (h, path)
                   for h in self.hosts for path in (h.state, h.live, h.live / "static")}
        assert -1 not in watches, "cannot use inotify"

        def report():
            while data := os.read(fd, 65536):
                while data:
                    watch, mask, _, size = struct.unpack_from("iIII", data)
                    name, data = data[16:16 + size].rstrip(b"\0"), data[16 + size:]
                    host, directory = watches[watch]
                    path = directory / name.decode()
                    if mask & deleted:
                        if path.name in ("current", "id", "nginx.conf", "unchanged", "local"):
                            self.violations.append(f"{path} was removed")
                    elif path.name == "current":
                        host.inspect()
                    elif mask & moved_to and directory != host.state:
                        host.inspect_file(str(path.relative_to(host.live)))
        threading.Thread(target=report, daemon=True).start()

    def is_halted(self):
        return "halted by" in self.rollout().err

    def disturb(self, host, limit):
        """A kill counts only if the mirror reaches its step."""
        kinds = ["step"] * 5 + ["partition", "foreign"] + ["full disk"] * 2 * self.has_mounts
        kind = rng.choice(kinds)
        if kind == "step":
            return host.start(limit, rng.choice(list(STEPS)))
        self.faults[kind] += 1
        return host.fill_disk() if kind == "full disk" else host.reroute(kind)

    def run_round(self, kind):
        """Publish a version under faults."""
        limit, n = max(2, MIRRORS // 2), rng.randrange(3)
        stat = tally("-s", self.cluster.sockets, "--json", "stat", "web/id", status=None)
        revision = stat.out.partition('"revision":')[2].partition(",")[0]
        for host in self.hosts:
            self.disturb(host, limit)
        number = self.publish(kind)
        if rng.random() < 0.3:
            self.faults["node killed"] += 1
            self.cluster.nodes[n].kill()
            self.cluster.nodes[n].launch()
        heal_at = time.monotonic() + rng.uniform(0.5, 2)

        def supervise():
            for host in self.hosts:
                if host.mirror.poll() is not None:
                    assert host.mirror.returncode == -signal.SIGKILL, host.dir
                    self.faults["kill at a step"] += 1
                    host.start(limit)
                if time.monotonic() > heal_at:
                    host.heal()
            return time.monotonic() > heal_at

        if kind != "good":
            self.until(lambda: supervise() and self.is_halted(), f"the halt of {number}")
        if kind != "good" and revision and rng.random() < 0.5:
            self.faults["restore"] += 1
            self.must("restore", revision, "web", "--yes")
        if kind == "good":
            self.good = number
        self.until(lambda: supervise() and self.is_served(), f"version {self.good}")


@pytest.fixture(scope="module")
def shared_fleet(module_sandbox):
    os.environ["PATH"] += ":/usr/sbin"
    require("curl", "nginx", "strace")
    return Fleet(module_sandbox)


@pytest.fixture
def fleet(shared_fleet):
    rng.seed(seed())
    if shared_fleet.is_disturbed:
        shared_fleet.settle()
    yield shared_fleet
    assert not shared_fleet.violations


@pytest.mark.parametrize("kind, most", [("unhealthy", 1), ("invalid", 0)],
                         ids=["unhealthy", "invalid"])
def test_a_bad_version_halts_the_rollout(fleet, kind, most):
    number = fleet.publish(kind)
    fleet.until(fleet.is_halted, f"the halt of {number}")
    fleet.until(lambda: fleet.rollout().out.count(" waiting ") >= MIRRORS - 1, "the other hosts")
    fleet.until(fleet.is_served, "the rollback")
    assert len(fleet.reached[number]) <= most


def test_no_fault_installs_a_wrong_version(fleet):
    fleet.is_disturbed, kinds = True, ["good"]
    while fleet.faults.total() < FAULTS:
        kinds = kinds or rng.sample(["good"] * 4 + ["invalid", "unhealthy"], 6)
        fleet.run_round(kinds.pop())
        print(f"version {len(fleet.versions) - 1}: {dict(fleet.faults)}")


def test_hosts_restart_with_the_last_good_files_while_all_nodes_are_down(fleet):
    fleet.is_disturbed = True
    for node in fleet.cluster:
        node.kill()
    for host in fleet.hosts:
        host.power_off()
        host.start(1)
    for host in fleet.hosts:
        fleet.until(lambda: host.has(fleet.good), "the recovery")
        host.start_nginx()
    fleet.until(fleet.is_served, "the last good files")
