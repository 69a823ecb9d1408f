#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Every alert in contrib/prometheus has a unit test, and promtool passes them.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require promtool

cd "$top_srcdir/contrib/prometheus"
promtool check config prometheus.yml
sed -n 's/.*- alert: //p' alerts.yml >"$work/alerts"
[ -s "$work/alerts" ] || fail "found no alerts"
sed -n 's/^  - name: Tally/Tally/p' alerts_test.yml | diff "$work/alerts" - ||
	fail "the alerts (<) and their tests (>) differ"
promtool test rules alerts_test.yml
