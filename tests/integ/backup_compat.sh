#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A backup written by commit 6de81c2 restores with all of its contents.
# Never regenerate tests/data/backup-0.1.0.data.
set -eu
# shellcheck source=tests/integ/lib.sh
. "${top_srcdir:?}/tests/integ/lib.sh"

# Stored in the backup: tenant shop, role readonly, prefix cart/.
echo tally_7hrt4WpAGZDGevAfliDtPlMqR3gqdM_XdFZgAhl8tJQ >"$work/key"
chmod 600 "$work/key"

# prints TEXT COMMAND...
prints() {
	text=$1
	shift
	expect_status 0 "$@"
	expect_out "$text"
}

fs() {
	curl -sSf --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/fs/$1"
}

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
	prints 'dir 0750 12 34' query .type,.mode,.uid,.gid fs 'stat?path=etc'
	prints dir query .type fs 'stat?path=etc/empty'
	prints '0640 56 78 14 11 3' query \
		.mode,.uid,.gid,.revision,.create_revision,.version \
		fs 'stat?path=etc/hosts'
	prints 1700000000 query '.mtime_ns / 1e9' fs 'stat?path=etc/hosts'
	prints golden fs 'xattr?path=etc/hosts&name=user.origin'
	prints 'symlink hosts' query .attr.type,.data fs 'read?path=etc/link'
	prints 4798202996109 query .expires_at_ms fs 'stat?path=ttl/long'
}

check_tenants() {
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

# An encrypted chain of one tenant, in format 2. Never regenerate it either.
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
