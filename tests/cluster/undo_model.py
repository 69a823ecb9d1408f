# SPDX-License-Identifier: Apache-2.0
"""A model of the history, written from doc/HISTORY.md, tallyd(8) and doc/API.md.

It shares no method with the store: it has a full copy of every state. A state maps
(space, path) to an Entry. Directories that exist only while they have children, whether
implicit or automatic, have no Entry."""
import bisect
import collections

SPACES = ("keys", "blobs")
# Users create missing parents only below this name. It has nothing but files of one depth, which
# are never renamed, so its automatic directories exist exactly while they have children.
AUTOMATIC = "auto"
# written is the revision that wrote the data. It stands for the modification time.
Entry = collections.namedtuple("Entry", "type data mode uid gid xattrs expires written", defaults=(0, 0, (), 0, 0))
# ops are the names that a listing may give the change, and nodes those that may have received it.
# writes maps each name to its new Entry or None, and moves lists pairs of names.
Change = collections.namedtuple("Change", "revision author nodes ops cause writes moves")


def within(path, top):
    top = top.rstrip("/")
    return not top or path == top or path.startswith(top + "/")


def is_below(name, top):
    return name != top and name[0] == top[0] and within(name[1], top[1])


def below(state, top):
    return [name for name in state if is_below(name, top)]


def ancestors(name):
    parts = name[1].split("/")
    return [(name[0], "/".join(parts[:n])) for n in range(1, len(parts))]


def type_of(state, name):
    if name in state:
        return state[name].type
    return "dir" if not name[1] or below(state, name) else None


def is_under_file(state, name):
    return any(a in state and state[a].type != "dir" for a in ancestors(name))


def may_read(state, name, uid):
    """Apply the modes along a path for a user whose only group has the same number."""
    def allows(entry, bit):
        return not entry or entry.mode >> (6 if entry.uid == uid else 3 if entry.gid == uid else 0) & bit
    return allows(state.get(name), 4) and all(
        allows(state[a], 1) for a in ancestors(name) if a in state and state[a].type == "dir")


def children(state, top):
    depth = len(top[1].split("/")) if top[1] else 0
    return sorted({path.split("/")[depth] for _, path in below(state, top)})


def updated(state, writes):
    return {name: entry for name, entry in {**state, **writes}.items() if entry}


def timeless(state):
    return {name: entry._replace(written=0) for name, entry in state.items()}


def differences(old, new, top):
    old, new = timeless(old), timeless(new)
    return {name: "added" if name not in old else "deleted" if name not in new else "modified"
            for name in {*old, *new} if within(name[1], top) and old.get(name) != new.get(name)}


class Tenant:
    def __init__(self, name):
        self.name = name
        self.revisions = [0]
        self.states = [{}]
        self.changes = []
        self.mtimes = {}  # the time that the cluster first reported for each Entry.written

    @property
    def now(self):
        return self.states[-1]

    def at(self, revision):
        return self.states[bisect.bisect_right(self.revisions, revision) - 1]

    def commit(self, change):
        assert change.revision > self.revisions[-1], f"revision {change.revision} is not new"
        self.states.append(updated(self.now, change.writes))
        self.revisions.append(change.revision)
        self.changes.append(change)

    def select(self, since, until, author):
        """author is NAME, NAME@NODE or None."""
        name, _, node = (author or "").partition("@")
        return [c for c in self.changes if since < c.revision <= until and
                (not name or name in (c.author, c.author.split(":")[-1])) and
                (not node or node in c.nodes)]


class Plan:
    """The effect of a revert or restore.

    sources maps each selected name to the state that has its target. later are the names with
    a change that is not being undone, and cancelled those where such changes cancel each
    other, so that they need not count. Each of groups has the names of one rename."""

    def __init__(self, tenant, sources, now_ms, later=(), cancelled=(), groups=()):
        self.state, self.sources, self.groups = tenant.now, sources, groups
        self.writes = {}
        for name, source in sources.items():
            entry = source.get(name)
            entry = None if entry and 0 < entry.expires <= now_ms else entry
            if entry != self.state.get(name):
                self.writes[name] = entry
        affected = self.linked(self.writes)
        self.later, self.cancelled = affected & set(later), affected & set(cancelled)

    def linked(self, names):
        names = set(names)
        while more := {n for group in self.groups if group & names for n in group} - names:
            names |= more
        return names

    def without(self, skipped):
        """Return the writes, with the missing parents of the entries that return."""
        writes = {name: entry for name, entry in self.writes.items() if name not in skipped}
        parents = {}
        for name in sorted(n for n, entry in writes.items() if entry and n not in self.state):
            for a in ancestors(name):
                if a not in self.state and a not in self.writes and a not in skipped:
                    parents.setdefault(a, self.sources[name].get(a))
        return {**writes, **{name: entry for name, entry in parents.items() if entry}}

    def clashes(self, skipped):
        """Return the writes that would leave an entry below a file, and the directories that
        would be removed although they have entries, rather than become implicit again."""
        writes = self.without(skipped)
        after = updated(self.state, writes)
        blocked = {side for name in after for a in ancestors(name)
                   if a in after and after[a].type != "dir" for side in (name, a) if side in writes}
        not_empty = {name for name, entry in writes.items() if not entry and
                     self.state[name].type == "dir" and below(after, name) and
                     not type_of(self.sources[name], name)}
        return blocked, not_empty

    def skip_bounds(self):
        """Return the least and the most that --skip-conflicts may leave. They differ if two
        writes clash, because the manual does not say which of them gives way."""
        least = most = self.linked(self.later)
        while True:
            orphans = {name for name, entry in self.writes.items() if entry and any(
                a in most and a not in self.state for a in ancestors(name))}
            more = self.linked(most.union(orphans, *self.clashes(most)))
            if more == most:
                return least & set(self.writes), most
            most = more


def plan_revert(tenant, changes, top, now_ms, is_by_number):
    sources, left, later, groups = {}, {}, set(), []
    undone = collections.defaultdict(set)
    for c in changes:
        names = {name for name in c.writes if within(name[1], top)}
        if names and c.moves:
            names = set(c.writes)
            groups.append(names)
        for name in names:
            before = tenant.at(c.revision - 1)
            if name in left and left[name] != before.get(name):
                later.add(name)
            if is_by_number and c.author == "expiry":
                before = {name: before[name]._replace(expires=0)}
            sources.setdefault(name, before)
            left[name] = c.writes[name]
            undone[name].add(c.revision)
    later |= {name for name in left if left[name] != tenant.now.get(name)}
    touched = {name for c in tenant.changes for name in c.writes
               if name in undone and c.revision > min(undone[name]) and c.revision not in undone[name]}
    return Plan(tenant, sources, now_ms, later, touched - later, groups)


def plan_restore(tenant, revision, top, now_ms):
    then = tenant.at(revision)
    return Plan(tenant, {name: then for name in {*then, *tenant.now}
                         if within(name[1], top)}, now_ms)
