// SPDX-License-Identifier: Apache-2.0
/* The targets of the linker's --wrap option. fail_ldflags in
 * tests/unit/local.mk lists the same functions. */
#include <config.h>

#include "lib/fail.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <lmdb.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/mem.h"
#include "lib/run.h"

static thread_local struct fail_loop plan;
static thread_local unsigned long calls;

unsigned long fail_nth(unsigned kinds, unsigned long nth, int code)
{
	const unsigned long before = calls;

	fail_begin(
	    &(struct fail_loop){.kinds = kinds, .code = code, .nth = nth});
	return before;
}

bool fail_next(struct fail_loop *loop)
{
	if (loop->nth && !loop->call) {
		RUN_MUST_MSG(loop->nth > 1, "no call could fail");
		return false;
	}
	loop->nth++;
	loop->call = NULL;
	return true;
}

void fail_begin(const struct fail_loop *loop)
{
	plan = *loop;
	plan.call = NULL;
	calls = 0;
}

bool fail_end(struct fail_loop *loop)
{
	loop->call = plan.call;
	plan = (struct fail_loop){0};
	return loop->call != NULL;
}

static bool must_fail(unsigned kind, const char *call)
{
	if (!(plan.kinds & kind))
		return false;
	if (++calls == plan.nth)
		plan.call = call;
	else if (!plan.call || !plan.is_lasting)
		return false;
	errno = kind == FAIL_ALLOC ? ENOMEM : plan.code;
	return true;
}

#define DECLARE(name) typeof(name) __real_##name, __wrap_##name
#define WRAP(kind, type, failure, name, args, ...)                             \
	DECLARE(name);                                                         \
	type __wrap_##name(__VA_ARGS__)                                        \
	{                                                                      \
		return must_fail(kind, #name) ? failure : __real_##name args;  \
	}

/* --- allocation; tally_alloc and its relatives abort instead of failing */

WRAP(FAIL_ALLOC, void *, NULL, tally_try_alloc, (n), size_t n)
WRAP(FAIL_ALLOC, void *, NULL, tally_try_realloc, (p, n), void *p, size_t n)

/* --- LMDB */

#define LMDB_READ(...) WRAP(FAIL_LMDB_READ, int, plan.code, __VA_ARGS__)
#define LMDB_WRITE(...) WRAP(FAIL_LMDB_WRITE, int, plan.code, __VA_ARGS__)

LMDB_READ(mdb_env_create, (e), MDB_env **e)
LMDB_READ(mdb_env_open, (e, path, flags, mode), MDB_env *e, const char *path,
    unsigned flags, mdb_mode_t mode)
LMDB_READ(mdb_env_set_mapsize, (e, size), MDB_env *e, size_t size)
LMDB_READ(mdb_dbi_open, (t, name, flags, db), MDB_txn *t, const char *name,
    unsigned flags, MDB_dbi *db)
LMDB_READ(mdb_txn_begin, (e, parent, flags, t), MDB_env *e, MDB_txn *parent,
    unsigned flags, MDB_txn **t)
LMDB_READ(mdb_txn_renew, (t), MDB_txn *t)
LMDB_READ(
    mdb_get, (t, db, k, v), MDB_txn *t, MDB_dbi db, MDB_val *k, MDB_val *v)
LMDB_READ(mdb_cursor_open, (t, db, c), MDB_txn *t, MDB_dbi db, MDB_cursor **c)
LMDB_READ(mdb_cursor_get, (c, k, v, op), MDB_cursor *c, MDB_val *k, MDB_val *v,
    MDB_cursor_op op)
LMDB_WRITE(mdb_put, (t, db, k, v, flags), MDB_txn *t, MDB_dbi db, MDB_val *k,
    MDB_val *v, unsigned flags)
LMDB_WRITE(
    mdb_del, (t, db, k, v), MDB_txn *t, MDB_dbi db, MDB_val *k, MDB_val *v)
LMDB_WRITE(mdb_cursor_del, (c, flags), MDB_cursor *c, unsigned flags)
LMDB_WRITE(mdb_env_sync, (e, force), MDB_env *e, int force)

/* A commit frees its transaction even if it fails. */
DECLARE(mdb_txn_commit);
int __wrap_mdb_txn_commit(MDB_txn *t)
{
	if (!must_fail(FAIL_LMDB_WRITE, "mdb_txn_commit"))
		return __real_mdb_txn_commit(t);
	mdb_txn_abort(t);
	errno = plan.code;
	return plan.code;
}

/* --- the file system */

#define FILE_READ(...) WRAP(FAIL_FILE_READ, int, -1, __VA_ARGS__)
#define FILE_WRITE(...) WRAP(FAIL_FILE_WRITE, int, -1, __VA_ARGS__)

FILE_READ(stat, (path, st), const char *path, struct stat *st)
FILE_READ(lstat, (path, st), const char *path, struct stat *st)
FILE_READ(fstat, (fd, st), int fd, struct stat *st)
FILE_READ(fstatat, (at, path, st, flags), int at, const char *path,
    struct stat *st, int flags)
FILE_READ(statvfs, (path, st), const char *path, struct statvfs *st)
FILE_READ(flock, (fd, op), int fd, int op)
WRAP(FAIL_FILE_READ, DIR *, NULL, opendir, (path), const char *path)
WRAP(FAIL_FILE_READ, DIR *, NULL, fdopendir, (fd), int fd)
WRAP(FAIL_FILE_READ, struct dirent *, NULL, readdir, (d), DIR *d)
WRAP(FAIL_FILE_READ, ssize_t, -1, read, (fd, p, n), int fd, void *p, size_t n)
WRAP(FAIL_FILE_READ, ssize_t, -1, pread, (fd, p, n, at), int fd, void *p,
    size_t n, off_t at)
WRAP(FAIL_FILE_READ, void *, MAP_FAILED, mmap, (p, n, prot, flags, fd, at),
    void *p, size_t n, int prot, int flags, int fd, off_t at)
FILE_WRITE(fsync, (fd), int fd)
FILE_WRITE(fallocate, (fd, mode, at, n), int fd, int mode, off_t at, off_t n)
FILE_WRITE(mkdir, (path, mode), const char *path, mode_t mode)
FILE_WRITE(mkdirat, (at, path, mode), int at, const char *path, mode_t mode)
FILE_WRITE(rename, (from, to), const char *from, const char *to)
FILE_WRITE(
    renameat, (a, from, b, to), int a, const char *from, int b, const char *to)
FILE_WRITE(renameat2, (a, from, b, to, flags), int a, const char *from, int b,
    const char *to, unsigned flags)
FILE_WRITE(link, (from, to), const char *from, const char *to)
FILE_WRITE(linkat, (a, from, b, to, flags), int a, const char *from, int b,
    const char *to, int flags)
FILE_WRITE(unlink, (path), const char *path)
FILE_WRITE(unlinkat, (at, path, flags), int at, const char *path, int flags)
WRAP(FAIL_FILE_WRITE, ssize_t, -1, pwrite, (fd, p, n, at), int fd,
    const void *p, size_t n, off_t at)
/* Log lines are exempt. */
WRAP(fd == STDERR_FILENO ? 0 : FAIL_FILE_WRITE, ssize_t, -1, write, (fd, p, n),
    int fd, const void *p, size_t n)

static bool creates(int flags)
{
	return (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
}

DECLARE(openat);
static int open_at(int at, const char *path, int flags, va_list args)
{
	const mode_t mode = creates(flags) ? va_arg(args, mode_t) : 0;

	return must_fail(
		   creates(flags) ? FAIL_FILE_WRITE : FAIL_FILE_READ, "open")
		   ? -1
		   : __real_openat(at, path, flags, mode);
}

int __wrap_openat(int at, const char *path, int flags, ...)
{
	va_list args;
	int fd;

	va_start(args, flags);
	fd = open_at(at, path, flags, args);
	va_end(args);
	return fd;
}

DECLARE(open);
int __wrap_open(const char *path, int flags, ...)
{
	va_list args;
	int fd;

	va_start(args, flags);
	fd = open_at(AT_FDCWD, path, flags, args);
	va_end(args);
	return fd;
}
