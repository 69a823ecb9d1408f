/* SPDX-License-Identifier: Apache-2.0
 *
 * Directories in keys/, cache/ and blobs/, including those three.
 */
#ifndef TALLY_FS_KV_DIRECTORY_H
#define TALLY_FS_KV_DIRECTORY_H

#include "fs/core/inode.h"

extern const struct inode_ops directory_ops;

#endif
