// SPDX-License-Identifier: Apache-2.0
/* Encoding of log entries, commands and results. */
#include <config.h>

#include "wire/cmd.h"

#include <string.h>

#include "wire/entry.h"

static const struct {
	const char *name;
	unsigned traits;
} cmd_types[] = {
#define X(type, number, name, function, traits) [type] = {name, traits},
#include "wire/cmd_table.h"
#undef X
};

/* Integers, and byte strings with a length prefix of 8, 16 or 32 bits. */
enum field_type {
	FIELD_U32,
	FIELD_U64,
	FIELD_BYTES8,
	FIELD_BYTES16,
	FIELD_BYTES32
};

/* The optional fields, in encoding order. Fields that share a presence bit are
 * encoded together if any of them is nonzero. */
static const struct field {
	unsigned bit;
	enum field_type type;
	size_t offset;
} cmd_fields[] = {
    {0, FIELD_U32, offsetof(struct cmd, uid)},
    {0, FIELD_U32, offsetof(struct cmd, gid)},
    {1, FIELD_U32, offsetof(struct cmd, mode)},
    {2, FIELD_U32, offsetof(struct cmd, mask)},
    {3, FIELD_U64, offsetof(struct cmd, ttl_ms)},
    {4, FIELD_U64, offsetof(struct cmd, number)},
    {5, FIELD_U64, offsetof(struct cmd, size)},
    {6, FIELD_U64, offsetof(struct cmd, max_size)},
    {7, FIELD_U64, offsetof(struct cmd, ino)},
    {8, FIELD_U64, offsetof(struct cmd, revision)},
    {9, FIELD_U64, offsetof(struct cmd, version)},
    {10, FIELD_U64, offsetof(struct cmd, mtime_ns)},
    {11, FIELD_U64, offsetof(struct cmd, limit_bytes)},
    {11, FIELD_U64, offsetof(struct cmd, limit_entries)},
    {12, FIELD_BYTES8, offsetof(struct cmd, tenant)},
    {13, FIELD_BYTES8, offsetof(struct cmd, idem)},
    {14, FIELD_BYTES16, offsetof(struct cmd, key)},
    {15, FIELD_BYTES16, offsetof(struct cmd, key2)},
    {16, FIELD_BYTES32, offsetof(struct cmd, value)},
    {17, FIELD_BYTES32, offsetof(struct cmd, old)},
    {18, FIELD_U64, offsetof(struct cmd, session)},
    {19, FIELD_U64, offsetof(struct cmd, lock_owner)},
    {20, FIELD_U64, offsetof(struct cmd, start)},
    {20, FIELD_U64, offsetof(struct cmd, end)},
    {21, FIELD_U64, offsetof(struct cmd, wait)},
    {22, FIELD_U64, offsetof(struct cmd, parent)},
    {22, FIELD_U64, offsetof(struct cmd, from_parent)},
    {23, FIELD_U64, offsetof(struct cmd, default_ttl_ms)},
    {24, FIELD_U64, offsetof(struct cmd, new_ino)},
    {25, FIELD_U64, offsetof(struct cmd, at)},
    {25, FIELD_U64, offsetof(struct cmd, at2)},
    {26, FIELD_U32, offsetof(struct cmd, caller.flags)},
    {26, FIELD_U32, offsetof(struct cmd, caller.uid)},
    {26, FIELD_U32, offsetof(struct cmd, caller.gid)},
    {26, FIELD_BYTES16, offsetof(struct cmd, caller.groups)},
    {26, FIELD_BYTES16, offsetof(struct cmd, caller.prefix)},
    {27, FIELD_U64, offsetof(struct cmd, fence.session)},
    {27, FIELD_U64, offsetof(struct cmd, fence.ino)},
    {27, FIELD_U64, offsetof(struct cmd, fence.number)},
    {28, FIELD_U32, offsetof(struct cmd, kind)},
    {28, FIELD_U64, offsetof(struct cmd, rdev)},
    {29, FIELD_BYTES8, offsetof(struct cmd, caller.key_id)},
    {30, FIELD_BYTES8, offsetof(struct cmd, caller.tenant)},
    {31, FIELD_U32, offsetof(struct cmd, caller.author_uid)},
    {31, FIELD_BYTES8, offsetof(struct cmd, caller.name)},
    {31, FIELD_BYTES8, offsetof(struct cmd, caller.node)},
    {32, FIELD_BYTES8, offsetof(struct cmd, caller.alias_id)},
    {32, FIELD_U64, offsetof(struct cmd, caller.alias_revision)},
};

enum {
	CMD_TYPES = sizeof(cmd_types) / sizeof(cmd_types[0]),
	CMD_FIELDS = sizeof(cmd_fields) / sizeof(cmd_fields[0]),
};

/* The year 2116. The bound prevents overflow when a duration is added. */
static const int64_t CMD_TIME_MAX_NS = (int64_t)1 << 62;

const char *cmd_name(enum cmd_type type)
{
	return cmd_types[type].name;
}

bool cmd_has(enum cmd_type type, unsigned traits)
{
	return cmd_types[type].traits & traits;
}

static bool cmd_txn_grows(struct tally_bytes value)
{
	struct cmd_txn txn;
	struct cmd op;

	if (cmd_txn_decode(value, &txn))
		return true;
	while (txn.ops.left)
		if (cmd_txn_next(&txn.ops, &op) || cmd_grows(&op) ||
		    op.type == CMD_SETATTR) /* may rewrite many large records */
			return true;
	return false;
}

bool cmd_caller_in_group(const struct cmd_caller *caller, uint32_t gid)
{
	for (size_t i = 0; i + 4 <= caller->groups.len; i += 4)
		if (get_le32(caller->groups.p + i) == gid)
			return true;
	return caller->gid == gid;
}

bool cmd_grows(const struct cmd *c)
{
	if (c->type == CMD_TXN)
		return cmd_txn_grows(c->value);
	if (c->type == CMD_TRUNCATE)
		return c->size > 0;
	if (c->type ==
	    CMD_SETATTR) /* the access time is an extended attribute */
		return c->value.len || (c->mask & CMD_M_SIZE && c->size > 0);
	return cmd_has(c->type, CMD_T_GROWS) && !(c->flags & CMD_F_REMOVE);
}

static bool field_is_set(const struct field *f, const struct cmd *c)
{
	const void *p = (const char *)c + f->offset;

	if (f->type == FIELD_U32)
		return *(const uint32_t *)p != 0;
	if (f->type == FIELD_U64)
		return *(const uint64_t *)p != 0;
	return ((const struct tally_bytes *)p)->len != 0;
}

static void field_encode(
    const struct field *f, const struct cmd *c, struct tally_buf *out)
{
	const void *p = (const char *)c + f->offset;
	struct tally_bytes bytes;

	if (f->type == FIELD_U32) {
		tally_buf_le32(out, *(const uint32_t *)p);
		return;
	}
	if (f->type == FIELD_U64) {
		tally_buf_le64(out, *(const uint64_t *)p);
		return;
	}
	bytes = *(const struct tally_bytes *)p;
	if (f->type == FIELD_BYTES8) {
		tally_assert(bytes.len <= UINT8_MAX);
		tally_buf_u8(out, (uint8_t)bytes.len);
	} else if (f->type == FIELD_BYTES16) {
		tally_assert(bytes.len <= UINT16_MAX);
		tally_buf_le16(out, (uint16_t)bytes.len);
	} else {
		tally_buf_le32(out, (uint32_t)bytes.len);
	}
	tally_buf_put(out, bytes.p, bytes.len);
}

static void field_decode(
    const struct field *f, struct tally_reader *r, struct cmd *c)
{
	void *p = (char *)c + f->offset;

	switch (f->type) {
	case FIELD_U32:
		*(uint32_t *)p = rd_le32(r);
		break;
	case FIELD_U64:
		*(uint64_t *)p = rd_le64(r);
		break;
	case FIELD_BYTES8:
		*(struct tally_bytes *)p = rd_bytes(r, rd_u8(r));
		break;
	case FIELD_BYTES16:
		*(struct tally_bytes *)p = rd_bytes(r, rd_le16(r));
		break;
	case FIELD_BYTES32:
		*(struct tally_bytes *)p = rd_bytes(r, rd_le32(r));
		break;
	}
}

static uint64_t cmd_present(const struct cmd *c)
{
	uint64_t present = 0;

	for (size_t i = 0; i < CMD_FIELDS; i++)
		if (field_is_set(&cmd_fields[i], c))
			present |= UINT64_C(1) << cmd_fields[i].bit;
	return present;
}

void cmd_encode(const struct cmd *c, struct tally_buf *out)
{
	uint64_t present = cmd_present(c);
	size_t start = out->len;

	tally_buf_le32(out, 0); /* length, filled in below */
	tally_buf_u8(out, (uint8_t)c->type);
	tally_buf_u8(out, c->space);
	tally_buf_le16(out, (uint16_t)(present >> 32));
	tally_buf_le32(out, c->flags);
	tally_buf_le32(out, (uint32_t)present);
	for (size_t i = 0; i < CMD_FIELDS; i++)
		if (present & UINT64_C(1) << cmd_fields[i].bit)
			field_encode(&cmd_fields[i], c, out);
	if (!out->err)
		put_le32(out->p + start, (uint32_t)(out->len - start));
}

int cmd_decode(struct tally_reader *r, struct cmd *out)
{
	struct cmd c = {0};
	struct tally_reader op;
	uint64_t present;
	uint32_t len;
	uint8_t type;

	len = rd_le32(r);
	if (r->bad || len < CMD_OP_HEAD_LEN)
		return TALLY_ECORRUPT;
	op.p = rd_bytes(r, len - 4).p;
	if (r->bad)
		return TALLY_ECORRUPT;
	op = tally_reader(op.p, len - 4);
	type = rd_u8(&op);
	c.space = rd_u8(&op);
	present = (uint64_t)rd_le16(&op) << 32;
	c.flags = rd_le32(&op);
	present |= rd_le32(&op);
	if (type >= CMD_TYPES || c.flags > CMD_F_ALL ||
	    present >> cmd_fields[CMD_FIELDS - 1].bit > 1)
		return TALLY_EVERSION;
	if (type < CMD_SET)
		return TALLY_ECORRUPT;
	if (!cmd_types[type].name) /* not every number is assigned */
		return TALLY_EVERSION;
	c.type = (enum cmd_type)type;
	for (size_t i = 0; i < CMD_FIELDS; i++)
		if (present & UINT64_C(1) << cmd_fields[i].bit)
			field_decode(&cmd_fields[i], &op, &c);
	if (op.bad || op.left || cmd_present(&c) != present)
		return TALLY_ECORRUPT; /* zero fields must be omitted */
	if (c.mask > CMD_M_ALL || c.caller.flags > CMD_CALLER_ALL)
		return TALLY_EVERSION;
	*out = c;
	return 0;
}

void cmd_entry_begin(
    struct tally_buf *out, uint64_t origin, uint64_t seq, int64_t time_ns)
{
	tally_buf_le32(out, CMD_ENTRY_MAGIC);
	tally_buf_le16(out, CMD_VERSION);
	tally_buf_le16(out, 0); /* set by cmd_entry_set_margin */
	tally_buf_le32(out, 0); /* count, set by cmd_entry_end */
	tally_buf_le32(out, 0); /* length, set by cmd_entry_end */
	tally_buf_le64(out, origin);
	tally_buf_le64(out, seq);
	tally_buf_le64(out, (uint64_t)time_ns);
}

void cmd_entry_set_version(struct tally_buf *out, uint32_t version)
{
	if (!out->err)
		put_le16(out->p + 4, (uint16_t)version);
}

/* A margin is encoded as a shift above a mantissa of this size. */
enum { MARGIN_BITS = 11, MARGIN_MANTISSA_MAX = (1 << MARGIN_BITS) - 1 };

void cmd_entry_set_margin(struct tally_buf *out, int64_t margin_ms)
{
	int64_t code = 0;

	for (; margin_ms > MARGIN_MANTISSA_MAX; code += 1 << MARGIN_BITS)
		margin_ms = margin_ms / 2 + margin_ms % 2;
	code += margin_ms;
	if (!out->err)
		put_le16(out->p + 6,
		    code > UINT16_MAX ? UINT16_MAX : (uint16_t)code);
}

void cmd_entry_end(struct tally_buf *out, uint32_t nops)
{
	static const uint8_t zero[8];
	size_t len = out->len;

	tally_buf_put(out, zero, (8 - len % 8) % 8);
	if (out->err)
		return;
	put_le32(out->p + 8, nops);
	put_le32(out->p + 12, (uint32_t)(len - CMD_ENTRY_HEAD_LEN));
}

void cmd_entry_put_budget(struct tally_buf *out, const struct cmd_budget *b)
{
	tally_buf_le64(out, b->writes);
	tally_buf_le64(out, b->max_store_bytes);
	if (b->history_space)
		tally_buf_le64(out, b->history_space);
}

int cmd_entry_decode(struct tally_bytes in, struct cmd_entry *out)
{
	static const uint8_t pad[8];
	struct tally_reader r = tally_reader(in.p, in.len);
	struct cmd_entry e;
	uint16_t version, margin;
	uint32_t ops_len;

	if (rd_le32(&r) != CMD_ENTRY_MAGIC)
		return TALLY_ECORRUPT;
	version = rd_le16(&r);
	margin = rd_le16(&r);
	if (!r.bad &&
	    ((version && version < CMD_VERSION) || version > cmd_version_max()))
		return TALLY_EVERSION;
	e.margin_ms = (int64_t)(margin & MARGIN_MANTISSA_MAX)
		      << (margin >> MARGIN_BITS);
	e.nops = rd_le32(&r);
	ops_len = rd_le32(&r);
	e.origin = rd_le64(&r);
	e.seq = rd_le64(&r);
	e.time_ns = (int64_t)rd_le64(&r);
	e.ops = tally_reader(rd_bytes(&r, ops_len).p, ops_len);
	e.budget = (struct cmd_budget){UINT64_MAX, UINT64_MAX, 0};
	if (!r.bad && r.left >= CMD_BUDGET_LEN) {
		r.left -= CMD_BUDGET_LEN - CMD_BUDGET_MIN;
		e.budget.history_space = get_le64(r.p + r.left);
		r.bad = !e.budget.history_space;
	}
	if (!r.bad && r.left >= CMD_BUDGET_MIN) {
		r.left -= CMD_BUDGET_MIN;
		e.budget.writes = get_le64(r.p + r.left);
		e.budget.max_store_bytes = get_le64(r.p + r.left + 8);
	}
	if (r.bad || !version || !e.budget.writes ||
	    e.nops > CMD_ENTRY_OPS_MAX || e.time_ns < 0 ||
	    e.time_ns > CMD_TIME_MAX_NS || in.len % 8 ||
	    r.left >= sizeof(pad) || memcmp(r.p, pad, r.left) != 0)
		return TALLY_ECORRUPT;
	*out = e;
	return 0;
}

void cmd_txn_begin(
    struct tally_buf *out, uint32_t ncompare, uint32_t nthen, uint32_t nelse)
{
	tally_buf_le16(out, (uint16_t)ncompare);
	tally_buf_le16(out, (uint16_t)nthen);
	tally_buf_le16(out, (uint16_t)nelse);
}

int cmd_txn_decode(struct tally_bytes in, struct cmd_txn *out)
{
	struct tally_reader r = tally_reader(in.p, in.len);

	out->ncompare = rd_le16(&r);
	out->nthen = rd_le16(&r);
	out->nelse = rd_le16(&r);
	if (r.bad || out->ncompare > CMD_TXN_MAX || out->nthen > CMD_TXN_MAX ||
	    out->nelse > CMD_TXN_MAX)
		return TALLY_ECORRUPT;
	out->ops = r;
	return 0;
}

int cmd_txn_next(struct tally_reader *ops, struct cmd *out)
{
	int err = cmd_decode(ops, out);

	return !err && !cmd_has(out->type, CMD_T_IN_TXN) ? TALLY_ECORRUPT : err;
}

int cmd_txn_check(struct tally_bytes in)
{
	struct cmd_txn t;
	struct cmd op;
	int err = cmd_txn_decode(in, &t);
	uint32_t n = err ? 0 : t.ncompare + t.nthen + t.nelse;

	for (uint32_t i = 0; !err && i < n; i++) {
		err = cmd_txn_next(&t.ops, &op);
		if (!err && i < t.ncompare && op.type != CMD_COMPARE)
			err = TALLY_ECORRUPT;
	}
	return !err && t.ops.left ? TALLY_ECORRUPT : err;
}

enum cmd_result_flags {
	RESULT_CHANGED = 1 << 0,
	RESULT_ATTR = 1 << 1,
	RESULT_NUMBER = 1 << 2,
	RESULT_SUCCEEDED = 1 << 3,
	RESULT_LIMITED_1 = 1 << 4, /* bit 0 of enum quota */
	RESULT_DATA = 1 << 5,
	RESULT_LIMITED_2 = 6, /* shift for its other two bits */
};

void cmd_result_init(struct cmd_result *r)
{
	*r = (struct cmd_result){0};
	tally_buf_init(&r->data, CMD_RESULT_DATA_MAX);
}

void cmd_result_fini(struct cmd_result *r)
{
	tally_buf_fini(&r->data);
}

void cmd_result_encode(const struct cmd_result *r, struct tally_buf *out)
{
	uint32_t flags = 0;

	flags |= r->changed ? (uint32_t)RESULT_CHANGED : 0;
	flags |= r->has_attr ? (uint32_t)RESULT_ATTR : 0;
	flags |= r->has_number ? (uint32_t)RESULT_NUMBER : 0;
	flags |= r->succeeded ? (uint32_t)RESULT_SUCCEEDED : 0;
	flags |= r->limited & 1U ? (uint32_t)RESULT_LIMITED_1 : 0;
	flags |= (uint32_t)r->limited >> 1 << RESULT_LIMITED_2;
	flags |= r->data.len ? (uint32_t)RESULT_DATA : 0;
	tally_buf_u8(out, CMD_RESULT_VERSION);
	tally_buf_u8(out, (uint8_t)flags);
	tally_buf_le16(out, (uint16_t)-r->err);
	tally_buf_le64(out, r->revision);
	if (r->has_number)
		tally_buf_le64(out, (uint64_t)r->number);
	if (r->err == TALLY_EQUOTA) {
		tally_buf_le64(out, r->usage);
		tally_buf_le64(out, r->limit);
	}
	if (r->has_attr)
		tally_attr_put(&r->attr, out);
	if (r->data.len) {
		tally_buf_le32(out, (uint32_t)r->data.len);
		tally_buf_put(out, r->data.p, r->data.len);
	}
}

int cmd_result_decode(struct tally_reader *in, struct cmd_result *r)
{
	struct tally_bytes data = {NULL, 0};
	struct cmd_result v = {0};
	uint8_t version = rd_u8(in);
	uint8_t flags = rd_u8(in);

	if (in->bad || version < CMD_RESULT_VERSION)
		return TALLY_ECORRUPT;
	if (version > CMD_RESULT_VERSION)
		return TALLY_EVERSION;
	v.err = -(int)rd_le16(in);
	v.revision = rd_le64(in);
	v.changed = flags & RESULT_CHANGED;
	v.has_attr = flags & RESULT_ATTR;
	v.has_number = flags & RESULT_NUMBER;
	v.succeeded = flags & RESULT_SUCCEEDED;
	v.limited = (enum quota)((flags & RESULT_LIMITED_1 ? 1U : 0U) |
				 (unsigned)flags >> RESULT_LIMITED_2 << 1);
	if (v.limited >= QUOTAS)
		return TALLY_EVERSION;
	if (v.has_number)
		v.number = (int64_t)rd_le64(in);
	if (v.err == TALLY_EQUOTA) {
		v.usage = rd_le64(in);
		v.limit = rd_le64(in);
	}
	if (v.has_attr && tally_attr_take(in, &v.attr))
		return TALLY_ECORRUPT;
	if (flags & RESULT_DATA)
		data = rd_bytes(in, rd_le32(in));
	if (in->bad || data.len > CMD_RESULT_DATA_MAX ||
	    (data.len == 0 && (flags & RESULT_DATA)))
		return TALLY_ECORRUPT;
	tally_buf_reset(&r->data);
	tally_buf_put(&r->data, data.p, data.len);
	if (r->data.err)
		return TALLY_ENOMEM;
	v.data = r->data;
	*r = v;
	return 0;
}
