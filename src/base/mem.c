// SPDX-License-Identifier: Apache-2.0
/* Allocation wrappers. */
#include <config.h>

#include "base/mem.h"

#include <malloc.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysinfo.h>

enum {
	MEM_MAP = 32 << 20, /* larger blocks use mmap(2) */
	MEM_TRIM = 64 << 20
};

void *tally_alloc(size_t size)
{
	void *p = calloc(1, size ? size : 1);

	tally_assert(p && "out of memory");
	return p;
}

void *tally_realloc(void *p, size_t size)
{
	void *q = realloc(p, size ? size : 1);

	tally_assert(q && "out of memory");
	return q;
}

char *tally_memdup(const void *p, size_t len)
{
	char *q = tally_alloc(len + 1);

	if (len)
		memcpy(q, p, len);
	return q;
}

char *tally_format(const char *fmt, ...)
{
	va_list args;
	char *text;

	va_start(args, fmt);
	if (vasprintf(&text, fmt, args) < 0)
		tally_panic(__FILE__, __LINE__, "out of memory");
	va_end(args);
	return text;
}

char *tally_strdup(const char *s)
{
	return tally_memdup(s, strlen(s));
}

void *tally_try_alloc(size_t size)
{
	return malloc(size ? size : 1);
}

void *tally_try_realloc(void *p, size_t size)
{
	return realloc(p, size ? size : 1);
}

void tally_mem_keep(void)
{
#ifdef M_TRIM_THRESHOLD
	(void)mallopt(M_MMAP_THRESHOLD, MEM_MAP);
	(void)mallopt(M_TRIM_THRESHOLD, MEM_TRIM);
	/* The threshold is per arena, and the default is eight per CPU. */
	(void)mallopt(M_ARENA_MAX, get_nprocs());
#endif
}

void tally_mem_keep_until_release(void)
{
	tally_mem_keep();
#ifdef M_TRIM_THRESHOLD
	/* malloc_trim() leaves up to MEM_TRIM at the end of any other arena. */
	(void)mallopt(M_ARENA_MAX, 1);
#endif
}

void tally_mem_release(void)
{
#ifdef M_TRIM_THRESHOLD
	(void)malloc_trim(0);
#endif
}
