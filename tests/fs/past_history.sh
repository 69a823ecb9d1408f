#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Reading points in the history of a cluster that has no archive: the syntax of
# points, --at, the links in history/, permissions, gaps and long listings.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq curl

reads() { # POINT KEY VALUE
	[ "$(tally get --at "$1" "$2")" = "$3" ]
}
expect_read() { reads "$@" || fail "$2 at $1 is not $3"; }
load() { # PREFIX COUNT
	seq -f "{\"key\":\"$1%05g\",\"value\":\"v\"}" "$2" | tally load >/dev/null
}


is_past() { [ "$(date +%s)" -ge "$1" ]; }
at_old() { tally "$@" --at "$old"; }

# Create the state that the tests look back to, and then change it. That state is
# revision $old, time $time and the backup $id, which is named "release".
make_history() {
	umask 022
	start_shared_mount mnt
	k=$mnt/keys h=$mnt/history
	mkdir "$k/app" "$k/many"
	echo one >"$k/app/host"
	ln -s host "$k/app/link"
	tally xattr set app/host user.note first
	tally set --ttl 1h app/lease held
	tally set many/00000 v
	tally set many/z v
	head -c 4100K /dev/urandom >"$work/big"
	tally blob put big "$work/big" >/dev/null
	tally dump | tail -n +2 >"$work/dump"
	tally ls -l app >"$work/ls"
	tally stat app/host >"$work/stat"
	old=$(revision)
	time=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
	id=$(tally backup create release)

	echo two >"$k/app/host"
	rm "$k/app/link" "$k/app/lease"
	tally xattr delete app/host user.note
	echo more >>"$mnt/blobs/big"
	tally blob delete big
}

test_every_reading_command_takes_every_kind_of_point_on_every_node() {
	keep_leader
	start_cluster
	use 3
	make_history
	for point in "$old" "$time" "$id" release backup:release latest; do
		expect_read "$point" app/host one
		expect_http 200 "get?key=app/host&point=${point//+/%2B}"
		expect_match "^X-Tally-Point: $old\b" "$work/headers"
	done
	for node in 1 2 3; do
		use $node
		at_old ls -l app | diff "$work/ls" - || fail ls
		at_old stat app/host | diff "$work/stat" - || fail stat
		at_old dump | tail -n +2 | cmp "$work/dump" - || fail dump
		at_old blob get big | cmp "$work/big" - || fail "blob get"
	done
	[ "$(at_old readlink app/link) $(at_old xattr get app/host user.note)" = "host first" ] || fail attributes
	[ "$(at_old blob ls) $(at_old blob ls -r)" = "/blobs/big /blobs/big" ] || fail "blob ls"
	(($(at_old ttl app/lease) > 3000)) || fail ttl
	at_old export "$work/export" app
	[ "$(cat "$work/export/link")" = one ] || fail export
	http "blob/get?key=big&point=$old" -r 4194300-4194309 |
		cmp - <(tail -c +4194301 "$work/big" | head -c 10) || fail "a range"
	http "iterate/prefix?prefix=app/h&values=true&point=$old" | jq -e '.data[0].value == "one\n"'
	expect_read now app/host two
	wait_for reads 1s-ago app/host two
}

test_listings_pass_over_many_later_entries() {
	start_daemon "$work/node"
	make_history
	load many/ 13000
	[ "$(at_old ls many | xargs)" = "many/00000 many/z" ] || fail "ls: $(at_old ls many)"
	[ "$(at_old ls -r many/ | xargs)" = "many/00000 many/z" ] || fail "ls -r"
	[ "$(find "$h/$old/keys/many" -type f | wc -l)" -eq 2 ] || fail "the mount's listing"
	load new/ 9000
	expect_status 1 at_old stat new
	[ "$(tally ls --at now many | wc -l)" -eq 13002 ] || fail "a page is missing"
}

test_a_time_without_a_zone_is_utc() {
	start_daemon "$work/node"
	make_history
	was=$(tally get app/host)
	next=$(($(date +%s) + 1))
	time=$(date -u -d "@$next" '+%F %T')
	wait_for is_past "$next"
	tally set app/host later
	prints "$was" cat "$h/$time/keys/app/host"
	export TZ=IST-5:30
	refused 0 "taken as UTC; for local time, write '$time\\+0530'" tally get --at "$time" app/host
	expect_out "$was"
	expect_status 0 tally restore "$time" app --dry-run
	expect_match "^would restore $(date -u -d "@$next" +%FT%T).000Z: 0 added, 1 changed"
	expect_status 0 tally revert --since "$time" --dry-run
	expect_match "^changes after revision [0-9]+ \\($(date -u -d "@$next" +%FT%T).000Z"
	printed=$(tally list -l app | grep -w host | grep -oE '2[0-9-]{9} [0-9:]{8}Z')
	[ $(($(date -d "$printed" +%s) - next)) -lt 600 ] || fail "list -l printed $printed"
	tally backup create "${time% *}"
	refused 1 "both a time and the label.*'backup:${time% *}'" tally restore "${time% *}" --yes
	expect_status 0 tally restore "backup:${time% *}" --dry-run
}

test_other_points_are_refused_with_the_range() {
	start_daemon "$work/node"
	make_history
	for point in 99999999 7d-ago 2001-01-01T00:00:00Z 2200-01-01T00:00:00Z backup:nonesuch; do
		expect_status 1 tally get --at "$point" app/host
		expect_err 'covers revisions [0-9]+ to [0-9]+, from 2'
		expect_errno ENOENT ls "$h/$point/"
	done
	expect_status 1 tally get --at someday app/host
	expect_err 'is not a revision'
	expect_status 2 tally cache ls --at now
	expect_status 2 tally stat --at now /cache/app
}

test_name_of_a_backup_selects_one_backup_of_the_tenant() {
	start_daemon "$work/node"
	make_history
	create_tenants other
	tally -t other set theirs 1
	theirs=$(tally -t other backup create private)
	(umask 077 && tally key create --prefix app/ --role readonly reader >"$work/key")
	expect_read latest app/host one
	expect_status 1 on_socket tally get --at "$theirs" app/host
	expect_err 'only the tenant "other"'
	expect_status 1 tally -k "$work/key" get --at "$theirs" app/host
	expect_err 'was not found'
	expect_status 0 tally -k "$work/key" get --at release app/host
	expect_status 1 tally -k "$work/key" get --at release many/z
	second=$(tally backup create release)
	expect_status 0 on_socket tally get --at release app/host
	expect_err "warning: several backups .* $second is the newest"
}

test_moving_points_are_links() {
	start_daemon "$work/node"
	make_history
	tally backup create >/dev/null
	[ "$(readlink "$h/$id")" = "$old" ] || fail "$(ls -l "$h/$id")"
	expect_value "$h/latest/keys/app/host" two
	for value in three four; do
		echo $value >"$k/app/host"
		[ "$(cat "$h/now/keys/app/host")" = $value ] || fail "now is cached"
	done
	# cp refuses a file whose number changes between its stat and its open.
	number=$(stat -c %i "$h/now/keys/app/host")
	echo other >"$k/other"
	[ "$(stat -c %i "$h/now/keys/app/host")" = "$number" ] || fail "the number has changed"
	(
		cd "$h/now"
		echo five >"$k/app/host"
		[ "$(cat keys/app/host)" = four ] || fail "the working directory has moved on"
		! cmp -s keys/app/host "$h/now/keys/app/host" || fail "two versions are one file"
	)
}

# user ROUTE: print the response to another user's request at the point $shared.
user() { http "$1&point=$shared" -H 'X-Tally-Caller: 1001:1001'; }

test_present_modes_protect_earlier_versions() {
	start_daemon "$work/node"
	make_history
	mkdir -m 777 "$k/pub"
	mkdir "$k/pub/dir"
	for name in open closed dir/name; do echo secret >"$k/pub/$name"; done
	shared=$(revision)
	p=$h/$shared/keys/pub
	as=(setpriv --reuid 1001 --regid 1001 --clear-groups)
	[ "$(id -u)" -ne 0 ] || expect_status 0 "${as[@]}" cat "$p/closed" "$p/dir/name"
	chmod 600 "$k/pub/closed"
	chmod 700 "$k/pub/dir"
	mv "$k/pub/open" "$k/pub/dir/moved"
	user "get?key=pub/open" | jq -e '.data == "secret\n"'
	for name in closed dir/name; do
		user "get?key=pub/$name" | grep -q EACCES || fail "$name is readable"
		[ "$(id -u)" -ne 0 ] || expect_errno EACCES "${as[@]}" cat "$p/$name"
		expect_value "$p/$name" secret
	done
	chmod 711 "$k/pub/dir"
	for route in 'fs/list?path=pub/dir' 'iterate/prefix?prefix=pub/' 'dump?prefix=pub/dir/'; do
		! user "$route" | grep 'dir/name\|"name":"name"' || fail "$route reveals a name"
	done
	if [ "$(id -u)" -eq 0 ]; then
		expect_errno EACCES "${as[@]}" ls "$p/dir"
		expect_status 0 "${as[@]}" cat "$p/dir/name" "$h/$id/keys/app/host"
		expect_status 1 "${as[@]}" cat "$mnt/backups/$id/tree/keys/app/host"
	fi
}

test_purged_path_is_refused_and_wider_reads_say_so() {
	start_daemon "$work/node"
	make_history
	(umask 077 && tally key create --prefix app/ --role readonly reader >"$work/key")
	expect_value "$h/$old/keys/app/host" one
	tally history purge --yes app/host >/dev/null
	tally set later 1
	expect_errno ENOENT cat "$h/$old/keys/app/host"
	for point in "$old" "$id"; do
		expect_status 1 tally get --at "$point" app/host
		expect_err 'history of "app/host" begins at revision .* purged'
	done
	for command in ls 'ls -r' dump; do
		# shellcheck disable=SC2086
		expect_status 0 tally $command --at "$old" app/
		expect_err 'left out: app/host$'
		! grep -q 'host$\|app/host' "$work/out" || fail "$command shows a purged path"
	done
	tally history exclude --yes many >/dev/null
	tally set later 2
	expect_status 1 tally ls -r --at "$old" many/
	expect_err '"many" is excluded'
	expect_status 0 tally -k "$work/key" ls --at "$old"
	[ ! -s "$work/err" ] || fail "a gap outside the prefix is named"
}

test_next_owner_of_a_tenants_name_does_not_inherit_its_past() {
	start_daemon "$work/node"
	umask 077
	create_tenants other
	tally -t other set theirs 1
	theirs=$(tally -t other backup create private)
	before=$(revision)
	tally clear --yes other >/dev/null
	tally -t other history purge --yes / >/dev/null
	tally -t other key create heir >"$work/key"
	expect_status 1 tally -k "$work/key" get --at "$before" theirs
	expect_status 1 tally -k "$work/key" get --at "$theirs" theirs
}

run_tests "$@"
