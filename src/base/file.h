/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading and atomically replacing small files.
 */
#ifndef TALLY_BASE_FILE_H
#define TALLY_BASE_FILE_H

#include "base/bytes.h"
#include "base/err.h"
#include "base/buf.h"

/* Append the contents of path to out. Blocks. Returns TALLY_ENOTFOUND if the
 * file is missing and TALLY_ETOOBIG if it exceeds the buffer's limit. */
int tally_file_get(const char *path, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Write all of data to fd. Blocks. On error, errno is also set. */
int tally_file_write(int fd, struct tally_bytes data) TALLY_MUST_CHECK;

/* Atomically replace dir/name with data (mode 0600) and sync it. Blocks. On
 * error the old contents remain, unless only the final directory sync failed;
 * dir/name.tmp may be left over. */
int tally_file_put(const char *dir, const char *name,
    struct tally_bytes data) TALLY_MUST_CHECK;
/* Make creations, renames and removals in dir durable (fsync(2)). */
int tally_file_sync_dir(const char *dir) TALLY_MUST_CHECK;

#endif
