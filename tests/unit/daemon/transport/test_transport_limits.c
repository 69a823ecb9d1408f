// SPDX-License-Identifier: Apache-2.0
/* Peer transport: hostile connections and resource limits. */
#include <config.h>

#include "daemon/transport/transport.h"

#include <fcntl.h>
#include <openssl/x509.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "lib/transport_fix.h"
#include "daemon/transport/transport_priv.h"
#include "daemon/metrics/metrics.h"
#include "lib/test_clock.h"

static struct fix_end a, b;

static void two(void)
{
	metrics_init(0);
	fix_many_fds();
	fix_two(&a, &b);
}

static void two_end(void)
{
	fix_two_end(&a, &b);
}

/* Assert that the transport still works. */
static void must_work(void)
{
	struct fix_wait w;

	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "fine", 4, &w), 0);
	ck_assert(fix_says(&w, "fine"));
	fix_wait_fini(&w);
}

/* --- unauthenticated connections */

START_RANDOM_TEST(garbage_gets_no_byte, 1)
{
	enum { LEN = 104 };
	/* The header of a TLS record that holds a whole ClientHello. */
	static const uint8_t tls[] = {22, 3, 1, 0, LEN - 5, 1, 0, 0, LEN - 9};
	static const char http[LEN] = "GET / HTTP/1.1\r\n\r\n";
	uint64_t seed = run_seed();
	uint8_t bytes[3 * LEN];

	two();
	for (int i = 0; i < 50; i++) {
		int fd = fix_connect(&b);

		for (size_t k = 0; k < sizeof(bytes); k++)
			bytes[k] = (uint8_t)run_rand(&seed);
		if (i % 2)
			memcpy(bytes, tls, sizeof(tls));
		else /* no record type, so that no more input is awaited */
			memset(bytes, 0, 3);
		fix_write(fd, i ? (const void *)bytes : http,
		    i ? LEN + (size_t)i : sizeof(http));
		ck_assert_uint_eq(fix_read_to_end(fd), 0);
		(void)close(fd);
	}
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_FAILED), 50);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_CONNECTIONS), 0);
	must_work();
	two_end();
}
END_TEST

/* Open a connection, and return the bytes that the initiator has sent. */
static size_t record_connection(uint8_t *out, size_t size)
{
	BIO *copy = BIO_new(BIO_s_mem());
	struct fix_node n;
	size_t len = 0;

	fix_node_connect(&n, &b, 7, CHANNEL_CONTROL);
	SSL_set0_wbio(n.ssl, copy);
	for (int flight = 0; flight < 2; flight++) {
		size_t got;

		/* Without input, the first call returns after
		 * the ClientHello. */
		ck_assert_int_eq(
		    fcntl(n.fd, F_SETFL, flight ? 0 : O_NONBLOCK), 0);
		ck_assert_int_eq(SSL_do_handshake(n.ssl), flight ? 1 : -1);
		if (flight) {
			hello_encode(&n.hello, out + len);
			fix_node_send(&n, out + len, HELLO_LEN);
		}
		ck_assert_int_eq(
		    BIO_read_ex(copy, out + len, size - len, &got), 1);
		fix_write(n.fd, out + len, got);
		len += got;
	}
	fix_await_metric(METRIC_LINK_SHAKES_OK, 1);
	fix_node_close(&n);
	return len;
}

/* Send nothing, part of a recorded ClientHello, or only that message. */
START_TEST(half_a_handshake_has_a_deadline)
{
	uint8_t out[8192];
	tally_msec begin;
	int fds[3];
	size_t len;

	two();
	(void)record_connection(out, sizeof(out));
	len = 5 + (size_t)(out[3] << 8 | out[4]);
	begin = tally_clock_mono_ms();
	for (int i = 0; i < 3; i++)
		fds[i] = fix_connect(&b);
	fix_write(fds[1], out, len - 1);
	fix_write(fds[2], out, len);
	test_clock_hurry(true);
	for (int i = 0; i < 3; i++)
		ck_assert((fix_read_to_end(fds[i]) == 0) == (i < 2));
	test_clock_hurry(false);
	ck_assert_int_ge(tally_clock_mono_ms() - begin, TRANSPORT_HANDSHAKE_MS);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_TIMEOUT), 3);
	for (int i = 0; i < 3; i++)
		(void)close(fds[i]);
	must_work();
	two_end();
}
END_TEST

/* Outgoing handshakes time out too. */
START_TEST(silent_listener_times_out)
{
	struct fix_wait w;
	char address[64];
	int fd;

	two();
	fd = fix_listen(address, sizeof(address));
	transport_set_address(a.l, 9, address);
	test_clock_hurry(true);
	ck_assert_int_eq(fix_call(&a, 9, FIX_ECHO, "x", 1, &w), TALLY_EAGAIN);
	test_clock_hurry(false);
	ck_assert(fix_says(&w, "the handshake timed out"));
	fix_wait_fini(&w);
	/* a deadline of its own */
	fix_begin(&a, 9, FIX_ECHO, "x", 1, 100, &w);
	fix_await(&w);
	ck_assert_int_eq(w.err, TALLY_EAGAIN);
	ck_assert(fix_says(&w, "timed out waiting for a connection"));
	fix_wait_fini(&w);
	(void)close(fd);
	two_end();
}
END_TEST

START_TEST(replay_is_refused)
{
	uint8_t bytes[8192];
	size_t len;
	int fd;

	two();
	len = record_connection(bytes, sizeof(bytes));
	fd = fix_connect(&b);
	fix_write(fd, bytes, len);
	(void)fix_read_to_end(fd);
	(void)close(fd);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_OK), 1);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_FAILED), 1);
	two_end();
}
END_TEST

START_TEST(version_mismatch_is_reported)
{
	struct fix_node n;

	two();
	fix_node_begin(&n, &b, 7, CHANNEL_CONTROL);
	n.hello.version++;
	ck_assert_int_eq(fix_node_greet(&n), HELLO_OTHER_VERSION);
	ck_assert_uint_eq(fix_read_to_end(n.fd), 0);
	fix_node_close(&n);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_VERSION), 1);
	two_end();
}
END_TEST

/* Even an initiator that would accept the key alone gets forward secrecy. */
START_TEST(the_key_exchange_is_ephemeral)
{
	EVP_PKEY *keys[2];
	struct fix_node n;

	two();
	for (int i = 0; i < 2; i++) {
		fix_node_connect(&n, &b, 7, CHANNEL_CONTROL);
		(void)SSL_set_options(n.ssl, SSL_OP_ALLOW_NO_DHE_KEX);
		ck_assert_int_eq(SSL_do_handshake(n.ssl), 1);
		ck_assert_int_eq(SSL_version(n.ssl), TLS1_3_VERSION);
		ck_assert_int_eq(SSL_get_peer_tmp_key(n.ssl, &keys[i]), 1);
		ck_assert_int_eq(EVP_PKEY_get_id(keys[i]), EVP_PKEY_X25519);
		fix_node_close(&n);
	}
	ck_assert_int_eq(EVP_PKEY_eq(keys[0], keys[1]), 0);
	EVP_PKEY_free(keys[0]);
	EVP_PKEY_free(keys[1]);
	two_end();
}
END_TEST

START_TEST(the_identity_of_the_key_is_not_enough)
{
	uint8_t bytes[8192];
	size_t len;
	int fd;

	two();
	(void)record_connection(bytes, sizeof(bytes));
	len = 5 + (size_t)(bytes[3] << 8 | bytes[4]);
	bytes[len - 1] ^= 1; /* in the binder */
	fd = fix_connect(&b);
	fix_write(fd, bytes, len);
	ck_assert_uint_eq(fix_read_to_end(fd), 0);
	(void)close(fd);
	two_end();
}
END_TEST

START_TEST(a_certificate_does_not_replace_the_secret)
{
	SSL_CTX *ctx = SSL_CTX_new(TLS_server_method());
	EVP_PKEY *key = EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
	X509 *cert = X509_new();
	struct fix_wait w;
	char address[64];
	int listener, fd;
	SSL *ssl;

	two();
	ck_assert(X509_set_pubkey(cert, key) &&
		  X509_gmtime_adj(X509_getm_notBefore(cert), -60) &&
		  X509_gmtime_adj(X509_getm_notAfter(cert), 3600) &&
		  X509_sign(cert, key, NULL) &&
		  SSL_CTX_use_certificate(ctx, cert) &&
		  SSL_CTX_use_PrivateKey(ctx, key));
	listener = fix_listen(address, sizeof(address));
	transport_set_address(a.l, 9, address);
	fix_begin(&a, 9, FIX_ECHO, "x", 1, 60000, &w);
	fd = accept(listener, NULL, NULL);
	ssl = SSL_new(ctx);
	(void)SSL_set_options(ssl, SSL_OP_IGNORE_UNEXPECTED_EOF);
	ck_assert_int_eq(SSL_set_fd(ssl, fd), 1);
	ck_assert_int_ne(SSL_accept(ssl), 1);
	fix_await(&w);
	ck_assert(fix_says(&w, "has another secret"));
	fix_wait_fini(&w);
	SSL_free(ssl);
	SSL_CTX_free(ctx);
	X509_free(cert);
	EVP_PKEY_free(key);
	(void)close(fd);
	(void)close(listener);
	two_end();
}
END_TEST

/* At the limit, the oldest handshakes are dropped so that members can
 * connect. */
START_TEST(handshakes_are_limited)
{
	enum { MORE = 20 };
	int fds[TRANSPORT_HANDSHAKES_MAX + MORE];

	two();
	for (int i = 0; i < TRANSPORT_HANDSHAKES_MAX + MORE; i++)
		fds[i] = fix_connect(&b);
	for (int i = 0; i < MORE; i++)
		ck_assert_uint_eq(fix_read_to_end(fds[i]), 0);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_LIMIT), MORE);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_TIMEOUT), 0);
	must_work();
	for (int i = 0; i < TRANSPORT_HANDSHAKES_MAX + MORE; i++)
		(void)close(fds[i]);
	two_end();
}
END_TEST

START_TEST(connections_are_limited)
{
	struct fix_node *n = calloc(TRANSPORT_CONNS_MAX + 1, sizeof(*n));
	struct fix_wait w;

	ck_assert_ptr_nonnull(n);
	two();
	for (unsigned i = 0; i <= TRANSPORT_CONNS_MAX; i++)
		fix_node_open(&n[i], &b, 100 + i, CHANNEL_CONTROL);
	/* The last connection completes its handshake and is closed. */
	ck_assert_uint_eq(fix_read_to_end(n[TRANSPORT_CONNS_MAX].fd), 0);
	ck_assert_uint_eq(
	    metrics_get(METRIC_LINK_CONNECTIONS), TRANSPORT_CONNS_MAX);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_SHAKES_LIMIT), 1);
	ck_assert_int_ne(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), 0);
	fix_wait_fini(&w);
	for (unsigned i = 0; i <= TRANSPORT_CONNS_MAX; i++)
		fix_node_close(&n[i]);
	fix_await_metric(METRIC_LINK_CONNECTIONS, 0);
	must_work();
	free(n);
	two_end();
}
END_TEST

/* Without a free descriptor, a new connection waits. */
START_TEST(descriptors_run_out)
{
	int filler[64], fd, n = 0;
	struct rlimit r, few;
	struct fix_node node;

	two();
	must_work();
	fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	ck_assert_int_eq(getrlimit(RLIMIT_NOFILE, &r), 0);
	few = r;
	few.rlim_cur = (rlim_t)fd + 2;
	ck_assert_int_eq(setrlimit(RLIMIT_NOFILE, &few), 0);
	while (n < 64 && (filler[n] = open("/dev/null", O_RDONLY)) >= 0)
		n++;
	fix_connect_with(fd, &b);
	fix_settle(&b);
	/* Existing connections still work. */
	must_work();
	fix_write(fd, "x", 1);
	while (n > 0)
		(void)close(filler[--n]);
	ck_assert_int_eq(setrlimit(RLIMIT_NOFILE, &r), 0);
	/* It is accepted until its deadline (earlier under valgrind), as are
	 * later ones. */
	fix_node_open(&node, &b, 7, CHANNEL_CONTROL);
	test_clock_hurry(true);
	ck_assert_uint_eq(fix_read_to_end(fd), 0);
	fix_node_close(&node);
	(void)close(fd);
	two_end();
}
END_TEST

/* --- misbehaving members */

/* Malformed records and messages from an authenticated peer. */
START_TEST(bad_messages_close_the_connection)
{
	static const uint8_t forged[5 + 40] = {23, 3, 3, 0, 40};
	static const uint8_t too_long[] = {23, 3, 3, 0xff, 0xff};
	const struct message_head heads[] = {
	    {.kind = MESSAGE_RESPONSE, .id = 1},
	    {.kind = MESSAGE_REQUEST, .len = MESSAGE_BODY_MAX + 1},
	    {.kind = (enum message_kind)3},
	    {.kind = MESSAGE_REQUEST, .err = -1},
	    {.kind = MESSAGE_REQUEST, .len = 3}, /* and then the end */
	};
	const size_t n = sizeof(heads) / sizeof(heads[0]);
	uint8_t m[MESSAGE_HEAD_LEN];
	struct fix_node node;

	two();
	for (size_t i = 0; i < n + 2; i++) {
		fix_node_open(&node, &b, 7, CHANNEL_CONTROL);
		if (i < n) {
			message_head_encode(&heads[i], m);
			fix_node_send(&node, m, sizeof(m));
		} else if (i == n) {
			fix_write(node.fd, forged, sizeof(forged));
		} else {
			fix_write(node.fd, too_long, sizeof(too_long));
		}
		if (i == n - 1)
			ck_assert_int_eq(shutdown(node.fd, SHUT_WR), 0);
		ck_assert_uint_eq(fix_read_to_end(node.fd), 0);
		fix_node_close(&node);
	}
	ck_assert_uint_eq(b.nreqs, 0);
	must_work();
	two_end();
}
END_TEST

/* --- limits of requests */

START_TEST(requests_under_way_are_limited)
{
	struct fix_wait *w = calloc(TRANSPORT_REQUESTS_MAX, sizeof(*w));
	struct fix_wait over;

	ck_assert_ptr_nonnull(w);
	two();
	must_work();
	for (unsigned i = 0; i < TRANSPORT_REQUESTS_MAX; i++)
		fix_begin(&a, 2, FIX_HOLD, &i, sizeof(i), 60000, &w[i]);
	fix_await_held(&b, TRANSPORT_REQUESTS_MAX);
	ck_assert_int_eq(
	    fix_call(&a, 2, FIX_HOLD, "x", 1, &over), TALLY_EAGAIN);
	ck_assert(fix_says(&over, "the send queue to the peer is full"));
	fix_wait_fini(&over);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_QUEUE_FULL), 1);
	fix_answer_held(&b);
	for (unsigned i = 0; i < TRANSPORT_REQUESTS_MAX; i++) {
		fix_await(&w[i]);
		RUN_MUST(w[i].err == 0);
		fix_wait_fini(&w[i]);
	}
	must_work();
	free(w);
	two_end();
}
END_TEST

/* Reading pauses when a peer has too many outstanding requests. */
START_TEST(requests_of_a_peer_are_limited)
{
	struct message_head h;
	struct fix_node n;

	two();
	fix_node_open(&n, &b, 7, CHANNEL_CONTROL);
	for (unsigned i = 0; i <= TRANSPORT_REQUESTS_MAX; i++)
		fix_node_ask(&n, FIX_HOLD, i, &i, sizeof(i));
	fix_await_held(&b, TRANSPORT_REQUESTS_MAX);
	must_work(); /* b has run a loop iteration */
	ck_assert_uint_eq(b.nheld, TRANSPORT_REQUESTS_MAX);
	fix_answer_one(&b);
	fix_await_held(&b, TRANSPORT_REQUESTS_MAX);
	fix_answer_held(&b);
	for (unsigned i = 0; i <= TRANSPORT_REQUESTS_MAX; i++)
		fix_node_take_answer(&n, &h);
	fix_node_close(&n);
	two_end();
}
END_TEST

/* The same by bytes. */
START_TEST(bytes_of_a_peer_are_limited)
{
	enum { BODY = 4 << 20, FIT = TRANSPORT_QUEUE_MAX / BODY };
	uint8_t *body = calloc(1, BODY);
	struct fix_wait w[FIT + 1];

	ck_assert_ptr_nonnull(body);
	two();
	/* Send sequentially: with framing, they exceed a's queue limit. */
	for (unsigned i = 0; i < FIT; i++) {
		fix_begin(&a, 2, FIX_HOLD, body, BODY, 60000, &w[i]);
		fix_await_held(&b, i + 1);
	}
	fix_begin(&a, 2, FIX_HOLD, "x", 1, 60000, &w[FIT]);
	fix_settle(&a);
	fix_settle(&b);
	ck_assert_uint_eq(b.nheld, FIT);
	fix_answer_one(&b);
	fix_await_held(&b, FIT);
	fix_answer_held(&b);
	for (unsigned i = 0; i <= FIT; i++) {
		fix_await(&w[i]);
		ck_assert_int_eq(w[i].err, 0);
		ck_assert_uint_eq(w[i].len, i < FIT ? BODY : 1);
		fix_wait_fini(&w[i]);
	}
	free(body);
	two_end();
}
END_TEST

/* Requests queued for a connection are limited too. */
START_TEST(waiting_requests_are_limited)
{
	enum { FIT = TRANSPORT_QUEUE_MAX / TRANSPORT_MESSAGE_MAX };
	uint8_t *body = calloc(1, TRANSPORT_MESSAGE_MAX);
	struct fix_wait w[FIT + 2];
	struct fix_wait *small;
	char address[64];
	int fd;

	ck_assert_ptr_nonnull(body);
	small = calloc(TRANSPORT_REQUESTS_MAX + 1, sizeof(*small));
	ck_assert_ptr_nonnull(small);
	two();
	fd = fix_listen(address, sizeof(address));
	transport_set_address(a.l, 9, address);
	for (unsigned i = 0; i <= FIT; i++)
		fix_begin(
		    &a, 9, FIX_ECHO, body, TRANSPORT_MESSAGE_MAX, 60000, &w[i]);
	fix_await(&w[FIT]);
	ck_assert_int_eq(w[FIT].err, TALLY_EAGAIN);
	ck_assert(fix_says(&w[FIT], "the send queue to the peer is full"));
	for (unsigned i = 0; i < FIT; i++)
		ck_assert(!w[i].done);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_QUEUE_FULL), 1);
	/* by number */
	for (unsigned i = 0; i + FIT <= TRANSPORT_REQUESTS_MAX; i++)
		fix_begin(&a, 9, FIX_ECHO, "x", 1, 60000, &small[i]);
	fix_await(&small[TRANSPORT_REQUESTS_MAX - FIT]);
	ck_assert_uint_eq(metrics_get(METRIC_LINK_QUEUE_FULL), 2);
	two_end();
	for (unsigned i = 0; i <= FIT; i++) {
		ck_assert_int_eq(w[i].err, TALLY_EAGAIN);
		fix_wait_fini(&w[i]);
	}
	for (unsigned i = 0; i + FIT <= TRANSPORT_REQUESTS_MAX; i++) {
		RUN_MUST(small[i].err == TALLY_EAGAIN && small[i].times == 1);
		fix_wait_fini(&small[i]);
	}
	(void)close(fd);
	free(small);
	free(body);
}
END_TEST

/* A peer that does not read its responses is disconnected. */
START_TEST(unread_responses_are_limited)
{
	enum { REQUESTS = 8 };
	uint8_t *body = calloc(1, TRANSPORT_MESSAGE_MAX);
	struct fix_node n;

	ck_assert_ptr_nonnull(body);
	two();
	fix_node_open(&n, &b, 7, CHANNEL_BULK);
	for (unsigned i = 0; i < REQUESTS; i++)
		fix_node_ask(&n, FIX_HOLD, i, "x", 1);
	fix_await_held(&b, REQUESTS);
	while (b.nheld)
		transport_reply(b.held[--b.nheld], 0,
		    tally_bytes(body, TRANSPORT_MESSAGE_MAX));
	fix_await_metric(METRIC_LINK_CONNECTIONS, 0);
	ck_assert_uint_gt(metrics_get(METRIC_LINK_QUEUE_FULL), 0);
	must_work();
	fix_node_close(&n);
	free(body);
	two_end();
}
END_TEST

/* An incompletely sent request cannot have been executed. */
START_TEST(partly_sent_call_is_retryable)
{
	enum { BODY = 4 << 20, TAKEN = TRANSPORT_QUEUE_MAX / BODY, N = 24 };
	uint8_t *body = calloc(1, BODY);
	unsigned again = 0, unknown = 0, n = 0;
	bool is_rejected;
	struct fix_wait w[N];

	ck_assert_ptr_nonnull(body);
	two();
	must_work();
	/* b stops reading after four; the rest fill the socket buffer and then
	 * the local queue. */
	do {
		ck_assert_uint_lt(n, N);
		fix_begin(&a, 2, FIX_HOLD, body, BODY, 60000, &w[n]);
		fix_settle(&a);
		fix_settle(&a); /* a rejection is reported after the first */
		if (n < TAKEN)
			fix_await_held(&b, n + 1);
		fix_lock();
		is_rejected = w[n++].done;
		fix_unlock();
	} while (!is_rejected);
	fix_stop(&b);
	for (unsigned i = 0; i < n; i++) {
		fix_await(&w[i]);
		again += w[i].err == TALLY_EAGAIN;
		unknown += w[i].err == TALLY_EUNKNOWN;
		fix_wait_fini(&w[i]);
	}
	ck_assert_uint_eq(again + unknown, n);
	ck_assert_uint_ge(unknown, TAKEN);
	ck_assert_uint_ge(again, 2); /* the last and the queued ones */
	fix_stop(&a);
	free(body);
}
END_TEST

/* --- a slow reader of a stream */

enum { SLOW_MOST = 64 << 20 };

/* Write until blocked and return the byte count. */
static size_t fill(int fd, const uint8_t *buf, size_t len)
{
	struct pollfd p = {.fd = fd, .events = POLLOUT};
	size_t total = 0;

	while (total < SLOW_MOST && poll(&p, 1, 300) == 1) {
		ssize_t n = send(fd, buf, len, MSG_NOSIGNAL | MSG_DONTWAIT);

		ck_assert_int_gt(n, 0);
		total += (size_t)n;
	}
	return total;
}

START_TEST(a_slow_reader_holds_the_writer_back)
{
	uint8_t *buf = calloc(1, 1 << 20);
	int here, there;
	size_t sent;

	ck_assert_ptr_nonnull(buf);
	two();
	fix_open(&a, &b, &here, &there);
	sent = fill(here, buf, 1 << 20);
	/* Socket buffers plus TRANSPORT_PUMP_MAX. */
	ck_assert_uint_lt(sent, SLOW_MOST / 2);
	must_work(); /* other traffic is unaffected */
	for (size_t left = sent; left;) {
		size_t n = left < 1 << 20 ? left : 1 << 20;

		fix_read(there, buf, n);
		left -= n;
	}
	/* The stream resumes. */
	fix_write(here, "end", 3);
	fix_read(there, buf, 3);
	ck_assert(memcmp(buf, "end", 3) == 0);
	(void)close(here);
	(void)close(there);
	free(buf);
	two_end();
}
END_TEST

/* A stream whose reader is stuck is eventually closed. */
START_TEST(a_stuck_reader_is_given_up)
{
	uint8_t *buf = calloc(1, 1 << 20);
	struct fix_node n;
	struct fix_wait w = {0};
	int here, there;

	ck_assert_ptr_nonnull(buf);
	two();
	fix_node_open(&n, &b, 7, CHANNEL_RAFT);
	fix_await_fds(&b, 1);
	there = b.fds[--b.nfds];
	(void)fill(there, buf, 1 << 20);
	(void)close(there);
	/* Raft has closed its end; the timeout is TRANSPORT_HANDSHAKE_MS. */
	fix_await_metric(METRIC_LINK_CONNECTIONS, 0);
	fix_node_close(&n);
	fix_open(&a, &b, &here, &there);
	(void)close(here);
	(void)close(there);
	fix_wait_fini(&w);
	free(buf);
	two_end();
}
END_TEST

/* --- the log */

/* A rejected peer retries for days. */
START_TEST(repeated_log_lines_back_off)
{
	struct transport_log_limit limits[TRANSPORT_LOG_LIMIT_MAX] = {{0}};
	const tally_msec step = 250, day = 24 * 3600 * 1000;
	unsigned first = 0, said = 0;

	for (tally_msec now = 1; now < day; now += step) {
		bool is_due = transport_log_limit_is_due(limits, 7, now);

		first += is_due && now < 4 * TRANSPORT_LOG_LIMIT_MS;
		said += is_due;
		RUN_MUST(transport_log_limit_is_due(limits, 8, now) == is_due);
	}
	ck_assert_uint_eq(first, 3);
	ck_assert_int_gt(said, day / TRANSPORT_LOG_LIMIT_MAX_MS);
	ck_assert_int_lt(said, day / TRANSPORT_LOG_LIMIT_MAX_MS + 10);
	/* After a quiet period, the backoff resets. */
	ck_assert(transport_log_limit_is_due(limits, 7, 2 * day));
	ck_assert(!transport_log_limit_is_due(
	    limits, 7, 2 * day + TRANSPORT_LOG_LIMIT_MS - 1));
	ck_assert(transport_log_limit_is_due(
	    limits, 7, 2 * day + TRANSPORT_LOG_LIMIT_MS));
	/* A full table evicts the entry that is due first. */
	for (uint64_t i = 100; i < 100 + TRANSPORT_LOG_LIMIT_MAX; i++)
		ck_assert(transport_log_limit_is_due(limits, i,
		    2 * day + TRANSPORT_LOG_LIMIT_MS + 1 + (int64_t)i));
	ck_assert(!transport_log_limit_is_due(
	    limits, 101, 2 * day + TRANSPORT_LOG_LIMIT_MS + 1000));
	ck_assert(transport_log_limit_is_due(
	    limits, 100, 2 * day + TRANSPORT_LOG_LIMIT_MS + 1000));
}
END_TEST

START_TEST(large_replies_wait_for_the_reader)
{
	enum { CALLS = 8 };
	uint8_t *body = calloc(1, TRANSPORT_MESSAGE_MAX);
	struct fix_wait w[CALLS];

	ck_assert_ptr_nonnull(body);
	two();
	for (unsigned i = 0; i < CALLS; i++)
		fix_begin(&a, 2, FIX_HOLD, "x", 1, 60000, &w[i]);
	fix_await_held(&b, CALLS);
	while (b.nheld)
		transport_reply(b.held[--b.nheld], 0,
		    tally_bytes(body, TRANSPORT_MESSAGE_MAX));
	for (unsigned i = 0; i < CALLS; i++) {
		fix_await(&w[i]);
		ck_assert_int_eq(w[i].err, 0);
		fix_wait_fini(&w[i]);
	}
	free(body);
	two_end();
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    garbage_gets_no_byte,
	    half_a_handshake_has_a_deadline,
	    silent_listener_times_out,
	    replay_is_refused,
	    version_mismatch_is_reported,
	    the_key_exchange_is_ephemeral,
	    the_identity_of_the_key_is_not_enough,
	    a_certificate_does_not_replace_the_secret,
	    handshakes_are_limited,
	    connections_are_limited,
	    descriptors_run_out,
	    bad_messages_close_the_connection,
	    requests_under_way_are_limited,
	    requests_of_a_peer_are_limited,
	    bytes_of_a_peer_are_limited,
	    waiting_requests_are_limited,
	    large_replies_wait_for_the_reader,
	    unread_responses_are_limited,
	    partly_sent_call_is_retryable,
	    a_slow_reader_holds_the_writer_back,
	    a_stuck_reader_is_given_up,
	    repeated_log_lines_back_off,
	};

	return RUN_TESTS_WITHIN("link_limits", test_clock_start, NULL, tests);
}
