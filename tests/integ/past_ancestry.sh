#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Points that are older than the history are rebuilt only for administrators, and
# only from this cluster or its ancestors, although others share the locations.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # backups and recovery
require jq
cd "$work"
umask 077
mkdir child heir1 heir2
echo "archive: {dir: $work/archive}" >yaml

# ask NAME ARGUMENT...: run tally against that daemon.
ask() {
	socket=$work/$1/sock
	shift
	tally -s "$socket" "$@"
}

# put NODE VALUE: print the revision.
put() {
	ask "$1" --json set k "$2" | jq .revision
	TALLY_SOCKET=$work/$1/sock wait_for is_archived
}

start_archiving() { # NAME
	start_daemon "$work/$1" -c yaml
	wait_for is_archived
}

expect_read() { # NODE POINT VALUE
	prints "$3" ask "$1" get --at "$2" k
}

start_archiving stranger
for i in 1 2 3 4 5 6 7 8; do ask stranger set k "stranger$i"; done
foreign=$(ask stranger backup new release)
wait_for is_archived

echo "another cluster's revisions and backups are refused"
start_archiving parent
first=$(put parent first)
time=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
cp -r stranger/data/backups/. parent/data/backups
for point in 7 "$foreign" release latest; do
	expect_status 1 ask parent get --at "$point" k
done
expect_status 1 ask parent restore 7 --yes
oldest=$(ask parent backup new)
forked=$(put parent forked)
backup=$(ask parent backup new)
later=$(put parent later)

echo "a restored cluster reads its parent up to the revision that it has from it"
tally restore --from "$work/parent/data/backups/$backup" --data-dir child/data >/dev/null
start_archiving child
expect_read child "$first" first
expect_read child "$time" first
expect_status 0 ask child dump --at "$forked"
expect_match forked
ask child set k new
for points in "$first $forked" "$first"; do
	# shellcheck disable=SC2086 # one or two points
	expect_status 1 ask child diff $points k
	grep -qx -- -first out || fail "$(cat out err)"
done
for point in "$later" 7; do
	refused 1 'the history covers' ask child get --at "$point" k
	expect_status 1 ask child restore "$point" --yes
done

echo "only for a cluster administrator"
ask child key create reader >token
refused 1 'only a cluster administrator' ask child -k token get --at "$first" k
refused 2 'only a cluster administrator' ask child -k token diff "$first"
ask child key create --role admin --prefix k confined >token
expect_status 1 ask child -k token get --at "$first" k

echo "the ancestors are inherited through backups and the archive"
own=$(put child own)
backup=$(ask child backup new)
tally restore --from "$work/child/data/backups/$backup" --data-dir heir1/data >/dev/null
expect_status 1 tally restore --from "$work/archive" "$own" --data-dir heir2/data
tally restore --from "$work/archive" --cluster "$(ask child --json status | jq -r .cluster_id)" \
	"$own" --data-dir heir2/data >/dev/null
for heir in heir1 heir2; do
	start_archiving $heir
	cp -r parent/data/backups/. $heir/data/backups
	expect_read $heir "$own" own
	expect_read $heir "$first" first
	expect_read $heir "$oldest" first
	expect_status 1 ask $heir get --at "$later" k
done

echo "a recovered cluster descends from the one that it replaces"
start_node 1 -c yaml
start_node 2 --join "$(peer 1)"
before=$(put n1 before)
backup=$(ask n1 backup new)
crash 2 1
lost=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
tally recover --data-dir n1/data --yes --force >/dev/null
start_node 1 -c yaml
put n1 after >/dev/null
ask n1 key create reader >token
prints before ask n1 -k token get --at "$backup" k
refused 1 "may have lost changes .* survived is $before" ask n1 get --at "$lost" k
expect_status 1 ask n1 restore "$lost" --yes
expect_read n1 "$(ask n1 --json history k --until "$before" | jq -r '.versions[-1].time')" before
[ "$(ask n1 history k --since "$lost" | wc -l)" -eq 1 ] || fail "--since is refused"
expect_status 0 ask n1 revert k --since "$lost" --dry-run
ask n1 history limits --age 0 --yes >/dev/null
expect_read n1 "$before" before
expect_read n1 "$backup" before
