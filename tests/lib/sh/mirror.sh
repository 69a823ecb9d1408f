# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Helpers for tests of `tally mirror`. Source after common.sh.

# start_mirror NAME PREFIX [OPTION...]: mirror to $work/NAME/live, with commands
# that run in $work/NAME, and the state in $work/NAME/state. Sets $mirror_pid.
start_mirror() {
	local host="${work:?}/$1" prefix="$2"
	shift 2
	mkdir -p "$host"
	(cd "$host" && exec tally mirror "$prefix" live --state-dir state --command-timeout 10m "$@" >>log 2>&1) &
	mirror_pid=$!
	track "$mirror_pid"
}

# end_mirror SIGNAL PID: after TERM, it must exit with status 0.
end_mirror() {
	kill -"$1" "$2"
	reap "$2" 2>/dev/null || [ "$1" = KILL ] || fail "the mirror exited with status $?"
}

# rollout_is PREFIX FILTER: evaluate a jq condition on the state of a rollout.
rollout_is() {
	[ "$(tally --json rollout "$1" 2>/dev/null | jq "$2")" = true ]
}
