#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Online restore on a single node: sources, scopes, refusals, undo and crashes.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq curl script python3
cd "$work"
mkdir tmp
export TMPDIR="$work/tmp"

start() {
	printf 'min_free_bytes: 1M\narchive: {dir: %s}\n%s\n' "$work/archive" "${1:-}" >yaml
	start_daemon "$work/node" -c yaml
}

state() {
	for tenant in default shop late; do
		for key in $(tally -t $tenant ls -r); do
			echo "$tenant $key $(tally -t $tenant get "$key")"
		done
		for key in $(tally -t $tenant blob ls -r); do
			echo "$tenant $key $(tally -t $tenant blob get "$key" | cksum)"
		done
	done
}

expect_state() {
	state | diff "$1" - || fail "the state differs from $1"
}

revision() {
	tally --json archive status | jq .revision
}

is_archived() {
	tally --json archive status | jq -e '.archived_revision == .revision'
}

# refused STATUS PATTERN OPTION...: the restore fails and changes nothing.
refused() {
	was=$(revision) wanted=$1 pattern=$2
	shift 2
	expect_status "$wanted" tally restore "$@"
	expect_err "$pattern"
	[ "$(revision)" = "$was" ] || fail "a refused restore changed the store"
}

undo() {
	eval "$(sed -n 's/^to undo this: //p' out)"
	expect_state new
}

start
create_tenants shop late filler
head -c 4300000 /dev/urandom >big
tally set app/a 1
tally set app/b 2
tally set other old
tally -t shop set cart old
tally blob put app/big big
tally key create leaked >api-key
state >old
full=$(tally backup new)
shop=$(tally backup new -t shop)
old_revision=$(revision)
old_time=$(date -u +%FT%T.%NZ)
cp -r node/data/backups saved
tally backup download "$full" full.tar

tally set app/a changed
tally delete app/b
tally set app/c 3
tally set other new
tally -t shop set cart new
tally -t late set key 1
tally blob rm app/big
tally key revoke "$(cat api-key)"
state >new

echo "a dry run lists the changes"
was=$(revision)
expect_status 0 tally restore --from "$full" --prefix app/ --dry-run
grep -q '^source: cluster .* scope tenant default, path app, 3 entries$' out || fail "$(cat out)"
sed -i '/^source: /d' out
expect_out "change  keys/app/a
add     keys/app/b
remove  keys/app/c
add     blobs/app/big
would restore $full: 2 added, 1 changed, 1 removed"
[ "$(revision)" = "$was" ] || fail "a dry run changed the store"

echo "refusals"
refused 2 'add --yes' --from "$full"
refused 2 'is required' --yes
refused 1 'not found' --from 20000101T000000Z-000001 --yes
refused 1 "$(date -u +%Y-)" --time 2001-01-01T00:00:00Z --yes
refused 1 'no keys or blobs at or below' --from "$full" --prefix app/bi --yes
refused 1 'no keys or blobs at or below' --from "$work/saved/$full" --prefix typo --yes
refused 1 'only tenant "shop"' --from "$shop" -t default --yes
cp full.tar damaged.tar
printf 'damage' | dd of=damaged.tar bs=1 seek=2000000 conv=notrunc
refused 1 'corrupt|hash' --from damaged.tar --yes
[ "$(tally --json backup list | jq '.backups | length')" = 2 ] || fail "a refusal took a backup"

echo "everything, in one revision, without the revoked key"
expect_status 0 tally restore --from "saved/$full" --yes
grep -q 'not restored: 1 API keys' out || fail "the API key is not reported"
[ "$(revision)" = $((was + 1)) ] || fail "the restore took several revisions"
expect_state old
if tally -k api-key get other; then fail "a revoked API key works again"; fi
timeout 60 tally watch --from "$was" --limit 2 app/ >events
grep -q 'delete.*app/c' events || fail "the watcher saw $(cat events)"
undo
echo "the restore is itself archived"
wait_for is_archived
expect_status 0 tally restore --from archive --revision $((was + 1)) --yes
expect_state old
undo

echo "other sources"
for source in "$full" "--time $old_time" "--from archive --revision $old_revision" "--from saved" "--from -"; do
	# shellcheck disable=SC2086 # several words
	expect_status 0 tally restore $source --yes <full.tar
	expect_state old
	undo
done
curl -sSf --unix-socket "$TALLY_SOCKET" -d "{\"from\":\"$work/saved/$full\",\"dry_run\":true}" \
	http://tally/db/api/v1/restore | jq -e '.added == 2 and .changed == 3 and .removed == 2'

echo "scopes"
sed 's/cart new/cart old/' new >expected
for source in "$shop" "saved/$shop/data" "$full -t shop"; do
	# shellcheck disable=SC2086 # several words
	expect_status 0 tally restore --from $source --yes
	expect_state expected
	undo
done
expect_status 0 env TALLY_TENANT=shop tally restore --from saved/"$full" --yes
expect_state expected
undo
tally set apple new
expect_status 0 tally restore --from saved/"$full" --prefix app --yes
[ "$(tally get app/a)$(tally get apple)" = 1new ] || fail "the path was taken for a prefix"
tally delete apple
undo
expect_status 0 tally restore --time "$old_time" --prefix app/ --yes
[ "$(tally get app/a)$(tally get other)" = 1new ] || fail "the prefix was not respected"
undo

echo "repeating a restore of the latest backup changes nothing"
refused 2 'add --yes' --from latest
expect_status 1 tally backup new 'before restore'
expect_err 'reserved'
latest=$(tally backup new)
for source in latest node/data/backups; do
	tally set other mistake
	for changed in 1 0; do
		expect_status 0 tally restore --from $source --yes
		grep -q "^restored $latest: 0 added, $changed changed" out || fail "$(cat out)"
		expect_state new
	done
done

echo "a crash while staging leaves the old state, and one after the commit the new"
for n in $(seq 20); do
	printf '{"key":"%s","value":"%s"}\n' "$n" "$(head -c 150000 /dev/urandom | base64 -w0)"
done | tally -t filler load -
filled=$(tally backup new -t filler)
restore_filler() {
	curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/db/api/v1/restore \
		-d "{\"from\":\"$work/node/data/backups/$filled\",\"yes\":true}"
}
is_staging() {
	curl -s --unix-socket "$TALLY_SOCKET" http://tally/db/api/v1/restore | grep -q '"comparing".*"done":[2-9]'
}
count=20
while [ "$count" = 20 ]; do # until the crash precedes the commit
	tally -t filler restore 0 --yes
	restore_filler &
	client=$!
	while kill -0 $client && ! is_staging; do :; done
	kill_daemon
	if wait $client; then is_reported=true; else is_reported=false; fi
	start
	count=$(tally -t filler ls | wc -l)
	[ "$count" = 20 ] || [ "$count $is_reported" = '0 false' ] || fail "$count entries were restored"
done
wait_for grep -q 'discarded the staged records' node/log
restore_filler
kill_daemon
start
[ "$(tally -t filler ls | wc -l)" = 20 ] || fail "an acknowledged restore was lost"

echo "a staged restore works on a full store if it frees space"
empty=$work/node/data/backups/$latest
stop_daemon
start 'max_store_bytes: 2M'
expect_status 1 tally set other full
expect_status 0 tally restore --from "$empty" --yes
tally set other mistake
refused 1 'store full' --from "node/data/backups/$filled" --yes
expect_status 1 tally -t filler revert $(($(revision) - 1)) --yes
expect_err 'store full'

echo "without history, only what a backup holds is overwritten"
tally history limits --age off --yes
refused 1 'history is turned off.*--saved' --from "$latest" --yes
saved=$(tally backup new)
tally set app/a acknowledged
refused 1 'newer than the --saved' --from "$latest" --saved "$saved" --yes
tally set other new
tally set app/a changed
saved=$(tally backup new)
expect_status 0 tally -s "$TALLY_SOCKET" restore --from "$full" --saved "$saved" --yes
expect_state old
grep -q "^to undo this: tally restore --from $saved.*backup create -s " out || fail "$(cat out)"
undo

echo "a slow restore shows progress on a terminal, and excludes another"
# shellcheck disable=SC2046 # several files
block_opens $(find node/data/backups -path '*/chunks/*' -type f)
script -qefc "tally restore --from $full --dry-run" terminal </dev/null >/dev/null &
client=$!
wait_for grep -q 'restore: reading the source' terminal
refused 1 'already running' --from "$latest" --yes
rm blocked
wait $client || fail "$(cat terminal)"

echo "a verification that takes long shows progress on a terminal"
kill -STOP "$daemon_pid"
script -qefc "tally backup verify $full" verifying </dev/null >/dev/null &
client=$!
wait_for grep -q 'backup verify: waiting for the node' verifying
kill -CONT "$daemon_pid"
wait $client || fail "$(cat verifying)"
stop_daemon
doctor_passes -D node/data
[ -z "$(ls -A tmp)$(find node/data -name 'restore.tmp*')" ] || fail "temporary files remain"
