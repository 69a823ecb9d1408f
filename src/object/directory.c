/* SPDX-License-Identifier: Apache-2.0
 *
 * The directory backend: one file per object. Several processes or NFS clients
 * can share the directory.
 *
 * Objects are stored in batches, of which object_put() is the smallest. The
 * files of a batch are written in a staging directory (staging.h) and synced,
 * then renamed, and finally their directories are synced. A name therefore
 * never refers to incomplete contents, even after a crash.
 *
 * Every call opens the root by its path, because volumes come and go, and walks
 * from there without following symbolic links. A deletion removes the
 * directories that it empties; a rename that loses its directory to it creates
 * the directory again.
 */
#include <config.h>

#include "object/backend.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "object/staging.h"

#define DIRECTORY (O_RDONLY | O_DIRECTORY | O_CLOEXEC)

enum { RENAME_ATTEMPTS = 100, READ_BYTES = 64 << 10, NUMBER_LEN = 24 };

/* The staged file with the number i is to become names[i]. */
struct batch {
	bool is_open;
	struct staging staging;
	char **names;
	size_t count;
};

struct directory {
	struct object_store base;
	char *root;
	bool root_must_exist;
	bool is_clean; /* staging_clean() has been called */
	uint64_t min_free_bytes;
	struct batch deferred;
};

struct file_writer {
	struct object_writer base;
	struct batch batch;
	char *name;
	int fd;
};

static struct directory *directory_of(struct object_store *s)
{
	return (struct directory *)s;
}

/* Report errno for the object `name`. */
static int fail(const struct directory *d, const char *verb, const char *name,
    struct tally_errmsg *msg)
{
	int sys = errno;

	return tally_fail(msg, tally_err_from_errno(sys), "cannot %s %s/%s: %s",
	    verb, d->root, name, strerror(sys));
}

static void close_quietly(int fd)
{
	int saved = errno;

	if (fd >= 0)
		close(fd);
	errno = saved;
}

/* --- paths */

/* Durably create path and its missing ancestors. */
static int make_root(const char *path, struct tally_errmsg *msg)
{
	char *copy = tally_format("%s/", path);
	int err = 0;

	for (char *p = copy; !err && (p = strchr(p + 1, '/')); *p = '/') {
		*p = '\0';
		if (mkdir(copy, 0700) == 0) {
			char *parent = tally_format("%s/..", copy);

			err = tally_file_sync_dir(parent);
			if (err)
				tally_fail(msg, err, "cannot sync %s: %s",
				    parent, tally_err_text(err));
			free(parent);
		} else if (errno != EEXIST) {
			err = tally_fail_errno(msg, "create directory", copy);
		}
	}
	free(copy);
	return err;
}

static int open_root(const struct directory *d, bool for_writing, int *out,
    struct tally_errmsg *msg)
{
	*out = open(d->root, DIRECTORY);
	if (*out < 0 && errno == ENOENT && for_writing && !d->root_must_exist) {
		int err = make_root(d->root, msg);

		if (err)
			return err;
		*out = open(d->root, DIRECTORY);
	}
	if (*out < 0 && errno == ENOENT)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "directory %s is missing; check that its volume is mounted",
		    d->root);
	return *out < 0 ? tally_fail_errno(msg, "open", d->root) : 0;
}

static const char *base_name(const char *name)
{
	const char *slash = strrchr(name, '/');

	return slash ? slash + 1 : name;
}

/* Open the directory that contains name. Returns -1 with errno set on failure.
 */
static int open_parent(int root, const char *name, bool create)
{
	int fd = openat(root, ".", DIRECTORY);
	const char *slash;

	for (; fd >= 0 && (slash = strchr(name, '/')); name = slash + 1) {
		char *part = tally_memdup(name, (size_t)(slash - name));
		int next = openat(fd, part, DIRECTORY | O_NOFOLLOW);

		if (next < 0 && errno == ENOENT && create &&
		    (mkdirat(fd, part, 0700) == 0 || errno == EEXIST))
			next = openat(fd, part, DIRECTORY | O_NOFOLLOW);
		free(part);
		close_quietly(fd);
		fd = next;
	}
	return fd;
}

/* Sync the directories above name, except for those that are also above
 * `synced`, which may be NULL. Their creator may not have done so yet. */
static int sync_ancestors(int root, const char *name, const char *synced)
{
	char path[OBJECT_NAME_MAX + 1];
	int rc = 0;

	for (size_t len = 0; !rc && name[len]; len++) {
		int fd;

		if ((len > 0 && name[len - 1] != '/') ||
		    (synced && !strncmp(name, synced, len)))
			continue;
		snprintf(path, sizeof(path), "%.*s", (int)len, name);
		fd = open_parent(root, path, false);
		rc = fd >= 0 ? fsync(fd) : errno == ENOENT ? 0 : -1;
		close_quietly(fd);
	}
	return rc;
}

/* --- batches */

static void batch_discard(struct batch *b)
{
	if (b->is_open)
		staging_close(&b->staging);
	for (size_t i = 0; i < b->count; i++)
		free(b->names[i]);
	free(b->names);
	*b = (struct batch){0};
}

/* Create the next file of b, which batch_end_file() adds to it. */
static int batch_begin_file(struct directory *d, struct batch *b,
    const char *name, int *out, struct tally_errmsg *msg)
{
	char number[NUMBER_LEN];
	int root, err = open_root(d, true, &root, msg);

	if (err)
		return err;
	if (!d->is_clean)
		staging_clean(root);
	d->is_clean = true;
	b->is_open = b->is_open || staging_open(&b->staging, root) == 0;
	close_quietly(root);
	if (!b->is_open)
		return fail(d, "create", name, msg);
	snprintf(number, sizeof(number), "%zu", b->count);
	*out = openat(b->staging.fd, number,
	    O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
	return *out < 0 ? fail(d, "create", name, msg) : 0;
}

static int write_file(const struct directory *d, int fd, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	struct statvfs fs;

	/* Some file systems report no size at all. */
	if (d->min_free_bytes && fstatvfs(fd, &fs) == 0 && fs.f_blocks > 0 &&
	    (uint64_t)fs.f_bavail * fs.f_frsize < d->min_free_bytes + data.len)
		return tally_fail(msg, TALLY_EFULL,
		    "cannot write %s/%s: less than %" PRIu64
		    " bytes would remain free on its volume",
		    d->root, name, d->min_free_bytes);
	return tally_file_write(fd, data) ? fail(d, "write", name, msg) : 0;
}

/* Close fd. Its data is written back while the caller continues. */
static int batch_end_file(const struct directory *d, struct batch *b,
    const char *name, int fd, struct tally_errmsg *msg)
{
	(void)sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE);
	if (close(fd))
		return fail(d, "write", name, msg);
	if ((b->count & (b->count - 1)) == 0) /* 0 or a power of two */
		b->names = tally_realloc(
		    b->names, (2 * b->count + 1) * sizeof(*b->names));
	b->names[b->count++] = tally_strdup(name);
	return 0;
}

/* On failure, b is unchanged. */
static int batch_add(struct directory *d, struct batch *b, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	int fd = -1, err = batch_begin_file(d, b, name, &fd, msg);

	if (err)
		return err;
	err = write_file(d, fd, name, data, msg);
	if (!err)
		return batch_end_file(d, b, name, fd, msg);
	close(fd);
	return err;
}

/* Unlike syncfs(2), this reaches FUSE servers and does not wait for the data of
 * other programs. The first call commits the journal for all files. */
static int sync_staged(const struct batch *b, size_t i)
{
	char number[NUMBER_LEN];
	int fd, rc;

	snprintf(number, sizeof(number), "%zu", i);
	fd = openat(b->staging.fd, number, O_WRONLY | O_NOFOLLOW | O_CLOEXEC);
	rc = fd < 0 ? -1 : fsync(fd);
	close_quietly(fd);
	return rc;
}

static int rename_staged(
    const struct batch *b, size_t i, int root, bool exclusive)
{
	const char *to = base_name(b->names[i]);
	char from[NUMBER_LEN];
	int attempts = RENAME_ATTEMPTS, rc;

	snprintf(from, sizeof(from), "%zu", i);
	do {
		int parent = open_parent(root, b->names[i], true);

		rc = parent < 0 ? -1
				: renameat2(b->staging.fd, from, parent, to,
				      exclusive ? RENAME_NOREPLACE : 0);
		if (rc && errno == EINVAL && exclusive) /* as on NFS */
			rc = linkat(b->staging.fd, from, parent, to, 0);
		close_quietly(parent);
	} while (rc && errno == ENOENT && --attempts > 0);
	return rc;
}

static int compare_names(const void *a, const void *b)
{
	return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Give the files their names, durably. The caller then discards b. */
static int batch_commit(const struct directory *d, struct batch *b,
    bool exclusive, struct tally_errmsg *msg)
{
	int root, err = open_root(d, false, &root, msg);

	if (err)
		return err;
	for (size_t i = 0; !err && i < b->count; i++)
		if (sync_staged(b, i))
			err = fail(d, "sync", b->names[i], msg);
	for (size_t i = 0; !err && i < b->count; i++)
		if (rename_staged(b, i, root, exclusive))
			err = fail(d, "create", b->names[i], msg);
	qsort(b->names, b->count, sizeof(*b->names), compare_names);
	/* After TALLY_EEXIST, the caller may rely on the existing object. */
	for (size_t i = 0; (!err || err == TALLY_EEXIST) && i < b->count; i++)
		if (sync_ancestors(
			root, b->names[i], i ? b->names[i - 1] : NULL))
			err =
			    fail(d, "sync the directory of", b->names[i], msg);
	close(root);
	return err;
}

/* --- writing */

static int directory_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	struct batch b = {0};
	int err = batch_add(directory_of(s), &b, name, data, msg);

	if (!err)
		err = batch_commit(directory_of(s), &b, exclusive, msg);
	batch_discard(&b);
	return err;
}

static int directory_put_deferred(struct object_store *s, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	struct directory *d = directory_of(s);

	return batch_add(d, &d->deferred, name, data, msg);
}

static int directory_sync(struct object_store *s, struct tally_errmsg *msg)
{
	struct directory *d = directory_of(s);
	int err =
	    d->deferred.count ? batch_commit(d, &d->deferred, false, msg) : 0;

	batch_discard(&d->deferred);
	return err;
}

static void writer_close(struct object_writer *base)
{
	struct file_writer *w = (struct file_writer *)base;

	close_quietly(w->fd);
	batch_discard(&w->batch);
	free(w->name);
	free(w);
}

static int writer_open(struct object_store *s, const char *name,
    struct object_writer **out, struct tally_errmsg *msg)
{
	struct file_writer *w = tally_new(struct file_writer);
	int err;

	*w = (struct file_writer){{s}, .name = tally_strdup(name), .fd = -1};
	err = batch_begin_file(directory_of(s), &w->batch, name, &w->fd, msg);
	if (err)
		writer_close(&w->base);
	else
		*out = &w->base;
	return err;
}

static int writer_write(struct object_writer *base, struct tally_bytes data,
    struct tally_errmsg *msg)
{
	struct file_writer *w = (struct file_writer *)base;

	return write_file(directory_of(base->store), w->fd, w->name, data, msg);
}

static int writer_commit(struct object_writer *base, struct tally_errmsg *msg)
{
	struct file_writer *w = (struct file_writer *)base;
	struct directory *d = directory_of(base->store);
	int err = batch_end_file(d, &w->batch, w->name, w->fd, msg);

	w->fd = -1;
	return err ? err : batch_commit(d, &w->batch, false, msg);
}

/* Remove the directories above name for as long as they are empty. */
static void remove_empty_parents(int root, const char *name)
{
	char *path = tally_strdup(name), *slash;
	int rc = 0;

	while (!rc && (slash = strrchr(path, '/'))) {
		int parent;

		*slash = '\0';
		parent = open_parent(root, path, false);
		rc = parent < 0
			 ? -1
			 : unlinkat(parent, base_name(path), AT_REMOVEDIR);
		close_quietly(parent);
	}
	free(path);
}

static int directory_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	const struct directory *d = directory_of(s);
	int parent, root, err = open_root(d, false, &root, msg);

	if (err)
		return err == TALLY_ENOTFOUND && !d->root_must_exist ? 0 : err;
	parent = open_parent(root, name, false);
	if (parent < 0 || unlinkat(parent, base_name(name), 0))
		err = errno == ENOENT ? 0 : fail(d, "remove", name, msg);
	else if (fsync(parent) && errno != ENOSPC && errno != EDQUOT &&
		 errno != ESTALE)
		err = fail(d, "sync the directory of", name, msg);
	close_quietly(parent);
	remove_empty_parents(root, name);
	close(root);
	return err;
}

/* --- reading */

/* Get the status of an object, and open it unless out_fd is NULL. */
static int find_object(const struct directory *d, const char *name,
    struct stat *st, int *out_fd, struct tally_errmsg *msg)
{
	int parent, root, err = open_root(d, false, &root, msg);

	if (err)
		return err;
	parent = open_parent(root, name, false);
	if (parent < 0 ||
	    fstatat(parent, base_name(name), st, AT_SYMLINK_NOFOLLOW))
		err = fail(d, "open", name, msg);
	else if (!S_ISREG(st->st_mode))
		err = tally_fail(msg, TALLY_ENOTFOUND,
		    "%s/%s is not a regular file", d->root, name);
	else if (out_fd &&
		 (*out_fd = openat(parent, base_name(name),
		      O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)) < 0)
		err = fail(d, "open", name, msg);
	close_quietly(parent);
	close(root);
	return err;
}

static int directory_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	struct stat st = {0};
	int err = find_object(directory_of(s), name, &st, NULL, msg);

	*out_size = (uint64_t)st.st_size;
	return err;
}

static int directory_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	const struct directory *d = directory_of(s);
	uint8_t block[READ_BYTES];
	struct stat st;
	int fd = -1, err = find_object(d, name, &st, &fd, msg);

	if (err)
		return err;
	while (len > 0 && !out->err) {
		ssize_t n = pread(fd, block,
		    len < sizeof(block) ? len : sizeof(block), (off_t)offset);

		if (n < 0)
			err = fail(d, "read", name, msg);
		if (n <= 0)
			break;
		tally_buf_put(out, block, (size_t)n);
		offset += (size_t)n;
		len -= (size_t)n;
	}
	close(fd);
	if (out->err)
		return tally_fail(
		    msg, out->err, "%s/%s is too large", d->root, name);
	return err;
}

/* Report whether name, or an object below it, can be part of the listing. */
static bool may_match(const struct object_listing *l, const char *name)
{
	size_t len = strlen(name), prefix_len = strlen(l->prefix);

	return !strncmp(name, l->prefix, len < prefix_len ? len : prefix_len);
}

/* List the directory `path`, which is empty or ends with a slash. */
static int list_tree(const struct directory *d, int root, const char *path,
    struct object_listing *l, struct tally_errmsg *msg)
{
	char name[OBJECT_NAME_MAX + 2];
	int fd = open_parent(root, path, false), err = 0;
	DIR *dir = fd < 0 ? NULL : fdopendir(fd);
	struct dirent *e;
	struct stat st;

	if (!dir) {
		close_quietly(fd);
		return errno == ENOENT ? 0 : fail(d, "list", path, msg);
	}
	while (!err && (errno = 0, e = readdir(dir))) {
		if (e->d_name[0] == '.' || !strcmp(e->d_name, "lost+found") ||
		    snprintf(name, sizeof(name), "%s%s", path, e->d_name) >
			OBJECT_NAME_MAX ||
		    !may_match(l, name))
			continue;
		if (fstatat(fd, e->d_name, &st, AT_SYMLINK_NOFOLLOW))
			err = errno == ENOENT ? 0 : fail(d, "list", name, msg);
		else if (S_ISREG(st.st_mode))
			err = object_listing_add(
			    l, name, (uint64_t)st.st_size, msg);
		else if (S_ISDIR(st.st_mode) && may_match(l, strcat(name, "/")))
			err = list_tree(d, root, name, l, msg);
	}
	if (!err && errno && errno != ENOENT)
		err = fail(d, "list", path, msg);
	closedir(dir);
	return err;
}

static int directory_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	const struct directory *d = directory_of(s);
	int root, err = open_root(d, false, &root, msg);

	if (err)
		return err == TALLY_ENOTFOUND && !d->root_must_exist ? 0 : err;
	staging_clean(root);
	err = list_tree(d, root, "", l, msg);
	close(root);
	return err;
}

static void directory_close(struct object_store *s)
{
	batch_discard(&directory_of(s)->deferred);
	free(directory_of(s)->root);
	free(s);
}

struct object_store *object_directory_open(
    const char *path, const struct object_store_opts *opts)
{
	static const struct object_backend backend = {
	    .close = directory_close,
	    .put = directory_put,
	    .put_deferred = directory_put_deferred,
	    .sync = directory_sync,
	    .writer_open = writer_open,
	    .write = writer_write,
	    .commit = writer_commit,
	    .writer_close = writer_close,
	    .stat = directory_stat,
	    .read = directory_read,
	    .remove = directory_remove,
	    .list = directory_list,
	};
	struct directory *d = tally_new(struct directory);

	d->base.backend = &backend;
	d->root = tally_strdup(path);
	d->root_must_exist = opts->root_must_exist;
	d->min_free_bytes = opts->min_free_bytes;
	return &d->base;
}
