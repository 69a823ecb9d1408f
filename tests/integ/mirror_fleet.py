# SPDX-License-Identifier: Apache-2.0
# usage: mirror_fleet.py WORK MIRRORS FAULTS PORT PORT PORT
#
# Publishes good, invalid and unhealthy versions to mirrors of three nodes while
# it injects faults. Independently of the mirrors, inotify reports each switch,
# and the installed files must be exactly those of a version that is valid.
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
import subprocess
import sys
import threading
import time
from pathlib import Path

WORK, MIRRORS, FAULTS, PORTS = Path(sys.argv[1]), *map(int, sys.argv[2:4]), sys.argv[4:]
SEED = int(os.environ.get("FLEET_SEED") or random.randrange(1 << 30))
HAS_MOUNTS = bool(os.environ.get("FLEET_MOUNTS"))
SOCKETS = ",".join(f"{WORK}/n{n}/sock" for n in range(3))
NGINX = "nginx -p . -e error.log"
# The health check waits for the workers of the installed version.
HEALTH = """until a=$(curl -s --unix-socket http localhost) && [ "${a#* }" = "$(cat live/id)" ]
    do sleep 0.05; done; [ "${a% *}" = ok ]"""
# System calls at which a mirror is killed, and about how many an update makes.
STEPS = {"mkdirat": 4, "fchmod": 7, "fsync": 18, "symlinkat": 4, "pwrite64": 3,
         "?renameat,?renameat2": 3, "unlinkat": 12, "pipe2": 3, "wait4": 8}

rng = random.Random(SEED)
versions, reached = {}, collections.defaultdict(set)  # by ID
faults, violations, processes = collections.Counter(), [], set()


def spawn(directory, *command):
    directory.mkdir(exist_ok=True)
    with open(directory / "log", "a") as log:
        process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log,
                                   start_new_session=True)
    processes.add(process)
    return process


def kill(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    processes.discard(process)


def tally(*args, source=SOCKETS):
    return subprocess.run(["tally", "-s", source, *map(str, args)], capture_output=True, text=True)


def until(condition, what):
    deadline = time.monotonic() + 300
    while not condition():
        assert not violations, violations
        assert time.monotonic() < deadline, f"timed out: {what}\n{tally('rollout', 'web').stdout}"
        time.sleep(0.1)


def must(*args, **options):
    def succeeds():
        result = tally(*args, **options)
        print(result.stderr, end="", flush=True)
        return result.returncode == 0
    until(succeeds, args)


def start_node(n):
    return spawn(WORK / f"n{n}", "tallyd", "-D", "data", "-s", f"{WORK}/n{n}/sock",
                 "--secret-file", WORK / "secret", "--listen-peer", f"127.0.0.1:{PORTS[n]}",
                 "--bootstrap-expect", "3", "--join", ",".join(f"127.0.0.1:{p}" for p in PORTS))


def publish(kind, source=SOCKETS):
    """Store a version whose names differ from those of its predecessor."""
    number = str(len(versions))
    answer = "failing" if kind == "unhealthy" else "ok"
    temporary = "".join(f"{use}_temp_path {use};" for use in
                        ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    files = {"id": number, "static/unchanged": "x" * 50000, f"static/{number}": number * 9000,
             "nginx.conf": "daemon off; pid pid; events {} http { access_log off; %s"
                           "server { listen unix:http; include *.inc; } }" % temporary,
             f"{number}.inc": "syntax error" if kind == "invalid" else f'return 200 "{answer} {number}";'}
    versions[number] = kind, files
    shutil.rmtree(WORK / "source", ignore_errors=True)
    (WORK / "source/static").mkdir(parents=True)
    for name, text in files.items():
        (WORK / "source" / name).write_text(text)
    must("apply", WORK / "source", "web", "--yes", source=source)
    return number


class Host:
    """A mirror and its nginx. The mirror reaches the nodes through relays."""

    def __init__(self, name):
        self.dir = WORK / name
        self.live = self.dir / "live"
        self.live.mkdir(parents=True)
        if HAS_MOUNTS:
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m,mode=755", "tmpfs", self.live], check=True)
        self.route, self.connections = None, set()
        self.mirror = self.nginx = None
        for n in range(3):
            listener = socket.socket(socket.AF_UNIX)
            listener.bind(f"{self.dir}/relay{n}")
            listener.listen()
            threading.Thread(target=self.accept, args=(listener, n), daemon=True).start()

    def accept(self, listener, n):
        while True:
            threading.Thread(target=self.relay, args=(listener.accept()[0], n), daemon=True).start()

    def relay(self, client, n):
        self.connections.add(client)
        with contextlib.suppress(OSError), client, socket.socket(socket.AF_UNIX) as node:
            node.connect(f"{WORK}/{'foreign' if self.route == 'foreign' else f'n{n}'}/sock")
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
            with open(self.live / "..state") as state:
                fcntl.flock(state, fcntl.LOCK_EX)  # a traced mirror may outlive strace
        tracer = []
        if step:
            tracer = ["strace", "-o", "/dev/null", "-e", f"trace={step}", "-e",
                      f"inject={step}:signal=KILL:when={rng.randint(1, STEPS[step])}"]
        relays = ",".join(f"{self.dir}/relay{n}" for n in range(3))
        self.mirror = spawn(self.dir, *tracer, "tally", "-s", relays,
                            "mirror", "web", "live", "--rollout", str(limit), "--lease", "5m",
                            "--command-timeout", "10m", "--soak", "0", "--health", HEALTH,
                            "--check", f'{NGINX} -q -t -c "$TALLY_STAGED/nginx.conf"',
                            "--reload", f"{NGINX} -c {self.live}/nginx.conf -s reload")

    def start_nginx(self):
        for name in "http", "pid":
            (self.dir / name).unlink(missing_ok=True)
        self.nginx = spawn(self.dir, *NGINX.split(), "-c", self.live / "nginx.conf")

    def fill_disk(self):
        """lost+found is the only foreign name that a mirror tolerates."""
        with contextlib.suppress(OSError), open(self.live / "lost+found", "wb", buffering=0) as ballast:
            while ballast.write(bytes(65536)):
                pass
        os.truncate(self.live / "lost+found", max(0, (self.live / "lost+found").stat().st_size -
                                                  rng.choice([0, 0, 4096, 20000, 60000])))

    def heal(self):
        if self.route:
            self.reroute(None)
        (self.live / "lost+found").unlink(missing_ok=True)

    def inspect(self):
        """Check the installed version, and return its ID."""
        while True:
            copy = self.live / os.readlink(self.live / "..data")
            files = {}
            with contextlib.suppress(OSError):
                files = {str(p.relative_to(copy)): p.read_text() for p in copy.rglob("*") if p.is_file()}
            kind, expected = versions.get(files.get("id"), (None, None))
            if files == expected and kind in ("good", "unhealthy"):
                reached[files["id"]].add(self)
                return files["id"]
            if copy.name == os.readlink(self.live / "..data"):
                violations.append(f"{copy} has a version that is {kind}, with {sorted(files)}")
                return None

    def has(self, number):
        names = {name for name in os.listdir(self.live) if not name.startswith(("..", "lost+found"))}
        return (not (self.live / "..previous").is_symlink() and self.inspect() == number and
                names == {name.partition("/")[0] for name in versions[number][1]})

    def serves(self, number):
        if not self.has(number):
            return False
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as s:
            s.connect(f"{self.dir}/http")
            s.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return s.makefile().read().endswith(f"ok {number}")


def observe(hosts):
    libc, moved_to, deleted = ctypes.CDLL(None), 0x80, 0x200
    fd = libc.inotify_init()
    watches = {libc.inotify_add_watch(fd, bytes(h.live), moved_to | deleted): h for h in hosts}
    assert -1 not in watches, "cannot use inotify"

    def run():
        while data := os.read(fd, 65536):
            while data:
                watch, mask, _, size = struct.unpack_from("iIII", data)
                name, data = data[16:16 + size].rstrip(b"\0"), data[16 + size:]
                if name == b"..data" and mask & deleted:
                    violations.append(f"{watches[watch].live} was emptied")
                elif name == b"..data":
                    watches[watch].inspect()
    threading.Thread(target=run, daemon=True).start()


def is_halted():
    return "halted by" in tally("rollout", "web").stderr


def disturb(host, limit):
    """A kill counts only if the mirror reaches its step."""
    kind = rng.choice(["step"] * 5 + ["partition", "foreign"] + ["full disk"] * 2 * HAS_MOUNTS)
    if kind == "step":
        return host.start(limit, rng.choice(list(STEPS)))
    faults[kind] += 1
    return host.fill_disk() if kind == "full disk" else host.reroute(kind)


def run_round(hosts, nodes, good, kind):
    """Publish a version under faults, and return the ID of the good one."""
    limit, n = max(2, MIRRORS // 2), rng.randrange(3)
    revision = tally("--json", "stat", "web/id").stdout.partition('"revision":')[2].partition(",")[0]
    for host in hosts:
        disturb(host, limit)
    number = publish(kind)
    if rng.random() < 0.3:
        faults["node killed"] += 1
        kill(nodes[n])
        nodes[n] = start_node(n)
    heal_at = time.monotonic() + rng.uniform(0.5, 2)

    def supervise():
        for host in hosts:
            if host.mirror.poll() is not None:
                assert host.mirror.returncode == -signal.SIGKILL, f"{host.dir}: the mirror has exited"
                faults["kill at a step"] += 1
                host.start(limit)
            if time.monotonic() > heal_at:
                host.heal()
        return time.monotonic() > heal_at

    if kind != "good":
        until(lambda: supervise() and is_halted(), f"the halt of {number}")
    if kind != "good" and revision and rng.random() < 0.5:
        faults["restore"] += 1
        must("restore", revision, "web", "--yes")
    good = number if kind == "good" else good
    until(lambda: supervise() and all(h.serves(good) for h in hosts), f"version {good}")
    return good


def main(hosts):
    nodes = [start_node(n) for n in range(3)]
    spawn(WORK / "foreign", "tallyd", "-D", "data", "-s", f"{WORK}/foreign/sock")
    publish("foreign", f"{WORK}/foreign/sock")
    good = publish("good")
    observe(hosts)
    for host in hosts:
        host.start(1)
    for host in hosts:
        until((host.live / "nginx.conf").exists, "the first version")
        host.start_nginx()
    must("rollout", "web", "--wait")

    for kind, most in ("unhealthy", 1), ("invalid", 0):
        number = publish(kind)
        until(is_halted, f"the halt of {number}")
        until(lambda: tally("rollout", "web").stdout.count(" waiting ") >= MIRRORS - 1, "the other hosts")
        until(lambda: all(h.serves(good) for h in hosts), "the rollback")
        assert len(reached[number]) <= most, f"{len(reached[number])} hosts had an {kind} version"
        print(f"an {kind} version reached {len(reached[number])} of {MIRRORS} hosts", flush=True)

    kinds = ["good"]
    while faults.total() < FAULTS:
        kinds = kinds or rng.sample(["good"] * 4 + ["invalid", "unhealthy"], 6)
        good = run_round(hosts, nodes, good, kinds.pop())
        print(f"version {len(versions) - 1}: {dict(faults)}", flush=True)

    # All nodes are down, and every host restarts.
    for process in nodes + [h.mirror for h in hosts] + [h.nginx for h in hosts]:
        kill(process)
    for host in hosts:
        host.start(1)
    for host in hosts:
        until(lambda: host.has(good), "the recovery")
        host.start_nginx()
    until(lambda: all(h.serves(good) for h in hosts), "the last good files")
    assert not violations, violations
    print(f"{faults.total()} faults, {sum(map(len, reached.values()))} installations checked")


print(f"FLEET_SEED={SEED}", flush=True)
signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
fleet = [Host(f"h{i}") for i in range(MIRRORS)]
try:
    main(fleet)
finally:
    for p in list(processes):
        kill(p)
    if HAS_MOUNTS:
        subprocess.run(["umount", "--lazy", *(h.live for h in fleet)])
