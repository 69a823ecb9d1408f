#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A backup written by commit 6de81c2 restores with all of its contents.
# Never regenerate tests/data/backup-0.1.0.data.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"

# A plain chain with blobs. Never regenerate it either.
chain=$top_srcdir/tests/data/backup-plain-chain
old=20261226T160235Z-00000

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
	prints 1700000000 query '.mtime_ns / 1e9' http 'fs/stat?path=etc/hosts'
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
	tally blob get files/large >"$work/large"
	yes tally | head -c 9000000 | cmp - "$work/large"
}

# restore_and_check FILE DIR
restore_and_check() {
	mkdir "$2"
	expect_status 0 tally restore --from "$1" --data-dir "$2/data"
	expect_status 0 tallyd -D "$2/data" -s "$2/sock" --check-config
	port=$(free_ports 1)
	start_daemon "$2" --listen-public "127.0.0.1:$port"
	check_values
	check_metadata
	check_tenants
	check_events_and_blobs
}

test_the_first_format_restores() {
	restore_and_check "$top_srcdir/tests/data/backup-0.1.0.data" "$work/old"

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

# An encrypted chain of one tenant, in format 2. Never regenerate it either.
test_an_encrypted_chain_restores() {
	golden=$top_srcdir/tests/data/backup-format-2
	mkdir "$work/chain"
	expect_status 0 tally restore --from "$golden" -t shop \
		--passphrase-file "$golden/passphrase" --data-dir "$work/chain/data"
	start_daemon "$work/chain"
	prints "$(printf '%s\n' changed same)" tally -t shop ls -r ''
	prints new tally -t shop get changed
	prints one tally -t shop blob get first
	prints two tally -t shop blob get second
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

check_third() {
	prints "$(printf '%s\n' again=2 changed=new same=1)" contents
	prints apples tally -t shop get cart
	prints "$(printf '%s\n' first large second)" tally blob ls
	prints one tally blob get first
	tally blob get large | cmp - "$work/large"
}

# check_location LOCATION: it has the chain, and is the daemon's.
check_location() {
	yes tally-legacy | head -c 20000000 >"$work/large"
	tally set changed mine
	tally backup new mine
	expect_equal "$(listed .label)" old-full,old-second,old-third,mine
	expect_equal "$(listed .state)" complete,complete,complete,complete
	expect_equal "$(manifest latest .label)" mine
	expect_equal "$(manifest "${old}3" .parent)" "${old}2"
	prints ok tally backup verify "${old}3"
	prints ok tally backup verify --from "$1" "${old}3"
	tally --json backup status | jq -e '.newest[1].source == "'"${old}3"'"'
	tally backup download "${old}1" "$work/download"
	cmp "$work/download" "$chain/${old}1/data"
	prints ok tally backup verify --from "$work/download"

	refuses_restore 9d95a0f3778e9731c1f7e0d57f435043 --from "$1"
	start_restored --from "$1" --cluster 9d95a0f3
	check_third
	stop_restored
	tally restore --from "${old}3" --yes
	check_third
	tally restore --from "$work/download" --yes
	prints old tally get changed

	refused 1 'depends on' tally backup delete "${old}2"
	tally backup delete "${old}3"
	expect_equal "$(listed .label)" old-full,old-second,mine
	tally backup prune --from "$1" --cluster 9d95a0f3 --yes
	expect_equal "$(listed .label)" mine
	stop_daemon
}

test_old_backups_beside_new_ones_in_a_directory() {
	cp -R "$chain" "$work/mixed"
	chmod -R u+w "$work/mixed"
	TALLY_BACKUP_DIR=$work/mixed start_daemon "$work/local"
	check_location "$work/mixed"
	[ ! -e "$work/mixed/${old}1/data" ] || fail "a deleted backup remains"
}

test_an_incremental_backup_needs_its_parent() {
	mkdir "$work/orphan"
	cp -R "$chain/${old}1" "$chain/${old}3" "$work/orphan"
	chmod -R u+w "$work/orphan"
	expect_status 1 tally backup status --from "$work/orphan"
	grep "corrupt backup ${old}3: .*parent" "$work/out"
}

test_old_backups_beside_new_ones_in_a_bucket() {
	start_minio
	for file in "$chain"/*/data "$chain"/*/manifest.json; do
		s3_curl "tally/mixed${file#"$chain"}" -T "$file" \
			-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
	done
	TALLY_BACKUP_S3=s3://tally/mixed start_daemon "$work/bucket"
	check_location s3://tally/mixed
}

run_tests "$@"
