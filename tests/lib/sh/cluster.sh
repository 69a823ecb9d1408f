# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Clusters on the loopback interface. Source this after common.sh. Node N (1 to 5)
# is the daemon in $work/nN, with a fixed peer address and the secret $work/secret.

make_secret
# shellcheck disable=SC2046 # five numbers
peers=$(printf '127.0.0.1:%s ' $(free_ports 5))
# shellcheck disable=SC2034 # for clients that fail over
all_sockets=${work:?}/n1/sock,$work/n2/sock,$work/n3/sock

# peer N: print the node's peer address.
peer() {
	local n="$1"
	# shellcheck disable=SC2086 # a list of addresses
	set -- $peers
	shift $((n - 1))
	echo "$1"
}

pid_of() { # N
	cat "$work/n$1/pid"
}

node_id() { # N
	sed -n 's/.*"node_id":"\([0-9]*\)".*/\1/p' "$work/n$1/data/node.json"
}

# --- Running commands

# on N ARGUMENT...: run tally against a node, for up to $on_timeout seconds if set.
on() {
	local socket="$work/n$1/sock"
	shift
	[ -z "${socket_only-}" ] || set -- -s "$socket" "$@"
	TALLY_SOCKET=$socket tally ${on_timeout:+--timeout "$on_timeout"} "$@"
}

# use N: make the node the current daemon.
use() {
	use_daemon "$work/n$1"
}

# at N COMMAND...: likewise for one command, as in `at 2 metric_is SERIES 1`.
at() {
	local TALLY_SOCKET daemon_dir daemon_pid
	use "$1"
	shift
	"$@"
}

# --- Starting and stopping

# launch N [OPTION...]: start a node without waiting. The current daemon remains.
launch() {
	# shellcheck disable=SC2034 # assigned by spawn_daemon
	local n="$1" TALLY_SOCKET daemon_dir daemon_pid
	shift
	spawn_daemon "$work/n$n" --listen-peer "$(peer "$n")" --secret-file "$work/secret" "$@"
}

# start_node N [OPTION...]: launch it, and wait until it is ready.
start_node() {
	launch "$@"
	wait_for is_ready "$1"
}

# start_cluster [OPTION...]: node 1 bootstraps and leads, and 2 and 3 join it.
# shellcheck disable=SC2120 # most tests give no options
start_cluster() {
	start_node 1 "$@"
	launch 2 --join "$(peer 1)" "$@"
	launch 3 --join "$(peer 1)" "$@"
	wait_until_formed
}

# launch_member N [OPTION...]: launch the node named nN, of three that are
# configured alike. With an empty directory, it replaces its predecessor.
launch_member() {
	launch "$@" --name "n$1" --bootstrap-expect 3 --join "$(peer 1),$(peer 2),$(peer 3)"
}

# start_members [OPTION...]: form a cluster of those, which any of them may lead.
start_members() {
	launch_member 1 "$@"
	launch_member 2 "$@"
	launch_member 3 "$@"
	wait_until_formed
}

# Afterwards, the nodes can be restarted without --join.
wait_until_formed() {
	local n
	wait_for_three_voters
	for n in 1 2 3; do
		wait_for grep -q '"joined":true' "$work/n$n/data/peers"
	done
}

# stop_node N...: stop nodes gracefully; they must exit with status 0.
stop_node() {
	local n
	for n; do at "$n" stop_daemon; done
}

# crash N...: kill nodes with SIGKILL.
crash() {
	local n
	for n; do at "$n" kill_daemon; done
}

# wipe N: crash the node, and delete its data and log.
wipe() {
	crash "$1"
	rm -r "$work/n$1/data" "$work/n$1/log"
}

# --- State

# holds N FILTER: evaluate a jq condition on the node's /cluster document.
holds() {
	local document
	document=$(at "$1" http /cluster) && satisfies "$2" "$document"
}

# readyz_is N STATUS: the body is saved in $work/readyz.
readyz_is() {
	[ "$(at "$1" http /readyz -o "$work/readyz" -w '%{http_code}' 2>/dev/null)" = "$2" ]
}

is_ready() { # N
	readyz_is "$1" 200
}

# has_voters N COUNT: node N sees that many members, and all are live voters.
has_voters() {
	holds "$1" ".members | length == $2 and all(.role == \"voter\" and .status == \"alive\")"
}

# Wait until nodes 1 to 3 are ready and are the only members, all voters.
wait_for_three_voters() {
	local n
	for n in 1 2 3; do
		wait_for is_ready $n
		wait_for has_voters $n 3
	done
}

# find_leader N...: succeed if one of these nodes leads, and set $leader to it. Of
# several, the one with the highest term is chosen.
find_leader() {
	local n
	leader=$(for n; do
		at "$n" http /status 2>/dev/null | grep '"role":"leader"' |
			sed "s/.*\"term\":\([0-9]*\).*/\1 $n/"
	done | sort -n | sed -n '$s/.* //p')
	[ -n "$leader" ]
}

# are_identical N...: these nodes have the same index, revision and state hash.
are_identical() {
	local n
	for n; do at "$n" http /status; done |
		jq -es "length == $# and (map([.visible_index, .visible_revision, .state_hash]) | unique | length == 1)"
}

# has_committed N: a crash would leave all that the node has executed in its store.
# Finding the bytes in that file proves less, since they precede the meta page.
has_committed() {
	at "$1" http /status | jq -e '.visible_index == .applied_index'
}

# logged N PATTERN: wait for a line in the node's log (a basic regular expression).
logged() {
	wait_for grep -q -e "$2" "$work/n$1/log"
}

# expect_exit N PATTERN [STATUS]: the node exits with this message and status (1).
expect_exit() {
	logged "$1" "^tallyd: .*$2"
	expect_status "${3:-1}" reap "$(pid_of "$1")"
}

# serves N KEY VALUE: wait until the node can read the key, which has that value.
serves() {
	wait_for on "$1" get "$2"
	prints "$3" on "$1" get "$2"
}

# --- Files

store_file() { # N
	echo "$work/n$1/data/state/data.mdb"
}

# chunk_file N FILE: print the path of the chunk with the content of FILE.
chunk_file() {
	echo "$work/n$1/data/blobs/$(b2sum -l 256 "$2" | sed -E 's|(..)([^ ]*).*|\1/\2|')"
}

# block_chunks N: the node cannot store chunks until unblock_chunks N.
block_chunks() {
	rmdir "$work/n$1/data/blobs/tmp"
	: >"$work/n$1/data/blobs/tmp"
}

unblock_chunks() {
	rm "$work/n$1/data/blobs/tmp"
}
