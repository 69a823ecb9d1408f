// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/transport_fix.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

uint8_t fix_secret[32] = "a secret shared by all the tests";
uint8_t fix_cluster[16] = "one cluster here";

static pthread_mutex_t fix_mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t fix_cond = PTHREAD_COND_INITIALIZER;

void fix_lock(void)
{
	tally_assert(pthread_mutex_lock(&fix_mutex) == 0);
}

void fix_unlock(void)
{
	tally_assert(pthread_mutex_unlock(&fix_mutex) == 0);
}

void fix_wake(void)
{
	tally_assert(pthread_cond_broadcast(&fix_cond) == 0);
}

void fix_until(bool (*cond)(void *arg), void *arg, const char *what)
{
	struct timespec due;
	int rc = 0;

	(void)clock_gettime(CLOCK_REALTIME, &due);
	due.tv_sec += FIX_WAIT_S;
	fix_lock();
	while (rc == 0 && !cond(arg))
		rc = pthread_cond_timedwait(&fix_cond, &fix_mutex, &due);
	fix_unlock();
	ck_assert_msg(rc == 0, "%s: did not happen in time", what);
}

/* --- Peer thread callbacks */

static void on_fix_raft(uint64_t peer_id, int fd, void *arg)
{
	struct fix_end *e = arg;

	fix_lock();
	tally_assert(e->nfds < FIX_FDS_MAX);
	e->fd_ids[e->nfds] = peer_id;
	e->fds[e->nfds++] = fd;
	fix_wake();
	fix_unlock();
}

static void on_fix_request(struct transport_req *r, void *arg)
{
	struct fix_end *e = arg;
	uint16_t type = r->type; /* replying frees r */

	fix_lock();
	e->nreqs++;
	e->last_peer = r->peer_id;
	e->last_guest = r->is_guest;
	(void)snprintf(e->last_from, sizeof(e->last_from), "%s", r->from);
	if (type == FIX_HOLD) {
		tally_assert(e->nheld < FIX_HELD_MAX);
		e->held[e->nheld++] = r;
	}
	fix_wake();
	fix_unlock();
	if (type == FIX_ECHO)
		transport_reply(r, 0, r->body);
	if (type == FIX_REFUSE)
		transport_reply(r, TALLY_EMEMBER, tally_bytes_str("not so"));
}

/* --- Endpoints */

void fix_start_with(struct fix_end *e)
{
	struct tally_errmsg msg = {""};

	e->opts.secret = e->opts.secret ? e->opts.secret : fix_secret;
	e->opts.cluster = e->opts.cluster ? e->opts.cluster : fix_cluster;
	e->opts.id = e->id;
	e->opts.on_raft = on_fix_raft;
	e->opts.on_request = on_fix_request;
	e->opts.arg = e;
	ck_assert_msg(
	    transport_start(&e->opts, &e->l, &msg) == 0, "%s", msg.text);
	(void)snprintf(e->address, sizeof(e->address), "127.0.0.1:%u",
	    transport_port(e->l));
}

void fix_start(struct fix_end *e, uint64_t id, unsigned port)
{
	char listen[64];

	*e = (struct fix_end){.id = id};
	(void)snprintf(listen, sizeof(listen), "127.0.0.1:%u", port);
	e->opts.listen = listen;
	fix_start_with(e);
	e->opts.listen = NULL;
}

void fix_stop(struct fix_end *e)
{
	transport_stop(e->l);
	transport_free(e->l);
	e->l = NULL;
	for (unsigned i = 0; i < e->nfds; i++)
		if (e->fds[i] >= 0)
			(void)close(e->fds[i]);
	e->nfds = 0;
	/* Held requests remain valid after the transport stops. */
	fix_answer_held(e);
}

void fix_know(struct fix_end *e, const struct fix_end *peer)
{
	transport_set_address(e->l, peer->id, peer->address);
}

void fix_two(struct fix_end *a, struct fix_end *b)
{
	fix_start(a, 1, 0);
	fix_start(b, 2, 0);
	fix_know(a, b);
	fix_know(b, a);
}

void fix_two_end(struct fix_end *a, struct fix_end *b)
{
	fix_stop(a);
	fix_stop(b);
}

/* --- calls */

void on_fix_answer(int err, struct tally_bytes body, void *wait)
{
	struct fix_wait *w = wait;

	fix_lock();
	w->err = err;
	free(w->body);
	w->body = (uint8_t *)tally_memdup(body.p, body.len);
	w->len = body.len;
	w->done = true;
	w->times++;
	fix_wake();
	fix_unlock();
}

void on_fix_open(int fd_or_err, void *wait)
{
	on_fix_answer(fd_or_err, tally_bytes(NULL, 0), wait);
}

static bool is_fix_done(void *arg)
{
	return ((struct fix_wait *)arg)->done;
}

void fix_await(struct fix_wait *w)
{
	fix_until(is_fix_done, w, "an answer");
}

void fix_wait_fini(struct fix_wait *w)
{
	free(w->body);
	*w = (struct fix_wait){0};
}

void fix_begin(struct fix_end *e, uint64_t id, uint16_t type, const void *body,
    size_t len, unsigned timeout_ms, struct fix_wait *w)
{
	*w = (struct fix_wait){0};
	transport_call(e->l, &(struct transport_call){.id = id,
				 .type = type,
				 .body = tally_bytes(body, len),
				 .timeout_ms = timeout_ms,
				 .cb = on_fix_answer,
				 .arg = w});
}

int fix_call(struct fix_end *e, uint64_t id, uint16_t type, const void *body,
    size_t len, struct fix_wait *w)
{
	fix_begin(e, id, type, body, len, FIX_WAIT_S * 1000, w);
	fix_await(w);
	return w->err;
}

bool fix_says(const struct fix_wait *w, const char *text)
{
	return w->len == strlen(text) && memcmp(w->body, text, w->len) == 0;
}

struct fix_count {
	struct fix_end *e;
	unsigned n;
};

static bool is_fix_fds(void *arg)
{
	const struct fix_count *c = arg;

	return c->e->nfds >= c->n;
}

void fix_await_fds(struct fix_end *e, unsigned n)
{
	struct fix_count c = {e, n};

	fix_until(is_fix_fds, &c, "a stream of a peer");
}

static bool is_fix_held(void *arg)
{
	const struct fix_count *c = arg;

	return c->e->nheld >= c->n;
}

void fix_await_held(struct fix_end *e, unsigned n)
{
	struct fix_count c = {e, n};

	fix_until(is_fix_held, &c, "a request");
}

bool fix_answer_one(struct fix_end *e)
{
	struct transport_req *r;

	fix_lock();
	r = e->nheld ? e->held[--e->nheld] : NULL;
	fix_unlock();
	if (r)
		transport_reply(r, 0, r->body);
	return r;
}

void fix_answer_held(struct fix_end *e)
{
	while (fix_answer_one(e))
		;
}

void fix_await_metric(enum metric m, uint64_t value)
{
	tally_msec due = tally_clock_mono_ms() + FIX_WAIT_S * 1000;

	while (metrics_get(m) != value) {
		ck_assert_msg(tally_clock_mono_ms() < due,
		    "metric is %llu, not %llu",
		    (unsigned long long)metrics_get(m),
		    (unsigned long long)value);
		(void)poll(NULL, 0, 5);
	}
}

void fix_open(
    struct fix_end *e, struct fix_end *peer, int *out_here, int *out_there)
{
	struct fix_wait w = {0};

	transport_open_raft(e->l, peer->id, peer->address, on_fix_open, &w);
	fix_await(&w);
	ck_assert_int_ge(w.err, 0);
	*out_here = w.err;
	fix_wait_fini(&w);
	fix_await_fds(peer, 1);
	fix_lock();
	ck_assert_uint_eq(peer->fd_ids[peer->nfds - 1], e->id);
	*out_there = peer->fds[--peer->nfds];
	fix_unlock();
}

/* --- Unauthenticated connections */

void fix_connect_with(int fd, const struct fix_end *e)
{
	struct sockaddr_in addr = {.sin_family = AF_INET,
	    .sin_port = htons((uint16_t)transport_port(e->l)),
	    .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};

	ck_assert_int_ge(fd, 0);
	ck_assert_int_eq(
	    connect(fd, (const struct sockaddr *)&addr, sizeof(addr)), 0);
}

int fix_connect(const struct fix_end *e)
{
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

	fix_connect_with(fd, e);
	return fd;
}

int fix_listen(char *address, size_t size)
{
	struct sockaddr_in addr = {
	    .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	socklen_t len = sizeof(addr);
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

	ck_assert_int_ge(fd, 0);
	ck_assert_int_eq(
	    bind(fd, (const struct sockaddr *)&addr, sizeof(addr)), 0);
	ck_assert_int_eq(listen(fd, 8), 0);
	ck_assert_int_eq(getsockname(fd, (struct sockaddr *)&addr, &len), 0);
	(void)snprintf(
	    address, size, "127.0.0.1:%u", (unsigned)ntohs(addr.sin_port));
	return fd;
}

void fix_write(int fd, const void *p, size_t len)
{
	const uint8_t *q = p;

	while (len) {
		struct pollfd pfd = {.fd = fd, .events = POLLOUT};
		ssize_t n;

		RUN_MUST(poll(&pfd, 1, FIX_WAIT_S * 1000) == 1);
		n = send(fd, q, len, MSG_NOSIGNAL);
		RUN_MUST_MSG(n > 0 || errno == EAGAIN, "cannot write");
		q += n > 0 ? n : 0;
		len -= n > 0 ? (size_t)n : 0;
	}
}

void fix_read(int fd, void *p, size_t len)
{
	uint8_t *q = p;

	while (len) {
		struct pollfd pfd = {.fd = fd, .events = POLLIN};
		ssize_t n;

		RUN_MUST(poll(&pfd, 1, FIX_WAIT_S * 1000) == 1);
		n = recv(fd, q, len, 0);
		RUN_MUST_MSG(n > 0 || (n < 0 && errno == EAGAIN),
		    "the stream ends too early");
		q += n > 0 ? n : 0;
		len -= n > 0 ? (size_t)n : 0;
	}
}

size_t fix_read_to_end(int fd)
{
	struct pollfd p = {.fd = fd, .events = POLLIN};
	uint8_t buf[4096];
	size_t total = 0;
	ssize_t n = 1;

	while (n > 0) {
		ck_assert_msg(poll(&p, 1, FIX_WAIT_S * 1000) == 1,
		    "the peer does not close");
		n = recv(fd, buf, sizeof(buf), 0);
		total += n > 0 ? (size_t)n : 0;
	}
	ck_assert(n == 0 || errno == ECONNRESET);
	return total;
}

void fix_many_fds(void)
{
	struct rlimit r;

	ck_assert_int_eq(getrlimit(RLIMIT_NOFILE, &r), 0);
	r.rlim_cur = r.rlim_max;
	ck_assert_int_eq(setrlimit(RLIMIT_NOFILE, &r), 0);
}

unsigned fix_count_fds(void)
{
	DIR *dir = opendir("/proc/self/fd");
	unsigned n = 0;

	ck_assert_ptr_nonnull(dir);
	while (readdir(dir))
		n++;
	(void)closedir(dir);
	return n;
}

/* --- A hand-driven peer */

size_t fix_node_begin(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum handshake_channel channel, uint8_t last[HANDSHAKE_MESSAGE_MAX])
{
	struct handshake_party self = {.keys = &n->keys, .id = id};
	uint8_t in[HANDSHAKE_MESSAGE_MAX];
	size_t len = 0;

	*n = (struct fix_node){.fd = fix_connect(e)};
	handshake_keys_init(&n->keys, fix_secret);
	memcpy(self.cluster, fix_cluster, sizeof(self.cluster));
	handshake_init(&n->shake, &self, true, channel, e->id);
	while (!handshake_is_done(&n->shake)) {
		size_t want = handshake_want(&n->shake);

		fix_write(n->fd, last, len);
		fix_read(n->fd, in, want);
		RUN_MUST(handshake_step(&n->shake, tally_bytes(in, want), last,
			     &len) == 0);
	}
	return len;
}

void fix_node_open(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum handshake_channel channel)
{
	uint8_t last[HANDSHAKE_MESSAGE_MAX];
	size_t len = fix_node_begin(n, e, id, channel, last);

	fix_write(n->fd, last, len);
}

void fix_node_close(struct fix_node *n)
{
	(void)close(n->fd);
	handshake_fini(&n->shake);
}

void fix_node_ask(struct fix_node *n, uint16_t type, uint64_t id,
    const void *body, size_t len)
{
	struct frame_head h = {.kind = FRAME_REQUEST,
	    .type = type,
	    .id = id,
	    .len = (uint32_t)len};
	struct tally_buf b;

	tally_buf_init(&b, 2 * TRANSPORT_MESSAGE_MAX);
	RUN_MUST(frame_seal_message(&n->shake.tx, &h, body, &b) == 0);
	fix_write(n->fd, b.p, b.len);
	tally_buf_fini(&b);
}

static size_t fix_node_frame(struct fix_node *n, uint8_t plain[FRAME_MAX])
{
	uint8_t *in = malloc(FRAME_MAX + FRAME_OVERHEAD);
	size_t len, used;

	ck_assert_ptr_nonnull(in);
	fix_read(n->fd, in, FRAME_LEN_LEN);
	RUN_MUST(get_le32(in) <= FRAME_MAX + FRAME_OVERHEAD - FRAME_LEN_LEN);
	fix_read(n->fd, in + FRAME_LEN_LEN, get_le32(in));
	RUN_MUST(frame_open(&n->shake.rx,
		     tally_bytes(in, FRAME_LEN_LEN + get_le32(in)), plain, &len,
		     &used) == 0);
	free(in);
	return len;
}

void fix_node_take_answer(struct fix_node *n, struct frame_head *out)
{
	uint8_t *plain = malloc(FRAME_MAX);
	size_t len, got = 0;

	ck_assert_ptr_nonnull(plain);
	len = fix_node_frame(n, plain);
	RUN_MUST(frame_head_decode(tally_bytes(plain, len), out) == 0);
	while (got < out->len)
		got += fix_node_frame(n, plain);
	free(plain);
}

static void on_fix_settled(void *arg)
{
	fix_lock();
	*(bool *)arg = true;
	fix_wake();
	fix_unlock();
}

static bool is_fix_true(void *arg)
{
	return *(bool *)arg;
}

void fix_settle(struct fix_end *e)
{
	bool done = false;

	transport_post(e->l, on_fix_settled, &done);
	fix_until(is_fix_true, &done, "what was posted");
}
