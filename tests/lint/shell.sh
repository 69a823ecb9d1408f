#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run shellcheck on every shell script.
set -eu
cd "${top_srcdir:?}"
command -v shellcheck >/dev/null || {
	echo "shellcheck is not installed"
	exit 77
}
list=$(mktemp)
trap 'rm -f "$list" "$list.todo"' EXIT
ci=$([ ! -d .ci ] || echo .ci)
# shellcheck disable=SC2086 # absent from the tarball
find $ci contrib doc src daemon fs tests -type f ! -name '*~' \
	! -path 'tests/data/*' | sort >"$list"
n=0
rc=0
while read -r f; do
	case $f in
	*/completion/_*) continue ;; # zsh, which shellcheck cannot parse
	*/completion/*) shell=bash ;;
	*)
		shell=$(sed -n '1s/^#!.*[/ ]\(ba\)\{0,1\}sh\( .*\)\{0,1\}$/\1sh/p' "$f")
		case $f in *.sh | *.sh.in)
			: "${shell:=$(sed -n '2s/^# shellcheck shell=\(bash\)$/\1/p' "$f")}" "${shell:=sh}"
			;;
		esac
		[ -n "$shell" ] || continue
		;;
	esac
	n=$((n + 1))
	echo "$shell $f"
done <"$list" >"$list.todo"
xargs -r -L 1 -P "$(nproc)" shellcheck -x -s <"$list.todo" || rc=1
echo "$n scripts read"
[ "$n" -gt 0 ] || exit 1
exit $rc
