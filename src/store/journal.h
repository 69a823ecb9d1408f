/* SPDX-License-Identifier: Apache-2.0
 *
 * The journal of effects: for each revision, the entries and tenants that it
 * wrote or deleted. Cache entries, sessions and locks are omitted. See
 * "Journal" in doc/dev/FORMAT.md.
 *
 * A store opened with journal_bytes commits the journal in the same transaction
 * as the records, and snapshots include it. It is therefore complete after a
 * crash, a full disk or a snapshot transfer. It is not replicated state: each
 * node discards what has been archived.
 */
#ifndef TALLY_STORE_JOURNAL_H
#define TALLY_STORE_JOURNAL_H

#include "base/buf.h"
#include "store/store.h"

enum {
	JOURNAL_REVISION_MAX = 256 << 20, /* encoded bytes */
	JOURNAL_HEAD_MAX = 1024,          /* of these, before the effects */
};

struct journal_revision {
	uint64_t revision;
	int64_t time_ns; /* as in the ctime of the entries */
	/* The counters of struct store_state after the revision. */
	int64_t clock_ns;
	uint64_t next_ino;
	uint32_t next_tenant;
	uint8_t voters;

	uint8_t command;           /* enum cmd_type */
	uint32_t uid;              /* of the author */
	struct tally_bytes key_id; /* the author's API key, or empty */
	struct tally_bytes tenant; /* empty if the command spans tenants */
	struct tally_reader effects;
	/* Set by a walk of the archive if the next record continues this
	 * revision. It is not encoded. */
	bool is_partial;
	bool is_restore; /* or a revert; only for store_journal_end */
};

enum journal_kind {
	JOURNAL_PUT = 1,
	JOURNAL_PATCH = 2, /* an entry that shares bytes with its predecessor */
	JOURNAL_DELETE = 3,
	JOURNAL_CHUNK = 4, /* key is the hash of a newly referenced chunk */
	/* Likewise, but the chunk replaces a shorter one. In a store, it may be
	 * an append and data is empty. In the archive, it is one. */
	JOURNAL_EXTEND = 5,
	/* Like JOURNAL_CHUNK, but the chunk replaces another. Only the archive
	 * has their difference in data. */
	JOURNAL_OVERWRITE = 6,
	/* Only in a store: a rename has put a chunk that was already referenced
	 * in the place of the one with the hash head. */
	JOURNAL_RENAMED = 7,
};

struct journal_effect {
	enum journal_kind kind;
	enum store_db db; /* STORE_ENTRY or STORE_TENANT */
	struct tally_bytes key;
	struct tally_bytes data; /* PUT: the record. Otherwise new bytes. */
	/* PATCH: the record is head, the prefix bytes after the old head, data,
	 * and the last suffix bytes of the old record. EXTEND: the chunk is the
	 * one with the hash head and the length prefix, followed by data.
	 * OVERWRITE: it is the one with the hash head, resized to length bytes,
	 * with the extents in data (see chunk_patch.h). */
	struct tally_bytes head;
	uint32_t prefix;
	uint32_t suffix;
	uint32_t checksum;
	uint32_t length;
};

/* Report whether the key of e is the hash of a chunk, not that of a record. */
static inline bool journal_is_about_chunk(const struct journal_effect *e)
{
	return e->kind >= JOURNAL_CHUNK;
}

/* --- encoding; failures are recorded in out->err */

/* Append the effect of replacing old ({NULL, 0} if none) with value. The
 * effects for the new chunks of a blob must precede it. */
void journal_encode_put(struct tally_buf *out, enum store_db db,
    struct tally_bytes key, struct tally_bytes value, struct tally_bytes old);
void journal_encode_delete(
    struct tally_buf *out, enum store_db db, struct tally_bytes key);
/* Append e, which is about a chunk. */
void journal_encode_chunk(
    struct tally_buf *out, const struct journal_effect *e);
/* Append r without r->effects, which the caller appends next. */
void journal_encode_revision_head(
    struct tally_buf *out, const struct journal_revision *r);

/* Consume one revision or effect; out points into the input. Returns 0 or
 * TALLY_ECORRUPT. */
int journal_next_revision(
    struct tally_reader *in, struct journal_revision *out) TALLY_MUST_CHECK;
int journal_next_effect(
    struct tally_reader *in, struct journal_effect *out) TALLY_MUST_CHECK;
/* Consume only the head of a revision. The *out_len bytes of its effects come
 * next and need not be in the input; out->effects is empty. */
int journal_next_head(struct tally_reader *in, struct journal_revision *out,
    size_t *out_len) TALLY_MUST_CHECK;
/* Replace the contents of out with the result of applying a patch to old.
 * Returns TALLY_ECORRUPT if the patch was made for another record. */
int journal_patch(const struct journal_effect *e, struct tally_bytes old,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Apply a decoded JOURNAL_EXTEND or JOURNAL_OVERWRITE to the *len bytes in
 * chunk, which has space for BLOB_CHUNK, and update *len. Returns 0 or
 * TALLY_ECORRUPT. The caller verifies the hash. */
int journal_patch_chunk(const struct journal_effect *e, uint8_t *chunk,
    uint32_t *len) TALLY_MUST_CHECK;

/* --- the journal within a store */

/* Assign the effects since the previous call to the current revision of t. The
 * caller sets the time and origin in r. If r is NULL, discard them. */
int store_journal_end(
    struct store_txn *t, const struct journal_revision *r) TALLY_MUST_CHECK;
/* Add an existing record to the current revision without modifying it. */
int store_journal_repeat(struct store_txn *t, enum store_db db,
    struct tally_bytes key) TALLY_MUST_CHECK;

/* To start reading at a revision, set it and leave the offset 0. The first
 * record may precede that revision, or follow it if it has been discarded. */
struct journal_position {
	uint64_t revision;
	uint64_t offset;
};

/* Append the encoded revisions at pos to out, and advance pos, until out holds
 * min_bytes or the journal ends. It may stop within a revision. */
int store_journal_read(struct store_txn *t, struct journal_position *pos,
    size_t min_bytes, struct tally_buf *out) TALLY_MUST_CHECK;
/* Get the size of the journal in bytes. */
int store_journal_bytes(struct store_txn *t, uint64_t *out) TALLY_MUST_CHECK;
/* Append the hashes of the chunks that the unreleased revisions introduce. */
int store_journal_chunks(
    struct store_txn *t, struct tally_buf *out) TALLY_MUST_CHECK;
/* Let later commits discard the revisions before this one. Any thread. */
void store_journal_release(struct store *s, uint64_t revision);

#endif
