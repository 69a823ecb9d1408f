/* SPDX-License-Identifier: Apache-2.0
 *
 * The lineage of a store: which leaders wrote the log entries that it reflects.
 *
 * Raft identifies an entry by its index and term. That fails when a majority
 * returns from older disks, because terms are then used a second time. Each
 * elected leader therefore draws a random epoch, and numbers its command
 * entries from 1; an entry's seq holds both. Compare Kafka's leader epochs
 * (KIP-101) and PostgreSQL's timelines.
 *
 * Invariant: one leader never writes two commands with the same epoch and
 * index. Two nodes that have the same position thus have the same entries up to
 * it, and committed positions that conflict prove that a majority lost data.
 *
 * All functions are pure.
 */
#ifndef TALLY_WIRE_RECORD_LINEAGE_H
#define TALLY_WIRE_RECORD_LINEAGE_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"

enum {
	LINEAGE_EPOCHS_MAX = 4096, /* the oldest is forgotten */
	LINEAGE_EPOCH_LEN = 20,    /* encoded */
	LOG_POSITION_LEN = 12,     /* encoded */
};

/* A command entry of the log. Index 0 precedes all entries. */
struct log_position {
	uint64_t index;
	uint32_t epoch;
};

/* The first and last command entry of an epoch. */
struct lineage_epoch {
	uint32_t epoch;
	uint64_t first;
	uint64_t last;
};

struct lineage {
	uint32_t n;
	struct lineage_epoch epochs[LINEAGE_EPOCHS_MAX]; /* oldest first */
};

enum lineage_relation {
	LINEAGE_INCLUDES, /* the store reflects that entry */
	LINEAGE_BEHIND,   /* the store has not reached its index */
	/* The store reflects other entries, or has forgotten that epoch. */
	LINEAGE_CONFLICTS,
};

/* Return the seq that precedes the first entry of an epoch. */
uint64_t lineage_seq_base(uint32_t epoch);
/* Return the position of the command entry at index. */
struct log_position lineage_position(uint64_t index, uint64_t seq);
/* Return true if a command entry with seq can directly follow the one at prev.
 * It cannot if the logs of two leaders with the same term were joined. */
bool lineage_may_follow(struct log_position prev, uint64_t seq);
/* Return the position with the higher index. */
struct log_position lineage_later(struct log_position a, struct log_position b);

/* Record an executed entry. Does nothing if l has reached its index. */
void lineage_add(struct lineage *l, struct log_position at);
/* Return the position of the last entry of l. */
struct log_position lineage_end(const struct lineage *l);
/* Compare at with the lineage of a store that has executed the log up to
 * applied_index, which may include entries other than commands. */
enum lineage_relation lineage_relate(
    const struct lineage *l, uint64_t applied_index, struct log_position at);

/* Encoders record failures in out->err, and decoders in r->bad. */
void log_position_encode(struct log_position at, struct tally_buf *out);
struct log_position log_position_decode(struct tally_reader *r);
void lineage_epoch_encode(
    const struct lineage_epoch *e, uint8_t out[LINEAGE_EPOCH_LEN]);
struct lineage_epoch lineage_epoch_decode(struct tally_reader *r);

#endif
