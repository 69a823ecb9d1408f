#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Canaries, new hosts during a halt, and what the reports of a read-only API key
# can do to a rollout.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq curl unshare
unshare --map-root-user --mount true || skip "cannot create a mount namespace"
. "$top_srcdir/tests/lib/sh/mirror.sh"

setup() {
	start_daemon "$work/node"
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

test_canaries_go_first() {
	start_mirror canary web --canary --lease 5m \
		--check 'until [ ! -e hold ]; do sleep 0.1; done; ! grep -q bad live/conf'
	start_mirror other web --check 'cat live/conf >>seen'
	wait_for rollout_is web '[.hosts[].status] == ["current", "current"]'
	touch canary/hold
	tally set web/conf next
	wait_for rollout_is web '[.hosts[] | [.canary, .status]] | sort ==
		[[false, "waiting"], [true, "trying"]]'
	rm canary/hold
	tally rollout web --wait
	tally set web/conf bad
	refused 1 halted tally rollout web --wait
	expect_match 'failed \(canary\)'
	prints goodnext cat other/seen
}

# The halted version has worked on one host, and the key is newer than the halt.
test_a_new_host_gets_the_last_good_version() {
	for host in one two; do tally mirror web $host --once --rollout 1; done
	tally set web/conf bad
	tally mirror web one --once --rollout 1
	refused 1 rejected tally mirror web two --once --rollout 1 --health 'grep good two/conf'
	(umask 077 && tally key create new --role readonly --prefix web/ >new.key)
	start_mirror new web --rollout 1 -u "$url" -k "$work/new.key"
	wait_for rollout_is web 'any(.hosts[]; .status == "waiting" and .version)'
	has_content new/live/conf good
	tally set web/conf fixed
	wait_for has_content new/live/conf fixed
	wait_for rollout_is web 'any(.hosts[]; .status == "current")'
	end_mirror TERM "$mirror_pid"

	# The new host may itself be the one that halts the version.
	tally set web/conf worse
	refused 1 rejected tally mirror web first --once --rollout 1 --check '! grep worse first/conf'
	has_content first/conf fixed

	tally history purge web --yes
	refused 1 'halted, and the last good one cannot be read' tally mirror web late --once
	[ ! -e late/conf ] || fail "the halted version was installed"
}

test_a_single_key_has_a_last_good_version() {
	tally mirror web/conf one --once --rollout 1
	tally set web/conf bad
	refused 1 rejected tally mirror web/conf one --once --rollout 1 --prepare false
	tally mirror web/conf new --once
	has_content new good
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
	on_socket tally rollout web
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
