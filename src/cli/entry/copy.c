// SPDX-License-Identifier: Apache-2.0
/* `tally cp` and `tally edit`, which pass an entry through a local file. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "base/text.h"
#include "wire/path.h"

enum { EDIT_MAX = 64 << 20 };

/* Read the attributes of the entry that c names. Returns a TALLY_E* code. */
static int entry_stat(struct cli *c, struct tally_attr *out)
{
	struct tally_reader in;
	int err;

	cli_begin(c, "fs_stat");
	cli_put_space(c, c->space);
	call_put_text(&c->call, "path", c->path);
	cli_wait_begin(c);
	err = cli_request(c, &(struct tally_request){.raw = true});
	in = tally_reader(c->response.body.p, c->response.body.len);
	return err ? err : tally_attr_take(&in, out);
}

/* Download the entry that c names. c->response.etag is then its revision. */
static int entry_fetch(struct cli *c, const char *file)
{
	struct tally_errmsg msg;

	cli_begin(c, "get");
	call_put_text(&c->call, "key", c->path);
	return call_set_space(&c->call, c->space, &msg)
		   ? cli_misuse(c, c->name, msg.text)
		   : cli_download(c, file);
}

static int entry_store(
    struct cli *c, const char *file, const struct cli_store_opts *opts)
{
	FILE *in = fopen(file, "re");
	int status;

	if (!in)
		return cli_fail(c, file, TALLY_EIO, strerror(errno));
	status = cli_store(c, in, opts);
	(void)fclose(in);
	return status || !c->given[CLI_JSON] ? status : cli_print_response(c);
}

/* --- cp */

static int take_name(struct cli *c, const char *word)
{
	struct tally_errmsg msg;

	if (!*word || strcmp(word, "-") == 0)
		return cli_misuse(c, "cp",
		    "expected a name; for standard input or output, use `tally "
		    "set NAME -` or `tally get NAME`");
	return cli_take_name(c, word, &msg) ? cli_misuse(c, NULL, msg.text)
					    : CLI_DONE;
}

/* Store file as the entry to. As with cp(1), a new copy of a secret is no more
 * readable than the original, whose mode is given. */
static int copy_in(struct cli *c, const char *file, mode_t mode, const char *to)
{
	const int status = take_name(c, to);
	char perm[8];

	(void)snprintf(perm, sizeof(perm), "%o", mode & 0777);
	return status ? status
		      : entry_store(
			    c, file, &(struct cli_store_opts){.perm = perm});
}

/* Copy the entry that c names, which has this mode, to a file or an entry. */
static int copy_out(struct cli *c, mode_t mode, const char *to)
{
	struct tally_errmsg msg;
	char file[32];
	int fd, status;

	if (cli_is_local(to)) {
		(void)umask(umask(0) | (~mode & 077));
		return entry_fetch(c, to);
	}
	if (tally_file_scratch(NULL, tally_tmpdir(), &fd, &msg))
		return cli_fail(c, NULL, TALLY_EIO, msg.text);
	(void)snprintf(file, sizeof(file), "/proc/self/fd/%d", fd);
	if (!(status = entry_fetch(c, file)))
		status = copy_in(c, file, mode, to);
	(void)close(fd);
	return status;
}

static int copy_local(struct cli *c, const char *from, const char *to)
{
	struct stat st;

	if (c->given[CLI_AT] || cli_is_local(to))
		return cli_misuse(c, from,
		    c->given[CLI_AT] ? "--at does not apply to a local file"
				     : "both operands are local; an entry "
				       "begins with /keys, /blobs or /cache");
	if (stat(from, &st))
		return cli_fail(c, from, TALLY_EIO, strerror(errno));
	return S_ISDIR(st.st_mode)
		   ? cli_fail(c, from, TALLY_EISDIR,
			 "this is a directory; use `tally import DIR PREFIX`")
		   : copy_in(c, from, st.st_mode, to);
}

static int copy_entry(struct cli *c, const char *from, const char *to)
{
	struct tally_errmsg msg;
	struct tally_attr attr;
	int err, status = take_name(c, from);

	if (status)
		return status;
	if (c->given[CLI_AT] && c->space == TALLY_SPACE_CACHE)
		return cli_misuse(c, c->name, "the cache has no history");
	if (cli_is_local(to) && (c->given[CLI_PERM] || c->given[CLI_ID]))
		return cli_misuse(
		    c, to, "--perm and --id do not apply to a local file");
	err = entry_stat(c, &attr);
	if (err == TALLY_ENOTFOUND && !c->given[CLI_AT] && !cli_is_local(to) &&
	    access(from, F_OK) == 0) {
		if (!(status = copy_local(c, from, to)))
			cli_report_upload(c, from);
		return status;
	}
	if (err)
		return cli_fail(c, c->name, err, c->response.error.text);
	if (attr.kind != TALLY_KIND_DIR)
		return copy_out(c, attr.mode, to);
	if (cli_is_local(to))
		(void)tally_fail(&msg, 0,
		    "this is a directory; use `tally export %s %s`", to,
		    c->name);
	else
		(void)tally_fail(&msg, 0,
		    "this is a directory; use `tally export - %s | tally "
		    "import - %s`",
		    c->name, c->args[1]);
	return cli_fail(c, c->name, TALLY_EISDIR, msg.text);
}

/* Return true if to is a directory. Unless it is local, c names it. */
static bool is_directory(struct cli *c, const char *to)
{
	const char *at = c->given[CLI_AT];
	struct tally_attr attr;
	struct stat st;
	int err;

	if (cli_is_local(to))
		return stat(to, &st) == 0 && S_ISDIR(st.st_mode);
	c->given[CLI_AT] = NULL; /* it applies only to the source */
	err = entry_stat(c, &attr);
	c->given[CLI_AT] = at;
	return !err && attr.kind == TALLY_KIND_DIR;
}

int cli_copy(struct cli *c)
{
	const char *from = c->args[0], *to = c->args[1];
	const char *slash = strrchr(from, '/'),
		   *base = slash ? slash + 1 : from;
	char *target;
	int status = cli_is_local(to) ? CLI_DONE : take_name(c, to);

	if (status)
		return status;
	if (strcmp(to, "/") == 0)
		to = "/keys/";
	if (to[strlen(to) - 1] == '/')
		target = tally_format("%s%s", to, base);
	else if (is_directory(c, to))
		target = tally_format("%s/%s", to, base);
	else
		target = tally_strdup(to);
	status = cli_is_local(from) ? copy_local(c, from, target)
				    : copy_entry(c, from, target);
	free(target);
	return status;
}

/* --- edit */

static int run_editor(const struct cli *c, const char *file)
{
	const char *editor = getenv("VISUAL");
	struct tally_buf command = tally_buf(SIZE_MAX);
	int result;

	if (!editor || !*editor)
		editor = getenv("EDITOR");
	tally_buf_printf(&command, "%s ", editor && *editor ? editor : "vi");
	tally_shell_word(&command, tally_bytes_str(file));
	tally_buf_u8(&command, 0);
	result = command.err ? -1 : system((const char *)command.p);
	tally_buf_fini(&command);
	return result ? cli_fail(c, c->name, TALLY_EIO,
			    "the editor failed, so nothing was stored")
		      : CLI_DONE;
}

/* How to store the edited text, provided that the entry is unchanged. */
struct check_in {
	struct cli_store_opts opts;
	char etag[CLI_FIELD_MAX], ttl[CLI_FIELD_MAX];
};

/* Write the entry to file, unless it is new. */
static int check_out(struct cli *c, const char *file, struct check_in *out)
{
	struct cli_store_opts *opts = &out->opts;
	struct tally_attr attr;
	int status, err = entry_stat(c, &attr);

	if (err == TALLY_ENOTFOUND) {
		cli_report_nothing(c, "this is a new entry");
		opts->if_none_match = "*";
		return CLI_DONE;
	}
	if (err)
		return cli_fail(c, c->name, err, c->response.error.text);
	if (c->given[CLI_PERM])
		return cli_misuse(c, c->name,
		    "--perm applies only to a new entry; use `tally chmod`");
	if (attr.size > EDIT_MAX)
		return cli_fail(c, c->name, TALLY_ETOOBIG,
		    "this is too large to edit; use `tally get` and `tally "
		    "set`");
	status = entry_fetch(c, file);
	(void)snprintf(
	    out->etag, sizeof(out->etag), "\"%" PRIu64 "\"", c->response.etag);
	opts->if_match = out->etag;
	/* A value retains its expiry time by itself, but a blob is replaced. */
	if (c->space == TALLY_SPACE_BLOBS && attr.expires_at_ms) {
		(void)snprintf(out->ttl, sizeof(out->ttl), "%" PRId64,
		    MAX(1, (int64_t)attr.expires_at_ms / MS_PER_S -
			       (int64_t)time(NULL)));
		opts->ttl = out->ttl;
	}
	return status;
}

/* Edit the entry in file. *out_is_needed is set if the file then holds text
 * that has not been stored. */
static int edit(struct cli *c, const char *file, bool *out_is_needed)
{
	struct check_in check_in = {0};
	struct tally_buf before = tally_buf(EDIT_MAX);
	struct tally_buf after = tally_buf(EDIT_MAX);
	int err, status = check_out(c, file, &check_in);

	if (status)
		return status;
	(void)!tally_file_get(
	    file, &before, NULL); /* a new entry has no file */
	status = run_editor(c, file);
	err = tally_file_get(file, &after, NULL);
	if (err ? err != TALLY_ENOTFOUND
		: !tally_bytes_eq(
		      tally_buf_bytes(&before), tally_buf_bytes(&after))) {
		status = status ? status : entry_store(c, file, &check_in.opts);
		*out_is_needed = status;
	} else if (!status) {
		(void)fprintf(
		    stderr, "tally: no changes, so nothing was stored\n");
	}
	tally_buf_fini(&before);
	tally_buf_fini(&after);
	return status;
}

int cli_edit(struct cli *c)
{
	const char *slash = strrchr(c->path, '/');
	char *dir = tally_format("%s/tally-edit.XXXXXX", tally_tmpdir());
	char *file = NULL;
	bool is_needed = false;
	int status;

	if (tally_path_check(tally_bytes_str(c->path))) {
		status =
		    cli_misuse(c, c->name, "this is not the name of a file");
	} else if (!mkdtemp(dir)) {
		status = cli_fail(c, dir, TALLY_EIO, strerror(errno));
	} else {
		/* The editor chooses its mode by the last component. */
		file = tally_format("%s/%s", dir, slash ? slash + 1 : c->path);
		status = edit(c, file, &is_needed);
	}
	if (is_needed)
		(void)fprintf(stderr,
		    "tally: your text is in %s; to store it regardless, run: "
		    "tally set %s - <%s\n",
		    file, c->name, file);
	else if (file)
		(void)tally_file_remove_tree(NULL, dir, NULL);
	free(file);
	free(dir);
	return status;
}
