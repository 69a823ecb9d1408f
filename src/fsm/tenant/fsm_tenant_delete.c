// SPDX-License-Identifier: Apache-2.0
/* Clearing and deleting a tenant, in batches; see tenant.h for the invariants.
 *
 * A deletion has no cursor. Each command runs the steps in purge_steps in
 * order, and reaches one only if the earlier ones have found nothing. The store
 * is thus consistent after every command, and any node can continue. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <sodium.h>
#include <string.h>

#include "wire/record/api_key.h"
#include "wire/record/topic.h"

static const struct tally_bytes none = {NULL, 0};

static const enum tally_space spaces[] = {
    TALLY_SPACE_KEYS, TALLY_SPACE_CACHE, TALLY_SPACE_BLOBS, TALLY_SPACE_EVENTS};

/* A step returns 0 if nothing is left, or MORE if the batch has ended. */
enum { MORE = 1, SPACES = sizeof(spaces) / sizeof(*spaces) };

static int check_batch(const struct fsm_ctx *c, int64_t work)
{
	return work > 0 && !fsm_is_spent(c->fsm) ? 0 : MORE;
}

/* Replace *key, which is in buf, by the first key that is greater and shares
 * its first prefix_len bytes, or return TALLY_ENOTFOUND. */
static int key_next(struct fsm_ctx *c, enum store_db db,
    uint8_t buf[STORE_KEY_MAX], size_t prefix_len, struct tally_bytes *key)
{
	struct tally_bytes found;
	int err;

	buf[key->len] = 0;
	err = store_seek(c->txn, db, tally_bytes(buf, key->len + 1), prefix_len,
	    &found, NULL);
	if (!err && found.len >= STORE_KEY_MAX)
		err = TALLY_ECORRUPT;
	if (!err)
		*key = tally_bytes(memcpy(buf, found.p, found.len), found.len);
	return err;
}

/* --- entries */

static int remove_entry(struct fsm_ctx *c, struct tally_bytes path)
{
	struct fsm_entry cur;
	int err = fsm_load(c, path, &cur);

	return err || !cur.exists
		   ? err
		   : fsm_remove(c, path, &cur, FSM_CHANGE_DELETE);
}

/* Replace *key, which is in buf, by its first descendant that has none. */
static int key_descend(
    struct fsm_ctx *c, uint8_t buf[STORE_KEY_MAX], struct tally_bytes *key)
{
	int err = 0;

	while (!err && key->len < ENTRY_KEY_MAX - 1) {
		struct tally_bytes child = {buf, key->len + 1};

		buf[key->len] = '/';
		err = key_next(c, STORE_ENTRY, buf, child.len, &child);
		if (!err)
			*key = child;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Remove one entry other than the root, or return TALLY_ENOTFOUND. A directory
 * follows its contents, which its mode protects. */
static int remove_first(struct fsm_ctx *c)
{
	uint8_t buf[STORE_KEY_MAX];
	struct tally_bytes key = entry_key(buf, c->space, c->tenant.id, none);
	struct cmd_result unused = {0};
	int err = key_next(c, STORE_ENTRY, buf, ENTRY_KEY_HEAD_LEN, &key);

	if (err)
		return err;
	if (c->space == TALLY_SPACE_EVENTS)
		return fsm_delete_topic(
		    c, &(struct cmd){.key = entry_key_path(key)}, &unused);
	err = key_descend(c, buf, &key);
	return err ? err : remove_entry(c, entry_key_path(key));
}

/* The roots remain, because one holds the floor for event positions. A topic
 * can be very large, so it ends the batch. */
static int remove_entries(struct fsm_ctx *c, int64_t *work)
{
	int err = 0;

	for (size_t i = 0; !err && i < SPACES; i++) {
		c->space = spaces[i];
		while (!(err = check_batch(c, *work)) &&
		       !(err = remove_first(c))) {
			--*work;
			if (c->space == TALLY_SPACE_EVENTS)
				return MORE;
		}
		err = err == TALLY_ENOTFOUND ? 0 : err;
	}
	return err;
}

/* See history_window_narrow. An empty tenant may have a history too. */
int fsm_op_clear(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct history_account *a = &c->fsm->history.account;
	int64_t work = op->clear.max_entries;
	int err = c->tenant.id ? remove_entries(c, &work) : 0;

	r->has_number = true;
	r->number = op->clear.max_entries - work;
	if (err < 0 || !c->tenant.id ||
	    (err = fsm_history_select(c, c->tenant.id)))
		return err;
	fsm_end_access(c);
	a->last_clear = store_state(c->txn)->revision;
	a->first_clear = a->first_clear ? a->first_clear : a->last_clear;
	c->fsm->history.is_account_dirty = true;
	return 0;
}

/* --- the steps of a deletion */

/* Remove the records of an unhashed database that begin with the tag and the
 * tenant's be32 ID, and continue beyond it. */
static int purge_range(
    struct fsm_ctx *c, enum store_db db, uint8_t tag, int64_t *work)
{
	uint8_t buf[STORE_KEY_MAX] = {tag};
	struct tally_bytes key = {buf, 5};
	int err;

	put_be32(buf + 1, c->tenant.id);
	while (!(err = check_batch(c, *work)) &&
	       !(err = key_next(c, db, buf, 5, &key)) &&
	       !(err = store_del(c->txn, db, key, none))) {
		c->fsm->meter.writes += EFFECT_DEL_BYTES;
		--*work;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int purge_record(
    struct fsm_ctx *c, enum store_db db, struct tally_bytes key)
{
	const int err = store_del(c->txn, db, key, none);

	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* This precedes the entries, on which deltas and patches depend. */
static int purge_history(struct fsm_ctx *c, int64_t *work)
{
	static const enum history_tag tags[] = {
	    HISTORY_TAG_ACCOUNT, HISTORY_TAG_GAPS};
	uint8_t key[HISTORY_TENANT_KEY_LEN];
	int err = fsm_history_select(c, c->tenant.id);

	if (!err)
		err = fsm_history_drop_oldest(c, UINT64_MAX, work);
	if (err != TALLY_ENOTFOUND)
		return err ? err : MORE;
	err = purge_range(c, STORE_HISTORY, HISTORY_TAG_ERASURE, work);
	if (!err)
		err = fsm_history_flush(c);
	if (err)
		return err;
	fsm_history_forget(c->fsm);
	for (size_t i = 0; !err && i < sizeof(tags) / sizeof(*tags); i++)
		err = purge_record(c, STORE_HISTORY,
		    history_tenant_key(key, tags[i], c->tenant.id));
	return err;
}

static int on_session(const struct lock_session *s, void *arg)
{
	struct lock_session *wanted = arg;

	wanted->id = s->id;
	return s->tenant == wanted->tenant ? MORE : 0;
}

/* A session can have thousands of locks, so it ends the batch. */
static int purge_sessions(struct fsm_ctx *c, int64_t *work)
{
	struct lock_session s = {.tenant = c->tenant.id};
	struct cmd_result unused;
	int err = query_sessions(c->txn, on_session, &s);

	(void)work;
	if (err != MORE)
		return err;
	err = fsm_op_session(c,
	    &(struct cmd){.type = CMD_SESSION_CLOSE, .session.id = s.id},
	    &unused);
	return err ? err : MORE;
}

/* So does an unfinished apply. */
static int purge_trees(struct fsm_ctx *c, int64_t *work)
{
	const int err = fsm_tree_purge(c);

	(void)work;
	if (err == TALLY_ENOTFOUND)
		return 0;
	return err ? err : MORE;
}

static int purge_rollouts(struct fsm_ctx *c, int64_t *work)
{
	int err;

	while (!(err = check_batch(c, *work)) &&
	       !(err = fsm_rollout_remove_one(c)))
		--*work;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int purge_roots(struct fsm_ctx *c, int64_t *work)
{
	int err = 0;

	(void)work;
	for (size_t i = 0; !err && i < SPACES; i++) {
		c->space = spaces[i];
		err = remove_entry(c, none);
	}
	return err;
}

static int purge_topic_jumps(struct fsm_ctx *c, int64_t *work)
{
	return purge_range(c, STORE_USAGE, TOPIC_JUMP_TAG, work);
}

/* The collector removes the files that no other tenant has. */
static int purge_chunks(struct fsm_ctx *c, int64_t *work)
{
	const int err = fsm_chunks_purge(c, work);

	return err ? err : check_batch(c, *work);
}

static int purge_results(struct fsm_ctx *c, int64_t *work)
{
	const struct tally_bytes keys = tally_bytes_str(KEY_STORE_TENANT);
	int err = fsm_idem_purge(c, fsm_idem_owner(c->tenant_name, none), work);

	if (!err)
		err = fsm_idem_purge(
		    c, fsm_idem_owner(keys, c->tenant_name), work);
	return err ? err : check_batch(c, *work);
}

/* Check whether the record at path is a key of the tenant, or an alias of such
 * a key or of none. c is in the key store. */
static int is_key_of(struct fsm_ctx *c, struct tally_bytes path,
    struct tally_bytes tenant, bool *out)
{
	char parent[2 * APIKEY_ID_LEN + 1];
	struct apikey_record key = {0};
	struct fsm_entry cur;
	int err = fsm_load(c, path, &cur);

	if (!err && !apikey_record_decode(cur.e.value, &key) &&
	    !sodium_is_zero(key.parent, APIKEY_ID_LEN)) {
		sodium_bin2hex(
		    parent, sizeof(parent), key.parent, APIKEY_ID_LEN);
		err = fsm_load(c, tally_bytes_str(parent), &cur);
	}
	*out =
	    !err && (!cur.exists || (!apikey_record_decode(cur.e.value, &key) &&
					tally_bytes_eq(key.tenant, tenant)));
	return err;
}

static int remove_keys(struct fsm_ctx *c, int64_t *work)
{
	uint8_t buf[STORE_KEY_MAX];
	struct tally_bytes key = entry_key(buf, c->space, c->tenant.id, none);
	bool is_own;
	int err;

	while (
	    !(err = check_batch(c, *work)) &&
	    !(err = key_next(c, STORE_ENTRY, buf, ENTRY_KEY_HEAD_LEN, &key)) &&
	    !(err = is_key_of(
		  c, entry_key_path(key), c->tenant_name, &is_own))) {
		*work -= is_own;
		if (is_own && (err = remove_entry(c, entry_key_path(key))))
			break;
	}
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* This reads every API key, and so is the last step. */
static int purge_api_keys(struct fsm_ctx *c, int64_t *work)
{
	const struct fsm_tenant tenant = c->tenant;
	int flushed, err = fsm_usage_flush(c);

	c->usage_loaded = false;
	c->space = TALLY_SPACE_AUTH;
	if (!err)
		err = tenant_get(
		    c->txn, tally_bytes_str(KEY_STORE_TENANT), &c->tenant);
	if (!err && c->tenant.id)
		err = remove_keys(c, work);
	flushed = fsm_usage_flush(c);
	c->usage_loaded = false;
	c->tenant = tenant;
	return flushed ? flushed : err;
}

static int purge_tenant(struct fsm_ctx *c, int64_t *work)
{
	uint8_t usage[4];
	int err = fsm_tenant_change(c);

	(void)work;
	put_be32(usage, c->tenant.id);
	if (!err)
		err = purge_record(
		    c, STORE_USAGE, tally_bytes(usage, sizeof(usage)));
	return err ? err : fsm_record_del(c, STORE_TENANT, c->tenant_name);
}

/* State that belongs to a tenant must have a step here. */
static int (*const purge_steps[])(struct fsm_ctx *c, int64_t *work) = {
    purge_history,
    purge_rollouts,
    purge_sessions,
    purge_trees,
    remove_entries,
    purge_roots,
    purge_topic_jumps,
    purge_chunks,
    purge_results,
    purge_api_keys,
    purge_tenant,
    NULL,
};

/* --- the command */

static int mark(struct fsm_ctx *c)
{
	uint8_t key[FSM_MOVED_KEY_LEN];
	int err;

	if (c->fsm->on_touch)
		c->fsm->on_touch(
		    fsm_tenant_key(key, c->tenant.id), c->fsm->touch_arg);
	fsm_end_access(c);
	c->tenant.is_deleting = true;
	err = fsm_tenant_change(c);
	if (!err)
		err = fsm_counter_set(c->txn, FSM_COUNT_DELETED,
		    FSM_DELETED_REVISION, c->revision);
	if (!err)
		err = fsm_counter_set(c->txn, FSM_COUNT_DELETED,
		    FSM_DELETED_TIME, (uint64_t)c->file_time_ns);
	return err ? err : fsm_tenant_update(c);
}

int fsm_op_tenant_delete(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	int64_t work = op->tenant_delete.max_records;
	int err = tenant_is_built_in(op->tenant) || work <= 0
		      ? TALLY_EINVAL
		      : tenant_get(c->txn, op->tenant, &c->tenant);

	r->has_number = !err;
	/* The tenant that was meant has been deleted already. */
	if (err || !c->tenant.id ||
	    c->tenant.created != op->tenant_delete.created)
		return err;
	c->tenant_name = op->tenant;
	c->space = TALLY_SPACE_KEYS;
	if (!c->tenant.is_deleting)
		err = mark(c);
	for (size_t i = 0; !err && purge_steps[i]; i++)
		err = purge_steps[i](c, &work);
	r->number = err == MORE;
	return err == MORE ? 0 : err;
}
