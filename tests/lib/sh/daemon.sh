# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Starting, stopping and querying a daemon; part of common.sh. A daemon lives in
# a directory with data/, sock, log and pid. These functions act on the current
# daemon, which $TALLY_SOCKET, $daemon_dir and $daemon_pid identify.

# spawn_daemon DIR [OPTION...]: start tallyd without waiting, prefixed by the
# command in $wrapper, and make it the current daemon. Unless the test has called
# use_socket, its public listener is on a loopback port that survives restarts.
spawn_daemon() {
	daemon_dir=$1
	shift
	mkdir -p "$daemon_dir"
	export TALLY_SOCKET="$daemon_dir/sock"
	if [ -z "${socket_only-}" ]; then
		[ -e "$daemon_dir/url" ] || echo "http://127.0.0.1:$(free_ports 1)" >"$daemon_dir/url"
		[ -e "$daemon_dir/data" ] || rm -rf "$daemon_dir/api-keys"
		set -- --listen-public "$(cut -d / -f 3 "$daemon_dir/url")" "$@"
	fi
	${wrapper-} tallyd -D "$daemon_dir/data" -s "$daemon_dir/sock" "$@" >>"$daemon_dir/log" 2>&1 &
	daemon_pid=$!
	echo "$daemon_pid" >"$daemon_dir/pid"
	track "$daemon_pid"
}

# start_daemon DIR [OPTION...]: likewise, and wait until it is ready.
start_daemon() {
	spawn_daemon "$@"
	wait_for daemon_is_ready
}

# start_configured NAME [LINE...]: start the daemon $work/NAME with these lines
# as its configuration, which is written to $work/NAME.yaml.
start_configured() {
	local dir="${work:?}/$1"
	shift
	printf '%s\n' "$@" >"$dir.yaml"
	start_daemon "$dir" -c "$dir.yaml"
}

# The daemons that start from now on do not take a stall of the machine for the
# loss of their leader. Use this unless the test waits for an election timeout,
# which a leader's exit or a transfer does not involve.
keep_leader() {
	export TALLY_RAFT_ELECTION_TIMEOUT_MS=10000
}

# use_daemon DIR: make a daemon that was started earlier the current one.
use_daemon() {
	daemon_dir=$1
	export TALLY_SOCKET="$1/sock"
	read -r daemon_pid <"$1/pid"
}

# The client would pause between its attempts to connect.
daemon_is_ready() {
	kill -0 "$daemon_pid" && [ -S "${TALLY_SOCKET%%,*}" ] && tally --timeout 1 health
}

# Stop the daemon gracefully; it must exit with status 0.
stop_daemon() {
	kill -TERM "$daemon_pid"
	reap "$daemon_pid" || fail "tallyd exited with status $?"
}

# Crash the daemon with SIGKILL. It must still be running.
kill_daemon() {
	kill -KILL "$daemon_pid"
	reap "$daemon_pid" 2>/dev/null || :
}

# listener public|private|metrics: print the address that the daemon bound last,
# after an option such as --listen-public 127.0.0.1:0.
listener() {
	sed -n "s/.*listening for HTTP $1=\([^ ]*\).*/\1/p" "$daemon_dir/log" | tail -n 1 | grep .
}

# create_tenants NAME...
create_tenants() {
	local tenant
	for tenant; do
		tally tenant create "$tenant" >/dev/null
	done
}

# --- State

# reports FILTER ARGUMENT...: evaluate a jq condition on the output of
# `tally --json ARGUMENT...`, whatever its exit status.
reports() {
	local filter="$1"
	shift
	satisfies "$filter" "$(tally --json "$@")"
}

# expect_report FILTER ARGUMENT...: fail unless that is true. The output is saved
# in $work/out.
expect_report() {
	local filter="$1"
	shift
	tally --json "$@" >"$work/out" || :
	expect_json "$filter"
}

# status_of FILTER: print a part of the status document.
status_of() {
	local document
	document=$(http /status) && printf '%s\n' "$document" | jq -r "$1"
}

# status_is FILTER: evaluate a jq condition on the status document.
status_is() {
	local document
	document=$(http /status) && satisfies "$1" "$document"
}

has_alarm() { # KIND
	status_is "any(.alarm_details[]; .kind == \"$1\")"
}

lacks_alarm() { # KIND
	status_is "all(.alarm_details[]; .kind != \"$1\")"
}

is_healthy() {
	status_is '.verdict == "healthy"'
}

# Print the current revision.
revision() {
	tally --json history status | jq .revision
}

archive_is() { # FILTER
	reports "$1" archive status
}

is_archived() {
	archive_is '.state == "ok" and .archived_revision == .revision'
}

# --- Load and faults

# start_writers SEED THREADS: start self-verifying clients
# (tests/fault/writers.c) on $TALLY_SOCKET. Sets $writers_pid.
start_writers() {
	"${top_builddir:?}/tests/fault/writers" "$TALLY_SOCKET" "$1" "$2" >"$work/writers" 2>&1 &
	writers_pid=$!
	track "$writers_pid"
}

# Stop the writers, which verify all their data before exiting.
stop_writers() {
	kill -TERM "$writers_pid" 2>/dev/null || :
	reap "$writers_pid" || fail "the writers found corrupt data: $(cat "$work/writers")"
	cat "$work/writers"
}

# with_faults COMMAND...: the daemons that COMMAND starts obey `inject`.
with_faults() {
	local wrapper="env LD_PRELOAD=$top_builddir/tests/fault/inject.so INJECT_FILE=$work/rule
		ASAN_OPTIONS=${ASAN_OPTIONS-}:verify_asan_link_order=0:detect_leaks=0"
	"$@"
}

# inject RULE: apply a rule of tests/fault/inject.c until end_injection.
inject() {
	echo "$*" >"$work/rule.new"
	mv "$work/rule.new" "$work/rule"
}

end_injection() {
	rm -f "$work/rule"
}

require_no_sanitizers() {
	[ "${enable_sanitizers:?}" = no ] || skip "the preloaded clock conflicts with sanitizers"
}
