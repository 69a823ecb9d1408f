#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Hard links and fallocate(2) across two mounts, and links in backups.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require fallocate flock jq

start_daemon "$work/node"
start_mount two
two=$mnt
start_mount one
one=$mnt

has_links() { [ "$(stat -c %h "$1")" = "$2" ]; }
is_one_file() { [ "$1" -ef "$2" ] && has_links "$1" 2 && has_links "$2" 2; }

for space in keys blobs; do
	a=$one/$space b=$two/$space
	echo "$space: a change through one name applies to all"
	mkdir "$a/d"
	echo 1 >"$a/f"
	expect_value "$b/f" 1
	ln "$a/f" "$a/d/g"
	wait_for is_one_file "$b/f" "$b/d/g"
	echo 2 >>"$b/d/g"
	expect_value "$b/f" $'1\n2'
	wait_for has_content "$a/f" $'1\n2'
	echo 3 >"$a/d/g"
	expect_value "$a/f" 3
	wait_for has_content "$b/f" 3
	expect_value "$b/d/g" 3
	flock "$a/f" flock -n "$b/d/g" true && fail "the names have separate locks"

	echo "$space: either name can be renamed, replaced or removed"
	for name in d/g f; do
		other=f
		[ $name != f ] || other=d/g
		is_one_file "$b/f" "$b/d/g" || fail "the link is broken"
		exec 3>>"$a/$name"
		echo "$name" >&3
		mv "$a/$name" "$a/moved"
		wait_for test ! -e "$b/$name"
		echo other >"$a/new"
		mv "$a/new" "$a/moved"
		has_links "$a/$other" 1 || fail "a replaced name is counted"
		echo late >&3
		exec 3>&-
		[ "$(tail -n 2 "$a/$other")" = "$name"$'\nlate' ] || fail "a write is lost"
		expect_value "$a/moved" other
		ln -f "$b/$other" "$b/moved"
		ln "$b/$other" "$b/$name"
		rm "$b/moved"
		wait_for test ! -e "$a/moved"
		wait_for is_one_file "$a/f" "$a/d/g"
	done

	echo "$space: a file can be linked before it is stored"
	exec 3>"$a/open"
	ln "$a/open" "$a/linked"
	rm "$a/open"
	echo data >&3
	exec 3>&-
	expect_value "$b/linked" data

	echo "$space: a name that another host has replaced can be linked"
	echo old >"$a/cached"
	expect_value "$a/cached" old
	echo new >"$b/next"
	mv "$b/next" "$b/cached"
	mkdir "$a/barrier"
	ln "$a/cached" "$a/current"
	expect_value "$a/current" new

	echo "$space: fallocate"
	printf abcdef >"$a/room"
	fallocate -l 2 "$a/room"
	fallocate -n -l 100 "$a/room"
	fallocate -p -o 1 -l 1 "$a/room"
	fallocate -p -o 3 -l 100 "$a/room"
	fallocate -z -o 5 -l 2 "$a/room"
	fallocate -o 4 -l 4 "$a/room"
	printf 'a\0c\0\0\0\0\0' | cmp - "$b/room"
done
expect_errno EXDEV ln "$one/keys/f" "$one/blobs/x"
echo 1 >"$one/cache/f"
expect_errno EPERM ln "$one/cache/f" "$one/cache/g"
expect_errno EFBIG fallocate -l 2M "$one/keys/room"

echo "an allocation does not undo a concurrent append"
python3 - "$one/blobs/room" "$two/blobs/room" <<'END'
import os, sys
for size in 16, 12:
    os.truncate(sys.argv[2], 8)
    fd = os.open(sys.argv[1], os.O_RDWR)
    os.posix_fallocate(fd, 0, size)
    other = os.open(sys.argv[2], os.O_WRONLY | os.O_APPEND)
    os.write(other, b"append")
    os.close(other)
    os.close(fd)
    with open(sys.argv[1], "rb") as f:
        assert f.read()[8:] == b"append".ljust(size - 8, b"\0")
END

echo "the names of a file expire together, and a revert returns them all"
tally set brief/a 1
tally link brief/a brief/b
tally ttl brief/a 1s
has_expired() { tally history --all brief | grep -q expir; }
wait_for has_expired
tally revert --yes "$(tally history --all brief | awk '/expir/ { print $1; exit }')"
wait_for is_one_file "$one/keys/brief/a" "$one/keys/brief/b"

echo "a restore retains links, unless it covers only some names"
a=$one/keys
echo old >"$a/f"
id=$(tally backup new)
rm "$a/d/g" "$one/blobs/f"
tally restore --yes "$id" >/dev/null
wait_for is_one_file "$a/f" "$a/d/g"
wait_for is_one_file "$one/blobs/f" "$one/blobs/d/g"
tally set f new
tally restore --yes "$id" d >/dev/null
wait_for has_content "$a/d/g" old
expect_value "$a/f" new
has_links "$a/f" 1 || fail "the names were not separated"

tally link f cli
[ "$(tally --json stat cli | jq .nlink)" = 2 ] || fail "tally link"
stop_mount

echo "so does a restore into a new data directory"
mkdir "$work/restored"
tally restore --from "$work/node/data/backups" -D "$work/restored/data"
start_daemon "$work/restored"
tally set f again
[ "$(tally get d/g)" = again ] || fail "the link was not restored"
tally link f cli
