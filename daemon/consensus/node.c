// SPDX-License-Identifier: Apache-2.0
/* Startup, leadership tracking and the periodic tick of the Raft thread.
 *
 * Winning an election does not entitle a node to serve. It does not yet know
 * which entries of earlier terms are committed (Ongaro's dissertation, section
 * 6.4), and its store may lack them. It therefore appends a barrier, an empty
 * entry whose commit commits all earlier ones:
 *
 *   NONE -> COMMITTING -> APPLYING -> READY
 *
 * Losing the leadership, or its term, leads back to NONE from every state. The
 * notifications that advance the state carry their term, because they can
 * arrive after that, even after another election.
 *
 * In READY, the store reflects every write that any leader has acknowledged.
 * Other threads see that state as ready_term. Until the step that deposes the
 * node has ended, ready_term is outdated, so node_leads compares it with the
 * term, which is published first. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <inttypes.h>
#include <sys/param.h>

#include "base/clock.h"
#include "base/dir_owner.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/reserve.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/restart.h"

enum {
	NODE_RAFT_INFLIGHT = 512,
	NODE_INSTALL_MS = 3000,
	NODE_CATCH_UP_MS = 60000, /* of one round of a promotion */
};

/* --- leadership */

static void node_set_lead(struct node *n, enum node_lead to)
{
	static const unsigned allowed[] = {
	    [LEAD_NONE] = 1U << LEAD_COMMITTING,
	    [LEAD_COMMITTING] = 1U << LEAD_APPLYING | 1U << LEAD_NONE,
	    [LEAD_APPLYING] = 1U << LEAD_READY | 1U << LEAD_NONE,
	    [LEAD_READY] = 1U << LEAD_NONE,
	};

	tally_assert(allowed[n->lead] & 1U << to);
	n->lead = to;
	if (to == LEAD_NONE) {
		n->lead_term = 0;
	} else {
		tally_assert(raft_state(&n->raft) == RAFT_LEADER);
		tally_assert(n->lead_term == raft_current_term(&n->raft));
	}
	atomic_store(&n->ready_term, to == LEAD_READY ? n->lead_term : 0);
}

bool node_is_in_lead_term(struct node *n)
{
	return n->lead != LEAD_NONE && raft_state(&n->raft) == RAFT_LEADER &&
	       raft_current_term(&n->raft) == n->lead_term;
}

/* The barrier of one term. libraft has it first, and then the apply thread. */
struct node_barrier {
	struct raft_barrier req;
	struct node *n;
	uint64_t term;
};

/* Apply thread: the barrier is visible. */
static void on_marked(void *arg)
{
	struct node_barrier *b = arg;
	struct node *n = b->n;

	atomic_store(&n->marked_term, b->term);
	free(b);
	(void)uv_async_send(&n->wake);
}

static void on_barrier(struct raft_barrier *req, int status)
{
	struct node_barrier *b = req->data;
	struct node *n = b->n;

	if (status || !node_is_in_lead_term(n) || b->term != n->lead_term) {
		free(b);
		return;
	}
	node_set_lead(n, LEAD_APPLYING);
	apply_mark(n->opts.apply, n->barrier_index, on_marked, b);
}

static void node_on_elected(struct node *n)
{
	struct node_barrier *b;

	/* The store would skip this leader's entries as already applied. */
	if (n->applied > raft_last_index(&n->raft))
		restart_now(RESTART_INVALID, "the log is older than the store");
	b = tally_new(struct node_barrier);
	*b = (struct node_barrier){
	    .req.data = b, .n = n, .term = raft_current_term(&n->raft)};
	if (workarounds_barrier(&n->raft, &b->req, on_barrier)) {
		free(b); /* tried again after the next step */
		return;
	}
	metrics_add(METRIC_RAFT_ELECTIONS, 1);
	n->barrier_index = b->req.index;
	n->lead_term = b->term;
	node_set_lead(n, LEAD_COMMITTING);
	n->seq = lineage_seq_base(randombytes_random());
	/* What the followers knew in an earlier term says nothing now. */
	memset(n->lags, 0, sizeof(n->lags));
	adapter_reset_sent_commit(&n->adapter);
}

static void node_on_ready(struct node *n)
{
	tally_assert(n->applied >= n->barrier_index);
	node_set_lead(n, LEAD_READY);
	node_refuse_growth(n);
	tally_log(TALLY_LOG_INFO, "node ready", F_U64("node_id", n->opts.id),
	    F_U64("term", n->lead_term), F_END);
	n->opts.on_state(n->opts.arg);
}

static void node_on_deposed(struct node *n)
{
	node_set_lead(n, LEAD_NONE);
	n->opts.on_state(n->opts.arg);
}

/* Publish leadership changes after a Raft step. */
static void node_check_leader(struct node *n)
{
	bool is_leader = raft_state(&n->raft) == RAFT_LEADER;
	uint64_t term = raft_current_term(&n->raft);
	const char *address;
	raft_id leader;

	tally_assert(term >= n->seen_term);
	raft_leader(&n->raft, &leader, &address);
	atomic_store(&n->leader_id, leader);
	atomic_store(&n->is_leader, is_leader);
	if (n->lead != LEAD_NONE && !node_is_in_lead_term(n))
		node_on_deposed(n);
	if (n->lead == LEAD_NONE && is_leader)
		node_on_elected(n);
	if (n->lead == LEAD_APPLYING &&
	    atomic_load(&n->marked_term) == n->lead_term)
		node_on_ready(n);
	if (leader == n->seen_leader && term == n->seen_term)
		return;
	n->seen_leader = leader;
	n->seen_term = term;
	/* Proposals that the previous leader refused have a new chance. */
	node_retry(n);
	n->opts.on_state(n->opts.arg);
}

static void node_step(void *arg)
{
	struct node *n = arg;
	uint64_t conf = n->raft.configuration_uncommitted_index
			    ? n->raft.configuration_uncommitted_index
			    : n->raft.configuration_committed_index;

	atomic_store(&n->commit_index, raft_commit_index(&n->raft));
	atomic_store(&n->last_index, raft_last_index(&n->raft));
	node_skip_applied(n);
	node_failover_check(n);
	node_check_leader(n);
	if (conf != n->conf_index)
		node_publish_members(n);
	node_retry_op(n);
	/* Pump first: a new entry carries the commit index for free. */
	node_pump(n);
	node_announce_commit(n);
}

/* Publish the term before libraft acts in it; see node_term. */
static void node_on_term(uint64_t term, void *arg)
{
	struct node *n = arg;

	tally_assert(term > atomic_load(&n->term));
	atomic_store(&n->term, term);
}

/* A read index must cover everything a follower may apply (read_index.c). */
static void node_on_announce(uint64_t commit_index, void *arg)
{
	struct node *n = arg;

	if (commit_index > atomic_load(&n->commit_index))
		atomic_store(&n->commit_index, commit_index);
	if (commit_index > atomic_load(&n->announced_index))
		atomic_store(&n->announced_index, commit_index);
}

/* --- the tick */

/* Longer than a truncation of the log takes to make room. */
enum { NODE_NO_ROOM_MS = 3000 };

/* Sample disk usage. Returns false if the log changed size during the
 * sample. */
static bool node_sample_disk(
    struct node *n, bool may_make, struct disk_space_now *out)
{
	out->log = out->copy = 0;
	out->free = reserve_check(n->opts.reserve, may_make);
	if (out->free >= n->opts.min_free_bytes + 2 * DISK_SPACE_LOG_BYTES)
		return true;
	out->log = disk_space_of_files(n->opts.raft_dir);
	out->copy = disk_space_of_files(
	    data_dir_path(n->opts.data_dir, "state/" STORE_COMPACT_DIR).s);
	out->free = reserve_check(n->opts.reserve, may_make);
	return out->log == disk_space_of_files(n->opts.raft_dir);
}

/* Return the bytes by which the store may grow within its map, part of which is
 * left for removals. Only the history can come near that, since max_store_bytes
 * bounds the rest. */
static uint64_t node_map_free(const struct node *n, uint64_t live_bytes)
{
	const uint64_t usable = n->opts.map_bytes - n->opts.map_bytes / 8;

	return usable ? usable - MIN(usable, live_bytes) : UINT64_MAX;
}

/* Return true if this node has no room to apply the leader's entries, including
 * those that would shrink its store, but would have room without that store. */
static bool node_needs_store_space(
    struct node *n, const struct disk_space_now *now, bool is_stalled)
{
	if (!is_stalled && now->free >= DISK_SPACE_SEGMENT_BYTES)
		return false;
	/* Only a follower can get its store back from another node. */
	if (atomic_load(&n->is_leader) || !node_has_other_voters(n))
		return false;
	return now->live + now->reusable > n->opts.min_free_bytes;
}

/* Return true if the node has needed its store's space for NODE_NO_ROOM_MS. */
static bool node_is_stuck(
    struct node *n, const struct disk_space_now *now, bool is_stalled)
{
	const int64_t now_ms = tally_clock_mono_ms();

	if (!node_needs_store_space(n, now, is_stalled))
		n->no_room_ms = 0;
	else if (!n->no_room_ms)
		n->no_room_ms = now_ms;
	return n->no_room_ms && now_ms - n->no_room_ms >= NODE_NO_ROOM_MS;
}

/* Raise or clear the alarm. Freeing space always helps, and is the alarm's next
 * step; the message adds what else helps in this state. */
static void node_report_disk(
    struct node *n, const struct disk_space_now *now, bool is_stalled)
{
	static const char replace[] =
	    "the disk is too full to follow the leader; "
	    "if you cannot free space, shrink the data or `tally history limits` to fit, "
	    "check that the other voters are healthy, stop the node, remove its state/data.mdb and start it";
	const uint64_t missing = atomic_load(&n->disk_missing);
	const bool was_stuck = n->is_stuck;

	n->is_stuck =
	    node_is_stuck(n, now, is_stalled) && atomic_load(&n->disk_full);
	if (n->is_stuck && !was_stuck)
		tally_log(TALLY_LOG_WARN, replace,
		    F_STR("dir", n->opts.data_dir), F_END);
	if (!now->map_free)
		alarm_raise(ALARM_DISK_FULL,
		    "the store and its history fill their map of %" PRIu64
		    " bytes; lower `tally history limits`, or raise max_store_bytes and any `ulimit -v`",
		    n->opts.map_bytes);
	else if (n->is_stuck)
		alarm_raise(ALARM_DISK_FULL, "%s", replace);
	else if (missing)
		alarm_raise(ALARM_DISK_FULL,
		    "%s has %" PRIu64
		    " bytes free; writes that add data are refused until you free %" PRIu64
		    " MiB outside the store",
		    n->opts.data_dir, now->free, missing >> 20);
	else if (atomic_load(&n->disk_full))
		alarm_raise(ALARM_DISK_FULL,
		    "%s has %" PRIu64
		    " bytes free; writes that add data are refused; %s",
		    n->opts.data_dir, now->free,
		    now->live + now->free < n->opts.min_free_bytes
			? "the store is too small to make a difference, so free space outside it"
			: "deleting data helps with `tally history purge PATH` or `tally history limits --bytes SIZE`");
	else
		alarm_clear(ALARM_DISK_FULL);
}

static void node_check_space(struct node *n)
{
	struct disk_space_now now;
	uint64_t index = atomic_load(&n->disk_index);
	const struct apply_view v = apply_view(n->opts.apply);

	now.live = v.live_bytes;
	now.reusable = v.reusable_bytes;
	now.map_free = node_map_free(n, v.live_bytes);
	/* Do not recreate the reserve while the apply thread needs its
	 * space. */
	if (node_sample_disk(n, !v.stalled, &now)) {
		disk_space_update(&n->space, n->opts.min_free_bytes, &now);
		n->sampled_bytes = v.committed_bytes;
		n->log_disk_bytes = now.log;
		index = v.visible_index;
	}
	atomic_store(&n->disk_free, now.free);
	atomic_store(&n->disk_missing, n->space.missing);
	atomic_store(&n->disk_full,
	    n->space.is_full || v.stalled || node_log_is_full(n));
	/* In this order, node_view never pairs an index with
	 * an older figure. */
	atomic_store(&n->disk_allowance,
	    atomic_load(&n->disk_full) ? 0 : n->space.allowance);
	atomic_store(&n->disk_index, index);
	node_check_store(n, v.executed_store_bytes);
	metrics_set(METRIC_DISK_FREE_BYTES, now.free);
	metrics_set(METRIC_DISK_USED_BYTES, disk_space_used(n->opts.raft_dir));
	node_report_disk(n, &now, v.stalled);
	if (atomic_load(&n->store_full))
		alarm_raise(ALARM_STORE_FULL,
		    "the store has reached max_store_bytes (%" PRIu64 ")",
		    n->opts.max_store_bytes);
	else
		alarm_clear(ALARM_STORE_FULL);
}

static void node_publish(struct node *n)
{
	metrics_set(METRIC_RAFT_TERM, atomic_load(&n->term));
	metrics_set(METRIC_RAFT_COMMIT_INDEX, atomic_load(&n->commit_index));
	metrics_set(METRIC_RAFT_LAST_INDEX, atomic_load(&n->last_index));
	metrics_set(METRIC_RAFT_APPLIED_INDEX, raft_last_applied(&n->raft));
	metrics_set(METRIC_RAFT_LOG_ENTRIES,
	    raft_last_index(&n->raft) + 1 - node_first_index(n));
	metrics_set(METRIC_RAFT_LOG_BYTES, n->adapter.append_bytes);
	metrics_set(METRIC_RAFT_IS_LEADER, atomic_load(&n->is_leader));
	metrics_set(METRIC_RAFT_STATE, (uint64_t)raft_state(&n->raft));
	metrics_set(METRIC_RAFT_MEMBERS, atomic_load(&n->nmembers_view));
	metrics_set(METRIC_RAFT_VOTERS, atomic_load(&n->voters));
}

static void on_tick(void *arg)
{
	struct node *n = arg;

	node_check_space(n);
	node_check_quorum(n);
	node_check_truncation(n);
	node_plan_snapshot(n);
	node_expire(n);
	node_check_history(n);
	node_retry(n);
	node_pump(n);
	node_time_out(n);
	node_member_tick(n);
	node_publish(n);
}

/* --- the thread */

void node_post(struct node *n, struct node_task *t)
{
	pthread_mutex_lock(&n->lock);
	list_add_tail(&n->tasks, &t->node);
	pthread_mutex_unlock(&n->lock);
	(void)uv_async_send(&n->wake);
}

static void on_wake(uv_async_t *h)
{
	struct node *n = h->data;
	struct list tasks;

	if (atomic_load(&n->stop)) {
		uv_stop(&n->loop);
		return;
	}
	list_init(&tasks);
	pthread_mutex_lock(&n->lock);
	list_splice_tail(&n->waiting, &n->inbox);
	list_splice_tail(&tasks, &n->tasks);
	pthread_mutex_unlock(&n->lock);
	for (struct list *i = list_pop(&tasks); i; i = list_pop(&tasks)) {
		struct node_task *t = list_of(i, struct node_task, node);

		t->run(n, t);
	}
	node_check_leader(n); /* the barrier may have become visible */
	node_pump(n);
	node_announce_commit(n);
}

static void *node_main(void *arg)
{
	struct node *n = arg;

	adapter_step(&n->adapter); /* a single voter leads from the start */
	(void)uv_run(&n->loop, UV_RUN_DEFAULT);
	return NULL;
}

static int node_fail_raft(
    struct node *n, struct tally_errmsg *msg, int rc, const char *what)
{
	const char *why = raft_errmsg(&n->raft);

	if (!*why)
		why = n->adapter.io.errmsg;
	return tally_fail(msg, adapter_err(rc), "raft log %s: %s: %s",
	    n->opts.raft_dir, what, *why ? why : raft_strerror(rc));
}

/* An interrupted bootstrap may leave a term but no entry. Nothing was
 * acknowledged, so discard the metadata and bootstrap again. */
static void node_forget_half_bootstrap(struct node *n)
{
	static const char *const files[] = {"metadata1", "metadata2"};
	DIR *dir = opendir(n->opts.raft_dir);
	bool is_half = dir && n->opts.applied_index == 0;
	const struct dirent *e;

	while (is_half && (e = readdir(dir)))
		is_half = e->d_name[0] == '.' || e->d_type == DT_DIR ||
			  strcmp(e->d_name, files[0]) == 0 ||
			  strcmp(e->d_name, files[1]) == 0 ||
			  strncmp(e->d_name, "tmp-", strlen("tmp-")) == 0;
	for (size_t i = 0; is_half && i < sizeof(files) / sizeof(*files); i++)
		(void)unlinkat(dirfd(dir), files[i], 0);
	if (dir)
		(void)closedir(dir);
}

static int node_bootstrap(struct node *n, struct tally_errmsg *msg)
{
	struct msg_member self = {.id = n->opts.id};
	char conf_address[NODE_ADDRESS_LEN];
	struct raft_configuration conf;
	int rc;

	(void)snprintf(self.name, sizeof(self.name), "%s", node_name(n));
	(void)snprintf(self.address, sizeof(self.address), "%s",
	    n->opts.address ? n->opts.address : "");
	node_put_address(&self, conf_address);
	raft_configuration_init(&conf);
	rc =
	    raft_configuration_add(&conf, n->opts.id, conf_address, RAFT_VOTER);
	if (rc == 0)
		rc = raft_bootstrap(&n->raft, &conf);
	raft_configuration_close(&conf);
	if (rc == RAFT_CANTBOOTSTRAP)
		return 0; /* already bootstrapped */
	return rc ? node_fail_raft(n, msg, rc, "bootstrap") : 0;
}

static void node_set_raft(struct node *n)
{
	n->raft.tracer = NULL; /* the default one formats every message */
	raft_set_election_timeout(&n->raft, n->opts.election_timeout_ms);
	raft_set_heartbeat_timeout(&n->raft, n->opts.heartbeat_ms);
	raft_set_pre_vote(&n->raft, true);
	raft_set_snapshot_threshold(&n->raft, n->opts.snapshot_entries);
	raft_set_snapshot_trailing(&n->raft, n->opts.snapshot_entries);
	raft_set_max_inflight_entries(&n->raft, NODE_RAFT_INFLIGHT);
	raft_set_install_snapshot_timeout(&n->raft, NODE_INSTALL_MS);
	raft_set_max_catch_up_round_duration(&n->raft, NODE_CATCH_UP_MS);
}

int node_check_not_joining(const char *data_dir, struct tally_errmsg *msg)
{
	char path[PATH_MAX];

	(void)snprintf(path, sizeof(path), "%s/joining", data_dir);
	if (access(path, F_OK) < 0)
		return 0;
	return tally_fail(msg, TALLY_EMEMBER,
	    "%s belongs to a node that has not finished joining a cluster; "
	    "start it with --join, or with a new data directory",
	    data_dir);
}

/* DIR/joining exists until a joining node first starts with a log. It prevents
 * a start without --join from bootstrapping a second cluster with the same
 * cluster id. */
static bool node_was_joining(const struct node *n)
{
	return node_check_not_joining(n->opts.data_dir, NULL) != 0;
}

static int node_set_joining(
    const struct node *n, bool is_joining, struct tally_errmsg *msg)
{
	const char *dir = n->opts.data_dir;
	char path[PATH_MAX];
	int err;

	(void)snprintf(path, sizeof(path), "%s/joining", dir);
	if (is_joining)
		err = tally_file_put(dir, "joining", tally_bytes(NULL, 0));
	else
		err = unlink(path) < 0 ? tally_err_from_errno(errno)
				       : tally_file_sync_dir(dir);
	return err ? tally_fail(msg, err, "%s: %s", path, tally_err_text(err))
		   : 0;
}

static int node_check_log(struct node *n, struct tally_errmsg *msg)
{
	bool was_joining = node_was_joining(n);

	if (raft_last_index(&n->raft))
		return was_joining ? node_set_joining(n, false, msg) : 0;
	/* A joining node receives its log from the leader. */
	if (n->opts.is_joining)
		return was_joining ? 0 : node_set_joining(n, true, msg);
	if (was_joining)
		return node_check_not_joining(n->opts.data_dir, msg);
	return tally_fail(msg, TALLY_ECORRUPT,
	    "raft log %s is empty, but the store is not: the log was lost",
	    n->opts.raft_dir);
}

static int node_start_raft(struct node *n, struct tally_errmsg *msg)
{
	int rc = 0;

	if (!n->opts.is_joining && !node_was_joining(n))
		rc = node_bootstrap(n, msg);
	if (rc)
		return rc;
	rc = raft_start(&n->raft);
	if (rc)
		return node_fail_raft(n, msg, rc, "start");
	atomic_store(&n->term, raft_current_term(&n->raft));
	atomic_store(&n->last_index, raft_last_index(&n->raft));
	return node_check_log(n, msg);
}

static int node_open_raft(struct node *n, struct tally_errmsg *msg)
{
	int rc;

	if (mkdir(n->opts.raft_dir, 0700) < 0 && errno != EEXIST)
		return tally_fail(msg, tally_err_from_errno(errno),
		    "cannot create %s: %s", n->opts.raft_dir, strerror(errno));
	rc = dir_owner_set(n->opts.raft_dir, n->opts.cluster_id, msg);
	if (!rc)
		rc = raftdir_drop_superseded(n->opts.raft_dir, msg);
	if (rc)
		return rc;
	if (!n->opts.is_joining && !node_was_joining(n))
		node_forget_half_bootstrap(n);
	n->adapter.on_tick = on_tick;
	n->adapter.on_step = node_step;
	n->adapter.on_append = node_stamp_append;
	n->adapter.on_term = node_on_term;
	n->adapter.on_announce = node_on_announce;
	n->adapter.can_accept = node_can_accept;
	n->adapter.arg = n;
	n->adapter.join_index = n->opts.join_index;
	n->adapter.applied = &n->applied;
	rc = adapter_init(&n->adapter, &n->loop, &n->raft, n->opts.raft_dir,
	    n->opts.transport, msg);
	if (rc)
		return rc;
	node_mark_wrap(n);
	rc = raft_init(&n->raft, &n->adapter.io, &n->fsm, n->opts.id, "local");
	if (rc)
		return node_fail_raft(n, msg, rc, "init");
	node_set_raft(n);
	return node_start_raft(n, msg);
}

int node_start(
    const struct node_opts *opts, struct node **out, struct tally_errmsg *msg)
{
	struct node *n = tally_new(struct node);
	int err;

	n->opts = *opts;
	n->max_cache_bytes = opts->max_cache_bytes;
	(void)pthread_mutex_init(&n->lock, NULL);
	list_init(&n->tasks);
	if (uv_loop_init(&n->loop) ||
	    uv_async_init(&n->loop, &n->wake, on_wake) ||
	    uv_timer_init(&n->loop, &n->failover.timer) ||
	    uv_timer_init(&n->loop, &n->pace_timer) ||
	    uv_timer_init(&n->loop, &n->announce_timer))
		return tally_fail(
		    msg, TALLY_ENOMEM, "cannot create the Raft event loop");
	n->wake.data = n->pace_timer.data = n->announce_timer.data = n;
	node_queue_init(n);
	node_fsm_init(n);
	node_member_init(n);
	err = node_open_raft(n, msg);
	if (err)
		return err;
	node_check_space(n);
	node_publish_members(n);
	if (tally_thread_start(&n->thread, "raft", node_main, n))
		return tally_fail(
		    msg, TALLY_ENOMEM, "cannot start the Raft thread");
	*out = n;
	return 0;
}

void node_stop(struct node *n)
{
	if (!n)
		return;
	atomic_store(&n->stop, true);
	(void)uv_async_send(&n->wake);
	(void)pthread_join(n->thread, NULL);
	node_queue_stop(n);
}

void node_set_max_cache_bytes(struct node *n, uint64_t bytes)
{
	atomic_store(&n->max_cache_bytes, bytes);
}

const char *node_name(const struct node *n)
{
	return n->opts.name ? n->opts.name : "";
}

struct node_view node_view(struct node *n)
{
	const uint64_t disk_index = atomic_load(&n->disk_index);

	return (struct node_view){
	    .id = n->opts.id,
	    .leader_id = atomic_load(&n->leader_id),
	    .term = atomic_load(&n->term),
	    .commit_index = atomic_load(&n->commit_index),
	    .announced_index = atomic_load(&n->announced_index),
	    .last_index = atomic_load(&n->last_index),
	    .log_bytes = metrics_get(METRIC_RAFT_LOG_BYTES),
	    .disk_free = atomic_load(&n->disk_free),
	    .disk = {atomic_load(&n->disk_allowance), disk_index},
	    .is_leader = atomic_load(&n->is_leader),
	    .ready = node_ready(n),
	    .disk_full = atomic_load(&n->disk_full),
	    .is_quorum_full =
		atomic_load(&n->is_leader) && atomic_load(&n->is_quorum_spent),
	    .store_full = atomic_load(&n->store_full),
	    .is_voter = atomic_load(&n->is_voter),
	    .voters = atomic_load(&n->voters),
	    .members = atomic_load(&n->nmembers_view),
	};
}

bool node_ready(struct node *n)
{
	uint64_t term;

	return node_leads(n, &term);
}

bool node_has_other_voters(struct node *n)
{
	return !atomic_load(&n->is_voter) || atomic_load(&n->voters) > 1;
}

uint64_t node_term(struct node *n)
{
	return atomic_load(&n->term);
}

bool node_leads(struct node *n, uint64_t *out_term)
{
	uint64_t ready = atomic_load(&n->ready_term);

	/* term is updated before ready_term is cleared. */
	if (!ready || atomic_load(&n->term) != ready)
		return false;
	*out_term = ready;
	return true;
}

void node_on_raft_stream(uint64_t peer_id, int fd, void *node)
{
	struct node *n = node;

	adapter_net_accept(&n->adapter, peer_id, fd);
}
