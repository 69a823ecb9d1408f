// SPDX-License-Identifier: Apache-2.0
/* The list of a store's bad records, and the survey that completes it. */
#include <config.h>

#include "store/store_priv.h"

#include <string.h>

#include "base/clock.h"

enum {
	/* A split entry is listed besides its pieces. */
	LIST_MAX = STORE_BAD_MAX + SPLIT_SLOTS,
	SURVEY_STEP = 1024, /* records between calls of on_progress */
};

const char *store_db_name(enum store_db db)
{
	return db == STORE_ENTRY ? "entry" : store_names[db];
}

bool store_bad_is_local(const struct store_bad *b)
{
	return b->db == STORE_USAGE && b->key_len && b->key[0] == SPLIT_TAG;
}

/* --- the list; the static functions need store.lock */

static struct store_bad *list_items(struct store *s)
{
	return (void *)s->bad.items.p;
}

static struct store_bad *list_find(struct store *s, const struct store_bad *b)
{
	for (size_t i = 0; i < s->bad.count; i++) {
		struct store_bad *item = &list_items(s)[i];

		if (item->db == b->db && item->is_key_bad == b->is_key_bad &&
		    tally_bytes_eq(store_bad_key(item), store_bad_key(b)))
			return item;
	}
	return NULL;
}

/* Returns false if the list is full. */
static bool list_append(struct store *s, const struct store_bad *b)
{
	s->bad.items.limit = LIST_MAX * sizeof(*b);
	tally_buf_put(&s->bad.items, b, sizeof(*b));
	if (s->bad.items.err)
		return false;
	s->bad.count++;
	s->bad.additions++;
	return true;
}

void store_bad_summarize(struct store *s, struct store_bad_summary *out)
{
	pthread_mutex_lock(&s->lock);
	*out = (struct store_bad_summary){.count = s->bad.count,
	    .additions = s->bad.additions,
	    .reported_ms = s->bad.reported_ms};
	for (size_t i = 0; i < out->count; i++) {
		const struct store_bad *b = &list_items(s)[i];

		out->unexamined += b->state == STORE_BAD_NEW;
		out->pending += b->state != STORE_BAD_LOST;
		if (!store_bad_is_local(b))
			out->digest += store_checksum(
			    b->db, store_bad_key(b), tally_bytes("", 0));
	}
	pthread_mutex_unlock(&s->lock);
}

size_t store_bad_count(struct store *s)
{
	return s->bad.count;
}

bool store_bad_get(struct store *s, size_t position, struct store_bad *out)
{
	bool exists;

	pthread_mutex_lock(&s->lock);
	exists = position < s->bad.count;
	if (exists)
		*out = list_items(s)[position];
	pthread_mutex_unlock(&s->lock);
	return exists;
}

bool store_bad_is_listed(struct store *s, const struct store_bad *b)
{
	bool is_listed;

	pthread_mutex_lock(&s->lock);
	is_listed = list_find(s, b) != NULL;
	pthread_mutex_unlock(&s->lock);
	return is_listed;
}

void store_bad_set_state(
    struct store *s, const struct store_bad *b, enum store_bad_state state)
{
	struct store_bad *item;

	pthread_mutex_lock(&s->lock);
	item = list_find(s, b);
	if (item)
		item->state = state;
	pthread_mutex_unlock(&s->lock);
}

void store_bad_remove(struct store *s, const struct store_bad *b)
{
	struct store_bad *item;

	pthread_mutex_lock(&s->lock);
	item = list_find(s, b);
	if (item) {
		const struct store_bad *last = &list_items(s)[--s->bad.count];

		memmove(item, item + 1, (size_t)(last - item) * sizeof(*item));
		s->bad.items.len -= sizeof(*item);
	}
	pthread_mutex_unlock(&s->lock);
}

const struct store_bad *store_bad_last(const struct store_txn *t)
{
	return t->last_bad.key_len ? &t->last_bad : NULL;
}

void store_bad_tolerate(struct store_txn *t)
{
	if (t->err == TALLY_ECORRUPT)
		t->err = 0;
}

int store_bad_report(struct store_txn *t, enum store_db db,
    struct tally_bytes key, struct tally_bytes raw)
{
	struct store_bad b = {.db = db, .key_len = key.len};
	struct store *s = t->store;
	uint8_t original[STORE_KEY_MAX];
	bool is_new, is_listed;

	if (!key.len || key.len > STORE_KEY_MAX)
		return store_err(STORE_BAD_CHECKSUM, "key");
	store_is_in_lmdb = true; /* raw may lie outside a corrupt file */
	memcpy(b.key, key.p, key.len);
	b.is_key_bad = !store_key_is_valid(db, key, raw);
	if (b.is_key_bad && !store_bad_is_listed(s, &b) &&
	    store_key_correct(db, key, raw, original) < 0)
		return store_err(STORE_BAD_CHECKSUM, "key");
	store_is_in_lmdb = false;
	pthread_mutex_lock(&s->lock);
	s->bad.reported_ms = tally_clock_mono_ms();
	is_new = !list_find(s, &b);
	is_listed = !is_new || list_append(s, &b);
	pthread_mutex_unlock(&s->lock);
	if (!is_listed)
		return store_err(STORE_BAD_CHECKSUM, "list");
	t->last_bad = b;
	if (is_new)
		store_report_corruption(
		    STORE_FAULT_RECORD, "record checksum mismatch");
	return TALLY_ECORRUPT;
}

/* --- the survey */

struct survey {
	struct store_txn *txn;
	int (*on_progress)(void *arg);
	void *arg;
	uint64_t records;
	uint64_t sum; /* of the stored checksums */
};

static int on_record(
    enum store_db db, struct tally_bytes key, struct tally_bytes raw, void *arg)
{
	struct survey *s = arg;
	struct split_stub stub;
	struct tally_bytes value;
	int err = store_record_read(s->txn, db, key, raw, &value);

	if (err && err != TALLY_ECORRUPT)
		return err;
	if (split_is_stub(db, key, raw, &stub))
		s->sum += stub.checksum;
	else if (raw.len >= STORE_CHECKSUM_LEN)
		s->sum += get_le64(raw.p);
	return ++s->records % SURVEY_STEP ? 0 : s->on_progress(s->arg);
}

/* If the sum lacks exactly the difference between a record's computed and
 * stored checksums, the defect is in the stored one. */
static bool survey_explain(struct store_txn *t, uint64_t missing)
{
	struct store *s = t->store;
	struct tally_bytes raw;
	struct store_bad b, *item;

	for (size_t i = 0; store_bad_get(s, i, &b); i++) {
		if (b.is_key_bad ||
		    store_raw_get(t, b.db, store_bad_key(&b), &raw) ||
		    store_checksum(b.db, store_bad_key(&b),
			store_payload(raw)) != get_le64(raw.p) + missing)
			continue;
		pthread_mutex_lock(&s->lock);
		item = list_find(s, &b);
		if (item) {
			item->is_value_proven = true;
			item->state = STORE_BAD_NEW;
		}
		pthread_mutex_unlock(&s->lock);
		return true;
	}
	return false;
}

int store_bad_survey(struct store_txn *t, int (*on_progress)(void *arg),
    void *arg, bool *out_is_consistent)
{
	struct survey s = {.txn = t, .on_progress = on_progress, .arg = arg};
	int err = 0;

	for (enum store_db db = 0; !err && db < STORE_DB_COUNT; db++)
		err = store_raw_walk(t, db, on_record, &s);
	if (!err)
		*out_is_consistent =
		    s.sum == t->integrity.sum ||
		    survey_explain(t, t->integrity.sum - s.sum);
	return err;
}
