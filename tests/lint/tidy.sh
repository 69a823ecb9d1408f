#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run clang-tidy, including Clang's static analyser, on the new C files.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require clang-tidy-22 git

# Print the options with which the build preprocesses a file, one per line.
preprocessor_flags() {
	make -s -o Makefile -f Makefile -f - print <<-'END'
		print:; @printf '%s\n' $(DEFS) $(DEFAULT_INCLUDES) $(AM_CPPFLAGS) $(CPPFLAGS)
	END
}

# Check the files that are named on standard input. A header need not use its
# own functions and constants.
tidy() {
	xargs -r -d '\n' -I FILE -P "$(nproc)" \
		clang-tidy-22 --quiet --config-file="$top_srcdir/.clang-tidy" FILE -- \
		-x c -std=gnu23 -include config.h -Wno-unused "@$work/flags"
}

cd "${top_builddir:?}"
preprocessor_flags | sed 's/["\\ ]/\\&/g' >"$work/flags"

"$top_srcdir/tests/lint/new-files" c >"$work/new"
while IFS= read -r file; do
	# A table has no include guard, and is not C without its includer's macros.
	case $file in *.h) grep -qE '^#(ifndef |pragma once)' "$top_srcdir/$file" || continue ;; esac
	echo "$top_srcdir/$file"
done <"$work/new" >"$work/files"
tidy <"$work/files" || fail "clang-tidy has findings"

cat >"$work/sample.c" <<'END'
#include <stdlib.h>
int use_after_free(int *p) { free(p); return *p; }
END
echo "$work/sample.c" | expect_status 123 tidy
expect_match clang-analyzer-unix.Malloc
echo "$(wc -l <"$work/files") files read"
