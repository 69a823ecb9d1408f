// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/inode.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/tree.h"
#include "wire/path.h"

enum { INODE_SLOTS_MIN = 256 }; /* a power of two */

struct inode_table {
	pthread_mutex_t lock;
	struct inode **slots[INODE_INDEXES];
	struct list pending;
	struct list stale;
	size_t nslots;
	size_t count;
	uint64_t next_id;
	void (*on_free)(struct inode *n);
};

static uint64_t inode_mix(uint64_t x)
{
	x ^= x >> 32;
	x *= UINT64_C(0x9E3779B97F4A7C15);
	return x ^ x >> 29;
}

static uint64_t inode_hash_name(uint64_t parent, const char *name)
{
	uint64_t h = inode_mix(parent);

	for (; *name; name++)
		h = (h ^ (unsigned char)*name) * UINT64_C(0x100000001B3);
	return inode_mix(h);
}

static uint64_t inode_hash(const struct inode *n, enum inode_index by)
{
	switch (by) {
	case INODE_BY_ID:
		return inode_mix(n->id);
	case INODE_BY_INO:
		return inode_mix(n->ino);
	case INODE_BY_NAME:
		return inode_hash_name(n->parent->id, n->name);
	case INODE_INDEXES:
		break;
	}
	return 0;
}

static struct inode **inode_slot(
    struct inode_table *t, enum inode_index by, uint64_t hash)
{
	return &t->slots[by][hash & (t->nslots - 1)];
}

static void inode_link(
    struct inode_table *t, struct inode *n, enum inode_index by)
{
	struct inode **slot = inode_slot(t, by, inode_hash(n, by));

	n->next[by] = *slot;
	*slot = n;
}

static void inode_unlink(
    struct inode_table *t, struct inode *n, enum inode_index by)
{
	struct inode **p = inode_slot(t, by, inode_hash(n, by));

	while (*p && *p != n)
		p = &(*p)->next[by];
	if (*p)
		*p = n->next[by];
	n->next[by] = NULL;
}

/* Of several with one ino (page.h) that which has its name. */
static struct inode *inode_find(
    struct inode_table *t, enum inode_index by, uint64_t number)
{
	struct inode *n = *inode_slot(t, by, inode_mix(number)), *gone = NULL;

	for (; n; n = n->next[by]) {
		if ((by == INODE_BY_ID ? n->id : n->ino) != number)
			continue;
		if (by == INODE_BY_ID || !n->gone)
			return n;
		gone = n;
	}
	return gone;
}

static struct inode *inode_find_name(
    struct inode_table *t, const struct inode *parent, const char *name)
{
	uint64_t hash = inode_hash_name(parent->id, name);
	struct inode *n = *inode_slot(t, INODE_BY_NAME, hash);

	while (n && (n->parent != parent || strcmp(n->name, name) != 0))
		n = n->next[INODE_BY_NAME];
	return n;
}

/* Twice the slots, so that chains stay about one long. */
static void inode_grow(struct inode_table *t)
{
	size_t old_slots = t->nslots;

	t->nslots *= 2;
	for (int by = 0; by < INODE_INDEXES; by++) {
		struct inode **old = t->slots[by];

		t->slots[by] = tally_alloc(t->nslots * sizeof(*old));
		for (size_t i = 0; i < old_slots; i++) {
			for (struct inode *n = old[i], *next; n; n = next) {
				next = n->next[by];
				inode_link(t, n, (enum inode_index)by);
			}
		}
		free(old);
	}
}

/* After a change of its name. A note that is half written has no id. */
static void inode_note(struct inode *n)
{
	struct supervisor_inode *h = n->note;

	if (!h)
		h = n->note = supervisor_inode_new();
	if (!h)
		return;
	h->id = 0;
	atomic_thread_fence(memory_order_release);
	h->ino = n->ino;
	h->parent = n->parent->id;
	h->lookups = n->lookups;
	h->row = tree_number(n->row);
	h->gone = n->gone;
	h->is_blob = n->is_blob;
	h->is_cache = n->is_cache;
	(void)snprintf(h->name, sizeof(h->name), "%s", n->name);
	atomic_thread_fence(memory_order_release);
	h->id = n->id;
}

static struct inode *inode_new(
    struct inode_table *t, uint64_t id, struct inode *parent, const char *name)
{
	struct inode *n = tally_alloc(sizeof(*n));

	if (t->count >= t->nslots)
		inode_grow(t);
	t->count++;
	n->id = id;
	n->name = tally_strdup(name);
	n->parent = parent;
	n->is_blob = parent && parent->is_blob;
	n->is_cache = parent && parent->is_cache;
	if (parent)
		parent->children++;
	(void)pthread_mutex_init(&n->lock, NULL);
	list_init(&n->handles);
	list_init(&n->pending);
	list_init(&n->stale);
	list_init(&n->late);
	inode_link(t, n, INODE_BY_ID);
	return n;
}

struct inode_table *inode_table_new(
    const struct tree_row *root, void (*on_free)(struct inode *n))
{
	struct inode_table *t = tally_alloc(sizeof(*t));
	struct inode *n;

	(void)pthread_mutex_init(&t->lock, NULL);
	t->nslots = INODE_SLOTS_MIN;
	for (int by = 0; by < INODE_INDEXES; by++)
		t->slots[by] = tally_alloc(t->nslots * sizeof(struct inode *));
	t->next_id = INODE_DYNAMIC;
	t->on_free = on_free;
	list_init(&t->pending);
	list_init(&t->stale);
	n = inode_new(t, INODE_ROOT, NULL, "");
	n->row = root;
	n->refs = 1; /* of the table */
	return t;
}

static void inode_free(struct inode_table *t, struct inode *n)
{
	if (t->on_free)
		t->on_free(n);
	(void)pthread_mutex_destroy(&n->lock);
	free(n->name);
	free(n);
}

void inode_table_free(struct inode_table *t)
{
	if (!t)
		return;
	for (size_t i = 0; i < t->nslots; i++) {
		for (struct inode *n = t->slots[INODE_BY_ID][i], *next; n;
		     n = next) {
			next = n->next[INODE_BY_ID];
			inode_free(t, n);
		}
	}
	for (int by = 0; by < INODE_INDEXES; by++)
		free(t->slots[by]);
	(void)pthread_mutex_destroy(&t->lock);
	free(t);
}

static void inode_take_name(struct inode_table *t, struct inode *n)
{
	if (!n->named)
		return;
	inode_unlink(t, n, INODE_BY_NAME);
	n->named = false;
}

/* Take n out if nobody needs it, and then what only it kept. Returns a list
 * (by next[INODE_BY_ID]) for inode_reap, outside the lock. */
static struct inode *inode_release(struct inode_table *t, struct inode *n)
{
	struct inode *dead = NULL;

	while (n && !n->refs && !n->lookups && !n->children) {
		struct inode *parent = n->parent;

		inode_take_name(t, n);
		if (n->ino)
			inode_unlink(t, n, INODE_BY_INO);
		inode_unlink(t, n, INODE_BY_ID);
		list_del(&n->pending);
		supervisor_inode_free(n->note);
		list_del(&n->stale);
		t->count--;
		if (parent)
			parent->children--;
		n->next[INODE_BY_ID] = dead;
		dead = n;
		n = parent;
	}
	return dead;
}

static void inode_restore(struct inode_table *t, struct supervisor_inode *h)
{
	struct inode *n = inode_new(t, h->id, NULL, h->name);

	n->note = h;
	n->row = tree_numbered(h->row);
	n->ino = h->ino;
	n->gone = h->gone;
	n->is_blob = h->is_blob;
	n->is_name_kept = !h->is_blob; /* as far as anybody knows */
	n->foreign = 1;                /* likewise */
	n->is_cache = h->is_cache;
	n->lookups = h->lookups;
	if (n->id >= t->next_id)
		t->next_id = n->id + 1;
}

static void inode_restore_place(
    struct inode_table *t, struct supervisor_inode *h)
{
	struct inode *n = inode_find(t, INODE_BY_ID, h->id);

	n->parent = inode_find(t, INODE_BY_ID, h->parent);
	if (!n->parent) {
		n->parent = inode_find(t, INODE_BY_ID, INODE_ROOT);
		n->gone = true;
	}
	n->parent->children++;
	n->named = !n->gone;
	if (n->named)
		inode_link(t, n, INODE_BY_NAME);
	if (n->ino)
		inode_link(t, n, INODE_BY_INO);
	else if (!n->row)
		list_add_tail(&t->pending, &n->pending);
}

void inode_table_restore(struct inode_table *t)
{
	struct supervisor_inode *h;
	uint32_t at = 0;

	while ((h = supervisor_inode_next(&at)))
		inode_restore(t, h);
	at = 0;
	while ((h = supervisor_inode_next(&at)))
		inode_restore_place(t, h);
}

static void inode_reap(struct inode_table *t, struct inode *dead)
{
	while (dead) {
		struct inode *next = dead->next[INODE_BY_ID];

		inode_free(t, dead);
		dead = next;
	}
}

struct inode *inode_get(struct inode_table *t, uint64_t id)
{
	struct inode *n;

	(void)pthread_mutex_lock(&t->lock);
	n = inode_find(t, INODE_BY_ID, id);
	if (n)
		n->refs++;
	(void)pthread_mutex_unlock(&t->lock);
	return n;
}

void inode_put(struct inode_table *t, struct inode *n)
{
	struct inode *dead;

	if (!n)
		return;
	(void)pthread_mutex_lock(&t->lock);
	tally_assert(n->refs > 0);
	n->refs--;
	dead = inode_release(t, n);
	(void)pthread_mutex_unlock(&t->lock);
	inode_reap(t, dead);
}

static void inode_add_stale(struct inode_table *t, struct inode *n)
{
	if (n->lookups && list_empty(&n->stale))
		list_add_tail(&t->stale, &n->stale);
}

/* n has lost its name to somebody else. */
static void inode_displace(struct inode_table *t, struct inode *n)
{
	inode_take_name(t, n);
	n->gone = true;
	if (n->note)
		n->note->gone = true;
	inode_add_stale(t, n);
}

static bool inode_leads_to(const struct inode *n, const struct inode *below)
{
	while (below && below != n)
		below = below->parent;
	return below;
}

/* Others have moved a directory, parent, out of n and n into it. So what led
 * from n to it is of the past, and would be a circle. */
static void inode_cut(
    struct inode_table *t, struct inode *n, struct inode *parent)
{
	struct inode *x = parent, *root = n;

	while (x->parent != n)
		x = x->parent;
	while (root->parent)
		root = root->parent;
	inode_displace(t, x);
	n->children--;
	root->children++;
	x->parent = root;
}

/* Give n the name; its old parent may have been kept by n alone. */
static struct inode *inode_place(struct inode_table *t, struct inode *n,
    struct inode *parent, const char *name)
{
	struct inode *old = inode_find_name(t, parent, name);
	struct inode *was = n->parent;

	if (old == n || n == parent) {
		n->gone = false;
		return NULL;
	}
	if (inode_leads_to(n, parent))
		inode_cut(t, n, parent);
	if (old)
		inode_displace(t, old);
	inode_take_name(t, n);
	if (strcmp(n->name, name) != 0) {
		free(n->name);
		n->name = tally_strdup(name);
	}
	parent->children++;
	n->parent = parent;
	was->children--;
	inode_link(t, n, INODE_BY_NAME);
	n->named = true;
	n->gone = false;
	inode_note(n);
	return inode_release(t, was);
}

static uint64_t inode_pick_id(
    struct inode_table *t, const struct inode_where *w)
{
	if (w->id && !inode_find(t, INODE_BY_ID, w->id))
		return w->id;
	if (w->ino > INODE_ROOT && w->ino < INODE_PRIVATE &&
	    !inode_find(t, INODE_BY_ID, w->ino))
		return w->ino;
	return t->next_id++;
}

static bool inode_is_implicit(uint64_t ino)
{
	return ino >= INODE_IMPLICIT && ino < INODE_PRIVATE;
}

static void inode_renumber(struct inode_table *t, struct inode *n, uint64_t ino)
{
	if (!inode_is_implicit(n->ino))
		return;
	inode_unlink(t, n, INODE_BY_INO);
	n->ino = ino;
	inode_link(t, n, INODE_BY_INO);
	if (n->note)
		n->note->ino = ino;
}

void inode_explicit(struct inode_table *t, struct inode *n, uint64_t ino)
{
	(void)pthread_mutex_lock(&t->lock);
	if (!inode_find(t, INODE_BY_INO, ino))
		inode_renumber(t, n, ino);
	(void)pthread_mutex_unlock(&t->lock);
}

uint64_t inode_show_ino(const struct inode *n, uint64_t ino)
{
	return inode_is_implicit(ino) || inode_is_implicit(n->id) ? n->id : ino;
}

/* Others have moved n, and the kernel may keep its old name, too. Two names of
 * one inode are hard links to it: a rename of one to the other does nothing,
 * and what is opened by the old one is whatever n is now. */
static bool inode_is_left(const struct inode *n, const struct inode_where *w)
{
	return w->answered && !w->is_dir && n->lookups && !n->opens;
}

static struct inode *inode_known(
    struct inode_table *t, const struct inode_where *w)
{
	struct inode *n = inode_find_name(t, w->parent, w->name);
	struct inode *by_ino;

	if (w->answered && n && !n->ino && !n->row)
		return n;
	if (w->ino) {
		by_ino = inode_find(t, INODE_BY_INO, w->ino);
		if (by_ino && by_ino != n && inode_is_left(by_ino, w)) {
			inode_displace(t, by_ino);
			return NULL;
		}
		/* an implicit number is made of the path: after a rename it is
		 * still that of the old one, where there may be another */
		if (by_ino && (by_ino == n || !inode_is_implicit(w->ino)))
			return w->unshared && by_ino->opens ? NULL : by_ino;
		if (!n || !w->is_dir || !inode_is_implicit(n->ino))
			return NULL;
		inode_renumber(t, n, w->ino);
		return n;
	}
	if (n && (n->row != w->row || n->ino || (w->unshared && n->opens)))
		return NULL;
	return n;
}

struct inode *inode_enter(struct inode_table *t, const struct inode_where *w)
{
	struct inode *n, *dead;

	(void)pthread_mutex_lock(&t->lock);
	n = inode_known(t, w);
	if (!n) {
		n = inode_new(t, inode_pick_id(t, w), w->parent, w->name);
		n->row = w->row;
		n->is_blob =
		    n->is_blob || (n->row && n->row->kind == TREE_BLOBS);
		n->is_cache =
		    n->is_cache || (n->row && n->row->kind == TREE_CACHE);
		n->ino = w->ino;
		if (n->ino)
			inode_link(t, n, INODE_BY_INO);
		else if (!n->row)
			list_add_tail(&t->pending, &n->pending);
	}
	n->refs++;
	dead = inode_place(t, n, w->parent, w->name);
	(void)pthread_mutex_unlock(&t->lock);
	inode_reap(t, dead);
	return n;
}

void inode_rename(struct inode_table *t, struct inode *n, struct inode *parent,
    const char *name)
{
	struct inode *dead;

	(void)pthread_mutex_lock(&t->lock);
	dead = inode_place(t, n, parent, name);
	(void)pthread_mutex_unlock(&t->lock);
	inode_reap(t, dead);
}

struct inode *inode_entry(struct inode_table *t, uint64_t ino)
{
	struct inode *n;

	(void)pthread_mutex_lock(&t->lock);
	n = inode_find(t, INODE_BY_INO, ino);
	if (n)
		n->refs++;
	(void)pthread_mutex_unlock(&t->lock);
	return n;
}

struct inode *inode_child(
    struct inode_table *t, const struct inode *parent, const char *name)
{
	struct inode *n;

	(void)pthread_mutex_lock(&t->lock);
	n = inode_find_name(t, parent, name);
	if (n)
		n->refs++;
	(void)pthread_mutex_unlock(&t->lock);
	return n;
}

bool inode_looked_up(struct inode_table *t, struct inode *n)
{
	bool is_first;

	(void)pthread_mutex_lock(&t->lock);
	is_first = n->lookups++ == 0;
	if (n->note)
		n->note->lookups = n->lookups;
	(void)pthread_mutex_unlock(&t->lock);
	return is_first;
}

void inode_forget(struct inode_table *t, uint64_t id, uint64_t count)
{
	struct inode *dead = NULL;
	struct inode *n;

	(void)pthread_mutex_lock(&t->lock);
	n = inode_find(t, INODE_BY_ID, id);
	if (n) {
		n->lookups -= count < n->lookups ? count : n->lookups;
		if (n->note)
			n->note->lookups = n->lookups;
		dead = inode_release(t, n);
	}
	(void)pthread_mutex_unlock(&t->lock);
	inode_reap(t, dead);
}

void inode_opened(struct inode_table *t, struct inode *n, bool open)
{
	(void)pthread_mutex_lock(&t->lock);
	n->opens += open ? 1u : -1u;
	(void)pthread_mutex_unlock(&t->lock);
}

void inode_settle(struct inode_table *t, struct inode *n, uint64_t ino)
{
	(void)pthread_mutex_lock(&t->lock);
	/* A listing may have entered the new entry before we came here: then
	 * two node ids stand for it, which only costs memory. */
	if (!n->ino && ino) {
		n->ino = ino;
		inode_link(t, n, INODE_BY_INO);
		list_del(&n->pending);
		if (n->note)
			n->note->ino = ino;
	}
	(void)pthread_mutex_unlock(&t->lock);
}

void inode_move(struct inode_table *t, struct inode *from_dir, const char *from,
    struct inode *to_dir, const char *to)
{
	struct inode *dead = NULL;
	struct inode *n, *old;

	(void)pthread_mutex_lock(&t->lock);
	n = inode_find_name(t, from_dir, from);
	old = inode_find_name(t, to_dir, to);
	if (n)
		dead = inode_place(t, n, to_dir, to);
	else if (old)
		inode_displace(t, old);
	(void)pthread_mutex_unlock(&t->lock);
	inode_reap(t, dead);
}

void inode_exchange(struct inode_table *t, struct inode *a, struct inode *a_dir,
    const char *a_name, struct inode *b, struct inode *b_dir,
    const char *b_name)
{
	struct inode *dead[3] = {NULL};

	(void)pthread_mutex_lock(&t->lock);
	/* unless who has looked in between has found it there */
	if (a && inode_find_name(t, b_dir, b_name) != a)
		dead[0] = inode_place(t, a, b_dir, ""); /* nobody's name */
	if (b)
		dead[1] = inode_place(t, b, a_dir, a_name);
	if (a)
		dead[2] = inode_place(t, a, b_dir, b_name);
	(void)pthread_mutex_unlock(&t->lock);
	for (int i = 0; i < 3; i++)
		inode_reap(t, dead[i]);
}

void inode_unlinked(
    struct inode_table *t, const struct inode *parent, const char *name)
{
	struct inode *n;

	(void)pthread_mutex_lock(&t->lock);
	n = inode_find_name(t, parent, name);
	if (n)
		inode_displace(t, n);
	(void)pthread_mutex_unlock(&t->lock);
}

static bool inode_is_below(const struct inode *n, const struct inode *dir)
{
	for (; n && !n->gone; n = n->parent)
		if (n->parent == dir)
			return true;
	return false;
}

bool inode_has_pending(struct inode_table *t, const struct inode *dir)
{
	bool has = false;

	(void)pthread_mutex_lock(&t->lock);
	list_each(p, &t->pending)
	{
		has = inode_is_below(list_of(p, struct inode, pending), dir);
		if (has)
			break;
	}
	(void)pthread_mutex_unlock(&t->lock);
	return has;
}

void inode_pending_names(
    struct inode_table *t, const struct inode *dir, struct tally_buf *out)
{
	(void)pthread_mutex_lock(&t->lock);
	list_each(p, &t->pending)
	{
		const struct inode *n = list_of(p, struct inode, pending);

		if (n->parent != dir || n->gone)
			continue;
		tally_buf_le64(out, n->id);
		tally_buf_str(out, n->name);
		tally_buf_u8(out, 0);
	}
	(void)pthread_mutex_unlock(&t->lock);
}

void inode_set_gone(struct inode_table *t, struct inode *n)
{
	(void)pthread_mutex_lock(&t->lock);
	inode_displace(t, n);
	(void)pthread_mutex_unlock(&t->lock);
}

bool inode_is_gone(struct inode_table *t, const struct inode *n)
{
	bool gone;

	(void)pthread_mutex_lock(&t->lock);
	gone = n->gone;
	(void)pthread_mutex_unlock(&t->lock);
	return gone;
}

bool inode_is_told(struct inode_table *t, const struct inode *n)
{
	bool told;

	(void)pthread_mutex_lock(&t->lock);
	told = n->lookups != 0;
	(void)pthread_mutex_unlock(&t->lock);
	return told;
}

uint64_t inode_ino(struct inode_table *t, const struct inode *n)
{
	uint64_t ino;

	(void)pthread_mutex_lock(&t->lock);
	ino = n->ino;
	(void)pthread_mutex_unlock(&t->lock);
	return ino;
}

struct inode *inode_parent(struct inode_table *t, const struct inode *n)
{
	struct inode *parent;

	(void)pthread_mutex_lock(&t->lock);
	parent = n->parent;
	if (parent)
		parent->refs++;
	(void)pthread_mutex_unlock(&t->lock);
	return parent;
}

/* From the keys directory down; nothing of it is longer than a path. *top, if
 * asked for, becomes that directory, and names that are lost count, too. */
static int inode_put_path(
    const struct inode *n, struct tally_buf *out, struct inode **top)
{
	const struct inode *chain[TALLY_PATH_MAX];
	size_t depth = 0;

	for (; !n->row; n = n->parent) {
		if (n->gone && !top)
			return TALLY_ESTALE;
		if (depth == TALLY_PATH_MAX)
			return TALLY_ENAMETOOLONG;
		chain[depth++] = n;
		if (top)
			*top = n->parent;
	}
	while (depth) {
		tally_buf_str(out, chain[--depth]->name);
		if (depth)
			tally_buf_u8(out, '/');
	}
	return 0;
}

int inode_path(struct inode_table *t, const struct inode *n, const char *name,
    struct tally_buf *out)
{
	int err;

	(void)pthread_mutex_lock(&t->lock);
	err = inode_put_path(n, out, NULL);
	(void)pthread_mutex_unlock(&t->lock);
	if (err || !name)
		return err ? err : out->err;
	if (out->len)
		tally_buf_u8(out, '/');
	tally_buf_str(out, name);
	if (out->len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	return out->err;
}

struct inode *inode_trail(
    struct inode_table *t, const struct inode *n, struct tally_buf *out)
{
	struct inode *top = NULL;

	(void)pthread_mutex_lock(&t->lock);
	if (inode_put_path(n, out, &top))
		top = NULL;
	if (top)
		top->refs++;
	(void)pthread_mutex_unlock(&t->lock);
	return top;
}

struct inode *inode_nearest(
    struct inode_table *t, struct tally_bytes path, bool *out_is_it)
{
	struct inode *n, *next;
	char name[TALLY_NAME_MAX + 1];

	(void)pthread_mutex_lock(&t->lock);
	n = inode_find_name(t, inode_find(t, INODE_BY_ID, INODE_ROOT), "keys");
	for (next = n; next && path.len;) {
		const uint8_t *slash = memchr(path.p, '/', path.len);
		size_t len = slash ? (size_t)(slash - path.p) : path.len;

		if (len > TALLY_NAME_MAX)
			break;
		memcpy(name, path.p, len);
		name[len] = '\0';
		next = inode_find_name(t, n, name);
		if (next) {
			n = next;
			len += slash != NULL;
			path = tally_bytes(path.p + len, path.len - len);
		}
	}
	if (n)
		n->refs++;
	(void)pthread_mutex_unlock(&t->lock);
	*out_is_it = path.len == 0;
	return n;
}

int inode_last_path(struct inode_table *t, const struct inode *n, uint64_t *dir,
    struct tally_buf *out)
{
	int err;

	(void)pthread_mutex_lock(&t->lock);
	*dir = n->parent->ino;
	err = inode_put_path(n->parent, out, NULL);
	if (out->len)
		tally_buf_u8(out, '/');
	tally_buf_str(out, n->name);
	(void)pthread_mutex_unlock(&t->lock);
	return err ? err : out->err;
}

void inode_set_stale(struct inode_table *t, struct inode *n)
{
	(void)pthread_mutex_lock(&t->lock);
	inode_add_stale(t, n);
	(void)pthread_mutex_unlock(&t->lock);
}

void inode_take_stale(struct inode_table *t, struct list *out)
{
	list_init(out);
	(void)pthread_mutex_lock(&t->lock);
	list_splice_tail(out, &t->stale);
	(void)pthread_mutex_unlock(&t->lock);
}

struct inode *inode_pop_stale(
    struct inode_table *t, struct list *stale, bool *out_above)
{
	struct inode *n = NULL;
	struct list *p;

	(void)pthread_mutex_lock(&t->lock);
	p = list_pop(stale);
	if (p) {
		n = list_of(p, struct inode, stale);
		n->refs++;
		*out_above = n->children > 0;
	}
	(void)pthread_mutex_unlock(&t->lock);
	return n;
}

void inode_each(struct inode_table *t,
    void (*on_inode)(struct inode *n, void *arg), void *arg)
{
	struct inode **all;
	size_t count = 0;

	(void)pthread_mutex_lock(&t->lock);
	all = tally_alloc(t->count * sizeof(*all));
	for (size_t i = 0; i < t->nslots; i++) {
		for (struct inode *n = t->slots[INODE_BY_ID][i]; n;
		     n = n->next[INODE_BY_ID]) {
			n->refs++;
			all[count++] = n;
		}
	}
	(void)pthread_mutex_unlock(&t->lock);
	for (size_t i = 0; i < count; i++) {
		on_inode(all[i], arg);
		inode_put(t, all[i]);
	}
	free(all);
}

size_t inode_count(struct inode_table *t)
{
	size_t n;

	(void)pthread_mutex_lock(&t->lock);
	n = t->count;
	(void)pthread_mutex_unlock(&t->lock);
	return n;
}
