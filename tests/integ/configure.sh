#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# configure and contrib/setup reject libraft versions that are known to be
# unsafe or have not been reviewed, and name the version to install. A static
# libraft is not also loaded at run time. configure does not omit the mount silently,
# and rejects an old compiler, and versions of LMDB and OpenSSL that we cannot use.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
cd "$work"
for program in tallyd tally; do
	ldd "${top_builddir:?}/$program" >libraries
	grep -q libsodium libraries || fail "ldd does not list the libraries of $program"
	[ "${static_raft:?}" = no ] || ! grep libraft libraries ||
		fail "$program loads libraft at run time"
done
# configure refuses a source directory that has been configured itself.
mkdir source
ln -s "$top_srcdir"/* source
rm -f source/config.status
printf '#!/bin/sh\nexec %s -w -U__GNUC__ -D__GNUC__=15 -U__clang_major__ "$@"\n' "${CC%% *}" >old-cc
chmod +x old-cc
expect_status 1 source/configure CC="$work/old-cc"
expect_err 'GCC 16 or Clang 22 is required'

export PKG_CONFIG_PATH="$work${PKG_CONFIG_PATH:+:$PKG_CONFIG_PATH}"
for version in 0.15.0 0.21.9 0.22.2 1.0.0; do
	cat >raft.pc <<-EOF
		Name: raft
		Description: an unsupported version
		Version: $version
		Libs: -lraft
	EOF
	expect_status 1 source/configure --config-cache
	expect_err 'libraft 0.22.1 is required'
	expect_err contrib/setup
	expect_status 1 "$top_srcdir/contrib/setup" --check
	expect_err 'libraft-dev .* 0.22.1'
done

rm raft.pc
printf '%s\n' 'Name: lmdb' 'Description: another format' 'Version: 1.0.2' >lmdb.pc
expect_status 1 source/configure --config-cache --no-create
expect_err 'LMDB 1.0.2 is not supported'
rm lmdb.pc
# The compiler finds other headers than pkg-config describes.
mkdir openssl
echo '#define OPENSSL_VERSION_NUMBER 0x40000010L' >openssl/opensslv.h
printf '%s\n' 'Name: libssl' 'Description: misleading' 'Version: 3.0.0' "Cflags: -I$work" >libssl.pc
expect_status 1 source/configure --no-create
expect_err 'OpenSSL 4.0.1 is not supported'
rm libssl.pc

printf '%s\n' 'Name: fuse3' 'Description: too old' 'Version: 3.10.5' >fuse3.pc
expect_status 1 source/configure --config-cache --no-create
expect_err 'libfuse 3.14 or later is required'
expect_err 'With --disable-fs'
