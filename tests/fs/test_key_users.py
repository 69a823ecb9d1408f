# SPDX-License-Identifier: Apache-2.0
"""The users of a host share its API key, but not their edits or idempotency IDs."""
import base64
import contextlib
import json
import os
import sys

import pytest

from tallytest import files, run, tally
from tallytest.mount import start_remote
from tallytest.process import SOURCE

pytestmark = pytest.mark.root
USERS = {0: "root", 1: "daemon", 54321: "54321", files.NOBODY: "nobody"}


@pytest.fixture(scope="module")
def host(module_sandbox, remote_cluster):
    mount = start_remote(module_sandbox, remote_cluster, "host")
    run("mkdir", "-m", "777", "keys/d", "blobs/d", "cache/d", cwd=mount)
    mount.env = {"TALLY_URL": mount.node.url(), "TALLY_CA": remote_cluster.ca,
                 "TALLY_KEY": module_sandbox.dir / "host.key"}
    return mount


def shell(host, uid, script):
    run("setpriv", "--reuid", uid, "--regid", uid, "--clear-groups", "sh", "-ec", script, cwd=host)


@contextlib.contextmanager
def acting_as(uid):
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)


def users(host, *arguments):
    """Return the user in each row of `tally history`, which must also name the key."""
    os.stat(f"{host}/README")  # this waits for earlier closes
    authors = [row.split()[3] for row in host.node.tally("history", *arguments).out.splitlines()]
    assert all(author.endswith("@test") for author in authors)
    return [author.removesuffix("@test") for author in authors]


@pytest.mark.parametrize("name, script", {
    "keys/d/echo": "echo 1 >$f",
    "keys/d/empty": ": >$f",
    "keys/d/copy": "cp -p /etc/passwd $f",
    "keys/d/save": "echo 1 >$f; sed -i s/1/2/ $f",
    "keys/d/bump": "echo /$f >ctl/bump",
    "keys/d/link": "ln -s x $f",
    "blobs/d/echo": "echo 1 >$f",
    "blobs/d/copy": "cp -p /bin/sh $f"}.items())
def test_each_user_has_separate_edits(host, name, script):
    run("mkdir", "-m", "777", name, cwd=host)
    for uid in USERS:
        shell(host, uid, f"f={name}/{uid}; {script}")
    assert list(dict.fromkeys(users(host, f"/{name}"))) == list(USERS.values())
    for uid, user in USERS.items():
        assert set(users(host, "--all", f"/{name}/{uid}")) == {user}
    host.node.tally("revert", f"/{name}", "--author", "daemon@test", "--yes")
    run("sync", host)
    assert {int(uid) for uid in os.listdir(f"{host}/{name}")} == set(USERS) - {1}


@pytest.mark.parametrize("name, change", {
    "data": lambda fd: os.write(fd, b"a"), "times": lambda fd: os.utime(fd, (1, 1))}.items())
def test_deferred_change_remains_its_users(host, space, name, change):
    path = f"/{space}/d/deferred-{name}"
    with acting_as(1):
        first = os.open(f"{host}{path}", files.APPEND | os.O_EXCL)
        created = host.node.api.get("/status")["revision"]
        change(first)
    with files.opened(f"{host}{path}", files.APPEND) as second:
        os.write(second, b"b")
    os.close(first)
    assert users(host, "--all", "--after", created, path) == ["daemon", "root"]


def test_truncation_remains_its_users(host, space):
    path = f"/{space}/d/truncated"
    shell(host, 1, f"echo old >.{path}")
    with acting_as(1):
        fd = os.open(f"{host}{path}", os.O_WRONLY | os.O_TRUNC)
    with files.opened(f"{host}{path}", files.APPEND) as other:
        os.fsync(other)
    assert host.stored(space, "d/truncated") == b""
    os.close(fd)
    assert set(users(host, "--all", path)) == {"daemon"}


def test_shared_descriptor_replaces_a_blob_at_once(host):
    """As in `sudo COMMAND >FILE`."""
    shell(host, 1, "echo old >blobs/d/shared")
    version = int(os.getxattr(f"{host}/blobs/d/shared", "user.tally.version"))
    with acting_as(1):
        fd = os.open(f"{host}/blobs/d/shared", os.O_WRONLY | os.O_TRUNC)
    os.write(fd, b"new")
    os.close(fd)
    assert int(os.getxattr(f"{host}/blobs/d/shared", "user.tally.version")) == version + 1


def test_other_clients_name_their_user(host):
    tally("set", "cli", "1", env=host.env)
    assert users(host, "cli") == ["root"]
    run(sys.executable, "-Bc", "import os, tallyfs; db = tallyfs.Client(); db.set('py/a', '1');"
        "os.seteuid(1); db.set('py/b', '1')",
        env={**host.env, "PYTHONPATH": SOURCE / "src/python"})
    assert users(host, "py") == ["root", "daemon"]


def test_user_is_only_a_claim(host):
    def write(user, key, **options):
        with host.node.client(X_Tally_User=user, **{"Authorization": key} if key else {}) as client:
            client.post("set", {"key": "claim", "value": "1"}, **options)

    key = host.node.create_key()
    write("4242:no account", key)
    change, = host.node.api.get("history?key=claim")["versions"]
    assert change["author"] == "no%20account@test"
    assert (change["uid"], change["claimed_uid"], change["claimed_user"]) == (0, 4242, "no account")
    assert host.node.api.get("fs/stat?path=claim")["uid"] == 0
    write("0:root", host.node.create_key("--role", "readonly"), fails="EPERM")
    write("0:root", None, fails="EINVAL")
    for user in "root", ":a", "4294967296", "1:key:other", "1:a/b", "1:" + "a" * 64:
        write(user, key, fails="EINVAL")


@pytest.mark.parametrize("form", ["keys", "cache", "id", "id_base64"])
def test_each_user_has_separate_ids(host, form):
    space = "cache" if form == "cache" else "keys"
    for uid in reversed(USERS):
        key = f"d/{form}{uid}"
        line = f"/{space}/{key} --id {form}" if form == space else json.dumps(
            {"key": key, "value": 1, form: base64.b64encode(form.encode()).decode()})
        shell(host, uid, f"echo '{line}' >ctl/bump;" * 2)
        assert int(host.stored(space, key)) == 1
