/* SPDX-License-Identifier: Apache-2.0
 *
 * DATA_DIR/reserve, a ballast file. It is released when the disk fills, so that
 * committed operations and deletes can still be written, and reallocated when
 * space returns.
 */
#ifndef TALLY_DAEMON_UTIL_RESERVE_H
#define TALLY_DAEMON_UTIL_RESERVE_H

#include <stdint.h>

struct reserve;

/* Create a reserve, allocating it now if three times its size is free. */
struct reserve *reserve_new(const char *data_dir, uint64_t bytes);
void reserve_free(struct reserve *r);
/* Release the reserved space. Thread-safe. */
void reserve_release(struct reserve *r);
/* Return the free bytes in the file system. Releases the reserve if space is
 * low, or reallocates it if may_make and space is ample. Calls must not
 * overlap. */
uint64_t reserve_check(struct reserve *r, bool may_make);

#endif
