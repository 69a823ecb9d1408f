// SPDX-License-Identifier: Apache-2.0
/* The number of voters that the cluster should have.
 *
 * The leader raises it as the cluster grows, and only an operator lowers it:
 * the removal of a member does not say whether a replacement is due. It is a
 * counter of the store, so it outlives the Raft configuration in a backup, the
 * archive and `tally recover`. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"

/* A fourth or sixth voter tolerates no further failure, and is usually about to
 * replace another. */
static unsigned lasting_voters(unsigned voters)
{
	return voters > 2 && voters % 2 == 0 ? voters - 1 : voters;
}

/* Runs on any thread. */
static void on_raised(struct proposal *p)
{
	host_proposal_fini(p);
	free(p);
}

/* The state is the number that was proposed within the current second. */
static void on_visible(struct host *h, void *state)
{
	const unsigned recorded = apply_expected_voters(h->parts.apply);
	struct cmd cmd = {.type = CMD_VOTERS, .space = TALLY_SPACE_KEYS};
	unsigned *proposed = state;
	const struct node_view node = node_view(h->parts.node);
	struct proposal *p;

	cmd.voters.count = MAX(lasting_voters(node.voters),
	    recorded ? 0 : h->opts.conf->bootstrap_expect);
	if (!node.is_leader || node.voters < 2 ||
	    cmd.voters.count <= MAX(recorded, *proposed) || host_refusal(h))
		return;
	*proposed = cmd.voters.count;
	p = tally_new(struct proposal);
	*p = (struct proposal){.direct = true, .on_done = on_raised};
	if (host_propose(h, &cmd, p))
		free(p);
}

static void on_second(struct host *h, void *state)
{
	*(unsigned *)state = 0;
	on_visible(h, state);
}

const struct service voters_service = {
    .size = sizeof(unsigned),
    .on = {[SERVICE_VISIBLE] = on_visible, [SERVICE_SECOND] = on_second},
};

static int on_recorded(struct request *r, const struct cmd_result *result)
{
	json_str(reply_begin(r), "status", "ok");
	json_i64(&r->json, "voters", result->number);
	json_strf(&r->json, "message", "the cluster should have %d voter%s",
	    (int)result->number, result->number == 1 ? "" : "s");
	return reply_json_line(r);
}

int handle_member_expect(struct request *r, const struct member_expect_args *a)
{
	struct cmd cmd = {.type = CMD_VOTERS, .voters.may_lower = true};
	struct node_view node;
	int err = host_check_readable(r->host, &r->msg);

	if (err)
		return err;
	node = node_view(r->host->parts.node);
	cmd.voters.count = a->has_voters ? (uint32_t)a->voters : node.voters;
	if (cmd.voters.count < lasting_voters(node.voters))
		return request_fail(r, TALLY_EPRECOND,
		    "the cluster has %u voters; first remove or demote those "
		    "that it should not have",
		    node.voters);
	return propose(r, &cmd, on_recorded);
}
