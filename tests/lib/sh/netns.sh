# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Helpers for tests whose nodes (see cluster.sh) have a faulty network. Source this first:
#	. "${top_srcdir:?}/tests/lib/sh/netns.sh"
# Node N has the network namespace $net-N, the address 10.77.0.N and the
# directory $work/nN (data/, sock, log, pid). wire.c forwards the packets.
# Everything is removed on exit, and the host's network is untouched. The test
# is skipped if namespaces cannot be created.

. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # each node has its own loopback interface
tools=${top_builddir:?}/tests/cluster
net=tally$$
mounts=
# shellcheck disable=SC2034 # read by cluster.sh
peers=$(seq -f '10.77.0.%g:8082' 5)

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
		skip "needs root, /dev/net/tun, ip, jq, curl and nsenter"
	fi
	if ! ip netns add "$net-0" 2>"$work/netns"; then
		cat "$work/netns"
		skip "cannot create network namespaces"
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
	track $!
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

# Print the addresses of all other current or former members.
others() {
	for n in $(seq 1 "$cluster_nodes"); do
		[ "$n" -eq "$1" ] || printf '%s10.77.0.%s:8082' "${sep:-}" "$n"
		[ "$n" -eq "$1" ] || sep=,
	done
	sep=
}

# net_launch N [OPTION...]: launch a node in its namespace.
net_launch() {
	# shellcheck disable=SC2034 # read by spawn_daemon
	local wrapper="env INJECT_FILE=$work/n$1/inject LD_PRELOAD=${cluster_preload:-}
		nsenter --net=/run/netns/$net-$1"
	launch "$@" -c "$work/yaml" 7>&-
}

# launch_joining N [OPTION...]: start an empty node that joins the others.
launch_joining() {
	net_launch "$@" --join "$(others "$1")"
}

# --- Node status

wait_leader() {
	# shellcheck disable=SC2046 # a list of numbers
	wait_for find_leader $(seq 1 "$cluster_nodes")
}

# Succeed if these nodes are the only members, and are healthy voters.
are_healthy() {
	local n
	for n; do
		is_ready "$n" || return 1
	done
	find_leader "$@" && has_voters "${leader:?}" $#
}

# converge N...: wait until the nodes are healthy and identical.
converge() {
	wait_for are_healthy "$@"
	wait_for are_identical "$@"
}

# cluster_start N...: bootstrap the first node and join the others.
cluster_start() {
	net_launch "$1"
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
	track "$clients_pid"
}

# Stop the clients, which check their session guarantees.
clients_end() {
	kill -TERM "$clients_pid"
	clients_status=0
	reap "$clients_pid" || clients_status=$?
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
