#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check that the man pages and shell completion cover every setting, with its
# default, and every option of tallyd.
set -eu
cd "${top_srcdir:?}"
rc=0
fields=0
options=0

# Print "NAME DEFAULT" for each setting in the table, omitting empty defaults.
table() {
	grep -v '^ \*' src/base/conf_table.h | tr '\n' ' ' | sed 's/ X(/\nX(/g' |
		sed -n 's/^X([A-Z_]*, *"\([a-z_.]*\)", *[a-z_.]*, *[A-Z0-9]*, *\("[^"]*"\|NULL\).*/\1 \2/p' |
		tr -d '"' | sed 's/ \(NULL\)\{0,1\}$//'
}

# Print "NAME DEFAULT" for each documented setting, omitting computed defaults.
page() {
	sed -n 's/^\.BR \([a-z_.]*\) " (\(.*\))"$/\1 \2/p' doc/man/tally.yaml.5 |
		sed 's/^\([a-z_.]*\) .*default \([^ ]*\)$/\1 \2/; t; s/ .*//' |
		sed 's/ DATA_DIR.*//'
}

list=$(mktemp)
trap 'rm -f "$list"' EXIT
table | sort >"$list"
fields=$(wc -l <"$list")
page | sort | diff "$list" - || {
	echo "src/base/conf_table.h (<) and doc/man/tally.yaml.5 (>) differ"
	rc=1
}

sed -n 's/^ *"  .* *\(--[a-z-]*\).*/\1/p' daemon/conf/conf.c >"$list"
while read -r o; do
	options=$((options + 1))
	sed 's/\\-/-/g' doc/man/tallyd.8 | grep -q -e "$o" || {
		echo "doc/man/tallyd.8 lacks $o"
		rc=1
	}
	grep -q -e "$o" contrib/completion/tallyd || {
		echo "contrib/completion/tallyd lacks $o"
		rc=1
	}
done <"$list"

if [ "$fields" -eq 0 ] || [ "$options" -eq 0 ]; then
	echo "found no fields or no options; update the patterns in $0"
	rc=1
fi
echo "$fields fields and $options options read"
exit $rc
