#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# reload.sh KEY: print a setting, and print it again whenever it changes.
set -eu
key=${1:?usage: reload.sh KEY}

load() {
	value=$(tally get -- "$key") || return 0 # retain the last setting
	[ "$value" != "${current-}" ] || return 0
	current=$value
	printf '%s\n' "$value" # apply the setting here
}

# Watch from a revision that precedes the first read, so that no change is lost.
revision=$(tally --json status | jq -e .revision)
load
tally watch --from "$revision" -- "$key" | while read -r _; do load; done
exit 1 # the watch failed, and has reported why
