/* SPDX-License-Identifier: Apache-2.0
 *
 * Repair of single records while the node keeps running.
 *
 * Whatever meets a bad record adds it to the store's list (store/bad_record.h)
 * and fails. This thread then surveys the store for more, and tries for each:
 *
 *   1. to correct it, if the checksum locates the defect;
 *   2. to fetch it from a member. A copy is accepted only if it matches the
 *      stored checksum, or if both nodes have the same index and state hash.
 *
 * Both restore the original bytes, so the replicated state does not change. A
 * record is *lost* if every member reports it as bad.
 *
 * A log entry that needs a bad record blocks the apply thread
 * (daemon/apply/blocked.h). If neither step helps, record_policy.h chooses
 * between a snapshot from a member that has applied the entry, and executing it
 * without the record, which cures a lost entry that it overwrites or deletes
 * (fsm/fsm_lost.h). That decision is synced to the store first, so that a
 * replay after a crash repeats it.
 *
 * Any thread may call these functions.
 */
#ifndef TALLY_DAEMON_REPAIR_RECORD_H
#define TALLY_DAEMON_REPAIR_RECORD_H

#include "daemon/cluster/cluster.h"

struct record_repair;

struct record_repair_opts {
	struct store *store;
	struct apply *apply;
	struct node *node;
	struct transport *transport; /* NULL on a standalone node */
	struct cluster *cluster;     /* likewise */
	struct snapshot *snapshot;   /* likewise */
	const char *data_dir;
	/* The inspection has found bad records, and raised ALARM_CORRUPT. */
	bool has_bad_records;
};

/* Start the thread. opts is copied. */
struct record_repair *record_repair_start(
    const struct record_repair_opts *opts);
/* Join the thread. Call before cluster_stop and apply_stop. */
void record_repair_stop(struct record_repair *r);
/* Free after transport_stop and apply_stop. */
void record_repair_free(struct record_repair *r);

/* Report that the store has a bad record, which need not be listed. */
void record_repair_suspect(struct record_repair *r);
/* Report that apply_blocked has changed. */
void record_repair_wake(struct record_repair *r);
/* Handle MSG_RECORD. */
void record_repair_on_request(
    struct record_repair *r, struct transport_req *req);
/* Wait for an attempt at every bad record. Returns true if none remains. */
bool record_repair_await(struct record_repair *r);

#endif
