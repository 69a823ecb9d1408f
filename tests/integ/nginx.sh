#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# contrib/nginx/tally.conf under the real nginx, in front of three nodes, and
# contrib/rolling-restart over TCP.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
PATH=$PATH:/usr/sbin
require curl jq nginx openssl python3
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/rolling.sh"

# shellcheck disable=SC2046 # a list of ports
set -- $(free_ports 7)
front=$7
public_ports="$1 $2 $3" private_ports="$4 $5 $6"
public() { echo "127.0.0.1:$(echo "$public_ports" | cut -d ' ' -f "$1")"; }
private() { echo "127.0.0.1:$(echo "$private_ports" | cut -d ' ' -f "$1")"; }
nodes="http://$(private 1) http://$(private 2) http://$(private 3)"

# With a short drain_timeout, only the script's wait saves a slow transfer.
cat >"$work/tally.yaml" <<END
drain_timeout: 3
listen:
  proxies: ["127.0.0.1"]
END
start_node() {
	launch "$1" -c "$work/tally.yaml" --bootstrap-expect 3 --join "$(peer 1),$(peer 2),$(peer 3)" \
		--listen-public "$(public "$1")" --listen-private "$(private "$1")"
	echo "http://$(private "$1")" >"$work/n$1/address"
}
for n in 1 2 3; do start_node $n; done

# Change only what the file tells its users to change.
mkdir "$work/nginx"
cd "$work/nginx"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=tally \
	-addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem 2>/dev/null
sed -e "s/db1.example.com:8080/$(public 1)/; s/db2.example.com:8080/$(public 2)/" \
	-e "s/db3.example.com:8080/$(public 3)/; s/listen 443/listen 127.0.0.1:$front/" \
	-e "s|/etc/ssl/certs/[^;]*|$PWD/cert.pem|; s|/etc/ssl/private/[^;]*|$PWD/key.pem|" \
	"$top_srcdir/contrib/nginx/tally.conf" >tally.conf
cat >nginx.conf <<END
daemon off;
master_process off;
pid $PWD/pid;
events {}
http {
	access_log off;
	$(for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path $PWD/$kind;"; done)
	include $PWD/tally.conf;
}
END
nginx -e "$PWD/log" -c "$PWD/nginx.conf" &
daemon_pids="$daemon_pids $!"
wait_for_three_voters
on 1 key create --role admin operator >admin.key
on 1 key create client >client.key
export TALLY_CA="$PWD/cert.pem"
client() {
	python3 "$top_srcdir/tests/integ/nginx.py" "$front" client.key "$@"
}
wait_for tally -u "https://127.0.0.1:$front" -k client.key set through nginx

echo "TLS, streams, WebSockets, blobs and the client's address"
client features

echo "the script reports why it is refused, and restarts nothing"
refused() {
	# shellcheck disable=SC2086 # a list of nodes
	expect_status 1 env TALLY_KEY="$1" "$top_srcdir/contrib/rolling-restart" -c 'touch ran' $2
	expect_err "$3"
	[ ! -e ran ] || fail "a node was restarted"
}
sed 's/....$/AAAA/' admin.key >wrong.key
refused wrong.key "$nodes" 'authentication failed on http'
refused client.key "$nodes" 'permission denied on http'
refused admin.key "http://$(public 1)" 'permission denied on http'
refused missing.key "$nodes" 'cannot open key file'
# shellcheck disable=SC2086 # a list of nodes
expect_status 1 "$top_srcdir/contrib/rolling-restart" -c 'touch ran' $nodes
expect_err 'authentication failed'

echo "a node whose restart command fails returns to service"
# shellcheck disable=SC2086 # a list of nodes
expect_status 1 env TALLY_KEY=admin.key "$top_srcdir/contrib/rolling-restart" -d 0 -c false $nodes
expect_err 'the restart command failed'
wait_for_three_voters

# under_load KINDS COMMAND...: no request may fail or be applied twice.
under_load() {
	rm -f started stop
	client load "$1" &
	load=$!
	daemon_pids="$daemon_pids $load"
	shift
	wait_for test -e started
	"$@"
	touch stop
	wait $load || fail "requests failed during: $*"
	forget $load
}

echo "a rolling restart"
export TALLY_KEY="$PWD/admin.key"
# shellcheck disable=SC2086 # a list of nodes
under_load counter,events,lock,blob,slow_blob roll -d 1 -p 1 $nodes
unset TALLY_KEY
[ "$(sort -u "$work/restarted" | grep -c ' 127.0.0.1$')" = 3 ] || fail "restarted: $(cat "$work/restarted")"
[ "$(grep -c pausing "$work/rolling")" = 2 ] || fail "$(cat "$work/rolling")"

echo "a crash of each node"
# A node that reports readiness must serve the very next request.
has_become_ready() {
	codes=$(curl -s -o /dev/null -o /dev/null -w '%{http_code} ' -H "Authorization: Bearer $(cat client.key)" \
		"http://$(public "$1")/readyz" "http://$(public "$1")/db/api/v1/get?key=through")
	[ "${codes%% *}" = 200 ]
}
# nginx tries each node twice, which covers one crash but not all three. So let
# every client finish its request before the next one.
all_were_served() { [ "$(find . -name 'served.*' | wc -l)" = 5 ]; }
crash_each() {
	for n in 1 2 3; do
		rm -f served.*
		wait_for all_were_served
		crash $n
		start_node $n
		wait_for has_become_ready $n
		[ "$codes" = '200 200 ' ] || fail "node $n was ready, but responded with $codes"
		wait_for_three_voters
	done
}
under_load counter,events,lock crash_each

echo "without nodes, a blob gets an error in the API's format"
crash 1 2 3
curl -s --cacert cert.pem "https://127.0.0.1:$front/db/api/v1/blob/get?key=a" |
	jq -e '.code == "TALLY_EAGAIN"' >/dev/null || fail "no TALLY_EAGAIN"
