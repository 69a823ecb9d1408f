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
#include <unistd.h>

#include "base/file.h"
#include "base/libc.h"
#include "base/mem.h"
#include "object/staging.h"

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
	object_root_check_fn *check_root;
	void *check_root_arg;
	bool is_clean; /* staging_clean() has been called */
	uint64_t min_free_bytes;
	struct batch deferred;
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

/* --- paths */

static int open_root(
    const struct directory *d, struct tally_dir *out, struct tally_errmsg *msg)
{
	const int err = tally_dir_open(NULL, d->root, out, msg);

	if (err == TALLY_ENOTFOUND)
		tally_fail(msg, err,
		    "directory %s is missing; check that its volume is mounted",
		    d->root);
	return err;
}

/* Open the root for a change. The check gets the descriptor that the change
 * will use, so no other volume can take its place in between. */
static int open_checked_root(const struct directory *d, bool will_store,
    struct tally_dir *out, struct tally_errmsg *msg)
{
	const int err = open_root(d, out, msg);
	int refusal;

	if (!d->check_root || (err && err != TALLY_ENOTFOUND))
		return err;
	refusal = d->check_root(
	    d->root, err ? NULL : out, will_store, d->check_root_arg, msg);
	if (!refusal)
		return err;
	tally_dir_close(out);
	return refusal;
}

static int open_or_create_root(
    const struct directory *d, struct tally_dir *out, struct tally_errmsg *msg)
{
	int err = open_checked_root(d, true, out, msg);

	if (err != TALLY_ENOTFOUND || d->root_must_exist)
		return err;
	err = tally_dir_make(NULL, d->root, 0700, msg);
	return err ? err : open_checked_root(d, true, out, msg);
}

static const char *base_name(const char *name)
{
	const char *slash = strrchr(name, '/');

	return slash ? slash + 1 : name;
}

struct name {
	char s[OBJECT_NAME_MAX + 2];
};

/* Return the name of the directory that contains name; "." for the root. */
static struct name parent_name(const char *name)
{
	const size_t len = (size_t)(base_name(name) - name);
	struct name parent = {"."};

	if (len > 0)
		snprintf(parent.s, len, "%s", name);
	return parent;
}

/* Open the directory that contains name, creating it if necessary. Unlike
 * tally_dir_make(), this leaves the syncs to the end of the batch. */
static int make_parent(const struct tally_dir *root, const char *name,
    struct tally_dir *out, struct tally_errmsg *msg)
{
	const struct name parent = parent_name(name);
	int err = tally_dir_open(root, parent.s, out, msg);

	if (err != TALLY_ENOTFOUND || !strchr(name, '/'))
		return err;
	err = make_parent(root, parent.s, out, msg);
	if (!err)
		err = tally_dir_create(out, base_name(parent.s), msg);
	tally_dir_close(out);
	return err && err != TALLY_EEXIST
		   ? err
		   : tally_dir_open(root, parent.s, out, msg);
}

/* Sync the directories above name, except for those that are also above
 * `synced`, which may be NULL. Their creator may not have done so yet. */
static int sync_ancestors(const struct tally_dir *root, const char *name,
    const char *synced, struct tally_errmsg *msg)
{
	const struct name parent = parent_name(name);
	int err;

	if (synced && !strncmp(name, synced, (size_t)(base_name(name) - name)))
		return 0;
	err = tally_dir_sync(root, parent.s, msg);
	if (err == TALLY_ENOTFOUND) /* The object has been deleted since. */
		err = 0;
	return err || !strchr(name, '/')
		   ? err
		   : sync_ancestors(root, parent.s, synced, msg);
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

static int open_staged(const struct batch *b, size_t i, int flags, int *out,
    struct tally_errmsg *msg)
{
	char number[NUMBER_LEN];

	snprintf(number, sizeof(number), "%zu", i);
	return tally_file_open(
	    &b->staging.dir, number, O_WRONLY | flags, out, msg);
}

/* Create the next file of b, which batch_end_file() adds to it. */
static int batch_begin_file(
    struct directory *d, struct batch *b, int *out, struct tally_errmsg *msg)
{
	struct tally_dir root;
	int err = open_or_create_root(d, &root, msg);

	if (err)
		return err;
	if (!d->is_clean)
		staging_clean(&root);
	d->is_clean = true;
	if (!b->is_open)
		err = staging_open(&b->staging, &root, msg);
	b->is_open = !err;
	tally_dir_close(&root);
	return err ? err
		   : open_staged(b, b->count, O_CREAT | O_TRUNC, out, msg);
}

static int write_file(const struct directory *d, int fd, const char *name,
    struct tally_bytes data, struct tally_errmsg *msg)
{
	if (d->min_free_bytes &&
	    tally_file_free_bytes(d->root) < d->min_free_bytes + data.len)
		return tally_fail(msg, TALLY_EFULL,
		    "the last %" PRIu64
		    " bytes of the disk must remain free for the data (see min_free_bytes), so %s cannot be written",
		    d->min_free_bytes, d->root);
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
	int fd = -1, err = batch_begin_file(d, b, &fd, msg);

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
static int sync_staged(
    const struct batch *b, size_t i, struct tally_errmsg *msg)
{
	int fd, err = open_staged(b, i, 0, &fd, msg);

	if (err)
		return err;
	err = tally_file_sync(fd, b->staging.dir.path, msg);
	close(fd);
	return err;
}

static int rename_staged(const struct batch *b, size_t i,
    const struct tally_dir *root, bool exclusive, struct tally_errmsg *msg)
{
	const char *to = base_name(b->names[i]);
	const int dir = b->staging.dir.fd;
	struct tally_dir parent;
	char from[NUMBER_LEN];
	int err = make_parent(root, b->names[i], &parent, msg);

	if (err)
		return err;
	snprintf(from, sizeof(from), "%zu", i);
	/* NFS lacks RENAME_NOREPLACE, and some other file systems
	 * lack links. */
	if (renameat2(
		dir, from, parent.fd, to, exclusive ? RENAME_NOREPLACE : 0) &&
	    (errno != EINVAL || !exclusive ||
		linkat(dir, from, parent.fd, to, 0))) {
		err = tally_fail_errno(msg, "create", b->names[i]);
		tally_fail_prefix(msg, "%s", root->path);
	}
	tally_dir_close(&parent);
	return err;
}

static int compare_names(const void *a, const void *b)
{
	return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Give the files their names, durably. The caller then discards b. */
static int batch_commit(const struct directory *d, struct batch *b,
    bool exclusive, struct tally_errmsg *msg)
{
	struct tally_dir root;
	int err = open_checked_root(d, true, &root, msg);

	if (err)
		return err;
	for (size_t i = 0; !err && i < b->count; i++)
		err = sync_staged(b, i, msg);
	for (size_t i = 0; !err && i < b->count; i++) {
		int attempts = RENAME_ATTEMPTS;

		do
			err = rename_staged(b, i, &root, exclusive, msg);
		while ((err == TALLY_ENOTFOUND || err == TALLY_ESTALE) &&
		       --attempts > 0);
	}
	qsort(b->names, b->count, sizeof(*b->names), compare_names);
	/* After TALLY_EEXIST, the caller may rely on the existing object. */
	for (size_t i = 0; (!err || err == TALLY_EEXIST) && i < b->count; i++) {
		int sync_err = sync_ancestors(
		    &root, b->names[i], i ? b->names[i - 1] : NULL, msg);

		err = sync_err ? sync_err : err;
	}
	tally_dir_close(&root);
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

/* Remove the directories above name for as long as they are empty. */
static void remove_empty_parents(const struct tally_dir *root, const char *name)
{
	struct name path = parent_name(name);
	struct tally_dir above;
	bool is_removed = true;

	for (; is_removed && strcmp(path.s, "."); path = parent_name(path.s)) {
		is_removed =
		    !tally_dir_open(
			root, parent_name(path.s).s, &above, NULL) &&
		    !unlinkat(above.fd, base_name(path.s), AT_REMOVEDIR);
		tally_dir_close(&above);
	}
}

static int directory_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	const struct directory *d = directory_of(s);
	struct tally_dir root;
	int err = open_checked_root(d, false, &root, msg);

	if (err)
		return err == TALLY_ENOTFOUND && !d->root_must_exist ? 0 : err;
	err = tally_file_unlink(&root, name, msg);
	if (!err) {
		err = tally_dir_sync(&root, parent_name(name).s, msg);
		/* A full disk must not prevent the deletions that free it. */
		if (err == TALLY_ENOTFOUND || err == TALLY_EFULL)
			err = 0;
		remove_empty_parents(&root, name);
	}
	tally_dir_close(&root);
	return err;
}

/* --- reading */

static int open_object(const struct directory *d, const char *name, int flags,
    int *out, struct tally_errmsg *msg)
{
	struct tally_dir root;
	int err = open_root(d, &root, msg);

	if (!err)
		err = tally_file_open(&root, name, flags, out, msg);
	tally_dir_close(&root);
	/* Only a regular file is an object. */
	return err == TALLY_EINVAL ? TALLY_ENOTFOUND : err;
}

static int directory_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	struct stat st;
	int fd = -1, err = open_object(directory_of(s), name, O_PATH, &fd, msg);

	if (err)
		return err;
	if (fstat(fd, &st))
		err = fail(directory_of(s), "stat", name, msg);
	else
		*out_size = (uint64_t)st.st_size;
	close(fd);
	return err;
}

static int directory_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	const struct directory *d = directory_of(s);
	uint8_t block[READ_BYTES];
	int fd = -1, err = open_object(d, name, O_RDONLY, &fd, msg);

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
	if (out->err == TALLY_ENOMEM)
		return tally_fail(msg, out->err,
		    "out of memory while reading %s/%s", d->root, name);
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
static int list_tree(const struct directory *d, const struct tally_dir *root,
    const char *path, struct object_listing *l, struct tally_errmsg *msg)
{
	char name[OBJECT_NAME_MAX + 2];
	int fd, err = tally_file_open(
		    root, *path ? path : ".", O_RDONLY | O_DIRECTORY, &fd, msg);
	struct dirent *e;
	struct stat st;
	DIR *dir;

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	dir = fdopendir(fd);
	if (!dir) {
		err = fail(d, "list", path, msg);
		close(fd);
		return err;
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
	struct tally_dir root;
	int err = open_root(d, &root, msg);

	if (err)
		return err == TALLY_ENOTFOUND && !d->root_must_exist ? 0 : err;
	staging_clean(&root);
	err = list_tree(d, &root, "", l, msg);
	tally_dir_close(&root);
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
	    .stat = directory_stat,
	    .read = directory_read,
	    .remove = directory_remove,
	    .list = directory_list,
	};
	struct directory *d = tally_new(struct directory);

	d->base.backend = &backend;
	d->root = tally_strdup(path);
	d->root_must_exist = opts->root_must_exist;
	d->check_root = opts->check_root;
	d->check_root_arg = opts->check_root_arg;
	d->min_free_bytes = opts->min_free_bytes;
	return &d->base;
}
