// SPDX-License-Identifier: Apache-2.0
/* Builds a data directory from a backup. */
#include <config.h>

#include "repo/restore.h"

#include <dirent.h>
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/io.h"

static int restore_check_empty(
    const char *data_dir, DIR *d, struct tally_errmsg *msg)
{
	struct dirent *e;

	errno = 0;
	while ((e = readdir(d)) != NULL) {
		if (strcmp(e->d_name, RESTORE_TMP) == 0)
			return tally_fail(msg, TALLY_ENOTEMPTY,
			    "%s holds an unfinished restore: remove %s/%s and "
			    "run it again",
			    data_dir, data_dir, RESTORE_TMP);
		if (strcmp(e->d_name, ".") != 0 &&
		    strcmp(e->d_name, "..") != 0 &&
		    strcmp(e->d_name, "lost+found") != 0)
			return tally_fail(msg, TALLY_ENOTEMPTY,
			    "%s is not empty (contains %s); restore into a new "
			    "directory",
			    data_dir, e->d_name);
		errno = 0;
	}
	return errno ? tally_fail_errno(msg, "read", data_dir) : 0;
}

int restore_check_target(const char *data_dir, struct tally_errmsg *msg)
{
	DIR *d = opendir(data_dir);
	int rc;

	if (!d)
		return errno == ENOENT
			   ? 0
			   : tally_fail_errno(msg, "open", data_dir);
	rc = restore_check_empty(data_dir, d, msg);
	(void)closedir(d);
	return rc;
}

/* Move the chunks and then the store into place. The last rename commits the
 * restore. */
static int restore_publish(const char *data_dir, const char *tmp,
    const char *state, struct tally_errmsg *msg)
{
	struct backup_path from, to;
	bool has_blobs = false;
	int rc = backup_io_join(tmp, RECOVERY_BLOBS, &from, msg);

	if (rc == 0)
		rc = backup_io_join(data_dir, RECOVERY_BLOBS, &to, msg);
	if (rc == 0 && access(from.s, F_OK) == 0) {
		rc = backup_io_rename(from.s, to.s, msg);
		has_blobs = rc == 0;
	}
	if (rc == 0)
		rc = backup_io_sync_dir(tmp, msg);
	if (rc == 0)
		rc = backup_io_rename(tmp, state, msg);
	if (rc == 0) {
		rc = backup_io_sync_dir(data_dir, msg);
		if (rc)
			(void)backup_io_remove_tree(state, NULL);
	}
	if (rc && has_blobs)
		(void)backup_io_remove_tree(to.s, NULL);
	return rc;
}

int restore_point(struct recovery_point *p, const char *data_dir,
    const struct recovery_opts *opts, struct recovery_result *out,
    struct tally_errmsg *msg)
{
	struct recovery_opts all = *opts;
	struct backup_path tmp, state;
	int rc = backup_io_join(data_dir, RESTORE_TMP, &tmp, msg);

	all.with_chunks = all.is_new_cluster = true;
	if (rc == 0)
		rc = backup_io_join(data_dir, RESTORE_STATE, &state, msg);
	if (rc == 0 && mkdir(data_dir, 0700) != 0 && errno != EEXIST)
		rc = tally_fail_errno(msg, "create", data_dir);
	if (rc == 0)
		rc = restore_check_target(data_dir, msg);
	if (rc == 0)
		rc = backup_io_mkdir(tmp.s, msg);
	if (rc)
		return rc;
	rc = recovery_materialize(p, tmp.s, &all, out, msg);
	if (rc == 0)
		rc = restore_publish(data_dir, tmp.s, state.s, msg);
	if (rc)
		(void)backup_io_remove_tree(tmp.s, NULL);
	return rc;
}
