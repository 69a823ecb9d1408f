# SPDX-License-Identifier: Apache-2.0
"""All kinds of lock keep one contract, also against each other, and while nodes pause, die or lose
packets. TEST_SEED selects another run, and TEST_SECONDS lengthens it. A seed repeats the workers'
jobs and the faults, but not their timing.

Each job draws a lock, a way to take it, a key and a route to the data. It increments a counter and
changes another file. It may also *displace* the lock file: replace it, remove it, or rename its
directory. As on a local disk, a flock of the new file then succeeds. So where flock is in use, a
job displaces the file only after its other work, and a job that finds that flock has given it a
displaced file holds that lock without touching the data. Some jobs of `tally lock` are cancelled
during a last step, which has left their process group and is slow to stop.

The jobs of lock_descriptors.py run beside them, with each kind of client."""
import contextlib
import itertools
import os
import random
import threading
import time
from collections import Counter, defaultdict, namedtuple
from concurrent.futures import ThreadPoolExecutor

import pytest
import tallyfs
from drawn import NEIGHBOUR, new_cluster, start_mount
from lock_clients import (PATIENCE_S, Cli, Failed, Libtally, Login, Mounted, Python, Shell, View,
                          split)
from lock_descriptors import SharedFile, run_jobs

from tallytest import DEADLINE_S, FULL, require, run, seed, wait_for
from tallytest.conditions import CLIENTS, FORCED_WAITS, NODES, STORES, deal
from tallytest.files import fork, join
from tallytest.mount import Mount
from tallytest.namespace import dropped_packets, unshare_network

SECONDS = float(os.environ.get("TEST_SECONDS") or (60 if FULL else 0))
ROUND_S = 2.5
WORKERS = 8
SPACES = ["keys", "cache", "blobs"]
LIBRARIES = {"python": Python}
if os.environ.get("enable_sanitizers", "no") == "no":  # or Python cannot load it
    LIBRARIES["libtally"] = Libtally
BY_NAME = ["tally lock", *LIBRARIES]
ROUTES = ["mount"] * 4 + ["cli", *LIBRARIES]
INITIAL = {"counter": "0", "note": "first", "a/file": "here", "b/file": None}
CHANGES = ["write", "replace", "empty", "remove", "rename directory"]
DISPLACEMENTS = ["replace lock", "remove lock", "move parent"]
CANCELLED_STEPS = ["timeout 60", "setsid"]
# Until its exec, the child would discard the trapped signal.
STEP = """sh -c 'trap "sleep 0.1; exit" TERM; sh -c "echo $$; exec sleep 60" & wait' """

Lock = namedtuple("Lock", "name space kinds displacements")
LOCKS = [
    *[Lock("mixed", "keys", ["flock", "flock", "tally lock", *BY_NAME], DISPLACEMENTS[:2])] * 3,
    *[Lock("moving", "keys", ["flock", "flock", *BY_NAME], DISPLACEMENTS)] * 3,
    *[Lock("named", "keys", ["tally lock", *BY_NAME], DISPLACEMENTS)] * 2,
    Lock("cached", "cache", ["flock"], DISPLACEMENTS[:2]),
    Lock("blob", "blobs", ["flock"], DISPLACEMENTS),
]
STEADY_LOCK = Lock("steady", "keys", ["flock", *["tally lock"] * 3, *BY_NAME], [None])

Access = namedtuple("Access", "time verb name value")
Fault = namedtuple("Fault", "began ended what")
ORIGIN = time.monotonic()


def now():
    return time.monotonic() - ORIGIN


class Site:
    """One or three nodes, with each kind of key and mount. `admin` is the test's own client."""

    def __init__(self, sandbox, role, store, forced_waits):
        size = 1 if role == "alone" else 3
        self.cluster = cluster = new_cluster(sandbox, size, store, forced_waits).start()
        self.urls = {node: node.url() for node in cluster}
        self.admin = sandbox.enter_context(Python.open(Login(cluster.sockets, None, None)))
        self.keys = {
            "socket": None,
            "ordinary key": sandbox.write("ordinary", cluster[1].create_key()),
            "prefix key": sandbox.write("prefix", cluster[1].create_key("--prefix", "app/"))}
        for space in SPACES:
            self.mkdir(f"/{space}/app")
        cluster[1].tally("tenant", "create", NEIGHBOUR)
        for space in SPACES:
            cluster[1].api.post("fs/mkdir", {"space": space, "path": "app"}, X_Tally_Tenant=NEIGHBOUR)
        nodes = itertools.cycle(reversed(cluster.nodes))

        def mount(name, client, *options, **limits):
            return start_mount(cluster, next(nodes), name, client, f"lease={PATIENCE_S}", *options,
                               **limits)

        self.views = [
            View(mount("local1", "root"), "/"),
            View(mount("local2", "root"), "/"),
            View(mount("remote", "key"), "/"),
            View(mount("prefixed", "key", prefix="app/"), "/"),
            View(mount("subdir", "key", "subdir=keys/app", prefix="app/"), "/keys/app/")]
        self.mounts = {  # by tenant, for the jobs that use descriptors
            "default": [view.mount for view in self.views if view.root == "/"] + [
                mount(client, client) for client in CLIENTS if client in ("user", "owner")],
            NEIGHBOUR: [mount(f"neighbour{n}", "tenant", tenant=NEIGHBOUR) for n in (1, 2)]}

    def login(self, key, nodes):
        if key == "socket":
            return Login(",".join(str(node.socket) for node in nodes), None, None)
        return Login(",".join(map(self.urls.get, nodes)), str(self.keys[key]), str(self.cluster.ca))

    def mkdir(self, name):
        space, path = split(name)
        with contextlib.suppress(tallyfs.Conflict):
            self.admin.db.call("POST", "fs/mkdir", space=space, path=path)

    def inode(self, name):
        space, path = split(name)
        with contextlib.suppress(tallyfs.NotFound):
            return int(self.admin.db.call("GET", "fs/stat", space=space, path=path)["ino"])
        return None

    def settle(self):
        """Wait until the nodes and mounts have recovered from all faults."""
        self.cluster.wait_for_voters()
        for view in self.views:
            view.mount.wait_until_caching()
            run("sync", view.mount)


class Job:
    """A job runs from `began` to `ended`, and has its lock at least from `entered` to `left`."""

    def __init__(self, round_, name, rng):
        site, top = round_.site, round_.top
        self.round, self.site, self.name = round_, site, name
        self.lock = lock = rng.choice(round_.locks)
        self.kind, self.route = rng.choice(lock.kinds), rng.choice(ROUTES)
        self.key, self.space = rng.choice(list(site.keys)), rng.choice(round_.spaces)
        self.login = site.login(self.key, rng.sample(round_.nodes, len(round_.nodes)))
        self.data = f"/{self.space}/{top}/{lock.name}"
        self.parent = f"/{lock.space}/{top}/{lock.name}.d"
        self.file = f"{self.parent}/lock"
        views = [view for view in round_.views if view.shows(self.file)]
        views += [view for view in views if view.root != "/"] * 2  # few jobs can use a subdir
        self.view = rng.choice([view for view in views if view.shows(self.data)])
        self.flock_view = rng.choice([self.view, rng.choice(views)])
        self.change = rng.choice(CHANGES)
        self.displacement = rng.choice(lock.displacements) if rng.random() < 0.3 else None
        self.linger_s = rng.uniform(0, 0.05)
        is_cancelled = self.kind == "tally lock" and rng.random() < 0.2
        self.step = rng.choice(CANCELLED_STEPS) if is_cancelled else None
        self.step_pid, self.survivors = None, []
        self.began = self.entered = self.left = self.ended = self.inode = self.error = None
        self.accesses = []

    def __str__(self):
        times = " ".join("-" if t is None else f"{t:.3f}"
                         for t in (self.began, self.entered, self.left, self.ended))
        return (f"job {self.name} [{times}] {self.file} (inode {self.inode}): "
                f"{', '.join(self.features())}: {self.error or 'succeeded'}")

    def features(self):
        features = [self.kind, self.flock_view.mount.name if self.kind == "flock" else self.key]
        if self.accesses:
            route = self.view.mount.name if self.route == "mount" else self.route
            features += [self.space, f"via {route}", self.change, self.displacement, self.step]
        return list(filter(None, features))

    def run(self):
        self.began = now()
        try:
            with contextlib.ExitStack() as stack:
                shell, held = self.take_lock(stack)
                self.entered = now()
                if self.kind != "flock":
                    self.find_survivors()
                if self.kind != "flock" or self.has_current_file(shell):
                    self.work(self.open_route(stack, shell, held))
                else:
                    time.sleep(self.linger_s)
                self.left = now()
                if self.step:
                    self.cancel(shell)
        except (Failed, tallyfs.Error) as error:
            self.error = f"{type(error).__name__}: {error}"
        self.ended = now()
        return self

    def cancel(self, shell):
        self.step_pid = int(shell.run(f"({self.step} {STEP} 2>/dev/null &) | head -1"))
        self.round.cancelled.append(self)
        shell.cancel()

    def find_survivors(self):
        self.survivors = [job for job in self.round.cancelled
                          if job.file == self.file and os.path.exists(f"/proc/{job.step_pid}")]

    def take_lock(self, stack):
        """Return a shell, and the library's lock object if there is one."""
        enter = stack.enter_context
        if self.kind == "flock":
            if "move parent" in self.lock.displacements:
                self.site.mkdir(self.parent)
            return enter(Shell(self.login, "flock", self.flock_view.path(self.file))), None
        if self.kind == "tally lock":
            command = f"{Cli.TALLY} lock --lease {PATIENCE_S} {self.file} --"
            return enter(Shell(self.login, *command.split())), None
        shell, library = enter(Shell(self.login)), enter(LIBRARIES[self.kind].open(self.login))
        return shell, enter(library.lock(self.file))

    def has_current_file(self, shell):
        self.inode = int(shell.run("stat -c %i - <&3"))  # the descriptor of flock(1)
        path = self.flock_view.path(self.file)
        return shell.run(f"stat -c %i {path}", missing="No such file") == str(self.inode)

    def open_route(self, stack, shell, held):
        if self.route == "mount":
            return Mounted(shell, self.view)
        if self.route == "cli":
            return Cli(shell)
        if self.route == self.kind:
            return held
        return stack.enter_context(LIBRARIES[self.route].open(self.login))

    def work(self, files):
        """Pass only the barriers that SEMANTICS.md leaves to the holder."""
        is_covered = self.kind != "flock" or self.flock_view is self.view
        meets_flock = "flock" in self.lock.kinds
        displaces_last = self.displacement and meets_flock
        if self.route == "mount" and not is_covered:
            files.sync()
        if self.displacement and not meets_flock:
            self.displace(files)
        if self.route != "mount" and self.kind != "flock":
            self.round.offer_lag()
        note = self.read(files, "note")
        self.write(files, "counter", str(int(self.read(files, "counter") or 0) + 1))
        if self.kind != "flock" and meets_flock:
            # Not first or last, where the delay would hide a missing barrier.
            self.inode = self.site.inode(self.file)
        self.make_change(files, note)
        if self.route == "mount" and self.change == "empty" and (displaces_last or not is_covered):
            files.sync()
        if displaces_last:
            self.displace(files)

    def record(self, verb, name, value):
        self.accesses.append(Access(now(), verb, f"{self.data}/{name}", value))
        return value

    def read(self, files, name):
        return self.record("read", name, files.read(f"{self.data}/{name}"))

    def write(self, files, name, value):
        files.write(f"{self.data}/{name}", self.record("wrote", name, value))

    def make_change(self, files, note):
        if self.change == "rename directory":
            found = [self.read(files, f"{side}/file") for side in "ab"]
            old, new = "ab" if found[0] else "ba"
            self.record("wrote", f"{old}/file", None)
            self.record("wrote", f"{new}/file", "here")
            files.rename(f"{self.data}/{old}", f"{self.data}/{new}")
        elif self.change == "replace":
            files.write(f"{self.data}/new", self.record("wrote", "note", self.name))
            files.rename(f"{self.data}/new", f"{self.data}/note")
        elif self.change != "remove":
            self.write(files, "note", "" if self.change == "empty" else self.name)
        elif note is not None:
            self.record("wrote", "note", None)
            files.remove(f"{self.data}/note")

    def displace(self, files):
        spare = f"{self.parent}.{self.name}"
        if self.displacement == "replace lock":
            files.write(spare, self.name)
            files.rename(spare, self.file)
        elif self.displacement == "remove lock":
            files.remove(self.file)
        else:
            files.rename(self.parent, spare)
        time.sleep(self.linger_s)  # a waiter that is wrongly admitted has time to start


class Round:
    """Jobs under one kind of fault, in a new directory `top` of each namespace.

    Most jobs soon wait for a paused node. The fault "lag" therefore pauses a follower that only
    mounts use, so that one lock keeps changing hands while their caches become stale."""

    def __init__(self, site, top, fault, rng):
        self.site, self.top, self.fault, self.rng = site, top, fault, rng
        self.locks, self.spaces = LOCKS, SPACES
        self.nodes, self.views = site.cluster.nodes, site.views
        if fault == "lag":
            self.laggard = site.cluster.followers()[-1]
            self.locks, self.spaces = [STEADY_LOCK], [rng.choice(SPACES)]
            self.nodes = site.cluster.others(self.laggard)
            self.views = [view for view in site.views if view.mount.node is self.laggard]
        self.jobs, self.faults, self.initial, self.final = [], [], {}, {}
        self.cancelled = []
        self.is_over, self.is_lagging = threading.Event(), threading.Event()
        for name, lock_space in sorted({(lock.name, lock.space) for lock in self.locks}):
            for space in self.spaces:
                data = f"/{space}/{top}/{name}"
                self.initial |= {f"{data}/{file}": value for file, value in INITIAL.items()}
            site.mkdir(f"/{lock_space}/{top}/{name}.d")
        for name, value in self.initial.items():
            if value:
                site.admin.write(name, value)
        self.shared = [[SharedFile(rng, tenant, site.mounts[tenant], space, f"{top}.{space}")
                        for space in ("blobs", rng.choice(["keys", "cache"]))]
                       for tenant in ["default", NEIGHBOUR][:rng.randint(1, 2)]]
        site.settle()

    def run(self):
        cluster, standbys = self.site.cluster, []
        if self.fault == "lag":  # two voters would not outlast the other faults
            standbys = [self.laggard] * self.rng.randrange(2)
        elif not self.fault:
            standbys = cluster.followers()[:1]
        for node in standbys:
            cluster.assign(node, "standby")
        children = [fork(run_jobs, random.Random(self.rng.random()), files, ROUND_S, self.fault)
                    for files in self.shared]
        with ThreadPoolExecutor(WORKERS) as pool:
            workers = [pool.submit(self.worker, n, random.Random(self.rng.random()))
                       for n in range(WORKERS)]
            try:
                self.inject()
            finally:
                self.is_over.set()
        for worker in workers:
            worker.result()
        join(*children)
        for node in standbys:
            cluster.assign(node, "voter")
        self.final = {name: self.site.admin.read(name) for name in self.initial}
        return self

    def worker(self, number, rng):
        for count in itertools.count():
            self.jobs.append(Job(self, f"{number}-{count}", rng).run())
            if self.is_over.is_set():
                return

    def inject(self):
        end = now() + ROUND_S
        while now() < end:
            if self.fault != "lag":
                target = len(self.jobs) + self.rng.randint(4, 16)
                wait_for(lambda: len(self.jobs) >= target, "jobs to end")
                if self.fault:  # the longest allows an election
                    self.interrupt(self.rng.choice(self.nodes), self.rng.choice([0.1, 0.2, 0.5, 2]))
            elif self.is_lagging.wait(end - now()):
                self.interrupt(self.laggard, self.rng.uniform(0.1, 0.5))
                self.is_lagging.clear()

    def offer_lag(self):
        """A holder that needs no mount is about to write. Cache the old values, and pause."""
        if self.fault == "lag" and not self.is_lagging.is_set():
            run("cat", *(view.path(name) for view in self.views for name in self.initial
                         if view.shows(name)), status=None)
            self.is_lagging.set()

    def interrupt(self, node, seconds):
        began, what = now(), f"{self.fault} {node.name}"
        if self.fault == "drop":
            directions = self.rng.choice([["to_ports"], ["from_ports"], ["to_ports", "from_ports"]])
            ports = [node.port, node.peer.split(":")[1]][:self.rng.randint(1, 2)]
            what += f" {directions} {ports}"
            with dropped_packets(**dict.fromkeys(directions, ports)):
                time.sleep(seconds)
        elif self.fault == "kill":
            node.kill()
            time.sleep(seconds)
            node.start()
        else:
            with node.paused():
                time.sleep(seconds)
        self.faults.append(Fault(began, now(), what))

    # --- The oracle. Each check yields a kind of violation, and then its details.

    def overlaps(self):
        holders = []
        for job in sorted((job for job in self.jobs if not job.error), key=lambda j: j.entered):
            holders = [other for other in holders if other.left > job.entered]
            for other in (other for other in holders if other.file == job.file):
                if "flock" not in (job.kind, other.kind):
                    yield "two jobs held one name", other, job
                elif job.inode == other.inode:
                    yield "two jobs held one file", other, job
            if job.inode is None and "flock" in job.lock.kinds:
                yield "a locked name had no file", job
            holders.append(job)

    def survivors(self):
        for job in self.jobs:
            for other in job.survivors:
                yield "a cancelled job ran on without its lock", other, job

    def wrong_reads(self):
        """A file has the value of the last successful job, or of a failed one since."""
        writers = {name: {value: "the setup"} for name, value in self.initial.items()}
        accesses = sorted(((access, job) for job in self.jobs for access in job.accesses),
                          key=lambda pair: pair[0].time)

        def explain(name, value):
            expected = writers[name]
            return f"{name} is {value!r} instead of {list(expected)}", *expected.values()

        for (_, verb, name, value), job in accesses:
            if verb == "wrote":
                writers[name] = {**(writers[name] if job.error else {}), value: job}
            elif not job.error and value not in writers[name]:
                yield f"a wrong read under {job.kind} via {job.route}", *explain(name, value), job
        for name, value in self.final.items():
            if value not in writers[name]:
                yield "a wrong final value", *explain(name, value)

    def wrong_counts(self):
        for name in (name for name in self.final if name.endswith("/counter")):
            jobs = [job for job in self.jobs if job.accesses and name == f"{job.data}/counter"]
            good = sum(not job.error for job in jobs)
            if not good <= int(self.final[name] or -1) <= len(jobs):
                yield "a wrong count", (f"{name} is {self.final[name]!r} after {good} jobs that "
                                        f"succeeded and {len(jobs) - good} that failed")

    def failures(self):
        """Return the jobs that failed, unless they could have on a local disk too."""
        def lost_its_directory(job):
            return ("move parent" in job.lock.displacements
                    and "cannot open lock file" in job.error and "No such file" in job.error)

        return [job for job in self.jobs if job.error and not lost_its_directory(job)]

    def unexplained_failures(self):
        for job in self.failures():
            if not any(f.began < job.ended and job.began < f.ended for f in self.faults):
                yield f"a job under {job.kind} failed without a fault", job

    def violations(self):
        return itertools.chain(self.overlaps(), self.survivors(), self.wrong_reads(),
                               self.wrong_counts(), self.unexplained_failures())


def report(rounds):
    """Return the lines that describe the first violations of each kind."""
    found, lines = defaultdict(list), []
    for each in rounds:
        for kind, *details in each.violations():
            found[kind].append(details)
    for kind, cases in found.items():
        for number, details in enumerate(cases[:3], 1):
            lines += [f"{kind} ({number} of {len(cases)}):", *(f"    {d}" for d in details)]
    return lines and lines + [f"[{fault.began:.3f} {fault.ended:.3f}] {fault.what}"
                              for each in rounds for fault in each.faults]


def test_jobs_under_all_kinds_of_lock_count_once_and_do_not_overlap(sandbox):
    require("flock")
    the_seed = seed()
    drawn, = deal(random.Random(the_seed), 1, role=NODES, store=STORES, forced_waits=FORCED_WAITS)
    print(drawn)
    faults = [None, None if drawn["role"] == "alone" else "lag", "pause", "kill"]
    with contextlib.suppress(pytest.skip.Exception):  # the rest needs neither root nor nft
        unshare_network()
        faults.append("drop")
    site = Site(sandbox, **drawn)
    mounts = [view.mount.name for view in site.views]
    wanted = {"flock", *BY_NAME, *site.keys, *mounts, *SPACES, *CHANGES, *DISPLACEMENTS,
              *CANCELLED_STEPS, *(f"via {route}" for route in [*mounts, "cli", *LIBRARIES])}
    successes, numbers, end = Counter(), itertools.count(1), now() + SECONDS
    while (missing := wanted - set(successes)) or now() < end:
        assert now() < end + DEADLINE_S, f"no job has succeeded with {missing}"
        rounds = [Round(site, f"app/{n}", fault, random.Random(f"{the_seed}/{n}")).run()
                  for fault, n in zip(faults, numbers)]
        for each in rounds:
            counted = [job for job in each.jobs if job.accesses and not job.error]
            print(f"{each.top}: {len(counted)} of {len(each.jobs)} jobs counted, with "
                  f"{len(each.faults)} faults", *each.failures(), sep="\n    ")
            successes.update(feature for job in counted for feature in job.features())
        if lines := report(rounds):
            pytest.fail("\n".join([f"TEST_SEED={the_seed}", *lines]), pytrace=False)
    print("Successful jobs:", dict(sorted(successes.items())))
    for mount in Mount.active:  # the sandbox would kill the restarted nodes first
        mount.stop()
