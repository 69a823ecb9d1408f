// SPDX-License-Identifier: Apache-2.0
/* Describing, hashing and comparing directory trees. */
#include <config.h>

#include "mirror/tree.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "wire/path.h"

enum { READ_BYTES = 64 << 10, IMPLICIT_MODE = 0755 };

void tree_fini(struct tree *t)
{
	for (size_t i = 0; i < t->n; i++) {
		free(t->v[i].path);
		free(t->v[i].target);
	}
	free(t->v);
	*t = (struct tree){0};
}

struct tree_entry *tree_add(
    struct tree *t, struct tally_bytes path, enum tally_kind kind)
{
	if (t->n == t->capacity) {
		t->capacity = MAX(2 * t->capacity, 16);
		t->v = tally_realloc(t->v, t->capacity * sizeof(*t->v));
	}
	t->v[t->n] = (struct tree_entry){.kind = kind,
	    .path =
		path.len ? tally_memdup(path.p, path.len) : tally_strdup("")};
	return &t->v[t->n++];
}

static int compare_entries(const void *a, const void *b)
{
	const struct tree_entry *x = a, *y = b;

	return strcmp(x->path, y->path);
}

void tree_sort(struct tree *t)
{
	if (t->n)
		qsort(t->v, t->n, sizeof(*t->v), compare_entries);
}

static int compare_path(const void *path, const void *entry)
{
	return strcmp(path, ((const struct tree_entry *)entry)->path);
}

const struct tree_entry *tree_find(const struct tree *t, const char *path)
{
	return t->n ? bsearch(path, t->v, t->n, sizeof(*t->v), compare_path)
		    : NULL;
}

static void hash_text(crypto_generichash_state *h, const char *text)
{
	(void)crypto_generichash_update(
	    h, (const uint8_t *)text, strlen(text) + 1);
}

uint64_t tree_version(const struct tree *t, size_t skip)
{
	uint8_t hash[BLOB_HASH_LEN], attributes[5];
	crypto_generichash_state h;

	(void)crypto_generichash_init(&h, NULL, 0, sizeof(hash));
	for (size_t i = 0; i < t->n; i++) {
		const struct tree_entry *e = &t->v[i];

		attributes[0] = (uint8_t)e->kind;
		put_le32(attributes + 1, e->mode);
		hash_text(&h, e->path + skip);
		hash_text(&h, e->target ? e->target : "");
		(void)crypto_generichash_update(
		    &h, attributes, sizeof(attributes));
		(void)crypto_generichash_update(&h, e->digest, BLOB_HASH_LEN);
	}
	(void)crypto_generichash_final(&h, hash, sizeof(hash));
	return MAX(get_be64(hash), 1);
}

/* Add the directories above entry i, unless they are among the first n entries
 * or also lead to the preceding entry. */
static void add_parents(struct tree *t, size_t n, size_t i)
{
	const char *previous = i ? t->v[i - 1].path : NULL;
	char *path = tally_strdup(t->v[i].path);

	for (size_t len; (len = tally_path_parent(tally_bytes_str(path)));) {
		path[len] = '\0';
		if (tree_find(&(struct tree){.v = t->v, .n = n}, path) ||
		    (previous && tally_path_under(tally_bytes_str(previous),
				     tally_bytes_str(path))))
			break;
		tree_add(t, tally_bytes_str(path), TALLY_KIND_DIR)->mode =
		    IMPLICIT_MODE;
	}
	free(path);
}

void tree_add_parents(struct tree *t)
{
	for (size_t i = 0, n = t->n; i < n; i++)
		add_parents(t, n, i);
	tree_sort(t);
}

uint32_t tree_portable_mode(uint32_t mode)
{
	const uint32_t denied_to_group = (~mode & S_IRWXG) >> 3;

	return mode & ~denied_to_group;
}

void tree_localize(struct tree_entry *e, uint32_t uid, uint32_t gid)
{
	e->mode = tree_portable_mode(e->mode);
	e->uid = uid;
	e->gid = gid;
	e->mode &= ~(uint32_t)(S_ISUID | S_ISGID);
	/* An ordinary user must be able to copy and remove it. */
	if (geteuid() != 0)
		e->mode |= e->kind == TALLY_KIND_DIR ? S_IRWXU : S_IRUSR;
}

enum tree_readers tree_readers(enum tally_kind kind, uint32_t mode)
{
	const bool is_dir = kind == TALLY_KIND_DIR;

	if (mode & (is_dir ? S_IXOTH : S_IROTH))
		return TREE_EVERYONE;
	if (mode & (is_dir ? S_IXGRP : S_IRGRP))
		return TREE_GROUP;
	return TREE_OWNER;
}

const struct tree_entry *tree_parent(const struct tree *t, const char *path)
{
	char *parent =
	    tally_memdup(path, tally_path_parent(tally_bytes_str(path)));
	const struct tree_entry *e = tree_find(t, parent);

	free(parent);
	return e;
}

bool tree_is_same(const struct tree_entry *a, const struct tree_entry *b)
{
	if (a->kind != b->kind || a->uid != b->uid || a->gid != b->gid)
		return false;
	if (a->kind == TALLY_KIND_SYMLINK)
		return strcmp(a->target, b->target) == 0;
	return a->mode == b->mode &&
	       memcmp(a->digest, b->digest, BLOB_HASH_LEN) == 0;
}

const char *tree_difference(const struct tree *wanted, const struct tree *local)
{
	for (size_t i = 0; i < wanted->n; i++) {
		const struct tree_entry *e =
		    tree_find(local, wanted->v[i].path);

		if (!e || !tree_is_same(e, &wanted->v[i]))
			return wanted->v[i].path;
	}
	return NULL;
}

/* --- Digests */

void tree_hasher_init(struct tree_hasher *h)
{
	(void)crypto_generichash_init(&h->file, NULL, 0, BLOB_HASH_LEN);
	h->in_chunk = 0;
}

static void end_chunk(struct tree_hasher *h)
{
	uint8_t hash[BLOB_HASH_LEN];

	(void)crypto_generichash_final(&h->chunk, hash, sizeof(hash));
	(void)crypto_generichash_update(&h->file, hash, sizeof(hash));
	h->in_chunk = 0;
}

void tree_hasher_add(struct tree_hasher *h, struct tally_bytes part)
{
	while (part.len) {
		const size_t len = MIN(part.len, BLOB_CHUNK - h->in_chunk);

		if (!h->in_chunk)
			(void)crypto_generichash_init(
			    &h->chunk, NULL, 0, BLOB_HASH_LEN);
		(void)crypto_generichash_update(&h->chunk, part.p, len);
		part = tally_bytes(part.p + len, part.len - len);
		h->in_chunk += len;
		if (h->in_chunk == BLOB_CHUNK)
			end_chunk(h);
	}
}

void tree_hasher_end(struct tree_hasher *h, uint8_t out[BLOB_HASH_LEN])
{
	if (h->in_chunk)
		end_chunk(h);
	(void)crypto_generichash_final(&h->file, out, BLOB_HASH_LEN);
}

int tree_read_file(int fd, int to_fd, const char *path,
    uint8_t out[BLOB_HASH_LEN], struct tally_errmsg *msg)
{
	uint8_t *buf = tally_alloc(READ_BYTES);
	struct tree_hasher h;
	ssize_t n = 0;
	int err = 0;

	tree_hasher_init(&h);
	while (!err && (n = read(fd, buf, READ_BYTES)) > 0) {
		tree_hasher_add(&h, tally_bytes(buf, (size_t)n));
		if (to_fd >= 0)
			err = tally_file_write_all(
			    to_fd, tally_bytes(buf, (size_t)n), path, msg);
	}
	if (n < 0)
		err = tally_fail_errno(msg, "read", path);
	tree_hasher_end(&h, out);
	free(buf);
	return err;
}

/* --- Local entries */

int tree_open_parent(
    const struct tally_dir *dir, const char *path, const char **out_name)
{
	int fd = dir->fd < 0 ? -1 : fcntl(dir->fd, F_DUPFD_CLOEXEC, 0);
	int sys = dir->fd < 0 ? ENOENT : errno;

	for (const char *end; fd >= 0 && (end = strchr(path, '/'));
	     path = end + 1) {
		char *name = tally_memdup(path, (size_t)(end - path));
		const int next = openat(
		    fd, name, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);

		sys = errno;
		free(name);
		(void)close(fd);
		fd = next;
	}
	*out_name = path;
	errno = sys;
	return fd;
}

DIR *tree_open_listing(const struct tally_dir *dir, const char *path)
{
	const char *name;
	const int parent_fd = tree_open_parent(dir, path, &name);
	DIR *listing;
	int fd;

	if (parent_fd < 0)
		return NULL;
	fd = openat(
	    parent_fd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
	(void)close(parent_fd);
	if (fd < 0)
		return NULL;
	listing = fdopendir(fd);
	if (!listing)
		(void)close(fd);
	return listing;
}

int tree_set_attributes(int fd, const struct tree_entry *e, const char *path,
    struct tally_errmsg *msg)
{
	return fchown(fd, e->uid, e->gid) || fchmod(fd, e->mode)
		   ? tally_fail_errno(msg, "set the owner and mode of", path)
		   : 0;
}

/* Sync the directory fd, or with is_large its file system, unless that was just
 * done for last. Returns as fsync does. */
static int sync_once(
    int fd, const struct stat *st, const struct stat *last, bool is_large)
{
	const bool is_same_device = st->st_dev == last->st_dev;

	if (is_large)
		return is_same_device ? 0 : syncfs(fd);
	return is_same_device && st->st_ino == last->st_ino ? 0 : fsync(fd);
}

int tree_sync_parents(const struct tally_dir *dir, const struct tree *paths,
    struct tally_errmsg *msg)
{
	const bool is_large = tree_is_large(paths);
	struct stat st, last = {0};
	int err = 0;

	for (size_t i = 0; !err && i < paths->n; i++) {
		const char *name;
		const int at = tree_open_parent(dir, paths->v[i].path, &name);
		int fd;

		if (at < 0)
			continue;
		fd = openat(at, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
		(void)close(at);
		if (fd < 0)
			continue;
		if (fstat(fd, &st) || sync_once(fd, &st, &last, is_large))
			err = tally_fail_errno(
			    msg, "sync the directory of", paths->v[i].path);
		last = st;
		(void)close(fd);
	}
	return err;
}

/* --- Scanning */

struct scan {
	const struct tally_dir *top;
	const struct tree *known;
	struct tree found;
	struct tally_errmsg *msg;
};

static bool is_untouched(
    const struct tree_entry *was, const struct tree_entry *now)
{
	return was->ino == now->ino && was->ctime.tv_sec == now->ctime.tv_sec &&
	       was->ctime.tv_nsec == now->ctime.tv_nsec;
}

/* A file that cannot be read has no digest, and so is replaced. */
static void scan_file(struct scan *s, struct tree_entry *e)
{
	const struct tree_entry *known = tree_find(s->known, e->path);
	struct stat st;
	int fd;

	if (known && is_untouched(known, e) &&
	    !sodium_is_zero(known->digest, BLOB_HASH_LEN)) {
		memcpy(e->digest, known->digest, BLOB_HASH_LEN);
	} else if (!tally_file_open(s->top, e->path, O_RDONLY, &fd, NULL)) {
		/* A saved copy must not combine the contents of one file with
		 * the owner of another. */
		if (fstat(fd, &st) || st.st_ino != e->ino ||
		    st.st_uid != e->uid ||
		    tree_read_file(fd, -1, e->path, e->digest, NULL))
			memset(e->digest, 0, BLOB_HASH_LEN);
		(void)close(fd);
	}
}

static int scan_entry(
    struct scan *s, int parent_fd, const char *name, const char *path)
{
	char target[PATH_MAX];
	struct tree_entry *e;
	struct stat st;
	ssize_t len = 0;
	enum tally_kind kind = TALLY_KIND_FIFO; /* any special file */

	if (fstatat(parent_fd, name, &st, AT_SYMLINK_NOFOLLOW) ||
	    (S_ISLNK(st.st_mode) && (len = readlinkat(parent_fd, name, target,
					 sizeof(target))) < 0))
		return errno == ENOENT
			   ? 0
			   : tally_fail_errno(s->msg, "examine", path);
	if (S_ISREG(st.st_mode))
		kind = TALLY_KIND_FILE;
	else if (S_ISDIR(st.st_mode))
		kind = TALLY_KIND_DIR;
	else if (S_ISLNK(st.st_mode))
		kind = TALLY_KIND_SYMLINK;
	e = tree_add(&s->found, tally_bytes_str(path), kind);
	e->mode = st.st_mode & 07777;
	e->uid = st.st_uid;
	e->gid = st.st_gid;
	e->ino = st.st_ino;
	e->ctime = st.st_ctim;
	if (e->kind == TALLY_KIND_SYMLINK)
		e->target = tally_memdup(target, (size_t)len);
	else if (e->kind == TALLY_KIND_FILE)
		scan_file(s, e);
	return 0;
}

static int scan_directory(struct scan *s, const char *path)
{
	const struct dirent *d;
	DIR *dir;
	int fd, err = tally_file_open(s->top, *path ? path : ".",
		    O_RDONLY | O_DIRECTORY, &fd, s->msg);

	if (err)
		return err;
	if (!(dir = fdopendir(fd))) {
		(void)close(fd);
		return tally_fail_errno(s->msg, "read", path);
	}
	while (!err && (errno = 0, d = readdir(dir))) {
		char *child =
		    tally_format("%s%s%s", path, *path ? "/" : "", d->d_name);

		if (strcmp(d->d_name, ".") != 0 && strcmp(d->d_name, "..") != 0)
			err = scan_entry(s, fd, d->d_name, child);
		free(child);
	}
	if (!err && errno)
		err = tally_fail_errno(s->msg, "read", path);
	(void)closedir(dir);
	return err;
}

int tree_scan(
    const struct tally_dir *dir, struct tree *t, struct tally_errmsg *msg)
{
	struct scan s = {.top = dir, .known = t, .msg = msg};
	int err = scan_directory(&s, "");

	for (size_t i = 0; !err && i < s.found.n; i++)
		if (s.found.v[i].kind == TALLY_KIND_DIR)
			err = scan_directory(&s, s.found.v[i].path);
	tree_fini(t);
	*t = s.found;
	tree_sort(t);
	return err;
}

int tree_examine(const struct tally_dir *dir, const struct tree *paths,
    struct tree *t, struct tally_errmsg *msg)
{
	struct scan s = {.top = dir, .known = t, .msg = msg};
	int err = 0;

	for (size_t i = 0; !err && i < paths->n; i++) {
		const char *path = paths->v[i].path, *name;
		const int fd = tree_open_parent(dir, path, &name);

		if (fd >= 0) {
			err = scan_entry(&s, fd, name, path);
			(void)close(fd);
		} else if (errno != ENOENT && errno != ENOTDIR) {
			err = tally_fail_errno(msg, "examine", path);
		}
	}
	tree_fini(t);
	*t = s.found;
	tree_sort(t);
	return err;
}
