#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run contrib/quickstart as an ordinary user and verify the data it stores. Then
# update, back up and restore that data under concurrent writes.
set -eu
# shellcheck source=tests/guides/newcomer
. "${top_srcdir:?}/tests/guides/newcomer"
export LC_ALL=C

# attributes DIR: list the metadata that cp -a preserves for any user.
attributes() {
	find "$1" -type f -printf '%P %m %s %T@\n' -o -type l -printf '%P %l\n' \
		-o -printf '%P %y %m %T@\n' | sort
}

expect_headers() {
	diff -r /usr/include/linux "$mnt/keys/linux"
	diff <(attributes /usr/include/linux) <(attributes "$mnt/keys/linux")
	tar -C /usr/include -df "$mnt/blobs/linux.tar"
}

# Add 25 to the counter with compare-and-swap, retrying only on conflicts.
increment() {
	local left=25 n error
	while [ "$left" -gt 0 ]; do
		n=$(<"$mnt/keys/counter")
		if error=$(printf '{"key":"counter","old_value":"%d","new_value":"%d"}\n' \
			"$n" $((n + 1)) 2>&1 >"$mnt/ctl/cas"); then
			left=$((left - 1))
		else
			[[ $error == *'Operation canceled'* ]] || fail "$error"
		fi
	done
}

write_until_stopped() {
	local n=0
	until [ -e stop ]; do echo $((++n)) >"$mnt/keys/beat"; done
}

# --once leaves nothing behind.
expect_status 0 contrib/quickstart --no-build --once
[ -z "$(ls -A tmp)" ] || fail "--once left $(ls -A tmp)"

# Without FUSE, the demonstration uses the CLI.
if [ "$EUID" -eq 0 ]; then
	chmod 600 /dev/fuse # in this test's own namespace
	expect_status 0 as_user contrib/quickstart --no-build --once
	chmod 666 /dev/fuse
	expect_match '^Skipping the mount'
	expect_match '^200$'
	expect_equal "$(grep -cx db1.example.org out)" 3
fi

expect_status 0 as_user contrib/quickstart --no-build
demo=$(echo "$work"/tmp/*)
daemon_pids=$(cat "$demo/pid")
mounts=$demo/mnt
cat out
[ "$(wc -l <out)" -le 60 ] || fail "the output is too long"
grep -q 'ctl/cas: compar' out || fail "the failed comparison was not shown"
export TALLY_SOCKET=$demo/sock
url=$(grep -o 'http://127.0.0.1:[0-9]*/ui/' out)
curl -sSf "$url" | grep -q '<title>TallyFS' || fail "no web interface at $url"
key=$(eval "$(grep '^  tally key create' out)" | grep -o 'tally_[^ ]*' | head -n 1)
curl -sSf -H "Authorization: Bearer $key" "${url%ui/}dashboard" | grep -q STORE ||
	fail "the instructions for signing in do not work"
start_mount original
expect_headers
expect_value "$mnt/keys/counter" 200

writers=()
for _ in {1..8}; do
	increment &
	writers+=($!)
done
for pid in "${writers[@]}"; do wait "$pid"; done
expect_status 1 tally cas counter wrong 0
expect_value "$mnt/keys/counter" 400

write_until_stopped &
writer=$!
wait_for test -s "$mnt/keys/beat"
before=$(tally get beat)
echo busy >"$mnt/backups/new"
after=$(tally get beat)
touch stop
wait "$writer"
[ "$after" -gt "$before" ] || fail "the backup blocked the writer"
jq -e .ok "$mnt/backups/latest/verify"
expected=$(jq -c '[.entries, .state_hash]' "$mnt/backups/latest/manifest.json")
mkdir second
tally restore --from "$mnt/backups/latest/data" --data-dir second/data
stop_mount
as_user contrib/dev/node stop "$demo"
daemon_pids=

start_daemon "$work/second"
[ "$(tally --json status | jq -c '[.store.entries, .state_hash]')" = "$expected" ] ||
	fail "the restored state differs from the manifest"
beat=$(tally get beat)
((before <= beat && beat <= after)) || fail "restored $beat, expected $before to $after"
start_mount restored
expect_headers
stop_mount
stop_daemon
