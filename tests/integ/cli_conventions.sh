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
	has_heading 'state type range holder user command pid age path' lock job -- tally lock list
	has_heading 'id role state .* name address' member list
	has_heading 'id state created .* label' backup list --long
	has_heading 'id state entries .* label' backup list
	has_heading 'name used limit' limits
}

test_history_has_a_heading_only_on_a_terminal() {
	require script
	tally set k v
	expect_equal "$(tally history --all | wc -l)" 1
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
	exact=$(tally --json stat dir | jq -r .ino)
	expect_status 0 tally stat dir
	expect_match "^ino +$exact\$"
}

test_local_is_refused_where_a_quorum_is_needed() {
	tally set colour red
	refused 2 'local' tally revert colour --since 1h --local --yes
	prints red tally get colour
	refused 2 'local' tally rotate-secret --local
}

test_doctor_mentions_no_write_if_the_daemon_hangs() {
	pause_process "$daemon_pid"
	expect_status 2 tally --timeout 1 doctor
	kill -CONT "$daemon_pid"
	expect_match '^FAIL .*timed out'
	not grep write "$work/out"
}

test_doctor_exits_like_a_nagios_plugin() {
	expect_status 0 tally doctor
	echo tally_7hrt4WpAGZDGevAfliDtPlMqR3gqdM_XdFZgAhl8tJQ >unknown.key
	expect_status 3 tally -k unknown.key doctor
	tally key create confined --role admin --prefix app/ >confined.key
	expect_status 3 tally -k confined.key doctor
	expect_match '^WARN .*the cluster was not checked'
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

test_an_offline_restore_refuses_the_options_of_an_online_one() {
	tally backup create
	for option in --force --saved=latest --skip-conflicts; do
		refused 2 'combined with --data-dir' tally restore --from latest -D copy $option
	done
	not test -e copy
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

test_a_cluster_that_wrote_recently_is_pruned_only_by_force() {
	id=$(tally backup create)
	cluster=$(tally --json status | jq -r .cluster_id)
	set -- -s missing backup prune --from node/data/backups --cluster "$cluster"
	refused 1 'may still be running.*--force' tally "$@" --yes
	tally "$@" | grep '^would delete 1 backups'
	tally backup verify "$id"
	stop_daemon
	tally "$@" --yes --force | grep '^deleted 1 backups'
}

test_latest_is_neither_a_label_nor_deleted() {
	refused 1 'reserved' tally backup create latest
	id=$(tally backup create nightly)
	refused 1 "use its ID instead: $id" tally backup delete latest
	refused 1 "use its ID instead: $id" tally backup delete backup:latest
	prints "$id" tally backup delete nightly
}

test_backups_can_be_named_as_points() {
	id=$(tally backup create nightly)
	tally backup show backup:nightly | grep "$id"
	tally backup show --from node/data/backups backup:nightly | grep "$id"
	prints ok tally backup verify backup:nightly
	tally backup download backup:nightly copy.tar
	prints ok tally backup verify --from copy.tar "backup:$id"
	tally backup drill backup:nightly
	prints '' tally backup diff backup:nightly backup:latest
	prints "$id" tally backup delete backup:nightly
}

test_an_empty_filter_reverts_nothing() {
	tally set web/k v
	refused 2 'PATH is empty' tally revert '' --since 1h --yes
	refused 2 'author.*empty' tally revert web --author '' --yes
	prints v tally get web/k
}

test_a_removed_option_names_its_replacement() {
	refused 2 '/blobs/NAME' tally stat --space blobs web
	refused 2 '/blobs/NAME' tally dump --only blobs
}

test_a_mistyped_path_is_not_purged() {
	tally set secret v
	tally delete secret
	refused 1 'no retained history' tally history purge secert --yes
	tally --json history status | jq -e '.gaps == []'
	tally history purge secret --yes | grep '^removed 2 changes'
	tally history purge secret --yes | grep '^removed 0 changes'
}

test_a_mistyped_prefix_is_not_paused() {
	tally set web/k v
	refused 1 'no files and no mirrors' tally rollout pause wbe
	tally set wbe/k v
	tally --json rollout wbe | jq -e '.paused | not'
	refused 0 'no mirror of exactly' tally rollout pause web
	tally --json rollout web | jq -e .paused
}

test_a_mistyped_path_is_not_identical() {
	tally set web/k v
	refused 2 'wbe: .*does not exist at either point' tally diff 1h-ago wbe
	refused 2 'does not exist' tally --json diff 1h-ago wbe/
}

test_the_daemon_refuses_a_list_of_sockets() {
	refused 2 "client's list.* -s" env TALLY_SOCKET=a,b tallyd -c /dev/null -D other --check-config
	env TALLY_SOCKET=a,b tallyd -c /dev/null -D other -s sock --check-config
}

test_check_config_fails_if_its_output_is_lost() {
	refused 1 'cannot write' sh -c 'tallyd -c /dev/null -D other -s sock --check-config >/dev/full'
}

test_a_directory_is_not_a_log_file() {
	! TALLY_LOG_OUTPUT=$work tallyd -c /dev/null -D other -s sock --check-config 2>err ||
		fail "a directory was accepted"
	expect_err 'log.output.*directory'
}

test_a_key_prefix_without_a_slash_gives_a_warning() {
	refused 0 'also reaches .*"app2"' tally key create --prefix app wide
	expect_status 0 tally key create --prefix app/ narrow
	[ ! -s err ] || fail "a warning: $(cat err)"
}

test_a_tenant_narrows_api_keys() {
	create_tenants shop
	first=$(tally --json key create ci | jq -r .id)
	second=$(tally --json -t shop key create ci | jq -r .id)
	expect_equal "$(tally -t shop key list | awk 'NR > 1 { print $1 }')" "$second"
	expect_equal "$(tally --json -t shop key list | jq -r '.keys[].id')" "$second"
	refused 2 'only to the name' tally -t shop key revoke all
	refused 2 'only to the name' tally -t shop key revoke "$first"
	tally -t shop key revoke ci
	prints active key_state "$first"
	prints revoked key_state "$second"
}

test_clear_prints_the_command_that_undoes_it() {
	create_tenants shop
	tally -t shop set k v
	tally set other 1
	expect_status 0 tally clear shop --yes
	expect_match '^deleted 1 entries$'
	eval "$(sed -n 's/^to undo this: //p' out)"
	prints v tally -t shop get k
	tally --json clear shop --yes | jq -e '.deleted == 1'
}

test_limits_in_bytes_accept_suffixes() {
	tally limits bytes=1G cache=2M
	tally limits | grep '^bytes .* 1073741824$'
	refused 2 'NAME=NUMBER' tally limits entries=1K
}

run_tests "$@"
