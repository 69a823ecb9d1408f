// SPDX-License-Identifier: Apache-2.0
/* Startup and shutdown order of tallyd: store, peer transport, apply thread,
 * Raft, snapshot transfer, cluster services, HTTP. Shutdown runs in reverse.
 * Every start inspects the files and performs crash recovery.
 *
 * A joining node listens for HTTP first, so that it can report its status, and
 * starts the other parts once the cluster has admitted it. A node under repair
 * does the same, but ends by restarting. */
#include <config.h>

#include <inttypes.h>
#include <pthread.h>
#include <sodium.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/env.h"
#include "base/log.h"
#include "base/log_output.h"
#include "base/log_recent.h"
#include "base/mem.h"
#include "base/thread.h"
#include "base/notify.h"
#include "base/openssl.h"
#include "daemon/handlers/handlers.h"
#include "daemon/apply/failure.h"
#include "daemon/blob/directory.h"
#include "daemon/cluster/rotation.h"
#include "daemon/metrics/metrics.h"
#include "daemon/repair/compact.h"
#include "daemon/repair/quarantine.h"
#include "daemon/repair/repair.h"
#include "daemon/repair/scrub.h"
#include "daemon/recovery/backups.h"
#include "daemon/recovery/scheduler.h"
#include "daemon/service/preflight.h"
#include "daemon/service/startup.h"
#include "daemon/signals.h"
#include "daemon/status/relay.h"
#include "daemon/util/cluster_clock.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/disk_watch.h"
#include "daemon/util/fd_limit.h"
#include "daemon/util/node_id.h"
#include "daemon/util/pid_file.h"
#include "daemon/util/reserve.h"
#include "offline/peek.h"
#include "wire/record/history.h"

enum {
	EXIT_CANNOT = 1,
	EXIT_USAGE = 2,
	EXIT_CORRUPT = 3, /* contrib/systemd does not restart after it */
	/* For page overhead, the change feed and pages pinned by readers. */
	MAIN_MAP_FACTOR = 3,
	MAIN_MAP_EXTRA = 1 << 30,
	MAIN_BLOBS_FREE = 4, /* times min_free_bytes */
};

struct daemon {
	struct conf conf;
	uv_loop_t *loop;
	struct signals *signals;
	uv_async_t joined; /* signalled by the join thread */
	struct tally_path state_dir, raft_dir, scrub_cursor;
	int lock_fd;
	struct restart restart;
	struct inspection inspection;
	enum startup_plan plan;
	uint64_t node_id;
	char name[MSG_NAME_MAX + 1];
	struct reserve *reserve;
	struct store *store;
	struct store_ancestry ancestry; /* at startup */
	struct apply *apply;
	struct api *api;
	struct host *host;
	struct scrub *scrub;
	_Atomic(struct node *) node; /* the peer thread reads these five */
	_Atomic(struct cluster *) cluster;
	_Atomic(struct snapshot *) snapshot;
	_Atomic(struct blob *) blob;
	_Atomic(struct compact *) compact;

	/* Set only when the node has a peer address. */
	struct keyring *keyring;
	_Atomic(struct rotation *) rotation;
	struct transport *transport;
	char advertise[TRANSPORT_ADDRESS_MAX];
	pthread_t joiner;
	char **join;
	struct peer_saved saved; /* DIR/peers at startup */
	_Atomic(struct discovery *) discovery;
	struct discovery_result found;
	int join_err;
	struct tally_errmsg join_msg;
};

static struct daemon tallyd; /* libraft's memory stays reachable through it */

/* Every defect takes the same path, whichever thread finds it: the next process
 * verifies all files, and then resumes, repairs the node or exits. */
static void on_corruption(enum store_fault fault, const char *reason)
{
	restart_now(
	    fault == STORE_FAULT_ROLLBACK ? RESTART_INVALID : RESTART_SUSPECT,
	    reason);
}

/* Return the address space for a store with this much data, besides its
 * history. */
static uint64_t main_map_bytes(uint64_t data_bytes)
{
	const uint64_t needed =
	    MAIN_MAP_FACTOR * data_bytes + MAIN_MAP_EXTRA / 4;
	const uint64_t wanted =
	    MAIN_MAP_FACTOR * (data_bytes + HISTORY_BYTES_DEFAULT) +
	    MAIN_MAP_EXTRA;
	struct rlimit limit;
	uint64_t left;

	if (getrlimit(RLIMIT_AS, &limit) < 0)
		return wanted;
	/* The history does with less under a limit. Stacks and heaps need their
	 * part, and a compaction or a snapshot transfer maps a second store. */
	left =
	    limit.rlim_cur - MIN(limit.rlim_cur, 2 * (uint64_t)MAIN_MAP_EXTRA);
	return MAX(needed, MIN(wanted, left / 2));
}

static int main_store(struct daemon *d, struct tally_errmsg *msg)
{
	struct store_opts so = {.create = true};
	struct host_opts po = {.loop = d->loop,
	    .conf = &d->conf,
	    .on_reload = signals_on_reload,
	    .on_change = signals_on_change,
	    .on_shutdown = signals_on_shutdown,
	    .arg = d->signals};
	int err;

	if (*conf_archive_location(&d->conf))
		so.journal_bytes = d->conf.archive.spool_bytes;
	so.map_bytes =
	    main_map_bytes(d->conf.max_store_bytes + so.journal_bytes);
	d->reserve = reserve_new(d->conf.data_dir, d->conf.min_free_bytes / 2);
	repair_clean(d->conf.data_dir);
	err = d->plan == STARTUP_REPAIR || d->plan == STARTUP_HOLD
		  ? repair_begin(&d->conf, &d->inspection, &so, &d->store, msg)
		  : store_open(d->state_dir.s, &so, &d->store, msg);
	if (err == TALLY_ENOMEM)
		return tally_fail(msg, err,
		    "the store needs %" PRIu64 " MiB of address space; "
		    "raise its limit (ulimit -v, LimitAS=), or lower max_store_bytes (%" PRIu64
		    " MiB)%s",
		    so.map_bytes >> 20, d->conf.max_store_bytes >> 20,
		    so.journal_bytes ? " or archive.spool_bytes" : "");
	if (err)
		return err;
	po.store = d->store;
	if (d->plan == STARTUP_HOLD)
		po.wait = HOST_WAITS_FOR_OPERATOR;
	else if (d->plan == STARTUP_REPAIR)
		po.wait = HOST_WAITS_FOR_REPAIR;
	else
		po.wait = HOST_WAITS_TO_START;
	po.node_id = d->node_id;
	err = api_new(&po, &handlers_features, &d->api, msg);
	d->host = api_host(d->api);
	signals_connect(d->signals, d->api);
	return err;
}

static int main_apply(struct daemon *d, struct tally_errmsg *msg)
{
	struct apply_opts ao = {.store = d->store,
	    .store_path = d->state_dir.s,
	    .commit_delay_us = d->conf.commit_delay_us,
	    .on_results = host_on_results,
	    .on_visible = host_on_progress,
	    .arg = d->host,
	    .reserve = d->reserve};
	int err = apply_new(&ao, &d->apply);

	return err ? tally_fail(
			 msg, err, "cannot start: %s", tally_err_text(err))
		   : 0;
}

/* --- Raft thread callbacks */

static void on_need_snapshot(uint64_t leader_id, uint64_t index, void *arg)
{
	struct daemon *d = arg;
	struct snapshot *snapshot = atomic_load(&d->snapshot);

	if (snapshot) /* otherwise Raft repeats the request */
		snapshot_fetch(snapshot, leader_id, index);
}

static void on_forward(uint64_t leader_id, struct list *proposals, void *arg)
{
	struct daemon *d = arg;
	struct cluster *cluster = atomic_load(&d->cluster);

	if (cluster) {
		cluster_forward(cluster, leader_id, proposals);
		return;
	}
	for (struct list *i = list_pop(proposals); i; i = list_pop(proposals)) {
		struct proposal *p = list_of(i, struct proposal, node);

		p->err = TALLY_ENOQUORUM;
		host_on_failed(p, d->host);
	}
}

static int main_raft(struct daemon *d, struct tally_errmsg *msg)
{
	struct node_opts no = {
	    .raft_dir = d->raft_dir.s,
	    .data_dir = d->conf.data_dir,
	    .id = d->node_id,
	    .election_timeout_ms = d->conf.raft.election_timeout_ms,
	    .heartbeat_ms = d->conf.raft.heartbeat_ms,
	    .snapshot_entries = d->conf.raft.snapshot_entries,
	    .snapshot_log_bytes = d->conf.raft.snapshot_log_bytes,
	    .pinned_log_bytes = d->conf.raft.pinned_log_bytes,
	    .min_free_bytes = d->conf.min_free_bytes,
	    .map_bytes = store_map_bytes(d->store),
	    .max_store_bytes = d->conf.max_store_bytes,
	    .max_cache_bytes = d->conf.cache.max_bytes,
	    .cluster_id = store_cluster_id(d->store),
	    .applied_index = apply_visible(d->apply),
	    .apply = d->apply,
	    .reserve = d->reserve,
	    .on_failed = host_on_failed,
	    .on_state = host_on_progress,
	    .arg = d->host,
	    .transport = d->transport,
	    .address = d->transport ? d->advertise : NULL,
	    .is_joining = d->plan == STARTUP_JOINING,
	    .name = d->name,
	    .join_index = d->saved.join_index,
	    .on_need_snapshot = on_need_snapshot,
	    .on_forward = on_forward,
	    .peer_arg = d,
	};
	struct node *node = NULL;
	int err;

	err = node_start(&no, &node, msg);
	if (!err)
		atomic_store(&d->node, node);
	/* After some crashes, libraft's first attempt fails but cleans up. */
	if (err == TALLY_ECORRUPT)
		restart_now(d->restart.cause == RESTART_SUSPECT
				? RESTART_INVALID
				: RESTART_SUSPECT,
		    msg->text);
	return err;
}

/* --- peer transport */

static bool is_blob_request(const struct transport_req *r)
{
	return (r->type >= MSG_BLOB_PUT && r->type <= MSG_BLOB_HAVE) ||
	       r->type == MSG_BLOB_IDLE || r->type == MSG_BLOB_PATCH;
}

static bool is_snapshot_request(const struct transport_req *r)
{
	return r->type >= MSG_SNAPSHOT_OPEN && r->type <= MSG_SNAPSHOT_CLOSE;
}

/* Tell a peer why nothing is running that could serve its request. */
static void refuse_peer_request(const struct daemon *d, struct transport_req *r)
{
	if (r->type == MSG_LINEAGE &&
	    d->inspection.verdict == INSPECT_BAD_STORE)
		transport_reply(r, TALLY_ECORRUPT,
		    tally_bytes_str("this node's store is corrupt"));
	else if (r->type == MSG_STATUS && d->inspection.verdict == INSPECT_HELD)
		transport_reply(
		    r, TALLY_EPRECOND, tally_bytes_str("this node is held"));
	else
		transport_reply(r, TALLY_EAGAIN,
		    tally_bytes_str("this node is starting or stopping"));
}

static void on_peer_request(struct transport_req *r, void *arg)
{
	struct daemon *d = arg;
	struct cluster *cluster = atomic_load(&d->cluster);
	struct snapshot *snapshot = atomic_load(&d->snapshot);
	struct blob *blob = atomic_load(&d->blob);
	struct compact *compact = atomic_load(&d->compact);
	struct rotation *rotation = atomic_load(&d->rotation);

	if (is_blob_request(r) && blob)
		blob_on_request(blob, r);
	else if (is_snapshot_request(r) && snapshot)
		snapshot_on_request(snapshot, r);
	else if (r->type == MSG_COMPACT && compact)
		compact_on_request(compact, r);
	else if (r->type == MSG_SECRET && rotation)
		rotation_on_request(rotation, r);
	else if (r->type == MSG_BACKUP && cluster)
		backups_on_request(d->host, r);
	else if ((r->type == MSG_DASHBOARD || r->type == MSG_TREND) && cluster)
		relay_on_request(d->host, r);
	else if (cluster)
		cluster_on_request(r, cluster);
	else if (d->discovery)
		discovery_on_request(d->discovery, r);
	else
		refuse_peer_request(d, r);
}

static void on_peer_raft(uint64_t peer_id, int fd, void *arg)
{
	struct daemon *d = arg;
	struct node *node = atomic_load(&d->node);

	if (node)
		node_on_raft_stream(peer_id, fd, node);
	else
		(void)close(fd);
}

static void on_peer_gone(uint64_t peer_id, void *arg)
{
	struct node *node = atomic_load(&((struct daemon *)arg)->node);

	if (node)
		node_on_peer_gone(peer_id, node);
}

static void on_member_seen(const char *from, bool has_secret, void *arg)
{
	struct daemon *d = arg;
	struct cluster *cluster = atomic_load(&d->cluster);
	struct discovery *discovery = atomic_load(&d->discovery);

	if (cluster && !has_secret)
		cluster_on_foreign_member(cluster, from);
	else if (!cluster && discovery)
		discovery_on_member_seen(discovery, from, has_secret);
}

/* Return true if the node must be admitted before it can start Raft. */
static bool main_is_guest(const struct daemon *d)
{
	return d->plan == STARTUP_DISCOVER ||
	       d->inspection.verdict == INSPECT_BAD_LOG;
}

static int main_transport(struct daemon *d, struct tally_errmsg *msg)
{
	static const uint8_t guest[MSG_CLUSTER_LEN];
	struct transport_opts lo = {
	    .cluster = main_is_guest(d) ? guest : store_cluster_id(d->store),
	    .id = d->node_id,
	    .listen = d->conf.listen.peer,
	    .on_raft = on_peer_raft,
	    .on_gone = on_peer_gone,
	    .on_member_seen = on_member_seen,
	    .was_member = d->inspection.member.npeers > 0,
	    .on_request = on_peer_request,
	    .max_handshakes = fd_limit_handshakes(),
	    .branch_loop = d->loop,
	    .arg = d};
	int err = startup_load_secrets(
	    &d->conf, &d->inspection.member, false, &d->keyring, msg);

	if (err)
		return err;
	cluster_clock_reset();
	lo.secrets = rotation_secrets(d->keyring);
	err = transport_start(&lo, &d->transport, msg);
	if (!err)
		startup_advertise(
		    &d->conf, transport_port(d->transport), d->advertise);
	return err;
}

static void on_clone(const char *reason)
{
	tally_log(TALLY_LOG_CRITICAL, "refused by the cluster; exiting",
	    F_STR("reason", reason), F_END);
	/* contrib/systemd does not restart after this status. A clone that kept
	 * trying would replace the original during that node's next restart. */
	_exit(EXIT_USAGE);
}

static void on_taken_over(void)
{
	struct tally_errmsg msg;

	startup_mark_taken_over(&tallyd.conf, &msg);
	on_clone(msg.text);
}

static void on_snapshot_full(const void *data_dir)
{
	quarantine_shrink(data_dir);
}

static bool on_inventory(struct chunk_inventory *s)
{
	struct blob *blob = atomic_load(&tallyd.blob);

	return blob && blob_start_inventory(blob, s);
}

static int main_peers(struct daemon *d, struct tally_errmsg *msg)
{
	struct snapshot_opts co = {.transport = d->transport,
	    .node = d->node,
	    .apply = d->apply,
	    .store = d->store,
	    .data_dir = d->conf.data_dir,
	    .min_free_bytes = d->conf.min_free_bytes,
	    .on_full = on_snapshot_full,
	    .arg = d->conf.data_dir};
	struct cluster_opts po = {.transport = d->transport,
	    .node = d->node,
	    .apply = d->apply,
	    .id = d->node_id,
	    .cluster_id = store_cluster_id(d->store),
	    .advertise = d->advertise,
	    .data_dir = d->conf.data_dir,
	    .name = d->name,
	    .is_standby = strcmp(d->conf.role, "standby") == 0,
	    .bootstrap_expect = d->conf.bootstrap_expect,
	    .max_lag_ms = d->conf.max_lag_ms,
	    .on_clone = on_clone,
	    .on_taken_over = on_taken_over,
	    .restart = restart_now,
	    .is_replacing = node_id_pending(d->conf.data_dir) != 0,
	    .inventory = on_inventory,
	    .rehash = scrub_rehash,
	    .rehash_arg = d->scrub,
	    .contacts = (const char *const *)d->join,
	    .is_joining = d->plan == STARTUP_JOINING,
	    .on_state = host_on_progress,
	    .arg = d->host,
	    .on_failed = host_on_failed,
	    .on_results = host_on_results,
	    .proposal_arg = d->host};
	struct snapshot *snapshot = NULL;
	struct rotation *rotation = NULL;
	struct cluster *cluster = NULL;
	int err = snapshot_start(&co, &snapshot, msg);

	if (err)
		return err;
	atomic_store(&d->snapshot, snapshot);
	po.snapshot = snapshot;
	memcpy(po.predecessor, d->ancestry.items[0], MSG_CLUSTER_LEN);
	err = cluster_start(&po, &cluster, msg);
	if (err)
		return err;
	atomic_store(&d->cluster, cluster);
	err = rotation_start(d->keyring, d->transport, cluster, &rotation);
	atomic_store(&d->rotation, rotation);
	return err ? tally_fail(msg, err, "cannot start a thread") : 0;
}

static struct blob_directory main_blob_directory(const struct daemon *d)
{
	return (struct blob_directory){
	    d->conf.blobs.dir, d->conf.data_dir, store_cluster_id(d->store)};
}

/* Refuse another cluster's chunks before this node has a log. */
static int main_claim_blobs(struct daemon *d, struct tally_errmsg *msg)
{
	const struct blob_directory directory = main_blob_directory(d);
	enum blob_directory_node node = BLOB_NODE_ESTABLISHED;

	if (!d->inspection.has_state && d->plan != STARTUP_RESUME)
		node = d->plan == STARTUP_JOINING ? BLOB_NODE_JOINING
						  : BLOB_NODE_FOUNDING;
	return blob_directory_open(&directory, node, msg);
}

static int main_blobs(struct daemon *d, struct tally_errmsg *msg)
{
	struct blob_opts bo = {.store = d->store,
	    .apply = d->apply,
	    .node = d->node,
	    .transport = d->transport,
	    .cluster = d->cluster,
	    .id = d->node_id,
	    .directory = main_blob_directory(d),
	    .bucket = {.location = d->conf.blobs.s3,
		.key_file = d->conf.blobs.key_file,
		.s3 = conf_s3_opts(&d->conf)},
	    .cache_bytes = d->conf.blobs.cache_bytes,
	    .scrub_cursor = d->scrub_cursor.s,
	    /* Refuse blobs before other writes: deleted chunks are freed
	     * late. */
	    .min_free_bytes = MAIN_BLOBS_FREE * d->conf.min_free_bytes,
	    .archive = conf_archive_location(&d->conf),
	    .grace_s = d->conf.blobs.grace_s,
	    .scrub_s = d->conf.blobs.scrub_s,
	    .is_scrub_limited =
		d->conf.source[CONF_BLOBS_SCRUB] == CONF_FROM_DEFAULT,
	    .on_accepted = host_on_job_accepted,
	    .on_finished = host_on_job_finished,
	    .arg = d->host};
	struct blob *blob = NULL;
	int err = blob_start(&bo, &blob, msg);

	if (!err)
		atomic_store(&d->blob, blob);
	return err;
}

/* Start the parts that depend on the store and the transport. */
static int main_run(struct daemon *d, struct tally_errmsg *msg)
{
	struct host_parts parts;
	int err = main_claim_blobs(d, msg);

	failure_init(d->conf.data_dir, d->inspection.facts.last_index > 0);
	if (!err)
		err = main_apply(d, msg);
	if (!err)
		err = main_raft(d, msg);
	d->scrub = scrub_new(&(struct scrub_opts){.store = d->store,
	    .apply = d->apply,
	    .node = d->node,
	    .data_dir = d->conf.data_dir,
	    .period_s = d->conf.store_scrub_s});
	if (!err && d->transport)
		err = main_peers(d, msg);
	if (!err)
		err = main_blobs(d, msg);
	if (err)
		return err;
	scrub_run(d->scrub, d->blob);
	d->compact = compact_start(&(struct compact_opts){.store = d->store,
	    .apply = d->apply,
	    .node = d->node,
	    .reserve = d->reserve,
	    .transport = d->transport,
	    .cluster = d->cluster,
	    .name = d->name,
	    .data_dir = d->conf.data_dir});
	parts = (struct host_parts){
	    .apply = d->apply,
	    .node = d->node,
	    .cluster = d->cluster,
	    .snapshot = d->snapshot,
	    .transport = d->transport,
	    .blob = d->blob,
	    .scrub = d->scrub,
	    .compact = d->compact,
	    .rotation = d->rotation,
	};
	host_connect(d->host, &parts);
	return 0;
}

[[noreturn]] static void main_exit(int status, const struct tally_errmsg *msg)
{
	char line[sizeof("tallyd: \n") + sizeof(msg->text)];

	restart_wait();
	tally_log(TALLY_LOG_CRITICAL, "cannot start",
	    F_STR("reason", msg->text), F_END);
	(void)snprintf(line, sizeof(line), "tallyd: %s\n", msg->text);
	log_output_stderr(line);
	/* Other threads may be running, so skip libuv's exit handlers. */
	_exit(status);
}

[[noreturn]] static void main_fail(const struct tally_errmsg *msg)
{
	main_exit(EXIT_CANNOT, msg);
}

/* Return the exit status for a failed start or repair. Another attempt may find
 * files that were missing, but cannot help with corrupt ones, or with those of
 * another release. */
static int main_status(const struct daemon *d, int err)
{
	const struct inspection *i = &d->inspection;

	if (err == TALLY_EVERSION && !d->join_err)
		return EXIT_CORRUPT;
	return err == TALLY_ECORRUPT &&
		       (i->facts.store == INSPECT_STORE_CORRUPT ||
			   i->defect == DEFECT_LOG)
		   ? EXIT_CORRUPT
		   : EXIT_CANNOT;
}

/* --- joining */

/* Start as the only member of a new cluster. */
static int main_bootstrap(struct daemon *d, struct tally_errmsg *msg)
{
	int err = 0;

	d->saved = (struct peer_saved){.self = d->node_id, .is_founding = true};
	memcpy(d->saved.cluster, store_cluster_id(d->store), MSG_CLUSTER_LEN);
	/* A restore is deliberate, so the old cluster cannot supersede it,
	 * unless the node has to wait for others to join. */
	if (d->transport && (!d->inspection.has_state || d->join))
		err = peer_file_save(d->conf.data_dir, &d->saved, msg);
	if (!err)
		err = main_run(d, msg);
	if (!err)
		tally_log(TALLY_LOG_INFO, "bootstrapped a new cluster",
		    F_STR("data_dir", d->conf.data_dir),
		    F_STR("hint",
			d->join
			    ? "it serves once a majority has joined"
			    : "to join an existing cluster instead, start with an empty data directory and --join"),
		    F_END);
	return err;
}

/* Start as the spare that the cluster has just admitted. */
static int main_admitted(
    struct daemon *d, const uint8_t *cluster, struct tally_errmsg *msg)
{
	int err = store_set_cluster_id(d->store, cluster);

	if (err)
		return tally_fail(msg, err, "cannot store the cluster id: %s",
		    tally_err_text(err));
	d->plan = STARTUP_JOINING;
	transport_set_cluster(d->transport, cluster, d->node_id);
	return main_run(d, msg);
}

/* The id changes only now, so that files which return earlier remain usable. */
static int main_discover(struct daemon *d, struct tally_errmsg *msg)
{
	const char *dir = d->conf.data_dir;
	int err = discovery_run(d->discovery, &d->found, msg);

	if (!err && d->found.id != d->node_id)
		err = node_id_replace(dir, d->found.id, 0, msg);
	if (!err && !d->found.is_founder)
		err = discovery_save(dir, &d->found, msg);
	if (!err && d->found.id != d->node_id) /* the API has the old one */
		restart_now(
		    RESTART_ADMITTED, "the node was admitted with a new id");
	return err;
}

static void on_discovery_wait(void *arg)
{
	const struct daemon *d = arg;

	repair_check_returned(d->conf.data_dir, &d->inspection);
}

static void *main_join_thread(void *arg)
{
	struct daemon *d = arg;
	const struct repair_opts repair = {.conf = &d->conf,
	    .inspection = &d->inspection,
	    .scratch = d->store,
	    .reserve = d->reserve,
	    .transport = d->transport,
	    .discovery = d->discovery};

	d->join_err = d->plan == STARTUP_REPAIR
			  ? repair_run(&repair, &d->join_msg)
			  : main_discover(d, &d->join_msg);
	(void)uv_async_send(&d->joined);
	return NULL;
}

static void on_joined(uv_async_t *h)
{
	struct daemon *d = h->data;
	struct tally_errmsg *msg = &d->join_msg;

	(void)pthread_join(d->joiner, NULL);
	if (d->join_err)
		main_exit(main_status(d, d->join_err), msg);
	/* Shutdown would miss the parts that start now. */
	if (d->host->is_stopping)
		return;
	d->saved.join_index = d->found.joined.index;
	if (d->found.is_founder)
		transport_set_cluster(
		    d->transport, store_cluster_id(d->store), d->node_id);
	if (d->found.is_founder
		? main_bootstrap(d, msg)
		: main_admitted(d, d->found.joined.cluster, msg))
		main_fail(msg);
}

static int main_join(struct daemon *d, struct tally_errmsg *msg)
{
	struct discovery_opts opts = {.transport = d->transport,
	    .data_dir = d->conf.data_dir,
	    .self = {.id = d->node_id,
		.committed = d->inspection.committed,
		.is_id_configured = d->conf.node_id == d->node_id,
		.is_name_configured = *d->conf.name},
	    .addresses = (const char *const *)d->join,
	    .bootstrap_expect = d->conf.bootstrap_expect,
	    .had_log = d->inspection.facts.had_log,
	    .on_wait = on_discovery_wait,
	    .arg = d};

	memcpy(opts.self.address, d->advertise, sizeof(opts.self.address));
	memcpy(opts.self.name, d->name, sizeof(opts.self.name));
	if (d->plan == STARTUP_REPAIR)
		opts.corrupt_member = &d->inspection.member;
	if (main_is_guest(d))
		d->discovery = discovery_new(&opts);
	d->joined.data = d;
	if (uv_async_init(d->loop, &d->joined, on_joined) ||
	    tally_thread_start(&d->joiner, "join", main_join_thread, d))
		return tally_fail(msg, TALLY_ENOMEM, "cannot start a thread");
	return 0;
}

/* --- starting and stopping */

static int main_identify(struct daemon *d, struct tally_errmsg *msg)
{
	const struct inspection *i = &d->inspection;
	const struct conf *c = &d->conf;

	d->node_id = i->member.self;
	if (i->verdict == INSPECT_BAD_LOG)
		d->node_id = node_id_next(c->data_dir, i->member.self);
	if (i->verdict >= INSPECT_BAD_LOG)
		return 0;
	if (!i->is_id_rebuilt)
		return node_id_load(c->data_dir, c->node_id, &d->node_id, msg);
	tally_log(TALLY_LOG_WARN,
	    "node.json is missing or corrupt; rebuilding it from the log mark",
	    F_U64("node_id", d->node_id), F_END);
	return node_id_replace(c->data_dir, d->node_id, c->node_id, msg);
}

static int main_open(struct daemon *d, struct tally_errmsg *msg)
{
	const struct conf *c = &d->conf;
	int err = data_dir_open(c->data_dir, c->socket, &d->lock_fd, msg);

	if (!err)
		err = preflight_check(c, true, msg);
	if (!err)
		err = pid_file_write(c->pid_file, msg);
	if (!err)
		err =
		    inspect_data_dir(c, &d->restart, true, &d->inspection, msg);
	peer_file_read(c->data_dir, &d->saved);
	if (!err)
		err = startup_plan(c, &d->inspection, &d->saved, &d->plan, msg);
	if (!err)
		err = main_identify(d, msg);
	if (!err)
		err = main_store(d, msg);
	/* With any other plan, the store is a placeholder. */
	if (!err && (d->plan == STARTUP_RESUME || d->plan == STARTUP_JOINING ||
			d->plan == STARTUP_BOOTSTRAP))
		err = startup_check_cluster(c, d->store, &d->ancestry, msg);
	return err;
}

static int main_start(struct daemon *d, struct tally_errmsg *msg)
{
	int err = main_open(d, msg);

	if (*d->conf.join)
		d->join = conf_join_list(&d->conf);
	if (!err && *d->conf.listen.peer)
		err = main_transport(d, msg);
	startup_name(
	    &d->conf, d->transport ? transport_port(d->transport) : 0, d->name);
	if (!err)
		err = disk_watch_start(d->conf.data_dir, msg);
	if (err)
		return err;
	if (d->plan == STARTUP_DISCOVER && d->restart.cause == RESTART_ADMITTED)
		err = main_admitted(d, d->saved.cluster, msg);
	else if (d->plan == STARTUP_BOOTSTRAP)
		err = main_bootstrap(d, msg);
	else if (d->plan == STARTUP_RESUME || d->plan == STARTUP_JOINING)
		err = main_run(d, msg);
	if (!err)
		err = api_listen(d->api, msg);
	/* The log must show ephemeral ports before the node answers anyone. */
	if (!err)
		(void)log_output_flush();
	if (err || d->node || d->plan == STARTUP_HOLD)
		return err;
	return main_join(d, msg);
}

static void main_stop(struct daemon *d)
{
	/* It is still waiting to be admitted, or a job may use any part. The
	 * Raft log holds every acknowledged write. */
	if (!d->node || d->host->has_stuck_jobs) {
		tally_log(TALLY_LOG_INFO, "stopped", F_END);
		pid_file_remove(d->conf.pid_file);
		(void)log_output_flush();
		_exit(0);
	}
	compact_stop(d->compact);
	scrub_stop(d->scrub);
	blob_stop(d->blob);
	rotation_stop(d->rotation);
	cluster_stop(d->cluster);
	if (d->transport)
		transport_stop(d->transport); /* later calls fail harmlessly */
	blob_free(d->blob);
	node_stop(d->node);
	cluster_free(d->cluster);
	snapshot_free(d->snapshot);
	apply_stop(d->apply);
	transport_free(d->transport); /* the apply thread could still reply */
	api_free(d->api);
	compact_free(d->compact);
	scrub_free(d->scrub);
	rotation_free(d->rotation);
	keyring_free(d->keyring);
	discovery_free(d->discovery);
	disk_watch_stop();
	free(d->join);
	reserve_free(d->reserve);
	store_close(d->store);
	pid_file_remove(d->conf.pid_file);
	conf_fini(&d->conf);
	tally_log(TALLY_LOG_INFO, "stopped", F_END);
	log_output_stop();
}

int main(int argc, char **argv)
{
	struct daemon *d = &tallyd;
	bool check_only = false;
	struct tally_errmsg msg = {""};
	int err;

	tally_env_reserve_streams();
	switch (conf_from_args(argc, argv, &d->conf, &msg)) {
	case CONF_RUN:
		break;
	case CONF_CHECK:
		check_only = true;
		break;
	case CONF_EXIT_OK:
		conf_fini(&d->conf);
		return 0;
	case CONF_EXIT_USAGE:
		(void)fprintf(stderr, "tallyd: %s\n", msg.text);
		conf_fini(&d->conf);
		return EXIT_USAGE;
	}
	if (store_check_libraries(&msg) ||
	    openssl_check_version(OpenSSL_version_num(), &msg))
		main_fail(&msg);
	if (sodium_init() < 0)
		return EXIT_CANNOT;
	tally_mem_keep();
	if (fd_limit_raise(&msg) || preflight_guard(&d->conf, &msg))
		main_fail(&msg);
	if (!check_only && data_dir_check_user(d->conf.data_dir, &msg))
		main_fail(&msg);
	startup_size_thread_pool(d->conf.io_threads);
	tally_log_setup(d->conf.log.level, d->conf.log.format);
	tally_log_select_fields(d->conf.log.fields);
	log_recent_init();
	if (!check_only && log_output_start(d->conf.log.output, &msg))
		main_fail(&msg);
	tally_env_warn_unknown(NULL);
	conf_warn_unused(&d->conf);
	if (peek_check_release(d->conf.data_dir, &msg))
		main_exit(check_only ? EXIT_CANNOT : EXIT_CORRUPT, &msg);
	if (check_only) {
		if (startup_check(&d->conf, &msg) == 0)
			return 0;
		data_dir_explain_failure(d->conf.data_dir, &msg);
		(void)fprintf(stderr, "tallyd: %s\n", msg.text);
		return EXIT_CANNOT;
	}
	metrics_init(tally_clock_real_ns());
	d->loop = uv_default_loop();
	startup_thread_pool(d->loop);
	d->state_dir = data_dir_path(d->conf.data_dir, "state");
	d->raft_dir = data_dir_path(d->conf.data_dir, "raft");
	d->scrub_cursor = data_dir_path(d->conf.data_dir, "scrub-cursor");
	restart_init(argv, &d->restart);
	store_on_corruption(on_corruption);
	if (*d->restart.reason)
		tally_log(TALLY_LOG_WARN, "restarted",
		    F_STR("reason", d->restart.reason), F_END);
	if (*d->conf.join && *d->conf.instance_secret_file)
		startup_wait_for_secret(d->conf.instance_secret_file);
	d->signals = signals_start(d->loop, &d->conf, argc, argv);
	err = main_start(d, &msg);
	if (err) {
		data_dir_explain_failure(d->conf.data_dir, &msg);
		main_exit(main_status(d, err), &msg);
	}
	tally_log(TALLY_LOG_INFO, "listening", F_STR("socket", d->conf.socket),
	    F_STR("data_dir", d->conf.data_dir), F_U64("node_id", d->node_id),
	    F_END);
	(void)notify_send("READY=1");
	(void)uv_run(d->loop, UV_RUN_DEFAULT);
	main_stop(d);
	return 0;
}
