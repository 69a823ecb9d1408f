#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Large files in blobs/ work with ordinary tools, can be modified anywhere, and
# survive crashes and full disks. See writes.sh for when writes are committed.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

test_tools() {
	cp "$work/file" "$mnt/blobs/file"
	expect_same "$work/file" "$mnt/blobs/file"
	mkdir -p "$mnt/blobs/a/b"
	cp -p "$work/file" "$mnt/blobs/a/b/"
	[ "$(stat -c '%s %y' "$work/file")" = \
		"$(stat -c '%s %y' "$mnt/blobs/a/b/file")" ] ||
		fail "cp -p lost size or time"
	cp -p "$work/file" "$mnt/blobs/a/b/" # overwrite a blob with explicit times
	echo one >"$mnt/blobs/small"
	echo two >>"$mnt/blobs/small"
	expect_value "$mnt/blobs/small" "one
two"
	{
		cat "$work/file"
		echo end
	} >"$mnt/blobs/two"
	[ "$(tail -c 4 "$mnt/blobs/two")" = end ] || fail "the end is missing"
	dd if="$work/file" of="$mnt/blobs/dd" bs=1M status=none
	expect_same "$work/file" "$mnt/blobs/dd"
	tar -cf "$work/tar" -C "$mnt/blobs" .
	mkdir "$mnt/blobs/x"
	tar -xf "$work/tar" -C "$mnt/blobs/x"
	diff -r "$mnt/blobs/a" "$mnt/blobs/x/a"
	rm -r "$mnt/blobs/x"
	ln -s ../file "$mnt/blobs/a/link"
	expect_same "$work/file" "$mnt/blobs/a/link"
	wait_for cmp "$work/file" "$second/blobs/a/link"
	cp -a "$mnt/blobs/a" "$work/a.d"
	[ "$(readlink "$work/a.d/link")" = ../file ] || fail "no link was copied"
	rm -r "$work/a.d" "$mnt/blobs/a/link"
	# Blobs can be renamed and replaced, and have a namespace of their own.
	mv "$mnt/blobs/dd" "$mnt/blobs/a/moved"
	expect_same "$work/file" "$mnt/blobs/a/moved"
	mv "$mnt/blobs/small" "$mnt/blobs/a/moved"
	expect_value "$mnt/blobs/a/moved" "one
two"
	[ ! -e "$mnt/keys/a" ] || fail "a blob among the keys"
	: >"$mnt/blobs/two"
	[ "$(stat -c %s "$mnt/blobs/two")" = 0 ] || fail "not truncated"
	tally blob get file | cmp - "$work/file"
}

# A reader keeps its version when another host replaces or removes the blob.
test_versions() {
	wait_for cmp "$work/file" "$second/blobs/file"
	exec 5<"$second/blobs/file"
	cp "$work/other" "$mnt/blobs/file"
	wait_for cmp "$work/other" "$second/blobs/file"
	cmp "$work/file" - <&5 || fail "an open file changed"
	exec 5<"$mnt/blobs/file"
	rm "$mnt/blobs/file"
	cmp "$work/other" - <&5 || fail "a removed file cannot be read while open"
	exec 5<&-
	# Only one exclusive creation succeeds.
	(set -C && echo 1 >"$mnt/blobs/once")
	if (set -C && echo 2 >"$second/blobs/once") 2>/dev/null; then
		fail "created twice"
	fi
	wait_for has_value "$second/blobs/once" 1
}

# The kernel's cached pages are never served for another version.
test_pages() {
	for by in "$mnt" "$second"; do
		cp "$work/file" "$mnt/blobs/pages"
		wait_for cmp "$work/file" "$second/blobs/pages"
		exec 5<"$mnt/blobs/pages"
		head -c 1000 <&5 >"$work/begin"
		echo short >"$by/blobs/pages"
		wait_for has_value "$mnt/blobs/pages" short
		if [ "$by" = "$second" ]; then
			cat "$work/begin" - <&5 | cmp - "$work/file"
		else # as on a disk, the reader is now past the end
			[ -z "$(head -c 10 <&5)" ] || fail "a local truncation is not visible"
		fi
		exec 5<&-
		expect_value "$mnt/blobs/pages" short
		# The size and the modification time stay the same.
		cp -p "$mnt/blobs/pages" "$work/short"
		echo other >"$by/blobs/pages"
		touch -r "$work/short" "$by/blobs/pages"
		wait_for has_value "$mnt/blobs/pages" other
	done
	# Another host replaces the blob while it is open for writing.
	printf '%8192s' a >"$work/a"
	printf '%8192s' b >"$work/b"
	exec 5>"$mnt/blobs/pages"
	cat "$work/a" >&5
	python3 -c 'import os; os.fsync(5)'
	wait_for cmp "$work/a" "$second/blobs/pages"
	cat "$work/b" >"$second/blobs/pages"
	echo end >&5
	exec 5>&-
	echo end >>"$work/b"
	expect_same "$work/b" "$mnt/blobs/pages"
	chmod 600 "$mnt/blobs/pages"
	[ "$(stat -c %a "$mnt/blobs/pages")" = 600 ] || fail "wrong mode"
}

# Opening /proc/PID/fd/N involves no lookup, and finds the version that is open.
test_reopened() {
	cp "$work/file" "$mnt/blobs/again"
	wait_for cmp "$work/file" "$second/blobs/again"
	exec 5<"$mnt/blobs/again"
	head -c 1000 <&5 >"$work/begin"
	cp "$work/other" "$second/blobs/again"
	wait_for cmp "$work/other" "$mnt/blobs/again"
	expect_same "$work/file" "/proc/$$/fd/5"
	exec 5<&-
	rm "$mnt/blobs/again"
}

# An open blob remains readable and writable after either mount removes it.
test_removed() {
	python3 - "$mnt/blobs/removed" "$second/blobs/removed" <<'END'
import os, sys
here, there = sys.argv[1:]
for path in here, here, there:
    f = os.open(here, os.O_RDWR | os.O_CREAT | os.O_EXCL)
    os.unlink(path)
    os.write(f, b"only here")
    assert os.pread(f, 99, 5) == b"here", os.pread(f, 99, 0)
    os.close(f)
    with open(here, "wb") as new:
        new.write(b"0123456789")
    f = os.open(here, os.O_RDWR)
    os.unlink(path)
    assert os.pread(f, 99, 0) == b"0123456789"
    os.pwrite(f, b"x", 5)
    os.ftruncate(f, 8)
    assert os.pread(f, 99, 0) == b"01234x67", os.pread(f, 99, 0)
    os.close(f)
    assert not os.path.exists(path)
    # Committed content remains after the removal.
    for flags in os.O_EXCL, 0, os.O_TRUNC:
        f = os.open(here, os.O_RDWR | os.O_CREAT | flags)
        os.pwrite(f, b"stored", 0)
        os.fsync(f)
        if flags != os.O_TRUNC:
            os.close(os.open(path, os.O_RDONLY))
        os.unlink(path)
        rest = b"" if flags else b"6789"
        assert os.pread(f, 99, 0) == b"stored" + rest, flags
        os.pwrite(f, b"S", 0)
        assert os.pread(f, 99, 0) == b"Stored" + rest, flags
        os.close(f)
        with open(here, "wb") as new:
            new.write(b"0123456789")
    os.unlink(here)
END
}

has_end() {
	[ "$(tail -c 4 "$1")" = end ]
}

# Another mount renames a blob that is being written, and its directory.
test_moved() {
	mkdir -p "$mnt/blobs/m1"
	exec 5>"$mnt/blobs/m1/log"
	cat "$work/file" >&5
	sync "$mnt/blobs/m1/log"
	mv "$second/blobs/m1" "$second/blobs/m2"
	mv "$second/blobs/m2/log" "$second/blobs/log.1"
	echo end >&5
	exec 5>&-
	wait_for has_end "$second/blobs/log.1"
	[ ! -e "$mnt/blobs/m1" ] || fail "the old directory name reappeared"
	# Likewise while the blob is also open for reading.
	exec 6<"$mnt/blobs/log.1"
	head -c 1000 <&6 >"$work/begin"
	exec 5>>"$mnt/blobs/log.1"
	mv "$second/blobs/log.1" "$second/blobs/log.2"
	echo another end >&5
	exec 5>&- 6<&-
	wait_for sh -c "tail -n 1 '$second/blobs/log.2' | grep -qx 'another end'"
}

test_random() {
	python3 "$top_srcdir/tests/fs/blobs.py" "$mnt/blobs/random" \
		"$work/random" "${TEST_SEED:-$$}" || fail "the blob differs from a local file"
	wait_for cmp "$work/random" "$second/blobs/random"
}

# An old descriptor is closed after another one has truncated the blob.
test_late_close() {
	printf old >"$mnt/blobs/late"
	exec 5>"$mnt/blobs/late"
	printf new >&5
	exec 6>&5 5>&-
	exec 5>"$mnt/blobs/late"
	exec 6>&-
	[ "$(tally blob get late)" = new ] || fail "the close stored a pending truncation"
	printf newest >&5
	exec 5>&-
	expect_value "$mnt/blobs/late" newest
	rm "$mnt/blobs/late"
}

test_busy() {
	python3 -B "$top_srcdir/tests/fs/busy.py" "$mnt/blobs/busy" 100 ||
		fail "wrong content with concurrent readers"
	rm "$mnt/blobs/busy"
}

# A crash of the mount loses only what was written after the last commit.
test_killed() {
	exec 6>"$second/blobs/killed"
	cat "$work/file" >&6
	printf buffered >&6
	kill_mount "$second_pid"
	exec 6>&- || :
	fusermount3 -uzq "$second"
	tally blob get killed | cmp -n 5000000 - "$work/file" ||
		fail "bytes that cat had closed are lost"
}

# An idle writer's data outlives the collection of unreferenced chunks.
test_idle() {
	stop_daemon
	printf 'blobs:\n  grace: 4\n' >"$work/conf"
	start_daemon "$work/d" -c "$work/conf"
	wait_for ls "$mnt/blobs/a"
	head -c 6000000 /dev/urandom >"$work/idle"
	exec 6<>"$mnt/blobs/a/moved"
	cat "$work/idle" >&6
	head -c 5000 /dev/urandom >"$work/unwanted"
	tally blob put unwanted "$work/unwanted"
	tally blob rm unwanted
	tally history purge unwanted --yes >/dev/null
	hash=$(b2sum -l 256 <"$work/unwanted" | cut -d ' ' -f 1)
	[ -e "$work/d/data/blobs/${hash:0:2}/${hash:2}" ] || fail "no chunk"
	wait_for test ! -e "$work/d/data/blobs/${hash:0:2}/${hash:2}"
	exec 6>&-
	expect_same "$work/idle" "$mnt/blobs/a/moved"
	tally blob get a/moved | cmp - "$work/idle"
}

# An append applies to the newest version, even if local reads lag.
test_newest() {
	stop_daemon
	printf 'commit_delay_us: 500000\n' >"$work/conf"
	start_daemon "$work/d" -c "$work/conf"
	wait_for ls "$mnt/blobs/a"
	for i in 1 2 3; do
		echo "old $i" >"$mnt/blobs/newest"
		expect_value "$mnt/blobs/newest" "old $i"
		echo "new $i" | tally blob put newest -
		echo end >>"$mnt/blobs/newest"
		expect_value "$mnt/blobs/newest" "new $i
end"
	done
	rm "$mnt/blobs/newest"
}

# A commit that a full disk refused can be retried.
test_retry() {
	expect_errno ENOSPC python3 -c 'import os, sys
os.truncate(sys.argv[1], 10)' "$mnt/blobs/a/b/file"
	python3 - "$mnt/blobs/grown" "$work/refused" <<-'EOF' &
		import errno, os, sys, time
		f = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
		os.write(f, b"x" * 3000000)
		until = time.monotonic() + 120
		while time.monotonic() < until:
		    try:
		        os.ftruncate(f, 5000000)
		        os.fsync(f)
		        break
		    except OSError as e:
		        if e.errno == errno.ENOSPC:
		            open(sys.argv[2], "w").close()
		        time.sleep(0.02)
	EOF
	grower=$!
	daemon_pids="$daemon_pids $grower"
	wait_for test -e "$work/refused"
	stop_daemon
	start_daemon "$work/d"
	wait "$grower" || fail "the retry failed"
	forget "$grower"
	{
		head -c 3000000 /dev/zero | tr '\0' x
		head -c 2000000 /dev/zero
	} | cmp - "$mnt/blobs/grown"
	tally blob put a/b/file "$work/other"
	echo end >>"$mnt/blobs/a/b/file"
	{
		cat "$work/other"
		echo end
	} | cmp - "$mnt/blobs/a/b/file"
}

test_full() {
	: >"$mnt/blobs/grown" # for test_retry; a full disk refuses new files
	stop_daemon
	printf 'min_free_bytes: 60T\n' >"$work/conf"
	start_daemon "$work/d" -c "$work/conf"
	wait_for ls "$mnt/blobs/a"
	expect_errno ENOSPC cp "$work/file" "$mnt/blobs/full"
	[ ! -s "$mnt/blobs/full" ] || fail "a refused blob has content"
}

head -c 5000000 /dev/urandom >"$work/file"
head -c 4300000 /dev/urandom >"$work/other"
start_daemon "$work/d"
start_mount second
second=$mnt
second_pid=$mount_pid
start_mount first
test_tools
test_versions
test_pages
test_reopened
test_removed
test_moved
test_random
test_late_close
test_busy
test_killed
test_idle
test_full
test_retry
test_newest
stop_mount
