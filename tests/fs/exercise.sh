#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run third-party file system exercisers, and backup programs with the mount as
# their source and as their repository.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

setup() {
	# stress-ng assumes that it can allocate 1 MiB.
	TALLY_MAX_VALUE_SIZE=1M start_daemon "$work/node"
	start_mount mnt -o shared_mmap
	k=$mnt/keys b=$mnt/blobs
}

# sized SHORT FULL: print the argument for this kind of run.
sized() {
	if [ "${TEST_FULL-}" = 1 ]; then echo "$2"; else echo "$1"; fi
}

quietly() {
	"$@" >"$work/out" 2>&1 || fail "$*: $(tail -n 20 "$work/out")"
}

test_stress_ng_on_metadata() {
	require stress-ng
	local stressor options=()
	for stressor in access chdir chmod chown dentry dir dirdeep dirmany fcntl file-ioctl filename \
		flock fstat getdent locka lockf lockofd open rename symlink touch utime xattr; do
		options+=("--$stressor" 1)
	done
	mkdir "$k/stress"
	quietly stress-ng --temp-path "$k/stress" "${options[@]}" --timeout "$(sized 2 5)" --verify
	rm -r "$k/stress"
	stop_mount
}

test_stress_ng_on_blobs() {
	require stress-ng
	mkdir "$b/stress"
	quietly stress-ng --temp-path "$b/stress" --timeout "$(sized 1 3)" --verify \
		--hdd 1 --hdd-bytes 9m --seek 1 --seek-size 5m
	rm -r "$b/stress"
	stop_mount
}

check_fio() { # DIRECTORY SIZE BLOCK_SIZE
	require fio
	mkdir "$1"
	quietly fio --name=verify --directory="$1" --size="$2" --bs="$3" --rw=randrw \
		--ioengine=psync --numjobs=2 --verify=crc32c --do_verify=1 --verify_state_save=0
	rm -r "$1"
	stop_mount
}

test_fio_on_values() {
	check_fio "$k/fio" "$(sized 128k 512k)" 4k
}

test_fio_on_blobs() {
	check_fio "$b/fio" "$(sized 5m 9m)" 512k
}

test_bonnie() {
	require_full # it creates at least 2,048 files
	require bonnie++
	mkdir "$k/bonnie"
	quietly bonnie++ -q -u "$(id -u)" -d "$k/bonnie" -s 0 -n 1:2000:10:4
	rmdir "$k/bonnie"
	stop_mount
}

test_dbench_file_server_workload() {
	require dbench
	mkdir "$b/dbench"
	quietly dbench -D "$b/dbench" -t "$(sized 1 3)" 2
	rm -r "$b/dbench"
	stop_mount
}

make_tree() {
	local d f
	for d in 1 2 3; do
		mkdir -p "$k/tree/$d"
		for f in 1 2 3 4 5; do echo "$d $f" >"$k/tree/$d/$f"; done
	done
	ln -s 1/2 "$k/tree/link"
}

# The mount is the source of the backup, and holds the repository if that is in $b.
check_restic() { # REPOSITORY
	require restic
	export RESTIC_REPOSITORY=$1 RESTIC_PASSWORD=exercise RESTIC_CACHE_DIR=$work/cache
	make_tree
	head -c 5000000 /dev/urandom >"$b/large"
	quietly restic -q init
	# Endless files such as watches must not block a full backup. Only an
	# administrator can read all files.
	local own=$mnt own_pid=$mount_pid
	on_socket start_mount whole
	quietly restic -q backup --exclude blobs/restic "$mnt" "$k" "$b"
	stop_mount
	mnt=$own mount_pid=$own_pid
	quietly restic -q check --read-data
	quietly restic -q restore latest --target restored
	diff -r --no-dereference "$k/tree" "restored$k/tree"
	cmp "$b/large" "restored$b/large"
	rm -r "$1"
	stop_mount
}

check_borg() { # REPOSITORY
	require borg
	export BORG_BASE_DIR=$work/borg.home
	make_tree
	quietly borg init -e none "$1"
	quietly borg create "$1::one" "$k/tree"
	quietly borg check "$1"
	mkdir restored
	quietly env -C restored borg extract "$1::one"
	diff -r --no-dereference "$k/tree" "restored$k/tree"
	rm -r "$1"
	stop_mount
}

test_restic_with_its_repository_in_blobs() {
	check_restic "$b/restic"
}

test_restic_with_a_local_repository() {
	require_full
	check_restic "$work/restic"
}

test_borg_with_its_repository_in_blobs() {
	check_borg "$b/borg"
}

test_borg_with_a_local_repository() {
	require_full
	check_borg "$work/borg"
}

run_tests "$@"
