/* SPDX-License-Identifier: Apache-2.0
 *
 * The layout of LMDB's pages (data format 1, native byte order).
 */
#ifndef TALLY_STORE_PAGE_FORMAT_H
#define TALLY_STORE_PAGE_FORMAT_H

#include <stddef.h>
#include <stdint.h>

enum {
	TYPE_BRANCH = 1,
	TYPE_LEAF = 2,
	TYPE_OVERFLOW = 4,
	TYPE_META = 8,
	TYPE_MASK = 0xff,
	NODE_OVERFLOW = 1, /* the node holds the number of an overflow page */
	NODE_TREE = 2,     /* the node holds a struct page_tree */
	PAGE_SIZE_MIN = 4096,
	PAGE_SIZE_MAX = 32768,
	DEPTH_MAX = 32,
};

struct page_head {
	size_t number;
	uint16_t unused;
	uint16_t type;
	union {
		struct {
			uint16_t slots_end;
			uint16_t nodes_start;
		};
		uint32_t span; /* pages of an overflow value */
	};
};

struct node_head {
	uint32_t size;  /* leaf: value length; branch: child page, low bits */
	uint16_t flags; /* branch: child page, high bits */
	uint16_t key_len;
};

/* Return the page to which a node of a branch page refers. */
static inline uint64_t node_child(const struct node_head *node)
{
	if (sizeof(size_t) > sizeof(node->size))
		return (uint64_t)node->flags << 32 | node->size;
	return node->size;
}

#endif
