#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# No program, library, script or unit that is released names a TEST_* variable.
# A test build gets its behaviour from src/base/test_hooks.h.
set -eu
export LC_ALL=C

# The binaries also show whether the hooks of the test builds were linked.
set -- "${top_builddir:?}/tally" "$top_builddir/libtally.so.0.0.0"
for program in tallyd tallyfs; do
	[ ! -e "$top_builddir/$program" ] || set -- "$@" "$top_builddir/$program"
done
cd "${top_srcdir:?}"
status=0
# contrib/check and contrib/dev are for contributors.
grep -raoE '(^|[^A-Za-z0-9_])TEST_[A-Z_]+' --exclude=check --exclude-dir=dev \
	--exclude-dir=__pycache__ contrib daemon fs src "$@" || status=$?
[ "$status" -ne 0 ] || echo "FAIL: move this behaviour to tests/lib/hooks.c"
[ "$status" -eq 1 ]
