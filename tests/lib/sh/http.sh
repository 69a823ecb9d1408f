# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
# HTTP requests with curl; part of common.sh. A TARGET is one of
#	get?key=a	a route below /db/api/v1 on the current daemon's socket
#	/status		any other route on that socket
#	http://...	a URL

# http TARGET [CURL_OPTION...]: print the body. Fails unless the status is below 400.
http() {
	local target="$1"
	shift
	[ -z "${bearer+set}" ] || set -- -H "Authorization: Bearer $bearer" "$@"
	case $target in
	http://* | https://*) set -- "$@" "$target" ;;
	/*) set -- --unix-socket "${TALLY_SOCKET:?}" "$@" "http://tally$target" ;;
	*) set -- --unix-socket "${TALLY_SOCKET:?}" "$@" "http://tally/db/api/v1/$target" ;;
	esac
	curl -sS --fail-with-body --max-time 120 "$@"
}

# with_key API_KEY COMMAND...: its HTTP requests present that key.
with_key() {
	local bearer="$1"
	shift
	"$@"
}

# http_as UID TARGET [CURL_OPTION...]: act for that user, as root's mount does.
http_as() {
	local uid="$1"
	shift
	http "$@" -H "X-Tally-Caller: $uid:$uid"
}

# request TARGET [CURL_OPTION...]: save the body in $work/out, the headers in
# $work/headers, and the status in $http_status, which is 000 without a response.
request() {
	: >"${work:?}/out"
	http_status=$(http "$@" -o "$work/out" -D "$work/headers" -w '%{http_code}' 2>"$work/err") || :
}

# responds STATUS TARGET [CURL_OPTION...]: send that request, and compare.
responds() {
	local expected_status="$1"
	shift
	request "$@"
	[ "$http_status" = "$expected_status" ]
}

# expect_http STATUS TARGET [CURL_OPTION...]: fail unless it responds so.
expect_http() {
	responds "$@" || fail "status $http_status, expected $*: $(cat "$work/out" "$work/err")"
}

# header NAME: print that header of the last saved response.
header() {
	tr -d '\r' <"$work/headers" | sed -n "s/^$1: //Ip"
}

# metric SERIES: print its value. SERIES includes the labels, if it has any. It is
# read from $metrics_url if that is set.
metric() {
	http "${metrics_url:-/metrics}" | awk -v series="$1" '$1 == series { print $2 }'
}

# metric_is SERIES VALUE
metric_is() {
	[ "$(metric "$1")" = "$2" ]
}

# metric_exceeds SERIES INTEGER
metric_exceeds() {
	[ "$(metric "$1")" -gt "$2" ]
}
