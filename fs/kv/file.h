/* SPDX-License-Identifier: Apache-2.0
 *
 * The writing side of an open value: its stage, and who works on it. For
 * handle.c only; the rules are in handle.h.
 */
#ifndef TALLY_FS_KV_FILE_H
#define TALLY_FS_KV_FILE_H

#include "fs/core/handle.h"
#include "fs/rpc/remote.h"

struct blob_draft;

struct file {
	/* of inode.lock; stage and writer are changed only by who entered */
	pthread_cond_t cond; /* somebody left, or committed */
	bool busy;
	struct write_buffer stage;
	struct blob_draft *draft; /* of a blob, in place of the stage */
	struct tally_buf list;    /* of what was stored of it here last */
	uint64_t list_revision;
	int32_t writer_pid;    /* who wrote or truncated last */
	tally_msec flushed_ms; /* a descriptor was closed while it waited */
	bool too_big;          /* more was written than a value can have */
	bool adds; /* it is pending, and nobody has truncated it: what others
		      have written there meanwhile stays */
	int err;   /* the last commit failed so, and the writer was told */
	/* coalesce.h: */
	bool fresh;    /* made by writer_pid, and not closed since */
	bool late;     /* what waits is to be stored soon */
	uint64_t made; /* its revision, until anything is stored; 0 = since */
	struct remote_setattr also; /* goes with it; .set 0: nothing */
};

/* Become the one who works on n's stage; TALLY_EINTR, TALLY_EBUSY. */
int file_enter(struct caller *c, struct inode *n) TALLY_MUST_CHECK;
void file_leave(struct inode *n);
/* Has n a name? TALLY_ESTALE: no, it has been removed. It is found again where
 * others have moved it; who sends something to its path and hears that it is
 * not there asks again, so often: */
enum { FILE_FOLLOW_MAX = 8 };
int file_find(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* TALLY_EIO: others are faster than we can follow, again and again. */
int file_fail_moving(struct caller *c);
/* n was to be created, and others have done that: from now on n is that one.
 * TALLY_EPERM: who has made n may not write to it. */
int file_adopt(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* All of these: between enter and leave. */
int file_commit(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* All that was written is stored. */
void file_drop(struct inode *n);
/* n has no name any more. Its content lives on with its handles; seed (or NULL)
 * is what there is of it where nothing is staged. */
void file_make_orphan(struct inode *n, const struct shared_buf *seed);
/* An O_TRUNC, or a pending creation; it waits. */
void file_set_empty(struct inode *n, int32_t pid);

/* Who has n open for writing has done what waits; n->lock is held. */
void file_mark_dirty(struct inode *n);
/* Nothing waits any more of what was done so far; likewise. */
void file_clean(struct inode *n);
/* Forget what waits; likewise. */
void file_forget(struct file *f);

void file_free(struct file *f);
/* Does something wait in n's stage? */
bool file_waits(struct inode *n);
/* Likewise, or in the draft of a blob? */
bool file_is_unstored(struct inode *n);
/* Of whom; 0 if nothing waits. */
int32_t file_writer(struct inode *n);
/* Who has opened n with these flags, and has done some of it; 0: nobody. */
int32_t file_opener(struct inode *n, int flags);
/* Is what waits in n, and writer has written last, c's own? If that one has
 * ended, it is that of the process that opened the file, and of all that this
 * one has started. */
bool file_is_own(struct inode *n, int32_t writer, const struct caller *c);
/* The number of the directory that n is to be made in, see keys_dir_ino. */
uint64_t file_dir_ino(struct fs *fs, const struct inode *n);
/* Has c n open for writing? Then it sees all that waits in n. */
bool file_may_write(struct inode *n, const struct caller *c);
/* Has who writes to n mapped it? Then the kernel must not hear of an older
 * size: it would drop what was not written back yet. */
bool file_is_mapped(struct fs *fs, struct inode *n);

#endif
