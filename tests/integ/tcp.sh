#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# HTTP over TCP is off by default. Anonymous clients have the role public_role
# and the user nobody, and share the connection limit with the socket.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

# Print the address that the last daemon bound for port 0.
bound() {
	sed -n 's/.*listening for HTTP.* public=\([^ ]*\).*/\1/p' \
		"$daemon_dir/log" | tail -n 1
}

start_tcp() { # DIR ROLE
	TALLY_PUBLIC_ROLE=$2
	export TALLY_PUBLIC_ROLE
	start_daemon "$work/$1" --listen-public 127.0.0.1:0
	unset TALLY_PUBLIC_ROLE
	at=$(bound)
	[ -n "$at" ] || fail "the log contains no address"
}

# answers STATUS CURL-ARGUMENT...
answers() {
	expected=$1
	shift
	status=$(curl -s -o "$work/out" -w '%{http_code}' "$@") || :
	[ "$status" = "$expected" ] ||
		fail "$* was answered with $status, not $expected: $(cat "$work/out")"
}

test_nobody_by_default() {
	start_daemon "$work/off"
	grep -q 'listening for HTTP' "$work/off/log" && fail "the daemon listens on TCP by default"
	stop_daemon
	start_daemon "$work/none" --listen-public 127.0.0.1:0
	at=$(bound)
	answers 200 "http://$at/health"
	answers 401 "http://$at/db/api/v1/get?key=a"
	grep -q 'tally key create' "$work/out" || fail "said $(cat "$work/out")"
	answers 401 -X POST "http://$at/db/api/v1/set?key=a" -d '{"value":"1"}'
	answers 401 "http://$at/status"
	expect_status 1 tally -u "http://$at" get a
	expect_err 'key create'
	stop_daemon
}

test_roles() {
	start_tcp readonly readonly
	expect_status 0 tally set a 1
	expect_status 0 tally -u "http://$at" get a
	expect_out 1
	expect_status 1 tally -u "http://$at" set a 2
	expect_err public_role
	stop_daemon

	start_tcp readwrite readwrite
	expect_status 0 tally -u "http://$at" set a 2
	expect_status 0 tally get a
	expect_out 2
	answers 403 -X POST "http://$at/db/api/v1/admin/limits/set" \
		-d '{"tenant":"default","max_entries":1}'
	# No header can make an anonymous client root.
	answers 200 -X POST -H 'X-Tally-Caller: 0:0' \
		"http://$at/db/api/v1/fs/write?path=mine&mode=replace" -d x
	answers 200 --unix-socket "$TALLY_SOCKET" \
		"http://tally/db/api/v1/fs/stat?path=mine"
	grep -q '"uid":65534,' "$work/out" || fail "owner: $(cat "$work/out")"
	answers 403 -X POST "http://$at/db/api/v1/fs/setattr?path=mine&uid=0"
	stop_daemon
}

# A client with two addresses skips the one that has no listener.
test_sources() {
	start_tcp sources readwrite
	free=$(python3 -c '
import socket
s = socket.socket()
s.bind(("127.0.0.1", 0))
print(s.getsockname()[1])')
	expect_status 0 tally -u "http://127.0.0.1:$free,$at" set a 3
	expect_status 0 tally -s "$work/none/sock,http://$at" get a
	expect_out 3
	expect_status 0 env TALLY_URL="http://$at" tally get a
	expect_out 3
	expect_status 3 tally -u "http://127.0.0.1:$free" --timeout 1 get a
	stop_daemon
}

# TCP and socket connections share one limit, and aborted ones are released.
test_limits() {
	TALLY_MAX_CONNS=2
	export TALLY_MAX_CONNS
	start_tcp limits readwrite
	unset TALLY_MAX_CONNS
	python3 "$top_srcdir/tests/integ/tcp.py" "$at" "$TALLY_SOCKET" ||
		fail "tcp.py"
	stop_daemon
	expect_status 1 tallyd -D "$work/bad" -s "$work/bad.sock" \
		--listen-public 192.0.2.1:1
	expect_err 'cannot listen on 192.0.2.1:1'
	expect_status 2 tallyd -D "$work/bad" --listen-public 8080
	expect_err 'HOST:PORT'
}

# Exceed the limit, and close some connections before they are accepted.
test_gone_at_once() {
	TALLY_MAX_CONNS=2
	export TALLY_MAX_CONNS
	start_tcp busy readonly
	unset TALLY_MAX_CONNS
	kill -STOP "$daemon_pid"
	python3 - "${at#*:}" <<-'END'
		import socket, struct, sys
		for _ in range(20):
		    s = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
		    s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
		    s.close()
	END
	kill -CONT "$daemon_pid"
	wait_for tally ping
	stop_daemon
}

require curl
test_nobody_by_default
test_roles
test_sources
test_limits
test_gone_at_once
