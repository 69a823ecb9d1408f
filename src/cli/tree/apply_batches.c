// SPDX-License-Identifier: Apache-2.0
/* `tally delete -r` of a large directory. The cluster executes one command at a
 * time, so the entries are removed in batches, between which other clients are
 * served.
 *
 * As with rm(1), a batch removes the names that were listed, whatever they hold
 * by then. Names that were created since remain, and so do their directories.
 * The batches go from the last name to the first, so that a directory, whose
 * mode protects its entries, is removed after them. */
#include <config.h>

#include "cli/tree/apply.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/text.h"
#include "cli/backup/restore.h"
#include "wire/record/stage.h"

enum {
	BATCH_ENTRIES = 1000,
	BATCH_VALUE_BYTES = 8 << 20, /* which the history copies */
	ATOMIC_VALUE_BYTES = 4 * BATCH_VALUE_BYTES,
	/* What bringing back an entry adds to the history, besides its path. */
	REVERT_BYTES = 640,
	DEADLINE_MS = 120000,
};

bool apply_needs_batches(const struct apply *a)
{
	uint64_t entries = 0, bytes = 0;

	for (size_t i = 0; i < a->count; i++) {
		entries += apply_differs(a, &a->nodes[i]);
		bytes += a->nodes[i].stored.value.len;
	}
	return entries > CLI_LARGE_CHANGE || bytes > ATOMIC_VALUE_BYTES;
}

/* Return the first node of the batch that ends before the node end. */
static size_t batch_start(const struct apply *a, size_t end)
{
	uint64_t bytes = 0;
	size_t start = end;

	while (
	    start && end - start < BATCH_ENTRIES && bytes < BATCH_VALUE_BYTES)
		bytes += a->nodes[--start].stored.value.len;
	return start;
}

/* Send the removal of the nodes [start, end), which follows the batches that
 * are done. If that is NULL, send a preview with history_bytes. Returns a
 * TALLY_E* code. */
static int send_batch(const struct apply *a, size_t start, size_t end,
    const struct apply_batches *done, uint64_t history_bytes)
{
	struct cli *c = a->cli;
	struct tally_buf body = tally_buf(SIZE_MAX);
	int err;

	for (size_t i = start; i < end; i++)
		if (apply_differs(a, &a->nodes[i]))
			dump_encode(
			    &(struct dump_record){.type = DUMP_REMOVAL,
				.space = a->space,
				.key = tally_bytes_str(a->nodes[i].key)},
			    &body);
	tally_assert(!body.err && "out of memory");
	cli_begin(c, "apply");
	cli_put_space(c, a->space);
	call_put_text(&c->call, "prefix", a->prefix);
	call_put_text(&c->call, "step", "remove");
	if (!done) {
		call_put_text(&c->call, "dry_run", "true");
		call_put_number(&c->call, "history_bytes", history_bytes);
	} else if (done->first) {
		call_put_number(&c->call, "first_batch", done->first);
	}
	err = cli_request(
	    c, &(struct tally_request){.body = tally_buf_bytes(&body),
		   .idempotency = cli_random_id(c),
		   .is_preparatory = !done,
		   .fence = cli_getenv("TALLY_FENCE"),
		   .deadline_ms = c->given[CLI_TIMEOUT] ? 0 : DEADLINE_MS});
	tally_buf_fini(&body);
	return err;
}

int apply_preview_batches(struct apply *a)
{
	struct bulk_progress progress = {.unit = "entries checked"};
	struct cli *c = a->cli;
	const char *refusal = "";
	uint64_t history_bytes = 0;
	bool is_retained = true, has_warned = false;
	int err = 0;

	for (size_t end = a->count, start; end && !err && !*refusal;
	     end = start) {
		start = batch_start(a, end);
		for (size_t i = start; i < end; i++)
			history_bytes +=
			    REVERT_BYTES + 4 * strlen(a->nodes[i].key);
		err = send_batch(a, start, end, NULL, history_bytes);
		refusal = err ? "" : cli_field(cli_json(c), "refusal");
		history_bytes = json_get_u64(cli_json(c), "history_bytes");
		is_retained &= cli_flag(cli_json(c), "retained");
		if (!has_warned && *cli_field(cli_json(c), "undo_warning")) {
			bulk_progress_clear(&progress);
			cli_print_warning(cli_json(c), "undo_warning");
			has_warned = true;
		}
		progress.entries = a->count - start;
		bulk_progress_show(c, &progress);
	}
	bulk_progress_clear(&progress);
	if (err)
		return cli_fail(c, c->cmd->name, err, c->response.error.text);
	if (*refusal)
		return cli_fail(c, c->cmd->name, TALLY_ECOMPARE, refusal);
	if (!is_retained)
		apply_warn_unretained(a);
	else if (a->count > UNDO_CHANGES_MAX)
		(void)fprintf(stderr,
		    "tally: warning: this cannot be undone by one command, which reverts at most %d changes; "
		    "revert its subdirectories one by one, or delete them one by one\n",
		    UNDO_CHANGES_MAX);
	return CLI_DONE;
}

static void put_prefix(const struct apply *a, struct tally_buf *out)
{
	tally_buf_str(
	    out, a->space == TALLY_SPACE_BLOBS ? "/blobs/" : "/keys/");
	tally_shell_word(out, tally_bytes_str(a->prefix));
}

/* Add the response to a batch to *out. */
static void record_batch(const struct apply *a, struct apply_batches *out)
{
	static const char verb[] = "tally revert ";
	const cJSON *json = cli_json(a->cli);
	const char *undo = cli_field(json, "undo");
	struct tally_buf text;

	if (!*cli_field(json, "revision"))
		return;
	out->removed += json_get_u64(json, "removed");
	out->last = a->cli->response.revision;
	if (!out->first)
		out->first = out->last;
	else if (!out->undo)
		return; /* an earlier batch cannot be reverted */
	free(out->undo);
	out->undo = NULL;
	if (strncmp(undo, verb, strlen(verb)) != 0)
		return;
	/* The range includes the writes of other clients, so name the path. The
	 * options that follow the revision in the response remain. */
	tally_buf_init(&text, SIZE_MAX);
	tally_buf_printf(
	    &text, "%s%" PRIu64 "-%" PRIu64 " ", verb, out->first, out->last);
	put_prefix(a, &text);
	tally_buf_str(&text, strchrnul(undo + strlen(verb), ' '));
	out->undo = tally_memdup(text.p, text.len);
	tally_buf_fini(&text);
}

/* Return the advice on undoing an unfinished deletion, which the caller frees.
 * A batch without a response may have taken any revision after "before". */
static char *advise_undo(const struct apply *a, const struct apply_batches *b,
    uint64_t before, int err)
{
	const struct cli *c = a->cli;
	const bool is_known = err != TALLY_EUNKNOWN;
	struct tally_buf text = tally_buf(SIZE_MAX);
	char *command, *advice;

	if (is_known && !b->undo)
		return tally_strdup("");
	if (is_known) {
		tally_buf_str(&text, b->undo);
	} else {
		tally_buf_printf(&text, "tally revert --since %" PRIu64 " ",
		    b->first ? b->first - 1 : before);
		put_prefix(a, &text);
		if (c->tenant)
			tally_buf_printf(&text, " -t %s", c->tenant);
	}
	tally_buf_u8(&text, '\0');
	command = cli_undo_command(c, (const char *)text.p);
	advice = tally_format(", or %s with: %s",
	    is_known ? "undo it" : "preview the undo of all changes there",
	    command);
	free(command);
	tally_buf_fini(&text);
	return advice;
}

int apply_delete_batches(struct apply *a, struct apply_batches *out)
{
	struct bulk_progress progress = {.unit = "entries deleted"};
	struct cli *c = a->cli;
	const uint64_t before = c->response.revision; /* of the preview */
	char *text, *advice;
	int err = 0, status;

	apply_defer_signals(true);
	for (size_t end = a->count, start; end && !err; end = start) {
		start = batch_start(a, end);
		if (apply_is_interrupted())
			err = tally_fail(
			    &c->response.error, TALLY_EINTR, "interrupted");
		else if (!(err = send_batch(a, start, end, out, 0)))
			record_batch(a, out);
		progress.entries = out->removed;
		bulk_progress_show(c, &progress);
	}
	bulk_progress_clear(&progress);
	if (!err)
		return CLI_DONE;
	advice = advise_undo(a, out, before, err);
	text = tally_format(
	    "stopped after %" PRIu64
	    " entries: %s; run the command again to delete the others%s",
	    out->removed, c->response.error.text, advice);
	status = bulk_fail(c, tally_bytes_str(c->cmd->name), err, text);
	free(text);
	free(advice);
	return status;
}
