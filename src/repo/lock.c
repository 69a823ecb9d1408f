// SPDX-License-Identifier: Apache-2.0
/* Locks between the collector and the writers of a timeline. */
#include <config.h>

#include "repo/lock.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <xxhash.h>

#define LOCK_PREFIX "lock-"

enum {
	RENEW_MS = LOCK_STALE_MS / 3,
	LAPSE_MS = 2 * RENEW_MS,
	POLL_MS = 200,
	EXCLUSIVE_WAIT_MS = 2000, /* for the shared locks to be released */
};

/* The locks of others that are not stale. */
struct live_locks {
	struct repo *repo;
	const char *own; /* a name to ignore */
	size_t shared, exclusive, of_other_nodes;
	struct repo_lock_sighting seen[REPO_LOCKS_MAX];
	size_t seen_count;
};

/* Return for how long this handle has seen a name. */
static tally_msec observe(struct live_locks *c, const char *name)
{
	const struct repo *r = c->repo;
	struct repo_lock_sighting s = {
	    XXH3_64bits(name, strlen(name)), repo_now_ms(r)};

	for (size_t i = 0; i < r->lock_count; i++)
		if (r->locks[i].name_hash == s.name_hash)
			s = r->locks[i];
	if (c->seen_count < REPO_LOCKS_MAX)
		c->seen[c->seen_count++] = s;
	return repo_now_ms(r) - s.since_ms;
}

static int on_lock(const char *name, uint64_t size, void *arg)
{
	struct live_locks *c = arg;
	const struct repo_opts *own = &c->repo->opts;
	uint64_t node_id, run_id;
	char mode;

	(void)size;
	if (strcmp(name, c->own) == 0 ||
	    sscanf(strchr(name, '/') + 1,
		LOCK_PREFIX "%c-%16" SCNx64 "-%16" SCNx64, &mode, &node_id,
		&run_id) != 3)
		return 0;
	if ((node_id && node_id == own->node_id && run_id != own->run_id) ||
	    observe(c, name) >= LOCK_STALE_MS) {
		(void)!object_delete(c->repo->objects, name, NULL);
		return 0;
	}
	*(mode == 'x' ? &c->exclusive : &c->shared) += 1;
	c->of_other_nodes += node_id != own->node_id;
	return 0;
}

static int count_locks(struct repo *r, const struct timeline_id *t,
    const char *own, struct live_locks *out, struct tally_errmsg *msg)
{
	int err;

	*out = (struct live_locks){.repo = r, .own = own};
	err = object_list(
	    r->objects, repo_name(t, LOCK_PREFIX).s, NULL, on_lock, out, msg);
	if (!err) {
		memcpy(r->locks, out->seen, sizeof(r->locks));
		r->lock_count = out->seen_count;
	}
	return err;
}

static int busy(struct tally_errmsg *msg)
{
	return tally_fail(
	    msg, TALLY_EBUSY, "another writer is using the location");
}

static void release(struct repo_lock *l)
{
	struct job_progress *progress = l->repo->opts.progress;

	/* Cancellation must not leave the lock behind. */
	l->repo->opts.progress = NULL;
	if (*l->name.s)
		(void)!object_delete(l->repo->objects, l->name.s, NULL);
	l->repo->opts.progress = progress;
	*l->name.s = '\0';
}

static int create(struct repo_lock *l, struct tally_errmsg *msg)
{
	const struct repo_opts *opts = &l->repo->opts;

	l->renewed_ms = repo_now_ms(l->repo);
	l->name = repo_name(&l->timeline,
	    LOCK_PREFIX "%c-%016" PRIx64 "-%016" PRIx64 "-%08" PRIx32,
	    l->is_exclusive ? 'x' : 's', opts->node_id, opts->run_id,
	    randombytes_random());
	return object_put(l->repo->objects, l->name.s, tally_bytes("", 0), msg);
}

/* A shared lock gives way, so that a stream of them cannot starve the
 * collector. */
static int acquire_shared(struct repo_lock *l, struct tally_errmsg *msg)
{
	struct live_locks c = {.exclusive = 0};
	int err = 0;

	while (!err) {
		if (!c.exclusive)
			err = create(l, msg);
		if (!err)
			err = count_locks(
			    l->repo, &l->timeline, l->name.s, &c, msg);
		if (err || (!c.exclusive && *l->name.s))
			break;
		release(l);
		if (c.exclusive)
			err = repo_sleep(l->repo, POLL_MS, msg);
	}
	return err;
}

static int acquire_exclusive(struct repo_lock *l, struct tally_errmsg *msg)
{
	struct live_locks c;
	int err = create(l, msg);

	/* A full disk must not prevent the deletions that free it. Meanwhile,
	 * no writer can create a lock either. */
	if (err == TALLY_EFULL) {
		l->is_unwritten = true;
		err = 0;
	}
	while (
	    !err &&
	    !(err = count_locks(l->repo, &l->timeline, l->name.s, &c, msg)) &&
	    (c.shared || c.exclusive))
		err = c.exclusive || repo_now_ms(l->repo) - l->renewed_ms >=
					 EXCLUSIVE_WAIT_MS
			  ? busy(msg)
			  : repo_sleep(l->repo, POLL_MS, msg);
	return err;
}

int repo_lock(struct repo *r, const struct timeline_id *t, bool is_exclusive,
    struct repo_lock *out, struct tally_errmsg *msg)
{
	int err;

	*out = (struct repo_lock){
	    .repo = r, .timeline = *t, .is_exclusive = is_exclusive};
	err = is_exclusive ? acquire_exclusive(out, msg)
			   : acquire_shared(out, msg);
	r->lock = out;
	if (err)
		repo_unlock(out);
	return err;
}

int repo_lock_confirm(struct repo_lock *l, struct tally_errmsg *msg)
{
	int err;

	if (!l->is_unwritten)
		return repo_lock_renew(l, msg);
	l->is_unwritten = false;
	err = acquire_exclusive(l, msg);
	return err || l->is_unwritten ? err : busy(msg);
}

/* The old name remains until the next renewal. A listing is not atomic, and
 * could otherwise miss both. */
int repo_lock_renew(struct repo_lock *l, struct tally_errmsg *msg)
{
	const struct repo_lock old = *l;
	int err = repo_check_cancel(l->repo, msg);

	if (err || l->is_unwritten ||
	    repo_now_ms(l->repo) - l->renewed_ms < RENEW_MS)
		return err;
	if (*l->old_name.s)
		(void)!object_delete(l->repo->objects, l->old_name.s, NULL);
	l->old_name = l->name;
	err = create(l, msg);
	if (err) { /* the next call must neither trust it nor delete
		    * the old one */
		l->old_name = l->name;
		l->name = old.name;
		l->renewed_ms = old.renewed_ms;
		return err;
	}
	if (repo_now_ms(l->repo) - old.renewed_ms < LAPSE_MS)
		return 0;
	if (l->is_exclusive) {
		l->renewed_ms = old.renewed_ms; /* it remains lapsed */
		return busy(msg);
	}
	l->has_lapsed = true;
	release(l);
	return acquire_shared(l, msg);
}

void repo_unlock(struct repo_lock *l)
{
	if (!l->repo)
		return;
	release(l);
	l->name = l->old_name;
	release(l);
	l->repo->lock = NULL;
	*l = (struct repo_lock){.repo = NULL};
}

int repo_check_idle(
    struct repo *r, const struct timeline_id *t, struct tally_errmsg *msg)
{
	struct live_locks c;
	int err = count_locks(r, t, "", &c, msg);

	return !err && c.of_other_nodes ? busy(msg) : err;
}
