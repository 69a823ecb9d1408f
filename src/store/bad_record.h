/* SPDX-License-Identifier: Apache-2.0
 *
 * Records that fail their checksums: the list of those that have been found,
 * and the operations that replace them. daemon/repair/record.h has the design.
 *
 * A function that meets such a record adds it to the list of its store and
 * fails with TALLY_ECORRUPT. The counters and the state hash still describe the
 * original record, so putting that record back leaves them unchanged.
 *
 * The functions that take a store may be called on any thread.
 */
#ifndef TALLY_STORE_BAD_RECORD_H
#define TALLY_STORE_BAD_RECORD_H

#include "store/store.h"

/* With more bad records than this, the file as a whole is corrupt. */
enum { STORE_BAD_MAX = 4096 };

enum store_bad_state {
	STORE_BAD_NEW,       /* reported, perhaps from an outdated snapshot */
	STORE_BAD_CONFIRMED, /* this node cannot correct it alone */
	STORE_BAD_LOST,      /* no member has an intact copy */
};

struct store_bad {
	enum store_db db;
	enum store_bad_state state;
	bool is_key_bad; /* key, or the part of the checksum that covers it */
	bool is_value_proven; /* by the sum of all checksums */
	size_t key_len;
	uint8_t key[STORE_KEY_MAX]; /* as stored */
};

static inline struct tally_bytes store_bad_key(const struct store_bad *b)
{
	return tally_bytes(b->key, b->key_len);
}

static inline bool store_bad_is_history(const struct store_bad *b)
{
	return b->db == STORE_HISTORY || b->db == STORE_VERSION;
}

/* Return the name of a database, for messages. */
const char *store_db_name(enum store_db db);
/* Return true if b is part of a split entry, which other nodes may store
 * differently. It is replaced together with that entry. */
bool store_bad_is_local(const struct store_bad *b);

/* --- the list */

struct store_bad_summary {
	size_t count;
	size_t unexamined;   /* in the state STORE_BAD_NEW */
	size_t pending;      /* not known to be lost */
	uint64_t additions;  /* since the store was opened */
	int64_t reported_ms; /* monotonic time of the last report, or 0 */
	uint64_t digest;     /* equal on nodes with the same bad records */
};

void store_bad_summarize(struct store *s, struct store_bad_summary *out);
/* Return the length of the list, without taking a lock. */
size_t store_bad_count(struct store *s);
/* Copy the item at position to out. Returns false at the end. New items are
 * appended. */
bool store_bad_get(struct store *s, size_t position, struct store_bad *out);
bool store_bad_is_listed(struct store *s, const struct store_bad *b);
void store_bad_set_state(
    struct store *s, const struct store_bad *b, enum store_bad_state state);
void store_bad_remove(struct store *s, const struct store_bad *b);
/* Return the last bad record that t has met, or NULL. Valid until t ends. */
const struct store_bad *store_bad_last(const struct store_txn *t);
/* Let t commit although the last read has met a bad record. */
void store_bad_tolerate(struct store_txn *t);

/* Read every record of t and list the bad ones. *out_is_consistent is false if
 * the sum of the checksums shows a further defect. on_progress is called
 * regularly; a nonzero result ends the survey and is returned. */
int store_bad_survey(struct store_txn *t, int (*on_progress)(void *arg),
    void *arg, bool *out_is_consistent) TALLY_MUST_CHECK;

/* --- putting the original back
 *
 * Both functions return 0 if they have done so in the write transaction t,
 * TALLY_ENOTFOUND if the record is no longer bad, and TALLY_ECORRUPT without a
 * change if they lack proof. */

/* Correct a defect that the checksum itself locates: one in the checksum, one
 * byte of the key, or one bit of a small record other than an entry. */
int store_bad_correct(
    struct store_txn *t, const struct store_bad *b) TALLY_MUST_CHECK;
/* Write value, which another node has in the state source. It must match the
 * stored checksum, or source must be the state of t. */
int store_bad_restore(struct store_txn *t, const struct store_bad *b,
    struct tally_bytes value,
    const struct store_state *source) TALLY_MUST_CHECK;

/* --- giving up the original */

/* Get the length of an entry's record, which may be bad, from its intact key.
 */
int store_entry_length(
    struct store_txn *t, struct tally_bytes key, size_t *out) TALLY_MUST_CHECK;
/* Replace a bad entry with value. The caller maintains the counters and
 * indexes, and calls store_bad_rehash before it commits. */
int store_bad_substitute(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value) TALLY_MUST_CHECK;
/* Delete the bad records of an unhashed database. For each, append the u8
 * database, the le32 length of its value, and the le16 length and bytes of its
 * key, which is empty if that is corrupt. */
int store_bad_discard(struct store_txn *t, enum store_db db,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Recompute the state hash from the intact records, and rewind the scrub. */
int store_bad_rehash(struct store_txn *t) TALLY_MUST_CHECK;

/* What this node must remember of log entries that needed a bad record. It is
 * outside the replicated state, and all zero in a new store. */
struct store_blockage {
	uint64_t unexecuted_index; /* this node has never executed that entry */
	uint64_t decided_index;    /* is executed without the bad records ... */
	uint64_t decided_digest;   /* ... that have this digest */
};

int store_blockage_get(
    struct store_txn *t, struct store_blockage *out) TALLY_MUST_CHECK;
/* Commit and sync it. Writer thread only, between transactions. */
int store_blockage_write(
    struct store *s, const struct store_blockage *in) TALLY_MUST_CHECK;

#endif
