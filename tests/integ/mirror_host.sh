#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# `tally mirror` in a directory that it shares with the host: names, owners, the
# view of the check, and the switch. Each test has its own prefix and directory.
# shellcheck disable=SC2016 # the mirror's shell expands its commands
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq python3 strace setpriv unshare
require_root
unshare --mount true || skip "cannot create a mount namespace"
. "$top_srcdir/tests/lib/sh/mirror.sh"

setup() {
	chmod 755 "$work"
	start_daemon "$work/a"
}

# named NAME: make it the prefix and the directory of `once`.
named() {
	name=$1
	mkdir -p "$name"
}
once() { tally mirror "$name" "$work/$name" --once --state-dir "$work/$name.state" "$@"; }

# Print the names, types, modes, owners and contents in a directory.
describe() {
	(cd "$1" && find . -printf '%p %y %m %U:%G %l\n' | sort && grep -r '' . | sort)
}

test_other_files_and_existing_directories_are_left_alone() {
	named shared
	mkdir -m 750 shared/old
	chown 12:34 shared shared/old
	echo mine >shared/old/mine
	before=$(describe shared)
	tally set shared/old/a 1
	tally set shared/new/b 2
	tally set shared/kept/c 3
	once
	tally chmod 700 shared/new
	once
	prints 700 stat -c %a shared/new
	touch shared/kept/late
	tally delete -r shared --yes
	refused 1 'has no keys' once
	has_content shared/old/a 1 || fail "an absent prefix has removed a file"
	tally mkdir shared
	once
	rm shared/kept/late
	rmdir shared/kept
	prints "$before" describe shared
}

test_a_different_file_is_replaced_only_with_adopt_and_returns_on_failure() {
	named adopt
	echo original >adopt/conf
	printf same >adopt/same
	chown 12:34 adopt/conf
	before=$(describe adopt)
	tally set adopt/conf bad
	tally set adopt/same same
	tally set adopt/new 1
	refused 1 'adopt/conf .*--adopt' once
	prints "$before" describe adopt
	refused 1 'rejected' once --adopt --health 'grep -q original adopt/conf' \
		--reload 'cat adopt/conf >>reloads'
	prints "$before" describe adopt
	has_content reloads badoriginal || fail "reloads: $(cat reloads)"
	tally set adopt/conf good
	expect_status 0 once --adopt
	has_content "$(sed -n 's/^adopted .*conf (saved as \(.*\))$/\1/p' "$work/out")" original
	has_content adopt/conf good
}

test_an_adopted_file_retains_its_owner_until_its_key_is_deleted() {
	named lent
	mkdir lent/sites
	for file in conf same sites/default; do printf 1 >"lent/$file"; done
	chown 12:34 lent lent/conf lent/same
	chmod 600 lent/conf
	for key in conf same new; do tally set "lent/$key" 1; done
	for option in --dry-run --check=true; do
		expect_status 0 once --adopt "$option"
		expect_equal "$(sed -n "s|^unmanaged $work/lent/||p" "$work/out" | xargs)" 'sites sites/default'
	done
	expect_err 'lent/conf had mode 600, .* 644'
	once --reload 'touch reloaded'
	not test -e reloaded

	# The directory's owner cannot acquire a file by replacing it.
	chown 12 lent/new
	rm lent/same
	tally set lent/conf 2
	once
	expect_equal "$(stat -c %u:%g lent/conf lent/same lent/new | xargs)" '12:34 12:34 0:0'
	once --owner 56:78
	prints 56:78 stat -c %u:%g lent/conf
	tally delete lent/conf
	once
	not test -e lent/conf
}

test_a_planted_file_does_not_choose_the_owner_of_a_secret() {
	named drop
	chmod 1777 drop
	install -o 12 /dev/null drop/key
	tally set drop/key 'not yet secret'
	refused 1 --owner once --adopt
	once --adopt --owner root
	prints 0 stat -c %u drop/key
}

test_keys_below_a_private_directory_gain_no_readers() {
	tally set top/app/sub/key secret
	tally key create --role readonly --prefix top/app/ reader >reader.key
	n=0
	# A directory in the store and its mode, what is mirrored, the mode and
	# owner of existing local directories, and the status and message.
	while read -r private mode prefix local_mode owner result message; do
		n=$((n + 1))
		[ "$owner" = - ] || install -d -m "$local_mode" -o "$owner" "copy$n" "copy$n/sub"
		tally chmod "$mode" "$private"
		expect_status "$result" tally -u "http://$(listener public)" -k reader.key \
			mirror "$prefix" "copy$n" --once
		[ -z "$message" ] || expect_err "$message"
		[ "$result" != 0 ] || grep -rq secret "copy$n"
		not setpriv --reuid 12 --regid 12 --clear-groups grep -rqs secret "copy$n"
		tally chmod 755 "$private"
	done <<-END
		top         700 top/app         -   -  0 narrowed from 755 to 700
		top         705 top/app         -   -  0 narrowed from 755 to 700
		top/app/sub 705 top/app         -   -  0
		top         750 top/app         -   -  0 narrowed from 755 to 750
		top         700 top/app/sub/key -   -  0 narrowed from 644 to 600
		top/app/sub 750 top/app/sub/key -   -  0 narrowed from 644 to 640
		top         700 top/app         755 0  1 chmod 700
		top/app     700 top/app         750 0  1 chmod 700
		top/app     750 top/app         755 0  1 chmod 750
		top/app/sub 700 top/app         755 0  1 sub would expose
		top/app     700 top/app         700 12 1 with --owner
		top/app     700 top/app         700 0  0
		top/app     750 top/app         750 0  0
	END
}

test_a_running_mirror_follows_the_mode_above_its_prefix() {
	tally set above/app/key secret
	start_mirror above above/app --prepare true
	wait_for has_content above/live/key secret
	tally chmod 700 above
	wait_for sh -c '[ "$(stat -c %a above/live)" = 700 ]'
	tally rollout above/app --wait
	end_mirror TERM "$mirror_pid"
}

test_a_directory_is_opened_only_after_its_secret_is_removed() {
	name=opened
	tally set opened/key secret
	tally chmod 700 opened
	once
	tally set opened/key public
	tally chmod 755 opened
	not strace -o /dev/null -P "$work/opened" -e 'inject=?renameat,renameat2:signal=KILL' \
		tally mirror opened opened --once --state-dir opened.state
	has_content opened/key secret
	prints 700 stat -c %a opened
	once
	prints 755 stat -c %a opened
}

test_prepare_meets_no_published_link() {
	named template
	echo original >victim
	tally symlink template/conf "$work/victim"
	tally symlink template/unused/link "$work/victim"
	for option in --dry-run --adopt; do
		refused 1 'link in the store' once "$option" --prepare 'echo new >"$TALLY_STAGED/conf"'
		has_content victim original
	done
	once --prepare 'rmdir "$TALLY_STAGED/unused"'
	prints "$work/victim" readlink template/conf
}

test_a_path_that_becomes_a_link_redirects_nothing() {
	mkdir -p moved/live elsewhere/live
	tally set moved/key 1
	refused 1 'now leads to' tally mirror moved moved/live --once \
		--prepare 'mv moved moved.old; ln -s elsewhere moved'
	prints '' ls -A elsewhere/live
	refused 1 'removed or replaced' tally mirror moved live --once --state-dir state \
		--prepare 'mv state state.old; cp -a state.old state; touch "$TALLY_STAGED/made"'
	prints '' find state -name made
}

test_a_file_system_without_claims_causes_a_warning() {
	mkdir ram
	tally set plain/a 1
	expect_status 0 unshare --mount sh -ec 'mount -t ramfs none ram
		tally mirror plain ram/plain --once --state-dir plain.state'
	expect_err 'cannot mark the files'
}

# saved VERB NAME: print where the last command has saved that file.
saved() { sed -n "s|^$1 .*/$2 (saved as \(.*\))\$|\1|p" "$work/out"; }

test_a_local_change_is_saved_before_it_is_undone() {
	named hotfix
	echo original >hotfix/conf
	for key in conf removed untouched; do tally set "hotfix/$key" 1; done
	expect_status 0 once --adopt
	original=$(saved adopted conf)
	echo repair >hotfix/conf
	expect_status 0 once
	has_content hotfix/conf 1
	has_content "$(saved edited conf)" repair || fail "the change is lost"
	has_content "$original" original
	echo notes >hotfix/removed
	tally delete hotfix/removed
	tally set hotfix/untouched 2
	expect_status 0 once
	has_content "$(saved edited removed)" notes
	prints '' saved edited untouched
}

test_a_local_change_during_a_trial_is_saved_before_the_rollback() {
	for ending in failure crash; do
		named "trial-$ending"
		for key in changed removed untouched; do tally set "$name/$key" 1; done
		once
		before=$(describe "$name")
		tally delete "$name/removed"
		for key in changed added new/added untouched; do tally set "$name/$key" 2; done
		edit="cd '$work/$name' && test -e added || exit 0
			for f in changed removed added new/added; do echo \"my \$f\" >\$f; done"
		if [ $ending = failure ]; then
			expect_status 1 once --reload "$edit; false"
		else
			# The command's parent is the guard of its process group.
			expect_status 137 once --reload "$edit; kill -KILL \$(ps -o ppid= \$PPID)"
			expect_status 1 once --check false
		fi
		for file in changed removed added new/added; do
			has_content "$(saved edited "$name/$file")" "my $file" || fail "$file is lost"
		done
		prints '' saved edited untouched
		prints "$before" describe "$name"
	done
}

test_an_edit_that_cannot_be_saved_holds_up_no_other_file() {
	named unsaved
	tally mkdir unsaved/dir
	for key in a dir/secret z; do tally set "unsaved/$key" 1; done
	once
	before=$(describe unsaved)
	for key in a dir/secret z; do tally set "unsaved/$key" 2; done
	tally chmod 700 unsaved/dir
	touch unsaved.state/edited # in the way
	refused 1 'move .*/dir/secret elsewhere' once \
		--reload "cd '$work/unsaved'; grep 1 a || { echo mine >dir/secret; false; }"
	prints 11mine cat unsaved/a unsaved/z unsaved/dir/secret
	prints 700 stat -c %a unsaved/dir
	mv unsaved/dir/secret unsaved.mine
	refused 1 rejected once --check false
	prints "$before" describe unsaved
}

test_a_dry_run_shows_the_differences_and_changes_nothing() {
	named dry
	refused 2 'missing; expected PREFIX DIR' tally mirror dry
	echo old >dry/conf
	echo new | tally set dry/conf -
	tally set dry/extra 1
	refused 1 --adopt once --dry-run
	expect_match "^adopt $work/dry/conf"
	expect_match '^-old'
	expect_match "^add $work/dry/extra"
	refused 1 'check exited' once --dry-run --adopt --check 'grep -q old dry/conf'
	tally mirror dry absent/dry --dry-run --check 'grep -q new absent/dry/conf'
	not test -e dry.state -o -e dry/extra -o -e absent
	once --adopt
	prints '' once --dry-run
	tally delete dry/extra
	once --dry-run --json | jq -e '.event == "remove"'
	test -e dry/extra
}

test_a_single_key_becomes_a_single_file() {
	mkdir etc
	echo original >etc/hosts
	tally set net/hosts one
	refused 1 'name of a file' tally mirror net/hosts etc --once --adopt
	refused 1 'not a directory' tally mirror net etc/hosts --once --adopt
	tally mirror net/hosts etc/other --once --check 'grep -q one etc/other'
	tally rollout forget net/hosts
	mkdir single && echo original >single/live
	start_mirror single net/hosts --adopt --rollout 1 --check '! grep -q bad live'
	wait_for has_content single/live one
	tally set net/hosts two
	tally rollout net/hosts --wait
	has_content single/state/current two
	tally set net/hosts bad
	refused 1 halted tally rollout net/hosts --wait
	has_content single/live two
	end_mirror TERM "$mirror_pid"
	tally key create --role readonly --prefix net/hosts/ below >below.key
	refused 1 'has no keys' tally -u "http://$(listener public)" -k below.key mirror net/hosts leak --once
}

test_a_link_in_the_directory_is_never_followed() {
	named planted
	mkdir outside
	echo secret >outside/file
	before=$(describe outside)
	ln -s ../outside planted/dir
	ln -s ../outside/file planted/file
	tally set planted/dir/file 1
	tally set planted/file 2
	refused 1 --adopt once
	once --adopt --check true
	rm -r planted/dir
	ln -s ../outside planted/dir
	tally delete planted/dir/file
	once
	prints "$before" describe outside
}

test_a_directory_with_other_files_does_not_become_a_file() {
	named swap
	tally set swap/x/a 1
	once
	touch swap/x/mine
	tally delete swap/x/a
	tally set swap/x 2
	refused 1 'x/mine was not installed' once --adopt
	rm swap/x/mine
	once --check 'grep -q 2 swap/x'
	has_content swap/x 2
}

test_two_mirrors_share_a_directory_but_not_a_file() {
	named nest
	tally set nest/sub/a 1
	tally set inner/b 2
	once
	tally mirror inner nest/sub --once
	tally set inner/a 1
	refused 1 "another mirror.* $work/nest.state" tally mirror inner nest/sub --once --adopt
	cp -a nest/sub copied
	tally mirror inner copied --once
	rm -r nest.state
	tally mirror inner nest/sub --once
	refused 1 'another mirror' once --adopt
}

test_the_owner_comes_from_the_host() {
	name=owned
	tally set owned/sub/key secret --perm 640
	tally symlink owned/link sub/key
	tally chmod 750 owned
	tally chown 56:78 owned/sub/key
	refused 1 rejected once --check false
	not test -e owned
	once --owner root:34 --check '[ "$(stat -c %u:%g:%a owned/sub/key)" = 0:34:640 ]'
	prints 0:34:750 stat -c %u:%g:%a owned
	once --owner 12:34
	expect_equal "$(stat -c %u:%g owned owned/sub owned/sub/key owned/link | uniq)" 12:34
	refused 2 'no such group' once --owner root:no-such-group
}

test_the_check_sees_the_result_at_the_directory() {
	named view
	echo mine >view/mine
	chown 12:34 view view/mine
	chmod 440 view/mine
	tally set view/old 1
	tally set view/conf 1
	once
	tally delete view/old
	tally set view/conf 2
	tally set view/new/file 3
	(cd view && once --check "{ find . -printf '%p %y %m %U:%G %l\n' | sort; grep -r '' . | sort; } >../seen
		touch litter; rm mine")
	prints "$(cat seen)" describe view
	has_content view/mine mine
	has_content view/conf 2
}

test_the_check_sees_a_mount_below_the_directory() {
	named mounted
	mkdir mounted/volume
	tally set mounted/conf 1
	unshare --mount sh -ec 'mount -t tmpfs tmpfs mounted/volume; touch mounted/volume/file
		tally mirror mounted mounted --once --check "test -e mounted/volume/file && ! rm mounted/volume/file"'
}

# require_user_namespaces PREFIX...: for the user that this command selects.
require_user_namespaces() {
	"$@" unshare --user --mount true || skip "users cannot create namespaces"
	[ "${enable_sanitizers:?}" != thread ] ||
		skip "ThreadSanitizer has a thread of its own, which prevents a user namespace"
}

test_an_ordinary_user_has_a_default_state_and_a_view() {
	as_user() { env -u TALLY_MIRROR_STATE -u XDG_STATE_HOME HOME="$work/home" \
		setpriv --reuid 4321 --regid 4321 --clear-groups "$@"; }
	require_user_namespaces as_user
	mkdir home && cp "$(on_socket command -v tally)" home
	tally key create --role readonly user >home/key
	chown -R 4321:4321 home
	tally set user/sub/conf 1 --perm 400
	set -- "$work/home/tally" -u "http://$(listener public)" -k "$work/home/key" mirror user "$work/home/live" --once
	unset TALLY_SOCKET
	as_user "$@" --check 'grep -q 1 ~/live/sub/conf'
	export TALLY_SOCKET="$work/a/sock"
	has_content home/.local/state/tally-mirror/*/current/sub/conf 1
	# A user cannot mark files on the tmpfs of Linux 6.1.
	if python3 -c 'import os; os.setxattr("home/key", "user.test", b"")' 2>/dev/null; then
		refused 1 'another mirror' tally mirror user home/live --once --adopt
	fi
	tally set user/sub/conf 2
	refused 1 'check exited' as_user env -u TALLY_SOCKET "$@" --check 'grep -q 1 ~/live/sub/conf'
	tally delete user/sub/conf
	tally set user/sub/conf/file 3
	as_user env -u TALLY_SOCKET "$@" --check 'grep -q 3 ~/live/sub/conf/file'
	tally delete -r user/sub --yes
	tally set user/sub 4
	as_user env -u TALLY_SOCKET "$@" --check 'grep -q 4 ~/live/sub'
	refused 2 'only root' as_user env -u TALLY_SOCKET "$@" --owner root
}

test_the_home_directory_can_be_mirrored() {
	set -- env -u TALLY_MIRROR_STATE -u XDG_STATE_HOME HOME="$work/dot" \
		setpriv --reuid 4321 --regid 4321 --clear-groups
	require_user_namespaces "$@"
	mkdir dot && cp "$(on_socket command -v tally)" dot
	tally key create --role readonly dot >dot/key
	chown -R 4321:4321 dot
	set -- "$@" env -u TALLY_SOCKET "$work/dot/tally" -u "http://$(listener public)" \
		-k "$work/dot/key" mirror dot "$work/dot" --once --adopt
	tally set dot/.local/bin/tool 1
	"$@" --check 'grep -q 1 ~/.local/bin/tool'
	has_content dot/.local/bin/tool 1
	tally set "$(echo dot/.local/state/tally-mirror/*)/target" other
	refused 1 "this mirror's state" "$@"
}

test_without_a_namespace_the_old_files_are_not_checked() {
	# shellcheck disable=SC2317 # an argument of `refused`
	confined() { strace -f -o /dev/null -e trace=unshare -e inject=unshare:error=EPERM \
		env ASAN_OPTIONS=detect_leaks=0 tally mirror confined confined --once "$@"; }
	tally set confined/conf 1
	refused 1 'would test the old files' confined --check true
	refused 1 'check modified' confined --check 'echo >>"$TALLY_STAGED/conf"'
	not test -e confined/conf
	refused 0 'warning: --check sees' confined --check 'touch "$TALLY_STAGED/litter"'
	prints conf ls confined
}

test_prepare_gives_each_host_its_own_values() {
	named prepared
	tally set prepared/conf.in 'name NAME'
	set -- --reload 'echo >>prepared.reloads' --check 'grep -q "name h" prepared/conf' --prepare \
		'cd "$TALLY_STAGED" && sed "s/NAME/$HOST/" conf.in >conf && rm conf.in'
	HOST=h1 once "$@"
	HOST=h1 once "$@"
	prints 'prepared/conf:name h1' grep -r '' prepared
	HOST=h2 once "$@"
	has_content prepared/conf 'name h2'
	expect_equal "$(wc -l <prepared.reloads)" 2
	refused 1 'prepare exited' once --prepare false
	has_content prepared/conf 'name h2'
}

test_staging_starts_empty_after_a_deep_tree() {
	named deep
	path=deep/$(printf 'd/%.0s' $(seq 200))f
	tally set "$path" 1
	refused 1 'check exited' once --check false
	tally delete "$path"
	tally set deep/conf 1
	once
	prints '' find deep deep.state -name d
}

test_an_unhealthy_host_retains_a_checked_version_and_halts_nothing() {
	tally set down/conf 1
	touch running
	start_mirror down down --rollout 1 --soak 0 --reload 'test -e ../running' \
		--health 'test -e ../running' --check '! grep -q invalid live/conf'
	tally rollout down --wait
	rm running
	tally set down/conf 2
	wait_for rollout_is down '.hosts[0].version == .version and .hosts[0].status == "error"'
	rollout_is down '.halted | not' || fail "halted"
	touch running
	wait_for rollout_is down '.hosts[0].status == "current"'
	has_content down/live/conf 2
	end_mirror TERM "$mirror_pid"
}

test_a_failing_reload_is_no_verdict_if_it_fails_with_the_old_files_too() {
	require_full
	tally set stopped/conf 1
	touch running
	start_mirror stopped stopped --rollout 1 --reload 'test -e ../running'
	tally rollout stopped --wait
	rm running
	tally set stopped/conf 2
	wait_for grep -q 'installed, but not healthy' stopped/log
	has_content stopped/live/conf 2
	rollout_is stopped '.halted | not' || fail "halted"
	end_mirror TERM "$mirror_pid"
}

test_a_rollback_works_across_file_systems() {
	named across
	echo original >across/conf
	chown 12:34 across/conf
	touch -d @1000 across/conf
	before=$(describe across)
	tally set across/conf bad
	mkdir other
	refused 1 rejected unshare --mount sh -ec 'mount -t tmpfs tmpfs other
		tally mirror across across --once --adopt --state-dir other/state --health "grep -q original across/conf"'
	prints "$before" describe across
	prints 1000 stat -c %Y across/conf
}

test_a_host_that_has_lost_its_directory_is_new() {
	named lost
	tally set lost/conf 1
	once
	rm -r lost
	tally mirror lost lost --once --state-dir lost.state --reload 'echo >>reloads'
	has_content lost/conf 1
	test -s reloads
}

# Kill the mirror at each call that changes a name, and start it without a
# cluster. A directory becomes a file and the reverse, and a file is adopted.
test_a_killed_switch_is_undone() {
	named killed
	set -- "$work/killed.state"
	tally set "$name/to-file/a" 1
	tally set "$name/to-dir" 1
	tally set "$name/changed" 1
	echo mine >"$name/mine"
	echo original >"$name/adopted"
	once
	old=$(describe "$name")
	cp -a "$name" "$name.old" && cp -a "$1" "$name.old-state"
	tally delete -r "$name" --yes
	for key in to-file to-dir/b changed adopted; do tally set "$name/$key" 2; done
	once --adopt
	new=$(describe "$name")
	for call in renameat2 ${TEST_FULL:+unlinkat mkdirat fsync linkat}; do
		n=0
		while n=$((n + 1)); do
			rm -r "$name" "$1" && cp -a "$name.old" "$name" && cp -a "$name.old-state" "$1"
			! strace -o /dev/null -e "trace=?$call" -e "inject=?$call:signal=KILL:when=$n" \
				env ASAN_OPTIONS=detect_leaks=0 \
				tally mirror "$name" "$name" --once --adopt --state-dir "$1" >/dev/null 2>&1 || break
			[ $n -lt 200 ] || fail "the mirror always fails"
			# It undoes the switch before it refuses the prefix.
			refused 1 force tally mirror other "$work/$name" --once --state-dir "$1"
			case $(describe "$name") in
			"$old") has_content "$1/current/changed" 1 ;;
			"$new") has_content "$1/current/changed" 2 ;;
			*) fail "after $call $n: $(describe "$name")" ;;
			esac
		done
		[ $n -gt 1 ] || fail "never killed at $call"
	done
}

run_tests "$@"
