#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Backup files of 0.12.0 restore with all of their contents, and those in an older
# format are refused. Never regenerate the samples: their cluster was restored from
# 0.10.0, so they have a log format that a new cluster does not write.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # backups and recovery

samples=$top_srcdir/tests/data

# query JQ_FILTER COMMAND...
query() {
	filter=$1
	shift
	"$@" | jq -r "[$filter | tostring] | join(\" \")"
}

check_values() {
	prints "$(printf '%s\n' app/config binary 'café/a b' counter empty \
		etc/hosts etc/link new/a/b ttl/long)" tally ls -r ''
	prints port=8080 tally get app/config
	prints utf8 tally get 'café/a b'
	prints 41 tally get counter
	prints '' tally get empty
	prints moved tally get new/a/b
	tally get binary >"$work/binary"
	printf 'a\000\377\n' | cmp - "$work/binary"
}

check_metadata() {
	prints 'dir 0750 12 34' query .type,.mode,.uid,.gid http 'fs/stat?path=etc'
	prints dir query .type http 'fs/stat?path=etc/empty'
	prints '0640 56 78 14 11 3' query \
		.mode,.uid,.gid,.revision,.create_revision,.version \
		http 'fs/stat?path=etc/hosts'
	prints 1700000000 query '.mtime_ns | tonumber / 1e9' http 'fs/stat?path=etc/hosts'
	prints golden http 'fs/xattr?path=etc/hosts&name=user.origin'
	prints 'symlink hosts' query .attr.type,.data http 'fs/read?path=etc/link'
	prints 4798202996109 query .expires_at_ms http 'fs/stat?path=ttl/long'
}

check_tenants() {
	# Stored in the backup: tenant shop, role readonly, prefix cart/.
	(umask 077 && echo tally_7hrt4WpAGZDGevAfliDtPlMqR3gqdM_XdFZgAhl8tJQ >"$work/key")
	prints hello tally -t blog get post
	prints '100 1000 20' query \
		.max_limits.entries,.max_limits.bytes_on_disk,.usage.bytes_on_disk \
		tally --json -t shop limits
	url=http://127.0.0.1:$port
	prints apples tally -u "$url" -k "$work/key" get cart/1
	expect_status 1 tally -u "$url" -k "$work/key" get private
	expect_status 1 tally -u "$url" -k "$work/key" set cart/1 pears
}

check_events_and_blobs() {
	prints "$(printf '%s\n' one two three)" \
		timeout 60 tally subscribe --from 0 --limit 3 news
	prints "$(seq 100)" tally blob get files/small
	prints "$(seq 20000 && seq 3)" tally -t blog get appended
	tally blob get files/large >"$work/large"
	yes tally | head -c 9000000 | cmp - "$work/large"
}

# restore_and_check FILE DIR [OPTION...]
restore_and_check() {
	file=$1 dir=$2
	shift 2
	mkdir "$dir"
	expect_status 0 tally restore --from "$file" --data-dir "$dir/data" "$@"
	expect_status 0 tallyd -D "$dir/data" -s "$dir/sock" --check-config
	port=$(free_ports 1)
	start_daemon "$dir" --listen-public "127.0.0.1:$port"
	check_values
	check_metadata
	check_tenants
	check_events_and_blobs
}

test_a_plain_backup_restores() {
	restore_and_check "$samples/backup-0.12.0-plain.tar" "$work/old"

	# The restored store can be backed up in the current format and modified.
	id=$(tally backup new again)
	stop_daemon
	restore_and_check "$work/old/data/backups/$id/data" "$work/new"
	prints 42 tally bump counter
	tally set new/a/c created
	tally delete new/a/b
	prints new/a/c tally ls -r new/
	stop_daemon
}

test_an_encrypted_backup_restores() {
	(umask 077 && echo 'correct horse battery' >"$work/passphrase")
	refuses_restore 'encrypted' --from "$samples/backup-0.12.0-encrypted.tar"
	restore_and_check "$samples/backup-0.12.0-encrypted.tar" "$work/sealed" \
		--passphrase-file "$work/passphrase"
	stop_daemon
}

test_an_archive_in_the_old_layout_is_named_as_such() {
	mkdir -p "$work/archive/clusters"
	echo TLAR >"$work/archive/clusters/6429da546abdb294ce02025c2d0af6c1"
	for command in 'archive list' 'archive verify' "restore -D $work/never" \
		"restore -D $work/never --revision 1"; do
		# shellcheck disable=SC2086
		refused 1 'written by an earlier version' tally $command --from "$work/archive"
	done
}

test_an_older_backup_is_refused_with_the_way_to_convert_it() {
	advice='from before TallyFS 0.10.0; to convert it, .*tally backup create'
	id=20261226T160235Z-000001
	mkdir -p "$work/mixed/$id"
	cp "$samples/backup-0.9.0.data" "$work/mixed/$id/data"
	echo '{}' >"$work/mixed/$id/manifest.json"
	for from in "$samples/backup-0.9.0.data" "$work/mixed/$id" "$work/mixed"; do
		refuses_restore "$advice" --from "$from"
		refused 1 "$advice" tally backup verify --from "$from"
	done

	# It is neither in the way of new backups, nor deleted by their retention.
	avoid_midnight
	TALLY_BACKUP_KEEP=1 TALLY_BACKUP_DIR=$work/mixed start_daemon "$work/local"
	tally set a 1
	tally backup new first
	tally backup new second
	tally backup new third
	wait_for is_listed .label ,first,third
	expect_equal "$(listed .state)" unreadable,complete,complete
	refused 1 "$advice" tally restore --from "$id" --yes
	refused 1 "$advice" tally restore --from "$samples/backup-0.9.0.data" --yes
	tally backup delete "$id"
	[ ! -e "$work/mixed/$id/data" ] || fail "a deleted backup remains"
	stop_daemon
}

run_tests "$@"
