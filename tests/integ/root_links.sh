#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Root's daemon, and commands that read, follow no symbolic links of another
# user. test_local_files.py covers the commands that write.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # startup and configuration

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

refuses tally import "$theirs/dir" stolen
refuses tally load "$theirs/file"
refuses tally blob put stolen "$theirs/file"
refuses tally log-info -D "$theirs/dir"

# Kubernetes mounts a volume of links read-only, with mode 0777.
if unshare -m true; then
	mkdir -m 777 "$work/volume"
	ln -s "$ours/file" "$work/volume/file"
	refuses tally blob put b "$work/volume/file"
	unshare -m sh -c "mount -o bind,ro $work/volume $work/volume && tally blob put b $work/volume/file"
fi

# Without the right to mount, root has only the rights of the owner.
chmod 711 "$work"
mkdir "$theirs/restored"
chown nobody "$theirs/restored"
expect_status 1 setpriv --bounding-set -sys_admin \
	tally restore --from "$work/backup" -D "$theirs/restored"
expect_err 'Permission denied'
setpriv --bounding-set -sys_admin tally restore --from - -D "$theirs/restored" <"$work/backup"
[ -z "$(find "$theirs/restored" -user root)" ] || fail "root's files remain"
