// SPDX-License-Identifier: Apache-2.0
/* Reads the indexes and pages of layers. */
#include <config.h>

#include "repo/snapshot/layer.h"

#include <stdlib.h>

#include "base/mem.h"

enum { PAGE_MAX = 64 << 20, PAGE_ENTRY_MIN = BACKUP_HASH_LEN + 4 + 2 };

struct tally_bytes layer_key(
    uint8_t *buf, enum store_db db, struct tally_bytes key)
{
	tally_assert(key.len < LAYER_KEY_MAX);
	buf[0] = db == STORE_ENTRY;
	if (key.len)
		memcpy(buf + 1, key.p, key.len);
	return tally_bytes(buf, key.len + 1);
}

enum store_db layer_key_split(struct tally_bytes key, struct tally_bytes *out)
{
	*out = tally_bytes(key.p + 1, key.len - 1);
	return key.p[0] ? STORE_ENTRY : STORE_TENANT;
}

static bool is_valid_key(struct tally_bytes key)
{
	return key.len >= 2 && key.len <= LAYER_KEY_MAX && key.p[0] <= 1;
}

void layer_page_put(
    struct tally_buf *page, struct tally_bytes key, struct tally_bytes value)
{
	tally_buf_le16(page, (uint16_t)key.len);
	tally_buf_le32(page, (uint32_t)value.len);
	tally_buf_put(page, key.p, key.len);
	tally_buf_put(page, value.p, value.len);
}

/* --- indexes */

int layer_index_decode(struct layer_index *x)
{
	struct tally_reader in = tally_reader(x->raw.p, x->raw.len);
	const size_t count = rd_le32(&in);

	tally_buf_init(&x->blobs, SIZE_MAX);
	if (count > in.left / PAGE_ENTRY_MIN)
		return TALLY_ECORRUPT;
	x->pages = tally_alloc((count + 1) * sizeof(*x->pages));
	for (struct layer_page *p = x->pages; x->page_count < count;
	     p++, x->page_count++) {
		chunk_ref_decode(&in, &p->ref);
		p->first_key = rd_bytes(&in, rd_le16(&in));
		if (!is_valid_key(p->first_key) ||
		    (x->page_count &&
			tally_bytes_cmp(p[-1].first_key, p->first_key) >= 0))
			return TALLY_ECORRUPT;
	}
	while (!in.bad && in.left) {
		struct chunk_ref ref;

		chunk_ref_decode(&in, &ref);
		tally_buf_put(&x->blobs, &ref, sizeof(ref));
	}
	return in.bad ? TALLY_ECORRUPT : x->blobs.err;
}

int layer_index_load(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct layer_index *out,
    struct tally_errmsg *msg)
{
	int err;

	*out = (struct layer_index){.pages = NULL};
	tally_buf_init(&out->raw, FRAME_RAW_MAX);
	err = chunk_ref_get(r, t, ref, &out->raw, msg);
	if (!err && (err = layer_index_decode(out)))
		(void)tally_fail(msg, err, "cannot decode %s: %s",
		    chunk_ref_name(t, ref).s, tally_err_text(err));
	return err;
}

void layer_index_fini(struct layer_index *x)
{
	free(x->pages);
	tally_buf_fini(&x->blobs);
	tally_buf_fini(&x->raw);
}

int layer_list_chunks(struct repo *r, const struct timeline_id *t,
    const struct chunk_ref *ref, struct tally_buf *records,
    struct tally_buf *blobs, struct tally_errmsg *msg)
{
	struct layer_index x;
	int err = layer_index_load(r, t, ref, &x, msg);

	tally_buf_put(records, ref, sizeof(*ref));
	for (size_t i = 0; !err && i < x.page_count; i++)
		tally_buf_put(records, &x.pages[i].ref, sizeof(*ref));
	if (!err)
		tally_buf_put(blobs, x.blobs.p, x.blobs.len);
	layer_index_fini(&x);
	if (!err)
		err = repo_buf_error(records, msg);
	return err ? err : repo_buf_error(blobs, msg);
}

/* --- the cursor */

struct reader {
	struct layer_index index;
	size_t next_page;
	struct tally_buf page;
	struct tally_reader rest; /* of the page */
	struct layer_record record;
	bool has_begun;
};

struct layer_cursor {
	struct repo *repo;
	struct timeline_id timeline;
	struct reader layers[MANIFEST_LAYERS_MAX];
	size_t count;
	struct reader *current;
};

int layer_cursor_open(struct repo *r, const struct manifest *m,
    struct layer_cursor **out, struct tally_errmsg *msg)
{
	struct layer_cursor *c = tally_new(struct layer_cursor);
	int err = 0;

	c->repo = r;
	c->timeline = m->timeline;
	for (; !err && c->count < m->layer_count; c->count++) {
		tally_buf_init(&c->layers[c->count].page, PAGE_MAX);
		err = layer_index_load(r, &m->timeline, &m->layers[c->count],
		    &c->layers[c->count].index, msg);
	}
	if (err)
		layer_cursor_close(c);
	*out = err ? NULL : c;
	return err;
}

void layer_cursor_close(struct layer_cursor *c)
{
	for (size_t i = 0; c && i < c->count; i++) {
		layer_index_fini(&c->layers[i].index);
		tally_buf_fini(&c->layers[i].page);
	}
	free(c);
}

/* Check the current key against the previous one and the index. */
static bool is_in_order(
    const struct reader *l, struct tally_bytes previous, bool is_first)
{
	const struct layer_index *x = &l->index;
	const struct tally_bytes key = l->record.key;

	if (is_first &&
	    !tally_bytes_eq(key, x->pages[l->next_page - 1].first_key))
		return false;
	if (!is_first && tally_bytes_cmp(previous, key) >= 0)
		return false;
	/* The keys ascend, so only a page's last is compared with the next
	 * page. */
	if (l->rest.left || l->next_page == x->page_count)
		return true;
	return tally_bytes_cmp(key, x->pages[l->next_page].first_key) < 0;
}

/* Move to the next record. Its key must lie within the bounds of its page. */
static int reader_next(
    struct layer_cursor *c, struct reader *l, struct tally_errmsg *msg)
{
	const struct layer_index *x = &l->index;
	const struct tally_bytes previous = l->record.key;
	const bool is_first = !l->rest.left;
	size_t key_len, value_len;

	l->has_begun = true;
	l->record = (struct layer_record){{NULL, 0}, {NULL, 0}};
	if (is_first) {
		int err;

		if (l->next_page == x->page_count)
			return 0;
		err = chunk_ref_get(c->repo, &c->timeline,
		    &x->pages[l->next_page++].ref, &l->page, msg);
		if (err)
			return err;
		l->rest = tally_reader(l->page.p, l->page.len);
	}
	key_len = rd_le16(&l->rest);
	value_len = rd_le32(&l->rest);
	l->record.key = rd_bytes(&l->rest, key_len);
	l->record.value = rd_bytes(&l->rest, value_len);
	if (!l->rest.bad && is_valid_key(l->record.key) &&
	    is_in_order(l, previous, is_first))
		return 0;
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s is corrupt: it has an invalid record",
	    chunk_ref_name(&c->timeline, &x->pages[l->next_page - 1].ref).s);
}

static bool reader_is_before(const struct reader *l, struct tally_bytes key)
{
	return !l->has_begun ||
	       (l->record.key.len && tally_bytes_cmp(l->record.key, key) < 0);
}

static int reader_seek(struct layer_cursor *c, struct reader *l,
    struct tally_bytes key, struct tally_errmsg *msg)
{
	const struct layer_index *x = &l->index;
	size_t after = l->next_page; /* the first page that begins after key */
	int err = 0;

	while (after < x->page_count &&
	       tally_bytes_cmp(x->pages[after].first_key, key) <= 0)
		after++;
	if (after > l->next_page) {
		l->next_page = after - 1;
		l->rest.left = 0;
		l->has_begun = false;
	}
	while (!err && reader_is_before(l, key))
		err = reader_next(c, l, msg);
	return err;
}

/* Move all layers past the current key. */
static int skip(struct layer_cursor *c, struct tally_errmsg *msg)
{
	int err = 0;

	for (struct reader *l = c->layers; !err && l < c->current; l++)
		if (tally_bytes_eq(l->record.key, c->current->record.key))
			err = reader_next(c, l, msg);
	return err ? err : reader_next(c, c->current, msg);
}

/* Select the smallest key that is not deleted, in the newest layer. */
static int settle(
    struct layer_cursor *c, struct layer_record *out, struct tally_errmsg *msg)
{
	int err = 0;

	*out = (struct layer_record){{NULL, 0}, {NULL, 0}};
	while (!err) {
		c->current = NULL;
		for (struct reader *l = c->layers; l < c->layers + c->count;
		     l++)
			if (l->record.key.len &&
			    (!c->current || tally_bytes_cmp(l->record.key,
						c->current->record.key) <= 0))
				c->current = l;
		if (!c->current)
			break;
		if (c->current->record.value.len) {
			*out = c->current->record;
			break;
		}
		err = skip(c, msg);
	}
	return err;
}

int layer_cursor_seek(struct layer_cursor *c, struct tally_bytes key,
    struct layer_record *out, struct tally_errmsg *msg)
{
	int err = 0;

	for (size_t i = 0; !err && i < c->count; i++)
		err = reader_seek(c, &c->layers[i], key, msg);
	return err ? err : settle(c, out, msg);
}

int layer_cursor_next(
    struct layer_cursor *c, struct layer_record *out, struct tally_errmsg *msg)
{
	int err = c->current ? skip(c, msg) : 0;

	return err ? err : settle(c, out, msg);
}
