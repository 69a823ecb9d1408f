#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tally dump, load, import and export.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

require jq script

golden=$(realpath "$top_srcdir/tests/data/dump-1.jsonl")

setup() {
	head -c 9000000 /dev/urandom >"$work/big"
	start_daemon "$work/node"
	create_tenants bad # nothing may be stored there
}

# dump_of TENANT: print its dump without revisions.
dump_of() {
	tally -t "$1" dump | sed 's/,"revision":[0-9]*}$/}/'
}

# as_user ROUTE [CURL OPTION...]: act as an ordinary user in the tenant golden.
as_user() {
	http_as 4242 "$@" -H 'X-Tally-Tenant: golden'
}

expect_empty() {
	[ "$(tally -t "$1" dump | wc -l)" -eq 2 ] || fail "tenant $1 is not empty"
}

# piped FILE COMMAND...: run the command with input that cannot be reread.
piped() {
	file=$1
	shift
	# shellcheck disable=SC2002
	cat "$file" | "$@"
}

# describe DIR: print the names and attributes of its contents.
describe() {
	(cd "$1" && find . -mindepth 1 -printf '%p %y %m %T@ %l\n' | LC_ALL=C sort)
}

same_tree() {
	diff -r --no-dereference "$1" "$2"
	[ "$(describe "$1")" = "$(describe "$2")" ] || fail "$1 and $2 have different attributes"
}

# make_tar FILE TYPE:NAME[:LINK]...: write members with tar's type flags.
make_tar() {
	python3 - "$@" <<'END'
import io, sys, tarfile
with tarfile.open(sys.argv[1], "w") as tar:
    for spec in sys.argv[2:]:
        flag, name, link = (spec + ":").split(":")[:3]
        info = tarfile.TarInfo(name)
        info.type, info.linkname, info.mode = flag.encode(), link, 0o6755
        info.size = 2000 if flag == "0" else 0
        tar.addfile(info, io.BytesIO(b"x" * info.size))
END
}

test_golden_dump_round_trips() {
	create_tenants golden
	for _ in 1 2; do # the second time, every entry exists
		# An API key would drop the set-ID bit.
		prints "stored 9 entries" on_socket tally -t golden load "$golden"
		dump_of golden >"$work/again"
		sed 's/,"revision":[0-9]*}$/}/' "$golden" | diff - "$work/again"
	done
	[ "$(tally -t golden blob get files/a)" = hello ] || fail "the blob differs"
	[ "$(tally -t golden dump app/t | jq -r '.key // empty')" = app/text ] ||
		fail "the prefix was ignored"
}

store_large_values() {
	create_tenants large
	head -c 1044480 /dev/zero | tr '\0' '\1' | tally -t large set escaped -
	tally -t large blob put big "$work/big"
}

test_large_values_and_expiry() {
	store_large_values
	create_tenants large2 expired
	tally -t large set --ttl 1h brief x
	tally -t large dump | tally -t large2 load
	tally -t large2 blob get big | cmp - "$work/big"
	[ "$(tally -t large2 get escaped | cksum)" = "$(tally -t large get escaped | cksum)" ] ||
		fail "the value differs"
	tally -t large2 dump brief | jq -es '.[1].expires_at_ms / 1000 - now | . > 3000 and . < 3700'
	echo '{"key":"old","value":"","expires_at_ms":1}' >"$work/in"
	prints "stored 0 entries, skipped 1 that had expired" tally -t expired load "$work/in"
	expect_empty expired
}

# The dump is much larger than the buffers, so it stalls while data changes.
test_dump_is_one_revision() {
	store_large_values
	tally -t large blob put z "$work/big"
	tally -t large dump >"$work/before"
	tally -t large dump | {
		IFS= read -r header
		tally -t large blob rm z >/dev/null
		echo new | tally -t large blob put zz >/dev/null
		echo "$header"
		cat
	} >"$work/during"
	cmp "$work/before" "$work/during"
}

test_bad_dump_stores_nothing() {
	while IFS='|' read -r line message; do
		printf '{"key":"good","value":"1"}\n%s\n' "$line" >"$work/in"
		refused 1 "$message" tally -t bad load "$work/in"
		expect_err 'nothing was stored'
	done <<'END'
{"key":"../x","value":""}|line 2: a key must be a relative path
{"key":"/x","value":""}|line 2: a key must be a relative path
{"key":"x"}|"value" is missing
{"key":"x","value":"","vlaue":""}|unknown member "vlaue"
{"key":"x","value":"a","value_base64":"Yg=="}|more than once
{"key":"x","value_base64":"?"}|not valid base64
{"key":"x","value":"","space":"auth"}|must be keys, cache or blobs
{"key":"x","value":"","xattrs":[{"name":"atime","value":""}]}|must start with
{"key":"x","space":"blobs","size":3}|lacks its last 3 bytes
{"type":"data","value":"x"}|does not match
{"type":"header","version":2}|format 2 is not supported
{"type":"error","value":"why"}|incomplete: why
{"key":"x","value":|truncated
END
	sed '$d' "$golden" >"$work/in"
	refused 1 'no end record' tally -t bad load "$work/in"
	sed 3d "$golden" >"$work/in"
	refused 1 'should have 9 entries but has 8' tally -t bad load "$work/in"
	expect_status 1 tally -t bad load /dev/null
	expect_empty bad
}

test_refusal_names_what_was_stored() {
	create_tenants partial
	seq -f '{"key":"k%03g","value":"v"}' 200 >"$work/in"
	tally -t partial set k100/child x
	refused 1 'k100: a directory of that name exists' piped "$work/in" tally -t partial load
	expect_err 'stored the first 99 entries, up to "k099"; the rest were not'
	[ "$(tally -t partial ls -r | wc -l)" -eq 100 ] || fail "the report is wrong"
	expect_status 1 tally --json -t partial load "$work/in"
	jq -e '.stored == 99' "$work/out"
}

test_rights_are_enforced() {
	create_tenants golden
	tally -t golden load "$golden"
	tally -t golden --json key create --prefix app/ --role readwrite scoped |
		jq -er '.key // .secret' >"$work/key"
	expect_status 1 tally -k "$work/key" dump
	expect_status 0 tally -k "$work/key" dump app/
	echo '{"key":"other","value":""}' >"$work/in"
	refused 1 'outside this API key' tally -k "$work/key" load "$work/in"
	as_user load --data-binary '{"key":"empty/su","value":"","mode":"4755","uid":0}' |
		jq -e .ignored_owners
	tally -t golden dump empty/su | jq -es '.[1] | .mode == "0755" and .uid == 4242'
	for line in '{"key":"app/text","value":""}' '{"type":"dir","key":"app","mode":"0777"}' \
		'{"type":"symlink","key":"app/link","target":"x"}' '{"type":"char","key":"empty/dev"}'; do
		as_user load --data-binary "$line" | jq -e '.code | test("EACCES|EPERM")'
	done
	as_user dump >"$work/out"
	jq -es 'last.type == "error" and all(.key != "app/binary")' "$work/out"
	# A blob cannot refer to chunks that were never uploaded.
	printf '{"space":"blobs","key":"x","size":1,"chunks":"%032d"}' 0 |
		http 'load?space=blobs' -H 'X-Tally-Tenant: bad' --data-binary @- | jq -e .error
	expect_empty bad
}

test_trees_round_trip() {
	create_tenants tree tree2
	tree=$work/tree
	mkdir -p "$tree/d/empty" "$tree/many"
	for i in $(seq 150); do echo "$i" >"$tree/many/$i"; done
	head -c 70000 "$work/big" >"$tree/d/$(printf 'not \377 UTF-8')"
	: >"$tree/d/$(printf 'e\314\201\nnewline')"
	ln -s /etc "$tree/link"
	chmod 0700 "$tree/d"
	touch -d '2001-02-03 04:05:06.789' "$tree/d" "$tree/many/1"
	prints "stored 157 entries" tally -t tree import "$tree" a/b
	tally -t tree export "$work/copy" a/b/
	same_tree "$tree" "$work/copy"
	refused 1 'not empty' tally -t tree export "$work/copy" a/b
	expect_status 1 tally -t tree export "$work/none.tar" missing
	[ -z "$(find "$work" -name 'none.tar*')" ] || fail "a failed export left a file"

	cp "$work/big" "$tree/big"
	refused 1 'import it below /blobs' tally -t bad import "$tree"
	expect_empty bad
	tar -C "$tree" --format=posix -cz . | tally -t tree blob import -
	tally -t tree blob export "$work/tree.tar.gz"
	mkdir "$work/untarred"
	tar -C "$work/untarred" -xpf "$work/tree.tar.gz"
	same_tree "$tree" "$work/untarred"
	tally -t tree export - a/b | tally -t tree2 import - a/b
	[ "$(dump_of tree2 | grep '"key')" = "$(dump_of tree | grep '"space":"keys"')" ] ||
		fail "export and import changed the entries"
}

# top_of TENANT [ROUTE]: print the mode and owner of the directory "top".
top_of() {
	tally -t "$1" --json stat "${2-top}" | jq -r '"\(.mode) \(.uid)"'
}

test_top_directory_is_preserved() {
	create_tenants top top2 top3 top4 top5
	private=$work/private
	mkdir -m 750 "$private" "$work/existing"
	chmod 777 "$work/existing"
	echo secret >"$private/key"
	[ "$(id -u)" -ne 0 ] || chown 4242 "$private"
	owner=$(stat -c %u "$private")
	tally -t top import "$private" top
	tally -t top dump top/ | tally -t top2 load
	tally -t top export - top | tally -t top3 import - top
	for tenant in top top2 top3; do
		[ "$(top_of $tenant)" = "0750 $owner" ] || fail "$tenant has $(top_of $tenant)"
	done
	for copy in new existing; do
		tally -t top export "$work/$copy" top
		[ "$(stat -c '%a %u' "$work/$copy")" = "750 $owner" ] || fail "$copy is exposed"
	done

	# The top of a namespace is not closed to the users of other entries.
	refused 1 'has other entries, and would expose' tally -t top import "$private"
	tally -t top4 import "$private"
	tally -t top4 dump | tally -t top5 load
	[ "$(top_of top5 /)" = "0750 $owner" ] || fail "the namespace is exposed"

	# A key can create the directory of its prefix, but not change it.
	(umask 077 && tally -t top key create --prefix own/ own >"$work/own.key")
	tally -k "$work/own.key" import "$private" own
	tally -k "$work/own.key" import "$private" own
	top_of top own | grep '^0750 '
	tally -t top chmod 755 own
	echo more >"$private/more"
	expect_status 1 tally -k "$work/own.key" import "$private" own
	expect_status 1 tally -t top get own/more
}

test_hostile_archives() {
	create_tenants links
	while IFS='|' read -r member message; do
		make_tar "$work/evil.tar" 0:good "$member"
		refused 1 "$message" tally -t bad import "$work/evil.tar" jail
		expect_err 'nothing was stored'
	done <<'END'
0:../escape|relative path
0:a/../../escape|relative path
0:/etc/passwd|absolute name
1:hard:/etc/passwd|hard links
3:device|device nodes
0:.|not valid for a file
END
	make_tar "$work/whole.tar" 0:good 0:cut
	head -c 4000 "$work/whole.tar" >"$work/evil.tar"
	expect_status 1 tally -t bad import "$work/evil.tar"
	expect_status 1 piped "$work/evil.tar" tally -t bad import -
	expect_status 1 tally -t bad import "$work/big"
	expect_status 2 tally -t bad import "$work/whole.tar" ../up
	expect_empty bad

	tally -t links set outside/secret intact
	for member in 0:link/secret 0:link; do
		make_tar "$work/evil.tar" 0:setid 2:link:../outside "$member"
		expect_status 1 tally -t links import "$work/evil.tar" jail
		expect_err 'stored the first 2 entries, up to "jail/link"'
	done
	[ "$(tally -t links get outside/secret)" = intact ] || fail "a link was followed"
	tally -t links dump jail/setid | jq -es '.[1].mode == "0755"'
}

test_the_padding_of_a_piped_archive_is_consumed() {
	create_tenants padded
	echo x >small
	{ tar -b 2048 -cf - small && touch completed; } | tally -t padded import -
	[ -e completed ] || fail "tar could not write the whole archive"
}

test_progress_on_a_terminal() {
	create_tenants progress
	mkdir tree
	seq 150 | split -l 1 - tree/
	script -qec "tally -t progress import tree" /dev/null </dev/null >"$work/out"
	expect_match 'import: [0-9]* entries'
}

etcd_get() {
	etcdctl get --prefix -w json "$@" >"$work/etcd.json"
}

test_etcd_output() {
	require etcd etcdctl
	create_tenants etcd
	# shellcheck disable=SC2046 # two ports
	set -- $(free_ports 2)
	export ETCDCTL_API=3 ETCDCTL_ENDPOINTS="http://127.0.0.1:$1"
	etcd --data-dir "$work/etcd" --listen-peer-urls "http://127.0.0.1:$2" \
		--listen-client-urls "$ETCDCTL_ENDPOINTS" \
		--advertise-client-urls "$ETCDCTL_ENDPOINTS" >"$work/etcd.log" 2>&1 &
	track $!
	wait_for etcdctl put /registry/a 'one "two"'
	head -c 5000 "$work/big" >"$work/binary"
	etcdctl put plain <"$work/binary"
	etcdctl put /empty ''
	etcdctl put --lease "$(etcdctl lease grant 600 | cut -d ' ' -f 2)" leased x
	etcd_get ''
	prints "stored 4 entries" piped "$work/etcd.json" tally -t etcd load
	expect_err 'with a lease \(1\)'
	[ "$(tally -t etcd get registry/a)" = 'one "two"' ] || fail "the value differs"
	tally -t etcd get plain | cmp - "$work/binary"
	tally -t etcd get empty | cmp - /dev/null
	jq . "$work/etcd.json" | tally -t etcd load
	etcd_get nothing
	expect_status 0 tally -t bad load "$work/etcd.json"
	etcd_get '' --limit 1
	refused 1 'without --limit' tally -t bad load "$work/etcd.json"
	etcdctl put /plain other
	etcd_get ''
	refused 1 '"/plain" and "plain" map to the same key' tally -t bad load "$work/etcd.json"
	expect_empty bad
}

# The sample is the output of `consul kv export` in Consul 1.7.3.
test_consul_output() {
	sample=$top_srcdir/tests/data/consul-export.json
	create_tenants consul
	prints "stored 10 entries" tally -t consul load "$sample"
	sed 's/"value": ""/"value": null/; s|"key": "|&/|' "$sample" >"$work/in"
	prints "stored 10 entries" piped "$work/in" tally -t consul load
	tally -t consul dump >"$work/dump"
	jq -c '.[] | select(.key | endswith("/") | not) | [.key, .value]' "$sample" | sort >"$work/want"
	jq -c 'select(.type == "file") | [.key, .value_base64 // (.value | @base64)]' "$work/dump" |
		sort | diff "$work/want" -
	prints "$(printf '%s user.consul.flags=%s\n' 'file flagged' 18446744073709551615 'dir hollow' 42)" \
		jq -r '"\(.type) \(.key) \(.xattrs[]? | .name + "=" + .value)"' "$work/dump"

	head -c 524288 "$work/big" >"$work/most"
	echo "[{\"key\":\"most\",\"flags\":0,\"value\":\"$(base64 -w 0 "$work/most")\"}]" |
		tally -t consul load
	tally -t consul get most | cmp - "$work/most"

	(umask 077 && tally -t consul key create --prefix app/ app >"$work/app.key")
	echo '[{"key":"app/","flags":1,"value":""}]' >"$work/in"
	expect_status 0 tally --json -k "$work/app.key" load "$work/in"
	expect_err 'attributes of the top directory were not stored'

	echo '[]' >"$work/in"
	prints "stored 0 entries" tally -t bad load "$work/in"
	while IFS='|' read -r key flags value message; do
		printf '%s{"key":"%s","flags":%s,"value":%s}\n' '[' a 0 null , a.b 0 null \
			, "$key" "$flags" "$value" >"$work/in"
		echo ']' >>"$work/in"
		refused 1 "$message" tally -t bad load "$work/in"
	done <<'END'
a/b|0|""|line 3: Consul key "a/b": .*rename or remove "a"
a/|0|""|cannot also be a directory
a.b|0|""|occurs twice
/a|0|""|map to the same key
b/|0|"eA=="|cannot have a value
b//c|0|""|relative path
../b|0|""|relative path
|0|""|relative path
b\u0000|0|""|not a valid path
b|-1|""|not an unsigned integer
b|0|"?"|not valid base64
b|0|1|not valid base64
b|0|"","other":1|must be the output of
END
	for lines in 1 3 6 51; do
		head -n $lines "$sample" >"$work/in"
		refused 1 truncated tally -t bad load "$work/in"
	done
	expect_empty bad
}

test_load_and_import_never_recommend_each_other() {
	mkdir inputs
	n=0
	for text in '' ' ' '\0' text '[section]' '[1]' '{"a":1}' '\0357\0273\0277[]' \
		'[{"key":"a","value":"text"}]'; do
		n=$((n + 1))
		printf %b "$text" >inputs/$n
	done
	gzip <"$golden" >inputs/compressed
	head -c 5000 "$work/big" >inputs/random
	tar -cf inputs.tar inputs
	head -c 300 inputs.tar >inputs/cut
	for input in inputs/*; do
		for operand in "$input" -; do
			expect_status 1 piped "$input" tally -t bad load "$operand"
			grep -q 'tally import' "$work/err" || continue
			expect_status 1 piped "$input" tally -t bad import "$operand"
			! grep 'tally load' "$work/err" || fail "the advice for $input is circular"
		done
	done
	for input in "$golden" "$top_srcdir/tests/data/consul-export.json"; do
		refused 1 'use .tally load' piped "$input" tally -t bad import -
	done
	for input in inputs inputs.tar; do
		refused 1 'use .tally import' tally -t bad load $input
	done
	expect_empty bad
}

test_rate_limits_are_waited_for() {
	create_tenants slow
	(umask 077 && tally -t slow key create importer >"$work/slow.key")
	tally -t slow limits rate=2
	seq 500 | sed 's/.*/{"key":"k&","value":"v"}/' >"$work/slow.jsonl"
	prints 'stored 500 entries' tally -k "$work/slow.key" load "$work/slow.jsonl"
	mkdir "$work/slow"
	cp "$work/big" "$work/slow/big"
	expect_status 0 tally -k "$work/slow.key" blob import "$work/slow"
	wait_for tally -k "$work/slow.key" blob put again "$work/big"
	tally -t slow limits rate=0
	for blob in big again; do
		tally -t slow blob get $blob | cmp - "$work/big"
	done
}

test_interrupted_dump_fails() {
	store_large_values
	{
		tally -t large dump 2>"$work/err" || echo "$?" >"$work/status"
	} | {
		read -r _
		kill -KILL "$daemon_pid"
		cat >/dev/null
	}
	[ "$(cat "$work/status")" -eq 3 ] || fail "the dump did not fail"
	expect_err 'output is incomplete'
}

run_tests "$@"
