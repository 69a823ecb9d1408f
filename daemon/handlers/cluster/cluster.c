// SPDX-License-Identifier: Apache-2.0
/* Cluster membership and leadership. cluster_change_member forwards changes to
 * the leader. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <inttypes.h>
#include <stdio.h>

#include "daemon/status/status.h"

/* The choices of "verb" in OP(member). */
enum verb { VERB_ADD, VERB_PROMOTE, VERB_DEMOTE, VERB_REMOVE };

static int check_started(struct request *r)
{
	return r->host->parts.node
		   ? 0
		   : host_check_serving(r->host, TALLY_EAGAIN, &r->msg);
}

int handle_cluster(struct request *r)
{
	int err = check_started(r);

	if (err)
		return err;
	status_put_cluster(status_gather(r->host, STATUS_VERDICT, NULL,
			       request_may_administer(r), &r->arena),
	    &r->out);
	return reply_json(r);
}

int handle_leader_show(struct request *r)
{
	const struct status *s;
	int err = check_started(r);

	if (err)
		return err;
	s = status_gather(r->host, STATUS_READINESS, NULL, false, &r->arena);
	json_u64_str(reply_begin(r), "leader", s->node.leader_id);
	json_u64(&r->json, "term", s->node.term);
	json_u64_str(&r->json, "self", s->node.id);
	json_str(&r->json, "address", s->leader->info.address);
	json_str(&r->json, "name", s->leader->info.name);
	return reply_json_line(r);
}

/* --- Changes */

/* In the arena of its request. */
struct change {
	struct task done;
	struct request *request;
	struct msg_member member;
	int (*respond)(struct request *r, int err); /* the text is in r->msg */
	int err;
};

static int respond_with_message(struct request *r, int err)
{
	if (err)
		return err;
	json_str(reply_begin(r), "status", "ok");
	return reply_message(r);
}

static void on_changed(struct task *task)
{
	struct change *c = list_of(task, struct change, done);

	request_finish(c->request, c->respond(c->request, c->err));
}

/* Runs on the peer thread, which owns the request's msg meanwhile. */
static void on_peer_result(int err, const char *text, void *arg)
{
	struct change *c = arg;

	c->err = request_fail(c->request, err, "%s", text ? text : "");
	host_post(c->request->host, &c->done);
}

static int change_submit(struct change *c)
{
	c->done.run = on_changed;
	cluster_change_member(request_ref(c->request)->host->parts.cluster,
	    &c->member, on_peer_result, c);
	return 0;
}

static int change_new(struct request *r, struct change **out)
{
	int err = check_started(r);

	if (!err && !r->host->parts.cluster)
		err = request_fail(r, TALLY_EMEMBER,
		    "this node has no peers; start it with --listen-peer");
	*out = arena_alloc(&r->arena, sizeof(**out));
	(*out)->request = r;
	(*out)->respond = respond_with_message;
	return err ? err : host_check_serving(r->host, TALLY_EMEMBER, &r->msg);
}

static void set_addition(struct msg_member *m, uint64_t id, const char *address)
{
	m->verb = MSG_ADD;
	m->role = MSG_ROLE_SPARE;
	m->id = id;
	(void)snprintf(m->address, sizeof(m->address), "%s", address);
}

static int promote(
    struct request *r, const struct peer_info *info, struct msg_member *m)
{
	const bool has_caught_up =
	    info->lag_entries <= CLUSTER_JOIN_NEAR &&
	    (info->state == PEER_HEALTHY || info->state == PEER_LAGGING);

	if (info->role == MSG_ROLE_VOTER)
		return request_fail(r, TALLY_EMEMBER,
		    "member %" PRIu64 " is already a voter", info->id);
	m->role =
	    info->role == MSG_ROLE_SPARE ? MSG_ROLE_STANDBY : MSG_ROLE_VOTER;
	if (m->role == MSG_ROLE_STANDBY || m->force || has_caught_up)
		return 0;
	return request_fail(r, TALLY_EMEMBER,
	    "member %" PRIu64 " is %s and %" PRIu64
	    " entries behind; it can become a voter once it has caught up",
	    info->id, peer_state_name(info->state), info->lag_entries);
}

static int demote(
    struct request *r, const struct peer_info *info, struct msg_member *m)
{
	if (info->role == MSG_ROLE_SPARE)
		return request_fail(r, TALLY_EMEMBER,
		    "member %" PRIu64 " is already a spare", info->id);
	m->role =
	    info->role == MSG_ROLE_VOTER ? MSG_ROLE_STANDBY : MSG_ROLE_SPARE;
	return 0;
}

int handle_member(struct request *r, const struct member_args *a)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	const struct peer_info *info;
	struct msg_member *m;
	struct change *c;
	int err = change_new(r, &c);

	m = &c->member;
	m->force = a->force;
	if (!err)
		err = host_find_member(r->host, a->id, &m->id, &r->msg);
	if (err)
		return err;
	if (!m->id)
		return request_fail(r, TALLY_EINVAL, "\"id\" must not be 0");
	if (a->verb == VERB_ADD) {
		if (!a->has_address)
			return request_fail(
			    r, TALLY_EINVAL, "argument \"address\" is missing");
		set_addition(m, m->id, a->address);
		return change_submit(c);
	}
	if (a->has_address)
		return request_reject(r, "address", "the verb add");
	info = peer_info_find(members, host_members(r->host, members), m->id);
	if (!info)
		return request_fail(
		    r, TALLY_ENOTFOUND, "there is no member %" PRIu64, m->id);
	m->verb = a->verb == VERB_REMOVE ? MSG_REMOVE : MSG_ASSIGN;
	if (a->verb != VERB_REMOVE)
		err = a->verb == VERB_PROMOTE ? promote(r, info, m)
					      : demote(r, info, m);
	return err ? err : change_submit(c);
}

/* As in InsiDB, success has no body and a permanent failure has status 500. */
static int respond_to_join(struct request *r, int err)
{
	if (!err)
		return reply_json(r);
	if (!*r->msg.text)
		(void)request_fail(r, err, "%s", tally_err_text(err));
	tally_fail_prefix(&r->msg, "cannot add the node");
	if (tally_err_http(err) == 503 || tally_err_http(err) == 504)
		return err;
	json_str(reply_begin(r), "error", r->msg.text);
	json_str(&r->json, "code", tally_err_name(err));
	return reply_send(r, 500, REPLY_JSON);
}

int handle_join(struct request *r, const struct join_args *a)
{
	struct change *c;
	int err = change_new(r, &c);

	set_addition(&c->member, a->id, a->address);
	c->respond = respond_to_join;
	return err ? err : change_submit(c);
}

int handle_leader_transfer(
    struct request *r, const struct leader_transfer_args *a)
{
	struct change *c;
	int err = change_new(r, &c);

	c->member.verb = MSG_TRANSFER;
	if (!err)
		err = host_find_member(
		    r->host, a->transfer, &c->member.id, &r->msg);
	return err ? err : change_submit(c);
}
