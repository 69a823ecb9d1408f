/* SPDX-License-Identifier: Apache-2.0
 *
 * Backup test fixture: generated records and backups of them.
 */
#ifndef TALLY_TESTS_BAK_H
#define TALLY_TESTS_BAK_H

#include "backup/archive_write.h"

struct bak_rec {
	size_t db; /* row of backup_dbs */
	uint8_t *key;
	size_t key_len;
	uint8_t *value;
	size_t value_len;
};

/* Records in backup order. */
struct bak_set {
	struct bak_rec *recs;
	size_t n;
};

/* Generate tenant and entry records with keys of 4 to 60 bytes and values of up
 * to max_value bytes, half of them compressible. */
void bak_set_init(struct bak_set *s, uint64_t seed, size_t tenants,
    size_t nodes, size_t max_value);
void bak_set_fini(struct bak_set *s);
/* Replace the value of one record by len bytes. */
void bak_set_value(struct bak_set *s, size_t i, size_t len);

/* Build the base manifest for these records, including their state hash. */
void bak_base(
    const struct bak_set *s, const char *id, struct backup_manifest *out);
/* Open a writer and add all records without finishing it. Aborts the writer on
 * failure. */
int bak_fill(const char *dir, const struct bak_set *s, const char *id,
    const struct backup_writer_opts *opts, struct backup_writer **out,
    struct tally_errmsg *msg);
/* Write and publish a complete backup. Aborts the writer on failure. */
int bak_make(const char *dir, const struct bak_set *s, const char *id,
    const struct backup_writer_opts *opts, struct tally_errmsg *msg);

/* Read a whole file. The caller frees the result. */
uint8_t *bak_slurp(const char *path, size_t *out_len);
void bak_spill(const char *path, const void *p, size_t len);

#define BAK_ID "20261121T113200Z-000001"

#endif
