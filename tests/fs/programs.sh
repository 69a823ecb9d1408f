#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Programs that depend on locks, mappings and renames, and many processes
# working in one tree. tools.sh covers the everyday tools.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require git rsync

start_daemon "$work/node"
start_mount other
start_mount mnt
k=$mnt/keys

# --- git
mkdir -p "$work/tree/sub"
for n in 1 2 3 4 5; do
	seq "$n" "${n}000" >"$work/tree/sub/$n"
done
ln -s sub/1 "$work/tree/link"
printf '#!/bin/sh\n' >"$work/tree/prog"
chmod 755 "$work/tree/prog"
cat >"$work/gitconfig" <<'END'
[user]
	name = tester
	email = tester@example.org
[init]
	defaultBranch = main
[safe]
	directory = *
END
export GIT_CONFIG_GLOBAL="$work/gitconfig" GIT_CONFIG_NOSYSTEM=1
for top in "$k" "$mnt/blobs"; do
	cp -a "$work/tree" "$top/git"
	cd "$top/git"
	[ "$top" = "$k" ] || head -c 3000000 /dev/urandom >large
	git init -q
	git add .
	git commit -qm one
	git checkout -qb other
	git mv sub moved
	echo changed >moved/1
	git commit -qam two
	git checkout -q main
	[ -z "$(git status --porcelain)" ] || fail "git status: $(git status -s)"
	git merge -q other
	git gc -q
	git fsck --strict || fail "git fsck in $top"
	cd "$work"
	git clone -q "$top/git" "$top/clone"
	expect_value "$top/clone/moved/1" changed
	diff -r --no-dereference -x .git "$top/git" "$top/clone" || fail "git clone in $top"
	rm -r "$top/git/.git"
done

# --- SQLite
cat >"$work/db.py" <<'END'
import sqlite3, sys

one = sqlite3.connect(sys.argv[1])
two = sqlite3.connect(sys.argv[1])
for n in range(5):
    one.execute("create table t%d (a)" % n)
    one.execute("insert into t%d values (?)" % n, ("x" * 5000,))
    one.commit()
    assert two.execute("select length(a) from t%d" % n).fetchall() == [(5000,)]
assert two.execute("pragma integrity_check").fetchall() == [("ok",)]
END
python3 "$work/db.py" "$k/db" || fail "SQLite in keys/"
python3 "$work/db.py" "$mnt/blobs/db" || fail "SQLite in blobs/"

# Two hosts grow one database beyond a value's size limit and a blob's chunk size.
python3 - "$mnt/blobs/jobs.db" "$work/other/blobs/jobs.db" <<'END' || fail "shared SQLite"
import sqlite3, sys
from helpers import equal, join, spawn

def connect(path):
    return sqlite3.connect(path, timeout=120, isolation_level=None)

def insert(path):
    db = connect(path)
    for _ in range(12):
        db.execute("begin immediate")
        db.execute("insert into results select count(*), randomblob(200000) from results")
        db.execute("commit")

join(spawn(lambda: connect(sys.argv[1]).execute("create table results (n, body)")))
join(*(spawn(insert, path) for path in sys.argv[1:]))
for path in sys.argv[1:]:
    db = connect(path)
    equal(db.execute("select n from results").fetchall(), [(n,) for n in range(24)])
    equal(db.execute("pragma integrity_check").fetchall(), [("ok",)])
END

# --- rsync --delete changes only what differs
rsync -a "$work/tree/" "$k/rsync/"
rm "$work/tree/sub/2"
echo more >>"$work/tree/sub/3"
mkdir "$k/rsync/old"
echo x >"$k/rsync/old/x"
ino=$(stat -c %i "$k/rsync/sub/1")
rsync -a --delete "$work/tree/" "$k/rsync/"
diff -r --no-dereference "$work/tree" "$k/rsync" || fail "rsync --delete"
[ "$(stat -c %i "$k/rsync/sub/1")" = "$ino" ] || fail "rsync rewrote an unchanged file"

# --- find
find "$k/rsync" -type f -name '[0-9]' -exec sed -i 's/^1$/one/' {} +
expect_value <(head -n 1 "$k/rsync/sub/1") one
find "$k/rsync" -newer "$work/gitconfig" -type f -delete
find "$k/rsync" -depth -type d -empty -delete
[ "$(cd "$k/rsync" && find . -type f)" = ./prog ] || fail "find -delete"

# --- 32 processes: nothing hangs, all errors are plausible, and the tree can be
# removed
cat >"$work/crowd.py" <<'END'
import errno, os, random, shutil, sys

os.mkdir(sys.argv[1])
os.chdir(sys.argv[1])
seed = int(os.environ.get("TEST_SEED") or 1)
usual = {errno.ENOENT, errno.EEXIST, errno.ENOTDIR, errno.EISDIR,
         errno.ENOTEMPTY, errno.EINVAL, errno.ELOOP}
if len(sys.argv) > 2:  # allowed while directories move; see doc/SEMANTICS.md
    usual.add(errno.ESTALE)
is_dense = "dense" in sys.argv  # files are often removed between lookup and use


def use(path, flags, body):
    fd = os.open(path, flags, 0o644)
    try:
        os.write(fd, body)
    finally:
        os.close(fd)


def work(rnd):
    def path():
        return "/".join(rnd.choice("abc") for _ in range(1 if is_dense else rnd.choice((1, 1, 2, 3))))
    a, b = path(), path()
    body = b"x" * rnd.choice((1, 5000))
    rnd.choice((
        lambda: os.mkdir(a), lambda: os.unlink(a), lambda: os.rmdir(a),
        lambda: os.rename(a, b), lambda: os.listdir(a), lambda: os.symlink(b, a),
        lambda: os.chmod(a, 0o755), lambda: os.truncate(a, 9),
        lambda: use(a, os.O_WRONLY | os.O_CREAT, body),
        lambda: use(a, os.O_WRONLY | os.O_APPEND, body),
        lambda: open(a, "rb").read()) + is_dense * (
        lambda: os.rename(a, b), lambda: os.truncate(a, 9),
        lambda: use(a, os.O_WRONLY | os.O_CREAT, body)))()


def one(number):
    rnd = random.Random(seed * 100 + number)
    bad = 0
    for _ in range(300 if is_dense else 40):
        try:
            work(rnd)
        except OSError as e:
            if e.errno not in usual:
                print(e, flush=True)
                bad = 1
    os._exit(bad)


pids = []
for n in range(32):
    pids.append(os.fork())
    if pids[-1] == 0:
        one(n)
bad = [p for p in pids if os.waitpid(p, 0)[1]]
os.chdir("/")
shutil.rmtree(sys.argv[1])
sys.exit(len(bad) != 0)
END
python3 "$work/crowd.py" "$work/plain" || fail "crowd.py, on $work"
python3 "$work/crowd.py" "$k/crowd" stale || fail "crowd.py"
python3 "$work/crowd.py" "$k/crowd" dense || fail "crowd.py, on three names"

# --- a signal interrupts a lookup only after it has waited for a while
kill -STOP "$daemon_pid"
status=0
python3 - "$k/unknown" <<'END' || status=$?
import signal, os, sys, time

signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
began = time.monotonic()
try:
    os.lstat(sys.argv[1])
    sys.exit("lstat succeeded")
except InterruptedError:
    signal.setitimer(signal.ITIMER_REAL, 0)
    assert time.monotonic() - began > 0.4
END
kill -CONT "$daemon_pid"
[ "$status" -eq 0 ] || fail "lstat with a timer"
stop_mount
