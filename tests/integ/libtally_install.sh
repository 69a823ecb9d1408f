#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Build doc/examples against an installed libtally, using only the flags from
# pkg-config, and run them.
set -eu
. "${top_srcdir:?}/tests/integ/lib.sh"

root=$work/root
${MAKE:-make} -C "${top_builddir:?}" DESTDIR="$root" install-libLIBRARIES \
	install-tallyincludeHEADERS install-tallybaseincludeHEADERS \
	install-tallywireincludeHEADERS install-pkgconfigDATA \
	>"$work/install.log" 2>&1 || fail "$(cat "$work/install.log")"

pc=$(find "$root" -name tally.pc)
[ -n "$pc" ] || fail "no tally.pc was installed"
PKG_CONFIG_PATH=$(dirname "$pc")
PKG_CONFIG_SYSROOT_DIR=$root
export PKG_CONFIG_PATH PKG_CONFIG_SYSROOT_DIR
flags=$(pkg-config --cflags --libs tally)
for flag in $flags; do
	case $flag in
	-I"$root"/* | -L"$root"/* | -l* | -pthread) ;;
	*) fail "pkg-config says $flag" ;;
	esac
done

n=0
cd "$work"
for source in "$top_srcdir"/doc/examples/*.c; do
	name=$(basename "$source" .c)
	# shellcheck disable=SC2086 # lists of flags
	${CC:-cc} ${SAN_FLAGS-} -std=c11 -Wall -Wextra -Werror -o "$name" \
		"$source" $flags || fail "cannot build $source"
	n=$((n + 1))
done
[ "$n" -gt 0 ] || fail "no example was built"

start_daemon "$work/a"
expect_status 0 ./counter visits
expect_out 1
expect_status 0 ./counter visits
expect_out 2
take() { # FILE: from the program that follows a topic
	./jobs queue >"$1" 2>/dev/null &
	follower=$!
	daemon_pids="$daemon_pids $follower"
	wait_for grep -q '"sequence"' "$1"
	wait_for has_noted "$1"
	kill "$follower"
	wait "$follower" 2>/dev/null || :
	forget "$follower"
}
has_noted() {
	[ "$(tally get jobs/queue/done)" = "$(sed -n '$s/.*"sequence":\([0-9]*\).*/\1/p' "$1")" ]
}
expect_status 0 tally publish queue '"first"'
take one
expect_status 0 tally publish queue '"second"'
take two
[ "$(cat one two | grep -o '"data":.*')" = '"data":"first"}
"data":"second"}' ] || fail "jobs: $(cat one two)"
stop_daemon
echo "$n examples built"
