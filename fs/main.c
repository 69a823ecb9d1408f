// SPDX-License-Identifier: Apache-2.0
/* tallyfs [-f] [-o OPTIONS] [SOURCE] MOUNTPOINT mounts and serves the store.
 * It also runs as mount.tallyfs, the helper of mount(8). */
#include <config.h>

#include "fs/fuse/ops.h"

#include <errno.h>
#include <mntent.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/param.h>
#include <sys/sysinfo.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/env.h"
#include "base/file.h"
#include "base/job.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/notify.h"
#include "fs/background.h"
#include "fs/blob/incomplete.h"
#include "fs/blob/chunk_keepalive.h"
#include "fs/core/attr_cache.h"
#include "fs/core/barrier.h"
#include "fs/core/content_cache.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_name.h"
#include "fs/core/missing.h"
#include "fs/core/removals.h"
#include "fs/core/trimmer.h"
#include "fs/core/writeback.h"
#include "fs/lock/job.h"
#include "fs/lock/lock.h"
#include "fs/nosymfollow.h"
#include "fs/options.h"
#include "fs/supervisor/channel.h"
#include "fs/supervisor/dropper.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/invalidation_map.h"
#include "fs/util/tree.h"
#include "fs/virtual/ctl.h"
#include "fs/virtual/render.h"
#include "fs/virtual/virtual.h"
#include "fs/virtual/watch.h"

enum {
	GRANT_THREADS = 8,
	THREADS_MAX = 64,
	THREADS_SLOW_MAX = 48, /* may wait for an unreachable daemon */
	THREADS_SPARE = 2,     /* idle workers in addition to one per CPU */
	/* Each call that waits out an outage has a worker, and so has each that
	 * is queued after it. Workers are started on demand. */
	THREADS_PATIENT_MAX = 4 * REMOTE_WAITING_MAX,
	MOUNTS_LINE_MAX = 16384,
};

/* --- the mount's state */

static int connect_remote(
    const struct options *opts, struct remote **out, struct tally_errmsg *msg)
{
	return remote_new(&(struct remote_opts){.source = opts->source,
			      .tenant = opts->tenant,
			      .key_file = opts->keyfile,
			      .ca_file = opts->ca,
			      .timeout_ms = opts->timeout_ms,
			      .slow_max = THREADS_SLOW_MAX},
	    out, msg);
}

/* A mount of a subdirectory has no ctl/, and does not vouch for its users. */
static char *describe_settings(const struct options *opts)
{
	char *key_file, *text;

	if (!opts->keyfile || opts->subdir_space)
		return NULL;
	key_file = tally_absolute_path(opts->keyfile);
	text = tally_format("%s\n%s", key_file, opts->source);
	free(key_file);
	return text;
}

static int fs_init(
    struct fs *fs, const struct options *opts, struct tally_errmsg *msg)
{
	char *holder;
	int err;

	*fs = (struct fs){.show = opts->show,
	    .uid = geteuid(),
	    .gid = getegid(),
	    .began_ns = tally_clock_real_ns(),
	    .is_read_only = opts->read_only,
	    .is_sync = opts->sync,
	    .is_nocto = opts->nocto,
	    .maps_shared = opts->shared_mmap || opts->read_only,
	    .has_tenant = opts->tenant && strcmp(opts->tenant, "default") != 0,
	    .invalidate = ops_invalidate,
	    .prune = ops_prune,
	    .record_error = ctl_record_error,
	    .fail_job = jobs_fail};
	err = connect_remote(opts, &fs->remote, msg);
	if (err)
		return err;
	fs->settings = describe_settings(opts);
	holder = tally_holder_name(opts->mountpoint);
	for (unsigned space = SPACE_KEYS; opts->coherent && space < SPACES;
	     space++)
		fs->cache[space] = invalidation_map_new();
	fs->inodes = inode_table_new(ops_select);
	if (opts->subdir_space)
		inode_table_set_root(
		    fs->inodes, opts->subdir_space, opts->subdir_path);
	fs->content = content_cache_new(fs->inodes, CONTENT_CACHE_BYTES);
	fs->writeback = writeback_new(fs);
	fs->barrier = barrier_new();
	fs->names = kernel_names_new(fs);
	fs->missing = fs->is_nocto ? missing_new() : NULL;
	fs->removals = removals_new();
	fs->trimmer = trimmer_new(fs);
	fs->locks = locks_new(fs->remote, opts->lease_s, holder);
	free(holder);
	/* The number of blocked requests bounds the queue. */
	fs->grant_pool = job_pool_new(&(struct job_pool_opts){.name = "grant",
	    .threads_max = GRANT_THREADS,
	    .queue_max = INT_MAX});
	fs->incomplete = incomplete_new();
	fs->keepalive = chunk_keepalive_new(fs->remote);
	fs->ctl = ctl_new();
	fs->render = render_new();
	fs->hidden = virtual_hidden_new();
	fs->watches = watches_new(fs);
	return 0;
}

static void fs_fini(struct fs *fs)
{
	job_pool_free(fs->grant_pool);
	locks_free(fs->locks);
	ops_free_handles(fs);
	watches_free(fs->watches);
	virtual_hidden_free(fs->hidden);
	render_free(fs->render);
	ctl_free(fs->ctl);
	chunk_keepalive_free(fs->keepalive);
	incomplete_free(fs->incomplete);
	barrier_free(fs->barrier);
	writeback_free(fs->writeback);
	missing_free(fs->missing);
	removals_free(fs->removals);
	trimmer_free(fs->trimmer);
	content_cache_free(fs->content);
	inode_table_free(fs->inodes);
	kernel_names_free(fs->names);
	for (unsigned space = 0; space < SPACES; space++) {
		invalidator_free(fs->invalidators[space]);
		invalidation_map_free(fs->cache[space]);
	}
	remote_free(fs->remote);
	free(fs->settings);
}

/* --- checks before mounting */

static void warn_unreachable(
    const struct options *opts, int err, const char *why)
{
	if (err == TALLY_EAUTH) /* in TLS */
		(void)fprintf(stderr,
		    "tallyfs: cannot connect to %s (%s); check the address and -o ca=FILE\n",
		    opts->source, why);
	else
		(void)fprintf(stderr,
		    "tallyfs: no daemon responds at %s yet (%s); "
		    "the mount will work as soon as it can connect\n",
		    opts->source, why);
}

/* Returns false, and says why, if the daemon does not understand this mount, or
 * if the tenant or -o subdir is known to be missing. The root inode n retains
 * the attributes found for -o subdir, since an implicit directory may lose its
 * last entry before the first request. */
static bool check_root(const struct options *opts, struct remote *r,
    struct inode *n, const struct remote_at *root)
{
	struct caller c = {.no_wait = true};
	struct tally_attr attr;
	int err = remote_stat(r, &c, root, &attr);

	if (!err && attr.kind != TALLY_KIND_DIR)
		err = TALLY_ENOTDIR;
	if (*root->path && (err == TALLY_ENOTFOUND || err == TALLY_ENOTDIR)) {
		(void)fprintf(stderr,
		    "tallyfs: subdir %s/%s is not a directory; create it with `tally mkdir /%s/%s`\n",
		    tree_name(opts->subdir_space), root->path,
		    tree_name(opts->subdir_space), root->path);
		return false;
	}
	if (err == TALLY_ENOTENANT || err == TALLY_EINVAL) {
		(void)fprintf(stderr, "tallyfs: %s\n", c.msg.text);
		return false;
	}
	if (!err && *root->path)
		attr_cache_set_local(n, &attr);
	if (err == TALLY_EAUTH || err == TALLY_EPERM)
		(void)fprintf(stderr,
		    "tallyfs: %s denies this mount access: %s%s\n",
		    opts->source, c.msg.text,
		    err == TALLY_EAUTH ? "; see -o keyfile=FILE" : "");
	else if (opts->coherent)
		invalidator_probe(r, root);
	return true;
}

/* Mounting does not need the daemon, but a mistyped source or key deserves a
 * warning. This uses its own connection, because workers must not share one.
 * Returns false if check_root() does. */
static bool check_daemon(struct fs *fs, const struct options *opts,
    struct inode *n, const struct remote_at *root)
{
	/* In a list, allow for skipping nodes that hang. */
	const unsigned skip_ms = strchr(opts->source, ',') ? 3500 : 0;
	struct remote_ask ask = {.target = "/healthz",
	    .deadline_ms = skip_ms + REMOTE_QUICK_MS / 2,
	    .any_status = true};
	struct caller c = {.uid = getuid(), .gid = getgid()};
	struct tally_buf body;
	struct remote *r;
	bool is_usable = true;
	int err;

	if (connect_remote(opts, &r, &c.msg))
		return true; /* fs_init() has succeeded with the same options */
	tally_buf_init(&body, 4096);
	err = remote_get(r, &c, &ask, &body);
	if (err) {
		warn_unreachable(opts, err, c.msg.text);
	} else {
		is_usable = check_root(opts, r, n, root);
		c.no_wait = true;
		fs->is_writer = remote_check_writer(r, &c) == 0;
	}
	/* Otherwise the worker takes a slow first handshake for a hung node. */
	remote_inherit_congestion(fs->remote, r);
	tally_buf_fini(&body);
	remote_free(r);
	return is_usable;
}

/* A mount that is continued has open files, and so is not refused. */
static bool check_source(
    struct fs *fs, const struct options *opts, bool is_inherited)
{
	struct inode *n = inode_get(fs->inodes, INODE_ROOT);
	struct remote_at root;
	int err = inode_address(fs->inodes, n, NULL, INODE_BY_PATH, &root);
	bool is_usable =
	    err || check_daemon(fs, opts, n, &root) || is_inherited;

	inode_put(fs->inodes, n);
	return is_usable;
}

/* If a tallyfs is mounted on path, return its source in buf; otherwise NULL. */
static const char *find_mount(const char *path, char buf[MOUNTS_LINE_MAX])
{
	FILE *f = setmntent("/proc/self/mounts", "r");
	char line[MOUNTS_LINE_MAX];
	bool found = false;
	struct mntent e;

	while (f && getmntent_r(f, &e, line, sizeof(line))) {
		if (strcmp(e.mnt_dir, path) != 0)
			continue;
		found = strcmp(e.mnt_type, "fuse.tallyfs") == 0;
		(void)snprintf(buf, MOUNTS_LINE_MAX, "%s", e.mnt_fsname);
	}
	if (f)
		(void)endmntent(f);
	return found ? buf : NULL;
}

/* Return true if path is a mount whose process has ended. */
static bool is_dead_mount(const char *path)
{
	struct statvfs uncached;

	return statvfs(path, &uncached) < 0 &&
	       (errno == ENOTCONN || errno == ECONNABORTED);
}

static bool check_mountpoint(const char *path)
{
	struct statvfs uncached; /* stat(2) may be served by the kernel */
	struct stat st = {0};
	int error = stat(path, &st) || statvfs(path, &uncached) ? errno : 0;
	char buf[MOUNTS_LINE_MAX];
	const char *source = error ? NULL : find_mount(path, buf);

	if (source)
		(void)fprintf(stderr,
		    "tallyfs: %s is mounted on %s already: "
		    "unmount that first (`umount %s`), or use another directory\n",
		    source, path, path);
	else if (error && is_dead_mount(path))
		(void)fprintf(stderr,
		    "tallyfs: %s is a mount whose process has ended; "
		    "remove it with `fusermount3 -uz %s`, then mount again\n",
		    path, path);
	else if (error || !S_ISDIR(st.st_mode))
		(void)fprintf(stderr, "tallyfs: cannot mount on %s: %s\n", path,
		    strerror(error ? error : ENOTDIR));
	else
		return true;
	return false;
}

/* --- serving */

/* Return the namespace whose feed is opened before its first use. */
static enum inode_space first_space(struct fs *fs)
{
	struct inode *root = inode_get(fs->inodes, INODE_ROOT);
	const enum inode_space space = root->space;

	inode_put(fs->inodes, root);
	return space == SPACE_VIRTUAL ? SPACE_KEYS : space;
}

static int serve(
    struct fuse_session *se, struct fs *fs, const struct options *opts)
{
	const struct channel_opts channel = {
	    .threads_max = remote_patience_ms(fs->remote) ? THREADS_PATIENT_MAX
							  : THREADS_MAX,
	    /* Workers are woken in turn, so a few stay in the CPU's cache. */
	    .idle_max =
		(unsigned)MIN(THREADS_SPARE + get_nprocs(), THREADS_MAX),
	    .on_release = ops_announce_release,
	    .arg = fs};
	int rc;

	supervisor_attach(fuse_session_fd(se));
	for (unsigned space = 0; space < SPACES; space++)
		if (fs->cache[space])
			fs->invalidators[space] = invalidator_new(fs, space);
	remote_start(fs->remote);
	locks_start(fs->locks);
	writeback_start(fs->writeback);
	kernel_names_start(fs->names, channel_can_expire_names());
	if (supervisor_generation() > 1) {
		ops_restore(fs);
	} else {
		tally_log(TALLY_LOG_INFO, "mounted",
		    F_STR("source", opts->source),
		    F_STR("mountpoint", opts->mountpoint), F_END);
	}
	invalidator_start(fs->invalidators[first_space(fs)]);
	trimmer_start(fs->trimmer);
	rc = channel_serve(se, &channel);
	if (rc < 0)
		tally_log(TALLY_LOG_CRITICAL,
		    "cannot receive requests from the kernel; unmounting",
		    F_STR("error", strerror(-rc)), F_END);
	ops_set_session(NULL);
	writeback_stop(fs->writeback);
	if (supervisor_has_handed_over())
		_exit(0); /* the service's next process needs the records */
	kernel_names_stop(fs->names);
	locks_stop(fs->locks);
	trimmer_stop(fs->trimmer);
	remote_stop(fs->remote);
	job_pool_stop(fs->grant_pool);
	watches_stop(fs->watches);
	for (unsigned space = 0; space < SPACES; space++)
		invalidator_join(fs->invalidators[space]);
	return rc < 0 ? TALLY_EIO : 0;
}

static void notify_manager(int fuse_fd)
{
	int err;

	if (!supervisor_is_inherited())
		supervisor_store_fds(fuse_fd);
	err = notify_send("READY=1");
	if (err)
		tally_log(TALLY_LOG_WARN, "cannot notify the service manager",
		    F_ERR(err), F_END);
}

static void unmount_lazily(const char *path)
{
	const char *const argv[] = {"fusermount3", "-uzq", "--", path, NULL};
	pid_t pid;

	if (umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW) == 0 || errno != EPERM)
		return;
	if (posix_spawnp(&pid, argv[0], NULL, NULL,
		(char *const *)(uintptr_t)argv, environ) == 0)
		(void)waitpid(pid, NULL, 0);
}

/* Daemonize, serve and unmount. log_fd becomes standard error unless it
 * is -1. */
static int run_mounted(struct fuse_session *se, struct fs *fs,
    const struct options *opts, int inherited_fd, int log_fd)
{
	const int rc = channel_init(se, fs->maps_shared);
	int err = TALLY_EIO;

	if (rc) {
		(void)fprintf(stderr,
		    "tallyfs: cannot answer the kernel's INIT request: %s\n",
		    strerror(-rc));
	} else if (fuse_daemonize(opts->foreground) == 0) {
		if (log_fd >= 0) {
			(void)dup2(log_fd, STDERR_FILENO);
			(void)close(log_fd);
		} else if (!opts->foreground) {
			background_use_syslog();
		}
		dropper_start(se);
		notify_manager(fuse_session_fd(se));
		if (supervisor_serve())
			err = serve(se, fs, opts);
		else
			supervisor_remove_fds();
	}
	/* libfuse does not unmount what it has not mounted. */
	if (inherited_fd >= 0 &&
	    poll(&(struct pollfd){.fd = inherited_fd}, 1, 0) == 0)
		unmount_lazily(opts->mountpoint);
	fuse_session_unmount(se);
	return err;
}

/* A signal that killed the worker on its way out would look like a crash.
 * libfuse restores the default action only where its own handler is set. */
static void ignore_stop_signals(void)
{
	(void)signal(SIGTERM, SIG_IGN);
	(void)signal(SIGINT, SIG_IGN);
	(void)signal(SIGHUP, SIG_IGN);
}

static bool mount_anew(struct fuse_session *se, const struct options *opts)
{
	if (!dropper_check_kernel(opts->mountpoint) ||
	    fuse_session_mount(se, opts->mountpoint) != 0)
		return false;
	if (!opts->no_symfollow || nosymfollow_apply(opts->mountpoint, true))
		return true;
	fuse_session_unmount(se);
	return false;
}

static bool mount_session(
    struct fuse_session *se, const struct options *opts, int inherited_fd)
{
	char device[32];

	if (!opts->foreground)
		background_release_descriptors();
	if (inherited_fd < 0)
		return mount_anew(se, opts);
	/* Files are open on this mount, so a failure is only reported. */
	if (opts->no_symfollow)
		(void)nosymfollow_apply(opts->mountpoint, false);
	(void)snprintf(device, sizeof(device), "/dev/fd/%d", inherited_fd);
	return fuse_session_mount(se, device) == 0;
}

/* inherited_fd is the /dev/fuse descriptor of a mount to continue, or -1.
 * Returns the exit status. */
static int run(struct fs *fs, struct options *opts, int inherited_fd)
{
	struct tally_errmsg msg;
	int log_fd = -1;
	struct fuse_lowlevel_ops ops;
	struct fuse_session *se;
	int err = TALLY_EIO;

	if (opts->log && tally_file_open(NULL, opts->log,
			     O_WRONLY | O_CREAT | O_APPEND, &log_fd, &msg)) {
		(void)fprintf(
		    stderr, "tallyfs: cannot write the log: %s\n", msg.text);
		if (inherited_fd <
		    0) /* otherwise files are open on the mount */
			return opts->failure_status;
	}
	ops_get_table(&ops);
	se = fuse_session_new(&opts->fuse, &ops, sizeof(ops), fs);
	if (!se) /* libfuse has named the bad option */
		return opts->usage_status;
	ops_set_session(se);
	if (fuse_set_signal_handlers(se) == 0) {
		if (check_source(fs, opts, inherited_fd >= 0) &&
		    mount_session(se, opts, inherited_fd))
			err = run_mounted(se, fs, opts, inherited_fd, log_fd);
		ignore_stop_signals();
		fuse_remove_signal_handlers(se);
	}
	ops_set_session(NULL);
	fuse_session_destroy(se);
	return err ? opts->failure_status : 0;
}

/* Return the /dev/fuse descriptor inherited from the service's previous
 * process, or -1. A mount that cannot be resumed is removed. */
static int inherit_mount(const char *path)
{
	char buf[MOUNTS_LINE_MAX];
	bool is_mounted = find_mount(path, buf);
	int fd = supervisor_init(is_mounted);

	/* systemd closes the stored descriptors of a service that has failed
	 * to start, and nothing else would remove its mount. */
	if (fd < 0 && is_mounted && supervisor_is_service() &&
	    is_dead_mount(path)) {
		tally_log(TALLY_LOG_WARN,
		    "replacing a mount whose process has ended",
		    F_STR("mountpoint", path), F_END);
		unmount_lazily(path);
	}
	if (fd < 0 || supervisor_is_inherited())
		return fd;
	(void)close(fd);
	if (is_mounted) {
		tally_log(TALLY_LOG_WARN,
		    "replacing a mount that this version or kernel cannot continue",
		    F_STR("mountpoint", path), F_END);
		unmount_lazily(path);
	}
	return -1;
}

int main(int argc, char **argv)
{
	struct tally_errmsg msg = {""};
	struct options opts;
	struct fs fs;
	int status;

	tally_env_reserve_streams();
	tally_mem_keep_until_release();
	status = options_parse(argc, argv, &opts) ? opts.usage_status : 0;
	tally_env_warn_unknown("tallyfs");
	if (!status && !opts.done) {
		int inherited_fd = inherit_mount(opts.mountpoint);

		/* A request to an inherited mount would wait for
		 * this process. */
		if (inherited_fd < 0 && !check_mountpoint(opts.mountpoint)) {
			status = opts.failure_status;
		} else if (fs_init(&fs, &opts, &msg)) {
			(void)fprintf(stderr, "tallyfs: %s\n", msg.text);
			status = opts.usage_status;
		} else {
			status = run(&fs, &opts, inherited_fd);
			fs_fini(&fs);
		}
		supervisor_fini();
	}
	options_fini(&opts);
	return status;
}
