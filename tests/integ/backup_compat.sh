#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Backup files that an earlier release has left restore with all of their contents.
# Never regenerate the samples. See also tests/upgrade/test_migration.py.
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
		etc/hosts etc/link new/a/b ttl/long)" tally ls -r /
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

run_tests "$@"
