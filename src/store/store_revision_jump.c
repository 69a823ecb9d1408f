// SPDX-License-Identifier: Apache-2.0
/* The revision jump after a restore or recovery. Clients may have seen
 * revisions and event positions of operations that were lost, and those numbers
 * must never be reused. */
#include <config.h>

#include "store/store_priv.h"

#include <string.h>

#include "base/clock.h"
#include "wire/path.h"
#include "wire/replication/cmd.h"
#include "wire/record/entry.h"
#include "wire/record/history.h"
#include "wire/record/topic.h"

/* The jump is a fixed minimum plus, for each microsecond since the last
 * surviving operation, more than a cluster can consume in that time. The time
 * is capped at ten years to keep numbers below 2^53 for JSON. */
enum { JUMP_POSITIONS_US = 16 };
static const uint64_t JUMP_MIN = (uint64_t)1 << 40,
		      JUMP_US_MAX = UINT64_C(10) * 365 * 86400 * 1000000;

struct jump {
	struct store_txn *txn;
	struct store *parts; /* allows intermediate commits, or NULL */
	uint64_t positions;
	struct tally_buf key; /* the current record */
	struct tally_buf value;
};

/* Copy the record that precedes s->key into s. */
static int jump_previous(struct jump *s)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	int err =
	    s->key.err ? s->key.err : store_iter_open(s->txn, STORE_ENTRY, &it);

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

static int jump_expiry(struct jump *s, int64_t ms, struct tally_bytes to)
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

/* Rename an event block to its new position. The key length is unchanged. */
static int jump_block(struct jump *s, const struct entry *e)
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
					: jump_expiry(s, e->expires_at_ms, to);
}

/* Record the jump of a topic, so that its subscribers can resume. */
static int jump_record(struct jump *s, uint64_t end)
{
	const struct tally_bytes key = tally_buf_bytes(&s->key);
	const struct tally_bytes name = entry_key_path(key);
	uint8_t buf[TOPIC_JUMP_KEY_MAX], value[TOPIC_JUMP_LEN];

	if (tally_path_check_name(name)) /* the root */
		return 0;
	put_le64(value, end);
	put_le64(value + 8, s->positions);
	return store_put(s->txn, STORE_USAGE,
	    topic_jump_key(buf, get_be32(key.p + 1), name),
	    tally_bytes(value, sizeof(value)), tally_bytes(NULL, 0));
}

/* Advance the position with which a topic or root directory value begins. */
static int jump_dir(struct jump *s, struct entry *e)
{
	uint8_t value[TOPIC_LEN];
	struct tally_buf out;
	int err;

	if (!e->value.len)
		return 0;
	if (e->value.len < 8 || e->value.len > sizeof(value))
		return TALLY_ECORRUPT;
	memcpy(value, e->value.p, e->value.len);
	err = jump_record(s, get_le64(value));
	if (err)
		return err;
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

/* Commit if allowed, to bound the dirty pages that LMDB holds in memory. */
static int jump_checkpoint(struct jump *s)
{
	int err;

	if (!s->parts || store_dirty_bytes(s->txn) < STORE_TXN_SOFT_MAX)
		return 0;
	err = store_commit(s->txn);
	s->txn = NULL;
	return err ? err : store_begin_write(s->parts, &s->txn);
}

/* Iterate backwards, so that a moved record is not visited again. */
static int jump_events(struct jump *s)
{
	struct entry e;
	int err;

	tally_buf_u8(&s->key, TALLY_SPACE_EVENTS + 1);
	while (!(err = jump_previous(s)) && s->key.p[0] == TALLY_SPACE_EVENTS) {
		err = entry_decode(tally_buf_bytes(&s->value), &e);
		if (!err)
			err = e.kind == TALLY_KIND_DIR ? jump_dir(s, &e)
						       : jump_block(s, &e);
		if (!err)
			err = jump_checkpoint(s);
		if (err)
			return err;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Clear the change feed, so that no watcher resumes across the jump. */
static int jump_feed(struct store_txn *t)
{
	struct tally_bytes key, value;
	struct store_iter *it = NULL;
	int err = store_iter_open(t, STORE_CHANGE, &it);

	while (!err && !(err = store_iter_first(it, &key, &value)))
		err = store_iter_del(it);
	store_iter_close(it);
	t->state.change_count = t->state.change_bytes = 0;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Delete the records of one kind in STORE_USAGE. */
static int jump_clear(struct store_txn *t, uint8_t tag)
{
	const struct tally_bytes prefix = {&tag, 1};
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_start(t, STORE_USAGE, prefix, &it, &key, &value);

	while (!err && !(err = store_iter_del(it)))
		err = store_iter_seek(it, prefix, &key, &value);
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Mark the skipped revisions, whose states the history does not have. It has
 * space for one such range, so it begins anew after an earlier one. */
static int jump_history(struct store_txn *t, uint64_t from)
{
	struct history_state h =
	    history_state_new(t->state.revision, tally_clock_real_ns());
	struct tally_bytes raw;
	struct tally_buf out = tally_buf(CMD_ENTRY_MAX);
	int err = store_get(t, STORE_HISTORY, HISTORY_STATE_KEY, &raw);

	if (!err && !(err = history_state_decode(raw, &h))) {
		if (h.jump_to > h.begin_revision) {
			h.begin_revision = from;
			h.begin_ns = t->state.clock_ns;
		}
		h.jump_from = from;
		h.jump_to = t->state.revision;
		h.jump_from_ns = t->state.clock_ns;
		h.jump_to_ns = tally_clock_real_ns();
	}
	if (err && err != TALLY_ENOTFOUND)
		return err;
	history_state_encode(&h, &out);
	err = out.err ? out.err
		      : store_put(t, STORE_HISTORY, HISTORY_STATE_KEY,
			    tally_buf_bytes(&out), tally_bytes(NULL, 0));
	tally_buf_fini(&out);
	return err;
}

int store_revision_jump(struct store_txn **t, struct store *parts)
{
	struct jump s = {.txn = *t, .parts = parts};
	struct store_state *st = store_state(*t);
	const uint64_t from = st->revision;
	tally_nsec ns = tally_clock_real_ns() - st->clock_ns;
	uint64_t us = ns > 0 ? (uint64_t)ns / 1000 : 0;
	int err;

	if (us > JUMP_US_MAX)
		us = JUMP_US_MAX;
	(*t)->is_journaled = false; /* the archive records a gap */
	st->revision += JUMP_MIN + us;
	s.positions = JUMP_MIN + us * JUMP_POSITIONS_US;
	tally_buf_init(&s.key, ENTRY_KEY_MAX);
	tally_buf_init(&s.value, CMD_ENTRY_MAX);
	err = jump_clear(*t, TOPIC_JUMP_TAG);
	if (!err)
		err = jump_events(&s);
	tally_buf_fini(&s.key);
	tally_buf_fini(&s.value);
	*t = s.txn;
	if (!err)
		err = jump_history(*t, from);
	if (!err)
		err = store_end_ancestry(*t, from);
	if (!err) /* these refer to the change feed */
		err = jump_clear(*t, ENTRY_REMOVED_TAG);
	return err ? err : jump_feed(*t);
}

static const char jump_key[] = "jump_after";

int store_revision_jump_later(struct store_txn *t, uint64_t after)
{
	uint8_t value[8];

	put_le64(value, after);
	return store_meta_put(
	    t->txn, t->env->meta, jump_key, tally_bytes(value, sizeof(value)));
}

int store_revision_jump_due(struct store *s, uint64_t *out)
{
	struct tally_bytes value;
	struct store_txn *t;
	int err = store_begin_read(s, &t);

	*out = 0;
	if (err)
		return err;
	err = store_meta_get(t->txn, t->env->meta, jump_key, &value);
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
	err = store_revision_jump(&t, NULL);
	if (!err)
		err = store_revision_jump_later(t, 0);
	if (!err)
		return store_commit(t);
	store_abort(t);
	return err;
}
