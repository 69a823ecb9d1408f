// SPDX-License-Identifier: Apache-2.0
/* usage: wire [-s SEED] NETNS...
 *
 * Forwards packets between the tally0 devices of network namespaces; the Nth
 * has the address ending in N. Unlike tc-netem, it works on minimal kernels and
 * cuts a direction instantly. It runs until the end of standard input, which
 * holds one rule per line:
 *
 *     FROM TO DELAY_MS JITTER_MS LOSS_PERCENT DUPLICATE_PERCENT
 *
 * 0 matches all nodes, and jitter reorders packets. "record PATH" writes
 * subsequent packets to a file, each after a two-byte length. */
#include <config.h>

#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/clock.h"
#include "base/mem.h"

enum {
	WIRE_ENDS_MAX = 16,
	WIRE_PACKET_MAX = 65536,
	WIRE_IP_HEADER = 20,
	WIRE_DELAYED_MAX = 65536, /* packets; more are lost */
};

struct wire_rule {
	unsigned delay_ms, jitter_ms, loss, duplicate;
};

struct wire_packet {
	int64_t due_ns;
	uint64_t number; /* breaks ties between due times */
	int fd;
	size_t len;
	uint8_t *p;
};

struct wire {
	size_t ends;
	int fd[WIRE_ENDS_MAX];
	struct wire_rule rule[WIRE_ENDS_MAX][WIRE_ENDS_MAX];
	struct wire_packet *delayed; /* a heap */
	size_t ndelayed;
	uint64_t number;
	uint64_t random;
	FILE *record;
};

[[noreturn]] static void wire_die(const char *what, const char *which)
{
	(void)fprintf(
	    stderr, "wire: %s %s: %s\n", what, which, strerror(errno));
	exit(1);
}

static unsigned wire_random(struct wire *w, unsigned below)
{
	w->random ^= w->random >> 12;
	w->random ^= w->random << 25;
	w->random ^= w->random >> 27;
	return (unsigned)((w->random * 0x2545f4914f6cdd1du >> 33) % below);
}

/* Enter a namespace and open its device. */
static int wire_attach(const char *name)
{
	struct ifreq req = {.ifr_flags = IFF_TUN | IFF_NO_PI};
	char path[256];
	int ns, fd;

	(void)snprintf(path, sizeof(path), "/run/netns/%s", name);
	ns = open(path, O_RDONLY | O_CLOEXEC);
	if (ns < 0 || setns(ns, CLONE_NEWNET))
		wire_die("cannot enter", path);
	(void)close(ns);
	fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
	if (fd < 0)
		wire_die("cannot open", "/dev/net/tun");
	memcpy(req.ifr_name, "tally0", sizeof("tally0"));
	if (ioctl(fd, TUNSETIFF, &req))
		wire_die("cannot attach to tally0 in", name);
	return fd;
}

/* --- Heap of delayed packets */

static bool wire_is_before(
    const struct wire_packet *a, const struct wire_packet *b)
{
	return a->due_ns < b->due_ns ||
	       (a->due_ns == b->due_ns && a->number < b->number);
}

static void wire_swap(struct wire *w, size_t a, size_t b)
{
	struct wire_packet x = w->delayed[a];

	w->delayed[a] = w->delayed[b];
	w->delayed[b] = x;
}

static void wire_delay(struct wire *w, const struct wire_packet *p)
{
	size_t i = w->ndelayed;

	if (i == WIRE_DELAYED_MAX)
		return;
	w->delayed[w->ndelayed++] = *p;
	w->delayed[i].p = (uint8_t *)tally_memdup(p->p, p->len);
	for (;
	     i > 0 && wire_is_before(&w->delayed[i], &w->delayed[(i - 1) / 2]);
	     i = (i - 1) / 2)
		wire_swap(w, i, (i - 1) / 2);
}

static struct wire_packet wire_next(struct wire *w)
{
	struct wire_packet first = w->delayed[0];
	size_t i = 0, child;

	w->delayed[0] = w->delayed[--w->ndelayed];
	while ((child = 2 * i + 1) < w->ndelayed) {
		if (child + 1 < w->ndelayed &&
		    wire_is_before(&w->delayed[child + 1], &w->delayed[child]))
			child++;
		if (!wire_is_before(&w->delayed[child], &w->delayed[i]))
			break;
		wire_swap(w, i, child);
		i = child;
	}
	return first;
}

/* --- packets */

/* A full queue drops the packet, like a real network. */
static void wire_put(const struct wire_packet *p)
{
	ssize_t n = write(p->fd, p->p, p->len);

	(void)n;
}

static void wire_send(
    struct wire *w, const struct wire_rule *rule, struct wire_packet *p)
{
	unsigned jitter =
	    rule->jitter_ms ? wire_random(w, 1000 * rule->jitter_ms) : 0;

	if (rule->loss && wire_random(w, 100) < rule->loss)
		return;
	p->number = w->number++;
	p->due_ns = tally_clock_mono_ns() + (int64_t)rule->delay_ms * 1000000 +
		    (int64_t)jitter * 1000;
	if (rule->delay_ms || rule->jitter_ms)
		wire_delay(w, p);
	else
		wire_put(p);
}

static void wire_take(struct wire *w, size_t from)
{
	static uint8_t buf[WIRE_PACKET_MAX];
	ssize_t n = read(w->fd[from], buf, sizeof(buf));
	struct wire_packet p = {.p = buf, .len = n > 0 ? (size_t)n : 0};
	const struct wire_rule *rule;
	uint8_t len[2];
	size_t to;

	if (p.len < WIRE_IP_HEADER || buf[0] >> 4 != 4)
		return;
	to = (size_t)buf[19] - 1;
	if (to >= w->ends)
		return;
	if (w->record) {
		put_le16(len, (uint16_t)p.len);
		(void)fwrite(len, 1, sizeof(len), w->record);
		(void)fwrite(buf, 1, p.len, w->record);
		(void)fflush(w->record);
	}
	p.fd = w->fd[to];
	rule = &w->rule[from][to];
	wire_send(w, rule, &p);
	if (rule->duplicate && wire_random(w, 100) < rule->duplicate)
		wire_send(w, rule, &p);
}

/* Deliver due packets; returns the milliseconds until the next one. */
static int wire_deliver(struct wire *w)
{
	int64_t now = tally_clock_mono_ns();
	struct wire_packet p;

	while (w->ndelayed && w->delayed[0].due_ns <= now) {
		p = wire_next(w);
		wire_put(&p);
		free(p.p);
	}
	return w->ndelayed ? (int)((w->delayed[0].due_ns - now) / 1000000) + 1
			   : -1;
}

/* --- rules */

static void wire_command(struct wire *w, const char *line)
{
	unsigned from, to;
	struct wire_rule r;
	char path[256];

	if (sscanf(line, "record %255s", path) == 1) {
		if (w->record)
			(void)fclose(w->record);
		w->record = fopen(path, "we");
		if (!w->record)
			wire_die("cannot write", path);
		return;
	}
	if (sscanf(line, "%u %u %u %u %u %u", &from, &to, &r.delay_ms,
		&r.jitter_ms, &r.loss, &r.duplicate) != 6) {
		(void)fprintf(stderr, "wire: invalid rule: %s\n", line);
		exit(2);
	}
	for (unsigned a = 0; a < w->ends; a++)
		for (unsigned b = 0; b < w->ends; b++)
			if ((from == 0 || from == a + 1) &&
			    (to == 0 || to == b + 1))
				w->rule[a][b] = r;
}

/* False at the end of the input. */
static bool wire_commands(struct wire *w)
{
	static char text[4096];
	static size_t len;
	ssize_t n = read(0, text + len, sizeof(text) - 1 - len);
	char *end;

	if (n <= 0)
		return false;
	len += (size_t)n;
	text[len] = '\0';
	while ((end = strchr(text, '\n')) != NULL) {
		*end = '\0';
		wire_command(w, text);
		len -= (size_t)(end + 1 - text);
		memmove(text, end + 1, len + 1);
	}
	return len < sizeof(text) - 1;
}

int main(int argc, char **argv)
{
	static struct wire w = {.random = 1};
	struct pollfd p[WIRE_ENDS_MAX + 1] = {{.fd = 0, .events = POLLIN}};
	int first = 1;

	if (argc > 2 && strcmp(argv[1], "-s") == 0) {
		w.random += strtoull(argv[2], NULL, 10);
		first = 3;
	}
	if (argc <= first || argc - first > WIRE_ENDS_MAX) {
		(void)fprintf(stderr, "usage: wire [-s SEED] NETNS...\n");
		return 2;
	}
	w.delayed = tally_alloc(WIRE_DELAYED_MAX * sizeof(*w.delayed));
	for (int i = first; i < argc; i++) {
		w.fd[w.ends++] = wire_attach(argv[i]);
		p[w.ends] =
		    (struct pollfd){.fd = w.fd[w.ends - 1], .events = POLLIN};
	}
	(void)printf("ready\n");
	(void)fflush(stdout);
	for (;;) {
		if (poll(p, w.ends + 1, wire_deliver(&w)) < 0)
			continue;
		if (p[0].revents && !wire_commands(&w))
			return 0;
		for (size_t i = 0; i < w.ends; i++)
			if (p[i + 1].revents & POLLIN)
				wire_take(&w, i);
	}
}
