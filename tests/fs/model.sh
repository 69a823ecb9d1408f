#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Random operations must give the same results and the same tree on the mount as
# in a local directory. TEST_SEED repeats a run, and TEST_STEPS lengthens it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt

cat >"$work/model.py" <<'END'
import errno, os, random, stat, sys, time

plain, mount = sys.argv[1:3]
seed = int(os.environ.get("TEST_SEED") or time.time())
steps = int(os.environ.get("TEST_STEPS") or 1500)
print("TEST_SEED=%d" % seed)
rnd = random.Random(seed)
names = ["a", "b", "c", "d"]
handles = []  # (name, flags, fd of plain, fd of mount)
log = []
os.umask(0o022)

def path():
    return "/".join(rnd.choice(names) for _ in range(rnd.choice((1, 1, 2, 3))))

def data():
    n = rnd.choice((0, 1, 5, 100, 512, 513, 4096, 5000, 65536, 65537, 100000))
    return bytes([rnd.randrange(256)]) * n

def attr(p):
    st = os.lstat(p)
    # The size and link count of a directory depend on the file system.
    return (stat.S_IFMT(st.st_mode), stat.S_IMODE(st.st_mode),
            None if stat.S_ISDIR(st.st_mode) else st.st_size)

def whole(p, body, flags):
    fd = os.open(p, flags, 0o644)
    try:
        while body:
            body = body[os.write(fd, body):]
    finally:
        os.close(fd)

def read(p):
    with open(p, "rb") as f:
        return f.read()

def both(name, call, *paths):
    """Make the call in both trees, and require the same result or errno."""
    got = []
    for root in (plain, mount):
        try:
            got.append(call(*[root + "/" + p for p in paths]))
        except OSError as e:
            got.append(errno.errorcode[e.errno])
    log.append((name, paths, got[0] if not isinstance(got[0], bytes) else len(got[0])))
    if got[0] != got[1]:
        show = [g if not isinstance(g, bytes) else (len(g), g[:20]) for g in got]
        raise SystemExit("step %d: %s %s: %s here, %s there\n%s" % (
            len(log), name, paths, show[0], show[1],
            "\n".join(map(str, log[-25:]))))
    return got[0]

def open_both():
    if len(handles) >= 6:
        return
    flags = rnd.choice((os.O_RDONLY, os.O_WRONLY, os.O_RDWR,
                        os.O_RDWR | os.O_CREAT, os.O_RDWR | os.O_APPEND,
                        os.O_WRONLY | os.O_CREAT | os.O_TRUNC,
                        os.O_WRONLY | os.O_CREAT | os.O_APPEND,
                        os.O_RDWR | os.O_CREAT | os.O_EXCL))
    p = path()
    fds = []
    def call(full):
        if os.path.isdir(full):  # a directory opens, too
            raise OSError(errno.EISDIR, "")
        fds.append(os.open(full, flags, 0o644))
        return "open"
    if both("open %o" % flags, call, p) == "open":
        handles.append((p, flags, fds[0], fds[1]))
    else:
        assert not fds

def on_handle(h, name, call):
    got = []
    for fd in h[2:]:
        try:
            got.append(call(fd))
        except OSError as e:
            got.append(errno.errorcode[e.errno])
    log.append((name, h[:2], got[0] if not isinstance(got[0], bytes) else len(got[0])))
    if got[0] != got[1]:
        show = [g if not isinstance(g, bytes) else (len(g), g[:20]) for g in got]
        raise SystemExit("step %d: %s of %s: %s here, %s there\n%s" % (
            len(log), name, h[:2], show[0], show[1],
            "\n".join(map(str, log[-25:]))))

def use_handle():
    if not handles:
        return
    h = rnd.choice(handles)
    what = rnd.randrange(6)
    writes = h[1] & os.O_ACCMODE != os.O_RDONLY
    if what == 0 and writes:
        body, at = data(), rnd.choice((0, 3, 600, 70000))
        if h[1] & os.O_APPEND:
            on_handle(h, "append", lambda fd: os.write(fd, body))
        else:
            on_handle(h, "pwrite", lambda fd: os.pwrite(fd, body, at))
    elif what == 1 and writes:
        size = rnd.choice((0, 3, 1000, 80000))
        on_handle(h, "ftruncate", lambda fd: os.ftruncate(fd, size))
    elif what == 2 and h[1] & os.O_ACCMODE == os.O_RDWR:
        on_handle(h, "pread", lambda fd: os.pread(fd, 300000, 0))
    elif what == 3:
        on_handle(h, "fsync", os.fsync)
    elif what == 4:
        on_handle(h, "fchmod", lambda fd: os.fchmod(fd, 0o640))
    else:
        close(h)

def close(h):
    on_handle(h, "close", os.close)
    handles.remove(h)

def settle():
    """Close all files, so that pending truncations take effect."""
    for h in list(handles):
        close(h)

def compare():
    settle()
    trees = []
    for root in (plain, mount):
        tree = {}
        for d, dirs, files in os.walk(root):
            for n in dirs + files:
                p = os.path.join(d, n)
                body = None
                if os.path.islink(p):
                    body = os.readlink(p)
                elif os.path.isfile(p):
                    body = read(p)
                tree[os.path.relpath(p, root)] = (attr(p), body)
        trees.append(tree)
    for n in sorted(set(trees[0]) | set(trees[1])):
        one, two = trees[0].get(n), trees[1].get(n)
        if one != two:
            short = [t if t is None else (t[0], t[1] and len(t[1])) for t in (one, two)]
            raise SystemExit("step %d: %s is %s here and %s there\n%s" % (
                len(log), n, short[0], short[1], "\n".join(map(str, log[-25:]))))
    return len(trees[0])

def step():
    what = rnd.randrange(16)
    if what == 0:
        body = data()
        both("write", lambda p: whole(p, body, os.O_WRONLY | os.O_CREAT | os.O_TRUNC), path())
    elif what == 1:
        body = data()
        both("append", lambda p: whole(p, body, os.O_WRONLY | os.O_CREAT | os.O_APPEND), path())
    elif what == 2:
        both("mkdir", os.mkdir, path())
    elif what == 3:
        both("rename", os.rename, path(), path())
    elif what == 4:
        both("unlink", os.unlink, path())
    elif what == 5:
        both("rmdir", os.rmdir, path())
    elif what == 6:
        both("symlink", lambda p: os.symlink("a/b", p), path())
    elif what == 7:
        mode = rnd.choice((0o600, 0o755, 0o444))
        both("chmod", lambda p: os.path.islink(p) or os.chmod(p, mode), path())
    elif what == 8:
        size = rnd.choice((0, 7, 3000))
        both("truncate", lambda p: os.truncate(p, size), path())
    elif what == 9:
        both("utime", lambda p: (os.utime(p, ns=(0, 12345)), os.stat(p).st_mtime_ns), path())
    elif what == 10:

        both("listdir", lambda p: sorted(os.listdir(p)), path())
    elif what == 11 and not handles:
        both("stat", attr, path())
    elif what == 12 and not handles:
        both("read", read, path())
    elif what == 13:
        open_both()
    else:
        use_handle()

most = 0
for n in range(steps):
    step()
    if n % 100 == 99:
        most = max(most, compare())
compare()
assert most > 3
print("%d operations" % len(log))
END
for space in keys blobs; do
	mkdir "$work/$space" "$mnt/$space/tree"
	python3 "$work/model.py" "$work/$space" "$mnt/$space/tree" || fail "$space/ differs"
done
stop_mount
