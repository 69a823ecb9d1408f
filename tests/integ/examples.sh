#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run the recipes of doc/examples. The four languages take the same arguments,
# so they share their tests, and contend with each other where that matters.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq node python3 setsid
[ "$(node -p 'parseInt(process.versions.node)')" -ge 26 ] || skip "needs Node.js 26"
. "$top_srcdir/tests/lib/sh/libtally.sh"
export PYTHONDONTWRITEBYTECODE=1

languages='shell c python javascript'
cd "$work"
for language in $languages; do
	mkdir "$language"
	for source in "$top_srcdir/doc/examples/$language"/*.*; do
		name=$(basename "${source%.*}")
		case $language in
		c) build_with_libtally "$source" "c/$name" ;;
		*) ln -s "$source" "$language/$name" ;;
		esac
	done
done
start_daemon "$work/a"
use_key default

# spawn NAME INPUT COMMAND...: run a command in a process group of its own, with
# its output in NAME.out and NAME.err, and its pid in NAME.pid.
spawn() {
	name=$1 input=$2
	shift 2
	: >"$name.out" # or the caller might read the output of an earlier command
	setsid "$@" <>"$input" >"$name.out" 2>"$name.err" &
	echo $! >"$name.pid"
	daemon_pids="$daemon_pids -$!"
}
finish() {
	wait "$(cat "$1.pid")"
}
has_waiter() {
	http "lock?key=$1" | jq -e '.locks | length == 2'
}
# End the session of a lock's holder, as its expiry would.
revoke() {
	http lock/release -d "$(http "lock?key=$1" | jq -c '.locks[0] | {session}')" >/dev/null
}
value_is() {
	[ "$(tally get "$1")" = "$2" ]
}

echo "counter: concurrent increments are all counted"
for l in $languages; do spawn "$l" /dev/null "$l/counter" 'visits/a b'; done
for l in $languages; do finish "$l" || fail "$l: $(cat "$l.err")"; done
[ "$(sort ./*.out | xargs)" = '1 2 3 4' ] || fail "counted $(cat ./*.out)"

echo "counter: only the socket needs no API key"
for l in $languages; do
	env -u TALLY_URL -u TALLY_KEY "$l/counter" socket
	! env -u TALLY_KEY "$l/counter" socket 2>/dev/null || fail "$l needs no key"
done
value_is socket 4 || fail "socket is $(tally get socket)"

echo "cron-once: one host runs the job, and a failure is reported"
for l in $languages; do spawn "$l" /dev/null "$l/cron-once" cron/all tally bump runs; done
for l in $languages; do finish "$l" || fail "$l: $(cat "$l.err")"; done
value_is runs 1 || fail "the job ran $(tally get runs) times"
for l in $languages; do
	expect_status 7 "$l/cron-once" "cron/$l" sh -c 'exit 7'
	expect_status 0 "$l/cron-once" "cron/$l" sh -c 'exit 7'
	expect_status 1 "$l/cron-once" cron//invalid true
done

echo "lock: a holder that lost the lock cannot overwrite the next one"
for l in $languages; do
	mkfifo "$l.stale" "$l.next"
	spawn stale "$l.stale" "$l/lock" "locks/$l" "data/$l"
	wait_for grep -q 'fencing number' stale.out
	spawn next "$l.next" "$l/lock" "locks/$l" "data/$l"
	wait_for has_waiter "locks/$l"
	revoke "locks/$l"
	echo new 1<>"$l.next"
	finish next || fail "$l: $(cat next.err)"
	echo old 1<>"$l.stale"
	! finish stale || fail "$l: the stale holder succeeded"
	value_is "data/$l" new || fail "$l: the stale holder wrote"
	[ "$(cut -d ' ' -f 3 next.out)" -gt "$(cut -d ' ' -f 3 stale.out)" ] ||
		fail "$l: $(cat stale.out next.out)"
	expect_status 0 tally lock --no-wait "locks/$l" -- true
done

echo "leader: a candidate takes over, and the old leader exits"
for l in $languages; do
	spawn "$l.first" /dev/null "$l/leader" "leaders/$l" first
	wait_for value_is "leaders/$l" first
	spawn "$l.second" /dev/null "$l/leader" "leaders/$l" second
	wait_for has_waiter "leaders/$l"
	value_is "leaders/$l" first || fail "$l: two leaders"
	revoke "leaders/$l"
	wait_for value_is "leaders/$l" second
done
for l in $languages; do
	! finish "$l.first" || fail "$l: the old leader reported success"
	kill -s TERM -- "-$(cat "$l.second.pid")" || fail "$l: $(cat "$l.second.err")"
done

echo "reload: each change is seen once, also across a restart"
all_printed() {
	for l in $languages; do
		[ "$(xargs <"$l.out")" = "$1" ] || return 1
	done
}
tally set app/mode slow
for l in $languages; do spawn "$l" /dev/null "$l/reload" app/mode; done
wait_for all_printed slow
tally set app/mode2 unrelated
tally set app/mode fast
wait_for all_printed 'slow fast'
kill_daemon
start_daemon "$work/a"
tally set app/mode safe
wait_for all_printed 'slow fast safe'

echo "quota: uses beyond the limit are refused until the window ends"
for status in 0 0 1; do expect_status $status shell/quota quota/a 2 100000000; done
expect_status 0 shell/quota quota/b 1 1
wait_for shell/quota quota/b 1 1

echo "jobs: a restarted consumer resumes after the last event"
has_noted() {
	grep -q sequence "$1" && value_is jobs/queue/done "$(jq .sequence "$1")"
}
for event in first second; do
	tally publish queue "$event" >/dev/null
	spawn "$event" /dev/null c/jobs queue
	wait_for has_noted "$event.out"
	kill "$(cat "$event.pid")"
	[ "$(jq -r .data "$event.out")" = "$event" ] || fail "jobs: $(cat "$event.out")"
done
