# SPDX-License-Identifier: Apache-2.0
"""The CLI applies the umask to new entries, and a copy gains no readers."""
import itertools
import os
import shutil

import pytest
from tallytest import run

CREATORS = [
    "set NAME v", "setnx NAME v", "bump NAME", "append NAME v", "edit NAME", "mknod NAME fifo",
    "mkdir NAME", "set /blobs/NAME v", "set /cache/NAME v", "publish /events/NAME 1",
    "lock NAME -- true", "cp ./file NAME", "put /blobs/NAME file", "blob put /blobs/NAME file",
    'txn {"then":[{"op":"set","key":"NAME","value":"v"}]}',
]
# The modes of top, top/sub and top/sub/source.
PRIVATE = [("700", "755", "644"), ("755", "750", "644"), ("755", "755", "640"),
           ("755", "755", "604")]
numbers = itertools.count()


@pytest.fixture
def tally(sandbox, shared_node):
    def run(command, umask=0o022, **options):
        return shared_node.tally(*command.split(), cwd=sandbox.dir, umask=umask,
                                 env={"VISUAL": "echo v >"}, **options)

    return run


@pytest.fixture
def name():
    return f"entry{next(numbers)}"


@pytest.fixture
def mode_of(sandbox, shared_node):
    def get(name):
        if name.startswith("./"):
            return (sandbox.dir / name).stat().st_mode & 0o777
        _, space, path = name.split("/", 2) if name.startswith("/") else (None, "keys", name)
        return int(shared_node.api.get(f"fs/stat?space={space}&path={path}")["mode"], 8)

    return get


def create_source(tally, top, modes):
    tally(f"set {top}/sub/source secret")
    for path, mode in zip((top, f"{top}/sub", f"{top}/sub/source"), modes):
        tally(f"chmod {mode} {path}")
    return f"{top}/sub/source"


@pytest.mark.parametrize("umask", [0o002, 0o027, 0o077], ids=oct)
@pytest.mark.parametrize("command", CREATORS)
def test_a_new_entry_obeys_the_umask(sandbox, tally, mode_of, name, command, umask):
    sandbox.write("file", "v", 0o666)
    command = command.replace("NAME", name)
    tally(command.replace("/events/", ""), umask)  # a topic has no such name in the CLI
    created = next((word for word in command.split() if word.endswith(name)), name)
    assert mode_of(created) == (0o777 if "mkdir" in command else 0o666) & ~umask


def test_the_umask_leaves_an_existing_entry_alone(tally, mode_of, name):
    tally(f"set {name} 1")
    tally(f"set {name} 2", 0o077)
    assert mode_of(name) == 0o644


@pytest.mark.parametrize("modes", PRIVATE + [("711", "755", "644")], ids="-".join)
@pytest.mark.parametrize("command, copy", [
    ("cp", "NAME-copy"), ("cp", "/blobs/NAME-copy"), ("cp", "/cache/NAME-copy"), ("cp", "./new"),
    ("cp", "./existing"), ("blob get", "./new"), ("blob get", "./existing")])
def test_a_copy_is_private_if_its_source_is(sandbox, tally, mode_of, name, modes, command, copy):
    sandbox.write("existing", "", 0o644)
    copy = copy.replace("NAME", name)
    result = tally(f"{command} {create_source(tally, f'/blobs/{name}', modes)} {copy}")
    assert mode_of(copy) == (0o600 if modes in PRIVATE else 0o644)
    assert ("has the mode 0600" in result.err) == (modes in PRIVATE)


@pytest.mark.parametrize("source, umask, old, expected", [
    ("755", 0o022, None, 0o755), ("666", 0o027, None, 0o640), ("644", 0o022, 0o600, 0o600),
    ("644", 0o000, 0o777, 0o644), ("644", 0o077, 0o644, 0o600), ("640", 0o022, 0o640, 0o600),
    ("644", 0o022, 0o440, 0o640)])
@pytest.mark.parametrize("command", ["cp", "blob get"])
def test_a_replaced_file_only_narrows_the_mode(
        sandbox, tally, mode_of, name, command, source, umask, old, expected):
    if old:
        sandbox.write("copy", "", old)
    tally(f"set /blobs/{name} v --perm {source}")
    result = tally(f"{command} /blobs/{name} ./copy", umask)
    assert mode_of("./copy") == expected
    assert ("has the mode" in result.err) == bool(old and old & ~expected)


@pytest.mark.parametrize("has_record", [False, True])
@pytest.mark.parametrize("above, expected", [("700", 0o700), ("750", 0o700), ("755", 0o755)])
@pytest.mark.parametrize("via", ["./tree", "./tree.tar"])
def test_an_exported_directory_is_private_if_one_above_is(
        tally, mode_of, name, via, above, expected, has_record):
    create_source(tally, name, [above, "755"] if has_record else [above])
    tally(f"export {via} {name}/sub")
    tally(f"import {via} {name}-copy")
    assert tally(f"get {name}-copy/source").out == "secret"
    assert mode_of(f"{name}-copy") == expected


@pytest.mark.parametrize("then, now", [("700", "755"), ("755", "700")])
def test_a_past_version_is_private_if_it_was_or_is(shared_node, tally, mode_of, name, then, now):
    source = create_source(tally, name, [then])
    revision = shared_node.api.expect(200, "GET", "fs/stat").revision
    tally(f"chmod {now} {name}")
    tally(f"cp --at {revision} {source} {name}-copy")
    assert mode_of(f"{name}-copy") == 0o600


@pytest.mark.parametrize("command", ["cp SOURCE COPY", "cp ./file COPY", "put COPY file",
                                     "blob put COPY file"])
def test_a_public_entry_does_not_receive_a_secret(sandbox, tally, mode_of, name, command):
    sandbox.write("file", "secret", 0o600)
    copy = f"/blobs/{name}"
    command = command.replace("SOURCE", create_source(tally, name, ["700"])).replace("COPY", copy)
    tally(command)
    tally(command)
    assert mode_of(copy) == 0o600
    tally(f"set {copy} public")
    tally(f"chown 12 {copy}")
    tally(command, status=1)
    tally(f"chown {os.geteuid()} {copy}")
    tally(f"chmod 644 {copy}")
    assert "tally chmod 600" in tally(command, status=1).err
    assert tally(f"get {copy}").out == "public"
    tally(f"{command} --perm 644")
    assert tally(f"get {copy}").out == "secret"


@pytest.mark.root
@pytest.mark.parametrize("umask", [0o002, 0o077], ids=oct)
@pytest.mark.parametrize("uid", [0, 1234])
@pytest.mark.parametrize("source", ["tree", "tree.tar"])
def test_import_and_export_obey_the_umask_as_tar_does(sandbox, node, source, uid, umask):
    node.admit_all_users()
    program = shutil.copy(shutil.which("tally"), sandbox.dir)
    sandbox.write("tree/sub/file", "v")
    run("sh", "-ec", "chmod -R a+rwX tree; tar -cf tree.tar -C tree .; chmod 644 tree.tar; "
        "mkdir -m 777 out", cwd=sandbox.dir)
    node.tally("import", sandbox.dir / "tree", "shared", on_socket=True)
    node.tally("mkdir", "--perm", "1777", "public", on_socket=True)
    # The user cannot make public private, which the source does not need.
    for command in (["import", source, "shared/own"], ["export", "out/copy", "shared"],
                    ["import", source, "public"]):
        run(program, "-s", node.socket, *command, cwd=sandbox.dir, umask=umask, user=uid,
            group=uid, extra_groups=[])
    mask = umask if uid else 0
    for path, mode in ("", 0o777), ("/sub", 0o777), ("/sub/file", 0o666):
        assert int(node.api.get(f"fs/stat?path=shared/own{path}")["mode"], 8) == mode & ~mask
        assert os.stat(f"{sandbox.dir}/out/copy{path}").st_mode & 0o7777 == mode & ~mask
