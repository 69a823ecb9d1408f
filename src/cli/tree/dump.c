// SPDX-License-Identifier: Apache-2.0
/* `tally dump` and `tally load`, and helpers for all bulk transfers. */
#include <config.h>

#include "cli/tree/bulk.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"

enum {
	PROGRESS_MS = 200,
	DUMP_IDLE_MS = 60000, /* a chunk may have to be fetched from a peer */
};

void bulk_progress_show(const struct cli *c, struct bulk_progress *p)
{
	const tally_msec now_ms = tally_clock_mono_ms();

	if (now_ms < p->next_ms)
		return;
	p->next_ms = now_ms + PROGRESS_MS;
	p->is_shown = !c->given[CLI_JSON] && isatty(STDERR_FILENO);
	/* The cursor returns to the start, for an error to overwrite. */
	if (p->is_shown)
		(void)fprintf(stderr, "%s: %" PRIu64 " %s, %.1f MiB\033[K\r",
		    c->cmd->name, p->entries, p->unit ? p->unit : "entries",
		    (double)p->bytes / (1 << 20));
}

void bulk_progress_clear(struct bulk_progress *p)
{
	if (p->is_shown)
		(void)fputs("\033[K", stderr);
	p->is_shown = false;
}

enum tally_space bulk_space(const struct cli *c)
{
	return c->space ? c->space : TALLY_SPACE_KEYS;
}

mode_t bulk_umask(void)
{
	return geteuid() ? cli_umask() : 0;
}

char *bulk_directory(const struct cli *c)
{
	const char *prefix = c->path;
	struct tally_bytes path = tally_bytes_str(prefix);
	struct tally_errmsg msg;

	if (!path.len)
		return tally_strdup("");
	path = tally_path_trim(path);
	if (!dump_check_key(path, &msg))
		return tally_format("%.*s/", (int)path.len, prefix);
	(void)cli_misuse(c, c->name, msg.text);
	return NULL;
}

int bulk_check_order(const struct cli *c, unsigned local, bool is_input)
{
	const char *path = c->args[local], *name = c->args[!local];
	struct tally_errmsg msg;
	bool is_reversed;

	if (c->n_args < 2 || strcmp(path, "-") == 0)
		return CLI_DONE;
	/* An input may well have the name of an entry, and be stored under a
	 * new one. */
	is_reversed = is_input && access(path, F_OK) && !access(name, F_OK);
	if (!is_reversed && (!is_input || cli_is_local(name)))
		is_reversed = cli_is_entry(c, path) && !cli_is_entry(c, name);
	if (!is_reversed)
		return CLI_DONE;
	(void)tally_fail(&msg, 0,
	    "the operands are %s; did you mean `tally %s %s %s`?",
	    c->cmd->operands, c->cmd->name, c->args[1], c->args[0]);
	return cli_misuse(c, c->cmd->name, msg.text);
}

/* Replace control characters, so that input cannot drive the terminal. */
static char *printable(struct tally_bytes text)
{
	char *copy =
	    tally_memdup(text.len ? text.p : (const uint8_t *)"", text.len);

	for (size_t i = 0; i < text.len; i++)
		if (text.p[i] < ' ' || text.p[i] == 0x7f)
			copy[i] = '?';
	return copy;
}

int bulk_fail(
    const struct cli *c, struct tally_bytes name, int err, const char *text)
{
	char *what, *why = printable(tally_bytes_str(text));
	int status;

	name.len =
	    name.len < 2 * TALLY_PATH_MAX ? name.len : 2 * TALLY_PATH_MAX;
	what = printable(name);
	if (c->given[CLI_JSON]) { /* that form has no separate subject */
		char *both = tally_format("%s: %s", what, why);

		free(why);
		why = both;
	}
	status = cli_fail(c, what, err, why);
	free(what);
	free(why);
	return status;
}

/* Open a file to read, as tally_file_open does. */
int bulk_open_input(const struct cli *c, const char *path, FILE **out)
{
	struct tally_errmsg msg;
	int fd;
	const int err = tally_file_open(NULL, path, O_RDONLY, &fd, &msg);

	*out = err ? NULL : fdopen(fd, "r");
	tally_assert(err || *out);
	return err ? cli_fail(c, NULL, err, msg.text) : CLI_DONE;
}

/* --- dump */

struct fetch {
	struct cli *cli;
	bulk_record_fn on_record;
	void *arg;
	int status; /* of on_record */
	struct tally_buf line;
	struct dump_decoder decoder;
	struct dump_sequence sequence;
	struct bulk_progress progress;
	bool shows_progress;
	struct tally_errmsg msg;
};

static int fetch_line(struct fetch *f)
{
	const struct tally_bytes text = tally_buf_bytes(&f->line);
	struct dump_record record;
	int err = f->line.err;

	if (!err)
		err = dump_decode(&f->decoder, text, &record, &f->msg);
	if (!err)
		err = dump_sequence_add(&f->sequence, &record, &f->msg);
	if (err)
		return err;
	f->progress.entries += record.type == DUMP_ENTRY;
	f->progress.bytes += record.value.len;
	f->status = f->on_record(&record, text, f->arg);
	tally_buf_reset(&f->line);
	return f->status ? TALLY_EINTR : 0;
}

static int on_part(struct tally_bytes part, void *arg)
{
	struct fetch *f = arg;
	int err = 0;

	while (!err && part.len && tally_buf_line(&f->line, &part))
		err = fetch_line(f);
	if (f->shows_progress)
		bulk_progress_show(f->cli, &f->progress);
	return err;
}

int bulk_fetch(struct cli *c, bulk_record_fn on_record, void *arg)
{
	struct fetch f = {.cli = c, .on_record = on_record, .arg = arg};
	struct tally_request request = {
	    .deadline_ms = c->given[CLI_TIMEOUT] ? 0 : DUMP_IDLE_MS};
	int err;

	cli_put_point(c);
	err = call_encode(&c->call, &request, &f.msg);
	/* A dump that is printed on the terminal is its own progress. */
	f.shows_progress = c->cmd->run != cli_dump || !isatty(STDOUT_FILENO);
	tally_buf_init(&f.line, DUMP_RECORD_MAX);
	dump_decoder_init(&f.decoder);
	f.decoder.is_base = f.sequence.is_base = call_get(&c->call, "base");
	if (!err)
		err = tally_stream(c->t, &request, on_part, &f, &c->response);
	if (!err && dump_sequence_end(&f.sequence, &f.msg))
		err = TALLY_ECONN;
	bulk_progress_clear(&f.progress);
	cli_take_point(c);
	if (err == TALLY_ECONN && f.sequence.records)
		(void)tally_fail(&f.msg, err,
		    "the connection was closed after %" PRIu64
		    " entries, so the output is incomplete; start again",
		    f.progress.entries);
	if (err && !f.status)
		f.status = bulk_fail(c, tally_bytes_str(c->cmd->name), err,
		    *f.msg.text ? f.msg.text : c->response.error.text);
	dump_decoder_fini(&f.decoder);
	tally_buf_fini(&f.line);
	return f.status;
}

static int print_record(
    const struct dump_record *r, struct tally_bytes text, void *arg)
{
	bool *has_entries = arg;

	*has_entries |= r->type == DUMP_ENTRY;
	(void)fwrite(text.p, 1, text.len, stdout);
	(void)putchar('\n');
	return ferror(stdout) ? CLI_REFUSED : CLI_DONE; /* cli_run reports it */
}

int cli_dump(struct cli *c)
{
	bool has_entries = false;
	const int status = bulk_fetch(c, print_record, &has_entries);

	if (!status && has_entries)
		cli_warn_of_blobs(c);
	else if (!status)
		cli_report_nothing(c, "no entry has this prefix");
	return status;
}

/* --- load */

struct input {
	const char *name;
	FILE *file;
	off_t start; /* negative if the file cannot be read twice */
	uint64_t leases;
	struct tally *t;
	struct loader *loader;
};

/* A dump omits only directories that every user can read, so the umask must not
 * close them. The keys of other stores have no mode, and obey it. */
static int on_input_record(const struct dump_record *r, void *arg)
{
	const struct input *in = arg;

	if (r->has & DUMP_HAS_MODE)
		tally_fix_umask(in->t, cli_umask() & TALLY_DEFAULT_UMASK);
	return loader_add(r, in->loader);
}

static int read_input(struct cli *c, struct loader *l, void *arg)
{
	struct input *in = arg;
	struct tally_errmsg msg;
	int result;

	if (in->start >= 0 && fseeko(in->file, in->start, SEEK_SET))
		return cli_fail(c, in->name, TALLY_EIO, strerror(errno));
	if (!dump_may_be_next(in->file) && !feof(in->file)) {
		if (ferror(in->file) && errno != EISDIR)
			return cli_fail(
			    c, in->name, TALLY_EIO, strerror(errno));
		return cli_fail(c, in->name, TALLY_EINVAL,
		    "this is not a dump, or the JSON of etcd or Consul; "
		    "decompress it if it is one, or use `tally import` for a directory or a tar archive");
	}
	in->t = c->t;
	in->loader = l;
	result = dump_read(in->file, on_input_record, in, &in->leases, &msg);
	return result < 0
		   ? bulk_fail(c, tally_bytes_str(in->name), result, msg.text)
		   : result;
}

int cli_load(struct cli *c)
{
	const bool is_stdin = !c->n_args || strcmp(c->args[0], "-") == 0;
	struct input in = {.name = is_stdin ? "standard input" : c->args[0],
	    .file = stdin,
	    .start = -1};
	struct stat st;
	int status;

	if (!is_stdin && (status = bulk_open_input(c, in.name, &in.file)))
		return status;
	if (fstat(fileno(in.file), &st) == 0 && S_ISREG(st.st_mode))
		in.start = ftello(in.file);
	status = loader_run(c, read_input, &in, in.start >= 0, 0);
	if (!status && in.leases)
		(void)fprintf(stderr,
		    "tally: warning: etcd keys with a lease (%" PRIu64
		    ") were stored without an expiry time\n",
		    in.leases);
	if (!is_stdin)
		(void)fclose(in.file);
	return status;
}
