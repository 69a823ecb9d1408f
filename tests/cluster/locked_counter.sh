#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Two mounts with a 3 s lease increment a counter under a lock. A holder that has
# read the counter is cut off until the other mount has taken the lock over and
# counted on. Its late write must not be applied: no number may be acknowledged
# twice, and the counter may not end below an acknowledged number.
#
# By default each way of locking meets one fault; TEST_FULL=1 runs every pair.
# shellcheck disable=SC2016 # the inner shell expands its own variables
set -eu
if [ -n "${no_fuse-}" ]; then
	echo "$no_fuse"
	exit 77
fi
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require

# Run by the holder between its read and its write. If $stall exists, it reports
# that and waits until the file is removed.
export hook='[ ! -e "$stall" ] || { : >"$stall.reached"
	while [ -e "$stall" ]; do sleep 0.02; done; }'

# Each of these increments $counter once, and prints the number if that worked.
increment_redirect() {
	flock "$counter.lock" sh -ec 'n=$(cat "$counter"); eval "$hook"
		echo $((n + 1)) >"$counter"; echo $((n + 1))'
}

increment_rename() {
	flock "$counter.lock" sh -ec 'n=$(cat "$counter"); echo $((n + 1)) >"$counter.$$"
		eval "$hook"; mv "$counter.$$" "$counter"; echo $((n + 1))'
}

increment_fcntl() {
	python3 -ISc 'import fcntl, os
fd = os.open(os.environ["counter"], os.O_RDWR)
fcntl.lockf(fd, fcntl.LOCK_EX)
n = int(os.read(fd, 99)) + 1
os.system(os.environ["hook"])
os.pwrite(fd, b"%d\n" % n, 0)
os.fsync(fd)
print(n)'
}

# count N: increment through mount N until the round ends.
count() {
	export counter=$work/m$1/$file stall=$dir/stall$1
	while [ -d "$dir" ] && [ ! -e "$dir/stop" ]; do
		"increment_$style" >>"$dir/acked$1" 2>>"$dir/errors" || sleep 0.05
	done
}

acked() { wc -l <"$dir/acked$1"; }
has_acked() { [ "$(acked "$1")" -ge "$2" ]; }
counts_on() { wait_for has_acked "$1" $(($(acked "$1") + 3)); }

# Each fault affects mount 2, which uses node 2.
begin_partition() { net_isolate 2; }
end_partition() { net_heal; }
begin_node_pause() { pause_process "$(pid_of 2)"; }
end_node_pause() { kill -CONT "$(pid_of 2)"; }
begin_mount_pause() { pause_process "$worker"; }
end_mount_pause() { kill -CONT "$worker"; }

round() { # STYLE NAMESPACE FAULT
	local style=$1 file=$2/$1-$3 dir=$work/$1-$2-$3 counters=() n highest
	mkdir "$dir"
	echo 0 >"$work/m1/$file"
	wait_for test -s "$work/m2/$file"
	for n in 1 2; do
		: >"$dir/acked$n"
		count "$n" 7>&- &
		counters+=($!)
		track $!
	done
	counts_on 2
	: >"$dir/stall2"
	wait_for test -e "$dir/stall2.reached"
	"begin_$3"
	rm "$dir/stall2"
	counts_on 1
	"end_$3"
	counts_on 2
	counts_on 1
	: >"$dir/stop"
	wait "${counters[@]}"
	for n in "${counters[@]}"; do forget "$n"; done

	sort -n "$dir"/acked? >"$dir/all"
	[ -z "$(uniq -d "$dir/all")" ] ||
		fail "$*: acknowledged twice: $(uniq -d "$dir/all" | tr '\n' ' ')"
	highest=$(tail -n 1 "$dir/all")
	if [ "$2" = blobs ]; then n=$(on_timeout=60 on 1 blob get "${file#*/}"); else
		n=$(on_timeout=60 on 1 get "${file#*/}")
	fi
	[ "$n" -ge "$highest" ] || fail "$*: the counter is $n, but $highest was acknowledged"
	[ -s "$dir/errors" ] || fail "$*: the late holder got no error"
	echo "$*: counter $n, $(wc -l <"$dir/all") increments acknowledged"
	wait_for are_healthy 1 2 3
}

cluster_begin 3
cluster_start 1 2 3
for n in 1 2; do
	mkdir "$work/m$n" "$work/m$n.fs"
	tallyfs -f -o lease=3 "$(sock "$n")" "$work/m$n" >"$work/m$n.fs/log" 2>&1 7>&- &
	supervisor=$!
	wait_for mountpoint -q "$work/m$n"
	mounts="$mounts $work/m$n"
	wait_for pgrep -P "$supervisor"
	worker=$(pgrep -P "$supervisor")
	daemon_pids="$daemon_pids $supervisor $worker"
done

if [ -n "${TEST_FULL:-}" ]; then
	for style in redirect rename fcntl; do
		for space in keys blobs; do
			for fault in partition node_pause mount_pause; do
				round "$style" "$space" "$fault"
			done
		done
	done
else
	round redirect keys partition
	round fcntl keys node_pause
	round rename blobs mount_pause
fi
