#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A file in watch/ reports every change after it was opened, across restarts.
# Waiting readers block nothing and can be killed.
# shellcheck disable=SC2012 # ls is tested
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
w=$mnt/watch
echo before >"$k/app"

# watch NAME OUT [COMMAND...]: start a reader of watch/NAME, and set $reader.
watch() {
	file=$w/$1 out=$2
	shift 2
	"${@:-cat}" <"$file" >"$out" &
	reader=$!
	track "$reader"
	wait_for reads_watch
}
# A reader sees only the changes after its open.
reads_watch() {
	[ "$(readlink "/proc/$reader/fd/0")" = "$file" ]
}

# --- exactly the changes under the prefix, in order
watch app "$work/app"
echo 1 >"$k/app"
mkdir "$k/app.d"
echo 2 >"$k/app.d/x"
echo other >"$k/other"
mv "$k/app.d/x" "$k/app.d/y"
rm "$k/app"
wait_for has_lines "$work/app" 5
[ "$(jq -r '.op + " " + .key' "$work/app")" = "set app
mkdir app.d
set app.d/x
rename app.d/y
delete app" ] || fail "watch/app: $(cat "$work/app")"

# --- %2F stands for a slash, and * for every key
watch app.d%2Fy "$work/y" head -n 2
watch '*' "$work/all" head -n 2
echo 3 >"$k/other"
echo 4 >"$k/app.d/y"
echo 5 >"$k/app.d/y"
wait "$reader" || fail "head of watch/*"
forget "$reader"
[ "$(jq -r .key "$work/all")" = "other
app.d/y" ] || fail "watch/*: $(cat "$work/all")"
wait_for has_lines "$work/y" 2

# --- bash reads ahead and seeks back, which must not lose the lines that wait
exec 3<"$w/burst"
for n in 1 2 3; do echo $n >"$k/burst$n"; done
watch burst "$work/burst" head -n 1
echo 4 >"$k/burst4"
wait "$reader"
forget "$reader"
for n in 1 2 3 4; do
	read -r line <&3
	expect_equal "$(jq -r .key <<<"$line")" "burst$n"
	echo >"$k/burst.more"
done
exec 3<&-

# --- sendfile(2), which busybox cat tries first, is refused instead of ending
expect_errno EINVAL python3 -c 'import os; os.sendfile(1, 0, None, 4096)' <"$w/app"

# --- watches are not listed, so tree walks do not block on them
[ "$(ls -A "$w")" = README ] || fail "watch/ lists $(ls -A "$w")"
refusal=EPERM
[ "$(id -u)" -eq 0 ] || refusal=EACCES # the mode forbids writing
expect_errno $refusal touch "$w/x"
expect_errno EPERM rm "$w/x"

# --- a watch continues after a restart of the daemon
watch after "$work/after"
stop_daemon
start_daemon "$work/node"
echo 1 >"$k/after"
wait_for has_lines "$work/after" 1

# --- poll(2) reports when a change is available
watch poll "$work/poll" python3 -c 'import select
p = select.poll()
p.register(0, select.POLLIN)
assert p.poll(100) == []
print("quiet", flush=True)
assert p.poll(120000) == [(0, select.POLLIN)]
print(open(0).readline())'
wait_for has_lines "$work/poll" 1
echo 1 >"$k/poll"
wait "$reader" || fail "poll"
forget "$reader"
grep -q '"key":"poll"' "$work/poll" || fail "poll: $(cat "$work/poll")"

# --- more waiting readers than worker threads: the mount responds, and signals
# work
readers=
for i in $(seq 64); do
	cat "$w/none" >/dev/null 2>"$work/err.$i" &
	readers="$readers $!"
done
track "$readers"
is_gone() {
	! kill -0 "$1"
}
are_refused() {
	grep -ls 'resource busy' "$work"/err.*
}
wait_for are_refused # earlier readers count towards the limit of 64
timeout 120 ls "$k" # the readers would wait forever
for reader in $readers; do
	kill "$reader" 2>/dev/null || :
	wait_for is_gone "$reader"
	forget "$reader"
done
