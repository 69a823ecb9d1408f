// SPDX-License-Identifier: Apache-2.0
/* Linked into ThreadSanitizer builds by contrib/check, to show the sanitizer
 * what it would otherwise miss about file descriptors. */
#define _GNU_SOURCE

#include <dlfcn.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { LISTEN_FDS_START = 3 }; /* sd_listen_fds(3) */
enum { FUSE_MAJOR = 10, FUSE_MINOR = 229 };

int __poll(struct pollfd *fds, nfds_t count, int timeout_ms);

/* libuv closes descriptors with syscall(SYS_close), which is not intercepted,
 * so each reuse of a number would be reported as a race. */
long syscall(long number, ...)
{
	long (*next)(long, ...);
	long a[6];
	va_list ap;

	va_start(ap, number);
	for (int i = 0; i < 6; i++)
		a[i] = va_arg(ap, long);
	va_end(ap);
	if (number == SYS_close)
		return close((int)a[0]);
	next = dlsym(RTLD_NEXT, "syscall");
	return next(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

/* libfuse cancels its threads while they wait for /dev/fuse, and the sanitizer
 * loses track of a thread that is cancelled in a blocking call. Wait in glibc's
 * other name for poll(), which is not intercepted. */
ssize_t read(int fd, void *buf, size_t len)
{
	static _Atomic(typeof(&read)) next;
	struct stat st;
	ssize_t n;
	int cancel;

	if (!next)
		next = dlsym(RTLD_NEXT, "read");
	if (fstat(fd, &st) || st.st_rdev != makedev(FUSE_MAJOR, FUSE_MINOR))
		return next(fd, buf, len);
	if (__poll(&(struct pollfd){fd, POLLIN, 0}, 1, -1) < 0)
		return -1;
	(void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel);
	n = next(fd, buf, len);
	(void)pthread_setcancelstate(cancel, &cancel);
	return n;
}

/* The sanitizer orders a write before a later read only for a descriptor that
 * it saw being opened. With /dev/fuse from a service manager, it would miss
 * that a RELEASE follows the replies for that file. Open another descriptor,
 * replace its file unseen, and copy it back with its state. */
__attribute__((constructor)) static void adopt_inherited_descriptors(void)
{
	const char *text = getenv("LISTEN_FDS");
	const int count = text ? atoi(text) : 0;

	for (int fd = LISTEN_FDS_START; fd < LISTEN_FDS_START + count; fd++) {
		int known = open("/dev/null", O_RDONLY);

		if (syscall(SYS_dup3, fd, known, 0) == known)
			(void)dup2(known, fd);
		(void)close(known);
	}
}
