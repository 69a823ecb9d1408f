// SPDX-License-Identifier: Apache-2.0
/* The life cycle of a blob transfer, and the deletion of blobs. */
#include <config.h>

#include "daemon/handlers/blob.h"

#include "daemon/metrics/metrics.h"

static void transfer_free(struct transfer *t)
{
	struct request *r = t->request;
	struct host *h = r->host;

	t->fini(t);
	--*t->count;
	metrics_sub(METRIC_BLOB_TRANSFERS, 1);
	request_unref(r);
	host_job_end(h);
}

static const char *failure_text(int err)
{
	switch (err) {
	case TALLY_ENOQUORUM:
		return "too few nodes could store the blob, so it was not "
		       "created; try again";
	case TALLY_ECORRUPT:
		return "a chunk of this blob is corrupt or missing, and no "
		       "node "
		       "has a valid copy";
	case TALLY_EAGAIN:
		return "a chunk of this blob is only on nodes that are "
		       "unreachable; try again";
	default:
		return "";
	}
}

int transfer_end(struct transfer *t, int err)
{
	struct request *r = t->request;

	http_req_on_gone(r->http, NULL, NULL);
	http_req_take_body(r->http, NULL, NULL);
	http_stream_on_writable(r->http, NULL, NULL);
	if (err && t->is_sending)
		http_stream_abort(r->http);
	else if (err)
		reply_error(r, err);
	t->is_over = true;
	if (!t->is_busy)
		transfer_free(t);
	return 0;
}

static void on_gone(struct http_req *req, void *arg)
{
	(void)req;
	(void)transfer_end(arg, 0);
}

/* Runs on a worker. */
static void on_run(struct blob *b, struct blob_job *job)
{
	struct transfer *t = list_of(job, struct transfer, task.job);

	t->err = t->run(b, t);
}

static void on_done(struct task *task)
{
	struct transfer *t = list_of(task, struct transfer, task.done);
	int err = t->err;

	t->is_busy = false;
	if (t->is_over) {
		transfer_free(t);
		return;
	}
	if (err)
		(void)request_fail(t->request, err, "%s", failure_text(err));
	else
		err = t->next(t);
	if (err)
		(void)transfer_end(t, err);
}

void transfer_submit(struct transfer *t, enum blob_kind kind,
    int (*run)(struct blob *b, struct transfer *t),
    int (*next)(struct transfer *t))
{
	t->is_busy = true;
	t->run = run;
	t->next = next;
	blob_submit(t->request->host->parts.blob, kind, &t->task.job);
}

int transfer_begin(struct transfer *t, struct request *r,
    const struct service *service, unsigned max,
    void (*fini)(struct transfer *t))
{
	unsigned *count = host_state(r->host, service);
	int err = host_check_serving(r->host,
	    r->op->kind == OP_WRITE ? TALLY_ENOQUORUM : TALLY_EAGAIN, &r->msg);

	if (err)
		return err;
	/* Slow remote clients must not starve the local mounts. */
	if (*count >= (http_req_peer(r->http)->is_unix ? max : max - max / 4))
		return request_fail(r, TALLY_EBUSY,
		    "%u blob transfers are already in progress; try again",
		    *count);
	*t = (struct transfer){.task = {.job.run = on_run, .done.run = on_done},
	    .request = request_ref(r),
	    .count = count,
	    .fini = fini};
	++*count;
	metrics_add(METRIC_BLOB_TRANSFERS, 1);
	host_job_begin(r->host);
	http_req_on_gone(r->http, on_gone, t);
	return 0;
}

int handle_blob_delete(struct request *r, const struct blob_delete_args *a)
{
	struct cmd cmd = {.type = CMD_DELETE, .flags = CMD_F_MUST_EXIST};

	(void)a;
	return propose_on_target(r, &cmd, reply_revision);
}
