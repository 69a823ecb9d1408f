// SPDX-License-Identifier: Apache-2.0
/* Commands for event topics. Publishing appends a block and discards the oldest
 * blocks beyond the retention limits. See wire/record/topic.h. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <string.h>
#include <sys/stat.h>

#include "wire/record/topic.h"

enum { EVENT_NS_PER_POSITION = 1000 };

/* Get the lowest position for a new topic, which is stored in the root. */
static int event_floor(struct fsm_ctx *c, struct fsm_entry *root, uint64_t *out)
{
	int err = fsm_load(c, tally_bytes(NULL, 0), root);

	*out = 0;
	if (err || !root->exists || !root->e.value.len)
		return err;
	if (root->e.value.len != sizeof(*out))
		return TALLY_ECORRUPT;
	*out = get_le64(root->e.value.p);
	return 0;
}

/* Load a topic. To avoid reusing positions, a new topic starts at the time in
 * microseconds or at the floor, whichever is greater. */
static int event_load(struct fsm_ctx *c, struct tally_bytes name,
    struct fsm_entry *dir, struct topic *out)
{
	uint64_t now = (uint64_t)c->now_ns / EVENT_NS_PER_POSITION;
	int err = fsm_load(c, name, dir);

	*out = (struct topic){0};
	if (err)
		return err;
	if (!dir->exists) {
		struct fsm_entry root;

		err = event_floor(c, &root, &out->end);
		if (out->end < now)
			out->end = now;
		return err;
	}
	return dir->e.kind == TALLY_KIND_DIR ? topic_decode(dir->e.value, out)
					     : TALLY_ECORRUPT;
}

/* Store a directory with a value. Quotas do not apply, because it describes
 * changes that have already been made. */
static int event_put_dir(struct fsm_ctx *c, const struct cmd *op,
    struct tally_bytes name, const struct fsm_entry *dir,
    struct tally_bytes value)
{
	const struct fsm_tenant limits = c->tenant;
	struct cmd_result unused;
	struct entry e;
	int err;

	if (dir->exists)
		e = dir->e;
	else
		fsm_entry_init(c, op, TALLY_KIND_DIR, &e);
	if (!dir->exists && !name.len)
		e.is_automatic = true;
	if (dir->exists && op->type == CMD_PUBLISH)
		fsm_drop_setid(c, &e);
	e.value = value;
	e.mtime_ns = c->file_time_ns;
	e.expires_at_ms = 0;
	memset(c->tenant.max, 0, sizeof(c->tenant.max));
	err = fsm_store(c, name, dir, &e, FSM_CHANGE_ATTR, &unused);
	memcpy(c->tenant.max, limits.max, sizeof(limits.max));
	return err;
}

static int event_save_topic(struct fsm_ctx *c, const struct cmd *op,
    struct tally_bytes name, const struct topic *t)
{
	uint8_t value[TOPIC_LEN];
	struct fsm_entry dir;
	int err = fsm_load(c, name, &dir);

	topic_encode(t, value);
	return err ? err
		   : event_put_dir(
			 c, op, name, &dir, tally_bytes(value, sizeof(value)));
}

/* Record the end of a deleted topic if it is ahead of the clock, which takes
 * more than one byte per microsecond. */
static int event_raise_floor(struct fsm_ctx *c, uint64_t end)
{
	static const struct cmd common = {.mode = FSM_IMPLICIT_MODE};
	struct fsm_entry root;
	uint8_t value[8];
	uint64_t was;
	int err;

	if (end <= (uint64_t)c->now_ns / EVENT_NS_PER_POSITION)
		return 0;
	err = event_floor(c, &root, &was);
	if (err || end <= was)
		return err;
	put_le64(value, end);
	return event_put_dir(c, &common, tally_bytes(NULL, 0), &root,
	    tally_bytes(value, sizeof(value)));
}

/* Build the path of the oldest block in buf. */
static int event_oldest(struct fsm_ctx *c, struct tally_bytes name,
    uint8_t buf[TOPIC_PATH_MAX], struct tally_bytes *out)
{
	uint8_t low[ENTRY_KEY_MAX];
	struct tally_bytes key, path = topic_block(buf, name, 0);
	const struct tally_bytes first =
	    entry_key(low, c->space, c->tenant.id, path);
	int err = store_seek(c->txn, STORE_ENTRY, first,
	    first.len - TOPIC_BLOCK_NAME_LEN, &key, NULL);

	if (!err && key.len != first.len)
		err = TALLY_ENOTFOUND;
	if (!err) {
		memcpy(buf, key.p + ENTRY_KEY_HEAD_LEN, path.len);
		*out = path;
	}
	return err;
}

static int event_drop(struct fsm_ctx *c, struct tally_bytes path,
    enum fsm_change_kind kind, struct topic *t)
{
	struct fsm_entry cur;
	uint64_t events;
	int err = fsm_load(c, path, &cur);

	if (err)
		return err;
	events = topic_count(cur.e.value);
	t->events -= events < t->events ? events : t->events;
	return fsm_remove(c, path, &cur, kind);
}

/* A limit of 0 means none. */
static bool event_exceeds_limits(
    const struct cmd *op, uint64_t events, uint64_t bytes)
{
	if (op->publish.max_events && events > op->publish.max_events)
		return true;
	return op->publish.max_bytes && bytes > op->publish.max_bytes;
}

/* Enforce the retention limits, but never drop the newest block. */
static int event_trim(
    struct fsm_ctx *c, const struct cmd *op, uint64_t newest, struct topic *t)
{
	uint8_t buf[TOPIC_PATH_MAX];
	struct tally_bytes path;
	uint64_t begin;

	for (;;) {
		int err = event_oldest(c, op->key, buf, &path);

		if (!err)
			err = topic_block_begin(path, &begin);
		if (err)
			return err;
		if (begin >= newest ||
		    !event_exceeds_limits(op, t->events, t->end - begin))
			return 0;
		err = event_drop(c, path, FSM_CHANGE_DELETE, t);
		if (err)
			return err;
	}
}

/* Create an empty topic. */
static int event_new(struct fsm_ctx *c, const struct cmd *op,
    const struct topic *t, struct cmd_result *r)
{
	const struct fsm_entry none = {0};
	uint8_t value[TOPIC_LEN];
	struct entry e;
	int err;

	fsm_entry_init(c, op, TALLY_KIND_DIR, &e);
	topic_encode(t, value);
	e.value = tally_bytes(value, sizeof(value));
	e.expires_at_ms = 0;
	err = fsm_afford_entry(c, op->key, &none, &e);
	return err ? err
		   : fsm_store(c, op->key, &none, &e, FSM_CHANGE_MKDIR, r);
}

/* Check the budget for a block and, unless it exists, for the topic. */
static int event_afford(
    struct fsm_ctx *c, const struct cmd *op, const struct fsm_entry *dir)
{
	const uint64_t key_len = ENTRY_KEY_HEAD_LEN + op->key.len;
	const uint64_t block_key_len = key_len + 1 + TOPIC_BLOCK_NAME_LEN;
	const uint64_t len = ENTRY_HEAD_LEN + op->value.len;
	struct cmd_effect e = {
	    effect_of_put(block_key_len, len), block_key_len + len};

	if (!dir->exists)
		e.grows += key_len + ENTRY_HEAD_LEN + TOPIC_LEN;
	return fsm_afford(c, e);
}

int fsm_op_publish(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	const struct fsm_entry none = {0};
	uint8_t buf[TOPIC_PATH_MAX];
	struct fsm_entry dir;
	struct topic t;
	struct entry e;
	uint64_t begin;
	int err;

	if (c->space != TALLY_SPACE_EVENTS)
		return TALLY_EINVAL;
	err = event_load(c, op->key, &dir, &t);
	if (err)
		return err;
	if (dir.exists && (op->flags & CMD_F_CREATE_ONLY))
		return TALLY_EEXIST;
	if (fsm_mode_differs(op, &dir))
		return TALLY_EPRECOND;
	fsm_entry_init(c, op, TALLY_KIND_FILE, &e);
	if (!dir.exists && (err = fsm_check_privilege(c, &e)))
		return err;
	if (!op->value.len)
		return dir.exists ? 0 : event_new(c, op, &t, r);
	if (op->value.p[op->value.len - 1] != '\n')
		return TALLY_EINVAL;
	if (op->value.len > fsm_max_size(op))
		return TALLY_ETOOBIG;
	err = event_afford(c, op, &dir);
	if (!err)
		err = fsm_tenant_events(c, topic_count(op->value), r);
	if (err)
		return err;
	begin = t.end;
	e.mode &= 0777;
	e.value = op->value;
	err = fsm_store(
	    c, topic_block(buf, op->key, begin), &none, &e, FSM_CHANGE_SET, r);
	if (err)
		return err;
	t.end += op->value.len;
	t.events += topic_count(op->value);
	r->has_number = true;
	r->number = (int64_t)t.end;
	err = fsm_tenant_update(c);
	if (!err)
		err = event_trim(c, op, begin, &t);
	return err ? err : event_save_topic(c, op, op->key, &t);
}

int fsm_event_expire(struct fsm_ctx *c, struct tally_bytes path)
{
	const struct tally_bytes name = {path.p, tally_path_parent(path)};
	const struct cmd none = {0};
	struct fsm_entry dir;
	struct topic t;
	int err = event_load(c, name, &dir, &t);

	if (!err)
		err = event_drop(c, path, FSM_CHANGE_EXPIRE, &t);
	return err ? err : event_save_topic(c, &none, name, &t);
}

int fsm_delete_topic(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	uint8_t buf[TOPIC_PATH_MAX];
	struct tally_bytes path;
	struct fsm_entry dir;
	struct topic t;
	int err = event_load(c, op->key, &dir, &t);

	if (err)
		return err;
	err = fsm_check_old(op, &dir);
	if (err)
		return err;
	if (!dir.exists)
		return op->flags & CMD_F_MUST_EXIST ? TALLY_ENOTFOUND : 0;
	fsm_result_entry(r, &dir.e);
	while (!(err = event_oldest(c, op->key, buf, &path)))
		if ((err = event_drop(c, path, FSM_CHANGE_DELETE, &t)))
			return err;
	if (err != TALLY_ENOTFOUND)
		return err;
	err = fsm_load(c, op->key, &dir);
	if (!err)
		err = fsm_remove(c, op->key, &dir, FSM_CHANGE_RMDIR);
	return err ? err : event_raise_floor(c, t.end);
}
