// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/inode_hash.h"

#include <stdlib.h>

#include "base/hash.h"
#include "base/mem.h"

enum { SLOTS_MIN = 256 }; /* a power of two */

static size_t slot_of(const struct inode_hash *h, uint64_t key)
{
	key *= UINT64_C(0x9E3779B97F4A7C15);
	return (key ^ key >> 32) & (h->nslots - 1);
}

uint64_t inode_hash_name(const struct inode *dir, const char *name)
{
	return tally_hash_add(dir->id, tally_bytes_str(name));
}

uint64_t inode_hash_key(const struct inode *n, enum inode_index by)
{
	if (by == INODE_BY_NAME)
		return inode_hash_name(n->parent, n->name);
	return by == INODE_BY_ID ? n->id : n->ino;
}

void inode_hash_add(struct inode_hash *h, struct inode *n, enum inode_index by)
{
	struct inode **slot = &h->slots[by][slot_of(h, inode_hash_key(n, by))];

	n->next[by] = *slot;
	n->indexed[by] = true;
	*slot = n;
}

void inode_hash_remove(
    struct inode_hash *h, struct inode *n, enum inode_index by)
{
	struct inode **p;

	if (!n->indexed[by])
		return;
	p = &h->slots[by][slot_of(h, inode_hash_key(n, by))];
	while (*p && *p != n)
		p = &(*p)->next[by];
	if (*p)
		*p = n->next[by];
	n->indexed[by] = false;
}

struct inode *inode_hash_chain(
    const struct inode_hash *h, enum inode_index by, uint64_t key)
{
	return h->slots[by][slot_of(h, key)];
}

struct inode *inode_hash_next(const struct inode_hash *h, const struct inode *n)
{
	struct inode *next = n ? n->next[INODE_BY_ID] : NULL;
	size_t slot = n ? slot_of(h, n->id) + 1 : 0;

	while (!next && slot < h->nslots)
		next = h->slots[INODE_BY_ID][slot++];
	return next;
}

static void resize(struct inode_hash *h, size_t nslots)
{
	const size_t old_count = h->nslots;

	h->nslots = nslots;
	for (enum inode_index by = 0; by < INODE_INDEXES; by++) {
		struct inode **old = h->slots[by];

		h->slots[by] = tally_alloc(nslots * sizeof(*old));
		for (size_t i = 0; i < old_count; i++)
			for (struct inode *n = old[i], *next; n; n = next) {
				next = n->next[by];
				inode_hash_add(h, n, by);
			}
		free(old);
	}
}

void inode_hash_fit(struct inode_hash *h, size_t count)
{
	size_t nslots = h->nslots ? h->nslots : SLOTS_MIN;

	while (nslots < count)
		nslots *= 2;
	/* The margin keeps a varying count from resizing them every time. */
	while (nslots > SLOTS_MIN && nslots / 4 > count)
		nslots /= 2;
	if (nslots != h->nslots)
		resize(h, nslots);
}

void inode_hash_fini(struct inode_hash *h)
{
	for (enum inode_index by = 0; by < INODE_INDEXES; by++)
		free(h->slots[by]);
}
