#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# tallyfs dies, the mount does not: open files and waiting callers go on, each
# write is done once, and what is lost says so.
set -eu
. "${top_srcdir:?}/tests/fs/lib.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys

serving() { pgrep -P "$mount_pid"; }
is_other() { now=$(serving) && [ "$now" != "$served" ]; }
# The process that serves dies, and another one goes on.
crash() {
	served=$(serving)
	kill -KILL "$served"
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
served=$(serving)
kill -STOP "$served"
tally set held longer
tally set replaced.new newer
curl -sf --unix-socket "$TALLY_SOCKET" -X POST \
	'http://tally/db/api/v1/fs/rename?from=replaced.new&to=replaced' >"$work/answer"
kill -KILL "$served"
can_go_on() { grep -q 'worker crashed' "$mnt.fs/log"; }
wait_for can_go_on

# --- what others have replaced meanwhile is there at every look
size=4
while [ "$size" = 4 ]; do
	size=$(stat -c %s "$k/replaced") || fail "it is not there"
done
[ "$size" = 5 ] || fail "$size bytes"
wait_for has_size 6 # for which no name is looked up
exec 8<&-

# --- where somebody was, and in the middle of a file, of a watch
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
[ "$(tr '\n' ' ' <&7)" = '2 3 4 5 ' ] || fail "events are missing, or twice"
expect_value file 2
cat <&5 >>"$work/part"
expect_same "$work/big" "$work/part"
read -r line <&6
[ "$(jq -r .key <<<"$line")" = dir/sub/file ] || fail "watch: $line"
exec 5<&- 6<&- 7<&-
cd "$work"

# --- each line once, whoever was writing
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
	can_resend || break # then they fail: poison.sh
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

# --- a lock is gone, and who had it is told; so is who wrote what is not stored
cat >"$work/lost.py" <<'END'
import errno, fcntl, os, sys
os.chdir(sys.argv[1])
locked = os.open("locked", os.O_RDWR | os.O_CREAT)
os.write(locked, b"x")
fcntl.flock(locked, fcntl.LOCK_EX)
staged = os.open("staged", os.O_WRONLY | os.O_CREAT)
for _ in range(3):
    os.write(staged, bytes(131072))
print("ready", flush=True)
input()
for fd, call, want in ((locked, lambda: os.pread(locked, 1, 0), errno.ENOLCK),
                       (staged, lambda: os.close(staged), errno.EIO)):
    try:
        call()
        sys.exit("no error, but it should be " + os.strerror(want))
    except OSError as e:
        if e.errno != want:
            sys.exit("%s, not %s" % (e, os.strerror(want)))
print("told", flush=True)
END
mkfifo "$work/go"
python3 "$work/lost.py" "$k" <"$work/go" >"$work/lost" &
lost=$!
daemon_pids="$daemon_pids $lost"
exec 7>"$work/go"
wait_for grep -q ready "$work/lost"
crash
soon timeout 60 flock "$k/locked" true
echo anew >"$k/staged" || fail "a lost file is in the way"
echo >&7
wait "$lost" || fail "a loss was not told"
forget "$lost"
exec 7>&-

# --- one that dies again and again gives up, and leaves no mount behind
gives_up() { grep -q 'too many crashes' "$mnt.fs/log"; }
gives_up_or_goes_on() { gives_up || is_other; }
is_over() { ! kill -0 "$mount_pid"; }
# Then it has no child to serve any more, but a sanitizer may have one.
until gives_up; do
	served=$(serving)
	kill -KILL "$served"
	wait_for gives_up_or_goes_on
done
wait_for is_over
! mountpoint -q "$mnt" || fail "the mount is still there"
