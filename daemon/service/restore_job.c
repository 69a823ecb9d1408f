// SPDX-License-Identifier: Apache-2.0
/* The steps of an online restore, which run on a job thread. */
#include <config.h>

#include "daemon/service/restore_priv.h"

#include <inttypes.h>
#include <poll.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backup/plan.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/consensus/budget.h"
#include "daemon/service/archiver.h"
#include "daemon/service/key_store.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "wire/op.h"
#include "wire/text.h"

enum {
	BATCH_BYTES = 128 << 10, /* of the items in one command */
	/* Chunks that await their records; far less than a grace period. */
	BATCH_CHUNKS = 16,
	LIST_BYTES_MAX = 16 << 20, /* of the changes that a dry run lists */
	PATIENCE_MS = 60000,       /* for a quorum, or for this node's store */
	PAUSE_MS = 20,
	BACKUP_PAUSE_MS = 500,
	ARCHIVE_WAIT_MS = 15000,
};

struct job {
	struct backups *backups;
	struct host *host;
	const struct restore_order *order;
	uint64_t id;
	struct restore_source source;
	struct plan plan;
	struct tally_errmsg *msg;

	struct tally_buf batch; /* items of one tenant and namespace */
	struct tally_buf batch_tenant;
	enum tally_space batch_space;
	unsigned batch_chunks;
	uint8_t *chunk;
	uint64_t seen_revision; /* the newest in any result */

	uint64_t counts[PLAN_ACTIONS];
	uint64_t lost_api_keys;
	struct tally_buf list; /* JSON objects, for a dry run */
	bool is_truncated;
	char safety_id[BACKUP_ID_LEN + 1];
	uint64_t safety_revision;
	uint64_t revision; /* of the commit */
};

/* --- Commands */

/* Shared with the API thread, because a job that is cancelled stops waiting. */
struct call {
	struct proposal proposal;
	sem_t done;
	atomic_uint refs;
};

static void call_unref(struct call *c)
{
	if (atomic_fetch_sub(&c->refs, 1) > 1)
		return;
	host_proposal_fini(&c->proposal);
	(void)sem_destroy(&c->done);
	free(c);
}

static void on_result(struct proposal *p)
{
	struct call *c = list_of(p, struct call, proposal);

	(void)sem_post(&c->done);
	call_unref(c);
}

/* Propose cmd and wait. Returns a failure to replicate it; a refusal is in
 * out->err. out->data stays empty. msg, which may be NULL, receives the limit
 * that caused TALLY_EFULL. */
static int propose_once(struct backups *b, const struct cmd *cmd,
    struct cmd_result *out, struct tally_errmsg *msg)
{
	struct call *c = tally_new(struct call);
	bool is_done = false;
	int err;

	(void)sem_init(&c->done, 0, 0);
	c->refs = 2;
	c->proposal.on_done = on_result;
	c->proposal.grows = cmd_grows(cmd);
	err = host_propose(b->host, cmd, &c->proposal);
	if (err)
		c->refs = 1;
	while (!err && !is_done) {
		struct timespec until;

		(void)clock_gettime(CLOCK_REALTIME, &until);
		until.tv_sec++;
		is_done = sem_timedwait(&c->done, &until) == 0;
		if (!is_done && b->is_stopping)
			err = TALLY_EUNKNOWN;
	}
	if (is_done && !(err = c->proposal.err))
		*out = (struct cmd_result){.err = c->proposal.result.err,
		    .changed = c->proposal.result.changed,
		    .revision = c->proposal.result.revision,
		    .number = c->proposal.result.number};
	if (err == TALLY_EFULL && c->proposal.limit == WRITE_LIMIT_COMMAND)
		(void)tally_fail(msg, err,
		    "the differences exceed the limit of %" PRIu64
		    " bytes for one atomic change; restore one tenant or "
		    "prefix "
		    "at a time, or restore offline",
		    c->proposal.limit_bytes);
	else if (err == TALLY_EFULL)
		(void)budget_explain(&c->proposal, msg);
	call_unref(c);
	return err;
}

/* Pause, or return false if the caller should give up. */
static bool pause_until(struct backups *b, tally_msec deadline_ms)
{
	if (b->is_stopping || tally_clock_mono_ms() >= deadline_ms)
		return false;
	(void)poll(NULL, 0, PAUSE_MS);
	return true;
}

/* Execute an idempotent command, retrying through a change of leader. Returns
 * TALLY_EUNKNOWN if an attempt may have been applied without a result. */
static int execute(struct backups *b, const struct cmd *cmd,
    struct cmd_result *out, struct tally_errmsg *msg)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + PATIENCE_MS;
	bool is_unknown = false;
	int err;

	*out = (struct cmd_result){0};
	do {
		err = propose_once(b, cmd, out, msg);
		is_unknown |= err == TALLY_EUNKNOWN;
	} while ((err == TALLY_EUNKNOWN || err == TALLY_ENOQUORUM ||
		     err == TALLY_EBUSY) &&
		 pause_until(b, deadline_ms));
	if (err)
		return is_unknown ? TALLY_EUNKNOWN : err;
	return out->err;
}

int restore_discard(struct backups *b, uint64_t id)
{
	const struct cmd cmd = {.type = CMD_RESTORE_DISCARD,
	    .space = TALLY_SPACE_KEYS,
	    .session = id};
	struct cmd_result result;
	int err;

	do
		err = execute(b, &cmd, &result, NULL);
	while (!err && result.number && !b->is_stopping);
	return err;
}

/* Execute a command that precedes the commit, and so changes nothing. */
static int prepare(struct job *j, struct cmd cmd)
{
	struct cmd_result result;
	int err;

	cmd.session = j->id;
	err = execute(j->backups, &cmd, &result, j->msg);
	if (result.revision > j->seen_revision)
		j->seen_revision = result.revision;
	return err == TALLY_EUNKNOWN ? TALLY_ENOQUORUM : err;
}

/* Replace *txn with the newest snapshot, and get its open restore, if any. */
static int renew(struct job *j, struct store_txn **txn, uint64_t *out_id)
{
	struct apply *apply = j->host->parts.apply;
	struct stage_header h = {0};
	int err;

	apply_want(apply, apply_executed(apply));
	store_abort(*txn);
	*txn = NULL;
	err = store_begin_read(j->host->opts.store, txn);
	if (!err)
		err = fsm_restore_status(*txn, &h);
	*out_id = h.id;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Open the restore in place of any other, whose node may have failed, and take
 * a snapshot that includes that step. */
static int begin(struct job *j)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + PATIENCE_MS;
	const char *prefix = j->order->prefix;
	const struct cmd cmd = {.type = CMD_RESTORE_BEGIN,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str(j->source.tenant),
	    .key = tally_bytes_str(prefix ? prefix : ""),
	    .lock_owner = j->host->opts.node_id};
	uint64_t open_id;
	int err;

	while ((err = prepare(j, cmd)) == TALLY_EEXIST &&
	       pause_until(j->backups, deadline_ms)) {
		err = renew(j, &j->plan.live, &open_id);
		if (err)
			return err;
		(void)restore_discard(j->backups, open_id);
	}
	while (!err && !(err = renew(j, &j->plan.live, &open_id)) &&
	       open_id != j->id)
		if (!pause_until(j->backups, deadline_ms))
			err = TALLY_ETIMEDOUT;
	return err;
}

/* --- Staging */

static int flush(struct job *j)
{
	int err = j->batch.err;

	if (!err && j->batch.len)
		err =
		    prepare(j, (struct cmd){.type = CMD_RESTORE_STAGE,
				   .space = (uint8_t)j->batch_space,
				   .tenant = tally_buf_bytes(&j->batch_tenant),
				   .value = tally_buf_bytes(&j->batch)});
	j->batch_chunks = 0;
	tally_buf_reset(&j->batch);
	return err;
}

/* Store a blob's chunks on a majority. Its staged record then retains them. */
static int put_chunks(struct job *j, const struct entry *e)
{
	struct blob *blob = j->host->parts.blob;
	uint8_t hash[BLOB_HASH_LEN];
	struct blob_list l;
	int err = blob_list_decode(e->value, &l);

	if (!j->chunk)
		j->chunk = tally_alloc(BLOB_CHUNK);
	for (size_t i = 0; !err && i < l.n; i++) {
		const tally_msec deadline_ms =
		    tally_clock_mono_ms() + PATIENCE_MS;
		uint32_t len;

		err = j->backups->is_stopping
			  ? TALLY_EINTR
			  : chunk_get(j->source.chunks,
				l.hashes + i * BLOB_HASH_LEN, j->chunk, &len);
		while (!err &&
		       (err = blob_put(blob, tally_bytes(j->chunk, len),
			    hash)) == TALLY_ENOQUORUM &&
		       pause_until(j->backups, deadline_ms))
			err = 0;
		j->batch_chunks++;
	}
	return err || l.n <= 1 ? err : blob_ensure_quorum(blob, &l);
}

static int stage(struct job *j, const struct plan_item *i)
{
	int err = 0;

	if (i->space != j->batch_space ||
	    !tally_bytes_eq(i->tenant, tally_buf_bytes(&j->batch_tenant)) ||
	    j->batch.len + i->record.len > BATCH_BYTES ||
	    i->entry.blob_size > (uint64_t)BATCH_CHUNKS * BLOB_CHUNK)
		err = flush(j);
	if (!err && i->record.len && i->entry.is_blob && !i->is_live)
		err = put_chunks(j, &i->entry);
	if (err)
		return err;
	j->batch_space = i->space;
	tally_buf_reset(&j->batch_tenant);
	tally_buf_put(&j->batch_tenant, i->tenant.p, i->tenant.len);
	stage_item_put(&j->batch, i->path, i->record);
	return j->batch_chunks >= BATCH_CHUNKS ? flush(j) : 0;
}

static void list_item(struct job *j, const struct plan_item *i)
{
	static const char *const actions[] = {[PLAN_ADD] = "add",
	    [PLAN_CHANGE] = "change",
	    [PLAN_REMOVE] = "remove"};

	j->is_truncated = j->list.len >= LIST_BYTES_MAX;
	if (j->is_truncated)
		return;
	tally_buf_printf(&j->list,
	    "%s{\"op\":\"%s\",\"tenant\":\"%.*s\",\"space\":\"%s\","
	    "\"type\":\"%s\",",
	    j->list.len ? "," : "", actions[i->action], (int)i->tenant.len,
	    (const char *)i->tenant.p,
	    i->space == TALLY_SPACE_KEYS ? "keys" : "blobs",
	    tally_kind_name(i->entry.kind));
	tally_json_member(&j->list, "key", i->path);
	tally_buf_u8(&j->list, '}');
}

static int on_item(const struct plan_item *i, void *arg)
{
	struct job *j = arg;

	if (j->backups->is_stopping)
		return TALLY_EINTR;
	j->counts[i->action]++;
	j->order->progress->changes += i->action != PLAN_KEEP;
	if (!j->order->is_dry_run)
		return stage(j, i);
	if (i->action != PLAN_KEEP)
		list_item(j, i);
	return j->list.err;
}

static int on_api_key(const struct stored_key *key, void *arg)
{
	struct stored_key current;
	struct job *j = arg;
	int err = key_find(j->plan.live, key->id, &current);

	j->lost_api_keys += err == TALLY_ENOTFOUND;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static int compare(struct job *j)
{
	struct plan *p = &j->plan;
	int err = j->order->is_dry_run
		      ? store_begin_read(j->host->opts.store, &p->live)
		      : begin(j);

	p->point = j->source.txn;
	p->tenant = *j->source.tenant ? j->source.tenant : NULL;
	p->prefix = j->order->prefix;
	p->now_ms = cluster_clock_ns() / NS_PER_MS;
	p->on_item = on_item;
	p->arg = j;
	if (!err)
		err = plan_walk(p);
	if (!err)
		err = key_list(p->point, on_api_key, j);
	store_abort(p->live);
	p->live = NULL;
	if (!err && !p->matches && j->order->tenant)
		return tally_fail(j->msg, TALLY_ENOTFOUND,
		    "tenant \"%s\" has no keys or blobs%s%s, either now or in "
		    "%s",
		    p->tenant, p->prefix ? " that start with " : "",
		    p->prefix ? p->prefix : "", j->source.name);
	return err ? err : flush(j);
}

/* --- The safety backup */

struct safety {
	struct job *job;
	struct task task;
	struct backup_order order;
	sem_t done;
	int err;
};

static void finish_safety(struct safety *s, int err, const char *reason)
{
	s->err = err;
	if (err)
		(void)tally_fail(s->job->msg, err,
		    "cannot take the safety backup: %s", reason);
	(void)sem_post(&s->done);
}

static void on_backed_up(struct backup_order *o, int err,
    const struct backup_manifest *m, const char *reason)
{
	struct safety *s = list_of(o, struct safety, order);

	if (!err) {
		memcpy(s->job->safety_id, m->id, BACKUP_ID_LEN);
		s->job->safety_revision = m->revision;
	}
	finish_safety(s, err, reason);
}

static void start_backup(struct task *t)
{
	struct safety *s = list_of(t, struct safety, task);
	struct tally_errmsg why;
	int err = backups_create(s->job->backups, &s->order, &why);

	if (err)
		finish_safety(s, err, why.text);
}

/* Back up a state that includes every write acknowledged so far. */
static int take_safety_backup(struct job *j)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + PATIENCE_MS;
	struct apply *apply = j->host->parts.apply;
	struct safety s = {.job = j,
	    .task.run = start_backup,
	    .order = {.label = OP_SAFETY_LABEL,
		.skips_retention = true,
		.on_done = on_backed_up}};

	while (apply_visible_revision(apply) < j->seen_revision) {
		apply_want(apply, apply_executed(apply));
		if (!pause_until(j->backups, deadline_ms))
			return TALLY_ETIMEDOUT;
	}
	(void)sem_init(&s.done, 0, 0);
	do { /* wait for a running backup to end */
		if (s.err)
			(void)poll(NULL, 0, BACKUP_PAUSE_MS);
		host_post(j->host, &s.task);
		while (sem_wait(&s.done))
			;
	} while (s.err == TALLY_EBUSY && !j->backups->is_stopping);
	(void)sem_destroy(&s.done);
	if (!s.err)
		j->msg->text[0] = '\0';
	return s.err;
}

/* --- The commit */

static int commit(struct job *j)
{
	char own_key[32];
	struct cmd cmd = {.type = CMD_RESTORE_COMMIT,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str(j->source.tenant),
	    .idem = j->order->idem,
	    .caller = j->order->caller,
	    .session = j->id};
	struct cmd_result result;
	struct tally_errmsg why;
	int err;

	/* Only the archive can hold a write that followed the safety backup. */
	if (archiver_flush(j->host->parts.archiver, ARCHIVE_WAIT_MS, &why))
		cmd.revision = j->safety_revision + 1;
	(void)snprintf(own_key, sizeof(own_key), "restore-%" PRIx64, j->id);
	if (!cmd.idem.len)
		cmd.idem = tally_bytes_str(own_key);
	err = execute(j->backups, &cmd, &result, j->msg);
	j->revision = result.changed ? result.revision : 0;
	if (err == TALLY_EINVAL)
		return tally_fail(j->msg, err,
		    "this Idempotency-Key was used by an earlier request");
	if (err == TALLY_ECOMPARE)
		return tally_fail(j->msg, err,
		    "it would overwrite a write made during the safety backup, "
		    "and no working archive holds that write; stop the "
		    "writers, narrow the scope or enable the archive, and try "
		    "again");
	if (err == TALLY_ENOTDIR)
		return tally_fail(j->msg, err,
		    "a file is in the place of a directory above \"%s\"; "
		    "remove it or shorten the prefix",
		    j->order->prefix);
	return err;
}

/* --- The result */

static uint64_t count_changes(const struct job *j)
{
	return j->counts[PLAN_ADD] + j->counts[PLAN_CHANGE] +
	       j->counts[PLAN_REMOVE];
}

static void report(const struct job *j, struct tally_buf *out)
{
	tally_buf_u8(out, '{');
	tally_json_member(out, "source", tally_bytes_str(j->source.name));
	tally_buf_printf(out,
	    ",\"source_revision\":%" PRIu64 ",\"dry_run\":%s,\"added\":%" PRIu64
	    ",\"changed\":%" PRIu64 ",\"removed\":%" PRIu64
	    ",\"expired\":%" PRIu64 ",\"api_keys_not_restored\":%" PRIu64,
	    j->source.revision, j->order->is_dry_run ? "true" : "false",
	    j->counts[PLAN_ADD], j->counts[PLAN_CHANGE], j->counts[PLAN_REMOVE],
	    j->plan.expired, j->lost_api_keys);
	if (j->revision)
		tally_buf_printf(out, ",\"revision\":%" PRIu64, j->revision);
	if (*j->safety_id)
		tally_buf_printf(
		    out, ",\"safety_backup\":\"%s\"", j->safety_id);
	if (j->order->is_dry_run) {
		tally_buf_printf(out, ",\"truncated\":%s,\"changes\":[",
		    j->is_truncated ? "true" : "false");
		tally_buf_put(out, j->list.p, j->list.len);
		tally_buf_u8(out, ']');
	}
	tally_buf_str(out, "}\n");
}

/* Complete the message, which must say whether anything has changed. */
static int explain(struct job *j, int err)
{
	if (err == TALLY_EUNKNOWN)
		return tally_fail(j->msg, err,
		    "the restore was applied either completely or not at all; "
		    "use a dry run to find out (the safety backup is %s)",
		    j->safety_id);
	if (j->backups->is_stopping)
		(void)tally_fail(j->msg, err, "this node is stopping");
	else if (err == TALLY_ESTALE || err == TALLY_EEXIST)
		err = tally_fail(j->msg, TALLY_ECOMPARE,
		    "another restore was started in the meantime");
	else if (err == TALLY_ETIMEDOUT)
		err = tally_fail(j->msg, TALLY_EIO,
		    "this node does not keep up with the cluster");
	else if (err == TALLY_EAGAIN && alarm_get(ALARM_BUCKET, NULL))
		/* Clients would repeat the whole restore after a 503. */
		err = tally_fail(j->msg, TALLY_EIO, BLOB_OUTAGE_TEXT);
	else if (!*j->msg->text)
		(void)tally_fail(j->msg, err, "%s", tally_err_text(err));
	tally_fail_prefix(j->msg, "nothing was restored");
	/* Clients must not mistake a fault of the source for their own. */
	if (err == TALLY_EAUTH)
		return TALLY_EINVAL;
	return err == TALLY_ECONN ? TALLY_EIO : err;
}

static int run(struct job *j)
{
	struct restore_progress *progress = j->order->progress;
	int err;

	progress->step = RESTORE_COMPARING;
	err = compare(j);
	restore_source_close(&j->source);
	if (err || j->order->is_dry_run || !count_changes(j))
		return err;
	progress->step = RESTORE_BACKING_UP;
	err = take_safety_backup(j);
	progress->step = RESTORE_COMMITTING;
	return err ? err : commit(j);
}

int restore_run_order(struct backups *b, const struct restore_order *o,
    uint64_t id, int upload_fd, uint64_t *out_revision,
    struct tally_errmsg *msg)
{
	struct job j = {
	    .backups = b, .host = b->host, .order = o, .id = id, .msg = msg};
	int err = restore_source_open(b, o, upload_fd, &j.source, msg);

	tally_buf_init(&j.batch, CMD_ENTRY_MAX);
	tally_buf_init(&j.batch_tenant, TALLY_TENANT_MAX);
	tally_buf_init(&j.list, 2 * (size_t)LIST_BYTES_MAX);
	if (!err) {
		msg->text[0] = '\0';
		err = run(&j);
		/* Without a quorum, the service discards the records later. */
		if (!o->is_dry_run && err != TALLY_EUNKNOWN &&
		    err != TALLY_ENOQUORUM)
			(void)restore_discard(b, id);
	}
	restore_source_close(&j.source);
	if (err)
		err = explain(&j, err);
	else
		report(&j, o->out);
	if (err && !o->is_dry_run)
		tally_log(TALLY_LOG_WARN, "restore failed",
		    F_STR("reason", msg->text), F_END);
	else if (!o->is_dry_run)
		tally_log(TALLY_LOG_INFO, "restore completed",
		    F_STR("source", j.source.name),
		    F_U64("changes", count_changes(&j)),
		    F_U64("revision", j.revision),
		    F_STR("safety_backup", j.safety_id), F_END);
	*out_revision = j.revision;
	tally_buf_fini(&j.batch);
	tally_buf_fini(&j.batch_tenant);
	tally_buf_fini(&j.list);
	free(j.chunk);
	return err;
}
