#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Cross-compile the unit tests for arm64, and run them under qemu-user. That has
# arm64's unsigned char, alignment and system calls, but the host's memory order.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
[ "$(uname -m)" = x86_64 ] || skip "needs an x86-64 host"
PATH=$top_srcdir/build-portable/qemu/usr/bin:$PATH
require aarch64-linux-gnu-gcc clang-22 qemu-aarch64
sysroot=$top_srcdir/build-portable/arm64
[ -d "$sysroot" ] || skip "the arm64 libraries are missing; run contrib/setup --portable"

export PKG_CONFIG_SYSROOT_DIR=$sysroot
export PKG_CONFIG_LIBDIR=$sysroot/usr/lib/aarch64-linux-gnu/pkgconfig:$sysroot/usr/share/pkgconfig
mkdir -p "$top_srcdir/build-check/arm64"
cd "$top_srcdir/build-check/arm64"
# With qemu's option -L instead, "/" would open the sysroot.
link=-Wl,--dynamic-linker=$sysroot/lib/ld-linux-aarch64.so.1,--disable-new-dtags
link+=,-rpath,$sysroot/lib/aarch64-linux-gnu:$sysroot/usr/lib/aarch64-linux-gnu
# Debian's cross GCC is too old for the sources, and provides only the linker and libgcc.
cc="clang-22 --target=aarch64-linux-gnu --sysroot=$sysroot --gcc-toolchain=/usr"
$cc -std=gnu23 -O1 -fPIC -c "$top_srcdir/tests/portable/aio.c"
[ -e Makefile ] || "$top_srcdir/configure" --quiet --enable-werror --host=aarch64-linux-gnu \
	CC="$cc" CFLAGS=-O1 LDFLAGS="$link $PWD/aio.o" PKG_CONFIG=pkg-config
make -s built-sources
# shellcheck disable=SC2016 # expanded by make
mapfile -t tests < <(make -s -o Makefile -f Makefile -f - print \
	<<<'print:; @printf "%s\n" $(filter tests/unit/%,$(check_PROGRAMS))')
make -s -j"${TEST_JOBS:-$(nproc)}" all-am "${tests[@]}"
# The indentation hides these results from contrib/check, which counts tests.
set -o pipefail
TEST_WRAPPER=qemu-aarch64 CK_TIMEOUT_MULTIPLIER=20 TEST_LOGS=logs \
	"$top_srcdir/tests/run" "${tests[@]}" | sed -u 's/^/  /' ||
	fail "unit tests failed; their logs are in $PWD/logs"
