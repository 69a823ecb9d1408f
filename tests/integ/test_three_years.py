# SPDX-License-Identifier: Apache-2.0
"""Three years in the life of a cluster with the packaged settings.

After each event, doing only what `tally status` advises must lead back to a healthy
cluster whose location restores its exact state. The clock skips months at a time, as if
the machines were suspended, and a mebibyte stands for a gibibyte."""
import os
import re
import shutil
import time

import pytest
from tallytest import BUILD, FULL, SOURCE, Cluster, require, run, tally, wait_for
from tallytest.conditions import start_s3
from tallytest.namespace import unshare_mounts

DAY = 24 * 3600
MIB = 1 << 20
KEEP = 14  # backup.keep in the packaged settings
# Commands that the advice names for an operator to read, or for other situations.
NOT_REMEDIES = ("backup status", "backup list", "member", "help", "recover")


class Life:
    def __init__(self, sandbox):
        self.sandbox, self.offset, self.count = sandbox, 0, 0
        self.disk = sandbox.dir / "backups"
        self.disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=64M", "none", self.disk)
        sandbox.callback(run, "umount", "--lazy", self.disk)
        self.location, self.keys, self.aws = str(self.disk), [], {}
        self.settings = (SOURCE / "src/setup/tally.yaml").read_text()
        self.edit("dir: /var/backups/tally/backups", f"dir: {self.disk}")
        self.edit("max_bytes: 4G", "max_bytes: 4M")
        self.cluster = self.new_machines("a")

    def edit(self, old, new):
        """Change a line of the settings, which applies at the next start."""
        self.settings, count = re.subn(old, new, self.settings)
        assert count == 1
        self.sandbox.write("tally.yaml", self.settings)

    def new_machines(self, prefix):
        return Cluster(self.sandbox, 1, "-c", self.sandbox.dir / "tally.yaml", prefix=prefix,
                       socket_only=True, env={
            "LD_PRELOAD": BUILD / "tests/fault/inject.so", "TALLY_MIN_FREE_BYTES": "1M",
            "INJECT_FILE": self.sandbox.dir / "clock"})

    def tally(self, *arguments, **options):
        return self.cluster[1].tally(*arguments, env=self.aws, **options)

    def stop(self):
        """Power off all machines. Their last writes are archived, as check() has shown."""
        for node in self.cluster:
            node.kill()

    def start(self):
        for node in self.cluster:
            node.env.update(self.aws)
        self.cluster.start()

    def restart(self):
        self.stop()
        self.start()

    def set_key(self, name):
        """Use a new key, and lose the previous one."""
        path = self.sandbox.write(name, os.urandom(32).hex())
        self.edit(r"#?key_file: .*", f"key_file: {path}")
        self.keys = ["--encryption-key-file", path]

    def work(self):
        self.count += 1
        self.cluster[1].wait_for_tally("set", f"app/{self.count}", self.offset)
        self.tally("blob", "put", "report", input=os.urandom(1000))

    # --- What the operator sees and does

    def holdings(self):
        status = self.tally("--json", "backup", "status", status=None).json
        return next((c for c in status["locations"][0]["clusters"]
                     if c["cluster_id"] == status["cluster_id"]), {"timelines": []})

    def timelines(self, state):
        return [t for t in self.holdings()["timelines"] if t["state"] == state]

    def follow(self, advice):
        for command in re.findall(r"`tally ([^`]*)`", advice):
            words = command.split()
            while not command.startswith(NOT_REMEDIES):
                result = self.tally(*words, status=None)
                print("following the advice:", words, result)
                if not (option := re.search(r"add (--\w+)", result.out + result.err)):
                    break
                words.append(option[1])

    def is_healthy(self):
        status = self.tally("status", status=None).out
        if self.tally("status", "--check", status=None).status:
            self.follow(status)
            return False
        archives = [node.api.get("archive") for node in self.cluster]
        return (all(a["state"] == "ok" and a["archived_revision"] == a["revision"] for a in archives)
                and any(t["backups"] for t in self.timelines("live")))

    def state(self):
        self.cluster.converge()
        status = self.cluster[1].api.get("/status")
        return status["visible_revision"], status["state_hash"]

    def restore(self, *options, into=None):
        """Restore the location, and return the revision and hash of the result."""
        scratch = self.sandbox.dir / "restored"
        result = tally("--json", "restore", "--from", self.location, *self.keys, *options,
                       "-D", into or scratch, env=self.aws).json
        shutil.rmtree(scratch, ignore_errors=True)
        return result["revision"], result["state_hash"]

    def check(self, event, *options):
        print(f"day {self.offset // DAY}, {time.strftime('%T')}: {event}")
        self.work()
        wait_for(self.is_healthy, f"a healthy cluster after {event}")
        assert self.restore(*options) == self.state()

    # --- Time

    def skip(self, days):
        """Advance the clocks, and wait for the backup that has become due."""
        self.offset += days * DAY
        self.sandbox.write("clock.new", f"suspend {self.offset}").rename(self.sandbox.dir / "clock")
        # It is less than a day old even if the test has crossed midnight.
        today = time.strftime("%FT%T", time.gmtime(time.time() + self.offset - 3600))
        wait_for(lambda: any(b["state"] == "complete" and b["created"] > today
                             for b in self.tally("--json", "backup", "list").json["backups"]),
                 "the nightly backup")

    def pass_months(self, months):
        """Outlast the retention, and then prune what is superseded as the status says."""
        self.skip(30 * months - KEEP * FULL)
        for _ in range(KEEP):
            if FULL:
                self.work()
                self.skip(1)
            else:
                self.tally("backup", "create", "--incremental")
        self.tally("scrub")
        (old,) = self.timelines("superseded")
        assert old["backups"] and old["bytes"]
        for words in re.findall(r"^ +tally (backup prune .*)", self.tally("backup", "status").out,
                                re.MULTILINE):
            tally(*words.split(), *self.keys, "--yes", env=self.aws)
        wait_for(lambda: not self.timelines("superseded"), "the timeline to be pruned")


def stored_timelines(directory):
    return {path.relative_to(directory).parts[0]
            for path in directory.glob("cluster-*/**/*") if path.is_file()}


def grow_beyond_the_limit_of_the_archive(life):
    life.tally("blob", "put", "film", input=os.urandom(5 * MIB))
    for _ in range(2):
        life.work()
        revision = life.state()
        life.skip(2)
    life.check("growth")
    assert life.restore(revision[0]) == revision


def add_a_key(life):
    life.set_key("first.key")
    life.restart()
    life.check("a new key")
    assert len(stored_timelines(life.disk)) == 2
    life.tally("backup", "verify", "--archive", *life.keys)
    life.pass_months(12)
    wait_for(lambda: len(stored_timelines(life.disk)) == 1, "the plaintext to be deleted")


def change_the_key_on_a_full_disk(life):
    life.set_key("second.key")
    life.stop()
    used = shutil.disk_usage(life.disk).used
    run("mount", "-o", f"remount,size={used + 2 * MIB}", life.disk)
    life.start()
    life.check("a full backup disk")
    assert len(stored_timelines(life.disk)) == 1
    life.skip(180)


def move_to_s3_with_three_nodes(life):
    life.tally("blob", "rm", "film")
    life.aws = start_s3(life.sandbox)
    life.edit("#s3: .*", "s3: s3://tally/backups")
    life.location = "s3://tally/backups"
    life.stop()
    life.cluster.add()
    life.cluster.add()
    life.start()
    life.check("the move to S3")


def roll_back_all_nodes(life):
    life.stop()
    for node in life.cluster:
        shutil.copytree(node.data, node.dir / "snapshot")
    life.start()
    life.work()
    life.check("a bad change")
    abandoned, (timeline,) = life.state(), life.timelines("live")
    life.stop()
    for node in life.cluster:
        node.wipe()
        (node.dir / "snapshot").rename(node.data)
    life.start()
    wait_for(lambda: all(any(a.startswith("rolled_back") for a in node.api.get("/status")["alarms"])
                         for node in life.cluster), "the alarm on every node")
    life.tally("backup", "accept")
    life.check("the rollback")
    assert life.restore("--timeline", timeline["timeline_id"]) == abandoned
    life.pass_months(12)
    life.check("the deletion of the abandoned timeline")


def replace_all_machines(life):
    state = life.state()
    life.stop()
    life.cluster = life.new_machines("b")
    assert life.restore(into=life.cluster[1].data) == state
    life.cluster.add()
    life.cluster.add()
    life.start()
    cluster_id = life.cluster[1].api.get("/status")["cluster_id"]
    life.check("the loss of all machines", "--cluster", cluster_id)
    life.skip(200)
    life.check("three years", "--cluster", cluster_id)


@pytest.mark.root
def test_three_years(sandbox):
    require("minio", "curl")
    if os.environ["enable_sanitizers"] != "no":
        pytest.skip("the preloaded clock conflicts with sanitizers")
    if not unshare_mounts():
        pytest.skip("cannot create a mount namespace")
    life = Life(sandbox)
    life.start()
    life.check("the installation")
    grow_beyond_the_limit_of_the_archive(life)
    add_a_key(life)
    change_the_key_on_a_full_disk(life)
    move_to_s3_with_three_nodes(life)
    roll_back_all_nodes(life)
    replace_all_machines(life)
    assert life.offset >= 3 * 365 * DAY
