#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Cache coherence between mounts on different nodes (see coherence.py). A mount
# whose node dies or hangs must not serve stale data. TEST_SECONDS lengthens the
# concurrent part.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

declare -A mnt_of
check() {
	timeout 300 python3 "$top_srcdir/tests/fs/coherence.py" "$@" ||
		fail "coherence.py $*"
}
logged() { # MOUNT TEXT COUNT
	[ "$(grep -c -- "$2" "$work/$1.fs/log")" -ge "$3" ]
}
# reads FILE TEXT: the file can be read and has this content.
reads() {
	[ "$(timeout 30 cat "$1" 2>/dev/null)" = "$2" ]
}
fails() {
	! timeout 30 "$@" >/dev/null 2>&1
}

start_cluster
TALLY_SOCKET=$work/n1/sock
start_mount plain -o cache=none,consistency=linearizable
start_mount one
mnt_of[1]=$mnt
TALLY_SOCKET=$work/n2/sock,$work/n1/sock
start_mount two
mnt_of[2]=$mnt
wait_for is_caching one
wait_for is_caching two

check kinds "${mnt_of[1]}" "${mnt_of[2]}" "$work/n3/sock"
check known "${mnt_of[1]}" "${mnt_of[2]}" "$work/plain"
wait_for fusermount3 -u "$work/plain"
check hammer "${mnt_of[1]}" "${mnt_of[2]}" "$work/n3/sock"
check cached_reads "${mnt_of[1]}" "$work/n1/sock"
check commits "${mnt_of[1]}" "$work/n1/sock"
check commits "${mnt_of[2]}" "$work/n2/sock"
check prefetch_attributes "${mnt_of[1]}" "${mnt_of[2]}" "$work/n2/sock"
check prefetch_values "${mnt_of[1]}" "${mnt_of[2]}" "$work/n2/sock"

# --- the node hangs: the mount notices, and resumes its feed at another node
keys=${mnt_of[2]}/keys
echo before >"${mnt_of[1]}/keys/value"
wait_for reads "$keys/value" before
[ ! -e "$keys/none" ] || fail "a key exists that was never written"
wait_for is_caching two
breaks=$(grep -c 'feed lost' "$work/two.fs/log") || :
n=$(node_in_use two 2)
kill -STOP "${node_pid[$n]}"
# Write through a node that is not stopped.
tally -s "$work/n3/sock" set value after
tally -s "$work/n3/sock" set none there
wait_for logged two 'feed lost' $((breaks + 1))
reads "$keys/value" after || fail "without a feed value is '$(cat "$keys/value")'"
wait_for reads "$keys/none" there
wait_for is_caching two
tally -s "$work/n3/sock" set value 'after that'
wait_for reads "$keys/value" 'after that'
kill -CONT "${node_pid[$n]}"

# --- the node dies and the other source hangs: cached data is not served
wait_for tally --timeout 1 -s "$work/n$n/sock" health
n=$(node_in_use two 2)
daemon_pid=${node_pid[$n]}
daemon_dir=$work/n$n
kill_daemon
wait_for reads "$keys/value" 'after that'
other=$((3 - n))
if [ "$n" -eq "$other" ]; then other=1; fi
kill -STOP "${node_pid[$other]}"
wait_for fails cat "$keys/value"
fails stat "$keys/value" || fail "stat was served from a stale cache"
kill -CONT "${node_pid[$other]}"
wait_for reads "$keys/value" 'after that'
wait_for fusermount3 -u "${mnt_of[1]}"
stop_mount
for n in 3 "$other"; do
	daemon_pid=${node_pid[$n]}
	daemon_dir=$work/n$n
	stop_daemon
done

# --- the feed reports a change when it is applied, not at the delayed store
# commit
printf 'commit_delay_us: 1000000\n' >"$work/conf"
start_daemon "$work/slow" -c "$work/conf"
start_mount late
wait_for is_caching late
latest=$((SECONDS + 20))
for i in $(seq 40); do
	tally set reported "$i"
	wait_for reads "$mnt/keys/reported" "$i"
	[ "$SECONDS" -lt "$latest" ] || fail "the mount lags after $i changes"
done
stop_mount
stop_daemon
