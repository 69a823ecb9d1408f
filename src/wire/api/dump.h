/* SPDX-License-Identifier: Apache-2.0
 *
 * The records of a dump, each of which is one JSON object; see "Dump" in
 * doc/dev/FORMAT.md. The body of a load request uses the same records.
 */
#ifndef TALLY_WIRE_API_DUMP_H
#define TALLY_WIRE_API_DUMP_H

#include "base/err.h"
#include "wire/replication/cmd.h"
#include "wire/record/entry.h"

enum {
	DUMP_VERSION = 1,
	/* Holds the largest value even if every byte is escaped. */
	DUMP_RECORD_MAX = 16 << 20,
};

enum dump_type {
	DUMP_ENTRY,
	DUMP_HEADER,
	DUMP_DATA,    /* the next part of the preceding blob */
	DUMP_END,     /* the dump is complete */
	DUMP_ERROR,   /* the dump failed; value is the reason */
	DUMP_REMOVAL, /* apply requests: key is to be removed */
};

/* The optional members that are present. */
enum dump_has {
	DUMP_HAS_MODE = 1 << 0,
	DUMP_HAS_UID = 1 << 1,
	DUMP_HAS_GID = 1 << 2,
	DUMP_HAS_MTIME = 1 << 3,
	DUMP_HAS_ATIME = 1 << 4,
	DUMP_HAS_OWNER = DUMP_HAS_UID | DUMP_HAS_GID,
	/* In a base: the client may not change the attributes of this
	 * directory, or can change this other entry only by replacing it. In
	 * the header, it may not change the mode of any entry of another
	 * user. */
	DUMP_IS_FIXED = 1 << 5,
};

struct dump_record {
	enum dump_type type;
	uint64_t revision; /* of the dump, or of the entry's last change */
	uint64_t entries;  /* DUMP_END: the number of entries in the dump */

	enum tally_space space; /* keys or blobs */
	enum tally_kind kind;
	struct tally_bytes key;
	struct tally_bytes value;  /* contents, link target or blob data */
	struct tally_bytes xattrs; /* as in entry.h; only "user." is encoded */
	uint64_t size;             /* of a blob, in bytes */
	uint64_t rdev;
	unsigned has; /* enum dump_has */
	uint64_t mode, uid, gid;
	int64_t mtime_ns, atime_ns;
	uint64_t expires_at_ms; /* since 1970; 0 = never */

	uint64_t ttl_ms;           /* instead of expires_at_ms */
	struct tally_bytes chunks; /* load requests: the hashes of a blob */

	/* Only in the response of dump_missing. */
	struct tally_bytes digest; /* of a file whose contents are omitted */
	struct tally_bytes origin; /* DUMP_HEADER: the cluster and the tenant */
};

/* Storage for the strings of a decoded record. */
struct dump_decoder {
	bool is_base; /* accept its members; false after dump_decoder_init */
	struct tally_buf key, value, xattrs, chunks, scratch[3];
	bool accepts_digests; /* and origin; false after dump_decoder_init */
};

void dump_decoder_init(struct dump_decoder *d);
void dump_decoder_fini(struct dump_decoder *d);
/* Decode and validate one record, whose strings are valid until d is used
 * again. Returns 0, or TALLY_EINVAL or TALLY_EVERSION with msg. */
int dump_decode(struct dump_decoder *d, struct tally_bytes text,
    struct dump_record *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Append r and a newline. Failures are recorded in out->err. */
void dump_encode(const struct dump_record *r, struct tally_buf *out);
/* Describe a stored entry. The strings in out point into path and e. */
void dump_describe(enum tally_space space, struct tally_bytes path,
    const struct entry *e, struct dump_record *out);
/* Compute the digest of a file: the hash of the hashes of its chunks. A value
 * that is not empty counts as one chunk. */
void dump_digest(const struct entry *e, uint8_t out[BLOB_HASH_LEN]);
/* Validate a key as tally_path_check does, and explain a failure in msg. */
int dump_check_key(
    struct tally_bytes key, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return true for the extended attributes that are stored and dumped. */
bool dump_has_xattr(struct tally_bytes name);
/* Return the number of commands that loading the entry r takes, at most. */
unsigned dump_load_cost(const struct dump_record *r);

static inline bool dump_is_blob(const struct dump_record *r)
{
	return r->space == TALLY_SPACE_BLOBS && r->kind == TALLY_KIND_FILE;
}

#endif
