#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Check the types of the Python module.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require mypy
mypy --strict --cache-dir /dev/null "$top_srcdir/src/python/tallyfs"
