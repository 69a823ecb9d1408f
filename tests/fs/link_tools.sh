#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Programs that depend on hard links, on two mounts.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
PATH=$PATH:/usr/sbin:/sbin
require ssh-keygen useradd dotlockfile lockfile lockfile-create rsnapshot rsync dpkg
require_root

start_daemon "$work/node"
start_mount two -o allow_other # dotlockfile is set-group-ID
two=$mnt
start_mount one -o allow_other
one=$mnt

expect_linked() { [ "$1" -ef "$2" ] || fail "$1 and $2 are different files"; }

mkdir -p "$work/src" "$work/pkg/DEBIAN" "$work/pkg/opt"
echo same >"$work/src/same"
ln "$work/src/same" "$work/src/twin"
tar cf "$work/src.tar" -C "$work" src
touch "$work/pkg/opt/file"
ln "$work/pkg/opt/file" "$work/pkg/opt/twin"
for v in 1 2; do
	printf '%s\n' 'Package: p' "Version: $v" 'Architecture: all' 'Maintainer: m' \
		'Description: d' >"$work/pkg/DEBIAN/control"
	echo $v >"$work/pkg/opt/file"
	dpkg-deb -Znone -b "$work/pkg" "$work/$v.deb" >/dev/null
done
ssh-keygen -q -t ed25519 -N '' -f "$work/id"

for space in keys blobs; do
	a=$one/$space b=$two/$space

	echo "$space: ssh-keygen -R"
	sed 's/^/gone /p; s/^gone/stays/' "$work/id.pub" >"$a/known_hosts"
	ssh-keygen -R gone -f "$a/known_hosts"
	[ "$(cut -d' ' -f1 "$b/known_hosts" "$b/known_hosts.old" | xargs)" = "stays gone stays" ]

	echo "$space: useradd"
	mkdir -p "$a/root/etc"
	touch "$a/root/etc/"{passwd,group,shadow,gshadow,login.defs}
	useradd -l --prefix "$a/root" alice
	useradd -l --prefix "$b/root" bob
	[ "$(cut -d: -f1 "$b/root/etc/passwd" | xargs)" = "alice bob" ]

	echo "$space: lock files"
	mkdir "$a/locks"
	for tool in 'dotlockfile -r 0' 'lockfile -r 0' 'lockfile-create --retry 0 --lock-name'; do
		$tool "$a/locks/l"
		$tool "$b/locks/l" && fail "$tool took a lock twice"
		rm -f "$b/locks/l"
		$tool "$b/locks/l"
		rm -f "$b/locks/l"
		wait_for test ! -e "$a/locks/l"
	done
	[ -z "$(ls -A "$b/locks")" ] || fail "temporary files remain"

	echo "$space: tar"
	tar xf "$work/src.tar" -C "$a"
	expect_linked "$b/src/same" "$b/src/twin"
	tar cf - -C "$b" src | tar tvf - | grep -q 'link to' || fail "tar saw no link"

	echo "$space: rsync --link-dest"
	rsync -a --link-dest="$b/src" "$work/src/" "$b/copy/"
	expect_linked "$b/copy/same" "$b/src/same"

	echo "$space: rsnapshot"
	printf '%s\t%s\n' config_version 1.2 snapshot_root "$a/snap/" cmd_cp /bin/cp \
		cmd_rsync "$(command -v rsync)" retain $'alpha\t3' \
		backup "$work/src/"$'\t./\trsync_long_args=--delete' >"$work/rsnapshot.conf"
	for v in 1 22 333 4444; do
		echo $v >"$work/src/changes"
		rsnapshot -c "$work/rsnapshot.conf" alpha
	done
	expect_linked "$b/snap/alpha.0/same" "$b/snap/alpha.2/same"
	[ "$(stat -c %h "$b/snap/alpha.0/same")" = 3 ]
	[ "$(cat "$b"/snap/alpha.?/changes | xargs)" = "4444 333 22" ]

	echo "$space: dpkg"
	mkdir -p "$a/root/var/lib/dpkg/"{updates,info}
	dpkg --root="$a/root" --log=/dev/null -i "$work/1.deb"
	dpkg --root="$b/root" --log=/dev/null -i "$work/2.deb"
	wait_for has_content "$a/root/opt/twin" 2
	expect_linked "$b/root/opt/file" "$b/root/opt/twin"
done
stop_mount
