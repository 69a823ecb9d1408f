#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The corruption campaign; see corruption.py. TEST_ROUNDS sets the number of
# rounds, and TEST_SEED repeats their choices.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require python3

rounds=6 workers=3
[ "${TEST_FULL-}" != 1 ] || rounds=300 workers=6
make_secret
# shellcheck disable=SC2046 # a list of numbers
python3 "$top_srcdir/tests/fault/corruption.py" "$work" \
	"${TEST_SEED:-$(date +%s)}" "${TEST_ROUNDS:-$rounds}" \
	$(free_ports $((3 * workers)))
