#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run shellcheck on the shell scripts. The tests' own take three minutes, so
# except for their libraries and new files they need TEST_FULL=1, as in
# `contrib/check lint`.
#
# It would analyse a library again for each script that sources it. It therefore
# runs in a directory where each library is replaced by a summary.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require shellcheck git

# summarize FILE: print a script that sources the same files, defines the same
# functions, and assigns and reads the same variables.
summarize() {
	grep -v '^[[:space:]]*#' "$1" >"$work/code"
	grep '^\. ' "$work/code" || :
	sed -n 's/^\([a-z_0-9]*\)().*/\1() { :; }/p' "$work/code"
	{
		grep -oE '(^|[[:space:]])[A-Za-z_][A-Za-z_0-9]*=' "$work/code"
		grep -oE '\{[a-z_]+:=' "$work/code"
	} | tr -d '{: \t' | sort -u | xargs echo export
	sed -n 's/^[[:space:]]*declare -g\{0,1\}[aA] /declare -a /p' "$work/code"
	grep -oE '\$\{?[A-Za-z_][A-Za-z_0-9]*' "$work/code" | tr -d '{' | sort -u | xargs echo :
}

# Print the dialect and the path of each script. A new one may be anywhere.
list_scripts() {
	# shellcheck disable=SC2046 # file names contain no spaces
	find $(cat "$work/new") .ci contrib doc src daemon fs tests -type f ! -name '*~' \
		! -name '*.[ch]' ! -path 'tests/data/*' ! -path '*/completion/_*' -exec awk '
		FNR == 1 { shell = FILENAME ~ /completion/ ? "bash" : FILENAME ~ /\.sh(\.in)?$/ ? "sh" : "" }
		FNR == 1 && /^#!.*[\/ ](ba|da)?sh( |$)/ { shell = /bash/ ? "bash" : "sh" }
		FNR == 2 && shell && /^# shellcheck shell=/ { shell = substr($3, 7) }
		FNR == 2 { if (shell) print shell, FILENAME; nextfile }' {} +
}

cd "$top_srcdir"
tests/lint/new-files shell >"$work/new"
list_scripts | sort -u >"$work/scripts"
has_lines "$work/scripts" 100 || fail "found too few scripts"
cut -d ' ' -f 2 "$work/scripts" | xargs grep -ho '^\. "$[^/]*/tests/[^"]*' | sed 's|^[^/]*/||' |
	sort -u >"$work/libraries"
while read -r library; do
	mkdir -p "$work/summaries/${library%/*}"
	summarize "$library" >"$work/summaries/$library"
done <"$work/libraries"

if [ "${TEST_FULL-}" != 1 ]; then
	awk 'FILENAME ~ /new$/ { is_new[$0]; next }
		$2 in is_new || $2 !~ /^tests\/.*\// || $2 ~ /^tests\/lib\//' \
		"$work/new" "$work/scripts" >"$work/selected"
	mv "$work/selected" "$work/scripts"
fi
cd "$work/summaries"
status=0
for shell in sh dash bash; do
	sed -n "s/^$shell //p" "$work/scripts" |
		while read -r script; do printf '%s\0' "$top_srcdir/$script"; done |
		xargs -0 -r -n 10 -P "$(nproc)" shellcheck -x -s $shell || status=1
done
[ $status -eq 0 ] || fail "shellcheck has findings"
echo "$(wc -l <"$work/scripts") scripts read"
