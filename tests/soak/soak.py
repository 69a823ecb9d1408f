# SPDX-License-Identifier: Apache-2.0
"""The soak test: three nodes, a mount and two mirrors under load and faults.

`contrib/check soak` runs it for SOAK_SECONDS. It leaves its samples in soak.tsv in the build
directory. load.py has the clients, and growth.py the rule.

A restart would hide a leak, so n1, the mount and mirror1 run throughout."""
import itertools
import os
import signal
import time
from collections import Counter, defaultdict
from pathlib import Path
from statistics import median_low

import growth
from load import VALUE_BYTES, WORKERS, Watcher
from tallytest import Cluster, Node, run, seed, tally, wait_for
from tallytest.mount import NO_FUSE, Mount

SECONDS = int(os.environ.get("SOAK_SECONDS", 3600))
STEP_S = 10  # one fault and one sample
OUTAGE_S = 4
CHANGES_RETAINED = 200000
QUOTA = 8 << 20
# Counters of n1 that must have risen by the end.
ACTIVITY = ("tally_history_trimmed_total", "tally_raft_snapshots_total", "tally_expired_total",
            "tally_blob_collected_total", "tally_store_scrubs_total")


def settings(directory):
    """Everything is retained so briefly that it reaches its limit during the warm-up."""
    return {
        "backup": {"dir": directory / "backups", "schedule": "20s", "keep": 3, "full_every": 3},
        "archive": {"dir": directory / "archive", "base_every": "30s", "max_age": "30s"},
        "audit": {"max_bytes": "1M", "min_age": 0},
        "blobs": {"grace": "20s", "scrub": "2m"},
        "events": {"max_count": 1000},
        "raft": {"snapshot_entries": 1000},
        "store_scrub": "5m",
    }


class System:
    """The processes under test, and their faults."""

    def __init__(self, sandbox):
        self.sandbox, self.seed = sandbox, seed()
        self.cluster = Cluster(sandbox, config={}, socket_only=True)
        self.urls = []
        for node in self.cluster:
            address = f"127.0.0.1:{sandbox.free_port()}"
            node.configure({**settings(sandbox.dir), "name": node.name,
                            "listen": {"public": address}})
            self.urls.append(f"http://{address}")
        self.cluster.start()
        self.mount = Mount(sandbox, self.cluster[1], "mnt", "lease=120",
                           source=self.cluster.sockets).start()
        self.key = self.cluster[1].tally("key", "create", "--role", "readwrite", "soak").out.strip()
        self.saturate(self.cluster[1])
        self.revision = self.cluster[1].api.get("/status")["revision"]  # before the load
        self.mount_pids = {
            "mount": self.mount.worker,
            "supervisor": self.mount.process.pid,
            "dropper": next(pid for pid in run("pgrep", "-f", self.mount).out.split()
                            if Path(f"/proc/{pid}/comm").read_text() == "page-dropper\n")}
        self.mirrors = {sandbox.dir / name / "live": None for name in ("mirror1", "mirror2")}
        for directory in self.mirrors:
            self.start_mirror(directory)

    def saturate(self, node):
        """Fill the structures of a fixed size that the load would fill only slowly."""
        def fill(batch, **options):
            node.api.post("txn", {"then": [
                {"op": "set", "key": f"fill/{batch}/{n}", "value": "", **options}
                for n in range(128)]})

        node.tally("history", "limits", "--age", "off", "--yes")
        for batch in range(50):  # the mount's table of changed names
            fill(batch, ttl=1)
            os.listdir(self.mount.path / "keys")
        while node.api.get("/status")["store"]["changes_kept"] < CHANGES_RETAINED:
            for _ in range(50):
                fill("changes")
        node.tally("history", "limits", "--age", "30s", "--yes")
        # The quota also limits the saved results of writes.
        node.api.post("admin/limits/set", {"tenant": "default", "limits": {"bytes_on_disk": QUOTA}})
        steps = [{"op": "set", "key": "fill/result", "value": "x" * VALUE_BYTES},
                 {"op": "get", "key": "fill/result"}]
        for n in range(QUOTA // VALUE_BYTES):
            node.api.post("txn", {"then": steps}, Idempotency_Key=n)

    def start_mirror(self, directory):
        self.mirrors[directory] = self.sandbox.spawn(
            "tally", "-s", self.cluster.sockets, "mirror", "site", directory, "--rollout", 1,
            "--check", 'test -s "$TALLY_STAGED/version"', "--reload", "true",
            "--health", f"grep -q good {directory}/health", log=directory.parent.name)

    def transfer(self, node):
        def leads():
            node.api.request("POST", "leader", {"transfer": node.name})
            return self.cluster.leader() is node or time.sleep(0.5)

        wait_for(leads, f"{node} to lead")

    def pause(self, node):
        with node.paused():
            time.sleep(OUTAGE_S)

    def crash(self, node):
        node.kill()
        time.sleep(OUTAGE_S)

    def restart(self, node):
        node.stop()

    def replace_by_snapshot(self, node):
        """Discard the log that a node lacks, so that it needs a snapshot."""
        self.crash(node)
        for other in self.cluster:
            if other is not node:
                other.tally("log-truncate", "--force")

    def reload(self, node):
        node.process.send_signal(signal.SIGHUP)

    def crash_mirror(self, _node):
        directory = list(self.mirrors)[1]
        self.mirrors[directory].kill()
        self.mirrors[directory].wait()
        self.start_mirror(directory)

    def faults(self):
        """A fixed cycle, so that all periods are alike. n1 leads for half of it."""
        n1, n2, n3 = self.cluster
        return itertools.cycle([
            (self.transfer, n1), (self.crash, n3), (self.pause, n2),
            (self.replace_by_snapshot, n2), (self.reload, n1), (self.crash_mirror, n1),
            (self.pause, n1), (self.transfer, n2), (self.crash, n2), (self.transfer, n3),
            (self.pause, n1), (self.restart, n3)])

    def sample(self):
        """Return the resources of each process and directory."""
        usage = {}
        for node in self.cluster:
            # Only root may list the descriptors of a daemon that has the cluster secret.
            descriptors = int(node.metric("process_open_fds"))
            usage[node.name] = {**growth.process_usage(node.pid, descriptors),
                                **growth.disk_usage(node.data)}
            usage[node.name]["resident_kib"] = usage[node.name].pop("memory_kib")
        # The allocator and the store retain free space, in which a leak could hide for long.
        heap = self.cluster[1].api.get("/debug/memory")["heap_used_bytes"]
        store = self.cluster[1].api.get("/status")["store"]
        usage["n1-heap"] = {"memory_kib": heap // 1024}
        usage["n1-store"] = {"disk_kib": (store["file_bytes"] - store["reusable_bytes"]) // 1024}
        for name, pid in self.mount_pids.items():
            assert os.path.exists(f"/proc/{pid}"), f"the {name} process exited"
            usage[name] = growth.process_usage(pid)
        for directory, process in self.mirrors.items():
            assert process.poll() is None, f"the mirror of {directory} exited"
            usage[directory.parent.name] = {**growth.process_usage(process.pid),
                                            **growth.disk_usage(directory)}
        for name in "backups", "archive":
            usage[name] = growth.disk_usage(self.sandbox.dir / name)
        return usage

    def backups(self):
        return [backup for backup in self.cluster[1].api.get("backups")["backups"]
                if backup["state"] == "complete"]


def run_faults(system, workers):
    """Return the samples of each series, and how often each fault happened."""
    series, counts, start = defaultdict(list), Counter(), time.monotonic()
    with open("soak.tsv", "w", buffering=1) as file:
        for step, (fault, node) in enumerate(system.faults()):
            deadline = time.monotonic() + STEP_S
            fault(node)
            system.cluster.start()
            counts[fault.__name__] += 1
            time.sleep(max(0, deadline - time.monotonic()))
            for worker in workers:
                assert not worker.error, f"{worker.name}: {worker.error!r}"
            seconds = int(time.monotonic() - start)
            row = {(name, resource): value for name, usage in system.sample().items()
                   for resource, value in usage.items()}
            if step == 0:
                print("seconds", *map(".".join, row), sep="\t", file=file)
            print(seconds, *row.values(), sep="\t", file=file)
            for key, value in row.items():
                series[key].append((seconds, value))
            if step % 6 == 5:
                print(f"soak: {seconds} of {SECONDS} s, {step + 1} faults; n1 has",
                      ", ".join(f"{r}={value}" for (name, r), value in row.items() if name == "n1"))
            if seconds >= SECONDS:
                return series, counts


def stop_load(system, workers):
    """Stop the writers, and then the readers once they have received everything."""
    n1 = system.cluster[1]
    for worker in sorted(workers, key=lambda worker: isinstance(worker, Watcher)):
        if isinstance(worker, Watcher):
            count = int(n1.api.get("get?key=count")["data"])
            wait_for(lambda: worker.received == count or worker.error, f"the {worker.name}")
        worker.stopping.set()
        wait_for(lambda: not worker.is_alive(), f"{worker.name} to stop")
        assert not worker.error, f"{worker.name}: {worker.error!r}"


def check_activity(system, workers, faults):
    n1 = system.cluster[1]
    counts = {**faults, **{worker.name: worker.steps for worker in workers},
              **{name: int(n1.metric(name)) for name in ACTIVITY}}
    counts["snapshots installed"] = system.cluster[2].log().count("snapshot installed")
    # The first backup of the day is retained.
    counts["revisions before the second backup"] = system.backups()[1]["revision"] - system.revision
    counts["revisions before the archive"] = (
        n1.api.get("archive/ranges")["ranges"][0]["first_revision"] - system.revision)
    print("activity:", ", ".join(f"{name}={count}" for name, count in counts.items()))
    assert min(counts.values()) > 0, "something never happened"
    assert n1.api.get("/status")["uptime_s"] >= SECONDS, "n1 restarted itself"


def check_data(system, workers):
    """Check the nodes, and new ones that are restored from the last backup and the archive."""
    n1 = system.cluster[1]
    revision = n1.api.expect(200, "GET", "get?key=count").revision

    def is_healthy():
        states = [node.api.get("/status") for node in system.cluster]
        return {(state["verdict"], state["state_hash"]) for state in states} == {
            ("healthy", states[0]["state_hash"])}

    wait_for(lambda: not n1.api.get("iterate/prefix?prefix=ttl/")["data"], "all keys to expire")
    wait_for(is_healthy, "healthy nodes with the same state")
    wait_for(lambda: system.backups()[-1]["revision"] >= revision, "a backup of the final state")
    wait_for(lambda: n1.api.get("archive")["archived_revision"] >= revision, "the archive")
    for node in system.cluster:
        for worker in workers:
            worker.verify(node)
    for node in system.cluster:
        node.stop()  # so that retention does not delete what is being restored
    for source in "backups", "archive":
        restored = Node(system.sandbox, f"from-{source}", socket_only=True)
        tally("restore", "--from", system.sandbox.dir / source, "--data-dir", restored.data)
        restored.start()
        for worker in workers:
            worker.verify(restored)


def growing_series(series):
    """Print the medians of every series, and return the names of those that keep growing."""
    growing = []
    print("medians of the periods after the warm-up:")
    for (name, resource), samples in series.items():
        periods = growth.periods(samples, SECONDS)
        print(f"  {name + '.' + resource:24}", *(f"{median_low(period):8}" for period in periods))
        if growth.keeps_growing(periods, resource):
            growing.append(f"{name}.{resource}")
    return growing


def test_nothing_keeps_growing(sandbox):
    assert not NO_FUSE, NO_FUSE
    assert SECONDS >= 300, "SOAK_SECONDS must be at least 300"
    system = System(sandbox)
    workers = [kind(system) for kind in WORKERS]
    for worker in workers:
        sandbox.callback(worker.stopping.set)
        worker.start()
    series, faults = run_faults(system, workers)
    growing = growing_series(series)
    stop_load(system, workers)
    system.mount.stop()
    check_activity(system, workers, faults)
    check_data(system, workers)
    assert not growing, f"these keep growing: {', '.join(growing)}"
