// SPDX-License-Identifier: Apache-2.0
/* `tally import`. libarchive reads both directories and tar archives.
 *
 * The input is untrusted. Names are validated as keys, so none can leave the
 * prefix, and the store never resolves symbolic links, so no entry can be
 * written through one. */
#include <config.h>

#include "cli/tree/bulk.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdckdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/libarchive.h"
#include "base/mem.h"

enum { READ_BYTES = 64 << 10 };

struct import {
	struct cli *cli;
	struct loader *loader;
	const char *path; /* NULL: standard input */
	bool is_directory;
	char *top; /* "DIR/.", with which every name in a directory starts */
	char *prefix;
	struct archive *archive;
	struct tally_bytes name; /* of the current member, as in the input */
	struct tally_buf key, value, xattrs;
	uint8_t block[READ_BYTES];
};

static int refuse(const struct import *im, const char *text)
{
	return bulk_fail(im->cli, im->name, TALLY_EINVAL, text);
}

static int fail_archive(const struct import *im)
{
	const char *text = libarchive.error_string(im->archive);
	const int sys = libarchive.error_number(im->archive);
	char *why = tally_format("%s%s%s", text ? text : "cannot be read",
	    sys > 0 && sys != EILSEQ ? ": " : "",
	    sys > 0 && sys != EILSEQ ? strerror(sys) : "");
	const int status = bulk_fail(im->cli, im->name, TALLY_EIO, why);

	free(why);
	return status;
}

/* Build the key of the current member. */
static int take_key(struct import *im)
{
	struct tally_bytes rest = im->name;
	struct tally_errmsg msg;

	if (im->is_directory &&
	    tally_bytes_starts(rest, tally_bytes_str(im->top)))
		rest = tally_bytes(
		    rest.p + strlen(im->top), rest.len - strlen(im->top));
	else if (rest.len && *rest.p == '/')
		return refuse(im, "the archive contains an absolute name");
	tally_buf_reset(&im->key);
	tally_buf_str(&im->key, im->prefix);
	while (rest.len) {
		const struct tally_bytes part = tally_bytes_cut(&rest, '/');

		if (!part.len || tally_bytes_eq(part, tally_bytes_str(".")))
			continue;
		tally_buf_put(&im->key, part.p, part.len);
		tally_buf_u8(&im->key, '/');
	}
	if (im->key.err)
		return refuse(im, tally_err_text(im->key.err));
	im->key.len -= im->key.len > 0;
	return im->key.len && dump_check_key(tally_buf_bytes(&im->key), &msg)
		   ? refuse(im, msg.text)
		   : CLI_DONE;
}

static int take_xattrs(struct import *im, struct archive_entry *e)
{
	const char *name;
	const void *value;
	size_t len;

	tally_buf_reset(&im->xattrs);
	(void)libarchive.entry_xattr_reset(e);
	while (
	    libarchive.entry_xattr_next(e, &name, &value, &len) == ARCHIVE_OK) {
		struct tally_buf block = tally_buf(SIZE_MAX);
		int err;

		if (!dump_has_xattr(tally_bytes_str(name)))
			continue;
		err = entry_xattr_set(tally_buf_bytes(&im->xattrs),
		    tally_bytes_str(name), tally_bytes(len ? value : "", len),
		    &block);
		tally_buf_fini(&im->xattrs);
		im->xattrs = block;
		if (err)
			return refuse(
			    im, "its extended attributes are too large");
	}
	return CLI_DONE;
}

static int take_type(
    struct import *im, struct archive_entry *e, struct dump_record *r)
{
	const char *target = libarchive.entry_symlink(e);

	if (libarchive.entry_hardlink(e))
		return refuse(im,
		    "hard links are not imported; create the archive with tar --hard-dereference");
	switch (libarchive.entry_filetype(e)) {
	case AE_IFREG:
		r->kind = TALLY_KIND_FILE;
		r->mode &= ~(uint64_t)(S_ISUID | S_ISGID);
		return CLI_DONE;
	case AE_IFDIR:
		r->kind = TALLY_KIND_DIR;
		return CLI_DONE;
	case AE_IFLNK:
		r->kind = TALLY_KIND_SYMLINK;
		r->value = tally_bytes_str(target ? target : "");
		return r->value.len && r->value.len < PATH_MAX
			   ? CLI_DONE
			   : refuse(im, "the link target is empty or too long");
	case AE_IFIFO:
		r->kind = TALLY_KIND_FIFO;
		return CLI_DONE;
	case AE_IFSOCK:
		r->kind = TALLY_KIND_SOCKET;
		return CLI_DONE;
	default:
		return refuse(im, "device nodes are not imported");
	}
}

static int take_attributes(
    struct import *im, struct archive_entry *e, struct dump_record *r)
{
	r->has = DUMP_HAS_MODE | DUMP_HAS_MTIME;
	if (ckd_mul(&r->mtime_ns, libarchive.entry_mtime(e), NS_PER_S) ||
	    ckd_add(&r->mtime_ns, r->mtime_ns, libarchive.entry_mtime_nsec(e)))
		return refuse(im, "its modification time is out of range");
	if (geteuid()) /* as in tar(1), only root restores owners */
		return CLI_DONE;
	r->has |= DUMP_HAS_OWNER;
	r->uid = (uint64_t)libarchive.entry_uid(e);
	r->gid = (uint64_t)libarchive.entry_gid(e);
	return r->uid < UINT32_MAX && r->gid < UINT32_MAX
		   ? CLI_DONE
		   : refuse(im, "its owner or group is out of range");
}

/* Read size bytes, into im->value for a key and into the loader for a blob. */
static int read_contents(struct import *im, uint64_t size, bool is_blob)
{
	int status = CLI_DONE;

	tally_buf_reset(&im->value);
	while (!status && size) {
		const la_ssize_t n = libarchive.read_data(im->archive,
		    im->block, size < READ_BYTES ? (size_t)size : READ_BYTES);

		if (n <= 0)
			return n ? fail_archive(im)
				 : refuse(im, "the file is truncated");
		size -= (uint64_t)n;
		if (is_blob)
			status =
			    loader_add(&(struct dump_record){.type = DUMP_DATA,
					   .value = {im->block, (size_t)n}},
				im->loader);
		else
			tally_buf_put(&im->value, im->block, (size_t)n);
	}
	return im->value.err ? refuse(im, tally_err_text(im->value.err))
			     : status;
}

static int add_file(struct import *im, struct dump_record *r, uint64_t size)
{
	const bool is_blob = dump_is_blob(r);
	int status;

	if (size > (is_blob ? BLOB_SIZE_MAX : TALLY_VALUE_HARD_MAX))
		return refuse(im,
		    is_blob
			? "the file is too large for a blob"
			: "the file is too large for a key; import it below /blobs");
	r->size = is_blob ? size : 0;
	/* libarchive notices a truncated archive when it skips the data. */
	if (loader_is_checking(im->loader))
		return loader_add(r, im->loader);
	status = is_blob ? loader_add(r, im->loader) : CLI_DONE;
	if (!status)
		status = read_contents(im, size, is_blob);
	r->value = tally_buf_bytes(&im->value);
	return status || is_blob ? status : loader_add(r, im->loader);
}

/* Without a prefix, the destination is the top of the namespace, which others
 * share. It changes only to protect the input, and only if it is empty. */
static int add_root(struct import *im, const struct dump_record *r)
{
	struct cli *c = im->cli;
	int status;

	if ((r->mode & 05) == 05 || loader_is_checking(im->loader))
		return CLI_DONE;
	cli_begin(c, "fs_list");
	cli_put_space(c, r->space);
	call_put_number(&c->call, "limit", 1);
	status = cli_send(c, NULL);
	if (status)
		return status;
	return cJSON_GetArraySize(cJSON_GetObjectItem(cli_json(c), "entries"))
		   ? loader_check_private(c, r, "has other entries")
		   : loader_add(r, im->loader);
}

static int add_member(struct import *im, struct archive_entry *e)
{
	const char *name = libarchive.entry_pathname(e);
	struct dump_record r = {.space = bulk_space(im->cli),
	    .mode = libarchive.entry_perm(e) & 07777};
	int status;

	if (!name)
		return refuse(im, "a member has no valid name");
	im->name = tally_bytes_str(name);
	status = take_key(im);
	if (!status)
		status = take_type(im, e, &r);
	if (!status)
		status = take_attributes(im, e, &r);
	if (!status)
		status = take_xattrs(im, e);
	if (status)
		return status;
	if (im->key.len <= strlen(im->prefix) && r.kind != TALLY_KIND_DIR)
		return refuse(im, "the name is not valid for a file");
	r.key = tally_buf_bytes(&im->key);
	r.xattrs = tally_buf_bytes(&im->xattrs);
	if (!r.key.len)
		return add_root(im, &r);
	return r.kind == TALLY_KIND_FILE
		   ? add_file(im, &r, (uint64_t)libarchive.entry_size(e))
		   : loader_add(&r, im->loader);
}

static int open_input(struct import *im, FILE *file)
{
	struct archive *a = im->archive = im->is_directory
					      ? libarchive.read_disk_new()
					      : libarchive.read_new();

	tally_assert(a);
	if (im->is_directory) {
		(void)libarchive.read_disk_set_symlink_physical(a);
		(void)libarchive.read_disk_set_behavior(
		    a, ARCHIVE_READDISK_NO_ACL | ARCHIVE_READDISK_NO_FFLAGS |
			   ARCHIVE_READDISK_NO_SPARSE);
		return libarchive.read_disk_open(a, im->top);
	}
	(void)libarchive.read_support_format_tar(a);
	(void)libarchive.read_support_filter_gzip(a);
	(void)libarchive.read_support_filter_bzip2(a);
	(void)libarchive.read_support_filter_xz(a);
	(void)libarchive.read_support_filter_zstd(a);
	return libarchive.read_open_FILE(a, file);
}

/* libarchive takes a failed fread(3) for the end of the archive. */
static int fail_read(const struct import *im)
{
	return bulk_fail(im->cli, im->name, TALLY_EIO,
	    "a read failed before the end of the archive");
}

static int read_members(struct cli *c, struct loader *l, void *arg)
{
	struct import *im = arg;
	const struct tally_bytes input =
	    tally_bytes_str(im->path ? im->path : "standard input");
	struct archive_entry *e;
	FILE *file = stdin;
	bool may_be_dump;
	int status, rc;

	if (im->path && !im->is_directory &&
	    (status = bulk_open_input(c, im->path, &file)))
		return status;
	may_be_dump = !im->is_directory && dump_may_be_next(file);
	im->loader = l;
	im->name = input;
	if (open_input(im, file) == ARCHIVE_OK)
		status = CLI_DONE;
	else if (ferror(file))
		status = fail_read(im);
	else if (libarchive.error_number(im->archive) != EILSEQ)
		status = fail_archive(im);
	else if (may_be_dump)
		status = refuse(im,
		    "this is not a tar archive; "
		    "use `tally load` for a dump or the JSON of etcd or Consul, or `tally cp` for one file; " DUMP_FLAT_ADVICE);
	else
		status = refuse(im,
		    "this is not a tar archive; use `tally cp` for one file, and decompress a dump first");
	while (!status && (rc = libarchive.read_next_header(im->archive, &e)) !=
			      ARCHIVE_EOF) {
		/* A name that the C locale cannot represent is passed on
		 * unchanged, with a warning. */
		if (rc == ARCHIVE_OK ||
		    (rc == ARCHIVE_WARN &&
			libarchive.error_number(im->archive) == EILSEQ))
			status = add_member(im, e);
		else
			status = fail_archive(im);
		im->name = input;
		if (!status && im->is_directory &&
		    libarchive.read_disk_descend(im->archive) != ARCHIVE_OK)
			status = fail_archive(im);
	}
	if (!status && ferror(file))
		status = fail_read(im);
	(void)libarchive.read_free(im->archive);
	/* Consume the padding in a pipe, or tar would fail with SIGPIPE. */
	if (!status && !im->is_directory && ftello(file) < 0)
		while (fread(im->block, 1, READ_BYTES, file))
			continue;
	if (file != stdin)
		(void)fclose(file);
	return status;
}

int cli_import(struct cli *c)
{
	struct import im = {.cli = c};
	struct tally_errmsg msg;
	struct stat st = {0};
	int fd, err, status;

	if ((status = bulk_check_order(c, 0, true)))
		return status;
	if (libarchive_load(&msg))
		return cli_fail(c, NULL, TALLY_ENOTSUP, msg.text);
	if (strcmp(c->args[0], "-") != 0)
		im.path = c->args[0];
	if (im.path) {
		err = tally_file_open(NULL, im.path, O_PATH, &fd, &msg);
		if (err)
			return cli_fail(c, NULL, err, msg.text);
		(void)fstat(fd, &st);
		(void)close(fd);
	}
	im.prefix = bulk_directory(c);
	if (!im.prefix)
		return CLI_USAGE;
	im.is_directory = S_ISDIR(st.st_mode);
	if (im.is_directory)
		im.top = tally_format("%s/.", im.path);
	tally_buf_init(&im.key, SIZE_MAX);
	tally_buf_init(&im.value, TALLY_VALUE_HARD_MAX);
	status = loader_run(c, read_members, &im,
	    im.is_directory || S_ISREG(st.st_mode), bulk_umask());
	if (!status && !c->given[CLI_JSON])
		(void)fprintf(stderr, "tally: imported %s into /%s/%s\n",
		    im.path ? im.path : "standard input",
		    tally_space_name(bulk_space(c)), im.prefix);
	tally_buf_fini(&im.key);
	tally_buf_fini(&im.value);
	tally_buf_fini(&im.xattrs);
	free(im.top);
	free(im.prefix);
	return status;
}
