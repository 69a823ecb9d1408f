#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Concurrent appends through two mounts are neither lost nor interleaved, and a
# value that is replaced by single writes is never read empty or torn.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount one -o consistency=linearizable
a=$mnt
start_mount two -o consistency=linearizable
b=$mnt

# --- appends
pids=
append() { # DIR NAME
	for i in $(seq 40); do
		echo "$2 line $i, long enough that a torn one would show" >>"$1/keys/log"
	done
}
for w in 1 2 3; do
	append "$a" "one-$w" &
	pids="$pids $!"
	append "$b" "two-$w" &
	pids="$pids $!"
done
python3 - "$a/keys/log" <<'END' &
import os, sys
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
for i in range(1, 41):
    line = b"py line %d, long enough that a torn one would show\n" % i
    assert os.write(fd, line) == len(line)
os.close(fd)
END
pids="$pids $!"
for pid in $pids; do wait "$pid" || fail "a writer failed"; done
[ "$(wc -l <"$a/keys/log")" -eq 280 ] ||
	fail "$(wc -l <"$a/keys/log") lines of 280"
[ "$(sort -u "$a/keys/log" | wc -l)" -eq 280 ] || fail "duplicate lines"
grep -vE '^(one-[0-9]|two-[0-9]|py) line [0-9]+, long enough that a torn one would show$' \
	"$a/keys/log" && fail "torn lines"
for writer in one-1 two-3 py; do
	grep "^$writer " "$a/keys/log" | sed 's/,.*//; s/.* //' | sort -nc ||
		fail "$writer is out of order"
done
cmp "$a/keys/log" "$b/keys/log" || fail "the mounts differ"

# Concurrent appends that also create the file.
pids=
for w in 1 2 3 4 5 6 7 8; do
	echo "$w" >>"$a/keys/new$((w % 2))" &
	pids="$pids $!"
	echo "$w" >>"$b/keys/new$((w % 2))" &
	pids="$pids $!"
done
for pid in $pids; do wait "$pid" || fail "a writer failed"; done
[ "$(cat "$a/keys/new0" "$b/keys/new1" | wc -l)" -eq 16 ] ||
	fail "appends to a new file: $(wc -l "$a"/keys/new?)"

# --- tail -f follows what another mount appends
echo start >"$a/keys/followed"
timeout 60 tail -n +1 -s 0.1 -f "$a/keys/followed" >"$work/tail" &
tail_pid=$!
wait_for grep -q start "$work/tail"
for i in 1 2 3; do
	echo "line $i" >>"$b/keys/followed"
	wait_for grep -qx "line $i" "$work/tail"
done
kill "$tail_pid"
wait "$tail_pid" || :
[ "$(wc -l <"$work/tail")" -eq 4 ] || fail "tail -f: $(cat "$work/tail")"

# --- a value that both mounts keep replacing with different lengths
cat >"$work/torn.py" <<'END'
import mmap, os, sys, time
mine, other = sys.argv[1:]
values = [b"A" * 100, b"B" * 51, b"C" * 5000, b"D" * 7, b"E" * 70001]
stop = time.monotonic() + 3 # or later, until enough has been read
is_over = mmap.mmap(-1, 1)
def write(path, n):
    fd = os.open(path, os.O_WRONLY | os.O_TRUNC | os.O_CREAT, 0o644)
    os.write(fd, values[n % len(values)])
    os.close(fd)
write(mine, 0)
pids = []
for path in (mine, other):
    pid = os.fork()
    if pid == 0:
        n = 0
        while not is_over[0]:
            n += 1
            write(path, n)
        os._exit(0)
    pids.append(pid)
reads = 0
try:
    while reads <= 50 or time.monotonic() < stop:
        for path in (mine, other):
            fd = os.open(path, os.O_RDONLY)
            size = os.fstat(fd).st_size
            data = b""
            while True:
                part = os.read(fd, 4096)
                if not part:
                    break
                data += part
            os.close(fd)
            assert data in values, (data[:1], len(data))
            assert size == len(data), (size, len(data))
            reads += 1
finally:
    is_over[0] = 1
for pid in pids:
    assert os.waitpid(pid, 0)[1] == 0
END
python3 "$work/torn.py" "$a/keys/torn" "$b/keys/torn" || fail "a torn value was read"

# --- other mounts first see a new file with its first write
(
	for i in $(seq 150); do echo "$i" >"$a/keys/fresh$i"; done
	touch "$work/done"
) &
writer=$!
while [ ! -e "$work/done" ]; do
	for f in "$b"/keys/fresh*; do
		n=${f##*fresh}
		[ "$n" != '*' ] || continue
		[ "$(cat "$f")" = "$n" ] || fail "$f holds '$(cat "$f")'"
	done
done
wait "$writer"

# --- creation and truncation cost no operation of their own
of() { getfattr --absolute-names --only-values -n "user.tally.$1" "$a/keys/one_op"; }
echo v >"$a/keys/one_op"
[ "$(of version)" -eq 1 ] || fail "$(of version) operations to create"
[ "$(of revision)" -eq "$(of create_revision)" ] || fail "creation and write were separate"
first=$(of revision)
echo w >"$a/keys/one_op"
head -c 300000 /dev/zero >"$work/zeros"
cat "$work/zeros" >"$a/keys/one_op"
cat "$a/keys/one_op" >/dev/null
cp "$work/zeros" "$a/keys/one_op"
dd if="$work/zeros" of="$a/keys/one_op" bs=1M status=none
[ "$(of version)" -eq 5 ] || fail "$(of version) operations for 5 values"
[ "$(of revision)" -eq $((first + 4)) ] || fail "something else was written"

# --- O_EXCL is a cluster-wide test-and-set
: >"$work/won"
for i in $(seq 20); do
	pids=
	for m in "$a" "$b" "$a" "$b"; do
		(set -C && echo "$m" >"$m/keys/lock$i" && echo won >>"$work/won") \
			2>/dev/null &
		pids="$pids $!"
	done
	for pid in $pids; do wait "$pid" || :; done
	[ "$(wc -l <"$work/won")" -eq "$i" ] ||
		fail "$(wc -l <"$work/won") winners of $i"
done
