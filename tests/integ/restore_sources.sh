#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# What a restore chooses and reports: labels, scopes, clusters, keys, lost
# chunks, and the history that a restored cluster inherits.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq curl
cd "$work"
umask 077
head -c 32 /dev/urandom | base64 >key
echo "{archive: {enabled: true}, backup: {dir: $work/site, key_file: $work/key}}" >yaml

expect_line() {
	grep -Eq -- "$1" out || fail "\"$1\" is not in: $(cat out err)"
}
expect_source() { # SCOPE ENTRIES
	expect_line "^source: cluster $cluster, time 2.*Z, age [0-9]+s, scope $1, $2 entries\$"
}
is_archived() {
	tally --json archive status | jq -e '.state == "ok" and .archived_revision == .revision'
}
chunk_file() {
	find node/data/blobs -type f -size +90k
}

start_daemon "$work/other"
tally set app/host forged
plain=$(tally backup new)
stop_daemon
start_daemon "$work/node" -c yaml
cluster=$(tally --json status | jq -r .cluster_id)
wait_for is_archived
head -c 100000 /dev/urandom >photo
tally blob put app/photo photo
good=$(tally --json set app/host good | jq .revision)
create_tenants shop
tally -t shop set cart 1
all=$(tally backup new nightly)
shop=$(tally backup new -t shop handover)
oops=$(tally --json set app/host oops | jq .revision)

echo "every kind of restore names its source"
for source in nightly "--from nightly" "--from latest" "--revision $good" \
	"--from site/nightly --key-file key" "--from nightly --key-file key"; do
	# shellcheck disable=SC2086 # several words
	expect_status 0 tally restore $source --prefix app --dry-run
	expect_source 'tenant default, path app' 2
	expect_line '0 added, 1 changed, 0 removed'
done
tally --json restore --from nightly --dry-run | jq -e --arg id "$cluster" \
	'.cluster_id == $id and .scope == "all tenants" and .entries == 3 and .age_s >= 0'
expect_status 0 tally restore --from latest --key-file key -D all
expect_line "^restored $all"
expect_source 'all tenants' 3
tally --json restore --from latest -t shop --key-file key -D shop |
	jq -e --arg id "$shop" '.id == $id and .scope == "tenant shop"'
expect_status 0 tally restore --from handover --key-file key -D labelled
expect_source 'tenant shop' 1
mkfifo pipe
tally backup download nightly >pipe &
expect_status 0 tally restore --from pipe --key-file key -D piped
expect_source 'all tenants' 3
expect_status 0 tally backup diff nightly "$all"

echo "a cluster with a key refuses plaintext, by whatever route"
tally backup download "$all" sealed.tar
from=$work/other/data/backups/$plain
for options in '' '--key-file key'; do
	# shellcheck disable=SC2086 # several words
	expect_status 1 tally restore --from "$from" $options --yes
	expect_err 'plaintext|not encrypted'
done
expect_status 22 curl -sSf --unix-socket "$TALLY_SOCKET" \
	-d "{\"from\":\"$from\",\"yes\":true}" http://tally/db/api/v1/restore
expect_status 1 tally restore --from "$from" --key-file key -D refused
[ "$(tally get app/host)" = oops ] || fail "plaintext was restored"
expect_status 0 tally restore --from "$from" --allow-plaintext --dry-run
expect_status 0 tally restore --from sealed.tar --key-file key --dry-run

echo "a genuine backup is refused under the ID of another"
cp sealed.tar "site/$shop/data"
expect_status 1 tally restore --from "site/$shop" --key-file key -D swapped
expect_err "holds another backup, $all"
mv "site/$shop/data" site/data
expect_status 0 tally --json restore --from site -t shop --key-file key -D planted
[ "$(jq -r .id "$work/out")" != "$all" ] || fail "a file has displaced the location"
rm site/data

echo "lost chunks of unchanged blobs are repaired"
for source in "$good" nightly "--from sealed.tar --key-file key"; do
	wait_for is_archived
	if [ "$source" = "$good" ]; then
		rm "$(chunk_file)"
	else # not yet noticed
		printf damage | dd of="$(chunk_file)" bs=1 seek=5000 conv=notrunc
	fi
	# shellcheck disable=SC2086 # several words
	{
		expect_status 0 tally restore $source -t shop --yes
		expect_status 0 tally restore $source app/photo --dry-run
		expect_line '^would repair 1 lost'
		expect_status 1 tally blob get app/photo
		expect_status 0 tally restore $source app/photo --yes
		expect_line '^repaired 1 lost'
	}
	tally blob get app/photo | cmp - photo
done
wait_for eval '! tally status | grep chunk_lost'
stop_daemon

echo "a restored cluster lists its parent's changes to administrators"
mkdir heir
tally restore --from site --key-file key -D heir/data
start_daemon "$work/heir" -c yaml
tally set app/host new
[ "$(tally history app/host | cut -d ' ' -f 3 | xargs)" = 'put put put' ] ||
	fail "$(tally history app/host)"
page() {
	curl -sSf --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/history?key=app/host&limit=1$1"
}
page "&cursor=$(page '' | jq -r .cursor)" | jq -e "[.versions[].revision] == [$oops]"
tally key create reader >token
[ "$(tally -k token history app/host | wc -l)" = 1 ] || fail "a user read the archive"
wait_for is_archived
stop_daemon

echo "of two clusters in a location, one must be named"
expect_status 1 tally restore --from site --key-file key -D either
expect_err "$cluster"
expect_status 0 tally restore --from site --key-file key -D parent \
	--cluster "$(echo "$cluster" | cut -c 1-8)"
expect_source 'all tenants' 3
expect_status 1 tally restore --from sealed.tar --key-file key -D wrong --cluster 00000000

echo "in a rolling rotation, only the new key restores the newest state"
head -c 32 /dev/urandom | base64 >next
is_based() {
	tally --json backup status --from rolled --key-file "$1" |
		jq -e 'any(..; objects and .bases? > 0)'
}
with_key() { # KEY COMMAND...
	TALLY_BACKUP_DIR=$work/rolled TALLY_BACKUP_KEY_FILE=$work/$1 TALLY_ARCHIVE_ENABLED=yes \
		start_daemon "$work/rolling"
	wait_for is_based "$1"
	shift
	"$@"
	wait_for is_archived
	stop_daemon
}
with_key key true
with_key next true
with_key key tally backup new
with_key next tally set k last
expect_status 1 tally restore --from rolled --key-file key -D stale
expect_err 'may be the newest state'
expect_status 0 tally restore --from rolled --key-file next --old-key-files key -D rotated
expect_line ' 1 entries$'

echo "a chunk that no source has is reported, and prevents nothing else"
start_daemon "$work/other"
head -c 200000 /dev/urandom | tally blob put gone -
stop_daemon
find other/data/blobs -type f -size +190k -delete
export TALLY_ARCHIVE_DIR="$work/incomplete"
start_daemon "$work/other"
wait_for is_archived
expect_status 0 tally restore now --yes
expect_err 'warning: lost chunks of blobs were not repaired'
expect_status 1 tally restore --from incomplete -D partial
expect_err '1 lost blob chunks cannot be restored'
[ -d partial/state ] || fail "the rest was not retained"
