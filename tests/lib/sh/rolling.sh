# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Run contrib/rolling-restart on the nodes of cluster.sh, which is sourced first.

# roll OPTION... SOCKET...: restart nodes with the script. Its output goes to
# $work/rolling, and $work/restarted lists the nodes. They must remain children of
# this shell, so the script's restart command only sends a request here.
roll() {
	local roller socket n
	rm -f "${work:?}/restart"
	# shellcheck disable=SC2016 # expanded by the script
	REQUEST=$work/restart "${top_srcdir:?}/contrib/rolling-restart" \
		-c 'echo "$1" >"$REQUEST.tmp" && mv "$REQUEST.tmp" "$REQUEST"' "$@" >"$work/rolling" 2>&1 &
	roller=$!
	track "$roller"
	while kill -0 "$roller" 2>/dev/null; do
		sleep 0.1
		[ -e "$work/restart" ] || continue
		read -r socket <"$work/restart"
		rm "$work/restart"
		n=${socket#"$work/n"}
		echo "${n%/sock}" >>"$work/restarted"
		restart_node "${n%/sock}"
	done
	reap "$roller" || fail "rolling-restart: $(cat "$work/rolling")"
}

restart_node() { # N
	stop_node "$1"
	launch "$1"
}
