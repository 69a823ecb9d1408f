// SPDX-License-Identifier: Apache-2.0
/* Raises history_window, and finds its cause in the background.
 *
 * A survey reads the whole history. It runs only while the alarm is active, and
 * is repeated only if the history has changed, after a pause in proportion to
 * the time that the last one took. */
#include <config.h>

#include "daemon/status/history_alarm.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/duration.h"
#include "base/log.h"
#include "daemon/recovery/job_command.h"
#include "daemon/util/alarm.h"
#include "daemon/util/cluster_clock.h"
#include "fsm/history/history_usage.h"
#include "fsm/query.h"
#include "wire/api/name.h"
#include "wire/api/units.h"

enum {
	/* In multiples of the last survey's duration. */
	PAUSE_WITH_RESULT = 500,
	PAUSE_WITHOUT_RESULT = 20,
	RETRY_MS = 60000,
	GROWTH = 4, /* of the budget that is advised */
};

struct largest {
	struct history_usage usage;
	char tenant[TALLY_TENANT_MAX + 1];
};

struct history_alarm {
	struct job_pool *pool;
	struct job job;
	struct largest found; /* the job's */
	bool is_running;
	bool is_current; /* the alarm has not ended since the survey began */
	struct history_state surveyed;
	tally_msec began_ms; /* the job's while it runs */
	tally_msec ended_ms;
	struct largest largest;
};

/* --- The survey */

static int run_survey(struct job *j)
{
	struct history_alarm *a = list_of(j, struct history_alarm, job);
	struct host *h = j->arg;
	const uint64_t index = apply_executed(h->parts.apply);
	const tally_msec deadline_ms = tally_clock_mono_ms() + JOB_PATIENCE_MS;
	struct store_txn *t = NULL;
	struct tally_bytes name;
	int err;

	/* A read transaction shows only what has been committed. */
	apply_want(h->parts.apply, index);
	while (apply_visible(h->parts.apply) < index)
		if (!job_pause(j, deadline_ms))
			return TALLY_EAGAIN;
	a->began_ms = tally_clock_mono_ms();
	a->found = (struct largest){0};
	err =
	    history_find_largest(h->opts.store, &j->progress, &a->found.usage);
	if (err || !a->found.usage.bytes)
		return err;
	err = store_begin_read(h->opts.store, &t);
	if (!err)
		err = query_tenant_name(t, a->found.usage.tenant, &name);
	if (!err)
		memcpy(
		    a->found.tenant, name.p, MIN(name.len, TALLY_TENANT_MAX));
	store_abort(t);
	return err;
}

static void on_surveyed(struct job *j)
{
	struct history_alarm *a = list_of(j, struct history_alarm, job);

	a->is_running = false;
	a->ended_ms = tally_clock_mono_ms();
	if (!j->err && a->is_current)
		a->largest = a->found;
	if (j->err && j->err != TALLY_EINTR)
		tally_log(TALLY_LOG_WARN, "cannot find what fills the history",
		    F_STR("reason", tally_err_text(j->err)), F_END);
}

static bool is_survey_due(
    const struct history_alarm *a, const struct history_state *s)
{
	const tally_msec took_ms = a->ended_ms - a->began_ms + 1;
	const tally_msec paused_ms = tally_clock_mono_ms() - a->ended_ms;

	if (a->job.err)
		return paused_ms >= MAX(RETRY_MS, took_ms * PAUSE_WITH_RESULT);
	if (!a->is_current)
		return paused_ms >= took_ms * PAUSE_WITHOUT_RESULT;
	if (s->bytes == a->surveyed.bytes && s->removed == a->surveyed.removed)
		return false;
	return paused_ms >= took_ms * PAUSE_WITH_RESULT;
}

static void start_survey(struct history_alarm *a, const struct history_state *s)
{
	a->surveyed = *s;
	a->began_ms = tally_clock_mono_ms();
	a->is_running = a->is_current = true;
	if (job_submit(a->pool, &a->job))
		on_surveyed(&a->job);
}

/* --- The alarm */

static void raise_alarm(
    const struct history_state *s, const struct history_shortfall *f)
{
	const bool has_both = f->changes_ns && f->blobs_ns;
	char changes[32], blobs[32];

	tally_clock_rfc3339(history_reach_ns(f->changes_ns), changes);
	tally_clock_rfc3339(history_reach_ns(f->blobs_ns), blobs);
	alarm_raise(ALARM_HISTORY_WINDOW,
	    "undo%s reaches back only to %s%s%s instead of %s, because the history has used up its %s",
	    f->changes_ns ? "" : " of blobs", f->changes_ns ? changes : blobs,
	    has_both ? " and for blobs to " : "", has_both ? blobs : "",
	    tally_duration_format((double)s->max_age_s).text,
	    units_bytes((double)s->max_bytes).text);
}

bool history_alarm_update(struct host *h)
{
	struct history_alarm *a = host_state(h, &history_alarm_service);
	const bool has_data = !host_check_readable(h, NULL);
	const struct history_state s =
	    has_data ? apply_executed_history(h->parts.apply)
		     : (struct history_state){0};
	struct history_shortfall shortfall;

	if (!history_is_short(&s, cluster_clock_ns(), &shortfall)) {
		alarm_clear(ALARM_HISTORY_WINDOW);
		a->is_current = false;
		a->largest.usage.bytes = 0;
		return has_data;
	}
	raise_alarm(&s, &shortfall);
	if (!h->is_stopping && !a->is_running && is_survey_due(a, &s))
		start_survey(a, &s);
	return true;
}

/* --- The next step */

static bool is_short_without(struct history_state s, uint64_t bytes)
{
	struct history_shortfall unused;

	/* The margin allows for the age of the survey. */
	s.bytes -= MIN(s.bytes, bytes - bytes / 8);
	s.chunk_bytes = MIN(s.chunk_bytes, s.bytes);
	return history_is_short(&s, cluster_clock_ns(), &unused);
}

static void put_largest(const struct largest *l, const struct history_state *s,
    struct tally_buf *out)
{
	const struct tally_bytes path = {l->usage.path, l->usage.path_len};

	tally_buf_str(out, "; ");
	tally_name_quote(TALLY_SPACE_KEYS, path, out);
	tally_buf_printf(out, " of tenant %s uses the most, about %s",
	    l->tenant, units_bytes((double)l->usage.bytes).text);
	if (is_short_without(*s, l->usage.bytes))
		return;
	tally_buf_str(out,
	    "; if neither the keys nor the blobs at that path need undo, "
	    "you can instead discard their history with `tally history exclude ");
	tally_name_quote(TALLY_SPACE_KEYS, path, out);
	tally_buf_printf(out, " -t %s --yes`", l->tenant);
}

const char *history_alarm_action(
    struct host *h, bool shows_paths, struct arena *arena)
{
	const struct history_alarm *a = host_state(h, &history_alarm_service);
	const struct history_state s = apply_executed_history(h->parts.apply);
	const uint64_t mib =
	    GROWTH * howmany(MAX(s.bytes, s.max_bytes), UINT64_C(1) << 20);
	struct tally_buf text = tally_buf(SIZE_MAX);
	const char *action;

	tally_buf_printf(&text,
	    "%srun `tally history limits --bytes %" PRIu64
	    "%s`; every member needs that much disk space",
	    shows_paths ? "" : "an administrator can ",
	    mib % 1024 ? mib : mib / 1024, mib % 1024 ? "M" : "G");
	if (!shows_paths)
		tally_buf_str(&text,
		    "; an administrator also sees which directory uses the most");
	else if (a->largest.usage.bytes)
		put_largest(&a->largest, &s, &text);
	else
		tally_buf_str(&text,
		    "; the directory that uses the most is not known yet");
	action = text.err ? alarm_action(alarm_name(ALARM_HISTORY_WINDOW))
			  : arena_string(arena, tally_buf_bytes(&text));
	tally_buf_fini(&text);
	return action;
}

static void on_init(struct host *h, void *state)
{
	struct history_alarm *a = state;

	a->pool = host_pool_new(h, "history", 1, 1);
	a->job = (struct job){.run = run_survey, .done = on_surveyed, .arg = h};
}

const struct service history_alarm_service = {
    .size = sizeof(struct history_alarm), .init = on_init};
