/* SPDX-License-Identifier: Apache-2.0
 *
 * Reads the files of an audit trail as one sequence of bytes, while they are
 * being written and rotated. Positions are as in base/log_recent.h. All
 * functions block, and one thread at a time may use a reader.
 */
#ifndef TALLY_AUDIT_AUDIT_READ_H
#define TALLY_AUDIT_AUDIT_READ_H

#include "base/log_recent.h"

struct audit_reader;

/* dir need not exist. */
struct audit_reader *audit_reader_new(const char *dir);
void audit_reader_free(struct audit_reader *r);

/* Append up to max bytes at *position to out, and store the range of complete
 * lines. *position is first moved into that range: to its beginning if it is 0
 * or was deleted, and to the first line written since audit_reader_new if it
 * stems from another reader. LOG_TAIL selects the last max bytes. Returns 0 or
 * TALLY_EIO. */
int audit_reader_read(struct audit_reader *r, uint64_t *position, size_t max,
    struct tally_buf *out, struct log_range *range,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
