// SPDX-License-Identifier: Apache-2.0
/* The hash table of last-modified indexes. */
#include <config.h>

#include "daemon/apply/modified_index.h"

#include <string.h>

static size_t key_slot(struct tally_bytes key)
{
	uint64_t h = UINT64_C(0xcbf29ce484222325);

	for (size_t i = 0; i < key.len; i++)
		h = (h ^ key.p[i]) * UINT64_C(0x100000001b3);
	return (h ^ h >> 32) % MODIFIED_INDEX_SLOTS;
}

void modified_index_add(
    struct modified_index *t, uint64_t index, struct tally_bytes key)
{
	const uint8_t *slash;

	do {
		_Atomic uint64_t *slot = &t->slots[key_slot(key)];

		/* A redo executes older entries again. */
		if (atomic_load(slot) < index)
			atomic_store_explicit(
			    slot, index, memory_order_release);
		slash = key.len ? memrchr(key.p, '/', key.len) : NULL;
		key.len = slash ? (size_t)(slash - key.p) : 0;
	} while (slash);
}

void modified_index_add_all(struct modified_index *t, uint64_t index)
{
	atomic_store(&t->all, index);
}

uint64_t modified_index_last(
    const struct modified_index *t, struct tally_bytes key)
{
	uint64_t all = atomic_load(&t->all);
	uint64_t last = atomic_load(&t->slots[key_slot(key)]);

	return last > all ? last : all;
}
