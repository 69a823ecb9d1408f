#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# lock.sh NAME KEY: take a lock, and store a line of input in KEY unless the lock
# was lost in the meantime. tally lock renews the lease and sets TALLY_FENCE,
# which fences the writes of every tally command that it runs.
: "${2:?usage: lock.sh NAME KEY}"
# shellcheck disable=SC2016 # expanded by the inner shell
exec tally lock "$1" -- sh -ec '
	echo "fencing number $TALLY_LOCK_FENCE"
	read -r line
	tally set -- "$0" "$line"' "$2"
