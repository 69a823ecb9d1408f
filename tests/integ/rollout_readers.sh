#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# What the holder of a read-only API key can do to a rollout with its reports.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq curl
. "$top_srcdir/tests/lib/sh/mirror.sh"

setup() {
	start_daemon "$work/node" --listen-public 127.0.0.1:0
	url="http://$(listener public)"
	tally set web/conf good
	key=$(tally key create edge --role readonly --prefix web/)
}

# report QUERY: send it with $key. curl expands [1-9] and {a,b}.
report() {
	curl -fsS -X POST -H "Authorization: Bearer $key" \
		"$url/db/api/v1/rollout/report?directory=d&$1" >"$work/out"
}

# counts STATE N: the metrics, which may lag, show that many mirrors.
counts() {
	tally metrics | grep '^tally_mirrors' >samples
	[ "$(awk "/state=.$1/"' { n += $NF } END { print n + 0 }' samples)" -eq "$2" ]
}

test_any_error_fails_until_the_key_is_revoked() {
	tally mirror web live --once
	report 'prefix=web/&host=h&error=no%20space'
	refused 1 'h:d: no space' tally rollout web
	report 'prefix=web/&host=h&error=no%20space&stopped=true'
	refused 1 'no space.*rollout forget' tally rollout web --wait

	tally set web/conf next
	version=$(tally --json rollout web | jq -r .version)
	report "prefix=web/&host=h&canary=true&state=waiting&limit=1&lease=300&candidate=$version"
	expect_json '.verdict == "proceed"'
	wait_for counts updating 1
	tally key revoke "$key"
	rollout_is web '[.hosts[].status] == ["stopped"]' || fail "the report remains"
	wait_for counts updating 0
	timeout 60 tally mirror web live --once --rollout 1
	tally rollout web

	key=$(tally key create edge2 --role readonly)
	report 'prefix=web/&host=h&error=again'
	tally key disable "$key"
	refused 1 again tally rollout web
	tally key revoke all
	tally rollout web
}

test_reports_cannot_break_the_metrics() {
	tally mirror web live --once
	report 'host=h&prefix=web/{%01,%02,%3F,%FF,%FE,%22,%5C,%2501,%C3%A9,%ED%A0%80}'
	wait_for counts current 10
	iconv -f UTF-8 -t UTF-8 samples
	expect_equal "$(sort -u samples | grep -c ',prefix="[^"\]*",')" 11
	expect_match 'prefix="web/é/"' samples

	report "host=h&error=e&prefix=web/$(printf '%0200d' 0)[1-200]"
	wait_for counts failing 200
	expect_match 'prefix="web/",state="stopped"\} 1' samples
	[ "$(wc -c <samples)" -lt 20000 ] || fail "the page grows with invented prefixes"
}

run_tests "$@"
