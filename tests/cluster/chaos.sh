#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Inject a sequence of faults into three nodes under continuous client load.
# These guarantees must survive any failure of a minority, and durability must
# also survive a crash of all nodes:
#	- writes and linearizable reads, at any node, are linearizable
#	- acknowledged writes are applied exactly once, rejected ones (503) never
#	- local reads with min_revision see the client's own writes, revisions on
#	  a connection never decrease, and staleness bounds hold
#	- a connected majority accepts writes
#	- after the faults, all nodes recover unaided and converge
#	- no node exits; one with a corrupt log names the file and rejoins as a
#	  new member by itself
#
# usage: chaos.sh [ROUNDS] [SEED] (or TEST_ROUNDS and TEST_SEED). The seed
# determines the fault sequence; each kind occurs once in the default 20 rounds.
# CHAOS_FAULTS="kill_all ..." restricts the kinds. A tenth as many rounds
# follow in which the followers change between voter, standby and spare.
set -eu
rounds=${1:-${TEST_ROUNDS:-20}}
seed=${2:-${TEST_SEED:-4711}} # this seed has failed before
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require
echo "TEST_SEED=$seed, $rounds rounds"

faults=${CHAOS_FAULTS:-kill_leader kill_follower kill_two kill_all stop_leader \
stop_follower isolate_leader isolate_follower mute_leader deafen_leader \
one_way_follower cut_pair bad_network clock_jump full_disk full_disk_leader \
transfer join_remove damage restart_leader}
shapes="voter,standby voter,spare standby,standby standby,spare spare,standby"
rounds_of_lap=5
pause_us=6000 # between the operations of a client
[ "${TEST_FULL-}" != 1 ] || pause_us=1500

# schedule ROUNDS KINDS: print a kind and three numbers below 1000 for each round.
schedule() {
	awk -v seed="$seed" -v n="$1" -v faults="$2" 'BEGIN {
		srand(seed)
		kinds = split(faults, fault, " ")
		for (i = 0; i < n; i++) {
			if (i % kinds == 0)
				for (k = kinds; k > 1; k--) {
					j = int(rand() * k) + 1
					t = fault[k]
					fault[k] = fault[j]
					fault[j] = t
				}
			print fault[i % kinds + 1], int(rand() * 1000),
				int(rand() * 1000), int(rand() * 1000)
		}
	}'
}

# Give node 3 a small file system, if possible.
mount_small_disk() {
	truncate -s 256M "$work/image"
	mkfs.ext4 -q -m 0 "$work/image"
	mkdir "$work/disk"
	if ! mount -o loop "$work/image" "$work/disk" 2>"$work/mount"; then
		mount -t tmpfs -o size=256m tally "$work/disk"
	fi
	mounts=$work/disk
	mkdir "$work/disk/data"
	ln -s "$work/disk/data" "$work/n3/data"
}

# erase N: delete the node's data.
erase() {
	find "$work/n$1/data/" -mindepth 1 -delete
}

# pause MILLISECONDS: the duration of a fault.
pause() {
	sleep "$(awk -v ms="$1" 'BEGIN { print ms / 1000 }')"
}

# From 0.3 to 1.8 s.
dwell() {
	pause $((300 + r1 * 3 / 2))
}

# serve N...: one of these nodes accepts a write.
serve() {
	for n in "$@"; do
		on "$n" --timeout 2 set "chaos/$round" alive && return
	done
	return 1
}

# A node other than N accepts a write.
others_serve() {
	# shellcheck disable=SC2046 # a list of numbers
	wait_for serve $(seq 1 3 | grep -vx "$1")
}

# --- Faults; each function also repairs its fault

# Set $leader, and $a to one of the followers.
choose() {
	wait_leader
	a=$(((leader + r2 % 2) % 3 + 1))
}

kill_these() {
	for n in "$@"; do
		crash "$n"
	done
	dwell
	for n in "$@"; do
		launch_joining "$n"
	done
}

kill_one() {
	crash "$1"
	dwell
	others_serve "$1"
	launch_joining "$1"
}

fault_kill_leader() {
	kill_one "$leader"
}

fault_kill_follower() {
	kill_one "$a"
}

fault_kill_two() {
	kill_these "$leader" "$a"
}

fault_kill_all() {
	kill_these 1 2 3
}

fault_restart_leader() {
	stop_node "$leader"
	launch_joining "$leader"
}

freeze() {
	pause_process "$(pid_of "$1")"
	dwell
	others_serve "$1"
	kill -CONT "$(pid_of "$1")"
}

fault_stop_leader() {
	freeze "$leader"
}

fault_stop_follower() {
	freeze "$a"
}

# net_fault CUT N: the other nodes must serve without N.
net_fault() {
	"$1" "$2"
	dwell
	others_serve "$2"
	net_heal
}

fault_isolate_leader() {
	net_fault net_isolate "$leader"
}

fault_isolate_follower() {
	net_fault net_isolate "$a"
}

fault_mute_leader() {
	net_fault net_mute "$leader"
}

fault_deafen_leader() {
	net_fault net_deafen "$leader"
}

fault_one_way_follower() {
	if [ "$r3" -lt 500 ]; then
		net_fault net_mute "$a"
	else
		net_fault net_deafen "$a"
	fi
}

# Partition the leader from one follower; the third node reaches both.
fault_cut_pair() {
	net "$leader" "$a" 0 0 100 0
	net "$a" "$leader" 0 0 100 0
	dwell
	wait_for serve 1 2 3
	net_heal
}

fault_bad_network() {
	net 0 0 $((r2 / 50)) $((r3 / 50)) $((r1 / 100)) $((r2 / 100))
	dwell
	net_heal
}

# Shift a clock by hours, days or years, then restore it.
fault_clock_jump() {
	for n in $((r2 % 3 + 1)) $((r3 % 3 + 1)); do
		echo "clock $(((r1 - 500) * (r3 + 1) * 600))" >"$work/n$n/inject.new"
		mv "$work/n$n/inject.new" "$work/n$n/inject"
	done
	dwell
	rm -f "$work"/n?/inject
}

node_leads() {
	wait_leader
	[ "$leader" -eq "$1" ] ||
		on "$leader" --timeout 10 leader transfer "$(node_id "$1")"
}

# Fill the leader's disk, which all writes pass through.
fault_full_disk_leader() {
	wait_for are_healthy 1 2 3
	wait_for node_leads 3
	fault_full_disk
}

fault_full_disk() {
	dd if=/dev/zero of="$work/disk/filler" bs=64K 2>"$work/dd" || :
	truncate -s "-$r3"K "$work/disk/filler"
	dwell
	dwell
	others_serve 3
	rm "$work/disk/filler"
}

fault_transfer() {
	wait_for are_healthy 1 2 3
	wait_leader
	on "$leader" --timeout 10 leader transfer "$(node_id "$a")" ||
		echo "(no transfer to node $a)"
	dwell
}

is_voter() {
	wait_leader
	on "$leader" --json member list |
		jq -e ".members[] | select(.id == \"$(node_id "$1")\" and
			.role == \"voter\" and .status == \"alive\")"
}

# remove N: succeed once N is no longer a member.
remove() {
	wait_leader
	on "$leader" --timeout 10 member remove "$(cat "$work/n$1/id")" || :
	holds "$leader" "all(.members[]; .id != \"$(cat "$work/n$1/id")\")"
}

fault_join_remove() {
	wait_for are_healthy 1 2 3
	launch_joining 4
	wait_for is_voter 4
	node_id 4 >"$work/n4/id"
	dwell
	wait_for remove 4
	end_process TERM "$(pid_of 4)"
	erase 4
}

# Corrupt the log at a position that cannot be a torn write.
fault_damage() {
	wait_for are_healthy 1 2 3
	choose
	# A restart closes the open segments.
	stop_node "$a"
	net_launch "$a"
	wait_for is_ready "$a"
	stop_node "$a"
	node_id "$a" >"$work/n$a/id"
	segment=$(find "$work/n$a/data/raft/" -name '0*-0*' | sort | head -n 1)
	[ -n "$segment" ] || fail "node $a has no closed segment"
	size=$(stat -c %s "$segment")
	printf 'damage' | dd of="$segment" bs=1 seek=$((size / 2)) conv=notrunc \
		status=none
	net_launch "$a"
	wait_for grep -q "alarm=repaired.*${segment##*/}" "$work/n$a/log"
	# Until it is a voter again, no other node may fail.
	wait_for are_healthy 1 2 3
}

# --- Other shapes than three voters

# assign N ROLE: succeed if the node has the role, or else take a step toward it.
assign() {
	wait_leader
	case $(on "$leader" --json member list |
		jq -r ".members[] | select(.id == \"$(node_id "$1")\") | .role"),$2 in
	"$2,$2") return ;;
	spare,* | *,voter) verb=promote ;;
	*) verb=demote ;;
	esac
	on "$leader" --timeout 10 member $verb "$(node_id "$1")" --force && assign "$@"
}

# reshape ROLE,ROLE: give these roles to the followers.
reshape() {
	choose
	b=$((6 - leader - a))
	wait_for assign "$a" "${1%,*}"
	wait_for assign "$b" "${1#*,}"
}

# Block the leader's apply thread in a commit, so that the others overtake it. A
# client forces frequent commits, which leaves most keys readable meanwhile.
stall_leader() {
	curl -s --unix-socket "$(sock "$leader")" \
		'http://tally/db/api/v1/history/status#[1-99999]' >/dev/null 7>&- &
	committer=$!
	track $committer
	for _ in 1 2 3; do
		pause 100
		echo 'sync state/data.mdb hang 0' >"$work/n$leader/inject"
		pause $((100 + r1 / 10))
		rm "$work/n$leader/inject"
	done
	kill $committer
	reap $committer || :
}

# --- rounds

all_alive() {
	for n in 1 2 3; do
		kill -0 "$(pid_of "$n")" || fail "node $n exited unexpectedly:
$(tail -n 5 "$work/n$n/log")"
	done
}

lap_begin() {
	clients_begin "$lap" -c 8 -u "$pause_us" -b 500 -s "$seed" "$@" -- 1 2 3 4
}

lap_end() {
	net_heal
	wait_for are_healthy 1 2 3
	clients_end
	converge 1 2 3
	is_linearizable "$lap" || fail "lap $lap: not linearizable"
	verify_acknowledged 1 2 3
	rm "$work/history-$lap"
	lap=$((lap + 1))
}

round=0
lap=1
cluster_preload=$([ "${enable_sanitizers:?}" != no ] || echo "$top_builddir/tests/fault/inject.so")
cluster_begin 4 '  snapshot_entries: 1000' '  snapshot_log_bytes: 1M' \
	'min_free_bytes: 8M'
mount_small_disk
cluster_start 1 2 3
schedule "$rounds" "$faults" >"$work/schedule"
while read -r fault r1 r2 r3; do
	[ $((round % rounds_of_lap)) -ne 0 ] || lap_begin
	round=$((round + 1))
	choose
	echo "round $round: $fault $r1 $r2 $r3, leader $leader"
	"fault_$fault"
	all_alive
	# Sometimes start the next fault before recovery is complete.
	[ "$r3" -lt 300 ] || wait_for are_healthy 1 2 3
	[ $((round % rounds_of_lap)) -ne 0 ] || lap_end
done <"$work/schedule"
[ $((round % rounds_of_lap)) -eq 0 ] || lap_end
[ "$round" -eq "$rounds" ] || fail "only $round rounds"

schedule $((rounds / 10)) "$shapes" >"$work/schedule"
lap_begin -c 14 -r 6
while read -r shape r1 r2 r3; do
	echo "shape $shape $r1 $r2 $r3"
	reshape "$shape"
	stall_leader
	if [ "$r3" -lt 400 ]; then
		crash $((r3 % 3 + 1))
		launch_joining $((r3 % 3 + 1))
	fi
	all_alive
done <"$work/schedule"
reshape voter,voter
lap_end
echo "$rounds rounds, seed $seed"
