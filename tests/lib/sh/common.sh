# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# The fixtures that every shell test uses; see doc/dev/TESTING.md. Source this first:
#	. "${top_srcdir:?}/tests/lib/sh/common.sh"
# It creates the temporary directory $work. On exit, that is removed, and every
# process that was given to `track` is killed.

. "${top_srcdir:?}/tests/lib/sh/named.sh"
. "$top_srcdir/tests/lib/sh/expect.sh"
. "$top_srcdir/tests/lib/sh/daemon.sh"
. "$top_srcdir/tests/lib/sh/http.sh"
. "$top_srcdir/tests/lib/sh/remote.sh"

work=$(mktemp -d "${TMPDIR:-/tmp}/tally-integ-XXXXXX")
daemon_pids=
unset TALLY_SOCKET TALLY_URL TALLY_KEY TALLY_TENANT
export TALLY_MIRROR_STATE="$work/.mirrors"
# Commands for data use TCP and an API key. A named test inherits its script's PATH.
PATH=$top_srcdir/tests/lib/bin:${PATH#"$top_srcdir/tests/lib/bin:"}

# cleanup [STATUS]: the exit trap. After a failure, it prints the daemons' logs.
cleanup() {
	local status="${1:-$?}" pid log
	trap - EXIT
	# shellcheck disable=SC3044 # Bash would report each killed process
	[ -z "${BASH-}" ] || disown -a
	for pid in $daemon_pids; do
		kill -KILL "$pid" 2>/dev/null || :
	done
	if [ "$status" -ne 0 ] && [ "$status" -ne 77 ]; then
		[ -z "${failed_at-}" ] || echo "FAIL: ${test_name:+$test_name: }$failed_at" >&2
		for log in "$work"/*/log; do
			[ ! -s "$log" ] || sed "s|^|$log: |" "$log" >&2
		done
	fi
	# A process that has just been killed may still create a file.
	rm -rf "$work" 2>/dev/null || { sleep 1 && rm -rf "$work"; }
	exit "$status"
}
trap cleanup EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
# Bash can tell which command has ended the test through `set -e`.
# shellcheck disable=SC3028,SC3041,SC3047
if [ -n "${BASH-}" ]; then
	set -E
	trap 'failed_at="${BASH_SOURCE##*/}:$LINENO: $BASH_COMMAND"' ERR
fi

# --- Failing and skipping

# fail MESSAGE
fail() {
	failed_at=
	echo "FAIL: ${test_name:+$test_name: }$*" >&2
	exit 1
}

# skip REASON
skip() {
	echo "$*"
	[ -z "${skip_file-}" ] || echo "$*" >"$skip_file"
	exit 77
}

# require PROGRAM...: skip the test unless all of them are installed.
require() {
	local program
	for program; do
		command -v "$program" >/dev/null || skip "$program is not installed"
	done
}

require_root() {
	[ "$(id -u)" -eq 0 ] || skip "needs root"
}

# --- Waiting

# wait_for COMMAND...: repeat it until it succeeds, and fail after two minutes.
# The pauses grow, so that a long wait leaves the processors to the daemons.
wait_for() {
	poll '0.01 0.02 0.03 0.05 0.05 0.1 0.1 0.1 0.15 0.15 0.2 0.2 0.3' "$@"
}

# avoid_midnight: wait until the next two minutes lie in one day, for a test that
# depends on which backup is the first of its day.
avoid_midnight() {
	while [ $(($(date +%s) % 86400)) -ge $((86400 - 120)) ]; do
		sleep 1
	done
}

# wait_closely COMMAND...: likewise with short pauses, for a state that passes
# quickly or a command that does some of the work itself.
wait_closely() {
	poll 0.02 "$@"
}

# poll PAUSES COMMAND...: the last of the pauses is repeated.
poll() {
	local poll_pauses="$1" poll_start poll_now
	shift
	read -r poll_start _ </proc/uptime
	until "$@" >/dev/null 2>&1; do
		read -r poll_now _ </proc/uptime
		if [ $((${poll_now%.*} - ${poll_start%.*})) -ge 120 ]; then
			"$@" >&2 || fail "timed out waiting for: $*" # show why
			return 0
		fi
		sleep "${poll_pauses%% *}"
		poll_pauses=${poll_pauses#* }
	done
}

# not COMMAND...: succeed if it fails. Unlike `!`, this can be an argument, and
# `set -e` applies to it.
not() {
	! "$@"
}

# --- Background processes

# track PID: kill that process when the test ends.
track() {
	daemon_pids="$daemon_pids $1"
}

# forget PID: stop tracking an exited process, whose pid may be reused.
forget() {
	local pid others=''
	for pid in $daemon_pids; do
		[ "$pid" = "$1" ] || others="$others $pid"
	done
	daemon_pids=$others
}

# reap PID: wait for a tracked process, and return its exit status.
reap() {
	local status=0
	wait "$1" || status=$?
	forget "$1"
	return "$status"
}

# end_process SIGNAL PID: send the signal and wait, whatever the exit status.
end_process() {
	kill -"$1" "$2" 2>/dev/null || :
	reap "$2" 2>/dev/null || :
}

# pause_process PID...: stop them until SIGCONT. The signal alone is not enough:
# the other threads run on until the one that receives it is scheduled.
pause_process() {
	local pid
	kill -STOP "$@"
	for pid; do
		wait_for grep -qs '^State:.[Tt]' "/proc/$pid/task"/*/status
	done
}

# has_exited PID: it may remain a zombie.
has_exited() {
	! grep -qs '^State:.[^Z]' "/proc/$1/status"
}

# --- Ports and files

# free_ports N: print N free loopback ports below the ephemeral range. A file in
# $work reserves each against concurrent tests, since it may be bound much later.
free_ports() {
	python3 -ISc '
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

# make_secret [FILE]: write a cluster secret or an encryption key, by default to
# $work/secret.
make_secret() {
	(umask 077 && od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"${1:-$work/secret}")
}

# has_content FILE TEXT: compare them, ignoring trailing newlines.
has_content() {
	[ "$(cat "$1")" = "$2" ]
}

# has_lines FILE COUNT: it has at least that many.
has_lines() {
	[ "$(wc -l <"$1")" -ge "$2" ]
}

# flip TEXT FILE...: change one bit after every occurrence of TEXT.
flip() {
	python3 - "$@" <<'EOF'
import os, re, sys
count = 0
for path in sys.argv[2:]:
    with open(path, "r+b") as f:
        data = f.read()
        for m in re.finditer(sys.argv[1].encode(), data):
            count += os.pwrite(f.fileno(), bytes([data[m.end()] ^ 8]), m.end())
sys.exit(not count)
EOF
}

# flip_at OFFSET FILE: invert one bit. A second call restores it.
flip_at() {
	python3 -ISc 'import os, sys
fd, offset = os.open(sys.argv[2], os.O_RDWR), int(sys.argv[1])
os.pwrite(fd, bytes([os.pread(fd, 1, offset)[0] ^ 0x40]), offset)' "$1" "$2"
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

# A new mount namespace inherits the mounts of concurrent tests, and would keep
# their file systems in use after they unmount. Call this on entering one.
detach_inherited_mounts() {
	awk '$2 ~ /\/tally-integ-/ { print $2 }' /proc/self/mounts |
		xargs -r umount --lazy --no-canonicalize || :
}

# doc_block NAME [output]: print the commands of the block of doc/*.md that follows
# the comment <!-- test: NAME -->, or else the output that it shows. In a "console"
# block, a command begins with "$ " and continues after a final \ or |, and all
# other lines are output.
doc_block() {
	awk -v mark="<!-- test: $1 -->" -v output="${2:+1}" '
		$0 == mark { found = 1; next }
		found && /^```/ { if (inside) exit; inside = 1; console = /console/; next }
		inside {
			command = !console || continued || sub(/^\$ /, "")
			continued = command && /[\\|]$/
			if (output ? !command : command) print
		}
		END { exit !inside }' "${top_srcdir:?}"/doc/*.md || fail "no guide has a block named $1"
}

# Version 1.6 of jq takes 50 ms to start, so use a later one if contrib/setup has
# installed it. The scripts under test still get the system's. In 1.6, "jq -e" also
# succeeds with empty input, as after a command that has failed; make it fail.
if [ -x "$top_srcdir/build-tools/bin/jq" ]; then
	jq() { "$top_srcdir/build-tools/bin/jq" "$@"; }
elif command -v jq >/dev/null; then
	jq() (
		case ${1:-} in -e*) ;; *) exec jq "$@" ;; esac
		status=0
		output=$(command jq "$@" && echo .) || status=$?
		[ "$output" != . ] || status=4
		printf '%s' "${output%.}"
		exit "$status"
	)
fi

# The fixtures use these, so a test need not name them.
require curl jq python3
