#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run the examples of the README as an ordinary user, in a tree that has been built.
set -eu
# shellcheck source=tests/guides/newcomer
. "${top_srcdir:?}/tests/guides/newcomer"

mkdir src
cp -R "$top_srcdir/src/python" src
chmod -R a+rX src
{
	cat <<-'END'
		trap 'fusermount3 -quz ~/demo/mnt || true; kill $! || true; wait' EXIT
	END
	python3 "$top_srcdir/tests/guides/transcript.py" "$top_srcdir/README"
} >script
follow script
