#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# `tally rotate-secret` while the cluster serves, with a member down, across
# crashes, with read-only secrets, and in an emergency.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # membership and replication
require curl jq openssl

export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50

# Node 1 has a writable file, nodes 2 and 4 a read-only one, and node 3 has the
# secret in its environment. The secret spans two lines.
launch_with_own_secret() {
	local options=(--name "n$1" --listen-peer "$(peer "$1")")
	[ "$1" = 1 ] || options+=(--join "$(peer 1)")
	if [ "$1" = 3 ]; then
		TALLY_INSTANCE_SECRET=$(cat "$work/original") spawn_daemon "$work/n3" "${options[@]}"
	else
		spawn_daemon "$work/n$1" "${options[@]}" --secret-file "$work/secret$1"
	fi
}

serve() {
	for n; do wait_for on "$n" set "via$n" 1; done
}

have_secret_of() {
	for n in "${@:2}"; do cmp -s "$work/n$1/data/secret" "$work/n$n/data/secret" || return; done
}

# accepts N FILE: try a TLS handshake with the keys that doc/dev/FORMAT.md derives.
accepts() {
	local psk identity
	read -r psk identity < <(python3 -c '
import hashlib, sys
key = hashlib.blake2b(open(sys.argv[1], "rb").read().strip(), digest_size=32).digest()
print(*(hashlib.blake2b(key=key, salt=bytes([n]), person=b"tallytls", digest_size=size).hexdigest()
        for n, size in ((1, 32), (2, 16))))' "$2")
	openssl s_client -connect "$(peer "$1")" -groups X25519 -psk "$psk" -psk_identity "$identity" \
		</dev/null 2>&1 | grep -q '^Reused, TLSv1.3'
}

remember() {
	cat "$work/n1/data/secret" >>"$work/secrets"
	cp "$work/n1/data/secret" "$work/$1"
}

form_cluster() {
	(umask 077 && openssl rand -base64 64 >"$work/original")
	install -m 600 "$work/original" "$work/secret1"
	install -m 400 "$work/original" "$work/secret2"
	launch_with_own_secret 1
	serve 1
	launch_with_own_secret 2
	launch_with_own_secret 3
	wait_for has_voters 1 3
	on 1 key create robot >"$work/key"
	accepts 2 "$work/original" || fail "the secret is not accepted"
}

# The secrets are in no other file.
expect_no_leak() {
	expect_status 0 on 1 backup new
	expect_status 0 on 1 support-bundle "$work/bundle.tar.gz"
	expect_status 0 tally restore --from "$work/n1/data/backups" -D "$work/restored"
	gzip -dc "$work/bundle.tar.gz" >"$work/bundle.tar"
	! grep -rlFf "$work/secrets" "$work"/{n?,restored,bundle.tar} --exclude secret --exclude keyring ||
		fail "a secret has leaked"
}

test_clients_see_no_error_and_keys_stay_valid() {
	keep_leader
	form_cluster
	(until [ -e "$work/stop" ]; do
		at 2 http set -d '{"key":"k","value":"1"}' || exit
	done >/dev/null) &
	writer=$!
	track "$writer"
	expect_status 0 on 3 --json rotate-secret
	expect_json '.complete and .missing == []'
	touch "$work/stop"
	reap "$writer" || fail "a write failed during the rotation"
	remember first
	have_secret_of 1 2 3 || fail "the members have different secrets"
	cmp "$work/first" "$work/secret1" || fail "the writable file was not updated"
	cmp "$work/original" "$work/secret2" || fail "the read-only file was changed"
	for n in 1 2 3; do
		not accepts "$n" "$work/original" || fail "node $n accepts the old secret"
		accepts "$n" "$work/first" || fail "node $n refuses the new secret"
		wait_for grep -q 'cluster secret rotated' "$work/n$n/log"
	done
	TALLY_KEY=$work/key expect_status 0 on 2 get k
	refused 1 'replaced before' on 1 rotate-secret --secret - <"$work/original"
	! on 1 rotate-secret --secret short 2>"$work/err" || fail "a short secret was accepted"
	expect_err 'only 5 characters'
	expect_no_leak
}

# A member misses two rotations, and all others crash before it returns.
test_a_member_misses_two_rotations() {
	form_cluster
	crash 3
	serve 1
	(umask 077 && openssl rand -base64 64 >"$work/chosen")
	expect_status 0 on 2 rotate-secret --secret - <"$work/chosen"
	grep -qx 'missing: n3' "$work/out" || fail "$(cat "$work/out")"
	cmp "$work/chosen" "$work/n1/data/secret"
	remember second
	expect_status 0 at 1 http admin/rotate-secret -X POST
	expect_json '(.complete | not) and .missing == ["n3"]'
	remember third
	wait_for at 1 has_alarm secret_rotation
	crash 1 2
	for n in 1 2 3; do launch_with_own_secret "$n"; done
	serve 1 2 3
	wait_for have_secret_of 1 2 3
	for n in 1 2 3; do wait_for not accepts "$n" "$work/original"; done
	not accepts 1 "$work/second" || fail "an intermediate secret is accepted"
	wait_for at 1 lacks_alarm secret_rotation
	expect_no_leak
}

# An emergency locks out a removed member that still runs, and one that is
# down.
test_an_emergency_locks_out_other_nodes() {
	form_cluster
	expect_status 0 on 1 rotate-secret
	remember third
	install -m 400 "$work/third" "$work/secret4"
	launch_with_own_secret 4
	wait_for has_voters 1 4
	expect_status 0 on 1 member remove n4
	crash 3
	serve 1 2
	expect_status 0 on 2 --json rotate-secret --emergency
	expect_json '.complete and .missing == ["n3"]'
	remember fourth
	for n in 1 2; do
		not accepts "$n" "$work/third" || fail "node $n accepts the old secret"
		! TALLY_KEY=$work/key on "$n" get k 2>"$work/err" || fail "node $n accepts an old API key"
		expect_err 'revoked'
	done
	wait_for grep -q 'same secret' "$work/n4/log"
	! have_secret_of 1 4 || fail "the removed member received the secret"
	: >"$work/n3/log"
	launch_with_own_secret 3
	wait_for grep -q 'same secret' "$work/n3/log"
	! have_secret_of 1 3 || fail "the old secret sufficed to obtain the new one"
	crash 3
	cp "$work/fourth" "$work/original"
	launch_with_own_secret 3
	serve 1 2 3
	expect_no_leak
}

test_a_node_without_peers_revokes_its_keys() {
	start_daemon "$work/single"
	tally key create robot >"$work/key"
	refused 1 'no peers' tally rotate-secret
	expect_status 0 tally rotate-secret --emergency
	! TALLY_KEY=$work/key tally ls 2>"$work/err" || fail "the API key is still valid"
	expect_err 'revoked'
}

run_tests "$@"
