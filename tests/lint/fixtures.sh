#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Shell tests use the fixtures of tests/lib/sh instead of redefining them, and a
# function test_NAME is always a named test that runs.
set -eu
cd "${top_srcdir:?}/tests"
# shellcheck disable=SC2046 # the names have no spaces
awk '
	function reject(why) { print "FAIL: tests/" FILENAME ": " why; failed = 1 }
	function end_script() {
		if (has_tests && last != "run_tests \"$@\"") {
			print "FAIL: tests/" script ": has named tests, but does not end with run_tests \"$@\""
			failed = 1
		}
	}
	FNR == 1 { end_script(); script = FILENAME; has_tests = 0 }
	{ last = $0 }
	/^\t*[a-z_0-9]+\(\) / {
		name = $1
		sub(/\(.*/, "", name)
		if (FILENAME ~ /^lib/)
			library[name] = FILENAME
		else if (name in library)
			reject("redefines " name "() of tests/" library[name])
		else if (defined[FILENAME, name]++)
			reject("defines " name "() twice")
		if (name ~ /^test_/)
			has_tests = 1
	}
	END { end_script(); exit failed }
' lib/sh/*.sh $(find integ fault cluster fs -name '*.sh' ! -name env.sh)
