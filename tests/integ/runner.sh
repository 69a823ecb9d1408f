#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tests/run reports failures, skips, timeouts, sanitizer findings and malformed
# requests, and the named tests of a script (tests/lib/sh/named.sh) are
# independent.
# shellcheck disable=SC2016 # the generated scripts expand their variables
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # the test runner
run=$top_srcdir/tests/run

# Make $work a build directory and a source tree.
setup() {
	unset TEST_STRICT TEST_FULL TEST_LOGS TEST_WRAPPER
	mkdir -p tests/integ tests/lib
	ln -s "$top_srcdir/tests/lib/sh" tests/lib/sh
	echo "export top_srcdir=$work" >tests/integ/env.sh
}

# named_script LINE...: write named.sh, whose tests find this directory in $OUTER.
named_script() {
	export OUTER="$work"
	printf '%s\n' '. "$top_srcdir/tests/lib/sh/common.sh"' "$@" 'run_tests "$@"' >named.sh
}

test_a_skip_fails_only_a_strict_run() {
	echo 'exit 0' >pass.sh
	echo 'echo needs a tape drive; exit 77' >skip.sh
	expect_status 0 "$run" pass.sh skip.sh
	expect_match '] SKIP: skip.sh .*needs a tape drive'
	expect_status 1 env TEST_STRICT=1 "$run" skip.sh
	expect_match '] FAIL: skip.sh .*needs a tape drive'
}

test_a_failure_does_not_stop_the_run() {
	echo 'exit 0' >pass.sh
	echo 'exit 255' >fail.sh
	expect_status 1 env TEST_JOBS=1 "$run" fail.sh pass.sh
	expect_match '^\[1/2] FAIL: fail.sh .*status 255'
	expect_match '^\[2/2] PASS: pass.sh \([0-9]* s\)$'
}

test_a_missing_result_fails_the_run() {
	echo 'kill -KILL $(ps -o ppid= $PPID)' >lost.sh # the parent of timeout(1)
	expect_status 1 env TMPDIR="$work" "$run" lost.sh
}

test_a_test_that_hangs_is_ended() {
	echo 'sleep 600' >hang.sh
	expect_status 1 env TEST_TIMEOUT=1 "$run" hang.sh
	expect_match '] FAIL: hang.sh .*time limit'
}

# Another process may by now have the ID of a test that has finished.
test_an_interruption_signals_only_running_tests() {
	echo 'exit 0' >pass.sh
	echo 'kill $(ps -o ppid= $(ps -o ppid= $PPID)); sleep 600' >interrupt.sh
	printf '%s\n' '#!/bin/sh' 'echo $# >signalled; kill "$@"' >"$work/kill"
	chmod +x "$work/kill"
	expect_status 1 env TEST_JOBS=1 PATH="$work:$PATH" "$run" pass.sh interrupt.sh pass.sh
	expect_equal "$(cat signalled)" 1
}

# The processes of a long run use every ID several times.
test_tests_keep_starting_when_process_ids_are_reused() {
	require_root
	echo 'mkfifo ended; read -r _ <ended' >first.sh
	echo 'sleep 0.05; echo $((RANDOM % 8)) >/proc/sys/kernel/ns_last_pid' >wrap.sh
	echo 'echo >ended' >last.sh
	# shellcheck disable=SC2046 # a list of names
	expect_status 0 env TEST_JOBS=2 TEST_TIMEOUT=120 unshare --pid --fork --mount-proc \
		"$run" first.sh $(yes wrap.sh | head -n 30) last.sh
}

# A finding counts even if the test ignores the process's output and status.
test_a_sanitizer_finding_fails_the_test() {
	echo 'int main(int n, char **v) { return n + 2147483647; }' >overflow.c
	gcc -fsanitize=undefined -o overflow overflow.c
	echo './overflow 2>/dev/null & wait' >hidden.sh
	expect_status 1 "$run" hidden.sh
	expect_match '] FAIL: hidden.sh .*signed integer overflow'
}

test_a_malformed_request_fails_the_test_unless_it_is_expected() {
	require python3
	start_daemon "$work/a"
	PROXY_REPLACE='key= kye=' python3 "$top_srcdir/tests/lib/proxy.py" "$work/proxy" "$TALLY_SOCKET" &
	track $!
	wait_for test -S proxy
	echo "tally -s $work/proxy get a 2>/dev/null || true" >hidden.sh
	expect_status 1 "$run" hidden.sh
	expect_match '] FAIL: hidden.sh .*malformed request: GET /db/api/v1/get: unknown argument "kye"'
	sed 's/^/env -u TEST_TALLY_MALFORMED /' hidden.sh >expected.sh
	expect_status 0 "$run" expected.sh
}

# Nothing here has an S3 location, so a broken guard sends no request either.
test_a_program_that_could_use_instance_metadata_fails_the_test() {
	variable=AWS_EC2_METADATA_DISABLED
	echo "env -u $variable tally --version || true" >unset.sh
	expect_status 1 "$run" unset.sh
	expect_match "] FAIL: unset.sh .*started without $variable=true"
	sed 's|^|AWS_EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:1 |' unset.sh >mock.sh
	expect_status 0 "$run" mock.sh

	start_daemon "$work/a"
	prints true env -i PATH="$PATH" "${top_builddir:?}/tests/bin/tally" -s "$TALLY_SOCKET" \
		lock job -- printenv $variable
}

test_a_test_has_only_its_own_loopback() {
	require_root
	require ip
	echo 'readlink /proc/self/ns/net >namespace; ip -o link show up >links' >network.sh
	expect_status 0 "$run" network.sh
	[ "$(cat namespace)" != "$(readlink /proc/self/ns/net)" ] || fail "the network is shared"
	expect_equal "$(cut -d ' ' -f 2 links)" lo:
}

test_a_named_test_ends_at_a_failed_command_and_the_next_one_runs() {
	named_script 'helper() { false; touch "$OUTER/continued"; }' \
		'test_a() { helper; }' 'test_b() { true; }' 'test_c() { fail wrong; }'
	for shell in sh bash; do
		expect_status 1 $shell named.sh
		expect_equal "$(grep -oE '^(PASS|FAIL): test_.' out | xargs)" \
			'FAIL: test_a PASS: test_b FAIL: test_c'
		[ ! -e continued ] || fail "set -e is not in effect in $shell"
	done
	expect_status 1 "$run" named.sh
	expect_match '] FAIL: named.sh .*failed: test_a test_c; .*test_a: named.sh:2: false$'
}

test_named_tests_share_nothing() {
	named_script 'setup() { echo prepared >>file; }' \
		'test_a() { export left=1; sleep 600 & track $!; echo "$! $work" >"$OUTER/first"; }' \
		'test_b() { expect_equal "${left-}$(cat "$work/file")" prepared; }'
	for shell in sh bash; do
		expect_status 0 $shell named.sh
		read -r pid directory <first
		wait_for has_exited "$pid"
		[ ! -e "$directory" ] || fail "$directory remains"
	done
}

test_a_named_test_runs_alone() {
	named_script 'test_a() { fail wrong; }' 'test_b() { touch "$OUTER/ran"; }'
	expect_status 0 "$run" named.sh::test_b
	expect_match '] PASS: named.sh::test_b '
	[ -e ran ] || fail "the test did not run"
	expect_status 1 "$run" named.sh::test_typo
	expect_match "no test 'test_typo'; choose one of: test_a test_b"
	echo 'exit 0' >plain.sh
	expect_status 1 "$run" plain.sh::test_a
	expect_match 'no named tests'
}

test_a_skipped_named_test_is_reported_but_a_long_one_is_not() {
	named_script 'test_a() { require tape-drive; }' 'test_b() { touch "$OUTER/ran"; }'
	expect_status 0 "$run" named.sh
	expect_match '] SKIP: named.sh .*test_a: tape-drive is not installed'
	[ -e ran ] || fail "the skip has ended the script"
	named_script 'test_long() { require_full; false; }'
	expect_status 0 env TEST_STRICT=1 "$run" named.sh
	expect_status 1 env TEST_FULL=1 "$run" named.sh
}

run_tests "$@"
