// SPDX-License-Identifier: Apache-2.0
/* The clock follows real time up to a limit, where it stops. A watcher sets the
 * limit one step ahead whenever it has seen every thread of the test either
 * sleep or compute for a while. A stalled thread does neither, and a stalled
 * watcher sets no limit, so both stop the clock.
 *
 * The watcher is a process, because tests count and exhaust descriptors. */
#include <config.h>

#include "lib/test_clock.h"

#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#include "base/clock.h"
#include "lib/run.h"

enum {
	WATCH_MS = TEST_CLOCK_STEP_MS / 5,
	BUSY_TICKS = 10,           /* of processor time, 10 ms each */
	UPTIME_MAX_S = 1000000000, /* a later time is a date */
};

/* Shared with the watcher; NULL while the clock is the real one. */
static struct {
	_Atomic tally_nsec offset_ns; /* from real time */
	_Atomic tally_nsec limit_ns;
	_Atomic bool is_hurried;
} * shared;

static tally_nsec to_ns(const struct timespec *t)
{
	return (tally_nsec)t->tv_sec * NS_PER_S + t->tv_nsec;
}

static struct timespec to_timespec(tally_nsec ns)
{
	return (struct timespec){ns / NS_PER_S, ns % NS_PER_S};
}

static int real_gettime(clockid_t id, struct timespec *t)
{
	static thread_local union {
		void *symbol;
		int (*call)(clockid_t, struct timespec *);
	} next;

	if (!next.symbol)
		next.symbol = dlsym(RTLD_NEXT, "clock_gettime");
	return next.call(id, t);
}

static tally_nsec real_ns(void)
{
	struct timespec t;

	(void)real_gettime(CLOCK_MONOTONIC, &t);
	return to_ns(&t);
}

/* Reads in the opposite order of watch()'s writes, so time never goes back. */
static tally_nsec now_ns(void)
{
	const tally_nsec limit_ns = shared->limit_ns;
	const tally_nsec offset_ns = shared->offset_ns;
	const tally_nsec ns = real_ns() + offset_ns;

	return MIN(ns, limit_ns);
}

/* --- Replacements for functions of the C library */

int clock_gettime(clockid_t id, struct timespec *t)
{
	if (!shared || (id != CLOCK_MONOTONIC && id != CLOCK_MONOTONIC_COARSE))
		return real_gettime(id, t);
	*t = to_timespec(now_ns());
	return 0;
}

int pthread_cond_timedwait(
    pthread_cond_t *cond, pthread_mutex_t *lock, const struct timespec *until)
{
	struct timespec t;
	int rc;

	/* A condition variable does not reveal its clock. */
	if (until->tv_sec > UPTIME_MAX_S)
		return pthread_cond_clockwait(
		    cond, lock, CLOCK_REALTIME, until);
	if (!shared)
		return pthread_cond_clockwait(
		    cond, lock, CLOCK_MONOTONIC, until);
	t = to_timespec(real_ns() + to_ns(until) - now_ns());
	rc = pthread_cond_clockwait(cond, lock, CLOCK_MONOTONIC, &t);
	/* If the clock has stopped meanwhile, this is a spurious wakeup. */
	return rc == ETIMEDOUT && now_ns() < to_ns(until) ? 0 : rc;
}

/* --- The watcher */

/* Return the processor time in a stat file of proc(5), or -1 if that thread
 * sleeps or has ended. */
static long ticks_if_awake(int fd)
{
	char text[512] = "", state;
	const char *fields = NULL;
	long user, kernel;

	if (pread(fd, text, sizeof(text) - 1, 0) > 0)
		fields = strrchr(text, ')');
	if (!fields ||
	    sscanf(fields,
		") %c %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %ld %ld", &state,
		&user, &kernel) != 3)
		return -1;
	return strchr("RDTt", state) ? user + kernel : -1;
}

static void wait_for_thread(DIR *threads, const char *id)
{
	char path[NAME_MAX + sizeof("/stat")];
	long first, ticks;
	int fd;

	(void)snprintf(path, sizeof(path), "%s/stat", id);
	fd = openat(dirfd(threads), path, O_RDONLY);
	if (fd < 0)
		return;
	first = ticks = ticks_if_awake(fd);
	while (ticks >= 0 && ticks - first < BUSY_TICKS) {
		(void)poll(NULL, 0, 1);
		ticks = ticks_if_awake(fd);
	}
	(void)close(fd);
}

static void watch(DIR *threads)
{
	const tally_nsec began_ns = now_ns();
	tally_nsec most_ns;

	rewinddir(threads);
	for (const struct dirent *e; (e = readdir(threads));)
		if (e->d_name[0] != '.')
			wait_for_thread(threads, e->d_name);
	/* If the clock has stopped, it resumes from the limit. */
	most_ns = shared->limit_ns - real_ns();
	if (shared->offset_ns > most_ns)
		shared->offset_ns = most_ns;
	shared->limit_ns = began_ns + TEST_CLOCK_STEP_MS * NS_PER_MS;
	(void)poll(NULL, 0, WATCH_MS);
	if (shared->is_hurried)
		shared->offset_ns += TEST_CLOCK_STEP_MS * NS_PER_MS;
}

/* --- Controls */

void test_clock_freeze(void)
{
	void *p;

	if (shared)
		return;
	p = mmap(NULL, sizeof(*shared), PROT_READ | PROT_WRITE,
	    MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	RUN_MUST(p != MAP_FAILED);
	shared = p;
	shared->limit_ns = real_ns();
}

void test_clock_advance(unsigned ms)
{
	shared->offset_ns += (tally_nsec)ms * NS_PER_MS;
	shared->limit_ns += (tally_nsec)ms * NS_PER_MS;
}

void test_clock_start(void)
{
	const pid_t test = getpid();
	DIR *threads;
	pid_t pid;

	if (shared) {
		test_clock_hurry(false);
		return;
	}
	test_clock_freeze();
	shared->limit_ns += TEST_CLOCK_STEP_MS * NS_PER_MS;
	threads = opendir("/proc/self/task");
	RUN_MUST(threads != NULL);
	pid = fork();
	RUN_MUST(pid >= 0);
	if (pid == 0) {
		(void)prctl(PR_SET_PDEATHSIG, SIGKILL);
		while (getppid() == test)
			watch(threads);
		(void)raise(SIGKILL); /* without a leak check */
	}
	(void)closedir(threads);
}

void test_clock_hurry(bool is_hurried)
{
	shared->is_hurried = is_hurried;
}
