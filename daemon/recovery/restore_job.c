// SPDX-License-Identifier: Apache-2.0
/* The steps of a restore from a backup or the archive, on a job thread.
 *
 *     compare -> preview -> create tenants -> stage -> commit
 *        ^                                               |
 *        +------------- the scope has changed -----------+
 *
 * A dry run takes the same steps up to the commit, and reads the same chunks,
 * but stores nothing. fsm/undo/fsm_tree.c has the state machine's side.
 *
 * Invariants:
 *
 * 1. Only the commit changes entries, all under one revision. An earlier
 *    failure leaves at most empty tenants, chunks, and parts, which expire.
 * 2. No write is overwritten unseen. The comparison, the preview and the digest
 *    come from one snapshot, and the commit is refused unless the scope still
 *    has that digest.
 * 3. The commit follows the last item. stage() ends by sending the open part,
 *    and the commit states the number of parts. Each attempt has a random ID,
 *    so the parts of another do not count.
 * 4. A blob's record is staged only after a majority has its chunks, unless the
 *    live blob has the same ones. The staged record then retains them.
 * 5. A dry run or a refused plan never commits, because neither sends a part.
 * 6. Only the commit can have an unknown outcome. Earlier commands report that
 *    as TALLY_ENOQUORUM, since by 1 they have restored nothing either way.
 */
#include <config.h>

#include "daemon/recovery/restore_priv.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/recovery/job_command.h"
#include "daemon/recovery/undo_preview.h"
#include "daemon/service/key_store.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/effect.h"
#include "repo/restore/diff.h"

enum {
	PART_BYTES = 128 << 10, /* of the items in one command */
	/* Chunks that await their records; far less than a grace period. */
	PART_CHUNKS = 16,
	ATTEMPTS_MAX = 5,
};

struct restore_job {
	struct job *job;
	struct restore_run *run;
	struct host *host;
	const struct restore_order *order;
	struct restore_source source;
	struct tally_errmsg *msg;
	struct restore_facts facts;
	uint8_t *chunk;
	uint64_t created_tenants;

	/* The rest belongs to one attempt. */
	struct diff diff;
	struct tally_buf targets; /* see diff_collect */
	struct cmd commit;        /* its size counts the parts */
	uint8_t digest[STAGE_DIGEST_LEN];
	struct undo_preview preview;
	uint64_t lost_api_keys;
	uint64_t tenants, new_tenants; /* of the cluster, and that it lacks */

	struct tally_buf part; /* items of one tenant and namespace */
	struct tally_buf part_tenant;
	enum tally_space part_space;
	unsigned part_chunks;
	uint64_t chunk_epoch; /* when the part was begun */
};

static const struct tally_bytes none = {NULL, 0};

static bool is_stopping(const struct restore_job *j)
{
	return job_is_cancelled(&j->job->progress);
}

static void set_step(struct restore_job *j, int step)
{
	j->job->progress.done = j->job->progress.total = 0;
	j->run->step = step;
}

/* --- Tenants */

static int create_tenant(struct restore_job *j, struct tally_bytes name,
    const struct fsm_tenant *tenant)
{
	struct cmd cmd = {.type = CMD_TENANT_CREATE,
	    .space = TALLY_SPACE_AUTH,
	    .tenant = name,
	    .caller = j->order->caller,
	    .limits = {
		.mask = (1 << QUOTAS) - 1, .origin = tenant_identity(tenant)}};
	struct cmd_result result;
	int err;

	memcpy(cmd.limits.max, tenant->max, sizeof(cmd.limits.max));
	err = job_execute(j->job, &cmd, JOB_NEEDS_SPACE, &result, j->msg);
	cmd_result_fini(&result);
	j->created_tenants += !err || err == TALLY_EUNKNOWN;
	if (err == TALLY_EEXIST)
		return 0;
	return err == TALLY_EUNKNOWN ? TALLY_ENOQUORUM : err;
}

/* The API keys of a different tenant would gain access to the restored data. */
static int refuse_namesake(struct restore_job *j, struct tally_bytes name,
    const struct fsm_tenant *live)
{
	char time[32];

	tally_clock_rfc3339(live->created_ns, time);
	return tally_fail(j->msg, TALLY_ECOMPARE,
	    "tenant \"%.*s\" (created %s) is not the tenant of that name in %s, "
	    "and its API keys could read that one's data; "
	    "add --force to restore into it nevertheless, or restore other tenants with -t NAME",
	    (int)name.len, (const char *)name.p,
	    live->created_ns ? time : "long ago", j->source.name);
}

/* Check whether a tenant of the source is in the scope, and missing. Fails if
 * another has taken its name. */
static int is_missing(struct restore_job *j, struct tally_bytes name,
    const struct fsm_tenant *tenant, bool *out)
{
	struct fsm_tenant live;
	int err;

	*out = false;
	if (tenant->is_deleting ||
	    (j->commit.tenant.len && !tally_bytes_eq(name, j->commit.tenant)))
		return 0;
	err = tenant_get(j->diff.live, name, &live);
	*out = !live.id && !tenant_is_built_in(name);
	if (err || live.is_deleting)
		return err ? err : TALLY_ENOTENANT;
	return live.id && !j->order->accepts_namesakes &&
		       tenant_identity(&live) != tenant_identity(tenant)
		   ? refuse_namesake(j, name, &live)
		   : 0;
}

static int on_count_missing(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	struct restore_job *j = arg;
	bool is_new;
	const int err = is_missing(j, name, tenant, &is_new);

	j->new_tenants += is_new;
	return err;
}

static int on_create_missing(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	bool is_new;
	const int err = is_missing(arg, name, tenant, &is_new);

	return err || !is_new ? err : create_tenant(arg, name, tenant);
}

static int on_count_live(
    struct tally_bytes name, const struct fsm_tenant *tenant, void *arg)
{
	(void)name;
	((struct restore_job *)arg)->tenants += tenant->id <= STORE_TENANTS_MAX;
	return 0;
}

static int count_tenants(struct restore_job *j)
{
	int err;

	j->tenants = j->new_tenants = 0;
	err = tenant_each(j->source.txn, none, on_count_missing, j);
	if (!err)
		err = tenant_each(j->diff.live, none, on_count_live, j);
	if (!err && j->tenants + j->new_tenants > STORE_TENANTS_MAX)
		return tally_fail(
		    j->msg, TALLY_EQUOTA, "the cluster has too many tenants");
	return err;
}

/* --- The preview */

static int on_api_key(const struct stored_key *key, void *arg)
{
	struct stored_key current;
	struct restore_job *j = arg;
	int err = key_find(j->diff.live, key->id, &current);

	j->lost_api_keys += err == TALLY_ENOTFOUND;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Report whether the order names a tenant or path that matches nothing. */
static bool is_scope_absent(const struct restore_job *j)
{
	if (j->diff.matches || !j->order->query.tenant)
		return false;
	/* A whole tenant can be restored even if it was empty. */
	return j->diff.prefix.len || !j->new_tenants;
}

/* Collect the targets, and the digest of the scope that they differ from. */
static int compare(struct restore_job *j)
{
	struct diff *d = &j->diff;
	int err = count_tenants(j);

	d->now_ms = cluster_clock_ns() / NS_PER_MS;
	j->lost_api_keys = 0;
	tally_buf_reset(&j->targets);
	if (!err)
		err = key_list(d->point, on_api_key, j);
	if (!err)
		err = diff_collect(d, &j->targets);
	j->facts.entries = d->entries;
	if (err == TALLY_ETOOBIG)
		return undo_explain(&j->commit,
		    &(struct undo_summary){.n[UNDO_F_PROBLEM] = UNDO_TOO_LARGE},
		    j->msg);
	if (err)
		return err;
	if (is_scope_absent(j))
		return undo_explain_empty(&j->commit, j->source.name, j->msg);
	return undo_scope_digest(d->live, &j->commit, d->now_ms, j->digest);
}

/* A dry run reports a refused plan with its items, and so does not fail. */
static int preview(struct restore_job *j)
{
	struct undo_preview *v = &j->preview;
	struct undo_plan plan;
	int err;

	undo_preview_fini(v);
	undo_preview_init(v, &j->commit, j->order->is_dry_run);
	v->point = j->source.txn;
	j->commit.undo.targets = tally_buf_bytes(&j->targets);
	err = undo_preview_make(v, j->host, j->diff.live, &plan);
	j->commit.undo.targets = none;
	if (!err)
		err = undo_preview_check_locks(v, j->diff.live, &plan);
	if (!err && v->summary.n[UNDO_F_PROBLEM]) {
		const int refusal =
		    undo_explain(&j->commit, &v->summary, j->msg);

		err = v->is_dry_run && plan.count ? 0 : refusal;
	}
	undo_plan_fini(&plan);
	return err;
}

/* --- Staging */

/* Send the current part. An empty one keeps the others from expiring. */
static int send_part(struct restore_job *j)
{
	struct undo_summary refusal;
	struct cmd_result result;
	uint8_t idem[16];
	int err = j->part.err;

	/* The command is repeated if the leader changes. */
	randombytes_buf(idem, sizeof(idem));
	cmd_result_init(&result);
	if (!err && !j->order->is_dry_run)
		err = job_execute(j->job,
		    &(struct cmd){.type = CMD_TREE_STAGE,
			.space = (uint8_t)j->part_space,
			.tenant = tally_buf_bytes(&j->part_tenant),
			.idem = tally_bytes(idem, sizeof(idem)),
			.chunk_epoch = j->chunk_epoch,
			.undo.tree = {.is_for_restore = true,
			    .id = j->commit.undo.tree.id,
			    .parts = j->commit.undo.tree.parts++,
			    .items = tally_buf_bytes(&j->part)}},
		    j->preview.needs_space ? JOB_NEEDS_SPACE : 0, &result,
		    j->msg);
	if (err == TALLY_ECOMPARE &&
	    !undo_summary_decode(tally_buf_bytes(&result.data), &refusal))
		err = undo_explain(&j->commit, &refusal, j->msg);
	cmd_result_fini(&result);
	j->part_chunks = 0;
	tally_buf_reset(&j->part);
	return err == TALLY_EUNKNOWN ? TALLY_ENOQUORUM : err;
}

/* Make sure that a majority stores a chunk, or in a dry run that it could. */
static int put_chunk(struct restore_job *j, const uint8_t *hash)
{
	struct recovery_point *p = j->source.point;
	struct blob *blob = j->host->parts.blob;
	uint32_t len;
	int err = blob_get(blob, hash, j->chunk, &len);

	if (!err && !j->order->is_dry_run)
		err =
		    blob_ensure_quorum(blob, &(struct blob_list){len, 1, hash});
	if (!err)
		return 0;
	err = p->get_chunk(p, hash, j->chunk, &len, j->msg);
	if (err || j->order->is_dry_run)
		return err;
	err = restore_put_chunk(j->job, tally_bytes(j->chunk, len));
	return err == TALLY_EFULL ? tally_fail(j->msg, err, BLOB_FULL_TEXT)
				  : err;
}

/* Store a blob's chunks. Its staged record then retains them. */
static int put_chunks(
    struct restore_job *j, struct tally_bytes path, const struct entry *e)
{
	struct blob_list l;
	int err = blob_list_decode(e->value, &l);

	for (size_t i = 0; !err && i < l.n; i++) {
		err = is_stopping(j)
			  ? TALLY_EINTR
			  : put_chunk(j, l.hashes + i * BLOB_HASH_LEN);
		if (!err && ++j->part_chunks >= PART_CHUNKS)
			err = send_part(j);
	}
	if (err == TALLY_ENODATA)
		return tally_fail(j->msg, TALLY_ECORRUPT,
		    "the blob \"%.*s\" had already lost a chunk in %s; "
		    "narrow the scope, or restore an earlier state",
		    (int)MIN(path.len, 200), (const char *)path.p,
		    j->source.name);
	/* The grace period of the first chunks may be running out. */
	return err || l.n <= 1 || j->order->is_dry_run
		   ? err
		   : blob_ensure_quorum(j->host->parts.blob, &l);
}

/* Report whether the blob at key has e's chunks already. If it has lost any,
 * that does not prevent the restore; see restore_repair. */
static bool is_live(
    struct restore_job *j, struct tally_bytes key, const struct entry *e)
{
	struct tally_bytes raw;
	struct entry live;

	return !store_get(j->diff.live, STORE_ENTRY, key, &raw) &&
	       !entry_decode(raw, &live) &&
	       tally_bytes_eq(live.value, e->value);
}

/* Report whether an item of the tenant j->preview.name can join
 * the open part. */
static bool fits_part(const struct restore_job *j, struct tally_bytes key,
    struct tally_bytes record)
{
	/* A command has one namespace and one tenant. */
	if (key.p[0] != j->part_space ||
	    !tally_bytes_eq(j->preview.name, tally_buf_bytes(&j->part_tenant)))
		return false;
	return j->part.len + record.len <= PART_BYTES;
}

static int stage_item(
    struct restore_job *j, struct tally_bytes key, struct tally_bytes record)
{
	const struct tally_bytes *tenant = &j->preview.name;
	struct entry e = {0};
	int err =
	    undo_preview_name(&j->preview, j->diff.live, get_be32(key.p + 1));

	if (!err && j->part.len && !fits_part(j, key, record))
		err = send_part(j);
	if (!j->part.len)
		j->chunk_epoch = blob_epoch(j->host->parts.blob);
	if (!err && record.len)
		err = entry_decode(record, &e);
	if (err)
		return err;
	j->part_space = (enum tally_space)key.p[0];
	tally_buf_reset(&j->part_tenant);
	tally_buf_put(&j->part_tenant, tenant->p, tenant->len);
	if (e.is_blob && !is_live(j, key, &e))
		err = put_chunks(j, entry_key_path(key), &e);
	stage_item_put(&j->part, entry_key_path(key), record);
	return err;
}

static int stage(struct restore_job *j)
{
	struct tally_reader in = tally_reader(j->targets.p, j->targets.len);
	struct tally_bytes key, record;
	int err = 0;

	while (!err && in.left && stage_keyed_take(&in, &key, &record)) {
		err = is_stopping(j) ? TALLY_EINTR : stage_item(j, key, record);
		j->job->progress.done++;
	}
	return err ? err : send_part(j);
}

/* Remove the parts of an attempt that has failed; otherwise they expire.
 * Returns a revision that includes whatever made it fail, or 0. */
static uint64_t discard(struct restore_job *j)
{
	struct cmd_result result;
	const int err = job_execute(j->job,
	    &(struct cmd){.type = CMD_TREE_DISCARD,
		.space = TALLY_SPACE_KEYS,
		.tenant = tally_bytes_str("default"),
		.undo.tree.id = j->commit.undo.tree.id},
	    0, &result, NULL);
	const uint64_t revision = err ? 0 : result.revision;

	cmd_result_fini(&result);
	return revision;
}

/* --- Attempts */

/* Take a snapshot of the live store that includes a revision. */
static int take_snapshot(struct restore_job *j, uint64_t revision)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	struct apply *apply = j->host->parts.apply;

	do {
		const int err =
		    store_begin_read(j->host->opts.store, &j->diff.live);

		if (err || store_state(j->diff.live)->revision >= revision)
			return err;
		store_abort(j->diff.live);
		j->diff.live = NULL;
		apply_want(apply, apply_executed(apply));
	} while (job_pause(j->job, deadline_ms));
	return TALLY_ETIMEDOUT;
}

/* Fails with TALLY_ESTALE if the scope has changed since the snapshot. */
static int attempt(struct restore_job *j, uint64_t revision)
{
	struct undo_preview *v = &j->preview;
	int err = take_snapshot(j, revision);

	set_step(j, RESTORE_COMPARING);
	randombytes_buf(
	    &j->commit.undo.tree.id, sizeof(j->commit.undo.tree.id));
	j->commit.undo.tree.id |= 1;
	j->commit.undo.tree.parts = 0;
	tally_buf_reset(&j->part);
	if (!err)
		err = compare(j);
	if (!err)
		err = preview(j);
	if (!err && !v->is_dry_run && j->new_tenants)
		err = tenant_each(j->source.txn, none, on_create_missing, j);
	if (!err && !v->summary.n[UNDO_F_PROBLEM] && undo_changes(&v->summary))
		err = stage(j);
	store_abort(j->diff.live);
	j->diff.live = NULL;
	if (err || !j->commit.undo.tree.parts)
		return err;
	/* Invariants 2, 3 and 5. */
	tally_assert(j->commit.undo.tree.digest.len == sizeof(j->digest));
	tally_assert(!j->part.len);
	tally_assert(!j->order->is_dry_run);
	tally_assert(!v->summary.n[UNDO_F_PROBLEM]);
	j->run->step = RESTORE_COMMITTING;
	j->commit.undo.planned_writes = v->writes;
	return job_undo(j->job, &j->commit,
	    v->needs_space ? JOB_NEEDS_SPACE : 0, &v->summary,
	    &j->run->revision, j->msg);
}

/* --- The result */

static void report(struct restore_job *j, struct tally_buf *out)
{
	struct json_writer w;

	/* These never reach the plan. */
	j->preview.summary.n[UNDO_F_EXPIRED] += j->diff.expired;
	json_begin(&w, out);
	json_bytes(&w, "source", tally_bytes_str(j->source.name));
	json_u64(&w, "source_revision", j->source.revision);
	restore_facts_warn(&j->facts, j->preview.lock_warning.text);
	restore_facts_put_json(&j->facts, j->host->opts.store, j->commit.tenant,
	    j->commit.key, cluster_clock_ns(), &w);
	json_u64(&w, "api_keys_not_restored", j->lost_api_keys);
	json_u64(&w, "topics_not_restored", j->diff.missing_topics);
	json_u64(&w, "tenants_created",
	    j->order->is_dry_run ? j->new_tenants : j->created_tenants);
	undo_preview_put(
	    &j->preview, j->run->revision, j->order->saved, j->msg->text, &w);
	(void)json_finish_line(&w);
	undo_explain_incomplete(j->preview.cmd, &j->preview.summary,
	    j->run->revision, j->order->saved, j->facts.lost_chunks,
	    j->order->incomplete);
}

/* Complete the message, which must say whether anything has changed. */
static int explain(struct restore_job *j, int err)
{
	if (err == TALLY_EUNKNOWN)
		return err;
	if (is_stopping(j))
		(void)tally_fail(j->msg, err, "this node is stopping");
	else if (err == TALLY_ESTALE)
		err = tally_fail(j->msg, TALLY_ECOMPARE,
		    "clients have changed entries in the scope during each of %d attempts; "
		    "stop them (`tally history` lists their changes), or narrow the scope",
		    ATTEMPTS_MAX);
	else if (err == TALLY_ENOTENANT)
		(void)tally_fail(j->msg, err,
		    "a tenant is being deleted; try again when `tally tenant list` no longer shows it");
	else if (err == TALLY_ETIMEDOUT)
		err = tally_fail(j->msg, TALLY_EIO,
		    "this node does not keep up with the cluster");
	else if (err == TALLY_EAGAIN &&
		 blob_outage(j->host->parts.blob) == BLOB_BUCKET_FAILING)
		/* Clients would repeat the whole restore after a 503. */
		err = tally_fail(j->msg, TALLY_EIO, BLOB_OUTAGE_TEXT);
	else if (!*j->msg->text)
		(void)tally_fail(j->msg, err, "%s", tally_err_text(err));
	tally_fail_prefix(j->msg,
	    j->created_tenants
		? "nothing was restored, but empty tenants may have been created"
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
	uint64_t revision = apply_executed_revision(j->host->parts.apply);
	int err = TALLY_ESTALE;

	j->commit = (struct cmd){.type = CMD_RESTORE_COMMIT,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str(j->source.tenant),
	    .key = tally_bytes_str(o->prefix ? o->prefix : ""),
	    .idem = o->idem,
	    .fence = o->fence,
	    .caller = o->caller,
	    .undo = o->undo};
	j->commit.undo.tree.digest = tally_bytes(j->digest, sizeof(j->digest));
	j->diff = (struct diff){.point = j->source.txn,
	    .tenant = j->commit.tenant,
	    .prefix = j->commit.key,
	    .omits_keys = o->undo.omits_keys,
	    .omits_blobs = o->undo.omits_blobs};
	if (o->saved_tenant && strcmp(o->saved_tenant, j->source.tenant) != 0)
		return tally_fail(j->msg, TALLY_EINVAL,
		    "the --saved backup holds only tenant \"%s\"",
		    o->saved_tenant);
	set_step(j, RESTORE_CHECKING);
	restore_repair(j->job,
	    &(struct restore_scope){
		j->commit.tenant, j->commit.key, o->is_dry_run},
	    j->source.point, &j->facts);
	for (int n = 0; err == TALLY_ESTALE && n < ATTEMPTS_MAX; n++) {
		err = attempt(j, revision);
		if (err && j->commit.undo.tree.parts && err != TALLY_EUNKNOWN &&
		    err != TALLY_ENOQUORUM)
			revision = discard(j);
	}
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

	j.chunk = tally_alloc(BLOB_CHUNK);
	tally_buf_init(&j.targets, EFFECT_COMMAND_MAX);
	tally_buf_init(&j.part, CMD_ENTRY_MAX);
	tally_buf_init(&j.part_tenant, TALLY_TENANT_MAX);
	undo_preview_init(&j.preview, &j.commit, o->is_dry_run);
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
		    F_U64("changes", undo_changes(&j.preview.summary)),
		    F_U64("revision", run->revision), F_END);
	undo_preview_fini(&j.preview);
	tally_buf_fini(&j.targets);
	tally_buf_fini(&j.part);
	tally_buf_fini(&j.part_tenant);
	free(j.chunk);
	return err;
}
