// SPDX-License-Identifier: Apache-2.0
/* `tally export`: converts a dump into a tar archive or a directory tree. */
#include <config.h>

#include "cli/tree/bulk.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/libarchive.h"
#include "base/mem.h"

struct export_job {
	struct cli *cli;
	mode_t mask; /* the bits to clear from modes in a directory */
	const char *path;
	char *prefix;
	struct tally_new_file file; /* the archive file, if file.fd is not -1 */
	bool is_directory;
	struct stat top;  /* what the directory becomes at the end */
	bool has_top;     /* the prefix has a record, which top describes */
	bool is_private;  /* the directory has been closed to other users */
	bool is_enclosed; /* a directory above the prefix keeps users out */
	uid_t insider;    /* who may pass all such directories */
	bool has_failed;  /* further output is discarded */
	bool has_warned;  /* that links cannot be marked */
	struct archive *archive;
	struct archive_entry *entry;
	uint64_t entries;
};

static int fail_system(const struct export_job *x)
{
	return cli_fail(
	    x->cli, x->path, tally_err_from_errno(errno), strerror(errno));
}

static la_ssize_t on_write(
    struct archive *a, void *arg, const void *data, size_t len)
{
	const struct export_job *x = arg;
	const int fd = x->file.fd < 0 ? STDOUT_FILENO : x->file.fd;
	int err =
	    x->has_failed ? 0 : tally_file_write(fd, tally_bytes(data, len));

	if (err)
		libarchive.set_error(
		    a, tally_err_errno(err), "cannot be written");
	return err ? -1 : (la_ssize_t)len;
}

static int fail_archive(const struct export_job *x, struct tally_bytes name)
{
	const char *text = libarchive.error_string(x->archive);
	const int sys = libarchive.error_number(x->archive);
	char *why = tally_format("%s%s%s", text ? text : "cannot be written",
	    sys > 0 ? ": " : "", sys > 0 ? strerror(sys) : "");
	const int status = bulk_fail(
	    x->cli, name.len ? name : tally_bytes_str(x->path), TALLY_EIO, why);

	free(why);
	return status;
}

/* --- The directories above the prefix */

static int walk_ancestors(struct export_job *x)
{
	for (size_t len = 0; x->prefix[len];
	     len += strcspn(x->prefix + len, "/") + 1) {
		struct tally_attr attr;
		const int err = cli_read_attr(x->cli, bulk_space(x->cli),
		    tally_path_trim(tally_bytes(x->prefix, len)), &attr);

		if (err == TALLY_ENOTFOUND || err == TALLY_ENOTDIR)
			break; /* the dump reports it */
		if (err)
			return cli_fail(x->cli, x->cli->subject, err,
			    x->cli->response.error.text);
		if ((attr.mode & 011) == 011)
			continue;
		x->insider = x->is_enclosed && x->insider != attr.uid
				 ? geteuid()
				 : attr.uid;
		x->is_enclosed = true;
	}
	return CLI_DONE;
}

/* For a past state, both the modes of that time and the present ones count. */
static int examine_ancestors(struct export_job *x)
{
	const char *at = x->cli->given[CLI_AT];
	int status = walk_ancestors(x);

	if (status || !at)
		return status;
	x->cli->given[CLI_AT] = NULL;
	status = walk_ancestors(x);
	x->cli->given[CLI_AT] = at;
	return status;
}

/* The copy lacks the directories above the prefix, so its top takes over their
 * protection. */
static void enclose_top(struct export_job *x)
{
	const uid_t owner =
	    x->top.st_uid == x->insider ? x->insider : geteuid();

	if (!x->is_enclosed ||
	    (!(x->top.st_mode & 077) && x->top.st_uid == owner))
		return;
	x->top.st_mode &= ~(mode_t)077;
	x->top.st_uid = owner;
	(void)fprintf(stderr,
	    "tally: the copy is closed to other users, because a directory above %s is private\n",
	    x->prefix);
}

/* --- Entries */

static void set_time(struct archive_entry *e, int64_t ns)
{
	const int64_t seconds = ns / NS_PER_S - (ns % NS_PER_S < 0);

	libarchive.entry_set_mtime(
	    e, (time_t)seconds, (long)((ns % NS_PER_S + NS_PER_S) % NS_PER_S));
}

static void describe(const struct export_job *x, const struct dump_record *r)
{
	static const unsigned types[] = {[TALLY_KIND_FILE] = AE_IFREG,
	    [TALLY_KIND_DIR] = AE_IFDIR,
	    [TALLY_KIND_SYMLINK] = AE_IFLNK,
	    [TALLY_KIND_FIFO] = AE_IFIFO};
	struct archive_entry *e = libarchive.entry_clear(x->entry);
	const size_t skip = strlen(x->prefix);
	char *text = r->key.len > skip
			 ? tally_memdup(r->key.p + skip, r->key.len - skip)
			 : tally_strdup(".");
	struct tally_bytes name, value;

	libarchive.entry_copy_pathname(e, text);
	free(text);
	libarchive.entry_set_filetype(e, types[r->kind]);
	libarchive.entry_set_perm(e, (mode_t)r->mode);
	libarchive.entry_set_uid(e, (la_int64_t)r->uid);
	libarchive.entry_set_gid(e, (la_int64_t)r->gid);
	set_time(e, r->mtime_ns);
	if (r->kind == TALLY_KIND_FILE)
		libarchive.entry_set_size(
		    e, (la_int64_t)(r->size + r->value.len));
	if (r->kind == TALLY_KIND_SYMLINK) {
		text = tally_memdup(r->value.p, r->value.len);
		libarchive.entry_copy_symlink(e, text);
		free(text);
	}
	for (size_t at = 0; entry_xattr_next(r->xattrs, &at, &name, &value);) {
		text = tally_memdup(name.p, name.len);
		libarchive.entry_xattr_add_entry(e, text, value.p, value.len);
		free(text);
	}
}

static bool is_top(const struct export_job *x, const struct dump_record *r)
{
	return r->type == DUMP_ENTRY && r->kind == TALLY_KIND_DIR &&
	       tally_bytes_eq(
		   r->key, tally_path_trim(tally_bytes_str(x->prefix)));
}

/* Returns false, with errno, on failure. A mount marks its links itself. */
static bool set_mark(const char *name)
{
	return lgetxattr(name, TALLY_FILE_STORE_MARK, NULL, 0) >= 0 ||
	       lsetxattr(name, TALLY_FILE_STORE_MARK, "", 0, 0) == 0;
}

static void warn_of_unmarked(struct export_job *x, int error)
{
	if (x->has_warned)
		return;
	x->has_warned = true;
	(void)fprintf(stderr,
	    "tally: warning: cannot mark the links and FIFOs in %s as exported (%s); "
	    "check them before you write there as root\n",
	    x->path, strerror(error));
}

/* Keep later commands from taking the entry for root's own. Only root can set
 * the mark, and only on a file system with extended attributes. */
static int mark_entry(struct export_job *x, const struct dump_record *r)
{
	const size_t skip = strlen(x->prefix);
	char *name = tally_memdup(r->key.p + skip, r->key.len - skip);
	const int error = set_mark(name) ? 0 : errno;
	struct tally_errmsg msg;
	int err = 0;

	if (error == ENOTSUP || error == EPERM) { /* EPERM: in a container */
		warn_of_unmarked(x, error);
	} else if (error) {
		err = tally_fail_errno(&msg, "mark", "the entry as exported");
		(void)unlink(name);
	}
	free(name);
	return err ? bulk_fail(x->cli, r->key, err, msg.text) : CLI_DONE;
}

/* A link could redirect root, and a FIFO could block it. */
static bool needs_mark(const struct dump_record *r)
{
	return geteuid() == 0 &&
	       (r->kind == TALLY_KIND_SYMLINK || r->kind == TALLY_KIND_FIFO);
}

static int write_header(struct export_job *x, const struct dump_record *r)
{
	int rc;

	if (is_top(x, r) && x->is_directory)
		return CLI_DONE;
	if (r->key.len <= strlen(x->prefix) && !is_top(x, r))
		return bulk_fail(x->cli, r->key, TALLY_EIO,
		    "the daemon sent a key outside the prefix");
	if (r->kind > TALLY_KIND_FIFO) {
		(void)bulk_fail(x->cli, r->key, TALLY_ENOTSUP,
		    "skipped, because sockets and devices are not exported");
		return CLI_DONE;
	}
	if (libarchive.write_finish_entry(x->archive) != ARCHIVE_OK)
		return fail_archive(x, tally_bytes(NULL, 0));
	describe(x, r);
	if (x->is_directory)
		libarchive.entry_set_perm(x->entry, (mode_t)r->mode & ~x->mask);
	if (is_top(x, r)) {
		libarchive.entry_set_perm(x->entry, x->top.st_mode & 07777);
		libarchive.entry_set_uid(x->entry, x->top.st_uid);
	}
	rc = libarchive.write_header(x->archive, x->entry);
	if (rc == ARCHIVE_OK && x->is_directory && needs_mark(r))
		return mark_entry(x, r);
	/* A name that is not UTF-8 is archived unchanged, with a warning. */
	return rc == ARCHIVE_OK || (rc == ARCHIVE_WARN && !x->is_directory)
		   ? CLI_DONE
		   : fail_archive(x, r->key);
}

/* An archive has no top if the prefix has no record. Add one if it must keep
 * other users out. */
static int write_missing_top(struct export_job *x)
{
	const struct dump_record top = {.type = DUMP_ENTRY,
	    .kind = TALLY_KIND_DIR,
	    .key = tally_path_trim(tally_bytes_str(x->prefix)),
	    .gid = getegid(),
	    .mtime_ns = tally_clock_real_ns()};

	if (x->has_top || !x->is_enclosed)
		return CLI_DONE;
	x->top = (struct stat){.st_mode = 0755, .st_uid = x->insider};
	enclose_top(x);
	return write_header(x, &top);
}

/* --- Destinations */

static bool ends_with(const char *text, const char *suffix)
{
	const size_t len = strlen(text), n = strlen(suffix);

	return len >= n && strcmp(text + len - n, suffix) == 0;
}

static int check_empty(const struct export_job *x)
{
	const struct dirent *d;
	unsigned names = 0;
	DIR *dir = opendir(".");

	if (!dir)
		return fail_system(x);
	while ((d = readdir(dir)))
		names += strcmp(d->d_name, ".") && strcmp(d->d_name, "..");
	(void)closedir(dir);
	return names ? cli_fail(x->cli, x->path, TALLY_ENOTEMPTY,
			   "the directory is not empty; export to a new one")
		     : CLI_DONE;
}

/* Remove an ACL of the working directory. Returns false, with errno, if it may
 * remain. */
static bool remove_acl(const char *name)
{
	return removexattr(".", name) == 0 || errno == ENODATA ||
	       errno == ENOTSUP;
}

/* An ACL would extend the group's rights to other users. */
static int drop_acls(const struct export_job *x)
{
	struct tally_errmsg msg;
	int err;

	if (remove_acl("system.posix_acl_default") &&
	    (!x->has_top || remove_acl("system.posix_acl_access")))
		return CLI_DONE;
	err = tally_fail_errno(&msg, "remove the ACL of", x->path);
	return cli_fail(x->cli, NULL, err, msg.text);
}

static bool adds_reader(const struct stat *dir, const struct stat *wanted)
{
	if (dir->st_mode & ~wanted->st_mode & 055)
		return true;
	/* Its owner can enter it whatever its mode. */
	return dir->st_uid != 0 && dir->st_uid != wanted->st_uid &&
	       !(wanted->st_mode & S_IXOTH);
}

/* Close the working directory to other users until the export ends, so that
 * they can neither read it early nor plant a link. */
static int make_private(struct export_job *x, bool is_new)
{
	const mode_t mask = umask(0);
	struct stat st;

	(void)umask(mask);
	if (stat(".", &st))
		return fail_system(x);
	if (!x->has_top) {
		x->top = st;
		x->top.st_mode |= is_new ? 0777 & ~mask : 0;
		enclose_top(x);
	}
	x->is_private = (geteuid() || !chown(".", 0, (gid_t)-1)) &&
			!chmod(".", (st.st_mode & S_ISGID) | 0700);
	if (x->is_private)
		return drop_acls(x);
	/* An ordinary user may fill another's directory, if neither its mode
	 * nor its owner adds a reader. */
	if (geteuid() && !adds_reader(&st, &x->top))
		return CLI_DONE;
	return cli_fail(x->cli, x->path, TALLY_EPERM,
	    "the directory cannot be made private; export to a new one");
}

static int finish_directory(const struct export_job *x)
{
	const struct timespec times[] = {{0, UTIME_OMIT}, x->top.st_mtim};
	const mode_t mask = x->has_top ? x->mask : 0;

	if (x->has_top && utimensat(AT_FDCWD, ".", times, 0))
		return fail_system(x);
	if (!geteuid() && chown(".", x->top.st_uid, x->top.st_gid))
		return fail_system(x);
	if (chmod(".", x->top.st_mode & 07777 & ~mask))
		return fail_system(x);
	return CLI_DONE;
}

/* Make the destination the working directory. It must be empty, so nothing in
 * it can be overwritten or redirect a write. */
static int open_directory(struct export_job *x)
{
	struct tally_errmsg msg;
	struct tally_dir dir;
	int status, err = tally_dir_create(NULL, x->path, &msg);
	const bool is_new = !err;

	if (!err || err == TALLY_EEXIST)
		err = tally_dir_open(NULL, x->path, &dir, &msg);
	if (err)
		return cli_fail(x->cli, NULL, err, msg.text);
	status = fchdir(dir.fd) ? fail_system(x) : check_empty(x);
	tally_dir_close(&dir);
	if (status || (status = make_private(x, is_new)) ||
	    (status = check_empty(x)))
		return status;
	x->is_directory = true;
	x->mask = bulk_umask();
	x->archive = libarchive.write_disk_new();
	tally_assert(x->archive);
	(void)libarchive.write_disk_set_options(x->archive,
	    ARCHIVE_EXTRACT_PERM | ARCHIVE_EXTRACT_TIME |
		ARCHIVE_EXTRACT_XATTR | ARCHIVE_EXTRACT_SECURE_SYMLINKS |
		ARCHIVE_EXTRACT_SECURE_NODOTDOT |
		ARCHIVE_EXTRACT_SECURE_NOABSOLUTEPATHS |
		(geteuid() ? 0 : ARCHIVE_EXTRACT_OWNER));
	return CLI_DONE;
}

static int fail_replace(
    const struct export_job *x, const char *why, bool is_gzip, bool is_zstd)
{
	char *prefix = tally_format(
	    "/%s/%s", tally_space_name(bulk_space(x->cli)), x->prefix);
	struct cli_redirection r = {.command = "export -",
	    .operand = prefix,
	    .path = x->path,
	    .is_private = true};
	int status;

	if (is_gzip)
		r.filter = "gzip";
	if (is_zstd)
		r.filter = "zstd";
	status = cli_fail_replace(x->cli, why, &r);
	free(prefix);
	return status;
}

static int open_output(struct export_job *x)
{
	const bool is_stdout = strcmp(x->path, "-") == 0;
	const bool is_gzip =
	    ends_with(x->path, ".tar.gz") || ends_with(x->path, ".tgz");
	const bool is_zstd = ends_with(x->path, ".tar.zst");
	struct tally_errmsg msg;
	int err;

	if (!is_stdout && !is_gzip && !is_zstd && !ends_with(x->path, ".tar"))
		return open_directory(x);
	if (is_stdout && isatty(STDOUT_FILENO))
		return cli_misuse(
		    x->cli, "-", "refusing to write an archive to a terminal");
	err = is_stdout
		  ? 0
		  : tally_new_file_open_output(x->path, 0600, &x->file, &msg);
	if (err == TALLY_EEXIST)
		return fail_replace(x, msg.text, is_gzip, is_zstd);
	if (err)
		return cli_fail(x->cli, NULL, err, msg.text);
	/* The names in a pax header are UTF-8. */
	(void)setlocale(LC_CTYPE, "C.UTF-8");
	x->archive = libarchive.write_new();
	tally_assert(x->archive);
	if (libarchive.write_set_format_pax(x->archive) ||
	    libarchive.write_set_format_option(
		x->archive, "pax", "xattrheader", "SCHILY") ||
	    (is_gzip && libarchive.write_add_filter_gzip(x->archive)) ||
	    (is_zstd && libarchive.write_add_filter_zstd(x->archive)) ||
	    libarchive.write_set_bytes_in_last_block(x->archive, 1) ||
	    libarchive.write_open(x->archive, x, NULL, on_write, NULL))
		return fail_archive(x, tally_bytes(NULL, 0));
	return write_missing_top(x);
}

/* Complete the output. After a failure, an archive file is removed. */
static int close_output(struct export_job *x, int status)
{
	struct tally_errmsg msg;
	int err;

	if (!status &&
	    (libarchive.write_finish_entry(x->archive) != ARCHIVE_OK ||
		libarchive.write_close(x->archive) != ARCHIVE_OK))
		status = fail_archive(x, tally_bytes(NULL, 0));
	if (status && x->is_directory)
		(void)cli_fail(
		    x->cli, x->path, TALLY_EIO, "the export is incomplete");
	/* Omit the end-of-archive marker, so that a reader notices
	 * the failure. */
	x->has_failed = status != CLI_DONE;
	(void)libarchive.write_free(x->archive);
	if (x->is_private && finish_directory(x) && !status)
		status = CLI_REFUSED;
	if (x->file.fd < 0)
		return status;
	if (!status && (err = tally_new_file_commit(&x->file, &msg)))
		status = cli_fail(x->cli, NULL, err, msg.text);
	tally_new_file_discard(&x->file);
	return status;
}

static int on_record(
    const struct dump_record *r, struct tally_bytes text, void *arg)
{
	struct export_job *x = arg;
	int status = CLI_DONE;

	(void)text;
	/* Opening a directory changes the working directory, so it waits until
	 * the socket, whose path may be relative, has been connected. */
	if (r->type == DUMP_HEADER || (r->type == DUMP_END && *x->prefix))
		return CLI_DONE;
	if (is_top(x, r)) {
		describe(x, r);
		x->top = *libarchive.entry_stat(x->entry);
		x->has_top = true;
		enclose_top(x);
	}
	if (!x->archive && (status = open_output(x)))
		return status;
	if (r->type == DUMP_ENTRY) {
		x->entries++;
		status = write_header(x, r);
	}
	if (status || !r->value.len || r->kind == TALLY_KIND_SYMLINK)
		return status;
	return libarchive.write_data(x->archive, r->value.p, r->value.len) ==
		       (la_ssize_t)r->value.len
		   ? CLI_DONE
		   : fail_archive(x, r->key);
}

/* `tally export app >FILE` would copy every key into the directory app. */
static int check_operands(const struct cli *c)
{
	const char *word = c->args[0];
	struct tally_errmsg msg;

	if (c->n_args > 1 || strcmp(word, "-") == 0 || !cli_is_entry(c, word))
		return bulk_check_order(c, 0, false);
	(void)tally_fail(&msg, 0,
	    "the first operand is the destination; "
	    "use `tally export DIR %s` or `tally dump %s >FILE`, or for everything `tally export ./%s`",
	    word, word, word + (*word == '/'));
	return cli_misuse(c, word, msg.text);
}

int cli_export(struct cli *c)
{
	struct export_job x = {.cli = c, .path = c->args[0], .file.fd = -1};
	struct tally_errmsg msg;
	int status = check_operands(c);

	if (!status && libarchive_load(&msg))
		return cli_fail(c, NULL, TALLY_ENOTSUP, msg.text);
	if (status || !(x.prefix = bulk_directory(c)))
		return CLI_USAGE;
	x.entry = libarchive.entry_new();
	tally_assert(x.entry);
	status = examine_ancestors(&x);
	cli_begin(c, "dump");
	call_put_text(&c->call, "prefix", x.prefix);
	cli_put_space(c, bulk_space(c));
	if (!status)
		status = bulk_fetch(c, on_record, &x);
	if (!status && !x.entries && *x.prefix)
		status = cli_fail(c, c->name, TALLY_ENOTFOUND,
		    "there are no entries below this directory");
	status = close_output(&x, status);
	if (!status && !c->given[CLI_JSON]) {
		(void)fprintf(stderr,
		    "tally: exported %" PRIu64 " %s of /%s/%s to %s\n",
		    x.entries, x.entries == 1 ? "entry" : "entries",
		    tally_space_name(bulk_space(c)), x.prefix,
		    strcmp(x.path, "-") ? x.path : "standard output");
	} else if (!status && strcmp(x.path, "-") != 0) {
		struct json_writer w;

		cli_document_begin(&w);
		json_u64(&w, "exported", x.entries);
		status = cli_document_print(c, &w);
	}
	libarchive.entry_free(x.entry);
	free(x.prefix);
	return status;
}
