#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Locks through HTTP and tally lock, on one node.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

# waits_for NAME: succeed if this lock has a waiter.
waits_for() {
	curl -sS --unix-socket "$TALLY_SOCKET" \
		"http://tally/db/api/v1/lock?key=$1" | grep -q '"granted":false'
}

start_daemon "$work/a"
python3 -B "$top_srcdir/tests/integ/locks.py" "$TALLY_SOCKET"
wait_for grep -q 'not renewed in time.* holder=short' "$work/a/log"
stop_daemon
# Repeat with writes that become visible late.
printf 'commit_delay_us: 200000\n' >"$work/conf"
start_daemon "$work/b" -c "$work/conf"
python3 -B "$top_srcdir/tests/integ/locks.py" "$TALLY_SOCKET"
stop_daemon
start_daemon "$work/a"

# --- Exit status of tally lock.
expect_status 0 tally lock x -- true
expect_status 7 tally lock x -- sh -c 'exit 7'
expect_status 137 tally lock x -- sh -c 'kill -KILL $$'
expect_status 0 sh -c "trap '' HUP; tally lock x -- sh -c 'kill -HUP \$\$'" # as under nohup
expect_status 127 tally lock x -- "$work/none"
expect_err 'none: No such file'
expect_status 2 tally lock x
expect_err 'expected NAME -- COMMAND'
expect_status 2 tally lock -n --wait 1 x -- true
expect_status 2 tally lock --lease 1 x -- true
expect_status 0 tally lock x -- sh -c "echo \$TALLY_LOCK --n \$#" -- -n --json
expect_out 'x --n 2'
expect_status 1 tally lock x -- tally lock -n x -- true
expect_err 'x: the lock is held by another client'
expect_status 1 tally --json lock x -- tally --json lock --wait 0 x -- true
expect_err '"code":"TALLY_ELOCKED"'
expect_status 0 tally lock --shared x -- tally lock -n --shared x -- true
expect_status 1 tally lock --shared x -- tally lock -n x -- true
expect_status 3 tally -s "$work/none" --timeout 1 lock x -- true

# --- A waiter acquires the lock or is interrupted.
tally lock y -- sh -c "until [ -e $work/end ] || [ ! -d $work ]; do sleep 0.02; done" &
holder=$!
wait_for tally get y
tally lock y -- touch "$work/got" &
waiter=$!
wait_for waits_for y
kill -TERM "$waiter"
status=0
wait "$waiter" || status=$?
[ "$status" -eq 143 ] || fail "a waiting tally lock exited with $status"
[ ! -e "$work/got" ] || fail "the command ran without the lock"
tally lock y -- touch "$work/got" &
waiter=$!
wait_for waits_for y
touch "$work/end"
wait "$holder" || fail "the holder exited with $?"
wait "$waiter" || fail "the waiter exited with $?"
[ -e "$work/got" ] || fail "the command did not run"

# --- The session survives a restart of the daemon.
rm "$work/end"
tally lock y -- sh -c "until [ -e $work/end ] || [ ! -d $work ]; do sleep 0.02; done" &
holder=$!
wait_for sh -c '! tally lock -n y -- true'
kill_daemon
start_daemon "$work/a"
expect_status 1 tally lock -n y -- true
touch "$work/end"
wait "$holder" || fail "the holder exited with $?"
expect_status 0 tally lock -n y -- true

# --- A holder that is stopped for longer than its lease loses the lock.
tally lock --lease 2 z -- sh -c "touch $work/started; while [ -d $work ]; do sleep 0.2; done" \
	2>"$work/err" &
holder=$!
wait_for test -e "$work/started"
kill -STOP "$holder"
expect_status 0 tally lock z -- true
kill -CONT "$holder"
status=0
wait "$holder" || status=$?
[ "$status" -eq 4 ] || fail "after losing its lock, tally exited with $status"
expect_err 'z: the lock (was|is) lost'

# --- A waiter that is stopped for that long continues to wait.
rm "$work/end" "$work/got"
tally lock w -- sh -c "until [ -e $work/end ] || [ ! -d $work ]; do sleep 0.02; done" &
holder=$!
wait_for tally get w
tally lock --lease 2 w -- touch "$work/got" &
waiter=$!
wait_for waits_for w
kill -STOP "$waiter"
wait_for sh -c "! curl -sS --unix-socket '$TALLY_SOCKET' \
	'http://tally/db/api/v1/lock?key=w' | grep -q '\"granted\":false'"
kill -CONT "$waiter"
wait_for waits_for w

# --- So does one whose grant expires before it can start the command.
kill -STOP "$waiter"
touch "$work/end"
wait "$holder" || fail "the holder exited with $?"
expect_status 0 tally lock w -- true
kill -CONT "$waiter"
wait "$waiter" || fail "the waiter exited with $?"
[ -e "$work/got" ] || fail "the command did not run"

# --- The lock covers the command's whole process group.
has_ended() { ! grep -qs '^State:.[^Z]' "/proc/$1/status"; }
tally lock group -- sh -c "(sleep 0.2; tally lock -n group -- true || touch $work/held) &"
[ -e "$work/held" ] || fail "the lock was released before a background process ended"
for signal in TERM HUP KILL; do
	rm -f "$work/pid"
	tally lock "$signal" -- sh -c "sh -c 'echo \$\$ >$work/pid; exec sleep 600'; :" &
	holder=$!
	wait_for test -s "$work/pid"
	kill "-$signal" "$holder"
	wait "$holder" || :
	[ "$signal" != KILL ] || wait_for has_ended "$(cat "$work/pid")"
	has_ended "$(cat "$work/pid")" || fail "a process survived SIG$signal"
done

# --- The command can use the terminal, and its caller can afterwards.
python3 - <<'END' || fail "the terminal was not handed over"
import os, pty, signal
signal.alarm(60)
pid, fd = pty.fork()
if not pid:
    os.execlp("sh", "sh", "-c", "tally lock tty -- sh -c 'read a && exit $a'; a=$?; read b; exit $((a + b))")
os.write(fd, b"3\n4\n")
assert os.waitpid(pid, 0)[1] == 7 << 8
END
stop_daemon
