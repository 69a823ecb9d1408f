/* SPDX-License-Identifier: Apache-2.0
 *
 * The bytes of blobs in a cluster. Chunks are files (blob/chunk.h); the record
 * that makes a blob visible is replicated like any other, and is proposed only
 * when a majority of the voters has every chunk on disk (blob_ensure_quorum).
 * Whoever lacks a chunk that a record names pulls it from another member, so in
 * the end all of them have all.
 *
 * Everything here blocks on the disk or on other nodes and runs on threads of
 * its own, so that neither the loops nor raft's writes in libuv's pool wait for
 * it: BLOB_WORKERS each for writing, for reading, and for what peers ask (which
 * waits for the disk only, or two nodes could wait for each other), and one
 * that keeps: it looks for chunks that are missing, collects those that nothing
 * refers to, and reads all of them again and again (maintenance.c).
 */
#ifndef TALLY_DAEMON_BLOB_BLOB_H
#define TALLY_DAEMON_BLOB_BLOB_H

#include "daemon/apply/apply.h"
#include "base/list.h"
#include "blob/chunk.h"
#include "daemon/transport/transport.h"
#include "daemon/consensus/node.h"
#include "daemon/cluster/peer.h"
#include "store/store.h"

enum {
	BLOB_FORMAT = 3,        /* of log entries, since then they know blobs */
	BLOB_LINK_FORMAT = 4,   /* and links among them */
	BLOB_WORKERS = 3,       /* of a kind; a link's queue takes 3 chunks */
	BLOB_ANSWER_MS = 30000, /* for a chunk to be sent and written */
	BLOB_ASK_MS = 5000,     /* for a member to look what it has */
};

struct blob;
struct blob_job;

struct blob_opts {
	struct store *store;
	struct apply *apply;
	struct node *node;
	struct transport *link; /* NULL: alone */
	struct peer *peer;      /* likewise */
	uint64_t id;
	const char *dir;
	uint64_t min_free_bytes;
	unsigned grace_s; /* before what nothing refers to is removed */
	unsigned scrub_s; /* in which all chunks are read once; 0 = never */
	/* A worker has run j; the callee's again. */
	void (*on_done)(struct blob_job *j, void *arg);
	void *arg;
};

int blob_start(const struct blob_opts *opts, struct blob **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Blocking, not on P; before peer_stop. There are no jobs any more, and what
 * peers ask is refused. */
void blob_stop(struct blob *b);
void blob_free(struct blob *b); /* after transport_stop */
/* P: MSG_BLOB_*. */
void blob_on_request(struct blob *b, struct transport_req *r);

enum blob_kind { BLOB_WRITES, BLOB_READS, BLOB_PEERS, BLOB_KINDS };

/* Embedded in what it is about. run is called on a worker. */
struct blob_job {
	struct list node;
	void (*run)(struct blob *b, struct blob_job *j);
};
/* Any thread. */
void blob_submit(struct blob *b, enum blob_kind kind, struct blob_job *j);

/* --- for run; all of it blocks */

/* Store a chunk here and on as many others as make a majority of the voters.
 * TALLY_EFULL, TALLY_EIO, or TALLY_ENOQUORUM. */
int blob_put(struct blob *b, struct tally_bytes data,
    uint8_t out_hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;
/* A chunk into buf (BLOB_CHUNK bytes): from the disk, or if it is missing or
 * damaged there from another member, and then it is on the disk again.
 * TALLY_EAGAIN: it is not here, and nobody can be asked. TALLY_ECORRUPT: nobody
 * has it whole. */
int blob_get(struct blob *b, const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;
/* A majority of the voters has every one of these, and none of them collects it
 * within the grace: what is missing somewhere is sent there. As blob_put, or
 * TALLY_ECORRUPT: a chunk is nowhere. */
int blob_ensure_quorum(
    struct blob *b, const struct blob_list *l) TALLY_MUST_CHECK;
/* May this member stop to be a voter? TALLY_EMEMBER: then some chunks would not
 * be on a majority, or nowhere. */
int blob_lets_go(struct blob *b, uint64_t id) TALLY_MUST_CHECK;
/* Read every chunk that this node has of these (sorted ones), and mend it. */
struct blob_check {
	uint64_t chunks;
	uint64_t damaged; /* or missing */
	uint64_t repaired;
};
int blob_verify(struct blob *b, const struct blob_list *l,
    struct blob_check *out) TALLY_MUST_CHECK;
/* Any thread: nothing is collected while it is held; counts. */
void blob_hold(struct blob *b, bool is_held);

#endif
