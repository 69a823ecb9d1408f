#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Everyday commands map only the libraries that they use. Other commands load
# theirs on demand, and say what to install if one is unusable.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

setup() {
	[ "${enable_sanitizers:?}" = no ] || skip "the sanitizers have libraries of their own"
	start_daemon "$work/node"
	tally set colour red
}

# libraries COMMAND...: print those that it loads at any time, except glibc's.
libraries() {
	LD_DEBUG=files "$@" 2>&1 >/dev/null | sed -n 's|.*calling init: .*/\(lib[^./]*\)\.so.*|\1|p' |
		grep -vxE 'lib(c|dl|m|pthread|rt|llhttp|nss_.*)' | sort -u | xargs
}

test_everyday_commands_load_two_libraries() {
	[ "${static_raft:?}" = yes ] || skip "this build uses the shared libraft"
	for command in 'get colour' 'set colour blue' list 'lock job true' 'delete colour'; do
		# shellcheck disable=SC2086 # several words
		prints 'libcjson libsodium' libraries tally $command
	done
	refused 1 colour tally get colour
}

test_an_unusable_library_fails_only_the_commands_that_need_it() {
	tally export keys.tar
	mkdir broken
	touch broken/libarchive.so.13 broken/libssl.so.3
	export LD_LIBRARY_PATH="$work/broken"
	prints red tally get colour
	for command in 'export copy.tar' 'import keys.tar' support-bundle; do
		# shellcheck disable=SC2086 # several words
		not tally $command 2>err
		expect_err 'libarchive.so.13.*; install libarchive'
	done
	not tally -s https://127.0.0.1:1 get colour 2>err
	expect_err 'libssl.so.3.*; install OpenSSL'
}

# stub FILE SOURCE: build a library that overrides some functions.
stub() {
	# shellcheck disable=SC2086 # CC has options
	echo "$2" | $CC -shared -fPIC -o "$1" -x c -
}

test_tallyd_refuses_a_version_before_it_creates_a_file() {
	for version in 0.9.23 0.9.70 1.0.2; do
		stub lmdb.so "char *mdb_version(int *a, int *b, int *c) {
			int v[] = {$(echo $version | tr . ,)}; *a = v[0], *b = v[1], *c = v[2]; return \"\"; }"
		refused 1 "LMDB $version " env LD_PRELOAD=./lmdb.so tallyd -D new -s new.sock
	done
	stub ssl.so 'long OpenSSL_version_num(void) { return 0x40000010; }'
	refused 1 'OpenSSL 4.0.1 ' env LD_PRELOAD=./ssl.so tallyd -D new -s new.sock
	stub xxhash.so 'int XXH_versionNumber(void) { return 703; }'
	refused 1 'xxHash 0.7.3 ' env LD_PRELOAD=./xxhash.so tallyd -D new -s new.sock
	[ ! -e new ] || fail "the data directory was created"
}

# The stub has every function that tally looks up, though none works.
test_a_library_that_is_loaded_later_is_checked_too() {
	mkdir other
	stub other/libssl.so.3 "$(sed -n 's/^\tX(\(.*\)).*/long \1(void) { return 0x40000010; }/p' \
		"$top_srcdir/src/base/openssl.h")"
	not env LD_LIBRARY_PATH=other tally -s https://127.0.0.1:1 get colour 2>err
	expect_err 'OpenSSL 4.0.1 is not supported'
}

run_tests "$@"
