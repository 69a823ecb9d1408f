# SPDX-License-Identifier: Apache-2.0
"""Forty days in the life of a node with the packaged settings, and of its mount.

Every hour, hosts write heartbeats, a program updates a database, and cron takes a backup.
The schedule, the offsite job, logrotate and the drill run as they are shipped. Afterwards,
each period that the documents promise is tried at its far end. Then the limits in bytes
become too small, and the alarms must say how far the periods still reach.

The tests share one node, and those that change its limits come last. Without TEST_FULL=1,
only the first day is tested."""
import collections
import contextlib
import csv
import mmap
import os
import random
import re
import shlex
import sqlite3
import statistics
import time
from datetime import datetime

import growth
import pytest
from tallytest import BUILD, SOURCE, Node, Sandbox, require, run, wait_for
from tallytest.files import thread_states
from tallytest.mount import NO_FUSE, Mount

HOUR, DAY = 3600, 24 * 3600
DAYS = 40
HOSTS = 20
ROWS = 200

# What the clients had stored by a time, and the response to that hour's idempotent write.
Moment = collections.namedtuple("Moment", "time files response")


def stamp(seconds):
    return time.strftime("%FT%TZ", time.gmtime(seconds))


def parse(text):
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def contents(top):
    """Return the keys and blobs below a directory, and check the database among them.
    SQLite takes a lock, after which the mount shows all earlier changes."""
    with contextlib.closing(sqlite3.connect(top / "blobs/app/db")) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    return {str(path.relative_to(top)): hash(path.read_bytes())
            for space in ("keys", "blobs") for path in (top / space / "app").iterdir()}


class Clock:
    """The time of the processes that have `env`; see tests/fault/fast_clock.c. It lies in the
    past, so that a new file, which has the kernel's time, does not appear to be old."""

    def __init__(self, sandbox):
        path = sandbox.write("clock", bytes(16))
        with open(path, "r+b") as file:
            self.offsets = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self.start = int(parse("2026-03-02T12:00:00Z"))
        self.offsets[1] = self.start - int(time.time())
        self.env = {"LD_PRELOAD": BUILD / "tests/fault/fast_clock.so", "FAST_CLOCK_FILE": path}

    def now(self):
        return time.time() + sum(self.offsets)

    def skip(self, seconds):
        assert seconds >= 0
        self.offsets[0] += int(seconds)

    def hurry(self, condition, what):
        """Wait for a condition, and skip a second whenever it is false."""
        return wait_for(lambda: condition() or self.skip(1), what, timeout=30)


class Site:
    def __init__(self, sandbox):
        require("logrotate")
        if NO_FUSE:
            pytest.skip(NO_FUSE)
        if os.environ["enable_sanitizers"] != "no":
            pytest.skip("the preloaded clock conflicts with sanitizers")
        self.sandbox, self.clock, self.random = sandbox, Clock(sandbox), random.Random(1)
        self.backups, self.offsite = sandbox.dir / "backups", sandbox.dir / "offsite"
        self.logs = sandbox.dir / "logs"
        self.offsite.mkdir()
        self.logs.mkdir()
        self.settings = (SOURCE / "src/setup/tally.yaml").read_text().replace(
            "/var/backups/tally/backups", str(self.backups)).replace(
            "#output: /var/log/tally", f"output: {self.logs}")
        self.node = Node(sandbox, config=self.settings, env=self.clock.env,
                         socket_only=True).start()
        self.api = self.node.api
        self.mount = Mount(sandbox, self.node, "mnt", wrapper=[
            "env", *(f"{name}={value}" for name, value in self.clock.env.items())]).start()
        self.top = self.mount.path
        self.moments, self.revoked, self.usage = [], [], collections.defaultdict(list)
        (self.top / "blobs/app").mkdir()
        self.sql("CREATE TABLE t (id INTEGER PRIMARY KEY, data)", [()])
        self.sql("INSERT INTO t VALUES (?, ?)",
                 [(row, self.random.randbytes(500)) for row in range(ROWS)])
        self.work()

    def tally(self, *arguments, **options):
        return self.node.tally(*arguments, env=self.clock.env, **options)

    def restart(self, settings):
        self.node.stop()
        self.node.configure(settings)
        self.node.start()

    def sql(self, statement, rows):
        with contextlib.closing(sqlite3.connect(self.top / "blobs/app/db")) as db, db:
            for row in rows:
                db.execute(statement, row)

    def alarms(self):
        return {a["kind"]: a for a in self.api.get("/status")["alarm_details"]}

    def check_health(self):
        """A write that was in progress while an hour passed raises an alarm for a moment."""
        self.clock.hurry(lambda: not self.alarms(), "all alarms to end")
        self.tally("status", "--check")

    def list_backups(self):
        backups = self.tally("--json", "backup", "list").json["backups"]
        return [backup for backup in backups if backup["state"] != "running"]

    def is_archived(self):
        archive = self.api.get("archive")
        return archive["archived_revision"] == archive["revision"]

    # --- The jobs

    def set_hour(self, hour):
        return self.api.post("set", {"key": "app/hour", "value": str(hour)}, Idempotency_Key=hour)

    def work(self):
        hour = len(self.moments)
        response = self.set_hour(hour)
        files = {"keys/app/hour": hash(b"%d" % hour)}
        for host in range(HOSTS):
            value = self.random.randbytes(512).hex()
            self.api.post("set", {"key": f"app/host{host}", "value": value})
            files[f"keys/app/host{host}"] = hash(value.encode())
        self.sql("UPDATE t SET data = ? WHERE id = ?", [(self.random.randbytes(500), hour % ROWS)])
        files["blobs/app/db"] = hash((self.top / "blobs/app/db").read_bytes())
        self.moments.append(Moment(self.clock.now(), files, response))
        run("sh", "-ec", f"echo {hour} >>events/hours; echo {hour} >cache/{hour};"
            "echo >backups/new", cwd=self.top)

    def copy_offsite(self):
        job = (SOURCE / "contrib/cron/crontab").read_text().split(" root ")[-1]
        for old, new in (("/usr/share/tallyfs", SOURCE / "contrib"), ("/srv/tally", self.top),
                         ("/mnt/offsite/tally", self.offsite)):
            job = job.replace(old, str(new))
        before = set(self.offsite.iterdir())
        run("sh", "-c", job, env=self.clock.env)
        (copy,) = set(self.offsite.iterdir()) - before
        # A minute early, so that the day of its expiry does not depend on seconds.
        os.utime(copy, (self.clock.now() - 60,) * 2)

    def rotate_logs(self):
        rules = (SOURCE / "contrib/logrotate/tallyd").read_text()
        rules = rules.replace("/var/log/tally", str(self.logs)).replace("su tally tally", "")
        rules = re.sub(r"(?s)if \[.*\bfi\b", f"kill -HUP {self.node.pid}", rules)
        run("logrotate", "--force", "--state", self.sandbox.dir / "rotated",
            self.sandbox.write("logrotate", rules))

    def measure(self):
        store = self.api.get("/status")["store"]
        parts = {name: growth.disk_usage(self.node.data / name)["disk_kib"]
                 for name in ("state", "blobs", "raft", "audit")}
        parts["other data"] = sum(
            path.stat().st_blocks // 2 + growth.disk_usage(path)["disk_kib"]
            for path in self.node.data.iterdir() if path.name not in [*parts, "reserve"])
        parts["pages in use"] = (store["file_bytes"] - store["reusable_bytes"]) // 1024
        for path in self.backups, self.offsite, self.logs:
            parts[path.name] = growth.disk_usage(path)["disk_kib"]
        for name, kib in parts.items():
            self.usage[name].append(kib)
        print(stamp(self.clock.now()), parts, *self.alarms())

    def pass_hour(self):
        self.api.close()  # or a request could cross the daemon's timeout for idle connections
        # Work that seems to take an hour is reported as stuck, or followed by a long pause.
        wait_for(lambda: thread_states(self.node.pid) == {"S"}, "an idle daemon")
        self.clock.skip(HOUR + 1 - self.clock.now() % HOUR)
        self.node.wait_until_ready()
        now = time.gmtime(self.clock.now())
        if now.tm_hour == 2:
            self.clock.hurry(lambda: any(
                b["label"] == "scheduled" and parse(b["created"]) > self.clock.now() - HOUR
                for b in self.list_backups()), "the nightly backup")
            self.copy_offsite()
            self.rotate_logs()
        if (now.tm_wday, now.tm_hour) == (6, 4):
            self.tally("backup", "drill")
        self.work()
        self.clock.hurry(self.is_archived, "the archive")

    def pass_day(self):
        for hour in range(24):
            self.pass_hour()
            if hour == 0:
                self.revoked.append(self.tally("--json", "key", "create", "job").json["id"])
                self.tally("key", "revoke", self.revoked[-1])
        self.measure()

    # --- The past

    def at(self, seconds):
        return [moment for moment in self.moments if moment.time <= seconds][-1]

    def is_state_at(self, files, seconds, prefix=""):
        """The time may lie within an hour's work, so each file is from before or after that."""
        before, after = self.at(seconds - 600).files, self.at(seconds + 600).files
        return files.keys() == before.keys() and all(
            files[name] in (before[name], after[name]) for name in files if name.startswith(prefix))

    def far_end(self, period):
        """Return a time just within the period, at which no job ran."""
        return self.clock.now() - period + 600

    def after(self, *command):
        """Return the contents after a revert or an online restore, and then undo that."""
        result = self.tally("--json", *command, "--yes").json
        files = contents(self.top)
        self.tally("revert", result["revision"], "--exact", "--yes")
        return files

    def restored(self, *arguments):
        """Return the contents of a new node after an offline restore."""
        with Sandbox() as box:
            node = Node(box, socket_only=True)
            self.tally("restore", *arguments, "--data-dir", node.data)
            return contents(Mount(box, node.start(), "mnt").start().path)


@pytest.fixture(scope="module")
def site(module_sandbox):
    site = Site(module_sandbox)
    for _ in range(DAYS):
        site.pass_day()
        site.check_health()
    return site


def test_the_first_day(sandbox):
    site = Site(sandbox)
    site.pass_day()
    site.check_health()
    then = site.far_end(DAY)
    assert site.restored(stamp(then), "--from", site.backups) == site.at(then).files
    assert site.after("revert", "--since", stamp(then)) == site.at(then).files
    assert site.list_backups()[0]["created"] < stamp(then + HOUR)


@pytest.mark.parametrize("part, days", [
    ("state", 24), ("pages in use", 24), ("blobs", 24), ("raft", 24), ("backups", 24),
    ("logs", 24), ("offsite", 32)])
@pytest.mark.full
def test_disk_use_has_stopped_growing(site, part, days):
    """Each part reaches its size within these days. "backups" includes the archive."""
    kib = site.usage[part][:DAYS]
    assert statistics.median(kib[-5:]) <= 1.05 * max(kib[:days]), kib


@pytest.mark.full
def test_the_other_data_remains_small(site):
    assert max(site.usage["other data"]) <= 128


@pytest.mark.full
def test_undo_reaches_back_7_days(site):
    then = site.far_end(7 * DAY)
    assert site.after("revert", "--since", stamp(then)) == site.at(then).files


@pytest.mark.full
def test_the_archive_reaches_back_7_days(site):
    then = site.far_end(7 * DAY)
    assert site.restored(stamp(then), "--from", site.backups) == site.at(then).files


@pytest.mark.full
def test_each_of_14_days_has_a_backup(site):
    first = {b["created"][:10]: b for b in reversed(site.list_backups())}
    assert sorted(first, reverse=True) == [
        stamp(site.clock.now() - days * DAY)[:10] for days in range(14)]
    for backup in first.values():
        assert (site.restored("--from", site.backups / backup["id"]) ==
                site.at(parse(backup["created"])).files)


@pytest.mark.full
def test_offsite_copies_reach_back_30_days(site):
    copies = sorted(site.offsite.iterdir())
    assert len(copies) >= 30
    assert site.restored("--from", copies[0]) == site.at(copies[0].stat().st_mtime).files


@pytest.mark.full
def test_events_are_retained_for_7_days(site):
    hours = [int(line) for line in (site.top / "events/hours").read_text().split()]
    assert hours == list(range(hours[0], len(site.moments)))
    assert site.far_end(8 * DAY) < site.moments[hours[0] - 1].time < site.far_end(7 * DAY)


@pytest.mark.full
def test_a_watch_resumes_after_24_hours(site):
    hour = site.moments.index(site.at(site.far_end(DAY))) + 1
    revision = site.moments[hour].response["revision"]
    change = site.tally("--json", "watch", "--from", revision - 1, "--limit", 1).json
    assert (change["revision"], change["key"]) == (revision, "app/hour")


@pytest.mark.full
def test_a_write_is_idempotent_for_24_hours(site):
    hour = site.moments.index(site.at(site.far_end(DAY))) + 1
    assert site.set_hour(hour) == site.moments[hour].response
    assert site.tally("get", "app/hour").out == str(len(site.moments) - 1)


@pytest.mark.full
def test_a_revoked_key_is_shown_for_30_days(site):
    assert "revoked" in site.tally("key", "show", site.revoked[-30]).out
    assert site.tally("key", "show", site.revoked[-32], status=None).status


@pytest.mark.full
def test_metrics_reach_back_30_days(site):
    _, *rows = csv.reader(site.tally("metrics", "history", "30d").out.splitlines())
    assert parse(rows[0][0]) <= site.far_end(30 * DAY) + HOUR


@pytest.mark.full
def test_logs_reach_back_14_days(site):
    line = run("zcat", site.logs / "tallyd.log.14.gz").out
    assert parse(line.split()[0]) <= site.far_end(14 * DAY)


def audited_revisions(site):
    site.tally("audit", "verify", "--data-dir", site.node.data)
    return {int(revision) for path in (site.node.data / "audit").iterdir()
            for revision in re.findall(rb'"revision":(\d+)', path.read_bytes())}


@pytest.mark.full
def test_the_audit_trail_is_complete(site):
    assert audited_revisions(site) >= {m.response["revision"] for m in site.moments[:-1]}


# --- With smaller limits


def advice(text, command):
    """Return the arguments of the command that a message recommends."""
    print(text)
    return shlex.split(re.search(f"`tally ({command} .*?)( --yes)?`", text)[1])


def reach_of(site, name):
    """Wait until this is the only alarm, and return the time in it."""
    def find():
        alarms = site.alarms()
        return list(alarms) == [name] and re.search(
            r"reaches back only to (\S+?Z)", alarms[name]["message"])

    since = site.clock.hurry(find, f"only the alarm {name}")[1]
    print(site.alarms())
    site.tally("status", "--check", status=1)
    assert site.far_end(6 * DAY) < parse(since) < site.far_end(HOUR)
    return since


@pytest.mark.full
def test_a_full_history_says_how_far_undo_reaches(site):
    history = site.api.get("/status")["history"]
    site.tally("history", "limits", "--bytes", history["bytes"] // 3, "--yes")
    try:
        site.pass_day()
        since = reach_of(site, "history_window")
        alarm = site.alarms()["history_window"]
        site.tally(*advice(alarm["action"], "history limits"))
        site.check_health()
    finally:
        site.tally("history", "limits", "--bytes", history["max_bytes"])
    # Old contents of blobs expire first, so the alarm has a later time for them.
    blobs_since = re.findall(r"\d\S+Z", alarm["message"])[-1]
    site.pass_hour()
    assert site.is_state_at(site.after("revert", "--since", blobs_since), parse(blobs_since))
    assert site.is_state_at(site.after("revert", "app/", "--since", since), parse(since), "keys")

    then = site.far_end(7 * DAY)
    refusal = site.tally("revert", "--since", stamp(then), "--yes", status=1).err
    assert site.after(*advice(refusal, "restore")) == site.at(then).files


@pytest.mark.full
def test_a_full_archive_says_how_far_it_reaches(site):
    kib = site.usage["backups"][-1] // 4
    site.restart(site.settings.replace("max_bytes: 4G", f"max_bytes: {kib}K"))
    site.pass_day()
    since = reach_of(site, "archive_window")
    assert site.is_state_at(site.restored(since, "--from", site.backups), parse(since))


@pytest.mark.full
def test_a_full_audit_trail_stops_growing_and_says_so(site):
    """It has no limit in time, and this load would take years to reach the packaged size."""
    site.restart(site.settings + "audit: {max_bytes: 128K}\n")
    site.pass_day()
    # The limit is applied whenever a new file begins.
    assert sum(path.stat().st_size for path in (site.node.data / "audit").iterdir()) <= 160 << 10
    assert site.moments[-2].response["revision"] in audited_revisions(site)
    assert "audit_overrun" in site.alarms()
