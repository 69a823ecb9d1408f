// SPDX-License-Identifier: Apache-2.0
/* Fuzzes one HTTP connection. The first four bytes seed input splitting,
 * handler behaviour, timeouts and shutdown. Responses must be well-formed,
 * ordered and no more numerous than requests, and nothing may leak. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_REQS = 4096, FUZZ_PART_MAX = 100000, FUZZ_TURNS_MAX = 100000 };

static struct fuzz {
	uv_loop_t loop;
	bool has_loop;
	struct http_server *server;
	uint64_t seed;
	int fd;
	bool is_drained;
	struct http_req *due[FUZZ_REQS];
	unsigned n_due;
	bool is_head[FUZZ_REQS]; /* per request, in order */
	unsigned n_heads;
	unsigned n_answers;
	llhttp_t answers;
	llhttp_settings_t settings;
	uint8_t part[FUZZ_PART_MAX];
} fuzz;

static unsigned fuzz_below(unsigned n)
{
	uint64_t x = fuzz.seed;

	x ^= x >> 12;
	x ^= x << 25;
	x ^= x >> 27;
	fuzz.seed = x;
	return (unsigned)(x * 0x2545F4914F6CDD1DULL >> 33) % n;
}

static struct tally_bytes fuzz_part(void)
{
	static const unsigned limit[] = {1, 10, 3000, FUZZ_PART_MAX};

	return tally_bytes(fuzz.part, fuzz_below(limit[fuzz_below(4)]));
}

/* --- the handler */

static void fuzz_drop(unsigned i)
{
	struct http_req *req = fuzz.due[i];

	fuzz.due[i] = fuzz.due[--fuzz.n_due];
	http_req_unref(req);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)arg;
	http_reply(req, 200, NULL, NULL, fuzz_part());
	for (unsigned i = 0; i < fuzz.n_due; i++)
		if (fuzz.due[i] == req) {
			fuzz_drop(i);
			return;
		}
}

static void on_writable(struct http_req *req, void *arg)
{
	(void)arg;
	if (fuzz_below(3))
		http_stream_send(req, fuzz_part());
	else
		http_stream_end(req);
}

/* Advance a response by one step; it may remain open. */
static void fuzz_respond(struct http_req *req)
{
	struct tally_bytes part = fuzz_part();

	switch (fuzz_below(10)) {
	case 0:
		http_reply_err(req, TALLY_ENOTFOUND, "\x01 \"caf\xc3\xa9\xff",
		    "Allow: GET\r\n");
		break;
	case 1:
		http_stream_begin(req, 200, NULL, NULL, -1);
		http_stream_on_writable(req, on_writable, NULL);
		break;
	case 2:
		http_stream_begin(
		    req, 206, "text/plain", NULL, (int64_t)part.len);
		http_stream_send(req, part);
		http_stream_end(req);
		break;
	case 3:
		http_stream_begin(req, 200, NULL, NULL, -1);
		http_stream_send(req, part);
		break;
	case 4:
		http_stream_end(req);
		break;
	case 5:
		if (fuzz_below(4) == 0)
			http_stream_abort(req);
		break;
	case 6:
		http_reply(req, fuzz_below(2) ? 204 : 304, NULL, NULL, part);
		break;
	default:
		http_reply(req, 200, "text/plain", "X: 1\r\n", part);
		break;
	}
}

static void fuzz_look(struct http_req *req)
{
	struct tally_bytes body = http_req_body(req);
	struct tally_buf b;
	uint64_t first, count;

	tally_buf_init(&b, SIZE_MAX);
	(void)http_unescape(http_req_path(req), &b);
	(void)http_unescape_query(http_req_query(req), &b);
	if (http_range(http_req_header(req, "range"), 1000, &first, &count) ==
	    0)
		tally_assert(count && first < 1000 && count <= 1000 - first);
	tally_buf_put(&b, body.p, body.len); /* every byte can be read */
	tally_buf_fini(&b);
}

static void fuzz_hold(struct http_req *req)
{
	tally_assert(fuzz.n_due < FUZZ_REQS);
	fuzz.due[fuzz.n_due++] = http_req_ref(req);
	http_req_on_gone(req, on_gone, NULL);
}

static size_t on_head(struct http_req *req, void *arg)
{
	static const size_t limit[] = {0, 10, 1000, 1000000};

	(void)arg;
	tally_assert(fuzz.n_heads < FUZZ_REQS);
	fuzz.is_head[fuzz.n_heads++] = http_req_method(req) == HTTP_M_HEAD;
	fuzz_look(req);
	if (fuzz_below(8) == 0)
		fuzz_respond(req);
	if (req->response == HTTP_RESPONSE_STREAM)
		fuzz_hold(req);
	return limit[fuzz_below(4)];
}

static void on_request(struct http_req *req, void *arg)
{
	(void)arg;
	fuzz_look(req);
	if (fuzz_below(3))
		fuzz_respond(req);
	fuzz_hold(req); /* A started response must be finished later. */
}

/* --- the peer */

static int on_response_head(llhttp_t *p)
{
	if (p->status_code == 100)
		return 0;
	tally_assert(fuzz.n_answers <= fuzz.n_heads);
	return fuzz.n_answers++ < fuzz.n_heads &&
	       fuzz.is_head[fuzz.n_answers - 1];
}

static void fuzz_read(void)
{
	char b[5000];
	ssize_t n = 1;

	while (n > 0 && fuzz_below(8)) {
		n = recv(fuzz.fd, b, 1 + fuzz_below(sizeof(b)), MSG_DONTWAIT);
		if (n > 0)
			tally_assert(llhttp_execute(&fuzz.answers, b,
					 (size_t)n) == HPE_OK);
	}
}

static void fuzz_step(void)
{
	list_each_safe(pos, tmp, &fuzz.server->conns)
	{
		struct http_conn *c = list_of(pos, struct http_conn, node);

		if (fuzz_below(64))
			continue;
		c->due_ms = c->due_ms ? 1 : 0; /* expire now */
		c->write_due_ms = c->write_due_ms ? 1 : 0;
		http_conn_on_deadline(c);
	}
	if (fuzz.n_due && fuzz_below(2)) {
		unsigned i = fuzz_below(fuzz.n_due);

		fuzz_respond(fuzz.due[i]);
		if (fuzz.due[i]->response == HTTP_RESPONSE_DONE)
			fuzz_drop(i);
	}
	if (fuzz_below(3))
		fuzz_read();
	(void)uv_run(&fuzz.loop, UV_RUN_NOWAIT);
}

static void fuzz_send(const uint8_t *data, size_t size)
{
	static const unsigned limit[] = {1, 3, 100, 100000};
	unsigned turns = 0;

	while (size && turns++ < FUZZ_TURNS_MAX) {
		size_t n = 1 + fuzz_below(limit[fuzz_below(4)]);
		ssize_t sent = send(fuzz.fd, data, n < size ? n : size,
		    MSG_NOSIGNAL | MSG_DONTWAIT);

		if (sent > 0) {
			data += sent;
			size -= (size_t)sent;
		}
		fuzz_step();
		if (list_empty(&fuzz.server->conns))
			return;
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
	struct http_opts opts = {.loop = &fuzz.loop,
	    .max_conns = fuzz_below(64) ? 10 : 1,
	    .on_head = on_head,
	    .on_request = on_request};
	int fds[2];

	if (!fuzz.has_loop) {
		tally_assert(uv_loop_init(&fuzz.loop) == 0);
		llhttp_settings_init(&fuzz.settings);
		fuzz.settings.on_headers_complete = on_response_head;
		memset(fuzz.part, 'x', sizeof(fuzz.part));
		fuzz.has_loop = true;
	}
	fuzz.n_heads = fuzz.n_answers = 0;
	fuzz.is_drained = false;
	llhttp_init(&fuzz.answers, HTTP_RESPONSE, &fuzz.settings);
	fuzz.server = http_server_new(&opts);
	tally_assert(
	    socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds) == 0);
	tally_assert(http_server_adopt(fuzz.server, fds[0]) == 0);
	fuzz.fd = fds[1];
}

static void fuzz_end(void)
{
	unsigned turns = 0;

	if (fuzz_below(2))
		(void)shutdown(fuzz.fd, SHUT_WR);
	for (unsigned n = fuzz_below(20); n; n--)
		fuzz_step();
	if (fuzz_below(4) == 0) {
		(void)close(fuzz.fd);
		fuzz.fd = -1;
	}
	http_server_drain(
	    fuzz.server, fuzz_below(2) ? 0 : 60000, on_drained, NULL);
	while (!fuzz.is_drained) {
		fuzz_step();
		if (turns++ ==
		    100) { /* The client either reads to the end... */
			(void)shutdown(fuzz.fd, SHUT_WR);
		} else if (turns == 1000) { /* ...or disconnects. */
			(void)close(fuzz.fd);
			fuzz.fd = -1;
		}
		tally_assert(turns < FUZZ_TURNS_MAX);
	}
	tally_assert(http_server_stats(fuzz.server)->conns == 0);
	while (fuzz.n_due)
		fuzz_drop(0);
	http_server_free(fuzz.server);
	if (fuzz.fd >= 0)
		(void)close(fuzz.fd);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size < 4)
		return 0;
	fuzz.seed = 1 + ((uint64_t)data[0] | (uint64_t)data[1] << 8 |
			    (uint64_t)data[2] << 16 | (uint64_t)data[3] << 24);
	fuzz_begin();
	fuzz_send(data + 4, size - 4);
	fuzz_end();
	return 0;
}
