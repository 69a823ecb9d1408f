/* SPDX-License-Identifier: Apache-2.0
 *
 * The environment of the API thread: handles to the other subsystems, a mailbox
 * for results from other threads, a shared read snapshot, and the registry of
 * services. The host calls services only through their hooks. API thread only,
 * unless noted.
 */
#ifndef TALLY_DAEMON_SERVICE_HOST_H
#define TALLY_DAEMON_SERVICE_HOST_H

#include <uv.h>

#include "base/job.h"
#include "daemon/blob/blob.h"
#include "daemon/cluster/cluster.h"
#include "daemon/conf/conf.h"
#include "daemon/http/http.h"
#include "daemon/snapshot/snapshot.h"
#include "store/store.h"

struct compact;
struct rotation;
struct scrub;

/* What the node waits for until host_connect. */
enum host_wait {
	HOST_WAITS_TO_START, /* which includes joining */
	HOST_WAITS_FOR_REPAIR,
	HOST_WAITS_FOR_OPERATOR, /* it has writes that its cluster has lost */
};

struct host_opts {
	uv_loop_t *loop;
	struct store *store;
	const struct conf *conf;
	uint64_t node_id;
	enum host_wait wait;
	/* Reload the configuration and append a JSON report to out. */
	int (*on_reload)(
	    void *arg, struct tally_buf *out, struct tally_errmsg *msg);
	/* Change one setting. */
	int (*on_change)(void *arg, const char *name, const char *text,
	    struct tally_errmsg *msg);
	/* Begin a graceful shutdown, unless one has begun. */
	void (*on_shutdown)(void *arg);
	void *arg;
};

/* The subsystems that start after HTTP. */
struct host_parts {
	struct apply *apply;
	struct node *node;
	struct cluster *cluster;     /* NULL on a standalone node */
	struct snapshot *snapshot;   /* likewise */
	struct transport *transport; /* likewise */
	struct rotation *rotation;   /* likewise */
	struct blob *blob;
	struct scrub *scrub;
	struct compact *compact;
};

/* What the backups and the archive show about this node's data. */
enum host_lineage {
	HOST_CURRENT,     /* nothing suggests that it is outdated */
	HOST_UNCOMPARED,  /* the node has just started */
	HOST_ROLLED_BACK, /* and the operator has not accepted that */
};

/* Read-only outside host.c, unless noted. */
struct host {
	struct host_opts opts;
	struct host_parts parts; /* all NULL until host_connect */
	struct http_server *http;
	bool certificate_omits_node;       /* set by certificate_load */
	_Atomic enum host_lineage lineage; /* set by the scheduler */
	bool is_stopping;
	bool is_draining;    /* see host_set_draining */
	bool has_stuck_jobs; /* see host_drain */
	int64_t start_ns;    /* monotonic */
};

enum service_event {
	/* Another thread has made progress. Raised before and after the
	 * completion callbacks of proposals run, respectively. */
	SERVICE_EXECUTED,
	SERVICE_VISIBLE,
	SERVICE_SECOND, /* once per second */
	SERVICE_IDLE,   /* the event loop is about to sleep */
	/* The events above are raised only after host_connect. */
	/* The node does not follow the cluster (host_check_following): end
	 * streams and long polls. Raised every second, and before
	 * SERVICE_DRAIN. */
	SERVICE_DETACHED,
	SERVICE_DRAIN,  /* shutdown has begun */
	SERVICE_CANCEL, /* all clients have left: cancel background work */
	SERVICE_CLOSE,  /* the loop and the other threads have stopped */
	SERVICE_EVENTS
};

/* A component with state of its own. The host allocates `size` zeroed bytes for
 * it and passes them to every hook. All hooks are optional. They run in the
 * order in which the services were added. */
struct service {
	size_t size;
	/* Set up the state: with init, or with open if that can fail. */
	void (*init)(struct host *h, void *state);
	int (*open)(struct host *h, void *state, struct tally_errmsg *msg);
	void (*on[SERVICE_EVENTS])(struct host *h, void *state);
};

/* Create a host, copying opts. It takes ownership of http. On failure, *out
 * must still be freed. */
int host_new(const struct host_opts *opts, struct http_server *http,
    struct host **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open a service. SERVICE_CLOSE is raised for it even if that fails. */
int host_add(struct host *h, const struct service *service,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the state of a service that has been added. */
void *host_state(struct host *h, const struct service *service);
void host_connect(struct host *h, const struct host_parts *parts);
/* Stop accepting clients, and call on_drained from the loop once all requests
 * and jobs have ended. If jobs still ignore their cancellation after a few
 * seconds, it is called with has_stuck_jobs set, and nothing may be freed. */
void host_drain(struct host *h, void (*on_drained)(void *arg), void *arg);
void host_free(struct host *h);

/* Bracket work that uses the store or the configuration across turns of the
 * loop. Draining waits for it. */
void host_job_begin(struct host *h);
void host_job_end(struct host *h);
/* Create a job pool (base/job.h) that the host owns. Only the API thread may
 * submit to it, and done runs there, after the tasks that run has posted.
 * Draining cancels the pool after SERVICE_CANCEL and waits for its jobs. */
struct job_pool *host_pool_new(
    struct host *h, const char *name, unsigned threads_max, unsigned queue_max);

/* Reasons why a node does not serve. */
extern const char host_removed[], host_spare[], host_awaits_standby[];
/* Return the reason why the node serves no data at all (it is starting, or has
 * been taken out of service), or NULL. The string is static. */
const char *host_refusal(struct host *h);
/* Take the node out of rotation, or return it. A draining node still serves,
 * but reports that it is not ready, and hands over its leadership. */
void host_set_draining(struct host *h, bool is_draining);
/* Check that the node follows the cluster, so that the absence of changes here
 * means that there are none. A node that only lags does follow. Otherwise fail
 * with TALLY_EMEMBER if only an operator can change that, or with TALLY_EAGAIN.
 * msg may be NULL. */
int host_check_following(
    struct host *h, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_EAGAIN if the node has no current copy of the data to read,
 * because of host_refusal or because it is a spare. */
int host_check_readable(
    struct host *h, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with err and the reason if the node is starting or out of service. */
int host_check_serving(
    struct host *h, int err, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the reason why a node that has just started cannot yet rule out that
 * it is outdated, or NULL. The string is static. Any thread. */
const char *host_doubt(struct host *h);
/* Fail with TALLY_ENOQUORUM and the reason if the node does not serve, or must
 * suspect that it is outdated, and with TALLY_EREADONLY if it knows that. Any
 * thread, after host_connect. */
int host_check_writable(
    struct host *h, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Copy the members to out and return their number, 0 before host_connect. */
size_t host_members(struct host *h, struct peer_info out[MSG_MEMBERS_MAX]);
/* Return the bytes that the disks of a majority of the voters can still take in
 * a namespace, as last measured. Needs host_connect. */
uint64_t host_majority_free_bytes(struct host *h, enum tally_space space);
/* Resolve a member's decimal id, its name, or else its host. An id is returned
 * even if it is not a member. Fails with TALLY_ENOTFOUND for an unknown name,
 * and with TALLY_EINVAL for an ambiguous one; msg then lists the candidates. */
int host_find_member(struct host *h, const char *name, uint64_t *out_id,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Return the newest readable revision, or 0 before host_connect. */
uint64_t host_revision(struct host *h);
/* Return the shared read snapshot, renewed if it is older than min_index or
 * min_revision. It is valid until the next call or until the loop sleeps. */
int host_snapshot(struct host *h, uint64_t min_index, uint64_t min_revision,
    struct store_txn **out) TALLY_MUST_CHECK;
/* Likewise, for everything that is visible now. Needs host_connect. */
int host_snapshot_latest(
    struct host *h, struct store_txn **out) TALLY_MUST_CHECK;

/* Encode cmd into p->op and submit p, whose other fields the caller has set. On
 * success p->on_done is called once and must call host_proposal_fini. */
int host_propose(
    struct host *h, const struct cmd *cmd, struct proposal *p) TALLY_MUST_CHECK;
void host_proposal_fini(struct proposal *p);

/* A callback for the API thread, embedded in the caller's context. */
struct task {
	struct list node;
	void (*run)(struct task *t);
};

/* The following may be called on any thread. */

void host_post(struct host *h, struct task *t);
/* Callbacks for apply_opts, node_opts, cluster_opts and blob_opts; arg is the
 * host. */
void host_on_results(struct proposal_batch *b, void *arg);
void host_on_failed(struct proposal *p, void *arg);
void host_on_progress(void *arg);
void host_on_job_accepted(void *arg); /* API thread only */
void host_on_job_finished(struct job *j, void *arg);

#endif
