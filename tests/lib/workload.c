// SPDX-License-Identifier: Apache-2.0
/* The traits of a command in wire/replication/cmd_table.h determine its shared
 * members, and a function in the table below adds its payload. There are few
 * names, so that commands interact, but every blob has new contents, so that a
 * chunk which one copy overlooks is not supplied by another blob. */
#include <config.h>

#include "lib/workload.h"

#include <inttypes.h>

#include "fsm/undo/undo.h"
#include "repo/restore/diff.h"
#include "wire/record/api_key.h"
#include "wire/record/head.h"

enum {
	TYPES_MAX = 256,
	LONG_LEN = 6000, /* of a value whose changes are stored as deltas */
	TTL_MS = 2000,
};

#define TEXT(bytes) (int)(bytes).len, (bytes).len ? (const char *)(bytes).p : ""

static const enum cmd_type types[] = {
#define X(type, number, name, function, traits) type,
#include "wire/replication/cmd_table.h"
#undef X
};

const char *const workload_tenants[2] = {"default", "other"};

static struct {
	uint64_t seed;
	struct tally_buf *states[WORKLOAD_REVISIONS_MAX];
	unsigned successes[TYPES_MAX];
	unsigned exact_undos[TYPES_MAX]; /* that were compared with a state */
	unsigned linked_overwrites;      /* of blobs */
	const uint8_t *whole_chunk;
	struct tally_buf value, items;
	uint64_t session, tree; /* the latest IDs */
} w;

unsigned workload_pick(uint64_t n)
{
	return (unsigned)((run_rand(&w.seed) >> 32) % n);
}

static unsigned pick(uint64_t n)
{
	return workload_pick(n);
}

/* --- states */

static uint64_t revision(void)
{
	return tfsm_state(&one->f).revision;
}

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *out)
{
	uint8_t buf[ENTRY_KEY_MAX];

	stage_item_put(
	    out, db == STORE_TENANT ? entry_key(buf, 0, 0, key) : key, value);
	return 0;
}

void workload_capture(struct store_txn *t, struct tally_buf *out)
{
	OK(recovery_scan_store(t, on_record, out, &fix.msg));
}

const struct tally_buf *workload_state(uint64_t at)
{
	return w.states[at];
}

static void record_state(void)
{
	const uint64_t now = revision();
	struct store_txn *t;

	RUN_MUST_MSG(now < WORKLOAD_REVISIONS_MAX, "the workload lacks: %s",
	    workload_missing());
	if (w.states[now])
		return;
	w.states[now] = tally_new(struct tally_buf);
	tally_buf_init(w.states[now], SIZE_MAX);
	OK(store_begin_read(one->f.store, &t));
	workload_capture(t, w.states[now]);
	store_abort(t);
}

bool workload_find(
    const struct tally_buf *state, struct tally_bytes key, struct entry *out)
{
	struct tally_reader in = tally_reader(state->p, state->len);
	struct tally_bytes found, record;

	while (stage_keyed_take(&in, &found, &record))
		if (tally_bytes_eq(found, key))
			return entry_decode(record, out) == 0;
	return false;
}

static struct fsm_tenant tenant_of(const struct cmd *op)
{
	struct fsm_tenant tenant;
	struct store_txn *t;

	OK(store_begin_read(one->f.store, &t));
	OK(tenant_get(t, op->tenant, &tenant));
	store_abort(t);
	return tenant;
}

/* Get the current entry that op names. */
static bool find_entry(const struct cmd *op, struct entry *out)
{
	uint8_t buf[ENTRY_KEY_MAX];

	return workload_find(w.states[revision()],
	    entry_key(buf, op->space, tenant_of(op).id, op->key), out);
}

static int run(struct cmd op)
{
	const int err = tfsm_run(&one->f, &op);

	if (getenv("TEST_COPIES_TRACE")) {
		(void)printf("%" PRIu64 ": %s %.*s %d:%.*s: %s\n", revision(),
		    cmd_name(op.type), TEXT(op.tenant), op.space, TEXT(op.key),
		    err ? tally_err_name(err) : "ok");
		(void)fflush(stdout);
		tfsm_audit(&one->f);
	}
	w.successes[op.type] += !err;
	record_state();
	return err;
}

/* --- the shared members */

static struct tally_bytes random_path(void)
{
	static const char *const paths[] = {
	    "f", "g", "h", "a", "b", "a/f", "a/g", "a-", "b/a", "b/a/f"};

	return tally_bytes_str(paths[pick(pick(2) ? 3 : 10)]);
}

static struct tally_bytes random_bytes(void)
{
	static const char *const words[] = {"", "1", "7\n", "\xff\"\\", "x"};
	const unsigned n = pick(7);

	if (n < 5)
		return tally_bytes_str(words[n]);
	tally_buf_reset(&w.value);
	for (unsigned i = 0; i < LONG_LEN; i++)
		tally_buf_u8(&w.value, (uint8_t)i);
	w.value.p[pick(LONG_LEN)] ^= 1;
	return tally_buf_bytes(&w.value);
}

static const struct fix_chunk *find_chunk(const uint8_t *hash)
{
	const struct fix_chunk *c = fix.chunks;

	while (memcmp(c->hash, hash, BLOB_HASH_LEN) != 0)
		RUN_MUST(++c < fix.chunks + fix.chunk_count);
	return c;
}

/* Return the chunk list of new contents for op's blob,
 * or of an append to it. */
static struct tally_bytes random_blob(const struct cmd *op)
{
	uint8_t hashes[2 * BLOB_HASH_LEN];
	struct blob_list list = {.hashes = hashes}, old = {0};
	struct entry e;

	if (find_entry(op, &e) && e.is_blob && pick(2))
		OK(blob_list_decode(e.value, &old));
	tally_buf_reset(&w.value);
	if (old.n) {
		const struct fix_chunk *last =
		    find_chunk(old.hashes + (old.n - 1) * BLOB_HASH_LEN);

		tally_buf_put(&w.value, last->data, last->len);
	}
	if (old.n > 1 || (!old.n && !pick(40))) {
		memcpy(hashes, w.whole_chunk, BLOB_HASH_LEN);
		list = (struct blob_list){BLOB_CHUNK, 1, hashes};
	}
	tally_buf_printf(&w.value, "%zu\n", fix.chunk_count);
	if (list.n || pick(10)) {
		memcpy(hashes + list.n++ * BLOB_HASH_LEN,
		    fix_add_chunk(tally_buf_bytes(&w.value)), BLOB_HASH_LEN);
		list.size += w.value.len;
	}
	tally_buf_reset(&w.value);
	blob_list_encode(&list, &w.value);
	return tally_buf_bytes(&w.value);
}

static struct cmd random_op(enum cmd_type type)
{
	struct cmd op = {.type = type,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str(workload_tenants[!pick(4)]),
	    .caller.flags = pick(2) ? CMD_CALLER_OWNS_PARENTS : 0};

	if (cmd_has(type, CMD_T_BLOBS) && pick(2))
		op.space = TALLY_SPACE_BLOBS;
	else if (cmd_has(type, CMD_T_IN_TXN) && !pick(8))
		op.space = TALLY_SPACE_CACHE;
	if (cmd_has(type, CMD_T_PATH | CMD_T_SCOPE))
		op.key = random_path();
	if (cmd_has(type, CMD_T_EMPTY_PATH) && !pick(8))
		op.key.len = 0;
	if (cmd_has(type, CMD_T_ATTRS)) {
		op.mode = pick(010000);
		op.uid = pick(3);
		op.gid = pick(3);
		op.ttl_ms = pick(12) ? 0 : TTL_MS;
		op.max_size = TALLY_VALUE_MAX;
	}
	if (cmd_has(type, CMD_T_TARGET))
		op.to.key = random_path();
	return op;
}

/* --- the payloads of entries, which may also be steps of a transaction */

static void fill_step(struct cmd *op)
{
	if (op->type == CMD_SET && op->space == TALLY_SPACE_BLOBS)
		op->value = random_blob(op);
	else if (op->type == CMD_SYMLINK)
		op->value = random_path();
	else if (cmd_has(op->type, CMD_T_CONTENTS))
		op->value = random_bytes();
	if (op->type == CMD_SET) {
		op->set.keeps_ttl = pick(2);
		op->set.in_place = pick(2);
	} else if (op->type == CMD_BUMP) {
		op->bump.increment = pick(10);
	} else if (op->type == CMD_WRITE_AT) {
		op->write_at.offset = pick(LONG_LEN);
	} else if (op->type == CMD_TRUNCATE) {
		op->truncate.size = pick(LONG_LEN);
	} else if (op->type == CMD_RENAME) {
		op->to.is_exchange = !pick(4);
	} else if (op->type == CMD_MKNOD) {
		op->mknod.kind = TALLY_KIND_FIFO + pick(4);
		op->mknod.rdev =
		    tally_kind_is_device(op->mknod.kind) ? 1 + pick(999) : 0;
	} else if (op->type == CMD_SETATTR) {
		op->setattr.mask = pick(CMD_M_ALL + 1) & pick(CMD_M_ALL + 1);
		op->setattr.size = pick(LONG_LEN);
		op->setattr.mtime_ns = pick(1000);
		op->setattr.atime_ns = pick(1000);
	} else if (op->type == CMD_SETXATTR) {
		op->xattr.name = tally_bytes_str(pick(2) ? "user.x" : "user.y");
		op->xattr.value = tally_bytes("\0abc", pick(5));
		op->xattr.removes = !pick(4);
	}
}

static int run_step(struct cmd op)
{
	struct entry e;
	const bool overwrites_link =
	    op.type == CMD_SET && find_entry(&op, &e) && e.is_blob && e.links;
	int err;

	fill_step(&op);
	err = run(op);
	w.linked_overwrites += !err && overwrites_link;
	return err;
}

static int run_txn(struct cmd op)
{
	const uint32_t count = 1 + pick(3);

	tally_buf_reset(&w.items);
	cmd_txn_begin(&w.items, 0, count, 0);
	for (uint32_t n = 0; n < count;) {
		struct cmd step =
		    random_op(types[pick(sizeof(types) / sizeof(*types))]);

		if (!cmd_has(step.type, CMD_T_IN_TXN) ||
		    step.type == CMD_COMPARE)
			continue;
		step.space = op.space;
		step.tenant = op.tenant;
		fill_step(&step);
		cmd_encode(&step, &w.items);
		n++;
	}
	op.txn.steps = tally_buf_bytes(&w.items);
	return run(op);
}

/* --- other data */

static int run_expire(struct cmd op)
{
	tfsm_sleep_ms(&one->f, pick(TTL_MS));
	op.tenant.len = 0;
	op.expire.max_entries = 1 + pick(3);
	return run(op);
}

static int run_publish(struct cmd op)
{
	op.space = TALLY_SPACE_EVENTS;
	op.key = tally_bytes_str(pick(2) ? "news" : "log");
	if (!pick(6))
		return run(cmd_as(&op, CMD_DELETE));
	op.value = tally_bytes_str(pick(2) ? "1\n" : "2\n3\n");
	op.publish.max_events = pick(4);
	return run(op);
}

static int run_slots(struct cmd op)
{
	op.tenant = tally_bytes_str(SUBSCRIBERS_TENANT);
	op.key = tally_bytes_str("default/1");
	op.slots.count = pick(3);
	return run(op);
}

static int run_chunks(struct cmd op)
{
	const struct fix_chunk *c = &fix.chunks[pick(fix.chunk_count)];

	tally_buf_reset(&w.items);
	tally_buf_put(&w.items, c->hash, BLOB_HASH_LEN);
	tally_buf_le32(&w.items, (uint32_t)c->len);
	op.chunks = (struct cmd_chunks){
	    .items = tally_buf_bytes(&w.items), .grace_ms = TTL_MS};
	return run(op);
}

/* --- sessions and locks */

static int run_session(struct cmd op)
{
	int err;

	op.session =
	    (struct cmd_session){.id = w.session, .lease_ms = FSM_LEASE_MAX_MS};
	err = run(op);
	if (!err && op.type == CMD_SESSION_OPEN)
		w.session = (uint64_t)one->f.r.number;
	return err;
}

/* A lock may create its file. It is released, so that it blocks no undo. */
static int run_lock(struct cmd op)
{
	int err;

	op.lock.session.id = op.fence.job = w.session;
	op.type = CMD_LOCK;
	err = run(op);
	op.type = CMD_UNLOCK;
	return err ? err : run(op);
}

/* Take a lock in a session of its own, revoke that, and remove the name. */
static int run_revoke(struct cmd op)
{
	struct cmd lock = cmd_as(&op, CMD_LOCK);
	struct cmd close = cmd_as(&op, CMD_SESSION_CLOSE);
	int err;

	lock.lock.session.lease_ms = FSM_LEASE_MAX_MS;
	err = run(lock);
	if (err)
		return err;
	op.lock.session.id = close.session.id = get_le64(one->f.r.data.p);
	err = run(op);
	(void)run(cmd_as(&op, CMD_DELETE));
	(void)run(close);
	return err;
}

/* --- tenants and the cluster */

static int run_limits(struct cmd op)
{
	op.limits.mask = 1 << QUOTA_ENTRIES | 1 << QUOTA_EVENTS;
	op.limits.max[QUOTA_ENTRIES] = pick(2) * 1000;
	op.limits.max[QUOTA_EVENTS] = pick(2) * 1000;
	return run(op);
}

static int run_tenant_create(struct cmd op)
{
	struct cmd key = tfsm_op(CMD_SET, "0123456789abcdef");
	int err = run_limits(op);

	tally_buf_reset(&w.value);
	apikey_record_encode(
	    &(struct apikey_record){.role = APIKEY_ADMIN, .tenant = op.tenant},
	    &w.value);
	key.space = TALLY_SPACE_AUTH;
	key.tenant = tally_bytes_str(KEY_STORE_TENANT);
	key.value = tally_buf_bytes(&w.value);
	return err ? err : run(key);
}

static int run_clear(struct cmd op)
{
	op.tenant = tally_bytes_str("other");
	op.clear.max_entries = 1 + pick(5);
	return run(op);
}

static int run_tenant_delete(struct cmd op)
{
	int err;

	op.tenant_delete.created = tenant_of(&op).created;
	op.tenant_delete.max_records = 1 + pick(20);
	do
		err = run(op);
	while (!err && one->f.r.number);
	return err;
}

static int run_history_limits(struct cmd op)
{
	op.history_limits = (struct cmd_history_limits){
	    .sets_age = true, .max_age_s = pick(4) ? 86400 : 5};
	return run(op);
}

static int run_history_trim(struct cmd op)
{
	op.history_trim.now_ns = one->f.now_ns;
	return run(op);
}

/* The default tenant has no gaps, so that its past can be compared. */
static int run_history_gap(struct cmd op)
{
	op.tenant = tally_bytes_str("other");
	op.history_gap.action = pick(HISTORY_INCLUDE + 1);
	return run(op);
}

static int run_report(struct cmd op)
{
	tally_buf_reset(&w.items);
	rollout_report_encode(
	    &(struct rollout_report){
		.host = "h", .state = ROLLOUT_IDLE, .version = 1 + pick(3)},
	    &w.items);
	op.key = tally_bytes_str("a/");
	op.rollout_report = (struct cmd_rollout_report){
	    .report = tally_buf_bytes(&w.items), .lease_ms = TTL_MS};
	return run(op);
}

static int run_control(struct cmd op)
{
	op.key = tally_bytes_str("a/");
	op.rollout_control.verb = pick(ROLLOUT_FORGET + 1);
	return run(op);
}

static int run_heads(struct cmd op)
{
	tally_buf_reset(&w.items);
	head_encode(&(struct head){.node = 1 + pick(3)}, &w.items);
	op.heads.rows = op.heads.expected = tally_buf_bytes(&w.items);
	return run(op);
}

static int run_voters(struct cmd op)
{
	op.voters = (struct cmd_voters){1 + pick(5), pick(2)};
	return run(op);
}

/* --- reverts, restores and applies */

static bool is_in_scope(
    const struct cmd *op, uint32_t tenant, struct tally_bytes key)
{
	return (key.p[0] == TALLY_SPACE_KEYS ||
		   key.p[0] == TALLY_SPACE_BLOBS) &&
	       get_be32(key.p + 1) == tenant &&
	       tally_path_within(entry_key_path(key), op->key);
}

static bool has_descendant(
    const struct tally_buf *state, struct tally_bytes dir)
{
	struct tally_reader in = tally_reader(state->p, state->len);
	struct tally_bytes key, record;

	while (stage_keyed_take(&in, &key, &record))
		if (key.len > dir.len && tally_bytes_starts(key, dir) &&
		    key.p[dir.len] == '/')
			return true;
	return false;
}

static void must_include(const struct cmd *op, uint64_t point,
    const struct tally_buf *a, const struct tally_buf *b)
{
	struct tally_reader in = tally_reader(a->p, a->len);
	const uint32_t tenant = tenant_of(op).id;
	struct tally_bytes key, record;
	struct entry x, y;

	while (stage_keyed_take(&in, &key, &record)) {
		bool exists;

		if (!is_in_scope(op, tenant, key))
			continue;
		OK(entry_decode(record, &x));
		exists = workload_find(b, key, &y);
		/* A revert leaves the record of a directory that had none. */
		if (!exists && op->type == CMD_REVERT && b == w.states[point] &&
		    x.kind == TALLY_KIND_DIR && has_descendant(b, key))
			continue;
		RUN_MUST_MSG(exists && stage_entry_eq(&x, &y),
		    "%d:%.*s %s after a %s to revision %" PRIu64, key.p[0],
		    TEXT(entry_key_path(key)),
		    exists                 ? "differs"
		    : a == w.states[point] ? "is missing"
					   : "remains",
		    cmd_name(op->type), point);
	}
}

/* Run an undo. Unless it reports an omission, or has gaps or a namesake to deal
 * with, its scope must then be as it was at the point. */
static int run_undo(struct cmd op, uint64_t point)
{
	const uint64_t before = revision();
	const int err = run(op);
	struct undo_summary s;

	if (err || !tally_tenant_is_default(op.tenant) || !w.states[point] ||
	    revision() != before + 1)
		return err;
	OK(undo_summary_decode(tally_buf_bytes(&one->f.r.data), &s));
	if (s.n[UNDO_F_CONFLICTS] || s.n[UNDO_F_EXPIRED] || !undo_changes(&s))
		return 0;
	must_include(&op, point, w.states[point], w.states[revision()]);
	must_include(&op, point, w.states[revision()], w.states[point]);
	w.exact_undos[op.type]++;
	return 0;
}

static uint64_t random_point(void)
{
	const uint64_t now = revision();

	return now - pick(1 + (now < 30 ? now : 30));
}

static int run_revert(struct cmd op)
{
	const uint64_t point = random_point();

	op.key.len = 0;
	op.undo.first = point + 1;
	op.undo.last = UINT64_MAX;
	return run_undo(op, point);
}

static int run_restore(struct cmd op)
{
	op.key.len *= pick(2);
	op.undo.revision = random_point();
	return run_undo(op, op.undo.revision);
}

/* Collect the differences from a point of the archive, and their digest. */
static int compare_with_archive(const struct cmd *op, uint64_t point,
    struct tally_buf *targets, uint8_t digest[STAGE_DIGEST_LEN])
{
	struct diff d = {.tenant = op->tenant,
	    .prefix = op->key,
	    .now_ms = one->f.now_ns / NS_PER_MS};
	struct recovery_point *p;
	int err;

	fix_flush(one);
	err = fix_point(AT_REVISION(point), &p);
	RUN_MUST_MSG(!err, "%s", fix.msg.text);
	OK(store_begin_read(one->f.store, &d.live));
	OK(store_begin_read(p->store, &d.point));
	OK(diff_collect(&d, targets));
	OK(undo_scope_digest(d.live, op, d.now_ms, digest));
	store_abort(d.live);
	store_abort(d.point);
	recovery_close(p);
	return d.expired ? TALLY_ENODATA : 0;
}

/* Restore from the archive, as daemon/recovery/restore_job.c does. */
static int run_restore_commit(struct cmd op)
{
	const uint64_t point = random_point();
	uint8_t digest[STAGE_DIGEST_LEN];
	struct tally_bytes key, record;
	struct tally_buf targets;
	struct tally_reader in;
	int err;

	op.key.len *= pick(2);
	op.undo.tree.id = ++w.tree;
	tally_buf_init(&targets, SIZE_MAX);
	err = compare_with_archive(&op, point, &targets, digest);
	in = tally_reader(targets.p, targets.len);
	while (!err && stage_keyed_take(&in, &key, &record)) {
		struct cmd stage = cmd_as(&op, CMD_TREE_STAGE);

		tally_buf_reset(&w.items);
		stage_item_put(&w.items, entry_key_path(key), record);
		stage.space = key.p[0];
		stage.key.len = 0;
		stage.undo.tree = (struct cmd_tree){.id = op.undo.tree.id,
		    .parts = op.undo.tree.parts++,
		    .items = tally_buf_bytes(&w.items),
		    .is_for_restore = true};
		err = run(stage);
	}
	tally_buf_fini(&targets);
	op.undo.tree.digest = tally_bytes(digest, sizeof(digest));
	return err ? err : run_undo(op, point);
}

/* Stage a file of an apply, and then leave, discard or commit it. */
static int run_tree(struct cmd op)
{
	const struct tally_buf *now = w.states[revision()];
	struct tally_reader in = tally_reader(now->p, now->len);
	struct cmd stage = cmd_as(&op, CMD_TREE_STAGE);
	struct entry e = {.kind = TALLY_KIND_FILE, .mode = 0644};
	uint8_t digest[STAGE_DIGEST_LEN] = {0};
	struct tally_bytes key, record;
	struct tally_buf encoded;
	int err;

	op.key = stage.key = random_path();
	e.is_blob = op.space == TALLY_SPACE_BLOBS;
	e.value = e.is_blob ? random_blob(&op) : random_bytes();
	tally_buf_init(&encoded, SIZE_MAX);
	entry_encode(&e, &encoded);
	tally_buf_reset(&w.items);
	stage_item_put(&w.items, op.key, tally_buf_bytes(&encoded));
	tally_buf_fini(&encoded);
	stage.undo.tree = (struct cmd_tree){
	    .id = ++w.tree, .items = tally_buf_bytes(&w.items)};
	err = run(stage);
	if (err || op.type == CMD_TREE_STAGE)
		return err;
	while (stage_keyed_take(&in, &key, &record))
		if (key.p[0] == op.space &&
		    is_in_scope(&op, tenant_of(&op).id, key) &&
		    !entry_decode(record, &e) &&
		    !entry_is_expired(&e, one->f.now_ns / NS_PER_MS))
			stage_digest_add(digest, entry_key_path(key), &e);
	op.undo.tree = (struct cmd_tree){
	    .id = w.tree, .parts = 1, .digest = {digest, sizeof(digest)}};
	return run(op);
}

/* --- the table */

/* Each command has a function, or else the reason why it needs none. */
static const struct row {
	int (*run)(struct cmd op);
	unsigned weight;
	const char *exemption;
} rows[TYPES_MAX] = {
    [CMD_SET] = {run_step, 30, NULL},
    [CMD_DELETE] = {run_step, 8, NULL},
    [CMD_BUMP] = {run_step, 2, NULL},
    [CMD_APPEND] = {run_step, 3, NULL},
    [CMD_WRITE_AT] = {run_step, 3, NULL},
    [CMD_TRUNCATE] = {run_step, 2, NULL},
    [CMD_MKDIR] = {run_step, 3, NULL},
    [CMD_RMDIR] = {run_step, 3, NULL},
    [CMD_RENAME] = {run_step, 8, NULL},
    [CMD_SYMLINK] = {run_step, 2, NULL},
    [CMD_SETATTR] = {run_step, 5, NULL},
    [CMD_SETXATTR] = {run_step, 4, NULL},
    [CMD_MKNOD] = {run_step, 2, NULL},
    [CMD_LINK] = {run_step, 12, NULL},
    [CMD_TXN] = {run_txn, 6, NULL},
    [CMD_COMPARE] = {run_step, 1, NULL},
    [CMD_GET] = {run_step, 1, NULL},
    [CMD_EXPIRE] = {run_expire, 3, NULL},
    [CMD_PUBLISH] = {run_publish, 4, NULL},
    [CMD_SLOTS] = {run_slots, 1, NULL},
    [CMD_CHUNKS] = {run_chunks, 1, NULL},
    [CMD_SESSION_OPEN] = {run_session, 3, NULL},
    [CMD_SESSION_RENEW] = {run_session, 1, NULL},
    [CMD_SESSION_CLOSE] = {run_session, 1, NULL},
    [CMD_SESSION_EXPIRE] = {run_session, 1, NULL},
    [CMD_LOCK] = {run_lock, 1, NULL},
    [CMD_LOCK_REVOKE] = {run_revoke, 1, NULL},
    [CMD_UNLOCK] = {run_lock, 1, NULL},
    [CMD_LIMITS] = {run_limits, 1, NULL},
    [CMD_CLEAR] = {run_clear, 1, NULL},
    [CMD_TENANT_CREATE] = {run_tenant_create, 5, NULL},
    [CMD_TENANT_DELETE] = {run_tenant_delete, 1, NULL},
    [CMD_HISTORY_LIMITS] = {run_history_limits, 1, NULL},
    [CMD_HISTORY_TRIM] = {run_history_trim, 1, NULL},
    [CMD_HISTORY_GAP] = {run_history_gap, 1, NULL},
    [CMD_REVERT] = {run_revert, 3, NULL},
    [CMD_RESTORE] = {run_restore, 3, NULL},
    [CMD_RESTORE_COMMIT] = {run_restore_commit, 2, NULL},
    [CMD_TREE_STAGE] = {run_tree, 1, NULL},
    [CMD_TREE_COMMIT] = {run_tree, 3, NULL},
    [CMD_TREE_DISCARD] = {run_tree, 1, NULL},
    [CMD_ROLLOUT_REPORT] = {run_report, 1, NULL},
    [CMD_ROLLOUT_CONTROL] = {run_control, 1, NULL},
    [CMD_HEADS] = {run_heads, 1, NULL},
    [CMD_VOTERS] = {run_voters, 1, NULL},
    [CMD_COLLECT] = {run, 1, NULL},
    [CMD_FORMAT] = {.exemption = "workload_open runs it"},
};

void workload_open(uint64_t seed)
{
	struct cmd format = {.type = CMD_FORMAT,
	    .space = TALLY_SPACE_KEYS,
	    .format.version = cmd_version_max()};
	uint8_t *zeros = tally_alloc(BLOB_CHUNK);

	for (size_t i = 0; i < sizeof(types) / sizeof(*types); i++)
		RUN_MUST_MSG(rows[types[i]].weight || rows[types[i]].exemption,
		    "add command %d (%s) to the table in tests/lib/workload.c",
		    types[i], cmd_name(types[i]));
	memset(&w, 0, sizeof(w));
	w.seed = seed;
	tally_buf_init(&w.value, SIZE_MAX);
	tally_buf_init(&w.items, SIZE_MAX);
	w.whole_chunk = fix_add_chunk(tally_bytes(zeros, BLOB_CHUNK));
	free(zeros);
	OK(tfsm_run(&one->f, &format));
	record_state();
}

void workload_close(void)
{
	for (size_t i = 0; i < WORKLOAD_REVISIONS_MAX; i++) {
		if (w.states[i])
			tally_buf_fini(w.states[i]);
		free(w.states[i]);
	}
	tally_buf_fini(&w.value);
	tally_buf_fini(&w.items);
}

/* Most names do not suit a command, so it has several attempts. */
void workload_step(void)
{
	enum cmd_type type;

	do
		type = types[pick(sizeof(types) / sizeof(*types))];
	while (pick(30) >= rows[type].weight);
	for (int i = 0; i < 8 && rows[type].run(random_op(type)); i++)
		continue;
}

const char *workload_missing(void)
{
	for (size_t i = 0; i < sizeof(types) / sizeof(*types); i++)
		if (!w.successes[types[i]] && !rows[types[i]].exemption)
			return cmd_name(types[i]);
	if (!w.exact_undos[CMD_REVERT] || !w.exact_undos[CMD_RESTORE] ||
	    !w.exact_undos[CMD_RESTORE_COMMIT])
		return "each kind of undo without omissions";
	return w.linked_overwrites ? NULL : "overwriting a linked blob";
}
