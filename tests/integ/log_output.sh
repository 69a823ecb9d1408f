#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Levels, fields and destinations of the log: the journal, a file that logrotate
# rotates, a pipe that is not read, and a full disk.
set -eu
PATH=$PATH:/usr/sbin
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # monitoring
require curl jq logrotate

has_event() { tally --json logs --lines 10000 | jq -es "any(.event == \"$1\")"; }

# --- invalid settings
for setting in LOG_LEVEL=loud LOG_LEVEL=nothing=info 'LOG_LEVEL=info,' LOG_OUTPUT=relative 'LOG_FIELDS=level,'; do
	expect_status 2 env "TALLY_$setting" tallyd -D "$work/none" --check-config
	expect_err "TALLY_${setting%%=*}: must"
done
for option in --check-config ''; do
	expect_status 1 env "TALLY_LOG_OUTPUT=$work/no/log" tallyd -D "$work/none" -s "$work/sock" $option
	expect_err 'log.output.*No such file'
done

# --- levels by module, fields, and the journal's priorities
mkdir "$work/journal"
: >"$work/journal/log"
JOURNAL_STREAM=$(stat -c %d:%i "$work/journal/log") TALLY_UNKNOWN=1 TALLY_LOG_FORMAT=json \
	TALLY_LOG_FIELDS=level,target,message TALLY_LOG_LEVEL='Warning, RAFT=info' start_daemon "$work/journal"
tally config log.level CRITICAL,http=debug >/dev/null
tally ping >/dev/null
stop_daemon
grep -qxF '<4>{"level":"WARNING","target":"server","message":"ignoring unknown environment variable"}' "$work/journal/log"
grep -qxF '<6>{"level":"INFO","target":"raft","message":"node ready"}' "$work/journal/log"
grep -q '^<7>{"level":"DEBUG","target":"http"' "$work/journal/log"
! grep '"INFO","target":"server"' "$work/journal/log" || fail "a module's level applies to others"
JOURNAL_STREAM=1:1 TALLY_LOG_OUTPUT=stdout tallyd -D /dev/null/data -s "$work/sock" >"$work/out" 2>/dev/null || :
expect_match '^20.* CRITICAL cannot start'

# --- logrotate
log=$work/tallyd.log
TALLY_LOG_OUTPUT=$log TALLY_LOG_ACCESS=yes TALLY_PID_FILE=$work/pid start_daemon "$work/node"
expect_status 1 env "TALLY_PID_FILE=$work/pid" tallyd -D "$work/node/data" -s "$work/sock"
[ "$(cat "$work/pid")" = "$daemon_pid" ] || fail "a second daemon replaced the pid file"
(umask 022 && cat >"$work/logrotate.conf") <<-END
	$log {
		rotate 5
		postrotate
			kill -HUP \$(cat $work/pid)
		endscript
	}
END
http '/db/api/v1/ping?min_revision=[1-1000]' >/dev/null &
for _ in 1 2 3; do
	logrotate --force --state "$work/logrotate.state" "$work/logrotate.conf"
	wait_for grep -qi reload "$log"
done
wait $!
stop_daemon
[ "$(cat "$log"* | grep -c 'operation=ping')" = 1000 ] || fail "rotation lost lines"
grep -q 'INFO stopped' "$log"
[ ! -e "$work/pid" ] || fail "the pid file remains"
[ ! -s "$work/node/log" ] || fail "standard error was used too"

# --- a pipe that is full before the Raft thread logs its first line
mkdir "$work/pipe"
mkfifo "$work/fifo"
exec 3<>"$work/fifo"
yes "" | dd of="$work/fifo" bs=4096 iflag=fullblock oflag=nonblock 2>/dev/null || :
TALLY_SOCKET=$work/pipe/sock
TALLY_LOG_ACCESS=yes tallyd -D "$work/pipe/data" -s "$TALLY_SOCKET" 2>"$work/fifo" 3<&- &
daemon_pid=$!
track "$daemon_pid"
wait_for daemon_is_ready
long=$(printf '%%01%.0s' $(seq 240)) # each takes six bytes in the log
flood() { curl -s --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/get?key=${long}[1-$1]" >/dev/null; }
flood 4000
lost=$(metric tally_log_dropped_lines_total)
[ "$lost" -gt 0 ] || fail "the pipe did not fill"
expect_status 0 tally set written 1
expect_status 0 tally config log.access no
has_event log_output_failed >/dev/null || fail "the loss is not in the server log"
lost=$(metric tally_log_dropped_lines_total)
cat <&3 >"$work/drained" &
reader=$!
track "$reader"
wait_for grep -q " lines=$lost event=log_lines_dropped" "$work/drained"
grep -q 'field=log.access' "$work/drained" || fail "requests displaced a server message"
[ $(($(grep -c 'operation=get' "$work/drained") + lost)) -ge 4000 ] || fail "uncounted losses"
kill "$reader"
tally config log.access yes >/dev/null
flood 200
stop_daemon # although the pipe is full again
exec 3<&-

# --- a full disk
ln -s /dev/full "$work/link.log"
TALLY_LOG_OUTPUT=$work/link.log start_daemon "$work/node"
expect_status 0 tally set written 1
wait_for has_event log_output_failed
tally --json logs --level error | grep -q 'No space left'
[ "$(metric tally_log_dropped_lines_total)" -gt 0 ]
rm "$work/link.log"
kill -HUP "$daemon_pid"
wait_for grep -q 'event=log_lines_dropped' "$work/link.log"
stop_daemon

# --- fatal messages reach both outputs, even if the file's disk is full
# expect_crash_report SIGNAL: the daemon must report the signal in $log and on standard error.
expect_crash_report() {
	kill "-$1" "$daemon_pid"
	reap "$daemon_pid" || :
	for file in "$log" "$work/node/log"; do
		grep -q " CRITICAL crashed with signal signal=$1" "$file" || fail "$file lacks SIG$1"
	done
}
ulimit -c 0
TALLY_LOG_OUTPUT=$log start_daemon "$work/node"
expect_crash_report ABRT
TALLY_LOG_OUTPUT=$log start_daemon "$work/node"
kill -BUS "$daemon_pid" # as if a page of the store were unreadable
wait_for grep -q 'WARNING restarted' "$log"
grep -q ' CRITICAL .*a page of the store is unreadable' "$work/node/log"
wait_for daemon_is_ready
stop_daemon
mkdir "$work/small"
if mount -t tmpfs -o size=64k tally "$work/small" 2>/dev/null; then
	trap 'status=$?; umount --lazy "$work/small"; cleanup "$status"' EXIT
	log=$work/small/log
	TALLY_LOG_OUTPUT=$log TALLY_LOG_ACCESS=yes start_daemon "$work/node"
	has_dropped() { flood 1 && [ "$(metric tally_log_dropped_lines_total)" -gt 0 ]; }
	flood 40
	wait_for test -s "$log" # the first write reserves the space
	cat /dev/zero >"$work/small/filler" 2>/dev/null || :
	wait_closely has_dropped
	expect_crash_report ABRT
fi
