#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Two mounts on two nodes of a cluster, with everything kept that may be: a
# change through either, or by HTTP on the third node, is seen through both, and
# what a mount did it sees itself at once. A mount whose node dies or hangs shows
# nothing that is out of date. TEST_SECONDS makes it longer.
set -eu
. "${top_srcdir:?}/tests/fs/lib.sh"

declare -A pid_of mnt_of
address() {
	sed -n 's/.*peer link listening address=\([^ ]*\).*/\1/p' "$work/n1/log" |
		tail -n 1
}
voters() { # number
	[ "$(curl -sf --unix-socket "$work/n1/sock" http://tally/cluster |
		jq '[.members[] | select(.role == "voter")] | length')" = "$1" ]
}
check() {
	timeout 300 python3 "$top_srcdir/tests/fs/coherence.py" "$@" ||
		fail "coherence.py $*"
}
logged() { # mount, text, how often
	[ "$(grep -c -- "$2" "$work/$1.fs/log")" -ge "$3" ]
}
# reads FILE TEXT: so it reads now
reads() {
	[ "$(timeout 30 cat "$1" 2>/dev/null)" = "$2" ]
}
fails() {
	! timeout 30 "$@" >/dev/null 2>&1
}
# node number mount: of the node that this mount uses
present() {
	local source
	source=$(sed -n 's/.*goes to another node source=\([^ ]*\).*/\1/p' \
		"$work/$1.fs/log" | tail -n 1)
	source=${source:-$work/n2/sock}
	source=${source%/sock}
	echo "${source##*/n}"
}

start_daemon "$work/n1" --listen-peer 127.0.0.1:0
pid_of[1]=$daemon_pid
for n in 2 3; do
	start_daemon "$work/n$n" --listen-peer 127.0.0.1:0 \
		--join "$(address)" --secret-file "$work/n1/data/secret"
	pid_of[$n]=$daemon_pid
	wait_for voters "$n"
done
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
check spares "${mnt_of[1]}" "$work/n1/sock"
check commits "${mnt_of[1]}" "$work/n1/sock"
check commits "${mnt_of[2]}" "$work/n2/sock"
check ahead "${mnt_of[1]}" "${mnt_of[2]}" "$work/n2/sock"
check values_ahead "${mnt_of[1]}" "${mnt_of[2]}" "$work/n2/sock"

# --- the node hangs: the mount finds out, and another one tells it the rest
keys=${mnt_of[2]}/keys
echo before >"${mnt_of[1]}/keys/value"
wait_for reads "$keys/value" before
[ ! -e "$keys/none" ] || fail "there is no such key"
wait_for is_caching two
breaks=$(grep -c 'feed has broken' "$work/two.fs/log") || :
n=$(present two)
kill -STOP "${pid_of[$n]}"
# the writer must not hang with it
tally -s "$work/n3/sock" set value after
tally -s "$work/n3/sock" set none there
wait_for logged two 'feed has broken' $((breaks + 1))
reads "$keys/value" after || fail "without a feed value is '$(cat "$keys/value")'"
wait_for reads "$keys/none" there
wait_for is_caching two
tally -s "$work/n3/sock" set value 'after that'
wait_for reads "$keys/value" 'after that'
kill -CONT "${pid_of[$n]}"

# --- it dies, and the only other one hangs: nothing is shown at all
wait_for tally --timeout 1 -s "$work/n$n/sock" health
n=$(present two)
daemon_pid=${pid_of[$n]}
daemon_dir=$work/n$n
kill_daemon
wait_for reads "$keys/value" 'after that'
other=$((3 - n))
if [ "$n" -eq "$other" ]; then other=1; fi
kill -STOP "${pid_of[$other]}"
wait_for fails cat "$keys/value"
fails stat "$keys/value" || fail "attributes that nobody has told"
kill -CONT "${pid_of[$other]}"
wait_for reads "$keys/value" 'after that'
wait_for fusermount3 -u "${mnt_of[1]}"
stop_mount
for n in 3 "$other"; do
	daemon_pid=${pid_of[$n]}
	daemon_dir=$work/n$n
	stop_daemon
done

# --- a change is told when it is certain, not when the store shows it a second
# later: the mount must not fall behind one that changes all the time
printf 'commit_delay_us: 1000000\n' >"$work/conf"
start_daemon "$work/slow" -c "$work/conf"
start_mount late
wait_for is_caching late
latest=$((SECONDS + 20))
for i in $(seq 40); do
	tally set told "$i"
	wait_for reads "$mnt/keys/told" "$i"
	[ "$SECONDS" -lt "$latest" ] || fail "behind after $i changes"
done
stop_mount
stop_daemon
