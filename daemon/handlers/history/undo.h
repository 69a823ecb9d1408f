/* SPDX-License-Identifier: Apache-2.0
 *
 * A request to revert or restore. It waits for one of a few job threads, which
 * resolves its points, previews its plan (fsm/undo/undo.h), makes sure that the
 * chunks of its blobs are stored, and proposes one command. The state machine
 * then plans again, so nothing depends on the preview being current. A large
 * revert proposes one command for each batch, until its client leaves.
 * The preview of an apply takes the same queue, and is always a dry run.
 *
 * API thread only, except for undo_run.
 */
#ifndef TALLY_DAEMON_HANDLERS_HISTORY_UNDO_H
#define TALLY_DAEMON_HANDLERS_HISTORY_UNDO_H

#include "daemon/api/request.h"
#include "daemon/recovery/past.h"
#include "fsm/undo/undo.h"

/* Allocated in the arena of its request. The job owns it while it runs. */
struct undo {
	struct request *request;
	struct cmd cmd;
	bool is_dry_run;
	bool may_restore;   /* the client */
	bool is_paced;      /* see service/pace.h */
	bool selects_edits; /* by its ranges, or else the latest at its path */
	bool is_exact;      /* its ranges have nothing but revisions */
	uint64_t pending_bytes; /* see struct undo_opts */
	/* Each may be NULL. */
	const char *since, *until, *revisions;
	const char *point;  /* to restore; NULL if the source is elsewhere */
	const char *source; /* for the audit log, if it is not the point */
	const char *saved_name;
	/* Continues a restore that the history cannot serve; the request's
	 * message says why. After returning 0, it must call undo_finish. */
	int (*on_outside)(struct undo *u);

	/* Set by the job. */
	bool is_outside;
	struct repo_query query;          /* that selects the point */
	struct past_backup backup, saved; /* the ID is "" if there is none */
	uint64_t revision;                /* 0 if nothing has changed */
	struct tally_errmsg incomplete; /* "" unless blobs remain unreadable */

	/* Private. */
	struct host *host;
	struct tally_buf *out;
	struct job job;
	atomic_bool is_abandoned; /* by the client */
	struct list waiting;
};

/* Prepare a command of the request's tenant and client. */
void undo_init(struct undo *u, struct request *r, enum cmd_type type);
/* Limit it to a path, which may end in a slash. Fails like a handler. */
int undo_set_path(struct undo *u, struct tally_bytes path) TALLY_MUST_CHECK;
/* Run it, and respond later. Returns like a handler. */
int undo_submit(struct undo *u) TALLY_MUST_CHECK;
/* Audit it, and respond with the request's output or message. */
void undo_finish(struct undo *u, int err);

/* Sort at least one range of CMD_REVERT, and join those that overlap, so that
 * no part of the history is searched twice. Returns their new length in bytes.
 * Any thread. */
size_t undo_merge_ranges(uint8_t *ranges, size_t count);

/* The job, which appends the response to u->out. */
int undo_run(struct job *j);

#endif
