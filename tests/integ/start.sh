#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Startup: error messages and exit codes as in tallyd(8), and the creation of
# missing directories with the right modes.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

# refused STATUS PATTERN OPTION...: tallyd must fail to start.
refused() {
	refused_status=$1
	refused_why=$2
	shift 2
	expect_status "$refused_status" timeout 60 tallyd "$@"
	expect_err "$refused_why"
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
	refused 1 "/run/tally for the socket: No such file.*only the last" \
		-D "$work/new/var/lib/tally" -s "$TALLY_SOCKET"
	mkdir "$work/new/run"
	tallyd -D "$work/new/var/lib/tally" -s "$TALLY_SOCKET" \
		>"$work/new/log" 2>&1 &
	daemon_pid=$!
	daemon_pids="$daemon_pids $daemon_pid"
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
	refused 1 "LOCK: another tallyd uses this data directory" \
		-D "$work/one/data" -s "$work/one/other"
	refused 1 "$work/one/sock: another process is listening there" \
		-D "$work/one/other-data" -s "$work/one/sock"
	expect_status 0 tally set still here
	id=$(tally --json ping | sed 's/.*"node-badge-id":"\([0-9]*\)".*/\1/')
	kill_daemon
	[ -S "$work/one/sock" ] || fail "no stale socket to be replaced"
	start_daemon "$work/one"
	expect_status 0 tally get still
	expect_out here
	stop_daemon
	refused 1 "node_id is 7, but .*node.json contains $id" \
		-D "$work/one/data" -s "$work/one/sock" --node-id 7
	: >"$work/one/file"
	refused 1 "$work/one/file is not a socket" \
		-D "$work/one/data" -s "$work/one/file"
	# This fails after all threads have started; repeat it to expose races.
	start_daemon "$work/two"
	tries=0
	while [ "$tries" -lt 20 ]; do
		refused 1 "another process is listening" \
			-D "$work/one/data" -s "$work/two/sock"
		tries=$((tries + 1))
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
	daemon_pids="$daemon_pids $holder"
	wait_for test -e "$work/locked/has"
	start_daemon "$work/locked"
	wait "$holder"
	forget "$holder"
	stop_daemon
}

# with_corrupt FILE PATTERN COMMAND...: a copy of $work/one must not start after
# COMMAND modifies FILE.
with_corrupt() {
	damage_file=$1
	damage_why=$2
	shift 2
	rm -rf "$work/damaged"
	cp -r "$work/one" "$work/damaged"
	"$@" "$work/damaged/data/$damage_file"
	refused 1 "$damage_why" --check-config \
		-D "$work/damaged/data" -s "$work/damaged/sock"
	refused 1 "$damage_why" \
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
old = b"format" + bytes([8, 0, 0, 0, 255 - 8])
if old not in b:
    sys.exit("no format in " + p)
open(p, "wb").write(b.replace(old, b"format" + bytes([9, 0, 0, 0, 255 - 9])))
EOF
}

test_corruption() {
	with_corrupt node.json 'node.json has no valid node_id' write_json '{}'
	with_corrupt node.json 'node.json has no valid node_id' write_json 'x{'
	with_corrupt node.json 'node.json is missing, but .*/raft holds a log' rm
	[ ! -e "$work/damaged/data/node.json" ] || fail "it has a new id"
	write_json "{\"format\":1,\"node_id\":\"$id\"}" \
		"$work/damaged/data/node.json"
	start_daemon "$work/damaged"
	expect_status 0 tally get still
	expect_out here
	stop_daemon
	with_corrupt node.json 'node.json was written by a newer tallyd' \
		write_json '{"format":2,"node_id":"1"}'
	with_corrupt state/data.mdb 'format 7 is older .* backup .*tally restore' \
		cp "$top_srcdir/tests/data/store-7.mdb"
	with_corrupt state/data.mdb 'cannot open the store .*data.mdb: .*newer' \
		newer_format
	with_corrupt state/data.mdb 'the store .*data.mdb is corrupt: ' \
		flip_start
	first=$(basename "$(find "$work/one/data/raft" -name '0*' | sort |
		head -n 1)")
	with_corrupt "raft/$first" 'raft log .*/raft: ' flip_start
}

test_usage() {
	refused 2 'no/such' -c "$work/no/such"
	echo 'min_free_bytes: x' >"$work/bad.yaml"
	refused 2 'bad.yaml' -c "$work/bad.yaml"
	refused 2 'frobnicate' --frobnicate
	expect_status 0 tallyd --version
	expect_status 0 tallyd --help
	: >"$work/plain"
	refused 1 "cannot create $work/plain/data: Not a directory" \
		-D "$work/plain/data" -s "$work/sock"
}

test_creates_directories
test_exclusive_use
test_waits_for_lock
test_corruption
test_usage
