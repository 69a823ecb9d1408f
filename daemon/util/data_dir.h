/* SPDX-License-Identifier: Apache-2.0
 *
 * The directory that a daemon has for itself, and the folder of its socket.
 */
#ifndef TALLY_DAEMON_UTIL_DATA_DIR_H
#define TALLY_DAEMON_UTIL_DATA_DIR_H

#include <stdbool.h>

#include "base/err.h"

/* DIR/NAME; the caller frees it. */
char *data_dir_path(const char *dir, const char *name);
/* Makes both folders where they are missing, and locks dir until *out_lock_fd
 * is closed. TALLY_EBUSY: another daemon has it. */
int data_dir_open(const char *dir, const char *socket, int *out_lock_fd,
    struct tally_errmsg *msg);
/* TALLY_ECORRUPT: a restore or a recover into it did not finish. */
int data_dir_check(const char *dir, struct tally_errmsg *msg);
/* A folder that is not there is empty, too. */
bool data_dir_is_empty(const char *path);

#endif
