// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/invalidator.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/backoff.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "fs/core/attr_cache.h"
#include "fs/core/content_cache.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/writeback.h"
#include "fs/core/removals.h"
#include "fs/rpc/remote_fs.h"
#include "fs/supervisor/channel.h"
#include "fs/util/invalidation_map.h"
#include "wire/api/event.h"
#include "fs/rpc/target.h"

enum {
	/* The interval of progress events. A node with many feeds announces a
	 * longer one. If one is LATE_MS late,
	 * the feed counts as disconnected. */
	PROGRESS_MS = 100,
	PROGRESS_MAX_MS = 10000,
	LATE_MS = 900,
	QUIET_MS = PROGRESS_MS + LATE_MS,
	CURRENT_MS = 20, /* a longer silence may be an outage */
	/* For a progress event that is on its way, before asking again. */
	ANNOUNCED_MS = 20,
	/* So many changes in a second make an unused mount dormant. */
	BUSY_CHANGES = 100,
	UNUSED_MS = 1000,
	/* A namespace is idle after so many barriers without a request. */
	IDLE_BARRIERS = 8,
	WARN_MS = 600000,     /* between warnings that there is no feed */
	RECONNECT_MS = 10000, /* for the first event after a failure */
	BACKOFF_MIN_MS = 50,
	BACKOFF_MAX_MS = 2000,
};

struct invalidator {
	struct fs *fs;
	enum inode_space space;
	struct invalidation_map *map;
	pthread_t thread;
	_Atomic bool is_started;
	_Atomic uint64_t id;           /* the number of the open feed */
	_Atomic tally_msec used_ms;    /* of the last request */
	_Atomic bool is_dormant;       /* requests wait for the feed */
	pthread_mutex_t sweep_lock;    /* held while all loans are ended */
	_Atomic tally_msec lease_ms;   /* when it ends without another event */
	_Atomic uint64_t barriers;     /* since the last request */
	_Atomic uint64_t deferred;     /* the revision to wait for; 0 = none */
	_Atomic int waiting_fd;        /* see struct tally_request */
	_Atomic tally_msec current_ms; /* when it last caught up; 0 = behind */

	/* The rest belongs to the thread. */
	struct tally_buf input;  /* the start of an incomplete event */
	struct tally_buf missed; /* le64 node IDs to recall again */
	bool has_changed_tree;   /* recall_invalid() is due */
	bool has_position;
	uint64_t position;  /* every change up to this revision was applied */
	uint64_t rollbacks; /* fs->rollbacks when the position was taken */
	uint64_t revision;  /* argument of the visitors below */
	uint64_t moved;     /* likewise: the number of a renamed directory */
	bool is_of_attributes; /* the event, which then replaces no entry */
	struct tally_backoff backoff;
	tally_msec warned_ms; /* 0 = not since the last feed */
	int warned_err;
	tally_msec dormant_ms; /* since when; 0 = the mount is not dormant */
	tally_msec second;     /* in which `changes` have arrived */
	unsigned changes;
	/* The current connection. */
	struct remote_feed feed;
	bool has_begun;
	uint64_t backlog; /* the revision that caching waits for */
};

static const char *space_name(const struct invalidator *f)
{
	const char *name = inode_space_name(f->space);

	return name ? name : "keys";
}

/* The kernel may not have received the reply that introduces n yet. */
static void notify(struct invalidator *f, struct inode *n)
{
	if (kernel_attr_recall(f->fs, n) == -ENOENT && n->lookups)
		tally_buf_le64(&f->missed, n->id);
}

static void notify_missed(struct invalidator *f)
{
	struct tally_buf ids = f->missed;

	tally_buf_init(&f->missed, SIZE_MAX);
	for (size_t i = 0; i < ids.len; i += 8) {
		struct inode *n = inode_get(f->fs->inodes, get_le64(ids.p + i));

		if (n)
			notify(f, n);
		inode_put(f->fs->inodes, n);
	}
	tally_buf_fini(&ids);
}

static void recall(struct inode *n, void *arg)
{
	struct invalidator *f = arg;

	if (n->space == f->space && attr_cache_recall(n, f->revision))
		notify(f, n);
}

static void detach(struct inode *n, void *arg)
{
	struct invalidator *f = arg;

	/* The feed covers only the stored entries of its namespace. */
	if (n->row || n->space != f->space || n->is_pending)
		return;
	if (inode_detach(f->fs->inodes, n, f->revision) &&
	    attr_cache_recall(n, UINT64_MAX))
		notify(f, n);
}

/* Recall n's name if a change at its path may have outdated that. */
static void recall_name(
    struct invalidator *f, struct inode *n, bool is_exact, bool is_name)
{
	if (n->row || n->is_pending || f->revision <= n->name_revision)
		return;
	if (is_exact && is_name && !f->is_of_attributes) {
		inode_doubt_name(f->fs->inodes, n);
		return;
	}
	/* An overwrite can give a file's name a new inode, and an implicit
	 * directory vanishes with its last entry. */
	if (n->kind != TALLY_KIND_DIR || !inode_is_addressable(n->ino))
		inode_recall_name(f->fs->inodes, n);
}

/* Recall the entry at path. If its name changed, also recall its directory and
 * any implicit directories above that. */
static void apply_path(
    struct invalidator *f, struct tally_bytes path, bool is_name)
{
	struct inode_table *t = f->fs->inodes;
	struct inode *n;
	bool exact;

	attr_cache_record_path(f->fs, f->space, f->revision, path, is_name);
	n = inode_nearest(t, f->space, path, &exact);
	while (n && (exact || is_name)) {
		struct inode *parent = NULL;

		recall_name(f, n, exact, is_name);
		recall(n, f);
		if (is_name && !n->row &&
		    (exact || !inode_is_addressable(n->ino)))
			parent = inode_parent(t, n);
		inode_put(t, n);
		n = parent;
		exact = false;
	}
	inode_put(t, n);
}

static void detach_removed(struct inode *n, void *arg)
{
	struct invalidator *f = arg;
	uint64_t id = n->id;

	detach(n, f);
	if (n->lookups)
		f->fs->prune(&id, 1);
}

/* Detach the entry that e renames or removes. Returns true for a directory. */
static bool apply_move(struct invalidator *f, const struct tally_event *e,
    struct tally_bytes old_path)
{
	struct inode_table *t = f->fs->inodes;
	bool exact = true, is_dir = false;
	struct inode *n;

	invalidation_map_add_move(f->map, e->revision, e->ino);
	n = inode_by_ino(t, e->ino);
	if (!n)
		n = inode_nearest(t, f->space, old_path, &exact);
	if (n && exact) {
		void (*apply)(struct inode *, void *) =
		    e->kind == TALLY_EVENT_RENAME ? detach : detach_removed;

		is_dir = n->kind == TALLY_KIND_DIR;
		apply(n, f);
		/* A log that has been rotated is about to be read. */
		if (e->kind == TALLY_EVENT_RENAME && f->space == SPACE_BLOBS)
			writeback_hasten(f->fs, n, 0);
		if (is_dir)
			inode_each_other(t, n, apply, f);
	}
	inode_put(t, n);
	return is_dir;
}

/* Return true if e puts another directory, or none, at the mount's root. */
static bool moves_root(const struct invalidator *f, const struct tally_event *e)
{
	struct tally_bytes root =
	    tally_bytes_str(inode_root_path(f->fs->inodes));

	return e->kind == TALLY_EVENT_RENAME &&
	       (tally_path_within(root, e->path) ||
		   tally_path_within(root, e->from));
}

/* Apply an event that stands for any change below a directory. Names become
 * unverified (attr_cache.h). Detaching them instead would refuse calls for as
 * long as hidden entries keep changing. */
static void apply_below(struct invalidator *f, const struct tally_event *e)
{
	struct inode_table *t = f->fs->inodes;
	struct inode *dir;
	bool exact;

	invalidation_map_add_tree(f->map, e->revision, e->path);
	apply_path(f, e->path, e->version == 1);
	dir = inode_nearest(t, f->space, e->path, &exact);
	if (dir ? exact && dir->was_parent
		: tally_path_under(
		      tally_bytes_str(inode_root_path(t)), e->path))
		f->has_changed_tree = true;
	inode_put(t, dir);
}

static void recall_invalid(struct inode *n, void *arg)
{
	struct invalidator *f = arg;
	struct tally_attr unused;
	struct remote_at at;

	if (n->space != f->space || !n->lookups ||
	    attr_cache_get(f->fs, n, &unused))
		return;
	if (attr_cache_address(f->fs, n, NULL, &at))
		inode_doubt_name(f->fs->inodes, n);
	else
		inode_recall_name(f->fs->inodes, n);
	if (attr_cache_recall(n, UINT64_MAX))
		notify(f, n);
}

/* The feed reports changes by path, and so misses what is below a directory
 * whose path the table has wrong, or has had wrong until this event. */
static void recall_moved(struct inode *n, void *arg)
{
	struct invalidator *f = arg;

	if (n->space == f->space && n->loan.is_lent && n->ino != f->moved &&
	    inode_may_be_within(f->fs->inodes, n, f->moved))
		inode_recall_name(f->fs->inodes, n);
	recall(n, f);
}

/* Record that the kernel may have checked an earlier mode of an entry. */
static void apply_chmod(struct invalidator *f, struct tally_bytes path)
{
	bool exact;
	struct inode *n = inode_nearest(f->fs->inodes, f->space, path, &exact);

	if (n && exact)
		n->chmod_ns = tally_clock_mono_ns();
	inode_put(f->fs->inodes, n);
}

static void apply_change(struct invalidator *f, const struct tally_event *e)
{
	/* Version 1 of an attribute change makes a directory explicit. */
	bool is_name = e->version == 1 || (e->kind != TALLY_EVENT_SET &&
					      e->kind != TALLY_EVENT_ATTR);

	apply_path(f, e->path, is_name);
	if (e->kind == TALLY_EVENT_RENAME) {
		apply_path(f, e->from, true);
		if (moves_root(f, e))
			inode_each(f->fs->inodes, detach, f);
		/* All paths below a directory change. */
		if (apply_move(f, e, e->from) || moves_root(f, e)) {
			invalidation_map_raise(f->map, e->revision);
			f->revision = UINT64_MAX;
			f->moved = e->ino;
			inode_each(f->fs->inodes, recall_moved, f);
		}
	} else if (e->kind == TALLY_EVENT_ATTR) {
		apply_chmod(f, e->path);
	} else if (e->kind == TALLY_EVENT_DELETE ||
		   e->kind == TALLY_EVENT_EXPIRE ||
		   e->kind == TALLY_EVENT_RMDIR) {
		(void)apply_move(f, e, e->path);
	}
}

static void apply_progress(struct invalidator *f, const struct tally_event *e)
{
	if (!f->has_begun)
		f->backlog = e->ino;
	f->has_begun = true;
	f->warned_ms = 0;
	f->feed.quiet_ms =
	    LATE_MS + (unsigned)MIN(MAX(e->version, (uint64_t)PROGRESS_MS),
			  (uint64_t)PROGRESS_MAX_MS);
	f->lease_ms = tally_clock_mono_ms() + f->feed.quiet_ms;
	notify_missed(f);
	if (f->has_changed_tree && invalidation_map_is_on(f->map))
		inode_each(f->fs->inodes, recall_invalid, f);
	f->has_changed_tree = false;
	if (!f->has_position && f->revision) /* renames may have been missed */
		inode_each(f->fs->inodes, detach, f);
	f->has_position = true;
	f->position = f->revision;
	tally_backoff_reset(&f->backoff);
	if (invalidation_map_is_on(f->map)) {
		invalidation_map_reach(f->map, f->position);
		return;
	}
	if (f->dormant_ms || f->position < f->backlog)
		return;
	invalidation_map_begin(f->map, f->position);
	f->is_dormant = false;
	tally_log(TALLY_LOG_INFO, "change feed connected; caching enabled",
	    F_U64("revision", f->position), F_STR("space", space_name(f)),
	    F_END);
}

int invalidator_apply(struct invalidator *f, const struct tally_event *e)
{
	if (e->kind == TALLY_EVENT_LOST)
		return TALLY_ERANGE;
	f->revision = e->revision;
	f->is_of_attributes = e->kind == TALLY_EVENT_ATTR;
	f->current_ms = e->kind == TALLY_EVENT_PROGRESS && e->revision >= e->ino
			    ? tally_clock_mono_ms()
			    : 0;
	if (e->kind == TALLY_EVENT_PROGRESS)
		apply_progress(f, e);
	else if (e->kind == TALLY_EVENT_BELOW)
		apply_below(f, e);
	else
		apply_change(f, e);
	return 0;
}

static void doubt_name(struct inode *n, void *arg)
{
	const struct invalidator *f = arg;

	if (n->space == f->space && !n->row)
		inode_doubt_name(f->fs->inodes, n);
}

void invalidator_disconnect(struct invalidator *f, int err)
{
	(void)pthread_mutex_lock(&f->sweep_lock);
	if (err == TALLY_ERANGE)
		f->has_position = false;
	if (invalidation_map_is_on(f->map)) {
		invalidation_map_end(f->map);
		inode_each(f->fs->inodes, doubt_name, f);
		if (f->dormant_ms)
			tally_log(TALLY_LOG_INFO,
			    "caching paused until the mount is used again",
			    F_STR("space", space_name(f)), F_END);
		else
			tally_log(TALLY_LOG_WARN,
			    "change feed lost; caching disabled",
			    F_U64("revision", f->position),
			    F_STR("space", space_name(f)), F_END);
	}
	f->has_begun = false;
	f->revision = UINT64_MAX;
	inode_each(f->fs->inodes, recall, f);
	notify_missed(f);
	(void)pthread_mutex_unlock(&f->sweep_lock);
}

/* Count a change, and return true if the mount should become dormant. */
static bool is_wasted(struct invalidator *f)
{
	const tally_msec now_ms = tally_clock_mono_ms();

	if (f->second != now_ms / 1000)
		f->changes = 0;
	f->second = now_ms / 1000;
	/* Becoming dormant and waking each need a new connection. */
	if (remote_congestion_ms(f->fs->remote) > LATE_MS)
		return false;
	return ++f->changes >= BUSY_CHANGES && !f->dormant_ms &&
	       now_ms - f->used_ms > UNUSED_MS;
}

/* Nothing is cached before the first event, so it is safe to wait for it. */
static unsigned first_event_ms(const struct invalidator *f)
{
	if (f->backoff.failures)
		return RECONNECT_MS;
	/* On a slow link, the handshakes of a few other requests come first. */
	return MIN(QUIET_MS + 4 * remote_congestion_ms(f->fs->remote),
	    (unsigned)RECONNECT_MS);
}

static bool is_awakened(const struct invalidator *f)
{
	return f->dormant_ms && f->used_ms > f->dormant_ms - UNUSED_MS;
}

static bool on_is_interrupted(void *arg)
{
	struct invalidator *f = arg;

	if (!f->has_begun && !remote_is_reachable(f->fs->remote))
		return true;
	return is_awakened(f) || remote_is_stopping(f->fs->remote);
}

static int on_input(struct tally_bytes part, void *arg)
{
	struct invalidator *f = arg;
	size_t used = 0, len;
	bool is_unused = false;
	int err;

	tally_buf_put(&f->input, part.p, part.len);
	err = f->rollbacks == f->fs->rollbacks ? f->input.err : TALLY_ERANGE;
	while (!err && used < f->input.len) {
		struct tally_event e;

		err = tally_event_decode(
		    tally_bytes(f->input.p + used, f->input.len - used), &e,
		    &len);
		if (err || !len)
			break;
		used += len;
		f->feed.reported = e.revision;
		/* Visit all inodes only once for the batches that are here. */
		if (e.kind == TALLY_EVENT_PROGRESS && f->has_changed_tree &&
		    f->has_begun && used < f->input.len)
			continue;
		is_unused |= e.kind != TALLY_EVENT_PROGRESS && is_wasted(f);
		err = invalidator_apply(f, &e);
	}
	tally_buf_drop(&f->input, used);
	if (!err && is_unused) {
		f->dormant_ms = tally_clock_mono_ms();
		f->is_dormant = true;
	}
	return !err && (is_unused || is_awakened(f)) ? TALLY_EINTR : err;
}

static int follow(struct invalidator *f, struct tally_errmsg *msg)
{
	struct remote_target target;
	uint64_t id;
	int err;

	if (getentropy(&id, sizeof(id)))
		return tally_fail(msg, TALLY_EIO, "cannot get random numbers");
	f->id = id |= 1;
	if (is_awakened(f))
		f->dormant_ms = 0;
	invalidator_check_history(f->fs);
	f->has_position &= f->rollbacks == f->fs->rollbacks;
	f->rollbacks = f->fs->rollbacks;
	remote_target_init(&target, "watch", NULL);
	/* Without a final slash, this includes the root's own attributes. */
	remote_target_text(&target, "prefix", inode_root_path(f->fs->inodes));
	remote_target_text(&target, "space", space_name(f));
	remote_target_u64(&target, "feed", id);
	remote_target_u64(&target, f->dormant_ms ? "departures" : "early", 1);
	remote_target_u64(
	    &target, "progress", f->dormant_ms ? PROGRESS_MAX_MS : PROGRESS_MS);
	if (f->has_position)
		remote_target_u64(&target, "from", f->position);
	tally_buf_reset(&f->input);
	f->feed = (struct remote_feed){.quiet_ms = first_event_ms(f),
	    .waiting_fd = &f->waiting_fd,
	    .on_part = on_input,
	    .interrupted = on_is_interrupted,
	    .arg = f};
	err = remote_follow(
	    f->fs->remote, remote_target_finish(&target), &f->feed, msg);
	remote_target_fini(&target);
	return err;
}

static void warn(struct invalidator *f, int err, const char *reason)
{
	const tally_msec now_ms = tally_clock_mono_ms();

	if (err == TALLY_ERANGE || (f->warned_ms && err == f->warned_err &&
				       now_ms - f->warned_ms < WARN_MS))
		return;
	f->warned_ms = now_ms;
	f->warned_err = err;
	tally_log(TALLY_LOG_WARN, "cannot get a change feed; caching disabled",
	    F_STR("reason", *reason ? reason : tally_err_text(err)),
	    F_STR("space", space_name(f)), F_END);
}

/* The mount works without a feed, so it leaves a busy cluster's handshakes to
 * the requests of its callers. */
static void pause_after_failure(struct invalidator *f)
{
	struct remote *r = f->fs->remote;
	tally_msec now_ms, until_ms;

	remote_pause(r, tally_backoff_next(&f->backoff, tally_clock_mono_ns()));
	while (!remote_is_reachable(r) && !remote_is_stopping(r))
		remote_pause(r, PROGRESS_MS);
	until_ms = tally_clock_mono_ms() + 2 * remote_congestion_ms(r);
	while ((now_ms = tally_clock_mono_ms()) < until_ms &&
	       !remote_is_stopping(r))
		remote_pause(r, (unsigned)(until_ms - now_ms));
}

static void *invalidator_main(void *arg)
{
	struct invalidator *f = arg;
	struct fs *fs = f->fs;

	for (;;) {
		struct tally_errmsg msg = {0};
		int err = follow(f, &msg);

		if (remote_is_stopping(fs->remote))
			return NULL;
		if (err == TALLY_EINTR && !remote_is_reachable(fs->remote))
			err = tally_fail(
			    &msg, TALLY_ECONN, "the daemon is unreachable");
		if (err != TALLY_EINTR) { /* let no request wait for a retry */
			f->dormant_ms = 0;
			f->is_dormant = false;
		}
		if (!f->has_begun && err != TALLY_EINTR)
			warn(f, err, msg.text);
		invalidator_disconnect(f, err);
		if (err != TALLY_EINTR)
			pause_after_failure(f);
	}
}

static int on_probe_input(struct tally_bytes part, void *arg)
{
	(void)part;
	(void)arg;
	return TALLY_EINTR;
}

void invalidator_probe(struct remote *r, const struct remote_at *root)
{
	const struct remote_feed feed = {
	    .quiet_ms = QUIET_MS, .on_part = on_probe_input};
	struct tally_errmsg msg;
	struct remote_target target;

	remote_target_init(&target, "watch", NULL);
	remote_target_u64(&target, "progress", PROGRESS_MAX_MS);
	remote_target_text(&target, "prefix", root->path);
	if (root->space)
		remote_target_text(&target, "space", root->space);
	if (remote_follow(r, remote_target_finish(&target), &feed, &msg) ==
	    TALLY_EBUSY)
		(void)fprintf(stderr,
		    "tallyfs: cannot get a change feed, "
		    "so this mount is slow and caches nothing until that succeeds: %s\n",
		    msg.text);
	remote_target_fini(&target);
}

struct invalidator *invalidator_new(struct fs *fs, enum inode_space space)
{
	struct invalidator *f = tally_new(struct invalidator);

	f->fs = fs;
	f->space = space;
	f->map = fs->cache[space];
	f->waiting_fd = -1;
	(void)pthread_mutex_init(&f->sweep_lock, NULL);
	f->backoff = (struct tally_backoff){
	    .first_ms = BACKOFF_MIN_MS, .max_ms = BACKOFF_MAX_MS};
	tally_buf_init(&f->input, SIZE_MAX);
	tally_buf_init(&f->missed, SIZE_MAX);
	return f;
}

void invalidator_start(struct invalidator *f)
{
	int err;

	if (!f || atomic_exchange(&f->is_started, true))
		return;
	err =
	    tally_thread_start(&f->thread, "invalidator", invalidator_main, f);
	tally_assert(!err);
}

void invalidator_join(struct invalidator *f)
{
	if (f && f->is_started)
		(void)pthread_join(f->thread, NULL);
}

void invalidator_free(struct invalidator *f)
{
	if (!f)
		return;
	tally_buf_fini(&f->input);
	tally_buf_fini(&f->missed);
	(void)pthread_mutex_destroy(&f->sweep_lock);
	free(f);
}

static void wait_until_awake(struct invalidator *f)
{
	const tally_msec until_ms = tally_clock_mono_ms() + QUIET_MS;

	channel_pass_turn();
	/* Any event makes the thread notice the use. */
	if (f->id)
		remote_request_progress(f->fs->remote, f->id, QUIET_MS);
	while (f->is_dormant && tally_clock_mono_ms() < until_ms)
		remote_pause(f->fs->remote, 1);
	f->is_dormant = false;
	invalidator_check_history(f->fs);
}

void invalidator_open(struct invalidator *f)
{
	if (!f || f->is_started)
		return;
	f->is_dormant = remote_is_up(f->fs->remote);
	invalidator_start(f);
	if (f->is_dormant)
		wait_until_awake(f);
}

void invalidator_wake(struct invalidator *f)
{
	uint64_t deferred;

	if (!f)
		return;
	f->used_ms = tally_clock_mono_ms();
	f->barriers = 0;
	if (f->is_dormant)
		wait_until_awake(f);
	deferred = f->deferred;
	if (!deferred)
		return;
	channel_pass_turn();
	invalidator_await(f, deferred);
	(void)atomic_compare_exchange_strong(&f->deferred, &deferred, 0);
}

bool invalidator_may_lend(struct invalidator *f)
{
	f->barriers = 0;
	return !f->deferred;
}

tally_msec invalidator_lease_ms(const struct invalidator *f)
{
	return f->lease_ms;
}

bool invalidator_is_current(struct invalidator *f)
{
	struct pollfd input = {.fd = f->waiting_fd, .events = POLLIN};

	if (input.fd < 0 || poll(&input, 1, 0) != 0)
		return false;
	/* If the thread has just taken the input, it must be waiting again. */
	return f->waiting_fd == input.fd &&
	       tally_clock_mono_ms() - f->current_ms <= CURRENT_MS;
}

bool invalidator_wait(
    struct invalidator *f, const struct caller *c, uint64_t revision)
{
	if (invalidation_map_wait(f->map, c, revision, 0))
		return true;
	/* A change that the mount knows of will be followed by progress. */
	if (f->id && invalidation_map_latest(f->map) < revision)
		remote_request_progress(f->fs->remote, f->id, QUIET_MS);
	return invalidation_map_wait(f->map, c, revision, QUIET_MS);
}

static void distrust(struct inode *n, void *arg)
{
	const struct invalidator *f = arg;

	if (n->space != f->space || n->is_pending)
		return;
	if (!n->row)
		(void)inode_detach(f->fs->inodes, n, 0);
	(void)kernel_attr_recall(f->fs, n);
}

/* Return true if f caches. If it does not, the kernel has no loans either. */
static bool is_caching(struct invalidator *f)
{
	if (!f)
		return false;
	if (invalidation_map_is_on(f->map))
		return true;
	(void)pthread_mutex_lock(&f->sweep_lock);
	(void)pthread_mutex_unlock(&f->sweep_lock);
	return false;
}

void invalidator_await(struct invalidator *f, uint64_t revision)
{
	const struct caller mount = {0};

	if (!is_caching(f) || invalidator_wait(f, &mount, revision))
		return;
	invalidation_map_raise(f->map, revision);
	inode_each(f->fs->inodes, distrust, f);
}

static void end_loan(struct inode *n, void *arg)
{
	const struct invalidator *f = arg;

	if (n->space != f->space)
		return;
	inode_recall_name(f->fs->inodes, n);
	if (!attr_cache_recall(n, UINT64_MAX))
		return;
	/* The reply that introduces n may still be on its way. */
	if (kernel_attr_recall(f->fs, n) == -ENOENT && n->lookups)
		attr_cache_lend_any(n);
}

/* Return true if the namespace is idle, and its next request will wait. */
static bool defer(struct invalidator *f, uint64_t revision)
{
	uint64_t barriers;

	(void)pthread_mutex_lock(&f->sweep_lock);
	/* In this order, either a loan is refused or it resets the count. */
	if (f->barriers >= IDLE_BARRIERS && revision > f->deferred)
		f->deferred = revision;
	barriers = f->barriers++;
	if (barriers == IDLE_BARRIERS)
		inode_each(f->fs->inodes, end_loan, f);
	(void)pthread_mutex_unlock(&f->sweep_lock);
	return barriers >= IDLE_BARRIERS;
}

void invalidator_await_others(
    struct fs *fs, enum inode_space except, uint64_t revision)
{
	for (unsigned space = 0; space < SPACES; space++) {
		struct invalidator *f = fs->invalidators[space];

		if (space == except || !is_caching(f))
			continue;
		if (!defer(f, revision))
			invalidator_await(f, revision);
	}
}

bool invalidator_have_reached(struct fs *fs, uint64_t revision)
{
	const struct caller mount = {0};

	for (unsigned space = 0; space < SPACES; space++) {
		struct invalidator *f = fs->invalidators[space];

		if (is_caching(f) &&
		    !invalidation_map_wait(f->map, &mount, revision, 0))
			return false;
	}
	return true;
}

int invalidator_sync(struct fs *fs, struct caller *c)
{
	const struct caller mount = {0};
	uint64_t feeds[SPACES];
	size_t count = 0;
	int err;

	for (unsigned space = 0; space < SPACES; space++) {
		if (is_caching(fs->invalidators[space]))
			feeds[count++] = fs->invalidators[space]->id;
	}
	err = remote_sync(fs->remote, c, feeds, count);
	invalidator_check_history(fs);
	for (unsigned space = 0; !err && space < SPACES; space++) {
		struct invalidator *f = fs->invalidators[space];

		if (f && !invalidation_map_wait(
			     f->map, &mount, c->seen.revision, ANNOUNCED_MS))
			invalidator_await(f, c->seen.revision);
	}
	return err;
}

static void forget_revisions(struct invalidator *f)
{
	if (!f)
		return;
	invalidation_map_reset(f->map);
	f->deferred = 0;
}

static void reset_inode(struct inode *n, void *arg)
{
	struct fs *fs = arg;

	attr_cache_reset(n);
	content_cache_drop(fs->content, n);
	(void)kernel_attr_recall(fs, n);
}

void invalidator_check_history(struct fs *fs)
{
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	uint64_t rollbacks = remote_rollbacks(fs->remote);

	if (rollbacks == fs->rollbacks)
		return;
	(void)pthread_mutex_lock(&lock);
	if (rollbacks > fs->rollbacks) {
		tally_log(TALLY_LOG_WARN,
		    "the store was rolled back; open files must be reopened",
		    F_END);
		for (unsigned space = 0; space < SPACES; space++)
			forget_revisions(fs->invalidators[space]);
		removals_clear(fs->removals);
		inode_table_forget_numbers(fs->inodes);
		inode_each(fs->inodes, reset_inode, fs);
		fs->granted_revision = 0;
		fs->rollbacks = rollbacks;
	}
	(void)pthread_mutex_unlock(&lock);
}
