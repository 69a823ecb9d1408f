#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Whatever ends an API key ends its running requests on every node, and a node
# that cannot confirm its keys serves less and less. See revocation.py.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require python3 curl jq
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"

cat >"$work/conf" <<END
archive: {dir: $work/archive}
backup: {dir: $work/backups}
timeouts: {key_grace: 1h, body: 10m}
END
port=$(free_ports 1)
run_phase() {
	python3 -B "$top_srcdir/tests/integ/revocation.py" "$work" "$port" "$1" || fail "see above"
}
launch 2 -c "$work/conf" --listen-private "127.0.0.1:$port"
wait_for readyz_is 2 200
run_phase alone
wipe 2
rm -r "$work/archive" "$work/backups"

member() {
	launch "$@" -c "$work/conf" --bootstrap-expect 3 --join "$(peer 1),$(peer 2),$(peer 3)"
}
start_node_2() {
	member 2 --listen-private "127.0.0.1:$port"
}
member 1
start_node_2
member 3
wait_for_three_voters
run_phase cluster

# --- A node that was down during an emergency rotation accepts no key.
on 2 key create --role admin admin >"$work/key"
wait_for on 2 -k "$work/key" get k
crash 2
cp -p "$work/secret" "$work/old-secret"
rotates() {
	on 1 --timeout 60 --json rotate-secret --emergency | jq -e .complete
}
wait_for rotates
mv -f "$work/old-secret" "$work/secret"
start_node_2
ask() {
	curl -s -m 60 -o "$work/out" -w '%{http_code}' -H "Authorization: $(cat "$work/key")" \
		"http://127.0.0.1:$port$1"
}
is_refused() {
	[ "$(ask "$1")" = 503 ] && grep -q 'with a majority since it started' "$work/out"
}
wait_for is_refused /status
for target in 'get?key=k&consistency=local' backups/latest/data backups; do
	is_refused "/db/api/v1/$target" || fail "$target: $(cat "$work/out")"
done
[ "$(ask /healthz)" = 200 ] || fail "/healthz: $(cat "$work/out")"
# Root still reads its data, and sees why.
[ "$(on 2 --local get k)" = v ] || fail "root cannot read"
explains() {
	is_refused /status && on 2 --json status | jq -e 'any(.alarm_details[]; .kind == "keys_refused")'
}
wait_for explains
