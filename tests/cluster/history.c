// SPDX-License-Identifier: Apache-2.0
/* Runs concurrent clients against a cluster and records their operations.
 *
 *     history [OPTION...] HISTORY ACKED SOCKET...
 *     history --verify ACKED SOCKET...
 *
 * Each client has one request in flight and moves to the next node after a
 * failure. HISTORY is the input for lincheck. ACKED lists acknowledged keys,
 * which --verify looks up on every node. Session guarantees are checked
 * immediately. Exits with status 1 on a violation.
 *
 *     -p PREFIX   key prefix; use a new one for each run on a store
 *     -c CLIENTS  default 12
 *     -r READERS  how many of them only read, and so go on while writes hang
 *     -t SECONDS  default 0: run until SIGTERM
 *     -d MS       request timeout; default 3000
 *     -b MS       also issue reads with this staleness bound
 *     -u US       pause between a client's operations
 *     -s SEED     random seed
 *     -l          read with consistency=local (not linearizable) */
#include <config.h>

#include <getopt.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "cluster/history.h"

static atomic_bool history_stop;

static void history_on_signal(int sig)
{
	(void)sig;
	atomic_store(&history_stop, true);
}

static void *history_client_run(void *arg)
{
	struct history_client *c = arg;
	const struct timespec pause = {.tv_sec = c->h->pause_us / 1000000,
	    .tv_nsec = (long)(c->h->pause_us % 1000000) * 1000};
	int64_t end_ns = c->h->start_ns + (int64_t)c->h->seconds * 1000000000;

	while (!atomic_load(&history_stop) &&
	       (c->h->seconds == 0 || tally_clock_mono_ns() < end_ns)) {
		history_op(c);
		if (c->h->pause_us)
			(void)nanosleep(&pause, NULL);
	}
	return NULL;
}

static void history_client_init(
    struct history_client *c, struct history *h, unsigned id)
{
	c->h = h;
	c->id = id;
	c->random = (h->seed + 1) * 0x9e3779b97f4a7c15u + id * 0x2545f491u + 1;
	c->node = id % h->nsockets;
	c->era = -1;
	talk_init(&c->talk, h->socket[c->node]);
	talk_init(&c->other, h->socket[c->node]);
	tally_buf_init(&c->response.body, 1 << 20);
	(void)pthread_mutex_init(&c->lock, NULL);
}

static void history_client_fini(struct history_client *c)
{
	talk_close(&c->talk);
	talk_close(&c->other);
	tally_buf_fini(&c->response.body);
	(void)pthread_mutex_destroy(&c->lock);
}

static int history_run(struct history *h, const char *out, const char *acked)
{
	struct sigaction act = {.sa_handler = history_on_signal};
	int rc = 0;

	h->out = fopen(out, "we");
	h->acked = fopen(acked, "ae");
	if (!h->out || !h->acked) {
		perror(h->out ? acked : out);
		return 2;
	}
	(void)sigaction(SIGTERM, &act, NULL);
	h->start_ns = tally_clock_mono_ns();
	for (unsigned i = 0; i < h->nclients; i++)
		history_client_init(&h->client[i], h, i);
	for (unsigned i = 0; i < h->nclients; i++)
		if (pthread_create(&h->client[i].thread, NULL,
			history_client_run, &h->client[i]))
			abort();
	for (unsigned i = 0; i < h->nclients; i++)
		(void)pthread_join(h->client[i].thread, NULL);
	for (unsigned i = 0; i < h->nclients; i++)
		history_client_fini(&h->client[i]);
	if (fclose(h->out) || fclose(h->acked)) {
		perror(out);
		rc = 2;
	}
	(void)printf(
	    "history: %lu operations done, %lu with an unknown outcome, %lu not done; "
	    "%lu local and %lu bounded reads; %lu violations\n",
	    h->ok, h->unknown, h->failed, h->local_reads, h->bounded_reads,
	    h->broken);
	return h->broken ? 1 : rc;
}

static bool history_options(int argc, char **argv, struct history *h)
{
	int opt;

	while ((opt = getopt(argc, argv, "p:c:r:t:d:b:u:s:l")) != -1) {
		unsigned long n = optarg ? strtoul(optarg, NULL, 10) : 0;

		switch (opt) {
		case 'p':
			h->prefix = optarg;
			break;
		case 'c':
			h->nclients = (unsigned)n;
			break;
		case 'r':
			h->readers = (unsigned)n;
			break;
		case 't':
			h->seconds = (unsigned)n;
			break;
		case 'd':
			h->deadline_ms = (unsigned)n;
			break;
		case 'b':
			h->bounded_ms = (unsigned)n;
			break;
		case 'u':
			h->pause_us = (unsigned)n;
			break;
		case 's':
			h->seed = n;
			break;
		case 'l':
			h->is_read_local = true;
			break;
		default:
			return false;
		}
	}
	return h->nclients > 0 && h->nclients <= HISTORY_CLIENTS_MAX &&
	       strlen(h->prefix) < 24;
}

static bool history_sockets(struct history *h, char **argv, int n)
{
	if (n < 1 || n > HISTORY_NODES_MAX)
		return false;
	for (int i = 0; i < n; i++)
		h->socket[h->nsockets++] = argv[i];
	return true;
}

int main(int argc, char **argv)
{
	static struct history h = {.prefix = "0",
	    .nclients = 12,
	    .deadline_ms = 3000,
	    .retry_ms = 10000};

	if (argc > 3 && strcmp(argv[1], "--verify") == 0 &&
	    history_sockets(&h, argv + 3, argc - 3))
		return history_verify(&h, argv[2]) ? 1 : 0;
	if (!history_options(argc, argv, &h) || argc - optind < 3 ||
	    !history_sockets(&h, argv + optind + 2, argc - optind - 2)) {
		(void)fprintf(stderr,
		    "usage: history [-l] [-p PREFIX] [-c CLIENTS] [-r READERS] "
		    "[-t SECONDS] [-d MS] [-b MS] [-u US] [-s SEED] HISTORY "
		    "ACKED "
		    "SOCKET...\n       history --verify ACKED SOCKET...\n");
		return 2;
	}
	return history_run(&h, argv[optind], argv[optind + 1]);
}
