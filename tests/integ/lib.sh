# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# What scripts with a real daemon share. Source it first:
#	. "${top_srcdir:?}/tests/integ/lib.sh"
# $work is a folder of the script's own; it and every process in $daemon_pids
# are gone when the script ends.

work=$(mktemp -d "${TMPDIR:-/tmp}/tally-integ-XXXXXX")
daemon_pids=
unset TALLY_SOCKET TALLY_URL TALLY_KEY TALLY_TENANT

# cleanup [STATUS]: what the trap does; it leaves with this status.
cleanup() {
	status=${1:-$?}
	trap - EXIT
	for pid in $daemon_pids; do
		kill -KILL "$pid" 2>/dev/null || :
	done
	if [ "$status" -ne 0 ] && [ "$status" -ne 77 ]; then
		for log in "$work"/*/log; do
			[ ! -s "$log" ] || sed "s|^|$log: |" "$log" >&2
		done
	fi
	rm -rf "$work"
	exit "$status"
}
trap cleanup EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

fail() {
	echo "FAIL: $*" >&2
	exit 1
}

# require PROGRAM...: skip the test unless all of them are installed.
require() {
	for required; do
		command -v "$required" >/dev/null && continue
		echo "$required is not installed"
		exit 77
	done
}

# wait_for COMMAND...: until it succeeds, for at most two minutes: a machine may
# be slow and busy.
wait_for() {
	deadline=$(($(date +%s) + 120))
	until "$@" >/dev/null 2>&1; do
		[ "$(date +%s)" -lt "$deadline" ] || fail "waited in vain for: $*"
		sleep 0.02
	done
}

daemon_is_ready() {
	kill -0 "$daemon_pid" && tally --timeout 1 health
}

# start_daemon DIR [OPTION...]: data in DIR/data, messages in DIR/log, socket
# DIR/sock (which TALLY_SOCKET names from then on). Returns when it is ready;
# its process is $daemon_pid.
start_daemon() {
	daemon_dir=$1
	shift
	mkdir -p "$daemon_dir"
	TALLY_SOCKET=$daemon_dir/sock
	export TALLY_SOCKET
	tallyd -D "$daemon_dir/data" -s "$daemon_dir/sock" "$@" \
		>>"$daemon_dir/log" 2>&1 &
	daemon_pid=$!
	daemon_pids="$daemon_pids $daemon_pid"
	wait_for daemon_is_ready
}

# forget PID: it is gone, so its number may be somebody else's.
forget() {
	daemon_pids=$(echo " $daemon_pids " | sed "s/ $1 / /")
}

# Ends the last one as a service manager does; it must leave with 0.
stop_daemon() {
	kill -TERM "$daemon_pid"
	daemon_status=0
	wait "$daemon_pid" || daemon_status=$?
	forget "$daemon_pid"
	[ "$daemon_status" -eq 0 ] ||
		fail "tallyd left with status $daemon_status"
}

# start_writers SEED THREADS: clients of $TALLY_SOCKET that know what must be
# there (tests/fault/writers.c); their process is $writers_pid.
start_writers() {
	"${top_builddir:?}/tests/fault/writers" "$TALLY_SOCKET" "$1" "$2" \
		>"$work/writers" 2>&1 &
	writers_pid=$!
	daemon_pids="$daemon_pids $writers_pid"
}

# They read everything once more.
stop_writers() {
	kill -TERM "$writers_pid" 2>/dev/null || :
	writers_status=0
	wait "$writers_pid" || writers_status=$?
	forget "$writers_pid"
	cat "$work/writers"
	[ "$writers_status" -eq 0 ] || fail "the writers found damage"
}

# free_ports N: so many of 127.0.0.1, below those that the kernel gives to
# others meanwhile.
free_ports() {
	python3 -c '
import random, socket, sys
held = []
while len(held) < int(sys.argv[1]):
    s = socket.socket()
    held.append(s)
    try:
        s.bind(("127.0.0.1", random.randrange(10000, 32768)))
    except OSError:
        held.pop()
print(*(s.getsockname()[1] for s in held))' "$1"
}

# The cluster's secret, in $work/secret.
make_secret() {
	(umask 077 && head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \n' \
		>"$work/secret")
}

# Ends the last one as a power failure does.
kill_daemon() {
	kill -KILL "$daemon_pid"
	wait "$daemon_pid" 2>/dev/null || :
	forget "$daemon_pid"
}

# expect_status N COMMAND...: with this exit status and no other. Its output
# is in $work/out and $work/err.
expect_status() {
	expected=$1
	shift
	status=0
	"$@" >"$work/out" 2>"$work/err" || status=$?
	[ "$status" -eq "$expected" ] ||
		fail "$* left with $status, not $expected: $(cat "$work/err")"
}

# expect_out TEXT: what the last expect_status printed.
expect_out() {
	[ "$(cat "$work/out")" = "$1" ] ||
		fail "printed '$(cat "$work/out")', not '$1'"
}

# expect_err PATTERN (grep -E): what it said on standard error.
expect_err() {
	grep -qE -- "$1" "$work/err" || fail "said '$(cat "$work/err")', not $1"
}
