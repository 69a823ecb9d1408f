// SPDX-License-Identifier: Apache-2.0
/* The requests that `tally lock` makes before and after its command. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "fs/core/writeback.h"
#include "fs/lock/job.h"
#include "fs/supervisor/channel.h"

pid_t ops_thread(const struct ops_call *o)
{
	return fuse_req_ctx(o->req)->pid;
}

static struct job_group caller_group(const struct ops_call *o)
{
	return jobs_group_of(ops_thread(o));
}

void ops_job_fence(struct ops_call *o)
{
	jobs_leave(o->fs->locks, o->job_call);
	o->job_call = jobs_fence(o->fs->locks, &o->c, ops_thread(o));
}

static int begin_job(struct ops_call *o, struct tally_buf *out)
{
	if (caller_group(o).id)
		return jobs_begin(o->fs->locks, &o->c, ops_thread(o));
	tally_buf_str(out, TALLY_MOUNT_JOB_UNFENCED);
	return out->err;
}

static int end_job(struct ops_call *o, struct tally_buf *out)
{
	bool is_known;
	int err, loss;

	channel_pass_turn();
	jobs_close(o->fs->locks, &o->c);
	err = writeback_sync_job(o->fs, &o->c);
	if (err == TALLY_EINTR)
		return err;
	is_known = jobs_end(o->fs->locks, &o->c, &loss);
	/* As an error, EACCES would mean that the mount is not for the job. */
	if (loss || err)
		tally_buf_printf(out, TALLY_MOUNT_JOB_LOST "%d",
		    tally_err_errno(loss ? loss : err));
	/* A caller that cannot be seen was warned at the beginning. */
	if (loss || err || is_known || !caller_group(o).is_visible)
		return out->err;
	tally_buf_str(out, TALLY_MOUNT_JOB_UNFENCED);
	return o->fs->has_lost_changes ? TALLY_EIO : out->err;
}

/* Return the rest of name after prefix, or NULL. */
static const char *after_prefix(const char *name, const char *prefix)
{
	const size_t len = strlen(prefix);

	return strncmp(name, prefix, len) == 0 ? name + len : NULL;
}

bool ops_job_is_query(const char *name)
{
	return after_prefix(name, TALLY_MOUNT_JOB_BEGIN) ||
	       after_prefix(name, TALLY_MOUNT_JOB_END);
}

int ops_job_query(struct ops_call *o, const char *name, struct tally_buf *out)
{
	const char *begun = after_prefix(name, TALLY_MOUNT_JOB_BEGIN);
	const char *lock = begun ? begun : name + strlen(TALLY_MOUNT_JOB_END);
	char tenant[TALLY_TENANT_MAX + 1], *dot;
	const uint64_t session = strtoull(lock, &dot, 10);

	if (*dot != '.' || !session || session > INT64_MAX)
		return TALLY_EINVAL;
	remote_tenant_name(o->fs->remote, tenant);
	if (o->fs->is_read_only || strcmp(tenant, dot + 1) != 0)
		return 0;
	o->c.fence.job = session;
	o->c.fence.job_uid = o->c.uid;
	return begun ? begin_job(o, out) : end_job(o, out);
}
