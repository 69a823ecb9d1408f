// SPDX-License-Identifier: Apache-2.0
/* Lookups and cursors in a past state, and the search for changes by path. */
#include <config.h>

#include "fsm/history/history.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "store/chunk_index.h"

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

/* Build the value before the delta at the cursor from the next whole value. */
static int value_build(
    struct store_txn *t, struct history_index *x, struct tally_buf *out)
{
	const struct history_id first = x->at.id;
	struct history_id last = first;
	struct history_change c = {0};
	int err = 0;

	while (!err && x->at.image == HISTORY_DELTA) {
		last = x->at.id;
		err = history_index_next(x);
	}
	if (err == TALLY_ENOTFOUND)
		err = current_get(t, x->key, &c.before);
	else if (!err && x->at.image == HISTORY_OMITTED)
		return TALLY_ERANGE;
	else if (!err)
		err = history_index_change(x, &c);
	if (!err) {
		tally_buf_reset(out);
		tally_buf_put(out, c.before.value.p, c.before.value.len);
		err = out->err ? out->err : history_index_find(x, last);
	}
	while (!err && !(err = history_index_change(x, &c)) &&
	       !(err = delta_apply(&c, out)) &&
	       history_id_compare(x->at.id, first) > 0)
		err = history_index_prev(x);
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
	struct history_change c;
	struct history_index x;
	int err = history_index_get(t, key, &x);

	if (!err)
		err = history_index_find(
		    &x, (struct history_id){v->revision + 1, 0});
	if (err)
		return err == TALLY_ENOTFOUND ? current_get(t, key, out) : err;
	if (x.at.image == HISTORY_ABSENT)
		return TALLY_ENOTFOUND;
	err = history_index_change(&x, &c);
	if (err)
		return err;
	change_attributes(&c, out);
	if (detail != HISTORY_CONTENTS || c.image == HISTORY_FULL)
		return 0;
	if (c.image == HISTORY_OMITTED)
		return TALLY_ERANGE;
	err = value_build(t, &x, &v->value);
	out->value = tally_buf_bytes(&v->value);
	return err;
}

/* Get the window, which must still cover the view. Its gaps are left empty if
 * the view is the current state. */
static int view_window(
    struct store_txn *t, struct history_view *v, struct history_window *out)
{
	if (!v->window_tenant || v->window_tenant != v->tenant ||
	    !v->is_frozen) {
		const int err = history_window(t, v->tenant, &v->window);

		v->window_tenant = err || !v->is_frozen ? 0 : v->tenant;
		if (err)
			return err;
	}
	*out = v->window;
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
	if (err || detail != HISTORY_CONTENTS || !out->is_blob)
		return err;
	/* Only an omission or a gap can have released its chunks. */
	if (w.account.omitted_revision > v->revision || w.gaps.len)
		return check_chunks(t, v->tenant, out);
	return 0;
}

/* Get the first change from id on, if it replaced the entry with this inode. */
static int change_of_inode(struct history_index *x, uint64_t ino,
    struct history_id id, struct history_change *out)
{
	int err = history_index_find(x, id);

	if (!err && x->at.image != HISTORY_ABSENT)
		err = history_index_change(x, out);
	return !err && (x->at.image == HISTORY_ABSENT || out->before.ino != ino)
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
	struct history_change later;
	struct history_window w;
	struct history_index x;
	struct entry live;
	int err = current_get(t, key, &live);

	if (!err && live.ino == ino)
		return TALLY_ENOTFOUND;
	if ((err && err != TALLY_ENOTFOUND) ||
	    (err = history_index_get(t, key, &x)) ||
	    (err = history_window(t, get_be32(key.p + 1), &w)))
		return err;
	if (from.revision <= w.account.floor)
		from = (struct history_id){w.account.floor + 1, 0};
	err = change_of_inode(&x, ino, from, out);
	/* Bisect for the inode's last change. It has none after high. */
	while (!err && !is_departure(out)) {
		const uint64_t low = out->id.revision;
		const struct history_id id =
		    low < high
			? (struct history_id){low + (high - low + 1) / 2, 0}
			: (struct history_id){low, out->id.number + 1};

		err = change_of_inode(&x, ino, id, &later);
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
	return err;
}

/* Get the first change from id on with which an entry leaves the path. last is
 * the last change of the path. */
static int departure_next(struct history_index *x, struct history_id id,
    const struct history_change *last, struct history_change *out)
{
	int err = history_index_find(x, id);

	while (!err && x->at.image == HISTORY_ABSENT)
		err = history_index_next(x);
	if (!err)
		err = history_index_change(x, out);
	if (err || is_departure(out))
		return err;
	/* A directory that was emptied and removed needs no search. */
	if (is_departure(last) && last->before.ino == out->before.ino) {
		*out = *last;
		return 0;
	}
	return history_departure(x->txn, x->key, out->before.ino, out->id, out);
}

static void departure_describe(
    const struct history_change *c, struct history_departed *out)
{
	*out = (struct history_departed){.revision = c->id.revision};
	change_attributes(c, &out->entry);
	if (history_has_moved(c))
		out->moved_to = c->other;
}

static void departure_add(
    const struct history_change *c, struct history_departures *out)
{
	departure_describe(c, &out->all[out->count++]);
}

int history_follow(struct store_txn *t, enum tally_space space, uint32_t tenant,
    struct history_departed *d)
{
	const struct history_id next = {d->revision + 1, 0};
	uint8_t buf[ENTRY_KEY_MAX];
	struct history_change c;
	const int err = history_departure(t,
	    entry_key(buf, space, tenant, d->moved_to), d->entry.ino, next, &c);

	if (!err)
		departure_describe(&c, d);
	return err;
}

int history_departures(struct store_txn *t, struct tally_bytes key,
    uint64_t revision, struct history_departures *out)
{
	struct history_id next = {revision + 1, 0};
	struct history_change c, last = {0};
	struct history_index x;
	int err = history_index_get(t, key, &x);

	out->count = 0;
	if (!err)
		err = history_index_find(&x, next);
	out->existed = !err && x.at.image != HISTORY_ABSENT;
	if (!err)
		err = history_index_last(&x);
	if (!err && x.at.image != HISTORY_ABSENT)
		err = history_index_change(&x, &last);
	while (!err && out->count < HISTORY_DEPARTURES_MAX &&
	       !(err = departure_next(&x, next, &last, &c))) {
		/* A directory that loses only its record does not leave. */
		if (c.kind != HISTORY_ATTR)
			departure_add(&c, out);
		next = (struct history_id){c.id.revision, c.id.number + 1};
	}
	if (!err && is_departure(&last))
		departure_add(&last, out);
	return err == TALLY_ENOTFOUND ? 0 : err;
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
		err = history_index_open(t, &out->versions);
	if (err)
		return err;
	out->gaps = w.gaps;
	return 0;
}

void history_iter_close(struct history_iter *it)
{
	store_iter_close(it->entries);
	history_index_close(&it->versions);
	it->entries = NULL;
}

/* Handle the result of moving one of the two cursors to *key. */
static int iter_moved(int err, struct tally_bytes *key)
{
	if (err == TALLY_ENOTFOUND)
		*key = tally_bytes(NULL, 0);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Advance both cursors beyond it->key. */
static int iter_pass(struct history_iter *it)
{
	struct history_index *x = &it->versions;
	int err = tally_bytes_eq(x->key, it->key)
		      ? iter_moved(history_index_next_path(x), &x->key)
		      : 0;

	if (err || !tally_bytes_eq(it->entry, it->key))
		return err;
	return iter_moved(
	    store_iter_next(it->entries, &it->entry, NULL), &it->entry);
}

/* Select the smaller key of the two cursors, and check whether it existed. */
static int iter_select(struct history_iter *it, bool *out_existed)
{
	const uint64_t revision = it->view->revision;
	struct history_index *x = &it->versions;
	int err = TALLY_ENOTFOUND;

	if (!it->entry.len && !x->key.len)
		return err;
	it->key = !x->key.len || (it->entry.len &&
				     tally_bytes_cmp(it->entry, x->key) < 0)
		      ? it->entry
		      : x->key;
	if (tally_bytes_eq(x->key, it->key))
		err =
		    history_index_find(x, (struct history_id){revision + 1, 0});
	it->has_changed = !err;
	*out_existed = it->has_changed ? x->at.image != HISTORY_ABSENT
				       : tally_bytes_eq(it->entry, it->key);
	if (history_gaps_until(it->gaps, entry_key_path(it->key)) > revision)
		*out_existed = false;
	return err == TALLY_ENOTFOUND ? 0 : err;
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
	struct history_index *x = &it->versions;
	int err = iter_moved(
	    store_iter_seek(it->entries, from, &it->entry, NULL), &it->entry);

	if (err)
		return err;
	err = history_index_seek(x, it->prefix, from);
	/* A final zero byte selects what follows a key. */
	if (!err && tally_bytes_cmp(x->key, from) < 0)
		err = history_index_next_path(x);
	return iter_moved(err, &x->key);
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

	if (it->has_changed)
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

	struct history_index index;
	uint8_t prefix[ENTRY_KEY_MAX + 1];
	unsigned ranges; /* that were begun */
	bool is_in_path; /* index.at is the next version to examine */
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
	if (f->s.only_blobs && c.space != TALLY_SPACE_BLOBS)
		return 0;
	if (tally_path_within(c.path, f->s.path) &&
	    is_listed(f, c.path, c.id, c.kind))
		tally_buf_put(out, &c.id, sizeof(c.id));
	return out->len / sizeof(c.id) >= f->s.limit ? TALLY_ENOTFOUND
						     : out->err;
}

static int index_begin_range(struct finder *f)
{
	struct tally_bytes prefix = entry_key(f->prefix,
	    f->ranges / 2 ? TALLY_SPACE_BLOBS : TALLY_SPACE_KEYS, f->s.tenant,
	    f->s.path);

	if (f->s.path.len)
		f->prefix[prefix.len++] = f->ranges++ % 2 ? '/' : 0;
	else
		f->ranges += 2; /* a whole namespace is one range */
	return history_index_seek(&f->index, prefix, prefix);
}

/* Examine one path or one version. Returns TALLY_ENOTFOUND after the last. */
static int index_step(struct finder *f)
{
	struct history_index *x = &f->index;
	int err;

	if (f->is_in_path) {
		if (is_listed(
			f, entry_key_path(x->key), x->at.id, x->at.kind)) {
			tally_buf_put(&f->found, &x->at.id, sizeof(x->at.id));
			f->path_matches++;
		}
		err = history_index_next(x);
	} else if (x->key.len || f->ranges < INDEX_RANGES) {
		f->path_matches = 0;
		err = x->key.len ? history_index_next_path(x)
				 : index_begin_range(f);
		if (!err)
			err = history_index_find(x, f->s.from);
	} else {
		return TALLY_ENOTFOUND;
	}
	f->is_in_path = !err && x->at.id.revision <= f->s.until &&
			f->path_matches < f->s.limit;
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
		if (f->s.path.len || f->s.only_blobs)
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
	struct finder f = {
	    .s = *s, .ranges = s->only_blobs ? INDEX_RANGES / 2 : 0};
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
		err = history_index_open(t, &f.index);
	if (!err) {
		store_iter_limit(
		    f.log, tally_bytes(f.log_from, HISTORY_TENANT_KEY_LEN));
		err = find(&f, out);
	}
	store_iter_close(f.log);
	history_index_close(&f.index);
	tally_buf_fini(&f.found);
	return err;
}
