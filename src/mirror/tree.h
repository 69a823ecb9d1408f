/* SPDX-License-Identifier: Apache-2.0
 *
 * The description of a directory tree, in the store or on the local disk.
 * Single-threaded use only.
 */
#ifndef TALLY_MIRROR_TREE_H
#define TALLY_MIRROR_TREE_H

#include <sodium.h>
#include <time.h>

#include "base/file.h"
#include "wire/attr.h"
#include "wire/blob.h"

struct tree_entry {
	char *path;   /* relative; empty for the top */
	char *target; /* of a symbolic link, else NULL */
	enum tally_kind kind;
	uint32_t mode, uid, gid;
	uint8_t digest[BLOB_HASH_LEN]; /* of a file; see dump_digest */
	bool is_omitted;               /* its contents were not fetched */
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
/* Return a nonzero hash of the paths, types, modes, owners and contents. */
uint64_t tree_version(const struct tree *t);
/* Reduce t to what this process may install, and add the directories that have
 * no record. */
void tree_localize(struct tree *t);
/* Return the path of an entry of wanted that local lacks or has in another
 * form, or NULL. */
const char *tree_difference(
    const struct tree *wanted, const struct tree *local);

/* Replace *t with the tree in dir, following no link. Files that are unchanged
 * since *t was scanned are not read again. */
int tree_scan(const struct tally_dir *dir, struct tree *t,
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
