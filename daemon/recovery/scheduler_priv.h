/* SPDX-License-Identifier: Apache-2.0
 *
 * The state of the scheduler service. scheduler.c runs the workers, with
 * scheduler_archive.c for the journal writer. scheduler_head.c maintains the
 * heads, scheduler_volume.c recognizes the directories, and scheduler_health.c
 * draws conclusions from all of them.
 *
 * Times in milliseconds are monotonic. The functions declared here require
 * scheduler.lock, which is never held across I/O.
 */
#ifndef TALLY_DAEMON_RECOVERY_SCHEDULER_PRIV_H
#define TALLY_DAEMON_RECOVERY_SCHEDULER_PRIV_H

#include <pthread.h>

#include "daemon/recovery/marker.h"
#include "daemon/recovery/scheduler.h"
#include "daemon/util/cluster_clock.h"
#include "wire/record/head.h"

enum { TICK_MS = 100, RETENTION_RETRY_MS = 5000, LAG_SAMPLES = 64 };

/* A thread that does one job at a time in one location. */
struct worker {
	struct repo_scheduler *scheduler;
	struct scheduled_location *place;
	struct job_pool *pool;
	struct job job;
	atomic_bool is_finished;
	struct repo *repo; /* belongs to the job while is_busy */
	uint32_t branch;   /* of the job */

	bool is_busy;
	tally_msec due_ms; /* of the next job */
	uint64_t progress;
	tally_msec counted_ms; /* when that last changed */
	tally_msec started_ms;
	int err; /* of the last step or pass */
	struct tally_errmsg msg;
};

/* A row of the replicated table, and what this node knows that it should be. */
struct head_copy {
	struct head stored, known;
};

/* One distinct location, and its retention worker. */
struct scheduled_location {
	enum location_kind kind;
	const char *path;
	struct head_copy head;
	struct marker marker; /* from heads_init on; has its own lock */
	bool is_absent;       /* its directory, as last seen */

	struct worker worker;
	struct retention_worker
	    *retention; /* these three belong to the job while it runs */
	struct retention_facts facts;
	tally_msec wait_ms;

	struct age_clock clock;
	bool is_woken;
	bool is_requested; /* the next pass is PASS_REQUESTED */
	bool is_checked;   /* the pass has to act, or is acting */
	uint64_t passes_begun, passes_ended;
	struct retention_report report;
	char report_head[BACKUP_ID_LEN + 1]; /* that it was checked against */
};

/* The journal writer. */
struct archiver {
	struct scheduled_location *place; /* NULL if the archive is disabled */
	struct worker worker;
	/* These belong to the job while it runs. */
	struct journal_writer *writer;
	struct writer_facts facts;
	bool must_close, has_more;

	struct writer_view view;
	uint64_t retention_holes; /* for which the writer has been closed */
	uint64_t released;
	bool holds_chunks;
	tally_msec led_ms; /* since when the node has had a leader; 0 = never */
	/* What the callers of scheduler_flush_archive are waiting for. */
	unsigned flushes;
	uint64_t flush_revision;
	tally_nsec flush_ns;
};

struct heads {
	struct tally_buf rows; /* as of loaded_index */
	bool is_loaded;
	uint64_t loaded_index;
	struct head_copy member, cluster;
	/* By the operator, on this node. */
	uint32_t accepted_branch;
	uint64_t accepted_descendant;   /* as in the row, or 0 */
	char newest[BACKUP_ID_LEN + 1]; /* of all members */
	struct proposal proposal;
	bool is_proposing;
	atomic_bool is_urgent;
	tally_msec proposed_ms;
	/* When the leader began its current proposal, and its last successful
	 * one; see writer_facts.barrier_ms. */
	tally_msec pending_barrier_ms, barrier_ms;
};

struct health {
	/* Unarchived revisions up to this one have waited since that time. */
	struct lag_sample {
		uint64_t revision;
		tally_msec since_ms;
	} samples[LAG_SAMPLES];
	size_t sample_count;
	uint64_t archived;
	tally_msec advanced_ms;
	tally_msec unvouched_ms; /* since when, or 0 */
	tally_msec overdue_ms;   /* likewise */

	uint64_t writer_holes, retention_holes;
	tally_msec hole_ms; /* when the alarm was raised, or 0 */
	struct tally_errmsg hole;
	struct tally_errmsg failure; /* of the archive, or "" */

	uint64_t scrub_passes[LOCATION_KINDS];
	tally_msec scrub_ms; /* when the running scrub began, or 0 */
	struct tally_errmsg scrub_finding;
};

struct repo_scheduler {
	struct host *host;
	uv_timer_t timer;
	uv_async_t wake;
	pthread_mutex_t lock;
	pthread_cond_t changed; /* broadcast after each tick */

	/* As of the current tick. */
	tally_msec now_ms;
	struct node_view node;
	bool is_active; /* the node has a valid copy of its cluster's state */

	enum {
		SCHEDULER_NEW,
		SCHEDULER_RUNNING,
		SCHEDULER_FLUSHING,
		SCHEDULER_CANCELLED,
		SCHEDULER_STOPPED
	} phase;
	tally_msec phase_end_ms;

	bool has_key_id;
	uint8_t key_id[CRYPT_ID_LEN];
	struct scheduled_location places[LOCATION_KINDS];
	size_t place_count;
	struct archiver archiver;
	struct heads heads;
	struct health health;
};

/* Return the service's state, locked. Any thread. */
struct repo_scheduler *scheduler_lock(struct host *h);
void scheduler_unlock(struct repo_scheduler *sched);
/* Return NULL for the archive if it is disabled. */
struct scheduled_location *scheduler_place(
    struct repo_scheduler *sched, enum location_kind kind);
/* Request a pass that begins after this call, and return its number. */
uint64_t scheduler_request_pass(struct repo_scheduler *sched,
    struct scheduled_location *p, enum pass_reason reason);

void worker_start(struct worker *w, int (*run)(struct job *j));
/* Make the result of the finished job that of the step or pass. */
void worker_take_result(struct worker *w);
/* Open the repository unless that is done, set its branch, and learn the ID of
 * the key. Runs on the worker, without the lock. The volume must be mounted,
 * because this also determines whether it is the data disk. */
int worker_open(struct worker *w, bool is_patient) TALLY_MUST_CHECK;

void archiver_start_if_due(struct repo_scheduler *sched);
void archiver_finish_job(struct repo_scheduler *sched);
/* Retain the journal and the chunks that the writer or a base may need. */
void archiver_retain(struct repo_scheduler *sched);
/* Report whether the writer has found a rollback that the heads do not show
 * yet. That takes some seconds. */
bool archiver_finds_rollback(const struct repo_scheduler *sched);
/* Set host.lineage, on which the acceptance of writes depends. */
void archiver_judge_lineage(struct repo_scheduler *sched);
/* Make the writer hurry until it has reached the present, or until the caller
 * decrements archiver.flushes. */
void archiver_request_flush(struct repo_scheduler *sched);
/* Report whether the state of that revision and time can be restored. */
bool archiver_is_flushed(
    const struct repo_scheduler *sched, uint64_t revision, tally_nsec ns);

static inline bool archiver_is_vouched_for(const struct archiver *a)
{
	return retention_vouches_for(&a->place->report, &a->view);
}

/* Name the rows and the claims, once the cluster's ID is known. */
void heads_init(struct repo_scheduler *sched);
/* Read the table, apply this node's evidence, and propose what has changed. */
void heads_update(struct repo_scheduler *sched);
/* Have the next tick propose. */
void heads_hurry(struct repo_scheduler *sched);
/* Report whether this node has nothing to record, or cannot record it. */
bool heads_are_settled(const struct repo_scheduler *sched);
/* Return a revision that the archive once held under this node's key, or 0. */
uint64_t heads_revision(const struct repo_scheduler *sched);
/* Return another member that has recorded another key than this node, or 0. */
uint64_t heads_other_key(const struct repo_scheduler *sched);
/* Return the ID of a cluster that descends from this one and has written to the
 * archive's location, unless the operator has accepted that; or else NULL. */
const uint8_t *heads_descendant(const struct repo_scheduler *sched);
/* Report whether there is a rollback that the operator has not accepted. */
bool heads_show_rollback(const struct repo_scheduler *sched);
/* If a rollback awaits that, record that it is accepted, and set *has_accepted.
 * Releases the lock while it waits. Fails with TALLY_EUNKNOWN. */
int heads_accept_rollback(struct repo_scheduler *sched, bool *has_accepted,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Update the lag, the alarms and the metrics. */
void health_update(struct repo_scheduler *sched);
/* Return how long the oldest unarchived revision has waited. */
tally_msec health_lag_ms(const struct repo_scheduler *sched);
/* Return the error of a retention worker that fails or hangs,
 * and describe it. */
int health_check_retention(
    const struct scheduled_location *p, struct tally_errmsg *msg);

#endif
