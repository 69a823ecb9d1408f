/* SPDX-License-Identifier: Apache-2.0
 *
 * The ownership of the directory that holds a node's chunks.
 *
 * The directory records its cluster (base/dir_owner.h), and chunks are
 * collected only while that is this node's. In turn, the file BLOB_CLAIM_FILE
 * in the data directory records which directory the node has claimed, for which
 * cluster, and whether it may be a separate volume. That tells
 *
 *  - a volume that is not mounted from a new directory. Uploads are not stored
 *    in the mount point, where the returning volume would hide them;
 *  - the cluster id before `tally recover` from that of another cluster.
 *
 * Any thread; all functions except blob_directory_decide block.
 */
#ifndef TALLY_DAEMON_BLOB_DIRECTORY_H
#define TALLY_DAEMON_BLOB_DIRECTORY_H

#include <stdint.h>

#include "base/err.h"

#define BLOB_CLAIM_FILE "blobs-claim"

/* The members are borrowed. */
struct blob_directory {
	const char *path;
	const char *data_dir;
	const uint8_t *cluster; /* DIR_OWNER_ID_LEN bytes */
};

enum blob_directory_owner {
	BLOB_OWNER_NONE,
	BLOB_OWNER_SELF,
	BLOB_OWNER_FORMER, /* this data directory's cluster before a recovery */
	BLOB_OWNER_OTHER,  /* or the record is unreadable */
};

enum blob_directory_node {
	BLOB_NODE_ESTABLISHED, /* has a store with data, or is running */
	BLOB_NODE_JOINING,     /* starts empty in an existing cluster */
	BLOB_NODE_FOUNDING,    /* starts an empty cluster */
};

struct blob_directory_facts {
	enum blob_directory_owner owner;
	enum blob_directory_node node;
	bool has_chunks; /* not needed for an established node */
	bool was_volume; /* the node has claimed a volume at this path */
};

enum blob_directory_state {
	BLOB_DIRECTORY_OWNED,
	BLOB_DIRECTORY_FREE,     /* the node may claim it */
	BLOB_DIRECTORY_DETACHED, /* takes only copies from other members */
	BLOB_DIRECTORY_FOREIGN,  /* must not be changed */
};

enum blob_directory_state blob_directory_decide(
    const struct blob_directory_facts *f);

/* Create and claim the directory at startup, unless it is detached. Fails with
 * TALLY_EINVAL if it belongs to another node or cluster, or if chunks remain in
 * the default directory. */
int blob_directory_open(const struct blob_directory *d,
    enum blob_directory_node node, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the state, and raise or clear the alarm blob_dir. Changes no file. */
enum blob_directory_state blob_directory_watch(const struct blob_directory *d);
/* Claim the directory if it is free, and return the resulting state. */
enum blob_directory_state blob_directory_use(const struct blob_directory *d);
/* Claim a detached directory that has received every referenced chunk. */
void blob_directory_replace(const struct blob_directory *d);

#endif
