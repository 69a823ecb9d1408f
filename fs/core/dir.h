/* SPDX-License-Identifier: Apache-2.0
 *
 * A snapshot of a directory. Positions in it are stable, so readdir(3) returns
 * each name exactly once even while entries are added and removed.
 */
#ifndef TALLY_FS_CORE_DIR_H
#define TALLY_FS_CORE_DIR_H

#include "fs/core/handle.h"

enum { DIR_BYTES_MAX = 512 << 20 };

struct dir {
	struct tally_buf records; /* in the binary form of fs/list */
	struct tally_buf offsets; /* of each record, as le64 */
	struct caller_seen seen;  /* the response with the first page */
};

struct dir_entry {
	char name[TALLY_NAME_MAX + 1];
	struct tally_attr attr;   /* only kind and ino if revision is 0 */
	struct tally_bytes value; /* points into the snapshot; p may be NULL */
	struct caller_seen seen;
};

void dir_init(struct dir *d);
void dir_fini(struct dir *d);
/* Append a name without attributes, or with them. */
void dir_add(
    struct dir *d, const char *name, uint64_t ino, enum tally_kind kind);
void dir_add_attr(
    struct dir *d, const char *name, const struct tally_attr *attr);
/* Append copies of records. Returns TALLY_EIO if they are malformed. */
int dir_add_records(struct dir *d, struct tally_bytes records) TALLY_MUST_CHECK;
/* Append one page of a directory in the store or, if page is NULL, all. */
int dir_fetch(struct fs *fs, struct caller *c, const struct remote_at *at,
    struct remote_page *page, struct dir *d) TALLY_MUST_CHECK;
/* Get the entry with this index. Returns false at the end. */
bool dir_get(const struct dir *d, uint64_t index, struct dir_entry *out);

/* The open operation of every directory. */
int dir_open(struct fs *fs, struct caller *c, struct handle *h);
/* Call visit for the entries of an open directory, including "." and "..",
 * from position until it returns false. Position 0 takes a new snapshot. */
int dir_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t position,
    bool (*visit)(const struct dir_entry *e, uint64_t next, void *arg),
    void *arg) TALLY_MUST_CHECK;

#endif
