#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Test the output and exit statuses of tally(1) against a real daemon.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

require bash zsh

setup() {
	start_daemon "$work/a"
	tally set a/b hello
}

test_several_operands() {
	names="$(seq 20) /blobs/x /cache/y"
	for name in $names -z; do tally set -- "$name" "$name"; done
	prints 12/blobs/x-z tally cat 1 2 /blobs/x -- -z
	prints /blobs/x/blobs/x tally blob cat x x
	refused 2 'single operand' tally rm 1 2 --id once
	expect_status 2 tally rm 1 /nowhere/2
	prints 1 tally get 1
	# shellcheck disable=SC2086 # several words
	refused 1 directory tally rm a $names -- -z
	for name in $names -z; do expect_status 1 tally get -- "$name"; done
	tally set c/d 1
	tally rm -r a c --yes
	prints '' tally list
}

test_values() {
	prints '' tally set a/b hello
	prints hello tally get a/b
	prints '{"data":"hello","revision":4}' tally --json get a/b
	prints "$(tally --version)" tally version
	refused 1 '^tally: nope: no such entry$' tally get nope
	create_tenants other
	refused 1 '"code":"TALLY_ENOTFOUND"' tally get a/b --json --tenant=other
	refused 1 'not a directory' tally set a/b/c x
	expect_status 1 tally set a x
	expect_status 1 tally get a//b
	expect_status 0 tally set minus -5
	prints -5 tally get minus
	expect_status 0 tally delete minus
	expect_status 0 tally delete minus
	expect_status 1 tally delete a
	expect_status 0 tally setnx once first
	refused 1 '^tally: once: ' tally setnx once second
	prints first tally get once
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
	prints "$key" tally ls -r k
	prints '{"data":[{"base64":"a/8="}]}' tally --json ls -r k
	expect_status 0 tally cad "$key" v
}

test_compare() {
	expect_status 0 tally set c 1
	refused 1 'compare failed' tally cas c 2 3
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
	prints 1 tally bump n
	prints 42 tally bump n +41
	prints 0 tally bump n -100
	prints 7 tally bump --id once n 7
	prints 7 tally bump --id once n 7
	prints 7 tally get n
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

test_ttl() {
	expect_status 0 tally set --ttl 1h long v
	expect_status 0 tally set --ttl 1s short v
	wait_for not tally get short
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
	cp "$work/out" "$work/level"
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
	prints a/b tally ls a
	expect_status 0 tally ls a/ -l
	grep -qE '^-rw-r--r-- +[0-9]+ +[0-9]+ +5 +[0-9]+ +[-0-9]+ [:0-9]+Z +a/b$' \
		"$work/out" || fail "ls -l printed '$(cat "$work/out")'"
	tally ls | grep -qx a/ || fail "ls does not mark directories"
	expect_status 1 tally ls a/b
	expect_status 1 tally ls nope
	expect_status 2 tally ls -lr
}

# A watch reports each change once across a restart of the daemon.
test_watch() {
	# Standard error has a notice if it reconnects before the node is ready.
	tally watch w/ >"$work/watch" &
	watch_pid=$!
	track "$watch_pid"
	wait_for watch_is_on
	tally set w/1 x
	wait_for grep -q ' set w/1$' "$work/watch"
	stop_daemon
	# Stay down for longer than the connect timeout.
	expect_status 3 tally get w/1
	expect_status 3 tally get w/1
	start_daemon "$work/a"
	tally set w/2 x
	tally delete w/2
	wait_for grep -q ' delete w/2$' "$work/watch"
	end_process TERM "$watch_pid"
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
	many_keys
	tally blob put blob "$work/a/log"
	expect_status 0 tally backup new 'nightly "one"'
	id=$(cat "$work/out")
	expect_status 0 tally backup list
	grep -q "^$id  *complete .* nightly \"one\"\$" "$work/out" ||
		fail "backup list printed '$(cat "$work/out")'"
	expect_status 0 tally backup show "$id"
	grep -qE '^entries +[0-9]+$' "$work/out" || fail "no entries shown"
	prints ok tally backup verify latest
	mkdir "$work/b" "$work/c"
	hash=$(tally status -l | sed -n 's/^state_hash *//p')
	expect_status 0 tally restore --from "$work/a/data/backups/$id/data" \
		--data-dir "$work/b/data"
	grep -qx "state_hash $hash" "$work/out" || fail "the state hash is not $hash"
	expect_status 1 tally restore --from "$work/a/data/backups/$id/data" \
		--data-dir "$work/b/data"
	chunk=$(tally backup download "$id" | tar t | grep /chunks/ | tail -n 1)
	printf corrupt | dd of="$work/a/data/backups/$chunk" bs=1 seek=70 conv=notrunc \
		2>/dev/null
	expect_status 1 tally backup verify "$id"
	expect_status 1 tally restore --from "$work/a/data/backups/$id/data" \
		--data-dir "$work/c/data"
	[ ! -e "$work/c/data/state" ] || fail "a corrupt backup was restored"
	expect_status 0 tally backup delete "$id"
	expect_status 1 tally backup show "$id"
	refused 1 'backup "../x" not found' tally backup show ../x
	refused 1 "x does not exist" tally restore --from ./x
	stop_daemon

	# The restored node has the data of the original.
	start_daemon "$work/b"
	prints hello tally get a/b
	expect_status 0 tally ls many
	[ "$(wc -l <"$work/out")" -eq 1120 ] || fail "the restored node lost keys"
	stop_daemon
}

test_node() {
	prints ready tally health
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
	refused 1 'standard output' sh -c 'tally get request >&-'
	expect_status 1 tally get injected
	expect_status 1 sh -c 'tally set injected - <&-'
	tally delete request >&-
}

test_usage() {
	expect_status 2 tally
	expect_status 2 tally nothing
	expect_status 2 tally get
	refused 2 'expected http://HOST:PORT' tally -u 127.0.0.1:8080 get a
	refused 2 'either -s or -u' tally -s x -u http://127.0.0.1:8080 get a
	refused 2 'TALLY_URL' env TALLY_URL=h:1 tally get a
	expect_status 2 env TALLY_CA=/dev/null tally -s https://h get a
	expect_status 2 on_socket tally -t a/b get a
	refused 2 '^tally: --tenant .* does not apply' tally -t acme backup delete x
	expect_status 2 tally -t acme backup list
	expect_status 2 tally -t acme config log.level debug
	expect_status 2 tally --local limits entries=5
	expect_status 2 tally limits entries=5 entries=6
	expect_status 2 tally --timeout 0 get a
	expect_status 2 tally member add 5
	expect_status 0 env TALLY_TENANT=acme tally key list
	expect_err "warning: TALLY_TENANT does not apply to 'key list'"
	refused 0 'warning: .*TALLY_TENNANT' env TALLY_TENNANT=acme tally ping
	expect_status 2 tally -k /no/such get a
	expect_status 0 tally --version
	expect_status 0 tally --help
	[ "$(wc -l <"$work/out")" -lt 24 ] || fail "the help does not fit on a screen"
	expect_status 0 tally help all
	[ -z "$(grep ':$' "$work/out" | sort | uniq -d)" ] || fail "a section is listed twice"
	refused 2 "did you mean 'status'" tally stauts
	refused 2 "did you mean 'backup verify'" tally backup verfy
	expect_status 0 tally put synonyms/a 1
	prints synonyms/a tally list synonyms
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
	refused 3 'cannot connect to .*/none: No such file' tally -s "$work/none" --timeout 1 set a b
	expect_status 3 tally -s "$work/none" --timeout 1 health
	refused 3 'is tallyd running' on_socket env TALLY_SOCKET="$work/none" tally get a
	# Root is refused only without its capabilities.
	mkdir -m 0 "$work/closed"
	set -- tally -s "$work/closed/sock" --timeout 1 get a
	[ "$(id -u)" -ne 0 ] || set -- setpriv --bounding-set=-all --inh-caps=-all "$@"
	expect_status 3 "$@"
	rmdir "$work/closed"
	expect_err 'Permission denied; use sudo'
	pause_process "$daemon_pid"
	tally --timeout 4 get a >"$work/waited" 2>&1 &
	waiter=$!
	track "$waiter"
	expect_status 4 tally --timeout 1 bump stopped
	expect_err 'may have been applied: .*repeat it with --id [0-9a-f]{32}: '
	id=$(sed -n 's/.* --id \([0-9a-f]*\):.*/\1/p' "$work/err")
	refused 4 ',"id":"mine"}$' tally --timeout 1 --json set --id mine other x
	expect_status 3 tally --timeout 1 get stopped
	! grep -q waiting "$work/err" || fail "a short wait was reported"
	expect_status 3 reap "$waiter"
	grep -qx "tally: still waiting (no response from http://$(listener public) yet)" \
		"$work/waited" || fail "a wait showed '$(cat "$work/waited")'"
	kill -CONT "$daemon_pid"
	prints 1 tally bump --id "$id" stopped
	prints 1 tally bump --id "$id" stopped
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
		refused 1 'fenced by TALLY_FENCE.*has ended.*env -u TALLY_FENCE' env TALLY_FENCE="$fence" tally $write
	done
	expect_status 1 env TALLY_FENCE="$fence" tally txn '{"then":[{"op":"delete","key":"fenced"}]}'
	prints 2 env TALLY_FENCE="$fence" tally get fenced
	prints 1 tally blob get fenced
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
	tally set once first
	echo 1 | tally blob put fenced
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

run_tests "$@"
