#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# quota.sh KEY LIMIT SECONDS: succeed at most LIMIT times in a window of SECONDS,
# across all hosts. The first use starts the window, since --ttl applies only
# when the counter is created.
set -eu
: "${3:?usage: quota.sh KEY LIMIT SECONDS}"
used=$(tally bump --ttl "$3" -- "$1")
[ "$used" -le "$2" ] || {
	echo "quota.sh: $1 is limited to $2 uses in $3 seconds" >&2
	exit 1
}
