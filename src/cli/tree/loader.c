// SPDX-License-Identifier: Apache-2.0
/* Stores a sequence of entries in batches, each of which is one transaction.
 * Batches are sent in order and one at a time, so after a failure the stored
 * entries are exactly the first ones of the input. */
#include <config.h>

#include "cli/tree/bulk.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

enum {
	BATCH_BYTES = 256 << 10,
	BATCH_AGE_MS = 1000, /* well within the grace period of its chunks */
	BATCH_DEADLINE_MS = 60000,
};

struct loader {
	struct cli *cli;
	bool is_checking;
	mode_t mask;                   /* the bits to clear from each mode */
	struct bulk_progress progress; /* its entries have been stored */
	uint64_t expired;
	uint64_t in_doubt; /* entries of a batch whose outcome is unknown */
	uint64_t revision;
	bool ignored_owners;
	bool is_skipping;           /* the data of an expired blob */
	struct tally_buf last_line; /* of the last stored entry */
	struct dump_decoder decoder;

	struct tally_buf batch; /* records, one per line */
	enum tally_space space;
	unsigned count, cost;
	tally_msec begun_ms;

	struct dump_record blob; /* being uploaded; strings are in decoder */
	struct cli_upload upload;
	struct tally_buf chunk;
	struct tally_buf line;

	/* Creating an entry changes the time of its directory, so directories
	 * are stored again at the end. NULL if there are none. */
	FILE *directories;
	bool is_replaying;

	/* The first entry of a space, if it is a directory; see store_top. */
	enum tally_space begun_space;
	struct tally_buf tops;
};

bool loader_is_checking(const struct loader *l)
{
	return l->is_checking;
}

/* Decode a line that dump_encode produced, into l->decoder. */
static struct dump_record decode_line(struct loader *l, struct tally_bytes line)
{
	struct dump_record record;
	struct tally_errmsg msg;

	if (dump_decode(&l->decoder, line, &record, &msg))
		record.key = tally_bytes_str("?"); /* out of memory */
	return record;
}

/* Send count lines as one transaction. Returns a TALLY_E* code. */
static int send_lines(
    struct loader *l, struct tally_bytes lines, unsigned count)
{
	struct cli *c = l->cli;
	const uint8_t *last = memrchr(lines.p, '\n', lines.len - 1);
	int err;

	cli_begin(c, "load");
	cli_put_space(c, l->space);
	cli_wait_begin(c);
	err = cli_request(c,
	    &(struct tally_request){.body = lines,
		.idempotency = cli_random_id(c),
		.fence = cli_getenv("TALLY_FENCE"),
		.deadline_ms = c->given[CLI_TIMEOUT] ? 0 : BATCH_DEADLINE_MS});
	if (err == TALLY_EUNKNOWN && !l->is_replaying)
		l->in_doubt = count;
	if (err)
		return err;
	l->revision = c->response.revision;
	l->ignored_owners |= cli_flag(cli_json(c), "ignored_owners");
	if (l->is_replaying)
		return 0;
	l->progress.entries += count;
	last = last ? last : lines.p;
	tally_buf_reset(&l->last_line);
	tally_buf_put(
	    &l->last_line, last, (size_t)(lines.p + lines.len - last));
	return 0;
}

static const char *failure_text(const struct cli *c, int err)
{
	switch (err) {
	case TALLY_ENOTDIR:
		return "one of its parents is a file or a symbolic link, not a directory";
	case TALLY_EISDIR:
		return "a directory of that name exists";
	case TALLY_EEXIST:
	case TALLY_ENOTREG:
		return "an entry of another type has that name; remove it first";
	case TALLY_EUNKNOWN:
		return "no response arrived for the batch that starts here";
	default:
		return c->response.error.text;
	}
}

static int flush(struct loader *l)
{
	struct tally_bytes rest = tally_buf_bytes(&l->batch), line = {0};
	int err = l->count ? send_lines(l, rest, l->count) : 0;
	const bool must_search = l->count > 1 && cli_status(err) == CLI_REFUSED;

	if (err && !must_search)
		line = tally_bytes_cut(&rest, '\n');
	/* A refused batch changes nothing. Find the entry that caused it. */
	while (must_search && rest.len) {
		line = tally_bytes_cut(&rest, '\n');
		err = send_lines(l, tally_bytes(line.p, line.len + 1), 1);
		if (err)
			break;
	}
	l->count = l->cost = 0;
	l->batch.len = 0; /* line remains valid */
	if (!err) {
		bulk_progress_show(l->cli, &l->progress);
		return CLI_DONE;
	}
	bulk_progress_clear(&l->progress);
	return bulk_fail(
	    l->cli, decode_line(l, line).key, err, failure_text(l->cli, err));
}

static int fail_spool(const struct loader *l)
{
	return cli_fail(l->cli, "temporary file", TALLY_EIO, strerror(errno));
}

static int enqueue(struct loader *l, const struct dump_record *r)
{
	const unsigned cost = dump_load_cost(r);
	int status = CLI_DONE;

	tally_buf_reset(&l->line);
	dump_encode(r, &l->line);
	if (l->line.err)
		return bulk_fail(
		    l->cli, r->key, l->line.err, tally_err_text(l->line.err));
	if (r->space != l->space || l->cost + cost > CMD_TXN_MAX ||
	    l->batch.len + l->line.len > BATCH_BYTES ||
	    tally_clock_mono_ms() - l->begun_ms > BATCH_AGE_MS)
		status = flush(l);
	if (status)
		return status;
	if (!l->count++)
		l->begun_ms = tally_clock_mono_ms();
	l->space = r->space;
	l->cost += cost;
	tally_buf_put(&l->batch, l->line.p, l->line.len);
	if (l->batch.err)
		return cli_fail(
		    l->cli, NULL, l->batch.err, tally_err_text(l->batch.err));
	if (r->kind != TALLY_KIND_DIR || !(r->has & DUMP_HAS_MTIME) ||
	    l->is_replaying)
		return CLI_DONE;
	if ((!l->directories && !(l->directories = tmpfile())) ||
	    fwrite(l->line.p, 1, l->line.len, l->directories) != l->line.len)
		return fail_spool(l);
	return CLI_DONE;
}

/* --- Blobs */

/* Upload the full chunks in data, and queue the blob once it is complete. */
static int add_data(struct loader *l, struct tally_bytes data)
{
	int status = CLI_DONE;

	while (!status && data.len) {
		const size_t available = BLOB_CHUNK - l->chunk.len;
		const size_t n = data.len < available ? data.len : available;

		tally_buf_put(&l->chunk, data.p, n);
		if (l->chunk.err)
			return bulk_fail(l->cli, l->blob.key, l->chunk.err,
			    tally_err_text(l->chunk.err));
		data = tally_bytes(data.p + n, data.len - n);
		l->progress.bytes += n;
		if (n < available &&
		    l->upload.size + l->chunk.len < l->blob.size)
			break;
		status = cli_upload_chunk(
		    l->cli, &l->upload, tally_buf_bytes(&l->chunk));
		tally_buf_reset(&l->chunk);
		bulk_progress_show(l->cli, &l->progress);
	}
	if (status || l->upload.size < l->blob.size)
		return status;
	l->blob.chunks = tally_buf_bytes(&l->upload.hashes);
	return enqueue(l, &l->blob);
}

static int begin_blob(struct loader *l, const struct dump_record *r)
{
	/* Queued blobs must not wait for a long upload. */
	const int status = r->size > BLOB_CHUNK ? flush(l) : CLI_DONE;
	struct tally_errmsg msg;

	if (status)
		return status;
	/* Copy the record, which must outlive the data records. */
	tally_buf_reset(&l->line);
	dump_encode(r, &l->line);
	if (dump_decode(&l->decoder, tally_buf_bytes(&l->line), &l->blob, &msg))
		return bulk_fail(l->cli, r->key, TALLY_EINVAL, msg.text);
	tally_buf_fini(&l->upload.hashes);
	cli_upload_init(&l->upload);
	return add_data(l, tally_bytes(NULL, 0));
}

/* --- The top directory */

/* Request the attributes of r's path, and return true if it is a directory. */
static bool stat_directory(struct cli *c, const struct dump_record *r)
{
	cli_begin(c, "fs_stat");
	cli_put_space(c, r->space);
	call_put(&c->call, "path", r->key);
	return !cli_request(c, NULL) &&
	       cli_field_is(cli_json(c), "type", "dir");
}

int loader_check_private(
    struct cli *c, const struct dump_record *r, const char *why)
{
	const unsigned closed = r->has & DUMP_HAS_MODE ? ~r->mode & 055 : 0;
	char *text;
	int status;

	if (!closed)
		return CLI_DONE;
	if (stat_directory(c, r) &&
	    !(strtoul(cli_field(cli_json(c), "mode"), NULL, 8) & closed))
		return CLI_DONE;
	text = tally_format(
	    "this directory %s, and would expose what the source protects with mode %04" PRIo64
	    "; choose a new directory, or change either mode",
	    why, r->mode);
	status = bulk_fail(
	    c, r->key.len ? r->key : tally_bytes_str("/"), TALLY_EPERM, text);
	free(text);
	return status;
}

/* The top directory is stored before its contents, which it may protect. The
 * caller may be allowed to fill a directory, but not to change it. It must
 * then be as private as the source, whatever the mask is. */
static int store_top(struct loader *l, const struct dump_record *r,
    const struct dump_record *source)
{
	const size_t at = l->tops.len;
	struct tally_errmsg why;
	int err, status = flush(l);

	dump_encode(r, &l->tops);
	if (status || l->tops.err)
		return status ? status
			      : bulk_fail(l->cli, r->key, l->tops.err,
				    tally_err_text(l->tops.err));
	l->space = r->space;
	err = send_lines(l, tally_bytes(l->tops.p + at, l->tops.len - at), 1);
	if (!err)
		return CLI_DONE;
	l->tops.len = at;
	why = l->cli->response.error;
	if ((err != TALLY_EPERM && err != TALLY_EACCES &&
		err != TALLY_EEXIST) ||
	    !stat_directory(l->cli, r)) {
		l->cli->response.error = why;
		return bulk_fail(
		    l->cli, r->key, err, failure_text(l->cli, err));
	}
	status =
	    loader_check_private(l->cli, source, "cannot be changed by you");
	if (!status && r->xattrs.len)
		(void)fputs(
		    "tally: warning: the extended attributes of the top directory were not stored, "
		    "because you may not change it\n",
		    stderr);
	if (!status && r->has && !l->cli->given[CLI_JSON])
		(void)fputs(
		    "tally: warning: the top directory retains its owner and mode, because you may not change them\n",
		    stderr);
	return status;
}

/* --- Entries */

int loader_add(const struct dump_record *r, void *arg)
{
	const uint64_t now_ms = (uint64_t)(tally_clock_real_ns() / NS_PER_MS);
	struct loader *l = arg;
	struct dump_record entry = *r;

	if (r->type == DUMP_DATA)
		return l->is_checking || l->is_skipping ? CLI_DONE
							: add_data(l, r->value);
	if (r->value.len > TALLY_VALUE_HARD_MAX)
		return bulk_fail(l->cli, r->key, TALLY_ETOOBIG,
		    "the value is too large for a key; store it as a blob");
	if (dump_load_cost(r) > CMD_TXN_MAX)
		return bulk_fail(l->cli, r->key, TALLY_ETOOBIG,
		    "the entry has too many extended attributes to be loaded");
	if (l->is_checking)
		return CLI_DONE;
	if (r->kind != TALLY_KIND_SYMLINK)
		entry.mode &= ~(uint64_t)l->mask;
	if (l->begun_space != r->space) {
		l->begun_space = r->space;
		if (r->kind == TALLY_KIND_DIR)
			return store_top(l, &entry, r);
	}
	if (!r->key.len)
		return store_top(l, &entry, r);
	l->is_skipping = r->expires_at_ms && r->expires_at_ms <= now_ms;
	l->expired += l->is_skipping;
	if (l->is_skipping)
		return CLI_DONE;
	if (r->expires_at_ms)
		entry.ttl_ms = r->expires_at_ms - now_ms;
	entry.expires_at_ms = 0;
	l->progress.bytes += r->value.len;
	return dump_is_blob(r) ? begin_blob(l, &entry) : enqueue(l, &entry);
}

static int on_directory(const struct dump_record *r, void *arg)
{
	return enqueue(arg, r);
}

static int restore_directory_times(struct loader *l)
{
	struct tally_errmsg msg;
	uint64_t leases;
	int result;

	if (fseek(l->directories, 0, SEEK_SET))
		return fail_spool(l);
	l->is_replaying = true;
	result = dump_read(l->directories, on_directory, l, &leases, &msg);
	if (result < 0)
		return cli_fail(l->cli, "temporary file", result, msg.text);
	return result ? result : flush(l);
}

static int restore_top_times(struct loader *l)
{
	struct tally_bytes rest = tally_buf_bytes(&l->tops);
	int err = 0;

	l->is_replaying = true;
	/* An API key cannot change the directory of its prefix. */
	while (rest.len && (!err || err == TALLY_EEXIST)) {
		const struct tally_bytes line = tally_bytes_cut(&rest, '\n');
		const struct dump_record top = decode_line(l, line);

		l->space = top.space;
		if (top.has & DUMP_HAS_MTIME)
			err =
			    send_lines(l, tally_bytes(line.p, line.len + 1), 1);
	}
	return !err || err == TALLY_EEXIST
		   ? CLI_DONE
		   : cli_fail(l->cli, NULL, err, failure_text(l->cli, err));
}

/* --- Reporting */

static void report_failure(struct loader *l)
{
	const uint64_t n = l->progress.entries;
	struct tally_bytes last = tally_bytes_str("");
	struct tally_buf text = tally_buf(SIZE_MAX);

	if (l->cli->given[CLI_JSON])
		return;
	if (n)
		last = decode_line(l, tally_buf_bytes(&l->last_line)).key;
	if (l->is_replaying)
		tally_buf_str(&text,
		    "every entry was stored, but the times of some directories were not set");
	else if (n)
		tally_buf_printf(&text,
		    "stored the first %" PRIu64 " %s, up to \"%.*s\"", n,
		    n == 1 ? "entry" : "entries", (int)last.len,
		    (const char *)last.p);
	else
		tally_buf_str(&text, l->in_doubt ? "no entry was confirmed"
						 : "nothing was stored");
	if (l->in_doubt)
		tally_buf_printf(&text,
		    "; the next %" PRIu64 " may have been stored", l->in_doubt);
	if ((n || l->in_doubt) && !l->is_replaying)
		tally_buf_str(&text, "; the rest were not stored");
	tally_buf_u8(&text, 0);
	if (!text.err)
		(void)bulk_fail(l->cli, tally_bytes_str(l->cli->cmd->name),
		    TALLY_EIO, (const char *)text.p);
	tally_buf_fini(&text);
}

static void report(struct loader *l, int status)
{
	const uint64_t n = l->progress.entries;

	bulk_progress_clear(&l->progress);
	if (l->ignored_owners)
		(void)fputs(
		    "tally: warning: owners were not restored, because only root or an API key can set them\n",
		    stderr);
	if (status)
		report_failure(l);
	if (l->cli->given[CLI_JSON]) {
		struct json_writer w;

		cli_document_begin(&w);
		json_u64(&w, "stored", n);
		json_u64(&w, "unknown", l->in_doubt);
		json_u64(&w, "expired", l->expired);
		json_u64(&w, "revision", l->revision);
		(void)cli_document_print(l->cli, &w);
	} else if (!status) {
		(void)printf(
		    "stored %" PRIu64 " %s", n, n == 1 ? "entry" : "entries");
		if (l->expired)
			(void)printf(", skipped %" PRIu64 " that had expired",
			    l->expired);
		(void)putchar('\n');
	}
}

int loader_run(struct cli *c, loader_source_fn source, void *arg,
    bool can_reread, mode_t mask)
{
	struct loader l = {.cli = c, .is_checking = true, .mask = mask};
	int status = can_reread ? source(c, &l, arg) : CLI_DONE;

	tally_buf_init(&l.batch, DUMP_RECORD_MAX);
	tally_buf_init(&l.line, DUMP_RECORD_MAX);
	tally_buf_init(&l.last_line, DUMP_RECORD_MAX);
	tally_buf_init(&l.tops, DUMP_RECORD_MAX);
	tally_buf_init(&l.chunk, BLOB_CHUNK);
	dump_decoder_init(&l.decoder);
	l.is_checking = false;
	if (!status)
		status = source(c, &l, arg);
	if (!status)
		status = flush(&l);
	if (!status && l.directories)
		status = restore_directory_times(&l);
	if (!status)
		status = restore_top_times(&l);
	report(&l, status);
	if (l.directories)
		(void)fclose(l.directories);
	dump_decoder_fini(&l.decoder);
	tally_buf_fini(&l.upload.hashes);
	tally_buf_fini(&l.tops);
	tally_buf_fini(&l.chunk);
	tally_buf_fini(&l.last_line);
	tally_buf_fini(&l.line);
	tally_buf_fini(&l.batch);
	return status;
}
