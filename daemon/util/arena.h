/* SPDX-License-Identifier: Apache-2.0
 *
 * A bump allocator whose memory is freed all at once. Not thread-safe.
 */
#ifndef TALLY_DAEMON_UTIL_ARENA_H
#define TALLY_DAEMON_UTIL_ARENA_H

#include "base/bytes.h"

/* An all-zero arena is valid and empty. */
struct arena {
	struct arena_block *blocks;
	uint8_t *next;
	size_t left;
};

/* Return zeroed memory, aligned for any type; never NULL. The caller must have
 * checked size against a limit. */
void *arena_alloc(struct arena *a, size_t size);
/* Copy in and append a NUL, which the length does not include. */
struct tally_bytes arena_copy(struct arena *a, struct tally_bytes in);
/* Likewise, as a C string. */
const char *arena_string(struct arena *a, struct tally_bytes in);
void arena_fini(struct arena *a);

#endif
