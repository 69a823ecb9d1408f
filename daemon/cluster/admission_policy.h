/* SPDX-License-Identifier: Apache-2.0
 *
 * The leader's response to a join request, as a pure function.
 *
 * A node that lost its log has forgotten its votes and acknowledgements, so it
 * returns under a new id and replaces its predecessor. The leader first adds it
 * as a spare, which records the predecessor, and then removes the predecessor.
 * The node repeats its request until both are done, so any leader can resume.
 *
 * Invariants:
 *  - A node is admitted, and so discards its files, only if the leader's store
 *    includes the last entry that the node knows to be committed.
 *  - An id that may have voted is never given to a node without its log.
 *  - Only a member that is known to be dead is replaced.
 *  - A former member returns only in place of itself or of its successor, so
 *    one that an operator has removed stays out.
 */
#ifndef TALLY_DAEMON_CLUSTER_ADMISSION_POLICY_H
#define TALLY_DAEMON_CLUSTER_ADMISSION_POLICY_H

#include <stddef.h>

#include "wire/replication/msg.h"

enum admission_liveness {
	ADMISSION_DEAD,    /* refuses connections, and has long been silent */
	ADMISSION_UNKNOWN, /* neither */
	ADMISSION_RUNNING, /* has responded since the joining node started */
};

struct admission_member {
	uint64_t id;
	uint64_t replaces; /* the member that it was added to replace, or 0 */
	enum msg_role role;
	enum admission_liveness liveness;
	bool has_same_name; /* as the joining node */
	bool has_same_address;
};

struct admission_facts {
	const struct msg_join *join;
	enum lineage_relation relation; /* of the leader to join->committed */
	const struct admission_member *members;
	size_t nmembers;
};

enum admission_verdict {
	ADMISSION_ADMIT,
	ADMISSION_NEW_ID,        /* the node must retry with another id */
	ADMISSION_WAIT_FOR_DEAD, /* the predecessor may be running */
	ADMISSION_WAIT_FOR_LOG,  /* the leader is behind the node */
	ADMISSION_DUPLICATE,     /* the predecessor is running */
	ADMISSION_REMOVED,
	ADMISSION_CONFLICT, /* the node has writes that the cluster lacks */
};

/* Ways to identify a predecessor, strongest first. */
enum admission_match { MATCH_ID, MATCH_NAME, MATCH_ADDRESS, MATCHES };

struct admission_decision {
	enum admission_verdict verdict;
	bool must_add; /* false if an earlier request has added the spare */
	/* An element of members, or NULL. To admit the node, remove it. */
	const struct admission_member *predecessor;
	enum admission_match match;
};

struct admission_decision admission_decide(const struct admission_facts *f);

#endif
