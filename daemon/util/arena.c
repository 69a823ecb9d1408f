// SPDX-License-Identifier: Apache-2.0
/* The bump allocator. */
#include <config.h>

#include "daemon/util/arena.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"

enum { ARENA_BLOCK = 512 };

struct arena_block {
	struct arena_block *next;
	max_align_t data[];
};

void *arena_alloc(struct arena *a, size_t size)
{
	const size_t align = alignof(max_align_t);
	void *p;

	size = (MAX(size, 1) + align - 1) / align * align;
	if (size > a->left) {
		const size_t len = MAX(size, ARENA_BLOCK);
		struct arena_block *b = tally_alloc(sizeof(*b) + len);

		b->next = a->blocks;
		*a = (struct arena){b, (uint8_t *)b->data, len};
	}
	p = a->next;
	a->next += size;
	a->left -= size;
	return p;
}

struct tally_bytes arena_copy(struct arena *a, struct tally_bytes in)
{
	void *p = arena_alloc(a, in.len + 1);

	if (in.len)
		memcpy(p, in.p, in.len);
	return tally_bytes(p, in.len);
}

const char *arena_string(struct arena *a, struct tally_bytes in)
{
	return (const char *)arena_copy(a, in).p;
}

void arena_fini(struct arena *a)
{
	for (struct arena_block *b = a->blocks, *next; b; b = next) {
		next = b->next;
		free(b);
	}
	*a = (struct arena){0};
}
