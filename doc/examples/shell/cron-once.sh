#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# cron-once.sh KEY COMMAND...: run a command unless another host has claimed KEY.
# Put the date into KEY, so that each scheduled run has its own:
#
#   0 3 * * * cron-once.sh cron/report/$(date +\%F) /usr/local/bin/report
: "${2:?usage: cron-once.sh KEY COMMAND...}"
key=$1
shift
error=$(tally setnx --ttl 7d -- "$key" "$(uname -n)" 2>&1) && exec "$@"
tally get -- "$key" >/dev/null 2>&1 && exit 0 # claimed by another host
echo "$error" >&2
exit 1
