#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount with an API key is limited by the key's role, tenant and prefix.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require jq

start_daemon "$work/node" --listen-public 127.0.0.1:0
address=$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/node/log")
start_mount all
all=$mnt/keys
mkdir -p "$all/app/conf" "$all/apple" "$all/other" "$all/deep/er/down"
for f in app/f apple/f other/f deep/er/down/f deep/f dot; do echo "$f" >"$all/$f"; done
key() { # NAME OPTION...
	(umask 077 && tally key create "${@:2}" "$1" >"$work/$1.key")
}
key app --prefix app/
key ap --prefix ap
key deep --prefix deep/er/down/
key reader --role readonly
key writer
key root --role admin
create_tenants shop
tally -t shop key create shop >"$work/shop.key"

# with_key NAME: mount with that key on $mnt.
with_key() {
	start_mount "$1" -o "keyfile=$work/$1.key"
}

# --- a prefix shows only its ancestors and what is below it
with_key app
app=$mnt/keys
[ "$(cd "$app" && find . | sort | tr '\n' ' ')" = '. ./app ./app/conf ./app/f ' ] ||
	fail "$(find "$app")"
[ "$(cat "$app/app/f")" = app/f ] || fail "cannot read within the prefix"
echo new >"$app/app/n"
mv "$app/app/n" "$app/app/conf/n"
[ "$(cat "$all/app/conf/n")" = new ] || fail "cannot write within the prefix"
wait_for grep -q 'caching' "$mnt.fs/log"
[ "$(cat "$app/app/f")" = app/f ]
echo changed >"$all/app/f"
sees() { [ "$(cat "$app/app/f")" = changed ]; }
wait_for sees
chmod 711 "$all/app"
is_711() { [ "$(stat -c %a "$app/app")" = 711 ]; }
wait_for is_711
for f in other/f apple/f dot new; do
	! cat "$app/$f" 2>"$work/err" || fail "read $f outside the prefix"
	! (echo x >"$app/$f") 2>"$work/err" || fail "wrote $f outside the prefix"
	grep -q 'Operation not permitted' "$work/err" || fail "$(cat "$work/err")"
done
with_key ap
[ "$(cd "$mnt/keys" && echo *)" = 'app apple' ] || fail "$(cd "$mnt/keys" && echo *)"
with_key deep
[ "$(cd "$mnt/keys" && find . -type f)" = ./deep/er/down/f ] || fail "$(find "$mnt/keys")"

# --- the key can create the directory that its prefix names
key new --prefix new/
with_key new
mkdir "$mnt/keys/new" "$mnt/blobs/new"
echo x >"$mnt/keys/new/f"
! mkdir "$mnt/keys/newer" 2>/dev/null || fail "another directory was made"
# A watch outside the prefix ends with an error.
timeout 30 cat "$mnt/watch/other" >"$work/out" || fail "cat watch/other: $?"
grep -q 'TALLY_EPERM\|prefix' "$work/out" || fail "$(cat "$work/out")"

# --- roles
with_key reader
[ "$(cat "$mnt/keys/other/f")" = other/f ] || fail "a readonly key cannot read"
! (echo x >"$mnt/keys/other/f") 2>/dev/null || fail "a readonly key can write"

# --- locks conflict with those of other mounts, also after a rename
exec 5<>"$app/app/f"
flock -n 5 || fail "no lock with a prefix"
expect_status 1 flock -n "$all/app/f" true
python3 "$top_srcdir/tests/fs/locks.py" apart "$all/app/f" "$app/app/f" ||
	fail "no fcntl lock with a prefix"
flock -u 5
mv "$all/app/f" "$all/app/conf/f"
flock -n 5 || fail "no lock of a file that another mount renamed"
expect_status 1 flock -n "$all/app/conf/f" true
flock -u 5
exec 5>&-

mkdir "$app/../cache/app"
echo x >"$app/../cache/app/f"
flock -n "$app/../cache/app/f" true || fail "no lock in the cache"

# --- a key cannot lock a file of another tenant or outside its prefix
post() { # KEY ROUTE [BODY]
	curl -sS -H "Authorization: $(cat "$work/$1.key")" -d "${3-}" \
		--unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/$2"
}
ino=$(stat -c %i "$all/dot")
for k in shop app; do
	session=$(post $k lock/open '{"ttl":5}' | jq -r .session)
	post $k "fs/lock?session=$session&ino=$ino" | grep -q TALLY_EPERM ||
		fail "$k locks by number"
done
flock -n "$all/dot" true || fail "the file was locked by inode number"
# Nor can it end or renew the session of another key.
exec 5<>"$app/app/conf/f"
flock 5
session=$(curl -sS --unix-socket "$TALLY_SOCKET" \
	'http://tally/db/api/v1/lock?key=app/conf/f' | jq -r '.locks[0].session')
for route in lock/release lock/renew; do
	post writer $route "{\"session\":\"$session\"}" >"$work/answer"
	grep -q TALLY_EPERM "$work/answer" ||
		fail "$route of another key's session $session: $(cat "$work/answer")"
done
exec 5>&-

# --- a tenant's mount writes blobs through its index of chunks, within its quota
tally -t shop limits bytes=200000000 >/dev/null
with_key shop
TEST_STEPS=100 python3 -B "$top_srcdir/tests/fs/fsx.py" "$mnt/blobs/random" || fail "fsx"
truncate -s 30M "$mnt/blobs/sparse"
echo end >>"$mnt/blobs/sparse"
{ head -c 30M /dev/zero && echo end; } | cmp - "$mnt/blobs/sparse" || fail "sparse blob"
rm "$mnt/blobs/random" "$mnt/blobs/sparse"
tally -t shop limits bytes=65536 >/dev/null
expect_status 1 dd if=/dev/urandom of="$mnt/blobs/large" bs=1M count=9 conv=fsync
expect_err 'quota exceeded'

# --- an invalid key is reported when mounting
echo none >"$work/none.key"
mkdir "$work/none"
tallyfs -o "keyfile=$work/none.key" "$TALLY_SOCKET" "$work/none" 2>"$work/err"
mounts="$mounts $work/none"
grep -q 'API key is invalid' "$work/err" || fail "$(cat "$work/err")"
expect_status 1 tallyfs -o log=/none/x "$TALLY_SOCKET" "$work/m2"

# --- over TCP, an admin key acts like root on the socket, and other keys as
# nobody
by_tcp() { # NAME
	socket=$TALLY_SOCKET
	TALLY_SOCKET=http://$address
	start_mount "$1" -o "allow_other,keyfile=$work/$1.key"
	TALLY_SOCKET=$socket
}
by_tcp writer
echo x >"$mnt/keys/mine"
[ "$(stat -c %u "$all/mine")" = 65534 ] || fail "$(stat "$all/mine")"
! chown 7 "$mnt/keys/mine" 2>/dev/null || fail "a non-admin key changed an owner"
# Copying works even though the owner cannot be preserved.
cp -a "$0" "$mnt/keys/copy" 2>"$work/err" || :
cmp "$0" "$mnt/keys/copy" || fail "$(cat "$work/err")"
tar -C "${0%/*}" -c "${0##*/}" | tar -C "$mnt/keys" -x 2>"$work/err" || :
cmp "$0" "$mnt/keys/${0##*/}" || fail "$(cat "$work/err")"
if [ "$(id -u)" -eq 0 ]; then
	by_tcp root
	python3 "$top_srcdir/tests/fs/rules.py" "$mnt/keys" \
		"$top_srcdir/tests/fs/rules.txt" || fail "rules by TCP"
fi
