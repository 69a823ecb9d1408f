#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check the types of the Python module and of new programs, and run Ruff on all
# new Python files. Tests need no type annotations.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
PATH=$top_srcdir/build-lint/ruff/bin:$PATH
require mypy ruff git
cd "$top_srcdir"

check_types() {
	MYPYPATH=src/python mypy --strict --cache-dir "$work/cache" "$1" || fail "mypy has findings"
}

check_types src/python/tallyfs

echo 'print(misspelt)' | expect_status 1 ruff check --no-cache --stdin-filename sample.py
expect_match F821

tests/lint/new-files python >"$work/new"
xargs -r -d '\n' ruff check --no-cache <"$work/new" || fail "Ruff has findings"
while IFS= read -r file; do
	case $file in
	src/python/tallyfs/* | tests/*) ;;
	*) check_types "$file" ;;
	esac
done <"$work/new"
echo "$(wc -l <"$work/new") files read"
