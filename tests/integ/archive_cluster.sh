#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Three nodes archive to MinIO while leaders and MinIO are killed. Afterwards
# they are destroyed, and the bucket alone must reproduce the workload's model.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
use_socket # backups and recovery
require python3 jq
cd "$work"
if [ "${TEST_FULL:-}" = 1 ]; then
	kills=6 points=100
else
	kills=2 points=5
fi
seed=${TEST_SEED:-1}
echo "TEST_SEED=$seed"

start_minio
make_secret key
cat >yaml <<END
min_free_bytes: 1M
raft: {election_timeout_ms: 500, heartbeat_ms: 50, snapshot_entries: 50}
backup: {key_file: $work/key}
archive: {s3: "s3://tally/prod", base_every: 3}
END

# check N FILTER COMMAND...: test the JSON output of a command on node N.
check() {
	node=$1
	shift
	at "$node" reports "$@"
}

has_healthy_leader() {
	find_leader 1 2 3 && at "$leader" status_is '.healthy_voters == 3'
}

workload() {
	python3 -B "$top_srcdir/tests/lib/archive_model.py" "$work" "$seed" "$@"
}

let_it_write() {
	wait_for has_lines history $(($(wc -l <history) + 40))
}

start_members -c yaml
wait_for has_healthy_leader
wait_for check "$leader" '.state == "ok"' archive status
: >history
workload write &
writer=$!
track "$writer"

for _ in $(seq $kills); do
	let_it_write
	wait_for has_healthy_leader
	crash "$leader"
	let_it_write
	launch_member "$leader" -c yaml
done

echo "kill MinIO during the upload of a blob"
wait_for has_healthy_leader
head -c 30000000 /dev/urandom >big
# MinIO stores only large objects in part files.
is_uploading() {
	find minio/data -name 'part.1' | grep .
}
on "$leader" --timeout 60 blob put big big
wait_closely is_uploading
kill_minio
wait_for check "$leader" '.state == "failing"' archive status
let_it_write
start_minio

: >stop
reap "$writer" || fail "the workload failed"
last=$(tail -n 1 history | jq .revision)
wait_for check "$leader" ".archived_revision >= $last and .state == \"ok\"" archive status

echo "history and an online restore read the encrypted bucket, through a follower"
wait_for has_healthy_leader
on_follower() {
	on $((leader % 3 + 1)) -t online "$@"
}
on "$leader" tenant create online
on_follower set k old
on_follower blob put b secret
before=$(on_follower --json set marker '' | jq .revision)
on_follower set k new
on_follower blob put b key
[ "$(on_follower history --all k | wc -l)" -eq 2 ] || fail "history: $(on_follower history k)"
[ "$(on_follower get --at "$before" k)" = old ] || fail "wrong past value"
on_follower restore "$before" --yes
[ "$(on_follower get k)" = old ] || fail "the online restore did not undo the write"
on_follower blob get b | cmp - secret

echo "destroy the cluster"
last=$(on_follower --json set marker end | jq .revision)
wait_for check "$leader" ".archived_revision >= $last" archive status
for n in 1 2 3; do
	crash $n
	rm -r "n$n/data"
done
tally --json archive verify --from s3://tally/prod --encryption-key-file key | tee verify.json
jq -e '.chunks > 8' verify.json
# Keys may have expired since $last, and a base can be ahead of the journal.
tally --json archive list --from s3://tally/prod --encryption-key-file key | tee list.json
jq -e ".ranges[0].last_revision >= $last" list.json
tally archive cat --from s3://tally/prod --encryption-key-file key >changes
grep -q '"command":"expire"' changes || fail "no key expired"

# restore_and_compare [OPTION...]: the revision of the result is in out.
restore_and_compare() {
	rm -rf copy
	mkdir copy
	tally --json restore --from s3://tally/prod --encryption-key-file key -D copy/data "$@" >out
	start_daemon "$work/copy" -c /dev/null
	workload compare "$(jq .revision out)"
}

for revision in $(workload choose $points); do
	restore_and_compare "$revision"
	[ "$(jq .revision out)" = "$revision" ] || fail "restored $(cat out), not $revision"
	kill_daemon
done
restore_and_compare
[ "$(jq .revision out)" -ge "$last" ] || fail "restored $(cat out), before $last"
tally blob get big | cmp - big
stop_daemon
doctor_passes -D copy/data
