// SPDX-License-Identifier: Apache-2.0
/* Linked into ThreadSanitizer builds by contrib/check. libuv closes descriptors
 * with syscall(SYS_close), which the sanitizer does not intercept, so each reuse
 * of a number would be reported as a race. Route those calls through close(). */
#define _GNU_SOURCE

#include <dlfcn.h>
#include <stdarg.h>
#include <sys/syscall.h>
#include <unistd.h>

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
