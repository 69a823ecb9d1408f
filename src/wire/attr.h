/* SPDX-License-Identifier: Apache-2.0
 *
 * What stat(2) tells about an entry, as it travels between daemon and clients:
 * a fixed little-endian block for programs (Accept: application/octet-stream)
 * and one JSON object for people. doc/FORMAT.md has the byte table.
 */
#ifndef TALLY_WIRE_ATTR_H
#define TALLY_WIRE_ATTR_H

#include <stdbool.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"

enum tally_kind {
	TALLY_KIND_FILE = 1, /* a value */
	TALLY_KIND_DIR = 2,
	TALLY_KIND_SYMLINK = 3, /* its value is the target */
	TALLY_KIND_FIFO = 4,
	TALLY_KIND_SOCKET = 5,
	TALLY_KIND_CHAR = 6,  /* character device */
	TALLY_KIND_BLOCK = 7, /* block device */
};

enum {
	TALLY_ATTR_VERSION = 1,
	TALLY_ATTR_LEN = 88,          /* bytes of the encoded block */
	TALLY_ATTR_VERSION_ATIME = 2, /* 8 bytes more: the time of access */
};

enum tally_attr_flags {
	TALLY_ATTR_IMPLICIT = 1, /* directory that exists only by its content */
};

/* In the length of a name that fs/list gives: the value follows the name. */
enum { TALLY_LIST_VALUE = 1 << 15 };

struct tally_attr {
	enum tally_kind kind;
	uint32_t flags;
	uint32_t mode; /* permission bits only (07777) */
	uint32_t uid;
	uint32_t gid;
	uint32_t nlink;       /* 1 */
	uint32_t xattr_bytes; /* 0: no user xattrs, so nobody needs to ask */
	/* Same on every node, never reused. Stored entries: below 2^62, from
	 * 2^61 on chosen by whoever made it (tally_ino_is_chosen); implicit
	 * directories: 2^62 to 2^63; from 2^63 on free for a client's
	 * own. */
	uint64_t ino;
	uint64_t size;     /* bytes */
	uint64_t rdev;     /* device number of a device node */
	uint64_t revision; /* store revision of the last change; ETag */
	uint64_t create_revision;
	uint64_t version; /* changes since creation, 1 = just created */
	int64_t mtime_ns; /* leader's clock, strictly rising per entry */
	int64_t ctime_ns;
	int64_t atime_ns; /* as it was set, if it was; else it is the mtime */
	bool has_atime;
	int64_t expires_at_ms; /* since 1970; 0 = never */
};

static inline bool tally_kind_is_device(enum tally_kind kind)
{
	return kind == TALLY_KIND_CHAR || kind == TALLY_KIND_BLOCK;
}

/* Return the inode number of a file created with ino_seed=seed. This lets a
 * client know the number in advance. It is a hash of the seed so that another
 * client cannot claim the number after the file has been removed. */
uint64_t tally_ino_from_seed(uint64_t seed);

/* A number that a client gave a new entry: at random, so that nobody else has
 * it. */
static inline bool tally_ino_is_chosen(uint64_t ino)
{
	return ino >> 61 == 1;
}

/* Append the block; only one with a time of access has version 2. */
void tally_attr_put(const struct tally_attr *a, struct tally_buf *out);
/* The next block of r. 0, TALLY_EVERSION for a newer version byte, TALLY_EINVAL
 * for anything else that no encoder wrote. */
int tally_attr_take(struct tally_reader *r, struct tally_attr *out);
/* The same for version 1 alone. */
void tally_attr_encode(const struct tally_attr *a, uint8_t out[TALLY_ATTR_LEN]);
int tally_attr_decode(struct tally_bytes in, struct tally_attr *out);
/* One JSON object without a line end. */
void tally_attr_json(const struct tally_attr *a, struct tally_buf *out);
/* The same without the braces. */
void tally_attr_members(const struct tally_attr *a, struct tally_buf *out);
const char *tally_kind_name(enum tally_kind kind);

#endif
