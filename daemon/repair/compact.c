// SPDX-License-Identifier: Apache-2.0
/* The compaction thread, which coordinates a compaction or serves a
 * coordinator. */
#include <config.h>

#include "daemon/repair/compact.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/repair/quarantine.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/disk_space.h"
#include "daemon/util/reserve.h"
#include "wire/record/entry.h"

enum {
	COMPACT_CALL_MS = 3600000,
	COMPACT_CATCH_UP_MS = 60000,
	COMPACT_REPLY_LEN = 32,
};

struct compact {
	struct compact_opts opts;
	pthread_t thread;

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t wake;
	bool is_stopping;
	struct compact_status status;
	struct transport_req *request; /* from a coordinator */
	bool has_reply;                /* to the call in progress */
	struct compact_member reply;
};

/* --- waiting */

static void on_reply(int err, struct tally_bytes body, void *arg)
{
	struct compact *c = arg;
	struct tally_reader r = tally_reader(body.p, err ? 0 : body.len);

	pthread_mutex_lock(&c->lock);
	c->reply.err = err;
	c->reply.bytes_before = rd_le64(&r);
	c->reply.bytes_after = rd_le64(&r);
	c->reply.log_bytes_before = rd_le64(&r);
	c->reply.log_bytes_after = rd_le64(&r);
	c->has_reply = true;
	pthread_cond_signal(&c->wake);
	pthread_mutex_unlock(&c->lock);
}

static struct compact_member compact_await_reply(struct compact *c)
{
	struct compact_member reply = {.err = TALLY_EINTR};

	pthread_mutex_lock(&c->lock);
	while (!c->has_reply && !c->is_stopping)
		pthread_cond_wait(&c->wake, &c->lock);
	if (c->has_reply)
		reply = c->reply;
	c->has_reply = false;
	pthread_mutex_unlock(&c->lock);
	return reply;
}

/* Returns false if the node is stopping. */
static bool compact_sleep(struct compact *c, int64_t ms)
{
	int64_t until_ns = tally_clock_mono_ns() + ms * NS_PER_MS;
	bool is_stopping;

	pthread_mutex_lock(&c->lock);
	while (!c->is_stopping &&
	       tally_cond_wait_until(&c->wake, &c->lock, until_ns))
		;
	is_stopping = c->is_stopping;
	pthread_mutex_unlock(&c->lock);
	return !is_stopping;
}

/* --- this node */

/* A spare receives no entries, so it must not wait for any. */
static bool compact_is_spare(struct compact *c)
{
	return cluster_self(c->opts.cluster).is_spare;
}

/* Wait until this node has applied what the cluster has committed by now. */
static void compact_catch_up(struct compact *c)
{
	int64_t since_ms = tally_clock_mono_ms();

	while (!compact_is_spare(c) &&
	       cluster_current_since(c->opts.cluster) < since_ms &&
	       tally_clock_mono_ms() - since_ms < COMPACT_CATCH_UP_MS &&
	       compact_sleep(c, CLUSTER_TICK_MS))
		;
}

static int on_writer_call(store_job_fn job, void *job_arg, void *arg)
{
	const struct compact *c = arg;

	return apply_call(c->opts.apply, job, job_arg);
}

/* Writes that wait for space take precedence over the copy, which occupies the
 * disk and keeps the store from reusing its pages. */
static int on_writer_check(void *arg)
{
	struct compact *c = arg;

	if (apply_stalled(c->opts.apply))
		return TALLY_EFULL;
	return compact_sleep(c, 0) ? 0 : TALLY_EINTR;
}

static int compact_store(struct compact *c)
{
	const struct store_writer writer = {on_writer_call, on_writer_check, c};
	const int err = store_compact(c->opts.store, &writer);

	if (err != TALLY_EFULL)
		return err;
	/* A node that was admitted again may still await their replacement. */
	if (apply_visible(c->opts.apply))
		quarantine_shrink(c->opts.data_dir);
	reserve_release(c->opts.reserve);
	return store_compact(c->opts.store, &writer);
}

static uint64_t compact_file_bytes(const struct compact *c)
{
	const struct tally_path path =
	    data_dir_path(c->opts.data_dir, "state/data.mdb");
	struct stat st;

	return stat(path.s, &st) == 0 ? (uint64_t)st.st_size : 0;
}

static uint64_t compact_log_bytes(const struct compact *c)
{
	return disk_space_of_files(data_dir_path(c->opts.data_dir, "raft").s);
}

static void on_marked(struct proposal *p)
{
	on_reply(p->err, tally_bytes(NULL, 0), p->arg);
	tally_buf_fini(&p->op);
	cmd_result_fini(&p->result);
	free(p);
}

/* libraft truncates its log only if there is an entry after the last snapshot.
 * Commit one without an effect, as far as the cluster is available. */
static void compact_mark_log(struct compact *c)
{
	const struct cmd op = {.type = CMD_FORMAT, .space = TALLY_SPACE_KEYS};
	struct proposal *p = tally_new(struct proposal);

	*p = (struct proposal){.on_done = on_marked, .arg = c};
	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(&op, &p->op);
	if (node_propose(c->opts.node, p))
		on_marked(p);
	if (compact_await_reply(c).err == 0 && c->opts.cluster &&
	    node_has_other_voters(c->opts.node))
		compact_catch_up(c);
}

static void on_log_compacted(
    int err, uint64_t first_index, uint64_t last_index, void *arg)
{
	(void)first_index;
	(void)last_index;
	on_reply(err, tally_bytes(NULL, 0), arg);
}

static int compact_log(struct compact *c)
{
	if (apply_stalled(c->opts.apply))
		return TALLY_EFULL;
	if (!compact_is_spare(c))
		compact_mark_log(c);
	if (!compact_sleep(c, 0))
		return TALLY_EINTR;
	node_compact_log(c->opts.node, on_log_compacted, c);
	return compact_await_reply(c).err;
}

/* The log comes first, because the copy of the store may need its space. On a
 * full disk it may be the reverse. The second truncation also deletes the
 * segment that the first one closed, which may hold purged values. */
static int compact_files(struct compact *c)
{
	const int log_err = compact_log(c);
	int err;

	if (log_err == TALLY_EINTR)
		return log_err;
	err = compact_store(c);
	if (err)
		return err;
	err = compact_log(c);
	return log_err ? err : 0;
}

static struct compact_member compact_self(struct compact *c)
{
	struct compact_member m = {.bytes_before = compact_file_bytes(c),
	    .log_bytes_before = compact_log_bytes(c)};

	m.err = compact_files(c);
	m.bytes_after = compact_file_bytes(c);
	m.log_bytes_after = compact_log_bytes(c);
	tally_log(m.err ? TALLY_LOG_WARN : TALLY_LOG_INFO,
	    "compaction finished",
	    F_STR("result", m.err ? tally_err_text(m.err) : "ok"),
	    F_U64("bytes_before", m.bytes_before),
	    F_U64("bytes_after", m.bytes_after),
	    F_U64("log_bytes_before", m.log_bytes_before),
	    F_U64("log_bytes_after", m.log_bytes_after), F_END);
	return m;
}

static void compact_serve(struct compact *c, struct transport_req *r)
{
	struct compact_member m = compact_self(c);
	uint8_t body[COMPACT_REPLY_LEN];

	put_le64(body, m.bytes_before);
	put_le64(body + 8, m.bytes_after);
	put_le64(body + 16, m.log_bytes_before);
	put_le64(body + 24, m.log_bytes_after);
	pthread_mutex_lock(&c->lock);
	c->request = NULL;
	pthread_mutex_unlock(&c->lock);
	transport_reply(r, m.err, tally_bytes(body, m.err ? 0 : sizeof(body)));
}

/* --- all members */

static struct compact_member compact_other(struct compact *c, uint64_t id)
{
	const struct transport_call call = {.id = id,
	    .type = MSG_COMPACT,
	    .timeout_ms = COMPACT_CALL_MS,
	    .cb = on_reply,
	    .arg = c};
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n = cluster_members(c->opts.cluster, members);

	for (size_t i = 0; i < n; i++)
		if (members[i].id == id &&
		    members[i].state != PEER_UNREACHABLE) {
			transport_call(c->opts.transport, &call);
			return compact_await_reply(c);
		}
	return (struct compact_member){.err = TALLY_EAGAIN};
}

/* Only this thread modifies the status while it is running. */
static void compact_coordinate(struct compact *c)
{
	struct compact_status *s = &c->status;
	const struct node_view v = node_view(c->opts.node);

	for (size_t i = 0, total = s->total; i < total; i++) {
		struct compact_member *m = &s->members[i],
				      result = {.err = TALLY_EINTR};

		if (compact_sleep(c, 0))
			result = m->id == v.id ? compact_self(c)
					       : compact_other(c, m->id);
		pthread_mutex_lock(&c->lock);
		m->err = result.err;
		m->bytes_before = result.bytes_before;
		m->bytes_after = result.bytes_after;
		m->log_bytes_before = result.log_bytes_before;
		m->log_bytes_after = result.log_bytes_after;
		s->is_running = ++s->done < total;
		pthread_mutex_unlock(&c->lock);
	}
}

static void *compact_main(void *arg)
{
	struct compact *c = arg;

	pthread_mutex_lock(&c->lock);
	while (!c->is_stopping || c->request) {
		struct transport_req *r = c->request;

		if (!r && !c->status.is_running) {
			pthread_cond_wait(&c->wake, &c->lock);
			continue;
		}
		pthread_mutex_unlock(&c->lock);
		if (r)
			compact_serve(c, r);
		else
			compact_coordinate(c);
		pthread_mutex_lock(&c->lock);
	}
	pthread_mutex_unlock(&c->lock);
	return NULL;
}

/* The caller holds c->lock. */
static bool compact_is_busy(const struct compact *c)
{
	return c->is_stopping || c->request || c->status.is_running;
}

static void compact_add(struct compact_status *s, uint64_t id, const char *name)
{
	struct compact_member *m = &s->members[s->total++];

	m->id = id;
	(void)snprintf(m->name, sizeof(m->name), "%.*s", MSG_NAME_MAX, name);
}

int compact_request(struct compact *c)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n = cluster_members(c->opts.cluster, members);
	const struct node_view v = node_view(c->opts.node);
	bool is_busy;

	pthread_mutex_lock(&c->lock);
	is_busy = compact_is_busy(c);
	if (!is_busy) {
		c->status = (struct compact_status){.is_running = true};
		for (size_t i = 0; i < n; i++)
			compact_add(&c->status, members[i].id, members[i].name);
		if (n == 0)
			compact_add(&c->status, v.id, c->opts.name);
		pthread_cond_signal(&c->wake);
	}
	pthread_mutex_unlock(&c->lock);
	return is_busy ? TALLY_EBUSY : 0;
}

void compact_on_request(struct compact *c, struct transport_req *r)
{
	int err = r->is_guest ? TALLY_EPERM : 0;

	pthread_mutex_lock(&c->lock);
	if (!err && compact_is_busy(c))
		err = TALLY_EBUSY;
	if (!err) {
		c->request = r;
		pthread_cond_signal(&c->wake);
	}
	pthread_mutex_unlock(&c->lock);
	if (err)
		transport_reply(r, err, tally_bytes(NULL, 0));
}

void compact_status(struct compact *c, struct compact_status *out)
{
	pthread_mutex_lock(&c->lock);
	*out = c->status;
	pthread_mutex_unlock(&c->lock);
}

struct compact *compact_start(const struct compact_opts *opts)
{
	struct compact *c = tally_new(struct compact);

	c->opts = *opts;
	(void)pthread_mutex_init(&c->lock, NULL);
	tally_cond_init(&c->wake);
	if (tally_thread_start(&c->thread, "compact", compact_main, c))
		tally_die("cannot start a thread", "compact", TALLY_ENOMEM);
	return c;
}

void compact_stop(struct compact *c)
{
	pthread_mutex_lock(&c->lock);
	c->is_stopping = true;
	pthread_cond_signal(&c->wake);
	pthread_mutex_unlock(&c->lock);
	(void)pthread_join(c->thread, NULL);
}

void compact_free(struct compact *c)
{
	(void)pthread_cond_destroy(&c->wake);
	(void)pthread_mutex_destroy(&c->lock);
	free(c);
}
