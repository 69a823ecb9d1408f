#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# tally revert, and restores from the history, through a follower.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq curl
cd "$work"

api() {
	local route=$1
	shift
	curl -sS --unix-socket "$TALLY_SOCKET" "$@" "http://tally/db/api/v1/$route"
}
as_user() { api "$@" -H 'X-Tally-Caller: 4321:4321'; }
# The revision of the last change of a key or blob, in any of the tenants.
revision() {
	for tenant in default shop late; do tally -t $tenant history 2>/dev/null; done |
		cut -d ' ' -f 1 | sort -n | tail -n 1
}
# has KEY=VALUE...; the value - stands for a missing key.
has() {
	for pair; do
		got=$(tally get "${pair%=*}" 2>/dev/null) || got=-
		[ "$got" = "${pair#*=}" ] || fail "expected $pair, found $got"
	done
}
# refused STATUS PATTERN ARGUMENT...: the command fails and changes nothing.
refused() {
	local was wanted=$1 pattern=$2
	was=$(revision)
	shift 2
	expect_status "$wanted" tally "$@"
	expect_err "$pattern"
	[ "$(revision)" = "$was" ] || fail "a refusal changed the store"
}
undo() { eval "$(sed -n 's/^to undo this: //p' out)" >undone || fail "$(cat out)"; }

make_secret
read -r port1 port2 <<<"$(free_ports 2 | xargs)"
start_daemon "$work/n1" --name one --secret-file secret --listen-peer "127.0.0.1:$port1"
start_daemon "$work/n2" --name two --secret-file secret --listen-peer "127.0.0.1:$port2" \
	--join "127.0.0.1:$port1"
create_tenants shop late
(umask 077 && tally key create --role readwrite --prefix app/ deploy >deploy.key)

echo "Only the author's changes are undone"
for key in app/host app/hostname app/port other; do tally set $key good; done
start=$(revision)
tally -k deploy.key set app/host bad
tally -k deploy.key delete app/port
tally -k deploy.key set app/junk bad
read -r first second third <<<"$(tally history app --since "$start" | cut -d ' ' -f 1 | xargs)"
tally set app/hostname better
tally set other better
refused 2 'select changes' revert --yes
refused 2 'add --yes' revert app/ --since "$start" --author deploy
expect_out "changes after revision $start
change  keys/app/host
remove  keys/app/junk
add     keys/app/port
would revert: 1 added, 1 changed, 1 removed"
refused 1 'no change' revert app/ --since 2h --author typo --yes
refused 1 'covers revisions' revert 99999 --yes
refused 1 'append a slash' revert 2026-01 --yes
expect_status 0 tally revert app/ --since 2h --author deploy --yes
has app/host=good app/port=good app/junk=- app/hostname=better other=better
tally history app/host | tail -n 1 | grep '@two app/host (revert)'
undo
has app/host=bad app/port=- app/junk=bad

echo "Conflicts"
tally set app/host later
tally set app/junk later
refused 1 '2 conflicts' revert "$first-$third" --yes
[ "$(grep -c '^conflict' out)" = 2 ] || fail "$(cat out)"
tally revert "$first" "$second" --skip-conflicts --yes | grep 'conflict  keys/app/host'
has app/host=later app/port=good
tally revert "$first..$third" app/host --force --yes
has app/host=good app/junk=later

echo "A retry is not applied again"
tally set app/host bad
bad=$(revision)
tally revert "$bad" --id once --yes
tally set app/host later
tally revert "$bad" --id once --yes | grep '1 changed'
has app/host=later

echo "Rights"
tally set other secret
refused 1 'permission denied' -k deploy.key revert "$(revision)" --yes
refused 1 'no change' -k deploy.key revert --since $(($(revision) - 1)) --yes
refused 1 'administrator' -k deploy.key revert "$(revision)" --all-tenants --yes
as_user revert -d "{\"revisions\":$(revision),\"yes\":true}" | grep EACCES
as_user revert -H 'X-Tally-Modes: checked' -d "{\"revisions\":$(revision),\"yes\":true}" | grep EACCES
tally mkdir shared
tally chmod 777 shared
as_user set -f -d '{"key":"shared/own","value":"mine"}'
as_user delete -f -d '{"key":"shared/own"}'
as_user revert -d "{\"revisions\":$(revision)}" | jq -e '.dry_run and .added == 1'
has shared/own=-
as_user revert -d "{\"revisions\":$(revision),\"yes\":true}" | jq -e .undo
has shared/own=mine other=secret

echo "A rename is undone with the rights that it takes by hand"
user_reverts() { as_user revert -d "{\"revisions\":[$1],\"force\":true,\"yes\":true}"; }
tally mkdir shared/root
tally chmod 777 shared/root
as_user set -f -d '{"key":"shared/root/planted","value":"mine"}'
as_user delete -f -d '{"key":"shared/root/planted"}'
deleted=$(revision)
tally chmod 755 shared/root
tally mv shared/root shared/moved
user_reverts "\"$deleted\",\"$(revision)\"" | grep 'planted.*EACCES'
tally set shared/moved/file theirs
tally mv shared/moved shared/root
user_reverts "\"$(revision)\",\"$(revision)\"" | jq -e .undo
has shared/moved/file=theirs shared/root/file=-
tally mkdir shared/other
tally chmod 777 shared/other
tally mv shared/moved shared/other/moved
user_reverts "\"$(revision)\"" | grep EACCES

echo "Modes and purges follow an entry that was moved back"
tally set shared/first leaked
tally xattr set shared/first user.note leaked
tally mv shared/first shared/second
start=$(revision)
tally revert "$start" --yes
as_user "get?key=shared/second&point=$start" -G | grep leaked
tally chmod 600 shared/first
as_user "get?key=shared/second&point=$start" -G | grep EACCES
tally set shared/first changed
tally xattr delete shared/first user.note
tally history purge shared/second --yes | grep '"shared/first" still exists'
refused 1 'not retained' get --at $((start + 1)) shared/first
! tally history shared --patch | grep leaked || fail "the purge has left a version"

echo "Blobs, also after an append"
head -c 300000 /dev/urandom >blob
tally blob put app/blob blob
start=$(revision)
tally blob rm app/blob
tally revert "$(revision)" --yes
tally blob get app/blob | cmp - blob
echo more | tally append --space blobs app/blob 2>/dev/null || echo more | tally blob put app/blob
tally restore "$start" app/blob --yes
tally blob get app/blob | cmp - blob

echo "A restore of all tenants, and its undo"
tally -t shop set cart old
start=$(revision)
tally -t shop set cart new
tally -t late set key new
tally set app/host new
refused 2 'add --yes' restore "$start"
refused 1 'no keys or blobs' restore "$start" app/typo --yes
expect_status 0 tally restore "$start" --yes
[ "$(tally -t shop get cart)$(tally -t late ls)" = old ] || fail "$(cat out)"
undo
[ "$(tally -t shop get cart)$(tally -t late get key)" = newnew ] || fail "$(cat undone)"
expect_status 0 tally -t shop restore --revision "$start" --yes
has app/host=new
undo
[ "$(tally -t shop get cart)" = new ] || fail "$(cat undone)"
[ "$(tally --json backup list | jq '.backups | length')" = 0 ] || fail "a backup was taken"

echo "The printed command reaches the same cluster and tenant"
ln -s "$TALLY_SOCKET" "it's"
(
	export TALLY_SOCKET=$work/elsewhere TALLY_TENANT=shop
	expect_status 0 tally -s "$work/it's" -t default restore "$start" app/host --yes
	undo
)
has app/host=new

echo "The next owner of a tenant's name cannot undo its clear"
tally clear late --yes
(umask 077 && tally key create -t late --role admin next >next.key)
refused 1 'permission denied' -k next.key revert "$(revision)" --yes
refused 1 'no change' -k next.key revert --since 2h --yes
tally -t late revert "$(revision)" --yes

echo "A held lock stays exclusive"
touch held
tally lock app/lock -- sh -c 'while [ -e held ]; do sleep 0.05; done' &
holder=$!
wait_for tally get app/lock
refused 1 'keys/app/lock is locked' restore "$start" app --yes
tally restore "$start" app --skip-conflicts --yes
has app/lock= app/host=later
rm held
wait $holder

echo "Gaps are left, and reported"
tally set app/secret leaked
tally set app/host new
tally history purge app/secret --yes
refused 1 'purged' restore "$start" app/secret --yes
tally restore "$start" app --yes | grep 'not covered: app/secret'
has app/secret=leaked app/host=later
