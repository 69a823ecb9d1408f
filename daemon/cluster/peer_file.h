/* SPDX-License-Identifier: Apache-2.0
 *
 * DIR/peers: the last known address and log position of each member, as JSON.
 * Read at startup and by `tally recover`.
 */
#ifndef TALLY_DAEMON_CLUSTER_PEER_FILE_H
#define TALLY_DAEMON_CLUSTER_PEER_FILE_H

#include "base/buf.h"
#include "wire/replication/msg.h"
#include "base/err.h"

enum { PEER_FILE_FORMAT = 1 };

struct cluster;
struct peer_file;

struct peer_saved {
	uint64_t self; /* this node's id when the file was written */
	uint8_t cluster[MSG_CLUSTER_LEN];
	uint64_t join_index; /* log index of admission while joining, else 0 */
	/* The node bootstrapped from an empty directory and has been without
	 * other voters since. */
	bool is_founding;
	/* cluster and peers describe an older cluster that lists this node's
	 * address. */
	bool is_superseded;
	bool has_sign; /* an empty node has seen a member of some cluster */
	bool is_removed;
	bool has_joined;
	uint32_t format; /* newest log format seen; 0 = unknown */
	uint32_t npeers;
	struct msg_peer peers[MSG_MEMBERS_MAX];
};

/* Read the file. *out is zeroed if the file is missing or corrupt. */
void peer_file_read(const char *data_dir, struct peer_saved *out);
/* Replace the file atomically and durably. Blocks. */
int peer_file_save(const char *data_dir, const struct peer_saved *saved,
    struct tally_errmsg *msg);
/* Fill the zeroed *out with the cluster in m, as seen by node self. */
void peer_saved_init(
    struct peer_saved *out, uint64_t self, const struct msg_joined *m);

/* Start the writer thread, which keeps disk waits off the peer thread. */
struct peer_file *peer_file_start(const char *data_dir);
void peer_file_stop(struct peer_file *f);
/* Like peer_file_save, but on the writer thread. */
void peer_file_post(struct peer_file *f, const struct peer_saved *saved);
void peer_file_tick(struct cluster *cl, int64_t now_ms);

#endif
