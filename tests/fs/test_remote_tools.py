# SPDX-License-Identifier: Apache-2.0
"""Everyday tools work on a host without a node: over TLS to a follower, with an ordinary key.
The places cover each pair of values of the user, the prefix and subdir."""
import collections
import os
import re
import shutil

import pytest

from tallytest import FULL, SOURCE, require, run
from tallytest.mount import Mount, start_remote, start_remote_tree

pytestmark = pytest.mark.root
Place = collections.namedtuple("Place", "uid has_prefix has_subdir space owner", defaults=[None])
PLACES = [Place(0, False, False, "keys"), Place(0, True, True, "blobs"),
          Place(1234, True, False, "cache"), Place(1234, False, True, "keys")]
# test_key_rights.py and test_model.py have the quick cases for a key with an owner.
PLACES += [Place(1234, True, False, "keys", "1234:4242"),
           Place(1234, False, True, "blobs", "1234:4242")] * FULL
# These need a whole mount, and its daemon's socket.
LOCAL_ONLY = {"test_values_beyond_the_size_limit_are_refused", "test_df_and_statfs",
              "test_large_files_in_blobs", "test_the_socket_permits_set_id_files"}
SLOW = {"test_sizes_around_every_limit_of_the_write_path", "test_large_directory_is_listed_whole"}


def names_of_tools_tests():
    names = re.findall(r"^(test_\w+)\(\)", (SOURCE / "tests/fs/tools.sh").read_text(), re.M)
    return [name for name in names if name not in LOCAL_ONLY and (FULL or name not in SLOW)]


@pytest.fixture(scope="module")
def source(module_sandbox):
    """A copy of the script that any user can read."""
    copy = module_sandbox.dir / "source"
    shutil.copytree(SOURCE / "tests/lib/sh", copy / "tests/lib/sh")
    shutil.copy(SOURCE / "tests/fs/tools.sh", copy)
    run("chmod", "-R", "a+rX", copy)
    return copy


@pytest.fixture(scope="module", params=PLACES, ids=lambda place: "-".join(map(str, place)))
def shell(request, module_sandbox, remote_cluster, source):
    """A function that runs bash as the place's user, with its directory in $TEST_TREE."""
    place, name = request.param, f"place{request.param_index}"
    _, top = start_remote_tree(module_sandbox, remote_cluster, name, place.space, f"up/{name}",
                               has_prefix=place.has_prefix, has_subdir=place.has_subdir,
                               owner=place.owner)
    home = module_sandbox.dir / f"{name}.home"
    home.mkdir()
    os.chown(home, place.uid, place.uid)
    if place.owner:
        remote_cluster.followers()[0].tally("chown", place.owner, f"/{place.space}/up/{name}")
    else:
        os.chown(top, place.uid, place.uid)
    env = {"TEST_TREE": top, "top_srcdir": source, "HOME": home, "TMPDIR": home,
           "PATH": "/usr/bin:/bin", "GIT_CONFIG_NOSYSTEM": 1, "GIT_CONFIG_GLOBAL": os.devnull}
    if place.owner:  # the large sizes take minutes without a cache
        env["TEST_FULL"] = 0
    return lambda *words: run("bash", *words, env=env, cwd=home, user=place.uid,
                              group=4242 if place.owner else place.uid, extra_groups=[4242])


@pytest.mark.parametrize("name", names_of_tools_tests())
def test_tools(shell, source, name):
    shell(source / "tools.sh", name)


@pytest.mark.parametrize("command", [
    'tar -C tree -c . | tar -C "$TEST_TREE" -xp --same-owner', 'cp -a tree/. "$TEST_TREE"',
    'rsync -a tree/ "$TEST_TREE"'], ids=["tar", "cp", "rsync"])
def test_a_tree_is_copied_onto_the_top_with_its_owners(shell, command):
    shell("-exc", f"""
        owners() {{ (cd "$1" && stat -c '%n %u:%g %a' . sub sub/file sub/link); }}
        rm -rf tree "$TEST_TREE/sub"
        mkdir -p tree/sub
        (umask 077; echo x >tree/sub/file)
        ln -s file tree/sub/link
        chgrp -hR 4242 tree
        [ "$(id -u)" != 0 ] || chown -hR 77 tree/sub
        {command}
        test "$(owners tree)" = "$(owners "$TEST_TREE")" """)


def test_git_accepts_its_own_shared_repository(shell):
    require("git")
    shell("-exc", """
        cd "$TEST_TREE"
        git init -q --shared=group repository
        cd repository
        echo x >file
        git add file
        git -c user.name=a -c user.email=a@example.org commit -qm one
        git fsck --strict""")


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
def test_a_read_only_key_is_never_told_of_success(sandbox, remote_cluster, space):
    node = remote_cluster.leader()
    node.tally("cp", sandbox.write("value", "x", 0o644), f"/{space}/old")
    key = sandbox.write("key", node.create_key("--role", "readonly"))
    mount = Mount(sandbox, node, "mount", f"keyfile={key}", f"ca={remote_cluster.ca}",
                  source=node.url()).start()
    for command in ": >", ": >>", "echo x >", "touch ", "truncate -s 0 ":
        for name in "old", "new":
            result = run("sh", "-c", command + name, cwd=mount.path / space, status=(1, 2))
            assert "not permitted" in result.err


def test_refusals_of_a_confined_key_are_explained(sandbox, remote_cluster):
    remote_cluster.leader().tally("set", "confined/file", "x")
    mount = start_remote(sandbox, remote_cluster, "mount", prefix="confined/")
    for command, reason in [("cat cluster/verdict", "prefix"),
                            ("chmod g+s keys/confined/file", "set-ID")]:
        run("sh", "-c", command, cwd=mount.path, status=1)
        assert reason in (mount.path / "ctl/last_error").read_text()
