/* SPDX-License-Identifier: Apache-2.0
 *
 * The files that repairs have replaced, and the reasons.
 *
 * The newest are in DIR/corrupt, and earlier ones in DIR/corrupt-N. Files never
 * cross file systems; if state/ or raft/ is a volume, it has such directories
 * of its own. The `repaired` alarm lasts as long as any of them exists.
 *
 * Invariant: files are deleted only if they are marked as redundant, which
 * means that a member has confirmed that its store includes every entry that
 * they held. All others stay until the operator removes them.
 *
 * Any thread; all functions block.
 */
#ifndef TALLY_DAEMON_REPAIR_QUARANTINE_H
#define TALLY_DAEMON_REPAIR_QUARANTINE_H

#include "base/err.h"
#include "base/mem.h"

struct quarantine {
	const char *data_dir;
	const char *reason;
	bool with_log; /* also the log and the node's identity */
	bool is_redundant;
};

/* Durably move the store aside. Can be repeated after a crash. */
int quarantine_files(
    const struct quarantine *q, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Delete redundant files to free space. The alarm remains. Call only if their
 * replacement is installed, or has been verified by the node that sends it. */
void quarantine_shrink(const char *data_dir);
/* Update the alarm. If is_replaced, also remove what has been redundant for a
 * day. Returns true if files may remain that are not redundant. The caller
 * retains *is_failing, initially false, so that a lasting failure to search for
 * them is logged once. */
bool quarantine_tick(const char *data_dir, bool is_replaced, bool *is_failing);

#endif
