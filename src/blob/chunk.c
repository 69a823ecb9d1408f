// SPDX-License-Identifier: Apache-2.0
/* Chunk files: writing and verified reading. */
#include <config.h>

#include "blob/chunk_priv.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sodium.h>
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

/* Remove a file, or a split chunk, that is not under a chunk's name. */
static void chunk_remove_tmp(int dir, const char *name)
{
	int fd;

	if (unlinkat(dir, name, 0) == 0)
		return;
	fd = openat(dir, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (fd < 0)
		return;
	(void)unlinkat(fd, CHUNK_BASE, 0);
	(void)unlinkat(fd, CHUNK_TAIL, 0);
	(void)close(fd);
	(void)unlinkat(dir, name, AT_REMOVEDIR);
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
			chunk_remove_tmp(dirfd(dir), e->d_name);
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
    char out[CHUNK_PATH_MAX])
{
	char hex[BLOB_HEX_LEN + 1];

	blob_hex(hash, hex);
	(void)snprintf(out, CHUNK_PATH_MAX, "%s/%.*s/%s", c->dir, CHUNK_DIR_LEN,
	    hex, hex + CHUNK_DIR_LEN);
}

void chunk_part_path(
    const char *path, const char *name, char out[CHUNK_PART_PATH_MAX])
{
	(void)snprintf(out, CHUNK_PART_PATH_MAX, "%s/%s", path, name);
}

static void chunk_tmp_path(struct chunks *c, char out[CHUNK_PATH_MAX])
{
	(void)snprintf(out, CHUNK_PATH_MAX, "%s/tmp/%llu", c->dir,
	    (unsigned long long)++c->last_tmp);
}

/* Append the file to the *inout_len bytes in buf. */
static int chunk_read_file(int fd, uint8_t *buf, uint32_t *inout_len)
{
	uint32_t len = *inout_len;
	uint8_t more;

	for (;;) {
		ssize_t n = len < BLOB_CHUNK
				? read(fd, buf + len, BLOB_CHUNK - len)
				: read(fd, &more, 1);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
			return TALLY_EIO;
		if (n == 0)
			break;
		if (len == BLOB_CHUNK)
			return TALLY_ECORRUPT; /* exceeds the chunk size */
		len += (uint32_t)n;
	}
	*inout_len = len;
	return 0;
}

/* The open files of a chunk. */
struct chunk_files {
	int base; /* -1 unless the chunk is split */
	int tail; /* or the whole chunk; has the checksum */
};

static void chunk_files_close(const struct chunk_files *f)
{
	if (f->base >= 0)
		(void)close(f->base);
	if (f->tail >= 0)
		(void)close(f->tail);
}

/* Fails with TALLY_ECORRUPT if a file of a split chunk is missing. */
static int chunk_files_open(const char *path, struct chunk_files *out)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC), err = 0;
	struct stat st;

	out->base = -1;
	out->tail = fd;
	if (fd < 0)
		return errno == ENOENT ? TALLY_ENOTFOUND
				       : chunk_err("cannot open a chunk", path);
	if (fstat(fd, &st) || !S_ISDIR(st.st_mode))
		return 0;
	out->base = openat(fd, CHUNK_BASE, O_RDONLY | O_CLOEXEC);
	out->tail =
	    out->base < 0 ? -1 : openat(fd, CHUNK_TAIL, O_RDONLY | O_CLOEXEC);
	if (out->tail < 0 && errno != ENOENT)
		err = chunk_err("cannot open a chunk", path);
	else if (out->tail < 0) /* it may have been removed just now */
		err = access(path, F_OK) ? TALLY_ENOTFOUND : TALLY_ECORRUPT;
	if (err)
		chunk_files_close(out);
	(void)close(fd);
	return err;
}

static int chunk_read(
    const struct chunk_files *f, uint8_t *buf, uint32_t *out_len)
{
	uint32_t len = 0;
	int err = f->base < 0 ? 0 : chunk_read_file(f->base, buf, &len);

	if (!err)
		err = chunk_read_file(f->tail, buf, &len);
	if (!err)
		*out_len = len;
	return err;
}

/* The seed binds the checksum to the name, which exposes a misplaced file. */
static void chunk_checksum(
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data, uint8_t out[8])
{
	put_le64(out, XXH3_64bits_withSeed(data.p, data.len, get_le64(hash)));
}

/* A failure only makes chunk_get_fast slower. */
static void chunk_save_checksum(
    int fd, const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	uint8_t sum[8];

	chunk_checksum(hash, data, sum);
	(void)fsetxattr(fd, CHUNK_XATTR, sum, sizeof(sum), 0);
}

static bool chunk_matches_checksum(
    int fd, const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data)
{
	uint8_t saved[8], sum[8];

	if (fgetxattr(fd, CHUNK_XATTR, saved, sizeof(saved)) != sizeof(saved))
		return false;
	chunk_checksum(hash, data, sum);
	return memcmp(saved, sum, sizeof(sum)) == 0;
}

/* --- writing */

/* Create a file with the bytes of data from offset on. */
static int chunk_write(const char *path, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data, size_t offset, bool is_durable)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	int err = 0;

	if (fd < 0)
		return chunk_err("cannot create a chunk", path);
	chunk_save_checksum(fd, hash, data);
	if (tally_file_write(
		fd, tally_bytes(data.p + offset, data.len - offset)))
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

bool chunk_unlink(struct chunks *c, const char *path)
{
	char tmp[CHUNK_PATH_MAX];

	if (unlink(path) == 0)
		return true;
	if (errno != EISDIR)
		return false;
	chunk_tmp_path(c, tmp);
	if (chunk_restore_dirs(c) || rename(path, tmp))
		return false;
	chunk_remove_tmp(AT_FDCWD, tmp);
	return true;
}

/* Compare the chunk with data, which is cheaper than hashing or
 * rewriting it. */
static bool chunk_equals(const char *path, struct tally_bytes data)
{
	struct chunk_files f;
	uint32_t len = 0;
	uint8_t *was;
	bool same;

	if (chunk_files_open(path, &f))
		return false;
	was = tally_try_alloc(BLOB_CHUNK);
	same = was && chunk_read(&f, was, &len) == 0 && len == data.len &&
	       memcmp(was, data.p, len) == 0;
	free(was);
	chunk_files_close(&f);
	return same;
}

/* Rename the file tmp, which holds data, to path. A file cannot replace a split
 * chunk, so retain one that was stored concurrently and remove
 * a corrupt one. */
static int chunk_rename(struct chunks *c, const char *tmp, const char *path,
    struct tally_bytes data)
{
	if (rename(tmp, path) == 0)
		return 0;
	if (errno != EISDIR)
		return chunk_err("cannot rename a chunk", tmp);
	if (chunk_equals(path, data)) {
		(void)unlink(tmp);
		return 0;
	}
	(void)chunk_unlink(c, path);
	return rename(tmp, path) ? chunk_err("cannot rename a chunk", tmp) : 0;
}

static int chunk_store(struct chunks *c, const char *path,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data, bool is_durable)
{
	char tmp[CHUNK_PATH_MAX];
	int err;

	if (!chunk_has_space(c, data.len))
		return TALLY_EFULL;
	chunk_tmp_path(c, tmp);
	err = chunk_restore_dirs(c);
	if (!err)
		err = chunk_write(tmp, hash, data, 0, is_durable);
	if (!err)
		err = chunk_make_dir(c, path);
	if (!err)
		err = chunk_rename(c, tmp, path, data);
	if (err) {
		(void)unlink(tmp);
		return err;
	}
	c->count++;
	c->bytes += (int64_t)data.len;
	return 0;
}

int chunk_put(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	char path[CHUNK_PATH_MAX];
	int err;

	tally_assert(data.len && data.len <= BLOB_CHUNK);
	chunk_path(c, hash, path);
	if (chunk_touch(c, hash) && chunk_equals(path, data))
		return chunk_sync_dir(path);
	err = chunk_store(c, path, hash, data, true);
	return err ? err : chunk_sync_dir(path);
}

/* Link the base of the chunk at from into the directory tmp. Returns its
 * length, or 0 unless it is a proper prefix of data. */
static size_t chunk_link_base(
    const char *from, const char *tmp, struct tally_bytes data)
{
	char old[CHUNK_PART_PATH_MAX], base[CHUNK_PART_PATH_MAX];
	struct stat st;

	chunk_part_path(from, CHUNK_BASE, old);
	chunk_part_path(tmp, CHUNK_BASE, base);
	/* A chunk that is not split is its own base. */
	if (link(old, base) && link(from, base))
		return 0;
	if (stat(base, &st) || (size_t)st.st_size >= data.len ||
	    !chunk_equals(base, tally_bytes(data.p, (size_t)st.st_size)))
		return 0;
	return (size_t)st.st_size;
}

/* Sync the link count of the base, and the directory tmp. After the sync of the
 * tail, a journaling file system has nothing left to write. */
static bool chunk_sync_split(const char *tmp)
{
	char base[CHUNK_PART_PATH_MAX];
	bool is_synced;
	int fd;

	chunk_part_path(tmp, CHUNK_BASE, base);
	fd = open(base, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return false;
	is_synced = fsync(fd) == 0;
	(void)close(fd);
	return is_synced && tally_file_sync_dir(tmp) == 0;
}

/* Try to store data as a split chunk that shares the base of r, and charge r
 * for it. Each tail repeats the previous one, so a new base is due once the
 * tails have cost as much as it would. The caller syncs the parent of path. */
static bool chunk_store_split(struct chunks *c, const char *path,
    const uint8_t hash[BLOB_HASH_LEN], struct tally_bytes data,
    struct chunk_recent *r)
{
	char from[CHUNK_PATH_MAX], tmp[CHUNK_PATH_MAX];
	char tail[CHUNK_PART_PATH_MAX];
	bool is_stored;
	size_t base_len;

	chunk_path(c, r->hash, from);
	chunk_tmp_path(c, tmp);
	chunk_part_path(tmp, CHUNK_TAIL, tail);
	if (!chunk_has_space(c, data.len) || mkdir(tmp, 0700))
		return false;
	base_len = chunk_link_base(from, tmp, data);
	r->spent += data.len - base_len + CHUNK_SPLIT_COST;
	/* The rename fails if the chunk exists, in either form. */
	is_stored = r->spent <= base_len &&
		    !chunk_write(tail, hash, data, base_len, true) &&
		    chunk_sync_split(tmp) && !chunk_make_dir(c, path) &&
		    !rename(tmp, path);
	if (!is_stored) {
		chunk_remove_tmp(AT_FDCWD, tmp);
		return false;
	}
	c->count++;
	c->bytes += (int64_t)(data.len - base_len);
	return true;
}

/* Find the recent chunk with this start, or else the oldest one. The caller
 * holds c->lock. */
static struct chunk_recent *chunk_find_recent(struct chunks *c, uint64_t start)
{
	struct chunk_recent *oldest = c->recent;

	for (struct chunk_recent *r = c->recent; r < c->recent + CHUNK_RECENT;
	     r++) {
		if (r->age && r->start == start)
			return r;
		if (r->age < oldest->age)
			oldest = r;
	}
	return oldest;
}

int chunk_put_shared(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	char path[CHUNK_PATH_MAX];
	struct chunk_recent r;
	uint64_t start;
	int err;

	if (data.len < CHUNK_BASE_MIN || data.len >= BLOB_CHUNK)
		return chunk_put(c, hash, data);
	start = XXH3_64bits(data.p, CHUNK_BASE_MIN);
	chunk_path(c, hash, path);
	pthread_mutex_lock(&c->lock);
	r = *chunk_find_recent(c, start);
	pthread_mutex_unlock(&c->lock);
	if (r.age && r.start == start && !chunk_touch(c, hash) &&
	    chunk_store_split(c, path, hash, data, &r)) {
		err = chunk_sync_dir(path);
	} else {
		r.spent = 0;
		err = chunk_put(c, hash, data);
	}
	if (err)
		return err;
	r.start = start;
	memcpy(r.hash, hash, BLOB_HASH_LEN);
	pthread_mutex_lock(&c->lock);
	r.age = ++c->last_recent;
	*chunk_find_recent(c, start) = r;
	pthread_mutex_unlock(&c->lock);
	return 0;
}

int chunk_put_unsynced(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_bytes data)
{
	char path[CHUNK_PATH_MAX];

	chunk_path(c, hash, path);
	return chunk_store(c, path, hash, data, false);
}

void chunk_remove(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	char path[CHUNK_PATH_MAX];
	struct stat st;

	chunk_path(c, hash, path);
	if (stat(path, &st) == 0 && chunk_unlink(c, path)) {
		c->count--;
		c->bytes -= st.st_size;
	}
}

/* --- reading */

bool chunk_exists(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	char path[CHUNK_PATH_MAX];

	chunk_path(c, hash, path);
	return access(path, F_OK) == 0;
}

uint64_t chunk_length(const struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	char path[CHUNK_PATH_MAX];
	struct chunk_files f;
	uint64_t len = 0;
	struct stat st;

	chunk_path(c, hash, path);
	if (chunk_files_open(path, &f))
		return 0;
	if (f.base >= 0 && fstat(f.base, &st) == 0)
		len += (uint64_t)st.st_size;
	if (fstat(f.tail, &st) == 0)
		len += (uint64_t)st.st_size;
	chunk_files_close(&f);
	return len;
}

bool chunk_touch(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN])
{
	bool exists;

	pthread_mutex_lock(&c->lock);
	exists = chunk_exists(c, hash);
	if (exists)
		chunk_restart_grace(c, hash);
	pthread_mutex_unlock(&c->lock);
	return exists;
}

static int chunk_load(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    bool is_fast, uint8_t *buf, uint32_t *out_len)
{
	char path[CHUNK_PATH_MAX];
	uint8_t is[BLOB_HASH_LEN];
	struct tally_bytes data;
	struct chunk_files f;
	int err;

	chunk_path(c, hash, path);
	err = chunk_files_open(path, &f);
	if (err)
		return err;
	err = chunk_read(&f, buf, out_len);
	data = tally_bytes(buf, err ? 0 : *out_len);
	if (!err && !(is_fast && chunk_matches_checksum(f.tail, hash, data))) {
		chunk_hash(data, is);
		if (memcmp(is, hash, sizeof(is)) != 0)
			err = TALLY_ECORRUPT;
		else if (is_fast)
			chunk_save_checksum(f.tail, hash, data);
	}
	chunk_files_close(&f);
	return err;
}

int chunk_get(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len)
{
	return chunk_load(c, hash, false, buf, out_len);
}

int chunk_get_fast(struct chunks *c, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len)
{
	return chunk_load(c, hash, true, buf, out_len);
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

/* Fill buf from start up to end, and return whether that succeeded. */
static bool chunk_read_part(
    const struct chunk_files *f, uint8_t *buf, uint32_t start, uint32_t end)
{
	const off_t base_len = f->base < 0 ? 0 : lseek(f->base, 0, SEEK_END);

	while (base_len >= 0 && start < end) {
		const bool is_base = start < base_len;
		const ssize_t n =
		    pread(is_base ? f->base : f->tail, buf + start, end - start,
			is_base ? start : start - base_len);

		if (n <= 0)
			return false;
		start += (uint32_t)n;
	}
	return start >= end;
}

/* Read the blocks that range touches, and return whether they are intact. */
static bool chunk_read_blocks(const struct chunks *c,
    const struct chunk_sums *s, struct chunk_range range, uint8_t *buf)
{
	const uint32_t start = range.start - range.start % BLOB_BLOCK;
	const uint32_t end =
	    MIN(roundup(range.end, (uint32_t)BLOB_BLOCK), s->len);
	char path[CHUNK_PATH_MAX];
	struct chunk_files f;
	bool is_intact;

	chunk_path(c, s->hash, path);
	if (chunk_files_open(path, &f))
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
	char path[CHUNK_PATH_MAX];
	struct chunk_files f;

	chunk_path(c, hash, path);
	if (chunk_files_open(path, &f))
		return false;
	(void)posix_fadvise(
	    f.base < 0 ? f.tail : f.base, 0, 0, POSIX_FADV_WILLNEED);
	chunk_files_close(&f);
	return true;
}
