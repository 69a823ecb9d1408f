#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A three-node cluster through the CLI and HTTP: joining, reads and writes on
# any node, membership, leadership, and stopped, wiped or removed nodes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/rolling.sh"
use_socket # membership and replication

require curl jq python3

keep_leader

# get N ROUTE [CURL_OPTION...]: send a request to the node, and save the response.
get() {
	route=$2 get_node=$1
	shift 2
	at "$get_node" request "$route" "$@"
}

# expect STATUS PATTERN: check the last response.
expect() {
	[ "$http_status" = "$1" ] || fail "$route: $http_status, not $1: $(cat "$work/out")"
	expect_match "$2"
}

# lists_voters N COUNT: `tally member list` shows that many healthy voters.
lists_voters() {
	[ "$(on "$1" member list | grep -cE '^[ *] [0-9]+ +voter +[a-z]+ +alive ')" -eq "$2" ]
}

# Form a cluster with the key `first`. Its leader is $l, and $f and $g follow.
form() {
	start_cluster
	on 1 set first value
	wait_for find_leader 1 2 3
	l=$leader f=$((leader % 3 + 1))
	g=$((f % 3 + 1))
}

# Start node 1 without a secret, so that it makes one.
start_founder() {
	start_daemon "$work/n1" --listen-peer "$(peer 1)"
	on 1 set first value
}

field() { # N NAME: of its status document
	on "$1" status -l | sed -n "s/^$2  *//p" | head -n 1
}

field_is() {
	[ "$(field "$1" "$2")" = "$3" ]
}

# role_is N ID ROLE: as node N sees it
role_is() {
	on "$1" member list | grep -qE "^[ *] $2 +$3 "
}

test_first_node_makes_the_secret() {
	start_founder
	secret=$work/n1/data/secret
	[ "$(stat -c '%a %s' "$secret")" = "600 65" ] || fail "$(stat "$secret")"
	! grep -q "$(cat "$secret")" "$work/n1/log" || fail "the log has the secret"
	get 1 /db/api/v1/config
	! grep -q "$(cat "$secret")" "$work/out" || fail "config has the secret"
	grep -q 'bootstrapped a new cluster .*and --join' "$work/n1/log" ||
		fail "missing log message: $(cat "$work/n1/log")"
	role_is 1 "$(node_id 1)" voter || fail "$(on 1 member list)"
}

test_who_may_join() {
	start_founder
	expect_status 1 timeout 60 tallyd -D "$work/x" -s "$work/x.sock" \
		--join "$(peer 1)" --listen-peer 127.0.0.1:0
	expect_err "cluster secret is missing: copy DATA_DIR/secret"
	head -c 32 /dev/zero | tr '\0' x >"$work/bad-secret"
	expect_status 1 timeout 60 tallyd -D "$work/x" -s "$work/x.sock" \
		--join "$(peer 1)" --secret-file "$work/bad-secret"
	expect_err "chmod 600"

	# A node with existing data cannot join.
	start_daemon "$work/n8"
	stop_daemon
	chmod 600 "$work/bad-secret"
	expect_status 1 timeout 60 tallyd -D "$work/n8/data" -s "$work/x.sock" \
		--join "$(peer 1)" --secret-file "$work/bad-secret"
	expect_err "already holds data of its own; join with an empty data"

	# Neither can a restored node.
	backup=$(on 1 backup new joins)
	expect_status 0 tally restore -D "$work/x-restored" \
		--from "$work/n1/data/backups/$backup/data"
	expect_status 1 timeout 60 tallyd -D "$work/x-restored" \
		-s "$work/x.sock" --join "$(peer 1)" \
		--secret-file "$work/bad-secret"
	expect_err "already holds data of its own; join with an empty data"

	# A node with the wrong secret is rejected, reports why, and can be
	# stopped.
	launch 4 --join "$(peer 1)"
	wait_for on 4 --timeout 1 ping
	get 4 /health
	expect 200 '"ok"'
	get 4 /readyz
	expect 503 joining
	get 4 /status
	expect 200 '"role":"joining"'
	get 4 '/db/api/v1/get?key=first&consistency=local'
	expect 503 joining
	expect_status 3 on 4 --timeout "$refusal_timeout" set a b
	expect_status 0 on 4 status
	stop_node 4
	[ ! -e "$work/n4/sock" ] || fail "the socket is still there"
	[ "$(on 1 member list | wc -l)" -eq 2 ] || fail "an unauthenticated node is a member"
}

test_join() {
	start_founder
	cp -p "$work/n1/data/secret" "$work/secret"
	for n in 2 3; do
		launch $n --join "127.0.0.1:1,$(peer 1)"
	done
	wait_for is_ready 2
	wait_for is_ready 3
	for n in 1 2 3; do
		wait_for lists_voters $n 3
		wait_for field_is $n failures_tolerated 1
	done
	for n in 2 3; do
		wait_for grep -q \
			"joined the cluster node_id=$(node_id $n) leader_id=$(node_id 1)" \
			"$work/n$n/log"
		[ ! -e "$work/n$n/data/secret" ] || fail "node $n has made a secret"
		prints value on $n get first
	done
}

test_any_node_takes_any_request() {
	form
	for n in 1 2 3; do
		get $n /db/api/v1/set -d "{\"key\":\"at$n\",\"value\":\"v$n\"}" \
			-H "Idempotency-Key: at$n"
		expect 200 '"version":1'
		etag=$(header ETag)
		revision=$(header X-Tally-Revision)
		[ "$etag" = "\"$revision\"" ] || fail "ETag $etag, revision $revision"
		# The write is visible on every node, and a retry has no effect.
		for m in 1 2 3; do
			get $m "/db/api/v1/get?key=at$n"
			expect 200 "\"v$n\""
			[ "$(header ETag)" = "$etag" ] || fail "ETag at $m: $(header ETag)"
			get $m /db/api/v1/set -H "Idempotency-Key: at$n" \
				-d "{\"key\":\"at$n\",\"value\":\"v$n\"}"
			expect 200 '"version":1'
			[ "$(header X-Tally-Revision)" = "$revision" ] ||
				fail "a repetition made revision $(header X-Tally-Revision)"
		done
		get $n /db/api/v1/cas \
			-d "{\"key\":\"at$n\",\"old_value\":\"no\",\"new_value\":\"x\"}"
		expect 409 TALLY_ECOMPARE
		get $n /db/api/v1/set -d "{\"key\":\"at$n\",\"value\":\"w\"}" \
			-H 'If-Match: "1"'
		expect 412 TALLY_EPRECOND
	done
	for i in $(seq 60); do
		on $((i % 3 + 1)) set counter "$i"
		prints "$i" on $(((i + 1) % 3 + 1)) get counter
	done
}

test_consistency() {
	form
	for n in 1 2 3; do serves $n first value; done
	for n in 1 2 3; do
		get $n '/db/api/v1/get?key=first&consistency=local'
		expect 200 value
		get $n '/db/api/v1/get?key=first&consistency=bounded:5000'
		expect 200 value
		get $n '/db/api/v1/get?key=first&consistency=bounded:0'
		expect 200 value
		for bad in bounded: bounded:x bounded:-1 strong; do
			get $n "/db/api/v1/get?key=first&consistency=$bad"
			expect 400 consistency
		done
		get $n '/db/api/v1/get?key=first&min_revision=99999999&consistency=local'
		expect 503 TALLY_EAGAIN
	done
}

test_leader() {
	form
	for n in 1 2 3; do
		expect_status 0 on $n leader show
		grep -qx "$(node_id "$l") $(peer "$l") [^ ][^ ]*" "$work/out" ||
			fail "leader show printed: $(cat "$work/out")"
	done
	get 2 /db/api/v1/leader
	expect 200 "\"leader\":\"$(node_id "$l")\""
	to=$((l % 3 + 1))
	asked=$((to % 3 + 1))
	expect_status 0 on $asked leader transfer "$(node_id $to)"
	wait_for field_is $to role leader
	expect_status 0 on $asked set after transfer
	expect_status 0 on $asked leader transfer
	wait_for find_leader 1 2 3
	[ "$leader" != $to ] || fail "the leader is still $to"
	expect_status 1 on 1 leader transfer 12345
	refused 1 'no member named' on 1 leader transfer x
	get 1 /db/api/v1/leader -d '{}'
	expect 400 transfer
}

test_a_host_selects_its_only_member() {
	start_node 1 --name "db1-$(peer 1 | cut -d : -f 2)"
	launch 2 --join "$(peer 1)" --name "db2-$(peer 2 | cut -d : -f 2)"
	launch 3 --join "$(peer 1)" --name db-3
	wait_until_formed
	expect_status 0 on 3 leader transfer db2
	wait_for field_is 2 role leader
	refused 1 'no member named "db"; the members are: .*db-3' on 2 member remove db
	refused 1 "several members .*db1-[0-9]+ .$(node_id 1) at " on 2 member remove 127.0.0.1
	refused 1 'this node is db2-' on 2 shutdown --node db1
	expect_status 0 on 2 member remove db1
	wait_for is_gone 2 "$(node_id 1)"
}

test_members() {
	form
	refused 1 'is already a voter' on $f member promote "$(node_id $f)"
	refused 1 'no member 12345' on 1 member remove 12345
	expect_status 1 on 1 member remove x
	expect_status 2 on 1 member add 5
	get 1 /db/api/v1/member -d '{"verb":"eat","id":"5"}'
	expect 400 verb
	get 1 /db/api/v1/member -d '{"verb":"remove"}'
	expect 400 id
	get 1 '/db/api/v1/join?followerId=5'
	expect 400 'followerAddr.* is missing'
	get 1 '/db/api/v1/join?followerId=x&followerAddr=a:1'
	expect 400 'followerId.* must be'
	get 2 '/db/api/v1/join?followerId=5&followerAddr=127.0.0.1:1'
	[ "$http_status" = 200 ] || fail "join: $http_status $(cat "$work/out")"
	[ ! -s "$work/out" ] || fail "join answered $(cat "$work/out")"
	wait_for role_is 3 5 spare
	expect_status 0 on 3 member remove 5
	wait_for is_gone 1 5

	expect_status 0 on $f member demote "$(node_id $f)"
	wait_for role_is "$l" "$(node_id $f)" standby
	wait_for field_is "$l" failures_tolerated 0
	expect_status 0 on "$l" set at standby
	prints standby on $f get at
	expect_status 0 on $f member promote "$(node_id $f)"
	wait_for role_is "$l" "$(node_id $f)" voter
	wait_for field_is "$l" failures_tolerated 1

	# The leader can demote itself by transferring leadership first.
	expect_status 0 on "$l" member demote "$(node_id "$l")"
	expect_out "node $(node_id "$l") is now a standby"
	wait_for role_is "$l" "$(node_id "$l")" standby
	expect_status 0 on "$l" member promote "$(node_id "$l")"
	for n in 1 2 3; do
		wait_for lists_voters $n 3
	done
}

is_gone() { # N ID: node N knows of no such member
	! on "$1" member list | grep -q "^[ *] $2 "
}

unreachable() { # N ID
	on "$1" member list | grep -qE "^[ *] $2 .* unreachable "
}

# With one of three voters down, no other voter may be removed.
test_quorum_is_kept() {
	export TALLY_RAFT_ELECTION_TIMEOUT_MS=3000 # each refusal takes twice as long
	form
	crash $g
	refused 1 'cluster secret is missing' \
		timeout 60 tallyd -D "$work/n$g/data" -s "$work/n$g/sock" --listen-peer 127.0.0.1:0
	wait_for holds "$l" "any(.members[]; .id == \"$(node_id $g)\" and .last_contact_ms > 1000)"
	wait_for unreachable "$l" "$(node_id $g)"
	on "$l" member list | grep -qE "^[ *] $(node_id $g) +voter +unknown +unreach" ||
		fail "an unreachable member's state: $(on "$l" member list)"
	on "$l" status -l | grep -q "^alarms .*unreachable:$(node_id $g)" ||
		fail "no alarm: $(on "$l" status)"
	expect_status 0 on $f set with one-down
	for verb in demote remove; do
		refused 1 quorum on $f member $verb "$(node_id $f)"
	done
	start_node $g
	wait_for lists_voters "$l" 3
	prints one-down on $g get with
}

# A node reports that it has lost the quorum.
test_alone() {
	export TALLY_RAFT_ELECTION_TIMEOUT_MS=1000
	form
	pause_process "$(pid_of $f)" "$(pid_of $g)"
	wait_for has_no_leader "$l"
	on "$l" member list | grep -qE "^[*] $(node_id "$l") +voter +follower +no_leader " ||
		fail "without a quorum: $(on "$l" member list)"
	expect_status 0 on "$l" status
	expect_match '^leader +none$'
	expect_match '^critical .*there is no leader, so nothing can be written'
	kill -CONT "$(pid_of $f)" "$(pid_of $g)"
	wait_for lists_voters "$l" 3
}

has_no_leader() { # N
	on "$1" cluster | grep -qE '^leader +none$'
}

# Stopping the leader fails no writes on the other nodes. The timeouts are so long
# that a stop which waited for one would fail the test.
test_stop_of_the_leader() {
	export TALLY_RAFT_ELECTION_TIMEOUT_MS=60000 TALLY_DRAIN_TIMEOUT=3600
	form
	writers=
	for n in $f $g; do
		write_until "$n" "$work/stop" &
		writers="$writers $!"
		track $!
	done
	wait_for test -s "$work/acked$f"
	wait_for test -s "$work/acked$g"
	kill -TERM "$(pid_of "$l")"
	wait_for has_exited "$(pid_of "$l")"
	expect_status 0 reap "$(pid_of "$l")"
	seen=$(wc -l <"$work/acked$f")
	wait_for has_lines "$work/acked$f" $((seen + 20))
	: >"$work/stop"
	for w in $writers; do
		reap "$w" || fail "a write failed: $(cat "$work"/write-err*)"
	done
	not grep 'abandoning jobs' "$work/n$l/log"
	start_node "$l"
	[ "$(cat "$work"/n?/log | grep -c 'bootstrapped a new cluster')" -eq 1 ] ||
		fail "a node bootstrapped a new cluster"
	for n in $f $g; do
		while read -r key; do
			expect_status 0 on "$l" get "$key"
		done <"$work/acked$n"
	done
	wait_for lists_voters "$l" 3
}

write_until() { # N FILE
	k=0
	while [ ! -e "$2" ]; do
		k=$((k + 1))
		on "$1" set --id "w$1-$k" "w$1-$k" x 2>"$work/write-err$1" || return 1
		echo "w$1-$k" >>"$work/acked$1"
	done
}

test_rolling_restart() {
	form
	roll -d 0 -t 60 "$work/n1/sock" "$work/n2/sock" "$work/n3/sock"
	expect_equal "$(sort restarted | xargs)" '1 2 3'
}

# A node that lost its log must not rejoin under its old id.
test_wiped_node() {
	form
	old=$(node_id $f)
	stop_node $f
	rm -r "$work/n$f/data"
	start_node $f --node-id "$old" --join "$(peer "$l")"
	[ "$(node_id $f)" != "$old" ] || fail "it has its old id"
	wait_for lists_voters "$l" 3
	wait_for is_gone $f "$old"
	wait_for field_is "$l" failures_tolerated 1
	prints value on $f get first
}

# Streams start after the read barrier. They must retain their request
# parameters across it, and a disconnect during it must not leak a stream.
test_streams() {
	form
	python3 "${top_srcdir:?}/tests/lib/ws.py" "$work/n$f/sock" \
		'/db/api/v1/events/subscribe?topic=t' 1 \
		>"$work/ws" 2>"$work/ws.err" &
	ws=$!
	track "$ws"
	wait_for grep -q ready "$work/ws.err"
	expect_status 0 on "$l" publish t hello
	reap "$ws" || fail "WebSocket: $(cat "$work/ws.err")"
	grep -q '"data":"hello"' "$work/ws" || fail "WebSocket: $(cat "$work/ws")"
	python3 -c '
import socket, sys
for _ in range(300):
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(sys.argv[1])
        s.sendall(b"GET /db/api/v1/watch HTTP/1.1\r\nHost: t\r\n\r\n")
' "$work/n$f/sock"
	wait_for at "$f" metric_is tally_watch_streams 0
}

test_removed_node() {
	form
	expect_status 0 on "$l" member remove "$(node_id $f)"
	wait_for is_gone "$l" "$(node_id $f)"
	wait_for out_of_service $f
	get $f /health
	expect 200 '"status"'
	get $f '/db/api/v1/get?key=first&consistency=local'
	expect 503 'no longer a member'
	expect_status 3 on $f --timeout "$refusal_timeout" set a b
	# After a restart, it no longer remembers a leader.
	stop_node $f
	launch $f
	wait_for out_of_service $f
	expect_status 0 on $f status
	! grep no_leader "$work/out" || fail "the status blames the other members"
	grep -q "^status  *unavailable" "$work/out"
	grep -q tallyd-setup "$work/out"
	stop_node $f
	expect_status 0 on "$l" set two left
}

out_of_service() {
	get "$1" /readyz
	[ "$http_status" = 503 ] && grep -q 'no longer a member' "$work/out"
}

run_tests "$@"
