#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Idle connections cannot take the descriptors that the log needs.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # startup and configuration
require prlimit python3

port=$(free_ports 1)
mkdir "$work/a"
export TALLY_SOCKET="$work/a/sock"
prlimit --nofile=256:256 tallyd -D "$work/a/data" \
	--listen-public "127.0.0.1:$port" 2>"$work/a/log" &
daemon_pid=$!
daemon_pids=$daemon_pid
wait_for daemon_is_ready

python3 - "$TALLY_SOCKET" "$port" <<'END'
import http.client, select, socket, sys

idle = []
for _ in range(300):
    idle.append(socket.create_connection(("127.0.0.1", int(sys.argv[2])), 60))
    idle[-1].send(b"GET /health HTTP/1.1\r\nHost: tally\r\n\r\n")
refused = 0
for s in reversed(idle):
    try:
        # It may also have been served and then closed, as one of the oldest.
        is_served = s.recv(4096).startswith(b"HTTP/1.1 200")
        refused += not is_served or bool(select.select([s], [], [], 0)[0])
    except ConnectionError:
        refused += 1
assert 0 < refused < len(idle), refused

# Fill several log segments of 8 MiB, each of which needs a descriptor.
writer = http.client.HTTPConnection("tally")
writer.sock = socket.socket(socket.AF_UNIX)
writer.sock.connect(sys.argv[1])
for _ in range(30):
    writer.request("POST", "/db/api/v1/set?key=k", bytes(1000000),
                   {"Content-Type": "application/octet-stream"})
    response = writer.getresponse()
    assert response.status == 200, response.read()
    response.read()
END
stop_daemon
