#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Three nodes archive to MinIO while leaders and MinIO are killed. Afterwards
# they are destroyed, and the bucket alone must reproduce the workload's model.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
# shellcheck source=tests/lib/sh/minio.sh
. "$top_srcdir/tests/lib/sh/minio.sh"
require python3 jq
cd "$work"
if [ "${TEST_FULL:-}" = 1 ]; then
	kills=6 points=100
else
	kills=2 points=5
fi
seed=${TEST_SEED:-$$}
echo "TEST_SEED=$seed"

start_minio
make_secret
(umask 077 && head -c 32 /dev/urandom | base64 >key)
cat >yaml <<END
min_free_bytes: 1M
raft: {election_timeout_ms: 500, heartbeat_ms: 50, snapshot_entries: 50}
backup: {key_file: $work/key}
archive: {s3: "s3://tally/prod", base_every: 3}
END
ports=$(free_ports 3)
join=$(for port in $ports; do echo "127.0.0.1:$port"; done | paste -sd ,)

launch() {
	mkdir -p "n$1"
	tallyd -c yaml -D "n$1/data" -s "$work/n$1/sock" --secret-file secret \
		--listen-peer "$(echo "$join" | cut -d , -f "$1")" --join "$join" \
		--bootstrap-expect 3 >>"n$1/log" 2>&1 &
	echo $! >"n$1/pid"
	daemon_pids="$daemon_pids $!"
}

crash() {
	daemon_pid=$(cat "n$1/pid")
	kill_daemon
}

# check N FILTER COMMAND...: test the JSON output of a command on node N.
check() {
	node=$1 filter=$2
	shift 2
	tally -s "$work/n$node/sock" --timeout 2 --json "$@" |
		jq -es "length == 1 and (.[0] | $filter)"
}

find_leader() {
	for leader in 1 2 3; do
		! check $leader '.role == "leader" and .healthy_voters == 3' status || return 0
	done
	return 1
}

workload() {
	python3 -B "$top_srcdir/tests/lib/archive_model.py" "$work" "$seed" "$@"
}

has_grown() {
	[ "$(wc -l <history)" -ge "$1" ]
}

let_it_write() {
	wait_for has_grown $(($(wc -l <history) + 40))
}

for n in 1 2 3; do launch $n; done
wait_for find_leader
wait_for check "$leader" '.state == "ok"' archive status
: >history
workload write &
writer=$!
daemon_pids="$daemon_pids $writer"

for _ in $(seq $kills); do
	let_it_write
	wait_for find_leader
	crash "$leader"
	let_it_write
	launch "$leader"
done

echo "kill MinIO during the upload of a blob"
wait_for find_leader
head -c 30000000 /dev/urandom >big
# MinIO stores only large objects in part files.
is_uploading() {
	find minio/data -name 'part.1' | grep .
}
tally -s "$work/n$leader/sock" --timeout 60 blob put big big
wait_for is_uploading
kill_minio
wait_for check "$leader" '.state == "failing"' archive status
let_it_write
start_minio

: >stop
wait "$writer" || fail "the workload failed"
forget "$writer"
last=$(tail -n 1 history | jq .revision)
wait_for check "$leader" ".archived_revision >= $last and .state == \"ok\"" archive status

echo "history and an online restore read the encrypted bucket, through a follower"
wait_for find_leader
on_follower() {
	tally -s "$work/n$((leader % 3 + 1))/sock" -t online "$@"
}
tally -s "$work/n$leader/sock" tenant create online
on_follower set k old
on_follower blob put b secret
before=$(on_follower --json set marker '' | jq .revision)
on_follower set k new
on_follower blob put b key
[ "$(on_follower history k | wc -l)" -eq 2 ] || fail "history: $(on_follower history k)"
[ "$(on_follower get --revision "$before" k)" = old ] || fail "wrong past value"
on_follower restore --revision "$before" --yes
[ "$(on_follower get k)" = old ] || fail "the online restore did not undo the write"
on_follower blob get b | cmp - secret

echo "destroy the cluster"
for n in 1 2 3; do
	crash $n
	rm -r "n$n/data"
done
tally --json archive verify --from s3://tally/prod --key-file key | tee verify.json
jq -e '.gaps == 0 and .chunks > 8' verify.json
tally archive cat --from s3://tally/prod --key-file key >changes
grep -q '"command":"expire"' changes || fail "no key expired"

# restore_and_compare [OPTION...]: the revision of the result is in out.
restore_and_compare() {
	rm -rf copy
	mkdir copy
	tally --json restore --from s3://tally/prod --key-file key -D copy/data "$@" >out
	start_daemon "$work/copy" -c /dev/null
	workload compare "$(jq .revision out)"
}

for revision in $(workload choose $points); do
	restore_and_compare --revision "$revision"
	[ "$(jq .revision out)" = "$revision" ] || fail "restored $(cat out), not $revision"
	kill_daemon
done
restore_and_compare
[ "$(jq .revision out)" -ge "$last" ] || fail "restored $(cat out), before $last"
tally blob get big | cmp - big
stop_daemon
doctor_passes -D copy/data
