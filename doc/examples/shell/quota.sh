#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# quota.sh KEY LIMIT SECONDS: succeed at most LIMIT times in each window of
# SECONDS, across all hosts. Each window has a counter of its own, which expires.
set -eu
: "${3:?usage: quota.sh KEY LIMIT SECONDS}"
used=$(tally bump --ttl "$(($3 * 2))" -- "$1/$(($(date +%s) / $3))")
[ "$used" -le "$2" ] || {
	echo "quota.sh: $1 is limited to $2 uses in $3 seconds" >&2
	exit 1
}
