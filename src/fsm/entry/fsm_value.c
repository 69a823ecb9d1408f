// SPDX-License-Identifier: Apache-2.0
/* Operations on values. Each checks everything before it changes anything. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdckdint.h>
#include <stdio.h>
#include <string.h>

uint64_t fsm_max_size(const struct cmd *op)
{
	return op->max_size && op->max_size < TALLY_VALUE_HARD_MAX
		   ? op->max_size
		   : TALLY_VALUE_HARD_MAX;
}

/* Check that a value can be stored at op->key. */
static int value_target(
    struct fsm_ctx *c, const struct cmd *op, const struct fsm_entry *cur)
{
	bool children = false;
	int err;

	if (cur->exists) {
		if (op->flags & CMD_F_CREATE_ONLY)
			return TALLY_EEXIST;
		if (cur->e.kind == TALLY_KIND_FILE)
			return 0;
		return cur->e.kind == TALLY_KIND_DIR ? TALLY_EISDIR
						     : TALLY_ENOTREG;
	}
	if (op->flags & CMD_F_MUST_EXIST)
		return TALLY_ENOTFOUND;
	err = fsm_check_parents(c, op->parent, op->key);
	if (!err)
		err = fsm_has_children(c, op->key, &children);
	if (!err && children)
		err =
		    op->flags & CMD_F_CREATE_ONLY ? TALLY_EEXIST : TALLY_EISDIR;
	return err;
}

/* Report whether op expects the concatenation of value and suffix. */
static bool value_is_expected(
    const struct cmd *op, struct tally_bytes value, const char *suffix)
{
	const size_t len = strlen(suffix);
	crypto_generichash_state state;
	uint8_t hash[CMD_HASH_LEN];

	if (op->flags & CMD_F_OLD_VALUE)
		return op->old.len == value.len + len &&
		       tally_bytes_starts(op->old, value) &&
		       (!len ||
			   memcmp(op->old.p + value.len, suffix, len) == 0);
	if (!(op->flags & CMD_F_OLD_HASH))
		return false;
	(void)crypto_generichash_init(&state, NULL, 0, sizeof(hash));
	(void)crypto_generichash_update(&state, value.p, value.len);
	(void)crypto_generichash_update(&state, (const uint8_t *)suffix, len);
	(void)crypto_generichash_final(&state, hash, sizeof(hash));
	return tally_bytes_eq(op->old, tally_bytes(hash, sizeof(hash)));
}

static bool value_has_newline(struct tally_bytes value)
{
	return value.len && value.p[value.len - 1] == '\n';
}

/* Like fsm_check_old, but accept a value that differs only by the final newline
 * that echo(1) writes and $(...) removes, or report it in r,
 * which may be NULL. */
static int value_check_old(
    const struct cmd *op, const struct fsm_entry *cur, struct cmd_result *r)
{
	int err = fsm_check_old(op, cur);
	struct tally_bytes v;
	bool lacks_newline;

	if (err != TALLY_ECOMPARE)
		return err;
	v = cur->e.value;
	lacks_newline = value_has_newline(v) &&
			value_is_expected(op, tally_bytes(v.p, v.len - 1), "");
	if (lacks_newline && op->flags & CMD_F_IGNORE_NEWLINE)
		return 0;
	if (!r)
		return err;
	if (lacks_newline)
		r->number = CMD_NEWLINE_STORED;
	else if (value_is_expected(op, v, "\n"))
		r->number = CMD_NEWLINE_EXPECTED;
	r->has_number = r->number != 0;
	return err;
}

static int value_load(struct fsm_ctx *c, const struct cmd *op,
    struct fsm_entry *cur, struct cmd_result *r)
{
	int err = fsm_load(c, op->key, cur);

	if (!err && op->ino && !cur->exists)
		err = TALLY_ENOTFOUND;
	if (!err)
		err = value_check_old(op, cur, r);
	return err ? err : value_target(c, op, cur);
}

static bool value_is_replacement(const struct cmd *op)
{
	return op->type == CMD_BUMP ||
	       (op->type == CMD_SET && !op->set.in_place);
}

/* Store a new value, preserving the entry's other attributes. */
static int value_store(struct fsm_ctx *c, const struct cmd *op,
    const struct fsm_entry *cur, struct tally_bytes value, bool keep_ttl,
    struct cmd_result *r)
{
	struct blob_list list;
	struct entry e;
	int err;

	if (c->space != TALLY_SPACE_BLOBS && value.len > fsm_max_size(op))
		return TALLY_ETOOBIG;
	if (cur->exists) {
		e = cur->e;
		e.mtime_ns = c->file_time_ns;
		fsm_drop_setid(c, &e);
		if (value_is_replacement(op))
			fsm_mark_replaced(&e);
		if (!keep_ttl)
			e.expires_at_ms = fsm_expires(c, op);
	} else {
		fsm_entry_init(c, op, TALLY_KIND_FILE, &e);
		if (tally_ino_is_chosen(op->new_ino))
			e.ino = op->new_ino;
	}
	e.value = value;
	if (c->space == TALLY_SPACE_BLOBS) {
		if (blob_list_decode(value, &list))
			return TALLY_EINVAL;
		e.is_blob = true;
		e.blob_size = list.size;
	}
	if (cur->exists) {
		err = fsm_afford_entry(c, op->key, cur, &e);
		return err ? err
			   : fsm_store(c, op->key, cur, &e, FSM_CHANGE_SET, r);
	}
	err = e.ino ? fsm_check_ino_unused(c, e.ino) : 0;
	return err ? err : fsm_create(c, op, &e, FSM_CHANGE_SET, r);
}

/* Give *value the newline that the comparison with old has ignored, unless it
 * has its own. */
static int value_keep_newline(struct fsm_ctx *c, const struct cmd *op,
    struct tally_bytes old, struct tally_bytes *value)
{
	struct tally_buf *b = &c->fsm->value;

	if (!value_has_newline(old) || value_has_newline(*value) ||
	    value_is_expected(op, old, ""))
		return 0;
	tally_buf_reset(b);
	tally_buf_put(b, value->p, value->len);
	tally_buf_u8(b, '\n');
	*value = tally_buf_bytes(b);
	return b->err;
}

int fsm_op_set(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_bytes value = op->value;
	struct fsm_entry cur;
	int err = value_load(c, op, &cur, r);

	if (!err && cur.exists && op->flags & CMD_F_IGNORE_NEWLINE)
		err = value_keep_newline(c, op, cur.e.value, &value);
	if (err)
		return err;
	if (c->space == TALLY_SPACE_BLOBS)
		c->patches = op->set.patches;
	err = value_store(c, op, &cur, value, op->set.keeps_ttl, r);
	if (!err)
		err = fsm_history_patch(c);
	c->patches.len = 0;
	return err;
}

int fsm_op_delete(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	bool children = false;
	struct fsm_entry cur;
	int err = op->parent ? fsm_check_parents(c, op->parent, op->key) : 0;

	if (!err)
		err = fsm_load(c, op->key, &cur);
	if (!err)
		err = value_check_old(op, &cur, r);
	if (err)
		return err;
	if (!cur.exists) {
		err = fsm_has_children(c, op->key, &children);
		if (!err && children)
			err = TALLY_EISDIR;
		if (!err && (op->flags & CMD_F_MUST_EXIST))
			err = TALLY_ENOTFOUND;
		return err;
	}
	if (cur.e.kind == TALLY_KIND_DIR)
		return TALLY_EISDIR;
	fsm_result_entry(r, &cur.e);
	r->was_revision = cur.e.revision;
	if (op->unlink.keeps_parents)
		return fsm_remove(c, op->key, &cur, FSM_CHANGE_DELETE);
	return fsm_remove_and_prune(c, op->key, &cur, FSM_CHANGE_DELETE);
}

/* Parse a decimal integer, allowing the trailing newline that echo writes. */
static int value_parse(struct tally_bytes v, int64_t *out)
{
	char text[24];
	bool has_sign;

	if (value_has_newline(v))
		v.len--;
	if (v.len == 0 || v.len >= sizeof(text))
		return TALLY_ENOTINT;
	memcpy(text, v.p, v.len);
	text[v.len] = '\0';
	has_sign = v.len > 1 && (text[0] == '-' || text[0] == '+');
	for (size_t i = has_sign ? 1 : 0; i < v.len; i++)
		if (text[i] < '0' || text[i] > '9')
			return TALLY_ENOTINT;
	errno = 0;
	*out = strtoimax(text, NULL, 10);
	return errno == ERANGE ? TALLY_ENOTINT : 0;
}

int fsm_op_bump(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_entry cur;
	int64_t value = 0;
	char text[24];
	int err = value_load(c, op, &cur, r);

	if (!err && cur.exists)
		err = value_parse(cur.e.value, &value);
	if (!err && ckd_add(&value, value, op->bump.increment))
		err = TALLY_ENOTINT;
	if (err)
		return err;
	if (value < 0)
		value = 0;
	(void)snprintf(text, sizeof(text), "%" PRId64, value);
	r->number = value;
	r->has_number = true;
	return value_store(c, op, &cur, tally_bytes_str(text), !op->ttl_ms, r);
}

/* Build the result of applying APPEND, WRITE_AT or TRUNCATE to old. */
static int value_edit(const struct cmd *op, struct tally_bytes old,
    uint64_t size, struct tally_buf *out)
{
	uint8_t *p;

	tally_buf_reset(out);
	p = tally_buf_reserve(out, (size_t)size);
	if (!p)
		return out->err == TALLY_ENOMEM ? TALLY_ENOMEM : TALLY_ETOOBIG;
	out->len = (size_t)size;
	if (old.len > size)
		old.len = (size_t)size;
	if (old.len)
		memcpy(p, old.p, old.len);
	memset(p + old.len, 0, (size_t)size - old.len);
	if (op->type == CMD_APPEND && op->value.len)
		memcpy(p + old.len, op->value.p, op->value.len);
	if (op->type == CMD_WRITE_AT && op->value.len)
		memcpy(p + op->write_at.offset, op->value.p, op->value.len);
	return 0;
}

int fsm_op_write(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct tally_bytes old;
	struct fsm_entry cur;
	uint64_t size;
	int err = value_load(c, op, &cur, r);

	if (err)
		return err;
	if (op->type == CMD_WRITE_AT && op->write_at.offset < 0)
		return TALLY_EINVAL;
	old = cur.exists ? cur.e.value : tally_bytes(NULL, 0);
	if (op->type == CMD_TRUNCATE)
		size = op->truncate.size;
	else if (op->type == CMD_APPEND)
		size = old.len + op->value.len;
	else
		size = (uint64_t)op->write_at.offset + op->value.len;
	if (op->type == CMD_WRITE_AT && size < old.len)
		size = old.len;
	if (size > fsm_max_size(op))
		return TALLY_ETOOBIG;
	err = value_edit(op, old, size, &c->fsm->value);
	if (err)
		return err;
	return value_store(
	    c, op, &cur, tally_buf_bytes(&c->fsm->value), true, r);
}

int fsm_op_get(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_entry cur;
	int err = fsm_load(c, op->key, &cur);

	if (err)
		return err;
	if (!cur.exists)
		return TALLY_ENOTFOUND;
	if (cur.e.kind != TALLY_KIND_FILE)
		return cur.e.kind == TALLY_KIND_DIR ? TALLY_EISDIR
						    : TALLY_ENOTREG;
	fsm_result_entry(r, &cur.e);
	tally_buf_put(&r->data, cur.e.value.p, cur.e.value.len);
	return r->data.err == TALLY_ENOMEM ? TALLY_ENOMEM : r->data.err;
}

int fsm_op_compare(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_entry cur;
	int err = fsm_load(c, op->key, &cur);

	if (err)
		return err;
	if (op->compare.must_be_missing)
		return cur.exists ? TALLY_ECOMPARE : 0;
	if ((op->flags & CMD_F_MUST_EXIST) && !cur.exists)
		return TALLY_ECOMPARE;
	err = value_check_old(op, &cur, r);
	return err == TALLY_ENOKEY ? TALLY_ECOMPARE : err;
}
