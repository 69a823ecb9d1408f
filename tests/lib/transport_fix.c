// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/transport_fix.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

[[gnu::nonstring]] uint8_t fix_secret[32] = "a secret shared by all the tests";
[[gnu::nonstring]] uint8_t fix_cluster[16] = "one cluster here";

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

	if (!e->opts.secrets.current)
		e->opts.secrets.current = fix_secret;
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

static unsigned on_fix_psk(SSL *ssl, const char *hint, char *identity,
    unsigned identity_max, unsigned char *psk, unsigned psk_max)
{
	uint8_t id[16];

	(void)ssl;
	(void)hint;
	RUN_MUST(psk_max >= 32);
	(void)crypto_kdf_derive_from_key(psk, 32, 1, "tallytls", fix_secret);
	(void)crypto_kdf_derive_from_key(
	    id, sizeof(id), 2, "tallytls", fix_secret);
	(void)sodium_bin2hex(identity, identity_max, id, sizeof(id));
	return 32;
}

void fix_node_connect(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum channel channel)
{
	const struct timeval limit = {.tv_sec = FIX_WAIT_S};
	SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
	const int on = 1;

	RUN_MUST(ctx != NULL);
	SSL_CTX_set_psk_client_callback(ctx, on_fix_psk);
	RUN_MUST(SSL_CTX_set1_groups_list(ctx, (char[]){"X25519"}) == 1);
	*n = (struct fix_node){.fd = fix_connect(e),
	    .ssl = SSL_new(ctx),
	    .hello = {.version = HELLO_VERSION,
		.channel = (uint8_t)channel,
		.id = id,
		.peer_id = e->id}};
	SSL_CTX_free(ctx);
	memcpy(n->hello.cluster, fix_cluster, sizeof(n->hello.cluster));
	(void)setsockopt(n->fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit));
	(void)setsockopt(n->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
	RUN_MUST(n->ssl && SSL_set_fd(n->ssl, n->fd) == 1);
	SSL_set_connect_state(n->ssl);
}

void fix_node_begin(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum channel channel)
{
	fix_node_connect(n, e, id, channel);
	RUN_MUST(SSL_do_handshake(n->ssl) == 1);
}

void fix_node_send(struct fix_node *n, const void *p, size_t len)
{
	size_t sent;

	RUN_MUST(!len || SSL_write_ex(n->ssl, p, len, &sent) == 1);
}

static void fix_node_receive(struct fix_node *n, uint8_t *p, size_t len)
{
	for (size_t got; len; p += got, len -= got)
		RUN_MUST(SSL_read_ex(n->ssl, p, len, &got) == 1);
}

enum hello_status fix_node_greet(struct fix_node *n)
{
	uint8_t bytes[HELLO_LEN];
	struct hello response;

	hello_encode(&n->hello, bytes);
	fix_node_send(n, bytes, sizeof(bytes));
	fix_node_receive(n, bytes, sizeof(bytes));
	hello_decode(bytes, &response);
	return (enum hello_status)response.status;
}

void fix_node_open(struct fix_node *n, const struct fix_end *e, uint64_t id,
    enum channel channel)
{
	fix_node_begin(n, e, id, channel);
	RUN_MUST(fix_node_greet(n) == HELLO_OK);
}

void fix_node_close(struct fix_node *n)
{
	SSL_free(n->ssl);
	(void)close(n->fd);
}

void fix_node_ask(struct fix_node *n, uint16_t type, uint64_t id,
    const void *body, size_t len)
{
	const struct message_head h = {.kind = MESSAGE_REQUEST,
	    .type = type,
	    .id = id,
	    .len = (uint32_t)len};
	uint8_t head[MESSAGE_HEAD_LEN];

	message_head_encode(&h, head);
	fix_node_send(n, head, sizeof(head));
	fix_node_send(n, body, len);
}

void fix_node_take_answer(struct fix_node *n, struct message_head *out)
{
	uint8_t head[MESSAGE_HEAD_LEN], *body;

	fix_node_receive(n, head, sizeof(head));
	RUN_MUST(
	    message_head_decode(tally_bytes(head, sizeof(head)), out) == 0);
	body = tally_alloc(out->len + 1);
	fix_node_receive(n, body, out->len);
	free(body);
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
