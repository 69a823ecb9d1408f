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
    # That is how a service's own file is adopted, or receives public contents.
    if place != "own" or writer not in ("mirror-file", "blob-get"):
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


def test_only_public_contents_replace_a_file_of_the_directorys_owner(store):
    for writer, status in ("blob-get", 0), ("cp", 1):
        scene = Scene(store, writer, PLACES["own"])
        scene.plant(scene.to, "file", None)
        scene.write(status=status)
        assert scene.to.stat().st_uid == USER
        assert scene.to.read_text() == ("" if status else "public")


def test_a_planted_fifo_is_no_backup(store):
    scene = Scene(store, "restore", PLACES["sticky"])
    scene.plant(scene.place / "fifo", "fifo", None)
    assert "not a regular file" in scene.write(status=1, backup=scene.place / "fifo").err


def acl_for_user(group_rights=7):
    owner, named_user, group, mask, others = 1, 2, 4, 16, 32
    return struct.pack("<I", 2) + b"".join(
        struct.pack("<HHI", tag, group_rights if tag == group else 7, USER)
        for tag in (owner, named_user, group, mask, others))


@pytest.mark.parametrize("writer", ["export", "mirror"])
def test_no_acl_of_the_user_is_inherited(store, writer):
    scene = Scene(store, writer, PLACES["own"])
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


@pytest.mark.parametrize("mode", [0o620, 0o660, 0o664, 0o666])
@pytest.mark.parametrize("owner", [0, USER + 2])
@pytest.mark.parametrize("is_sticky", [False, True])
@pytest.mark.parametrize("writer", ["blob-get", "cp"])
def test_replacement_gains_no_writer(store, writer, is_sticky, owner, mode):
    """The ACL lets the user write, but not the group, although its mask appears in the mode."""
    member = {"user": USER + 1, "group": USER + 1, "extra_groups": []}
    scene = Scene(store, writer, (owner, 0, 0o1777 if is_sticky else 0o755))
    scene.to.write_text("old")
    os.chown(scene.to, owner, member["group"])
    os.setxattr(scene.to, "system.posix_acl_access", acl_for_user(group_rights=0))
    scene.to.chmod(mode)

    def may_write(who):
        return run("test", "-w", scene.to, status=None, **who).status == 0

    assert may_write(AS_USER) and not may_write(member)
    is_replaced = scene.write().status == 0
    assert is_replaced == (writer == "blob-get" or owner == 0)
    assert not may_write(member)
    if is_sticky and is_replaced:  # the user may have moved the file there
        assert not may_write(AS_USER)
    elif writer == "blob-get":
        assert may_write(AS_USER)


@pytest.mark.parametrize("mode", [0o640, 0o660, 0o664])
@pytest.mark.parametrize("owner", [0, USER])
@pytest.mark.parametrize("is_member", [False, True])
def test_rights_of_a_group_pass_to_no_other(store, is_member, owner, mode):
    """An ordinary user cannot give the replacement every owner and group."""
    group = USER + 1
    scene = Scene(store, "blob-get", PLACES["own"])
    scene.to.write_text("old")
    os.chown(scene.to, owner, group)
    scene.to.chmod(mode)
    program = shutil.copy(shutil.which("tally"), scene.top)
    key = scene.top / "key"
    key.write_text(store.create_key())
    key.chmod(0o600)
    os.chown(key, USER, USER)
    run(program, "blob", "get", "public", scene.to,
        env={"TALLY_URL": store.url("private"), "TALLY_KEY": key},
        **{**AS_USER, "extra_groups": [group] * is_member})
    now = scene.to.stat()
    wanted = (group, mode) if is_member else (USER, 0o644 if mode & 0o004 else 0o600)
    assert (now.st_gid, now.st_mode & 0o777) == wanted


@pytest.mark.parametrize("is_inherited", [False, True])
def test_mirror_warns_of_an_acl_that_it_drops(store, is_inherited):
    scene = Scene(store, "mirror")
    env = {"TALLY_MIRROR_STATE": tempfile.mkdtemp(dir=scene.top)}
    if is_inherited:
        os.setxattr(scene.to, "system.posix_acl_default", acl_for_user(group_rights=0))
    (scene.to / "conf").write_text("old")
    for version in "adopted", "updated":
        if not is_inherited:
            os.setxattr(scene.to / "conf", "system.posix_acl_access", acl_for_user())
        store.tally("set", "warned/conf", version)
        result = store.tally("mirror", "warned", scene.to, "--once", "--adopt", env=env)
        assert ("lost its ACL" in result.err) != is_inherited


def test_rollback_returns_a_directory_with_its_acl(store):
    scene = Scene(store, "mirror")
    env = {"TALLY_MIRROR_STATE": tempfile.mkdtemp(dir=scene.top)}
    for name in "rolled/conf", "rolled/tls/key", "rolled/tls/plain/key":
        store.tally("set", name, "1")
    store.tally("mirror", "rolled", scene.to, "--once", env=env)
    directory = scene.to / "tls"
    mode = directory.stat().st_mode
    os.setxattr(directory, "system.posix_acl_access", acl_for_user(group_rights=0))
    os.setxattr(directory, "system.posix_acl_default", acl_for_user())
    directory.chmod(mode)
    acl = os.getxattr(directory, "system.posix_acl_access")
    store.tally("rm", "-r", "rolled/tls", "--yes")
    store.tally("mirror", "rolled", scene.to, "--once", "--health", f"test -e {directory}",
                env=env, status=1)
    assert os.getxattr(directory, "system.posix_acl_access") == acl
    for path in directory / "plain", directory / "plain/key":  # older than the default ACL
        assert "system.posix_acl_access" not in os.listxattr(path)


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


# The first calls save the directory, and later ones restore it.
@pytest.mark.parametrize("first", [1, 2, 3])
@pytest.mark.parametrize("call, error", [
    ("fsetxattr", "ENOSPC"), ("fsetxattr", "EOPNOTSUPP"), ("fgetxattr", "EIO"),
    ("flistxattr", "EIO")])
def test_rollback_admits_no_group_if_an_acl_cannot_be_copied(store, call, error, first):
    scene = Scene(store, "mirror")
    state = tempfile.mkdtemp(dir=scene.top)
    mirror = "mirror", "faulty", scene.to, "--once"
    for name in "faulty/conf", "faulty/tls/key":
        store.tally("set", name, "1")
    store.tally(*mirror, env={"TALLY_MIRROR_STATE": state})
    directory, name = scene.to / "tls", "system.posix_acl_access"
    os.setxattr(directory, name, acl_for_user(group_rights=0))
    directory.chmod(0o750)
    acl = os.getxattr(directory, name)
    store.tally("rm", "-r", "faulty/tls", "--yes")
    result = run_with_fault(store, call, f"{error}:when={first}+", *mirror,
                            "--reload", f"test -e {directory}", "--command-timeout", "1s",
                            status=1, state=state)
    if name not in os.listxattr(directory):
        assert directory.stat().st_mode & 0o077 == 0
        assert "cannot restore" in result.err and "restored" not in result.out
    store.tally(*mirror, "--check", "false", env={"TALLY_MIRROR_STATE": state}, status=1)
    assert os.getxattr(directory, name) == acl
    assert (directory / "key").read_text() == "1"


@pytest.mark.parametrize("call, error, status", [
    ("fremovexattr", "EIO", 1), ("fgetxattr", "EIO", 1), ("fsetxattr", "ENOSPC", 1),
    ("fremovexattr,fgetxattr", "EOPNOTSUPP", 0), ("fremovexattr,fgetxattr", "ENODATA", 0)])
def test_file_is_not_replaced_without_its_acl(store, call, error, status):
    to = Scene(store, "cp").to
    to.write_text("old")
    os.setxattr(to, "system.posix_acl_access", acl_for_user())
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
