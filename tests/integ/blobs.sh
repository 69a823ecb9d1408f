#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Blobs on one node: HTTP and CLI access, backup and restore, interrupted
# uploads, and corrupt chunks.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

api() {
	curl -sS --unix-socket "$TALLY_SOCKET" "$@"
}

route=http://tally/db/api/v1/blob
fs=http://tally/db/api/v1/fs

# chunks DIR: list the node's chunk files.
chunks() {
	find "$1"/data/blobs/?? -type f | sort
}

has_chunks() {
	[ "$(chunks "$1" | wc -l)" -eq "$2" ]
}

test_http() {
	# The blob has a middle chunk and a partial last chunk.
	api -i -T "$work/file" "$route/set?key=a/file" >"$work/out"
	grep -q '^HTTP/1.1 200' "$work/out" || fail "set: $(cat "$work/out")"
	grep -qi '^x-blob-already-exists: false' "$work/out" ||
		fail "no X-Blob-Already-Exists"
	api "$route/get?key=a/file" | cmp - "$work/file"
	api -r 4194300-4194309 "$route/get?key=a/file" >"$work/range"
	tail -c +4194301 "$work/file" | head -c 10 | cmp - "$work/range"
	api -I "$route/get?key=a/file" >"$work/out"
	grep -qi "^content-length: $(wc -c <"$work/file")" "$work/out" ||
		fail "HEAD: $(cat "$work/out")"
	etag=$(sed -n 's/^[Ee][Tt]ag: *\([^[:cntrl:]]*\).*/\1/p' "$work/out")
	[ "$(api -o /dev/null -w '%{http_code}' -H "If-None-Match: $etag" \
		"$route/get?key=a/file")" = 304 ] || fail "no 304 for $etag"
	# Chunked encoding, without Content-Length.
	api -H 'Transfer-Encoding: chunked' -T - "$route/set?key=b" \
		<"$work/file" >"$work/out"
	api "$route/get?key=b" | cmp - "$work/file"
	# A multipart form whose file resembles the boundary.
	printf 'x\r\n--\r\n\r\n--------' >"$work/odd"
	cat "$work/file" >>"$work/odd"
	printf '\r\n-' >>"$work/odd"
	api -F key=form/odd -F "blob=@$work/odd" "$route/set" \
		>"$work/out"
	grep -q revision "$work/out" || fail "form: $(cat "$work/out")"
	api "$route/get?key=form/odd" | cmp - "$work/odd"
	[ "$(api -o /dev/null -w '%{http_code}' -F "blob=@$work/odd" \
		"$route/set")" = 400 ] || fail "a form without a key was accepted"
	tally blob rm form/odd
	# Preconditions are enforced.
	[ "$(api -o /dev/null -w '%{http_code}' -H 'If-None-Match: *' \
		-T "$work/file" "$route/set?key=b")" = 409 ] || fail "no 409"
	# A blob cannot refer to missing chunks or be written as a value.
	[ "$(head -c 32 /dev/zero | api -o /dev/null -w '%{http_code}' \
		--data-binary @- "$route/commit?key=c&size=5")" = 500 ] ||
		fail "a blob with missing chunks was created"
	[ "$(api -o /dev/null -w '%{http_code}' -d x \
		"$fs/write?path=c&space=blobs")" = 400 ] ||
		fail "a blob was written as a value"
}

test_tally() {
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
	rm -r "$work/got"
	[ -z "$(tally blob get x/empty)" ] || fail "the empty blob has content"
	expect_status 0 tally blob ls x
	expect_out "empty
file"
	expect_status 1 tally blob get x/none "$work/none"
	[ ! -e "$work/none" ] || fail "a missing blob created a file"
	tally blob rm x/empty
	expect_status 1 tally blob rm x/empty
	# Blobs are not part of the keys namespace.
	[ -z "$(tally ls)" ] || fail "blobs are listed as keys"
}

test_backup() {
	api -X POST "$fs/symlink?space=blobs&path=x/link&target=file" >/dev/null
	id=$(tally backup new blobs)
	tally backup verify "$id" >/dev/null
	tally backup download "$id" "$work/backup"
	mkdir "$work/b"
	tally restore --from "$work/backup" --data-dir "$work/b/data" >/dev/null
	first=$daemon_pid
	start_daemon "$work/b"
	api "$route/get?key=a/file" | cmp - "$work/file"
	tally blob verify x/file >"$work/out"
	grep -q '^damaged  *0' "$work/out" || fail "$(cat "$work/out")"
	api "$fs/read?space=blobs&path=x/link" | grep -q '"data":"file"'
	# A corrupt chunk is never served.
	chunk=$(chunks "$work/b" | head -n 1)
	printf X | dd of="$chunk" conv=notrunc bs=1 seek=100 2>/dev/null
	expect_status 1 tally blob verify x/file
	expect_err 'corrupt'
	expect_status 1 tally blob get x/file "$work/bad"
	[ ! -e "$work/bad" ] || fail "a corrupt blob created a file"
	# Uploading the file again repairs it.
	tally blob put x/again "$work/file"
	tally blob get x/file | cmp - "$work/file"
	stop_daemon
	daemon_pid=$first
	TALLY_SOCKET=$work/a/sock
}

# Chunks of an interrupted upload are invisible and last for the grace period.
test_cut_off() {
	n=2 # all blobs share the same two chunks
	wait_for has_chunks "$work/a" "$n"
	head -c 4400000 /dev/urandom >"$work/other"
	mkfifo "$work/pipe"
	api -T - "$route/set?key=cut" <"$work/pipe" >/dev/null 2>&1 &
	sender=$!
	exec 9>"$work/pipe"
	cat "$work/other" >&9
	wait_for has_chunks "$work/a" $((n + 1))
	kill_daemon
	exec 9>&-
	wait "$sender" || :
	start_daemon "$work/a" -c "$work/conf"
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
test_too_large() {
	stop_daemon
	printf 'max_blob_size: 1M\nblobs:\n  grace: 1\n' >"$work/conf"
	start_daemon "$work/a" -c "$work/conf"
	for n in 1 2 3 4 5 6 7 8 9; do
		for header in Expect: 'Transfer-Encoding: chunked'; do
			[ "$(api -o /dev/null -w '%{http_code}' -H "$header" \
				-T "$work/file" "$route/set?key=large$n")" = \
				413 ] || fail "$header: no 413"
		done
	done
	tally blob put small "$work/conf"
	tally blob rm small
	wait_for has_chunks "$work/a" 0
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
    client.settimeout(20)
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

test_places() {
	stop_daemon
	start_daemon "$work/a" -c "$work/conf" --listen-public 127.0.0.1:0
	create_tenants other
	places "$(tally key create slow)" "$(tally -t other key create slow)" \
		"$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/a/log" | tail -n 1)"
	wait_for tally blob put small "$work/conf" # the clients have disconnected
	tally blob rm small
	wait_for has_chunks "$work/a" 0
}

test_full() {
	stop_daemon
	printf 'min_free_bytes: 60T\n' >"$work/conf"
	start_daemon "$work/a" -c "$work/conf"
	[ "$(api -o "$work/out" -w '%{http_code}' -T "$work/file" \
		"$route/set?key=full")" = 507 ] || fail "$(cat "$work/out")"
	has_chunks "$work/a" 0 || fail "a chunk was stored on a full disk"
	if tally backup new full >"$work/out" 2>&1; then
		fail "a backup succeeded on a full disk"
	fi
	grep -q min_free_bytes "$work/out" || fail "$(cat "$work/out")"
	# Blobs leave free space for values.
	stop_daemon
	printf 'min_free_bytes: %s\n' \
		"$(($(df --output=avail -B 1 "$work" | tail -n 1) / 2))" >"$work/conf"
	start_daemon "$work/a" -c "$work/conf"
	[ "$(api -o "$work/out" -w '%{http_code}' -T "$work/file" \
		"$route/set?key=full")" = 507 ] || fail "$(cat "$work/out")"
	tally set value stored
}

head -c 4300001 /dev/urandom >"$work/file"
printf 'blobs:\n  grace: 4\n' >"$work/conf"
start_daemon "$work/a" -c "$work/conf"
tally history limits --bytes off --yes >/dev/null
test_http
test_tally
test_backup
test_cut_off
test_too_large
test_places
test_full
stop_daemon
