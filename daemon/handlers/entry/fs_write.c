// SPDX-License-Identifier: Apache-2.0
/* File system operations that change entries. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include "base/duration.h"

enum { SYMLINK_TARGET_MAX = 4095 };

#include "daemon/api/read_barrier.h"

/* The choices of "mode" in OP(fs_write). */
enum write_mode { WRITE_REPLACE, WRITE_APPEND, WRITE_AT };

/* Build a command that applies a and the common perm, uid and gid. */
static void setattr_command(
    struct request *r, const struct fs_setattr_args *a, struct cmd *out)
{
	const struct common_args *common = &r->args.common;

	*out = (struct cmd){.type = CMD_SETATTR,
	    .setattr.atime_ns = a->atime_ns,
	    .setattr.mtime_ns = a->mtime_ns,
	    .setattr.size = a->size,
	    .ttl_ms = ttl_to_ms(a->ttl),
	    .setattr.mask = (common->has_perm ? (uint32_t)CMD_M_MODE : 0) |
			    (common->has_uid ? (uint32_t)CMD_M_UID : 0) |
			    (common->has_gid ? (uint32_t)CMD_M_GID : 0) |
			    (a->has_atime_ns ? (uint32_t)CMD_M_ATIME : 0) |
			    (a->has_mtime_ns ? (uint32_t)CMD_M_MTIME : 0) |
			    (a->has_size ? (uint32_t)CMD_M_SIZE : 0) |
			    (a->has_ttl ? (uint32_t)CMD_M_TTL : 0)};
	propose_set_target(r, out);
}

/* An API key for "app/" may also set the attributes of the directory "app", as
 * tar and rsync do for the top of a tree. Without waiting for a barrier, return
 * false if the target is certainly not that directory. */
static bool may_target_top_of_key(struct request *r)
{
	const struct tally_bytes prefix = r->client.caller.prefix;
	const struct tally_bytes top = tally_path_trim(prefix);
	const uint64_t at = r->args.common.at;
	struct tally_attr attr;

	if (!(r->op->flags & OP_ANCESTORS) || !top.len ||
	    top.len + 1 != prefix.len)
		return false;
	if (!at)
		return tally_bytes_eq(r->args.path, top);
	if (r->args.path.len)
		return false;
	/* Its record may be newer than this view. */
	if (request_open_view(r, 0) ||
	    query_stat(r->view.txn, &r->view.scope, top, &attr))
		return true;
	return attr.flags & TALLY_ATTR_IMPLICIT || attr.ino == at;
}

/* After the barrier, extend the key's prefix to its directory, if that is the
 * target. A file of that name is not the key's. */
static void admit_top_of_key(struct request *r)
{
	const struct tally_bytes top = tally_path_trim(r->client.caller.prefix);
	struct tally_attr attr;

	if (tally_bytes_eq(r->view.path, top) && !request_stat(r, &attr) &&
	    attr.kind == TALLY_KIND_DIR)
		r->client.caller.prefix = top;
}

int handle_fs_setattr(struct request *r, const struct fs_setattr_args *a)
{
	struct cmd cmd;

	setattr_command(r, a, &cmd);
	if (!cmd.setattr.mask)
		return request_fail(r, TALLY_EINVAL,
		    "nothing to set: give perm, uid, gid, atime_ns, mtime_ns, size or ttl");
	if (r->view.barrier)
		admit_top_of_key(r);
	else if (may_target_top_of_key(r))
		return read_barrier_run(r, OP_BARRIER_ALL);
	return propose(r, &cmd, reply_result_attr);
}

int handle_fs_ttl(struct request *r, const struct fs_ttl_args *a)
{
	const struct tally_bytes text = tally_bytes_str(a->duration);
	struct fs_setattr_args attrs = {.has_ttl = true};

	/* Other stores delete the entry for 0, so it does not mean "never". */
	if (op_choice("never", text) < 0 &&
	    (!tally_duration_parse(text, TALLY_DURATION_S, &attrs.ttl) ||
		!attrs.ttl))
		return request_fail(r, TALLY_EINVAL,
		    "expected never, or a positive duration such as 90, 15m, 12h or 30d");
	return handle_fs_setattr(r, &attrs);
}

/* Respond with the attributes that the last step of a transaction left. */
static int on_last_step(struct request *r, const struct cmd_result *result)
{
	struct tally_reader in = tally_reader(result->data.p, result->data.len);
	struct cmd_result last;
	int err = 0;

	cmd_result_init(&last);
	while (!err && in.left)
		err = cmd_result_decode(&in, &last);
	if (!err)
		err = reply_result_attr(r, &last);
	cmd_result_fini(&last);
	return err;
}

/* Write and set the attributes in one transaction. */
static int write_and_setattr(
    struct request *r, const struct fs_write_args *a, struct cmd *write)
{
	const struct fs_setattr_args attrs = {.atime_ns = a->atime_ns,
	    .has_atime_ns = a->has_atime_ns,
	    .mtime_ns = a->mtime_ns,
	    .has_mtime_ns = a->has_mtime_ns,
	    .ttl = a->ttl,
	    .has_ttl = a->has_ttl};
	struct cmd setattr, txn = {.type = CMD_TXN};
	struct tally_buf ops = tally_buf(CMD_ENTRY_MAX);
	int err;

	setattr_command(r, &attrs, &setattr);
	setattr.flags = 0; /* the preconditions apply to the write */
	propose_set_target(r, write);
	cmd_txn_begin(&ops, 0, 2, 0);
	cmd_encode(write, &ops);
	cmd_encode(&setattr, &ops);
	txn.txn.steps = tally_buf_bytes(&ops);
	err = ops.err ? ops.err : propose(r, &txn, on_last_step);
	tally_buf_fini(&ops);
	return err;
}

int handle_fs_write(struct request *r, const struct fs_write_args *a)
{
	static const enum cmd_type types[] = {[WRITE_REPLACE] = CMD_SET,
	    [WRITE_APPEND] = CMD_APPEND,
	    [WRITE_AT] = CMD_WRITE_AT};
	struct cmd cmd = {.type = types[a->mode],
	    .flags = a->excl ? CMD_F_CREATE_ONLY : 0,
	    .value = a->data,

	    .mode = propose_default_mode(r, TALLY_KIND_FILE),
	    .new_ino = a->has_ino_seed ? tally_ino_from_seed(a->ino_seed) : 0};

	/* The value of a blob is a chunk list, which must be verified. */
	if (r->space == TALLY_SPACE_BLOBS)
		return request_fail(r, TALLY_ENOTSUP,
		    "fs/write cannot write blobs; use blob/set or blob/commit");
	if (a->has_offset && a->mode != WRITE_AT)
		return request_reject(r, "offset", "mode=at");
	if (cmd.type == CMD_SET)
		cmd.set.keeps_ttl = true;
	if (cmd.type == CMD_WRITE_AT)
		cmd.write_at.offset = (int64_t)a->offset;
	if (a->has_revision && propose_expect_revision(r, &cmd, a->revision))
		return TALLY_EINVAL;
	if (a->setattr)
		return write_and_setattr(r, a, &cmd);
	if (a->has_ttl)
		return request_reject(r, "ttl", "setattr=1");
	if (a->has_atime_ns || a->has_mtime_ns)
		return request_reject(
		    r, a->has_atime_ns ? "atime_ns" : "mtime_ns", "setattr=1");
	return propose_on_target(r, &cmd, reply_result_attr);
}

int handle_fs_truncate(struct request *r, const struct fs_truncate_args *a)
{
	struct cmd cmd = {.type = CMD_TRUNCATE,
	    .flags = CMD_F_MUST_EXIST,
	    .truncate.size = a->size};

	return propose_on_target(r, &cmd, reply_result_attr);
}

static int on_unlinked(struct request *r, const struct cmd_result *result)
{
	struct cmd_result unlinked = *result;

	if (result->time_ns) {
		unlinked.attr.nlink--;
		unlinked.attr.ctime_ns = result->time_ns;
	}
	return reply_result_attr(r, &unlinked);
}

int handle_fs_unlink(struct request *r, const struct fs_unlink_args *a)
{
	struct cmd cmd = {.type = CMD_DELETE,
	    .flags = CMD_F_MUST_EXIST,
	    .unlink.keeps_parents = true};

	(void)a;
	return propose_on_target(r, &cmd, on_unlinked);
}

int handle_fs_mkdir(struct request *r, const struct fs_mkdir_args *a)
{
	struct cmd cmd = {
	    .type = CMD_MKDIR, .mode = propose_default_mode(r, TALLY_KIND_DIR)};

	(void)a;
	return propose_on_target(r, &cmd, reply_result_attr);
}

int handle_fs_mknod(struct request *r, const struct fs_mknod_args *a)
{
	static const enum tally_kind kinds[] = {TALLY_KIND_FIFO,
	    TALLY_KIND_SOCKET, TALLY_KIND_CHAR, TALLY_KIND_BLOCK};
	const bool is_device = tally_kind_is_device(kinds[a->type]);
	struct cmd cmd = {.type = CMD_MKNOD,
	    .mknod.kind = kinds[a->type],
	    .mknod.rdev = a->rdev,
	    .mode = propose_default_mode(r, TALLY_KIND_FILE)};

	if (a->rdev && !is_device)
		return request_reject(r, "rdev", "type=char or type=block");
	if (is_device && r->client.caller.flags &
			     (CMD_CALLER_UNPRIVILEGED | CMD_CALLER_OWNS_STORE))
		return request_fail(
		    r, TALLY_EPERM, "only root may create a device node");
	return propose_on_target(r, &cmd, reply_result_attr);
}

int handle_fs_rmdir(struct request *r, const struct fs_rmdir_args *a)
{
	struct cmd cmd = {.type = CMD_RMDIR};

	(void)a;
	return propose_on_target(r, &cmd, reply_result_attr);
}

int handle_fs_rename(struct request *r, const struct fs_rename_args *a)
{
	struct cmd cmd = {.type = CMD_RENAME,
	    .parent = a->from_parent,
	    .to = {.key = a->to,
		.at = a->to_at,
		.no_replace = a->noreplace,
		.is_exchange = a->exchange}};
	int err = a->to_at ? 0 : request_check_prefix(r, a->to);

	return err ? err : propose_on_target(r, &cmd, reply_result_attr);
}

int handle_fs_link(struct request *r, const struct fs_link_args *a)
{
	struct cmd cmd = {
	    .type = CMD_LINK, .to = {.key = a->to, .at = a->to_at}};
	int err = a->to_at ? 0 : request_check_prefix(r, a->to);

	if (!err)
		err = host_check_serving(r->host, TALLY_ENOQUORUM, &r->msg);
	if (err)
		return err;
	if (r->space != TALLY_SPACE_KEYS && r->space != TALLY_SPACE_BLOBS)
		return request_fail(r, TALLY_ENOTSUP,
		    "only keys and blobs can have hard links");
	return propose_on_target(r, &cmd, reply_result_attr);
}

int handle_fs_symlink(struct request *r, const struct fs_symlink_args *a)
{
	struct cmd cmd = {.type = CMD_SYMLINK, .value = a->target};

	if (a->target.len > SYMLINK_TARGET_MAX)
		return request_fail(r, TALLY_ENAMETOOLONG,
		    "\"target\" must have at most %d bytes",
		    SYMLINK_TARGET_MAX);
	return propose_on_target(r, &cmd, reply_result_attr);
}
