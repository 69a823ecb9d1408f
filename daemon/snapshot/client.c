// SPDX-License-Identifier: Apache-2.0
/* The receiving side of a snapshot transfer.
 *
 * The download is appended to DIR/state/new/part, and part.id identifies the
 * snapshot. Both survive failures and restarts, so a transfer can resume. The
 * complete file is verified, renamed to data.mdb and passed to the apply
 * thread. */
#include <config.h>

#include "daemon/snapshot/snapshot_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "base/file.h"

enum {
	PART_ID_MAX = 256,
	CLIENT_PERCENT = 100,
};

/* --- state transitions */

static void client_move(struct snapshot *c, enum snapshot_state to)
{
	static const unsigned allowed[] = {
	    [SNAPSHOT_IDLE] = 1 << SNAPSHOT_OPENING,
	    [SNAPSHOT_OPENING] = 1 << SNAPSHOT_PREPARING | 1 << SNAPSHOT_IDLE,
	    [SNAPSHOT_PREPARING] = 1 << SNAPSHOT_READING | 1 << SNAPSHOT_IDLE,
	    [SNAPSHOT_READING] = 1 << SNAPSHOT_CHECKING | 1 << SNAPSHOT_IDLE,
	    [SNAPSHOT_CHECKING] = 1 << SNAPSHOT_SWAPPING | 1 << SNAPSHOT_IDLE,
	    [SNAPSHOT_SWAPPING] = 1 << SNAPSHOT_IDLE,
	};
	struct snapshot_client *cl = &c->client;

	tally_assert(allowed[cl->state] & 1U << to);
	tally_log(TALLY_LOG_DEBUG, "snapshot transfer state",
	    F_U64("from", cl->state), F_U64("to", to), F_END);
	cl->state = to;
	cl->progress_ms = tally_clock_mono_ms();
	if (to == SNAPSHOT_IDLE)
		atomic_store(&c->percent, 0);
	atomic_store(&c->fetching, to != SNAPSHOT_IDLE);
}

static void client_part_unref(struct snapshot_part *p)
{
	if (!p || --p->refs)
		return;
	if (p->fd >= 0)
		(void)close(p->fd);
	free(p);
}

/* Abandon outstanding requests, but retain the partial file. */
static void client_reset(struct snapshot *c)
{
	struct snapshot_client *cl = &c->client;

	cl->epoch++;
	client_part_unref(cl->part);
	cl->part = NULL;
	for (int i = 0; i < SNAPSHOT_READS; i++) {
		free(cl->slots[i].bytes);
		cl->slots[i] = (struct snapshot_slot){.state = SLOT_FREE};
	}
	cl->nwrites = 0;
}

static void client_fail(struct snapshot *c, int err, const char *text)
{
	struct snapshot_client *cl = &c->client;

	tally_log(TALLY_LOG_WARN, "snapshot transfer failed",
	    F_U64("from", cl->source), F_STR("reason", text),
	    F_STR("error", tally_err_name(err)), F_U64("bytes", cl->written),
	    F_END);
	metrics_add(METRIC_COPIES_FAILED, 1);
	/* The source must notice if its own store is corrupt, and on_full may
	 * delete files only for an intact replacement. */
	if (err == TALLY_ECORRUPT || (err == TALLY_EFULL && c->opts.on_full))
		cl->wants_verified = true;
	client_reset(c);
	client_move(c, SNAPSHOT_IDLE);
	cl->retry_ms =
	    tally_clock_mono_ms() +
	    (err == TALLY_EFULL ? c->opts.full_ms : SNAPSHOT_RETRY_MS);
}

static const char *client_reason(int err, const char *other)
{
	if (err == TALLY_EFULL)
		return "not enough disk space";
	return err == TALLY_ECORRUPT ? "the snapshot is corrupt" : other;
}

/* --- requests */

struct client_call {
	struct snapshot *owner;
	uint64_t epoch;
	unsigned slot;
};

static void client_call(struct snapshot *c, uint16_t type, unsigned slot,
    const struct tally_buf *body, transport_reply_fn cb)
{
	struct client_call *call = tally_new(struct client_call);
	const bool is_range = type == MSG_SNAPSHOT_READ;
	struct transport_call lc = {
	    .id = c->client.source,
	    .is_bulk = is_range,
	    .type = type,
	    .body = tally_buf_bytes(body),
	    .timeout_ms = type == MSG_SNAPSHOT_OPEN ? SNAPSHOT_OPEN_MS
						    : SNAPSHOT_RANGE_MS,
	    .cb = cb,
	    .arg = call,
	};

	*call = (struct client_call){c, c->client.epoch, slot};
	transport_call(c->opts.transport, &lc);
}

/* --- reading */

static void client_pump(struct snapshot *c);
static void client_check(struct snapshot *c);

struct client_write {
	struct job job;
	struct snapshot_part *part;
	uint64_t epoch;
	uint64_t offset;
	uint32_t len;
	uint8_t *bytes;
};

/* Delete the partial file. */
static void part_discard(struct snapshot *c)
{

	(void)unlink(data_dir_path(c->new_dir, "part").s);
}

static int on_write(struct job *j)
{
	struct client_write *w = list_of(j, struct client_write, job);
	struct snapshot_part *p = w->part;
	int err = tally_file_write_at(
	    p->fd, w->offset, tally_bytes(w->bytes, w->len), "", NULL);

	if (err == TALLY_EFULL)
		part_discard(j->arg);
	if (err)
		return err;
	/* Start writeback now to shorten the final sync. */
	(void)sync_file_range(
	    p->fd, (off_t)w->offset, (off_t)w->len, SYNC_FILE_RANGE_WRITE);
	return 0;
}

static void on_written(struct job *j)
{
	struct client_write *w = list_of(j, struct client_write, job);
	struct snapshot *c = j->arg;
	struct snapshot_client *cl = &c->client;
	const bool is_current = w->epoch == cl->epoch;
	uint32_t len = w->len;
	const int err = j->err;

	client_part_unref(w->part);
	free(w->bytes);
	free(w);
	if (!is_current)
		return;
	cl->nwrites--;
	if (err) {
		client_fail(
		    c, err, client_reason(err, "cannot write the file"));
		return;
	}
	cl->written += len;
	cl->progress_ms = tally_clock_mono_ms();
	atomic_store(&c->percent,
	    (unsigned)(cl->written * CLIENT_PERCENT / cl->offer.size));
	if (cl->written == cl->offer.size)
		client_check(c);
	else
		client_pump(c);
}

/* Write received ranges in order, so that the file has no holes. */
static void client_write_ready(struct snapshot *c)
{
	struct snapshot_client *cl = &c->client;
	bool more = true;

	while (more) {
		more = false;
		for (int i = 0; i < SNAPSHOT_READS; i++) {
			struct snapshot_slot *s = &cl->slots[i];
			struct client_write *w;

			if (s->state != SLOT_RECEIVED ||
			    s->offset != cl->received)
				continue;
			w = tally_new(struct client_write);
			w->job.run = on_write;
			w->job.done = on_written;
			w->part = cl->part;
			w->part->refs++;
			w->epoch = cl->epoch;
			w->offset = s->offset;
			w->len = s->len;
			w->bytes = s->bytes;
			*s = (struct snapshot_slot){.state = SLOT_FREE};
			cl->received += w->len;
			cl->nwrites++;
			snapshot_submit(c, SNAPSHOT_SHORT, &w->job);
			more = true;
		}
	}
}

static void on_range(int err, struct tally_bytes body, void *arg)
{
	struct client_call *call = arg;
	struct snapshot *c = call->owner;
	struct snapshot_client *cl = &c->client;
	struct snapshot_slot *s = &cl->slots[call->slot];
	const bool is_current = call->epoch == cl->epoch;

	free(call);
	if (!is_current)
		return;
	if (!err && body.len != s->len)
		err = TALLY_ECORRUPT;
	switch (err) {
	case 0:
		s->bytes = tally_alloc(body.len);
		memcpy(s->bytes, body.p, body.len);
		s->state = SLOT_RECEIVED;
		metrics_add(METRIC_SNAPSHOT_RECEIVED_BYTES, body.len);
		client_write_ready(c);
		client_pump(c);
		break;
	case TALLY_EAGAIN: /* transient: retry on the next tick */
	case TALLY_EUNKNOWN:
	case TALLY_EBUSY:
		s->state = SLOT_RETRY;
		break;
	default:
		client_fail(c, err, "the source no longer offers the snapshot");
	}
}

static void client_request(struct snapshot *c, unsigned slot)
{
	struct snapshot_slot *s = &c->client.slots[slot];
	struct msg_range m = {
	    .id = c->client.offer.id, .offset = s->offset, .len = s->len};
	struct tally_buf body = tally_buf(PART_ID_MAX);

	s->state = SLOT_REQUESTED;
	msg_range_encode(&m, &body);
	client_call(c, MSG_SNAPSHOT_READ, slot, &body, on_range);
	tally_buf_fini(&body);
}

static void client_pump(struct snapshot *c)
{
	struct snapshot_client *cl = &c->client;

	for (unsigned i = 0; i < SNAPSHOT_READS && cl->nwrites < SNAPSHOT_READS;
	     i++) {
		struct snapshot_slot *s = &cl->slots[i];
		uint64_t left = cl->offer.size - cl->requested;

		if (s->state != SLOT_FREE || left == 0)
			continue;
		s->offset = cl->requested;
		s->len = left < SNAPSHOT_READ_MAX ? (uint32_t)left
						  : SNAPSHOT_READ_MAX;
		cl->requested += s->len;
		client_request(c, i);
	}
}

/* --- verification and installation */

static void on_closed(int err, struct tally_bytes body, void *arg)
{
	(void)err; /* the source expires it anyway */
	(void)body;
	(void)arg;
}

static void client_release(struct snapshot *c)
{
	struct msg_range m = {.id = c->client.offer.id};
	struct transport_call lc = {.id = c->client.source,
	    .type = MSG_SNAPSHOT_CLOSE,
	    .timeout_ms = SNAPSHOT_RANGE_MS,
	    .cb = on_closed};
	struct tally_buf body = tally_buf(PART_ID_MAX);

	msg_range_encode(&m, &body);
	lc.body = tally_buf_bytes(&body);
	transport_call(c->opts.transport, &lc);
	tally_buf_fini(&body);
}

static void client_swap_unref(struct snapshot_swap *s)
{
	if (atomic_fetch_sub(&s->refs, 1) > 1)
		return;
	(void)pthread_mutex_destroy(&s->lock);
	free(s);
}

static void on_swapped(void *arg)
{
	struct snapshot *c = arg;
	struct snapshot_client *cl = &c->client;
	struct snapshot_swap *s = cl->swap;

	cl->swap = NULL;
	if (s->err) {
		client_fail(c, s->err, "cannot install the snapshot");
	} else {
		tally_log(TALLY_LOG_INFO, "snapshot installed",
		    F_U64("from", cl->source), F_U64("index", s->index),
		    F_U64("bytes", cl->offer.size),
		    F_I64("duration_ms", tally_clock_mono_ms() - cl->since_ms),
		    F_END);
		metrics_add(METRIC_COPIES_FETCHED, 1);
		client_release(c);
		cl->has_part = false;
		cl->wants_verified = false;
		client_reset(c);
		client_move(c, SNAPSHOT_IDLE);
	}
	client_swap_unref(s);
}

/* Runs on the apply thread or within apply_stop. */
static void on_swap(int err, uint64_t index, void *arg)
{
	struct snapshot_swap *s = arg;

	s->err = err;
	s->index = index;
	pthread_mutex_lock(&s->lock);
	if (s->owner) {
		if (!err && s->owner->opts.node)
			node_set_applied(s->owner->opts.node, index);
		transport_post(s->owner->opts.transport, on_swapped, s->owner);
	}
	pthread_mutex_unlock(&s->lock);
	client_swap_unref(s);
}

struct client_check {
	struct job job;
	struct snapshot_part *part;
};

static int check_publish(struct snapshot *c, int fd)
{
	const struct tally_path part = data_dir_path(c->new_dir, "part");
	struct store_state state;
	int err = store_copy_state(c->opts.store, part.s, true, &state);

	if (!err &&
	    (fsync(fd) < 0 ||
		rename(part.s, data_dir_path(c->new_dir, "data.mdb").s) < 0))
		err = tally_err_from_errno(errno);
	if (!err)
		err = tally_file_sync_dir(c->new_dir);
	(void)unlink(data_dir_path(c->new_dir, "part.id").s);
	return err;
}

static int on_check(struct job *j)
{
	struct client_check *k = list_of(j, struct client_check, job);
	int err;

	if (job_is_cancelled(&j->progress))
		return TALLY_EINTR;
	err = check_publish(j->arg, k->part->fd);
	/* After a failed sync the page cache cannot be trusted. */
	if (err && err != TALLY_EINTR)
		part_discard(j->arg);
	return err;
}

static void on_checked(struct job *j)
{
	struct client_check *k = list_of(j, struct client_check, job);
	struct snapshot *c = j->arg;
	struct snapshot_client *cl = &c->client;
	const int err = j->err;

	client_part_unref(k->part);
	free(k);
	if (cl->state != SNAPSHOT_CHECKING) /* shutting down */
		return;
	if (err) {
		client_fail(
		    c, err, client_reason(err, "cannot read or sync the file"));
		return;
	}
	client_move(c, SNAPSHOT_SWAPPING);
	cl->swap = tally_new(struct snapshot_swap);
	atomic_store(&cl->swap->refs, 2);
	(void)pthread_mutex_init(&cl->swap->lock, NULL);
	cl->swap->owner = c;
	apply_swap(c->opts.apply, on_swap, cl->swap);
}

static void client_check(struct snapshot *c)
{
	struct client_check *k = tally_new(struct client_check);

	client_move(c, SNAPSHOT_CHECKING);
	k->job.run = on_check;
	k->job.done = on_checked;
	k->part = c->client.part;
	k->part->refs++;
	snapshot_submit(c, SNAPSHOT_LONG, &k->job);
}

/* --- resuming */

struct client_prepare {
	struct job job;
	struct snapshot_part *part;
	uint64_t epoch;
	uint64_t source;
	struct msg_snapshot offer;
	uint64_t have;
};

/* part.id holds the le64 source id and its reply to MSG_SNAPSHOT_OPEN. */
static void part_id_encode(
    uint64_t source, const struct msg_snapshot *m, struct tally_buf *out)
{
	tally_buf_init(out, PART_ID_MAX);
	tally_buf_le64(out, source);
	msg_snapshot_encode(m, out);
}

static bool part_id_read(
    struct snapshot *c, uint64_t *out_source, struct msg_snapshot *out)
{
	int fd =
	    open(data_dir_path(c->new_dir, "part.id").s, O_RDONLY | O_CLOEXEC);
	uint8_t raw[PART_ID_MAX];
	ssize_t n = fd < 0 ? -1 : read(fd, raw, sizeof(raw));

	if (fd >= 0)
		(void)close(fd);
	if (n < 8)
		return false;
	*out_source = get_le64(raw);
	return msg_snapshot_decode(tally_bytes(raw + 8, (size_t)n - 8), out) ==
	       0;
}

/* Report whether the partial file is of the same snapshot,
 * from the same node. */
static bool part_matches_offer(const struct client_prepare *p)
{
	struct msg_snapshot old;
	uint64_t source;

	if (!part_id_read(p->job.arg, &source, &old) || source != p->source)
		return false;
	return old.id == p->offer.id && old.size == p->offer.size;
}

/* Find the resume offset. A partial file of another snapshot is truncated. */
static int prepare_have(struct client_prepare *p)
{
	struct snapshot *c = p->job.arg;
	struct tally_buf id;
	struct stat st;
	int err = 0;

	if (part_matches_offer(p) && fstat(p->part->fd, &st) == 0 &&
	    (uint64_t)st.st_size <= p->offer.size) {
		p->have = (uint64_t)st.st_size;
		return 0;
	}
	if (ftruncate(p->part->fd, 0) < 0)
		return tally_err_from_errno(errno);
	part_id_encode(p->source, &p->offer, &id);
	err = tally_file_put(c->new_dir, "part.id", tally_buf_bytes(&id));
	tally_buf_fini(&id);
	return err;
}

static int on_prepare(struct job *j)
{
	struct client_prepare *p = list_of(j, struct client_prepare, job);
	struct snapshot *c = j->arg;
	int err = 0;

	if (job_is_cancelled(&j->progress))
		err = TALLY_EINTR;
	else if (mkdir(c->new_dir, 0700) < 0 && errno != EEXIST)
		err = tally_err_from_errno(errno);
	if (!err) {
		p->part->fd = open(data_dir_path(c->new_dir, "part").s,
		    O_CREAT | O_RDWR | O_CLOEXEC, 0600);
		err = p->part->fd < 0 ? tally_err_from_errno(errno)
				      : prepare_have(p);
	}
	if (!err)
		err = snapshot_check_space(
		    c, c->new_dir, p->offer.size - p->have);
	if (err == TALLY_EFULL && c->opts.on_full && p->offer.is_verified) {
		c->opts.on_full(c->opts.arg);
		err = snapshot_check_space(
		    c, c->new_dir, p->offer.size - p->have);
	}
	if (err == TALLY_EFULL)
		part_discard(c);
	return err;
}

static void on_prepared(struct job *j)
{
	struct client_prepare *p = list_of(j, struct client_prepare, job);
	struct snapshot *c = j->arg;
	struct snapshot_client *cl = &c->client;
	const bool is_current = p->epoch == cl->epoch;
	uint64_t have = p->have;
	const int err = j->err;

	client_part_unref(p->part);
	free(p);
	if (!is_current)
		return;
	if (err) {
		client_fail(
		    c, err, client_reason(err, "cannot write the file"));
		return;
	}
	cl->requested = cl->received = cl->written = have;
	tally_log(TALLY_LOG_INFO, "fetching a snapshot",
	    F_U64("from", cl->source), F_U64("index", cl->offer.index),
	    F_U64("bytes", cl->offer.size), F_U64("have", have), F_END);
	client_move(c, SNAPSHOT_READING);
	if (have == cl->offer.size)
		client_check(c);
	else
		client_pump(c);
}

static void client_prepare(struct snapshot *c)
{
	struct client_prepare *p = tally_new(struct client_prepare);
	struct snapshot_client *cl = &c->client;

	client_move(c, SNAPSHOT_PREPARING);
	cl->has_part = true;
	cl->part = tally_new(struct snapshot_part);
	cl->part->fd = -1;
	cl->part->refs = 2;
	p->job.run = on_prepare;
	p->job.done = on_prepared;
	p->part = cl->part;
	p->epoch = cl->epoch;
	p->source = cl->source;
	p->offer = cl->offer;
	snapshot_submit(c, SNAPSHOT_SHORT, &p->job);
}

/* --- starting a transfer */

static void on_opened(int err, struct tally_bytes body, void *arg)
{
	struct client_call *call = arg;
	struct snapshot *c = call->owner;
	struct snapshot_client *cl = &c->client;
	const bool is_current = call->epoch == cl->epoch;
	char text[MSG_TEXT_MAX + 1];
	struct msg_snapshot m;

	free(call);
	if (!is_current)
		return;
	if (err) {
		msg_text(body, text);
		client_fail(c, err, *text ? text : tally_err_text(err));
		return;
	}
	err = msg_snapshot_decode(body, &m);
	if (!err && (m.size == 0 || m.size > store_map_bytes(c->opts.store) ||
			m.index < cl->want))
		err = TALLY_ECORRUPT;
	if (err) {
		client_fail(c, err, "the source offered an unusable snapshot");
		return;
	}
	cl->offer = m;
	client_prepare(c);
}

static void client_begin(struct snapshot *c, uint64_t leader_id, uint64_t index)
{
	struct snapshot_client *cl = &c->client;
	struct msg_snapshot want = {.index = index,
	    .is_verified = cl->wants_verified || c->opts.is_repair};
	struct tally_buf body = tally_buf(PART_ID_MAX);

	if (leader_id == cl->source)
		want.id = cl->offer.id;
	cl->epoch++;
	cl->source = leader_id;
	cl->want = index;
	cl->since_ms = tally_clock_mono_ms();
	cl->written = 0;
	client_move(c, SNAPSHOT_OPENING);
	msg_snapshot_encode(&want, &body);
	client_call(c, MSG_SNAPSHOT_OPEN, 0, &body, on_opened);
	tally_buf_fini(&body);
}

void snapshot_client_fetch(
    struct snapshot *c, uint64_t leader_id, uint64_t index)
{
	struct snapshot_client *cl = &c->client;
	int64_t now_ms = tally_clock_mono_ms();

	if ((cl->state == SNAPSHOT_OPENING || cl->state == SNAPSHOT_READING) &&
	    leader_id != cl->source &&
	    now_ms - cl->progress_ms > SNAPSHOT_MOVE_MS)
		client_fail(c, TALLY_EAGAIN, "the leader has changed");
	if (cl->state != SNAPSHOT_IDLE || now_ms < cl->retry_ms)
		return;
	if (apply_executed(c->opts.apply) < index)
		client_begin(c, leader_id, index);
	else if (c->opts.node) /* already installed; notify the Raft thread */
		node_set_applied(c->opts.node, apply_executed(c->opts.apply));
}

static int on_abandon(struct job *j)
{
	struct snapshot *c = j->arg;

	part_discard(c);
	(void)unlink(data_dir_path(c->new_dir, "part.id").s);
	return 0;
}

static void on_abandoned(struct job *j)
{
	free(j);
}

/* Delete an abandoned partial file. Using the worker for short jobs orders this
 * before the next transfer. */
static void client_abandon(struct snapshot *c)
{
	struct job *j = tally_new(struct job);

	c->client.has_part = false;
	c->client.source = 0;
	j->run = on_abandon;
	j->done = on_abandoned;
	snapshot_submit(c, SNAPSHOT_SHORT, j);
}

void snapshot_client_tick(struct snapshot *c, int64_t now_ms)
{
	struct snapshot_client *cl = &c->client;

	if (cl->state == SNAPSHOT_IDLE && cl->has_part &&
	    now_ms - cl->progress_ms > c->opts.keep_ms)
		client_abandon(c);
	if (cl->state != SNAPSHOT_READING)
		return;
	if (now_ms - cl->progress_ms > SNAPSHOT_STALL_MS) {
		client_fail(c, TALLY_ETIMEDOUT, "the transfer has stalled");
		return;
	}
	for (unsigned i = 0; i < SNAPSHOT_READS; i++)
		if (cl->slots[i].state == SLOT_RETRY)
			client_request(c, i);
}

void snapshot_client_open(struct snapshot *c)
{
	struct snapshot_client *cl = &c->client;

	cl->state = SNAPSHOT_IDLE;
	cl->has_part = true;
	cl->progress_ms = tally_clock_mono_ms();
	if (!part_id_read(c, &cl->source, &cl->offer))
		cl->source = 0;
}

void snapshot_client_close(struct snapshot *c)
{
	struct snapshot_client *cl = &c->client;
	struct snapshot_swap *s = cl->swap;

	client_reset(c);
	cl->state = SNAPSHOT_IDLE;
	cl->swap = NULL;
	if (!s)
		return;
	pthread_mutex_lock(&s->lock); /* on_swap may still run */
	s->owner = NULL;
	pthread_mutex_unlock(&s->lock);
	client_swap_unref(s);
}
