// SPDX-License-Identifier: Apache-2.0
/* A single-threaded load generator. Each client has one request in flight, and
 * connections are distributed over the addresses.
 *
 * usage: load ADDRESS[,ADDRESS...] tally|etcd OPERATION CLIENTS
 * SECONDS|COUNT KEYS [WIDTH]
 * output: ops/s p50_us p99_us errors
 *
 * OPERATION is set, get, local, fill or scatter. fill writes the last COUNT of
 * KEYS keys in batches of PROTO_BATCH, and scatter (TallyFS only) does so with
 * names in random order. The others run for SECONDS, or make a number of
 * requests such as 1000x. With etcd, WIDTH clients share each connection. */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

enum { LOAD_EVENTS = 256, LOAD_CLIENTS_MAX = 4096, LOAD_WIDTH_MAX = 256 };

/* A client and its request in flight. */
struct load_client {
	int64_t start_ns;
	uint32_t id;
};

struct load {
	const char *addresses;
	const struct proto *proto;
	enum proto_op op;
	bool is_fill; /* write each key once, in order */
	unsigned clients;
	unsigned width; /* clients per connection */
	double seconds;
	uint64_t count; /* of requests; 0 = as many as fit into seconds */
	uint64_t sent;
	uint64_t keys;
	uint64_t first; /* the key at which a fill starts */
	uint64_t random;
	struct proto_conn *conn;
	struct load_client *client;
	uint32_t *latency_us;
	size_t done;
	size_t cap;
	uint64_t errors;
};

[[noreturn]] static void load_die(const char *what)
{
	(void)fprintf(stderr, "load: %s: %s\n", what, strerror(errno));
	exit(1);
}

static uint64_t load_key(struct load *l)
{
	uint64_t x = l->random;

	if (l->is_fill)
		return l->first + l->sent * PROTO_BATCH;
	x ^= x >> 12;
	x ^= x << 25;
	x ^= x >> 27;
	l->random = x;
	return x % l->keys;
}

static void load_send(struct load *l, unsigned i)
{
	struct proto_conn *c = &l->conn[i / l->width];
	uint8_t out[PROTO_REQUEST_MAX];
	size_t len =
	    l->proto->request(c, l->op, load_key(l), out, &l->client[i].id);

	l->sent++;
	l->client[i].start_ns = tally_clock_mono_ns();
	if (!proto_write(c, out, len))
		load_die("write");
}

static bool load_has_more(const struct load *l)
{
	return !l->count || l->sent < l->count;
}

static void load_finish(struct load *l, int64_t start_ns, bool ok)
{
	if (l->done == l->cap) {
		l->cap = l->cap ? 2 * l->cap : 1 << 20;
		l->latency_us = tally_realloc(
		    l->latency_us, l->cap * sizeof(*l->latency_us));
	}
	l->latency_us[l->done++] =
	    (uint32_t)((tally_clock_mono_ns() - start_ns) / 1000);
	l->errors += ok ? 0 : 1;
}

static bool load_over(const struct load *l, int64_t start_ns)
{
	const double first_response_s = 30;
	double elapsed_s = (double)(tally_clock_mono_ns() - start_ns) / 1e9;

	if (l->count)
		return l->done >= l->count;
	return elapsed_s >= (l->done ? l->seconds : first_response_s);
}

static void load_open(struct load *l, int epoll)
{
	for (unsigned i = 0; i < l->clients / l->width; i++) {
		struct epoll_event e = {.events = EPOLLIN, .data.u32 = i};
		struct proto_conn *c = &l->conn[i];
		char address[256];

		proto_address(l->addresses, i, address);
		if (!proto_open(c, address) ||
		    (l->proto->greet && !l->proto->greet(c)))
			load_die(address);
		(void)epoll_ctl(epoll, EPOLL_CTL_ADD, c->fd, &e);
	}
}

/* Return the client that a response belongs to, or l->clients if there is none:
 * etcd may reset a stream after responding. */
static unsigned load_find(
    const struct load *l, unsigned conn, uint32_t id, bool is_answer)
{
	for (unsigned i = conn * l->width; i < (conn + 1) * l->width; i++)
		if (l->client[i].id == id)
			return i;
	if (!is_answer)
		return l->clients;
	errno = EPROTO;
	load_die("unexpected response");
}

static void load_event(struct load *l, unsigned conn)
{
	struct proto_conn *c = &l->conn[conn];
	uint32_t id;
	bool ok;

	if (proto_read(c) <= 0)
		load_die("connection lost");
	while (l->proto->take(c, &id, &ok)) {
		unsigned i = load_find(l, conn, id, ok);

		if (i == l->clients)
			continue;
		load_finish(l, l->client[i].start_ns, ok);
		if (load_has_more(l))
			load_send(l, i);
	}
}

static int load_compare(const void *a, const void *b)
{
	const uint32_t *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

static void load_run(struct load *l)
{
	struct epoll_event events[LOAD_EVENTS];
	int epoll = epoll_create1(EPOLL_CLOEXEC);
	int64_t start;
	double seconds;

	load_open(l, epoll);
	start = tally_clock_mono_ns();
	for (unsigned i = 0; i < l->clients && load_has_more(l); i++)
		load_send(l, i);
	while (!load_over(l, start)) {
		int n = epoll_wait(epoll, events, LOAD_EVENTS, 1000);

		for (int i = 0; i < n; i++)
			load_event(l, events[i].data.u32);
	}
	seconds = (double)(tally_clock_mono_ns() - start) / 1e9;
	if (l->done == 0)
		load_die("no request completed");
	qsort(l->latency_us, l->done, sizeof(*l->latency_us), load_compare);
	(void)printf("%.0f %u %u %" PRIu64 "\n", (double)l->done / seconds,
	    l->latency_us[l->done / 2], l->latency_us[l->done * 99 / 100],
	    l->errors);
	(void)close(epoll);
}

static bool load_parse(struct load *l, int argc, char **argv)
{
	static const char *const ops[] = {
	    "set", "get", "local", "fill", "scatter"};
	const unsigned op_count = sizeof(ops) / sizeof(ops[0]);
	unsigned op = 0;

	if (argc < 7 || argc > 8)
		return false;
	while (op < op_count && strcmp(argv[3], ops[op]) != 0)
		op++;
	l->addresses = argv[1];
	l->proto = proto_find(argv[2]);
	l->is_fill = op == PROTO_FILL || op == PROTO_SCATTER;
	l->op = (enum proto_op)op;
	l->clients = (unsigned)strtoul(argv[4], NULL, 10);
	l->seconds = strtod(argv[5], NULL);
	if (l->is_fill || strchr(argv[5], 'x'))
		l->count = strtoull(argv[5], NULL, 10);
	if (l->is_fill)
		l->count = (l->count + PROTO_BATCH - 1) / PROTO_BATCH;
	l->keys = strtoull(argv[6], NULL, 10);
	l->width = argc > 7 ? (unsigned)strtoul(argv[7], NULL, 10) : 1;
	if (l->is_fill && l->keys > l->count * PROTO_BATCH)
		l->first = l->keys - l->count * PROTO_BATCH;
	if (op == PROTO_SCATTER && strcmp(argv[2], "tally") != 0)
		return false;
	return op < op_count && l->proto && l->clients > 0 && l->keys > 0 &&
	       l->clients <= LOAD_CLIENTS_MAX && l->width > 0 &&
	       l->width <= LOAD_WIDTH_MAX && l->clients % l->width == 0 &&
	       (l->width == 1 || l->proto->is_wide);
}

int main(int argc, char **argv)
{
	struct load l = {.random = 88172645463325252ULL};

	if (!load_parse(&l, argc, argv)) {
		(void)fprintf(stderr,
		    "usage: load ADDRESS[,ADDRESS...] tally|etcd set|get|local|fill|scatter CLIENTS SECONDS|COUNT KEYS [WIDTH]\n");
		return 2;
	}
	l.conn = tally_alloc(l.clients / l.width * sizeof(*l.conn));
	l.client = tally_alloc(l.clients * sizeof(*l.client));
	load_run(&l);
	free(l.conn);
	free(l.client);
	free(l.latency_us);
	return 0;
}
