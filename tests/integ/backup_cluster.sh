#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Three nodes present one catalog of backups, and the schedule serves each
# location once, whether they share it or not.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
# shellcheck source=tests/lib/sh/backup.sh
. "$top_srcdir/tests/lib/sh/backup.sh"

ports=$(free_ports 3)
interval=2

address() {
	echo "127.0.0.1:$(echo "$ports" | cut -d' ' -f"$1")"
}

use() {
	export TALLY_SOCKET="$work/n$1/sock"
	daemon_pid=$(cat "$work/n$1/pid")
}

launch() {
	mkdir -p "$work/n$1"
	tallyd -D "$work/n$1/data" -s "$work/n$1/sock" -c "$work/conf.yaml" --name "n$1" \
		--listen-peer "$(address "$1")" --secret-file "$work/secret" >>"$work/n$1/log" 2>&1 &
	echo $! >"$work/n$1/pid"
	daemon_pids="$daemon_pids $!"
}

sees_everything() {
	tally --timeout 1 health && [ "$(tally member list | grep -c ' alive ')" -eq 3 ] &&
		tally --json backup list | jq -e '.unreachable == null'
}

# start_all SETTINGS: the contents of the backup section.
start_all() {
	cat >"$work/conf.yaml" <<-END
		join: [$(address 1), $(address 2), $(address 3)]
		bootstrap_expect: 3
		backup: {$1}
	END
	for n in 1 2 3; do launch $n; done
	for n in 1 2 3; do
		use $n
		wait_for sees_everything
	done
}

stop_all() {
	for n in 1 2 3; do
		use $n
		stop_daemon
	done
}

test_catalog() {
	head -c 3000000 /dev/urandom | tally blob put large -
	use 1
	full=$(tally backup new one)
	tally set k changed
	child=$(tally backup new --incremental two)
	use 2
	other=$(tally backup new --incremental three)
	use 3
	expect_same "$(listed .location)" n1,n1,n2
	expect_same "$(listed .parent)" "null,$full,null"
	expect_same "$(manifest latest .id)" "$other"
	data_of one >"$work/copy"
	TALLY_SOCKET=$work/n1/sock data_of "$full" | cmp - "$work/copy"
	expect_status 0 tally backup drill "$child"
	start_restored --from "$child"
	expect_same "$(tally get k)" changed
	stop_restored
}

test_latest_is_not_guessed() {
	use 2
	stop_daemon
	use 3
	expect_status 1 tally backup show latest
	expect_err n2
	tally --json backup list | jq -e '.latest == null and .latest_error != null'
	expect_status 0 tally backup show "$child"
	launch 2
	wait_for sees_everything
}

test_remote_mark() {
	flip "$work/n2/data/backups/$(added_chunk "$other")"
	expect_status 1 tally backup verify "$other"
	expect_same "$(listed .state)" complete,complete,corrupt
	wait_for has_alarm backup_corrupt
	tally backup delete "$other"
	[ ! -e "$work/n2/data/backups/$other" ] || fail "the backup was not deleted"
	wait_for lacks_alarm backup_corrupt
}

test_simultaneous_backups() {
	clients=
	for n in 1 2 3; do
		tally -s "$work/n$n/sock" backup new same &
		clients="$clients $!"
	done
	for pid in $clients; do wait "$pid"; done
	expect_same "$(listed 'select(.label == "same") | .state')" complete,complete,complete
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
	for n in 1 2 3; do
		wait_for has_runs "n$n" 2
		expect_same "$(periods "n$n" | uniq -d)" ''
	done
	listed 'select(.label == "scheduled") | .incremental' | grep -q 'true' ||
		fail "full_every was not applied: $(tally backup list)"
}

test_schedule_with_a_shared_directory() {
	wait_for has_runs . 2
	old=$(tally --json status | jq -r '.leader_name | ltrimstr("n")')
	use "$old"
	kill_daemon
	use $((old % 3 + 1))
	wait_for has_runs . $(($(periods . | wc -l) + 2))
	expect_same "$(tally --json backup list | jq -r '.unreachable[]')" "n$old"
	launch "$old"
	wait_for sees_everything
	expect_same "$(periods . | sort | uniq -d)" ''
}

# Each voter gets a first backup without waiting for the schedule.
test_first_backup() {
	wait_for is_listed '.state' complete,complete,complete
	expect_same "$(listed .location | tr , '\n' | sort | xargs)" 'n1 n2 n3'
}

# The limit applies to each location separately.
test_retention() {
	use 1
	tally backup new last
	expect_same "$(listed .label)" scheduled,scheduled,last
}

# A client may poll another node than the one that takes its backup.
test_progress_on_another_node() {
	head -c 3000000 /dev/urandom | tally blob put slow -
	id=$(tally backup new --async slow)
	use 2
	curl -sSf --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/backups/$id/status" |
		jq -e '.state == "running"'
	curl -sS --unix-socket "$TALLY_SOCKET" -X DELETE "http://tally/db/api/v1/backups/$id" | grep 'still running'
}

make_secret
start_all ''
test_catalog
test_latest_is_not_guessed
test_remote_mark
test_simultaneous_backups
stop_all
start_all "schedule: ${interval}s, full_every: 2"
test_schedule_with_local_directories
tally blob rm large
stop_all
start_all "schedule: ${interval}s, dir: $work/shared"
test_schedule_with_a_shared_directory
stop_all
rm -r "$work"/n?/data/backups
start_all 'schedule: 3650d, keep: 1, rate_limit: 100K'
test_first_backup
test_retention
test_progress_on_another_node
stop_all
