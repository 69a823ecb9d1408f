/* SPDX-License-Identifier: Apache-2.0
 *
 * Workarounds for defects in libraft 0.22.1. doc/dev/LIBRAFT.md lists them with
 * their tests, and workarounds.c explains each. Raft thread only.
 */
#ifndef TALLY_DAEMON_CONSENSUS_WORKAROUNDS_H
#define TALLY_DAEMON_CONSENSUS_WORKAROUNDS_H

#include "daemon/consensus/adapter.h"

/* --- loading */

/* Return true if id is the only voter in the last configuration of a loaded
 * log, and must therefore start a new term. snapshot may be NULL. */
bool workarounds_needs_term(raft_id id, const struct raft_snapshot *snapshot,
    const struct raft_entry *entries, size_t n);
/* Give each loaded entry its own allocation, and free their batches. */
void workarounds_unbatch(struct raft_entry *entries, size_t n);

/* --- snapshots */

/* Implements raft_io.snapshot_get. If the load fails, cb is not called. */
int workarounds_snapshot_get(struct raft_io *io,
    struct raft_io_snapshot_get *req, raft_io_snapshot_get_cb cb);
/* Return false if raft_fsm.snapshot must fail with RAFT_BUSY. */
bool workarounds_may_snapshot(const struct adapter *s);
/* Return false if an InstallSnapshot message must be dropped. */
bool workarounds_may_install(const struct raft *r);

/* --- sending */

/* Correct the terms in a message that libraft is about to send. */
void workarounds_correct_term(const struct adapter *s, struct raft_message *m);
/* Return true if the entries of the AppendEntries message m must not be sent
 * yet. */
bool workarounds_is_early(const struct raft *r, const struct raft_message *m);

/* --- receiving */

/* Return true if m comes from a second leader of a term, and must be dropped.
 * Records the first leader, so it must see every message. */
bool workarounds_is_second_leader(
    struct adapter *s, const struct raft_message *m);
/* Return true if a has other terms than entries that libraft has committed. */
bool workarounds_contradicts(
    const struct raft *r, const struct raft_append_entries *a);
/* Return how many leading entries of a are compacted, and must be skipped. If
 * all are, free them, make a an empty message and return 0. */
unsigned workarounds_skip_compacted(
    const struct raft *r, struct raft_append_entries *a);
/* Deliver an AppendEntries message to libraft. */
void workarounds_recv_entries(struct adapter *s, struct raft_message *m);
/* Deliver a RequestVote message to libraft. */
void workarounds_recv_vote(struct adapter *s, struct raft_message *m);
/* Deliver a RequestVote result to libraft. */
void workarounds_recv_vote_result(struct adapter *s, struct raft_message *m);
/* Deliver an AppendEntries result to libraft. */
void workarounds_recv_result(struct adapter *s, struct raft_message *m);

/* --- timers */

/* Deliver a tick to libraft. */
void workarounds_tick(struct adapter *s);
/* Replace a follower's randomized election timeout if that is due. Call after
 * every step. */
void workarounds_draw_timeout(struct adapter *s);

/* --- requests of the leader */

/* Like raft_barrier, but also while the log has no preallocated space. */
int workarounds_barrier(
    struct raft *r, struct raft_barrier *req, raft_barrier_cb cb);
/* Make libraft forget req, whose callback will then not run. Call this if
 * raft_add, raft_assign or raft_remove has failed, or req has been dropped. */
void workarounds_forget_change(struct raft *r, const struct raft_change *req);
/* Return true if libraft accepted req, but will never complete it. */
bool workarounds_is_dropped(struct raft *r, const struct raft_change *req);

#endif
