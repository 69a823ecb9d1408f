#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# tally revert, and restores from the history, through a follower.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq curl script

as_user() { http_as 4321 "$@"; }

# The revision of the last change of a key or blob, in any of the tenants.
last_change() {
	for tenant in default shop late; do tally -t $tenant history --all 2>/dev/null; done |
		cut -d ' ' -f 1 | sort -n | tail -n 1
}

# has KEY=VALUE...; the value - stands for a missing key.
has() {
	for pair; do
		got=$(tally get "${pair%=*}" 2>/dev/null) || got=-
		[ "$got" = "${pair#*=}" ] || fail "expected $pair, found $got"
	done
}
# refuses STATUS PATTERN ARGUMENT...: the command fails and changes nothing.
refuses() {
	local was wanted=$1 pattern=$2
	was=$(last_change)
	shift 2
	refused "$wanted" "$pattern" tally "$@"
	[ "$(last_change)" = "$was" ] || fail "a refusal changed the store"
}

setup() {
	keep_leader
	start_node 1 --name one
	start_node 2 --name two --join "$(peer 1)"
	use 2
	create_tenants shop late
	for tenant in shop late; do prepare_key $tenant; done
	(umask 077 && tally key create --role readwrite --prefix app/ deploy >deploy.key)

	for key in app/host app/hostname app/port other; do tally set $key good; done
	tally mkdir shared
	tally chmod 777 shared
}

# The key deploy makes the changes $first to $third after the revision $start.
deploy_bad_values() {
	start=$(last_change)
	tally -k deploy.key set app/host bad
	tally -k deploy.key delete app/port
	tally -k deploy.key set app/junk bad
	read -r first second third <<<"$(tally history --all app --since "$start" | cut -d ' ' -f 1 | xargs)"
}

test_only_the_changes_of_the_author_are_undone() {
	deploy_bad_values
	tally set app/hostname better
	tally set other better
	refuses 2 'select changes' revert --yes
	refuses 2 'was a preview' revert app/ --since "$start" --author deploy
	expect_match "^to do this: tally revert app --since $start --until [0-9]* --author=deploy --yes"
	sed -i '$d' out
	expect_out "changes after revision $start
change  app/host
remove  app/junk
add     app/port
would revert: 1 added, 1 changed, 1 removed"
	refuses 1 'no change' revert app/ --since 2h --author typo --yes
	refuses 1 'covers revisions' revert 99999 --yes
	refuses 1 'append a slash' revert 2026-01 --yes
	expect_status 0 tally revert app/ --since 2h --author deploy --yes
	has app/host=good app/port=good app/junk=- app/hostname=better other=better
	tally history --all app/host | tail -n 1 | grep "@host .* *app/host (revert)"
	undo
	has app/host=bad app/port=- app/junk=bad
}

printed() { sed -n 's/^to do this: //p' "$work/out"; }

test_a_preview_prints_a_command_that_leaves_later_writes() {
	local dir selection socket=$TALLY_SOCKET
	mkdir tree
	for dir in "it's -t \$(x)" 2026 /keys/-x "$(printf 'a\033b')"; do
		for selection in --force=false --since; do
			tally -t shop set "$dir/conf" good
			[ $selection != --since ] || selection=--since=$(last_change)
			echo bad >tree/conf
			tally -t shop apply tree "$dir" --yes
			refuses 2 'was a preview' -s "$socket" -t shop revert "$dir/" "$selection"
			tally -t shop set "$dir/job" later
			TALLY_SOCKET=$work/elsewhere sh -c "$(printed)"
			prints good tally -t shop get "$dir/conf"
			tally -t shop delete "$dir/job"
		done
	done
}

test_the_preview_of_a_restore_fixes_its_point() {
	local source
	tally backup create
	tally backup download latest saved.tar
	for source in now latest saved.tar; do
		expect_status 0 tally restore $source app/host --dry-run
		tally set app/host bad
		tally set other "$source"
		[ $source != latest ] || tally backup create
		sh -c "$(printed)"
		has app/host=good other=$source
	done
}

test_a_terminal_is_asked() {
	local command
	for command in 'revert app/host' "restore $(last_change) app/host"; do
		tally set app/host bad
		expect_status 2 script -qec "tally $command" /dev/null <<<n
		has app/host=bad
		expect_status 0 script -qec "tally $command" /dev/null <<<y
		has app/host=good
	done
}

test_a_terminal_gets_a_short_preview() {
	mkdir long
	seq -f long/file%g 300 | xargs touch
	tally apply long /keys/long --yes
	expect_status 0 script -qec 'tally revert long --dry-run' /dev/null
	[ "$(grep -c long/file "$work/out")" -le 100 ] || fail "the preview is too long"
	expect_match 'further changes'
	[ "$(tally revert long --dry-run | grep -c long/file)" = 300 ] || fail "a pipe lacks paths"
}

test_a_pipe_gets_every_path_of_an_edit() {
	local count
	mkdir many
	for count in 20 1100; do
		seq -f many/file%g $count | xargs touch
		tally apply many "many$count" --yes >/dev/null
		expect_equal "$(tally history "many$count" | grep -o /file | wc -l)" $count
	done
}

test_no_listed_revision_is_ignored() {
	tally -t shop set price 1
	foreign=$(last_change)
	deploy_bad_values
	refuses 1 'one of the listed.*"default"' revert "$foreign" "$first" --yes
	refuses 1 'one of the listed' revert "$foreign" "$first" app/host --yes
	expect_status 0 on_socket tally revert "$foreign" "$first" --all-tenants --yes
	has app/host=good app/port=-
	expect_status 1 tally -t shop get price
}

test_a_path_selects_among_the_listed_revisions() {
	deploy_bad_values
	expect_status 0 tally revert "$first" "$second" app/host --yes
	has app/host=good app/port=- app/junk=bad
}

test_a_revision_may_be_listed_twice() {
	tally set twice/old value
	tally mv twice/old twice/new
	expect_status 0 tally revert "$(last_change)" "$(last_change)" --yes
	has twice/old=value twice/new=-
}

test_conflicts() {
	deploy_bad_values
	tally set app/host later
	tally set app/junk later
	refuses 1 '2 conflicts' revert "$first-$third" --exact --yes
	[ "$(grep -c '^conflict' out)" = 2 ] || fail "$(cat out)"
	tally revert "$first" "$second" --skip-conflicts --yes | grep 'conflict  app/host'
	has app/host=later app/port=good
	tally revert "$first..$third" app/host --force --yes
	has app/host=good app/junk=later
}

test_a_retry_is_not_applied_again() {
	tally set app/host bad
	bad=$(last_change)
	tally revert "$bad" --id once --yes
	tally set app/host later
	tally revert "$bad" --id once --yes | grep '1 changed'
	has app/host=later
}

test_rights() {
	tally set other secret
	refuses 1 'permission denied' -k deploy.key revert "$(last_change)" --yes
	refuses 1 'no change' -k deploy.key revert --since $(($(last_change) - 1)) --yes
	refuses 1 'administrator' -k deploy.key revert "$(last_change)" --all-tenants --yes
	as_user revert -d "{\"revisions\":$(last_change),\"yes\":true}" | grep EACCES
	as_user revert -H 'X-Tally-Modes: checked' -d "{\"revisions\":$(last_change),\"yes\":true}" | grep EACCES
	as_user set -d '{"key":"shared/own","value":"mine"}'
	as_user delete -d '{"key":"shared/own"}'
	as_user revert -d "{\"revisions\":$(last_change)}" | jq -e '.dry_run and .added == 1'
	has shared/own=-
	as_user revert -d "{\"revisions\":$(last_change),\"yes\":true}" | jq -e .undo
	has shared/own=mine other=secret
}

user_reverts() { as_user revert -d "{\"revisions\":[$1],\"force\":true,\"yes\":true}"; }

test_a_rename_is_undone_with_the_rights_that_it_takes_by_hand() {
	tally mkdir shared/root
	tally chmod 777 shared/root
	as_user set -d '{"key":"shared/root/planted","value":"mine"}'
	as_user delete -d '{"key":"shared/root/planted"}'
	deleted=$(last_change)
	tally chmod 755 shared/root
	tally mv shared/root shared/moved
	user_reverts "\"$deleted\",\"$(last_change)\"" | grep 'planted.*EACCES'
	tally set shared/moved/file theirs
	tally mv shared/moved shared/root
	user_reverts "\"$(last_change)\",\"$(last_change)\"" | jq -e .undo
	has shared/moved/file=theirs shared/root/file=-
	tally mkdir shared/other
	tally chmod 777 shared/other
	tally mv shared/moved shared/other/moved
	user_reverts "\"$(last_change)\"" | grep EACCES
}

test_a_purge_follows_an_entry_that_was_moved_back() {
	tally set shared/first leaked
	tally xattr set shared/first user.note leaked
	tally mv shared/first shared/second
	start=$(last_change)
	tally revert "$start" --yes
	tally set shared/first changed
	tally xattr delete shared/first user.note
	tally history purge shared/second --yes | grep '"shared/first" still exists'
	refuses 1 'not retained' get --at $((start + 1)) shared/first
	! tally history --all shared --patch | grep leaked || fail "the purge has left a version"
}

test_blobs_also_after_an_append() {
	head -c 300000 /dev/urandom >blob
	tally blob put app/blob blob
	start=$(last_change)
	tally blob rm app/blob
	tally revert "$(last_change)" --yes
	tally blob get app/blob | cmp - blob
	echo more | tally append /blobs/app/blob 2>/dev/null || echo more | tally blob put app/blob
	tally restore "$start" /blobs/app/blob --yes
	tally blob get app/blob | cmp - blob
}

test_a_restore_of_all_tenants_and_its_undo() {
	tally -t shop set cart old
	start=$(last_change)
	tally -t shop set cart new
	tally -t late set key new
	tally set app/host new
	refuses 2 'was a preview' restore "$start"
	refuses 1 'nothing at or below /keys/app/typo' restore "$start" app/typo --yes
	expect_status 0 tally restore "$start" --yes
	[ "$(tally -t shop get cart)$(tally -t late ls)" = old ] || fail "$(cat out)"
	on_socket undo
	[ "$(tally -t shop get cart)$(tally -t late get key)" = newnew ] || fail "$(cat out)"
	expect_status 0 tally -t shop restore "$start" --yes
	has app/host=new
	undo
	[ "$(tally -t shop get cart)" = new ] || fail "$(cat out)"
	[ "$(tally --json backup list | jq '.backups | length')" = 0 ] || fail "a backup was taken"
}

test_the_printed_command_reaches_the_same_cluster_and_tenant() {
	start=$(last_change)
	tally set app/host new
	ln -s "$TALLY_SOCKET" "it's"
	(
		export TALLY_SOCKET=$work/elsewhere TALLY_TENANT=shop
		expect_status 0 tally -s "$work/it's" -t default restore "$start" app/host --yes
		undo
	)
	has app/host=new
}

test_the_next_owner_of_a_tenant_cannot_undo_its_clear() {
	tally -t late set key new
	tally clear late --yes
	(umask 077 && tally key create -t late --role admin next >next.key)
	refuses 1 'permission denied' -k next.key revert "$(last_change)" --yes
	refuses 1 'no change' -k next.key revert --since 2h --yes
	tally -t late revert "$(last_change)" --yes
}

test_a_held_lock_stays_exclusive() {
	start=$(last_change)
	tally set app/host new
	touch held
	tally lock app/lock -- sh -c 'while [ -e held ]; do sleep 0.05; done' &
	holder=$!
	wait_for tally get app/lock
	refuses 1 'app/lock is locked' restore "$start" app --yes
	tally restore "$start" app --skip-conflicts --yes
	has app/lock= app/host=good
	rm held
	wait $holder
}

test_gaps_are_left_and_reported() {
	start=$(last_change)
	tally set app/secret leaked
	tally set app/host new
	tally history purge app/secret --yes
	refuses 1 'purged' restore "$start" app/secret --yes
	refuses 1 'purged.*--skip-conflicts' restore "$start" app --dry-run
	expect_match 'not covered: app/secret'
	refuses 1 'purged.*--skip-conflicts' restore "$start" app --yes
	expect_status 0 tally restore "$start" app --skip-conflicts --yes
	expect_match 'not covered: app/secret'
	has app/secret=leaked app/host=good
}

test_a_restore_spares_what_was_renamed_out_of_a_gap() {
	tally set app/state/counter 42
	tally set inbox/letter 1
	start=$(last_change)
	tally history exclude app/state --yes
	for save in : 'tally delete app/state/counter'; do
		$save
		tally set app/state/counter 43
		from=app
		for to in app.old app.older; do
			tally mv $from $to
			from=$to
			for mode in --dry-run --yes; do
				refuses 1 "$to/state/counter.*move it back" \
					restore "$start" / --skip-conflicts $mode
			done
		done
		tally mv $from app
	done
	# The history has these, whatever their earlier names.
	tally mv inbox/letter app/letter
	tally set app/state/temporary bad
	tally mv app/state/temporary app/host
	tally restore "$start" app --skip-conflicts --yes
	has app/state/counter=43 app/host=good
	not tally get app/letter
}

run_tests "$@"
