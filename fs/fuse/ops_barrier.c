// SPDX-License-Identifier: Apache-2.0
/* Makes an open see every change that was acknowledged before it.
 *
 * A thread passes a barrier at an open unless it has passed one within
 * RECENT_MS, so a command pays one round trip however many files it reads.
 * Unlike a lock, it leaves other descriptors with the content that they have.
 *
 * The kernel has resolved the path by then, with what was cached. If the
 * barrier shows that any part of it may have been outdated, the request is
 * refused, and the kernel starts again (ops_path.c). An outdated path can also
 * end an open before its OPEN, so these requests pass the barrier too:
 *
 *   READLINK   the link may have been replaced
 *   LOOKUP     that fails, because its directory may have been replaced
 *   GETATTR    whose mode denies the caller something */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <sys/param.h>
#include <unistd.h>

#include "fs/core/attr_cache.h"
#include "fs/core/barrier.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_attr.h"
#include "fs/core/kernel_name.h"

constexpr tally_msec RECENT_MS = 100;
constexpr tally_msec RETRY_MS = 1000; /* from a refusal to the last request */
constexpr tally_msec TRY_MS = 300;    /* for a barrier that may be omitted */
constexpr size_t THREADS = 1024; /* slots; a collision only costs a barrier */

/* What is known of a calling thread. A time is 0 if it is not. */
static struct passage {
	pid_t thread;
	tally_nsec barrier_ns; /* when its last barrier ended */
	tally_nsec refused_ns; /* when it was last given ESTALE */
} passages[THREADS];
static pthread_mutex_t passages_lock = PTHREAD_MUTEX_INITIALIZER;

static struct passage get_passage(const struct ops_call *o)
{
	const pid_t thread = ops_thread(o);
	struct passage p;

	(void)pthread_mutex_lock(&passages_lock);
	p = passages[(size_t)thread % THREADS];
	(void)pthread_mutex_unlock(&passages_lock);
	return thread && p.thread == thread ? p : (struct passage){};
}

static void set_passage(const struct ops_call *o, struct passage p)
{
	p.thread = ops_thread(o);
	(void)pthread_mutex_lock(&passages_lock);
	passages[(size_t)p.thread % THREADS] = p;
	(void)pthread_mutex_unlock(&passages_lock);
}

static void record_passage(const struct ops_call *o)
{
	struct passage p = get_passage(o);

	p.barrier_ns = tally_clock_mono_ns();
	set_passage(o, p);
}

void ops_barrier_refused(const struct ops_call *o)
{
	struct passage p = get_passage(o);

	p.refused_ns = tally_clock_mono_ns();
	set_passage(o, p);
}

static bool was_refused_within(const struct ops_call *o, tally_msec ms)
{
	return o->began_ns - get_passage(o).refused_ns < ms * NS_PER_MS;
}

bool ops_is_caught_up(const struct ops_call *o)
{
	if (o->fs->is_nocto || !o->fs->cache[SPACE_KEYS])
		return true;
	return tally_clock_mono_ns() - get_passage(o).barrier_ns <
	       RECENT_MS * NS_PER_MS;
}

/* Apply the feeds, without changing what the request itself has seen. */
static int catch_up(struct ops_call *o)
{
	const struct caller_seen seen = o->c.seen;
	int err = 0;

	/* A response to the request has the newest revision too. */
	if (!invalidator_have_reached(
		o->fs, seen.revision ? seen.revision : UINT64_MAX))
		err = invalidator_sync(o->fs, &o->c);
	o->c.seen = seen;
	return err;
}

static bool on_is_overdue(void *until_ms)
{
	return tally_clock_mono_ms() > *(tally_msec *)until_ms;
}

/* The same, but give up quickly in an outage. Returns true on success. */
static bool try_catch_up(struct ops_call *o)
{
	tally_msec until_ms = tally_clock_mono_ms() + TRY_MS;
	struct caller quick = {
	    .no_wait = true, .interrupted = on_is_overdue, .arg = &until_ms};

	if (invalidator_have_reached(o->fs, UINT64_MAX))
		return true;
	return remote_is_prompt(o->fs->remote) &&
	       !invalidator_sync(o->fs, &quick);
}

/* Return true if the kernel may have used an outdated name or mode on its way
 * to n, which it began no earlier than since_ns. */
static bool has_outdated_path(
    const struct ops_call *o, const struct inode *n, tally_nsec since_ns)
{
	const struct passage p = get_passage(o);

	since_ns = MAX(since_ns, MAX(p.barrier_ns, p.refused_ns));
	/* Without an ID, the second attempt would be refused as well. */
	if (!ops_thread(o))
		since_ns = o->began_ns;
	return inode_was_doubted(o->fs->inodes, n, since_ns, o->c.uid != 0);
}

static int finish(struct ops_call *o, bool must_refuse)
{
	const int err = must_refuse ? ops_refuse(o) : 0;

	/* A bind mount leads to the same inode, for a GETATTR to rebind. */
	if (must_refuse && !o->inodes[0]->opens)
		(void)kernel_attr_recall(o->fs, o->inodes[0]);
	kernel_name_settle(o->fs->names, &o->c);
	record_passage(o);
	return err;
}

/* The top directories, and the status files, must open in an outage too. Their
 * own names never change. */
static void pass_at_top(struct ops_call *o, const struct inode *n)
{
	if (n->kind != TALLY_KIND_DIR || !try_catch_up(o))
		return;
	if (n->space == SPACE_VIRTUAL)
		remote_changed(o->fs->remote); /* for the generated listings */
	(void)finish(o, false);
}

int ops_barrier_open(struct ops_call *o)
{
	const struct inode *n = o->inodes[0];
	int err;

	if (ops_is_caught_up(o))
		return 0;
	if (n->row || n->space == SPACE_VIRTUAL) {
		pass_at_top(o, n);
		return 0;
	}
	err = catch_up(o);
	if (err == TALLY_EAGAIN && o->open_rights & W_OK)
		return TALLY_ENOQUORUM;
	if (err)
		return err;
	/* A creation verifies the path of its directory by itself. */
	if (o->c.holds_directory)
		return finish(o, false);
	/* This may be the kernel's second and last attempt. */
	if (was_refused_within(o, RECENT_MS))
		return finish(o, false);
	return finish(o, has_outdated_path(o, n, 0) || ops_is_misnamed(o));
}

/* Otherwise a program that opens blobs over a slow link would pay for a barrier
 * every few files. */
void ops_barrier_renew(struct ops_call *o)
{
	const uint64_t revision = o->c.seen.revision;

	if (o->inodes[0]->space == SPACE_VIRTUAL || !revision)
		return;
	if (invalidator_have_reached(o->fs, revision) &&
	    kernel_name_is_settled(o->fs->names))
		record_passage(o);
}

/* The open of a top directory has left an outage for its listing to report. */
int ops_barrier_list(struct ops_call *o, struct inode *dir)
{
	int err;

	if (!dir->row || dir->space == SPACE_VIRTUAL || ops_is_caught_up(o))
		return 0;
	err = catch_up(o);
	return err ? err : finish(o, false);
}

/* If the daemon has an entry at an address, describe a stand-in for it. ESTALE
 * would be simpler, but mkdir(2) does not start again after its lookup. It now
 * fails with EEXIST, and any request about the stand-in gets ESTALE. */
static int make_stand_in(struct ops_call *o, const struct remote_at *at,
    struct fuse_entry_param *out)
{
	struct caller probe = o->c;
	struct tally_attr attr;

	if (remote_stat(o->fs->remote, &probe, at, &attr))
		return TALLY_ENOTFOUND;
	*out = (struct fuse_entry_param){.ino = inode_unused_id(o->fs->inodes)};
	attr_to_stat(o->fs, &attr, &out->attr);
	return 0;
}

int ops_barrier_missing(struct ops_call *o, struct inode *dir, const char *name,
    struct fuse_entry_param *out)
{
	struct remote_at at;
	int err;

	if (dir->row || dir->space == SPACE_VIRTUAL || o->c.is_caught_up)
		return TALLY_ENOTFOUND;
	if (inode_address(o->fs->inodes, dir, name, INODE_BY_LAST_PATH, &at))
		return TALLY_ENOTFOUND;
	err = catch_up(o);
	if (err)
		return err;
	/* After an older move, dir is probably the working directory. */
	if (has_outdated_path(o, dir, o->began_ns - RECENT_MS * NS_PER_MS))
		return make_stand_in(o, &at, out);
	/* Closing a gate would block a creation that follows. */
	if (kernel_name_is_settled(o->fs->names))
		record_passage(o);
	return TALLY_ENOTFOUND;
}

/* Return true if the kernel may deny the caller an open by n's cached mode. */
static bool may_deny(struct ops_call *o, struct inode *n)
{
	unsigned wanted = R_OK | W_OK;
	struct tally_attr attr;

	if (n->space == SPACE_VIRTUAL || !attr_cache_get(o->fs, n, &attr))
		return false;
	/* Few files are programs, so wait for the kernel to ask again. */
	inode_lock(n);
	if (n->kind == TALLY_KIND_DIR || n->kernel.is_lent)
		wanted |= X_OK;
	inode_unlock(n);
	if (o->c.uid != 0)
		return wanted & ~ops_rights(o, &attr);
	return n->kind == TALLY_KIND_FILE && wanted & X_OK &&
	       !(attr.mode & (S_IXUSR | S_IXGRP | S_IXOTH));
}

/* Before it denies access by a cached mode, the kernel requests that again. A
 * new mode would be no use in the reply, which its own recall cancels. */
static int check_denial(struct ops_call *o, struct inode *n)
{
	/* The call may be fstat(2), which the kernel does not repeat. */
	if (n->opens || was_refused_within(o, RECENT_MS))
		return 0;
	if (ops_is_caught_up(o) || !may_deny(o, n) || !try_catch_up(o))
		return 0;
	if (n->chmod_ns < o->began_ns &&
	    !inode_was_doubted(o->fs->inodes, n, o->began_ns, false))
		return 0;
	return ops_refuse(o);
}

int ops_barrier_getattr(struct ops_call *o, struct inode *n)
{
	const bool is_first = !was_refused_within(o, RETRY_MS);

	if (kernel_name_pass_gate(o->fs->names, n, is_first && ops_thread(o)))
		return check_denial(o, n);
	if (!ops_is_caught_up(o))
		(void)try_catch_up(o);
	ops_barrier_refused(o);
	return TALLY_ESTALE;
}

/* The creation itself is known already, so do not wait for its event. */
void ops_barrier_created(struct ops_call *o, const struct inode *n)
{
	if (n->space == SPACE_VIRTUAL || !o->c.seen.revision)
		return;
	barrier_pass(o->fs, &o->c, n->space, o->c.seen.revision - 1);
	ops_refresh_files(o->fs, o->c.uid, o->c.gid, nullptr);
	record_passage(o);
}
