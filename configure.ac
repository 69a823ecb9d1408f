AC_PREREQ([2.71])
AC_INIT([tallyfs], [0.15.0], [bugs@example.org])
AC_CONFIG_SRCDIR([src/base/err.c])
AC_CONFIG_AUX_DIR([build-aux])
AC_CONFIG_MACRO_DIR([contrib/m4])
AC_CONFIG_HEADERS([config.h])
AM_INIT_AUTOMAKE([1.16 foreign subdir-objects tar-pax dist-xz no-dist-gzip -Wall -Werror])
AM_SILENT_RULES([yes])
TALLY_FIND_CC
AC_PROG_CC
AC_USE_SYSTEM_EXTENSIONS
TALLY_C23
AC_SYS_LARGEFILE
AM_PROG_AR
AC_PROG_RANLIB
AC_PROG_SED
PKG_PROG_PKG_CONFIG([0.29])
AC_ARG_VAR([CHARTJS], [the file chart.min.js of Chart.js 3, which tallyd embeds])
AC_ARG_ENABLE([server], [AS_HELP_STRING([--disable-server],
  [build only the clients, without libraft and Chart.js])], [], [enable_server=yes])
AM_CONDITIONAL([ENABLE_SERVER], [test "x$enable_server" != xno])
AS_IF([test "x$enable_server" != xno], [
  PKG_CHECK_MODULES([UV], [libuv >= 1.44])
  dnl Review daemon/consensus/workarounds.c before accepting another version, here
  dnl and in contrib/setup.
  PKG_CHECK_MODULES([RAFT], [raft = 0.22.1], [],
    [AC_MSG_ERROR([libraft 0.22.1 is required.
Earlier series can lose committed entries, and TallyFS depends on internals that
other versions may change. On Debian, run contrib/setup to install it; elsewhere,
see "From source" in doc/INSTALL.md.
With --disable-server, the clients are built without it.])])
  TALLY_LINK_RAFT
  PKG_CHECK_MODULES([YAML], [yaml-0.1])
  dnl wslay has no pkg-config file.
  AC_CHECK_HEADER([wslay/wslay.h], [], [AC_MSG_ERROR([wslay is missing (libwslay-dev)])])
  AC_SUBST([WSLAY_LIBS], [-lwslay])
  : "${CHARTJS:=/usr/share/javascript/chart.js/chart.min.js}"
  AS_IF([test ! -r "$CHARTJS"],
    [AC_MSG_ERROR([$CHARTJS is missing; install libjs-chart.js or set CHARTJS])])],
  [AC_DEFINE([CLIENTS_ONLY], [1], [Define to build without libraft.])])
dnl The programs check the limits of LMDB and OpenSSL again; see src/base/library.h.
TALLY_LIBRARY([LMDB], [LMDB], [lmdb], [0.9.24], [0.9.70], [lmdb.h],
  [MDB_VERSION_MAJOR * 1000000 + MDB_VERSION_MINOR * 1000 + MDB_VERSION_PATCH],
  [TallyFS reads the file format of LMDB 0.9 itself, and later versions have another.])
TALLY_LIBRARY([SSL], [OpenSSL], [libssl libcrypto], [3.0.0], [4.0.0], [openssl/opensslv.h],
  [(OPENSSL_VERSION_NUMBER >> 28) * 1000000 + (OPENSSL_VERSION_NUMBER >> 20 & 255) * 1000 + (OPENSSL_VERSION_NUMBER >> 4 & 255)],
  [The clients load libssl.so.3.])
TALLY_LIBRARY([ARCHIVE], [libarchive], [libarchive], [3.6.0], [4.0.0], [archive.h],
  [ARCHIVE_VERSION_NUMBER], [The programs load libarchive.so.13.])
PKG_CHECK_MODULES([XXHASH], [libxxhash >= 0.8])
PKG_CHECK_MODULES([CJSON], [libcjson >= 1.7])
PKG_CHECK_MODULES([SODIUM], [libsodium >= 1.0.18])
PKG_CHECK_MODULES([ZSTD], [libzstd >= 1.5])
PKG_CHECK_MODULES([CURL], [libcurl >= 7.76])
PKG_CHECK_MODULES([EXPAT], [expat])
AM_CONDITIONAL([STATIC_RAFT], [test "x$tally_cv_raft_static" = xyes])
dnl A shared libraft loads the shared libuv, and a process must not have two.
AS_VAR_IF([tally_cv_raft_static], [yes],
  [TALLY_PREFER_STATIC([STATIC_STORAGE_LIBS], [$RAFT_LIBS $UV_LIBS])],
  [STATIC_STORAGE_LIBS="$RAFT_LIBS $UV_LIBS"])
TALLY_PREFER_STATIC([STATIC_STORAGE_LIBS], [$LMDB_LIBS $XXHASH_LIBS $ZSTD_LIBS $EXPAT_LIBS])
AC_SEARCH_LIBS([dlopen], [dl])
AC_ARG_ENABLE([fs], [AS_HELP_STRING([--disable-fs],
  [do not build tallyfs, the mount, which needs libfuse])], [], [enable_fs=yes])
AS_IF([test "x$enable_fs" != xno], [
  PKG_CHECK_MODULES([FUSE], [fuse3 >= 3.14], [],
    [AC_MSG_ERROR([libfuse 3.14 or later is required for the mount (libfuse3-dev).
With --disable-fs, the other programs are built without it.])])])
dnl The headers of libfuse 3.17 cause warnings with -Wpedantic.
FUSE_CFLAGS=`echo " $FUSE_CFLAGS" | sed "s/ -I/ -isystem /g"`
PKG_CHECK_MODULES([CHECK], [check >= 0.15], [have_check=yes], [have_check=no])
TALLY_LLHTTP
AC_SUBST([enable_fs])
AM_CONDITIONAL([ENABLE_FS], [test "x$enable_fs" = xyes])
AM_CONDITIONAL([HAVE_CHECK], [test "x$have_check" = xyes])
TALLY_WARNINGS
TALLY_SANITIZERS
TALLY_HARDENING
TALLY_FUZZ
TALLY_DIRS
# Tests start python3 very often, so bypass slow version manager wrappers.
AC_SUBST([python_dir],
  [`python3 -c 'import os, sys; print(os.path.dirname(sys.executable))' 2>/dev/null`])
AC_CONFIG_FILES([Makefile src/libtally/tally.pc tests/integ/env.sh])
AC_OUTPUT
AC_MSG_NOTICE([server=$enable_server fs=$enable_fs check=$have_check sanitizers=$enable_sanitizers werror=$enable_werror fuzz=$enable_fuzz llhttp=$llhttp_from])
AS_VAR_IF([tally_cv_raft_static], [no], [AC_MSG_WARN([using the shared libraft, because libraft.a or LZ4 is missing.
tallyd cannot detect an upgrade of that library, so hold its package at 0.22.1.])])
