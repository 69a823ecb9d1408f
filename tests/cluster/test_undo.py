# SPDX-License-Identifier: Apache-2.0
"""Past reads, listings, diffs, reverts and restores agree with an independent model on every
node, while leaders fail and nodes are replaced.

Applies random writes, reverts and restores to the cluster and to the model, and
compares what every node reports about the past. There is one request at a time, and one
whose outcome is unknown is repeated with its idempotency key. The model therefore takes only
revision numbers and times from the cluster."""
import collections
import json
import os
import random
import re
import sys
import time

import pytest
from tallytest import FULL, Cluster, seed, wait_for
from tallytest.namespace import Network
from undo_checks import Reader, Refused, same
from undo_client import NODES, Driver
from undo_model import SPACES, Change, Tenant, ancestors, plan_restore, plan_revert, updated
from undo_writes import CHUNK, Generator

BUDGET = 150_000
USERS = (54321, 54322)
Author = collections.namedtuple("Author", "name uid headers")


def rfc3339(ns):
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(ns // 10**9)) + f".{ns % 10**9:09}Z"


def now_ms():
    return time.time_ns() // 10**6


class Campaign:
    def __init__(self, nodes, network, seed):
        self.nodes, self.network, self.cluster = nodes, network, Driver(nodes)
        self.rng = random.Random(seed)
        self.gen = Generator(self.rng)
        # Checks have their own generator, so that timing does not change the writes.
        self.dice = random.Random(f"checks {seed}")
        self.paths = Generator(self.dice)
        self.tenants = [Tenant("default"), Tenant("other")]
        self.authors = {t.name: self.make_authors(t) for t in self.tenants}
        self.moments = [(0, None)]  # each revision, and a time at which it was the latest
        self.stats = []  # responses to fs/stat, with the arguments that read them again
        self.is_trimmed = False
        self.counts = collections.Counter()
        self.log = []

    def make_authors(self, tenant):
        if tenant.name != "default":
            self.cluster.call(1, "POST", "admin/tenant/create", {"tenant": tenant.name})
        scope = {"X-Tally-Tenant": tenant.name}
        authors = [Author("root", 0, scope)]
        for name in ("deploy", "deploy2"):
            key = self.cluster.call(1, "POST", "admin/api/create", {"key_name": name, "tenant": tenant.name})
            authors.append(Author("key:" + name, 0, {"Authorization": key.json()["key"]}))
        for uid in USERS:
            authors.append(Author(str(uid), uid, {**scope, "X-Tally-Caller": f"{uid}:{uid}",
                                                  "X-Tally-Modes": "checked"}))
        return authors

    # --- Changes

    def post(self, author, route, args, body=None, method="POST"):
        return self.cluster.call(self.rng.choice(NODES), method, route, args, body, author.headers)

    def commit(self, tenant, change):
        self.log.append(f"{change.revision} {tenant.name} {change.author} {self.cluster.last} -> " + " ".join(
            f"{s[0]}:{p}={e and e.type}" for (s, p), e in change.writes.items()))
        tenant.commit(change)
        self.moments.append((change.revision, time.time_ns()))
        self.counts["changes"] += 1

    def revision(self, tenant):
        return self.cluster.get(self.dice.choice(NODES), tenant, "history/status").json()["revision"]

    def send(self, author, w):
        if w.route != "blob/commit":
            return self.post(author, w.route, w.args, w.body, w.method)
        node = self.rng.choice(NODES)

        def upload():
            hashes = b"".join(bytes.fromhex(self.cluster.call(
                node, "POST", "blob/chunk", {}, w.body[at:at + CHUNK], author.headers).json()["hash"])
                for at in range(0, len(w.body), CHUNK))
            started = time.monotonic()
            reply = self.cluster.call(node, "POST", w.route, w.args, hashes, author.headers)
            # An election can outlast blobs.grace.
            return None if reply.status >= 400 and time.monotonic() - started > 1 else reply
        return wait_for(upload, "an upload")

    def write(self):
        tenant = self.rng.choice(self.tenants)
        author = self.rng.choice(self.authors[tenant.name])
        w = self.gen.write(tenant.now, author.uid)
        reply = self.send(author, w)
        reply.json()
        written = {"written": reply.revision} if {"put", "append"} & set(w.ops) else {}
        writes = {name: entry and entry._replace(**written) for name, entry in w.writes.items()}
        self.commit(tenant, Change(reply.revision, author.name, reply.nodes, w.ops, None, writes, w.moves))
        name = self.dice.choice(sorted(w.writes))
        if name in tenant.now:
            args = {"space": name[0], "path": name[1]}
            stat = self.cluster.get(self.dice.choice(NODES), tenant, "fs/stat", **args).json()
            self.stats.append((tenant, reply.revision, args, stat))

    def set_ttl(self, tenant, ttl):
        if not (name := self.gen.pick(tenant.now, ["file"], ["keys"])):
            return None
        reply = self.post(self.authors[tenant.name][0], "fs/setattr", {"path": name[1], "ttl": ttl})
        entry = tenant.now[name]._replace(expires=reply.json()["expires_at_ms"])
        self.commit(tenant, Change(reply.revision, "root", reply.nodes, ["attr"], None, {name: entry}, ()))
        return name

    def expire(self):
        """Let a key expire. Its revision comes from the change feed."""
        tenant = self.rng.choice(self.tenants)
        self.set_ttl(tenant, 86400)
        if not (name := self.set_ttl(tenant, 1)):
            return
        self.moments[-1] = (tenant.revisions[-1], None)

        def watch():
            with self.nodes[self.dice.choice(NODES)].client(tenant=tenant.name) as client:
                client.send("GET", f"watch?from={tenant.revisions[-1]}")
                events = map(json.loads, client.connection.getresponse())
                return next((e for e in events if e.get("op") == "expire"), None)
        event = wait_for(watch, "an expiry")
        same(event["key"], name[1], "expired key")
        self.commit(tenant, Change(event["revision"], "expiry", {""}, ["expire"], None, {name: None}, ()))

    # --- Reverts and restores

    def moment(self, rng, span):
        """Return a revision among the latest span, and a point that names it."""
        revision, ns = rng.choice(self.moments[-span:])
        return revision, rfc3339(ns) if rng.random() < 0.4 and ns else str(revision)

    def revert(self):
        rng, tenant = self.rng, self.rng.choice(self.tenants)
        args = {"path": rng.choice(("", "", self.gen.path()[:rng.choice((1, 99))])) or None}
        span = rng.choice((4, 12, 40))
        if rng.random() < 0.4:
            changes = [c for c in tenant.changes[-span:] if rng.random() < 2 / span] or tenant.changes[-1:]
            args["revisions"] = ",".join(str(c.revision) for c in changes)
            args["exact"] = True  # the model has no times, and so no edits
            since = changes[0].revision - 1
            self.check_foreign_revision(tenant, args)
        else:
            (since, args["since"]), (until, args["until"]) = sorted(self.moment(rng, span) for _ in "ab")
            if rng.random() < 0.6 or since == until:
                until, args["until"] = sys.maxsize, None
            args["author"] = rng.choice((None, rng.choice(self.authors[tenant.name]).name.split(":")[-1]))
            changes = tenant.select(since, until, args["author"])
            # The model has no times, so it cannot tell which renames are an editor's.
            if any(args["path"] in (a[1], b[1]) and ancestors(a) == ancestors(b)
                   for c in changes for a, b in c.moves or ()):
                args["path"] = None
        plan = plan_revert(tenant, changes, args["path"] or "", now_ms(), "revisions" in args)
        self.undo(tenant, "revert", args, plan, rng.choice((None, "force", "skip_conflicts")), since)

    def check_foreign_revision(self, tenant, args):
        """A revert is refused if it also lists another tenant's revision, whatever its path."""
        for change in next(t for t in self.tenants if t is not tenant).changes[-1:]:
            args = {**args, "revisions": f"{args['revisions']},{change.revision}", "force": True, "yes": True}
            reply = self.cluster.call(self.dice.choice(NODES), "POST", "revert", args, None,
                                      self.authors[tenant.name][0].headers)
            assert reply.status == 404 or self.is_trimmed and reply.status == 416, reply
            self.counts["foreign revisions refused"] += 1

    def restore(self):
        rng, tenant = self.rng, self.rng.choice(self.tenants)
        revision, point = self.moment(rng, rng.choice((10, 60, 9999)))
        path = rng.choice(("", self.gen.path()[:1], self.gen.path(), self.gen.path()[:1] + "/"))
        self.undo(tenant, "restore", {"from": point, "path": path or None},
                  plan_restore(tenant, revision, path, now_ms()), rng.choice((None, "skip_conflicts")), revision)

    def predict(self, plan, policy, preview):
        """Check the conflicts of a preview. Return the writes, or None for a refusal."""
        listed = {(c["space"], c["key"]): c["reason"] for c in preview.get("conflicts", [])}
        plan.later |= {name for name in plan.cancelled if listed.get(name) == "changed_later"}
        if policy == "skip_conflicts":
            least, most = plan.skip_bounds()
            skipped = set(listed) & {*plan.writes, *plan.later}
            assert least <= skipped <= most, f"skipped {listed}; expected at least {least}, at most {most}"
            same(plan.clashes(skipped)[0], set(), "entries below files")
            return plan.without(skipped)
        blocked, not_empty = plan.clashes(())
        if policy == "force":
            return None if blocked else plan.without(not_empty)
        same({n for n in listed if n in plan.later}, plan.later, "entries that were changed later")
        same({n for n, why in listed.items() if why == "changed_later"} - plan.later, set(), "false conflicts")
        return None if plan.later or blocked or not_empty else plan.writes

    def undo(self, tenant, route, args, plan, policy, since, may_undo=True):
        root, before = self.authors[tenant.name][0], tenant.now
        args = {**args, policy: True} if policy else args
        node, again = self.rng.choice(NODES), may_undo and self.rng.random() < 0.3
        preview = self.cluster.call(self.dice.choice(NODES), "POST", route, {**args, "dry_run": True},
                                    None, root.headers)
        # The budget drops the contents of blobs before their changes.
        if preview.status == 200 and (dropped := [c for c in preview.json().get("conflicts", [])
                                                  if c["reason"] == "not_retained"]):
            assert self.is_trimmed and not self.is_covered(tenant, since), preview
            same({c["space"] for c in dropped}, {"blobs"}, "namespaces of dropped contents")
            self.counts["refused by the budget"] += 1
            return
        reply = self.cluster.call(node, "POST", route, {**args, "yes": True}, None, root.headers)
        self.log.append(f"  {self.cluster.last}: {preview.body[:1500]} {reply.body[:400]}")
        writes = None
        if self.is_trimmed and reply.status >= 400 and (
                b"would not fit" in reply.body or reply.status == 416 and not self.is_covered(tenant, since)):
            self.counts["refused by the budget"] += 1
        elif not plan.sources:
            assert reply.status == 404 or reply.json(), reply
        else:
            writes = self.predict(plan, policy, preview.json())
            same(reply.status, 409 if writes is None else 200, f"status of {reply.body}")
            self.counts[f"{route} {'refused' if writes is None else policy or 'plain'}"] += 1
        if writes:
            # A restore has no idempotency key. If it is repeated, it finds nothing to change.
            revision = self.revision(tenant) if reply.is_repeated and route == "restore" else reply.json()["revision"]
            self.commit(tenant, Change(revision, "root", reply.nodes, None, route, writes, ()))
        for t in self.tenants:
            self.reader(t).dump(None, t.now)
        if writes and again and not reply.is_repeated:
            command = re.fullmatch(r"tally revert (\d+)( -t \w+)? --yes", reply.json()["undo"])
            same(command and int(command[1]), revision, reply.body)
            plan = plan_revert(tenant, tenant.changes[-1:], "", now_ms(), True)
            same(updated(tenant.now, plan.writes), before, "the model's undo")
            self.undo(tenant, "revert", {"revisions": revision}, plan, None, revision - 1, False)
            assert self.is_trimmed or tenant.now == before, "the undo command did not undo"
            self.counts["undos undone"] += 1

    # --- Checks

    def reader(self, tenant, node=None):
        return Reader(self.cluster, node or self.dice.choice(NODES), tenant, self.dice)

    def status(self, tenant, node=None):
        return self.reader(tenant, node).get("history/status").json()

    def is_covered(self, tenant, revision):
        status = self.status(tenant)
        return revision >= max(status["first_revision"], status.get("omitted_revision", 0))

    def check(self, node):
        dice, tenant = self.dice, self.dice.choice(self.tenants)
        reader = self.reader(tenant, node)
        span = dice.choice((8, 40, 9999))
        revisions, points = zip(*sorted(self.moment(dice, span) for _ in "ab"))
        if revisions[0] == revisions[1]:
            points = points[0], points[0]
        old, new = (tenant.at(r) for r in revisions)
        space, path = dice.choice(SPACES), self.paths.path()
        name = dice.choice([*sorted(old), (space, "")]) if dice.random() < 0.6 else (space, path)
        top = dice.choice(("", path, path.split("/")[0], name[1], path.split("/")[0] + "/"))
        author = dice.choice((None, None, None, "root", "deploy", "key:deploy2", "54321", "expiry", "root@n2"))
        kind, check = dice.choice((
            ("entry", lambda: reader.entry(points[0], old, name)),
            ("permission", lambda: reader.as_user(points[0], revisions[0], dice.choice(USERS))),
            ("directory", lambda: reader.directory(points[0], old, (space, ""))),
            ("prefix", lambda: reader.prefix(points[0], old, space, path[:dice.randrange(5)])),
            ("dump", lambda: reader.dump(points[0], old, path[:dice.randrange(3)])),
            ("diff", lambda: reader.diff(*((points, (old, new)), (points[::-1], (new, old)),
                                           ((points[0], None), (old, tenant.now)))[dice.randrange(3)], top,
                                         self.is_trimmed and not self.is_covered(tenant, revisions[0]))),
            ("history", lambda: reader.history(points, revisions, top, author))))
        try:
            check()
            self.counts[kind + " checks"] += 1
        except Refused as refusal:
            assert self.is_trimmed and not self.is_covered(tenant, revisions[0]), f"refused: {refusal}"
            self.counts["refused checks"] += 1
        if not self.is_trimmed:
            tenant, revision, args, stat = dice.choice(self.stats)
            same(self.reader(tenant, node).get("fs/stat", point=revision, **args).json(), stat, "past attributes")

    def check_all(self, nodes, count):
        for node in nodes:
            for tenant in self.tenants:
                self.reader(tenant, node).dump(None, tenant.now)
            for _ in range(count):
                self.check(node)

    def check_states(self, nodes, since):
        """Compare every state after a revision, except those with large blobs."""
        for tenant in self.tenants:
            for revision, state in zip(tenant.revisions, tenant.states):
                if revision > since and sum(len(e.data) for e in state.values()) < CHUNK // 2:
                    self.reader(tenant, self.dice.choice(nodes)).dump(revision, state)

    def check_window(self, tenant):
        """Every node reports the same window, and refuses exactly the points before it."""
        def agreed():
            first, *others = (self.status(tenant, node) for node in NODES)
            return all(other == first for other in others) and first
        status = wait_for(agreed, "the same history status on all nodes")
        first = status["first_revision"]
        for revision in {max(first - 1, 0), first, first + 1, *self.dice.choices(tenant.revisions, k=4)}:
            for node in NODES if revision <= status["revision"] else ():
                try:
                    self.reader(tenant, node).dump(revision, tenant.at(revision))
                    assert revision >= first, f"revision {revision} is readable despite {status}"
                except Refused as refusal:
                    assert not self.is_covered(tenant, revision), f"{refusal} despite {status}"
        return status

    # --- Faults

    def fail_leader(self):
        """Kill the leader or cut it off during the next write."""
        leader, delay_s = self.cluster.leader(), self.rng.random() * 0.004

        def kill():
            time.sleep(delay_s)
            self.nodes[leader].kill()
            self.nodes[leader].launch()
        is_killed, step = self.rng.random() < 0.8, self.rng.choice((self.write, self.revert, self.restore))
        if is_killed:
            self.cluster.fault = kill
            step()
        else:
            # Its followers accept the entry, but it does not learn that.
            self.network.deafen(leader)
            self.cluster.fault = lambda: (time.sleep(0.8), self.network.heal())
            self.write()
        self.counts["leader failures"] += 1

    def collect(self):
        """Wait until the nodes have collected a chunk that is younger than all others."""
        chunk = self.cluster.call(1, "POST", "blob/chunk", {}, os.urandom(9)).json()["hash"]

        def is_collected():
            self.check(self.dice.choice(NODES))
            for node in NODES:
                self.cluster.call(node, "POST", "/admin/gc", {}).json()
            return not any(any(node.data.glob(f"blobs/*/*{chunk[4:]}")) for node in self.nodes)
        wait_for(is_collected, "the collection of chunks")

    def replace(self, node):
        self.nodes.converge()
        victim = self.nodes[node]
        victim.kill()
        victim.wipe()
        logged = len(victim.log())
        self.nodes.start()
        assert "snapshot installed" in victim.log()[logged:]
        self.check_all([node], 40)
        if not self.is_trimmed:
            self.check_states([node], self.moments[-200:][0][0])
        self.counts["replacements"] += 1

    # --- The campaign

    def work(self, steps):
        for _ in range(steps):
            self.rng.choices((self.write, self.revert, self.restore), (16, 3, 1))[0]()
            self.check(self.dice.choice(NODES))

    def round(self, number):
        since = self.moments[-1][0]
        self.work(40)
        self.fail_leader()
        self.work(40)
        self.fail_leader()
        self.work(10)
        if number % 3 == 0:
            self.expire()
        elif number % 3 == 1:
            self.collect()
            self.replace(self.rng.choice(NODES))
        self.check_all(NODES, 10)
        if not self.is_trimmed:
            self.check_states(NODES, since)

    def run(self, rounds):
        for _ in range(30):
            self.write()
        for number in range(rounds - rounds // 3):
            self.gen.has_large_blobs = number == 6
            self.round(number)
        self.gen.has_large_blobs = False
        self.cluster.call(1, "POST", "history/limits", {"bytes": BUDGET, "yes": True}).json()
        self.is_trimmed = True
        for number in range(rounds // 3):
            self.round(number + 2)
            windows = [self.check_window(tenant) for tenant in self.tenants]
            assert any(w["limited_by"] == "bytes" or "blobs_since" in w for w in windows), \
                f"nothing was trimmed: {windows}"


@pytest.mark.root
def test_the_past_agrees_with_the_model(sandbox, capsys):
    number = seed(1759831890)  # this seed has failed before
    network = Network(sandbox, len(NODES), number)
    nodes = Cluster(sandbox, symmetric=True, network=network, socket_only=True, config={
        "raft": {"election_timeout_ms": 300, "heartbeat_ms": 30, "snapshot_entries": 32,
                 "snapshot_log_bytes": "64K"},
        "blobs": {"grace": 2}}).name_members().start()
    campaign = Campaign(nodes, network, number)
    try:
        campaign.run(int(os.environ.get("UNDO_ROUNDS", 24 if FULL else 3)))
    finally:
        print(*campaign.log, f"last request: {campaign.cluster.last}", sep="\n")
    nodes.converge()
    campaign.counts["unknown outcomes"] = campaign.cluster.retried
    with capsys.disabled():
        print("", *(f"{n} {what}" for what, n in sorted(campaign.counts.items())), sep="\n")
