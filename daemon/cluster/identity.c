// SPDX-License-Identifier: Apache-2.0
/*
 * Detection of clones and of clusters bootstrapped by mistake.
 *
 * Raft messages go to one address per node id. That address changes only after
 * it has stopped working, so a clone receives no entries and no vote requests
 * while the original is reachable. The clone is refused and exits.
 *
 * Members send an invitation to the address of each member that they cannot
 * connect to. A wiped node that receives one before bootstrapping joins instead
 * (discovery.c). One that has already bootstrapped is superseded: it stops
 * serving, and rejoins by itself only if that discards no write. A node that
 * its own cluster invites under another id runs on an outdated copy of its
 * directory, and rejoins like a corrupt one.
 *
 * The states are those of enum cluster_origin. Only a cluster that has never
 * had enough voters can be superseded, so an invitation cannot stop one that is
 * established; that only raises an alarm. But a sole voter exits when its
 * standby replies that it has taken over, as both would accept writes.
 *
 * A sole voter that starts cannot know whether that has happened. It therefore
 * accepts no write, and confirms no read, until each standby has responded as a
 * member. A standby that is dead must not stop it, so that wait is limited.
 */
#include <config.h>

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/util/alarm.h"

enum {
	IDENTITY_ALARM_MS =
	    60000, /* an alarm outlasts its last cause this long */
	IDENTITY_SETTLE_MS =
	    2000, /* for writes accepted before the invitation */
	IDENTITY_STANDBY_MS = 30000,
};

/* --- clones */

bool cluster_is_concurrent(const struct peer_entry *e, uint64_t uptime_ms)
{
	return e->confirmed_ms &&
	       (uint64_t)(tally_clock_mono_ms() - e->confirmed_ms) < uptime_ms;
}

bool cluster_identity_check(struct cluster *cl, struct transport_req *r,
    const struct msg_status *m, const char *address)
{
	const struct peer_entry *e = cluster_find_peer(cl, r->peer_id);
	struct tally_errmsg msg;

	/* No process is known to respond under this id, so there is nothing to
	 * protect. */
	if (!e || !*e->address || e->is_disconnected)
		return true;
	/* The sender is that process. */
	if (e->stamp == m->stamp ||
	    (!e->confirmed_ms && strcmp(e->address, address) == 0))
		return true;
	if (!cluster_is_concurrent(e, m->uptime_ms)) {
		/* The next poll shows whether it has restarted. */
		cluster_reply_text(
		    r, TALLY_EBUSY, "verifying the node's identity");
		return false;
	}
	cl->clone_ms = tally_clock_mono_ms();
	alarm_raise(ALARM_CLONE,
	    "refused a clone at %s of node %" PRIu64 ", which is running at %s",
	    address, e->id, e->address);
	(void)tally_fail(&msg, TALLY_EMEMBER,
	    "node %" PRIu64 " is already running at %s, so this is a clone; "
	    "to add a node, use a new data directory and --join",
	    e->id, e->address);
	cluster_reply_text(r, TALLY_EMEMBER, msg.text);
	return false;
}

/* --- takeovers */

/* Return true if this node is the only voter, and one of its standbys has not
 * responded since the start. */
static bool identity_misses_standby(struct cluster *cl)
{
	const struct node_view v = node_view(cl->opts.node);
	struct node_member members[MSG_MEMBERS_MAX];
	const size_t n = node_members(cl->opts.node, members, MSG_MEMBERS_MAX);

	if (!v.is_voter || v.voters != 1)
		return false;
	for (size_t i = 0; i < n; i++) {
		const struct peer_entry *e =
		    cluster_find_peer(cl, members[i].id);

		if (members[i].role != MSG_ROLE_STANDBY)
			continue;
		if (!e || !e->confirmed_ms)
			return true;
	}
	return false;
}

void cluster_identity_start(struct cluster *cl)
{
	cl->awaits_standby = identity_misses_standby(cl);
}

static void identity_standby_tick(struct cluster *cl, int64_t now_ms)
{
	if (identity_misses_standby(cl)) {
		if (now_ms - cl->start_ms < IDENTITY_STANDBY_MS)
			return;
		tally_log(TALLY_LOG_WARN,
		    "a standby has not responded; accepting writes, which are lost if it has taken over",
		    F_END);
	}
	cl->awaits_standby = false;
	cluster_on_state(cl);
}

/* --- invitations */

/* An invitation is repeated after every failed poll, so other errors are
 * ignored. Several voters prevail over one node that was recovered. */
static void on_invited(int err, struct tally_bytes body, void *arg)
{
	struct cluster *cl = arg;

	(void)body;
	if (err == TALLY_EMEMBER && !cl->is_stopped && cl->opts.on_taken_over &&
	    node_view(cl->opts.node).voters == 1)
		cl->opts.on_taken_over();
}

void cluster_invite(struct cluster *cl, const struct peer_entry *e)
{
	struct transport_call call = {.address = e->address,
	    .is_anonymous = true,
	    .type = MSG_INVITE,
	    .timeout_ms = PEER_CALL_MS,
	    .cb = on_invited,
	    .arg = cl};
	struct msg_joined *cluster;
	struct tally_buf body = tally_buf(MSG_STATUS_MAX);

	/* A spare's address may be an operator's typing error. */
	if (!e->is_member || e->role == MSG_ROLE_SPARE || !*e->address ||
	    cl->state.listing == CLUSTER_REMOVED)
		return;
	cluster = tally_new(struct msg_joined);
	peer_describe(cl, cluster);
	msg_joined_encode(cluster, &body);
	call.body = tally_buf_bytes(&body);
	transport_call(cl->opts.transport, &call);
	tally_buf_fini(&body);
	free(cluster);
}

int cluster_invite_decode(const struct transport_req *r, struct msg_joined *out)
{
	int err = msg_joined_decode(r->body, out);

	for (uint32_t i = 0; !err && i < out->npeers; i++) {
		struct msg_peer sent = out->peers[i];

		peer_full_address(r->from, sent.address, out->peers[i].address);
	}
	return err;
}

static void identity_supersede(
    struct cluster *cl, const struct msg_joined *older)
{
	struct peer_saved saved = {.is_superseded = true};

	peer_saved_init(&saved, cl->opts.id, older);
	peer_file_post(cl->file, &saved);
	cl->invited_ms = tally_clock_mono_ms();
	(void)cluster_set_origin(cl, CLUSTER_SUPERSEDED);
}

/* Return true if a newer configuration of this cluster has another member at
 * this node's address. */
static bool identity_is_replaced(
    struct cluster *cl, const struct msg_joined *newer)
{
	const struct node_view v = node_view(cl->opts.node);

	if (cluster_is_joining(&cl->state) || !newer->leader_id ||
	    newer->index <= v.last_index ||
	    memcmp(newer->cluster, cl->cluster_id, MSG_CLUSTER_LEN) != 0)
		return false;
	for (uint32_t i = 0; i < newer->npeers; i++)
		if (newer->peers[i].id == cl->opts.id)
			return false;
	return true;
}

void cluster_on_invite(struct cluster *cl, struct transport_req *r)
{
	struct msg_joined *other = tally_new(struct msg_joined);
	int err = cluster_invite_decode(r, other);
	bool is_news =
	    !err && cl->state.origin != CLUSTER_SUPERSEDED &&
	    memcmp(other->cluster, cl->cluster_id, MSG_CLUSTER_LEN) != 0;

	if (is_news && cluster_is_new(&cl->state)) {
		identity_supersede(cl, other);
	} else if (is_news && other->leader_id) {
		/* This cluster was restored, recovered or has grown, so only an
		 * operator can choose between the two. */
		cl->invited_ms = tally_clock_mono_ms();
		alarm_raise(ALARM_OTHER_CLUSTER,
		    "another running cluster, with a node at %s, lists this node's address as a member",
		    r->from);
	} else if (!err && cl->opts.restart &&
		   identity_is_replaced(cl, other)) {
		cl->opts.restart(RESTART_OUTDATED,
		    "the data directory is an outdated copy: this node has had another id since");
	}
	if (is_news &&
	    !memcmp(other->cluster, cl->opts.predecessor, MSG_CLUSTER_LEN))
		err = TALLY_EMEMBER;
	cluster_reply_text(r, err, "");
	free(other);
}

/* Only a new cluster can have been bootstrapped by mistake. For any other node,
 * the secret matters only as a possible reason why it has no leader. */
void cluster_on_foreign_member(struct cluster *cl, const char *from)
{
	if (cl->is_stopped || cl->state.origin == CLUSTER_SUPERSEDED)
		return;
	if (!cluster_is_new(&cl->state)) {
		cl->stranger_ms = tally_clock_mono_ms();
		if (!cluster_leader(cl) &&
		    cl->stranger_ms - cl->start_ms >= PEER_LOST_MS)
			alarm_raise(ALARM_OTHER_SECRET,
			    "a node at %s, which claims to be a member, has another secret",
			    from);
		return;
	}
	cl->invited_ms = tally_clock_mono_ms();
	alarm_raise(ALARM_OTHER_CLUSTER,
	    "a node at %s, which has another secret, claims that this node's address belongs to a member of its cluster",
	    from);
}

static void identity_superseded_tick(
    struct cluster *cl, const struct node_view *v, int64_t now_ms)
{
	static const char reason[] =
	    "this node bootstrapped a new cluster at the address of a member of an older one, "
	    "and has stopped serving";
	struct peer_saved saved;

	alarm_raise(ALARM_SUPERSEDED, "%s", reason);
	if (!cl->opts.restart || !v->ready ||
	    now_ms - cl->invited_ms < IDENTITY_SETTLE_MS)
		return;
	/* Rejoining discards the store. That is harmless only if every entry
	 * has been applied, and none of them has created a revision. */
	if (apply_visible(cl->opts.apply) < v->last_index ||
	    apply_visible_revision(cl->opts.apply))
		return;
	/* The next start depends on the file. */
	peer_file_read(cl->opts.data_dir, &saved);
	if (saved.is_superseded)
		cl->opts.restart(RESTART_OUTDATED, reason);
}

void cluster_identity_tick(struct cluster *cl, int64_t now_ms)
{
	const struct node_view v = node_view(cl->opts.node);

	if (cl->state.origin == CLUSTER_SUPERSEDED)
		identity_superseded_tick(cl, &v, now_ms);
	if (cl->awaits_standby)
		identity_standby_tick(cl, now_ms);
	if (now_ms - cl->clone_ms >= IDENTITY_ALARM_MS)
		alarm_clear(ALARM_CLONE);
	if (now_ms - cl->invited_ms >= IDENTITY_ALARM_MS)
		alarm_clear(ALARM_OTHER_CLUSTER);
	if (cluster_leader(cl) || now_ms - cl->stranger_ms >= IDENTITY_ALARM_MS)
		alarm_clear(ALARM_OTHER_SECRET);
	if (cluster_is_new(&cl->state) && v.voters > 1 &&
	    2 * v.voters > cl->opts.bootstrap_expect)
		(void)cluster_set_origin(cl, CLUSTER_ESTABLISHED);
}
