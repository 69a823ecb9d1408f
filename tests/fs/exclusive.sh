#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Files created with O_EXCL, as tar, cp and mkstemp create them. Their data is
# written through; attribute changes may be batched until the close, but other
# clients see them even if the file stays open.
# shellcheck disable=SC2016 # the inner shell expands $0
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount other
elsewhere=$mnt/keys
start_mount mnt
k=$mnt/keys

attr() { # FILE NAME
	getfattr --absolute-names --only-values -n "user.tally.$2" "$1"
}

# --- tar and cp -a: after the creation, one operation for the data and one for
# all attributes
mkdir "$work/from"
echo content >"$work/from/a"
: >"$work/from/empty"
head -c 100000 /dev/urandom >"$work/from/big"
chmod 640 "$work/from/a"
chmod 4750 "$work/from/big"
touch -d '2020-02-02 02:02:02.123456789' "$work"/from/*
tar -C "$work" -cf "$work/t.tar" from
tar -C "$k" -b 2048 -xf "$work/t.tar"
cp -a "$work/from" "$k/copy"
for f in a big empty; do
	for d in from copy; do
		expect_same "$work/from/$f" "$k/$d/$f"
		[ "$(stat -c '%a %Y' "$k/$d/$f")" = "$(stat -c '%a %Y' "$work/from/$f")" ] ||
			fail "$d/$f: $(stat -c '%a %Y' "$k/$d/$f")"
	done
	steps=$(($(attr "$k/from/$f" revision) - $(attr "$k/from/$f" create_revision)))
	[ "$steps" -le "$([ -s "$work/from/$f" ] && echo 2 || echo 1)" ] || fail "tar: $steps steps for $f"
done

# --- the creator keeps the file open
cat >"$work/holder.py" <<'END'
import os, sys
path = sys.argv[1]
f = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
os.write(f, b"12\n")
assert open(path).read() == "12\n"
assert os.stat(path).st_size == 3
g = os.open(path + ".other", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
os.write(g, b"34\n")
os.fchmod(g, 0o644)
h = os.open(path + ".mode", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
os.fchmod(h, 0o604)
print("ready", flush=True)
sys.stdin.read()
END
mkfifo "$work/end"
python3 "$work/holder.py" "$k/pid" <"$work/end" >"$work/ready" &
holder=$!
exec 5>"$work/end"
wait_for grep -q ready "$work/ready"
has_text() {
	[ "$(tally get "$1")" = "$2" ]
}
has_mode() {
	[ "$(stat -c %a "$elsewhere/$1")" = "$2" ]
}
wait_for has_text pid.other 34
wait_for has_mode pid.other 644
wait_for has_mode pid.mode 604
exec 5>&-
wait "$holder"

# --- another mount writes to the file before its creator closes it
cat >"$work/shares.py" <<'END'
import os, sys, time
here, there = sys.argv[1:]


def make(name, flags=os.O_WRONLY):
    return os.open(f"{here}/{name}", flags | os.O_CREAT | os.O_EXCL, 0o600)


def append(name, text):
    until = time.monotonic() + 20
    while not os.path.exists(f"{there}/{name}"):
        assert time.monotonic() < until
    fd = os.open(f"{there}/{name}", os.O_WRONLY | os.O_APPEND)
    assert os.write(fd, text) == len(text)
    os.close(fd)


def read(path):
    try:
        with open(path, "rb") as f:
            return f.read()
    except FileNotFoundError:  # not yet
        return None


def becomes(name, text):
    until = time.monotonic() + 20
    while (got := read(f"{there}/{name}")) != text:
        assert time.monotonic() < until, (name, got)
        time.sleep(0.01)


f = make("shared")
append("shared", b"others\n")
os.fchmod(f, 0o644)
os.close(f)
becomes("shared", b"others\n")
until = time.monotonic() + 20
while os.stat(f"{there}/shared").st_mode & 0o777 != 0o644:
    assert time.monotonic() < until
f = make("head")
append("head", b"....others\n")
os.write(f, b"head")
os.close(f)
becomes("head", b"headothers\n")
# Created here, written elsewhere, then truncated here.
f = make("cut")
append("cut", b"a long text\n")
with open(f"{here}/cut", "wb") as g:
    g.write(b"new\n")
becomes("cut", b"new\n")
os.close(f)
# Extending the file overrides a time that was set before.
f = make("times", os.O_RDWR)
os.utime(f, (5, 5))
os.ftruncate(f, 100)
assert os.fstat(f).st_size == 100
os.close(f)
assert os.stat(f"{here}/times").st_mtime > 5
# Two short writes to a file that stays open.
f = make("pid2")
os.write(f, b"123")
os.write(f, b"\n")
becomes("pid2", b"123\n")
os.close(f)
# Removed while attribute changes are pending.
f = make("gone", os.O_RDWR)
os.write(f, b"mine")
os.fchmod(f, 0o640)
os.unlink(f"{here}/gone")
assert os.pread(f, 9, 0) == b"mine"
os.close(f)
assert not os.path.exists(f"{here}/gone")
END
python3 "$work/shares.py" "$k" "$elsewhere"
python3 - "$mnt/cache/short" <<'END'
import os, sys, time
f = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_EXCL)
os.write(f, b"x")
os.fchmod(f, 0o640)
until = time.monotonic() + 20
while os.popen("tally cache get short 2>&1").read() != "x":
    assert time.monotonic() < until
os.close(f)
END

# --- a refusal is returned by the write
tally limits bytes=1 >/dev/null
expect_errno EDQUOT bash -c 'set -C; echo x >"$0"' "$k/refused"
expect_errno EDQUOT python3 -c '
import os, sys
f = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_EXCL)
os.write(f, b"x")' "$k/refused2"
stop_mount

# --- an oversized first write leaves the old value
stop_daemon
printf 'max_value_size: 20\n' >"$work/conf"
start_daemon "$work/small" -c "$work/conf"
start_mount tight
echo small >"$mnt/keys/kept"
for _ in 1 2 3; do
	expect_errno EFBIG bash -c 'echo "longer than twenty bytes" >"$0"' "$mnt/keys/kept"
	expect_value "$mnt/keys/kept" small
done
stop_mount
