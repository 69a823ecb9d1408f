/* SPDX-License-Identifier: Apache-2.0
 *
 * The inspection of the data directory before any of its files is used. It
 * relies on validating readers only, so no file can crash it.
 */
#ifndef TALLY_DAEMON_REPAIR_INSPECT_H
#define TALLY_DAEMON_REPAIR_INSPECT_H

#include "daemon/cluster/peer_file.h"
#include "daemon/conf/conf.h"
#include "daemon/repair/inspect_policy.h"

/* Records a defect that the files do not show, or a replacement that has begun,
 * until the log has been replaced. */
#define INSPECT_INVALID_FILE "INVALID"
/* Empty. Exists from the first sign of corruption until the store has passed a
 * complete verification, which every start performs meanwhile. */
#define INSPECT_SUSPECT_FILE "SUSPECT"

struct inspection {
	struct inspect_facts facts;
	enum inspect_verdict verdict;
	enum inspect_defect defect;
	struct tally_errmsg reason; /* unless intact */
	bool has_state;             /* the store was written to or restored */
	bool is_id_rebuilt; /* node.json must be rewritten from member.self */
	/* The newest entry that the files show to be committed. */
	struct log_position committed;
	/* If is_bounded, the files hold no write after newest. */
	struct log_position newest;
	bool is_bounded;
	/* This node's id, its cluster and the other members, from whichever
	 * files are readable. */
	struct peer_saved member;
};

/* Inspect the directory, which no daemon may be using. If may_clean is set,
 * remove files that are known to be useless, and maintain INSPECT_SUSPECT_FILE.
 * Fails instead of returning INSPECT_REFUSED, with a message that names the
 * next step. */
int inspect_data_dir(const struct conf *conf, const struct restart *restart,
    bool may_clean, struct inspection *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return true if DIR/raft holds files of a log. */
bool inspect_has_log(const char *data_dir);
/* Return true if a store or a log that the inspection missed has appeared. */
bool inspect_files_returned(const char *data_dir, const struct inspection *i);
/* Return true if the inspected log can continue a store that ends at `at`. */
bool inspect_log_continues(
    const char *data_dir, const struct inspection *i, struct log_position at);

#endif
