// SPDX-License-Identifier: Apache-2.0
/* Reading this node's logs. The audit trail is read from its files by one job
 * at a time, and the other logs from memory. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <sys/param.h>

#include "audit/audit.h"
#include "audit/audit_read.h"
#include "base/job.h"
#include "daemon/util/data_dir.h"
#include "wire/api/log_page.h"

enum {
	LOG_AUDIT = TALLY_LOG_NAMES, /* the last choice of the argument */
	DEFAULT_LINES = 100,
	PAGE_BYTES = 1 << 20, /* returned after a position */
	TAIL_BYTES = 4 << 20, /* searched for the most recent lines */
	WAITING_MAX = 64,     /* requests for the audit trail */
};

struct logs {
	struct audit_reader *audit;
	struct job_pool *pool; /* its one thread uses the reader */
};

/* Allocated in the arena of its request. */
struct reading {
	struct request *request;
	const struct logs_args *args;
	int level; /* minimum */
	uint64_t lines;
	size_t max;
	uint64_t position; /* of text */
	struct log_range range;
	struct tally_buf text;
	struct job job; /* for the audit trail */
};

static bool is_severe_enough(struct tally_bytes line, int minimum)
{
	static const char key[] = "\"level\":\"";
	const uint8_t *at =
	    minimum ? memmem(line.p, line.len, key, sizeof(key) - 1) : NULL;

	if (!at)
		return true;
	at += sizeof(key) - 1;
	line = tally_bytes(at, (size_t)(line.p + line.len - at));
	return tally_log_level_find(tally_bytes_cut(&line, '"')) >= minimum;
}

/* Return the offset in text of the first of the requested last lines. */
static size_t find_tail(const struct reading *g, struct tally_bytes text)
{
	size_t at = text.len;

	for (uint64_t left = g->lines; left && at;) {
		const uint8_t *newline = memrchr(text.p, '\n', at - 1);
		const size_t begin =
		    newline ? (size_t)(newline - text.p) + 1 : 0;

		if (!begin && g->position != g->range.begin)
			break; /* possibly the rest of an earlier line */
		left -= is_severe_enough(
		    tally_bytes(text.p + begin, at - begin), g->level);
		at = begin;
	}
	return at;
}

static int respond(struct reading *g)
{
	struct tally_bytes text = tally_buf_bytes(&g->text);
	struct request *r = g->request;
	struct log_page page = {g->range.begin, g->range.end, g->position, 0};

	if (g->text.err)
		return g->text.err;
	while (!g->args->has_size && text.len && text.p[text.len - 1] != '\n')
		text.len--;
	page.end = page.start + text.len;
	if (!g->args->has_from && text.len) {
		const size_t at = find_tail(g, text);

		page.start += at;
		text = tally_bytes(text.p + at, text.len - at);
	}
	if (r->headers.accepts_raw)
		log_page_put(&page, &r->out);
	while (g->level && text.len) {
		const struct tally_bytes line = tally_bytes_cut(&text, '\n');

		if (is_severe_enough(line, g->level))
			tally_buf_put(&r->out, line.p, line.len + 1);
	}
	tally_buf_put(&r->out, text.p, text.len);
	reply_header(r,
	    "X-Tally-Log-Start: %" PRIu64 "\r\nX-Tally-Log-End: %" PRIu64,
	    page.start, page.end);
	return reply_send(r, 200,
	    r->headers.accepts_raw ? REPLY_RAW : "application/x-ndjson");
}

/* --- The audit trail */

static int read_audit(struct job *j)
{
	struct reading *g = list_of(j, struct reading, job);

	return audit_reader_read(j->arg, &g->position, g->max, &g->text,
	    &g->range, &g->request->msg);
}

static void on_audit_read(struct job *j)
{
	struct reading *g = list_of(j, struct reading, job);

	request_finish(g->request, j->err ? j->err : respond(g));
}

static int queue_audit_read(struct reading *g)
{
	struct request *r = g->request;
	struct logs *s = host_state(r->host, &logs_service);

	if (g->args->has_level)
		return request_fail(r, TALLY_EINVAL,
		    "the audit log has no levels; omit \"level\"");
	g->job = (struct job){
	    .run = read_audit, .done = on_audit_read, .arg = s->audit};
	if (job_submit(s->pool, &g->job))
		return request_fail(r, TALLY_EBUSY,
		    "too many clients are reading the audit log; try again");
	(void)request_ref(r);
	return 0;
}

/* --- The operation */

static void on_request_free(struct request *r)
{
	struct reading *g = r->context;

	tally_buf_fini(&g->text);
}

int handle_logs(struct request *r, const struct logs_args *a)
{
	struct reading *g = r->context = arena_alloc(&r->arena, sizeof(*g));
	const uint64_t default_size = a->has_from ? PAGE_BYTES : TAIL_BYTES;

	*g = (struct reading){.request = r,
	    .args = a,
	    .lines = a->has_lines ? a->lines : DEFAULT_LINES,
	    .position = a->has_from ? MIN(a->from, LOG_TAIL - 1) : LOG_TAIL,
	    .max = a->has_size ? a->size : default_size};
	tally_buf_init(&g->text, TAIL_BYTES);
	r->on_free = on_request_free;
	r->is_quiet = true; /* or following the access log would feed it */
	if (a->has_size && !a->has_from)
		return request_reject(r, "size", "\"from\"");
	if (a->has_level)
		g->level = tally_log_level_find(tally_bytes_str(a->level));
	if (g->level < 0)
		return request_fail(r, TALLY_EINVAL,
		    "argument \"level\" must be debug, info, warning, error or critical");
	if (!a->has_from && !g->level)
		g->max = MIN(g->max, (g->lines + 1) * AUDIT_LINE_MAX);
	if (a->name == LOG_AUDIT)
		return queue_audit_read(g);
	g->range = log_recent_read(
	    (enum tally_log_name)a->name, &g->position, g->max, &g->text);
	return respond(g);
}

static void on_init(struct host *h, void *state)
{
	struct logs *s = state;

	s->pool = host_pool_new(h, "audit-read", 1, WAITING_MAX - 1);
	s->audit =
	    audit_reader_new(data_dir_path(h->opts.conf->data_dir, "audit").s);
}

static void on_close(struct host *h, void *state)
{
	struct logs *s = state;

	(void)h;
	audit_reader_free(s->audit);
}

const struct service logs_service = {
    .size = sizeof(struct logs),
    .init = on_init,
    .on = {[SERVICE_CLOSE] = on_close},
};
