// SPDX-License-Identifier: Apache-2.0
/* Finds the files that another user has left in a data directory. */
#include <config.h>

#include "base/owner.h"

#include <dirent.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"

uid_t owner_of_data_dir(const char *dir)
{
	struct tally_path lock;
	struct stat st;

	/* The lock file comes first, because a container's volume often has
	 * another owner than its daemon. */
	if (!tally_file_join(dir, "LOCK", &lock, NULL) && !lstat(lock.s, &st))
		return st.st_uid;
	return stat(dir, &st) == 0 ? st.st_uid : geteuid();
}

static bool is_foreign(DIR *list, const char *name, uid_t user)
{
	struct stat st;

	/* These belong to the volume rather than to the daemon. */
	if (*name == '.' || strcmp(name, "lost+found") == 0)
		return false;
	return fstatat(dirfd(list), name, &st, 0) == 0 && st.st_uid != user;
}

static int check_part(
    const char *dir, const char *part, uid_t user, struct tally_errmsg *msg)
{
	struct tally_path path;
	const struct dirent *e;
	DIR *list =
	    tally_file_join(dir, part, &path, NULL) ? NULL : opendir(path.s);
	int err = 0;

	if (!list)
		return 0;
	while (!err && (e = readdir(list)))
		if (is_foreign(list, e->d_name, user))
			err = tally_fail(msg, TALLY_EPERM,
			    "%s%s does not belong to the daemon's user; as root, run `chown -R %u %s/`",
			    part, e->d_name, (unsigned)user, dir);
	(void)closedir(list);
	return err;
}

int owner_check_files(const char *dir, uid_t user, struct tally_errmsg *msg)
{
	static const char *const parts[] = {
	    "", "state/", "raft/", "audit/", "blobs/", NULL};
	int err = 0;

	if (user == 0)
		return 0;
	for (size_t i = 0; !err && parts[i]; i++)
		err = check_part(dir, parts[i], user, msg);
	return err;
}
