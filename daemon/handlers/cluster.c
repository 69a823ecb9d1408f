// SPDX-License-Identifier: Apache-2.0
/*
 * What the node tells of the cluster and its place in it: readiness, /status,
 * /cluster. A node without peers is a cluster of one.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "wire/text.h"

enum { CLUSTER_NS_PER_S = 1000000000, CLUSTER_WHY_MAX = 256 };

/* One moment of all of it. */
struct cluster_view {
	struct node_view node;
	struct apply_view apply;
	struct peer_self self;
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n;
	const struct peer_info *me; /* NULL: not a member */
	unsigned voters, healthy;   /* voters */
};

static const char *const cluster_diverged =
    "this node's state differs from that of the others, so it has taken itself "
    "out of service: `tally member remove` it at another one, stop it, remove "
    "its data directory and start it with --join";
static const char *const cluster_removed =
    "this node is no member of its cluster any more: to be one again, stop it, "
    "remove its data directory and start it with --join";

static const char *cluster_role_name(enum msg_role role)
{
	switch (role) {
	case MSG_ROLE_STANDBY:
		return "standby";
	case MSG_ROLE_VOTER:
		return "voter";
	case MSG_ROLE_SPARE:
		return "spare";
	}
	return "unknown";
}

const char *api_starting(struct api *a)
{
	return *a->opts.conf->join
		   ? "joining: no node of the cluster has taken this one in yet"
		   : "the node is starting";
}

void api_look_at_self(struct api *a)
{
	struct peer_self self;

	if (!a->peer)
		return;
	peer_self(a->peer, &self);
	a->out_of_service = self.is_diverged  ? cluster_diverged
			    : self.is_removed ? cluster_removed
					      : NULL;
}

/* This node as the only member. */
static size_t cluster_alone(struct api *a, struct peer_info *out)
{
	struct apply_view f;
	struct node_view n;

	node_view(a->node, &n);
	apply_view(a->apply, &f);
	*out = (struct peer_info){.id = n.id,
	    .address = "local",
	    .role = MSG_ROLE_VOTER,
	    .state = PEER_HEALTHY,
	    .is_self = true,
	    .has_clock = true,
	    .is_leader = n.is_leader,
	    .match_index = n.last_index,
	    .lag_entries = n.commit_index > f.executed_index
			       ? n.commit_index - f.executed_index
			       : 0,
	    .rtt_us = 0,
	    .version = PACKAGE_VERSION};
	return 1;
}

size_t api_members(struct api *a, struct peer_info out[MSG_MEMBERS_MAX])
{
	return a->peer ? peer_members(a->peer, out, MSG_MEMBERS_MAX)
		       : cluster_alone(a, out);
}

static void cluster_look(struct api *a, struct cluster_view *v)
{
	memset(v, 0, sizeof(*v));
	node_view(a->node, &v->node);
	apply_view(a->apply, &v->apply);
	if (a->peer)
		peer_self(a->peer, &v->self);
	v->n = api_members(a, v->members);
	for (size_t i = 0; i < v->n; i++) {
		const struct peer_info *m = &v->members[i];

		if (m->is_self)
			v->me = m;
		if (m->role != MSG_ROLE_VOTER)
			continue;
		v->voters++;
		v->healthy += m->state == PEER_HEALTHY;
	}
}

/* How many more voters may fail. */
static unsigned cluster_tolerates(const struct cluster_view *v)
{
	unsigned quorum = v->voters / 2 + 1;

	return v->healthy > quorum ? v->healthy - quorum : 0;
}

static bool cluster_has_leader(const struct cluster_view *v)
{
	return v->node.is_leader ? v->node.ready : v->node.leader_id != 0;
}

/* --- readiness */

/* What keeps this node, not a leader, from being in step. */
static const char *cluster_behind(
    struct api *a, const struct cluster_view *v, char why[CLUSTER_WHY_MAX])
{
	const char *role =
	    v->me ? cluster_role_name(v->me->role) : "no member yet";
	uint64_t lag = v->me ? v->me->lag_entries : 0;
	unsigned percent = 0;

	if (a->copy && snapshot_is_fetching(a->copy, &percent)) {
		(void)snprintf(why, CLUSTER_WHY_MAX,
		    "%s: fetches a copy of the state, %u %%",
		    v->self.is_joining ? "joining" : "catching up", percent);
		return why;
	}
	if (v->self.is_joining) {
		(void)snprintf(why, CLUSTER_WHY_MAX,
		    "joining: %s, %" PRIu64 " entries behind", role, lag);
		return why;
	}
	if (!v->me && node_leaving(a->node) == v->node.id)
		return "the removal of this node from its cluster is under way";
	if (!v->me)
		return cluster_removed;
	if (v->me->role == MSG_ROLE_SPARE)
		return "this node is a spare: it has no copy of the state";
	if (v->me->state == PEER_HEALTHY)
		return NULL;
	(void)snprintf(why, CLUSTER_WHY_MAX,
	    "this node is %s, %" PRIu64 " entries behind",
	    peer_state_name(v->me->state), lag);
	return why;
}

/* NULL: it serves. */
static const char *cluster_unready(struct api *a, char why[CLUSTER_WHY_MAX])
{
	struct cluster_view v;

	if (a->stopping || http_server_draining(a->http))
		return "the node is stopping";
	if (!a->node)
		return api_starting(a);
	if (a->out_of_service)
		return a->out_of_service;
	cluster_look(a, &v);
	if (!cluster_has_leader(&v))
		return "the node has no leader yet: it is starting, or without "
		       "quorum";
	return v.node.is_leader ? NULL : cluster_behind(a, &v, why);
}

void api_ready(struct api *a, struct http_req *req, const struct api_in *in)
{
	char why[CLUSTER_WHY_MAX];
	const char *text = cluster_unready(a, why);

	if (text)
		api_reply_err(a, req, TALLY_EAGAIN, text);
	else
		api_health(a, req, in);
}

/* --- /status and /cluster */

static void cluster_reply(
    struct api *a, struct http_req *req, struct tally_buf *out)
{
	if (out->err)
		api_reply_err(a, req, out->err, NULL);
	else
		api_reply_json(a, req, 200, tally_buf_bytes(out));
	tally_buf_fini(out);
}

static void cluster_hex(const uint8_t *id, struct tally_buf *out)
{
	for (int i = 0; i < STORE_CLUSTER_ID_LEN; i++)
		tally_buf_printf(out, "%02x", id[i]);
}

static const char *cluster_role(const struct cluster_view *v)
{
	if (v->node.is_leader)
		return "leader";
	if (v->me && v->me->role != MSG_ROLE_VOTER)
		return cluster_role_name(v->me->role);
	return "follower";
}

static const char *cluster_limit(const struct cluster_view *v)
{
	if (v->apply.stalled)
		return "disk full, committed writes wait for space";
	if (v->node.disk_full)
		return "disk full, growing writes are refused";
	if (v->node.store_full)
		return "store full, growing writes are refused";
	if (v->self.is_diverged)
		return "diverged, nothing is served";
	if (v->self.is_removed)
		return "removed, nothing is served";
	if (!cluster_has_leader(v))
		return "no leader";
	if (v->voters > 2 && cluster_tolerates(v) == 0)
		return "one more failure of a voter stops writes";
	return "none";
}

static void cluster_alarm(struct tally_buf *out, const char *text)
{
	tally_buf_printf(out, "%s\"%s\"",
	    out->len && out->p[out->len - 1] == '[' ? "" : ",", text);
}

static void cluster_alarms(const struct cluster_view *v, struct tally_buf *out)
{
	char text[64];

	tally_buf_str(out, "[");
	if (v->node.disk_full || v->apply.stalled)
		cluster_alarm(out, "disk_full");
	if (v->node.store_full)
		cluster_alarm(out, "store_full");
	if (!cluster_has_leader(v))
		cluster_alarm(out, "no_leader");
	if (v->self.is_diverged)
		cluster_alarm(out, "diverged");
	if (v->self.hash_mismatch)
		cluster_alarm(out, "hash_mismatch");
	if (v->self.is_removed)
		cluster_alarm(out, "removed");
	for (size_t i = 0; i < v->n; i++) {
		const struct peer_info *m = &v->members[i];

		if (m->is_self || m->state == PEER_HEALTHY)
			continue;
		(void)snprintf(text, sizeof(text), "%s:%" PRIu64,
		    peer_state_name(m->state), m->id);
		cluster_alarm(out, text);
	}
	tally_buf_str(out, "]");
}

static void cluster_put_node(
    struct api *a, const struct cluster_view *v, struct tally_buf *out)
{
	char why[CLUSTER_WHY_MAX];
	const char *unready = cluster_unready(a, why);

	tally_buf_printf(out,
	    "{\"node_id\":\"%" PRIu64 "\",\"version\":\"%s\",\"role\":\"%s\","
	    "\"leader\":\"%" PRIu64 "\",\"term\":%" PRIu64 ",\"ready\":%s,"
	    "\"reason\":",
	    v->node.id, PACKAGE_VERSION, cluster_role(v), v->node.leader_id,
	    v->node.term, unready ? "false" : "true");
	tally_json_string(out, tally_bytes_str(unready ? unready : ""));
	tally_buf_printf(out,
	    ",\"joining\":%s,\"members\":%zu,\"voters\":%u,"
	    "\"healthy_voters\":%u,\"cluster_id\":\"",
	    v->self.is_joining ? "true" : "false", v->n, v->voters, v->healthy);
	cluster_hex(store_cluster_id(a->opts.store), out);
}

static void cluster_put_state(struct api *a, const struct cluster_view *v,
    const struct store_state *st, struct tally_buf *out)
{
	char hash[STATE_HASH_HEX_LEN];
	unsigned percent = 0;
	bool copies = a->copy && snapshot_is_fetching(a->copy, &percent);

	state_hash_hex(&st->hash, hash);
	tally_buf_printf(out,
	    "\",\"uptime_s\":%" PRId64 ",\"revision\":%" PRIu64
	    ",\"applied_index\":%" PRIu64 ",\"visible_index\":%" PRIu64
	    ",\"commit_index\":%" PRIu64 ",\"last_index\":%" PRIu64
	    ",\"state_hash\":\"%s\",",
	    (tally_clock_real_ns() - a->start_ns) / CLUSTER_NS_PER_S,
	    st->revision, v->apply.executed_index, st->applied_index,
	    v->node.commit_index, v->node.last_index, hash);
	tally_buf_printf(out,
	    "\"staleness_ms\":%" PRId64 ",\"copying\":%s,"
	    "\"copy_percent\":%u,",
	    a->peer ? v->self.staleness_ms : 0, copies ? "true" : "false",
	    percent);
}

static void cluster_put_store(struct api *a, const struct cluster_view *v,
    const struct store_state *st, struct tally_buf *out)
{
	tally_buf_printf(out,
	    "\"store\":{\"entries\":%" PRIu64 ",\"bytes\":%" PRIu64
	    ",\"max_bytes\":%" PRIu64 ",\"file_bytes\":%" PRIu64
	    ",\"reusable_bytes\":%" PRIu64 ",\"log_bytes\":%" PRIu64
	    ",\"changes_kept\":%" PRIu64 "},",
	    st->entries, st->bytes, a->opts.conf->max_store_bytes,
	    store_used_bytes(a->opts.store), v->apply.reusable_bytes,
	    v->node.log_bytes, st->change_count);
	tally_buf_printf(out,
	    "\"disk\":{\"free_bytes\":%" PRIu64 ",\"min_free_bytes\":%" PRIu64
	    "},\"blobs\":{\"bytes\":%" PRIu64 "},\"max_value_size\":%" PRIu64
	    ",\"blobs_grace_s\":%u,",
	    v->node.disk_free, a->opts.conf->min_free_bytes,
	    metrics_get(METRIC_BLOB_BYTES), a->opts.conf->max_value_size,
	    a->opts.conf->blobs.grace_s);
}

/* The document of a node that no cluster has taken in yet. */
static void cluster_status_starting(struct api *a, struct http_req *req)
{
	struct tally_buf out;

	tally_buf_init(&out, API_ANSWER_MAX);
	tally_buf_printf(&out,
	    "{\"node_id\":\"%" PRIu64 "\",\"version\":\"%s\",\"role\":\"%s\","
	    "\"leader\":\"0\",\"ready\":false,\"reason\":",
	    a->opts.node_id, PACKAGE_VERSION,
	    *a->opts.conf->join ? "joining" : "starting");
	tally_json_string(&out, tally_bytes_str(api_starting(a)));
	tally_buf_printf(&out,
	    ",\"joining\":%s,\"uptime_s\":%" PRId64
	    ",\"limiting_factor\":\"no leader\",\"failures_tolerated\":0,"
	    "\"alarms\":[\"no_leader\"]}\n",
	    *a->opts.conf->join ? "true" : "false",
	    (tally_clock_real_ns() - a->start_ns) / CLUSTER_NS_PER_S);
	cluster_reply(a, req, &out);
}

void api_status(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cluster_view v;
	struct store_txn *t;
	struct tally_buf out;
	int err;

	if (!a->node) {
		cluster_status_starting(a, req);
		return;
	}
	err = api_reader(a, in->target_index, &t);
	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	cluster_look(a, &v);
	tally_buf_init(&out, API_ANSWER_MAX);
	cluster_put_node(a, &v, &out);
	cluster_put_state(a, &v, store_state(t), &out);
	cluster_put_store(a, &v, store_state(t), &out);
	tally_buf_printf(&out,
	    "\"limiting_factor\":\"%s\",\"failures_tolerated\":%u,"
	    "\"alarms\":",
	    cluster_limit(&v), cluster_tolerates(&v));
	cluster_alarms(&v, &out);
	tally_buf_str(&out, "}\n");
	cluster_reply(a, req, &out);
}

static const char *cluster_state(
    const struct cluster_view *v, const struct peer_info *m)
{
	if (m->state == PEER_UNREACHABLE)
		return "unknown";
	return m->id == v->node.leader_id ? "leader" : "follower";
}

/* Of itself a node knows more than that it answers. */
static const char *cluster_status(
    const struct cluster_view *v, const struct peer_info *m)
{
	if (!m->is_self || m->state != PEER_HEALTHY || cluster_has_leader(v))
		return peer_state_name(m->state);
	return v->node.is_leader ? "starting" : "no_leader";
}

static void cluster_put_member(const struct cluster_view *v,
    const struct peer_info *m, struct tally_buf *out)
{
	tally_buf_printf(out, "{\"id\":\"%" PRIu64 "\",\"address\":", m->id);
	tally_json_string(out, tally_bytes_str(m->address));
	tally_buf_printf(out,
	    ",\"role\":\"%s\",\"state\":\"%s\",\"status\":\"%s\","
	    "\"match_index\":%" PRIu64 ",\"lag_entries\":%" PRIu64
	    ",\"lag_ms\":%" PRId64 ",\"last_contact_ms\":%" PRId64
	    ",\"rtt_us\":%" PRId64 ",\"copy_percent\":%u,"
	    "\"clock_ms\":",
	    cluster_role_name(m->role), cluster_state(v, m),
	    cluster_status(v, m), m->match_index, m->lag_entries, m->lag_ms,
	    m->last_contact_ms, m->rtt_us, m->copy_percent);
	if (m->has_clock)
		tally_buf_printf(out, "%" PRId64, m->clock_ms);
	else
		tally_buf_str(out, "null");
	tally_buf_str(out, ",\"version\":");
	tally_json_string(out, tally_bytes_str(m->version));
	tally_buf_str(out, "}");
}

void api_cluster(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct cluster_view v;
	struct tally_buf out;

	(void)in;
	if (!a->node) {
		api_reply_err(a, req, TALLY_EAGAIN, api_starting(a));
		return;
	}
	cluster_look(a, &v);
	tally_buf_init(&out, API_ANSWER_MAX);
	tally_buf_str(&out, "{\"cluster_id\":\"");
	cluster_hex(store_cluster_id(a->opts.store), &out);
	tally_buf_printf(&out,
	    "\",\"leader\":\"%" PRIu64 "\",\"term\":%" PRIu64
	    ",\"self\":\"%" PRIu64 "\",\"failures_tolerated\":%u,"
	    "\"members\":[",
	    v.node.leader_id, v.node.term, v.node.id, cluster_tolerates(&v));
	for (size_t i = 0; i < v.n; i++) {
		tally_buf_str(&out, i ? "," : "");
		cluster_put_member(&v, &v.members[i], &out);
	}
	tally_buf_str(&out, "],\"alarms\":");
	cluster_alarms(&v, &out);
	tally_buf_str(&out, "}\n");
	cluster_reply(a, req, &out);
}
