/* SPDX-License-Identifier: Apache-2.0
 *
 * The commands of control files. Every operation with a `.ctl` path in the
 * operation table has a file, whose syntax comes from client/call.h. All
 * functions are thread-safe.
 */
#ifndef TALLY_FS_VIRTUAL_CTL_COMMAND_H
#define TALLY_FS_VIRTUAL_CTL_COMMAND_H

#include "fs/virtual/ctl.h"
#include "wire/api/op.h"

/* Return true if an empty line is a command for op rather than a blank. */
bool ctl_command_may_be_empty(const struct op *op);
/* Run one line, which has no surrounding white space, with the rights of c. The
 * daemon's response, including an error response, is appended to response; it
 * stays empty if the command fails without one. */
int ctl_command_run(struct fs *fs, struct caller *c, const struct op *op,
    struct tally_bytes line, struct tally_buf *response) TALLY_MUST_CHECK;
/* Append the usage text of op's control file. */
void ctl_command_usage(const struct op *op, struct tally_buf *out);

#endif
