#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Every reading tool gets every byte of every generated file, and stat reports
# the exact size.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
cd "$work"
mkdir t
echo value >"$mnt/keys/value"
head -c 200000 /dev/urandom >"$mnt/keys/large"
: >"$mnt/keys/empty"
echo nightly >"$mnt/backups/new"
echo 'n 1' >"$mnt/ctl/bump"
tally key create reader >t.key
id=$(readlink "$mnt/backups/latest")

# --- files that do not change: every tool reads the same bytes
sendfile='import os, sys
i = os.open(sys.argv[1], os.O_RDONLY)
o = os.open(sys.argv[2], os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
while os.sendfile(o, i, None, 65536) > 0:
    pass'
copyrange='import os, sys
i = os.open(sys.argv[1], os.O_RDONLY)
o = os.open(sys.argv[2], os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
while True:
    try:
        n = os.copy_file_range(i, o, 65536)
    except OSError as e:
        assert e.errno == 18, e  # EXDEV: not between file systems
        n = os.write(o, os.read(i, 65536))
    if n == 0:
        break'
private='import mmap, os, sys
f = open(sys.argv[1], "rb")
n = os.fstat(f.fileno()).st_size
d = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ)[:] if n else b""
open(sys.argv[2], "wb").write(d)'

check() { # TOOL FILE COPY
	cmp -s want "$3" || fail "$1 of $2 gives $(wc -c <"$3") bytes, not $(wc -c <want): $(head -c 300 "$3")"
	checked=$((checked + 1))
}
read_by_every_tool() {
	f=$1
	cat "$f" >want
	[ "$(stat -c %s "$f")" -eq "$(stat -c %s want)" ] || fail "stat of $f"
	[ "$(wc -c <"$f")" -eq "$(stat -c %s want)" ] || fail "wc -c of $f"
	[ "$(du -b "$f" | cut -f1)" -eq "$(stat -c %s want)" ] || fail "du of $f"
	[ "$(wc -l <"$f")" -eq "$(wc -l <want)" ] || fail "wc -l of $f"
	[ "$(md5sum <"$f")" = "$(md5sum <want)" ] || fail "md5sum of $f"
	cmp "$f" want || fail "cmp of $f"
	diff -q "$f" want || fail "diff of $f"
	rm -f got; cp "$f" got; check cp "$f" got
	rm -f got; cp -a "$f" got; check cp-a "$f" got
	rm -f got; cp --sparse=never "$f" got; check cp-sparse "$f" got
	rm -f got; install "$f" got; check install "$f" got
	dd if="$f" of=got status=none; check dd "$f" got
	dd if="$f" of=got bs=1M status=none; check dd1M "$f" got
	dd if="$f" of=got bs=7 status=none; check dd7 "$f" got
	busybox cat "$f" >got; check busybox-cat "$f" got
	head -c 1000000 "$f" >got; check head "$f" got
	tail -c +1 "$f" >got; check tail "$f" got
	tail -n 100000 "$f" >got; check tail-n "$f" got
	gzip -c "$f" | gzip -dc >got; check gzip "$f" got
	xz -c "$f" | xz -dc >got; check xz "$f" got
	rsync "$f" got; check rsync "$f" got
	rm -rf t/x; mkdir t/x
	tar cf t/x.tar -C "$(dirname "$f")" "$(basename "$f")"
	tar xf t/x.tar -C t/x; check tar "$f" "t/x/$(basename "$f")"
	python3 -c "$sendfile" "$f" got; check sendfile "$f" got
	python3 -c "$copyrange" "$f" got; check copy_file_range "$f" got
	python3 -c "$private" "$f" got; check mmap "$f" got
}
checked=0
files=0
for f in README config cluster/leader/address cluster/self/role cluster/ready \
	cluster/health cluster/alarms ctl/cas ctl/bump backups/latest/status \
	"backups/$id/manifest.json" "backups/$id/verify" "backups/$id/data" \
	keys/value keys/large keys/empty; do
	read_by_every_tool "$mnt/$f"
	files=$((files + 1))
done
[ "$checked" -eq $((files * 18)) ] || fail "$checked checks of $files files"

# --- files that change while they are read: each copy is one whole rendering
whole() { # KIND FILE COPY
	[ -s "$3" ] || fail "$2 is empty by $1"
	[ "$(tr -cd '\0' <"$3" | wc -c)" -eq 0 ] || fail "$2 is padded by $1"
	[ "$(tail -c 1 "$3" | od -An -c | tr -d ' ')" = '\n' ] || fail "$2 is truncated by $1"
	case $2 in
	*json) jq -e . "$3" >/dev/null || fail "$2 is not JSON by $1" ;;
	*) [ "$2" != metrics/prometheus ] || ! grep -qvE '^(#|[a-z_]+(\{[^}]*\})? [-+0-9.e]+$)' "$3" ||
		fail "$2 is not in the Prometheus format" ;;
	esac
	checked=$((checked + 1))
}
(
	i=0
	while [ ! -e stop ]; do
		echo "$i" >"$mnt/keys/churn"
		i=$((i + 1))
	done
) &
churn=$!
for f in status.json cluster/status.json metrics/prometheus metrics/json \
	metrics/rates.json metrics/history/1m.csv metrics/history/5m.csv \
	metrics/history/1h.csv metrics/history/30d.csv debug/threads debug/connections \
	metrics/ops/values metrics/ops/cache \
	metrics/ops/events metrics/ops/subscriptions metrics/ops/blobs \
	metrics/ops/system cluster/self/match_index cluster/self/lag_entries; do
	for _ in 1 2 3; do
		cat "$mnt/$f" >got; whole cat "$f" got
		rm -f got; cp "$mnt/$f" got; whole cp "$f" got
		busybox cat "$mnt/$f" >got; whole busybox "$f" got
		rsync "$mnt/$f" got; whole rsync "$f" got
		rm -rf t/x; mkdir t/x
		tar cf t/x.tar -C "$mnt" "$f" || fail "tar of $f"
		tar xf t/x.tar -C t/x; whole tar "$f" "t/x/$f"
		python3 -c "$sendfile" "$mnt/$f" got; whole sendfile "$f" got
	done
done
touch stop
wait "$churn"

# --- tools that copy the whole mount
tar cf t/all.tar --exclude=keys -C "$mnt" . || fail "tar of everything"
[ "$(tar tf t/all.tar | wc -l)" -gt 50 ] || fail "tar of everything"
rsync -a --exclude=keys "$mnt/" t/rsync/ || fail "rsync of everything"
cp -r "$mnt" t/cp || fail "cp -r of everything"
find "$mnt" -type f -exec grep -l no_such_text {} + && fail "grep -r"

# --- README lists exactly the files that exist
(cd "$mnt" && find . -mindepth 1 -path ./keys -prune -o -printf '%P\n') |
	sed "s|backups/$id|backups/*|; s|cluster/members/[^/]*|cluster/members/*|; s|auth/keys/[^/]*|auth/keys/*|" |
	grep -v '^keys$\|^$' | sort -u >there
grep -oE '^  [a-zA-Z0-9_/*.-]+ +/? ' "$mnt/README" | tr -d '/ ' | sort -u >said
tr -d / <there | sort -u >there2
[ -s said ] || fail "README"
grep -vxF -f said there2 && fail "README does not name these"
# Streams and past states are found by lookup and are not listed.
grep -vxF -f there2 said | grep -vxE 'keys|(watch|events)\*|(backups\*tree|history\*)(keys|blobs)?|history\*-ago|backups\*-label' &&
	fail "README names these"
stop_mount
echo "$checked checks"
