#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# What a restore chooses and reports: labels, scopes, clusters, keys, lost
# chunks, and the history that a restored cluster inherits.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery
require jq curl

expect_source() { # SCOPE ENTRIES
	expect_match "^source: cluster $cluster, time 2.*Z, age [0-9]+s, scope $1, $2 entries\$"
}
photo_chunk() {
	find node/data/blobs -type f -size +90k
}

setup() {
	make_secret key
	echo "{archive: {enabled: true}, backup: {dir: $work/site, key_file: $work/key}}" >yaml
}

# Start a node with an encrypted location, and take the backups $all and $shop.
take_backups() {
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
	tally backup download "$all" sealed.tar
}

test_every_kind_of_restore_names_its_source() {
	take_backups
	for source in nightly "--from nightly" "--from latest" "$good" \
		"--from site/nightly --encryption-key-file key" "--from nightly --encryption-key-file key"; do
		# shellcheck disable=SC2086 # several words
		expect_status 0 tally restore $source /keys/app/host --dry-run
		expect_source 'tenant default, path app/host' 1
		expect_match '0 added, 1 changed, 0 removed'
	done
	tally --json restore --from nightly --dry-run | jq -e --arg id "$cluster" \
		'.cluster_id == $id and .scope == "all tenants" and .entries == 3 and .age_s >= 0'
	expect_status 0 tally restore --from latest --encryption-key-file key -D all
	expect_match "^restored $all"
	expect_source 'all tenants' 3
	tally --json restore --from latest -t shop --encryption-key-file key -D shop |
		jq -e --arg id "$shop" '.id == $id and .scope == "tenant shop"'
	expect_status 0 tally restore --from handover --encryption-key-file key -D labelled
	expect_source 'tenant shop' 1
	mkfifo pipe
	tally backup download nightly >pipe &
	expect_status 0 tally restore --from pipe --encryption-key-file key -D piped
	expect_source 'all tenants' 3
	expect_status 0 tally backup diff nightly "$all"
	refused 1 'tenant.*shop' tally backup diff nightly handover
	refused 1 'tenant.*shop' tally backup diff handover nightly
	expect_status 0 tally -t shop backup diff nightly handover
}

test_a_cluster_with_a_key_refuses_plaintext() {
	start_daemon "$work/other"
	tally set app/host forged
	plain=$(tally backup new)
	stop_daemon
	take_backups
	from=$work/other/data/backups/$plain
	for options in '' '--encryption-key-file key'; do
		# shellcheck disable=SC2086 # several words
		refused 1 'plaintext|not encrypted' tally restore --from "$from" $options --yes
	done
	expect_status 22 http restore -d "{\"from\":\"$from\",\"yes\":true}"
	expect_status 1 tally restore --from "$from" --encryption-key-file key -D refused
	[ "$(tally get app/host)" = oops ] || fail "plaintext was restored"
	expect_status 0 tally restore --from "$from" --allow-plaintext --dry-run
	expect_status 0 tally restore --from sealed.tar --encryption-key-file key --dry-run
}

test_a_backup_is_refused_under_the_id_of_another() {
	take_backups
	cp sealed.tar "site/$shop/data"
	expect_status 1 tally restore --from "site/$shop" --encryption-key-file key -D swapped
	expect_err "holds another backup, $all"
	mv "site/$shop/data" site/data
	expect_status 0 tally --json restore --from site -t shop --encryption-key-file key -D planted
	[ "$(jq -r .id "$work/out")" != "$all" ] || fail "a file has displaced the location"
	rm site/data
}

test_lost_chunks_of_unchanged_blobs_are_repaired() {
	take_backups
	for source in "$good" nightly "--from sealed.tar --encryption-key-file key"; do
		wait_for is_archived
		if [ "$source" = "$good" ]; then
			rm "$(photo_chunk)"
		else # not yet noticed
			printf damage | dd of="$(photo_chunk)" bs=1 seek=5000 conv=notrunc
		fi
		# shellcheck disable=SC2086 # several words
		{
			expect_status 0 tally restore $source -t shop --yes
			expect_status 0 tally restore $source /blobs/app/photo --dry-run
			expect_match '^would repair 1 lost'
			expect_status 1 tally blob get app/photo
			expect_status 0 tally restore $source /blobs/app/photo --yes
			expect_match '^repaired 1 lost'
		}
		tally blob get app/photo | cmp - photo
	done
	wait_for eval '! tally status | grep chunk_lost'
	stop_daemon
}

page() {
	http "history?key=app/host&limit=1$1"
}

test_a_restored_cluster_shares_the_location_of_its_parent() {
	take_backups
	wait_for is_archived
	stop_daemon

	# It lists its parent's changes to administrators.
	mkdir heir
	tally restore --from site --encryption-key-file key -D heir/data
	start_daemon "$work/heir" -c yaml
	tally set app/host new
	[ "$(tally history app/host | cut -d ' ' -f 3 | xargs)" = 'put put put' ] ||
		fail "$(tally history app/host)"
	page "&cursor=$(page '' | jq -r .cursor)" | jq -e "[.versions[].revision] == [$oops]"
	tally key create reader >token
	[ "$(tally -k token history app/host | wc -l)" = 1 ] || fail "a user read the archive"
	wait_for is_archived
	stop_daemon

	# Of two clusters in a location, one must be named.
	refused 1 "$cluster" tally restore --from site --encryption-key-file key -D either
	expect_status 0 tally restore --from site --encryption-key-file key -D parent \
		--cluster "$(echo "$cluster" | cut -c 1-8)"
	expect_source 'all tenants' 3
	expect_status 1 tally restore --from sealed.tar --encryption-key-file key -D wrong --cluster 00000000
}

is_based() {
	tally --json backup status --from rolled --encryption-key-file "$1" |
		jq -e 'any(..; objects and .bases? > 0)'
}

archive_with() { # KEY COMMAND...
	TALLY_BACKUP_DIR=$work/rolled TALLY_BACKUP_KEY_FILE=$work/$1 TALLY_ARCHIVE_ENABLED=yes \
		start_daemon "$work/rolling"
	wait_for is_based "$1"
	shift
	"$@"
	wait_for is_archived
	stop_daemon
}

test_in_a_rolling_rotation_only_the_new_key_restores_the_newest_state() {
	make_secret next
	archive_with key true
	archive_with next true
	archive_with key tally backup new
	archive_with next tally set k last
	refused 1 'may be the newest state' tally restore --from rolled --encryption-key-file key -D stale
	expect_status 0 tally restore --from rolled --encryption-key-file next --old-encryption-key-files key -D rotated
	expect_match ' 1 entries$'
}

test_a_chunk_that_no_source_has_prevents_nothing_else() {
	start_daemon "$work/other"
	head -c 200000 /dev/urandom | tally blob put gone -
	stop_daemon
	find other/data/blobs -type f -size +190k -delete
	export TALLY_ARCHIVE_DIR="$work/incomplete"
	start_daemon "$work/other"
	wait_for is_archived
	refused 1 '1 lost blob chunks cannot be restored' tally restore now --dry-run
	refused 1 '1 lost blob chunks cannot be restored' tally restore now --yes
	tally set k old
	point=$(revision)
	tally set k new
	expect_http 500 "restore?revision=$point&yes=true" -X POST
	prints old tally get k
	refused 1 '1 lost blob chunks cannot be restored' tally restore --from incomplete -D partial --dry-run
	refused 1 '1 lost blob chunks cannot be restored' tally restore --from incomplete -D partial
	[ -d partial/state ] || fail "the rest was not retained"
}

test_the_directory_of_the_cron_job_is_a_location() {
	take_backups
	last=$(tally backup new)
	mkdir offsite
	for id in "$all" "$last"; do
		tally backup download "$id" "offsite/tally-$id.backup"
	done
	echo unfinished >offsite/tally-29990101T000000Z-000001.backup.tmp
	set -- --from offsite --encryption-key-file key
	tally backup status "$@" | grep "from backup $last"
	tally backup list "$@" | grep "$all.*complete"
	tally backup show "$@" nightly | grep "$all"
	tally backup verify "$@"
	tally restore "$@" -D newest | grep "restored.*$last"
	tally restore "$@" backup:nightly --yes
	prints good tally get app/host
	refused 1 'key' tally restore --from offsite -D never

	truncate -s 5000 "offsite/tally-$last.backup"
	refused 1 "$last may be the newest.*$all" tally restore "$@" -D never
	rm "offsite/tally-$last.backup"
	gzip "offsite/tally-$all.backup"
	refused 1 "$all.backup.gz" tally backup status "$@"
	mv "offsite/tally-$all.backup.gz" offsite/tally-2027-01-01.tar.gz # as in SCRIPTING.md
	refused 1 tally-2027-01-01.tar.gz tally restore "$@" -D never
}

test_a_wrapped_backup_is_read() {
	require zstd xz bzip2
	start_daemon "$work/node"
	tally set app/host good
	mkdir -p latest/tree/keys
	tally backup download "$(tally backup create)" latest/data
	tally set app/host oops
	echo '{}' >latest/manifest.json
	echo 'only a key' >latest/tree/keys/data
	for program in gzip zstd xz bzip2; do
		$program <latest/data >"data.$program"
	done
	tar -C latest -czf inside.tgz .
	tar -C latest -cf ordered.tar manifest.json tree data
	tar -cJf directory.txz latest
	tar -cf nested.tar data.gzip
	for file in data.* ./*.t*; do
		expect_status 0 tally backup verify --from "$file"
		expect_status 0 tally restore --from "./$file" -D "restored-${file#./}"
	done
	expect_status 0 tally backup show --from - <inside.tgz
	expect_match '^state +complete'
	expect_status 0 tally restore --from inside.tgz app/ --dry-run
	expect_match '1 changed'
	tar -cz latest | tally restore --from - --yes
	prints good tally get app/host
	expect_status 0 tally restore data.gzip app --dry-run
	expect_status 1 tally restore app --from inside.tgz --dry-run
	refused 2 'absent.tar: No such file' tally restore absent.tar
	cp data.gzip nightly
	refused 2 './nightly for the file, or backup:nightly' tally restore nightly

	cp -r latest other
	tar -czf two latest other
	refused 1 'two does not hold a single backup; extract it' tally restore --from two -D never
	refused 1 'manifest.json is not a backup, nor' tally backup verify --from latest/manifest.json
	head -c "$(($(wc -c <data.gzip) / 2))" data.gzip >half
	refused 1 'cannot unpack half' tally restore --from half -D never
}

run_tests "$@"
