// SPDX-License-Identifier: Apache-2.0
/* Protects root from links in another user's directory.
 *
 * The operations of file.h follow no such links, but LMDB, libraft and bind(2)
 * take paths, and any check before the call would be a race. The kernel must
 * therefore enforce the rule. The process enters a mount namespace of its own,
 * in which the outermost directory of another user is mounted with
 * "nosymfollow". All directories above that one belong to root, so the user
 * cannot redirect the mount itself.
 *
 * That requires Linux 5.12 and CAP_SYS_ADMIN. Otherwise the process accesses
 * all files with the rights of that user, who then gains nothing by a link. */
#include <config.h>

#include "base/guard.h"

#include <fcntl.h>
#include <grp.h>
#include <sched.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/file.h"

/* From mount_setattr(2) and statfs(2); older C libraries lack them. */
enum {
	ATTRIBUTE_NOSYMFOLLOW = 0x200000,
	FLAG_NOSYMFOLLOW = 0x2000,
	FLAG_RECURSIVE = 0x8000,
};

/* The outermost directory of another user on a path. */
struct territory {
	struct tally_path path; /* empty if there is none */
	struct stat st;
};

/* Replace the first len bytes of path, which name a link, with its target. */
static int expand_link(
    struct tally_path *path, size_t len, struct tally_errmsg *msg)
{
	struct tally_path link = *path, target = {""}, resolved;
	const char *rest = path->s + len + (path->s[len] == '/');
	int err;

	link.s[len] = '\0';
	if (readlink(link.s, target.s, sizeof(target.s) - 1) < 0)
		return tally_fail_errno(msg, "read", link.s);
	strrchr(link.s, '/')[1] = '\0';
	err = tally_file_join(
	    *target.s == '/' ? "" : link.s, target.s, &resolved, msg);
	if (err || (err = tally_file_join(resolved.s, rest, &link, msg)))
		return err;
	*path = link;
	return 0;
}

/* Return the directory that contains the absolute path. */
static struct tally_path parent_of(const struct tally_path *path)
{
	struct tally_path parent = *path;

	strrchr(parent.s, '/')[1] = '\0';
	return parent;
}

static bool is_trusted(const struct tally_path *path, const struct stat *st)
{
	const struct tally_path parent = parent_of(path);
	const int fd = open(parent.s, O_PATH | O_CLOEXEC);
	bool result;

	if (fd < 0)
		return false;
	result = tally_file_is_trusted(fd, st);
	(void)close(fd);
	return result;
}

/* Follow the absolute path as far as it exists. */
static int find_territory(
    struct tally_path *path, struct territory *out, struct tally_errmsg *msg)
{
	unsigned links = 0;
	int err = 0;

	for (size_t len = 0; !err && path->s[len];) {
		struct tally_path part = *path;
		struct stat st;

		len += strspn(path->s + len, "/");
		len += strcspn(path->s + len, "/");
		part.s[len] = '\0';
		if (lstat(part.s, &st) < 0)
			break;
		if (S_ISDIR(st.st_mode) && st.st_uid && !*out->path.s)
			*out = (struct territory){part, st};
		if (!S_ISLNK(st.st_mode))
			continue;
		if (*out->path.s || !is_trusted(&part, &st) ||
		    ++links > TALLY_FILE_LINKS_MAX)
			return tally_fail(
			    msg, TALLY_EPERM, TALLY_FILE_LINK_REFUSAL, part.s);
		err = expand_link(path, len, msg);
		len = 0;
	}
	return err;
}

static bool mount_without_links(const char *dir)
{
	const uint64_t attributes[4] = {ATTRIBUTE_NOSYMFOLLOW};
	struct tally_path cwd;
	struct statvfs fs;

	if (statvfs(dir, &fs) == 0 && fs.f_flag & FLAG_NOSYMFOLLOW)
		return true;
	/* The working directory would remain on the previous mount. */
	return getcwd(cwd.s, sizeof(cwd.s)) && unshare(CLONE_NEWNS) == 0 &&
	       mount("none", "/", "none", MS_REC | MS_SLAVE, NULL) == 0 &&
	       mount(dir, dir, "none", MS_REC | MS_BIND, NULL) == 0 &&
	       syscall(SYS_mount_setattr, AT_FDCWD, dir, FLAG_RECURSIVE,
		   attributes, sizeof(attributes)) == 0 &&
	       chdir(cwd.s) == 0;
}

static int act_as_owner(const struct territory *t, struct tally_errmsg *msg)
{
	const uid_t owner = t->st.st_uid;
	int fd = -1;

	(void)setgroups(0, NULL);
	(void)setfsgid(t->st.st_gid);
	(void)setfsuid(owner);
	if ((uid_t)setfsuid(owner) == owner)
		fd = open(t->path.s, O_PATH | O_CLOEXEC);
	if (fd < 0)
		return tally_fail(msg, TALLY_EPERM,
		    "%s belongs to user %u, who cannot reach it by that path; "
		    "to work there safely, root needs CAP_SYS_ADMIN and Linux "
		    "5.12. Move the directory, or run this as that user",
		    t->path.s, (unsigned)owner);
	(void)close(fd);
	return 0;
}

int guard_path(const char *path, struct tally_errmsg *msg)
{
	struct tally_path cwd = {""}, absolute;
	struct territory t = {0};
	int err;

	if (geteuid() != 0 || !*path)
		return 0;
	if (*path != '/' && !getcwd(cwd.s, sizeof(cwd.s)))
		return tally_fail_errno(msg, "resolve", path);
	err = tally_file_join(cwd.s, path, &absolute, msg);
	if (err || (err = find_territory(&absolute, &t, msg)))
		return err;
	return !*t.path.s || mount_without_links(t.path.s)
		   ? 0
		   : act_as_owner(&t, msg);
}
