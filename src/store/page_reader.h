/* SPDX-License-Identifier: Apache-2.0
 *
 * A validating reader of LMDB data files (data format 1, native byte order).
 *
 * LMDB trusts its file: a bad page crashes the process, and hides all pages
 * below it. Verification and salvage therefore use this reader, which relies
 * on pread(2), checks every offset and continues after a defect.
 */
#ifndef TALLY_STORE_PAGE_READER_H
#define TALLY_STORE_PAGE_READER_H

#include "base/buf.h"
#include "base/err.h"

/* The on-disk description of a B+tree. */
struct page_tree {
	uint32_t page_size; /* in the free list's description only */
	uint16_t flags;
	uint16_t depth;
	size_t page_counts[3];
	size_t records;
	size_t root; /* SIZE_MAX if the tree is empty */
};

enum page_use { PAGE_UNSEEN, PAGE_LIVE, PAGE_FREE };

struct page_reader {
	int fd;
	uint32_t other_format; /* the file's, if it is not format 1 */
	size_t page_size;
	size_t file_pages;
	size_t allocated_pages; /* may exceed file_pages by free pages */
	uint8_t *use;           /* enum page_use for each of file_pages */
	struct page_tree free_list;
	struct page_tree catalog; /* database name -> struct page_tree */
	bool is_new;              /* nothing was ever committed */
	bool is_cached;           /* the whole file has been prefetched */
	struct tally_buf overflow;
	int err; /* a system error, which proves nothing about the file */
	uint64_t defects;
	struct tally_errmsg first_defect;
};

/* A record, valid during the callback. value is empty if it is unreadable. */
struct page_record {
	struct tally_bytes key;
	struct tally_bytes value;
	uint64_t offset; /* of the value in the file */
};
typedef void (*page_record_fn)(const struct page_record *record, void *arg);

/* Open path at its last commit, or at the one before. Returns system errors,
 * or TALLY_EVERSION with r->other_format; defects are counted in r. Close r
 * even after a failure. */
int page_reader_open(struct page_reader *r, const char *path,
    bool use_previous) TALLY_MUST_CHECK;
void page_reader_close(struct page_reader *r);
/* Prepare for walks of all trees, which may read the whole file at once. */
void page_reader_expect_all(struct page_reader *r);
/* Count a defect at a byte offset. */
void page_reader_defect(
    struct page_reader *r, uint64_t offset, const char *what);
/* Call fn for each reachable record of tree and mark its pages as live. */
void page_reader_walk(struct page_reader *r, const struct page_tree *tree,
    page_record_fn fn, void *arg);
/* Mark the free pages, and return whether the free list is intact. */
bool page_reader_walk_free(struct page_reader *r);
/* Call fn for the records of all leaf pages that are not marked yet. */
void page_reader_walk_orphans(
    struct page_reader *r, page_record_fn fn, void *arg);

#endif
