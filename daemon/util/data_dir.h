/* SPDX-License-Identifier: Apache-2.0
 *
 * Creation, locking and validation of the data directory.
 */
#ifndef TALLY_DAEMON_UTIL_DATA_DIR_H
#define TALLY_DAEMON_UTIL_DATA_DIR_H

#include "base/err.h"
#include "base/file.h"

/* Return "dir/name", or an empty path if that is too long. */
struct tally_path data_dir_path(const char *dir, const char *name);
/* Create dir and the socket's directory if needed, and lock dir until
 * *out_lock_fd is closed. Returns TALLY_EBUSY if it cannot be locked. */
int data_dir_open(const char *dir, const char *socket, int *out_lock_fd,
    struct tally_errmsg *msg);
/* Lock dir until the process exits, without waiting or creating anything. A
 * missing lock file is not an error. Returns TALLY_EBUSY if dir is in use. */
int data_dir_try_lock(const char *dir, struct tally_errmsg *msg);
/* Return TALLY_EPERM if the caller is root, and dir is another user's. Call
 * this before creating any file. */
int data_dir_check_user(const char *dir, struct tally_errmsg *msg);
/* Extend msg, the reason for a failed start, with the remedy for any files of
 * another user in dir. */
void data_dir_explain_failure(const char *dir, struct tally_errmsg *msg);
/* Return TALLY_ECORRUPT if a restore or recovery of dir was interrupted. */
int data_dir_check(const char *dir, struct tally_errmsg *msg);

#endif
