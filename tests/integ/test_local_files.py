# SPDX-License-Identifier: Apache-2.0
"""Root runs every command that writes local files against a hostile local user and a hostile
publisher ("Threat model" in doc/SECURITY.md)."""
import contextlib
import ctypes
import itertools
import os
import shlex
import shutil
import signal
import struct
import tempfile
from pathlib import Path

import pytest
from tallytest import DEADLINE_S, FULL, Node, run
from tallytest.mount import Mount

pytestmark = pytest.mark.root
USER = 4321
AS_USER = {"user": USER, "group": USER, "extra_groups": []}
SECRET = b"the-secret-itself"
RACES = 100 if FULL else 3
AT_FDCWD, RENAME_EXCHANGE = -100, 2

# The last name of the destination, and the command. Only vault/ keeps the secret private.
WRITERS = {
    "export": ("dir", "export {to} {tree}"),
    "export-tar": ("file.tar", "export {to} {tree}"),
    "blob-get": ("file", "blob get public {to}"),
    "cp": ("file", "cp /keys/{tree}/file {to}"),
    "backup-download": ("file", "backup download {id} {to}"),
    "support-bundle": ("new", "support-bundle {to}"),
    "restore": ("dir", "restore --from {backup} -D {to}"),
    "recover": ("data", "recover --yes --force -D {to}"),
    "mirror": ("dir", "mirror {tree} {to} --once --adopt"),
    "mirror-file": ("file", "mirror {tree}/file {to} --once --adopt"),
    "mirror-prepare": ("dir", "mirror {tree} {to} --once --prepare 'echo >$TALLY_STAGED/link'"),
    # For these, the destination is TMPDIR.
    "edit": ("tmp", "edit {tree}/file"),
    "apply-check": ("tmp", "apply {source} applied --dry-run --check true"),
    "restore-dry-run": ("tmp", "restore --from {backup} -D {source}/none --dry-run"),
}
DOWNLOADS = "export-tar", "blob-get", "cp", "backup-download"
ACCESS_ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
# The owner, group and mode of a directory that the user can write to.
PLACES = {"own": (USER, USER, 0o755), "group": (0, USER, 0o775), "sticky": (0, 0, 0o1777)}
if FULL:
    PLACES["all"] = 0, 0, 0o777


@pytest.fixture(scope="module")
def store(module_sandbox):
    """A node with a secret, and the values for the commands in `words`."""
    box = module_sandbox
    box.dir.chmod(0o755)
    node = Node(box, "node", "--listen-private", "127.0.0.1:0").start()
    node.dir.chmod(0o700)
    source = box.write("node/source/app/file", SECRET, 0o644).parents[1]
    source.chmod(0o700)
    node.tally("import", source, "vault")
    node.tally("blob", "put", "public", input="public")
    node.words = {"id": node.tally("backup", "new").out.strip(), "backup": node.dir / "backup",
                  "source": source, "tree": "vault/app"}
    node.tally("backup", "download", node.words["id"], node.words["backup"])
    node.stopped = Node(box, "stopped").start()
    node.stopped.stop()
    (node.stopped.data / "RECOVERING").write_text("10" * 16 + "\n")  # gives recover work to do
    return node


class Scene:
    """The destination place/a/b/LEAF, and a sentinel tree with the same names."""

    def __init__(self, store, writer, place=(0, 0, 0o755)):
        self.store = store
        self.leaf, self.command = WRITERS[writer]
        if self.leaf == "tmp" and os.environ.get("enable_sanitizers") == "thread":
            pytest.skip("ThreadSanitizer writes to TMPDIR before main()")
        self.top = Path(tempfile.mkdtemp(dir=store.sandbox.dir))
        self.top.chmod(0o755)
        self.place, self.sentinel = self.top / "place", self.top / "sentinel"
        self.levels = "a", "a/b", f"a/b/{self.leaf}"
        self.to = self.place / self.levels[-1]
        for tree in self.place, self.sentinel:
            (tree / "a/b").mkdir(parents=True)
            if self.leaf == "data":
                shutil.copytree(store.stopped.data, tree / "a/b/data")
            elif self.leaf in ("dir", "tmp"):
                (tree / "a/b" / self.leaf).mkdir(0o700)
        for name in "file", "file.tar":
            (self.sentinel / "a/b" / name).write_text("original")
        self.sentinel.chmod(0o700)
        for path in self.place, self.place / "a", self.place / "a/b":
            os.chown(path, *place[:2])
            path.chmod(place[2])
        self.before = self.describe_sentinel()

    def describe_sentinel(self):
        return {path: (path.lstat().st_ctime_ns, path.lstat().st_size, path.lstat().st_mode)
                for path in [self.sentinel, *self.sentinel.rglob("*")]}

    def write(self, status=(0, 1), **words):
        """Run the command, which must end and leave the sentinel unchanged."""
        command = self.command.format(**{**self.store.words, "to": self.to, **words})
        env = {"VISUAL": "true", "TALLY_MIRROR_STATE": tempfile.mkdtemp(dir=self.top)}
        if self.leaf == "tmp":
            env["TMPDIR"] = self.to
        result = self.store.tally(*shlex.split(command), env=env, status=status, timeout=DEADLINE_S)
        assert self.describe_sentinel() == self.before
        return result

    def plant(self, path, kind, level):
        if kind == "fifo":
            os.mkfifo(path)
        elif kind == "file":
            path.touch()
        elif kind == "directory":
            (path / self.to.relative_to(self.place / level)).mkdir(parents=True)
        else:
            path.symlink_to(self.sentinel / level)
        if kind != "renamed-link":  # one of root's, which the user has moved here
            os.lchown(path, USER, USER)

    @contextlib.contextmanager
    def planted(self, kind, level):
        path, aside = self.place / level, self.top / "aside"
        if path.exists():
            path.rename(aside)
        self.plant(path, kind, level)
        yield path
        self.assert_secret()
        run("rm", "-rf", path)
        if aside.exists():
            aside.rename(path)

    def assert_secret(self):
        assert not run("grep", "-rls", SECRET, self.top, status=None, **AS_USER).out
        # A backup is compressed, so the user must receive no data at all.
        assert not run("find", self.top, "-type", "f", "-uid", USER, "-size", "+0").out

    def sees_secret(self):
        for directory, _, names in os.walk(self.place):
            for name in names:
                with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
                    fd = os.open(f"{directory}/{name}", os.O_RDONLY | os.O_NONBLOCK)
                    stack.callback(os.close, fd)
                    if SECRET in os.read(fd, 1 << 20):
                        return True
        return False

    @contextlib.contextmanager
    def attacked(self, path, decoys):
        """The user keeps exchanging path with the decoys, and exits on seeing the secret."""
        exchange = ctypes.CDLL(None).renameat2
        pid = os.fork()
        if pid == 0:
            try:
                os.setgroups([])
                os.setgid(USER)
                os.setuid(USER)
                while not self.sees_secret():
                    for decoy in decoys * 50:
                        exchange(AT_FDCWD, bytes(path), AT_FDCWD, bytes(decoy), RENAME_EXCHANGE)
            finally:
                os._exit(1)
        try:
            yield
        finally:
            os.kill(pid, signal.SIGKILL)
            _, status = os.waitpid(pid, 0)
        assert os.WIFSIGNALED(status), "the user has read the secret"


@pytest.mark.parametrize("writer", WRITERS)
def test_roots_links_are_followed(store, writer):
    scene = Scene(store, writer)
    scene.top.chmod(0o1777)
    (scene.top / "first").symlink_to(scene.top / "second")
    (scene.top / "second").symlink_to("place/a/../a/")
    scene.to = scene.top / "first/b" / scene.leaf
    with scene.attacked(scene.to, []):
        scene.write(status=0)
    scene.assert_secret()


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("writer", WRITERS)
def test_planted(store, writer, place):
    scene = Scene(store, writer, PLACES[place])
    kinds = ["link", "fifo"]
    # That is how a service's own file is adopted.
    if place != "own" or writer != "mirror-file":
        kinds.append("file")
    if place != "sticky":
        kinds.append("renamed-link")
    if (writer, place) != ("restore", "own"):  # that is how a service gets its data
        kinds.append("directory")
    for kind, level in itertools.product(kinds, scene.levels):
        with scene.planted(kind, level) as path:
            result = scene.write()
            if "link" in kind and path != scene.to:  # the last name may be replaced instead
                assert result.status and f"{path} is a symbolic link" in result.err + result.out


@pytest.mark.parametrize("writer", WRITERS)
def test_every_link_and_the_way_to_it_are_checked(store, writer):
    scene = Scene(store, writer)
    os.chown(scene.place, USER, USER)
    (scene.top / "first").symlink_to("place/a/b")
    scene.to = scene.top / "first" / scene.leaf
    with scene.planted("renamed-link", "a/b"):
        assert "place/a/b is a symbolic link" in scene.write(status=1).err


@pytest.mark.parametrize("writer", WRITERS)
def test_exchanged(store, writer):
    for place, depth in itertools.product(("own", "group"), range(3)):
        scene = Scene(store, writer, PLACES[place])
        level = scene.levels[depth]
        path = scene.place / level
        if not path.exists():
            path.touch(0o600)
        decoys = [path.with_name(kind) for kind in ("link", "fifo")]
        for decoy in decoys:
            scene.plant(decoy, decoy.name, level)
        with scene.attacked(path, decoys):
            for _ in range(RACES):
                scene.write()


@pytest.mark.parametrize("writer", [w for w in WRITERS if "{tree}" in WRITERS[w][1]])
def test_hostile_publisher(store, writer):
    scene = Scene(store, writer)
    key = store.sandbox.write(
        "key", store.create_key("--role", "readwrite", "--prefix", f"{writer}/"))

    def publish(*words, status=0):
        run("tally", "-u", store.url("private"), *words, env={"TALLY_KEY": key}, status=status)

    publish("set", "vault/app/file", "x", status=1)
    publish("get", "vault/app/file", status=1)
    publish("set", f"{writer}/file", "x", "--perm", "6777", status=1)
    publish("set", f"{writer}/file", "x")
    publish("chown", "65534:65534", f"{writer}/file")
    publish("chmod", "6777", f"{writer}/file")
    for name in "-rf", "new\nline", "..\\x", "$(reboot)", "x" * 255, "../../../../sentinel/x":
        publish("set", f"{writer}/{name}", "x", status=None)
    scene.write(tree=writer)
    publish("symlink", f"{writer}/link", scene.sentinel / "a/b/file")
    publish("symlink", f"{writer}/up", "../../../../sentinel")
    publish("set", f"{writer}/up/x", "x", status=None)
    scene.to = scene.to if scene.leaf == "tmp" else scene.to.with_name(f"second-{scene.leaf}")
    scene.write(tree=writer)
    publish("rm", f"{writer}/up")
    publish("set", f"{writer}/up/x", "x")
    scene.write(tree=writer)
    assert not run("find", scene.top, "-type", "f", "-uid", 0, "-perm", "/6000").out


@pytest.mark.parametrize("kind", ["link", "fifo", "file"])
@pytest.mark.parametrize("setting", ["TALLY_LOG_OUTPUT", "TALLY_PID_FILE"])
def test_daemons_files(store, setting, kind):
    for place in PLACES.values():
        scene = Scene(store, "blob-get", place)
        with scene.planted(kind, "a/b/file"):
            result = run("tallyd", "-c", "/dev/null", "-D", scene.top / "data", "-s",
                         scene.top / "s", env={setting: scene.to}, status=1, timeout=DEADLINE_S)
        assert "another user could have put" in result.err
        assert scene.describe_sentinel() == scene.before


@pytest.fixture(scope="module")
def mount(store):
    mount = Mount(store.sandbox, store, "mount").start()
    os.chmod(f"{mount}/keys", 0o755)
    return mount


@pytest.mark.parametrize("writer", WRITERS)
def test_a_published_link_is_not_roots_own(store, mount, writer):
    scene = Scene(store, writer)
    mounted = Path(f"{mount}/keys/links/{writer}")
    mounted.mkdir(parents=True)
    (mounted / "a").symlink_to(scene.sentinel / "a")
    store.tally("mirror", f"links/{writer}", scene.top / "live", "--once")
    store.tally("export", scene.top / "copy", f"links/{writer}")
    for tree in scene.top / "live", scene.top / "copy", mounted:
        scene.to = tree / "a/b" / scene.leaf
        assert f"{tree.name}/a is a symbolic link" in scene.write(status=1).err


def test_a_published_link_stays_marked_in_a_mirrors_state_and_rollback(store, mount):
    scene = Scene(store, "cp")
    live, state = scene.top / "live", scene.top / "state"
    mirror = "mirror", "rolled", live, "--once", "--state-dir", state
    link = Path(f"{mount}/keys/rolled/a")
    store.tally("set", "rolled/conf", "1")
    mount.catch_up()
    link.symlink_to(scene.sentinel / "a")
    store.tally(*mirror)
    link.unlink()
    # As if the state were on another file system.
    result = run_with_fault(
        store, "linkat", "EXDEV", *mirror, "--reload", f"test -L {live}/a", status=None)
    assert result.status and (live / "a").is_symlink()
    for tree in live, state / "current":
        scene.to = tree / "a/b" / scene.leaf
        assert "/a is a symbolic link" in scene.write(status=1).err


def test_a_published_fifo_blocks_no_command(store, mount):
    top = Scene(store, "cp").top
    store.tally("mkdir", "fifos")
    store.tally("mknod", "fifos/file.tar", "fifo")
    store.tally("export", top / "copy", "fifos")
    store.tally("import", top / "copy", "fifos-again")
    mount.catch_up()
    readers = ["cp {to} x", "blob put x {to}", "load {to}", "import {to} x"]
    for command in [WRITERS[w][1] for w in DOWNLOADS] + readers:
        for tree in top / "copy", f"{mount}/keys/fifos":
            words = command.format(to=f"{tree}/file.tar", **store.words).split()
            assert "not a regular file" in store.tally(*words, status=1, timeout=DEADLINE_S).err


def test_a_planted_fifo_is_no_backup(store):
    scene = Scene(store, "restore", PLACES["sticky"])
    scene.plant(scene.place / "fifo", "fifo", None)
    assert "not a regular file" in scene.write(status=1, backup=scene.place / "fifo").err


def acl_for_user(group_rights=7):
    owner, named_user, group, mask, others = 1, 2, 4, 16, 32
    return struct.pack("<I", 2) + b"".join(
        struct.pack("<HHI", tag, group_rights if tag == group else 7, USER)
        for tag in (owner, named_user, group, mask, others))


@pytest.mark.parametrize("owner", [0, USER])
@pytest.mark.parametrize("writer", ["export", "mirror"])
def test_no_acl_of_the_user_is_inherited(store, writer, owner):
    scene = Scene(store, writer, (owner, owner, 0o755))
    scene.to.chmod(0o755)
    os.setxattr(scene.to, "system.posix_acl_default", acl_for_user())
    store.tally("set", "team/file", SECRET, "--perm", "640")
    scene.write(status=0, tree="team")
    scene.assert_secret()


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("writer", [w for w in WRITERS if WRITERS[w][0].startswith("file")])
def test_no_acl_of_a_moved_file_is_retained(store, writer, place):
    """Root once wrote the file in the user's directory, where it inherited that ACL."""
    scene = Scene(store, writer, PLACES[place])
    scene.to.write_text("report")
    os.setxattr(scene.to, "system.posix_acl_access", acl_for_user())
    scene.to.chmod(0o640)
    scene.write()
    scene.assert_secret()


def rights(path):
    status = path.stat()
    return status.st_uid, status.st_gid, status.st_mode, ACCESS_ACL in os.listxattr(path)


@pytest.mark.parametrize("owner, group, mode, refusal", [
    (USER, 0, 0o644, "belongs to user"), (0, USER, 0o640, "belongs to group"),
    (0, USER, 0o604, "belongs to group"), (0, 0, 0o660, "has an ACL"),
    (0, USER, 0o644, None), (0, USER, 0o600, None), (0, 0, 0o4666, None)])
@pytest.mark.parametrize("writer", DOWNLOADS)
def test_download_inherits_nothing_or_suggests_a_redirection(
        store, writer, owner, group, mode, refusal):
    scene = Scene(store, writer, (0, 0, 0o755))
    to = scene.to.with_name("a b.tgz")
    scene.write(status=0, to=f"'{to}'")
    contents, fresh = run("zcat", "-f", to).stdout, to.stat().st_mode
    to.write_text("old")
    os.chown(to, owner, group)
    if refusal == "has an ACL":
        os.setxattr(to, ACCESS_ACL, acl_for_user(group_rights=0))
    to.chmod(mode)
    before = rights(to)
    result = scene.write(status=1 if refusal else 0, to=f"'{to}'")
    if refusal:
        assert refusal in result.err and to.read_text() == "old"
        assert "in a root shell" in result.err
        assert ("umask 077" in result.err) == (fresh & 0o077 == 0)
        advice = "sh", "-c", result.err.split("`")[1]
        run(*advice, env={"TALLY_URL": "invalid://", "TMPDIR": to.parent}, status=(1, 2, 3))
        assert to.read_bytes() == b"old"
        run(*advice, env={"TALLY_SOCKET": store.socket, "TMPDIR": to.parent})
    assert rights(to) == (before if refusal else (0, 0, fresh & before[2], False))
    assert run("zcat", "-f", to).stdout == contents
    assert to.read_bytes().startswith(b"\x1f\x8b") or writer != "export-tar"
    assert os.listdir(to.parent) == [to.name]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("writer", DOWNLOADS)
def test_root_is_not_told_to_redirect_into_a_planted_file(store, writer, place):
    scene = Scene(store, writer, PLACES[place])
    scene.plant(scene.to, "file", None)
    assert "let only that user run" in scene.write(status=1).err


@pytest.mark.parametrize("writer", DOWNLOADS)
def test_download_can_be_repeated(store, mount, writer):
    scene = Scene(store, writer, (0, USER, 0o2775))
    os.setxattr(scene.to.parent, DEFAULT_ACL, acl_for_user())
    for to in [scene.to, Path(f"{mount}/blobs/{writer}.tar")] * 2:
        scene.write(status=0, to=to)
        assert ACCESS_ACL not in os.listxattr(to)
    scene.assert_secret()


@pytest.mark.parametrize("owner, directory, status", [
    (USER, 0o755, 1), (USER, 0o2755, 0), (0, 0o2755, 1)])
@pytest.mark.parametrize("is_member", [False, True])
def test_rights_of_a_group_pass_to_no_other(store, is_member, owner, directory, status):
    group = USER + 1
    scene = Scene(store, "blob-get", (USER, group, directory))
    os.setxattr(scene.to.parent, DEFAULT_ACL, acl_for_user())
    scene.to.write_text("old")
    os.removexattr(scene.to, ACCESS_ACL)
    os.chown(scene.to, owner, group)
    scene.to.chmod(0o640)
    before = rights(scene.to)
    program = shutil.copy(shutil.which("tally"), scene.top)
    key = scene.top / "key"
    key.write_text(store.create_key())
    key.chmod(0o600)
    os.chown(key, USER, USER)
    run(program, "blob", "get", "public", scene.to, status=status,
        env={"TALLY_URL": store.url("private"), "TALLY_KEY": key},
        **{**AS_USER, "extra_groups": [group] * is_member})
    assert rights(scene.to) == before
    assert scene.to.read_text() == ("old" if status else "public")


def mirror_before_update(store):
    """Return a target and its command. The next version changes conf and removes tls."""
    scene = Scene(store, "mirror")
    prefix = scene.top.name
    mirror = "mirror", prefix, scene.to, "--once", "--state-dir", scene.top / "state"
    for directory in scene.top, scene.to:
        os.setxattr(directory, DEFAULT_ACL, acl_for_user())
    for name in "conf", "same", "tls/key":
        store.tally("set", f"{prefix}/{name}", "1")
    store.tally(*mirror)
    store.tally("set", f"{prefix}/conf", "2")
    store.tally("rm", "-r", f"{prefix}/tls", "--yes")
    return scene.to, mirror


@pytest.mark.parametrize("name, acl", [
    ("conf", ACCESS_ACL), ("tls/key", ACCESS_ACL), ("tls", ACCESS_ACL), ("tls", DEFAULT_ACL)])
def test_mirror_changes_nothing_until_an_acl_is_removed(store, name, acl):
    to, mirror = mirror_before_update(store)
    os.setxattr(to / name, acl, acl_for_user())
    run("setfacl", "-m", f"u:{USER}:r", to / "same")
    before = {path: path.stat().st_ctime_ns for path in [to, *to.rglob("*")]}
    for options in ["--dry-run"], []:
        result = store.tally(*mirror, *options, status=1)
        assert f"{to / name} has an ACL" in result.err and "setfacl -b" in result.err
    assert {path: path.stat().st_ctime_ns for path in before} == before
    run("setfacl", "-b", to / name)
    store.tally(*mirror)
    assert (to / "conf").read_text() == "2" and not (to / "tls").exists()


@pytest.mark.parametrize("name, added", [("new", "new"), ("dir/new", "dir")])
def test_mirror_warns_that_it_ignores_a_default_acl(store, name, added):
    to, mirror = mirror_before_update(store)
    assert "ACL" not in store.tally(*mirror).err
    store.tally("set", f"{mirror[1]}/{name}", "1")
    for options in ["--dry-run"], []:
        assert f"{to / added} does not inherit the default" in store.tally(*mirror, *options).err
    run("setfacl", "-k", "-m", f"u:{USER}:rx", to)
    store.tally("set", f"{mirror[1]}/later", "1")
    assert "ACL" not in store.tally(*mirror).err


def test_mirror_refuses_an_acl_from_prepare(store):
    to, mirror = mirror_before_update(store)
    result = store.tally(*mirror, "--prepare", f"setfacl -m u:{USER}:r $TALLY_STAGED/conf",
                         status=1)
    assert 'conf" an ACL' in result.err and (to / "conf").read_text() == "1"


def test_rollback_gives_the_mask_of_a_saved_acl_to_no_group(store):
    """0.12.0 saved directories with their ACLs."""
    to, mirror = mirror_before_update(store)
    saved = mirror[-1] / "undo/dir/tls"
    health = f"test -e {to}/tls || {{ setfacl -m u:{USER}:rx,g::-,o::- {saved}; sleep 60; }}"
    result = store.tally(*mirror, "--health", health, "--command-timeout", "1s", status=1)
    assert f"{saved} has an ACL" in result.err
    assert (to / "tls").stat().st_mode & 0o077 == 0
    run("setfacl", "-b", saved)
    store.tally(*mirror, "--check", "false", status=1)
    assert (to / "tls/key").read_text() == (to / "conf").read_text() == "1"
    assert not run("getfacl", "-Rs", to / "tls", to / "conf").out


def run_with_fault(store, call, error, *command, status, state=None):
    """Run tally, whose system call `call` always fails with the errno name `error`."""
    state = state or tempfile.mkdtemp(dir=store.sandbox.dir)
    return run("strace", "-f", "-o", "/dev/null", "-e", f"inject={call}:error={error}",
               "-E", "LSAN_OPTIONS=detect_leaks=0", "tally", "-s", store.socket, *command,
               env={"TALLY_MIRROR_STATE": state}, status=status)


def test_attribute_that_cannot_be_saved_holds_up_no_update(store):
    scene = Scene(store, "mirror")
    state = tempfile.mkdtemp(dir=scene.top)
    mirror = "mirror", "marked", scene.to, "--once"
    for name in "marked/conf", "marked/old/conf":
        store.tally("set", name, "1")
    store.tally(*mirror, env={"TALLY_MIRROR_STATE": state})
    os.setxattr(scene.to / "old", "user.note", b"1")
    store.tally("rm", "-r", "marked/old", "--yes")
    run_with_fault(store, "fsetxattr", "ENOSPC", *mirror, status=0, state=state)
    assert os.listdir(scene.to) == ["conf"]


@pytest.mark.parametrize("call, error, status", [
    ("fremovexattr", "EIO", 1), ("lgetxattr", "EIO", 1), ("fchmod", "EIO", 1),
    ("fremovexattr,lgetxattr", "EOPNOTSUPP", 0), ("fremovexattr,lgetxattr", "ENODATA", 0)])
def test_file_is_not_replaced_if_its_rights_are_uncertain(store, call, error, status):
    to = Scene(store, "cp").to
    to.write_text("old")
    to.chmod(0o640)
    run_with_fault(store, call, error, "blob", "get", "public", to, status=status)
    assert to.read_text() == ("old" if status else "public")
    assert os.listdir(to.parent) == [to.name]


@pytest.mark.parametrize("writer", ["export", "mirror"])
def test_failure_to_remove_an_acl_is_an_error(store, writer):
    to = Scene(store, writer, PLACES["own"]).to
    command = WRITERS[writer][1].format(to=to, **store.words).split()
    result = run_with_fault(store, "removexattr,fremovexattr", "EIO", *command, status=1)
    assert "ACL" in result.err and not (to / "file").exists()


@pytest.mark.parametrize("error, status", [("ENOSPC", 1), ("EOPNOTSUPP", 0), ("EPERM", 0)])
def test_export_reports_a_link_that_it_cannot_mark(store, error, status):
    scene = Scene(store, "export")
    (scene.top / "links").mkdir()
    (scene.top / "links/link").symlink_to("/etc")
    store.tally("import", scene.top / "links", error)
    result = run_with_fault(store, "lsetxattr", error, "export", scene.to, error, status=status)
    assert "cannot mark" in result.err
    assert (scene.to / "link").is_symlink() == (status == 0)


@pytest.mark.parametrize("path", ["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"])
def test_descriptors_are_destinations(store, path):
    assert store.tally("blob", "get", "public", path).out == "public"


def test_ordinary_user_follows_only_own_links(sandbox, node):
    node.admit_all_users()
    node.tally("blob", "put", "public", input="public")
    program = shutil.copy(shutil.which("tally"), sandbox.dir)
    link = sandbox.dir / "shared/link"
    link.parent.mkdir()
    link.parent.chmod(0o777)
    link.symlink_to("file")
    for owner, status in (USER + 1, 1), (USER, 0):
        os.lchown(link, owner, owner)
        run(program, "-s", node.socket, "blob", "get", "public", link, status=status, **AS_USER)
        assert link.exists() == (status == 0)


@pytest.mark.parametrize("command", ["import", "load"])
def test_a_failed_read_is_not_the_end_of_the_input(store, sandbox, command):
    path, trace = sandbox.dir / "input", sandbox.dir / "trace"
    names = [sandbox.write(f"unread-{i}", "").name for i in range(32)]
    if command == "import":  # empty files, so that every read ends between two members
        run("tar", "-cf", path, "-C", sandbox.dir, *names)
    else:
        path.write_text("".join(f'{{"key": "{name}", "value": ""}}\n' for name in names))

    def run_traced(*options, status):
        run("strace", "-o", trace, "-P", path, "-e", "trace=read", *options, "tally", command, path,
            env={"TALLY_SOCKET": store.socket, "LSAN_OPTIONS": "detect_leaks=0"}, status=status)

    run_traced(status=0)
    reads = trace.read_text().count("read(")
    assert reads > 1
    for first in range(1, reads + 1):
        run_traced("-e", f"inject=read:error=EIO:when={first}+", status=1)
