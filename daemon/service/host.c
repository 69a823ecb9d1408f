// SPDX-License-Identifier: Apache-2.0
/* The API thread's mailbox, timers and service registry. */
#include <config.h>

#include "daemon/service/host.h"

#include <pthread.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/notify.h"
#include "daemon/metrics/metrics.h"
#include "daemon/service/routing.h"
#include "daemon/util/disk_watch.h"

enum {
	HOST_SERVICES_MAX = 48,
	HOST_POOLS_MAX = 16,
	HOST_TICK_MS = 200,
	HOST_CANCEL_MS = 6000, /* includes the archive's last writes */
};

struct host_impl {
	struct host host;
	const struct service *services[HOST_SERVICES_MAX];
	void *states[HOST_SERVICES_MAX];
	size_t service_count;
	struct job_pool *pools[HOST_POOLS_MAX];
	size_t pool_count;

	uv_async_t wake;
	uv_prepare_t prepare;
	uv_timer_t second, tick, give_up;
	struct routing *routing; /* NULL until host_connect */
	bool has_watchdog;

	struct store_txn *reader;
	bool is_reading; /* reader holds a snapshot */

	unsigned jobs;
	bool is_drained; /* no clients are left */
	void (*on_drained)(void *arg);
	void *drained_arg;

	pthread_mutex_t lock; /* protects the lists */
	struct list proposals;
	struct list tasks;
	struct list finished; /* struct job */
};

static struct host_impl *impl(struct host *h)
{
	return list_of(h, struct host_impl, host);
}

static void host_raise(struct host_impl *m, enum service_event event)
{
	if (event <= SERVICE_IDLE && !m->host.parts.node)
		return;
	for (size_t i = 0; i < m->service_count; i++)
		if (m->services[i]->on[event])
			m->services[i]->on[event](&m->host, m->states[i]);
}

int host_add(
    struct host *h, const struct service *service, struct tally_errmsg *msg)
{
	struct host_impl *m = impl(h);
	void *state = tally_alloc(service->size);

	tally_assert(m->service_count < HOST_SERVICES_MAX);
	m->services[m->service_count] = service;
	m->states[m->service_count++] = state;
	if (service->init)
		service->init(h, state);
	return service->open ? service->open(h, state, msg) : 0;
}

void *host_state(struct host *h, const struct service *service)
{
	struct host_impl *m = impl(h);
	size_t i = 0;

	while (i < m->service_count && m->services[i] != service)
		i++;
	tally_assert(i < m->service_count);
	return m->states[i];
}

/* --- Reading */

uint64_t host_revision(struct host *h)
{
	return h->parts.apply ? apply_visible_revision(h->parts.apply) : 0;
}

static void release_snapshot(struct host_impl *m)
{
	if (m->is_reading)
		store_reset(m->reader);
	m->is_reading = false;
}

int host_snapshot(struct host *h, uint64_t min_index, uint64_t min_revision,
    struct store_txn **out)
{
	struct host_impl *m = impl(h);
	int err = 0;

	if (m->is_reading &&
	    (store_state(m->reader)->applied_index < min_index ||
		store_state(m->reader)->revision < min_revision))
		release_snapshot(m);
	if (!m->is_reading)
		err = store_renew(m->reader);
	m->is_reading = !err;
	*out = m->reader;
	return err;
}

int host_snapshot_latest(struct host *h, struct store_txn **out)
{
	return host_snapshot(h, apply_visible(h->parts.apply), 0, out);
}

/* --- Proposals and the mailbox */

int host_propose(struct host *h, const struct cmd *cmd, struct proposal *p)
{
	int err;

	tally_buf_init(&p->op, CMD_ENTRY_MAX);
	cmd_encode(cmd, &p->op);
	err = p->op.err ? p->op.err : node_propose(h->parts.node, p);
	if (err) {
		tally_buf_fini(&p->op);
		p->err = err;
	}
	return err;
}

void host_proposal_fini(struct proposal *p)
{
	tally_buf_fini(&p->op);
	cmd_result_fini(&p->result);
}

void host_on_progress(void *arg)
{
	(void)uv_async_send(&impl(arg)->wake);
}

static void enqueue(struct host_impl *m, struct list *queue, struct list *node)
{
	pthread_mutex_lock(&m->lock);
	list_add_tail(queue, node);
	pthread_mutex_unlock(&m->lock);
	host_on_progress(&m->host);
}

void host_post(struct host *h, struct task *t)
{
	enqueue(impl(h), &impl(h)->tasks, &t->node);
}

void host_on_failed(struct proposal *p, void *arg)
{
	if (p->direct)
		p->on_done(p);
	else
		enqueue(impl(arg), &impl(arg)->proposals, &p->node);
}

void host_on_results(struct proposal_batch *b, void *arg)
{
	struct host_impl *m = impl(arg);
	struct list ours, *i;

	list_init(&ours);
	while ((i = list_pop(&b->proposals))) {
		struct proposal *p = list_of(i, struct proposal, node);

		if (p->direct)
			p->on_done(p);
		else
			list_add_tail(&ours, i);
	}
	free(b);
	if (list_empty(&ours))
		return;
	pthread_mutex_lock(&m->lock);
	list_splice_tail(&m->proposals, &ours);
	pthread_mutex_unlock(&m->lock);
	host_on_progress(arg);
}

static void run_mailbox(struct host_impl *m)
{
	struct list proposals, tasks, finished, *i;

	list_init(&proposals);
	list_init(&tasks);
	list_init(&finished);
	pthread_mutex_lock(&m->lock);
	list_splice_tail(&proposals, &m->proposals);
	list_splice_tail(&tasks, &m->tasks);
	list_splice_tail(&finished, &m->finished);
	pthread_mutex_unlock(&m->lock);
	host_raise(m, SERVICE_EXECUTED);
	while ((i = list_pop(&proposals))) {
		struct proposal *p = list_of(i, struct proposal, node);

		p->on_done(p);
	}
	while ((i = list_pop(&tasks))) {
		struct task *t = list_of(i, struct task, node);

		t->run(t);
	}
	while ((i = list_pop(&finished))) {
		struct job *j = list_of(i, struct job, node);

		j->done(j);
		host_job_end(&m->host);
	}
	host_raise(m, SERVICE_VISIBLE);
}

/* --- Life cycle */

static void on_wake(uv_async_t *handle)
{
	run_mailbox(handle->data);
}

static void on_prepare(uv_prepare_t *handle)
{
	/* A snapshot pins pages, so it must not be held during the sleep. */
	release_snapshot(handle->data);
	host_raise(handle->data, SERVICE_IDLE);
}

static void on_tick(uv_timer_t *handle)
{
	struct host_impl *m = handle->data;

	disk_watch_check(node_view(m->host.parts.node).disk_full);
	routing_tick(m->routing);
}

static void on_second(uv_timer_t *handle)
{
	struct host_impl *m = handle->data;

	metrics_tick(tally_clock_mono_ms(), tally_clock_real_ns());
	if (host_check_following(&m->host, NULL))
		host_raise(m, SERVICE_DETACHED);
	host_raise(m, SERVICE_SECOND);
	if (m->has_watchdog && !http_server_draining(m->host.http))
		(void)notify_send("WATCHDOG=1");
}

int host_new(const struct host_opts *opts, struct http_server *http,
    struct host **out, struct tally_errmsg *msg)
{
	struct host_impl *m = tally_new(struct host_impl);
	int err;

	*out = &m->host;
	m->host.opts = *opts;
	m->host.http = http;
	m->host.start_ns = tally_clock_mono_ns();
	m->has_watchdog = notify_watchdog_ms() != 0;
	list_init(&m->proposals);
	list_init(&m->tasks);
	list_init(&m->finished);
	(void)pthread_mutex_init(&m->lock, NULL);
	m->wake.data = m->prepare.data = m->second.data = m->tick.data = m;
	if (uv_async_init(opts->loop, &m->wake, on_wake))
		return tally_fail(
		    msg, TALLY_ENOMEM, "cannot set up the API event loop");
	(void)uv_prepare_init(opts->loop, &m->prepare);
	(void)uv_prepare_start(&m->prepare, on_prepare);
	(void)uv_timer_init(opts->loop, &m->tick);
	uv_unref((uv_handle_t *)&m->tick);
	(void)uv_timer_init(opts->loop, &m->second);
	(void)uv_timer_start(&m->second, on_second, MS_PER_S, MS_PER_S);
	metrics_tick(tally_clock_mono_ms(), tally_clock_real_ns());
	err = store_begin_read(opts->store, &m->reader);
	if (err)
		return tally_fail(
		    msg, err, "cannot read the store: %s", tally_err_text(err));
	store_reset(m->reader);
	return 0;
}

void host_connect(struct host *h, const struct host_parts *parts)
{
	struct host_impl *m = impl(h);

	h->parts = *parts;
	host_set_draining(h, h->is_draining);
	m->routing = routing_new(h);
	(void)uv_timer_start(&m->tick, on_tick, 0, HOST_TICK_MS);
	host_on_progress(h); /* results may already be waiting */
}

void host_job_begin(struct host *h)
{
	impl(h)->jobs++;
}

void host_job_end(struct host *h)
{
	struct host_impl *m = impl(h);

	if (--m->jobs == 0 && m->is_drained)
		m->on_drained(m->drained_arg);
}

void host_on_job_accepted(void *arg)
{
	host_job_begin(arg);
}

void host_on_job_finished(struct job *j, void *arg)
{
	enqueue(impl(arg), &impl(arg)->finished, &j->node);
}

struct job_pool *host_pool_new(
    struct host *h, const char *name, unsigned threads_max, unsigned queue_max)
{
	struct host_impl *m = impl(h);
	struct job_pool *pool =
	    job_pool_new(&(struct job_pool_opts){.name = name,
		.threads_max = threads_max,
		.queue_max = queue_max,
		.on_accepted = host_on_job_accepted,
		.on_finished = host_on_job_finished,
		.arg = h});

	tally_assert(m->pool_count < HOST_POOLS_MAX);
	m->pools[m->pool_count++] = pool;
	return pool;
}

static void on_give_up(uv_timer_t *handle)
{
	struct host_impl *m = handle->data;

	if (!m->jobs)
		return;
	tally_log(TALLY_LOG_WARN, "abandoning jobs that do not respond",
	    F_U64("jobs", m->jobs),
	    F_STR("hint", "a volume, such as that of backups, may be hung"),
	    F_END);
	m->host.has_stuck_jobs = true;
	m->on_drained(m->drained_arg);
}

static void on_http_drained(void *arg)
{
	struct host_impl *m = arg;

	m->is_drained = true;
	m->give_up.data = m;
	(void)uv_timer_init(m->host.opts.loop, &m->give_up);
	(void)uv_timer_start(&m->give_up, on_give_up, HOST_CANCEL_MS, 0);
	host_raise(m, SERVICE_CANCEL);
	for (size_t i = 0; i < m->pool_count; i++)
		job_pool_cancel(m->pools[i]);
	host_job_end(&m->host);
}

void host_drain(struct host *h, void (*on_drained)(void *arg), void *arg)
{
	struct host_impl *m = impl(h);

	m->on_drained = on_drained;
	m->drained_arg = arg;
	host_job_begin(h); /* ends with the HTTP server */
	host_raise(m, SERVICE_DETACHED);
	host_raise(m, SERVICE_DRAIN);
	http_server_drain(h->http, h->opts.conf->drain_timeout_s * MS_PER_S,
	    on_http_drained, m);
}

void host_free(struct host *h)
{
	struct host_impl *m;

	if (!h)
		return;
	m = impl(h);
	h->parts = (struct host_parts){0}; /* they have been freed */
	for (size_t i = 0; i < m->pool_count; i++)
		job_pool_stop(m->pools[i]);
	run_mailbox(m);
	host_raise(m, SERVICE_CLOSE);
	http_server_free(h->http);
	for (size_t i = 0; i < m->service_count; i++)
		free(m->states[i]);
	routing_free(m->routing);
	for (size_t i = 0; i < m->pool_count; i++)
		job_pool_free(m->pools[i]);
	store_abort(m->reader);
	(void)pthread_mutex_destroy(&m->lock);
	free(m);
}
