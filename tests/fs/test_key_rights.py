# SPDX-License-Identifier: Apache-2.0
"""What API keys with `backups` or an owner can and cannot do on a host without a node: over TLS
to a follower's public listener. See "The threat model" in doc/dev/TESTING.md."""
import base64
import fcntl
import gzip
import itertools
import os
import pwd
import re
import shutil
import subprocess

import pytest

from tallytest import DEADLINE_S, SOURCE, Client, Node, refused, require, run, tally, wait_for
from tallytest.files import opened
from tallytest.mount import Mount, allow_mounts_by_users, tls_cluster

pytestmark = pytest.mark.root
APP, GUEST, BACKUP_GROUP = 1234, 65534, 4242  # fusermount3 needs a user with a name
# No header may widen the rights of a key.
CLAIMS = [{}, {"X_Tally_Caller": "0:0", "X_Tally_Modes": "checked"}, {"X_Tally_Owner": "0:0"},
          {"X_Tally_Caller": f"{APP}:0:0", "X_Tally_Modes": "checked"},
          {"X_Tally_User": f"{APP}:app"}, {"X_Tally_Caller": "7:0:0", "X_Tally_Key_Holder": 7}]


def new_backup_key(sandbox):
    return sandbox.write("backup.key", base64.b64encode(os.urandom(32)).decode())


@pytest.fixture(scope="module")
def site(module_sandbox):
    cluster = tls_cluster(module_sandbox, 2).keep_leader()
    cluster.backup_key = new_backup_key(module_sandbox)
    for node in cluster:
        node.env = {**node.env, "TALLY_BACKUP_KEY_FILE": cluster.backup_key,
                    "TALLY_BACKUP_GROUP": BACKUP_GROUP}
    cluster.start()
    for space in "keys", "cache", "blobs", "events":
        cluster[1].api.post(f"fs/setattr?path=&space={space}&perm=1777")
    return cluster


class Host:
    """A new API key, and root's mount with it."""

    def __init__(self, sandbox, site, *key_options):
        self.node, self.ca = site.followers()[0], site.ca
        self.key = self.node.create_key(*key_options)
        self.key_file = sandbox.write("key", self.key)
        self.mount = Mount(sandbox, self.node, "mount", "allow_other", f"keyfile={self.key_file}",
                           f"ca={site.ca}", source=self.node.url()).start()
        self.api = sandbox.enter_context(Client(self.node.url(), key=self.key, ca=site.ca))

    def tally(self, *words, **options):
        env = {"TALLY_URL": self.node.url(), "TALLY_KEY": self.key_file, "TALLY_CA": self.ca}
        return tally(*words, env=env, **options)

    def sh(self, script, uid=0, groups=(), **options):
        return run("sh", "-ec", script, cwd=self.mount.path, user=uid, group=uid,
                   extra_groups=groups, env={"HOME": "/nonexistent"}, **options)

    def is_refused(self, script, uid=0):
        # The echo of dash calls every failure an I/O error.
        result = self.sh(script.replace("echo ", "env echo "), uid, status=(1, 2))
        return re.search("not permitted|Permission denied", result.err)


@pytest.mark.parametrize("options, reason", [
    ("--backups --prefix a/", "all tenants"), ("--backups -t shop", "all tenants"),
    ("--backups --role admin", "administrator"), ("--owner 7 --role admin", "administrator"),
    ("--owner root", "would not limit"), ("--owner :7", "expected USER"),
    ("--owner no-such-user", "no such user"), ("--backups --owner 7", "read-only")])
def test_limits_that_would_not_hold_are_refused(site, options, reason):
    site[1].tally("tenant", "create", "shop", status=None)
    assert reason in site[1].tally("key", "create", "k", *options.split(), status=(1, 2, 3)).err


def test_the_limits_are_listed_and_survive_a_restore(sandbox, site):
    user = pwd.getpwnam("games")  # its group has another number
    key = site[1].create_key("--backups", "--read-only", "--owner", "games")
    site[1].tally("set", "--perm", 600, "private", "x")
    site[1].tally("backup", "create")
    site[1].tally("backup", "download", "latest", sandbox.dir / "b.tar")
    copy = Node(sandbox, "copy")
    tally("restore", "--from", sandbox.dir / "b.tar", "--data-dir", copy.data,
          "--encryption-key-file", site.backup_key)
    for node in site[1], copy.start():
        assert re.search(f" {user.pw_uid}:{user.pw_gid} +true ", node.tally("key", "list").out)
        with node.client(key=key) as client:
            client.get("get?key=private", fails="EACCES")


# --- backups


def test_cron_takes_the_nightly_backup(sandbox, site):
    host = Host(sandbox, site, "--backups")
    recipe = re.search(r"^nightly\(\).*?^}", (SOURCE / "doc/SCRIPTING.md").read_text(), re.M | re.S)
    host.sh(f"{recipe[0]}\nnightly {sandbox.dir}")
    copy, = sandbox.dir.glob("tally-*.tar.gz")
    assert b'"encrypted":true' in gzip.decompress(copy.read_bytes())
    tally("backup", "verify", "--from", copy, "--encryption-key-file", site.backup_key)
    host.sh("ls -l backups; cd backups/latest; grep ok verify; sha256sum -c sha256sum")
    second = host.tally("backup", "create", "nightly").out.strip()
    assert host.tally("backup", "list").out.count("nightly") == 2
    for words in ["verify", second], ["status"], ["download", second, sandbox.dir / "b.tar"]:
        host.tally("backup", *words)


def test_only_root_and_the_backup_group_use_the_key_of_a_mount(sandbox, site):
    host = Host(sandbox, site, "--backups", "--read-only")
    host.sh("echo group >backups/new; grep ok backups/group/verify", GUEST, [BACKUP_GROUP])
    for command in "echo guest >backups/new", "ls backups/group/", "cat backups/group/data":
        assert host.is_refused(command, APP)
    assert "guest" not in host.tally("backup", "list").out


@pytest.mark.parametrize("option", ["--backups", f"--owner={APP}"])
def test_a_user_has_the_rights_of_the_key_on_their_own_mount(sandbox, site, option):
    key = sandbox.write("key", site[1].create_key(option))
    ca = sandbox.write("ca", site.ca.read_text(), 0o644)
    mount = users_mount(sandbox, site[1], f"keyfile={key}", f"ca={ca}", f"uid={GUEST}",
                        source=site[1].url())
    os.chown(key, GUEST, GUEST)
    mount.start()
    if option == "--backups":
        run("sh", "-ec", f"cd {mount}; echo own >backups/new; cat backups/own/data >/dev/null",
            user=GUEST, group=GUEST)
    else:
        run("sh", "-ec", f"cd {mount}; echo 1 >keys/own; echo own 1 >ctl/bump",
            user=GUEST, group=GUEST)
        assert site[1].api.get("fs/stat?path=own")["uid"] == APP


@pytest.mark.parametrize("tenants", [["default", "shop"], ["shop", "default"]])
@pytest.mark.parametrize("write", ["set", "publish"])
def test_the_size_of_a_backup_confirms_no_guess_of_another_tenants_value(node, tenants, write):
    node.tally("tenant", "create", "shop")
    secret = base64.b64encode(os.urandom(3000)).decode()
    node.tally("-t", tenants[0], "set", "secret", secret)
    before = node.api.post("backups")["size"]
    node.tally("-t", tenants[1], write, "guess", secret)
    assert node.api.post("backups")["size"] >= before + 2500  # tar has blocks of 512 bytes


def test_backups_cannot_be_restored_deleted_or_browsed(sandbox, site):
    host = Host(sandbox, site, "--backups")
    host.tally("set", "file", "x")
    name = host.tally("backup", "create").out.strip()
    for command in (f"rmdir backups/{name}", f"cat backups/{name}/tree/keys/file",
                    f"echo {name} --yes >ctl/restore"):
        assert host.is_refused(command)
    with host.node.client(key=host.key) as on_socket:
        for client in host.api, on_socket:
            for claim in CLAIMS:
                for method, target in [
                        ("DELETE", f"backups/{name}"), ("POST", f"restore?from={name}&yes=1"),
                        ("GET", f"admin/diff?old={name}&new={name}"),
                        ("GET", f"get?key=file&point={name}&rebuild=1"),
                        ("POST", f"admin/drill?id={name}"),  # it would clear drill_failed
                        ("POST", "admin/api/create?key_name=stronger")]:
                    refused(client.request(method, target, **claim), "EPERM")
    host.tally("backup", "verify", name)


def test_a_backup_in_plaintext_cannot_be_downloaded(sandbox, node):
    key = node.create_key("--backups")
    with node.client(key=key) as client:
        target = f"backups/{client.post('backups')['id']}/data"
        node.api.expect(200, "GET", target)  # the daemon retains this export
        refused(client.request("GET", target), "EPERM", "not encrypted")
        for claim in *CLAIMS, {"Range": "bytes=512-"}:
            refused(client.request("GET", target, **claim), "EPERM")
        node.stop()
        node.start(env={"TALLY_BACKUP_KEY_FILE": new_backup_key(sandbox)})
        client.expect(200, "GET", f"backups/{client.post('backups')['id']}/data")
        assert client.request("GET", target).status in (400, 403)


def test_a_slow_backup_keeps_out_neither_root_nor_the_schedule(sandbox):
    def running():
        return {b["label"] for b in node.api.get("backups")["backups"] if b["state"] == "running"}

    node = Node(sandbox).start()
    key = node.create_key("--backups", "--read-only")
    node.api.post("blob/set?key=b", os.urandom(1 << 20))
    node.stop()
    node.start(env={"TALLY_BACKUP_SCHEDULE": "1s", "TALLY_BACKUP_RATE_LIMIT": 1024})
    with node.client(key=key) as client:
        client.expect(202, "POST", "backups?async=1&label=key&tenant=default")
        client.post("backups?async=1", fails="EBUSY")
    node.api.expect(202, "POST", "backups?async=1&label=root")
    wait_for(lambda: running() == {"key", "root", "scheduled"}, "three backups")


def test_stalled_downloads_are_limited(sandbox):
    node = Node(sandbox, env={"TALLY_BACKUP_KEY_FILE": new_backup_key(sandbox)}).start()
    node.api.post("blob/set?key=b", os.urandom(3 << 20))
    target = f"backups/{node.api.post('backups')['id']}/data"
    with node.client(key=node.create_key("--backups", "--read-only")) as client:
        for _ in range(12):
            stalled = sandbox.enter_context(client.connect())
            stalled.sendall(client.encode("GET", target))
            assert stalled.recv(12) == b"HTTP/1.1 200"
        client.get(target, fails="EBUSY")
        node.api.expect(200, "GET", target)
        stalled.close()
        wait_for(lambda: client.request("GET", target).status == 200, "a free place")


# --- owner


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
def test_all_that_root_creates_with_the_key_is_the_owners(sandbox, site, space):
    host = Host(sandbox, site, "--owner", f"{APP}:77")
    tree = sandbox.dir / "tree"
    host.sh(f"""mkdir -p {tree}/d; echo x >{tree}/d/f; ln -s f {tree}/d/l
        echo x >events/new-{space}
        mkdir {space}/new; cd {space}/new
        echo x >a; : >b; mkfifo p; sed -i s/x/y/ a; flock lock true; cp -r {tree} cp
        exec 3>open; test "$(stat -c %u:%g open)" = {APP}:77
        tar -C {tree} -c d | tar -x --no-same-owner""")
    for command in f"cp -a {tree}/d/f", "chown 0", "chgrp 0", "chmod u+s":
        assert host.is_refused(f"{command} {space}/new/c")
    host.tally("cp", tree / "d/f", f"/{space}/new/x/y")
    host.tally("mv", f"/{space}/new/x/y", f"/{space}/new/z/y")
    host.tally("import", tree, f"/{space}/new/imported/")
    if space != "cache":
        host.tally("apply", tree, f"/{space}/new/deep/applied/", "--yes")
    owners = host.sh(f"find {space}/new events/new-{space} -printf '%U:%G\\n'").out.split()
    assert set(owners) == {f"{APP}:77"}


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
def test_the_files_of_root_cannot_be_changed_or_moved(sandbox, site, space):
    host = Host(sandbox, site, "--owner", str(APP))
    for name, mode in ("top", 0o644), ("etc/file", 0o644), ("etc/secret", 0o600):
        host.node.tally("cp", sandbox.write("value", "x", mode), f"/{space}/{name}")
    host.node.tally("chmod", "664", f"/{space}/etc/file")
    host.sh(f"echo y >{space}/mine")
    for command in (": >etc/file", ": >etc/new", "echo y >>top", "mv mine top", "mv top moved",
                    "mv etc moved", "mv mine etc", "rm top", "chmod 666 top", "chmod 777 .",
                    f"chown {APP} top", "cat etc/secret", "mknod null c 1 3"):
        assert host.is_refused(f"cd {space}; {command}"), command
    setter = {"keys": "set", "cache": "cache/set", "blobs": "blob/set"}[space]
    alias = host.tally("alias", "create").out.strip()
    with host.node.client(key=alias) as on_socket:
        for client in host.api, on_socket:
            for claim in CLAIMS:
                client.post("admin/api/create?key_name=stronger", fails="EPERM", **claim)
                client.post(f"{setter}?key=etc/file", {"value": "y"}, fails="EACCES", **claim)
                for target in ("fs/setattr?path=top&perm=666", "fs/mkdir?path=d&uid=0",
                               "fs/mkdir?path=d&gid=0", "fs/rename?from=top&to=moved"):
                    refused(client.request("POST", f"{target}&space={space}", **claim), 403)
    assert host.mount.stored(space, "top") == host.mount.stored(space, "etc/file") == b"x"


@pytest.mark.parametrize("writer, reader", [
    ("--owner 7", "--owner 8"), ("--owner 7 --prefix hash", "--owner 8 --prefix hash"),
    ("--prefix hash", "--owner 8 --prefix hash"), ("--owner 7:1", "--owner 7:2")])
def test_a_hash_grants_nothing_to_a_key_with_other_rights(site, writer, reader):
    first, second = (site[1].client(key=site[1].create_key(*options.split()))
                     for options in (writer, reader))
    with first, second:
        digest = first.post("blob/chunk", os.urandom(8))["hash"]
        first.expect(200, "GET", f"blob/chunk?hash={digest}")
        second.get(f"blob/chunk?hash={digest}&length=1", fails="EACCES")
        second.post(f"blob/patch?hash={digest}&size=4", fails="EACCES")
        second.post("blob/retain", bytes.fromhex(digest), fails="EACCES")


@pytest.mark.parametrize("change", ["chmod 600 locked", "chmod 600 locked; mv private locked"])
def test_a_refused_lock_leaves_the_earlier_one(sandbox, site, change):
    host = Host(sandbox, site, "--owner", str(APP))
    for name, mode in ("locked", "644"), ("private", "600"):
        host.node.tally("set", name, "x")
        host.node.tally("chmod", mode, name)
    with opened(f"{host.mount}/keys/locked", os.O_RDONLY) as fd:
        fcntl.lockf(fd, fcntl.LOCK_SH, 1)
        for command in change.split(";"):
            host.node.tally(*command.split())
        pytest.raises(OSError, fcntl.lockf, fd, fcntl.LOCK_SH | fcntl.LOCK_NB, 2)
        assert "lock lost" not in host.mount.log()


def test_only_the_prefix_can_be_created_in_a_top_directory(sandbox, node):
    """With HEAD and config in it, root's git would take keys/ for a repository of root."""
    plain, prefixed = (sandbox.write(name, node.create_key("--owner", str(APP), *options))
                       for name, options in [("plain", []), ("prefixed", ["--prefix", "app/"])])
    for space in "keys", "cache", "blobs":
        node.tally("-k", prefixed, "cp", plain, f"/{space}/app/file")
        for key in plain, prefixed:
            node.tally("-k", key, "cp", plain, f"/{space}/HEAD", status=1)
            node.tally("-k", key, "mv", f"/{space}/app/file", f"/{space}/HEAD", status=1)
        node.tally("chown", str(APP), f"/{space}/")
        node.tally("-k", plain, "mv", f"/{space}/app/file", f"/{space}/HEAD")


def test_a_file_of_root_cannot_be_linked_or_brought_back(sandbox, site):
    host = Host(sandbox, site, "--owner", str(APP))
    host.tally("mkdir", "home")
    host.node.tally("set", "home/hook", "x")
    assert host.is_refused("ln keys/home/hook keys/home/link")
    for claim in CLAIMS[:-1]:
        host.node.tally("set", "home/hook", "x")
        revision = host.api.post("delete", {"key": "home/hook"}, **claim)["revision"]
        assert host.tally("revert", str(revision), "--yes", status=None).status, claim
        assert host.mount.stored("keys", "home/hook") is None


def test_a_directory_cannot_lose_its_owner(site):
    """One without a record would be root's, and git examines only the owners of directories."""
    with site[1].client(key=site[1].create_key("--owner", str(APP))) as client:
        def change(target, body=None):
            return client.expect(200, "POST", target, body).revision

        made = change("fs/mkdir?path=repo/made")
        change("fs/write?path=repo/made/config", "x")
        change(f"revert?revisions={made}&yes=1&force=1")
        change("fs/link?from=repo/made/config&to=repo/linked/config")
        change("load", '{"key":"repo/loaded/config","value":"x"}\n')
        for name, loss in ("a", "fs/rmdir?path=repo/a"), ("b", "fs/rename?from=repo/b&to=repo/c"):
            change(f"fs/write?path=repo/{name}/config", "x")
            removed = change(f"fs/unlink?path=repo/{name}/config")
            change(loss)
            change(f"revert?revisions={removed}&path=repo/{name}/config&yes=1&force=1")
        entries = client.get("fs/list?path=repo")["entries"]
        assert {entry["name"]: entry["uid"] for entry in entries} == dict.fromkeys(
            ["a", "b", "c", "linked", "loaded", "made"], APP)


@pytest.mark.parametrize("policy", ["", "&force=1", "&skip_conflicts=1"])
def test_no_pair_of_reverted_changes_gives_root_a_directory(node, policy):
    """The name r is a file and a directory in turn."""
    steps = ["set?value=1&key={0}/r", "fs/rename?from={0}/r&to={0}/s", "set?value=1&key={0}/r/f",
             "delete?key={0}/r/f", "set?value=2&key={0}/r"]
    with node.client(key=node.create_key("--owner", str(APP), "--prefix", "pair")) as client:
        for i, j in itertools.combinations(range(len(steps)), 2):
            top = f"pair{i}{j}"
            client.post(f"fs/mkdir?path={top}")
            revisions = [client.expect(200, "POST", step.format(top)).revision for step in steps]
            client.request("POST", f"revert?yes=1&revisions={revisions[i]},{revisions[j]}{policy}")
            owners = {entry["uid"] for entry in client.get(f"fs/list?path={top}")["entries"]}
            assert owners <= {APP}, (steps[i], steps[j])


def test_the_owner_works_as_usual_and_the_modes_limit_a_guest(sandbox, site):
    require("git")
    host = Host(sandbox, site, "--owner", str(APP), "--prefix", "work/")
    host.sh("""mkdir keys/work; (umask 077; echo 1 >keys/work/n); echo work/n 1 >ctl/bump
        cd keys/work; git init -q --template=; echo x >file; git add file
        git -c user.name=a -c user.email=a@example.org commit -qm one; git fsck --strict""", APP)
    for command in "cat keys/work/n", "echo work/n 1 >ctl/bump", "echo 9 >keys/work/n":
        assert host.is_refused(command, GUEST)
    assert host.sh("cat keys/work/file", GUEST).out == "x\n"
    assert int(host.mount.stored("keys", "work/n")) == 2
    assert "dubious ownership" in host.sh("git -C keys/work status", status=128).err


# --- Any key


def test_the_lock_of_another_client_cannot_be_used(site):
    node = site.leader()
    with node.client(key=node.create_key()) as holder, node.client(key=node.create_key()) as other:
        session = holder.post("lock/acquire", {"key": "held"})["session"]
        for claim in CLAIMS:
            for target in "lock/renew?", "lock/release?key=held&", "lock/acquire?key=held&":
                response = other.request("POST", f"{target}session={session}", **claim)
                assert response.json.get("code") in ("TALLY_EPERM", "TALLY_ESESSION"), response
        other.post("lock/acquire", {"key": "held"}, fails="ELOCKED")


# --- nosymfollow


def users_mount(sandbox, node, *options, source=None):
    """Return a mount that GUEST runs, not yet started."""
    allow_mounts_by_users(sandbox)
    sandbox.dir.chmod(0o711)
    shutil.copy(shutil.which("tallyfs"), sandbox.dir)  # the build may be private
    mount = Mount(sandbox, node, "mount", *options, source=source or node.socket, wrapper=[
        "setpriv", f"--reuid={GUEST}", f"--regid={GUEST}", "--clear-groups",
        "env", f"PATH={sandbox.dir}:/usr/bin:/bin"])
    os.chown(mount, GUEST, GUEST)
    return mount


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
def test_a_users_mount_locks_and_reclaims_a_removed_file(sandbox, space):
    """Such a mount names neither a path nor a namespace."""
    node = Node(sandbox, config={"socket_mode": "0666"}).start()
    node.api.post("fs/mkdir", {"space": space, "path": "d", "uid": GUEST})
    node.tally("chmod", 711 if space == "keys" else 700, "/keys/")
    mount = users_mount(sandbox, node, "lease=3").start()
    holder = sandbox.spawn("sh", "-ec", f"""cd {mount}/{space}; echo x >d/f; exec 9<d/f; rm d/f
        flock 9; echo locked; read line; echo covered >d/other""", user=GUEST, group=GUEST,
                           stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert holder.stdout.readline() == b"locked\n"
    with mount.paused():
        wait_for(lambda: not node.api.get("locks")["locks"], "the lease to expire")
    holder.communicate(b"\n", DEADLINE_S)
    assert mount.stored(space, "d/other") == b"covered\n"


def test_nosymfollow_also_holds_in_the_namespace_of_a_running_service(sandbox, site):
    allow_mounts_by_users(sandbox)
    run("mount", "--make-rshared", "/")
    service = sandbox.spawn("unshare", "-m", "--propagation", "slave", "sh", "-c",
                            f"touch {sandbox.dir}/started; exec sleep infinity")
    wait_for((sandbox.dir / "started").exists, "the service")
    link = Mount(sandbox, site[1], "mount", "nosymfollow").start().path / "keys/link"
    link.symlink_to("/etc/passwd")
    assert os.readlink(link) == "/etc/passwd"
    for place in [], ["nsenter", "-m", "-t", str(service.pid)]:
        assert "Too many levels" in run(*place, "cat", link, status=1).err


def test_nosymfollow_is_refused_where_it_cannot_be_set(sandbox, site):
    mount = users_mount(sandbox, site[1].admit_all_users(), "nosymfollow").launch()
    assert mount.wait() == 1
    assert "needs root" in mount.log() and not mount.is_mounted()


def test_a_new_cluster_accepts_an_owner_as_soon_as_it_is_ready(sandbox):
    for attempt in range(6):
        node = Node(sandbox, f"new{attempt}").launch()
        # A pause between the requests would hide the interval.
        wait_for(lambda: any(node.is_ready() for _ in range(1000)), "the new cluster")
        assert node.api.post("admin/api/create", {"key_name": "app", "owner": APP})["key"]
        node.stop()
