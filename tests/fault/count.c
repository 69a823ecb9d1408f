// SPDX-License-Identifier: Apache-2.0
/* An LD_PRELOAD library that counts the work of processes. The file named by
 * COUNT_FILE holds a native 64-bit integer for each enum counter. */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

enum counter {
	COUNT_RECORDS, /* lookups and cursor steps in a store */
	COUNT_LISTED,  /* files that a listing of objects has examined */
	COUNT_READS,   /* of objects and of the audit trail */
	COUNT_PARSED,  /* bytes of JSON */
	COUNTERS
};

static _Atomic uint64_t *counters;

__attribute__((constructor)) static void count_init(void)
{
	const char *path = getenv("COUNT_FILE");
	const int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;

	counters = mmap(NULL, COUNTERS * sizeof(*counters),
	    PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	if (counters == MAP_FAILED)
		abort();
	(void)close(fd);
}

/* Add n to a counter, and return the result of the real function. */
#define COUNT_AND_CALL(counter, n, name, ...)                                  \
	static _Atomic(typeof(&name)) real;                                    \
	if (!real)                                                             \
		real = (typeof(&name))dlsym(RTLD_NEXT, #name);                 \
	if (counters)                                                          \
		counters[counter] += (n);                                      \
	return real(__VA_ARGS__)

int mdb_get(void *txn, unsigned db, void *key, void *value)
{
	COUNT_AND_CALL(COUNT_RECORDS, 1, mdb_get, txn, db, key, value);
}

int mdb_cursor_get(void *cursor, void *key, void *value, int op)
{
	COUNT_AND_CALL(
	    COUNT_RECORDS, 1, mdb_cursor_get, cursor, key, value, op);
}

int fstatat(int dir, const char *path, struct stat *out, int flags)
{
	COUNT_AND_CALL(COUNT_LISTED, 1, fstatat, dir, path, out, flags);
}

ssize_t pread(int fd, void *p, size_t len, off_t at)
{
	COUNT_AND_CALL(COUNT_READS, 1, pread, fd, p, len, at);
}

void *cJSON_ParseWithLength(const char *text, size_t len)
{
	COUNT_AND_CALL(COUNT_PARSED, len, cJSON_ParseWithLength, text, len);
}
