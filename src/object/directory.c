/* SPDX-License-Identifier: Apache-2.0
 *
 * The directory backend: one file per object. Data is written to a hidden
 * temporary file, synced, and then renamed or linked into place, so several
 * processes or NFS clients can share the directory.
 */
#include <config.h>

#include "object/backend.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"

#define TEMP_PREFIX ".tally-upload-"

/* A temporary file that has not changed for this long was left by a crash. */
enum { TEMP_EXPIRY_S = 24 * 3600 };

struct directory {
	struct object_store base;
	char *root;
};

struct file_writer {
	struct object_writer base;
	int fd;
	bool exclusive;
	char path[PATH_MAX];
	char temp[PATH_MAX]; /* "" once renamed */
};

static int full_path(struct object_store *s, const char *name,
    char out[PATH_MAX], struct tally_errmsg *msg)
{
	const char *root = ((struct directory *)s)->root;

	if (snprintf(out, PATH_MAX, "%s/%s", root, name) >= PATH_MAX)
		return tally_fail(msg, TALLY_ENAMETOOLONG,
		    "path %s/%s is too long", root, name);
	return 0;
}

static int sync_parent(const char *path, struct tally_errmsg *msg)
{
	const char *slash = strrchr(path, '/');
	char *dir = slash ? tally_memdup(path, (size_t)(slash - path) + 1)
			  : tally_strdup(".");
	int err = tally_file_sync_dir(dir);

	if (err)
		tally_fail(
		    msg, err, "cannot sync %s: %s", dir, tally_err_text(err));
	free(dir);
	return err;
}

/* Durably create the missing directories above path. */
static int make_parents(char *path, struct tally_errmsg *msg)
{
	int err = 0;

	for (char *p = path; !err && (p = strchr(p + 1, '/'));) {
		*p = '\0';
		if (mkdir(path, 0700) == 0)
			err = sync_parent(path, msg);
		else if (errno != EEXIST)
			err = tally_fail_errno(msg, "create directory", path);
		*p = '/';
	}
	return err;
}

static int writer_open(struct object_store *s, const char *name,
    struct object_writer **out, struct tally_errmsg *msg)
{
	struct file_writer *w = tally_new(struct file_writer);
	int err = full_path(s, name, w->path, msg);

	if (!err)
		err = full_path(s, TEMP_PREFIX "XXXXXX", w->temp, msg);
	if (!err)
		err = make_parents(w->temp, msg);
	if (!err && (w->fd = mkostemp(w->temp, O_CLOEXEC)) < 0)
		err = tally_fail_errno(msg, "create", w->path);
	if (err) {
		free(w);
		return err;
	}
	w->base.store = s;
	*out = &w->base;
	return 0;
}

static int writer_write(struct object_writer *base, struct tally_bytes data,
    struct tally_errmsg *msg)
{
	struct file_writer *w = (struct file_writer *)base;

	if (tally_file_write(w->fd, data))
		return tally_fail_errno(msg, "write", w->path);
	return 0;
}

static int writer_commit(struct object_writer *base, struct tally_errmsg *msg)
{
	struct file_writer *w = (struct file_writer *)base;
	int retries = 3;
	int err;

	if (fsync(w->fd))
		return tally_fail_errno(msg, "sync", w->path);
	/* A concurrent deletion can remove the parent while it is empty. */
	while ((w->exclusive ? link : rename)(w->temp, w->path)) {
		if (errno == EEXIST) {
			/* The caller may rely on the existing object. */
			err = sync_parent(w->path, msg);
			return err ? err : TALLY_EEXIST;
		}
		if (errno != ENOENT || retries-- == 0)
			return tally_fail_errno(msg, "create", w->path);
		err = make_parents(w->path, msg);
		if (err)
			return err;
	}
	if (!w->exclusive)
		w->temp[0] = '\0';
	return sync_parent(w->path, msg);
}

static void writer_close(struct object_writer *base)
{
	struct file_writer *w = (struct file_writer *)base;

	close(w->fd);
	if (w->temp[0])
		unlink(w->temp);
	free(w);
}

static int directory_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	struct object_writer *w;
	int err = writer_open(s, name, &w, msg);

	if (err)
		return err;
	((struct file_writer *)w)->exclusive = exclusive;
	err = writer_write(w, data, msg);
	if (!err)
		err = writer_commit(w, msg);
	writer_close(w);
	return err;
}

static int directory_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	char path[PATH_MAX];
	struct stat st;
	int err = full_path(s, name, path, msg);

	if (err)
		return err;
	if (stat(path, &st))
		return tally_fail_errno(msg, "stat", path);
	if (!S_ISREG(st.st_mode))
		return tally_fail(
		    msg, TALLY_ENOTFOUND, "%s is not a regular file", path);
	*out_size = (uint64_t)st.st_size;
	return 0;
}

static int directory_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	char path[PATH_MAX];
	uint8_t block[64 << 10];
	int err = full_path(s, name, path, msg);
	int fd;

	if (err)
		return err;
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return tally_fail_errno(msg, "open", path);
	while (len > 0 && !out->err) {
		ssize_t n = pread(fd, block,
		    len < sizeof(block) ? len : sizeof(block), (off_t)offset);

		if (n < 0)
			err = tally_fail_errno(msg, "read", path);
		if (n <= 0)
			break;
		tally_buf_put(out, block, (size_t)n);
		offset += (size_t)n;
		len -= (size_t)n;
	}
	close(fd);
	if (out->err)
		return tally_fail(msg, out->err, "%s is too large", path);
	return err;
}

static int directory_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	char path[PATH_MAX];
	char *relative, *slash;
	int err = full_path(s, name, path, msg);

	if (err)
		return err;
	if (unlink(path))
		return tally_fail_errno(msg, "remove", path);
	err = sync_parent(path, msg);
	relative = path + strlen(path) - strlen(name);
	while ((slash = strrchr(relative, '/'))) {
		*slash = '\0';
		if (rmdir(path))
			break;
	}
	return err;
}

struct listing {
	struct object_store *store;
	const char *prefix;
	const char *after;
	object_list_fn fn;
	void *arg;
};

/* An element of one directory. The name is relative to the root, and ends with
 * a slash for a subdirectory, so that it sorts as the objects in it do. */
struct child {
	char *name;
	uint64_t size;
};

static int compare_children(const void *a, const void *b)
{
	return strcmp(
	    ((const struct child *)a)->name, ((const struct child *)b)->name);
}

/* Report whether name, or an object below it, can be part of the listing. */
static bool may_match(const struct listing *l, const char *name)
{
	size_t len = strlen(name), prefix_len = strlen(l->prefix);

	return !strncmp(name, l->prefix, len < prefix_len ? len : prefix_len) &&
	       strncmp(name, l->after, len) >= 0;
}

static void expire_temp(DIR *d, const char *name)
{
	struct stat st;

	if (!strncmp(name, TEMP_PREFIX, strlen(TEMP_PREFIX)) &&
	    !fstatat(dirfd(d), name, &st, 0) &&
	    st.st_mtime < time(NULL) - TEMP_EXPIRY_S)
		unlinkat(dirfd(d), name, 0);
}

/* Append a struct child to out for each element of dir that may match. */
static int read_children(const struct listing *l, const char *dir,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	char path[PATH_MAX], name[PATH_MAX];
	struct dirent *e;
	struct stat st;
	DIR *d;
	int err = full_path(l->store, dir, path, msg);

	if (err)
		return err;
	d = opendir(path);
	if (!d)
		return errno == ENOENT ? 0
				       : tally_fail_errno(msg, "list", path);
	for (errno = 0; (e = readdir(d)); errno = 0) {
		struct child c;

		expire_temp(d, e->d_name);
		if (e->d_name[0] == '.' || !strcmp(e->d_name, "lost+found") ||
		    snprintf(name, sizeof(name), "%s%s", dir, e->d_name) >
			OBJECT_NAME_MAX ||
		    !may_match(l, name))
			continue;
		if (fstatat(dirfd(d), e->d_name, &st, AT_SYMLINK_NOFOLLOW)) {
			if (errno == ENOENT)
				continue;
			break;
		}
		if (S_ISDIR(st.st_mode))
			strcat(name, "/");
		else if (!S_ISREG(st.st_mode))
			continue;
		c = (struct child){tally_strdup(name), (uint64_t)st.st_size};
		tally_buf_put(out, &c, sizeof(c));
		if (out->err) {
			free(c.name);
			errno = ENOMEM;
			break;
		}
	}
	if (errno)
		err = tally_fail_errno(msg, "list", path);
	closedir(d);
	return err;
}

static int list_tree(
    const struct listing *l, const char *dir, struct tally_errmsg *msg)
{
	struct tally_buf array;
	struct child *children;
	size_t n;
	int err;

	tally_buf_init(&array, 1 << 30);
	err = read_children(l, dir, &array, msg);
	children = (void *)array.p;
	n = array.len / sizeof(*children);
	if (n > 0)
		qsort(children, n, sizeof(*children), compare_children);
	for (size_t i = 0; i < n && !err; i++) {
		const char *name = children[i].name;

		if (name[strlen(name) - 1] == '/')
			err = list_tree(l, name, msg);
		else if (strlen(name) >= strlen(l->prefix) &&
			 strcmp(name, l->after) > 0)
			err = l->fn(name, children[i].size, l->arg);
	}
	for (size_t i = 0; i < n; i++)
		free(children[i].name);
	tally_buf_fini(&array);
	return err;
}

static int directory_list(struct object_store *s, const char *prefix,
    const char *after, object_list_fn fn, void *arg, struct tally_errmsg *msg)
{
	return list_tree(&(struct listing){s, prefix, after, fn, arg}, "", msg);
}

static void directory_close(struct object_store *s)
{
	free(((struct directory *)s)->root);
	free(s);
}

struct object_store *object_directory_open(const char *path)
{
	static const struct object_backend backend = {
	    .close = directory_close,
	    .put = directory_put,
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
	return &d->base;
}
