#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tally log-info, recover and doctor on one node. See also recover_cluster.sh.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

dir=$work/a/data

# has TEXT FILE
has() {
	grep -q -- "$1" "$2" || {
		cat "$2" >&2
		fail "no '$1' in $2"
	}
}

TALLY_COMMIT_DELAY_US=1000000
export TALLY_COMMIT_DELAY_US
start_daemon "$work/a"
unset TALLY_COMMIT_DELAY_US
i=0
while [ $i -lt 50 ]; do
	tally set "k/$i" "$i"
	i=$((i + 1))
done

# A directory in use is left alone.
for cmd in log-info "recover --yes"; do
	status=0
	# shellcheck disable=SC2086 # words
	tally $cmd -D "$dir" >"$work/out" 2>"$work/err" || status=$?
	[ "$status" -eq 1 ] || fail "$cmd in the daemon's directory: $status"
	has 'in use by tallyd' "$work/err"
done
doctor_passes -D "$dir" -s "$TALLY_SOCKET" >"$work/out" ||
	fail "doctor: $(cat "$work/out")"
has '^OK   the daemon is ready' "$work/out"
has '^OK   tallyd is using' "$work/out"

# Hold a lock, as a mount would.
tally lock held -- sleep 1000 &
holder=$!
daemon_pids="$daemon_pids $holder"
is_held() {
	! tally lock held -n -- true
}
wait_for is_held
tally dump >/dev/null # so that the store has all of them
kill -KILL "$holder"
python3 - "$TALLY_SOCKET" <<'END'
import http.client, json, socket, sys
c = http.client.HTTPConnection("tally")
c.sock = socket.socket(socket.AF_UNIX)
c.sock.connect(sys.argv[1])


def post(route, **body):
    c.request("POST", "/db/api/v1/" + route, json.dumps(body))
    r = c.getresponse()
    answer = json.loads(r.read())
    assert r.status == 200, answer
    return answer


# These stay in the log only, and one compares a revision.
post("cas", key="cas", new_value="2", revision=post("set", key="cas", value="1")["revision"])
END
wait "$holder" 2>/dev/null || :
forget "$holder"
kill -KILL "$daemon_pid"
wait "$daemon_pid" 2>/dev/null || :

# Offline.
tally log-info -D "$dir" --json >"$work/info"
has '"log":"\(sound\|torn\)"' "$work/info"
has '"members":\[{"id":"[0-9]*","role":"voter"' "$work/info"
tally log-info -D "$dir" | grep -Eq '^cluster_id +[0-9a-f]{32}$' ||
	fail "log-info as text"
doctor_passes -D "$dir" >"$work/out" || fail "doctor: $(cat "$work/out")"
has '^OK   the store is intact: 5' "$work/out"
has '^OK   the log ' "$work/out"

# A healthy single node needs no recovery.
if tally recover -D "$dir" --yes >"$work/out" 2>"$work/err"; then
	fail "a node that is alone was recovered"
fi
has 'already the only member' "$work/err"

# After an interrupted recovery, tallyd does not start until it is repeated.
echo 000102030405060708090a0b0c0d0e0f >"$dir/RECOVERING"
if timeout 60 tallyd -D "$dir" -s "$work/a/sock" >"$work/out" 2>&1; then
	fail "tallyd started in the middle of a recover"
fi
has 'tally recover' "$work/out"
if doctor_passes -D "$dir" >"$work/out"; then
	fail "doctor saw no recover that was cut off"
fi
has '^FAIL a recover did not finish' "$work/out"
tally recover -D "$dir" >"$work/out"
has 'nothing was changed' "$work/out"
[ -e "$dir/RECOVERING" ] || fail "it was done without --yes"
tally recover -D "$dir" --yes >"$work/out"
has 'new cluster 000102030405060708090a0b0c0d0e0f' "$work/out"
[ ! -e "$dir/RECOVERING" ] || fail "RECOVERING is still there"
has '"to_cluster":"000102030405060708090a0b0c0d0e0f"' "$dir/RECOVERED"
start_daemon "$work/a"
[ "$(tally get k/49)" = 49 ] || fail "k/49 is lost"
[ "$(tally get cas)" = 2 ] || fail "what was compared with a revision is lost"
tally set after recover
# Revisions that clients may have seen are not reused.
[ "$(tally --json status | sed 's/.*"revision":\([0-9]*\),.*/\1/')" -gt \
	1000000 ] || fail "revisions go on as if nothing had been lost"
tally cluster --json | grep -q 000102030405060708090a0b0c0d0e0f ||
	fail "another cluster id: $(tally cluster --json)"
kill "$daemon_pid"
wait "$daemon_pid" || fail "the daemon ended with $?"

# Foreign and invalid reports are refused.
tally recover -D "$dir" --report >"$work/report"
has '"tally_report":1' "$work/report"
sed 's/"cluster_id":"00/"cluster_id":"ff/' "$work/report" >"$work/other"
for bad in "$work/other" "$dir/node.json"; do
	if tally recover -D "$dir" "$bad" >"$work/out" 2>"$work/err"; then
		fail "$bad was taken for a report"
	fi
done

# Root does not follow links that the owner of the directory has planted.
check_links() {
	theirs=$work/theirs
	mkdir -m 700 "$work/private"
	echo private >"$work/private/file"
	cp -a "$dir" "$theirs"
	echo 101112131415161718191a1b1c1d1e1f >"$theirs/RECOVERING"
	chown -R nobody "$theirs"
	for name in RECOVERED LOCK state/lock.mdb raft/tmp-recover raft; do
		[ ! -e "$theirs/$name" ] || mv "$theirs/$name" "$work/aside"
		ln -s "$work/private/file" "$theirs/$name"
		for cmd in "recover --yes --force" doctor log-info "audit verify"; do
			# shellcheck disable=SC2086 # words
			if tally $cmd -D "$theirs" >"$work/out" 2>&1; then
				fail "$cmd accepted a link as $name"
			fi
			has "theirs/$name is a symbolic link" "$work/out"
		done
		rm "$theirs/$name"
		[ ! -e "$work/aside" ] || mv "$work/aside" "$theirs/$name"
	done
	# Whether or not the owner can reach the directory.
	for mode in 700 711; do
		chmod "$mode" "$work"
		echo "${mode}112131415161718191a1b1c1d1e1f" >"$theirs/RECOVERING"
		ln -s "$work/private/file" "$theirs/RECOVERED.tmp"
		tally recover -D "$theirs" --yes >"$work/out"
		has "to_cluster\":\"$mode" "$theirs/RECOVERED"
		[ -z "$(find "$theirs" -user root)" ] || fail "root's files remain"
	done
	[ "$(cat "$work/private/file")" = private ] || fail "a link was followed"
}
[ "$(id -u)" -ne 0 ] || check_links

# A byte of the log has changed.
for f in "$dir"/raft/0*; do
	[ -e "$f" ] && segment=$f
done
printf 'X' | dd of="${segment:?no closed segment}" bs=1 seek=40 conv=notrunc \
	2>/dev/null
if tally log-info -D "$dir" >"$work/out"; then
	fail "log-info saw no damage"
fi
has '^log_file  *'"$(basename "$segment")" "$work/out"
if doctor_passes -D "$dir" >"$work/out"; then
	fail "doctor saw no damage"
fi
has '^FAIL the log is corrupt' "$work/out"
has "tally recover -D $dir" "$work/out"
# The store is intact, so nothing is lost. See also test_salvage.py.
tally recover -D "$dir" --yes >"$work/out"
start_daemon "$work/a"
[ "$(tally get after)" = recover ] || fail "the salvaged store lacks a key"
