#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The programs' sources compile with the headers of musl, without a warning.
# Debian has none of our libraries for musl, so nothing is linked or run.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require musl-gcc
musl=/usr/include/$(uname -m)-linux-musl

# Only these headers of the host are visible, so that none of glibc's is used.
mkdir "$work/include"
for name in archive.h archive_entry.h asm asm-generic cjson curl expat.h expat_external.h \
	fuse3 linux llhttp.h lmdb.h raft raft.h sodium sodium.h uv uv.h wslay xxhash.h yaml.h \
	zstd.h zstd_errors.h openssl; do
	for directory in /usr/include "/usr/include/$(uname -m)-linux-gnu"; do
		[ ! -e "$directory/$name" ] || cp -rLs "$directory/$name" "$work/include"
	done
done
# musl 1.2.5 has dropped this declaration, which is wrong in C23.
grep -vF 'char *basename();' "$musl/string.h" >"$work/include/string.h"

cd "${top_builddir:?}"
# shellcheck disable=SC2016 # expanded by make
make -s -o Makefile -f Makefile -f - flags >"$work/flags" \
	<<<'flags:; @printf "%s\n" $(filter-out -D% -I/usr/include/%-gnu,$(AM_CPPFLAGS)) $(WARN_CFLAGS)'
# shellcheck disable=SC2086 # CC has options
find "$top_srcdir"/{src,daemon,fs} -name '*.c' -print0 |
	xargs -0 -n 50 -P "${TEST_JOBS:-$(nproc)}" $CC -fsyntax-only -Werror -I. -nostdinc \
		-isystem "$work/include" -isystem "$musl" -isystem "$($CC -print-file-name=include)" \
		"@$work/flags" ||
	fail "the sources do not compile with musl"
