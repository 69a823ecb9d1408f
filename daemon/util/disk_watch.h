/* SPDX-License-Identifier: Apache-2.0
 *
 * Detection of a disk that hangs instead of failing. Writers bracket their
 * operations, and a probe thread covers an idle node. Any thread.
 */
#ifndef TALLY_DAEMON_UTIL_DISK_WATCH_H
#define TALLY_DAEMON_UTIL_DISK_WATCH_H

#include "base/err.h"

enum disk_op { DISK_OP_LOG, DISK_OP_STORE, DISK_OP_PROBE, DISK_OPS };

/* Bracket an operation. Operations of one kind may overlap. */
void disk_watch_begin(enum disk_op op);
void disk_watch_end(enum disk_op op);

/* Decide whether the disk is stalled, and raise or clear ALARM_DISK_STALLED.
 * While is_full, log writes wait for space and do not count. Call several times
 * a second from a thread that does not wait for the disk. */
void disk_watch_check(bool is_full);
/* Return the result of the last check. */
bool disk_watch_is_stalled(void);

/* Start probing data_dir, without modifying it, until disk_watch_stop. */
int disk_watch_start(const char *data_dir, struct tally_errmsg *msg);
void disk_watch_stop(void);

#endif
