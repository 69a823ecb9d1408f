#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# What one interface changes, the others show: the file commands of tally, and
# API keys, limits, settings and locks in the mount.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require jq flock getfattr setfattr

setup() {
	start_daemon "$work/node"
	start_mount m -o cache=none
	k=$mnt/keys
	tally set other one
}

ttl_is_near() { # SECONDS ARGUMENT...
	local left
	left=$(tally ttl "${@:2}")
	((left <= $1 && left > $1 - 300)) || fail "ttl ${*:2}: $left, not $1"
}

test_commands_for_contents_and_names() {
	tally mkdir d
	tally append d/log one
	printf ' two' | tally append d/log -
	prints 'one two' cat "$k/d/log"
	tally truncate d/log 3
	tally mv d/log d/moved
	prints moved ls "$k/d"
	prints one cat "$k/d/moved"
	tally set other 2
	expect_status 1 tally mv --noreplace other d/moved
	tally mv --exchange other d/moved
	prints 2one cat "$k/d/moved" "$k/other"
	tally symlink link d/moved
	prints d/moved readlink "$k/link"
	prints d/moved tally readlink link
	expect_status 1 tally readlink other
	expect_status 1 tally rmdir d
	tally delete d/moved
	tally rmdir d
	[ ! -e "$k/d" ] || fail "rmdir"
	tally mknod pipe fifo
	[ -p "$k/pipe" ] || fail "mknod"
}

test_commands_for_attributes() {
	on_socket tally chmod 5650 other # an API key creates no set-ID file
	[[ $(tally ls -l | grep other) == -rwSr-x--T* ]] || fail "special bits: $(tally ls -l)"
	tally chmod 640 other
	tally chown "$(id -u):$(id -g)" other
	prints "640 $(id -u)" stat -c '%a %u' "$k/other"
	expect_status 2 tally chmod u+x other
	expect_status 2 tally chown no-such-user other
	tally stat other | grep -Eq '^size +3$' || fail "stat: $(tally stat other)"
	tally xattr set other user.a b
	prints b getfattr --only-values -n user.a "$k/other"
	prints b tally xattr get other user.a
	prints user.a tally xattr get other
	tally xattr delete other user.a
	prints '' tally xattr get other
}

test_commands_take_a_namespace() {
	echo big | tally blob put a
	tally mv /blobs/a /blobs/b
	prints big cat "$mnt/blobs/b"
	expect_status 2 tally mv /nowhere/b c
}

test_control_files_take_the_names_of_the_cli() {
	echo '/cache/hits +2' >"$mnt/ctl/bump"
	echo '/keys/hits +3' >"$mnt/ctl/cache/bump"
	prints 2 tally get /cache/hits
	prints 3 tally get hits
	expect_errno EINVAL bash -c "echo 'cache/hits +1' >$mnt/ctl/bump"
	expect_status 1 tally get /keys/cache/hits
}

test_every_interface_accepts_durations_with_units() {
	prints never tally ttl other
	tally ttl other 30d
	ttl_is_near 2592000 other
	prints one cat "$k/other"
	tally ttl other never
	prints never tally ttl other
	expect_status 2 tally ttl other 0
	expect_status 1 tally ttl absent
	setfattr -n user.tally.ttl -v 2d "$k/other"
	ttl_is_near 172800 other
	http set -d '{"key":"t","value":"1","ttl":"12h"}' >"$work/out"
	ttl_is_near 43200 t
	request set -d '{"key":"t","value":"1","ttl":"12x"}'
	expect_match TALLY_EINVAL
	request set -d '{"key":"t","value":"1","ttl":"213503982334602d"}'
	expect_match TALLY_EINVAL
}

test_bump_changes_the_expiry_time_exactly_if_it_has_a_ttl() {
	tally set --ttl 12h t 1
	prints 2 tally bump --ttl 1h t
	ttl_is_near 3600 t
	echo 't 1' >"$mnt/ctl/bump"
	ttl_is_near 3600 t
	echo '{"then":[{"op":"bump","key":"t","value":1,"ttl":"2h"}]}' >"$mnt/ctl/txn"
	ttl_is_near 7200 t
}

test_words_ignore_a_final_newline_and_json_does_not() {
	long=$(printf '%05000d' 0)
	for value in short "$long"; do
		echo old >"$k/line"
		tally cas line old "$value"
		echo "$value" | cmp - "$k/line"
		echo "line $value new" >"$mnt/ctl/cas"
		echo new | cmp - "$k/line"
		echo 'line new' >"$mnt/ctl/cad"
		[ ! -e "$k/line" ] || fail "ctl/cad left the key"
		printf '%s\n\n' "$value" >"$k/line"
		expect_status 1 tally cad line "$value"
		echo "$value" >"$k/line"
		tally cad line "$value"
		echo "$value" >"$k/line"
		expect_status 1 tally cas --ignore-newline=false line "$value" new
		expect_err 'trailing newline, which the stored value has'
		expect_status 1 tally txn "{\"compare\":[{\"key\":\"line\",\"value\":\"$value\"}]}"
		expect_err 'trailing newline'
		! echo "{\"key\":\"line\",\"old_value\":\"$value\"}" >"$mnt/ctl/cad" 2>/dev/null ||
			fail "JSON was not compared exactly"
		grep -q 'trailing newline' "$mnt/ctl/last_error" || fail "$(cat "$mnt/ctl/last_error")"
		expect_status 1 tally cas line "${value}x" new
		expect_err 'has changed'
		tally set line "$value"
		expect_status 1 tally cas line "$value"$'\n' new
		expect_err 'which the expected value has'
		tally cas line "$value" new
		printf new | cmp - "$k/line"
	done
}

test_words_of_control_files_have_no_trailing_newline() {
	echo 'w 1' >"$mnt/ctl/setnx"
	echo 'w 1 2' >"$mnt/ctl/cas"
	prints 2 tally get w
	echo 'w 2' >"$mnt/ctl/cad"
	expect_status 1 tally get w
}

test_topics() {
	seq 2500 >"$mnt/events/many"
	echo '{"n":12345678901234567890}' >"$mnt/events/events"
	prints "$(seq 2500)" tally events many
	prints "$(seq 1200)" tally events --limit 1200 many
	prints '{"n":12345678901234567890}' tally events events
	prints 2 tally events many --limit 1 --from "$(tally --json events --limit 1 many | jq .sequence)"
	prints $'1 events\n2500 many' eval "tally topics | awk 'NR > 1 {print \$1, \$4}'"
	tally topic delete many
	prints events ls "$mnt/events"
}

test_locks_are_listed() {
	prints '' tally locks
	touch "$k/job" "$mnt/blobs/job"
	exec 8<"$k/job" 9<"$mnt/blobs/job"
	flock 8
	flock -s 9
	tally lock job -- true 8<&- 9<&- &
	waiter=$!
	wait_for eval 'tally locks | grep ^waiting'
	prints $'held exclusive job\nheld shared /blobs/job\nwaiting exclusive job' \
		eval "tally locks | awk 'NR > 1 {print \$1, \$2, \$NF}' | sort"
	wait_for jq -e '.locks | length == 3' "$mnt/locks.json"
	prints '' tally locks other
	create_tenants shop
	prints '' tally -t shop locks
	prints '[2,true]' eval "http 'locks?limit=2' | jq -c '[(.locks | length), .more]'"
	prints '[1,false]' eval "http 'locks?offset=2' | jq -c '[(.locks | length), .more]'"
	for pair in jo:3 x:0; do
		tally key create --prefix "${pair%:*}" limited >"$work/key"
		prints "${pair#*:}" eval "tally -k '$work/key' --json locks | jq '.locks | length'"
	done
	exec 8<&- 9<&-
	wait "$waiter"
}

test_api_keys_are_managed_through_control_files() {
	on_socket start_mount admin -o cache=none
	# The secret is returned once, and only to its requester.
	! echo lost >"$mnt/ctl/key/create" 2>/dev/null || fail "the secret would be lost"
	! tally key list | grep -q lost || fail "an API key was created"
	exec 3<>"$mnt/ctl/key/create"
	echo 'ci --role readonly --ttl 30d' >&3
	cat <&3 >"$work/created"
	exec 3>&-
	jq -r .key "$work/created" >"$work/key"
	id=$(jq -r .id "$work/created")
	! grep -qFf "$work/key" "$mnt/ctl/key/create" || fail "the secret is retained"
	prints one tally -k "$work/key" get other
	prints readonly cat "$mnt/auth/keys/$id/role"
	wait_for grep . "$mnt/auth/keys/$id/last_used"
	echo "$id" >"$mnt/ctl/key/disable"
	prints disabled cat "$mnt/auth/keys/$id/state"
	expect_status 1 tally -k "$work/key" get other
	echo "$id" >"$mnt/ctl/key/enable"
	prints one tally -k "$work/key" get other
	echo "$id" >"$mnt/ctl/key/revoke"
	expect_status 1 tally -k "$work/key" get other
}

test_limits_and_tenants() {
	on_socket start_mount admin -o cache=none
	create_tenants shop
	echo '{"tenant":"shop","limits":{"entries":1}}' >"$mnt/ctl/limits"
	tally -t shop set a 1
	expect_status 1 tally -t shop set b 1
	echo shop --yes >"$mnt/ctl/tenant/clear"
	prints '' tally -t shop ls
	echo mounted >"$mnt/ctl/tenant/create"
	prints 'default mounted shop' jq -r '[.tenants[].name] | join(" ")' "$mnt/auth/tenants.json"
	echo '{"tenant":"mounted","yes":true}' >"$mnt/ctl/tenant/delete"
	expect_status 1 on_socket tally -t mounted ls
}

test_settings() {
	on_socket start_mount admin -o cache=none
	echo 'rate_limiters.events 77' >"$mnt/ctl/config"
	tally rate-limit cache 55
	tally config >"$work/config"
	grep -q 'events.*"limit":77' "$work/config" || fail "ctl/config: $(cat "$work/config")"
	grep -q 'cache.*"limit":55' "$work/config" || fail "rate-limit: $(cat "$work/config")"
	tally log-level debug
	tally config | grep -Eiq '^log.level +debug' || fail "log-level"
}

test_metrics() {
	tally metrics | grep -q '^tally_http_requests_total' || fail "metrics"
	tally metrics json | jq -e 'length > 10' >"$work/out"
	tally metrics rates | grep -q '^values.60s' || fail "rates: $(tally metrics rates)"
	prints "$(head -n 1 "$mnt/metrics/history/5m.csv")" eval 'tally metrics history 5m | sed -n 1p'
	tally metrics ops values | grep -Eqx '[0-9]+' || fail "ops"
	expect_status 2 tally metrics rates 5m
}

test_backups() {
	on_socket start_mount admin -o cache=none
	backup=$(tally backup create)
	tally backup download latest "$work/backup"
	cmp "$work/backup" "$mnt/backups/$backup/data"
	prints 600 stat -c %a "$work/backup"
	echo "$backup" >"$mnt/ctl/drill"
	grep -q '"state":"done"' "$mnt/ctl/drill" || fail "drill: $(cat "$mnt/ctl/drill")"
	prints disabled jq -r .state "$mnt/cluster/archive.json"
}

run_tests "$@"
