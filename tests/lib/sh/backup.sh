# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Helpers for the backup tests. Source this file after common.sh.
require jq curl

# manifest ID FILTER
manifest() {
	tally --json backup show "$1" | jq -r "$2"
}

# listed FILTER: apply FILTER to every backup and join the results with commas.
listed() {
	tally --json backup list | jq -r "[.backups[] | $1 | tostring] | join(\",\")"
}

# is_listed FILTER EXPECTED
is_listed() {
	[ "$(listed "$1")" = "$2" ]
}

# expect_same ACTUAL EXPECTED
expect_same() {
	[ "$1" = "$2" ] || fail "got '$1', expected '$2'"
}

metric() {
	curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/metrics |
		awk -v name="$1" '$1 == name { print $2 }'
}

has_alarm() {
	tally --json status | jq -e --arg kind "$1" '.alarm_details | any(.kind == $kind)'
}

lacks_alarm() {
	tally --json status | jq -e --arg kind "$1" '.alarm_details | all(.kind != $kind)'
}

# flip FILE: invert a bit near the start of a file.
flip() {
	python3 -c 'import sys
f = open(sys.argv[1], "r+b")
f.seek(20)
b = f.read(1)[0]
f.seek(20)
f.write(bytes([b ^ 0x40]))' "$1"
}

# data_of NAME [OPTION...]: print the data file of a backup.
data_of() {
	data_name=$1
	shift
	curl -sSf --unix-socket "$TALLY_SOCKET" "$@" "http://tally/db/api/v1/backups/$data_name/data"
}

# added_chunk ID [PARENT]: name a chunk that a backup needs and its parent lacks.
added_chunk() {
	{ [ $# -lt 2 ] || data_of "$2" | tar t; } >"${work:?}/inherited"
	data_of "$1" | tar t | grep /chunks/ | grep -vxFf "$work/inherited" | tail -n 1
}

# contents [OPTION...]: print every key with its value.
contents() {
	tally "$@" ls -r '' | while read -r key; do
		echo "$key=$(tally "$@" get "$key")"
	done
}

# start_restored OPTION...: restore a new node and point TALLY_SOCKET at it.
start_restored() {
	rm -rf "${work:?}/restored"
	mkdir "$work/restored"
	expect_status 0 tally restore --data-dir "$work/restored/data" "$@"
	original_pid=${daemon_pid:-} original_socket=$TALLY_SOCKET
	start_daemon "$work/restored"
}

stop_restored() {
	stop_daemon
	daemon_pid=$original_pid TALLY_SOCKET=$original_socket
}

# refuses_restore PATTERN OPTION...
refuses_restore() {
	pattern=$1
	shift
	expect_status 1 tally restore --data-dir "$work/never" "$@"
	expect_err "$pattern"
	[ ! -e "$work/never" ] || fail "a refused restore left files behind"
}
