// SPDX-License-Identifier: Apache-2.0
/* Lookups and cursors in a past state, and the search for changes by path. */
#include <config.h>

#include "fsm/history/history.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "store/chunk_index.h"

/* --- the index */

struct version {
	struct tally_bytes key; /* of the entry */
	struct history_id id;
	enum history_kind kind;
	enum history_image image;
};

/* Decode the record at a cursor that has just moved to key. */
static int version_read(
    struct store_iter *it, struct tally_bytes key, struct version *out)
{
	struct tally_bytes raw;
	int err = store_iter_value(it, &raw);

	if (err)
		return err;
	if (key.len < ENTRY_KEY_HEAD_LEN + HISTORY_INDEX_TAIL_LEN ||
	    key.len > HISTORY_INDEX_KEY_MAX || raw.len != HISTORY_INDEX_LEN)
		return TALLY_ECORRUPT;
	*out = (struct version){
	    .key = tally_bytes(key.p, key.len - HISTORY_INDEX_TAIL_LEN),
	    .id = history_key_id(key),
	    .kind = (enum history_kind)raw.p[0],
	    .image = (enum history_image)raw.p[1]};
	return 0;
}

typedef int move_fn(
    struct store_iter *it, struct tally_bytes *key, struct tally_bytes *value);

static int version_move(
    struct store_iter *it, move_fn *move, struct version *out)
{
	struct tally_bytes key;
	int err = move(it, &key, NULL);

	return err ? err : version_read(it, key, out);
}

static int version_seek(struct store_iter *it, struct tally_bytes key,
    struct history_id id, struct version *out)
{
	uint8_t buf[HISTORY_INDEX_KEY_MAX];
	int err =
	    store_iter_seek(it, history_index_key(buf, key, id), &key, NULL);

	return err ? err : version_read(it, key, out);
}

/* Sorts after every change. */
static const struct history_id ID_END = {UINT64_MAX, UINT32_MAX};

/* Open a cursor over the changes of one entry. It borrows buf. */
static int versions_open(struct store_txn *t, struct tally_bytes key,
    uint8_t buf[HISTORY_INDEX_KEY_MAX], struct store_iter **out)
{
	int err = store_iter_open(t, STORE_VERSION, out);

	if (!err)
		store_iter_limit(
		    *out, tally_bytes(history_index_key(buf, key, ID_END).p,
			      key.len + 1));
	return err;
}

static int version_change(
    struct store_txn *t, const struct version *v, struct history_change *out)
{
	int err = history_change_get(t, get_be32(v->key.p + 1), v->id, out);

	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

/* --- lookups */

static int current_get(
    struct store_txn *t, struct tally_bytes key, struct entry *out)
{
	struct tally_bytes raw;
	int err = store_get(t, STORE_ENTRY, key, &raw);

	return err ? err : entry_decode(raw, out);
}

/* Describe the entry before a change. Only a full image has a value. */
static void change_attributes(const struct history_change *c, struct entry *out)
{
	*out = c->before;
	if (c->image == HISTORY_FULL)
		return;
	out->is_blob = c->space == TALLY_SPACE_BLOBS;
	out->blob_size = out->is_blob ? c->size : 0;
	out->value = tally_bytes(NULL, out->is_blob ? 0 : (size_t)c->size);
}

/* Turn value into the version before c. */
static int delta_apply(const struct history_change *c, struct tally_buf *value)
{
	const struct tally_bytes middle = c->before.value;
	const size_t len = c->prefix + middle.len + c->suffix;

	if (c->image != HISTORY_DELTA ||
	    (size_t)c->prefix + c->suffix > value->len)
		return TALLY_ECORRUPT;
	if (!tally_buf_reserve(value, len > value->len ? len - value->len : 0))
		return TALLY_ENOMEM;
	if (len != value->len)
		memmove(value->p + len - c->suffix,
		    value->p + value->len - c->suffix, c->suffix);
	if (middle.len)
		memcpy(value->p + c->prefix, middle.p, middle.len);
	value->len = len;
	return 0;
}

/* Build the value before first, a delta at which the cursor is, from the next
 * whole value. */
static int value_build(struct store_txn *t, struct store_iter *it,
    const struct version *first, struct tally_buf *out)
{
	struct version at = *first, last = *first;
	struct history_change c = {0};
	int err = 0;

	while (!err && at.image == HISTORY_DELTA) {
		last = at;
		err = version_move(it, store_iter_next, &at);
	}
	if (err == TALLY_ENOTFOUND)
		err = current_get(t, first->key, &c.before);
	else if (!err && at.image == HISTORY_OMITTED)
		return TALLY_ERANGE;
	else if (!err)
		err = version_change(t, &at, &c);
	if (!err) {
		tally_buf_reset(out);
		tally_buf_put(out, c.before.value.p, c.before.value.len);
		err = out->err ? out->err
			       : version_seek(it, last.key, last.id, &at);
	}
	while (!err && !(err = version_change(t, &at, &c)) &&
	       !(err = delta_apply(&c, out)) &&
	       history_id_compare(at.id, first->id) > 0)
		err = version_move(it, store_iter_prev, &at);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

/* A version that is omitted, or renamed into a gap, does not retain the chunks
 * that earlier ones share with it. Fail with TALLY_ERANGE if the blob has such
 * a chunk. */
static int check_chunks(
    struct store_txn *t, uint32_t tenant, const struct entry *e)
{
	struct blob_list list = {0};
	int err = blob_list_decode(e->value, &list);

	for (size_t i = 0; !err && i < list.n; i++) {
		const uint8_t *hash = list.hashes + i * BLOB_HASH_LEN;
		struct history_chunk retained;
		struct chunk_record live;

		err = history_chunk_get(t, tenant, hash, &retained);
		if (!err && !retained.count &&
		    !(err = chunk_index_get(t, tenant, hash, &live)) &&
		    !live.refs)
			err = TALLY_ERANGE;
	}
	return err;
}

/* Like history_get, for a path that the view covers. */
static int past_get(struct store_txn *t, struct history_view *v,
    struct tally_bytes key, enum history_detail detail, struct entry *out)
{
	uint8_t buf[HISTORY_INDEX_KEY_MAX];
	struct history_change c;
	struct store_iter *it;
	struct version first;
	int err = versions_open(t, key, buf, &it);

	if (err)
		return err;
	err = version_seek(
	    it, key, (struct history_id){v->revision + 1, 0}, &first);
	if (err == TALLY_ENOTFOUND) {
		err = current_get(t, key, out);
	} else if (!err && first.image == HISTORY_ABSENT) {
		err = TALLY_ENOTFOUND;
	} else if (!err && !(err = version_change(t, &first, &c))) {
		change_attributes(&c, out);
		if (detail == HISTORY_CONTENTS && c.image == HISTORY_OMITTED) {
			err = TALLY_ERANGE;
		} else if (detail == HISTORY_CONTENTS &&
			   c.image == HISTORY_DELTA) {
			err = value_build(t, it, &first, &v->value);
			out->value = tally_buf_bytes(&v->value);
		}
	}
	store_iter_close(it);
	return err;
}

/* Get the window, which must still cover the view. Its gaps are left empty if
 * the view is the current state. */
static int view_window(struct store_txn *t, const struct history_view *v,
    struct history_window *out)
{
	int err = history_window(t, v->tenant, out);

	if (err)
		return err;
	if (v->revision == out->last)
		out->gaps.len = 0;
	return v->revision < out->first || v->revision > out->last
		   ? TALLY_ERANGE
		   : 0;
}

int history_get(struct store_txn *t, struct history_view *v,
    struct tally_bytes key, enum history_detail detail, struct entry *out)
{
	struct history_window w;
	int err = view_window(t, v, &w);

	if (!err &&
	    history_gaps_until(w.gaps, entry_key_path(key)) > v->revision)
		err = TALLY_ERANGE;
	if (!err)
		err = past_get(t, v, key, detail, out);
	if (!err && detail == HISTORY_CONTENTS && out->is_blob &&
	    (w.account.omitted_revision > v->revision || w.gaps.len))
		err = check_chunks(t, v->tenant, out);
	return err;
}

/* Get the first change from id on, if it replaced the entry with this inode. */
static int change_of_inode(struct store_txn *t, struct store_iter *it,
    struct tally_bytes key, uint64_t ino, struct history_id id,
    struct history_change *out)
{
	struct version v;
	int err = version_seek(it, key, id, &v);

	if (!err && v.image != HISTORY_ABSENT)
		err = version_change(t, &v, out);
	return !err && (v.image == HISTORY_ABSENT || out->before.ino != ino)
		   ? TALLY_ENOTFOUND
		   : err;
}

static bool is_departure(const struct history_change *c)
{
	return c->kind == HISTORY_DELETE || c->kind == HISTORY_EXPIRE ||
	       c->kind == HISTORY_MOVE_OUT || c->kind == HISTORY_MOVE_IN;
}

int history_departure(struct store_txn *t, struct tally_bytes key, uint64_t ino,
    struct history_id from, struct history_change *out)
{
	uint64_t high = store_state(t)->revision;
	uint8_t buf[HISTORY_INDEX_KEY_MAX];
	struct history_change later;
	struct store_iter *it;
	struct entry live;
	int err = current_get(t, key, &live);

	if (!err && live.ino == ino)
		return TALLY_ENOTFOUND;
	if ((err && err != TALLY_ENOTFOUND) ||
	    (err = versions_open(t, key, buf, &it)))
		return err;
	err = change_of_inode(t, it, key, ino, from, out);
	/* Bisect for the inode's last change. It has none after high. */
	while (!err && !is_departure(out)) {
		const uint64_t low = out->id.revision;
		const struct history_id id =
		    low < high
			? (struct history_id){low + (high - low + 1) / 2, 0}
			: (struct history_id){low, out->id.number + 1};

		err = change_of_inode(t, it, key, ino, id, &later);
		if (!err && later.id.revision > high)
			err = TALLY_ENOTFOUND;
		if (!err) {
			*out = later;
		} else if (err == TALLY_ENOTFOUND && low < high) {
			high = id.revision - 1;
			err = 0;
		} else if (err == TALLY_ENOTFOUND) {
			err = 0; /* another inode has replaced it */
			break;
		}
	}
	store_iter_close(it);
	return err;
}

/* --- cursors: a merge of the current entries with the index */

int history_iter_open(struct store_txn *t, struct history_view *view,
    struct tally_bytes prefix, struct history_iter *out)
{
	struct history_window w;
	int err;

	*out = (struct history_iter){.txn = t, .view = view, .prefix = prefix};
	err = store_iter_open(t, STORE_ENTRY, &out->entries);
	if (!err)
		store_iter_limit(out->entries, prefix);
	if (err || !view)
		return err;
	err = view_window(t, view, &w);
	if (!err)
		err = store_iter_open(t, STORE_VERSION, &out->versions);
	if (err)
		return err;
	store_iter_limit(out->versions, prefix);
	out->gaps = w.gaps;
	return 0;
}

void history_iter_close(struct history_iter *it)
{
	store_iter_close(it->entries);
	store_iter_close(it->versions);
	it->entries = it->versions = NULL;
}

/* Handle the result of moving one of the two cursors to *key. */
static int iter_moved(int err, struct tally_bytes *key)
{
	if (err == TALLY_ENOTFOUND)
		*key = tally_bytes(NULL, 0);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static bool iter_has_version_of(
    const struct history_iter *it, struct tally_bytes key)
{
	return it->version.len == key.len + HISTORY_INDEX_TAIL_LEN &&
	       !it->version.p[key.len] && tally_bytes_starts(it->version, key);
}

/* Advance the index cursor beyond the changes of it->key before id. Most paths
 * have one change, so a step is tried before a search. */
static int iter_skip_versions(struct history_iter *it, struct history_id id)
{
	uint8_t buf[HISTORY_INDEX_KEY_MAX];
	int err = 0;

	for (int i = 0; !err && iter_has_version_of(it, it->key) &&
			history_id_compare(history_key_id(it->version), id) < 0;
	     i++)
		err = iter_moved(
		    i ? store_iter_seek(it->versions,
			    history_index_key(buf, it->key, id), &it->version,
			    NULL)
		      : store_iter_next(it->versions, &it->version, NULL),
		    &it->version);
	return err;
}

/* Advance both cursors beyond it->key. */
static int iter_pass(struct history_iter *it)
{
	int err = iter_skip_versions(it, ID_END);

	if (err || !tally_bytes_eq(it->entry, it->key))
		return err;
	return iter_moved(
	    store_iter_next(it->entries, &it->entry, NULL), &it->entry);
}

/* Select the smaller key of the two cursors, and check whether it existed. */
static int iter_select(struct history_iter *it, bool *out_existed)
{
	const uint64_t revision = it->view->revision;
	struct version v = {0};
	int err =
	    it->version.len ? version_read(it->versions, it->version, &v) : 0;

	if (err || (!it->entry.len && !v.key.len))
		return err ? err : TALLY_ENOTFOUND;
	it->key = !v.key.len || (it->entry.len &&
				    tally_bytes_cmp(it->entry, v.key) < 0)
		      ? it->entry
		      : v.key;
	*out_existed = tally_bytes_eq(it->entry, it->key);
	err = iter_skip_versions(it, (struct history_id){revision + 1, 0});
	if (!err && iter_has_version_of(it, it->key) &&
	    !(err = version_read(it->versions, it->version, &v)))
		*out_existed = v.image != HISTORY_ABSENT;
	if (history_gaps_until(it->gaps, entry_key_path(it->key)) > revision)
		*out_existed = false;
	return err;
}

/* Entry keys from first up to, but without, end, of which none existed. */
struct iter_void {
	size_t first_len, end_len;
	uint8_t first[ENTRY_KEY_MAX], end[ENTRY_KEY_MAX];
};

static struct iter_void *void_find(
    const struct history_view *v, struct tally_bytes key)
{
	struct iter_void *all = (void *)v->voids.p;

	for (size_t i = 0; i < v->voids.len / sizeof(*all); i++)
		if (tally_bytes_cmp(key,
			tally_bytes(all[i].first, all[i].first_len)) >= 0 &&
		    tally_bytes_cmp(
			key, tally_bytes(all[i].end, all[i].end_len)) < 0)
			return &all[i];
	return NULL;
}

/* Record that nothing existed from first to the cursor. */
static int iter_pause(struct history_iter *it, struct tally_bytes first)
{
	struct history_view *v = it->view;
	struct iter_void *found = void_find(v, first);

	if (!found) {
		found = (void *)tally_buf_reserve(&v->voids, sizeof(*found));
		if (!found)
			return TALLY_ENOMEM;
		v->voids.len += sizeof(*found);
		memcpy(found->first, first.p, found->first_len = first.len);
	}
	memcpy(found->end, it->key.p, found->end_len = it->key.len);
	v->is_paused = true;
	return TALLY_EAGAIN;
}

/* Move both cursors to the first key >= from. */
static int iter_seek(struct history_iter *it, struct tally_bytes from)
{
	uint8_t buf[HISTORY_INDEX_KEY_MAX];
	int err = iter_moved(
	    store_iter_seek(it->entries, from, &it->entry, NULL), &it->entry);

	if (err)
		return err;
	/* A final zero byte selects what follows a key, and so its changes. */
	if (from.len > ENTRY_KEY_HEAD_LEN && from.len <= ENTRY_KEY_MAX + 1 &&
	    !from.p[from.len - 1])
		from = history_index_key(
		    buf, tally_bytes(from.p, from.len - 1), ID_END);
	return iter_moved(
	    store_iter_seek(it->versions, from, &it->version, NULL),
	    &it->version);
}

static int iter_settle(struct history_iter *it, struct tally_bytes *out_key)
{
	struct history_view *v = it->view;
	bool existed = false;
	int err = iter_select(it, &existed);
	const struct tally_bytes first = it->key;
	const struct iter_void *known =
	    err || existed ? NULL : void_find(v, first);

	if (known &&
	    !(err = iter_seek(it, tally_bytes(known->end, known->end_len))))
		err = iter_select(it, &existed);
	for (size_t n = 0; !err && !existed; n++, v->skipped++) {
		if (v->skip_max && n == v->skip_max)
			return iter_pause(it, first);
		if (!(err = iter_pass(it)))
			err = iter_select(it, &existed);
	}
	*out_key = it->key;
	return err;
}

int history_iter_seek(struct history_iter *it, struct tally_bytes from,
    struct tally_bytes *out_key)
{
	int err = it->view ? iter_seek(it, from)
			   : store_iter_seek(it->entries, from, out_key, NULL);

	return err || !it->view ? err : iter_settle(it, out_key);
}

int history_iter_next(struct history_iter *it, struct tally_bytes *out_key)
{
	int err = it->view ? iter_pass(it)
			   : store_iter_next(it->entries, out_key, NULL);

	return err || !it->view ? err : iter_settle(it, out_key);
}

int history_iter_entry(
    struct history_iter *it, enum history_detail detail, struct entry *out)
{
	struct tally_bytes raw;
	int err;

	if (it->view && iter_has_version_of(it, it->key))
		return it->key.p[0] == TALLY_SPACE_BLOBS
			   ? history_get(
				 it->txn, it->view, it->key, detail, out)
			   : past_get(it->txn, it->view, it->key, detail, out);
	if (detail == HISTORY_ATTRIBUTES) {
		err = store_iter_head(it->entries, &raw);
		if (err || entry_attr_is_within(raw, STORE_HEAD_LEN))
			return err ? err : entry_decode(raw, out);
	}
	err = store_iter_value(it->entries, &raw);
	return err ? err : entry_decode(raw, out);
}

/* --- the search for changes
 *
 * The log is the short way to a few recent changes, and the index to a few
 * paths. Both are read in turns, and the first to finish has the result. */

enum { INDEX_RANGES = 4 }; /* the path and its descendants, in two spaces */

struct finder {
	struct history_search s;
	struct tally_bytes gaps;

	struct store_iter *log;
	uint8_t log_from[HISTORY_CHANGE_KEY_LEN];
	bool has_log_begun;

	struct store_iter *index;
	uint8_t prefix[ENTRY_KEY_MAX + 1];
	unsigned ranges; /* that were begun */
	bool is_in_range;
	struct version at;
	size_t path_matches;
	struct tally_buf found;
};

static bool is_listed(const struct finder *f, struct tally_bytes path,
    struct history_id id, enum history_kind kind)
{
	return kind != HISTORY_TOUCH &&
	       id.revision > history_gaps_until(f->gaps, path);
}

/* Examine one change. Returns TALLY_ENOTFOUND when out is complete. */
static int log_step(struct finder *f, struct tally_buf *out)
{
	struct tally_bytes key, raw;
	struct history_change c;
	int err = f->has_log_begun
		      ? store_iter_next(f->log, &key, &raw)
		      : store_iter_seek(f->log,
			    tally_bytes(f->log_from, sizeof(f->log_from)), &key,
			    &raw);

	f->has_log_begun = true;
	if (err || (err = history_change_decode(key, raw, &c)))
		return err;
	if (c.id.revision > f->s.until)
		return TALLY_ENOTFOUND;
	if (tally_path_within(c.path, f->s.path) &&
	    is_listed(f, c.path, c.id, c.kind))
		tally_buf_put(out, &c.id, sizeof(c.id));
	return out->len / sizeof(c.id) >= f->s.limit ? TALLY_ENOTFOUND
						     : out->err;
}

static int index_begin_range(struct finder *f)
{
	struct tally_bytes key,
	    prefix = entry_key(f->prefix,
		f->ranges / 2 ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS,
		f->s.tenant, f->s.path);
	int err;

	f->prefix[prefix.len++] = f->ranges++ % 2 ? '/' : 0;
	f->path_matches = 0;
	store_iter_limit(f->index, prefix);
	err = store_iter_seek(f->index, prefix, &key, NULL);
	return err ? err : version_read(f->index, key, &f->at);
}

/* Examine one record of the index. Returns TALLY_ENOTFOUND after the last. */
static int index_step(struct finder *f)
{
	const struct version was = f->at;
	int err;

	if (!f->is_in_range && f->ranges == INDEX_RANGES)
		return TALLY_ENOTFOUND;
	if (!f->is_in_range) {
		err = index_begin_range(f);
	} else if (history_id_compare(was.id, f->s.from) < 0) {
		err = version_seek(f->index, was.key, f->s.from, &f->at);
	} else if (was.id.revision > f->s.until ||
		   f->path_matches >= f->s.limit) {
		err = version_seek(f->index, was.key, ID_END, &f->at);
	} else {
		if (is_listed(f, entry_key_path(was.key), was.id, was.kind)) {
			tally_buf_put(&f->found, &was.id, sizeof(was.id));
			f->path_matches++;
		}
		err = version_move(f->index, store_iter_next, &f->at);
	}
	if (!err && !tally_bytes_eq(was.key, f->at.key))
		f->path_matches = 0;
	f->is_in_range = !err;
	return err && err != TALLY_ENOTFOUND ? err : f->found.err;
}

static int on_compare_ids(const void *a, const void *b)
{
	return history_id_compare(
	    *(const struct history_id *)a, *(const struct history_id *)b);
}

static int find(struct finder *f, struct tally_buf *out)
{
	const size_t size = sizeof(struct history_id);
	int err = 0;

	while (!err) {
		err = log_step(f, out);
		if (err)
			return err == TALLY_ENOTFOUND ? out->err : err;
		if (f->s.path.len)
			err = index_step(f);
	}
	if (err != TALLY_ENOTFOUND)
		return err;
	tally_buf_reset(out);
	if (f->found.len)
		qsort(f->found.p, f->found.len / size, size, on_compare_ids);
	tally_buf_put(
	    out, f->found.p, MIN(f->found.len / size, f->s.limit) * size);
	return out->err;
}

int history_find(
    struct store_txn *t, const struct history_search *s, struct tally_buf *out)
{
	struct finder f = {.s = *s};
	struct history_window w;
	int err = history_window(t, s->tenant, &w);

	tally_buf_reset(out);
	if (err)
		return err;
	if (s->path.len > TALLY_PATH_MAX)
		return TALLY_ENAMETOOLONG;
	if (s->from.revision <= w.first)
		f.s.from = (struct history_id){w.first + 1, 0};
	f.gaps = w.gaps;
	(void)history_change_key(f.log_from, s->tenant, f.s.from);
	tally_buf_init(&f.found, SIZE_MAX);
	err = store_iter_open(t, STORE_HISTORY, &f.log);
	if (!err)
		err = store_iter_open(t, STORE_VERSION, &f.index);
	if (!err) {
		store_iter_limit(
		    f.log, tally_bytes(f.log_from, HISTORY_TENANT_KEY_LEN));
		err = find(&f, out);
	}
	store_iter_close(f.log);
	store_iter_close(f.index);
	tally_buf_fini(&f.found);
	return err;
}
