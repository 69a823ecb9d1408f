#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run third-party file system exercisers, and backup programs with the mount as
# their source and as their repository.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt -o shared_mmap
k=$mnt/keys
b=$mnt/blobs
quietly() { # NAME COMMAND...
	exercise=$1
	shift
	"$@" >"$work/out" 2>&1 || fail "$exercise: $(tail -n 20 "$work/out")"
}

if command -v stress-ng >/dev/null; then
	mkdir "$k/stress" "$b/stress"
	all=
	for s in access chdir chmod chown dentry dir dirdeep dirmany fcntl file-ioctl filename \
		flock fstat getdent locka lockf lockofd open rename symlink touch utime xattr; do
		all="$all --$s 1"
	done
	# shellcheck disable=SC2086 # options
	quietly stress-ng stress-ng --temp-path "$k/stress" $all --timeout 5 --verify
	quietly 'stress-ng in blobs' stress-ng --temp-path "$b/stress" --timeout 3 --verify \
		--hdd 1 --hdd-bytes 9m --seek 1 --seek-size 5m
	rm -r "$k/stress" "$b/stress"
fi

if command -v fio >/dev/null; then
	for where in "$k 512k 4k" "$b 9m 512k"; do
		# shellcheck disable=SC2086 # three words
		set -- $where
		mkdir "$1/fio"
		quietly "fio in $1" fio --name=verify --directory="$1/fio" --size="$2" --bs="$3" \
			--rw=randrw --ioengine=psync --numjobs=2 --verify=crc32c --do_verify=1 \
			--verify_state_save=0
		rm -r "$1/fio"
	done
fi

if command -v bonnie++ >/dev/null; then
	mkdir "$k/bonnie"
	quietly bonnie++ bonnie++ -q -u "$(id -u)" -d "$k/bonnie" -s 0 -n 1:2000:10:4
	rmdir "$k/bonnie"
fi

if command -v dbench >/dev/null; then
	mkdir "$b/dbench" # a file server's workload
	quietly dbench dbench -D "$b/dbench" -t 3 2
	rm -r "$b/dbench"
fi

for d in 1 2 3; do
	mkdir -p "$k/tree/$d"
	for f in 1 2 3 4 5; do echo "$d $f" >"$k/tree/$d/$f"; done
done
ln -s 1/2 "$k/tree/link"
head -c 5000000 /dev/urandom >"$b/large"
export RESTIC_PASSWORD=exercise RESTIC_CACHE_DIR="$work/cache" BORG_BASE_DIR="$work/borg.home"
for repository in "$work" "$b"; do
	if command -v restic >/dev/null; then
		export RESTIC_REPOSITORY="$repository/restic"
		quietly restic restic -q init
		# Endless files such as watches must not block a full backup.
		quietly restic restic -q backup --exclude "$b/restic" "$mnt"
		quietly restic restic -q check --read-data
		quietly restic restic -q restore latest --target "$work/restored"
		diff -r --no-dereference "$k/tree" "$work/restored$k/tree" || fail "restic: keys"
		expect_same "$b/large" "$work/restored$b/large"
		rm -r "$work/restored" "$repository/restic"
	fi
	if command -v borg >/dev/null; then
		quietly borg borg init -e none "$repository/borg"
		quietly borg borg create "$repository/borg::one" "$k/tree"
		quietly borg borg check "$repository/borg"
		mkdir "$work/restored"
		(cd "$work/restored" && quietly borg borg extract "$repository/borg::one")
		diff -r --no-dereference "$k/tree" "$work/restored$k/tree" || fail borg
		rm -r "$work/restored" "$repository/borg"
	fi
done
stop_mount
