#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# `tally backup status` and `prune`, and the commands that read a location
# without a daemon.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # backups and recovery
cd "$work"
make_secret key
repo="$work/it's here"

# start_in_location NAME
start_in_location() {
	TALLY_BACKUP_DIR=$repo TALLY_BACKUP_KEY_FILE=$work/key TALLY_ARCHIVE_ENABLED=yes \
		start_daemon "$work/$1"
}

offline() {
	tally "$@" --from "$repo" --encryption-key-file key
}

# status_has STATUS FILTER [OPTION...]
status_has() {
	code=$1 filter=$2
	shift 2
	expect_status "$code" tally --json backup status "$@"
	expect_json "$filter"
}

echo "a tenant's backup does not make the cluster restorable"
start_daemon "$work/plain"
status_has 1 '.restorable == false and .damaged == false'
create_tenants shop
tally -t shop set cart apples
tally backup new -t shop
status_has 1 '.locations[0].clusters[0].newest_backups[0].tenant == "shop"'
id=$(tally backup new)
status_has 0 ".newest[0].source == \"$id\""
expect_status 2 tally backup list --encryption-key-file key
expect_status 2 tally backup verify
stop_daemon
refused 3 'use --from' tally backup status

echo "the printed command restores the state that the status names"
start_in_location first
first=$(tally --json status | jq -r .cluster_id)
echo blob | tally blob put file
tally set k backed-up
id=$(tally backup new nightly)
tally backup download nightly copy.tar
tally set k archived
wait_for is_archived
revision=$(tally --json status | jq .revision)
status_has 0 ".newest[0] | .source == \"archive\" and .revision == $revision"
expect_status 0 tally backup status
grep "newest backup of all tenants: $id \"nightly\"" out
refused 1 'is running' offline backup prune --cluster "$first" --yes
stop_daemon
mkdir second
offline backup status >report
eval "$(sed -n 's/^ *\(tally restore .*\) DIR$/\1/p' report) second/data"

echo "without a daemon"
TALLY_BACKUP_DIR=$repo TALLY_BACKUP_KEY_FILE=key tally --json backup status | jq -e .restorable
offline backup list | grep "^$id  *complete .* nightly$"
offline --json backup show nightly | jq -e ".id == \"$id\""
expect_equal "$(offline backup verify)" ok
expect_equal "$(tally backup verify --from copy.tar --encryption-key-file key)" ok
refused 1 'key' tally backup verify --from copy.tar
head -c 3000 copy.tar >short.tar
expect_status 1 tally backup verify --from short.tar --encryption-key-file key
tally backup list --from "$repo" | grep "^$id  *unreadable"
status_has 1 '.locations[0].problems | all(.kind == "unreadable")' --from "$repo"
status_has 1 '.locations[1].problems[0].kind == "unreachable"' "$repo" absent --encryption-key-file key
expect_status 1 tally backup list --from absent
expect_status 2 offline backup list -s sock

echo "objects of other programs are ignored"
find "$repo" -type d >directories
while read -r directory; do
	echo notes | tee "$directory/22" "$directory/notes" >"$directory/0000000000000001.txt"
done <directories
offline archive verify
offline archive cat | grep '"value":"archived"'
status_has 0 '.locations[0].problems == []' --from "$repo" --encryption-key-file key
find "$repo" -type f \( -name 22 -o -name notes -o -name '*.txt' \) -delete

echo "two clusters"
start_in_location second
second=$(tally --json status | jq -r .cluster_id)
expect_equal "$(tally get k)" archived
tally set k second
mine=$(tally backup new)
wait_for is_archived
status_has 0 "[.newest[].cluster_id] == [\"$second\", \"$first\"] and
	(.locations[0].clusters[0] | .parent_cluster_id == \"$first\" and .fork_revision == $revision)"
tally backup list >rows
grep "^$id .* $(echo "$first" | cut -c 1-8) " rows
grep "^$mine .* (this) " rows
offline --json archive list | jq -e '.ranges | length == 2'
refused 1 'several clusters' offline archive cat
offline archive cat --cluster "$first" | grep '"value":"archived"'
refused 1 "$first" offline backup verify

echo "a missing object is reported, and counts only for its cluster"
rm "$repo/$(tar tf copy.tar | grep /chunks/ | tail -n 1)"
status_has 1 ".damaged and any(.locations[0].problems[]; .backup == \"$id\")" --from "$repo" --encryption-key-file key
status_has 0 '.damaged | not' --from "$repo" --encryption-key-file key --cluster "$second"
status_has 0 '.locations[0].problems | length > 0'
expect_status 1 offline backup verify "$id"

echo "prune"
expect_status 2 offline backup prune --yes
preview=$(offline --json backup prune --cluster "$first" | jq -e 'select(.deleted | not) | .bytes')
expect_equal "$(listed .id)" "$id,$mine"
expect_equal "$(offline --json backup prune --cluster "$first" --yes --force | jq .bytes)" "$preview"
expect_equal "$(listed .id)" "$mine"
expect_equal "$(find "$repo" -type f -path "*$first*")" ''
expect_status 1 offline backup prune --cluster "$first" --yes --force
offline archive verify
tally backup verify latest
stop_daemon
