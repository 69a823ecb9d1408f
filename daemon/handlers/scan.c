// SPDX-License-Identifier: Apache-2.0
/* The threads and limits of scans, and the scan of the archive's ranges. */
#include <config.h>

#include "daemon/handlers/scan.h"

#include "daemon/handlers/handlers.h"
#include "daemon/recovery/past.h"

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

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	(void)msg;
	((struct scans *)state)->pool = host_pool_new(h, "scan", SCANS_MAX, 0);
	return 0;
}

static void on_drain(struct host *h, void *state)
{
	(void)h;
	((struct scans *)state)->is_stopping = true;
}

const struct service scan_service = {.size = sizeof(struct scans),
    .open = on_open,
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

/* --- The ranges of the archive */

static int on_range(const struct archive_range *range, void *arg)
{
	struct scan *s = arg;
	struct json_writer *w = &s->request->json;

	s->has_more = !s->left;
	if (s->has_more)
		return TALLY_EINTR;
	scan_begin_item(s);
	/* Round inwards, so that a restore accepts both times. */
	json_time(w, "from", range->first_ns + NS_PER_MS - 1);
	json_time(w, "to", range->last_ns);
	json_u64(w, "first_revision", range->first);
	json_u64(w, "last_revision", range->last);
	json_end(w);
	return w->buf->err;
}

static int run_ranges(struct job *j)
{
	struct scan *s = list_of(j, struct scan, job);
	struct archive archive;
	int err = past_open_archive(s->request->host, &archive, &j->msg);

	if (err)
		return err;
	err = archive_ranges(&archive, on_range, s, &j->msg);
	object_store_close(archive.objects);
	json_end(&s->request->json);
	return s->has_more ? 0 : err;
}

int handle_archive_ranges(struct request *r)
{
	if (!r->host->parts.node)
		return request_fail(r, TALLY_EAGAIN, "the node is starting");
	json_array(reply_begin(r), "ranges");
	return scan_start(arena_alloc(&r->arena, sizeof(struct scan)), r,
	    SCAN_PAGE_MAX, run_ranges);
}
