#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Startup: error messages and exit codes as in tallyd(8), and the creation of
# missing directories with the right modes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # startup and configuration

# refuses_to_start STATUS PATTERN OPTION...
refuses_to_start() {
	wanted=$1 why=$2
	shift 2
	refused "$wanted" "$why" timeout 60 tallyd "$@"
}

mode_of() {
	stat -c %a "$1"
}

expect_mode() {
	[ "$(mode_of "$2")" = "$1" ] || fail "$2 has mode $(mode_of "$2"), not $1"
}

# Missing directories are created, and only the owner can access the data.
test_creates_directories() {
	mkdir "$work/new"
	TALLY_SOCKET=$work/new/run/tally/sock
	export TALLY_SOCKET
	refuses_to_start 1 "/run/tally for the socket: No such file.*only the last" \
		-D "$work/new/var/lib/tally" -s "$TALLY_SOCKET"
	mkdir "$work/new/run"
	tallyd -D "$work/new/var/lib/tally" -s "$TALLY_SOCKET" \
		>"$work/new/log" 2>&1 &
	daemon_pid=$!
	track "$daemon_pid"
	wait_for daemon_is_ready
	data=$work/new/var/lib/tally
	expect_mode 700 "$data"
	expect_mode 700 "$data/raft"
	expect_mode 700 "$data/state"
	expect_mode 600 "$data/state/data.mdb"
	expect_mode 600 "$data/node.json"
	expect_mode 600 "$data/LOCK"
	expect_mode 755 "$work/new/run/tally"
	expect_mode 660 "$TALLY_SOCKET"
	find "$data" -perm /077 ! -type l >"$work/open"
	[ ! -s "$work/open" ] || fail "other users can access $(cat "$work/open")"
	tally set a 1
	stop_daemon
	[ ! -e "$TALLY_SOCKET" ] || fail "the socket is still there"
}

test_exclusive_use() {
	start_daemon "$work/one"
	refuses_to_start 1 "LOCK: another tallyd uses this data directory" \
		-D "$work/one/data" -s "$work/one/other"
	refuses_to_start 1 "$work/one/sock: another process is listening there" \
		-D "$work/one/other-data" -s "$work/one/sock"
	expect_status 0 tally set still here
	id=$(tally --json ping | sed 's/.*"node-badge-id":"\([0-9]*\)".*/\1/')
	kill_daemon
	[ -S "$work/one/sock" ] || fail "no stale socket to be replaced"
	start_daemon "$work/one"
	prints here tally get still
	stop_daemon
	refuses_to_start 1 "node_id is 7, but .*node.json contains $id" \
		-D "$work/one/data" -s "$work/one/sock" --node-id 7
	: >"$work/one/file"
	refuses_to_start 1 "$work/one/file is not a socket" \
		-D "$work/one/data" -s "$work/one/file"
	# This fails after all threads have started; repeat it to expose races.
	start_daemon "$work/two"
	for _ in $(seq 20); do
		refuses_to_start 1 "another process is listening" \
			-D "$work/one/data" -s "$work/two/sock"
	done
	stop_daemon
	[ -f "$work/one/file" ] || fail "an unrelated file was removed"
}

# Startup waits for an exiting daemon to release the lock.
test_waits_for_lock() {
	mkdir -p "$work/locked/data"
	sh -c 'flock 9 && : >"$1" && exec sleep 1' sh "$work/locked/has" \
		9>"$work/locked/data/LOCK" &
	holder=$!
	track "$holder"
	wait_for test -e "$work/locked/has"
	start_daemon "$work/locked"
	reap "$holder"
	stop_daemon
}

# with_corrupt FILE PATTERN COMMAND...: a copy of $work/one must not start after
# COMMAND modifies FILE. The exit status is $damage_status, or else 1.
with_corrupt() {
	damage_file=$1
	damage_why=$2
	shift 2
	rm -rf "$work/damaged"
	cp -r "$work/one" "$work/damaged"
	"$@" "$work/damaged/data/$damage_file"
	refuses_to_start 1 "$damage_why" --check-config \
		-D "$work/damaged/data" -s "$work/damaged/sock"
	refuses_to_start "${damage_status:-1}" "$damage_why" \
		-D "$work/damaged/data" -s "$work/damaged/sock"
}

write_json() {
	echo "$1" >"$2"
}

flip_start() {
	printf 'damaged!damaged!' | dd of="$1" bs=16 seek=1 conv=notrunc \
		2>/dev/null
}

# Raise the format version in the store's metadata.
newer_format() {
	python3 - "$1" <<'EOF'
import sys
p = sys.argv[1]
b = open(p, "rb").read()
old = b"format" + bytes([10, 0, 0, 0, 255 - 10])
if old not in b:
    sys.exit("no format in " + p)
open(p, "wb").write(b.replace(old, b"format" + bytes([11, 0, 0, 0, 255 - 11])))
EOF
}

test_corruption() {
	start_daemon "$work/one"
	tally set still here
	id=$(status_of .node_id)
	kill_daemon
	start_daemon "$work/one" # closes a segment of the log
	stop_daemon
	with_corrupt node.json 'node.json has no valid node_id' write_json '{}'
	with_corrupt node.json 'node.json has no valid node_id' write_json 'x{'
	with_corrupt node.json 'node.json is missing, but .*/raft holds a log' rm
	[ ! -e "$work/damaged/data/node.json" ] || fail "it has a new id"
	write_json "{\"format\":2,\"node_id\":\"$id\"}" \
		"$work/damaged/data/node.json"
	start_daemon "$work/damaged"
	prints here tally get still
	stop_daemon
	damage_status=3
	with_corrupt node.json 'node.json was written by a newer tallyd' \
		write_json '{"format":3,"node_id":"1"}'
	with_corrupt state/data.mdb 'cannot open the store .*data.mdb: .*newer' \
		newer_format
	with_corrupt state/data.mdb 'the store .*data.mdb is corrupt: ' \
		flip_start
	first=$(basename "$(find "$work/one/data/raft" -name '0*' | sort |
		head -n 1)")
	with_corrupt "raft/$first" 'raft log .*/raft: ' flip_start
}

test_limited_address_space() {
	require prlimit
	[ "${enable_sanitizers:?}" = no ] || skip "the shadow memory of a sanitizer does not fit"
	refused 1 'needs [0-9]* MiB of address space; .*ulimit -v.*max_store_bytes' \
		timeout 60 prlimit --as=4000000000 tallyd -D "$work/large" -s "$work/sock"
	(
		prlimit --pid "$(exec sh -c 'echo $PPID')" --as=4000000000
		TALLY_MAX_STORE_BYTES=256M start_daemon "$work/limited"
		trap 'kill -KILL $daemon_pids 2>/dev/null || :' EXIT
		tally set k v
		tally compact >/dev/null
		tally backup new one >/dev/null
		stop_daemon
		expect_status 0 tally restore --from "$work/limited/data" -D "$work/copy"
		tally doctor -D "$work/limited/data" >"$work/out" || :
		expect_match 'the store is intact'

		# This store fits once, but not twice.
		TALLY_MAX_STORE_BYTES=700M start_daemon "$work/once"
		refused 1 '[0-9] MiB .*ulimit -v.*max_store_bytes' tally compact
		wait_for grep -q 'address space.*max_store_bytes.*map_bytes' "$work/once/log"
		stop_daemon
	)
}

test_usage() {
	refuses_to_start 2 'no/such' -c "$work/no/such"
	echo 'min_free_bytes: x' >"$work/bad.yaml"
	refuses_to_start 2 'bad.yaml' -c "$work/bad.yaml"
	refuses_to_start 2 'frobnicate' --frobnicate
	expect_status 0 tallyd --version
	expect_status 0 tallyd --help
	: >"$work/plain"
	refuses_to_start 1 "cannot create $work/plain/data: Not a directory" \
		-D "$work/plain/data" -s "$work/sock"
}

run_tests "$@"
