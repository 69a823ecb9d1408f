// SPDX-License-Identifier: Apache-2.0
/* Compaction: replacing the store file with a copy that has no free pages. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"

enum { COMPACT_SLACK_BYTES = 256 << 10 };

static int on_bytes(const void *p, size_t len, void *file)
{
	return fwrite(p, 1, len, file) == len ? 0 : tally_err_from_errno(errno);
}

/* Write a compacted, verified and synced copy of the store to path. */
static int write_copy(
    struct store *s, const char *path, struct store_info *info)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
	FILE *file = fd < 0 ? NULL : fdopen(fd, "w");
	int err = file ? store_copy(s, true, on_bytes, file)
		       : tally_err_from_errno(errno);

	if (!err && (fflush(file) || fsync(fd) < 0))
		err = tally_err_from_errno(errno);
	if (file)
		(void)fclose(file);
	else if (fd >= 0)
		(void)close(fd);
	if (!err)
		err = store_verify(path, true, info, NULL);
	if (err)
		(void)unlink(path);
	return err;
}

int store_compact(struct store *s)
{
	char dir[PATH_MAX], path[PATH_MAX];
	struct store_info info = {0};
	struct store_txn *t;
	uint64_t live;
	int err = store_sync(s);

	if (!err)
		err = store_begin_read(s, &t);
	if (err)
		return err;
	live = store_live_bytes(t);
	store_abort(t);
	if (tally_file_free_bytes(s->dir) < live + COMPACT_SLACK_BYTES)
		err = TALLY_EFULL;
	(void)snprintf(dir, sizeof(dir), "%s/" STORE_COMPACT_DIR, s->dir);
	(void)snprintf(
	    path, sizeof(path), "%s/" STORE_COMPACT_DIR "/data.mdb", s->dir);
	if (!err && mkdir(dir, 0700) < 0 && errno != EEXIST)
		err = tally_err_from_errno(errno);
	if (!err)
		err = write_copy(s, path, &info);
	if (err == TALLY_ECORRUPT)
		store_report_corruption(
		    STORE_FAULT_FILE, "verification failed during compaction");
	if (err)
		return err == TALLY_EIO ? TALLY_EAGAIN : err;
	err = store_install(s, dir);
	store_swap_clean(s->dir, STORE_COMPACT_DIR);
	return err;
}
