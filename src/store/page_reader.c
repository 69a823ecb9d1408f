// SPDX-License-Identifier: Apache-2.0
/* Parsing and validation of LMDB's meta, branch, leaf and overflow pages. */
#include <config.h>

#include "store/page_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "store/page_format.h"
#include "store/store_priv.h"

static const uint32_t META_MAGIC = 0xbeefc0de;

struct page_meta {
	struct page_head head;
	uint32_t magic;
	uint32_t version;
	size_t mapping[2];
	struct page_tree free_list;
	struct page_tree catalog;
	size_t last_page;
	size_t commit;
};

/* State of the traversal of one tree. */
struct walk {
	struct page_reader *reader;
	page_record_fn fn;
	void *arg;
	bool is_ordered;     /* keys compare as byte strings */
	unsigned node_flags; /* expected, apart from NODE_OVERFLOW */
	size_t records;
	uint8_t bound[STORE_KEY_MAX]; /* the last key or separator */
	size_t bound_len;
	bool bound_is_separator;
	struct prefetch *ahead; /* optional */
};

void page_reader_defect(
    struct page_reader *r, uint64_t offset, const char *what)
{
	if (r->defects++ == 0)
		(void)tally_fail(&r->first_defect, TALLY_ECORRUPT,
		    "%s at byte %" PRIu64, what, offset);
}

static uint64_t page_offset(const struct page_reader *r, uint64_t number)
{
	return number * r->page_size;
}

static bool page_fail(struct page_reader *r, uint64_t number, const char *what)
{
	page_reader_defect(r, page_offset(r, number), what);
	return false;
}

static bool read_at(
    struct page_reader *r, uint64_t offset, void *out, size_t len)
{
	ssize_t n = pread(r->fd, out, len, (off_t)offset);

	if (n == (ssize_t)len)
		return true;
	/* File systems report their own checksum failures as the latter two. */
	if (n < 0 && errno != EIO && errno != EBADMSG && errno != EUCLEAN)
		r->err = tally_err_from_errno(errno);
	page_reader_defect(r, offset, n < 0 ? "read error" : "truncated data");
	return false;
}

/* Mark a page. Refusing a second use also bounds the work on cyclic input. */
static bool page_claim(
    struct page_reader *r, uint64_t number, enum page_use use)
{
	if (number >= r->file_pages || number >= r->allocated_pages)
		return page_fail(r, number, "truncated file: missing page");
	if (number < 2 || r->use[number] != PAGE_UNSEEN)
		return page_fail(r, number, "doubly referenced page");
	r->use[number] = (uint8_t)use;
	return true;
}

/* --- trees */

static bool read_overflow(
    struct page_reader *r, size_t number, size_t len, struct page_record *out)
{
	struct page_head head;
	uint8_t *value;

	if (!page_claim(r, number, PAGE_LIVE) ||
	    !read_at(r, page_offset(r, number), &head, sizeof(head)))
		return false;
	if (head.number != number || (head.type & TYPE_MASK) != TYPE_OVERFLOW ||
	    head.span > r->file_pages - number ||
	    sizeof(head) + (uint64_t)len > page_offset(r, head.span))
		return page_fail(r, number, "invalid overflow page");
	for (size_t i = 1; i < head.span; i++)
		if (!page_claim(r, number + i, PAGE_LIVE))
			return false;
	value = tally_buf_reserve(&r->overflow, len + 1);
	if (!value) {
		r->err = TALLY_ENOMEM;
		return false;
	}
	out->offset = page_offset(r, number) + sizeof(head);
	out->value = tally_bytes(value, len);
	return read_at(r, out->offset, value, len);
}

/* Request the next batch when the walk has reached the end of the last. */
static void walk_prefetch(struct prefetch *p, struct tally_bytes key)
{
	if (p && !p->is_finished &&
	    tally_bytes_cmp(key, tally_bytes(p->key, p->key_len)) >= 0)
		(void)prefetch_tree(p, PREFETCH_PAGES);
}

/* Report a leaf node whose value starts at page[at]. */
static void walk_record(struct walk *w, const uint8_t *page, uint64_t number,
    const struct node_head *node, size_t at)
{
	struct page_reader *r = w->reader;
	bool is_overflow = node->flags & NODE_OVERFLOW, is_readable = true;
	struct page_record record = {
	    .key = tally_bytes(page + at - node->key_len, node->key_len),
	    .value = tally_bytes(page + at, node->size),
	    .offset = page_offset(r, number) + at,
	};
	size_t first;

	walk_prefetch(w->ahead, record.key);
	if ((node->flags & ~(unsigned)NODE_OVERFLOW) != w->node_flags)
		(void)page_fail(r, number, "invalid record flags");
	if ((is_overflow ? sizeof(first) : node->size) > r->page_size - at) {
		is_readable = page_fail(r, number, "invalid record length");
	} else if (is_overflow) {
		memcpy(&first, page + at, sizeof(first));
		is_readable = read_overflow(r, first, node->size, &record);
	}
	if (!is_readable)
		record.value.len = 0;
	w->records++;
	w->fn(&record, w->arg);
}

/* Keys and separators must ascend; a key may equal the separator before it. */
static void walk_check_order(
    struct walk *w, uint64_t number, struct tally_bytes key, bool is_separator)
{
	int order = tally_bytes_cmp(tally_bytes(w->bound, w->bound_len), key);

	if (w->is_ordered &&
	    (order > 0 || (order == 0 && !w->bound_is_separator)))
		(void)page_fail(w->reader, number, "keys out of order");
	memcpy(w->bound, key.p, key.len);
	w->bound_len = key.len;
	w->bound_is_separator = is_separator;
}

static void walk_page(struct walk *w, uint64_t number, unsigned depth);

static void walk_nodes(struct walk *w, const uint8_t *page,
    const struct page_head *head, unsigned depth)
{
	struct page_reader *r = w->reader;
	size_t lowest = r->page_size;

	for (size_t slot = sizeof(*head); slot < head->slots_end; slot += 2) {
		struct node_head node = {.key_len = UINT16_MAX};
		uint16_t start;
		size_t at;

		memcpy(&start, page + slot, sizeof(start));
		at = start + sizeof(node);
		if (at <= r->page_size)
			memcpy(&node, page + start, sizeof(node));
		if (node.key_len > STORE_KEY_MAX ||
		    at + node.key_len > r->page_size) {
			(void)page_fail(r, head->number, "invalid key length");
			continue;
		}
		lowest = start < lowest ? start : lowest;
		/* The first key of a branch page is unused. */
		if (depth == 1 || slot > sizeof(*head))
			walk_check_order(w, head->number,
			    tally_bytes(page + at, node.key_len), depth > 1);
		if (depth == 1)
			walk_record(
			    w, page, head->number, &node, at + node.key_len);
		else
			walk_page(w, node_child(&node), depth - 1);
	}
	if (lowest != head->nodes_start || lowest < head->slots_end)
		(void)page_fail(r, head->number, "invalid page bounds");
}

/* depth is 1 for a leaf. */
static void walk_page(struct walk *w, uint64_t number, unsigned depth)
{
	struct page_reader *r = w->reader;
	struct page_head head;
	uint8_t *page;

	if (r->err || !page_claim(r, number, PAGE_LIVE))
		return;
	page = tally_alloc(r->page_size);
	if (read_at(r, page_offset(r, number), page, r->page_size)) {
		memcpy(&head, page, sizeof(head));
		if (head.number == number && head.slots_end < r->page_size &&
		    head.slots_end % 2 == 0 &&
		    (head.type & TYPE_MASK) ==
			(depth > 1 ? TYPE_BRANCH : TYPE_LEAF))
			walk_nodes(w, page, &head, depth);
		else
			(void)page_fail(r, number, "invalid page header");
	}
	free(page);
}

void page_reader_walk(struct page_reader *r, const struct page_tree *tree,
    page_record_fn fn, void *arg)
{
	struct prefetch ahead = {
	    .fd = r->fd, .page_size = r->page_size, .tree = *tree};
	struct walk w = {.reader = r,
	    .fn = fn,
	    .arg = arg,
	    .is_ordered = tree != &r->free_list,
	    .node_flags = tree == &r->catalog ? NODE_TREE : 0};

	if (w.is_ordered && !r->is_cached)
		w.ahead = &ahead;
	if (tree->depth > 0 && tree->depth <= DEPTH_MAX)
		walk_page(&w, tree->root, tree->depth);
	if (w.records != tree->records ||
	    (tree->depth == 0) != (tree->root == SIZE_MAX) ||
	    (w.is_ordered && tree->flags))
		(void)page_fail(
		    r, tree->depth ? tree->root : 0, "inconsistent tree");
}

struct free_walk {
	struct page_reader *reader;
	size_t unwritten; /* free pages beyond the end of the file */
};

/* A free list record is a count followed by that many page numbers. */
static void on_free_record(const struct page_record *record, void *arg)
{
	struct free_walk *w = arg;
	struct page_reader *r = w->reader;
	size_t words = record->value.len / sizeof(size_t), count = 0, number;

	if (words)
		memcpy(&count, record->value.p, sizeof(count));
	if (count >= words) {
		page_reader_defect(r, record->offset, "invalid free list");
		return;
	}
	for (size_t i = 1; i <= count; i++) {
		memcpy(&number, record->value.p + i * sizeof(number),
		    sizeof(number));
		if (number >= r->file_pages && number < r->allocated_pages)
			w->unwritten++;
		else
			(void)page_claim(r, number, PAGE_FREE);
	}
}

bool page_reader_walk_free(struct page_reader *r)
{
	struct free_walk w = {.reader = r};
	uint64_t before = r->defects;
	bool is_intact;

	page_reader_walk(r, &r->free_list, on_free_record, &w);
	is_intact = r->defects == before;
	if (r->file_pages + w.unwritten < r->allocated_pages)
		(void)page_fail(r, r->file_pages, "truncated file");
	return is_intact;
}

void page_reader_walk_orphans(
    struct page_reader *r, page_record_fn fn, void *arg)
{
	struct walk w = {.reader = r, .fn = fn, .arg = arg};
	struct page_head head;

	for (size_t i = 2; i < r->file_pages; i++)
		if (r->use[i] == PAGE_UNSEEN &&
		    read_at(r, page_offset(r, i), &head, sizeof(head)) &&
		    head.number == i && (head.type & TYPE_MASK) == TYPE_LEAF)
			walk_page(&w, i, 1);
}

/* --- meta pages */

static bool has_meta_format(const struct page_meta *m)
{
	return m->head.type == TYPE_META && m->magic == META_MAGIC &&
	       m->version == 1 &&
	       (m->free_list.flags & TYPE_MASK) == MDB_INTEGERKEY;
}

static bool is_page_size(size_t size)
{
	const bool is_power_of_two = !(size & (size - 1));

	return is_power_of_two && size >= PAGE_SIZE_MIN &&
	       size <= PAGE_SIZE_MAX;
}

static bool read_meta(
    struct page_reader *r, size_t number, struct page_meta *out)
{
	size_t size;

	if (!read_at(r, page_offset(r, number), out, sizeof(*out)))
		return false;
	size = out->free_list.page_size;
	if (!has_meta_format(out) || !is_page_size(size) ||
	    (number && size != r->page_size))
		return page_fail(r, number, "invalid meta page");
	r->page_size = size;
	return true;
}

/* Commits alternate between the two meta pages. */
static void select_meta(struct page_reader *r, bool use_previous)
{
	struct page_meta meta[2];
	bool has_first = read_meta(r, 0, &meta[0]);
	bool has_second = read_meta(r, 1, &meta[1]);
	size_t i = has_second;

	if (has_first && has_second) {
		i = meta[1].commit > meta[0].commit;
		r->is_new = meta[i].commit == 0 && meta[0].last_page == 1 &&
			    meta[1].last_page == 1;
		if (!r->is_new && (meta[i].commit % 2 != i ||
				      meta[i].commit != meta[!i].commit + 1))
			(void)page_fail(r, i, "invalid commit number");
		i ^= use_previous;
	}
	if (has_first || has_second) {
		r->free_list = meta[i].free_list;
		r->catalog = meta[i].catalog;
		r->allocated_pages = meta[i].last_page + 1;
	}
}

/* Return the format that follows the magic number at offset, or 0. */
static uint32_t format_at(int fd, size_t offset)
{
	uint32_t words[2];
	const ssize_t n = pread(fd, words, sizeof(words), (off_t)offset);

	return n == sizeof(words) && words[0] == META_MAGIC ? words[1] : 0;
}

/* Return the format of a file of another LMDB, or 0. Both meta pages must name
 * it, so that a bit error is not taken for one. In LMDB 1.0, the header of a
 * page is longer by a transaction ID. */
static uint32_t find_other_format(int fd)
{
	const size_t ours = sizeof(struct page_head);

	for (size_t head = ours; head <= ours + sizeof(size_t);
	     head += sizeof(size_t)) {
		const uint32_t format = format_at(fd, head);

		for (size_t size = PAGE_SIZE_MIN;
		     format > 1 && size <= 2 * PAGE_SIZE_MAX; size *= 2)
			if (format_at(fd, size + head) == format)
				return format;
	}
	return 0;
}

int page_reader_open(struct page_reader *r, const char *path, bool use_previous)
{
	struct stat st;

	*r = (struct page_reader){
	    .page_size = PAGE_SIZE_MIN, .allocated_pages = SIZE_MAX};
	tally_buf_init(&r->overflow, SIZE_MAX);
	r->fd = open(path, O_RDONLY | O_CLOEXEC);
	if (r->fd < 0 || fstat(r->fd, &st) < 0)
		return tally_err_from_errno(errno);
	r->is_new = st.st_size == 0;
	select_meta(r, use_previous);
	if (r->defects && (r->other_format = find_other_format(r->fd)))
		return TALLY_EVERSION;
	r->file_pages = (size_t)((uint64_t)st.st_size / r->page_size);
	r->use = calloc(r->file_pages + 1, 1);
	return r->use ? r->err : TALLY_ENOMEM;
}

void page_reader_expect_all(struct page_reader *r)
{
	r->is_cached = prefetch_file(r->fd, UINT64_MAX, NULL, NULL);
}

void page_reader_close(struct page_reader *r)
{
	if (r->fd >= 0)
		(void)close(r->fd);
	tally_buf_fini(&r->overflow);
	free(r->use);
}
