/* SPDX-License-Identifier: Apache-2.0
 *
 * Open files. A handle of a value reads one pinned version (never torn) and
 * writes through the stage that all handles of its inode share, so that what
 * one process writes and what another writes on this mount is one file. What
 * waits in the stage is committed as one value:
 *
 *	in the write itself	the first short one (write_buffer_plan)
 *	on flush		of the process that opened the file: children
 *				of shells flush whenever they end, and shells
 *				themselves before they write
 *	on fsync, and before anything else is done to the file
 *	on release		by whoever was last
 *
 * An O_TRUNC, and the creation of a file without O_EXCL, wait for the first
 * bytes, or for the release. One thread at a time works on a file's stage
 * ("enters" it) and may call the daemon meanwhile; inode.lock is never held
 * during a call.
 */
#ifndef TALLY_FS_CORE_HANDLE_H
#define TALLY_FS_CORE_HANDLE_H

#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/core/inode.h"
#include "fs/core/page.h"
#include "fs/util/shared_buf.h"
#include "fs/util/write_buffer.h"

enum {
	HANDLE_SETTLE_MS = 50, /* readers wait so long for a writer that closed
				  a descriptor but has not written yet */
	HANDLE_STAT_MS = 500,  /* so long after open its stat fits its bytes */
};

enum handle_kind {
	HANDLE_KEY,
	HANDLE_BLOB,  /* blob.h */
	HANDLE_TOPIC, /* topic.h */
	HANDLE_TEXT,
	HANDLE_CTL,
	HANDLE_DATA,
	HANDLE_WATCH,
	HANDLE_DIR
};

struct blob_view;
struct ctl_session;
struct dir;
struct supervisor_handle;
struct topic_view;
struct watch;

struct handle {
	enum handle_kind kind;
	struct inode *inode; /* counted */
	int flags;           /* of open(2) */
	int32_t pid;         /* who opened it */
	struct list link;    /* inode.handles; with its lock what follows */
	tally_msec opened_ms;
	struct shared_buf *pin; /* KEY: NULL until something is read; TEXT */
	bool was_read;
	bool refresh; /* the next read asks for a newer version */
	bool at_end;  /* the reader has seen the end of the pin */
	bool sized;   /* or its size, which the first pass over it must fit */
	bool wrote;   /* since open, or since its process closed a descriptor */
	bool dirtied;
	_Atomic bool closed; /* once, by anybody; it may still be mapped */
	bool waits; /* it truncated or created, and that may still wait */
	/* lock.h: what was locked with it, from the first byte to the last */
	_Atomic bool has_lock;
	_Atomic bool lock_lost; /* some of that */
	_Atomic bool lock_over; /* all of it, with the session */
	uint64_t lock_start;    /* these two with the lock of struct locks */
	uint64_t lock_end;
	bool gave_up; /* what was written under it, and was not stored yet */
	bool lost;    /* tallyfs died, and what it was for cannot go on */
	struct supervisor_handle *note; /* for a successor of this process */

	struct blob_view *blob;   /* BLOB */
	enum page_use page;       /* likewise */
	struct ctl_session *ctl;  /* CTL */
	struct dir *dir;          /* DIR */
	struct watch *watch;      /* WATCH */
	struct topic_view *topic; /* TOPIC; with the inode's lock */
};

/* What a read gets; valid until handle_read_done. */
struct handle_read {
	const uint8_t *p;
	size_t len;
	struct shared_buf *pin;
	struct tally_buf copy;
};
void handle_read_done(struct handle_read *out);

/* Takes the reference of pin, which may be NULL. */
struct handle *handle_new(struct fs *fs, enum handle_kind kind, struct inode *n,
    int flags, const struct caller *c, struct shared_buf *pin);
/* For every kind; a value is committed first if something waits. */
void handle_release(struct fs *fs, struct caller *c, struct handle *h);
void handle_free_inode(struct inode *n); /* on_free of the table */

/* --- values */

int handle_open(struct fs *fs, struct caller *c, struct inode *n, int flags,
    struct handle **out) TALLY_MUST_CHECK;
/* Does no name lead to n any more, but a descriptor that somebody has? */
bool handle_is_unlinked(struct inode *n);
/* n was created just now: by the daemon (exclusively), or it is pending. */
struct handle *handle_created(
    struct fs *fs, const struct caller *c, struct inode *n, int flags);
int handle_read(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, size_t len, struct handle_read *out) TALLY_MUST_CHECK;
int handle_write(struct fs *fs, struct caller *c, struct handle *h,
    uint64_t offset, struct tally_bytes body) TALLY_MUST_CHECK;
int handle_flush(
    struct fs *fs, struct caller *c, struct handle *h) TALLY_MUST_CHECK;
/* What was written with h, and cannot be stored, is not to be stored later. */
void handle_give_up(struct caller *c, struct handle *h);
/* Has something been lost so that c, who opened h, was not told of yet? again:
 * it is told once more, for few look at what an unlock says. */
bool handle_gave_up(const struct caller *c, struct handle *h, bool again);
int handle_fsync(
    struct fs *fs, struct caller *c, struct handle *h) TALLY_MUST_CHECK;
/* Commit what waits in n, before something else is done to it. */
int handle_sync(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* Does more wait than a truncation or a creation? */
bool handle_has_bytes(struct inode *n);
/* h NULL: by path. out gets what is known then. */
int handle_truncate(struct fs *fs, struct caller *c, struct inode *n,
    struct handle *h, uint64_t size) TALLY_MUST_CHECK;
/* Wait for a moment if a writer is about to commit. */
void handle_settle(struct fs *fs, struct caller *c, struct inode *n);

/* Size of n as its own writer sees it; false: as everybody does. */
bool handle_own_size(
    struct fs *fs, struct inode *n, const struct caller *c, uint64_t *out_size);
/* What the caller has open and reads the first time: its stat must fit. A
 * reference, or NULL. */
struct shared_buf *handle_pinned(struct inode *n, const struct caller *c);
bool handle_is_open(struct inode *n);
bool handle_is_dir(struct inode *n);
/* A directory that exists only by what is in it. */
bool handle_is_implicit(struct inode *n);

/* Before n loses its name here: who has it open for reading and writing gets
 * what it holds, to go on with. And after that. */
void handle_keep(struct fs *fs, struct caller *c, struct inode *n);
void handle_orphaned(struct inode *n);
/* Size of what was written to n after it lost its name. */
bool handle_orphan_size(struct inode *n, uint64_t *out_size);

/* What is read of n from now on is no older than what the whole cluster has
 * now. TALLY_ESTALE, TALLY_ENOTFOUND: it is not there any more. */
int handle_see_newest(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* n is open. If others have moved it, it is found there; TALLY_ESTALE: it has
 * been removed. */
int handle_find(
    struct fs *fs, struct caller *c, struct inode *n) TALLY_MUST_CHECK;
/* The present version of n; TALLY_ESTALE, TALLY_ENOTFOUND: likewise. */
int handle_fetch(struct fs *fs, struct caller *c, struct inode *n,
    struct shared_buf **out) TALLY_MUST_CHECK;
struct remote_value;
/* What the daemon has of n, if it is not v->have; v->bytes is made here, and
 * the caller's in any case. */
int handle_load(struct fs *fs, struct caller *c, struct inode *n,
    struct remote_value *v) TALLY_MUST_CHECK;
/* Likewise of what is at n's name now, whose attributes n shows then. */
int handle_load_name(struct fs *fs, struct caller *c, struct inode *n,
    struct remote_value *v) TALLY_MUST_CHECK;
/* The next read is to see the newest version: a lock was taken. So is whatever
 * else the lock protects. */
void handle_refresh(struct fs *fs, const struct caller *c, struct handle *h);
/* Likewise for all that c has open: it wrote to n. */
void handle_refresh_own(struct inode *n, const struct caller *c);

/* Attributes, and the answer that they are from. What is older than those that
 * are known is of no interest. */
void handle_seen(struct inode *n, const struct tally_attr *attr,
    const struct caller_seen *seen);
/* n was renamed at this revision: what is known of it is older than that. */
void handle_see_moved(struct inode *n, uint64_t revision);
/* The newest version of a value that is kept, or that anybody has open here,
 * with a reference more; NULL: none is. */
struct shared_buf *handle_newest(struct inode *n);
/* Is more known of n than an answer that old can say? */
bool handle_is_newer(struct inode *n, const struct caller_seen *seen);
/* Are both of one version of one entry? */
bool handle_is_version(const struct tally_attr *a, const struct tally_attr *b);
/* The attributes of n if they are surely true. The feed tells of
 * keys only. */
bool attr_cache_get(struct fs *fs, struct inode *n, struct tally_attr *out);
/* This mount has made or removed something in dir: that is its time now. */
void handle_moved(struct inode *dir, uint64_t revision, int64_t ns);
/* The kernel is about to be told attr: may it keep that? Only in an answer that
 * it drops if they change meanwhile: to LOOKUP, READDIRPLUS and GETATTR, or by
 * which it hears of n at all. */
bool handle_tell(struct fs *fs, struct inode *n, const struct tally_attr *attr);
/* What the kernel was told of n is not true if it is older than that. Does it
 * have to hear of it? */
bool attr_cache_invalidate(struct inode *n, uint64_t revision);
/* The kernel is to keep bytes of n, of a version that is not known yet: it is
 * told of each that comes next. */
void handle_tell_pages(struct inode *n);
void handle_last_attr(struct inode *n, struct tally_attr *out);
/* attr is what the daemon answered to a change of owner, mode or time. */
void handle_changed(
    struct inode *n, const struct tally_attr *attr, bool mtime_set);
/* Is it an entry that the daemon does not have yet? */
bool handle_is_pending(struct fs *fs, const struct inode *n);
/* And that it has refused, as far as it is known? */
bool handle_is_refused(struct inode *n);

#endif
