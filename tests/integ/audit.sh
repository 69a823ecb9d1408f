#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The audit log records changes with their actor and revisions, administrative
# requests, refusals and new client addresses. Tampering is detected.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq

# An empty audit log, left by a refused start, is valid.
mkdir -p "$work/node/data/audit"
: >"$work/node/data/audit/audit.log"
start_daemon "$work/node" --listen-public 127.0.0.1:0
if grep -q damaged "$work/node/log"; then
	fail "$(cat "$work/node/log")"
fi
api=http://$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/node/log")/db/api/v1
trail=$work/node/data/audit/audit.log

# has FILTER: succeed if an audit record matches the jq filter.
has() {
	jq -es "map(select($1)) | length > 0" "$trail" >/dev/null
}
expect() {
	wait_for has "$1"
}

tally set app/k 1
tally set app/k 2
expect '.event == "change" and .op == "set" and .path == "app/k" and .from == 0 and .to == 1 and .user_id == 0'
expect '.event == "change" and .path == "app/k" and .from == 1 and .to == 2'
tally txn '{"then":[{"op":"set","key":"x","value":"1"},{"op":"delete","key":"app/k"},{"op":"get","key":"x"}]}' \
	>"$work/out"
expect '.event == "change" and .op == "set" and .path == "x"'
expect '.event == "change" and .op == "delete" and .path == "app/k" and .to == 0'

# --- Records name the API key, the client address and the request ID.
key=$(tally key create robot)
expect '.event == "admin_action" and .route == "/db/api/v1/admin/api/create"'
curl -sS -H "Authorization: Bearer $key" -H 'X-Request-Id: run-1' -d '{"key":"y","value":"1"}' \
	"$api/set" >"$work/out"
expect '.event == "new_address" and .ip_address == "127.0.0.1"'
id=$(jq -rs 'map(select(.event == "new_address"))[0].key' "$trail")
expect ".event == \"change\" and .path == \"y\" and .key == \"$id\" and .request_id == \"run-1\""

# --- Administrative requests are recorded.
tally config log.level debug
expect '.event == "admin_action" and .route == "/db/api/v1/admin/config" and (.body | contains("debug"))'
if tally config instance_secret hidden >"$work/out" 2>&1; then
	fail "a secret was changed at run time"
fi
expect '.event == "admin_action" and .args == {name: "instance_secret", value: "(withheld)"}'
expect '.event == "admin_failure" and .args.name == "instance_secret" and .code == "TALLY_EINVAL"'
curl -sS --unix-socket "$TALLY_SOCKET" -o "$work/out" \
	-d '{"name":"instance_s\u0065cret","value":"hidden"}' "http://tally/db/api/v1/admin/config"
tally config log.level info
expect '.event == "admin_action" and (.body // "" | contains("info"))' # implies the previous record
if grep -q hidden "$trail"; then
	fail "the audit log contains a secret"
fi

# The encoding of an argument cannot hide it, and a key is recorded as its ID.
doomed=$(tally key create 'secret 100% "x"' --role readonly)
expect '.op == "key_create" and .args.key_name == "secret 100% \"x\"" and .args.role == "readonly"'
doomed_id=$(tally --json key show "$doomed" | jq -r '[.. | .id? // empty][0]')
tally key revoke "$doomed"
expect ".op == \"key_revoke\" and .args.key == \"$doomed_id\""
! grep -qF "$doomed" "$trail" || fail "the audit log contains an API key"
tally tenant create shop
tally -t shop limits rate=77
expect '.op == "limits_set" and .args.tenant == "shop" and (.args.limits | any(. == 77))'
expect '.event == "change" and .op == "tenant_create" and .tenant_id == "shop"'
# Nor can its length.
curl -sS --unix-socket "$TALLY_SOCKET" -o "$work/out" http://tally/db/api/v1/restore \
	-d "$(jq -nc '("\u0001" * 900) as $x | {from: $x, warning: $x, time: $x, path: $x[:400], saved: $x[:200]}')"
expect '.event == "admin_action" and .op == "restore" and .args.from_length == 900'

# --- A user that is named over TCP is only a claim, even with an admin key.
curl -fsS -H "Authorization: Bearer $(tally key create boss --role admin)" -H 'X-Tally-Caller: 0:0' \
	-d '{"key":"forged","value":"1"}' "$api/set" >"$work/out"
expect '.event == "change" and .path == "forged" and .claimed_uid == 0 and .user_id == null'
tally --json history forged | jq -es '[.. | .uid? // empty] | length == 1 and .[0] != 0' >/dev/null ||
	fail "the history believes the claim"

expect '.event == "setting" and .name == "log.level" and .from == "debug" and .to == "info"'
expect '.event == "setting" and .name == "data_dir" and .from == null'

# --- Downloads and restores are recorded, and reads on request.
tally backup new >/dev/null
tally backup download latest >"$work/backup"
expect '.event == "download" and .op == "backup_data" and .user_id == 0'
for range in 1-9 10-19; do
	curl -fsS --unix-socket "$TALLY_SOCKET" -r $range -o "$work/out" http://tally/db/api/v1/backups/latest/data
done
tally dump >"$work/out"
expect '.event == "download" and .op == "dump"'
tally delete x
tally restore --from latest --yes >"$work/out"
expect '.event == "restore" and .revision > 0'
tally restore --from "$work/backup" -D "$work/restored" >"$work/out"
jq -es 'any(.event == "restore" and .offline)' "$work/restored/audit/audit.log" >/dev/null
tally get x >"$work/out"
tally config audit.reads yes
tally get y >"$work/out"
tally txn '{"then":[{"op":"get","key":"x"}]}' >"$work/out"
expect '.event == "read" and .op == "txn" and .path == "x"'
[ "$(jq -r 'select(.event == "read").path' "$trail" | xargs)" = 'y x' ] || fail "wrong reads"
curl -fsS --unix-socket "$TALLY_SOCKET" -H 'X-Tally-Reader: 1234' -o "$work/out" \
	"http://tally/db/api/v1/fs/read?at=$(tally --json stat y | jq -r .ino)"
expect '.event == "read" and .op == "fs_read" and .path == "y" and .user_id == 1234 and .via_uid == 0'
expect_status 1 tally cas y guess new
expect '.event == "read" and .op == "cas" and .path == "y"'

# --- A lock is a change only if it creates its key.
tally lock made -- true
tally lock x -- true
tally set after-locks 1
expect '.path == "after-locks"'
[ "$(jq -r 'select(.event == "change" and .op == "lock").path' "$trail" | xargs)" = made ] ||
	fail "wrong changes by locks"

# --- Refusals by the state machine are recorded, too.
confined=$(tally key create confined --prefix app/)
curl -sS -H "Authorization: $confined" -d '{"key":"outside","value":"1"}' "$api/set" >"$work/out"
expect '.event == "refused" and .code == "TALLY_EPERM" and .path == "outside"'
curl -sS --unix-socket "$TALLY_SOCKET" -H 'X-Tally-Caller: 1000:1000' -d '{"key":"y","value":"2"}' \
	http://tally/db/api/v1/set >"$work/out"
expect '.event == "refused" and .code == "TALLY_EACCES" and .user_id == 1000 and .route == "/db/api/v1/set"'

# --- Refusals are recorded, at a limited rate.
curl -sS -H 'Authorization: Bearer none' "$api/ping" >"$work/out"
expect '.event == "refused" and .code == "TALLY_EAUTH" and .ip_address == "127.0.0.1"'
wait_for grep -q 'authentication failed operation=ping ip_address=127.0.0.1' "$work/node/log"
seq 500 | sed "s|.*|url = \"$api/ping\"|" |
	curl -sS -H 'Authorization: Bearer none' -K - >"$work/out"
expect_status 0 tally set last 1
expect '.path == "last"'
refused=$(jq -s 'map(select(.event == "refused")) | length' "$trail")
[ "$refused" -lt 200 ] || fail "$refused lines for 501 refusals"
all_counted() {
	jq -es 'map(select(.event == "refused") | (.more // 0) + (if .code then 1 else 0 end)) | add == 503' "$trail"
}
wait_for all_counted

# --- The chain survives a crash, and modifications are detected.
expect_status 0 tally audit verify -D "$work/node/data"
kill_daemon
start_daemon "$work/node"
tally set z 1
expect '.path == "z"'
expect '.event == "gap" and .reason == "crash"'
expect_status 0 tally audit verify -D "$work/node/data" --json
jq -e '.first == 1 and .gaps == 1 and (.chain | length == 64)' "$work/out" >/dev/null ||
	fail "verify: $(cat "$work/out")"
stop_daemon
# The chain continues after a power failure just after a rotation.
last=$(tail -n 1 "$trail" | jq .n)
cp -r "$work/node/data/audit" "$work/whole"
mv "$trail" "${trail%.log}.1.log"
: >"$trail"
start_daemon "$work/node"
expect ".n == $((last + 1))"
expect_status 0 tally audit verify -D "$work/node/data"
stop_daemon
rm -r "$work/node/data/audit"
mv "$work/whole" "$work/node/data/audit"
sed -i 's/"path":"y"/"path":"w"/' "$trail"
expect_status 1 tally audit verify -D "$work/node/data"
expect_err 'audit.log:[0-9]*: this line'
expect_status 2 tally audit verify

# --- Joins are recorded, and the store's anchor reveals a shortened trail.
make_secret
peer=127.0.0.1:$(free_ports 1)
start_daemon "$work/a" --listen-peer "$peer" --secret-file "$work/secret"
first=$daemon_pid
trail=$work/a/data/audit/audit.log
TALLY_ROLE=standby start_daemon "$work/b" --listen-peer 127.0.0.1:0 --secret-file "$work/secret" --join "$peer"
expect '.event == "member" and .action == "join"'
is_anchored() {
	tally audit verify -D "$work/$1/data" --json | jq -e '.anchored == .last'
}
wait_for is_anchored a
wait_for is_anchored b
stop_daemon
is_anchored b >/dev/null || fail "the last line is not anchored"
sed -i '$d' "$work/b/data/audit/audit.log"
expect_status 1 tally audit verify -D "$work/b/data"
expect_err 'missing'
daemon_pid=$first
kill_daemon
rm -r "$work/a/data/audit"
expect_status 1 tally audit verify -D "$work/a/data"
expect_err 'lines 1 to [0-9]* are missing'
start_daemon "$work/a" --listen-peer "$peer" --secret-file "$work/secret"
expect '.event == "gap" and .reason == "altered"'
expect_status 1 tally audit verify -D "$work/a/data"
expect_status 0 tally audit verify -D "$work/a/data" --from "$(jq 'select(.event == "gap").n' "$trail")"

# --- A client that rotates recent lines away is named.
TALLY_AUDIT_MAX_BYTES=1M TALLY_AUDIT_READS=yes start_daemon "$work/flooded"
trail=$work/flooded/data/audit/audit.log
flooder=$(tally key create flooder)
id=$(tally --json key list | jq -r '.keys[0].id')
long=$(printf '%0200d/%0200d' 0 0)
curl -sS --unix-socket "$TALLY_SOCKET" -H "Authorization: $flooder" \
	"http://tally/db/api/v1/get?key=$long/[1-1500]" >"$work/out"
has_overrun() {
	tally get "$long" || : # a rotation needs further lines
	tally --json status | grep "audit_overrun.*$1 wrote"
}
wait_for has_overrun "key $id"
# A user of root's mount is not mistaken for root.
mount_user_is_named() {
	curl -sS --unix-socket "$TALLY_SOCKET" -H 'X-Tally-Reader: 1234' \
		"http://tally/db/api/v1/get?key=$long/[1-500]"
	has_overrun 'user 1234'
}
wait_for mount_user_is_named
stop_daemon
grep -q "discarded recent lines.*key $id" "$work/flooded/log" || fail "the overrun was not logged"
expect_status 0 tally audit verify -D "$work/flooded/data"
expect_err 'were rotated out'

# --- Auditing can be disabled.
TALLY_AUDIT_MAX_BYTES=0 start_daemon "$work/none"
tally set a 1
[ ! -e "$work/none/data/audit" ] || fail "an audit log was written although it is disabled"
