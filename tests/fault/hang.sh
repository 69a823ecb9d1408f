#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# On a frozen file system, writes time out with an unknown outcome and reads
# still succeed. Pending writes complete after the thaw.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"

make_disk 400M
start_daemon "$work/a"
tally set before 1
expect_status 0 tally dump # forces a store commit

fsfreeze -f "$disk"
for i in 1 2 3 4 5 6 7 8; do
	curl -sS --max-time 120 --unix-socket "$TALLY_SOCKET" \
		-o "$work/out.$i" -w '%{http_code}' \
		-d "{\"key\":\"hang/$i\",\"value\":\"1\"}" \
		http://tally/db/api/v1/set >"$work/status.$i" 2>&1 &
	curl_pids="${curl_pids-} $!"
done
for consistency in local linearizable; do
	curl -sS --max-time 120 --unix-socket "$TALLY_SOCKET" \
		"http://tally/db/api/v1/get?key=before&consistency=$consistency" \
		>"$work/read" || fail "no $consistency read while the disk hangs"
	grep -q '"data":"1"' "$work/read" || fail "$(cat "$work/read")"
done
for pid in $curl_pids; do
	wait "$pid" || :
done
fsfreeze -u "$disk"

for i in 1 2 3 4 5 6 7 8; do
	[ "$(cat "$work/status.$i")" = 504 ] ||
		fail "unexpected response: $(cat "$work/status.$i" "$work/out.$i")"
	grep -q TALLY_EUNKNOWN "$work/out.$i" || fail "$(cat "$work/out.$i")"
done
tally set after 1
for i in 1 2 3 4 5 6 7 8; do
	expect_status 0 tally get "hang/$i"
done
stop_daemon
