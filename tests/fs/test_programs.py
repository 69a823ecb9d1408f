# SPDX-License-Identifier: Apache-2.0
"""Programs that depend on locks, mappings and renames, and many processes working in one
tree. tools.sh covers the everyday tools."""
import contextlib
import errno
import os
import random
import shutil
import sqlite3

import pytest

from tallytest import DEADLINE_S, FULL, require, run
from tallytest.files import APPEND, fork, get, join, put


@pytest.fixture
def tree(sandbox):
    """A local directory with files, a program and a symbolic link."""
    for n in range(1, 6):
        sandbox.write(f"tree/sub/{n}", "".join(f"{i}\n" for i in range(n, n * 1000 + 1)), 0o644)
    sandbox.write("tree/prog", "#!/bin/sh\n", 0o755)
    os.symlink("sub/1", sandbox.dir / "tree/link")
    return sandbox.dir / "tree"


def test_git(sandbox, here, space, tree):
    require("git")
    os.chdir(f"{here}/{space}")
    run("cp", "-a", tree, "git")
    if space == "blobs":
        put("git/large", os.urandom(3000000))
    config = sandbox.write("gitconfig", "[user]\nname = tester\nemail = tester@example.org\n"
                                        "[init]\ndefaultBranch = main\n[safe]\ndirectory = *\n")
    run("bash", "-exc", """
        cd git
        git init -q
        git add .
        git commit -qm one
        git checkout -qb other
        git mv sub moved
        echo changed >moved/1
        git commit -qam two
        git checkout -q main
        test -z "$(git status --porcelain)"
        git merge -q other
        git gc -q
        git fsck --strict
        git clone -q . ../clone""", env={"GIT_CONFIG_GLOBAL": config, "GIT_CONFIG_NOSYSTEM": 1})
    assert get("clone/moved/1") == b"changed\n"
    run("diff", "-r", "--no-dereference", "-x", ".git", "git", "clone")
    run("rm", "-r", "git/.git")


def connect(path):
    return contextlib.closing(sqlite3.connect(path, timeout=DEADLINE_S, isolation_level=None))


def test_sqlite_connections_see_each_others_commits(here, space):
    with connect(f"{here}/{space}/db") as one, connect(f"{here}/{space}/db") as two:
        for n in range(5):
            one.execute(f"create table t{n} (a)")
            one.execute(f"insert into t{n} values (?)", ("x" * 5000,))
            assert two.execute(f"select length(a) from t{n}").fetchall() == [(5000,)]
        assert two.execute("pragma integrity_check").fetchall() == [("ok",)]


def test_two_hosts_grow_a_sqlite_database_beyond_one_chunk(here, there):
    def insert(path):
        with connect(path) as db:
            for _ in range(rows // 2):
                db.execute("begin immediate")
                db.execute("insert into results select count(*), randomblob(?) from results",
                           (4800000 // rows,))
                db.execute("commit")

    paths, rows = [f"{mount}/blobs/jobs.db" for mount in (here, there)], 24 if FULL else 12
    with connect(paths[0]) as db:
        db.execute("create table results (n, body)")
    join(*(fork(insert, path) for path in paths))
    for path in paths:
        with connect(path) as db:
            assert db.execute("select n from results").fetchall() == [(n,) for n in range(rows)]
            assert db.execute("pragma integrity_check").fetchall() == [("ok",)]


def test_rsync_changes_only_what_differs(here, tree):
    require("rsync")
    copy = f"{here}/keys/rsync"
    run("rsync", "-a", f"{tree}/", copy)
    os.unlink(tree / "sub/2")
    put(tree / "sub/3", b"more\n", APPEND)
    os.mkdir(f"{copy}/old")
    put(f"{copy}/old/x", b"x")
    unchanged = os.stat(f"{copy}/sub/1").st_ino
    run("rsync", "-a", "--delete", f"{tree}/", copy)
    run("diff", "-r", "--no-dereference", tree, copy)
    assert os.stat(f"{copy}/sub/1").st_ino == unchanged


def test_find_edits_and_deletes(here, tree):
    run("find", tree, "-type", "f", "-exec", "touch", "-d", "2001-01-01", "{}", "+")
    run("cp", "-a", tree, top := f"{here}/keys/found")
    run("find", top, "-type", "f", "-name", "[0-9]", "-exec", "sed", "-i", "s/^1$/one/", "{}", "+")
    assert get(f"{top}/sub/1").startswith(b"one\n2\n")
    run("find", top, "-newermt", "2002-01-01", "-type", "f", "-delete")
    run("find", top, "-depth", "-type", "d", "-empty", "-delete")
    assert sorted(os.listdir(top)) == ["link", "prog"]


def random_call(rnd, is_dense):
    """On three names only, files are often removed between their lookup and their use."""
    a, b = ("/".join(rnd.choices("abc", k=1 if is_dense else rnd.choice((1, 1, 2, 3))))
            for _ in range(2))
    body = b"x" * rnd.choice((1, 5000))
    frequent = [(os.rename, a, b), (os.truncate, a, 9), (put, a, body, os.O_WRONLY | os.O_CREAT)]
    return rnd.choice(frequent * (1 + is_dense) + [
        (os.mkdir, a), (os.unlink, a), (os.rmdir, a), (os.listdir, a), (os.symlink, b, a),
        (os.chmod, a, 0o755), (put, a, body, os.O_WRONLY | os.O_APPEND), (get, a)])


@pytest.mark.parametrize("kind", ["local", "tree", "dense"])
def test_32_processes_get_only_plausible_errors(sandbox, here, kind):
    plausible = {errno.ENOENT, errno.EEXIST, errno.ENOTDIR, errno.EISDIR, errno.ENOTEMPTY,
                 errno.EINVAL, errno.ELOOP}
    if kind != "local":  # while directories move; see doc/SEMANTICS.md
        plausible.add(errno.ESTALE)

    def work(number):
        os.chdir(top)
        rnd = random.Random(int(os.environ.get("TEST_SEED") or 1) * 100 + number)
        for _ in range(40 if kind != "dense" else 300 if FULL else 80):
            call, *arguments = random_call(rnd, kind == "dense")
            try:
                call(*arguments)
            except OSError as e:
                assert e.errno in plausible

    os.mkdir(top := sandbox.dir / kind if kind == "local" else f"{here}/keys/{kind}")
    join(*[fork(work, number) for number in range(32)])
    shutil.rmtree(top)
