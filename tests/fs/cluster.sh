#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Inspect and operate a cluster through cluster/, ctl/member and ctl/leader.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
export TALLY_RAFT_ELECTION_TIMEOUT_MS=3000 # no elections on a busy machine

id() {
	sed -n 's/.*"node_id":"\([0-9]*\)".*/\1/p' "$work/n$1/data/node.json"
}

# is FILE TEXT: the file has this content.
is() {
	[ "$(cat "$mnt/$1")" = "$2" ]
}

links_to() {
	[ "$(readlink "$mnt/$1")" = "$2" ]
}

# refused LINE FILE PATTERN: the write fails, and ctl/last_error says why
refused() {
	bash -c 'echo "$1" >"$2"' - "$1" "$mnt/$2" 2>/dev/null &&
		fail "'$1' was not refused"
	grep -q -- "$3" "$mnt/ctl/last_error" ||
		fail "last_error says '$(cat "$mnt/ctl/last_error")', not $3"
}

start_cluster
start_mount mnt # at node 3

# Local reads at a follower see what was written through that follower, while a
# mount of it is in use.
wait_for is_caching mnt
python3 - "$TALLY_SOCKET" "$mnt" <<'END' || fail "own writes"
import os
import sys
from sock import RAW, Connection
a, b = Connection(sys.argv[1]), Connection(sys.argv[1])
for i in range(300):
    assert not os.path.exists(sys.argv[2] + "/keys/none")
    a.ask("POST", "set?key=own", str(i).encode(), Content_Type=RAW)
    got = b.ask("GET", "get?key=own&consistency=local", Accept=RAW)[1]
    if got != str(i).encode():
        sys.exit(f"{got}, not {i}")
END

# So does the first read of a mount that has not been in use.
python3 - "$TALLY_SOCKET" "$mnt" <<'END' || fail "own writes after a pause"
import json
import pathlib
import sys
from sock import RAW, Connection
a, mount = Connection(sys.argv[1]), sys.argv[2]
burst = json.dumps({"then": [{"op": "set", "key": f"burst/{i}", "value": "v"} for i in range(100)]})
while "caching paused" not in pathlib.Path(mount + ".fs/log").read_text():
    a.ask("POST", "txn", burst.encode())
a.ask("POST", "set?key=own", b"last", Content_Type=RAW)
assert pathlib.Path(mount, "keys/own").read_text() == "last"
END

# --- status files
wait_for links_to cluster/self "members/$(id 3)"
wait_for links_to cluster/leader "members/$(id 1)"
for n in 1 2 3; do
	m=cluster/members/$(id $n)
	wait_for is "$m/role" voter
	wait_for is "$m/address" "127.0.0.1:${peer_port[n]}"
	wait_for is "$m/version" "$(tallyd --version | cut -d ' ' -f 2)"
	for f in match_index lag_entries lag_ms last_contact_ms; do
		grep -qE '^[0-9]+$' "$mnt/$m/$f" || fail "$m/$f: $(cat "$mnt/$m/$f")"
	done
done
[ "$(find "$mnt/cluster/members" -mindepth 1 -maxdepth 1 | wc -l)" -eq 3 ] ||
	fail "members: $(ls "$mnt/cluster/members")"
is cluster/leader/state leader || fail "$(cat "$mnt/cluster/leader/state")"
is cluster/self/state follower || fail "$(cat "$mnt/cluster/self/state")"
wait_for is cluster/ready ok
wait_for is cluster/alarms ''
is cluster/health ok || fail "$(cat "$mnt/cluster/health")"
grep -q "\"leader\":\"$(id 1)\"" "$mnt/cluster/status.json" ||
	fail "$(cat "$mnt/cluster/status.json")"

# --- writes pass between the mount and other nodes
echo here >"$mnt/keys/a"
expect_status 0 tally -s "$work/n1/sock" get a
expect_out here
expect_status 0 tally -s "$work/n2/sock" set b there
wait_for is keys/b there

# --- leadership
grep -qF 'transfer [ID]' "$mnt/ctl/leader" || fail "no usage"
echo "transfer $(id 2)" >"$mnt/ctl/leader"
wait_for links_to cluster/leader "members/$(id 2)"
exec 3<>"$mnt/ctl/leader"
echo "{\"transfer\":\"$(id 1)\"}" >&3
grep -q '"status":"ok"' <&3 || fail "no response"
exec 3>&-
wait_for links_to cluster/leader "members/$(id 1)"
refused 'transfer 12345' ctl/leader 'no member'
refused 'give 1' ctl/leader "must begin with 'transfer'"

# --- the secret
echo 1 >"$mnt/ctl/rotate-secret"
cmp "$work/n1/data/secret" "$work/n2/data/secret"
chosen='chosen-secret-of-more-than-32-characters'
echo "--emergency --secret $chosen" >"$mnt/ctl/rotate-secret"
expect_value "$work/n2/data/secret" "$chosen"
! grep -rq "$chosen" "$mnt/ctl" "$work"/n?/{log,data/audit} || fail "the secret has leaked"

# --- membership
grep -q 'promote|demote|remove ID' "$mnt/ctl/member" || fail "no usage"
echo 'add 77 127.0.0.1:1' >"$mnt/ctl/member"
wait_for is cluster/members/77/role spare
echo 'remove 77 force' >"$mnt/ctl/member"
wait_for test ! -e "$mnt/cluster/members/77"
refused 'remove 77' ctl/member 'no member 77'
refused "promote $(id 2)" ctl/member 'already a voter'
refused 'promote' ctl/member 'ID is missing'
refused "promote 5 'x" ctl/member 'unterminated quote'
refused 'eat 5' ctl/member "invalid VERB 'eat'"
echo "demote $(id 2)" >"$mnt/ctl/member"
wait_for is "cluster/members/$(id 2)/role" standby
echo "{\"verb\":\"promote\",\"id\":\"$(id 2)\"}" >"$mnt/ctl/member"
wait_for is "cluster/members/$(id 2)/role" voter

stop_mount
