#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run ESLint on the new JavaScript files.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
modules=$top_srcdir/build-lint/eslint/node_modules
require node git
[ -d "$modules" ] || skip "ESLint is not installed; run contrib/setup --system"

# The configuration imports its modules from its own directory.
cp "$top_srcdir/tests/lint/eslint/eslint.config.mjs" "$work"
ln -s "$modules" "$work/node_modules"
set -- "$modules/.bin/eslint" --config "$work/eslint.config.mjs" --max-warnings 0

cd "$top_srcdir"
echo 'console.log(misspelt);' | expect_status 1 "$@" --stdin --stdin-filename sample.mjs
expect_match no-undef

tests/lint/new-files javascript >"$work/new"
xargs -r -d '\n' "$@" <"$work/new" || fail "ESLint has findings"
echo "$(wc -l <"$work/new") files read"
