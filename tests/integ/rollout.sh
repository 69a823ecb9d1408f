#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Staged rollouts among several mirrors. test_fsm_rollout.c has the rules in
# detail, and test_mirror_fleet.py the failures of a real service.
# shellcheck disable=SC2016 # the mirror's shell expands its commands
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq python3
. "$top_srcdir/tests/lib/sh/mirror.sh"
cd "$work"

# Eight fetches stall on one node, and another has a slow link; see the end.
start_daemon "$work/stalled"
stalled_pid=$daemon_pid
mkdir big
for i in 1 2 3 4; do head -c 900000 /dev/urandom >big/$i; done
tally apply big big --yes --name-status
python3 -c 'import signal, socket
fetches = [socket.socket(socket.AF_UNIX) for _ in range(8)]
for s in fetches:
    s.connect("stalled/sock")
    s.sendall(b"POST /db/api/v1/dump/missing?prefix=big/ HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
    assert s.recv(12) == b"HTTP/1.1 200"
open("stalling", "w")
signal.pause()' &
staller_pid=$!
track "$staller_pid"
start_daemon "$work/a"
tally apply big big --yes --name-status
python3 -c 'import socket, threading, time
def copy(source, sink, pause):
    while data := source.recv(2048):
        sink.sendall(data)
        time.sleep(pause)
listener = socket.socket(socket.AF_UNIX)
listener.bind("slow-link")
listener.listen()
while True:
    client, node = listener.accept()[0], socket.socket(socket.AF_UNIX)
    node.connect("a/sock")
    for args in (client, node, 0), (node, client, 0.1):
        threading.Thread(target=copy, args=args).start()' 2>/dev/null &
link_pid=$!
track "$link_pid"
wait_for test -S slow-link
start_mirror distant big -s "$work/slow-link"

all_have() { has_content h1/live/v "$1" && has_content h2/live/v "$1"; }
counts_mirrors() { tally metrics | grep -qx "tally_mirrors{tenant=\"default\",space=\"keys\",prefix=\"app/\",state=\"$1\"} $2"; }

# This service starts just as a second version is staged; see the end.
tally set late/v good
start_mirror late late --soak 0 --health 'grep -q good live/v' \
	--reload '[ "$(ls -d state/*.*/live | wc -l)" = 2 ]'
wait_for rollout_is late '.hosts[0].status == "error"'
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
counts_mirrors current 2 || fail "metrics"

echo "pause and resume"
refused 1 'no files and no mirrors' tally rollout pause ap
tally rollout pause app
tally set app/v 2
wait_for rollout_is app '.paused and [.hosts[].status] == ["waiting", "waiting"]'
all_have 1 || fail "installed during the pause"
tally rollout app resume
tally rollout app --wait
all_have 2 || fail "--wait returned early"

echo "the first failure halts the version, until the rollout is resumed"
rm checks
touch broken
tally set app/v 3
refused 1 'halted by .*check exited' tally rollout app --wait
expect_err 'tally rollout resume app/'
wait_for counts_mirrors halted 2
tally mirror app h3 --once
refused 1 halted tally mirror app h3 --once
has_content h3/v 2 || fail "a new host lacks the last good version"
[ "$(wc -l <checks)" = 1 ] || fail "several hosts tried it"
rm broken
tally rollout resume app
wait_for all_have 3
tally rollout app --local >/dev/null

echo "a host that dies during its turn does not block the rest"
tally set slow/v 1
start_mirror victim slow --rollout 1 --lease 1 --check 'touch checking; sleep 600'
wait_for test -e victim/checking
end_mirror KILL "$mirror_pid"
tally mirror slow survivor --once --rollout 1 --lease 5m
wait_for rollout_is slow '[.hosts[].status] | sort == ["stale", "stopped"]'
tally rollout forget slow
rollout_is slow '.hosts == []' || fail "not forgotten"

echo "the first version is tested before another replaces it"
wait_for rollout_is late '.hosts[0].status == "failed"'
has_content late/live/v good || fail "the first version did not return"

echo "a mirror reports during a long fetch"
wait_for rollout_is big '.hosts | length == 1 and .[0].version == null'
end_mirror KILL $link_pid
stop_daemon

echo "stalled fetches make way for other hosts"
wait_for test -e stalling
tally -s stalled/sock mirror big latecomer --once
cmp big/4 latecomer/4
end_mirror KILL $staller_pid
daemon_pid=$stalled_pid

if [ -n "${TEST_FULL-}" ]; then
	export TALLY_SOCKET="$work/stalled/sock"
	echo "--once and --wait outlast a busy node"
	for i in 1 2 3 4 5 6 7 8; do
		tally dump big/ | { head -c 1 >"dumping$i" && sleep 15; } &
		wait_for test -s "dumping$i"
	done
	tally rollout big --wait &
	waiter=$!
	tally mirror big patient --once
	wait $waiter

	echo "--once outlasts a pause of the node during its turn"
	tally mirror big paused --once --rollout 1 --check "kill -STOP $daemon_pid; touch stopped" &
	waiter=$!
	wait_for test -e stopped
	sleep 3
	kill -CONT "$daemon_pid"
	wait $waiter
fi
stop_daemon
