// SPDX-License-Identifier: Apache-2.0
/* Encoding of log entries, commands and results. */
#include <config.h>

#include "wire/replication/cmd.h"

#include <string.h>

static const struct {
	const char *name;
	unsigned traits;
} cmd_types[] = {
#define X(type, number, name, function, traits) [type] = {name, traits},
#include "wire/replication/cmd_table.h"
#undef X
};

enum {
	CMD_TYPES = sizeof(cmd_types) / sizeof(cmd_types[0]),
	PAYLOAD_BIT = 40, /* the presence bit of a payload's first field */
	PAYLOAD_FIELDS_MAX = 18,
};

static_assert(
    sizeof(struct cmd) == offsetof(struct cmd, payload) + CMD_PAYLOAD_SIZE,
    "a payload exceeds CMD_PAYLOAD_SIZE");

/* A boolean is only its presence bit. A byte string has a length prefix of 8,
 * 16 or 32 bits. */
enum field_type {
	FIELD_NONE,
	FIELD_BOOL,
	FIELD_U32,
	FIELD_U64,
	FIELD_BYTES8,
	FIELD_BYTES16,
	FIELD_BYTES32
};

/* A member of struct cmd. It is encoded only if it is not zero or empty. */
struct field {
	uint8_t type; /* enum field_type */
	uint16_t offset;
	uint16_t traits; /* a command needs one of these, if any, to have it */
};

/* clang-format off */
#define TYPE_OF(member) _Generic(((struct cmd *)0)->member, \
	bool: FIELD_BOOL, uint32_t: FIELD_U32, uint64_t: FIELD_U64, \
	int64_t: FIELD_U64, struct tally_bytes: FIELD_BYTES32)
#define ROW(type, member, traits) {type, offsetof(struct cmd, member), traits}
#define SHARED(member, traits) ROW(TYPE_OF(member), member, traits)
#define F(member) SHARED(member, 0)
#define F8(member) ROW(FIELD_BYTES8, member, 0)
#define F16(member) ROW(FIELD_BYTES16, member, 0)

/* In both tables, the position of a field determines its presence bit and the
 * order of encoding, so new fields go at the end. */
static const struct field cmd_shared[] = {
	F8(tenant), F8(idem),
	F(caller.flags), F(caller.uid), F(caller.gid), F16(caller.groups),
	F16(caller.prefix), F8(caller.key_id), F8(caller.alias_id),
	F(caller.alias_revision), F8(caller.tenant), F(caller.author_uid),
	F8(caller.name), F8(caller.node),
	F(fence.session), F(fence.ino), F(fence.number),
	ROW(FIELD_BYTES16, key, CMD_T_PATH | CMD_T_SCOPE),
	SHARED(at, CMD_T_PATH), SHARED(ino, CMD_T_PATH),
	SHARED(parent, CMD_T_PATH), SHARED(revision, CMD_T_PATH),
	SHARED(version, CMD_T_PATH), SHARED(old, CMD_T_PATH),
	SHARED(uid, CMD_T_ATTRS), SHARED(gid, CMD_T_ATTRS),
	SHARED(mode, CMD_T_ATTRS), SHARED(ttl_ms, CMD_T_ATTRS),
	SHARED(default_ttl_ms, CMD_T_ATTRS), SHARED(max_size, CMD_T_ATTRS),
	SHARED(value, CMD_T_CONTENTS), SHARED(new_ino, CMD_T_CONTENTS),
	F(fence.job), F(fence.abandoned), F(chunk_epoch),
	F(caller.parent_mode),
};

#define TARGET F16(to.key), F(to.at), F(to.parent)
#define LOCK F(lock.session.id), F(lock.session.uid), F(lock.owner), \
	F(lock.is_posix), F(lock.start), F(lock.end), F(lock.wait)
#define LIMITS F(limits.mask), F(limits.max[0]), F(limits.max[1]), \
	F(limits.max[2]), F(limits.max[3]), F(limits.max[4]), \
	F(limits.max[5]), F(limits.max[6]), F(limits.max[7])
static_assert(QUOTAS == 8, "LIMITS must list every quota");
#define UNDO F(undo.policy), F(undo.omits_keys), F(undo.omits_blobs), \
	F(undo.saved_revision), F(undo.planned_writes)
#define TREE F(undo.tree.id), F(undo.tree.parts), F(undo.tree.items), \
	F(undo.tree.only_removes)

static const struct field cmd_payloads[CMD_TYPES][PAYLOAD_FIELDS_MAX] = {
	[CMD_SET] = {F(set.keeps_ttl), F(set.in_place), F(set.patches)},
	[CMD_DELETE] = {F(unlink.keeps_parents)},
	[CMD_BUMP] = {F(bump.increment)},
	[CMD_WRITE_AT] = {F(write_at.offset)},
	[CMD_TRUNCATE] = {F(truncate.size)},
	[CMD_MKDIR] = {F(mkdir.may_exist)},
	[CMD_MKNOD] = {F(mknod.kind), F(mknod.rdev)},
	[CMD_RENAME] = {TARGET, F(to.no_replace), F(to.is_exchange)},
	[CMD_LINK] = {TARGET},
	[CMD_SETATTR] = {F(setattr.mask), F(setattr.size), F(setattr.mtime_ns),
	    F(setattr.atime_ns), F(setattr.keeps_setgid)},
	[CMD_SETXATTR] = {F16(xattr.name), F(xattr.value), F(xattr.create_only),
	    F(xattr.replace_only), F(xattr.removes)},
	[CMD_COMPARE] = {F(compare.must_be_missing)},
	[CMD_TXN] = {F(txn.steps), F(txn.has_else)},
	[CMD_PUBLISH] = {F(publish.max_events), F(publish.max_bytes)},
	[CMD_CHUNKS] = {F(chunks.items), F(chunks.grace_ms),
	    F(chunks.blob_size), F(chunks.must_be_indexed),
	    F(chunks.margin), F8(chunks.base),
	    F(chunks.patch_cost)},
	[CMD_EXPIRE] = {F(expire.max_entries), F(expire.cache_bytes)},
	[CMD_SESSION_OPEN] = {F(session.uid), F(session.lease_ms),
	    F16(session.holder)},
	[CMD_SESSION_RENEW] = {F(session.id), F(session.uid),
	    F(session.min_changes)},
	[CMD_SESSION_CLOSE] = {F(session.id), F(session.uid)},
	[CMD_SESSION_EXPIRE] = {F(session.id), F(session.renewals)},
	[CMD_LOCK] = {LOCK, F(lock.is_shared), F(lock.pid), F(lock.reclaim),
	    F(lock.session.lease_ms), F16(lock.session.holder),
	    F8(lock.user), F8(lock.command)},
	[CMD_UNLOCK] = {LOCK},
	[CMD_LOCK_REVOKE] = {F(lock.session.id)},
	[CMD_LIMITS] = {LIMITS, F(limits.revokes)},
	[CMD_TENANT_CREATE] = {LIMITS, F(limits.origin)},
	[CMD_SLOTS] = {F(slots.count), F(slots.limit)},
	[CMD_CLEAR] = {F(clear.max_entries)},
	[CMD_TENANT_DELETE] = {F(tenant_delete.created),
	    F(tenant_delete.max_records)},
	[CMD_HISTORY_LIMITS] = {F(history_limits.sets_age),
	    F(history_limits.sets_bytes), F(history_limits.max_age_s),
	    F(history_limits.max_bytes)},
	[CMD_HISTORY_GAP] = {F(history_gap.action)},
	[CMD_HISTORY_TRIM] = {F(history_trim.now_ns)},
	[CMD_RESTORE] = {UNDO, F16(undo.points), F(undo.revision)},
	[CMD_REVERT] = {UNDO, F16(undo.points), F(undo.first), F(undo.last),
	    F(undo.ranges), F16(undo.author), F(undo.key_revision),
	    F(undo.batch.base), F(undo.batch.planned), F(undo.batch.first),
	    F16(undo.batch.totals), F(undo.batch.items), F(undo.batch.has_more),
	    F8(undo.batch.request)},
	[CMD_RESTORE_COMMIT] = {UNDO, F(undo.tree.id), F(undo.tree.parts),
	    F8(undo.tree.digest)},
	[CMD_TREE_STAGE] = {TREE, F(undo.tree.is_for_restore)},
	[CMD_TREE_COMMIT] = {TREE, F8(undo.tree.digest),
	    F(undo.batch.first)},
	[CMD_TREE_DISCARD] = {F(undo.tree.id)},
	[CMD_ROLLOUT_REPORT] = {F(rollout_report.report),
	    F(rollout_report.instance), F(rollout_report.lease_ms)},
	[CMD_ROLLOUT_CONTROL] = {F(rollout_control.verb)},
	[CMD_HEADS] = {F(heads.rows), F(heads.expected), F(heads.removed_node)},
	[CMD_VOTERS] = {F(voters.count), F(voters.may_lower)},
	[CMD_FORMAT] = {F(format.version)},
};
/* clang-format on */

enum { SHARED_FIELDS = sizeof(cmd_shared) / sizeof(cmd_shared[0]) };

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

static bool cmd_txn_grows(struct tally_bytes steps)
{
	struct cmd_txn txn;
	struct cmd op;

	if (cmd_txn_decode(steps, &txn))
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
		return cmd_txn_grows(c->txn.steps);
	if (c->type == CMD_TRUNCATE)
		return c->truncate.size > 0;
	/* The access time is stored as an extended attribute. */
	if (c->type == CMD_SETATTR)
		return c->setattr.mask & CMD_M_ATIME ||
		       (c->setattr.mask & CMD_M_SIZE && c->setattr.size > 0);
	if (c->type == CMD_SETXATTR)
		return !c->xattr.removes;
	if (c->type == CMD_TREE_STAGE || c->type == CMD_TREE_COMMIT)
		return !c->undo.tree.only_removes;
	return cmd_has(c->type, CMD_T_GROWS);
}

bool cmd_is_relative(const struct cmd *c)
{
	return c->at || (cmd_has(c->type, CMD_T_TARGET) && c->to.at);
}

struct cmd cmd_as(const struct cmd *c, enum cmd_type type)
{
	struct cmd out = *c;

	out.type = type;
	memset(out.payload, 0, sizeof(out.payload));
	return out;
}

/* Return the field with this presence bit, or NULL if the type has none. */
static const struct field *field_find(enum cmd_type type, unsigned bit)
{
	const struct field *f;

	if (bit < SHARED_FIELDS)
		f = &cmd_shared[bit];
	else if (bit >= PAYLOAD_BIT && bit < PAYLOAD_BIT + PAYLOAD_FIELDS_MAX)
		f = &cmd_payloads[type][bit - PAYLOAD_BIT];
	else
		return NULL;
	return f->type && (!f->traits || cmd_has(type, f->traits)) ? f : NULL;
}

static bool field_is_set(const struct field *f, const struct cmd *c)
{
	const void *p = (const char *)c + f->offset;

	if (f->type == FIELD_BOOL)
		return *(const bool *)p;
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

	if (f->type == FIELD_BOOL)
		return;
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
	case FIELD_BOOL:
		*(bool *)p = true;
		break;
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

/* Return the presence bits of c. */
static uint64_t cmd_present(const struct cmd *c)
{
	const struct field *payload = cmd_payloads[c->type];
	uint64_t present = 0;

	for (unsigned i = 0; i < SHARED_FIELDS; i++)
		if (field_is_set(&cmd_shared[i], c) && field_find(c->type, i))
			present |= UINT64_C(1) << i;
	for (unsigned i = 0; i < PAYLOAD_FIELDS_MAX && payload[i].type; i++)
		if (field_is_set(&payload[i], c))
			present |= UINT64_C(1) << (PAYLOAD_BIT + i);
	return present;
}

/* Clear the lowest of the bits, which are not 0, and return its field. */
static const struct field *field_next(enum cmd_type type, uint64_t *bits)
{
	const unsigned bit = (unsigned)__builtin_ctzll(*bits);

	*bits &= *bits - 1;
	return field_find(type, bit);
}

static uint32_t flags_allowed(enum cmd_type type)
{
	return cmd_has(type, CMD_T_PATH) ? CMD_F_ALL : 0;
}

size_t cmd_data_len(const struct cmd *c)
{
	size_t len = 0;

	for (uint64_t present = cmd_present(c); present;) {
		const struct field *f = field_next(c->type, &present);
		const void *p;

		tally_assert(f);
		p = (const char *)c + f->offset;
		if (f->type == FIELD_BYTES32)
			len += ((const struct tally_bytes *)p)->len;
	}
	return len;
}

void cmd_encode(const struct cmd *c, struct tally_buf *out)
{
	uint64_t present = cmd_present(c);
	size_t start = out->len;

	tally_buf_le32(out, 0); /* length, filled in below */
	tally_buf_u8(out, (uint8_t)c->type);
	tally_buf_u8(out, c->space);
	tally_buf_le16(out, (uint16_t)(c->flags & flags_allowed(c->type)));
	tally_buf_le64(out, present);
	while (present) {
		const struct field *f = field_next(c->type, &present);

		tally_assert(f);
		field_encode(f, c, out);
	}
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
	c.flags = rd_le16(&op);
	present = rd_le64(&op);
	if (type < CMD_SET)
		return TALLY_ECORRUPT;
	/* Not every number is assigned. */
	if (type >= CMD_TYPES || !cmd_types[type].name)
		return TALLY_EVERSION;
	c.type = (enum cmd_type)type;
	while (present) {
		const struct field *f = field_next(c.type, &present);

		if (!f)
			return TALLY_EVERSION;
		field_decode(f, &op, &c);
		if (!field_is_set(f, &c)) /* each command has one encoding */
			return TALLY_ECORRUPT;
	}
	if (op.bad || op.left)
		return TALLY_ECORRUPT;
	if (c.flags & ~flags_allowed(c.type) ||
	    c.caller.flags > CMD_CALLER_ALL ||
	    (c.type == CMD_SETATTR && c.setattr.mask > CMD_M_ALL))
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
	if (b->retains)
		tally_buf_le64(out, b->retains);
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
	e.version = version;
	e.nops = rd_le32(&r);
	ops_len = rd_le32(&r);
	e.origin = rd_le64(&r);
	e.seq = rd_le64(&r);
	e.time_ns = (int64_t)rd_le64(&r);
	e.ops = tally_reader(rd_bytes(&r, ops_len).p, ops_len);
	e.budget = (struct cmd_budget){UINT64_MAX, UINT64_MAX, 0};
	if (!r.bad && r.left >= CMD_BUDGET_LEN) {
		r.left -= CMD_BUDGET_LEN - CMD_BUDGET_MIN;
		e.budget.retains = get_le64(r.p + r.left);
		r.bad = !e.budget.retains;
	}
	if (!r.bad && r.left >= CMD_BUDGET_MIN) {
		r.left -= CMD_BUDGET_MIN;
		e.budget.writes = get_le64(r.p + r.left);
		e.budget.max_store_bytes = get_le64(r.p + r.left + 8);
	}
	if (r.bad || !version || !e.budget.writes || e.nops > CMD_ENTRY_OPS_MAX)
		return TALLY_ECORRUPT;
	if (e.time_ns < 0 || e.time_ns > CMD_TIME_MAX_NS)
		return TALLY_ECORRUPT;
	/* Only the zeros that pad it to a multiple of 8 bytes may remain. */
	if (in.len % 8 || r.left >= sizeof(pad) ||
	    memcmp(r.p, pad, r.left) != 0)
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
	static_assert(
	    QUOTAS == 8, "the flags can name every quota, and no other");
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
