#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Mounts with an API key: its role, tenant and prefix count there, too.
set -eu
# shellcheck source=tests/fs/lib.sh
. "${top_srcdir:?}/tests/fs/lib.sh"
require jq

start_daemon "$work/node" --listen-public 127.0.0.1:0
address=$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/node/log")
start_mount all
all=$mnt/keys
mkdir -p "$all/app/conf" "$all/apple" "$all/other" "$all/deep/er/down"
for f in app/f apple/f other/f deep/er/down/f deep/f dot; do echo "$f" >"$all/$f"; done
key() { # name argument...
	(umask 077 && tally key create "${@:2}" "$1" >"$work/$1.key")
}
key app --prefix app/
key ap --prefix ap
key deep --prefix deep/er/down/
key looks --role readonly
key works
key root --role admin
tally -t shop key create shop >"$work/shop.key"

# with_key NAME: mounted as $mnt
with_key() {
	start_mount "$1" -o "keyfile=$work/$1.key"
}

# --- a prefix: there is the way to it, and what is below
with_key app
app=$mnt/keys
[ "$(cd "$app" && find . | sort | tr '\n' ' ')" = '. ./app ./app/conf ./app/f ' ] ||
	fail "$(find "$app")"
[ "$(cat "$app/app/f")" = app/f ] || fail "it does not read"
echo new >"$app/app/n"
mv "$app/app/n" "$app/app/conf/n"
[ "$(cat "$all/app/conf/n")" = new ] || fail "it does not write"
wait_for grep -q 'caching' "$mnt.fs/log"
[ "$(cat "$app/app/f")" = app/f ]
echo changed >"$all/app/f"
sees() { [ "$(cat "$app/app/f")" = changed ]; }
wait_for sees
chmod 711 "$all/app"
is_711() { [ "$(stat -c %a "$app/app")" = 711 ]; }
wait_for is_711
for f in other/f apple/f dot new; do
	! cat "$app/$f" 2>"$work/err" || fail "it reads $f"
	! (echo x >"$app/$f") 2>"$work/err" || fail "it writes $f"
	grep -q 'Operation not permitted' "$work/err" || fail "$(cat "$work/err")"
done
with_key ap
[ "$(cd "$mnt/keys" && echo *)" = 'app apple' ] || fail "$(cd "$mnt/keys" && echo *)"
with_key deep
[ "$(cd "$mnt/keys" && find . -type f)" = ./deep/er/down/f ] || fail "$(find "$mnt/keys")"

# --- the directory that a prefix names can be made by who has it
key new --prefix new/
with_key new
mkdir "$mnt/keys/new" "$mnt/blobs/new"
echo x >"$mnt/keys/new/f"
! mkdir "$mnt/keys/newer" 2>/dev/null || fail "another directory was made"
# and a watch of what it may not know ends
timeout 30 cat "$mnt/watch/other" >"$work/out" || fail "cat watch/other: $?"
grep -q 'may use other names only' "$work/out" || fail "$(cat "$work/out")"

# --- a role
with_key looks
[ "$(cat "$mnt/keys/other/f")" = other/f ] || fail "readonly does not read"
! (echo x >"$mnt/keys/other/f") 2>/dev/null || fail "readonly writes"

# --- locks are those of all others, also where the file has been moved
exec 5<>"$app/app/f"
flock -n 5 || fail "no lock with a prefix"
expect_status 1 flock -n "$all/app/f" true
python3 "$top_srcdir/tests/fs/locks.py" apart "$all/app/f" "$app/app/f" ||
	fail "no fcntl lock with a prefix"
flock -u 5
mv "$all/app/f" "$all/app/conf/f"
flock -n 5 || fail "no lock of a file that others have moved"
expect_status 1 flock -n "$all/app/conf/f" true
flock -u 5
exec 5>&-

mkdir "$app/../cache/app"
echo x >"$app/../cache/app/f"
flock -n "$app/../cache/app/f" true || fail "no lock in the cache"

# --- and nobody locks what is another tenant's, or out of its reach
post() { # key route [BODY]
	curl -sS -H "Authorization: $(cat "$work/$1.key")" -d "${3-}" \
		--unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/$2"
}
ino=$(stat -c %i "$all/dot")
for k in shop app; do
	session=$(post $k lock/open '{"ttl":5}' | jq -r .session)
	post $k "fs/lock?session=$session&ino=$ino" | grep -q TALLY_EPERM ||
		fail "$k locks by number"
done
flock -n "$all/dot" true || fail "somebody has locked it"
# nor ends what another key has
exec 5<>"$app/app/conf/f"
flock 5
session=$(curl -sS --unix-socket "$TALLY_SOCKET" \
	'http://tally/db/api/v1/lock?key=app/conf/f' | jq -r '.locks[0].session')
for route in lock/release lock/renew; do
	post works $route "{\"session\":\"$session\"}" >"$work/answer"
	grep -q TALLY_EPERM "$work/answer" ||
		fail "$route of another key's session $session: $(cat "$work/answer")"
done
exec 5>&-

# --- who mounts with a key that is none is told
echo none >"$work/none.key"
mkdir "$work/none"
tallyfs -o "keyfile=$work/none.key" "$TALLY_SOCKET" "$work/none" 2>"$work/err"
mounts="$mounts $work/none"
grep -q 'Invalid or missing token' "$work/err" || fail "$(cat "$work/err")"
expect_status 1 tallyfs -o log=/none/x "$TALLY_SOCKET" "$work/m2"

# --- by TCP: an administrator's key can do what root can on the socket, any
# other is a user that owns nothing
by_tcp() { # name
	socket=$TALLY_SOCKET
	TALLY_SOCKET=http://$address
	start_mount "$1" -o "allow_other,keyfile=$work/$1.key"
	TALLY_SOCKET=$socket
}
by_tcp works
echo x >"$mnt/keys/mine"
[ "$(stat -c %u "$all/mine")" = 65534 ] || fail "$(stat "$all/mine")"
! chown 7 "$mnt/keys/mine" 2>/dev/null || fail "any key changes owners"
# what is copied is there, though nobody may keep its owner
cp -a "$0" "$mnt/keys/copy" 2>"$work/err" || :
cmp "$0" "$mnt/keys/copy" || fail "$(cat "$work/err")"
tar -C "${0%/*}" -c "${0##*/}" | tar -C "$mnt/keys" -x 2>"$work/err" || :
cmp "$0" "$mnt/keys/${0##*/}" || fail "$(cat "$work/err")"
if [ "$(id -u)" -eq 0 ]; then
	by_tcp root
	python3 "$top_srcdir/tests/fs/rules.py" "$mnt/keys" \
		"$top_srcdir/tests/fs/rules.txt" || fail "rules by TCP"
fi
