/* SPDX-License-Identifier: Apache-2.0
 *
 * A backup's JSON documents: the manifest (contents) and the status (progress).
 * The decoders accept untrusted input.
 */
#ifndef TALLY_BACKUP_MANIFEST_H
#define TALLY_BACKUP_MANIFEST_H

#include <stdbool.h>

#include "backup/index.h"
#include "base/clock.h"
#include "store/store.h"
#include "wire/path.h"

enum {
	BACKUP_FORMAT = 2,
	BACKUP_ID_LEN = 23, /* 20261121T113200Z-000001 */
	BACKUP_LABEL_MAX = 256,
	BACKUP_CLUSTER_ID_MAX = 64,
	BACKUP_STATE_HASH_MAX = 128, /* hexadecimal digits */
	BACKUP_COUNTERS_MAX = 1024,  /* hexadecimal digits */
	BACKUP_DATABASES_MAX = 32,
	BACKUP_STATUS_MAX = 8 << 10, /* bytes of the document */
	/* Bytes of a manifest with n parts: at most BASE + n * PART. */
	BACKUP_MANIFEST_BASE = 16 << 10,
	BACKUP_MANIFEST_PART = 320,
};

/* The archive name of the database that holds entries. */
#define BACKUP_MAIN_DB "node"

/* The largest integer that all JSON parsers represent exactly. */
#define BACKUP_NUMBER_MAX ((uint64_t)1 << 53)

enum backup_state {
	BACKUP_RUNNING,
	BACKUP_COMPLETE,
	BACKUP_FAILED,
	BACKUP_CORRUPT, /* was complete, but failed a verification */
};

struct backup_database {
	char name[BACKUP_NAME_SIZE];
	uint64_t entries;
};

/* The fields are documented in doc/API.md. */
struct backup_manifest {
	char id[BACKUP_ID_LEN + 1];
	char label[BACKUP_LABEL_MAX + 1];  /* UTF-8 */
	char parent[BACKUP_ID_LEN + 1];    /* "" for a full backup */
	char tenant[TALLY_TENANT_MAX + 1]; /* "" for all tenants */
	bool is_encrypted;
	char created[32]; /* tally_clock_rfc3339 */
	char cluster_id[BACKUP_CLUSTER_ID_MAX + 1];
	/* The encoded struct store_ancestry, in lower-case hex. */
	char ancestry[2 * STORE_ANCESTORS_MAX * STORE_ANCESTOR_LEN + 1];
	char state_hash[BACKUP_STATE_HASH_MAX + 1]; /* lower-case hex */
	/* The encoded struct store_state, in lower-case hex. */
	char counters[BACKUP_COUNTERS_MAX + 1];
	enum backup_state state;
	uint64_t revision;
	uint64_t index;
	uint64_t term;
	uint64_t entries; /* records in BACKUP_MAIN_DB */
	uint64_t bytes;   /* keys and values in all databases */
	struct backup_database databases[BACKUP_DATABASES_MAX];
	size_t database_count;
	struct backup_part *parts; /* record parts; owned */
	size_t part_count;
	/* Size and hash of the data file; zero in the embedded manifest. */
	uint64_t size;
	uint8_t data_hash[BACKUP_HASH_LEN];
	uint8_t sha256[BACKUP_HASH_LEN]; /* also zero in older backups */
};

struct backup_status {
	char id[BACKUP_ID_LEN + 1];
	enum backup_state state;
	uint64_t entries_done;
	uint64_t entries_total;
	uint64_t bytes_written;
	char error[sizeof(((struct tally_errmsg *)0)->text)];
};

const char *backup_state_name(enum backup_state state);

void backup_manifest_fini(struct backup_manifest *m);
/* Check that a label is printable UTF-8. Returns 0 or TALLY_EINVAL. */
int backup_label_check(
    const char *label, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Validate the caller-supplied fields. Returns 0 or TALLY_EINVAL. */
int backup_manifest_check(
    const struct backup_manifest *m, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append m as indented JSON, omitting the data file's hashes and size if size
 * is 0. */
void backup_manifest_encode(
    const struct backup_manifest *m, struct tally_buf *out);
/* Parse and validate a manifest. Release *out with backup_manifest_fini().
 * Errors: TALLY_ECORRUPT, TALLY_EVERSION, TALLY_ENOMEM. */
int backup_manifest_decode(struct tally_bytes in, struct backup_manifest *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Set the revision, log position, counters and state hash. */
void backup_manifest_set_state(
    struct backup_manifest *m, const struct store_state *st);
/* Decode the counters and the state hash. Returns 0 or TALLY_ECORRUPT. */
int backup_manifest_state(
    const struct backup_manifest *m, struct store_state *out) TALLY_MUST_CHECK;
/* Get the backup's cluster with its revision, and that cluster's ancestors. */
void backup_manifest_ancestry(
    const struct backup_manifest *m, struct store_ancestry *out);
/* Compare two manifests, ignoring the data file's hashes and size. */
bool backup_manifest_same(
    const struct backup_manifest *a, const struct backup_manifest *b);

/* Append s as one line of JSON. */
void backup_status_encode(const struct backup_status *s, struct tally_buf *out);
int backup_status_decode(struct tally_bytes in, struct backup_status *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
