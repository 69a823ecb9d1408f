// SPDX-License-Identifier: Apache-2.0
/* The life cycle of a request, the file types, and mount-wide requests. */
#include <config.h>

#include "fs/fuse/ops_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/log.h"
#include "fs/blob/blob.h"
#include "fs/core/attr_cache.h"
#include "fs/core/barrier.h"
#include "fs/core/invalidator.h"
#include "fs/core/kernel_name.h"
#include "fs/kv/directory.h"
#include "fs/kv/entry.h"
#include "fs/kv/value.h"
#include "fs/lock/job.h"
#include "fs/lock/lock.h"
#include "fs/supervisor/channel.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/signals.h"
#include "fs/util/tree.h"
#include "fs/virtual/credential.h"
#include "fs/virtual/ctl_file.h"
#include "fs/virtual/log_file.h"
#include "fs/virtual/past.h"
#include "fs/virtual/topic.h"
#include "fs/virtual/virtual.h"
#include "fs/virtual/watch.h"
#include "wire/replication/cmd.h"

enum { READAHEADS_MAX = 9 /* the kernel's default */ };

static struct fuse_session *_Atomic session;

static const struct inode_ops *const virtual_types[TREE_WATCH + 1] = {
    [TREE_TOPICS] = &topic_dir_ops,
    [TREE_TOPIC] = &topic_ops,
    [TREE_CTL] = &ctl_ops,
    [TREE_CREDENTIAL] = &credential_ops,
    [TREE_DATA] = &virtual_archive_ops,
    [TREE_LOG] = &log_file_ops,
    [TREE_POINT_LINK] = &past_link_ops,
    [TREE_PAST_ROOT] = &past_ops,
    [TREE_PAST_ENTRY] = &past_ops,
    [TREE_WATCH] = &watch_ops,
};

const struct inode_ops *ops_select(const struct inode *n)
{
	if (n->space != SPACE_VIRTUAL) {
		if (n->kind == TALLY_KIND_DIR)
			return &directory_ops;
		if (n->kind != TALLY_KIND_FILE)
			return &entry_ops;
		return n->space == SPACE_BLOBS ? &blob_ops : &value_ops;
	}
	if (virtual_types[n->row->kind])
		return virtual_types[n->row->kind];
	return tree_is_dir(n->row) ? &virtual_dir_ops : &virtual_file_ops;
}

void ops_set_session(struct fuse_session *se)
{
	session = se;
}

int ops_invalidate(uint64_t id)
{
	struct fuse_session *se = session;

	return se ? fuse_lowlevel_notify_inval_inode(se, id, -1, 0) : 0;
}

void ops_prune(uint64_t *ids, size_t count)
{
	struct fuse_session *se = session;

	if (se)
		channel_prune(se, ids, count);
}

static bool is_exiting(void)
{
	struct fuse_session *se = session;

	return se && fuse_session_exited(se);
}

static bool on_is_interrupted(void *arg)
{
	(void)arg;
	return is_exiting();
}

/* A request that ignores interrupts must not delay the exit for long either. */
static bool on_is_signalled(void *arg)
{
	return fuse_req_interrupted(arg) || is_exiting();
}

/* The kernel reports only the first signal of a request, but all of them remain
 * pending until the reply. */
static bool on_must_stop(void *arg)
{
	if (is_exiting())
		return true;
	return fuse_req_interrupted(arg) &&
	       !signals_are_harmless(fuse_req_ctx(arg)->pid);
}

/* FUSE reports it for a creation, but not for a write to a control file. */
static bool on_get_umask(void *arg, mode_t *out)
{
	return signals_get_umask(fuse_req_ctx(arg)->pid, out);
}

static void begin(struct ops_call *o, fuse_req_t req)
{
	const struct fuse_ctx *ctx = fuse_req_ctx(req);

	*o = (struct ops_call){.req = req,
	    .fs = fuse_req_userdata(req),
	    .began_ns = tally_clock_mono_ns(),
	    .c = {.identity = CALLER_CHECKED,
		.uid = ctx->uid,
		.gid = ctx->gid,
		.opener = ctx->uid,
		.request = supervisor_request(),
		.is_resent = supervisor_is_resent(),
		.interrupted = on_is_interrupted,
		.signalled = on_is_signalled,
		.must_stop = on_must_stop,
		.get_umask = on_get_umask,
		.arg = req}};
	remote_make_patient(o->fs->remote, &o->c);
	o->c.corrections = inode_corrections(o->fs->inodes);
	kernel_name_applied(o->fs->names, ops_thread(o));
	invalidator_check_history(o->fs);
}

void ops_begin(struct ops_call *o, fuse_req_t req)
{
	begin(o, req);
	barrier_wait_for_closes(o->fs->barrier, &o->c);
}

void ops_announce_release(uint64_t fh, void *userdata)
{
	const struct fs *fs = userdata;
	struct handle *h = supervisor_object(fh);

	if (!h)
		return;
	(void)atomic_load(&h->is_published);
	barrier_begin_close(fs->barrier, h);
}

void ops_act_as_opener(struct ops_call *o, const struct handle *h)
{
	o->c.uid = h->uid;
	o->c.gid = h->gid;
}

/* Reads of values wait only for the daemon, which passes the turn itself. */
static bool holds_values(enum inode_space space)
{
	return space == SPACE_KEYS || space == SPACE_CACHE;
}

struct handle *ops_begin_file(
    struct ops_call *o, fuse_req_t req, const struct fuse_file_info *fi)
{
	struct handle *h = supervisor_object(fi->fh);

	tally_assert(h && "more files were open than could be recovered");
	(void)atomic_load(&h->is_published);
	if (!holds_values(h->inode->space) || handle_is_writable(h))
		channel_pass_turn();
	begin(o, req);
	invalidator_wake(o->fs->invalidators[h->inode->space]);
	if (!h->closing_number) /* otherwise it would wait for itself */
		barrier_wait_for_closes(o->fs->barrier, &o->c);
	o->c.view = h->view;
	if (h->ops->acts_as_opener) {
		o->c.identity = CALLER_USER;
		o->c.groups = h->groups;
		ops_act_as_opener(o, h);
	}
	return h;
}

void ops_load_groups(struct ops_call *o)
{
	gid_t groups[CMD_GROUPS_MAX];
	struct tally_buf text = tally_buf(SIZE_MAX);
	size_t len;
	int count;

	if (o->c.uid == 0 || o->groups)
		return;
	/* If they are unknown, the caller only has fewer rights. */
	count = fuse_req_getgroups(o->req, CMD_GROUPS_MAX, groups);
	if (count < 0)
		return;
	for (int i = 0; i < count && i < CMD_GROUPS_MAX; i++)
		tally_buf_printf(&text, "%s%u", i ? "," : "", groups[i]);
	tally_buf_u8(&text, 0);
	if (text.err)
		tally_buf_fini(&text);
	o->c.groups = o->groups = (char *)tally_buf_take(&text, &len);
}

int ops_inode(struct ops_call *o, fuse_ino_t id, struct inode **out)
{
	*out = o->inodes[o->inodes[0] != NULL] = inode_get(o->fs->inodes, id);
	if (!*out) {
		ops_barrier_refused(o);
		return TALLY_ESTALE;
	}
	o->c.view = inode_view(id);
	if (!holds_values((*out)->space) || (o->open_rights & W_OK))
		channel_pass_turn();
	invalidator_wake(o->fs->invalidators[(*out)->space]);
	/* The modes of virtual files do not decide what a user may do. */
	if ((*out)->space == SPACE_VIRTUAL) {
		o->c.identity = CALLER_USER;
		ops_load_groups(o);
	}
	return 0;
}

/* Requests about virtual files are always sent as the user. */
static bool needs_role_check(const struct ops_call *o, const struct inode *n)
{
	return n->space != SPACE_VIRTUAL && o->c.uid != 0 &&
	       o->c.uid != o->fs->uid;
}

int ops_check_reader(struct ops_call *o, const struct inode *n)
{
	return needs_role_check(o, n)
		   ? remote_check_reader(o->fs->remote, &o->c)
		   : 0;
}

int ops_check_writer(struct ops_call *o, const struct inode *n)
{
	int err;

	if (n->space == SPACE_VIRTUAL)
		return 0;
	if (o->fs->is_writer && !needs_role_check(o, n))
		return 0;
	err = remote_check_writer(o->fs->remote, &o->c);
	if (!err)
		o->fs->is_writer = true;
	return err;
}

bool ops_is_in_group(struct ops_call *o, uint32_t gid)
{
	char *end;

	if (gid == o->c.gid)
		return true;
	ops_load_groups(o);
	for (const char *p = o->c.groups; p && *p; p = end + (*end == ','))
		if (strtoul(p, &end, 10) == gid)
			return true;
	return false;
}

/* Report whether n is a common top directory, and the caller is neither root
 * nor its owner. If so, *out receives its attributes. */
static bool is_guest(
    struct ops_call *o, struct inode *n, struct tally_attr *out)
{
	const struct fs_show *show = &o->fs->show;

	if (!n->row || o->c.uid == 0 ||
	    (show->set_uid && o->c.uid == show->uid))
		return false;
	attr_cache_last(n, out);
	return out->flags & TALLY_ATTR_COMMON && o->c.uid != out->uid;
}

int ops_check_create(struct ops_call *o, struct inode *dir)
{
	struct tally_attr attr;

	if (!is_guest(o, dir, &attr) || !(attr.mode & S_ISVTX) ||
	    attr.mode & S_IWOTH || ops_is_in_group(o, attr.gid))
		return 0;
	return tally_fail(&o->c.msg, TALLY_EACCES,
	    "only members of the %s's group (%" PRIu32
	    ") may create entries in a top directory%s",
	    remote_has_key(o->fs->remote) ? "API key" : "socket", attr.gid,
	    o->c.groups ? "" : CALLER_GROUPS_UNKNOWN);
}

int ops_check_top(struct ops_call *o, struct inode *n, const char *name)
{
	struct tally_attr attr;
	struct inode *child;
	int err = 0;

	if (!is_guest(o, n, &attr))
		return 0;
	o->c.identity = CALLER_USER;
	ops_load_groups(o);
	/* The daemon has not yet seen a file that is still being created. */
	child = name ? inode_child(o->fs->inodes, n, name) : NULL;
	if (child && child->is_pending) {
		attr_cache_last(child, &attr);
		err = attr.uid == o->c.uid ? 0 : TALLY_EPERM;
	}
	inode_put(o->fs->inodes, child);
	return err;
}

int ops_fence(struct ops_call *o, const struct handle *h)
{
	int err = locks_fence(o->fs->locks, &o->c, h);

	if (err)
		return err;
	ops_job_fence(o);
	/* The lock may have been closed since it covered the start
	 * of a line. */
	if (h && h->line_session)
		locks_fence_earlier(o->fs->locks, &o->c, h->line_session);
	if (h)
		jobs_fence_earlier(o->fs->locks, &o->c, h->line_job);
	return 0;
}

void ops_fence_close(struct ops_call *o, const struct handle *h)
{
	bool truncates;

	if (!ops_fence(o, h)) {
		inode_lock(h->inode);
		truncates = h->truncation == TRUNC_PENDING;
		inode_unlock(h->inode);
		if (!truncates)
			return;
		/* The lock may have been closed since it covered the open. */
		locks_fence_earlier(o->fs->locks, &o->c, h->session);
		jobs_fence_earlier(o->fs->locks, &o->c, h->job);
		return;
	}
	o->c.fence = (struct caller_fence){
	    .session = CALLER_LOST_SESSION, .is_deferred = true};
	o->c.msg.text[0] = '\0';
}

void ops_end(struct ops_call *o)
{
	inode_put(o->fs->inodes, o->inodes[0]);
	inode_put(o->fs->inodes, o->inodes[1]);
	free(o->groups);
	jobs_leave(o->fs->locks, o->job_call);
}

/* The kernel resends the request to the service's next process, if there is
 * one. EINTR would make the caller repeat what may have taken effect. */
static void reply_while_exiting(fuse_req_t req)
{
	if (supervisor_has_handed_over())
		fuse_reply_none(req);
	else
		(void)fuse_reply_err(req, ENOTCONN);
}

void ops_done(struct ops_call *o, const char *what, const char *name, int err)
{
	bool is_usual = err == TALLY_ENOTFOUND || err == TALLY_ESTALE ||
			err == TALLY_ENODATA || err == TALLY_ENOTSUP ||
			err == TALLY_EINTR;
	const struct inode *n = o->inodes[0];

	if (err == TALLY_EPERM && !o->c.msg.text[0] && n &&
	    n->space == SPACE_VIRTUAL)
		(void)tally_fail(&o->c.msg, err, "%s", tree_hint(n->row));
	if (err && !o->is_reported && (what || !is_usual))
		o->fs->record_error(
		    o->fs, &o->c, what ? what : "read", name, err);
	if (err == TALLY_EINTR && is_exiting())
		reply_while_exiting(o->req);
	else
		(void)fuse_reply_err(o->req, err ? tally_err_errno(err) : 0);
	ops_end(o);
}

static void ops_init(void *userdata, struct fuse_conn_info *conn)
{
	(void)userdata;
	conn->want &= ~(unsigned)FUSE_CAP_HANDLE_KILLPRIV;
	/* Beyond this limit, later requests would overtake a RELEASE. */
	conn->max_background = UINT16_MAX;
	conn->congestion_threshold = READAHEADS_MAX;
	conn->max_write =
	    MIN(conn->max_write, CHANNEL_DATA_PAGES * (unsigned)getpagesize());
	if (!(conn->capable & FUSE_CAP_ATOMIC_O_TRUNC))
		tally_log(TALLY_LOG_WARN,
		    "this kernel cannot merge O_TRUNC with a write; readers may see empty values",
		    F_END);
}

static double used_fraction(struct remote_usage u)
{
	return u.free < FS_BLOCK ? 1
				 : (double)u.used / (double)(u.used + u.free);
}

static struct remote_usage usage_of(
    const struct remote_space *s, enum inode_space space)
{
	if (space == SPACE_CACHE)
		return s->cache;
	if (space != SPACE_VIRTUAL)
		return space == SPACE_BLOBS ? s->blobs : s->keys;
	/* Monitoring reads only the mount point. */
	return used_fraction(s->blobs) > used_fraction(s->keys) ? s->blobs
								: s->keys;
}

static void ops_statfs(fuse_req_t req, fuse_ino_t id)
{
	const struct caller c = {.signalled = on_is_signalled, .arg = req};
	struct statvfs st = {.f_bsize = FS_BLOCK,
	    .f_frsize = FS_BLOCK,
	    .f_namemax = TALLY_NAME_MAX};
	struct fs *fs = fuse_req_userdata(req);
	struct inode *n = inode_get(fs->inodes, id);
	const enum inode_space space = n ? n->space : SPACE_VIRTUAL;
	struct remote_usage usage;
	struct remote_space s;

	inode_put(fs->inodes, n);
	channel_pass_turn();
	remote_space(fs->remote, &c, &s);
	usage = usage_of(&s, space);
	st.f_bfree = st.f_bavail = usage.free / FS_BLOCK;
	st.f_blocks = st.f_bfree + usage.used / FS_BLOCK;
	/* df(1) shows no percentage for a file system without blocks. */
	if (s.is_known && !st.f_blocks)
		st.f_blocks = 1;
	st.f_ffree = st.f_favail = s.entries.free;
	st.f_files = s.entries.used + s.entries.free;
	(void)fuse_reply_statfs(req, &st);
}

void ops_get_table(struct fuse_lowlevel_ops *out)
{
	*out =
	    (struct fuse_lowlevel_ops){.init = ops_init, .statfs = ops_statfs};
	ops_add_name(out);
	ops_add_file(out);
	ops_add_lock(out);
	ops_add_allocate(out);
}
