// SPDX-License-Identifier: Apache-2.0
/* The real transport on loopback. Partitions are simulated with wrong
 * addresses. */
#include <config.h>

#include "lib/nodes.h"

#include <stdio.h>
#include <unistd.h>

#include "lib/run.h"
#include "daemon/transport/transport.h"

static const uint8_t secret[32] = "a secret of thirty-one letters!";

static void on_raft(uint64_t peer_id, int fd, void *arg)
{
	struct tnode *t = arg;

	if (t->is_up && nodes_is_open(t->id, peer_id))
		node_on_raft_stream(peer_id, fd, t->node);
	else
		(void)close(fd);
}

static void on_request(struct transport_req *r, void *arg)
{
	(void)arg;
	transport_reply(r, TALLY_ENOTSUP, (struct tally_bytes){0});
}

static void tcp_tell(struct tnode *t, const struct tnode *of)
{
	char address[TRANSPORT_ADDRESS_MAX] = "127.0.0.1:1";

	if (!t->is_cut && !of->is_cut)
		(void)snprintf(address, sizeof(address), "127.0.0.1:%u",
		    transport_port(of->link));
	transport_set_address(t->link, of->id, address);
}

void nodes_net_cut(struct tnode *t)
{
	for (unsigned i = 0; i < NODES_MAX; i++) {
		struct tnode *o = &nodes.n[i];

		if (o == t || !o->link || !t->link)
			continue;
		tcp_tell(o, t);
		tcp_tell(t, o);
	}
}

void nodes_net_up(struct tnode *t)
{
	struct transport_opts o = {.secrets.current = secret,
	    .cluster = store_cluster_id(t->store),
	    .id = t->id,
	    .listen = "127.0.0.1:0",
	    .on_raft = on_raft,
	    .on_request = on_request,
	    .arg = t};
	struct tally_errmsg msg;

	ck_assert_msg(transport_start(&o, &t->link, &msg) == 0, "%s", msg.text);
	nodes_net_cut(t);
}

void nodes_net_down(struct tnode *t)
{
	struct transport *l = t->link;

	transport_stop(l);
	t->link = NULL;
	transport_free(l);
}
