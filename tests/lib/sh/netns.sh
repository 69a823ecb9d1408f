# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Helpers for tests with a cluster of real nodes. Source this first:
#	. "${top_srcdir:?}/tests/lib/sh/netns.sh"
# Node N has the network namespace $net-N, the address 10.77.0.N and the
# directory $work/nN (data/, sock, log, pid). wire.c forwards the packets.
# Everything is removed on exit, and the host's network is untouched. The test
# is skipped if namespaces cannot be created.

# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
tools=${top_builddir:?}/tests/cluster
net=tally$$
mounts=

cluster_end() {
	cluster_status=$?
	trap - EXIT
	for pid in $daemon_pids; do
		kill -KILL "$pid" 2>/dev/null || :
	done
	# shellcheck disable=SC2086 # a list of numbers
	wait $daemon_pids 2>/dev/null || :
	for mount in $mounts; do
		umount "$mount" || umount -l "$mount"
	done
	for name in $(ip netns list | sed -n "s/^\($net-[0-9]*\).*/\1/p"); do
		ip netns del "$name"
	done
	daemon_pids=
	cluster_save
	cleanup "$cluster_status"
}

# Save logs, data and a failed run's history in the directory $CLUSTER_KEEP.
cluster_save() {
	[ -n "${CLUSTER_KEEP:-}" ] || return 0
	mkdir -p "$CLUSTER_KEEP"
	rm -f "$work/image" "$work/rules"
	cp -r "$work/." "$CLUSTER_KEEP/"
	echo "saved in $CLUSTER_KEEP" >&2
}

cluster_require() {
	if [ "$(id -u)" -ne 0 ] || [ ! -e /dev/net/tun ] ||
		! command -v ip jq curl nsenter >/dev/null; then
		echo "needs root, /dev/net/tun, ip, jq, curl and nsenter"
		exit 77
	fi
	if ! ip netns add "$net-0" 2>"$work/netns"; then
		cat "$work/netns"
		echo "cannot create network namespaces"
		exit 77
	fi
	ip netns del "$net-0"
}

# --- the network

# net_begin NODES SEED: create the namespaces and start the forwarder.
net_begin() {
	set -- "$2" $(seq 1 "$1")
	net_seed=$1
	shift
	for n in "$@"; do
		ip netns add "$net-$n"
		ip -n "$net-$n" link set lo up
		ip -n "$net-$n" tuntap add dev tally0 mode tun
		ip -n "$net-$n" addr add "10.77.0.$n/24" dev tally0
		ip -n "$net-$n" link set tally0 up
	done
	mkfifo "$work/rules"
	# shellcheck disable=SC2046 # a list of names
	"$tools/wire" -s "$net_seed" $(printf "$net-%s " "$@") <"$work/rules" \
		>"$work/wire" 2>&1 &
	daemon_pids="$daemon_pids $!"
	exec 7>"$work/rules"
	wait_for grep -q ready "$work/wire"
}

# net FROM TO DELAY_MS JITTER_MS LOSS_PERCENT DUPLICATE_PERCENT
net() {
	echo "$*" >&7
}

net_heal() {
	net 0 0 0 0 0 0
}

# Drop N's outgoing packets, incoming packets, or both.
net_mute() {
	net "$1" 0 0 0 100 0
}

net_deafen() {
	net 0 "$1" 0 0 100 0
}

net_isolate() {
	net_mute "$1"
	net_deafen "$1"
}

# --- nodes

# cluster_begin NODES [LINE...]: set up the network and the configuration.
cluster_begin() {
	cluster_nodes=$1
	shift
	umask 077
	head -c 48 /dev/urandom | base64 -w 0 >"$work/secret"
	printf '%s\n' 'raft:' "  election_timeout_ms: ${election_ms:-300}" \
		'  heartbeat_ms: 30' "$@" >"$work/yaml"
	net_begin "$cluster_nodes" "${seed:-1}"
	for n in $(seq 1 "$cluster_nodes"); do
		mkdir "$work/n$n"
	done
}

sock() {
	echo "$work/n$1/sock"
}

socks() {
	for n in "$@"; do
		sock "$n"
	done
}

pid_of() {
	cat "$work/n$1/pid"
}

is_alive() {
	[ -s "$work/n$1/pid" ] && kill -0 "$(pid_of "$1")" 2>/dev/null
}

# Print the addresses of all other current or former members.
others() {
	for n in $(seq 1 "$cluster_nodes"); do
		[ "$n" -eq "$1" ] || printf '%s10.77.0.%s:8082' "${sep:-}" "$n"
		[ "$n" -eq "$1" ] || sep=,
	done
	sep=
}

# launch N [OPTION...]: start a node without waiting.
launch() {
	node=$1
	shift
	INJECT_FILE=$work/n$node/inject LD_PRELOAD=${cluster_preload:-} \
		nsenter --net="/run/netns/$net-$node" \
		tallyd -c "$work/yaml" -D "$work/n$node/data" -s "$(sock "$node")" \
		--listen-peer "10.77.0.$node:8082" --secret-file "$work/secret" \
		"$@" >>"$work/n$node/log" 2>&1 7>&- &
	echo $! >"$work/n$node/pid"
	daemon_pids="$daemon_pids $!"
}

# launch_joining N [OPTION...]: start an empty node that joins the others.
launch_joining() {
	launch "$@" --join "$(others "$1")"
}

# end N SIGNAL: wait for the node to exit and set $end_status.
end() {
	end_pid=$(pid_of "$1")
	kill -"$2" "$end_pid" 2>/dev/null || :
	end_status=0
	wait "$end_pid" 2>/dev/null || end_status=$?
	forget "$end_pid"
	: >"$work/n$1/pid"
}

# Stop a node gracefully; it must exit with status 0.
stop_cleanly() {
	end "$1" TERM
	[ "$end_status" -eq 0 ] || fail "node $1 exited with status $end_status"
}

# --- Node status

# on N COMMAND...: tally at that node
on() {
	node=$1
	shift
	tally -s "$(sock "$node")" --timeout "${on_timeout:-2}" "$@"
}

# of N FILTER: jq over its status document
of() {
	# jq 1.6 succeeds without input, so a node that is down must fail first.
	of_status=$(curl -s --max-time 2 --unix-socket "$(sock "$1")" http://tally/status) &&
		echo "$of_status" | jq -er "$2" 2>/dev/null
}

is_ready() {
	is_alive "$1" && on "$1" health
}

are_ready() {
	for n in "$@"; do
		is_ready "$n" || return 1
	done
}

node_id() {
	jq -r .node_id "$work/n$1/data/node.json"
}

# Print the leader with the highest term, or nothing if there is none.
find_leader() {
	for n in $(seq 1 "$cluster_nodes"); do
		[ -S "$(sock "$n")" ] || continue
		of "$n" "select(.role == \"leader\") | \"\(.term) $n\"" || :
	done | sort -n | tail -n 1 | cut -d ' ' -f 2
}

has_leader() {
	leader=$(find_leader)
	[ -n "$leader" ]
}

wait_leader() {
	wait_for has_leader
}

# Succeed if all of these nodes are healthy voters.
are_healthy() {
	are_ready "$@" && has_leader &&
		curl -s --max-time 2 --unix-socket "$(sock "$leader")" \
			http://tally/cluster >"$work/members" &&
		[ "$(jq '[.members[] | select(.role == "voter" and
			.status == "alive")] | length' "$work/members")" \
			-eq $# ] &&
		[ "$(jq '.members | length' "$work/members")" -eq $# ]
}

# Succeed if these nodes have the same index, revision and state hash.
is_same() {
	same=$(for n in "$@"; do
		of "$n" '"\(.visible_index) \(.revision) \(.state_hash)"' ||
			echo "node $n did not respond"
	done | sort -u)
	[ "$(echo "$same" | wc -l)" -eq 1 ]
}

# converge N...: wait until the nodes are healthy and identical.
converge() {
	wait_for are_healthy "$@"
	wait_for is_same "$@"
}

# cluster_start N...: bootstrap the first node and join the others.
cluster_start() {
	launch "$1"
	first=$1
	wait_for is_ready "$first"
	shift
	for n in "$@"; do
		launch_joining "$n"
	done
	wait_for are_healthy "$first" "$@"
}

# --- clients

# clients_begin NAME [OPTION...] -- N...: history at these nodes, until
# clients_end
clients_begin() {
	clients=$1
	shift
	clients_options=
	while [ "$1" != -- ]; do
		clients_options="$clients_options $1"
		shift
	done
	shift
	# shellcheck disable=SC2046,SC2086 # lists of words
	"$tools/history" -p "$clients" $clients_options \
		"$work/history-$clients" "$work/acked" $(socks "$@") \
		>"$work/clients-$clients" 2>&1 7>&- &
	clients_pid=$!
	daemon_pids="$daemon_pids $clients_pid"
}

# Stop the clients, which check their session guarantees.
clients_end() {
	kill -TERM "$clients_pid"
	clients_status=0
	wait "$clients_pid" || clients_status=$?
	forget "$clients_pid"
	cat "$work/clients-$clients"
	[ "$clients_status" -eq 0 ] || fail "clients saw a consistency violation"
}

is_linearizable() {
	"$tools/lincheck" "$work/history-$1"
}

# verify_acknowledged N...: no acknowledged write is missing on any of these
verify_acknowledged() {
	# shellcheck disable=SC2046 # a list of words
	"$tools/history" --verify "$work/acked" $(socks "$@") ||
		fail "acknowledged writes are lost"
}

trap cluster_end EXIT
