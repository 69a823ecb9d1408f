#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# What one interface changes, the others show: the file commands of tally, and
# API keys, limits, settings and locks in the mount.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require jq flock getfattr setfattr

start_daemon "$work/node"
start_mount m -o cache=none
k=$mnt/keys

is() { # EXPECTED COMMAND...
	local got
	got=$("${@:2}") || fail "${*:2}: status $?"
	[ "$got" = "$1" ] || fail "${*:2}: '$got', not '$1'"
}
api() {
	curl -sS --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/$1" "${@:2}"
}
ttl_is_near() { # SECONDS ARGUMENT...
	local left
	left=$(tally ttl "${@:2}")
	((left <= $1 && left > $1 - 300)) || fail "ttl ${*:2}: $left, not $1"
}

# --- Files
tally mkdir d
tally append d/log one
printf ' two' | tally append d/log -
is 'one two' cat "$k/d/log"
tally truncate d/log 3
tally mv d/log d/moved
is moved ls "$k/d"
is one cat "$k/d/moved"
tally set other 2
expect_status 1 tally mv --noreplace other d/moved
tally mv --exchange other d/moved
is 2one cat "$k/d/moved" "$k/other"
tally symlink link d/moved
is d/moved readlink "$k/link"
is d/moved tally readlink link
expect_status 1 tally readlink other
tally mknod pipe fifo
[ -p "$k/pipe" ] || fail "mknod"
tally chmod 5650 other
[[ $(tally ls -l | grep other) == -rwSr-x--T* ]] || fail "special bits: $(tally ls -l)"
tally chmod 640 other
tally chown "$(id -u):$(id -g)" other
is "640 $(id -u)" stat -c '%a %u' "$k/other"
expect_status 2 tally chmod u+x other
expect_status 2 tally chown no-such-user other
tally stat other | grep -Eq '^size +3$' || fail "stat: $(tally stat other)"
tally xattr set other user.a b
is b getfattr --only-values -n user.a "$k/other"
is b tally xattr get other user.a
is user.a tally xattr get other
tally xattr delete other user.a
is '' tally xattr get other
expect_status 1 tally rmdir d
tally delete d/moved
tally rmdir d
[ ! -e "$k/d" ] || fail "rmdir"
echo big | tally blob put a
tally mv --space blobs a b
is big cat "$mnt/blobs/b"
expect_status 1 tally mv --space nowhere b c

# --- Every interface accepts durations with units.
is never tally ttl other
tally ttl other 30d
ttl_is_near 2592000 other
is one cat "$k/other"
tally ttl other never
is never tally ttl other
expect_status 2 tally ttl other 0
expect_status 1 tally ttl absent
setfattr -n user.tally.ttl -v 2d "$k/other"
ttl_is_near 172800 other
api set -d '{"key":"t","value":"1","ttl":"12h"}' >"$work/out"
ttl_is_near 43200 t
api set -d '{"key":"t","value":"1","ttl":"12x"}' | grep -q TALLY_EINVAL || fail "12x"
api set -d '{"key":"t","value":"1","ttl":"213503982334602d"}' | grep -q TALLY_EINVAL || fail "overflow"

# --- A bump changes the expiry time exactly if it has a TTL.
is 2 tally bump --ttl 1h t
ttl_is_near 3600 t
echo 't 1' >"$mnt/ctl/bump"
ttl_is_near 3600 t
echo '{"then":[{"op":"bump","key":"t","value":1,"ttl":"2h"}]}' >"$mnt/ctl/txn"
ttl_is_near 7200 t

# --- A comparison that fails only by a trailing newline says so.
long=$(printf '%05000d' 0)
for value in short "$long"; do
	echo "$value" >"$k/line"
	expect_status 1 tally cas line "$value" new
	expect_err 'trailing newline, which the stored value has'
	expect_status 1 tally cad line "$value"
	expect_err 'trailing newline'
	expect_status 1 tally txn "{\"compare\":[{\"key\":\"line\",\"value\":\"$value\"}]}"
	expect_err 'trailing newline'
	! echo "line $value new" >"$mnt/ctl/cas" 2>/dev/null || fail "ctl/cas succeeded"
	grep -q 'trailing newline' "$mnt/ctl/last_error" || fail "$(cat "$mnt/ctl/last_error")"
	expect_status 1 tally cas line "${value}x" new
	expect_err 'has changed'
	tally set line "$value"
	expect_status 1 tally cas line "$value"$'\n' new
	expect_err 'which the expected value has'
done
echo 'w 1' >"$mnt/ctl/setnx"
echo 'w 1 2' >"$mnt/ctl/cas"
is 2 tally get w
echo 'w 2' >"$mnt/ctl/cad"
expect_status 1 tally get w

# --- Topics
seq 2500 >"$mnt/events/many"
echo '{"n":12345678901234567890}' >"$mnt/events/events"
is "$(seq 2500)" tally events many
is "$(seq 1200)" tally events --limit 1200 many
is '{"n":12345678901234567890}' tally events events
is 2 tally events many --limit 1 --from "$(tally --json events --limit 1 many | jq .sequence)"
is $'1 events\n2500 many' eval "tally topics | awk 'NR > 1 {print \$1, \$4}'"
tally topic delete many
is events ls "$mnt/events"

# --- Locks
is '' tally locks
touch "$k/job" "$mnt/blobs/job"
exec 8<"$k/job" 9<"$mnt/blobs/job"
flock 8
flock -s 9
tally lock job -- true 8<&- 9<&- &
waiter=$!
wait_for eval 'tally locks | grep ^waiting'
is $'held exclusive keys/job\nheld shared blobs/job\nwaiting exclusive keys/job' \
	eval "tally locks | awk 'NR > 1 {print \$1, \$2, \$NF}' | sort"
wait_for jq -e '.locks | length == 3' "$mnt/locks.json"
is '' tally locks other
create_tenants shop
is '' tally -t shop locks
is '[2,true]' eval "api 'locks?limit=2' | jq -c '[(.locks | length), .more]'"
is '[1,false]' eval "api 'locks?offset=2' | jq -c '[(.locks | length), .more]'"
for pair in jo:3 x:0; do
	tally key create --prefix "${pair%:*}" limited >"$work/key"
	is "${pair#*:}" eval "tally -k '$work/key' --json locks | jq '.locks | length'"
done
exec 8<&- 9<&-
wait "$waiter"

# --- API keys. The secret is returned once, and only to its requester.
! echo lost >"$mnt/ctl/key/create" 2>/dev/null || fail "the secret would be lost"
! tally key list | grep -q lost || fail "an API key was created"
exec 3<>"$mnt/ctl/key/create"
echo 'ci --role readonly --ttl 30d' >&3
cat <&3 >"$work/created"
exec 3>&-
jq -r .key "$work/created" >"$work/key"
id=$(jq -r .id "$work/created")
! grep -qFf "$work/key" "$mnt/ctl/key/create" || fail "the secret is retained"
is one tally -k "$work/key" get other
is readonly cat "$mnt/auth/keys/$id/role"
wait_for grep . "$mnt/auth/keys/$id/last_used"
echo "$id" >"$mnt/ctl/key/disable"
is disabled cat "$mnt/auth/keys/$id/state"
expect_status 1 tally -k "$work/key" get other
echo "$id" >"$mnt/ctl/key/enable"
is one tally -k "$work/key" get other
echo "$id" >"$mnt/ctl/key/revoke"
expect_status 1 tally -k "$work/key" get other

# --- Limits, tenants and settings
echo '{"tenant":"shop","limits":{"entries":1}}' >"$mnt/ctl/limits"
tally -t shop set a 1
expect_status 1 tally -t shop set b 1
echo shop >"$mnt/ctl/tenant/clear"
is '' tally -t shop ls
echo mounted >"$mnt/ctl/tenant/create"
is 'default mounted shop' jq -r '[.tenants[].name] | join(" ")' "$mnt/auth/tenants.json"
echo '{"tenant":"mounted","yes":true}' >"$mnt/ctl/tenant/delete"
expect_status 1 tally -t mounted ls
echo 'rate_limiters.events 77' >"$mnt/ctl/config"
tally rate-limit cache 55
tally config >"$work/config"
grep -q 'events.*"limit":77' "$work/config" || fail "ctl/config: $(cat "$work/config")"
grep -q 'cache.*"limit":55' "$work/config" || fail "rate-limit: $(cat "$work/config")"
tally log-level debug
tally config | grep -Eiq '^log.level +debug' || fail "log-level"

# --- Metrics and backups
tally metrics | grep -q '^tally_http_requests_total' || fail "metrics"
tally metrics json | jq -e 'length > 10' >"$work/out"
tally metrics rates | grep -q '^values.60s' || fail "rates: $(tally metrics rates)"
is "$(head -n 1 "$mnt/metrics/history/5m.csv")" eval 'tally metrics history 5m | sed -n 1p'
tally metrics ops values | grep -Eqx '[0-9]+' || fail "ops"
expect_status 2 tally metrics rates 5m
backup=$(tally backup new)
tally backup download latest "$work/backup"
cmp "$work/backup" "$mnt/backups/$backup/data"
is 600 stat -c %a "$work/backup"
echo "$backup" >"$mnt/ctl/drill"
grep -q '"state":"done"' "$mnt/ctl/drill" || fail "drill: $(cat "$mnt/ctl/drill")"
is disabled jq -r .state "$mnt/cluster/archive.json"
