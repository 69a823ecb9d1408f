// SPDX-License-Identifier: Apache-2.0
/*
 * The peer table, request dispatch and lifecycle of the cluster services.
 */
#include <config.h>

#include "daemon/cluster/peer.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/cluster/peer_priv.h"

void peer_on_state(struct peer *p)
{
	p->opts.on_state(p->opts.arg);
}

/* --- the table */

struct peer_entry *peer_find(struct peer *p, uint64_t id)
{
	list_each(i, &p->entries)
	{
		struct peer_entry *e = list_of(i, struct peer_entry, node);

		if (e->id == id)
			return e;
	}
	return NULL;
}

struct peer_entry *peer_get(struct peer *p, uint64_t id)
{
	struct peer_entry *e = peer_find(p, id);

	if (e || id == 0 || id == p->opts.id || p->nentries >= PEER_TABLE_MAX)
		return e;
	e = tally_new(struct peer_entry);
	e->id = id;
	e->role = MSG_ROLE_SPARE;
	e->rtt_us = -1;
	e->since_ms = tally_clock_mono_ms();
	pthread_mutex_lock(&p->lock);
	list_add_tail(&p->entries, &e->node);
	p->nentries++;
	pthread_mutex_unlock(&p->lock);
	return e;
}

void peer_set_address(
    struct peer *p, struct peer_entry *e, const char *address, uint64_t stamp)
{
	bool is_new = strcmp(e->address, address) != 0;

	if (!strchr(address, ':') || *address == ':')
		return; /* no host part */
	e->stamp = stamp;
	pthread_mutex_lock(&p->lock);
	(void)snprintf(e->address, sizeof(e->address), "%s", address);
	pthread_mutex_unlock(&p->lock);
	if (is_new)
		transport_set_address(p->opts.transport, e->id, address);
}

uint64_t peer_leader(struct peer *p)
{
	int64_t now = tally_clock_mono_ms();
	struct node_view v;

	node_view(p->opts.node, &v);
	if (v.leader_id)
		return v.leader_id;
	/* A spare receives no Raft messages. */
	return now - p->leader_ms < PEER_LOST_MS ? p->leader.id : 0;
}

/* --- requests and replies */

bool peer_post(struct peer *p, void (*fn)(void *arg), void *arg)
{
	bool can;

	pthread_mutex_lock(&p->lock);
	can = !completion_is_done(&p->stopped);
	if (can)
		transport_post(p->opts.transport, fn, arg);
	pthread_mutex_unlock(&p->lock);
	return can;
}

void peer_call(
    struct peer *p, const struct peer_request *request, struct tally_buf *body)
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

	transport_call(p->opts.transport, &c);
	tally_buf_fini(body);
}

void peer_reply(struct transport_req *r, struct tally_buf *body)
{
	if (body->err)
		peer_reply_text(r, TALLY_ENOMEM, "");
	else
		transport_reply(r, 0, tally_buf_bytes(body));
	tally_buf_fini(body);
}

void peer_reply_text(struct transport_req *r, int err, const char *text)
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

static void peer_dispatch(struct peer *p, struct transport_req *r)
{
	switch (r->type) {
	case MSG_STATUS:
		peer_on_status(p, r);
		break;
	case MSG_READ_INDEX:
		peer_on_read_index(p, r);
		break;
	case MSG_TERM:
		peer_on_term(p, r);
		break;
	case MSG_FORWARD:
		peer_on_forward(p, r);
		break;
	case MSG_MEMBER:
		peer_on_member(p, r);
		break;
	case MSG_JOIN:
		peer_on_join(p, r);
		break;
	case MSG_LINEAGE:
		peer_on_lineage(p, r);
		break;
	case MSG_INVITE:
		peer_on_invite(p, r);
		break;
	default:
		peer_reply_text(r, TALLY_EVERSION, "unknown type of request");
		break;
	}
}

void peer_on_request(struct transport_req *r, void *peer)
{
	struct peer *p = peer;

	if (p->is_stopped)
		peer_reply_text(r, TALLY_EAGAIN, "the node is stopping");
	else if (r->is_guest && r->type != MSG_JOIN && r->type != MSG_INVITE &&
		 r->type != MSG_LINEAGE)
		peer_reply_text(r, TALLY_EPERM, "a guest may only join");
	else
		peer_dispatch(p, r);
}

/* --- lifecycle */

static void on_tick(void *arg)
{
	struct peer *p = arg;
	int64_t now = tally_clock_mono_ms();

	if (p->is_stopped)
		return;
	peer_forward_tick(p, now);
	if (now - p->status_ms < PEER_STATUS_MS)
		return;
	p->status_ms = now;
	peer_status_tick(p, now);
	peer_clock_update(p);
	peer_identity_tick(p, now);
	peer_admission_tick(p);
	peer_health_tick(p, now);
	peer_contact_tick(p, now);
	peer_hash_tick(p);
	peer_step_down_tick(p, now);
	peer_join_tick(p, now);
	peer_file_tick(p, now);
}

/* Load the peers known before the last shutdown. */
static void peer_load(struct peer *p)
{
	struct peer_saved *saved = tally_new(struct peer_saved);

	peer_file_read(p->opts.data_dir, saved);
	p->has_joined = saved->has_joined;
	p->is_removed = saved->is_removed && saved->npeers;
	p->format = saved->format > CMD_VERSION ? saved->format : CMD_VERSION;
	p->join_index = saved->join_index;
	/* `tally recover` changes the cluster id. */
	p->is_founding =
	    saved->is_founding &&
	    memcmp(saved->cluster, p->cluster, MSG_CLUSTER_LEN) == 0;
	p->is_forming = p->is_founding && p->opts.bootstrap_expect > 1;
	p->is_superseded = saved->is_superseded && saved->npeers;
	for (uint32_t i = 0; !p->is_superseded && i < saved->npeers; i++) {
		struct peer_entry *e = peer_get(p, saved->peers[i].id);

		if (e)
			peer_set_address(p, e, saved->peers[i].address, 0);
	}
	free(saved);
}

int peer_start(
    const struct peer_opts *opts, struct peer **out, struct tally_errmsg *msg)
{
	struct peer *p;

	if (opts->advertise && strlen(opts->advertise) > MSG_ADDRESS_MAX)
		return tally_fail(msg, TALLY_EINVAL,
		    "advertise is longer than %d bytes", MSG_ADDRESS_MAX);
	p = tally_new(struct peer);
	p->opts = *opts;
	if (!opts->name)
		p->opts.name = "";
	if (!opts->max_lag_ms)
		p->opts.max_lag_ms = PEER_LAG_MS;
	p->start_ms = p->join_mark_ms = tally_clock_mono_ms();
	p->stamp = (uint64_t)tally_clock_real_ns() / NS_PER_MS;
	memcpy(p->cluster, opts->cluster_id, sizeof(p->cluster));
	if (opts->advertise)
		memcpy(p->advertise, opts->advertise, strlen(opts->advertise));
	(void)pthread_mutex_init(&p->lock, NULL);
	list_init(&p->entries);
	list_init(&p->held);
	list_init(&p->queued_txns);
	list_init(&p->messages);
	peer_load(p);
	p->unconfirmed = node_position(opts->node);
	p->join = opts->is_joining && !p->has_joined ? PEER_JOIN_SPARE
						     : PEER_JOIN_OFF;
	p->file = peer_file_start(opts->data_dir);
	*out = p;
	peer_read_start(p);
	transport_every(opts->transport, PEER_TICK_MS, on_tick, p);
	return 0;
}

static void on_stop(void *arg)
{
	struct peer *p = arg;

	p->file_ms = 0; /* force a final write */
	peer_file_tick(p, tally_clock_mono_ms());
	p->is_stopped = true;
	peer_read_stop(p);
	peer_forward_stop(p);
	pthread_mutex_lock(&p->lock);
	completion_signal(&p->stopped);
	pthread_mutex_unlock(&p->lock);
}

void peer_stop(struct peer *p)
{
	if (!p || !p->file)
		return;
	transport_post(p->opts.transport, on_stop, p);
	completion_wait(&p->stopped);
	peer_file_stop(p->file);
	p->file = NULL;
}

void peer_free(struct peer *p)
{
	if (!p)
		return;
	tally_assert(!p->rounds.round && list_empty(&p->rounds.readers) &&
		     list_empty(&p->held));
	for (struct list *i = list_pop(&p->entries); i;
	     i = list_pop(&p->entries))
		free(list_of(i, struct peer_entry, node));
	(void)pthread_mutex_destroy(&p->lock);
	free(p);
}
