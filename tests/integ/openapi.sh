#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# doc/openapi.json is valid OpenAPI, and describes the real responses of every
# operation. See openapi.py.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq
schema=/usr/share/openapi-specification/schemas/v3.0/schema.json
if [ ! -r $schema ] || ! /usr/bin/python3 -c 'import jsonschema'; then
	echo "openapi-specification or python3-jsonschema is not installed"
	exit 77
fi
. "$top_srcdir/tests/lib/sh/cluster.sh"

cat >"$work/tally.yaml" <<END
archive: {dir: $work/archive}
END
for n in 1 2 3; do
	launch $n -c "$work/tally.yaml" --name "db$n" --bootstrap-expect 3 \
		--join "$(peer 1),$(peer 2),$(peer 3)" --listen-private 127.0.0.1:0
done
wait_for_three_voters
PYTHONDONTWRITEBYTECODE=1 /usr/bin/python3 "$top_srcdir/tests/integ/openapi.py" \
	"$top_srcdir/doc/openapi.json" $schema "$work/n1/sock" || fail "see above"
