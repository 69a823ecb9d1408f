// SPDX-License-Identifier: Apache-2.0
/* Re-execution of the daemon. The cause is passed in an environment variable,
 * because the disk may be full or failing. */
#include <config.h>

#include "daemon/util/restart.h"

#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/libc.h"
#include "base/log_output.h"
#include "base/mem.h"
#include "base/thread.h"
#include "store/store.h"

/* The value is a digit for the cause, a digit for the number of consecutive
 * suspicions, and the reason. */
#define RESTART_VARIABLE "TALLYD_RESTART"

enum { RESTART_SUSPICIONS_MAX = 5, RESTART_CALM_MS = 60000 };

static const int restart_signals[] = {SIGBUS, SIGSEGV, SIGFPE, SIGILL, SIGABRT};

static struct {
	char path[PATH_MAX];
	char **argv;
	char **envp; /* the first element is variable */
	char variable[sizeof(RESTART_VARIABLE "=00") + RESTART_REASON_MAX];
	int suspicions;
	struct restart origin; /* of this process */
	int64_t start_ms;
	atomic_bool has_begun;
	atomic_bool is_stopping;
	struct sigaction previous[NSIG];
} restart;

thread_local void (*volatile restart_on_crash)(int signum);

[[noreturn]] static void restart_abort(const char *reason)
{
	tally_log(TALLY_LOG_CRITICAL, "cannot restart; exiting",
	    F_STR("reason", reason), F_END);
	(void)signal(SIGABRT, SIG_DFL);
	abort();
}

void restart_now(enum restart_cause cause, const char *reason)
{
	const bool is_fault =
	    cause != RESTART_NONE && cause != RESTART_ADMITTED;
	size_t len = strnlen(reason, RESTART_REASON_MAX - 1);
	char *p;

	if (!restart.argv)
		restart_abort(reason);
	while (atomic_exchange(&restart.has_begun, true))
		(void)pause(); /* another thread is restarting */
	if (is_fault)
		tally_log(TALLY_LOG_CRITICAL,
		    "stopping to inspect the data files",
		    F_STR("reason", reason), F_END);
	else
		(void)log_output_flush();
	if (atomic_load(&restart.is_stopping))
		_exit(is_fault ? EXIT_FAILURE : EXIT_SUCCESS);
	if (cause != RESTART_SUSPECT ||
	    tally_clock_mono_ms() - restart.start_ms > RESTART_CALM_MS)
		restart.suspicions = 0;
	if (cause == RESTART_SUSPECT &&
	    ++restart.suspicions > RESTART_SUSPICIONS_MAX)
		restart_abort(reason);
	p = stpcpy(restart.variable, RESTART_VARIABLE "=");
	*p++ = (char)('0' + cause);
	*p++ = (char)('0' + restart.suspicions);
	memcpy(p, reason, len);
	/* LMDB does not set close-on-exec on its data file. */
	(void)close_range(STDERR_FILENO + 1, ~0U, CLOSE_RANGE_CLOEXEC);
	(void)execve(restart.path, restart.argv, restart.envp);
	(void)execve("/proc/self/exe", restart.argv, restart.envp);
	restart_abort(reason);
}

void restart_verify(const char *reason)
{
	if (strcmp(restart.origin.reason, reason) != 0)
		restart_now(RESTART_SUSPECT, reason);
}

void restart_wait(void)
{
	while (atomic_load(&restart.has_begun))
		(void)pause();
}

void restart_disable(void)
{
	atomic_store(&restart.is_stopping, true);
}

/* LMDB trusts its file. A truncated or unreadable one raises SIGBUS wherever a
 * mapped value is used, and a corrupt page makes LMDB itself crash. */
static void on_crash(int signum)
{
	if (signum == SIGABRT)
		restart_wait();
	if (signum == SIGBUS)
		restart_now(
		    RESTART_SUSPECT, "a page of the store is unreadable");
	if (restart_on_crash)
		restart_on_crash(signum);
	else if (store_is_in_lmdb)
		restart_now(
		    RESTART_SUSPECT, "LMDB failed on a page of the store");
	/* SIGABRT too, because libraries call abort() without a message. */
	tally_log(TALLY_LOG_CRITICAL, "crashed with signal",
	    F_STR("signal", sigabbrev_np(signum)), F_END);
	(void)sigaction(signum, &restart.previous[signum], NULL);
	(void)raise(signum);
}

static void restart_parse(const char *text, struct restart *out)
{
	*out = (struct restart){0};
	if (!text || strspn(text, "0123456789") < 2 ||
	    text[0] > '0' + RESTART_ADMITTED)
		return;
	out->cause = (enum restart_cause)(text[0] - '0');
	restart.suspicions = text[1] - '0';
	(void)snprintf(out->reason, sizeof(out->reason), "%s", text + 2);
}

void restart_init(char **argv, struct restart *out)
{
	const struct sigaction action = {
	    .sa_handler = on_crash, .sa_flags = SA_ONSTACK};
	const char *inherited = getenv(RESTART_VARIABLE);
	size_t n = 0;
	sigset_t none;

	if (inherited) { /* the restarting thread may have blocked signals */
		(void)sigemptyset(&none);
		(void)sigprocmask(SIG_SETMASK, &none, NULL);
	}
	restart_parse(inherited, out);
	restart.origin = *out;
	(void)unsetenv(RESTART_VARIABLE);
	while (environ[n])
		n++;
	restart.envp = tally_alloc((n + 2) * sizeof(*environ));
	restart.envp[0] = restart.variable;
	memcpy(restart.envp + 1, environ, (n + 1) * sizeof(*environ));
	/* Executing the link itself would rename the process to "exe". */
	(void)!readlink(
	    "/proc/self/exe", restart.path, sizeof(restart.path) - 1);
	restart.argv = argv;
	restart.start_ms = tally_clock_mono_ms();
	tally_thread_init_main();
	for (size_t i = 0; i < sizeof(restart_signals) / sizeof(int); i++)
		(void)sigaction(restart_signals[i], &action,
		    &restart.previous[restart_signals[i]]);
}
