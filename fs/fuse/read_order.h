/* SPDX-License-Identifier: Apache-2.0
 *
 * Orders the replies to the READs that fill the page cache.
 *
 * The kernel takes the end of the first short reply for the file's size, and
 * ignores that of every other READ in flight (fuse_read_update_size() in
 * fs/fuse/file.c). If readahead beyond the end were answered first, zeros would
 * follow the true end. An empty reply is therefore sent only after the replies
 * to the earlier READs of its node ID. No thread waits for that.
 *
 * All functions are thread-safe.
 */
#ifndef TALLY_FS_FUSE_READ_ORDER_H
#define TALLY_FS_FUSE_READ_ORDER_H

#include "fs/supervisor/channel.h"

struct ordered_read;

/* Register a READ, before channel_pass_turn() lets a later one arrive. One of
 * the functions below takes over the result. */
struct ordered_read *read_order_begin(fuse_ino_t id);
/* Record that the reply to r has been sent. */
void read_order_end(struct ordered_read *r);
/* Send r's empty reply to req, now or later. */
void read_order_reply_empty(struct ordered_read *r, fuse_req_t req);

#endif
