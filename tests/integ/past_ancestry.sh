#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Points that are older than the history are rebuilt only for administrators, and
# only from this cluster or its ancestors, although others share the locations.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq
cd "$work"
umask 077
mkdir child heir1 heir2
echo "archive: {dir: $work/archive}" >yaml

on() {
	node=$1
	shift
	tally -s "$work/$node/sock" "$@"
}
is_archived() {
	on "$1" --json archive status | jq -e '.state == "ok" and .archived_revision == .revision'
}
# put NODE VALUE: print the revision.
put() {
	on "$1" --json set k "$2" | jq .revision
	wait_for is_archived "$1" >&2
}
start() {
	start_daemon "$work/$1" -c yaml
	wait_for is_archived "$1"
}
expect_read() { # NODE POINT VALUE
	expect_status 0 on "$1" get --at "$2" k
	expect_out "$3"
}

start stranger
for i in 1 2 3 4 5 6 7 8; do on stranger set k "stranger$i"; done
foreign=$(on stranger backup new release)
wait_for is_archived stranger

echo "another cluster's revisions and backups are refused"
start parent
first=$(put parent first)
time=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
cp -r stranger/data/backups/. parent/data/backups
for point in 7 "$foreign" release latest; do
	expect_status 1 on parent get --at "$point" k
done
expect_status 1 on parent restore --revision 7 --yes
oldest=$(on parent backup new)
forked=$(put parent forked)
backup=$(on parent backup new)
later=$(put parent later)

echo "a restored cluster reads its parent up to the revision that it has from it"
tally restore --from "$work/parent/data/backups/$backup" --data-dir child/data >/dev/null
start child
expect_read child "$first" first
expect_read child "$time" first
expect_status 0 on child dump --at "$forked"
grep -q forked out || fail "$(cat out)"
on child set k new
for points in "$first $forked" "$first"; do
	# shellcheck disable=SC2086 # one or two points
	expect_status 1 on child diff $points k
	grep -qx -- -first out || fail "$(cat out err)"
done
for point in "$later" 7; do
	expect_status 1 on child get --at "$point" k
	expect_err 'the history covers'
	expect_status 1 on child restore --revision "$point" --yes
done

echo "only for a cluster administrator"
on child key create reader >token
expect_status 1 on child -k token get --at "$first" k
expect_err 'only a cluster administrator'
expect_status 2 on child -k token diff "$first"
expect_err 'only a cluster administrator'
on child key create --role admin --prefix k confined >token
expect_status 1 on child -k token get --at "$first" k

echo "the ancestors are inherited through backups and the archive"
own=$(put child own)
backup=$(on child backup new)
tally restore --from "$work/child/data/backups/$backup" --data-dir heir1/data >/dev/null
expect_status 1 tally restore --from "$work/archive" --revision "$own" --data-dir heir2/data
tally restore --from "$work/archive" --cluster "$(on child --json status | jq -r .cluster_id)" \
	--revision "$own" --data-dir heir2/data >/dev/null
for heir in heir1 heir2; do
	start $heir
	cp -r parent/data/backups/. $heir/data/backups
	expect_read $heir "$own" own
	expect_read $heir "$first" first
	expect_read $heir "$oldest" first
	expect_status 1 on $heir get --at "$later" k
done

echo "a recovered cluster descends from the one that it replaces"
make_secret
# shellcheck disable=SC2046 # two numbers
set -- $(free_ports 2)
start_daemon "$work/n1" -c yaml --secret-file secret --listen-peer "127.0.0.1:$1"
survivor=$daemon_pid
start_daemon "$work/n2" --secret-file secret --listen-peer "127.0.0.1:$2" --join "127.0.0.1:$1"
before=$(put n1 before)
backup=$(on n1 backup new)
kill_daemon
daemon_pid=$survivor
kill_daemon
lost=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
tally recover --data-dir n1/data --yes --force >/dev/null
start_daemon "$work/n1" -c yaml --secret-file secret --listen-peer "127.0.0.1:$1"
put n1 after >/dev/null
on n1 key create reader >token
expect_status 0 on n1 -k token get --at "$backup" k
expect_out before
expect_status 1 on n1 get --at "$lost" k
expect_err "may have lost changes .* survived is $before"
expect_status 1 on n1 restore "$lost" --yes
expect_read n1 "$(on n1 --json history k --until "$before" | jq -r '.versions[-1].time')" before
[ "$(on n1 history k --since "$lost" | wc -l)" -eq 1 ] || fail "--since is refused"
expect_status 0 on n1 revert k --since "$lost" --dry-run
on n1 history limits --age 0 --yes >/dev/null
expect_read n1 "$before" before
expect_read n1 "$backup" before
