#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Three nodes present one catalog of backups, and the schedule serves each
# location once, whether they share it or not.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # backups and recovery

interval=2

sees_everything() {
	tally --timeout 1 health && [ "$(tally member list | grep -c ' alive ')" -eq 3 ] &&
		tally --json backup list | jq -e '.unreachable == null'
}

# start_all SETTINGS: the contents of the backup section.
start_all() {
	echo "backup: {$1}" >conf.yaml
	start_members -c conf.yaml
	for n in 1 2 3; do
		use $n
		wait_for sees_everything
	done
	tally set k v
}

# Take $full and $child on node 1, and $other on node 2.
take_backups() {
	start_all ''
	head -c 3000000 /dev/urandom | tally blob put large -
	use 1
	full=$(tally backup new one)
	tally set k changed
	child=$(tally backup new --incremental two)
	use 2
	other=$(tally backup new --incremental three)
	use 3
}

test_catalog() {
	take_backups
	expect_equal "$(listed .location)" n1,n1,n2
	expect_equal "$(listed .parent)" "null,$full,null"
	expect_equal "$(manifest latest .id)" "$other"
	data_of one >"$work/copy"
	at 1 data_of "$full" | cmp - "$work/copy"
	expect_status 0 tally backup drill "$child"
	start_restored --from "$child"
	expect_equal "$(tally get k)" changed
	stop_restored
}

# Each request keeps the backup open on this node, as a mount's reads do.
download_fails() {
	not responds 206 "backups/$1/data" -r 2000000-2000001 ||
		not responds 206 "backups/$1/data" -r 0-1
}

test_download_of_a_backup_that_another_node_has_deleted() {
	start_all ''
	head -c 3000000 /dev/urandom | tally blob put large -
	old=$(at 1 tally backup new old)
	tally blob delete large
	at 1 tally backup new new
	expect_http 206 "backups/$old/data" -r 0-1
	at 1 tally backup delete "$old"
	wait_for download_fails "$old"
	expect_equal "$http_status" 404
}

test_latest_is_not_guessed() {
	take_backups
	use 2
	stop_daemon
	use 3
	wait_for reports '.latest_error != null' backup list # once it has applied the head
	refused 1 n2 tally backup show latest
	tally --json backup list | jq -e '.latest == null and .latest_error != null'
	expect_status 0 tally backup show "$child"
	launch_member 2 -c conf.yaml
	wait_for sees_everything
}

test_remote_mark() {
	take_backups
	flip_at 20 "$work/n2/data/backups/$(added_chunk "$other")"
	expect_status 1 tally backup verify "$other"
	expect_equal "$(listed .state)" complete,complete,corrupt
	wait_for has_alarm backup_corrupt
	tally backup delete "$other"
	[ ! -e "$work/n2/data/backups/$other" ] || fail "the backup was not deleted"
	wait_for lacks_alarm backup_corrupt
}

test_simultaneous_backups() {
	start_all ''
	clients=
	for n in 1 2 3; do
		tally -s "$work/n$n/sock" backup new same &
		clients="$clients $!"
	done
	for pid in $clients; do wait "$pid"; done
	expect_equal "$(listed 'select(.label == "same") | .state')" complete,complete,complete
}

# periods LOCATION: print those in which its scheduled backups were started.
periods() {
	tally --json backup list | jq ".backups[] | select(.label == \"scheduled\" and .state == \"complete\") |
		select(.location | test(\"$1\")) | .created | sub(\"[.].*\"; \"Z\") | fromdate / $interval | floor"
}

# has_runs LOCATION N: it has at least N scheduled backups.
has_runs() {
	[ "$(periods "$1" | wc -l)" -ge "$2" ]
}

test_schedule_with_local_directories() {
	start_all "schedule: ${interval}s, full_every: 2"
	for n in 1 2 3; do
		wait_for has_runs "n$n" 2
		expect_equal "$(periods "n$n" | uniq -d)" ''
	done
	listed 'select(.label == "scheduled") | .incremental' | grep -q 'true' ||
		fail "full_every was not applied: $(tally backup list)"
}

# was_served_once_since TIME: two consecutive periods that began after TIME and
# are over have one backup each. A period in which the leader is late may have two.
was_served_once_since() {
	periods . | sort -n | uniq -c | sed '$d' | awk -v first=$(($1 / interval + 1)) '
		$1 == 1 && $2 >= first { found += $2 == single + 1; single = $2 }
		END { exit !found }'
}

test_schedule_with_a_shared_directory() {
	start_all "schedule: ${interval}s, dir: $work/shared"
	wait_for was_served_once_since 0
	old=$(tally --json status | jq -r '.leader_name | ltrimstr("n")')
	use "$old"
	kill_daemon
	use $((old % 3 + 1))
	wait_for was_served_once_since "$(date +%s)"
	expect_equal "$(tally --json backup list | jq -r '.unreachable[]')" "n$old"
	launch_member "$old" -c conf.yaml
	wait_for sees_everything
}

# Each voter gets a first backup without waiting for the schedule.
test_first_backup_and_retention() {
	avoid_midnight
	start_all 'schedule: 3650d, keep: 1'
	wait_for is_listed '.state' complete,complete,complete
	expect_equal "$(listed .location | tr , '\n' | sort | xargs)" 'n1 n2 n3'

	# The limit applies to each location separately.
	use 1
	tally backup new middle
	tally backup new last
	expect_equal "$(listed .label)" scheduled,scheduled,scheduled,last
}

# A client may poll another node than the one that takes its backup.
test_progress_on_another_node() {
	start_all 'rate_limit: 10K'
	use 1
	head -c 3000000 /dev/urandom | tally blob put slow -
	id=$(tally backup new --async slow)
	use 2
	http "backups/$id/status" | jq -e '.state == "running"'
	http "backups/$id" -X DELETE | grep 'still running'
}

run_tests "$@"
