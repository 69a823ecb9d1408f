// SPDX-License-Identifier: Apache-2.0
/*
 * The peer table, request dispatch and lifecycle of the cluster services.
 */
#include <config.h>

#include "daemon/cluster/cluster.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/cluster/cluster_priv.h"

void cluster_on_state(struct cluster *cl)
{
	cl->opts.on_state(cl->opts.arg);
}

/* --- the table */

struct peer_entry *cluster_find_peer(struct cluster *cl, uint64_t id)
{
	list_each(i, &cl->entries)
	{
		struct peer_entry *e = list_of(i, struct peer_entry, node);

		if (e->id == id)
			return e;
	}
	return NULL;
}

struct peer_entry *cluster_get_peer(struct cluster *cl, uint64_t id)
{
	struct peer_entry *e = cluster_find_peer(cl, id);

	if (e || id == 0 || id == cl->opts.id || cl->nentries >= PEER_TABLE_MAX)
		return e;
	e = tally_new(struct peer_entry);
	e->id = id;
	e->role = MSG_ROLE_SPARE;
	e->rtt_us = -1;
	e->since_ms = tally_clock_mono_ms();
	pthread_mutex_lock(&cl->lock);
	list_add_tail(&cl->entries, &e->node);
	cl->nentries++;
	pthread_mutex_unlock(&cl->lock);
	return e;
}

void peer_set_address(struct cluster *cl, struct peer_entry *e,
    const char *address, uint64_t stamp)
{
	bool is_new = strcmp(e->address, address) != 0;

	if (!strchr(address, ':') || *address == ':')
		return; /* no host part */
	e->stamp = stamp;
	pthread_mutex_lock(&cl->lock);
	(void)snprintf(e->address, sizeof(e->address), "%s", address);
	pthread_mutex_unlock(&cl->lock);
	if (is_new)
		transport_set_address(cl->opts.transport, e->id, address);
}

uint64_t cluster_leader(struct cluster *cl)
{
	int64_t now = tally_clock_mono_ms();
	const struct node_view v = node_view(cl->opts.node);

	if (v.leader_id)
		return v.leader_id;
	/* A spare receives no Raft messages. */
	return now - cl->leader_ms < PEER_LOST_MS ? cl->leader.id : 0;
}

/* --- requests and replies */

bool cluster_post(struct cluster *cl, void (*fn)(void *arg), void *arg)
{
	bool can;

	/* The lock orders this with on_stop, so that fn is queued before the
	 * caller of cluster_stop goes on to stop the transport. */
	pthread_mutex_lock(&cl->lock);
	can = !completion_is_done(&cl->stopped);
	if (can)
		transport_post(cl->opts.transport, fn, arg);
	pthread_mutex_unlock(&cl->lock);
	return can;
}

void cluster_call(struct cluster *cl, const struct cluster_request *request,
    struct tally_buf *body)
{
	struct transport_call c = {
	    .id = request->id,
	    .is_bulk = request->is_bulk || body->len > TRANSPORT_SMALL_MAX,
	    .type = request->type,
	    .body = tally_buf_bytes(body),
	    .timeout_ms = request->timeout_ms,
	    .cb = request->cb,
	    .arg = request->arg,
	};

	transport_call(cl->opts.transport, &c);
	tally_buf_fini(body);
}

void cluster_reply(struct transport_req *r, struct tally_buf *body)
{
	if (body->err)
		cluster_reply_text(r, TALLY_ENOMEM, "");
	else
		transport_reply(r, 0, tally_buf_bytes(body));
	tally_buf_fini(body);
}

void cluster_reply_text(struct transport_req *r, int err, const char *text)
{
	transport_reply(r, err, tally_bytes_str(text));
}

void peer_full_address(
    const char *from, const char *address, char out[MSG_ADDRESS_MAX + 1])
{
	bool is_v6 = strchr(from, ':') && *from != '[';
	char full[2 * MSG_ADDRESS_MAX];

	if (*address != ':') {
		(void)snprintf(out, MSG_ADDRESS_MAX + 1, "%s", address);
		return;
	}
	(void)snprintf(full, sizeof(full), "%s%s%s%s", is_v6 ? "[" : "", from,
	    is_v6 ? "]" : "", address);
	out[0] = '\0';
	if (strlen(full) <= MSG_ADDRESS_MAX)
		memcpy(out, full, strlen(full) + 1);
}

static void cluster_dispatch(struct cluster *cl, struct transport_req *r)
{
	switch (r->type) {
	case MSG_STATUS:
		cluster_on_status(cl, r);
		break;
	case MSG_READ_INDEX:
		cluster_on_read_index(cl, r);
		break;
	case MSG_TERM:
		cluster_on_term(cl, r);
		break;
	case MSG_FORWARD:
		cluster_on_forward(cl, r);
		break;
	case MSG_MEMBER:
		cluster_on_member(cl, r);
		break;
	case MSG_JOIN:
		cluster_on_join(cl, r);
		break;
	case MSG_LINEAGE:
		cluster_on_lineage(cl, r);
		break;
	case MSG_INVITE:
		cluster_on_invite(cl, r);
		break;
	default:
		cluster_reply_text(
		    r, TALLY_EVERSION, "unknown type of request");
		break;
	}
}

void cluster_on_request(struct transport_req *r, void *peer)
{
	struct cluster *cl = peer;

	if (cl->is_stopped)
		cluster_reply_text(r, TALLY_EAGAIN, "the node is stopping");
	else if (r->is_guest && r->type != MSG_JOIN && r->type != MSG_INVITE &&
		 r->type != MSG_LINEAGE)
		cluster_reply_text(r, TALLY_EPERM, "a guest may only join");
	else
		cluster_dispatch(cl, r);
}

/* --- lifecycle */

static void on_tick(void *arg)
{
	struct cluster *cl = arg;
	int64_t now = tally_clock_mono_ms();

	if (cl->is_stopped)
		return;
	cluster_forward_tick(cl, now);
	/* Each step of a join waits for a status, so it exchanges one with
	 * every tick. */
	if (now - cl->status_ms < CLUSTER_STATUS_MS &&
	    !cluster_is_joining(&cl->state))
		return;
	cl->status_ms = now;
	/* The first step updates the members and roles that the others use, and
	 * the last one persists what they have decided. */
	cluster_status_tick(cl, now);
	cluster_update_clock(cl);
	cluster_identity_tick(cl, now);
	cluster_admission_tick(cl);
	cluster_health_tick(cl, now);
	cluster_contact_tick(cl, now);
	cluster_hash_tick(cl);
	cluster_step_down_tick(cl, now);
	cluster_join_tick(cl, now);
	peer_file_tick(cl, now);
}

static enum cluster_origin saved_origin(
    const struct cluster *cl, const struct peer_saved *saved)
{
	if (saved->is_superseded && saved->npeers)
		return CLUSTER_SUPERSEDED;
	/* `tally recover` changes the cluster id. */
	if (!saved->is_founding ||
	    memcmp(saved->cluster, cl->cluster_id, MSG_CLUSTER_LEN) != 0)
		return CLUSTER_ESTABLISHED;
	return cl->opts.bootstrap_expect > 1 ? CLUSTER_FORMING
					     : CLUSTER_FOUNDING;
}

/* Load the states and the peers from before the last shutdown. */
static void cluster_load(struct cluster *cl)
{
	struct peer_saved *saved = tally_new(struct peer_saved);

	peer_file_read(cl->opts.data_dir, saved);
	cl->state = (struct cluster_state){.origin = saved_origin(cl, saved),
	    .join = CLUSTER_JOIN_ALONE,
	    .listing = saved->is_removed && saved->npeers ? CLUSTER_REMOVED
							  : CLUSTER_LISTED};
	if (saved->has_joined)
		cl->state.join = CLUSTER_JOIN_DONE;
	else if (cl->opts.is_joining)
		cl->state.join = CLUSTER_JOIN_SPARE;
	cl->format = saved->format > CMD_VERSION ? saved->format : CMD_VERSION;
	cl->join_index = saved->join_index;
	/* The file of a superseded node lists the other cluster's members. */
	for (uint32_t i = 0;
	     cl->state.origin != CLUSTER_SUPERSEDED && i < saved->npeers; i++) {
		struct peer_entry *e = cluster_get_peer(cl, saved->peers[i].id);

		if (e)
			peer_set_address(cl, e, saved->peers[i].address, 0);
	}
	free(saved);
}

int cluster_start(const struct cluster_opts *opts, struct cluster **out,
    struct tally_errmsg *msg)
{
	struct cluster *cl;

	if (opts->advertise && strlen(opts->advertise) > MSG_ADDRESS_MAX)
		return tally_fail(msg, TALLY_EINVAL,
		    "advertise is longer than %d bytes", MSG_ADDRESS_MAX);
	cl = tally_new(struct cluster);
	cl->opts = *opts;
	if (!opts->name)
		cl->opts.name = "";
	if (!opts->max_lag_ms)
		cl->opts.max_lag_ms = PEER_LAG_MS;
	cl->start_ms = cl->join_mark_ms = tally_clock_mono_ms();
	cl->stamp = (uint64_t)tally_clock_real_ns() / NS_PER_MS;
	memcpy(cl->cluster_id, opts->cluster_id, sizeof(cl->cluster_id));
	if (opts->advertise)
		memcpy(cl->advertise, opts->advertise, strlen(opts->advertise));
	(void)pthread_mutex_init(&cl->lock, NULL);
	list_init(&cl->entries);
	list_init(&cl->held);
	list_init(&cl->queued_txns);
	list_init(&cl->messages);
	cluster_load(cl);
	cluster_identity_start(cl);
	cl->unconfirmed = node_position(opts->node);
	cl->file = peer_file_start(opts->data_dir);
	*out = cl;
	cluster_read_start(cl);
	transport_every(opts->transport, CLUSTER_TICK_MS, on_tick, cl);
	return 0;
}

static void on_stop(void *arg)
{
	struct cluster *cl = arg;

	tally_assert(!cl->is_stopped);
	cl->file_ms = 0; /* force a final write */
	peer_file_tick(cl, tally_clock_mono_ms());
	cl->is_stopped = true;
	cluster_read_stop(cl);
	cluster_forward_stop(cl);
	pthread_mutex_lock(&cl->lock);
	completion_signal(&cl->stopped);
	pthread_mutex_unlock(&cl->lock);
}

void cluster_stop(struct cluster *cl)
{
	if (!cl || !cl->file)
		return;
	transport_post(cl->opts.transport, on_stop, cl);
	completion_wait(&cl->stopped);
	peer_file_stop(cl->file);
	cl->file = NULL;
}

void cluster_free(struct cluster *cl)
{
	if (!cl)
		return;
	tally_assert(!cl->rounds.round && list_empty(&cl->rounds.readers));
	tally_assert(list_empty(&cl->held) && list_empty(&cl->queued_txns));
	for (struct list *i = list_pop(&cl->entries); i;
	     i = list_pop(&cl->entries))
		free(list_of(i, struct peer_entry, node));
	(void)pthread_mutex_destroy(&cl->lock);
	free(cl);
}
