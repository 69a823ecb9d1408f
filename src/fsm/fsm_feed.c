// SPDX-License-Identifier: Apache-2.0
/* The change feed. */
#include <config.h>

#include "base/clock.h"
#include "fsm/fsm_priv.h"

#include <string.h>

#include "wire/path.h"

enum {
	CHANGE_VERSION = 1,
	CHANGE_HEAD_LEN = 32,
	CHANGE_MAX = CHANGE_HEAD_LEN + 2 * (2 + TALLY_PATH_MAX),
	TRIM_MORE = 2, /* trim faster than records are added */
};

int fsm_change_put(struct fsm_ctx *c, enum fsm_change_kind kind,
    struct tally_bytes path, struct tally_bytes from, const struct entry *e)
{
	struct store_state *st = store_state(c->txn);
	uint8_t key[FSM_CHANGE_KEY_LEN];
	uint8_t rec[CHANGE_MAX];
	size_t len = CHANGE_HEAD_LEN;

	tally_assert(c->revision);
	/* One record per revision is enough to wake subscribers, and a deleted
	 * tenant must not displace the changes of the others. */
	if ((c->space == TALLY_SPACE_EVENTS || c->tenant.is_deleting) &&
	    c->changes)
		return 0;
	put_be64(key, c->revision);
	put_be32(key + 8, c->changes++);
	rec[0] = CHANGE_VERSION;
	rec[1] = (uint8_t)kind;
	rec[2] = (uint8_t)c->space;
	rec[3] = 0;
	put_le32(rec + 4, c->tenant.id);
	put_le64(rec + 8, e->ino);
	put_le64(rec + 16, e->version);
	put_le64(rec + 24, (uint64_t)fsm_age_start_ns(c));
	put_le16(rec + len, (uint16_t)path.len);
	if (path.len)
		memcpy(rec + len + 2, path.p, path.len);
	len += 2 + path.len;
	put_le16(rec + len, (uint16_t)from.len);
	if (from.len)
		memcpy(rec + len + 2, from.p, from.len);
	len += 2 + from.len;
	st->change_count++;
	st->change_bytes += sizeof(key) + len;
	return store_append(c->txn, STORE_CHANGE, tally_bytes(key, sizeof(key)),
	    tally_bytes(rec, len));
}

int fsm_change_decode(
    struct tally_bytes key, struct tally_bytes value, struct fsm_change *out)
{
	struct tally_reader r = tally_reader(value.p, value.len);
	uint8_t version = rd_u8(&r);
	uint8_t kind = rd_u8(&r);

	if (version > CHANGE_VERSION)
		return TALLY_EVERSION;
	if (key.len != FSM_CHANGE_KEY_LEN || version != CHANGE_VERSION)
		return TALLY_ECORRUPT;
	*out = (struct fsm_change){
	    .revision = get_be64(key.p), .number = get_be32(key.p + 8)};
	out->space = rd_u8(&r);
	(void)rd_u8(&r);
	out->tenant = rd_le32(&r);
	out->ino = rd_le64(&r);
	out->version = rd_le64(&r);
	out->time_ns = (int64_t)rd_le64(&r);
	out->path = rd_bytes(&r, rd_le16(&r));
	out->from = rd_bytes(&r, rd_le16(&r));
	if (r.bad || r.left || kind < FSM_CHANGE_SET || kind > FSM_CHANGE_ATTR)
		return TALLY_ECORRUPT;
	out->kind = (enum fsm_change_kind)kind;
	return 0;
}

const char *fsm_change_name(enum fsm_change_kind kind)
{
	static const char *const names[] = {
	    [FSM_CHANGE_SET] = "set",
	    [FSM_CHANGE_DELETE] = "delete",
	    [FSM_CHANGE_EXPIRE] = "expire",
	    [FSM_CHANGE_MKDIR] = "mkdir",
	    [FSM_CHANGE_RMDIR] = "rmdir",
	    [FSM_CHANGE_RENAME] = "rename",
	    [FSM_CHANGE_SYMLINK] = "symlink",
	    [FSM_CHANGE_ATTR] = "attr",
	};

	return names[kind];
}

/* Return true if the oldest change, made at time_ns, should be discarded. */
static bool feed_is_due(struct fsm_ctx *c, int64_t time_ns)
{
	const struct store_state *st = store_state(c->txn);

	return st->change_count > FSM_CHANGES_MAX ||
	       st->change_bytes > FSM_CHANGE_BYTES_MAX ||
	       time_ns / NS_PER_S + FSM_CHANGE_AGE_MAX_S < c->now_ns / NS_PER_S;
}

static bool feed_trim_due(
    struct fsm_ctx *c, struct tally_bytes key, struct tally_bytes value)
{
	struct fsm_change old;

	/* An unreadable record is subject to the size limits only. */
	if (fsm_change_decode(key, value, &old))
		return feed_is_due(c, c->now_ns);
	c->fsm->oldest_ns = old.time_ns;
	return feed_is_due(c, old.time_ns);
}

int fsm_change_trim(struct fsm_ctx *c)
{
	struct store_state *st = store_state(c->txn);
	struct tally_bytes key, value;
	struct store_iter *it;
	int err;

	if (c->fsm->oldest_ns && !feed_is_due(c, c->fsm->oldest_ns))
		return 0;
	err = store_iter_open(c->txn, STORE_CHANGE, &it);
	if (err)
		return err;
	for (uint32_t i = 0; !err && i < c->changes + TRIM_MORE; i++) {
		err = store_iter_first(it, &key, &value);
		if (err || !feed_trim_due(c, key, value))
			break;
		st->change_count--;
		st->change_bytes -= key.len + value.len;
		err = store_iter_del(it);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
