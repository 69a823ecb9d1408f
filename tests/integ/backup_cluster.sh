#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Three nodes present one catalog of backups, and run one schedule across the
# loss of the leader.
set -eu
# shellcheck source=tests/integ/lib.sh
. "${top_srcdir:?}/tests/integ/lib.sh"
# shellcheck source=tests/integ/backup_lib.sh
. "$top_srcdir/tests/integ/backup_lib.sh"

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
	curl -sSf --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/backups/$full/data" |
		cmp - "$work/n1/data/backups/$full/data"
	expect_status 0 tally backup drill "$child"
	start_restored --from "$child"
	expect_same "$(tally get k)" changed
	stop_restored
	expect_status 1 tally backup delete "$full"
}

test_remote_mark() {
	flip "$work/n2/data/backups/$other/data"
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

# Print the periods in which the scheduled backups were started.
periods() {
	tally --json backup list | jq ".backups[] | select(.label == \"scheduled\" and .state == \"complete\") |
		.created | sub(\"[.].*\"; \"Z\") | fromdate / $interval | floor"
}

# has_runs N: at least N scheduled backups are reachable.
has_runs() {
	[ "$(periods | wc -l)" -ge "$1" ]
}

# The leader has recorded its last run, and has not begun the next.
is_between_runs() {
	has_runs 3 && ! listed .state | grep -q running &&
		[ "$(($(date +%s) % interval))" -eq 1 ]
}

test_schedule() {
	wait_for is_between_runs
	old=$(tally --json status | jq -r '.leader_name | ltrimstr("n")')
	use "$old"
	kill_daemon
	use $((old % 3 + 1))
	wait_for has_runs $(($(periods | wc -l) + 2))
	expect_same "$(tally --json backup list | jq -r '.unreachable[]')" "n$old"
	launch "$old"
	wait_for sees_everything
	expect_same "$(periods | sort | uniq -d)" ''
	listed 'select(.label == "scheduled") | .incremental' | grep -q 'true,null' ||
		fail "full_every was not applied: $(tally backup list)"
}

has_one_backup() {
	[ "$(listed .label)" = last ]
}

test_retention() {
	tally backup new last
	wait_for has_one_backup
	expect_same "$(find "$work"/n?/data/backups -name data -type f | wc -l)" 1
}

make_secret
start_all ''
test_catalog
test_remote_mark
test_simultaneous_backups
stop_all
start_all "schedule: ${interval}s, full_every: 2"
test_schedule
stop_all
start_all 'max_age: 1'
test_retention
stop_all
