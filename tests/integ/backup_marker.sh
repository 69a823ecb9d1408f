#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A node recognizes its backup directory by a marker, and writes to no other.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # backups and recovery
export TALLY_MIN_FREE_BYTES=1M

start() { start_configured "$1" "backup: {dir: ${2:-volume/repo}}"; }

# Leave a running node with two backups. `outdated` is a copy with only the first
# and no marker, and `foreign` is the location of another cluster.
prepare() {
	start other foreign
	tally backup create
	stop_daemon
	start node
	tally set k v
	tally scrub
	[ ! -e volume ] || fail "a location was created before its first use"
	tally backup create first
	mkdir outdated empty
	cp -a volume/repo/* outdated
	rm outdated/location-*
	tally backup create second
}

refuses_impostors() {
	for impostor in nothing empty outdated foreign; do
		[ $impostor = nothing ] || cp -a $impostor volume/repo
		find volume | sort >before
		refused 1 'not mounted.*tally backup accept' tally backup create
		wait_for has_alarm backup_location
		find volume | sort | diff before -
		rm -rf volume/repo
	done
}

recovers() {
	tally backup create
	wait_for lacks_alarm backup_location
}

test_only_the_marked_directory_is_used() {
	prepare
	mv volume/repo real
	refuses_impostors
	stop_daemon
	start node
	refuses_impostors
	mkdir volume/repo
	cp -a real/* volume/repo
	recovers
	tally backup accept | grep 'misses neither'

	rm -r volume
	touch volume
	refused 1 volume tally backup accept
	rm volume
	tally backup accept | grep accepted
	recovers
	rm -r volume/repo
	mv real volume/repo
	refused 1 replaced tally backup create
	tally backup accept
	recovers
	tally backup verify second
}

# Both the marker and the record of the claim are lost.
test_an_existing_location_is_adopted_once() {
	prepare
	stop_daemon
	rm node/data/claim-* volume/repo/location-*
	mv volume/repo real
	start node
	refuses_impostors
	mv real volume/repo
	recovers
	rm volume/repo/location-*
	refused 1 'lost its file' tally backup create
}

test_a_shared_location_has_one_marker() {
	for name in node other node; do
		start $name
		tally backup create
		stop_daemon
	done
	expect_equal "$(find volume -name 'location-*' | wc -l)" 1
	rm -r volume
	for name in node other; do
		start $name
		refused 1 'on this node' tally backup create
		tally backup accept
		stop_daemon
	done
	start node
	tally backup create
}

test_a_claim_that_cannot_be_recorded_stops_no_backup() {
	start node
	tally backup create
	claim=$(echo node/data/claim-*)
	mkdir "$claim.tmp"
	rm -r volume
	tally backup accept
	tally backup create
	wait_for grep -q 'cannot record the claim' node/log
	rmdir "$claim.tmp"
	tally backup create
	[ -e "volume/repo/$(cat "$claim")" ] || fail "the claim was never recorded"
}

run_tests "$@"
