#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The result of the random workload of unit/src/repo/test_copies goes through
# the programs: an offline and an online restore, a backup, and dump and load.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # backups and recovery
require jq
[ -x "${top_builddir:?}/tests/unit/src/repo/test_copies" ] || skip "needs the library Check"

# Print all keys and blobs, without what a copy does not preserve.
dump_all() {
	for tenant in default other; do
		tally tenant list | grep -qw $tenant || continue
		for space in /keys/ /blobs/; do
			tally -t $tenant dump $space >records
			jq -c 'del(.revision) | if .type == "dir" then del(.mtime_ns, .atime_ns)
				elif .type == "symlink" then del(.mode) else . end' records
		done
	done
}

test_every_program_copies_the_workload_exactly() {
	TEST_SEED=${TEST_SEED:-1} TEST_COPIES_KEEP=$work/repo "${top_builddir:?}/tests/unit/src/repo/test_copies"
	tally backup verify --archive --from repo
	start_restored --from repo
	dump_all >original
	grep -q '"space":"blobs"' original || fail "the workload has left no blob"
	tally backup download "$(tally backup create)" backup.tar

	for source in repo backup.tar; do
		start_daemon "$work/from-$source"
		tally restore --from "$source" --yes
		dump_all | diff original - || fail "the restore from $source differs"
	done

	start_daemon "$work/loaded"
	for tenant in default other; do
		tally -s restored/sock tenant list | grep -qw $tenant || continue
		[ $tenant = default ] || tally tenant create $tenant
		for space in /keys/ /blobs/; do
			tally -s restored/sock -t $tenant dump $space >records
			tally -t $tenant load records
		done
	done
	dump_all | diff original - || fail "the loaded dump differs"
}

run_tests "$@"
