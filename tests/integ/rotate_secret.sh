#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# `tally rotate-secret` while the cluster serves, with a member down, across
# crashes, with read-only secrets, and in an emergency.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq openssl

# Node 0 has a writable file, nodes 1 and 3 a read-only one, and node 2 has the
# secret in its environment. The secret spans two lines.
(umask 077 && openssl rand -base64 64 >"$work/original")
install -m 600 "$work/original" "$work/secret0"
install -m 400 "$work/original" "$work/secret1"
install -m 400 "$work/original" "$work/secret3"
printf 'raft: {election_timeout_ms: 500, heartbeat_ms: 50}\n' >"$work/tally.yaml"
read -ra port <<<"$(free_ports 4)"
declare -a pids

# launch N: start a node without waiting for it.
launch() {
	local options=(-c "$work/tally.yaml" -D "$work/n$1" -s "$work/sock$1" --listen-peer "127.0.0.1:${port[$1]}")
	[ "$1" = 0 ] || options+=(--join "127.0.0.1:${port[0]}")
	if [ "$1" = 2 ]; then
		TALLY_NAME=n2 TALLY_INSTANCE_SECRET=$(cat "$work/original") tallyd "${options[@]}" 2>>"$work/log2" &
	else
		TALLY_NAME=n$1 tallyd "${options[@]}" --secret-file "$work/secret$1" 2>>"$work/log$1" &
	fi
	pids[$1]=$!
	daemon_pids="$daemon_pids $!"
}
crash() {
	for n; do
		daemon_pid=${pids[n]}
		kill_daemon
	done
}
at() {
	tally -s "$work/sock$1" "${@:2}"
}
has_voters() {
	[ "$(at 0 --json cluster | jq '[.members[] | select(.role == "voter" and .status == "alive")] | length')" = "$1" ]
}
serve() {
	for n; do wait_for at "$n" --timeout 2 set "via$n" 1; done
}
have_secret_of() {
	for n in "${@:2}"; do cmp -s "$work/n$1/secret" "$work/n$n/secret" || return; done
}
has_alarm() {
	at 0 --json status | grep -q secret_rotation
}
# accepts N FILE: try a TLS handshake with the keys that doc/dev/FORMAT.md derives.
accepts() {
	local psk identity
	read -r psk identity < <(python3 -c '
import hashlib, sys
key = hashlib.blake2b(open(sys.argv[1], "rb").read().strip(), digest_size=32).digest()
print(*(hashlib.blake2b(key=key, salt=bytes([n]), person=b"tallytls", digest_size=size).hexdigest()
        for n, size in ((1, 32), (2, 16))))' "$2")
	openssl s_client -connect "127.0.0.1:${port[$1]}" -groups X25519 -psk "$psk" -psk_identity "$identity" \
		</dev/null 2>&1 | grep -q '^Reused, TLSv1.3'
}
refuses() {
	! accepts "$@"
}
remember() {
	cat "$work/n0/secret" >>"$work/secrets"
	cp "$work/n0/secret" "$work/$1"
}

launch 0
serve 0
launch 1
launch 2
wait_for has_voters 3
at 0 key create robot >"$work/key"
accepts 1 "$work/original" || fail "the secret is not accepted"

# --- Clients see no error, and API keys stay valid.
(until [ -e "$work/stop" ]; do
	curl -fsS --unix-socket "$work/sock1" -d '{"key":"k","value":"1"}' http://tally/db/api/v1/set || exit
done >/dev/null) &
writer=$!
daemon_pids="$daemon_pids $writer"
expect_status 0 at 2 --json rotate-secret
jq -e '.complete and .missing == []' "$work/out" >/dev/null || fail "$(cat "$work/out")"
touch "$work/stop"
wait "$writer" || fail "a write failed during the rotation"
forget "$writer"
remember first
have_secret_of 0 1 2 || fail "the members have different secrets"
cmp "$work/first" "$work/secret0" || fail "the writable file was not updated"
cmp "$work/original" "$work/secret1" || fail "the read-only file was changed"
for n in 0 1 2; do
	refuses "$n" "$work/original" || fail "node $n accepts the old secret"
	accepts "$n" "$work/first" || fail "node $n refuses the new secret"
	wait_for grep -q 'cluster secret rotated' "$work/log$n"
done
TALLY_KEY=$work/key expect_status 0 at 1 get k
expect_status 1 at 0 rotate-secret --secret - <"$work/original"
expect_err 'replaced before'
! at 0 rotate-secret --secret short 2>"$work/err" || fail "a short secret was accepted"
expect_err 'only 5 characters'

# --- A member misses two rotations, and all others crash before it returns.
crash 2
serve 0
(umask 077 && openssl rand -base64 64 >"$work/chosen")
expect_status 0 at 1 rotate-secret --secret - <"$work/chosen"
grep -qx 'missing: n2' "$work/out" || fail "$(cat "$work/out")"
cmp "$work/chosen" "$work/n0/secret"
remember second
expect_status 0 curl -fsS --unix-socket "$work/sock0" -X POST http://tally/db/api/v1/admin/rotate-secret
jq -e '(.complete | not) and .missing == ["n2"]' "$work/out" >/dev/null || fail "$(cat "$work/out")"
remember third
wait_for has_alarm
crash 0 1
for n in 0 1 2; do launch "$n"; done
serve 0 1 2
wait_for have_secret_of 0 1 2
for n in 0 1 2; do wait_for refuses "$n" "$work/first"; done
refuses 0 "$work/second" || fail "an intermediate secret is accepted"
wait_for eval '! has_alarm'

# --- An emergency locks out a removed member that still runs, and one that is
# down.
install -m 400 "$work/third" "$work/secret3"
launch 3
wait_for has_voters 4
expect_status 0 at 0 member remove n3
crash 2
serve 0 1
expect_status 0 at 1 --json rotate-secret --emergency
jq -e '.complete and .missing == ["n2"]' "$work/out" >/dev/null || fail "$(cat "$work/out")"
remember fourth
for n in 0 1; do
	refuses "$n" "$work/third" || fail "node $n accepts the old secret"
	! TALLY_KEY=$work/key at "$n" get k 2>"$work/err" || fail "node $n accepts an old API key"
	expect_err 'revoked'
done
wait_for grep -q 'same secret' "$work/log3"
! have_secret_of 0 3 || fail "the removed member received the secret"
: >"$work/log2"
launch 2
wait_for grep -q 'same secret' "$work/log2"
! have_secret_of 0 2 || fail "the old secret sufficed to obtain the new one"
crash 2
cp "$work/fourth" "$work/original"
launch 2
serve 0 1 2

# --- The secrets are in no other file.
expect_status 0 at 0 backup new
expect_status 0 at 0 support-bundle "$work/bundle.tar.gz"
expect_status 0 tally restore --from "$work/n0/backups" -D "$work/restored"
gzip -dc "$work/bundle.tar.gz" >"$work/bundle.tar"
! grep -rlFf "$work/secrets" "$work"/{n?,log?,restored,bundle.tar} --exclude secret --exclude keyring ||
	fail "a secret has leaked"

# --- A node without peers has only API keys.
start_daemon "$work/single"
tally key create robot >"$work/key"
expect_status 1 tally rotate-secret
expect_err 'no peers'
expect_status 0 tally rotate-secret --emergency
! TALLY_KEY=$work/key tally ls 2>"$work/err" || fail "the API key is still valid"
expect_err 'revoked'
