#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The mount survives a crash of its worker: open files and waiting callers
# continue, each write is applied once, and losses are reported.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys

worker_pid() { pgrep -P "$mount_pid"; }
is_other() { now=$(worker_pid) && [ "$now" != "$worker" ]; }
# Kill the worker and wait for its replacement.
crash() {
	worker=$(worker_pid)
	kill -KILL "$worker"
	if ! wait_for is_other; then
		exit 1
	fi
}

mkdir -p "$k/dir/sub"
head -c 900000 /dev/urandom >"$work/big"
cp "$work/big" "$k/big"
echo 1 >"$k/dir/sub/file"
echo old >"$k/replaced"
cat "$k/replaced" >"$work/replaced"
echo old >"$k/held"
exec 8<"$k/held"
has_size() { [ "$(stat -c %s - <&8)" = "$1" ]; }
has_size 4 || fail "the size of an open file"
worker=$(worker_pid)
kill -STOP "$worker"
tally set held longer
tally set replaced.new newer
curl -sf --unix-socket "$TALLY_SOCKET" -X POST \
	'http://tally/db/api/v1/fs/rename?from=replaced.new&to=replaced' >"$work/answer"
kill -KILL "$worker"
has_restarted() { grep -q 'worker crashed' "$mnt.fs/log"; }
wait_for has_restarted

# --- changes made during the crash are visible, and the name never disappears
size=4
while [ "$size" = 4 ]; do
	size=$(stat -c %s "$k/replaced") || fail "the replaced file disappeared"
done
[ "$size" = 5 ] || fail "$size bytes"
wait_for has_size 6 # fstat involves no lookup
exec 8<&-

# --- working directories, file offsets, watches and topics continue
cd "$k/dir/sub"
exec 5<"$k/big"
head -c 100000 <&5 >"$work/part"
exec 6<"$mnt/watch/dir"
seq 1 3 >"$mnt/events/topic"
exec 7<"$mnt/events/topic"
read -r line <&7
echo 2 >file
crash
seq 4 5 >"$mnt/events/topic"
[ "$(tr '\n' ' ' <&7)" = '2 3 4 5 ' ] || fail "events are missing or repeated"
expect_value file 2
cat <&5 >>"$work/part"
expect_same "$work/big" "$work/part"
read -r line <&6
[ "$(jq -r .key <<<"$line")" = dir/sub/file ] || fail "watch: $line"
exec 5<&- 6<&- 7<&-
cd "$work"

# --- concurrent appends are applied exactly once
for i in 1 2 3 4; do
	(
		n=0
		while [ ! -e "$work/enough" ]; do
			n=$((n + 1))
			echo "$n" >>"$k/log.$i" || exit 1
		done
		echo "$n" >"$work/count.$i"
	) 2>"$work/writer.$i" &
	daemon_pids="$daemon_pids $!"
	writer[i]=$!
done
grew() { [ "$(wc -l <"$k/log.1")" -ge "$1" ]; }
wait_for grew 5
for _ in 1 2; do
	can_resend || break # pending writes fail instead; see poison.sh
	crash
	wait_for grew $(($(wc -l <"$k/log.1") + 5))
done
touch "$work/enough"
for i in 1 2 3 4; do
	wait "${writer[i]}" || fail "a write failed: $(cat "$work/writer.$i")"
	forget "${writer[i]}"
	seq "$(cat "$work/count.$i")" | cmp - "$k/log.$i" ||
		fail "lines of log.$i were lost or doubled"
done

# --- locks and buffered blob writes are lost and reported; values lose nothing
cat >"$work/lost.py" <<'END'
import errno, fcntl, os, sys
from helpers import equal, fails, stored
os.chdir(sys.argv[1])
value = os.open("value", os.O_WRONLY | os.O_CREAT)
for _ in range(3):
    os.write(value, bytes(131072))
blob = os.open("../blobs/buffered", os.O_WRONLY | os.O_CREAT)
locked = os.open("locked", os.O_RDWR | os.O_CREAT)
os.write(locked, b"x")
fcntl.flock(locked, fcntl.LOCK_EX)
os.write(blob, b"buffered")
print("ready", flush=True)
input()
fails(errno.ENOLCK, os.pread, locked, 1, 0)
fails(errno.ENOLCK, os.write, value, b"covered by the lost lock")
fcntl.flock(locked, fcntl.LOCK_UN)
os.write(value, b"end")
os.close(value)
try:
    os.close(blob)
except OSError as e:
    equal(e.errno, errno.EIO)
else:  # the timer committed it before the crash
    equal(stored("blobs", "buffered"), b"buffered")
equal(stored("keys", "value"), bytes(3 * 131072) + b"end")
END
mkfifo "$work/go"
python3 "$work/lost.py" "$k" <"$work/go" >"$work/lost" &
lost=$!
daemon_pids="$daemon_pids $lost"
exec 7>"$work/go"
wait_for grep -q ready "$work/lost"
crash
soon timeout 60 flock "$k/locked" true
echo >&7
wait "$lost" || fail "a loss was not reported"
forget "$lost"
echo new >"$mnt/blobs/buffered" || fail "cannot overwrite a blob that lost writes"
exec 7>&-

# --- after repeated crashes, the supervisor unmounts and exits
gives_up() { grep -q 'too many crashes' "$mnt.fs/log"; }
gives_up_or_restarts() { gives_up || is_other; }
is_over() { ! kill -0 "$mount_pid"; }
# By then it has no worker, but a sanitizer may have started a child.
until gives_up; do
	worker=$(worker_pid)
	kill -KILL "$worker"
	wait_for gives_up_or_restarts
done
wait_for is_over
! mountpoint -q "$mnt" || fail "still mounted"
