#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The cache namespace supports the operations of keys. Its entries expire, are
# evicted at the size limit, and are excluded from backups.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

TALLY_CACHE_MAX_BYTES=1M
TALLY_CACHE_DEFAULT_TTL=1000
export TALLY_CACHE_MAX_BYTES TALLY_CACHE_DEFAULT_TTL
start_daemon "$work/node"

is_below() {
	[ "$(metric tally_cache_bytes)" -le "$1" ]
}

# --- The same operations act on a separate namespace.
tally set k key
tally cache set k cached
[ "$(tally cache get k) $(tally get k)" = 'cached key' ] || fail "get"
expect_status 1 tally cache setnx k x
expect_status 1 tally cache cas k other x
tally cache cas k cached swapped
[ "$(tally cache bump n +5)" = 5 ] || fail "bump"
[ "$(tally cache ls | tr '\n' ' ')" = '/cache/k /cache/n ' ] || fail "ls: $(tally cache ls)"
[ "$(http 'cache/iterate/prefix?prefix=k' |
	jq -c .data)" = '["k"]' ] || fail "iterate"
tally cache delete k
expect_status 1 tally cache get k
[ "$(tally get k)" = key ] || fail "a key was deleted with the cached value"
[ "$(metric tally_cache_hits_total) $(metric tally_cache_misses_total)" = '1 1' ] || fail "wrong hit or miss count"

# --- Every cached value has a TTL.
http 'fs/stat?path=n&space=cache' >"$work/n"
[ "$(jq '.expires_at_ms / 1000 - now | . > 900 and . <= 1000' "$work/n")" = \
	true ] || fail "ttl: $(cat "$work/n")"
tally cache set --ttl 1 brief 1
wait_for not tally cache get brief

# --- Eviction removes the cached values that expire first, and no keys.
head -c 50000 /dev/zero | tr '\0' x >"$work/value"
tally cache set --ttl 900 first - <"$work/value"
for i in $(seq 1 30); do
	tally set "big/$i" - <"$work/value"
	tally cache set "c$i" - <"$work/value"
done
has_evicted() {
	[ "$(metric tally_cache_evictions_total)" -gt 5 ]
}
wait_for has_evicted
wait_for is_below 1048576
expect_status 1 tally cache get first
tally cache get c30 | cmp - "$work/value" || fail "the newest value was evicted"
[ "$(tally ls big | wc -l)" -eq 30 ] || fail "keys were evicted"

# --- Backups exclude the cache.
tally backup new b >/dev/null
http backups/latest/data >"$work/backup.tar"
stop_daemon
mkdir "$work/again"
tally restore --from "$work/backup.tar" --data-dir "$work/again/data"
start_daemon "$work/again"
[ -z "$(tally cache ls)" ] || fail "restored: $(tally cache ls)"
[ "$(tally get k)" = key ] || fail "keys were not restored"
tally cache set k 1
stop_daemon
doctor_passes -D "$work/again/data" || fail "doctor reports a problem"
