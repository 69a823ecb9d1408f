#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Archiving tools are safe on a mount: virtual files have true modification
# times, and copying saved control files back runs no command.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # a copied command could do most harm as the administrator

mtime() { date -u -r "$1" +%FT%T.%3NZ; }
state() { tally backup list && tally config && tally get n; }

start_daemon "$work/node"
tally backup new before-mount
start_mount mnt
echo after-mount >"$mnt/backups/new"
for dir in "$mnt"/backups/2*; do
	created=$(jq -r .created "$dir/manifest.json")
	for file in "$dir" "$dir"/*; do
		[ "$(mtime "$file")" = "$created" ] ||
			fail "$file has mtime $(mtime "$file"), not $created"
	done
done

before=$(mtime "$mnt/ctl/bump")
printf '# n 100\n  # n 100\n' >"$mnt/ctl/bump"
[ "$(mtime "$mnt/ctl/bump")" = "$before" ] || fail "a comment changed the mtime"
echo 'n 1' >"$mnt/ctl/bump"
[ "$mnt/ctl/bump" -nt "$mnt/ctl/cas" ] || fail "a command left the mtime unchanged"
expect_value "$mnt/keys/n" 1

echo debug >"$mnt/ctl/log-level" # a reload would revert this
state >"$work/before"
cp -a "$mnt" "$work/saved"
! grep -rv '^#' "$work/saved/ctl" "$work/saved/backups/new" ||
	fail "a control file printed a line that is not a comment"
cp "$work/saved/backups/new" "$mnt/backups/new"
# Each tool also reports the read-only files, so ignore its exit status.
cp -r "$work/saved/." "$mnt" 2>/dev/null || :
tar -C "$work/saved" -c . | tar -C "$mnt" --overwrite -x 2>/dev/null || :
rsync -rI --inplace "$work/saved/" "$mnt" 2>/dev/null || :
state >"$work/after"
cmp "$work/before" "$work/after"
diff -r -x last_error "$work/saved/ctl" "$mnt/ctl" || fail "a command ran"
stop_mount
