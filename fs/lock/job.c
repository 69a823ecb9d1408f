// SPDX-License-Identifier: Apache-2.0
/* A job that is killed does not announce its end. Its record then loses its
 * group, whose number can be reused, but remains for the files that are still
 * to be released, until its user needs the space. */
#include <config.h>

#include "fs/lock/job.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/mem.h"
#include "fs/core/fs.h"
#include "fs/lock/lock_priv.h"

struct job {
	struct list link; /* in locks.jobs, oldest first */
	uint64_t session;
	uint64_t rollbacks;     /* remote_rollbacks() at the beginning */
	struct job_group group; /* its id is 0 once it is empty */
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

int jobs_begin(struct locks *l, struct caller *c, struct job_group group)
{
	int err;

	(void)pthread_mutex_lock(&l->mutex);
	err = make_space(l, c, group);
	if (!err) {
		struct job *j = tally_new(struct job);

		*j = (struct job){.session = c->fence.job,
		    .rollbacks = remote_rollbacks(l->remote),
		    .group = group,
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

void jobs_fence(struct locks *l, struct caller *c, struct job_group group)
{
	(void)pthread_mutex_lock(&l->mutex);
	list_each(p, &l->jobs)
	{
		struct job *j = job_of(p);

		if (!job_covers_user(j, c) || !job_poll(j))
			continue;
		if (j->group.id == group.id && j->group.sid == group.sid)
			job_fence(l, j, c);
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
