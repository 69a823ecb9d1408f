// SPDX-License-Identifier: Apache-2.0
/*
 * The leader's side of a join.
 *
 * A node that lost its log has forgotten its votes and acknowledgements, so it
 * always returns under a new id. The leader identifies its predecessor by id,
 * name or address, checks that it is dead, and removes it before adding the new
 * node. Both steps are ordinary membership changes that need a quorum.
 */
#include <config.h>

#include <sodium.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/peer_priv.h"

struct admission {
	struct peer *peer;
	struct transport_req *req;
	struct msg_join join;
};

/* Ways to identify a predecessor, strongest first. */
enum admission_match { MATCH_ID, MATCH_NAME, MATCH_ADDRESS, MATCHES };

void peer_describe(struct peer *p, struct msg_joined *j)
{
	struct node_view v;
	struct node_member members[MSG_MEMBERS_MAX];
	size_t n = node_members(p->opts.node, members, MSG_MEMBERS_MAX);

	memcpy(j->cluster, p->cluster, sizeof(j->cluster));
	node_view(p->opts.node, &v);
	j->leader_id = v.leader_id;
	j->index = v.commit_index;
	for (size_t i = 0; i < n; i++) {
		const struct peer_entry *e = peer_find(p, members[i].id);
		struct msg_peer *out = &j->peers[j->npeers++];
		const char *address = e ? e->address : "";

		if (members[i].id == p->opts.id)
			address = p->advertise;
		if (!*address)
			address = members[i].address;
		out->id = members[i].id;
		out->role = members[i].role;
		(void)snprintf(
		    out->address, sizeof(out->address), "%s", address);
	}
}

static void on_added(int err, const char *text, void *arg)
{
	struct admission *a = arg;
	struct msg_joined *j = tally_new(struct msg_joined);
	struct tally_buf body;

	if (err || a->peer->is_stopped) {
		peer_reply_text(a->req, err ? err : TALLY_EAGAIN, text);
	} else {
		tally_log_event(TALLY_LOG_INFO, "member_added",
		    "admitted a new node", F_U64("node_id", a->join.id),
		    F_STR("name", a->join.name),
		    F_STR("address", a->join.address), F_END);
		peer_describe(a->peer, j);
		tally_buf_init(&body, MSG_STATUS_MAX);
		msg_joined_encode(j, &body);
		peer_reply(a->req, &body);
	}
	free(j);
	free(a);
}

static void admission_add(struct admission *a)
{
	struct msg_member m = {
	    .verb = MSG_ADD, .role = MSG_ROLE_SPARE, .id = a->join.id};

	memcpy(m.address, a->join.address, sizeof(m.address));
	memcpy(m.name, a->join.name, sizeof(m.name));
	peer_member(a->peer, &m, on_added, a);
}

static void on_removed(int err, const char *text, void *arg)
{
	struct admission *a = arg;

	/* The node should retry: the quorum may return. */
	if (err || a->peer->is_stopped)
		on_added(TALLY_EBUSY, text, a);
	else
		admission_add(a);
}

static bool admission_matches(const struct msg_join *j,
    const struct peer_info *m, enum admission_match by)
{
	if (by == MATCH_ID)
		return m->id == j->id || m->id == j->replaces;
	if (by == MATCH_NAME)
		return *j->name && strcmp(m->name, j->name) == 0;
	/* A node with a name of its own may just have inherited the address. */
	return !j->is_name_configured && strcmp(m->address, j->address) == 0;
}

/* Return the only member that matches, or NULL. */
static const struct peer_info *admission_find(const struct msg_join *j,
    const struct peer_info *members, size_t n, enum admission_match by)
{
	const struct peer_info *found = NULL;

	for (size_t i = 0; i < n; i++) {
		if (!admission_matches(j, &members[i], by))
			continue;
		if (found)
			return NULL;
		found = &members[i];
	}
	return found;
}

/* Set *out_id to the dead member that j replaces, if any. Fails with
 * TALLY_EMEMBER if that member is running, or TALLY_EBUSY if it may be. */
static int admission_predecessor(struct peer *p, const struct msg_join *j,
    const struct peer_info *members, size_t n, uint64_t *out_id,
    struct tally_errmsg *msg)
{
	static const char *const what[MATCHES] = {"id", "name", "address"};

	for (enum admission_match by = 0; by < MATCHES; by++) {
		const struct peer_info *m = admission_find(j, members, n, by);
		const struct peer_entry *e = m ? peer_get(p, m->id) : NULL;

		if (!m)
			continue;
		if (!e || peer_is_concurrent(e, j->uptime_ms)) {
			/* Machines may share a host name. */
			if (by == MATCH_NAME && !j->is_name_configured)
				continue;
			return tally_fail(msg, TALLY_EMEMBER,
			    "member %" PRIu64
			    " (%s at %s) is running and has the same %s; stop "
			    "it, or give this node its own %s",
			    m->id, m->name, m->address, what[by], what[by]);
		}
		if (!e->is_disconnected ||
		    tally_clock_mono_ms() -
			    (e->seen_ms ? e->seen_ms : e->since_ms) <
			PEER_LOST_MS)
			return tally_fail(msg, TALLY_EBUSY,
			    "checking that member %" PRIu64
			    ", which has the same %s, is dead",
			    m->id, what[by]);
		*out_id = m->id;
		break;
	}
	return 0;
}

/* Set *out_id to j->id if the node is already admitted, or to its predecessor.
 * TALLY_EEXIST makes the node retry with a random id. */
static int admission_check(struct peer *p, const struct msg_join *j,
    uint64_t *out_id, struct tally_errmsg *msg)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	size_t n = peer_members(p, members, MSG_MEMBERS_MAX);
	int err;

	if (j->format_max < p->format)
		return tally_fail(msg, TALLY_EVERSION,
		    "tallyd %s reads formats up to %" PRIu32
		    ", but this cluster writes format %" PRIu32
		    "; install a newer version",
		    j->version, j->format_max, p->format);
	for (size_t i = 0; i < n; i++) {
		if (members[i].id == j->id &&
		    (members[i].role == MSG_ROLE_SPARE || !j->is_empty)) {
			*out_id = j->id;
			return 0;
		}
	}
	if (!j->is_empty)
		return 0;
	err = admission_predecessor(p, j, members, n, out_id, msg);
	if (!err && *out_id && (*out_id == j->id || j->is_id_configured))
		return tally_fail(msg, TALLY_EEXIST,
		    "a node that lost its log needs a new id");
	return err;
}

static void admission_begin(
    struct peer *p, struct transport_req *r, const struct msg_join *j)
{
	struct admission *a = tally_new(struct admission);
	struct msg_member old = {.verb = MSG_REMOVE};
	struct tally_errmsg msg = {""};
	int err = admission_check(p, j, &old.id, &msg);

	*a = (struct admission){.peer = p, .req = r, .join = *j};
	if (err == TALLY_EMEMBER || err == TALLY_EVERSION)
		tally_log(TALLY_LOG_WARN, "refused a join request",
		    F_U64("node_id", j->id), F_STR("address", j->address),
		    F_STR("reason", msg.text), F_END);
	if (err || old.id == j->id) {
		on_added(err, msg.text, a);
	} else if (old.id) {
		tally_log(TALLY_LOG_INFO,
		    "replacing a member that lost its data",
		    F_STR("name", j->name), F_U64("old_id", old.id),
		    F_U64("new_id", j->id), F_END);
		peer_member(p, &old, on_removed, a);
	} else {
		admission_add(a);
	}
}

static void on_relayed(int err, struct tally_bytes body, void *arg)
{
	transport_reply(arg, err, body);
}

static void admission_relay(
    struct peer *p, struct transport_req *r, const struct msg_join *j)
{
	struct peer_request request = {.id = peer_leader(p),
	    .type = MSG_JOIN,
	    .timeout_ms = PEER_JOIN_CALL_MS,
	    .cb = on_relayed,
	    .arg = r};
	struct tally_buf body;

	/* Relay only once: two nodes may each consider the other the leader. */
	if (request.id == 0 || request.id == p->opts.id ||
	    (!r->is_guest && r->peer_id != j->id)) {
		peer_reply_text(r, TALLY_ENOQUORUM,
		    "the cluster has no leader at the moment; if a majority is "
		    "permanently lost, see `tally recover`");
		return;
	}
	tally_buf_init(&body, MSG_STATUS_MAX);
	msg_join_encode(j, &body);
	peer_call(p, &request, &body);
}

void peer_on_join(struct peer *p, struct transport_req *r)
{
	char address[MSG_ADDRESS_MAX + 1];
	struct node_view v;
	struct msg_join j;
	int err = msg_join_decode(r->body, &j);

	if (err) {
		peer_reply_text(r, err, "malformed join request");
		return;
	}
	peer_full_address(r->from, j.address, address);
	memcpy(j.address, address, sizeof(j.address));
	node_view(p->opts.node, &v);
	if (p->is_superseded)
		peer_reply_text(r, TALLY_EAGAIN, "the node is out of service");
	else if (!sodium_is_zero(j.cluster, MSG_CLUSTER_LEN) &&
		 memcmp(j.cluster, p->cluster, MSG_CLUSTER_LEN) != 0)
		peer_reply_text(r, TALLY_EBUSY,
		    "this is another cluster; joining it requires a new data "
		    "directory");
	else if (v.is_leader)
		admission_begin(p, r, &j);
	else
		admission_relay(p, r, &j);
}
