/* SPDX-License-Identifier: Apache-2.0
 *
 * watch/PREFIX streams the changes to keys that start with PREFIX, as JSON
 * lines, from the time it is opened. In the name, %2F stands for "/" and %25
 * for "%", and a final "*" is ignored.
 *
 * Each open file has a thread that watches as the user who opened it, and that
 * resumes after a failover. A blocked read does not occupy a FUSE worker. All
 * functions are thread-safe.
 */
#ifndef TALLY_FS_VIRTUAL_WATCH_H
#define TALLY_FS_VIRTUAL_WATCH_H

#include "fs/core/ops_table.h"

extern const struct inode_ops watch_ops;

struct watches *watches_new(struct fs *fs);
/* End all streams, and wait for their threads. */
void watches_stop(struct watches *ws);
/* Call after all files are closed. */
void watches_free(struct watches *ws);
/* Complete the read with this file_waiter.id with TALLY_EINTR, if it waits. */
void watches_interrupt(struct watches *ws, uint64_t id);

#endif
