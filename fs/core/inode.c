// SPDX-License-Identifier: Apache-2.0
/* The inode table: searches, references and lifetimes. */
#include <config.h>

#include "fs/core/inode_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/thread.h"
#include "fs/rpc/remote.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/tree.h"

enum { FIXED_IDS = 4096 /* private node IDs reserved for tree_id() */ };

uint64_t inode_st_ino(const struct inode *n)
{
	uint64_t ino = n->ino;

	if (n->st_ino)
		return n->st_ino;
	return inode_is_addressable(ino) && !inode_is_implicit(n->id) ? ino
								      : n->id;
}

const char *inode_space_name(enum inode_space space)
{
	if (space == SPACE_BLOBS)
		return REMOTE_BLOBS;
	return space == SPACE_CACHE ? REMOTE_CACHE : NULL;
}

/* --- searches */

struct inode *table_find(
    struct inode_table *t, enum inode_index by, uint64_t number)
{
	struct inode *n = inode_hash_chain(&t->hash, by, number);

	while (n &&
	       (inode_hash_key(n, by) != number ||
		   (by == INODE_BY_INO && (n->is_superseded || n->is_retired))))
		n = n->next[by];
	return n;
}

static struct inode *find_node(struct inode_table *t, uint64_t id)
{
	return table_find(t, INODE_BY_ID,
	    id - ((uint64_t)inode_view(id) << INODE_VIEW_SHIFT));
}

struct inode *table_find_name(
    struct inode_table *t, const struct inode *dir, const char *name)
{
	struct inode *n = inode_hash_chain(
	    &t->hash, INODE_BY_NAME, inode_hash_name(dir, name));

	while (n && (n->parent != dir || strcmp(n->name, name) != 0))
		n = n->next[INODE_BY_NAME];
	return n;
}

struct inode *table_next_twin(
    struct inode_table *t, uint64_t ino, const struct inode *previous)
{
	struct inode *n = previous
			      ? previous->next[INODE_BY_INO]
			      : inode_hash_chain(&t->hash, INODE_BY_INO, ino);

	while (n && (n->ino != ino || n->kind != TALLY_KIND_DIR))
		n = n->next[INODE_BY_INO];
	return n;
}

bool inode_is_same_directory(const struct inode *a, const struct inode *b)
{
	return a == b || (a->ino == b->ino && a->space == b->space &&
			     inode_is_addressable(a->ino));
}

/* Return the file that has this name in another inode of dir, or NULL. A file
 * has one inode, in the twin where it was created or last looked up. */
static struct inode *find_in_twins(
    struct inode_table *t, const struct inode *dir, const char *name)
{
	struct inode *found = NULL;

	for (struct inode *twin = table_next_twin(t, dir->ino, NULL); twin;
	     twin = table_next_twin(t, dir->ino, twin)) {
		struct inode *n =
		    twin == dir ? NULL : table_find_name(t, twin, name);

		if (!n || n->is_detached || n->kind == TALLY_KIND_DIR)
			continue;
		if (!found || n->is_pending)
			found = n;
	}
	return found;
}

/* Like find_name, but prefer a pending file in a twin of dir, because the
 * daemon cannot report it. */
static struct inode *find_child(
    struct inode_table *t, const struct inode *dir, const char *name)
{
	struct inode *n = find_in_twins(t, dir, name);

	return n && n->is_pending ? n : table_find_name(t, dir, name);
}

/* --- lifetime */

static void inode_free(struct inode *n)
{
	if (n->ops->free)
		n->ops->free(n);
	file_detach(n);
	tally_buf_fini(&n->local_xattrs);
	free(n->name);
	free(n);
}

void table_lock(struct inode_table *t)
{
	(void)pthread_mutex_lock(&t->lock);
}

void table_unlock(struct inode_table *t)
{
	struct inode *dead = t->dead;

	t->dead = NULL;
	(void)pthread_mutex_unlock(&t->lock);
	for (struct inode *next; dead; dead = next) {
		next = dead->next[INODE_BY_ID];
		inode_free(dead);
	}
}

/* Add a reference to n, which may be NULL, and unlock the table. */
static struct inode *table_return(struct inode_table *t, struct inode *n)
{
	if (n)
		n->refs++;
	table_unlock(t);
	return n;
}

static void leave_recent(struct inode_table *t, struct inode *n)
{
	t->nrecent -= !list_empty(&n->recent);
	list_del(&n->recent);
}

void table_collect(struct inode_table *t, struct inode *n)
{
	for (; !n->refs && !n->lookups; n = n->parent) {
		for (enum inode_index by = 0; by < INODE_INDEXES; by++)
			inode_hash_remove(&t->hash, n, by);
		list_del(&n->pending);
		leave_recent(t, n);
		supervisor_inode_free(n->record);
		t->count--;
		n->parent->refs--;
		n->next[INODE_BY_ID] = t->dead;
		t->dead = n;
	}
	leave_recent(t, n);
	if (n->lookups) {
		list_add_tail(&t->recent, &n->recent);
		t->nrecent++;
	}
}

void inode_save(struct inode *n)
{
	struct supervisor_inode *r = n->record;

	if (!r)
		r = n->record = supervisor_inode_new();
	if (!r)
		return;
	r->id = 0;
	atomic_thread_fence(memory_order_release);
	r->ino = n->ino;
	r->generation = n->generation;
	r->st_ino = n->st_ino;
	r->parent = n->parent->id;
	r->lookups = n->lookups;
	r->row = tree_number(n->row);
	r->space = (uint8_t)n->space;
	r->kind = (uint8_t)n->kind;
	r->is_detached = n->is_detached || n->is_pending;
	(void)snprintf(r->name, sizeof(r->name), "%s", n->name);
	atomic_thread_fence(memory_order_release);
	r->id = n->id;
}

struct inode *table_add(struct inode_table *t, uint64_t id,
    const struct tree_row *row, enum inode_space space, enum tally_kind kind,
    uint64_t ino)
{
	struct inode *n = tally_new(struct inode);

	inode_hash_fit(&t->hash, ++t->count);
	n->id = id;
	n->row = row;
	n->space = space;
	n->kind = kind;
	n->ops = t->select(n);
	n->name = tally_strdup("");
	n->parent = t->root;
	if (t->root)
		t->root->refs++;
	file_attach(n, kind == TALLY_KIND_FILE && !row ? ino : 0);
	list_init(&n->pending);
	list_init(&n->recent);
	list_init(&n->content.link);
	inode_hash_add(&t->hash, n, INODE_BY_ID);
	return n;
}

struct inode_table *inode_table_new(inode_select_fn *select)
{
	struct inode_table *t = tally_new(struct inode_table);

	(void)pthread_mutex_init(&t->lock, NULL);
	tally_cond_init(&t->names_unlocked);
	t->select = select;
	t->root_path = "";
	t->next_id = INODE_PRIVATE + FIXED_IDS;
	list_init(&t->pending);
	list_init(&t->recent);
	t->root = table_add(
	    t, INODE_ROOT, tree_root(), SPACE_VIRTUAL, TALLY_KIND_DIR, 0);
	t->root->refs = 1;
	return t;
}

enum inode_space inode_space_of(const struct tree_row *row)
{
	if (row->kind == TREE_KEYS)
		return SPACE_KEYS;
	if (row->kind == TREE_CACHE)
		return SPACE_CACHE;
	return row->kind == TREE_BLOBS ? SPACE_BLOBS : SPACE_VIRTUAL;
}

void inode_table_set_root(
    struct inode_table *t, const struct tree_row *space, const char *path)
{
	t->root->row = space;
	t->root->space = inode_space_of(space);
	t->root->ops = t->select(t->root);
	t->root_path = path;
}

const char *inode_root_path(const struct inode_table *t)
{
	return t->root_path;
}

void inode_table_free(struct inode_table *t)
{
	for (struct inode *n = inode_hash_next(&t->hash, NULL), *next; n;
	     n = next) {
		next = inode_hash_next(&t->hash, n);
		inode_free(n);
	}
	inode_hash_fini(&t->hash);
	(void)pthread_cond_destroy(&t->names_unlocked);
	(void)pthread_mutex_destroy(&t->lock);
	free(t);
}

size_t inode_count(struct inode_table *t)
{
	size_t count;

	table_lock(t);
	count = t->count;
	table_unlock(t);
	return count;
}

uint64_t inode_unused_id(struct inode_table *t)
{
	uint64_t id;

	table_lock(t);
	id = t->next_id++;
	table_unlock(t);
	return id;
}

void inode_each(
    struct inode_table *t, void (*visit)(struct inode *n, void *arg), void *arg)
{
	struct inode **all;
	size_t count = 0;

	table_lock(t);
	all = tally_alloc(t->count * sizeof(*all));
	for (struct inode *n = NULL; (n = inode_hash_next(&t->hash, n));) {
		n->refs++;
		all[count++] = n;
	}
	table_unlock(t);
	for (size_t i = 0; i < count; i++) {
		visit(all[i], arg);
		inode_put(t, all[i]);
	}
	free(all);
}

void inode_each_other(struct inode_table *t, const struct inode *self,
    void (*visit)(struct inode *n, void *arg), void *arg)
{
	struct inode **others = NULL, *n;
	size_t count = 0;

	table_lock(t);
	n = inode_hash_chain(&t->hash, INODE_BY_INO, self->ino);
	for (; n; n = n->next[INODE_BY_INO]) {
		if (n == self || n->ino != self->ino || n->kind != self->kind ||
		    n->space != self->space)
			continue;
		others = tally_realloc(others, (count + 1) * sizeof(*others));
		others[count++] = n;
		n->refs++;
	}
	table_unlock(t);
	for (size_t i = 0; i < count; i++) {
		visit(others[i], arg);
		inode_put(t, others[i]);
	}
	free(others);
}

struct inode *inode_get(struct inode_table *t, uint64_t id)
{
	table_lock(t);
	return table_return(t, find_node(t, id));
}

struct inode *inode_by_ino(struct inode_table *t, uint64_t ino)
{
	table_lock(t);
	return table_return(t, table_find(t, INODE_BY_INO, ino));
}

struct inode *inode_child(
    struct inode_table *t, const struct inode *dir, const char *name)
{
	table_lock(t);
	return table_return(t, find_child(t, dir, name));
}

struct inode *inode_named(struct inode_table *t, const struct inode *dir,
    const char *name, bool *out_extra)
{
	const uint64_t key = inode_hash_name(dir, name);
	const struct extra_name *x = &t->extra[key % EXTRA_NAMES];
	struct inode *n;

	table_lock(t);
	n = find_child(t, dir, name);
	/* Since the kernel's lookup, another may have moved it to a twin. */
	if (!n)
		n = find_in_twins(t, dir, name);
	*out_extra = false;
	if (!n && x->key == key) {
		n = table_find(t, INODE_BY_ID, x->id);
		*out_extra = n != NULL;
	}
	return table_return(t, n);
}

struct inode *inode_parent(struct inode_table *t, const struct inode *n)
{
	table_lock(t);
	return table_return(t, n->parent);
}

struct inode *inode_nearest(struct inode_table *t, enum inode_space space,
    struct tally_bytes path, bool *out_exact)
{
	const char *top = inode_space_name(space);
	char copy[TALLY_PATH_MAX + 1], *rest = NULL, *name;
	struct inode *n, *next;

	*out_exact = false;
	if (!tally_path_within(path, tally_bytes_str(t->root_path)))
		return NULL;
	(void)snprintf(copy, sizeof(copy), "%.*s", (int)path.len,
	    path.len ? (const char *)path.p : "");
	table_lock(t);
	n = t->root;
	if (n->space != space)
		n = table_find_name(t, n, top ? top : "keys");
	name = strtok_r(copy + strlen(t->root_path), "/", &rest);
	while (n && name) {
		next = table_find_name(t, n, name);
		if (!next)
			break;
		n = next;
		name = strtok_r(NULL, "/", &rest);
	}
	*out_exact = !name;
	return table_return(t, n);
}

struct inode *inode_ref(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	return table_return(t, n);
}

void inode_put(struct inode_table *t, struct inode *n)
{
	if (!n)
		return;
	table_lock(t);
	tally_assert(n->refs > 0);
	n->refs--;
	table_collect(t, n);
	table_unlock(t);
}

void inode_looked_up(struct inode_table *t, struct inode *n)
{
	table_lock(t);
	n->lookups++;
	if (n->record)
		n->record->lookups = n->lookups;
	table_unlock(t);
}

void inode_forget(struct inode_table *t, uint64_t id, uint64_t count)
{
	struct inode *n;

	table_lock(t);
	n = find_node(t, id);
	if (n) {
		n->lookups = count < n->lookups ? n->lookups - count : 0;
		if (n->record)
			n->record->lookups = n->lookups;
		table_collect(t, n);
	}
	inode_hash_fit(&t->hash, t->count);
	table_unlock(t);
}

size_t inode_take_unused(
    struct inode_table *t, size_t retained, uint64_t *out_ids, size_t max)
{
	size_t count = 0;

	table_lock(t);
	while (t->nrecent > retained && count < max) {
		struct inode *n = list_of(t->recent.next, struct inode, recent);

		leave_recent(t, n);
		/* Otherwise it returns to the list when it is released. */
		if (!n->refs)
			out_ids[count++] = n->id;
	}
	table_unlock(t);
	return count;
}
