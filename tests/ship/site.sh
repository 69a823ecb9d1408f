#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A small site that is built from the guides, and does ordinary work through a year
# of chores and mishaps; see "The site" in doc/dev/TESTING.md.
#
# usage: tests/ship/site.sh [EVENT...]    live through these events of site/year.sh, or all
#        tests/ship/site.sh --keep FILE   only start it; `FILE COMMAND...` then runs a
#                                         command or function in it, and `FILE stop` ends it
set -eu
top_srcdir=$(cd "$(dirname "$0")/../.." && pwd)
: "${top_builddir:=$top_srcdir/build-check/ship}"
PATH=$PATH:$top_srcdir/build-tools/bin
. "$top_srcdir/tests/ship/lib.sh"
. "$top_srcdir/tests/guides/runbook"
. "$top_srcdir/tests/lib/sh/minio.sh"
. "$top_srcdir/tests/ship/site/build.sh"
. "$top_srcdir/tests/ship/site/checks.sh"
. "$top_srcdir/tests/ship/site/year.sh"
require systemd-nspawn jq python3 openssl mkfs.ext4

stop() {
	touch "$work/stop"
}

# write_entry FILE: the script has this shell's state, but reads site/ again, so that
# an event can be edited while the site runs.
write_entry() {
	{
		declare -p top_srcdir work cache cgroups machines PATH no_proxy "${!AWS_@}" "${!minio_@}"
		declare -f
		printf '. %q\n' "$top_srcdir"/tests/ship/site/{build,checks,year}.sh
		echo 'daemon_pids=; "$@"'
	} >"$work/enter"
	cat >"$1" <<-END
		#!/bin/sh
		exec nsenter --target $outer_pid --mount --net --pid=/proc/$outer_pid/ns/pid_for_children \\
			bash -eu "$work/enter" "\$@"
	END
	chmod +x "$1"
}

if [ "${1-}" = --keep ]; then
	[[ $# -eq 2 && ! -e $2 ]] || fail "--keep needs the name of a file that does not exist"
	create_hosts
	write_entry "$2"
	# A site that is only half built is worth examining too.
	bash -eu "$work/enter" build_site || step "the site is incomplete"
	step "the site is running; try: $2 on db1 tally status"
	until [ -e "$work/stop" ]; do sleep 1; done
	rm "$2"
elif [ $# -eq 0 ]; then
	set -o pipefail
	halves=() failed=
	for n in 0 1; do
		# shellcheck disable=SC2086 # a list of names
		(bash "$0" ${year[n]} 2>&1 | sed -u "s/^FAIL/& in half $((n + 1))/; t; s/^/$((n + 1)): /") &
		halves+=($!)
	done
	for pid in "${halves[@]}"; do wait "$pid" || failed=yes; done
	[ -z "$failed" ] || fail "the site has not lasted the year"
else
	for event; do
		[[ " ${year[*]} " == *" $event "* ]] || fail "there is no event $event; choose from: ${year[*]}"
	done
	create_hosts
	build_site
	live "$@"
fi
