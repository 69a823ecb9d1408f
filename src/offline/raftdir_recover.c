// SPDX-License-Identifier: Apache-2.0
/* Offline modifications of the log for `tally recover`. */
#include <config.h>

#include "offline/raftdir_priv.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "wire/replication/cmd.h"

#ifdef CLIENTS_ONLY
int raftdir_recover(
    const char *dir, uint64_t id, const char *address, struct tally_errmsg *msg)
{
	(void)dir, (void)id, (void)address;
	return tally_fail(msg, TALLY_ENOTSUP, "built without libraft");
}
#else
#include <raft.h>
#include <raft/uv.h>

/* --- callbacks that libraft requires but recovery does not use */

static int net_init(
    struct raft_uv_transport *t, raft_id id, const char *address)
{
	(void)t;
	(void)id;
	(void)address;
	return 0;
}

static void net_close(
    struct raft_uv_transport *t, raft_uv_transport_close_cb cb)
{
	if (cb)
		cb(t);
}

static int fsm_apply(
    struct raft_fsm *fsm, const struct raft_buffer *buf, void **result)
{
	(void)fsm;
	(void)buf;
	*result = NULL;
	return 0;
}

static int recover_fail(struct tally_errmsg *msg, const char *dir, int rc,
    const char *what, const char *why)
{
	return tally_fail(msg, rc == RAFT_NOSPACE ? TALLY_EFULL : TALLY_EIO,
	    "raft log %s: %s: %s", dir, what,
	    why && *why ? why : raft_strerror(rc));
}

static void on_closed(struct raft *r)
{
	(void)r;
}

static int recover_put(struct raft *r, struct raft_io *io, const char *dir,
    uint64_t id, const char *address, struct tally_errmsg *msg)
{
	struct raft_configuration conf;
	int rc;

	r->tracer = NULL;
	raft_uv_set_auto_recovery(io, false);
	raft_configuration_init(&conf);
	rc = raft_configuration_add(&conf, id, address, RAFT_VOTER);
	if (rc == 0)
		rc = raft_recover(r, &conf);
	raft_configuration_close(&conf);
	return rc ? recover_fail(msg, dir, rc, "recover", io->errmsg) : 0;
}

int raftdir_recover(
    const char *dir, uint64_t id, const char *address, struct tally_errmsg *msg)
{
	struct raft_uv_transport net = {
	    .version = 1, .init = net_init, .close = net_close};
	struct raft_fsm fsm = {.version = 2, .apply = fsm_apply};
	struct raft_io io = {0};
	struct raft raft = {0};
	uv_loop_t loop;
	int rc, err;

	rc = uv_loop_init(&loop);
	if (rc)
		return recover_fail(msg, dir, rc, "loop", uv_strerror(rc));
	rc = raft_uv_init(&io, &loop, dir, &net);
	if (rc) {
		err = recover_fail(msg, dir, rc, "open", io.errmsg);
		(void)uv_loop_close(&loop);
		return err;
	}
	rc = raft_init(&raft, &io, &fsm, id, address);
	if (rc) {
		err = recover_fail(msg, dir, rc, "open", io.errmsg);
	} else {
		err = recover_put(&raft, &io, dir, id, address, msg);
		raft_close(&raft, on_closed);
		(void)uv_run(&loop, UV_RUN_DEFAULT);
	}
	raft_uv_close(&io);
	(void)uv_loop_close(&loop);
	return err;
}
#endif

/* --- the cluster id in snapshots */

/* Replace the file atomically. */
static int patch_file(int dirfd, const char *name, size_t at,
    const uint8_t *from, const uint8_t *to, size_t len)
{
	uint8_t data[RAFTDIR_DATA_MAX] = {0};
	struct raftdir_file f;
	int err = raftdir_open(dirfd, name, &f);
	int fd;

	if (err)
		return err;
	if (f.len > sizeof(data) || f.len < at + len)
		err = TALLY_ECORRUPT;
	if (!err)
		err = raftdir_read(&f, 0, data, (size_t)f.len);
	(void)close(f.fd);
	if (err || memcmp(data + at, from, len) != 0)
		return err;
	memcpy(data + at, to, len);
	/* libraft removes leftover "tmp-" files. */
	(void)unlinkat(dirfd, "tmp-recover", 0);
	fd = openat(dirfd, "tmp-recover",
	    O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (fd < 0)
		return tally_err_from_errno(errno);
	if (tally_file_write(fd, tally_bytes(data, (size_t)f.len)) ||
	    fsync(fd) < 0)
		err = tally_err_from_errno(errno);
	(void)close(fd);
	if (!err && renameat(dirfd, "tmp-recover", dirfd, name) < 0)
		err = tally_err_from_errno(errno);
	return err;
}

int raftdir_patch_snapshots(const char *dir, size_t at, const uint8_t *from,
    const uint8_t *to, size_t len, struct tally_errmsg *msg)
{
	DIR *d = opendir(dir);
	struct raftdir_snapshot s;
	const struct dirent *e;
	bool is_meta;
	int err = 0;

	if (!d)
		return tally_fail(msg, tally_err_from_errno(errno), "%s: %s",
		    dir, strerror(errno));
	while (!err && (e = readdir(d)))
		if (raftdir_parse_snapshot(e->d_name, &s, &is_meta) && !is_meta)
			err =
			    patch_file(dirfd(d), e->d_name, at, from, to, len);
	if (!err && fsync(dirfd(d)) < 0)
		err = tally_err_from_errno(errno);
	(void)closedir(d);
	return err ? tally_fail(msg, err, "snapshots in %s: %s", dir,
			 tally_err_text(err))
		   : 0;
}

/* --- refusing a command */

enum { REFUSAL_SPACE_AT = 5 }; /* the namespace in an encoded command */

struct refusal {
	const struct failed_command *command;
	struct tally_buf segment; /* modified; empty if not found */
	char name[RAFTDIR_NAME_MAX];
};

static bool on_entry(const struct raftdir_entry *e, void *arg)
{
	struct refusal *r = arg;
	struct cmd_entry head;
	struct cmd op;
	uint8_t *p;

	if (e->index != r->command->index)
		return true;
	p = tally_buf_reserve(&r->segment, e->file->len);
	if (!p ||
	    (r->segment.err = raftdir_read(e->file, 0, p, e->file->len)) ||
	    cmd_entry_decode(tally_bytes(p + e->offset, e->len), &head) ||
	    head.seq != r->command->seq)
		return false;
	for (uint32_t i = 1; i < r->command->position; i++)
		if (cmd_decode(&head.ops, &op))
			return false;
	if (head.ops.left < CMD_OP_HEAD_LEN)
		return false;
	p[head.ops.p - p + REFUSAL_SPACE_AT] = 0;
	put_le32(p + e->crc_at, raftdir_crc(p + e->data_at, e->data_len, 0));
	r->segment.len = e->file->len;
	(void)snprintf(r->name, sizeof(r->name), "%s", e->segment);
	return false;
}

int raftdir_refuse(const char *dir, const struct failed_command *f, bool is_dry,
    struct tally_errmsg *msg)
{
	struct refusal r = {.command = f};
	struct raftdir log;
	int err;

	tally_buf_init(&r.segment, SIZE_MAX);
	err = raftdir_scan(dir, on_entry, &r, &log, msg);
	if (!err && !(err = r.segment.err) && !r.segment.len)
		err = tally_fail(msg, TALLY_ENOTFOUND,
		    "this log lacks %s: recover on another node", f->name);
	if (!err && !is_dry)
		err = tally_file_put(dir, r.name, tally_buf_bytes(&r.segment));
	tally_buf_fini(&r.segment);
	return err;
}
