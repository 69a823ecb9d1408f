/* SPDX-License-Identifier: Apache-2.0
 *
 * What the kernel knows of us: node ids, their names and lookup counts. Safe
 * from any thread: one short lock for the table, one for the contents of each
 * inode; no call is made with either held.
 *
 * node id   what FUSE requests name an inode by. An entry of keys has the
 *           daemon's ino, which survives restarts of both; everything else,
 *           and an entry that the daemon does not have yet, a private number.
 * ino       the daemon's number of an entry, 0 if it has none (yet).
 * gone      no longer at its name: unlinked, replaced or moved by others.
 */
#ifndef TALLY_FS_CORE_INODE_H
#define TALLY_FS_CORE_INODE_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "fs/util/caller.h"
#include "wire/attr.h"

struct file;
struct supervisor_inode;
struct shared_buf;
struct tree_row;

static const uint64_t INODE_ROOT = 1;
/* The daemon leaves numbers from here on to its clients (attr.h). Fixed names
 * have the first ones, by their row. */
static const uint64_t INODE_IMPLICIT = UINT64_C(1) << 62; /* likewise */
static const uint64_t INODE_PRIVATE = UINT64_C(1) << 63;
static const uint64_t INODE_DYNAMIC = (UINT64_C(1) << 63) + 4096;

enum inode_index { INODE_BY_ID, INODE_BY_INO, INODE_BY_NAME, INODE_INDEXES };

/* page.h */
struct page {
	unsigned opens; /* that are served from pages */
	unsigned past;  /* that are not, but may leave others' versions there */
	unsigned writers;
	bool is_dropping;       /* the kernel may still drop old pages */
	tally_msec reserved_ms; /* since then; 0 = it is not */
	struct tally_attr attr; /* of the version that is in use */
	bool is_whole;          /* they have all that its writer has written */
	bool is_left;           /* whoever looks n's name up gets another one */
	uint64_t told_revision; /* of attributes that the kernel keeps; 0 = it
				   keeps none */
	struct tally_buf value; /* the list of what pages there are */
};

/* prefetch.h: names below that were looked up, or read, since the last time */
struct ahead_count {
	unsigned asked; /* for which the daemon was asked */
	unsigned known;
	unsigned
	    needed; /* of asked, until it is tried again; 0: PREFETCH_FIRST */
};

struct inode {
	/* of the table's lock; id, row and name of a live reference are safe
	 * to read without it, where no rename can come in between */
	uint64_t id;
	uint64_t ino;
	struct inode *parent;       /* counted; NULL for the root */
	const struct tree_row *row; /* NULL: an entry below keys */
	char *name;
	bool gone;
	bool named;       /* found by its name */
	uint64_t lookups; /* of the kernel */
	unsigned refs;    /* of requests and handles */
	unsigned children;
	unsigned opens;
	bool is_blob;  /* blobs itself, or below it; for good */
	bool is_cache; /* likewise */
	struct inode *next[INODE_INDEXES];
	struct list pending;           /* an entry of keys without an ino */
	struct supervisor_inode *note; /* for a successor of this process */
	struct list stale;             /* see inode_set_stale */
	struct list late;              /* of coalesce.c, and until when */
	tally_msec late_ms;

	pthread_mutex_t lock;   /* of what follows */
	struct tally_attr attr; /* last seen */
	tally_msec attr_at_ms;
	struct caller_seen seen; /* the answer that they are from */
	bool removed;            /* here, so nobody can have moved it */
	bool unlinked; /* through this mount: no name leads to it any more */
	tally_msec followed_ms; /* when it was found where others moved it */
	bool is_lost; /* that cannot be told, from the answer of lost_from on */
	uint64_t lost_from;
	uint64_t told_revision; /* of the oldest that the kernel may keep; 0 =
				   it keeps none */
	uint64_t own_revision;  /* of the version that was written here last */
	uint64_t foreign;  /* changes by others, as far as the feed tells */
	uint64_t dropped;  /* so many there were when the kernel last dropped
			      the pages of who has mapped it */
	bool is_name_kept; /* by the kernel, or it looks n up each time */
	uint64_t moved_revision; /* at which the last entry of n came or went
				    by this mount */
	int64_t moved_ns;        /* and its time, which is n's since then */
	int32_t attr_pid;    /* who has just looked it up, 0 = used already */
	struct list handles; /* open ones, struct handle */
	struct file *file;   /* of writers, file.h; freed with the inode */
	struct shared_buf *text;  /* last rendering; freed with the inode */
	struct shared_buf *value; /* last read; freed with the inode */
	struct page page;         /* of a blob */
	struct ahead_count ahead; /* of a directory */
	struct ahead_count ahead_values; /* likewise */
};

struct inode_table;

/* on_free: frees file and text of an inode. */
struct inode_table *inode_table_new(
    const struct tree_row *root, void (*on_free)(struct inode *n));
void inode_table_free(struct inode_table *t);
/* Know again what the process before has noted (supervisor.h); before there are
 * threads. */
void inode_table_restore(struct inode_table *t);

/* Every inode that these return has a reference more, for inode_put. */

/* NULL for an id that we did not give out. */
struct inode *inode_get(struct inode_table *t, uint64_t id);
void inode_put(struct inode_table *t, struct inode *n);

struct inode_where {
	struct inode *parent;
	const char *name;
	const struct tree_row *row; /* NULL: entry of keys */
	uint64_t ino;               /* 0: fixed, generated, or pending */
	uint64_t id;                /* 0: the daemon's ino, or a private one */
	bool unshared;              /* not one that is open, but a new one */
	bool answered; /* before a pending entry was there: that stays */
	bool is_dir;   /* entry of keys */
};
/* The inode at this name: a known one (then it is at this name now), or a new
 * one. Whatever else had the name is gone. */
struct inode *inode_enter(
    struct inode_table *t, const struct inode_where *where);
/* n is at this name now, as others have moved it. */
void inode_rename(struct inode_table *t, struct inode *n, struct inode *parent,
    const char *name);
/* The entry with this number of the daemon's, if we know it. */
struct inode *inode_entry(struct inode_table *t, uint64_t ino);
/* Who has this name, as far as we know; NULL if nobody. */
struct inode *inode_child(
    struct inode_table *t, const struct inode *parent, const char *name);
/* The kernel was told about n (once more). true: it does not know it yet. */
bool inode_looked_up(struct inode_table *t, struct inode *n);
void inode_forget(struct inode_table *t, uint64_t id, uint64_t count);
/* Handles of n, for inode_where.unshared. */
void inode_opened(struct inode_table *t, struct inode *n, bool open);

/* The daemon has a pending entry now. */
void inode_settle(struct inode_table *t, struct inode *n, uint64_t ino);
/* A directory that existed only by its content has an entry of its own now, and
 * with that another number. */
void inode_explicit(struct inode_table *t, struct inode *n, uint64_t ino);
/* The number that people see of n, which the daemon calls ino: that of such a
 * directory stays as long as it is known, for tools that find their way back by
 * it. */
uint64_t inode_show_ino(const struct inode *n, uint64_t ino);
/* Renamed: what was at the new name is gone. */
void inode_move(struct inode_table *t, struct inode *from_dir, const char *from,
    struct inode *to_dir, const char *to);
/* a and b, each NULL if it is not known, have changed places: a was at a_name.
 */
void inode_exchange(struct inode_table *t, struct inode *a, struct inode *a_dir,
    const char *a_name, struct inode *b, struct inode *b_dir,
    const char *b_name);
/* Nobody has this name now. */
void inode_unlinked(
    struct inode_table *t, const struct inode *parent, const char *name);
/* Is anything below dir, at any depth, still pending? Until it settles, the
 * daemon takes dir for empty. */
bool inode_has_pending(struct inode_table *t, const struct inode *dir);
/* What is pending in dir: le64 id, name, NUL of each. */
void inode_pending_names(
    struct inode_table *t, const struct inode *dir, struct tally_buf *out);
void inode_set_gone(struct inode_table *t, struct inode *n);
/* Does the kernel know n? */
bool inode_is_told(struct inode_table *t, const struct inode *n);
bool inode_is_gone(struct inode_table *t, const struct inode *n);
uint64_t inode_ino(struct inode_table *t, const struct inode *n);
/* A reference to the parent; NULL for the root. */
struct inode *inode_parent(struct inode_table *t, const struct inode *n);
/* Append the path below keys. TALLY_ESTALE if n or a directory above is gone,
 * TALLY_ENAMETOOLONG. name (may be NULL) is put behind it. */
int inode_path(struct inode_table *t, const struct inode *n, const char *name,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Where n was before it lost its name, or where it is: a path in out, below the
 * returned directory (keys, cache, ...), which has a reference more. */
struct inode *inode_trail(
    struct inode_table *t, const struct inode *n, struct tally_buf *out);
/* The inode at a path below keys, or of the nearest directory above it that the
 * kernel knows; NULL if it does not know keys. */
struct inode *inode_nearest(
    struct inode_table *t, struct tally_bytes path, bool *out_is_it);
/* The kernel may still keep attributes of n, and must not. So it is with every
 * inode that loses its name. */
void inode_set_stale(struct inode_table *t, struct inode *n);
/* Take all of these, and then one after the other; *out_above: the kernel knows
 * something below it. */
void inode_take_stale(struct inode_table *t, struct list *out);
struct inode *inode_pop_stale(
    struct inode_table *t, struct list *stale, bool *out_above);
/* The path that n has, or had when it lost its name, and the daemon's number of
 * its directory, as inode_ino. */
int inode_last_path(struct inode_table *t, const struct inode *n, uint64_t *dir,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Call on_inode for every inode, each with a reference held meanwhile. */
void inode_each(struct inode_table *t,
    void (*on_inode)(struct inode *n, void *arg), void *arg);
size_t inode_count(struct inode_table *t);

#endif
