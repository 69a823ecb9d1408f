#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The audit log records changes with their actor and revisions, administrative
# requests, refusals and new client addresses. Tampering is detected.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require curl jq
require_root # to act for other users

setup() {
	start_daemon "$work/node" --listen-public 127.0.0.1:0
	api=http://$(listener public)/db/api/v1
	trail=$work/node/data/audit/audit.log
}

# is_audited FILTER: succeed if an audit record matches the jq filter.
is_audited() {
	jq -es "map(select($1)) | length > 0" "$trail" >/dev/null
}
expect_audited() {
	wait_for is_audited "$1"
}

test_changes_are_recorded_with_their_revisions() {
	tally set app/k 1
	tally set app/k 2
	expect_audited '.event == "change" and .op == "set" and .path == "app/k" and .from == 0 and .to == 1 and .user_id == 0'
	expect_audited '.event == "change" and .path == "app/k" and .from == 1 and .to == 2'
	tally txn '{"then":[{"op":"set","key":"x","value":"1"},{"op":"delete","key":"app/k"},{"op":"get","key":"x"}]}' \
		>"$work/out"
	expect_audited '.event == "change" and .op == "set" and .path == "x"'
	expect_audited '.event == "change" and .op == "delete" and .path == "app/k" and .to == 0'
}

test_records_name_the_key_the_address_and_the_request() {
	key=$(tally key create robot)
	expect_audited '.event == "admin_action" and .route == "/db/api/v1/admin/api/create"'
	curl -sS -H "Authorization: Bearer $key" -H 'X-Request-Id: run-1' -d '{"key":"y","value":"1"}' \
		"$api/set" >"$work/out"
	expect_audited '.event == "new_address" and .ip_address == "127.0.0.1"'
	id=$(jq -rs 'map(select(.event == "new_address"))[0].key' "$trail")
	expect_audited ".event == \"change\" and .path == \"y\" and .key == \"$id\" and .request_id == \"run-1\""
}

test_administrative_requests_are_recorded_without_secrets() {
	tally config log.level debug
	expect_audited '.event == "admin_action" and .route == "/db/api/v1/admin/config" and (.body | contains("debug"))'
	if tally config instance_secret hidden >"$work/out" 2>&1; then
		fail "a secret was changed at run time"
	fi
	expect_audited '.event == "admin_action" and .args == {name: "instance_secret", value: "(withheld)"}'
	expect_audited '.event == "admin_failure" and .args.name == "instance_secret" and .code == "TALLY_EINVAL"'
	request admin/config -d '{"name":"instance_s\u0065cret","value":"hidden"}'
	tally config log.level info
	expect_audited '.event == "admin_action" and (.body // "" | contains("info"))' # implies the previous record
	expect_audited '.event == "setting" and .name == "log.level" and .from == "debug" and .to == "info"'
	expect_audited '.event == "setting" and .name == "data_dir" and .from == null'
	if grep -q hidden "$trail"; then
		fail "the audit log contains a secret"
	fi
}

# The encoding of an argument cannot hide it, and a key is recorded as its ID.
test_arguments_cannot_be_hidden() {
	doomed=$(tally key create 'secret 100% "x"' --role readonly)
	expect_audited '.op == "key_create" and .args.key_name == "secret 100% \"x\"" and .args.role == "readonly"'
	doomed_id=$(tally --json key show "$doomed" | jq -r '[.. | .id? // empty][0]')
	tally key revoke "$doomed"
	expect_audited ".op == \"key_revoke\" and .args.key == \"$doomed_id\""
	! grep -qF "$doomed" "$trail" || fail "the audit log contains an API key"
	tally tenant create shop
	tally -t shop limits rate=77
	expect_audited '.op == "limits_set" and .args.tenant == "shop" and (.args.limits | any(. == 77))'
	expect_audited '.event == "change" and .op == "tenant_create" and .tenant_id == "shop"'
	# Nor can its length.
	request restore \
		-d "$(jq -nc '("\u0001" * 900) as $x | {from: $x, warning: $x, time: $x, path: $x[:400], saved: $x[:200]}')"
	expect_audited '.event == "admin_action" and .op == "restore" and .args.from_length == 900'
}

test_a_user_named_over_tcp_is_only_a_claim() {
	curl -fsS -H "Authorization: Bearer $(tally key create boss --role admin)" -H 'X-Tally-Caller: 0:0' \
		-d '{"key":"forged","value":"1"}' "$api/set" >"$work/out"
	expect_audited '.event == "change" and .path == "forged" and .claimed_uid == 0 and .user_id == null'
	tally --json history --all forged | jq -es '[.. | .uid? // empty] | length == 1 and .[0] != 0' >/dev/null ||
		fail "the history believes the claim"
}

test_downloads_restores_and_optionally_reads_are_recorded() {
	tally set x 1
	tally set y 1
	tally backup new >/dev/null
	tally backup download latest >"$work/backup"
	expect_audited '.event == "download" and .op == "backup_data" and .user_id == 0'
	for range in 1-9 10-19; do
		http backups/latest/data -r $range -o "$work/out"
	done
	tally dump >"$work/out"
	expect_audited '.event == "download" and .op == "dump"'
	tally delete x
	tally restore --from latest --yes >"$work/out"
	expect_audited '.event == "restore" and .revision > 0'
	tally restore --from "$work/backup" -D "$work/restored" >"$work/out"
	jq -es 'any(.event == "restore" and .offline)' "$work/restored/audit/audit.log" >/dev/null
	tally get x >"$work/out"
	tally config audit.reads yes
	tally get y >"$work/out"
	tally txn '{"then":[{"op":"get","key":"x"}]}' >"$work/out"
	expect_audited '.event == "read" and .op == "txn" and .path == "x"'
	[ "$(jq -r 'select(.event == "read").path' "$trail" | xargs)" = 'y x' ] || fail "wrong reads"
	http "fs/read?at=$(tally --json stat y | jq -r .ino)" -H 'X-Tally-Reader: 1234'
	expect_audited '.event == "read" and .op == "fs_read" and .path == "y" and .user_id == 1234 and .via_uid == 0'
	expect_status 1 tally cas y guess new
	expect_audited '.event == "read" and .op == "cas" and .path == "y"'
	echo secret | tally blob put patched
	http "blob/patch?size=1&hash=$(echo secret | b2sum -l 256 | cut -c 1-64)" --data-binary ''
	expect_audited '.event == "read" and .op == "blob_patch"'
}

test_a_lock_is_a_change_only_if_it_creates_its_key() {
	tally set x 1
	tally lock made -- true
	tally lock x -- true
	tally set after-locks 1
	expect_audited '.path == "after-locks"'
	[ "$(jq -r 'select(.event == "change" and .op == "lock").path' "$trail" | xargs)" = made ] ||
		fail "wrong changes by locks"
}

test_refusals_by_the_state_machine_are_recorded() {
	tally set y 1
	confined=$(tally key create confined --prefix app/)
	curl -sS -H "Authorization: $confined" -d '{"key":"outside","value":"1"}' "$api/set" >"$work/out"
	expect_audited '.event == "refused" and .code == "TALLY_EPERM" and .path == "outside"'
	not http_as 1000 set -d '{"key":"y","value":"2"}'
	expect_audited '.event == "refused" and .code == "TALLY_EACCES" and .user_id == 1000 and .route == "/db/api/v1/set"'
}

all_counted() {
	jq -es 'map(select(.event == "refused") | (.more // 0) + (if .code then 1 else 0 end)) | add == 501' "$trail"
}

test_refusals_are_recorded_at_a_limited_rate() {
	curl -sS -H 'Authorization: Bearer none' "$api/ping" >"$work/out"
	expect_audited '.event == "refused" and .code == "TALLY_EAUTH" and .ip_address == "127.0.0.1"'
	wait_for grep -q 'authentication failed operation=ping ip_address=127.0.0.1' "$work/node/log"
	seq 500 | sed "s|.*|url = \"$api/ping\"|" |
		curl -sS -H 'Authorization: Bearer none' -K - >"$work/out"
	expect_status 0 tally set last 1
	expect_audited '.path == "last"'
	refused=$(jq -s 'map(select(.event == "refused")) | length' "$trail")
	[ "$refused" -lt 200 ] || fail "$refused lines for 501 refusals"
	wait_for all_counted
}

test_the_chain_survives_a_crash_and_reveals_modifications() {
	tally set y 1
	expect_audited '.path == "y"'
	expect_status 0 tally audit verify -D "$work/node/data"
	kill_daemon
	start_daemon "$work/node"
	tally set z 1
	expect_audited '.path == "z"'
	expect_audited '.event == "gap" and .reason == "crash"'
	expect_status 0 tally audit verify -D "$work/node/data" --json
	expect_json '.first == 1 and .gaps == 1 and (.chain | length == 64)'
	stop_daemon
	# The chain continues after a power failure just after a rotation.
	last=$(tail -n 1 "$trail" | jq .n)
	cp -r "$work/node/data/audit" "$work/whole"
	mv "$trail" "${trail%.log}.1.log"
	: >"$trail"
	start_daemon "$work/node"
	expect_audited ".n == $((last + 1))"
	expect_status 0 tally audit verify -D "$work/node/data"
	stop_daemon
	rm -r "$work/node/data/audit"
	mv "$work/whole" "$work/node/data/audit"
	sed -i 's/"path":"y"/"path":"w"/' "$trail"
	refused 1 'audit.log:[0-9]*: this line' tally audit verify -D "$work/node/data"
	expect_status 2 tally audit verify
}

is_anchored() {
	tally audit verify -D "$work/$1/data" --json | jq -e '.anchored == .last'
}

test_the_anchor_in_the_store_reveals_a_shortened_trail() {
	start_node 1
	trail=$work/n1/data/audit/audit.log
	start_node 2 --role standby --join "$(peer 1)"
	expect_audited '.event == "member" and .action == "join"'
	wait_for is_anchored n1
	wait_for is_anchored n2
	stop_node 2
	is_anchored n2 >/dev/null || fail "the last line is not anchored"
	sed -i '$d' "$work/n2/data/audit/audit.log"
	refused 1 'missing' tally audit verify -D "$work/n2/data"
	crash 1
	rm -r "$work/n1/data/audit"
	refused 1 'lines 1 to [0-9]* are missing' tally audit verify -D "$work/n1/data"
	start_node 1
	expect_audited '.event == "gap" and .reason == "altered"'
	expect_status 1 tally audit verify -D "$work/n1/data"
	expect_status 0 tally audit verify -D "$work/n1/data" --from "$(jq 'select(.event == "gap").n' "$trail")"
}

has_overrun() {
	tally get "$long" || : # a rotation needs further lines
	tally --json status | grep "audit_overrun.*$1 wrote"
}

# A user of root's mount is not mistaken for root.
mount_user_is_named() {
	http "get?key=$long/[1-500]" -H 'X-Tally-Reader: 1234' || :
	has_overrun 'user 1234'
}

test_a_client_that_rotates_recent_lines_away_is_named() {
	TALLY_AUDIT_MAX_BYTES=1M TALLY_AUDIT_READS=yes start_daemon "$work/flooded"
	trail=$work/flooded/data/audit/audit.log
	flooder=$(tally key create flooder)
	id=$(tally --json key list | jq -r '.keys[0].id')
	long=$(printf '%0200d/%0200d' 0 0)
	http "get?key=$long/[1-1500]" -H "Authorization: $flooder" &>/dev/null || :
	wait_closely has_overrun "key $id"
	wait_for mount_user_is_named
	stop_daemon
	grep -q "discarded recent lines.*key $id" "$work/flooded/log" || fail "the overrun was not logged"
	refused 0 'were rotated out' tally audit verify -D "$work/flooded/data"
}

# An empty audit log, left by a refused start, is valid.
test_an_empty_log_is_valid() {
	mkdir -p "$work/empty/data/audit"
	: >"$work/empty/data/audit/audit.log"
	start_daemon "$work/empty"
	! grep damaged "$work/empty/log" || fail "the empty log is reported"
}

test_auditing_can_be_disabled() {
	TALLY_AUDIT_MAX_BYTES=0 start_daemon "$work/none"
	tally set a 1
	[ ! -e "$work/none/data/audit" ] || fail "an audit log was written although it is disabled"
}

run_tests "$@"
