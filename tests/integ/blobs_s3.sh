#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# blobs.backend s3 on three nodes: migration, encryption, repair, an outage of
# the bucket, garbage collection, and recovery under a new cluster id.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
require jq

export TALLY_BLOBS_GRACE=2 TALLY_BLOBS_SCRUB=0

# make_blob NAME: a file of one chunk.
make_blob() {
	{ echo "plain text of $1" && head -c 50000 /dev/urandom; } >"$work/$1"
}

hash_of() {
	b2sum -l 256 "$work/$1" | cut -d ' ' -f 1
}

# objects PREFIX: list the cluster's objects.
objects() {
	s3_curl "tally/?list-type=2&prefix=$(echo "blobs/$cluster/$1" | sed 's|/|%2F|g')" \
		>"$work/listing" || fail "cannot list the bucket"
	grep -o '<Key>[^<]*' "$work/listing" | cut -c 6-
}

# copies NAME: the objects that hold that file.
copies() {
	objects "chunks/$(hash_of "$1" | cut -c 1-2)/$(hash_of "$1")"
}

# has_copies NAME COUNT
has_copies() {
	copies "$1" >"$work/copies"
	[ "$(wc -l <"$work/copies")" -eq "$2" ]
}

is_condemned() {
	for list in $(objects condemned/); do
		s3_curl "tally/$list" | od -An -v -tx1 | tr -d ' \n'
	done | grep -q "$(hash_of "$1")"
}

# Each of the three blobs has one copy, and no list names any.
has_no_garbage() {
	[ "$(objects chunks/ | wc -l)" -eq 3 ] && objects condemned/ >"$work/lists" &&
		! grep -q '<Size>[1-9]' "$work/listing"
}

put() {
	wait_for on "$1" blob put "$2" "$work/$2"
}

# reads N NAME
reads() {
	on "$1" blob get "$2" "$work/copy" && cmp "$work/$2" "$work/copy"
}

drop_caches() {
	rm -rf "$work"/n?/data/blobs/cache/??
}

# replicas N COUNT: node N has that many chunks outside its cache.
replicas() {
	[ "$(find "$work/n$1/data/blobs" -name cache -prune -o -path '*/blobs/??/*' \
		-print | wc -l)" -eq "$2" ]
}

# postponed COUNT: the collector has been refused more often than that.
postponed() {
	[ "$(postponements)" -gt "$1" ]
}

postponements() {
	cat "$work"/n?/log | grep -c 'deletion from the bucket postponed' || :
}

# names_as_lost NAME [N]
names_as_lost() {
	on "${2:-1}" blob lost >"$work/lost" && [ "$(awk 'NR > 1 { print $2 }' "$work/lost")" = "${1:+/blobs/$1}" ]
}

test_settings() {
	refused 2 'requires blobs.s3' env TALLY_BLOBS_BACKEND=s3 tallyd -D "$work/none"
	refused 2 'requires blobs.backend' env TALLY_BLOBS_S3=s3://tally tallyd -D "$work/none"
}

# Blobs remain readable and writable everywhere while the backends differ.
test_migration() {
	make_blob old && make_blob from_s3 && make_blob from_local
	start_minio
	start_cluster
	cluster=$(at 1 status_of .cluster_id)
	put 1 old
	for n in 1 2 3; do wait_for replicas "$n" 1; done
	use_s3_for_blobs
	make_secret "$work/key"
	export TALLY_BLOBS_KEY_FILE="$work/key"

	# Without the bucket, migration removes nothing, and resumes later.
	kill_minio
	crash 3
	start_node 3
	wait_for grep -q 's3://tally/blobs is unavailable' "$work/n3/log"
	replicas 3 1 || fail "a replica was removed before its upload"
	reads 3 old
	start_minio
	wait_for replicas 3 0

	put 3 from_s3
	wait_for reads 1 from_s3
	crash 2
	put 1 from_local # the majority includes node 3
	start_node 2
	crash 1
	start_node 1
	for n in 1 2 3; do wait_for replicas "$n" 0; done
	drop_caches
	for name in old from_s3 from_local; do
		wait_for reads 2 "$name"
	done
	wait_for has_copies old 1
	s3_curl "tally/$(copies old)" >"$work/object"
	! grep -q 'plain text' "$work/object" || fail "a chunk is not encrypted"
}

# Start a cluster with three encrypted blobs in the bucket.
start_with_blobs() {
	start_minio
	use_s3_for_blobs
	make_secret "$work/key"
	export TALLY_BLOBS_KEY_FILE="$work/key"
	start_cluster
	cluster=$(at 1 status_of .cluster_id)
	for name in old second third; do
		make_blob $name
		put 1 $name
	done
}

a_corrupt_object_is_repaired() {
	wait_for reads 2 old
	s3_curl "tally/$(copies old)" -X PUT -d garbage \
		-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
	on 2 --json blob verify old >"$work/out" || :
	expect_json '.damaged == 1 and .repaired == 1'
	drop_caches
	reads 3 old
}

every_member_names_a_lost_blob() {
	make_blob lost
	put 1 lost
	for object in $(copies lost); do s3_curl "tally/$object" -X DELETE; done
	drop_caches
	! reads 2 lost || fail "a deleted object was read"
	for n in 1 2 3; do wait_for names_as_lost lost "$n"; done
	on 1 blob rm lost
}

the_leader_replaces_a_deleted_object() {
	for object in $(copies old); do s3_curl "tally/$object" -X DELETE; done
	wait_for has_copies old 1
}

an_outage_refuses_only_blobs() {
	make_blob refused
	drop_caches
	reads 1 old
	kill_minio
	# The node tries the bucket several times before its first response. Both
	# clients persist until their timeout, so they run at the same time.
	on 1 --timeout 15 blob get second "$work/copy" 2>"$work/get.err" &
	reader=$!
	track "$reader"
	refused 3 'object storage .* is unavailable' \
		on 1 --timeout 15 blob put refused "$work/refused"
	expect_status 3 reap "$reader"
	expect_match 'object storage .* is unavailable' "$work/get.err"
	reads 1 old
	on 1 set key value
	wait_for at 1 has_alarm bucket
	at 1 http /status | grep -q 'blobs is unavailable: [^/"]*"' ||
		fail "no alarm names the cause"
	start_minio
	wait_for reads 1 second
	expect_status 1 on 1 blob get refused "$work/copy"
}

a_wrong_key_is_refused() {
	crash 3
	TALLY_BLOBS_KEY_FILE=$work/secret
	start_node 3
	wait_for grep -q 'blobs.key_file differs' "$work/n3/log"
	expect_status 3 on 3 --timeout "$refusal_timeout" blob put refused "$work/refused"
	TALLY_BLOBS_KEY_FILE=$work/key
	crash 3
	start_node 3
}

# The bucket retains a deleted blob, but not the chunk that an append replaced.
the_history_retains_chunks() {
	make_blob short && make_blob deleted
	put 1 deleted
	put 1 short
	revision=$(on 1 --json history status | jq .revision)
	on 1 blob rm deleted
	echo more | cat "$work/short" - | on 1 blob put short -
	wait_for has_copies short 0
	drop_caches
	for name in short deleted; do
		wait_for on 2 blob get --at "$revision" "$name" "$work/copy"
		cmp "$work/$name" "$work/copy"
	done
	on 1 history limits --bytes off --yes >"$work/out"
	on 1 blob rm short
}

# Nothing is deleted while a member, which might be taking a backup, is down.
a_member_that_is_down_postpones_deletion() {
	make_blob garbage && make_blob revived
	wait_for has_no_garbage
	crash 3
	put 1 revived
	late=$(copies revived | head -n 1)
	wait_for on 1 blob rm revived
	wait_for is_condemned revived
	put 1 garbage
	wait_for on 1 blob rm garbage
	count=$(postponements)
	wait_for postponed $((count + 1))
	[ -n "$(copies revived)" ] || fail "deleted without asking a member"

	# Commit the condemned chunk by its hash. Then a deposed collector, which
	# has already decided to delete the old copy, does so.
	hash_of revived | python3 -c 'import sys
sys.stdout.buffer.write(bytes.fromhex(input()))' >"$work/hashes"
	wait_for curl -sSf --unix-socket "$work/n1/sock" --data-binary "@$work/hashes" \
		-H 'Content-Type: application/octet-stream' \
		"http://tally/db/api/v1/blob/commit?key=revived&size=$(wc -c <"$work/revived")"
	s3_curl "tally/$late" -X DELETE
	drop_caches
	wait_for reads 2 revived

	start_node 3
	wait_for has_copies garbage 0
	drop_caches
	for name in old second third revived; do
		wait_for reads 3 "$name"
	done
}

# A stalled dump on a follower suspends deletion, as a backup does.
a_dump_postpones_deletion() {
	head -c 9M /dev/urandom >"$work/held"
	put 1 held
	follower=$(for n in 1 2 3; do
		[ "$(at "$n" metric tally_raft_is_leader)" = 1 ] || echo "$n"
	done | head -n 1)
	wait_for reads "$follower" held
	mkfifo "$work/pipe"
	on "$follower" dump /blobs >"$work/pipe" &
	dump_pid=$!
	exec 3<"$work/pipe"
	head -c 100000 <&3 >"$work/out"
	wait_for on 1 blob rm held
	wait_for postponed $(($(postponements) + 1))
	drop_caches
	cat <&3 >"$work/out"
	exec 3<&-
	wait "$dump_pid" || fail "the dump has lost a chunk"
}

# A backup is restored without the bucket.
a_backup_restores_without_the_bucket() {
	on 1 backup new s3 >"$work/out"
	mkdir "$work/n4"
	TALLY_BLOBS_BACKEND=local tally restore --from "$work/n1/data/backups/s3" \
		--data-dir "$work/n4/data" >"$work/out"
	wrapper='env -u TALLY_BLOBS_BACKEND -u TALLY_BLOBS_S3 -u TALLY_BLOBS_KEY_FILE' \
		start_daemon "$work/n4"
	wait_for reads 4 second
	stop_daemon
}

# A rehearsal stores its chunks beside the original's, and deletes only its own.
a_backup_restores_into_the_bucket() {
	rm -r "$work/n4/data" "$work/n4/api-keys"
	expect_status 1 env -u TALLY_BLOBS_BACKEND -u TALLY_BLOBS_KEY_FILE tally restore \
		--from "$work/n1/data" --blobs-s3 s3://tally/blobs -D "$work/n4/data"
	expect_err 'encrypted; give --blobs-encryption-key-file'
	tally restore --from "$work/n1/data" -D "$work/n4/data" >"$work/out"
	[ ! -e "$work/n4/data/blobs" ] || fail "chunks were stored locally"
	start_daemon "$work/n4"
	original=$cluster
	cluster=$(at 4 status_of .cluster_id)
	has_copies old 1 || fail "the chunk is not under the new cluster's ID"
	reads 4 second
	on 4 history limits --bytes off --yes >"$work/out"
	on 4 blob rm old
	wait_for has_copies old 0
	stop_daemon
	for object in $(objects ''); do s3_curl "tally/$object" -X DELETE; done
	cluster=$original
	drop_caches
	reads 1 old
}

a_member_is_removed() {
	wait_for on 1 member remove "$(node_id 3)"
	drop_caches
	wait_for reads 2 second
}

# The recovered cluster copies its chunks, and leaves the old cluster's alone.
a_recovery_copies_the_chunks() {
	crash 1
	crash 2
	drop_caches
	: >"$work/n1/log"
	tally recover -D "$work/n1/data" --yes >"$work/out"
	start_node 1
	wait_for reads 1 old
	[ -n "$(copies old)" ] || fail "the old cluster has lost a chunk"
	old_objects=$(objects chunks/)
	wait_for grep -q 'all blob chunks are in the bucket' "$work/n1/log"
	for object in $old_objects; do s3_curl "tally/$object" -X DELETE; done
	drop_caches
	for name in old second third; do reads 1 "$name"; done
}

a_lost_blob_is_uploaded_again() {
	cluster=$(at 1 status_of .cluster_id)
	s3_curl "tally/$(copies old)" -X DELETE
	drop_caches
	! reads 1 old || fail "a deleted object was read"
	wait_for names_as_lost old
	on 1 status | grep '^status  *degraded'
	put 1 old
	wait_for names_as_lost ''
	drop_caches
	reads 1 old
}

# A copy of the data directory lacks the reference to a later blob.
a_copy_deletes_nothing() {
	make_blob later
	crash 1
	cp -a "$work/n1/data" "$work/clone"
	start_node 1
	put 1 later
	stop_node 1
	rm -r "$work/n1/data"
	mv "$work/clone" "$work/n1/data"
	start_node 1
	wait_for eval 'on 1 status | grep bucket_shared'
	on 1 gc >"$work/out"
	! is_condemned later || fail "the copy collects the original's chunk"
	for object in $(objects positions/); do s3_curl "tally/$object" -X DELETE; done
	wait_for is_condemned later
}

# MinIO and a cluster are expensive to start, so each test has several steps.

test_faults_of_the_bucket() {
	start_with_blobs
	a_corrupt_object_is_repaired
	the_leader_replaces_a_deleted_object
	every_member_names_a_lost_blob
	an_outage_refuses_only_blobs
	a_wrong_key_is_refused
}

test_garbage_collection() {
	start_with_blobs
	the_history_retains_chunks
	a_member_that_is_down_postpones_deletion
	a_dump_postpones_deletion
}

test_backup_and_recovery() {
	start_with_blobs
	a_backup_restores_without_the_bucket
	a_backup_restores_into_the_bucket
	a_member_is_removed
	a_recovery_copies_the_chunks
	a_lost_blob_is_uploaded_again
	a_copy_deletes_nothing
}

run_tests "$@"
