// SPDX-License-Identifier: Apache-2.0
//
// tallyfs [-f] [-o OPTIONS] SOURCE MOUNTPOINT: mount, serve, unmount. Also runs
// as mount.tallyfs, the helper of mount(8).
#include <config.h>

#include "fs/fuse/ops.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <mntent.h>
#include <poll.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/statvfs.h>
#include <sys/sysinfo.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/notify.h"
#include "fs/kv/prefetch.h"
#include "fs/util/invalidation_map.h"
#include "fs/supervisor/channel.h"
#include "fs/virtual/ctl.h"
#include "fs/core/invalidator.h"
#include "fs/kv/coalesce.h"
#include "fs/core/fs.h"
#include "fs/virtual/virtual.h"
#include "fs/core/handle.h"
#include "fs/supervisor/supervisor.h"
#include "fs/core/inode.h"
#include "fs/lock/lock.h"
#include "fs/options.h"
#include "fs/blob/keepalive.h"
#include "fs/rpc/remote.h"
#include "fs/virtual/render.h"
#include "fs/util/tree.h"
#include "fs/virtual/watch.h"
#include "base/env.h"

enum { MAIN_MOUNT_LINE = 16384 };

static void main_free(struct fs *fs)
{
	coalesce_free(fs->fresh);
	keepalive_free(fs->remind);
	locks_free(fs->locks);
	prefetch_free(fs->ahead, fs->inodes);
	inode_table_free(fs->inodes); /* chunks of blobs may still be read */
	remote_free(fs->remote);
	watches_free(fs->watches);
	invalidation_map_free(fs->cache);
	ctl_free(fs->ctl);
	render_free(fs->render);
	virtual_hidden_free(fs->hidden);
}

/* Whose locks they are, for people: HOST:MOUNTPOINT. */
static struct locks *main_locks(struct fs *fs, const struct options *opts)
{
	char name[LOCK_NAME_MAX + 1];
	char host[LOCK_NAME_MAX / 2] = "";

	(void)gethostname(host, sizeof(host) - 1);
	(void)snprintf(name, sizeof(name), "%s:%s", host, opts->mountpoint);
	return locks_new(fs->remote, opts->lease_s, name);
}

static int main_remote(const struct options *opts,
    struct invalidation_map *cache, struct remote **out,
    struct tally_errmsg *msg)
{
	struct remote_opts ro = {.source = opts->source,
	    .tenant = opts->tenant,
	    .key_file = opts->keyfile,
	    .ca_file = opts->ca,
	    .linearizable = opts->linearizable,
	    .cache = cache,
	    .slow_max = FS_SLOW_MAX};

	return remote_new(&ro, out, msg);
}

static int main_new(
    const struct options *opts, struct fs *fs, struct tally_errmsg *msg)
{
	int err;

	*fs = (struct fs){.show = opts->show,
	    .uid = opts->show.set_uid ? opts->show.uid : geteuid(),
	    .gid = opts->show.set_gid ? opts->show.gid : getegid(),
	    .cache = opts->coherent ? invalidation_map_new() : NULL,
	    .began_ns = tally_clock_real_ns(),
	    .no_open = opts->no_open};
	err = main_remote(opts, fs->cache, &fs->remote, msg);
	if (err) {
		invalidation_map_free(fs->cache);
		return err;
	}
	fs->inodes = inode_table_new(tree_root(), handle_free_inode);
	fs->ctl = ctl_new();
	fs->render = render_new();
	fs->hidden = virtual_hidden_new();
	fs->locks = main_locks(fs, opts);
	fs->watches = watches_new(fs);
	fs->fresh = coalesce_new(fs);
	fs->remind = keepalive_new(fs);
	fs->ahead = prefetch_new();
	return 0;
}

/* By a wrong key, or a tenant that is not the key's. */
static bool main_is_refused(struct remote *r, struct caller *c)
{
	struct remote_at top = {0};
	struct tally_attr attr;
	int err;

	c->only_looks = true;
	err = remote_stat(r, c, &top, &attr);
	return err == TALLY_EAUTH || err == TALLY_EPERM;
}

/* Mounting does not need the daemon, but a typing error in its name should not
 * stay unnoticed. With connections of its own: processes that serve one after
 * the other must not share any. */
static void main_look_for_daemon(const struct options *opts)
{
	struct remote *r;
	struct remote_ask ask = {.target = "/healthz",
	    .deadline_ms = REMOTE_QUICK_MS / 2,
	    .any_status = true};
	struct caller nobody = {0};
	struct tally_buf body;

	if (main_remote(opts, NULL, &r, &nobody.msg))
		return; /* told before */
	tally_buf_init(&body, 4096);
	if (remote_get(r, &nobody, &ask, &body))
		(void)fprintf(stderr,
		    "tallyfs: nobody answers at %s yet (%s); the mount will "
		    "serve as soon as tallyd is there\n",
		    opts->source, nobody.msg.text);
	else if (main_is_refused(r, &nobody))
		(void)fprintf(stderr,
		    "tallyfs: %s lets this mount see nothing yet: %s\n",
		    opts->source, nobody.msg.text);
	tally_buf_fini(&body);
	remote_free(r);
}

/* The source of the tallyfs that is mounted on path, in buf, or NULL. */
static const char *main_find_mount(const char *path, char *buf, size_t size)
{
	FILE *f = setmntent("/proc/self/mounts", "r");
	struct mntent e;
	bool found = false;
	char line[MAIN_MOUNT_LINE];

	while (f && getmntent_r(f, &e, line, sizeof(line))) {
		if (strcmp(e.mnt_dir, path) != 0)
			continue;
		found = strcmp(e.mnt_type, "fuse.tallyfs") == 0;
		(void)snprintf(buf, size, "%s", e.mnt_fsname);
	}
	if (f)
		(void)endmntent(f);
	return found ? buf : NULL;
}

static int main_check_mountpoint(const char *path)
{
	struct stat st = {0};
	struct statvfs fs; /* is always asked for, attributes may be kept */
	int sys = stat(path, &st) || statvfs(path, &fs) ? errno : 0;
	char buf[MAIN_MOUNT_LINE];
	const char *source =
	    sys ? NULL : main_find_mount(path, buf, sizeof(buf));

	if (source) {
		(void)fprintf(stderr,
		    "tallyfs: %s is mounted on %s already: unmount that "
		    "first (`umount %s`), or mount on another directory\n",
		    source, path, path);
		return TALLY_EBUSY;
	}
	if (!sys && S_ISDIR(st.st_mode))
		return 0;
	if (sys == ENOTCONN || sys == ECONNABORTED)
		(void)fprintf(stderr,
		    "tallyfs: %s is what a mount without its tallyfs leaves "
		    "behind; clear it with `fusermount3 -uz %s`, then mount "
		    "again\n",
		    path, path);
	else
		(void)fprintf(stderr, "tallyfs: cannot mount on %s: %s\n", path,
		    strerror(sys ? sys : ENOTDIR));
	return TALLY_EINVAL;
}

/* Where messages go when this is in the background; nobody reads a daemon's
 * standard error. *out -1: there they go anyway. */
static int main_open_log(const struct options *opts, bool goes_on, int *out)
{
	*out = opts->log ? open(opts->log,
			       O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0640)
			 : -1;
	if (!opts->log || *out >= 0)
		return 0;
	(void)fprintf(stderr, "tallyfs: cannot write the log %s: %s\n",
	    opts->log, strerror(errno));
	return goes_on ? 0 : TALLY_EIO; /* others have files open */
}

static void main_redirect_log(int fd)
{
	if (fd < 0)
		return;
	(void)dup2(fd, STDERR_FILENO);
	(void)close(fd);
}

static int main_serve(
    struct fuse_session *se, struct fs *fs, const struct options *opts)
{
	struct fuse_loop_config *loop = fuse_loop_cfg_create();
	struct invalidator *feed = NULL;
	/* the kernel wakes them in turn: few, so that each is still warm */
	unsigned idle = FS_THREADS_SPARE + (unsigned)get_nprocs();
	uint64_t root;
	int rc;

	tally_assert(loop);
	tally_mem_keep();
	if (idle > FS_THREADS_MAX)
		idle = FS_THREADS_MAX;
	fuse_loop_cfg_set_max_threads(loop, FS_THREADS_MAX);
	fuse_loop_cfg_set_idle_threads(loop, idle);
	fs->device = caller_device(AT_FDCWD, opts->mountpoint, &root);
	remote_start(fs->remote);
	locks_start(fs->locks);
	coalesce_start(fs->fresh);
	keepalive_start(fs->remind);
	if (supervisor_generation() > 1) {
		/* first: until then libfuse tells the kernel nothing */
		supervisor_go_on(se);
		ops_restore(fs, se);
	} else {
		tally_log(TALLY_LOG_INFO, "mounted",
		    F_STR("source", opts->source),
		    F_STR("mountpoint", opts->mountpoint), F_END);
	}
	if (fs->cache) {
		feed = invalidator_new(
		    fs, fs->no_open ? ops_forget_pages : ops_forget_attr, se);
		invalidator_start(feed);
	}
	rc = fuse_session_loop_mt(se, loop);
	fuse_loop_cfg_destroy(loop);
	ops_set_session(NULL);
	ops_commit_all(fs);
	if (supervisor_is_kept())
		_exit(0); /* with all notes as they are */
	locks_stop(fs->locks);
	remote_stop(fs->remote);
	watches_stop(fs->watches);
	invalidator_free(feed);
	return rc < 0 ? TALLY_EIO : 0;
}

static void main_tell_manager(int fuse_fd)
{
	int err;

	if (!supervisor_is_left()) /* else it has them */
		supervisor_keep(fuse_fd);
	err = notify_send("READY=1");
	if (err)
		tally_log(TALLY_LOG_WARN,
		    "the service manager does not hear that this is ready",
		    F_ERR(err), F_END);
}

static void main_unmount(const char *path)
{
	const char *const argv[] = {"fusermount3", "-uzq", "--", path, NULL};
	pid_t pid;
	int status;

	if (umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW) == 0 || errno != EPERM)
		return;
	if (posix_spawnp(&pid, argv[0], NULL, NULL,
		(char *const *)(uintptr_t)argv, environ) == 0)
		(void)waitpid(pid, &status, 0);
}

/* A mount that nobody can go on with: open files of it are lost. */
static void main_end_left(const char *path)
{
	tally_log(TALLY_LOG_WARN,
	    "a new mount takes the place of one that another version has "
	    "made, or that this kernel cannot keep",
	    F_STR("mountpoint", path), F_END);
	main_unmount(path);
}

/* libfuse leaves a mount alone that it has not made. */
static void main_end_mount(struct fuse_session *se, const char *path, int left)
{
	struct pollfd gone = {.fd = left};

	if (left >= 0 && poll(&gone, 1, 0) == 0)
		main_unmount(path);
	fuse_session_unmount(se);
}

/* left: /dev/fuse of the mount to go on with, or -1. The exit status. */
static int main_mount(struct fs *fs, struct options *opts, int left)
{
	char fd[32];
	struct fuse_lowlevel_ops ops = ops_table;
	struct fuse_session *se;
	int err = TALLY_EIO;
	int log;

	if (main_open_log(opts, left >= 0, &log))
		return opts->failure_status;
	if (fs->no_open)
		ops_without_open(&ops);
	se = fuse_session_new(&opts->fuse, &ops, sizeof(ops), fs);
	if (!se) /* libfuse said which option it is */
		return opts->usage_status;
	ops_set_session(se);
	fs->drop_pages = ops_drop_pages;
	if (fuse_set_signal_handlers(se))
		goto out;
	main_look_for_daemon(opts);
	(void)snprintf(fd, sizeof(fd), "/dev/fd/%d", left);
	if (fuse_session_mount(se, left < 0 ? opts->mountpoint : fd) == 0) {
		if (channel_start(se) == 0 &&
		    fuse_daemonize(opts->foreground) == 0) {
			main_redirect_log(log);
			main_tell_manager(fuse_session_fd(se));
			if (supervisor_serve())
				err = main_serve(se, fs, opts);
			else
				supervisor_forget();
		}
		main_end_mount(se, opts->mountpoint, left);
	}
	fuse_remove_signal_handlers(se);
out:
	fuse_session_destroy(se);
	return err ? opts->failure_status : 0;
}

int main(int argc, char **argv)
{
	struct tally_errmsg msg = {""};
	struct options opts;
	struct fs fs;
	char buf[MAIN_MOUNT_LINE];
	bool is_mounted;
	int status = 0, left, err = options_parse(argc, argv, &opts);

	tally_env_warn_unknown("tallyfs");
	if (err)
		status = opts.usage_status;
	if (err || opts.done)
		goto out;
	is_mounted = main_find_mount(opts.mountpoint, buf, sizeof(buf));
	left = supervisor_init(is_mounted);
	if (left >= 0 && !supervisor_is_left()) {
		(void)close(left);
		left = -1;
		if (is_mounted)
			main_end_left(opts.mountpoint);
	}
	/* nobody would answer a question about a mount that was left */
	if (left < 0 && main_check_mountpoint(opts.mountpoint)) {
		status = opts.failure_status;
		goto end;
	}
	if (main_new(&opts, &fs, &msg)) {
		(void)fprintf(stderr, "tallyfs: %s\n", msg.text);
		status = opts.usage_status;
		goto end;
	}
	status = main_mount(&fs, &opts, left);
	main_free(&fs);
end:
	supervisor_fini();
out:
	options_fini(&opts);
	return status;
}
