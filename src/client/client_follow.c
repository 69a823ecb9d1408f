// SPDX-License-Identifier: Apache-2.0
/* Publishing events, and following a watch or subscription across reconnects
 * and failover. */
#include <config.h>

#include "client/client_priv.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "wire/api/json.h"
#include "wire/api/resume.h"

enum {
	FOLLOW_TARGET_MAX = 8192,
	FOLLOW_LINE_MAX = 16 << 20,
	FOLLOW_OP_MAX = 32,
	FOLLOW_IDLE_MS = 30000, /* the server sends progress every 10 s */
	FOLLOW_RETRY_MS = 200,
	FOLLOW_RETRY_MAX_MS = 2000,
	FOLLOW_OUTAGE_MS = 3000, /* longer than a restart or an election */
};

struct follow {
	struct tally *t;
	struct tally_follow *f;
	struct tally_buf line;      /* incomplete line */
	int stop;                   /* last result of on_line */
	bool has_begun;             /* a stream was established */
	tally_msec outage_ms;       /* first refusal since data arrived, or 0 */
	bool has_reported;          /* that outage */
	struct tally_resume resume; /* deduplicates key changes */
	struct tally_backoff backoff;
};

/* Extract an unsigned member. Events embed arbitrary user JSON, which cJSON may
 * reject, so use the scanner in wire/api/json.h. */
static bool follow_number(
    struct tally_bytes line, const char *name, uint64_t *out)
{
	struct tally_buf text = tally_buf(FOLLOW_LINE_MAX);
	char *end;
	bool ok;

	ok = tally_json_find(line, name, &text) == 0 && text.len < 20 &&
	     *text.p >= '0' && *text.p <= '9';
	tally_buf_u8(&text, 0);
	if (ok && !text.err) {
		*out = strtoull((const char *)text.p, &end, 10);
		ok = *end == '\0';
	}
	tally_buf_fini(&text);
	return ok;
}

/* Copy the "op" member to buf and return it, or NULL if there is none. */
static const char *follow_op(
    struct tally_bytes line, char buf[FOLLOW_OP_MAX + 2])
{
	struct tally_buf text = tally_buf(FOLLOW_LINE_MAX);
	bool ok;

	ok = tally_json_find(line, "op", &text) == 0 && text.len > 2 &&
	     text.len <= FOLLOW_OP_MAX && *text.p == '"';
	if (ok) {
		memcpy(buf, text.p + 1, text.len - 2);
		buf[text.len - 2] = '\0';
	}
	tally_buf_fini(&text);
	return ok ? buf : NULL;
}

/* Handle one complete line. After a "lost" notice a subscription continues with
 * the oldest retained event, whereas a watch fails because the caller must
 * reread its keys. */
static int follow_line(struct follow *w)
{
	struct tally_follow *f = w->f;
	struct tally_bytes line = tally_buf_bytes(&w->line);
	char buf[FOLLOW_OP_MAX + 2];
	const char *op = follow_op(line, buf);
	bool is_lost = op && strcmp(op, "lost") == 0;
	bool is_progress = op && strcmp(op, "progress") == 0;
	const char *at = "revision";
	bool has_ended = op && strcmp(op, "ended") == 0, is_old = false;
	const bool is_notice = is_lost || is_progress || has_ended;
	uint64_t n = f->from;
	int err = 0;

	if (f->topic)
		at = is_lost ? "oldest" : "sequence";
	if (!has_ended && !follow_number(line, at, &n))
		err = TALLY_EIO;
	if (!err && !f->topic) /* keep reads monotonic after failover */
		tally_observe_revision(w->t, n);
	if (!err)
		f->from = n;
	if (!err && !f->topic && !is_notice) {
		f->from = n - 1; /* this revision may have more changes */
		is_old = tally_resume_had(&w->resume, n);
	}
	f->has_from = f->has_from || !err;
	if (!err && !is_old)
		err = w->stop =
		    f->on_line(&(struct tally_line){line, op}, f->arg);
	if (!err && is_lost && !f->topic)
		err = TALLY_ERANGE;
	tally_buf_reset(&w->line);
	return err;
}

static int on_part(struct tally_bytes part, void *arg)
{
	struct follow *w = arg;
	int err = 0;

	w->outage_ms = 0;
	w->has_reported = false;
	tally_backoff_reset(&w->backoff);
	while (!err && part.len > 0) {
		bool is_whole = tally_buf_line(&w->line, &part);

		err = w->line.err;
		if (!err && is_whole && w->line.len > 0)
			err = follow_line(w);
	}
	return err;
}

static void on_retry(int err, const char *reason, void *arg)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	struct follow *w = arg;

	if (err == TALLY_ECONN)
		return;
	if (!w->outage_ms)
		w->outage_ms = now_ms;
	if (!w->f->on_outage || !w->has_begun || w->has_reported ||
	    now_ms - w->outage_ms < FOLLOW_OUTAGE_MS)
		return;
	w->has_reported = true;
	w->f->on_outage(reason, w->f->arg);
}

static bool interrupted(void *arg)
{
	const struct follow *w = arg;

	return w->f->interrupted(w->f->arg);
}

static int follow_once(struct follow *w, struct tally_response *a)
{
	struct tally_follow *f = w->f;
	struct tally_request call = {.method = "GET",
	    .is_read = true,
	    /* The node must have applied the event to resume after. */
	    .linearizable = f->topic && f->has_from,
	    .deadline_ms = FOLLOW_IDLE_MS,
	    .on_retry = on_retry,
	    .interrupted = f->interrupted ? interrupted : NULL,
	    .arg = w};
	struct tally_buf target = tally_buf(FOLLOW_TARGET_MAX);
	int err;

	/* Progress lines provide a resume position even on an idle stream. */
	tally_buf_str(
	    &target, f->topic ? "/db/api/v1/events/subscribe?progress=10000"
			      : "/db/api/v1/watch?progress=10000");
	tally_target_add(&target, f->topic ? "topic" : "prefix",
	    f->topic ? tally_bytes_str(f->topic) : f->prefix);
	if (f->space)
		tally_target_add(&target, "space", tally_bytes_str(f->space));
	if (f->watches_ancestors)
		tally_buf_str(&target, "&ancestors=true");
	if (f->has_from)
		tally_buf_printf(&target, "&from=%" PRIu64, f->from);
	tally_buf_u8(&target, 0);
	tally_buf_reset(&w->line);
	tally_resume_begin(&w->resume, f->from);
	call.target = (const char *)target.p;
	err = target.err ? TALLY_ENAMETOOLONG
			 : tally_stream(w->t, &call, on_part, w, a);
	/* No line arrived: resume from the revision in the response header. */
	if (!f->has_from && a->revision && !f->topic) {
		f->from = a->revision;
		f->has_from = true;
	}
	tally_buf_fini(&target);
	return err;
}

/* Return true for errors that clear once a daemon or leader is available. */
static bool follow_is_transient(int err)
{
	return err == TALLY_ECONN || err == TALLY_ENOQUORUM ||
	       err == TALLY_EAGAIN || err == TALLY_EBUSY;
}

/* Back off before the next connection. Return 0 or TALLY_EINTR. */
static int follow_pause(struct follow *w)
{
	const struct tally_wait wait = {.deadline_ns = INT64_MAX,
	    .interrupted = w->f->interrupted,
	    .arg = w->f->arg};
	const unsigned ms =
	    tally_backoff_next(&w->backoff, tally_clock_mono_ns());

	return tally_wait_fd(&wait, -1, 0, (tally_nsec)ms * NS_PER_MS);
}

int tally_follow(
    struct tally *t, struct tally_follow *f, struct tally_response *a)
{
	struct follow w = {.t = t,
	    .f = f,
	    .backoff = {
		.first_ms = FOLLOW_RETRY_MS, .max_ms = FOLLOW_RETRY_MAX_MS}};
	uint64_t rollbacks = tally_rollbacks(t);
	int err = 0;

	tally_buf_init(&w.line, FOLLOW_LINE_MAX);
	/* Reconnect only if the stream was established at least once. */
	while (!w.stop && (!err || (w.has_begun && follow_is_transient(err)))) {
		if (err && follow_pause(&w)) {
			err = tally_fail(&a->error, TALLY_EINTR, "interrupted");
			break;
		}
		err = follow_once(&w, a);
		if (rollbacks != tally_rollbacks(t))
			err = tally_fail(&a->error, TALLY_ERANGE,
			    "the data at %s was rolled back or replaced",
			    tally_source(t));
		/* A refused certificate is an outage, since either side's file
		 * may be replaced soon. A refused API key has a status. */
		if (w.has_begun && err == TALLY_EAUTH && !a->status) {
			on_retry(err, a->error.text, &w);
			err = TALLY_ECONN;
		}
		w.has_begun |= !err || a->status / 100 == 2;
	}
	tally_buf_fini(&w.line);
	return w.stop ? w.stop : err;
}

int tally_publish(struct tally *t, const char *topic, struct tally_bytes lines,
    uint64_t *out_sequence, struct tally_errmsg *msg)
{
	struct tally_request call = {.method = "POST",
	    .body = lines,
	    .fence = t->fence,
	    .type = "application/octet-stream"};
	struct tally_response a = {0};
	struct tally_buf target = tally_buf(FOLLOW_TARGET_MAX);
	uint64_t sequence = 0;
	int err;

	tally_buf_str(&target, "/db/api/v1/events");
	tally_target_add(&target, "topic", tally_bytes_str(topic));
	tally_buf_u8(&target, 0);
	call.target = (const char *)target.p;
	err =
	    target.err ? TALLY_ENAMETOOLONG : tally_do_idempotent(t, &call, &a);
	if (!err &&
	    !follow_number(tally_buf_bytes(&a.body), "sequence", &sequence))
		err = TALLY_EUNKNOWN;
	if (err)
		(void)tally_fail(msg, err, "%s",
		    *a.error.text ? a.error.text : tally_err_text(err));
	else if (out_sequence)
		*out_sequence = sequence;
	tally_buf_fini(&target);
	tally_response_fini(&a);
	return err;
}
