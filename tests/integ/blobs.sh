#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Blobs of one node: through socket and command line, in backups and out of
# them, cut off in the middle, and damaged.
set -eu
# shellcheck source=tests/integ/lib.sh
. "${top_srcdir:?}/tests/integ/lib.sh"

api() {
	curl -sS --unix-socket "$TALLY_SOCKET" "$@"
}

route=http://tally/db/api/v1/blob
fs=http://tally/db/api/v1/fs

# chunks DIR: the files that it has of blobs
chunks() {
	find "$1"/data/blobs/?? -type f | sort
}

has_chunks() {
	[ "$(chunks "$1" | wc -l)" -eq "$2" ]
}

test_http() {
	# a last chunk that is not full, and one in the middle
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
	# chunked, without a length
	api -H 'Transfer-Encoding: chunked' -T - "$route/set?key=b" \
		<"$work/file" >"$work/out"
	api "$route/get?key=b" | cmp - "$work/file"
	# as a form, whose file is like what ends it
	printf 'x\r\n--\r\n\r\n--------' >"$work/odd"
	cat "$work/file" >>"$work/odd"
	printf '\r\n-' >>"$work/odd"
	api -F key=form/odd -F "blob=@$work/odd" "$route/set" \
		>"$work/out"
	grep -q revision "$work/out" || fail "form: $(cat "$work/out")"
	api "$route/get?key=form/odd" | cmp - "$work/odd"
	[ "$(api -o /dev/null -w '%{http_code}' -F "blob=@$work/odd" \
		"$route/set")" = 400 ] || fail "a form without a key was taken"
	tally blob rm form/odd
	# conditions hold
	[ "$(api -o /dev/null -w '%{http_code}' -H 'If-None-Match: *' \
		-T "$work/file" "$route/set?key=b")" = 409 ] || fail "no 409"
	# nobody makes one of chunks that are nowhere, or past its API
	[ "$(head -c 32 /dev/zero | api -o /dev/null -w '%{http_code}' \
		--data-binary @- "$route/commit?key=c&size=5")" = 500 ] ||
		fail "a blob of nothing was made"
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
	# what is there stays what it is, with its mode; and of two at once each
	# gives the whole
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
	[ -z "$(tally blob get x/empty)" ] || fail "not empty"
	expect_status 0 tally blob ls x
	expect_out "empty
file"
	expect_status 1 tally blob get x/none "$work/none"
	[ ! -e "$work/none" ] || fail "a file of no blob"
	tally blob rm x/empty
	expect_status 1 tally blob rm x/empty
	# keys know nothing of them
	[ -z "$(tally ls)" ] || fail "blobs among the keys"
}

test_backup() {
	api -X POST "$fs/symlink?space=blobs&path=x/link&target=file" >/dev/null
	id=$(tally backup new blobs)
	tally backup verify "$id" >/dev/null
	cp "$work/a/data/backups/$id/data" "$work/backup"
	mkdir "$work/b"
	tally restore --from "$work/backup" --data-dir "$work/b/data" >/dev/null
	first=$daemon_pid
	start_daemon "$work/b"
	api "$route/get?key=a/file" | cmp - "$work/file"
	tally blob verify x/file >"$work/out"
	grep -q '^damaged  *0' "$work/out" || fail "$(cat "$work/out")"
	api "$fs/read?space=blobs&path=x/link" | grep -q '"data":"file"'
	# a damaged chunk is never given out
	chunk=$(chunks "$work/b" | head -n 1)
	printf X | dd of="$chunk" conv=notrunc bs=1 seek=100 2>/dev/null
	expect_status 1 tally blob verify x/file
	expect_err 'damaged'
	expect_status 1 tally blob get x/file "$work/bad"
	[ ! -e "$work/bad" ] || fail "a file with a damaged chunk"
	# and a new copy of the file mends it
	tally blob put x/again "$work/file"
	tally blob get x/file | cmp - "$work/file"
	stop_daemon
	daemon_pid=$first
	TALLY_SOCKET=$work/a/sock
}

# What was sent is there until its grace is over, and nothing can be seen of it.
test_cut_off() {
	n=2 # all blobs have the same two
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
	# what is deleted goes, too, when nobody else has it
	tally blob rm a/file
	tally blob rm b
	tally blob get x/file | cmp - "$work/file"
	tally blob rm x/file
	wait_for has_chunks "$work/a" 0
}

# More of them than there may be uploads, and none stays.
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

# places KEY ADDRESS: clients from elsewhere that never send what they announce
# leave a quarter of the places to this host.
places() {
	python3 -B - "$TALLY_SOCKET" "$@" <<'END'
import socket, sys

path, key, address = sys.argv[1:]
host, port = address.rsplit(":", 1)
held = []


def begin(client):
    held.append(client)
    client.settimeout(20)
    client.sendall(
        b"PUT /db/api/v1/blob/set?key=slow HTTP/1.1\r\nHost: x\r\n"
        b"Authorization: Bearer " + key.encode() + b"\r\n"
        b"Content-Length: 9\r\nExpect: 100-continue\r\n\r\n"
    )
    return int(client.recv(4096).split()[1])


def far():
    return begin(socket.create_connection((host, int(port))))


def near():
    client = socket.socket(socket.AF_UNIX)
    client.connect(path)
    return begin(client)


got = [far() for _ in range(13)], [near() for _ in range(5)]
assert got == ([100] * 12 + [503], [100] * 4 + [503]), got
END
}

test_places() {
	stop_daemon
	start_daemon "$work/a" -c "$work/conf" --listen-public 127.0.0.1:0
	places "$(tally key create slow)" \
		"$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/a/log" | tail -n 1)"
	wait_for tally blob put small "$work/conf" # they have gone
	tally blob rm small
	wait_for has_chunks "$work/a" 0
}

test_full() {
	stop_daemon
	printf 'min_free_bytes: 60T\n' >"$work/conf"
	start_daemon "$work/a" -c "$work/conf"
	[ "$(api -o "$work/out" -w '%{http_code}' -T "$work/file" \
		"$route/set?key=full")" = 507 ] || fail "$(cat "$work/out")"
	has_chunks "$work/a" 0 || fail "a chunk on a full disk"
	if tally backup new full >"$work/out" 2>&1; then
		fail "a backup on a full disk"
	fi
	grep -q min_free_bytes "$work/out" || fail "$(cat "$work/out")"
	# blobs alone do not fill a disk: values have room after them
	stop_daemon
	printf 'min_free_bytes: %s\n' \
		"$(($(df --output=avail -B 1 "$work" | tail -n 1) / 2))" >"$work/conf"
	start_daemon "$work/a" -c "$work/conf"
	[ "$(api -o "$work/out" -w '%{http_code}' -T "$work/file" \
		"$route/set?key=full")" = 507 ] || fail "$(cat "$work/out")"
	tally set value stored
}

head -c 4300001 /dev/urandom >"$work/file"
printf 'blobs:\n  grace: 1\n' >"$work/conf"
start_daemon "$work/a" -c "$work/conf"
test_http
test_tally
test_backup
test_cut_off
test_too_large
test_places
test_full
stop_daemon
