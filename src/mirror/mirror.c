// SPDX-License-Identifier: Apache-2.0
/*
 * The main loop of a mirror. It fetches the prefix, requests a turn, tries the
 * version, reports, and waits for a change:
 *
 *   staged -> turn granted -> checked -> switched -> reloaded -> healthy
 *                                |                      |           |
 *                             rejected                  +-> rolled back
 *
 * 1. The target only receives files of a complete, synced copy of one revision
 *    that has passed the check (fetch.c, candidate.c).
 * 2. On a healthy host, the old files are retained until the new ones are
 *    healthy too. A mirror that starts after an interrupted switch or trial
 *    restores them before using the network (layout.c). A host that was not
 *    healthy retains the version, and gives no verdict on it (trial.c).
 * 3. No error removes the current files. Another cluster or tenant, an older
 *    revision and an absent prefix are errors.
 * 4. The watch is only a hint. Each fetch is linearizable and complete, and one
 *    is made periodically, which also undoes local changes.
 * 5. A host without files cannot wait out a halt. It reads the last good
 *    version from the history, and tries that like any other, but without
 *    a turn.
 */
#include <config.h>

#include "mirror/mirror_priv.h"

#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cjson/cJSON.h>

#include "base/json_reader.h"
#include "base/mem.h"
#include "base/notify.h"
#include "client/call.h"

enum {
	QUIET_MS = 400,      /* a burst of writes has ended */
	BURST_MAX_MS = 5000, /* fetch even if it has not */
	RESYNC_MS = 300000,
	LONG_FETCH_MS = 2000, /* reports continue after this */
	RETRY_FIRST_MS = 250,
	RETRY_CHEAP_MS = 3000, /* at most, unless a fetch has begun */
	RETRY_MAX_MS = 30000,
	REPORT_RETRY_MS = 1000,
	REPORT_HURRIED_MS = 2000, /* deadline, also during a shutdown */
	ONCE_WAIT_MS = 600000,    /* for a turn, or for a busy node */
	TICK_MS = 50,
};

static volatile sig_atomic_t is_stopping;

static void on_signal(int sig)
{
	(void)sig;
	is_stopping = 1;
}

bool mirror_is_stopping(void *arg)
{
	(void)arg;
	return is_stopping;
}

/* Return the first problem before limit, or NULL. */
static const struct mirror_problem *first_problem(
    const struct mirror *m, enum mirror_problem_id limit)
{
	for (unsigned i = 0; i < limit; i++)
		if (m->problems[i].err)
			return &m->problems[i];
	return NULL;
}

static void notify_status(const struct mirror *m)
{
	const struct mirror_problem *p = first_problem(m, PROBLEMS);
	char text[ROLLOUT_TEXT_MAX + 1], *status;

	rollout_copy_text(
	    text, sizeof(text), tally_bytes_str(p ? p->msg.text : "current"));
	status = tally_format("STATUS=" ROLLOUT_VERSION_FORMAT ": %s",
	    layout_version(&m->layout.current), text);
	(void)notify_send(status);
	free(status);
}

void mirror_announce(struct mirror *m, const char *text)
{
	m->opts.on_event(
	    0, layout_version(&m->layout.current), text, m->opts.arg);
	notify_status(m);
}

void mirror_set_problem(
    struct mirror *m, enum mirror_problem_id id, int err, const char *text)
{
	struct mirror_problem *p = &m->problems[id];

	if (err == p->err && (!err || strcmp(text, p->msg.text) == 0))
		return;
	p->err = tally_fail(&p->msg, err, "%s", err ? text : "");
	if (id < PROBLEM_WAITING)
		m->report_ms = 0;
	/* With --once, the caller reports the problem that remains. */
	if (err && err != TALLY_EINTR &&
	    (!m->opts.is_once || err == TALLY_ELOCKED))
		m->opts.on_event(err, 0, text, m->opts.arg);
	notify_status(m);
}

void mirror_retry(struct mirror *m, int err, const char *text)
{
	m->sync_backoff.max_ms =
	    m->fetch.revision ? RETRY_MAX_MS : RETRY_CHEAP_MS;
	m->sync_ms =
	    tally_clock_mono_ms() +
	    tally_backoff_next(&m->sync_backoff, tally_clock_mono_ns());
	*m->candidate.name = '\0';
	layout_prune(&m->layout, NULL);
	mirror_set_problem(m, PROBLEM_SYNC, err, text);
}

/* --- Reports */

static void put_version(struct call *call, const char *name, uint64_t version)
{
	char text[17];

	(void)snprintf(text, sizeof(text), ROLLOUT_VERSION_FORMAT, version);
	if (version)
		call_put_text(call, name, text);
}

/* Append at most the last bytes of a path, or the first of a message. */
static void put_clipped(
    struct call *call, const char *name, const char *text, bool is_path)
{
	const size_t len = strlen(text), n = MIN(len, ROLLOUT_TEXT_MAX);

	call_put(call, name, tally_bytes(text + (is_path ? len - n : 0), n));
}

static bool is_fetched_version_proven(const struct mirror *m)
{
	return !m->layout.state.is_unproven && m->fetch.version &&
	       m->fetch.version == layout_version(&m->layout.current);
}

static void describe(const struct mirror *m, bool is_last, struct call *call)
{
	const struct mirror_problem *p = first_problem(m, PROBLEM_WAITING);
	uint64_t candidate = layout_version(&m->candidate);
	const char *state = candidate ? "waiting" : "idle";
	char host[ROLLOUT_NAME_MAX + 1] = {0};

	if (m->rejected) {
		candidate = m->rejected;
		state = "failed";
	} else if (m->trying) {
		candidate = m->trying;
		state = "trying";
	}
	(void)gethostname(host, sizeof(host) - 1);
	call_put_text(call, "prefix", m->opts.prefix);
	call_put_text(call, "space", tally_space_name(m->opts.space));
	call_put_text(call, "host", *host ? host : "unnamed");
	put_clipped(call, "directory", m->layout.target.path.s, true);
	call_put_text(call, "state", state);
	call_put_text(call, "stopped", is_last ? "true" : "false");
	put_version(call, "version", layout_version(&m->layout.current));
	put_version(call, "candidate", candidate);
	if (m->opts.is_canary)
		call_put_text(call, "canary", "true");
	if (!p && !candidate && is_fetched_version_proven(m))
		call_put_number(call, "good_at", m->fetch.revision);
	if (p)
		put_clipped(call, "error", p->msg.text, false);
	call_put_number(call, "limit", m->opts.limit);
	call_put_number(call, "instance", m->layout.instance);
	call_put_number(call, "lease", (uint64_t)m->opts.lease_ms / MS_PER_S);
}

/* Resuming the rollout is the operator's request to try again. */
static void take_resumption(struct mirror *m, uint64_t resumed)
{
	struct layout_state *s = &m->layout.state;

	if (resumed <= s->resumed || (m->trying && m->rejected))
		return;
	s->resumed = resumed;
	s->revision = 0;
	(void)layout_save_state(&m->layout, NULL);
	if (m->trying || !first_problem(m, PROBLEM_WAITING))
		return;
	trial_reject(m, 0, false, NULL);
	m->sync_ms = m->service_ms = 0;
}

static enum rollout_verdict take_response(
    struct mirror *m, const struct tally_buf *body)
{
	cJSON *json = json_parse(body);
	const char *word = json_get_str(json, "verdict");
	const char *good = json_get_str(json, "good");
	const int verdict =
	    word ? op_choice(ROLLOUT_VERDICTS, tally_bytes_str(word)) : -1;
	const uint32_t interval_ms =
	    (uint32_t)MAX(json_get_u64(json, "interval_ms"), TICK_MS);

	m->report_ms =
	    tally_clock_mono_ms() +
	    (m->trying || verdict == ROLLOUT_PROCEED
		    ? MIN(m->opts.lease_ms / 4, 5 * MS_PER_S)
		    : interval_ms - randombytes_uniform(interval_ms / 4));
	m->good = good ? strtoull(good, NULL, 16) : 0;
	m->good_at = json_get_u64(json, "good_at");
	take_resumption(m, json_get_u64(json, "resumed"));
	cJSON_Delete(json);
	return verdict < 0 ? ROLLOUT_NONE : (enum rollout_verdict)verdict;
}

enum rollout_verdict mirror_report(
    struct mirror *m, enum mirror_report_kind kind)
{
	const bool is_last = kind == REPORT_LAST;
	struct tally_request request = {
	    .interrupted = is_last ? NULL : mirror_is_stopping,
	    .deadline_ms =
		kind == REPORT_HURRIED || is_stopping ? REPORT_HURRIED_MS : 0};
	struct tally_response response = {0};
	enum rollout_verdict verdict = ROLLOUT_NONE;
	struct tally_errmsg *msg = &response.error;
	struct call call;
	int err;

	call_init(&call, op_find("rollout_report"));
	describe(m, is_last, &call);
	err = call_encode(&call, &request, msg);
	request.idempotency = "report"; /* so that it fails over */
	if (!err)
		err = tally_do(m->opts.client, &request, &response);
	if (err == TALLY_ENOLOCK)
		(void)tally_fail(msg, err,
		    "this API key or tenant has too many mirrors; see `tally rollout forget`");
	if (err)
		tally_fail_prefix(msg, "cannot report");
	mirror_set_problem(m, PROBLEM_REPORT, err, msg->text);
	if (err)
		m->report_ms = tally_clock_mono_ms() + REPORT_RETRY_MS +
			       randombytes_uniform(REPORT_RETRY_MS);
	else
		verdict = take_response(m, &response.body);
	/* A mirror that takes no turns does not depend on being listed. */
	if (!m->opts.limit && (err == TALLY_ENOLOCK || err == TALLY_EFULL))
		verdict = ROLLOUT_PROCEED;
	tally_response_fini(&response);
	call_fini(&call);
	return verdict;
}

/* --- Fetching */

/* Report whether the current copy equals the tree that has been read. */
static bool has_fetched_tree(const struct mirror *m)
{
	const struct tree *copy = &m->layout.tree;

	if (m->fetch.tree.n != copy->n)
		return false;
	for (size_t i = 0; i < copy->n; i++) {
		struct tree_entry wanted = m->fetch.tree.v[i];
		const struct tree_entry *e = tree_find(copy, wanted.path);

		if (!e)
			return false;
		if (m->opts.retains_owners && e->kind != TALLY_KIND_DIR) {
			wanted.uid = e->uid;
			wanted.gid = e->gid;
		}
		if (!tree_is_same(e, &wanted))
			return false;
	}
	return true;
}

/* Report whether the version that has been read is completely installed. With
 * --prepare, the files differ from those that were fetched. */
static bool is_installed(struct mirror *m)
{
	struct layout *l = &m->layout;
	struct target_plan plan;
	bool is_intact;

	if (m->fetch.version != layout_version(&l->current))
		return false;
	if (m->opts.prepare ? !m->is_prepared : !has_fetched_tree(m))
		return false;
	is_intact = !target_plan(&l->target, &l->tree, &l->tree, &l->owned,
			false, &plan, NULL) &&
		    !plan.changes.n;
	target_plan_fini(&plan);
	return is_intact;
}

/* Decide what to do with the version that has been read. */
static int take_version(struct mirror *m, struct tally_errmsg *msg)
{
	struct layout *l = &m->layout;
	struct fetch *f = &m->fetch;
	const bool is_current = f->version == layout_version(&l->current);

	if (!is_current && *l->current.name && !m->opts.is_forced &&
	    f->revision < l->state.revision)
		return tally_fail(msg, TALLY_EPRECOND,
		    "the cluster has gone back from revision %" PRIu64
		    " to %" PRIu64
		    "; to accept its files, run `tally rollout resume`",
		    l->state.revision, f->revision);
	/* A failed check has disturbed nothing, so it may be repeated. */
	if (m->rejected && (m->rejected != f->version || !l->state.rejected))
		trial_reject(m, 0, false, NULL);
	if (m->rejected)
		return 0;
	/* A directory above the prefix can change this, but not the version. */
	if (f->tree.v->mode != m->top_mode)
		m->is_prepared = false;
	m->top_mode = f->tree.v->mode;
	if (!is_installed(m)) {
		if (f->skipped)
			m->opts.on_event(TALLY_ENOTSUP, 0,
			    "warning: devices, sockets and FIFOs are left out",
			    m->opts.arg);
		return fetch_build(f, &m->candidate, msg);
	}
	if (m->opts.is_forced) {
		l->state.revision = f->revision;
		(void)layout_save_state(l, NULL);
	}
	m->opts.is_forced = false;
	return layout_save_origin(l, tally_buf_bytes(&f->origin), msg);
}

/* A mirror that became stale while it fetched would not be waited for. */
static void on_progress(void *arg)
{
	struct mirror *m = arg;

	if (tally_clock_mono_ms() >=
	    MAX(m->report_ms, m->fetch_ms + LONG_FETCH_MS))
		(void)mirror_report(m, REPORT_HURRIED);
}

static void begin_fetch(struct mirror *m)
{
	*m->candidate.name = '\0';
	fetch_fini(&m->fetch);
	m->fetch = (struct fetch){.client = m->opts.client,
	    .space = m->opts.space,
	    .prefix = m->opts.prefix,
	    .layout = &m->layout,
	    .uid = m->opts.uid,
	    .gid = m->opts.gid,
	    .idle_ms = m->opts.idle_ms,
	    .accepts_any_origin = m->opts.is_forced,
	    .interrupted = mirror_is_stopping,
	    .on_progress = m->opts.is_dry_run ? NULL : on_progress,
	    .arg = m};
}

/* Fetch the prefix. Returns only the errors that end the mirror. */
static int sync_now(struct mirror *m, struct tally_errmsg *msg)
{
	int err = layout_roll_back(&m->layout, msg);

	begin_fetch(m);
	m->fetch_ms = tally_clock_mono_ms();
	m->changed_ms = 0;
	m->may_proceed = m->has_tried_good = false;
	m->good = 0;
	m->rollbacks = tally_rollbacks(m->opts.client);
	if (!err && (err = layout_inspect(&m->layout, msg)) == TALLY_ESTALE)
		return err;
	layout_prune(&m->layout, NULL);
	if (!err && !(err = fetch_read(&m->fetch, msg)))
		err = take_version(m, msg);
	m->follow.from = m->fetch.revision;
	m->follow.has_from = m->fetch.revision;
	mirror_set_problem(m, PROBLEM_WAITING, 0, NULL);
	if (err && !is_stopping)
		mirror_retry(m, err, msg->text);
	if (err)
		return 0;
	layout_prune(&m->layout, &m->candidate);
	mirror_set_problem(m, PROBLEM_SYNC, 0, NULL);
	if (!*m->candidate.name)
		tally_backoff_reset(&m->sync_backoff);
	m->sync_ms = tally_clock_mono_ms() + RESYNC_MS -
		     randombytes_uniform(RESYNC_MS / 4);
	m->report_ms = 0;
	return 0;
}

static bool needs_good(const struct mirror *m)
{
	return m->good && !m->has_tried_good && !*m->layout.current.name;
}

/* Install the last good version instead of the halted one. */
static void fall_back(struct mirror *m)
{
	const uint64_t good = m->good;
	struct tally_errmsg msg;
	int err;

	m->has_tried_good = true;
	begin_fetch(m);
	m->fetch.at = m->good_at;
	layout_prune(&m->layout, NULL);
	mirror_set_problem(m, PROBLEM_WAITING, 0, NULL);
	if (!(err = fetch_read(&m->fetch, &msg)) && m->fetch.version != good)
		err = tally_fail(
		    &msg, TALLY_ERANGE, "the history has other files");
	if (err || (err = fetch_build(&m->fetch, &m->candidate, &msg))) {
		tally_fail_prefix(&msg,
		    "the prefix's version is halted, and the last good one cannot be read");
		mirror_retry(m, err, msg.text);
		if (err == TALLY_ERANGE) /* this is unlikely to change */
			m->sync_ms = tally_clock_mono_ms() + RETRY_MAX_MS;
		return;
	}
	m->opts.on_event(TALLY_EPRECOND, 0,
	    "warning: the prefix's version is halted, so this host takes the last good one",
	    m->opts.arg);
	trial_run(m);
	/* Wait for the halted version, as other hosts do. */
	if (*m->layout.current.name && !m->opts.is_once)
		m->sync_ms = 0;
}

/* Report if that is due, and learn whether the candidate may be tried. */
static void report_if_due(struct mirror *m)
{
	static const char *const reasons[] = {
	    [ROLLOUT_WAIT] = "waiting for a turn",
	    [ROLLOUT_CANARY] = "waiting for the canaries",
	    [ROLLOUT_PAUSED] = "the rollout is paused; see `tally rollout`",
	    [ROLLOUT_HALTED] =
		"the prefix's version is halted; see `tally rollout`"};
	const uint64_t candidate = layout_version(&m->candidate);
	enum rollout_verdict verdict = ROLLOUT_PROCEED;
	int err;

	if (is_stopping || tally_clock_mono_ms() < m->report_ms)
		return;
	/* Readers have had time to leave the previous copy. */
	if (m->report_ms)
		layout_prune(&m->layout, &m->candidate);
	/* Undoing a local change needs no turn. */
	if (!candidate || candidate != layout_version(&m->layout.current))
		verdict = mirror_report(m, REPORT_NORMAL);
	if (!candidate || verdict == ROLLOUT_NONE)
		return;
	if (m->rollbacks != tally_rollbacks(m->opts.client)) {
		m->sync_ms = 0;
		return;
	}
	m->may_proceed = verdict == ROLLOUT_PROCEED;
	if (verdict == ROLLOUT_WAIT || verdict == ROLLOUT_CANARY)
		err = TALLY_ELOCKED;
	else
		err = m->may_proceed ? 0 : TALLY_EPRECOND;
	mirror_set_problem(m, PROBLEM_WAITING, err, reasons[verdict]);
}

/* --- Waiting */

static bool owes_service(const struct mirror *m)
{
	const struct layout_state *s = &m->layout.state;

	return (s->owes_reload || s->is_unproven) &&
	       !layout_is_switching(&m->layout);
}

/* Polled while the mirror waits. It sends the reports itself, so that the watch
 * remains open. */
static bool is_due(void *arg)
{
	struct mirror *m = arg;
	const tally_msec now_ms = tally_clock_mono_ms();

	/* Collect the daemons that a command has started, once they exit. */
	(void)waitid(P_ALL, 0, &(siginfo_t){0}, WEXITED | WNOHANG);
	if (is_stopping || m->may_proceed || needs_good(m))
		return true;
	if (now_ms >= m->sync_ms ||
	    (now_ms >= m->service_ms && owes_service(m)))
		return true;
	if (m->opts.is_once)
		return now_ms >= m->report_ms;
	report_if_due(m);
	return m->may_proceed;
}

static int on_line(const struct tally_line *line, void *arg)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	struct mirror *m = arg;

	if (!line->op || strcmp(line->op, "progress") == 0 ||
	    strcmp(line->op, "ended") == 0)
		return 0;
	if (!m->changed_ms)
		m->changed_ms = now_ms;
	m->sync_ms = MIN(now_ms + QUIET_MS, m->changed_ms + BURST_MAX_MS);
	return is_due(m) ? TALLY_EINTR : 0;
}

static void wait_for_work(struct mirror *m)
{
	struct tally_response response = {0};

	if (m->follow.has_from && !is_due(m) &&
	    tally_follow(m->opts.client, &m->follow, &response) !=
		TALLY_EINTR) {
		m->follow.has_from = false;
		if (!m->problems[PROBLEM_SYNC].err)
			m->sync_ms = tally_clock_mono_ms() + MS_PER_S +
				     randombytes_uniform(MS_PER_S);
	}
	tally_response_fini(&response);
	while (!is_due(m))
		(void)poll(NULL, 0, TICK_MS);
}

/* Report whether the last fetch has failed because of an outage. */
static bool is_cut_off(const struct mirror *m)
{
	const int err = m->problems[PROBLEM_SYNC].err;

	return err == TALLY_ECONN || err == TALLY_EAGAIN ||
	       err == TALLY_ENOQUORUM;
}

/* With --once, only a turn and the other mirrors' fetches are waited for. */
static bool is_finished(const struct mirror *m, tally_msec start_ms)
{
	const int waiting = m->problems[PROBLEM_WAITING].err;

	if (is_stopping || !m->opts.is_once)
		return is_stopping;
	if (!m->sync_ms)
		return false;
	if (tally_clock_mono_ms() - start_ms >= ONCE_WAIT_MS)
		return true;
	return m->problems[PROBLEM_SYNC].err != TALLY_EBUSY &&
	       (!*m->candidate.name || waiting == TALLY_EPRECOND ||
		   m->problems[PROBLEM_REPORT].err);
}

/* Returns only the errors that end the mirror. */
static int do_due_work(struct mirror *m, struct tally_errmsg *msg)
{
	if (owes_service(m) && tally_clock_mono_ms() >= m->service_ms)
		trial_settle(m);
	if (tally_clock_mono_ms() >= m->sync_ms) {
		const int err = sync_now(m, msg);

		if (err)
			return err;
	}
	if (!m->may_proceed && !(m->opts.is_once && is_cut_off(m)))
		report_if_due(m);
	/* A service that has just started can judge the version. */
	if (m->may_proceed && owes_service(m) && !m->opts.is_once)
		trial_settle(m);
	if (m->may_proceed)
		trial_run(m);
	/* The next fetch may forget the outcome of the trial. */
	if (m->rejected)
		report_if_due(m);
	if (!is_stopping && needs_good(m))
		fall_back(m);
	return 0;
}

static int loop(struct mirror *m, struct tally_errmsg *msg)
{
	const tally_msec start_ms = tally_clock_mono_ms();

	for (;;) {
		const int err = do_due_work(m, msg);

		if (err || is_finished(m, start_ms))
			return err;
		wait_for_work(m);
	}
}

/* Report whether the installed files are known to be of another prefix or
 * namespace. */
static bool has_other_subject(
    const struct layout *l, struct tally_bytes subject)
{
	return *l->current.name && l->origin.len &&
	       !tally_bytes_starts(tally_buf_bytes(&l->origin), subject);
}

/* Check what can be checked without the cluster. */
static int start(struct mirror *m, struct tally_errmsg *msg)
{
	struct layout *l = &m->layout;
	struct tally_buf subject = tally_buf(PATH_MAX);
	int err;

	fetch_put_subject(m->opts.space, m->opts.prefix, &subject);
	err = layout_open(l,
	    &(struct layout_opts){.target = m->opts.directory,
		.state_dir = m->opts.state_dir,
		.subject = tally_buf_bytes(&subject),
		.is_dry_run = m->opts.is_dry_run,
		.on_saved = m->opts.on_change,
		.arg = m->opts.arg},
	    msg);
	if (!err && !m->opts.is_forced &&
	    has_other_subject(l, tally_buf_bytes(&subject)))
		err = tally_fail(msg, TALLY_EPRECOND,
		    "%s mirrors %.*s; to replace them, add --force",
		    l->target.path.s, (int)l->origin.len,
		    (const char *)l->origin.p);
	tally_buf_fini(&subject);
	if (err || m->opts.is_dry_run)
		return err;
	if (m->opts.is_forced || l->state.commands != trial_commands(&m->opts))
		l->state.rejected = 0;
	trial_reject(m, l->state.rejected, true,
	    "it has failed here before; to try it again, run `tally rollout resume`");
	if (*l->current.name && !layout_is_switching(l))
		(void)notify_send("READY=1");
	return 0;
}

/* Send the last report, and return the result of --once. */
static int finish(struct mirror *m, struct tally_errmsg *msg)
{
	const struct mirror_problem *p =
	    first_problem(m, *m->candidate.name ? PROBLEMS : PROBLEM_REPORT);
	const struct mirror_problem *sync = &m->problems[PROBLEM_SYNC];
	int err = 0;

	/* A rejection alone would suggest that the old files are back. */
	if (m->opts.is_once && sync->err && sync != p &&
	    layout_is_switching(&m->layout))
		m->opts.on_event(sync->err, 0, sync->msg.text, m->opts.arg);
	if (m->opts.is_once && p)
		err = tally_fail(msg, p->err, "%s", p->msg.text);
	else if (m->opts.is_once && (is_stopping || *m->candidate.name))
		err = tally_fail(msg, TALLY_EINTR, "interrupted");
	else if (m->opts.is_once)
		mirror_announce(m, "current");
	layout_prune(&m->layout, NULL);
	if (!is_cut_off(m))
		(void)mirror_report(m, REPORT_LAST);
	p = &m->problems[PROBLEM_REPORT];
	if (m->opts.is_once && !err && p->err)
		m->opts.on_event(p->err, 0, p->msg.text, m->opts.arg);
	return err;
}

static int dry_run(struct mirror *m, struct tally_errmsg *msg)
{
	int err;

	begin_fetch(m);
	if ((err = layout_inspect(&m->layout, msg)) ||
	    (err = fetch_read(&m->fetch, msg)) ||
	    (err = fetch_build(&m->fetch, &m->candidate, msg)))
		return err;
	return candidate_show(m, msg);
}

int mirror_run(const struct mirror_opts *opts, struct tally_errmsg *msg)
{
	const struct sigaction stop = {
	    .sa_handler = on_signal, .sa_flags = SA_RESTART};
	struct mirror *m = tally_new(struct mirror);
	int err;

	m->opts = *opts;
	m->sync_backoff = m->service_backoff = (struct tally_backoff){
	    .first_ms = RETRY_FIRST_MS, .max_ms = RETRY_MAX_MS / 3};
	m->follow =
	    (struct tally_follow){.prefix = tally_bytes_str(opts->prefix),
		.space = tally_space_name(opts->space),
		.watches_ancestors = true,
		.on_line = on_line,
		.interrupted = is_due,
		.arg = m};
	(void)sigaction(SIGTERM, &stop, NULL);
	(void)sigaction(SIGINT, &stop, NULL);
	(void)signal(SIGCHLD, SIG_DFL); /* SIG_IGN would discard the status */
	if (!(err = start(m, msg)) && opts->is_dry_run)
		err = dry_run(m, msg);
	else if (!err && !(err = loop(m, msg)))
		err = finish(m, msg);
	fetch_fini(&m->fetch);
	layout_close(&m->layout);
	free(m);
	return err;
}
