// SPDX-License-Identifier: Apache-2.0
/* The sending side of a snapshot transfer. One file serves all requesters. */
#include <config.h>

#include "daemon/snapshot/snapshot_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/clock.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"

enum { SPACE_CHECK_BYTES = 16 << 20, OPEN_REPLY_MAX = 256 };

/* A request that waits for a snapshot to be created. */
struct snapshot_wait {
	struct list node;
	struct transport_req *req;
	struct msg_snapshot want;
};

static void server_refuse(struct transport_req *r, int err)
{
	transport_reply(r, err, tally_bytes_str(tally_err_text(err)));
}

static void server_leave(struct snapshot_file *f, uint64_t peer_id)
{
	for (unsigned i = 0; i < f->nusers; i++)
		if (f->users[i] == peer_id) {
			f->users[i] = f->users[--f->nusers];
			return;
		}
}

static void server_leave_all(struct snapshot *c, uint64_t peer_id)
{
	list_each(n, &c->server.files)
	{
		server_leave(list_of(n, struct snapshot_file, node), peer_id);
	}
}

/* Register the peer as a user of f, and of no other snapshot. */
static int server_use(
    struct snapshot *c, struct snapshot_file *f, uint64_t peer_id)
{
	server_leave_all(c, peer_id);
	if (f->nusers == MSG_MEMBERS_MAX)
		return TALLY_EBUSY;
	f->users[f->nusers++] = peer_id;
	return 0;
}

static void server_reply_open(
    struct snapshot *c, struct snapshot_file *f, struct transport_req *r)
{
	struct msg_snapshot m = {.index = f->index,
	    .id = f->number,
	    .size = f->size,
	    .is_verified = f->is_verified};
	struct tally_buf body = tally_buf(OPEN_REPLY_MAX);

	if (server_use(c, f, r->peer_id)) {
		server_refuse(r, TALLY_EBUSY);
		return;
	}
	msg_snapshot_encode(&m, &body);
	f->used_ms = tally_clock_mono_ms();
	transport_reply(r, 0, tally_buf_bytes(&body));
	tally_buf_fini(&body);
}

static int on_remove(struct job *j)
{
	struct snapshot_file *f = list_of(j, struct snapshot_file, removal);

	if (f->fd >= 0) {
		(void)close(f->fd);
		(void)unlink(f->path);
	}
	return 0;
}

static void on_removed(struct job *j)
{
	struct snapshot_file *f = list_of(j, struct snapshot_file, removal);

	if (j->err) /* the pool has refused it */
		(void)on_remove(j);
	free(f->path);
	free(f);
}

/* Unlinking a large file is slow, so a worker does it, ahead of any later
 * snapshot that may need the space. */
static void server_remove(struct snapshot *c, struct snapshot_file *f)
{
	list_del(&f->node);
	c->server.nfiles--;
	f->removal.run = on_remove;
	f->removal.done = on_removed;
	snapshot_submit(c, SNAPSHOT_LONG, &f->removal);
}

static void server_pin(struct snapshot *c)
{
	node_pin(c->opts.node, SNAPSHOT_PIN_MS);
}

/* --- creating a snapshot */

struct create_job {
	struct job job;
	struct snapshot_file *file;
	uint64_t checked; /* free space was checked up to this size */
	uint64_t index;   /* of the finished copy */
	bool may_announce;
};

/* Let the transfer begin, if the disk can take the rest of the copy. */
static void make_announce(struct create_job *m)
{
	struct snapshot *c = m->job.arg;
	const uint64_t size = store_copy_size(m->file->path);

	m->may_announce = false;
	if (!snapshot_check_space(c, c->copies_dir, size + SPACE_CHECK_BYTES))
		m->file->announced = size;
}

static int on_bytes(const void *p, size_t len, void *arg)
{
	struct create_job *m = arg;
	struct snapshot *c = m->job.arg;
	int err = 0;

	if (atomic_load(&c->cancel))
		return TALLY_EINTR;
	if (m->file->written + len > m->checked) {
		err = snapshot_check_space(c, c->copies_dir, SPACE_CHECK_BYTES);
		m->checked = m->file->written + SPACE_CHECK_BYTES;
	}
	if (!err)
		err = tally_file_write_at(m->file->fd, m->file->written,
		    tally_bytes(p, len), "", NULL);
	if (err)
		return err;
	m->file->written += len;
	if (m->may_announce && m->file->written >= STORE_COPY_HEAD_BYTES)
		make_announce(m);
	return 0;
}

static int make_try(struct create_job *m, bool is_compact)
{
	const struct snapshot *c = m->job.arg;

	m->file->announced = 0;
	m->file->written = m->checked = 0;
	m->may_announce = is_compact && !m->file->is_verified;
	return store_copy(c->opts.store, is_compact, on_bytes, m);
}

static int on_make(struct job *j)
{
	struct create_job *m = list_of(j, struct create_job, job);
	struct snapshot_file *f = m->file;
	struct snapshot *c = j->arg;
	struct store_state st;
	int err;

	if (job_is_cancelled(&j->progress))
		return TALLY_EINTR;
	f->fd = open(f->path, O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0600);
	if (f->fd < 0)
		return tally_err_from_errno(errno);
	err = make_try(m, true);
	if (err == TALLY_ENOTSUP) {
		tally_log(TALLY_LOG_WARN,
		    "store has leaked pages; sending an uncompacted snapshot",
		    F_END);
		err = ftruncate(f->fd, 0) < 0 ? tally_err_from_errno(errno)
					      : make_try(m, false);
	}
	if (!err)
		err = store_copy_state(
		    c->opts.store, f->path, f->is_verified, &st);
	if (err == TALLY_ECORRUPT)
		store_report_corruption(
		    STORE_FAULT_FILE, "a new snapshot failed verification");
	if (!err)
		m->index = st.applied_index;
	return err;
}

/* Respond to the requests that wait for f. */
static void server_release(struct snapshot *c, struct snapshot_file *f, int err)
{
	list_each_safe(n, next, &f->waiting)
	{
		struct snapshot_wait *w =
		    list_of(n, struct snapshot_wait, node);

		if (err)
			server_refuse(w->req, err);
		else if (f->index >= w->want.index)
			server_reply_open(c, f, w->req);
		else if (f->is_ready) /* not applied yet */
			server_refuse(w->req, TALLY_EAGAIN);
		else
			continue;
		list_del(n);
		free(w);
	}
}

static void on_made(struct job *j)
{
	struct create_job *m = list_of(j, struct create_job, job);
	struct snapshot_file *f = m->file;
	struct snapshot *c = j->arg;
	int64_t now_ms = tally_clock_mono_ms();
	const int err = j->err;

	f->is_ready = !err;
	f->has_failed = err;
	f->index = m->index;
	f->size = f->written;
	f->njobs--;
	f->used_ms = now_ms;
	if (err)
		tally_log(TALLY_LOG_WARN, "cannot create a snapshot",
		    F_STR("file", f->path), F_ERR(err), F_END);
	else
		tally_log(TALLY_LOG_INFO, "snapshot created",
		    F_U64("index", f->index), F_U64("bytes", f->size),
		    F_I64("duration_ms", now_ms - f->since_ms), F_END);
	metrics_add(err ? METRIC_COPIES_FAILED : METRIC_COPIES_MADE, 1);
	server_release(c, f, err);
	if (err)
		f->nusers = 0;
	if (err && !f->njobs)
		server_remove(c, f);
	free(m);
}

static struct snapshot_file *server_make(struct snapshot *c, bool is_verified)
{
	struct snapshot_file *f = tally_new(struct snapshot_file);
	struct create_job *m = tally_new(struct create_job);
	char name[40];

	randombytes_buf(&f->number, sizeof(f->number));
	(void)snprintf(name, sizeof(name), "%016" PRIx64 ".mdb", f->number);
	f->path = tally_format("%s/%s", c->copies_dir, name);
	f->fd = -1;
	f->since_ms = tally_clock_mono_ms();
	f->index = apply_visible(c->opts.apply);
	f->njobs = 1;
	f->is_verified = is_verified;
	list_init(&f->waiting);
	list_add_tail(&c->server.files, &f->node);
	c->server.nfiles++;
	m->file = f;
	m->job.run = on_make;
	m->job.done = on_made;
	snapshot_submit(c, SNAPSHOT_LONG, &m->job);
	return f;
}

/* --- requests */

static struct snapshot_file *server_find(struct snapshot *c, uint64_t number)
{
	list_each(n, &c->server.files)
	{
		struct snapshot_file *f =
		    list_of(n, struct snapshot_file, node);

		if (f->number == number && !f->has_failed &&
		    (f->is_ready || (f->size && f->announced)))
			return f;
	}
	return NULL;
}

static bool server_suits(
    const struct snapshot_file *f, const struct msg_snapshot *want)
{
	if (f->has_failed || (want->is_verified && !f->is_verified))
		return false;
	return !f->is_ready || f->index >= want->index;
}

/* Return the requested snapshot if it suits, else the newest that does, else
 * NULL. */
static struct snapshot_file *server_pick(
    struct snapshot *c, const struct msg_snapshot *want)
{
	struct snapshot_file *best = server_find(c, want->id);

	if (best && server_suits(best, want))
		return best;
	best = NULL;
	list_each(n, &c->server.files)
	{
		struct snapshot_file *f =
		    list_of(n, struct snapshot_file, node);

		if (server_suits(f, want))
			best = f;
	}
	return best;
}

static void server_get(struct snapshot *c, struct transport_req *r,
    const struct msg_snapshot *want)
{
	struct snapshot_file *f = server_pick(c, want);
	struct snapshot_wait *w;
	int err = 0;

	if (f && f->is_ready) {
		server_reply_open(c, f, r);
		return;
	}
	if (!f && apply_visible(c->opts.apply) < want->index)
		err = TALLY_EAGAIN; /* a new snapshot would be too old */
	else if (!f && c->server.nfiles >= SNAPSHOT_SERVED_MAX)
		err = TALLY_EBUSY;
	if (err) {
		server_refuse(r, err);
		return;
	}
	if (!f) {
		/* The disk may not have space for its last snapshot too. */
		server_leave_all(c, r->peer_id);
		f = server_make(c, want->is_verified);
	}
	w = tally_new(struct snapshot_wait);
	w->req = r;
	w->want = *want;
	list_add_tail(&f->waiting, &w->node);
}

struct read_job {
	struct job job;
	struct snapshot_file *file;
	struct transport_req *req;
	uint64_t offset;
	uint32_t len;
};

static int on_read(struct job *j)
{
	struct read_job *rd = list_of(j, struct read_job, job);
	uint8_t *buf = tally_alloc(rd->len);
	ssize_t n = pread(rd->file->fd, buf, rd->len, (off_t)rd->offset);
	struct transport_req *req = rd->req;

	rd->req = NULL;
	if (n == (ssize_t)rd->len) {
		metrics_add(METRIC_SNAPSHOT_SENT_BYTES, rd->len);
		transport_reply(req, 0, tally_bytes(buf, rd->len));
	} else {
		server_refuse(req, TALLY_EIO);
	}
	free(buf);
	return 0;
}

static void on_read_done(struct job *j)
{
	struct read_job *rd = list_of(j, struct read_job, job);
	struct snapshot *c = j->arg;

	if (rd->req)
		server_refuse(rd->req, j->err);
	rd->file->njobs--;
	c->server.nreads--;
	free(rd);
}

static void server_read(struct snapshot *c, struct transport_req *r)
{
	struct snapshot_file *f;
	struct read_job *rd;
	struct msg_range m;
	int err = msg_range_decode(r->body, &m);

	if (!err && (m.len == 0 || m.len > SNAPSHOT_READ_MAX))
		err = TALLY_EINVAL;
	f = err ? NULL : server_find(c, m.id);
	if (!err && !f)
		err = TALLY_ENOTFOUND;
	if (!err && (m.offset > f->size || m.len > f->size - m.offset))
		err = TALLY_ERANGE;
	if (!err && m.offset + m.len > f->written)
		err = TALLY_EAGAIN;
	if (!err && c->server.nreads >= SNAPSHOT_READS_MAX)
		err = TALLY_EBUSY;
	if (err) {
		server_refuse(r, err);
		return;
	}
	rd = tally_new(struct read_job);
	rd->job.run = on_read;
	rd->job.done = on_read_done;
	rd->file = f;
	rd->req = r;
	rd->offset = m.offset;
	rd->len = m.len;
	f->used_ms = tally_clock_mono_ms();
	f->njobs++;
	c->server.nreads++;
	snapshot_submit(c, SNAPSHOT_SHORT, &rd->job);
}

static void server_open(struct snapshot *c, struct transport_req *r)
{
	struct msg_snapshot want;
	int err = msg_snapshot_decode(r->body, &want);

	if (err) {
		server_refuse(r, err);
		return;
	}
	server_pin(c);
	server_get(c, r, &want);
}

static void server_end(struct snapshot *c, struct transport_req *r)
{
	struct snapshot_file *f;
	struct msg_range m;
	int err = msg_range_decode(r->body, &m);

	f = err ? NULL : server_find(c, m.id);
	if (f)
		server_leave(f, r->peer_id);
	transport_reply(r, err, tally_bytes(NULL, 0));
}

void snapshot_on_request(struct snapshot *c, struct transport_req *r)
{
	if (r->is_guest)
		server_refuse(r, TALLY_EAUTH);
	else if (atomic_load(&c->is_diverged) && r->type != MSG_SNAPSHOT_CLOSE)
		server_refuse(r, TALLY_EMEMBER);
	else if (r->type == MSG_SNAPSHOT_OPEN)
		server_open(c, r);
	else if (r->type == MSG_SNAPSHOT_READ)
		server_read(c, r);
	else if (r->type == MSG_SNAPSHOT_CLOSE)
		server_end(c, r);
	else
		server_refuse(r, TALLY_ENOTSUP);
}

/* --- retention */

void snapshot_server_tick(struct snapshot *c, int64_t now_ms)
{
	bool is_busy = false;

	list_each_safe(n, tmp, &c->server.files)
	{
		struct snapshot_file *f =
		    list_of(n, struct snapshot_file, node);

		if (!f->is_ready && !f->has_failed && (f->size = f->announced))
			server_release(c, f, 0);
		is_busy = is_busy || !f->is_ready ||
			  now_ms - f->used_ms < 2 * (int64_t)SNAPSHOT_TICK_MS;
		if (f->njobs == 0 &&
		    (f->nusers == 0 || now_ms - f->used_ms > c->opts.keep_ms))
			server_remove(c, f);
	}
	if (is_busy)
		server_pin(c);
}

void snapshot_server_close(struct snapshot *c)
{
	list_each_safe(n, tmp, &c->server.files)
	{
		server_remove(c, list_of(n, struct snapshot_file, node));
	}
}
