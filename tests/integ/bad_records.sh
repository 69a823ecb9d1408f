#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Whatever finds a corrupt record, a member replaces its store with a snapshot
# from a healthy one. Without one, the node exits and leaves its files.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_MIN_FREE_BYTES=0 TALLY_STORE_SCRUB=0

# corrupt KEY NODE...: store KEY=1, and change one bit of it on these nodes.
corrupt() {
	key=$1
	shift
	wait_for on 1 set "$key" "$key=1"
	for n; do
		wait_for on "$n" get "$key"
		wait_for on "$n" scrub # an open transaction would undo the flip
	done
	for n; do
		flip "$key=" "$(store_file "$n")"
	done
}

# was_replaced N KEY: the old store, with the corrupt value, is in quarantine.
was_replaced() {
	wait_for grep -qsa "$2=9" "$work/n$1/data/corrupt/state/data.mdb"
}

# expect_restarts N COUNT: one to verify the files, and one after each repair.
expect_restarts() {
	expect_equal "$2" "$(grep -c ' restarted ' "$work/n$1/log")"
}

test_every_reader_leads_to_a_snapshot() {
	start_cluster
	id=$(node_id 2)
	for reader in get append scrub backup compact; do
		corrupt "by-$reader" 2
		value=by-$reader=1
		case $reader in
		get) prints "$value" on 2 --timeout 60 get by-get ;;
		append) wait_for on 1 append by-append + --id once && value=$value+ ;;
		backup) on 2 backup new || : ;; # the restart ends the request
		*) on 2 "$reader" || : ;;
		esac
		was_replaced 2 "by-$reader"
		serves 2 "by-$reader" "$value"
	done
	expect_restarts 2 10
	expect_equal "$id" "$(node_id 2)"
	expect_status 0 on 2 scrub
}

test_a_sole_voter_uses_its_standby() {
	start_node 1
	start_node 2 --join "$(peer 1)" --role standby
	corrupt key 1
	serves 2 key key=1
	serves 1 key key=1
	was_replaced 1 key
}

test_a_corrupt_store_is_not_installed_as_a_snapshot() {
	start_node 1
	corrupt key 1
	launch 2 --join "$(peer 1)"
	logged 2 'the snapshot is corrupt'
	logged 1 'a new snapshot failed verification'
	logged 1 'tally recover'
	not grep -rqa key=9 "$work/n2/data"
}

test_a_single_node_stops_and_is_recovered() {
	start_node 1
	on 1 set good value
	corrupt bad 1
	on 1 compact || : # truncates the log, and then finds the record
	expect_exit 1 'checksum mismatch.*tally recover.*restore a backup' 3
	expect_restarts 1 1
	grep -qa bad=9 "$(store_file 1)"
	refused 1 'add --force' tally recover -D "$work/n1/data" --yes
	grep -q 'lost.*bad' "$work/out" || fail "the key is not named"
	tally recover -D "$work/n1/data" --yes --force
	start_node 1
	prints value on 1 get good
	refused 1 'no such entry' on 1 get bad
	on 1 set bad again
	expect_status 0 on 1 scrub
}

# A start verifies a store of this size only if there is a suspicion.
enlarge() { truncate -s 65M "$(store_file "$1")"; }

test_a_single_node_remembers_its_corruption() {
	start_node 1
	enlarge 1
	corrupt key 1
	on 1 scrub || :
	expect_exit 1 'checksum mismatch' 3
	refused 3 'checksum mismatch.*tally recover' timeout 10 tallyd -D "$work/n1/data" -s "$work/n1/sock"
	flip key= "$(store_file 1)" # restores the bit
	start_node 1
	prints key=1 on 1 get key
	not test -e "$work/n1/data/SUSPECT"
}

test_a_waiting_member_remembers_its_corruption() {
	start_cluster
	enlarge 3
	corrupt key 3
	crash 1 2
	on 3 scrub || :
	logged 3 'until another member supplies a snapshot'
	crash 3
	for n in 3 1 2; do launch $n; done
	was_replaced 3 key
	serves 3 key key=1
}

test_recovery_retains_the_settings_of_the_history() {
	start_node 1
	on 1 history limits --age 30d --bytes 2G --yes
	on 1 history exclude secrets --yes
	on 1 tenant create shop
	on 1 -t shop history exclude cards --yes
	on 1 set good value
	backup=$(on 1 backup new nightly)
	corrupt bad 1
	crash 1
	for option in '' --yes; do
		expect_status 0 tally recover -D "$work/n1/data" --force $option
		expect_match 'the history is lost'
		expect_match 'excluded: cards .tenant shop'
	done
	start_node 1
	for value in 1 2; do
		on 1 set secrets/key $value
		on 1 set good $value
	done
	expect_status 0 on 1 history status
	expect_match '^limits +30d.* 2.0 GiB'
	refused 1 'is excluded' on 1 get --at "$(($(on 1 --json set other 1 | jq .revision) - 3))" secrets/key
	expect_status 0 on 1 -t shop history status
	expect_match '^excluded +cards'
	refused 1 'predecessor.*tally backup list.*tally restore ID' on 1 restore latest good --yes
	expect_status 0 on 1 backup list
	expect_match "$backup"
	on 1 restore nightly good --yes
	prints value on 1 get good
	expect_status 0 on 1 scrub
}

test_all_members_stop_and_one_is_recovered() {
	start_cluster
	corrupt count 1 2 3
	on 1 --timeout 2 append count + || : # every member applies it
	for n in 1 2 3; do
		expect_exit $n 'no other member has an intact store.*tally recover' 3
		grep -qa count=9 "$(store_file $n)"
	done
	tally recover -D "$work/n1/data" --yes --force
	start_node 1
	# The append was not acknowledged, and the other two may have committed it.
	expect_status 0 on 1 get count
	expect_match '^count=1\+?$'
}

test_the_store_stays_until_a_snapshot_fits() {
	start_cluster
	corrupt key 3
	crash 3
	TALLY_MIN_FREE_BYTES=60T launch 3
	logged 3 'not enough disk space'
	grep -qa key=9 "$(store_file 3)"
	crash 3
	launch 3
	serves 3 key key=1
}

run_tests "$@"
