// SPDX-License-Identifier: Apache-2.0
/* The trial of a version on this host: the operator's commands, the switch and
 * the rollback. */
#include <config.h>

#include "mirror/mirror_priv.h"

#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/mem.h"
#include "base/notify.h"
#include "base/process_group.h"

enum {
	TICK_MS = 50,
	RELOAD_ATTEMPTS = 6,
	RELOAD_PAUSE_MS = 250, /* doubles after each */
	HEALTH_PAUSE_MS = 250,
	/* A service may fail its health check for this long after a reload, or
	 * while it starts for the first time. */
	HEALTH_GRACE_MS = 3000,
	HEALTH_FIRST_GRACE_MS = 15000,
	HEALTH_BEFORE_ATTEMPTS = 4, /* before a switch */
};

uint64_t trial_commands(const struct mirror_opts *opts)
{
	return tally_hash_add(
	    tally_hash(tally_bytes_str(opts->reload ? opts->reload : "")),
	    tally_bytes_str(opts->health ? opts->health : ""));
}

bool trial_tick(void *arg)
{
	struct mirror *m = arg;

	if (m->may_proceed && tally_clock_mono_ms() >= m->report_ms)
		(void)mirror_report(m, REPORT_HURRIED);
	return mirror_is_stopping(NULL);
}

static int pause_for(struct mirror *m, tally_msec ms)
{
	const tally_msec end_ms = tally_clock_mono_ms() + ms;

	while (!trial_tick(m)) {
		if (tally_clock_mono_ms() >= end_ms)
			return 0;
		(void)poll(NULL, 0, TICK_MS);
	}
	return TALLY_EINTR;
}

/* Only the outcome is reported to the cluster, since the output of a command
 * may quote secrets. */
int trial_command(struct mirror *m, const char *option, const char *command,
    bool (*interrupted)(void *mirror), struct tally_errmsg *msg)
{
	struct tally_errmsg outcome;
	int err = command ? process_group_run(command, m->opts.command_ms,
				strcmp(option, "--reload") == 0, interrupted, m,
				&outcome)
			  : 0;

	/* A service manager sends its signal to the command too. */
	if (err && interrupted && mirror_is_stopping(NULL))
		err = TALLY_EINTR;
	return err ? tally_fail(msg, err, "%s %s", option, outcome.text) : 0;
}

static int reload(struct mirror *m, unsigned attempts, struct tally_errmsg *msg)
{
	const tally_msec end_ms = tally_clock_mono_ms() + m->opts.command_ms;
	int err;

	for (unsigned i = 0; (err = trial_command(m, "--reload", m->opts.reload,
				  trial_tick, msg));
	     i++) {
		if (i + 1 == attempts || (i && tally_clock_mono_ms() >= end_ms))
			break;
		if (pause_for(m, RELOAD_PAUSE_MS << i))
			return TALLY_EINTR;
	}
	return err;
}

/* The first checks may still reach the old configuration, so the service must
 * stay healthy for a while. */
static int prove_health(
    struct mirror *m, tally_msec grace_ms, struct tally_errmsg *msg)
{
	const tally_msec start_ms = tally_clock_mono_ms();
	tally_msec healthy_ms = 0;

	while (m->opts.health) {
		const tally_msec began_ms = tally_clock_mono_ms();
		const int err = trial_command(
		    m, "--health", m->opts.health, trial_tick, msg);

		if (err)
			healthy_ms = 0;
		else if (!healthy_ms)
			healthy_ms = began_ms;
		if (!err && began_ms - healthy_ms >= m->opts.soak_ms)
			break;
		if (err == TALLY_ETIMEDOUT ||
		    (err && began_ms - start_ms >= grace_ms))
			return err;
		if (pause_for(m, HEALTH_PAUSE_MS))
			return TALLY_EINTR;
	}
	return 0;
}

void trial_reject(
    struct mirror *m, uint64_t version, bool is_durable, const char *why)
{
	struct layout_state *s = &m->layout.state;
	const uint64_t durable = is_durable ? version : 0;
	char *text = version ? tally_format("version " ROLLOUT_VERSION_FORMAT
					    " is rejected: %s",
				   version, why)
			     : NULL;

	if (s->rejected != durable) {
		s->rejected = durable;
		s->commands = trial_commands(&m->opts);
		(void)layout_save_state(&m->layout, NULL);
	}
	m->rejected = version;
	mirror_set_problem(
	    m, PROBLEM_REJECTED, version ? TALLY_EPRECOND : 0, text);
	free(text);
}

/* A failure here is the host's problem, and no verdict on the version. */
static void settle(struct mirror *m, unsigned attempts)
{
	struct layout_state *s = &m->layout.state;
	struct tally_errmsg msg;
	int err = 0;

	if (s->owes_reload && mirror_is_stopping(NULL))
		err = trial_command(m, "--reload", m->opts.reload, NULL, &msg);
	else if (s->owes_reload)
		err = reload(m, attempts, &msg);
	s->owes_reload = err;
	if (!err && s->is_unproven) {
		err = prove_health(m,
		    m->trying ? MIN(HEALTH_FIRST_GRACE_MS, m->opts.command_ms)
			      : HEALTH_GRACE_MS,
		    &msg);
		s->is_unproven = err;
	}
	if (err && s->is_unproven)
		tally_fail_prefix(&msg, "installed, but not healthy yet");
	(void)layout_save_state(&m->layout, NULL);
	mirror_set_problem(m, PROBLEM_SERVICE, err,
	    err == TALLY_EINTR ? "the mirror was stopped" : msg.text);
	if (!err)
		tally_backoff_reset(&m->service_backoff);
	m->service_ms = tally_clock_mono_ms() +
			(err ? tally_backoff_next(
				   &m->service_backoff, tally_clock_mono_ns())
			     : 0);
}

void trial_settle(struct mirror *m)
{
	settle(m, m->opts.is_once ? RELOAD_ATTEMPTS : 1);
}

static void roll_back(struct mirror *m)
{
	const struct layout_copy failed = m->layout.current;
	struct tally_errmsg msg;
	const int err = layout_roll_back(&m->layout, &msg);

	if (err)
		mirror_retry(m, err, msg.text);
	if (strcmp(failed.name, m->layout.current.name) != 0)
		mirror_announce(m, "restored");
	m->service_ms = 0;
}

static bool has_its_files(const struct layout *l)
{
	if (!target_is_empty(&l->target))
		return true;
	/* The current version is itself empty. */
	return *l->current.name && !l->owned.n;
}

/* Report whether a failure after the switch could be blamed on the version. */
static bool is_healthy(struct mirror *m)
{
	const struct layout *l = &m->layout;
	struct tally_errmsg msg;

	/* A service cannot be running without its files. */
	if (!m->opts.health)
		return m->opts.reload && !l->state.owes_reload &&
		       has_its_files(l);
	for (unsigned i = 1;; i++) {
		const int err = trial_command(
		    m, "--health", m->opts.health, trial_tick, &msg);

		if (err != TALLY_EPRECOND || i == HEALTH_BEFORE_ATTEMPTS ||
		    pause_for(m, HEALTH_PAUSE_MS))
			return !err;
	}
}

static void announce_change(struct mirror *m, const struct layout_candidate *c,
    const struct tree_entry *e)
{
	const struct layout *l = &m->layout;
	const struct tree_entry *old = tree_find(&l->target.found, e->path);
	const struct tree_entry *new = tree_find(&c->tree, e->path);
	char *path = tally_format("%s/%s", l->target.parent.path, e->path);
	struct tally_errmsg msg;

	if (e->saved_as) {
		char *saved =
		    tally_format("%s/%s/" ROLLOUT_VERSION_FORMAT "/%s",
			l->dir.path, e->saved_as, m->trying, e->path);

		m->opts.on_change(
		    e->saved_as, path, tally_bytes_str(saved), m->opts.arg);
		free(saved);
	}
	if (e->change == TREE_ADOPT && !old->target && !new->target &&
	    ((old->mode ^ new->mode) & 066))
		m->opts.on_event(
		    tally_fail(&msg, TALLY_EPERM,
			"warning: %s had mode %o, and now has the key's mode %o; see `tally help chmod`",
			path, old->mode, new->mode),
		    0, msg.text, m->opts.arg);
	free(path);
}

/* Make the candidate current. is_trial means that it can be rolled back. */
static int install(struct mirror *m, struct layout_candidate *c, bool is_trial,
    struct tally_errmsg *msg)
{
	struct layout *l = &m->layout;
	const bool is_first = !*l->current.name;
	const bool has_warned = l->target.claim_errno;
	int err;

	/* The commands may have taken a while. */
	if ((err = candidate_plan(m, c, msg)) ||
	    (err = layout_save_origin(
		 l, tally_buf_bytes(&m->fetch.origin), msg)) ||
	    (err = layout_switch(l, c, msg)))
		return err;
	candidate_explain(m, c, is_first);
	for (size_t i = 0; i < c->plan.changes.n; i++)
		announce_change(m, c, &c->plan.changes.v[i]);
	if (l->target.claim_errno && !has_warned)
		m->opts.on_event(
		    tally_fail(msg, TALLY_ENOTSUP,
			"warning: cannot mark the files in %s with an extended attribute (%s), "
			"so nothing prevents another mirror from adopting them",
			l->target.path.s, strerror(l->target.claim_errno)),
		    0, msg->text, m->opts.arg);
	m->opts.is_forced = false;
	l->state.revision = m->fetch.revision;
	l->state.owes_reload = true;
	l->state.is_unproven |= !is_trial;
	err = layout_save_state(l, msg);
	return err || is_trial ? err : layout_commit(l, msg);
}

/* Return to the old files after the version has failed, and reject it. */
static void fail_trial(struct mirror *m, const char *why)
{
	/* Without --health, only the next reload can show whether the service
	 * was running at all. */
	if (m->opts.health)
		trial_reject(m, m->trying, true, why);
	roll_back(m);
	settle(m, RELOAD_ATTEMPTS);
	if (m->opts.health)
		return;
	if (!m->layout.state.owes_reload || mirror_is_stopping(NULL) ||
	    layout_is_switching(&m->layout))
		trial_reject(m, m->trying, true, why);
	else if (m->opts.is_once)
		mirror_set_problem(m, PROBLEM_SERVICE, TALLY_EPRECOND,
		    "--reload fails with the old files too; "
		    "they are restored, but the next run will install the version regardless");
	else
		m->sync_ms = 0;
}

/* Reload and test the version that has replaced healthy files. */
static void judge(struct mirror *m)
{
	struct layout_state *s = &m->layout.state;
	struct tally_errmsg msg;
	int err = reload(m, RELOAD_ATTEMPTS, &msg);

	if (!err)
		err = prove_health(m, HEALTH_GRACE_MS, &msg);
	if (err && err != TALLY_EINTR) {
		fail_trial(m, msg.text);
	} else if (err || (err = layout_commit(&m->layout, &msg))) {
		if (err != TALLY_EINTR)
			mirror_retry(m, err, msg.text);
		roll_back(m);
		trial_settle(m);
	} else {
		s->owes_reload = s->is_unproven = false;
		(void)layout_save_state(&m->layout, NULL);
		mirror_set_problem(m, PROBLEM_SERVICE, 0, NULL);
	}
	if (err)
		layout_prune(&m->layout, NULL);
}

static void discard_candidate(struct mirror *m)
{
	*m->candidate.name = '\0';
	layout_prune(&m->layout, NULL);
}

static bool changes_nothing(
    const struct layout *l, const struct layout_candidate *c)
{
	return !c->plan.changes.n && c->tree.n == l->tree.n &&
	       !tree_difference(&c->tree, &l->tree);
}

/* A directory that was made for the check has this version's mode. */
static void remove_new_target(struct target *t, const struct tree *changes)
{
	if (!changes->n || changes->v->change != TREE_ADD ||
	    strcmp(changes->v->path, t->leaf) != 0)
		return;
	if (unlinkat(t->parent.fd, t->leaf, AT_REMOVEDIR) == 0)
		t->is_created = false;
}

/* The turn may have been lost, or the version halted, during the check. */
static bool confirm_turn(struct mirror *m)
{
	/* No turn is needed without a limit, or for the last good version. */
	if (!m->opts.limit || m->fetch.at)
		return true;
	return mirror_report(m, REPORT_NORMAL) == ROLLOUT_PROCEED;
}

static void try_candidate(struct mirror *m, struct layout_candidate *c)
{
	struct layout *l = &m->layout;
	const bool is_new = m->trying != layout_version(&l->current);
	struct tally_errmsg msg;
	bool is_trial;
	int err = candidate_open(m, c, &msg);

	if (!err)
		err = candidate_plan(m, c, &msg);
	/* --prepare has had the same result as before. */
	if (!err && !is_new && changes_nothing(l, c)) {
		m->is_prepared = true;
		discard_candidate(m);
		return;
	}
	if (!err)
		err = target_create(&l->target, c->tree.v, &msg);
	if (!err)
		err = candidate_check(m, c, &msg);
	if (err)
		remove_new_target(&l->target, &c->plan.changes);
	if (err == TALLY_EPRECOND || err == TALLY_ETIMEDOUT) {
		trial_reject(m, m->trying, false, msg.text);
		discard_candidate(m);
		return;
	}
	is_trial = !err && is_healthy(m);
	if (mirror_is_stopping(NULL))
		return;
	if (!err && is_new && !confirm_turn(m))
		return;
	if (!err)
		err = install(m, c, is_trial, &msg);
	if (err) {
		roll_back(m);
		if (!layout_is_switching(l))
			mirror_retry(m, err, msg.text);
		return;
	}
	*m->candidate.name = '\0';
	m->is_prepared = true;
	mirror_announce(m, "installed");
	(void)notify_send("READY=1");
	if (is_trial)
		judge(m);
	else
		trial_settle(m);
}

void trial_run(struct mirror *m)
{
	struct layout_candidate c;

	m->trying = layout_version(&m->candidate);
	try_candidate(m, &c);
	candidate_close(&c);
	/* --prepare must not run twice on one copy. */
	if (*m->candidate.name && m->opts.prepare)
		m->sync_ms = 0;
	m->trying = 0;
	m->may_proceed = false;
	m->report_ms = 0;
	if (!m->problems[PROBLEM_SYNC].err)
		tally_backoff_reset(&m->sync_backoff);
}
