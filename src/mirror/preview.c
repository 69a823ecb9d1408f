// SPDX-License-Identifier: Apache-2.0
/*
 * The view of a check. In a new mount namespace, the target is covered by an
 * overlay whose changes go to a tmpfs, and is then updated by the same code as
 * in a real switch. An existing single file is covered by a copy instead, which
 * leaves the rest of its directory as it is.
 *
 * An ordinary user needs a user namespace for this (Linux 5.11), in which other
 * users' files appear to belong to the overflow user;
 * see user_namespaces(7). */
#include <config.h>

#include "mirror/preview.h"

#include <fcntl.h>
#include <mntent.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/mem.h"

enum { POLL_MS = 10 };

/* Shared with the child. */
struct outcome {
	int err;
	struct tally_errmsg msg;
};

static bool write_proc(const char *path, const char *text)
{
	const int fd = open(path, O_WRONLY | O_CLOEXEC);
	const bool is_done = fd >= 0 && write(fd, text, strlen(text)) > 0;

	if (fd >= 0)
		(void)close(fd);
	return is_done;
}

static bool map_id(const char *path, unsigned id)
{
	char line[32];

	(void)snprintf(line, sizeof(line), "%u %u 1", id, id);
	return write_proc(path, line);
}

/* Returns false with errno set. */
static bool enter_user_namespace(uid_t uid, gid_t gid)
{
	return unshare(CLONE_NEWUSER | CLONE_NEWNS) == 0 &&
	       write_proc("/proc/self/setgroups", "deny") &&
	       map_id("/proc/self/uid_map", uid) &&
	       map_id("/proc/self/gid_map", gid);
}

/* A user namespace has only our own IDs, so the new files get those. */
static int enter_namespace(
    struct tree *tree, bool *out_is_user, struct tally_errmsg *msg)
{
	const uid_t uid = geteuid();
	const gid_t gid = getegid();

	*out_is_user = unshare(CLONE_NEWNS);
	if ((*out_is_user && !enter_user_namespace(uid, gid)) ||
	    mount(NULL, "/", NULL, MS_REC | MS_SLAVE, NULL))
		return tally_fail_errno(msg, "create", "a mount namespace");
	for (size_t i = 0; *out_is_user && i < tree->n; i++) {
		tree->v[i].uid = uid;
		tree->v[i].gid = gid;
	}
	return 0;
}

/* A path that leads to a descriptor. mount(2) follows links, so it gets no
 * path that another user could change. */
struct fd_path {
	char s[32];
};

static struct fd_path fd_path(int fd)
{
	struct fd_path path;

	(void)snprintf(path.s, sizeof(path.s), "/proc/self/fd/%d", fd);
	return path;
}

/* Open a name of any type with O_PATH, following no link. Returns -1 with
 * errno. */
static int open_point(const struct tally_dir *dir, const char *path)
{
	const char *name;
	const int parent_fd = tree_open_parent(dir, path, &name);
	int fd;

	if (parent_fd < 0)
		return -1;
	fd = openat(parent_fd, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
	(void)close(parent_fd);
	return fd;
}

/* Call mount(2) on the name in dir. */
static int mount_below(const char *source, const struct tally_dir *dir,
    const char *name, const char *type, unsigned long flags,
    const char *options, struct tally_errmsg *msg)
{
	const int fd = open_point(dir, name);
	const struct fd_path point = fd_path(fd);
	int err = 0;

	if (fd < 0 || mount(source, point.s, type, flags, options))
		err = tally_fail_errno(msg, "mount", name);
	if (fd >= 0)
		(void)close(fd);
	return err;
}

static int bind_below(const struct tally_dir *from, const struct tally_dir *to,
    const char *name, struct tally_errmsg *msg)
{
	const int fd = open_point(from, name);
	const struct fd_path source = fd_path(fd);
	int err;

	if (fd < 0)
		return tally_fail_errno(msg, "open", name);
	err = mount_below(source.s, to, name, NULL, MS_BIND, NULL, msg);
	(void)close(fd);
	return err;
}

/* An overlay hides the mounts below it, so attach them again. They are not
 * covered themselves, and must therefore be read-only. */
static int expose_mounts(const char *path, const struct tally_dir *lower,
    const char *spared, struct tally_errmsg *msg)
{
	FILE *table = setmntent("/proc/self/mounts", "re");
	const size_t len = strlen(path);
	struct tree points = {0};
	struct tally_dir view = {.fd = -1};
	int err;

	if (!table)
		return tally_fail_errno(msg, "read", "/proc/self/mounts");
	for (const struct mntent *e; (e = getmntent(table));)
		if (strncmp(e->mnt_dir, path, len) == 0 &&
		    e->mnt_dir[len] == '/' && strcmp(e->mnt_dir, spared) != 0)
			(void)tree_add(&points, tally_bytes_str(e->mnt_dir), 0);
	(void)endmntent(table);
	tree_sort(&points);
	err = target_open_resolved(path, &view.fd, msg);
	for (size_t i = 0; !err && i < points.n; i++) {
		const char *name = points.v[i].path + len + 1;

		err = bind_below(lower, &view, name, msg);
		if (!err)
			err = mount_below(NULL, &view, name, NULL,
			    MS_BIND | MS_REMOUNT | MS_RDONLY, NULL, msg);
	}
	tally_dir_close(&view);
	tree_fini(&points);
	return err;
}

/* Create the directories of an overlay. Returns false with errno set. */
static bool make_layers(int dir_fd, const struct stat *lower, bool is_user)
{
	if (mkdirat(dir_fd, "work", 0700) || mkdirat(dir_fd, "upper", 0700))
		return false;
	/* A user namespace has no other owner to give it to. */
	if (!is_user &&
	    fchownat(dir_fd, "upper", lower->st_uid, lower->st_gid, 0))
		return false;
	return fchmodat(dir_fd, "upper", lower->st_mode & 07777, 0) == 0;
}

/* Mount an overlay on the directory path. Its top has the attributes of the
 * upper layer. */
static int cover(const char *path, const struct tally_dir *scratch,
    bool is_user, struct tally_errmsg *msg)
{
	struct tally_dir lower = {.fd = -1};
	struct fd_path point;
	struct stat st;
	char *options;
	int err = target_open_resolved(path, &lower.fd, msg);

	if (err)
		return err;
	point = fd_path(lower.fd);
	options = tally_format("lowerdir=/proc/self/fd/%d,"
			       "upperdir=/proc/self/fd/%d/upper,"
			       "workdir=/proc/self/fd/%d/work%s",
	    lower.fd, scratch->fd, scratch->fd, is_user ? ",userxattr" : "");
	if (fstat(lower.fd, &st) || !make_layers(scratch->fd, &st, is_user) ||
	    mount("overlay", point.s, "overlay", 0, options))
		err = tally_fail_errno(msg, "mount an overlay on", path);
	if (!err)
		err = expose_mounts(path, &lower, scratch->path, msg);
	tally_dir_close(&lower);
	free(options);
	return err;
}

/* Replace path with the nearest of its ancestors that exists,
 * if it is absent. */
static int find_existing(
    struct tally_path *path, struct stat *out, struct tally_errmsg *msg)
{
	while (lstat(path->s, out) || S_ISLNK(out->st_mode)) {
		*strrchr(path->s, '/') = '\0';
		if (!*path->s)
			return tally_fail(msg, TALLY_ENOTSUP,
			    "the root directory cannot be covered");
	}
	return 0;
}

/* Mount a tmpfs on LAYOUT_STAGING, and open it. Descriptors from the old
 * namespace do not see the new mounts, so its parent is opened again. */
static int mount_scratch(
    const struct layout *l, struct tally_dir *out, struct tally_errmsg *msg)
{
	struct tally_dir work = l->work;
	struct stat before, now;
	int err = target_open_resolved(work.path, &work.fd, msg);

	if (err)
		return err;
	if (fstat(l->work.fd, &before) || fstat(work.fd, &now) ||
	    before.st_dev != now.st_dev || before.st_ino != now.st_ino)
		err = tally_fail(
		    msg, TALLY_ESTALE, "%s has been replaced", work.path);
	if (!err)
		err = mount_below("tmpfs", &work, LAYOUT_STAGING, "tmpfs", 0,
		    "mode=700", msg);
	if (!err)
		err = tally_dir_open(&work, LAYOUT_STAGING, out, msg);
	tally_dir_close(&work);
	return err;
}

static int enter_directory(const char *path, struct tally_errmsg *msg)
{
	int fd, err = target_open_resolved(path, &fd, msg);

	if (err)
		return err;
	if (fchdir(fd))
		err = tally_fail_errno(msg, "enter", path);
	(void)close(fd);
	return err;
}

static int build_view(
    struct layout *l, struct layout_candidate *c, struct tally_errmsg *msg)
{
	struct target *t = &l->target;
	struct tally_path covered = t->path, cwd;
	struct tally_dir scratch;
	struct stat st;
	bool is_user;
	int err;

	if ((err = find_existing(&covered, &st, msg)) ||
	    (err = layout_stage(l, &scratch, msg)) ||
	    (err = enter_namespace(&c->tree, &is_user, msg)))
		return err;
	tally_dir_close(&scratch);
	err = mount_scratch(l, &scratch, msg);
	if (err)
		return err;
	if (!S_ISDIR(st.st_mode)) {
		err = target_copy(&c->dir, c->tree.v, &scratch, msg);
		if (!err)
			err = target_open(t, msg);
		return err ? err
			   : bind_below(&scratch, &t->parent, t->leaf, msg);
	}
	if ((err = cover(covered.s, &scratch, is_user, msg)) ||
	    (err = target_open(t, msg)) ||
	    (err = target_create(t, c->tree.v, msg)) ||
	    (err = target_update(
		 t, &c->plan.changes, &c->dir, &c->tree, TARGET_INSTALL, msg)))
		return err;
	/* The working directory may be in the target too. */
	if (getcwd(cwd.s, sizeof(cwd.s)) &&
	    strncmp(cwd.s, covered.s, strlen(covered.s)) == 0)
		return enter_directory(cwd.s, msg);
	return 0;
}

int preview_run(struct layout *l, struct layout_candidate *c,
    const struct preview_command *command, struct tally_errmsg *msg)
{
	struct outcome *out = mmap(NULL, sizeof(*out), PROT_READ | PROT_WRITE,
	    MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	const pid_t parent = getpid();
	pid_t child;
	int err;

	if (out == MAP_FAILED)
		return tally_fail_errno(msg, "start", "--check");
	out->err =
	    tally_fail(&out->msg, TALLY_EIO, "--check was not completed");
	(void)fflush(stdout);
	if ((child = fork()) == 0) {
		if (prctl(PR_SET_PDEATHSIG, SIGKILL) || getppid() != parent)
			_exit(1);
		out->err = build_view(l, c, &out->msg)
			       ? TALLY_ENOTSUP
			       : command->run(command->arg, &out->msg);
		_exit(0);
	}
	if (child < 0)
		out->err = tally_fail_errno(&out->msg, "start", "--check");
	while (child > 0 && !waitpid(child, NULL, WNOHANG)) {
		if (command->interrupted(command->arg))
			(void)kill(child, SIGTERM);
		(void)poll(NULL, 0, POLL_MS);
	}
	*msg = out->msg;
	err = out->err;
	(void)munmap(out, sizeof(*out));
	return err;
}
