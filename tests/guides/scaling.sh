#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Follow "Splitting tenants across clusters" in doc/SCALING.md: move one tenant to
# a new cluster and another one to a running cluster. The old and the running
# cluster have two nodes each, and the blocks run on the node that joined.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/guides/runbook"
use_socket # the guides choose their own connections
require jq

run_locally

on() {
	env -C "$work/$1" TALLY_SOCKET="$work/$1/sock" "${@:2}"
}

# pair NAME PORT PORT: start the nodes NAME0 and NAME.
pair() {
	start_daemon "$work/${1}0" --secret-file "$work/secret" --listen-peer "127.0.0.1:$2"
	start_daemon "$work/$1" --secret-file "$work/secret" --listen-peer "127.0.0.1:$3" --join "127.0.0.1:$2"
	wait_for reports "$1" '.healthy_voters == 2' status
}

checksum() { # NODE TENANT
	runbook "$1" compare tenant="$2" >&2
	cat "$work/out"
}

# serves NODE TENANT KEY-FILE: the API key can read the tenant's data, and write.
serves() {
	expect_status 0 on "$1" tally -k "$3" get app/name
	expect_out "$2"
	on "$1" tally -k "$3" blob get video | cmp - "$work/$2.blob"
	on "$1" tally -k "$3" set app/written "on $1"
	on "$1" tally -t "$2" limits | grep '^bytes .* 100000000$'
}

is_absent() { # NODE TENANT
	expect_status 1 on "$1" tally -t "$2" dump
	expect_err 'there is no tenant'
}

read -ra port <<<"$(free_ports 4)"
make_secret
pair old "${port[0]}" "${port[1]}"
pair running "${port[2]}" "${port[3]}"
on running tally tenant create resident
on running tally -t resident set app/name resident
for tenant in shop blog shop2; do
	head -c 5000000 /dev/urandom >"$work/$tenant.blob"
	on old tally tenant create $tenant
	(umask 077 && on old tally -t $tenant key create app >"$work/$tenant.key")
	on old tally -t $tenant limits bytes=100000000
	on old tally -t $tenant set app/name $tenant
	on old tally -t $tenant symlink app/link name
	on old tally -t $tenant blob put video "$work/$tenant.blob"
	on old tally -t $tenant publish orders "for $tenant"
done
(umask 077 && on old tally -t shop key create suspended >"$work/suspended.key")
on old tally key disable "$(cat "$work/suspended.key")"

# To a new cluster.
runbook old freeze tenant=shop
printed '^bytes .* 100000000$'
expect_status 1 on old tally -k "$work/shop.key" set app/late 1
serves old shop2 "$work/shop2.key"
mkdir "$work/new"
cp "$work/old/tally.backup" "$work/old/key-ids" "$work/new"
on new tally restore --from - --data-dir data <"$work/new/tally.backup"
start_daemon "$work/new"
runbook new enable
expected=$(checksum old shop)
[ "$(checksum new shop)" = "$expected" ] || fail "shop differs in the new cluster"
serves new shop "$work/shop.key"
on new tally -k "$work/shop.key" events orders | grep 'for shop'
expect_status 1 on new tally -k "$work/suspended.key" get app/name
expect_status 1 on new tally -k "$work/blog.key" get app/name
is_absent new blog
runbook old delete tenant=shop
is_absent old shop
expect_status 1 on old tally -k "$work/shop.key" set app/late 1

# To a running cluster. The first attempt misses a write on the socket.
move_blog() {
	runbook old freeze tenant=blog
	cp "$work/old/tally.backup" "$work/running"
	runbook running merge tenant=blog
}
move_blog
on old tally -t blog set app/late 1
expected=$(checksum old blog)
[ "$(checksum running blog)" != "$expected" ] || fail "the comparison missed a late write"
runbook old enable
on old tally -k "$work/blog.key" get app/late
check_output=no move_blog # the guide shows a first attempt
runbook running credentials tenant=blog limits='bytes=100000000 rate=500'
[ "$(checksum running blog)" = "$expected" ] || fail "blog differs in the running cluster"
runbook old delete tenant=blog
is_absent old blog
serves running0 blog "$work/running/app.key"
expect_status 1 on running tally -k "$work/blog.key" get app/name
expect_status 0 on running tally -t resident get app/name
expect_out resident
is_absent running shop2
serves old0 shop2 "$work/shop2.key"
