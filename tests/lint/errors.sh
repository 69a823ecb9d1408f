#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check that doc/API.md matches src/base/err_table.h in each error's name, HTTP
# status, errno and message. Client-side errors are exempt. Also check the codes
# in the public header.
set -eu
cd "${top_srcdir:?}"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

tr -d '\n' <src/base/err_table.h | sed 's/X(/\nX(/g' |
	sed -n 's/^X(\([A-Z_]*\), *-[0-9]*, *\([A-Z]*\), *\([0-9]*\),[ \t]*"\(.*\)").*/\1|\3|\2|\4/p' |
	grep -v '^TALLY_E\(CONN\|INTR\)|' >"$dir/code"
sed -n 's/^| *\(TALLY_E[A-Z]*\) *| *\([0-9]*\) *| *\(E[A-Z]*\) *| *\(.*[^ ]\) *|$/\1|\2|\3|\4/p' \
	doc/API.md >"$dir/doc"

rc=0
cut -d '|' -f 1-3 "$dir/code" | sort >"$dir/a"
cut -d '|' -f 1-3 "$dir/doc" | sort | diff "$dir/a" - || {
	echo "src/base/err_table.h (<) and doc/API.md (>) differ"
	rc=1
}
while IFS='|' read -r name _ _ text; do
	documented=$(sed -n "s/^$name|.*|//p" "$dir/doc")
	case $documented in
	"$text"*) ;;
	*)
		echo "$name is '$text', and in doc/API.md '$documented'"
		rc=1
		;;
	esac
done <"$dir/code"
tr -d '\n' <src/base/err_table.h | sed 's/X(/\nX(/g' |
	sed -n 's/^X(\([A-Z_]*\), *\(-[0-9]*\),.*/#define \1 (\2)/p' >"$dir/defines"
echo >>"$dir/defines"
grep '^#define TALLY_E' src/libtally/tally.h | diff -B "$dir/defines" - || {
	echo "src/base/err_table.h (<) and src/libtally/tally.h (>) differ"
	rc=1
}
n=$(wc -l <"$dir/code")
echo "$n errors read"
[ "$n" -gt 0 ] || exit 1
exit $rc
