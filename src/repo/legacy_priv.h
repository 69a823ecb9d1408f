/* SPDX-License-Identifier: Apache-2.0
 *
 * One untrusted backup file of format 1 or 2; see "Backups of formats 1 and 2"
 * in doc/dev/FORMAT.md. Messages of errors name the file and the part.
 */
#ifndef TALLY_REPO_LEGACY_PRIV_H
#define TALLY_REPO_LEGACY_PRIV_H

#include "repo/legacy.h"

/* In the order of a file's parts. */
enum legacy_db { LEGACY_TENANTS, LEGACY_ENTRIES, LEGACY_CHUNKS, LEGACY_DBS };

struct legacy_part {
	char name[32];
	uint64_t offset, length;
	uint32_t raw_length;
	uint8_t hash[BACKUP_HASH_LEN]; /* of the stored bytes */
	/* From the manifest. */
	enum legacy_db db;
	uint64_t entries;
	/* The sorted keys of a part with chunks, once a lookup has read it. */
	struct tally_buf keys;
};

struct legacy_file {
	struct object_store *store; /* NULL if fd is used */
	int fd;
	char *name;
	struct repo_opts opts;
	bool is_sealed;
	struct manifest manifest;
	struct legacy_part *parts; /* followed by that of the manifest */
	size_t part_count;
	size_t record_parts; /* the remaining parts hold chunks */
};

/* Validate the index and the manifest. The caller closes *out, even after an
 * error. */
int legacy_file_open(struct object_store *store, const char *name,
    const struct repo_opts *opts, struct legacy_file *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void legacy_file_close(struct legacy_file *f);

/* Verify part i and unpack it into raw. *out is its content, within raw. */
int legacy_file_load(const struct legacy_file *f, size_t i,
    struct tally_buf *raw, struct tally_bytes *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_ECORRUPT. */
int legacy_corrupt(const struct legacy_file *f, size_t part, const char *why,
    struct tally_errmsg *msg);

/* Complete f from the JSON text of its manifest, which must match its index. */
int legacy_manifest_decode(struct legacy_file *f, struct tally_bytes text,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
