#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# flock(1), fcntl(2) and "tally lock" through mounts on three nodes: waiting,
# interrupts, and the death of holders. See fencing.sh for lost locks.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

locks_py=$top_srcdir/tests/fs/locks.py

# shows FILE PATTERN COUNT: that many of the file's locks and waits match.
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

start_cluster
for n in 1 2 3; do
	TALLY_SOCKET=$work/n$n/sock
	start_mount m$n -o lease=5
	mount_of[n]=$mount_pid
done
m1=$work/m1/keys m2=$work/m2/keys m3=$work/m3/keys

# --- a cron job runs on one of three hosts; it holds the lock until the others
# give up
mkdir "$m1/cron"
wait_for test -d "$m2/cron"
wait_for test -d "$m3/cron"
for n in 1 2 3; do
	flock -n "$work/m$n/keys/cron/nightly" -c "echo $n >>$work/ran
		until [ \$(cat $work/refused 2>/dev/null | wc -l) -eq 2 ] ||
			[ ! -d $work ]; do
			sleep 0.05; done" || echo "$n" >>"$work/refused" &
	jobs="${jobs-} $!"
done
# shellcheck disable=SC2086 # several
wait $jobs
[ "$(wc -l <"$work/ran")" -eq 1 ] || fail "ran on $(tr '\n' ' ' <"$work/ran")"

# --- shared locks, and increasing fencing numbers
exec 5>>"$m1/f" 6>>"$m2/f" 7>>"$m3/f"
flock -s 5
flock -s 6
flock -n 7 && fail "an exclusive lock was granted despite shared ones"
flock -u 5
flock -n 7 && fail "an exclusive lock was granted despite a shared one"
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
for space in keys blobs; do
	python3 "$locks_py" ranges "$work/m1/$space" "$work/m2/$space"
done

python3 "$locks_py" threads "$m1/threads" "$m2/threads"

# --- a nested shared lock is granted although a writer is waiting
exec 5>>"$m1/nested"
flock -s 5
flock -x "$m1/nested" true 5>&- &
pid=$!
wait_for shows nested '"granted":false' 1
flock -s -w 60 "$m1/nested" true || fail "the nested shared lock was not granted"
exec 5>&-
wait $pid

# --- each holder reads what the previous one wrote
for space in keys blobs; do
	echo 0 >"$work/m1/$space/count"
	adders=
	for n in 1 2 3; do
		python3 "$locks_py" count "$work/m$n/$space/count" 8 &
		adders="$adders $!"
	done
	for pid in $adders; do
		wait "$pid" || fail "an increment in $space failed"
	done
	wait_for has_value "$work/m2/$space/count" 24
done

# --- deadlock detection
echo x >"$m1/x"
echo y >"$m1/y"
wait_for test -e "$m2/y"
for _ in 1 2 3 4 5; do
	timeout 60 python3 "$locks_py" deadlock "$m1/x" "$m1/y" "$m2/x" "$m2/y" ||
		fail "a deadlock, by two mounts"
	timeout 60 python3 "$locks_py" deadlock "$m1/x" "$m1/y" "$m1/x" "$m1/y" ||
		fail "a deadlock, by one mount"
done

# --- a waiting process can be interrupted and killed
echo w >"$m1/w"
python3 "$locks_py" interrupt "$m1/w" "$m2/w"
wait_for shows w '"granted"' 0
exec 5>>"$m1/w"
flock 5
for sig in INT TERM KILL; do
	# Background processes of a script ignore SIGINT by default.
	python3 -c 'import os, signal, sys
signal.signal(signal.SIGINT, signal.SIG_DFL)
os.execvp(sys.argv[1], sys.argv[1:])' flock "$m2/w" true &
	pid=$!
	wait_for shows w '"granted":false' 1
	kill -$sig $pid
	wait $pid && fail "flock survived SIG$sig"
	wait_for shows w '"granted":false' 0
done

# --- waiters are served in order of arrival
for n in 1 2 3; do
	flock "$m2/w" -c "echo $n >>$work/order" &
	waiters="${waiters-} $!"
	wait_for shows w '"granted":false' "$n"
done
flock -u 5 # the waiters have inherited this descriptor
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
[ $status -eq 9 ] || fail "tally lock exited with $status"
flock -n "$m1/cron/nightly" true || fail "tally lock still locks"

# --- the locks of a killed mount expire
flock -F "$m1/w" sleep 600 &
pid=$!
daemon_pids="$daemon_pids $pid"
wait_for shows w '"granted":true' 1
kill_mount "${mount_of[1]}"
fusermount3 -uzq "$work/m1"
flock -w 60 "$m2/w" true || fail "the locks of a dead mount stay"
wait_for grep -q 'session.*/m1' "$work"/n?/log # the expiry is logged
kill -KILL $pid
wait $pid 2>/dev/null || :
forget "$pid"

# --- the only node of a mount is killed: the holder gets errors
echo x >"$m3/held"
python3 "$locks_py" hold "$m2/held" "$work/ready" &
pid=$!
wait_for test -e "$work/ready"
kill -KILL "${node_pid[2]}"
flock -w 60 "$m3/held" true || fail "the locks of a dead node's mount stay"
wait $pid || fail "hold"
grep -q "cannot renew the lock lease" "$work/m2.fs/log" ||
	fail "the lapsed lease was not logged"

# --- a change of leader affects neither holders nor waiters
exec 5>>"$m3/held"
flock 5
tally -s "$work/n1/sock" lock held -- touch "$work/last" &
pid=$!
wait_for shows held '"granted":false' 1
tally -s "$work/n3/sock" leader transfer >"$work/out"
shows held '"granted":true' 1 || fail "$(tally_api lock?key=held)"
[ ! -e "$work/last" ] || fail "a lock was lost with the leader"
flock -u 5
wait $pid || fail "tally lock exited with $?"
[ -e "$work/last" ] || fail "tally lock did nothing"
exec 5>&-
! grep -q 'lock lost' "$work/m3.fs/log" || fail "m3 lost its session"
