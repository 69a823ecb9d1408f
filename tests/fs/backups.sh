#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Backups are taken by writing to backups/new, read as files, and deleted by rm
# -r.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # backups and recovery

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
b=$mnt/backups

[ "$(readlink "$b/latest")" = none ] || fail "latest points to a backup, but there is none"
[ "$(ls "$b" | tr '\n' ' ')" = 'latest new ' ] || fail "$(ls "$b")"
mkdir "$k/d"
for i in $(seq 50); do echo "value $i" >"$k/d/$i"; done
head -c 500000 /dev/urandom >"$k/random"

# --- a backup during concurrent writes
(
	i=0
	while [ ! -e "$work/stop" ]; do
		i=$((i + 1))
		echo "$i" >"$k/churn"
	done
) &
churn=$!
echo nightly >"$b/new"
touch "$work/stop"
wait "$churn"
id=$(readlink "$b/latest")
[ "$(ls "$b" | tr '\n' ' ')" = "$id latest new " ] || fail "$(ls "$b")"
[ "$(LC_ALL=C ls "$b/$id" | tr '\n' ' ')" = 'README data manifest.json sha256sum status verify ' ] ||
	fail "$(ls "$b/$id")"
m=$b/$id/manifest.json
[ "$(jq -r .label "$m")" = nightly ] || fail "$(cat "$m")"
[ "$(jq -r .state "$m")" = complete ] || fail "$(cat "$m")"
[ "$(jq -r .size "$m")" -eq "$(stat -c %s "$b/$id/data")" ] || fail "size of data"
[ "$(jq -r .state "$b/$id/status")" = complete ] || fail "$(cat "$b/$id/status")"
[ "$(jq -r .ok "$b/$id/verify")" = true ] || fail "$(cat "$b/$id/verify")"
cp "$b/$id/data" "$work/data"
(cd "$work" && sha256sum --strict -c "$b/$id/sha256sum") || fail "sha256sum"
curl -s --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/backups/$id/data" >"$work/data2"
cmp "$work/data" "$work/data2"
tar tf "$b/latest/data" >"$work/list"
grep -q manifest.json "$work/list" || fail "tar t: $(cat "$work/list")"
dd if="$b/$id/data" of="$work/part" bs=1000 skip=7 count=3 status=none
cmp "$work/part" <(dd if="$work/data" bs=1000 skip=7 count=3 status=none)
tail -c 100 "$b/$id/data" | cmp - <(tail -c 100 "$work/data") || fail "tail of data"

# --- a JSON request, with the response read from the descriptor
exec 3<>"$b/new"
echo '{"label":"with \"quotes\""}' >&3
cat <&3 >"$work/answer"
exec 3>&-
[ "$(wc -l <"$work/answer")" -eq 1 ] || fail "the response is not one line"
[ "$(jq -r .label "$work/answer")" = 'with "quotes"' ] || fail "$(cat "$work/answer")"
second=$(jq -r .id "$work/answer")
[ "$(readlink "$b/latest")" = "$second" ] || fail "latest"
tail -n 1 "$b/new" | cut -c 3- | jq -e ".id == \"$second\"" >/dev/null || fail "cat of new"
echo >"$b/new"
third=$(readlink "$b/latest")
[ "$(jq -r .label "$b/$third/manifest.json")" = '' ] || fail "no label"

# --- an asynchronous backup reports its progress in status
exec 3<>"$b/new"
echo '{"label":"later","async":true}' >&3
read -r line <&3
fourth=$(jq -r .id <<<"$line")
exec 3>&-
is_complete() { [ "$(jq -r .state "$b/$fourth/status")" = complete ]; }
wait_for is_complete

# --- labels are links, and the data of an incremental backup is self-contained
[ "$(readlink "$b/nightly")" = "$id" ] || fail "a label does not link to its backup"
[ "$(readlink "$b/with \"quotes\"")" = "$second" ] || fail "a label with special characters"
[ ! -e "$b/unknown" ] || fail "an unknown label exists"
echo changed >"$k/d/1"
echo '{"label":"delta","incremental":true}' >"$b/new"
delta=$(readlink "$b/delta")
echo '{"tenant":"default"}' >"$b/new"
[ "$(readlink "$b/latest")" = "$delta" ] || fail "latest is the backup of one tenant"
mkdir "$work/copies"
cp -r "$b/delta/" "$work/copies"
(cd "$work/copies/delta" && sha256sum --strict -c sha256sum) || fail "sha256sum of an increment"
tally restore --from "$work/copies/delta/data" --data-dir "$work/restored"
"$top_srcdir/contrib/cron/offsite-backup" "$mnt" "$work/copies" 1
tally restore --from "$work/copies" --data-dir "$work/offsite"
# After an outage, the job retains three days, however many copies each had.
for hour in 1T01 2T01 2T02 3T01 3T02 3T03 3T04; do
	touch -d 2020-01-04 "$work/copies/tally-2020010${hour}0000Z-000001.backup"
done
touch -d 2020-01-04 "$work/copies/tally-2020-renamed.backup"
rm "$work/copies/tally-$(readlink "$b/latest").backup"
"$top_srcdir/contrib/cron/offsite-backup" "$mnt" "$work/copies" 3
expect_equal "$(cd "$work/copies" && printf '%s\n' tally-2020* | cut -c 14-17 | xargs)" '2T01 3T01 3T03 3T04'
find "$b" -mindepth 1 -path "$b/2*" ! -path "$b/$id*" ! -path "$b/$second*" ! -path "$b/$third*" \
	! -path "$b/$fourth*" -delete
[ ! -e "$b/$delta" ] || fail "find -delete"

# --- a backup continues when the writer is killed
head -c 1044480 /dev/urandom >"$work/mib"
for i in $(seq 60); do cp "$work/mib" "$k/fill$i"; done
bash -c 'echo fifth >"$1"' - "$b/new" 2>"$work/err" &
writer=$!
fifth=
is_running() {
	fifth=$(ls "$b" | grep -vxE "$id|$second|$third|$fourth|latest|new") &&
		[ -n "$fifth" ]
}
wait_for is_running
kill -INT "$writer" 2>/dev/null || :
kill -TERM "$writer" 2>/dev/null || :
wait "$writer" || :
fourth=$fifth
# Files that were looked up while the backup ran appear once it is complete.
is_seen_complete() {
	[ -e "$b/$fifth/verify" ] || is_complete
}
wait_for is_seen_complete
[ "$(jq -r .ok "$b/$fifth/verify")" = true ] || fail "after an interrupt"

# --- a daemon that is busy for longer than status files wait fails no lookup
pause_process "$daemon_pid"
(touch "$work/started" && test -s "$b/latest/manifest.json") &
lookup=$!
wait_for test -e "$work/started"
# This lookup begins later, and gives up.
not test -s "$mnt/status.json"
kill -CONT "$daemon_pid"
wait "$lookup" || fail "a lookup did not wait for the daemon"

# --- removal
expect_errno EPERM rm "$b/new"
expect_errno EPERM mkdir "$b/mine"
expect_errno EPERM cp "$work/mib" "$b/$id/other"
rm -r "$b/${id:?}"
[ ! -e "$b/$id" ] || fail "rm -r"
curl -s --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/backups/$id" |
	grep -q TALLY_ENOTFOUND || fail "the daemon still has it"
rm "$b/$second/data"
[ ! -e "$b/$second/data" ] || fail "rm of a file"
[ -e "$b/$second/manifest.json" ] || fail "rm of one file removed others"
rmdir "$b/$second"
[ ! -e "$b/$second" ] || fail "rmdir"
expect_errno ENOENT rmdir "$b/$second"
expect_errno ENOENT cat "$b/nothing/status"
rm -rf "$b"/2*
[ "$(ls "$b" | tr '\n' ' ')" = 'latest new ' ] || fail "$(ls "$b")"
[ "$(readlink "$b/latest")" = none ] || fail "latest is not reset after the last deletion"
expect_value "$k/d/7" "value 7"
stop_mount
