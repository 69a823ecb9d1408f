#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A follower behind a slow link exceeds max_lag_ms, and clients leave it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # membership and replication
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"

# Forward the port of node 4 to node 3. While the file "slow" exists, each
# connection carries at most 10 kB per second.
python3 - "$(peer 4)" "$(peer 3)" "$work/slow" 2>"$work/proxy.log" <<'EOF' &
import asyncio, os, sys

async def pipe(reader, writer):
    try:
        while data := await reader.read(1024):
            if os.path.exists(sys.argv[3]):
                await asyncio.sleep(len(data) / 10000)
            writer.write(data)
            await writer.drain()
    finally:
        writer.close()

async def forward(reader, writer):
    try:
        far = await asyncio.open_connection(*sys.argv[2].split(":"))
        await asyncio.gather(pipe(reader, far[1]), pipe(far[0], writer))
    except OSError:
        writer.close()

async def main():
    server = await asyncio.start_server(forward, *sys.argv[1].split(":"))
    await server.serve_forever()

asyncio.run(main())
EOF
track $!

# The lag outlasts the election timeout, so node 3 has no leader in Raft's view.
blames_the_lag() {
	readyz_is 3 503 && grep -q 'lags the leader.*max_lag_ms is 1500' "$work/readyz" &&
		holds 3 '[.alarm_details[] | select(.name == "n3") | .kind] == ["lagging"]'
}

export TALLY_MAX_LAG_MS=1500
keep_leader
launch 1 --name n1
launch 2 --name n2 --join "$(peer 1)"
TALLY_RAFT_ELECTION_TIMEOUT_MS=1000 launch 3 --name n3 --join "$(peer 1)" --advertise "$(peer 4)"
wait_for_three_voters
wait_for on 1 leader transfer n1
on 1 set k old
wait_for on 3 get k

touch "$work/slow"
head -c 1000000 /dev/urandom | on 1 set --timeout 60 big -
on 1 set --timeout 60 k new
wait_for blames_the_lag
wait_for holds 1 'any(.alarm_details[]; .kind == "lagging" and .name == "n3")'
logged 1 'threshold exceeded.*kind=lagging node=n3'
# The node starts to refuse clients at its next health check.
client_has_moved() {
	[ "$(tally -s "$work/n3/sock,$work/n1/sock" get --local k)" = new ]
}
wait_for client_has_moved
# A client without alternatives is still served.
expect_status 0 on 3 get --local k
expect_out old

rm "$work/slow"
wait_for_three_voters
wait_for holds 3 '.alarms == []'
expect_status 0 on 3 get k
expect_out new
