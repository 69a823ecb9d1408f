// SPDX-License-Identifier: Apache-2.0
/* Queries on event topics. */
#include <config.h>

#include "fsm/query.h"

#include <string.h>

#include "wire/record/topic.h"

/* A cursor over the blocks of one topic. */
struct event_walk {
	struct store_iter *it;
	uint8_t low[ENTRY_KEY_MAX]; /* key of the block to seek */
	size_t len;
	/* The current block. */
	uint64_t begin;
	struct entry e;
};

/* Decode the result of a cursor move. Returns TALLY_ENOTFOUND outside the
 * topic. */
static int event_found(struct event_walk *w, int err, struct tally_bytes key,
    struct tally_bytes value)
{
	if (!err &&
	    (key.len != w->len ||
		memcmp(key.p, w->low, w->len - TOPIC_BLOCK_NAME_LEN) != 0))
		err = TALLY_ENOTFOUND;
	if (!err)
		err = topic_block_begin(entry_key_path(key), &w->begin);
	return err ? err : entry_decode(value, &w->e);
}

static int event_seek(struct event_walk *w, struct store_txn *t,
    const struct query_scope *s, struct tally_bytes name, uint64_t position)
{
	struct tally_bytes key = {0}, value = {0};
	uint8_t path[TOPIC_PATH_MAX];
	int err = tally_path_check_name(name);

	if (!err)
		err = store_iter_open(t, STORE_ENTRY, &w->it);
	if (err)
		return err;
	w->len = entry_key(
	    w->low, s->space, s->tenant, topic_block(path, name, position))
		     .len;
	store_iter_limit(
	    w->it, tally_bytes(w->low, w->len - TOPIC_BLOCK_NAME_LEN));
	err = store_iter_seek(w->it, tally_bytes(w->low, w->len), &key, &value);
	return event_found(w, err, key, value);
}

int query_topic(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, struct query_topic *out)
{
	struct event_walk w = {0};
	struct topic topic;
	struct entry e = {0};
	int err = tally_path_check_name(name);

	if (!err)
		err = query_entry(t, s, name, &e);
	if (!err)
		err = topic_decode(e.value, &topic);
	if (err)
		return err;
	*out = (struct query_topic){
	    .begin = topic.end, .end = topic.end, .events = topic.events};
	entry_attr(&e, &out->attr);
	err = event_seek(&w, t, s, name, 0);
	if (!err)
		out->begin = w.begin;
	store_iter_close(w.it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int query_events(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, uint64_t from, query_event_fn on_block, void *arg)
{
	struct tally_bytes key = {NULL, 0}, value = {NULL, 0};
	struct event_walk w = {0};
	int err = event_seek(&w, t, s, name, from);

	if (!w.it)
		return err;
	if (err == TALLY_ENOTFOUND || (!err && w.begin > from)) {
		/* The position may be inside the previous block. */
		err = store_iter_prev(w.it, &key, &value);
		err = event_found(&w, err, key, value);
		if (err == TALLY_ENOTFOUND ||
		    (!err && w.begin + w.e.value.len <= from)) {
			err = store_iter_next(w.it, &key, &value);
			err = event_found(&w, err, key, value);
		}
	}
	while (!err) {
		err = on_block(w.begin, &w.e, arg);
		if (err)
			break;
		err = store_iter_next(w.it, &key, &value);
		err = event_found(&w, err, key, value);
	}
	store_iter_close(w.it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

enum { EVENT_SEARCH_MAX = 10000 }; /* changes */

struct event_search {
	const struct query_scope *scope;
	struct tally_bytes name;
	unsigned left;
	uint64_t begin;
};

/* The feed has the first change of each revision, which for the publication of
 * events is their block. */
static int on_change(const struct fsm_change *c, void *arg)
{
	struct event_search *s = arg;
	const struct tally_bytes dir = {c->path.p, tally_path_parent(c->path)};
	int err;

	if (!s->left--)
		return TALLY_ERANGE;
	if (c->space != TALLY_SPACE_EVENTS || c->tenant != s->scope->tenant)
		return 0;
	if (c->kind != FSM_CHANGE_SET || !tally_bytes_eq(dir, s->name))
		return 0;
	err = topic_block_begin(c->path, &s->begin);
	return err ? err : TALLY_EINTR;
}

int query_first_event(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, uint64_t revision, uint64_t *out)
{
	struct event_search search = {s, name, EVENT_SEARCH_MAX, 0};
	uint64_t oldest;
	const int err = query_changes(t, revision, &oldest, on_change, &search);

	if (err != TALLY_EINTR)
		return err ? err : TALLY_ENOTFOUND;
	*out = search.begin;
	return 0;
}

int query_event_position(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes name, uint64_t *position)
{
	uint8_t buf[TOPIC_JUMP_KEY_MAX];
	struct tally_bytes jump;
	const int err = store_get(
	    t, STORE_USAGE, topic_jump_key(buf, s->tenant, name), &jump);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (jump.len != TOPIC_JUMP_LEN)
		return TALLY_ECORRUPT;
	if (*position <= get_le64(jump.p))
		*position += get_le64(jump.p + 8);
	return 0;
}
