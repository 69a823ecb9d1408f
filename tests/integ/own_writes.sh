#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A local read with min_revision sees that revision, even while other reads use
# an older snapshot. A read also sees acknowledged writes to its path before
# they are committed to LMDB.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
start_daemon "$work/a"
python3 -B "$top_srcdir/tests/integ/own_writes.py" "$TALLY_SOCKET" 16 150
stop_daemon
printf 'commit_delay_us: 1000000\n' >"$work/conf"
start_daemon "$work/b" -c "$work/conf"
python3 -B "$top_srcdir/tests/integ/paths.py" "$TALLY_SOCKET" 3000 \
	"${TEST_SEED:-$$}"
stop_daemon

# Reads of a path must not force an LMDB commit, even if it has just changed.
metric() {
	curl -sf --unix-socket "$TALLY_SOCKET" http://tally/metrics |
		sed -n "s/^$1 //p"
}
printf 'commit_delay_us: 0\n' >"$work/conf"
start_daemon "$work/c" -c "$work/conf"
began=$(date +%s%3N)
PYTHONPATH=$top_srcdir/tests/integ python3 -B - "$TALLY_SOCKET" <<'END'
import sys
from sock import Connection
c = Connection(sys.argv[1])
for i in range(300):
    assert c.ask("GET", f"fs/stat?path=d/{i}&consistency=local")[0] == 404
    assert c.ask("POST", f"fs/write?path=d/{i}", b"x")[0] == 200
    assert c.ask("GET", f"fs/stat?path=d/{i}")[0] == 200
    assert c.ask("GET", f"get?key=d/{i}")[1].startswith(b'{"data":"x"')
c.ask("POST", "fs/rename?from=d&to=e")
assert c.ask("GET", f"fs/stat?path=d/{i}")[0] == 404
END
commits=$(metric tally_fsm_commit_ops_count)
# The daemon commits for a read that has waited for 20 ms (BORROW_MS).
[ "$commits" -lt $((30 + ($(date +%s%3N) - began) / 20)) ] ||
	fail "$commits commits for 300 files"
stop_daemon
