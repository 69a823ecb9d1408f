// SPDX-License-Identifier: Apache-2.0
/* Whole-file reads and atomic replacement. */
#include <config.h>

#include "base/file.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <unistd.h>

int tally_file_get(
    const char *path, struct tally_buf *out, struct tally_errmsg *msg)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC);
	char block[4096];
	int err = 0;
	ssize_t n;

	if (fd < 0)
		return tally_fail_errno(msg, "open", path);
	while (!err && !out->err && (n = read(fd, block, sizeof(block))) != 0) {
		if (n > 0)
			tally_buf_put(out, block, (size_t)n);
		else if (errno != EINTR)
			err = tally_fail_errno(msg, "read", path);
	}
	(void)close(fd);
	if (out->err == TALLY_ETOOBIG)
		return tally_fail(msg, out->err, "%s: larger than %zu bytes",
		    path, out->limit);
	if (out->err)
		return tally_fail(msg, out->err, "%s: out of memory", path);
	return err;
}

int tally_file_write(int fd, struct tally_bytes data)
{
	size_t done = 0;
	int err = 0;

	while (!err && done < data.len) {
		ssize_t n = write(fd, data.p + done, data.len - done);

		if (n >= 0)
			done += (size_t)n;
		else if (errno != EINTR)
			err = tally_err_from_errno(errno);
	}
	return err;
}

static int file_write(const char *path, struct tally_bytes data)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
	int err;

	if (fd < 0)
		return tally_err_from_errno(errno);
	err = tally_file_write(fd, data);
	if (!err && fsync(fd) < 0)
		err = tally_err_from_errno(errno);
	if (close(fd) < 0 && !err)
		err = tally_err_from_errno(errno);
	return err;
}

int tally_file_sync_dir(const char *dir)
{
	int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	int err = fd < 0 || fsync(fd) < 0 ? tally_err_from_errno(errno) : 0;

	if (fd >= 0)
		(void)close(fd);
	return err;
}

int tally_file_put(const char *dir, const char *name, struct tally_bytes data)
{
	char path[PATH_MAX], tmp[PATH_MAX];
	int err;

	if (snprintf(tmp, sizeof(tmp), "%s/%s.tmp", dir, name) >=
	    (int)sizeof(tmp))
		return TALLY_ENAMETOOLONG;
	(void)snprintf(path, sizeof(path), "%s/%s", dir, name);
	err = file_write(tmp, data);
	if (!err && rename(tmp, path) < 0)
		err = tally_err_from_errno(errno);
	return err ? err : tally_file_sync_dir(dir);
}
