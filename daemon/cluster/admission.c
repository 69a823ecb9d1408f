// SPDX-License-Identifier: Apache-2.0
/* The leader's side of a join: gathers the facts for admission_policy.h, and
 * makes the membership changes, each of which needs a quorum.
 *
 *     check -> add as a spare -> remove the predecessor, if any -> respond
 *
 * The leader retains nothing between requests. The new member records which one
 * it replaces in the configuration, and the node repeats its request until it
 * succeeds, so any later leader continues where this one has stopped. A spare
 * does not vote, so adding it first cannot cost the cluster its quorum. */
#include <config.h>

#include <sodium.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/admission_policy.h"
#include "daemon/cluster/cluster_priv.h"

struct admission {
	struct cluster *cluster;
	struct transport_req *req;
	struct msg_join join;
	uint64_t predecessor; /* 0 = none */
};

void peer_describe(struct cluster *cl, struct msg_joined *j)
{
	struct node_view v;
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);

	memcpy(j->cluster, cl->cluster_id, sizeof(j->cluster));
	v = node_view(cl->opts.node);
	j->leader_id = v.leader_id;
	j->index = v.commit_index;
	for (size_t i = 0; i < n; i++) {
		const struct peer_entry *e =
		    cluster_find_peer(cl, members[i].id);
		struct msg_peer *out = &j->peers[j->npeers++];
		const char *address = e ? e->address : "";

		if (members[i].id == cl->opts.id)
			address = cl->advertise;
		if (!*address)
			address = members[i].address;
		out->id = members[i].id;
		out->role = members[i].role;
		(void)snprintf(
		    out->address, sizeof(out->address), "%s", address);
	}
}

static void admission_end(int err, const char *text, void *arg)
{
	struct admission *a = arg;
	struct msg_joined *j = tally_new(struct msg_joined);
	struct tally_buf body;

	if (err || a->cluster->is_stopped) {
		cluster_reply_text(a->req, err ? err : TALLY_EAGAIN, text);
	} else {
		tally_log_event(TALLY_LOG_INFO, "member_added",
		    "admitted a new node", F_U64("node_id", a->join.id),
		    F_STR("name", a->join.name),
		    F_STR("address", a->join.address), F_END);
		peer_describe(a->cluster, j);
		tally_buf_init(&body, MSG_STATUS_MAX);
		msg_joined_encode(j, &body);
		cluster_reply(a->req, &body);
	}
	free(j);
	free(a);
}

static void on_removed(int err, const char *text, void *arg)
{
	/* The node should retry: the quorum or the chunks may return. */
	admission_end(err ? TALLY_EBUSY : 0, text, arg);
}

static void on_added(int err, const char *text, void *arg)
{
	struct admission *a = arg;
	const struct msg_member old = {.verb = MSG_REMOVE,
	    .id = a->predecessor,
	    .has_heir = a->join.was_member};

	if (err || !a->predecessor || a->cluster->is_stopped)
		admission_end(err, text, a);
	else
		cluster_change_member(a->cluster, &old, on_removed, a);
}

static void admission_add(struct admission *a)
{
	struct msg_member m = {.verb = MSG_ADD,
	    .role = MSG_ROLE_SPARE,
	    .id = a->join.id,
	    .replaces = a->predecessor};

	if (a->predecessor)
		tally_log(TALLY_LOG_INFO,
		    "replacing a member that lost its data",
		    F_STR("name", a->join.name),
		    F_U64("old_id", a->predecessor), F_U64("new_id", m.id),
		    F_END);
	memcpy(m.address, a->join.address, sizeof(m.address));
	memcpy(m.name, a->join.name, sizeof(m.name));
	cluster_change_member(a->cluster, &m, on_added, a);
}

static enum admission_liveness admission_liveness(
    struct cluster *cl, uint64_t id, uint64_t uptime_ms)
{
	const struct peer_entry *e = cluster_get_peer(cl, id);

	/* A member that has responded since the joining process started is
	 * another process. Only a failure to connect counts as evidence that it
	 * is dead; a member that is merely silent may be slow. */
	if (!e || cluster_is_concurrent(e, uptime_ms))
		return ADMISSION_RUNNING;
	if (e->is_disconnected &&
	    tally_clock_mono_ms() - (e->seen_ms ? e->seen_ms : e->since_ms) >=
		PEER_LOST_MS)
		return ADMISSION_DEAD;
	return ADMISSION_UNKNOWN;
}

/* Translate a verdict for the joining node. old describes the predecessor.
 * TALLY_EBUSY makes it retry, and TALLY_EEXIST retry with another id. */
static int admission_explain(const struct admission_decision *d,
    const struct peer_info *old, struct tally_errmsg *msg)
{
	static const char *const what[MATCHES] = {"id", "name", "address"};

	switch (d->verdict) {
	case ADMISSION_ADMIT:
		break;
	case ADMISSION_NEW_ID:
		return tally_fail(msg, TALLY_EEXIST,
		    "a node that lost its log needs a new id");
	case ADMISSION_WAIT_FOR_DEAD:
		return tally_fail(msg, TALLY_EBUSY,
		    "checking that member %" PRIu64
		    ", which has the same %s, is dead",
		    old->id, what[d->match]);
	case ADMISSION_WAIT_FOR_LOG:
		return tally_fail(msg, TALLY_EBUSY,
		    "the leader lacks writes that this node has applied; "
		    "if this persists, a majority has lost data");
	case ADMISSION_DUPLICATE:
		return tally_fail(msg, TALLY_EMEMBER,
		    "member %" PRIu64
		    " (%s at %s) is running and has the same %s; stop it, or give this node its own %s",
		    old->id, old->name, old->address, what[d->match],
		    what[d->match]);
	case ADMISSION_REMOVED:
		return tally_fail(msg, TALLY_EMEMBER,
		    "this node was removed from the cluster; "
		    "to add it again, start it with an empty data directory and --join");
	case ADMISSION_CONFLICT:
		return tally_fail(msg, TALLY_EPRECOND,
		    "the cluster lacks writes that this node has applied");
	}
	return 0;
}

/* Decide on a->join. Sets a->predecessor, and *out_must_add. */
static int admission_check(
    struct admission *a, bool *out_must_add, struct tally_errmsg *msg)
{
	struct admission_member members[MSG_MEMBERS_MAX];
	struct peer_info infos[MSG_MEMBERS_MAX];
	const struct msg_join *j = &a->join;
	struct cluster *cl = a->cluster;
	const struct admission_facts f = {.join = j,
	    .relation = apply_relate(cl->opts.apply, j->committed),
	    .members = members,
	    .nmembers = cluster_members(cl, infos)};
	struct admission_decision d;

	if (cl->format < j->format_min || cl->format > j->format_max)
		return tally_fail(msg, TALLY_EVERSION,
		    "tallyd %s reads formats %" PRIu32 " to %" PRIu32
		    ", but this cluster writes format %" PRIu32 "; %s",
		    j->version, j->format_min, j->format_max, cl->format,
		    cl->format > j->format_max ? "install a newer version"
					       : "upgrade the cluster first");
	for (size_t i = 0; i < f.nmembers; i++) {
		const struct peer_info *m = &infos[i];

		members[i] = (struct admission_member){.id = m->id,
		    .replaces = m->replaces,
		    .role = m->role,
		    .liveness = admission_liveness(cl, m->id, j->uptime_ms),
		    .has_same_name = *j->name && strcmp(m->name, j->name) == 0,
		    .has_same_address = strcmp(m->address, j->address) == 0};
	}
	d = admission_decide(&f);
	*out_must_add = d.must_add;
	a->predecessor = d.predecessor ? d.predecessor->id : 0;
	return admission_explain(
	    &d, &infos[d.predecessor ? d.predecessor - members : 0], msg);
}

static void admission_begin(
    struct cluster *cl, struct transport_req *r, const struct msg_join *j)
{
	struct admission *a = tally_new(struct admission);
	struct tally_errmsg msg = {""};
	bool must_add = false;
	int err;

	*a = (struct admission){.cluster = cl, .req = r, .join = *j};
	err = admission_check(a, &must_add, &msg);
	if (err && err != TALLY_EBUSY && err != TALLY_EEXIST)
		tally_log(TALLY_LOG_WARN, "refused a join request",
		    F_U64("node_id", j->id), F_STR("address", j->address),
		    F_STR("reason", msg.text), F_END);
	if (!err && must_add)
		admission_add(a);
	else
		on_added(err, msg.text, a);
}

static void on_cancelled(int err, const char *text, void *arg)
{
	struct cluster *cl = arg;

	(void)err, (void)text; /* a later tick tries again */
	tally_assert(cl->cancelled_id);
	cl->cancelled_id = 0;
}

/* e may be NULL. */
static bool is_running_member(const struct peer_entry *e)
{
	return e && e->is_member && !e->is_disconnected &&
	       cluster_is_concurrent(e, PEER_LOST_MS);
}

/* Otherwise the node could use that spare to return after its removal. */
void cluster_admission_tick(struct cluster *cl)
{
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);
	uint64_t term;

	if (!node_leads(cl->opts.node, &term))
		return;
	for (size_t i = 0; i < n && !cl->cancelled_id; i++) {
		const struct peer_entry *old =
		    cluster_find_peer(cl, members[i].replaces);
		const struct msg_member m = {
		    .verb = MSG_REMOVE, .id = members[i].id};
		const bool has_returned = members[i].replaces == cl->opts.id ||
					  is_running_member(old);

		if (members[i].role != MSG_ROLE_SPARE || !has_returned)
			continue;
		cl->cancelled_id = m.id;
		cluster_change_member(cl, &m, on_cancelled, cl);
	}
}

static void on_relayed(int err, struct tally_bytes body, void *arg)
{
	transport_reply(arg, err, body);
}

static void admission_relay(
    struct cluster *cl, struct transport_req *r, const struct msg_join *j)
{
	struct cluster_request request = {.id = cluster_leader(cl),
	    .type = MSG_JOIN,
	    .timeout_ms = CLUSTER_JOIN_CALL_MS,
	    .cb = on_relayed,
	    .arg = r};
	struct tally_buf body = tally_buf(MSG_STATUS_MAX);

	/* Relay only once: two nodes may each consider the other the leader. */
	if (request.id == 0 || request.id == cl->opts.id ||
	    (!r->is_guest && r->peer_id != j->id)) {
		cluster_reply_text(r, TALLY_ENOQUORUM,
		    "the cluster has no leader at the moment; "
		    "if a majority is permanently lost, see `tally recover`");
		return;
	}
	msg_join_encode(j, &body);
	cluster_call(cl, &request, &body);
}

void cluster_on_join(struct cluster *cl, struct transport_req *r)
{
	char address[MSG_ADDRESS_MAX + 1];
	struct node_view v;
	struct msg_join j;
	int err = msg_join_decode(r->body, &j);

	if (err) {
		cluster_reply_text(r, err, "malformed join request");
		return;
	}
	peer_full_address(r->from, j.address, address);
	memcpy(j.address, address, sizeof(j.address));
	v = node_view(cl->opts.node);
	if (cl->state.origin == CLUSTER_SUPERSEDED)
		cluster_reply_text(
		    r, TALLY_EAGAIN, "the node is out of service");
	else if (!sodium_is_zero(j.cluster, MSG_CLUSTER_LEN) &&
		 memcmp(j.cluster, cl->cluster_id, MSG_CLUSTER_LEN) != 0)
		cluster_reply_text(r, TALLY_EBUSY,
		    "this is another cluster; joining it requires a new data directory");
	else if (v.is_leader && (!v.ready || node_leaving(cl->opts.node)))
		cluster_reply_text(r, TALLY_EBUSY,
		    "the leader is waiting for a majority to confirm the membership");
	else if (v.is_leader)
		admission_begin(cl, r, &j);
	else
		admission_relay(cl, r, &j);
}
