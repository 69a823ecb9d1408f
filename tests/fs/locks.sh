#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Locks through mounts on three nodes: flock(1), fcntl(2), tally lock; what
# waits, what is interrupted, and what dies with its locks.
set -eu
# shellcheck source=tests/fs/lib.sh
. "${top_srcdir:?}/tests/fs/lib.sh"

locks_py=$top_srcdir/tests/fs/locks.py

address() {
	sed -n 's/.*peer link listening address=\([^ ]*\).*/\1/p' "$work/n$1/log" |
		tail -n 1
}

# A mount shows what its node has: what was made through another one appears a
# moment later.

# shows FILE PATTERN COUNT: so many locks or waits like this
shows() {
	[ "$(tally_api "lock?key=$1" | grep -o "$2" | wc -l)" -eq "$3" ]
}

tally_api() {
	curl -sS --max-time 10 --unix-socket "$work/n3/sock" \
		"http://tally/db/api/v1/$1"
}

fence() {
	python3 -c 'import os, sys
print(os.getxattr(sys.argv[1], "user.tally.fence").decode())' "$1"
}

start_daemon "$work/n1" --listen-peer 127.0.0.1:0
pids[1]=$daemon_pid
for n in 2 3; do
	start_daemon "$work/n$n" --listen-peer 127.0.0.1:0 \
		--join "$(address 1)" --secret-file "$work/n1/data/secret"
	pids[n]=$daemon_pid
done
for n in 1 2 3; do
	TALLY_SOCKET=$work/n$n/sock
	start_mount m$n -o lease=5
	mount_of[n]=$mount_pid
done
m1=$work/m1/keys m2=$work/m2/keys m3=$work/m3/keys

# --- one of three, as cron would have it: whoever is first keeps it until the
# others have given up
mkdir "$m1/cron"
wait_for test -d "$m2/cron"
wait_for test -d "$m3/cron"
for n in 1 2 3; do
	flock -n "$work/m$n/keys/cron/nightly" -c "echo $n >>$work/ran
		until [ \$(cat $work/refused 2>/dev/null | wc -l) -eq 2 ] ||
			[ ! -d $work ]; do
			sleep 0.05; done" || echo "$n" >>"$work/refused" &
	ones="${ones-} $!"
done
# shellcheck disable=SC2086 # several
wait $ones
[ "$(wc -l <"$work/ran")" -eq 1 ] || fail "ran on $(tr '\n' ' ' <"$work/ran")"

# --- shared, and the fencing number that grows
exec 5>>"$m1/f" 6>>"$m2/f" 7>>"$m3/f"
flock -s 5
flock -s 6
flock -n 7 && fail "exclusive beside shared ones"
flock -u 5
flock -n 7 && fail "exclusive beside a shared one"
exec 6>&-
flock -w 20 7
f1=$(fence "$m1/f")
flock -u 7
flock 5
f2=$(fence "$m3/f")
[ "$f2" -gt "$f1" ] || fail "the fencing number went from $f1 to $f2"
exec 5>&- 7>&-
wait_for shows f '"granted"' 0

# --- fcntl(2)
python3 "$locks_py" ranges "$work/m1" "$work/m2"

# --- what was written under a lock is read under the next one
echo 0 >"$m1/count"
adders=
for n in 1 2 3; do
	python3 "$locks_py" count "$work/m$n/keys/count" 8 &
	adders="$adders $!"
done
for pid in $adders; do
	wait "$pid" || fail "count"
done
counted() { [ "$(cat "$m2/count")" -eq 24 ]; }
wait_for counted

# --- two that would wait for each other for ever
echo x >"$m1/x"
echo y >"$m1/y"
wait_for test -e "$m2/y"
for _ in 1 2 3 4 5; do
	timeout 60 python3 "$locks_py" deadlock "$m1/x" "$m1/y" "$m2/x" "$m2/y" ||
		fail "a deadlock, by two mounts"
	timeout 60 python3 "$locks_py" deadlock "$m1/x" "$m1/y" "$m1/x" "$m1/y" ||
		fail "a deadlock, by one mount"
done

# --- who waits can be interrupted and killed at once
echo w >"$m1/w"
python3 "$locks_py" interrupt "$m1/w" "$m2/w"
wait_for shows w '"granted"' 0
exec 5>>"$m1/w"
flock 5
for sig in INT TERM KILL; do
	# a background process of a script ignores INT
	python3 -c 'import os, signal, sys
signal.signal(signal.SIGINT, signal.SIG_DFL)
os.execvp(sys.argv[1], sys.argv[1:])' flock "$m2/w" true &
	pid=$!
	wait_for shows w '"granted":false' 1
	kill -$sig $pid
	wait $pid && fail "flock survived SIG$sig"
	wait_for shows w '"granted":false' 0
done

# --- in the order in which they came
for n in 1 2 3; do
	flock "$m2/w" -c "echo $n >>$work/order" &
	waiters="${waiters-} $!"
	wait_for shows w '"granted":false' "$n"
done
flock -u 5 # which they have inherited
# shellcheck disable=SC2086
wait $waiters
exec 5>&-
[ "$(tr '\n' ' ' <"$work/order")" = '1 2 3 ' ] || fail "$(cat "$work/order")"

# --- tally lock is the same lock
expect_status 1 flock -n "$m1/cron/nightly" \
	tally -s "$work/n2/sock" lock -n cron/nightly -- true
tally -s "$work/n2/sock" lock cron/nightly -- sh -c \
	"echo \$TALLY_LOCK_FENCE >$work/env; touch $work/go
	until [ -e $work/end ] || [ ! -d $work ]; do sleep 0.05; done; exit 9" &
pid=$!
wait_for test -e "$work/go"
flock -n "$m1/cron/nightly" true && fail "tally lock does not lock"
[ "$(fence "$m1/cron/nightly")" = "$(cat "$work/env")" ] || fail "TALLY_LOCK_FENCE"
touch "$work/end"
status=0
wait $pid || status=$?
[ $status -eq 9 ] || fail "tally lock left with $status"
flock -n "$m1/cron/nightly" true || fail "tally lock still locks"

# --- a mount that is killed, with what it held
flock -F "$m1/w" sleep 600 &
pid=$!
daemon_pids="$daemon_pids $pid"
wait_for shows w '"granted":true' 1
kill_mount "${mount_of[1]}"
fusermount3 -uzq "$work/m1"
flock -w 60 "$m2/w" true || fail "the locks of a dead mount stay"
grep -q 'not renewed in time.*/m1' "$work"/n?/log || fail "no word of it"
kill -KILL $pid
wait $pid 2>/dev/null || :
forget "$pid"

# --- a node that is killed, whose mount knows no other: the holder is told
echo x >"$m3/held"
python3 "$locks_py" hold "$m2/held" "$work/ready" &
pid=$!
wait_for test -e "$work/ready"
kill -KILL "${pids[2]}"
flock -w 60 "$m3/held" true || fail "the locks of a dead node's mount stay"
wait $pid || fail "hold"
grep -q "cannot renew the lock lease" "$work/m2.fs/log" ||
	fail "no word of the lost session"

# --- another leader: who holds a lock goes on, who waits gets it
exec 5>>"$m3/held"
flock 5
tally -s "$work/n1/sock" lock held -- touch "$work/last" &
pid=$!
wait_for shows held '"granted":false' 1
tally -s "$work/n3/sock" leader transfer >"$work/out"
shows held '"granted":true' 1 || fail "$(tally_api lock?key=held)"
[ ! -e "$work/last" ] || fail "a lock was lost with the leader"
flock -u 5
wait $pid || fail "tally lock left with $?"
[ -e "$work/last" ] || fail "tally lock did nothing"
exec 5>&-
! grep -q 'lock lost' "$work/m3.fs/log" || fail "m3 lost its session"
