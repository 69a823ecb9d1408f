#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run the examples of doc/SCRIPTING.md as an ordinary user, and check their output.
set -eu
# shellcheck source=tests/guides/newcomer
. "${top_srcdir:?}/tests/guides/newcomer"
require curl jq sqlite3

{
	cat <<-END
		trap 'cd; "$work/contrib/dev/node" stop "\$HOME"' EXIT
		"$work/contrib/dev/node" mount "\$HOME"
		export TALLY_SOCKET=\$HOME/sock
		cd ~/mnt
	END
	python3 "$top_srcdir/tests/guides/transcript.py" "$top_srcdir/doc/SCRIPTING.md"
} >script
follow script
