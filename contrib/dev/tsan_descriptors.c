// SPDX-License-Identifier: Apache-2.0
/* Linked into ThreadSanitizer builds by contrib/check, to show the sanitizer
 * what it would otherwise miss about file descriptors. */
#define _GNU_SOURCE

#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { LISTEN_FDS_START = 3 }; /* sd_listen_fds(3) */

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
