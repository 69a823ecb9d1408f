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
verbatim ok 'curl -s "$node/health" | grep "ok"'
equivalent 'curl -s http://$node/metrics | grep aegis_cache_size_bytes' '`tally_cache_bytes`' \
	'^[0-9]+' 'curl -s "$node/metrics" | grep ^tally_cache_bytes | awk "{print \$2}"'
equivalent 'curl -s http://$node/metrics | grep aegis_active_connections' '`tally_http_connections`' \
	'^[1-9]' 'curl -s "$node/metrics" | grep ^tally_http_connections | awk "{print \$2}"'
equivalent 'curl -s http://$node/metrics | grep aegis_cluster_members' '`tally_raft_members`' \
	'^3$' 'curl -s "$node/metrics" | grep ^tally_raft_members | awk "{print \$2}"'
cat >"$work/restart" <<'END'
#!/bin/bash
# restart SOCKET: restart the node with the same arguments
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
equivalent 'rolling-restart.sh' '`contrib/rolling-restart` waits for each node to be ready' \
	'node2/sock is ready' '"$top_srcdir/contrib/rolling-restart" -d 1 -c "\"$work/restart\" \"\$1\"" "${sockets[@]}"'
for n in 0 1 2; do
	pid_of[n]=$(cat "$work/node$n/pid")
	daemon_pids="$daemon_pids ${pid_of[n]}"
done
node=https://localhost:$(guide_port 0 public)
echo 'rate_limiters: {cache: {limit: 777}}' >>"$work/tally.yaml"
equivalent 'echo {"rate_limit": 1000} > config.json; kill -SIGHUP' 'the configuration is YAML' '"limit":777' \
	'kill -SIGHUP "${pid_of[0]}" && wait_for grep "configuration reloaded" "$work/node0/log" && tally config'
verbatim rate_limiters.cache 'grep -i reload "$work/node0/log"'
not_applicable 'curl -X POST http://localhost:7702/admin/wal/truncate' \
	'the log is truncated automatically (`raft.snapshot_log_bytes`)'

# --- incidents
verbatim '^200$' 'curl -s -o /dev/null -w "%{http_code}" "$node/health"'
verbatim '^3$' 'curl -s "$node/cluster" | jq ".members | length"'
guide_stop 2
# shellcheck disable=SC2317
shows_dead() {
	curl -s "$node/cluster" | jq -e '.members[] | select(.status == "unreachable")' >"$work/out"
}
wait_for shows_dead
verbatim unreachable 'curl -s "$node/cluster" | jq ".members[] | select(.status != \"alive\")"'
guide_launch 2
guide_wait_for_cluster

# wipe_and_restart SUBDIRECTORY: empty it on each node in turn.
wipe_and_restart() {
	local n
	for n in 0 1 2; do
		tally bump wipes >"$work/wipes"
		guide_stop "$n"
		rm -rf "${work:?}/node$n/data/$1"/*
		guide_launch "$n"
		guide_wait_for_cluster
		guide_expect wipes "$(cat "$work/wipes")"
	done
	node=https://${public[0]}
}
wipe_and_restart raft
guide_row equivalent '`rm -rf /var/lib/aegiskv/wal/*; systemctl start aegiskv`' \
	'works as written on `raft/`; the node rejoins with a new ID'
wipe_and_restart .
guide_row equivalent '`rm -rf /var/lib/aegiskv/*; systemctl start aegiskv`' \
	'works as written; the first node needs its secret outside the directory'
verbatim 'tally_cache_evictions' 'curl -s "$node/metrics" | grep -E "cache_size|evict"'
verbatim '\{' 'curl -s "$node/stats" | jq'
not_applicable 'watch curl -s localhost:7702/metrics | grep shards_owned' 'every node has all data'

# --- emergencies
equivalent 'aegiskv-cli --addr node1:7700 dump > node1-dump.json' \
	'`tally dump` prints JSON lines, which `tally load` reads' '"key":"dumped","value":"1"' \
	'tally set dumped 1 && tally dump'
equivalent 'curl -X POST localhost:7702/admin/rate-limit?ops_per_sec=1000' \
	'only on the socket and the private listener' '"ok"' \
	'curl -sS --unix-socket "$admin" -X POST "http://tally/admin/rate-limit?ops_per_sec=1000"'
guide_run 'values .*"limit":1000' 'tally config'
not_applicable 'curl -X POST localhost:7702/admin/circuit-breaker/trip?service=downstream' 'TallyFS calls no other services'
not_applicable 'curl -X POST localhost:7702/admin/gc' 'there is no garbage-collected heap'
not_applicable 'curl localhost:7702/debug/pprof/heap' 'specific to Go; use `perf` or `gdb`'
not_applicable 'ls /proc/PID/fd | wc -l' 'a feature of Linux'
