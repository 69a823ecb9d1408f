// SPDX-License-Identifier: Apache-2.0
/* Judges the reach of the history, and finds the path that fills it.
 *
 * Clients choose the number of paths, so there is no counter for each. Paths of
 * one depth are hashed to a fixed number of slots, and each slot holds a
 * weighted majority vote (Boyer and Moore). A path therefore loses at most the
 * bytes of the others in its slot. */
#include <config.h>

#include "fsm/history/history_usage.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/hash.h"
#include "fsm/fsm_priv.h"
#include "store/chunk_index.h"

enum { DEPTHS = 8, SLOTS = 251, BYTES_PER_TXN = 4 << 20 };

/* --- the reach */

/* Return lost_ns if a loss up to that time leaves too little, or else 0. */
static int64_t recent_loss(
    const struct history_state *s, int64_t lost_ns, int64_t now_ns)
{
	const int64_t age_ns = (int64_t)s->max_age_s * NS_PER_S;

	/* It dates from before the history was last turned on. */
	if (lost_ns < s->begin_ns)
		return 0;
	return now_ns - lost_ns < age_ns - age_ns / 8 ? lost_ns : 0;
}

static bool is_nearly_full(const struct history_state *s, bool has_shed)
{
	const uint64_t free_bytes = s->max_bytes - MIN(s->bytes, s->max_bytes);

	if (!history_is_on(s) || !s->changes)
		return false;
	if (free_bytes < s->max_bytes / 4)
		return true;
	/* Versions are removed whole, so large ones never fill the budget. All
	 * the chunks may belong to one version. */
	if (has_shed && free_bytes < s->chunk_bytes)
		return true;
	return free_bytes < s->bytes / s->changes;
}

bool history_is_short(const struct history_state *s, int64_t now_ns,
    struct history_shortfall *out)
{
	const int64_t cut_ns = recent_loss(s, s->cut_ns, now_ns);
	const int64_t shed_ns = recent_loss(s, s->shed_ns, now_ns);

	*out = (struct history_shortfall){0};
	if (!is_nearly_full(s, shed_ns != 0))
		return false;
	out->changes_ns = cut_ns;
	out->blobs_ns = shed_ns > cut_ns ? shed_ns : 0;
	return cut_ns || shed_ns;
}

int64_t history_reach_ns(int64_t lost_ns)
{
	/* Listings round a change's time up to a millisecond. */
	return ((lost_ns + NS_PER_MS - 1) / NS_PER_S + 1) * NS_PER_S;
}

/* --- the largest path */

struct survey {
	struct history_usage slots[DEPTHS][SLOTS];
	uint32_t tenant; /* with id, the next change to read */
	struct history_id id;
	uint64_t last; /* revision; fast writers must not prolong the survey */
};

static struct tally_bytes path_of(const struct history_usage *u)
{
	return tally_bytes(u->path, u->path_len);
}

static void vote(struct history_usage slots[SLOTS], uint32_t tenant,
    struct tally_bytes path, uint64_t bytes)
{
	struct history_usage *u = &slots[(tally_hash(path) + tenant) % SLOTS];

	if (u->tenant == tenant && tally_bytes_eq(path_of(u), path)) {
		u->bytes += bytes;
	} else if (u->bytes >= bytes) {
		u->bytes -= bytes;
	} else {
		u->bytes = bytes - u->bytes;
		u->tenant = tenant;
		u->path_len = path.len;
		memcpy(u->path, path.p, path.len);
	}
}

/* Add one change's share of the charge for a chunk (fsm_history_chunk.c). */
static int add_chunk(
    struct store_txn *t, uint32_t tenant, const uint8_t *hash, uint64_t *bytes)
{
	struct chunk_record live = {0};
	struct history_chunk c;
	int err = history_chunk_get(t, tenant, hash, &c);

	if (err || !c.count)
		return err;
	if (c.is_patched) {
		*bytes += HISTORY_PATCH_OVERHEAD + c.extents.len;
		return 0;
	}
	err = chunk_index_get(t, tenant, hash, &live);
	if (!err && !live.refs)
		*bytes += MAX(c.len, FSM_LOOSE_CHUNK_MIN) / c.count;
	return err;
}

static int add_change(struct survey *s, struct store_txn *t,
    const struct history_change *c, size_t record_len)
{
	uint64_t bytes =
	    (uint64_t)fsm_history_change_charge(c->path.len, record_len);
	int err = c->path.len > TALLY_PATH_MAX ? TALLY_ECORRUPT : 0;
	size_t depth = 0;

	for (size_t at = 0; !err && at < c->chunks.len; at += HISTORY_CHUNK_LEN)
		err = add_chunk(t, s->tenant, c->chunks.p + at, &bytes);
	for (size_t len = 1; !err && len <= c->path.len && depth < DEPTHS;
	     len++)
		if (len == c->path.len || c->path.p[len] == '/')
			vote(s->slots[depth++], s->tenant,
			    tally_bytes(c->path.p, len), bytes);
	return err;
}

/* Read the next changes. Returns TALLY_ENOTFOUND after the last. */
static int survey_step(struct survey *s, struct store_txn *t)
{
	uint8_t buf[HISTORY_CHANGE_KEY_LEN];
	struct tally_bytes raw, key = history_change_key(buf, s->tenant, s->id);
	struct history_change c;
	struct store_iter *it;
	size_t bytes = 0;
	int err = store_iter_open(t, STORE_HISTORY, &it);

	if (err)
		return err;
	s->last = MIN(s->last, store_state(t)->revision);
	store_iter_limit(it, tally_bytes(buf, 1));
	err = store_iter_seek(it, key, &key, &raw);
	while (!err && !(err = history_change_decode(key, raw, &c))) {
		s->tenant = get_be32(key.p + 1);
		s->id = c.id;
		if (c.id.revision > s->last) {
			s->id.revision = UINT64_MAX; /* on to the next tenant */
			break;
		}
		if (bytes >= BYTES_PER_TXN)
			break;
		bytes += raw.len;
		err = add_change(s, t, &c, raw.len);
		if (!err)
			err = store_iter_next(it, &key, &raw);
	}
	store_iter_close(it);
	return err;
}

/* Excluding a path removes its history, so name no more than is needed. */
static const struct history_usage *choose(const struct survey *s)
{
	const struct history_usage *top = s->slots[0], *best;

	for (size_t i = 0; i < SLOTS; i++)
		if (s->slots[0][i].bytes > top->bytes)
			top = &s->slots[0][i];
	best = top;
	for (size_t depth = 1; depth < DEPTHS; depth++)
		for (size_t i = 0; i < SLOTS; i++) {
			const struct history_usage *u = &s->slots[depth][i];

			if (u->tenant == top->tenant &&
			    u->bytes > top->bytes - top->bytes / 4 &&
			    tally_path_within(path_of(u), path_of(best)))
				best = u;
		}
	return best;
}

int history_find_largest(struct store *store, struct job_progress *progress,
    struct history_usage *out)
{
	struct survey *s = calloc(1, sizeof(*s));
	int err = 0;

	if (!s)
		return TALLY_ENOMEM;
	s->last = UINT64_MAX;
	while (!err) {
		struct store_txn *t = NULL;

		err = job_is_cancelled(progress) ? TALLY_EINTR
						 : store_begin_read(store, &t);
		if (!err)
			err = survey_step(s, t);
		store_abort(t);
	}
	*out = *choose(s);
	free(s);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
