// SPDX-License-Identifier: Apache-2.0
/* Routing of membership changes to the leader, which checks them against the
 * placement of the blob chunks (coverage.h). Every change passes through here:
 * an operator's, a joining node's and the replacement of a dead member.
 *
 *     requested -> sent to the leader -> scanned -> submitted to Raft -> ended
 *
 * Raft protects only the log. The inventory keeps the chunks on a majority of
 * the voters too, and is skipped if the change cannot affect that. A change
 * moves between the peer thread, a blob worker and the Raft thread, has one
 * owner at a time, and ends exactly once, in change_end. A node that has lost
 * leadership does not pass a request on, so requests cannot circulate. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "daemon/cluster/cluster_priv.h"

enum {
	MEMBER_BODY_MAX = 512,
	/* Time for the chunks of the latest uploads to arrive. A candidate may
	 * have to fetch them. */
	MEMBER_VOTE_WAIT_MS = 3000,
	MEMBER_LEAVE_WAIT_MS = 250,
};

/* A change requested locally (cb) or by a peer (req). */
struct cluster_change {
	struct cluster *cluster;
	struct msg_member m;
	void (*cb)(int err, const char *text, void *arg);
	void *arg;
	struct transport_req *req;
	int err;
	char text[MSG_TEXT_MAX + 1];
	struct chunk_inventory inventory;
	unsigned position; /* of m.id in the inventory */
	struct coverage_decision decision;
};

static void change_set(struct cluster_change *c, int err, const char *text)
{
	c->err = err;
	(void)snprintf(c->text, sizeof(c->text), "%s", text ? text : "");
}

static void change_end(struct cluster_change *c)
{
	tally_assert(!c->req != !c->cb);
	if (!c->req)
		c->cb(c->err, c->text, c->arg);
	else
		cluster_reply_text(c->req, c->err, c->text);
	free(c);
}

static void on_change_end(void *arg)
{
	change_end(arg);
}

/* Runs on the Raft thread. */
static void on_change(int err, const char *text, void *arg)
{
	struct cluster_change *c = arg;

	change_set(c, err, text);
	if (cluster_post(c->cluster, on_change_end, c))
		return;
	change_end(c);
}

static void change_submit(struct cluster_change *c)
{
	const struct node_change n = {c->m, on_change, c};

	node_change(c->cluster->opts.node, &n);
}

/* --- the chunk check */

static bool change_is_promotion(const struct cluster_change *c)
{
	return c->m.verb == MSG_ASSIGN && c->m.role == MSG_ROLE_VOTER;
}

static void change_refuse(struct cluster_change *c)
{
	const uint64_t id = c->m.id, n = c->decision.chunks;

	c->err = TALLY_EMEMBER;
	if (c->decision.result == COVERAGE_UNKNOWN)
		(void)snprintf(c->text, sizeof(c->text),
		    "member %" PRIu64
		    " did not report which chunks of the blobs it has; it can become a voter once it responds",
		    id);
	else if (c->decision.result == COVERAGE_LAST_COPY)
		(void)snprintf(c->text, sizeof(c->text),
		    "member %" PRIu64
		    " does not respond and may have the last copy of %" PRIu64
		    " chunks of the blobs; "
		    "start it, or delete or upload again the blobs in `tally blob lost`, "
		    "or accept their loss with `tally member remove %" PRIu64
		    " --force`",
		    id, n, id);
	else if (change_is_promotion(c))
		(void)snprintf(c->text, sizeof(c->text),
		    "member %" PRIu64 " lacks %" PRIu64
		    " chunks of the blobs; it can become a voter once it has fetched them",
		    id, n);
	else
		(void)snprintf(c->text, sizeof(c->text),
		    "without member %" PRIu64 ", %" PRIu64
		    " chunks of the blobs would not be on a majority of the voters; "
		    "try again when the others are running and `tally status` shows no alarm chunk_missing",
		    id, n);
	change_end(c);
}

static void inventory_set_members(struct cluster *cl, struct chunk_inventory *s)
{
	struct node_member m[MSG_MEMBERS_MAX];

	s->n = node_members(cl->opts.node, m, MSG_MEMBERS_MAX);
	for (size_t i = 0; i < s->n; i++) {
		s->ids[i] = m[i].id;
		s->voters |= (coverage_set)(m[i].role == MSG_ROLE_VOTER) << i;
	}
}

/* A departure relies on the other members, so they must not have changed. */
static bool inventory_is_obsolete(const struct cluster_change *c)
{
	struct chunk_inventory now = {0};

	inventory_set_members(c->cluster, &now);
	return !change_is_promotion(c) &&
	       (now.voters != c->inventory.voters ||
		   memcmp(now.ids, c->inventory.ids, sizeof(now.ids)) != 0);
}

static void on_scanned(void *arg)
{
	struct cluster_change *c = arg;

	if (c->cluster->is_stopped || c->err == TALLY_EAGAIN) {
		change_set(c, TALLY_ENOQUORUM,
		    "no majority has confirmed the leader, nothing was done: try again");
	} else if (c->err) {
		(void)snprintf(c->text, sizeof(c->text),
		    "cannot list the chunks of the blobs: %s; "
		    "see `tally doctor`, or skip this check with --force",
		    tally_err_text(c->err));
	} else if (c->decision.result != COVERAGE_OK) {
		change_refuse(c);
		return;
	} else if (inventory_is_obsolete(c)) {
		change_set(c, TALLY_EBUSY,
		    "another membership change is in progress; try again");
	} else {
		change_submit(c);
		return;
	}
	change_end(c);
}

/* These two run on a blob worker. */
static bool on_inventory_result(
    struct chunk_inventory *s, const struct coverage_inventory *result)
{
	struct cluster_change *c = list_of(s, struct cluster_change, inventory);

	c->decision =
	    change_is_promotion(c)
		? coverage_may_vote(result, c->position)
		: coverage_may_leave(result, c->position, c->m.has_heir);
	return c->decision.result != COVERAGE_MISSING;
}

static void on_inventory_done(struct chunk_inventory *s, int err)
{
	struct cluster_change *c = list_of(s, struct cluster_change, inventory);

	c->err = err;
	if (cluster_post(c->cluster, on_scanned, c))
		return;
	change_set(c, TALLY_ENOQUORUM, "the node is stopping");
	change_end(c);
}

/* node_change rejects the changes of a stranger or of the last voter. */
static bool change_needs_inventory(struct cluster_change *c)
{
	struct chunk_inventory *s = &c->inventory;
	coverage_set member;

	if (c->m.force || !c->cluster->opts.inventory ||
	    (c->m.verb != MSG_ASSIGN && c->m.verb != MSG_REMOVE))
		return false;
	inventory_set_members(c->cluster, s);
	while (c->position < s->n && s->ids[c->position] != c->m.id)
		c->position++;
	if (c->position == s->n)
		return false;
	member = (coverage_set)1 << c->position;
	if (s->voters & member)
		return !change_is_promotion(c) && s->voters != member;
	return change_is_promotion(c) || c->m.verb == MSG_REMOVE;
}

/* Return the number of chunks that the member says it is still fetching. A
 * candidate asks twice per second, which must not cause an inventory
 * each time. */
static uint64_t change_backlog(const struct cluster_change *c)
{
	const struct peer_entry *e = cluster_find_peer(c->cluster, c->m.id);

	return e && e->status.has_chunk_counts &&
		       e->status.chunks_missing > e->status.chunks_lost
		   ? e->status.chunks_missing - e->status.chunks_lost
		   : 0;
}

static void change_at_leader(struct cluster_change *c)
{
	if (!change_needs_inventory(c)) {
		change_submit(c);
		return;
	}
	if (change_is_promotion(c) && change_backlog(c)) {
		c->decision = (struct coverage_decision){
		    COVERAGE_MISSING, change_backlog(c)};
		change_refuse(c);
		return;
	}
	tally_assert(c->position < c->inventory.n);
	c->inventory.retry_ms =
	    change_is_promotion(c) ? MEMBER_VOTE_WAIT_MS : MEMBER_LEAVE_WAIT_MS;
	c->inventory.on_result = on_inventory_result;
	c->inventory.on_done = on_inventory_done;
	if (c->cluster->opts.inventory(&c->inventory))
		return;
	change_set(
	    c, TALLY_EBUSY, "the leader is starting or stopping; try again");
	change_end(c);
}

/* --- local requests */

static void on_member_response(int err, struct tally_bytes body, void *arg)
{
	char text[MSG_TEXT_MAX + 1];
	struct cluster_change *c = arg;

	msg_text(body, text); /* from the leader or the transport */
	change_set(c, err, text);
	if (err == TALLY_EAGAIN) {
		c->err = TALLY_ENOQUORUM;
		(void)snprintf(c->text, sizeof(c->text),
		    "no change was made: %.400s", text);
	} else if (err == TALLY_EUNKNOWN) {
		change_set(c, err,
		    "the leader did not respond and the change may or may not be committed; "
		    "check `tally cluster members`");
	}
	change_end(c);
}

static void on_member(void *arg)
{
	struct cluster_change *c = arg;
	struct cluster *cl = c->cluster;
	struct cluster_request request = {.type = MSG_MEMBER,
	    .timeout_ms = CLUSTER_MEMBER_MS,
	    .cb = on_member_response,
	    .arg = c};
	struct tally_buf body = tally_buf(MEMBER_BODY_MAX);

	request.id = cl->is_stopped ? 0 : cluster_leader(cl);
	if (request.id == 0) {
		change_set(c, TALLY_ENOQUORUM,
		    "no leader is known, nothing was done: try again when there is one (tally cluster leader)");
		change_end(c);
		return;
	}
	if (request.id == cl->opts.id) {
		change_at_leader(c);
		return;
	}
	msg_member_encode(&c->m, &body);
	cluster_call(cl, &request, &body);
}

void cluster_change_member(struct cluster *cl, const struct msg_member *m,
    void (*cb)(int err, const char *text, void *arg), void *arg)
{
	struct cluster_change *c = tally_new(struct cluster_change);

	c->cluster = cl;
	c->m = *m;
	c->cb = cb;
	c->arg = arg;
	transport_post(cl->opts.transport, on_member, c);
}

/* --- peer requests */

void cluster_on_member(struct cluster *cl, struct transport_req *r)
{
	struct cluster_change *c;
	struct msg_member m;
	int err = msg_member_decode(r->body, &m);

	if (err) {
		cluster_reply_text(r, err, "malformed membership request");
		return;
	}
	if (!node_view(cl->opts.node).is_leader) {
		cluster_reply_text(r, TALLY_ENOQUORUM,
		    "the leader has changed, nothing was done: try again");
		return;
	}
	c = tally_new(struct cluster_change);
	c->cluster = cl;
	c->req = r;
	c->m = m;
	change_at_leader(c);
}
