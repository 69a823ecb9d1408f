/* SPDX-License-Identifier: Apache-2.0
 *
 * States older than the history, opened for reading. A point is named by a
 * revision, by an RFC 3339 time, or as "backup:ID". It is rebuilt on first use
 * in an unlinked file in the data directory, and the most recently used ones
 * are cached. API thread only, unless noted.
 */
#ifndef TALLY_DAEMON_RECOVERY_PAST_H
#define TALLY_DAEMON_RECOVERY_PAST_H

#include "archive/archive.h"
#include "daemon/service/host.h"
#include "wire/point.h"

#define PAST_BACKUP POINT_BACKUP_PREFIX

enum { PAST_NAME_MAX = 96 };

/* Must be added after backup_service. */
extern const struct service past_service;

/* Constant while it is referenced. */
struct past_point {
	char name[PAST_NAME_MAX]; /* with "latest" resolved */
	char fixed_name[32];      /* the same for a backup, or the revision */
	const char *tenant;       /* the only one that it holds; NULL for all */
	bool is_foreign;          /* a backup of an unrelated cluster */
	/* Holds the entries and tenants. Any thread may begin a read. */
	struct store *store;
	struct store_txn *txn; /* for the API thread */
	int64_t now_ms;        /* for the expiry of entries */
};

struct past_waiter {
	/* Receives a reference to the point, or NULL and an error. */
	void (*done)(struct past_waiter *w, struct past_point *point, int err,
	    const struct tally_errmsg *msg);
	struct list node; /* private */
};

/* Get a point. w->done is called once, within this call if the point is cached.
 * Its errors include TALLY_EINVAL for a malformed name, TALLY_ERANGE outside
 * the archive, TALLY_ENOTSUP without an archive, TALLY_ENOTFOUND for an unknown
 * backup, TALLY_EFULL and TALLY_EBUSY. Needs host_connect. */
void past_get(struct host *h, const char *name, struct past_waiter *w);
/* Release a reference. point may be NULL. */
void past_put(struct past_point *point);

/* Read and verify a chunk into buf (BLOB_CHUNK bytes). Blocks; any thread. */
int past_read_chunk(struct past_point *point, const uint8_t *hash, uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;

/* Open this cluster's timeline after giving the archive a few seconds to catch
 * up. The caller closes out->objects. Blocks; any thread. */
int past_open_archive(struct host *h, struct archive *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Like archive_point_open, for a state that this store has had: one of this
 * cluster, or of an ancestor up to the revision that was restored from it. This
 * opens *archive, and the caller closes archive->objects after the point.
 * Blocks; any thread. */
int past_open_point(struct host *h, const struct archive_target *target,
    const char *scratch_dir, struct backup_progress *progress,
    struct archive *archive, struct recovery_point **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

enum past_relation {
	PAST_FOREIGN,
	PAST_ANCESTOR, /* a later state of an ancestor than this store has had
			*/
	PAST_OWN,
};

/* Relate a revision of the cluster with this hexadecimal ID to the store. Fails
 * with a store error. Any thread. */
int past_relate(struct host *h, const char *cluster, uint64_t revision,
    enum past_relation *out) TALLY_MUST_CHECK;

#endif
