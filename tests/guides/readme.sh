#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run every "$ " command of the README, without pauses, in one /bin/sh of an
# ordinary user. Each must succeed and print the lines shown after it, in which
# "..." matches any text. Only port numbers are replaced.
set -eu
# shellcheck source=tests/guides/newcomer
. "${top_srcdir:?}/tests/guides/newcomer"

cat >script <<'END'
finish() {
	fusermount3 -uzq mnt
	jobs -p >"$TMPDIR/jobs"
	xargs -r kill <"$TMPDIR/jobs" 2>/dev/null
	wait
}
trap finish EXIT
trap 'exit 1' TERM
set -x
END
# shellcheck disable=SC2046 # a list of ports
python3 - "$top_srcdir/README" $(free_ports 10) >>script <<'END'
import re, shlex, sys

text = re.sub(r"(?<=127\.0\.0\.1:)808(\d)",
              lambda match: sys.argv[2 + int(match[1])], open(sys.argv[1]).read())
examples = re.findall(r"^  \$ ((?:.*\\\n)*.*)\n((?:  (?!\$ ).*\n)*)", text, re.M)
assert len(examples) == len(re.findall(r"^\s*\$ ", text, re.M)) > 0
for command, output in examples:
    print('{ %s\n} >"$TMPDIR/out" || exit 1' % command)
    for line in output.splitlines():
        pattern = ".*".join(map(re.escape, line[2:].split("...")))
        print('grep -xP %s "$TMPDIR/out" || { cat "$TMPDIR/out"; exit 1; }'
              % shlex.quote(pattern))
END
as_user timeout 200 sh script || fail "a README command failed; see the trace in the log"
