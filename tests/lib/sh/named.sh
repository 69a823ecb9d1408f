# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# Named tests. A script defines functions test_NAME, and ends with
#	run_tests "$@"
# Each test runs in a new shell that reads the script again, exactly as when it
# is run alone. It therefore has its own $work, variables and clean-up, and
# `set -e` is in effect, which it would not be in a subshell whose status is
# tested. The script's top level should only define things.

case $0 in
/*) test_script=$0 ;;
*) test_script=$PWD/$0 ;;
esac

# run_tests [test_NAME]: run that test, or all of them in the script's order.
run_tests() {
	local names
	names=$(sed -n 's/^\(test_[A-Za-z0-9_]*\) *().*/\1/p' "$test_script")
	[ -n "$names" ] || fail "$test_script defines no tests"
	if [ $# -eq 0 ]; then
		run_each_test "$names"
	elif [ $# -eq 1 ] && echo "$names" | grep -qxF -- "$1"; then
		run_one_test "$1"
	else
		fail "there is no test '$*'; choose one of: $(echo "$names" | xargs)"
	fi
}

# Run the test in $work, after the script's function `setup` if it has one.
run_one_test() {
	test_name=$1
	set -e
	cd "${work:?}"
	[ "$(command -v setup)" != setup ] || setup
	"$test_name"
}

# Exit with status 1 if a test has failed, or else 77 if one was skipped.
run_each_test() {
	local name status began ended failed='' skipped=''
	for name in $1; do
		echo "--- $name"
		read -r began _ </proc/uptime
		status=0
		: >"$work/skipped"
		# shellcheck disable=SC3028 # the same kind of shell as this one
		skip_file=$work/skipped "${BASH:-sh}" "$test_script" "$name" || status=$?
		read -r ended _ </proc/uptime
		echo # the output may lack a final newline
		case $status:$(cat "$work/skipped") in
		0:*) echo "PASS: $name ($((${ended%.*} - ${began%.*})) s)" ;;
		'77:needs TEST_FULL=1') echo "OMITTED: $name" ;;
		77:*)
			echo "SKIP: $name"
			skipped="${skipped:+$skipped; }$name: $(cat "$work/skipped")"
			;;
		*)
			echo "FAIL: $name (exit status $status)"
			failed="$failed $name"
			;;
		esac
	done
	[ -z "$failed" ] || fail "these tests failed:$failed"
	[ -z "$skipped" ] || skip "$skipped"
}

# Omit a long test from the default run, which does not count as a skip.
require_full() {
	[ "${TEST_FULL-}" = 1 ] || skip 'needs TEST_FULL=1'
}
