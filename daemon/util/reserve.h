/* SPDX-License-Identifier: Apache-2.0
 *
 * A file that only takes up space: DATA_DIR/reserve. When the disk is full it
 * is given up, so that committed operations can still be written and deletes go
 * on; when there is space it is made anew. A little stays until a start finds
 * nothing else: that needs a few blocks before it can make room.
 */
#ifndef TALLY_DAEMON_UTIL_RESERVE_H
#define TALLY_DAEMON_UTIL_RESERVE_H

#include <stdbool.h>
#include <stdint.h>

struct reserve;

/* A reserve of bytes; made now if there is room for three times that. */
struct reserve *reserve_new(const char *data_dir, uint64_t bytes);
void reserve_free(struct reserve *r);
/* Any thread. */
void reserve_release(struct reserve *r);
/* Free bytes for us on that file system; makes the reserve anew when there is
 * plenty (and may_make), gives it up when there is nearly nothing. One thread
 * at a time. */
uint64_t reserve_check(struct reserve *r, bool may_make);

#endif
