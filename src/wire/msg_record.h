/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of MSG_RECORD, with which a node requests a record that is corrupt
 * in its own store (doc/dev/FORMAT.md).
 */
#ifndef TALLY_WIRE_MSG_RECORD_H
#define TALLY_WIRE_MSG_RECORD_H

#include "wire/msg.h"

struct msg_record_query {
	uint8_t db;             /* enum store_db */
	struct tally_bytes key; /* empty to request only the node's condition */
};

enum msg_record_finding {
	MSG_RECORD_ABSENT = 0,
	MSG_RECORD_INTACT = 1,
	MSG_RECORD_BAD = 2,
};

enum msg_record_flags {
	MSG_RECORD_SURVEYED = 1 << 0, /* all bad records are known */
	/* The blocked entry has never been executed, and the bad records are
	 * the store's only defects. */
	MSG_RECORD_MAY_RELEASE = 1 << 1,
	MSG_RECORD_FETCHING = 1 << 2, /* a snapshot */
	MSG_RECORD_DIVERGED = 1 << 3,
	MSG_RECORD_FLAGS = (1 << 4) - 1,
};

/* A node's condition and its copy of the record, from one transaction. */
struct msg_record {
	enum msg_record_finding finding;
	uint8_t flags;
	uint32_t bad_count;
	uint64_t bad_digest;
	uint64_t applied_index;
	uint64_t blocked_index; /* of the entry that needs a bad record, or 0 */
	uint64_t decided_index; /* of the last entry that was released ... */
	uint64_t decided_digest;    /* ... and bad_digest at that time */
	uint8_t hash[MSG_HASH_LEN]; /* the state hash */
	struct tally_bytes value;
};

/* Encoders record failures in out->err. Decoders return 0, TALLY_EVERSION or
 * TALLY_ECORRUPT, and their strings point into in. */
void msg_record_query_encode(
    const struct msg_record_query *m, struct tally_buf *out);
int msg_record_query_decode(
    struct tally_bytes in, struct msg_record_query *out) TALLY_MUST_CHECK;
void msg_record_encode(const struct msg_record *m, struct tally_buf *out);
int msg_record_decode(
    struct tally_bytes in, struct msg_record *out) TALLY_MUST_CHECK;

#endif
