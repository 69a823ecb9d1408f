#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Ordinary tools give the same results in keys/ as on a local file system.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys

# --- shell redirections
echo v >"$k/a"
expect_value "$k/a" v
echo w >>"$k/a"
[ "$(cat "$k/a")" = "$(printf 'v\nw')" ] || fail "append"
echo x >"$k/a"
expect_value "$k/a" x
[ "$(stat -c %s "$k/a")" -eq 2 ] || fail "size after overwrite"
: >"$k/a"
[ ! -s "$k/a" ] || fail "> FILE did not empty it"
{ echo one; echo two; } >"$k/a"
expect_value "$k/a" "$(printf 'one\ntwo')"
exec 5>"$k/held"
echo first >&5
expect_value "$k/held" first
echo second >&5
expect_value "$k/held" "$(printf 'first\nsecond')"
exec 5>&-
(echo child; /bin/echo grandchild) >"$k/sub"
expect_value "$k/sub" "$(printf 'child\ngrandchild')"
printf '%s\n' a b c >"$k/lines"
[ "$(wc -l <"$k/lines")" -eq 3 ] || fail "several lines"
cat >"$k/here" <<-END
	a here document
END
expect_value "$k/here" "a here document"

# --- sizes around every limit of the write path
for n in 0 1 511 512 513 4096 65535 65536 65537 131072 1048575 1048576; do
	head -c "$n" /dev/urandom >"$work/r"
	cat "$work/r" >"$k/cat"
	expect_same "$work/r" "$k/cat"
	cp "$work/r" "$k/cp"
	expect_same "$work/r" "$k/cp"
	dd if="$work/r" of="$k/dd" bs=512 status=none
	expect_same "$work/r" "$k/dd"
	tee "$k/tee" <"$work/r" >/dev/null
	expect_same "$work/r" "$k/tee"
	[ "$(stat -c %s "$k/cat" "$k/cp" "$k/dd" "$k/tee" | sort -u)" = "$n" ] ||
		fail "stat of $n bytes"
done
expect_errno EFBIG dd if=/dev/zero of="$k/toobig" bs=1048577 count=1
expect_errno EFBIG dd if=/dev/zero of="$k/toobig" bs=64k count=17
echo small >"$k/kept"
head -c 1100000 /dev/zero >"$work/toobig"
expect_errno EFBIG dd if="$work/toobig" of="$k/kept" bs=2M
[ "$(cat "$k/kept")" = small ] || cmp -n "$(stat -c %s "$k/kept")" "$k/kept" "$work/toobig" ||
	fail "neither the old value nor the bytes that were accepted"
# The writes before the one that exceeds the limit stay stored, as on a full disk.
expect_errno EFBIG bash -ec '{ head -c 1000000 /dev/zero; cat "$1"; } >"$0"' \
	"$k/kept" "$work/toobig"
cmp -n 1000000 "$k/kept" /dev/zero || fail "accepted writes were lost"
expect_errno EFBIG truncate -s 1048577 "$k/a"

# --- writes at an offset, and truncation
printf 0123456789 >"$k/mid"
printf ab | dd of="$k/mid" bs=1 seek=4 conv=notrunc status=none
expect_value "$k/mid" 0123ab6789
printf xyz | dd of="$k/mid" bs=3 seek=4 conv=notrunc status=none
[ "$(od -An -c "$k/mid" | tr -d ' \n')" = '0123ab6789\0\0xyz' ] ||
	fail "a hole: $(od -c "$k/mid")"
truncate -s 4 "$k/mid"
expect_value "$k/mid" 0123
truncate -s +2 "$k/mid"
[ "$(stat -c %s "$k/mid")" -eq 6 ] || fail "truncate +2"
python3 - "$k/mid" <<'END'
import os, sys
fd = os.open(sys.argv[1], os.O_RDWR | os.O_TRUNC)
os.write(fd, b"hello world")
os.pwrite(fd, b"J", 0)
assert os.pread(fd, 100, 0) == b"Jello world", os.pread(fd, 100, 0)
os.ftruncate(fd, 5)
assert os.fstat(fd).st_size == 5, os.fstat(fd)
assert os.pread(fd, 100, 0) == b"Jello"
os.fsync(fd)
assert open(sys.argv[1]).read() == "Jello"
os.close(fd)
END
expect_value "$k/mid" Jello

# --- directories, names, links
mkdir -p "$k/d/e/f"
echo x >"$k/d/e/f/g"
mkdir "$k/d/empty"
ln -s ../a "$k/d/link"
ln -s nowhere "$k/d/dangling"
[ "$(readlink "$k/d/link")" = ../a ] || fail "readlink"
[ "$(stat -c %s "$k/d/link")" -eq 4 ] || fail "size of a link"
expect_value "$k/d/link" "$(cat "$k/a")"
expect_errno ENOTEMPTY rmdir "$k/d/e"
expect_errno EEXIST mkdir "$k/d"
expect_errno ENOTDIR cat "$k/a/b"
expect_errno EISDIR cat "$k/d"
expect_errno EEXIST ln "$k/a" "$k/a"
[ "$(find "$k/d" | wc -l)" -eq 7 ] || fail "find: $(find "$k/d")"
[ "$(cd "$k/d" && find . -type l | sort | tr '\n' ' ')" = './dangling ./link ' ] ||
	fail "find -type l"
mv "$k/a" "$k/d/b"
[ ! -e "$k/a" ] || fail "mv left the old name"
[ -e "$k/d/b" ] || fail "mv"
echo target >"$k/t1"
echo source >"$k/t2"
mv "$k/t2" "$k/t1"
expect_value "$k/t1" source
mv -n "$k/t1" "$k/d/b"
expect_value "$k/t1" source
mv "$k/d" "$k/moved"
expect_value "$k/moved/e/f/g" x
expect_errno ENOTEMPTY mv -T "$k/moved/e" "$k/moved"
mkdir "$k/into"
mv -T "$k/moved" "$k/into"
expect_value "$k/into/e/f/g" x
ls -l "$k/into" >"$work/ls"
grep -q 'link -> ../a' "$work/ls" || fail "ls -l: $(cat "$work/ls")"
(cd "$k/into/e" && mv f ../f2 && [ -e ../f2/g ]) || fail "relative"
rm -r "$k/into"
[ ! -e "$k/into" ] || fail "rm -r"

# --- names of any byte, and of every length
python3 - "$k" <<'END'
import os, sys
root = os.fsencode(sys.argv[1]) + b"/names"
os.mkdir(root)
names = [bytes([b]) + b"x" for b in range(1, 256) if b != 47]
names += [b"n" * 255, b"...", b".hidden", b" ", b"\xff\xfe", b"a\nb", b"%2F",
          "\u00e4\u00f6\u00fc".encode(), b"user:12345:profile", b"-rf"]
for n in names:
    with open(root + b"/" + n, "wb") as f:
        f.write(n)
assert sorted(os.listdir(root)) == sorted(names)
for n in names:
    with open(root + b"/" + n, "rb") as f:
        assert f.read() == n, n
for bad in (b"n" * 256, b"/".join([b"d" * 200] * 3)):
    try:
        os.mkdir(root + b"/" + bad.split(b"/")[0]) if b"/" in bad else None
        open(root + b"/" + bad, "wb")
        raise SystemExit("a name of %d bytes was accepted" % len(bad))
    except OSError as e:
        assert e.errno in (36, 2), e
END
rm -r "$k/names"

# --- owners, modes, times, attributes
umask 022
touch "$k/m"
[ "$(stat -c '%a %U %s' "$k/m")" = "644 $(id -un) 0" ] || fail "touch"
chmod 4750 "$k/m"
[ "$(stat -c %a "$k/m")" = 4750 ] || fail "chmod"
touch -d '2001-02-03 04:05:06.123456789 UTC' "$k/m"
[ "$(TZ=UTC stat -c %y "$k/m")" = '2001-02-03 04:05:06.123456789 +0000' ] ||
	fail "touch -d: $(stat -c %y "$k/m")"
if [ "$(id -u)" -eq 0 ]; then
	chown 12:34 "$k/m"
	[ "$(stat -c %u:%g "$k/m")" = 12:34 ] || fail "chown"
fi
echo v >"$k/reads" # attribute changes are visible while it is open
python3 - "$k/reads" <<'END'
import os, sys
path = sys.argv[1]
for change in (lambda on: os.utime(on, ns=(0, 12345)),
               lambda on: os.chmod(on, 0o604),
               lambda on: os.getuid() == 0 and os.chown(on, 12, 34)):
    for by_path in (True, False):
        os.utime(path)
        os.chmod(path, 0o644)
        fd = os.open(path, os.O_RDONLY)
        change(path if by_path else fd)
        reading = os.stat(path)
        assert os.read(fd, 9) == b"v\n"
        os.close(fd)
        now = os.stat(path)
        assert reading == now, (reading, now)
        assert reading.st_ctime_ns == now.st_ctime_ns
        assert reading.st_mtime_ns == now.st_mtime_ns
END
(umask 077 && echo s >"$k/secret" && mkdir "$k/secretd")
[ "$(stat -c %a "$k/secret" "$k/secretd" | tr '\n' ' ')" = '600 700 ' ] ||
	fail "umask"
before=$(stat -c %y "$k/secret")
echo t >"$k/secret"
[ "$before" != "$(stat -c %y "$k/secret")" ] || fail "mtime did not change"
setfattr -n user.color -v blue "$k/m"
[ "$(getfattr --absolute-names --only-values -n user.color "$k/m")" = blue ] || fail "xattr"
getfattr --absolute-names -d "$k/m" >"$work/x"
grep -q '^user.color="blue"' "$work/x" || fail "getfattr --absolute-names -d: $(cat "$work/x")"
[ "$(getfattr --absolute-names --only-values -n user.tally.version "$k/m")" -gt 1 ] ||
	fail "user.tally.version"
setfattr -x user.color "$k/m"
expect_errno ENODATA python3 -c '
import os, sys
os.getxattr(sys.argv[1], "user.color")' "$k/m"
expect_errno EOPNOTSUPP setfattr -n security.x -v y "$k/m"

# --- editors and installers
printf 'one\ntwo\n' >"$k/edit"
sed -i s/two/three/ "$k/edit"
expect_value "$k/edit" "$(printf 'one\nthree')"
vim -es -u NONE -c '%s/one/1/' -c wq "$k/edit" </dev/null
expect_value "$k/edit" "$(printf '1\nthree')"
[ "$(ls -A "$k" | grep -c edit)" -eq 1 ] || fail "vim left something"
install -m 640 /etc/hostname "$k/inst"
expect_same /etc/hostname "$k/inst"
[ "$(stat -c %a "$k/inst")" = 640 ] || fail "install -m"
install -m 600 /dev/null "$k/inst"
[ ! -s "$k/inst" ] || fail "install of nothing"
cp /dev/null "$k/edit"
[ ! -s "$k/edit" ] || fail "cp of nothing"

# --- whole trees
mkdir -p "$work/tree/sub/deep"
cp /etc/passwd /etc/services "$work/tree"
head -c 200000 /dev/urandom >"$work/tree/sub/random"
: >"$work/tree/sub/deep/empty"
ln -s ../passwd "$work/tree/sub/link"
chmod 600 "$work/tree/passwd"
touch -d '2010-01-01 UTC' "$work/tree/services"
cp -a "$work/tree" "$k/cpa"
diff -r --no-dereference "$work/tree" "$k/cpa" || fail "cp -a"
shape() { (cd "$1" && find . -mindepth 1 -printf '%p %m %s %y %T@ %l\n' | grep -v ' d ' | sort); }
[ "$(shape "$work/tree")" = "$(shape "$k/cpa")" ] || {
	diff <(shape "$work/tree") <(shape "$k/cpa") || :
	fail "cp -a attributes"
}
tar cf "$work/out.tar" --format=pax -C "$k" cpa
tar df "$work/out.tar" -C "$k" || fail "tar d"
mkdir "$k/untar"
tar xpf "$work/out.tar" -C "$k/untar"
tar df "$work/out.tar" -C "$k/untar" || fail "tar x"
[ "$(shape "$work/tree")" = "$(shape "$k/untar/cpa")" ] || fail "tar attributes"
# Compare times to the nanosecond; by default, rsync compares whole seconds.
rsync -a --modify-window=-1 "$work/tree/" "$k/rsync/"
[ "$(shape "$work/tree")" = "$(shape "$k/rsync")" ] || fail "rsync -a"
! rsync -ain "$work/tree/" "$k/rsync/" | grep -v '^\.d' ||
	fail "rsync finds work"
mv "$k/rsync" "$k/renamed"
diff -r --no-dereference "$work/tree" "$k/renamed" || fail "mv of a tree"
rm -rf "$k/untar" "$k/cpa" "$k/renamed"
[ "$(find "$k" -name services | wc -l)" -eq 0 ] || fail "rm -rf"

# --- a program in a value runs
printf '#!/bin/sh\necho ran\n' >"$k/prog"
chmod 755 "$k/prog"
[ "$("$k/prog")" = ran ] || fail "exec of a script"
head -c 1000000 /bin/true >"$k/true"
chmod 755 "$k/true"
"$k/true" || fail "exec of a program"

# --- a large directory is listed whole, also while it changes
mkdir "$k/large"
(cd "$k/large" && seq -f 'file%05.0f' 1 1500 | xargs touch)
[ "$(ls "$k/large" | wc -l)" -eq 1500 ] || fail "ls of 1500"
[ "$(ls -l "$k/large" | wc -l)" -eq 1501 ] || fail "ls -l of 1500"
rm -r "$k/large"
[ ! -e "$k/large" ] || fail "rm -r of 1500"

# --- df, and a clean unmount
df "$mnt" | grep -q "$TALLY_SOCKET" || fail "df"
avail() { df --output=avail "$1" | tail -n 1; }
fits_the_disk() { # other tests write to the same disk
	[ "$(avail "$mnt/blobs")" -gt 0 ] &&
		[ "$(avail "$mnt/blobs")" -le "$(($(avail "$work") + 100000))" ]
}
wait_for fits_the_disk
[ "$(stat -f -c %l "$mnt")" -eq 255 ] || fail "f_namelen"
stop_mount
[ ! -s "$work/mnt.fs/log" ] || ! grep -v ' INFO ' "$work/mnt.fs/log" ||
	fail "tallyfs logged warnings"
