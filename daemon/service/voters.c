// SPDX-License-Identifier: Apache-2.0
/* Raises the expected number of voters; see voters.h. */
#include <config.h>

#include "daemon/service/voters.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"

/* A fourth or sixth voter tolerates no further failure, and is usually about to
 * replace another. */
unsigned voters_lasting(unsigned voters)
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

	cmd.voters.count = MAX(voters_lasting(node.voters),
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
