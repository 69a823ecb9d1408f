/* SPDX-License-Identifier: Apache-2.0
 *
 * The `tally restore` command that an error offers for a state which has
 * expired from the history.
 */
#ifndef TALLY_DAEMON_RECOVERY_RESTORE_ADVICE_H
#define TALLY_DAEMON_RECOVERY_RESTORE_ADVICE_H

#include "daemon/service/host.h"

/* The state that a client needs. A plain value, without pointers. */
struct restore_need {
	/* The caller sets these after restore_need_init. */
	int64_t time_ns; /* of the state; if 0, it is that of revision */
	uint64_t revision;
	bool is_admin; /* the client may restore */

	/* Private. */
	char tenant[TALLY_TENANT_MAX + 1];
	uint64_t tenant_created; /* a revision */
	int64_t tenant_created_ns;
	enum tally_space space;
	size_t path_len;
	uint8_t path[TALLY_PATH_MAX];
	bool needs_saving; /* the history cannot retain what is overwritten */
};

/* Set the scope. An empty tenant or path, or space 0, means all. The path is
 * looked up only if the caller may read it. Returns 0 or a store error. On the
 * thread that owns t. */
int restore_need_init(struct restore_need *out, struct store_txn *t,
    const struct cmd_caller *caller, struct tally_bytes tenant,
    enum tally_space space, struct tally_bytes path) TALLY_MUST_CHECK;

/* Search the archive for that state, or else the backups for the newest one up
 * to it. Append the command to msg, or why there is none; the earlier text is
 * shortened if necessary. Reads no entries. Blocks; job threads only.
 *
 * The command lacks --yes, because a restore also undoes all later changes.
 * Only an administrator's need causes requests to the locations. */
void restore_advise(struct host *h, const struct restore_need *need,
    struct job_progress *progress, struct tally_errmsg *msg);

#endif
