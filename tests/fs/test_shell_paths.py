# SPDX-License-Identifier: Apache-2.0
"""Commands take the paths of a mount, and every client creates entries as a mount does."""
import itertools
import os
import re
import shutil
import stat
import sys

import pytest

from tallytest import run
from tallytest.mount import Mount, start_proxy
from tallytest.node import Node
from tallytest.process import BUILD, SOURCE

pytestmark = pytest.mark.root
ALICE, BOB, TEAM = 54321, 54322, 54000
numbers = itertools.count()


@pytest.fixture(scope="module")
def host(module_sandbox, shared_node):
    """Root's remote mount, and the programs of users who have the same API key."""
    home = module_sandbox.dir
    mount = Mount(module_sandbox, shared_node.admit_all_users(), "host", "allow_other").start()
    shutil.copy(BUILD / "tests/bin/tally", home)
    shutil.copy(BUILD / "libtally.so.0.0.0", home)
    shutil.copytree(SOURCE / "src/python/tallyfs", home / "python/tallyfs")
    key = module_sandbox.write("users.key", shared_node.create_key(), 0o644)
    mount.env = {"TALLY_URL": shared_node.url(), "TALLY_KEY": key, "TALLY_CA": shared_node.ca,
                 "PATH": f"{home}:/usr/bin:/bin", "PYTHONPATH": home / "python", "HOME": home,
                 "M": mount}
    return mount


def shell(host, script, cwd="/", uid=ALICE, env=None, **options):
    return run("setpriv", "--reuid", uid, "--regid", uid, "--groups", TEAM, "sh", "-ec",
               f"umask 002; {script}", cwd=cwd, env=host.env | (env or {}), **options)


def team(host, space="keys"):
    """Return a new shared directory, made as tallyfs-setup suggests, and its name."""
    name = f"/{space}/team{next(numbers)}"
    run("install", "-d", "-m", "2775", "-g", TEAM, f"{host}{name}")
    return f"{host}{name}", name


# --- Paths

# Each script works on $d, a directory with the files f and sub/g and the link l, and ends with a
# check. $n is the name of $d, beside which is another that begins with the same characters.
COMMANDS = [
    'test "$(tally get $d/f)" = 1; test "$(tally cat $d/f $d/sub/../f)" = 11',
    'tally set $d/new/x ./2; test "$(tally get $n/new/x)" = ./2',
    'test "$(tally ls $d)" = "$(tally ls $n)"; test "$(tally ls -r $d)" = "$(tally ls -r $n/)"',
    'test "$(tally readlink $d/l)" = sub; test "$(tally get $d/l/g)" = 1',
    'tally mkdir $d/m/; tally mv $d/f $d/m/f; tally chmod 600 $d/m/f; tally stat $n/m/f | grep 600',
    'tally symlink $d/s ../x; test "$(tally readlink $n/s)" = ../x',
    'tally rm $d/l $d/f; tally rm -r $d/sub/ --yes; test -z "$(tally ls $n)"',
    'tally cp $d/f $d/sub; test "$(tally get $n/sub/f)" = 1',
    'test "$(tally export - $d | tar t)" = "$(tally export - $n | tar t)"',
    'test "$(tally dump $d | grep -c .)" = "$(tally dump $n/ | grep -c .)"',
]
PAST = [
    'test "$(tally history $d/f)" = "$(tally history $n/f)"; tally history $d | grep sub/g',
    'tally rm $n/f; tally revert $d/f --since $r --yes; tally get $n/f',
    'tally rm -r $n --yes; tally revert $d/sub/ --since $r --yes; tally get $n/sub/g',
    'tally set $n/f 2; tally diff $r $d/f | grep /f',
    'tally rm $n/f; tally cp --at $r $d/f $d/o; tally get $n/o',
    'tally rm $n/f; unset TALLY_KEY; tally -s $S restore $r $d/f --yes; cat f',
]


@pytest.mark.parametrize("space", ["keys", "blobs", "cache"])
@pytest.mark.parametrize("form", ["$M$n", ".", "../${n##*/}"])
def test_commands_take_paths(host, space, form):
    for script in COMMANDS + PAST * (space != "cache"):
        path, name = team(host, space)
        result = shell(host, f"""n={name}; d={form}; printf 1 >f; mkdir sub; printf 1 >sub/g
            ln -s sub l; sync .; tally set ${{n}}x/f 1
            r=$(tally --json set ${{n}}x/f 2 | tr -d '"' | sed 's/.*revision:\\([0-9]*\\).*/\\1/')
            {script}""", path, uid=0 if "restore" in script else ALICE,
                       env={"S": host.node.socket}, status=None)
        assert result.status == 0, (script, result)


def test_other_commands_take_paths(host):
    path, name = team(host)
    shell(host, f"""tally lock ./job -- tally lock list . | grep {name[6:]}/job
        tally watch . --from 0 --limit 1 | grep {name[6:]}
        echo 1 | tally set $M/blobs/piped; tally get /blobs/piped
        cd $M/events; tally publish ./t 1; tally events $M/events/t | grep 1; tally topic delete ./t
        cd $M; test "$(tally history .)" = "$(tally history)"; tally ls ./keys""", path, uid=0)


@pytest.mark.parametrize("remove", ["rm -r ../../d", "tally rm -r $n/d --yes"])
def test_the_current_directory_may_have_been_removed(host, remove):
    path, name = team(host)
    shell(host, f"""n={name}; mkdir -p d/e; cd d/e; echo 1 >f; sync .
        r=$(tally history $n | tail -n 1 | cut -d ' ' -f 1); {remove}
        tally history ./f | grep d/e/f; tally revert .. --since ${{r#*-}} --yes
        cat $M$n/d/e/f""", path)


def test_a_directory_that_has_moved_is_never_taken_for_its_old_name(host):
    path, name = team(host)
    result = shell(host, f"""n={name}; mkdir d; cd d; tally mv $n/d $n/e; tally mkdir $n/d
        tally set ./f 1""", path, status=(0, 2))
    assert "has moved" in result.err or host.node.tally("get", f"{name}/e/f")
    host.node.tally("get", f"{name}/d/f", status=1)


@pytest.mark.parametrize("space", ["keys", "blobs"])
def test_the_mount_may_hear_late_of_the_current_directory(host, sandbox, space):
    _, name = team(host, space)
    sandbox.dir.chmod(0o755)
    proxy = start_proxy(sandbox, host.node, PROXY_FEED_DELAY_MS=300)
    late = Mount(sandbox, host.node, "late", "allow_other", url=proxy).start().wait_until_caching()
    shell(host, f"""n={name}; mkdir d e; echo 1 >d/f; sync .
        cd d; stat .; tally rm -r $n/d --yes; tally history ./f | grep d/f
        cd {late}$n/e; stat .; tally mv $n/e $n/moved; tally mkdir $n/e
        tally set ./f 1 || test $? = 2""", f"{late}{name}")
    host.node.tally("get", f"{name}/e/f", status=1)


def test_subdir_links_and_bind_mounts(host, sandbox):
    path, name = team(host)
    sandbox.dir.chmod(0o755)
    shell(host, "mkdir d; printf 1 >d/f; printf 2 >d/g; sync .", path)
    part = Mount(sandbox, host.node, "part", "allow_other", f"subdir={name}").start()
    run("unshare", "-m", "sh", "-ec", f"""mkdir bound; touch file; ln -s {path}/d link
        mount --bind {path}/d bound; mount --bind {path}/d/g file; ln -s {path}/d/f to-file
        test "$(tally cat {part}/d/f ./bound/f ./link/f ./link/../d/f ./file)" = 11112
        test "$(tally ls ./link)" = "$(tally ls ./bound)"; tally ls {part} | grep d/
        tally rm ./to-file 2>&1 | grep 'not in a TallyFS mount'
        tally rm -r ./link/ --yes; tally history ./link/f | grep d/f""",
        cwd=sandbox.dir, env=host.env)


@pytest.mark.parametrize("uid", [0, ALICE + 1])
def test_another_users_link_is_not_followed(host, sandbox, uid):
    path, name = team(host)
    sandbox.dir.chmod(0o1777)
    shell(host, "mkdir -m 700 private; printf 1 >private/f; sync .", path, uid)
    shell(host, f"ln -s private trap; ln -s {path}/private {sandbox.dir}/trap; sync .", path)
    if uid:  # like the kernel, and so like the user's other programs
        assert shell(host, "tally get ./trap/f", path, uid).out == "1"
        strict = sandbox.dir / "strict"
        strict.mkdir()
        run("mount", "--bind", "-o", "nosymfollow", path, strict)
        sandbox.callback(run, "umount", strict)
        path = strict
    for trap in "./trap", f"{sandbox.dir}/trap":
        for command in f"get {trap}/f", f"set {trap}/f 2", f"chmod 777 {trap}/", f"rm -r {trap}/ --yes":
            assert "another user could" in shell(host, f"tally {command}", path, uid, status=2).err
    assert shell(host, f"tally get {name}/private/f", path, uid).out == "1"


def test_foreign_paths_are_refused(host, sandbox):
    host.node.tally("tenant", "create", "shop")
    shop = Mount(sandbox, host.node, "shop", f"keyfile={host.node.key_file('shop')}").start()
    other = Mount(sandbox, Node(sandbox).start(), "other").start()
    for command, error in {
            f"set {shop}/keys/x 1": "tenant shop, but this command uses the tenant default",
            f"restore 1 {shop}/keys/x": "tenant shop",
            f"mv $M/keys/x {shop}/keys/x": "tenant shop, but another operand",
            f"set {other}/keys/x 1": "in a mount of the cluster [0-9a-f-]+, but",
            "get ./x": "not in a TallyFS mount",
            "get /etc/passwd": "not in a TallyFS mount",
            "get $M/ctl/bump": "virtual part",
            "get $M/history/1/keys/x": "use --at",
            "get $M/events/t": "tally events",
            "events $M/keys/t": "not a topic"}.items():
        assert re.search(error, shell(host, f"tally {command}", uid=0, status=2).err), command
    host.node.tally("get", "x", status=1)
    host.node.tally("-t", "shop", "set", f"{shop}/keys/x", "1", on_socket=True)
    assert (shop.path / "keys/x").read_text() == "1"


def test_a_name_that_finds_nothing_points_to_the_file(host, space):
    path, _ = team(host, space)
    shell(host, "echo 1 >here; echo 1 >gone; sync .; rm gone", path)
    for command in ("get here", "stat here", "rm here", "ls here", "history here", "revert here",
                    "revert here --since 1h", "diff 1 here", "history gone", "revert gone --yes"):
        result = shell(host, f"tally {command}", path, status=None)
        assert re.search(r"write \./(here|gone)", result.err), (command, result)
    assert "./" not in shell(host, "tally get absent", path, status=1).err


def test_a_name_does_not_wait_for_the_mount(host):
    path, name = team(host)
    os.chdir(path)
    with host.paused():
        run("sh", "-ec", f"tally set {name[6:]}/x 1; tally history {name}/x", env=host.env)


# --- Modes

LIBTALLY = """import ctypes as c, os, sys
lib, t = c.CDLL(os.environ["HOME"] + "/libtally.so.0.0.0"), c.c_void_p()
sys.exit(lib.tally_client_open(None, None, c.byref(t)) or
         lib.tally_client_set(t, sys.argv[1].encode(), b"1", 1, 0, None))"""
PYTHON = f"{sys.executable} -Sc"
IS_SANITIZED = os.environ.get("enable_sanitizers", "no") != "no"
# Each creates the file $n/a/b/f, whose key is $k. $f is a local directory with such a file.
CREATORS = {
    "keys": ["tally set $n/a/b/f 1", "tally bump $n/a/b/f", "tally append $n/a/b/f 1",
             "tally lock $n/a/b/f -- true", "tally mkdir $n/a/b; tally setnx $n/a/b/f 1",
             """tally txn '{"then":[{"op":"set","key":"'$k'","value":""}]}'""",
             "tally set $n/f 1; tally mv $n/f $n/a/b/f", "echo $k >$M/ctl/bump",
             "tally import $f/a/b $n/a/b", "tally import $f/a $n/a", "tally apply $f/a/b $n/a/b -y",
             f"{PYTHON} '{LIBTALLY}' $k",
             f"{PYTHON} 'import sys, tallyfs; tallyfs.Client().set(sys.argv[1], \"\")' $k"],
    "blobs": ["echo 1 | tally set $n/a/b/f", "tally set $n/a/b/f 1",
              f"{PYTHON} 'import sys, tallyfs; tallyfs.Client().set(sys.argv[1], \"\")' $n/a/b/f"],
    "cache": ["tally set $n/a/b/f 1"]}


@pytest.mark.parametrize("uid, on_socket, mask", [
    (ALICE, False, "002"), (ALICE, True, "027"), (0, False, "022"), (0, True, "007")])
def test_every_client_creates_what_the_mount_would(host, sandbox, uid, on_socket, mask):
    def create(space, script):
        path, name = team(host, space)
        shell(host, f"umask {mask}; n={name}; k={name[6:]}/a/b/f; {script}", uid=uid, env=env)
        run("sync", host)
        return [(stat.filemode(st.st_mode), st.st_uid, st.st_gid)
                for st in (os.stat(f"{path}/{part}") for part in ("a", "a/b", "a/b/f"))]

    sandbox.dir.chmod(0o777)
    env = {"f": sandbox.dir}
    if on_socket:
        env |= {"TALLY_URL": None, "TALLY_KEY": None, "TALLY_SOCKET": host.node.socket}
    expected = create("keys", "mkdir -p $M$n/a/b $f/a/b; touch $M$n/a/b/f $f/a/b/f")
    for space, scripts in CREATORS.items():
        for script in scripts:
            if IS_SANITIZED and LIBTALLY in script:
                continue  # Python cannot load it
            if not (uid == 0 and "import $f" in script):  # root imports the owners too
                assert create(space, script) == expected, script


def test_colleagues_change_each_others_entries(host):
    path, _ = team(host)
    env = {"TALLY_URL": None, "TALLY_KEY": None, "TALLY_SOCKET": host.node.socket}
    shell(host, "tally set ./a/f 1", path, env=env)
    shell(host, "tally set ./a/f 2; echo 3 >a/f; tally set ./a/g 1; rm a/f", path, BOB, env)


def test_the_umask_does_not_close_what_a_dump_omits(host):
    shell(host, """umask 022; tally set dumped/a/f 1; d=$(tally dump dumped/); tally rm dumped/a/f
        umask 077; echo "$d" | tally load; tally stat dumped/a | grep 0755""", uid=0)


# --- Copies with extended attributes

@pytest.mark.parametrize("uid", [0, ALICE])
def test_copies_with_all_attributes_return_to_the_mount(host, sandbox, uid):
    path, _ = team(host)
    sandbox.dir.chmod(0o777)
    shell(host, f"""mkdir -p from/d; echo 1 >from/d/f; ln -s d/f from/l; sync .
        {PYTHON} 'import os; os.setxattr("from/d/f", "user.a", b"1")'
        tally mirror --once --state-dir $t/state ./from $t/mirror; tally export $t/export ./from
        for s in $t/mirror $t/export ./from; do
            rsync -aX $s/ r; rsync -aX $s/ r; cp -r --preserve=all,xattr $s c; mkdir t
            tar -C $s --xattrs -c . | tar -C t --xattrs --xattrs-include='*' -x 2>$t/errors
            test ! -s $t/errors; test "$(cat r/l c/l t/l | tr -d '\\n')" = 111; rm -r r c t
        done""", path, uid, {"t": sandbox.dir})
