// SPDX-License-Identifier: Apache-2.0
/*
 * Working as root in a data directory that the service user owns.
 *
 * That user must not be able to make root read or change a file elsewhere,
 * which base/guard.h ensures. Links that were planted beforehand are also
 * reported by name, so that they are not mistaken for corruption.
 */
#include <config.h>

#include "cli/offline/dir.h"

#include <dirent.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/guard.h"

/* Refuse name if it exists and is neither a regular file nor a directory. */
static int check_entry(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg)
{
	struct stat st;

	if (fstatat(dir->fd, name, &st, AT_SYMLINK_NOFOLLOW) < 0 ||
	    S_ISREG(st.st_mode) || S_ISDIR(st.st_mode))
		return 0;
	return tally_fail(msg, TALLY_EPERM,
	    "%s/%s is a %s in another user's directory; remove it, or run this command as that user",
	    dir->path, name,
	    S_ISLNK(st.st_mode) ? "symbolic link" : "special file");
}

/* Check name and, if it is a directory, its entries. */
static int check_part(
    const struct tally_dir *top, const char *name, struct tally_errmsg *msg)
{
	int err = check_entry(top, name, msg);
	const struct dirent *e;
	struct tally_dir sub;
	DIR *list;

	/* The command itself reports a part that is missing or unreadable. */
	if (err || tally_dir_open(top, name, &sub, NULL))
		return err;
	list = fdopendir(sub.fd);
	if (!list) {
		err = tally_fail_errno(msg, "list", sub.path);
		tally_dir_close(&sub);
		return err;
	}
	while (!err && (e = readdir(list)))
		err = check_entry(&sub, e->d_name, msg);
	(void)closedir(list);
	return err;
}

int dir_check_links(const char *path, struct tally_errmsg *msg)
{
	static const char *const parts[] = {"state", "raft", "audit", "LOCK",
	    "node.json", "peers", "RECOVERED", DIR_RECOVERING,
	    RAFTDIR_MARK_FILE, NULL};
	struct tally_dir top;
	struct stat st;
	int err = guard_path(path, GUARD_REQUIRED, msg);

	if (err || tally_dir_open(NULL, path, &top, NULL))
		return err;
	if (fstat(top.fd, &st) < 0 || st.st_uid != geteuid())
		for (size_t i = 0; !err && parts[i]; i++)
			err = check_part(&top, parts[i], msg);
	tally_dir_close(&top);
	return err;
}

/* Recursively transfer root's files to owner. Symbolic links are not followed
 * and hard-linked files are skipped, because the owner could point either at a
 * file outside the directory. */
static void dir_give(int fd, const struct stat *owner)
{
	DIR *dir = fdopendir(fd);
	const struct dirent *e;
	struct stat st;

	if (!dir) {
		(void)close(fd);
		return;
	}
	while ((e = readdir(dir))) {
		/* One descriptor serves all calls, since a name can change. */
		const int at = strcmp(e->d_name, ".") && strcmp(e->d_name, "..")
				   ? openat(dirfd(dir), e->d_name,
					 O_PATH | O_NOFOLLOW | O_CLOEXEC)
				   : -1;

		if (at < 0)
			continue;
		if (fstat(at, &st) == 0 && st.st_uid == 0 &&
		    (S_ISDIR(st.st_mode) || st.st_nlink == 1))
			(void)!fchownat(at, "", owner->st_uid, owner->st_gid,
			    AT_EMPTY_PATH);
		fd = openat(at, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
		(void)close(at);
		if (fd >= 0)
			dir_give(fd, owner);
	}
	(void)closedir(dir);
}

void dir_give_to_owner(const char *path)
{
	int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	struct stat owner;

	if (fd >= 0 && geteuid() == 0 && fstat(fd, &owner) == 0 && owner.st_uid)
		dir_give(fd, &owner);
	else if (fd >= 0)
		(void)close(fd);
}
