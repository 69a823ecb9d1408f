// SPDX-License-Identifier: Apache-2.0
/* An LD_PRELOAD library that injects disk errors and clock jumps. The file
 * named by INJECT_FILE, if it exists, holds one rule:
 *
 *   CALL PATH HOW SKIP
 *   store /dev/fuse eio
 *   clock SECONDS
 *   suspend SECONDS
 *
 * CALL is write (including log writes), sync, allocate, read (pread) or open
 * (by libuv, for reading). PATH is a substring of the file name. HOW is eio,
 * enospc, short (half is written) or hang (a log write, a read or a sync blocks
 * while the rule exists, and creates INJECT_FILE.hung). A PATH that ends with $
 * matches only at the end of the name. The first SKIP matching calls succeed.
 * The rule is reread on every call.
 *
 * The store rule imitates a kernel that copies the data of FUSE_NOTIFY_STORE
 * before it sets the size, so that one with an invalid address has no effect.
 *
 * The clock rule offsets CLOCK_REALTIME. The suspend rule also offsets
 * CLOCK_BOOTTIME, so the time has really passed. Both are reread every
 * INJECT_CLOCK_NS.
 *
 * Whatever the rule, libfuse has no custom I/O, as is usual from 3.18.3. */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <linux/fs.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { INJECT_CLOCK_NS = 20000000 };

enum how {
	INJECT_NOTHING,
	INJECT_EIO,
	INJECT_ENOSPC,
	INJECT_SHORT,
	INJECT_HANG
};

/* Return the error code of a fault. */
static int inject_errno(enum how how)
{
	return how == INJECT_ENOSPC ? ENOSPC : EIO;
}

static enum how inject_how(const char *name)
{
	static const char *const names[] = {
	    [INJECT_EIO] = "eio",
	    [INJECT_ENOSPC] = "enospc",
	    [INJECT_SHORT] = "short",
	    [INJECT_HANG] = "hang",
	};

	for (int i = INJECT_EIO; i <= INJECT_HANG; i++)
		if (strcmp(name, names[i]) == 0)
			return (enum how)i;
	return INJECT_NOTHING;
}

/* Read the rule file. */
static bool inject_rule(char *out, size_t len)
{
	const char *path = getenv("INJECT_FILE");
	int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
	ssize_t n = fd < 0 ? -1 : read(fd, out, len - 1);

	if (fd >= 0)
		(void)close(fd);
	out[n < 0 ? 0 : n] = '\0';
	return n > 0;
}

static enum how inject_meet(const char *call, int fd)
{
	static atomic_long met;
	char rule[512], link[64], path[4096], name[16], part[256], how[16];
	long skip = 0;
	ssize_t n;

	if (!inject_rule(rule, sizeof(rule)) ||
	    sscanf(rule, "%15s %255s %15s %ld", name, part, how, &skip) < 3 ||
	    strcmp(name, call) != 0)
		return INJECT_NOTHING;
	(void)snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	n = readlink(link, path, sizeof(path) - 2);
	strcpy(path + (n < 0 ? 0 : n), "$");
	if (!strstr(path, part) || atomic_fetch_add(&met, 1) < skip)
		return INJECT_NOTHING;
	return inject_how(how);
}

/* Tell the test that a call is blocked. */
static void inject_report_hang(void)
{
	char path[4096];

	(void)snprintf(path, sizeof(path), "%s.hung", getenv("INJECT_FILE"));
	(void)mknod(path, S_IFREG | 0600, 0);
}

/* Like inject_meet, but block as long as the rule says to hang. */
static enum how inject_await(const char *call, int fd)
{
	const struct timespec pause = {.tv_nsec = 5000000};
	enum how how;

	while ((how = inject_meet(call, fd)) == INJECT_HANG) {
		inject_report_hang();
		(void)nanosleep(&pause, NULL);
	}
	return how;
}

#define INJECT_REAL(name) ((typeof(&name))dlsym(RTLD_NEXT, #name))

/* Decide whether this write fails, and reduce *n for a short write. Overwriting
 * existing bytes needs no space. */
static bool inject_write(int fd, off_t at, size_t len, size_t *n)
{
	enum how how = inject_meet("write", fd);
	struct stat st;

	if (how == INJECT_ENOSPC || how == INJECT_SHORT)
		if (fstat(fd, &st) == 0 && at + (off_t)len <= st.st_size)
			return false;
	if (how == INJECT_SHORT)
		*n = (*n + 1) / 2;
	if (how != INJECT_EIO && how != INJECT_ENOSPC)
		return false;
	errno = inject_errno(how);
	return true;
}

static size_t inject_len(const struct iovec *v, int count)
{
	size_t len = 0;

	for (int i = 0; i < count; i++)
		len += v[i].iov_len;
	return len;
}

ssize_t write(int fd, const void *p, size_t len)
{
	if (inject_write(fd, lseek(fd, 0, SEEK_CUR), len, &len))
		return -1;
	return INJECT_REAL(write)(fd, p, len);
}

ssize_t pwrite(int fd, const void *p, size_t len, off_t at)
{
	if (inject_write(fd, at, len, &len))
		return -1;
	return INJECT_REAL(pwrite)(fd, p, len, at);
}

ssize_t pwrite64(int fd, const void *p, size_t len, off64_t at)
{
	if (inject_write(fd, at, len, &len))
		return -1;
	return INJECT_REAL(pwrite64)(fd, p, len, at);
}

ssize_t writev(int fd, const struct iovec *v, int count)
{
	off_t at = lseek(fd, 0, SEEK_CUR);
	size_t n = (size_t)count;

	if (count && !v[count - 1].iov_base && inject_meet("store", fd)) {
		errno = EFAULT;
		return -1;
	}
	if (inject_write(fd, at, inject_len(v, count), &n))
		return -1;
	return INJECT_REAL(writev)(fd, v, (int)n);
}

ssize_t pwritev64(int fd, const struct iovec *v, int count, off64_t at)
{
	size_t n = (size_t)count;

	if (inject_write(fd, at, inject_len(v, count), &n))
		return -1;
	return INJECT_REAL(pwritev64)(fd, v, (int)n, at);
}

ssize_t pread(int fd, void *p, size_t len, off_t at)
{
	if (inject_await("read", fd) == INJECT_NOTHING)
		return INJECT_REAL(pread)(fd, p, len, at);
	errno = EIO;
	return -1;
}

static bool inject_sync(int fd)
{
	enum how how = inject_await("sync", fd);

	errno = inject_errno(how);
	return how != INJECT_NOTHING;
}

int fsync(int fd)
{
	return inject_sync(fd) ? -1 : INJECT_REAL(fsync)(fd);
}

int fdatasync(int fd)
{
	return inject_sync(fd) ? -1 : INJECT_REAL(fdatasync)(fd);
}

int posix_fallocate(int fd, off_t at, off_t len)
{
	enum how how = inject_meet("allocate", fd);

	return how == INJECT_NOTHING ? INJECT_REAL(posix_fallocate)(fd, at, len)
				     : inject_errno(how);
}

int open64(const char *path, int flags, ...)
{
	mode_t mode = 0;
	enum how how;
	va_list ap;
	int fd;

	va_start(ap, flags);
	if (flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE)
		mode = va_arg(ap, mode_t);
	va_end(ap);
	fd = INJECT_REAL(open64)(path, flags, mode);
	if (fd < 0 || (flags & O_ACCMODE) != O_RDONLY)
		return fd;
	how = inject_meet("open", fd);
	if (how == INJECT_NOTHING)
		return fd;
	(void)close(fd);
	errno = inject_errno(how);
	return -1;
}

/* It is volatile, because glibc declares that dlsym never calls back. */
static volatile typeof(&clock_gettime) real_clock_gettime;

static int inject_stopped_clock(clockid_t, struct timespec *out)
{
	*out = (struct timespec){};
	return 0;
}

/* dlsym is not reentrant, but calls free, in which AddressSanitizer reads the
 * clock. This lookup is therefore the first, and is not repeated. */
[[gnu::constructor]] static void inject_find_clock(void)
{
	real_clock_gettime = inject_stopped_clock;
	real_clock_gettime = INJECT_REAL(clock_gettime);
}

/* Return the offset of a clock in seconds. */
static long inject_clock(clockid_t id)
{
	static _Atomic(int64_t) next_ns;
	static atomic_long shift, suspended;
	struct timespec now;
	char rule[512], extra;
	int64_t now_ns;
	long seconds;
	bool is_suspend;

	(void)real_clock_gettime(CLOCK_MONOTONIC, &now);
	now_ns = now.tv_sec * INT64_C(1000000000) + now.tv_nsec;
	if (now_ns >= atomic_load(&next_ns)) {
		atomic_store(&next_ns, now_ns + INJECT_CLOCK_NS);
		if (!inject_rule(rule, sizeof(rule)))
			*rule = '\0';
		is_suspend =
		    sscanf(rule, "suspend %ld %c", &seconds, &extra) == 1;
		if (!is_suspend &&
		    sscanf(rule, "clock %ld %c", &seconds, &extra) != 1)
			seconds = 0;
		atomic_store(&shift, seconds);
		atomic_store(&suspended, is_suspend ? seconds : 0);
	}
	return atomic_load(id == CLOCK_REALTIME ? &shift : &suspended);
}

int clock_gettime(clockid_t id, struct timespec *out)
{
	int rc;

	if (!real_clock_gettime) /* in another library's constructor */
		inject_find_clock();
	rc = real_clock_gettime(id, out);
	if (rc == 0 && (id == CLOCK_REALTIME || id == CLOCK_BOOTTIME))
		out->tv_sec += inject_clock(id);
	return rc;
}

/* Intercept the completion of a log write. To hang, it is first redirected from
 * the Raft thread to the thread pool. */
static void inject_completed(struct io_event *e)
{
	const struct iocb *cb = (const struct iocb *)(uintptr_t)e->obj;
	enum how how = inject_meet("write", (int)cb->aio_fildes);

	if (how == INJECT_EIO || how == INJECT_ENOSPC)
		e->res = -inject_errno(how);
	else if (how == INJECT_SHORT)
		e->res /= 2;
	else if (how == INJECT_HANG && cb->aio_rw_flags & RWF_NOWAIT)
		e->res = -EAGAIN;
	else
		(void)inject_await("write", (int)cb->aio_fildes);
}

long syscall(long number, ...)
{
	long a[6];
	va_list ap;
	long rc;

	va_start(ap, number);
	for (int i = 0; i < 6; i++)
		a[i] = va_arg(ap, long);
	va_end(ap);
	rc = INJECT_REAL(syscall)(number, a[0], a[1], a[2], a[3], a[4], a[5]);
	for (long i = 0; number == SYS_io_getevents && i < rc; i++)
		inject_completed((struct io_event *)a[3] + i);
	return rc;
}

int fuse_session_custom_io(void)
{
	return -ENOTSUP;
}
