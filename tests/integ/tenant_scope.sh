#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The API keys of a tenant reach neither other tenants nor the cluster, and
# cannot produce privileged files.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # each client has its own listener or API key
require jq b2sum script

port=$(free_ports 1)

# expect STATUS KEY ROUTE [CURL_ARGUMENT...]: a request over TCP.
expect() {
	want=$1 key=$2 route=$3
	shift 3
	case $route in /*) ;; *) route=/db/api/v1/$route ;; esac
	with_key "$key" expect_http "$want" "http://127.0.0.1:$port$route" "$@"
}

setup() {
	start_daemon "$work/node" --listen-private "127.0.0.1:$port"
	create_tenants bank shop
	tally -t bank set pin 4711
	tally -t shop set a 1
	bank=$(tally -t bank key create teller)
	shop=$(tally -t shop key create --role admin boss)
	root=$(tally key create --role admin root)
	monitor=$(tally key create --role readonly monitor)
	app=$(tally key create --prefix app/ app)
}

is_uploading() {
	tally metrics | grep -q '^tally_tenant_held{tenant="late",resource="uploads"} 1$'
}

test_a_quota_applies_to_an_upload_that_began_before_it() {
	create_tenants late
	late=$(tally -t late key create uploader)
	{
		wait_for is_uploading >&2
		tally -t late limits bytes=65536 >&2
		head -c 12M /dev/urandom
	} | curl -s -m 60 -o "$work/out" -H "Authorization: Bearer $late" -T - \
		"http://127.0.0.1:$port/db/api/v1/blob/set?key=big" || :
	tally -t late limits | grep -q 65536 || fail "the quota was not set during the upload"
	[ -z "$(find "$work/node/data/blobs" -type f -size +1M)" ] || fail "chunks beyond the quota were stored"
}

watch_mall() {
	tally -u "http://127.0.0.1:$port" -k "$work/watcher" watch --from 0 --limit 20
}

test_a_watch_skips_only_the_revisions_of_other_tenants() {
	create_tenants mall
	(umask 077 && tally -t mall key create watcher >"$work/watcher")
	watch_mall >"$work/live" &
	watcher=$!
	track "$watcher"
	for i in $(seq 20); do
		tally set noise "$i"
		tally -t mall set "k$i" v
		tally set noise "$i"
	done
	reap "$watcher"
	[ "$(sed 's/.* k//' "$work/live")" = "$(seq 20)" ] || fail "the watch saw: $(cat "$work/live")"
	watch_mall | diff "$work/live" -
}

test_an_administrator_manages_only_the_keys_of_its_tenant() {
	expect 403 "$shop" admin/api/create -d '{"key_name":"x","tenant":"bank"}'
	expect 403 "$shop" admin/api/create -d '{"key_name":"x","tenant":"default","role":"admin"}'
	expect 200 "$shop" admin/api/create -d '{"key_name":"clerk"}'
	clerk=$(jq -r .key "$work/out")
	expect 200 "$clerk" 'get?key=a'
	expect 200 "$shop" admin/api/list
	expect_json '[.keys[].key_name] | sort == ["boss", "clerk"]'
	expect 200 "$shop" admin/insight/entities -X POST
	expect_json '[.entities[].tenant] == ["shop", "shop"]'
	for route in admin/insight/entity admin/limits/get admin/api/delete; do
		expect 404 "$shop" $route -d "{\"api_key\":\"$bank\"}"
	done
	expect 403 "$shop" admin/api/delete -d '{"key":"all"}'
	expect 200 "$shop" admin/api/delete -d "{\"key\":\"$clerk\"}"
	expect 401 "$clerk" 'get?key=a'
}

test_it_neither_raises_its_limits_nor_touches_another_tenant() {
	expect 403 "$shop" admin/limits/set -d '{"limits":{"entries":0}}'
	expect 403 "$shop" admin/limits/get -d '{"tenant":"bank"}'
	expect 403 "$shop" admin/tenant/clear -d '{"tenant":"bank"}'
	expect 200 "$shop" admin/limits/get -d '{}'
	expect_json '.usage.entries == 1'
	expect 200 "$bank" 'get?key=pin'
	expect 200 "$root" admin/limits/get -d '{"tenant":"bank"}'
}

test_the_configuration_and_figures_of_the_cluster_are_hidden() {
	for confined in "$shop" "$bank" "$app"; do
		for route in config /metrics /stats /cluster leader backups; do
			expect 403 "$confined" $route
		done
	done
	expect 200 "$shop" /status
	expect_json '.ready and .space.entries.used == 1 and .max_value_size > 0 and .members == null'
	expect 200 "$root" /metrics
	grep -q '^tally_tenant_usage{tenant="bank",resource="entries"} 1$' "$work/out" || fail "no metric"
	expect 200 "$monitor" /metrics
	! grep -q bank "$work/out" || fail "a key that is not the administrator's sees tenants"
	expect 403 "$monitor" config
	expect 200 "$root" config
}

test_set_id_files_and_devices_are_refused() {
	for confined in "$shop" "$app"; do
		expect 200 "$confined" 'fs/write?path=app/own&perm=6755&uid=65534&gid=65534' -d x
		expect 403 "$confined" 'fs/write?path=app/f&perm=4755' -d x
		expect 403 "$confined" 'fs/write?path=app/f&perm=4755' -d x -H 'X-Tally-Owner: 7:7'
		expect 403 "$confined" 'fs/write?path=app/f&perm=4755&uid=0' -d x
		expect 403 "$confined" 'fs/write?path=app/f&perm=2755&gid=0' -d x
		expect 403 "$confined" 'fs/write?path=app/f&perm=4755' -d x -H 'X-Tally-Caller: 7:7'
		expect 403 "$confined" 'fs/mknod?path=app/f&type=block&rdev=2048' -X POST
	done
	expect 403 "$shop" 'blob/set?key=b&perm=4755&uid=0' -d x
	expect 200 "$shop" 'fs/setattr?path=app/own&uid=0' -X POST
	expect_json '.uid == 0 and .mode == "0755"'
	expect 403 "$shop" 'fs/setattr?path=app/own&perm=4755' -X POST
	expect 200 "$root" 'fs/write?path=app/tool&perm=6755&uid=0&gid=0' -d x
	expect 200 "$app" 'fs/write?path=app/tool' -d y
	expect_json '.uid == 0 and .mode == "0755"'
	expect 403 "$app" 'fs/setattr?path=app/tool&perm=4755' -X POST
	# A proxy that runs as root does not lend its privileges to the keys it relays.
	expect 403 "$app" 'fs/setattr?path=app/tool&perm=4755' -X POST --unix-socket "$TALLY_SOCKET"
}

# probe KEY HASH STATUS: print the responses to every use of a chunk by its hash.
probe() {
	python3 -c 'import sys; sys.stdout.buffer.write(bytes.fromhex(sys.argv[1]))' "$2" >"$work/hash"
	expect "$3" "$1" "blob/chunk?hash=$2"
	cat "$work/out"
	expect "$3" "$1" "blob/patch?hash=$2&size=9" --data-binary ""
	cat "$work/out"
	for target in retain 'commit?size=8&key=copy'; do
		expect "$3" "$1" "blob/$target" --data-binary "@$work/hash"
		cat "$work/out"
	done
	expect "$3" "$1" 'load?space=blobs' -d \
		"{\"type\":\"file\",\"space\":\"blobs\",\"key\":\"l\",\"size\":8,\"chunks_base64\":\"$(base64 <"$work/hash")\"}"
	cat "$work/out"
}

test_a_chunk_of_another_tenant_seems_not_to_exist() {
	printf 'the plan' >"$work/plan"
	expect 200 "$bank" 'blob/set?key=plan' -T "$work/plan"
	hash=$(b2sum -l 256 <"$work/plan" | cut -c -64)
	unknown=$(echo | b2sum -l 256 | cut -c -64)
	probe "$shop" "$hash" 404 >"$work/foreign"
	probe "$shop" "$unknown" 404 >"$work/unknown"
	cmp "$work/foreign" "$work/unknown" || fail "the chunk can be probed: $(cat "$work/foreign")"
	probe "$bank" "$hash" 200 | grep -q 'the plan' || fail "a tenant cannot read its own chunk"
	backup=$(tally backup new)
	stop_daemon

	# A restore rebuilds each tenant's index of chunks.
	mkdir "$work/copy"
	tally restore -D "$work/copy/data" --from "$work/node/data/backups/$backup" >/dev/null
	start_daemon "$work/copy" --listen-private "127.0.0.1:$port"
	expect 200 "$bank" "blob/chunk?hash=$hash"
	expect 404 "$shop" "blob/chunk?hash=$hash"
	stop_daemon
}

# JSON has no raw control characters either, not even those of the C1 set.
audit_has_name() { tally --json logs audit | grep -F 'a\u001b[2J\u009b'; }

test_control_characters_do_not_reach_a_terminal() {
	expect 200 "$shop" admin/api/create -d '{"key_name":"a\u001b[2J\u009b\nb"}'
	expect 200 "$shop" set -d '{"key":"a\u001b[2J\u009b\nb","value":"1"}'
	name='a%1b%5b2J%c2%9b'
	expect 200 "$shop" "fs/xattr?path=a&name=user.$name" -d 1
	expect 200 "$shop" "events?topic=$name" -d '{"data":1}'
	expect 200 "$shop" "lock/acquire?key=$name&name=$name&ttl=300" -X POST
	expect 200 "$shop" "fs/symlink?path=link&target=$name" -X POST
	for command in 'key list' '-t shop locks' '-t shop topics' '-t shop xattr get a' \
		 '-t shop ls' '-t shop ls -r' "get \"\$(printf 'a\\033[2J')\""; do
		script -qc "tally $command" /dev/null >"$work/terminal" </dev/null || :
		grep -qF 'a\x1b[2J' "$work/terminal" || fail "tally $command: $(cat -v "$work/terminal")"
		if LC_ALL=C grep -q "$(printf '[\033\233]')" "$work/terminal"; then
			fail "tally $command: $(cat -v "$work/terminal")"
		fi
	done
	wait_for audit_has_name
	for command in 'logs audit' '-t shop dump' '-t shop --json ls' '--json key list'; do
		# shellcheck disable=SC2086
		tally $command >"$work/json"
		if LC_ALL=C grep -q "$(printf '[\033\233]')" "$work/json"; then
			fail "tally $command: $(cat -v "$work/json")"
		fi
	done
}

test_an_administrator_clears_its_own_tenant() {
	expect 200 "$shop" admin/tenant/clear -d '{"tenant":"shop"}'
	expect 404 "$shop" 'get?key=a'
	stop_daemon
}

run_tests "$@"
