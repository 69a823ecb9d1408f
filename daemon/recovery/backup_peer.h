/* SPDX-License-Identifier: Apache-2.0
 *
 * The client of MSG_BACKUP. Any thread, after host_connect.
 */
#ifndef TALLY_DAEMON_RECOVERY_BACKUP_PEER_H
#define TALLY_DAEMON_RECOVERY_BACKUP_PEER_H

#include "daemon/recovery/remote.h"
#include "daemon/service/host.h"

/* Open another member's backup directory, without any I/O. */
struct object_store *backup_peer_open(struct host *h, uint64_t node_id);
/* Send a request that the member responds to from memory, and append the
 * response to out unless it is NULL. Blocks for a few seconds at most. */
int backup_peer_call(struct host *h, uint64_t node_id,
    const struct backup_remote *request, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
