// SPDX-License-Identifier: Apache-2.0
/* Scrubbing and compaction on request. Both run on threads of their own, whose
 * status is polled while clients wait. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <sys/param.h>

#include "daemon/recovery/scheduler.h"
#include "daemon/repair/compact.h"
#include "daemon/repair/scrub.h"
#include "daemon/util/alarm.h"

enum { MAINTENANCE_POLL_MS = 20 };

/* The part of the status that all jobs share. */
struct progress {
	bool has_started, is_running;
	uint64_t done, total;
	int err;
	struct tally_errmsg message;
};

/* Fill *p, and add the job's own members to the open object. */
typedef void (*describe_fn)(
    struct host *h, struct progress *p, struct json_writer *out);

struct waiter {
	struct list node;
	struct request *request;
	describe_fn describe;
};

struct maintenance {
	struct list waiters;
	uv_timer_t timer;
};

static void describe_scrub(
    struct host *h, struct progress *p, struct json_writer *out)
{
	const char *finding = scheduler_scrub_finding(h);
	char reason[ALARM_MESSAGE_MAX + 1];
	struct scrub_status s;
	uint64_t lost;

	scrub_status(h->parts.scrub, &s);
	lost = blob_check_lost(&s.chunks);
	*p = (struct progress){.has_started = s.number > 0,
	    .is_running = s.is_running || !finding,
	    .done = s.records + s.chunks.chunks,
	    .total = MAX(s.records, s.records_total) + s.chunks_total,
	    .err = s.err};
	if (!p->err && lost)
		p->err = TALLY_ECORRUPT;
	json_u64(out, "records", s.records);
	json_u64(out, "chunks", s.chunks.chunks);
	json_u64(out, "corrupt_chunks", s.chunks.corrupt);
	json_u64(out, "repaired_chunks", s.chunks.repaired);
	json_u64(out, "lost_history_chunks", s.chunks.lost_past);
	if (s.err == TALLY_ECORRUPT && alarm_get(ALARM_CORRUPT, reason))
		(void)tally_fail(&p->message, 0,
		    "%s; the last resort is to stop tallyd and run `tally recover -D %s`",
		    reason, h->opts.conf->data_dir);
	else if (s.err)
		(void)tally_fail(&p->message, 0, "the scrub failed: %s",
		    tally_err_text(s.err));
	else if (lost)
		(void)tally_fail(&p->message, 0,
		    "%" PRIu64
		    " chunks are corrupt or missing, and no reachable member has them; "
		    "`tally blob lost` lists the blobs",
		    lost);
	else if (s.chunks.unstored)
		p->err = blob_fail_unstored(&s.chunks, &p->message);
	else if (finding && *finding)
		p->err = tally_fail(&p->message, TALLY_ECORRUPT,
		    "the store is intact, but %s; see `tally backup status`",
		    finding);
	else
		(void)tally_fail(&p->message, 0,
		    "verified %" PRIu64 " records and %" PRIu64
		    " chunks; repaired %" PRIu64 " chunks%s",
		    s.records, s.chunks.chunks, s.chunks.repaired,
		    s.chunks.lost_past
			? "; some that only the history retains are lost"
			: "");
}

/* Explain the failure of a member, in a constant or in *buf. The sizes are this
 * node's, since the members hold the same data. */
static const char *compact_reason(
    struct host *h, int err, struct tally_errmsg *buf)
{
	switch (err) {
	case TALLY_EFULL:
		(void)tally_fail(buf, err,
		    "a copy of the live data does not fit on its disk, where %" PRIu64
		    " MiB must be free; free space%s",
		    /* Include the slack of the copy. */
		    (apply_view(h->parts.apply).live_bytes >> 20) + 2,
		    apply_history(h->parts.apply).bytes >> 20
			? ", or shrink the history with `tally history purge PATH` or `tally history limits --bytes SIZE`"
			: " outside the store");
		return buf->text;
	case TALLY_ENOMEM:
		(void)tally_fail(buf, err,
		    "the copy needs another %" PRIu64
		    " MiB of address space; " STORE_MAP_ADVICE,
		    store_map_bytes(h->opts.store) >> 20);
		return buf->text;
	case TALLY_EBUSY:
		return "another compaction, a backup or a snapshot transfer is running; try again";
	case TALLY_ETOOBIG:
		return "clients write faster than the copy can follow, so its store is unchanged; try again when the cluster is less busy";
	case TALLY_ESTALE:
		return "the copy differed from its store and was discarded; check the store with `tally scrub`, and report this as a bug if it is intact";
	case TALLY_EAGAIN:
	case TALLY_EUNKNOWN:
		return "it is unreachable or could not write the copy; check its log";
	case TALLY_ECORRUPT:
		return "its store is corrupt; see `tally doctor`";
	default:
		return tally_err_text(err);
	}
}

static void describe_compact(
    struct host *h, struct progress *p, struct json_writer *out)
{
	const struct compact_member *failed = NULL;
	uint64_t before = 0, after = 0, log_before = 0, log_after = 0;
	struct tally_errmsg reason;
	struct compact_status s;
	size_t compacted = 0;

	compact_status(h->parts.compact, &s);
	*p = (struct progress){.has_started = s.total > 0,
	    .is_running = s.is_running,
	    .done = s.done,
	    .total = s.total};
	json_array(out, "members");
	for (size_t i = 0; i < s.done; i++) {
		const struct compact_member *m = &s.members[i];

		json_object(out, NULL);
		json_u64_str(out, "id", m->id);
		json_str(out, "name", m->name);
		if (m->err) {
			json_str(
			    out, "error", compact_reason(h, m->err, &reason));
			failed = failed ? failed : m;
		} else {
			json_u64(out, "bytes_before", m->bytes_before);
			json_u64(out, "bytes_after", m->bytes_after);
			json_u64(out, "log_bytes_before", m->log_bytes_before);
			json_u64(out, "log_bytes_after", m->log_bytes_after);
			log_before += m->log_bytes_before;
			log_after += m->log_bytes_after;
			before += m->bytes_before;
			after += m->bytes_after;
			compacted++;
		}
		json_end(out);
	}
	json_end(out);
	/* A transient code would make clients repeat the whole compaction. */
	if (failed)
		p->err = tally_fail(&p->message,
		    failed->err == TALLY_EFULL ? TALLY_EFULL : TALLY_EMEMBER,
		    "compacted %zu of %zu stores; cannot compact %s: %s",
		    compacted, s.total, failed->name,
		    compact_reason(h, failed->err, &reason));
	else
		(void)tally_fail(&p->message, 0,
		    "compacted %zu of %zu stores from %" PRIu64 " to %" PRIu64
		    " bytes (each retains %" PRIu64
		    " bytes of history), and their logs from %" PRIu64
		    " to %" PRIu64,
		    compacted, s.total, before, after,
		    h->parts.apply ? apply_history(h->parts.apply).bytes : 0,
		    log_before, log_after);
}

static const char *job_state(const struct progress *p)
{
	if (!p->has_started)
		return "idle";
	if (p->is_running)
		return "running";
	return p->err ? "failed" : "done";
}

static void describe_job(
    struct request *r, describe_fn describe, struct progress *p)
{
	tally_buf_reset(&r->out);
	describe(r->host, p, reply_begin(r));
	json_str(&r->json, "state", job_state(p));
	json_u64(&r->json, "done", p->done);
	json_u64(&r->json, "total", p->total);
	json_str(&r->json, "message",
	    p->has_started ? p->message.text
			   : "not requested since the node started");
	(void)json_finish_line(&r->json);
}

static int reply_status(struct request *r, describe_fn describe)
{
	struct progress p;
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (err)
		return err;
	describe_job(r, describe, &p);
	return reply_json(r);
}

/* --- waiting */

static void waiter_end(struct waiter *w, int err)
{
	list_del(&w->node);
	http_req_on_gone(w->request->http, NULL, NULL);
	request_finish(w->request, err);
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	waiter_end(arg, 0);
}

static void on_timer(uv_timer_t *timer)
{
	struct maintenance *m = timer->data;

	list_each_safe(i, next, &m->waiters)
	{
		struct waiter *w = list_of(i, struct waiter, node);
		struct request *r = w->request;
		struct progress p;

		describe_job(r, w->describe, &p);
		if (p.is_running)
			continue;
		http_req_on_gone(r->http, NULL, NULL);
		waiter_end(w, p.err
				  ? request_fail(r, p.err, "%s", p.message.text)
				  : reply_json(r));
	}
	if (list_empty(&m->waiters))
		(void)uv_timer_stop(timer);
}

static void on_drain(struct host *h, void *state)
{
	struct maintenance *m = state;

	(void)h;
	while (!list_empty(&m->waiters)) {
		struct waiter *w =
		    list_of(m->waiters.next, struct waiter, node);

		waiter_end(w, request_fail(w->request, TALLY_EAGAIN,
				  "the node is stopping"));
	}
}

static void on_init(struct host *h, void *state)
{
	struct maintenance *m = state;

	list_init(&m->waiters);
	(void)uv_timer_init(h->opts.loop, &m->timer);
	m->timer.data = m;
}

const struct service maintenance_service = {
    .size = sizeof(struct maintenance),
    .init = on_init,
    .on = {[SERVICE_DRAIN] = on_drain},
};

/* Respond now, or when the job has finished. */
static int reply_job(struct request *r, describe_fn describe, bool wait)
{
	struct maintenance *m = host_state(r->host, &maintenance_service);
	struct waiter *w;

	if (!wait)
		return reply_status(r, describe);
	w = arena_alloc(&r->arena, sizeof(*w));
	*w = (struct waiter){.request = request_ref(r), .describe = describe};
	list_add_tail(&m->waiters, &w->node);
	http_req_on_gone(r->http, on_gone, w);
	(void)uv_timer_start(
	    &m->timer, on_timer, MAINTENANCE_POLL_MS, MAINTENANCE_POLL_MS);
	return 0;
}

/* --- handlers */

int handle_scrub(struct request *r, const struct scrub_args *a)
{
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (err)
		return err;
	scrub_request(r->host->parts.scrub);
	scheduler_scrub(r->host);
	return reply_job(r, describe_scrub, !a->has_wait || a->wait);
}

int handle_scrub_status(struct request *r)
{
	return reply_status(r, describe_scrub);
}

int handle_compact(struct request *r, const struct compact_args *a)
{
	int err = host_check_serving(r->host, TALLY_EAGAIN, &r->msg);

	if (err)
		return err;
	if (compact_request(r->host->parts.compact))
		return request_fail(
		    r, TALLY_EBUSY, "a compaction is already running");
	return reply_job(r, describe_compact, !a->has_wait || a->wait);
}

int handle_compact_status(struct request *r)
{
	return reply_status(r, describe_compact);
}
