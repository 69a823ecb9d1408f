#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Root follows no symbolic links in the directories of another user. See also
# recover.sh.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

if [ "$(id -u)" -ne 0 ]; then
	echo "requires root"
	exit 77
fi
theirs=$work/theirs
ours=$work/ours

is_untouched() {
	[ "$(find "$ours" -mindepth 1 -printf '%f %s %u')" = "file 8 root" ] ||
		fail "a link was followed: $(ls -lR "$ours")"
}

refuses() {
	expect_status 1 "$@"
	expect_err 'is a symbolic link'
	is_untouched
}

mkdir -m 700 "$ours" "$theirs" "$theirs/node"
echo private >"$ours/file"
ln -s "$ours" "$theirs/dir"
ln -s "$ours/file" "$theirs/file"
chown -hR nobody "$theirs"
start_daemon "$theirs/node"
tally set app/a 1
echo data | tally blob put b
id=$(tally backup new)
tally backup download "$id" "$work/backup"

# The link appears after any check that the daemon could have made.
mv "$theirs/node/data/backups" "$theirs/moved"
ln -s "$ours" "$theirs/node/data/backups"
expect_status 1 tally backup new
is_untouched
rm "$theirs/node/data/backups"
mv "$theirs/moved" "$theirs/node/data/backups"
if unshare -m true; then
	ln -s "$ours/file" "$theirs/node/late"
	expect_status 1 cat "/proc/$daemon_pid/root$theirs/node/late"
fi

refuses tally export "$theirs/dir/out" app
refuses tally export "$theirs/dir/out.tar" app
refuses tally import "$theirs/dir" stolen
refuses tally load "$theirs/file"
refuses tally blob put stolen "$theirs/file"
refuses tally support-bundle "$theirs/dir/bundle"
refuses tally backup download "$id" "$theirs/file"
refuses tally blob get b "$theirs/file"
refuses tally restore --from "$work/backup" -D "$theirs/dir/new"
refuses tally log-info -D "$theirs/dir"
refuses env TALLY_LOG_OUTPUT="$theirs/file" tallyd -c /dev/null -D "$work/other" -s "$work/sock"

# Root's own links are followed.
ln -s "$theirs" "$work/link"
tally blob get b "$work/link/blob"

# Without the right to mount, root has only the rights of the owner.
chmod 711 "$work"
mkdir "$theirs/restored"
chown nobody "$theirs/restored"
expect_status 1 setpriv --bounding-set -sys_admin \
	tally restore --from "$work/backup" -D "$theirs/restored"
expect_err 'Permission denied'
setpriv --bounding-set -sys_admin tally restore --from - -D "$theirs/restored" <"$work/backup"
[ -z "$(find "$theirs/restored" -user root)" ] || fail "root's files remain"
