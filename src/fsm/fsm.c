// SPDX-License-Identifier: Apache-2.0
/* Application of log entries and dispatch of their commands. */
#include <config.h>

#include "fsm/fsm_priv.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/mem.h"
#include "store/journal.h"
#include "wire/path.h"

enum {
	/* Large enough for any entry, command or saved result. */
	FSM_RECORD_MAX = CMD_RESULT_DATA_MAX + 4096,
};

thread_local volatile uint32_t fsm_position;

struct fsm *fsm_new(void)
{
	struct fsm *f = tally_new(struct fsm);

	tally_buf_init(&f->record, FSM_RECORD_MAX);
	tally_buf_init(&f->value, CMD_ENTRY_MAX);
	tally_buf_init(&f->staged, FSM_RECORD_MAX);
	tally_buf_init(&f->chunks, CMD_ENTRY_MAX);
	tally_buf_init(&f->history.gaps, FSM_RECORD_MAX);
	tally_buf_init(&f->history.image, FSM_RECORD_MAX);
	tally_buf_init(&f->history.encoded, FSM_RECORD_MAX);
	return f;
}

void fsm_on_touch(struct fsm *f, fsm_touch_fn fn, void *arg)
{
	f->on_touch = fn;
	f->touch_arg = arg;
}

void fsm_free(struct fsm *f)
{
	if (!f)
		return;
	tally_buf_fini(&f->record);
	tally_buf_fini(&f->value);
	tally_buf_fini(&f->staged);
	tally_buf_fini(&f->chunks);
	tally_buf_fini(&f->history.gaps);
	tally_buf_fini(&f->history.image);
	tally_buf_fini(&f->history.encoded);
	free(f);
}

uint64_t fsm_lock_events(const struct fsm *f)
{
	return f->lock_events;
}

uint64_t fsm_lease_starts(const struct fsm *f)
{
	return f->lease_starts;
}

bool fsm_is_local(int err)
{
	return err == TALLY_EIO || err == TALLY_ECORRUPT ||
	       err == TALLY_EVERSION || err == TALLY_ENOMEM ||
	       err == TALLY_EFULL || err == TALLY_EINTERNAL;
}

bool fsm_is_spent(const struct fsm *f)
{
	return f->meter.writes > f->meter.budget.writes ||
	       f->meter.history_bytes >
		   MIN(EFFECT_HISTORY_MAX, fsm_history_records_max(f));
}

uint64_t fsm_written_bytes(const struct fsm *f)
{
	return f->meter.writes + f->meter.history_bytes;
}

int fsm_savepoint(struct fsm_ctx *c)
{
	int err = fsm_history_flush(c);

	return err ? err : store_savepoint(c->txn);
}

void fsm_rollback(struct fsm_ctx *c, const struct fsm_ctx *before)
{
	store_rollback(c->txn);
	fsm_history_forget(c->fsm);
	*c = *before;
}

int fsm_afford(struct fsm_ctx *c, struct cmd_effect e)
{
	struct fsm_meter *m = &c->fsm->meter;
	const uint64_t bytes = store_state(c->txn)->bytes + e.grows;
	/* An API key can be revoked even in a full store. */
	const bool overflows = e.grows && c->space != TALLY_SPACE_AUTH &&
			       bytes > m->budget.max_store_bytes &&
			       bytes > m->store_bytes_before;

	if (!overflows && m->writes + e.writes <= m->budget.writes)
		return 0;
	m->need.writes = m->writes - m->writes_before + e.writes;
	m->need.grows =
	    bytes > m->store_bytes_before ? bytes - m->store_bytes_before : 0;
	return TALLY_EBUSY;
}

int fsm_afford_entry(struct fsm_ctx *c, struct tally_bytes path,
    const struct fsm_entry *cur, const struct entry *e)
{
	const uint64_t key_len = ENTRY_KEY_HEAD_LEN + path.len;
	const uint64_t len = entry_len(e);
	const uint64_t was = cur->exists ? key_len + cur->raw.len : 0;
	struct cmd_effect sum = fsm_links_effect(&cur->e, e);

	sum.writes += effect_of_put(key_len, len);
	sum.grows += key_len + len > was ? key_len + len - was : 0;
	return fsm_afford(c, sum);
}

static int fsm_check_key(const struct cmd *op)
{
	if (!cmd_has(op->type, CMD_T_PATH) ||
	    (op->key.len == 0 && cmd_has(op->type, CMD_T_EMPTY_PATH)))
		return 0;
	return tally_path_check(op->key);
}

/* Dispatch the few commands that apply to topics. */
static int fsm_op_event(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	int err = op->key.len || op->type != CMD_SETATTR
		      ? tally_path_check_name(op->key)
		      : 0;

	if (err)
		return err;
	if (op->type == CMD_PUBLISH)
		return fsm_op_publish(c, op, r);
	if (op->type == CMD_SETATTR &&
	    !(op->setattr.mask & (CMD_M_SIZE | CMD_M_TTL)))
		return fsm_op_setattr(c, op, r);
	return op->type == CMD_DELETE ? fsm_delete_topic(c, op, r)
				      : TALLY_ENOTSUP;
}

/* Blob contents are not in the log, so they can only be changed by setting a
 * new chunk list. */
static bool fsm_blob_supports(const struct cmd *op)
{
	return cmd_has(op->type, CMD_T_BLOBS) &&
	       !(op->type == CMD_SETATTR && op->setattr.mask & CMD_M_SIZE);
}

static int fsm_execute(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	static fsm_op_fn *const functions[] = {
#define X(type, number, name, function, traits) [type] = fsm_op_##function,
#include "wire/replication/cmd_table.h"
#undef X
	};
	int err = fsm_check_key(op);

	/* fsm_scope does not see the steps of a transaction. */
	if (!err && c->space == TALLY_SPACE_BLOBS && !fsm_blob_supports(op))
		err = TALLY_ENOTSUP;
	if (!err)
		err = fsm_check_access(c, op);
	if (!err)
		err = fsm_tenant_check_key(c, op);
	if (err)
		return err;
	if (c->space == TALLY_SPACE_EVENTS)
		return fsm_op_event(c, op, r);
	return functions[op->type](c, op, r);
}

struct query_scope fsm_query_scope(const struct fsm_ctx *c)
{
	return (struct query_scope){
	    .space = c->space, .tenant = c->tenant.id, .caller = &c->caller};
}

/* An inode number alone does not say which of several names is to go. */
static int fsm_check_one_name(struct fsm_ctx *c, const struct cmd *op)
{
	struct tally_bytes names = {NULL, 0};
	int err = cmd_has(op->type, CMD_T_REMOVES)
		      ? query_names(c->txn, op->at, &names)
		      : 0;

	return !err && entry_names_count(names) > 1 ? TALLY_EINVAL : err;
}

/* Execute a command whose paths are relative to inodes. */
static int fsm_execute_at(
    struct fsm_ctx *c, struct cmd op, struct cmd_result *r)
{
	const struct query_scope s = fsm_query_scope(c);
	uint8_t key[TALLY_PATH_MAX], to[TALLY_PATH_MAX];
	const bool is_bare = op.at && !op.key.len;
	int err = query_resolve(c->txn, &s, op.at, key, &op.key);

	if (!err && is_bare)
		err = fsm_check_one_name(c, &op);
	if (!err && cmd_has(op.type, CMD_T_TARGET))
		err = query_resolve(c->txn, &s, op.to.at, to, &op.to.key);
	if (!err)
		err = fsm_execute(c, &op, r);
	if (err || !r || r->data.len || op.type == CMD_GET)
		return err;
	/* The audit log needs the paths. */
	tally_buf_put(&r->data, op.key.p, op.key.len);
	if (cmd_has(op.type, CMD_T_TARGET)) {
		tally_buf_u8(&r->data, 0);
		tally_buf_put(&r->data, op.to.key.p, op.to.key.len);
	}
	return r->data.err;
}

int fsm_op(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	return cmd_is_relative(op) ? fsm_execute_at(c, *op, r)
				   : fsm_execute(c, op, r);
}

int fsm_op_voters(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct store_state *st = store_state(c->txn);

	if (op->voters.count > UINT8_MAX)
		return TALLY_EINVAL;
	if (op->voters.may_lower || op->voters.count > st->voters)
		st->voters = (uint8_t)op->voters.count;
	r->has_number = true;
	r->number = st->voters;
	return 0;
}

/* Raise the log format to op->format.version. A node that does not support it
 * must stop here, since it cannot execute what follows. */
int fsm_op_format(struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct store_state *st = store_state(c->txn);

	if (op->format.version > cmd_version_max())
		return TALLY_EVERSION;
	if (op->format.version > store_log_format(st))
		st->log_format = op->format.version;
	r->has_number = true;
	r->number = store_log_format(st);
	return 0;
}

/* Finish the current revision, if any. The next change starts a new one. */
static int fsm_end_revision(struct fsm_ctx *c, const struct cmd *op)
{
	const struct journal_revision origin = {.time_ns = c->file_time_ns,
	    .command = (uint8_t)op->type,
	    .uid = op->caller.uid,
	    .key_id = op->caller.key_id,
	    .tenant = op->tenant,
	    .is_restore = op->type == CMD_RESTORE || op->type == CMD_REVERT ||
			  op->type == CMD_RESTORE_COMMIT};
	int err = fsm_usage_flush(c);

	/* Every change is in a revision, and nothing carries over. */
	tally_assert(c->revision || !c->changes);
	tally_assert(!c->patches.len);
	if (!err)
		err = store_journal_end(c->txn, c->revision ? &origin : NULL);
	if (!err && c->revision)
		err = fsm_change_trim(c);
	c->revision = 0;
	c->changes = 0;
	c->retained = (struct fsm_retained){0};
	return err;
}

static int fsm_scope(struct fsm_ctx *c, const struct cmd *op)
{
	/* raftdir_refuse relies on this being the first check. */
	if (op->space < TALLY_SPACE_KEYS || op->space > TALLY_SPACE_AUTH)
		return TALLY_EINVAL;
	if (op->space == TALLY_SPACE_BLOBS && !fsm_blob_supports(op))
		return TALLY_ENOTSUP;
	c->space = (enum tally_space)op->space;
	c->caller = op->caller;
	c->command = op->type;
	/* A revert or restore may be limited to one tenant. */
	if (cmd_has(op->type, CMD_T_NO_TENANT) &&
	    !((op->type == CMD_REVERT || op->type == CMD_RESTORE) &&
		op->tenant.len))
		return 0;
	return fsm_tenant_get(c, op->tenant);
}

/* Remove op's expired targets, in a revision of their own. */
static int fsm_expire_first(struct fsm_ctx *c, const struct cmd *op)
{
	const struct cmd expiry = {.type = CMD_EXPIRE, .tenant = op->tenant};
	int err, refused;

	c->command = CMD_EXPIRE;
	refused = fsm_expire_targets(c, op);
	c->command = op->type;
	if (fsm_is_local(refused))
		return refused;
	err = fsm_end_revision(c, &expiry);
	return err ? err : refused;
}

/* Report whether op requests a TTL that the margin of the entry's time would
 * more than double. The retention of events, leases and revoked API keys is not
 * the client's choice, and is only extended. */
static bool fsm_ttl_is_too_short(const struct fsm_ctx *c, const struct cmd *op)
{
	const int64_t margin_ms = (c->latest_ns - c->entry_ns) / NS_PER_MS;
	struct cmd_txn txn;
	struct cmd step;

	if (margin_ms <= FSM_MARGIN_HARMLESS_MS)
		return false;
	if (c->space == TALLY_SPACE_AUTH && op->type == CMD_SETATTR)
		return false;
	if (op->type != CMD_TXN)
		return op->ttl_ms && op->ttl_ms < (uint64_t)margin_ms &&
		       cmd_has(op->type, CMD_T_IN_TXN);
	if (cmd_txn_decode(op->txn.steps, &txn))
		return false;
	while (txn.ops.left && !cmd_txn_next(&txn.ops, &step))
		if (fsm_ttl_is_too_short(c, &step))
			return true;
	return false;
}

/* Report whether a retry must succeed once the cause of a refusal
 * has passed. */
static bool fsm_is_transient(const struct cmd *op, int refusal)
{
	if (op->type == CMD_REVERT && op->undo.batch.totals.len)
		return refusal; /* the retry resumes the revert */
	return refusal == TALLY_EBUSY || refusal == TALLY_ECLOCK ||
	       refusal == TALLY_EAUTH || refusal == TALLY_EAGAIN ||
	       (refusal == TALLY_ESTALE && op->type == CMD_RESTORE_COMMIT);
}

/* Execute a command, or return its saved result if it is a retry. */
static int fsm_run(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	uint8_t request[FSM_IDEM_HASH_LEN];
	bool found = false;
	int err = fsm_scope(c, op);
	const bool idempotent = !err && op->idem.len;

	if (idempotent)
		err = fsm_idem_hash(c, op, request);
	if (idempotent && !err)
		err = fsm_idem_find(c, op, request, r, &found);
	if (found || fsm_is_local(err))
		return err;
	if (!err)
		err = fsm_check_api_key(c);
	if (!err)
		err = fsm_check_fence(c, &op->fence);
	if (!err && op->chunk_epoch)
		err = fsm_chunks_check_epoch(c, op->chunk_epoch);
	if (!err && fsm_ttl_is_too_short(c, op))
		err = TALLY_ECLOCK;
	if (!err && c->fsm->has_expired)
		err = fsm_expire_first(c, op);
	if (!err)
		err = fsm_op(c, op, r);
	if (r->data.err == TALLY_ENOMEM)
		err = TALLY_ENOMEM;
	if (fsm_is_local(err))
		return err;
	r->err = err;
	r->changed = c->revision != 0;
	r->revision = store_state(c->txn)->revision;
	err = fsm_end_revision(c, op);
	if (!err && idempotent && !fsm_is_transient(op, r->err))
		err = fsm_idem_save(c, op, request, r);
	return err;
}

/* Like fsm_run, but defer the command if the entry has used its budget. */
static int fsm_run_metered(
    struct fsm_ctx *c, const struct cmd *op, struct cmd_result *r)
{
	struct fsm_meter *m = &c->fsm->meter;
	const struct store_state *st = store_state(c->txn);
	const uint64_t revision = st->revision;
	const int64_t clock_ns = st->clock_ns;
	int err = 0;

	m->writes_before = m->writes;
	m->store_bytes_before = st->bytes;
	m->need = (struct cmd_effect){0};
	if (fsm_is_spent(c->fsm))
		r->err = TALLY_EBUSY;
	else
		err = fsm_run(c, op, r);
	/* Readers rely on the revision, and fencing numbers on the clock. */
	tally_assert(st->revision >= revision && st->clock_ns >= clock_ns);
	tally_assert(err || !c->revision);
	m->writes += r->data.len;
	r->need = m->need;
	return err;
}

/* Choose the time for mtime and ctime. The state clock never goes back, because
 * fencing numbers depend on it. If a leader with a wrong clock has pushed it
 * far ahead, use the current leader's time instead. */
static int64_t fsm_file_time(const struct fsm_ctx *c, uint32_t nth)
{
	bool was_wrong =

	    store_state(c->txn)->clock_ns - c->entry_ns > FSM_CLOCK_BACK_NS;

	return was_wrong ? c->entry_ns + nth : c->now_ns;
}

static int fsm_end_entry(struct fsm *f, struct store_txn *t)
{
	struct fsm_ctx c = {.fsm = f, .txn = t};
	int err = fsm_history_trim(&c);

	return err ? err : fsm_history_flush(&c);
}

int fsm_apply(struct fsm *f, struct store_txn *t, struct tally_bytes entry,
    fsm_result_fn on_result, void *arg)
{
	int64_t expiry_ms = 0;
	struct cmd_entry e;
	int err = cmd_entry_decode(entry, &e);

	fsm_position = 0;
	if (!err)
		err = fsm_tree_expire(t, e.time_ns / NS_PER_MS);
	if (!err)
		err = fsm_next_expiry(t, &expiry_ms);
	if (err && err != TALLY_ENOTFOUND)
		return err;
	err = 0;
	/* No command can run before its cluster has a format. */
	if (!store_state(t)->log_format)
		store_state(t)->log_format = e.version;
	f->has_expired = expiry_ms && expiry_ms <= e.time_ns / NS_PER_MS;
	f->oldest_ns = 0;
	f->meter = (struct fsm_meter){.budget = e.budget};
	fsm_history_forget(f);
	for (uint32_t i = 0; !err && i < e.nops; i++) {
		struct store_state *st = store_state(t);
		struct fsm_ctx c = {.fsm = f,
		    .txn = t,
		    .entry_ns = e.time_ns,
		    .latest_ns = e.time_ns + e.margin_ms * NS_PER_MS};
		struct cmd_result r;
		struct cmd op;

		fsm_position = i + 1;
		c.now_ns =
		    e.time_ns > st->clock_ns ? e.time_ns : st->clock_ns + 1;
		err = cmd_decode(&e.ops, &op);
		if (err)
			break;
		c.file_time_ns = fsm_file_time(&c, i);
		cmd_result_init(&r);
		err = fsm_run_metered(&c, &op, &r);
		r.time_ns = c.file_time_ns;
		if (err)
			cmd_result_fini(&r);
		else
			on_result(i, &r, arg);
	}
	if (!err && e.nops > 1) /* any of them may have caused what follows */
		fsm_position = 0;
	if (!err)
		err = fsm_end_entry(f, t);
	/* The entry must not hold more commands than it declares. */
	return !err && e.ops.left ? TALLY_ECORRUPT : err;
}

/* Lower *out_ms to the first expiry time at or after index position low. */
static int fsm_first_expiry(
    struct store_iter *it, uint64_t low, int64_t *out_ms)
{
	struct tally_bytes key;
	const uint8_t from = (uint8_t)(low >> 56);
	int64_t ms;
	int err = store_iter_seek(it, tally_bytes(&from, 1), &key, NULL);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (key.len < 8)
		return TALLY_ECORRUPT;
	ms = (int64_t)(get_be64(key.p) & ~FSM_EXPIRY_CACHE);
	if (!*out_ms || ms < *out_ms)
		*out_ms = ms;
	return 0;
}

int fsm_next_expiry(struct store_txn *t, int64_t *out_ms)
{
	struct store_iter *it;
	int err = store_iter_open(t, STORE_EXPIRY, &it);

	*out_ms = 0;
	if (err)
		return err;
	err = fsm_first_expiry(it, 0, out_ms);
	if (!err)
		err = fsm_first_expiry(it, FSM_EXPIRY_CACHE, out_ms);
	store_iter_close(it);
	return err;
}

int fsm_cache_bytes(struct store_txn *t, uint64_t *out)
{
	struct fsm_usage cache;
	int err = fsm_usage_get(t, FSM_USAGE_CACHE, &cache);

	*out = cache.used[QUOTA_BYTES];
	return err;
}

int64_t fsm_age_start_ns(const struct fsm_ctx *c)
{
	return c->latest_ns > c->now_ns ? c->latest_ns : c->now_ns;
}

int64_t fsm_expires(const struct fsm_ctx *c, const struct cmd *op)
{
	int64_t now_ms = c->latest_ns / NS_PER_MS;
	uint64_t ttl_ms = op->ttl_ms ? op->ttl_ms : op->default_ttl_ms;

	if (ttl_ms == 0 && c->space == TALLY_SPACE_CACHE)
		return now_ms + (int64_t)FSM_CACHE_AGE_MAX_S * MS_PER_S;
	if (ttl_ms == 0)
		return 0;
	if (ttl_ms > (uint64_t)(INT64_MAX - now_ms))
		return INT64_MAX;
	return now_ms + (int64_t)ttl_ms;
}
