/* SPDX-License-Identifier: Apache-2.0
 *
 * The file that holds the daemon's process id, for logrotate and init scripts.
 * Both functions block, and do nothing if path is empty.
 */
#ifndef TALLY_DAEMON_UTIL_PID_FILE_H
#define TALLY_DAEMON_UTIL_PID_FILE_H

#include "base/err.h"

/* Create or overwrite the file. Symbolic links are refused. */
int pid_file_write(const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void pid_file_remove(const char *path);

#endif
