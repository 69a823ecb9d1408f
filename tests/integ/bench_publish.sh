#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Test how `make bench` updates the documents. The driver runs in a copy of the
# source tree, with additional parts that take no time.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq python3

tree=$work/tree
doc=$tree/doc/dev/BENCHMARKS.md
mkdir -p "$tree/doc/dev" "$tree/tests/bench"
cp -r "$top_srcdir"/tests/bench/{run,summary,parts} "$tree/tests/bench"
cp "$top_srcdir"/doc/{BENCHMARKS.md,benchmarks.svg} "$tree/doc"
cp "$top_srcdir/doc/dev/BENCHMARKS.md" "$doc"
chmod -R u+w "$tree"

# No part runs etcd here, and the default setup does not download the peers.
peer_version() {
	mkdir -p "$tree/build-peers/usr/bin"
	printf '#!/bin/sh\necho "etcd Version: %s"\n' "$1" >"$tree/build-peers/usr/bin/etcd"
	chmod +x "$tree/build-peers/usr/bin/etcd"
}

bench() { # VARIABLE=VALUE...
	env -u TEST_STRICT -u BENCH_SMOKE -u BENCH_UPDATE top_srcdir="$tree" BENCH_DIR="$work" BENCH_ROUNDS=3 BENCH_SECONDS=2 \
		"$@" bash "$tree/tests/bench/run"
}
remember() { rm -rf "$work/before" && cp -r "$tree/doc" "$work/before"; }
unchanged() { diff -r "$work/before" "$tree/doc" || fail "$1 changed the documents"; }

diff <(sed -n 's/^bench_\([a-z_0-9]*\)() {$/\1/p' "$tree"/tests/bench/parts/* | sort) \
	<(sed -n 's/^<!-- bench: \(.*\) -->$/\1/p' "$doc" | sort) ||
	fail "the parts (<) differ from the tables in doc/ (>)"

remember
python3 "$tree/tests/bench/summary" "$tree/doc"
unchanged 'deriving the summary again'

cat >"$tree/tests/bench/parts/test" <<'END'
bench_test_good() {
	require etcd
	for n in 1 "$RATE" 900; do record ours "$n"; done
	record theirs 100
	row_ops 'a \n & b' ours peer theirs
}
bench_test_failing() {
	echo '| partial | | | |'
	false
	echo '| unreachable | | | |'
}
bench_test_skipped() { skip 'not here'; }
bench_unlisted() { touch "$BENCH_DIR/ran"; }
END
for part in failing good skipped; do
	printf '%s\n' "<!-- bench: test_$part -->" "old $part" "<!-- end: test_$part -->" "after $part"
done >>"$doc"

remember
peer_version 3.4.23
expect_status 1 bench BENCH_ONLY=test_good RATE=200
expect_err 'etcd 3.5 or later is needed'
unchanged 'an old etcd'
peer_version 3.5.16

for settings in BENCH_UPDATE=0 BENCH_SMOKE=1 'BENCH_SMOKE=1 BENCH_UPDATE=1'; do
	# shellcheck disable=SC2086 # several settings
	expect_status 0 bench BENCH_ONLY=test_good RATE=200 $settings
	grep -F '| 200/s | peer: 100/s | 2.00 |' "$work/out"
	unchanged "$settings"
done
expect_status 1 bench BENCH_ONLY=test_good BENCH_UPDATE=no
expect_err 'must be 0 or 1'

# Missing markers are reported before anything is measured.
expect_status 1 bench BENCH_ONLY='test_good unlisted' RATE=200
expect_err '<!-- bench: unlisted -->'
[ ! -e "$work/ran" ] || fail "a part without a table ran"
unchanged 'a part without a table'

# Only the part that succeeds is replaced.
expect_status 1 bench BENCH_ONLY=test RATE=200
expect_err 'failed parts: test_failing$'
diff "$work/before/dev/BENCHMARKS.md" "$doc" | grep '^[<>]' >"$work/changes" || :
cat "$work/changes"
[ "$(grep '^<' "$work/changes")" = '< old good' ] || fail "other text was removed"
[ "$(grep -c '^> |' "$work/changes")" -eq 3 ] || fail "other rows were added"
grep -xF '> | a \n & b | 200/s | peer: 100/s | 2.00 |' "$work/changes"
# The caption is wrapped, and is the only other text.
sed -n 's/^> \([^|]\)/\1/p' "$work/changes" | paste -sd ' ' |
	grep -E '^[0-9-]{10}; TallyFS [0-9.]+, etcd [0-9][^;]*; [0-9]+ processors .*; median of 3 rounds of 2 s\.$'

# The next run replaces the table.
remember
expect_status 0 bench BENCH_ONLY=test_good RATE=300
[ "$(wc -l <"$doc")" -eq "$(wc -l <"$work/before/dev/BENCHMARKS.md")" ] || fail "the table was not replaced"
grep -F '| 300/s | peer: 100/s | 3.00 |' "$doc"

# New figures reach the summary and its chart, and a loss is shown as one.
cat >"$tree/tests/bench/parts/test_commands" <<'END'
bench_headline_commands() {
	record slow 50
	record fast 2
	row_less '`tally get`' ms 1 slow '`etcdctl get`' fast
	row_less '`echo >keys/k`' ms 1 fast '`etcdctl put`' slow
}
END
expect_status 0 bench BENCH_ONLY=headline_commands
grep -F '| 50.0 ms | 2.0 ms | **25 times worse** |' "$tree/doc/BENCHMARKS.md"
grep -F '| 2.0 ms | 50.0 ms | 25 times better |' "$tree/doc/BENCHMARKS.md"
grep -F '>25 times worse<' "$tree/doc/benchmarks.svg"

# Without its end marker, the rest of the document would be lost.
sed -i '/<!-- end: test_good -->/d' "$doc"
remember
expect_status 1 bench BENCH_ONLY=test_good RATE=400
unchanged 'a table without an end'
