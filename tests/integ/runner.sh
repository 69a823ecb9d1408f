#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tests/run reports failures, skips, timeouts and sanitizer findings.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
run=$top_srcdir/tests/run
unset CI TEST_LOGS TEST_WRAPPER
cd "$work"
mkdir -p tests/integ
echo "top_srcdir=$work" >tests/integ/env.sh

expect_line() {
	grep -q "$1" out || fail "no line matches $1: $(cat out)"
}

echo 'exit 0' >pass.sh
echo 'exit 255' >fail.sh
echo 'echo needs a tape drive; exit 77' >skip.sh
echo 'sleep 600' >hang.sh
expect_status 0 "$run" pass.sh skip.sh
expect_line '^SKIP: skip.sh .*needs a tape drive'
expect_status 1 env CI=true "$run" skip.sh
expect_line '^FAIL: skip.sh .*needs a tape drive'
expect_status 1 env TEST_JOBS=1 "$run" fail.sh pass.sh
expect_line '^FAIL: fail.sh .*status 255'
expect_line '^PASS: pass.sh ([0-9]* s)$'
expect_status 1 env TEST_TIMEOUT=1 "$run" hang.sh
expect_line '^FAIL: hang.sh .*time limit'

# A finding counts even if the test ignores the process's output and status.
echo 'int main(int n, char **v) { return n + 2147483647; }' >overflow.c
gcc -fsanitize=undefined -o overflow overflow.c
echo './overflow 2>/dev/null & wait' >hidden.sh
expect_status 1 "$run" hidden.sh
expect_line '^FAIL: hidden.sh .*signed integer overflow'
