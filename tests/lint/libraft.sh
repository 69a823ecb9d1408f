#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check that the functions and tests in the table of doc/dev/LIBRAFT.md exist.
set -eu
cd "${top_srcdir:?}"

# shellcheck disable=SC2016 # the backquotes are Markdown
rows=$(sed -n 's/^|.*| `\(.*\)`: `\(.*\)` | `\(.*\)`: `\(.*\)` |$/\1 \2 \3 \4/p' doc/dev/LIBRAFT.md)
[ -n "$rows" ]
status=0
while read -r file function program test; do
	grep -q "^[a-z].*[ *]$function(" "daemon/consensus/$file" ||
		{ echo "FAIL: $file does not define $function" && status=1; }
	grep -qF "START_TEST($test)" "tests/unit/daemon/consensus/$program.c" ||
		{ echo "FAIL: $program has no test $test" && status=1; }
done <<END
$rows
END
exit $status
