#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tally apply.
# shellcheck disable=SC2016 # the shell of a check expands $TALLY_STAGED
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

require jq
src=$work/src

setup() {
	umask 022
	export TMPDIR="$work/tmp"
	mkdir "$TMPDIR" "$src"
	echo one >"$src/main"
	TALLY_MAX_VALUE_SIZE=65536 start_daemon "$work/node"
}

# Count the revisions of keys and blobs after $before. API keys take others.
count_revisions() {
	tally --json history --all --after "$before" | jq -s '[.[].versions[].revision] | unique | length'
}

# listing DIR: describe a tree.
listing() {
	(cd "$1" && find . -name .git -prune -o -printf '%p %y %m %l\n' \
		-type f -exec cksum {} + | sort)
}

# is_stored [blob] PREFIX: require that the prefix equals $src.
is_stored() {
	rm -rf "$work/copy"
	if [ "$1" = blob ]; then
		tally blob export "$work/copy" "$2"
	else
		tally export "$work/copy" "$1"
	fi
	[ "$(listing "$work/copy")" = "$(listing "$src")" ] ||
		fail "the prefix differs: $(diff -r "$src" "$work/copy")"
	[ -z "$(find "$work/copy" -name .git)" ] || fail ".git was stored"
}

# applies COMMAND...: require that it takes exactly one revision.
applies() {
	before=$(revision)
	expect_status 0 "$@" --yes
	[ "$(count_revisions)" -eq 1 ] || fail "$* did not take one revision"
}

# refuses PATTERN COMMAND...: require that it fails without a change.
refuses() {
	pattern=$1
	shift
	before=$(revision)
	refused 1 "$pattern" "$@" --yes
	[ "$(count_revisions)" -eq 0 ] || fail "$* has changed something"
}

as_user() {
	setpriv --reuid 4242 --regid 4242 --groups 4343 "$work/tally" "$@"
}

test_preview_apply_and_undo() {
	mkdir -p "$src/.git" "$src/conf.d/empty" "$src/was-dir"
	echo x | tee "$src/.git/HEAD" "$src/conf.d/.git" "$src/was-dir/f" "$src/was-file" >"$src/gone"
	ln -s main "$src/link"
	tally set web/nginx2 neighbour
	expect_status 2 tally apply "$src" web/nginx
	grep -qx '+++ b/web/nginx/main' "$work/out"
	expect_status 1 tally stat web/nginx
	applies tally apply "$src" web/nginx --check 'grep -q one "$TALLY_STAGED/link"'
	is_stored web/nginx
	prints "no changes: the prefix equals the directory" tally apply "$src" web/nginx/

	cp -a "$src" "$work/first"
	rm -r "$src/gone" "$src/was-dir" "$src/was-file"
	mkdir "$src/was-file"
	echo two | tee "$src/main" "$src/was-dir" >"$src/was-file/f"
	chmod 700 "$src/conf.d"
	tally apply "$src" web/nginx --dry-run --json |
		jq -e '[.added, .changed, .removed] == [1, 4, 2]'
	applies tally apply "$src" web/nginx
	grep -qx -- -one "$work/out"
	grep -qx 'new mode 0700' "$work/out"
	is_stored web/nginx
	undo
	rm -r "$src"
	mv "$work/first" "$src"
	is_stored web/nginx
	[ "$(tally get web/nginx2)" = neighbour ] || fail "a neighbour has changed"
}

# This is the layout of certbot.
test_links_that_leave_the_tree() {
	mkdir -p "$work/archive/sub" "$src/d"
	(umask 077 && echo secret >"$work/archive/key2")
	ln -s ../key2 "$work/archive/sub/key"
	ln -s ../main "$src/d/inside"
	ln -s /etc/hosts "$src/absolute"
	applies tally apply "$src" r
	ln -s .. "$src/d/up"
	for target in ../archive/key2 d/../../src/main d/up/../archive; do
		ln -sfn "$target" "$src/key"
		refuses 'key: this link leads out .* --links follow' tally apply "$src" r
	done
	expect_status 2 tally apply "$src" r --links copy
	applies tally apply "$src" r --links keep
	is_stored r

	ln -sfn ../archive/key2 "$src/key"
	ln -s ../archive/sub "$src/sub"
	applies tally apply "$src" r --links follow --check 'grep secret "$TALLY_STAGED/key"'
	prints "no changes: the prefix equals the directory" tally apply "$src" r --links follow
	for name in key sub/key; do
		prints secret tally get r/$name
		tally --json stat r/$name | jq -e '.mode == "0600"'
	done
	prints ../main tally readlink r/d/inside
	ln -s ../../src "$work/archive/sub/back"
	refuses 'in a circle' tally apply "$src" r --links follow
	ln -sfn ../missing "$src/key"
	rm "$src/sub"
	refuses 'key: No such file' tally apply "$src" r --links follow
}

test_owners_are_not_copied() {
	require_root
	chown 4242:4343 "$src/main"
	applies tally apply "$src" r
	tally --json stat r/main | jq -e '.uid == 0 and .gid == 0'
	tally chown 7:8 r/main
	echo two >"$src/main"
	applies tally apply "$src" r
	tally --json stat r/main | jq -e '.uid == 7 and .gid == 8'
}

test_refusals_store_nothing() {
	refuses 'the check exited with status 3' tally apply "$src" r --check 'exit 3'
	refuses 'check has changed' tally apply "$src" r --check 'echo >"$TALLY_STAGED/main"'
	ln -s missing "$src/link"
	refuses 'link: the check has changed' tally apply "$src" r --check 'ln -sf main "$TALLY_STAGED/link"'
	refuses 'link: the check has changed' tally apply "$src" r --check 'rm "$TALLY_STAGED/link"'
	head -c 70000 /dev/zero >"$src/z"
	refuses 'r/z: .*max_value_size' tally apply "$src" r
	rm "$src/z"
	mkfifo "$src/fifo"
	refuses 'fifo: only files' tally apply "$src" r
	rm "$src/fifo"
	tally set file 1
	refuses 'not a directory' tally apply "$src" file
	refuses 'in its way' tally apply "$src" file/below
	expect_status 2 tally apply "$src" '' --yes
	[ -z "$(ls "$TMPDIR")" ] || fail "a copy remains"

	tally apply "$src" r --yes
	mkdir -p "$work/empty/sub"
	refuses 'allow-empty' tally apply "$work/empty" r
	applies tally apply "$work/empty" r --allow-empty
}

test_concurrent_changes() {
	for change in 'set c/new 1' 'rm c/old' 'chmod 600 c/old' 'mv c/old elsewhere'; do
		tally set c/old 1
		digest=$(tally apply "$src" c --dry-run --json | jq -r .digest)
		refused 1 'the prefix has changed' tally apply "$src" c --yes --check "tally $change"
		refuses 'has changed since the preview' tally apply "$src" c --expect "$digest"
		expect_status 1 tally stat c/main
	done
	digest=$(tally apply "$src" c --dry-run --json | jq -r .digest)
	tally apply "$src" c --yes --expect "$digest" \
		--check "tally set c2 1 && echo edited >'$src/main'"
	[ "$(tally get c/main)" = one ] || fail "unchecked bytes were stored"
}

test_links_and_expiry() {
	echo old >"$src/temporary"
	tally set outside old
	tally link outside h/main
	tally set --ttl 1h h/temporary - <"$src/temporary"
	applies tally apply "$src" h
	[ "$(tally get outside)" = old ] || fail "a file outside the prefix has changed"
	tally dump h/ | jq -es 'all(has("expires_at_ms") | not)'
}

test_large_trees() {
	create_tenants small
	mkdir "$src/many"
	head -c 1500000 /dev/urandom | split -b 1000 -a 3 - "$src/many/"
	tally -t small limits bytes=1000000
	refused 1 'quota exceeded' tally -t small apply "$src" large --yes --name-status
	expect_status 1 tally -t small stat large
	applies tally apply "$src" large --name-status
	is_stored large

	rm "$src"/many/??[d-z] # more blobs remain than fit in one request
	head -c 5000000 /dev/urandom >"$src/big"
	: >"$src/empty"
	applies tally blob apply "$src" large
	is_stored blob large
	rm -r "$src/many"
	echo more >>"$src/big"
	applies tally apply "$src" /blobs/large
	is_stored blob large
	undo
	[ "$(tally blob get large/big | wc -c)" -eq 5000000 ] || fail "the blob was not reverted"
}

test_api_keys() {
	tally key create --prefix own/ own >"$work/own.key"
	tally key create --role readonly reader >"$work/reader.key"
	applies tally -k "$work/own.key" apply "$src" own
	undo
	tally set own/main 1
	chmod 775 "$src"
	applies tally -k "$work/own.key" apply "$src" own
	undo
	[ "$(tally get own/main)" = 1 ] || fail "the apply was not undone"
	applies tally -k "$work/own.key" apply "$src" own
	expect_status 0 tally -k "$work/own.key" apply "$src" own
	refuses 'outside this API key' tally -k "$work/own.key" apply "$src" own2
	chmod 700 "$src"
	refuses 'would expose' tally -k "$work/own.key" apply "$src" own
	expect_status 0 tally -k "$work/reader.key" apply "$src" other --dry-run
	refuses 'role|read' tally -k "$work/reader.key" apply "$src" other
}

test_ordinary_users() {
	require_root
	cp "$(on_socket command -v tally)" "$work/tally"
	chmod 755 "$work" "$work/node"
	chmod 666 "$TALLY_SOCKET"
	applies as_user apply "$src" home/app
	tally --json stat home | jq -e '.uid == 4242'
	applies as_user blob apply "$src" home/app

	tally mkdir team
	tally set team/main root
	tally set team/gone root
	refuses 'permission denied' as_user apply "$src" team
	refused 1 'permission denied' as_user apply "$src" team --dry-run
	tally chown 0:4343 team
	tally chmod 2775 team
	tally chmod 600 team/gone
	refuses 'team/gone.*ermission denied' as_user apply "$src" team
	tally chmod 644 team/gone
	applies as_user apply "$src" team
	tally --json stat team/main | jq -e '.uid == 4242 and .gid == 4343'
	tally --json stat team | jq -e '.uid == 0 and .mode == "2775"'
	expect_status 0 as_user apply "$src" team

	mkdir -m 700 "$src/private"
	refuses 'private: Permission denied' as_user apply "$src" team
}

test_a_dry_run_reports_a_refusal() {
	tally set app/job running
	before=$(revision)
	for command in "apply $src" 'delete -r'; do
		# shellcheck disable=SC2086 # several words
		refused 1 'app/job is locked' tally lock app/job -- \
			env -u TALLY_FENCE tally $command app --dry-run
	done
	expect_status 0 tally apply "$src" app --dry-run
	[ "$(count_revisions)" -eq 0 ] || fail "a dry run has changed something"
	create_tenants shop
	http admin/limits/set -d '{"tenant":"shop","limits":{"entries":1}}'
	head -c 50000 /dev/urandom >"$src/big"
	refused 1 'quota exceeded' tally -t shop blob apply "$src" app --dry-run
	[ -z "$(find "$work/node/data/blobs" -size +40k)" ] || fail "a dry run has uploaded a chunk"
}

test_a_preview_changes_no_namespace() {
	mkdir "$work/new"
	echo new >"$work/new/file"
	for space in keys blobs cache; do
		tally set "/$space/dir/file" old
		before=$(revision)
		expect_status 0 tally apply "$work/new" "/$space/dir" --dry-run
		expect_status 2 tally apply "$work/new" "/$space/dir"
		expect_status 0 tally delete -r "/$space/dir" --dry-run
		expect_match 'would apply: .* [12] removed'
		[ "$space" != cache ] || expect_err 'cannot be undone'
		expect_equal "$(revision)" "$before"
		prints old tally get "/$space/dir/file"
	done
}

test_recursive_delete() {
	mkdir -p "$src/sub/empty"
	echo two >"$src/sub/file"
	for space in '' blob; do
		tally $space apply "$src" old/app --yes
		echo kept | tally $space put old/app2 -
		before=$(revision)
		expect_status 2 tally $space delete -r old/app
		grep -qx "D ${space:+/blobs/}old/app/sub/file" "$work/out" || fail "$(cat "$work/out")"
		expect_status 2 tally $space delete old/app2 --dry-run
		expect_status 2 tally $space delete -r / --yes
		[ "$(count_revisions)" -eq 0 ] || fail "a preview has changed something"
		refuses 'omit -r' tally $space delete -r old/app2
		applies tally $space rm -r old/app
		prints "${space:+/blobs/}old/app2" tally $space list old
		tally revert $((before + 1))-"$(revision)" --exact --yes
		is_stored $space old/app
	done
	tally set implicit/a/b 1
	applies tally delete -r implicit
	expect_status 1 tally stat implicit
	expect_status 0 tally delete -r implicit --yes
}

load_junk() {
	seq 10500 | awk '{ printf "{\"key\":\"junk/%d/%d\",\"value\":\"%d\"}\n", $1 % 7, $1, $1 }' |
		tally load
}

test_a_large_delete_works_in_batches() {
	load_junk
	tally set junk2 kept
	tally export "$work/before" junk
	expect_status 2 tally delete -r junk
	expect_match 'would apply in batches'

	# The last batch has the locked entry, and yet nothing may be deleted.
	before=$(revision)
	expect_status 1 tally lock junk/0/1001 env -u TALLY_FENCE tally delete -r junk --yes
	expect_err 'lock'
	prints 9995 tally get junk/6/9995

	expect_status 0 tally delete -r junk --yes
	expect_match 'applied as revisions .* 1050[0-9] removed'
	[ "$(revision)" -gt $((before + 10)) ] || fail "there were no batches"
	undo=$(sed -n 's/^to undo this: //p' "$work/out")
	expect_equal "$(tally history --after "$before" junk | grep ' delete ' | cut -d ' ' -f 1)" \
		"$(echo "$undo" | cut -d ' ' -f 3)"
	prints junk2 tally list
	tally set junk2 changed
	expect_status 2 eval "${undo% --yes*}"
	expect_match 'would revert in [0-9]* batches, not atomically'
	http "revert?revisions=$(echo "$undo" | cut -d ' ' -f 3)&dry_run=true" -X POST |
		jq -e '.batches > 1 and .pause_warning == null'
	expect_status 0 tally apply "$work/before" junk --dry-run
	expect_err 'All clients will wait'
	eval "$undo" >/dev/null
	tally export "$work/after" junk
	diff -r "$work/before" "$work/after"
	prints changed tally get junk2
}

# delete_until SIGNAL N OPTION: delete junk, with a signal at the Nth request.
delete_until() {
	# LeakSanitizer cannot work in a traced process.
	strace -o "$work/trace" -e trace=sendmsg -e "inject=sendmsg:signal=$1:when=$2" \
		env --default-signal="$1" "ASAN_OPTIONS=${ASAN_OPTIONS-}:detect_leaks=0" \
		tally delete -r junk "$3"
}

test_an_interrupted_delete_says_how_to_undo_it() {
	require strace
	strace -o /dev/null true || skip "strace cannot trace processes here"
	load_junk
	tally dump junk/ | jq -c '[.key, .value]' >"$work/before"
	for signal in INT TERM; do
		delete_until "$signal" 65535 --dry-run >/dev/null
		previews=$(grep -c ^sendmsg "$work/trace")
		expect_status 1 delete_until "$signal" $((previews + 2)) --yes
		expect_err 'stopped after [1-9]000 entries: interrupted'
		eval "$(sed -n 's/.*undo it with: //p' "$work/err")" >/dev/null
		tally dump junk/ | jq -c '[.key, .value]' | cmp - "$work/before"
	done
}

test_recursive_delete_points_to_the_other_namespace() {
	echo kept | tally blob put photos/a -
	expect_status 0 tally delete -r photos --yes
	expect_err 'no such directory.*/blobs/photos'
	prints kept tally blob get photos/a
}

test_without_history() {
	tally history exclude secret --yes
	refused 0 'cannot be reverted' tally apply "$src" secret/app --yes
	grep -q 'cannot be undone' "$work/out"
}

is_collected() {
	tally gc && [ -z "$(find "$work/node/data" -name "*${1#????}")" ]
}

test_staged_blobs_retain_their_chunks() {
	hash=$(http blob/chunk -d staged | jq -r .hash | tr a-f A-F | basenc -d --base16 | base64)
	loose=$(http blob/chunk -d loose | jq -r .hash)
	[ -n "$(find "$work/node/data" -name "*${loose#????}")" ] || fail "the chunk is not found"
	route='apply?prefix=staged/&space=blobs&stage=name'
	http "$route&step=stage" --data-binary \
		'{"space":"blobs","key":"staged/a","size":6,"chunks_base64":"'"$hash"'"}'
	stop_daemon
	TALLY_BLOBS_GRACE=1 start_daemon "$work/node"
	wait_for is_collected "$loose"
	http "$route&parts=1&expect=$(printf %032d 0)" -d ''
	[ "$(tally blob get staged/a)" = staged ] || fail "the blob is lost"
}

run_tests "$@"
