/* SPDX-License-Identifier: Apache-2.0
 *
 * The archiver, which copies this node's journal to the continuous archive.
 * One thread writes segments; another writes bases and applies retention.
 *
 * Every node runs it, regardless of Raft leadership. The node that wrote the
 * last segment continues promptly. The others wait a little longer, and so take
 * over only if it fails, or if each node has an archive of its own.
 * archive/writer.h explains why this is safe.
 *
 * Any thread may call these functions. All accept NULL, which archiver_start
 * returns if no archive is configured.
 */
#ifndef TALLY_DAEMON_RECOVERY_ARCHIVER_H
#define TALLY_DAEMON_RECOVERY_ARCHIVER_H

#include "archive/archive.h"
#include "daemon/blob/blob.h"
#include "daemon/conf/conf.h"

struct archiver;

struct archiver_opts {
	const struct conf *conf; /* read only during archiver_start */
	struct store *store;     /* opened with journal_bytes */
	struct apply *apply;
	struct node *node;
	struct blob *blob;
};

/* Start the threads. Fails if the settings or the key are invalid, but not if
 * the destination is unreachable. */
int archiver_start(const struct archiver_opts *opts, struct archiver **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Archive what remains, for a few seconds at most, and join the threads. Call
 * before blob_stop. */
void archiver_stop(struct archiver *a);
void archiver_free(struct archiver *a);

/* Block until the archive includes the present moment and every write that this
 * node has executed. Fails with TALLY_EAGAIN after timeout_ms. */
int archiver_flush(struct archiver *a, unsigned timeout_ms,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report whether the archive holds revisions that this store has rolled back.
 */
bool archiver_has_diverged(struct archiver *a);
/* Open all timelines for reading. The caller closes out->objects, and must not
 * use out->key after archiver_free. Fails with TALLY_ENOTSUP if a is NULL. */
int archiver_open(struct archiver *a, struct archive *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Append the members of the JSON status, without braces; see doc/API.md. */
void archiver_put_status(struct archiver *a, struct tally_buf *out);

#endif
