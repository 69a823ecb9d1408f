// SPDX-License-Identifier: Apache-2.0
/* Builds a data directory from a backup. */
#include <config.h>

#include "backup/restore.h"

#include <dirent.h>
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/chain.h"
#include "base/file.h"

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
	struct tally_path from, to;
	bool has_blobs = false;
	int rc = tally_file_join(tmp, RECOVERY_BLOBS, &from, msg);

	if (rc == 0)
		rc = tally_file_join(data_dir, RECOVERY_BLOBS, &to, msg);
	if (rc == 0 && access(from.s, F_OK) == 0) {
		rc = tally_file_rename(NULL, from.s, to.s, msg);
		has_blobs = rc == 0;
	}
	if (rc == 0)
		rc = tally_dir_sync(NULL, tmp, msg);
	if (rc == 0)
		rc = tally_file_rename(NULL, tmp, state, msg);
	if (rc == 0) {
		rc = tally_dir_sync(NULL, data_dir, msg);
		if (rc)
			(void)tally_file_remove_tree(NULL, state, NULL);
	}
	if (rc && has_blobs)
		(void)tally_file_remove_tree(NULL, to.s, NULL);
	return rc;
}

int restore_point(struct recovery_point *p, const char *data_dir,
    const struct recovery_opts *opts, struct recovery_result *out,
    struct tally_errmsg *msg)
{
	struct recovery_opts all = *opts;
	struct tally_path tmp, state;
	int rc = tally_file_join(data_dir, RESTORE_TMP, &tmp, msg);

	all.with_chunks = all.is_new_cluster = true;
	if (rc == 0)
		rc = tally_file_join(data_dir, RESTORE_STATE, &state, msg);
	if (rc == 0 && mkdir(data_dir, 0700) != 0 && errno != EEXIST)
		rc = tally_fail_errno(msg, "create", data_dir);
	if (rc == 0)
		rc = restore_check_target(data_dir, msg);
	if (rc == 0)
		rc = tally_dir_create(NULL, tmp.s, msg);
	if (rc)
		return rc;
	rc = recovery_materialize(p, tmp.s, &all, out, msg);
	if (rc == 0)
		rc = restore_publish(data_dir, tmp.s, state.s, msg);
	if (rc)
		(void)tally_file_remove_tree(NULL, tmp.s, NULL);
	return rc;
}

int restore_run(const char *from, const char *data_dir,
    struct backup_progress *progress, struct restore_result *out,
    struct tally_errmsg *msg)
{
	struct recovery_result r;
	struct backup_chain *c;
	int rc = backup_chain_open_file(from, NULL, progress, &c, msg);

	if (rc)
		return rc;
	rc = restore_point(backup_chain_point(c), data_dir,
	    &(struct recovery_opts){.progress = progress}, &r, msg);
	if (rc == 0) {
		*out = (struct restore_result){.revision = r.revision,
		    .entries = r.entries,
		    .bytes = r.bytes};
		memcpy(out->id, backup_chain_point(c)->name, sizeof(out->id));
		memcpy(out->state_hash, r.state_hash, sizeof(r.state_hash));
	}
	backup_chain_close(c);
	return rc;
}
