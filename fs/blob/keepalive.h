/* SPDX-License-Identifier: Apache-2.0
 *
 * Chunks of a blob that somebody writes are nobody's until it is closed: the
 * nodes collect them after blobs.grace. A thread tells them in time that they
 * are still wanted, also while their writer rests.
 */
#ifndef TALLY_FS_BLOB_KEEPALIVE_H
#define TALLY_FS_BLOB_KEEPALIVE_H

#include "fs/core/fs.h"

struct keepalive;

struct keepalive *keepalive_new(struct fs *fs);
void keepalive_free(struct keepalive *r); /* after remote_stop; NULL is fine */
/* After the last fork. */
void keepalive_start(struct keepalive *r);

#endif
