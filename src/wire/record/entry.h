/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of entries, the records stored under a namespace, tenant and path;
 * see doc/dev/FORMAT.md.
 */
#ifndef TALLY_WIRE_RECORD_ENTRY_H
#define TALLY_WIRE_RECORD_ENTRY_H

#include "base/buf.h"
#include "base/bytes.h"
#include "wire/attr.h"
#include "wire/record/blob.h"
#include "wire/path.h"

enum {
	ENTRY_NAMES_MAX = 128, /* of one file */
	ENTRY_HEAD_LEN = 72,   /* bytes before xattrs and value */
};

enum tally_space {
	TALLY_SPACE_KEYS = 1,
	TALLY_SPACE_CACHE = 2, /* keys that may be evicted */
	TALLY_SPACE_BLOBS = 3,
	TALLY_SPACE_EVENTS = 4, /* see topic.h */
	TALLY_SPACE_AUTH = 5,   /* see api_key.h */
};

enum {
	ENTRY_KEY_HEAD_LEN = 5, /* space, tenant */
	ENTRY_KEY_MAX = ENTRY_KEY_HEAD_LEN + TALLY_PATH_MAX,
	ENTRY_INODE_KEY_LEN = 8,
	ENTRY_REMOVED_TAG = 'u', /* index of removed files in STORE_USAGE */
};

struct entry {
	enum tally_kind kind;
	uint32_t mode;
	uint32_t uid;
	uint32_t gid;
	uint64_t ino;
	uint64_t revision;
	uint64_t create_revision;
	uint64_t version;
	uint32_t generation; /* see struct tally_attr */
	int64_t mtime_ns;
	int64_t ctime_ns;
	int64_t expires_at_ms;
	struct tally_bytes xattrs; /* encoded block */
	struct tally_bytes value;  /* or link target, or le64 device number */
	uint16_t links;            /* the number of its other names */
	/* A directory that is removed with its last key, or a top directory
	 * whose owner and mode have never been set. */
	bool is_automatic;
	bool is_blob;       /* value is an encoded struct blob_list */
	uint64_t blob_size; /* in bytes */
};

/* Decode a record; strings in out point into in. Returns 0, TALLY_EVERSION or
 * TALLY_ECORRUPT. */
int entry_decode(struct tally_bytes in, struct entry *out);
/* Return true if decoding a record and entry_attr read at most its first len
 * bytes, which must be at least ENTRY_HEAD_LEN. Reads no others itself. */
bool entry_attr_is_within(struct tally_bytes in, size_t len);
/* Get the chunks that a record refers to, which point into it. There are none
 * unless it is a valid blob. */
struct blob_list entry_chunks(struct tally_bytes record);
/* Append the record to out. */
void entry_encode(const struct entry *e, struct tally_buf *out);
void entry_attr(const struct entry *e, struct tally_attr *out);
/* Return the length of the record. */
static inline uint64_t entry_len(const struct entry *e)
{
	return ENTRY_HEAD_LEN + e->xattrs.len + e->value.len;
}

static inline uint64_t entry_size(const struct entry *e)
{
	return e->is_blob ? e->blob_size : e->value.len;
}

/* A directory stays visible until it is removed, since it may have entries. */
static inline bool entry_is_expired(const struct entry *e, int64_t now_ms)
{
	return e->expires_at_ms && e->expires_at_ms <= now_ms &&
	       e->kind != TALLY_KIND_DIR;
}
/* Return the bytes charged to the tenant's quota for an entry. A blob is
 * charged in full even if it shares chunks. */
static inline uint64_t entry_charge(size_t path_len, const struct entry *e)
{
	return path_len + e->xattrs.len + entry_size(e);
}

/* Build the database key of a path in buf, which must hold ENTRY_KEY_MAX bytes.
 * The empty path is the root directory of the namespace. */
struct tally_bytes entry_key(uint8_t *buf, enum tally_space space,
    uint32_t tenant, struct tally_bytes path);
/* Return the path in a database key, or an empty one if the key is too
 * short. */
struct tally_bytes entry_key_path(struct tally_bytes key);
/* Build the key of the inode index in buf. */
struct tally_bytes entry_inode_key(
    uint8_t buf[ENTRY_INODE_KEY_LEN], uint64_t ino);
/* The values of that index are the keys of the inode's names, in ascending
 * order and separated by NUL. Consume the first, or return false at the end. */
bool entry_names_take(struct tally_bytes *names, struct tally_bytes *out_key);
bool entry_names_have(struct tally_bytes names, struct tally_bytes key);
size_t entry_names_count(struct tally_bytes names);
/* Copy names to the empty buffer out, adding or removing key. */
void entry_names_edit(struct tally_bytes names, struct tally_bytes key,
    bool add, struct tally_buf *out);

/* Extended attributes are name and value pairs sorted by name. User attributes
 * start with "user."; ENTRY_ATIME holds the access time, if set, as le64
 * nanoseconds. */
static const struct tally_bytes ENTRY_ATIME = {(const uint8_t *)"atime", 5};
int entry_xattr_get(struct tally_bytes block, struct tally_bytes name,
    struct tally_bytes *out_value);
/* Iterate over a block, starting with *pos = 0. Returns false at the end. */
bool entry_xattr_next(struct tally_bytes block, size_t *pos,
    struct tally_bytes *out_name, struct tally_bytes *out_value);
/* Append a copy of block to out, with name set to value, or removed if value.p
 * is NULL. Returns 0, TALLY_ENODATA (nothing to remove), TALLY_ETOOBIG or
 * TALLY_ENOMEM. On failure out is unchanged. */
int entry_xattr_set(struct tally_bytes block, struct tally_bytes name,
    struct tally_bytes value, struct tally_buf *out);

#endif
