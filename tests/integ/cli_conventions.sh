#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The conventions that all commands of tally(1) share: verbs, names in place of
# IDs, kinds of key, tables, and the exit statuses for monitoring.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"

setup() {
	start_daemon "$work/node"
}

# key_state NAME_OR_ID
key_state() {
	tally --json key show "$1" | jq -r .entity.state
}

# has_heading PATTERN COMMAND...: a heading that matches is followed by rows.
has_heading() {
	pattern=$1
	shift
	tally "$@" >table
	head -n 1 table | tr -s ' ' >heading
	expect_match "^ ?$pattern\$" heading
	[ "$(wc -l <table)" -gt 1 ] || fail "$* printed no rows"
}

test_topics_and_attributes_have_the_usual_verbs() {
	tally topic create news
	refused 1 'exists' tally topic create news
	tally topic list | grep '^ *0 .* news$'
	tally topic rm news
	prints '' tally topic ls
	tally set k v
	tally xattr put k user.a 1
	prints user.a tally xattr list k
}

test_config_get_never_changes_a_setting() {
	tally config set log.level debug
	prints debug tally config get log.level
	refused 2 'unexpected operand' tally config get log.level info
	refused 2 'SETTING and VALUE' tally config set log.level
	refused 1 'no such setting' tally config log.levle
	prints debug tally config log.level
}

test_api_keys_are_found_by_name() {
	tally key create ci >ci.key
	tally key create ci2 >other.key
	id=$(tally --json key show ci | jq -r .entity.id)
	tally key disable ci
	prints disabled key_state "$id"
	tally key enable ci
	tally -k ci.key ping
	tally key delete ci
	refused 1 'revoked' tally -k ci.key get k
	prints revoked key_state ci
	refused 1 'no such API key' tally key revoke c
	prints active key_state ci2
	wait_for eval "tally logs audit | grep 'op=key_revoke .*args.key=$id'"
}

test_an_ambiguous_api_key_name_is_refused() {
	create_tenants shop
	first=$(tally --json key create ci | jq -r .id)
	second=$(tally --json -t shop key create ci | jq -r .id)
	refused 1 "$first  tenant default" tally key revoke ci
	expect_err "$second  tenant shop"
	prints active key_state "$first"
	tally key revoke "$second"
	tally key disable ci
	prints disabled key_state "$first"
}

test_all_api_keys_are_not_revoked_by_accident() {
	tally key create ci >ci.key
	refused 2 'tally key revoke all' tally key delete all
	tally key create all >all.key
	refused 1 'also the name of one' tally key revoke all
	prints active key_state ci
}

test_an_ambiguous_label_deletes_no_backup() {
	first=$(tally backup create nightly)
	second=$(tally backup create nightly)
	refused 1 "$second, $first" tally backup delete nightly
	tally backup delete "$first"
	tally backup delete nightly
	prints '' tally backup list
}

# Without --name, both nodes are named after this host and their port.
test_an_ambiguous_member_name_is_refused() {
	start_node 1
	twin=127.0.0.2:$(peer 1 | cut -d : -f 2)
	start_daemon "$work/n2" --listen-peer "$twin" --secret-file secret --join "$(peer 1)"
	name=$(on 1 --json cluster | jq -r '.members[0].name')
	wait_for holds 1 "[.members[].name] == [\"$name\", \"$name\"]"
	refused 1 "$(node_id 1) at $(peer 1)" on 1 member rm "$name"
	expect_err "$(node_id 2) at $twin"
	holds 1 '.members | length == 2'
}

test_chown_accepts_names() {
	tally set k v
	tally chown nobody:"$(id -gn nobody)" k
	expect_status 0 tally --json stat k
	expect_json ".uid == $(id -u nobody) and .gid == $(id -g nobody)"
	refused 2 'no such group' tally chown :no-such-group k
}

test_each_option_refuses_the_other_kind_of_key() {
	tally key create ci >api.key
	head -c 32 /dev/urandom | base64 >text.key
	head -c 32 /dev/zero >binary.key
	for file in text.key binary.key; do
		refused 1 'not contain an API key.*--encryption-key-file' tally --api-key-file $file ping
	done
	refused 1 'contains an API key.*--api-key-file' \
		tally restore --from node/data -D new --encryption-key-file api.key
}

test_tables_have_headings() {
	tally set k v
	tally key create ci >ci.key
	tally publish news 1
	tally backup create
	has_heading 'mode uid gid size revision modified name' list -l
	has_heading 'id role state tenant prefix .* name' key list
	has_heading 'name state entries bytes' tenant list
	has_heading 'events bytes last_event topic' topic list
	has_heading 'state type range holder pid path' lock job -- tally lock list
	has_heading 'id role state .* name address' member list
	has_heading 'id state created .* label' backup list
	has_heading 'name used limit' limits
}

test_history_has_a_heading_only_on_a_terminal() {
	require script
	tally set k v
	expect_equal "$(tally history | wc -l)" 1
	expect_status 0 script -qec 'tally history' /dev/null </dev/null
	expect_match '^revision +time +operation +author +path'
	expect_match '^[0-9]+ +20.* put .* k'
}

test_a_name_cannot_forge_a_row_or_a_log_line() {
	tally set "$(printf 'a\nforged')" v
	expect_equal "$(tally list -l | wc -l)" 2
	wait_for eval 'tally logs audit | grep -F "path=a\\nforged"'
}

test_logs_are_text_unless_json_is_requested() {
	expect_status 0 tally logs
	expect_match "^20[-0-9T:.]+Z INFO listening socket=$TALLY_SOCKET "
	expect_match ' hint="to join an existing '
	tally --json logs | jq -es 'any(.message == "listening")'
}

test_stat_prints_large_numbers_exactly() {
	tally set dir/k v
	exact=$(tally --json stat dir | sed 's/.*"ino":\([0-9]*\).*/\1/')
	expect_status 0 tally stat dir
	expect_match "^ino +$exact\$"
}

test_doctor_exits_like_a_nagios_plugin() {
	expect_status 0 tally doctor
	echo tally_7hrt4WpAGZDGevAfliDtPlMqR3gqdM_XdFZgAhl8tJQ >unknown.key
	expect_status 3 tally -k unknown.key doctor
	chmod 755 node/data
	expect_status 1 tally doctor -D node/data
	expect_match '^WARN .*accessible to other users'
	expect_status 2 tally -s missing --timeout 1 doctor
	for line in 'doctor extra' '--bad doctor' 'doctor --timeout 0' 'status --bad --check'; do
		# shellcheck disable=SC2086 # several words
		expect_status 3 tally $line
	done
	expect_status 2 tally set doctor
}

test_a_malformed_digest_is_a_usage_error() {
	refused 2 'hexadecimal digest' tally delete -r --yes --expect 12 dir
}

test_misplaced_passwords_are_not_echoed() {
	refused 2 'without a user name' tallyd --join user:hunter2@host:7000
	! grep hunter2 err || fail "tallyd echoed the password"
	refused 2 'keyfile=FILE' tallyfs -o ro,password=hunter2 "$TALLY_SOCKET" .
	! grep hunter2 err || fail "tallyfs echoed the password"
}

test_a_directory_in_place_of_a_key_names_the_next_step() {
	tally set dir/k v
	refused 1 'is a directory; add -r' tally delete dir
	refused 1 'is a directory; use list' tally get dir
}

run_tests "$@"
