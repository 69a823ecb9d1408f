#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Every alert in contrib/prometheus has a unit test, and promtool passes them,
# also with the labels of the Prometheus Operator.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq promtool

cd "$top_srcdir/contrib/prometheus"
promtool check config prometheus.yml
sed -n 's/.*- alert: //p' alerts.yml >"$work/alerts"
[ -s "$work/alerts" ] || fail "found no alerts"
sed -n 's/^  - name: Tally/Tally/p' alerts_test.yml | diff "$work/alerts" - ||
	fail "the alerts (<) and their tests (>) differ"
promtool test rules alerts_test.yml

# The Prometheus Operator gives each target these labels, and ours of the same
# names become exported_NAME. A PodMonitor's job is NAMESPACE/NAME.
target='namespace="db",service="tallyfs-peers",pod="tallyfs-0",container="tallyd",endpoint="metrics"'
cp alerts.yml "$work"
sed -E -e 's/([{,])(namespace|service|pod|container|endpoint)=/\1exported_\2=/g' \
	-e 's|job="|&db/|' -e "/series: '/s/job=/$target,&/" \
	-e 's/expr: (ALERTS.*)/expr: max without (namespace, service, pod, container, endpoint) (\1)/' \
	-e "s/labels: 'ALERTS/labels: '/" alerts_test.yml >"$work/operator.yml"
# shellcheck disable=SC2016 # Grafana's variables
panel=$(jq -r '.panels[].targets[]?.expr | select(test("endpoint"))' ../grafana/tallyfs.json |
	sed 's/$job/tally/; s/$instance/.*/; s/$__rate_interval/5m/')
cat >>"$work/operator.yml" <<END

  - name: the annotation and the panel that show a displaced label
    interval: 1m
    input_series:
      - {series: 'tally_breaker_open{$target,job="tally",instance="a",exported_service="s3"}', values: 1+0x30}
      - {series: 'tally_endpoint_requests_total{$target,job="tally",exported_endpoint="set"}', values: 0+60x30}
      - {series: 'tally_endpoint_requests_total{job="tally",endpoint="get"}', values: 0+120x30}
    promql_expr_test:
      - expr: '$panel'
        eval_time: 25m
        exp_samples: [{labels: '{endpoint="set"}', value: 1}, {labels: '{endpoint="get"}', value: 2}]
    alert_rule_test:
      - alertname: TallyBreakerOpen
        eval_time: 25m
        exp_alerts:
          - exp_labels: {$(echo "$target" | sed 's/=/: /g'), job: tally, instance: a, exported_service: s3, severity: warning}
            exp_annotations:
              summary: The s3 circuit breaker of a is open
              description: The service is unavailable, or an operator has tripped the breaker. Run tally breaker.
              runbook: doc/OPERATIONS.md#tallybreakeropen
END
promtool test rules "$work/operator.yml"
