/* SPDX-License-Identifier: Apache-2.0
 *
 * ctl/credential, with which the mount vouches for the user who opens it; see
 * daemon/api/credential.h.
 *
 * The credential may write only if the file is opened for reading and writing.
 * The kernel thus applies a read-only mount or bind mount to it, and a program
 * that is led to read the file by a link cannot disclose the right to write.
 */
#ifndef TALLY_FS_VIRTUAL_CREDENTIAL_H
#define TALLY_FS_VIRTUAL_CREDENTIAL_H

#include "fs/core/handle.h"

extern const struct inode_ops credential_ops;

/* Append the value of TALLY_MOUNT_SETTINGS for a node ID. Returns 0,
 * TALLY_ENOMEM, or TALLY_ENODATA if no ctl/credential is below it. */
int credential_describe(
    struct fs *fs, uint64_t id, struct tally_buf *out) TALLY_MUST_CHECK;

#endif
