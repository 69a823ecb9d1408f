// SPDX-License-Identifier: Apache-2.0
/* `tally cp` and `tally edit`, which pass an entry through a local file. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <fcntl.h>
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

int cli_read_attr(struct cli *c, enum tally_space space,
    struct tally_bytes path, struct tally_attr *out)
{
	struct tally_reader in;
	int err;

	cli_begin(c, "fs_stat");
	cli_put_space(c, space);
	call_put(&c->call, "path", path);
	cli_wait_begin(c);
	err = cli_request(c, &(struct tally_request){.raw = true});
	in = tally_reader(c->response.body.p, c->response.body.len);
	return err ? err : tally_attr_take(&in, out);
}

/* Read the attributes of the entry that c names. Returns a TALLY_E* code. */
static int entry_stat(struct cli *c, struct tally_attr *out)
{
	return cli_read_attr(c, c->space, tally_bytes_str(c->path), out);
}

/* Download the entry that c names. c->response.etag is then its revision. */
static int entry_fetch(
    struct cli *c, const char *file, mode_t mode, bool is_private)
{
	struct tally_errmsg msg;

	cli_begin(c, "get");
	call_put_text(&c->call, "key", c->path);
	return call_set_space(&c->call, c->space, &msg)
		   ? cli_misuse(c, c->name, msg.text)
		   : cli_download(c, file, mode, is_private);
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

/* --- Private sources
 *
 * An entry is private if its mode, or that of a directory above it, denies some
 * user. Its copy has other directories and perhaps another group, so only a
 * mode for the owner alone is sure to admit no new reader. */

static bool is_public(const struct tally_attr *a)
{
	const mode_t needed =
	    a->kind == TALLY_KIND_DIR ? S_IXGRP | S_IXOTH : S_IRGRP | S_IROTH;

	return (a->mode & needed) == needed;
}

/* Set *is_private if the entry that c names is private, and else leave it.
 * Returns a TALLY_E* code. */
static int check_path(struct cli *c, bool *is_private)
{
	size_t len = strlen(c->path);

	while (!*is_private) {
		struct tally_attr attr;
		const int err = cli_read_attr(
		    c, c->space, tally_bytes(c->path, len), &attr);

		if (err && err != TALLY_ENOTFOUND && err != TALLY_ENOTDIR)
			return err;
		*is_private = !err && !is_public(&attr);
		if (!len)
			break;
		len = tally_path_parent(tally_bytes(c->path, len));
	}
	return 0;
}

/* Determine whether the entry that c names is private. As for reading a past
 * state, both the modes of that time and the present ones count. */
static int find_privacy(struct cli *c, bool *out_is_private)
{
	const char *at = c->given[CLI_AT];
	int err;

	*out_is_private = false;
	err = check_path(c, out_is_private);
	if (!err && at) {
		c->given[CLI_AT] = NULL;
		err = check_path(c, out_is_private);
		c->given[CLI_AT] = at;
	}
	return err ? cli_fail(c, c->name, err, c->response.error.text)
		   : CLI_DONE;
}

bool cli_is_private_file(int fd)
{
	struct stat st;

	/* The mode of a pipe says nothing about its contents. */
	return fstat(fd, &st) == 0 && S_ISREG(st.st_mode) &&
	       !is_public(&(struct tally_attr){.mode = st.st_mode});
}

void cli_report_narrowed(const struct cli *c, const char *copy, mode_t mode)
{
	if (!c->given[CLI_JSON])
		(void)fprintf(stderr,
		    "tally: %s has the mode %04o, because its source is private\n",
		    copy, (unsigned)mode);
}

int cli_get_file(struct cli *c, const char *file)
{
	struct tally_attr attr;
	const int err = entry_stat(c, &attr);
	bool is_private;
	int status;

	if (err)
		return cli_fail(c, c->name, err, c->response.error.text);
	status = find_privacy(c, &is_private);
	if (status)
		return status;
	return entry_fetch(
	    c, file, attr.mode & 0777 & ~cli_umask(), is_private);
}

/* Check the entry that c names before it receives private contents. An existing
 * one keeps its mode, so it must be private already; that mode replaces
 * *out_mode. */
static int check_destination(struct cli *c, bool *out_is_new, mode_t *out_mode)
{
	struct tally_attr attr;
	const int err = entry_stat(c, &attr);
	bool is_private;
	int status;

	*out_is_new = err == TALLY_ENOTFOUND;
	if (*out_is_new)
		return CLI_DONE;
	if (err)
		return cli_fail(c, c->name, err, c->response.error.text);
	status = find_privacy(c, &is_private);
	if (status)
		return status;
	if (is_private) {
		*out_mode = attr.mode;
		return CLI_DONE;
	}
	return cli_fail(c, c->name, TALLY_EPERM,
	    "the source is private, but every user can read this entry; "
	    "restrict it with `tally chmod 600`, or confirm its mode with --perm");
}

int cli_store_file(
    struct cli *c, const struct cli_source *from, const char *ttl)
{
	const mode_t usual = from->mode & 0777 & ~cli_umask();
	mode_t mode = from->is_private ? usual & S_IRWXU : usual;
	char perm[8];
	struct cli_store_opts opts = {.perm = perm, .ttl = ttl};
	int status = CLI_DONE;
	bool is_new = false;
	FILE *in;

	if (from->is_private && !c->given[CLI_PERM])
		status = check_destination(c, &is_new, &mode);
	if (status)
		return status;
	(void)snprintf(perm, sizeof(perm), "%o", mode);
	/* Another user may have created the entry, even since the check. The
	 * daemon then refuses the write, because of its owner. */
	opts.is_perm_strict = from->is_private;
	in = fdopen(dup(from->fd), "r");
	if (!in)
		return cli_fail(c, c->name, TALLY_EIO, strerror(errno));
	status = cli_store(c, in, &opts);
	(void)fclose(in);
	if (!status && is_new && mode != usual)
		cli_report_narrowed(c, c->name, mode);
	return status;
}

/* --- cp */

static int take_name(struct cli *c, const char *word)
{
	struct tally_errmsg msg;

	if (!*word || strcmp(word, "-") == 0)
		return cli_misuse(c, "cp",
		    "expected a name; for standard input or output, use `tally set NAME -` or `tally get NAME`");
	return cli_take_name(c, word, &msg) ? cli_misuse(c, NULL, msg.text)
					    : CLI_DONE;
}

/* Whether word could be a local operand. Of a destination that has a directory,
 * only that directory has to exist. */
static bool exists_locally(const char *word, bool is_destination)
{
	const char *slash = is_destination ? strrchr(word, '/') : NULL;
	char *path = tally_memdup(
	    word, slash ? (size_t)(slash + 1 - word) : strlen(word));
	struct stat st;
	const bool exists = lstat(path, &st) == 0;

	free(path);
	return exists;
}

/* Refuse word, by which c names an entry, if it could also be a local path.
 * other is the other operand. */
static int check_unambiguous(const struct cli *c, const char *word,
    bool is_destination, const char *other)
{
	char *text;
	int status;

	/* Only one operand can be local. */
	if (*word == '/' || cli_is_local(other) ||
	    !exists_locally(word, is_destination))
		return CLI_DONE;
	text = tally_format(
	    "this could also be local; write ./%s for the local path, or /%s/%s for the entry",
	    word, tally_space_name(c->space), word);
	status = cli_misuse(c, word, text);
	free(text);
	return status;
}

/* Store a file as the entry to. */
static int copy_in(struct cli *c, const struct cli_source *from, const char *to)
{
	int status = take_name(c, to);

	c->given[CLI_AT] = NULL; /* it applies only to the source */
	if (!status)
		status = cli_store_file(c, from, NULL);
	return status || !c->given[CLI_JSON] ? status : cli_print_response(c);
}

/* Copy the entry that c names, which has this mode, to a file or an entry. */
static int copy_out(struct cli *c, mode_t mode, const char *to)
{
	struct tally_errmsg msg;
	char file[32];
	struct cli_source from = {.mode = mode};
	int status;

	if (cli_is_local(to))
		return cli_get_file(c, to);
	status = find_privacy(c, &from.is_private);
	if (status)
		return status;
	if (tally_file_scratch(NULL, tally_tmpdir(), &from.fd, &msg))
		return cli_fail(c, NULL, TALLY_EIO, msg.text);
	(void)snprintf(file, sizeof(file), "/proc/self/fd/%d", from.fd);
	status = entry_fetch(c, file, 0600, false);
	if (!status)
		status = copy_in(c, &from, to);
	(void)close(from.fd);
	return status;
}

static int copy_local(struct cli *c, const char *from, const char *to)
{
	struct tally_errmsg msg;
	struct stat st;
	int fd, status;

	if (c->given[CLI_AT] || cli_is_local(to))
		return cli_misuse(c, from,
		    c->given[CLI_AT]
			? "--at does not apply to a local file"
			: "both operands are local; an entry begins with /keys, /blobs or /cache");
	if (tally_file_open(NULL, from, O_RDONLY, &fd, &msg))
		return cli_fail(c, NULL, TALLY_EIO, msg.text);
	if (fstat(fd, &st) < 0)
		status = cli_fail(c, from, TALLY_EIO, strerror(errno));
	else if (S_ISDIR(st.st_mode))
		status = cli_fail(c, from, TALLY_EISDIR,
		    "this is a directory; use `tally import DIR PREFIX`");
	else
		status = copy_in(c,
		    &(struct cli_source){
			fd, st.st_mode, cli_is_private_file(fd)},
		    to);
	(void)close(fd);
	return status;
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
	if (err == TALLY_ENOTFOUND && *from != '/' && access(from, F_OK) == 0) {
		(void)tally_fail(&msg, 0,
		    "no such entry; to copy the local file, write ./%s", from);
		return cli_fail(c, c->name, err, msg.text);
	}
	if (err)
		return cli_fail(c, c->name, err, c->response.error.text);
	if (attr.kind != TALLY_KIND_DIR) {
		status = check_unambiguous(c, from, false, to);
		return status ? status : copy_out(c, attr.mode, to);
	}
	if (cli_is_local(to))
		(void)tally_fail(&msg, 0,
		    "this is a directory; use `tally export %s %s`", to,
		    c->name);
	else
		(void)tally_fail(&msg, 0,
		    "this is a directory; use `tally export - %s | tally import - %s`",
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

	if (!status && !cli_is_local(to))
		status = check_unambiguous(c, to, true, from);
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
		    "this is too large to edit; use `tally get` and `tally set`");
	status = entry_fetch(c, file, 0600, false);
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
	struct tally_errmsg msg;
	bool is_needed = false;
	int status;

	if (tally_path_check(tally_bytes_str(c->path))) {
		status =
		    cli_misuse(c, c->name, "this is not the name of a file");
	} else if (tally_tmpdir_check(&msg)) {
		status = cli_fail(c, NULL, TALLY_EIO, msg.text);
	} else if (!mkdtemp(dir)) {
		status = cli_fail(c, dir, TALLY_EIO, strerror(errno));
	} else {
		/* The editor chooses its mode by the last component. */
		file = tally_format("%s/%s", dir, slash ? slash + 1 : c->path);
		status = edit(c, file, &is_needed);
	}
	if (is_needed)
		(void)fprintf(stderr,
		    "tally: your text is in %s; to store it regardless, run: tally set %s - <%s\n",
		    file, c->name, file);
	else if (file)
		(void)tally_file_remove_tree(NULL, dir, NULL);
	free(file);
	free(dir);
	return status;
}
