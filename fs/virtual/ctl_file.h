/* SPDX-License-Identifier: Apache-2.0
 *
 * The file type of control files; ctl.h runs the commands.
 */
#ifndef TALLY_FS_VIRTUAL_CTL_FILE_H
#define TALLY_FS_VIRTUAL_CTL_FILE_H

#include "fs/core/ops_table.h"

extern const struct inode_ops ctl_ops;

#endif
