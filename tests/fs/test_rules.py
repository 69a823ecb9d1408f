# SPDX-License-Identifier: Apache-2.0
"""Check each rule of rules.txt in keys/, in blobs/, and on remote mounts with ordinary API keys.
With TEST_NATIVE=DIR, check them on the local file system of DIR instead, which validates the rules
themselves."""
import ctypes
import errno
import fcntl
import os
import re
import stat
import tempfile
import time

import pytest

from tallytest import SOURCE, Node
from tallytest.files import AT_FDCWD, RENAME_EXCHANGE, RENAME_NOREPLACE, libc_call, opened, rename2
from tallytest.mount import Mount, start_remote_tree

TYPES = {"file": stat.S_ISREG, "dir": stat.S_ISDIR, "link": stat.S_ISLNK,
         "fifo": stat.S_ISFIFO, "sock": stat.S_ISSOCK, "char": stat.S_ISCHR,
         "block": stat.S_ISBLK}
NODES = {"fifo": stat.S_IFIFO, "sock": stat.S_IFSOCK, "char": stat.S_IFCHR,
         "block": stat.S_IFBLK, "file": stat.S_IFREG}
RENAMES = {"noreplace": RENAME_NOREPLACE, "exchange": RENAME_EXCHANGE,
           "both": RENAME_NOREPLACE | RENAME_EXCHANGE}
TIMES = {"a": "st_atime_ns", "m": "st_mtime_ns", "c": "st_ctime_ns"}
held = {}  # descriptors by name
noted = {}  # times by path


def check(got, wanted):
    assert got == wanted


def flags(text):
    n = 0
    for f in text.split(","):
        n |= getattr(os, "O_" + f)
    return n


def is_open(name, path, how, mode="0644"):
    held[name] = os.open(path, flags(how), int(mode, 8))


def opens(path, how, mode="0644"):
    os.close(os.open(path, flags(how), int(mode, 8)))


def write(path, text, how=os.O_WRONLY):
    with opened(path, how) as fd:
        check(os.write(fd, text.encode()), len(text))


def alloc(path, size):
    with opened(path, os.O_RDWR) as fd:
        os.posix_fallocate(fd, 0, size)


def reserve(path, size):
    with opened(path, os.O_RDWR) as fd:
        libc_call("fallocate", fd, 0, ctypes.c_long(0), ctypes.c_long(size))


def holds(path, text=""):
    with open(path, "rb") as f:
        check(f.read().replace(b"\0", b"_").decode(), text)


def note(*paths):
    """Save the times for newer and same, and wait until the clock has passed them."""
    last = 0
    for p in paths:
        st = os.lstat(p)
        noted[p] = st
        last = max(last, st.st_ctime_ns, st.st_mtime_ns)
    while time.clock_gettime_ns(5) <= last:  # CLOCK_REALTIME_COARSE
        pass


def times(path, which, is_newer):
    st = os.lstat(path)
    for t in which:
        old, new = (getattr(s, TIMES[t]) for s in (noted[path], st))
        if (new > old) != is_newer:
            raise AssertionError("%stime of %s: %d, then %d" % (t, path, old, new))


def utime(path, atime, mtime, follow="follow"):
    """Seconds and nanoseconds, or now, or omit."""
    ns = {"now": (0, (1 << 30) - 1), "omit": (0, (1 << 30) - 2)}
    spec = (ctypes.c_long * 4)()
    for i, t in enumerate((atime, mtime)):
        spec[2 * i], spec[2 * i + 1] = ns.get(t) or map(int, t.split("."))
    libc_call("utimensat", AT_FDCWD, os.fsencode(path), spec, 0 if follow == "follow" else 0x100)


def is_time(path, which, wanted):
    sec, ns = divmod(getattr(os.lstat(path), TIMES[which]), 10**9)
    check("%d.%09d" % (sec, ns), wanted)


def try_xattr(handle, name, value):
    """The attribute is either refused with ESTALE, or can be read afterwards."""
    try:
        os.setxattr(held[handle], name, value.encode())
    except OSError as error:
        check(error.errno, errno.ESTALE)
    else:
        check(os.getxattr(held[handle], name).decode(), value)


def xattrs(path, *names):
    got = [n for n in os.listxattr(path) if not n.startswith("user.tally.")]
    check(sorted(got), sorted(names))


OPS = {
    # changes
    "create": lambda p, m="0644": opens(p, "CREAT,EXCL,WRONLY", m),
    "write": write,
    "append": lambda p, t: write(p, t, os.O_WRONLY | os.O_APPEND),
    "open": opens,
    "mkdir": lambda p, m="0755": os.mkdir(p, int(m, 8)),
    "rmdir": os.rmdir,
    "unlink": os.unlink,
    "rename": os.rename,
    "rename2": lambda a, b, how: rename2(a, b, RENAMES[how]),
    "symlink": os.symlink,
    "link": os.link,
    "mknod": lambda k, p, m="0644": os.mknod(p, NODES[k] | int(m, 8), os.makedev(1, 3)),
    "chmod": lambda p, m: os.chmod(p, int(m, 8)),
    "chown": lambda p, u, g: os.chown(p, int(u), int(g)),
    "lchown": lambda p, u, g: os.lchown(p, int(u), int(g)),
    "truncate": lambda p, n: os.truncate(p, int(n)),
    "alloc": lambda p, n: alloc(p, int(n)),
    "reserve": lambda p, n: reserve(p, int(n)),
    "utime": utime,
    "umask": lambda m: os.umask(int(m, 8)) and None,
    "setx": lambda p, n, v, how="0": os.setxattr(p, n, v.encode(), int(how)),
    "rmx": os.removexattr,
    # descriptors
    "hold": is_open,
    "again": lambda new, h, how: is_open(new, "/proc/self/fd/%d" % held[h], how),
    "drop": lambda h: os.close(held.pop(h)),
    "hwrite": lambda h, at, t: check(os.pwrite(held[h], t.encode(), int(at)), len(t)),
    "hputs": lambda h, t: check(os.write(held[h], t.encode()), len(t)),
    "hread": lambda h, t="": check(
        os.pread(held[h], 4096, 0).replace(b"\0", b"_").decode(), t),
    "hflags": lambda h, how: fcntl.fcntl(held[h], fcntl.F_SETFL, flags(how)) and None,
    "htruncate": lambda h, n: os.ftruncate(held[h], int(n)),
    "hsync": lambda h: os.fsync(held[h]),
    "hchmod": lambda h, m: os.fchmod(held[h], int(m, 8)),
    "hchown": lambda h, u, g: os.fchown(held[h], int(u), int(g)),
    "htryx": try_xattr,
    "hsize": lambda h, n: check(os.fstat(held[h]).st_size, int(n)),
    "hlinks": lambda h, n: check(os.fstat(held[h]).st_nlink, int(n)),
    "hmode": lambda h, m: check(stat.S_IMODE(os.fstat(held[h]).st_mode), int(m, 8)),
    # checks
    "holds": holds,
    "is": lambda p, t: check(TYPES[t](os.lstat(p).st_mode), True),
    "stat": lambda p: os.stat(p) and None,
    "lstat": lambda p: os.lstat(p) and None,
    "mode": lambda p, m: check("%04o" % stat.S_IMODE(os.lstat(p).st_mode), m),
    "owner": lambda p, u, g: check(
        (os.lstat(p).st_uid, os.lstat(p).st_gid), (int(u), int(g))),
    "size": lambda p, n: check(os.lstat(p).st_size, int(n)),
    "links": lambda p, n: check(os.lstat(p).st_nlink, int(n)),
    "target": lambda p, t: check(os.readlink(p), t),
    "readlink": lambda p: os.readlink(p) and None,
    "list": lambda p, *names: check(sorted(os.listdir(p)), sorted(names)),
    "may": lambda p, how: check(
        os.access(p, sum(getattr(os, c + "_OK") for c in how), effective_ids=True), True),
    "getx": lambda p, n, v="": check(os.getxattr(p, n).decode(), v),
    "listx": xattrs,
    "chdir": os.chdir,
    # times
    "note": note,
    "newer": lambda p, which: times(p, which, True),
    "same": lambda p, which: times(p, which, False),
    "time": is_time,
}


def word(w):
    """<N> is N letters, <NxHH> N bytes, \\xNN a byte, '' the empty string."""
    w = re.sub(r"<(\d+)x(..)>", lambda m: ("\\x" + m[2]) * int(m[1]), w)
    w = re.sub(r"<(\d+)>", lambda m: "n" * int(m[1]), w)
    w = re.sub(rb"\\x(..)", lambda m: bytes([int(m[1], 16)]), w.encode())
    return os.fsdecode(b"" if w == b"''" else w)


def check_line(line):
    """One line: [UID[+GROUP]] OPERATION ARGUMENT... [ERRNO]"""
    words = [word(w) for w in line.split()]
    user = re.fullmatch(r"(\d+)(?:\+(\d+))?", words[0])
    if user:
        words.pop(0)
        os.setgroups([int(user[2])] if user[2] else [])
        os.setegid(int(user[1]))
        os.seteuid(int(user[1]))
    wanted = [None]
    if re.fullmatch(r"E[A-Z0-9]+(/E[A-Z0-9]+)*", words[-1]):
        wanted = [getattr(errno, w) for w in words.pop().split("/")]
    got = None
    try:
        OPS[words[0]](*words[1:])
    except OSError as e:
        got = e.errno
    finally:
        if user:
            os.seteuid(0)
            os.setegid(0)
            os.setgroups([])
    if got not in wanted:
        raise AssertionError("%s, not %s" % tuple(
            os.strerror(n) if n else "success" for n in (got, wanted[0])))


def read_rules():
    """Return the name, tag and numbered lines of each rule."""
    rules = []
    for number, line in enumerate((SOURCE / "tests/fs/rules.txt").read_text().splitlines(), 1):
        line = line.split("#")[0].strip()
        if line.startswith("="):
            rules.append((line.split()[1], line.partition("[")[2].rstrip("]"), []))
        elif line:
            rules[-1][2].append((number, line))
    return rules


def cases():
    """Combine each rule with the places in which it applies."""
    exempt = ({"native": ("ours", "keys")} if os.environ.get("TEST_NATIVE")
              else {"keys": (), "blobs": ("keys",), "remote": (), "confined": ("keys",)})
    for place, tags in exempt.items():
        for name, tag, lines in read_rules():
            needs_root = any(re.match(r"\d|l?chown|mknod", l) for _, l in lines)
            if tag not in tags:
                yield pytest.param(place, name, lines, id=f"{place}-{name}",
                                   marks=[pytest.mark.root] * needs_root)


@pytest.fixture(scope="module")
def places(module_sandbox, remote_cluster):
    if native := os.environ.get("TEST_NATIVE"):
        return {"native": module_sandbox.enter_context(tempfile.TemporaryDirectory(dir=native))}
    node = Node(module_sandbox, socket_only=True).start()
    local = Mount(module_sandbox, node, "local", "allow_other").start()
    _, remote = start_remote_tree(module_sandbox, remote_cluster, "remote", "keys", "app",
                                  has_prefix=False, has_subdir=False)
    _, confined = start_remote_tree(module_sandbox, remote_cluster, "confined", "blobs", "app",
                                    has_prefix=True, has_subdir=True)
    return {"keys": f"{local}/keys", "blobs": f"{local}/blobs", "remote": remote,
            "confined": confined}


def is_denied_to_keys(line):
    """An ordinary API key creates no device and no set-ID file."""
    set_id = re.search(r"(?:chmod|create|open|hold) (\S+) .*\b0?[2-7][0-7]{3}$", line)
    return re.match("mknod (char|block)", line) or (set_id and not os.path.isdir(set_id[1]))


@pytest.mark.parametrize("place, name, lines", list(cases()))
def test_rule(places, place, name, lines):
    held.clear()
    noted.clear()
    os.chdir(places[place])
    os.mkdir(name)
    os.chmod(name, 0o777)
    os.chdir(name)
    for number, line in lines:
        print(f"rules.txt:{number}: {line}")
        if place in ("remote", "confined") and is_denied_to_keys(line):
            if not line[0].isdigit():  # for a user, the kernel may clear the bit instead
                check_line(f"{line} EPERM")
            break
        check_line(line)
    for fd in held.values():
        os.close(fd)
