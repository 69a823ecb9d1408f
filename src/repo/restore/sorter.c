// SPDX-License-Identifier: Apache-2.0
/* Sorted runs of effects in one file, and their merge with a binary heap. */
#include <config.h>

#include "repo/restore/sorter.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"

enum { WRITE_BYTES = 1 << 20 };

/* An effect of the current run. Offsets are relative to sorter.effects. */
struct item {
	uint32_t offset;
	uint32_t len;
	uint32_t key_offset;
	uint16_t key_len;
	uint8_t db;
	uint8_t kind;
};

struct run {
	size_t offset; /* in the file; later runs hold later effects */
	struct tally_reader rest;
	struct journal_effect head;
};

struct sorter {
	bool omits_nothing;
	const char *dir;
	size_t run_bytes;
	uint64_t min_free_bytes;
	struct tally_buf effects; /* encoded, in the order of their arrival */
	struct tally_buf items;   /* struct item[] */
	struct tally_buf output;
	int fd; /* -1 until the first run */
	size_t file_bytes;
	uint8_t *map;
	struct run *runs; /* a min-heap after sorter_finish */
	size_t run_count;
};

struct sorter *sorter_new(
    const char *dir, size_t run_bytes, uint64_t min_free_bytes)
{
	struct sorter *s = tally_new(struct sorter);

	*s = (struct sorter){.dir = dir,
	    .run_bytes = run_bytes,
	    .min_free_bytes = min_free_bytes,
	    .fd = -1};
	tally_buf_init(&s->effects, UINT32_MAX);
	tally_buf_init(&s->items, SIZE_MAX);
	tally_buf_init(&s->output, SIZE_MAX);
	return s;
}

static void free_buffers(struct sorter *s)
{
	tally_buf_fini(&s->effects);
	tally_buf_fini(&s->items);
	tally_buf_fini(&s->output);
}

void sorter_free(struct sorter *s)
{
	if (s->map)
		(void)munmap(s->map, s->file_bytes);
	if (s->fd >= 0)
		(void)close(s->fd);
	free_buffers(s);
	free(s->runs);
	free(s);
}

void sorter_omit_nothing(struct sorter *s)
{
	s->omits_nothing = true;
}

static int compare_keys(
    unsigned a_db, struct tally_bytes a, unsigned b_db, struct tally_bytes b)
{
	int order = (b_db == STORE_TENANT) - (a_db == STORE_TENANT);

	if (!order)
		order = memcmp(a.p, b.p, a.len < b.len ? a.len : b.len);
	return order ? order : (a.len > b.len) - (a.len < b.len);
}

int sorter_compare(
    const struct journal_effect *a, const struct journal_effect *b)
{
	return compare_keys(a->db, a->key, b->db, b->key);
}

/* --- writing runs */

static int compare_item_keys(
    const struct item *a, const struct item *b, const uint8_t *effects)
{
	return compare_keys(a->db,
	    tally_bytes(effects + a->key_offset, a->key_len), b->db,
	    tally_bytes(effects + b->key_offset, b->key_len));
}

static int compare_items(const void *x, const void *y, void *effects)
{
	const struct item *a = x, *b = y;
	int order = compare_item_keys(a, b, effects);

	return order ? order
		     : (a->offset > b->offset) - (a->offset < b->offset);
}

static int open_file(struct sorter *s)
{
	return tally_file_scratch(NULL, s->dir, &s->fd, NULL);
}

static int flush_output(struct sorter *s)
{
	int err = s->output.err;

	if (!err &&
	    tally_file_free_bytes(s->dir) < s->min_free_bytes + s->output.len)
		err = TALLY_EFULL;
	if (!err)
		err = tally_file_write(s->fd, tally_buf_bytes(&s->output));
	s->file_bytes += s->output.len;
	tally_buf_reset(&s->output);
	return err;
}

static int write_run(struct sorter *s)
{
	struct item *items = (void *)s->items.p;
	const size_t count = s->items.len / sizeof(*items);
	struct run *run;
	int err = s->fd < 0 ? open_file(s) : 0;

	qsort_r(items, count, sizeof(*items), compare_items, s->effects.p);
	s->runs = tally_realloc(s->runs, (s->run_count + 1) * sizeof(*run));
	run = &s->runs[s->run_count++];
	*run = (struct run){.offset = s->file_bytes};
	for (size_t i = 0, end; !err && i < count; i = end) {
		/* Start at the last effect that does not need its key's
		 * previous record. */
		for (end = i + 1; end < count && !compare_item_keys(&items[i],
						     &items[end], s->effects.p);
		     end++)
			if (items[end].kind != JOURNAL_PATCH &&
			    !s->omits_nothing)
				i = end;
		for (; !err && i < end; i++) {
			tally_buf_put(&s->output,
			    s->effects.p + items[i].offset, items[i].len);
			if (s->output.len >= WRITE_BYTES)
				err = flush_output(s);
		}
	}
	if (!err)
		err = flush_output(s);
	run->rest.left = s->file_bytes - run->offset;
	tally_buf_reset(&s->effects);
	tally_buf_reset(&s->items);
	return err;
}

int sorter_add(struct sorter *s, const struct journal_effect *e,
    struct tally_bytes encoded)
{
	struct item item = {.len = (uint32_t)encoded.len,
	    .key_len = (uint16_t)e->key.len,
	    .db = (uint8_t)e->db,
	    .kind = (uint8_t)e->kind};
	int err = s->effects.len && s->effects.len + encoded.len > s->run_bytes
		      ? write_run(s)
		      : 0;

	if (err)
		return err;
	item.offset = (uint32_t)s->effects.len;
	item.key_offset = item.offset + (uint32_t)(e->key.p - encoded.p);
	tally_buf_put(&s->effects, encoded.p, encoded.len);
	tally_buf_put(&s->items, &item, sizeof(item));
	return s->effects.err ? s->effects.err : s->items.err;
}

/* --- merging */

static bool run_precedes(const struct run *a, const struct run *b)
{
	int order = sorter_compare(&a->head, &b->head);

	return order ? order < 0 : a->offset < b->offset;
}

static void sift_down(struct sorter *s, size_t i)
{
	for (size_t child; (child = 2 * i + 1) < s->run_count; i = child) {
		struct run parent;

		if (child + 1 < s->run_count &&
		    run_precedes(&s->runs[child + 1], &s->runs[child]))
			child++;
		if (!run_precedes(&s->runs[child], &s->runs[i]))
			break;
		parent = s->runs[i];
		s->runs[i] = s->runs[child];
		s->runs[child] = parent;
	}
}

int sorter_finish(struct sorter *s)
{
	int err = s->items.len ? write_run(s) : 0;
	void *map;

	free_buffers(s);
	if (err || !s->run_count)
		return err;
	map = mmap(NULL, s->file_bytes, PROT_READ, MAP_SHARED, s->fd, 0);
	if (map == MAP_FAILED)
		return tally_err_from_errno(errno);
	s->map = map;
	for (size_t i = s->run_count; !err && i-- > 0;) {
		struct run *run = &s->runs[i];

		run->rest = tally_reader(s->map + run->offset, run->rest.left);
		err = journal_next_effect(&run->rest, &run->head);
		if (!err)
			sift_down(s, i);
	}
	return err;
}

const struct journal_effect *sorter_peek(const struct sorter *s)
{
	return s->run_count ? &s->runs[0].head : NULL;
}

int sorter_pop(struct sorter *s)
{
	struct run *top = &s->runs[0];
	int err = 0;

	if (top->rest.left)
		err = journal_next_effect(&top->rest, &top->head);
	else
		*top = s->runs[--s->run_count];
	if (!err)
		sift_down(s, 0);
	return err;
}
