#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Deed's high availability guide. Deed is a Rust library, so its calls are mapped
# to commands and routes.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin 'backup: {keep: 2}' "Deed, high availability guide"
cluster() {
	curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/cluster
}

# --- replication
equivalent 'ReplicationManager::new_master("master-1")' '`tallyd --listen-peer`; the leader is elected' \
	'"leader": *"[1-9]' 'tally --json leader show'
equivalent 'new_slave("slave-1", "master.example.com:9000"); register_slave' '`tallyd --join`' \
	'^3$' 'cluster | jq ".members | length"'
equivalent 'master.log_insert(1, "User", props)' 'any write, at any node' '^Alice$' \
	'tally -s "${sockets[1]}" set User/1 Alice && tally get User/1'
partial 'get_entries_since(last_applied)' '`watch` reports changed keys, but not values' '"key":"User/1"' \
	'timeout 2 curl -sSN --unix-socket "${sockets[2]}" "http://tally/db/api/v1/watch?prefix=User/&from=0"; true'
equivalent 'slave.get_replication_lag(); get_slave_states()' '`tally member list`, or /cluster' 'last_contact_ms' cluster
equivalent 'master.stats()' '`tally status`' '"role"' 'tally --json status'
not_applicable 'master.trim_log(min_seq)' 'the log is truncated automatically'

# --- backups
equivalent 'backup_mgr.create_full_backup(&graph)' '`tally backup new`' '^first$' 'tally backup new first && backup_labels'
equivalent 'backup_mgr.list_backups()' '`tally backup list`' first 'tally backup list'
equivalent 'backup_mgr.verify_backup(backup_id)' '`tally backup verify`' '^true$' \
	'tally --json backup verify latest | jq .ok'
equivalent 'backup_mgr.restore_backup(backup_id, &mut graph)' '`tally restore --from ID --yes`' '^Alice$' \
	'tally set User/1 Bob && tally restore --from latest --yes >/dev/null && tally get User/1'
equivalent 'Keep only last 7 backups' '`backup.keep`' '^second,third$' \
	'tally backup new second && tally backup new third && backup_labels'
equivalent 'backup_mgr.delete_backup(&backup_id)' '`tally backup delete`' '^second$' \
	'tally backup delete latest && backup_labels'
equivalent 'thread::sleep(Duration::from_secs(6 * 3600))' '`backup.schedule: 6h`' '^scheduled,scheduled' \
	'with_backup_settings "schedule: 1s" await_labels scheduled,scheduled'

# --- dashboard
equivalent 'dashboard.get_stats(...)' 'one document: /status, or `status.json` of a mount' '"store"' 'tally --json status'
missing 'dashboard.format_dashboard(&stats)' 'there is no dashboard; see `tally status` and `tally cluster`'
