#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Deed's high availability guide. It is a library in Rust: its calls are commands
# and routes here.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin '' "Deed, high availability guide"
cluster() {
	curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/cluster
}

# --- replication
differs 'ReplicationManager::new_master("master-1")' '`tallyd --listen-peer`; who leads is elected, and another one takes over' \
	'"leader": *"[1-9]' 'tally --json leader show'
differs 'new_slave("slave-1", "master.example.com:9000"); register_slave' '`tallyd --join`; it registers itself' \
	'^3$' 'cluster | jq ".members | length"'
differs 'master.log_insert(1, "User", props)' 'any write, at any node' '' 'tally -s "${sockets[1]}" set User/1 Alice'
differs 'get_entries_since(last_applied)' '`watch` from a revision' '"key":"User/1"' \
	'timeout 2 curl -sSN --unix-socket "${sockets[2]}" "http://tally/db/api/v1/watch?prefix=User/&from=0"; true'
differs 'slave.get_replication_lag(); get_slave_states()' '`tally member list`, or /cluster' 'last_contact_ms' cluster
differs 'master.stats()' '`tally status`' '"role"' 'tally --json status'
absent 'master.trim_log(min_seq)' 'the log is cut by itself when everybody has it'

# --- backups
differs 'backup_mgr.create_full_backup(&graph)' '`tally backup new`' '' 'tally backup new first'
differs 'backup_mgr.list_backups()' '`tally backup list`' first 'tally backup list'
differs 'backup_mgr.verify_backup(backup_id)' '`tally backup verify`; each was verified when it was made' '' \
	'tally backup verify latest'
differs 'backup_mgr.restore_backup(backup_id, &mut graph)' '`tally restore` into an empty directory: nothing is cleared' '' \
	'tally restore --from "$(ls -d "$work"/node0/data/backups/2*/data | head -n 1)" --data-dir "$work/restored"'
differs 'Keep only last 7 backups' '`backup.keep: 7`' 'backup.keep' 'tally config | grep backup.keep'
differs 'backup_mgr.delete_backup(&backup_id)' '`tally backup delete`' '' 'tally backup delete latest'
differs 'thread::sleep(Duration::from_secs(6 * 3600))' 'cron or a timer: `0 */6 * * * tally backup new`' '' \
	'tally backup new "$(date +%F-%H)"'

# --- dashboard
differs 'dashboard.get_stats(...)' 'one document: /status, or `status.json` of a mount' '"store"' 'tally --json status'
absent 'dashboard.format_dashboard(&stats)' 'not yet on one screen; `tally status` and `tally cluster` print it as text'
