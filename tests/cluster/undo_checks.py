# SPDX-License-Identifier: Apache-2.0
"""Comparisons of one node's responses with the model, for test_undo.py."""
import json
import re

from undo_client import member
from undo_model import AUTOMATIC, Entry, ancestors, children, differences, may_read, timeless, type_of, within


class Refused(Exception):
    """The history does not cover the point."""


def same(got, expected, what):
    if isinstance(got, dict) and isinstance(expected, dict):
        keys = [k for k in {*got, *expected} if got.get(k) != expected.get(k)]
        got, expected = ({k: d.get(k) for k in sorted(keys)} for d in (got, expected))
    assert got == expected, f"{what}:\n  got      {str(got)[:2000]}\n  expected {str(expected)[:2000]}"


def same_attributes(got, state, name):
    same(got["type"], type_of(state, name), f"type of {name}")
    if e := state.get(name):
        same((got["size"], int(got["mode"], 8), got["uid"], got["gid"], got["expires_at_ms"]),
             (len(e.data), e.mode, e.uid, e.gid, e.expires), f"attributes of {name}")


def patched(old, patch):
    """Apply the hunks of a unified diff."""
    lines, out, at = old.splitlines(True), [], 0
    patch = re.sub(rb"\n\\ No newline at end of file\n", b"\0\n", patch)
    for start, count, body in re.findall(rb"^@@ -(\d+)(,\d+)? .*\n((?:[-+ ].*\n)*)", patch, re.M):
        start = int(start) - (count != b",0")
        out += lines[at:start]
        at = start
        for line in body.splitlines(True):
            sign, text = line[:1], line[1:].replace(b"\0\n", b"")
            if sign != b"+":
                same(text, lines[at], "a line of the patch")
                at += 1
            if sign != b"-":
                out.append(text)
    return b"".join(out + lines[at:])


def same_patch(record, old, new):
    name = record["space"], record["path"]
    sides = [state[name].data if name in state else b"" for state in (old, new)]
    if name[0] == "keys" and all(re.fullmatch(rb"[ -~\n]*", side) for side in sides) and \
            all(state[name].type == "file" for state in (old, new) if name in state):
        same(patched(sides[0], member(record, "patch")), sides[1], f"patch of {name}")


class Reader:
    """Reads one tenant through one node. A point is a text, or None for the present."""

    def __init__(self, cluster, node, tenant, rng):
        self.cluster, self.node, self.tenant, self.rng = cluster, node, tenant, rng

    def get(self, route, **args):
        reply = self.cluster.get(self.node, self.tenant, route, **args)
        if reply.status == 416:
            raise Refused(reply.body)
        return reply

    def dump(self, point, state, prefix=""):
        reply = self.get("dump", point=point, prefix=prefix or None)
        same(reply.status, 200, reply.body[:300])
        records = [json.loads(line) for line in reply.body.splitlines()]
        if records[-1]["type"] == "error":
            raise Refused(records[-1])
        same(records[-1]["type"], "end", "last record")
        got, name = {}, None
        for r in records[1:-1]:
            if r["type"] == "data":
                got[name] = got[name]._replace(data=got[name].data + member(r, "value"))
                continue
            name = r["space"], r["key"]
            assert name not in got, f"{name} is dumped twice"
            got[name] = Entry(r["type"], member(r, "value") + member(r, "target"), int(r["mode"], 8), r["uid"],
                              r["gid"], tuple(sorted((x["name"], member(x, "value")) for x in r.get("xattrs", []))),
                              r.get("expires_at_ms", 0))
            if name in state and (written := state[name].written):
                same(r["mtime_ns"], self.tenant.mtimes.setdefault(written, r["mtime_ns"]), f"time of {name}")
        same(got, {n: e for n, e in timeless(state).items()
                   if n[1].startswith(prefix) or (n[1] + "/" == prefix and type_of(state, n) == "dir")}, "dump")

    def entry(self, point, state, name):
        where = {"point": point, "space": name[0], "path": name[1]}
        reply, kind = self.get("fs/stat", **where), type_of(state, name)
        if not kind:
            assert reply.status in (404, 409), f"{name} should not exist: {reply}"
        else:
            same_attributes(reply.json(), state, name)
        if kind == "dir":
            self.directory(point, state, name)
        elif kind == "symlink":
            same(member(self.get("fs/read", **where).json(), "data"), state[name].data, "link target")
        else:
            reply = self.get("get" if name[0] == "keys" else "blob/get", point=point, key=name[1])
            assert reply.status in ((200,) if kind else (404, 409)), f"{name}: {reply}"
            if kind:
                same(member(reply.json(), "data") if name[0] == "keys" else reply.body, state[name].data, "value")
        for attribute, value in state[name].xattrs if name in state else ():
            same(self.get("fs/xattr", name=attribute, **where).body, value, attribute)

    def as_user(self, point, revision, uid):
        """A user needs the right to read a version both then and now."""
        state = self.tenant.at(revision)
        for name in [n for n, e in state.items() if e.type == "file"][-8:]:
            reply = self.cluster.call(self.node, "GET", "get" if name[0] == "keys" else "blob/get",
                                      {"point": point, "key": name[1]}, None,
                                      {"X-Tally-Tenant": self.tenant.name, "X-Tally-Caller": f"{uid}:{uid}"})
            if reply.status == 416:
                raise Refused(reply.body)
            if not may_read(state, name, uid) or not may_read(self.tenant.now, name, uid):
                same(reply.status, 403, f"status of {name} for {uid}")
            elif not any({name, *ancestors(name)} & set(c.writes)
                         for c in self.tenant.changes if c.revision > revision):
                same(reply.status, 200, f"status of {name} for {uid}")

    def directory(self, point, state, name):
        got, limit = [], self.rng.choice((1, 2, None))
        while True:
            page = self.get("fs/list", point=point, space=name[0], path=name[1], limit=limit,
                            after=got[-1]["name"] if got else None).json()
            got += page["entries"]
            if not page["more"]:
                break
        same(sorted(e["name"] for e in got), children(state, name), f"listing of {name}")
        for e in got:
            same_attributes(e, state, (name[0], f"{name[1]}/{e['name']}".lstrip("/")))

    def prefix(self, point, state, space, prefix):
        got, limit = [], self.rng.choice((2, 5, 100))
        while True:
            page = self.get("iterate/prefix", point=point, space=space, prefix=prefix, limit=limit,
                            after=got[-1] if got else None).json()
            got += page["data"]
            if not page.get("more"):
                break
        same(got, sorted(p for (s, p), e in state.items() if s == space and p.startswith(prefix) and
                         e.type != "dir"), "keys with a prefix")

    def pages(self, route, field, **args):
        got, args["limit"] = [], self.rng.choice((1, 3, 20, None, None))
        while True:
            page = self.get(route, **args).json()
            if page.get("truncated"):
                raise Refused(page)
            got += [r for r in page[field] if r["kind"] != "dir" or not within(r["path"], AUTOMATIC)]
            if not page["more"]:
                return got
            args["cursor"] = page["cursor"]

    def diff(self, points, states, top, may_lack_blobs):
        brief = self.rng.random() < 0.3
        got = self.pages("diff", "changes", path=top or None, name_status=brief,
                         **{"from": points[0], "to": points[1]})
        expected = differences(*states, top)
        # A blob that was written counts as modified once its contents are dropped.
        if may_lack_blobs:
            got = [c for c in got if (c["space"], c["path"]) in expected or
                   (c["space"], c["change"]) != ("blobs", "modified")]
        same(sorted(((c["space"], c["path"]), c["change"]) for c in got), sorted(expected.items()), "diff")
        for c in [] if brief else got:
            same_patch(c, *states)

    def history(self, points, revisions, top, author):
        space, patch = self.rng.choice(("keys", "blobs", None, None, None)), self.rng.random() < 0.3
        got = self.pages("history", "versions", key=top or None, since=points[0], until=points[1],
                         author=author, patch=patch, all=True, blob=space and space == "blobs")
        numbers = [v["revision"] for v in got]
        same(numbers, sorted(numbers), "order of the listing")
        selected = self.tenant.select(*revisions, author)
        same(set(numbers) - {c.revision for c in selected}, set(), "revisions that were not selected")
        for c in selected:
            lines = [v for v in got if v["revision"] == c.revision]
            names = {n for n in c.writes if within(n[1], top) and space in (None, n[0])}
            # If a write was repeated on another node, either may be its author's.
            if lines or len(c.nodes) < 2 or "@" not in (author or ""):
                self.revision(c, lines, names, patch)

    def revision(self, c, lines, names, patch):
        for v in lines:
            who, _, node = v["author"].partition("@")
            same((who, v.get("cause")), (c.author, c.cause), f"author and cause of {v}")
            assert v.get("node", "") in c.nodes, f"node of {v}: expected {c.nodes}"
            same(node, "" if "key_id" in v else v.get("node", ""), f"host of {v}")
        old, new = self.tenant.at(c.revision - 1), self.tenant.at(c.revision)
        listed = []
        for v in lines:
            name = v["space"], v["path"]
            if v["op"] == "rename":
                pairs = [(a, b) for a, b in c.moves if a[0] == name[0] and within(a[1], v["from"]) and
                         b[1] == v["path"] + a[1][len(v["from"]):]]
                assert pairs, f"{v} is not among {c.moves}"
                listed += [n for pair in pairs for n in pair] + [name]
            else:
                assert c.moves or not c.ops or v["op"] in c.ops, f"operation of {v}: expected {c.ops}"
                same(v["op"] in ("delete", "expire", "rmdir"), name not in new, f"operation of {v}")
                listed.append(name)
                if patch:
                    same_patch(v, old, new)
        if c.moves:
            same(names - set(listed), set(), f"paths missing from {lines}")
            assert names or not lines, f"{lines} are outside the selection"
        else:
            same(sorted(listed), sorted(names), f"paths of revision {c.revision}")
