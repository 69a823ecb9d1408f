// SPDX-License-Identifier: Apache-2.0
/* An open-loop load generator: requests are due at random times (a Poisson
 * process), whether or not earlier ones have completed.
 *
 * usage: paced ADDRESS tally|etcd|mount set|get|lock RATE SECONDS SEED
 * output: the latency of each request in microseconds, one per line
 *
 * Latency counts from the time at which a request was due, so a stall counts
 * for every request that it delays. The address of a mount is a directory. A
 * lock is uncontended, and is released outside the measured time. Concurrent
 * processes need different seeds, which also select their keys. */
#include <config.h>

#include "bench/proto.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <math.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"

enum {
	PACED_MAX = 1 << 20,
	PACED_CLIENTS_MAX = 16,
	PACED_CLIENTS_MIN = 2, /* plus one for every 50 requests per second */
	PACED_TIMEOUT_S = 60,
};

struct client {
	pthread_t thread;
	uint64_t key;
	struct proto_conn conn;
	char path[PATH_MAX]; /* in a mount */
	int lock_fd;
};

static struct {
	const struct proto *proto; /* NULL for a mount */
	enum proto_op op;
	tally_nsec start_ns;
	size_t count;
	atomic_size_t next;
	/* When a request is due after start_ns, and afterwards its latency. */
	tally_nsec ns[PACED_MAX];
} paced;

static _Noreturn void paced_die(const char *what)
{
	(void)fprintf(stderr, "paced: %s\n", what);
	_exit(1);
}

static void call_server(struct client *c, enum proto_op op)
{
	uint8_t out[PROTO_REQUEST_MAX];
	uint32_t id, got;
	bool ok;

	if (!proto_write(&c->conn, out,
		paced.proto->request(&c->conn, op, c->key, out, &id)))
		paced_die(strerror(errno));
	do {
		while (!paced.proto->take(&c->conn, &got, &ok))
			if (proto_read(&c->conn) <= 0)
				paced_die("connection lost");
	} while (got != id); /* etcd may reset a stream after responding */
	if (!ok)
		paced_die(paced.proto == &proto_etcd
			      ? "etcd rejected a request"
			      : "TallyFS rejected a request");
}

static bool call_mount(struct client *c, enum proto_op op)
{
	char value[PROTO_VALUE_LEN];
	ssize_t n;
	int fd;

	if (op == PROTO_SESSION)
		return (c->lock_fd = open(c->path, O_RDWR | O_CLOEXEC)) >= 0;
	if (op == PROTO_LOCK || op == PROTO_UNLOCK)
		return !flock(c->lock_fd, op == PROTO_LOCK ? LOCK_EX : LOCK_UN);
	fd = open(c->path,
	    O_CLOEXEC |
		(op == PROTO_GET ? O_RDONLY : O_WRONLY | O_CREAT | O_TRUNC),
	    0600);
	if (fd < 0)
		return false;
	n = op == PROTO_GET ? read(fd, value, sizeof(value))
			    : write(fd, proto_value, PROTO_VALUE_LEN);
	return !close(fd) && n == PROTO_VALUE_LEN;
}

static void call(struct client *c, enum proto_op op)
{
	if (paced.proto)
		call_server(c, op);
	else if (!call_mount(c, op))
		paced_die(strerror(errno));
}

/* Connect, and create the client's key and lock session. */
static void client_open(struct client *c, const char *address)
{
	(void)snprintf(
	    c->path, sizeof(c->path), "%s/k%09" PRIu64, address, c->key);
	if (paced.proto &&
	    (!proto_open(&c->conn, address) ||
		(paced.proto->greet && !paced.proto->greet(&c->conn))))
		paced_die(strerror(errno));
	call(c, PROTO_SET);
	if (paced.op != PROTO_LOCK)
		return;
	call(c, PROTO_SESSION);
	call(c, PROTO_LOCK);
	call(c, PROTO_UNLOCK);
}

static void *client_main(void *arg)
{
	for (size_t i; (i = paced.next++) < paced.count;) {
		const tally_nsec due_ns = paced.start_ns + paced.ns[i];
		const struct timespec due = {
		    .tv_sec = due_ns / NS_PER_S, .tv_nsec = due_ns % NS_PER_S};

		while (clock_nanosleep(
			   CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL) == EINTR)
			;
		call(arg, paced.op);
		paced.ns[i] = tally_clock_mono_ns() - due_ns;
		if (paced.op == PROTO_LOCK)
			call(arg, PROTO_UNLOCK);
	}
	return NULL;
}

/* Draw exponential pauses until the time is used up, but at least one. */
static void schedule(double rate, double seconds, unsigned seed)
{
	double at_s = 0;

	srandom(seed);
	while (paced.count < PACED_MAX) {
		at_s -= log(((double)random() + 1) / (RAND_MAX + 1.0)) / rate;
		if (at_s > seconds && paced.count)
			break;
		paced.ns[paced.count++] =
		    (tally_nsec)(fmin(at_s, seconds) * NS_PER_S);
	}
}

static bool parse(const char *system, const char *op)
{
	paced.proto = proto_find(system);
	paced.op = strcmp(op, "set") == 0    ? PROTO_SET
		   : strcmp(op, "get") == 0  ? PROTO_GET
		   : strcmp(op, "lock") == 0 ? PROTO_LOCK
					     : PROTO_OPS;
	return paced.op != PROTO_OPS && strcmp(system, "redis") != 0 &&
	       (paced.proto || strcmp(system, "mount") == 0);
}

int main(int argc, char **argv)
{
	static struct client clients[PACED_CLIENTS_MAX];
	double rate, seconds;
	unsigned seed, count;

	if (argc != 7 || !parse(argv[2], argv[3]) ||
	    (rate = strtod(argv[4], NULL)) <= 0)
		paced_die("usage: paced ADDRESS tally|etcd|mount set|get|lock "
			  "RATE SECONDS SEED");
	seconds = strtod(argv[5], NULL);
	seed = (unsigned)strtoul(argv[6], NULL, 10);
	count =
	    (unsigned)fmin(PACED_CLIENTS_MIN + rate / 50, PACED_CLIENTS_MAX);
	(void)alarm((unsigned)seconds + PACED_TIMEOUT_S);
	(void)prctl(PR_SET_TIMERSLACK, 1UL);
	schedule(rate, seconds, seed);
	for (unsigned i = 0; i < count; i++) {
		clients[i].key = (uint64_t)seed * PACED_CLIENTS_MAX + i;
		client_open(&clients[i], argv[1]);
	}
	paced.start_ns = tally_clock_mono_ns() + 10 * NS_PER_MS;
	for (unsigned i = 0; i < count; i++)
		if (pthread_create(
			&clients[i].thread, NULL, client_main, &clients[i]))
			paced_die("cannot start a thread");
	for (unsigned i = 0; i < count; i++)
		(void)pthread_join(clients[i].thread, NULL);
	for (size_t i = 0; i < paced.count; i++)
		(void)printf("%" PRId64 "\n", paced.ns[i] / NS_PER_US);
	return 0;
}
