// SPDX-License-Identifier: Apache-2.0
/* Measure the longest write outage of a cluster. One write is in flight per
 * node, and is retried after 100 ms. The run ends once standard input is closed
 * and writes have succeeded for SETTLE milliseconds.
 *
 * usage: gap ADDRESS,ADDRESS... tally|etcd SETTLE
 * output: "ready" after the first success; then the longest gap in
 * milliseconds, and the numbers of successes and failures */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

enum { GAP_NODES = 3, GAP_TRY_MS = 100, GAP_PAUSE_MS = 5 };

struct gap_node {
	struct proto_conn c;
	char address[256];
	bool is_new;  /* connect() is in progress */
	bool is_sent; /* a write is in flight */
	tally_msec due_ms;
};

struct gap {
	const struct proto *proto;
	struct gap_node node[GAP_NODES];
	tally_nsec last_ns;
	tally_nsec longest_ns;
	uint64_t ok;
	uint64_t failed;
	uint64_t key;
};

static void gap_close(struct gap *g, struct gap_node *n)
{
	if (n->c.fd >= 0)
		(void)close(n->c.fd);
	memset(&n->c, 0, sizeof(n->c));
	n->c.fd = -1;
	n->is_new = n->is_sent = false;
	n->due_ms = tally_clock_mono_ms() + GAP_PAUSE_MS;
	g->failed++;
}

static void gap_send(struct gap *g, struct gap_node *n)
{
	uint8_t out[PROTO_REQUEST_MAX];
	uint32_t id;
	size_t len =
	    g->proto->request(&n->c, PROTO_SET, g->key++ % 1000, out, &id);

	if (send(n->c.fd, out, len, MSG_NOSIGNAL) != (ssize_t)len) {
		gap_close(g, n);
		return;
	}
	n->is_sent = true;
	n->due_ms = tally_clock_mono_ms() + GAP_TRY_MS;
}

static void gap_open(struct gap *g, struct gap_node *n)
{
	n->c.fd = proto_connect(n->address, true);
	n->is_new = true;
	n->due_ms = tally_clock_mono_ms() + GAP_TRY_MS;
	if (n->c.fd < 0)
		gap_close(g, n);
}

static void gap_begin(struct gap *g, struct gap_node *n)
{
	n->is_new = false;
	if (g->proto->greet && !g->proto->greet(&n->c))
		gap_close(g, n);
	else
		gap_send(g, n);
}

static void gap_success(struct gap *g)
{
	tally_nsec now = tally_clock_mono_ns();

	if (!g->ok) {
		(void)puts("ready");
		(void)fflush(stdout);
	} else if (now - g->last_ns > g->longest_ns) {
		g->longest_ns = now - g->last_ns;
	}
	g->last_ns = now;
	g->ok++;
}

static void gap_read(struct gap *g, struct gap_node *n)
{
	ssize_t got =
	    recv(n->c.fd, n->c.in + n->c.in_len, PROTO_IN - 1 - n->c.in_len, 0);
	uint32_t id;
	bool ok;

	if (got <= 0) {
		gap_close(g, n);
		return;
	}
	n->c.in_len += (size_t)got;
	if (!g->proto->take(&n->c, &id, &ok))
		return;
	n->is_sent = false;
	n->due_ms = 0;
	if (ok) {
		gap_success(g);
	} else {
		g->failed++;
		n->due_ms = tally_clock_mono_ms() + GAP_PAUSE_MS;
	}
}

/* Handle a node's timeout or retry. */
static void gap_tick(struct gap *g, struct gap_node *n)
{
	if (tally_clock_mono_ms() < n->due_ms)
		return;
	if (n->is_sent || n->is_new)
		gap_close(g, n);
	else if (n->c.fd < 0)
		gap_open(g, n);
	else
		gap_send(g, n);
}

static void gap_run(struct gap *g, tally_msec settle_ms)
{
	struct pollfd p[GAP_NODES + 1];
	tally_msec ended_ms = 0;

	for (;;) {
		for (int i = 0; i < GAP_NODES; i++) {
			gap_tick(g, &g->node[i]);
			p[i] = (struct pollfd){.fd = g->node[i].c.fd,
			    .events = g->node[i].is_new ? POLLOUT : POLLIN};
		}
		p[GAP_NODES] = (struct pollfd){
		    .fd = ended_ms ? -1 : STDIN_FILENO, .events = POLLIN};
		(void)poll(p, GAP_NODES + 1, GAP_PAUSE_MS);
		for (int i = 0; i < GAP_NODES; i++)
			if (p[i].revents && g->node[i].is_new)
				gap_begin(g, &g->node[i]);
			else if (p[i].revents && g->node[i].c.fd == p[i].fd)
				gap_read(g, &g->node[i]);
		if (p[GAP_NODES].revents)
			ended_ms = tally_clock_mono_ms();
		/* Stop only while writes are succeeding. */
		if (ended_ms && g->ok &&
		    tally_clock_mono_ms() - ended_ms >= settle_ms &&
		    g->last_ns / 1000000 + GAP_TRY_MS >= tally_clock_mono_ms())
			return;
	}
}

int main(int argc, char **argv)
{
	struct gap *g = tally_new(struct gap);

	g->proto = argc == 4 ? proto_find(argv[2]) : NULL;
	if (!g->proto) {
		(void)fprintf(stderr,
		    "usage: gap ADDRESS,ADDRESS,ADDRESS tally|etcd SETTLE\n");
		return 2;
	}
	for (unsigned i = 0; i < GAP_NODES; i++) {
		g->node[i].c.fd = -1;
		proto_address(argv[1], i, g->node[i].address);
	}
	gap_run(g, strtol(argv[3], NULL, 10));
	(void)printf("%.0f %" PRIu64 " %" PRIu64 "\n",
	    (double)g->longest_ns / 1e6, g->ok, g->failed);
	free(g);
	return 0;
}
