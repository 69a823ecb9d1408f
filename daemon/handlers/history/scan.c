// SPDX-License-Identifier: Apache-2.0
/* The threads and limits of scans. */
#include <config.h>

#include "daemon/handlers/history/scan.h"

#include "daemon/handlers/handlers.h"

enum {
	SCANS_MAX = 8,
	PAGE_DEFAULT = 1000,
	PAGE_BYTES = 512 << 10,
	PAGE_MS = 1000,
};

struct scans {
	struct job_pool *pool;
	atomic_bool is_stopping;
};

static void on_init(struct host *h, void *state)
{
	((struct scans *)state)->pool = host_pool_new(h, "scan", SCANS_MAX, 0);
}

static void on_drain(struct host *h, void *state)
{
	(void)h;
	((struct scans *)state)->is_stopping = true;
}

const struct service scan_service = {.size = sizeof(struct scans),
    .init = on_init,
    .on = {[SERVICE_DRAIN] = on_drain}};

static void on_scanned(struct job *j)
{
	struct scan *s = list_of(j, struct scan, job);
	struct request *r = s->request;

	if (j->err) {
		r->msg = j->msg;
		request_finish(r, j->err == TALLY_EAUTH ? TALLY_EIO : j->err);
		return;
	}
	json_bool(&r->json, "more", s->has_more);
	request_finish(r, reply_json(r));
}

int scan_start(struct scan *s, struct request *r, uint64_t limit,
    int (*run)(struct job *j))
{
	int err;

	*s = (struct scan){.job = {.run = run, .done = on_scanned},
	    .all = host_state(r->host, &scan_service),
	    .request = r,
	    .left = page_size(limit, PAGE_DEFAULT, SCAN_PAGE_MAX),
	    .end_ms = tally_clock_mono_ms() + PAGE_MS};
	err = request_hold(r, SHARE_HISTORY_SCANS, 1, SCANS_MAX);
	if (err)
		return err;
	r->client.tenant = arena_copy(&r->arena, r->client.tenant);
	err = job_submit(s->all->pool, &s->job);
	if (err == TALLY_EBUSY)
		return request_fail(r, err,
		    "%d history and diff requests are in progress; try again",
		    SCANS_MAX);
	if (err)
		return request_fail(r, err, "%s", s->job.msg.text);
	(void)request_ref(r);
	return 0;
}

int scan_check(struct scan *s)
{
	if (!s->all->is_stopping)
		return s->request->out.err;
	return tally_fail(&s->job.msg, TALLY_EAGAIN, "this node is stopping");
}

bool scan_is_full(const struct scan *s)
{
	return !s->left || s->request->out.len >= PAGE_BYTES ||
	       tally_clock_mono_ms() >= s->end_ms;
}

void scan_begin_item(struct scan *s)
{
	s->left -= s->left > 0;
	json_object(&s->request->json, NULL);
}
