#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A committed command that fails at every start is named, and can be refused.
# The daemon is linked with faulty_set.c, so `tally set bad FAULT` fails.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # backups and recovery
require jq

# The crashes are deliberate, so they need no core file or sanitizer report.
# shellcheck disable=SC3045 # dash has this option
ulimit -c 0
faulty="env PATH=${top_builddir:?}/tests/integ/faulty:$PATH
	ASAN_OPTIONS=${ASAN_OPTIONS-}:handle_segv=0:handle_abort=0
	TSAN_OPTIONS=${TSAN_OPTIONS-}:handle_segv=0:handle_abort=0"
wrapper=$faulty
dir=$work/n1/data

dies() { # N
	wait_for has_exited "$(pid_of "$1")"
	not reap "$(pid_of "$1")"
}

# submit FAULT: send the bad command to node 1, without a retry.
submit() {
	not at 1 http set -d "{\"key\":\"bad\",\"value\":\"$1\"}"
}

# stopped_by FAULT: start node 1, and make it fail.
stopped_by() {
	start_node 1
	on 1 set before "$1"
	submit "$1"
	dies 1
}

# diagnose N: set $name to the command that the doctor advises to refuse.
diagnose() {
	expect_status 2 tally doctor -D "$work/n$1/data"
	name=$(sed -n 's/^FAIL .*tally recover -D .* --refuse \([0-9.]*\).$/\1/p' "$work/out")
	[ -n "$name" ] || fail "no command is named: $(cat "$work/out")"
}

refuse() { # [ARGUMENT...]
	tally recover -D "$dir" --refuse "$name" --yes "$@"
}

checksums() {
	find "$dir" -type f ! -name reserve -exec cksum {} + | sort
}

collect_reports() {
	for n in 1 2 3; do
		tally recover -D "$work/n$n/data" --report >"$work/r$n"
	done
}

test_each_kind_of_failure_is_named_and_refused() {
	for kind in 'error:internal error' 'inconsistent:failed consistency check' \
		'assert:failed assertion' crash:crash overflow:crash lmdb:crash 'late:internal error'; do
		stopped_by "${kind%:*}"
		: >n1/log
		launch 1
		dies 1
		diagnose 1
		what="set by [^ ]+@[^ ]+: ${kind#*:}"
		expect_match "^FAIL committed command $name failed \($what\)"
		expect_match "CRITICAL .* command=$name what=\"$what\".* key=bad .*doctor -D $dir" n1/log
		not grep -E 'corrupt|unusable|store failed' n1/log out
		refuse
		start_node 1
		prints "${kind%:*}" on 1 get before
		refused 1 'no such' on 1 get bad
		stop_node 1
	done
	doctor_passes -D "$dir"
	[ ! -e "$dir/RECOVERED" ] || fail "a single node has become another cluster"
}

test_other_failures_are_not_attributed_to_the_command() {
	for kind in eio enomem alloc thread; do
		# ThreadSanitizer overwrites errno before it calls a signal handler.
		[ "$kind:${enable_sanitizers:?}" != alloc:thread ] || continue
		stopped_by $kind
		not grep 'command failed' n1/log
		doctor_passes -D "$dir"
		rm -r n1
	done
}

test_the_rest_of_the_entry_is_applied() {
	stopped_by batch
	diagnose 1
	refuse
	# An interrupted rewrite of a segment may leave such a file.
	cp "$dir/raft/open-1" "$dir/raft/open-1.tmp"
	start_node 1
	prints batch on 1 get left
	prints batch on 1 get right
	refused 1 'no such' on 1 get bad
}

test_a_failure_after_several_commands_blames_none() {
	stopped_by late-batch
	expect_status 2 tally doctor -D "$dir"
	expect_match '^FAIL .*whole entry.*restore a backup$'
	read -r name _ <"$dir/FAILED_COMMAND"
	refused 1 'no single command' refuse
}

# A correct daemon writes the log, and the older store lacks all of its writes.
test_writes_around_two_bad_commands_are_retained() {
	wrapper=
	start_node 1
	stop_node 1
	cp "$(store_file 1)" older
	start_node 1
	on 1 set before 1
	on 1 set bad error
	on 1 set between 2
	on 1 set bad crash
	on 1 set after 3
	crash 1
	cp older "$(store_file 1)"
	wrapper=$faulty
	for cause in 'internal error' crash; do
		launch 1
		dies 1
		diagnose 1
		expect_match ": $cause"
		refuse
	done
	start_node 1
	expect_equal "$(on 1 get before) $(on 1 get between) $(on 1 get after)" '1 2 3'
	refused 1 'no such' on 1 get bad
}

test_nothing_changes_without_the_exact_request() {
	stopped_by error
	diagnose 1
	checksums >sums
	for option in --force "--refuse=${name%.*}" "--refuse=${name}0" "--refuse=1$name"; do
		refused 1 "tally recover -D $dir --refuse $name" tally recover -D "$dir" --yes "$option"
	done
	expect_status 0 tally recover -D "$dir" --refuse "$name"
	expect_match "will be refused: command $name"
	# The record of another entry with the same index is not accepted.
	mv "$dir/FAILED_COMMAND" record
	sed 's/ [^ ]*/ 1/' record >"$dir/FAILED_COMMAND"
	refused 1 'this log lacks' refuse
	mv record "$dir/FAILED_COMMAND"
	checksums | cmp sums
	refuse
	checksums >sums
	refused 1 'already refused' refuse
	checksums | cmp sums
}

test_a_command_that_succeeds_later_cannot_be_refused() {
	stopped_by crash
	diagnose 1
	wrapper=
	start_node 1
	prints crash on 1 get bad
	crash 1
	doctor_passes -D "$dir"
	refused 1 'no command has failed' refuse
}

either_has_exited() {
	has_exited "$(pid_of 1)" || has_exited "$(pid_of 2)"
}

# cluster_recovers_from FAULT: node 3 is down meanwhile, so its log is shorter.
cluster_recovers_from() {
	start_cluster
	stop_node 3
	wait_for on 1 set before 1
	submit "$1" &
	client=$!
	wait_for either_has_exited
	for pid in "$(pid_of 1)" "$(pid_of 2)"; do
		end_process KILL "$pid"
	done
	wait $client
	collect_reports
	name=$(jq -rs 'map(.failed_command // empty)[0] | split(" ")[0]' r1 r2)
	best=$(jq -s 'to_entries | max_by(.value |
		[.last_term, .last_index, -(.node_id | tonumber)]).key + 1' r1 r2)
	# Only one node accepts, even if the logs are equal.
	dir=$work/n$((3 - best))/data
	refused 1 "recover on node .*@$(peer "$best") instead" refuse r1 r2 r3
	dir=$work/n3/data
	refused 1 'recover on node' refuse r1 r2
	refused 1 'this log lacks' refuse r1 r2 --force
	dir=$work/n$best/data
	refused 1 'may have executed' refuse r1 r2

	# Interrupt the recovery after it has modified the log. It must also resume on a
	# node that knows of the failure only from a report.
	[ "$1" != assert ] || rm -f "$dir/FAILED_COMMAND"
	rm "$dir/log-mark"
	mkdir "$dir/log-mark"
	refused 1 log-mark refuse r1 r2 r3
	launch "$best"
	expect_exit "$best" 'a recover did not finish'
	rmdir "$dir/log-mark"
	refuse r1 r2 r3

	start_node "$best"
	for n in $((3 - best)) 3; do
		rm -r "n$n/data"
		launch "$n" --join "$(peer "$best")"
	done
	wait_for_three_voters
	wait_for on 3 set after 2
	serves 3 before 1
	refused 1 'no such' on 3 get bad
	wait_for are_identical 1 2 3
}

test_a_cluster_recovers_from_an_error() {
	cluster_recovers_from error
}

test_a_cluster_recovers_from_an_assertion() {
	cluster_recovers_from assert
}

test_a_cluster_recovers_from_a_crash() {
	cluster_recovers_from crash
}

test_a_command_that_other_nodes_execute_cannot_be_refused() {
	wrapper=
	start_node 2
	launch 3 --join "$(peer 2)"
	wrapper=$faulty
	launch 1 --join "$(peer 2)"
	wait_until_formed
	wait_for on 2 set bad inconsistent
	dies 1
	diagnose 1
	expect_match 'If only this node fails.*--join'
	[ ! -e "$dir/corrupt" ] || fail "an intact node has repaired itself"
	serves 3 bad inconsistent
	stop_node 3 2
	collect_reports
	refused 1 'has executed that command' refuse r2 r3 --force
}

run_tests "$@"
