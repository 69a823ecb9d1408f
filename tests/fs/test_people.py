# SPDX-License-Identifier: Apache-2.0
"""The ordinary users of an operations host: credentials from its mount, authors, and the holders
of locks. The host is set up as by tallyfs-setup, with a key that only root can read."""
import base64
import contextlib
import itertools
import json
import mmap
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

import pytest

from tallytest import BUILD, DEADLINE_S, SOURCE, Client, Node, files, require, run, wait_for
from tallytest.client import RAW
from tallytest.mount import Mount, install_clients, isolate_host, tls_cluster

pytestmark = pytest.mark.root
ANN, BOB, OUTSIDER, TEAM = "daemon", "games", "nobody", 2000
KEY = Path("/etc/tally/key")
IS_SANITIZED = os.environ.get("enable_sanitizers", "no") != "no"
LIBRARIES = ["python"] if IS_SANITIZED else ["python", "libtally"]  # or Python cannot load it
CLIENTS = ["cli", *LIBRARIES]
LIFETIME_S = 300
numbers = itertools.count(1)


class Host:
    """Root's mount of the nodes, and the settings that lead users to it."""

    def __init__(self, sandbox, programs, nodes):
        self.sandbox, self.programs, self.node = sandbox, programs, nodes[0]
        self.urls = [node.url() for node in nodes]
        self.key_file = KEY.with_name(f"key{next(numbers)}") if KEY.exists() else KEY
        self.replace_key()
        conf = f"TALLY_URL={','.join(self.urls)}\nTALLY_KEY={self.key_file}\n"
        conf += f"TALLY_CA={self.node.ca}\n" * bool(self.node.ca)
        self.conf_dir = "/nonexistent"
        if self.key_file == KEY:
            KEY.with_name("client.conf").write_text(conf)
        else:
            self.conf_dir = sandbox.write("conf/tally/client.conf", conf, 0o644).parent.parent
        self.mount = self.start_mount("mnt")
        run("install", "-d", "-m", "2775", "-g", TEAM, "keys/team", "blobs/team", "cache/team",
            cwd=self.mount)

    def replace_key(self):
        created = self.node.api.post("admin/api/create", {"key_name": "ops"})
        self.sandbox.write("key", created["key"])
        run("install", "-m", "600", self.sandbox.dir / "key", self.key_file)
        self.key_id = created["id"]

    def start_mount(self, name, *options):
        ca = [f"ca={self.node.ca}"] * bool(self.node.ca)
        return Mount(self.sandbox, self.node, name, "allow_other", f"keyfile={self.key_file}", *ca,
                     *options, source=",".join(self.urls)).start()

    def as_user(self, user, *command, **env):
        groups = "--clear-groups" if user == OUTSIDER else f"--groups={TEAM}"
        group = run("id", "-g", user).out.strip()
        env = {"PATH": f"{self.programs}:/usr/bin:/bin", "XDG_CONFIG_HOME": self.conf_dir,
               "PYTHONPATH": self.programs / "python", **env}
        return ["setpriv", "--reuid", user, "--regid", group, groups, "env", "-u", "TALLY_CA",
                *(f"{name}={value}" for name, value in env.items()), *command]

    def shell(self, user, script, status=0, **env):
        return run(*self.as_user(user, "sh", "-ec", f"umask 002; {script}", **env),
                   cwd=self.mount, status=status, timeout=DEADLINE_S)

    def command(self, client, timeout_s=DEADLINE_S):
        """Return a command that does what conf_client.py does with its input."""
        if client in LIBRARIES:
            return [sys.executable, "-S", self.programs / "python/conf_client.py",
                    client if client == "python" else self.programs / "libtally.so.0.0.0",
                    f"timeout_ms={timeout_s * 1000}"]
        put, get = {"cli": (f'tally --timeout {timeout_s} set "$key" "$new"',
                            f'tally --timeout {timeout_s} get "$key"'),
                    "mount": ('printf %s "$new" >"keys/$key"', 'cat "keys/$key"')}[client]
        return ["sh", "-ec", f'cd "{self.mount}"; while IFS== read -r key new; do '
                f'[ -z "$new" ] || {put}; value=$({get}); echo "$value"; done']

    def use(self, user, client, *lines, status=0, wrapper=(), **env):
        return run(*wrapper, *self.as_user(user, *self.command(client), **env), cwd="/",
                   input="".join(f"{line}\n" for line in lines), status=status)

    def spawn(self, user, *command, **env):
        process = self.sandbox.spawn(*self.as_user(user, *command, **env), cwd="/", text=True,
                                     stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=1)
        self.sandbox.callback(process.stdout.close)
        self.sandbox.callback(files.outcome, process.stdin.close)
        return process

    def authors(self, *arguments):
        return [row.split()[3] for row in self.node.tally("history", *arguments).out.splitlines()]

    def credential(self, user):
        return self.shell(user, "cat <>ctl/credential").out.strip()

    def client(self, key, listener="public", node=None, **headers):
        return self.sandbox.enter_context(
            Client((node or self.node).url(listener), key=key, ca=self.node.ca, **headers))


def converse(process, line):
    process.stdin.write(f"{line}\n")
    return process.stdout.readline().strip()


@pytest.fixture(scope="module")
def programs(module_sandbox):
    isolate_host(module_sandbox)
    install_clients(module_sandbox)
    return module_sandbox.dir


@pytest.fixture(scope="module")
def cluster(module_sandbox, programs):
    started = tls_cluster(module_sandbox).keep_leader().start()
    os.chmod(started.ca, 0o644)
    return started


@pytest.fixture(scope="module")
def host(module_sandbox, programs, cluster):
    return Host(module_sandbox, programs, cluster.nodes)


@pytest.fixture
def small_host(sandbox, programs, host):
    """Another host, of a node that a test may stop. It has a private listener too."""
    def start(**env):
        node = Node(sandbox, env=env, config={
            "listen": {"public": f"127.0.0.1:{sandbox.free_port()}", "private": "127.0.0.1:0"},
            "backup": {"group": "games"}}).start()
        return Host(sandbox, programs, [node])

    return start


def fast_clock(sandbox):
    """Return the offsets and the environment of tests/fault/fast_clock.c."""
    path = sandbox.write(f"clock{next(numbers)}", bytes(16), 0o666)
    run("cp", "-n", BUILD / "tests/fault/fast_clock.so", sandbox.dir)
    with open(path, "r+b") as file:
        offsets = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
    return offsets, {"LD_PRELOAD": sandbox.dir / "fast_clock.so", "FAST_CLOCK_FILE": path,
                     "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}


# --- What a user can do

@pytest.mark.parametrize("client", ["mount", *CLIENTS])
def test_each_client_has_the_rights_of_its_user(host, client):
    name = f"team/rights-{client}"
    host.shell(BOB, f"(umask 077; printf secret >keys/{name}.private); printf old >keys/{name}")
    assert host.use(ANN, client, f"{name}=new", f"{name}.own=1").out == "new\n1\n"
    assert host.node.api.get(f"fs/stat?path={name}.own")["uid"] == 1
    assert host.use(BOB, client, f"{name}.private").out == "secret\n"
    for user, line in [(ANN, f"{name}.private"), (ANN, f"top-{client}=1"), (OUTSIDER, f"{name}=1")]:
        assert "denied" in host.use(user, client, line, status=(1, 2, 3, 4, 5)).err


def test_commands_work_without_sudo(host):
    host.shell(ANN, """
        tally status; tally health; tally limits; tally lock list
        head -c 5000000 /dev/urandom >blobs/team/big; tally get /blobs/team/big | cmp - blobs/team/big
        tally set /blobs/team/copy - <blobs/team/big; tally set /cache/team/c 1
        tally lock team/job -- sh -ec 'echo 1 >keys/team/n; tally bump team/n; tally ls team'
        tally diff 1 team | grep -q team/n; tally dump team/ | grep -q team/n""")


def test_two_users_follow_the_guides_in_one_directory(host, sandbox):
    require("curl", "jq", "sqlite3")
    transcript = SOURCE / "tests/guides/transcript.py"
    script = run(sys.executable, transcript, SOURCE / "doc/SCRIPTING.md", "A nightly backup").out
    script += run("sh", SOURCE / "tests/guides/team_tour", host.mount).out
    sandbox.dir.chmod(0o1777)
    for user in ANN, BOB:
        host.shell("root", "find keys/team blobs/team -mindepth 1 -delete")
        host.shell(user, f"set -x; {script}\nrm \"$TMPDIR/out\"", TMPDIR=sandbox.dir)


def test_a_user_undoes_her_mistake_while_another_writes(host, space):
    host.shell(ANN, f"cd {space}/team; mkdir undo; for n in $(seq 12); do echo good >undo/$n; done")
    before = host.node.api.get("/status")["revision"]
    writer = host.spawn(BOB, *host.command("mount"))
    for n, url in zip(range(1, 13), itertools.cycle(host.urls)):
        spoil = [f"echo bad >{space}/team/undo/{n}", f"tally -u {url} set /{space}/team/undo/{n} bad",
                 f"python3 -c 'import tallyfs; tallyfs.Client(\"{url}\").delete(\"/{space}/team/undo/{n}\")'",
                 f"rm {space}/team/undo/{n}"][n % 4]
        host.shell(ANN, spoil)
        assert converse(writer, f"team/beat={n}") == str(n)
    assert set(host.authors("--after", before)) == {f"{ANN}@ops", f"{BOB}@ops"}
    host.shell(ANN, f"tally revert --since {before} --author {ANN}@ops --yes; sync .")
    assert host.shell(BOB, f"cat {space}/team/undo/* keys/team/beat").out == "good\n" * 12 + "12"


MISTAKES = ["rm d/f", "rm -r d", "sed -i s/1/2/ d/f", "echo 2 >d/f; rm d/f", "mv d/sub/g d/f",
            "rm d/f; echo 2 >d/f", "tally rm -r ./d --yes", "tally apply $EMPTY ./d --allow-empty --yes",
            "tally apply $OTHER ./d --yes"]


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_user_undoes_her_mistake_in_a_colleagues_files(host, sandbox, space, mistake):
    sandbox.dir.chmod(0o755)
    other = sandbox.write("other/f", "2", 0o644).parent
    (sandbox.dir / "empty").mkdir()
    top = f"{space}/team/{next(numbers)}"
    show = f"sync .; cd {top}; find d ! -type d -printf '%p %u %g %m\\n' | sort; cat d/f; ls -dl d/sub"
    host.shell(BOB, f"mkdir -p {top}/d/sub; cd {top}; echo 1 | tee d/f d/sub/g; ln -s f d/l; sync .")
    before, revision = host.shell(BOB, show).out, host.node.api.get("/status")["revision"]
    host.shell(ANN, f"cd {top}; {mistake}; sync .", EMPTY=sandbox.dir / "empty", OTHER=other)
    host.shell(ANN, f"tally revert ./{top} --since {revision} --author {ANN}@ops --yes")
    assert host.shell(BOB, show).out.split()[:-4] == before.split()[:-4]


def test_a_colleagues_file_returns_under_its_last_name(host, space):
    top = f"{space}/team/{next(numbers)}"
    host.shell(BOB, f"mkdir {top}; echo 1 >{top}/f; sync .")
    revision = host.node.api.get("/status")["revision"]
    result = host.shell(ANN, f"""cd {top}; sed -i.bak s/1/2/ f; rm f.bak; sync .
        tally revert . --since {revision} --yes || tally revert ./f.bak --yes >&2
        mv f.bak f; stat -c %U:%n *; cat f""")
    assert "under the name" in result.err and result.out == f"{BOB}:f\n1\n"


UNDO = "sync .; tally revert ./d/f --yes"


@pytest.mark.parametrize("steps", [
    [(BOB, "rm d/f")], [(ANN, "echo 2 >d/f"), (BOB, "rm d/f")],
    [(ANN, "mv d/f d/moved"), (BOB, "rm d/moved")],
    # A removal is undone once, and yields no second copy.
    [(ANN, f"rm d/f; {UNDO}"), (BOB, "echo 2 >d/f; rm d/f")],
    [(ANN, f"rm d/f; {UNDO}; mv d/f d/copy")], [(ANN, f"rm d/f; {UNDO}; mv d e; mkdir d")],
    [(ANN, "rm d/f"), (BOB, "echo 2 >d/f; rm d/f")],
    [(ANN, "ln d/f d/copy"), (None, None), (ANN, "rm d/f")],
    # Her own file must not return into a directory that has been closed to her.
    [(ANN, "echo 1 >d/own; rm d/f"), (None, None), (ANN, "rm d/own"), (BOB, "chmod 755 d"),
     (ANN, "rmdir d")]], ids=str)
def test_a_user_brings_back_nothing_that_she_could_not_have_kept(host, steps):
    top = f"keys/team/{next(numbers)}"
    host.shell(BOB, f"mkdir -p {top}/d; echo 1 >{top}/d/f")
    for user, script in [(None, None), *steps]:
        if user:
            host.shell(user, f"cd {top}; {script}; sync .")
        else:
            revision = host.node.api.get("/status")["revision"]
    for selection in f"--since {revision}", f"--since {revision} --author {ANN}", revision + 1:
        path = "" if selection == revision + 1 else f"./{top}"
        host.shell(ANN, f"tally revert {path} {selection} --force --yes", status=None)
        assert not {"f", "own"} & set(host.shell(BOB, f"sync .; ls {top}/d || :").out.split())


@pytest.mark.parametrize("link", [":", "ln f g"])
@pytest.mark.parametrize("mistake", ["rm f; echo hers >f", "mv f moved; echo hers >f",
                                     "mv -f open f", "mv f moved; mv open f"])
def test_open_file_does_not_become_a_colleagues(host, space, mistake, link):
    top = f"{space}/team/{next(numbers)}"
    host.shell(BOB, f"mkdir {top}; cd {top}; (umask 022; echo his >f); echo 1 >open; sync .")
    revision = host.node.api.get("/status")["revision"]
    host.shell(ANN, f"""cd {top}; {mistake}; {link}; exec 3>>f
        tally revert . --since {revision} --yes; echo forged >&3 || :""", status=None)
    result = host.shell(BOB, f"sync .; stat -c %U:%a {top}/f; cat {top}/f").out
    assert result == f"{BOB}:644\nhis\n" or (link != ":" and ":664" in result)


@pytest.mark.parametrize("selection", ["", "--since 1", f"--since 1 --author {ANN}"])
@pytest.mark.parametrize("name", ["a", "m", "z"])
def test_a_revert_does_not_omit_her_own_changes_silently(host, name, selection):
    top = f"keys/team/{next(numbers)}"
    host.shell(BOB, f"mkdir -p {top}; cd {top}; echo 1 | tee f x; (umask 077; echo 1 >{name}); sync .")
    selection = selection.replace("1", str(host.node.api.get("/status")["revision"]))
    host.shell(ANN, f"rm -f {top}/*; rmdir {top}; sync .")
    revert = f"tally revert ./{top} {selection} --yes"
    assert "--skip-conflicts" in host.shell(ANN, revert, status=(1, 2, 3, 4, 5)).err
    assert host.shell(ANN, f"{revert} --skip-conflicts >&2; ls {top}").out == "f\nx\n"


@pytest.mark.parametrize("client", [*CLIENTS, "mount"])
def test_clients_wait_for_a_rate_limit(small_host, client):
    host = small_host()
    host.node.tally("limits", "rate=5")

    def reaches_the_limit():
        result = host.use(ANN, client, *(f"team/rate={n}" for n in range(5)))
        assert result.out.split() == list("01234")
        return "request rate limit reached" in host.node.log()

    wait_for(reaches_the_limit)


def test_blobs_on_a_mount_wait_for_a_rate_limit(small_host):
    host = small_host()
    host.node.tally("limits", "rate=10")

    def reaches_the_limit():
        top = f"blobs/team/{next(numbers)}"
        result = host.shell(ANN, f"mkdir {top}; cd {top}; for n in 1 2 3 4 5; do echo $n >$n; done; cat *")
        assert result.out.split() == list("12345")
        return "request rate limit reached" in host.node.log()

    wait_for(reaches_the_limit)


# --- Authors

@pytest.mark.parametrize("client", CLIENTS)
def test_sudo_records_the_person(host, client):
    name = f"team/sudo-{client}"
    as_root = [(ANN, 1, f"{ANN}@ops/root"), (BOB, 5, f"{BOB}@ops/root"), ("root", 0, "root@ops"),
               ("a/b", 9, "root@ops")]
    for n, (person, uid, _) in enumerate(as_root):
        host.use("root", client, f"{name}/{n}=1", SUDO_USER=person, SUDO_UID=uid)
    assert host.authors("--all", name)[-4:] == [author for _, _, author in as_root]
    for n, author in enumerate([f"{ANN}@ops/root", f"{BOB}@ops"]):
        host.node.tally("revert", name, "--author", author, "--since", "1h-ago", "--yes")
        assert len(host.node.tally("ls", name).out.split()) == 3 - n
    # It grants nothing.
    host.use(OUTSIDER, client, f"{name}/0=1", SUDO_USER=ANN, SUDO_UID=1, status=(1, 2, 3, 4, 5))
    host.use(ANN, client, f"{name}.own=1", SUDO_USER=ANN, SUDO_UID=1)
    assert host.authors(f"{name}.own") == [f"{ANN}@ops"]
    # Nor can a user hide behind another.
    host.use(ANN, client, f"{name}.forged=1", SUDO_USER=BOB, SUDO_UID=5)
    assert host.authors(f"{name}.forged", "--author", f"{ANN}@ops") == [f"{BOB}@ops/{ANN}"]


def test_every_printed_author_selects_its_changes(host, cluster, sandbox):
    keys = [host.node.api.post("admin/api/create", {"key_name": name})["key"]
            for name in ["a@b/c d%", "expiry", "key:x", "twin", "twin", "n1"]]
    users = [None, "7", "7:a@b", "8:expiry", "9:é %41"]
    for n, (node, key, user, person) in enumerate(
            itertools.product(cluster, keys, users, [None, "p@q"])):
        with Client(node.url(), key=key, ca=cluster.ca, X_Tally_Sudo_User=person,
                    X_Tally_User=user and user.encode().decode("latin-1")) as client:
            client.post("set", {"key": f"authors/{n}", "value": "1"})
    for n, node in enumerate(cluster):
        node.api.post("set", {"key": f"authors/local{n}", "value": "1"}, X_Tally_Sudo_User="p@q")

    def rows(**arguments):
        query = "".join(f"&{name}={quote(value)}" for name, value in arguments.items())
        changes = host.node.api.get(f"history?key=authors&all=true&limit=1000{query}")["versions"]
        return {(change["author"], change["path"]) for change in changes}

    every = rows()
    authors = {author for author, _ in every}
    assert len([author for author in authors if "twin" in author]) == 2 * len(users) - 1  # no claim
    for author in authors:
        assert {row for row in every if row[0] == author} <= rows(author=author), author


# --- What a credential cannot do

def vouch(host, key, caller="1:1:2000", target="credential"):
    return host.client(key).get(target, X_Tally_Caller=caller)["credential"]


@pytest.mark.parametrize("header", [
    {"X_Tally_Caller": "0:0"}, {"X_Tally_Modes": "checked"}, {"X_Tally_Key_Holder": "1"},
    {"X_Tally_Owner": "0:0"}, {"X_Tally_User": "0:root"}, {"X_Tally_Reader": "0"}], ids=str)
def test_credential_cannot_name_a_user(host, header):
    client = host.client(host.credential(ANN))
    client.get("limits")
    client.get("limits", fails="EPERM", **header)


def test_credential_cannot_exceed_its_user_on_any_listener(small_host):
    host = small_host()
    host.node.tally("tenant", "create", "other")
    host.node.api.post("set?key=private&perm=0600", {"value": "1"})
    credential = vouch(host, host.node.create_key("--role", "admin"))
    on_socket = host.sandbox.enter_context(host.node.client(key=credential))
    for client in host.client(credential), host.client(credential, "private"), on_socket:
        client.get("get?key=private", fails="EACCES")
        client.post("set?key=team/a&uid=0", {"value": "1"}, fails="EPERM")
        client.post("set?key=team/a&gid=0", {"value": "1"}, fails="EPERM")
        client.post(f"set?key=team/a&gid={TEAM}", {"value": "1"})
        client.get("limits", X_Tally_Tenant="other", fails="EPERM")
        # Nor can it obtain another.
        client.get("credential", fails="EPERM")
        client.post("alias/set", fails="EPERM")
        client.post("admin/api/create", {"key_name": "mine"}, fails="EPERM")
    admin = host.client(host.node.create_key("--role", "admin"), "private")
    admin.get("credential", X_Tally_Caller="1:1", X_Tally_Tenant="other", fails="EPERM")
    admin.get("credential", X_Tally_Caller="0:0", fails="EPERM")
    host.node.api.get("credential", X_Tally_Caller="1:1", fails="EPERM")


@pytest.mark.parametrize("options, caller, refused", [
    (["--role", "readonly"], "1:1:2000", "POST set?key=team/new"),
    (["--prefix", "team/in/"], "1:1:2000", "POST set?key=team/new"),
    (["--prefix", "team/"], "1:1:2000", "GET /stats"),
    (["--owner", "1:1"], "1:1:2000", "POST set?key=team/new"),
    (["--owner", f"1:{TEAM}"], "5:5:2000", "POST set?key=team/new"),
    (["--owner", f"1:{TEAM}"], "5:5:2000", "GET fs/list?path=team")], ids=str)
def test_credential_cannot_exceed_its_key(host, options, caller, refused):
    method, target = refused.split()
    body = {"value": "1"} if method == "POST" else None
    host.client(vouch(host, host.node.create_key(), caller)).call(method, target, body)
    host.node.api.request("DELETE", "delete?key=team/new")
    client = host.client(vouch(host, host.node.create_key(*options), caller))
    client.expect(403, method, target, body)


def test_credential_cannot_use_backups_unless_the_mount_would(small_host):
    host = small_host()
    key, group = host.node.create_key("--backups"), run("id", "-g", BOB).out.strip()
    host.client(vouch(host, key)).get("backups", fails="EPERM")
    host.client(vouch(host, key, f"5:{group}", "credential?read_only=true")).get(
        "backups", fails="EPERM")
    member = host.client(vouch(host, key, f"5:{group}"))
    member.get("backups")
    backup = host.node.tally("backup", "create").out.strip()
    member.expect(403, "GET", f"backups/{backup}/data", has="requires the role")


def test_credential_cannot_be_altered(host):
    head, _, text = host.credential(ANN).partition(f"{host.key_id}_")
    raw = base64.urlsafe_b64decode(text + "==")
    other = host.node.api.post("admin/api/create", {"key_name": "other"})["id"]
    forgeries = [(other, raw), (host.key_id, raw + b",0")]
    for at in range(len(raw)):
        forgeries += [(host.key_id, raw[:at]),
                      (host.key_id, raw[:at] + bytes([raw[at] ^ 1]) + raw[at + 1:])]
    client = host.client(None)
    for key_id, data in forgeries:
        forged = f"{head}{key_id}_{base64.urlsafe_b64encode(data).decode().rstrip('=')}"
        assert client.request("GET", "limits", Authorization=forged).status in (401, 503)


def test_credential_cannot_use_what_belongs_to_others(host):
    ann, bob = (host.client(host.credential(user)) for user in (ANN, BOB))
    mount = host.client(KEY.read_text())
    for owner in bob, mount:
        session = owner.post("lock/open")["session"]
        for verb in "renew", "release":
            ann.post(f"lock/{verb}?session={session}", fails="EPERM")
        owner.post(f"lock/release?session={session}")
    for n, client in enumerate([ann, bob, mount], 1):
        result = client.post("bump?key=team/once&perm=0666", {"value": 1}, Idempotency_Key="same")
        assert int(result["data"]) == n
    key = host.node.create_key("--prefix", "team/")
    ann, bob = (host.client(vouch(host, key, f"{uid}:{TEAM}")) for uid in (1, 5))
    chunk = ann.post("blob/chunk", {"value": "private"})["hash"]
    ann.expect(200, "GET", f"blob/chunk?hash={chunk}")
    assert bob.request("GET", f"blob/chunk?hash={chunk}").status in (403, 404)


def test_user_cannot_stop_the_rollouts_of_others(small_host):
    host = small_host()
    host.shell("root", "mkdir keys/conf; echo 1 >keys/conf/a")
    ann = host.client(host.credential(ANN))
    report = "rollout/report?prefix=conf&host=h&directory=d"
    ann.post(report)
    for option in "limit=1", "canary=true":
        ann.post(f"{report}&{option}", fails="EPERM")
    ann.post(f"{report}&version={1:016x}&good_at=999")
    root = host.client(host.key_file.read_text())
    failing = f"rollout/report?prefix=conf&directory=d&limit=1&candidate={2:016x}"
    root.post(f"{failing}&host=first&state=waiting")
    root.post(f"{failing}&host=first&state=failed&error=e")
    refusal = root.post(f"{failing}&host=new&state=waiting")
    assert refusal["verdict"] == "halted" and "good" not in refusal
    with ann.connect() as pipe:
        for batch in range(330):
            pipe.sendall(b"".join(
                ann.encode("POST", f"rollout/control?verb=pause&prefix=team/{batch}.{n}")
                for n in range(100)))
            responses = b""
            while responses.count(b"}") < 100:
                responses += pipe.recv(1 << 16) or pytest.fail("the node has closed the connection")
            if b"TALLY_ENOLOCK" in responses:
                break
    ann.post(f"{report}2", fails="ENOLOCK")
    root.post(f"{report}&limit=1")
    root.post("rollout/control?verb=pause&prefix=other")


@pytest.mark.parametrize("mode", [700, 711])
def test_no_report_names_a_hidden_entry(small_host, mode):
    """Each feature that records a name gets one, and a user then reads all that needs none."""
    host = small_host()
    host.shell("root", f"""mkdir -m {mode} keys/gone keys/private blobs/private cache/private
        for space in keys blobs cache; do mkdir $space/private/HIDDEN
            echo 1 >$space/private/HIDDEN/a; mv $space/private/HIDDEN/a $space/private/HIDDEN/b
        done""")
    for verb in "exclude", "purge":
        for path in f"private/HIDDEN-{verb}", f"private/HIDDEN/{verb}", f"gone/HIDDEN-{verb}":
            host.node.tally("set", path, "1")
            host.node.tally("history", verb, path, "--yes")
    host.shell("root", "sync .; rm -r keys/gone")
    host.shell("root", "install -m 666 /dev/null keys/linked; ln keys/linked keys/private/HIDDEN")
    host.shell(ANN, "echo 2 >>keys/linked")
    holder = host.spawn("root", "tally", "lock", "private/HIDDEN-lock", "--", "cat")
    assert converse(holder, "locked") == "locked"
    for prefix in "private/HIDDEN", "team":
        host.node.api.post(f"rollout/report?prefix={prefix}&host=h&directory=d")
    wait_for(lambda: 'prefix="team/"' in host.shell(ANN, "cat metrics/prometheus").out, "the report")

    ann = host.client(host.credential(ANN))
    paths = json.loads((SOURCE / "doc/openapi.json").read_text())["paths"]
    routes = [path for path, methods in paths.items()
              if "get" in methods and not re.search("{|watch|subscribe", path)]
    pages = {route: ann.request("GET", route).text for route in routes}
    assert sum("team" in page for page in pages.values()) >= 3
    pages["mount"] = host.shell(ANN, """find . -name watch -prune -o -name ctl -prune -o \
        -type f -readable -print -exec cat {} + 2>&1 || :""").out
    for command in ("revert --since 1", "revert private/ --since 1", "history", "diff 1",
                    "revert --since 1 --skip-conflicts", "revert 1-99 --exact"):
        pages[command] = host.shell(ANN, f"tally {command} 2>&1 || :").out
    assert not [name for name, page in pages.items() if "HIDDEN" in page]


def head(host):
    return host.node.api.get("history/status")["revision"]


def past_reports(host, first, last):
    """Return all that a user obtains about the revisions from first to last."""
    return host.shell(ANN, f"""exec 2>&1; set +e
        for point in $(seq {first} {last}); do
            grep -rs . history/$point/keys/team
            tally get --at $point team/d/f; tally dump --at $point team/; tally diff $point
            tally list --at $point team/d/
        done
        tally history --all --patch --since {first}; tally history status
        tally revert team --since {first} --force --dry-run; :""").out


@pytest.mark.parametrize("reuse", [":", "mkdir -p d; echo new >d/f; chmod 666 d/f"])
@pytest.mark.parametrize("closing", ["chmod 600 d/f", "chmod 700 d", "sed -i s/HIDDEN/x/ d/f; chmod 600 d/f"])
def test_removing_or_renaming_a_private_file_reveals_nothing(small_host, closing, reuse):
    host = small_host()
    for leaving in "rm d/f; chmod 755 d", "mkdir -m 700 e; mv d/f e; chmod 755 d", "rm -r d", "mv d e":
        first = head(host)
        host.shell("root", f"""cd keys/team; mkdir d; echo HIDDEN >d/f; chmod 666 d/f; echo public >p
            {closing}; {leaving}; {reuse}; rm p""")
        reports = past_reports(host, first, head(host))
        assert "public" in reports and "HIDDEN" not in reports, leaving
        for point in range(first, head(host)):
            host.shell(ANN, f"tally revert team/d --since {point} --force --skip-conflicts --yes || :")
            assert "HIDDEN" not in host.shell(ANN, "grep -rs . keys/team || :").out, leaving
        host.shell("root", "rm -rf keys/team/*")
        host.node.tally("history", "purge", "/", "--yes")


@pytest.mark.parametrize("then", [":", "rm -r d", "mv d e; rm -r e"])
def test_a_file_that_becomes_private_is_so_under_its_earlier_names(small_host, then):
    host = small_host()
    for closing in ("mv d/f d/g; chmod 600 d/g", "mv d/f d/g; mv d/g d/h; chmod 600 d/h",
                    "sed -i s/x/y/ d/f; chmod 600 d/f", "mv d c; chmod 600 c/f; mv c d"):
        first = head(host)
        host.shell("root", f"""cd keys/team; mkdir d; echo HIDDEN >d/f; echo public >d/p
            mv d/p d/q; {closing}; {then}""")
        reports = past_reports(host, first, head(host))
        assert "d/p:public" in reports and "HIDDEN" not in reports, closing
        host.shell("root", "rm -rf keys/team/*")
        host.node.tally("history", "purge", "/", "--yes")


def test_a_user_reads_and_reverts_her_own_removed_files(small_host):
    """Even if they were closed to her, and another user's private file has had the path since."""
    host = small_host()
    host.shell(ANN, "mkdir -m 700 keys/team/d; echo mine >keys/team/d/f; echo mine >keys/team/f")
    before = head(host)
    host.shell(ANN, "chmod 0 keys/team/f keys/team/d/f; rm -rf keys/team/f keys/team/d")
    host.shell(BOB, "umask 077; echo his >keys/team/f; rm keys/team/f")
    assert host.shell(ANN, f"cd history/{before}/keys/team; cat f d/f").out == "mine\n" * 2
    host.shell(ANN, f"tally revert team --since {before} --yes")
    assert host.shell(ANN, "cat keys/team/f keys/team/d/f").out == "mine\n" * 2


@pytest.mark.parametrize("verb", ["purge", "exclude"])
@pytest.mark.parametrize("then", [":", "rmdir d", "rmdir d; mkdir d", "mv d e; mkdir d", "chmod 755 d"])
def test_a_gap_is_reported_without_its_private_name(small_host, verb, then):
    host = small_host()
    first = head(host)
    host.shell("root", "cd keys/team; mkdir -m 700 d; echo 1 >d/HIDDEN; rm d/HIDDEN")
    host.node.tally("history", verb, "team/d/HIDDEN", "--yes")
    host.shell("root", f"cd keys/team; {then}")
    host.shell(ANN, "echo 1 >keys/team/ann")
    assert "HIDDEN" not in past_reports(host, first, head(host))
    assert "HIDDEN" in host.node.tally("history", "status").out
    for point in range(first, head(host)):
        right, wrong = (host.shell(ANN, f"tally list --at {point} team/d/{start} 2>&1 || :").out.replace(start, "")
                        for start in ("HID", "XYZ"))
        assert right == wrong
    assert re.search(r"not covered: team/(d/)?\(hidden\)", host.shell(ANN, f"tally revert team --since {first} --yes").out)


@pytest.mark.parametrize("client", ["user", "key"])
def test_own_change_below_a_hidden_name_is_undone_by_its_path(small_host, client):
    host = small_host()
    host.shell("root", f"mkdir -m 711 keys/srv; install -d -o {ANN} keys/srv/shop")
    key = host.sandbox.write("owner.key", host.node.create_key("--owner", ANN))

    def tally(arguments):
        if client == "user":
            return host.shell(ANN, f"tally {arguments} 2>&1 || :").out
        return host.shell("root", f"tally -k {key} {arguments} 2>&1 || :").out

    written = json.loads(tally("--json set srv/shop/a 1"))["revision"]
    for selection in written, f"--since {int(written) - 1}":
        assert "name their path" in tally(f"revert {selection} --yes")
    assert "1 removed" in tally(f"revert {written} srv/shop --yes")


@pytest.mark.parametrize("operation", ["LOCK_EX", "LOCK_UN"])
def test_users_cannot_take_all_locks_of_the_mount(small_host, operation):
    """An unlock in the middle of a range also adds a lock."""
    host = small_host()
    greedy = host.spawn(ANN, sys.executable, "-Sc", f"""if True:
        import errno, fcntl
        held = [open("{host.mount}/keys/team/%d" % n, "w") for n in range(42)]
        for f in held if "{operation}" == "LOCK_UN" else ():
            fcntl.lockf(f, fcntl.LOCK_EX)
        try:
            for n in range(4200):
                fcntl.lockf(held[n % 42], fcntl.{operation}, 1, 2 * n + 1)
        except OSError as e:
            refusal = errno.errorcode[e.errno]
        input()
        print(refusal, flush=True)
        input()
        fcntl.lockf(held[0], fcntl.LOCK_UN)
        fcntl.lockf(held[0], fcntl.LOCK_EX)
        print("locked", flush=True)""")
    assert converse(greedy, "") == "ENOLCK"
    assert "No locks" in host.shell(ANN, "flock -n keys/team/ann true 2>&1 || :").out
    host.shell(BOB, "flock -n keys/team/bob true")
    host.shell("root", "flock -n keys/team/root true")
    assert converse(greedy, "") == "locked"
    host.shell(ANN, "flock -n keys/team/ann true")


def test_credential_cannot_lock_out_the_mount(small_host):
    host = small_host()
    credential = host.credential(ANN)
    for n in range(16):
        client = host.client(credential)
        upload = host.sandbox.enter_context(client.connect())
        upload.sendall(client.encode("PUT", f"blob/set?key=team/{n}", b"x" * 5000, Content_Type=RAW,
                                     Content_Length=9999999))
    wait_for(lambda: host.node.metric('tally_tenant_refusals_total{resource="uploads"}'),
             "an upload to be refused")
    request = client.encode("POST", "lock/open?ttl=300")
    with client.connect() as pipe:
        for _ in range(80):
            pipe.sendall(request * 100)
            responses = b""
            while responses.count(b"}") < 100:
                responses += pipe.recv(1 << 16) or pytest.fail("the node has closed the connection")
    assert b"TALLY_ENOLOCK" in responses
    for _ in range(64):
        with contextlib.suppress(OSError):
            host.sandbox.enter_context(client.connect()).sendall(
                client.encode("POST", "set?key=team/a", bytes(3900000), Content_Length=4000000))
    wait_for(lambda: host.node.metric('tally_tenant_refusals_total{resource="buffer_bytes"}'),
             "a request body to be refused")
    assert host.node.metric('tally_tenant_held{tenant="default",resource="buffer_bytes"}') < 100 << 20
    host.shell("root", """flock keys/team/lock head -c 9000000 /dev/urandom >blobs/team/large
        tally lock team/lock -- true""")


@pytest.mark.parametrize("verb", ["revoke", "disable"])
def test_credential_ends_with_its_key(host, cluster, verb):
    created = host.node.api.post("admin/api/create", {"key_name": "brief"})
    clients = [host.client(vouch(host, created["key"]), node=node) for node in cluster]
    clients[0].send("GET", "watch?prefix=team/")
    stream = clients[0].connection.getresponse()
    for client in clients[1:]:
        client.get("limits")
    host.node.tally("key", verb, created["id"])
    assert b'"ended"' in stream.read()
    for client in clients[1:]:
        client.get("limits", fails="EAUTH")


def test_credential_is_neither_stored_nor_copied(host, cluster):
    before = cluster.leader().api.get("/status")["revision"]
    credential = host.credential(ANN)
    client = host.client(credential)
    client.get("limits")
    client.get("get?key=absent", X_Tally_Caller="0:0", fails="EPERM")
    assert cluster.leader().api.get("/status")["revision"] == before
    run("grep", "-rqF", credential[-40:], *(node.dir for node in cluster),
        host.sandbox.dir / "mnt.fs", status=1)
    copy = host.shell(ANN, "tar -c --ignore-failed-read --exclude=./events .", status=(0, 1)).stdout
    assert b"ctl/cas" in copy and b"tally_user_" not in copy


def test_users_do_not_share_a_page_cache(host):
    script = ("import os, sys; fd = os.open('ctl/credential', os.O_RDWR); assert not os.fstat(fd).st_size;"
              "print(os.read(fd, 4096).decode().strip(), flush=True); sys.stdin.read()")
    readers = [host.spawn(user, "env", "-C", host.mount, "python3", "-c", script) for user in (ANN, BOB)]
    for reader, uid in zip(readers, (1, 5)):
        host.client(reader.stdout.readline().strip()).post(f"set?key=team/by{uid}", {"value": "1"})
        assert host.node.api.get(f"fs/stat?path=team/by{uid}")["uid"] == uid
        reader.stdin.close()
        assert reader.wait() == 0


def in_namespace(script):
    return ["unshare", "-m", "sh", "-ec", f'{script}; exec "$@"', "sh"]


@pytest.mark.parametrize("client", CLIENTS)
def test_read_only_view_gives_a_read_only_credential(host, client):
    host.shell(ANN, "printf 1 >keys/team/viewed")
    wrapper = in_namespace(f"mount -o remount,bind,ro {host.mount}")
    result = host.use(ANN, client, "team/viewed", "team/viewed=2", wrapper=wrapper, status=None)
    assert result.status and result.out == "1\n" and "read-only" in result.err, result


# --- Which mount a client trusts

def other_mounts(host, other, sandbox):
    """Start mounts that could vouch for a user, and that are not the host's."""
    planted = f"{host.mount}/keys/planted"
    run("install", "-D", "-m", "666", sandbox.write("bob", host.credential(BOB)),
        f"{planted}/ctl/credential")
    own_key = sandbox.write("own.key", host.node.create_key(), 0o644)
    source, ca = ",".join(host.urls), f"ca={host.node.ca}"
    mounts = [Mount(sandbox, host.node, name, "allow_other", ca, *options, source=source).start()
              for name, *options in [("subdir", f"keyfile={KEY}", "subdir=keys/planted"),
                                     ("other-key", f"keyfile={own_key}")]]
    mounts.append(Mount(sandbox, other.node, "other-cluster", "allow_other", f"keyfile={KEY}",
                        source=other.urls[0]).start())
    # A user's own mount, which claims the host's key file by means of a capability.
    shutil.copy(host.programs / "tallyfs", sandbox.dir)
    mounts.append(Mount(sandbox, host.node, "users", ca, f"keyfile={KEY}", source=source, wrapper=[
        *map(str, host.as_user(ANN))][:6] + ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]))
    os.chown(mounts[-1], 1, 1)
    mounts[-1].start()
    return f"mkdir -p {sandbox.dir}/bound; mount --bind {planted} {sandbox.dir}/bound"


def test_only_roots_mount_of_the_configured_cluster_vouches(host, small_host, sandbox):
    bind = other_mounts(host, small_host(), sandbox)
    for client in CLIENTS:
        result = host.use(ANN, client, "team/trusted=1", status=(1, 2, 3, 4, 5),
                          wrapper=in_namespace(f"{bind}; umount -l {host.mount}"))
        assert "no access to a mount of root" in result.err, result
        host.use(ANN, client, "team/trusted=1", wrapper=in_namespace(bind))
    assert set(host.authors("team/trusted")) == {f"{ANN}@ops"}


# --- Renewal

def test_watch_and_locked_job_outlive_their_credentials(small_host, sandbox):
    offsets, clock = fast_clock(sandbox)
    host = small_host(**clock)
    expired = host.client(host.credential(ANN))
    job = host.spawn(ANN, "tally", "lock", "--lease", "30", "team/job", "--", *host.command("cli"))
    after = host.node.api.get("/status")["revision"]
    watchers = [host.spawn(ANN, "tally", "watch", "--from", after, "team/n"),
                host.spawn(ANN, "python3", "-uc", "import tallyfs\n"
                           f"for change in tallyfs.Client().watch('team/n', after={after}): print(change)")]
    clients = [host.spawn(ANN, *host.command(client)) for client in LIBRARIES]

    def restart():
        host.node.stop()
        host.node.start()

    def expire():
        offsets[1] += LIFETIME_S + 1

    for n, event in enumerate([lambda: None, expire, expire, restart]):
        event()
        assert converse(job, f"team/n{n}=1") == "1"
        for watcher in watchers:
            assert f"team/n{n}" in watcher.stdout.readline()
        for client in clients:
            assert converse(client, f"team/other={n}") == str(n)
        if event is expire:
            expired.get("limits", fails="EAUTH")
    job.stdin.close()
    assert job.wait() == 0


def test_stream_ends_with_its_credential(small_host, sandbox):
    offsets, clock = fast_clock(sandbox)
    host = small_host(**clock)
    client = host.client(host.credential(ANN))
    client.send("GET", "watch?prefix=team/")
    stream = client.connection.getresponse()
    offsets[1] += LIFETIME_S + 1
    host.shell(ANN, "echo 1 >keys/team/late")
    assert b"late" not in stream.read()


def test_clients_follow_a_new_secret_and_a_new_key(host, cluster):
    clients = [host.spawn(ANN, *host.command(client)) for client in LIBRARIES]
    earlier = host.credential(ANN)

    def replace_key():
        old = host.key_id
        host.replace_key()
        host.node.tally("key", "revoke", old)

    def rotate():
        host.node.tally("rotate-secret")
        for node in cluster:
            wait_for(lambda node=node: host.client(earlier, node=node).request(
                "GET", "limits").status == 401, "the previous secret to be retired")

    for n, event in enumerate([lambda: None, rotate, replace_key]):
        event()
        for client in clients:
            assert converse(client, f"team/followed={n}") == str(n)


@pytest.mark.parametrize("client", LIBRARIES)
def test_hung_mount_delays_no_request(small_host, sandbox, client):
    host = small_host()
    offsets, clock = fast_clock(sandbox)
    process = host.spawn(ANN, *host.command(client, timeout_s=2), **clock)
    assert converse(process, "team/hung=1") == "1"
    with host.mount.paused():
        offsets[0] += LIFETIME_S // 2
        assert converse(process, "team/hung=2") == "2"
        offsets[0] += LIFETIME_S
        assert converse(process, "team/hung=3") == ""
    assert process.wait() == 1


# --- The holders of locks

@pytest.mark.parametrize("client, command", [
    ("cli", "sh"), ("flock", "flock"), ("fcntl", "python3"), ("python", "conf_client.py"),
    *[("libtally", "python3")] * (not IS_SANITIZED)])
def test_stuck_lock_names_its_holder(host, sandbox, client, command):
    name, wait = f"team/stuck {client}-lock", ["/bin/sh", "-c", "echo; read -r secret || :"]
    holder = host.spawn(ANN, *{
        "cli": ["tally", "lock", name, "--", *wait],
        "flock": ["flock", f"{host.mount}/keys/{name}", *wait],
        "fcntl": ["python3", "-c", "import fcntl, sys; f = open(sys.argv[1], 'w');"
                  "fcntl.lockf(f, fcntl.LOCK_EX); print(flush=True); sys.stdin.read()",
                  f"{host.mount}/keys/{name}"]}.get(client) or host.command(client),
        SUDO_USER=BOB)
    if client in LIBRARIES:
        holder.stdin.write(f"{name}\n")
    holder.stdout.readline()
    listed = wait_for(lambda: [lock for lock in json.loads(host.shell(BOB, "cat locks.json").out)["locks"]
                               if lock["key"] == name and lock["age"]], "the lock to age")[0]
    assert listed["holder"].startswith(f"{os.uname().nodename}:")
    assert listed["key_id"] == host.key_id
    assert listed["user"] == ANN and listed["command"].startswith(command)
    row = host.shell(BOB, f"tally lock list '{name}'").out.splitlines()[1]
    assert re.search(rf" {re.escape(listed['holder'])} +{ANN} +{listed['command']} +[-\d]+ +\d+s ", row)
    assert "secret" not in row + str(listed)
    # What the listing prints selects that lock.
    printed = row.split(None, 8)[8]
    shown = host.node.tally("lock", "release", printed, listed["session"], status=2).out
    assert f"user {ANN}, command {listed['command']}" in shown
    holder.stdin.close()
    assert holder.wait() == 0
