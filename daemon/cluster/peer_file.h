/* SPDX-License-Identifier: Apache-2.0
 *
 * DIR/peers: where the other members are and how far they were when they were
 * last heard, as JSON. For the next start, `tally recover` and `tally doctor`.
 */
#ifndef TALLY_DAEMON_CLUSTER_PEER_FILE_H
#define TALLY_DAEMON_CLUSTER_PEER_FILE_H

#include "base/buf.h"
#include "wire/msg.h"

enum { PEER_FILE_FORMAT = 1 };

struct peer;
struct peer_file;

struct peer_saved {
	bool has_joined;
	uint32_t format; /* of the log, newest that was seen; 0 = unknown */
	uint32_t npeers;
	struct msg_peer peers[MSG_MEMBERS_MAX];
};

/* Nothing if the file is not there or damaged. */
void peer_file_read(const char *data_dir, struct peer_saved *out);
/* Replace the file, and sync it. */
int peer_file_write(const char *data_dir, struct tally_bytes text);
/* What a node knows that has just been taken in. */
void peer_file_joined(const struct msg_joined *m, struct tally_buf *out);
/* A thread that writes, because P must not wait for a disk. */
struct peer_file *peer_file_start(const char *data_dir);
void peer_file_stop(struct peer_file *f);
void peer_file_tick(struct peer *p, int64_t now_ms);

#endif
