#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# What real programs do on a mount is one row of the history, and is undone as a
# whole. tests/unit/src/fsm/test_history_edit.c covers the rules about time.
# shellcheck disable=SC2016 # commands are evaluated later
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require jq curl vim nano rsync script

setup() {
	start_daemon "$work/daemon"
	start_shared_mount mnt
	k=$mnt/keys
	mkdir -p "$work/new/sub"
	printf 'bad\nworse\n' >"$work/new/conf"
	echo added >"$work/new/sub/added"
	tar cf "$work/new.tar" -C "$work/new" .
}

rows() { tally history "$@" 2>/dev/null | cut -d ' ' -f 3,5-; }
ranges() { tally history "$@" 2>/dev/null | cut -d ' ' -f 1; }
state() { (cd "$k/$dir" && find . -type f -printf '%p %m ' -exec cat {} \; | sort); }
has_state() { [ "$(state 2>&1)" = "$1" ]; }

# Run COMMAND in a new directory $dir, right after its files were written. A
# stalled machine makes a pause, which rightly ends an edit, so that fails.
attempt() {
	dir=$(basename "$(mktemp -d "$k/dXXXXXX")")
	echo good >"$k/$dir/conf"
	echo other >"$k/$dir/other"
	before=$(state) start=$(revision)
	(cd "$k/$dir" && eval "$1") || fail "cannot run: $1"
	tally --json history --all --after "$start" | jq -es '
		[.[].versions[] | select(.path | test("\\.sw") | not) | .time |
			(.[:19] + "Z" | fromdate) + (.[19:23] | "0" + . | tonumber)] |
		[range(1; length) as $i | .[$i] - .[$i - 1]] | all(. < 0.45)' >/dev/null
}
promptly() { wait_for attempt "$1"; }

# undoes ARGUMENT...: that revert brings back $before. It is then reverted itself.
undoes() {
	expect_status 0 tally revert "$@" --yes
	wait_for has_state "$before"
	undo >/dev/null
}

# saves COMMAND: it is one edit of conf, whichever way it is selected.
saves() {
	promptly "$1"
	local last revision
	last=$(revision)
	expect_equal "$(rows "$dir" --after "$start")" "put $dir/conf"
	expect_equal "$(rows "$dir/conf")" "put $dir/conf
put $dir/conf"
	undoes "$dir/conf"
	undoes "$(ranges "$dir" --after "$start" --until "$last")"
	undoes "$(ranges "$dir/conf" --after "$start" --until "$last")"
	for revision in $(ranges "$dir/conf" --all --after "$start" --until "$last"); do
		undoes "$revision"
	done
}

vi() { vim -u NONE -i NONE -N -es -c "set backupskip= $1" -c 'e conf' -c s/good/bad/ -c wq; }

test_vim() {
	for copy in no yes; do saves "vi 'uc=200 backupcopy=$copy'"; done
	saves 'vi nowritebackup'
}

# Type once nano shows the file, and so has set up the terminal.
# shellcheck disable=SC2094 # it waits for that output
type_in_nano() {
	: >"$work/screen"
	# shellcheck disable=SC2094 # the keys wait for the screen
	{ wait_for grep -q good "$work/screen" && printf 'bad\017\r\030'; } |
		TERM=xterm timeout 30 script -qec 'nano -I -G conf' /dev/null >"$work/screen"
}

test_nano() { saves type_in_nano; }

test_sed_cp_install_rsync_and_echo() {
	saves 'sed -i s/good/bad/ conf'
	saves 'cp "$work/new/conf" conf'
	saves 'install -m 600 "$work/new/conf" conf'
	saves 'rsync -I "$work/new/conf" conf'
	saves 'echo -e "one\ntwo\nthree" >conf'
	saves 'echo bad >conf.tmp && mv conf.tmp conf'
}

# sed renames the old file to the backup. rsync links it, and a revert of conf
# alone leaves that link.
test_a_save_that_leaves_a_backup() {
	promptly 'sed -i.bak s/good/bad/ conf'
	last=$(revision)
	undoes "$dir/conf"
	undoes "$(ranges "$dir" --after "$start" --until "$last")"
	undoes "$last"
	promptly 'rsync -Ib "$work/new/conf" conf'
	tally revert "$dir/conf" --yes
	prints good tally get "$dir/conf"
	expect_equal "$(tally ls "$dir" | wc -l)" 3
}

test_trees() {
	for command in 'tar xf "$work/new.tar"' 'rsync -rI "$work/new/" .'; do
		promptly "$command"
		rows "$dir" --after "$start" | grep -F "$dir/sub/added" | grep -F "$dir/conf"
		undoes "$(ranges "$dir" --after "$start")"
	done
	promptly 'tally rm -r "$dir" --yes'
	undoes "$dir"
	promptly 'cd .. && rm -r "$dir"'
	expect_equal "$(rows "$dir" | tail -n 1)" "delete $dir/conf, $dir/other, $dir/"
	undoes "$dir"
}

# rm reaches one of the two files only after it has removed the other.
test_a_tree_that_is_removed_right_after_a_write() {
	for file in conf other; do
		promptly "echo 1 >conf && echo 2 >other && echo 3 >$file"' &&
			state >"$work/before" && cd .. && rm -r "$dir"'
		before=$(cat "$work/before")
		undoes "$dir"
	done
}

# Removing one name of a file changes its other names, but makes no new version.
test_trees_with_hard_links() {
	link='ln conf twin && ln conf triplet && state >"$work/before"'
	for command in 'cd .. && rm -r "$dir"' 'rm conf twin other triplet' \
		'sed -i s/good/bad/ conf twin other'; do
		promptly "$link && $command"
		before=$(cat "$work/before")
		undoes "$dir" "$(ranges "$dir" -n 1)"
	done
}

# After a stall among the writes before COMMAND, it would continue their edit.
begins_an_edit() { attempt "$1" && ranges "$dir" | grep -E "^$((start + 1))(-|$)"; }

test_half_a_command_is_not_undone() {
	for mistake in '/conf:echo h >conf; echo a >>conf' '/conf:echo h >conf; echo a >>conf; truncate -s 1 conf' \
		':echo 1 >conf; echo 1 >other; echo 2 >conf' \
		':echo 1 >conf; mkdir sub; echo 1 >sub/file; tally rm -r "$dir/sub" --yes'; do
		wait_for begins_an_edit "${mistake#*:}"
		path=$dir${mistake%%:*} last=$(revision)
		not ctl revert "$path --yes"
		grep "ends [0-9]* s of changes.*tally revert $path .*--since" "$mnt/ctl/last_error"
		refused 1 'part of a command' tally revert "$path"
		refused 1 'part of a command' tally revert "$path" --yes
		expect_equal "$(ranges --after "$last")" ""
		sh -c "$(grep -o "tally revert .* --since $start --yes" "$work/out")"
		wait_for has_state "$before"
	done
}

test_a_blob_is_replaced_by_a_put_but_not_by_an_append() {
	for value in good bad; do echo $value | tally blob put whole; done
	tally revert /blobs/whole --yes
	prints good tally blob get whole
	# The history stores content that is shared, or much changed, without a patch.
	for first in 'echo h' 'echo good' 'seq 50000'; do
		for second in 'echo a >>' 'head -c 200000 /dev/zero 1<>'; do
			promptly "$first >\$mnt/blobs/\$dir; $second\$mnt/blobs/\$dir"
			refused 1 'part of a command' tally revert "/blobs/$dir" --yes
		done
	done
}

test_an_apply_replaces_only_its_own_directory() {
	for step in : 'tally mkdir "$dir/$site"' 'tally set "$dir/$site/x" 1'; do
		promptly "for site in a b c; do $step"'; tally apply "$work/new" "$dir/$site" --yes; done'
		refused 1 'part of a command' tally revert "$dir" --yes
	done
	promptly 'tally set "$dir/conf" bad; tally apply "$work/new" "$dir/site" --yes'
	refused 1 'part of a command' tally revert "$dir" --yes
	promptly 'for to in "$dir" "$dir/site"; do tally apply "$work/new" "$to" --yes; done'
	refused 1 'part of a command' tally revert "$dir" --yes
	promptly 'for mode in 750 755; do chmod $mode "$work/new"
		for site in a b; do tally apply "$work/new" "$dir/$site" --yes; done; done'
	refused 1 'part of a command' tally revert "$dir" --yes
	tally apply "$work/new" whole --yes
	echo changed >"$work/new/sub/added"
	tally apply "$work/new" whole --yes
	tally revert whole --yes
	prints added tally get whole/sub/added
}

test_a_heartbeat_does_not_hide_a_mistake_among_the_choices() {
	tally set app/conf good
	tally set app/heartbeat 0
	tally rm app/conf
	# Two authors in turn keep the beats from being joined into one edit.
	for author in 0 1; do (umask 077 && tally key create "beat$author" >"$author.key"); done
	for beat in $(seq 50); do
		tally -k "$((beat % 2)).key" set "app/heartbeat$((beat % 2))" "$beat"
	done
	refused 1 'part of a command' tally revert app --yes
	eval "$(grep -A 1 ' delete .* app/conf' out | grep -o 'tally revert .*')"
	prints good tally get app/conf
}

test_a_purge_of_one_namespace_spares_the_other() {
	for value in good bad; do tally set app/conf "$value"; done
	tally set /blobs/app/release 1
	for command in purge exclude; do
		for name in /blobs/app /keys/app; do
			refused 2 'write `app` for both' tally history "$command" "$name" --yes
			not ctl "history-$command" "$name --yes"
		done
		refused 2 'write `app` for both' tally blob history "$command" app --yes
	done
	tally revert app/conf --yes
	prints good tally get app/conf
	tally history purge app --yes
	tally set /keys/blobs/secret 1
	tally history purge /keys/blobs/secret --yes
}

test_a_path_alone_selects_its_latest_edit() {
	for value in a b; do tally set alone $value; done
	refused 2 'was a preview' tally revert alone
	expect_out "edit $(revision)
change  alone
would revert: 0 added, 1 changed, 0 removed
to do this: tally revert alone $(revision) --yes"
	for _ in 1 2; do tally revert alone --id once --yes; done
	prints a tally get alone
	tally append alone b
	tally revert alone --id once --yes
	prints ab tally get alone
	tally set alone a
	tally set alone c
	not ctl revert alone
	not ctl revert 'alone --yes=false'
	grep 'add --yes' "$mnt/ctl/last_error"
	ctl revert 'alone --dry-run' | jq -e '.changed == 1'
	ctl revert 'alone --yes'
	prints a tally get alone
	tally set alone d
	tally revert alone -y
	prints a tally get alone
	tally delete alone
	http revert -d '{"path":"alone","yes":true}'
	prints a tally get alone
	refused 1 'no change' tally revert nonesuch --yes
}

test_exact_undoes_a_part_of_a_save() {
	promptly '{ echo one; echo two; } >conf'
	tally revert "$(revision)" --exact --yes
	prints one tally get "$dir/conf"
}

test_overlapping_edits_are_separate_on_any_page() {
	tally key create --role readwrite other >"$work/key"
	promptly 'for n in 1 2 3; do echo mine >"mine$n"; tally -k "$work/key" set "$dir/theirs$n" x; done'
	mine="put $dir/mine1, $dir/mine2, $dir/mine3"
	theirs=${mine//mine/theirs}
	expect_equal "$(rows --after "$start")" "$mine
$theirs"
	expect_equal "$(rows "$dir" -n 1)" "$theirs"
	cursor=$(http "history?after=$start&limit=1" | jq -r .cursor)
	http "history?cursor=$cursor" | jq -e '[.versions[].total] == [3]'
	tally revert "$(ranges --after "$start" | head -n 1)" --yes
	expect_equal "$(tally ls "$dir" | grep -c theirs) $(tally ls "$dir" | grep -c mine)" '3 0'
}

run_tests "$@"
