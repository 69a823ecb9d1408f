# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Helpers for clusters with fixed peer ports. Source after common.sh. Node N (1-5)
# has its data, socket, log and pid in $work/nN.

make_secret
ports=$(free_ports 5)

peer() {
	echo "127.0.0.1:$(echo "$ports" | cut -d' ' -f"$1")"
}

# launch N [OPTION...]: start a node, prefixed by the command in $wrapper.
launch() {
	node=${work:?}/n$1
	listen=$(peer "$1")
	shift
	mkdir -p "$node"
	${wrapper-} tallyd -D "$node/data" -s "$node/sock" --listen-peer "$listen" \
		--secret-file "$work/secret" "$@" >>"$node/log" 2>&1 &
	echo $! >"$node/pid"
	daemon_pids="$daemon_pids $!"
}

crash() {
	for victim; do
		# shellcheck disable=SC2034 # read by kill_daemon
		daemon_pid=$(cat "$work/n$victim/pid")
		kill_daemon
	done
}

wipe() {
	crash "$1"
	rm -r "$work/n$1/data" "$work/n$1/log"
}

# on N ARGUMENT...: run tally against a node.
on() {
	sock=$work/n$1/sock
	shift
	tally -s "$sock" "$@"
}

# holds N FILTER: evaluate a jq condition on the node's /cluster document.
holds() {
	[ "$(curl -sf -m 5 --unix-socket "$work/n$1/sock" http://tally/cluster |
		jq "$2")" = true ]
}

readyz_is() {
	[ "$(curl -s -m 5 -o "$work/readyz" -w '%{http_code}' \
		--unix-socket "$work/n$1/sock" http://tally/readyz)" = "$2" ]
}

logged() {
	wait_for grep -q -e "$2" "$work/n$1/log"
}

# Wait until nodes 1 to 3 are ready and are the only members, all voters.
wait_for_three_voters() {
	for voter in 1 2 3; do
		wait_for readyz_is $voter 200
		wait_for holds $voter \
			'[.members[] | .role == "voter" and .status == "alive"] == [true, true, true]'
	done
}

# shellcheck disable=SC2034 # for the tests
all_sockets=$work/n1/sock,$work/n2/sock,$work/n3/sock
