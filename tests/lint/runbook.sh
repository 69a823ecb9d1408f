#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Check that doc/OPERATIONS.md has one entry per alert. For it and doc/SCALING.md,
# check that a test runs each command block, and that the links and the commands in
# the text exist.
set -euo pipefail
cd "${top_srcdir:?}"
guide=doc/OPERATIONS.md
status=0

complain() {
	echo "FAIL: $guide: $*"
	status=1
}

anchors() {
	sed -n 's/^##* //p' "$1" | tr 'A-Z ' 'a-z-' | tr -cd 'a-z0-9_\n-'
}

rules=contrib/prometheus/alerts.yml
alerts=$(sed -n 's/^ *- alert: //p' $rules)
[ -n "$alerts" ]
diff <(sort <<<"$alerts") <(sed -n '/^## Alerts/,/^## /s/^### //p' $guide | sort) ||
	complain "the entries (>) differ from the alerts (<)"
diff <(echo "${alerts,,}") <(sed -n "s|^ *runbook: $guide#||p" $rules) ||
	complain "the links of the rules (>) differ from their names (<)"

check_guide() { # document, tests...
	guide=$1
	# A block with a language is preceded by <!-- test: NAME -->, or by
	# <!-- not tested: REASON -->.
	awk '/^```./ && previous !~ /^<!-- (test|not tested): .+ -->$/ { print "line " NR; bad = 1 }
		{ previous = $0 }
		END { exit bad }' "$guide" || complain "a command block has no test comment"
	blocks=$(sed -n 's/^<!-- test: \(.*\) -->$/\1/p' "$guide" | sort)
	diff <(echo "$blocks") <(sed -nE 's/^\s*(runbook|join_to) [^ ]+ ([a-z-]+).*/\2/p' \
		"${@:2}" | sort -u) ||
		complain "the blocks (<) differ from those that the tests run (>)"

	while IFS='#' read -r file anchor; do
		file=doc/${file:-${guide#doc/}}
		if [ ! -f "$file" ]; then
			complain "$file does not exist"
		elif [ -n "$anchor" ] && ! anchors "$file" | grep -x -- "$anchor" >/dev/null; then
			complain "$file has no section $anchor"
		fi
	done < <(grep -oP '\]\(\K[^)]+' "$guide" | sort -u)

	manual=$(sed -n 's/\\-/-/g; s/^\.CMD "\([^"]*\)".*/\1/p' doc/man/tally.1)
	while read -r first second; do
		grep -qxE "$first( $second)?" <<<"$manual" || [[ "$first $second" =~ ^(backup\ new|locks|ls) ]] ||
			complain "tally $first $second is not a command"
	done < <(grep -oP '`(sudo )?tally \K[a-z][a-z-]*( [a-z]+)?' "$guide" | sort -u)
}

check_guide doc/OPERATIONS.md tests/guides/runbook tests/ship/runbook.sh
check_guide doc/SCALING.md tests/guides/scaling.sh
exit $status
