/* SPDX-License-Identifier: Apache-2.0
 *
 * A handle to a backup repository, and the objects in it. See "The backup
 * repository" in doc/dev/design/backups.md for the invariants, and "Repository"
 * in doc/dev/FORMAT.md for the names and encodings.
 *
 * Throughout src/repo, calls block, and a handle is used by one thread at a
 * time. Besides those of object_store.h, the errors are TALLY_ECORRUPT for an
 * object that is invalid or is needed but missing, TALLY_EVERSION, TALLY_EAUTH
 * for a missing or wrong key or for plaintext that is not allowed, and
 * TALLY_EINTR on cancellation.
 */
#ifndef TALLY_REPO_REPO_H
#define TALLY_REPO_REPO_H

#include "base/clock.h"
#include "base/job_progress.h"
#include "object/object_store.h"
#include "repo/crypt.h"
#include "store/store.h"

enum {
	REPO_CLUSTER_HEX_SIZE = 2 * STORE_CLUSTER_ID_LEN + 1,
	REPO_LOCKS_MAX = 64, /* of other writers, that a handle tracks */
};

/* A replacement for the monotonic clock, for simulations. */
struct repo_clock {
	tally_msec (*now_ms)(void *arg);
	void (*sleep_ms)(tally_msec ms, void *arg);
	void *arg;
};

/* Pointers are borrowed and may be NULL. */
struct repo_opts {
	/* For repo_open, which sets is_cancelled itself. */
	struct object_store_opts store;
	struct crypt_key *key;
	bool allows_plaintext; /* for reading, although there is a key */
	/* Record corrupt objects in the repository, and withdraw that record
	 * when they are read successfully. */
	bool may_record_corruption;
	int level;           /* of zstd; 0 for no compression */
	uint64_t rate_limit; /* bytes per second written by snapshot_take */
	uint32_t branch;     /* that is written; see struct timeline_id */
	/* The catalog includes the files of contrib/cron/offsite-backup. */
	bool lists_bare_files;
	/* Hide the manifests of all timelines but the one of this name. */
	const char *timeline;
	/* Identify a writer. run_id differs for each start of the process. */
	uint64_t node_id, run_id;
	/* Counts entries, and the bytes read. May be replaced between calls. */
	struct job_progress *progress;
	const struct repo_clock *clock;
};

/* One history of one cluster, under one key. A history is a *branch*: 0 at
 * first, and after a rollback the time in seconds at which the new
 * one began. */
struct timeline_id {
	uint8_t cluster[STORE_CLUSTER_ID_LEN];
	/* The ID of the key, or zeros, with the branch XORed into its second
	 * half. Only a holder of the key can therefore tell the branch. */
	uint8_t key[CRYPT_ID_LEN];
};

/* Return the time at which a branch began, on the cluster's clock. */
static inline tally_nsec branch_start_ns(uint32_t branch)
{
	return (tally_nsec)branch * NS_PER_S;
}

/* Return the first branch that begins after time_ns. */
static inline uint32_t branch_after(tally_nsec time_ns)
{
	return (uint32_t)(time_ns / NS_PER_S) + 1;
}

struct repo {
	struct repo_opts opts;
	struct object_store *objects;
	char *location; /* for messages */

	/* Private to src/repo. */
	struct ZSTD_CCtx_s *compressor;
	struct ZSTD_DCtx_s *decompressor;
	struct tally_buf stored, packed; /* the last object, and a payload */
	struct timeline_id keys_of;
	struct crypt_subkeys keys;
	struct tally_buf corrupt; /* struct repo_name of corrupt objects */
	struct repo_lock *lock;   /* renewed by reads and writes of chunks */
	uint64_t faults;          /* corrupt or missing objects seen */
	bool is_writing;          /* reads do not count as progress */
	struct repo_lock_sighting {
		uint64_t name_hash;
		tally_msec since_ms;
	} locks[REPO_LOCKS_MAX];
	size_t lock_count;
};

/* Open a directory or s3://BUCKET[/PREFIX], without any I/O on it. */
int repo_open(const char *location, const struct repo_opts *opts,
    struct repo **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise for an open object store, of which the handle takes ownership. */
struct repo *repo_adopt(struct object_store *objects, const char *location,
    const struct repo_opts *opts);
/* Free r, which may be NULL. */
void repo_close(struct repo *r);

/* Fail with TALLY_EVERSION if all manifests in the location are from 0.13.0 or
 * earlier. Every change through a handle makes this check until it passes. */
int repo_check_writable(
    struct repo *r, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Get the timeline that cluster writes under the current key and branch. */
int repo_own_timeline(struct repo *r, const uint8_t *cluster,
    struct timeline_id *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the one that it would write without a key. */
struct timeline_id repo_plain_timeline(
    const struct repo *r, const uint8_t *cluster);
bool timeline_id_eq(const struct timeline_id *a, const struct timeline_id *b);
bool timeline_is_sealed(const struct timeline_id *t);

/* The short form by which users select a timeline: 8 hexadecimal digits. */
struct timeline_name {
	char s[9];
};

struct timeline_name timeline_name(const struct timeline_id *t);

struct repo_cluster_hex {
	char s[REPO_CLUSTER_HEX_SIZE];
};

struct repo_cluster_hex repo_cluster_hex(const uint8_t *cluster);

#endif
