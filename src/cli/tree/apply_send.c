// SPDX-License-Identifier: Apache-2.0
/* Sends the differences of `tally apply`. The last batch is the commit, and any
 * earlier ones are staged; see fsm/undo/fsm_tree.c. The cache, which has no
 * staging and may lose any entry anyway, is changed one entry at a time. */
#include <config.h>

#include "cli/tree/apply.h"

#include <stdlib.h>
#include <string.h>

#include "cli/backup/restore.h"

enum {
	BATCH_BYTES = 512 << 10,
	PREVIEW_BYTES_MAX = 16 << 20, /* which is one request */
	/* Once staged, chunks no longer depend on their grace period. */
	BLOB_WAIT_MS = 1000,
	KEEPALIVE_MS = 60000, /* well before staged records expire */
	DEADLINE_MS = 120000,
	DISCARD_DEADLINE_MS = 3000,
};

struct sender {
	struct apply *apply;
	bool is_preview;
	char stage[CLI_ID_LEN];
	uint64_t parts; /* that are staged */
	tally_msec sent_ms;
	struct tally_buf batch;
	unsigned blobs; /* in the batch */
	struct cli_upload upload;
	struct bulk_progress progress;
};

bool apply_differs(const struct apply *a, const struct apply_node *n)
{
	const struct entry *x = &n->local, *y = &n->stored;

	if (!x->kind && !y->kind)
		return false;
	return !n->is_same || x->mode != y->mode ||
	       (y->expires_at_ms && a->space != TALLY_SPACE_CACHE);
}

/* Send the batch. Returns a TALLY_E* code. */
static int send_step(struct sender *s, const char *step, unsigned deadline_ms)
{
	const struct apply *a = s->apply;
	struct cli *c = a->cli;

	cli_begin(c, "apply");
	cli_put_space(c, a->space);
	call_put_text(&c->call, "prefix", a->prefix);
	if (s->is_preview) {
		call_put_text(&c->call, "dry_run", "true");
	} else {
		call_put_text(&c->call, "step", step);
		call_put_text(&c->call, "stage", s->stage);
		call_put_number(&c->call, "parts", s->parts);
	}
	call_put_text(&c->call, "expect", a->digest);
	cli_wait_begin(c);
	return cli_request(c,
	    &(struct tally_request){.body = tally_buf_bytes(&s->batch),
		.idempotency = cli_random_id(c),
		.is_preparatory = s->is_preview || strcmp(step, "stage") == 0,
		.fence = cli_getenv("TALLY_FENCE"),
		.deadline_ms = c->given[CLI_TIMEOUT] ? 0 : deadline_ms});
}

static int fail(struct sender *s, int err)
{
	const struct cli *c = s->apply->cli;
	struct tally_errmsg msg = c->response.error;

	bulk_progress_clear(&s->progress);
	if (err == TALLY_EUNKNOWN)
		(void)tally_fail(&msg, err,
		    "no response arrived, and the directory was applied either completely or not at all; "
		    "run the command again");
	else
		tally_fail_prefix(&msg, "nothing was applied");
	return bulk_fail(c, tally_bytes_str(c->cmd->name), err, msg.text);
}

static int stage(struct sender *s)
{
	const int err = send_step(s, "stage", DEADLINE_MS);

	if (err)
		return fail(s, err);
	s->parts++;
	s->blobs = 0;
	s->sent_ms = tally_clock_mono_ms();
	tally_buf_reset(&s->batch);
	return CLI_DONE;
}

static int on_chunk(struct tally_bytes chunk, void *arg)
{
	struct sender *s = arg;
	const tally_msec age_ms = tally_clock_mono_ms() - s->sent_ms;
	int status = CLI_DONE;

	if ((s->blobs && age_ms > BLOB_WAIT_MS) ||
	    (s->parts && age_ms > KEEPALIVE_MS))
		status = stage(s);
	s->progress.bytes += chunk.len;
	bulk_progress_show(s->apply->cli, &s->progress);
	return status ? status
		      : cli_upload_chunk(s->apply->cli, &s->upload, chunk);
}

static int enqueue(struct sender *s, const struct dump_record *r)
{
	struct tally_buf line = tally_buf(DUMP_RECORD_MAX);
	int status = CLI_DONE;

	dump_encode(r, &line);
	if (!s->is_preview &&
	    (s->blobs == CMD_TXN_MAX ||
		(s->batch.len && s->batch.len + line.len > BATCH_BYTES)))
		status = stage(s);
	tally_buf_put(&s->batch, line.p, line.len);
	if (!status && (line.err || s->batch.err))
		status = bulk_fail(s->apply->cli, r->key, TALLY_ENOMEM,
		    tally_err_text(TALLY_ENOMEM));
	s->blobs += dump_is_blob(r);
	s->progress.entries++;
	s->progress.bytes += r->value.len;
	bulk_progress_show(s->apply->cli, &s->progress);
	tally_buf_fini(&line);
	return status;
}

static int load_one(struct cli *c, const struct dump_record *r)
{
	struct tally_buf line = tally_buf(DUMP_RECORD_MAX);
	int status;

	dump_encode(r, &line);
	cli_begin(c, "load");
	cli_put_space(c, r->space);
	status = line.err
		     ? bulk_fail(c, r->key, line.err, tally_err_text(line.err))
		     : cli_send(c, &(struct tally_request){
				       .body = tally_buf_bytes(&line),
				       .idempotency = cli_random_id(c)});
	tally_buf_fini(&line);
	return status;
}

static int send_node(struct sender *s, const struct apply_node *n)
{
	const struct entry *e = &n->local;
	struct dump_record r = {.type = e->kind ? DUMP_ENTRY : DUMP_REMOVAL,
	    .space = s->apply->space,
	    .kind = e->kind,
	    .key = tally_bytes_str(n->key),
	    .has = DUMP_HAS_MODE,
	    .mode = e->mode};
	struct tally_buf value = tally_buf(TALLY_VALUE_HARD_MAX);
	int status;

	if (e->is_blob) {
		cli_upload_init(&s->upload);
		status = s->is_preview ? CLI_DONE
				       : apply_scan(s->apply, n, on_chunk, s);
		tally_buf_fini(&s->upload.hashes);
		r.size = e->blob_size;
		r.chunks = e->value;
	} else {
		status = apply_load(s->apply, n, &value);
		r.value = tally_buf_bytes(&value);
	}
	if (!status)
		status = r.space == TALLY_SPACE_CACHE
			     ? load_one(s->apply->cli, &r)
			     : enqueue(s, &r);
	tally_buf_fini(&value);
	return status;
}

/* Remove what is obsolete or of another type, from the bottom up, and then
 * store the rest. */
static int send_to_cache(struct sender *s)
{
	const struct apply *a = s->apply;
	struct cli *c = a->cli;
	int err, status = CLI_DONE;

	for (size_t i = a->count; i--;) {
		const struct apply_node *n = &a->nodes[i];

		if (!n->stored.kind || n->stored.kind == n->local.kind)
			continue;
		cli_begin(c, n->stored.kind == TALLY_KIND_DIR ? "fs_rmdir"
							      : "fs_unlink");
		cli_put_space(c, a->space);
		call_put_text(&c->call, "path", n->key);
		if ((err = cli_request(c, NULL)) && err != TALLY_ENOTFOUND)
			return cli_fail(
			    c, c->name, err, c->response.error.text);
	}
	for (size_t i = 0; !status && i < a->count; i++)
		if (a->nodes[i].local.kind && apply_differs(a, &a->nodes[i]))
			status = send_node(s, &a->nodes[i]);
	return status;
}

int apply_send(struct apply *a)
{
	struct sender s = {.apply = a, .sent_ms = tally_clock_mono_ms()};
	int err, status = CLI_DONE;

	if (a->space == TALLY_SPACE_CACHE)
		return send_to_cache(&s);
	memcpy(s.stage, cli_random_id(a->cli), sizeof(s.stage));
	tally_buf_init(&s.batch, DUMP_RECORD_MAX);
	for (size_t i = 0; !status && i < a->count; i++)
		if (apply_differs(a, &a->nodes[i]))
			status = send_node(&s, &a->nodes[i]);
	if (!status && !(status = apply_check_signals(a)) &&
	    (err = send_step(&s, "commit", DEADLINE_MS)))
		status = fail(&s, err);
	bulk_progress_clear(&s.progress);
	tally_buf_reset(&s.batch);
	/* If this fails, the records expire. */
	if (status == CLI_REFUSED && s.parts)
		(void)send_step(&s, "discard", DISCARD_DEADLINE_MS);
	tally_buf_fini(&s.batch);
	return status;
}

static int warn_unchecked(const char *reason)
{
	(void)fprintf(stderr,
	    "tally: warning: rights, locks and quotas were not checked: %s\n",
	    reason);
	return CLI_DONE;
}

void apply_warn_unretained(const struct apply *a)
{
	if (!a->lacks_history)
		(void)fputs(
		    "tally: warning: the history or the disks may lack the room to retain all of this, and it then cannot be undone; "
		    "first take a backup, free disk space, or raise the limit with `tally history limits --bytes SIZE`\n",
		    stderr);
}

static int send_preview(struct sender *s)
{
	struct cli *c = s->apply->cli;
	const int err = send_step(s, "commit", DEADLINE_MS);
	const char *refusal = err ? "" : cli_field(cli_json(c), "refusal");

	/* A read-only API key may review the differences. */
	if (err == TALLY_EPERM)
		return warn_unchecked(c->response.error.text);
	if (err)
		return fail(s, err);
	cli_print_warning(cli_json(c), "pause_warning");
	cli_print_warning(cli_json(c), "undo_warning");
	if (!*refusal && !cli_flag(cli_json(c), "retained"))
		apply_warn_unretained(s->apply);
	return *refusal ? cli_fail(c, c->cmd->name, TALLY_ECOMPARE, refusal)
			: CLI_DONE;
}

int apply_preview(struct apply *a)
{
	struct sender s = {.apply = a, .is_preview = true};
	int status = CLI_DONE;

	/* send_node would store its entries. */
	if (a->space == TALLY_SPACE_CACHE) {
		(void)fputs(
		    "tally: warning: this cannot be undone, because the cache has no history\n",
		    stderr);
		return CLI_DONE;
	}
	tally_buf_init(&s.batch, SIZE_MAX);
	for (size_t i = 0;
	     !status && i < a->count && s.batch.len <= PREVIEW_BYTES_MAX; i++)
		if (apply_differs(a, &a->nodes[i]))
			status = send_node(&s, &a->nodes[i]);
	bulk_progress_clear(&s.progress);
	if (!status)
		status = s.batch.len <= PREVIEW_BYTES_MAX
			     ? send_preview(&s)
			     : warn_unchecked("the changes exceed 16 MiB");
	tally_buf_fini(&s.batch);
	return status;
}
