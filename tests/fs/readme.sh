#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The examples in the mount's README files work when pasted into a shell.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # the examples include administration
require flock getfattr setfattr

start_daemon "$work/node"
start_mount mnt
[ "$(wc -l <"$mnt/README")" -le 48 ] || fail "the README exceeds two screens"
[ "$(wc -L <"$mnt/README")" -le 80 ] || fail "the README is wider than a screen"
sed -n 's/^  \$ //p' "$mnt/README" >"$work/examples"
(cd "$mnt" && sh -ex "$work/examples") >"$work/out" || fail "an example failed"
for text in blue locked swapped healthy '"data":"7"'; do
	grep -qF "$text" "$work/out" || fail "the examples did not print $text"
done
grep -q '"nightly"' "$mnt/backups/latest/manifest.json" || fail "no backup"
[ -z "$(tally ls)" ] || fail "the examples left keys: $(tally ls)"
for dir in "$mnt"/{history,watch,backups/nightly}; do
	[ "$(wc -L <"$dir/README")" -le 80 ] || fail "$dir/README is wider than a screen"
	sed -n 's/^  \$ //p' "$dir/README" >"$work/examples"
	(cd "$dir" && sh -ex "$work/examples") || fail "an example in $dir failed"
done
stop_mount
