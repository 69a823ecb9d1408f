// SPDX-License-Identifier: Apache-2.0
/* An LD_PRELOAD library with which a test makes time pass for several processes
 * at once. Unlike inject.c, it also advances the monotonic clock, so that
 * timers and periodic work become due.
 *
 * FAST_CLOCK_FILE names a file with a struct offsets, which the test changes
 * through a shared mapping. The kernel's times of files are unaffected, and so
 * is time(2), with which the daemon compares them. */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* A waiting thread notices within this time that the clock has advanced. */
enum { SLICE_MS = 10, NS_PER_MS = 1000000, NS_PER_S = 1000000000 };

struct offsets {
	_Atomic(int64_t) skipped_s; /* added to every clock; never decreases */
	int64_t date_s;             /* also added to the time of day */
};

static struct offsets *offsets;
static typeof(&clock_gettime) real_gettime;

/* Another library's constructor may read the clock before this one has run. */
__attribute__((constructor)) static void map_offsets(void)
{
	const char *path;
	int fd;

	if (offsets)
		return;
	path = getenv("FAST_CLOCK_FILE");
	fd = open(path ? path : "", O_RDONLY | O_CLOEXEC);
	offsets = mmap(NULL, sizeof(*offsets), PROT_READ, MAP_SHARED, fd, 0);
	if (offsets == MAP_FAILED) {
		perror("cannot map FAST_CLOCK_FILE");
		abort();
	}
	(void)close(fd);
	real_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t id, struct timespec *out)
{
	map_offsets();
	if (!real_gettime) /* ASan's allocator, called by dlsym */
		return (int)syscall(SYS_clock_gettime, id, out);
	if (real_gettime(id, out))
		return -1;
	if (id == CLOCK_PROCESS_CPUTIME_ID || id == CLOCK_THREAD_CPUTIME_ID)
		return 0;
	out->tv_sec += offsets->skipped_s;
	if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)
		out->tv_sec += offsets->date_s;
	return 0;
}

/* For find(1). */
int gettimeofday(struct timeval *out, void *zone)
{
	struct timespec t;

	(void)zone;
	if (clock_gettime(CLOCK_REALTIME, &t))
		return -1;
	TIMESPEC_TO_TIMEVAL(out, &t);
	return 0;
}

static int64_t to_ns(const struct timespec *t)
{
	return t->tv_sec * (int64_t)NS_PER_S + t->tv_nsec;
}

/* All conditions use the monotonic clock (base/thread.h). The end of a slice
 * appears as a spurious wakeup, since waiting again could miss a signal. */
int pthread_cond_timedwait(
    pthread_cond_t *cond, pthread_mutex_t *lock, const struct timespec *until)
{
	const int64_t due_ns = to_ns(until) - offsets->skipped_s * NS_PER_S;
	struct timespec t;
	int64_t end_ns;
	int err;

	(void)real_gettime(CLOCK_MONOTONIC, &t);
	end_ns = to_ns(&t) + SLICE_MS * NS_PER_MS;
	if (due_ns < end_ns)
		end_ns = due_ns < 0 ? 0 : due_ns;
	t = (struct timespec){end_ns / NS_PER_S, end_ns % NS_PER_S};
	err = pthread_cond_clockwait(cond, lock, CLOCK_MONOTONIC, &t);
	return err == ETIMEDOUT && end_ns < due_ns ? 0 : err;
}

/* Python's locks wait with this. */
int sem_clockwait(sem_t *sem, clockid_t id, const struct timespec *until)
{
	for (;;) {
		struct timespec now;

		if (sem_trywait(sem) == 0)
			return 0;
		(void)clock_gettime(id, &now);
		if (to_ns(&now) >= to_ns(until))
			break;
		(void)usleep(SLICE_MS * 1000);
	}
	errno = ETIMEDOUT;
	return -1;
}

/* libuv reads the clock after a timeout, and waits for the remainder. */
int epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms)
{
	return epoll_pwait(fd, events, count,
	    timeout_ms > SLICE_MS ? SLICE_MS : timeout_ms, NULL);
}
