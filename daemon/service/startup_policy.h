/* SPDX-License-Identifier: Apache-2.0
 *
 * The start-up plan, as a pure function of the inspection and the settings.
 *
 * Invariants:
 *  - Only a node whose files passed the inspection runs Raft.
 *  - A node that has been a member never bootstraps, and a node with data of
 *    its own never joins, which would discard that data.
 *  - A node whose settings name its cluster never founds another.
 *  - An empty node that a cluster could reach looks for one first
 *    (cluster/bootstrap_policy.h).
 */
#ifndef TALLY_DAEMON_SERVICE_STARTUP_POLICY_H
#define TALLY_DAEMON_SERVICE_STARTUP_POLICY_H

#include "daemon/repair/inspect_policy.h"

struct startup_facts {
	enum inspect_verdict verdict; /* not INSPECT_REFUSED */
	bool has_log_files;
	bool has_state;       /* the store was written to or restored */
	bool was_in_cluster;  /* any file shows that it has had a peer port */
	bool has_saved_peers; /* DIR/peers lists other members */
	bool has_joined;
	bool is_founding; /* it bootstrapped, and has had no other voter */
	bool is_admitted; /* DIR/peers records an unfinished join */
	bool has_join_option;
	bool awaits_majority; /* of bootstrap_expect, before it serves */
	bool has_peer_port;
	bool has_fixed_port; /* so an earlier node may have had its address */
	bool has_cluster_id;
	bool can_only_join; /* it has join without bootstrap_expect, and a
			       secret */
};

enum startup_plan {
	STARTUP_RESUME,    /* a member with a log */
	STARTUP_JOINING,   /* admitted, but not in its final role yet */
	STARTUP_DISCOVER,  /* without a log; a cluster may exist */
	STARTUP_BOOTSTRAP, /* the first node of a new cluster */
	STARTUP_REPAIR,
	STARTUP_HOLD,
	STARTUP_REFUSE_LOST_LOG,
	STARTUP_REFUSE_OWN_DATA,
	STARTUP_REFUSE_NO_DATA,
};

enum startup_plan startup_decide(const struct startup_facts *f);

#endif
