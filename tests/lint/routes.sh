#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Every row of the table of routes is in doc/API.md with its methods, and
# every route of the document in the table. A row of the document has its
# method and path in the first column, below a heading that may name the
# folder; "backups/ID" and what is below it is one row, "backups/".
set -eu
cd "${top_srcdir:?}"
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# "PATH API_METHOD | API_METHOD..." of each row
rows() {
	tr '\n\t' '  ' <daemon/handlers/routes.c | sed 's/{\(V1 \)*"/\n&/g' |
		sed -n 's|^{V1 "|{"/db/api/v1/|; s/^{"\([^"]*\)", *\(API_[A-Z_| ]*\), API_[A-Z]*, API_C_.*/\1 \2/p'
	echo
}

# "METHOD PATH"
table() {
	while read -r path methods; do
		for m in $methods; do
			[ "$m" = '|' ] || echo "${m#API_} $path"
		done
	done <"$dir/rows"
}

document() {
	awk -F '|' '
		/^## / {
			base = ""
			if (match($0, /`[^`]*`/))
				base = substr($0, RSTART + 1, RLENGTH - 2)
		}
		/^\| *`/ {
			n = split($2, word, /[ `,]+/)
			methods = 0
			fresh = 1
			for (i = 1; i <= n; i++) {
				w = word[i]
				if (w ~ /^(GET|POST|PUT|DELETE)$/) {
					if (fresh)
						methods = 0
					method[++methods] = w
					fresh = 0
					continue
				}
				if (w == "or" || w == "and" || w == "")
					continue
				if (!methods)
					break
				fresh = 1
				sub(/\?.*/, "", w)
				sub(/^backups\/ID.*/, "backups/", w)
				if (w !~ /^\//)
					w = base w
				for (j = 1; j <= methods; j++)
					print method[j], w
			}
		}' doc/API.md
}

rows | grep . >"$dir/rows"
table | sort -u >"$dir/table"
document | sort -u >"$dir/document"
rc=0
n=$(wc -l <"$dir/rows")
echo "$n routes read"
[ "$n" -gt 0 ] || rc=1
[ "$n" -eq "$(grep -c '^    {\(V1 \)\{0,1\}"' daemon/handlers/routes.c)" ] || {
	echo "that is not each row of daemon/handlers/routes.c"
	rc=1
}
diff "$dir/table" "$dir/document" || {
	echo "daemon/handlers/routes.c (<) and doc/API.md (>) differ"
	rc=1
}
exit $rc
