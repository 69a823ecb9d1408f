#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# tally history and tally diff, through a node that joined a cluster.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq curl

as_user() { http_as 4321 "$@"; }

# changes ARGUMENT...: the listing without revisions, times and authors.
changes() { tally history --all "$@" 2>/dev/null | cut -d ' ' -f 3,5-; }

# is TEXT LINE...
is() {
	local text=$1
	shift
	[ "$text" = "$(printf '%s\n' "$@")" ] || fail "expected $*; got: $text"
}

rename() { http fs/rename -d "{\"from\":\"$1\",\"to\":\"$2\"${3:-}}" >/dev/null; }

# load_keys DIR COUNT VALUE
load_keys() { seq "$2" | sed "s|.*|{\"key\":\"$1/&\",\"value\":\"$3\"}|" | tally load - >/dev/null; }

setup() {
	keep_leader
	start_node 1 --name one
	on_socket on 1 set app/host old
	start_node 2 --name two --join "$(peer 1)"
	use 2
	printf 'a\0b' >binary
	me=$(id -un 2>/dev/null) || me=$(id -u)
	(umask 077 && tally key create --role readwrite --prefix app/ deploy >deploy.key)
}

has_expired() { changes app/brief | grep -q expire; }

test_operations_and_authors() {
	use_socket # to compare a local user with an API key
	tally -k deploy.key set app/host new
	tally append app/host er
	tally set app/hostname other
	tally chmod 600 app/hostname
	tally delete app/hostname
	tally set --ttl 1 app/brief v
	tally blob put app/host binary
	wait_for has_expired
	is "$(tally history --all app/host | cut -d ' ' -f 3-)" "put $me@one app/host" \
		"put $me@deploy app/host" "append $me@two app/host"
	is "$(changes app/hostname/)" {put,attr,delete}" app/hostname"
	is "$(changes --author expiry app/brief)" "expire app/brief"
	is "$(changes --author "$me" app/brief)" "put app/brief"
	is "$(changes --author "$me@deploy")" "put app/host"
	is "$(changes /blobs)" "put /blobs/app/host"
	create_tenants other
	is "$(changes -t other)" ""
}

test_points() {
	start=$(revision)
	tally -k deploy.key set app/host new
	tally set app/host newer
	read -r put time _ <<<"$(tally history --all --author deploy)"
	is "$(changes --since "$start" --until "$put")" "put app/host"
	is "$(changes --author deploy --until "$time")" "put app/host"
	is "$(changes --author deploy --since "$time")" "put app/host"
	is "$(changes --author deploy --since "$put")" ""
	refused 0 'the listing begins' tally history --since 30d --author deploy
	expect_status 1 tally history --since "$put" --until "$start"
	expect_status 1 tally history a//b
}

test_renames_and_pages() {
	start=$(revision)
	load_keys tree/sub 1500 v
	tally mkdir dir
	tally set dir/a 1
	tally set dir/b 2
	loaded=$(revision)
	rename tree moved
	rename dir dir2
	rename dir2/a dir2/b ',"exchange":true'
	rename dir2/a dir2/b
	is "$(changes --since "$loaded" | sed 's|/sub||g; s|150[01]|N|')" "rename tree/ -> moved/ (N entries)" \
		"rename dir/ -> dir2/ (2 entries)" "rename dir2/b -> dir2/a" "rename dir2/a -> dir2/b" \
		"rename dir2/a -> dir2/b"
	is "$(changes tree/sub/7)" "put tree/sub/7" "rename tree/sub/7 -> moved/sub/7"
	is "$(tally history --all --patch dir2/b | grep '^[-+][0-9]' | xargs)" "-2 +1 -1 +2"

	# Pages end within a revision.
	is "$(changes tree/sub | grep '^put' | sort -u | wc -l)" 1500
	cursor=$(http "history?all=true&path=tree&after=$start&limit=2" | jq -r .cursor)
	is "$(http "history?all=true&path=tree&limit=1&cursor=$cursor" | jq -r '.versions[].path')" \
		"$(tally --json history --all tree | jq -rs '.[0].versions[2].path')"
	tally set moved-not v
	tally set movedx v
	is "$(tally diff --name-status "$loaded" moved | grep -c '^A moved/sub/.')" 1500
	is "$(tally diff --name-status "$loaded" moved | grep -vc '^A moved/')" 0
	is "$(tally diff --name-status "$loaded" | grep -c '^[AD] [a-z]*/sub/.')" 3000
}

test_diffs() {
	seq 30 >before
	seq 30 | sed 's/^3$/x/; /^25$/d' >after
	tally set d/text - <before
	for key in gone same mode; do tally set "d/$key" v; done
	start=$(revision)
	tally backup new early >/dev/null
	tally set d/text - <after
	tally delete d/gone
	tally set d/same w
	tally set d/same v
	tally chmod 600 d/mode
	tally xattr set d/mode user.note 'a b'
	tally set d/binary - <binary
	tally blob put d/blob before
	expect_status 1 tally diff --name-status "$start" d/
	expect_out "$(printf '%s\n' 'A d/binary' 'D d/gone' 'M d/mode' 'M d/text')"
	expect_status 1 tally diff --name-status "$start" /blobs/d/
	expect_match '^A /blobs/d/blob$'
	is "$(tally diff "$start" d/text | tail -n +4)" "$(diff -u before after | tail -n +3)"
	is "$(tally diff now "$start" d/text | tail -n +4)" "$(diff -u after before | tail -n +3)"
	is "$(tally diff "$start" d/gone | tail -n 5)" '--- a/d/gone' '+++ /dev/null' '@@ -1 +0,0 @@' \
		-v '\ No newline at end of file'
	is "$(tally diff "$start" d/mode)" 'diff a/d/mode b/d/mode' 'old mode 0644' 'new mode 0600' \
		'new xattr user.note "a b"'
	is "$(tally diff "$start" d/binary | tail -n 1)" 'Binary files /dev/null and b/d/binary differ (0 and 3 bytes)'
	expect_status 0 tally diff "$start" d/same
	expect_status 0 tally diff "$start" "$start"
	refused 2 'does not exist' tally diff "$start" nonesuch
	expect_status 2 tally diff 99999999
	expect_status 1 tally diff --name-status 1h-ago d/same
	expect_out "A d/same"
	expect_err "creation of the cluster"
	tally backup new late >/dev/null
	tally set d/same later
	for points in 'early late' 'early backup:late' 'early latest /'; do
		# shellcheck disable=SC2086
		expect_status 1 tally diff $points
		is "$(grep -c ^diff out)" 5
	done
	cp out patch

	# An administrator can compare older points.
	use_socket
	tally history limits --age off --yes
	expect_status 1 tally diff early late /
	cmp out patch || fail "rebuilt points give another diff"
	is "$(tally diff --name-status late d)" 'M d/same'
	is "$(tally diff --name-status late app)" ''
	expect_status 2 tally -k deploy.key diff early
}

test_permissions() {
	tally set d/mode v
	tally chmod 600 d/mode
	start=$(revision)
	tally set p/open 1
	tally set p/secret 1
	tally chmod 600 p/secret
	tally set p/secret 2
	tally mkdir p/closed
	tally chmod 711 p/closed
	tally set p/closed/name 1
	rename p/closed/name p/out
	tally set app/leaving 1
	rename app/leaving p/arrived
	as_user "history?all=true&path=p&patch=true" >out
	! grep -q 'secret\|closed/' out || fail "a hidden name is listed: $(cat out)"
	is "$(jq -r '.versions[] | select(.kind == "file") | .op + " " + .path' out)" \
		"put p/open" "put p/out" "rename p/arrived"
	! as_user "history?path=p&patch=true" | grep 'secret\|closed/' || fail "an edit has a hidden name"
	is "$(as_user "diff?from=$((start + 2))&to=$((start + 7))&path=p" | jq '.changes | length')" 0
	is "$(as_user "history?path=d/mode" | jq -r .code)" TALLY_EACCES
	is "$(changes -k deploy.key --since "$start")" "put app/leaving" "delete app/leaving"
	expect_status 0 tally -k deploy.key diff "$start" app
	expect_status 2 tally -k deploy.key diff "$start" p
}

test_gaps_are_reported() {
	start=$(revision)
	tally set p/open 1
	tally set p/other 1
	tally history purge --yes p/open
	refused 0 'p/open is left out' tally history p
	! grep -q p/open out || fail "a purged change is listed"
	refused 1 'p/open is left out' tally diff "$start" p
	expect_status 0 tally -k deploy.key history
	! grep -q p/open err || fail "a gap outside the prefix is named"
}

test_a_purge_under_another_name_is_reported() {
	tally set p/before secret
	start=$(revision)
	tally mv p/before p/after
	tally history purge --yes p/after
	refused 1 'purged under another name' tally get --at "$start" p/before
}

test_trimming_is_reported() {
	load_keys tree 3000 v
	tally history limits --bytes 64K --yes
	# Trimming takes several steps, and a listing that it overtakes fails.
	wait_for reports '.total.bytes <= 65536' history status
	refused 0 'begins after revision [0-9]+ .*not retained' tally history --since 1
	refused 2 'history covers' tally diff 1
}

run_tests "$@"
