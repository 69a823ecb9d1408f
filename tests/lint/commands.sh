#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check that tally(1) has an entry for exactly the commands that the program
# offers, and that each entry shows exactly the command's own options. Each
# command's help must have an example, which unit/src/cli/test_cli parses.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# Both lists have a line "COMMAND:" and lines "COMMAND: --OPTION".
options() {
	echo "$1:"
	grep -oE -e '--[a-z][a-z-]*' | grep -vxF -f "$dir/shared" | sed "s/^/$1: /"
}
{
	tally help all | sed -n '/^Options:/,/^$/p' | grep -oE -e '--[a-z-]+'
	echo --id
} >"$dir/shared"

tally help all | sed -n 's/^  \([a-z][a-z-]*\( [a-z][a-z-]*\)\?\)\( .*\|$\)/\1/p' |
	while read -r command; do
		# shellcheck disable=SC2086 # a command may be two words
		tally help $command | grep -oE '^  (-., )?--[a-z-]+' | options "$command"
		# shellcheck disable=SC2086
		tally help $command | grep -q '^Example' || echo "$command: its help has no example"
	done | sort -u >"$dir/program"

sed -n 's/\\-/-/g; s/^\.CMD "\([^"]*\)" /\1:/p' "${top_srcdir:?}/doc/man/tally.1" |
	while IFS=: read -r command syntax; do
		printf '%s\n' "$syntax" | options "$command"
	done | sort -u >"$dir/manual"

echo "$(grep -c ':$' "$dir/program") commands read"
grep -qx 'cas: --revision' "$dir/program"
diff "$dir/program" "$dir/manual" || {
	echo "doc/man/tally.1 (>) differs from tally help (<)"
	exit 1
}
