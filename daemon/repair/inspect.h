/* SPDX-License-Identifier: Apache-2.0
 *
 * The inspection of the data directory before any of its files is used. It
 * relies on validating readers only, so no file can crash it.
 */
#ifndef TALLY_DAEMON_REPAIR_INSPECT_H
#define TALLY_DAEMON_REPAIR_INSPECT_H

#include "daemon/cluster/peer_file.h"
#include "daemon/conf/conf.h"
#include "daemon/util/restart.h"

/* Records that the log must not be used again, until it has been replaced. */
#define INSPECT_INVALID_FILE "INVALID"

enum inspect_verdict {
	INSPECT_INTACT,
	/* Some values are unreadable, and no other node can replace them. */
	INSPECT_BAD_VALUES,
	/* The log is complete, so the node needs only a new store. */
	INSPECT_BAD_STORE,
	/* The node may have lost entries or votes, and needs a new identity. */
	INSPECT_BAD_LOG,
};

struct inspection {
	enum inspect_verdict verdict;
	struct tally_errmsg reason; /* unless intact */
	bool has_state;             /* the store was written to or restored */
	uint64_t snapshot_index;    /* the log continues after this index */
	/* This node's id, its cluster and the other members, from whichever
	 * files are readable. */
	struct peer_saved member;
};

/* Inspect the directory, which no daemon may be using. If may_clean is set,
 * remove files that are known to be useless. Fails with TALLY_ECORRUPT if the
 * node needs a repair but has no other voter, or if a file cannot be read. */
int inspect_data_dir(const struct conf *conf, const struct restart *restart,
    bool may_clean, struct inspection *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
