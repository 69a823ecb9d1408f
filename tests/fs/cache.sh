#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Files in cache/ behave like those in keys/, but have their own namespace and
# expire.
# shellcheck disable=SC2012 # ls is tested
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
c=$mnt/cache
k=$mnt/keys

mkdir -p "$c/a/b" "$k/a"
echo cached >"$c/a/x"
echo key >"$k/a/x"
expect_value "$c/a/x" cached
expect_value "$k/a/x" key
[ "$(tally cache get a/x) $(tally get a/x)" = 'cached key' ] || fail "the daemon has other values"
echo more >>"$c/a/x"
expect_value "$c/a/x" 'cached
more'
if (set -C && echo x >"$c/a/x") 2>/dev/null; then
	fail "O_EXCL succeeded on an existing file"
fi
# Changes by other clients become visible.
tally cache set a/x other
wait_for has_content "$c/a/x" other
tally cache delete a/x
is_deleted() {
	! cat "$c/a/x"
}
wait_for is_deleted
expect_errno ENOENT cat "$c/a/x"
expect_value "$k/a/x" key

# --- rename works within cache/; mv to keys/ copies
echo 1 >"$c/a/b/f"
mv "$c/a/b" "$c/moved"
expect_value "$c/moved/f" 1
mv "$c/moved/f" "$k/f"
[ "$(cat "$k/f") $(ls "$c/moved")" = '1 ' ] || fail "mv to keys"
cp -a "$k/." "$c/copy"
diff -r "$k" "$c/copy" || fail "a copy differs"
rm -r "$c/copy" "$c/moved" "$c/a"
[ -z "$(ls "$c")" ] || fail "left: $(ls "$c")"

# --- default and explicit TTLs, and commands
echo 1 >"$c/ttl"
ttl=$(getfattr --only-values -n user.tally.ttl "$c/ttl")
{ [ "$ttl" -gt 3500 ] && [ "$ttl" -le 3600 ]; } || fail "ttl $ttl"
setfattr -n user.tally.ttl -v 1 "$c/ttl"
is_gone() {
	[ ! -e "$c/ttl" ]
}
wait_for is_gone
echo 'n +5' >"$mnt/ctl/cache/bump"
echo '{"key":"n","old_value":"5","new_value":"6"}' >"$mnt/ctl/cache/cas"
expect_value "$c/n" 6
expect_errno EEXIST bash -c "echo '{\"key\":\"n\",\"value\":\"7\"}' >$mnt/ctl/cache/setnx"
flock -n "$c/n" true || fail "flock"
stop_mount
