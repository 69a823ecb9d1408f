// SPDX-License-Identifier: Apache-2.0
/* Sets the number of voters that the cluster should have. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include "daemon/service/voters.h"

static int on_recorded(struct request *r, const struct cmd_result *result)
{
	json_str(reply_begin(r), "status", "ok");
	json_i64(&r->json, "voters", result->number);
	json_strf(&r->json, "message", "the cluster should have %d %s%s",
	    (int)result->number, result->number == 2 ? "node" : "voter",
	    result->number == 1 ? "" : "s");
	return reply_json_line(r);
}

/* A lone voter's standby counts as the second of two nodes. */
static unsigned present_count(struct host *h, unsigned voters)
{
	struct peer_info m[MSG_MEMBERS_MAX];

	for (size_t i = host_members(h, m); voters == 1 && i--;)
		voters += m[i].role == MSG_ROLE_STANDBY;
	return voters;
}

int handle_member_expect(struct request *r, const struct member_expect_args *a)
{
	struct cmd cmd = {.type = CMD_VOTERS, .voters.may_lower = true};
	struct node_view node;
	int err = host_check_readable(r->host, &r->msg);

	if (err)
		return err;
	node = node_view(r->host->parts.node);
	cmd.voters.count = a->has_voters ? (uint32_t)a->voters
					 : present_count(r->host, node.voters);
	if (cmd.voters.count < voters_lasting(node.voters))
		return request_fail(r, TALLY_EPRECOND,
		    "the cluster has %u voters; first remove or demote those that it should not have",
		    node.voters);
	return propose(r, &cmd, on_recorded);
}
