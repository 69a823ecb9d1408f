// SPDX-License-Identifier: Apache-2.0
/* Fuzzes WebSocket input after a valid handshake, while the server sends, pings
 * and closes. The output must be complete unmasked frames, with none after a
 * close, and nothing may leak. The first byte seeds the random choices. */
#include <config.h>

#include "daemon/http/websocket.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "daemon/http/http_priv.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_TURNS_MAX = 100000, FUZZ_OUT_MAX = 4 << 20 };

static struct fuzz {
	uv_loop_t loop;
	bool has_loop;
	struct http_server *server;
	struct http_req *req;
	struct ws *ws;
	uint64_t seed;
	int fd;
	bool is_drained;
	struct tally_buf out; /* output received by the client */
} fuzz;

static unsigned fuzz_below(unsigned n)
{
	fuzz.seed = fuzz.seed * 6364136223846793005ULL + 1442695040888963407ULL;
	return (unsigned)(fuzz.seed >> 33) % n;
}

/* --- the server */

static void fuzz_forget(void)
{
	if (!fuzz.req)
		return;
	http_req_on_gone(fuzz.req, NULL, NULL);
	ws_free(fuzz.ws);
	http_req_unref(fuzz.req);
	fuzz.ws = NULL;
	fuzz.req = NULL;
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	(void)arg;
	fuzz_forget();
}

static void on_end(void *arg)
{
	(void)arg;
	fuzz_forget();
}

static size_t on_head(struct http_req *req, void *arg)
{
	(void)req;
	(void)arg;
	return 0;
}

static void on_request(struct http_req *req, void *arg)
{
	struct tally_errmsg msg = {""};

	(void)arg;
	tally_assert(ws_is_requested(req));
	tally_assert(ws_accept(req, "", on_end, NULL, &fuzz.ws, &msg) == 0);
	fuzz.req = http_req_ref(req);
	http_req_on_gone(req, on_gone, NULL);
}

static void fuzz_tell(void)
{
	static const char text[] = "{\"revision\":1}";

	if (!fuzz.ws)
		return;
	switch (fuzz_below(16)) {
	case 0:
		ws_ping(fuzz.ws);
		break;
	case 1:
		ws_close(fuzz.ws, WS_CLOSE_DONE);
		fuzz_forget();
		break;
	case 2:
	case 3:
		ws_send(fuzz.ws, tally_bytes_str(text));
		break;
	default:
		break;
	}
}

/* --- the peer */

static void fuzz_read(void)
{
	ssize_t n = 1;

	while (n > 0) {
		uint8_t *p = tally_buf_reserve(&fuzz.out, 4096);

		tally_assert(p);
		n = recv(fuzz.fd, p, 4096, MSG_DONTWAIT);
		fuzz.out.len += n > 0 ? (size_t)n : 0;
	}
}

static void fuzz_step(void)
{
	fuzz_tell();
	(void)uv_run(&fuzz.loop, UV_RUN_NOWAIT);
	fuzz_read();
}

static void fuzz_send(const uint8_t *p, size_t len)
{
	for (unsigned turn = 0; len && turn < FUZZ_TURNS_MAX; turn++) {
		size_t n = 1 + fuzz_below(fuzz_below(2) ? 4 : 4096);
		ssize_t sent = send(
		    fuzz.fd, p, n < len ? n : len, MSG_NOSIGNAL | MSG_DONTWAIT);

		if (sent < 0 && errno != EAGAIN)
			return;
		p += sent > 0 ? sent : 0;
		len -= sent > 0 ? (size_t)sent : 0;
		fuzz_step();
	}
}

/* RFC 6455 5.2. */
static void fuzz_check(void)
{
	struct tally_bytes b = tally_buf_bytes(&fuzz.out);
	const uint8_t *end = memmem(b.p, b.len, "\r\n\r\n", 4);
	bool closed = false;

	tally_assert(end && memcmp(b.p, "HTTP/1.1 101", 12) == 0);
	b = tally_bytes(end + 4, b.len - (size_t)(end + 4 - b.p));
	while (b.len) {
		size_t len, head = 2;

		tally_assert(!closed && b.len >= 2 && !(b.p[1] & 0x80));
		closed = (b.p[0] & 0xf) == 8;
		len = b.p[1];
		if (len == 126) {
			tally_assert(b.len >= 4);
			len = (size_t)b.p[2] << 8 | b.p[3];
			head = 4;
		}
		tally_assert(len < 65536 && b.len >= head + len);
		b = tally_bytes(b.p + head + len, b.len - head - len);
	}
}

/* --- one run */

static void on_drained(void *arg)
{
	(void)arg;
	fuzz.is_drained = true;
}

static void fuzz_begin(void)
{
	static const char head[] =
	    "GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\n"
	    "Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
	    "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
	struct http_opts opts = {
	    .loop = &fuzz.loop, .on_head = on_head, .on_request = on_request};
	int fds[2];

	if (!fuzz.has_loop)
		tally_assert(uv_loop_init(&fuzz.loop) == 0);
	fuzz.has_loop = true;
	fuzz.is_drained = false;
	tally_buf_init(&fuzz.out, FUZZ_OUT_MAX);
	fuzz.server = http_server_new(&opts);
	tally_assert(
	    socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds) == 0);
	tally_assert(http_server_adopt(fuzz.server, fds[0]) == 0);
	fuzz.fd = fds[1];
	tally_assert(send(fuzz.fd, head, sizeof(head) - 1, 0) ==
		     (ssize_t)sizeof(head) - 1);
	while (!fuzz.req)
		(void)uv_run(&fuzz.loop, UV_RUN_NOWAIT);
}

static void fuzz_end(void)
{
	unsigned turns = 0;

	(void)shutdown(fuzz.fd, SHUT_WR);
	if (fuzz.ws) {
		ws_close(fuzz.ws, WS_CLOSE_AWAY);
		fuzz_forget();
	}
	http_server_drain(fuzz.server, 60000, on_drained, NULL);
	while (!fuzz.is_drained) {
		(void)uv_run(&fuzz.loop, UV_RUN_NOWAIT);
		fuzz_read();
		tally_assert(turns++ < FUZZ_TURNS_MAX);
	}
	http_server_free(fuzz.server);
	(void)close(fuzz.fd);
	fuzz_check();
	tally_buf_fini(&fuzz.out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (!size)
		return 0;
	fuzz.seed = data[0];
	fuzz_begin();
	fuzz_send(data + 1, size - 1);
	fuzz_end();
	return 0;
}
