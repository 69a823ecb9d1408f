/* SPDX-License-Identifier: Apache-2.0
 *
 * What a node does about a log entry that needs a bad record, when no member
 * can supply the right version of that record. These functions perform no I/O.
 *
 * Invariant: if one member executes the entry without the record, all do.
 * A member is released only if every member that holds state is blocked at the
 * same entry with the same bad records, or if one has recorded that this was
 * so. Blocked members can obtain a record only from each other, so from then on
 * none of them can execute the entry normally.
 *
 * Invariant: a result that a client may have received is not changed. Every
 * member must know that it has never executed the entry.
 *
 * Nothing here stops a node or makes it wait for a snapshot from a node that
 * has bad records itself, so waiting nodes still supply records to each other.
 */
#ifndef TALLY_DAEMON_REPAIR_RECORD_POLICY_H
#define TALLY_DAEMON_REPAIR_RECORD_POLICY_H

#include "wire/msg_record.h"

/* Another member, and its response. */
struct record_peer {
	uint64_t id;
	bool is_spare;
	bool has_responded;
	struct msg_record response;
};

enum record_action {
	RECORD_WAIT,     /* for the member */
	RECORD_SNAPSHOT, /* fetch one from the member, which is past the entry
			  */
	RECORD_RELEASE,  /* execute the entry without the bad records */
	RECORD_GIVE_UP,  /* only `tally recover` can continue */
};

struct record_decision {
	enum record_action action;
	uint64_t member; /* 0 if there is none */
};

/* Decide for a node whose condition is self, with a nonzero blocked_index. */
struct record_decision record_decide(
    const struct msg_record *self, const struct record_peer *peers, size_t n);
/* Return true if the responses to a request for a record show that no member
 * has an intact copy. */
bool record_is_lost(const struct record_peer *peers, size_t n);

#endif
