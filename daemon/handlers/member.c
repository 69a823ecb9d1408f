// SPDX-License-Identifier: Apache-2.0
/*
 * Who is a member, in which role, and who leads. The changes themselves are
 * made where the leader is (peer_member); this is what is asked and told.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "daemon/handlers/blob.h"
#include "base/log.h"
#include "base/mem.h"
#include "wire/text.h"

/* A request that waits for a change. */
struct api_change {
	struct list node; /* api->changes, when it has ended */
	struct api *api;
	struct http_req *req;
	bool is_join; /* answers as GET join does */
	int err;
	char text[MSG_TEXT_MAX + 1];
};

static const char *const member_alone =
    "this node has no peers: start it with --listen-peer";

/* --- asking */

static int member_id(struct tally_bytes v, uint64_t *out)
{
	uint64_t id = 0;

	if (v.len == 0 || v.len > 20)
		return TALLY_EINVAL;
	for (size_t i = 0; i < v.len; i++) {
		unsigned digit = v.p[i] - '0';

		if (v.p[i] < '0' || v.p[i] > '9' ||
		    id > (UINT64_MAX - digit) / 10)
			return TALLY_EINVAL;
		id = id * 10 + digit;
	}
	*out = id;
	return 0;
}

/* On P. */
static void on_change(int err, const char *text, void *arg)
{
	struct api_change *c = arg;
	struct api *a = c->api;

	c->err = err;
	(void)snprintf(c->text, sizeof(c->text), "%s", text ? text : "");
	pthread_mutex_lock(&a->lock);
	list_add_tail(&a->changes, &c->node);
	pthread_mutex_unlock(&a->lock);
	(void)uv_async_send(&a->wake);
}

static void member_ask(struct api *a, struct http_req *req,
    const struct msg_member *m, bool is_join)
{
	struct api_change *c = tally_new(struct api_change);

	c->api = a;
	c->req = http_req_ref(req);
	c->is_join = is_join;
	peer_member(a->peer, m, on_change, c);
}

/* --- telling */

static void member_tell_join(
    struct api *a, struct http_req *req, int err, const char *text)
{
	struct tally_buf out;

	if (!err) {
		api_reply_json(a, req, 200, tally_bytes(NULL, 0));
		return;
	}
	tally_buf_init(&out, API_JSON_EXTRA);
	tally_buf_str(&out, "Failed to join follower: ");
	tally_buf_str(&out, *text ? text : tally_err_text(err));
	if (tally_err_http(err) == 503 || tally_err_http(err) == 504) {
		tally_buf_u8(&out, 0);
		api_reply_err(a, req, err, (const char *)out.p);
	} else {
		struct tally_buf body;

		tally_buf_init(&body, API_JSON_EXTRA);
		tally_buf_str(&body, "{");
		tally_json_member(&body, "error", tally_buf_bytes(&out));
		tally_buf_printf(
		    &body, ",\"code\":\"%s\"}", tally_err_name(err));
		api_reply_json(a, req, 500, tally_buf_bytes(&body));
		tally_buf_fini(&body);
	}
	tally_buf_fini(&out);
}

static void member_tell(
    struct api *a, struct http_req *req, int err, const char *text)
{
	struct tally_buf out;

	if (err) {
		api_reply_err(a, req, err, text);
		return;
	}
	tally_buf_init(&out, API_JSON_EXTRA);
	tally_buf_str(&out, "{\"status\":\"ok\",");
	tally_json_member(&out, "message", tally_bytes_str(text));
	tally_buf_str(&out, "}\n");
	api_reply_json(a, req, 200, tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

void api_changes_done(struct api *a)
{
	struct list done;

	list_init(&done);
	pthread_mutex_lock(&a->lock);
	list_splice_tail(&done, &a->changes);
	pthread_mutex_unlock(&a->lock);
	for (struct list *i = list_pop(&done); i; i = list_pop(&done)) {
		struct api_change *c = list_of(i, struct api_change, node);

		if (c->is_join)
			member_tell_join(a, c->req, c->err, c->text);
		else
			member_tell(a, c->req, c->err, c->text);
		http_req_unref(c->req);
		free(c);
	}
}

/* Can members be changed here at all? Else says why. */
static bool member_can(struct api *a, struct http_req *req)
{
	if (!a->node)
		api_reply_err(a, req, TALLY_EAGAIN, api_starting(a));
	else if (!a->peer)
		api_reply_err(a, req, TALLY_EMEMBER, member_alone);
	else if (a->out_of_service)
		api_reply_err(a, req, TALLY_EMEMBER, a->out_of_service);
	else
		return true;
	return false;
}

/* --- routes */

/* The way of another system (its followers are members here, too). */
void api_join(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct msg_member m = {.verb = MSG_ADD, .role = MSG_ROLE_SPARE};

	if (!in->path.len || !in->name.len) {
		api_reply_err(a, req, TALLY_EINVAL,
		    "Missing followerId or followerAddr parameters");
		return;
	}
	if (member_id(api_bytes(&in->path), &m.id) || m.id == 0 ||
	    in->name.len > MSG_ADDRESS_MAX ||
	    memchr(in->name.p, 0, in->name.len)) {
		api_reply_err(a, req, TALLY_EINVAL,
		    "followerId must be a decimal number, followerAddr "
		    "HOST:PORT");
		return;
	}
	if (!member_can(a, req))
		return;
	memcpy(m.address, in->name.p, in->name.len);
	member_ask(a, req, &m, true);
}

void api_member_list(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	api_cluster(a, req, in);
}

static const struct peer_info *member_find(
    const struct peer_info *list, size_t n, uint64_t id)
{
	for (size_t i = 0; i < n; i++)
		if (list[i].id == id)
			return &list[i];
	return NULL;
}

/* The next role up: a standby must be near enough to become a voter. */
static int member_promote(const struct peer_info *i, bool force,
    enum msg_role *out, struct tally_errmsg *msg)
{
	switch (i->role) {
	case MSG_ROLE_SPARE:
		*out = MSG_ROLE_STANDBY;
		return 0;
	case MSG_ROLE_STANDBY:
		*out = MSG_ROLE_VOTER;
		if (force ||
		    (i->lag_entries <= PEER_JOIN_NEAR &&
			(i->state == PEER_HEALTHY || i->state == PEER_LAGGING)))
			return 0;
		return tally_fail(msg, TALLY_EMEMBER,
		    "member %" PRIu64 " is %s, %" PRIu64
		    " entries behind: it can be a voter when it has caught up",
		    i->id, peer_state_name(i->state), i->lag_entries);
	case MSG_ROLE_VOTER:
		break;
	}
	return tally_fail(
	    msg, TALLY_EMEMBER, "member %" PRIu64 " is a voter already", i->id);
}

static int member_demote(
    const struct peer_info *i, enum msg_role *out, struct tally_errmsg *msg)
{
	if (i->role == MSG_ROLE_SPARE)
		return tally_fail(msg, TALLY_EMEMBER,
		    "member %" PRIu64 " is a spare already", i->id);
	*out = i->role == MSG_ROLE_VOTER ? MSG_ROLE_STANDBY : MSG_ROLE_SPARE;
	return 0;
}

/* A word to what is to be done with a member. */
static int member_verb(struct api *a, const char *verb, struct msg_member *m,
    struct tally_errmsg *msg)
{
	struct peer_info list[MSG_MEMBERS_MAX];
	const struct peer_info *i;

	if (strcmp(verb, "add") == 0) {
		m->verb = MSG_ADD;
		m->role = MSG_ROLE_SPARE;
		return *m->address ? 0
				   : tally_fail(msg, TALLY_EINVAL,
					 "\"address\" is missing");
	}
	m->verb = strcmp(verb, "remove") == 0 ? MSG_REMOVE : MSG_ASSIGN;
	if (m->verb == MSG_ASSIGN && strcmp(verb, "promote") != 0 &&
	    strcmp(verb, "demote") != 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "\"verb\" must be add, promote, demote or remove");
	i = member_find(list, api_members(a, list), m->id);
	if (!i)
		return tally_fail(
		    msg, TALLY_ENOTFOUND, "there is no member %" PRIu64, m->id);
	if (m->verb == MSG_REMOVE)
		return 0;
	return *verb == 'p' ? member_promote(i, m->force, &m->role, msg)
			    : member_demote(i, &m->role, msg);
}

/* {"verb","id","address","force"} */
static int member_parse(struct api *a, struct tally_bytes body,
    struct msg_member *m, struct tally_errmsg *msg)
{
	const cJSON *verb, *address;
	cJSON *json = NULL;
	int err = api_json(body, &json, msg);

	if (!err)
		err = api_json_u64(json, "id", &m->id, msg);
	if (err == TALLY_ENOTFOUND || (!err && m->id == 0))
		err = tally_fail(msg, TALLY_EINVAL, "\"id\" is missing");
	verb = cJSON_GetObjectItemCaseSensitive(json, "verb");
	address = cJSON_GetObjectItemCaseSensitive(json, "address");
	m->force =
	    cJSON_IsTrue(cJSON_GetObjectItemCaseSensitive(json, "force"));
	if (!err && address &&
	    (!cJSON_IsString(address) ||
		strlen(address->valuestring) > MSG_ADDRESS_MAX))
		err = tally_fail(
		    msg, TALLY_EINVAL, "\"address\" must be \"HOST:PORT\"");
	if (!err && address)
		memcpy(m->address, address->valuestring,
		    strlen(address->valuestring) + 1);
	if (!err)
		err = member_verb(
		    a, cJSON_IsString(verb) ? verb->valuestring : "", m, msg);
	cJSON_Delete(json);
	return err;
}

/* A voter is about to go. */
struct member_leave {
	struct api_blob_job j;
	struct api *api;
	struct http_req *req;
	struct msg_member m;
	int err;
};

static void on_leave(struct blob *b, struct blob_job *j)
{
	struct member_leave *l = list_of(
	    list_of(j, struct api_blob_job, job), struct member_leave, j);

	l->err = blob_lets_go(b, l->m.id);
}

static void on_leave_done(struct api_blob_job *j)
{
	struct member_leave *l = list_of(j, struct member_leave, j);
	struct api *a = l->api;

	if (l->err)
		api_reply_err(a, l->req, l->err,
		    l->err == TALLY_EMEMBER
			? "the other voters do not have all chunks of the "
			  "blobs yet, and what only this one has would be "
			  "lost: try again when tally_blob_missing is 0 there"
			: NULL);
	else
		member_ask(a, l->req, &l->m, false);
	http_req_unref(l->req);
	free(l);
	api_job_end(a);
}

/* Not before others have what it has. */
static void member_leave(
    struct api *a, struct http_req *req, const struct msg_member *m)
{
	struct member_leave *l = tally_new(struct member_leave);

	api_job_begin(a);
	l->j.job.run = on_leave;
	l->j.done = on_leave_done;
	l->api = a;
	l->req = http_req_ref(req);
	l->m = *m;
	blob_submit(a->blob, BLOB_READS, &l->j.job);
}

void api_member_change(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct msg_member m = {0};
	struct tally_errmsg msg = {""};
	int err;

	(void)in;
	if (!member_can(a, req))
		return;
	err = member_parse(a, http_req_body(req), &m, &msg);
	if (err)
		api_reply_err(a, req, err, msg.text);
	else if (a->blob && !m.force &&
		 (m.verb == MSG_REMOVE ||
		     (m.verb == MSG_ASSIGN && m.role != MSG_ROLE_VOTER)))
		member_leave(a, req, &m);
	else
		member_ask(a, req, &m, false);
}

void api_leader_show(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct peer_info list[MSG_MEMBERS_MAX];
	const struct peer_info *i;
	struct tally_buf out;
	struct node_view v;

	(void)in;
	if (!a->node) {
		api_reply_err(a, req, TALLY_EAGAIN, api_starting(a));
		return;
	}
	node_view(a->node, &v);
	i = member_find(list, api_members(a, list), v.leader_id);
	tally_buf_init(&out, API_JSON_EXTRA);
	tally_buf_printf(&out,
	    "{\"leader\":\"%" PRIu64 "\",\"term\":%" PRIu64
	    ",\"self\":\"%" PRIu64 "\",",
	    v.leader_id, v.term, v.id);
	tally_json_member(
	    &out, "address", tally_bytes_str(i ? i->address : ""));
	tally_buf_str(&out, "}\n");
	api_reply_json(a, req, 200, tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

/* {"transfer":"ID"}, 0 = to the best follower */
void api_leader_transfer(
    struct api *a, struct http_req *req, const struct api_in *in)
{
	struct msg_member m = {.verb = MSG_TRANSFER};
	struct tally_errmsg msg = {""};
	cJSON *json = NULL;
	int err;

	(void)in;
	if (!member_can(a, req))
		return;
	err = api_json(http_req_body(req), &json, &msg);
	if (!err)
		err = api_json_u64(json, "transfer", &m.id, &msg);
	if (err == TALLY_ENOTFOUND)
		err = tally_fail(&msg, TALLY_EINVAL, "\"transfer\" is missing");
	cJSON_Delete(json);
	if (err)
		api_reply_err(a, req, err, msg.text);
	else
		member_ask(a, req, &m, false);
}
