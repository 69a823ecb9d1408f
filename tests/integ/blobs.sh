#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Blobs on one node: HTTP and CLI access, backup and restore, interrupted
# uploads, and corrupt chunks.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

setup() {
	head -c 4300001 /dev/urandom >"$work/file"
	start_daemon "$work/a"
	tally history limits --bytes off --yes >/dev/null
}

# chunks DIR: list the node's chunk files.
chunks() {
	find "$1"/data/blobs/?? -type f | sort
}

has_chunks() {
	[ "$(chunks "$1" | wc -l)" -eq "$2" ]
}

# Uploads must not race with a short grace period, so it starts only now.
expect_all_collected() {
	stop_daemon
	start_configured a 'blobs: {grace: 1}'
	wait_for has_chunks "$work/a" 0
}

test_http() {
	expect_http 200 'blob/set?key=a/file' -T file
	expect_equal "$(header X-Blob-Already-Exists)" false
	http 'blob/get?key=a/file' | cmp - file
	# This range spans two chunks.
	http 'blob/get?key=a/file' -r 4194300-4194309 >range
	tail -c +4194301 file | head -c 10 | cmp - range
	expect_http 200 'blob/get?key=a/file' -I
	expect_equal "$(header Content-Length)" "$(wc -c <file)"
	expect_http 304 'blob/get?key=a/file' -H "If-None-Match: $(header ETag)"
	# Chunked encoding, without Content-Length.
	http 'blob/set?key=b' -H 'Transfer-Encoding: chunked' -T - <file
	http 'blob/get?key=b' | cmp - file
	# A multipart form whose file resembles the boundary.
	{ printf 'x\r\n--\r\n\r\n--------' && cat file && printf '\r\n-'; } >odd
	expect_http 200 blob/set -F key=form/odd -F blob=@odd
	expect_match revision
	http 'blob/get?key=form/odd' | cmp - odd
	expect_http 400 blob/set -F blob=@odd
	# Preconditions are enforced.
	expect_http 409 'blob/set?key=b' -H 'If-None-Match: *' -T file
	# A blob cannot refer to missing chunks or be written as a value.
	head -c 32 /dev/zero >digest
	expect_http 404 'blob/commit?key=c&size=5' --data-binary @digest
	expect_http 400 'fs/write?path=c&space=blobs' -d x
}

test_cli() {
	tally blob put x/empty /dev/null
	tally blob put x/file "$work/file"
	tally blob get x/file "$work/copy"
	cmp "$work/file" "$work/copy"
	tally blob get x/file | cmp - "$work/file"
	# A download preserves the type and mode of an existing file, and concurrent
	# downloads each produce the complete content.
	mkdir "$work/got"
	mkfifo "$work/got/pipe"
	tally blob get x/file "$work/got/pipe" &
	cmp "$work/got/pipe" "$work/file"
	wait $!
	tally blob get x/file /dev/stdout | cmp - "$work/file"
	echo old >"$work/got/old"
	chmod 640 "$work/got/old"
	ln -s old "$work/got/link"
	tally blob get x/empty "$work/got/link" &
	tally blob get x/file "$work/got/link"
	wait $!
	tally blob get x/file "$work/got/link"
	cmp "$work/got/old" "$work/file"
	[ -L "$work/got/link" ] || fail "a link was replaced"
	[ "$(stat -c %a "$work/got/old")" = 640 ] || fail "$(stat "$work/got/old")"
	# The link also remains if its target has lost its name, as in that race.
	exec 7<"$work/got/old"
	rm "$work/got/old"
	ln -sf /dev/fd/7 "$work/got/link"
	tally blob get x/empty "$work/got/link"
	[ -L "$work/got/link" ] || fail "the link to an unlinked file was replaced"
	cmp /dev/fd/7 /dev/null
	exec 7<&-
	rm -r "$work/got"
	[ -z "$(tally blob get x/empty)" ] || fail "the empty blob has content"
	expect_status 0 tally blob ls x
	expect_out "/blobs/x/empty
/blobs/x/file"
	expect_status 1 tally blob get x/none "$work/none"
	[ ! -e "$work/none" ] || fail "a missing blob created a file"
	tally blob rm x/empty
	expect_status 1 tally blob rm x/empty
	# Blobs are not part of the keys namespace.
	[ -z "$(tally ls)" ] || fail "blobs are listed as keys"
}

test_backup_and_corrupt_chunks() {
	tally blob put x/file file
	http 'fs/symlink?space=blobs&path=x/link&target=file' -X POST
	id=$(tally backup new blobs)
	tally backup verify "$id" >/dev/null
	tally backup download "$id" "$work/backup"
	mkdir "$work/b"
	tally restore --from "$work/backup" --data-dir "$work/b/data" >/dev/null
	start_daemon "$work/b"
	http 'blob/get?key=x/file' | cmp - "$work/file"
	tally blob verify x/file >"$work/out"
	expect_match '^damaged  *0'
	http 'fs/read?space=blobs&path=x/link' | grep -q '"data":"file"'
	# A corrupt chunk is never served.
	chunk=$(chunks "$work/b" | head -n 1)
	printf corrupted | dd of="$chunk" conv=notrunc bs=1 seek=100 2>/dev/null
	refused 1 'corrupt' tally blob verify x/file
	expect_status 1 tally blob get x/file "$work/bad"
	[ ! -e "$work/bad" ] || fail "a corrupt blob created a file"
	# Uploading the file again repairs it.
	tally blob put x/again "$work/file"
	tally blob get x/file | cmp - "$work/file"
	stop_daemon
}

# Chunks of an interrupted upload are invisible and last for the grace period.
test_unused_chunks_are_collected() {
	for key in a/file b x/file; do tally blob put $key file; done
	n=2 # all blobs share the same two chunks
	wait_for has_chunks "$work/a" "$n"
	head -c 4400000 /dev/urandom >"$work/other"
	mkfifo "$work/pipe"
	http 'blob/set?key=cut' -T - <"$work/pipe" >/dev/null 2>&1 &
	sender=$!
	exec 9>"$work/pipe"
	cat "$work/other" >&9
	wait_for has_chunks "$work/a" $((n + 1))
	kill_daemon
	exec 9>&-
	wait "$sender" || :
	start_configured a 'blobs: {grace: 1}'
	expect_status 1 tally blob get cut
	wait_for has_chunks "$work/a" "$n"
	tally blob get a/file | cmp - "$work/file"
	# The chunks of a deleted blob are collected unless another blob uses them.
	tally blob rm a/file
	tally blob rm b
	tally blob get x/file | cmp - "$work/file"
	tally blob rm x/file
	wait_for has_chunks "$work/a" 0
}

# Interrupt more uploads than there are slots; no slot may leak.
test_too_large_uploads_leak_no_slot() {
	stop_daemon
	start_configured a 'max_blob_size: 1M'
	for n in 1 2 3 4 5 6 7 8 9; do
		for header in Expect: 'Transfer-Encoding: chunked'; do
			expect_http 413 "blob/set?key=large$n" -H "$header" -T file
		done
	done
	tally blob put small a.yaml
	tally blob rm small
	expect_all_collected
}

# places KEY OTHER_KEY ADDRESS: remote clients that never send their declared
# bodies leave a quarter of the upload slots to local clients, and each tenant
# leaves some to the next.
places() {
	python3 -B - "$TALLY_SOCKET" "$@" <<'END'
import socket, sys

path, key, other_key, address = sys.argv[1:]
host, port = address.rsplit(":", 1)
held = []

def begin(client, header):
    held.append(client)
    client.settimeout(120)
    client.sendall(
        b"PUT /db/api/v1/blob/set?key=slow HTTP/1.1\r\nHost: x\r\n" + header +
        b"Content-Length: 9\r\nExpect: 100-continue\r\n\r\n"
    )
    return int(client.recv(4096).split()[1])

def far(key):
    return begin(socket.create_connection((host, int(port))),
                 b"Authorization: Bearer " + key.encode() + b"\r\n")

def near():
    client = socket.socket(socket.AF_UNIX)
    client.connect(path)
    return begin(client, b"")

got = [[far(k) for _ in range(n)] for k, n in ((key, 10), (other_key, 3))]
got.append([near() for _ in range(6)])
assert got == [[100] * 9 + [503], [100] * 2 + [503], [100] * 5 + [503]], got
END
}

test_upload_slots_are_shared() {
	stop_daemon
	start_configured a 'listen: {public: "127.0.0.1:0"}'
	create_tenants other
	places "$(tally key create slow)" "$(tally -t other key create slow)" "$(listener public)"
	wait_for tally blob put small a.yaml # the clients have disconnected
	tally blob rm small
	expect_all_collected
}

test_full_disk() {
	stop_daemon
	start_configured a 'min_free_bytes: 60T'
	expect_http 507 'blob/set?key=full' -T file
	has_chunks "$work/a" 0 || fail "a chunk was stored on a full disk"
	if tally backup new full >"$work/out" 2>&1; then
		fail "a backup succeeded on a full disk"
	fi
	expect_match min_free_bytes
	# Blobs leave free space for values.
	stop_daemon
	start_configured a "min_free_bytes: $(($(df --output=avail -B 1 . | tail -n 1) / 2))"
	expect_http 507 'blob/set?key=full' -T file
	tally set value stored
}

run_tests "$@"
