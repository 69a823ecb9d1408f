#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Deed's high availability guide. Deed is a Rust library, so its calls are mapped
# to commands and routes.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin "backup: {keep: 2}
archive: {dir: $work/archive}" "Deed, high availability guide"
cluster() {
	curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/cluster
}

# --- replication
equivalent 'ReplicationManager::new_master("master-1")' '`tallyd --listen-peer`; the leader is elected' \
	'^1$' 'for s in "${sockets[@]}"; do tally -s "$s" --json leader show | jq -r .leader; done | grep -vx 0 | sort -u | wc -l'
equivalent 'new_slave("slave-1", "master.example.com:9000"); register_slave' '`tallyd --join`' \
	'^3$' 'cluster | jq ".members | length"'
equivalent 'master.log_insert(1, "User", props)' 'any write, at any node' '^Alice$' \
	'tally -s "${sockets[1]}" set User/1 Alice && tally get User/1'
equivalent 'get_entries_since(last_applied)' '`tally archive cat FIRST`; `watch` reports the keys as they change' \
	'"key":"User/1".*"value":"Alice"' 'wait_for is_archived && tally archive cat 1'
equivalent 'master.stats()' '`tally status`, and `tally_raft_log_entries`' '^true [1-9]' \
	'echo "$(tally --json status | jq ".revision > 0 and .max_lag_ms >= 0") $(metric 0 tally_raft_log_entries)"'
trim() {
	curl -sSf -o /dev/null --unix-socket "$TALLY_SOCKET" -d '{"value":"v"}' \
		'http://tally/db/api/v1/set?key=log[1-100]' >/dev/null &&
		tally --json log-truncate | jq -e '.first_index > 30' &&
		guide_expect log1 v && await 'log truncated' cat "$work/node0/log"
}
equivalent 'master.trim_log(min_seq)' '`tally log-truncate`; the log is also truncated automatically' \
	'first_index=[1-9][0-9]' trim
while_paused() { # COMMAND...: a follower misses a write
	local leader follower status=0
	wait_for leader_number
	leader=$(leader_number) follower=$(((leader + 1) % 3))
	kill -STOP "${pid_of[follower]}"
	(export TALLY_SOCKET=${sockets[leader]} && tally --timeout 60 bump missed >/dev/null && "$@") || status=$?
	kill -CONT "${pid_of[follower]}"
	return "$status"
}
lag() { cluster | jq '[.members[].lag_ms] | max > 1000'; }
equivalent 'slave.get_replication_lag(); get_slave_states()' '`tally member list`, or /cluster' '^true$' \
	'while_paused await true lag'
equivalent 'WARNING: Slave lag exceeds 1 second!' 'the verdict of `tally status`, with the node and a next step' \
	degraded 'while_paused await degraded tally status'
guide_wait_for_cluster

# --- backups
equivalent 'backup_mgr.create_full_backup(&graph)' '`tally backup new`' '^first$' 'tally backup new first && backup_labels'
equivalent 'backup_mgr.list_backups()' '`tally backup list`, oldest first' ' complete .* full .* first$' 'tally backup list'
equivalent 'checksum: SHA-256' '`sha256` in the manifest' ': OK$' \
	'tally backup download latest "$work/data" &&
		tally --json backup show latest | jq -r ".sha256 + \"  $work/data\"" | sha256sum -c'
equivalent 'backup_mgr.restore_backup(backup_id, &mut graph)' '`tally restore --from ID --yes`, while the cluster runs' \
	'^User/1$' 'tally set User/1 Bob && tally set User/2 Eve && tally restore --from latest --yes >/dev/null &&
		guide_expect User/1 Alice && tally ls -r User/ | paste -s'
equivalent 'Keep only last 7 backups' '`backup.keep`' '^second,third$' \
	'tally backup new second && tally backup new third && backup_labels'
equivalent 'backup_mgr.delete_backup(&backup_id)' '`tally backup delete`' '^second$' \
	'tally backup delete latest && backup_labels'
verify() {
	local id
	id=$(tally backup new) && tally backup verify "$id" || return
	printf rot | dd of="$(find "$daemon_dir/data/backups" -path '*/chunks/*' -type f | head -n 1)" bs=1 seek=40 conv=notrunc status=none
	! tally backup verify "$id" && tally backup list
}
equivalent 'backup_mgr.verify_backup(backup_id)' '`tally backup verify`' 'Z-[0-9]+ +corrupt ' 'with_settings "{}" verify'
equivalent 'thread::sleep(Duration::from_secs(6 * 3600))' '`backup.schedule: 6h`' '^scheduled,scheduled' \
	'with_settings "backup: {schedule: 1s}" await_labels scheduled,scheduled'
backup_size() {
	yes "$(seq 100)" | head -c 500000 | tally set text - && tally --json backup new | jq '.size > 500000'
}
equivalent 'compress: false' '`backup.compression: 0`; `backup.rate_limit` limits the load instead' '^true false$' \
	'echo $(with_settings "backup: {compression: 0}" backup_size) $(with_settings "{}" backup_size)'

# --- dashboard
equivalent 'dashboard.get_stats(...)' 'one document: /status, or `status.json` of a mount' '^true$' \
	'await true eval "tally --json status | jq \".store.entries > 100 and .members == 3 and (.timestamp | length) > 0\""'
equivalent 'dashboard.format_dashboard(&stats)' '`tally dashboard`, or `cat dashboard`' '^7$' \
	'tally dashboard | grep -oE "STORE|CONNECTIONS|REPLICATION|AUTHENTICATION|TRANSACTIONS|BACKUPS|Admin keys +1 " | wc -l'
not_applicable 'ConnectionPool { min_size: 5 }' 'a server has no minimum; see `max_conns` and `timeouts`'
