#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# leader.sh NAME ID: wait to become the leader, publish ID in the key NAME, and
# lead until the lease is lost. tally lock then terminates the command.
: "${2:?usage: leader.sh NAME ID}"
# shellcheck disable=SC2016 # expanded by the inner shell
exec tally lock --lease 9 "$1" -- sh -ec '
	tally set -- "$0" "$1"
	exec sleep infinity # the work of the leader goes here' "$1" "$2"
