// SPDX-License-Identifier: Apache-2.0
/* The change feed.
 *
 * A file that is open can still be locked after its removal. The change that
 * removes it therefore records the modes that guarded it, and an index leads
 * from the inode number to the newest such change. An item of the index is
 * deleted with its change, so the limits of the feed bound both. */
#include <config.h>

#include "base/clock.h"
#include "fsm/fsm_priv.h"

#include <string.h>
#include <sys/stat.h>

#include "fsm/query.h"
#include "wire/path.h"

enum {
	CHANGE_VERSION = 1,
	CHANGE_HEAD_LEN = 32,
	MODE_LEN = 10,
	MODES_MAX = 8 * MODE_LEN,
	CHANGE_MAX = CHANGE_HEAD_LEN + 2 * (2 + TALLY_PATH_MAX) + MODES_MAX,
	REMOVED_KEY_LEN = 9,
	ALL_SEARCH = S_IXUSR | S_IXGRP | S_IXOTH,
	TRIM_MORE = 2, /* trim faster than records are added */
};

static struct tally_bytes removed_key(
    uint8_t buf[REMOVED_KEY_LEN], uint64_t ino)
{
	buf[0] = ENTRY_REMOVED_TAG;
	put_be64(buf + 1, ino);
	return tally_bytes(buf, REMOVED_KEY_LEN);
}

static bool removes_lockable_file(
    const struct fsm_ctx *c, enum fsm_change_kind kind, const struct entry *e)
{
	if (kind != FSM_CHANGE_DELETE && kind != FSM_CHANGE_EXPIRE)
		return false;
	return e->kind == TALLY_KIND_FILE && c->space <= TALLY_SPACE_BLOBS &&
	       !c->tenant.is_deleting;
}

static void mode_encode(const struct entry *e, uint8_t out[MODE_LEN])
{
	put_le16(out, (uint16_t)(e->mode & 0777));
	put_le32(out + 2, e->uid);
	put_le32(out + 6, e->gid);
}

/* Encode the modes of struct fsm_change for the file e at path. */
static int modes_encode(struct fsm_ctx *c, struct tally_bytes path,
    const struct entry *e, uint8_t out[MODES_MAX], size_t *out_len)
{
	uint8_t next[MODE_LEN], *last = out;

	mode_encode(e, out);
	while (path.len) {
		struct fsm_entry dir;
		int err;

		path.len = tally_path_parent(path);
		err = fsm_load(c, path, &dir);
		if (err)
			return err;
		if (!dir.exists || (dir.e.mode & ALL_SEARCH) == ALL_SEARCH)
			continue;
		mode_encode(&dir.e, next);
		if (last > out && memcmp(last, next, MODE_LEN) == 0)
			continue;
		/* What cannot be recorded must deny access. */
		if (last + MODE_LEN == out + MODES_MAX) {
			mode_encode(&(struct entry){.uid = UINT32_MAX}, last);
			break;
		}
		last = memcpy(last + MODE_LEN, next, MODE_LEN);
	}
	*out_len = (size_t)(last - out) + MODE_LEN;
	return 0;
}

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
	if (removes_lockable_file(c, kind, e)) {
		uint8_t buf[REMOVED_KEY_LEN];
		size_t modes_len;
		int err = modes_encode(c, path, e, rec + len, &modes_len);

		if (!err)
			err = store_put(c->txn, STORE_USAGE,
			    removed_key(buf, e->ino),
			    tally_bytes(key, sizeof(key)),
			    tally_bytes(NULL, 0));
		if (err)
			return err;
		len += modes_len;
	}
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
	out->modes = rd_bytes(&r, r.left - r.left % MODE_LEN);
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

int query_removal(struct store_txn *t, const struct query_scope *s,
    uint64_t ino, struct fsm_change *out)
{
	uint8_t buf[REMOVED_KEY_LEN];
	struct tally_bytes key, value = {0};
	int err = store_get(t, STORE_USAGE, removed_key(buf, ino), &key);

	if (!err && key.len != FSM_CHANGE_KEY_LEN)
		err = TALLY_ECORRUPT;
	if (!err)
		err = store_get(t, STORE_CHANGE, key, &value);
	if (!err)
		err = fsm_change_decode(key, value, out);
	if (err)
		return err;
	if (out->ino != ino || !out->modes.len)
		return TALLY_ECORRUPT;
	/* A deleted tenant may have had the same ID. */
	if (out->tenant != s->tenant || out->revision <= s->created)
		return TALLY_ENOTFOUND;
	return 0;
}

int fsm_check_not_removed(struct fsm_ctx *c, uint64_t ino)
{
	uint8_t buf[REMOVED_KEY_LEN];
	struct tally_bytes key;
	const int err =
	    store_get(c->txn, STORE_USAGE, removed_key(buf, ino), &key);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	return TALLY_EEXIST;
}

/* Remove a change from the index, unless its file has been removed again. */
static int feed_unindex(
    struct fsm_ctx *c, struct tally_bytes key, struct tally_bytes value)
{
	uint8_t buf[REMOVED_KEY_LEN];
	struct tally_bytes item, newest;
	struct fsm_change old;
	int err;

	if (fsm_change_decode(key, value, &old) || !old.modes.len)
		return 0;
	item = removed_key(buf, old.ino);
	err = store_get(c->txn, STORE_USAGE, item, &newest);
	if (!err && tally_bytes_eq(newest, key))
		err =
		    store_del(c->txn, STORE_USAGE, item, tally_bytes(NULL, 0));
	return err == TALLY_ENOTFOUND ? 0 : err;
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
		err = feed_unindex(c, key, value);
		if (!err)
			err = store_iter_del(it);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}
