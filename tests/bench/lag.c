// SPDX-License-Identifier: Apache-2.0
/* Measure replication lag: the time from the acknowledgement of a write on one
 * node until a local read on another node returns it, including one round trip.
 *
 * usage: lag WRITE-ADDRESS READ-ADDRESS tally|etcd SECONDS
 * output: samples p50_us p99_us
 *
 * One client increments a counter, and another polls it, because etcd has no
 * read that waits for a revision. The writer does not wait for the reader: a
 * stall of the reader's node counts once for every write that it delays, which
 * avoids coordinated omission. */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"

enum {
	LAG_MAX = 1 << 20,
	LAG_PAUSE_NS = 250000, /* between polls, to leave the nodes the CPU */
	LAG_TIMEOUT_S = 30,
};

struct lag {
	const struct proto *proto;
	struct proto_conn writer, reader;
	bool is_writing, is_reading;
	size_t acked;   /* writes acknowledged; write n sets the counter to n */
	size_t polled;  /* acked when the current read was sent */
	size_t counter; /* the latest value read */
	size_t visible; /* writes whose lag is known */
	tally_nsec next_poll;
	tally_nsec ns[LAG_MAX]; /* the lag if known, else when acknowledged */
};

[[noreturn]] static void lag_die(const char *what)
{
	(void)fprintf(stderr, "lag: %s\n", what);
	exit(1);
}

static int lag_compare(const void *a, const void *b)
{
	const tally_nsec *x = a, *y = b;

	return (*x > *y) - (*x < *y);
}

static void lag_open(struct lag *l, struct proto_conn *c, const char *address)
{
	if (!proto_open(c, address) || (l->proto->greet && !l->proto->greet(c)))
		lag_die(strerror(errno));
}

static void lag_send(
    struct lag *l, struct proto_conn *c, enum proto_op op, uint64_t n)
{
	uint8_t out[PROTO_REQUEST_MAX];
	uint32_t id;

	if (!proto_write(c, out, l->proto->request(c, op, n, out, &id)))
		lag_die(strerror(errno));
}

/* Read from c. Returns true if the response to its request is complete. */
static bool lag_receive(struct lag *l, struct proto_conn *c, bool *out_ok)
{
	const size_t prefix = strlen(PROTO_COUNT_PREFIX);
	bool is_complete = false, ok;
	const char *value;
	uint32_t id;

	if (proto_read(c) <= 0)
		lag_die("connection lost");
	c->in[c->in_len] = '\0';
	value = memmem(c->in, c->in_len, PROTO_COUNT_PREFIX, prefix);
	if (c == &l->reader && value && strchr(value, ';'))
		l->counter = strtoul(value + prefix, NULL, 10);
	/* etcd may reset a stream after responding. */
	while (l->proto->take(c, &id, &ok))
		if (id == c->stream && !is_complete) {
			is_complete = true;
			*out_ok = ok;
		}
	return is_complete;
}

/* Send one request and wait for its response. Returns whether it succeeded. */
static bool lag_call(
    struct lag *l, struct proto_conn *c, enum proto_op op, uint64_t n)
{
	bool ok = false;

	lag_send(l, c, op, n);
	while (!lag_receive(l, c, &ok))
		;
	return ok;
}

/* Reset the counter on both nodes; an earlier run may have left it higher. */
static void lag_reset(struct lag *l)
{
	tally_msec end = tally_clock_mono_ms() + LAG_TIMEOUT_S * 1000;

	if (!lag_call(l, &l->writer, PROTO_COUNT_SET, 0))
		lag_die("a write failed");
	l->counter = 1;
	while (!lag_call(l, &l->reader, PROTO_COUNT_GET, 0) || l->counter != 0)
		if (tally_clock_mono_ms() > end)
			lag_die("the first write did not become visible");
}

static void lag_step(struct lag *l, bool may_write)
{
	const struct timespec pause = {.tv_nsec = LAG_PAUSE_NS},
			      second = {.tv_sec = 1};
	struct pollfd fds[] = {{.fd = l->writer.fd, .events = POLLIN},
	    {.fd = l->reader.fd, .events = POLLIN}};
	bool is_due = !l->is_reading && l->visible < l->acked, ok = true;

	if (!l->is_writing && may_write) {
		lag_send(l, &l->writer, PROTO_COUNT_SET, l->acked + 1);
		l->is_writing = true;
	}
	if (is_due && tally_clock_mono_ns() >= l->next_poll) {
		lag_send(l, &l->reader, PROTO_COUNT_GET, 0);
		l->polled = l->acked;
		l->is_reading = true;
		is_due = false;
	}
	(void)ppoll(fds, 2, is_due ? &pause : &second, NULL);
	if (fds[0].revents && lag_receive(l, &l->writer, &ok) &&
	    l->is_writing) {
		if (!ok)
			lag_die("a write failed");
		l->ns[l->acked++] = tally_clock_mono_ns();
		l->is_writing = false;
	}
	if (fds[1].revents && lag_receive(l, &l->reader, &ok) &&
	    l->is_reading) {
		tally_nsec now = tally_clock_mono_ns();

		if (!ok)
			lag_die("a read failed");
		for (; l->visible < l->polled && l->visible < l->counter;
		     l->visible++)
			l->ns[l->visible] = now - l->ns[l->visible];
		l->next_poll = l->visible < l->polled ? now + LAG_PAUSE_NS : 0;
		l->is_reading = false;
	}
}

int main(int argc, char **argv)
{
	static struct lag l;
	tally_msec end;

	if (argc != 5 || strcmp(argv[3], "redis") == 0 ||
	    !(l.proto = proto_find(argv[3])))
		lag_die("usage: lag WRITE-ADDRESS READ-ADDRESS tally|etcd "
			"SECONDS");
	lag_open(&l, &l.writer, argv[1]);
	lag_open(&l, &l.reader, argv[2]);
	lag_reset(&l);
	end =
	    tally_clock_mono_ms() + (tally_msec)(strtod(argv[4], NULL) * 1000);
	for (;;) {
		tally_msec now = tally_clock_mono_ms();
		bool may_write =
		    l.acked == 0 || (now < end && l.acked < LAG_MAX);

		if (!may_write && !l.is_writing && l.visible == l.acked)
			break;
		if (now > end + LAG_TIMEOUT_S * 1000)
			lag_die("a write did not become visible");
		lag_step(&l, may_write);
	}
	qsort(l.ns, l.acked, sizeof(l.ns[0]), lag_compare);
	(void)printf("%zu %ld %ld\n", l.acked, (long)(l.ns[l.acked / 2] / 1000),
	    (long)(l.ns[l.acked * 99 / 100] / 1000));
	return 0;
}
