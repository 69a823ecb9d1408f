// SPDX-License-Identifier: Apache-2.0
/* The steps of a staged restore, which run on a job thread. */
#include <config.h>

#include "daemon/recovery/restore_priv.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/recovery/job_command.h"
#include "daemon/service/key_store.h"
#include "daemon/recovery/undo_report.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "repo/restore/plan.h"

enum {
	BATCH_BYTES = 128 << 10, /* of the items in one command */
	/* Chunks that await their records; far less than a grace period. */
	BATCH_CHUNKS = 16,
};

struct restore_job {
	struct job *job;
	struct restore_run *run;
	struct host *host;
	const struct restore_order *order;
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
	uint64_t new_tenants;
	bool creates_tenants;  /* rather than counting them */
	struct undo_list list; /* for a dry run */
	struct restore_facts facts;
};

static bool is_stopping(const struct restore_job *j)
{
	return job_is_cancelled(&j->job->progress);
}

static void set_step(struct restore_job *j, int step)
{
	j->job->progress.done = j->job->progress.total = 0;
	j->run->step = step;
}

/* --- Commands */

int restore_discard(struct job *j, uint64_t id)
{
	const struct cmd cmd = {.type = CMD_RESTORE_DISCARD,
	    .space = TALLY_SPACE_KEYS,
	    .session = id};
	struct cmd_result result;
	int err;

	do {
		err = job_execute(j, &cmd, false, &result, NULL);
		cmd_result_fini(&result);
	} while (!err && result.number && !job_is_cancelled(&j->progress));
	return err;
}

/* Execute a command that precedes the commit, and so changes nothing. */
static int prepare(struct restore_job *j, struct cmd cmd)
{
	struct cmd_result result;
	int err;

	cmd.session = j->run->id;
	err = job_execute(j->job, &cmd, j->growth > 0, &result, j->msg);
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
	       job_pause(j->job, deadline_ms)) {
		err = renew(j, &j->plan.live, &open_id);
		if (err)
			return err;
		(void)restore_discard(j->job, open_id);
	}
	while (!err && !(err = renew(j, &j->plan.live, &open_id)) &&
	       open_id != j->run->id)
		if (!job_pause(j->job, deadline_ms))
			err = TALLY_ETIMEDOUT;
	return err;
}

/* --- Tenants */

static int create_tenant(struct restore_job *j, struct tally_bytes name,
    const struct fsm_tenant *tenant)
{
	struct cmd cmd = {.type = CMD_TENANT_CREATE,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = name,
	    .caller = j->order->caller,
	    .limits.mask = (1 << QUOTAS) - 1};
	struct cmd_result result;
	int err;

	memcpy(cmd.limits.max, tenant->max, sizeof(cmd.limits.max));
	err = job_execute(j->job, &cmd, true, &result, j->msg);
	cmd_result_fini(&result);
	if (err == TALLY_EQUOTA)
		return tally_fail(
		    j->msg, err, "the cluster has too many tenants");
	return err == TALLY_EEXIST     ? 0
	       : err == TALLY_EUNKNOWN ? TALLY_ENOQUORUM
				       : err;
}

/* Count or create a tenant of the source, if it is in scope and missing. */
static int on_source_tenant(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	struct restore_job *j = arg;
	struct fsm_tenant live;
	int err;

	if (tenant->is_deleting ||
	    (*j->source.tenant &&
		!tally_bytes_eq(name, tally_bytes_str(j->source.tenant))))
		return 0;
	err = tenant_get_active(j->plan.live, name, &live);
	if (err != TALLY_ENOTENANT)
		return err;
	if (j->creates_tenants)
		return create_tenant(j, name, tenant);
	j->new_tenants++;
	return 0;
}

static int visit_tenants(struct restore_job *j, bool creates)
{
	int err = store_begin_read(j->host->opts.store, &j->plan.live);

	j->creates_tenants = creates;
	if (!err)
		err = tenant_each(
		    j->source.txn, tally_bytes(NULL, 0), on_source_tenant, j);
	store_abort(j->plan.live);
	j->plan.live = NULL;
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

static bool has_chunk(struct restore_job *j, const uint8_t *hash)
{
	struct blob *blob = j->host->parts.blob;
	uint32_t len;

	return blob_get(blob, hash, j->chunk, &len) == 0 &&
	       blob_ensure_quorum(blob, &(struct blob_list){len, 1, hash}) == 0;
}

/* Store a blob's chunks on a majority. Its staged record then retains them. */
static int put_chunks(struct restore_job *j, const struct plan_item *item)
{
	struct recovery_point *p = j->source.point;
	struct blob_list l;
	int err = blob_list_decode(item->entry.value, &l);

	if (!j->chunk)
		j->chunk = tally_alloc(BLOB_CHUNK);
	for (size_t i = 0; !err && i < l.n; i++) {
		const uint8_t *hash = l.hashes + i * BLOB_HASH_LEN;
		uint32_t len;

		j->batch_chunks++;
		if (is_stopping(j))
			return TALLY_EINTR;
		if (has_chunk(j, hash))
			continue;
		err = p->get_chunk(p, hash, j->chunk, &len, j->msg);
		if (!err)
			err = restore_put_chunk(
			    j->job, tally_bytes(j->chunk, len));
	}
	if (err == TALLY_ENODATA)
		return tally_fail(j->msg, TALLY_ECORRUPT,
		    "the blob \"%.*s\" had already lost a chunk in %s; narrow "
		    "the scope, or restore an earlier state",
		    (int)MIN(item->path.len, 200), (const char *)item->path.p,
		    j->source.name);
	return err || l.n <= 1 ? err
			       : blob_ensure_quorum(j->host->parts.blob, &l);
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
		err = put_chunks(j, i);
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

	if (is_stopping(j))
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

	j->job->progress.done += i->action != UNDO_KEEP;
	return is_stopping(j) ? TALLY_EINTR : stage(j, i);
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
	j->facts.entries = p->entries;
	if (!err)
		err = visit_tenants(j, false);
	if (!err && !p->matches && j->order->query.tenant &&
	    (p->prefix || !j->new_tenants))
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
	restore_facts_put_json(
	    &j->facts, j->commit.tenant, j->commit.key, cluster_clock_ns(), &w);
	json_bool(&w, "dry_run", j->order->is_dry_run);
	json_u64(&w, "api_keys_not_restored", j->lost_api_keys);
	json_u64(&w, "tenants_created", j->new_tenants);
	undo_put_result(
	    &j->commit, &j->summary, j->run->revision, j->order->saved, &w);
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
	if (is_stopping(j))
		(void)tally_fail(j->msg, err, "this node is stopping");
	else if (err == TALLY_ESTALE || err == TALLY_EEXIST)
		err = tally_fail(j->msg, TALLY_ECOMPARE,
		    "another restore was started in the meantime");
	else if (err == TALLY_ENOTENANT)
		(void)tally_fail(j->msg, err,
		    "a tenant is being deleted; try again when `tally tenant "
		    "list` no longer shows it");
	else if (err == TALLY_ETIMEDOUT)
		err = tally_fail(j->msg, TALLY_EIO,
		    "this node does not keep up with the cluster");
	else if (err == TALLY_EAGAIN && alarm_get(ALARM_BUCKET, NULL))
		/* Clients would repeat the whole restore after a 503. */
		err = tally_fail(j->msg, TALLY_EIO, BLOB_OUTAGE_TEXT);
	else if (!*j->msg->text)
		(void)tally_fail(j->msg, err, "%s", tally_err_text(err));
	tally_fail_prefix(j->msg, j->creates_tenants
				      ? "nothing was restored, but empty "
					"tenants may have been created"
				      : "nothing was restored");
	/* Clients must not mistake a fault of the source for their own. */
	if (err == TALLY_EAUTH)
		return TALLY_EINVAL;
	return err == TALLY_ECONN || (err == TALLY_EAGAIN && !is_stopping(j))
		   ? TALLY_EIO
		   : err;
}

static int apply_source(struct restore_job *j)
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
	    .session = j->run->id};
	if (o->saved_tenant && strcmp(o->saved_tenant, j->source.tenant) != 0)
		return tally_fail(j->msg, TALLY_EINVAL,
		    "the --saved backup holds only tenant \"%s\"",
		    o->saved_tenant);
	err = survey(j);
	if (err)
		return err;
	set_step(j, RESTORE_CHECKING);
	restore_repair(j->job,
	    &(struct restore_scope){
		j->commit.tenant, j->commit.key, o->is_dry_run},
	    j->source.point, &j->facts);
	if (!o->is_dry_run && j->new_tenants)
		err = visit_tenants(j, true);
	if (err || o->is_dry_run || !undo_changes(&j->summary))
		return err;
	set_step(j, RESTORE_COMPARING);
	err = stage_all(j);
	restore_source_close(&j->source);
	j->run->step = RESTORE_COMMITTING;
	if (!err)
		err = job_undo(j->job, &j->commit, j->growth > 0, &j->summary,
		    &j->run->revision, j->msg);
	j->summary.n[UNDO_F_EXPIRED] = j->plan.expired;
	/* Without a quorum, the service discards the records later. */
	if (err != TALLY_EUNKNOWN && err != TALLY_ENOQUORUM)
		(void)restore_discard(j->job, j->run->id);
	return err;
}

int restore_perform(struct job *job, struct restore_run *run, int upload_fd)
{
	const struct restore_order *o = run->order;
	struct tally_errmsg *msg = &job->msg;
	struct restore_job j = {.job = job,
	    .run = run,
	    .host = job_host(job),
	    .order = o,
	    .msg = msg};
	int err = restore_source_open(job, o, upload_fd, &j.source);

	tally_buf_init(&j.batch, CMD_ENTRY_MAX);
	tally_buf_init(&j.batch_tenant, TALLY_TENANT_MAX);
	undo_list_init(&j.list);
	if (!err) {
		msg->text[0] = '\0';
		restore_facts_warn(&j.facts, o->warning);
		restore_facts_set(&j.facts, j.source.point);
		err = apply_source(&j);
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
		    F_U64("revision", run->revision), F_END);
	tally_buf_fini(&j.batch);
	tally_buf_fini(&j.batch_tenant);
	tally_buf_fini(&j.list.json);
	free(j.chunk);
	return err;
}
