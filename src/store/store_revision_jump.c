// SPDX-License-Identifier: Apache-2.0
/*
 * After a restore, or a recover, clients may have seen more than there is now:
 * revisions, and positions of events, of operations that are gone. None of
 * these numbers may come again for something else. So all go on far behind
 * them.
 */
#include <config.h>

#include "store/store_priv.h"

#include <string.h>

#include "base/clock.h"
#include "wire/cmd.h"
#include "wire/entry.h"
#include "wire/topic.h"

/* At least so far; and further for each microsecond since the last operation
 * that is left, by more than any cluster can have done in it. Numbers must stay
 * below 2^53 for JSON, so not for more than ten years. */
enum { STEP_POSITIONS_US = 16 };
static const uint64_t STEP_LEAST = (uint64_t)1 << 40,
		      STEP_US_MAX = UINT64_C(10) * 365 * 86400 * 1000000;

struct step {
	struct store_txn *txn;
	struct store *parts; /* may be committed in between; NULL: may not */
	uint64_t positions;
	struct tally_buf key;   /* of the record that is moved */
	struct tally_buf value; /* and what it held */
};

/* The record before `key`, copied. */
static int step_back(struct step *s)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(s->txn, STORE_ENTRY, &it);

	if (err)
		return err;
	err = store_iter_seek(it, tally_buf_bytes(&s->key), &key, &value);
	if (!err || err == TALLY_ENOTFOUND)
		err = store_iter_prev(it, &key, &value);
	if (!err) {
		tally_buf_reset(&s->key);
		tally_buf_put(&s->key, key.p, key.len);
		tally_buf_reset(&s->value);
		tally_buf_put(&s->value, value.p, value.len);
		err = s->key.err ? s->key.err : s->value.err;
	}
	store_iter_close(it);
	return err;
}

static int step_expiry(struct step *s, int64_t ms, struct tally_bytes to)
{
	const struct tally_bytes none = {NULL, 0},
				 from = tally_buf_bytes(&s->key);
	uint8_t key[8 + ENTRY_KEY_MAX];
	int err;

	put_be64(key, (uint64_t)ms);
	memcpy(key + 8, from.p, from.len);
	err = store_del(
	    s->txn, STORE_EXPIRY, tally_bytes(key, 8 + from.len), none);
	memcpy(key + 8, to.p, to.len);
	return err ? err
		   : store_put(s->txn, STORE_EXPIRY,
			 tally_bytes(key, 8 + to.len), none, none);
}

/* To the name of its new position, which has as many digits. */
static int step_block(struct step *s, const struct entry *e)
{
	struct tally_bytes key = tally_buf_bytes(&s->key);
	struct tally_bytes path = entry_key_path(key);
	uint8_t name[TOPIC_PATH_MAX], buf[ENTRY_KEY_MAX];
	struct tally_bytes value = tally_buf_bytes(&s->value), to;
	uint64_t begin;
	int err = topic_block_begin(path, &begin);

	if (err)
		return err;
	path.len -= TOPIC_BLOCK_NAME_LEN + 1;
	to = entry_key(buf, TALLY_SPACE_EVENTS, get_be32(key.p + 1),
	    topic_block(name, path, begin + s->positions));
	err = store_del(s->txn, STORE_ENTRY, key, value);
	if (!err)
		err = store_put(
		    s->txn, STORE_ENTRY, to, value, tally_bytes(NULL, 0));
	return err || !e->expires_at_ms ? err
					: step_expiry(s, e->expires_at_ms, to);
}

/* A topic's end, or the floor of all: both begin with a position. */
static int step_dir(struct step *s, struct entry *e)
{
	uint8_t value[TOPIC_LEN];
	struct tally_buf out;
	int err;

	if (!e->value.len)
		return 0;
	if (e->value.len < 8 || e->value.len > sizeof(value))
		return TALLY_ECORRUPT;
	memcpy(value, e->value.p, e->value.len);
	put_le64(value, get_le64(value) + s->positions);
	e->value.p = value;
	tally_buf_init(&out, s->value.len);
	entry_encode(e, &out);
	err = out.err ? out.err
		      : store_put(s->txn, STORE_ENTRY, tally_buf_bytes(&s->key),
			    tally_buf_bytes(&out), tally_buf_bytes(&s->value));
	tally_buf_fini(&out);
	return err;
}

/* LMDB keeps what was moved in memory until the transaction ends. */
static int step_rest(struct step *s)
{
	int err;

	if (!s->parts || store_dirty_bytes(s->txn) < STORE_TXN_SOFT_MAX)
		return 0;
	err = store_commit(s->txn);
	s->txn = NULL;
	return err ? err : store_begin_write(s->parts, &s->txn);
}

/* From the last to the first, so that none is met again where it goes. */
static int step_events(struct step *s)
{
	struct entry e;
	int err;

	tally_buf_u8(&s->key, TALLY_SPACE_EVENTS + 1);
	while (!(err = step_back(s)) && s->key.p[0] == TALLY_SPACE_EVENTS) {
		err = entry_decode(tally_buf_bytes(&s->value), &e);
		if (!err)
			err = e.kind == TALLY_KIND_DIR ? step_dir(s, &e)
						       : step_block(s, &e);
		if (!err)
			err = step_rest(s);
		if (err)
			return err;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Who has seen what is gone must not go on from there. */
static int step_feed(struct store_txn *t)
{
	struct store_state *st = store_state(t);
	int rc = mdb_drop(t->txn, t->env->dbi[STORE_CHANGE], 0);

	st->change_count = st->change_bytes = 0;
	return store_err(rc, "empty the feed");
}

int store_step(struct store_txn **t, struct store *parts)
{
	struct step s = {.txn = *t, .parts = parts};
	struct store_state *st = store_state(*t);
	tally_nsec ns = tally_clock_real_ns() - st->clock_ns;
	uint64_t us = ns > 0 ? (uint64_t)ns / 1000 : 0;
	int err;

	if (us > STEP_US_MAX)
		us = STEP_US_MAX;
	st->revision += STEP_LEAST + us;
	s.positions = STEP_LEAST + us * STEP_POSITIONS_US;
	tally_buf_init(&s.key, ENTRY_KEY_MAX);
	tally_buf_init(&s.value, CMD_ENTRY_MAX);
	err = step_events(&s);
	tally_buf_fini(&s.key);
	tally_buf_fini(&s.value);
	*t = s.txn;
	return err ? err : step_feed(*t);
}

static const char step_key[] = "step_after";

int store_revision_jump_later(struct store_txn *t, uint64_t after)
{
	uint8_t value[8];

	put_le64(value, after);
	return store_meta_put(
	    t->txn, t->env->meta, step_key, tally_bytes(value, sizeof(value)));
}

int store_revision_jump_due(struct store *s, uint64_t *out)
{
	struct tally_bytes value;
	struct store_txn *t;
	int err = store_begin_read(s, &t);

	*out = 0;
	if (err)
		return err;
	err = store_meta_get(t->txn, t->env->meta, step_key, &value);
	if (!err && value.len == 8)
		*out = get_le64(value.p);
	store_abort(t);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int store_revision_jump_now(struct store *s)
{
	struct store_txn *t;
	int err = store_begin_write(s, &t);

	if (err)
		return err;
	err = store_step(&t, NULL);
	if (!err)
		err = store_revision_jump_later(t, 0);
	if (!err)
		return store_commit(t);
	store_abort(t);
	return err;
}
