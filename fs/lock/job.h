/* SPDX-License-Identifier: Apache-2.0
 *
 * Fences the changes of the jobs that `tally lock` runs.
 *
 * Killing a job whose lock is lost does not recall a write that is in transit,
 * or that the mount repeats after an outage. A job therefore names its lock's
 * session before its command starts, and the changes of its processes carry
 * that session, in addition to the mount's.
 *
 * Those are its process group and, since timeout(1) and setsid(1) leave that,
 * all descendants of the command's parent, which is their subreaper
 * (base/process_group.c). `tally lock` holds the lock until the group is empty.
 * Any other descendant that outlives it is a daemon, whose changes must not
 * fail because the lock has ended normally.
 *
 * The mount neither verifies, renews nor reclaims such a session. It can only
 * make changes fail: those of the user who named it and of the commands that
 * this user has started, or any if that is root.
 *
 * Every function is thread-safe.
 */
#ifndef TALLY_FS_LOCK_JOB_H
#define TALLY_FS_LOCK_JOB_H

#include <sys/types.h>

#include "fs/lock/lock.h"

struct fs;

enum { JOBS_PER_USER_MAX = 1024 };

/* A process group. A number is 0 if it is outside the mount's PID namespace. */
struct job_group {
	pid_t id;
	pid_t sid;       /* from getsid(2); it guards against the reuse of id */
	bool is_visible; /* the thread is inside that namespace */
};

/* Return the group of a thread that is waiting for a reply. thread may be 0. */
struct job_group jobs_group_of(pid_t thread);

/* Fence the job of c's thread with the session c->fence.job. Returns
 * TALLY_ESESSION if c's user has JOBS_PER_USER_MAX running jobs. */
int jobs_begin(
    struct locks *l, struct caller *c, pid_t thread) TALLY_MUST_CHECK;
/* For fs.fail_job. */
void jobs_fail(struct fs *fs, uint64_t session, uint32_t uid, int err);
/* Forget the job c->fence.job of c's user. Returns false if there is none.
 * *out_loss is the first error that jobs_fail() has recorded for it, or 0. */
bool jobs_end(struct locks *l, const struct caller *c, int *out_loss);

/* Stop fencing the daemons of the job c->fence.job of c's user, and wait for
 * their calls in progress, for at most REMOTE_AWAY_MS. */
void jobs_close(struct locks *l, const struct caller *c);

/* Set c->fence.job if c's thread, which may be 0, belongs to a job. Pass the
 * result to jobs_leave() at the end of the call. */
uint64_t jobs_fence(struct locks *l, struct caller *c, pid_t thread);
void jobs_leave(struct locks *l, uint64_t call);
/* Set it for a change that was requested under session and is sent only now.
 * This has no effect if session is 0, or after jobs_end(). */
void jobs_fence_earlier(struct locks *l, struct caller *c, uint64_t session);

#endif
