#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# blobs.backend s3 under a mount: past states, online restore, and a bucket that
# refuses connections or, with TEST_FULL=1, hangs.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
# shellcheck source=tests/lib/sh/minio.sh
. "$top_srcdir/tests/lib/sh/minio.sh"
require jq dash

start_minio
export TALLY_BLOBS_BACKEND=s3 TALLY_BLOBS_S3=s3://tally/blobs TALLY_BLOBS_GRACE=2 \
	TALLY_BLOBS_SCRUB=0 TALLY_ARCHIVE_DIR=$work/archive
start_daemon "$work/d"
wait_for tally archive verify
tally history limits --bytes off --yes >/dev/null
on_socket start_mount admin # which can read the archive and backups
admin=$mnt
start_mount mnt
b=$mnt/blobs

drop_cache() { rm -rf "$work"/d/data/blobs/cache/??; }
shows_size() { tally status | grep "^blobs  *$1 in S3, .* on this node"; }

has_objects() { # COUNT
	s3_curl 'tally/?list-type=2' >"$work/listing" &&
		[ "$(grep -o '/chunks/' "$work/listing" | wc -l)" -eq "$1" ]
}

is_stored() { # NAME FILE
	drop_cache
	tally blob get "$1" "$work/copy"
	cmp "$2" "$work/copy"
}

echo "a range is never served from a corrupt cache file or object"
head -c 1M /dev/urandom >"$work/paged"
page_is_intact() { # NUMBER
	dd bs=4k skip="$1" count=1 status=none <>"$b/paged" >"$work/page" &&
		cmp -n 4096 "$work/paged" "$work/page" $(($1 * 4096))
}
put_object() { # FILE
	s3_curl "tally/$object" -f -X PUT --data-binary "@$1" \
		-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
}
corrupt_page() { dd if=/dev/zero of="$1" bs=4k seek=200 count=1 conv=notrunc status=none; }
tally blob put paged "$work/paged"
page_is_intact 100
object=$(s3_curl 'tally/?list-type=2' | grep -o '[^>]*/chunks/[^<]*')
s3_curl "tally/$object" >"$work/object"
cp "$work/object" "$work/corrupt"
corrupt_page "$work/corrupt"
put_object "$work/corrupt"
corrupt_page "$work"/d/data/blobs/cache/??/*
! page_is_intact 200 || fail "a page was read although every copy is corrupt"
[ ! -s "$work/page" ] || fail "a corrupt page was served"
put_object "$work/object"
wait_for page_is_intact 200

echo "an append extends a chunk that only the bucket has"
drop_cache
echo line | tee -a "$work/paged" >>"$b/paged"
is_stored paged "$work/paged"
rm "$b/paged"

echo "past states do not depend on the bucket's objects"
head -c 5M /dev/urandom >"$work/big"
echo old >"$work/old"
cp "$work/big" "$work/old" "$b"
wait_for shows_size '5\(\.0*\)\? MiB'
revision=$(tally --json archive status | jq .revision)
drop_cache
backup=$(tally backup new)
rm "$b/big" "$b/old"
wait_for is_archived
wait_for has_objects 0
drop_cache
for past in "history/$revision" "backups/$backup/tree"; do
	cmp "$work/big" "$admin/$past/blobs/big"
	expect_value "$admin/$past/blobs/old" old
done

echo "an online restore uploads the chunks again"
expect_status 0 tally restore "$backup" /blobs/big --yes
is_stored big "$work/big"
expect_status 0 tally restore "$revision" --yes
is_stored old "$work/old"
wait_for has_objects 3
rm "$b/big"
wait_for is_archived

# No request has failed, so the node must detect the outage by itself.
check_outage() {
	wait_for has_alarm bucket
	for redirection in '>new' '>old' '>>old'; do
		! env -C "$b" dash -c "echo x $redirection" 2>"$work/err" ||
			fail "echo x $redirection succeeded"
		expect_value "$b/old" old
	done
	grep -q 'blobs.s3' "$mnt/ctl/last_error" || fail "last_error: $(cat "$mnt/ctl/last_error")"
	expect_errno EROFS cp "$work/big" "$b/old"
	expect_value "$b/old" old
	truncate -s 0 "$b/new"
	rm "$b/new"
	echo works >"$mnt/keys/key"
	expect_value "$mnt/keys/key" works
	expect_value "$admin/history/$revision/blobs/old" old
	! tally --timeout 60 restore "$backup" /blobs/big --yes 2>"$work/err" ||
		fail "a restore succeeded"
	expect_err 'object storage .* is unavailable'
	[ ! -e "$b/big" ] || fail "a failed restore has created a blob"
}

check_recovery() {
	wait_for lacks_alarm bucket
	is_stored old "$work/old"
	dash -c "echo old >$b/new"
	is_stored new "$work/old"
	rm "$b/new"
}

echo "a bucket that refuses connections"
kill_minio
check_outage
start_minio
check_recovery

[ "${TEST_FULL:-}" = 1 ] || exit 0
echo "a bucket that hangs"
pause_process "$minio_pid"
tally --timeout 100 blob put late "$work/big" &
upload_pid=$!
track "$upload_pid"
check_outage
kill -CONT "$minio_pid"
check_recovery
if wait "$upload_pid"; then
	is_stored late "$work/big"
else
	[ ! -e "$b/late" ] || fail "a failed upload has created a blob"
fi

echo "the daemon stops while its requests hang"
stop_mount
drop_cache
pause_process "$minio_pid"
curl -sf -m 5 --unix-socket "$TALLY_SOCKET" -H 'Accept: application/octet-stream' -o /dev/null \
	'http://tally/db/api/v1/fs/read?space=blobs&path=old&with_head=1' ||
	fail "opening a blob waits for the bucket"
! tally --timeout 1 blob get old "$work/copy" || fail "an uncached blob was read"
stop_daemon
