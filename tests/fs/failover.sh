#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount with several sources skips nodes that are absent or hang. When its
# node is killed or stopped, it loses no acknowledged write and still reads its
# own.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

put() { echo "$2" >"$mnt/keys/$1"; }

# --- the first source is absent, and is not used again when it appears
start_daemon "$work/node" --listen-public 127.0.0.1:0
node=$TALLY_SOCKET
TALLY_SOCKET=$work/other/sock,$node
start_mount absent
soon put a 1
expect_value "$mnt/keys/a" 1
expect_status 0 tally -s "$node" get a
TALLY_SOCKET=
start_daemon "$work/other"
other=$TALLY_SOCKET
put a 2
expect_value "$mnt/keys/a" 2
expect_status 1 tally -s "$other" get a
stop_mount
grep -q 'switched to another node' "$mnt.fs/log" || fail "the failover was not logged"

# --- the first source hangs
kill -STOP "$daemon_pid"
TALLY_SOCKET=$other,$node
start_mount hung
soon put b 1
soon expect_value "$mnt/keys/b" 1
expect_status 0 tally -s "$node" get b
kill -CONT "$daemon_pid"
put b 2
expect_status 0 tally -s "$node" get b
expect_out 2
expect_status 1 tally -s "$other" get b
stop_mount
stop_daemon

# --- over TCP
port=$(sed -n 's/.*listening for HTTP.* public=[^ ]*:\([0-9]*\).*/\1/p' "$work/node/log")
TALLY_SOCKET=http://127.0.0.1:$port
start_mount refused
echo x 2>/dev/null >"$mnt/keys/c" && fail "public_role none allowed a write"
stop_mount

# --- three nodes, of which the one that the mount uses dies or stops
export TALLY_RAFT_ELECTION_TIMEOUT_MS=300 TALLY_RAFT_HEARTBEAT_MS=50
start_cluster

TALLY_SOCKET=$work/n1/sock,$work/n2/sock,$work/n3/sock
start_mount cluster
progress() { # ROUNDS: the writer has completed more than that
	[ "$(cat "$work/writer.count" 2>/dev/null || echo 0)" -gt "$1" ]
}
continues() {
	wait_for progress "$(($(cat "$work/writer.count") + 30))"
}
echo held >"$mnt/keys/held"
echo 0 >"$mnt/keys/now"
echo 0 >"$work/writer.count"
python3 "$top_srcdir/tests/fs/failover.py" write "$mnt" "$work/stop" "$work/writer" &
writer=$!
python3 "$top_srcdir/tests/fs/failover.py" read "$mnt" "$work/stop" "$work/reader" &
reader=$!
daemon_pids="$daemon_pids $writer $reader"
continues
for signal in KILL STOP KILL STOP; do
	n=$(node_in_use cluster 1)
	daemon_pid=${node_pid[$n]}
	daemon_dir=$work/n$n
	date +%s.%N >>"$work/faults"
	if [ "$signal" = KILL ]; then
		kill_daemon
		continues
		start_node "$n"
	else
		kill -STOP "$daemon_pid"
		continues
		kill -CONT "$daemon_pid"
	fi
	[ "$(node_in_use cluster 1)" != "$n" ] || fail "the mount has not left node $n"
	wait_for tally --timeout 1 -s "$work/n$n/sock" health
	continues
done
touch "$work/stop"
worst() { # FILE: the longest pause in ms after each fault, in descending order
	awk 'FNR == NR { fault[++n] = $1; next }
		{ for (i = n; i > 0 && fault[i] > $2; i--);
		if (i && ($2 - $1) * 1000 > ms[i]) ms[i] = ($2 - $1) * 1000 }
		END { for (i = 1; i <= n; i++) printf "%d\n", ms[i] }' \
		"$work/faults" "$1" | sort -rn
}
wait "$writer" || fail "the writer"
wait "$reader" || fail "the reader"
forget "$writer"
forget "$reader"
for role in writer reader; do
	read -r good failed how <"$work/$role"
	[ "$good" -gt 100 ] || fail "$role made too little progress"
	mapfile -t pauses < <(worst "$work/$role.pauses")
	echo "$role: $good done, $failed failed ($how), pauses ${pauses[*]} ms"
	# A slow disk may delay one of the four failovers.
	[ "${pauses[1]}" -le "$soon_ms" ] ||
		fail "$role paused for ${pauses[*]} ms"
done

# Every node has each acknowledged line exactly once, in order.
for n in 1 2 3; do
	tally -s "$work/n$n/sock" get journal >"$work/journal"
	sort -n -u "$work/journal" | cmp - "$work/journal" ||
		fail "lines of the journal are duplicated or out of order"
	[ -z "$(comm -13 <(sort "$work/journal") <(sort "$work/writer.acked"))" ] ||
		fail "an acknowledged line is lost on node $n"
done
stop_mount

# --- after a long loss of quorum, writes get their full deadline again
TALLY_SOCKET=$work/n1/sock
start_mount outage
exec 5>>"$mnt/keys/outage"
has_no_quorum() { ! tally --timeout 1 set probe x; }
recoveries() { grep -c 'available again' "$mnt.fs/log" || :; }
has_recovered() { [ "$(recoveries)" -gt "$1" ]; }
is_refused() { bash -c 'echo refused >&5' 2>&1 | grep -q 'Read-only'; }
kill -STOP "${node_pid[2]}" "${node_pid[3]}"
wait_for has_no_quorum
wait_for is_refused
before=$(recoveries)
kill -CONT "${node_pid[2]}" "${node_pid[3]}"
wait_for has_recovered "$before"
kill -STOP "${node_pid[1]}"
echo slow >&5 &
writer=$!
sleep 1 # the duration of the fault
kill -CONT "${node_pid[1]}"
wait "$writer" || fail "a slow write failed after the outage had ended"
exec 5>&-
stop_mount
for n in 3 2 1; do
	daemon_pid=${node_pid[$n]}
	stop_daemon
done
