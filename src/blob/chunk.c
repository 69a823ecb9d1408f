// SPDX-License-Identifier: Apache-2.0
/* Chunk files: writing and verified reading. */
#include <config.h>

#include "blob/chunk_priv.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>
#include <xxhash.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"

#define CHUNK_XATTR "user.tally.xxh3"

int chunk_err(const char *what, const char *path)
{
	int sys = errno;

	if (sys == ENOSPC || sys == EDQUOT)
		return TALLY_EFULL;
	tally_log(TALLY_LOG_ERROR, what, F_STR("path", path),
	    F_STR("error", strerror(sys)), F_END);
	return TALLY_EIO;
}

/* --- opening and closing */

static int chunks_mkdir(const char *path, struct tally_errmsg *msg)
{
	if (mkdir(path, 0700) == 0 || errno == EEXIST)
		return 0;
	return tally_fail(msg, errno == ENOSPC ? TALLY_EFULL : TALLY_EIO,
	    "cannot create %s: %s", path, strerror(errno));
}

/* Remove the temporary files of interrupted writes. */
static void chunks_clean(const char *tmp)
{
	DIR *dir = opendir(tmp);
	const struct dirent *e;

	if (!dir)
		return;
	while ((e = readdir(dir)))
		if (*e->d_name != '.')
			(void)unlinkat(dirfd(dir), e->d_name, 0);
	(void)closedir(dir);
}

int chunks_open(const char *dir, uint64_t min_free_bytes, struct chunks **out,
    struct tally_errmsg *msg)
{
	char tmp[CHUNK_PATH_MAX];
	struct chunks *c;
	int err = chunks_mkdir(dir, msg);

	(void)snprintf(tmp, sizeof(tmp), "%s/tmp", dir);
	if (!err)
		err = chunks_mkdir(tmp, msg);
	if (err)
		return err;
	chunks_clean(tmp);
	c = tally_new(struct chunks);
	c->dir = tally_strdup(dir);
	c->min_free_bytes = min_free_bytes;
	(void)pthread_mutex_init(&c->lock, NULL);
	(void)pthread_mutex_init(&c->sums_lock, NULL);
	*out = c;
	return 0;
}

void chunks_close(struct chunks *c)
{
	if (!c)
		return;
	(void)pthread_mutex_destroy(&c->lock);
	(void)pthread_mutex_destroy(&c->sums_lock);
	for (size_t i = 0; i < CHUNK_SUMS; i++)
		free(c->sums[i]);
	free(c->marks);
	free(c->dir);
	free(c);
}

void chunk_path(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    enum chunk_form form, char out[CHUNK_PATH_MAX])
{
	char hex[BLOB_HEX_LEN + 1];

	blob_hex(hash, hex);
	(void)snprintf(out, CHUNK_PATH_MAX, "%s/%.*s/%s%s", c->dir,
	    CHUNK_DIR_LEN, hex, hex + CHUNK_DIR_LEN,
	    form == CHUNK_IS_PATCH ? CHUNK_PATCH_SUFFIX : "");
}

static void chunk_tmp_path(struct chunks *c, char out[CHUNK_PATH_MAX])
{
	(void)snprintf(out, CHUNK_PATH_MAX, "%s/tmp/%llu", c->dir,
	    (unsigned long long)++c->last_tmp);
}

/* --- opening chunks */

/* Read the file into buf, which has max bytes. */
static int chunk_read_file(
    int fd, uint8_t *buf, uint32_t max, uint32_t *out_len)
{
	uint32_t len = 0;
	uint8_t more;

	for (;;) {
		ssize_t n = len < max ? read(fd, buf + len, max - len)
				      : read(fd, &more, 1);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
			return TALLY_EIO;
		if (n == 0)
			break;
		if (len == max)
			return TALLY_ECORRUPT;
		len += (uint32_t)n;
	}
	*out_len = len;
	return 0;
}

static int chunk_open_file(const struct chunks *c,
    const uint8_t hash[BLOB_HASH_LEN], enum chunk_form form, int *out_fd)
{
	char path[CHUNK_PATH_MAX];

	chunk_path(c, hash, form, path);
	*out_fd = open(path, O_RDONLY | O_CLOEXEC);
	if (*out_fd >= 0)
		return 0;
	return errno == ENOENT ? TALLY_ENOTFOUND
			       : chunk_err("cannot open a chunk", path);
}

static bool chunk_is_whole(
    const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	char path[CHUNK_PATH_MAX];

	chunk_path(c, hash, CHUNK_IS_WHOLE, path);
	return access(path, F_OK) == 0;
}

int chunk_find_base(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t out[BLOB_HASH_LEN])
{
	int fd, err = chunk_open_file(c, hash, CHUNK_IS_PATCH, &fd);
	ssize_t n;

	if (err)
		return err;
	n = read(fd, out, BLOB_HASH_LEN);
	if (n != BLOB_HASH_LEN)
		err = n < 0 ? TALLY_EIO : TALLY_ENOTFOUND;
	(void)close(fd);
	return err;
}

/* An open chunk. */
struct chunk_files {
	int fd;                /* of the chunk if it is whole, or of its base */
	struct tally_buf file; /* the patch file, or empty */
	struct patch_file patch; /* decoded from that */
};

static void chunk_files_close(struct chunk_files *f)
{
	if (f->fd >= 0)
		(void)close(f->fd);
	tally_buf_fini(&f->file);
	patch_file_fini(&f->patch);
}

/* Fails with TALLY_ECORRUPT if the base is missing. */
static int chunk_open_patch(const struct chunks *c,
    const uint8_t hash[BLOB_HASH_LEN], struct chunk_files *out)
{
	uint32_t len = 0;
	int fd, err = chunk_open_file(c, hash, CHUNK_IS_PATCH, &fd);

	if (err)
		return err;
	err = tally_buf_reserve(&out->file, PATCH_FILE_MAX)
		  ? chunk_read_file(fd, out->file.p, PATCH_FILE_MAX, &len)
		  : TALLY_ENOMEM;
	(void)close(fd);
	out->file.len = len;
	if (!err)
		err =
		    patch_file_decode(tally_buf_bytes(&out->file), &out->patch);
	if (!err)
		err = chunk_open_file(
		    c, out->patch.edit.base, CHUNK_IS_WHOLE, &out->fd);
	if (err)
		chunk_files_close(out);
	return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
}

static int chunk_files_open(const struct chunks *c,
    const uint8_t hash[BLOB_HASH_LEN], struct chunk_files *out)
{
	int err;

	*out = (struct chunk_files){.file = tally_buf(PATCH_FILE_MAX)};
	err = chunk_open_file(c, hash, CHUNK_IS_WHOLE, &out->fd);
	if (err != TALLY_ENOTFOUND)
		return err;
	err = chunk_open_patch(c, hash, out);
	/* It may have been stored whole just now. */
	return err && chunk_open_file(c, hash, CHUNK_IS_WHOLE, &out->fd) ? err
									 : 0;
}

/* A failure only makes chunk_get_fast slower. */
static void chunk_save_checksum(
    int fd, const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	uint8_t sum[8];

	put_le64(sum, chunk_checksum(hash, data));
	(void)fsetxattr(fd, CHUNK_XATTR, sum, sizeof(sum), 0);
}

static bool chunk_matches_checksum(
    int fd, const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	uint8_t saved[8];

	return fgetxattr(fd, CHUNK_XATTR, saved, sizeof(saved)) ==
		   sizeof(saved) &&
	       get_le64(saved) == chunk_checksum(hash, data);
}

/* --- writing */

static int chunk_write(const char *path, const uint8_t hash[BLOB_HASH_LEN],
    enum chunk_form form, struct tally_bytes bytes, bool is_durable)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	int err = 0;

	if (fd < 0)
		return chunk_err("cannot create a chunk", path);
	if (form == CHUNK_IS_WHOLE)
		chunk_save_checksum(fd, hash, bytes);
	if (tally_file_write(fd, bytes))
		err = chunk_err("cannot write a chunk", path);
	if (!err && is_durable && fsync(fd))
		err = chunk_err("cannot sync a chunk", path);
	if (close(fd) && !err)
		err = chunk_err("cannot close a chunk", path);
	return err;
}

bool chunk_has_space(const struct chunks *c, size_t len)
{
	return tally_file_free_bytes(c->dir) >= c->min_free_bytes + len;
}

/* Create the parent directory of path durably. The lock makes concurrent
 * callers wait for the sync. */
static int chunk_make_dir(struct chunks *c, const char *path)
{
	char dir[CHUNK_PATH_MAX];
	int err = 0;

	(void)snprintf(
	    dir, sizeof(dir), "%.*s", (int)(strrchr(path, '/') - path), path);
	pthread_mutex_lock(&c->lock);
	if (mkdir(dir, 0700) == 0)
		err = tally_file_sync_dir(c->dir);
	else if (errno != EEXIST)
		err = chunk_err("cannot create a chunk directory", dir);
	pthread_mutex_unlock(&c->lock);
	return err;
}

static int chunk_sync_dir(const char *path)
{
	char dir[CHUNK_PATH_MAX];

	(void)snprintf(
	    dir, sizeof(dir), "%.*s", (int)(strrchr(path, '/') - path), path);
	return tally_file_sync_dir(dir);
}

/* Create the top directories again if they were removed while in use. */
static int chunk_restore_dirs(const struct chunks *c)
{
	char path[CHUNK_PATH_MAX];

	(void)snprintf(path, sizeof(path), "%s/tmp", c->dir);
	if (access(path, F_OK) == 0)
		return 0;
	if ((mkdir(c->dir, 0700) < 0 && errno != EEXIST) ||
	    (mkdir(path, 0700) < 0 && errno != EEXIST))
		return chunk_err("cannot create a chunk directory", path);
	(void)snprintf(path, sizeof(path), "%s/..", c->dir);
	return tally_file_sync_dir(path);
}

/* Compare the whole chunk with data, which is cheaper than hashing or
 * rewriting it. */
static bool chunk_equals(const struct chunks *c,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	uint32_t len = 0;
	uint8_t *was;
	bool same;
	int fd;

	if (chunk_open_file(c, hash, CHUNK_IS_WHOLE, &fd))
		return false;
	was = tally_try_alloc(BLOB_CHUNK);
	same = was && chunk_read_file(fd, was, BLOB_CHUNK, &len) == 0 &&
	       len == data.len && memcmp(was, data.p, len) == 0;
	free(was);
	(void)close(fd);
	return same;
}

static int chunk_store(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    enum chunk_form form, struct tally_bytes bytes, bool is_durable)
{
	char path[CHUNK_PATH_MAX], tmp[CHUNK_PATH_MAX];
	int err;

	if (!chunk_has_space(c, bytes.len))
		return TALLY_EFULL;
	chunk_path(c, hash, form, path);
	chunk_tmp_path(c, tmp);
	err = chunk_restore_dirs(c);
	if (!err)
		err = chunk_write(tmp, hash, form, bytes, is_durable);
	if (!err)
		err = chunk_make_dir(c, path);
	if (!err && rename(tmp, path))
		err = chunk_err("cannot rename a chunk", tmp);
	if (err) {
		(void)unlink(tmp);
		return err;
	}
	c->count++;
	c->bytes += (int64_t)bytes.len;
	return is_durable ? chunk_sync_dir(path) : 0;
}

static void chunk_remove_file(
    struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], enum chunk_form form)
{
	char path[CHUNK_PATH_MAX];
	struct stat st;

	chunk_path(c, hash, form, path);
	if (stat(path, &st) == 0 && unlink(path) == 0) {
		c->count--;
		c->bytes -= st.st_size;
	}
}

static void chunk_renew(
    struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], enum chunk_form form)
{
	pthread_mutex_lock(&c->lock);
	chunk_restart_grace(c, hash, form);
	pthread_mutex_unlock(&c->lock);
}

int chunk_put(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	char path[CHUNK_PATH_MAX];
	int err;

	tally_assert(data.len && data.len <= BLOB_CHUNK);
	chunk_path(c, hash, CHUNK_IS_WHOLE, path);
	chunk_renew(c, hash, CHUNK_IS_WHOLE);
	err = chunk_equals(c, hash, data)
		  ? chunk_sync_dir(path)
		  : chunk_store(c, hash, CHUNK_IS_WHOLE, data, true);
	if (!err)
		chunk_remove_file(c, hash, CHUNK_IS_PATCH);
	return err;
}

int chunk_make_whole(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	uint8_t *buf = tally_try_alloc(BLOB_CHUNK);
	uint32_t len;
	int err = buf ? chunk_get_fast(c, hash, buf, &len) : TALLY_ENOMEM;

	if (!err)
		err = chunk_put(c, hash, tally_bytes(buf, len));
	free(buf);
	return err == TALLY_ECORRUPT ? TALLY_ENOTFOUND : err;
}

int chunk_put_patch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, struct tally_bytes patch)
{
	const uint8_t *base = patch.p;
	int err;

	/* An intact one may stay, but the patch must not extend its life. */
	if (chunk_is_whole(c, hash) && !chunk_equals(c, hash, data))
		return chunk_put(c, hash, data);
	chunk_renew(c, hash, CHUNK_IS_PATCH);
	chunk_renew(c, base, CHUNK_IS_WHOLE);
	err = chunk_is_whole(c, base) ? 0 : chunk_make_whole(c, base);
	return err ? err : chunk_store(c, hash, CHUNK_IS_PATCH, patch, true);
}

/* Get the base that a chunk is stored with, or else the chunk itself. */
static struct chunk_base chunk_stored_base(
    const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	struct chunk_files f = {.fd = -1, .file = tally_buf(PATCH_FILE_MAX)};
	struct chunk_base base = {.spent = 0};

	memcpy(base.hash, hash, BLOB_HASH_LEN);
	if (chunk_open_patch(c, hash, &f) == 0) {
		memcpy(base.hash, f.patch.edit.base, BLOB_HASH_LEN);
		base.spent = f.patch.spent;
		chunk_files_close(&f);
	}
	return base;
}

void chunk_make_patch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, const uint8_t like[BLOB_HASH_LEN],
    const struct chunk_base *given, struct tally_buf *out)
{
	const struct chunk_base base =
	    given ? *given : chunk_stored_base(c, like);
	uint8_t *buf = tally_try_alloc(BLOB_CHUNK);
	uint32_t len;

	if (buf && memcmp(hash, base.hash, BLOB_HASH_LEN) != 0 &&
	    !chunk_get_fast(c, base.hash, buf, &len))
		(void)patch_file_make(hash, data, &base, buf, len, out);
	free(buf);
}

int chunk_put_unsynced(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	return chunk_store(c, hash, CHUNK_IS_WHOLE, data, false);
}

void chunk_remove(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	chunk_remove_file(c, hash, CHUNK_IS_WHOLE);
	chunk_remove_file(c, hash, CHUNK_IS_PATCH);
}

/* --- reading */

static bool chunk_is_patch(const struct chunks *c,
    const uint8_t hash[BLOB_HASH_LEN], uint8_t out_base[BLOB_HASH_LEN])
{
	return !chunk_find_base(c, hash, out_base) &&
	       chunk_is_whole(c, out_base);
}

/* In this order, because a patch is removed only after the chunk is whole. */
bool chunk_exists(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	uint8_t base[BLOB_HASH_LEN];

	return chunk_is_patch(c, hash, base) || chunk_is_whole(c, hash);
}

uint64_t chunk_length(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	struct chunk_files f;
	uint64_t len = 0;
	struct stat st;

	if (chunk_files_open(c, hash, &f))
		return 0;
	if (f.file.len)
		len = f.patch.edit.len;
	else if (fstat(f.fd, &st) == 0)
		len = (uint64_t)st.st_size;
	chunk_files_close(&f);
	return len;
}

bool chunk_touch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	uint8_t base[BLOB_HASH_LEN];
	bool exists = true;

	pthread_mutex_lock(&c->lock);
	if (chunk_is_patch(c, hash, base)) {
		chunk_restart_grace(c, hash, CHUNK_IS_PATCH);
		chunk_restart_grace(c, base, CHUNK_IS_WHOLE);
	} else if ((exists = chunk_is_whole(c, hash))) {
		chunk_restart_grace(c, hash, CHUNK_IS_WHOLE);
	}
	pthread_mutex_unlock(&c->lock);
	return exists;
}

/* Read and verify an open chunk. */
static int chunk_read(const struct chunk_files *f,
    const uint8_t hash[BLOB_HASH_LEN], bool is_fast, uint8_t *buf,
    uint32_t *out_len)
{
	struct tally_bytes data;
	int err = chunk_read_file(f->fd, buf, BLOB_CHUNK, out_len);

	if (err)
		return err;
	if (f->file.len && !patch_file_apply(&f->patch, hash, buf, *out_len))
		return TALLY_ECORRUPT;
	if (f->file.len)
		*out_len = f->patch.edit.len;
	data = tally_bytes(buf, *out_len);
	if (is_fast &&
	    (f->file.len || chunk_matches_checksum(f->fd, hash, data)))
		return 0;
	if (!chunk_has_hash(data, hash))
		return TALLY_ECORRUPT;
	if (is_fast)
		chunk_save_checksum(f->fd, hash, data);
	return 0;
}

static int chunk_load(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    bool is_fast, uint8_t *buf, uint32_t *out_len, struct tally_buf *out_patch)
{
	struct chunk_files f;
	int err = chunk_files_open(c, hash, &f);

	if (err)
		return err;
	err = chunk_read(&f, hash, is_fast, buf, out_len);
	if (!err && out_patch)
		tally_buf_put(out_patch, f.file.p, f.file.len);
	chunk_files_close(&f);
	return err;
}

int chunk_get(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len)
{
	return chunk_load(c, hash, false, buf, out_len, NULL);
}

int chunk_get_patch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len, struct tally_buf *out_patch)
{
	return chunk_load(c, hash, false, buf, out_len, out_patch);
}

int chunk_get_fast(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len)
{
	return chunk_load(c, hash, true, buf, out_len, NULL);
}

static uint64_t chunk_block_sum(const uint8_t *buf, uint32_t len, uint32_t at)
{
	return XXH3_64bits(buf + at, MIN(len - at, (uint32_t)BLOB_BLOCK));
}

static void chunk_save_sums(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    const uint8_t *buf, uint32_t len)
{
	struct chunk_sums **slot = &c->sums[get_le64(hash) % CHUNK_SUMS];
	struct chunk_sums *s = tally_new(struct chunk_sums);

	memcpy(s->hash, hash, BLOB_HASH_LEN);
	s->len = len;
	for (uint32_t at = 0; at < len; at += BLOB_BLOCK)
		s->blocks[at / BLOB_BLOCK] = chunk_block_sum(buf, len, at);
	pthread_mutex_lock(&c->sums_lock);
	free(*slot);
	*slot = s;
	pthread_mutex_unlock(&c->sums_lock);
}

static bool chunk_find_sums(
    struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], struct chunk_sums *out)
{
	const struct chunk_sums *s;
	bool is_found;

	pthread_mutex_lock(&c->sums_lock);
	s = c->sums[get_le64(hash) % CHUNK_SUMS];
	is_found = s && memcmp(s->hash, hash, BLOB_HASH_LEN) == 0;
	if (is_found)
		*out = *s;
	pthread_mutex_unlock(&c->sums_lock);
	return is_found;
}

/* Fill buf from start up to end, and return whether that seems to have
 * succeeded. A patch also changes other parts of buf. */
static bool chunk_read_part(
    const struct chunk_files *f, uint8_t *buf, uint32_t start, uint32_t end)
{
	const ssize_t n = pread(f->fd, buf + start, end - start, start);

	if (n < 0)
		return false;
	if (!f->file.len)
		return (size_t)n == end - start;
	memset(buf + start + n, 0, end - start - (size_t)n);
	return chunk_patch_apply(f->patch.edit.extents, buf) == 0;
}

/* Read the blocks that range touches, and return whether they are intact. */
static bool chunk_read_blocks(const struct chunks *c,
    const struct chunk_sums *s, struct chunk_range range, uint8_t *buf)
{
	const uint32_t start = range.start - range.start % BLOB_BLOCK;
	const uint32_t end =
	    MIN(roundup(range.end, (uint32_t)BLOB_BLOCK), s->len);
	struct chunk_files f;
	bool is_intact;

	if (chunk_files_open(c, s->hash, &f))
		return false;
	is_intact = chunk_read_part(&f, buf, start, end);
	chunk_files_close(&f);
	for (uint32_t at = start; is_intact && at < end; at += BLOB_BLOCK)
		is_intact = chunk_block_sum(buf, s->len, at) ==
			    s->blocks[at / BLOB_BLOCK];
	return is_intact;
}

int chunk_get_range(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct chunk_range range, uint8_t *buf, uint32_t *out_len)
{
	struct chunk_sums s;
	int err;

	if (chunk_find_sums(c, hash, &s) && range.start < s.len &&
	    chunk_is_part(range, s.len) &&
	    chunk_read_blocks(c, &s, range, buf)) {
		*out_len = s.len;
		return 0;
	}
	/* This also finds out why the blocks could not be read. */
	err = chunk_get_fast(c, hash, buf, out_len);
	if (!err && range.start < *out_len && chunk_is_part(range, *out_len))
		chunk_save_sums(c, hash, buf, *out_len);
	return err;
}

bool chunk_prefetch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	struct chunk_files f;

	if (chunk_files_open(c, hash, &f))
		return false;
	(void)posix_fadvise(f.fd, 0, 0, POSIX_FADV_WILLNEED);
	chunk_files_close(&f);
	return true;
}
