// SPDX-License-Identifier: Apache-2.0
/* The steps of a staged restore, which run on a job thread. */
#include <config.h>

#include "daemon/recovery/restore_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backup/plan.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/recovery/job_command.h"
#include "daemon/service/key_store.h"
#include "daemon/recovery/undo_report.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"

enum {
	BATCH_BYTES = 128 << 10, /* of the items in one command */
	/* Chunks that await their records; far less than a grace period. */
	BATCH_CHUNKS = 16,
};

struct restore_job {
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

	struct cmd commit;
	struct undo_summary summary;
	int64_t growth; /* of the store, in bytes */
	uint64_t lost_api_keys;
	struct undo_list list; /* for a dry run */
	uint64_t revision;     /* of the commit */
};

/* --- Commands */

int restore_discard(struct backups *b, uint64_t id)
{
	const struct cmd cmd = {.type = CMD_RESTORE_DISCARD,
	    .space = TALLY_SPACE_KEYS,
	    .session = id};
	struct cmd_result result;
	int err;

	do {
		err = job_execute(b, &cmd, false, &result, NULL);
		cmd_result_fini(&result);
	} while (!err && result.number && !b->is_stopping);
	return err;
}

/* Execute a command that precedes the commit, and so changes nothing. */
static int prepare(struct restore_job *j, struct cmd cmd)
{
	struct cmd_result result;
	int err;

	cmd.session = j->id;
	err = job_execute(j->backups, &cmd, j->growth > 0, &result, j->msg);
	cmd_result_fini(&result);
	return err == TALLY_EUNKNOWN ? TALLY_ENOQUORUM : err;
}

/* Replace *txn with the newest snapshot, and get its open restore, if any. */
static int renew(
    struct restore_job *j, struct store_txn **txn, uint64_t *out_id)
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
static int begin(struct restore_job *j)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	const char *prefix = j->order->prefix;
	const struct cmd cmd = {.type = CMD_RESTORE_BEGIN,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str(j->source.tenant),
	    .key = tally_bytes_str(prefix ? prefix : ""),
	    .lock_owner = j->host->opts.node_id};
	uint64_t open_id;
	int err;

	while ((err = prepare(j, cmd)) == TALLY_EEXIST &&
	       job_pause(j->backups, deadline_ms)) {
		err = renew(j, &j->plan.live, &open_id);
		if (err)
			return err;
		(void)restore_discard(j->backups, open_id);
	}
	while (!err && !(err = renew(j, &j->plan.live, &open_id)) &&
	       open_id != j->id)
		if (!job_pause(j->backups, deadline_ms))
			err = TALLY_ETIMEDOUT;
	return err;
}

/* --- Staging */

static int flush(struct restore_job *j)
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
static int put_chunks(struct restore_job *j, const struct entry *e)
{
	struct blob *blob = j->host->parts.blob;
	uint8_t hash[BLOB_HASH_LEN];
	struct blob_list l;
	int err = blob_list_decode(e->value, &l);

	if (!j->chunk)
		j->chunk = tally_alloc(BLOB_CHUNK);
	for (size_t i = 0; !err && i < l.n; i++) {
		const tally_msec deadline_ms =
		    tally_clock_mono_ms() + JOB_PATIENCE_MS;
		uint32_t len;

		err = j->backups->is_stopping
			  ? TALLY_EINTR
			  : chunk_get(j->source.chunks,
				l.hashes + i * BLOB_HASH_LEN, j->chunk, &len);
		while (!err &&
		       (err = blob_put(blob, tally_bytes(j->chunk, len),
			    hash)) == TALLY_ENOQUORUM &&
		       job_pause(j->backups, deadline_ms))
			err = 0;
		j->batch_chunks++;
	}
	return err || l.n <= 1 ? err : blob_ensure_quorum(blob, &l);
}

static int stage(struct restore_job *j, const struct plan_item *i)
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

static int on_survey_item(const struct plan_item *i, void *arg)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct undo_item item = {
	    .key = entry_key(buf, i->space, 0, i->path),
	    .action = (uint8_t)i->action,
	    .kind_wanted = (uint8_t)i->entry.kind};
	struct restore_job *j = arg;

	if (j->backups->is_stopping)
		return TALLY_EINTR;
	if (i->action == UNDO_KEEP)
		return 0;
	j->summary.n[i->action]++;
	j->growth += i->growth;
	if (j->order->is_dry_run)
		undo_list_add(&j->list, i->tenant, &item);
	return j->list.json.err;
}

static int on_staged_item(const struct plan_item *i, void *arg)
{
	struct restore_job *j = arg;

	j->order->progress->changes += i->action != UNDO_KEEP;
	return j->backups->is_stopping ? TALLY_EINTR : stage(j, i);
}

static int on_api_key(const struct stored_key *key, void *arg)
{
	struct stored_key current;
	struct restore_job *j = arg;
	int err = key_find(j->plan.live, key->id, &current);

	j->lost_api_keys += err == TALLY_ENOTFOUND;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Count the differences. Whether they need space decides whether a full store
 * admits the commands that stage them. */
static int survey(struct restore_job *j)
{
	struct plan *p = &j->plan;
	int err = store_begin_read(j->host->opts.store, &p->live);

	p->point = j->source.txn;
	p->tenant = *j->source.tenant ? j->source.tenant : NULL;
	p->prefix = j->order->prefix;
	p->now_ms = cluster_clock_ns() / NS_PER_MS;
	p->on_item = on_survey_item;
	p->arg = j;
	if (!err)
		err = plan_walk(p);
	if (!err)
		err = key_list(p->point, on_api_key, j);
	store_abort(p->live);
	p->live = NULL;
	j->summary.n[UNDO_F_EXPIRED] = p->expired;
	if (!err && !p->matches && j->order->tenant)
		return tally_fail(j->msg, TALLY_ENOTFOUND,
		    "tenant \"%s\" has no keys or blobs%s%s, either now or in "
		    "%s",
		    p->tenant, p->prefix ? " at or below " : "",
		    p->prefix ? p->prefix : "", j->source.name);
	return err;
}

static int stage_all(struct restore_job *j)
{
	int err = begin(j);

	j->plan.on_item = on_staged_item;
	if (!err)
		err = plan_walk(&j->plan);
	store_abort(j->plan.live);
	j->plan.live = NULL;
	return err ? err : flush(j);
}

/* --- The result */

static void report(struct restore_job *j, struct tally_buf *out)
{
	struct json_writer w;

	json_begin(&w, out);
	json_bytes(&w, "source", tally_bytes_str(j->source.name));
	json_u64(&w, "source_revision", j->source.revision);
	json_bool(&w, "dry_run", j->order->is_dry_run);
	json_u64(&w, "api_keys_not_restored", j->lost_api_keys);
	undo_put_result(
	    &j->commit, &j->summary, j->revision, j->order->saved, &w);
	if (j->order->is_dry_run) {
		json_bool(&w, "truncated", j->list.is_truncated);
		undo_list_put(&j->list, "changes", &w);
	}
	(void)json_finish_line(&w);
}

/* Complete the message, which must say whether anything has changed. */
static int explain(struct restore_job *j, int err)
{
	if (err == TALLY_EUNKNOWN)
		return err;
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

static int run(struct restore_job *j)
{
	const struct restore_order *o = j->order;
	int err;

	j->commit = (struct cmd){.type = CMD_RESTORE_COMMIT,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str(j->source.tenant),
	    .key = tally_bytes_str(o->prefix ? o->prefix : ""),
	    .idem = o->idem,
	    .caller = o->caller,
	    .number = o->policy,
	    .version = o->saved_revision,
	    .session = j->id};
	if (o->saved_tenant && strcmp(o->saved_tenant, j->source.tenant) != 0)
		return tally_fail(j->msg, TALLY_EINVAL,
		    "the --saved backup holds only tenant \"%s\"",
		    o->saved_tenant);
	o->progress->step = RESTORE_COMPARING;
	err = survey(j);
	if (err || o->is_dry_run || !undo_changes(&j->summary))
		return err;
	err = stage_all(j);
	restore_source_close(&j->source);
	o->progress->step = RESTORE_COMMITTING;
	if (!err)
		err = job_undo(j->backups, &j->commit, j->growth > 0,
		    &j->summary, &j->revision, j->msg);
	j->summary.n[UNDO_F_EXPIRED] = j->plan.expired;
	/* Without a quorum, the service discards the records later. */
	if (err != TALLY_EUNKNOWN && err != TALLY_ENOQUORUM)
		(void)restore_discard(j->backups, j->id);
	return err;
}

int restore_run_order(struct backups *b, const struct restore_order *o,
    uint64_t id, int upload_fd, uint64_t *out_revision,
    struct tally_errmsg *msg)
{
	struct restore_job j = {
	    .backups = b, .host = b->host, .order = o, .id = id, .msg = msg};
	int err = restore_source_open(b, o, upload_fd, &j.source, msg);

	tally_buf_init(&j.batch, CMD_ENTRY_MAX);
	tally_buf_init(&j.batch_tenant, TALLY_TENANT_MAX);
	undo_list_init(&j.list);
	if (!err) {
		msg->text[0] = '\0';
		err = run(&j);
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
		    F_U64("changes", undo_changes(&j.summary)),
		    F_U64("revision", j.revision), F_END);
	*out_revision = j.revision;
	tally_buf_fini(&j.batch);
	tally_buf_fini(&j.batch_tenant);
	tally_buf_fini(&j.list.json);
	free(j.chunk);
	return err;
}
