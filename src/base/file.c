// SPDX-License-Identifier: Apache-2.0
/* File operations that another user cannot redirect.
 *
 * Every operation first opens the parent of its name, one component at a time
 * with O_NOFOLLOW, and then makes one *at() call on the last component. A link
 * that is swapped in concurrently therefore fails the call and cannot redirect
 * it. openat2(2) could replace the walk, but older kernels and container
 * filters reject it. The links of an ordinary path are expanded here and not by
 * the kernel, so that each link of a chain is checked. */
#include <config.h>

#include "base/file.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/libc.h"

/* More than the longest key can have, and fewer than the usual limit on
 * descriptors. */
enum { TREE_DEPTH_MAX = 512 };

/* By default, Linux breaks a lease after 45 seconds. */
enum { LEASE_BREAK_MS = 60000, LEASE_POLL_MS = 10 };

#define ACL_XATTR "system.posix_acl_access"
#define DEFAULT_ACL_XATTR "system.posix_acl_default"

/* A resolved name. */
struct place {
	int parent_fd;     /* O_PATH */
	const char *leaf;  /* in path */
	unsigned links;    /* expanded so far */
	bool is_proc_link; /* leaf is a trusted link in /proc */
	mode_t mode;       /* for O_CREAT */
	struct tally_path path;
};

int tally_file_join(const char *dir, const char *name, struct tally_path *out,
    struct tally_errmsg *msg)
{
	const int n = snprintf(
	    out->s, sizeof(out->s), "%s%s%s", dir, *dir ? "/" : "", name);

	if (n < 0 || (size_t)n >= sizeof(out->s))
		return tally_fail(
		    msg, TALLY_ENAMETOOLONG, "path too long: %s/%s", dir, name);
	return 0;
}

/* --- Trust */

/* In a user namespace, the host's root is known only as the owner of "/". */
static bool is_trusted_user(uid_t uid)
{
	struct stat top;

	return uid == 0 || uid == geteuid() ||
	       (stat("/", &top) == 0 && uid == top.st_uid);
}

/* Whether dir, the status of dir_fd, keeps other users from replacing entry. */
static bool dir_protects(
    int dir_fd, const struct stat *dir, const struct stat *entry)
{
	struct statvfs fs;

	if (!is_trusted_user(dir->st_uid))
		return false;
	/* With an ACL, the group's bits limit every named user and group. */
	if (!(dir->st_mode & (S_IWGRP | S_IWOTH)))
		return true;
	if (!is_trusted_user(entry->st_uid))
		return false;
	/* A hard link does not show who made it. */
	if (!S_ISDIR(entry->st_mode) && entry->st_nlink > 1)
		return false;
	if (dir->st_mode & S_ISVTX)
		return true;
	/* Kubernetes mounts its volumes read-only with mode 0777. */
	return fstatvfs(dir_fd, &fs) == 0 && fs.f_flag & ST_RDONLY;
}

static bool is_same_file(const struct stat *a, const struct stat *b)
{
	return a->st_dev == b->st_dev && a->st_ino == b->st_ino;
}

bool tally_file_is_trusted(int dir_fd, const struct stat *entry)
{
	struct stat below = *entry, dir;
	bool is_at_top = false;
	int fd;

	/* With umask 002, all of a user's directories are group-writable. */
	if (geteuid() != 0 && entry->st_uid == geteuid())
		return true;
	fd = openat(dir_fd, ".", O_PATH | O_CLOEXEC);
	while (fd >= 0 && !is_at_top && fstat(fd, &dir) == 0 &&
	       dir_protects(fd, &dir, &below)) {
		const int parent_fd = openat(fd, "..", O_PATH | O_CLOEXEC);

		(void)close(fd);
		fd = parent_fd;
		is_at_top = is_same_file(&dir, &below);
		below = dir;
	}
	if (fd >= 0)
		(void)close(fd);
	return is_at_top;
}

/* Check a file that is not trusted, before it is used with flags. */
static int check_untrusted(const struct stat *st, int flags, const char *path,
    struct tally_errmsg *msg)
{
	/* Not the effective user after guard_path. */
	const uid_t creator = (uid_t)setfsuid((uid_t)-1);

	if (S_ISDIR(st->st_mode))
		return 0;
	if (!S_ISREG(st->st_mode))
		return tally_fail(msg, TALLY_EPERM,
		    "%s is not a regular file, and another user could have put it there; "
		    "remove it, or use another name",
		    path);
	if ((flags & O_ACCMODE) != O_RDONLY &&
	    (st->st_uid != creator || st->st_nlink > 1))
		return tally_fail(msg, TALLY_EPERM,
		    "%s is a file that another user could have put there; "
		    "remove it, use another name, or run this as its owner",
		    path);
	return 0;
}

/* --- Resolving names */

/* Report the failure to open leaf, the last component of path. */
static int fail_open(
    int parent_fd, const char *leaf, const char *path, struct tally_errmsg *msg)
{
	const int sys = errno;
	struct stat st;

	if ((sys == ELOOP || sys == ENOTDIR) &&
	    fstatat(parent_fd, leaf, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
	    S_ISLNK(st.st_mode))
		return tally_fail(msg, TALLY_EPERM,
		    "%s is a symbolic link, which is not followed here; "
		    "remove it, or replace it with what it points to",
		    path);
	errno = sys;
	return tally_fail_errno(msg, "open", path);
}

/* Sync the directory at_fd, which contains path and may be opened
 * with O_PATH. */
static int sync_dir_at(int at_fd, const char *path, struct tally_errmsg *msg)
{
	const int fd = openat(at_fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	int err = 0;

	/* A drop box cannot be opened, and some file systems cannot sync a
	 * directory. PostgreSQL's fsync_fname() tolerates the same errors. */
	if (fd < 0 ? errno != EACCES : fsync(fd) < 0 && errno != EINVAL)
		err = tally_fail_errno(msg, "fsync the directory of", path);
	if (fd >= 0)
		(void)close(fd);
	return err;
}

/* Durably create the directory p->leaf, unless the name exists. */
static int place_make(
    const struct place *p, mode_t mode, struct tally_errmsg *msg)
{
	if (faccessat(p->parent_fd, p->leaf, F_OK, 0) == 0)
		return 0;
	if (mkdirat(p->parent_fd, p->leaf, mode) < 0 && errno != EEXIST)
		return tally_fail_errno(msg, "create", p->path.s);
	return sync_dir_at(p->parent_fd, p->path.s, msg);
}

static int place_walk(const struct tally_dir *dir, struct place *p, char *at,
    mode_t make_mode, struct tally_errmsg *msg);

/* Move p to the target of its leaf, which is open as link_fd. */
static int place_expand(struct place *p, int link_fd, struct tally_errmsg *msg)
{
	struct tally_path target = {""};
	size_t kept;

	if (readlinkat(link_fd, "", target.s, sizeof(target.s) - 1) < 0)
		return tally_fail_errno(msg, "read", p->path.s);
	kept = *target.s == '/' ? 0 : (size_t)(p->leaf - p->path.s);
	if (++p->links > TALLY_FILE_LINKS_MAX) {
		errno = ELOOP;
		return tally_fail_errno(msg, "open", p->path.s);
	}
	if (kept + strlen(target.s) >= sizeof(p->path.s)) {
		errno = ENAMETOOLONG;
		return tally_fail_errno(msg, "open", p->path.s);
	}
	memcpy(p->path.s + kept, target.s, strlen(target.s) + 1);
	return place_walk(NULL, p, p->path.s + kept, 0, msg);
}

/* A link or FIFO from the store may be root's, but a publisher chose it. */
static bool is_published(int fd)
{
	char path[32];

	(void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
	return getxattr(path, TALLY_FILE_MIRROR_MARK, NULL, 0) >= 0 ||
	       getxattr(path, TALLY_FILE_STORE_MARK, NULL, 0) >= 0;
}

bool tally_file_may_follow(int dir_fd, int link_fd)
{
	struct stat st;

	return fstat(link_fd, &st) == 0 && tally_file_is_trusted(dir_fd, &st) &&
	       !is_published(link_fd);
}

static bool is_in_proc(int fd)
{
	struct statfs fs;

	return fstatfs(fd, &fs) == 0 && fs.f_type == PROC_SUPER_MAGIC;
}

/* Move p along trusted links until its leaf is missing or is not a link. A link
 * in /proc is left to the kernel: it leads to an open file and not
 * to a path. */
static int place_follow(struct place *p, struct tally_errmsg *msg)
{
	bool is_link = true;
	int err = 0;

	while (!err && is_link && !p->is_proc_link) {
		const int fd = openat(
		    p->parent_fd, p->leaf, O_PATH | O_NOFOLLOW | O_CLOEXEC);
		struct stat st;

		if (fd < 0)
			break;
		if (fstat(fd, &st) < 0)
			err = tally_fail_errno(msg, "examine", p->path.s);
		else if (S_ISFIFO(st.st_mode) && is_published(fd))
			err = check_untrusted(&st, 0, p->path.s, msg);
		else if (!S_ISLNK(st.st_mode))
			is_link = false;
		else if (!tally_file_may_follow(p->parent_fd, fd))
			err = tally_fail(msg, TALLY_EPERM,
			    TALLY_FILE_LINK_REFUSAL, p->path.s);
		else if (is_in_proc(fd))
			p->is_proc_link = true;
		else
			err = place_expand(p, fd, msg);
		(void)close(fd);
	}
	return err;
}

/* Open p->leaf. Returns a descriptor, or -1 with errno set. */
static int place_open_leaf(const struct place *p, int flags)
{
	if (!p->is_proc_link)
		flags |= O_NOFOLLOW;
	return openat(
	    p->parent_fd, p->leaf, flags | O_NOCTTY | O_CLOEXEC, p->mode);
}

/* Make the directory p->leaf the new parent. */
static int place_enter(struct place *p, struct tally_errmsg *msg)
{
	const int fd = place_open_leaf(p, O_PATH | O_DIRECTORY);

	if (fd < 0)
		return fail_open(p->parent_fd, p->leaf, p->path.s, msg);
	(void)close(p->parent_fd);
	p->parent_fd = fd;
	return 0;
}

/* Like place_enter, but in an ordinary path the leaf may be a trusted link. */
static int place_descend(
    const struct tally_dir *dir, struct place *p, struct tally_errmsg *msg)
{
	struct place target;
	int err;

	if (dir)
		return place_enter(p, msg);
	target = *p; /* p keeps the rest of its path */
	target.leaf = target.path.s + (p->leaf - p->path.s);
	err = place_follow(&target, msg);
	if (!err)
		err = place_enter(&target, msg);
	p->parent_fd = target.parent_fd;
	p->links = target.links;
	return err;
}

/* Move p to the last component of at, which is the unresolved end
 * of p->path. */
static int place_walk(const struct tally_dir *dir, struct place *p, char *at,
    mode_t make_mode, struct tally_errmsg *msg)
{
	int err = 0;

	if (*at == '/') {
		p->leaf = "/";
		err = place_enter(p, msg);
	}
	p->leaf = at; /* remains so for "/" */
	at += strspn(at, "/");
	while (!err && *at) {
		char *end = at + strcspn(at, "/");

		p->leaf = at;
		at = end + strspn(end, "/");
		*end = '\0';
		if (!*at) /* a trailing slash would follow a link */
			break;
		if (make_mode)
			err = place_make(p, make_mode, msg);
		if (!err)
			err = place_descend(dir, p, msg);
		*end = '/';
	}
	return err;
}

static bool stays_below(const char *name)
{
	struct tally_bytes rest = tally_bytes_str(name);

	while (rest.len)
		if (tally_bytes_eq(
			tally_bytes_cut(&rest, '/'), tally_bytes_str("..")))
			return false;
	return *name != '/';
}

/* Open the parent of name. If make_mode is not 0, create missing parents. On
 * success, the caller closes p->parent_fd. */
static int place_open(const struct tally_dir *dir, const char *name,
    mode_t make_mode, struct place *p, struct tally_errmsg *msg)
{
	int err = tally_file_join(dir ? dir->path : "", name, &p->path, msg);

	p->parent_fd = -1;
	p->leaf = "";
	p->links = 0;
	p->mode = 0600;
	p->is_proc_link = false;
	if (err)
		return err;
	if (dir && !stays_below(name))
		return tally_fail(msg, TALLY_EINVAL,
		    "%s is not a name below %s", name, dir->path);
	p->parent_fd = openat(dir ? dir->fd : AT_FDCWD,
	    *name == '/' ? "/" : ".", O_PATH | O_DIRECTORY | O_CLOEXEC);
	if (p->parent_fd < 0)
		return tally_fail_errno(msg, "open", p->path.s);
	err = place_walk(dir, p, p->path.s + strlen(p->path.s) - strlen(name),
	    make_mode, msg);
	if (err)
		(void)close(p->parent_fd);
	return err;
}

/* --- Names */

/* Like place_open_leaf, but wait for no FIFO. A lease (fcntl(2)) is polled,
 * because its holder could exchange the file before a blocking open. */
static int open_without_blocking(const struct place *p, int flags)
{
	const tally_msec deadline_ms = tally_clock_mono_ms() + LEASE_BREAK_MS;
	int fd = place_open_leaf(p, flags | O_NONBLOCK);

	while (fd < 0 && errno == EWOULDBLOCK &&
	       tally_clock_mono_ms() < deadline_ms) {
		(void)poll(NULL, 0, LEASE_POLL_MS);
		fd = place_open_leaf(p, flags | O_NONBLOCK);
	}
	return fd;
}

static int open_below(const struct tally_dir *dir, const char *name, int flags,
    int *out_fd, struct tally_errmsg *msg)
{
	struct place p;
	struct stat st;
	int fd, err = place_open(dir, name, 0, &p, msg);

	if (err)
		return err;
	fd = open_without_blocking(&p, flags);
	if (fd < 0 || fstat(fd, &st) < 0)
		err = fail_open(p.parent_fd, p.leaf, p.path.s, msg);
	else if (!(flags & O_DIRECTORY) && !S_ISREG(st.st_mode))
		err = tally_fail(
		    msg, TALLY_EINVAL, "%s is not a regular file", p.path.s);
	if (!err)
		*out_fd = fd;
	else if (fd >= 0)
		(void)close(fd);
	(void)close(p.parent_fd);
	return err;
}

/* Examine p->leaf. Returns false, with errno set, if that fails. */
static bool place_stat(const struct place *p, struct stat *out)
{
	return fstatat(p->parent_fd, p->leaf, out,
		   p->is_proc_link ? 0 : AT_SYMLINK_NOFOLLOW) == 0;
}

static const char *open_verb(int flags)
{
	return flags & O_CREAT ? "create" : "open";
}

/* Open a leaf that another user may replace at any moment. Nothing waits for
 * the file or changes it until its descriptor has been checked. */
static int open_untrusted(
    const struct place *p, int flags, int *out_fd, struct tally_errmsg *msg)
{
	const int fd = open_without_blocking(p, flags & ~O_TRUNC);
	struct stat st;
	int err;

	if (fd < 0)
		return tally_fail_errno(msg, open_verb(flags), p->path.s);
	if (fstat(fd, &st) < 0)
		err = tally_fail_errno(msg, "examine", p->path.s);
	else
		err = check_untrusted(&st, flags, p->path.s, msg);
	if (!err && flags & O_TRUNC && ftruncate(fd, 0) < 0)
		err = tally_fail_errno(msg, "truncate", p->path.s);
	if (err)
		(void)close(fd);
	else
		*out_fd = fd;
	return err;
}

/* Open the leaf at which place_follow has stopped. */
static int open_followed(
    const struct place *p, int flags, int *out_fd, struct tally_errmsg *msg)
{
	struct stat st;

	if (!place_stat(p, &st)) {
		if (flags & O_CREAT)
			*out_fd = place_open_leaf(p, flags | O_EXCL);
		if (*out_fd < 0 && errno == EEXIST)
			return open_untrusted(p, flags, out_fd, msg);
	} else if (flags & O_DIRECTORY ||
		   tally_file_is_trusted(p->parent_fd, &st)) {
		*out_fd = place_open_leaf(p, flags);
	} else {
		const int err = check_untrusted(&st, flags, p->path.s, msg);

		return err ? err : open_untrusted(p, flags, out_fd, msg);
	}
	return *out_fd < 0 ? tally_fail_errno(msg, open_verb(flags), p->path.s)
			   : 0;
}

int tally_file_open_path(const char *path, int flags, mode_t mode, int *out_fd,
    struct tally_errmsg *msg)
{
	struct place p;
	int err = place_open(NULL, path, 0, &p, msg);

	*out_fd = -1;
	p.mode = mode;
	if (err == TALLY_ENOTFOUND || err == TALLY_ENOTDIR)
		return tally_fail_errno(msg, open_verb(flags), path);
	if (err)
		return err;
	if (!(flags & (O_NOFOLLOW | O_EXCL)))
		err = place_follow(&p, msg);
	if (!err)
		err = open_followed(&p, flags, out_fd, msg);
	(void)close(p.parent_fd);
	return err;
}

int tally_file_open(const struct tally_dir *dir, const char *name, int flags,
    int *out_fd, struct tally_errmsg *msg)
{
	*out_fd = -1;
	if (dir)
		return open_below(dir, name, flags, out_fd, msg);
	if (geteuid() == 0 || flags != O_RDONLY)
		return tally_file_open_path(name, flags, 0600, out_fd, msg);
	/* A service reads what other services keep, such as certificates. */
	*out_fd = open(name, O_RDONLY | O_CLOEXEC);
	return *out_fd < 0 ? tally_fail_errno(msg, "open", name) : 0;
}

int tally_dir_open(const struct tally_dir *dir, const char *name,
    struct tally_dir *out, struct tally_errmsg *msg)
{
	struct tally_path path;
	const int err = tally_file_join(dir ? dir->path : "", name, &path, msg);

	out->fd = -1;
	memcpy(out->path, path.s, strlen(path.s) + 1);
	return err ? err
		   : tally_file_open(
			 dir, name, O_RDONLY | O_DIRECTORY, &out->fd, msg);
}

const char *tally_tmpdir(void)
{
	const char *dir = getenv("TMPDIR");

	if (dir && *dir)
		return dir;
	return access("/var/tmp", W_OK) ? "/tmp" : "/var/tmp";
}

int tally_tmpdir_check(struct tally_errmsg *msg)
{
	const struct stat ours = {.st_mode = S_IFDIR, .st_uid = geteuid()};
	const char *dir = tally_tmpdir();
	int fd,
	    err = tally_file_open(NULL, dir, O_PATH | O_DIRECTORY, &fd, msg);

	if (err)
		return err;
	if (!tally_file_is_trusted(fd, &ours))
		err = tally_fail(msg, TALLY_EPERM,
		    "another user could replace temporary files in %s; set TMPDIR to a directory of your own",
		    dir);
	(void)close(fd);
	return err;
}

void tally_dir_close(struct tally_dir *dir)
{
	if (dir->fd >= 0)
		(void)close(dir->fd);
	dir->fd = -1;
}

int tally_dir_make(const struct tally_dir *dir, const char *name, mode_t mode,
    struct tally_errmsg *msg)
{
	struct place p;
	int err = place_open(dir, name, mode, &p, msg);

	if (err)
		return err;
	err = place_make(&p, mode, msg);
	if (!err)
		err = place_descend(dir, &p, msg);
	(void)close(p.parent_fd);
	return err;
}

int tally_dir_create(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg)
{
	struct place p;
	int err = place_open(dir, name, 0, &p, msg);

	if (err)
		return err;
	if (mkdirat(p.parent_fd, p.leaf, 0700) < 0)
		err = tally_fail_errno(msg, "create", p.path.s);
	(void)close(p.parent_fd);
	return err;
}

int tally_dir_sync(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg)
{
	struct tally_dir d;
	int err = tally_dir_open(dir, name, &d, msg);

	if (!err)
		err = tally_file_sync(d.fd, d.path, msg);
	tally_dir_close(&d);
	return err;
}

int tally_file_sync_dir(const char *dir)
{
	return tally_dir_sync(NULL, dir, NULL);
}

int tally_file_rename(const struct tally_dir *dir, const char *from,
    const char *to, struct tally_errmsg *msg)
{
	struct place a, b;
	int err = place_open(dir, from, 0, &a, msg);

	if (err)
		return err;
	err = place_open(dir, to, 0, &b, msg);
	if (!err) {
		if (renameat(a.parent_fd, a.leaf, b.parent_fd, b.leaf) < 0)
			err = tally_fail_errno(msg, "rename", a.path.s);
		(void)close(b.parent_fd);
	}
	(void)close(a.parent_fd);
	return err;
}

/* Remove name from parent_fd, descending at most depth levels. Returns 0 or an
 * errno. */
static int remove_at(int parent_fd, const char *name, unsigned depth)
{
	const struct dirent *e;
	int fd, sys;
	DIR *d;

	if (unlinkat(parent_fd, name, 0) == 0 || errno == ENOENT)
		return 0;
	sys = errno;
	if (depth == 0)
		return sys;
	fd = openat(
	    parent_fd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
	if (fd < 0 && errno == ENOENT)
		return 0;
	if (fd < 0)
		return errno == ENOTDIR ? sys : errno;
	d = fdopendir(fd);
	if (!d) {
		(void)close(fd);
		return ENOMEM;
	}
	for (sys = 0; !sys && (e = readdir(d));)
		if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0)
			sys = remove_at(fd, e->d_name, depth - 1);
	(void)closedir(d);
	if (!sys && unlinkat(parent_fd, name, AT_REMOVEDIR) < 0)
		sys = errno;
	return sys == ENOENT ? 0 : sys;
}

static int remove_name(const struct tally_dir *dir, const char *name,
    unsigned depth, struct tally_errmsg *msg)
{
	struct place p;
	int err = place_open(dir, name, 0, &p, msg);

	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	errno = remove_at(p.parent_fd, p.leaf, depth);
	if (errno)
		err = tally_fail_errno(msg, "remove", p.path.s);
	(void)close(p.parent_fd);
	return err;
}

int tally_file_unlink(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg)
{
	return remove_name(dir, name, 0, msg);
}

int tally_file_remove_tree(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg)
{
	return remove_name(dir, name, TREE_DEPTH_MAX, msg);
}

/* --- Descriptors */

int tally_file_read_at(int fd, uint64_t offset, void *p, size_t len,
    const char *path, struct tally_errmsg *msg)
{
	for (size_t done = 0; done < len;) {
		const ssize_t n = pread(
		    fd, (char *)p + done, len - done, (off_t)(offset + done));

		if (n > 0)
			done += (size_t)n;
		else if (n == 0)
			return tally_fail(msg, TALLY_ECORRUPT,
			    "%s ends before byte %" PRIu64, path,
			    offset + done);
		else if (errno != EINTR)
			return tally_fail_errno(msg, "read", path);
	}
	return 0;
}

/* Write at offset, or at the file position if offset is negative. */
static int write_loop(int fd, off_t offset, struct tally_bytes data,
    const char *path, struct tally_errmsg *msg)
{
	for (size_t done = 0; done < data.len;) {
		const uint8_t *p = data.p + done;
		const size_t len = data.len - done;
		const ssize_t n =
		    offset < 0 ? write(fd, p, len)
			       : pwrite(fd, p, len, offset + (off_t)done);

		if (n >= 0)
			done += (size_t)n;
		else if (errno != EINTR)
			return tally_fail_errno(msg, "write", path);
	}
	return 0;
}

int tally_file_write_at(int fd, uint64_t offset, struct tally_bytes data,
    const char *path, struct tally_errmsg *msg)
{
	tally_assert(offset <= INT64_MAX);
	return write_loop(fd, (off_t)offset, data, path, msg);
}

int tally_file_write_all(
    int fd, struct tally_bytes data, const char *path, struct tally_errmsg *msg)
{
	return write_loop(fd, -1, data, path, msg);
}

int tally_file_write(int fd, struct tally_bytes data)
{
	return write_loop(fd, -1, data, "", NULL);
}

int tally_file_sync(int fd, const char *path, struct tally_errmsg *msg)
{
	return fsync(fd) < 0 ? tally_fail_errno(msg, "fsync", path) : 0;
}

static bool means_no_acl(int error)
{
	return error == ENODATA || error == ENOTSUP;
}

int tally_file_has_default_acl(const char *path)
{
	if (lgetxattr(path, DEFAULT_ACL_XATTR, NULL, 0) >= 0)
		return 1;
	return means_no_acl(errno) || errno == ENOENT ? 0 : -1;
}

int tally_file_has_acl(const char *path)
{
	if (lgetxattr(path, ACL_XATTR, NULL, 0) >= 0)
		return 1;
	if (means_no_acl(errno))
		return tally_file_has_default_acl(path);
	return errno == ENOENT ? 0 : -1;
}

int tally_file_drop_acls(int fd, const char *path, struct tally_errmsg *msg)
{
	if (fremovexattr(fd, ACL_XATTR) < 0 && !means_no_acl(errno))
		return tally_fail_errno(msg, "remove the ACL of", path);
	if (fremovexattr(fd, DEFAULT_ACL_XATTR) < 0 && !means_no_acl(errno))
		return tally_fail_errno(msg, "remove the default ACL of", path);
	return 0;
}

/* --- Whole files */

int tally_file_load(const struct tally_dir *dir, const char *name,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	struct tally_path path;
	char block[4096];
	ssize_t n;
	int fd, err = tally_file_join(dir ? dir->path : "", name, &path, msg);

	if (err || (err = tally_file_open(dir, name, O_RDONLY, &fd, msg)))
		return err;
	while (!err && !out->err && (n = read(fd, block, sizeof(block))) != 0) {
		if (n > 0)
			tally_buf_put(out, block, (size_t)n);
		else if (errno != EINTR)
			err = tally_fail_errno(msg, "read", path.s);
	}
	(void)close(fd);
	if (out->err == TALLY_ETOOBIG)
		return tally_fail(msg, out->err, "%s: larger than %zu bytes",
		    path.s, out->limit);
	if (out->err)
		return tally_fail(msg, out->err, "%s: out of memory", path.s);
	return err;
}

int tally_file_get(
    const char *path, struct tally_buf *out, struct tally_errmsg *msg)
{
	return tally_file_load(NULL, path, out, msg);
}

/* Create a file in parent_fd. If name is empty, choose a unique one. */
static int create_temp(int parent_fd, char name[NAME_MAX + 1])
{
	static atomic_uint counter;

	if (!*name)
		(void)snprintf(name, NAME_MAX + 1,
		    TALLY_FILE_TEMP_PREFIX "%" PRIx64 "-%x-%x",
		    (uint64_t)tally_clock_real_ns(), (unsigned)getpid(),
		    atomic_fetch_add(&counter, 1));
	return openat(
	    parent_fd, name, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
}

int tally_file_scratch(const struct tally_dir *dir, const char *name,
    int *out_fd, struct tally_errmsg *msg)
{
	char temp[NAME_MAX + 1] = "";
	struct place p;
	int err = place_open(dir, name, 0, &p, msg);

	*out_fd = -1;
	if (err)
		return err;
	if (*p.leaf)
		err = place_descend(dir, &p, msg);
	if (!err && (*out_fd = create_temp(p.parent_fd, temp)) < 0)
		err = tally_fail_errno(msg, "create a file in", p.path.s);
	if (!err)
		(void)unlinkat(p.parent_fd, temp, 0);
	(void)close(p.parent_fd);
	return err;
}

/* Create the temporary file for p. On success, d owns p->parent_fd. */
static int new_file_create(
    const struct place *p, struct tally_new_file *d, struct tally_errmsg *msg)
{
	const bool is_sole = d->flags & TALLY_FILE_SOLE_WRITER;

	if (snprintf(d->name, sizeof(d->name), "%s", p->leaf) > NAME_MAX ||
	    (is_sole && snprintf(d->temp, sizeof(d->temp), "%s.tmp", p->leaf) >
			    NAME_MAX)) {
		errno = ENAMETOOLONG;
	} else if (!is_sole || unlinkat(p->parent_fd, d->temp, 0) == 0 ||
		   errno == ENOENT) {
		d->fd = create_temp(p->parent_fd, d->temp);
	}
	if (d->fd < 0)
		return tally_fail_errno(msg, "create", p->path.s);
	d->parent_fd = p->parent_fd;
	d->path = p->path;
	return 0;
}

int tally_new_file_open(const struct tally_dir *dir, const char *name,
    unsigned flags, struct tally_new_file *out, struct tally_errmsg *msg)
{
	struct place p;
	int err = place_open(dir, name, 0, &p, msg);

	*out =
	    (struct tally_new_file){.fd = -1, .parent_fd = -1, .flags = flags};
	if (err)
		return err;
	err = new_file_create(&p, out, msg);
	if (err)
		(void)close(p.parent_fd);
	return err;
}

/* Refuse to replace old with d if that would lose an owner or an ACL. Nothing
 * is passed on, so a user who exchanges the file meanwhile gains nothing. */
static int check_replaceable(const struct stat *old,
    const struct tally_new_file *d, struct tally_errmsg *msg)
{
	const char *path = d->path.s;
	const bool group_matters =
	    (old->st_mode & S_IRWXG) >> 3 != (old->st_mode & S_IRWXO);
	const int has_acl = tally_file_has_acl(path);
	struct stat new;

	if (has_acl < 0 || fstat(d->fd, &new) < 0)
		return tally_fail_errno(msg, "examine", path);
	if (old->st_uid != new.st_uid)
		return tally_fail(msg, TALLY_EEXIST, "%s belongs to user %u",
		    path, old->st_uid);
	if (has_acl)
		return tally_fail(msg, TALLY_EEXIST, "%s has an ACL", path);
	if (old->st_gid != new.st_gid && group_matters)
		return tally_fail(msg, TALLY_EEXIST, "%s belongs to group %u",
		    path, old->st_gid);
	return 0;
}

/* Open the output at which place_follow has stopped. */
static int output_open(const struct place *p, mode_t mode,
    struct tally_new_file *d, struct tally_errmsg *msg)
{
	struct stat old;
	const bool exists = place_stat(p, &old);
	int err;

	if (!exists && errno != ENOENT)
		return tally_fail_errno(msg, "create", p->path.s);
	if (exists && (p->is_proc_link || !S_ISREG(old.st_mode))) {
		d->is_in_place = true;
		d->flags = TALLY_FILE_NO_SYNC;
		d->path = p->path;
		return open_followed(p, O_WRONLY | O_TRUNC, &d->fd, msg);
	}
	d->old_mode = exists ? old.st_mode & 0777 : 0;
	d->mode = exists ? mode & (old.st_mode | S_IRWXU) : mode;
	err = new_file_create(p, d, msg);
	if (!err && exists)
		err = check_replaceable(&old, d, msg);
	if (!err)
		err = tally_file_drop_acls(d->fd, p->path.s, msg);
	if (!err && d->mode != 0600 && fchmod(d->fd, d->mode) < 0)
		err = tally_fail_errno(msg, "set the mode of", p->path.s);
	return err;
}

int tally_new_file_open_output(const char *path, mode_t mode,
    struct tally_new_file *out, struct tally_errmsg *msg)
{
	struct place p;
	int err = place_open(NULL, path, 0, &p, msg);

	*out = (struct tally_new_file){.fd = -1, .parent_fd = -1};
	if (err)
		return err;
	err = place_follow(&p, msg);
	if (!err)
		err = output_open(&p, mode, out, msg);
	if (out->parent_fd < 0)
		(void)close(p.parent_fd);
	else if (err)
		tally_new_file_discard(out);
	return err;
}

/* Give the new file its name, and clear d->temp if that name no
 * longer exists. */
static int new_file_publish(struct tally_new_file *d)
{
	const int at = d->parent_fd;
	int rc;

	if (!(d->flags & TALLY_FILE_EXCLUSIVE)) {
		rc = renameat(at, d->temp, at, d->name);
	} else {
		rc = renameat2(at, d->temp, at, d->name, RENAME_NOREPLACE);
		if (rc < 0 && (errno == EINVAL || errno == ENOSYS)) /* NFS */
			return linkat(at, d->temp, at, d->name, 0);
	}
	if (rc == 0)
		*d->temp = '\0';
	return rc;
}

int tally_new_file_commit(struct tally_new_file *d, struct tally_errmsg *msg)
{
	const bool is_durable = !(d->flags & TALLY_FILE_NO_SYNC);
	int err = is_durable ? tally_file_sync(d->fd, d->path.s, msg) : 0;

	if (close(d->fd) < 0 && !err)
		err = tally_fail_errno(msg, "write", d->path.s);
	d->fd = -1;
	if (!err && !d->is_in_place && new_file_publish(d) < 0)
		err = tally_fail_errno(msg, "create", d->path.s);
	if (!err && is_durable)
		err = sync_dir_at(d->parent_fd, d->path.s, msg);
	tally_new_file_discard(d);
	return err;
}

void tally_new_file_discard(struct tally_new_file *d)
{
	if (d->fd >= 0)
		(void)close(d->fd);
	if (d->parent_fd >= 0) {
		if (*d->temp)
			(void)unlinkat(d->parent_fd, d->temp, 0);
		(void)close(d->parent_fd);
	}
	d->fd = d->parent_fd = -1;
}

int tally_file_store(const struct tally_dir *dir, const char *name,
    struct tally_bytes data, unsigned flags, struct tally_errmsg *msg)
{
	struct tally_new_file d;
	int err = tally_new_file_open(dir, name, flags, &d, msg);

	if (!err)
		err = tally_file_write_all(d.fd, data, d.path.s, msg);
	if (!err)
		err = tally_new_file_commit(&d, msg);
	tally_new_file_discard(&d);
	return err;
}

int tally_file_put(const char *dir, const char *name, struct tally_bytes data)
{
	struct tally_dir d;
	int err = tally_dir_open(NULL, dir, &d, NULL);

	if (!err)
		err = tally_file_store(
		    &d, name, data, TALLY_FILE_SOLE_WRITER, NULL);
	tally_dir_close(&d);
	return err;
}

/* --- Free space */

int tally_file_space(
    const char *path, struct tally_disk *out, struct tally_errmsg *msg)
{
	struct statvfs v;

	*out = (struct tally_disk){.free_bytes = UINT64_MAX};
	if (statvfs(path, &v) < 0)
		return tally_fail_errno(msg, "examine", path);
	if (v.f_blocks)
		*out = (struct tally_disk){
		    .total_bytes = (uint64_t)v.f_blocks * v.f_frsize,
		    .used_bytes =
			(uint64_t)(v.f_blocks - v.f_bfree) * v.f_frsize,
		    .free_bytes = (uint64_t)v.f_bavail * v.f_frsize,
		};
	return 0;
}

uint64_t tally_file_free_bytes(const char *path)
{
	struct tally_disk space;

	(void)tally_file_space(path, &space, NULL);
	return space.free_bytes;
}
