#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A history that its budget has cut short: the alarm, and the errors for expired
# changes. Every command that they print is run as printed.
# shellcheck disable=SC2016 # backquotes and $ are data here
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq
cd "$work"

hostile=$(printf -- '-a'\''b `touch pwned` $(touch pwned)%%s\\\033\377\nc')

start() { # NAME [SETTING...]
	start_configured "$@" 'listen: {private: "127.0.0.1:0"}'
	tally history limits --bytes 1M --yes
	create_tenants shop
	prepare_key default
	tally key create admin --role admin >admin.key
	tally key create user --role readwrite >user.key
}

remote() { # KEY ARGUMENT...
	key=$1
	shift
	env -u TALLY_SOCKET tally -u "http://$(listener private)" -k "$key.key" "$@"
}

flood() { # ARGUMENT...: of a command that stores its input
	for _ in 1 2 3 4 5 6 7; do head -c 200K /dev/urandom | tally "$@" >/dev/null; done
}

# follow WORDS: run the printed command that begins so, in a shell that has no
# connection and another tenant.
follow() {
	command=$(cat out err | grep -o "\`tally $1[^\`]*" | cut -c 2-)
	[ -n "$command" ] || fail "no tally $1 in: $(cat out err)"
	if [ "$1" = restore ]; then
		case $command in *--yes*) fail "a restore without a preview: $command" ;; esac
		command="$command --yes"
	fi
	echo "$command"
	expect_status 0 env -u TALLY_SOCKET TALLY_TENANT=other sh -c "$command"
	[ ! -e pwned ] || fail "a name was executed"
}

names_largest() {
	remote admin status --json | grep -q "$1.* uses the most, about"
}

alarm_mentions_blobs() {
	remote user status --json >out && grep -qE '(of|for) blobs' out
}

test_each_remedy_clears_the_alarm() {
	start alarm
	tally -t shop set app/host good
	lacks_alarm history_window
	flood -t shop set "app/secret$hostile" -
	expect_status 1 tally status --check
	expect_match history_window
	stop_daemon
	start_daemon "$work/alarm" -c "$work/alarm.yaml"
	wait_for names_largest app/secret
	expect_status 0 remote user status --json
	reach=$(grep -o 'reaches back only to [^ ]*' out | sed -n '1s/.* //p')
	not grep app/secret out
	prints good tally -t shop get app/host --at "$reach"
	tally -t shop set app/host bad
	expect_status 0 remote admin status
	follow 'history exclude'
	lacks_alarm history_window
	tally -t shop revert app/host --yes

	# One version of this blob leaves the budget half empty.
	for _ in 1 2; do head -c 600K /dev/urandom | tally blob put builds/a; done
	sleep 1.1 # the reach of the history is given in whole seconds
	head -c 600K /dev/urandom | tally blob put builds/a
	wait_for names_largest builds
	wait_for alarm_mentions_blobs
	for reach in $(grep -oE '[0-9T:.-]+Z instead' out | cut -d ' ' -f 1) \
		"$(jq -r .history.blobs_since out)" "$(tally history status --json | jq -r .blobs_since)"; do
		not tally revert /blobs/builds --since "$reach" >out 2>&1
		expect_match 'would revert: 0 added, 1 changed'
	done
	expect_status 1 remote admin doctor
	follow 'history limits'
	lacks_alarm history_window
	tally history limits --bytes 1M --yes
	has_alarm history_window
	tally history limits --age off --yes
	lacks_alarm history_window
	stop_daemon
}

# recovers PATH STATUS ARGUMENT...: the command is refused, and its advice works.
recovers() {
	path=$1 status=$2
	shift 2
	refused "$status" expired remote admin -t shop "$@"
	follow restore
	prints good tally -t shop get "$path"
}

make_mistakes() { # COMMAND: that precedes them
	save=$1
	set -- revision latest since get diff "/keys/$hostile" /blobs/get /blobs/diff /blobs/revert
	for name in "$@" tree/a tree/b; do
		tally -t shop set "$name" good
	done
	good=$(revision)
	$save
	time=$(date -u +%FT%T.%3NZ)
	for name; do
		tally -t shop set "$name" bad
	done
	sleep 1.1 # the pause that ends an edit
	tally -t shop delete tree/a
	tally -t shop delete tree/b
}

check_recovery() {
	flood -t shop blob put big
	recovers /blobs/get 1 get /blobs/get --at "$good"
	recovers /blobs/diff 1 diff "$good" /blobs/diff
	recovers /blobs/revert 1 revert /blobs/revert --since "$good" --yes
	flood -t shop set jobs/report -
	recovers latest 1 revert latest --yes
	recovers "/keys/$hostile" 1 revert "/keys/$hostile"
	recovers since 1 revert since --since "$time" --yes
	recovers revision 1 revert $((good + 1)) --yes
	recovers tree/a 1 revert tree --yes
	prints bad tally -t shop get get
	refused 1 'no change that you may see.* have expired' tally -t shop revert typo
}

test_the_archive_has_what_has_expired() {
	start archived 'archive: {dir: archive}'
	wait_for is_archived
	make_mistakes true
	check_recovery
	tally key create shop -t shop --role readonly >shop.key
	refused 1 'expired.*an administrator can run' \
		tally -s "$TALLY_SOCKET" -k shop.key get get --at "$time"
	follow restore
	prints good tally -t shop get get
	stop_daemon
}

test_a_backup_has_what_has_expired() {
	start saved
	make_mistakes 'tally backup create'
	tally backup create
	check_recovery
	recovers get 1 get get --at "$time"
	refused 1 'no archive or backup' on_socket tally -t shop get get --at $((good - 1))
	refused 2 'check its preview' on_socket tally -t shop diff "$time"
	tally key create shop -t shop --role readonly >shop.key
	refused 1 'expired.*a backup may have it' tally -s "$TALLY_SOCKET" -k shop.key get get --at "$time"
	tally history limits --age off --yes
	recovers diff 2 diff "$time" diff/
	stop_daemon
}

test_half_a_removal_is_not_reverted() {
	start half
	tally -t shop set tree/a good
	head -c 500K /dev/urandom | tally -t shop set tree/b -
	tally -t shop set tree/c good
	tally backup create
	for name in a b c; do tally -t shop delete "tree/$name"; done
	tally history limits --bytes 100K --yes
	recovers tree/a 1 revert tree --yes
	stop_daemon
}

test_half_an_edit_is_not_restored() {
	start pieces 'archive: {dir: pieces-archive}'
	wait_for is_archived
	tally -t shop set pieces good
	tally -t shop set whole old
	for name in draft site/a site/b; do tally -t shop set $name good; done
	sleep 1.1 # the pause that ends an edit
	tally -t shop set pieces b
	tally -t shop append pieces ad
	tally -t shop set whole good
	tally -t shop set whole bad
	for name in a b; do # as rsync does
		tally -t shop set site/.$name bad
		tally -t shop mv site/.$name site/$name
	done
	tally -t shop mv draft final
	flood -t shop set jobs/report -
	recovers pieces 1 revert pieces
	recovers whole 1 revert whole
	recovers site/a 1 revert site
	refused 1 'restore both' tally -t shop revert final
	stop_daemon
}

run_tests "$@"
