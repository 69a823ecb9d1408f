/* SPDX-License-Identifier: Apache-2.0
 *
 * The repair of a cluster member whose inspection has failed.
 *
 * The process runs on an empty scratch store and without Raft, so it neither
 * serves nor votes. The corrupt files stay in place until the cluster has shown
 * that it does not need them: another member has supplied a verified snapshot
 * (bad store), or a majority has replaced this node's membership (bad log).
 * Then they are quarantined and the process restarts. It also restarts if files
 * that were missing return, and to be held if the cluster lacks its writes.
 * If every other member has the same kind of defect, the process exits and
 * leaves the files for `tally recover`.
 *
 * A held node runs in the same way, but repairs nothing.
 */
#ifndef TALLY_DAEMON_REPAIR_REPAIR_H
#define TALLY_DAEMON_REPAIR_REPAIR_H

#include "daemon/cluster/discovery.h"
#include "daemon/repair/inspect.h"
#include "store/store.h"

struct reserve;

struct repair_opts {
	const struct conf *conf;
	const struct inspection *inspection;
	struct store *scratch;
	struct reserve *reserve;
	struct transport *transport;
	struct discovery *discovery; /* for INSPECT_BAD_LOG */
};

/* Remove the scratch files of an earlier repair. */
void repair_clean(const char *data_dir);
/* Raise the alarm, persist a verdict that the files do not show, and create the
 * scratch store, which the caller owns. */
int repair_begin(const struct conf *conf, const struct inspection *inspection,
    const struct store_opts *opts, struct store **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Restart the process if files that the inspection missed have returned. */
void repair_check_returned(const char *data_dir, const struct inspection *i);
/* Repair the node, waiting for other members as long as necessary, and restart
 * the process. Needs a thread of its own. Returns only on failure. */
int repair_run(
    const struct repair_opts *opts, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
