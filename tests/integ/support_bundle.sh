#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A support bundle describes the node, and contains no value and no secret.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # monitoring
require jq tar

cd "$work"
secret=HIDDEN-cluster-secret-0123456789abcdef
echo HIDDEN-passphrase >passphrase
chmod 600 passphrase
cat >tally.yaml <<END
instance_secret: $secret
listen: {peer: '127.0.0.1:0'}
log: {level: debug, access: yes}
backup: {passphrase_file: $work/passphrase}
s3: {endpoint: 'http://user:HIDDEN-password@127.0.0.1:1'}
END
AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=HIDDEN-aws start_daemon "$work/node" -c "$work/tally.yaml"
tally key create --role readwrite app >app.key
tally -k app.key set k HIDDEN-value
expect_status 1 tally cas k HIDDEN-old HIDDEN-new
echo HIDDEN-blob | tally blob put b
tally publish topic HIDDEN-event
tally backup new >/dev/null

expect_status 0 tally support-bundle
[ ! -s err ] || fail "warnings: $(cat err)"
bundle=$(cat out)
[ "$(stat -c %a "$bundle")" = 600 ] || fail "other users can read the bundle"
tar xzf "$bundle"
dir=${bundle%.tar.gz}
for file in "$dir"/*.json; do
	jq -e . "$file" >/dev/null || fail "$file is not JSON"
done
jq -e .ready "$dir/status.json"
grep -q 'node ready' "$dir/server.log" || fail "the log is missing"
grep -q '^tally_build_info' "$dir/metrics.txt" || fail "the metrics are missing"
grep -qF 'http://***@127.0.0.1:1' "$dir/config.json" || fail "the endpoint is missing"
! grep -r -e HIDDEN -e "$(cat app.key)" "$dir" || fail "the bundle contains a secret or a value"

tally support-bundle - | tar tz | grep -q '/README$' || fail "no bundle on standard output"
cp "$bundle" copy
expect_status 1 tally support-bundle "$bundle"
cmp "$bundle" copy || fail "an existing file was overwritten"
expect_status 1 tally -k app.key support-bundle refused
stop_daemon
expect_status 3 tally --timeout 1 support-bundle refused
[ ! -e refused ] || fail "a failed command left a file"
