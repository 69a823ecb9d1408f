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

run_tests "$@"
