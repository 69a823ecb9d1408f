#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Two of three nodes are permanently lost. Recovery is refused on a lagging node
# and retains all acknowledged writes on a current one. Former members are
# locked out, and new nodes can join.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

# shellcheck disable=SC2046 # numbers
set -- $(free_ports 5)
make_secret
TALLY_RAFT_ELECTION_TIMEOUT_MS=300
TALLY_RAFT_HEARTBEAT_MS=50
TALLY_RAFT_SNAPSHOT_ENTRIES=40
export TALLY_RAFT_ELECTION_TIMEOUT_MS TALLY_RAFT_HEARTBEAT_MS
export TALLY_RAFT_SNAPSHOT_ENTRIES

# voters NODE COUNT
voters() {
	[ "$(curl -sf --unix-socket "$work/n$1/sock" http://tally/cluster |
		jq '[.members[] | select(.role == "voter")] | length')" = "$2" ]
}

# start NODE PORT [OPTION...]
start() {
	node=$1 port=$2
	shift 2
	start_daemon "$work/n$node" --listen-peer "127.0.0.1:$port" \
		--secret-file "$work/secret" "$@"
	eval "pid$node=\$daemon_pid"
}

# end NODE...
end() {
	for node; do
		eval "pid=\$pid$node"
		kill -KILL "$pid"
		wait "$pid" 2>/dev/null || :
	done
}

# refused TEXT COMMAND...
refused() {
	text=$1
	shift
	if "$@" >"$work/out" 2>"$work/err"; then
		fail "not refused: $*"
	fi
	grep -q "$text" "$work/err" ||
		fail "$*: $(cat "$work/err")"
}

start 1 "$1"
wait_for voters 1 1
start 2 "$2" --join "127.0.0.1:$1"
wait_for voters 1 2
start 3 "$3" --join "127.0.0.1:$1"
wait_for voters 1 3

put() { # FROM TO
	i=$1
	while [ "$i" -lt "$2" ]; do
		tally -s "$work/n1/sock,$work/n2/sock" set "k/$i" "$i" ||
			fail "k/$i"
		i=$((i + 1))
	done
}
put 0 60
end 3
put 60 120
end 2 1

# Collect the reports. The third node lags behind both others.
for n in 1 2 3; do
	tally recover -D "$work/n$n/data" --report >"$work/r$n"
	jq -e '.members | length == 3' "$work/r$n" >/dev/null ||
		fail "node $n: $(cat "$work/r$n")"
done
refused 'recover on node' \
	tally recover -D "$work/n3/data" --yes "$work/r1" "$work/r2"
best=$(jq -s 'max_by([.last_term, .last_index]) | .node_id' \
	"$work/r1" "$work/r2" "$work/r3")
for n in 1 2; do
	[ "$(jq .node_id "$work/r$n")" != "$best" ] || keep=$n
done
lost=$((3 - ${keep:?}))

# The other two disks are lost.
tally recover -D "$work/n$keep/data" >"$work/out"
grep -q 'other members:' "$work/out" || fail "$(cat "$work/out")"
tally recover -D "$work/n$keep/data" --yes "$work/r$lost" "$work/r3" \
	>"$work/out" || fail "$(cat "$work/out")"
grep -q 'is the only member of the new cluster' "$work/out" || fail "$(cat "$work/out")"
doctor_passes -D "$work/n$keep/data" >"$work/out" || fail "$(cat "$work/out")"
if [ "$keep" = 1 ]; then port=$1; else port=$2; fi
start "$keep" "$port"
i=0
while [ "$i" -lt 120 ]; do
	[ "$(tally get "k/$i")" = "$i" ] || fail "k/$i is lost"
	i=$((i + 1))
done
tally set after recover

# New nodes join.
start 4 "$4" --join "127.0.0.1:$port"
wait_for voters "$keep" 2
start 5 "$5" --join "127.0.0.1:$port"
wait_for voters "$keep" 3
[ "$(tally get after)" = recover ] || fail "a new node has not what was written"

# A former member is refused and stays without a quorum.
tallyd -D "$work/n3/data" -s "$work/n3/sock" --listen-peer "127.0.0.1:$3" \
	--secret-file "$work/secret" >>"$work/n3/log" 2>&1 &
daemon_pids="$daemon_pids $!"
is_up() {
	curl -sf --unix-socket "$work/n3/sock" http://tally/livez
}
wait_for is_up
if tally -s "$work/n3/sock" --timeout 3 set old member >"$work/out" 2>&1; then
	fail "an old member took a write"
fi
wait_for grep -q 'belongs to another cluster; .*new data directory and --join' \
	"$work/n3/log"
tally -s "$work/n3/sock" status | tr -s '\n ' ' ' >"$work/out"
grep -q 'needs a new data directory' "$work/out" || fail "status: $(cat "$work/out")"
voters "$keep" 3 || fail "the members have changed"
tally set still good
