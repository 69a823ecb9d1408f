#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# configure and contrib/setup reject libraft versions that are known to be
# unsafe or have not been reviewed, and name the version to install. Nor can
# another version be loaded at run time.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
cd "$work"
for program in tallyd tally; do
	ldd "${top_builddir:?}/$program" >libraries
	grep -q libsodium libraries || fail "ldd does not list the libraries of $program"
	! grep libraft libraries || fail "$program loads libraft at run time"
done
export PKG_CONFIG_PATH="$work${PKG_CONFIG_PATH:+:$PKG_CONFIG_PATH}"
for version in 0.15.0 0.21.9 0.22.2 1.0.0; do
	cat >raft.pc <<-EOF
		Name: raft
		Description: an unsupported version
		Version: $version
		Libs: -lraft
	EOF
	expect_status 1 "$top_srcdir/configure" --config-cache
	expect_err 'libraft 0.22.1 is required'
	expect_err contrib/setup
	expect_status 1 "$top_srcdir/contrib/setup" --check
	expect_err 'libraft-dev .* 0.22.1'
done
