/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading a store file into the page cache ahead of a scan.
 *
 * The kernel's read-ahead is disabled (MDB_NORDAHEAD), because the order of the
 * file is unrelated to that of the keys. If the store exceeds the memory, the
 * neighbours of a page displace useful pages and are evicted before their turn.
 * Scans use two other methods:
 *
 * - prefetch_file reads the whole file in large requests. That is the fastest
 *   way to most of the pages, provided that they all stay in memory.
 * - prefetch_tree finds the next pages of a scan in the branch pages, and
 *   requests them together. It suits any scan and any amount of memory, but
 *   scattered pages remain separate requests, which the disk runs in parallel.
 *
 * Both only give advice. They trust nothing in the file, and stop at a defect
 * or read error, which the scan then meets and reports. Any thread;
 * they block. */
#ifndef TALLY_STORE_PREFETCH_H
#define TALLY_STORE_PREFETCH_H

#include "store/page_reader.h"
#include "store/store.h"

/* The largest batch. It bounds the delay of the thread's other work. */
enum { PREFETCH_PAGES = 512 };

/* A position in a scan of one tree. */
struct prefetch {
	int fd; /* borrowed */
	size_t page_size;
	struct page_tree tree;
	struct tally_bytes prefix; /* of the keys in the scan; borrowed */
	bool is_head_only;         /* the scan reads one page of a long value */
	bool is_finished;
	size_t key_len;
	uint8_t key[STORE_KEY_MAX]; /* of the next record; empty at first */
};

/* Request about that many pages, and advance p. Returns the number of pages
 * passed; over all calls, each page of the tree counts once. */
size_t prefetch_tree(struct prefetch *p, size_t pages);
/* Request a range of bytes, without waiting for it. */
void prefetch_range(int fd, uint64_t offset, uint64_t len);
/* Read the whole file if it fits into memory, and if that is cheaper than
 * reading wanted_bytes of it page by page. Returns whether it did. is_cancelled
 * may be NULL. */
bool prefetch_file(
    int fd, uint64_t wanted_bytes, store_cancel_fn is_cancelled, void *arg);

#endif
