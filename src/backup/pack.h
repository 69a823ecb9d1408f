/* SPDX-License-Identifier: Apache-2.0
 *
 * Converts a materialized recovery point to a single file for transfer.
 */
#ifndef TALLY_BACKUP_PACK_H
#define TALLY_BACKUP_PACK_H

#include "base/err.h"

/* Write the point in dir, which includes its chunks, as a full, unencrypted
 * backup below dir, and open that file. Blocks. The caller closes *out_fd. */
int backup_pack(
    const char *dir, int *out_fd, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
