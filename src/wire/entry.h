/* SPDX-License-Identifier: Apache-2.0
 *
 * A stored entry: the record that the database holds under space, tenant and
 * path. Encode and decode only. doc/FORMAT.md has the byte table.
 */
#ifndef TALLY_WIRE_ENTRY_H
#define TALLY_WIRE_ENTRY_H

#include "base/buf.h"
#include "base/bytes.h"
#include "wire/attr.h"
#include "wire/blob.h"
#include "wire/path.h"

enum {
	ENTRY_VERSION = 1,
	ENTRY_VERSION_BLOB = 2, /* the value is a list of chunks */
	ENTRY_HEAD_LEN = 72,    /* bytes before xattrs and value */
};

enum tally_space {
	TALLY_SPACE_KEYS = 1,
	TALLY_SPACE_CACHE = 2, /* keys that may go when there is no room */
	TALLY_SPACE_BLOBS = 3,
	TALLY_SPACE_EVENTS = 4, /* see topic.h */
	TALLY_SPACE_AUTH = 5,   /* see api_key.h */
};

enum {
	ENTRY_KEY_HEAD_LEN = 5, /* space, tenant */
	ENTRY_KEY_MAX = ENTRY_KEY_HEAD_LEN + TALLY_PATH_MAX,
	ENTRY_INODE_KEY_LEN = 8,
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
	int64_t mtime_ns;
	int64_t ctime_ns;
	int64_t expires_at_ms;
	struct tally_bytes xattrs; /* encoded block */
	struct tally_bytes value;  /* or the target of a link */
	bool is_automatic;  /* a directory that is removed with its last key */
	bool is_blob;       /* value is an encoded struct blob_list ... */
	uint64_t blob_size; /* ... of a blob with so many bytes */
};

/* Pointers in out go into in. 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int entry_decode(struct tally_bytes in, struct entry *out);
/* Appends the record. */
void entry_encode(const struct entry *e, struct tally_buf *out);
void entry_attr(const struct entry *e, struct tally_attr *out);
static inline uint64_t entry_size(const struct entry *e)
{
	return e->is_blob ? e->blob_size : e->value.len;
}

static inline bool entry_is_expired(const struct entry *e, int64_t now_ms)
{
	return e->expires_at_ms && e->expires_at_ms <= now_ms;
}
/* Bytes that an entry counts against its tenant's quota: path, value, xattrs.
 * A blob counts in full, also if others have the same chunks. */
static inline uint64_t entry_charge(size_t path_len, const struct entry *e)
{
	return path_len + e->xattrs.len + entry_size(e);
}

/* Database key of a path; buf has room for ENTRY_KEY_MAX bytes. An empty path
 * is the root directory of the space. */
struct tally_bytes entry_key(uint8_t *buf, enum tally_space space,
    uint32_t tenant, struct tally_bytes path);
/* The path in such a key; empty bytes if it is too short to be one. */
struct tally_bytes entry_key_path(struct tally_bytes key);
/* Build the key of the inode index in buf. */
struct tally_bytes entry_inode_key(
    uint8_t buf[ENTRY_INODE_KEY_LEN], uint64_t ino);

/* Extended attributes: name and value pairs, ascending by name. Those of users
 * begin with "user."; ENTRY_ATIME holds the time of access in nanoseconds, i64,
 * if that was set. */
static const struct tally_bytes ENTRY_ATIME = {(const uint8_t *)"atime", 5};
int entry_xattr_get(struct tally_bytes block, struct tally_bytes name,
    struct tally_bytes *out_value);
/* Step through; *pos starts at 0. False at the end. */
bool entry_xattr_next(struct tally_bytes block, size_t *pos,
    struct tally_bytes *out_name, struct tally_bytes *out_value);
/* Append to out the block with name set to value, or without name if value.p
 * is NULL. 0, TALLY_ENODATA (nothing to remove), TALLY_ETOOBIG or TALLY_ENOMEM;
 * on failure out is as before. */
int entry_xattr_set(struct tally_bytes block, struct tally_bytes name,
    struct tally_bytes value, struct tally_buf *out);

#endif
