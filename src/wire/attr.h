/* SPDX-License-Identifier: Apache-2.0
 *
 * The attributes of an entry as sent to clients, either as a binary block (see
 * doc/dev/FORMAT.md) or as a JSON object.
 */
#ifndef TALLY_WIRE_ATTR_H
#define TALLY_WIRE_ATTR_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"

/* The umask of a request that has no X-Tally-Umask. */
enum { TALLY_DEFAULT_UMASK = 022 };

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
	TALLY_ATTR_VERSION_ATIME = 2, /* followed by an 8-byte access time */
};

enum tally_attr_flags {
	TALLY_ATTR_IMPLICIT = 1, /* a directory without a record */
	/* A top directory that has never been given an owner or a mode. */
	TALLY_ATTR_COMMON = 2,
};

/* Set in a name length in fs/list output if the value follows the name. */
enum { TALLY_LIST_VALUE = 1 << 15 };

struct tally_attr {
	enum tally_kind kind;
	uint32_t flags;
	uint32_t mode; /* permission bits only (07777) */
	uint32_t uid;
	uint32_t gid;
	uint32_t nlink;       /* its names; 1 for a directory */
	uint32_t xattr_bytes; /* 0 = no user extended attributes */
	/* Unique and the same on every node. Allocated numbers are below 2^61,
	 * seeded ones below 2^62, and those of implicit directories below 2^63.
	 * Clients may use the rest privately. */
	uint64_t ino;
	uint64_t size;     /* bytes */
	uint64_t rdev;     /* device number of a device node */
	uint64_t revision; /* store revision of the last change; ETag */
	uint64_t create_revision;
	uint64_t version; /* changes since creation, 1 = just created */
	/* Counts replacements of a file's whole content, modulo
	 * TALLY_GENERATIONS. Changes in place do not affect it. */
	uint32_t generation;
	int64_t mtime_ns; /* from the leader's clock */
	int64_t ctime_ns;
	int64_t atime_ns; /* valid if has_atime; otherwise use mtime_ns */
	bool has_atime;
	int64_t expires_at_ms; /* since 1970; 0 = never */
};

/* The version and the generation are encoded in one number. */
enum { TALLY_VERSION_BITS = 44, TALLY_GENERATIONS = 1 << 20 };

static inline uint64_t tally_version_pack(uint64_t version, uint32_t generation)
{
	return version | (uint64_t)generation << TALLY_VERSION_BITS;
}

static inline uint64_t tally_version_of(uint64_t packed)
{
	return packed & ((UINT64_C(1) << TALLY_VERSION_BITS) - 1);
}

static inline uint32_t tally_generation_of(uint64_t packed)
{
	return (uint32_t)(packed >> TALLY_VERSION_BITS);
}

static inline bool tally_kind_is_device(enum tally_kind kind)
{
	return kind == TALLY_KIND_CHAR || kind == TALLY_KIND_BLOCK;
}

/* Return the inode number of a file created with ino_seed=seed. This lets a
 * client know the number in advance. It is a hash of the seed so that another
 * client cannot claim the number after the file has been removed. */
uint64_t tally_ino_from_seed(uint64_t seed);

/* Return true if ino is in the range of tally_ino_from_seed. */
static inline bool tally_ino_is_chosen(uint64_t ino)
{
	return ino >> 61 == 1;
}

/* Append the binary block, using version 2 only if there is an access time. */
void tally_attr_put(const struct tally_attr *a, struct tally_buf *out);
/* Consume one block from r. Returns 0, TALLY_EVERSION or TALLY_EINVAL. */
int tally_attr_take(struct tally_reader *r, struct tally_attr *out);
/* Encode or decode a version 1 block, which has no access time. */
void tally_attr_encode(const struct tally_attr *a, uint8_t out[TALLY_ATTR_LEN]);
int tally_attr_decode(struct tally_bytes in, struct tally_attr *out);
/* Add the attributes as members to the open object. */
struct json_writer;
void tally_attr_json(const struct tally_attr *a, struct json_writer *w);
const char *tally_kind_name(enum tally_kind kind);

#endif
