#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The web interface in headless Chromium, against three nodes. With
# TEST_SCREENSHOTS=DIR, a picture of each state is saved there. TEST_FULL=1
# adds the less common actions and the layout for phones.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require chromium chromedriver python3

# Debian's modules belong to its own interpreter.
for python in /usr/bin/python3 python3 ''; do
	! "$python" -c 'import selenium' 2>/dev/null || break
done
[ -n "$python" ] || require python3-selenium

make_secret
# shellcheck disable=SC2046 # one argument for each port
HOME=$work TMPDIR=$work "$python" -B "$top_srcdir/tests/integ/ui.py" "$work" $(free_ports 7)
