/* SPDX-License-Identifier: Apache-2.0
 *
 * The index that ends a backup file: a zstd skippable frame with the offset and
 * hash of every part, followed by its own hash. A part is one zstd frame
 * holding one tar member. See "Backup files" in doc/FORMAT.md.
 */
#ifndef TALLY_BACKUP_INDEX_H
#define TALLY_BACKUP_INDEX_H

#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

#define BACKUP_MANIFEST_NAME "manifest.json"
#define BACKUP_RECORDS_PREFIX "records/"

enum {
	BACKUP_INDEX_VERSION = 1,
	BACKUP_HASH_LEN = 32,     /* BLAKE2b-256 */
	BACKUP_NAME_SIZE = 32,    /* part or database name, with NUL */
	BACKUP_TRAILER_LEN = 44,  /* the fixed end of the index */
	BACKUP_PARTS_MAX = 65536, /* 1 TiB of records */
	/* Bytes of a part before and after compression. */
	BACKUP_PART_RAW_MAX = 24 << 20,
	BACKUP_PART_STORED_MAX = 25 << 20,
};

struct backup_part {
	char name[BACKUP_NAME_SIZE];
	char db[BACKUP_NAME_SIZE]; /* not in the index; from the manifest */
	uint64_t offset;           /* in the data file */
	uint64_t length;           /* compressed */
	uint64_t raw_length;
	uint64_t entries;              /* not in the index; from the manifest */
	uint8_t hash[BACKUP_HASH_LEN]; /* of the compressed bytes */
};

/* Format the name of record part i. */
void backup_index_name(size_t i, char out[BACKUP_NAME_SIZE]);

/* Append the index frame for n parts, the last of which is the manifest. */
void backup_index_encode(
    const struct backup_part *parts, size_t n, struct tally_buf *out);

/* Get the length of the index frame from the file's trailer. Returns 0 or
 * TALLY_ECORRUPT. */
int backup_index_find(const uint8_t trailer[BACKUP_TRAILER_LEN],
    uint64_t file_size, size_t *out_len) TALLY_MUST_CHECK;
/* Decode the index and validate its hash, names and limits. The parts must be
 * contiguous and end at frame_offset. The caller frees *out_parts. Errors:
 * TALLY_ECORRUPT, TALLY_EVERSION, TALLY_ENOMEM. */
int backup_index_decode(struct tally_bytes frame, uint64_t frame_offset,
    struct backup_part **out_parts, size_t *out_n) TALLY_MUST_CHECK;

#endif
