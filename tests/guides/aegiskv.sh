#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# AegisKV's operations runbook.
# shellcheck disable=SC2016 # the rows quote commands
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"
. "$top_srcdir/tests/lib/sh/minio.sh"
require jeprof

guide_begin 'public_role: readonly' "AegisKV, operations runbook"
node=https://${public[0]}

# --- Daily

verbatim 'curl -s http://$node/health | grep ok'
shows '"ok"' curl -s "$node/health"

equivalent 'grep aegis_cache_size_bytes' '`tally_cache_bytes`, of `tally_cache_max_bytes`'
head -c 50000 /dev/zero | tally cache set c -
await '^tally_cache_bytes 5[0-9]{4}$' curl -s "$node/metrics"

equivalent 'grep aegis_active_connections' '`tally_http_connections`'
shows '^tally_http_connections [1-9]' curl -s "$node/metrics"

equivalent 'grep aegis_cluster_members' '`tally_raft_members`'
shows '^tally_raft_members 3$' curl -s "$node/metrics"

equivalent 'daily-health-check.sh' '`contrib/daily-check`'
"$top_srcdir/contrib/daily-check" "${metrics[@]}" >"$work/out" || : # the host may cause warnings
expect_equal "$(grep -c ': ready$' "$work/out")" 3

equivalent 'journalctl -u aegiskv --priority err' 'under journald, each line has its priority'
mkdir "$work/journal"
touch "$work/journal/log"
JOURNAL_STREAM=$(stat -c %d:%i "$work/journal/log") start_configured journal '{}'
echo 'max_conns: many' >"$daemon_dir.yaml"
not tally reload
await '^<3>.*max_conns' cat "$daemon_dir/log"
end_separate

equivalent 'rolling-restart.sh' '`contrib/rolling-restart` waits for each node to be ready'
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
status=0
"$top_srcdir/contrib/rolling-restart" -d 1 -c "'$work/restart' \"\$1\"" "${sockets[@]}" \
	>"$work/out" 2>&1 || status=$?
old_pids=("${pid_of[@]}")
for n in 0 1 2; do
	pid_of[n]=$(cat "$work/node$n/pid")
	track "${pid_of[n]}"
done
expect_match 'node2/sock is ready'
expect_equal $status 0
for n in 0 1 2; do
	[ "${pid_of[n]}" != "${old_pids[n]}" ] || fail "node $n was not restarted"
	forget "${old_pids[n]}"
done
guide_wait_for_cluster
node=https://${public[0]}

equivalent 'echo {"rate_limit": 1000} > config.json; kill -SIGHUP' 'the configuration is YAML'
echo 'rate_limiters: {cache: {limit: 777}}' >>"$work/tally.yaml"
kill -SIGHUP "${pid_of[0]}"
await '"limit":777' tally config

verbatim 'grep -i reload LOG'
await rate_limiters.cache grep -i reload "$work/node0/log"

equivalent 'kill -SIGHUP $(cat /var/run/aegiskv.pid)' '`pid_file`'
begin_separate "pid_file: $work/pid"
echo 'max_conns: 99' >>"$daemon_dir.yaml"
kill -SIGHUP "$(cat "$work/pid")"
await '^max_conns +99 ' tally config
end_separate

# The log is retained for members that have not reported the writes yet.
write_and_truncate() {
	http 'set?key=log[1-100]' -d '{"value":"v"}' &&
		satisfies '.first_index > 30' "$(http /admin/wal/truncate -X POST)"
}

equivalent 'curl -X POST localhost:7702/admin/wal/truncate' 'on the socket or the private listener'
wait_for write_and_truncate

# --- Incidents

members_not_alive() {
	curl -s "$node/cluster" | jq '.members[] | select(.status != "alive")'
}

verbatim 'curl -s localhost:7702/cluster | jq ".members | length"'
expect_equal "$(curl -s "$node/cluster" | jq '.members | length')" 3

verbatim 'curl -s localhost:7702/cluster | jq ".members[] | select(.status != \"alive\")"'
guide_stop 2
await '"status": "unreachable"' members_not_alive

equivalent 'nc -zv node1 7701' '`tally doctor` names the member'
await '^(WARN|FAIL) .*(unreachable|respond)' tally doctor
guide_launch 2
guide_wait_for_cluster

# wipe_and_restart SUBDIRECTORY: empty it on each node in turn.
wipe_and_restart() {
	local n count
	for n in 0 1 2; do
		count=$(tally bump wipes)
		guide_stop "$n"
		rm -rf "${work:?}/node$n/data/$1"/*
		guide_launch "$n"
		guide_wait_for_cluster
		guide_expect wipes "$count"
	done
}

equivalent 'rm -rf /var/lib/aegiskv/wal/*; systemctl start aegiskv' \
	'works as written on `raft/`; the node rejoins with a new ID'
wipe_and_restart raft
prints 3 tally get wipes

equivalent 'rm -rf /var/lib/aegiskv/*; systemctl start aegiskv' \
	'works as written; the first node needs its secret outside the directory'
wipe_and_restart .
prints 6 tally get wipes
node=https://${public[0]}

equivalent 'lower max_memory_mb; grep -E "cache_size|evict"' '`cache.max_bytes`, without a restart'
begin_separate
for i in 1 2 3; do head -c 40000 /dev/zero | tally cache set "c$i" -; done
prints 0 metric tally_cache_evictions_total
expect_status 0 tally config cache.max_bytes 64K
wait_for metric_exceeds tally_cache_evictions_total 0
end_separate

verbatim 'curl -s localhost:7702/stats | jq'
expect_equal "$(curl -s "$node/stats" | jq .tally_raft_members)" 3

not_applicable 'watch curl -s localhost:7702/metrics | grep shards_owned' 'every node has all data'

# --- Emergencies

equivalent 'aegiskv-cli --addr node1:7700 dump > node1-dump.json' \
	'`tally dump` prints JSON lines, which `tally load` reads'
seq 12000 | sed 's|.*|{"key":"many/&","value":"&"}|' | tally load >"$work/out"
create_tenants copy
tally dump many/ >"$work/dump"
expect_status 0 tally -t copy load "$work/dump"
expect_equal "$(tally -t copy list -r | wc -l)" 12000
prints 12000 tally -t copy get many/12000

equivalent '{"node_id": "emergency-node-1", "seeds": ["existing-node:7701"]}' \
	'the fields are `name` and `join`; the node also needs the secret'
cat >"$work/emergency.json" <<END
{"name": "emergency-node-1", "join": ["127.0.0.1:${peer_port[0]}"],
 "instance_secret_file": "$work/secret", "listen": {"peer": "127.0.0.1:$(free_ports 1)"}}
END
start_daemon "$work/emergency" -c "$work/emergency.json"
prints 6 tally get wipes
shows emergency-node-1 at 0 tally cluster members
end_separate

equivalent 'curl -X POST localhost:7702/admin/rate-limit?ops_per_sec=1000' \
	'on the socket or the private listener'
expect_http 200 '/admin/rate-limit?ops_per_sec=1&burst=1' -X POST
wait_closely responds 429 "$node/db/api/v1/get?key=wipes"

equivalent 'curl -X POST localhost:7702/admin/circuit-breaker/trip?service=downstream' \
	'the services are `s3` and `tracing`'
start_minio
begin_separate 'backup: {s3: "s3://tally/backups"}'
expect_http 200 '/admin/circuit-breaker/trip?service=s3' -X POST
shows '"tripped"' http '/admin/circuit-breaker/status?service=s3'
expect_http 503 /admin/snapshot -X POST
expect_match 'circuit breaker is tripped'
s3_curl 'tally?list-type=2' >"$work/out"
not grep /manifest "$work/out"
expect_http 200 '/admin/circuit-breaker/reset?service=s3' -X POST
expect_status 0 tally backup create
shows /manifest s3_curl 'tally?list-type=2'
end_separate
kill_minio

collects_a_chunk() {
	http /admin/gc -X POST && metric_is tally_blob_collected_total 1
}

equivalent 'curl -X POST localhost:7702/admin/gc' 'removes unused chunks, and returns free memory'
begin_separate
echo unused | tally blob put b
stop_daemon # the upload must not race with the grace period
TALLY_BLOBS_GRACE=1 start_daemon "$daemon_dir"
tally blob delete b
expect_status 0 tally history purge b --yes
wait_for collects_a_chunk
end_separate

equivalent 'curl localhost:7702/debug/pprof/goroutine?debug=1' '/debug/threads'
expect_http 200 /debug/threads
expect_json 'any(.threads[]; .name == "raft")'

equivalent 'curl localhost:7702/debug/pprof/heap > heap.prof; go tool pprof heap.prof' \
	'/debug/memory has totals, and jemalloc has allocation sites; see tallyd(8)'
expect_http 200 /debug/memory
expect_json '.anonymous_bytes > 0'
if [ "${enable_sanitizers:?}" = no ]; then # they replace malloc too
	wrapper="env LD_PRELOAD=libjemalloc.so.2
		MALLOC_CONF=prof:true,lg_prof_sample:10,lg_prof_interval:20,prof_prefix:$work/heap" begin_separate
	end_separate
	shows ' tally_alloc' jeprof --text --cum "$(command -v tallyd)" "$work"/heap.*.i2.heap
fi

equivalent 'ls /proc/PID/fd | wc -l' '`process_open_fds`'
shows '^[1-9][0-9]' metric process_open_fds
