# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=dash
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

# data_of NAME [OPTION...]: print the data file of a backup.
data_of() {
	local name="$1"
	shift
	http "backups/$name/data" "$@"
}

# added_chunk ID [PARENT]: name a chunk that a backup needs and its parent lacks.
added_chunk() {
	{ [ $# -lt 2 ] || data_of "$2" | tar t; } >"${work:?}/inherited"
	data_of "$1" | tar t | grep /chunks/ | grep -vxFf "$work/inherited" | tail -n 1
}

# contents [OPTION...]: print every key with its value.
contents() {
	tally "$@" ls -r / | while read -r key; do
		echo "$key=$(tally "$@" get "$key")"
	done
}

# start_restored OPTION...: restore a new node and make it the current daemon
# until stop_restored.
start_restored() {
	rm -rf "${work:?}/restored"
	mkdir "$work/restored"
	expect_status 0 tally restore --data-dir "$work/restored/data" "$@"
	original_dir=${daemon_dir-}
	start_daemon "$work/restored"
}

stop_restored() {
	stop_daemon
	[ ! -d "$original_dir" ] || use_daemon "$original_dir"
}

# refuses_restore PATTERN OPTION...: an offline restore fails and leaves nothing.
refuses_restore() {
	local pattern="$1"
	shift
	refused 1 "$pattern" tally restore --data-dir "$work/never" "$@"
	[ ! -e "$work/never" ] || fail "a refused restore left files behind"
}
