// SPDX-License-Identifier: Apache-2.0
/* Maintenance of the log mark (raftdir.h) by wrapping libraft's disk
 * operations.
 *
 * The mark advances after a write is durable and before libraft learns of it,
 * so it covers everything that this node has acknowledged. It is synced only
 * when it moves back, before the log does.
 *
 * The same wrappers protect the committed entries of this log. A leader that
 * would replace one, or continue them with the entries of another epoch, proves
 * that a majority has lost data; the node restarts before the log changes. */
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
#include "daemon/util/restart.h"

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
	const struct tally_path path = data_dir_path(dir, RAFTDIR_MARK_FILE);

	tally_log(TALLY_LOG_WARN,
	    "cannot write the log mark; "
	    "a loss of the newest log entries cannot be detected at the next start",
	    F_STR("file", path.s), F_ERR(err), F_END);
	if ((unlink(path.s) < 0 && errno != ENOENT) || tally_file_sync_dir(dir))
		tally_die("cannot remove the log mark", path.s, TALLY_EIO);
	if (n->mark.fd >= 0)
		(void)close(n->mark.fd);
	n->mark.fd = -1;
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
	n->mark.tail = (struct log_position){0};
	if (index < n->mark.value.last_index)
		n->mark.value.last_index = index;
	mark_write(n, true);
}

/* Return false unless e is a command entry. */
static bool mark_read_seq(const struct raft_entry *e, uint64_t *out_seq)
{
	struct cmd_entry head;

	if (e->type != RAFT_COMMAND ||
	    cmd_entry_decode(tally_bytes(e->buf.base, e->buf.len), &head))
		return false;
	*out_seq = head.seq;
	return true;
}

/* Find the last command entry, and the last one known to be committed. */
static void mark_find_positions(struct node *n, uint64_t first,
    const struct raft_entry *entries, size_t count)
{
	struct log_mark *m = &n->mark;
	struct raftdir_mark old = {0};
	uint64_t seq;

	if (raftdir_mark_read(n->opts.data_dir, &old) &&
	    old.node_id == n->opts.id &&
	    memcmp(old.cluster_id, n->opts.cluster_id, RAFTDIR_CLUSTER_LEN) ==
		0)
		m->value.committed = old.committed;
	for (size_t i = 0; i < count; i++) {
		if (!mark_read_seq(&entries[i], &seq))
			continue;
		m->tail = lineage_position(first + i, seq);
		if (apply_relate(n->opts.apply, m->tail) == LINEAGE_INCLUDES)
			m->value.committed =
			    lineage_later(m->value.committed, m->tail);
	}
	m->value.appended = m->tail;
}

static int mark_load(struct raft_io *io, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *entries[], size_t *count)
{
	struct node *n = mark_node(io);
	struct log_mark *m = &n->mark;
	int rc =
	    m->wrapped.load(io, term, vote, snapshot, first, entries, count);

	if (rc)
		return rc;
	m->next_index = *first + *count;
	m->value = (struct raftdir_mark){.node_id = n->opts.id,
	    .term = *term,
	    .vote = *vote,
	    .last_index = m->next_index - 1};
	memcpy(m->value.cluster_id, n->opts.cluster_id, RAFTDIR_CLUSTER_LEN);
	mark_find_positions(n, *first, *entries, *count);
	node_mark_commit(n, m->value.committed);
	m->fd = open(data_dir_path(n->opts.data_dir, RAFTDIR_MARK_FILE).s,
	    O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
	if (m->fd < 0)
		mark_abandon(n);
	mark_write(n, true);
	return 0;
}

static void on_appended(struct raft_io_append *req, int status)
{
	struct mark_append a = *(struct mark_append *)req->data;

	free(req->data);
	/* After a rewind, these entries may be about to be removed. */
	if (status == 0 && a.rewinds == a.node->mark.rewinds) {
		a.node->mark.value.last_index = a.last_index;
		mark_write(a.node, false);
	}
	a.cb(a.orig, status);
}

static void mark_extend(struct node *n, const struct raft_entry *e)
{
	struct log_mark *m = &n->mark;
	const uint64_t index = m->next_index++;
	uint64_t seq;

	/* libraft leaves a barrier's payload uninitialized. Its index makes it
	 * unique, so that raftdir_scan recognizes a segment that reappears. */
	if (e->type == RAFT_BARRIER && e->buf.len >= sizeof(uint64_t))
		put_le64(e->buf.base, index);
	if (!mark_read_seq(e, &seq))
		return;
	if (m->tail.index && !lineage_may_follow(m->tail, seq))
		restart_now(RESTART_CONFLICT,
		    "the leader's log has other entries than this node's under the same term");
	m->tail = m->value.appended = lineage_position(index, seq);
}

static int mark_append(struct raft_io *io, struct raft_io_append *req,
    const struct raft_entry entries[], unsigned count, raft_io_append_cb cb)
{
	struct node *n = mark_node(io);
	struct mark_append *a = tally_new(struct mark_append);

	tally_assert(count > 0 && n->mark.next_index > 0);
	for (unsigned i = 0; i < count; i++)
		mark_extend(n, &entries[i]);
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

	if (index < n->mark.next_index &&
	    index <= n->mark.value.committed.index)
		restart_now(RESTART_CONFLICT,
		    "the leader would replace entries that this node has applied");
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
		if (snapshot->index <= n->mark.value.committed.index &&
		    snapshot->index < n->mark.next_index)
			restart_now(RESTART_CONFLICT,
			    "the leader's snapshot would replace entries that this node has applied");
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

void node_mark_commit(struct node *n, struct log_position at)
{
	pthread_mutex_lock(&n->members_lock);
	n->committed = lineage_later(n->committed, at);
	pthread_mutex_unlock(&n->members_lock);
	if (at.index <= n->mark.value.committed.index)
		return;
	n->mark.value.committed = at;
	mark_write(n, false);
}

struct log_position node_position(struct node *n)
{
	struct log_position at;

	pthread_mutex_lock(&n->members_lock);
	at = n->committed;
	pthread_mutex_unlock(&n->members_lock);
	return lineage_later(at, apply_position(n->opts.apply));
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
