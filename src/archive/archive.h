/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading the continuous archive: base snapshots, the journal segments that
 * follow them, and blob chunks. See "Archive" in doc/FORMAT.md.
 *
 * One location holds a timeline for each cluster id, so a restored cluster can
 * continue in the same place. Every call blocks. A wrong or missing key gives
 * TALLY_EAUTH, and a corrupt or missing object TALLY_ECORRUPT.
 */
#ifndef TALLY_ARCHIVE_ARCHIVE_H
#define TALLY_ARCHIVE_ARCHIVE_H

#include "repo/crypt.h"
#include "repo/point.h"
#include "base/clock.h"
#include "object/object_store.h"
#include "store/journal.h"

enum { ARCHIVE_CLUSTER_HEX_LEN = 2 * STORE_CLUSTER_ID_LEN };

/* The caller fills this in and owns the pointers. */
struct archive {
	struct object_store *objects;
	struct crypt_key *key; /* NULL if the archive is not encrypted */
	/* The timeline to read, as a hexadecimal cluster id; "" for all. */
	char cluster[ARCHIVE_CLUSTER_HEX_LEN + 1];
};

struct archive_target {
	enum { ARCHIVE_LATEST, ARCHIVE_TIME, ARCHIVE_REVISION } kind;
	tally_nsec time_ns; /* includes the changes made at this instant */
	uint64_t revision;
};

/* Rebuild the state at target by replaying the journal onto the newest base
 * before it. Pass the point to recovery_materialize() or restore_point(), and
 * release it with recovery_close() before a's members.
 *
 * The replay uses an unlinked file in the existing directory scratch_dir.
 * progress may be NULL. Fails with TALLY_EFULL rather than use its
 * min_free_bytes. Fails with TALLY_ERANGE, and a message that lists the
 * available ranges, if target is outside the archive or in a gap. */
int archive_point_open(const struct archive *a,
    const struct archive_target *target, const char *scratch_dir,
    struct backup_progress *progress, struct recovery_point **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* One record that a revision wrote or deleted. Valid during the callback. */
struct archive_change {
	/* Number, time, author and command. NULL for a gap. */
	const struct journal_revision *revision;
	/* The record; see entry_key_path() for the path of STORE_ENTRY. A
	 * rename is a deletion and a put, and creating or deleting an entry
	 * also rewrites its parent directory. */
	const struct journal_effect *effect;
	uint64_t gap_first; /* revisions that are not in the archive */
	uint64_t gap_last;
};
typedef int (*archive_change_fn)(const struct archive_change *c, void *arg);

/* Call fn for the archived changes and gaps from revision first to last, oldest
 * first. A nonzero result of fn ends the walk and is returned. */
int archive_changes(const struct archive *a, uint64_t first, uint64_t last,
    archive_change_fn fn, void *arg, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* A span in which every revision and instant can be restored. There is a gap
 * between consecutive ranges of a timeline. */
struct archive_range {
	char cluster[ARCHIVE_CLUSTER_HEX_LEN + 1];
	uint64_t first;
	uint64_t last;
	tally_nsec first_ns;
	tally_nsec last_ns;
	uint64_t bases;
	uint64_t segments;
	uint64_t bytes; /* of bases and segments, without chunks */
};
typedef int (*archive_range_fn)(const struct archive_range *r, void *arg);

/* Call fn for each range, oldest first. Reads only listings and headers. */
int archive_ranges(const struct archive *a, archive_range_fn fn, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

struct archive_totals {
	uint64_t bases;
	uint64_t segments;
	uint64_t revisions;
	uint64_t chunks;
	uint64_t bytes; /* of records and chunks, after decompression */
	uint64_t gaps;  /* recorded gaps are not errors */
};

typedef void (*archive_progress_fn)(const struct archive_totals *t, void *arg);

/* Read and check every base, segment and referenced chunk, and that no segment
 * is missing. fn, which may be NULL, receives the totals so far after each
 * chunk, revision and part of a base. */
int archive_verify(const struct archive *a, archive_progress_fn fn, void *arg,
    struct archive_totals *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Report whether objects holds an archive. */
bool archive_exists(struct object_store *objects);

#endif
