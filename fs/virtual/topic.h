/* SPDX-License-Identifier: Apache-2.0
 *
 * events/, in which each file is a topic. Each line written is published as one
 * event, and reading returns the retained events.
 *
 * Old events are dropped while a file is open. Offset 0 therefore stays at the
 * event that was oldest when the file was first opened, so its size never falls
 * and tail -f sees each event once. A reader skips what has been dropped.
 */
#ifndef TALLY_FS_VIRTUAL_TOPIC_H
#define TALLY_FS_VIRTUAL_TOPIC_H

#include "fs/core/ops_table.h"

extern const struct inode_ops topic_dir_ops;
extern const struct inode_ops topic_ops;

#endif
