/* SPDX-License-Identifier: Apache-2.0
 *
 * Chunks of a draft on their way to the daemon while the next one is written:
 * the disk works meanwhile. For upload.c only; one thread at a time.
 */
#ifndef TALLY_FS_BLOB_PUSH_H
#define TALLY_FS_BLOB_PUSH_H

#include "base/buf.h"
#include "fs/util/caller.h"
#include "fs/core/fs.h"

enum { PUSH_MAX = 2 }; /* chunks of one file */

struct push;

struct push *push_new(struct fs *fs);
/* What is on its way is given up. NULL is fine. */
void push_free(struct push *p);

/* Send chunk i. Takes the memory of data; waits for those before if there are
 * too many. Fails as push_wait, and then data is still the caller's. */
int push_add(struct push *p, struct caller *c, uint64_t i,
    const struct tally_buf *data, uint8_t *hashes) TALLY_MUST_CHECK;
/* Is chunk i still on its way? */
bool push_has(const struct push *p, uint64_t i);
/* All have arrived, and their hashes are in the list. What has failed is sent
 * once more, so an error is one of now, and nothing is lost by it. */
int push_wait(
    struct push *p, struct caller *c, uint8_t *hashes) TALLY_MUST_CHECK;

#endif
