#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Reject words that the glossary in doc/dev/CONTRIBUTING.md replaces, in prose and in
# identifiers. Only words with no legitimate use in this project are listed.
set -eu
cd "${top_srcdir:?}"
words='whoever|somebody|anybody|everybody|folders?|doors?|mend(s|ed)?|shims?|untell|in vain|keepers?|upkeep|census'

status=0
grep -rnIiE "(^|[^a-z])($words)([^a-z]|\$)" --exclude-dir=data \
	--exclude=CONTRIBUTING.md --exclude=words.sh \
	README ChangeLog configure.ac contrib daemon doc fs src tests || status=$?
[ "$status" -ne 0 ] || echo "FAIL: reword these lines; see doc/dev/CONTRIBUTING.md"
[ "$status" -eq 1 ]
