/* SPDX-License-Identifier: Apache-2.0
 *
 * The description of a directory tree, in the store or on the local disk.
 * Single-threaded use only.
 */
#ifndef TALLY_MIRROR_TREE_H
#define TALLY_MIRROR_TREE_H

#include <dirent.h>
#include <sodium.h>
#include <time.h>

#include "base/file.h"
#include "wire/attr.h"
#include "wire/record/blob.h"

/* What an installation does to a path. */
enum tree_change {
	TREE_ADD,
	TREE_CHANGE,
	TREE_ADOPT, /* replace a different entry that is not ours */
	TREE_CLAIM, /* replace an equal one */
	TREE_REMOVE,
};

/* The users that a mode admits, in ascending order. Owners are not mirrored, so
 * the group on a host stands for the group in the store. */
enum tree_readers { TREE_OWNER, TREE_GROUP, TREE_EVERYONE };

struct tree_entry {
	char *path;   /* relative, and never empty */
	char *target; /* of a symbolic link, else NULL */
	enum tally_kind kind;
	uint32_t mode, uid, gid;
	uint8_t digest[BLOB_HASH_LEN]; /* of a file; see dump_digest */
	bool is_omitted;               /* its contents were not fetched */
	enum tree_change change;       /* only in a plan */
	/* In a plan, the reason to save what is at the path, or NULL. */
	const char *saved_as;
	/* Of a local file. Its digest is valid while these are unchanged. */
	ino_t ino;
	struct timespec ctime;
};

/* All zero is an empty tree. */
struct tree {
	struct tree_entry *v;
	size_t n, capacity;
};

void tree_fini(struct tree *t);
/* Append an entry. The result is valid until the next change of t. */
struct tree_entry *tree_add(
    struct tree *t, struct tally_bytes path, enum tally_kind kind);
/* Sort by path, so that parents come first. The functions below need this. */
void tree_sort(struct tree *t);
/* Return the entry with this path, or NULL. */
const struct tree_entry *tree_find(const struct tree *t, const char *path);
/* Return a nonzero hash of the types, modes, contents and paths, without the
 * first skip bytes of each path. */
uint64_t tree_version(const struct tree *t, size_t skip);
/* Add the directories that have no entry. */
void tree_add_parents(struct tree *t);
/* Deny to others what a mode such as 0705 denies to the group, because a copy
 * has another group. */
uint32_t tree_portable_mode(uint32_t mode);
/* Give e this owner, and reduce its mode to what this process may install. */
void tree_localize(struct tree_entry *e, uint32_t uid, uint32_t gid);
/* Return the users that can search a directory, or read a file,
 * of this mode. */
enum tree_readers tree_readers(enum tally_kind kind, uint32_t mode);
/* Return the entry of the directory that contains path, or NULL. */
const struct tree_entry *tree_parent(const struct tree *t, const char *path);
/* Compare the types, owners, modes and contents. */
bool tree_is_same(const struct tree_entry *a, const struct tree_entry *b);
/* Return the path of an entry of wanted that local lacks or has in another
 * form, or NULL. */
const char *tree_difference(
    const struct tree *wanted, const struct tree *local);

/* Replace *t with the entries below dir, following no link. Files that are
 * unchanged since *t was scanned are not read again. */
int tree_scan(const struct tally_dir *dir, struct tree *t,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Likewise, but only for those of the paths that exist. dir may be closed. */
int tree_examine(const struct tally_dir *dir, const struct tree *paths,
    struct tree *t, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Open the parent of path with O_PATH, and point *out_name at the last
 * component. Returns -1 with errno, which is ENOTDIR if a link is
 * in the way. */
int tree_open_parent(
    const struct tally_dir *dir, const char *path, const char **out_name);
/* Open the directory path for readdir, following no link. Returns NULL with
 * errno. dir may be closed. */
DIR *tree_open_listing(const struct tally_dir *dir, const char *path);
/* Give fd the owner and mode of e. path is only used in the message. */
int tree_set_attributes(int fd, const struct tree_entry *e, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report whether it is faster to sync the file system than each entry. */
static inline bool tree_is_large(const struct tree *t)
{
	return t->n > 256;
}
/* Sync the existing directories that contain these paths, or if there are many
 * paths, their file systems. */
int tree_sync_parents(const struct tally_dir *dir, const struct tree *paths,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Computes the digest of a file from its parts. */
struct tree_hasher {
	crypto_generichash_state chunk, file;
	size_t in_chunk;
};

void tree_hasher_init(struct tree_hasher *h);
void tree_hasher_add(struct tree_hasher *h, struct tally_bytes part);
void tree_hasher_end(struct tree_hasher *h, uint8_t out[BLOB_HASH_LEN]);
/* Compute the digest of the file fd, and copy it to to_fd unless that is -1.
 * path is only used in the message. */
int tree_read_file(int fd, int to_fd, const char *path,
    uint8_t out[BLOB_HASH_LEN], struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
