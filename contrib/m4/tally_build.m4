# TALLY_FLAG(VAR, FLAG): append FLAG to VAR if the compiler supports it. clang
# rejects unknown flags only with -Werror.
AC_DEFUN([TALLY_FLAG], [AS_VAR_PUSHDEF([ok], [tally_cv_flag_$2])
  AC_CACHE_CHECK([whether $CC accepts $2], [ok], [tally_save=$CFLAGS; CFLAGS="$CFLAGS -Werror $2"
    AC_COMPILE_IFELSE([AC_LANG_PROGRAM()], [AS_VAR_SET([ok], [yes])], [AS_VAR_SET([ok], [no])])
    CFLAGS=$tally_save])
  AS_VAR_IF([ok], [yes], [AS_VAR_APPEND([$1], [" $2"])])
  AS_VAR_POPDEF([ok])])
# TALLY_CC_IS_CURRENT(COMMAND): a shell condition. contrib/setup has the same versions.
AC_DEFUN([TALLY_CC_IS_CURRENT],
  [printf '%s\n' '@%:@if __GNUC__ < 16 && __clang_major__ < 22' '@%:@error' '@%:@endif' |
    $1 -E - >/dev/null 2>&1])
# Unless CC is set, take the first compiler that is recent enough.
AC_DEFUN([TALLY_FIND_CC], [
  AS_IF([test -z "$CC" && test -z "$host_alias"], [
    for tally_cc in gcc gcc-16 cc clang clang-22; do
      AS_IF([TALLY_CC_IS_CURRENT([$tally_cc])], [CC=$tally_cc; break])
    done])])
# Select C23. The code expects an initializer to clear all of a union, which GCC does only on
# request since version 15; Clang always does.
AC_DEFUN([TALLY_C23], [
  AS_IF([TALLY_CC_IS_CURRENT([$CC])], [], [AC_MSG_ERROR([$CC is too old; GCC 16 or Clang 22 is required.
Name one with CC=. On Debian, run contrib/setup to install one.])])
  CC="$CC -std=gnu23"
  TALLY_FLAG([CC], [-fzero-init-padding-bits=all])])
# TALLY_PREFER_STATIC(VAR, LIBS): set VAR to LIBS, with static libraries in place of the shared
# ones where the compiler finds them. libuv calls its own libuv_a.a.
AC_DEFUN([TALLY_PREFER_STATIC], [
  for tally_word in $2; do
    AS_CASE([$tally_word], [-lpthread | -ldl | -lrt | -lm], [], [-l*], [
      for tally_file in lib${tally_word@%:@-l}.a lib${tally_word@%:@-l}_a.a; do
        AS_IF([test -f "`$CC -print-file-name=$tally_file`"], [tally_word=-l:$tally_file])
      done])
    $1="$$1 $tally_word"
  done
  AC_SUBST([$1])])
# Prefer the static libraft, which an upgrade of the system cannot replace with another version.
# Its pkg-config file omits the archive's need for LZ4.
AC_DEFUN([TALLY_LINK_RAFT], [
  PKG_CHECK_MODULES([LZ4], [liblz4], [], [LZ4_LIBS=])
  tally_static="`echo "$RAFT_LIBS " | sed 's/-lraft /-l:libraft.a /'` $LZ4_LIBS"
  tally_save=$LIBS
  AC_CACHE_CHECK([for a static libraft], [tally_cv_raft_static], [LIBS="$tally_static $UV_LIBS $tally_save"
    AC_LINK_IFELSE([AC_LANG_CALL([], [raft_uv_init])], [tally_cv_raft_static=yes], [tally_cv_raft_static=no])])
  AS_VAR_IF([tally_cv_raft_static], [yes], [RAFT_LIBS=$tally_static], [LIBS="$RAFT_LIBS $UV_LIBS $tally_save"
    AC_CHECK_FUNC([raft_uv_init], [], [AC_MSG_ERROR([cannot link libraft with its libuv backend; see config.log])])])
  LIBS=$tally_save
  AC_SUBST([static_raft], [$tally_cv_raft_static])])
# TALLY_LIBRARY(PREFIX, NAME, MODULES, FIRST, END, HEADER, NUMBER, REASON)
# Like PKG_CHECK_MODULES, but require a version from FIRST up to and excluding END. The compiler may
# find another installation than pkg-config does, so check HEADER too. There, the expression NUMBER
# is MAJOR * 1000000 + MINOR * 1000 + PATCH.
AC_DEFUN([TALLY_LIBRARY], [
  PKG_CHECK_MODULES([$1], [$3])
  tally_save=$CPPFLAGS
  CPPFLAGS="$CPPFLAGS $$1_CFLAGS"
  AC_COMPUTE_INT([tally_number], [$7], [#include <$6>], [AC_MSG_ERROR([cannot find the version of $2 in $6; see config.log])])
  CPPFLAGS=$tally_save
  for tally_version in `$PKG_CONFIG --modversion $3 2>/dev/null` \
      $((tally_number / 1000000)).$((tally_number / 1000 % 1000)).$((tally_number % 1000)); do
    tally_ok=yes
    AS_VERSION_COMPARE([$tally_version], [$4], [tally_ok=no])
    AS_VERSION_COMPARE([$tally_version], [$5], [], [tally_ok=no], [tally_ok=no])
    AS_VAR_IF([tally_ok], [no], [AC_MSG_ERROR([$2 $tally_version is not supported; use $4 or later, but before $5.
$8
To select another installation, set PKG_CONFIG_PATH.])])
  done])
AC_DEFUN([TALLY_WARNINGS], [
  AC_ARG_ENABLE([werror], [AS_HELP_STRING([--enable-werror], [treat warnings as errors])], [], [enable_werror=no])
  m4_foreach_w([F], [-Wall -Wextra -Wpedantic -Wshadow -Wconversion -Wsign-conversion -Wformat=2 -Wvla -Wundef
    -Wstrict-prototypes -Wmissing-prototypes -Wold-style-definition -Wwrite-strings -Wcast-qual -Wcast-align
    -Wswitch-enum -Wimplicit-fallthrough -Wnull-dereference -Wlogical-op -Wduplicated-cond -Wdate-time
    -fno-common -fstack-protector-strong], [TALLY_FLAG([WARN_CFLAGS], F)])
  dnl Only C++ deprecates this.
  AC_CHECK_DECL([__clang__], [WARN_CFLAGS="$WARN_CFLAGS -Wno-enum-float-conversion"])
  AS_VAR_IF([enable_werror], [yes], [WERROR=-Werror])
  AC_SUBST([WERROR])
  AC_SUBST([WARN_CFLAGS])])
# Exploit mitigations, after the OpenSSF compiler hardening guide. _FORTIFY_SOURCE needs optimization and
# hides errors from the sanitizers; a level that the compiler or the user has chosen is preserved.
AC_DEFUN([TALLY_HARDENING], [
  HARDEN_LDFLAGS="-Wl,-z,relro -Wl,-z,now -Wl,-z,noexecstack"
  dnl musl takes the stack size of threads from here; its default is 128 KiB.
  AC_CHECK_DECL([__GLIBC__], [], [HARDEN_LDFLAGS="$HARDEN_LDFLAGS -Wl,-z,stack-size=8388608"])
  AC_COMPILE_IFELSE([AC_LANG_PROGRAM([[#ifndef __OPTIMIZE__
#error
#endif]])], [
    TALLY_FLAG([HARDEN_CFLAGS], [-fstack-clash-protection])
    AS_VAR_IF([enable_sanitizers], [no], [AC_COMPILE_IFELSE([AC_LANG_PROGRAM([[#ifdef _FORTIFY_SOURCE
#error
#endif]])], [AS_VAR_APPEND([HARDEN_CFLAGS], [" -D_FORTIFY_SOURCE=2"])])])])
  AC_SUBST([HARDEN_CFLAGS])
  AC_SUBST([HARDEN_LDFLAGS])])
AC_DEFUN([TALLY_SANITIZERS], [
  AC_ARG_ENABLE([sanitizers], [AS_HELP_STRING([--enable-sanitizers@<:@=LIST@:>@], [build with sanitizers (default: address,undefined)])],
    [AS_VAR_IF([enableval], [yes], [enable_sanitizers=address,undefined])], [enable_sanitizers=no])
  AS_VAR_IF([enable_sanitizers], [no], [], [
    SAN_FLAGS="-fsanitize=$enable_sanitizers -fno-sanitize-recover=all -fno-omit-frame-pointer"
    tally_save=$CFLAGS; CFLAGS="$CFLAGS $SAN_FLAGS"
    AC_LINK_IFELSE([AC_LANG_PROGRAM()], [], [AC_MSG_ERROR([cannot link with $SAN_FLAGS])])
    CFLAGS=$tally_save])
  AC_SUBST([enable_sanitizers])
  AM_CONDITIONAL([SANITIZERS], [test "x$enable_sanitizers" != xno])
  AC_SUBST([SAN_FLAGS])])
# Fuzz targets are ordinary test programs that replay their corpus; with --enable-fuzz (clang) they are
# libFuzzer programs too.
AC_DEFUN([TALLY_FUZZ], [
  AC_ARG_ENABLE([fuzz], [AS_HELP_STRING([--enable-fuzz], [build the fuzz targets with libFuzzer (clang)])], [], [enable_fuzz=no])
  AS_VAR_IF([enable_fuzz], [no], [], [
    FUZZ_FLAGS="-fsanitize=fuzzer"
    SAN_FLAGS="$SAN_FLAGS -fsanitize=fuzzer-no-link"
    tally_save=$CFLAGS; CFLAGS="$CFLAGS -fsanitize=fuzzer-no-link"
    AC_LINK_IFELSE([AC_LANG_PROGRAM()], [], [AC_MSG_ERROR([--enable-fuzz needs Clang: configure with CC=clang-22])])
    CFLAGS=$tally_save])
  AM_CONDITIONAL([FUZZ], [test "x$enable_fuzz" != xno])
  AC_SUBST([FUZZ_FLAGS])])
# llhttp: a library on Debian 13 (libllhttp-dev), C sources on Debian 12 (node-llhttp), compiled in.
AC_DEFUN([TALLY_LLHTTP], [
  PKG_CHECK_MODULES([LLHTTP], [libllhttp], [llhttp_from=library], [
    llhttp_from=source
    LLHTTP_SRC=/usr/share/llhttp
    AS_IF([test -r $LLHTTP_SRC/llhttp.c && test -r $LLHTTP_SRC/api.c && test -r $LLHTTP_SRC/http.c], [],
      [AC_MSG_ERROR([llhttp is missing: install node-llhttp (Debian 12) or libllhttp-dev (Debian 13)])])
    LLHTTP_CFLAGS="-I/usr/share/include/llhttp"])
  AM_CONDITIONAL([LLHTTP_SOURCE], [test "x$llhttp_from" = xsource])
  AC_SUBST([LLHTTP_SRC])])
AC_DEFUN([TALLY_DIRS], [
  tally_prefix=$prefix
  AS_VAR_IF([prefix], [NONE], [tally_prefix=$ac_default_prefix])
  # An installation for the whole system uses /etc/tally, like the packages and the guides.
  AS_CASE([$tally_prefix:$sysconfdir], ['/usr:${prefix}/etc' | '/usr/local:${prefix}/etc'], [sysconfdir=/etc])
  # It is in config.h so that a change recompiles the programs.
  sysconfdir=`prefix=$tally_prefix; eval echo "$sysconfdir"`
  AC_DEFINE_UNQUOTED([SYSCONFDIR], ["$sysconfdir"], [The parent of the configuration directory.])
  # The module is installed even without Python, which the build does not need.
  AC_MSG_CHECKING([where to install the Python module])
  pythondir=`python3 -c 'import site, sys
for path in site.getsitepackages() + [[site.getusersitepackages()]]:
    if path.startswith(sys.argv[[1]] + "/lib"):
        print("${prefix}" + path[[len(sys.argv[1]):]])
        break' "$tally_prefix" 2>/dev/null`
  test -n "$pythondir" || pythondir='${datadir}/${PACKAGE}/python'
  AC_MSG_RESULT([$pythondir])
  AC_SUBST([pythondir])
  # systemd searches both /usr/lib and /usr/local/lib.
  AC_ARG_WITH([systemdsystemunitdir],
    [AS_HELP_STRING([--with-systemdsystemunitdir=DIR], [directory for systemd units, or "no" (default: PREFIX/lib/systemd/system)])], [],
    [with_systemdsystemunitdir=yes])
  AS_VAR_IF([with_systemdsystemunitdir], [yes], [with_systemdsystemunitdir='${prefix}/lib/systemd/system'])
  AM_CONDITIONAL([INSTALL_UNITS], [test "x$with_systemdsystemunitdir" != xno])
  AC_SUBST([systemdsystemunitdir], [$with_systemdsystemunitdir])
  AC_SUBST([pkgconfigdir], ['${libdir}/pkgconfig'])
  AC_ARG_WITH([mounthelperdir], [AS_HELP_STRING([--with-mounthelperdir=DIR],
    [directory for mount.tallyfs (default: /sbin if PREFIX is /usr/local, otherwise SBINDIR)])], [],
    [AS_CASE([$prefix], [NONE|/usr/local], [with_mounthelperdir=/sbin], [with_mounthelperdir='${sbindir}'])])
  AC_SUBST([mounthelperdir], [$with_mounthelperdir])
  AC_SUBST([zshcompletiondir], ['${datadir}/zsh/site-functions'])
  AC_SUBST([bashcompletiondir], ['${datadir}/bash-completion/completions'])])
