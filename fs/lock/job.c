// SPDX-License-Identifier: Apache-2.0
/* A job that is killed does not announce its end. Its record then loses its
 * group, whose number can be reused, but remains for the files that are still
 * to be released, until its user needs the space. */
#include <config.h>

#include "fs/lock/job.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/thread.h"
#include "fs/core/fs.h"
#include "fs/lock/lock_priv.h"
#include "fs/util/process.h"

enum { ANCESTORS_MAX = 256 };

struct job {
	struct list link; /* in locks.jobs, oldest first */
	uint64_t session;
	uint64_t rollbacks;     /* remote_rollbacks() at the beginning */
	struct job_group group; /* its id is 0 once it is empty */
	struct process reaper;  /* its id is 0 if only the group is fenced */
	uint64_t number;        /* identifies the record */
	unsigned calls; /* in progress, by processes outside the group */
	uint32_t uid;
	int loss; /* why the first of its changes was discarded, or 0 */
};

struct job_group jobs_group_of(pid_t thread)
{
	const pid_t id = thread ? getpgid(thread) : -1;

	if (id < 0)
		return (struct job_group){0};
	return (struct job_group){
	    .id = id, .sid = getsid(thread), .is_visible = true};
}

static struct job *job_of(struct list *link)
{
	return list_of(link, struct job, link);
}

static void job_free(struct job *j)
{
	list_del(&j->link);
	free(j);
}

/* Return whether j's group still has a process, and forget it otherwise. */
static bool job_poll(struct job *j)
{
	if (j->group.id && kill(-j->group.id, 0) && errno == ESRCH)
		j->group.id = 0;
	return j->group.id != 0;
}

static bool job_covers_user(const struct job *j, const struct caller *c)
{
	return j->uid == 0 || j->uid == c->uid;
}

static void job_fence(struct locks *l, const struct job *j, struct caller *c)
{
	c->fence.job = j->session;
	c->fence.job_uid = j->uid;
	/* A session can survive a rollback that has erased its grant. */
	if (j->rollbacks != remote_rollbacks(l->remote))
		c->fence.job = CALLER_LOST_SESSION;
}

/* Prepare for a new job of c's user in group. */
static int make_space(struct locks *l, struct caller *c, struct job_group group)
{
	struct job *oldest_killed = NULL;
	unsigned count = 0;

	list_each(p, &l->jobs)
	{
		struct job *j = job_of(p);

		if (j->uid != c->uid)
			continue;
		count++;
		if (j->group.id == group.id) /* the number has been reused */
			j->group.id = 0;
		if (!job_poll(j) && !oldest_killed)
			oldest_killed = j;
	}
	if (count < JOBS_PER_USER_MAX)
		return 0;
	if (!oldest_killed)
		return tally_fail(&c->msg, TALLY_ESESSION,
		    "this user already runs %d jobs of `tally lock`; wait until one has ended",
		    JOBS_PER_USER_MAX);
	job_free(oldest_killed);
	return 0;
}

/* `tally lock` announces a job from a child of the group's leader. Any other
 * caller could have anyone's process as its parent. */
static struct process find_reaper(
    const struct caller *c, pid_t thread, struct job_group group)
{
	const struct process reaper = process_get(process_get(group.id).parent);

	if (process_get(thread).parent != group.id || reaper.id == 1)
		return (struct process){0};
	if (c->uid && !process_is_of_user(reaper.id, c->uid))
		return (struct process){0};
	return reaper;
}

int jobs_begin(struct locks *l, struct caller *c, pid_t thread)
{
	const struct job_group group = jobs_group_of(thread);
	const struct process reaper = find_reaper(c, thread, group);
	int err;

	(void)pthread_mutex_lock(&l->mutex);
	err = make_space(l, c, group);
	if (!err) {
		struct job *j = tally_new(struct job);

		*j = (struct job){.session = c->fence.job,
		    .rollbacks = remote_rollbacks(l->remote),
		    .group = group,
		    .reaper = reaper,
		    .number = locks_next_id(l),
		    .uid = c->uid};
		list_add_tail(&l->jobs, &j->link);
	}
	(void)pthread_mutex_unlock(&l->mutex);
	return err;
}

void jobs_fail(struct fs *fs, uint64_t session, uint32_t uid, int err)
{
	struct locks *l = fs->locks;

	if (!session)
		return;
	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->jobs)
	{
		struct job *j = job_of(p);

		if (j->session == session && j->uid == uid && !j->loss)
			j->loss = err;
	}
	(void)pthread_mutex_unlock(&l->mutex);
}

bool jobs_end(struct locks *l, const struct caller *c, int *out_loss)
{
	bool is_known = false;

	*out_loss = 0;
	(void)pthread_mutex_lock(&l->mutex);
	list_each_safe(p, next, &l->jobs)
	{
		struct job *j = job_of(p);

		if (j->session == c->fence.job && j->uid == c->uid) {
			*out_loss = j->loss;
			job_free(j);
			is_known = true;
		}
	}
	(void)pthread_mutex_unlock(&l->mutex);
	return is_known;
}

static struct job *find_own(struct locks *l, const struct caller *c)
{
	list_each(p, &l->jobs)
	{
		struct job *j = job_of(p);

		if (j->session == c->fence.job && j->uid == c->uid)
			return j;
	}
	return NULL;
}

void jobs_close(struct locks *l, const struct caller *c)
{
	const tally_msec until_ms = tally_clock_mono_ms() + REMOTE_AWAY_MS;
	struct job *j;

	(void)pthread_mutex_lock(&l->mutex);
	while ((j = find_own(l, c))) {
		j->reaper.id = 0;
		if (!j->calls || tally_clock_mono_ms() >= until_ms)
			break;
		(void)tally_cond_wait_ms(&l->changed, &l->mutex, LOCKS_TICK_MS);
	}
	(void)pthread_mutex_unlock(&l->mutex);
}

/* Fence c if it is in the group of a job. Otherwise return the start of the
 * oldest reaper, or UINT64_MAX if no job has one. */
static uint64_t fence_member(
    struct locks *l, struct caller *c, struct job_group group)
{
	uint64_t oldest = UINT64_MAX;
	bool is_member = false;

	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->jobs)
	{
		struct job *j = job_of(p);

		if (j->reaper.id && kill(j->reaper.id, 0) && errno == ESRCH)
			j->reaper.id = 0;
		if (j->reaper.id)
			oldest = MIN(oldest, j->reaper.started);
		if (!job_covers_user(j, c) || !job_poll(j))
			continue;
		if (j->group.id == group.id && j->group.sid == group.sid) {
			job_fence(l, j, c);
			is_member = true;
		}
	}
	(void)pthread_mutex_unlock(&l->mutex);
	return is_member ? UINT64_MAX : oldest;
}

/* Fence c if its ancestor is the reaper of a job, and return that job's number
 * or 0. */
static uint64_t fence_descendant(
    struct locks *l, struct caller *c, struct process ancestor)
{
	uint64_t number = 0;

	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->jobs)
	{
		struct job *j = job_of(p);

		if (j->reaper.id != ancestor.id ||
		    j->reaper.started != ancestor.started)
			continue;
		job_fence(l, j, c);
		j->calls++;
		number = j->number;
		break;
	}
	(void)pthread_mutex_unlock(&l->mutex);
	return number;
}

uint64_t jobs_fence(struct locks *l, struct caller *c, pid_t thread)
{
	const uint64_t oldest = fence_member(l, c, jobs_group_of(thread));
	struct process p =
	    oldest == UINT64_MAX ? (struct process){0} : process_get(thread);
	uint64_t number = 0;

	/* No process is older than its ancestors. */
	for (int i = 0;
	     i < ANCESTORS_MAX && !number && p.id && p.started >= oldest; i++) {
		const struct process parent = process_get(p.parent);

		/* If that has just ended, the reaper may be the parent. */
		if (!parent.id && p.parent) {
			p = process_get(thread);
			continue;
		}
		p = parent;
		number = p.id ? fence_descendant(l, c, p) : 0;
	}
	return number;
}

void jobs_leave(struct locks *l, uint64_t call)
{
	if (!call)
		return;
	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->jobs)
	{
		struct job *j = job_of(p);

		if (j->number == call && --j->calls == 0 && !j->reaper.id)
			(void)pthread_cond_broadcast(&l->changed);
	}
	(void)pthread_mutex_unlock(&l->mutex);
}

void jobs_fence_earlier(struct locks *l, struct caller *c, uint64_t session)
{
	if (!session)
		return;
	if (session == CALLER_LOST_SESSION) {
		c->fence.job = session;
		return;
	}
	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->jobs)
	{
		const struct job *j = job_of(p);

		if (j->session == session && job_covers_user(j, c))
			job_fence(l, j, c);
	}
	(void)pthread_mutex_unlock(&l->mutex);
}

void jobs_fini(struct locks *l)
{
	for (struct list *p; (p = list_pop(&l->jobs));)
		free(job_of(p));
}
