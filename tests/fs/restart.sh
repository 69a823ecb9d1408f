#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The daemon is restarted under open files and running operations. While it is
# down, every call has a deadline, fails with the right errno, and can be
# killed.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
restart_daemon() {
	kill_daemon
	start_daemon "$work/node"
}

# --- open files survive a restart
echo before >"$k/r"
head -c 200000 /dev/urandom >"$work/big"
exec 5<"$k/r"
exec 6>"$k/w"
exec 7<>"$mnt/ctl/bump"
cat "$work/big" >&6
restart_daemon
[ "$(cat <&5)" = before ] || fail "a reader's file"
echo end >&6
exec 6>&-
expect_same <(cat "$work/big"; echo end) "$k/w"
echo 'n 1' >&7
[ "$(cat <&7 | jq -r .data)" = 1 ] || fail "a command file"
restart_daemon
echo 'n 1' >&7
[ "$(cat <&7 | jq -r .data)" = 2 ] || fail "a command file, again"
exec 5<&- 7>&-

# --- ten restarts under load: nothing fails, and each increment counts once
cat >"$work/load.py" <<'END'
import os, sys, time
mnt, me = sys.argv[1:3]
done = 0
while not os.path.exists(sys.argv[3]):
    fd = os.open(mnt + "/ctl/bump", os.O_WRONLY)
    os.write(fd, b"count-%s 1\n" % me.encode())
    os.close(fd)
    done += 1
    with open(mnt + "/keys/own-" + me, "w") as f:
        f.write("%d\n" % done)
    with open(mnt + "/keys/own-" + me) as f:
        assert int(f.read()) == done
    with open(mnt + "/keys/log-" + me, "a") as f:
        f.write("%d\n" % done)
with open(mnt + "/keys/count-" + me) as f:
    assert int(f.read()) == done, done
with open(mnt + "/keys/log-" + me) as f:
    assert f.read().split() == [str(n + 1) for n in range(done)]
END
pids=
for me in a b c d; do
	python3 "$work/load.py" "$mnt" "$me" "$work/stop" &
	pids="$pids $!"
done
progressed() { [ "$(cat "$k/count-a")" -gt "$last" ]; }
last=0
for _ in $(seq 10); do
	wait_for progressed
	restart_daemon
	last=$(cat "$k/count-a")
done
touch "$work/stop"
for pid in $pids; do wait "$pid" || fail "load.py"; done

# --- a long outage
echo here >"$k/here"
exec 5<"$k/here"
mkdir "$k/dir"
cat "$mnt/status.json" >/dev/null
echo old >"$k/victim"
mkfifo "$work/go"
python3 -c 'import os, sys
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND)
open(sys.argv[2]).read()
os.write(fd, b"late")' "$k/victim" "$work/go" &
writer=$!
exec 8>"$work/go"
kill_daemon
wait_for is_not_caching mnt
# Start operations that have to wait for their deadline.
began=$(now_ms)
python3 - "$mnt" <<'END' &
import errno, os, sys
for call, want in ((lambda: os.stat(sys.argv[1] + "/keys/here"), errno.EAGAIN),):
    try:
        call()
        sys.exit("no error")
    except OSError as e:
        assert e.errno == want, e
END
reader=$!
bash -c 'echo v >"$1"' - "$k/new" 2>"$work/new.err" &
creator=$!
bash -c 'echo "n 1" >"$1"' - "$mnt/ctl/bump" 2>"$work/bump.err" &
command=$!
cat "$k/here" 2>"$work/cat.err" &
victim=$!
# Operations that need no daemon do not wait.
soon stat "$mnt" "$k" "$mnt/README" "$mnt/ctl" >/dev/null
soon df "$mnt" >/dev/null
soon mountpoint -q "$mnt"
soon cat "$mnt/README" >/dev/null
soon cat "$mnt/ctl/cas" >/dev/null
soon ls -l "$mnt" >/dev/null
soon ls "$mnt" "$mnt/cluster" "$mnt/metrics" "$mnt/ctl" >/dev/null
soon cat "$mnt/cluster/health" >"$work/health"
grep -q unreachable "$work/health" || fail "health: $(cat "$work/health")"
read -r line <&5
[ "$line" = here ] || fail "an open file read: $line"
# A waiting process can be killed.
kill -KILL "$victim"
began_kill=$(now_ms)
wait "$victim" 2>/dev/null || :
[ $(($(now_ms) - began_kill)) -le "$soon_ms" ] || fail "a reader could not be killed"
exec 8>&-
# A caller that waits for a kernel lock held by another request cannot be killed
# until that request's deadline.
blocked() { grep -q request_wait_answer "/proc/$writer/wchan" || [ "$(cut -d' ' -f3 "/proc/$writer/stat")" = D ]; }
blocked_or_gone() { ! kill -0 "$writer" || blocked; } # on a slow machine it has already failed
wait_for blocked_or_gone
kill -KILL "$writer" 2>/dev/null || :
began_kill=$(now_ms)
wait "$writer" 2>/dev/null || :
[ $(($(now_ms) - began_kill)) -le "$soon_ms" ] || fail "a writer could not be killed"
# The other operations fail with the documented errors.
wait "$reader" || fail "stat without a daemon"
status=0
wait "$creator" || status=$?
[ "$status" -ne 0 ] || fail "echo without a daemon succeeded"
status=0
wait "$command" || status=$?
[ "$status" -ne 0 ] || fail "a command without a daemon succeeded"
grep -q 'Read-only file system' "$work/bump.err" || fail "$(cat "$work/bump.err")"
[ $(($(now_ms) - began)) -le 60000 ] || fail "they waited for $(($(now_ms) - began)) ms"
# Once the daemon is known to be down, calls fail at once.
soon expect_errno EAGAIN cat "$k/here"
soon expect_errno EROFS bash -c 'echo "n 1" >"$1"' - "$mnt/ctl/bump"
soon expect_errno EAGAIN ls "$k"
soon ls -l "$mnt" >/dev/null
grep -q TALLY_ "$mnt/ctl/last_error" || fail "last_error: $(cat "$mnt/ctl/last_error")"
# A hundred waiting readers do not block the mount.
for _ in $(seq 100); do cat "$k/here" >/dev/null 2>&1 & done
soon df "$mnt" >/dev/null
soon stat "$mnt" >/dev/null
exec 5<&-

# --- the mount recovers without being remounted
start_daemon "$work/node"
works() { [ "$(cat "$k/here")" = here ]; }
wait_for works
[ ! -e "$k/new" ] || fail "a refused creation happened"
expect_value "$k/victim" old
echo again >"$k/here"
expect_value "$k/here" again
[ "$(cat "$mnt/cluster/health")" = ok ] || fail "health: $(cat "$mnt/cluster/health")"

# --- SIGTERM stores the data of open files and unmounts
(
	exec 5>"$k/last"
	cat "$work/big" >&5
	cat "$work/big" >&5
	touch "$work/written"
	sleep 60 >&5 2>/dev/null &
	echo $! >"$work/sleeper"
)
wait_for test -e "$work/written"
kill -TERM "$mount_pid"
wait "$mount_pid" || fail "tallyfs exited with $?"
mountpoint -q "$mnt" && fail "SIGTERM left the mount"
kill "$(cat "$work/sleeper")"
is_whole() {
	cat "$work/big" "$work/big" | cmp - "$mnt/keys/last"
}
start_mount again
wait_for is_whole

# --- after all its processes died, mounting again explains how to clean up
kill_mount "$mount_pid"
wait "$mount_pid" 2>/dev/null || :
expect_status 1 tallyfs -f "$TALLY_SOCKET" "$mnt"
expect_err "fusermount3 -uz"
fusermount3 -uz "$mnt"
start_mount again
wait_for is_whole
stop_mount
