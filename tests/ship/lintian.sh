#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The packages have the version in configure.ac, and lintian finds no error.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require lintian

version=$(sed -n 's/^AC_INIT(\[tallyfs\], \[\([^]]*\)\].*/\1/p' "$top_srcdir/configure.ac")
for package in tallyd tallyfs libtally0 libtally-dev python3-tallyfs; do
	expect "$version-1" dpkg-deb --field "$cache/packages/${package}_"*.deb Version
done
lintian --allow-root --fail-on error "$cache"/packages/*.deb || fail "lintian reports errors"
