/* SPDX-License-Identifier: Apache-2.0
 *
 * Writing the archive from a store's journal. Every call blocks.
 *
 * Any number of nodes may write the same timeline without coordination. A
 * segment is named after its first revision, which follows the last revision of
 * its predecessor, and is created only if that name is free. Of two nodes that
 * compete, one therefore succeeds, and the other continues after that segment.
 * Revisions that no node can supply are covered by a gap in the same way. The
 * journal thus has neither holes nor overlaps, whichever node fails when.
 */
#ifndef TALLY_ARCHIVE_WRITER_H
#define TALLY_ARCHIVE_WRITER_H

#include "archive/object.h"

struct archive_source {
	struct archive archive; /* cluster must be that of the store */
	struct store *store;
	/* Read a chunk into buf (BLOB_CHUNK bytes). TALLY_ECORRUPT means that
	 * it no longer exists anywhere. */
	int (*get_chunk)(
	    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg);
	/* Optional; called before each large write, which an error aborts. */
	int (*may_write)(void *arg, struct tally_errmsg *msg);
	void *arg;
};

/* What a writer knows about the end of the timeline. Initially zero. */
struct archive_tail {
	uint64_t next; /* the first revision that is not archived */
	struct archive_header last; /* what ends before it, if that is known */
	uint64_t gap_last;          /* end of the newest gap */
	bool has_base;
	struct archive_base base; /* the newest */
	uint64_t journal_cost;    /* bytes since then, rounded up per segment */
};

/* Return whether the end of the timeline can be restored. */
static inline bool archive_tail_has_base(const struct archive_tail *t)
{
	return t->has_base && t->base.revision >= t->gap_last;
}

/* Create the timeline if necessary and bring *tail up to date. Call this before
 * a write, unless the previous write succeeded a moment ago: retention may have
 * deleted the segments at an outdated tail. Fails with TALLY_ESTALE if the
 * archive holds another history than the store, because the data directory was
 * rolled back. */
int archive_refresh(const struct archive_source *s, struct archive_tail *tail,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Archive the next few megabytes of the journal, if any, and their chunks.
 * Fails with TALLY_EEXIST if another node was first, with TALLY_ENODATA if this
 * node cannot supply revision tail->next, and like archive_refresh. */
int archive_append(const struct archive_source *s, struct archive_tail *tail,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Record that the revisions from tail->next to that of st are missing. A
 * timeline also begins with a gap. Fails with TALLY_EEXIST like
 * archive_append. */
int archive_append_gap(const struct archive_source *s,
    struct archive_tail *tail, const struct store_state *st,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Record that the last archived revision was still current at time_ns. */
int archive_mark(const struct archive_source *s,
    const struct archive_tail *tail, tally_nsec time_ns,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Write the state of txn, which began at time_ns, as a base. resume is a value
 * that tail->next had when txn was current. Chunks that no longer exist are
 * omitted. Fails with TALLY_EEXIST if a newer base has appeared meanwhile. */
int archive_write_base(const struct archive_source *s, struct store_txn *txn,
    tally_nsec time_ns, uint64_t resume,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Store a chunk unless the archive has it. buf holds BLOB_CHUNK bytes. Fails
 * with TALLY_ENODATA if the chunk no longer exists. */
int archive_ensure_chunk(const struct archive_source *s, const uint8_t *hash,
    uint8_t *buf, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Delete the oldest bases, with the segments and chunks that only they need,
 * while every instant after oldest_ns remains restorable, or while the timeline
 * exceeds max_bytes (0 for no limit). The newest base is never deleted. */
int archive_expire(const struct archive_source *s, tally_nsec oldest_ns,
    uint64_t max_bytes, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
