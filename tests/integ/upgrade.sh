#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Rolling upgrade, rollback and finalization under load. The "next" release is
# tallyd linked with next_format.c, and supports one more log format.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # membership and replication
require curl jq
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/rolling.sh"

next="env PATH=${top_builddir:?}/tests/integ/next:$PATH"
wrapper=

roll_all() {
	roll -d 0 "$work/n1/sock" "$work/n2/sock" "$work/n3/sock"
}

# state_is N STATE FORMAT
state_is() {
	[ "$(on "$1" --json upgrade status | jq -r '"\(.state) \(.format)"')" = "$2 $3" ]
}

says_unfinalized() {
	on "$1" --json status |
		jq -e 'any(.reasons[]; .kind == "unfinalized" and .severity == "notice")' >/dev/null
}

# Print the formats of the entries in the Raft logs.
logged_formats() {
	python3 -c '
import glob, re, sys
print(*sorted({version[0] for name in glob.glob(sys.argv[1] + "/n?/data/raft/*")
               for version in re.findall(rb"TLE1(.)\0\0\0", open(name, "rb").read(), re.S)}))' "$work"
}

# Increment a counter until $work/stop exists. No request may fail.
write_on() {
	count=0
	until [ -e "$work/stop" ]; do
		count=$((count + 1))
		[ "$(tally -s "$all_sockets" --timeout 60 bump "counter/$1")" = $count ] ||
			fail "increment $count of $1 failed, or was applied twice"
	done
	echo $count >"$work/count$1"
}

start_cluster
on 1 set before upgrade
old=$(on 1 --json upgrade status | jq .format)
new=$((old + 1))
prints "the cluster already writes format $old" on 1 upgrade finalize
writers=
for w in a b; do
	write_on $w &
	writers="$writers $!"
done
daemon_pids="$daemon_pids $writers"

echo "a mixed cluster cannot be finalized, through either release"
wrapper=$next
restart_node 3
for n in 1 3; do
	wait_for state_is $n incomplete "$old"
	refused 1 "does not support format $new" on $n upgrade finalize
	wait_for says_unfinalized $n
done

echo "a complete upgrade does not raise the format, and can be rolled back"
roll_all
wait_for state_is 1 ready "$old"
wrapper=
roll_all
for n in 1 2 3; do wait_for state_is $n finalized "$old"; done
[ "$(logged_formats)" = "$old" ] || fail "the logs have formats $(logged_formats)"

echo "finalizing needs every member"
wrapper=$next
roll_all
stop_node 2
wait_for state_is 1 incomplete "$old"
refused 1 'is unreachable' on 1 upgrade finalize
start_node 2
wait_for state_is 1 ready "$old"
on 1 upgrade status | grep -q "^format $old: .*tally upgrade finalize" || fail "no next step"
says_unfinalized 1 || fail "the status does not mention the upgrade"
expect_status 0 on 1 upgrade finalize
for n in 1 2 3; do wait_for state_is $n finalized "$new"; done
on 2 set after finalization
! says_unfinalized 2 || fail "the status still mentions the upgrade"
[ "$(logged_formats)" = "$old $new" ] || fail "the logs have formats $(logged_formats)"

echo "the old release now refuses the data, leaves it intact, and cannot join"
wait_for_three_voters
stop_node 2
expect_status 3 timeout 60 tallyd -D "$work/n2/data" -s "$work/n2/sock" \
	--listen-peer "$(peer 2)" --secret-file "$work/secret"
expect_err "upgrade to log format $new was finalized"
start_node 2
wait_for state_is 2 finalized "$new"
wrapper=
launch 4 --join "$(peer 1)"
logged 4 "this cluster writes format $new"
wait_for_three_voters

touch "$work/stop"
for pid in $writers; do wait "$pid" || fail "a writer failed"; done
for w in a b; do
	for n in 1 2 3; do
		[ "$(on $n get counter/$w)" = "$(cat "$work/count$w")" ] || fail "node $n lost writes"
	done
done
echo "$(cat "$work/counta") + $(cat "$work/countb") increments"

echo "a single node follows the same rules, even if no client has written to it"
start_daemon "$work/single"
wait_for grep -qr TLE1 "$work/single/data/raft"
stop_daemon
PATH=$top_builddir/tests/integ/next:$PATH
start_daemon "$work/single"
tally set key value
expect_status 0 tally upgrade finalize
expect_match "now writes format $new"
kill_daemon
start_daemon "$work/single"
prints "the cluster already writes format $new" tally upgrade finalize
expect_status 0 tally get key
tally backup create
stop_daemon
refused 1 'later version' "$top_builddir/tally" restore --from "$work/single/data/backups" \
	-D "$work/never"

echo "a new cluster has the newest format, even if its first start fails"
port=$(free_ports 1)
start_daemon "$work/occupant" --listen-public "127.0.0.1:$port"
for n in 1 2 3 4 5; do
	mkdir "$work/new$n"
	expect_status 1 tallyd -D "$work/new$n/data" -s "$work/new$n/sock" \
		--listen-public "127.0.0.1:$port"
done
stop_daemon
for n in 1 2 3 4 5; do
	start_daemon "$work/new$n"
	tally set key value
	prints "the cluster already writes format $new" tally upgrade finalize
	stop_daemon
done
