#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Ordinary tools give the same results in the mount as on a local file system.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

# test_remote_tools.py runs most of these tests in TEST_TREE, on its own mounts.
setup() {
	if [ -n "${TEST_TREE-}" ]; then
		k=$(mktemp -d "$TEST_TREE/XXXXXX")
		return
	fi
	start_daemon "$work/node"
	start_mount mnt
	k=$mnt/keys
}

# Unmount, and require a log without warnings.
finish() {
	[ -z "${TEST_TREE-}" ] || return 0
	stop_mount
	not grep -v ' INFO ' "$mnt.fs/log"
}

test_shell_redirections() {
	echo v >"$k/a"
	expect_value "$k/a" v
	echo w >>"$k/a"
	[ "$(cat "$k/a")" = "$(printf 'v\nw')" ] || fail "append"
	echo x >"$k/a"
	expect_value "$k/a" x
	[ "$(stat -c %s "$k/a")" -eq 2 ] || fail "size after overwrite"
	: >"$k/a"
	[ ! -s "$k/a" ] || fail "> FILE did not empty it"
	{ echo one; echo two; } >"$k/a"
	expect_value "$k/a" "$(printf 'one\ntwo')"
	exec 5>"$k/held"
	echo first >&5
	expect_value "$k/held" first
	echo second >&5
	expect_value "$k/held" "$(printf 'first\nsecond')"
	exec 5>&-
	(echo child; /bin/echo grandchild) >"$k/sub"
	expect_value "$k/sub" "$(printf 'child\ngrandchild')"
	printf '%s\n' a b c >"$k/lines"
	[ "$(wc -l <"$k/lines")" -eq 3 ] || fail "several lines"
	cat >"$k/here" <<-END
		a here document
	END
	expect_value "$k/here" "a here document"
	finish
}

test_sizes_around_every_limit_of_the_write_path() {
	for n in 0 1 511 512 513 4096 65535 65536 65537 131072 1044479 1044480; do
		head -c "$n" /dev/urandom >"$work/r"
		cat "$work/r" >"$k/cat"
		cmp "$work/r" "$k/cat"
		cp "$work/r" "$k/cp"
		cmp "$work/r" "$k/cp"
		# Each write rewrites the value, so small blocks take quadratic time.
		block=512
		[ "$n" -le 4096 ] || [ "${TEST_FULL-}" = 1 ] || block=$((n / 8))
		dd if="$work/r" of="$k/dd" bs=$block status=none
		cmp "$work/r" "$k/dd"
		tee "$k/tee" <"$work/r" >/dev/null
		cmp "$work/r" "$k/tee"
		[ "$(stat -c %s "$k/cat" "$k/cp" "$k/dd" "$k/tee" | sort -u)" = "$n" ] ||
			fail "stat of $n bytes"
	done
	finish
}

test_values_beyond_the_size_limit_are_refused() {
	expect_errno EFBIG dd if=/dev/zero of="$k/toobig" bs=1044481 count=1
	expect_errno EFBIG dd if=/dev/zero of="$k/toobig" bs=64k count=17
	echo small >"$k/kept"
	head -c 1100000 /dev/zero >"$work/toobig"
	expect_errno EFBIG dd if="$work/toobig" of="$k/kept" bs=2M
	expect_errno EFBIG cp "$work/toobig" "$k/kept"
	expect_errno EFBIG sh -c 'cat "$0" >"$1"' "$work/toobig" "$k/kept"
	cp "$work/toobig" "$mnt/blobs/toobig"
	expect_errno EFBIG cp "$mnt/blobs/toobig" "$k/kept" # copy_file_range
	expect_value "$k/kept" small
	mkdir "$k/cache"
	for name in 1 "cache/it's"; do
		echo small >"$k/$name"
		expect_errno EFBIG dd if="$work/toobig" of="$k/$name" bs=256k
		sh -c "$(grep -o 'tally revert .* --yes' "$mnt/ctl/last_error")"
		wait_for has_content "$k/$name" small
	done
	good=$(revision)
	expect_errno EFBIG install "$work/toobig" "$k/1" # unlinks it first
	sh -c "$(grep -o 'tally revert .* --yes' "$mnt/ctl/last_error" | sed "s/REVISION/$good/")"
	wait_for has_content "$k/1" small
	# The writes before the one that exceeds the limit stay stored, as on a full disk.
	expect_errno EFBIG bash -ec '{ head -c 1000000 /dev/zero; cat "$1"; } >"$0"' \
		"$k/kept" "$work/toobig"
	cmp -n 1000000 "$k/kept" /dev/zero || fail "accepted writes were lost"
	expect_errno EFBIG truncate -s 1044481 "$k/kept"
	finish
}

test_writes_at_an_offset_and_truncation() {
	printf 0123456789 >"$k/mid"
	printf ab | dd of="$k/mid" bs=1 seek=4 conv=notrunc status=none
	expect_value "$k/mid" 0123ab6789
	printf xyz | dd of="$k/mid" bs=3 seek=4 conv=notrunc status=none
	[ "$(od -An -c "$k/mid" | tr -d ' \n')" = '0123ab6789\0\0xyz' ] ||
		fail "a hole: $(od -c "$k/mid")"
	truncate -s 4 "$k/mid"
	expect_value "$k/mid" 0123
	truncate -s +2 "$k/mid"
	[ "$(stat -c %s "$k/mid")" -eq 6 ] || fail "truncate +2"
	finish
}

test_directories_and_symbolic_links() {
	echo content >"$k/a"
	mkdir -p "$k/d/e/f"
	echo x >"$k/d/e/f/g"
	mkdir "$k/d/empty"
	ln -s ../a "$k/d/link"
	ln -s nowhere "$k/d/dangling"
	[ "$(readlink "$k/d/link")" = ../a ] || fail "readlink"
	[ "$(stat -c %s "$k/d/link")" -eq 4 ] || fail "size of a link"
	expect_value "$k/d/link" "$(cat "$k/a")"
	expect_errno ENOTEMPTY rmdir "$k/d/e"
	expect_errno EEXIST mkdir "$k/d"
	expect_errno ENOTDIR cat "$k/a/b"
	expect_errno EISDIR cat "$k/d"
	expect_errno EEXIST ln "$k/a" "$k/a"
	[ "$(find "$k/d" | wc -l)" -eq 7 ] || fail "find: $(find "$k/d")"
	[ "$(cd "$k/d" && find . -type l | sort | tr '\n' ' ')" = './dangling ./link ' ] ||
		fail "find -type l"
	finish
}

test_mv_and_rm() {
	mkdir -p "$k/d/e/f"
	echo x | tee "$k/a" >"$k/d/e/f/g"
	ln -s ../a "$k/d/link"
	mv "$k/a" "$k/d/b"
	[ ! -e "$k/a" ] || fail "mv left the old name"
	[ -e "$k/d/b" ] || fail "mv"
	echo target >"$k/t1"
	echo source >"$k/t2"
	mv "$k/t2" "$k/t1"
	expect_value "$k/t1" source
	mv -n "$k/t1" "$k/d/b"
	expect_value "$k/t1" source
	mv "$k/d" "$k/moved"
	expect_value "$k/moved/e/f/g" x
	expect_errno ENOTEMPTY mv -T "$k/moved/e" "$k/moved"
	mkdir "$k/into"
	mv -T "$k/moved" "$k/into"
	expect_value "$k/into/e/f/g" x
	ls -l "$k/into" >"$work/ls"
	grep -q 'link -> ../a' "$work/ls" || fail "ls -l: $(cat "$work/ls")"
	(cd "$k/into/e" && mv f ../f2 && [ -e ../f2/g ]) || fail "relative"
	rm -r "$k/into"
	[ ! -e "$k/into" ] || fail "rm -r"
	finish
}

test_owners_modes_and_times() {
	umask 022
	touch "$k/m"
	[ "$(stat -c '%a %u %s' "$k/m")" = "644 $(id -u) 0" ] || fail "touch"
	chmod 750 "$k/m"
	[ "$(stat -c %a "$k/m")" = 750 ] || fail "chmod"
	touch -d '2001-02-03 04:05:06.123456789 UTC' "$k/m"
	[ "$(TZ=UTC stat -c %y "$k/m")" = '2001-02-03 04:05:06.123456789 +0000' ] ||
		fail "touch -d: $(stat -c %y "$k/m")"
	if [ "$(id -u)" -eq 0 ]; then
		chown 12:34 "$k/m"
		[ "$(stat -c %u:%g "$k/m")" = 12:34 ] || fail "chown"
	fi
	(umask 077 && echo s >"$k/secret" && mkdir "$k/secretd")
	[ "$(stat -c %a "$k/secret" "$k/secretd" | tr '\n' ' ')" = '600 700 ' ] ||
		fail "umask"
	before=$(stat -c %y "$k/secret")
	echo t >"$k/secret"
	[ "$before" != "$(stat -c %y "$k/secret")" ] || fail "mtime did not change"
	finish
}

test_extended_attributes() {
	echo 1 >"$k/m"
	echo 2 >"$k/m"
	setfattr -n user.color -v blue "$k/m"
	[ "$(getfattr --absolute-names --only-values -n user.color "$k/m")" = blue ] || fail "xattr"
	getfattr --absolute-names -d "$k/m" >"$work/x"
	grep -q '^user.color="blue"' "$work/x" || fail "getfattr --absolute-names -d: $(cat "$work/x")"
	[ "$(getfattr --absolute-names --only-values -n user.tally.version "$k/m")" -gt 1 ] ||
		fail "user.tally.version"
	setfattr -x user.color "$k/m"
	refused 1 'No such attribute' getfattr -n user.color "$k/m"
	[ "$(id -u)" -ne 0 ] || expect_errno EOPNOTSUPP setfattr -n security.x -v y "$k/m"
	finish
}

test_editors_and_installers() {
	printf 'one\ntwo\n' >"$k/edit"
	sed -i s/two/three/ "$k/edit"
	expect_value "$k/edit" "$(printf 'one\nthree')"
	vim -es -u NONE -c '%s/one/1/' -c wq "$k/edit" </dev/null
	expect_value "$k/edit" "$(printf '1\nthree')"
	[ "$(ls -A "$k" | grep -c edit)" -eq 1 ] || fail "vim left something"
	install -m 640 /etc/hostname "$k/inst"
	cmp /etc/hostname "$k/inst"
	[ "$(stat -c %a "$k/inst")" = 640 ] || fail "install -m"
	install -m 600 /dev/null "$k/inst"
	[ ! -s "$k/inst" ] || fail "install of nothing"
	cp /dev/null "$k/edit"
	[ ! -s "$k/edit" ] || fail "cp of nothing"
	finish
}

shape() { (cd "$1" && find . -mindepth 1 -printf '%p %m %s %y %T@ %l\n' | grep -v ' d ' | sort); }

test_cp_tar_and_rsync_preserve_whole_trees() {
	mkdir -p "$work/tree/sub/deep"
	cp /etc/passwd /etc/services "$work/tree"
	head -c 200000 /dev/urandom >"$work/tree/sub/random"
	: >"$work/tree/sub/deep/empty"
	ln -s ../passwd "$work/tree/sub/link"
	chmod 600 "$work/tree/passwd"
	touch -d '2010-01-01 UTC' "$work/tree/services"
	cp -a "$work/tree" "$k/cpa"
	diff -r --no-dereference "$work/tree" "$k/cpa" || fail "cp -a"
	diff <(shape "$work/tree") <(shape "$k/cpa")
	tar cf "$work/out.tar" --format=pax -C "$k" cpa
	tar df "$work/out.tar" -C "$k" || fail "tar d"
	mkdir "$k/untar"
	tar xpf "$work/out.tar" -C "$k/untar"
	tar df "$work/out.tar" -C "$k/untar" || fail "tar x"
	[ "$(shape "$work/tree")" = "$(shape "$k/untar/cpa")" ] || fail "tar attributes"
	# Compare times to the nanosecond; by default, rsync compares whole seconds.
	rsync -a --modify-window=-1 "$work/tree/" "$k/rsync/"
	[ "$(shape "$work/tree")" = "$(shape "$k/rsync")" ] || fail "rsync -a"
	! rsync -ain "$work/tree/" "$k/rsync/" | grep -v '^\.d' ||
		fail "rsync finds work"
	mv "$k/rsync" "$k/renamed"
	diff -r --no-dereference "$work/tree" "$k/renamed" || fail "mv of a tree"
	rm -rf "$k/untar" "$k/cpa" "$k/renamed"
	[ "$(find "$k" -name services | wc -l)" -eq 0 ] || fail "rm -rf"
	finish
}

test_program_in_a_value_runs() {
	printf '#!/bin/sh\necho ran\n' >"$k/prog"
	chmod 755 "$k/prog"
	[ "$("$k/prog")" = ran ] || fail "exec of a script"
	head -c 1000000 /bin/true >"$k/true"
	chmod 755 "$k/true"
	"$k/true" || fail "exec of a program"
	finish
}

test_large_directory_is_listed_whole() {
	count=300
	[ "${TEST_FULL-}" != 1 ] || count=1500
	mkdir "$k/large"
	(cd "$k/large" && seq -f 'file%05.0f' 1 $count | xargs touch)
	[ "$(ls "$k/large" | wc -l)" -eq $count ] || fail "ls of $count"
	[ "$(ls -l "$k/large" | wc -l)" -eq $((count + 1)) ] || fail "ls -l of $count"
	rm -r "$k/large"
	[ ! -e "$k/large" ] || fail "rm -r of $count"
	finish
}

avail() { df --output=avail "$1" | tail -n 1; }
fits_the_disk() { # other tests write to the same disk
	[ "$(avail "$mnt/blobs")" -gt 0 ] &&
		[ "$(avail "$mnt/blobs")" -le "$(($(avail "$work") + 100000))" ]
}

test_the_socket_permits_set_id_files() {
	on_socket start_mount local
	touch "$mnt/keys/m"
	chmod 4750 "$mnt/keys/m"
	prints 4750 stat -c %a "$mnt/keys/m"
	finish
}

test_df_and_statfs() {
	df "$mnt" | grep -qF "$(listener public)" || fail "df"
	wait_for fits_the_disk
	[ "$(stat -f -c %l "$mnt")" -eq 255 ] || fail "f_namelen"
	finish
}

test_large_files_in_blobs() {
	head -c 5000000 /dev/urandom >"$work/file"
	second=$mnt
	start_mount first
	b=$mnt/blobs
	cp "$work/file" "$b/file"
	cmp "$work/file" "$b/file"
	mkdir -p "$b/a/b"
	cp -p "$work/file" "$b/a/b/"
	[ "$(stat -c '%s %y' "$work/file")" = \
		"$(stat -c '%s %y' "$b/a/b/file")" ] ||
		fail "cp -p lost size or time"
	cp -p "$work/file" "$b/a/b/" # overwrite a blob with explicit times
	echo one >"$b/small"
	echo two >>"$b/small"
	expect_value "$b/small" $'one\ntwo'
	{
		cat "$work/file"
		echo end
	} >"$b/two"
	[ "$(tail -c 4 "$b/two")" = end ] || fail "the end is missing"
	dd if="$work/file" of="$b/dd" bs=1M status=none
	cmp "$work/file" "$b/dd"
	tar -cf "$work/tar" -C "$b" .
	mkdir "$b/x"
	tar -xf "$work/tar" -C "$b/x"
	diff -r "$b/a" "$b/x/a"
	rm -r "$b/x"
	ln -s ../file "$b/a/link"
	cmp "$work/file" "$b/a/link"
	wait_for cmp "$work/file" "$second/blobs/a/link"
	cp -a "$b/a" "$work/a.d"
	[ "$(readlink "$work/a.d/link")" = ../file ] || fail "no link was copied"
	rm -r "$work/a.d" "$b/a/link"
	# Blobs can be renamed and replaced, and have a namespace of their own.
	mv "$b/dd" "$b/a/moved"
	cmp "$work/file" "$b/a/moved"
	mv "$b/small" "$b/a/moved"
	expect_value "$b/a/moved" $'one\ntwo'
	[ ! -e "$mnt/keys/a" ] || fail "a blob among the keys"
	: >"$b/two"
	[ "$(stat -c %s "$b/two")" = 0 ] || fail "not truncated"
	tally blob get file | cmp - "$work/file"
	finish
}

run_tests "$@"
