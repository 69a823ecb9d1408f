#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The examples in the mount's README work when pasted into a shell.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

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
stop_mount
