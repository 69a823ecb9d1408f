// SPDX-License-Identifier: Apache-2.0
/* The trial of a version on this host: the operator's commands, the switch and
 * the rollback. */
#include <config.h>

#include "mirror/mirror_priv.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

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
};

uint64_t trial_commands(const struct mirror_opts *opts)
{
	return tally_hash_add(
	    tally_hash(tally_bytes_str(opts->reload ? opts->reload : "")),
	    tally_bytes_str(opts->health ? opts->health : ""));
}

/* Renew the turn while a command runs. */
static bool tick(void *arg)
{
	struct mirror *m = arg;

	if (m->may_proceed && tally_clock_mono_ms() >= m->report_ms)
		(void)mirror_report(m, REPORT_HURRIED);
	return mirror_is_stopping(NULL);
}

static int pause_for(struct mirror *m, tally_msec ms)
{
	const tally_msec end_ms = tally_clock_mono_ms() + ms;

	while (!tick(m)) {
		if (tally_clock_mono_ms() >= end_ms)
			return 0;
		(void)poll(NULL, 0, TICK_MS);
	}
	return TALLY_EINTR;
}

/* Only the outcome is reported to the cluster, since the output of a command
 * may quote secrets. is_final means that a signal does not interrupt it. */
static int run(struct mirror *m, const char *option, const char *command,
    bool is_final, struct tally_errmsg *msg)
{
	struct tally_errmsg outcome;
	int err = command ? process_group_run(command, m->opts.command_ms,
				strcmp(option, "--reload") == 0,
				is_final ? NULL : tick, m, &outcome)
			  : 0;

	/* A service manager sends its signal to the command too. */
	if (err && !is_final && mirror_is_stopping(NULL))
		err = TALLY_EINTR;
	return err ? tally_fail(msg, err, "%s %s", option, outcome.text) : 0;
}

/* Remove what the check has left in the copy, and fail if it has changed it. */
static int verify_copy(struct mirror *m, struct tally_errmsg *msg)
{
	const char *changed;
	struct tree found = {0};
	struct tally_dir copy;
	int err = tally_dir_open(&m->layout.dir, m->candidate.name, &copy, msg);

	if (!err)
		err = tree_scan(&copy, &found, msg);
	for (size_t i = 0; !err && i < found.n; i++)
		if (!tree_find(&m->fetch.tree, found.v[i].path))
			err =
			    tally_file_remove_tree(&copy, found.v[i].path, msg);
	if (!err && (changed = tree_difference(&m->fetch.tree, &found)))
		err = tally_fail(msg, TALLY_EPRECOND,
		    "--check modified \"%s\" in the staged copy", changed);
	tree_fini(&found);
	tally_dir_close(&copy);
	return err;
}

static int check(struct mirror *m, struct tally_errmsg *msg)
{
	struct tally_path path;
	int err =
	    tally_file_join(m->layout.dir.path, m->candidate.name, &path, msg);

	if (!err && setenv("TALLY_STAGED", path.s, 1))
		err = tally_fail_errno(msg, "set", "TALLY_STAGED");
	if (!err)
		err = run(m, "--check", m->opts.check, false, msg);
	(void)unsetenv("TALLY_STAGED");
	return err ? err : verify_copy(m, msg);
}

static int reload(struct mirror *m, unsigned attempts, struct tally_errmsg *msg)
{
	const tally_msec end_ms = tally_clock_mono_ms() + m->opts.command_ms;
	int err;

	for (unsigned i = 0;
	     (err = run(m, "--reload", m->opts.reload, false, msg)); i++) {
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
		const int err = run(m, "--health", m->opts.health, false, msg);

		healthy_ms = err ? 0 : healthy_ms ? healthy_ms : began_ms;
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

/* The service cannot run before its first version is installed, so a failed
 * reload is no verdict on that version. With none to return to, it also stays
 * after a failed health check. */
void trial_settle(struct mirror *m)
{
	struct layout_state *s = &m->layout.state;
	const uint64_t version = layout_version(&m->layout.current);
	struct tally_errmsg msg;
	int err = 0;

	if (s->owes_reload && mirror_is_stopping(NULL))
		err = run(m, "--reload", m->opts.reload, true, &msg);
	else if (s->owes_reload)
		err = reload(m, m->opts.is_once ? RELOAD_ATTEMPTS : 1, &msg);
	s->owes_reload = err;
	if (!err && s->is_unproven) {
		err = prove_health(m,
		    m->trying ? MIN(HEALTH_FIRST_GRACE_MS, m->opts.command_ms)
			      : HEALTH_GRACE_MS,
		    &msg);
		s->is_unproven = err;
		if (!err && m->rejected == version)
			trial_reject(m, 0, false, NULL);
		else if (err && err != TALLY_EINTR &&
			 m->fetch.version == version)
			trial_reject(m, version, true, msg.text);
	}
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

/* Make the candidate current. is_trial means that it can be rolled back. */
static int install(struct mirror *m, bool is_trial, struct tally_errmsg *msg)
{
	struct layout *l = &m->layout;
	int err = layout_inspect(l, msg);

	if (!err)
		err = layout_save_origin(
		    l, tally_buf_bytes(&m->fetch.origin), msg);
	if (err)
		return err;
	m->opts.is_forced = false;
	l->state.revision = m->fetch.revision;
	l->state.owes_reload = true;
	l->state.is_unproven = !is_trial;
	err = layout_save_state(l, msg);
	return err ? err
		   : layout_switch(
			 l, &m->candidate, is_trial && *l->current.name, msg);
}

/* Reload and test the version that has replaced a good one. */
static void judge(struct mirror *m)
{
	struct tally_errmsg msg;
	int err = reload(m, RELOAD_ATTEMPTS, &msg);

	if (!err)
		err = prove_health(m, HEALTH_GRACE_MS, &msg);
	if (err && err != TALLY_EINTR)
		trial_reject(m, m->trying, true, msg.text);
	if (!err && (err = layout_commit(&m->layout, &msg)))
		mirror_retry(m, err, msg.text);
	if (err) {
		roll_back(m);
		trial_settle(m);
		layout_prune(&m->layout, NULL);
		return;
	}
	m->layout.state.owes_reload = false;
	(void)layout_save_state(&m->layout, NULL);
	mirror_set_problem(m, PROBLEM_SERVICE, 0, NULL);
}

static void try_candidate(struct mirror *m)
{
	const struct layout *l = &m->layout;
	const bool is_trial = *l->current.name && !l->state.is_unproven &&
			      (m->opts.reload || m->opts.health);
	const bool has_turn =
	    m->opts.limit && m->trying != layout_version(&l->current);
	struct tally_errmsg msg;
	int err = m->opts.check ? check(m, &msg) : 0;

	if (err == TALLY_EPRECOND || err == TALLY_ETIMEDOUT) {
		trial_reject(m, m->trying, false, msg.text);
		*m->candidate.name = '\0';
		layout_prune(&m->layout, NULL);
		return;
	}
	/* The turn may have been lost, or the version halted, meanwhile. */
	if (mirror_is_stopping(NULL) ||
	    (!err && has_turn &&
		mirror_report(m, REPORT_NORMAL) != ROLLOUT_PROCEED))
		return;
	if (err || (err = install(m, is_trial, &msg))) {
		mirror_retry(m, err, msg.text);
		roll_back(m);
		return;
	}
	*m->candidate.name = '\0';
	mirror_announce(m, "installed");
	(void)notify_send("READY=1");
	if (is_trial)
		judge(m);
	else
		trial_settle(m);
}

void trial_run(struct mirror *m)
{
	m->trying = layout_version(&m->candidate);
	try_candidate(m);
	m->trying = 0;
	m->may_proceed = false;
	m->report_ms = 0;
	if (!m->problems[PROBLEM_SYNC].err)
		tally_backoff_reset(&m->sync_backoff);
}
