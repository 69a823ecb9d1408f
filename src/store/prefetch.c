// SPDX-License-Identifier: Apache-2.0
/* Prefetching in the order of the file, and in the order of a tree. */
#include <config.h>

#include "store/prefetch.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/memory_limit.h"
#include "store/page_format.h"

enum {
	ADVICE_MIN_BYTES = 128 << 10, /* the kernel's default read-ahead */
	EXTENT_BYTES = 1 << 20,
	/* A disk transfers about this many pages in the time of one request. */
	PAGES_PER_REQUEST = 64,
};

/* --- in the order of the file */

void prefetch_range(int fd, uint64_t offset, uint64_t len)
{
	/* The kernel silently truncates advice to a limit of the device. */
	for (uint64_t at = 0; at < len; at += ADVICE_MIN_BYTES)
		(void)posix_fadvise(fd, (off_t)(offset + at), (off_t)(len - at),
		    POSIX_FADV_WILLNEED);
}

bool prefetch_file(
    int fd, uint64_t wanted_bytes, store_cancel_fn is_cancelled, void *arg)
{
	struct stat st;
	uint64_t size;
	uint8_t byte;

	if (fstat(fd, &st) < 0)
		return false;
	size = (uint64_t)st.st_size;
	if (wanted_bytes < size / PAGES_PER_REQUEST)
		return false;
	/* The other half is for the process, and for what the scan writes. */
	if (size > tally_memory_limit() / 2)
		return false;
	prefetch_range(fd, 0, EXTENT_BYTES);
	for (uint64_t at = 0; at < size; at += EXTENT_BYTES) {
		if (is_cancelled && is_cancelled(arg))
			return false;
		prefetch_range(fd, at + EXTENT_BYTES, EXTENT_BYTES);
		/* Wait, or the log's syncs would queue after the whole file. */
		if (pread(fd, &byte, 1, (off_t)at) < 0)
			return false;
	}
	return true;
}

/* --- in the order of a tree */

struct batch {
	struct prefetch *scan;
	size_t wanted, passed, visited; /* pages */
	uint64_t first, end; /* adjacent pages that are yet to be requested */
};

struct node {
	struct tally_bytes key;
	uint64_t first; /* a child page, or the start of a long value */
	size_t pages;   /* that the scan reads there */
};

static void batch_flush(struct batch *b)
{
	const struct prefetch *p = b->scan;

	prefetch_range(
	    p->fd, b->first * p->page_size, (b->end - b->first) * p->page_size);
	b->first = b->end;
}

static void batch_add(struct batch *b, uint64_t first, size_t pages)
{
	if (first != b->end) {
		batch_flush(b);
		b->first = first;
	}
	b->end = first + MIN(pages, PREFETCH_PAGES);
}

/* Decode node i of a page. Returns false if there is no valid one. */
static bool node_at(
    const struct prefetch *p, const uint8_t *page, size_t i, struct node *out)
{
	const size_t slot = sizeof(struct page_head) + 2 * i;
	struct page_head head;
	struct node_head node;
	uint16_t start;
	size_t at, first;

	memcpy(&head, page, sizeof(head));
	if (slot >= MIN(head.slots_end, p->page_size))
		return false;
	memcpy(&start, page + slot, sizeof(start));
	at = start + sizeof(node);
	if (at > p->page_size)
		return false;
	memcpy(&node, page + start, sizeof(node));
	if (node.key_len > MIN(STORE_KEY_MAX, p->page_size - at))
		return false;
	*out = (struct node){.key = tally_bytes(page + at, node.key_len)};
	at += node.key_len;
	if (head.type & TYPE_BRANCH) {
		out->first = node_child(&node);
		out->pages = 1;
		if (i == 0) /* its key is unused */
			out->key.len = 0;
	} else if (node.flags & NODE_OVERFLOW) {
		if (at + sizeof(first) > p->page_size)
			return false;
		memcpy(&first, page + at, sizeof(first));
		out->first = first;
		out->pages = p->is_head_only ? 1
					     : howmany(sizeof(head) + node.size,
						   p->page_size);
	}
	return true;
}

static int compare_position(const struct prefetch *p, struct tally_bytes key)
{
	return tally_bytes_cmp(key, tally_bytes(p->key, p->key_len));
}

static bool is_after_scan(const struct prefetch *p, struct tally_bytes key)
{
	key.len = MIN(key.len, p->prefix.len);
	return key.len && tally_bytes_cmp(key, p->prefix) > 0;
}

/* The visit functions return whether the batch continues. */
static bool visit_page(struct batch *b, uint64_t number, unsigned depth);

static bool visit_leaf(struct batch *b, const uint8_t *page)
{
	struct prefetch *p = b->scan;
	struct node node;

	for (size_t i = 0; node_at(p, page, i, &node); i++) {
		if (compare_position(p, node.key) < 0)
			continue;
		if (is_after_scan(p, node.key))
			return false;
		if (b->passed >= b->wanted) {
			memcpy(p->key, node.key.p, node.key.len);
			p->key_len = node.key.len;
			p->is_finished = false;
			return false;
		}
		if (node.pages)
			batch_add(b, node.first, node.pages);
		b->passed += node.pages;
	}
	return true;
}

static bool visit_branch(struct batch *b, const uint8_t *page, unsigned depth)
{
	const struct prefetch *p = b->scan;
	size_t i = 0, requested;
	struct node node, next;

	while (node_at(p, page, i + 1, &next) &&
	       compare_position(p, next.key) <= 0)
		i++;
	for (requested = i; node_at(p, page, i, &node); i++) {
		/* Request the leaves that the batch may reach, but only one
		 * further branch, since each stands for many leaves. */
		const size_t last =
		    i +
		    (depth == 2 ? b->wanted - MIN(b->passed, b->wanted) : 1);

		if (is_after_scan(p, node.key))
			return false;
		for (;
		     requested <= last && node_at(p, page, requested, &next) &&
		     !is_after_scan(p, next.key);
		     requested++)
			batch_add(b, next.first, 1);
		if (!visit_page(b, node.first, depth - 1))
			return false;
	}
	return true;
}

/* depth is 1 for a leaf. */
static bool visit_page(struct batch *b, uint64_t number, unsigned depth)
{
	const struct prefetch *p = b->scan;
	bool continues = false;
	uint8_t *page;

	/* More than the batch and the paths to its ends:
	 * the tree has a cycle. */
	if (++b->visited > b->wanted + 2 * DEPTH_MAX)
		return false;
	batch_flush(b);
	page = tally_alloc(p->page_size);
	if (pread(p->fd, page, p->page_size, (off_t)(number * p->page_size)) ==
	    (ssize_t)p->page_size)
		continues = depth == 1 ? visit_leaf(b, page)
				       : visit_branch(b, page, depth);
	free(page);
	b->passed += continues;
	return continues;
}

size_t prefetch_tree(struct prefetch *p, size_t pages)
{
	struct batch b = {.scan = p, .wanted = pages};
	uint8_t byte;

	/* Unless visit_leaf finds a record to resume at. */
	p->is_finished = true;
	if (p->tree.depth == 0 || p->tree.depth > DEPTH_MAX)
		return 0;
	batch_add(&b, p->tree.root, 1);
	(void)visit_page(&b, p->tree.root, p->tree.depth);
	batch_flush(&b);
	/* Wait once for the long values, instead of once for each. */
	(void)!pread(p->fd, &byte, 1, (off_t)((b.end - 1) * p->page_size));
	return b.passed;
}
