# SPDX-License-Identifier: Apache-2.0
"""Operators' tools work from two hosts that run no node, over TLS and with ordinary API keys,
while the leader is killed or frozen. Each tool is a generator that yields after every round."""
import itertools
import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import FULL, Node, require, run, wait_for
from tallytest.files import get, mode_of
from tallytest.mount import start_remote, tls_cluster

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
OWNER = 1234


class Host:
    """A mount, and a local home directory with a private file of another user in tree/."""

    def __init__(self, sandbox, cluster, name, node):
        self.sandbox, self.name, self.home = sandbox, name, sandbox.dir / f"{name}.home"
        self.mount = start_remote(sandbox, cluster, name, node=node)
        self.repository = f"{self.mount}/keys/shared.git"
        (self.home / "tree").mkdir(parents=True)
        os.chown(sandbox.write(f"{name}.home/tree/file", os.urandom(9000).hex()), OWNER, OWNER)
        self.copies, self.commits = [], []

    def run(self, *command, **options):
        return run(*command, cwd=self.home, **options, env={
            "HOME": self.home, "GNUPGHOME": self.home / ".gnupg", "LC_ALL": "C.UTF-8",
            "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": 1,
            "PASSWORD_STORE_DIR": f"{self.mount}/keys/pass-{self.name}"})

    def destinations(self, tool):
        """Yield new directories, each of which must receive a copy of tree/file."""
        for number, space in enumerate(itertools.cycle(["keys", "blobs"])):
            name = f"{space}/{tool}-{self.name}-{number}"
            os.mkdir(self.mount.path / name)
            self.copies.append(f"{name}/file")
            yield self.mount.path / name


def use_tar(host):
    archive = host.run("tar", "-C", "tree", "-c", ".").stdout
    for path in host.destinations("tar"):
        yield host.run("tar", "-C", path, "-x", input=archive)


def use_rsync(host):
    for path in host.destinations("rsync"):
        yield host.run("rsync", "-a", "tree/", path)


def use_ansible(host):
    for path in host.destinations("ansible"):
        yield host.run("ansible", "localhost", "-e", f"ansible_remote_tmp={host.home}", "-m", "copy",
                       "-a", f"src=tree/file dest={path}/ owner={OWNER} group={OWNER} mode=0600")


def use_pass(host):
    (host.home / ".gnupg").mkdir(0o700)
    host.run("gpg", "--batch", "--passphrase=", "--quick-gen-key", "operator", "future-default")
    host.run("pass", "init", "operator")
    for number in itertools.count():
        host.run("pass", "insert", "-mf", "db/root", input=f"secret {number}")
        assert host.run("pass", "show", "db/root").stdout == b"secret %d" % number
        yield


def use_git(host):
    """Push to one branch from both hosts. A push may fail only by losing the race.
    Yield whether it succeeded."""
    def git(*arguments, **options):
        return host.run("git", "-C", "clone", "-c", "user.name=a", "-c", "user.email=a@example.org",
                        *arguments, **options)

    host.run("git", "init", "-b", "main", "clone")
    for number in itertools.count():
        name = f"{host.name}-{number}"
        (host.home / "clone" / name).write_text(name)
        git("add", name)
        git("commit", "-m", name)
        push = git("push", host.repository, "main", status=None)
        if push.status:
            assert "[rejected]" in push.err or "cannot lock ref" in push.err, push
            git("pull", "--rebase", host.repository, "main")
        else:
            host.commits = [f"{host.name}-{n}" for n in range(number + 1)]
        yield not push.status


TOOLS = {"git": use_git, "tar": use_tar, "rsync": use_rsync, "pass": use_pass,
         "ansible": use_ansible}
# A round of ansible takes seconds, and far longer if all the others compete for the processors.
GROUPS = ["git tar rsync pass"] + ["git ansible"] * FULL


def run_during(fault, users):
    """Run the generators at once, until each has completed a whole round after the fault."""
    def repeat(user):
        while not has_failed.is_set():
            next(user)
            begun.add(user)
        next(user)

    has_failed, begun = threading.Event(), set()
    with ThreadPoolExecutor(len(users)) as pool:
        futures = [pool.submit(repeat, user) for user in users]
        try:
            wait_for(lambda: len(begun) == len(users) or any(f.done() for f in futures), "a round")
            fault()
        finally:
            has_failed.set()
    for future in futures:
        future.result()


@pytest.mark.parametrize("fault, cure", [(Node.kill, Node.start), (Node.pause, Node.resume)])
@pytest.mark.parametrize("group", GROUPS)
def test_tools_work_while_the_leader_fails(sandbox, group, fault, cure):
    tools = group.split()
    require("gpgconf", *tools)
    cluster = tls_cluster(sandbox).start()
    leader = cluster.leader()
    hosts = a, b = (Host(sandbox, cluster, "a", leader),
                    Host(sandbox, cluster, "b", cluster.followers()[0]))
    for host in hosts:
        sandbox.callback(host.run, "gpgconf", "--kill", "all")
    a.run("git", "init", "--bare", "-b", "main", a.repository)
    a.run("git", "-C", a.repository, "config", "receive.autogc", "false")  # it would outlive us
    users = [TOOLS[tool](host) for host in hosts for tool in tools]
    pushers = users[::len(tools)]
    assert next(pushers[0])  # create the branch
    b.mount.catch_up()
    run_during(lambda: fault(leader), users)
    for host, pusher in zip(hosts, pushers):  # without a contender, one pull is enough
        host.mount.catch_up()
        assert next(pusher) or next(pusher)
    for writer, reader in (a, b), (b, a):
        reader.mount.catch_up()
        for name in writer.copies:
            path = reader.mount.path / name
            assert get(path) == get(writer.home / "tree/file")
            assert (path.stat().st_uid, path.stat().st_gid, mode_of(path)) == (OWNER, OWNER, 0o600)
        reader.run("git", "-C", reader.repository, "fsck", "--strict")
        log = reader.run("git", "-C", reader.repository, "log", "--format=%s").out
        assert sorted(log.split()) == sorted(a.commits + b.commits)
    cure(leader)
