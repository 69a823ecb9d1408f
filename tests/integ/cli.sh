#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Test the output and exit statuses of tally(1) against a real daemon.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

test_values() {
	expect_status 0 tally set a/b hello
	expect_out ''
	expect_status 0 tally get a/b
	expect_out hello
	expect_status 0 tally --json get a/b
	expect_out '{"data":"hello"}'
	expect_status 1 tally get nope
	expect_err '^tally: nope: no such entry$'
	create_tenants other
	expect_status 1 tally get a/b --json --tenant=other
	expect_err '"code":"TALLY_ENOTFOUND"'
	expect_status 1 tally set a/b/c x
	expect_err 'not a directory'
	expect_status 1 tally set a x
	expect_status 1 tally get a//b
	expect_status 0 tally set minus -5
	expect_status 0 tally get minus
	expect_out -5
	expect_status 0 tally delete minus
	expect_status 0 tally delete minus
	expect_status 1 tally delete a
	expect_status 0 tally setnx once first
	expect_status 1 tally setnx once second
	expect_err '^tally: once: '
	expect_status 0 tally get once
	expect_out first
}

test_any_bytes() {
	head -c 100000 /dev/urandom >"$work/bytes"
	expect_status 0 tally set bytes - <"$work/bytes"
	expect_status 0 tally get bytes
	cmp "$work/out" "$work/bytes" || fail "bytes came back changed"
	printf '\377\000\n' >"$work/odd"
	expect_status 0 tally set odd - <"$work/odd"
	expect_status 0 tally cas odd - new <"$work/odd"
	expect_status 0 tally cas odd new - <"$work/odd"
	expect_status 0 tally cad odd - <"$work/odd"
	expect_status 2 tally cas odd - - <"$work/odd"
	key=$(printf 'k\377')
	expect_status 0 tally set "$key" v
	expect_status 0 tally ls -r k
	expect_out "$key"
	expect_status 0 tally --json ls -r k
	expect_out '{"data":[{"base64":"a/8="}]}'
	expect_status 0 tally cad "$key" v
}

test_compare() {
	expect_status 0 tally set c 1
	expect_status 1 tally cas c 2 3
	expect_err 'compare failed'
	expect_status 0 tally cas c 1 2
	expect_status 1 tally cas missing 1 2
	revision=$(tally --json set c 5 |
		sed 's/.*"revision":\([0-9]*\).*/\1/')
	expect_status 1 tally cas --revision 1 c 6
	expect_status 0 tally cas --revision "$revision" c 6
	expect_status 1 tally cad c 5
	expect_status 0 tally cad c 6
	expect_status 2 tally cas c 6
	expect_status 2 tally cad --revision 1 c 6
}

test_numbers() {
	expect_status 0 tally bump n
	expect_out 1
	expect_status 0 tally bump n +41
	expect_out 42
	expect_status 0 tally bump n -100
	expect_out 0
	expect_status 0 tally bump --id once n 7
	expect_out 7
	expect_status 0 tally bump --id once n 7
	expect_out 7
	expect_status 0 tally get n
	expect_out 7
	expect_status 1 tally bump a/b
	expect_status 2 tally bump n x
}

test_txn() {
	expect_status 0 tally txn '{"then":[{"op":"set","key":"t","value":"1"}]}'
	grep -q '"succeeded":true' "$work/out" || fail "txn did not succeed"
	echo '{"compare":[{"key":"t","value":"2"}],"then":[]}' >"$work/txn"
	expect_status 1 tally txn <"$work/txn"
	expect_status 1 tally txn '{bad'
}

is_absent() {
	! tally get "$1"
}

test_ttl() {
	expect_status 0 tally set --ttl 1h long v
	expect_status 0 tally set --ttl 1s short v
	wait_for is_absent short
	expect_status 0 tally get long
	expect_status 0 tally delete long
}

# Create enough keys for a listing to need several pages.
many_keys() {
	batch=10
	while [ "$batch" -lt 20 ]; do
		ops=
		i=100
		while [ "$i" -lt 212 ]; do
			ops="$ops,{\"op\":\"set\",\"key\":\"many/$batch$i\","
			ops="$ops\"value\":\"\"}"
			i=$((i + 1))
		done
		echo "{\"then\":[${ops#,}]}" | tally txn >/dev/null
		batch=$((batch + 1))
	done
}

test_ls() {
	many_keys
	expect_status 0 tally ls many
	[ "$(sort -u "$work/out" | wc -l)" -eq 1120 ] || fail "ls lost names"
	[ "$(wc -l <"$work/out")" -eq 1120 ] || fail "ls repeats names"
	sed 's|^|many/|' "$work/out" >"$work/level"
	expect_status 0 tally ls -r many/
	cmp "$work/out" "$work/level" || fail "ls -r differs from ls"
	expect_status 0 tally --json ls -r many/
	[ "$(grep -o '"many/' "$work/out" | wc -l)" -eq 1120 ] ||
		fail "ls --json lost names"
	expect_status 0 tally ls -r many/ --limit 1001
	[ "$(wc -l <"$work/out")" -eq 1001 ] || fail "ls exceeds its limit"
	# Implicit directories, over several pages.
	batch=0
	while [ "$batch" -lt 11 ]; do
		ops=$(seq $((batch * 100)) $((batch * 100 + 99)) |
			sed 's|.*|{"op":"set","key":"dirs/&/x","value":""}|' | paste -sd ,)
		echo "{\"then\":[$ops]}" | tally txn >/dev/null
		batch=$((batch + 1))
	done
	expect_status 0 tally ls dirs
	[ "$(sort -u "$work/out" | wc -l)/$(wc -l <"$work/out")" = 1100/1100 ] ||
		fail "ls: $(wc -l <"$work/out") directories"
	expect_status 0 tally ls a
	expect_out b
	expect_status 0 tally ls a/ -l
	grep -qE '^-rw-r--r-- +[0-9]+ +[0-9]+ +5 +[0-9]+ +[-0-9]+ [:0-9]+ +b$' \
		"$work/out" || fail "ls -l printed '$(cat "$work/out")'"
	tally ls | grep -qx a/ || fail "ls does not mark directories"
	expect_status 1 tally ls a/b
	expect_status 1 tally ls nope
	expect_status 2 tally ls -lr
}

# A watch reports each change once across a restart of the daemon.
test_watch() {
	tally watch w/ >"$work/watch" 2>&1 &
	watch_pid=$!
	daemon_pids="$daemon_pids $watch_pid"
	wait_for watch_is_on
	tally set w/1 x
	wait_for grep -q ' set w/1$' "$work/watch"
	stop_daemon
	# Stay down for longer than the connect timeout.
	expect_status 3 tally get w/1
	expect_status 3 tally get w/1
	start_daemon "$1"
	tally set w/2 x
	tally delete w/2
	wait_for grep -q ' delete w/2$' "$work/watch"
	kill "$watch_pid"
	wait "$watch_pid" 2>/dev/null || :
	forget "$watch_pid"
	grep -v 'w/on$' "$work/watch" | cut -d ' ' -f 2- >"$work/seen"
	printf 'set w/1\nset w/2\ndelete w/2\n' | cmp - "$work/seen" ||
		fail "watch printed '$(cat "$work/watch")'"
	expect_status 0 tally watch w/ --from 0 --limit 1
	grep -q ' set w/on$' "$work/out" || fail "watch --from missed the first"
	expect_status 0 tally --json watch w/ --from 0 --limit 1
	grep -q '"op":"set"' "$work/out" || fail "watch --json printed no JSON"
}

# The only sign that the watch has started is its output.
watch_is_on() {
	tally set w/on x && grep -q w/on "$work/watch"
}

test_backup() {
	expect_status 0 tally backup new 'nightly "one"'
	id=$(cat "$work/out")
	expect_status 0 tally backup list
	grep -q "^$id  *complete .* nightly \"one\"\$" "$work/out" ||
		fail "backup list printed '$(cat "$work/out")'"
	expect_status 0 tally backup show "$id"
	grep -qE '^entries +[0-9]+$' "$work/out" || fail "no entries shown"
	expect_status 0 tally backup verify latest
	expect_out ok
	mkdir "$work/b" "$work/c"
	hash=$(tally status -l | sed -n 's/^state_hash *//p')
	expect_status 0 tally restore --from "$1/data/backups/$id/data" \
		--data-dir "$work/b/data"
	grep -qx "state_hash $hash" "$work/out" || fail "the state hash is not $hash"
	expect_status 1 tally restore --from "$1/data/backups/$id/data" \
		--data-dir "$work/b/data"
	chunk=$(tally backup download "$id" | tar t | grep /chunks/ | tail -n 1)
	printf corrupt | dd of="$1/data/backups/$chunk" bs=1 seek=70 conv=notrunc \
		2>/dev/null
	expect_status 1 tally backup verify "$id"
	expect_status 1 tally restore --from "$1/data/backups/$id/data" \
		--data-dir "$work/c/data"
	[ ! -e "$work/c/data/state" ] || fail "a corrupt backup was restored"
	expect_status 0 tally backup delete "$id"
	expect_status 1 tally backup show "$id"
	expect_status 1 tally backup show ../x
	expect_err 'backup "../x" not found'
	expect_status 1 tally restore --from ./x
	expect_err "x does not exist"
}

# The restored node has the data of the original.
test_restored() {
	start_daemon "$work/b"
	expect_status 0 tally get a/b
	expect_out hello
	expect_status 0 tally ls many
	[ "$(wc -l <"$work/out")" -eq 1120 ] || fail "the restored node lost keys"
	stop_daemon
}

test_node() {
	expect_status 0 tally health
	expect_out ready
	expect_status 0 tally ping
	grep -qE '^leader +[0-9]+$' "$work/out" || fail "ping names no leader"
	expect_status 0 tally status --long
	grep -qE '^role +leader$' "$work/out" || fail "status has no role"
	expect_status 0 tally cluster
	grep -qE '^\* [0-9]+ +voter +leader ' "$work/out" || fail "no member"
	expect_status 0 tally limits
	grep -qE '^entries +[0-9]+ +none$' "$work/out" || fail "no limits"
	expect_status 0 tally config
	grep -qE "^socket +$TALLY_SOCKET +\(flag\)\$" "$work/out" ||
		fail "config printed '$(cat "$work/out")'"
	for command in ping status cluster limits config health; do
		expect_status 0 tally --json "$command"
		tr -d '\n' <"$work/out" | grep -q '^{.*}$' ||
			fail "$command: no JSON"
	done
}

# The connection must not take the place of a closed stream.
test_closed_streams() {
	tally set request "$(printf 'POST /db/api/v1/set?key=injected&value=1 HTTP/1.1\r\nHost: x\r\n\r\n.')"
	expect_status 1 sh -c 'tally get request >&-'
	expect_err 'standard output'
	expect_status 1 tally get injected
	expect_status 1 sh -c 'tally set injected - <&-'
	tally delete request >&-
}

test_usage() {
	expect_status 2 tally
	expect_status 2 tally nothing
	expect_status 2 tally get
	expect_status 2 tally -u 127.0.0.1:8080 get a
	expect_err 'expected http://HOST:PORT'
	expect_status 2 tally -s x -u http://127.0.0.1:8080 get a
	expect_err 'either -s or -u'
	expect_status 2 env TALLY_URL=h:1 tally get a
	expect_err 'TALLY_URL'
	expect_status 2 env TALLY_CA=/dev/null tally -s https://h get a
	expect_status 2 tally -t a/b get a
	expect_status 2 tally -t acme backup delete x
	expect_err '^tally: --tenant .* does not apply'
	expect_status 2 tally -t acme backup list
	expect_status 2 tally -t acme config log.level debug
	expect_status 2 tally --local limits entries=5
	expect_status 2 tally limits entries=5 entries=6
	expect_status 2 tally --timeout 0 get a
	expect_status 2 tally member add 5
	expect_status 0 env TALLY_TENANT=acme tally key list
	expect_err "warning: TALLY_TENANT does not apply to 'key list'"
	expect_status 0 env TALLY_TENNANT=acme tally ping
	expect_err 'warning: .*TALLY_TENNANT'
	expect_status 2 tally -k /no/such get a
	expect_status 0 tally --version
	expect_status 0 tally --help
	[ "$(wc -l <"$work/out")" -lt 24 ] || fail "the help does not fit on a screen"
	expect_status 0 tally help all
	[ -z "$(grep ':$' "$work/out" | sort | uniq -d)" ] || fail "a section is listed twice"
	expect_status 2 tally stauts
	expect_err "did you mean 'status'"
	expect_status 2 tally backup verfy
	expect_err "did you mean 'backup verify'"
	expect_status 0 tally put synonyms/a 1
	expect_status 0 tally list synonyms
	expect_out a
	expect_status 0 tally rm synonyms/a
	expect_status 1 tally get synonyms/a
	expect_status 0 tally help backup
	expect_status 0 tally cas --help
	grep -q -- --revision "$work/out" || fail "help of cas lacks --revision"
	if [ -e /dev/full ]; then
		status=0
		tally --help >/dev/full 2>/dev/null || status=$?
		[ "$status" -eq 1 ] || fail "a full disk gave status $status"
	fi
}

# The daemon is absent, and then unresponsive.
test_unreachable() {
	expect_status 3 tally -s "$work/none" --timeout 1 set a b
	expect_err 'cannot connect to .*/none: No such file'
	expect_status 3 tally -s "$work/none" --timeout 1 health
	expect_status 3 env TALLY_SOCKET="$work/none" tally get a
	expect_err 'is tallyd running'
	# Root is refused only without its capabilities.
	mkdir -m 0 "$work/closed"
	set -- tally -s "$work/closed/sock" --timeout 1 get a
	[ "$(id -u)" -ne 0 ] || set -- setpriv --bounding-set=-all --inh-caps=-all "$@"
	expect_status 3 "$@"
	rmdir "$work/closed"
	expect_err 'Permission denied; use sudo'
	kill -STOP "$daemon_pid"
	tally --timeout 4 get a >"$work/waited" 2>&1 &
	waiter=$!
	daemon_pids="$daemon_pids $waiter"
	expect_status 4 tally --timeout 1 bump stopped
	expect_err 'may have been applied: .*repeat it with --id [0-9a-f]{32}: '
	id=$(sed -n 's/.* --id \([0-9a-f]*\):.*/\1/p' "$work/err")
	expect_status 4 tally --timeout 1 --json set --id mine other x
	expect_err ',"id":"mine"}$'
	expect_status 3 tally --timeout 1 get stopped
	! grep -q waiting "$work/err" || fail "a short wait was reported"
	expect_status 3 wait "$waiter"
	forget "$waiter"
	grep -qx "tally: still waiting (no response from $TALLY_SOCKET yet)" \
		"$work/waited" || fail "a wait showed '$(cat "$work/waited")'"
	kill -CONT "$daemon_pid"
	wait_for tally get stopped
	expect_status 0 tally bump --id "$id" stopped
	expect_out 1
}

# A command that outlives its lock can no longer write.
test_fence() {
	# shellcheck disable=SC2016 # expanded by the inner shell
	expect_status 0 tally lock job -- sh -c '
		tally set fenced 1 && tally lock inner -- tally bump fenced >&2 &&
		echo 1 | tally blob put fenced && echo "$TALLY_FENCE"'
	fence=$(cat "$work/out")
	for write in 'set fenced 9' 'delete fenced' 'bump fenced' 'cache set fenced 9' \
		'publish fenced 9' 'blob rm fenced' 'blob put fenced /dev/null'; do
		# shellcheck disable=SC2086 # several words
		expect_status 1 env TALLY_FENCE="$fence" tally $write
		expect_err 'fenced by TALLY_FENCE'
	done
	expect_status 1 env TALLY_FENCE="$fence" tally txn '{"then":[{"op":"delete","key":"fenced"}]}'
	expect_status 0 env TALLY_FENCE="$fence" tally get fenced
	expect_out 2
	expect_status 0 tally blob get fenced
	expect_out 1
}

complete_line() {
	bash -c '. "$top_srcdir/contrib/completion/tally"
		compopt() { :; }
		COMP_LINE=$1 COMP_POINT=${#1}
		COMP_WORDS=($1) COMP_CWORD=1
		_tally
		printf "%s\n" "${COMPREPLY[@]}"' sh "$1"
}

completes() {
	complete_line "$1" >"$work/replies"
	grep -qx -- "$2" "$work/replies" ||
		fail "'$1' gives '$(cat "$work/replies")', not '$2'"
}

test_completion() {
	tally set user:1:name x
	completes 'tally se' setnx
	completes 'tally --json b' bump
	completes 'tally backup v' verify
	completes 'tally help ' backup
	completes 'tally cas --re' --revision
	completes 'tally get ' a/
	completes 'tally get a/' 'a/b '
	completes 'tally get user:1' '1:name '
	completes "tally -s $TALLY_SOCKET set on" 'once '
	completes 'tally backup show ' latest
	completes 'tally key create --role r' readonly
	completes 'tally key create --role=a' admin
	completes 'tally blob get f' 'fenced '
	tally help member add | grep -q 'member add ID ADDRESS' || fail "ADDRESS is shown as optional"
	completes 'tally member remove ' "$(tally leader show | cut -d ' ' -f 1)"
	tally set 'two words' x
	completes 'tally get two\ w' 'two\\ words '
	[ -z "$(complete_line 'tally backup delete --te')" ] || fail "an inapplicable option is offered"
}

test_zsh_completion() {
	# shellcheck disable=SC2016 # expanded by zsh
	expect_status 0 zsh -fc 'compadd() { print -l -- "${@[2,-1]}"; }
		words=(tally backup ve) CURRENT=3 PREFIX=ve
		. "$top_srcdir/contrib/completion/_tally"'
	expect_out verify
}

require bash zsh
start_daemon "$work/a"
test_values
test_any_bytes
test_compare
test_numbers
test_txn
test_ttl
test_ls
test_watch "$work/a"
test_backup "$work/a"
test_node
test_fence
test_closed_streams
test_usage
test_unreachable
test_completion
test_zsh_completion
stop_daemon
test_restored
