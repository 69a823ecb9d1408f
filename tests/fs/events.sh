#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Writing to a file in events/ publishes, reading returns the retained events,
# and tail -f follows new ones.
# shellcheck disable=SC2012 # ls is tested
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

TALLY_EVENTS_MAX_COUNT=100
export TALLY_EVENTS_MAX_COUNT
start_daemon "$work/node"
start_mount mnt
e=$mnt/events

has_last() {
	[ "$(tail -n 1 "$1")" = "$2" ]
}

# --- a line is an event, with > as with >>
[ -z "$(ls "$e")" ] || fail "there are topics"
echo one >>"$e/jobs"
printf 'two\nthree\n' >"$e/jobs"
printf four >>"$e/jobs"
expect_value "$e/jobs" 'one
two
three
four'
[ "$(stat -c %s "$e/jobs")" -eq 19 ] || fail "size: $(stat -c %s "$e/jobs")"
[ "$(tail -c 5 "$e/jobs")" = four ] || fail "tail -c"
[ "$(tally subscribe jobs --from 0 --limit 4)" = "$(cat "$e/jobs")" ] ||
	fail "the socket has other events"
tally publish jobs '{"n":5}'
# Events from other clients become visible.
wait_for has_last "$e/jobs" '{"n":5}'

# --- the lines of one write are published together
seq 1 50 >"$work/lines"
cat "$work/lines" >"$e/lines"
cmp "$work/lines" "$e/lines"
tar -C "$e" -cf "$work/tar" .
tar -C "$e" -df "$work/tar" || fail "tar sees a difference"

# --- the write reports the result of an event without a newline
exec 3>"$e/whole"
printf whole >&3
prints whole tally events whole
expect_errno EINVAL sh -c 'env printf more >&3'
printf '\n' >&3
exec 3>&-
{ printf 'in ' && echo parts; } >"$e/whole"
prints 'whole
in parts' tally events whole
rm "$e/whole"

# No part of an oversized line is published.
head -c 2000000 /dev/zero | tr '\0' x >"$work/long"
expect_errno EFBIG sh -c "cat '$work/long' >>'$e/long'"
[ ! -s "$e/long" ] || fail "$(wc -c <"$e/long") bytes of a line"
rm "$e/long"

# --- topics can be created and removed, but not truncated or renamed
touch "$e/empty"
[ "$(cat "$e/empty" && ls "$e" | tr '\n' ' ')" = 'empty jobs lines ' ] ||
	fail "names: $(ls "$e")"
if (set -C && echo x >"$e/empty") 2>/dev/null; then
	fail "O_EXCL succeeded on an existing topic"
fi
chmod 600 "$e/empty"
[ "$(stat -c %a "$e/empty")" = 600 ] || fail "mode"
rm "$e/empty"
expect_errno ENOENT cat "$e/empty"
expect_errno EPERM mkdir "$e/dir"
expect_errno EPERM truncate -s 0 "$e/jobs"
expect_errno EPERM mv "$e/jobs" "$e/other"

# --- tail -f sees each event once while old events are dropped
tail -n +1 -f "$e/jobs" >"$work/tail" &
tail=$!
track "$tail"
wait_for has_last "$work/tail" '{"n":5}'
cp "$e/jobs" "$work/all"
for i in $(seq 1 150); do
	echo "event $i" | tee -a "$work/all" >>"$e/jobs"
	# tail polls once a second, and only 100 events are retained.
	[ $((i % 50)) -ne 0 ] || wait_for has_last "$work/tail" "event $i"
done
cmp "$work/all" "$work/tail"
kill "$tail"
wait "$tail" || :
forget "$tail"
expect_value "$e/jobs" "$(tail -n 100 "$work/all")"
stop_mount
