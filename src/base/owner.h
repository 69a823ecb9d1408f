/* SPDX-License-Identifier: Apache-2.0
 *
 * The user to whom the files of a data directory belong.
 */
#ifndef TALLY_BASE_OWNER_H
#define TALLY_BASE_OWNER_H

#include <sys/types.h>

#include "base/err.h"

/* Return the user whose daemon uses the data directory: the owner of its lock
 * file, or else of dir itself, or else the caller. */
uid_t owner_of_data_dir(const char *dir);
/* Fail with TALLY_EPERM, and name the remedy, if an entry of dir or of the
 * daemon's directories in it does not belong to user. Root can use any file.
 * This is a diagnosis, which skips what the caller cannot examine. */
int owner_check_files(const char *dir, uid_t user, struct tally_errmsg *msg);

#endif
