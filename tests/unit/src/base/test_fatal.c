// SPDX-License-Identifier: Apache-2.0
/* A fatal message reaches every output that works, and the process ends even if
 * none does. Each test kills a child process. */
#include <config.h>

#include "lib/run.h"

#include <alloca.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log_output.h"
#include "base/mem.h"
#include "base/thread.h"
#include "lib/test_clock.h"

enum { FLOOD_LINES = 20000, DEADLINE_S = 60 };

static char *dir;
static char log_path[PATH_MAX], err_path[PATH_MAX];

/* Which calls of write(2) never return. */
static _Atomic enum { HANG_NONE, HANG_WRITER, HANG_LOG } hang;

ssize_t write(int fd, const void *p, size_t len)
{
	while ((hang == HANG_WRITER && gettid() != getpid()) ||
	       (hang == HANG_LOG && fd != STDERR_FILENO))
		(void)pause();
	return syscall(SYS_write, fd, p, len);
}

static void open_dir(void)
{
	dir = run_tmpdir();
	(void)snprintf(log_path, sizeof(log_path), "%s/log", dir);
	(void)snprintf(err_path, sizeof(err_path), "%s/stderr", dir);
}

static void close_dir(void)
{
	run_rmtree(dir);
	free(dir);
}

/* Run fn in a child that logs to output, or without a writer if that is NULL.
 * Returns the signal that ended it. */
static int run_child(const char *output, void (*fn)(void))
{
	const pid_t pid = fork();
	int status;

	if (pid == 0) {
		struct tally_errmsg msg;

		test_clock_start();
		(void)prctl(PR_SET_DUMPABLE, 0);
		(void)signal(SIGALRM, SIG_DFL);
		(void)alarm(DEADLINE_S);
		(void)dup2(open(err_path, O_RDWR | O_CREAT | O_APPEND, 0600),
		    STDERR_FILENO);
		if (!output || log_output_start(output, &msg) == 0)
			fn();
		_exit(0);
	}
	ck_assert_int_eq(waitpid(pid, &status, 0), pid);
	ck_assert(WIFSIGNALED(status));
	return WTERMSIG(status);
}

static unsigned count_lines(const char *path, const char *text)
{
	FILE *f = fopen(path, "re");
	unsigned count = 0;
	char line[1024];

	ck_assert_ptr_nonnull(f);
	while (fgets(line, sizeof(line), f))
		count += strstr(line, text) != NULL;
	(void)fclose(f);
	return count;
}

static void die(void)
{
	tally_log(TALLY_LOG_INFO, "earlier", F_END);
	tally_die("the end", "cause", TALLY_EIO);
}

static void fail_assertion(void)
{
	tally_log_select_fields("level");
	tally_assert(false && "the end");
}

static void die_with_full_queue(void)
{
	char padding[256] = "";

	memset(padding, 'x', sizeof(padding) - 1);
	hang = HANG_WRITER;
	for (unsigned i = 0; i < 2 * FLOOD_LINES; i++)
		tally_log(TALLY_LOG_INFO, "flood", F_STR("x", padding), F_END);
	while (log_output_dropped() < FLOOD_LINES) /* fill the last bytes */
		tally_log(TALLY_LOG_INFO, "", F_END);
	die();
}

static void die_on_hanging_disk(void)
{
	hang = HANG_LOG;
	die();
}

/* qemu-user reports the signal on standard error,
 * and would wait for the pipe. */
static void on_abort(int signum)
{
	(void)signum;
	(void)close(STDERR_FILENO);
}

static void die_with_full_pipe(void)
{
	const int fd = open(err_path, O_WRONLY | O_NONBLOCK);

	(void)signal(SIGABRT, on_abort);
	while (write(fd, "\n", 1) == 1)
		;
	tally_die("the end", "cause", TALLY_EIO);
}

START_TEST(message_reaches_both_outputs)
{
	ck_assert_int_eq(run_child(log_path, die), SIGABRT);
	ck_assert_uint_eq(count_lines(log_path, "INFO earlier"), 1);
	ck_assert_uint_eq(count_lines(log_path, "CRITICAL the end"), 1);
	ck_assert_uint_eq(count_lines(err_path, "CRITICAL the end"), 1);
}
END_TEST

START_TEST(shared_output_gets_one_copy)
{
	ck_assert_int_eq(run_child(err_path, die), SIGABRT);
	ck_assert_uint_eq(count_lines(err_path, "CRITICAL the end"), 1);
}
END_TEST

START_TEST(assertion_is_logged_with_all_fields)
{
	ck_assert_int_eq(run_child(log_path, fail_assertion), SIGABRT);
	ck_assert_uint_eq(count_lines(log_path, "the end"), 1);
	ck_assert_uint_eq(count_lines(err_path, "the end"), 1);
}
END_TEST

START_TEST(message_bypasses_a_full_queue_and_a_stuck_writer)
{
	ck_assert_int_eq(run_child(log_path, die_with_full_queue), SIGABRT);
	ck_assert_uint_eq(count_lines(log_path, "CRITICAL the end"), 1);
	ck_assert_uint_eq(count_lines(err_path, "CRITICAL the end"), 1);
}
END_TEST

START_TEST(failing_output_leaves_standard_error)
{
	ck_assert_int_eq(run_child("/dev/full", die), SIGABRT);
	ck_assert_uint_eq(count_lines(err_path, "CRITICAL the end"), 1);
}
END_TEST

START_TEST(hanging_disk_does_not_prevent_the_exit)
{
	ck_assert_int_eq(run_child(log_path, die_on_hanging_disk), SIGKILL);
	ck_assert_uint_eq(count_lines(err_path, "CRITICAL the end"), 1);
}
END_TEST

START_TEST(full_pipe_does_not_prevent_the_exit)
{
	ck_assert_int_eq(mkfifo(err_path, 0600), 0);
	ck_assert_int_eq(run_child(log_path, die_with_full_pipe), SIGABRT);
	ck_assert_uint_eq(count_lines(log_path, "CRITICAL the end"), 1);
	/* tallyfs has no writer thread. */
	ck_assert_int_eq(run_child(NULL, die_with_full_pipe), SIGABRT);
}
END_TEST

static void on_overflow(int signum)
{
	(void)signum;
	tally_die("the end", "overflow", TALLY_EIO);
}

/* Touch ever lower addresses of the stack. */
static void *overflow(void *arg)
{
	while (!arg) {
		*(volatile char *)alloca(1024) = 0;
	}
	return arg;
}

static void die_of_overflow(void)
{
	const struct sigaction action = {
	    .sa_handler = on_overflow, .sa_flags = SA_ONSTACK};
	pthread_t thread;

	(void)sigaction(SIGSEGV, &action, NULL);
	if (tally_thread_start(&thread, "overflow", overflow, NULL) == 0)
		(void)pthread_join(thread, NULL);
}

START_TEST(stack_overflow_is_reported)
{
	ck_assert_int_eq(run_child(log_path, die_of_overflow), SIGABRT);
	ck_assert_uint_eq(count_lines(log_path, "CRITICAL the end"), 1);
}
END_TEST

START_TEST(timestamps_agree_with_the_c_library)
{
	for (time_t s = 0; s < INT64_MAX / NS_PER_S; s += 86400 + 3661) {
		char got[32], want[32];
		struct tm tm;

		(void)strftime(
		    want, sizeof(want), "%FT%T.042Z", gmtime_r(&s, &tm));
		tally_clock_rfc3339(s * NS_PER_S + 42 * NS_PER_MS, got);
		RUN_MUST_MSG(strcmp(got, want) == 0, "%s != %s", got, want);
	}
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {message_reaches_both_outputs,
	    shared_output_gets_one_copy, assertion_is_logged_with_all_fields,
	    message_bypasses_a_full_queue_and_a_stuck_writer,
	    failing_output_leaves_standard_error,
	    hanging_disk_does_not_prevent_the_exit,
	    full_pipe_does_not_prevent_the_exit, stack_overflow_is_reported,
	    timestamps_agree_with_the_c_library};

	return RUN_TESTS_WITHIN("fatal", open_dir, close_dir, tests);
}
