#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Check the documents: their width, their links, the commands and releases that
# they name, and that a test runs their command blocks.
set -euo pipefail
cd "${top_srcdir:?}"
export LC_ALL=C.UTF-8
status=0

documents=(doc/*.md doc/dev/*.md doc/dev/design/*.md doc/examples/README.md)
how_to=(doc/{INSTALL,HISTORY,FLEET,RECOVERY,MONITORING,OPERATIONS,SECURITY,SCALING,S3,MIGRATION}.md)

complain() {
	echo "FAIL: $*"
	status=1
}

anchors() {
	sed -n 's/^##* //p' "$1" | tr 'A-Z ' 'a-z-' | tr -cd 'a-z0-9_\n-'
}

# Markdown cannot wrap a heading or the row of a table.
check_width() {
	! grep -nE '^[^|#].{100}' "${documents[@]}" || complain "wrap these lines at 100 columns"
	[ "$(wc -l <README)" -le 70 ] || complain "the README exceeds 70 lines"
}

check_links() {
	local document file anchor
	for document in "${documents[@]}"; do
		while IFS='#' read -r file anchor; do
			file=${document%/*}/${file:-${document##*/}}
			if [ ! -e "$file" ]; then
				complain "$document: $file does not exist"
			elif [ -n "$anchor" ] && ! anchors "$file" | grep -x -- "$anchor" >/dev/null; then
				complain "$document: $file has no section $anchor"
			fi
		done < <(grep -oP '\]\(\K(?!https?:)[^)]+' "$document" | sort -u)
		[[ $document == */README.md ]] ||
			grep -qF "(${document#doc/})" doc/README.md ||
			grep -qF "(design/${document#doc/dev/design/})" doc/dev/ARCHITECTURE.md ||
			complain "$document is not in the index"
	done
}

# The files that the design pages name exist, and in the tour `function` (`file`) is defined there.
# shellcheck disable=SC2016 # the backquotes are Markdown
check_sources() {
	local name file
	while read -r file; do
		[ -e "$file" ] || complain "doc/dev names $file, which does not exist"
	done < <(grep -ohP '`\K(src|daemon|fs|tests|contrib)/[\w/.-]+(?=`)' \
		doc/dev/{ARCHITECTURE,CONTRIBUTING}.md doc/dev/design/*.md | grep -v log-N | sort -u)
	while IFS='`' read -r _ name _ file _; do
		grep -qE "^[a-z].*\b$name\(" "$file" || complain "the tour: $name is not in $file"
	done < <(tr '\n' ' ' <doc/dev/ARCHITECTURE.md | grep -oP '`\w+` +\(`[\w/]+\.c`')
}

check_alerts() {
	local rules=contrib/prometheus/alerts.yml guide=doc/OPERATIONS.md alerts
	alerts=$(sed -n 's/^ *- alert: //p' $rules)
	[ -n "$alerts" ]
	diff <(sort <<<"$alerts") <(sed -n '/^## Alerts/,/^## /s/^### //p' $guide | sort) ||
		complain "$guide: the entries (>) differ from the alerts (<)"
	diff <(echo "${alerts,,}") <(sed -n "s|^ *runbook: $guide#||p" $rules) ||
		complain "$rules: the links of the rules (>) differ from their names (<)"
}

# In the how-to guides, a block with a language other than "text" is preceded by
# <!-- test: NAME -->, or by <!-- not tested: REASON -->.
check_blocks() {
	awk '/^```./ && !/^```text/ && previous !~ /^<!-- (test|not tested): .+ -->$/ {
			print FILENAME ":" FNR; bad = 1
		}
		{ previous = $0 }
		END { exit bad }' "${how_to[@]}" || complain "these blocks have no test comment"
	# The blocks named user* are run by the permission tests of the mount.
	diff <(sed -n 's/^<!-- test: \(.*\) -->$/\1/p' "${how_to[@]}" | grep -v ^user | sort) \
		<(sed -nE 's/^\s*(\w+=\S+ |.*\$\()?((runbook|join_to|documented|recipe) \S+|doc_block) ([a-z-]+).*/\4/p' \
			tests/guides/{runbook,{examples,operations,scaling}.sh} tests/{ship,ship/site,portable}/*.sh \
			tests/integ/object_store.sh | sort -u) ||
		complain "the blocks (<) differ from those that the tests run (>)"
}

# Every command and option, in the text and in the blocks, is in tally(1).
check_commands() {
	local guides=(README doc/{TUTORIAL,SCRIPTING,CONCEPTS}.md "${how_to[@]}") manual first second option
	manual=$(sed -n 's/\\-/-/g; s/^\.CMD "\([^"]*\)".*/\1/p' doc/man/tally.1)
	while read -r first second; do
		grep -qxE "$first( $second)?" <<<"$manual" ||
			complain "tally $first $second is not a command"
	done < <(grep -ohP '(`|^ *|\$ |sudo )tally \K(?!tally)[a-z][a-z-]*( [a-z]+)?' "${guides[@]}" |
		sort -u)
	manual=$(sed 's/\\-/-/g' doc/man/tally.1)
	while read -r option; do
		grep -qE -- "$option([^a-z-]|\$)" <<<"$manual" || complain "tally has no option $option"
	done < <(grep -ohP "(^|\`| (?<!-u ))tally [^\`|;'\"]*" "${guides[@]}" | grep -oP ' \K--[a-z-]+' |
		sort -u)
}

# Each "cannot" of the threat model has a test.
check_threats() {
	local map claim name
	map=$(sed -n '/^### The threat model/,/^## /p' doc/dev/TESTING.md)
	while read -r claim; do
		grep -qiF "$claim" <<<"$map" || complain "TESTING.md names no test for: cannot $claim"
	done < <(sed -n '/^| Who | Can | Cannot |/,/^$/p' doc/SECURITY.md | cut -d '|' -f 4 | tr ';' '\n' |
		tail -n +3)
	while read -r name; do
		grep -qF "${name#*::}(" "tests/${name%::*}" || complain "there is no test $name"
	done < <(grep -oP '[\w/.]+::\w+' <<<"$map")
}

# Each generated table has a row besides its heading.
check_benchmarks() {
	awk '/^<!-- bench: / { rows = 0 }
		/^\| / { rows++ }
		/^<!-- end: / && rows < 2 { print FILENAME ":" FNR ": " $3; bad = 1 }
		END { exit bad }' "${documents[@]}" ||
		complain "these tables are empty; run make bench BENCH_ONLY=NAME, or remove the benchmark"
}

# The guides describe the present. A release that is not the first in ChangeLog may
# appear only in the section on migrating from it, and in a benchmark's results.
# shellcheck disable=SC2016 # the program of awk
check_releases() {
	local earlier
	earlier=$(sed -n '1!s/^TallyFS \([0-9.]*\) (.*/\1/p' ChangeLog | sed 's/\./[.]/g' | paste -sd '|')
	[ -n "$earlier" ]
	find README doc -path doc/dev -prune -o -type f ! -name '*.png' -print0 |
		xargs -0 awk -v release="(^|[^0-9.])($earlier)([^0-9.]|[.]([^0-9]|\$)|\$)" '
			FNR == 1 { is_exempt = 0 }
			FILENAME == "doc/MIGRATION.md" && /^## / { is_exempt = /^## From TallyFS / }
			/^<!-- (bench|end): / { is_exempt = /bench:/ }
			{ text = $0; gsub(/\[[^]]*\]\([A-Z.md]*#from-tallyfs-[0-9]+\)/, "", text) }
			!is_exempt && text ~ release { print FILENAME ":" FNR ": " $0; bad = 1 }
			END { exit bad }' || complain "these lines name an earlier release"
}

check_width
check_releases
check_benchmarks
check_threats
check_links
check_sources
check_alerts
check_blocks
check_commands
exit $status
