/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads one revision of a prefix, and builds a local copy of it from the
 * fetched files and those of the current copy. Single-threaded use only.
 */
#ifndef TALLY_MIRROR_FETCH_H
#define TALLY_MIRROR_FETCH_H

#include "client/client.h"
#include "mirror/tree.h"
#include "wire/record/entry.h"

struct layout;
struct layout_copy;

struct fetch {
	/* Set by the caller; the rest must be zero. */
	struct tally *client;
	enum tally_space space;
	const char *prefix;    /* empty, or ends with a slash */
	struct layout *layout; /* NULL: only determine the version */
	uint32_t uid, gid;     /* of the files */
	uint64_t at;           /* a past revision to read, or 0 */
	bool accepts_any_origin;
	unsigned idle_ms; /* limit on silence; 0 = the client's deadline */
	/* Both may be NULL. The second may send requests. */
	bool (*interrupted)(void *arg);
	void (*on_progress)(void *arg);
	void *arg;

	/* Results. The first two are set as soon as the response begins. */
	uint64_t revision;
	struct tally_buf origin;
	uint64_t version;
	struct tree tree; /* as it is to be installed */
	size_t skipped;   /* special files */
	/* The top entry's mode in the store, if a private directory above it
	 * has narrowed that; otherwise 0. The version does not depend
	 * on this. */
	uint32_t narrowed_from;
	bool has_staging;
};

/* Append the start of every origin of this prefix. */
void fetch_put_subject(
    enum tally_space space, const char *prefix, struct tally_buf *out);
/* Read the prefix, or the single key that it names, and store the files that
 * the current copy lacks in LAYOUT_STAGING. Fails with TALLY_ENOTFOUND if the
 * prefix does not exist, and with TALLY_EPRECOND if the current copy has
 * another origin. Call fetch_fini in any case. */
int fetch_read(struct fetch *f, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Complete LAYOUT_STAGING, except for the owners and the symbolic links, and
 * make it a copy. */
int fetch_build(struct fetch *f, struct layout_copy *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void fetch_fini(struct fetch *f);

#endif
