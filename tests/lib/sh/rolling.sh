# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Run contrib/rolling-restart on the cluster of cluster.sh. The test defines
# start_node N, which launches a node.

# roll ARGUMENT...: restart nodes with the script, whose output goes to
# $work/rolling. The nodes must remain children of this shell, so the script's
# restart command only sends a request here.
roll() {
	rm -f "${work:?}/restart"
	# shellcheck disable=SC2016 # expanded by the script
	REQUEST=$work/restart "${top_srcdir:?}/contrib/rolling-restart" \
		-c 'echo "$1 $2" >"$REQUEST.tmp" && mv "$REQUEST.tmp" "$REQUEST"' "$@" >"$work/rolling" 2>&1 &
	roller=$!
	daemon_pids="$daemon_pids $roller"
	while kill -0 $roller 2>/dev/null; do
		sleep 0.05
		[ -e "$work/restart" ] || continue
		read -r address _ <"$work/restart"
		cat "$work/restart" >>"$work/restarted"
		rm "$work/restart"
		restart_node "$(grep -lxF "$address" "$work"/n?/address | sed 's|.*/n\(.\)/address|\1|')"
	done
	wait $roller || fail "rolling-restart: $(cat "$work/rolling")"
	forget $roller
}

stop_node() {
	# shellcheck disable=SC2034 # read by stop_daemon
	daemon_pid=$(cat "$work/n$1/pid")
	stop_daemon
}

restart_node() {
	stop_node "$1"
	start_node "$1"
}
