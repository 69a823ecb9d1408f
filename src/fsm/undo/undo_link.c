// SPDX-License-Identifier: Apache-2.0
/* Hard links in a revert or restore; see invariant 7 in undo.h.
 *
 * Items whose targets are the same version of one file form a *family*, and end
 * up as the names of one inode. That is an existing inode, the *host*, if this
 * changes the content of no name outside the plan; otherwise it is a new one.
 * An inode hosts at most one family. A member that has another inode now is
 * flagged UNDO_RELINKED, which means that it is removed and added again.
 *
 * Equal entries need not be the same file. A family therefore joins an inode
 * that none of its members has only if its target had several names, which
 * excludes directories, and if no other item needs that inode for itself. */
#include <config.h>

#include "fsm/undo/undo_priv.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

enum { RENAMES_MAX = 16 }; /* followed for one name; see offer_renamed */

struct family {
	struct undo_link *first, *end;
};

static struct undo_link *links_of(const struct undo_plan *p, size_t *out_count)
{
	*out_count = p->links.len / sizeof(struct undo_link);
	return (void *)p->links.p;
}

/* Hash what the names of one file share, and stage_entry_eq compares. */
static int family_hash(const struct undo_item *i, struct entry wanted,
    uint8_t out[UNDO_FAMILY_LEN])
{
	struct tally_buf b = tally_buf(SIZE_MAX);
	int err;

	tally_buf_put(
	    &b, i->key.p, wanted.links ? ENTRY_KEY_HEAD_LEN : i->key.len);
	wanted.revision = wanted.create_revision = wanted.version = 0;
	wanted.ctime_ns = 0;
	wanted.generation = 0;
	wanted.links = 0;
	tally_buf_u8(&b, 0);
	entry_encode(&wanted, &b);
	err = b.err;
	if (!err)
		(void)crypto_generichash(
		    out, UNDO_FAMILY_LEN, b.p, b.len, NULL, 0);
	tally_buf_fini(&b);
	return err;
}

int undo_link_add(struct undo_plan *p, struct undo_item *i,
    const struct entry *cur, const struct entry *wanted)
{
	struct undo_link l = {.item = i,
	    .ino_now = cur->ino,
	    .ino_wanted = wanted ? wanted->ino : 0,
	    .action = i->action};
	int err = 0;

	if (!cur->links && !(wanted && wanted->links))
		return 0;
	i->flags |= UNDO_LINKED;
	if (wanted)
		err = family_hash(i, *wanted, l.family);
	tally_buf_put(&p->links, &l, sizeof(l));
	return err ? err : p->links.err;
}

/* --- planning */

static bool is_left_alone(const struct undo_item *i)
{
	return !i || i->conflict || i->flags & UNDO_SKIPPED;
}

static bool is_member(const struct undo_link *l)
{
	return l->item->kind_wanted && !is_left_alone(l->item);
}

static bool has_member(struct family f, const struct undo_item *i)
{
	for (const struct undo_link *l = f.first; l < f.end; l++)
		if (l->item == i)
			return is_member(l);
	return false;
}

/* Return true if the inode of i, which may be NULL, is not available as a host.
 * A selected path without links has no family, and retains or frees its own. */
static bool is_taken(const struct undo_item *i)
{
	if (!i)
		return false;
	if (i->flags & UNDO_HOSTS)
		return true;
	return i->flags & UNDO_SELECTED && !(i->flags & UNDO_LINKED) &&
	       !is_left_alone(i);
}

/* Advance f, which is initially zero. Returns false at the end. */
static bool family_next(const struct undo_plan *p, struct family *f)
{
	size_t count;
	struct undo_link *all = links_of(p, &count);

	f->first = f->end = f->end ? f->end : all;
	while (f->end < all + count && f->end - f->first < ENTRY_NAMES_MAX &&
	       !memcmp(f->first->family, f->end->family, UNDO_FAMILY_LEN))
		f->end++;
	return f->first < f->end;
}

/* Check whether the inode with these names can host the family of l. */
static int can_host(struct undo_plan *p, struct family f,
    const struct undo_link *l, struct tally_bytes names, bool *out)
{
	struct tally_bytes key, any = {NULL, 0};
	ptrdiff_t total = f.end - f.first;
	bool must_be_equal = false;
	struct fsm_entry cur;
	struct entry wanted = {0};
	int err;

	*out = false;
	while (entry_names_take(&names, &key)) {
		const struct undo_item *i = undo_find(p, key);

		if (is_taken(i))
			return 0;
		any = key;
		if (!has_member(f, i) && (is_left_alone(i) || !i->action)) {
			must_be_equal = true;
			total++;
		}
	}
	if (!any.len || total > ENTRY_NAMES_MAX)
		return 0;
	err = undo_current(p, any, &cur);
	if (!err)
		err = undo_target(p, l->item, &wanted);
	if (err || cur.e.kind != wanted.kind ||
	    (must_be_equal && !stage_entry_eq(&cur.e, &wanted)))
		return err;
	/* An inode that no member has now is worth joining only if it stays. */
	*out = cur.e.ino == l->ino_now || (must_be_equal && wanted.links);
	return 0;
}

static int try_host(struct undo_plan *p, struct family f,
    const struct undo_link *l, uint64_t ino)
{
	struct tally_bytes names, key;
	bool can = false;
	int err = query_names(p->txn, ino, &names);

	if (!err)
		err = can_host(p, f, l, names, &can);
	if (err || !can)
		return err;
	f.first->host = ino;
	while (entry_names_take(&names, &key)) {
		struct undo_item *i = undo_find(p, key);

		if (i)
			i->flags |= UNDO_HOSTS;
	}
	return 0;
}

/* These offer an inode to the family of the member l. */
typedef int offer_fn(
    struct undo_plan *p, struct family f, const struct undo_link *l);

/* The one that it had, if it still has it or brings it back from a path. */
static int offer_own(
    struct undo_plan *p, struct family f, const struct undo_link *l)
{
	const bool has_it =
	    l->item->from != UNDO_NO_ITEM || l->ino_now == l->ino_wanted;

	return has_it && l->ino_wanted ? try_host(p, f, l, l->ino_wanted) : 0;
}

/* The one that it had, if a name in the scope of a restore has had it all
 * along. Moving a directory does not change the other names of its files, so
 * they are not selected. A restore has one point in time, and therefore no
 * other family wants this inode. */
static int offer_unchanged(
    struct undo_plan *p, struct family f, const struct undo_link *l)
{
	struct tally_bytes names, key;
	int err;

	if (p->op.type != CMD_RESTORE)
		return 0;
	err = query_names(p->txn, l->ino_wanted, &names);
	while (!err && entry_names_take(&names, &key))
		if (!undo_find(p, key) &&
		    !memcmp(key.p, l->item->key.p, ENTRY_KEY_HEAD_LEN) &&
		    tally_path_within(entry_key_path(key), p->op.key))
			return try_host(p, f, l, l->ino_wanted);
	return err;
}

/* Those at the paths that the selected renames took it to. The file has another
 * number there if it was removed and brought back in the meantime. */
static int offer_renamed(
    struct undo_plan *p, struct family f, const struct undo_link *l)
{
	struct history_id from = {l->item->target + 1, 0};
	const struct undo_item *i = l->item;
	int err = 0;

	if (!(i->flags & UNDO_MOVED))
		return 0;
	for (int n = 0; !err && !f.first->host && n < RENAMES_MAX; n++) {
		uint8_t buf[ENTRY_KEY_MAX];
		struct history_change c;
		struct fsm_entry cur;

		err =
		    history_departure(p->txn, i->key, l->ino_wanted, from, &c);
		if (err || c.kind != HISTORY_MOVE_OUT)
			break;
		from = history_after_rename(&c);
		i = undo_find(
		    p, entry_key(buf, c.space, undo_tenant(i), c.other));
		if (!i || !(i->flags & UNDO_MOVED))
			break;
		err = undo_current(p, i->key, &cur);
		if (!err && cur.e.links)
			err = try_host(p, f, l, cur.e.ino);
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* The one that it has now. */
static int offer_current(
    struct undo_plan *p, struct family f, const struct undo_link *l)
{
	return l->ino_now ? try_host(p, f, l, l->ino_now) : 0;
}

static int find_hosts(struct undo_plan *p, offer_fn *offer)
{
	int err = 0;

	for (struct family f = {0}; !err && family_next(p, &f);)
		for (const struct undo_link *l = f.first;
		     !err && !f.first->host && l < f.end; l++)
			if (is_member(l))
				err = offer(p, f, l);
	return err;
}

static int on_compare_families(const void *a, const void *b)
{
	const struct undo_link *x = a, *y = b;
	const int order = memcmp(x->family, y->family, UNDO_FAMILY_LEN);

	return order ? order : (x->item > y->item) - (x->item < y->item);
}

int undo_link_plan(struct undo_plan *p)
{
	size_t count;
	struct undo_link *all = links_of(p, &count);
	int err;

	if (!count)
		return 0;
	qsort(all, count, sizeof(*all), on_compare_families);
	for (struct undo_link *l = all; l < all + count; l++) {
		l->host = 0;
		if (!l->item->conflict && l->ino_now)
			l->item->action = l->action;
	}
	err = find_hosts(p, offer_own);
	if (!err)
		err = find_hosts(p, offer_unchanged);
	if (!err)
		err = find_hosts(p, offer_renamed);
	if (!err)
		err = find_hosts(p, offer_current);
	for (struct family f = {0}; !err && family_next(p, &f);)
		for (struct undo_link *l = f.first; l < f.end; l++) {
			l->item->family = (uint32_t)(f.first - all);
			if (!is_member(l) || !l->ino_now ||
			    l->ino_now == f.first->host)
				continue;
			l->item->flags |= UNDO_RELINKED;
			l->item->action = UNDO_CHANGE;
		}
	return err;
}

uint64_t *undo_link_host(const struct undo_plan *p, const struct undo_item *i)
{
	size_t count;

	return &links_of(p, &count)[i->family].host;
}

/* --- the affected inodes */

static int on_compare_inodes(const void *a, const void *b)
{
	const struct undo_link *x = a, *y = b;

	return (x->host > y->host) - (x->host < y->host);
}

int undo_link_each(struct undo_plan *p, undo_inode_fn *fn, void *arg)
{
	size_t count;
	const struct undo_link *all = links_of(p, &count);
	struct undo_link *inodes;
	struct tally_buf b = tally_buf(SIZE_MAX);
	int err;

	for (size_t n = 0; n < count; n++) {
		struct undo_link l = {.item = all[n].item};

		if (!undo_applies(l.item))
			continue;
		if ((l.host = all[n].ino_now))
			tally_buf_put(&b, &l, sizeof(l));
		if (l.item->kind_wanted &&
		    (l.host = *undo_link_host(p, l.item)))
			tally_buf_put(&b, &l, sizeof(l));
	}
	inodes = (void *)b.p;
	count = b.len / sizeof(*inodes);
	if (count)
		qsort(inodes, count, sizeof(*inodes), on_compare_inodes);
	err = b.err;
	for (size_t n = 0; !err && n < count; n++)
		if (!n || inodes[n].host != inodes[n - 1].host)
			err = fn(p, inodes[n].item, inodes[n].host, arg);
	tally_buf_fini(&b);
	return err;
}
