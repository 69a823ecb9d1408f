#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# New and lagging nodes catch up by snapshot, even if they or the leader crash
# during the transfer, and under sustained writes.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

# shellcheck disable=SC2046 # numbers
set -- $(free_ports 3)
ports="$1 $2 $3"
make_secret
TALLY_RAFT_ELECTION_TIMEOUT_MS=300
TALLY_RAFT_HEARTBEAT_MS=50
# A transfer pins the log, but this load exceeds the initial limit.
TALLY_RAFT_SNAPSHOT_ENTRIES=64
TALLY_RAFT_SNAPSHOT_LOG_BYTES=64K
TALLY_RAFT_PINNED_LOG_BYTES=1G
export TALLY_RAFT_ELECTION_TIMEOUT_MS TALLY_RAFT_HEARTBEAT_MS \
	TALLY_RAFT_SNAPSHOT_ENTRIES TALLY_RAFT_SNAPSHOT_LOG_BYTES \
	TALLY_RAFT_PINNED_LOG_BYTES

port_of() {
	echo "$ports" | cut -d ' ' -f "$1"
}

# launch N [OPTION...]: does not wait; its process is $pid
launch() {
	node=$1
	shift
	mkdir -p "$work/n$node"
	tallyd -D "$work/n$node/data" -s "$work/n$node/sock" \
		--listen-peer "127.0.0.1:$(port_of "$node")" \
		--secret-file "$work/secret" \
		"$@" >>"$work/n$node/log" 2>&1 &
	pid=$!
	eval "pid$node=$pid"
	daemon_pids="$daemon_pids $pid"
}

# of N FIELD: print a status field of node N.
of() {
	curl -sf --max-time 5 --unix-socket "$work/n$1/sock" http://tally/status |
		jq -r ".$2"
}

is_same() {
	a=$(of 1 '"\(.visible_index) \(.state_hash)"')
	[ -n "$a" ] && [ "$a" = "$(of "$1" '"\(.visible_index) \(.state_hash)"')" ]
}

voters() {
	[ "$(curl -sf --unix-socket "$work/n1/sock" http://tally/cluster |
		jq '[.members[] | select(.role == "voter")] | length')" = "$1" ]
}

# fill FROM TO: write large values to slow down transfers.
head -c 300000 /dev/urandom >"$work/value"
fill() {
	curl -sf --max-time 60 --unix-socket "$work/n1/sock" \
		-H 'Content-Type: application/octet-stream' -T "$work/value" \
		"http://tally/db/api/v1/set?key=big/[$1-$2]" >/dev/null
}

# many N: write N separate log entries.
head -c 10000 /dev/urandom >"$work/small"
many() {
	curl -sf --max-time 60 --unix-socket "$work/n1/sock" \
		-H 'Content-Type: application/octet-stream' -T "$work/small" \
		"http://tally/db/api/v1/set?key=small/[1-$1]" >/dev/null
}

# count N TEXT: lines of its log
count() {
	grep -c -- "$2" "$work/n$1/log" || :
}

copies() {
	count "$1" 'snapshot installed'
}

has_copies() {
	[ "$(copies "$1")" -ge "$2" ]
}

has_begun() { # N COUNT
	[ "$(count "$1" 'fetching a snapshot from=')" -ge "$2" ]
}

# end N: kill node N.
end() {
	eval "pid=\$pid$1"
	kill -KILL "$pid"
	wait "$pid" 2>/dev/null || :
	forget "$pid"
}

head -c 100000 /dev/urandom >"$work/medium"
write_on() {
	while [ ! -e "$work/enough" ]; do
		curl -sf --max-time 60 --unix-socket "$work/n1/sock" \
			-H 'Content-Type: application/octet-stream' -T "$work/medium" \
			"http://tally/db/api/v1/set?key=medium/[1-50]" >/dev/null
	done
}

join() {
	launch "$1" --join "127.0.0.1:$(port_of 1)"
	wait_for voters "$1"
}

launch 1
wait_for tally -s "$work/n1/sock" --timeout 1 health
fill 1 100

# Writes during the transfer exceed the pinned log limit, so the snapshot
# arrives too late and the next one gets a higher limit.
write_on &
writer=$!
join 2
touch "$work/enough"
wait "$writer" || fail "a write failed"
wait_for is_same 2
curl -sf --unix-socket "$work/n1/sock" http://tally/metrics |
	grep '^tally_raft_pins_broken_total [1-9]' ||
	fail "too little was written"

# From here on the limit does not grow.
TALLY_RAFT_PINNED_LOG_BYTES=64K
for n in 1 2; do
	end "$n"
	launch "$n"
done
wait_for voters 2
wait_for is_same 2
join 3
wait_for is_same 3
wait_for has_copies 3 1

# The node is down until the log has been truncated.
before=$(copies 3)
end 3
many 300
launch 3
wait_for has_copies 3 $((before + 1))
wait_for is_same 3

# The node crashes repeatedly during the transfer.
i=0
while [ "$i" -lt 5 ]; do
	i=$((i + 1))
	end 3
	many 200
	begun=$(count 3 'fetching a snapshot from=')
	launch 3
	wait_for has_begun 3 $((begun + 1))
done
wait_for is_same 3

# The leader crashes during the transfer, and its successor takes over.
end 3
many 200
begun=$(count 3 'fetching a snapshot from=')
launch 3
wait_for has_begun 3 $((begun + 1))
end 1
launch 1
wait_for voters 3
wait_for is_same 2
wait_for is_same 3
fill 1 3
wait_for is_same 3

for n in 1 2 3; do
	[ ! -e "$work/n$n/data/state/new/data.mdb" ] ||
		fail "node $n has a copy that it does not use"
	! grep -E ' (ERROR|CRITICAL) ' "$work/n$n/log" || fail "errors at node $n"
done
