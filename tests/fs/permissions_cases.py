# SPDX-License-Identifier: Apache-2.0
"""For each operation of the table, its equivalent in system calls.

A case is a function of a Trial. It returns the arguments of the request, and a
function that does the same below a directory. That function returns what the
user learns; `shows` extracts the same from the response."""
import collections
import errno
import fcntl
import json
import os
import stat

Case = collections.namedtuple("Case", "make target spaces shows before")
CASES = {}
FILES = "keys", "cache", "blobs"
VALUES = "keys", "cache"

# Operations that name no file, or whose rules tests/integ/test_callers.py checks.
WITHOUT_FILES = set("""
    lock_open lock_renew lock_release lock_wait fs_unlock blob_chunk_get blob_chunk_set
    blob_patch blob_retain disconnect_local disconnect_all alias_create alias_revoke backup_list ui
    watch_progress dashboard metrics_history
    """.split())


def case(*names, target="file", spaces=None, shows=None, before=None):
    """target is what t.path is: a "file", a "dir", "missing", "any" of file and
    missing, or a file in a "tree" at t.top. spaces is for operations with that
    argument. before returns a request that root makes first."""
    def register(make):
        for name in names:
            CASES.setdefault(name, []).append(Case(make, target, spaces, shows, before))
        return make
    return register


def lines(response):
    return [json.loads(line) for line in response.body.splitlines()]


def read(path):
    with open(path) as f:
        return f.read()


def write(path, flags=os.O_WRONLY | os.O_TRUNC, data=b"2\n"):
    """Like the API, this ignores fs.protected_regular."""
    fd = os.open(path, flags | (0 if os.path.exists(path) else os.O_CREAT), 0o666)
    try:
        os.write(fd, data)
    finally:
        os.close(fd)


def find(root, top, accept):
    """Return the files that find(1) prints and accept admits."""
    found = set()
    for entry in list(os.scandir(root + top)):
        name = f"{top}/{entry.name}"
        try:
            if entry.is_dir():
                found |= find(root, name, accept)
            elif accept(root + name):
                found.add(name)
        except PermissionError:
            pass
    return found


def omitting(root, top, accept):
    try:
        return find(root, top, accept)
    except PermissionError:
        return set()


# --- Contents

@case("get", "cache_get", shows=lambda r: r.json["data"])
@case("blob_get", shows=lambda r: r.body.decode())
@case("fs_read", spaces=VALUES, shows=lambda r: r.json["data"])
@case("events", shows=lambda r: "%d\n" % r.json["events"][0]["data"])
def reading(t):
    return {}, lambda root: read(root + t.path)


@case("blob_verify", "subscribe", "lock_show")
def opening(t):
    return {}, lambda root: open(root + t.path).close()


@case("fs_topic")
def reading_bytes(t):
    return {"size": 9}, lambda root: open(root + t.path).close()


@case("set", "cache_set", "blob_set", target="any")
@case("fs_write", target="any", spaces=VALUES)
def writing(t):
    return {"body": "2\n"}, lambda root: write(root + t.path)


@case("publish", target="any")
def publishing(t):
    return {"body": "2\n"}, lambda root: write(root + t.path, os.O_WRONLY | os.O_APPEND)


@case("fs_write", target="any", spaces=VALUES)
def appending(t):
    return {"mode": "append", "body": "2\n"}, publishing(t)[1]


@case("blob_commit", target="any")
def committing(t):
    return {"size": 0, "body": ""}, lambda root: write(root + t.path, data=b"")


@case("load", target="any", spaces=["keys"])
def loading(t):
    return {"body": '{"key":"%s","value":"2\\n"}' % t.path}, writing(t)[1]


@case("setnx", "cache_setnx", target="any")
def creating(t):
    return {"value": "2\n"}, lambda root: write(root + t.path, os.O_WRONLY | os.O_CREAT | os.O_EXCL)


@case("cas", "cache_cas")
def swapping(t):
    return {"old_value": "1\n", "new_value": "2\n"}, lambda root: write(root + t.path, os.O_RDWR)


@case("bump", "cache_bump", target="any")
def counting(t):
    return {"value": 1}, lambda root: write(root + t.path, os.O_RDWR)


@case("fs_truncate", "fs_setattr", spaces=VALUES)
def truncating(t):
    return {"size": 1}, lambda root: os.truncate(root + t.path, 1)


@case("fs_ttl", spaces=VALUES)
def expiring(t):
    """Cancelling an expiry needs the same right as truncating."""
    return {"duration": "never"}, lambda root: os.truncate(root + t.path, 1)


@case("txn")
def copying(t):
    check = t.dice.choice(({"value": "1\n"}, {"exists": True}))

    def run(root):
        (read if "value" in check else os.stat)(root + t.path)
        write(root + t.other)
    return {"compare": [{"key": t.path, **check}],
            "then": [{"op": "set", "key": t.other, "value": "2\n"}]}, run


@case("revert", target="foreign", before=lambda t: ("set", {"key": t.path, "value": "3\n"}))
def reverting(t):
    return ({"revisions": lambda: str(t.revision), "yes": True},
            lambda root: write(root + t.path, os.O_RDWR, b"1\n"))


# --- Names

@case("delete", "cache_delete", "blob_delete", "topic_delete")
@case("fs_unlink", spaces=FILES)
def removing(t):
    return {}, lambda root: os.unlink(root + t.path)


@case("cad", "cache_cad")
def removing_if_equal(t):
    return {"old_value": "1\n"}, lambda root: read(root + t.path) and os.unlink(root + t.path)


@case("fs_mkdir", target="missing", spaces=FILES)
def making_directory(t):
    return {}, lambda root: os.mkdir(root + t.path)


@case("apply", target="missing", spaces=("keys", "blobs"))
def applying(t):
    record = '{"type":"dir","space":"%s","key":"%s"}' % (t.space, t.path)
    return {"prefix": t.path + "/", "expect": "0" * 32, "body": record}, making_directory(t)[1]


@case("fs_rmdir", target="dir", spaces=FILES)
def removing_directory(t):
    return {}, lambda root: os.rmdir(root + t.path)


@case("fs_mknod", target="missing", spaces=FILES)
def making_node(t):
    name, kind, rdev = t.dice.choice((("fifo", stat.S_IFIFO, 0), ("char", stat.S_IFCHR, 259)))
    return {"type": name, "rdev": rdev}, lambda root: os.mknod(root + t.path, kind | 0o644, rdev)


@case("fs_symlink", target="missing", spaces=FILES)
def making_link(t):
    return {"body": "x"}, lambda root: os.symlink("x", root + t.path)


@case("fs_rename", spaces=FILES)
def renaming(t):
    return {"to": t.other}, lambda root: os.rename(root + t.path, root + t.other)


@case("fs_rename", target="dir", spaces=FILES)
def renaming_directory(t):
    return {"to": t.other + "2"}, lambda root: os.rename(root + t.path, root + t.other + "2")


@case("fs_link", spaces=("keys", "blobs"),
      target="file" if read("/proc/sys/fs/protected_hardlinks") == "1\n" else "own")
def linking(t):
    return {"to": t.other + "2"}, lambda root: os.link(root + t.path, root + t.other + "2")


# --- Attributes

@case("fs_stat", spaces=FILES, shows=lambda r: r.json["uid"])
def examining(t):
    return {}, lambda root: os.stat(root + t.path).st_uid


@case("fs_setattr", spaces=("events", *FILES))
@case("fs_setattr", target="dir", spaces=FILES)
def changing_mode(t):
    return {"perm": "640"}, lambda root: os.chmod(root + t.path, 0o640)


@case("fs_setattr", target="own", spaces=("events", *FILES))
def changing_owner(t):
    uid, gid = t.dice.choice(t.OWNERS), t.dice.choice(t.GROUPS)
    return t.dice.choice((({"uid": uid}, lambda root: os.chown(root + t.path, uid, -1)),
                          ({"gid": gid}, lambda root: os.chown(root + t.path, -1, gid))))


@case("fs_setattr", spaces=("events", *FILES))
def changing_time(t):
    return {"mtime_ns": 5}, lambda root: os.utime(root + t.path, ns=(5, 5))


@case("fs_xattr_get", spaces=FILES, shows=lambda r: r.body)
def reading_xattr(t):
    return {"name": "user.a"}, lambda root: os.getxattr(root + t.path, "user.a")


@case("fs_xattr_set", spaces=FILES)
@case("fs_xattr_set", target="dir", spaces=FILES)
def writing_xattr(t):
    return {"name": "user.a", "body": "2"}, lambda root: os.setxattr(root + t.path, "user.a", b"2")


@case("fs_xattr_delete", spaces=FILES)
def removing_xattr(t):
    return {"name": "user.a"}, lambda root: os.removexattr(root + t.path, "user.a")


# --- Locks

def flock(path):
    try:
        fd = os.open(path, os.O_RDONLY)
    except PermissionError:
        fd = os.open(path, os.O_WRONLY)
    except FileNotFoundError:
        fd = os.open(path, os.O_RDONLY | os.O_CREAT, 0o666)
    fcntl.flock(fd, fcntl.LOCK_EX)
    os.close(fd)


@case("lock_acquire", target="any")
def acquiring(t):
    return {}, lambda root: flock(root + t.path)


@case("fs_lock", "fs_lock_test", spaces=FILES)
def locking(t):
    return {"session": t.session}, lambda root: flock(root + t.path)


@case("fs_lock", spaces=FILES)
def locking_range(t):
    shared = t.dice.random() < 0.5

    def run(root):
        with open(root + t.path, "r" if shared else "w",
                  opener=lambda path, flags: os.open(path, flags & os.O_ACCMODE)) as f:
            fcntl.lockf(f, fcntl.LOCK_SH if shared else fcntl.LOCK_EX)
    return {"session": t.session, "posix": True, "shared": shared}, run


# --- Many paths

@case("fs_list", target="tree", spaces=FILES,
      shows=lambda r: {e["name"] for e in r.json["entries"]})
def listing(t):
    return {"path": t.top + "/d"}, lambda root: set(os.listdir(root + t.top + "/d"))


@case("iterate", "cache_iterate", "blob_iterate", target="tree", shows=lambda r: set(r.json["data"]))
def finding(t):
    return {"prefix": t.top + "/"}, lambda root: find(root, t.top, bool)


@case("iterate", "cache_iterate", target="tree", shows=lambda r: {e["key"] for e in r.json["data"]})
def finding_values(t):
    return {"prefix": t.top + "/", "values": True}, lambda root: find(root, t.top, read)


@case("watch", target="tree", shows=lambda r: {c["key"] for c in lines(r) if c["op"] == "set"})
def watching(t):
    return ({"prefix": t.top + "/", "from": 0, "progress": 100},
            lambda root: find(root, t.top, read))


@case("lock_list", target="tree", shows=lambda r: {x["key"] for x in r.json["locks"]},
      before=lambda t: ("lock/acquire", {"key": t.path, "session": t.root_session}))
def listing_locks(t):
    return {"prefix": t.top + "/"}, lambda root: omitting(root, t.top, bool) & {t.path}


def files_in(member):
    return lambda r: {c["path"] for c in r.json[member] if c["kind"] == "file"}


@case("history", target="tree", shows=files_in("versions"))
def listing_changes(t):
    return {"key": t.top, "all": True, "limit": 1}, lambda root: find(root, t.top, read)


@case("diff", target="tree", shows=files_in("changes"))
def comparing(t):
    return {"path": t.top, "from": t.start, "limit": 1}, lambda root: find(root, t.top, read)


@case("dump", target="tree", shows=lambda r: {e["key"] for e in lines(r) if e["type"] == "file"})
def dumping(t):
    def run(root, top=t.top):
        names = [f"{top}/{name}" for name in os.listdir(root + top)]
        return set().union(*(run(root, n) if stat.S_ISDIR(os.stat(root + n).st_mode)
                             else read(root + n) and {n} for n in names))
    return {"prefix": t.top + "/", "only": "keys"}, run


# --- Mirrors

@case("dump_missing", target="tree", spaces=("keys", "blobs"),
      shows=lambda r: {e["key"] for e in lines(r) if e["type"] == "file"})
def outlining(t):
    return {"prefix": t.top + "/", "outline": True}, dumping(t)[1]


def requiring(rights, t, **arguments):
    def run(root):
        if not os.access(root + t.path, rights | os.X_OK, effective_ids=True):
            raise PermissionError(errno.EACCES, "access")
    return {"prefix": t.path, **arguments}, run


@case("rollout", target="dir", spaces=("keys", "blobs"))
def showing_rollout(t):
    return requiring(os.R_OK, t)


@case("rollout_report", target="dir", spaces=("keys", "blobs"))
def reporting(t):
    return requiring(os.R_OK, t, host="h", directory="/d")


@case("rollout_control", target="dir", spaces=("keys", "blobs"))
def pausing(t):
    return requiring(os.W_OK, t, verb="pause")
