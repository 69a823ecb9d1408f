#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Staged rollouts among several mirrors. test_fsm_rollout.c has the rules in
# detail, and mirror_fleet.sh the failures of a real service.
# shellcheck disable=SC2016 # the mirror's shell expands its commands
set -eu
. "${top_srcdir:?}/tests/integ/lib.sh"
require jq
. "$top_srcdir/tests/integ/mirror_lib.sh"
start_daemon "$work/a"
cd "$work"
all_have() { has h1/live/v "$1" && has h2/live/v "$1"; }
metric() { tally metrics | grep -qx "tally_mirrors{tenant=\"default\",space=\"keys\",prefix=\"app/\",state=\"$1\"} $2"; }

# This service starts just as a second version is staged; see the end.
tally set late/v good
start_mirror late late --soak 0 --health 'grep -q good live/v' \
	--reload '[ "$(ls -d live/..*.names | wc -l)" = 2 ]'
wait_for reports late '.hosts[0].status == "error"'
tally set late/v bad

echo "a service that has not started yet halts nothing"
tally set app/v 1
! tally rollout app --wait --timeout 1 || fail "succeeded without mirrors"
for h in h1 h2; do
	start_mirror $h app --rollout 1 --lease 5m --reload '[ -e ../started ]' \
		--check 'echo >>../checks; [ ! -e ../broken ]'
done
wait_for all_have 1
touch started
tally rollout app --wait
metric current 2 || fail "metrics"

echo "pause and resume"
tally rollout pause app
tally set app/v 2
wait_for reports app '.paused and [.hosts[].status] == ["waiting", "waiting"]'
all_have 1 || fail "installed during the pause"
tally rollout app resume
tally rollout app --wait
all_have 2 || fail "--wait returned early"

echo "the first failure halts the version, until the rollout is resumed"
rm checks
touch broken
tally set app/v 3
expect_status 1 tally rollout app --wait
expect_err 'halted by .*check exited'
wait_for metric halted 2
expect_status 1 tally mirror app h3 --once
expect_err halted
[ "$(wc -l <checks)" = 1 ] || fail "several hosts tried it"
rm broken
tally rollout resume app
wait_for all_have 3
tally rollout app --local >/dev/null

echo "a host that dies during its turn does not block the rest"
tally set slow/v 1
start_mirror victim slow --rollout 1 --lease 1 --check 'touch checking; sleep 600'
wait_for test -e victim/checking
end_mirror KILL $mirror_pid
tally mirror slow survivor --once --rollout 1 --lease 5m
wait_for reports slow '[.hosts[].status] | sort == ["stale", "stopped"]'
tally rollout forget slow
reports slow '.hosts == []' || fail "not forgotten"

echo "the first version is tested before another replaces it"
wait_for reports late '.hosts[0].status == "failed"'
has late/live/v good || fail "the first version did not return"
stop_daemon
