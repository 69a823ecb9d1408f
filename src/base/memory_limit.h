/* SPDX-License-Identifier: Apache-2.0
 *
 * The memory that this process may use.
 */
#ifndef TALLY_BASE_MEMORY_LIMIT_H
#define TALLY_BASE_MEMORY_LIMIT_H

#include <stdint.h>

/* Return the machine's memory in bytes or, if it is less, the lowest limit of
 * the process's cgroup (version 1 or 2) and its ancestors. The page cache
 * counts towards it. A limit that is not readable is ignored. Any thread. */
uint64_t tally_memory_limit(void);

#endif
