#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run the examples of the README as an ordinary user, in the directory of a node
# like the one that contrib/quickstart leaves running.
set -eu
# shellcheck source=tests/guides/newcomer
. "${top_srcdir:?}/tests/guides/newcomer"

{
	cat <<-END
		trap '"$work/contrib/dev/node" stop "\$HOME"' EXIT
		"$work/contrib/dev/node" mount "\$HOME"
		export TALLY_SOCKET=\$HOME/sock
		cd
	END
	python3 "$top_srcdir/tests/guides/transcript.py" "$top_srcdir/README"
} >script
follow script
