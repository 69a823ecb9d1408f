// SPDX-License-Identifier: Apache-2.0
/* Peer transport: requests, responses, failures and reconnection. */
#include <config.h>

#include "daemon/transport/transport.h"

#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include "base/clock.h"
#include "lib/fail.h"
#include "lib/test_clock.h"
#include "lib/transport_fix.h"

static struct fix_end a, b, c;
static const uint8_t guest[16];

static void two(void)
{
	fix_two(&a, &b);
}

static void two_end(void)
{
	fix_two_end(&a, &b);
}

/* --- requests and responses */

START_TEST(calls_both_ways)
{
	struct fix_wait w;

	two();
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "hello", 5, &w), 0);
	ck_assert(fix_says(&w, "hello"));
	ck_assert_uint_eq(b.last_peer, 1);
	ck_assert(!b.last_guest);
	ck_assert_str_eq(b.last_from, "127.0.0.1");
	fix_wait_fini(&w);
	ck_assert_int_eq(fix_call(&b, 1, FIX_ECHO, NULL, 0, &w), 0);
	ck_assert_uint_eq(w.len, 0);
	fix_wait_fini(&w);
	ck_assert_int_eq(
	    fix_call(&b, 1, FIX_REFUSE, "x", 1, &w), TALLY_EMEMBER);
	ck_assert(fix_says(&w, "not so"));
	fix_wait_fini(&w);
	two_end();
}
END_TEST

START_TEST(three_nodes_call_each_other)
{
	struct fix_end *all[] = {&a, &b, &c};
	struct fix_wait w;

	two();
	fix_start(&c, 3, 0);
	for (int i = 0; i < 3; i++)
		for (int k = 0; k < 3; k++)
			fix_know(all[i], all[k]);
	for (int i = 0; i < 9; i++) {
		struct fix_end *from = all[i / 3], *to = all[i % 3];
		int err = fix_call(from, to->id, FIX_ECHO, &i, sizeof(i), &w);

		/* A node cannot call itself. */
		ck_assert_int_eq(err, from == to ? TALLY_EAGAIN : 0);
		if (from != to)
			ck_assert_uint_eq(to->last_peer, from->id);
		fix_wait_fini(&w);
	}
	fix_stop(&c);
	two_end();
}
END_TEST

enum { MANY = 1000 };

/* Out-of-order responses from another thread match their requests. */
START_TEST(many_are_in_flight)
{
	struct fix_wait *w = calloc(MANY, sizeof(*w));

	ck_assert_ptr_nonnull(w);
	two();
	for (unsigned i = 0; i < MANY; i++)
		fix_begin(&a, 2, FIX_HOLD, &i, sizeof(i), 60000, &w[i]);
	fix_await_held(&b, MANY);
	fix_answer_held(&b);
	for (unsigned i = 0; i < MANY; i++) {
		fix_await(&w[i]);
		RUN_MUST(w[i].err == 0 && w[i].times == 1);
		RUN_MUST(w[i].len == sizeof(i) &&
			 memcmp(w[i].body, &i, sizeof(i)) == 0);
		fix_wait_fini(&w[i]);
	}
	free(w);
	two_end();
}
END_TEST

START_TEST(large_bodies)
{
	static const size_t lens[] = {1, TRANSPORT_SMALL_MAX - 1,
	    TRANSPORT_SMALL_MAX, TRANSPORT_SMALL_MAX + 1,
	    3 * TRANSPORT_SMALL_MAX, TRANSPORT_MESSAGE_MAX};
	uint8_t *body = malloc(TRANSPORT_MESSAGE_MAX + 1);
	struct fix_wait w;

	ck_assert_ptr_nonnull(body);
	for (size_t i = 0; i <= TRANSPORT_MESSAGE_MAX; i++)
		body[i] = (uint8_t)(i * 7 + i / 251);
	two();
	for (size_t i = 0; i < sizeof(lens) / sizeof(lens[0]); i++) {
		w = (struct fix_wait){0};
		transport_call(a.l, &(struct transport_call){.id = 2,
					.is_bulk = i % 2,
					.type = FIX_ECHO,
					.body = tally_bytes(body, lens[i]),
					.timeout_ms = 60000,
					.cb = on_fix_answer,
					.arg = &w});
		fix_await(&w);
		ck_assert_int_eq(w.err, 0);
		ck_assert_uint_eq(w.len, lens[i]);
		ck_assert(memcmp(w.body, body, w.len) == 0);
		fix_wait_fini(&w);
	}
	ck_assert_int_eq(
	    fix_call(&a, 2, FIX_ECHO, body, TRANSPORT_MESSAGE_MAX + 1, &w),
	    TALLY_ETOOBIG);
	fix_wait_fini(&w);
	/* An oversized response becomes an error. */
	fix_begin(&a, 2, FIX_HOLD, "?", 1, 60000, &w);
	fix_await_held(&b, 1);
	transport_reply(
	    b.held[--b.nheld], 0, tally_bytes(body, TRANSPORT_MESSAGE_MAX + 1));
	fix_await(&w);
	ck_assert_int_eq(w.err, TALLY_ETOOBIG);
	fix_wait_fini(&w);
	free(body);
	two_end();
}
END_TEST

struct chain {
	struct transport *l;
	struct fix_wait w;
	unsigned left;
};

static void on_chain(int err, struct tally_bytes body, void *arg)
{
	struct chain *ch = arg;

	if (err || ch->left-- == 0) {
		on_fix_answer(err, body, &ch->w);
		return;
	}
	transport_call(ch->l, &(struct transport_call){.id = 2,
				  .type = FIX_ECHO,
				  .body = body, /* valid now, and copied */
				  .timeout_ms = 60000,
				  .cb = on_chain,
				  .arg = ch});
}

START_TEST(callback_may_start_a_call)
{
	struct chain ch = {.left = 100};

	two();
	ch.l = a.l;
	on_chain(0, tally_bytes_str("round"), &ch);
	fix_await(&ch.w);
	ck_assert_int_eq(ch.w.err, 0);
	ck_assert(fix_says(&ch.w, "round"));
	ck_assert_uint_eq(b.nreqs, 100);
	fix_wait_fini(&ch.w);
	two_end();
}
END_TEST

START_TEST(names_are_looked_up)
{
	struct fix_wait w;
	char address[64];

	two();
	(void)snprintf(
	    address, sizeof(address), "localhost:%u", transport_port(b.l));
	transport_set_address(a.l, 2, address);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "by name", 7, &w), 0);
	fix_wait_fini(&w);
	two_end();
}
END_TEST

/* --- failures */

/* Connect first, so that the handshake does not consume a short deadline. */
static void two_connected(void)
{
	struct fix_wait w;

	two();
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), 0);
	fix_wait_fini(&w);
}

START_TEST(late_response_is_unknown)
{
	struct fix_wait w;

	two_connected();
	fix_begin(&a, 2, FIX_HOLD, "late", 4, 1000, &w);
	fix_await_held(&b, 1);
	test_clock_hurry(true);
	fix_await(&w);
	test_clock_hurry(false);
	ck_assert_int_eq(w.err, TALLY_EUNKNOWN);
	fix_answer_held(&b);
	fix_wait_fini(&w);
	/* The connection remains usable. */
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "next", 4, &w), 0);
	ck_assert(fix_says(&w, "next"));
	ck_assert_uint_eq(w.times, 1);
	fix_wait_fini(&w);
	two_end();
}
END_TEST

/* Likewise for a multi-frame response, which must not be buffered. */
START_TEST(late_large_response_is_skipped)
{
	uint8_t *body = calloc(1, TRANSPORT_MESSAGE_MAX);
	struct fix_wait w;

	ck_assert_ptr_nonnull(body);
	two_connected();
	fix_begin(&a, 2, FIX_HOLD, "late", 4, 1000, &w);
	fix_await_held(&b, 1);
	test_clock_hurry(true);
	fix_await(&w);
	test_clock_hurry(false);
	ck_assert_int_eq(w.err, TALLY_EUNKNOWN);
	fix_wait_fini(&w);
	transport_reply(
	    b.held[--b.nheld], 0, tally_bytes(body, TRANSPORT_MESSAGE_MAX));
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "next", 4, &w), 0);
	ck_assert(fix_says(&w, "next"));
	fix_wait_fini(&w);
	free(body);
	two_end();
}
END_TEST

START_TEST(unsent_call_is_retryable)
{
	struct fix_wait w;

	two();
	ck_assert_int_eq(fix_call(&a, 9, FIX_ECHO, "x", 1, &w), TALLY_EAGAIN);
	ck_assert(fix_says(&w, "its address is not known"));
	fix_wait_fini(&w);
	fix_stop(&b);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), TALLY_EAGAIN);
	ck_assert(fix_says(&w, "connection refused"));
	fix_wait_fini(&w);
	fix_stop(&a);
}
END_TEST

START_TEST(addresses_are_checked)
{
	static const char *const bad[] = {"", ":80", "host",
	    "host:", "host:port", "host:123456", "[::1", "[::1]", "[]:80",
	    "host:-1"};
	struct fix_wait w;
	char longer[2 * TRANSPORT_ADDRESS_MAX];

	two();
	memset(longer, 'x', sizeof(longer));
	(void)strcpy(longer + sizeof(longer) - 4, ":80");
	for (size_t i = 0; i <= sizeof(bad) / sizeof(bad[0]); i++) {
		bool is_long = i == sizeof(bad) / sizeof(bad[0]);

		w = (struct fix_wait){0};
		transport_call(a.l, &(struct transport_call){
					.address = is_long ? longer : bad[i],
					.type = FIX_ECHO,
					.timeout_ms = 60000,
					.cb = on_fix_answer,
					.arg = &w});
		fix_await(&w);
		ck_assert_int_eq(w.err, TALLY_EAGAIN);
		ck_assert(fix_says(&w, "its address is not HOST:PORT"));
		fix_wait_fini(&w);
	}
	two_end();
}
END_TEST

START_TEST(a_lost_connection_ends_its_calls)
{
	struct fix_wait w[3];

	two();
	for (int i = 0; i < 3; i++)
		fix_begin(&a, 2, FIX_HOLD, &i, sizeof(i), 60000, &w[i]);
	fix_await_held(&b, 3);
	fix_stop(&b);
	for (int i = 0; i < 3; i++) {
		fix_await(&w[i]);
		ck_assert_int_eq(w[i].err, TALLY_EUNKNOWN);
		ck_assert_uint_eq(w[i].times, 1);
		fix_wait_fini(&w[i]);
	}
	fix_stop(&a);
}
END_TEST

START_TEST(a_peer_that_comes_back_is_found)
{
	struct fix_wait w;
	unsigned port;

	two();
	for (int i = 0; i < 3; i++) {
		ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), 0);
		fix_wait_fini(&w);
		port = transport_port(b.l);
		fix_stop(&b);
		(void)fix_call(&a, 2, FIX_ECHO, "x", 1, &w);
		ck_assert_int_ne(w.err, 0);
		fix_wait_fini(&w);
		fix_start(&b, 2, port);
	}
	two_end();
}
END_TEST

START_TEST(a_new_address_is_used_at_once)
{
	struct fix_wait held, w;

	two();
	fix_begin(&a, 2, FIX_HOLD, "x", 1, 60000, &held);
	fix_await_held(&b, 1);
	fix_start(&c, 2, 0); /* the same node, elsewhere */
	fix_know(&a, &b);    /* no change, nothing happens */
	fix_settle(&a);
	ck_assert(!held.done);
	fix_know(&a, &c);
	fix_await(&held);
	ck_assert_int_eq(held.err, TALLY_EUNKNOWN);
	fix_wait_fini(&held);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "there", 5, &w), 0);
	ck_assert_uint_eq(c.nreqs, 1);
	fix_wait_fini(&w);
	transport_set_address(a.l, 2, NULL);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), TALLY_EAGAIN);
	ck_assert(fix_says(&w, "its address is not known"));
	fix_wait_fini(&w);
	fix_stop(&c);
	two_end();
}
END_TEST

struct fault {
	unsigned long nth;
	unsigned long calls;
};

static void on_fault(void *arg)
{
	struct fault *f = arg;

	f->calls = fail_nth(FAIL_ALLOC, f->nth, 0);
}

static unsigned long set_fault(struct fix_end *e, unsigned long nth)
{
	struct fault f = {.nth = nth};

	transport_post(e->l, on_fault, &f);
	fix_settle(e);
	return f.calls;
}

/* Fail the nth allocation on either peer thread. The call may fail, but the
 * next one must succeed. */
START_TEST(memory_runs_out)
{
	static uint8_t body[3 * TRANSPORT_SMALL_MAX];
	unsigned long nth, calls;
	struct fix_wait w;

	for (int which = 0; which < 2; which++) {
		for (nth = calls = 1; calls + 1 >= nth; nth++) {
			struct fix_end *e = which ? &b : &a;

			two();
			(void)set_fault(e, nth);
			(void)fix_call(&a, 2, FIX_ECHO, body, sizeof(body), &w);
			ck_assert(w.err == 0 || w.err == TALLY_EAGAIN ||
				  w.err == TALLY_EUNKNOWN);
			fix_wait_fini(&w);
			calls = set_fault(e, 0);
			ck_assert_int_eq(
			    fix_call(&a, 2, FIX_ECHO, body, 5, &w), 0);
			fix_wait_fini(&w);
			two_end();
		}
		ck_assert_uint_gt(nth, 4);
	}
}
END_TEST

/* --- peer identity */

START_TEST(another_node_at_the_address_is_refused)
{
	struct fix_wait w = {0};

	two();
	transport_set_address(a.l, 3, b.address);
	ck_assert_int_eq(fix_call(&a, 3, FIX_ECHO, "x", 1, &w), TALLY_EAGAIN);
	ck_assert(fix_says(&w, "another node listens at this address"));
	ck_assert_uint_eq(b.nreqs, 0);
	fix_wait_fini(&w);
	transport_open_raft(a.l, 3, b.address, on_fix_open, &w);
	fix_await(&w);
	ck_assert_int_eq(w.err, TALLY_EAUTH);
	ck_assert_uint_eq(b.nfds, 0);
	fix_wait_fini(&w);
	/* Accept any node id. */
	transport_call(a.l, &(struct transport_call){.address = b.address,
				.type = FIX_ECHO,
				.body = tally_bytes("x", 1),
				.timeout_ms = 60000,
				.cb = on_fix_answer,
				.arg = &w});
	fix_await(&w);
	ck_assert_int_eq(w.err, 0);
	fix_wait_fini(&w);
	two_end();
}
END_TEST

START_TEST(a_guest_becomes_a_member)
{
	struct fix_wait w = {0};
	int here, there;

	fix_start(&b, 2, 0);
	a = (struct fix_end){.id = 1, .opts.cluster = guest};
	fix_start_with(&a); /* does not listen */
	ck_assert_uint_eq(transport_port(a.l), 0);
	transport_set_address(a.l, 2, b.address);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), 0);
	ck_assert(b.last_guest);
	fix_wait_fini(&w);
	transport_open_raft(a.l, 2, "", on_fix_open, &w);
	fix_await(&w);
	ck_assert_int_eq(w.err, TALLY_EAUTH);
	fix_wait_fini(&w);
	transport_set_cluster(a.l, fix_cluster, 1);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), 0);
	ck_assert(!b.last_guest);
	fix_wait_fini(&w);
	fix_open(&a, &b, &here, &there);
	(void)close(here);
	(void)close(there);
	two_end();
}
END_TEST

START_TEST(foreign_nodes_are_refused)
{
	static const uint8_t cluster[16] = "another cluster";
	static const uint8_t secret[32] = "another secret";
	struct fix_wait w;

	fix_start(&b, 2, 0);
	a = (struct fix_end){.id = 1, .opts.cluster = cluster};
	fix_start_with(&a);
	fix_know(&a, &b);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), TALLY_EAGAIN);
	ck_assert(fix_says(&w,
	    "belongs to another cluster; moving a node requires a new data directory and --join"));
	fix_wait_fini(&w);
	fix_stop(&a);
	a = (struct fix_end){.id = 1, .opts.secrets.current = secret};
	fix_start_with(&a);
	fix_know(&a, &b);
	ck_assert_int_eq(fix_call(&a, 2, FIX_ECHO, "x", 1, &w), TALLY_EAGAIN);
	ck_assert(fix_says(&w,
	    "closed during the handshake; check that both nodes have the same secret"));
	fix_wait_fini(&w);
	ck_assert_uint_eq(b.nreqs, 0);
	two_end();
}
END_TEST

static const uint8_t new_secret[32] = "the new secret";

static int echo(struct fix_end *from, const struct fix_end *to)
{
	struct fix_wait w;
	int err = fix_call(from, to->id, FIX_ECHO, "x", 1, &w);

	fix_wait_fini(&w);
	return err;
}

START_TEST(an_old_secret_is_tried_within_the_same_call)
{
	two();
	transport_set_secrets(
	    a.l, &(struct transport_secrets){new_secret, fix_secret, 1}, true);
	ck_assert_int_eq(echo(&a, &b), 0);
	ck_assert_int_eq(echo(&b, &a), 0);
	two_end();
}
END_TEST

START_TEST(a_revoked_secret_ends_connections_on_request)
{
	const struct transport_secrets only_new = {.current = new_secret};

	two();
	ck_assert_int_eq(echo(&a, &b), 0);
	transport_set_secrets(b.l, &only_new, false);
	fix_settle(&b);
	ck_assert_int_eq(echo(&a, &b), 0);
	transport_set_secrets(b.l, &only_new, true);
	fix_settle(&b);
	ck_assert_int_ne(echo(&a, &b), 0);
	ck_assert_int_ne(echo(&a, &b), 0);
	ck_assert_uint_eq(b.nreqs, 2);
	transport_set_secrets(a.l, &only_new, true);
	ck_assert_int_eq(echo(&a, &b), 0);
	two_end();
}
END_TEST

/* --- branches */

static int echo_on_branch(uv_loop_t *loop)
{
	struct fix_end branch = {.l = transport_branch(a.l)};
	struct fix_wait w;
	int err;

	/* The callback runs on this thread, so w needs no lock. */
	fix_begin(&branch, 2, FIX_ECHO, "x", 1, FIX_WAIT_S * 1000, &w);
	while (!w.done)
		(void)uv_run(loop, UV_RUN_ONCE);
	err = w.err;
	fix_wait_fini(&w);
	return err;
}

static void on_branch_stopped(void *is_stopped)
{
	*(bool *)is_stopped = true;
}

START_TEST(a_branch_follows_its_parent)
{
	const struct transport_secrets only_new = {.current = new_secret};
	bool is_stopped = false;
	uv_loop_t loop;

	ck_assert_int_eq(uv_loop_init(&loop), 0);
	a = (struct fix_end){.id = 1, .opts.branch_loop = &loop};
	fix_start_with(&a);
	fix_start(&b, 2, 0);
	ck_assert_int_eq(echo_on_branch(&loop), TALLY_EAGAIN);
	fix_know(&a, &b);
	ck_assert_int_eq(echo_on_branch(&loop), 0);
	ck_assert_uint_eq(b.last_peer, 1);

	transport_set_secrets(a.l, &only_new, true);
	ck_assert_int_ne(echo_on_branch(&loop), 0);
	transport_set_secrets(b.l, &only_new, true);
	fix_settle(&b);
	transport_set_cluster(a.l, fix_cluster, 3);
	ck_assert_int_eq(echo_on_branch(&loop), 0);
	ck_assert_uint_eq(b.last_peer, 3);

	transport_branch_stop(
	    transport_branch(a.l), on_branch_stopped, &is_stopped);
	(void)uv_run(&loop, UV_RUN_DEFAULT);
	ck_assert(is_stopped);
	ck_assert_int_eq(uv_loop_close(&loop), 0);
	ck_assert_int_eq(echo_on_branch(&loop), TALLY_EAGAIN);
	two_end();
}
END_TEST

/* --- posts, timers and shutdown */

struct order {
	unsigned next;
	bool ok;
	unsigned ticks;
};

static struct order order;
static unsigned order_n[MANY];

static void on_order(void *arg)
{
	const unsigned *n = arg;

	order.ok = order.ok && *n == order.next;
	order.next++;
}

static void on_order_tick(void *arg)
{
	(void)arg;
	fix_lock();
	order.ticks++;
	fix_wake();
	fix_unlock();
}

static bool is_ticked(void *arg)
{
	(void)arg;
	return order.ticks >= 5;
}

START_TEST(posts_run_in_order_and_timers_tick)
{
	two();
	order = (struct order){.ok = true};
	for (unsigned i = 0; i < MANY; i++) {
		order_n[i] = i;
		transport_post(a.l, on_order, &order_n[i]);
	}
	transport_every(a.l, 5, on_order_tick, NULL);
	fix_until(is_ticked, NULL, "ticks");
	fix_settle(&a);
	ck_assert(order.ok);
	ck_assert_uint_eq(order.next, MANY);
	two_end();
}
END_TEST

/* Count descriptors, including libuv's process-wide ones. */
static unsigned fds_at_rest(void)
{
	two();
	two_end();
	return fix_count_fds();
}

struct storm {
	struct fix_wait w[MANY];
	unsigned requested;
};

static void on_storm_post(void *arg)
{
	(void)arg;
}

/* Continues during and after the transport's shutdown. */
static void *storm_main(void *arg)
{
	struct storm *s = arg;

	for (s->requested = 0; s->requested < MANY; s->requested++) {
		fix_begin(&a, 2 + s->requested % 3, FIX_HOLD, "storm", 5, 60000,
		    &s->w[s->requested]);
		transport_post(a.l, on_storm_post, NULL);
	}
	return NULL;
}

static bool storm_is_over(void *arg)
{
	const struct storm *s = arg;

	for (unsigned i = 0; i < s->requested; i++)
		if (!s->w[i].done)
			return false;
	return true;
}

/* Stop with sent, queued and concurrent calls, active and half-open streams,
 * and timers. Each callback runs once. */
START_TEST(a_stop_ends_everything)
{
	struct storm *s = calloc(1, sizeof(*s));
	struct fix_wait open[8] = {{0}};
	int here, there, deaf;
	pthread_t thread;
	char buf[1000] = {0};
	unsigned fds;

	ck_assert_ptr_nonnull(s);
	fds = fds_at_rest();
	two();
	/* One silent listener and one missing peer. */
	deaf = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	ck_assert_int_eq(listen(deaf, 8), 0);
	fix_start(&c, 3, 0);
	fix_know(&a, &c);
	transport_set_address(a.l, 4, "localhost:1");
	fix_open(&a, &b, &here, &there);
	for (int i = 0; i < 100; i++)
		fix_write(here, buf, sizeof(buf));
	transport_every(a.l, 1, on_order_tick, NULL);
	ck_assert_int_eq(pthread_create(&thread, NULL, storm_main, s), 0);
	for (int i = 0; i < 8; i++)
		transport_open_raft(
		    a.l, 2 + (unsigned)i % 3, NULL, on_fix_open, &open[i]);
	fix_await_held(&b, 1);
	transport_stop(a.l);
	ck_assert_int_eq(pthread_join(thread, NULL), 0);
	fix_until(storm_is_over, s, "the end of all calls");
	for (unsigned i = 0; i < MANY; i++) {
		RUN_MUST(s->w[i].times == 1);
		RUN_MUST(s->w[i].err == TALLY_EAGAIN ||
			 s->w[i].err == TALLY_EUNKNOWN);
		fix_wait_fini(&s->w[i]);
	}
	for (int i = 0; i < 8; i++) {
		ck_assert(open[i].done && open[i].times == 1);
		if (open[i].err >= 0)
			(void)close(open[i].err);
		fix_wait_fini(&open[i]);
	}
	transport_free(a.l);
	(void)close(here);
	fix_stop(&b);
	fix_stop(&c);
	(void)close(there);
	(void)close(deaf);
	ck_assert_uint_eq(fix_count_fds(), fds);
	free(s);
}
END_TEST

START_TEST(listen_failure_is_reported)
{
	struct transport_opts o = {
	    .secrets.current = fix_secret, .cluster = fix_cluster, .id = 5};
	struct tally_errmsg msg;
	unsigned fds = fds_at_rest();
	struct transport *l;

	fix_start(&a, 1, 0);
	o.listen = a.address;
	ck_assert_int_ne(transport_start(&o, &l, &msg), 0);
	ck_assert_ptr_nonnull(strstr(msg.text, a.address));
	o.listen = "no port";
	ck_assert_int_eq(transport_start(&o, &l, &msg), TALLY_EINVAL);
	fix_stop(&a);
	ck_assert_uint_eq(fix_count_fds(), fds);
	o.listen = ":0";
	ck_assert_int_eq(transport_start(&o, &l, &msg), 0);
	ck_assert_uint_ne(transport_port(l), 0);
	transport_stop(l);
	transport_free(l);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    calls_both_ways,
	    three_nodes_call_each_other,
	    many_are_in_flight,
	    large_bodies,
	    callback_may_start_a_call,
	    names_are_looked_up,
	    late_response_is_unknown,
	    late_large_response_is_skipped,
	    unsent_call_is_retryable,
	    addresses_are_checked,
	    a_lost_connection_ends_its_calls,
	    a_peer_that_comes_back_is_found,
	    a_new_address_is_used_at_once,
	    memory_runs_out,
	    another_node_at_the_address_is_refused,
	    a_guest_becomes_a_member,
	    foreign_nodes_are_refused,
	    an_old_secret_is_tried_within_the_same_call,
	    a_revoked_secret_ends_connections_on_request,
	    a_branch_follows_its_parent,
	    posts_run_in_order_and_timers_tick,
	    a_stop_ends_everything,
	    listen_failure_is_reported,
	};

	return RUN_TESTS_WITHIN("link", test_clock_start, NULL, tests);
}
