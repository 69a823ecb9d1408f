#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check the formatting of all C files. The version of clang-format is fixed,
# because other versions break lines differently.
set -eu
cd "${top_srcdir:?}"
version=14
format=clang-format-$version
command -v "$format" >/dev/null || {
	echo "$format is not installed"
	exit 77
}
files=$(find src daemon fs tests doc -name '*.[ch]')
n=$(echo "$files" | grep -c .)
echo "$n files read"
# shellcheck disable=SC2086 # file names contain no spaces
"$format" --dry-run -Werror $files
