/* SPDX-License-Identifier: Apache-2.0
 *
 * The status document: what this node knows about itself and its cluster at one
 * moment. A node without peers is a cluster of one.
 *
 * A request gathers one document, and its response is a projection of that
 * document alone. Views therefore cannot contradict each other: anything that
 * is derived, such as readiness, a rating or the verdict, is derived once, when
 * the document is gathered. A subsystem affects the verdict by raising an alarm
 * (daemon/util/alarm_table.h). API thread only.
 */
#ifndef TALLY_DAEMON_STATUS_STATUS_H
#define TALLY_DAEMON_STATUS_STATUS_H

#include "daemon/service/host.h"
#include "daemon/status/verdict.h"
#include "daemon/util/arena.h"
#include "repo/snapshot/manifest.h"

struct status_member {
	struct peer_info info;
	char label[MSG_NAME_MAX + 1]; /* its name, or else its id */
	/* As MEMBER in doc/API-REFERENCE.md describes them. */
	const char *role, *state, *status, *lag_verdict;
};

struct status_alarm {
	const struct status_member *member;
	struct msg_alarm alarm;
	const char *action; /* the next step */
};

/* Each depth includes those before it. The remaining fields are zero. */
enum status_depth { STATUS_READINESS, STATUS_VERDICT, STATUS_DASHBOARD };

struct status {
	/* --- STATUS_READINESS */
	const struct conf *conf;
	bool is_started; /* false until host_connect: there is no Raft state */
	bool is_held;    /* see HOST_WAITS_FOR_OPERATOR */
	bool is_standalone, is_serving, is_joining, is_copying, has_leader;
	const char *unready; /* why /readyz fails, or NULL */
	const char *role;
	int64_t uptime_s;
	unsigned copy_percent;
	struct node_view node;
	struct cluster_self cluster;
	struct status_member *members;
	size_t n_members;
	/* Never NULL. A node that is not a member is described as a spare. */
	const struct status_member *self;
	const struct status_member *leader; /* has id 0 if there is none */
	bool is_member;

	/* --- STATUS_VERDICT */
	tally_nsec real_ns;
	uint8_t cluster_id[STORE_CLUSTER_ID_LEN];
	unsigned voters, standbys, expected_voters, failures_tolerated;
	unsigned healthy_voters;  /* up to date, and not known to lack chunks */
	unsigned complete_voters; /* up to date, and known to have all chunks */
	bool awaits_chunks; /* all voters are up to date, but not complete */
	int64_t max_lag_ms; /* among the members that replicate */
	uint64_t max_lag_entries;
	struct apply_view apply;
	struct store_state store; /* zero without a transaction */
	uint64_t revision; /* executed, so it may be ahead of the store's */
	/* It includes all acknowledged writes. Set by the caller of
	 * status_gather; see read_barrier_try. */
	bool is_current;
	struct history_state history;
	uint64_t history_oldest_s, file_bytes, blob_bytes, blob_total_bytes;
	unsigned blob_grace_s;
	bool has_bucket; /* for blobs */
	struct {         /* see scheduler_last_backup */
		bool is_known;
		char id[BACKUP_ID_LEN + 1];
		int64_t age_s;
	} last_backup;
	struct verdict_load load;
	struct status_alarm *alarms; /* this node's come first */
	size_t n_alarms;
	bool certificate_omits_node;
	const char *limiting_factor;
	struct verdict verdict;

	/* --- STATUS_DASHBOARD */
	struct {
		uint64_t active, idle, watches, store_readers;
		const char *rating;
	} connections;
	struct status_keys { /* active and disabled, without aliases */
		unsigned total, admin, readwrite, readonly;
		bool is_partial; /* there may be more */
	} keys;
	uint64_t auth_failures;
	struct {
		uint64_t committed, aborted, unknown, locks;
		const char *rating;
	} writes;
	struct {
		bool has_last; /* the newest backup by any member */
		uint64_t last_age_s, last_bytes, failed;
		const char *archive; /* its state */
	} backups;
	struct activity_recent *recent;
};

/* Samples the load, and announces changes of the verdict in the log and to the
 * service manager. */
extern const struct service status_service;
struct activity *status_activity(struct host *h);

/* Gather a document in arena. It borrows the configuration, so it is valid only
 * in this turn of the event loop. Its cost does not depend on the number of
 * entries. Without the read transaction t, it omits the store's state and the
 * API keys. If shows_paths, it may name the entries of any tenant. */
struct status *status_gather(struct host *h, enum status_depth depth,
    struct store_txn *t, bool shows_paths, struct arena *arena);
/* Copy the figures that other modules maintain to the metrics. */
void status_update_metrics(struct host *h);

/* The optional parts of the dashboard. */
struct status_extras {
	bool has_activity;
	bool has_tenants; /* in the activity */
	uint64_t history_s;
	struct host
	    *copies_of; /* adds its copies to the history; may be NULL */
};

/* The views (doc/API.md) append to out, and report errors in out->err. These
 * need STATUS_VERDICT, except for the dashboard. */

/* Adds its members to the open object instead. */
void status_put_node(const struct status *s, struct json_writer *w);
/* Needs s->is_started. */
void status_put_cluster(const struct status *s, struct tally_buf *out);
void status_put_dashboard(const struct status *s,
    const struct status_extras *extras, struct tally_buf *out);
/* The alarms and the members, in Prometheus text format. */
void status_put_metrics(const struct status *s, struct tally_buf *out);

#endif
