#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# doc/API-REFERENCE.md and doc/openapi.json match the operation table, no two
# operations share a route, and the request core names no handler.
set -eu
command -v python3 >/dev/null || {
	echo "python3 is not installed"
	exit 77
}
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
"${top_builddir:?}/tests/lint/op_dump" >"$dir/table.json"
cd "${top_srcdir:?}"

python3 contrib/dev/api-docs "$dir" <"$dir/table.json"
for file in API-REFERENCE.md openapi.json; do
	diff "doc/$file" "$dir/$file" || {
		echo "doc/$file is out of date; run 'make api-docs'"
		exit 1
	}
done

python3 - "$dir/table.json" doc/openapi.json <<'END'
import json, sys
table, api = (json.load(open(name)) for name in sys.argv[1:])
routes = sorted((r, m.lower()) for op in table for r in op["routes"] for m in op["methods"])
print(len(routes), "routes read")
if not routes or routes != sorted((r, m) for r in api["paths"] for m in api["paths"][r]):
    sys.exit("two operations share a route and method")
END

if grep -nE '\bhandle_[a-z]|op_find\(' daemon/api/*.[ch]; then
	echo "the request core must not refer to individual operations"
	exit 1
fi
