// SPDX-License-Identifier: Apache-2.0
/* Maintenance of the log mark (raftdir.h) by wrapping libraft's disk
 * operations.
 *
 * The mark advances after a write is durable and before libraft learns of it,
 * so it covers everything that this node has acknowledged. It is synced only
 * when it moves back, before the log does. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/util/data_dir.h"

struct mark_append {
	struct raft_io_append req;
	struct node *node;
	struct raft_io_append *orig;
	raft_io_append_cb cb;
	uint64_t last_index;
	uint64_t rewinds;
};

static struct node *mark_node(struct raft_io *io)
{
	return list_of(io, struct node, adapter.io);
}

/* An outdated mark could condemn an intact log, so continue without one. */
static void mark_abandon(struct node *n)
{
	const char *dir = n->opts.data_dir;
	int err = tally_err_from_errno(errno);
	char *path = data_dir_path(dir, RAFTDIR_MARK_FILE);

	tally_log(TALLY_LOG_WARN,
	    "cannot write the log mark; a loss of the newest log entries "
	    "cannot be detected at the next start",
	    F_STR("file", path), F_ERR(err), F_END);
	if ((unlink(path) < 0 && errno != ENOENT) || tally_file_sync_dir(dir))
		tally_die("cannot remove the log mark", path, TALLY_EIO);
	if (n->mark.fd >= 0)
		(void)close(n->mark.fd);
	n->mark.fd = -1;
	free(path);
}

static void mark_write(struct node *n, bool sync)
{
	uint8_t raw[RAFTDIR_MARK_LEN];
	int fd = n->mark.fd;

	raftdir_mark_encode(&n->mark.value, raw);
	if (fd >= 0 && (pwrite(fd, raw, sizeof(raw), 0) != sizeof(raw) ||
			   (sync && fdatasync(fd) < 0)))
		mark_abandon(n);
}

/* Prepare for the removal of all entries after index. */
static void mark_rewind(struct node *n, uint64_t index)
{
	n->mark.rewinds++;
	if (index < n->mark.value.last_index)
		n->mark.value.last_index = index;
	mark_write(n, true);
}

static int mark_load(struct raft_io *io, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *entries[], size_t *count)
{
	struct node *n = mark_node(io);
	struct log_mark *m = &n->mark;
	int rc =
	    m->wrapped.load(io, term, vote, snapshot, first, entries, count);
	char *path;

	if (rc)
		return rc;
	m->next_index = *first + *count;
	m->value = (struct raftdir_mark){.node_id = n->opts.id,
	    .term = *term,
	    .vote = *vote,
	    .last_index = m->next_index - 1};
	memcpy(m->value.cluster_id, n->opts.cluster_id, RAFTDIR_CLUSTER_LEN);
	path = data_dir_path(n->opts.data_dir, RAFTDIR_MARK_FILE);
	m->fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
	if (m->fd < 0)
		mark_abandon(n);
	free(path);
	mark_write(n, true);
	return 0;
}

static void on_appended(struct raft_io_append *req, int status)
{
	struct mark_append a = *(struct mark_append *)req->data;

	free(req->data);
	if (status == 0 && a.rewinds == a.node->mark.rewinds) {
		a.node->mark.value.last_index = a.last_index;
		mark_write(a.node, false);
	}
	a.cb(a.orig, status);
}

static int mark_append(struct raft_io *io, struct raft_io_append *req,
    const struct raft_entry entries[], unsigned count, raft_io_append_cb cb)
{
	struct node *n = mark_node(io);
	struct mark_append *a = tally_new(struct mark_append);

	/* libraft leaves a barrier's payload uninitialized. Its index makes it
	 * unique, so that raftdir_scan recognizes a segment that reappears. */
	for (unsigned i = 0; i < count; i++)
		if (entries[i].type == RAFT_BARRIER &&
		    entries[i].buf.len >= sizeof(uint64_t))
			put_le64(entries[i].buf.base, n->mark.next_index + i);
	n->mark.next_index += count;
	*a = (struct mark_append){.req.data = a,
	    .node = n,
	    .orig = req,
	    .cb = cb,
	    .last_index = n->mark.next_index - 1,
	    .rewinds = n->mark.rewinds};
	req->cb = cb;
	/* The adapter ends the process if this fails. */
	return n->mark.wrapped.append(io, &a->req, entries, count, on_appended);
}

static int mark_truncate(struct raft_io *io, raft_index index)
{
	struct node *n = mark_node(io);

	/* libraft calls this before every append, usually to remove nothing. */
	if (index < n->mark.next_index)
		mark_rewind(n, index - 1);
	n->mark.next_index = index;
	return n->mark.wrapped.truncate(io, index);
}

static int mark_snapshot_put(struct raft_io *io, unsigned trailing,
    struct raft_io_snapshot_put *req, const struct raft_snapshot *snapshot,
    raft_io_snapshot_put_cb cb)
{
	struct node *n = mark_node(io);

	if (trailing == 0) { /* the leader's snapshot replaces the whole log */
		mark_rewind(n, 0);
		n->mark.next_index = snapshot->index + 1;
	}
	return n->mark.wrapped.snapshot_put(io, trailing, req, snapshot, cb);
}

static int mark_set_term(struct raft_io *io, raft_term term)
{
	struct node *n = mark_node(io);
	int rc = n->mark.wrapped.set_term(io, term);

	if (rc == 0 && term != n->mark.value.term) {
		n->mark.value.term = term;
		n->mark.value.vote = 0;
		mark_write(n, false);
	}
	return rc;
}

static int mark_set_vote(struct raft_io *io, raft_id id)
{
	struct node *n = mark_node(io);
	int rc = n->mark.wrapped.set_vote(io, id);

	if (rc == 0) {
		n->mark.value.vote = id;
		mark_write(n, false);
	}
	return rc;
}

void node_mark_wrap(struct node *n)
{
	struct raft_io *io = &n->adapter.io;

	n->mark.wrapped = *io;
	n->mark.fd = -1;
	io->load = mark_load;
	io->append = mark_append;
	io->truncate = mark_truncate;
	io->snapshot_put = mark_snapshot_put;
	io->set_term = mark_set_term;
	io->set_vote = mark_set_vote;
}
