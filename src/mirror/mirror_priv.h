/* SPDX-License-Identifier: Apache-2.0
 *
 * The state of a mirror, which mirror.c describes. Times are monotonic.
 */
#ifndef TALLY_MIRROR_MIRROR_PRIV_H
#define TALLY_MIRROR_MIRROR_PRIV_H

#include "base/backoff.h"
#include "mirror/fetch.h"
#include "mirror/layout.h"
#include "mirror/mirror.h"
#include "wire/record/rollout.h"

/* Why a mirror is not up to date, in the order in which they are reported. */
enum mirror_problem_id {
	PROBLEM_REJECTED, /* the prefix's version has failed here */
	PROBLEM_SYNC,     /* it could not be fetched or installed */
	PROBLEM_SERVICE,  /* the current version has not been healthy yet */
	PROBLEM_WAITING,  /* it may not be installed yet */
	PROBLEM_REPORT,
	PROBLEMS,
};

enum mirror_report_kind {
	REPORT_NORMAL,
	REPORT_HURRIED, /* a command or a fetch is waiting for attention */
	REPORT_LAST,
};

struct mirror_problem {
	int err; /* 0 if it is absent */
	struct tally_errmsg msg;
};

struct mirror {
	struct mirror_opts opts;
	struct layout layout;
	struct mirror_problem problems[PROBLEMS];
	uint64_t rejected; /* the version of PROBLEM_REJECTED */

	struct fetch fetch;           /* the last one */
	struct layout_copy candidate; /* built from it, and not yet current */
	uint64_t rollbacks;           /* of the cluster, when it began */
	bool is_prepared;             /* --prepare has run since the start */
	uint32_t top_mode;            /* of the last fetched tree */
	bool may_proceed;             /* with the candidate */
	uint64_t trying;              /* the version whose turn this is, or 0 */

	/* During a halt, the version for a host that has none, and a revision
	 * at which the prefix had it. It is tried once after each fetch. */
	uint64_t good, good_at;
	bool has_tried_good;

	tally_msec sync_ms, service_ms, report_ms; /* when each is due */
	tally_msec fetch_ms;   /* when the last fetch began */
	tally_msec changed_ms; /* first change since the last fetch, or 0 */
	struct tally_backoff sync_backoff, service_backoff;
	struct tally_follow follow;
};

/* --- mirror.c */

/* Report whether a signal has asked the mirror to stop. arg is unused. */
bool mirror_is_stopping(void *arg);
/* Record and announce a problem, or with err 0 its end.
 * text may then be NULL. */
void mirror_set_problem(
    struct mirror *m, enum mirror_problem_id id, int err, const char *text);
void mirror_announce(struct mirror *m, const char *text);
/* Discard the candidate after a failure that is not the version's fault, and
 * fetch again later. */
void mirror_retry(struct mirror *m, int err, const char *text);
/* Send a report, and schedule the next. Returns ROLLOUT_NONE after an error. */
enum rollout_verdict mirror_report(
    struct mirror *m, enum mirror_report_kind kind);

/* --- candidate.c. Each returns 0, or a TALLY_E* code with msg, which is
 * TALLY_EPRECOND or TALLY_ETIMEDOUT only if the version is at fault. */

/* Run --prepare on m->candidate, give it its links and owners, and sync it.
 * Call candidate_close even after a failure. */
int candidate_open(struct mirror *m, struct layout_candidate *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void candidate_close(struct layout_candidate *c);
/* Compare it with the target as that is now; see target_plan. */
int candidate_plan(struct mirror *m, struct layout_candidate *c,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Run --check on the planned result. */
int candidate_check(struct mirror *m, struct layout_candidate *c,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report a mode that the plan narrows and, if it is an adoption, the files that
 * remain unmanaged. is_first means that no version precedes this one. */
void candidate_explain(
    struct mirror *m, const struct layout_candidate *c, bool is_first);
/* Do all of the above, and pass the differences to opts.on_change. */
int candidate_show(struct mirror *m, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- trial.c */

/* Renew the turn if that is due, and report whether the mirror is stopping. */
bool trial_tick(void *mirror);
/* Run the command that was given with option, unless it is NULL. Returns as
 * process_group_run does. interrupted may be NULL. */
int trial_command(struct mirror *m, const char *option, const char *command,
    bool (*interrupted)(void *mirror),
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return a hash of the commands that judge an installed version. */
uint64_t trial_commands(const struct mirror_opts *opts);
/* Check, install, reload and test the candidate, which may proceed. */
void trial_run(struct mirror *m);
/* Run the reload and the health check that the current version is owed. */
void trial_settle(struct mirror *m);
/* Set or, with version 0, forget the rejected version. */
void trial_reject(
    struct mirror *m, uint64_t version, bool is_durable, const char *why);

#endif
