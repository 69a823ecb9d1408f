#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Cut the power under load: shut ext4 down without flushing its journal, so that
# everything not yet synced is lost. writers.c checks that every acknowledged
# write survives exactly once. All nodes share the disk and fail together.
# Then cut it during a revert in batches, and before each sync of a compaction.
#
# TEST_ROUNDS=N sets the number of cuts, and TEST_SEED=N their schedule.
set -eu
# Each round needs a real unmount. In a namespace of its own, no other namespace
# can inherit the file system and keep it in its shut-down state.
if [ -z "${in_namespace:-}" ] && unshare -m true 2>/dev/null; then
	in_namespace=yes exec unshare -m sh "$0"
fi
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
[ -z "${in_namespace:-}" ] || detach_inherited_mounts
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"

rounds=3
[ "${TEST_FULL-}" != 1 ] || rounds=25
rounds=${TEST_ROUNDS:-$rounds}
seed=${TEST_SEED:-1}
echo "TEST_SEED=$seed"
export TALLY_RAFT_ELECTION_TIMEOUT_MS=300 TALLY_RAFT_HEARTBEAT_MS=30
export TALLY_RAFT_SNAPSHOT_ENTRIES=200 TALLY_MIN_FREE_BYTES=16M
export TEST_BATCH_ENTRIES=4

# cut_power ROUND [SECONDS]: EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH.
# The random delay of up to SECONDS times the fault; it does not wait for a
# condition.
cut_power() {
	python3 -c '
import fcntl, os, random, struct, sys, time
time.sleep(random.Random(sys.argv[2]).random() * float(sys.argv[3]))
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack("I", 2))
' "$disk" "$seed.$1" "${2:-0.7}"
}

has_passed() {
	[ "$(at 1 status_of .visible_revision)" -gt "$1" ] || ! kill -0 "$writers_pid"
}

power_on() {
	for n in $nodes; do
		launch "$n" --bootstrap-expect "$size" --join "$list"
	done
	for n in $nodes; do
		wait_for readyz_is "$n" 200
	done
}

# power_cycle: after a cut, start the nodes again.
power_cycle() {
	for n in $nodes; do # it may already have exited on an I/O error
		end_process KILL "$(pid_of "$n")"
	done
	end_injection
	wait_for umount "$disk"
	mount -o loop "$work/image" "$disk"
	with_faults power_on
	for n in $nodes; do
		holds "$n" 'all(.alarms[]; test("corrupt|repaired") | not)' ||
			fail "a power cut was taken for corruption"
	done
}

await_writes() {
	wait_for has_passed $(($(at 1 status_of .visible_revision) + 20))
	kill -0 "$writers_pid" || fail "$(cat "$work/writers")"
}

undone_values() {
	tally dump undone/ | jq -c 'select(has("value")) | {key, value}'
}

# cut_revert: cut the power once a revert of 2,000 deletions has begun. Set
# $count to the values that have survived. The same command must return the rest.
cut_revert() {
	seq 2000 | jq -c '{key: "undone/\(.)", value: "\(.)"}' | tally load >/dev/null
	undone_values >"$work/values"
	set -- revert undone --since "$(tally --json set undone.mark x | jq .revision)" --yes
	at 1 http 'delete?key=undone/[1-2000]' -X POST --fail-early >/dev/null
	tally "$@" >/dev/null 2>&1 &
	revert=$!
	track "$revert"
	wait_closely tally get undone/2000 >/dev/null 2>&1
	cut_power revert 0
	end_process KILL "$revert"
	power_cycle
	count=$(undone_values | wc -l)
	[ "$count" -gt 0 ] || fail "a value that had been read is gone"
	[ "$count" -eq 2000 ] || tally "$@" >/dev/null
	undone_values | cmp - "$work/values"
	echo "power cut after $count values of a revert"
}

# On a busy machine, the revert can end before the cut.
cut_revert_partway() {
	for _ in 1 2 3 4 5; do
		cut_revert
		[ "$count" -eq 2000 ] || return 0
	done
	fail "no revert was interrupted"
}

is_held_or_done() {
	[ -e "$work/rule.hung" ] || [ -e "$work/compacted" ]
}

# cut_compaction PATH SKIP: cut the power before that sync, or else after the
# compaction, which creates $work/compacted.
cut_compaction() {
	await_writes
	rm -f "$work/rule.hung" "$work/compacted"
	inject sync "$1" hang "$2"
	{ on 1 compact && touch "$work/compacted"; } >/dev/null 2>&1 &
	compaction=$!
	wait_for is_held_or_done
	cut_power "$1.$2"
	power_cycle
	wait "$compaction" || :
	echo "power cut at sync $2 of $1"
}

cut_compactions() {
	cut_compaction 'state$' 0 # of the directory, after the rename
	step=0
	until [ "$step" -gt 2 ] && [ ! -e "$work/rule.hung" ]; do
		cut_compaction compact/data.mdb "$step"
		step=$((step + 1))
	done
}

# run SIZE: test a cluster with that many nodes.
run() {
	size=$1 nodes=$(seq "$1") list='' TALLY_SOCKET=''
	for n in $nodes; do
		mkdir -p "$work/n$n" "$disk/$size.$n"
		ln -sfn "$disk/$size.$n" "$work/n$n/data"
		list=${list:+$list,}$(peer "$n")
		TALLY_SOCKET=${TALLY_SOCKET:+$TALLY_SOCKET,}$work/n$n/sock
	done
	export TALLY_SOCKET
	sync -f "$disk"
	with_faults power_on
	start_writers "$seed" 4
	for round in $(seq "$rounds"); do
		await_writes
		cut_power "$round"
		power_cycle
	done
	cut_revert_partway
	[ "$size" -gt 1 ] || cut_compactions
	stop_writers
	# shellcheck disable=SC2086 # a list of numbers
	crash $nodes
	for n in $nodes; do
		doctor_passes -D "$work/n$n/data" >"$work/out" ||
			fail "$(cat "$work/out")"
	done
	echo "$size nodes: $rounds power cuts"
}

make_disk 1G
run 1
run 3
