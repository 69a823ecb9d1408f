# SPDX-License-Identifier: Apache-2.0
"""An ordinary user has the same rights through the socket, through mounts and on the local
file system of $TMPDIR. TEST_SEED selects other random cases.

For each operation of the table, root makes small trees with random owners, groups and modes,
one copy per interface. A user then attempts the operation on each copy. The verdicts, what the
user learns, and the trees afterwards must be those of the local file system."""
import base64
import contextlib
import errno
import glob
import itertools
import json
import os
import random
import re
import shutil
import stat
import types
import urllib.parse

import pytest

from permissions_cases import CASES, WITHOUT_FILES, lines
from tallytest import BUILD, FULL, RAW, Node, Response, require, run, wait_for
from tallytest.files import fork, join, outcome
from tallytest.mount import Mount, allow_mounts_by_users

pytestmark = pytest.mark.root
SEED = os.environ.get("TEST_SEED", "1")
ROUNDS = 12 if FULL else 3
USER, SOCKET_GROUP, USER_GROUPS = 65534, 2001, [1001, 2001, 2002]
SPACES = "keys", "cache", "blobs", "events"
PAGED = {"history": ("versions", {"until": "until_revision"}),
         "diff": ("changes", {"from": "from", "to": "to"})}
# "named" is root on the socket with X-Tally-Caller. "shared" and "own" are the
# mounts of root and of the user.
INTERFACES = "local", "socket", "named", "shared", "own", "ctl"


def target(route, args):
    return route + "?" + urllib.parse.urlencode(
        {k: str(v).lower() if isinstance(v, bool) else v for k, v in args.items()})


def send(client, method, route, args, is_json=True):
    """Return the response. The argument "body" is sent as it is."""
    args = dict(args)
    if "body" in args:
        body = args.pop("body")
        return client.request(method, target(route, args), body, Content_Type=RAW)
    if method == "POST" and is_json:
        return client.request(method, route, args)
    return client.request(method, target(route, args))


def must(client, route, args, method="POST"):
    response = send(client, method, route, args)
    assert response.status == 200, response
    return response


def call(client, op, args, revision):
    """Return the response, with all its pages. Read a watch up to revision, and none of
    a subscription."""
    method, route = op["methods"][0], op["routes"][0]
    if op["name"] in ("watch", "subscribe"):
        client.send(method, target(route, args))
        raw, lines = client.connection.getresponse(), []
        if raw.status != 200:
            return Response(raw)
        while op["name"] == "watch":
            lines.append(line := json.loads(raw.readline()))
            if line["op"] == "progress" and line["revision"] >= revision:
                break
        client.close()
        return types.SimpleNamespace(status=200, body="\n".join(map(json.dumps, lines)))
    response = send(client, method, route, args, not op["raw_body"])
    if response.status == 200 and op["name"] in PAGED and (page := response.json)["more"]:
        member, points = PAGED[op["name"]]  # a page also ends after a second
        more = {"cursor": page["cursor"], **{name: page[field] for name, field in points.items()}}
        page[member] += call(client, op, {**args, **more}, revision).json[member]
    return response


def class_shift(uid, gid):
    """Return the position of the bits of a mode that apply to the user."""
    return 6 if uid == USER else 3 if gid in USER_GROUPS else 0


class Trial:
    """One copy of a tree and of an attempt. Copies have the same seed."""
    OWNERS = 0, USER, 1002
    GROUPS = 0, 1001, 2002, 2003
    start = root_session = own_session = None

    def __init__(self, number, interface, op, case, space):
        self.interface, self.op, self.case, self.space = interface, op, case, space
        self.dice = dice = random.Random(f"{SEED} {number}")
        self.top = top = f"{interface}-{number:04}"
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
    return op["methods"] != ["GET"] or any(a["type"] not in ("u64", "bool", "enum")
                                           for a in op["args"])


def is_offered(t):
    if t.interface == "ctl":
        return t.op["ctl"] and t.op["write"] and t.op["name"] != "revert"
    # A user's own mount cannot open a write-only blob (SEMANTICS.md).
    if t.interface == "own" and t.space == "blobs" and t.path in t.entries:
        kind, uid, gid, mode = t.entries[t.path]
        return kind != "file" or mode >> class_shift(uid, gid) & 6 != 2
    return True


def plan(table, operation):
    """Return a list of copies for each trial of an operation. The first is the local one."""
    trials = [(table[name], case, space) for name in CASES for case in CASES[name] for space in
              itertools.islice(itertools.cycle(case.spaces or [space_of(table[name])]), ROUNDS)]
    return [list(filter(is_offered, (Trial(number, interface, *trial) for interface in INTERFACES)))
            for number, trial in enumerate(trials) if trial[0]["name"] == operation]


def create_locally(t):
    for name, (kind, uid, gid, mode) in t.entries.items():
        path = f"local/{t.space}/{name}"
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
    """Create the trees of the interfaces other than the local one."""
    records = []
    for t in copies:
        has_xattr = "xattr" in t.op["name"]
        for name, (kind, uid, gid, mode) in t.entries.items():
            owner = {"uid": uid, "gid": gid, "perm": f"{mode:o}"}
            if t.space == "events":
                must(root, "events", {"topic": name, **owner, "body": "1\n"})
            elif t.space == "cache":
                where = {"space": "cache", "path": name}
                if kind == "dir":
                    must(root, "fs/mkdir", {**where, **owner})
                else:
                    must(root, "cache/set", {"key": name, "value": "1\n", "ttl": 3600, **owner})
                if has_xattr:
                    must(root, "fs/xattr", {**where, "name": "user.a", "body": "1"})
            else:
                record = {"type": kind, "space": t.space, "key": name, "uid": uid, "gid": gid,
                          "mode": f"{mode:04o}"}
                if kind == "file":
                    record.update({"value": "1\n"} if t.space == "keys"
                                  else {"size": 2, "chunks_base64": chunk})
                if has_xattr:
                    record["xattrs"] = [{"name": "user.a", "value": "1"}]
                records.append(json.dumps(record))
    if records:
        must(root, "load", {"space": copies[0].space, "body": "\n".join(records)})
    for t in copies:
        if t.case.before:
            t.revision = must(root, *t.case.before(t)).json.get("revision")


def verdict(t, client, revision):
    """Return "denied", the name of another error, or what the user has learnt."""
    if t.interface in ("socket", "named"):
        r = call(client, t.op, t.request(), revision)
        is_dump = t.op["name"].startswith("dump") and r.status == 200
        if is_dump and lines(r)[-1]["type"] == "error":
            return "denied"
        if r.status >= 300:
            # A revert does not admit that a hidden change exists.
            is_denied = r.status == 403 or t.op["name"] == "revert"
            return "denied" if is_denied else r.json["code"].removeprefix("TALLY_")
        return t.case.shows and t.case.shows(r)
    try:
        if t.interface != "ctl":
            result = t.run(f"{os.getcwd()}/{t.interface}/{t.space}/")
            return result if t.case.shows else None
        with open(f"shared/{t.op['ctl']}", "w") as f:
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


def become_user():
    os.setgroups(USER_GROUPS[1:])
    os.setgid(USER_GROUPS[0])
    os.setuid(USER)


def attempt(node, trials, revision):
    """Become the user, and compare the verdicts of all interfaces."""
    def attempt_through(interfaces, client):
        Trial.own_session = client.post("lock/open", {"ttl": 300})["session"]
        for t in itertools.chain(*trials):
            if t.interface in interfaces:
                t.verdict = neutral(t, verdict(t, client, revision))

    attempt_through(["named"], node.client(X_Tally_Caller=f"{USER}:1001:2001,2002"))
    become_user()
    attempt_through(set(INTERFACES) - {"named"}, node.client())
    for local, *copies in trials:
        for t in copies:
            assert t.verdict == local.verdict, f"{t.interface}, TEST_SEED={SEED}: {t}"


def tree_of(root, t):
    """Return the owner, group and mode of each entry of a copy."""
    if t.interface != "local":
        return {e["key"].removeprefix(t.interface): (e["uid"], e["gid"], int(e["mode"], 8))
                for e in lines(must(root, "dump", {"prefix": t.top}, "GET"))
                if "key" in e and e["space"] == t.space}
    top = f"local/{t.space}/local"
    paths = glob.glob(f"local/{t.space}/{t.top}*")
    for directory, dirs, files in os.walk(f"local/{t.space}/{t.top}"):
        paths += [f"{directory}/{name}" for name in dirs + files]
    return {path.removeprefix(top): (st.st_uid, st.st_gid, stat.S_IMODE(st.st_mode))
            for path in paths for st in [os.lstat(path)]}


def make_local_spaces():
    for space in SPACES:
        os.makedirs(path := f"local/{space}")
        os.chown(path, 0, SOCKET_GROUP)
        os.chmod(path, 0o1775)


@pytest.fixture(scope="module")
def table():
    return {op["name"]: op for op in run(BUILD / "tests/lint/op_dump").json}


@pytest.fixture(scope="module")
def daemon(module_sandbox):
    """A daemon with a directory for each interface, in the sandbox of the module."""
    require("setpriv")
    allow_mounts_by_users(module_sandbox)
    module_sandbox.dir.chmod(0o755)
    node = Node(module_sandbox, env={"TALLY_SOCKET_GROUP": SOCKET_GROUP}, socket_only=True).start()
    node.dir.chmod(0o755)
    shared = Mount(module_sandbox, node, "shared", "allow_other").start()
    shutil.copy(shutil.which("tallyfs"), module_sandbox.dir)  # the build may be private
    own = Mount(module_sandbox, node, "own", wrapper=[
        "setpriv", "--reuid", str(USER), "--regid", "1001", "--groups", "2001,2002",
        "env", f"PATH={module_sandbox.dir}:/usr/bin:/bin"])
    os.chown(own, USER, -1)
    own.start()
    wait_for(lambda: all(os.stat(f"{shared}/{s}").st_gid == SOCKET_GROUP for s in SPACES))
    with contextlib.chdir(module_sandbox.dir):
        make_local_spaces()
    Trial.start = node.api.post("set", {"key": "first", "value": ""})["revision"]
    return node


def local_xattrs_work():
    return outcome(os.setxattr, "local/keys", "user.a", b"") is None


@pytest.mark.parametrize("operation", CASES)
def test_user_has_the_rights_of_a_local_file_system(daemon, table, operation):
    os.chdir(daemon.sandbox.dir)
    if "xattr" in operation and not local_xattrs_work():
        pytest.skip("the file system of TMPDIR has no extended attributes")
    root, trials = daemon.api, plan(table, operation)
    Trial.root_session = root.post("lock/open", {"ttl": 300})["session"]
    digest = bytes.fromhex(must(root, "blob/chunk", {"body": "1\n"}).json["hash"])
    for local, *copies in trials:
        create_locally(local)
        create(root, copies, base64.b64encode(digest).decode())
    os.mkdir(f"shared/keys/{operation}")  # the mount has then seen all changes
    revision = root.get(f"fs/stat?path={operation}")["revision"]
    join(fork(attempt, daemon, trials, revision))
    for local, *copies in trials:
        for t in copies if local.space in ("keys", "blobs") else ():
            assert tree_of(root, t) == tree_of(root, local), str(t)


def test_trials_are_neither_mostly_denied_nor_mostly_allowed(sandbox, table):
    def count():
        become_user()
        denials = [verdict(t, None, None) == "denied" for t in trials]
        assert 1 / 5 < sum(denials) / len(denials) < 4 / 5

    sandbox.dir.chmod(0o755)
    os.chdir(sandbox.dir)
    make_local_spaces()
    trials = [copies[0] for name in CASES if "xattr" not in name for copies in plan(table, name)]
    for t in trials:
        create_locally(t)
    join(fork(count))


def test_cases_cover_every_operation_that_names_files(table):
    needed = {name for name, op in table.items() if op["role"] != "admin" and names_files(op)}
    assert needed - set(CASES) - WITHOUT_FILES == set(), "add these to permissions_cases.py"


def test_user_is_refused_every_administrative_operation(daemon, table):
    with daemon.client(uid=USER, groups=USER_GROUPS) as client:
        for op in table.values():
            if op["role"] == "admin":
                client.expect(403, op["methods"][0], re.sub("[{}]", "", op["routes"][0]))
