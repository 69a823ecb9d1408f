# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Helpers for tests that run a real daemon. Source this first:
#	. "${top_srcdir:?}/tests/lib/sh/common.sh"
# On exit, the temporary directory $work is removed and every process in
# $daemon_pids is killed.

work=$(mktemp -d "${TMPDIR:-/tmp}/tally-integ-XXXXXX")
daemon_pids=
unset TALLY_SOCKET TALLY_URL TALLY_KEY TALLY_TENANT

# cleanup [STATUS]: the exit trap.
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

# A new mount namespace inherits the mounts of concurrent tests, and would keep
# their file systems in use after they unmount. Call this on entering one.
detach_inherited_mounts() {
	awk '$2 ~ /\/tally-integ-/ { print $2 }' /proc/self/mounts |
		xargs -r umount --lazy --no-canonicalize || :
}

# wait_for COMMAND...: retry until it succeeds, for up to two minutes.
wait_for() {
	deadline=$(($(date +%s) + 120))
	until "$@" >/dev/null 2>&1; do
		[ "$(date +%s)" -lt "$deadline" ] || fail "timed out waiting for: $*"
		sleep 0.02
	done
}

daemon_is_ready() {
	kill -0 "$daemon_pid" && tally --timeout 1 health
}

# start_daemon DIR [OPTION...]: start tallyd with DIR/data, DIR/log and
# DIR/sock, and wait until it is ready. Sets TALLY_SOCKET and $daemon_pid.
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

# forget PID: stop tracking an exited process, whose pid may be reused.
forget() {
	daemon_pids=$(echo " $daemon_pids " | sed "s/ $1 / /")
}

# Stop $daemon_pid gracefully; it must exit with status 0.
stop_daemon() {
	kill -TERM "$daemon_pid"
	daemon_status=0
	wait "$daemon_pid" || daemon_status=$?
	forget "$daemon_pid"
	[ "$daemon_status" -eq 0 ] ||
		fail "tallyd exited with status $daemon_status"
}

# create_tenants NAME...: create them through $TALLY_SOCKET.
create_tenants() {
	for new_tenant; do
		tally tenant create "$new_tenant" >/dev/null
	done
}

# start_writers SEED THREADS: start self-verifying clients
# (tests/fault/writers.c) on $TALLY_SOCKET. Sets $writers_pid.
start_writers() {
	"${top_builddir:?}/tests/fault/writers" "$TALLY_SOCKET" "$1" "$2" \
		>"$work/writers" 2>&1 &
	writers_pid=$!
	daemon_pids="$daemon_pids $writers_pid"
}

# Stop the writers, which verify all their data before exiting.
stop_writers() {
	kill -TERM "$writers_pid" 2>/dev/null || :
	writers_status=0
	wait "$writers_pid" || writers_status=$?
	forget "$writers_pid"
	cat "$work/writers"
	[ "$writers_status" -eq 0 ] || fail "the writers found corrupt data"
}

# free_ports N: print N free loopback ports below the ephemeral range. A file in
# $work reserves each against concurrent tests, since it may be bound much later.
free_ports() {
	python3 -c '
import glob, os, random, socket, sys
work, ports = sys.argv[2], []
while len(ports) < int(sys.argv[1]):
    port = random.randrange(10000, 32768)
    try:
        open(f"{work}/.port-{port}", "x").close()
    except FileExistsError:
        continue
    if len(glob.glob(f"{glob.escape(os.path.dirname(work))}/tally-integ-*/.port-{port}")) > 1:
        continue
    with socket.socket() as s:
        try:
            s.bind(("127.0.0.1", port))
        except OSError:
            continue
    ports.append(port)
print(*ports)' "$1" "$work"
}

# Generate a cluster secret in $work/secret.
make_secret() {
	(umask 077 && head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \n' \
		>"$work/secret")
}

# Crash $daemon_pid with SIGKILL.
kill_daemon() {
	kill -KILL "$daemon_pid"
	wait "$daemon_pid" 2>/dev/null || :
	forget "$daemon_pid"
}

# expect_status N COMMAND...: require exit status N. The output is saved in
# $work/out and $work/err.
expect_status() {
	expected=$1
	shift
	status=0
	"$@" >"$work/out" 2>"$work/err" || status=$?
	[ "$status" -eq "$expected" ] ||
		fail "$* exited with $status, not $expected: $(cat "$work/err")"
}

# expect_out TEXT: check the output of the last expect_status.
expect_out() {
	[ "$(cat "$work/out")" = "$1" ] ||
		fail "printed '$(cat "$work/out")', not '$1'"
}

# expect_err PATTERN: match its standard error with grep -E.
expect_err() {
	grep -qE -- "$1" "$work/err" || fail "stderr was '$(cat "$work/err")', not $1"
}

# block_opens FILE...: make every open of the files wait until $work/blocked is
# removed. The kernel ends such a lease after fs.lease-break-time, or 45 s.
block_opens() {
	python3 - "$work/blocked" "$@" <<-'EOF' &
		import fcntl, os, signal, sys, time
		signal.signal(signal.SIGIO, signal.SIG_IGN)
		for f in sys.argv[2:]: fcntl.fcntl(os.open(f, os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
		open(sys.argv[1], "w").close()
		while os.path.exists(sys.argv[1]): time.sleep(0.05)
	EOF
	wait_for test -e "$work/blocked"
}
