#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A real Prometheus scrapes three nodes with the configuration in contrib/. Every
# query of the Grafana dashboard returns data, and a killed node raises alerts.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require curl jq openssl prometheus promtool python3

contrib=$top_srcdir/contrib
# shellcheck disable=SC2046 # four ports
set -- $(free_ports 4)
server=127.0.0.1:$1
m1=127.0.0.1:$2 m2=127.0.0.1:$3 m3=127.0.0.1:$4
export no_proxy=127.0.0.1

# Only the targets and the periods differ from the files that users get.
start_prometheus() {
	mkdir "$work/prometheus"
	sed "s/db1:9464/$m1/; s/db2:9464/$m2/; s/db3:9464/$m3/; s/_interval: 15s/_interval: 1s/" \
		"$contrib/prometheus/prometheus.yml" >"$work/prometheus/prometheus.yml"
	sed 's/^\( *for:\) [12]m$/\1 2s/' "$contrib/prometheus/alerts.yml" >"$work/prometheus/alerts.yml"
	prometheus --config.file "$work/prometheus/prometheus.yml" --web.listen-address "$server" \
		--storage.tsdb.path "$work/prometheus/data" >"$work/prometheus/log" 2>&1 &
	track $!
}

# returns QUERY: succeed if the result has a sample that is a number.
returns() {
	curl -sSf -m 30 --data-urlencode "query=$1" "http://$server/api/v1/query" |
		jq -e 'any(.data.result[]; .value[1] != "NaN")'
}

make_traffic() {
	on 1 set k v && on 2 get k && ! on 3 get absent && ! on 3 incr k
}

exposition_passes_promtool() {
	curl -sSf "http://$m1/metrics" >"$work/metrics"
	promtool check metrics <"$work/metrics"
	[ "$(grep -vc '^#' "$work/metrics")" -lt 1000 ] || fail "too many series"
}

rules_and_documents_name_real_metrics() {
	sed -n 's/^# TYPE \([a-z_]*\) .*/\1/p' "$work/metrics" >"$work/families"
	grep -ohE '\b(tally|process)_[a-z_]*[a-z]\b' "$contrib/prometheus/alerts.yml" \
		"$contrib/grafana/tallyfs.json" "$contrib/daily-check" "$top_srcdir/doc/MONITORING.md" \
		"$top_srcdir/doc/APPENDIX.md" |
		sed -E 's/_(bucket|sum|count)$//' | sort -u >"$work/named"
	[ "$(wc -l <"$work/named")" -gt 50 ] || fail "found too few metric names"
	! grep -vxF -f "$work/families" "$work/named" || fail "these metrics do not exist"
}

has_data() {
	make_traffic && returns "$1"
}

every_dashboard_query_returns_data() {
	# shellcheck disable=SC2016 # Grafana's variables
	jq -r '.panels[].targets[]?.expr' "$contrib/grafana/tallyfs.json" |
		sed 's/$job/tally/g; s/$instance/.*/g; s/$__rate_interval/1m/g' >"$work/queries"
	[ "$(wc -l <"$work/queries")" -ge 25 ] || fail "the dashboard has too few queries"
	while read -r query; do
		returns "$query" >/dev/null || wait_for has_data "$query"
	done <"$work/queries"
}

certificate_expiry_is_reported() {
	wait_for returns "ALERTS{alertname=\"TallyCertificateExpiring\",instance=\"$m1\"}"
	openssl req -x509 -newkey ed25519 -nodes -days 90 -subj /CN=localhost \
		-keyout "$work/key.pem" -out "$work/cert.pem" 2>/dev/null
	on 1 reload
	expiry=$(date -d "$(openssl x509 -noout -enddate -in "$work/cert.pem" | cut -d= -f2)" +%s)
	wait_for returns "tally_tls_certificate_expiry_timestamp_seconds == $expiry"
	wait_for returns 'absent(ALERTS{alertname="TallyCertificateExpiring"})'
}

a_killed_node_raises_alerts() {
	wait_for returns 'absent(ALERTS{alertname=~"TallyNodeDown|TallyMemberUnreachable"})'
	wait_for "$contrib/daily-check" "$m1" "$m2" "$m3"
	crash 3
	wait_for returns "ALERTS{alertname=\"TallyNodeDown\",alertstate=\"firing\",instance=\"$m3\"}"
	wait_for returns 'ALERTS{alertname="TallyMemberUnreachable",alertstate="firing",name="n3"}'
	expect_status 1 "$contrib/daily-check" "$m1" "$m3"
	for line in 'members: *3$' 'memory: *[1-9]' 'alarm: *unreachable on n3' "$m3: unreachable"; do
		grep -q "$line" "$work/out" || fail "daily-check printed: $(cat "$work/out")"
	done
	curl -sSf "http://$server/api/v1/rules" | jq -e 'all(.data.groups[].rules[]; .health != "err")'
}

openssl req -x509 -newkey ed25519 -nodes -days 3 -subj /CN=localhost \
	-keyout "$work/key.pem" -out "$work/cert.pem" 2>/dev/null
echo "tls: {cert: $work/cert.pem, key: $work/key.pem}" >"$work/tls.yaml"
start_prometheus
launch_member 1 --listen-metrics "$m1" -c "$work/tls.yaml" --listen-private 127.0.0.1:0
launch_member 2 --listen-metrics "$m2"
launch_member 3 --listen-metrics "$m3"
wait_for_three_voters
wait_for make_traffic
on 1 backup new >/dev/null
wait_for returns 'sum(up) == 3'
exposition_passes_promtool
rules_and_documents_name_real_metrics
every_dashboard_query_returns_data
certificate_expiry_is_reported
a_killed_node_raises_alerts
