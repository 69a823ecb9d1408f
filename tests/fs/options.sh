#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The command line, invocation through mount(8), and the effect of each option.
# shellcheck disable=SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # startup and configuration

start_daemon "$work/node"

# --- usage errors
expect_status 0 tallyfs --help
grep -q 'SOURCE MOUNTPOINT' "$work/out" || fail "--help"
expect_status 0 tallyfs -h
expect_status 0 tallyfs --version
expect_status 0 tallyfs -V
mkdir "$work/m"
expect_status 2 tallyfs
expect_err 'SOURCE and MOUNTPOINT'
expect_status 2 tallyfs "$TALLY_SOCKET"
expect_status 2 tallyfs "$TALLY_SOCKET" "$work/m" more
expect_status 2 tallyfs -o cache=coherent,consistency=linearizable \
	"$TALLY_SOCKET" "$work/m"
expect_err 'exclude each other'
expect_status 2 tallyfs -o noopen "$TALLY_SOCKET" "$work/m"
expect_err 'unknown option.*noopen'
expect_status 2 tallyfs -o cache=some "$TALLY_SOCKET" "$work/m"
expect_status 2 tallyfs -o consistency=strong "$TALLY_SOCKET" "$work/m"
expect_status 2 tallyfs -o umask=9 "$TALLY_SOCKET" "$work/m"
for timeout in 0 61m soon; do
	expect_status 2 tallyfs -o "timeout=$timeout" "$TALLY_SOCKET" "$work/m"
	expect_err 'from 1 second to 1 hour'
done
expect_status 2 tallyfs -o uid=no_such_user "$TALLY_SOCKET" "$work/m"
expect_err 'no such user'
expect_status 2 tallyfs -o ca=/dev/null https://localhost:1 "$work/m"
expect_err 'cannot load CA certificates from /dev/null'
expect_status 2 tallyfs "$TALLY_SOCKET,,x" "$work/m"
expect_err 'has an empty entry'
expect_status 2 tallyfs unix: "$work/m"
expect_err 'SOURCE is empty'
expect_status 2 tallyfs -o no_such_option "$TALLY_SOCKET" "$work/m"
expect_err 'no_such_option'
expect_status 1 tallyfs "$TALLY_SOCKET" "$work/nowhere"
expect_err 'No such file'
expect_status 1 tallyfs "$TALLY_SOCKET" "$work/node/log"
expect_err 'Not a directory'
expect_status 2 tallyfs -o tenant=.. "$TALLY_SOCKET" "$work/m"
mountpoint -q "$work/m" && fail "mounted despite an error"

# --- without -f, tallyfs returns once mounted; relative paths work
gone() { ! mountpoint -q "$1"; }
mounts=$work/m
(cd "$work" && tallyfs -o log=m.log absent,http://127.0.0.1:1,127.0.0.1:2,unix:node/sock m)
mountpoint -q "$work/m" || fail "not mounted"
echo v >"$work/m/keys/k"
expect_status 1 tallyfs "$TALLY_SOCKET" "$work/m"
expect_err "sock is mounted on $work/m already: unmount that first"
[ "$(grep -c " $work/m fuse" /proc/mounts)" -eq 1 ] || fail "two mounts"
grep -q "^$work/absent,http://127.0.0.1:1,127.0.0.1:2,$TALLY_SOCKET $work/m fuse.tallyfs .*default_permissions" /proc/mounts ||
	fail "$(grep "$work" /proc/mounts)"
fusermount3 -u "$work/m"
wait_for grep -q mounted "$work/m.log"

# Without a daemon, tallyfs warns, and works as soon as one starts.
stop_daemon
expect_status 0 tallyfs "$TALLY_SOCKET" "$work/m"
expect_err 'no daemon responds'
ls "$work/m" >"$work/top"
sed '1,/^Files:/d; s/^  //; s/  .*//; s,/,,g' "$work/m/README" | xargs -n 1 | sort >"$work/documented"
grep -qx keys "$work/top" || fail "ls without a daemon"
grep -vx README "$work/top" | sort | diff "$work/documented" - || fail "ls without a daemon"
start_daemon "$work/node"
works() { [ "$(cat "$work/m/keys/k")" = v ]; }
wait_for works
fusermount3 -u "$work/m"

# --- by mount(8)
if [ "$(id -u)" -eq 0 ]; then
	mkdir "$work/bin"
	ln -s "$(command -v tallyfs)" "$work/bin/mount.tallyfs"
	"$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -n -v \
		-o rw,_netdev,nofail,x-systemd.requires=tallyd.service,nosuid,relatime,noatime,allow_other
	[ "$(cat "$work/m/keys/k")" = v ] || fail "mount.tallyfs"
	grep -q " $work/m fuse.tallyfs rw,nosuid,.*noatime,.*allow_other" /proc/mounts ||
		fail "$(grep "$work" /proc/mounts)"
	umount "$work/m"
	wait_for gone "$work/m"
	"$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -f
	mountpoint -q "$work/m" && fail "mounted despite -f"
	expect_status 1 "$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -o umask=x
	expect_status 32 "$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/nowhere"
	"$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -r
	expect_errno EROFS touch "$work/m/keys/k"
	umount "$work/m"
	wait_for gone "$work/m"
	"$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -sfnv -o 'x-a="b,c",comment="d,e"'
	mountpoint -q "$work/m" && fail "mounted despite -sfnv"
	for option in remount tennant=a X-mount.idmap=b:0:1:1 X-mount.subdir=keys X-mount.mode=700; do
		expect_status 1 "$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -s -o "$option"
		expect_err "$option"
	done
	refused 1 'quotation mark' "$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -o 'comment=a"b,ro'
	if [ ! -e /sys/fs/selinux/enforce ]; then
		expect_status 1 "$work/bin/mount.tallyfs" "$TALLY_SOCKET" "$work/m" -o 'context="u:r:t:s0:c1,c2"'
		expect_err 'context="u:r:t:s0:c1,c2" needs SELinux'
	fi
fi

# --- the generic options of mount(8)
start_mount generic -o "$generic_options"
echo 'echo run' >"$mnt/keys/script"
chmod +x "$mnt/keys/script"
expect_errno EACCES env "$mnt/keys/script"
# Any close would commit the blob, including that in a child process.
python3 - "$mnt/blobs/sync" <<'END' || fail "a write was buffered despite -o sync"
import http.client, os, socket, sys
os.write(os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), bytes(65536))
api = http.client.HTTPConnection("tallyd")
api.sock = socket.socket(socket.AF_UNIX)
api.sock.connect(os.environ["TALLY_SOCKET"])
api.request("GET", "/db/internal/v1/blob/download?key=sync")
assert api.getresponse().read() == bytes(65536)
END
stop_mount

# --- ro, uid, gid and umask
start_mount ro -o ro
expect_value "$mnt/keys/k" v
expect_errno EROFS bash -c 'echo w >"$1"' - "$mnt/keys/k"
expect_errno EROFS bash -c 'echo "n 1" >"$1"' - "$mnt/ctl/bump"
expect_errno EROFS mkdir "$mnt/keys/d"
stop_mount
start_mount shown -o uid=7,gid=8,umask=027
[ "$(stat -c '%u %g %a' "$mnt/keys/k")" = '7 8 640' ] || fail "$(stat "$mnt/keys/k")"
[ "$(stat -c '%u %g %a' "$mnt/ctl/cas")" = '7 8 640' ] || fail "$(stat "$mnt/ctl/cas")"
[ "$(stat -c '%u %g %a' "$mnt/README")" = '7 8 440' ] || fail "$(stat "$mnt/README")"
stop_mount
start_mount byname -o gid=nogroup
[ "$(stat -c %G "$mnt/ctl/cas")" = nogroup ] || fail "gid=nogroup"
stop_mount

# --- tenants
start_mount mine
echo mine >"$mnt/keys/k"
create_tenants other
start_mount other -o tenant=other
tally backup new >/dev/null
expect_status 0 find "$mnt" -type f -exec cat {} +
expect_errno EINVAL dd of="$mnt/backups/new" status=none <<<'one tenant'
[ ! -e "$mnt/keys/k" ] || fail "the key of another tenant"
echo other >"$mnt/keys/k"
echo 'n 1' >"$mnt/ctl/bump"
expect_value "$work/mine/keys/k" mine
[ ! -e "$work/mine/keys/n" ] || fail "a command of another tenant"
expect_value "$mnt/keys/k" other

# The deletion of a tenant ends its watches and locks at the next request.
start_mount doomed -o tenant=other,lease=300
tally -t other lock --lease 15 k -- sh -c ": >'$work/held'; exec sleep 600" 2>"$work/holder" &
holder=$!
wait_for test -e "$work/held"
flock "$mnt/keys/k" true 2>"$work/waiter" &
waiter=$!
daemon_pids="$daemon_pids $holder $waiter"
is_queued() { tally -t other --json locks | grep '"granted":false'; }
wait_for is_queued
exec {watch}<"$mnt/watch/k"
tally tenant delete other --yes
expect_status 0 timeout 100 cat <&"$watch"
exec {watch}<&-
grep -q '"op":"lost".*tenant' "$work/out" || fail "the watch ended with: $(cat "$work/out")"
wait_for grep 'No locks available\|No such device' "$work/waiter"
wait_for grep 'the lock was lost: its tenant' "$work/holder"
for pid in $holder $waiter; do
	! wait "$pid" || fail "a lock of a deleted tenant reported success"
	forget "$pid"
done
