/* SPDX-License-Identifier: Apache-2.0
 *
 * DIR/corrupt: the files that the last repair replaced, and its reason. The
 * `repaired` alarm lasts as long as the directory, which is at most a day. Any
 * thread; all functions block.
 */
#ifndef TALLY_DAEMON_REPAIR_QUARANTINE_H
#define TALLY_DAEMON_REPAIR_QUARANTINE_H

#include <stdbool.h>

#include "base/err.h"
#include "base/mem.h"

/* Durably move the store, and the log if with_log is set, to DIR/corrupt,
 * replacing its previous contents. A file on another file system is deleted
 * instead. Can be repeated after a crash. */
int quarantine_files(const char *data_dir, bool with_log, const char *reason,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete the quarantined files to free space. The alarm remains. */
void quarantine_shrink(const char *data_dir);
/* Update the alarm, and remove the directory once it has expired. */
void quarantine_tick(const char *data_dir);

#endif
