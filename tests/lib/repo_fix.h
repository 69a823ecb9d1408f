/* SPDX-License-Identifier: Apache-2.0
 *
 * Test fixture: two replicas of a cluster that share a repository in a
 * directory, with a simulated monotonic clock. Any unexpected failure ends the
 * test.
 */
#ifndef TALLY_TESTS_REPO_FIX_H
#define TALLY_TESTS_REPO_FIX_H

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "lib/fsm.h"
#include "lib/model.h"
#include "lib/run.h"
#include "repo/retention/retention.h"
#include "repo/object_priv.h"
#include "repo/snapshot/snapshot.h"
#include "repo/restore/source.h"

#define OK(call) RUN_MUST_MSG((call) == 0, "%s: %s", #call, fix.msg.text)
#define SAYS(part) RUN_MUST_MSG(strstr(fix.msg.text, part), "%s", fix.msg.text)
#define FAILS(call, expected)                                                  \
	do {                                                                   \
		const int64_t got_ = (call);                                   \
		RUN_MUST_MSG(got_ == (expected), "%s gives %lld: %s", #call,   \
		    (long long)got_, fix.msg.text);                            \
	} while (0)

#define NEWEST ((struct repo_query){.kind = REPO_NEWEST})
#define NAMED(id) ((struct repo_query){.kind = REPO_NAME, .name = (id)})
#define AT_TIME(ns) ((struct repo_query){.kind = REPO_TIME, .time_ns = (ns)})
#define AT_REVISION(n)                                                         \
	((struct repo_query){.kind = REPO_REVISION, .revision = (n)})

#define FIX_SECRET "0123456789abcdef0123456789abcdef"
#define FIX_OTHER_SECRET "fedcba9876543210fedcba9876543210"

enum { FIX_JOURNAL_BYTES = 64 << 20, FIX_CHUNKS_MAX = 4096 };

struct replica {
	struct tfsm f;
	struct repo *repo;
	struct repo_origin origin;
	struct journal_writer *writer;
	struct retention_worker *retention;
	uint64_t runs;
	bool is_current; /* it is known not to lag, and writes marks */
};

extern struct repo_fix {
	char *dir; /* for any other files */
	char *location;
	struct repo_opts opts;     /* of the handles that are opened next */
	struct repo_limits limits; /* of fix_keep */
	struct repo_scratch scratch;
	struct replica replicas[2];
	tally_msec now_ms;
	char last_id[BACKUP_ID_LEN + 1];
	unsigned uploads;   /* by the replicas */
	const char *hidden; /* their listings omit the names that contain it */
	/* The blob chunks that the cluster has. */
	struct fix_chunk {
		uint8_t hash[BLOB_HASH_LEN];
		char *data;
		size_t len;
	} chunks[FIX_CHUNKS_MAX];
	size_t chunk_count;
	struct tally_errmsg msg;
} fix;

extern struct replica *const one, *const two;

void fix_open(void);
void fix_close(void);

/* Reopen the store and the handle, as a new process would. */
void fix_restart(struct replica *r);
/* Reopen only the handle, with its writer and retention worker. */
void fix_reconnect(struct replica *r);
/* Restart both replicas with this key file and an old one. Each may be NULL. */
void fix_use_key(const char *secret, const char *old_secret);
/* Return the path of an object, which is valid until the next call. */
const char *fix_path(const char *name);
/* Replace an object without syncing it. */
void fix_overwrite(const char *name, struct tally_bytes data);
/* Flip a bit in the last byte of an object. */
void fix_flip(const char *name);
/* Count the objects whose names contain part. out_bytes may be NULL. */
size_t fix_count(const char *part, uint64_t *out_bytes);

/* --- writing; each advances the cluster's clock */

void fix_set(struct replica *r, const char *key, const char *value);
/* Give the cluster a chunk, and return its hash. */
const uint8_t *fix_add_chunk(struct tally_bytes data);
/* Give the first replica a blob of one chunk. */
void fix_set_blob(const char *key, struct tally_bytes data);
/* Return the name of the object for such a chunk. */
struct repo_name fix_chunk_name(const char *text);

/* The origin, ID and time of the order are filled in. */
int fix_try_take(
    struct replica *r, struct snapshot_order order, struct manifest *out);
struct manifest fix_take(struct replica *r, struct snapshot_order order);
struct manifest fix_backup(struct replica *r);
struct manifest fix_delta(struct replica *r);
struct manifest fix_base(struct replica *r);

/* Archive the whole journal at once, without a mark. */
int fix_try_flush(struct replica *r);
void fix_flush(struct replica *r);
/* Run the retention worker until it changes nothing more. */
int fix_try_keep(struct replica *r);
const struct retention_report *fix_keep(struct replica *r);

/* --- reading, each time with a new handle */

int fix_point(struct repo_query query, struct recovery_point **out);
/* Return the revision of a point, or an error. */
int64_t fix_resolve(struct repo_query query);
/* Restore a point with its chunks into a temporary directory. */
int fix_restore(struct repo_query query, struct recovery_opts opts,
    struct recovery_result *out);
/* Assert that a point restores to this state. */
void fix_assert_state(struct repo_query query, struct store_state state);
void fix_assert_model(struct repo_query query, const struct model_state *s);
/* Verify every backup and archive. */
int fix_verify(void);
/* Assert the ranges of the current timeline, such as "0-1 50-51 ". */
void fix_assert_ranges(const char *expected);

#endif
