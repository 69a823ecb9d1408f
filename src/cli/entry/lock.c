// SPDX-License-Identifier: Apache-2.0
/* The lock command: run a program while holding a lock, renewing the lease and
 * terminating the program if the lock is lost. The lock is held until every
 * process in the program's process group has ended. Unless the job has
 * succeeded, its other descendants must have ended too.
 *
 * The daemon starts a lease no earlier than this process sent its renewal.
 * Counted from that moment, the program receives SIGTERM after 8/10 of the
 * lease and SIGKILL after 9/10, so it ends before the next holder starts. */
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "base/process_group.h"
#include "cli/entry/mounts.h"

enum {
	LOCK_LEASE_S = 15,
	LOCK_LEASE_MIN_S = 2,
	LOCK_LEASE_MAX_S = 300,
	LOCK_FENCE_LEN = 64,
	LOCK_RENEW_MAX_MS = 10000, /* for one renewal of a held lock */
	LOCK_CALL_MS = 2000,
	LOCK_TIMEOUT_S = 10, /* without --timeout */
	LOCK_RETRY_MS = 200,
	LOCK_LINGER_MS = 500, /* lets tee(1) store a failed job's last output */
	LOCK_KILL_MS = 5000,  /* from SIGTERM to SIGKILL, at most */
	LOCK_RENEWALS = 3,    /* per lease period */
	LOCK_SAFETY = 10,     /* each margin is 1/10 of the lease */
	LOCK_POLL_MS = 250,   /* not every process of the group sends SIGCHLD */
	LOCK_BY_SIGNAL = 128, /* plus the signal number, as in sh(1) */
};

static const tally_msec LOCK_NEVER = INT64_MAX;

struct lock_run {
	struct cli *c;
	const char *name;
	uint64_t session;
	uint64_t rollbacks; /* tally_rollbacks() when the session was opened */
	uint64_t ino;
	uint64_t fence; /* 0 = not granted yet */
	tally_msec lease_ms;
	tally_msec until; /* the lock is given up at this time */
	tally_msec renew; /* time of the next renewal */
	tally_msec give_up;
	sigset_t signals;
	struct process_group group;
	struct mounts mounts;
	bool has_started; /* the command; until then, a loss is harmless */
	bool lost;
	bool must_close;   /* the session is lost, but may still exist */
	int cancelled_by;  /* a signal that the job has received, or 0 */
	bool is_cut_short; /* one of the following steps was needed */
	/* The steps that end the job, each LOCK_NEVER unless it is pending. */
	tally_msec term_at;
	tally_msec kill_at;
};

static volatile sig_atomic_t lock_signal; /* signal received while waiting */

static void on_signal(int sig)
{
	lock_signal = sig;
}

static bool on_interrupted(void *arg)
{
	(void)arg;
	return lock_signal != 0;
}

/* --- requests */

/* Start a request about the session. */
static struct call *lock_begin(struct lock_run *r, const char *op_name)
{
	cli_begin(r->c, op_name);
	call_put_number(&r->c->call, "session", r->session);
	return &r->c->call;
}

/* A rollback may have erased the grant or brought back a request, so it ends
 * the session. */
static bool lock_was_rolled_back(const struct lock_run *r)
{
	return r->session && r->rollbacks != tally_rollbacks(r->c->t);
}

/* Name the grant, as X-Tally-Fence does. */
static const char *lock_fence(
    const struct lock_run *r, char buf[LOCK_FENCE_LEN])
{
	(void)snprintf(buf, LOCK_FENCE_LEN, "%" PRIu64 ":%" PRIu64 ":%" PRIu64,
	    r->session, r->ino, r->fence);
	return buf;
}

/* fence may be NULL. */
static int lock_send(struct lock_run *r, const char *fence)
{
	tally_msec left = r->until - tally_clock_mono_ms();
	struct tally_request settings = {.deadline_ms = LOCK_CALL_MS,
	    .fence = fence,
	    .outlasts_distrust = r->session != 0,
	    .interrupted = on_interrupted};

	/* On a slow link, a new attempt would take longer than waiting. */
	if (fence && left / 2 > LOCK_CALL_MS)
		settings.deadline_ms =
		    (unsigned)MIN(left / 2, LOCK_RENEW_MAX_MS);
	/* Do not wait beyond the end of the lease. */
	if (r->session && left < LOCK_CALL_MS)
		settings.deadline_ms = left > 0 ? (unsigned)left : 1;
	return cli_request(r->c, &settings);
}

static int lock_close(struct lock_run *r)
{
	int err;

	do { /* a request that detects a rollback has no effect */
		r->rollbacks = tally_rollbacks(r->c->t);
		(void)lock_begin(r, "lock_release");
		err = lock_send(r, NULL);
	} while (lock_was_rolled_back(r));
	return err;
}

static bool lock_is_transient(int err)
{
	return cli_status(err) == CLI_UNREACHED || err == TALLY_EUNKNOWN;
}

static tally_msec lock_margin_ms(const struct lock_run *r)
{
	return r->lease_ms / LOCK_SAFETY;
}

static void lock_renewed(struct lock_run *r, tally_msec began)
{
	r->until = began + r->lease_ms - 2 * lock_margin_ms(r);
	r->renew = began + r->lease_ms / LOCK_RENEWALS;
}

static tally_msec lock_timeout_ms(const struct lock_run *r)
{
	uint64_t s = r->c->number[CLI_TIMEOUT];

	return (tally_msec)(s ? s : LOCK_TIMEOUT_S) * MS_PER_S;
}

/* Give up the session after a rollback, and set r->lost. The grant may have
 * survived, so the session is closed only when no command is running. */
static void lock_abandon(struct lock_run *r)
{
	r->lost = r->must_close = true;
	if (r->has_started)
		(void)cli_fail(r->c, r->name, TALLY_ESESSION,
		    "the lock was lost: the store was rolled back");
}

/* err is the result of the last renewal. */
static void lock_report_loss(struct lock_run *r, int err)
{
	struct tally_errmsg msg = r->c->response.error;

	if (err == TALLY_ESESSION)
		(void)tally_fail(&msg, err,
		    "its lease expired, or it was released by an administrator");
	else if (err == TALLY_ENOTENANT)
		(void)tally_fail(&msg, err, "its tenant has been deleted");
	else
		tally_fail_prefix(&msg, "its lease could not be renewed");
	tally_fail_prefix(&msg, "the lock was lost");
	(void)cli_fail(r->c, r->name, TALLY_ESESSION, msg.text);
}

/* Renew the lease, and set r->lost if it has expired. The fence makes this fail
 * if the session has survived a rollback but the grant has not. Returns true
 * on success. */
static bool lock_renew(struct lock_run *r)
{
	tally_msec began = tally_clock_mono_ms();
	char fence[LOCK_FENCE_LEN];
	int err;

	(void)lock_begin(r, "lock_renew");
	err = lock_send(r, r->fence ? lock_fence(r, fence) : NULL);
	if (lock_was_rolled_back(r)) {
		lock_abandon(r);
		return false;
	}
	if (!err) {
		lock_renewed(r, began);
		return true;
	}
	r->renew = MIN(tally_clock_mono_ms() + LOCK_RETRY_MS, r->until);
	if (err == TALLY_ESESSION || err == TALLY_ENOTENANT ||
	    tally_clock_mono_ms() >= r->until) {
		r->lost = true;
		/* A revoked session blocks others until it is closed. */
		r->must_close = err == TALLY_ESESSION;
		if (!r->has_started) /* lock_get() requests it again */
			return false;
		lock_report_loss(r, err);
	}
	return false;
}

/* Keep the lock while waiting for a mount. */
static bool on_mount_wait(void *arg)
{
	struct lock_run *r = arg;

	if (!r->lost && tally_clock_mono_ms() >= r->renew)
		(void)lock_renew(r);
	return r->lost || lock_signal;
}

/* A lock that remains would block the next job for the rest of its lease. */
static bool lock_should_close_again(struct lock_run *r, int err)
{
	if (!r->fence || !lock_is_transient(err))
		return false;
	return tally_clock_mono_ms() < r->until &&
	       cli_wait_again(r->c, err, lock_timeout_ms(r));
}

static void lock_release(struct lock_run *r)
{
	int err;

	if (!r->session || (r->lost && !r->must_close))
		return;
	if (r->lost)
		r->until = tally_clock_mono_ms() + LOCK_CALL_MS;
	lock_signal = 0;
	cli_wait_begin(r->c);
	do
		err = lock_close(r);
	while (lock_should_close_again(r, err));
	if (err && err != TALLY_ESESSION && err != TALLY_ENOTENANT)
		(void)cli_fail(r->c, r->name, err,
		    "cannot release the lock; it will be freed when its lease expires");
}

/* --- acquisition */

static int lock_open(struct lock_run *r)
{
	tally_msec began = tally_clock_mono_ms();
	char *holder = tally_holder_name(NULL);
	int err;

	cli_begin(r->c, "lock_open");
	call_put_number(&r->c->call, "ttl", (uint64_t)(r->lease_ms / MS_PER_S));
	call_put_text(&r->c->call, "name", holder);
	free(holder);
	cli_wait_begin(r->c);
	do {
		r->rollbacks = tally_rollbacks(r->c->t);
		err = lock_send(r, NULL);
	} while ((lock_is_transient(err) || err == TALLY_ESTALE) &&
		 !lock_signal && cli_wait_again(r->c, err, lock_timeout_ms(r)));
	if (err)
		return err;
	r->session = json_get_u64(cli_json(r->c), "session");
	lock_renewed(r, began);
	return r->session ? 0
			  : tally_fail(&r->c->response.error, TALLY_EIO,
				"the response contains no session");
}

/* Request the lock. Retries are idempotent within a session. */
static int lock_request(struct lock_run *r)
{
	struct cli *c = r->c;
	char *command = tally_command_name(c->tail[0]);
	int err;

	do {
		struct call *call;

		if (tally_clock_mono_ms() >= r->renew)
			(void)lock_renew(r);
		call = lock_begin(r, "lock_acquire");
		call_put_text(call, "key", r->name);
		call_put_text(call, "command", command);
		call_put_text(
		    call, "shared", c->given[CLI_SHARED] ? "true" : "false");
		call_put_text(
		    call, "wait", c->given[CLI_NO_WAIT] ? "false" : "true");
		err = lock_send(r, NULL);
	} while (lock_is_transient(err) && !lock_signal && !r->lost &&
		 cli_wait_again(c, err, lock_timeout_ms(r)));
	free(command);
	if (err)
		return err;
	r->ino = json_get_u64(cli_json(c), "ino");
	r->fence = json_get_u64(cli_json(c), "fence");
	return 0;
}

/* Wait up to ms for the lock to be granted. */
static int lock_poll(struct lock_run *r, uint64_t *seen, tally_msec ms)
{
	struct call *call = lock_begin(r, "lock_wait");
	bool is_granted = false;
	const cJSON *lock;
	int err;

	call_put_number(call, "seen", *seen);
	call_put_number(call, "timeout_ms", (uint64_t)ms);
	err = cli_request(r->c,
	    &(struct tally_request){.deadline_ms = (unsigned)ms + LOCK_CALL_MS,
		.outlasts_distrust = true,
		.interrupted = on_interrupted});
	if (err)
		return err;
	*seen = json_get_u64(cli_json(r->c), "seen");
	cJSON_ArrayForEach(lock, cJSON_GetObjectItem(cli_json(r->c), "locks"))
	{
		is_granted |= cli_flag(lock, "granted");
	}
	if (!is_granted)
		return 0;
	/* This locks the file that has the name by now, and may queue again. */
	*seen = UINT64_MAX;
	return lock_request(r);
}

static int lock_wait(struct lock_run *r)
{
	uint64_t seen = UINT64_MAX;
	bool is_current = true;
	int err = lock_request(r);

	while (!err && !r->fence && !lock_signal && !r->lost &&
	       !lock_was_rolled_back(r)) {
		tally_msec now = tally_clock_mono_ms();

		if (r->give_up && now >= r->give_up) {
			/* A failed poll may have missed the grant. */
			err = is_current ? 0 : lock_request(r);
			if (!err && !r->fence)
				return TALLY_ELOCKED;
			break;
		}
		if (now >= r->renew) {
			(void)lock_renew(r);
			continue;
		}
		now = r->renew - now;
		if (r->give_up && r->give_up - tally_clock_mono_ms() < now)
			now = r->give_up - tally_clock_mono_ms();
		err = lock_poll(r, &seen, now > 0 ? now : 0);
		is_current = !err;
		if (lock_is_transient(err))
			err = 0; /* retry until the lease expires */
	}
	if (lock_was_rolled_back(r))
		lock_abandon(r);
	else if (!err && r->fence && tally_clock_mono_ms() >= r->renew)
		(void)lock_renew(r); /* confirm a late grant */
	if (r->lost)
		return TALLY_ESESSION;
	return lock_signal ? TALLY_EINTR : err;
}

/* Let the command see what earlier holders wrote. */
static int lock_sync_mounts(struct lock_run *r, bool are_known)
{
	char cluster[TALLY_CLUSTER_ID_MAX];
	struct tally_errmsg msg = {""};
	int err;

	tally_cluster_id(r->c->t, cluster);
	if (are_known)
		err = mounts_sync_again(&r->mounts, cluster, &msg);
	else
		err = mounts_sync(&r->mounts, cluster, &msg);
	if (on_mount_wait(r))
		return r->lost ? TALLY_ESESSION : TALLY_EINTR;
	r->c->response.error = msg;
	return err;
}

/* Acquire the lock, opening a new session if the current one expires before
 * the command has started. */
static int lock_get(struct lock_run *r)
{
	/* When all hosts try for a job, one whose mount is broken must
	 * not win. */
	const bool checks_first = r->c->given[CLI_NO_WAIT];
	int err;

	do {
		if (r->lost) { /* prevent a grant to the abandoned session */
			r->until = tally_clock_mono_ms() + LOCK_CALL_MS;
			(void)lock_close(r);
		}
		r->lost = r->must_close = false;
		r->session = 0;
		r->fence = 0;
		err = lock_open(r);
		if (!err && checks_first)
			err = lock_sync_mounts(r, false);
		if (!err)
			err = lock_wait(r);
		if (!err)
			err = lock_sync_mounts(r, checks_first);
	} while (err == TALLY_ESESSION && !lock_signal &&
		 (!r->give_up || tally_clock_mono_ms() < r->give_up));
	return err;
}

/* --- the command */

static void lock_export(const struct lock_run *r)
{
	const char *const *given = r->c->given;
	char number[24], fence[LOCK_FENCE_LEN];

	(void)snprintf(number, sizeof(number), "%" PRIu64, r->fence);
	(void)setenv("TALLY_LOCK", r->name, 1);
	(void)setenv("TALLY_LOCK_FENCE", number, 1);
	(void)setenv("TALLY_FENCE", lock_fence(r, fence), 1);
	tally_settings_export(&r->c->settings,
	    &(struct tally_opts){
		.source = given[CLI_URL] ? given[CLI_URL] : given[CLI_SOCKET],
		.key_file = given[CLI_KEY],
		.tenant = given[CLI_TENANT]});
}

/* If this process dies, two thirds of the lease are left. */
static tally_msec lock_grace_ms(const struct lock_run *r)
{
	return MIN(LOCK_KILL_MS, r->lease_ms / LOCK_RENEWALS);
}

/* Sleep until the next timer or signal. */
static void lock_sleep(struct lock_run *r)
{
	tally_msec until =
	    MIN(MIN(r->term_at, r->kill_at), r->lost ? LOCK_NEVER : r->renew);
	tally_msec ms = MIN(until - tally_clock_mono_ms(), LOCK_POLL_MS);
	struct timespec t = {0};
	int sig;

	if (ms < 1)
		ms = 1;
	t.tv_sec = ms / MS_PER_S;
	t.tv_nsec = (ms % MS_PER_S) * NS_PER_MS;
	sig = sigtimedwait(&r->signals, NULL, &t);
	if (sig == SIGTSTP) {
		process_group_suspend(&r->group);
	} else if (sig > 0 && sig != SIGCHLD) {
		process_group_signal(&r->group, sig);
		if (sig != SIGWINCH)
			r->cancelled_by = sig;
	}
}

/* Keep the lock for one period of sleep. */
static void lock_keep(struct lock_run *r)
{
	if (!r->group.is_suspended)
		lock_sleep(r);
	if (!r->lost && tally_clock_mono_ms() >= r->renew)
		(void)lock_renew(r);
	/* Another job may have taken the lock while this one was suspended. */
	if (!r->lost)
		process_group_resume(&r->group);
	r->group.is_suspended = false;
}

/* Wait until the job has succeeded, which returns true, or has to be ended. */
static bool lock_await_job(struct lock_run *r)
{
	const struct process_group *g = &r->group;

	for (; !r->lost; lock_keep(r)) {
		const bool has_group = process_group_poll(&r->group);

		if (g->interrupted_by && !r->cancelled_by)
			r->cancelled_by = g->interrupted_by;
		/* The command decides what a signal means while it runs. */
		if (has_group && g->status == PROCESS_GROUP_RUNNING)
			continue;
		if (g->status || r->cancelled_by)
			return false;
		if (!has_group)
			return true;
	}
	return false;
}

/* Send the signals that are due. */
static void lock_signal_job(struct lock_run *r, tally_msec now)
{
	if (now < MIN(r->term_at, r->kill_at))
		return;
	process_group_signal(&r->group, now < r->kill_at ? SIGTERM : SIGKILL);
	if (now >= r->kill_at)
		r->kill_at = now + LOCK_POLL_MS;
	r->term_at = LOCK_NEVER;
	r->is_cut_short = true;
}

/* End the command and its descendants, and wait for them however long it takes.
 * While the lock is held, the group has unlimited time to clean up. */
static void lock_end_job(struct lock_run *r)
{
	const tally_msec grace_ms = lock_grace_ms(r);
	const tally_msec pause_ms = r->cancelled_by ? grace_ms : LOCK_LINGER_MS;
	tally_msec now = tally_clock_mono_ms();
	tally_msec warn_at = now + pause_ms + 2 * grace_ms;
	bool was_lost = false;

	/* Many programs take a second signal as an order not to clean up. */
	if (r->cancelled_by != SIGTERM)
		r->term_at = now + pause_ms;
	for (; process_group_poll(&r->group) || r->group.guard; lock_keep(r)) {
		now = tally_clock_mono_ms();
		if (r->lost && !was_lost) {
			was_lost = true;
			r->term_at = now;
			r->kill_at = MIN(now, r->until) + lock_margin_ms(r);
		}
		if (r->group.is_empty && r->kill_at == LOCK_NEVER)
			r->kill_at =
			    (r->term_at == LOCK_NEVER ? now : r->term_at) +
			    grace_ms;
		lock_signal_job(r, now);
		if (now < warn_at)
			continue;
		warn_at = LOCK_NEVER;
		(void)fprintf(stderr,
		    "tally: %s: %s until the job's remaining processes have ended; `pstree -p %d` lists them\n",
		    r->name, r->lost ? "waiting" : "keeping the lock",
		    (int)getpid());
	}
}

/* Check that the lock is still held, and so has been throughout. Returns false
 * after printing the reason. */
static bool lock_confirm(struct lock_run *r)
{
	/* No command has to be stopped in time any more. */
	r->until = tally_clock_mono_ms() + lock_timeout_ms(r);
	while (!r->lost && !lock_renew(r))
		(void)poll(NULL, 0, LOCK_RETRY_MS);
	return !r->lost;
}

/* Return the exit status for a command that has ended. */
static int lock_finish(struct lock_run *r)
{
	const int status = r->group.status;
	struct tally_errmsg msg = {""};
	const int err = mounts_end_job(&r->mounts, &msg);

	if (r->lost)
		return CLI_UNKNOWN;
	if (!WIFEXITED(status))
		return LOCK_BY_SIGNAL + WTERMSIG(status);
	if (WEXITSTATUS(status))
		return WEXITSTATUS(status);
	if (r->cancelled_by && r->is_cut_short)
		return LOCK_BY_SIGNAL + r->cancelled_by;
	if (err)
		return cli_fail(r->c, r->name, err, msg.text);
	return lock_confirm(r) ? CLI_DONE : CLI_UNKNOWN;
}

/* Runs in the command's process. */
static void on_prepare(void *arg)
{
	struct lock_run *r = arg;
	struct tally_errmsg msg;
	const int err = mounts_begin_job(&r->mounts, &msg);

	if (err)
		_exit(cli_fail(r->c, r->name, err, msg.text));
}

static int lock_command(struct lock_run *r)
{
	int error, status;

	(void)fflush(stdout);
	lock_signal = 0;
	(void)sigprocmask(SIG_BLOCK, &r->signals, NULL);
	lock_export(r);
	r->mounts.session = r->session;
	tally_tenant_name(r->c->t, r->mounts.tenant, sizeof(r->mounts.tenant));
	r->has_started = true;
	r->term_at = r->kill_at = LOCK_NEVER;
	error = process_group_start(&r->group, r->c->tail, &r->signals,
	    (unsigned)lock_grace_ms(r), on_prepare, r);
	if (error)
		return cli_fail(
		    r->c, r->c->tail[0], TALLY_ENOMEM, strerror(error));
	if (!lock_await_job(r))
		lock_end_job(r);
	status = r->lost ? CLI_UNKNOWN : lock_finish(r);
	/* The job can still fail after its command has succeeded. */
	if (status != CLI_DONE)
		lock_end_job(r);
	process_group_release(&r->group);
	return status;
}

static void lock_catch(struct lock_run *r)
{
	static const int caught[] = {SIGINT, SIGTERM, SIGHUP, SIGQUIT};
	struct sigaction sa = {.sa_handler = on_signal}, was;

	/* SIG_IGN would discard the exit status. */
	(void)signal(SIGCHLD, SIG_DFL);
	(void)sigemptyset(&r->signals);
	for (size_t i = 0; i < sizeof(caught) / sizeof(caught[0]); i++) {
		(void)sigaction(caught[i], NULL, &was);
		if (was.sa_handler == SIG_IGN) /* as under nohup(1) */
			continue;
		(void)sigaddset(&r->signals, caught[i]);
		(void)sigaction(caught[i], &sa, NULL);
	}
	(void)sigaddset(&r->signals, SIGCHLD);
	(void)sigaddset(&r->signals, SIGTSTP);
	(void)sigaddset(&r->signals, SIGWINCH);
}

static int lock_check(struct cli *c)
{
	uint64_t lease_s = c->number[CLI_LEASE];

	if (!c->tail || !c->tail[0])
		return cli_misuse(
		    c, c->args[0], "expected NAME -- COMMAND [ARGUMENT...]");
	if (c->space > TALLY_SPACE_KEYS)
		return cli_misuse(c, c->name,
		    "only a key can be locked here; use flock(1) on the file in a mount");
	if (c->given[CLI_NO_WAIT] && c->given[CLI_WAIT])
		return cli_misuse(
		    c, c->args[0], "-n and --wait are mutually exclusive");
	if (c->given[CLI_LEASE] &&
	    (lease_s < LOCK_LEASE_MIN_S || lease_s > LOCK_LEASE_MAX_S))
		return cli_misuse(c, "--lease", "expected 2 to 300 seconds");
	return CLI_DONE;
}

int cli_lock(struct cli *c)
{
	uint64_t lease_s =
	    c->given[CLI_LEASE] ? c->number[CLI_LEASE] : LOCK_LEASE_S;
	struct lock_run r = {.c = c,
	    .name = c->path,
	    .lease_ms = (tally_msec)lease_s * MS_PER_S};
	int status = lock_check(c), err;

	if (status != CLI_DONE)
		return status;
	if (c->given[CLI_WAIT] && c->number[CLI_WAIT] < UINT32_MAX)
		r.give_up = tally_clock_mono_ms() +
			    (tally_msec)c->number[CLI_WAIT] * MS_PER_S;
	mounts_init(&r.mounts, lock_timeout_ms(&r), on_mount_wait, &r);
	lock_catch(&r);
	err = lock_get(&r);
	if (!err)
		status = lock_command(&r);
	else if (lock_signal)
		status = LOCK_BY_SIGNAL + lock_signal;
	else
		status = cli_fail(c, c->name, err,
		    err == TALLY_ELOCKED ? "the lock is held by another client"
					 : c->response.error.text);
	lock_release(&r);
	mounts_fini(&r.mounts);
	return status;
}
