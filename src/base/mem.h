/* SPDX-License-Identifier: Apache-2.0
 *
 * Memory allocation. Small allocations abort when memory is exhausted. Sizes
 * from clients, peers or files must be checked against a limit and allocated
 * with tally_try_alloc(). Release all memory with free().
 */
#ifndef TALLY_BASE_MEM_H
#define TALLY_BASE_MEM_H

#include <stddef.h>

#include "base/err.h"

/* Allocate zeroed memory; never returns NULL. */
void *tally_alloc(size_t size);
/* Resize an allocation; never returns NULL. */
void *tally_realloc(void *p, size_t size);
char *tally_strdup(const char *s);
/* Copy len bytes and append a NUL. */
char *tally_memdup(const void *p, size_t len);

/* Return a newly allocated formatted string; never NULL. */
char *tally_format(const char *fmt, ...) TALLY_PRINTF(1, 2);
#define tally_new(type) ((type *)tally_alloc(sizeof(type)))

/* Allocate uninitialized memory; returns NULL on failure. */
void *tally_try_alloc(size_t size) TALLY_MUST_CHECK;
void *tally_try_realloc(void *p, size_t size) TALLY_MUST_CHECK;

/* Make malloc retain large freed blocks, since faulting their pages in again
 * costs more than filling them. Call once at startup. */
void tally_mem_keep(void);
/* The same for a program that calls tally_mem_release(). Its threads share one
 * heap. Call before starting any. */
void tally_mem_keep_until_release(void);
/* Return the heap's free pages to the system. Any thread. */
void tally_mem_release(void);

#endif
