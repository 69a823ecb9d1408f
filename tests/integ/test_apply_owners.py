# SPDX-License-Identifier: Apache-2.0
"""The preview of `tally apply` shows the owner, group and mode that each entry gets."""
import itertools
import re
import shutil

import pytest

from tallytest import RAW, Node, run

pytestmark = pytest.mark.root
USER, OTHER, TEAM = 2001, 2002, 2100
numbers = itertools.count()
# The source. Each of these but "new" exists in the store, with the attributes after the colon.
FILES = {"new": None, "own": (USER, USER, "660"), "written": (OTHER, TEAM, "660"),
         "other-mode": (OTHER, TEAM, "666"), "linked": (OTHER, TEAM, "660"),
         "unwritable": (OTHER, OTHER, "664")}


@pytest.fixture(scope="module")
def node(module_sandbox):
    node = Node(module_sandbox).start().admit_all_users()
    node.program = shutil.copy(shutil.which("tally"), module_sandbox.dir)
    return node


@pytest.fixture(scope="module")
def source(module_sandbox):
    top = module_sandbox.dir / "source"
    for name in [*FILES, "sub/deep/file", "was-file/file", "setgid/file", "was-dir",
                 "implicit/file"]:
        module_sandbox.write(f"source/{name}", "new", 0o664 if name == "unwritable" else 0o660)
    (top / "link").symlink_to("new")
    run("sh", "-ec",
        f"chown -hR {USER}:{USER} .; find . -type d | xargs chmod 775; chmod g+s setgid",
        cwd=top)
    return top


def populate(node, space, top, mode, is_privileged):
    def create(route, path, uid, gid, perm, body=None):
        if route == "fs/write" and space == "blobs":
            node.api.post(f"blob/set?key={top}{path}", body, Content_Type=RAW)
        else:
            node.api.post(f"{route}?space={space}&path={top}{path}", body)
        perm = f"&perm={perm}" if perm else ""
        node.api.post(f"fs/setattr?space={space}&path={top}{path}&uid={uid}&gid={gid}{perm}")

    create("fs/mkdir", "", 0, TEAM, mode)
    for name, attributes in FILES.items():
        if attributes:
            create("fs/write", "/" + name, *attributes, "old")
    create("fs/symlink", "/link", OTHER, OTHER, None, "old")
    create("fs/write", "/was-file", OTHER, OTHER, "644", "old")
    create("fs/mkdir", "/was-dir", USER, USER, "2775")
    if is_privileged:  # a directory without a record belongs to root
        create("fs/write", "/implicit/file", OTHER, OTHER, "644", "old")
    if space != "cache":
        node.api.post(f"fs/link?space={space}&from={top}/linked&to={top}.link")


@pytest.mark.parametrize("mode", ["775", "2775"])
@pytest.mark.parametrize("below", ["", "/a/b"], ids=["existing", "new"])
@pytest.mark.parametrize("caller", ["user", "root", "key", "owned key"])
@pytest.mark.parametrize("space", ["keys", "blobs", "cache"])
def test_the_preview_is_the_outcome(sandbox, node, source, space, caller, below, mode):
    is_privileged = caller in ("root", "key")
    if space == "cache" and not below and not is_privileged:
        return  # there, a user cannot replace the files of another
    top = f"team{next(numbers)}"
    populate(node, space, top, mode, is_privileged)
    connection, user = ["-s", node.socket], {}
    if caller == "user":
        user = {"user": USER, "group": USER, "extra_groups": [TEAM]}
    elif caller != "root":
        owner = ["--owner", f"{USER}:{TEAM}"] if caller == "owned key" else []
        key = node.create_key("--prefix", f"{top}{below}/", *owner)
        connection += ["-k", sandbox.write("key", key)]

    def attributes(key):
        response = node.api.request("GET", f"fs/stat?space={space}&path={key}")
        entry = response.json
        return response.status == 200 and {"owner": f"{entry['uid']}:{entry['gid']}",
                                           "mode": int(entry["mode"], 8)}

    def apply(option):
        return run(node.program, *connection, "--json", "apply", source, f"/{space}/{top}{below}",
                   option, **user).json["changes"]

    expected = {}
    for change in apply("--dry-run"):
        shown = dict(re.findall(r"^(?:new|added) (owner|mode) (\S+)", change["patch"],
                                re.MULTILINE))
        if "mode" in shown:
            shown["mode"] = int(shown["mode"], 8)
        expected[change["key"]] = (attributes(change["key"]) or {}) | shown
    apply("--yes")
    assert len(expected) > len(FILES)
    assert {key: attributes(key) for key in expected} == expected
