// SPDX-License-Identifier: Apache-2.0
/* File operations for backups, with fault injection. */
#include <config.h>

#include "backup/io.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static _Thread_local unsigned long io_fail_at;
static _Thread_local unsigned long io_calls;
static _Thread_local int io_fail_errno;

unsigned long backup_io_fail_nth(unsigned long nth, int sys)
{
	unsigned long calls = io_calls;

	io_fail_at = nth;
	io_fail_errno = sys;
	io_calls = 0;
	return calls;
}

/* Fault injection point for system calls that modify the disk. */
static bool io_must_fail(void)
{
	io_calls++;
	if (io_fail_at == 0 || io_calls != io_fail_at)
		return false;
	errno = io_fail_errno;
	return true;
}

int backup_io_join(const char *dir, const char *name, struct backup_path *out,
    struct tally_errmsg *msg)
{
	/* cppcheck-suppress ctuuninitvar ; it is only written to */
	int n = snprintf(out->s, sizeof(out->s), "%s/%s", dir, name);

	if (n < 0 || (size_t)n >= sizeof(out->s))
		return tally_fail(
		    msg, TALLY_ENAMETOOLONG, "path too long: %s/%s", dir, name);
	return 0;
}

int backup_io_mkdir(const char *path, struct tally_errmsg *msg)
{
	if (io_must_fail() || mkdir(path, 0700) != 0)
		return tally_fail_errno(msg, "create", path);
	return 0;
}

int backup_io_create(const char *path, int *out_fd, struct tally_errmsg *msg)
{
	int fd = -1;

	if (!io_must_fail())
		fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (fd < 0)
		return tally_fail_errno(msg, "create", path);
	*out_fd = fd;
	return 0;
}

int backup_io_write(
    int fd, struct tally_bytes data, const char *path, struct tally_errmsg *msg)
{
	while (data.len) {
		ssize_t n = io_must_fail() ? -1 : write(fd, data.p, data.len);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
			return tally_fail_errno(msg, "write", path);
		data.p += n;
		data.len -= (size_t)n;
	}
	return 0;
}

int backup_io_sync(int fd, const char *path, struct tally_errmsg *msg)
{
	if (io_must_fail() || fsync(fd) != 0)
		return tally_fail_errno(msg, "fsync", path);
	return 0;
}

int backup_io_sync_dir(const char *path, struct tally_errmsg *msg)
{
	int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	int rc;

	if (fd < 0)
		return tally_fail_errno(msg, "open", path);
	rc = backup_io_sync(fd, path, msg);
	(void)close(fd);
	return rc;
}

int backup_io_rename(const char *from, const char *to, struct tally_errmsg *msg)
{
	if (io_must_fail() || rename(from, to) != 0)
		return tally_fail_errno(msg, "rename", from);
	return 0;
}

static int io_empty_dir(const char *path, DIR *d, struct tally_errmsg *msg)
{
	struct backup_path p;
	struct dirent *e;
	int rc;

	while ((e = readdir(d)) != NULL) {
		if (strcmp(e->d_name, ".") == 0 || strcmp(e->d_name, "..") == 0)
			continue;
		rc = backup_io_join(path, e->d_name, &p, msg);
		if (rc)
			return rc;
		if (unlinkat(dirfd(d), e->d_name, 0) == 0 || errno == ENOENT)
			continue;
		if (errno != EISDIR && errno != EPERM)
			return tally_fail_errno(msg, "remove", p.s);
		rc = backup_io_remove_tree(p.s, msg);
		if (rc)
			return rc;
	}
	return 0;
}

int backup_io_remove_tree(const char *path, struct tally_errmsg *msg)
{
	DIR *d = opendir(path);
	int rc;

	if (!d && errno == ENOENT)
		return 0;
	if (!d)
		return tally_fail_errno(msg, "open", path);
	rc = io_empty_dir(path, d, msg);
	(void)closedir(d);
	if (rc == 0 && rmdir(path) != 0 && errno != ENOENT)
		rc = tally_fail_errno(msg, "remove", path);
	return rc;
}

int backup_io_put_file(const char *dir, const char *name,
    struct tally_bytes data, bool durable, struct tally_errmsg *msg)
{
	struct backup_path to, from;
	char tmp[NAME_MAX];
	int fd = -1;
	int rc;

	(void)snprintf(tmp, sizeof(tmp), ".%s.tmp", name);
	rc = backup_io_join(dir, name, &to, msg);
	if (rc == 0)
		rc = backup_io_join(dir, tmp, &from, msg);
	if (rc)
		return rc;
	rc = backup_io_create(from.s, &fd, msg);
	if (rc)
		return rc;
	rc = backup_io_write(fd, data, to.s, msg);
	if (rc == 0 && durable)
		rc = backup_io_sync(fd, to.s, msg);
	(void)close(fd);
	if (rc == 0)
		rc = backup_io_rename(from.s, to.s, msg);
	if (rc)
		(void)unlink(from.s);
	return rc;
}

int backup_io_read_at(int fd, uint64_t offset, void *p, size_t len,
    const char *path, struct tally_errmsg *msg)
{
	uint8_t *q = p;

	while (len) {
		ssize_t n = pread(fd, q, len, (off_t)offset);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
			return tally_fail_errno(msg, "read", path);
		if (n == 0)
			return tally_fail(msg, TALLY_ECORRUPT,
			    "%s ends before byte %" PRIu64, path, offset);
		q += n;
		offset += (uint64_t)n;
		len -= (size_t)n;
	}
	return 0;
}
