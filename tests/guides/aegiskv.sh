#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# AegisKV's operations runbook.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin 'public_role: readonly' "AegisKV, operations runbook"
node=https://${public[0]}
admin=$TALLY_SOCKET

# --- daily
works ok 'curl -s "$node/health" | grep "ok"'
differs 'curl -s http://$node/metrics | grep aegis_cache_size_bytes' 'other names: `tally_cache_bytes`' \
	'^[0-9]+' 'curl -s "$node/metrics" | grep ^tally_cache_bytes | awk "{print \$2}"'
differs 'curl -s http://$node/metrics | grep aegis_active_connections' '`tally_http_connections`' \
	'^[1-9]' 'curl -s "$node/metrics" | grep ^tally_http_connections | awk "{print \$2}"'
differs 'curl -s http://$node/metrics | grep aegis_cluster_members' '`tally_raft_members`' \
	'^3$' 'curl -s "$node/metrics" | grep ^tally_raft_members | awk "{print \$2}"'
cat >"$work/restart" <<'END'
#!/bin/bash
# restart SOCKET: the process there, as a service manager does it
dir=${1%/sock}
pid=$(cat "$dir/pid")
mapfile -d '' -t command <"/proc/$pid/cmdline"
kill "$pid"
tail -f --pid="$pid" /dev/null
"${command[@]}" >>"$dir/log" 2>&1 &
echo $! >"$dir/pid"
END
chmod +x "$work/restart"
for n in 0 1 2; do echo "${pid_of[n]}" >"$work/node$n/pid"; done
differs 'rolling-restart.sh' '`contrib/rolling-restart` waits for what the guide sleeps for, and ends with the leader' \
	'' '"$top_srcdir/contrib/rolling-restart" -c "\"$work/restart\" \"\$1\"" "${sockets[@]}"'
for n in 0 1 2; do
	pid_of[n]=$(cat "$work/node$n/pid")
	daemon_pids="$daemon_pids ${pid_of[n]}"
done
node=https://localhost:$(guide_port 0 public)
works '' 'kill -SIGHUP "${pid_of[0]}"'
# shellcheck disable=SC2317 # wait_for calls it
is_reloaded() {
	grep -q 'configuration read again' "$work/node0/log"
}
wait_for is_reloaded
differs 'journalctl -u aegiskv -n 10 | grep -i reload' 'it says `configuration read again`, and what has changed' \
	changed 'grep "configuration read again" "$work/node0/log"'
absent 'curl -X POST http://localhost:7702/admin/wal/truncate' \
	'the log is cut by itself as soon as a snapshot has it and no follower needs it (`raft.snapshot_log_bytes`)'

# --- incidents
works '^200$' 'curl -s -o /dev/null -w "%{http_code}" "$node/health"'
works '^3$' 'curl -s "$node/cluster" | jq ".members | length"'
guide_stop 2
# shellcheck disable=SC2317
shows_dead() {
	curl -s "$node/cluster" | jq -e '.members[] | select(.status != "alive")' >"$work/out"
}
wait_for shows_dead
works unreachable 'curl -s "$node/cluster" | jq ".members[] | select(.status != \"alive\")"'
differs 'rm -rf /var/lib/aegiskv/wal/*; systemctl start aegiskv' \
	'a voter without its log does not come back under its id: `tally member remove` it first' '' true
wait_for guide_find_gone
guide_run '' 'tally member remove "$gone" --force'
rm -rf "$work/node2/data"
guide_start 2
wait_for guide_has_three
works 'tally_cache_evictions' 'curl -s "$node/metrics" | grep -E "cache_size|evict"'
works '\{' 'curl -s "$node/stats" | jq'
absent 'watch curl -s localhost:7702/metrics | grep shards_owned' 'every node has all data'

# --- emergencies
differs 'aegiskv-cli --addr node1:7700 dump > node1-dump.json' \
	'`iterate/prefix` with values, or `tally backup new`; any node has all' '"value":"1"' \
	'tally set dumped 1 && curl -sS --unix-socket "$admin" "http://tally/db/api/v1/iterate/prefix?values=1&limit=10000"'
differs 'curl -X POST localhost:7702/admin/rate-limit?ops_per_sec=1000' \
	'only on the socket and the private listener' '"ok"' \
	'curl -sS --unix-socket "$admin" -X POST "http://tally/admin/rate-limit?ops_per_sec=1000"'
guide_run 'values .*"limit":1000' 'tally config'
differs 'echo {"rate_limit": 1000} > config.json; kill -SIGHUP' 'the configuration is YAML; SIGHUP does the same' '' \
	'tally reload'
absent 'curl -X POST localhost:7702/admin/circuit-breaker/trip?service=downstream' 'it calls no other services'
absent 'curl -X POST localhost:7702/admin/gc' 'it is written in C: there is no garbage collector to force'
absent 'curl localhost:7702/debug/pprof/heap' 'the same; `perf`, `gdb` and /proc work as with any program'
works '^[0-9]+$' 'ls -la "/proc/${pid_of[0]}/fd" | wc -l'
