// SPDX-License-Identifier: Apache-2.0
/* The names in the inode table: how inodes get, lose and recover them. */
#include <config.h>

#include "fs/core/inode_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/thread.h"
#include "fs/rpc/remote.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/tree.h"

/* Ample time for the kernel to get from one request of a system call to the
 * next. */
enum { NEXT_REQUEST_MS = 2000 };

static void end_loan(struct inode *n)
{
	if (n->loan.is_lent)
		n->loan.recalled_ms = tally_clock_mono_ms();
	n->loan.is_lent = false;
}

static void recall(struct inode_table *t, struct inode *n)
{
	if (n->loan.is_lent)
		t->recall(n, t->recall_arg);
	end_loan(n);
}

static void doubt(struct inode_table *t, struct inode *n)
{
	if (n->lookups && !n->is_detached)
		n->doubted_ns = tally_clock_mono_ns();
	recall(t, n);
}

static void detach(struct inode_table *t, struct inode *n)
{
	doubt(t, n);
	n->is_detached = true;
	if (n->record)
		n->record->is_detached = true;
}

static void displace(struct inode_table *t, struct inode *n)
{
	detach(t, n);
	inode_hash_remove(&t->hash, n, INODE_BY_NAME);
}

static void reparent(struct inode_table *t, struct inode *n, struct inode *dir)
{
	struct inode *old = n->parent;

	dir->refs++;
	n->parent = dir;
	dir->was_parent = true;
	old->refs--;
	table_collect(t, old);
}

/* Another client may have moved dir out of n and then n into dir. Cut the
 * outdated link, which would form a cycle, by moving it to the top. */
static void break_cycle(
    struct inode_table *t, const struct inode *n, struct inode *dir)
{
	struct inode *top = n->parent;

	while (dir && dir->parent != n)
		dir = dir->parent;
	if (!dir)
		return;
	while (!top->row)
		top = top->parent;
	displace(t, dir);
	reparent(t, dir, top);
	inode_save(dir);
}

/* A directory has one name, so any other that n's twins have is outdated. */
static void detach_twins(struct inode_table *t, const struct inode *n,
    const struct inode *dir, const char *name)
{
	for (struct inode *twin = table_next_twin(t, n->ino, nullptr); twin;
	     twin = table_next_twin(t, n->ino, twin))
		if (twin != n && (!inode_is_same_directory(twin->parent, dir) ||
				     strcmp(twin->name, name) != 0))
			detach(t, twin);
}

/* Give n, which must be referenced, a name. */
static void place(struct inode_table *t, struct inode *n, struct inode *dir,
    const char *name, uint64_t revision)
{
	struct inode *old = table_find_name(t, dir, name);
	bool was_detached = n->is_detached;

	if (revision > n->name_revision)
		n->name_revision = revision;
	n->is_detached = false;
	detach_twins(t, n, dir, name);
	if (old == n) {
		if (was_detached)
			inode_save(n);
		return;
	}
	if (old)
		displace(t, old);
	doubt(t, n);
	break_cycle(t, n, dir);
	inode_hash_remove(&t->hash, n, INODE_BY_NAME);
	free(n->name);
	n->name = tally_strdup(name);
	reparent(t, n, dir);
	inode_hash_add(&t->hash, n, INODE_BY_NAME);
	inode_save(n);
}

/* A file that is not first in the index is an alias, which is never cached. */
static void renumber(struct inode_table *t, struct inode *n, uint64_t ino)
{
	inode_hash_remove(&t->hash, n, INODE_BY_INO);
	n->ino = ino;
	n->is_retired = n->kind != TALLY_KIND_DIR && !n->is_superseded &&
			table_find(t, INODE_BY_INO, ino);
	if (inode_is_addressable(ino))
		inode_hash_add(&t->hash, n, INODE_BY_INO);
	if (n->is_retired)
		detach(t, n);
	if (n->record)
		n->record->ino = ino;
}

static uint64_t choose_id(struct inode_table *t, uint64_t wanted)
{
	return wanted && !table_find(t, INODE_BY_ID, wanted) ? wanted
							     : t->next_id++;
}

/* Return an st_ino for one generation. All names of the file get the same. */
static uint64_t generation_ino(uint64_t ino, uint64_t generation)
{
	return INODE_PRIVATE | INODE_IMPLICIT |
	       tally_hash_add(ino * UINT64_C(0x9E3779B97F4A7C15),
		   tally_bytes(&generation, sizeof(generation)));
}

/* Return true if the readers of an older generation know a file as ino. */
static bool is_ino_in_use(struct inode_table *t, uint64_t ino)
{
	for (const struct inode *n =
		 inode_hash_chain(&t->hash, INODE_BY_INO, ino);
	     n; n = n->next[INODE_BY_INO])
		if (n->ino == ino && n->is_kept_long && n->opens && !n->st_ino)
			return true;
	return false;
}

static struct inode *enter_row(
    struct inode_table *t, const struct inode_where *w)
{
	struct inode *n = table_find_name(t, w->parent, w->name);
	enum tally_kind kind = w->kind;

	if (n && !n->is_detached && !w->is_unshared)
		return n;
	if (!kind)
		kind = tree_is_dir(w->row) ? TALLY_KIND_DIR : TALLY_KIND_FILE;
	return table_add(t,
	    choose_id(t, strchr(w->row->path, '*') ? 0 : tree_id(w->row)),
	    w->row, inode_space_of(w->row), kind, 0);
}

/* Return the inode that the directory w has in w->parent, or NULL. "old" has
 * its name at present. */
static struct inode *find_directory(
    struct inode_table *t, const struct inode_where *w, struct inode *old)
{
	struct inode *found = nullptr;

	for (struct inode *n = table_next_twin(t, w->ino, nullptr); n;
	     n = table_next_twin(t, w->ino, n)) {
		if (n == old)
			return n;
		if (n->parent == w->parent &&
		    (!found || n->name_revision > found->name_revision))
			found = n;
	}
	return found;
}

/* Return true if n, which may be NULL, is known in a later state than w. */
static bool is_newer(const struct inode *n, const struct inode_where *w)
{
	return n && (n->name_revision > w->revision || n->is_removed);
}

static bool has_newer_twin(struct inode_table *t, const struct inode_where *w)
{
	const struct inode *n = table_next_twin(t, w->ino, nullptr);

	while (n && !is_newer(n, w))
		n = table_next_twin(t, w->ino, n);
	return n != nullptr;
}

/* Return true if old, which has w's name or is NULL, is a directory without a
 * record. Only its name identifies such a directory. */
static bool is_same_by_name(
    const struct inode *old, const struct inode_where *w)
{
	if (!old || w->kind != TALLY_KIND_DIR || old->kind != TALLY_KIND_DIR)
		return false;
	return !inode_is_addressable(old->ino) &&
	       old->name_revision <= w->revision;
}

/* Return true if the table has newer information than w. old has w's name, and
 * n its number; either may be NULL. */
static bool is_contradicted(struct inode_table *t, const struct inode_where *w,
    const struct inode *old, const struct inode *n)
{
	/* A creation has succeeded, and must return an inode. */
	if (w->is_created)
		return false;
	/* The name has been verified since. */
	if (old && old->name_revision > w->revision)
		return true;
	/* The entry may have been moved or removed since. */
	return is_newer(n, w) || has_newer_twin(t, w);
}

/* Create the inode of an entry. twin is another of the same directory,
 * or NULL. */
static struct inode *new_entry(struct inode_table *t,
    const struct inode_where *w, const struct inode *twin)
{
	/* Only a private node ID has space for views. */
	const uint64_t id =
	    choose_id(t, w->kind == TALLY_KIND_FILE ? 0 : w->ino);
	struct inode *n =
	    table_add(t, id, nullptr, w->parent->space, w->kind, w->ino);

	if (twin)
		n->st_ino = inode_st_ino(twin);
	else if (is_ino_in_use(t, w->ino))
		n->st_ino = generation_ino(w->ino, w->generation);
	renumber(t, n, w->ino);
	n->ino_seed = w->ino_seed;
	n->is_pending = w->ino_seed != 0;
	if (n->is_pending)
		list_add_tail(&t->pending, &n->pending);
	return n;
}

static struct inode *enter_entry(
    struct inode_table *t, const struct inode_where *w)
{
	struct inode *old = table_find_name(t, w->parent, w->name);
	const struct inode *twin = table_next_twin(t, w->ino, nullptr);
	struct inode *n = twin ? find_directory(t, w, old)
			       : table_find(t, INODE_BY_INO, w->ino);

	if (old && old->is_pending && !old->is_detached && !w->is_created)
		return old == n ? old : nullptr;
	if (!n && is_same_by_name(old, w)) {
		renumber(t, old, w->ino);
		return old;
	}
	if (!n && old && old->ino == w->ino && inode_is_implicit(w->ino))
		n = old;
	if (n && n == old && !n->is_detached)
		return n;
	if (is_contradicted(t, w, old, n))
		return nullptr;
	if (w->is_unrequested && (old || n || twin))
		return nullptr;
	return n ? n : new_entry(t, w, twin);
}

static _Atomic tally_msec *contended_ms(struct inode_table *t, const char *name)
{
	return &t->contended_ms[tally_hash(tally_bytes_str(name)) %
				CONTENDED_NAMES];
}

static bool is_misnamed(const struct inode *n)
{
	for (; n && !n->row; n = n->parent)
		if (n->is_detached && n->lookup == LOOKUP_CACHED)
			return true;
	return false;
}

/* Return the earliest time at which a call in progress can have begun. */
static tally_nsec oldest_call_ns()
{
	return tally_clock_mono_ns() - (tally_nsec)NEXT_REQUEST_MS * NS_PER_MS;
}

static void refuse(struct inode_table *t, struct inode *n)
{
	/* The call may have used this name, and will then look it up again. */
	if (n && n->extra_contended_ms)
		*n->extra_contended_ms =
		    tally_clock_mono_ms() + NEXT_REQUEST_MS;
	for (; n && !n->row; n = n->parent) {
		if (n->is_detached || n->kind != TALLY_KIND_DIR ||
		    n->doubted_ns > oldest_call_ns())
			inode_contend(t, n->name);
		if (n->is_detached && n->lookup == LOOKUP_CACHED) {
			n->lookup = LOOKUP_REFUSED;
			n->correction = ++t->corrections;
		}
	}
}

/* n is about to get w's name. Requests that came by a path which n has lost
 * must still be refused, although the tree will no longer show why. */
static void leave_old_path(
    struct inode_table *t, struct inode *n, const struct inode_where *w)
{
	const bool keeps_name = strcmp(n->name, w->name) == 0;

	if (!n->lookups || (keeps_name && n->parent == w->parent))
		return;
	/* A move between twins is no rename. */
	if (!keeps_name || !inode_is_same_directory(n->parent, w->parent))
		detach(t, n);
	if (is_misnamed(n))
		refuse(t, n);
	for (const struct inode *p = n->parent; p; p = p->parent)
		n->correction = MAX(n->correction, p->correction);
}

/* Record a lookup that has found n, which keeps its name in the tree. */
static void enter_extra(
    struct inode_table *t, struct inode *n, const struct inode_where *w)
{
	const uint64_t key = inode_hash_name(w->parent, w->name);
	struct inode *old = table_find_name(t, w->parent, w->name);

	if (old)
		displace(t, old);
	t->extra[key % EXTRA_NAMES] = (struct extra_name){key, n->id};
	n->extra_contended_ms = contended_ms(t, w->name);
}

struct inode *inode_enter(struct inode_table *t, struct inode_where *w)
{
	struct inode *n;

	table_lock(t);
	n = w->row ? enter_row(t, w) : enter_entry(t, w);
	if (n == w->parent)
		n = nullptr;
	if (n) {
		n->refs++;
		w->is_new = n->is_detached ||
			    n != table_find_name(t, w->parent, w->name);
		w->is_extra = w->is_linked && w->is_new && !n->is_detached &&
			      n->indexed[INODE_BY_NAME];
		/* The call will be refused for that directory, and must not
		 * need a second refusal for the file's other name. */
		if (w->is_extra && is_misnamed(w->parent))
			w->is_extra = false;
		if (w->is_extra) {
			enter_extra(t, n, w);
		} else {
			leave_old_path(t, n, w);
			place(t, n, w->parent, w->name, w->revision);
		}
	}
	table_unlock(t);
	return n;
}

void inode_move(struct inode_table *t, struct inode *n, struct inode *dir,
    const char *name, uint64_t revision)
{
	struct inode *other;

	table_lock(t);
	other = table_find(t, INODE_BY_INO, n->ino);
	if (other && other != n && n->kind != TALLY_KIND_DIR &&
	    !n->is_superseded) { /* from a lookup during the rename */
		detach(t, other);
		other->is_retired = true;
	}
	renumber(t, n, n->ino);
	if (n->name_revision <= revision) {
		place(t, n, dir, name, revision);
		n->doubted_ns = 0; /* the kernel knows of this move */
	} else if (n->kind == TALLY_KIND_DIR && n->parent != dir) {
		/* The name is outdated already, but see invariant 4. */
		displace(t, n);
		break_cycle(t, n, dir);
		reparent(t, n, dir);
		inode_save(n);
	}
	if (n->is_superseded)
		detach(t, n);
	table_unlock(t);
}

bool inode_detach(struct inode_table *t, struct inode *n, uint64_t revision)
{
	bool is_detached;

	table_lock(t);
	if (n->parent && (!revision || revision > n->name_revision)) {
		detach(t, n);
		n->name_revision = MAX(revision, n->name_revision);
	}
	is_detached = n->is_detached;
	table_unlock(t);
	return is_detached;
}

void inode_verify_name(
    struct inode_table *t, struct inode *n, uint64_t revision)
{
	table_lock(t);
	n->name_revision = MAX(revision, n->name_revision);
	table_unlock(t);
}

void inode_drop_name(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	if (n->is_detached)
		inode_hash_remove(&t->hash, n, INODE_BY_NAME);
	table_unlock(t);
}

void inode_retire(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	displace(t, n);
	n->is_retired = true;
	table_unlock(t);
}

void inode_record_generation(
    struct inode_table *t, struct inode *n, uint64_t revision)
{
	table_lock(t);
	if (n->is_superseded) {
		detach(t, n);
		renumber(t, n, n->ino);
		n->name_revision = MAX(revision, n->name_revision);
	}
	if (n->record)
		n->record->generation = n->generation;
	table_unlock(t);
}

void inode_separate(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	if (!n->st_ino) {
		n->st_ino = generation_ino(n->ino, n->generation);
		inode_save(n);
	}
	table_unlock(t);
}

void inode_set_ino(struct inode_table *t, struct inode *n, uint64_t ino)
{
	if (n->kind == TALLY_KIND_FILE)
		file_join(n, ino);
	table_lock(t);
	if (n->ino != ino)
		renumber(t, n, ino);
	n->is_pending = n->is_removed = n->is_obsolete = false;
	list_del(&n->pending);
	inode_save(n);
	table_unlock(t);
}

bool inode_is_detached(struct inode_table *t, const struct inode *n)
{
	bool is_detached;

	table_lock(t);
	is_detached = n->is_detached;
	table_unlock(t);
	return is_detached;
}

bool inode_may_be_within(
    struct inode_table *t, const struct inode *n, uint64_t ino)
{
	bool is_within = false;

	table_lock(t);
	for (; n && !n->row; n = n->parent)
		is_within |= n->ino == ino || n->is_detached;
	table_unlock(t);
	return is_within;
}

/* --- names that the kernel caches */

void inode_table_on_recall(struct inode_table *t, inode_loan_fn *fn, void *arg)
{
	t->recall = fn;
	t->recall_arg = arg;
}

bool inode_lend_name(struct inode_table *t, struct inode *n,
    const struct inode *dir, const char *name)
{
	bool is_lent;

	if (inode_is_contended(t, name))
		return false;
	table_lock(t);
	is_lent = !n->is_detached && table_find_name(t, dir, name) == n;
	if (is_lent) {
		n->loan.is_lent = true;
		n->lookup = LOOKUP_CACHED;
	}
	table_unlock(t);
	return is_lent;
}

void inode_visit_loan(
    struct inode_table *t, struct inode *n, inode_loan_fn *fn, void *arg)
{
	table_lock(t);
	if (n->loan.is_lent)
		fn(n, arg);
	table_unlock(t);
}

void inode_end_loan(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	end_loan(n);
	table_unlock(t);
}

void inode_recall_name(struct inode_table *t, struct inode *n)
{
	if (!n->loan.is_lent)
		return;
	table_lock(t);
	recall(t, n);
	table_unlock(t);
}

/* --- outdated lookups */

void inode_doubt_name(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	doubt(t, n);
	table_unlock(t);
}

bool inode_was_doubted(struct inode_table *t, const struct inode *n,
    tally_nsec since_ns, bool checks_modes)
{
	const tally_nsec oldest_ns = oldest_call_ns();
	bool was_doubted = false;

	since_ns = MAX(since_ns, oldest_ns);
	table_lock(t);
	for (; n; n = n->parent) {
		/* A confirmed lookup was right at its time. */
		if (!n->row && n->lookup != LOOKUP_CONFIRMED)
			was_doubted |= n->doubted_ns > since_ns;
		if (checks_modes && n->kind == TALLY_KIND_DIR)
			was_doubted |= n->chmod_ns > since_ns;
	}
	table_unlock(t);
	return was_doubted;
}

void inode_contend(struct inode_table *t, const char *name)
{
	*contended_ms(t, name) = tally_clock_mono_ms() + NEXT_REQUEST_MS;
}

bool inode_is_contended(struct inode_table *t, const char *name)
{
	return *contended_ms(t, name) > tally_clock_mono_ms();
}

void inode_record_lookup(
    struct inode_table *t, struct inode *n, const char *name, bool is_confirmed)
{
	table_lock(t);
	if (is_confirmed) {
		n->confirmed_ms = tally_clock_mono_ms();
		n->lookup = LOOKUP_CONFIRMED;
	} else if (n->lookup != LOOKUP_CONFIRMED ||
		   !inode_is_contended(t, name)) { /* else it was overtaken */
		n->lookup = LOOKUP_CACHED;
	}
	table_unlock(t);
}

bool inode_is_reserved(const struct inode *n)
{
	return n->lookup == LOOKUP_CONFIRMED &&
	       tally_clock_mono_ms() - n->confirmed_ms < NEXT_REQUEST_MS;
}

bool inode_is_misnamed(struct inode_table *t, const struct inode *n)
{
	bool result;

	table_lock(t);
	result = is_misnamed(n);
	table_unlock(t);
	return result;
}

bool inode_forget_extra(struct inode_table *t, struct inode *n)
{
	bool had_extra;

	table_lock(t);
	had_extra = n->extra_contended_ms != nullptr;
	n->extra_contended_ms = nullptr;
	table_unlock(t);
	return had_extra;
}

void inode_refuse(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	refuse(t, n);
	table_unlock(t);
}

uint64_t inode_corrections(const struct inode_table *t)
{
	return t->corrections;
}

bool inode_was_corrected(
    struct inode_table *t, const struct inode *n, uint64_t since)
{
	bool was_corrected = false;

	table_lock(t);
	for (; n && !n->row; n = n->parent)
		was_corrected |= n->correction > since;
	table_unlock(t);
	return was_corrected;
}

void inode_each_pending(struct inode_table *t, const struct inode *dir,
    void (*visit)(const struct inode *n, void *arg), void *arg)
{
	table_lock(t);
	list_each(p, &t->pending)
	{
		/* NOLINTNEXTLINE(bugprone-casting-through-void): idiomatic C */
		const struct inode *n = list_of(p, struct inode, pending);

		if (inode_is_same_directory(n->parent, dir) && !n->is_detached)
			visit(n, arg);
	}
	table_unlock(t);
}

/* --- addresses */

/* Insert one or more components before path[*start]. */
static int prepend(
    char path[TALLY_PATH_MAX + 1], size_t *start, const char *name)
{
	size_t len = strlen(name), slash = *start < TALLY_PATH_MAX;

	if (strcspn(name, "/") > TALLY_NAME_MAX || len + slash > *start)
		return TALLY_ENAMETOOLONG;
	if (slash)
		path[--*start] = '/';
	*start -= len;
	/* NOLINTNEXTLINE(bugprone-not-null-terminated-result): more follows */
	memcpy(path + *start, name, len);
	return 0;
}

/* Return true if an address has n's name instead of starting at its number. */
static bool needs_name(
    const struct inode *n, enum inode_route route, bool is_last)
{
	if (route == INODE_BY_PATH || route == INODE_BY_LAST_PATH)
		return true;
	/* The daemon does not know its number. */
	if (n->is_pending || !inode_is_addressable(n->ino))
		return true;
	return route == INODE_BY_LAST_NAME && is_last;
}

int inode_address(struct inode_table *t, const struct inode *n,
    const char *name, enum inode_route route, struct remote_at *out)
{
	size_t start = TALLY_PATH_MAX;
	int err;

	*out = (struct remote_at){.space = inode_space_name(n->space)};
	err = name ? prepend(out->path, &start, name) : 0;
	table_lock(t);
	for (const struct inode *p = n; !err && !p->row; p = p->parent) {
		if (route == INODE_BY_PATH && p->is_detached) {
			err = TALLY_ESTALE;
		} else if (needs_name(p, route, p == n)) {
			err = prepend(out->path, &start, p->name);
		} else {
			out->at = p->ino;
			break;
		}
	}
	table_unlock(t);
	if (!err && !out->at && *t->root_path)
		err = prepend(out->path, &start, t->root_path);
	memmove(out->path, out->path + start, sizeof(out->path) - start);
	return err;
}

/* --- changes of names by this mount */

static bool are_names_locked(struct inode_table *t, const struct inode *dir)
{
	const struct inode *n = table_next_twin(t, dir->ino, nullptr);

	while (n && !n->has_locked_names)
		n = table_next_twin(t, dir->ino, n);
	return n != nullptr;
}

int inode_lock_names(struct inode_table *t, const struct caller *c,
    struct inode *a, struct inode *b)
{
	table_lock(t);
	while (are_names_locked(t, a) || are_names_locked(t, b)) {
		(void)tally_cond_wait_ms(
		    &t->names_unlocked, &t->lock, INODE_POLL_MS);
		table_unlock(t);
		if (caller_is_interrupted(c))
			return TALLY_EINTR;
		if (remote_must_leave_queue(c))
			return TALLY_ENOQUORUM;
		table_lock(t);
	}
	a->has_locked_names = b->has_locked_names = true;
	table_unlock(t);
	return 0;
}

void inode_unlock_names(struct inode_table *t, struct inode *a, struct inode *b)
{
	table_lock(t);
	a->has_locked_names = b->has_locked_names = false;
	(void)pthread_cond_broadcast(&t->names_unlocked);
	table_unlock(t);
}

bool inode_has_twin(struct inode_table *t, const struct inode *dir)
{
	const struct inode *n;

	table_lock(t);
	n = table_next_twin(t, dir->ino, nullptr);
	if (n == dir)
		n = table_next_twin(t, dir->ino, n);
	table_unlock(t);
	return n != nullptr;
}

/* --- recovery */

void inode_table_restore(struct inode_table *t)
{
	struct supervisor_inode *r;
	uint32_t at = 0;

	while ((r = supervisor_inode_next(&at))) {
		struct inode *n = table_add(t, r->id, tree_numbered(r->row),
		    (enum inode_space)r->space, (enum tally_kind)r->kind,
		    r->ino);

		n->record = r;
		n->lookups = r->lookups;
		n->generation = r->generation;
		n->st_ino = r->st_ino;
		n->is_detached = r->is_detached;
		free(n->name);
		n->name = tally_strdup(r->name);
		t->next_id = MAX(t->next_id, n->id + 1);
	}
	t->next_id += UINT32_MAX; /* past the IDs that had no record */
	for (at = 0; (r = supervisor_inode_next(&at));) {
		struct inode *n = table_find(t, INODE_BY_ID, r->id);
		struct inode *dir = table_find(t, INODE_BY_ID, r->parent);

		n->ino = r->ino;
		if (dir)
			reparent(t, n, dir);
		n->is_detached |= !dir || table_find_name(t, dir, n->name);
		if (!n->is_detached)
			inode_hash_add(&t->hash, n, INODE_BY_NAME);
		renumber(t, n, r->ino);
		n->is_retired |= n->is_detached && n->kind != TALLY_KIND_DIR;
	}
}

void inode_table_forget_numbers(struct inode_table *t)
{
	table_lock(t);
	file_forget_numbers();
	for (struct inode *n = nullptr; (n = inode_hash_next(&t->hash, n));) {
		n->name_revision = 0;
		doubt(t, n);
		if (n->row || n->is_pending)
			continue;
		renumber(t, n, 0);
		n->is_obsolete = n->is_removed = n->kind != TALLY_KIND_DIR;
		if (n->is_obsolete)
			displace(t, n);
	}
	table_unlock(t);
}
