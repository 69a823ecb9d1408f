#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A three-node cluster through the CLI and HTTP: joining, reads and writes on
# any node, membership, leadership, and stopped, wiped or removed nodes.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

# --- nodes: data in $work/nN/data, messages in $work/nN/log, socket $work/nN/sock

export TALLY_RAFT_ELECTION_TIMEOUT_MS=3000 # machine load must not cause an election

# launch N [OPTION...]: does not wait; its process is in $work/nN/pid.
launch() {
	node=$work/n$1
	mkdir -p "$node"
	shift
	[ ! -e "$work/secret" ] || set -- --secret-file "$work/secret" "$@"
	tallyd -D "$node/data" -s "$node/sock" --listen-peer 127.0.0.1:0 "$@" \
		>>"$node/log" 2>&1 &
	echo $! >"$node/pid"
	daemon_pids="$daemon_pids $!"
}

# on N COMMAND...: tally at that node
on() {
	node=$1
	shift
	tally -s "$work/n$node/sock" "$@"
}

# get N ROUTE [CURL-OPTION...]: body in $work/out, status in $status, headers in
# $work/headers
get() {
	route=$2
	sock=$work/n$1/sock
	shift 2
	status=$(curl -s --max-time 60 -o "$work/out" -D "$work/headers" \
		-w '%{http_code}' --unix-socket "$sock" "$@" "http://tally$route") || :
}

# expect STATUS PATTERN: check the last response.
expect() {
	[ "$status" = "$1" ] || fail "$route: $status, not $1: $(cat "$work/out")"
	grep -q -- "$2" "$work/out" ||
		fail "$route: '$(cat "$work/out")' has no $2"
}

header() {
	tr -d '\r' <"$work/headers" | sed -n "s/^$1: //p"
}

address() {
	sed -n 's/.*peer link listening address=\([^ ]*\).*/\1/p' \
		"$work/n$1/log" | tail -n 1
}

has_address() {
	[ -n "$(address "$1")" ]
}

is_ready() {
	kill -0 "$(cat "$work/n$1/pid")" && on "$1" --timeout 1 health
}

field() { # N NAME: of its status document
	on "$1" --timeout 2 status -l | sed -n "s/^$2  *//p" | head -n 1
}

field_is() {
	[ "$(field "$1" "$2")" = "$3" ]
}

id() {
	sed -n 's/.*"node_id":"\([0-9]*\)".*/\1/p' "$work/n$1/data/node.json"
}

# role_is N ID ROLE: as node N sees it
role_is() {
	on "$1" member list | grep -qE "^[ *] $2 +$3 "
}

# healthy N COUNT: node N reports COUNT healthy voters.
healthy() {
	[ "$(on "$1" member list | grep -cE '^[ *] [0-9]+ +voter +[a-z]+ +alive ')" -eq "$2" ]
}

leader() { # N...: which of these nodes leads
	for l; do
		! field_is "$l" role leader || echo "$l"
	done
}

one_leads() {
	[ "$(leader "$@" | wc -l)" -eq 1 ]
}

# end N: stop gracefully; the exit status must be 0.
end() {
	pid=$(cat "$work/n$1/pid")
	kill -TERM "$pid"
	status=0
	wait "$pid" || status=$?
	forget "$pid"
	[ "$status" -eq 0 ] || fail "node $1 exited with $status"
}

kill_node() {
	pid=$(cat "$work/n$1/pid")
	kill -KILL "$pid"
	wait "$pid" 2>/dev/null || :
	forget "$pid"
}

again() { # N [OPTION...]: start it again, and wait until it is ready
	again_n=$1
	launch "$@"
	wait_for is_ready "$again_n"
}

# --- the tests, in this order

test_first_node_makes_the_secret() {
	launch 1
	wait_for is_ready 1
	secret=$work/n1/data/secret
	[ "$(stat -c '%a %s' "$secret")" = "600 65" ] || fail "$(stat "$secret")"
	! grep -q "$(cat "$secret")" "$work/n1/log" || fail "the log has the secret"
	get 1 /db/api/v1/config
	! grep -q "$(cat "$secret")" "$work/out" || fail "config has the secret"
	grep -q 'bootstrapped a new cluster .*and --join' "$work/n1/log" ||
		fail "missing log message: $(cat "$work/n1/log")"
	role_is 1 "$(id 1)" voter || fail "$(on 1 member list)"
	expect_status 0 on 1 set first value
}

test_who_may_join() {
	expect_status 1 timeout 60 tallyd -D "$work/x" -s "$work/x.sock" \
		--join "$(address 1)" --listen-peer 127.0.0.1:0
	expect_err "cluster secret is missing: copy DATA_DIR/secret"
	head -c 32 /dev/zero | tr '\0' x >"$work/bad-secret"
	expect_status 1 timeout 60 tallyd -D "$work/x" -s "$work/x.sock" \
		--join "$(address 1)" --secret-file "$work/bad-secret"
	expect_err "chmod 600"

	# A node with existing data cannot join.
	start_daemon "$work/n8"
	stop_daemon
	chmod 600 "$work/bad-secret"
	expect_status 1 timeout 60 tallyd -D "$work/n8/data" -s "$work/x.sock" \
		--join "$(address 1)" --secret-file "$work/bad-secret"
	expect_err "already holds data of its own; join with an empty data"

	# Neither can a restored node.
	backup=$(on 1 backup new joins)
	expect_status 0 tally restore -D "$work/x-restored" \
		--from "$work/n1/data/backups/$backup/data"
	expect_status 1 timeout 60 tallyd -D "$work/x-restored" \
		-s "$work/x.sock" --join "$(address 1)" \
		--secret-file "$work/bad-secret"
	expect_err "already holds data of its own; join with an empty data"

	# A node with the wrong secret is rejected, reports why, and can be
	# stopped.
	launch 9 --join "$(address 1)" --secret-file "$work/bad-secret"
	wait_for on 9 --timeout 1 ping
	get 9 /health
	expect 200 '"ok"'
	get 9 /readyz
	expect 503 joining
	get 9 /status
	expect 200 '"role":"joining"'
	get 9 '/db/api/v1/get?key=first&consistency=local'
	expect 503 joining
	expect_status 3 on 9 --timeout 1 set a b
	expect_status 0 on 9 status
	end 9
	[ ! -e "$work/n9/sock" ] || fail "the socket is still there"
	[ "$(on 1 member list | wc -l)" -eq 2 ] || fail "an unauthenticated node is a member"
}

test_join() {
	cp -p "$work/n1/data/secret" "$work/secret"
	for n in 2 3; do
		launch $n --join "127.0.0.1:1,$(address 1)"
	done
	wait_for is_ready 2
	wait_for is_ready 3
	for n in 1 2 3; do
		wait_for healthy $n 3
		wait_for field_is $n failures_tolerated 1
	done
	for n in 2 3; do
		wait_for grep -q \
			"joined the cluster node_id=$(id $n) leader_id=$(id 1)" \
			"$work/n$n/log"
		[ ! -e "$work/n$n/data/secret" ] || fail "node $n has made a secret"
		expect_status 0 on $n get first
		expect_out value
	done
}

test_any_node_takes_any_request() {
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
	i=0
	while [ $i -lt 60 ]; do
		i=$((i + 1))
		on $((i % 3 + 1)) set counter $i
		expect_status 0 on $(((i + 1) % 3 + 1)) get counter
		expect_out $i
	done
}

test_consistency() {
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
	l=$(leader 1 2 3)
	for n in 1 2 3; do
		expect_status 0 on $n leader show
		grep -qx "$(id "$l") $(address "$l") [^ ][^ ]*" "$work/out" ||
			fail "leader show printed: $(cat "$work/out")"
	done
	get 2 /db/api/v1/leader
	expect 200 "\"leader\":\"$(id "$l")\""
	to=$((l % 3 + 1))
	asked=$((to % 3 + 1))
	expect_status 0 on $asked leader transfer "$(id $to)"
	wait_for field_is $to role leader
	expect_status 0 on $asked set after transfer
	expect_status 0 on $asked leader transfer
	wait_for one_leads 1 2 3
	[ "$(leader 1 2 3)" != $to ] || fail "the leader is still $to"
	expect_status 1 on 1 leader transfer 12345
	expect_status 1 on 1 leader transfer x
	expect_err 'no member named'
	get 1 /db/api/v1/leader -d '{}'
	expect 400 transfer
}

test_members() {
	l=$(leader 1 2 3)
	f=$((l % 3 + 1))
	expect_status 1 on $f member promote "$(id $f)"
	expect_err 'is already a voter'
	expect_status 1 on 1 member remove 12345
	expect_err 'no member 12345'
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
	[ "$status" = 200 ] || fail "join: $status $(cat "$work/out")"
	[ ! -s "$work/out" ] || fail "join answered $(cat "$work/out")"
	wait_for role_is 3 5 spare
	expect_status 0 on 3 member remove 5
	wait_for is_gone 1 5

	expect_status 0 on $f member demote "$(id $f)"
	wait_for role_is "$l" "$(id $f)" standby
	wait_for field_is "$l" failures_tolerated 0
	expect_status 0 on "$l" set at standby
	expect_status 0 on $f get at
	expect_out standby
	expect_status 0 on $f member promote "$(id $f)"
	wait_for role_is "$l" "$(id $f)" voter
	wait_for field_is "$l" failures_tolerated 1

	# The leader can demote itself by transferring leadership first.
	expect_status 0 on "$l" member demote "$(id "$l")"
	expect_out "node $(id "$l") is now a standby"
	wait_for role_is "$l" "$(id "$l")" standby
	expect_status 0 on "$l" member promote "$(id "$l")"
	for n in 1 2 3; do
		wait_for healthy $n 3
	done
}

is_gone() { # N ID: node N knows of no such member
	! on "$1" member list | grep -q "^[ *] $2 "
}

unreachable() { # N ID
	on "$1" member list | grep -qE "^[ *] $2 .* unreachable "
}

silent() { # N ID: node N has had no contact with it for a second
	get "$1" /cluster
	ms=$(tr '{' '\n' <"$work/out" |
		sed -n "/^\"id\":\"$2\"/s/.*\"last_contact_ms\":\([0-9]*\).*/\1/p")
	[ "${ms:-0}" -gt 1000 ]
}

# With one of three voters down, no other voter may be removed.
test_quorum_is_kept() {
	l=$(leader 1 2 3)
	f=$((l % 3 + 1))
	g=$((f % 3 + 1))
	kill_node $g
	if [ $g -ne 1 ]; then # it needs the shared secret
		expect_status 1 timeout 60 tallyd -D "$work/n$g/data" \
			-s "$work/n$g/sock" --listen-peer 127.0.0.1:0
		expect_err "cluster secret is missing"
	fi
	wait_for silent "$l" "$(id $g)"
	wait_for unreachable "$l" "$(id $g)"
	on "$l" member list | grep -qE "^[ *] $(id $g) +voter +unknown +unreach" ||
		fail "an unreachable member's state: $(on "$l" member list)"
	on "$l" status -l | grep -q "^alarms .*unreachable:$(id $g)" ||
		fail "no alarm: $(on "$l" status)"
	expect_status 0 on $f set with one-down
	for verb in demote remove; do
		expect_status 1 on $f member $verb "$(id $f)"
		expect_err quorum
	done
	again $g
	wait_for healthy "$l" 3
	expect_status 0 on $g get with
	expect_out one-down
}

# A node reports that it has lost the quorum.
test_alone() {
	wait_for one_leads 1 2 3
	l=$(leader 1 2 3)
	f=$((l % 3 + 1))
	g=$((f % 3 + 1))
	kill -STOP "$(cat "$work/n$f/pid")" "$(cat "$work/n$g/pid")"
	wait_for has_no_leader "$l"
	on "$l" member list | grep -qE "^[*] $(id "$l") +voter +follower +no_leader " ||
		fail "without a quorum: $(on "$l" member list)"
	expect_status 0 on "$l" status
	grep -qE '^leader +none$' "$work/out" || fail "$(cat "$work/out")"
	grep -q '^critical .*there is no leader, so nothing can be written' "$work/out" ||
		fail "status does not say what to do: $(cat "$work/out")"
	kill -CONT "$(cat "$work/n$f/pid")" "$(cat "$work/n$g/pid")"
	wait_for healthy "$l" 3
}

has_no_leader() { # N
	on "$1" cluster | grep -qE '^leader +none$'
}

# Stopping the leader fails no writes on the other nodes.
test_stop_of_the_leader() {
	wait_for one_leads 1 2 3
	l=$(leader 1 2 3)
	f=$((l % 3 + 1))
	g=$((f % 3 + 1))
	writers=
	for n in $f $g; do
		write_until "$n" "$work/stop" &
		writers="$writers $!"
	done
	wait_for test -s "$work/acked$f"
	wait_for test -s "$work/acked$g"
	began=$(date +%s%N)
	end "$l"
	took=$((($(date +%s%N) - began) / 1000000))
	seen=$(wc -l <"$work/acked$f")
	wait_for more_than "$work/acked$f" $((seen + 20))
	: >"$work/stop"
	for w in $writers; do
		wait "$w" || fail "a write failed: $(cat "$work"/write-err*)"
	done
	[ $took -lt 5000 ] || fail "the stop took $took ms"
	again "$l"
	[ "$(cat "$work"/n?/log | grep -c 'bootstrapped a new cluster')" -eq 2 ] ||
		fail "others than nodes 1 and 8 bootstrapped a new cluster"
	for n in $f $g; do
		while read -r key; do
			expect_status 0 on "$l" get "$key"
		done <"$work/acked$n"
	done
	wait_for healthy "$l" 3
	rm "$work/stop"
}

more_than() {
	[ "$(wc -l <"$1")" -gt "$2" ]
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
	cat >"$work/restart-node" <<-'SCRIPT'
		#!/bin/sh
		# restart-node SOCKET: stop it, have the test start it again
		dir=${1%/sock}
		kill -TERM "$(cat "$dir/pid")"
		echo "${dir##*/n}" >"$dir/please"
	SCRIPT
	chmod +x "$work/restart-node"
	PATH=$PATH "$top_srcdir/contrib/rolling-restart" -d 0 -t 60 \
		-c "$work/restart-node \"\$1\"" \
		"$work/n1/sock" "$work/n2/sock" "$work/n3/sock" \
		>"$work/rolling" 2>&1 &
	rolling=$!
	daemon_pids="$daemon_pids $rolling"
	restarts=0
	while kill -0 $rolling 2>/dev/null; do
		for n in 1 2 3; do
			[ -e "$work/n$n/please" ] || continue
			rm "$work/n$n/please"
			pid=$(cat "$work/n$n/pid")
			wait "$pid" || fail "node $n exited with $?"
			forget "$pid"
			launch $n
			restarts=$((restarts + 1))
		done
		sleep 0.05
	done
	wait $rolling || fail "$(cat "$work/rolling")"
	forget $rolling
	[ $restarts -eq 3 ] || fail "$restarts restarts: $(cat "$work/rolling")"
}

# A node that lost its log must not rejoin under its old id.
test_wiped_node() {
	wait_for one_leads 1 2 3
	l=$(leader 1 2 3)
	f=$((l % 3 + 1))
	old=$(id $f)
	end $f
	rm -r "$work/n$f/data"
	again $f --node-id "$old" --join "$(address "$l")"
	[ "$(id $f)" != "$old" ] || fail "it has its old id"
	wait_for healthy "$l" 3
	wait_for is_gone $f "$old"
	wait_for field_is "$l" failures_tolerated 1
	expect_status 0 on $f get first
	expect_out value
}

ws_is_ready() {
	grep -q ready "$work/ws.err"
}

no_streams() {
	get "$1" /metrics
	grep -q '^tally_watch_streams 0$' "$work/out"
}

# Streams start after the read barrier. They must retain their request
# parameters across it, and a disconnect during it must not leak a stream.
test_streams() {
	wait_for one_leads 1 2 3
	l=$(leader 1 2 3)
	f=$((l % 3 + 1))
	python3 "${top_srcdir:?}/tests/lib/ws.py" "$work/n$f/sock" \
		'/db/api/v1/events/subscribe?topic=t' 1 \
		>"$work/ws" 2>"$work/ws.err" &
	ws=$!
	daemon_pids="$daemon_pids $ws"
	wait_for ws_is_ready
	expect_status 0 on "$l" publish t hello
	wait "$ws" || fail "WebSocket: $(cat "$work/ws.err")"
	forget "$ws"
	grep -q '"data":"hello"' "$work/ws" || fail "WebSocket: $(cat "$work/ws")"
	python3 -c '
import socket, sys
for _ in range(300):
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(sys.argv[1])
        s.sendall(b"GET /db/api/v1/watch HTTP/1.1\r\nHost: t\r\n\r\n")
' "$work/n$f/sock"
	wait_for no_streams "$f"
}

test_removed_node() {
	wait_for one_leads 1 2 3
	l=$(leader 1 2 3)
	f=$((l % 3 + 1))
	expect_status 0 on "$l" member remove "$(id $f)"
	wait_for is_gone "$l" "$(id $f)"
	wait_for out_of_service $f
	get $f /health
	expect 200 '"status"'
	get $f '/db/api/v1/get?key=first&consistency=local'
	expect 503 'no longer a member'
	expect_status 3 on $f --timeout 1 set a b
	end $f
	expect_status 0 on "$l" set two left
}

out_of_service() {
	get "$1" /readyz
	[ "$status" = 503 ] && grep -q 'no longer a member' "$work/out"
}

for n in 1 2 3; do
	: >"$work/acked$n"
done
test_first_node_makes_the_secret
test_who_may_join
test_join
test_any_node_takes_any_request
test_consistency
test_leader
test_members
test_quorum_is_kept
test_alone
test_stop_of_the_leader
test_rolling_restart
test_wiped_node
test_streams
test_removed_node
