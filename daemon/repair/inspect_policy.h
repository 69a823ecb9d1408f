/* SPDX-License-Identifier: Apache-2.0
 *
 * The verdict on a data directory, as a pure function of what its files show.
 *
 * Invariants:
 *  - A node runs Raft under its id only if its log has lost no entry and no
 *    vote, as far as any file can show. Otherwise it needs a new id.
 *  - Files of two clusters are never used together, and never repaired.
 *  - A node that has had data never starts empty.
 *  - A repair is chosen only if another member can make it: a voter or, for the
 *    store alone, a standby. The verdict changes no file, so it does not
 *    outlast its cause.
 */
#ifndef TALLY_DAEMON_REPAIR_INSPECT_POLICY_H
#define TALLY_DAEMON_REPAIR_INSPECT_POLICY_H

#include <stdint.h>

#include "daemon/util/restart.h"

enum inspect_store {
	INSPECT_STORE_INTACT,
	INSPECT_STORE_ABSENT,
	INSPECT_STORE_CORRUPT,
};

struct inspect_facts {
	enum restart_cause cause;
	bool was_condemned; /* DIR/INVALID exists, and so do other voters */
	bool is_foreign;    /* state/ or raft/ belongs to another cluster */
	bool is_id_known;   /* from node.json or the log mark */
	bool has_peers;     /* the files list other members */
	bool can_repair;    /* one is a voter, and this node has a peer port */
	bool has_standby;   /* likewise, but one is a standby */
	bool has_joined;    /* it has been a full member with other voters */
	bool is_joining;    /* it was admitted, and may not have a log yet */
	bool has_join_option; /* --join */

	enum inspect_store store;
	uint64_t applied_index;

	bool has_log_files;
	bool had_log;         /* the log mark has recorded entries */
	bool is_log_corrupt;  /* or unreadable, or shorter than the log mark */
	bool is_log_complete; /* confirmed by the log mark */
	uint64_t snapshot_index;
	uint64_t last_index; /* 0 = the log has no entries */
};

enum inspect_verdict {
	INSPECT_INTACT,
	/* The log is complete, so the node needs only a new store. */
	INSPECT_BAD_STORE,
	/* The node may have lost entries or votes, and needs a new identity. */
	INSPECT_BAD_LOG,
	/* The node has writes that its cluster lacks; the operator decides. */
	INSPECT_HELD,
	/* The node cannot start. */
	INSPECT_REFUSED,
};

enum inspect_defect {
	DEFECT_NONE,
	DEFECT_FOREIGN,
	DEFECT_RESTART,   /* the previous process found it */
	DEFECT_CONDEMNED, /* an earlier process recorded it */
	DEFECT_ID,
	DEFECT_LOG_MISSING,
	DEFECT_LOG,
	DEFECT_MISMATCH, /* the store and the log are from different times */
	DEFECT_STORE,
	DEFECT_EMPTIED, /* a single node has lost both */
};

struct inspect_decision {
	enum inspect_verdict verdict;
	enum inspect_defect defect;
};

struct inspect_decision inspect_decide(const struct inspect_facts *f);

#endif
