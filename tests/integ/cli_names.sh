#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The names of entries on the command line and in its output.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

setup() {
	start_daemon "$work/node"
	for space in keys blobs cache; do
		tally set "/$space/app/a" "in $space"
	done
}

test_a_name_selects_its_namespace() {
	prints 'in keys' tally get app/a
	prints 'in blobs' tally blob get app/a
	prints 'in cache' tally cache get app/a
	prints 'in keys' tally blob get /keys/app/a
	prints 5 tally bump /cache/n 5
	prints 5 tally cache get n
	tally delete /blobs/app/a
	expect_status 1 tally blob get app/a
	prints 'in keys' tally get /keys/app/a
}

test_doubtful_names_are_refused() {
	refused 2 'write /cache/host or /keys/cache/host' tally set cache/host x
	refused 2 'write /blobs or /keys/blobs' tally list blobs
	refused 2 'did you mean /keys/app/a' tally get /app/a
	refused 2 'did you mean /blobs/a' tally lock /mnt/tally/blobs/a -- true
	refused 2 'tally cp' tally mv app/a /blobs/b
	refused 2 'tally set' tally cas /blobs/app/a x y
	refused 2 'no history' tally history purge /cache/app
	refused 2 'takes no name' tally blob status
	echo contents >file
	refused 2 "file's name" tally set /blobs/b file
}

test_printed_names_are_accepted() {
	for name in /keys/cache/host /keys/-x '#x'; do
		tally set "$name" 'in keys'
	done
	prints '/keys/#x /keys/-x app/ /keys/cache/' eval 'tally list | paste -sd " "'
	for space in keys blobs cache; do
		{
			tally list "/$space/app"
			tally list -r "/$space"
			tally watch --from 0 --limit 1 "/$space/app/" | cut -d ' ' -f 3
		} >names
		[ $space = cache ] || tally history --all "/$space" | grep -v '/$' | cut -d ' ' -f 5 >>names
		while read -r name; do
			prints "in $space" tally get "$name"
		done <names
	done
}

test_trees_are_copied_in_every_namespace() {
	mkdir -p new/sub
	echo b >new/sub/b
	for space in keys blobs cache; do
		tally export "$space" "/$space/app"
		tally import "$space" "/$space/copy"
		prints "in $space" tally get "/$space/copy/a"
		tally apply new "/$space/copy" --yes
		prints "$(tally list -r "/$space/copy/sub/")" tally list -r "/$space/copy/"
		tally mirror --once "/$space/copy" "$space.mirror"
		diff -r new "$space.mirror"
		tally delete -r "/$space/copy" --yes
		expect_status 1 tally stat "/$space/copy"
	done
}

test_undoing_is_confined_to_the_namespace() {
	backup=$(tally backup create)
	tally backup download "$backup" backup.tar
	before=$(tally --json set mark 1 | jq .revision)
	for undo in "revert --since $before" "restore $before" 'restore --from backup.tar'; do
		tally set app/a changed
		tally set /blobs/app/a changed
		# shellcheck disable=SC2086 # several words
		tally $undo /blobs/app --yes
		prints changed tally get app/a
		prints 'in blobs' tally get /blobs/app/a
		tally set /blobs/app/a changed
		# shellcheck disable=SC2086
		tally $undo app/ --yes
		prints 'in keys' tally get app/a
		prints changed tally get /blobs/app/a
	done
}

test_names_are_completed() {
	prints "$(printf 'keys\n/blobs/')" tally __complete get /b
	prints "$(printf 'keys\n/blobs/app/a')" tally __complete list /blobs/app/
}

test_finding_nothing_points_to_another_namespace() {
	tally set /blobs/big/a x
	hint='did you mean /blobs/big'
	for command in 'get big/a' 'stat big/a' 'list big' 'export copy big' 'mirror --once big dir'; do
		# shellcheck disable=SC2086 # several words
		refused 1 "$hint" tally $command
	done
	for command in 'delete big/a' 'delete -r big --yes' 'list -r big/' 'dump big/' 'history big'; do
		# shellcheck disable=SC2086
		refused 0 "$hint" tally $command
	done
	tally delete /blobs/big/a
	refused 0 "$hint" tally history big/a
	refused 0 'it was not deleted$' tally delete big/a
	refused 0 '/blobs/app/ is not included' tally dump app/
}

test_perm_takes_effect_or_fails() {
	tally set n 1
	tally publish topic 1
	for command in 'set app/a' 'set /blobs/app/a' 'set /cache/app/a' 'append app/a' 'bump n' \
		'publish topic'; do
		# shellcheck disable=SC2086 # several words
		refused 1 'another mode or owner' tally $command 7 --perm 600
	done
	prints 'in keys' tally get app/a
	tally chmod 600 app/a
	tally set --perm 600 app/a secret
	prints secret tally get app/a
}

test_cp_copies_between_namespaces() {
	tally chmod 600 app/a
	tally cp app/a /blobs/saved/
	tally cp /blobs/saved/a /cache/b
	tally cp /cache/b app
	prints 'in keys' tally get app/b
	tally stat app/b | grep '^mode *0600'
	head -c 3000000 /dev/urandom >large
	tally blob put large large
	refused 2 './large .* /blobs/large ' tally blob cp large copy
	(cd / && tally blob cp large copy)
	tally get /blobs/copy | cmp - large
	refused 1 'too large' tally cp /blobs/large app/a
	refused 1 'tally export - app' tally cp app other
}

test_cp_copies_local_files() {
	tally chmod 600 app/a
	tally cp app/a .
	prints 600 stat -c %a a
	refused 1 'write ./a' tally cp a /blobs/bare
	refused 0 'local file a to /blobs/put' tally put /blobs/put a
	prints 'in keys' tally get /blobs/put
	tally set a entry
	mkdir dir
	echo local >dir/f
	for to in dir/f dir/new dir dir/; do
		refused 2 "./$to .* /keys/$to " tally cp /keys/a "$to"
	done
	expect_status 1 tally stat dir
	tally cp ./dir/f dir/f
	tally cp dir/f ./dir/f
	refused 2 './a .* /keys/a ' tally cp a /blobs/bare
	tally cp /keys/a /blobs/bare
	prints entry tally get /blobs/bare
	tally cp ./a /blobs/
	tally stat /blobs/a | grep '^mode *0600'
	tally cp /blobs/a "$PWD/b"
	prints 'in keys' cat b
	refused 2 'both operands are local' tally cp ./a ./c
	refused 2 'not apply to a local file' tally cp --perm 644 app/a ./c
	refused 2 'not apply to a local file' tally cp --at 1 ./a c
}

test_reversed_operands_are_refused() {
	mkdir dir
	refused 2 'tally export DIR app.*tally dump app >FILE.*export ./app' tally export app
	refused 2 'tally export out.tar app' tally export app out.tar
	refused 2 "tally export $PWD/out.tar app" tally export app "$PWD/out.tar"
	refused 2 'tally import dir app' tally import app dir
	refused 2 'tally mirror app ./dir' tally mirror --once ./dir app
	refused 2 'tally apply ./dir app' tally apply app ./dir
	not test -e app
	refused 0 'exported 1 entry of /keys/ to ./app' tally export ./app
	refused 0 'imported app into /keys/new/' tally import app new
	tally dump app >dump.json
	refused 1 'tally load' tally import dump.json
	tally export out.tar app
	refused 1 'tally import' tally load out.tar
}

test_a_directory_in_the_cache_is_exported() {
	tally mkdir /cache/app/dir
	tally export copy /cache/app
	test -d copy/dir
}

test_common_spellings_work() {
	prints '--json -- x' tally lock job echo --json -- x
	echo piped | tally set /blobs/b
	prints piped tally cat /blobs/b
	refused 2 'VALUE is missing' tally set /blobs/b </dev/null
	refused 2 'tally set app/a -' sh -c 'echo piped | tally set app/a'
	tally apikey list
	refused 2 'tally backup download latest FILE' tally backup backup.tar
}

test_an_unread_file_is_the_default_value() {
	printf 'a\nb\n' >file
	for name in new /cache/new; do
		tally setnx $name <file
		tally set $name <file
		tally append $name <file
		refused 2 "tally set $name -" sh -c "{ read -r _; tally set $name; } <file"
		prints "$(cat file file)" tally get $name
	done
	refused 1 'tally put NAME FILE' tally append /blobs/app/a x
}

test_history_prints_the_last_changes() {
	seq 2500 | jq -c '{key: "many/\(.)", value: ""}' | tally load
	prints "$(tally history --all many | tail -n 3)" tally history --all many -n 3
	prints "$(tally history app)" tally history app --limit 100
	tally --json history --all many -n 2 >page
	prints 2 jq '.versions | length' page
}

test_read_only_is_a_role() {
	tally key create ci --read-only
	tally key list | grep 'ci.*readonly\|readonly.*ci'
}

test_a_flat_object_is_told_how_to_load() {
	echo '{"flat/a":"x","flat/b":2}' >FILE
	for command in import load; do
		refused 1 'use .jq' tally $command FILE
		sh -c "$(sed -n 's/.*\(jq .*tally load\).*/\1/p' err)"
		prints x tally get flat/a
		prints 2 tally get flat/b
		tally --json export "$command.tar" flat >summary
		prints 2 jq .exported summary
		tally delete -r flat --yes
	done
}

test_edit_stores_the_text() {
	export VISUAL='' TMPDIR="$work/tmp"
	mkdir tmp
	for name in app/a /blobs/app/a /cache/app/a; do
		EDITOR='sed -i s/in.*/edited/' tally edit $name
		prints edited tally get $name
	done
	EDITOR='echo text >' tally edit new/key
	prints text tally get new/key
	prints '' ls tmp
}

test_edit_keeps_the_text_after_a_conflict() {
	export VISUAL='' TMPDIR="$work"
	for name in app/a /blobs/app/a new; do
		refused 1 'your text is in' env EDITOR="tally set $name theirs; echo mine >" tally edit $name
		command=$(sed -n 's/.*regardless, run: //p' err)
		prints 700 stat -c %a "$(dirname "${command##*<}")"
		prints theirs tally get $name
		sh -c "$command"
		prints mine tally get $name
	done
}

run_tests "$@"
