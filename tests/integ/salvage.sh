#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tally doctor and tally recover on corrupt data directories; see salvage.py.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require python3

python3 "$top_srcdir/tests/integ/salvage.py" "$work"
