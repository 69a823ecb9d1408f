/* SPDX-License-Identifier: Apache-2.0
 *
 * Manifests, which describe one stored state and pin its layers, and the
 * catalog of all manifests in a location.
 */
#ifndef TALLY_REPO_MANIFEST_H
#define TALLY_REPO_MANIFEST_H

#include "base/json_writer.h"
#include "repo/repo.h"
#include "wire/path.h"

enum {
	BACKUP_ID_LEN = 23, /* 20261121T113200Z-000001 */
	BACKUP_LABEL_MAX = 256,
	BACKUP_HASH_LEN = 32,
	MANIFEST_LAYERS_MAX = 32,
};

/* What a writer copies from. */
struct repo_origin {
	struct store *store;
	/* Read a chunk into buf (BLOB_CHUNK bytes). TALLY_ECORRUPT means that
	 * it no longer exists anywhere. */
	int (*get_chunk)(
	    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg);
	void *arg;
};

struct chunk_ref {
	uint8_t tag[BACKUP_HASH_LEN]; /* its name: a keyed hash if sealed */
	uint32_t size;                /* of the object */
};

enum backup_state {
	BACKUP_COMPLETE,
	BACKUP_CORRUPT,
	/* Sealed with another key, plaintext despite a key, or too new. */
	BACKUP_UNREADABLE,
};

/* A plain value, without pointers. */
struct manifest {
	char id[BACKUP_ID_LEN + 1];
	bool is_base; /* of the archive, rather than a backup */
	struct timeline_id timeline;

	char label[BACKUP_LABEL_MAX + 1];
	char parent[BACKUP_ID_LEN + 1];    /* "" unless it is incremental */
	char tenant[TALLY_TENANT_MAX + 1]; /* "" for all tenants */
	tally_nsec created_ns;             /* on the cluster's clock */
	struct store_state state;          /* of the records that it holds */
	struct store_ancestry ancestry;    /* the parent cluster first */
	size_t layer_count;
	struct chunk_ref layers[MANIFEST_LAYERS_MAX]; /* the snapshot first */
	uint64_t page_bytes;   /* stored size of its records */
	uint64_t added_bytes;  /* that it added to the repository */
	uint64_t member_bytes; /* that its chunks take in a tar file */
	uint64_t lost_chunks;  /* that a base lacks, as the cluster did */
	uint64_t limits;       /* identifies the retention that a base had */

	/* The rest is not part of the stored manifest. */

	/* Otherwise the manifest could not be read, and only id and is_base
	 * are set, and an unauthenticated timeline, which may be zero. */
	bool is_trusted;
	bool is_old; /* written by 0.13.0 or earlier */
	/* If so, its state hash, as FORMAT.md defines it for that release.
	 * state.hash is then zero. */
	uint8_t old_hash[BACKUP_HASH_LEN];
	uint32_t branch; /* of its timeline */
	/* It is unreadable only because the reader has a key,
	 * and it has none. */
	bool is_refused_plaintext;
	/* Not objects, but ID/data (tar.h) beside ID/manifest.json, as left by
	 * copying a backup's directory out of a mount. */
	bool is_file;
	bool is_bare; /* that data file is tally-ID.backup, and stands alone */
	enum backup_state status;
	struct tally_errmsg error; /* unless it is complete */
	/* The repository has a record of that error, and whether an inventory
	 * could notice that it has been repaired. */
	bool is_error_stored, is_error_of_object;
	uint64_t stored_size; /* of the manifest's object */
	uint64_t size;        /* of its data file */
	/* Set for a base by an inventory: the bytes that deleting the archive
	 * from here up to its newest base would free. */
	uint64_t archive_bytes;
	/* Of the data file; known once all of it has been read. */
	bool has_digest;
	uint8_t sha256[BACKUP_HASH_LEN], data_hash[BACKUP_HASH_LEN];
};

/* Return the state of m as users see it, in static storage. */
const char *backup_state_name(const struct manifest *m);
/* Check that id has the form YYYYMMDDTHHMMSSZ-NNNNNN. */
bool backup_id_valid(const char *id);
/* Return the time in a valid ID, which is known even without the key. */
tally_nsec backup_id_time(const char *id);
/* Check that a label is short, printable UTF-8. Returns 0 or TALLY_EINVAL. */
int backup_label_check(
    const char *label, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Report whether m is a trusted manifest of this cluster. */
bool manifest_is_of(const struct manifest *m, const uint8_t *cluster);
/* Fail with the reason unless m is trusted. */
int manifest_check_trusted(
    const struct manifest *m, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Add the member state_hash to the open JSON object. */
void manifest_put_state_hash(const struct manifest *m, struct json_writer *w);
/* Add the members that doc/dev/FORMAT.md describes to the open JSON object. */
void manifest_put_json(const struct manifest *m, struct json_writer *w);

/* Zeroed before its first use. */
struct catalog {
	struct manifest *items; /* backups and bases, sorted by ID */
	size_t count;
};

/* Replace c with the manifests of a location, including those that cannot be
 * read. What c held serves as a cache, and is requested by name if the listing
 * omits it. On failure, c is unchanged. */
int catalog_load(struct repo *r, struct catalog *c,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Initialize out with a part of what catalog_load would find: the bases, or the
 * backup with this valid ID if it exists. On failure, out is empty. */
int catalog_load_bases(struct repo *r, struct catalog *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int catalog_load_backup(struct repo *r, const char *id, struct catalog *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Initialize out with a copy of c. */
void catalog_copy(const struct catalog *c, struct catalog *out);
void catalog_fini(struct catalog *c);
/* Return the backup with this ID, or NULL. */
struct manifest *catalog_find(const struct catalog *c, const char *id);
/* Return the newest complete backup of this cluster with exactly this scope (""
 * for all tenants), or NULL. */
struct manifest *catalog_newest(
    const struct catalog *c, const uint8_t *cluster, const char *tenant);
/* Likewise for the backups of all tenants in one timeline. */
const struct manifest *catalog_newest_in(
    const struct catalog *c, const struct timeline_id *t);

/* What the manifests show of a timeline. Copied data files belong to none. */
struct timeline_summary {
	struct timeline_id id;
	bool is_readable;
	bool is_refused_plaintext; /* see struct manifest */
	uint32_t branch;           /* if it is readable */
	size_t backups, bases;
	tally_nsec newest_ns; /* in the ID of its newest manifest */
};

/* Return the number of a cluster's timelines, readable or not, ordered by their
 * newest manifests. The caller frees *out. */
size_t catalog_timelines(const struct catalog *c, const uint8_t *cluster,
    struct timeline_summary **out);
/* Return the highest branch of the cluster's trusted manifests, or 0. */
uint32_t catalog_last_branch(const struct catalog *c, const uint8_t *cluster);
/* Return the cluster's newest manifest that is not known to be of an earlier
 * branch, or NULL. Its timeline is the one that the cluster has used last. */
const struct manifest *catalog_live(
    const struct catalog *c, const uint8_t *cluster);

/* Check that the location is not behind its head. head is the ID of a backup of
 * all tenants that it once held, or "". Adds that backup to c if the listing
 * omitted it. Fails with TALLY_ESTALE if it is gone, although it was neither
 * deleted on request nor superseded. */
int catalog_check_head(struct repo *r, struct catalog *c,
    const uint8_t *cluster, const char *head,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_EINVAL if r would write plaintext, although the newest
 * manifest of cluster is encrypted and plaintext was not allowed. */
int catalog_check_downgrade(const struct repo *r, const struct catalog *c,
    const uint8_t *cluster, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Get the highest ID that backup_delete has deleted for cluster, or "". */
int catalog_deleted_id(struct repo *r, const uint8_t *cluster,
    char out[BACKUP_ID_LEN + 1], struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Delete a backup of c on request. Its chunks remain until a retention worker
 * of its cluster runs. */
int backup_delete(struct repo *r, const struct catalog *c,
    const struct manifest *m, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Delete everything that a cluster has stored, under any key. The manifests go
 * first. *out_bytes is the size of what was, or with is_dry_run would be,
 * deleted. */
int repo_purge_cluster(struct repo *r, const uint8_t *cluster, bool is_dry_run,
    uint64_t *out_bytes, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise for one timeline, whose manifests are in c. This needs no key, and
 * writes nothing. */
int repo_purge_timeline(struct repo *r, const struct catalog *c,
    const struct timeline_id *t, bool is_dry_run, uint64_t *out_bytes,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Form the ID of a backup that starts at now_ns. It exceeds `after`, which is
 * an ID or "", even if the clock was set back. Its counter modulo `members` is
 * `rank`, so that simultaneous backups get different IDs. */
void backup_id_next(const char *after, tally_nsec now_ns, unsigned rank,
    unsigned members, char out[BACKUP_ID_LEN + 1]);

#endif
