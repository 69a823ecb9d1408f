/* SPDX-License-Identifier: Apache-2.0
 *
 * The files in logs/. An open file begins with the oldest line that the daemon
 * retained when it was opened, and then only grows, even if the daemon discards
 * lines or restarts. That is what tail -f expects. Each open has an inode of
 * its own, because the kernel requests the size by inode.
 */
#ifndef TALLY_FS_VIRTUAL_LOG_FILE_H
#define TALLY_FS_VIRTUAL_LOG_FILE_H

#include "fs/core/inode.h"

extern const struct inode_ops log_file_ops;

#endif
