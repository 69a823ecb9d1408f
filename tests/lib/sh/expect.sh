# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Assertions, which end the test with a message; part of common.sh. Patterns are
# extended regular expressions.

# expect_status N COMMAND...: require exit status N. The output is saved in
# $work/out and $work/err.
expect_status() {
	local expected_status="$1" actual_status=0
	shift
	"$@" >"${work:?}/out" 2>"$work/err" || actual_status=$?
	[ "$actual_status" -eq "$expected_status" ] ||
		fail "$* exited with $actual_status, not $expected_status: $(cat "$work/err")"
}

# expect_out TEXT: check the output of the last expect_status.
expect_out() {
	[ "$(cat "$work/out")" = "$1" ] ||
		fail "printed '$(cat "$work/out")', not '$1'"
}

# expect_err PATTERN: check its standard error.
expect_err() {
	grep -qE -- "$1" "$work/err" || fail "stderr was '$(cat "$work/err")', not $1"
}

# prints TEXT COMMAND...: the command succeeds with exactly this output.
prints() {
	local expected_text="$1"
	shift
	expect_status 0 "$@"
	expect_out "$expected_text"
}

# The --timeout for a command that the daemon refuses until the client gives up.
# The test waits that long, but the first refusal must arrive within it.
# shellcheck disable=SC2034 # read by the tests
refusal_timeout=6

# refused N PATTERN COMMAND...: the command exits with status N and this error.
refused() {
	local expected_status="$1" expected_error="$2"
	shift 2
	expect_status "$expected_status" "$@"
	expect_err "$expected_error"
}

# Run the command that the last expect_status printed to undo its change.
undo() {
	expect_match '^to undo this: '
	expect_status 0 sh -c "$(sed -n 's/^to undo this: //p' "$work/out")"
}

# expect_equal ACTUAL EXPECTED
expect_equal() {
	[ "$1" = "$2" ] || fail "got '$1', expected '$2'"
}

# expect_match PATTERN [FILE]: a line matches; FILE is $work/out by default.
expect_match() {
	grep -qE -- "$1" "${2:-$work/out}" || fail "no line matches $1: $(cat "${2:-$work/out}")"
}

# expect_json FILTER [FILE]: a jq condition is true; FILE is $work/out by default.
expect_json() {
	satisfies "$1" "$(cat "${2:-$work/out}")" || fail "not $1: $(cat "${2:-$work/out}")"
}

# satisfies FILTER JSON: evaluate a jq condition, which is false without input.
satisfies() {
	[ -n "$2" ] && printf '%s\n' "$2" | jq -e "$1" >/dev/null
}

# doctor_passes OPTION...: succeed unless a check fails. Warnings are accepted,
# since they depend on the host's free space and limits.
doctor_passes() {
	tally doctor "$@" || [ $? -eq 1 ]
}
