# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Install libtally under $work/root, and build programs against it with only the
# flags from pkg-config. Source after common.sh. Sets $libdir and $flags.

root=${work:?}/root
${MAKE:-make} -C "${top_builddir:?}" DESTDIR="$root" install-execlibPROGRAMS \
	install-libtally-links install-includeHEADERS install-pkgconfigDATA \
	>"$work/install.log" 2>&1 || fail "$(cat "$work/install.log")"
libdir=$(dirname "$(find "$root" -name libtally.so)")
flags=$(PKG_CONFIG_PATH=$libdir/pkgconfig PKG_CONFIG_SYSROOT_DIR=$root \
	PKG_CONFIG_ALLOW_SYSTEM_CFLAGS=1 PKG_CONFIG_ALLOW_SYSTEM_LIBS=1 \
	pkg-config --cflags --libs tally)

# build_with_libtally SOURCE PROGRAM
build_with_libtally() {
	# shellcheck disable=SC2086 # lists of flags
	${CC:-cc} ${SAN_FLAGS-} -Wall -Wextra -Wpedantic -Werror -o "$2" "$1" \
		$flags -Wl,-rpath,"$libdir" || fail "cannot build $1"
}
