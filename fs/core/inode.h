/* SPDX-License-Identifier: Apache-2.0
 *
 * The table of inodes that the kernel or a cache refers to.
 *
 * The kernel names an inode by its node ID, and the daemon by its inode number.
 * Requests address entries by inode number, so the tree of names is needed only
 * for caching, for implicit directories and for files that are not stored yet.
 * An inode is "detached" when its name is known to be wrong; it then remembers
 * its last name.
 *
 * An inode has one name in the tree. Further hard links are "extra" names,
 * which the mount does not cache. That suffices because the feed
 * reports every change of a file under each of its names.
 *
 * An inode of a regular file stands for one generation of it: the content from
 * one replacement to the next (wire/attr.h). Its states are:
 *
 *   pending     created here, and not stored yet
 *   current     it is the file's present generation, and normally moves on to
 *               the next one
 *   superseded  another client has replaced content that a reader needed
 *               (overwrite.h). The inode is detached, and the next lookup
 *               creates another. Writes, attribute changes and locks still
 *               reach the file.
 *   removed     the file no longer exists, and lives on in the handles
 *
 * The inodes of one file are "siblings". Each has a size, pages and perhaps an
 * old version; all else belongs to their struct file (file.h).
 *
 * The kernel has one size and one page cache per node ID. If the descriptors of
 * a file need different sizes, lookups return further node IDs for the same
 * inode, its "views". The kernel caches attributes only for view 0.
 *
 * The kernel has one name per node ID of a directory. If a lookup finds that ID
 * in another parent, the kernel must move it, which fails with ESTALE during
 * any rename between directories, and with ELOOP below its old location
 * (d_splice_alias() in fs/dcache.c). A directory therefore gets an inode for
 * each parent inode in which it is found. These "twins" have the same st_ino.
 * An old one goes on serving working directories and descriptors, by number.
 *
 * Invariants:
 *
 * 1. The kernel's size and pages describe the inode's generation, unless a
 *    writer or a reader that has moved on needs the present one.
 * 2. An open inode that is kept long and the file's current one differ in
 *    st_ino.
 * 3. A superseded or removed inode becomes current again only by a rebind, and
 *    only while it is not open (fuse/ops_path.c).
 * 4. A directory's inode changes its parent only when the kernel renames it.
 *
 * All functions are thread-safe. Those that return an inode add a reference,
 * which the caller releases with inode_put().
 */
#ifndef TALLY_FS_CORE_INODE_H
#define TALLY_FS_CORE_INODE_H

#include <pthread.h>

#include "base/list.h"
#include "fs/core/file.h"

struct inode_table;
struct supervisor_inode;
struct tree_row;

static const uint64_t INODE_ROOT = 1; /* FUSE_ROOT_ID */
/* Ranges of inode numbers; see wire/attr.h. */
static const uint64_t INODE_IMPLICIT = UINT64_C(1) << 62;
static const uint64_t INODE_PRIVATE = UINT64_C(1) << 63;

/* In a private node ID, these bits hold the view. */
enum { INODE_VIEW_SHIFT = 48, INODE_VIEWS = 1 << 14 };

/* What is known of the last lookup that returned an inode (fuse/ops_path.c). */
enum inode_lookup {
	LOOKUP_CACHED,    /* it may have been outdated */
	LOOKUP_REFUSED,   /* it was, and the kernel has been told so */
	LOOKUP_CONFIRMED, /* it was linearizable, and has cached the content */
};

enum inode_index { INODE_BY_ID, INODE_BY_INO, INODE_BY_NAME, INODE_INDEXES };

/* Owned by attr_cache.c and protected by the file lock. */
struct inode_attr {
	struct tally_attr last;
	struct caller_seen seen; /* the response that it came from */
	uint64_t lent_revision; /* oldest that the kernel may cache; 0 = none */
	uint64_t own_revision; /* last own change to a name in this directory */
	int64_t own_ns;        /* and its time */
	struct caller_seen empty; /* when this mount created this directory */
	uint64_t generation_revision; /* the first seen of last's generation */
	bool is_held; /* by a reader of replaced content; see overwrite.h */
	uint64_t kept_size; /* the last of its generation, if superseded */
	int64_t kept_mtime_ns;
};

/* Owned by kernel_attr.c and protected by the file lock. */
struct inode_kernel {
	uint64_t size; /* that the kernel was last given */
	struct timespec mtime;
	unsigned view;
	_Atomic uint64_t revision; /* of that reply; 0 = taken back */
	_Atomic unsigned recalls;
	_Atomic unsigned sibling_writes;
	bool is_lent;
	tally_msec settled_ms; /* no loan until then */

	/* Since the last refresh: a bit for each view that missed a change. */
	_Atomic uint64_t outdated_views;
	uint64_t short_views;    /* for each that an overwrite has outgrown */
	uint64_t paged_views;    /* for each whose pages were filled */
	uint64_t stale_views;    /* and for those whose pages may be wrong */
	_Atomic uint64_t ticket; /* of that refresh's drop */
	unsigned drops;          /* by all refreshes */
};

/* The kernel's copy of the name (kernel_name.h). Changed under the table's
 * lock. */
struct inode_loan {
	_Atomic bool is_lent; /* since the last recall */
	_Atomic tally_msec recalled_ms;
};

/* Owned by content_cache.c and protected by its lock. */
struct inode_content {
	struct list link;
	struct shared_buf *buf;
};

struct inode {
	/* Constant. */
	uint64_t id;
	const struct inode_ops *ops;
	const struct tree_row *row; /* NULL for an entry in the store */
	enum inode_space space;
	enum tally_kind kind; /* of an entry */
	uint64_t ino_seed;    /* of a file whose creation was deferred */

	/* Changed under the table's lock. */
	_Atomic uint64_t ino;
	_Atomic uint64_t st_ino;  /* 0 = as the store numbers it */
	_Atomic bool is_pending;  /* its creation is deferred */
	_Atomic bool is_removed;  /* it no longer exists in the store */
	_Atomic bool is_obsolete; /* it predates a rollback of the store */
	_Atomic bool was_parent;  /* of another inode, at any time */
	_Atomic uint64_t name_revision; /* when the name was last verified */
	_Atomic uint64_t lookups;       /* references of the kernel */
	_Atomic enum inode_lookup lookup;
	_Atomic tally_msec confirmed_ms; /* time of a LOOKUP_CONFIRMED */
	_Atomic unsigned last_view;      /* that was not 0 */
	_Atomic uint64_t claimed_views;  /* bits; by opens in progress */
	_Atomic unsigned opens; /* handles; changed under the file lock */

	/* Incremented before and after each rebind, under the I/O lock. */
	_Atomic unsigned rebinds;

	/* Changed by attr_cache.c under the file lock. */
	_Atomic uint64_t generation; /* attr_generation(); 0 = not known yet */
	_Atomic bool is_superseded;
	_Atomic bool is_kept_long; /* overwrite_is_lasting(), at that time */

	/* Protected by the table's lock. Virtual inodes are never renamed, so
	 * their parent and name may be read without it. */
	struct inode *parent; /* NULL for the root */
	char *name;
	bool is_detached;
	bool is_retired;       /* lookups of its file get another inode */
	uint64_t correction;   /* the latest; see inode_corrections() */
	tally_nsec doubted_ns; /* see inode_doubt_name() */
	bool has_locked_names; /* see inode_lock_names() */
	/* The table's slot for the extra name last looked up, or NULL. */
	_Atomic tally_msec *extra_contended_ms;
	bool indexed[INODE_INDEXES];
	struct inode *next[INODE_INDEXES];
	unsigned refs; /* other than lookups; includes children */
	struct list pending;
	struct list recent;
	struct supervisor_inode *record; /* recovery record */

	struct inode_loan loan;
	_Atomic tally_nsec
	    chmod_ns; /* when the feed last reported attributes */

	_Atomic(struct file *) file;

	/* Protected by the file lock, unless their types say otherwise. */
	struct inode_attr attr;
	struct inode_kernel kernel;
	struct inode_content content;
	struct tally_buf local_xattrs; /* set after its removal (kv/entry.c) */
	void *data;                    /* private to ops */
};

/* Serialize changes of names in the directories a and b, which may be equal,
 * with those in their twins, which the kernel takes for other directories. Call
 * it without an I/O lock. Fails like inode_begin_io(). */
int inode_lock_names(struct inode_table *t, const struct caller *c,
    struct inode *a, struct inode *b) TALLY_MUST_CHECK;
void inode_unlock_names(
    struct inode_table *t, struct inode *a, struct inode *b);

/* Return true if the directory has another inode. */
bool inode_has_twin(struct inode_table *t, const struct inode *dir);

/* Return true if the daemon can find an entry by this number. */
static inline bool inode_is_addressable(uint64_t ino)
{
	return ino && ino < INODE_IMPLICIT;
}

/* Return true if the name that n had leads to another inode now, or to none. */
static inline bool inode_is_stale(const struct inode *n)
{
	return n->is_removed || n->is_superseded;
}

/* Return st_ino, which does not change when a directory becomes explicit. */
uint64_t inode_st_ino(const struct inode *n);

/* Convert between node IDs and views. */
static inline uint64_t inode_node_id(const struct inode *n, unsigned view)
{
	return n->id | (uint64_t)view << INODE_VIEW_SHIFT;
}

static inline unsigned inode_view(uint64_t id)
{
	return id >= INODE_PRIVATE ? (id >> INODE_VIEW_SHIFT) % INODE_VIEWS : 0;
}

/* Return a view's bit in a set. Only generated files have more than 64. */
static inline uint64_t inode_view_bit(unsigned view)
{
	return UINT64_C(1) << view % 64;
}

/* Return the daemon's name for a namespace; NULL for keys. */
const char *inode_space_name(enum inode_space space);

/* --- the table */

struct inode_table;

/* Selects the operations of a new inode from its row, space and kind. */
typedef const struct inode_ops *inode_select_fn(const struct inode *n);

struct inode_table *inode_table_new(inode_select_fn *select);
void inode_table_free(struct inode_table *t);
/* Make the root the directory at path in a namespace (-o subdir), before the
 * table is used. It is always addressed by that path, which is not copied. */
void inode_table_set_root(
    struct inode_table *t, const struct tree_row *space, const char *path);
/* Return that path; it is empty by default. */
const char *inode_root_path(const struct inode_table *t);
/* Load the recovery records of a crashed worker, before serving requests. */
void inode_table_restore(struct inode_table *t);
/* After a rollback of the store, forget all inode numbers. Directories are
 * then addressed by name, and other entries become obsolete. */
void inode_table_forget_numbers(struct inode_table *t);
size_t inode_count(struct inode_table *t);
/* Return a node ID that no inode has, or will get. */
uint64_t inode_unused_id(struct inode_table *t);
/* Call visit for every inode, without holding the table's lock. */
void inode_each(struct inode_table *t,
    void (*visit)(struct inode *n, void *arg), void *arg);
/* The same for a directory's twins, or a file's siblings, which are the inodes
 * of its other generations. */
void inode_each_other(struct inode_table *t, const struct inode *self,
    void (*visit)(struct inode *n, void *arg), void *arg);

/* Find an inode by node ID, inode number or name. These return NULL if there
 * is none. inode_child also finds a detached inode until its name is reused. */
struct inode *inode_get(struct inode_table *t, uint64_t id);
struct inode *inode_by_ino(struct inode_table *t, uint64_t ino);
struct inode *inode_child(
    struct inode_table *t, const struct inode *dir, const char *name);
/* Like inode_child, but also find an extra name that was just looked up, as the
 * kernel does before it removes or renames one. */
struct inode *inode_named(struct inode_table *t, const struct inode *dir,
    const char *name, bool *out_extra);
struct inode *inode_parent(struct inode_table *t, const struct inode *n);
/* Return the inode at a path, or else its deepest known ancestor.
 * Returns NULL for a path outside the mount. */
struct inode *inode_nearest(struct inode_table *t, enum inode_space space,
    struct tally_bytes path, bool *out_exact);
struct inode *inode_ref(struct inode_table *t, struct inode *n);
void inode_put(struct inode_table *t, struct inode *n); /* accepts NULL */

/* Add or drop references of the kernel. */
void inode_looked_up(struct inode_table *t, struct inode *n);
void inode_forget(struct inode_table *t, uint64_t id, uint64_t count);
/* Store up to max node IDs to which only the kernel refers, and return their
 * number. The "retained" most recently used inodes are exempt. An inode is not
 * returned again until it has been used again. */
size_t inode_take_unused(
    struct inode_table *t, size_t retained, uint64_t *out_ids, size_t max);

/* --- names */

struct inode_where {
	struct inode *parent;
	const char *name;
	/* A virtual file, or the root of a namespace. */
	const struct tree_row *row;
	bool is_unshared; /* never reuse an inode */
	/* An entry. */
	enum tally_kind kind; /* also overrides that of a row */
	uint64_t ino;
	uint64_t generation; /* see attr_generation() */
	uint64_t revision;   /* at which it had this name */
	uint64_t ino_seed;   /* if not 0, its creation is deferred */
	bool is_linked;      /* it has several names */
	bool is_extra;       /* out: this is an extra name */
	bool is_created;     /* by this mount, just now */
	bool is_new;         /* out: the inode did not have this name before */
	bool is_unrequested; /* the kernel will not learn of this name */
};

/* Find or create the inode for a name, displacing any other. Returns NULL if
 * newer information contradicts w. A pending file retains its name. */
struct inode *inode_enter(struct inode_table *t, struct inode_where *w);
/* Record a rename that the kernel performed too. */
void inode_move(struct inode_table *t, struct inode *n, struct inode *dir,
    const char *name, uint64_t revision);
/* Record that n's name was wrong at revision, unless it has been verified
 * since. Returns true if n is detached now. */
bool inode_detach(struct inode_table *t, struct inode *n, uint64_t revision);
/* Record that n still had its path at revision. */
void inode_verify_name(
    struct inode_table *t, struct inode *n, uint64_t revision);
/* Forget n's name, if n is detached. */
void inode_drop_name(struct inode_table *t, struct inode *n);
/* Detach n and let a later lookup of the same entry create another inode. */
void inode_retire(struct inode_table *t, struct inode *n);
/* Record a change of n->generation or n->is_superseded, seen at revision. */
void inode_record_generation(
    struct inode_table *t, struct inode *n, uint64_t revision);
/* Give a superseded inode that has just been opened an st_ino of its own. */
void inode_separate(struct inode_table *t, struct inode *n);
/* Record that n exists in the store with this inode number. For a regular file,
 * the caller holds the I/O lock; see file_join(). */
void inode_set_ino(struct inode_table *t, struct inode *n, uint64_t ino);

bool inode_is_detached(struct inode_table *t, const struct inode *n);

/* Return true if n is, or is below, the directory ino or a detached one. */
bool inode_may_be_within(
    struct inode_table *t, const struct inode *n, uint64_t ino);

/* --- names that the kernel caches; see kernel_name.h */

/* Is called with the table locked, while n still has the name that is lent. */
typedef void inode_loan_fn(const struct inode *n, void *arg);
/* Have fn called whenever an inode loses a name that is lent. */
void inode_table_on_recall(struct inode_table *t, inode_loan_fn *fn, void *arg);
/* Record a loan. Returns false if n lacks this name, or it is contended. */
bool inode_lend_name(struct inode_table *t, struct inode *n,
    const struct inode *dir, const char *name);
/* If n's name is lent, call fn; forget that; or do both with the table's fn. */
void inode_visit_loan(
    struct inode_table *t, struct inode *n, inode_loan_fn *fn, void *arg);
void inode_end_loan(struct inode_table *t, struct inode *n);
void inode_recall_name(struct inode_table *t, struct inode *n);

/* --- outdated lookups; see fuse/ops_path.c */

/* Recall n's name, and record that a call in progress may have used it although
 * it was wrong. Detaching n does that too. */
void inode_doubt_name(struct inode_table *t, struct inode *n);
/* Return true if that has happened to n or a directory above it after the
 * monotonic time since_ns. With checks_modes, a change of attributes counts
 * too. Earlier events are ignored once no call can be that old. */
bool inode_was_doubted(struct inode_table *t, const struct inode *n,
    tally_nsec since_ns, bool checks_modes);

/* Record that a lookup of name returns n. */
void inode_record_lookup(struct inode_table *t, struct inode *n,
    const char *name, bool is_confirmed);
/* Return true, once, if a lookup has found n under an extra name. */
bool inode_forget_extra(struct inode_table *t, struct inode *n);
/* Return true if n or a directory above it has lost the name under which it was
 * last looked up, and that lookup was neither confirmed nor refused. */
bool inode_is_misnamed(struct inode_table *t, const struct inode *n);
/* Record that a request for n is refused. The names that it and the directories
 * above it have lost become contended for a while, as do a file's present name
 * and its latest extra name. */
void inode_refuse(struct inode_table *t, struct inode *n);
/* Return the number of corrections so far. One occurs when an inode ceases to
 * be misnamed, because a request is refused or a lookup finds its new path. */
uint64_t inode_corrections(const struct inode_table *t);
/* Return true if n, which may be NULL, or a directory above it was corrected
 * after inode_corrections() had returned "since". */
bool inode_was_corrected(
    struct inode_table *t, const struct inode *n, uint64_t since);
/* Have the lookups of a name confirmed for a while, in any directory. */
void inode_contend(struct inode_table *t, const char *name);
bool inode_is_contended(struct inode_table *t, const char *name);
/* Return true if a system call may still rely on a confirmed lookup of n. */
bool inode_is_reserved(const struct inode *n);

/* Call visit, with the table locked, for each pending file in dir. */
void inode_each_pending(struct inode_table *t, const struct inode *dir,
    void (*visit)(const struct inode *n, void *arg), void *arg);

enum inode_route {
	INODE_BY_NUMBER,    /* relative to the nearest addressable inode */
	INODE_BY_LAST_NAME, /* the same, but starting at the parent */
	INODE_BY_PATH,      /* from the root; TALLY_ESTALE if any is detached */
	INODE_BY_LAST_PATH, /* from the root, also by names that are lost */
};

/* Initialize *out to address n or, unless name is NULL, an entry in it. Can
 * return TALLY_ENAMETOOLONG. */
int inode_address(struct inode_table *t, const struct inode *n,
    const char *name, enum inode_route route,
    struct remote_at *out) TALLY_MUST_CHECK;

#endif
