// SPDX-License-Identifier: Apache-2.0
/* Discovery of members that restarted at a new address.
 *
 * Each status carries the known addresses, so two moved nodes find each other
 * through a third. If a member stays unreachable, this node also sends its
 * status to the join addresses.
 *
 * A node's own report is authoritative. A third party's report is used only if
 * it has a newer start stamp and the member is unreachable. */
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/cluster_priv.h"

static bool contact_is_lost(const struct peer_entry *e, int64_t now_ms)
{
	return now_ms - e->seen_ms >= PEER_LOST_MS &&
	       now_ms - e->since_ms >= PEER_LOST_MS;
}

/* --- address gossip */

/* Loopback addresses are meaningless on other machines. */
static bool contact_is_local(const char *address)
{
	static const char *const local[] = {"127.", "[::1]:", "localhost:"};

	for (size_t i = 0; i < sizeof(local) / sizeof(*local); i++)
		if (strncmp(address, local[i], strlen(local[i])) == 0)
			return true;
	return false;
}

void cluster_contact_report(
    struct cluster *cl, const struct peer_entry *to, struct msg_status *m)
{
	if (!to)
		return;
	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);
		struct msg_place *out = &m->places[m->nplaces];

		if (m->nplaces == MSG_MEMBERS_MAX)
			return;
		if (e == to || !e->is_member || e->stamp == 0)
			continue;
		if (contact_is_local(e->address) &&
		    !contact_is_local(to->address))
			continue;
		out->id = e->id;
		out->stamp = e->stamp;
		memcpy(out->address, e->address, sizeof(out->address));
		m->nplaces++;
	}
}

void cluster_contact_receive(
    struct cluster *cl, const struct msg_status *m, int64_t now_ms)
{
	for (uint32_t i = 0; i < m->nplaces; i++) {
		const struct msg_place *at = &m->places[i];
		struct peer_entry *e = cluster_find_peer(cl, at->id);
		bool is_new;

		if (!e || at->stamp <= e->stamp || !contact_is_lost(e, now_ms))
			continue;
		is_new = strcmp(e->address, at->address) != 0;
		peer_set_address(cl, e, at->address, at->stamp);
		if (is_new && e->stamp == at->stamp)
			tally_log(TALLY_LOG_INFO,
			    "learned a member's new address",
			    F_U64("node_id", e->id),
			    F_STR("address", at->address), F_U64("by", m->id),
			    F_END);
	}
}

/* --- polling the join addresses */

static bool contact_is_needed(struct cluster *cl, int64_t now_ms)
{
	/* A spare has no configuration. */
	if (cluster_is_joining(&cl->state) &&
	    now_ms - cl->leader_ms >= PEER_LOST_MS)
		return true;
	list_each(i, &cl->entries)
	{
		const struct peer_entry *e =
		    list_of(i, struct peer_entry, node);

		if (e->is_member && contact_is_lost(e, now_ms))
			return true;
	}
	return false;
}

static void on_contact(int err, struct tally_bytes body, void *arg)
{
	struct cluster *cl = arg;
	struct msg_status *m = tally_new(struct msg_status);
	struct peer_entry *e = NULL;

	if (!err && !cl->is_stopped && !msg_status_decode(body, m))
		e = cluster_find_peer(cl, m->id);
	if (e && (e->is_disconnected || !e->seen_ms)) {
		peer_set_address(cl, e, m->address, m->stamp);
		cluster_status_receive(cl, m->id, m, -1);
	}
	free(m);
}

void cluster_contact_tick(struct cluster *cl, int64_t now_ms)
{
	const char *const *contacts = cl->opts.contacts;
	struct tally_buf body;
	struct node_view v;

	if (!contacts || now_ms - cl->contact_ms < PEER_CONTACT_MS ||
	    !contact_is_needed(cl, now_ms))
		return;
	/* A leader's status without has_you would be read as a removal. The
	 * members poll their leader anyway. */
	v = node_view(cl->opts.node);
	if (v.is_leader || v.leader_id == cl->opts.id)
		return;
	cl->contact_ms = now_ms;
	cluster_status_encode(cl, 0, &body);
	for (; *contacts && !body.err; contacts++) {
		const struct transport_call c = {.address = *contacts,
		    .type = MSG_STATUS,
		    .body = tally_buf_bytes(&body),
		    .timeout_ms = PEER_CALL_MS,
		    .cb = on_contact,
		    .arg = cl};

		if (strcmp(*contacts, cl->advertise) != 0)
			transport_call(cl->opts.transport, &c);
	}
	tally_buf_fini(&body);
}
