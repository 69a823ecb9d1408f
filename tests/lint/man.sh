#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check that each program has a man page that renders without warnings and
# documents every option in the program's help.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "${top_srcdir:?}/doc/man"
command -v groff >/dev/null || {
	echo "groff is not installed"
	exit 77
}
rc=0
pages=0
for page in *.[0-9]; do
	pages=$((pages + 1))
	groff -man -Tutf8 -ww "$page" 2>"$dir/warnings" >/dev/null
	groff -man -Tascii -rLL=80n -rHY=0 -P-cbou "$page" \
		>"$dir/${page%.*}.txt" 2>/dev/null
	[ ! -s "$dir/warnings" ] || {
		cat "$dir/warnings"
		rc=1
	}
done

# help PROGRAM: print all of its help texts.
help() {
	"$1" --help
	[ "$1" != tally ] || tally help all | sed -n 's/^  \([a-z]\+\( [a-z]\+\)\?\) .*/\1/p' |
		while read -r command; do
			# shellcheck disable=SC2086 # a command may be two words
			tally help $command
		done
}

options=0
for program in tallyd tally $([ "${enable_fs:?}" = no ] || echo tallyfs); do
	[ -f "$dir/$program.txt" ] || {
		echo "no man page for $program"
		rc=1
		continue
	}
	help "$program" | grep -oE -e \
		'(^|[ ,|[])(-[A-Za-z]|--[a-z][a-z0-9-]*|-o [a-z_]+)\b' |
		sed 's/^[][ ,|]*//; s/^-o //' | sort -u >"$dir/options"
	while read -r option; do
		options=$((options + 1))
		grep -qE -e "(^|[^a-z-])$option([^a-z-]|\$)" "$dir/$program.txt" || {
			echo "the man page of $program does not document $option"
			rc=1
		}
	done <"$dir/options"
done
echo "$pages pages and $options options read"
[ "$pages" -gt 0 ] && [ "$options" -gt 0 ] || exit 1
exit $rc
