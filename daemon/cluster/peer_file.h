/* SPDX-License-Identifier: Apache-2.0
 *
 * DIR/peers: the last known address and log position of each member, as JSON.
 * Read at startup and by `tally recover`.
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
	uint32_t format; /* newest log format seen; 0 = unknown */
	uint32_t npeers;
	struct msg_peer peers[MSG_MEMBERS_MAX];
};

/* Read the file. *out is zeroed if the file is missing or corrupt. */
void peer_file_read(const char *data_dir, struct peer_saved *out);
/* Replace the file atomically and durably. */
int peer_file_write(const char *data_dir, struct tally_bytes text);
/* Render the file for a node that has just been admitted. */
void peer_file_joined(const struct msg_joined *m, struct tally_buf *out);
/* Start the writer thread, which keeps disk waits off the peer thread. */
struct peer_file *peer_file_start(const char *data_dir);
void peer_file_stop(struct peer_file *f);
void peer_file_tick(struct peer *p, int64_t now_ms);

#endif
