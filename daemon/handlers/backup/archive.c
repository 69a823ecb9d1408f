// SPDX-License-Identifier: Apache-2.0
/* The state of the archive, and of the locations that this node maintains. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <stdlib.h>

#include "daemon/handlers/history/scan.h"
#include "daemon/recovery/scheduler.h"
#include "repo/restore/resolve.h"

enum { FLUSH_MS = 3000 };

int handle_archive_status(struct request *r)
{
	if (!r->host->parts.node)
		return request_fail(r, TALLY_EAGAIN, "the node is starting");
	scheduler_put_archive_status(r->host, reply_begin(r));
	return reply_json_line(r);
}

/* --- Accepting a loss. This is a job, because examining a volume can block. */

struct accept_call {
	struct job job;
	struct request *request;
	bool has_accepted;
};

static int run_accept(struct job *j)
{
	struct accept_call *call = list_of(j, struct accept_call, job);

	return scheduler_accept(
	    call->request->host, &call->has_accepted, &j->msg);
}

static void on_accepted(struct job *j)
{
	struct accept_call *call = list_of(j, struct accept_call, job);
	struct request *r = call->request;

	if (j->err) {
		r->msg = j->msg;
		request_finish(r, j->err);
		return;
	}
	json_str(reply_begin(r), "status", "ok");
	json_str(&r->json, "message",
	    call->has_accepted
		? "accepted the loss; now take a backup with `tally backup create`"
		: "this node misses neither a volume nor a backup, and was not rolled back");
	request_finish(r, reply_json_line(r));
}

int handle_backup_accept(struct request *r)
{
	struct accept_call *call = arena_alloc(&r->arena, sizeof(*call));
	int err = host_check_readable(r->host, &r->msg);

	if (err)
		return err;
	*call = (struct accept_call){
	    .job = {.run = run_accept, .done = on_accepted}, .request = r};
	return backup_submit(r, &call->job);
}

/* --- Ranges */

struct ranges {
	struct scan scan;
	bool verifies;
};

static int put_timeline(struct scan *s, struct repo *repo, struct catalog *c,
    const struct timeline_id *id)
{
	const struct conf *conf = s->request->host->opts.conf;
	const struct repo_scratch scratch = {
	    conf->data_dir, conf->min_free_bytes};
	struct json_writer *w = &s->request->json;
	struct timeline_inventory inventory = {.timeline.id = *id};
	int err = inventory_run(repo, c, &inventory, &s->job.msg);

	for (size_t i = 0; !err && i < inventory.range_count; i++) {
		const struct timeline_range *range = &inventory.ranges[i];

		json_object(w, NULL);
		/* Round inwards, so that a restore accepts both times. */
		json_time(w, "from", range->first_ns + NS_PER_MS - 1);
		json_time(w, "to", range->last_ns);
		json_u64(w, "first_revision", range->first);
		json_u64(w, "last_revision", range->last);
		json_end(w);
	}
	if (!err && list_of(s, struct ranges, scan)->verifies &&
	    inventory.range_count) {
		err = inventory_verify_archive(repo, c, &inventory, &scratch,
		    &(struct archive_totals){0}, &s->job.msg);
		if (err == TALLY_ECORRUPT) /* the retention worker reports and
					      repairs it */
			(void)!scheduler_run(s->request->host, LOCATION_ARCHIVE,
			    PASS_REQUESTED, &s->job.progress, NULL);
	}
	inventory_fini(&inventory);
	return err;
}

static int run_ranges(struct job *j)
{
	struct scan *s = list_of(j, struct scan, job);
	struct host *h = s->request->host;
	struct timeline_summary *list = NULL;
	struct catalog catalog = {0};
	struct repo *repo = NULL;
	size_t count;
	int err;

	/* The older ranges are valid even if the archive has fallen behind. */
	if (scheduler_flush_archive(h, FLUSH_MS, &j->msg) == TALLY_ENOTSUP)
		return TALLY_ENOTSUP;
	err = location_open(
	    h, LOCATION_ARCHIVE, false, &j->progress, &repo, &j->msg);
	if (!err)
		err = catalog_load_bases(repo, &catalog, &j->msg);
	count = err ? 0
		    : catalog_timelines(
			  &catalog, store_cluster_id(h->opts.store), &list);
	for (size_t i = 0; !err && i < count; i++)
		if (list[i].is_readable && list[i].branch == repo->opts.branch)
			err = put_timeline(s, repo, &catalog, &list[i].id);
	json_end(&s->request->json);
	free(list);
	catalog_fini(&catalog);
	repo_close(repo);
	return err;
}

int handle_archive_ranges(
    struct request *r, const struct archive_ranges_args *a)
{
	struct ranges *call = arena_alloc(&r->arena, sizeof(*call));

	call->verifies = a->verify;
	if (!r->host->parts.node)
		return request_fail(r, TALLY_EAGAIN, "the node is starting");
	json_array(reply_begin(r), "ranges");
	return scan_start(&call->scan, r, SCAN_PAGE_MAX, run_ranges);
}
