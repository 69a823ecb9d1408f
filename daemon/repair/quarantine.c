// SPDX-License-Identifier: Apache-2.0
/* Setting corrupt files aside, and their retention. */
#include <config.h>

#include "daemon/repair/quarantine.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "backup/io.h"
#include "base/file.h"
#include "daemon/util/alarm.h"
#include "raftdir/raftdir.h"

#define QUARANTINE "corrupt"
#define STAGING "corrupt.tmp"

enum { QUARANTINE_KEEP_S = 86400, QUARANTINE_REASON_MAX = 1024 };

static const char *join(char out[PATH_MAX], const char *dir, const char *name)
{
	(void)snprintf(out, PATH_MAX, "%s/%s", dir, name);
	return out;
}

static int move_file(int from, int to, const char *name)
{
	if (renameat(from, name, to, name) == 0 || errno == ENOENT ||
	    unlinkat(from, name, 0) == 0)
		return 0;
	return tally_err_from_errno(errno);
}

/* Move the file `only`, or else all files, from DIR/sub to the staging area.
 * The directory itself stays, because it may be a link to another disk. */
static int move_files(const char *data_dir, const char *sub, const char *only)
{
	char path[PATH_MAX];
	DIR *from = opendir(join(path, data_dir, sub));
	const struct dirent *e;
	int to, err = 0;

	if (!from)
		return errno == ENOENT ? 0 : tally_err_from_errno(errno);
	(void)snprintf(path, sizeof(path), "%s/" STAGING "/%s", data_dir, sub);
	(void)mkdir(path, 0700);
	to = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (only)
		err = move_file(dirfd(from), to, only);
	while (!only && !err && (e = readdir(from)))
		if (e->d_name[0] != '.')
			err = move_file(dirfd(from), to, e->d_name);
	if (!err && fsync(dirfd(from)) < 0)
		err = tally_err_from_errno(errno);
	if (to >= 0)
		(void)close(to);
	(void)closedir(from);
	return err;
}

int quarantine_files(const char *data_dir, bool with_log, const char *reason,
    struct tally_errmsg *msg)
{
	static const char *const identity[] = {"node.json", RAFTDIR_MARK_FILE};
	char staging[PATH_MAX], final[PATH_MAX];
	int err;

	(void)backup_io_remove_tree(join(final, data_dir, QUARANTINE), NULL);
	(void)mkdir(join(staging, data_dir, STAGING), 0700);
	err = move_files(data_dir, "state", "data.mdb");
	if (!err && with_log)
		err = move_files(data_dir, "raft", NULL);
	for (size_t i = 0; !err && with_log && i < 2; i++)
		err = move_files(data_dir, ".", identity[i]);
	if (err)
		return tally_fail(msg, err, "cannot move files to %s: %s",
		    final, tally_err_text(err));
	/* The rest only informs the operator, so a full disk is no failure. */
	(void)!tally_file_put(staging, "reason", tally_bytes_str(reason));
	if (rename(staging, final) < 0)
		(void)backup_io_remove_tree(staging, NULL);
	return 0;
}

void quarantine_shrink(const char *data_dir)
{
	char path[PATH_MAX];

	(void)backup_io_remove_tree(
	    join(path, data_dir, QUARANTINE "/state"), NULL);
	(void)backup_io_remove_tree(
	    join(path, data_dir, QUARANTINE "/raft"), NULL);
}

void quarantine_tick(const char *data_dir)
{
	struct tally_buf reason;
	char path[PATH_MAX];
	struct stat st;

	if (stat(join(path, data_dir, QUARANTINE "/reason"), &st) < 0 &&
	    stat(join(path, data_dir, QUARANTINE), &st) < 0) {
		alarm_clear(ALARM_REPAIRED);
	} else if (time(NULL) - st.st_mtime > QUARANTINE_KEEP_S) {
		(void)backup_io_remove_tree(
		    join(path, data_dir, QUARANTINE), NULL);
	} else if (!alarm_get(ALARM_REPAIRED, NULL)) {
		tally_buf_init(&reason, QUARANTINE_REASON_MAX);
		(void)!tally_file_get(path, &reason, NULL);
		alarm_raise(ALARM_REPAIRED, "corrupt files were replaced: %.*s",
		    (int)reason.len, reason.len ? (const char *)reason.p : "");
		tally_buf_fini(&reason);
	}
}
