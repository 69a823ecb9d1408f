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
verbatim '"ok"' 'curl -s "$node/health" | grep "ok"'
equivalent 'curl -s http://$node/metrics | grep aegis_cache_size_bytes' '`tally_cache_bytes`, of `tally_cache_max_bytes`' \
	'^5[0-9]{4}$' 'head -c 50000 /dev/zero | tally cache set c - && await "^5" metric 0 tally_cache_bytes'
equivalent 'curl -s http://$node/metrics | grep aegis_active_connections' '`tally_http_connections`' \
	'^[1-9]' 'curl -s "$node/metrics" | awk "/^tally_http_connections / {print \$2}"'
equivalent 'curl -s http://$node/metrics | grep aegis_cluster_members' '`tally_raft_members`' '^3$' 'metric 0 tally_raft_members'
equivalent 'daily-health-check.sh' '`contrib/daily-check`' '^3$' '"$top_srcdir/contrib/daily-check" "${metrics[@]}" | grep -c ": ready$"'
journal() {
	mkdir "$work/journal" && touch "$work/journal/log" && echo '{}' >"$work/journal/yaml" || return
	trap kill_daemon EXIT
	JOURNAL_STREAM=$(stat -c %d:%i "$work/journal/log") start_daemon "$work/journal" -c "$work/journal/yaml"
	echo 'max_conns: many' >"$work/journal/yaml"
	! tally reload 2>/dev/null && await max_conns cat "$work/journal/log"
}
equivalent 'journalctl -u aegiskv --priority err' 'under journald, each line has its priority' '^<3>' journal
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
guide_wait_for_cluster
equivalent 'echo {"rate_limit": 1000} > config.json; kill -SIGHUP' 'the configuration is YAML' '"limit":777' \
	'kill -SIGHUP "${pid_of[0]}" && wait_for grep "configuration reloaded" "$work/node0/log" && tally config'
verbatim rate_limiters.cache 'grep -i reload "$work/node0/log"'
equivalent 'kill -SIGHUP $(cat /var/run/aegiskv.pid)' '`pid_file`' '^max_conns +99 ' \
	'with_settings "pid_file: $work/pid" eval "echo max_conns: 99 >>\$dir/yaml && kill -HUP \$(cat $work/pid) &&
		await \"^max_conns +99\" tally config"'
# The log is retained for members that have not reported the writes yet.
# shellcheck disable=SC2317
write_and_truncate() {
	curl -sSf -d '{"value":"v"}' --unix-socket "$admin" "http://tally/db/api/v1/set?key=log[1-100]" >/dev/null &&
		curl -sSf --unix-socket "$admin" -X POST http://tally/admin/wal/truncate | jq '.first_index > 30'
}
equivalent 'curl -X POST http://localhost:7702/admin/wal/truncate' 'on the socket or the private listener' '^true$' \
	'await "^true$" write_and_truncate'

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
equivalent 'nc -zv node1 7701' '`tally doctor` names the member' '^(WARN|FAIL) .*(unreachable|respond)' \
	'await "^(WARN|FAIL) .*(unreachable|respond)" tally doctor'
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
	echo "$(tally get wipes) wipes"
}
wipe_and_restart raft >"$work/wiped"
equivalent 'rm -rf /var/lib/aegiskv/wal/*; systemctl start aegiskv' \
	'works as written on `raft/`; the node rejoins with a new ID' '^3 wipes$' 'cat "$work/wiped"'
wipe_and_restart . >"$work/wiped"
equivalent 'rm -rf /var/lib/aegiskv/*; systemctl start aegiskv' \
	'works as written; the first node needs its secret outside the directory' '^6 wipes$' 'cat "$work/wiped"'
node=https://${public[0]}
evict() {
	for i in 1 2 3; do head -c 40000 /dev/zero | tally cache set "c$i" - || return; done
	tally config cache.max_bytes 64K && await 'evictions_total [1-9]' tally metrics
}
equivalent 'lower max_memory_mb; curl localhost:7702/metrics | grep -E "cache_size|evict"' \
	'`cache.max_bytes`, without a restart' '^tally_cache_evictions_total [1-9]' 'with_settings "{}" evict'
verbatim '^3$' 'curl -s "$node/stats" | jq .tally_raft_members'
not_applicable 'watch curl -s localhost:7702/metrics | grep shards_owned' 'every node has all data'

# --- emergencies
many_keys() {
	seq 12000 | sed 's|.*|{"key":"many/&","value":"&"}|' | tally load >/dev/null &&
		create_tenants copy &&
		tally dump many/ >"$work/dump" && tally -t copy load "$work/dump" >/dev/null &&
		echo "$(tally -t copy ls -r | wc -l) $(tally -t copy get many/12000)"
}
equivalent 'aegiskv-cli --addr node1:7700 dump > node1-dump.json' \
	'`tally dump` prints JSON lines, which `tally load` reads' '^12000 12000$' many_keys
equivalent '{"node_id": "emergency-node-1", "seeds": ["existing-node:7701"]}' \
	'the fields are `name` and `join`; the node also needs the secret' '^6 emergency-node-1$' \
	'with_settings "{\"name\": \"emergency-node-1\", \"join\": [\"127.0.0.1:${peer_port[0]}\"], \"instance_secret_file\": \"$work/secret\",
		\"listen\": {\"peer\": \"127.0.0.1:$(free_ports 1)\"}}" eval \
		"echo \$(tally get wipes) \$(tally -s $admin member list | grep -o emergency-node-1)"'
equivalent 'curl -X POST localhost:7702/admin/rate-limit?ops_per_sec=1000' 'on the socket or the private listener' '^429$' \
	'curl -sSf -o /dev/null --unix-socket "$admin" -X POST "http://tally/admin/rate-limit?ops_per_sec=1&burst=1" &&
		await 429 curl -s -o /dev/null -w "%{http_code}" "$node/db/api/v1/get?key=wipes"'
breaker() { # ACTION
	curl -sSf -o /dev/null --unix-socket "$admin" -X POST "http://tally/admin/circuit-breaker/$1?service=s3" &&
		curl -sSf --unix-socket "$admin" 'http://tally/admin/circuit-breaker/status?service=s3' | jq -r '.. | .state? // empty'
}
equivalent 'curl -X POST localhost:7702/admin/circuit-breaker/trip?service=downstream' 'the services are `s3` and `tracing`' \
	'^(open|tripped) closed$' 'echo $(breaker trip) $(breaker reset)'
collect() {
	echo unused | tally blob put b && tally blob rm b && tally history purge b --yes &&
		await 'collected_total 1' eval 'curl -sf --unix-socket "$TALLY_SOCKET" -X POST http://tally/admin/gc && tally metrics'
}
equivalent 'curl -X POST localhost:7702/admin/gc' 'removes unused chunks, and returns free memory' \
	'tally_blob_collected_total 1$' 'with_settings "blobs: {grace: 1}" collect'
equivalent 'curl localhost:7702/debug/pprof/goroutine?debug=1' '/debug/threads' '^raft$' \
	'curl -sSf --unix-socket "$admin" http://tally/debug/threads | jq -r ".threads[].name"'
partial 'curl localhost:7702/debug/pprof/heap' '/debug/memory has totals, not allocation sites' '^true$' \
	'curl -sSf --unix-socket "$admin" http://tally/debug/memory | jq ".anonymous_bytes > 0"'
equivalent 'ls /proc/PID/fd | wc -l' '`process_open_fds`' '^[1-9][0-9]' 'metric 0 process_open_fds'
