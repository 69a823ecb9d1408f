#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The programs are built with exploit mitigations, and the mount's unit has no
# restriction that would hide the mount.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require readelf

for program in "${top_builddir:?}"/tally{,d,fs}; do
	[ -e "$program" ] || continue
	readelf -W --program-headers --dynamic --dyn-syms "$program" >"$work/elf"
	grep -q GNU_RELRO "$work/elf" || fail "$program has no RELRO segment"
	grep -q BIND_NOW "$work/elf" || fail "$program binds lazily"
	grep -q 'GNU_STACK.* RW ' "$work/elf" || fail "$program has an executable stack"
	if grep -q '^CFLAGS = .*-O[1-3s]' "$top_builddir/Makefile" &&
		grep -qx 'enable_sanitizers = no' "$top_builddir/Makefile"; then
		grep -q 'printf_chk' "$work/elf" || fail "$program is not fortified"
	fi
done

! grep -E '^(Protect|Private(Tmp|Devices|Mounts|Users)|(ReadOnly|ReadWrite|Inaccessible)Paths)' \
	"$top_srcdir/contrib/systemd/tallyfs@.service.in" || fail "the unit has a mount namespace"
