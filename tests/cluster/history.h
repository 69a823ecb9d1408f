/* SPDX-License-Identifier: Apache-2.0
 *
 * Declarations shared by the files of the `history` program; see history.c.
 */
#ifndef TALLY_TESTS_CLUSTER_HISTORY_H
#define TALLY_TESTS_CLUSTER_HISTORY_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>

#include "cluster/talk.h"

enum {
	HISTORY_NODES_MAX = 16,
	HISTORY_CLIENTS_MAX = 64,
	HISTORY_GROUPS = 4,      /* concurrent key groups */
	HISTORY_KEYS = 3,        /* keys per group */
	HISTORY_ERA_MS = 2000,   /* interval for switching to new keys */
	HISTORY_ACKS = 512,      /* retained per client, for bounded reads */
	HISTORY_READER_MS = 25,  /* then a reader tries the next node */
	HISTORY_PAUSE_US = 5000, /* after a failure */
};

/* Values for a missing key and an unknown result. */
#define HISTORY_MISSING ((int64_t)-1)
#define HISTORY_UNKNOWN ((int64_t)-2)

/* The time at which a write to a client's own key was acknowledged. */
struct history_ack {
	int64_t at_ns;
	uint64_t serial;
};

struct history_client {
	struct history *h;
	pthread_t thread;
	unsigned id;
	uint64_t random;
	unsigned node;     /* index into h->socket */
	struct talk talk;  /* current node */
	struct talk other; /* any node, for session reads */
	struct talk_response response;
	uint64_t ops;
	uint64_t serial; /* generates unique values */
	int64_t era;
	int64_t last[HISTORY_GROUPS][HISTORY_KEYS]; /* values, as last seen */

	uint64_t seen_revision;
	uint64_t local_revision;   /* of the last local read ... */
	unsigned local_connection; /* ... on this connection of talk */
	uint64_t own_sent, own_acked;
	pthread_mutex_t lock; /* protects the fields below */
	unsigned own_key;     /* replaced after an unknown outcome */
	struct history_ack acks[HISTORY_ACKS];
	uint64_t nacks;
	uint64_t next_key; /* next write-once key */
};

struct history {
	const char *prefix;
	unsigned nclients;
	unsigned seconds; /* 0 = until SIGTERM */
	unsigned deadline_ms;
	unsigned retry_ms;   /* retry period with an idempotency key */
	unsigned bounded_ms; /* 0 = no such reads */
	unsigned readers;    /* clients that never write */
	unsigned pause_us;
	uint64_t seed;
	bool is_read_local;
	const char *socket[HISTORY_NODES_MAX];
	unsigned nsockets;
	FILE *out;   /* the history */
	FILE *acked; /* acknowledged keys */
	int64_t start_ns;
	struct history_client client[HISTORY_CLIENTS_MAX];
	atomic_ulong ok, unknown, failed, local_reads, bounded_reads, broken;
};

/* --- history_call.c */

enum history_fate {
	HISTORY_DONE,     /* got a response */
	HISTORY_NOT_DONE, /* definitely not applied */
	HISTORY_LOST,     /* outcome unknown */
};

struct history_call {
	const char *method;
	char target[256];
	char body[1024];
	bool is_write;
	bool may_repeat; /* retry with an idempotency key */
	/* out */
	int status;
	int64_t begin_ns, end_ns;
	char op[1024]; /* of the line in the history */
};

enum history_fate history_call(
    struct history_client *c, struct history_call *call);
/* Append one history line; op is an OPERATION as defined in lin_read.c. */
void history_record(struct history_client *c, const struct history_call *call,
    enum history_fate fate);
/* Report a violated guarantee. */
void history_violation(struct history_client *c, const char *fmt, ...)
    TALLY_PRINTF(2, 3);
uint64_t history_random(struct history_client *c, uint64_t below);
/* The number in the nth object of "results", or in the whole body. */
int64_t history_number(const struct history_client *c, int nth);

/* --- history_ops.c: one operation each */

void history_op(struct history_client *c);

/* --- history_session.c */

void history_own_write(struct history_client *c);
void history_local_read(struct history_client *c);
void history_bounded_read(struct history_client *c);
void history_keep(struct history_client *c);
/* Check the acknowledged keys on every node; returns the number of failures. */
unsigned long history_verify(const struct history *h, const char *path);

#endif
