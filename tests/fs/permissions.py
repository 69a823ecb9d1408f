# SPDX-License-Identifier: Apache-2.0
"""permissions.py WORK: see permissions.sh.

For each operation of the table, root makes small trees with random owners,
groups and modes, one copy per interface. A user then attempts the operation on
each copy. The verdicts, what the user learns, and the trees afterwards must be
those of the local file system."""
import base64
import collections
import errno
import itertools
import json
import os
import random
import stat
import subprocess
import sys
import urllib.parse

from permissions_cases import CASES, WITHOUT_FILES
from sock import RAW, Connection

WORK = sys.argv[1]
SEED = os.environ.get("TEST_SEED", "1")
ROUNDS = 12 if os.environ.get("TEST_FULL") else 3
TABLE = {op["name"]: op for op in json.load(open(WORK + "/table.json"))}
USER, SOCKET_GROUP, USER_GROUPS = 65534, 2001, [1001, 2001, 2002]
SPACES = "keys", "cache", "blobs", "events"
PAGED = {"history": ("versions", {"until": "until_revision"}),
         "diff": ("changes", {"from": "from", "to": "to"})}
# "named" is root on the socket with X-Tally-Caller. "shared" and "own" are the
# mounts of root and of the user.
INTERFACES = "local", "socket", "named", "shared", "own", "ctl"


class Response:
    def __init__(self, status, body):
        self.status, self.body = status, body

    def json(self):
        return json.loads(self.body)

    @property
    def lines(self):
        return [json.loads(line) for line in self.body.splitlines()]


class Client:
    """A connection with the credentials that the process had at its creation."""

    def __init__(self, **headers):
        self.headers = {name.replace("_", "-"): value for name, value in headers.items()}
        self.connection = Connection(os.environ["TALLY_SOCKET"], timeout=300)

    def send(self, method, route, args, is_json=False):
        args, headers = dict(args), dict(self.headers)
        body = args.pop("body", None)
        if body is not None:
            headers["Content-Type"] = RAW
        elif is_json:
            args, body = {}, json.dumps(args)
        query = urllib.parse.urlencode({k: str(v).lower() if isinstance(v, bool) else v
                                        for k, v in args.items()})
        route = route if route.startswith("/") else "/db/api/v1/" + route
        self.connection.request(method, f"{route}?{query}", body, headers)
        return self.connection.getresponse()

    def must(self, route, args, method="POST"):
        r = self.send(method, route, args, is_json=method == "POST")
        response = Response(r.status, r.read())
        assert r.status == 200, (route, args, response.body)
        return response

    def call(self, op, args, revision):
        """Read a watch up to revision, and none of a subscription."""
        method = op["methods"][0]
        r = self.send(method, op["routes"][0], args, method == "POST" and not op["raw_body"])
        if r.status == 200 and op["name"] in PAGED:
            return self.follow_cursor(op, args, json.loads(r.read()), revision)
        if r.status != 200 or op["name"] not in ("watch", "subscribe"):
            return Response(r.status, r.read())
        body = b""
        while op["name"] == "watch":
            body += (line := r.readline())
            if json.loads(line)["op"] == "progress" and json.loads(line)["revision"] >= revision:
                break
        self.connection.close()
        return Response(200, body)

    def follow_cursor(self, op, args, page, revision):
        """Add the remaining pages, since a page also ends after a second."""
        member, points = PAGED[op["name"]]
        if page["more"]:
            more = {"cursor": page["cursor"], **{name: page[field] for name, field in points.items()}}
            page[member] += self.call(op, {**args, **more}, revision).json()[member]
        return Response(200, json.dumps(page))


def class_shift(uid, gid):
    """Return the position of the bits of a mode that apply to the user."""
    return 6 if uid == USER else 3 if gid in USER_GROUPS else 0


class Trial:
    """One copy of a tree and of an attempt. Copies have the same seed."""
    OWNERS = 0, USER, 1002
    GROUPS = 0, 1001, 2002, 2003
    start = root_session = own_session = None

    def __init__(self, number, interface, op, case, space):
        self.number, self.interface, self.op, self.case, self.space = number, interface, op, case, space
        self.dice = dice = random.Random(f"{SEED} {number}")
        self.top = top = f"{interface}-{number}"
        self.entries = {}
        self.session = lambda: Trial.own_session
        self.path, self.other = top + "-f", top + "-g"
        if space != "events" and (case.target == "tree" or dice.random() < 0.8):
            self.path, self.other = top + "/d/f", top + "/e/g"
            for name in top, top + "/d", top + "/e":
                self.add(name, "dir")
        if case.target == "dir":
            self.add(self.path, "dir")
        elif case.target != "missing" and (case.target != "any" or dice.random() < 0.5):
            self.add(self.path, "file", {"own": [USER], "foreign": [0, 1002]}.get(case.target))
        if space != "events" and (case.target == "tree" or dice.random() < 0.5):
            self.add(self.other, "file")
        self.args, self.run = case.make(self)

    def add(self, name, kind, owners=None):
        """Most entries are open to the user, or few attempts would get far."""
        uid, gid = self.dice.choice(owners or self.OWNERS), self.dice.choice(self.GROUPS)
        mode = self.dice.getrandbits(9)
        if self.dice.random() < (0.7 if kind == "dir" else 0.4):
            mode |= 7 << class_shift(uid, gid)
        if kind == "dir":
            mode |= self.dice.choice((0, 0, stat.S_ISVTX, stat.S_ISGID))
        self.entries[name] = kind, uid, gid, mode

    def request(self):
        target = [a["name"] for a in self.op["args"] if a["target"]]
        args = {name: self.path for name in target if self.case.target != "tree"}
        if self.case.spaces and self.space != "keys":
            args["space"] = self.space
        return {**args, **{k: v() if callable(v) else v for k, v in self.args.items()}}

    def __str__(self):
        return f"{self.op['name']} in {self.space} {self.args}" + "".join(
            f"\n    {name} {kind} {uid}:{gid} {mode:o}"
            for name, (kind, uid, gid, mode) in self.entries.items())


def space_of(op):
    prefix = op["routes"][0].removeprefix("/db/api/v1/").split("/")[0]
    return {"cache": "cache", "blob": "blobs", "events": "events"}.get(
        "events" if op["name"] == "fs_topic" else prefix, "keys")


def names_files(op):
    return op["methods"] != ["GET"] or any(a["type"] not in ("u64", "bool", "enum") for a in op["args"])


def is_offered(t):
    if t.interface == "ctl":
        return t.op["ctl"] and t.op["write"] and t.op["name"] != "revert"
    # A user's own mount cannot open a write-only blob (SEMANTICS.md).
    if t.interface == "own" and t.space == "blobs" and t.path in t.entries:
        kind, uid, gid, mode = t.entries[t.path]
        return kind != "file" or mode >> class_shift(uid, gid) & 6 != 2
    return True


def plan():
    """Return a list of copies for each trial. The first is the local one."""
    missing = [name for name, op in TABLE.items() if op["role"] != "admin" and names_files(op)
               and name not in CASES and name not in WITHOUT_FILES]
    assert not missing, f"permissions_cases.py does not cover {missing}"
    trials = []
    for name, cases in CASES.items():
        op = TABLE[name]
        for case in cases:
            for space in itertools.islice(itertools.cycle(case.spaces or [space_of(op)]), ROUNDS):
                copies = [Trial(len(trials), interface, op, case, space) for interface in INTERFACES]
                trials.append(list(filter(is_offered, copies)))
    return trials


def create_locally(t):
    for name, (kind, uid, gid, mode) in t.entries.items():
        path = f"{WORK}/local/{t.space}/{name}"
        if kind == "dir":
            os.mkdir(path)
        else:
            with open(path, "w") as f:
                f.write("1\n")
        if "xattr" in t.op["name"]:
            os.setxattr(path, "user.a", b"1")
        os.chown(path, uid, gid)
        os.chmod(path, mode)


def create(root, copies, chunk):
    records = []
    for t in copies:
        for name, (kind, uid, gid, mode) in t.entries.items():
            if t.space == "events":
                root.must("events", {"topic": name, "uid": uid, "gid": gid, "perm": f"{mode:o}", "body": "1\n"})
            elif t.space == "cache":
                where = {"space": "cache", "path": name}
                owner = {"uid": uid, "gid": gid, "perm": f"{mode:o}"}
                if kind == "dir":
                    root.must("fs/mkdir", {**where, **owner})
                else:
                    root.must("cache/set", {"key": name, "value": "1\n", "ttl": 3600, **owner})
                if "xattr" in t.op["name"]:
                    root.must("fs/xattr", {**where, "name": "user.a", "body": "1"})
            else:
                record = {"type": kind, "space": t.space, "key": name, "uid": uid, "gid": gid, "mode": f"{mode:04o}"}
                if kind == "file":
                    record.update({"value": "1\n"} if t.space == "keys" else {"size": 2, "chunks_base64": chunk})
                if "xattr" in t.op["name"]:
                    record["xattrs"] = [{"name": "user.a", "value": "1"}]
                records.append(json.dumps(record))
    if records:
        root.must("load", {"space": copies[0].space, "body": "\n".join(records)})
    for t in copies:
        if t.case.before:
            t.revision = root.must(*t.case.before(t)).json().get("revision")


def outcome(t, client, revision):
    """Return "denied", the name of another error, or what the user has learnt."""
    if t.interface in ("socket", "named"):
        r = client.call(t.op, t.request(), revision)
        if t.op["name"].startswith("dump") and r.status == 200 and r.lines[-1]["type"] == "error":
            return "denied"
        if r.status >= 300:
            # A revert does not admit that a hidden change exists.
            is_denied = r.status == 403 or t.op["name"] == "revert"
            return "denied" if is_denied else r.json()["code"].removeprefix("TALLY_")
        return t.case.shows and t.case.shows(r)
    try:
        if t.interface != "ctl":
            result = t.run(f"{WORK}/{t.interface}/{t.space}/")
            return result if t.case.shows else None
        with open(f"{WORK}/shared/{t.op['ctl']}", "w") as f:
            print(json.dumps(t.request()), file=f)
    except PermissionError:
        return "denied"
    except OSError as e:
        return errno.errorcode[e.errno]


def neutral(t, value):
    """Remove the name of the interface from paths."""
    if isinstance(value, set):
        return sorted(name.removeprefix(t.interface) for name in value)
    return value


def attempt_all(trials, interfaces, client, revision):
    Trial.own_session = client.must("lock/open", {"ttl": 300}).json()["session"]
    for t in itertools.chain(*trials):
        if t.interface in interfaces:
            t.outcome = neutral(t, outcome(t, client, revision))


def attempt(trials, revision):
    """Make all attempts, and become the user. Return the number of differences."""
    attempt_all(trials, ["named"], Client(X_Tally_Caller=f"{USER}:1001:2001,2002"), revision)
    os.setgroups(USER_GROUPS[1:])
    os.setresgid(*[USER_GROUPS[0]] * 3)
    os.setresuid(USER, USER, USER)
    attempt_all(trials, set(INTERFACES) - {"named"}, client := Client(), revision)
    verdicts, differences = collections.Counter(), 0
    for copies in trials:
        got = {t.interface: t.outcome for t in copies}
        verdicts["denied" if got["local"] == "denied" else "not denied"] += 1
        if any(value != got["local"] for value in got.values()):
            print(copies[0], "\n   ", got)
            differences += 1
    for op in TABLE.values():
        if op["role"] == "admin":
            route = op["routes"][0].replace("{", "").replace("}", "")
            r = client.send(op["methods"][0], route, {})
            assert r.status == 403, (op["name"], r.status, r.read())
            r.read()
    print(f"seed {SEED}: {len(trials)} trials of {len(CASES)} operations: {dict(verdicts)}")
    assert min(verdicts.values()) > len(trials) / 5
    return differences


def compare_trees(root):
    """Compare the owners and modes of keys and blobs. Return the number of differences."""
    trees = collections.defaultdict(lambda: collections.defaultdict(dict))

    def add(space, name, *attributes):
        interface, number, *_ = name.replace("/", "-").split("-")
        trees[number][interface][space, name.removeprefix(interface)] = attributes

    for e in root.must("dump", {}, "GET").lines:
        if e.get("key", "").startswith(INTERFACES):
            add(e["space"], e["key"], e["uid"], e["gid"], int(e["mode"], 8))
    for space in "keys", "blobs":
        for directory, dirs, files in os.walk(top := f"{WORK}/local/{space}/"):
            for name in dirs + files:
                st = os.lstat(path := os.path.join(directory, name))
                add(space, path.removeprefix(top), st.st_uid, st.st_gid, stat.S_IMODE(st.st_mode))
    different = [(interface, tree.items() ^ copies["local"].items()) for copies in trees.values()
                 for interface, tree in copies.items() if tree != copies["local"]]
    print(*different, sep="\n")
    return len(different)


def main():
    root = Client()
    for space in SPACES:
        os.makedirs(path := f"{WORK}/local/{space}")
        os.chown(path, 0, SOCKET_GROUP)
        os.chmod(path, 0o1775)
    if subprocess.run(["setfattr", "-n", "user.a", path]).returncode:
        for name in [name for name in CASES if "xattr" in name]:
            WITHOUT_FILES.add(name)
            del CASES[name]
    Trial.start = root.must("set", {"key": "first", "value": ""}).json()["revision"]
    Trial.root_session = root.must("lock/open", {"ttl": 300}).json()["session"]
    chunk = base64.b64encode(bytes.fromhex(root.must("blob/chunk", {"body": "1\n"}).json()["hash"])).decode()
    trials = plan()
    for local, *copies in trials:
        create_locally(local)
        create(root, copies, chunk)
    os.mkdir(WORK + "/shared/keys/barrier")  # the mount has then seen all changes
    revision = root.must("fs/stat", {"path": "barrier"}, "GET").json()["revision"]
    if not (pid := os.fork()):
        sys.exit(attempt(trials, revision) > 0)
    sys.exit(bool(os.waitpid(pid, 0)[1]) | (compare_trees(root) > 0))


main()
