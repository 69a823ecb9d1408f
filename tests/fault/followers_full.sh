#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Followers with smaller disks than the leader's are not overfilled, and their
# logs keep room for deletes even without min_free_bytes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_STORE_SCRUB=0 TALLY_MIN_FREE_BYTES=0
keep_leader

burst() {
	python3 -B "$top_srcdir/tests/lib/bursts.py" "$work/n1/sock" \
		"$(pid_of 1)" "$@" >"$work/out"
}

deletes_work() {
	expect_status 0 on 1 clear default --yes
	expect_status 0 on 2 ls
	[ ! -s "$work/out" ] || fail "the follower still has keys"
	! grep -E 'wait for space|transferring' "$work/n1/log" "$work/n2/log" ||
		fail "the disk of the follower was exhausted"
}

log_is_small() {
	[ "$(du -sm "$disk/data/raft" | cut -f1)" -le 33 ]
}

is_refused() {
	count=$((count + 1))
	! on 1 set "k$count" - <"$work/value" 2>"$work/err"
}

# Fewer entries than the log normally retains fill the disk.
take_large_entries() {
	head -c 1000000 /dev/urandom >"$work/value"
	count=0
	until is_refused; do :; done
	expect_err min_free_bytes
	deletes_work
	wait_for log_is_small
}

take_a_burst() {
	wait_for on 1 set small 1
	burst 120 set '{"key":"d/@","value":""}'
	burst 120 fs/truncate '{"path":"d/@","size":1000000}'
	expect_match ' 200 '
	! grep -vE ' 200 | 507 .*min_free_bytes| 503 .*write budget' "$work/out" ||
		fail "unexpected responses"
	deletes_work
}

is_predicted() {
	! on "$1" apply "$work/tree" tree --dry-run >/dev/null 2>"$work/err" &&
		grep -q 'disk full' "$work/err"
}

dry_runs_predict_the_refusal() {
	mkdir "$work/tree"
	cp "$work/value" "$work/tree"
	fallocate -l "$(($(free_mib) - 1))M" "$disk/filler"
	wait_for is_predicted 1
	wait_for is_predicted 2
	refused 1 'disk full' on 2 apply "$work/tree" tree --yes
}

make_disk 88M
mkdir "$work/n2"
ln -s "$disk/data" "$work/n2/data"
start_cluster
crash 3 # every majority now includes the small disk
take_large_entries
take_a_burst
dry_runs_predict_the_refusal
