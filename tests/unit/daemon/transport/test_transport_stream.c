// SPDX-License-Identifier: Apache-2.0
/* Raft streams over the peer transport: delivery and shutdown. */
#include <config.h>

#include "daemon/transport/transport.h"

#include <dlfcn.h>
#include <netdb.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "lib/test_clock.h"
#include "lib/transport_fix.h"

static struct fix_end a, b;
static uint64_t gone_id; /* under the fixture's lock */

static void two(void)
{
	fix_two(&a, &b);
}

static void two_end(void)
{
	fix_two_end(&a, &b);
}

START_TEST(a_stream_carries_bytes_and_ends)
{
	int here, there;
	char buf[8];

	two();
	fix_open(&a, &b, &here, &there);
	fix_write(here, "abcdef", 6);
	fix_read(there, buf, 6);
	ck_assert(memcmp(buf, "abcdef", 6) == 0);
	(void)close(here);
	ck_assert_uint_eq(fix_read_to_end(there), 0);
	(void)close(there);
	/* the other way round */
	fix_open(&a, &b, &here, &there);
	fix_write(there, "abcdef", 6);
	(void)close(there);
	ck_assert_uint_eq(fix_read_to_end(here), 6);
	(void)close(here);
	two_end();
}
END_TEST

/* Data written before the close is delivered even to a slow reader. */
START_TEST(a_stream_is_emptied_before_it_ends)
{
	int here, there;
	uint8_t *buf = calloc(1, TRANSPORT_PUMP_MAX);
	size_t sent = 0;
	ssize_t n;

	ck_assert_ptr_nonnull(buf);
	two();
	fix_open(&a, &b, &here, &there);
	for (n = 1; n > 0; sent += n > 0 ? (size_t)n : 0)
		n = send(here, buf, TRANSPORT_PUMP_MAX, MSG_NOSIGNAL);
	(void)close(here);
	ck_assert_uint_eq(fix_read_to_end(there), sent);
	(void)close(there);
	free(buf);
	two_end();
}
END_TEST

START_TEST(stream_ends_with_transport)
{
	int here, there;

	two();
	fix_open(&a, &b, &here, &there);
	fix_stop(&b);
	ck_assert_uint_eq(fix_read_to_end(here), 0);
	(void)close(here);
	(void)close(there);
	fix_stop(&a);
}
END_TEST

START_TEST(a_stream_that_cannot_be_opened)
{
	struct fix_wait w = {0};

	two();
	transport_open_raft(a.l, 9, NULL, on_fix_open, &w);
	fix_await(&w);
	ck_assert_int_eq(w.err, TALLY_EAGAIN);
	fix_wait_fini(&w);
	fix_stop(&b);
	transport_open_raft(a.l, 2, b.address, on_fix_open, &w);
	fix_await(&w);
	ck_assert_int_eq(w.err, TALLY_ECONN);
	fix_wait_fini(&w);
	transport_open_raft(a.l, 2, "nonsense", on_fix_open, &w);
	fix_await(&w);
	ck_assert_int_eq(w.err, TALLY_EINVAL);
	fix_wait_fini(&w);
	fix_stop(&a);
}
END_TEST

/* The hello is delayed until after the peer has restarted. */
START_TEST(a_stream_that_opens_after_a_newer_one_ends)
{
	struct fix_node old, new;
	int here, there;

	two();
	/* An outgoing stream does not supersede it. */
	fix_node_begin(&old, &b, a.id, CHANNEL_RAFT);
	fix_open(&b, &a, &here, &there);
	ck_assert_int_eq(fix_node_greet(&old), HELLO_OK);
	fix_await_fds(&b, 1);
	fix_node_close(&old);
	/* Neither does a stream from another peer. */
	fix_node_begin(&old, &b, a.id, CHANNEL_RAFT);
	fix_node_open(&new, &b, 3, CHANNEL_RAFT);
	fix_await_fds(&b, 2);
	ck_assert_int_eq(fix_node_greet(&old), HELLO_OK);
	fix_await_fds(&b, 3);
	fix_node_close(&old);
	fix_node_close(&new);

	fix_node_begin(&old, &b, a.id, CHANNEL_RAFT);
	fix_node_open(&new, &b, a.id, CHANNEL_RAFT);
	fix_await_fds(&b, 4);
	ck_assert_int_eq(fix_node_greet(&old), HELLO_OK);
	ck_assert_uint_eq(fix_read_to_end(old.fd), 0);
	ck_assert_uint_eq(b.nfds, 4);
	fix_node_close(&old);
	fix_node_close(&new);
	(void)close(here);
	(void)close(there);
	two_end();
}
END_TEST

enum { FLOOD = 64 << 20 };

struct flow {
	int fd;
	uint64_t seed;
	bool ok;
};

/* Generate the same byte sequence at both ends, independent of chunking. */
static void flow_fill(uint64_t *state, uint8_t *p, size_t len)
{
	for (size_t i = 0; i < len; i += 8) {
		uint64_t v = run_rand(state);

		memcpy(p + i, &v, 8);
	}
}

static void *flow_write(void *arg)
{
	struct flow *f = arg;
	uint64_t state = f->seed, sizes = f->seed + 1;
	uint8_t *p = malloc(1 << 20);

	for (size_t left = FLOOD; left;) {
		size_t n = 8 + run_rand(&sizes) % ((1 << 20) - 8) / 8 * 8;

		n = n < left ? n : left;
		flow_fill(&state, p, n);
		fix_write(f->fd, p, n);
		left -= n;
	}
	free(p);
	return NULL;
}

static void *flow_read(void *arg)
{
	struct flow *f = arg;
	uint64_t state = f->seed;
	uint8_t *want = malloc(1 << 20), *got = malloc(1 << 20);

	f->ok = true;
	for (size_t left = FLOOD; left; left -= 1 << 20) {
		flow_fill(&state, want, 1 << 20);
		fix_read(f->fd, got, 1 << 20);
		f->ok = f->ok && memcmp(want, got, 1 << 20) == 0;
	}
	free(want);
	free(got);
	return NULL;
}

START_TEST(streams_carry_bulk_data_both_ways)
{
	struct flow flows[4];
	pthread_t threads[4];
	int here, there;

	two();
	fix_open(&a, &b, &here, &there);
	for (int i = 0; i < 4; i++) {
		flows[i] = (struct flow){.fd = i % 2 ? here : there,
		    .seed = i == 0 || i == 3 ? 11 : 22};
		ck_assert_int_eq(pthread_create(&threads[i], NULL,
				     i < 2 ? flow_write : flow_read, &flows[i]),
		    0);
	}
	for (int i = 0; i < 4; i++)
		ck_assert_int_eq(pthread_join(threads[i], NULL), 0);
	ck_assert(flows[2].ok && flows[3].ok);
	(void)close(here);
	(void)close(there);
	two_end();
}
END_TEST

/* Interpose on libc to give one name two addresses, and to delay another. */
int getaddrinfo(const char *host, const char *port,
    const struct addrinfo *hints, struct addrinfo **out)
{
	union {
		void *symbol;
		int (*call)(const char *, const char *, const struct addrinfo *,
		    struct addrinfo **);
	} next = {dlsym(RTLD_NEXT, "getaddrinfo")};
	int err;

	if (host && strcmp(host, "slow.test") == 0 &&
	    !(hints->ai_flags & AI_NUMERICHOST)) {
		(void)poll(NULL, 0, TRANSPORT_HANDSHAKE_MS + 300);
		host = "127.0.0.1";
	}
	if (!host || strcmp(host, "dual.test") != 0)
		return next.call(host, port, hints, out);
	err = next.call("127.0.0.1", port, hints, out);
	return err ? err
		   : next.call("127.0.0.2", port, hints, &(*out)->ai_next);
}

static void on_gone(uint64_t peer_id, void *arg)
{
	(void)arg;
	fix_lock();
	gone_id = peer_id;
	fix_wake();
	fix_unlock();
}

static bool is_gone(void *arg)
{
	(void)arg;
	return gone_id == 1;
}

START_TEST(a_peer_is_gone_only_if_none_of_its_addresses_listens)
{
	char address[64], name[80];
	struct pollfd listener = {
	    .fd = fix_listen(address, sizeof(address)), .events = POLLIN};
	struct fix_node peer;

	b = (struct fix_end){
	    .id = 2, .opts = {.listen = "127.0.0.1:0", .on_gone = on_gone}};
	fix_start_with(&b);
	(void)snprintf(name, sizeof(name), "dual.test%s", strchr(address, ':'));
	transport_set_address(b.l, 1, name);
	fix_settle(&b);
	fix_node_open(&peer, &b, 1, CHANNEL_RAFT);
	fix_await_fds(&b, 1);
	fix_node_close(&peer);
	/* The second probe shows that the first was not taken as a refusal. */
	for (int i = 0; i < 2; i++) {
		ck_assert_int_eq(poll(&listener, 1, FIX_WAIT_S * 1000), 1);
		(void)close(accept(listener.fd, NULL, NULL));
	}
	fix_lock();
	ck_assert_uint_eq(gone_id, 0);
	fix_unlock();

	(void)close(listener.fd);
	fix_node_open(&peer, &b, 1, CHANNEL_RAFT);
	fix_await_fds(&b, 2);
	fix_node_close(&peer);
	fix_until(is_gone, NULL, "the end of the peer");
	fix_stop(&b);
}
END_TEST

START_TEST(a_slow_lookup_is_outlasted)
{
	char address[64], name[80];
	struct pollfd listener = {
	    .fd = fix_listen(address, sizeof(address)), .events = POLLIN};
	struct fix_node peer;

	b = (struct fix_end){
	    .id = 2, .opts = {.listen = "127.0.0.1:0", .on_gone = on_gone}};
	fix_start_with(&b);
	(void)snprintf(name, sizeof(name), "slow.test%s", strchr(address, ':'));
	transport_set_address(b.l, 1, name);
	fix_settle(&b);
	fix_node_open(&peer, &b, 1, CHANNEL_RAFT);
	fix_await_fds(&b, 1);
	fix_node_close(&peer); /* which makes b probe the address */
	ck_assert_int_eq(poll(&listener, 1, FIX_WAIT_S * 1000), 1);
	(void)close(listener.fd);
	fix_stop(&b);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    a_stream_carries_bytes_and_ends,
	    a_stream_is_emptied_before_it_ends,
	    stream_ends_with_transport,
	    a_slow_lookup_is_outlasted,
	    a_stream_that_cannot_be_opened,
	    a_stream_that_opens_after_a_newer_one_ends,
	    streams_carry_bulk_data_both_ways,
	    a_peer_is_gone_only_if_none_of_its_addresses_listens,
	};

	return RUN_TESTS_WITHIN("link_stream", test_clock_start, NULL, tests);
}
