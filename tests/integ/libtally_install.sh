#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The installed libtally: its files, soname and symbols, and each function of its
# header against a real daemon.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/libtally.sh"

for flag in $flags; do
	case $flag in
	-I"$root"/* | -L"$root"/* | -ltally) ;;
	*) fail "pkg-config says $flag" ;;
	esac
done
header=$(find "$root" -name '*.h')
[ "$header" = "$(find "$root" -name tally.h)" ] || fail "headers: $header"
! grep -E '^(struct|union).*\{' "$header" || fail "a type is not opaque"
readelf -d "$libdir/libtally.so" | grep -q 'SONAME.*\[libtally\.so\.0\]' ||
	fail "the soname is not libtally.so.0"

# Exactly the functions of the header are exported, versioned, documented and
# tested.
grep -oE '\btally_[a-z_]+\(' "$header" | tr -d '(' | grep -v '_fn$' | sort -u >"$work/declared"
nm -D --defined-only --with-symbol-versions "$libdir/libtally.so" |
	awk '$2 != "A" { print $3 }' | sed 's/@@TALLY_[0-9.]*$/ versioned/' | sort >"$work/exported"
sed 's/$/ versioned/' "$work/declared" | sort | diff - "$work/exported" ||
	fail "declared (<) and exported (>) symbols differ"
while read -r name; do
	for file in doc/man/libtally.3 tests/integ/libtally_api.c; do
		grep -qw "$name" "$top_srcdir/$file" || fail "$file lacks $name"
	done
done <"$work/declared"

build_with_libtally "$top_srcdir/tests/integ/libtally_api.c" "$work/api"
sed -n '/^\.EX/,/^\.EE/{/^\.E/d;s/\\e/\\/g;p}' "$top_srcdir/doc/man/libtally.3" >"$work/manual.c"
build_with_libtally "$work/manual.c" "$work/manual"
start_daemon "$work/a"
create_tenants t
use_key t
"$work/api" "$(tally --version | grep -oE '[0-9]+\.[0-9]+\.[0-9]+' | head -n 1)"
expect_status 0 "$work/manual"
expect_out 1
stop_daemon
