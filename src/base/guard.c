// SPDX-License-Identifier: Apache-2.0
/* Protects root from links in another user's directory.
 *
 * The operations of file.h follow no such links, but LMDB, libraft and bind(2)
 * take paths, and any check before the call would be a race. The kernel must
 * therefore enforce the rule. The process enters a mount namespace of its own,
 * in which the outermost directory that another user can change is mounted with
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
#include <sys/xattr.h>
#include <unistd.h>

#include "base/file.h"

/* From mount_setattr(2) and statfs(2); older C libraries lack them. */
enum {
	ATTRIBUTE_NOSYMFOLLOW = 0x200000,
	FLAG_NOSYMFOLLOW = 0x2000,
	FLAG_RECURSIVE = 0x8000,
};

/* What other users control of a path. Each path is empty if there is none. */
struct path_exposure {
	/* The outermost directory that they can change. */
	struct tally_path path;
	/* Of the outermost directory that root does not own. */
	struct stat st;
	/* A directory that not only its owner can change. */
	struct tally_path shared;
	/* The next name is missing from a sticky directory. */
	bool is_unclaimed;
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

static bool is_published_link(const struct tally_path *path)
{
	return lgetxattr(path->s, TALLY_FILE_MIRROR_MARK, NULL, 0) >= 0 ||
	       lgetxattr(path->s, TALLY_FILE_STORE_MARK, NULL, 0) >= 0;
}

static bool is_shared(const struct stat *st)
{
	return S_ISDIR(st->st_mode) && st->st_mode & (S_IWGRP | S_IWOTH);
}

/* Note that another user can replace the entry at path. */
static void add_parent(struct path_exposure *e, const struct tally_path *path,
    const struct stat *parent)
{
	if (is_shared(parent))
		e->shared = parent_of(path);
	if (!*e->path.s)
		e->path = parent_of(path);
}

/* In the last directory, every name matters. */
static void add_last(struct path_exposure *e, const struct tally_path *path,
    const struct stat *st)
{
	if (is_shared(st))
		e->shared = *path;
	if (*e->path.s || !S_ISDIR(st->st_mode))
		return;
	if (st->st_uid || is_shared(st))
		e->path = *path;
}

/* Follow the absolute path as far as it exists. */
static int find_exposure(struct tally_path *path, struct path_exposure *out,
    struct tally_errmsg *msg)
{
	const struct stat ours = {.st_mode = S_IFDIR};
	struct stat parent = ours;
	unsigned links = 0;
	int err = 0;

	for (size_t len = 0; !err && path->s[len];) {
		struct tally_path part = *path;
		struct stat st;

		len += strspn(path->s + len, "/");
		len += strcspn(path->s + len, "/");
		part.s[len] = '\0';
		if (lstat(part.s, &st) < 0) {
			if (is_trusted(&part, &ours))
				out->is_unclaimed = is_shared(&parent);
			else if (S_ISDIR(parent.st_mode))
				add_parent(out, &part, &parent);
			return 0;
		}
		if (!is_trusted(&part, &st))
			add_parent(out, &part, &parent);
		if (S_ISDIR(st.st_mode) && !out->st.st_uid)
			out->st = st;
		parent = st;
		if (!S_ISLNK(st.st_mode))
			continue;
		if (*out->path.s || ++links > TALLY_FILE_LINKS_MAX ||
		    is_published_link(&part))
			return tally_fail(
			    msg, TALLY_EPERM, TALLY_FILE_LINK_REFUSAL, part.s);
		err = expand_link(path, len, msg);
		len = 0;
	}
	add_last(out, path, &parent);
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

static int act_as_owner(const struct path_exposure *e, struct tally_errmsg *msg)
{
	const uid_t owner = e->st.st_uid;
	int fd = -1;

	(void)setgroups(0, NULL);
	(void)setfsgid(e->st.st_gid);
	(void)setfsuid(owner);
	if ((uid_t)setfsuid(owner) == owner)
		fd = open(e->path.s, O_PATH | O_CLOEXEC);
	if (fd < 0)
		return tally_fail(msg, TALLY_EPERM,
		    "%s belongs to user %u, who cannot reach it by that path; "
		    "to work there safely, root needs CAP_SYS_ADMIN and Linux 5.12. "
		    "Move the directory, or run this as that user",
		    e->path.s, (unsigned)owner);
	(void)close(fd);
	return 0;
}

static int fail_shared(const char *dir, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EPERM,
	    "other users can write to %s, and could substitute their own files; "
	    "use a directory that only its owner can change",
	    dir);
}

int guard_path(
    const char *path, enum guard_level level, struct tally_errmsg *msg)
{
	struct tally_path cwd = {""}, absolute;
	struct path_exposure e = {0};
	int err;

	if (geteuid() != 0 || !*path)
		return 0;
	if (*path != '/' && !getcwd(cwd.s, sizeof(cwd.s)))
		return tally_fail_errno(msg, "resolve", path);
	err = tally_file_join(cwd.s, path, &absolute, msg);
	if (err || (err = find_exposure(&absolute, &e, msg)))
		return err;
	if (e.is_unclaimed && level != GUARD_IF_POSSIBLE)
		return tally_fail(
		    msg, TALLY_ENOTFOUND, "%s does not exist", path);
	if (*e.shared.s && level == GUARD_UNSHARED)
		return fail_shared(e.shared.s, msg);
	if (!*e.path.s || mount_without_links(e.path.s))
		return 0;
	if (e.st.st_uid)
		return act_as_owner(&e, msg);
	return level == GUARD_IF_POSSIBLE ? 0 : fail_shared(e.path.s, msg);
}
