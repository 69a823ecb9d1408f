#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Deed's high availability guide. Deed is a Rust library, so its calls are mapped
# to commands and routes.
# shellcheck disable=SC2016 # the rows quote commands
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin "backup: {keep: 2}
archive: {dir: $work/archive}" "Deed, high availability guide"

# --- Replication

agree_on_a_leader() {
	local n
	satisfies '(unique | length) == 1 and .[0] != "0"' \
		"$(for n in 0 1 2; do at $n tally --json leader show; done | jq -s 'map(.leader | tostring)')"
}

cluster_is() { # CONDITION
	satisfies "$1" "$(http /cluster)"
}

equivalent 'ReplicationManager::new_master("master-1")' '`tallyd --listen-peer`; the leader is elected'
wait_for agree_on_a_leader

equivalent 'new_slave("slave-1", "master.example.com:9000"); register_slave' '`tallyd --join`'
cluster_is '.members | length == 3'

equivalent 'master.log_insert(1, "User", props)' 'any write, at any node'
at 1 tally set User/1 Alice
guide_expect User/1 Alice

equivalent 'get_entries_since(last_applied)' \
	'`tally archive cat FIRST`; `watch` reports the keys as they change'
wait_for is_archived
shows '"key":"User/1".*"value":"Alice"' tally archive cat 1

equivalent 'master.stats()' '`tally status`, and `tally_raft_log_entries`'
expect_report '.revision > 0 and .max_lag_ms >= 0' status
metric_exceeds tally_raft_log_entries 0

# The log is retained for members that have not reported the writes yet.
write_and_truncate() {
	http 'set?key=log[1-100]' -d '{"value":"v"}' && reports '.first_index > 30' log-truncate
}

equivalent 'master.trim_log(min_seq)' '`tally gc log`; the log is also truncated automatically'
wait_for write_and_truncate
guide_expect log1 v
await 'log truncated.*first_index=[1-9][0-9]' cat "$work/node0/log"

equivalent 'slave.get_replication_lag(); get_slave_states()' '`tally cluster members`, or /cluster'
await . leader_number
leader=$(cat "$work/awaited")
follower=$(((leader + 1) % 3))
pause_process "${pid_of[follower]}"
expect_status 0 at "$leader" tally --timeout 60 bump missed
wait_for at "$leader" cluster_is '[.members[].lag_ms] | max > 1000'

equivalent 'WARNING: Slave lag exceeds 1 second!' \
	'the verdict of `tally status`, with the node and a next step'
await degraded at "$leader" tally status
kill -CONT "${pid_of[follower]}"
guide_wait_for_cluster

# --- Backups

avoid_midnight
equivalent 'backup_mgr.create_full_backup(&graph)' '`tally backup create`'
expect_status 0 tally backup create first
prints first backup_labels

equivalent 'backup_mgr.list_backups()' '`tally backup list`, oldest first'
shows ' complete .* full .* first$' tally backup list

equivalent 'checksum: SHA-256' '`sha256` in the manifest'
expect_status 0 tally backup download latest "$work/data"
expect_report ".sha256 == \"$(sha256sum <"$work/data" | cut -d ' ' -f 1)\"" backup show latest

equivalent 'backup_mgr.restore_backup(backup_id, &mut graph)' \
	'`tally restore --from ID --yes`, while the cluster runs'
tally set User/1 Bob
tally set User/2 Eve
expect_status 0 tally restore --from latest --yes
guide_expect User/1 Alice
prints User/1 tally list -r User/

equivalent 'Keep only last 7 backups' '`backup.keep`, which also retains the first of each day'
expect_status 0 tally backup create expiring
expect_status 0 tally backup create second
expect_status 0 tally backup create third
prints first,second,third backup_labels

equivalent 'backup_mgr.delete_backup(&backup_id)' '`tally backup delete`'
expect_status 0 tally backup delete third
prints first,second backup_labels

equivalent 'backup_mgr.verify_backup(backup_id)' '`tally backup verify`'
begin_separate
id=$(tally backup create)
expect_status 0 tally backup verify "$id"
flip_at 40 "$(find "$daemon_dir/data/backups" -path '*/chunks/*' -type f -print -quit)"
not tally backup verify "$id"
shows "$id +corrupt " tally backup list
end_separate

equivalent 'thread::sleep(Duration::from_secs(6 * 3600))' '`backup.schedule: 6h`'
begin_separate 'backup: {schedule: 1s}'
await '^scheduled,scheduled' backup_labels
end_separate

equivalent 'compress: false' '`backup.compression: 0`; `backup.rate_limit` limits the load instead'
yes "$(seq 100)" | head -c 500000 >"$work/text"
tally set text - <"$work/text"
expect_report '.size < 500000' backup create
begin_separate 'backup: {compression: 0}'
tally set text - <"$work/text"
expect_report '.size > 500000' backup create
end_separate

# --- The connection pool

equivalent 'PoolConfig { min_size: 5, max_size: 20 }' \
	'`max_conns`, of which an eighth is reserved for the socket'
port=$(free_ports 1)
url=http://127.0.0.1:$port
begin_separate 'max_conns: 8' "listen: {public: '127.0.0.1:$port'}"
tally set key value
(umask 077 && tally key create pool >"$work/pool")
streams=()
for i in {1..7}; do
	curl -sN -o "$work/stream$i" -H "Authorization: Bearer $(cat "$work/pool")" \
		--retry 100 --retry-delay 1 --retry-all-errors -f "$url/db/api/v1/watch?progress=100" &
	track $!
	streams+=($!)
	wait_for test -s "$work/stream$i"
done
wait_for responds 503 "$url/health"
await '^value$' tally get key

equivalent 'PoolConfig { connection_timeout: 30 }' 'the client waits; `tally --timeout 30`'
TALLY_SOCKET='' tally -s "$url" -k "$work/pool" --timeout 120 get key >"$work/waited" 2>"$work/why" &
client=$!
track $client
await 'still waiting.*too many connections' cat "$work/why"
for pid in "${streams[@]}"; do end_process TERM "$pid"; done
reap $client
has_content "$work/waited" value
end_separate

# --- The dashboard

equivalent 'dashboard.get_stats(...)' 'one document: /status, or `status.json` of a mount'
wait_for reports '.store.entries > 100 and .members == 3 and (.timestamp | length) > 0' status

equivalent 'dashboard.format_dashboard(&stats)' '`tally top --once`, or `cat dashboard`'
expect_status 0 tally top --once
for text in STORE CONNECTIONS REPLICATION AUTHENTICATION TRANSACTIONS BACKUPS 'Admin keys +1 '; do
	expect_match "$text"
done

equivalent 'Problem: Dashboard shows incorrect stats' 'it follows a change within seconds'
head -c 1M /dev/urandom | tally blob put picture
await 'Blobs +1.0 MiB' tally top --once
