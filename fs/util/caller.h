/* SPDX-License-Identifier: Apache-2.0
 *
 * The context of one request: the user it acts for, how to detect that it was
 * interrupted, and the message that describes its failure.
 *
 * An interrupt means that the mount or a background job is stopping, and ends
 * every wait. A signal to the calling process ends only open-ended waits. FUSE
 * does not tell a fatal signal from a harmless one, few programs expect EINTR
 * from stat(2), and many repeat a write after it.
 */
#ifndef TALLY_FS_UTIL_CALLER_H
#define TALLY_FS_UTIL_CALLER_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/err.h"

/* When a response was current: the store's revision, and the monotonic time at
 * which the request was sent. Revision 0 means that there was no response. */
struct caller_seen {
	uint64_t revision;
	int64_t asked_ms;
};

/* No session has this number, so the daemon refuses a write with it. */
#define CALLER_LOST_SESSION ((uint64_t)INT64_MAX)

/* The locks under which a change is made; see X-Tally-Fence in doc/API.md. */
struct caller_fence {
	uint64_t session; /* the mount's, or 0 */
	uint64_t ino;     /* 0 = only the session is checked */
	uint64_t job;     /* the session of `tally lock` (lock/job.c), or 0 */
	uint32_t job_uid; /* the user who runs that `tally lock` */
	bool is_deferred; /* the call that requested it has returned */
};

/* How the daemon is to treat the user; see X-Tally-Caller in doc/API.md. */
enum caller_identity {
	CALLER_MOUNT,   /* the mount acts for itself */
	CALLER_CHECKED, /* the kernel checked the modes; writes name the user */
	CALLER_USER,    /* the daemon checks the user's rights */
};

/* The end of the message of a refusal that the groups might have prevented. */
#define CALLER_GROUPS_UNKNOWN                                                  \
	"; tallyfs cannot see your supplementary groups, so use sg(1)"

struct handle;
struct remote;

struct caller {
	enum caller_identity identity;
	uint32_t uid;
	uint32_t gid;
	uint32_t opener; /* of the descriptor that it writes to; else uid */
	/* The supplementary groups as "G1,G2", or NULL if they are unknown. */
	const char *groups;
	struct caller_fence fence;

	uint64_t request; /* FUSE request number, for idempotency keys */
	unsigned writes;  /* sent for this request so far */
	bool is_resent;   /* a worker that has crashed may have sent some */
	bool (*interrupted)(void *arg); /* NULL = never */
	bool (*signalled)(void *arg);   /* NULL = never */
	bool (*must_stop)(void *arg);   /* NULL = whenever it is signalled */
	/* Returns false if the umask is unknown, as does NULL. */
	bool (*get_umask)(void *arg, mode_t *out);
	void *arg;
	/* The connection whose outages it waits out (rpc/remote.h), or NULL. */
	struct remote *waits_for;
	int64_t began_ms;    /* monotonic; set with waits_for */
	bool is_job;         /* runs on a background thread */
	bool no_wait;        /* do not wait for an unreachable daemon */
	bool is_short_write; /* outlasts refusals no longer than in keys/ */
	bool by_number;      /* do not verify the path; see fuse/ops_path.c */
	bool by_path;        /* the kernel would repeat the call after ESTALE */
	uint64_t corrections; /* inode_corrections() at the start */
	bool has_attr;        /* the inode's attributes were just received */
	bool fills_pages;     /* a read for the kernel's page cache */
	bool is_getattr;
	bool holds_directory; /* the kernel may have locked one for the call */
	bool is_caught_up;    /* an open would need no barrier */
	const struct handle *handle; /* that it names, or NULL */
	unsigned view; /* of the inode that the request names (core/inode.h) */
	unsigned rebinds; /* of the inode, when the call was authorized */

	struct caller_seen seen; /* out: the last response */
	struct tally_errmsg msg; /* out: may be empty */
};

/* Return a copy of c for sending a change that another user has deferred. Pass
 * it to caller_end_deferred() afterwards. */
static inline struct caller caller_begin_deferred(
    const struct caller *c, uint32_t uid, uint32_t gid)
{
	struct caller writer = *c;

	writer.identity = CALLER_CHECKED;
	writer.uid = uid;
	writer.gid = gid;
	writer.groups = NULL;
	return writer;
}

/* Update c after writer's requests, and return their result err. */
static inline int caller_end_deferred(
    struct caller *c, const struct caller *writer, int err)
{
	c->writes = writer->writes;
	if (err)
		c->msg = writer->msg;
	return err;
}

static inline bool caller_is_interrupted(const struct caller *c)
{
	return c->interrupted && c->interrupted(c->arg);
}

static inline bool caller_is_signalled(const struct caller *c)
{
	return c->signalled && c->signalled(c->arg);
}

/* Whether c has a signal that asks it to stop, or one that is unknown. */
static inline bool caller_must_stop(const struct caller *c)
{
	return c->must_stop ? c->must_stop(c->arg) : caller_is_signalled(c);
}

#endif
